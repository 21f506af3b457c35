//! Tests of NetworkPolicies with real connections.

#![allow(clippy::unwrap_used, reason = "all of this is test code")]

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use super::lab::Machine;
use crate::{AllowRule, IpFamily, Peers, PodNetwork, PodPolicy, Policies, PortRange, Protocol};

/// A node with three pods, and an outside machine. The pods answer at ports 80 and 81. Each pod is named after the last
/// octet of its address: `pods[0]` is pod 2 (10.42.1.2), `pods[1]` is pod 3, and `pods[2]` is pod 4.
struct Node {
    machine: Machine,
    outside: Machine,
    pods: Vec<Machine>,
    policies: Policies,
    _network: PodNetwork,
}

fn pod_address(last_octet: u8) -> IpAddr {
    IpAddr::from([10, 42, 1, last_octet])
}

impl Node {
    fn new() -> Self {
        let (machine, outside) = Machine::node_and_outside();
        outside.sh("ip route add 10.42.0.0/16 via 198.51.100.1");
        let network = machine.open_network("10.42.1.0/24", "a");
        let pods = ["2", "3", "4"].map(|name| {
            let pod = Machine::new();
            network.attach(&pod.path(), name, None).unwrap();
            pod.serve("0.0.0.0:80", name);
            pod.serve("0.0.0.0:81", name);
            pod
        });
        let policies = machine.run(|| Policies::open(IpFamily::V4)).unwrap();
        Self {
            machine,
            outside,
            pods: pods.into(),
            policies,
            _network: network,
        }
    }

    /// Limits the incoming connections of pod 2. `None` allows no connections. The other pods have no limits.
    fn limit_ingress(&mut self, ingress: Option<AllowRule>) {
        let limiting_policy = PodPolicy {
            ingress: Some(ingress.into_iter().collect()),
            egress: None,
        };
        self.set_policies([(2, limiting_policy)]);
    }

    /// Sets the policy of each listed pod, which is given by its number. The other pods are unrestricted.
    fn set_policies<const N: usize>(&mut self, pod_policies: [(u8, PodPolicy); N]) {
        let unrestricted = (2..=4).map(|last| (pod_address(last), PodPolicy::default()));
        let mut policies_by_pod: BTreeMap<_, _> = unrestricted.collect();
        policies_by_pod.extend(pod_policies.map(|(last, policy)| (pod_address(last), policy)));
        self.policies.replace(policies_by_pod).unwrap();
    }

    /// The clients that can connect to this port of pod 2. Tries pod 3, pod 4, the outside machine and the node.
    fn clients_reaching(&self, port: u16) -> Vec<&'static str> {
        let clients = [
            ("3", &self.pods[1]),
            ("4", &self.pods[2]),
            ("outside", &self.outside),
            ("node", &self.machine),
        ];
        let server = &format!("10.42.1.2:{port}");
        std::thread::scope(|scope| {
            let attempts =
                clients.map(|(name, client)| (name, scope.spawn(|| can_reach(client, server))));
            let reachable = attempts.map(|(name, attempt)| attempt.join().unwrap().then_some(name));
            reachable.into_iter().flatten().collect()
        })
    }
}

/// Whether a server answers. A blocked client gets no error, so this function waits for a timeout in that case.
fn can_reach(client: &Machine, server: &str) -> bool {
    client
        .ask_within(server, Duration::from_millis(1_500))
        .is_ok()
}

fn tcp_ports(first: u16, last: u16) -> BTreeSet<PortRange> {
    let protocol = Protocol::Tcp;
    [PortRange {
        protocol,
        first,
        last,
    }]
    .into()
}

#[test]
fn ingress_is_limited_to_the_allowed_peers_and_ports() {
    let mut node = Node::new();
    assert_eq!(node.clients_reaching(80), ["3", "4", "outside", "node"]);
    node.limit_ingress(None);
    assert_eq!(
        node.clients_reaching(80),
        ["node"],
        "the node always reaches its pods"
    );
    let peers = Peers::Pods(Arc::new([pod_address(3)].into()));
    let ports = BTreeSet::new();
    node.limit_ingress(Some(AllowRule {
        peers: peers.clone(),
        ports,
    }));
    assert_eq!(node.clients_reaching(80), ["3", "node"]);
    let ports = tcp_ports(81, 90);
    node.limit_ingress(Some(AllowRule { peers, ports }));
    assert_eq!(node.clients_reaching(80), ["node"]);
    assert_eq!(node.clients_reaching(81), ["3", "node"]);
    let (peers, ports) = (Peers::All, tcp_ports(0, u16::MAX));
    node.limit_ingress(Some(AllowRule { peers, ports }));
    assert_eq!(node.clients_reaching(80), ["3", "4", "outside", "node"]);
    let block = Peers::Block {
        range: "0.0.0.0/0".parse().unwrap(),
        except: ["10.42.1.4/32".parse().unwrap()].into(),
    };
    node.limit_ingress(Some(AllowRule {
        peers: block,
        ports: tcp_ports(80, 80),
    }));
    assert_eq!(node.clients_reaching(80), ["3", "outside", "node"]);
    // Use as many exceptions as the API accepts. Regression test: all exceptions used to be in a single rule, which was
    // too large for the kernel or for netlink.
    let unrelated_ranges =
        (0..1_022).map(|number| format!("10.{}.{}.0/25", 100 + number / 250, number % 250));
    let exceptions = unrelated_ranges.chain(["10.42.1.3/32", "255.0.0.0/8"].map(str::to_owned));
    let block = Peers::Block {
        range: "0.0.0.0/0".parse().unwrap(),
        except: exceptions.map(|range| range.parse().unwrap()).collect(),
    };
    node.limit_ingress(Some(AllowRule {
        peers: block,
        ports: tcp_ports(80, 80),
    }));
    assert_eq!(node.clients_reaching(80), ["4", "outside", "node"]);
}

#[test]
fn egress_is_limited_to_the_allowed_peers_and_the_pod_itself() {
    let mut node = Node::new();
    let allowed = AllowRule {
        peers: Peers::Pods(Arc::new([pod_address(3)].into())),
        ports: tcp_ports(80, 80),
    };
    let limiting_policy = PodPolicy {
        ingress: None,
        egress: Some([allowed].into()),
    };
    node.set_policies([(2, limiting_policy)]);
    let client = &node.pods[0];
    assert!(can_reach(client, "10.42.1.3:80"));
    assert!(client.times_out("10.42.1.3:81"));
    assert!(client.times_out("10.42.1.4:80"));
    assert_eq!(
        node.clients_reaching(80),
        ["3", "4", "outside", "node"],
        "a limit on egress does not limit who may connect to the pod"
    );
}

#[test]
fn a_pod_missing_from_the_policy_list_is_blocked_until_the_list_is_cleared() {
    let mut node = Node::new();
    let only_pod_3 = BTreeMap::from([(pod_address(3), PodPolicy::default())]);
    node.policies.replace(only_pod_3).unwrap();
    assert_eq!(node.clients_reaching(80), ["node"]);
    assert!(node.pods[0].times_out("10.42.1.3:80"));

    node.machine.sh("nft flush ruleset");
    assert!(node.policies.repair().unwrap());
    assert!(!node.policies.repair().unwrap());
    assert!(node.pods[0].times_out("10.42.1.3:80"));

    node.policies.replace(BTreeMap::new()).unwrap();
    assert_eq!(
        node.clients_reaching(80),
        ["node"],
        "unlike `clear`, an empty list blocks all pods"
    );

    node.policies.clear().unwrap();
    let rules = node.machine.sh("nft list tables");
    assert!(!rules.contains("kagero_policies"), "{rules}");
    assert!(can_reach(&node.pods[0], "10.42.1.3:80"));
}
