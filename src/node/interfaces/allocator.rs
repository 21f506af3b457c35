//! Returns unused memory to the operating system after a peak.
//!
//! mimalloc returns free pages only during an allocation. It does so once per 10,000 allocations, and counts only those
//! that miss its fast path. An idle node allocates too rarely to reach that count. For example, after 120,000 objects
//! had been created and deleted, Kagero's state store and its cache still held 42 MB, although only 18 MB were in use.
//!
//! A direct call into mimalloc would need `unsafe`, so [`release_memory`] allocates until mimalloc returns its pages.

use std::hint::black_box;
use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

use super::timers;

/// This many allocations always make mimalloc return its free pages. mimalloc's threshold (`generic_collect`) is
/// 10,000, and mimalloc checks the threshold every 1,000 allocations. Each time it returns the pages of only a quarter of
/// its arenas, and a node has one arena for each 16 MiB. All these allocations together take about 1 ms.
const ALLOCATION_COUNT: usize = 4 * 11_000;
/// The size of each allocation. It is too large for mimalloc's fast path (`MI_SMALL_SIZE_MAX`, 1 KiB).
const ALLOCATION_BYTES: usize = 2 << 10;

/// How often a lane looks whether the process has been busy.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// The process was busy if it has used this much processor time between two checks. An idle leader uses an eighth.
const BUSY_TIME_MIN: Duration = Duration::from_millis(80);
/// Memory is also returned at this many checks after a busy one, because mimalloc keeps a free page for 4 s.
const CHECKS_AFTER_WORK: u64 = 4;
/// A process that is never busy returns memory once in this many checks.
const CHECKS_PER_IDLE_RELEASE: u64 = 150;

/// Returns this thread's unused memory to the operating system.
pub fn release_memory() {
    // Each allocation lives until the next is made. Otherwise mimalloc may free and fetch a whole page each time.
    let mut newest = Vec::<u8>::new();
    for _ in 0..ALLOCATION_COUNT {
        newest = black_box(Vec::with_capacity(ALLOCATION_BYTES));
    }
    drop(newest);
}

/// Calls [`release_memory`] on this thread during and after work, for ever. The work of all threads counts, because
/// they free this thread's allocations too.
pub async fn release_memory_loop() {
    let (mut used_before, mut idle_checks) = (Duration::ZERO, 0_u64);
    loop {
        timers::sleep(CHECK_INTERVAL).await;
        let used = Duration::try_from(clock_gettime(ClockId::ProcessCPUTime));
        let used = used.expect("processor time is not negative");
        let was_busy = used >= std::mem::replace(&mut used_before, used) + BUSY_TIME_MIN;
        idle_checks = if was_busy { 0 } else { idle_checks + 1 };
        if idle_checks <= CHECKS_AFTER_WORK || idle_checks.is_multiple_of(CHECKS_PER_IDLE_RELEASE) {
            release_memory();
        }
    }
}
