//! Keeps a machine that has had a cluster from founding an empty one, alone or with other seeds.
//!
//! Such a node still joins a running cluster, and restores one from a disk or an object store.

use kagero_protocol::standing::Memory;

use super::Joiner;

/// What follows from the machine's past. The default is a machine without one.
#[derive(Clone, Debug, Default)]
pub struct Precautions {
    /// If set, the node founds no empty cluster, not even with `--init`. It says what is missing, and what to do.
    pub objection: Option<String>,
    /// Whether `--init` first gives a leader the time to call. The setting may be older than the machine's disk.
    pub delays_init: bool,
    /// Whether the firmware shows that the disk was last used on another machine, whatever the machine id says.
    pub has_other_firmware: bool,
}

impl Joiner {
    /// Sets what keeps this node from founding a cluster.
    #[doc(hidden)]
    #[must_use]
    pub fn with_precautions(mut self, precautions: Precautions) -> Self {
        self.core.setup.precautions = precautions;
        self
    }

    /// What the disk holds, for other nodes. A copy that is missing counts as one that cannot be read.
    pub(super) fn reported_memory(&self) -> Option<Memory> {
        let mut memory = self.disk.as_ref()?.memory();
        let remembered = &memory.remembered;
        let never_had_replica = remembered.members.is_none() && !remembered.addresses.is_empty();
        if memory.copy.is_none() && memory.unreadable.is_empty() && !never_had_replica {
            let objection = &self.core.setup.precautions.objection;
            memory.unreadable.extend(objection.clone());
        }
        Some(memory)
    }
}
