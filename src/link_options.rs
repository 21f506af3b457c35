//! Part of the build script: linker options that make an optimised program smaller. Most of an idle node's memory is
//! its program. Not every linker and C library knows them, so each is tried on a small program first.

use std::env::{var, var_os};
use std::path::PathBuf;
use std::process::Command;

/// Compact relocations (glibc 2.36, musl 1.2.4), and one copy of identical functions (lld).
const OPTIONS: [&str; 2] = ["-Wl,-z,pack-relative-relocs", "-Wl,--icf=all"];

pub fn choose() {
    if var("PROFILE").is_ok_and(|profile| profile == "release") {
        for option in OPTIONS.iter().filter(|option| works(option) == Some(true)) {
            println!("cargo::rustc-link-arg-bins={option}");
        }
    }
}

/// `None` if it cannot be tried, as for another architecture.
fn works(option: &str) -> Option<bool> {
    let program = PathBuf::from(var_os("OUT_DIR")?).join("trial");
    let source = program.with_extension("rs");
    std::fs::write(&source, r#"fn main() { print!("{:?}", ["works"]); }"#).ok()?;
    let flags = var("CARGO_ENCODED_RUSTFLAGS").unwrap_or_default();
    let linked = Command::new(var_os("RUSTC")?)
        .args(flags.split_terminator('\x1f'))
        .args(var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")))
        .args([
            "--target",
            &var("TARGET").ok()?,
            &format!("-Clink-arg={option}"),
            "-o",
        ])
        .args([&program, &source])
        .output()
        .ok()?;
    Some(linked.status.success() && Command::new(program).output().ok()?.stdout == br#"["works"]"#)
}
