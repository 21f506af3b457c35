//! [`Neighbours`] has what a pod and the pods that have nodes say about each other: affinity, anti-affinity and topology
//! spread.
//!
//! The pods that matter are counted once for a class of pods, by the values of the nodes' labels (the domains of a
//! topology), and then kept up to date with each placement. The rules and messages are Kubernetes'.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Node, Pod, TopologySpreadConstraint};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;

use super::cluster::Cluster;
use super::pods_by_traits::{PodTraits, Term, Wish, with_own_values};
use super::reason::Reason;
use super::tally::Tally;
use super::topology_map::{Counted, TopologyMap, TopologyMaps, label};
use crate::resource::Cache;
use crate::resource::selector::selects;

/// How much a pod is drawn to a node where a pod is that requires to be near it (Kubernetes' `hardPodAffinityWeight`).
const NEAR_WEIGHT: i64 = 1;
/// The cost of a node without the label by which pods shall be spread, if they need not be.
const NOWHERE: i64 = i64::MAX / 1_000;

/// To compare a selector with this many kinds of pods takes as long as to check a node.
pub(super) const TRAITS_PER_CHECK: usize = 8;

/// What a pod and its neighbours say about each other.
pub(super) struct Neighbours<'a> {
    cache: &'a Cache,
    traits: &'a PodTraits,
    topology_map: Arc<TopologyMap>,
    rules: Vec<Rule<'a>>,
    /// The number of pods that refuse to have this one near, by label and value of their nodes.
    refusing: Sums,
    /// How much pods want to have this one near, in the same way.
    inviting: Sums,
}

type Sums = BTreeMap<String, BTreeMap<String, i64>>;

/// Some of a pod's rules.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Part {
    All,
    /// Those about topologies in which the nodes of a group have the same domain.
    OfGroup,
    /// The others.
    OfNode,
}

/// One thing that the pod says about others.
struct Rule<'a> {
    key: &'a str,
    /// Its number in the [`TopologyMap`].
    topology: usize,
    is_wide: bool,
    asks: Asks<'a>,
    /// Whether the pod itself is one of those that it means.
    means_itself: bool,
    /// Whether the next pod of the class counts the ones placed before.
    counts_itself: bool,
    /// The number of pods that it means in each domain.
    tally: Tally,
    /// The number of the class's own pods that were placed in each domain. They want the next one near, or apart, as much as
    /// that one wants it.
    placed: BTreeMap<usize, i64>,
}

enum Asks<'a> {
    Term(&'a Term),
    Spread(Spread<'a>),
}

struct Spread<'a> {
    constraint: &'a TopologySpreadConstraint,
    selector: Option<LabelSelector>,
    /// `DoNotSchedule`.
    required: bool,
}

impl Asks<'_> {
    fn counted(&self) -> Option<Counted> {
        match self {
            Self::Term(_) => None,
            Self::Spread(spread) => Some(Counted::of(spread.constraint)),
        }
    }

    /// As in Kubernetes, an empty selector of a topology spread constraint counts nobody.
    fn selector(&self) -> Option<&LabelSelector> {
        match self {
            Self::Term(term) => term.selector.as_ref(),
            Self::Spread(spread) => spread.selector.as_ref().filter(|one| !is_empty(one)),
        }
    }

    fn wish(&self) -> Option<Wish> {
        match self {
            Self::Term(term) => Some(term.wish),
            Self::Spread(_) => None,
        }
    }
}

impl<'a> Neighbours<'a> {
    /// Counts the neighbours of a pod. Returns also how much work it was, in checks of a node.
    pub(super) fn of(
        cluster: &Cluster,
        cache: &'a Cache,
        pod: &'a Pod,
        traits: &'a PodTraits,
        topology_maps: &mut TopologyMaps<'a>,
    ) -> (Self, usize) {
        let mut rules = rules(pod, traits, cache);
        let asks = rules.iter().map(|rule| (rule.key, rule.asks.counted()));
        let (topology_map, mut work) = topology_maps.find(cluster, pod, asks.collect());
        for rule in &mut rules {
            rule.topology = topology_map.topology(rule.key);
            rule.is_wide = topology_map.is_wide(rule.topology);
            rule.tally = Tally::new(topology_map.no_pods(rule.topology, rule.asks.counted()));
        }
        let mut neighbours = Self {
            cache,
            traits,
            topology_map,
            rules,
            refusing: Sums::new(),
            inviting: Sums::new(),
        };
        for at in neighbours.meant(traits) {
            neighbours.rules[at].counts_itself = true;
        }
        for (term, crowd) in cluster.pods_by_traits.terms_about(traits) {
            work += 1;
            if term.means(traits, cache) {
                for (node, pods) in crowd {
                    let state = cluster.nodes.get(node);
                    let node = state.and_then(|state| state.node.as_deref());
                    neighbours.hear(term, node, i64::from(*pods));
                }
            }
        }
        let selectors: Vec<_> = neighbours
            .rules
            .iter()
            .filter_map(|rule| rule.asks.selector().cloned())
            .collect();
        for (other, crowd) in cluster.pods_by_traits.with_labels(selectors.iter()) {
            work += 1;
            let meant = neighbours.meant(other);
            if !meant.is_empty() {
                for (node, pods) in crowd {
                    neighbours.count(&meant, node, i64::from(*pods));
                }
            }
        }
        (neighbours, work / TRAITS_PER_CHECK)
    }

    pub(super) fn topology_map(&self) -> &Arc<TopologyMap> {
        &self.topology_map
    }

    fn hear(&mut self, term: &Term, node: Option<&Node>, pods: i64) {
        let Some(value) = node.and_then(|node| label(node, &term.topology_key)) else {
            return;
        };
        let (sums, weight) = match term.wish {
            Wish::Apart => (&mut self.refusing, 1),
            Wish::Near => (&mut self.inviting, NEAR_WEIGHT),
            Wish::Prefer(weight) => (&mut self.inviting, weight),
        };
        if !sums.contains_key(&term.topology_key) {
            sums.insert(term.topology_key.clone(), BTreeMap::new());
        }
        let sums = sums.get_mut(&term.topology_key).expect("it was just added");
        match sums.get_mut(value) {
            Some(sum) => *sum += weight * pods,
            None => drop(sums.insert(value.to_owned(), weight * pods)),
        }
    }

    /// The rules that mean another pod. One that is required to be near must be meant by all such terms.
    fn meant(&self, other: &PodTraits) -> Vec<usize> {
        let near = |rule: &Rule<'_>| rule.asks.wish() == Some(Wish::Near);
        let means = |rule: &Rule<'_>| match &rule.asks {
            Asks::Term(term) => term.means(other, self.cache),
            Asks::Spread(_) => {
                !other.leaving
                    && other.namespace == self.traits.namespace
                    && rule
                        .asks
                        .selector()
                        .is_some_and(|selector| selects(selector, Some(&other.labels)))
            }
        };
        let rules = || self.rules.iter().enumerate();
        let mut found: Vec<usize> = rules()
            .filter(|(_, rule)| means(rule))
            .map(|(at, _)| at)
            .collect();
        if rules().any(|(at, rule)| near(rule) && !found.contains(&at)) {
            found.retain(|at| !near(&self.rules[*at]));
        }
        found
    }

    fn count(&mut self, meant: &[usize], node: &str, pods: i64) {
        let Some(node) = self.topology_map.find(node) else {
            return;
        };
        for &at in meant {
            let rule = &mut self.rules[at];
            if let Some(domain) = self.topology_map.domain(rule.topology, node)
                && self.topology_map.counts(rule.asks.counted(), node)
            {
                rule.tally.add(domain, pods);
            }
        }
    }

    /// Another pod like this one has got this node.
    pub(super) fn on_placed(&mut self, node: &str) {
        if self.rules.is_empty() {
            return;
        }
        let rules = self.rules.iter().enumerate();
        let meant: Vec<usize> = rules
            .filter(|(_, rule)| rule.counts_itself)
            .map(|(at, _)| at)
            .collect();
        self.count(&meant, node, 1);
        let Some(node) = self.topology_map.find(node) else {
            return;
        };
        for rule in self.rules.iter_mut().filter(|rule| rule.means_itself) {
            if let Some(domain) = self.topology_map.domain(rule.topology, node) {
                *rule.placed.entry(domain).or_default() += 1;
            }
        }
    }

    /// Another pod has got this node (1), or leaves it (-1).
    pub(super) fn on_change(&mut self, other: &PodTraits, node: &Node, pods: i64) {
        for term in &other.terms {
            if term.means(self.traits, self.cache) {
                self.hear(term, Some(node), pods);
            }
        }
        let meant = self.meant(other);
        if let Some(name) = node.metadata.name.as_deref().filter(|_| !meant.is_empty()) {
            self.count(&meant, name, pods);
        }
    }

    /// Why no pod may be placed there, whatever is placed with it.
    pub(super) fn refused_by_others(&self, node: &Node) -> Option<Reason> {
        let mut refusing = self.refusing.iter();
        let refuses = |(key, values): (&String, &BTreeMap<String, i64>)| {
            let pods = label(node, key).and_then(|value| values.get(value));
            pods.is_some_and(|pods| *pods > 0)
        };
        refusing.any(refuses).then_some(Reason::ApartFromOthers)
    }

    /// Why the pod itself does not want to be on a node now.
    pub(super) fn refuse(&self, node: &Node) -> Option<Reason> {
        if self.rules.is_empty() {
            return None;
        }
        let node = node
            .metadata
            .name
            .as_deref()
            .and_then(|name| self.topology_map.find(name));
        self.refuse_for(Part::All, node?)
    }

    /// Why the pod does not want to be on a node now, by some of its rules.
    pub(super) fn refuse_for(&self, part: Part, node: usize) -> Option<Reason> {
        let (mut alone, mut apart) = (false, false);
        for rule in self.part(part) {
            let domain = self.topology_map.domain(rule.topology, node);
            let count = domain.and_then(|domain| rule.tally.get(domain));
            match &rule.asks {
                Asks::Spread(spread) if spread.required => {
                    let Some(count) = count else {
                        return Some(Reason::SpreadWithoutLabel);
                    };
                    if rule.least_for(spread, count) > rule.least(spread) {
                        return Some(Reason::Spread);
                    }
                }
                Asks::Term(term) if term.wish == Wish::Near => {
                    if domain.is_none() {
                        return Some(Reason::NotNear);
                    }
                    alone |= count.is_none_or(|count| count <= 0);
                }
                Asks::Term(term) if term.wish == Wish::Apart => {
                    apart |= count.is_some_and(|count| count > 0);
                }
                _ => {}
            }
        }
        if alone && !self.is_first() {
            return Some(Reason::NotNear);
        }
        apart.then_some(Reason::NotApart)
    }

    fn part(&self, part: Part) -> impl Iterator<Item = &Rule<'a>> {
        let rules = self.rules.iter();
        rules.filter(move |rule| match part {
            Part::All => true,
            Part::OfGroup => rule.is_wide,
            Part::OfNode => !rule.is_wide,
        })
    }

    /// For a node that its own rules refuse because of topology spread: the rule, and how many pods its emptiest domain must
    /// have before the node is possible.
    pub(super) fn waits_for(&self, node: usize) -> Option<(usize, i64)> {
        let rules = self.rules.iter().enumerate();
        let mut waits = rules.filter_map(|(at, rule)| {
            let Asks::Spread(spread) = &rule.asks else {
                return None;
            };
            let domain = self.topology_map.domain(rule.topology, node)?;
            let least = rule.least_for(spread, rule.tally.get(domain)?);
            (!rule.is_wide && spread.required && least > rule.least(spread)).then_some((at, least))
        });
        waits.next()
    }

    /// How many pods the emptiest domain has now, for each required topology spread constraint.
    pub(super) fn least(&self) -> impl Iterator<Item = (usize, i64)> {
        let rules = self.rules.iter().enumerate();
        rules.filter_map(|(at, rule)| match &rule.asks {
            Asks::Spread(spread) if spread.required => Some((at, rule.least(spread))),
            _ => None,
        })
    }

    /// Whether it wants to be near pods like itself, and is the first of them.
    fn is_first(&self) -> bool {
        let mut near = self
            .rules
            .iter()
            .filter(|rule| rule.asks.wish() == Some(Wish::Near));
        near.all(|rule| rule.means_itself && rule.tally.is_empty())
    }

    /// How little the pods there want this one.
    pub(super) fn uninvited(&self, node: &Node) -> i64 {
        let inviting = self.inviting.iter();
        let weights = inviting.filter_map(|(key, values)| values.get(label(node, key)?));
        -weights.sum::<i64>()
    }

    /// How little the pod wants to be there: because of preferred affinity, and of preferred spreading.
    pub(super) fn cost(&self, part: Part, node: usize) -> [i64; 2] {
        let mut cost = [0, 0];
        for rule in self.part(part) {
            let domain = self.topology_map.domain(rule.topology, node);
            let count = domain.and_then(|domain| rule.tally.get(domain));
            let placed = domain
                .and_then(|domain| rule.placed.get(&domain))
                .copied()
                .unwrap_or(0);
            match &rule.asks {
                Asks::Spread(spread) if !spread.required => cost[1] += count.unwrap_or(NOWHERE),
                asks => match asks.wish() {
                    Some(Wish::Prefer(weight)) => cost[0] -= weight * (count.unwrap_or(0) + placed),
                    Some(Wish::Near) => cost[0] -= NEAR_WEIGHT * placed,
                    _ => {}
                },
            }
        }
        cost
    }

    /// Whether it is drawn to some nodes more than to others of their group.
    pub(super) fn draws(&self, node: usize) -> bool {
        let mut rules = self.part(Part::OfNode);
        rules.any(|rule| {
            let draws = matches!(rule.asks.wish(), Some(Wish::Prefer(weight)) if weight > 0);
            let domain = self
                .topology_map
                .domain(rule.topology, node)
                .filter(|_| draws);
            domain
                .and_then(|domain| rule.tally.get(domain))
                .is_some_and(|pods| pods > 0)
        })
    }
}

impl Rule<'_> {
    /// How many pods the emptiest domain has.
    fn least(&self, spread: &Spread<'_>) -> i64 {
        let wanted = spread.constraint.min_domains.unwrap_or(1);
        let enough = i64::try_from(self.tally.domains()).is_ok_and(|n| n >= wanted.into());
        if enough { self.tally.least() } else { 0 }
    }

    /// How many pods it must have at least, so that one more can be where so many are.
    fn least_for(&self, spread: &Spread<'_>, count: i64) -> i64 {
        count + i64::from(self.means_itself) - i64::from(spread.constraint.max_skew)
    }
}

/// What a pod says about others, without the places.
fn rules<'a>(pod: &'a Pod, traits: &'a PodTraits, cache: &Cache) -> Vec<Rule<'a>> {
    let rule = |key, asks, means_itself| Rule {
        key,
        topology: 0,
        is_wide: false,
        asks,
        means_itself,
        counts_itself: false,
        tally: Tally::default(),
        placed: BTreeMap::new(),
    };
    let terms = traits.terms.iter();
    let terms = terms.map(|term| {
        let means_itself = term.means(traits, cache);
        rule(term.topology_key.as_str(), Asks::Term(term), means_itself)
    });
    let constraints = pod
        .spec
        .as_ref()
        .and_then(|s| s.topology_spread_constraints.as_ref());
    let spreads = constraints.into_iter().flatten().map(|constraint| {
        let labels = &traits.labels;
        let keys = constraint.match_label_keys.as_deref();
        let selector = constraint.label_selector.clone();
        let selector = selector.map(|selector| with_own_values(selector, "In", keys, labels));
        let means_itself = selector.as_ref().is_some_and(|s| selects(s, Some(labels)));
        let spread = Spread {
            selector,
            required: constraint.when_unsatisfiable != "ScheduleAnyway",
            constraint,
        };
        rule(
            constraint.topology_key.as_str(),
            Asks::Spread(spread),
            means_itself,
        )
    });
    terms.chain(spreads).collect()
}

fn is_empty(selector: &LabelSelector) -> bool {
    let labels = selector.match_labels.as_ref();
    let expressions = selector.match_expressions.as_ref();
    labels.is_none_or(BTreeMap::is_empty) && expressions.is_none_or(Vec::is_empty)
}

#[cfg(test)]
mod tests;
