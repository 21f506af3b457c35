//! [`FakeDataPlane`]: a machine's simulated packet forwarding. It stores three things in its [`Machine`]: the Services'
//! endpoints, the routes to other machines, and the rules of NetworkPolicies. Like rules in a real kernel, this state
//! outlives a process.
//!
//! DNS names are not simulated.

use std::cell::Cell;
use std::net::IpAddr;
use std::time::Duration;

use async_trait::async_trait;
use kagero_interfaces::data_plane::silent_machines::machines_of;
use kagero_interfaces::data_plane::{
    DataPlane, MachineRoutes, NameChanges, PodPolicies, Problems, ServiceChanges,
};
use kagero_suspicion::{Echo, Suspects};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::world::World;
use crate::world::machine::Machine;

/// How long a probe and its answer take, and how often a client uses each endpoint.
const ROUND_TRIP: Duration = Duration::from_millis(5);
const USE_INTERVAL: Duration = Duration::from_secs(1);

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

/// Runs the shipped prober of one process, while clients on its machine use every Service. A probe needs both directions
/// of a link. It passes beside turmoil, so it draws no random number.
pub async fn suspect_machines(world: World, name: String, suspects: Suspects) {
    let machine = world.machine(&name);
    let probe = async |address: IpAddr| {
        if machine.pause_switch().is_paused() {
            return Echo::NotSent;
        }
        let route = machine.route_to(address);
        let other = world
            .machines()
            .find(|other| world.plan().address(other) == route);
        if other.is_none_or(|other| world.cut_links().is_cut_between(&name, other)) {
            return std::future::pending().await;
        }
        sleep(ROUND_TRIP).await;
        Echo::Answer
    };
    let clients = async {
        loop {
            for pod in machine.endpoints() {
                suspects.is_suspect(pod);
            }
            sleep(USE_INTERVAL).await;
        }
    };
    tokio::select! {
        biased;
        () = suspects.watch(probe) => {}
        () = clients => {}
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
        self.machine.with(|contents| {
            contents.suspects.set_machines(machines_of(&routes));
            contents.routes = routes;
        });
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
