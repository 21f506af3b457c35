//! Detects that the leader's own process is about to run out of memory. This can happen even if the cluster's state is
//! within its size limit (the quota).
//!
//! The quota counts stored bytes. Decoded objects are larger, by a factor that varies. For example, `{"name":"a"}` in a
//! pod's volumes takes 12 bytes in the store, and a few thousand bytes when decoded.
//!
//! Checking the leader is enough. Other nodes decode only the objects of their own pods. The next leader will decode
//! the same objects as this leader, and so will need the same amount of memory.

use std::rc::Rc;

use crate::actors::protocol::commit::Refused;
use crate::env::machine::Machine;

/// Above this percentage of its memory limit, the process rejects writes that make the state larger. The remaining
/// memory is needed for work in progress, and for one encoded snapshot of the state. Also, another node may become the
/// leader, and that node needs memory for the pods that it runs.
const MEMORY_PERCENT_MAX: u64 = 50;
/// Above this percentage, the process rejects most updates by clients too. Without this second limit, a
/// client could fill the memory with updates that do not make the stored objects larger.
const CRITICAL_MEMORY_PERCENT: u64 = 60;
/// The process's memory usage is read again after this many bytes of writes. The interval is short, because decoded
/// objects may be a few hundred times larger than the written bytes.
const CHECK_INTERVAL_BYTES: u64 = 64 << 10;

/// Tracks the process's memory usage. If the machine does not report it, all writes are allowed.
#[derive(Default)]
pub(super) struct MemoryMonitor {
    machine: Option<Rc<dyn Machine>>,
    /// The bytes of memory that the process may use.
    limit: u64,
    /// The bytes of memory that the process used at the last reading.
    resident: u64,
    /// Bytes written since the memory usage was last read.
    bytes_since_check: u64,
}

/// The process has too little memory left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct MemoryPressure {
    /// Bytes that the process takes.
    pub(super) resident: u64,
    /// Bytes that it may use.
    pub(super) limit: u64,
}

impl MemoryPressure {
    /// Whether the memory usage is above [`CRITICAL_MEMORY_PERCENT`].
    pub(super) fn is_critical(self) -> bool {
        self.resident > self.limit / 100 * CRITICAL_MEMORY_PERCENT
    }
}

impl From<MemoryPressure> for Refused {
    fn from(MemoryPressure { resident, limit }: MemoryPressure) -> Self {
        Self::NoMemory { resident, limit }
    }
}

impl MemoryMonitor {
    /// Creates a monitor for a process that may use `limit` bytes. The memory usage is first read at the first write.
    pub(super) fn new(machine: Rc<dyn Machine>, limit: u64) -> Self {
        Self {
            machine: Some(machine),
            limit,
            resident: 0,
            bytes_since_check: CHECK_INTERVAL_BYTES,
        }
    }

    /// Counts a write of this many bytes. Fails if the process uses too much memory.
    pub(super) fn record_write(&mut self, bytes: u64) -> Result<(), MemoryPressure> {
        self.bytes_since_check += bytes;
        if self.bytes_since_check >= CHECK_INTERVAL_BYTES || self.is_usage_high() {
            self.bytes_since_check = 0;
            let machine = self.machine.as_ref();
            self.resident = machine.and_then(|m| m.resident_bytes()).unwrap_or(0);
        }
        let (resident, limit) = (self.resident, self.limit);
        (!self.is_usage_high())
            .then_some(())
            .ok_or(MemoryPressure { resident, limit })
    }

    fn is_usage_high(&self) -> bool {
        self.resident > self.limit / 100 * MEMORY_PERCENT_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::env::machine::FakeMachine;

    #[test]
    fn writes_are_refused_while_memory_usage_is_high() {
        let machine = Rc::new(FakeMachine::default());
        let mut monitor = MemoryMonitor::new(machine.clone(), 1_000);
        assert_eq!(monitor.record_write(1), Ok(()));
        machine.0.set(501);
        assert_eq!(
            monitor.record_write(1),
            Ok(()),
            "the memory usage is not read for every write"
        );
        let error = MemoryPressure {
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
