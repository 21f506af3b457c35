//! Validates updates of an existing pod. Only a few fields of its spec may change.

use std::collections::BTreeSet;

use serde_json::Value;

use super::{Causes, address, check_count};
use crate::schema::json::{is_non_empty_list, items, items_mut, non_empty_str};

const IMMUTABLE_SPEC_ERROR: &str = "pod updates may not change fields other than `spec.containers[*].image`,\
    `spec.initContainers[*].image`,`spec.activeDeadlineSeconds`,`spec.tolerations` (only additions to existing \
    tolerations),`spec.terminationGracePeriodSeconds` (allow it to be set to 1 if it was previously negative)";

/// A pod has at most one IPv4 and one IPv6 address, as in Kubernetes. The limit matters because a node stores
/// NetworkPolicy rules for each address.
const POD_ADDRESSES_MAX: usize = 2;

/// Checks the IP addresses that a client changes in a pod's status. These addresses become endpoints of Services, so
/// loopback and link-local addresses are refused. Unchanged addresses are not checked, because a node that runs pods as
/// plain processes (`--runtime process`) may have given the pod a loopback address.
pub(crate) fn check_addresses(new: &Value, current: &Value, causes: &mut Causes) {
    let (status, old_status) = (&new["status"], &current["status"]);
    if status["podIP"] != old_status["podIP"] && non_empty_str(&status["podIP"]).is_some() {
        address::check_destination(&status["podIP"], "status.podIP", causes);
    }
    if status["podIPs"] != old_status["podIPs"] {
        let count = status["podIPs"].as_array().map_or(0, Vec::len);
        check_count(POD_ADDRESSES_MAX, count, "status.podIPs", causes);
        let pod_ips = status["podIPs"].as_array().into_iter().flatten();
        for (index, pod_ip) in pod_ips.enumerate() {
            address::check_destination(
                &pod_ip["ip"],
                &format!("status.podIPs[{index}].ip"),
                causes,
            );
        }
    }
}

/// Validates a change of a Pod from `current` to `new`.
pub(crate) fn check(new: &Value, current: &Value, causes: &mut Causes) {
    let (spec, old_spec) = (&new["spec"], &current["spec"]);
    for list in ["containers", "initContainers"] {
        if list_length(&spec[list]) != list_length(&old_spec[list]) {
            let detail = "pod updates may not add or remove containers";
            causes.forbidden(format!("spec.{list}"), detail);
            return;
        }
    }
    check_deadline(spec, old_spec, causes);
    check_tolerations(spec, old_spec, causes);
    check_gates(spec, old_spec, causes);
    if is_non_empty_list(&old_spec["schedulingGates"]) {
        check_node_affinity(spec, old_spec, causes);
    }
    if old_spec_with_allowed_changes(spec, old_spec) != *spec {
        causes.forbidden("spec", IMMUTABLE_SPEC_ERROR);
    }
}

/// Copies the mutable fields of `spec` into a clone of `old_spec`. The result equals `spec` if no other field has
/// changed.
fn old_spec_with_allowed_changes(spec: &Value, old_spec: &Value) -> Value {
    let mut allowed_spec = old_spec.clone();
    for field in ["activeDeadlineSeconds", "tolerations"] {
        if spec[field].is_null() {
            if let Some(members) = allowed_spec.as_object_mut() {
                members.remove(field);
            }
        } else {
            allowed_spec[field] = spec[field].clone();
        }
    }
    if is_non_empty_list(&old_spec["schedulingGates"]) {
        copy_allowed_scheduling_changes(&mut allowed_spec, spec, old_spec);
    }
    let grace_period_field = "terminationGracePeriodSeconds";
    if old_spec[grace_period_field]
        .as_i64()
        .is_some_and(|seconds| seconds < 0)
        && spec[grace_period_field] == 1
    {
        allowed_spec[grace_period_field] = spec[grace_period_field].clone();
    }
    for list in ["containers", "initContainers"] {
        let new_containers = spec[list].as_array().into_iter().flatten();
        for (container, new) in items_mut(&mut allowed_spec, list).zip(new_containers) {
            container["image"] = new["image"].clone();
        }
    }
    allowed_spec
}

/// Copies into `allowed_spec` the changes that are allowed while a pod has scheduling gates. A client may remove gates,
/// and may further restrict the nodes on which the pod can run.
fn copy_allowed_scheduling_changes(allowed_spec: &mut Value, spec: &Value, old_spec: &Value) {
    let copy_field = |allowed_spec: &mut Value, field: &str| match (
        spec.get(field),
        allowed_spec.as_object_mut(),
    ) {
        (Some(value), Some(members)) => drop(members.insert(field.to_owned(), value.clone())),
        (None, Some(members)) => drop(members.remove(field)),
        _ => {}
    };
    copy_field(allowed_spec, "schedulingGates");
    let mut old_selector = old_spec["nodeSelector"].as_object().into_iter().flatten();
    if old_selector.all(|(key, value)| spec["nodeSelector"][key] == *value) {
        copy_field(allowed_spec, "nodeSelector");
    }
    // `check_node_affinity` checks how the affinity to nodes changes.
    let pod_affinities = |spec: &Value| {
        ["podAffinity", "podAntiAffinity"].map(|kind| spec["affinity"][kind].clone())
    };
    if pod_affinities(spec) == pod_affinities(old_spec) {
        copy_field(allowed_spec, "affinity");
    }
}

/// Checks that the required node affinity of a pod with scheduling gates only becomes stricter: each term may get more
/// requirements, but a new term would allow more nodes.
fn check_node_affinity(spec: &Value, old_spec: &Value, causes: &mut Causes) {
    const TERMS: &str =
        "/affinity/nodeAffinity/requiredDuringSchedulingIgnoredDuringExecution/nodeSelectorTerms";
    let [terms, old_terms] = [spec, old_spec].map(|spec| spec.pointer(TERMS).map_or_default(items));
    let is_extended = |(term, old_term): (&Value, &Value)| {
        let mut lists = ["matchExpressions", "matchFields"].into_iter();
        lists.all(|list| items(&term[list]).starts_with(items(&old_term[list])))
    };
    let is_stricter =
        terms.len() == old_terms.len() && terms.iter().zip(old_terms).all(is_extended);
    if !old_terms.is_empty() && !is_stricter {
        let detail = "only additions to the requirements of the existing terms are allowed";
        causes.forbidden(format!("spec{}", TERMS.replace('/', ".")), detail);
    }
}

fn check_gates(spec: &Value, old_spec: &Value, causes: &mut Causes) {
    let old_gates = old_spec["schedulingGates"].as_array();
    for gate in spec["schedulingGates"].as_array().into_iter().flatten() {
        if !old_gates.is_some_and(|old_gates| old_gates.contains(gate)) {
            let name = gate["name"].as_str().unwrap_or_default();
            let detail =
                format!("only deletion is allowed, but found new scheduling gate '{name}'");
            causes.forbidden("spec.schedulingGates", &detail);
            return;
        }
    }
}

fn check_deadline(spec: &Value, old_spec: &Value, causes: &mut Causes) {
    let (new_value, old_value) = (
        &spec["activeDeadlineSeconds"],
        &old_spec["activeDeadlineSeconds"],
    );
    let Some(before) = old_value.as_i64() else {
        return;
    };
    match new_value.as_i64() {
        None => {
            let detail = "must not update from a positive integer to nil value";
            causes.invalid("spec.activeDeadlineSeconds", new_value, detail);
        }
        Some(after) if after > before => {
            let detail = format!("must be less than or equal to previous value ({before})");
            causes.invalid("spec.activeDeadlineSeconds", new_value, &detail);
        }
        Some(_) => {}
    }
}

fn check_tolerations(spec: &Value, old_spec: &Value, causes: &mut Causes) {
    // Only `tolerationSeconds` may change; the other fields identify a toleration.
    let identity_of = |toleration: &Value| {
        ["key", "operator", "value", "effect"]
            .map(|field| toleration[field].as_str().unwrap_or_default().to_owned())
    };
    let identities = |spec: &Value| -> BTreeSet<[String; 4]> {
        let tolerations = spec["tolerations"].as_array().into_iter().flatten();
        tolerations.map(identity_of).collect()
    };
    // A request can hold a huge number of tolerations, so this check uses sets instead of comparing all pairs.
    if !identities(old_spec).is_subset(&identities(spec)) {
        let detail = "existing toleration can not be modified except its tolerationSeconds";
        causes.forbidden("spec.tolerations", detail);
    }
}

fn list_length(list: &Value) -> usize {
    list.as_array().map_or(0, Vec::len)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn invalid_fields(changes: &[(&str, Value)]) -> Vec<String> {
        let current = json!({"spec": {
            "containers": [{"name": "c", "image": "i:1"}],
            "activeDeadlineSeconds": 10,
            "tolerations": [{"key": "a", "operator": "Exists"}],
            "nodeName": "n1",
        }});
        let mut new = current.clone();
        for (field, value) in changes {
            new["spec"][*field] = value.clone();
        }
        let mut causes = Causes::default();
        check(&new, &current, &mut causes);
        causes.iter().map(|cause| cause.field.clone()).collect()
    }

    #[test]
    fn a_huge_list_of_tolerations_is_checked_quickly() {
        // Comparing each old toleration with each new toleration would take minutes.
        let toleration = |n: usize| json!({"key": format!("k{n}"), "operator": "Exists"});
        let mut tolerations: Vec<Value> = (0..50_000).map(toleration).collect();
        let current = json!({"spec": {"tolerations": tolerations}});
        tolerations.reverse();
        let mut causes = Causes::default();
        super::check_tolerations(
            &json!({"tolerations": tolerations}),
            &current["spec"],
            &mut causes,
        );
        assert!(causes.is_empty(), "{causes}");
        super::check_tolerations(
            &json!({"tolerations": tolerations[1..]}),
            &current["spec"],
            &mut causes,
        );
        assert!(!causes.is_empty());
    }

    #[test]
    fn only_a_few_fields_may_change() {
        let more_tolerations = json!([{"key": "a", "operator": "Exists", "tolerationSeconds": 3}, {"key": "b", "operator": "Exists"}]);
        let cases: [(&str, Value, &[&str]); 10] = [
            ("nodeName", json!("n1"), &[]),
            ("containers", json!([{"name": "c", "image": "i:2"}]), &[]),
            (
                "containers",
                json!([{"name": "c", "image": "i:1", "args": ["x"]}]),
                &["spec"],
            ),
            ("containers", json!([]), &["spec.containers"]),
            ("activeDeadlineSeconds", json!(5), &[]),
            (
                "activeDeadlineSeconds",
                json!(15),
                &["spec.activeDeadlineSeconds"],
            ),
            ("tolerations", more_tolerations, &[]),
            ("tolerations", json!([]), &["spec.tolerations"]),
            ("nodeName", json!("n2"), &["spec"]),
            ("priority", json!(1), &["spec"]),
        ];
        for (field, value, expected) in cases {
            assert_eq!(
                invalid_fields(&[(field, value.clone())]),
                expected,
                "{field}: {value}"
            );
        }
    }

    #[test]
    fn a_client_may_give_a_pod_at_most_two_addresses() {
        let is_valid = |count: usize| {
            let status = json!({"podIPs": vec![json!({"ip": "10.42.0.2"}); count]});
            let mut causes = Causes::default();
            check_addresses(&json!({ "status": status }), &json!({}), &mut causes);
            causes.is_empty()
        };
        assert!(is_valid(2) && !is_valid(3));
    }
}
