//! [`DataPlane`]: the interface that configures the traffic of a node's pods: Service endpoints, DNS names, routes to
//! other machines and NetworkPolicies.
//!
//! The caller passes the desired state, and the data plane only applies it. The first call of an `update_*` method
//! passes the complete state, and later calls pass only the changes. A `set_*` method always gets the complete state.
//! After a restart of the node, the old rules stay in force until the first call.

mod kernel;
pub mod mode;
pub mod moving;
pub mod silent_machines;
mod taken_ports;
mod writer_lock;

use std::collections::BTreeMap;
use std::net::IpAddr;

use async_trait::async_trait;
pub use kagero_pod_network::{AllowRule, Backends, Binding, Peers, PodPolicy, PortRange, Protocol};
use kagero_pod_network::{DnsService, NameUpdate, PeerRanges, Restrictions, ServiceName};
pub use kagero_records::pod_network::{OVERLAY_PORT, WIREGUARD_PORT};
pub use kagero_suspicion::Suspects;
pub use kernel::{KernelDataPlane, KernelOptions};
use mode::PodNetworkInfo;
use tokio::sync::watch;

/// The new endpoints of Services, by address, protocol and port. A Service without endpoints refuses connections.
pub type ServiceChanges = BTreeMap<Binding, Backends>;
/// The new DNS records of Services; `None` if the Service was removed.
pub type NameChanges = BTreeMap<ServiceName, Option<DnsService>>;
/// Maps the pod address range of each other machine to that machine's address and the kind of route to it.
pub type MachineRoutes = PeerRanges;
/// The allowed incoming and outgoing connections of each pod on this machine. A pod that is not listed may not open
/// or accept any connection.
pub type PodPolicies = BTreeMap<IpAddr, PodPolicy>;
/// The current problems, by the affected part: `services`, `ports`, `addresses`, `names`, `machines`, `policies`, `firewall` or `settings`. Each
/// message tells the operator what to do.
pub type Problems = BTreeMap<&'static str, String>;

/// Carries the traffic of a node's pods. Each method returns once its change is applied or has failed. Failures are
/// reported by [`Self::problems`] and are retried automatically.
#[async_trait(?Send)]
pub trait DataPlane {
    /// Updates the endpoints of Services. The change of each binding is atomic.
    async fn update_services(&self, changes: ServiceChanges);

    /// Like [`Self::update_services`], but only some clients may use the changed bindings that are in `restrictions`. A
    /// data plane that cannot tell clients apart closes these bindings.
    async fn update_restricted_services(
        &self,
        mut changes: ServiceChanges,
        restrictions: Restrictions,
    ) {
        changes.extend(
            restrictions
                .into_keys()
                .map(|binding| (binding, Backends::default())),
        );
        self.update_services(changes).await;
    }

    /// The addresses at which other machines reach this one; `None` if they are unknown at the moment.
    async fn machine_addresses(&self) -> Option<Vec<IpAddr>> {
        None
    }

    /// Updates the DNS records that pods can look up.
    async fn update_names(&self, changes: NameChanges);

    /// Updates the names of pods, of nodes and of the operator. Call it before [`Self::update_names`], whose first call
    /// starts the DNS server.
    async fn update_other_names(&self, _updates: Vec<NameUpdate>) {}

    /// Replaces the routes to the pods of other machines.
    async fn set_routes(&self, machines: MachineRoutes);

    /// Replaces the NetworkPolicy rules for the pods of this machine, all at once. `pods` is `None` if the cluster has
    /// no NetworkPolicy.
    async fn set_policies(&self, pods: Option<PodPolicies>);

    /// Waits until the rules from the first call of [`Self::set_policies`] are in force. Pods must not start before
    /// then, because no NetworkPolicy would protect them.
    async fn wait_for_policies(&self);

    /// The settings that other nodes need to reach this node's pods. They never change.
    fn info(&self) -> PodNetworkInfo {
        PodNetworkInfo::default()
    }

    /// The machines that have fallen silent. Services avoid them by themselves.
    #[doc(hidden)]
    fn suspects(&self) -> Suspects {
        Suspects::default()
    }

    /// The current problems; empty if the whole desired state is in force.
    fn problems(&self) -> watch::Receiver<Problems>;
}

/// A data plane that does nothing. It is used if pods share the host's network, and in tests without pods.
#[derive(Clone, Copy, Debug)]
pub struct NoDataPlane;

#[async_trait(?Send)]
impl DataPlane for NoDataPlane {
    async fn update_services(&self, _: ServiceChanges) {}

    async fn update_names(&self, _: NameChanges) {}

    async fn set_routes(&self, _: MachineRoutes) {}

    async fn set_policies(&self, _: Option<PodPolicies>) {}

    async fn wait_for_policies(&self) {}

    fn problems(&self) -> watch::Receiver<Problems> {
        watch::channel(Problems::new()).1
    }
}
