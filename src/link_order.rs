//! Part of the build script: puts the functions that a node runs side by side. The kernel maps a program in pieces of 64 KB
//! or more, so scattered functions would keep nearly all of it in memory.
//!
//! The linker wants exact symbols, which change with each compiler and dependency. So `link_order.txt` has only [`key`]s, and gcc
//! starts the build script once more, around the linker, to look them up. `tests/tools/link-order` writes that file.
//! `deploy/package.sh` links with Zig, and compiles this file alone to start it around that linker.

use std::collections::BTreeMap;
use std::io::{self, BufRead};
use std::path::PathBuf;
use std::process::{Command, ExitCode};

const KEYS: &str = include_str!("link_order.txt");

/// A linker script's rule keeps no order among its sections, and the linker goes through all sections for each rule.
const SECTIONS_PER_RULE: usize = 500;

struct Function {
    symbol: String,
    section: String,
}

/// With arguments, runs that linker command; `--zig` stands before Zig's. Without any, prints the key of each line of its input.
pub fn main() -> io::Result<ExitCode> {
    let mut arguments = std::env::args().skip(1).peekable();
    let is_zig = arguments.next_if_eq("--zig").is_some();
    let Some(linker) = arguments.next() else {
        for symbol in io::stdin().lock().lines() {
            println!("{:08x}", key(symbol?.as_bytes()));
        }
        return Ok(ExitCode::SUCCESS);
    };
    let arguments: Vec<String> = arguments.collect();
    let output = arguments.iter().skip_while(|it| *it != "-o").nth(1);
    let order = PathBuf::from(output.ok_or(io::ErrorKind::InvalidInput)?).with_extension("order");
    let functions = ordered_functions(&arguments)?;
    // Zig refuses lld's options for a list of symbols. A script says the same, but adds most of a minute to the link.
    let (text, options) = if is_zig {
        (linker_script(&functions), &["-T"][..])
    } else {
        let lines = functions.iter().flat_map(|it| [&it.symbol, "\n"]);
        (
            lines.collect(),
            &["--no-warn-symbol-ordering", "--symbol-ordering-file"][..],
        )
    };
    std::fs::write(&order, text)?;
    let status = Command::new(linker)
        .args(arguments)
        .args(options)
        .arg(&order)
        .status();
    std::fs::remove_file(order)?;
    Ok(ExitCode::from(u8::from(!status?.success())))
}

fn ordered_functions(arguments: &[String]) -> io::Result<Vec<Function>> {
    let keys = KEYS
        .lines()
        .filter_map(|it| u32::from_str_radix(it, 16).ok());
    let places: BTreeMap<u32, usize> = keys.zip(0..).collect();
    let is_input = |it: &&String| {
        it.rsplit_once('.')
            .is_some_and(|it| matches!(it.1, "rlib" | "o"))
    };
    let listed = Command::new("nm")
        .args(["--defined-only", "--no-sort", "--format=sysv"])
        .args(arguments.iter().filter(is_input))
        .output()?;
    if !listed.status.success() {
        let reason = String::from_utf8_lossy(&listed.stderr);
        return Err(io::Error::other(format!("nm has failed: {reason}")));
    }
    let placed = |row: &str| {
        let (symbol, section) = (row.split_once('|')?.0.trim(), row.rsplit_once('|')?.1);
        let place = *places.get(&key(symbol.as_bytes()))?;
        let is_code = section.starts_with(".text");
        is_code.then(|| (place, symbol.to_owned(), section.to_owned()))
    };
    let table = String::from_utf8_lossy(&listed.stdout);
    let mut hot: Vec<_> = table.lines().filter_map(placed).collect();
    if hot.is_empty() {
        return Err(io::Error::other(
            "nm lists no function of link_order.txt: install binutils that know this processor",
        ));
    }
    hot.sort_unstable();
    let function = |(_, symbol, section)| Function { symbol, section };
    Ok(hot.into_iter().map(function).collect())
}

fn linker_script(functions: &[Function]) -> String {
    let rule = |functions: &[Function]| {
        let sections: Vec<_> = functions.iter().map(|it| &*it.section).collect();
        format!("*(\"{}\")\n", sections.join("\" \""))
    };
    let rules: String = functions.chunks(SECTIONS_PER_RULE).map(rule).collect();
    format!("SECTIONS {{ .text.hot : {{\n{rules}}} }} INSERT BEFORE .text;\n")
}

/// A hash (FNV-1a) of the names in a symbol. It leaves out the numbers that tell crates and impls apart, and those that
/// point back into the symbol: in Rust's mangling, these begin with `s` or `B`, and end with `_`. After a `.` stands
/// the number that tells a function's copies apart.
fn key(symbol: &[u8]) -> u32 {
    let is_rust = symbol.starts_with(b"_R");
    let (mut hash, mut at, mut name_end) = (0x811c_9dc5_u32, 0, 0);
    while at < symbol.len() {
        let byte = symbol[at];
        if is_rust && byte == b'.' {
            break;
        }
        if is_rust && at >= name_end {
            if byte == b's' || byte == b'B' {
                at += symbol[at..].iter().position(|it| *it == b'_').unwrap_or(0) + 1;
                continue;
            }
            let (mut length, mut end) = (0_usize, at);
            while let Some(digit @ b'0'..=b'9') = symbol.get(end) {
                length = length
                    .saturating_mul(10)
                    .saturating_add((digit - b'0').into());
                end += 1;
            }
            name_end = end.saturating_add(length);
        }
        hash = (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193);
        at += 1;
    }
    hash
}
