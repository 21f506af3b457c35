//! Deletions must free memory: after a million cycles of put and delete, the process uses as much memory as before.
//!
//! This test uses the system's allocator, because the measurements then vary by only 1 %. The allocator of the released
//! program, mimalloc, keeps or returns about 8 MB, depending on timing. `tests/node/store_burst.rs` tests that memory
//! returns to the operating system.

use kagero::store::{HISTORY_BYTES_MAX, HISTORY_EVENTS_MAX, OUTCOMES_REMEMBERED_MAX};
use kagero_test_support::churn::{Churn, PERMANENT_OBJECTS, resident_bytes};

#[test]
fn memory_does_not_grow_during_a_million_cycles() {
    assert_no_growth(1_000_000);
}

#[test]
fn memory_does_not_grow_during_a_hundred_thousand_cycles() {
    assert_no_growth(100_000);
}

fn assert_no_growth(cycles: u64) {
    let mut churn = Churn::warmed_up();
    let value_bytes = churn.store.view().value_bytes();
    let before = resident_bytes();
    churn.run_cycles(cycles);
    let after = resident_bytes();
    println!("{cycles} cycles: {before} → {after} bytes resident");
    assert!(after < before + before / 10, "{before} → {after} bytes");

    let view = churn.store.view();
    assert_eq!(
        (view.len() as u64, view.value_bytes()),
        (PERMANENT_OBJECTS, value_bytes)
    );
    let usage = churn.store.usage();
    assert!(usage.history_events <= HISTORY_EVENTS_MAX);
    assert!(usage.history_bytes <= HISTORY_BYTES_MAX);
    // The store remembers the outcomes of a limited number of recent commands.
    assert_eq!(usage.outcomes, OUTCOMES_REMEMBERED_MAX);
}
