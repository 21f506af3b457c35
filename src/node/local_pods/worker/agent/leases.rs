//! The agent's leases for unique pods. A unique pod, such as a StatefulSet's pod, may run on only one machine at a
//! time, and must stop when its lease expires. The leader renews the leases, and the agent checks them frequently.
//!
//! The leases are saved for the next Kagero process on this machine, so that the pods keep running when the process
//! restarts.
//!
//! Saved leases are invalid after a reboot, because the containers no longer run and the clock has restarted. If leases
//! cannot be saved, the next process stops the unique pods that it finds.

use std::collections::BTreeSet;
use std::rc::Rc;

use actix::prelude::*;
use kagero_agent::{Input, LeaderTerm, LeaseGrant, Leases, Uid};
use kagero_interfaces::checkpoint::{Checkpoint, NoCheckpoint};
use kagero_protocol::node_messages::LeasePods;
use serde::{Deserialize, Serialize};
use tracing::{info, warn};

use super::NodeAgent;

/// Saves the leases to a [`Checkpoint`], which outlives this process, and remembers the last saved value.
pub struct LeaseStore {
    checkpoint: Rc<dyn Checkpoint>,
    /// The machine's boot id, which changes at every reboot.
    boot: String,
    last_saved: Permissions,
    /// Used to log only the first failure of a series.
    has_last_write_failed: bool,
}

/// The content of the checkpoint.
#[derive(Serialize, Deserialize)]
struct SavedLeases {
    boot: String,
    leases: Leases,
    #[serde(default)]
    ties: BTreeSet<Uid>,
}

/// The leases, and the unique pods that need none.
type Permissions = (Leases, BTreeSet<Uid>);

impl LeaseStore {
    /// Creates a lease store. `boot` is the machine's current boot id.
    pub fn new(checkpoint: Rc<dyn Checkpoint>, boot: String) -> Self {
        Self {
            checkpoint,
            boot,
            last_saved: Permissions::default(),
            has_last_write_failed: false,
        }
    }

    /// Creates a lease store that saves nothing.
    pub(super) fn unsaved() -> Self {
        Self::new(Rc::new(NoCheckpoint), String::new())
    }

    /// The leases that an earlier process has saved since the machine last booted.
    pub(super) fn read(&self) -> Permissions {
        let saved = self.checkpoint.get();
        let saved = saved.and_then(|bytes| serde_json::from_slice::<SavedLeases>(&bytes).ok());
        let saved = saved.filter(|saved| saved.boot == self.boot);
        saved.map_or_default(|saved| (saved.leases, saved.ties))
    }

    /// Saves these leases, if they have changed.
    fn write(&mut self, permissions: Permissions) {
        if permissions == self.last_saved {
            return;
        }
        let boot = self.boot.clone();
        let (leases, ties) = permissions;
        let saved = SavedLeases { boot, leases, ties };
        let bytes = serde_json::to_vec(&saved).expect("serialising strings and times cannot fail");
        let result = self.checkpoint.put(&bytes);
        if let Err(error) = &result
            && !self.has_last_write_failed
        {
            warn!(%error, "cannot save the leases of unique pods: a restart of this process will stop these pods");
        }
        self.has_last_write_failed = result.is_err();
        self.last_saved = (saved.leases, saved.ties);
    }
}

impl NodeAgent {
    /// Loads the leases that an earlier process saved in `lease_store`, and saves future leases there.
    #[must_use]
    pub fn with_leases(mut self, lease_store: LeaseStore) -> Self {
        let (leases, ties) = lease_store.read();
        self.agent.inherit_leases(leases);
        self.agent.inherit_ties(ties);
        self.lease_store = lease_store;
        self
    }

    /// Saves the current leases.
    pub(super) fn save_leases(&mut self) {
        self.lease_store
            .write((self.agent.leases(), self.agent.ties()));
    }

    /// Takes over the deadlines of the runtime's fence. A runtime that opens late has none at first.
    pub(super) fn open_fence(&mut self) {
        if let (None, Some(fence)) = (&self.fence_deadlines, self.runtime.fence()) {
            let deadlines = fence.deadlines();
            self.agent.inherit_fence(deadlines.clone());
            self.fence_deadlines = Some(deadlines);
        }
    }

    /// Tells the fence when the leases of volumes end. After a failure, the next renewal tries again.
    pub(super) fn update_fence(&mut self) {
        let deadlines = self.agent.fence_deadlines();
        if let Some(fence) = self.runtime.fence()
            && self.fence_deadlines.as_ref() != Some(&deadlines)
        {
            let problem = fence.set(&deadlines).err();
            self.agent
                .set_fence_problem(problem.map(|error| error.to_string()));
            self.fence_deadlines = Some(deadlines);
        }
    }

    /// Stops the pods whose lease has ended.
    pub(super) fn check_leases(&mut self, ctx: &mut Context<Self>) {
        if self.agent.has_expired_lease(self.clock.since_boot()) {
            info!("lease expired, because no leader confirmed it in time: stopping unique pods");
            self.step(Input::Tick, ctx);
        }
    }
}

impl Handler<LeasePods> for NodeAgent {
    type Result = ();

    fn handle(&mut self, lease: LeasePods, ctx: &mut Self::Context) {
        let LeasePods {
            epoch,
            term,
            until,
            start,
        } = lease;
        let leader_term = LeaderTerm { epoch, term };
        self.step(
            Input::LeaseGrant(LeaseGrant {
                leader_term,
                until,
                start,
            }),
            ctx,
        );
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use kagero_interfaces::checkpoint::MemoryCheckpoint;

    use super::*;

    #[test]
    fn saved_leases_survive_a_process_restart_but_not_a_reboot() {
        let checkpoint = Rc::new(MemoryCheckpoint::default());
        let lease_store = |boot: &str| LeaseStore::new(checkpoint.clone(), boot.to_owned());
        let leases = Leases::from([("u".to_owned(), Duration::from_millis(12_345))]);
        let leases = (leases, BTreeSet::from(["t".to_owned()]));
        lease_store("a").write(leases.clone());
        assert_eq!(lease_store("a").read(), leases);
        assert_eq!(
            lease_store("b").read(),
            Permissions::default(),
            "leases should be invalid after a reboot"
        );
        checkpoint.put(b"nonsense").unwrap();
        assert_eq!(lease_store("a").read(), Permissions::default());
    }
}
