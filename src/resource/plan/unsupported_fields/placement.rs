//! The part of the table for the fields that control scheduling.

use super::Fields;
use super::Use::Informs;

/// Sorted by name, for binary search.
pub(super) static TYPES: &[Fields] = &[
    ("Affinity", "nodeAffinity podAffinity podAntiAffinity", &[]),
    ("NodeAffinity", WHEN_SCHEDULED, &[]),
    ("NodeSelector", "nodeSelectorTerms", &[]),
    ("NodeSelectorRequirement", "key operator values", &[]),
    ("NodeSelectorTerm", "matchExpressions matchFields", &[]),
    ("PodAffinity", WHEN_SCHEDULED, &[]),
    (
        "PodAffinityTerm",
        "labelSelector matchLabelKeys mismatchLabelKeys namespaceSelector namespaces topologyKey",
        &[],
    ),
    ("PodAntiAffinity", WHEN_SCHEDULED, &[]),
    ("PodSchedulingGate", "name", &[]),
    ("PreferredSchedulingTerm", "preference weight", &[]),
    (
        "PriorityClass",
        "apiVersion globalDefault kind metadata preemptionPolicy value",
        &[("description", Informs("for people"))],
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

const WHEN_SCHEDULED: &str = "preferredDuringSchedulingIgnoredDuringExecution requiredDuringSchedulingIgnoredDuringExecution";
