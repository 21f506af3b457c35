//! Compares the scheduler with a slow and obviously correct implementation, on small random clusters.
//!
//! [`Oracle`] implements only Kubernetes' rules, without optimizations: every query scans all pods and nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use kagero_resource::ObjectKey;
use proptest::prelude::*;
use rand::SeedableRng;
use rand::rngs::StdRng;
use serde_json::{Value, json};

use super::super::plan::plan_comparing_at_least;
use super::{cache, patched};
use crate::{Cluster, Plan};

/// The topology labels. A node may have any subset of them.
const TOPOLOGY_KEYS: [&str; 3] = ["host", "rack", "zone"];
/// The cost of a node that lacks the topology label of a spread constraint.
const MISSING_LABEL_COST: i64 = i64::MAX / 1_000;
/// How many nodes the scheduler compares for each pod. No cluster in these tests has this many nodes.
const COMPARE_ALL_NODES: usize = 300;
/// All nodes and pods have this much memory per CPU. The scheduler counts a pod without requests as 0.1 CPU and 200
/// MiB, which is the same ratio.
const MEMORY_BYTES_PER_CPU: i64 = (10 * 200) << 20;

#[derive(Clone, Debug)]
struct TestNode {
    /// The node's value for each of [`TOPOLOGY_KEYS`]; `None` if the node lacks that label.
    domains: [Option<u8>; 3],
    cpu: i64,
    is_tainted: bool,
    has_disk_label: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TermKind {
    Affinity,
    AntiAffinity,
    /// Preferred affinity with this weight, or anti-affinity if the weight is negative.
    Prefer(i64),
    /// A spread constraint with this maximum skew.
    Spread(i64),
    /// A spread constraint with `ScheduleAnyway`.
    SoftSpread,
}

/// A pod's rule about the pods whose `app` label has the value `app`. `topology` is an index into [`TOPOLOGY_KEYS`].
#[derive(Clone, Copy, Debug)]
struct PodRule {
    term_kind: TermKind,
    app: u8,
    topology: usize,
}

/// Identical pods of one controller.
#[derive(Clone, Debug)]
struct PodGroup {
    app: u8,
    count: usize,
    cpu: i64,
    selects_disk_label: bool,
    rules: Vec<PodRule>,
}

fn random_node() -> impl Strategy<Value = TestNode> {
    let domain = |count: u8| prop_oneof![1 => Just(None), 12 => (0..count).prop_map(Some)];
    let domains = (domain(12), domain(5), domain(3));
    let other_fields = (1..9_i64, prop::bool::weighted(0.1), any::<bool>());
    (domains, other_fields).prop_map(|((host, rack, zone), (cpu, is_tainted, has_disk_label))| {
        TestNode {
            domains: [host, rack, zone],
            cpu,
            is_tainted,
            has_disk_label,
        }
    })
}

fn random_group() -> impl Strategy<Value = PodGroup> {
    let term_kind = prop_oneof![
        Just(TermKind::Affinity),
        Just(TermKind::AntiAffinity),
        prop_oneof![-100..0_i64, 1..101_i64].prop_map(TermKind::Prefer),
        (1..3_i64).prop_map(TermKind::Spread),
        Just(TermKind::SoftSpread),
    ];
    let rules = (term_kind, 0..3_u8, 0..3_usize);
    let rules = rules.prop_map(|(term_kind, app, topology)| PodRule {
        term_kind,
        app,
        topology,
    });
    let rules = prop::collection::vec(rules, 0..4);
    let other_fields = (0..3_u8, 1..7_usize, 0..4_i64, prop::bool::weighted(0.2));
    (other_fields, rules).prop_map(|((app, count, cpu, selects_disk_label), rules)| PodGroup {
        app,
        count,
        cpu,
        selects_disk_label,
        rules,
    })
}

/// A pod that has a node.
struct PlacedPod {
    key: ObjectKey,
    /// The index of the pod's group.
    group: usize,
    node: usize,
}

/// The reference implementation: a cluster with its nodes and the pods that were placed so far.
struct Oracle {
    test_nodes: Vec<TestNode>,
    groups: Vec<PodGroup>,
    placed_pods: Vec<PlacedPod>,
}

impl Oracle {
    fn pods_on(&self, node: usize) -> impl Iterator<Item = &PlacedPod> {
        self.placed_pods.iter().filter(move |pod| pod.node == node)
    }

    /// The pods in the same domain as this node.
    fn pods_in_domain(&self, node: usize, topology: usize) -> impl Iterator<Item = &PodGroup> {
        let domain = move |node: usize| self.test_nodes[node].domains[topology];
        let own_domain = domain(node);
        let pods = self.placed_pods.iter();
        let pods = pods.filter(move |pod| own_domain.is_some() && domain(pod.node) == own_domain);
        pods.map(|pod| &self.groups[pod.group])
    }

    /// The nodes whose pods count for a topology spread constraint of this pod.
    fn eligible_nodes(&self, pod: &PodGroup, rule: PodRule) -> Vec<usize> {
        let is_soft = |term_kind| term_kind == TermKind::SoftSpread;
        let same_strength_rules = pod.rules.iter().filter(|other| {
            matches!(other.term_kind, TermKind::Spread(_) | TermKind::SoftSpread)
                && is_soft(other.term_kind) == is_soft(rule.term_kind)
        });
        let keys: Vec<usize> = same_strength_rules.map(|other| other.topology).collect();
        let is_eligible = |node: &usize| {
            let test_node = &self.test_nodes[*node];
            let mut keys = keys.iter();
            (test_node.has_disk_label || !pod.selects_disk_label)
                && keys.all(|key| test_node.domains[*key].is_some())
        };
        (0..self.test_nodes.len()).filter(is_eligible).collect()
    }

    /// The number of pods that a topology spread constraint selects, in each domain.
    fn spread_counts(&self, pod: &PodGroup, rule: PodRule) -> BTreeMap<u8, i64> {
        let mut counts = BTreeMap::new();
        for node in self.eligible_nodes(pod, rule) {
            let domain = self.test_nodes[node].domains[rule.topology];
            let pods = self
                .pods_on(node)
                .filter(|pod| self.groups[pod.group].app == rule.app);
            *counts.entry(domain.unwrap()).or_insert(0) += pods.count() as i64;
        }
        counts
    }

    fn is_feasible(&self, pod: &PodGroup, node: usize) -> bool {
        let test_node = &self.test_nodes[node];
        let used: i64 = self
            .pods_on(node)
            .map(|pod| self.groups[pod.group].cpu)
            .sum();
        let is_violated = |rule: &PodRule| {
            let domain = test_node.domains[rule.topology];
            match rule.term_kind {
                TermKind::Spread(skew) => {
                    let counts = self.spread_counts(pod, *rule);
                    let Some(count) = domain.and_then(|domain| counts.get(&domain)) else {
                        return true;
                    };
                    let own_count = i64::from(rule.app == pod.app);
                    count + own_count - counts.values().min().unwrap() > skew
                }
                TermKind::AntiAffinity => self
                    .pods_in_domain(node, rule.topology)
                    .any(|other| other.app == rule.app),
                _ => false,
            }
        };
        let is_forbidden_by_other_pods = TOPOLOGY_KEYS.iter().enumerate().any(|(topology, _)| {
            let mut others = self
                .pods_in_domain(node, topology)
                .flat_map(|other| &other.rules);
            others.any(|rule| {
                (rule.term_kind, rule.app, rule.topology)
                    == (TermKind::AntiAffinity, pod.app, topology)
            })
        });
        (pod.cpu == 0 || used + pod.cpu <= test_node.cpu)
            && !test_node.is_tainted
            && (test_node.has_disk_label || !pod.selects_disk_label)
            && !pod.rules.iter().any(is_violated)
            && !is_forbidden_by_other_pods
            && self.meets_affinity(pod, node)
    }

    /// Whether the pod's required affinity is met on this node. The affinity is also met if it selects the pod itself
    /// and no matching pod has a node yet.
    fn meets_affinity(&self, pod: &PodGroup, node: usize) -> bool {
        let affinity_rules: Vec<&PodRule> = pod
            .rules
            .iter()
            .filter(|rule| rule.term_kind == TermKind::Affinity)
            .collect();
        let is_selected =
            |other: &PodGroup| affinity_rules.iter().all(|rule| rule.app == other.app);
        let has_domain =
            |rule: &&PodRule, node: usize| self.test_nodes[node].domains[rule.topology].is_some();
        let mut placed_pods = self.placed_pods.iter();
        let is_first = is_selected(pod)
            && !placed_pods.any(|other| {
                is_selected(&self.groups[other.group])
                    && affinity_rules
                        .iter()
                        .any(|rule| has_domain(rule, other.node))
            });
        affinity_rules.iter().all(|rule| {
            has_domain(rule, node)
                && (is_first || self.pods_in_domain(node, rule.topology).any(is_selected))
        })
    }

    /// The costs of placing a pod of `group` on `node`. The most important comes first: affinity, topology spread, pods
    /// of the same group, CPU use, and number of pods.
    fn cost(&self, group: usize, node: usize) -> [i64; 5] {
        let pod = &self.groups[group];
        let mut affinity_score = 0;
        for (topology, _) in TOPOLOGY_KEYS.iter().enumerate() {
            for other in self.pods_in_domain(node, topology) {
                let own_rules = pod.rules.iter().filter(|rule| rule.app == other.app);
                let other_rules = other.rules.iter().filter(|rule| rule.app == pod.app);
                for rule in own_rules.filter(|rule| rule.topology == topology) {
                    affinity_score += if let TermKind::Prefer(weight) = rule.term_kind {
                        weight
                    } else {
                        0
                    };
                }
                for rule in other_rules.filter(|rule| rule.topology == topology) {
                    affinity_score += match rule.term_kind {
                        TermKind::Prefer(weight) => weight,
                        TermKind::Affinity => 1,
                        _ => 0,
                    };
                }
            }
        }
        let soft_rules = pod
            .rules
            .iter()
            .filter(|rule| rule.term_kind == TermKind::SoftSpread);
        let spread = soft_rules.map(|rule| {
            let domain = self.test_nodes[node].domains[rule.topology];
            let count =
                domain.and_then(|domain| self.spread_counts(pod, *rule).get(&domain).copied());
            count.unwrap_or(MISSING_LABEL_COST)
        });
        let replicas = self
            .pods_on(node)
            .filter(|other| other.group == group)
            .count();
        let scored_millis = |cpu: i64| if cpu == 0 { 100 } else { cpu * 1_000 };
        let used: i64 = self
            .pods_on(node)
            .map(|pod| scored_millis(self.groups[pod.group].cpu))
            .sum();
        let permille =
            (used + scored_millis(pod.cpu)) * 1_000 / (self.test_nodes[node].cpu * 1_000);
        [
            -affinity_score,
            spread.sum(),
            replicas as i64,
            permille,
            self.pods_on(node).count() as i64,
        ]
    }

    fn best_cost(&self, group: usize) -> Option<[i64; 5]> {
        let nodes = 0..self.test_nodes.len();
        let feasible = nodes.filter(|node| self.is_feasible(&self.groups[group], *node));
        feasible.map(|node| self.cost(group, node)).min()
    }
}

fn node(index: usize, test_node: &TestNode) -> (&'static str, Value) {
    let labels = TOPOLOGY_KEYS.iter().zip(test_node.domains);
    let labels =
        labels.filter_map(|(key, domain)| Some(((*key).to_owned(), json!(domain?.to_string()))));
    let mut labels: serde_json::Map<_, _> = labels.collect();
    if test_node.has_disk_label {
        labels.insert("disk".into(), json!("yes"));
    }
    let taint = json!([{"key": "gone", "effect": "NoSchedule"}]);
    // Memory is proportional to CPU in both nodes and pods. So `Oracle::cost` only needs to compute the CPU use.
    let memory = test_node.cpu * MEMORY_BYTES_PER_CPU;
    let object = json!({"metadata": {"labels": labels}, "spec": {"taints": if test_node.is_tainted { taint } else { json!([]) }},
        "status": {"allocatable": {"cpu": test_node.cpu.to_string(), "memory": memory.to_string()}}});
    patched(super::node(&format!("n{index:02}"), "1", "1Gi"), object)
}

fn pod(group: &PodGroup, owner: usize, index: usize) -> (ObjectKey, Arc<Pod>) {
    // `affinity` and `anti_affinity` each hold [required terms, preferred terms].
    let (mut affinity, mut anti_affinity, mut spread) =
        ([vec![], vec![]], [vec![], vec![]], vec![]);
    for rule in &group.rules {
        let selector = json!({"matchLabels": {"app": rule.app.to_string()}});
        let term = json!({"labelSelector": selector, "topologyKey": TOPOLOGY_KEYS[rule.topology]});
        let constraint = |skew, when| json!({"labelSelector": selector, "topologyKey": TOPOLOGY_KEYS[rule.topology], "maxSkew": skew, "whenUnsatisfiable": when});
        match rule.term_kind {
            TermKind::Affinity => affinity[0].push(term),
            TermKind::AntiAffinity => anti_affinity[0].push(term),
            TermKind::Prefer(weight) => {
                let terms = if weight > 0 {
                    &mut affinity
                } else {
                    &mut anti_affinity
                };
                terms[1].push(json!({"weight": weight.abs(), "podAffinityTerm": term}));
            }
            TermKind::Spread(skew) => spread.push(constraint(skew, "DoNotSchedule")),
            TermKind::SoftSpread => spread.push(constraint(1, "ScheduleAnyway")),
        }
    }
    let terms = |[required, preferred]: [Vec<Value>; 2]| json!({"requiredDuringSchedulingIgnoredDuringExecution": required, "preferredDuringSchedulingIgnoredDuringExecution": preferred});
    let requests = if group.cpu == 0 {
        json!({})
    } else {
        json!({"cpu": group.cpu.to_string(), "memory": (group.cpu * MEMORY_BYTES_PER_CPU).to_string()})
    };
    let mut spec = json!({
        "containers": [{"name": "c", "resources": {"requests": requests}}],
        "affinity": {"podAffinity": terms(affinity), "podAntiAffinity": terms(anti_affinity)},
        "topologySpreadConstraints": spread,
    });
    if group.selects_disk_label {
        spec["nodeSelector"] = json!({"disk": "yes"});
    }
    let name = format!("g{owner}");
    let owner = json!([{"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": name, "uid": name, "controller": true}]);
    let object = json!({"metadata": {"name": format!("{name}-{index}"), "namespace": "default",
        "labels": {"app": group.app.to_string()}, "ownerReferences": owner}, "spec": spec});
    let pod: Pod = serde_json::from_value(object).unwrap();
    (
        ObjectKey::new("default", format!("{name}-{index}")),
        Arc::new(pod),
    )
}

/// Replays the plan for `groups` in `oracle`, and checks that each chosen node is feasible. If `must_be_best` is true,
/// each chosen node must also have the lowest cost.
fn check_plan(
    oracle: &mut Oracle,
    groups: &[usize],
    plan: &Plan,
    must_be_best: bool,
) -> Result<(), TestCaseError> {
    // A pod's name is `g<index of the group>-<index of the pod>`.
    let group_of = |key: &ObjectKey| {
        key.name[1..]
            .split('-')
            .next()
            .unwrap()
            .parse::<usize>()
            .unwrap()
    };
    prop_assert!(plan.postponed.is_empty() && plan.preemptions.is_empty());
    let planned_count = plan.bindings.len() + plan.unschedulable.len();
    prop_assert_eq!(
        planned_count,
        groups
            .iter()
            .map(|index| oracle.groups[*index].count)
            .sum::<usize>()
    );
    for &group in groups {
        for binding in plan
            .bindings
            .iter()
            .filter(|binding| group_of(&binding.pod) == group)
        {
            let node: usize = binding.node[1..].parse().unwrap();
            prop_assert!(
                oracle.is_feasible(&oracle.groups[group], node),
                "{:?}",
                binding
            );
            let (cost, best) = (oracle.cost(group, node), oracle.best_cost(group).unwrap());
            prop_assert!(
                cost == best || !must_be_best,
                "{:?} costs {:?}, but the best node costs {:?}",
                binding,
                cost,
                best
            );
            let key = binding.pod.clone();
            oracle.placed_pods.push(PlacedPod { key, group, node });
        }
        let is_unschedulable = plan
            .unschedulable
            .iter()
            .any(|(key, _)| group_of(key) == group);
        prop_assert!(
            !is_unschedulable || oracle.best_cost(group).is_none(),
            "group {} was not placed, although a node is feasible",
            group
        );
    }
    Ok(())
}

/// Places the groups in two batches. After each batch, the pods at `removed_positions` in `Oracle::placed_pods` are
/// removed. Positions are counted from 1.
fn run_scenario(
    test_nodes: Vec<TestNode>,
    groups: Vec<PodGroup>,
    removed_positions: &BTreeSet<usize>,
    nodes_compared_min: usize,
    seed: u64,
) -> Result<(), TestCaseError> {
    let nodes = test_nodes
        .iter()
        .enumerate()
        .map(|(index, test_node)| node(index, test_node));
    let cache = cache(&nodes.collect::<Vec<_>>());
    let mut cluster = Cluster::of(&cache);
    let group_indexes: Vec<usize> = (0..groups.len()).collect();
    let mut oracle = Oracle {
        test_nodes,
        groups,
        placed_pods: Vec::new(),
    };
    for batch in group_indexes.chunks(group_indexes.len().div_ceil(2)) {
        let pods = batch.iter().flat_map(|&index| {
            let group = &oracle.groups[index];
            (0..group.count).map(move |nth| pod(group, index, nth))
        });
        let pods: BTreeMap<_, _> = pods.collect();
        let pending: Vec<_> = pods.clone().into_iter().collect();
        let mut entropy = StdRng::seed_from_u64(seed);
        let plan = plan_comparing_at_least(nodes_compared_min, &cluster, &pending, &mut entropy);
        let must_be_best = nodes_compared_min > 1;
        check_plan(&mut oracle, batch, &plan, must_be_best)?;
        for binding in &plan.bindings {
            cluster.assume(binding.pod.clone(), &pods[&binding.pod], &binding.node);
        }
        let mut index = 0;
        oracle.placed_pods.retain(|pod| {
            index += 1;
            let stays = !removed_positions.contains(&index);
            if !stays {
                cluster.end_assumption(&cache, &pod.key);
            }
            stays
        });
    }
    Ok(())
}

/// Placing the first pod of the second group makes the scheduler check a node in the same rack, but in the other zone.
/// That node becomes its zone's only candidate. The search for the third pod must still find the zone's other nodes.
#[test]
fn a_zone_is_searched_even_if_it_already_has_a_candidate() {
    let test_node = |rack, zone, cpu| TestNode {
        domains: [None, rack, Some(zone)],
        cpu,
        is_tainted: false,
        has_disk_label: false,
    };
    // Each entry is (rack, zone, CPUs).
    let test_nodes = [
        (Some(3), 0, 2),
        (None, 1, 1),
        (Some(1), 1, 4),
        (Some(3), 1, 5),
        (Some(0), 0, 2),
    ];
    let test_nodes = test_nodes.map(|(rack, zone, cpu)| test_node(rack, zone, cpu));
    let group = |count, rules| PodGroup {
        app: 0,
        count,
        cpu: 0,
        selects_disk_label: false,
        rules,
    };
    let rule = |term_kind, app, topology| PodRule {
        term_kind,
        app,
        topology,
    };
    let (rack_topology, zone_topology) = (1, 2);
    let second_group_rules = vec![
        rule(TermKind::AntiAffinity, 1, rack_topology),
        rule(TermKind::Spread(1), 0, zone_topology),
    ];
    let groups = vec![group(3, Vec::new()), group(4, second_group_rules)];
    for seed in 0..20 {
        run_scenario(
            test_nodes.to_vec(),
            groups.clone(),
            &BTreeSet::new(),
            COMPARE_ALL_NODES,
            seed,
        )
        .unwrap();
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(500))]

    #[test]
    fn each_pod_gets_the_best_node(
        test_nodes in prop::collection::vec(random_node(), 1..13),
        groups in prop::collection::vec(random_group(), 1..6),
        removed_positions in prop::collection::btree_set(0..20_usize, 0..8),
        seed in any::<u64>(),
    ) {
        run_scenario(test_nodes, groups, &removed_positions, COMPARE_ALL_NODES, seed)?;
    }

    /// Even if the scheduler compares only a few nodes, a pod gets a node whenever a feasible node exists.
    #[test]
    fn each_pod_gets_a_feasible_node_when_few_nodes_are_compared(
        test_nodes in prop::collection::vec(random_node(), 1..13),
        groups in prop::collection::vec(random_group(), 1..6),
        removed_positions in prop::collection::btree_set(0..20_usize, 0..8),
        seed in any::<u64>(),
    ) {
        run_scenario(test_nodes, groups, &removed_positions, 1, seed)?;
    }
}
