//! Returns unused memory to the operating system after a peak.
//!
//! mimalloc returns free pages only during an allocation. It does so once per 10,000 allocations, and counts only those
//! that miss its fast path. An idle node allocates too rarely to reach that count. For example, after 120,000 objects
//! had been created and deleted, Kagero's state store and its cache still held 42 MB, although only 18 MB were in use.

use std::ffi::c_long;
use std::sync::Mutex;
use std::time::Duration;

use mimalloc::sys::mi_option_purge_delay;
use rustix::time::{ClockId, clock_gettime};

use super::timers;

/// Each collection returns the pages of only a quarter of mimalloc's arenas, and a node has one arena for each 16 MiB.
const COLLECTIONS: usize = 4;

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
    for _ in 0..COLLECTIONS {
        mimalloc::collect(false);
    }
}

/// Sets whether a free page is returned at once. That is slower, but a busy leader frees hundreds of megabytes in the
/// seconds for which mimalloc keeps them.
pub(crate) fn release_at_once(is_wanted: bool) {
    /// The usual delay, while it is switched off.
    static SUSPENDED: Mutex<Option<c_long>> = Mutex::new(None);
    let mut suspended = SUSPENDED.lock().expect("the allocator does not panic");
    if is_wanted && suspended.is_none() {
        // The new delay does not apply to the pages that wait already.
        mimalloc::collect(true);
        *suspended = Some(mimalloc::option_get(mi_option_purge_delay));
        mimalloc::option_set(mi_option_purge_delay, 0);
    } else if let Some(delay) = suspended.take_if(|_| !is_wanted) {
        mimalloc::option_set(mi_option_purge_delay, delay);
    }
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
