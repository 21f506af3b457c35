//! [`PodsByTraits`] groups the bound pods by their traits, and counts each group's pods on each node. Pod affinity and
//! topology spread need these counts.
//!
//! A pod's "traits" are the properties that the affinity and spread rules of other pods depend on, such as its
//! namespace and its labels. Pods with equal traits (usually the pods of one controller) share one [`PodTraits`]. So a
//! selector is matched against a few thousand `PodTraits`, and not against a hundred thousand pods.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use k8s_openapi::api::core::v1::{Namespace, Pod, PodAffinityTerm, PodSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, LabelSelectorRequirement};
use kagero_resource::cache::pods::is_terminating;
use kagero_resource::selector::selects;
use kagero_resource::{Cache, ObjectKey};

use super::node_state::count_down;

/// Labels that differ between the pods of one controller.
const PER_POD_LABELS: [&str; 3] = [
    "apps.kubernetes.io/pod-index",
    "batch.kubernetes.io/job-completion-index",
    "statefulset.kubernetes.io/pod-name",
];

/// The properties of a pod that matter to other pods: its namespace, its labels and its pod affinity terms.
#[derive(Clone, Debug, Default)]
pub(super) struct PodTraits {
    pub(super) namespace: String,
    pub(super) labels: BTreeMap<String, String>,
    /// Whether the pod is being deleted.
    pub(super) is_terminating: bool,
    /// The pod's affinity and anti-affinity terms about other pods.
    pub(super) terms: Vec<Term>,
    /// The terms as JSON text, which is used to compare two `PodTraits`.
    terms_text: String,
}

impl PodTraits {
    pub(super) fn of(key: &ObjectKey, pod: &Pod) -> Self {
        let labels = pod.metadata.labels.clone().unwrap_or_default();
        let affinity = pod.spec.as_ref().and_then(|spec| spec.affinity.as_ref());
        let pod_rules =
            affinity.map(|affinity| (&affinity.pod_affinity, &affinity.pod_anti_affinity));
        let pod_rules = pod_rules
            .filter(|(affinity, anti_affinity)| affinity.is_some() || anti_affinity.is_some());
        let terms_text = pod_rules
            .map(|rules| serde_json::to_string(&rules).expect("an affinity can be serialized"));
        let term = |(kind, term)| Term::of(kind, term, &key.namespace, &labels);
        let terms = pod.spec.iter().flat_map(terms).map(term).collect();
        Self {
            namespace: key.namespace.clone(),
            is_terminating: is_terminating(pod),
            terms_text: terms_text.unwrap_or_default(),
            labels,
            terms,
        }
    }

    /// Whether `self` and `other` are equal, ignoring `is_terminating` and the labels in [`PER_POD_LABELS`].
    pub(super) fn equals_ignoring_per_pod_fields(&self, other: &Self) -> bool {
        let shared_labels = |traits: &Self| {
            let labels = traits.labels.clone().into_iter();
            labels
                .filter(|(key, _)| !PER_POD_LABELS.contains(&key.as_str()))
                .collect::<Vec<_>>()
        };
        self.namespace == other.namespace
            && self.terms_text == other.terms_text
            && (self.labels == other.labels || shared_labels(self) == shared_labels(other))
    }

    /// Whether the selector of any term uses a label in [`PER_POD_LABELS`].
    fn selects_single_pod(&self) -> bool {
        self.terms.iter().any(Term::selects_single_pod)
    }

    fn sort_key(&self) -> (&str, &BTreeMap<String, String>, bool, &str) {
        (
            &self.namespace,
            &self.labels,
            self.is_terminating,
            &self.terms_text,
        )
    }
}

impl PartialEq for PodTraits {
    fn eq(&self, other: &Self) -> bool {
        self.sort_key() == other.sort_key()
    }
}

impl Eq for PodTraits {}

impl PartialOrd for PodTraits {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for PodTraits {
    fn cmp(&self, other: &Self) -> Ordering {
        self.sort_key().cmp(&other.sort_key())
    }
}

/// The type of a pod affinity or anti-affinity term.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TermKind {
    /// Required affinity: the pod runs only near the selected pods.
    Affinity,
    /// Required anti-affinity: the pod does not run near the selected pods.
    AntiAffinity,
    /// Preferred affinity with this weight, or preferred anti-affinity if the weight is negative.
    Prefer(i64),
}

/// A term of a pod's affinity or anti-affinity.
#[derive(Clone, Debug)]
pub(super) struct Term {
    pub(super) kind: TermKind,
    pub(super) topology_key: String,
    pub(super) selector: Option<LabelSelector>,
    /// The term applies to pods in these namespaces, and in the namespaces that `namespace_selector` selects.
    namespaces: BTreeSet<String>,
    namespace_selector: Option<LabelSelector>,
}

impl Term {
    fn of(
        kind: TermKind,
        term: &PodAffinityTerm,
        namespace: &str,
        labels: &BTreeMap<String, String>,
    ) -> Self {
        let mut namespaces: BTreeSet<String> = term.namespaces.iter().flatten().cloned().collect();
        if namespaces.is_empty() && term.namespace_selector.is_none() {
            namespaces.insert(namespace.to_owned());
        }
        let keys = [
            ("In", &term.match_label_keys),
            ("NotIn", &term.mismatch_label_keys),
        ];
        let selector = term.label_selector.as_ref();
        let selector = selector.map(|selector| {
            keys.into_iter()
                .fold(selector.clone(), |selector, (operator, keys)| {
                    with_label_keys(selector, operator, keys.as_deref(), labels)
                })
        });
        Self {
            kind,
            topology_key: term.topology_key.clone(),
            selector,
            namespaces,
            namespace_selector: term.namespace_selector.clone(),
        }
    }

    /// Whether the term selects a pod with these traits. The cache provides the labels of namespaces.
    pub(super) fn selects_pod(&self, traits: &PodTraits, cache: &Cache) -> bool {
        let selector = self.selector.as_ref();
        selector.is_some_and(|selector| selects(selector, Some(&traits.labels)))
            && (self.namespaces.contains(&traits.namespace)
                || self.namespace_selector.as_ref().is_some_and(|selector| {
                    let key = ObjectKey::new("", &traits.namespace);
                    let namespace = cache.get::<Namespace>(&key);
                    selects(selector, namespace.and_then(|n| n.metadata.labels.as_ref()))
                }))
    }

    fn selects_single_pod(&self) -> bool {
        self.selector.as_ref().is_some_and(selects_single_pod)
    }
}

/// Whether the selector uses a label that differs between the pods of one controller.
fn selects_single_pod(selector: &LabelSelector) -> bool {
    let labels = selector.match_labels.iter().flatten().map(|(key, _)| key);
    let expressions = selector.match_expressions.iter().flatten();
    let mut keys = labels.chain(expressions.map(|expression| &expression.key));
    keys.any(|key| PER_POD_LABELS.contains(&key.as_str()))
}

/// Implements `matchLabelKeys` and `mismatchLabelKeys`. For each of `keys` that is in the pod's `labels`, adds a
/// requirement to the selector. With the operator `In`, a selected pod must have the same value for that label. With
/// `NotIn`, a selected pod must not have that value.
pub(super) fn with_label_keys(
    mut selector: LabelSelector,
    operator: &str,
    keys: Option<&[String]>,
    labels: &BTreeMap<String, String>,
) -> LabelSelector {
    for key in keys.unwrap_or_default() {
        if let Some(value) = labels.get(key) {
            let requirement = LabelSelectorRequirement {
                key: key.clone(),
                operator: operator.to_owned(),
                values: Some(vec![value.clone()]),
            };
            let expressions = selector.match_expressions.get_or_insert_default();
            expressions.push(requirement);
        }
    }
    selector
}

/// A pod's affinity and anti-affinity terms about other pods.
pub(super) fn terms(spec: &PodSpec) -> impl Iterator<Item = (TermKind, &PodAffinityTerm)> {
    let affinity = spec.affinity.as_ref();
    let near = affinity.and_then(|a| a.pod_affinity.as_ref()).map(|rules| {
        let required = &rules.required_during_scheduling_ignored_during_execution;
        let preferred = &rules.preferred_during_scheduling_ignored_during_execution;
        (TermKind::Affinity, required, 1, preferred)
    });
    let apart = affinity.and_then(|a| a.pod_anti_affinity.as_ref());
    let apart = apart.map(|rules| {
        let required = &rules.required_during_scheduling_ignored_during_execution;
        let preferred = &rules.preferred_during_scheduling_ignored_during_execution;
        (TermKind::AntiAffinity, required, -1, preferred)
    });
    let both = near.into_iter().chain(apart);
    both.flat_map(|(kind, required, sign, preferred)| {
        let required = required.iter().flatten().map(move |term| (kind, term));
        required.chain(preferred.iter().flatten().map(move |entry| {
            let kind = TermKind::Prefer(sign * i64::from(entry.weight));
            (kind, &entry.pod_affinity_term)
        }))
    })
}

/// The number of pods with the same traits on each node.
pub(super) type PodsPerNode = OrdMap<Arc<str>, u32>;

/// The hash of a label and its value.
type LabelHash = u64;

/// The key in `PodsByTraits::terms` for terms whose selector requires no specific label.
const NO_LABEL: LabelHash = 0;

/// To find the traits that a selector may match, the index looks up the selector's rarest label. To choose that label
/// quickly, it counts at most this many `PodTraits` for each label.
const TRAITS_COUNTED_MAX: usize = 1_000;

/// One `PodTraits`, and the number of pods with these traits on each node.
#[derive(Clone, Debug)]
struct PodGroup {
    traits: Arc<PodTraits>,
    pods_per_node: PodsPerNode,
}

/// An index of all pods that have a node, grouped by their traits. Cheap to clone.
///
/// A large cluster has tens of thousands of `PodTraits`, so scanning them all would be slow. The field `labels` finds
/// the traits that a selector may match. The field `terms` finds the terms that may match a pod. Label hashes may
/// collide, so the caller must check each result.
///
/// Invariant: `ids` and `groups` hold the same traits. `labels` holds all labels of these traits, and `terms` holds all
/// terms of these traits.
#[derive(Clone, Debug, Default)]
pub(super) struct PodsByTraits {
    ids: OrdMap<Arc<PodTraits>, u64>,
    groups: OrdMap<u64, PodGroup>,
    /// The labels, as (label, id of the traits that have the label).
    labels: OrdSet<(LabelHash, u64)>,
    /// The terms, as (label, id of the traits, index of the term). The label is the first that the term's selector
    /// requires.
    terms: OrdSet<(LabelHash, u64, usize)>,
    /// The number of `PodTraits` with a term whose selector uses a label in [`PER_POD_LABELS`].
    single_pod_rule_count: usize,
    next_id: u64,
}

impl PodsByTraits {
    /// Counts one more pod on a node. Returns the `Arc` that all pods with these traits share.
    pub(super) fn add(&mut self, traits: Arc<PodTraits>, node: &Arc<str>) -> Arc<PodTraits> {
        let existing_id = self.ids.get(&traits).copied();
        let id = existing_id.unwrap_or_else(|| self.register(traits));
        let group = self.groups.get_mut(&id);
        let group = group.expect("every id is in `groups`");
        *group.pods_per_node.entry(node.clone()).or_default() += 1;
        group.traits.clone()
    }

    /// Removes one pod from the count of a node.
    pub(super) fn remove(&mut self, traits: &Arc<PodTraits>, node: &Arc<str>) {
        let Some(&id) = self.ids.get(traits) else {
            return;
        };
        let group = self.groups.get_mut(&id);
        let pods_per_node = &mut group.expect("every id is in `groups`").pods_per_node;
        count_down(pods_per_node, node);
        if pods_per_node.is_empty() {
            self.unregister(traits, id);
        }
    }

    fn register(&mut self, traits: Arc<PodTraits>) -> u64 {
        let id = self.next_id;
        self.next_id += 1;
        self.labels
            .extend(label_hashes(&traits).map(|label| (label, id)));
        self.terms.extend(term_index_entries(&traits, id));
        self.single_pod_rule_count += usize::from(traits.selects_single_pod());
        self.ids.insert(traits.clone(), id);
        let pods_per_node = PodsPerNode::new();
        self.groups.insert(
            id,
            PodGroup {
                traits,
                pods_per_node,
            },
        );
        id
    }

    fn unregister(&mut self, traits: &Arc<PodTraits>, id: u64) {
        for label in label_hashes(traits) {
            self.labels.remove(&(label, id));
        }
        for entry in term_index_entries(traits, id) {
            self.terms.remove(&entry);
        }
        self.single_pod_rule_count -= usize::from(traits.selects_single_pod());
        self.ids.remove(traits);
        self.groups.remove(&id);
    }

    /// The traits that one of the selectors may match, each with its pod counts. There are no duplicates.
    pub(super) fn traits_for_selectors<'a>(
        &self,
        selectors: impl Iterator<Item = &'a LabelSelector>,
    ) -> impl Iterator<Item = (&Arc<PodTraits>, &PodsPerNode)> {
        let mut ids = BTreeSet::new();
        for selector in selectors {
            let traits_with_label = |label| self.labels.range((label, 0)..=(label, u64::MAX));
            let rarest = required_labels(selector)
                .min_by_key(|label| traits_with_label(*label).take(TRAITS_COUNTED_MAX).count())
                .map(traits_with_label);
            match rarest {
                Some(entries) => ids.extend(entries.map(|(_, id)| *id)),
                None => ids.extend(self.groups.keys().copied()),
            }
        }
        let groups = ids.into_iter().filter_map(|id| self.groups.get(&id));
        groups.map(|group| (&group.traits, &group.pods_per_node))
    }

    /// The terms that may select a pod with these traits, each with the counts of the pods that have the term. There
    /// are no duplicates.
    pub(super) fn terms_selecting(
        &self,
        traits: &PodTraits,
    ) -> impl Iterator<Item = (&Term, &PodsPerNode)> {
        // Each entry is (id of the traits, index of the term).
        let mut term_ids = BTreeSet::new();
        for label in label_hashes(traits).chain([NO_LABEL]) {
            let terms = self
                .terms
                .range((label, 0, 0)..=(label, u64::MAX, usize::MAX));
            term_ids.extend(terms.map(|(_, id, term)| (*id, *term)));
        }
        term_ids.into_iter().filter_map(|(id, term)| {
            let group = self.groups.get(&id)?;
            Some((group.traits.terms.get(term)?, &group.pods_per_node))
        })
    }

    /// Whether any bound pod has a term whose selector uses a label in [`PER_POD_LABELS`].
    pub(super) fn has_single_pod_rules(&self) -> bool {
        self.single_pod_rule_count > 0
    }
}

fn label_hash(key: &str, value: &str) -> LabelHash {
    let mut hasher = DefaultHasher::new();
    (key, value).hash(&mut hasher);
    hasher.finish()
}

fn label_hashes(traits: &PodTraits) -> impl Iterator<Item = LabelHash> {
    let labels = traits.labels.iter();
    labels.map(|(key, value)| label_hash(key, value))
}

/// The entries of `PodsByTraits::terms` for these traits.
fn term_index_entries(
    traits: &PodTraits,
    id: u64,
) -> impl Iterator<Item = (LabelHash, u64, usize)> {
    traits.terms.iter().enumerate().map(move |(index, term)| {
        let term_selector = term.selector.as_ref();
        let label = term_selector.and_then(|selector| required_labels(selector).next());
        (label.unwrap_or(NO_LABEL), id, index)
    })
}

/// The labels, with their values, that a pod must have to match the selector.
fn required_labels(selector: &LabelSelector) -> impl Iterator<Item = LabelHash> {
    let labels = selector.match_labels.iter().flatten();
    let expressions = selector.match_expressions.iter().flatten();
    let single_valued = expressions.filter_map(|expression| match expression.values.as_deref() {
        Some([value]) if expression.operator == "In" => Some(label_hash(&expression.key, value)),
        _ => None,
    });
    labels
        .map(|(key, value)| label_hash(key, value))
        .chain(single_valued)
}
