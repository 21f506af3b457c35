//! Node selectors and node affinity: whether a node meets a pod's requirements.
//!
//! Affinity between pods is in `neighbours.rs`.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{
    Node, NodeAffinity, NodeSelectorTerm, Pod, PodSpec, PreferredSchedulingTerm,
};
use kagero_resource::cache::storage::matches_term;

/// A pod's node affinity.
pub(crate) fn node_affinity(spec: &PodSpec) -> Option<&NodeAffinity> {
    spec.affinity.as_ref()?.node_affinity.as_ref()
}

/// The total number of terms, requirements and values in a pod's node affinity. This number estimates the work of
/// checking the affinity against one node.
pub(crate) fn requirement_count(spec: &PodSpec) -> usize {
    let preferred = preferred_terms(spec).iter().map(|term| &term.preference);
    let count_in_term = |term: &NodeSelectorTerm| {
        let lists = [&term.match_expressions, &term.match_fields];
        let requirements = lists.into_iter().flatten().flatten();
        requirements
            .map(|requirement| 1 + requirement.values.as_ref().map_or(0, Vec::len))
            .sum::<usize>()
    };
    let required = required_terms(spec).into_iter().flatten();
    let terms = required.chain(preferred);
    terms.map(|term| 1 + count_in_term(term)).sum()
}

/// The names of the nodes on which the pod may run, if the pod's affinity selects nodes by name. The pods of a
/// DaemonSet have such an affinity.
pub(super) fn required_node_names(pod: &Pod) -> Option<BTreeSet<&str>> {
    let terms = required_terms(pod.spec.as_ref()?)?;
    let names = terms.iter().map(|term| {
        let fields = term.match_fields.iter().flatten();
        let mut fields =
            fields.filter(|field| field.key == "metadata.name" && field.operator == "In");
        fields.next()?.values.as_ref()
    });
    let names: Option<Vec<_>> = names.collect();
    Some(names?.into_iter().flatten().map(String::as_str).collect())
}

fn required_terms(spec: &PodSpec) -> Option<&Vec<NodeSelectorTerm>> {
    let required = node_affinity(spec)?
        .required_during_scheduling_ignored_during_execution
        .as_ref()?;
    Some(&required.node_selector_terms)
}

/// Whether the node has every label of `nodeSelector` and meets at least one term of the required affinity.
pub(crate) fn matches_node(pod: &Pod, node: &Node) -> bool {
    let Some(spec) = &pod.spec else { return true };
    let labels = node.metadata.labels.as_ref();
    let mut selector = spec.node_selector.iter().flatten();
    if !selector.all(|(key, value)| labels.and_then(|labels| labels.get(key)) == Some(value)) {
        return false;
    }
    required_terms(spec).is_none_or(|terms| terms.iter().any(|term| matches_term(term, node)))
}

/// The total weight of the pod's preferred affinity terms that the node does not meet.
pub(crate) fn missed_preference_weight(pod: &Pod, node: &Node) -> i64 {
    let terms = pod.spec.as_ref().map_or_default(preferred_terms);
    let missed_terms = terms
        .iter()
        .filter(|term| !matches_term(&term.preference, node));
    missed_terms.map(|term| i64::from(term.weight)).sum()
}

fn preferred_terms(spec: &PodSpec) -> &[PreferredSchedulingTerm] {
    node_affinity(spec)
        .and_then(|affinity| {
            affinity
                .preferred_during_scheduling_ignored_during_execution
                .as_deref()
        })
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn selector_operators_match_nodes_as_in_kubernetes() {
        let cases = [
            (
                json!({"key": "zone", "operator": "In", "values": ["a", "b"]}),
                true,
            ),
            (
                json!({"key": "zone", "operator": "In", "values": ["b"]}),
                false,
            ),
            (
                json!({"key": "zone", "operator": "NotIn", "values": ["b"]}),
                true,
            ),
            (
                json!({"key": "absent", "operator": "NotIn", "values": ["b"]}),
                true,
            ),
            (json!({"key": "zone", "operator": "Exists"}), true),
            (json!({"key": "zone", "operator": "DoesNotExist"}), false),
            (
                json!({"key": "disks", "operator": "Gt", "values": ["3"]}),
                true,
            ),
            (
                json!({"key": "disks", "operator": "Lt", "values": ["3"]}),
                false,
            ),
            (
                json!({"key": "zone", "operator": "Gt", "values": ["3"]}),
                false,
            ),
            (json!({"key": "zone", "operator": "Near"}), false),
        ];
        let node = json!({"metadata": {"name": "n", "labels": {"zone": "a", "disks": "4"}}});
        let node: Node = serde_json::from_value(node).unwrap();
        for (requirement, expected) in cases {
            let term = json!({"matchExpressions": [requirement]});
            assert_eq!(
                matches_term(&serde_json::from_value(term).unwrap(), &node),
                expected,
                "{requirement}"
            );
        }
        assert!(!matches_term(&NodeSelectorTerm::default(), &node));
        let by_name =
            json!({"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["n"]}]});
        assert!(matches_term(
            &serde_json::from_value(by_name).unwrap(),
            &node
        ));
    }
}
