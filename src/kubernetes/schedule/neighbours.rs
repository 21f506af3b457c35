//! [`Neighbours`] evaluates the rules between one pending pod and the bound pods: pod affinity, pod anti-affinity and
//! topology spread.
//!
//! A topology domain is one value of a node label, such as `zone-a`. Pending pods with the same requirements form a
//! class. The pods that a rule selects are counted per domain, once for the whole class. Each placement then updates
//! the counts. The rules and messages are the same as in Kubernetes.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Node, Pod, TopologySpreadConstraint};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use kagero_resource::Cache;
use kagero_resource::selector::selects;

use super::cluster::Cluster;
use super::pods_by_traits::{PodTraits, Term, TermKind, with_label_keys};
use super::reason::Reason;
use super::tally::Tally;
use super::topology_map::{NodeInclusion, TopologyMap, TopologyMaps, label};

/// How strongly a bound pod's required affinity attracts the pending pod that it selects (Kubernetes'
/// `hardPodAffinityWeight`).
const HARD_AFFINITY_WEIGHT: i64 = 1;
/// The cost of a node that lacks the topology label of a `ScheduleAnyway` spread constraint.
const MISSING_LABEL_COST: i64 = i64::MAX / 1_000;

/// Matching a selector against this many [`PodTraits`] (a pod's namespace, labels and affinity terms) takes as long as
/// checking whether a pod fits on one node.
pub(super) const TRAITS_PER_CHECK: usize = 8;

/// The rules of a pending pod about other pods, and the rules of bound pods that select the pending pod.
pub(super) struct Neighbours<'a> {
    cache: &'a Cache,
    traits: &'a PodTraits,
    topology_map: Arc<TopologyMap>,
    rules: Vec<Rule<'a>>,
    /// The number of pods whose required anti-affinity selects this pod, by topology key and domain.
    anti_affinity_counts: DomainSums,
    /// The summed weights of the bound pods' terms that select this pod, by topology key and domain. Required
    /// anti-affinity terms are not included.
    affinity_weights: DomainSums,
}

/// Maps a topology key and a domain to a sum.
type DomainSums = BTreeMap<String, BTreeMap<String, i64>>;

/// A subset of a pod's rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RuleScope {
    All,
    /// The rules that give the same result for all nodes of a group. A group holds the nodes that are in the same large
    /// domains, such as one zone.
    Group,
    /// All other rules. They must be evaluated for each node.
    Node,
}

/// One affinity term, anti-affinity term or topology spread constraint of the pod.
struct Rule<'a> {
    topology_key: &'a str,
    /// The index of the rule's topology in the [`TopologyMap`].
    topology_index: usize,
    /// Whether the rule belongs to [`RuleScope::Group`].
    has_group_scope: bool,
    kind: RuleKind<'a>,
    /// Whether the rule selects the pod itself.
    selects_itself: bool,
    /// Whether placing a pod of this class increases `selected_per_domain`.
    counts_own_class: bool,
    /// The number of selected pods in each domain.
    selected_per_domain: Tally,
    /// The number of this class's pods that were placed in each domain, if `selects_itself` is true. Each placed pod
    /// has this rule too, and its rule selects the next pod of the class. So each placed pod changes the cost of its
    /// domain.
    placed_per_domain: BTreeMap<usize, i64>,
}

enum RuleKind<'a> {
    Term(&'a Term),
    Spread(Spread<'a>),
}

struct Spread<'a> {
    constraint: &'a TopologySpreadConstraint,
    selector: Option<LabelSelector>,
    /// Whether `whenUnsatisfiable` is `DoNotSchedule`.
    is_required: bool,
}

impl RuleKind<'_> {
    fn node_inclusion(&self) -> Option<NodeInclusion> {
        match self {
            Self::Term(_) => None,
            Self::Spread(spread) => Some(NodeInclusion::of(spread.constraint)),
        }
    }

    /// The rule's selector. As in Kubernetes, an empty selector of a topology spread constraint selects no pods.
    fn selector(&self) -> Option<&LabelSelector> {
        match self {
            Self::Term(term) => term.selector.as_ref(),
            Self::Spread(spread) => spread
                .selector
                .as_ref()
                .filter(|selector| !is_empty_selector(selector)),
        }
    }

    fn term_kind(&self) -> Option<TermKind> {
        match self {
            Self::Term(term) => Some(term.kind),
            Self::Spread(_) => None,
        }
    }
}

impl<'a> Neighbours<'a> {
    /// Reads the rules of `pod`, and counts the bound pods that they select. Also returns the work that this took, as
    /// an equivalent number of node checks.
    pub(super) fn of(
        cluster: &Cluster,
        cache: &'a Cache,
        pod: &'a Pod,
        traits: &'a PodTraits,
        topology_maps: &mut TopologyMaps<'a>,
    ) -> (Self, usize) {
        let mut rules = rules(pod, traits, cache);
        let queries = rules
            .iter()
            .map(|rule| (rule.topology_key, rule.kind.node_inclusion()));
        let (topology_map, mut work) = topology_maps.get_or_build(cluster, pod, queries.collect());
        for rule in &mut rules {
            rule.topology_index = topology_map.topology_index(rule.topology_key);
            rule.has_group_scope = topology_map.is_wide(rule.topology_index);
            rule.selected_per_domain = Tally::new(
                topology_map.zero_counts(rule.topology_index, rule.kind.node_inclusion()),
            );
        }
        let mut neighbours = Self {
            cache,
            traits,
            topology_map,
            rules,
            anti_affinity_counts: DomainSums::new(),
            affinity_weights: DomainSums::new(),
        };
        for index in neighbours.matching_rules(traits) {
            neighbours.rules[index].counts_own_class = true;
        }
        for (term, pods_per_node) in cluster.pod_index.terms_selecting(traits) {
            work += 1;
            if term.selects_pod(traits, cache) {
                for (node, pod_count) in pods_per_node {
                    let state = cluster.nodes.get(node);
                    let node = state.and_then(|state| state.node.as_deref());
                    neighbours.add_bound_pod_term(term, node, i64::from(*pod_count));
                }
            }
        }
        let selectors: Vec<_> = neighbours
            .rules
            .iter()
            .filter_map(|rule| rule.kind.selector().cloned())
            .collect();
        for (other, pods_per_node) in cluster.pod_index.traits_for_selectors(selectors.iter()) {
            work += 1;
            let matching_rules = neighbours.matching_rules(other);
            if !matching_rules.is_empty() {
                for (node, pod_count) in pods_per_node {
                    neighbours.count_pods(&matching_rules, node, i64::from(*pod_count));
                }
            }
        }
        (neighbours, work / TRAITS_PER_CHECK)
    }

    pub(super) fn topology_map(&self) -> &Arc<TopologyMap> {
        &self.topology_map
    }

    /// Records that `pod_count` pods on `node` have a term that selects the pending pod.
    fn add_bound_pod_term(&mut self, term: &Term, node: Option<&Node>, pod_count: i64) {
        let Some(value) = node.and_then(|node| label(node, &term.topology_key)) else {
            return;
        };
        let (sums, weight) = match term.kind {
            TermKind::AntiAffinity => (&mut self.anti_affinity_counts, 1),
            TermKind::Affinity => (&mut self.affinity_weights, HARD_AFFINITY_WEIGHT),
            TermKind::Prefer(weight) => (&mut self.affinity_weights, weight),
        };
        if !sums.contains_key(&term.topology_key) {
            sums.insert(term.topology_key.clone(), BTreeMap::new());
        }
        let sums = sums
            .get_mut(&term.topology_key)
            .expect("the key was just inserted");
        match sums.get_mut(value) {
            Some(sum) => *sum += weight * pod_count,
            None => drop(sums.insert(value.to_owned(), weight * pod_count)),
        }
    }

    /// The indexes of the rules that select the pod `other`. A pod counts for required affinity only if all required
    /// affinity terms select it. Otherwise none of these terms is included.
    fn matching_rules(&self, other: &PodTraits) -> Vec<usize> {
        let is_affinity = |rule: &Rule<'_>| rule.kind.term_kind() == Some(TermKind::Affinity);
        let selects_pod = |rule: &Rule<'_>| match &rule.kind {
            RuleKind::Term(term) => term.selects_pod(other, self.cache),
            RuleKind::Spread(_) => {
                !other.is_terminating
                    && other.namespace == self.traits.namespace
                    && rule
                        .kind
                        .selector()
                        .is_some_and(|selector| selects(selector, Some(&other.labels)))
            }
        };
        let rules = || self.rules.iter().enumerate();
        let mut indexes: Vec<usize> = rules()
            .filter(|(_, rule)| selects_pod(rule))
            .map(|(index, _)| index)
            .collect();
        if rules().any(|(index, rule)| is_affinity(rule) && !indexes.contains(&index)) {
            indexes.retain(|index| !is_affinity(&self.rules[*index]));
        }
        indexes
    }

    fn count_pods(&mut self, matching_rules: &[usize], node: &str, pod_count: i64) {
        let Some(node) = self.topology_map.find(node) else {
            return;
        };
        for &index in matching_rules {
            let rule = &mut self.rules[index];
            if let Some(domain) = self.topology_map.domain(rule.topology_index, node)
                && self
                    .topology_map
                    .is_eligible(rule.kind.node_inclusion(), node)
            {
                rule.selected_per_domain.add(domain, pod_count);
            }
        }
    }

    /// Records that a pod of the same class was placed on this node.
    pub(super) fn on_placed(&mut self, node: &str) {
        if self.rules.is_empty() {
            return;
        }
        let rules = self.rules.iter().enumerate();
        let matching_rules: Vec<usize> = rules
            .filter(|(_, rule)| rule.counts_own_class)
            .map(|(index, _)| index)
            .collect();
        self.count_pods(&matching_rules, node, 1);
        let Some(node) = self.topology_map.find(node) else {
            return;
        };
        for rule in self.rules.iter_mut().filter(|rule| rule.selects_itself) {
            if let Some(domain) = self.topology_map.domain(rule.topology_index, node) {
                *rule.placed_per_domain.entry(domain).or_default() += 1;
            }
        }
    }

    /// Records that the pod `other` was added to this node (`pod_count` is 1) or removed from it (`pod_count` is -1).
    pub(super) fn on_pod_added_or_removed(
        &mut self,
        other: &PodTraits,
        node: &Node,
        pod_count: i64,
    ) {
        for term in &other.terms {
            if term.selects_pod(self.traits, self.cache) {
                self.add_bound_pod_term(term, Some(node), pod_count);
            }
        }
        let matching_rules = self.matching_rules(other);
        if let Some(name) = node
            .metadata
            .name
            .as_deref()
            .filter(|_| !matching_rules.is_empty())
        {
            self.count_pods(&matching_rules, name, pod_count);
        }
    }

    /// Rejects the node if the anti-affinity of a bound pod forbids the node. This rejection stays valid when more pods
    /// are placed.
    pub(super) fn rejection_by_bound_pods(&self, node: &Node) -> Option<Reason> {
        let mut anti_affinity_counts = self.anti_affinity_counts.iter();
        let forbids = |(key, values): (&String, &BTreeMap<String, i64>)| {
            let pod_count = label(node, key).and_then(|value| values.get(value));
            pod_count.is_some_and(|pod_count| *pod_count > 0)
        };
        anti_affinity_counts
            .any(forbids)
            .then_some(Reason::ExistingAntiAffinity)
    }

    /// Returns the reason if the pod's own rules reject this node now.
    pub(super) fn rejection_by_own_rules(&self, node: &Node) -> Option<Reason> {
        if self.rules.is_empty() {
            return None;
        }
        let node = node
            .metadata
            .name
            .as_deref()
            .and_then(|name| self.topology_map.find(name));
        self.rejection_in_scope(RuleScope::All, node?)
    }

    /// Returns the reason if the pod's own rules in `scope` reject the node with this index now.
    pub(super) fn rejection_in_scope(&self, scope: RuleScope, node: usize) -> Option<Reason> {
        let (mut lacks_neighbour, mut has_conflict) = (false, false);
        for rule in self.rules_in(scope) {
            let domain = self.topology_map.domain(rule.topology_index, node);
            let count = domain.and_then(|domain| rule.selected_per_domain.get(domain));
            match &rule.kind {
                RuleKind::Spread(spread) if spread.is_required => {
                    let Some(count) = count else {
                        return Some(Reason::SpreadWithoutLabel);
                    };
                    if rule.required_min_count(spread, count) > rule.min_count(spread) {
                        return Some(Reason::Spread);
                    }
                }
                RuleKind::Term(term) if term.kind == TermKind::Affinity => {
                    if domain.is_none() {
                        return Some(Reason::PodAffinity);
                    }
                    lacks_neighbour |= count.is_none_or(|count| count <= 0);
                }
                RuleKind::Term(term) if term.kind == TermKind::AntiAffinity => {
                    has_conflict |= count.is_some_and(|count| count > 0);
                }
                _ => {}
            }
        }
        if lacks_neighbour && !self.is_first_matching_pod() {
            return Some(Reason::PodAffinity);
        }
        has_conflict.then_some(Reason::PodAntiAffinity)
    }

    fn rules_in(&self, scope: RuleScope) -> impl Iterator<Item = &Rule<'a>> {
        let rules = self.rules.iter();
        rules.filter(move |rule| match scope {
            RuleScope::All => true,
            RuleScope::Group => rule.has_group_scope,
            RuleScope::Node => !rule.has_group_scope,
        })
    }

    /// If a topology spread constraint rejects the node, the search sets the node aside ("parks" it). Returns the
    /// condition for trying the node again, as (index of that rule, pod count). The node becomes feasible when the
    /// rule's emptiest domain reaches that pod count.
    pub(super) fn unpark_condition(&self, node: usize) -> Option<(usize, i64)> {
        let rules = self.rules.iter().enumerate();
        let mut conditions = rules.filter_map(|(index, rule)| {
            let RuleKind::Spread(spread) = &rule.kind else {
                return None;
            };
            let domain = self.topology_map.domain(rule.topology_index, node)?;
            let needed = rule.required_min_count(spread, rule.selected_per_domain.get(domain)?);
            (!rule.has_group_scope && spread.is_required && needed > rule.min_count(spread))
                .then_some((index, needed))
        });
        conditions.next()
    }

    /// For each required topology spread constraint, returns (index of the rule, pod count of its emptiest domain).
    pub(super) fn min_counts(&self) -> impl Iterator<Item = (usize, i64)> {
        let rules = self.rules.iter().enumerate();
        rules.filter_map(|(index, rule)| match &rule.kind {
            RuleKind::Spread(spread) if spread.is_required => Some((index, rule.min_count(spread))),
            _ => None,
        })
    }

    /// Whether the pod's required affinity selects the pod itself, and no matching pod has a node yet. Such a pod needs
    /// no neighbour, because otherwise none of the matching pods could ever start.
    fn is_first_matching_pod(&self) -> bool {
        let mut affinity_rules = self
            .rules
            .iter()
            .filter(|rule| rule.kind.term_kind() == Some(TermKind::Affinity));
        affinity_rules.all(|rule| rule.selects_itself && rule.selected_per_domain.is_empty())
    }

    /// The cost that the affinity terms of bound pods give to this node. The cost is negative if the terms attract the
    /// pod.
    pub(super) fn affinity_cost_from_bound_pods(&self, node: &Node) -> i64 {
        let affinity_weights = self.affinity_weights.iter();
        let weights = affinity_weights.filter_map(|(key, values)| values.get(label(node, key)?));
        -weights.sum::<i64>()
    }

    /// The costs that the pod's own preferences give to a node, as `[affinity cost, topology spread cost]`.
    pub(super) fn cost(&self, scope: RuleScope, node: usize) -> [i64; 2] {
        let (mut affinity_cost, mut spread_cost) = (0, 0);
        for rule in self.rules_in(scope) {
            let domain = self.topology_map.domain(rule.topology_index, node);
            let count = domain.and_then(|domain| rule.selected_per_domain.get(domain));
            let placed_count = domain
                .and_then(|domain| rule.placed_per_domain.get(&domain))
                .copied()
                .unwrap_or(0);
            match &rule.kind {
                RuleKind::Spread(spread) if !spread.is_required => {
                    spread_cost += count.unwrap_or(MISSING_LABEL_COST);
                }
                kind => match kind.term_kind() {
                    Some(TermKind::Prefer(weight)) => {
                        affinity_cost -= weight * (count.unwrap_or(0) + placed_count);
                    }
                    Some(TermKind::Affinity) => {
                        affinity_cost -= HARD_AFFINITY_WEIGHT * placed_count;
                    }
                    _ => {}
                },
            }
        }
        [affinity_cost, spread_cost]
    }

    /// Whether a preferred affinity makes this node better than other nodes of its group.
    pub(super) fn attracts(&self, node: usize) -> bool {
        let mut rules = self.rules_in(RuleScope::Node);
        rules.any(|rule| {
            let is_preferred_affinity =
                matches!(rule.kind.term_kind(), Some(TermKind::Prefer(weight)) if weight > 0);
            let domain = self
                .topology_map
                .domain(rule.topology_index, node)
                .filter(|_| is_preferred_affinity);
            domain
                .and_then(|domain| rule.selected_per_domain.get(domain))
                .is_some_and(|pod_count| pod_count > 0)
        })
    }

    /// False only if no node [`attracts`](Self::attracts).
    pub(super) fn has_node_rules(&self) -> bool {
        self.rules_in(RuleScope::Node).next().is_some()
    }
}

impl Rule<'_> {
    /// How many pods the emptiest domain has. As in Kubernetes, the result is 0 if there are fewer domains than
    /// `minDomains`.
    fn min_count(&self, spread: &Spread<'_>) -> i64 {
        let min_domains = spread.constraint.min_domains.unwrap_or(1);
        let has_enough_domains = i64::try_from(self.selected_per_domain.eligible_domain_count())
            .is_ok_and(|n| n >= min_domains.into());
        if has_enough_domains {
            self.selected_per_domain.min_count()
        } else {
            0
        }
    }

    /// The number of pods that the emptiest domain must have before a domain with `count` pods may get one more pod.
    fn required_min_count(&self, spread: &Spread<'_>, count: i64) -> i64 {
        count + i64::from(self.selects_itself) - i64::from(spread.constraint.max_skew)
    }
}

/// The pod's rules about other pods, with all counts still empty.
fn rules<'a>(pod: &'a Pod, traits: &'a PodTraits, cache: &Cache) -> Vec<Rule<'a>> {
    let rule = |topology_key, kind, selects_itself| Rule {
        topology_key,
        topology_index: 0,
        has_group_scope: false,
        kind,
        selects_itself,
        counts_own_class: false,
        selected_per_domain: Tally::default(),
        placed_per_domain: BTreeMap::new(),
    };
    let terms = traits.terms.iter();
    let terms = terms.map(|term| {
        let selects_itself = term.selects_pod(traits, cache);
        rule(
            term.topology_key.as_str(),
            RuleKind::Term(term),
            selects_itself,
        )
    });
    let constraints = pod
        .spec
        .as_ref()
        .and_then(|s| s.topology_spread_constraints.as_ref());
    let spreads = constraints.into_iter().flatten().map(|constraint| {
        let labels = &traits.labels;
        let keys = constraint.match_label_keys.as_deref();
        let selector = constraint.label_selector.clone();
        let selector = selector.map(|selector| with_label_keys(selector, "In", keys, labels));
        let selects_itself = selector.as_ref().is_some_and(|s| selects(s, Some(labels)));
        let spread = Spread {
            selector,
            is_required: constraint.when_unsatisfiable != "ScheduleAnyway",
            constraint,
        };
        rule(
            constraint.topology_key.as_str(),
            RuleKind::Spread(spread),
            selects_itself,
        )
    });
    terms.chain(spreads).collect()
}

fn is_empty_selector(selector: &LabelSelector) -> bool {
    let labels = selector.match_labels.as_ref();
    let expressions = selector.match_expressions.as_ref();
    labels.is_none_or(BTreeMap::is_empty) && expressions.is_none_or(Vec::is_empty)
}

#[cfg(test)]
mod tests;
