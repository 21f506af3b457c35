//! For a node that runs in a container, that container is the machine: /proc describes the host.

use std::collections::BTreeMap;
use std::rc::Rc;

use kagero_agent::{Resource, Supply, Usage};
use kagero_containers::{Cgroup, enclosing_cgroup};
use kagero_interfaces::machine::{Machine, ThisMachine, memory_total_bytes};
use prometheus::Registry;

use crate::cgroup_usage;

/// The container that this process is the first of, or else the whole machine.
pub fn machine() -> Rc<dyn Machine> {
    match enclosing_cgroup() {
        Some(path) => Rc::new(Container(Cgroup::at(&path))),
        None => Rc::new(ThisMachine),
    }
}

/// The memory of that [`machine`].
pub(crate) fn memory_bytes() -> Option<u64> {
    let limit = enclosing_cgroup().and_then(|path| Cgroup::at(&path).memory_limit());
    limit.into_iter().chain(memory_total_bytes().ok()).min()
}

struct Container(Cgroup);

#[deny(
    clippy::missing_trait_methods,
    reason = "a default would hide the machine's method"
)]
impl Machine for Container {
    fn usage(&self) -> Option<Usage> {
        cgroup_usage::read(&self.0)
    }

    fn resource_amounts(&self) -> BTreeMap<Resource, Supply> {
        let mut amounts = ThisMachine.resource_amounts();
        if let Some(memory) = amounts.get_mut(&Resource::Memory)
            && let Some((limit, usage)) = self.0.memory_limit().zip(self.usage())
        {
            memory.capacity = memory.capacity.min(limit);
            memory.available = memory
                .available
                .min(limit.saturating_sub(usage.memory_bytes));
        }
        amounts
    }

    fn register(&self, registry: &Registry) -> prometheus::Result<()> {
        ThisMachine.register(registry)
    }

    fn resident_bytes(&self) -> Option<u64> {
        ThisMachine.resident_bytes()
    }

    fn set_nearly_short(&self, is_nearly_short: bool) {
        ThisMachine.set_nearly_short(is_nearly_short);
    }

    fn open_files_max(&self) -> Option<u64> {
        ThisMachine.open_files_max()
    }

    fn measure_event_loop_lag(&self, registry: &Registry) -> prometheus::Result<()> {
        ThisMachine.measure_event_loop_lag(registry)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_runs_short_at_the_containers_limit() {
        let directory = tempfile::tempdir().unwrap();
        for (file, text) in [
            ("cpu.stat", "usage_usec 1"),
            ("memory.max", "1000"),
            ("memory.current", "900"),
            ("memory.stat", "inactive_file 200"),
        ] {
            std::fs::write(directory.path().join(file), text).unwrap();
        }
        let container = Container(Cgroup::V2(directory.path().into()));
        let memory = container.resource_amounts()[&Resource::Memory];
        assert_eq!((memory.available, memory.capacity), (300, 1_000));
    }
}
