//! Validates Nodes.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::pod_counts::TOLERATIONS_MAX;
use super::{Causes, check_count};
use crate::cache::taints::MANAGED_TAINT_KEYS;
use crate::request::names;
use crate::schema::quantity::Quantity;

/// Effects that a taint may have.
pub(super) const TAINT_EFFECTS: [&str; 3] = ["NoSchedule", "PreferNoSchedule", "NoExecute"];

/// The maximum number of addresses of a Node. The limit is needed because every node reads the addresses of all Nodes,
/// to build its routes and to stop Services from using these addresses. Kagero's own nodes report only a few addresses.
const ADDRESSES_MAX: usize = 32;

/// Validates the taints, the addresses and the resources of a `v1 Node`.
pub(crate) fn node(object: &Value, causes: &mut Causes) {
    check_taints(&object["spec"]["taints"], causes);
    let address_count = object["status"]["addresses"].as_array().map_or(0, Vec::len);
    check_count(ADDRESSES_MAX, address_count, "status.addresses", causes);
    for field in ["capacity", "allocatable"] {
        for (name, amount) in object["status"][field].as_object().into_iter().flatten() {
            let path = format!("status.{field}[{name}]");
            match Quantity::parse(amount.as_str().unwrap_or_default()) {
                Err(error) => causes.invalid(path, amount, &error.to_string()),
                Ok(quantity) if quantity.is_negative() => {
                    causes.invalid(path, amount, "must be greater than or equal to 0");
                }
                Ok(_) => {}
            }
        }
    }
}

fn check_taints(taints: &Value, causes: &mut Causes) {
    let taints = taints.as_array().map_or(&[][..], Vec::as_slice);
    let mut seen = BTreeSet::new();
    for (index, taint) in taints.iter().enumerate() {
        let path = format!("spec.taints[{index}]");
        let key = taint["key"].as_str().unwrap_or_default();
        if let Some(error) = names::qualified_name_error(key) {
            causes.invalid(format!("{path}.key"), &json!(key), &error);
        }
        let value = taint["value"].as_str().unwrap_or_default();
        if let Some(error) = names::label_value_error(value) {
            causes.invalid(format!("{path}.value"), &json!(value), &error);
        }
        if !TAINT_EFFECTS
            .iter()
            .any(|effect| taint["effect"] == *effect)
        {
            causes.not_supported(format!("{path}.effect"), &taint["effect"], &TAINT_EFFECTS);
        }
        // A request can hold a huge number of taints, so duplicates are found with a set, not by comparing all pairs.
        if !seen.insert((key, taint["effect"].as_str().unwrap_or_default())) {
            causes.duplicate(path, taint);
        }
    }
    // The taints that the control plane sets do not count against the limit. If these taints were rejected, the pods of
    // a dead node would not be replaced.
    let is_set_by_control_plane =
        |taint: &&Value| MANAGED_TAINT_KEYS.iter().any(|key| taint["key"] == *key);
    let user_taint_count = taints.len() - taints.iter().filter(is_set_by_control_plane).count();
    // The taints of a Node have the same limit as the tolerations of a pod.
    if user_taint_count > TOLERATIONS_MAX {
        let detail = format!("must have at most {TOLERATIONS_MAX} items");
        causes.invalid("spec.taints", &json!(user_taint_count), &detail);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_huge_list_of_taints_is_checked_quickly() {
        // A search for duplicates that compares all pairs of taints would take minutes.
        let taint = |n: usize| json!({"key": format!("k{n}"), "effect": "NoSchedule"});
        let mut taints: Vec<Value> = (0..100_000).map(taint).collect();
        taints.push(taints[7].clone());
        let mut causes = Causes::default();
        node(&json!({"spec": {"taints": taints}}), &mut causes);
        let fields: Vec<&str> = causes.iter().map(|cause| cause.field.as_str()).collect();
        assert_eq!(fields, ["spec.taints[100000]", "spec.taints"]);
    }

    #[test]
    fn taints_set_by_the_control_plane_do_not_count_against_the_limit() {
        let taint = |key: String| json!({"key": key, "effect": "NoExecute"});
        let mut taints: Vec<Value> = (0..TOLERATIONS_MAX)
            .map(|n| taint(format!("k{n}")))
            .collect();
        taints.extend(MANAGED_TAINT_KEYS.map(|key| taint(key.to_owned())));
        let errors_of = |taints: &[Value]| {
            let mut causes = Causes::default();
            node(&json!({"spec": {"taints": taints}}), &mut causes);
            causes.to_string()
        };
        assert_eq!(errors_of(&taints), "");
        taints.push(taint("one-more".to_owned()));
        assert_eq!(
            errors_of(&taints),
            "spec.taints: Invalid value: 65: must have at most 64 items"
        );
    }

    #[test]
    fn invalid_taints_and_capacities_are_refused() {
        let object = json!({
            "spec": {"taints": [
                {"key": "a", "effect": "NoSchedule"},
                {"key": "a", "effect": "NoSchedule", "value": "x"},
                {"key": "-", "effect": "Odd", "value": "-"},
            ]},
            "status": {"capacity": {"cpu": "much", "memory": "-1", "pods": "110"}},
        });
        let mut causes = Causes::default();
        node(&object, &mut causes);
        let fields: Vec<&str> = causes.iter().map(|cause| cause.field.as_str()).collect();
        assert_eq!(
            fields,
            [
                "spec.taints[1]",
                "spec.taints[2].key",
                "spec.taints[2].value",
                "spec.taints[2].effect",
                "status.capacity[cpu]",
                "status.capacity[memory]"
            ]
        );
    }

    #[test]
    fn the_number_of_addresses_is_limited() {
        let errors = |count: usize| {
            let addresses = vec![json!({"type": "InternalIP", "address": "10.0.0.1"}); count];
            let mut causes = Causes::default();
            node(&json!({"status": {"addresses": addresses}}), &mut causes);
            causes.to_string()
        };
        assert_eq!(errors(ADDRESSES_MAX), "");
        assert!(errors(ADDRESSES_MAX + 1).starts_with("status.addresses"));
    }
}
