//! Lists which scheduling fields Kagero supports. [`Fields`] describes the format of an entry.

use super::Fields;
use super::Handling::Info;

/// Sorted by name, for binary search.
pub(super) static TYPES: &[Fields] = &[
    ("Affinity", "nodeAffinity podAffinity podAntiAffinity", &[]),
    ("NodeAffinity", AFFINITY_FIELDS, &[]),
    ("NodeSelector", "nodeSelectorTerms", &[]),
    ("NodeSelectorRequirement", "key operator values", &[]),
    ("NodeSelectorTerm", "matchExpressions matchFields", &[]),
    ("PodAffinity", AFFINITY_FIELDS, &[]),
    (
        "PodAffinityTerm",
        "labelSelector matchLabelKeys mismatchLabelKeys namespaceSelector namespaces topologyKey",
        &[],
    ),
    ("PodAntiAffinity", AFFINITY_FIELDS, &[]),
    ("PodSchedulingGate", "name", &[]),
    ("PreferredSchedulingTerm", "preference weight", &[]),
    (
        "PriorityClass",
        "apiVersion globalDefault kind metadata preemptionPolicy value",
        &[("description", Info("only read by humans"))],
    ),
    (
        "Toleration",
        "effect key operator tolerationSeconds value",
        &[],
    ),
    (
        "TopologySpreadConstraint",
        "labelSelector matchLabelKeys maxSkew minDomains nodeAffinityPolicy nodeTaintsPolicy topologyKey \
         whenUnsatisfiable",
        &[],
    ),
    ("WeightedPodAffinityTerm", "podAffinityTerm weight", &[]),
];

const AFFINITY_FIELDS: &str = "preferredDuringSchedulingIgnoredDuringExecution requiredDuringSchedulingIgnoredDuringExecution";
