//! Validates LimitRanges and ResourceQuotas.

use std::collections::BTreeSet;

use serde_json::{Map, Value};

use super::{Causes, check_count, check_name};
use crate::admission::quota::{
    OBJECT_COUNT_RESOURCES, POD_RESOURCES, PVC_RESOURCES, SERVICE_RESOURCES, is_countable,
};
use crate::request::names;
use crate::schema::quantity::Quantity;

/// The maximum number of limits in a ResourceQuota. Whenever the usage changes, the whole ResourceQuota is rewritten,
/// so it must stay small.
const HARD_LIMITS_MAX: usize = 200;
const NEGATIVE_ERROR: &str = "must be greater than or equal to 0";
/// The quota scopes. The order matters: see [`EXISTS_ONLY_SCOPE_COUNT`].
const SCOPES: [&str; 7] = [
    "BestEffort",
    "NotBestEffort",
    "Terminating",
    "NotTerminating",
    "CrossNamespacePodAffinity",
    "PriorityClass",
    "VolumeAttributesClass",
];

/// The number of scopes at the start of [`SCOPES`] that a scope selector may use only with the operator `Exists`.
const EXISTS_ONLY_SCOPE_COUNT: usize = 5;

/// Validates a `LimitRange`.
pub(crate) fn limit_range(object: &Value, causes: &mut Causes) {
    let mut seen_types = BTreeSet::new();
    let items = object["spec"]["limits"].as_array().into_iter().flatten();
    for (index, item) in items.enumerate() {
        let path = format!("spec.limits[{index}]");
        let kind = item["type"].as_str().unwrap_or_default();
        if !["Container", "Pod", "PersistentVolumeClaim"].contains(&kind) && !kind.contains('/') {
            let detail = "must be a standard limit type or fully qualified";
            causes.invalid(format!("{path}.type"), &item["type"], detail);
        }
        if !seen_types.insert(kind) {
            causes.duplicate(format!("{path}.type"), &item["type"]);
        }
        if kind == "Pod" {
            for field in ["default", "defaultRequest"] {
                if item[field].as_object().is_some_and(|map| !map.is_empty()) {
                    let detail = "may not be specified when `type` is 'Pod'";
                    causes.forbidden(format!("{path}.{field}"), detail);
                }
            }
        }
        let bounds = [&item["min"]["storage"], &item["max"]["storage"]];
        if kind == "PersistentVolumeClaim" && bounds.iter().all(|bound| bound.is_null()) {
            let detail =
                "either minimum or maximum storage value is required, but neither was provided";
            causes.required(format!("{path}.limits"), detail);
        }
        check_limit_order(item, &path, causes);
    }
}

/// Checks that minimum ≤ default request ≤ default limit ≤ maximum, and that each `maxLimitRequestRatio` is at
/// least 1.
fn check_limit_order(item: &Value, path: &str, causes: &mut Causes) {
    /// The fields in ascending order, each with its name in error messages.
    const FIELDS: [(&str, &str); 4] = [
        ("min", "min value"),
        ("defaultRequest", "default request value"),
        ("default", "default value"),
        ("max", "max value"),
    ];
    let amount = |field: &str, name: &str| Quantity::parse(item[field][name].as_str()?).ok();
    for (index, (lower_field, lower_label)) in FIELDS.iter().enumerate() {
        for (name, text) in item[*lower_field].as_object().into_iter().flatten() {
            let Some(lower) = amount(lower_field, name) else {
                continue;
            };
            for (higher_field, higher_label) in &FIELDS[index + 1..] {
                if amount(higher_field, name).is_some_and(|higher| lower > higher) {
                    let text = text.as_str().unwrap_or_default();
                    let higher = item[*higher_field][name].as_str().unwrap_or_default();
                    let detail =
                        format!("{lower_label} {text} is greater than {higher_label} {higher}");
                    causes.invalid(
                        format!("{path}.{lower_field}[{name}]"),
                        &item[*lower_field][name],
                        &detail,
                    );
                }
            }
        }
    }
    let ratios = &item["maxLimitRequestRatio"];
    for (name, text) in ratios.as_object().into_iter().flatten() {
        if amount("maxLimitRequestRatio", name).is_some_and(|ratio| ratio < Quantity::from_units(1))
        {
            let detail = format!("ratio {} is less than 1", text.as_str().unwrap_or_default());
            causes.invalid(
                format!("{path}.maxLimitRequestRatio[{name}]"),
                text,
                &detail,
            );
        }
    }
}

/// Validates a `ResourceQuota`.
pub fn quota(object: &Value, causes: &mut Causes) {
    let spec = &object["spec"];
    let hard_limits = spec["hard"].as_object();
    check_count(
        HARD_LIMITS_MAX,
        hard_limits.map_or(0, Map::len),
        "spec.hard",
        causes,
    );
    for (name, text) in hard_limits.into_iter().flatten() {
        let path = format!("spec.hard[{name}]");
        check_name(causes, &path, name, names::qualified_name_error);
        let is_known_resource =
            is_standard_resource(name) || name.contains('/') || name.contains("hugepages-");
        if !is_known_resource {
            causes.invalid(
                path.clone(),
                &name.as_str().into(),
                "must be a standard resource for quota",
            );
        }
        let Ok(amount) = Quantity::parse(text.as_str().unwrap_or_default()) else {
            continue;
        };
        if amount.is_negative() {
            causes.invalid(path, text, NEGATIVE_ERROR);
        } else if is_object_count(name) && !amount.is_whole() {
            causes.invalid(path, text, "must be an integer");
        }
    }
    let scopes = spec["scopes"].as_array().into_iter().flatten();
    let scopes: Vec<_> = scopes.filter_map(Value::as_str).collect();
    check_scopes(&scopes, spec, "spec.scopes", causes);
    let path = "spec.scopeSelector.matchExpressions";
    let expressions = &spec["scopeSelector"]["matchExpressions"];
    let mut scope_names = Vec::new();
    for requirement in expressions.as_array().into_iter().flatten() {
        let name = requirement["scopeName"].as_str().unwrap_or_default();
        scope_names.push(name);
        let allows_only_exists = SCOPES[..EXISTS_ONLY_SCOPE_COUNT].contains(&name);
        let value_count = requirement["values"].as_array().map_or(0, Vec::len);
        match requirement["operator"].as_str().unwrap_or_default() {
            operator if operator != "Exists" && allows_only_exists => {
                let detail = "must be 'Exist' when scope is any of ResourceQuotaScopeTerminating, \
                    ResourceQuotaScopeNotTerminating, ResourceQuotaScopeBestEffort, ResourceQuotaScopeNotBestEffort or \
                    ResourceQuotaScopeCrossNamespacePodAffinity";
                causes.invalid(format!("{path}.operator"), &requirement["operator"], detail);
            }
            "In" | "NotIn" if value_count == 0 => {
                let detail = "must be at least one value when `operator` is 'In' or 'NotIn' for scope selector";
                causes.required(format!("{path}.values"), detail);
            }
            "Exists" | "DoesNotExist" if value_count > 0 => {
                let detail = "must be no value when `operator` is 'Exist' or 'DoesNotExist' for scope selector";
                causes.invalid(format!("{path}.values"), &requirement["values"], detail);
            }
            "In" | "NotIn" | "Exists" | "DoesNotExist" => {}
            _ => {
                let detail = "not a valid selector operator";
                causes.invalid(format!("{path}.operator"), &requirement["operator"], detail);
            }
        }
    }
    check_scopes(&scope_names, spec, path, causes);
}

/// Checks that the scopes exist, do not contradict each other, and are allowed for the resources in `spec.hard`.
fn check_scopes(scopes: &[&str], spec: &Value, path: &str, causes: &mut Causes) {
    let value = scopes.iter().copied().collect::<Value>();
    let hard_limits = spec["hard"].as_object().into_iter().flatten();
    let hard_limits: Vec<&str> = hard_limits.map(|(name, _)| name.as_str()).collect();
    for scope in scopes {
        if !SCOPES.contains(scope) {
            return causes.invalid(path, &value, "unsupported scope");
        }
        let is_allowed_in_scope = |name: &&str| match *scope {
            "VolumeAttributesClass" => PVC_RESOURCES.contains(name),
            "BestEffort" => *name == "pods",
            _ => POD_RESOURCES.contains(name) && !name.ends_with("ephemeral-storage"),
        };
        if !hard_limits
            .iter()
            .filter(|name| is_standard_resource(name))
            .all(is_allowed_in_scope)
        {
            return causes.invalid(path, &value, "unsupported scope applied to resource");
        }
    }
    for pair in [
        ["BestEffort", "NotBestEffort"],
        ["Terminating", "NotTerminating"],
    ] {
        if pair.iter().all(|scope| scopes.contains(scope)) {
            causes.invalid(path, &value, "conflicting scopes");
        }
    }
}

fn is_standard_resource(name: &str) -> bool {
    POD_RESOURCES.contains(&name)
        || SERVICE_RESOURCES.contains(&name)
        || PVC_RESOURCES.contains(&name)
        || OBJECT_COUNT_RESOURCES.contains(&name)
}

/// Whether this quota resource counts objects, like `pods` or `count/jobs.batch`.
fn is_object_count(name: &str) -> bool {
    let is_pods_or_pvcs = ["pods", "persistentvolumeclaims"].contains(&name);
    is_pods_or_pvcs
        || name.starts_with("count/")
        || SERVICE_RESOURCES.contains(&name)
        || OBJECT_COUNT_RESOURCES.contains(&name)
}

/// Validates an update of a `ResourceQuota`. Its scopes must not change.
pub(crate) fn quota_update(new: &Value, current: &Value, causes: &mut Causes) {
    let scopes = |object: &Value| -> BTreeSet<String> {
        let scopes = object["spec"]["scopes"].as_array().into_iter().flatten();
        scopes
            .filter_map(|scope| scope.as_str().map(str::to_owned))
            .collect()
    };
    if scopes(new) != scopes(current) {
        causes.invalid("spec.scopes", &new["spec"]["scopes"], "field is immutable");
    }
}

/// Warns about each resource in a quota whose usage Kagero does not count.
pub(crate) fn quota_warnings(new: &Value, current: Option<&Value>) -> Vec<String> {
    if current.is_some_and(|current| current["spec"] == new["spec"]) {
        return Vec::new();
    }
    let hard_limits = new["spec"]["hard"].as_object().into_iter().flatten();
    let not_counted = hard_limits.filter(|(name, _)| !is_countable(name));
    let warning = |(name, _)| format!("spec.hard[{name}]: not counted by Kagero yet; ignored");
    not_counted.map(warning).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn invalid_fields(check: super::super::Check, spec: &Value) -> String {
        let mut causes = Causes::default();
        check(&json!({ "spec": spec }), &mut causes);
        let fields: Vec<_> = causes.iter().map(|cause| cause.field.as_str()).collect();
        fields.join(" ")
    }

    #[test]
    fn limit_range_bounds_must_be_ordered() {
        for (item, expected) in [
            (
                json!({"type": "Container", "min": {"cpu": "1"}, "max": {"cpu": "2"}}),
                "",
            ),
            (
                json!({"type": "Container", "min": {"cpu": "3"}, "max": {"cpu": "2"}}),
                "spec.limits[0].min[cpu]",
            ),
            (
                json!({"type": "Container", "defaultRequest": {"cpu": "3"}, "default": {"cpu": "2"}}),
                "spec.limits[0].defaultRequest[cpu]",
            ),
            (
                json!({"type": "Pod", "default": {"cpu": "2"}}),
                "spec.limits[0].default",
            ),
            (
                json!({"type": "PersistentVolumeClaim"}),
                "spec.limits[0].limits",
            ),
            (json!({"type": "Node"}), "spec.limits[0].type"),
            (
                json!({"type": "Pod", "maxLimitRequestRatio": {"cpu": "500m"}}),
                "spec.limits[0].maxLimitRequestRatio[cpu]",
            ),
        ] {
            assert_eq!(
                invalid_fields(limit_range, &json!({"limits": [item]})),
                expected,
                "{item}"
            );
        }
    }

    #[test]
    fn a_quota_needs_valid_resource_names_amounts_and_scopes() {
        let scope = |name: &str, operator: &str, values: Value| json!({"matchExpressions": [{"scopeName": name, "operator": operator, "values": values}]});
        let selector_path = "spec.scopeSelector.matchExpressions";
        let hard_limits = json!({"pods": "1"});
        for (spec, expected) in [
            (
                json!({"hard": {"pods": "3", "requests.cpu": "1500m", "count/jobs.batch": "2", "requests.nvidia.com/gpu": "1"}}),
                String::new(),
            ),
            (json!({"hard": {"pods": "1500m"}}), "spec.hard[pods]".into()),
            (json!({"hard": {"pods": "-1"}}), "spec.hard[pods]".into()),
            (
                json!({"hard": {"bananas": "1"}}),
                "spec.hard[bananas]".into(),
            ),
            (
                json!({"hard": hard_limits, "scopes": ["BestEffort"]}),
                String::new(),
            ),
            (
                json!({"hard": {"cpu": "1"}, "scopes": ["BestEffort"]}),
                "spec.scopes".into(),
            ),
            (
                json!({"hard": {"services": "1"}, "scopes": ["Terminating"]}),
                "spec.scopes".into(),
            ),
            (
                json!({"hard": hard_limits, "scopes": ["Terminating", "NotTerminating"]}),
                "spec.scopes".into(),
            ),
            (
                json!({"hard": hard_limits, "scopeSelector": scope("PriorityClass", "In", json!(["high"]))}),
                String::new(),
            ),
            (
                json!({"hard": hard_limits, "scopeSelector": scope("PriorityClass", "In", json!([]))}),
                format!("{selector_path}.values"),
            ),
            (
                json!({"hard": hard_limits, "scopeSelector": scope("Terminating", "In", json!(["a"]))}),
                format!("{selector_path}.operator"),
            ),
        ] {
            assert_eq!(invalid_fields(quota, &spec), expected, "{spec}");
        }
        let warnings = quota_warnings(
            &json!({"spec": {"hard": {"count/events": "1", "pods": "1"}}}),
            None,
        );
        assert_eq!(
            warnings,
            ["spec.hard[count/events]: not counted by Kagero yet; ignored"]
        );
    }
}
