//! Validates admission policies and their bindings.

mod types;

use serde_json::{Value, json};

use super::fields::{check_one_of, items_with_paths};
use super::webhook::check_matching;
use super::{Causes, check_name};
use crate::request::names;
use crate::schema::json::{is_non_empty_list, non_empty_str};
use crate::selector::Labels;
use crate::webhook::conditions::{self, AUTHORIZER, check_expression};

/// The maximum number of audit annotations of one policy, as in Kubernetes.
const AUDIT_ANNOTATIONS_MAX: usize = 20;
/// The allowed values of `reason` in a policy's validation.
const REASONS: [&str; 4] = [
    "Forbidden",
    "Invalid",
    "RequestEntityTooLarge",
    "Unauthorized",
];

/// Validates a `ValidatingAdmissionPolicy`.
pub(crate) fn validating(object: &Value, causes: &mut Causes) {
    let spec = &object["spec"];
    let variables = check_common_fields(spec, causes);
    if !is_non_empty_list(&spec["validations"]) && !is_non_empty_list(&spec["auditAnnotations"]) {
        let detail = "validations or auditAnnotations must contain at least one item";
        causes.required("spec.validations", detail);
    }
    // A `messageExpression` may read the same variables as an `expression`, except `authorizer`.
    let message_variables: Vec<_> = variables
        .iter()
        .copied()
        .filter(|name| *name != AUTHORIZER)
        .collect();
    for (path, rule) in items_with_paths(spec, "spec", "validations") {
        check_expression(rule, &path, "expression", &variables, causes);
        if !rule["messageExpression"].is_null() {
            check_expression(rule, &path, "messageExpression", &message_variables, causes);
        }
        check_one_of(rule, &path, "reason", &REASONS, causes);
    }
    check_audit_annotations(object, &variables, causes);
}

/// Adds the mistakes in the spec of a `ValidatingAdmissionPolicy` (see `mistakes.rs`).
pub(crate) fn find_mistakes(spec: &Value, path: &str, causes: &mut Causes) {
    if let Some(api_version) = non_empty_str(&spec["paramKind"]["apiVersion"]) {
        let path = format!("{path}.paramKind.apiVersion");
        let (group, version) = api_version.rsplit_once('/').unwrap_or(("", api_version));
        if !group.is_empty() {
            check_name(causes, &path, group, names::dns_subdomain_error);
        }
        check_name(causes, path, version, names::dns_1035_label_error);
    }
    types::check(spec, path, causes);
}

/// Validates a policy's audit annotations.
fn check_audit_annotations(object: &Value, variables: &[&str], causes: &mut Causes) {
    let spec = &object["spec"];
    let count = spec["auditAnnotations"].as_array().map_or(0, Vec::len);
    if count > AUDIT_ANNOTATIONS_MAX {
        return causes.too_many("spec.auditAnnotations", count, AUDIT_ANNOTATIONS_MAX as u64);
    }
    let policy_name = object["metadata"]["name"].as_str().unwrap_or("policy");
    let mut seen_keys = Vec::new();
    for (path, annotation) in items_with_paths(spec, "spec", "auditAnnotations") {
        let key = annotation["key"].as_str().unwrap_or_default();
        if let Some(error) = names::qualified_name_error(&format!("{policy_name}/{key}")) {
            causes.invalid(format!("{path}.key"), &annotation["key"], &error);
        }
        if seen_keys.contains(&key) {
            causes.duplicate(format!("{path}.key"), &annotation["key"]);
        }
        seen_keys.push(key);
        check_expression(annotation, &path, "valueExpression", variables, causes);
    }
}

/// Validates a `MutatingAdmissionPolicy`.
pub(crate) fn mutating(object: &Value, causes: &mut Causes) {
    let spec = &object["spec"];
    let variables = check_common_fields(spec, causes);
    check_one_of(
        spec,
        "spec",
        "reinvocationPolicy",
        &["IfNeeded", "Never"],
        causes,
    );
    if !is_non_empty_list(&spec["mutations"]) {
        causes.required("spec.mutations", "mutations must contain at least one item");
    }
    for (path, mutation) in items_with_paths(spec, "spec", "mutations") {
        let (used_field, unused_field) = match mutation["patchType"].as_str() {
            Some("ApplyConfiguration") => ("applyConfiguration", "jsonPatch"),
            Some("JSONPatch") => ("jsonPatch", "applyConfiguration"),
            _ => {
                let types = ["ApplyConfiguration", "JSONPatch"];
                causes.not_supported(format!("{path}.patchType"), &mutation["patchType"], &types);
                continue;
            }
        };
        if !mutation[unused_field].is_null() {
            causes.forbidden(
                format!("{path}.{unused_field}"),
                "must not be set for this patchType",
            );
        }
        let path = format!("{path}.{used_field}");
        check_expression(
            &mutation[used_field],
            &path,
            "expression",
            &variables,
            causes,
        );
    }
}

/// Validates the fields that both kinds of policy have. Returns the names of the variables that the policy's CEL
/// expressions may read.
fn check_common_fields(spec: &Value, causes: &mut Causes) -> Vec<&'static str> {
    check_one_of(spec, "spec", "failurePolicy", &["Fail", "Ignore"], causes);
    let constraints = &spec["matchConstraints"];
    if is_non_empty_list(&constraints["resourceRules"]) {
        for rules_field in ["resourceRules", "excludeResourceRules"] {
            check_matching(constraints, "spec.matchConstraints", rules_field, causes);
        }
    } else {
        causes.required("spec.matchConstraints.resourceRules", "");
    }
    let mut variables = vec!["namespaceObject", AUTHORIZER];
    let params = &spec["paramKind"];
    if !params.is_null() {
        variables.push("params");
        for field in ["apiVersion", "kind"] {
            if non_empty_str(&params[field]).is_none() {
                causes.required(format!("spec.paramKind.{field}"), "");
            }
        }
    }
    let conditions_path = "spec.matchConditions";
    conditions::check(
        &spec["matchConditions"],
        conditions_path,
        &variables,
        causes,
    );
    // Unlike match conditions, all other expressions may read the policy's own variables as `variables.<name>`.
    variables.push("variables");
    for (path, variable) in items_with_paths(spec, "spec", "variables") {
        let name = variable["name"].as_str().unwrap_or_default();
        let is_identifier_char = |c: char| c.is_ascii_alphanumeric() || c == '_';
        if name.is_empty()
            || !name.chars().all(is_identifier_char)
            || name.starts_with(|c: char| c.is_ascii_digit())
        {
            causes.invalid(
                format!("{path}.name"),
                &variable["name"],
                "name is not a valid CEL identifier",
            );
        }
        check_expression(variable, &path, "expression", &variables, causes);
    }
    variables
}

/// Validates a `ValidatingAdmissionPolicyBinding`, which has the same fields as a mutating binding, plus
/// `validationActions`.
pub(crate) fn validating_binding(object: &Value, causes: &mut Causes) {
    mutating_binding(object, causes);
    let (path, actions) = (
        "spec.validationActions",
        &object["spec"]["validationActions"],
    );
    if !is_non_empty_list(actions) {
        causes.required(path, "at least one validation action is required");
    }
    let action_list = actions.as_array().map_or(&[][..], Vec::as_slice);
    for (index, action) in action_list.iter().enumerate() {
        let allowed_actions = ["Audit", "Deny", "Warn"];
        if !allowed_actions.iter().any(|name| action == name) {
            causes.not_supported(format!("{path}[{index}]"), action, &allowed_actions);
        }
        if action_list[..index].contains(action) {
            causes.duplicate(format!("{path}[{index}]"), action);
        }
    }
    if action_list.contains(&json!("Deny")) && action_list.contains(&json!("Warn")) {
        let detail = "must not contain both Deny and Warn (repeating the same validation failure information in the API \
                      response and headers serves no purpose)";
        causes.invalid(path, actions, detail);
    }
}

/// Validates a `MutatingAdmissionPolicyBinding`.
pub(crate) fn mutating_binding(object: &Value, causes: &mut Causes) {
    let spec = &object["spec"];
    if non_empty_str(&spec["policyName"]).is_none() {
        causes.required("spec.policyName", "");
    }
    for rules_field in ["resourceRules", "excludeResourceRules"] {
        check_matching(
            &spec["matchResources"],
            "spec.matchResources",
            rules_field,
            causes,
        );
    }
    let (params, path) = (&spec["paramRef"], "spec.paramRef");
    if params.is_null() {
        return;
    }
    let (has_name, selector) = (
        non_empty_str(&params["name"]).is_some(),
        &params["selector"],
    );
    // Exactly one of `name` and `selector` must be set.
    if has_name == selector.is_object() {
        causes.required(path, "one of name or selector must be specified");
    }
    if selector.is_object()
        && let Err(error) = Labels::from_json(selector)
    {
        causes.invalid(format!("{path}.selector"), selector, &error.to_string());
    }
    if params["parameterNotFoundAction"].is_null() {
        causes.required(format!("{path}.parameterNotFoundAction"), "");
    }
    check_one_of(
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

    fn invalid_fields(check: fn(&Value, &mut Causes), spec: &Value) -> String {
        let mut causes = Causes::default();
        check(&json!({ "spec": spec }), &mut causes);
        let fields = causes.iter().map(|cause| cause.field.replace("spec.", ""));
        fields.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn invalid_policies_and_bindings_are_refused() {
        let rule = json!({"operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"]});
        let policy_errors = |change: Value| {
            let mut spec = json!({"matchConstraints": {"resourceRules": [rule]},
                "validations": [{"expression": "object.spec.x == variables.y"}]});
            json_patch::merge(&mut spec, &change);
            invalid_fields(validating, &spec)
        };
        assert_eq!(policy_errors(json!({})), "");
        assert_eq!(policy_errors(json!({"validations": null})), "validations");
        let rule = json!({"validations": [{"expression": "params.x"}]});
        assert_eq!(policy_errors(rule), "validations[0].expression");
        let authorizer_call = "authorizer.path('/').check('get').reason()";
        let rule = json!({"validations": [{"expression": authorizer_call, "messageExpression": authorizer_call}]});
        assert_eq!(policy_errors(rule), "validations[0].messageExpression");
        let annotation = |key: &str| json!({"key": key, "valueExpression": "object.metadata.name"});
        let annotations =
            json!({"auditAnnotations": [annotation("a"), annotation("a b"), annotation("a")]});
        assert_eq!(
            policy_errors(annotations),
            "auditAnnotations[1].key auditAnnotations[2].key"
        );
        assert_eq!(
            policy_errors(json!({"matchConstraints": null})),
            "matchConstraints.resourceRules"
        );
        let binding_errors = |spec: Value| invalid_fields(validating_binding, &spec);
        assert_eq!(
            binding_errors(json!({"policyName": "a", "validationActions": ["Deny"]})),
            ""
        );
        assert_eq!(
            binding_errors(json!({"policyName": "a", "validationActions": ["Deny", "Warn"]})),
            "validationActions"
        );
        let params = json!({"policyName": "a", "validationActions": ["Deny"], "paramRef": {}});
        assert_eq!(
            binding_errors(params),
            "paramRef paramRef.parameterNotFoundAction"
        );
    }
}
