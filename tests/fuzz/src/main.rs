//! Runs one target under libFuzzer: `KAGERO_FUZZ=body fuzz FOLDER… | FILE`. The script `run` in this directory builds
//! and starts it.
//!
//! An input fails if it causes a panic, takes too long (libFuzzer's `-timeout`), or needs more memory than allowed.

#![no_main]

use std::alloc::System;
use std::sync::OnceLock;

use cap::Cap;
use fuzz::{TARGETS, Target};
use libfuzzer_sys::fuzz_target;

/// Additional memory in bytes that any input may cause, for tables that are created once and for buffers.
const MEMORY_BYTES_MAX: usize = 64 << 20;
/// Additional memory for each byte of the input. A JSON value takes 32 bytes, and there may be several copies.
const MEMORY_PER_BYTE_MAX: usize = 1 << 10;

#[global_allocator]
static MEMORY: Cap<System> = Cap::new(System, usize::MAX);

static TARGET: OnceLock<Target> = OnceLock::new();

fn choose_target() -> Target {
    let target_name = std::env::var("KAGERO_FUZZ").unwrap_or_default();
    let found = TARGETS.iter().find(|(name, _)| *name == target_name);
    let names = TARGETS.map(|(name, _)| name).join(", ");
    found
        .unwrap_or_else(|| panic!("KAGERO_FUZZ must be one of {names}"))
        .1
}

fuzz_target!(|data: &[u8]| {
    let target = TARGET.get_or_init(choose_target);
    let allowed_bytes = MEMORY_BYTES_MAX + MEMORY_PER_BYTE_MAX * data.len();
    // Setting the limit cannot fail, because it is never below the allocated size.
    let _ = MEMORY.set_limit(MEMORY.allocated() + allowed_bytes);
    target(data);
    let _ = MEMORY.set_limit(usize::MAX);
});
