//! Detects that the leader's own process is about to run out of memory. This can happen even if the cluster's state is
//! within its size limit (the quota).
//!
//! The quota counts stored bytes. Decoded objects are larger, by a factor that varies. For example, `{"name":"a"}` in a
//! pod's volumes takes 12 bytes in the store, and a few thousand bytes when decoded.
//!
//! Checking the leader is enough. Other nodes decode only the objects of their own pods. The next leader will decode
//! the same objects as this leader, and so will need the same amount of memory.

use kagero_interfaces::memory::{Memory, MemoryUsage, STATE_PERCENT};

/// Above [`STATE_PERCENT`] of its memory limit, the process rejects writes that make the state larger.
/// Above this percentage, the process rejects most updates by clients too. Without this second limit, a
/// client could fill the memory with updates that do not make the stored objects larger.
pub(super) const CRITICAL_MEMORY_PERCENT: u64 = 55;
/// The process's memory usage is read again after this many bytes of writes, even if the last reading is recent. The
/// interval is short, because decoded objects may be a few hundred times larger than the written bytes.
const CHECK_INTERVAL_BYTES: u64 = 64 << 10;

/// Tracks the process's memory usage. If the machine does not report it, all writes are allowed.
#[derive(Default)]
pub(super) struct MemoryMonitor {
    memory: Memory,
    /// Bytes written in the current interval of [`CHECK_INTERVAL_BYTES`].
    bytes_since_check: u64,
}

impl MemoryMonitor {
    /// Creates a monitor that gets the memory usage and its limit from `memory`.
    pub(super) fn new(memory: Memory) -> Self {
        Self {
            memory,
            bytes_since_check: 0,
        }
    }

    /// Counts a write of this many bytes. Fails if the process uses too much memory.
    pub(super) fn record_write(&mut self, bytes: u64) -> Result<(), MemoryUsage> {
        self.bytes_since_check += bytes;
        if self.bytes_since_check >= CHECK_INTERVAL_BYTES {
            self.bytes_since_check = 0;
            self.memory.forget_reading();
        }
        let usage = self.memory.usage();
        if usage.is_above(STATE_PERCENT) {
            // While the usage is high, each write takes a new reading.
            self.memory.forget_reading();
            return Err(usage);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::rc::Rc;

    use kagero_interfaces::machine::FakeMachine;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn writes_are_refused_while_memory_usage_is_high() {
        let machine = Rc::new(FakeMachine::default());
        let mut monitor = MemoryMonitor::new(Memory::new(machine.clone(), 1_000));
        assert_eq!(monitor.record_write(1), Ok(()));
        machine.0.set(501);
        assert_eq!(
            monitor.record_write(1),
            Ok(()),
            "the memory usage is not read for every write"
        );
        let error = MemoryUsage {
            resident: 501,
            limit: 1_000,
        };
        assert_eq!(monitor.record_write(CHECK_INTERVAL_BYTES), Err(error));
        machine.0.set(500);
        assert_eq!(
            monitor.record_write(1),
            Ok(()),
            "while the usage is high, it is read again at every write"
        );
        let mut without_machine = MemoryMonitor::default();
        assert_eq!(without_machine.record_write(u64::MAX), Ok(()));
    }
}
