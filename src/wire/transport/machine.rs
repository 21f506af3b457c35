//! [`Machine`]: the measurements of the machine and of this process.

use std::collections::BTreeMap;

use kagero_records::usage::{Resource, Supply, Usage};
use prometheus::Registry;

/// What a node can find out about the machine that it runs on.
pub trait Machine {
    /// Adds the machine's metrics to a node's registry. Fails if the registry already has them.
    fn register(&self, registry: &Registry) -> Result<(), prometheus::Error>;

    /// Resident memory of this process in bytes; `None` if it is unknown.
    fn resident_bytes(&self) -> Option<u64> {
        None
    }

    /// Says that this process's memory is nearly short, or no longer. While it is, freed memory must not stay resident.
    fn set_nearly_short(&self, _is_nearly_short: bool) {}

    /// CPU time that the machine has used, and the memory that it uses; `None` if it is unknown.
    fn usage(&self) -> Option<Usage> {
        None
    }

    /// The total and the available amount of two resources: memory and process ids. An unknown resource is omitted.
    fn resource_amounts(&self) -> BTreeMap<Resource, Supply> {
        BTreeMap::new()
    }

    /// How many files and connections this process may have open; `None` if there is no limit.
    fn open_files_max(&self) -> Option<u64> {
        None
    }

    /// Starts to measure the event loop lag of the calling thread: how long its tasks wait before they run. Fails if
    /// the registry already has this metric.
    fn measure_event_loop_lag(&self, registry: &Registry) -> Result<(), prometheus::Error>;
}

/// Reports the value in the cell as the process's memory usage.
#[cfg(any(test, feature = "testing"))]
#[derive(Default)]
pub struct FakeMachine(pub std::cell::Cell<u64>);

#[cfg(any(test, feature = "testing"))]
impl Machine for FakeMachine {
    fn register(&self, _: &Registry) -> Result<(), prometheus::Error> {
        Ok(())
    }

    fn measure_event_loop_lag(&self, _: &Registry) -> Result<(), prometheus::Error> {
        Ok(())
    }

    fn resident_bytes(&self) -> Option<u64> {
        Some(self.0.get())
    }
}
