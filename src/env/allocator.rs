//! Returns unused memory to the operating system after a peak.
//!
//! mimalloc returns free pages only during an allocation. It does so once per 10,000 allocations, and counts only those
//! that miss its fast path. An idle node allocates too rarely to reach that count. For example, after 120,000 objects
//! had been created and deleted, Kagero's state store and its cache still held 42 MB, although only 18 MB were in use.
//!
//! A direct call into mimalloc would need `unsafe`, so [`release_memory`] allocates until mimalloc returns its pages.

use std::hint::black_box;
use std::time::Duration;

use tokio::time::sleep;

/// This many allocations always make mimalloc return its free pages. mimalloc's threshold (`generic_collect`) is
/// 10,000, and mimalloc checks the threshold every 1,000 allocations. Each time it returns the pages of only a quarter of
/// its arenas, and a node has one arena for each 16 MiB. All these allocations together take about 1 ms.
const ALLOCATION_COUNT: usize = 4 * 11_000;
/// The size of each allocation. It is too large for mimalloc's fast path (`MI_SMALL_SIZE_MAX`, 1 KiB).
const ALLOCATION_BYTES: usize = 2 << 10;

/// How often a node returns memory.
const RELEASE_INTERVAL: Duration = Duration::from_secs(10);

/// Returns this thread's unused memory to the operating system.
pub fn release_memory() {
    for _ in 0..ALLOCATION_COUNT {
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
