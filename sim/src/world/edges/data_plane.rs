//! [`FakeDataPlane`]: a machine's simulated packet forwarding. It stores three things in its [`Machine`]: the Services'
//! endpoints, the routes to other machines, and the rules of NetworkPolicies. Like rules in a real kernel, this state
//! outlives a process.
//!
//! DNS names are not simulated.

use std::cell::Cell;

use async_trait::async_trait;
use kagero_env::data_plane::{
    DataPlane, MachineRoutes, NameChanges, PodPolicies, Problems, ServiceChanges,
};
use tokio::sync::watch;

use crate::world::machine::Machine;

/// The data plane of a machine, as one process on it sees it.
pub struct FakeDataPlane {
    machine: Machine,
    /// Whether this process has loaded its Services.
    services_loaded: Cell<bool>,
    /// Whether this process has loaded its NetworkPolicies.
    policies_loaded: watch::Sender<bool>,
}

impl FakeDataPlane {
    /// Creates the data plane of a new process. The rules of an earlier process stay in force until they are replaced.
    pub fn new(machine: Machine) -> Self {
        Self {
            machine,
            services_loaded: Cell::new(false),
            policies_loaded: watch::Sender::new(false),
        }
    }
}

#[async_trait(?Send)]
impl DataPlane for FakeDataPlane {
    async fn update_services(&self, changes: ServiceChanges) {
        self.machine.pause_switch().wait_while_paused().await;
        self.machine.with(|contents| {
            // The first update of a process replaces all Services of the previous process.
            if !self.services_loaded.replace(true) {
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

    async fn update_names(&self, _: NameChanges) {}

    async fn set_routes(&self, routes: MachineRoutes) {
        self.machine.pause_switch().wait_while_paused().await;
        self.machine.with(|contents| contents.routes = routes);
    }

    async fn set_policies(&self, policies: Option<PodPolicies>) {
        self.machine.pause_switch().wait_while_paused().await;
        self.machine.with(|contents| contents.policies = policies);
        self.policies_loaded.send_replace(true);
    }

    async fn wait_for_policies(&self) {
        let mut policies_loaded = self.policies_loaded.subscribe();
        let wait_result = policies_loaded.wait_for(|is_loaded| *is_loaded).await;
        wait_result.expect("`self` owns the sender");
    }

    fn problems(&self) -> watch::Receiver<Problems> {
        watch::channel(Problems::new()).1
    }
}
