//! The built-in image `kagero.dev/self`: the node's own program as `/kagero`. No registry has it. Each runtime makes it
//! when a pod asks for it, and again after an upgrade.

pub const NAME: &str = "kagero.dev/self";
/// The program's name in the image's root.
pub const PROGRAM: &str = "kagero";
/// Pods that start together shall not each import the image.
pub static IMPORTING: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

pub fn is_meant(image: &str) -> bool {
    image.strip_suffix(":latest").unwrap_or(image) == NAME
}
