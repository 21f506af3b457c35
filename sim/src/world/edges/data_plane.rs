//! [`FakeDataPlane`]: keeps in its [`Machine`] where Services lead, the routes to other machines and the rules of NetworkPolicies.
//! Like the kernel's rules, that outlives a process.
//!
//! Names are not simulated.

use std::cell::Cell;

use async_trait::async_trait;
use kagero::env::data_plane::{
    DataPlane, Machines, NameChanges, PodPolicies, Problems, ServiceChanges,
};
use tokio::sync::watch;

use crate::world::machine::Machine;

/// The data plane of a machine, as one process on it sees it.
pub struct FakeDataPlane {
    machine: Machine,
    /// Whether the process has said what is wanted.
    told: Cell<bool>,
    /// The same for NetworkPolicies.
    policies_loaded: watch::Sender<bool>,
}

impl FakeDataPlane {
    /// What an earlier process left stays in force until the first call.
    pub fn new(machine: Machine) -> Self {
        Self {
            machine,
            told: Cell::new(false),
            policies_loaded: watch::Sender::new(false),
        }
    }
}

#[async_trait(?Send)]
impl DataPlane for FakeDataPlane {
    async fn serve(&self, changes: ServiceChanges) {
        self.machine.pause_switch().open().await;
        self.machine.with(|contents| {
            if !self.told.replace(true) {
                contents.services.clear();
            }
            for (binding, backends) in changes {
                contents.services.remove(&binding);
                if !backends.endpoints.is_empty() {
                    contents.services.insert(binding, backends);
                }
            }
        });
    }

    async fn name(&self, _: NameChanges) {}

    async fn reach(&self, machines: Machines) {
        self.machine.pause_switch().open().await;
        self.machine.with(|contents| contents.routes = machines);
    }

    async fn limit(&self, pods: Option<PodPolicies>) {
        self.machine.pause_switch().open().await;
        self.machine.with(|contents| contents.policies = pods);
        self.policies_loaded.send_replace(true);
    }

    async fn wait_for_policies(&self) {
        let mut policies_loaded = self.policies_loaded.subscribe();
        let waited = policies_loaded.wait_for(|is_loaded| *is_loaded).await;
        waited.expect("this has the sender");
    }

    fn problems(&self) -> watch::Receiver<Problems> {
        watch::channel(Problems::new()).1
    }
}
