//! Evaluates all NetworkPolicies, and returns the allowed connections of each pod on one machine. This module does no
//! I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use bytes::Bytes;
use k8s_openapi::api::networking::v1::{NetworkPolicyPeer, NetworkPolicyPort, NetworkPolicySpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kagero_interfaces::data_plane::{
    AllowRule, Peers, PodPolicies, PodPolicy, PortRange, Protocol,
};
use kagero_resource::ObjectKey;
use kagero_resource::selector::Labels;
use kagero_store::View;
use serde::Deserialize;

use super::packed_labels::PackedLabels;
use super::selector_budget::{SELECTORS_MAX, SelectorBudget};
use super::shared_limit::SharedLimit;
use super::stand_in::StandIn;

/// The fields of a pod that NetworkPolicies need.
#[derive(Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Pod {
    pub(super) metadata: Metadata,
    pub(super) spec: PodSpec,
    pub(super) status: PodStatus,
}

/// The metadata of a pod or namespace that NetworkPolicies need.
#[derive(Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub(super) struct Metadata {
    pub(super) labels: PackedLabels,
}

#[derive(Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct PodSpec {
    node_name: Option<String>,
    host_network: Option<bool>,
    containers: Vec<Container>,
}

#[derive(Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
struct Container {
    ports: Option<Vec<ContainerPort>>,
}

#[derive(Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ContainerPort {
    name: Option<String>,
    #[serde(rename = "containerPort")]
    number: u16,
    protocol: Option<String>,
}

#[derive(Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub(super) struct PodStatus {
    phase: Option<String>,
    #[serde(rename = "podIP")]
    ip: Option<String>,
    #[serde(rename = "podIPs")]
    ips: Option<Vec<PodIp>>,
}

#[derive(Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
struct PodIp {
    ip: String,
}

/// The fields of a namespace that NetworkPolicies need.
#[derive(Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub(super) struct Namespace {
    pub(super) metadata: Metadata,
}

impl Pod {
    /// The pod's addresses; none if the pod has ended or uses its node's network.
    pub(super) fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        let ended = matches!(self.status.phase.as_deref(), Some("Succeeded" | "Failed"));
        let has_own_address = !ended && self.spec.host_network != Some(true);
        let primary = self.status.ip.as_ref();
        let listed = self.status.ips.iter().flatten().map(|entry| &entry.ip);
        let others = listed.filter(move |entry| Some(*entry) != primary);
        let all = primary.into_iter().chain(others);
        all.filter(move |_| has_own_address)
            .filter_map(|text| text.parse().ok())
    }

    /// The number of the port with this name.
    fn port(&self, name: &str, protocol: &str) -> Option<u16> {
        let ports = self.spec.containers.iter();
        let mut ports = ports.flat_map(|container| container.ports.iter().flatten());
        let is_match = |port: &&ContainerPort| {
            port.name.as_deref() == Some(name)
                && port.protocol.as_deref().unwrap_or("TCP") == protocol
        };
        ports.find(is_match).map(|port| port.number)
    }
}

/// Objects of one kind.
pub(super) type ObjectList<T> = Vec<(ObjectKey, Arc<T>)>;

/// The part of the cluster's state that policies depend on.
pub(super) struct Cluster {
    /// The NetworkPolicies as stored. They are decoded one at a time, because decoded policies are up to 16 times larger.
    pub(super) policies: Vec<(ObjectKey, Bytes)>,
    pub(super) pods: ObjectList<Pod>,
    pub(super) namespaces: ObjectList<Namespace>,
    /// The names of the nodes on this machine.
    pub(super) nodes: BTreeSet<String>,
    pub(super) stand_in: StandIn,
    /// The bytes of memory that the node's process may use.
    pub(super) process_memory_bytes: u64,
}

/// The maximum number of addresses that all selectors together may match. This many addresses take about 100 MB. An
/// address counts once for each set that contains it. Selectors beyond this limit match no pod, because blocking a
/// pod's connections is better than using up the node's memory.
const ADDRESSES_MAX: usize = 4_000_000;
/// A smaller node allows one address for each this many bytes of its memory. While the sets are replaced, an address takes
/// about 200 bytes in the process and the kernel together.
const MEMORY_BYTES_PER_ADDRESS: u64 = 2_048;

/// Sets of addresses. Equal sets are stored once, because a thousand policies may have the same selector.
struct AddressSets {
    interned: BTreeSet<Arc<BTreeSet<IpAddr>>>,
    limit: SharedLimit,
}

impl AddressSets {
    fn new(namespaces: &BTreeSet<&str>, process_memory_bytes: u64) -> Self {
        let addresses_max = (process_memory_bytes / MEMORY_BYTES_PER_ADDRESS) as usize;
        Self {
            interned: BTreeSet::new(),
            limit: SharedLimit::new(addresses_max.min(ADDRESSES_MAX), namespaces),
        }
    }

    /// Returns the shared copy of `set`, or an empty set if `set` would exceed the namespace's part of
    /// [`ADDRESSES_MAX`].
    fn intern(&mut self, namespace: &str, set: BTreeSet<IpAddr>) -> Arc<BTreeSet<IpAddr>> {
        if let Some(interned) = self.interned.get(&set) {
            return interned.clone();
        }
        if !self.limit.try_spend(namespace, set.len()) {
            tracing::error!(
                namespace,
                "the selectors of the namespace's NetworkPolicies find too many pods; some of them now match no pods"
            );
            return Arc::default();
        }
        let set = Arc::new(set);
        self.interned.insert(set.clone());
        set
    }
}

/// An ingress or egress rule of a NetworkPolicy, with the pods that the rule's selectors match.
struct ResolvedRule {
    /// The pods that the rule's selectors match. Each pod is stored once, even if thousands of selectors match it.
    pods: BTreeMap<IpAddr, Arc<Pod>>,
    /// The allowed peers.
    addresses: BTreeSet<Peers>,
    /// The allowed ports; empty for all.
    ports: Vec<NetworkPolicyPort>,
}

/// What one peer of a rule selects: pods with their addresses, or an IP block.
enum ResolvedPeer {
    Pods(Vec<(IpAddr, Arc<Pod>)>),
    Block(Peers),
}

/// The allowed connections of each pod of this machine.
pub(super) fn pod_policies(cluster: &Cluster) -> PodPolicies {
    let local_pods = cluster.local_pods();
    let mut result: PodPolicies = local_pods
        .iter()
        .map(|(.., address)| (*address, PodPolicy::default()))
        .collect();
    let namespaces = namespaces_of(&local_pods);
    let mut sets = AddressSets::new(&namespaces, cluster.process_memory_bytes);
    let (mut budget, mut over_budget) = (SelectorBudget::default(), BTreeSet::new());
    let mut rule_counts = RuleCounts::new(&namespaces);
    for (key, spec) in cluster.policies_for(&local_pods) {
        let selector = spec.pod_selector.as_ref().map(Labels::of);
        // Validation rejects invalid selectors. If one is stored anyway, it selects and isolates all pods.
        let selector = selector.and_then(Result::ok);
        let selected = local_pods.iter().filter(|(pod_key, pod, _)| {
            let labels = &pod.metadata.labels;
            let matches = |selector: &Labels| labels.are_selected_by(selector);
            pod_key.namespace == key.namespace && selector.as_ref().is_none_or(matches)
        });
        let selected: Vec<_> = selected.collect();
        if selected.is_empty() {
            continue;
        }
        let namespace = key.namespace.as_str();
        for direction in spec.policy_types.iter().flatten() {
            let is_egress = direction == "Egress";
            for (.., address) in &selected {
                isolate(&mut result, *address, is_egress);
            }
            let ingress = spec.ingress.iter().flatten().filter(|_| !is_egress);
            let ingress = ingress.map(|rule| (&rule.from, &rule.ports));
            let egress = spec.egress.iter().flatten().filter(|_| is_egress);
            for (peers, ports) in ingress.chain(egress.map(|rule| (&rule.to, &rule.ports))) {
                let (peers, ports) = (peers.as_deref(), ports.as_deref());
                if !budget.try_spend(namespace, peers, ports.filter(|_| is_egress)) {
                    let addresses = selected.iter().map(|(.., address)| *address);
                    over_budget.extend(addresses.map(|address| (namespace, address, is_egress)));
                    break;
                }
                let rule = cluster.resolve_rule(namespace, peers, ports, &mut sets);
                let named_port_rules =
                    is_egress.then(|| rule.allowed_by_port_name(namespace, &mut sets));
                let is_controller = |peer| {
                    cluster
                        .stand_in
                        .is_selected_by(peer, namespace, &cluster.namespaces)
                };
                let admits_proxies =
                    !is_egress && peers.unwrap_or_default().iter().any(is_controller);
                for (_, pod, address) in &selected {
                    let proxy_ports = admits_proxies
                        .then(|| rule.port_numbers(Some(pod)))
                        .flatten();
                    let target: Option<&Pod> = if is_egress { None } else { Some(pod) };
                    let additions = rule
                        .allowed(target)
                        .chain(named_port_rules.iter().flatten().cloned())
                        .chain(
                            proxy_ports.and_then(|ports| cluster.stand_in.rule(*address, &ports)),
                        );
                    let pod_direction = (namespace, *address, is_egress);
                    if !rule_counts.try_allow(&mut result, pod_direction, additions) {
                        over_budget.insert(pod_direction);
                    }
                }
            }
        }
    }
    for (namespace, address, is_egress) in over_budget {
        tracing::error!(namespace, %address, "a pod is cut off: its namespace's NetworkPolicies have more than {SELECTORS_MAX} selectors, or need more than its part of this machine's rules");
        isolate(&mut result, address, is_egress).clear();
    }
    enforce_rule_limit(&mut result, &local_pods);
    result
}

/// A pod of this machine, with one of its addresses.
type LocalPod<'a> = (&'a ObjectKey, &'a Arc<Pod>, IpAddr);

fn namespaces_of<'a>(pods: &[LocalPod<'a>]) -> BTreeSet<&'a str> {
    pods.iter()
        .map(|&(key, ..)| key.namespace.as_str())
        .collect()
}

/// The maximum number of kernel rules on a machine. All rules are written in one batch of at most about 35,000 rules. If
/// the batch overflowed, the policies of all namespaces would stop being updated.
const ALL_KERNEL_RULES_MAX: usize = 30_000;
/// The maximum number of kernel rules for one namespace's pods on a machine.
const KERNEL_RULES_MAX: usize = 5_000;

/// The maximum number of rules of all pods on a machine. Pods share equal rules in the kernel, but each pod has its own
/// copy in memory. This many rules take about 60 MB, and a node holds up to four such sets during a change.
const ALL_POD_RULES_MAX: usize = 250_000;

/// The number of kernel rules so far. A rule counts once for each pod that has it.
struct RuleCounts {
    /// The key is (pod address, is_egress).
    by_pod: BTreeMap<(IpAddr, bool), usize>,
    limit: SharedLimit,
}

impl RuleCounts {
    fn new(namespaces: &BTreeSet<&str>) -> Self {
        Self {
            by_pod: BTreeMap::new(),
            limit: SharedLimit::new(ALL_POD_RULES_MAX, namespaces),
        }
    }

    /// Adds `additions` to a pod's allowed connections in one direction. Stops and returns false if the namespace has
    /// used its part of [`ALL_POD_RULES_MAX`].
    ///
    /// Also stops once the pod has more than [`KERNEL_RULES_MAX`] rules, because the pod will be blocked anyway, and all
    /// combinations of one policy's peers and ports could take gigabytes.
    fn try_allow(
        &mut self,
        result: &mut PodPolicies,
        (namespace, address, is_egress): (&str, IpAddr, bool),
        additions: impl Iterator<Item = AllowRule>,
    ) -> bool {
        let count = self.by_pod.entry((address, is_egress)).or_default();
        let allowed_set = isolate(result, address, is_egress);
        for allowed in additions {
            if *count > KERNEL_RULES_MAX {
                break;
            }
            if allowed_set.contains(&allowed) {
                continue;
            }
            let needed = kernel_rule_count(&allowed);
            // One allowed connection may need a million kernel rules, but takes little memory.
            if !self
                .limit
                .try_spend(namespace, needed.min(KERNEL_RULES_MAX))
            {
                return false;
            }
            *count += needed;
            allowed_set.insert(allowed);
        }
        true
    }
}

/// The number of kernel rules that one allowed connection needs.
fn kernel_rule_count(allowed: &AllowRule) -> usize {
    let parts = match &allowed.peers {
        Peers::Block { except, .. } => except.len() + 1,
        Peers::All | Peers::Pods(_) => 1,
    };
    parts * allowed.ports.len().max(1)
}

/// Makes a pod deny connections in one direction by default. Returns the pod's allowed connections in that direction.
fn isolate(result: &mut PodPolicies, address: IpAddr, is_egress: bool) -> &mut BTreeSet<AllowRule> {
    let policy = result.entry(address).or_default();
    if is_egress {
        policy.egress.get_or_insert_default()
    } else {
        policy.ingress.get_or_insert_default()
    }
}

/// Enforces [`KERNEL_RULES_MAX`] and [`ALL_KERNEL_RULES_MAX`]. If a pod's rules for one direction do not fit, all of the
/// pod's connections in that direction are blocked.
fn enforce_rule_limit(result: &mut PodPolicies, pods: &[LocalPod<'_>]) {
    let mut limit = SharedLimit::new(ALL_KERNEL_RULES_MAX, &namespaces_of(pods));
    let mut used = BTreeMap::<&str, usize>::new();
    // Pods with the same allowed connections share their rules. An entry is (namespace, is_egress, connections).
    let mut already_counted = BTreeSet::<(&str, bool, BTreeSet<AllowRule>)>::new();
    for &(key, _, address) in pods {
        let namespace = key.namespace.as_str();
        let Some(policy) = result.get_mut(&address) else {
            continue;
        };
        for (is_egress, allowed_set) in [(false, &mut policy.ingress), (true, &mut policy.egress)] {
            let Some(allowed_set) = allowed_set else {
                continue;
            };
            let entry = (namespace, is_egress, allowed_set.clone());
            if already_counted.contains(&entry) {
                continue;
            }
            let rules: usize = allowed_set.iter().map(kernel_rule_count).sum();
            let used_rules = used.entry(namespace).or_default();
            if *used_rules + rules <= KERNEL_RULES_MAX && limit.try_spend(namespace, rules) {
                *used_rules += rules;
                already_counted.insert(entry);
            } else {
                tracing::error!(namespace, %address, "a pod is cut off: its namespace's NetworkPolicies need more than {KERNEL_RULES_MAX} rules, or more than its part of this machine's rules");
                allowed_set.clear();
            }
        }
    }
}

impl Cluster {
    /// Completes [`Self::stand_in`] for the pods of this machine.
    pub(super) fn with_exposed_ports(mut self, view: &View) -> Self {
        let local: BTreeSet<IpAddr> = self
            .local_pods()
            .iter()
            .map(|(.., address)| *address)
            .collect();
        self.stand_in
            .read_exposed_ports(view, |address| local.contains(&address));
        self
    }

    /// The pods of this machine, once for each of their addresses.
    pub(super) fn local_pods(&self) -> Vec<LocalPod<'_>> {
        let local = self.pods.iter().filter(|(_, pod)| {
            let node = pod.spec.node_name.as_ref();
            node.is_some_and(|node| self.nodes.contains(node))
        });
        local
            .flat_map(|(key, pod)| pod.addresses().map(move |address| (key, pod, address)))
            .collect()
    }

    /// Decodes the policies in the namespaces of these pods. A policy that cannot be decoded selects all pods of its
    /// namespace, and allows nothing.
    fn policies_for<'a>(
        &'a self,
        pods: &[LocalPod<'a>],
    ) -> impl Iterator<Item = (&'a ObjectKey, NetworkPolicySpec)> + use<'a> {
        #[derive(Deserialize)]
        struct Policy {
            spec: Option<NetworkPolicySpec>,
        }
        let namespaces = namespaces_of(pods);
        let policies = self.policies.iter();
        let policies = policies.filter(move |(key, _)| namespaces.contains(key.namespace.as_str()));
        policies.filter_map(|(key, json)| match serde_json::from_slice::<Policy>(json) {
            Ok(policy) => Some((key, policy.spec?)),
            Err(error) => {
                tracing::error!(%key, %error, "a stored NetworkPolicy cannot be read, so it isolates all pods of its namespace");
                let deny_all = NetworkPolicySpec {
                    policy_types: Some(vec!["Ingress".to_owned(), "Egress".to_owned()]),
                    ..NetworkPolicySpec::default()
                };
                Some((key, deny_all))
            }
        })
    }

    /// Finds the pods and addresses that a rule allows. `namespace` is the namespace of the rule's policy.
    fn resolve_rule(
        &self,
        namespace: &str,
        peers: Option<&[NetworkPolicyPeer]>,
        ports: Option<&[NetworkPolicyPort]>,
        sets: &mut AddressSets,
    ) -> ResolvedRule {
        let (mut pods, mut addresses) = (BTreeMap::new(), BTreeSet::new());
        for peer in peers.unwrap_or_default() {
            addresses.insert(match self.resolve_peer(namespace, peer) {
                ResolvedPeer::Pods(found) => {
                    let set = sets.intern(
                        namespace,
                        found.iter().map(|(address, _)| *address).collect(),
                    );
                    pods.extend(found);
                    Peers::Pods(set)
                }
                ResolvedPeer::Block(block) => block,
            });
        }
        if addresses.is_empty() {
            addresses.insert(Peers::All);
        }
        ResolvedRule {
            pods,
            addresses,
            ports: ports.unwrap_or_default().to_vec(),
        }
    }

    /// The pods or addresses that a peer of a policy selects.
    fn resolve_peer(&self, namespace: &str, peer: &NetworkPolicyPeer) -> ResolvedPeer {
        if let Some(block) = &peer.ip_block {
            let except = block.except.iter().flatten();
            return ResolvedPeer::Block(match block.cidr.parse() {
                Ok(range) => Peers::Block {
                    range,
                    except: except.filter_map(|part| part.parse().ok()).collect(),
                },
                // Fail closed: an invalid peer allows no connections.
                Err(_) => Peers::Pods(Arc::default()),
            });
        }
        let parse = |selector: &Option<LabelSelector>| selector.as_ref().map(Labels::of);
        let namespaces = parse(&peer.namespace_selector).map(|parsed| {
            let matches = |(_, candidate): &&(ObjectKey, Arc<Namespace>)| {
                let labels = &candidate.metadata.labels;
                parsed
                    .as_ref()
                    .is_ok_and(|selector| labels.are_selected_by(selector))
            };
            let found = self.namespaces.iter().filter(matches);
            found.map(|(key, _)| key.name.as_str()).collect()
        });
        let namespaces: BTreeSet<&str> = namespaces.unwrap_or_else(|| [namespace].into());
        let pods = parse(&peer.pod_selector);
        let matches = |(key, pod): &&(ObjectKey, Arc<Pod>)| {
            let labels = &pod.metadata.labels;
            let is_selected = |parsed: &Result<Labels, _>| {
                parsed
                    .as_ref()
                    .is_ok_and(|selector| labels.are_selected_by(selector))
            };
            namespaces.contains(key.namespace.as_str()) && pods.as_ref().is_none_or(is_selected)
        };
        let found = self.pods.iter().filter(matches);
        ResolvedPeer::Pods(
            found
                .flat_map(|(_, pod)| pod.addresses().map(|address| (address, pod.clone())))
                .collect(),
        )
    }
}

impl ResolvedRule {
    /// The allowed ports; empty for all, and `None` for none. `target` is the destination pod. A named port is looked up
    /// in that pod, and is skipped if it is not found there.
    fn port_numbers(&self, target: Option<&Pod>) -> Option<BTreeSet<PortRange>> {
        let ports = self.ports.iter();
        let numbers: BTreeSet<_> = ports.filter_map(|port| port_range(port, target)).collect();
        (self.ports.is_empty() || !numbers.is_empty()).then_some(numbers)
    }

    /// The allowed peers with their [ports](Self::port_numbers).
    fn allowed(&self, target: Option<&Pod>) -> impl Iterator<Item = AllowRule> {
        let numbers = self.port_numbers(target);
        self.addresses.iter().filter_map(move |peers| {
            Some(AllowRule {
                ports: numbers.clone()?,
                peers: peers.clone(),
            })
        })
    }

    /// The connections that an egress rule allows to named ports. The number of a named port may differ between pods.
    fn allowed_by_port_name(&self, namespace: &str, sets: &mut AddressSets) -> Vec<AllowRule> {
        let mut addresses_by_port: BTreeMap<PortRange, BTreeSet<IpAddr>> = BTreeMap::new();
        let named_ports = self
            .ports
            .iter()
            .filter(|port| matches!(port.port, Some(IntOrString::String(_))));
        for port in named_ports {
            for (address, pod) in &self.pods {
                if let Some(ports) = port_range(port, Some(pod)) {
                    addresses_by_port.entry(ports).or_default().insert(*address);
                }
            }
        }
        let all = addresses_by_port
            .into_iter()
            .map(|(ports, pods)| AllowRule {
                peers: Peers::Pods(sets.intern(namespace, pods)),
                ports: [ports].into(),
            });
        all.collect()
    }
}

/// Converts a policy's port to a range of port numbers. A named port is looked up in `pod`. Returns `None` if there is
/// no `pod`, or if the pod has no port with that name.
fn port_range(port: &NetworkPolicyPort, pod: Option<&Pod>) -> Option<PortRange> {
    let protocol_name = port.protocol.as_deref().unwrap_or("TCP");
    let protocol = match protocol_name {
        "UDP" => Protocol::Udp,
        "SCTP" => Protocol::Sctp,
        _ => Protocol::Tcp,
    };
    let number = |number: i32| u16::try_from(number).ok();
    let (first, last) = match &port.port {
        None => (0, u16::MAX),
        Some(IntOrString::Int(first)) => {
            let first = number(*first)?;
            (first, port.end_port.and_then(number).unwrap_or(first))
        }
        Some(IntOrString::String(port_name)) => {
            let number = pod?.port(port_name, protocol_name)?;
            (number, number)
        }
    };
    Some(PortRange {
        protocol,
        first,
        last,
    })
}

#[cfg(test)]
mod tests;
