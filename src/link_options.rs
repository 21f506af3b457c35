//! Part of the build script: linker options that make an optimised program smaller. Most of an idle node's memory is
//! its program. Not every linker and C library knows them, so each is tried on a small program first.

use std::env::{var, var_os};
use std::path::PathBuf;
use std::process::Command;

/// Compact relocations (glibc 2.36, musl 1.2.4), and one copy of identical functions (lld).
const OPTIONS: [&str; 2] = ["-Wl,-z,pack-relative-relocs", "-Wl,--icf=all"];

pub fn choose() {
    if var("PROFILE").is_ok_and(|profile| profile == "release") {
        for option in OPTIONS {
            add_if_it_works(&[option]);
        }
        if let Some(wrapper) = wrapper()
            && !add_if_it_works(&["-wrapper", &wrapper])
        {
            println!(
                "cargo::warning=the functions are linked in no order, so an idle node takes more memory: the order needs gcc, lld and nm"
            );
        }
    }
}

fn add_if_it_works(option: &[&str]) -> bool {
    let is_added = works(option) == Some(true);
    for word in option.iter().filter(|_| is_added) {
        println!("cargo::rustc-link-arg-bins={word}");
    }
    is_added
}

/// A copy of this script, for `link_order.rs`. That needs gcc, lld and `nm`, so a linker that the user has chosen gets none.
/// Cargo corrects only paths in `OUT_DIR` when the checkout has moved.
fn wrapper() -> Option<String> {
    let folder = var("OUT_DIR").ok()?;
    let copy = format!("{folder}/wrapper");
    std::fs::copy(std::env::current_exe().ok()?, &copy).ok()?;
    var_os("RUSTC_LINKER").is_none().then_some(copy)
}

/// `None` if it cannot be tried, as for another architecture.
fn works(option: &[&str]) -> Option<bool> {
    let program = PathBuf::from(var_os("OUT_DIR")?).join("trial");
    let source = program.with_extension("rs");
    std::fs::write(&source, r#"fn main() { print!("{:?}", ["works"]); }"#).ok()?;
    let flags = var("CARGO_ENCODED_RUSTFLAGS").unwrap_or_default();
    let linked = Command::new(var_os("RUSTC")?)
        .args(flags.split_terminator('\x1f'))
        .args(var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")))
        .args(option.iter().map(|word| format!("-Clink-arg={word}")))
        .args(["--target", &var("TARGET").ok()?, "-o"])
        .args([&program, &source])
        .output()
        .ok()?;
    Some(linked.status.success() && Command::new(program).output().ok()?.stdout == br#"["works"]"#)
}
