//! Checks which connections NetworkPolicies allow, and checks the limits on their rules and selectors.

use serde_json::{Value, json};

use super::*;

fn pod(namespace: &str, name: &str, last_octet: u8, port: u16) -> (ObjectKey, Arc<Pod>) {
    let pod = json!({
        "metadata": {"labels": {"app": name}},
        "spec": {"nodeName": "n1", "containers": [{"ports": [{"name": "http", "containerPort": port}]}]},
        "status": {"podIP": format!("10.42.1.{last_octet}"), "phase": "Running"},
    });
    let pod = serde_json::from_value(pod).unwrap();
    (ObjectKey::new(namespace, name), Arc::new(pod))
}

/// Evaluates one policy in namespace `a` for three pods: `a/db`, `a/web` and `b/web`. Their addresses end in 2, 3 and
/// 4.
fn evaluate_policy(spec: Value) -> PodPolicies {
    let policy = Value::from_iter([("spec", spec)]).to_string();
    let namespace = |name: &str| {
        let json = json!({"metadata": {"labels": {"team": name}}});
        let namespace = serde_json::from_value(json).unwrap();
        (ObjectKey::new("", name), Arc::new(namespace))
    };
    pod_policies(&Cluster {
        process_memory_bytes: 8 << 30,
        policies: vec![(ObjectKey::new("a", "p"), policy.into())],
        pods: vec![
            pod("a", "db", 2, 5432),
            pod("a", "web", 3, 80),
            pod("b", "web", 4, 8080),
        ],
        namespaces: vec![namespace("a"), namespace("b")],
        nodes: ["n1".to_owned()].into(),
        stand_in: StandIn::default(),
    })
}

#[test]
fn only_the_policies_in_the_namespaces_of_local_pods_are_decoded() {
    let policy = |namespace: &str| (ObjectKey::new(namespace, "p"), r#"{"spec":{}}"#.into());
    let cluster = Cluster {
        process_memory_bytes: 8 << 30,
        policies: vec![policy("a"), policy("b")],
        pods: vec![pod("b", "web", 2, 80)],
        namespaces: Vec::new(),
        nodes: ["n1".to_owned()].into(),
        stand_in: StandIn::default(),
    };
    let decoded = cluster.policies_for(&cluster.local_pods());
    let namespaces: Vec<_> = decoded.map(|(key, _)| key.namespace.as_str()).collect();
    assert_eq!(namespaces, ["b"]);
}

#[test]
fn an_unreadable_policy_isolates_the_pods_of_its_namespace() {
    let result = evaluate_policy(json!({"ingress": "not a list"}));
    let isolated = PodPolicy {
        ingress: Some(BTreeSet::new()),
        egress: Some(BTreeSet::new()),
    };
    assert_eq!(result[&address(2)], isolated);
    assert_eq!(result[&address(4)], PodPolicy::default());
}

#[test]
fn pods_are_blocked_if_their_namespace_needs_too_many_kernel_rules() {
    // Returns the number of ingress rules of each of the three pods.
    let allowed = |count: u16| {
        let ports: Vec<Value> = (1..=count).map(|port| json!({"port": port})).collect();
        let block =
            |third_octet: u16| json!({"ipBlock": {"cidr": format!("10.9.{third_octet}.0/24")}});
        let from: Vec<Value> = (0..count).map(block).collect();
        let spec = json!({"podSelector": {}, "policyTypes": ["Ingress"], "ingress": [{"from": from, "ports": ports}]});
        let result = evaluate_policy(spec);
        [2, 3, 4].map(|last| result[&address(last)].ingress.as_ref().map(BTreeSet::len))
    };
    // 70 blocks times 70 ports are 4,900 rules, just below `KERNEL_RULES_MAX`. No policy selects the third pod.
    assert_eq!(allowed(70), [Some(70), Some(70), None]);
    assert_eq!(allowed(71), [Some(0), Some(0), None]);
}

#[test]
fn pods_are_blocked_if_their_namespace_has_too_many_selectors() {
    let allowed = |count: usize| {
        let from = vec![json!({"podSelector": {}}); count];
        let spec =
            json!({"podSelector": {}, "policyTypes": ["Ingress"], "ingress": [{}, {"from": from}]});
        let result = evaluate_policy(spec);
        [2, 3, 4].map(|last| result[&address(last)].ingress.as_ref().map(BTreeSet::len))
    };
    // Two rules remain: one for all peers, and one for the identical selectors. No policy selects the third pod.
    assert_eq!(allowed(SELECTORS_MAX), [Some(2), Some(2), None]);
    assert_eq!(allowed(SELECTORS_MAX + 1), [Some(0), Some(0), None]);
}

/// A known weakness, which the manual lists.
#[test]
fn all_namespaces_together_have_no_limit_on_selectors() {
    let from = vec![json!({"podSelector": {}}); SELECTORS_MAX];
    let spec =
        json!({"podSelector": {}, "policyTypes": ["Ingress"], "ingress": [{}, {"from": from}]});
    let policy = Bytes::from(json!({ "spec": spec }).to_string());
    let names: Vec<_> = (0..30).map(|number| format!("n{number}")).collect();
    let policy_in = |name: &String| (ObjectKey::new(name, "p"), policy.clone());
    let pod_in = |(name, octet): (&String, u8)| pod(name, "web", octet, 80);
    let result = pod_policies(&Cluster {
        process_memory_bytes: 8 << 30,
        policies: names.iter().map(policy_in).collect(),
        pods: names.iter().zip(0..30).map(pod_in).collect(),
        namespaces: Vec::new(),
        nodes: ["n1".to_owned()].into(),
        stand_in: StandIn::default(),
    });
    for octet in 0..30 {
        let rules = result[&address(octet)].ingress.as_ref().unwrap();
        assert!(!rules.is_empty(), "the pod of n{octet} is blocked");
    }
}

#[test]
fn no_more_allow_rules_are_added_once_the_limit_is_exceeded() {
    let to_port = |port: u16| AllowRule {
        peers: Peers::All,
        ports: tcp([(port, port)]),
    };
    let (mut counts, mut result) = (RuleCounts::new(&["a"].into()), PodPolicies::new());
    let direction = ("a", address(2), false);
    counts.try_allow(&mut result, direction, [1, 1].into_iter().map(to_port));
    assert_eq!(
        counts.by_pod[&(address(2), false)],
        1,
        "equal rules count once"
    );
    counts.try_allow(&mut result, direction, (1..=u16::MAX).map(to_port));
    let rules = isolate(&mut result, address(2), false);
    assert_eq!(rules.len(), KERNEL_RULES_MAX + 1);
}

/// Evaluates one policy in each of several namespaces, which are given as (pods, ports that the policy allows). Returns
/// how many pods of each namespace are not cut off.
fn reachable_pods(namespaces: &[(u8, u16)]) -> Vec<usize> {
    let (mut policies, mut pods, mut octets) = (Vec::new(), Vec::new(), Vec::new());
    let mut first_octet = 0_u8;
    for (index, &(pod_count, port_count)) in namespaces.iter().enumerate() {
        let namespace = format!("n{index}");
        let ports: Vec<Value> = (1..=port_count).map(|port| json!({"port": port})).collect();
        let policy = json!({"spec": {"podSelector": {}, "policyTypes": ["Ingress"], "ingress": [{"ports": ports}]}});
        policies.push((
            ObjectKey::new(&namespace, "p"),
            Bytes::from(policy.to_string()),
        ));
        let own_octets = first_octet..first_octet + pod_count;
        pods.extend(
            own_octets
                .clone()
                .map(|octet| pod(&namespace, &octet.to_string(), octet, 80)),
        );
        octets.push(own_octets);
        first_octet += pod_count;
    }
    let result = pod_policies(&Cluster {
        process_memory_bytes: 8 << 30,
        policies,
        pods,
        namespaces: Vec::new(),
        nodes: ["n1".to_owned()].into(),
        stand_in: StandIn::default(),
    });
    let is_reachable = |octet: &u8| result[&address(*octet)].ingress != Some(BTreeSet::new());
    octets
        .into_iter()
        .map(|own_octets| own_octets.filter(is_reachable).count())
        .collect()
}

#[test]
fn the_limit_on_selected_addresses_depends_on_the_nodes_memory() {
    let kept_addresses = |process_memory_bytes| {
        let mut sets = AddressSets::new(&["a"].into(), process_memory_bytes);
        sets.intern("a", (0..10).map(address).collect()).len()
    };
    assert_eq!(kept_addresses(10 * MEMORY_BYTES_PER_ADDRESS), 10);
    assert_eq!(kept_addresses(9 * MEMORY_BYTES_PER_ADDRESS), 0);
}

#[test]
fn a_small_namespace_keeps_its_rules_when_the_pods_of_others_have_too_many() {
    // Each namespace has 41,666 rules for itself. The first also takes the 125,000 that are not reserved.
    let namespaces = [(50, 5_000), (50, 5_000), (10, 10)];
    assert_eq!(reachable_pods(&namespaces), [33, 8, 10]);
}

#[test]
fn a_small_namespace_keeps_its_rules_when_others_need_too_many_kernel_rules() {
    // Each namespace has 1,500 rules for itself. The other 15,000 are enough for four of the large namespaces.
    let mut namespaces = vec![(1, 5_000); 9];
    namespaces.push((1, 1_500));
    assert_eq!(reachable_pods(&namespaces), [1, 1, 1, 1, 0, 0, 0, 0, 0, 1]);
}

fn address(last_octet: u8) -> IpAddr {
    IpAddr::from([10, 42, 1, last_octet])
}

fn pods<const N: usize>(last_octets: [u8; N]) -> Peers {
    Peers::Pods(Arc::new(last_octets.map(address).into()))
}

fn tcp<const N: usize>(ranges: [(u16, u16); N]) -> BTreeSet<PortRange> {
    let protocol = Protocol::Tcp;
    ranges
        .map(|(first, last)| PortRange {
            protocol,
            first,
            last,
        })
        .into()
}

#[test]
fn a_selected_pod_allows_only_what_the_rules_allow() {
    let policies = evaluate_policy(
        json!({"podSelector": {"matchLabels": {"app": "db"}}, "policyTypes": ["Ingress"]}),
    );
    let db = PodPolicy {
        ingress: Some(BTreeSet::new()),
        egress: None,
    };
    assert_eq!(policies[&address(2)], db);
    assert_eq!(
        policies[&address(3)],
        PodPolicy::default(),
        "a pod that is not selected has an unrestricted entry"
    );
    assert_eq!(policies.len(), 3);
}

#[test]
fn peers_are_chosen_by_their_labels_and_those_of_their_namespace() {
    let ingress = |from: Value| {
        let spec = json!({"podSelector": {"matchLabels": {"app": "db"}}, "policyTypes": ["Ingress"],
            "ingress": [{"from": from, "ports": [{"port": "http"}, {"port": 1, "endPort": 9}]}]});
        evaluate_policy(spec)[&address(2)].ingress.clone().unwrap()
    };
    let ports = tcp([(1, 9), (5432, 5432)]);
    let web = json!({"matchLabels": {"app": "web"}});
    let team = json!({"matchLabels": {"team": "b"}});
    for (from, peers) in [
        (json!([]), Peers::All),
        (json!([{"podSelector": web}]), pods([3])),
        (
            json!([{"podSelector": web, "namespaceSelector": {}}]),
            pods([3, 4]),
        ),
        (json!([{"namespaceSelector": team}]), pods([4])),
    ] {
        let allowed = AllowRule {
            peers,
            ports: ports.clone(),
        };
        assert_eq!(ingress(from.clone()), [allowed].into(), "{from}");
    }
}

#[test]
fn a_named_port_is_looked_up_in_the_destination_pod() {
    let spec = json!({"podSelector": {"matchLabels": {"app": "db"}}, "policyTypes": ["Egress"], "egress": [
        {"to": [{"podSelector": {"matchLabels": {"app": "web"}}, "namespaceSelector": {}}], "ports": [{"port": "http"}]},
    ]});
    let egress = evaluate_policy(spec)[&address(2)].egress.clone().unwrap();
    let to = |last, port| AllowRule {
        peers: pods([last]),
        ports: tcp([(port, port)]),
    };
    assert_eq!(egress, [to(3, 80), to(4, 8080)].into());
}
