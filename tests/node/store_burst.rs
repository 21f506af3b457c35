//! A burst creates many objects at once and then deletes them. Their memory must return to the operating system.
//!
//! These tests use mimalloc, the allocator of the released program. The system's allocator would return nothing here,
//! because long-lived objects are at the end of its heap. The first test's limit is generous, because mimalloc returns
//! free memory only after a delay. A program has only one allocator, so these tests cannot be in `tests/memory`.
#![cfg(target_os = "linux")]

use std::thread::sleep;
use std::time::{Duration, Instant};

use kagero::env::allocator::release_memory;
use kagero_test_support::churn::{Churn, WARM_UP_CYCLES, resident_bytes};

/// Number of objects in the burst. This is ten times the number of objects that the store holds before the burst.
const BURST_OBJECTS: u64 = 50_000;

/// Size of each object in bytes.
const OBJECT_BYTES: usize = 2_000;

/// mimalloc returns a page only after the page has been free for four seconds, and only during a later call.
const ALLOCATOR_DELAY: Duration = Duration::from_millis(4_100);

#[test]
#[expect(
    clippy::disallowed_methods,
    reason = "the allocator has a clock of its own"
)]
fn a_busy_store_returns_the_memory_of_a_burst() {
    let mut churn = Churn::warmed_up();
    let key = |n| format!("pods/default/burst-{n}");
    let before = resident_bytes();
    for n in 0..BURST_OBJECTS {
        churn.put(key(n), OBJECT_BYTES);
    }
    let peak = resident_bytes();
    for n in 0..BURST_OBJECTS {
        churn.delete(key(n));
    }
    // Keep the store busy: each cycle creates and deletes one object. The first cycles push the burst out of the watch
    // history. The last ones come after the allocator's delay, however fast this machine is.
    churn.run_cycles(WARM_UP_CYCLES / 2);
    let freed = Instant::now();
    while freed.elapsed() < ALLOCATOR_DELAY {
        churn.run_cycles(1_000);
    }
    churn.run_cycles(WARM_UP_CYCLES / 2);
    let after = resident_bytes();
    println!("a burst of {BURST_OBJECTS} objects: {before} → {peak} → {after} bytes resident");
    assert!(
        peak > before + BURST_OBJECTS * OBJECT_BYTES as u64 / 2,
        "the burst used too little memory"
    );
    assert!(
        after < before + (peak - before) / 2,
        "{peak} → {after} bytes"
    );
}

/// After the burst the store is idle, so the allocator would keep its free memory unless `release_memory` is called.
#[test]
#[expect(
    clippy::disallowed_methods,
    reason = "the allocator has a clock of its own"
)]
fn an_idle_node_returns_the_memory_of_a_burst() {
    let mut churn = Churn::warmed_up();
    release_memory();
    let before = resident_bytes();
    let key = |n| format!("pods/default/burst-{n}");
    for n in 0..BURST_OBJECTS {
        churn.put(key(n), OBJECT_BYTES);
    }
    let peak = resident_bytes();
    for n in 0..BURST_OBJECTS {
        churn.delete(key(n));
    }
    let after_delete = resident_bytes();
    release_memory();
    sleep(ALLOCATOR_DELAY);
    release_memory();
    let after = resident_bytes();
    println!("{before} → {peak} → {after_delete} → {after} bytes resident");
    assert!(after < before + (peak - before) / 10, "{after} bytes");
    assert!(after < after_delete, "no memory was released");
}
