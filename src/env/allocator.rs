//! Returns unused memory to the operating system after a peak.
//!
//! mimalloc returns free pages only while memory is allocated: once in 10,000 allocations that its fast path cannot
//! serve. An idle node allocates too rarely for that: after 120,000 objects had been created and deleted, a store and
//! its cache still held 42 MB, of which 18 were in use. A direct call into mimalloc would need `unsafe`, so [`release_memory`]
//! allocates until mimalloc returns its pages.

use std::hint::black_box;
use std::time::Duration;

use tokio::time::sleep;

/// This many allocations always make mimalloc return pages: its option `generic_collect` is 10,000, and it is checked
/// every 1,000. They take 0.3 ms.
const ALLOCATIONS: usize = 11_000;
/// More than mimalloc's fast path serves (`MI_SMALL_SIZE_MAX`, 1 KiB).
const ALLOCATION_BYTES: usize = 2 << 10;

/// How often a node returns memory.
const RELEASE_INTERVAL: Duration = Duration::from_secs(10);

/// Returns this thread's unused memory to the operating system.
pub fn release_memory() {
    for _ in 0..ALLOCATIONS {
        black_box(Vec::<u8>::with_capacity(ALLOCATION_BYTES));
    }
}

/// Calls [`release_memory`] on this thread every 10 s, for ever.
pub async fn release_memory_loop() {
    loop {
        sleep(RELEASE_INTERVAL).await;
        release_memory();
    }
}
