//! Lists which scheduling fields Kagero supports. [`TypeEntry`] describes the format of an entry.

use super::Handling::Info;
use super::TypeEntry;

/// Each entry has a type's name, its supported fields, and how its other fields are handled. The entries are sorted by
/// name, for binary search.
pub(super) static TYPES: &[TypeEntry] = &[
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

/// The fields that `NodeAffinity`, `PodAffinity` and `PodAntiAffinity` share.
const AFFINITY_FIELDS: &str = "preferredDuringSchedulingIgnoredDuringExecution requiredDuringSchedulingIgnoredDuringExecution";
