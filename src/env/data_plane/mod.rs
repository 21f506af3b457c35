//! [`DataPlane`]: the interface to what carries the traffic of a node's pods: where Services lead, which names are answered,
//! and the way to other machines.
//!
//! It is told what is wanted, and decides nothing. The first call of each method has all that is wanted, later ones only the
//! differences; before it, what an earlier process of the node wrote stays in force.

mod kernel;
pub mod mode;
mod taken_ports;
mod turn;

use std::collections::BTreeMap;
use std::net::IpAddr;

use async_trait::async_trait;
use kagero_pod_network::{DnsService, PeerRanges, ServiceName};
use tokio::sync::watch;

pub use kagero_pod_network::{Allowed, Backends, Binding, Peers, PodPolicy, Ports, Protocol};
pub use kernel::{KernelDataPlane, KernelOptions};
use mode::PodNetworkInfo;

/// The UDP port on which machines pass on pods' packets.
pub const OVERLAY_PORT: u16 = 7443;
/// The same for encrypted packets. WireGuard's usual port is left to the machine's owner.
pub const WIREGUARD_PORT: u16 = 7444;

/// What Services lead to now. One without endpoints refuses its connections.
pub type ServiceChanges = BTreeMap<Binding, Backends>;
/// What names stand for now; none if there is no such Service any more.
pub type NameChanges = BTreeMap<ServiceName, Option<DnsService>>;
/// The machines to which pods' packets go: each range of their pods, with the machine's own address and the way there.
pub type Machines = PeerRanges;
/// Who may connect to each pod of this machine, and to whom it may. A pod that is missing has no connections.
pub type PodPolicies = BTreeMap<IpAddr, PodPolicy>;
/// The present problems by the affected part: `services`, `ports`, `names`, `machines`, `policies` or `firewall`. Each text says what to do.
pub type Problems = BTreeMap<&'static str, String>;

/// Carries the traffic of a node's pods. Each method returns when it is done or refused, which [`Self::problems`] tells. What
/// was refused is tried again, without another call.
#[async_trait(?Send)]
pub trait DataPlane {
    /// Leads connections to Services to these endpoints. All change at once.
    async fn serve(&self, changes: ServiceChanges);

    /// Answers pods that ask for these names.
    async fn name(&self, changes: NameChanges);

    /// Replaces the routes to the pods of other machines.
    async fn reach(&self, machines: Machines);

    /// Replaces the NetworkPolicy rules for the pods of this machine, all at once. `None` if the cluster has no NetworkPolicy.
    async fn limit(&self, pods: Option<PodPolicies>);

    /// Waits until what the first call of [`Self::limit`] said is in force. A pod that started earlier would be open to all.
    async fn wait_for_policies(&self);

    /// What other nodes must know to reach this one's pods. It never changes.
    fn info(&self) -> PodNetworkInfo {
        PodNetworkInfo::default()
    }

    /// What does not work now; empty if all that is wanted is in force.
    fn problems(&self) -> watch::Receiver<Problems>;
}

/// Does nothing: for pods that share the host's network, and for tests without pods.
#[derive(Clone, Copy, Debug)]
pub struct NoDataPlane;

#[async_trait(?Send)]
impl DataPlane for NoDataPlane {
    async fn serve(&self, _: ServiceChanges) {}

    async fn name(&self, _: NameChanges) {}

    async fn reach(&self, _: Machines) {}

    async fn limit(&self, _: Option<PodPolicies>) {}

    async fn wait_for_policies(&self) {}

    fn problems(&self) -> watch::Receiver<Problems> {
        watch::channel(Problems::new()).1
    }
}
