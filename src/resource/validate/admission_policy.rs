//! Validates admission policies and their bindings.

use serde_json::{Value, json};

use super::Causes;
use super::fields::{each, one_of};
use super::webhook::matching;
use crate::resource::request::names;
use crate::resource::schema::json::{filled_text, is_filled};
use crate::resource::selector::Labels;
use crate::resource::webhook::conditions::{self, AUTHORIZER, expression};

/// The maximum number of audit annotations of one policy, as in Kubernetes.
const AUDIT_ANNOTATIONS_MAX: usize = 20;
const REASONS: [&str; 4] = [
    "Forbidden",
    "Invalid",
    "RequestEntityTooLarge",
    "Unauthorized",
];

/// `ValidatingAdmissionPolicy`.
pub(crate) fn validating(object: &Value, causes: &mut Causes) {
    let spec = &object["spec"];
    let variables = policy(spec, causes);
    if !is_filled(&spec["validations"]) && !is_filled(&spec["auditAnnotations"]) {
        let detail = "validations or auditAnnotations must contain at least one item";
        causes.required("spec.validations", detail);
    }
    let of_messages: Vec<_> = variables
        .iter()
        .copied()
        .filter(|name| *name != AUTHORIZER)
        .collect();
    for (path, rule) in each(spec, "spec", "validations") {
        expression(rule, &path, "expression", &variables, causes);
        if !rule["messageExpression"].is_null() {
            expression(rule, &path, "messageExpression", &of_messages, causes);
        }
        one_of(rule, &path, "reason", &REASONS, causes);
    }
    notes(object, &variables, causes);
}

/// Validates a policy's audit annotations.
fn notes(object: &Value, variables: &[&str], causes: &mut Causes) {
    let spec = &object["spec"];
    let count = spec["auditAnnotations"].as_array().map_or(0, Vec::len);
    if count > AUDIT_ANNOTATIONS_MAX {
        return causes.too_many("spec.auditAnnotations", count, AUDIT_ANNOTATIONS_MAX as u64);
    }
    let policy = object["metadata"]["name"].as_str().unwrap_or("policy");
    let mut seen = Vec::new();
    for (path, note) in each(spec, "spec", "auditAnnotations") {
        let key = note["key"].as_str().unwrap_or_default();
        if let Some(complaint) = names::qualified(&format!("{policy}/{key}")) {
            causes.invalid(format!("{path}.key"), &note["key"], &complaint);
        }
        if seen.contains(&key) {
            causes.duplicate(format!("{path}.key"), &note["key"]);
        }
        seen.push(key);
        expression(note, &path, "valueExpression", variables, causes);
    }
}

/// `MutatingAdmissionPolicy`.
pub(crate) fn mutating(object: &Value, causes: &mut Causes) {
    let spec = &object["spec"];
    let variables = policy(spec, causes);
    one_of(
        spec,
        "spec",
        "reinvocationPolicy",
        &["IfNeeded", "Never"],
        causes,
    );
    if !is_filled(&spec["mutations"]) {
        causes.required("spec.mutations", "mutations must contain at least one item");
    }
    for (path, mutation) in each(spec, "spec", "mutations") {
        let fields = ["applyConfiguration", "jsonPatch"];
        let (used, unused) = match mutation["patchType"].as_str() {
            Some("ApplyConfiguration") => (fields[0], fields[1]),
            Some("JSONPatch") => (fields[1], fields[0]),
            _ => {
                let types = ["ApplyConfiguration", "JSONPatch"];
                causes.not_supported(format!("{path}.patchType"), &mutation["patchType"], &types);
                continue;
            }
        };
        if !mutation[unused].is_null() {
            causes.forbidden(format!("{path}.{unused}"), "is not of this patchType");
        }
        let path = format!("{path}.{used}");
        expression(&mutation[used], &path, "expression", &variables, causes);
    }
}

/// Validates the fields that all policies share. Returns the variables that their expressions may read.
fn policy(spec: &Value, causes: &mut Causes) -> Vec<&'static str> {
    one_of(spec, "spec", "failurePolicy", &["Fail", "Ignore"], causes);
    let constraints = &spec["matchConstraints"];
    if is_filled(&constraints["resourceRules"]) {
        for rules in ["resourceRules", "excludeResourceRules"] {
            matching(constraints, "spec.matchConstraints", rules, causes);
        }
    } else {
        causes.required("spec.matchConstraints.resourceRules", "");
    }
    let mut variables = vec!["namespaceObject", AUTHORIZER];
    let params = &spec["paramKind"];
    if !params.is_null() {
        variables.push("params");
        for field in ["apiVersion", "kind"] {
            if filled_text(&params[field]).is_none() {
                causes.required(format!("spec.paramKind.{field}"), "");
            }
        }
    }
    let at = "spec.matchConditions";
    conditions::check(&spec["matchConditions"], at, &variables, causes);
    variables.push("variables");
    for (path, variable) in each(spec, "spec", "variables") {
        let name = variable["name"].as_str().unwrap_or_default();
        let is_word = |c: char| c.is_ascii_alphanumeric() || c == '_';
        if name.is_empty()
            || !name.chars().all(is_word)
            || name.starts_with(|c: char| c.is_ascii_digit())
        {
            causes.invalid(
                format!("{path}.name"),
                &variable["name"],
                "name is not a valid CEL identifier",
            );
        }
        expression(variable, &path, "expression", &variables, causes);
    }
    variables
}

/// `ValidatingAdmissionPolicyBinding`.
pub(crate) fn validating_binding(object: &Value, causes: &mut Causes) {
    mutating_binding(object, causes);
    let (path, actions) = (
        "spec.validationActions",
        &object["spec"]["validationActions"],
    );
    if !is_filled(actions) {
        causes.required(path, "at least one validation action is required");
    }
    let all = actions.as_array().map_or(&[][..], Vec::as_slice);
    for (at, action) in all.iter().enumerate() {
        let known = ["Audit", "Deny", "Warn"];
        if !known.iter().any(|one| action == one) {
            causes.not_supported(format!("{path}[{at}]"), action, &known);
        }
        if all[..at].contains(action) {
            causes.duplicate(format!("{path}[{at}]"), action);
        }
    }
    if all.contains(&json!("Deny")) && all.contains(&json!("Warn")) {
        let detail = "must not contain both Deny and Warn (repeating the same validation failure information in the API \
                      response and headers serves no purpose)";
        causes.invalid(path, actions, detail);
    }
}

/// `MutatingAdmissionPolicyBinding`.
pub(crate) fn mutating_binding(object: &Value, causes: &mut Causes) {
    let spec = &object["spec"];
    if filled_text(&spec["policyName"]).is_none() {
        causes.required("spec.policyName", "");
    }
    for rules in ["resourceRules", "excludeResourceRules"] {
        matching(
            &spec["matchResources"],
            "spec.matchResources",
            rules,
            causes,
        );
    }
    let (params, path) = (&spec["paramRef"], "spec.paramRef");
    if params.is_null() {
        return;
    }
    let (has_name, selector) = (filled_text(&params["name"]).is_some(), &params["selector"]);
    if has_name == selector.is_object() {
        causes.required(path, "one of name or selector must be specified");
    }
    if selector.is_object()
        && let Err(why) = Labels::of_json(selector)
    {
        causes.invalid(format!("{path}.selector"), selector, &why.to_string());
    }
    if params["parameterNotFoundAction"].is_null() {
        causes.required(format!("{path}.parameterNotFoundAction"), "");
    }
    one_of(
        params,
        path,
        "parameterNotFoundAction",
        &["Allow", "Deny"],
        causes,
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    fn faults(check: fn(&Value, &mut Causes), spec: &Value) -> String {
        let mut causes = Causes::default();
        check(&json!({ "spec": spec }), &mut causes);
        let fields = causes.iter().map(|cause| cause.field.replace("spec.", ""));
        fields.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn policy_that_cannot_work_is_refused() {
        let rule = json!({"operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"]});
        let policy = |change: Value| {
            let mut spec = json!({"matchConstraints": {"resourceRules": [rule]},
                "validations": [{"expression": "object.spec.x == variables.y"}]});
            json_patch::merge(&mut spec, &change);
            faults(validating, &spec)
        };
        assert_eq!(policy(json!({})), "");
        assert_eq!(policy(json!({"validations": null})), "validations");
        let rule = json!({"validations": [{"expression": "params.x"}]});
        assert_eq!(policy(rule), "validations[0].expression");
        let asks = "authorizer.path('/').check('get').reason()";
        let rule = json!({"validations": [{"expression": asks, "messageExpression": asks}]});
        assert_eq!(policy(rule), "validations[0].messageExpression");
        let note = |key: &str| json!({"key": key, "valueExpression": "object.metadata.name"});
        let notes = json!({"auditAnnotations": [note("a"), note("a b"), note("a")]});
        assert_eq!(
            policy(notes),
            "auditAnnotations[1].key auditAnnotations[2].key"
        );
        assert_eq!(
            policy(json!({"matchConstraints": null})),
            "matchConstraints.resourceRules"
        );
        let binding = |spec: Value| faults(validating_binding, &spec);
        assert_eq!(
            binding(json!({"policyName": "a", "validationActions": ["Deny"]})),
            ""
        );
        assert_eq!(
            binding(json!({"policyName": "a", "validationActions": ["Deny", "Warn"]})),
            "validationActions"
        );
        let params = json!({"policyName": "a", "validationActions": ["Deny"], "paramRef": {}});
        assert_eq!(binding(params), "paramRef paramRef.parameterNotFoundAction");
    }
}
