//! Validates a pod's scheduling constraints: affinity, topology spread and scheduling gates.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::fields::{check_one_of, field_path, fields_with_paths, items_with_paths};
use super::{Causes, check_name};
use crate::limits::INTER_POD_REQUIREMENTS_MAX;
use crate::request::names;
use crate::schema::json::{is_non_empty_list, non_empty_str};
use crate::selector::Labels;

const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";

/// Validates the scheduling constraints in the `PodSpec` at `path`.
pub(super) fn check(spec: &Value, path: &str, causes: &mut Causes) {
    let affinity = &spec["affinity"];
    let requirement_count = count_inter_pod_requirements(spec);
    if requirement_count > INTER_POD_REQUIREMENTS_MAX {
        let detail = format!(
            "affinity to pods and topology spread may have at most {INTER_POD_REQUIREMENTS_MAX} terms and requirements"
        );
        return causes.invalid(path, &json!(requirement_count), &detail);
    }
    let affinity_path = field_path(path, "affinity");
    for (path, rules) in fields_with_paths(affinity, &affinity_path, &["nodeAffinity"]) {
        check_node_affinity(rules, &path, causes);
    }
    let kinds = ["podAffinity", "podAntiAffinity"];
    for (path, rules) in fields_with_paths(affinity, &affinity_path, &kinds) {
        for (path, term) in items_with_paths(rules, &path, REQUIRED) {
            check_pod_affinity_term(term, &path, causes);
        }
        for (path, term) in items_with_paths(rules, &path, PREFERRED) {
            check_weight(term, &path, causes);
            check_pod_affinity_term(
                &term["podAffinityTerm"],
                &format!("{path}.podAffinityTerm"),
                causes,
            );
        }
    }
    check_spread(spec, path, causes);
    check_gates(spec, path, causes);
}

/// Measures the size of the constraints that refer to other pods. Each pod affinity term, pod anti-affinity term and
/// topology spread constraint counts as one. Each selector requirement, label key and namespace inside them also counts
/// as one.
fn count_inter_pod_requirements(spec: &Value) -> usize {
    let list_len = |value: &Value| value.as_array().map_or(0, Vec::len);
    let selector_size = |selector: &Value| {
        let labels = selector["matchLabels"].as_object();
        labels.map_or(0, serde_json::Map::len) + list_len(&selector["matchExpressions"])
    };
    let term_size = |term: &Value| {
        let list_fields = ["matchLabelKeys", "mismatchLabelKeys", "namespaces"];
        let lengths = list_fields.map(|name| list_len(&term[name]));
        let list_items: usize = lengths.into_iter().sum();
        1 + list_items
            + selector_size(&term["labelSelector"])
            + selector_size(&term["namespaceSelector"])
    };
    let total_size = |value: &Value, term_of: fn(&Value) -> &Value| -> usize {
        let items = value.as_array().into_iter().flatten();
        items.map(|item| term_size(term_of(item))).sum()
    };
    let affinity = &spec["affinity"];
    let pod_affinities = ["podAffinity", "podAntiAffinity"].map(|kind| &affinity[kind]);
    let affinity_sizes = pod_affinities.map(|rules| {
        total_size(&rules[REQUIRED], |term| term)
            + total_size(
                &rules[PREFERRED],
                |weighted_term| &weighted_term["podAffinityTerm"],
            )
    });
    let spread_size = total_size(&spec["topologySpreadConstraints"], |term| term);
    affinity_sizes.into_iter().sum::<usize>() + spread_size
}

fn check_node_affinity(affinity: &Value, path: &str, causes: &mut Causes) {
    let required = &affinity[REQUIRED];
    if !required.is_null() {
        check_node_selector(required, &format!("{path}.{REQUIRED}"), causes);
    }
    for (path, term) in items_with_paths(affinity, path, PREFERRED) {
        check_weight(term, &path, causes);
        check_node_selector_term(&term["preference"], &format!("{path}.preference"), causes);
    }
}

/// Validates the `NodeSelector` at `path`.
pub(super) fn check_node_selector(selector: &Value, path: &str, causes: &mut Causes) {
    if !is_non_empty_list(&selector["nodeSelectorTerms"]) {
        let detail = "must have at least one node selector term";
        causes.required(format!("{path}.nodeSelectorTerms"), detail);
    }
    for (path, term) in items_with_paths(selector, path, "nodeSelectorTerms") {
        check_node_selector_term(term, &path, causes);
    }
}

fn check_node_selector_term(term: &Value, path: &str, causes: &mut Causes) {
    for (path, requirement) in items_with_paths(term, path, "matchExpressions") {
        let key = requirement["key"].as_str().unwrap_or_default();
        check_name(
            causes,
            format!("{path}.key"),
            key,
            names::qualified_name_error,
        );
        let value_count = requirement["values"].as_array().map_or(0, Vec::len);
        let values_path = format!("{path}.values");
        match requirement["operator"].as_str().unwrap_or_default() {
            "In" | "NotIn" if value_count == 0 => {
                let detail = "must be specified when `operator` is 'In' or 'NotIn'";
                causes.required(values_path, detail);
            }
            "Exists" | "DoesNotExist" if value_count > 0 => {
                let detail = "may not be specified when `operator` is 'Exists' or 'DoesNotExist'";
                causes.forbidden(values_path, detail);
            }
            "Gt" | "Lt" if value_count != 1 => {
                let detail = "must be specified single value when `operator` is 'Lt' or 'Gt'";
                causes.required(values_path, detail);
            }
            "In" | "NotIn" | "Exists" | "DoesNotExist" | "Gt" | "Lt" => {}
            _ => {
                let detail = "not a valid selector operator";
                causes.invalid(format!("{path}.operator"), &requirement["operator"], detail);
            }
        }
    }
}

fn check_weight(term: &Value, path: &str, causes: &mut Causes) {
    let weight = term["weight"].as_i64().unwrap_or(0);
    if !(1..=100).contains(&weight) {
        let detail = "must be in the range 1-100";
        causes.invalid(format!("{path}.weight"), &json!(weight), detail);
    }
}

fn check_pod_affinity_term(term: &Value, path: &str, causes: &mut Causes) {
    for field in ["labelSelector", "namespaceSelector"] {
        check_selector(&term[field], &format!("{path}.{field}"), causes);
    }
    for (path, name) in items_with_paths(term, path, "namespaces") {
        check_name(
            causes,
            path,
            name.as_str().unwrap_or_default(),
            names::dns_label_error,
        );
    }
    check_topology_key(term, path, causes);
    check_label_keys(term, path, "matchLabelKeys", causes);
    check_label_keys(term, path, "mismatchLabelKeys", causes);
}

fn check_selector(selector: &Value, path: &str, causes: &mut Causes) {
    if selector.is_null() {
        return;
    }
    if let Err(error) = Labels::from_json(selector) {
        causes.invalid(path, selector, &error.to_string());
    }
}

fn check_topology_key(object: &Value, path: &str, causes: &mut Causes) {
    let key = object["topologyKey"].as_str().unwrap_or_default();
    if key.is_empty() {
        return causes.required(format!("{path}.topologyKey"), "can not be empty");
    }
    check_name(
        causes,
        format!("{path}.topologyKey"),
        key,
        names::qualified_name_error,
    );
}

fn check_label_keys(object: &Value, path: &str, field: &str, causes: &mut Causes) {
    let keys = items_with_paths(object, path, field);
    if !keys.is_empty() && object["labelSelector"].is_null() {
        let detail = "must not be specified when labelSelector is not set";
        return causes.forbidden(format!("{path}.{field}"), detail);
    }
    for (path, key) in keys {
        check_name(
            causes,
            path,
            key.as_str().unwrap_or_default(),
            names::qualified_name_error,
        );
    }
}

fn check_spread(spec: &Value, path: &str, causes: &mut Causes) {
    let mut seen = BTreeSet::new();
    for (path, constraint) in items_with_paths(spec, path, "topologySpreadConstraints") {
        for field in ["maxSkew", "minDomains"] {
            let value = &constraint[field];
            let should_check = field == "maxSkew" || !value.is_null();
            if should_check && value.as_i64().unwrap_or(0) <= 0 {
                let value = json!(value.as_i64().unwrap_or(0));
                causes.invalid(
                    format!("{path}.{field}"),
                    &value,
                    "must be greater than zero",
                );
            }
        }
        // Unlike the key of an affinity term, this key may be any text.
        if non_empty_str(&constraint["topologyKey"]).is_none() {
            causes.required(format!("{path}.topologyKey"), "can not be empty");
        }
        let allowed = ["DoNotSchedule", "ScheduleAnyway"];
        let policy = &constraint["whenUnsatisfiable"];
        if !allowed.iter().any(|name| policy == *name) {
            causes.not_supported(format!("{path}.whenUnsatisfiable"), policy, &allowed);
        }
        if policy != "DoNotSchedule" && !constraint["minDomains"].is_null() {
            let detail = "can only use minDomains if whenUnsatisfiable=DoNotSchedule";
            causes.invalid(
                format!("{path}.minDomains"),
                &constraint["minDomains"],
                detail,
            );
        }
        for field in ["nodeAffinityPolicy", "nodeTaintsPolicy"] {
            check_one_of(constraint, &path, field, &["Honor", "Ignore"], causes);
        }
        check_selector(
            &constraint["labelSelector"],
            &format!("{path}.labelSelector"),
            causes,
        );
        check_label_keys(constraint, &path, "matchLabelKeys", causes);
        let pair = ["topologyKey", "whenUnsatisfiable"].map(|field| constraint[field].to_string());
        if !seen.insert(pair) {
            let pair = format!(
                "{{{}, {}}}",
                constraint["topologyKey"].as_str().unwrap_or_default(),
                policy.as_str().unwrap_or_default()
            );
            let path = format!("{path}.{{topologyKey, whenUnsatisfiable}}");
            causes.duplicate(path, &json!(pair));
        }
    }
}

fn check_gates(spec: &Value, path: &str, causes: &mut Causes) {
    let mut seen = BTreeSet::new();
    for (gate_path, gate) in items_with_paths(spec, path, "schedulingGates") {
        let name = gate["name"].as_str().unwrap_or_default();
        check_name(causes, gate_path.clone(), name, names::qualified_name_error);
        if !seen.insert(name) {
            causes.duplicate(gate_path, &json!(name));
        }
    }
    if !seen.is_empty() && non_empty_str(&spec["nodeName"]).is_some() {
        let detail = "cannot be set until all schedulingGates have been cleared";
        causes.forbidden(format!("{path}.nodeName"), detail);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn errors_of(spec: &Value) -> String {
        let mut causes = Causes::default();
        check(spec, "spec", &mut causes);
        causes.to_string()
    }

    #[test]
    fn invalid_affinity_terms_are_refused() {
        let term = json!({"labelSelector": {"matchLabels": {"app": "web"}}, "topologyKey": "zone"});
        let with_affinity = |term: &Value| json!({"affinity": {"podAffinity": {REQUIRED: [term]}}});
        assert_eq!(errors_of(&with_affinity(&term)), "");
        let mut invalid_term = term.clone();
        invalid_term["topologyKey"] = json!("");
        assert!(
            errors_of(&with_affinity(&invalid_term))
                .ends_with("topologyKey: Required value: can not be empty")
        );
        invalid_term["topologyKey"] = json!("zone");
        invalid_term["labelSelector"] =
            json!({"matchExpressions": [{"key": "a", "operator": "Near"}]});
        assert!(
            errors_of(&with_affinity(&invalid_term)).contains("[0].labelSelector: Invalid value")
        );
        let spec = json!({"affinity": {"podAntiAffinity": {PREFERRED: [{"weight": 101, "podAffinityTerm": term}]}}});
        assert!(
            errors_of(&spec).ends_with("weight: Invalid value: 101: must be in the range 1-100")
        );
        let spec = json!({"affinity": {"nodeAffinity": {REQUIRED: {"nodeSelectorTerms": []}}}});
        assert!(errors_of(&spec).ends_with("must have at least one node selector term"));
        let requirement = json!({"key": "disk", "operator": "In", "values": []});
        let spec = json!({"affinity": {"nodeAffinity": {REQUIRED:
            {"nodeSelectorTerms": [{"matchExpressions": [requirement]}]}}}});
        assert!(errors_of(&spec).contains("matchExpressions[0].values: Required value"));
    }

    #[test]
    fn spread_constraints_and_scheduling_gates_are_validated() {
        let spread_errors = |patch: Value| {
            let mut constraint =
                json!({"maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "ScheduleAnyway"});
            json_patch::merge(&mut constraint, &patch);
            errors_of(&json!({"topologySpreadConstraints": [constraint]}))
        };
        assert_eq!(spread_errors(json!({})), "");
        assert!(spread_errors(json!({"maxSkew": 0})).ends_with("must be greater than zero"));
        assert!(spread_errors(json!({"minDomains": 2})).contains("can only use minDomains if"));
        assert!(spread_errors(json!({"nodeTaintsPolicy": "Odd"})).contains("supported values"));
        assert!(
            spread_errors(json!({"matchLabelKeys": ["a"]})).contains("labelSelector is not set")
        );
        let gates = json!({"schedulingGates": [{"name": "a/b"}, {"name": "a/b"}], "nodeName": "n"});
        let text = errors_of(&gates);
        assert!(
            text.contains("schedulingGates[1]: Duplicate value"),
            "{text}"
        );
        assert!(text.contains("spec.nodeName: Forbidden"), "{text}");
    }
}
