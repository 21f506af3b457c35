//! [`NodeNetwork`]: the network of a node's pods. The network is created once the cluster's leader has given the node
//! an address range.
//!
//! The container runtimes attach pods to this network. The range is saved in the run directory, so a restarted agent
//! knows its pods' addresses before it reaches a leader. The methods make system calls that block for some
//! milliseconds.
#![expect(
    clippy::disallowed_types,
    reason = "no simulation has a machine's addresses; the sockets send nothing, they only ask the kernel about addresses"
)]

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, UdpSocket};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::Duration;

use kagero_agent::{PortMapping, SandboxSpec};
use kagero_interfaces::runtime::{Gateway, NetworkError, SandboxError};
use kagero_interfaces::timers;
use kagero_interfaces::volumes::run_blocking;
use kagero_pod_network::{
    Asker, Askers, Binding, HostPort, IpFamily, PodNetwork, Protocol, PublishError, Ranges,
    ServiceName,
};
use kagero_resource::cache::lasting_address::holder_name;
use rustix::thread::CapabilitySet;
use tokio::sync::watch;
use tracing::warn;

/// The file in which the node's address range is saved.
const RANGE_FILE: &str = "pod-range";
/// How often the host's firewall is checked: other programs may have removed the pods' rules.
const REPAIR_INTERVAL: Duration = Duration::from_secs(2);
/// For how many checks a restored setting stays reported. So a program that resets it again and again causes one Event.
const REPORTED_CHECKS: u32 = 30;

/// The capabilities that a user other than root needs for the pod network: to change routes and rules, to find and
/// enter a pod's namespace, to listen on ports 53, 80 and 443, and to run `iptables-legacy`.
pub const NETWORK_CAPABILITIES: CapabilitySet = CapabilitySet::NET_ADMIN
    .union(CapabilitySet::SYS_PTRACE)
    .union(CapabilitySet::SYS_ADMIN)
    .union(CapabilitySet::NET_BIND_SERVICE)
    .union(CapabilitySet::NET_RAW)
    .union(CapabilitySet::DAC_OVERRIDE);

/// The network of a node's pods.
pub(super) struct NodeNetwork {
    /// An id that is different for each node of a machine, and the same after a restart.
    node_id: String,
    range_file: PathBuf,
    askers: Askers,
    /// The IP family of the packets between machines.
    underlay: IpFamily,
    state: RwLock<State>,
    /// The addresses that the cluster lists for this node's pods, until the next pod is attached.
    listed_addresses: Mutex<Vec<IpAddr>>,
    gateway: watch::Sender<Option<Gateway>>,
    /// Tells the operator of kernel settings that had to be restored lately.
    warning: watch::Sender<Option<String>>,
}

#[expect(clippy::large_enum_variant, reason = "there is only one per node")]
enum State {
    /// The node never had a range, so none of its pods has an address.
    NoRange,
    Open(PodNetwork),
    /// The node has a range, but opening the network failed with this error. Pods may still have addresses in the
    /// range.
    Failed(String),
    /// The network was removed, because the node will not run again.
    Removed,
}

impl NodeNetwork {
    /// Opens the network that an earlier process of the node had, if there was one.
    pub(super) fn open(run_dir: &Path, node_id: &str, over_ipv6: bool) -> Self {
        let network = Self {
            node_id: node_id.to_owned(),
            range_file: run_dir.join(RANGE_FILE),
            askers: Askers::of_node(run_dir),
            underlay: if over_ipv6 {
                IpFamily::V6
            } else {
                IpFamily::V4
            },
            state: RwLock::new(State::NoRange),
            listed_addresses: Mutex::default(),
            gateway: watch::Sender::new(None),
            warning: watch::Sender::new(None),
        };
        if let Ok(range) = std::fs::read_to_string(&network.range_file)
            && let Err(error) = network.use_range(&range)
        {
            warn!(%error, "cannot open the pods' network; trying again when the leader is heard");
        }
        network
    }

    /// Uses the range that the leader assigned. If the leader assigned no range, the previous range stays in use.
    pub(super) fn use_assigned_range(&self, range: Option<String>) -> io::Result<()> {
        match range {
            Some(range) => self.use_range(&range),
            None if matches!(&*self.read(), State::Open(_)) => Ok(()),
            None => Err(io::Error::other(
                "every range in --pod-cidr is another node's: delete the Nodes that are gone, or give all nodes a larger --pod-cidr",
            )),
        }
    }

    /// Gives pods addresses from this range from now on. Pods with other addresses are disconnected, because those
    /// addresses may belong to other nodes now.
    pub(super) fn use_range(&self, range: &str) -> io::Result<()> {
        let range: Ranges = range.trim().parse().map_err(io::Error::other)?;
        if matches!(&*self.read(), State::Open(network) if network.ranges() == range) {
            return Ok(());
        }
        let mut state = self.write();
        match std::mem::replace(&mut *state, State::NoRange) {
            State::Open(network) if network.ranges() == range => {
                *state = State::Open(network);
                return Ok(());
            }
            State::Open(old_network) => {
                let old_range = old_network.ranges();
                warn!(%old_range, %range, "this node's pods get other addresses, and start again");
                self.gateway.send_replace(None);
                old_network.remove().map_err(io::Error::other)?;
            }
            State::Removed => {
                *state = State::Removed;
                return Err(removed_error());
            }
            State::NoRange | State::Failed(_) => {}
        }
        // Save the range before the network is opened. Otherwise, after a crash, the next process might not know that
        // pods are attached, and would never remove them.
        std::fs::create_dir_all(self.range_file.parent().unwrap_or(Path::new("/")))?;
        std::fs::write(&self.range_file, range.to_string())?;
        match PodNetwork::open(range, &self.node_id, self.underlay) {
            Ok(network) => {
                let (address, mtu) = (network.gateway(), network.mtu());
                let second_address = range.addresses(address).nth(1);
                *state = State::Open(network);
                self.gateway.send_replace(Some(Gateway {
                    address,
                    second_address,
                    mtu,
                }));
                Ok(())
            }
            Err(error) => {
                *state = State::Failed(error.to_string());
                Err(io::Error::other(error))
            }
        }
    }

    /// See [`kagero_interfaces::runtime::ContainerRuntime::note_listed_addresses`]. The network need not be open yet.
    pub(super) fn note_listed_addresses(&self, addresses: Vec<IpAddr>) {
        *self.listed_addresses() = addresses;
    }

    fn listed_addresses(&self) -> MutexGuard<'_, Vec<IpAddr>> {
        let locked = self.listed_addresses.lock();
        locked.unwrap_or_else(PoisonError::into_inner)
    }

    /// Watches the gateway: the node's own address in the pod network. The value is `None` until the node has a range.
    pub(super) fn gateway(&self) -> watch::Receiver<Option<Gateway>> {
        self.gateway.subscribe()
    }

    /// The gateway's current address. Pods send their DNS queries to it.
    pub(super) fn address(&self) -> Option<IpAddr> {
        let gateway = *self.gateway.borrow();
        gateway.map(|gateway| gateway.address)
    }

    /// Whether [`remove`](Self::remove) was called.
    pub(super) fn is_removed(&self) -> bool {
        matches!(&*self.read(), State::Removed)
    }

    /// The addresses of all attached pods, by sandbox id.
    pub(super) fn pods(&self) -> io::Result<BTreeMap<String, Vec<IpAddr>>> {
        if matches!(&*self.read(), State::NoRange) {
            return Ok(BTreeMap::new());
        }
        self.with_network(|network| {
            let pods = network.pods().into_iter();
            pods.map(|(pod, address)| (pod, network.addresses(address)))
                .collect()
        })
    }

    /// Attaches a pod: gives the pod its addresses, and publishes its host ports. `namespace` is the file of the pod's
    /// network namespace, and `pod` is the id of its sandbox.
    pub(super) fn connect(
        &self,
        namespace: &Path,
        pod: &str,
        spec: &SandboxSpec,
    ) -> Result<Vec<IpAddr>, SandboxError> {
        let ports: Vec<_> = spec.ports.iter().map(host_port).collect();
        let connected = self.with_network(|network| {
            // The list is not locked while this waits for the network. So it is emptied only afterwards, or another pod
            // could be attached in between.
            let listed = self.listed_addresses().clone();
            network.postpone(&listed);
            self.listed_addresses().retain(|it| !listed.contains(it));
            let address = network.attach(namespace, pod, None).map_err(engine_error)?;
            let access_result = network.set_metadata_access(pod, spec.metadata_access);
            access_result.map_err(engine_error)?;
            let asker = spec.resolver.compose_service().map(|service| Asker {
                own: ServiceName::new(&spec.pod.namespace, &holder_name(service)),
                domains: spec.resolver.searches.clone(),
            });
            let noted = self.askers.set(address, asker.as_ref());
            noted.map_err(engine_error)?;
            if asker.is_some() {
                network.add_docker_dns(namespace).map_err(engine_error)?;
            }
            let publish_result = network.publish(pod, &ports);
            publish_result.map_err(|error| match error {
                PublishError::PortInUse(binding) => SandboxError::PortInUse(binding.to_string()),
                other => engine_error(other),
            })?;
            Ok(network.addresses(address))
        });
        connected.map_err(engine_error)?
    }

    /// Disconnects a pod. Succeeds if the pod was not attached.
    pub(super) fn detach(&self, pod: &str) -> io::Result<()> {
        if matches!(&*self.read(), State::NoRange) {
            return Ok(());
        }
        self.with_network(|network| network.detach(pod))?
            .map_err(io::Error::other)
    }

    /// Implements [`ContainerRuntime::network_warning`](kagero_interfaces::runtime::ContainerRuntime::network_warning).
    pub(super) fn warning(&self) -> watch::Receiver<Option<String>> {
        self.warning.subscribe()
    }

    /// Restores rules and settings that another program has changed. Returns true if any were missing.
    pub(super) fn repair(&self) -> io::Result<bool> {
        let State::Open(network) = &*self.read() else {
            return Ok(false);
        };
        let result = network.repair();
        let settings = Vec::from_iter(network.take_restored_settings()).join(" and ");
        if !settings.is_empty() && self.warning.borrow().is_none() {
            self.warning.send_replace(Some(format!(
                "another program switched off {settings}, which cut off this node's pods; it is on again. \
                 If a file in sysctl.d did that, `kagero doctor` on this machine names it"
            )));
        }
        result.map_err(io::Error::other)
    }

    /// Runs `work` with the network. Fails while there is no network.
    pub(super) fn with_network<T>(&self, work: impl FnOnce(&PodNetwork) -> T) -> io::Result<T> {
        match &*self.read() {
            State::Open(network) => Ok(work(network)),
            State::NoRange => Err(io::Error::other(
                "this node has no range of addresses for pods yet",
            )),
            State::Failed(reason) => Err(io::Error::other(reason.clone())),
            State::Removed => Err(removed_error()),
        }
    }

    /// Removes the whole network from the machine, for a node that will not run again.
    pub(super) fn remove(&self) -> io::Result<()> {
        self.gateway.send_replace(None);
        match std::mem::replace(&mut *self.write(), State::Removed) {
            State::Open(network) => network.remove().map_err(io::Error::other),
            _ => kagero_pod_network::WireGuardKey::remove_unused(),
        }
    }

    fn read(&self) -> RwLockReadGuard<'_, State> {
        self.state.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, State> {
        self.state.write().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Implements [`ContainerRuntime::use_pod_range`](kagero_interfaces::runtime::ContainerRuntime::use_pod_range) for a runtime with
/// this network. `changed` is incremented when pods may have lost their addresses.
pub(super) async fn use_pod_range(
    network: &Arc<NodeNetwork>,
    range: Option<&str>,
    changed: &watch::Sender<u64>,
) -> Result<(), NetworkError> {
    // Each poll of the leader names the range, and a thread costs more than the rest of the answer.
    if let Ok(State::Open(open)) = network.state.try_read().as_deref()
        && range.and_then(|range| range.parse().ok()) == Some(open.ranges())
    {
        return Ok(());
    }
    let old_gateway = *network.gateway.borrow();
    let (thread_network, range) = (Arc::clone(network), range.map(str::to_owned));
    let result = run_blocking(move || thread_network.use_assigned_range(range)).await;
    if *network.gateway.borrow() != old_gateway {
        changed.send_modify(|count| *count += 1);
    }
    result.map_err(|error| NetworkError(error.to_string()))
}

/// Regularly restores the firewall rules, the gateway's address and forwarding, in case another program has changed them.
pub(super) async fn repair_loop(network: Arc<NodeNetwork>) {
    let mut checks_left = 0;
    loop {
        timers::sleep(REPAIR_INTERVAL).await;
        let thread_network = Arc::clone(&network);
        match run_blocking(move || thread_network.repair()).await {
            Ok(false) if checks_left > 0 => checks_left -= 1,
            Ok(false) => {
                network
                    .warning
                    .send_if_modified(|warning| warning.take().is_some());
            }
            Ok(true) => {
                checks_left = REPORTED_CHECKS;
                warn!(
                    "another program removed firewall rules, settings or the address of the pods' network; they are restored"
                );
            }
            Err(error) => warn!(%error, "cannot check the pods' network"),
        }
    }
}

fn host_port(port: &PortMapping) -> HostPort {
    let protocol = match &*port.protocol {
        "UDP" => Protocol::Udp,
        "SCTP" => Protocol::Sctp,
        _ => Protocol::Tcp,
    };
    HostPort {
        host: Binding {
            address: port.host_ip,
            protocol,
            port: port.host_port,
        },
        pod_port: port.container_port,
    }
}

fn engine_error(error: impl std::fmt::Display) -> SandboxError {
    SandboxError::Engine(error.to_string())
}

fn removed_error() -> io::Error {
    io::Error::other("the node's network was removed")
}

/// Whether this process may create the pod network. It must run as root, or have [`NETWORK_CAPABILITIES`].
pub fn has_network_capabilities() -> bool {
    let capabilities = rustix::thread::capabilities(None);
    rustix::process::geteuid().is_root()
        || capabilities.is_ok_and(|sets| sets.effective.contains(NETWORK_CAPABILITIES))
}

/// Whether the node with this run directory had a pod address range in an earlier run.
pub fn had_range(run_dir: &Path) -> bool {
    run_dir.join(RANGE_FILE).exists()
}

/// Whether an address belongs to this machine. That includes the gateways of all its nodes.
pub fn is_local_address(address: impl Into<IpAddr>) -> bool {
    UdpSocket::bind((address.into(), 0)).is_ok()
}

/// The source address that this machine uses for its default route in the given IP family.
pub fn default_address(family: IpFamily) -> io::Result<IpAddr> {
    // Addresses reserved for documentation stand in for any host on the internet.
    source_address(match family {
        IpFamily::V4 => [203, 0, 113, 1].into(),
        IpFamily::V6 => [0x2001, 0xdb8, 0xffff, 0, 0, 0, 0, 1].into(),
    })
}

/// The source address of this machine's packets to `remote_address`. Fails without a route.
pub fn source_address(remote_address: IpAddr) -> io::Result<IpAddr> {
    let bind_address: IpAddr = match remote_address {
        IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((bind_address, 0))?;
    // Connecting a UDP socket sends nothing, but makes the kernel choose a source address.
    socket.connect((remote_address, 1))?;
    Ok(socket.local_addr()?.ip())
}

#[cfg(test)]
mod tests {
    use kagero_agent::render::fingerprint;

    use super::*;

    /// This test needs root, because it creates a pod network. No other test may use the same address ranges.
    #[test]
    fn a_range_survives_a_restart_and_can_be_replaced() {
        let directory = tempfile::tempdir().unwrap();
        let name = format!("{:016x}", fingerprint(&directory.path()));
        let open = || NodeNetwork::open(directory.path(), &name, false);
        let gateway =
            |network: &NodeNetwork| network.gateway().borrow().map(|gateway| gateway.address);
        let network = open();
        assert_eq!(gateway(&network), None);
        assert!(network.pods().unwrap().is_empty() && network.with_network(|_| ()).is_err());
        network.use_range("10.90.1.0/24").unwrap();
        drop(network);

        let network = open();
        let [first, second] = [[10, 90, 1, 1], [10, 90, 2, 1]].map(IpAddr::from);
        assert_eq!(gateway(&network), Some(first));
        network.use_range("10.90.2.0/24").unwrap();
        assert_eq!(gateway(&network), Some(second));
        assert!(!is_local_address(first) && is_local_address(second));
        network.remove().unwrap();
        assert!(!is_local_address(second));
        assert!(
            network.use_range("10.90.2.0/24").is_err(),
            "reopening a removed network should fail"
        );
    }
}
