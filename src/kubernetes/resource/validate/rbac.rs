//! Validates roles and their bindings.

use serde_json::{Value, json};

use super::Causes;
use crate::request::names;
use crate::schema::json::{items_mut, non_empty_str};

const RBAC_GROUP: &str = "rbac.authorization.k8s.io";
/// The maximum size of an `aggregationRule`, in bytes of JSON. The limit is needed because, after each change of a
/// ClusterRole, the rule's selectors are compared with all ClusterRoles. A typical selector has 80 bytes.
const AGGREGATION_BYTES_MAX: usize = 8 << 10;

/// Validates a `rbac.authorization.k8s.io/v1 Role` or `ClusterRole`.
pub(crate) fn role(object: &Value, causes: &mut Causes) {
    let bytes = object["aggregationRule"].to_string().len();
    if bytes > AGGREGATION_BYTES_MAX {
        let detail = format!("must have at most {AGGREGATION_BYTES_MAX} bytes");
        causes.invalid("aggregationRule", &json!(bytes), &detail);
    }
    let is_namespaced = object["kind"] == "Role";
    let rules = object["rules"].as_array().into_iter().flatten();
    for (index, rule) in rules.enumerate() {
        let path = |field: &str| format!("rules[{index}].{field}");
        let is_empty = |field: &str| rule[field].as_array().is_none_or(Vec::is_empty);
        if is_empty("verbs") {
            causes.required(path("verbs"), "verbs must contain at least one value");
        }
        if is_empty("nonResourceURLs") {
            for (field, detail) in [
                (
                    "apiGroups",
                    "resource rules must supply at least one api group",
                ),
                (
                    "resources",
                    "resource rules must supply at least one resource",
                ),
            ] {
                if is_empty(field) {
                    causes.required(path(field), detail);
                }
            }
        } else if is_namespaced {
            let detail = "namespaced rules cannot apply to non-resource URLs";
            causes.invalid(path("nonResourceURLs"), &rule["nonResourceURLs"], detail);
        } else if ["apiGroups", "resources", "resourceNames"]
            .into_iter()
            .any(|field| !is_empty(field))
        {
            let detail = "rules cannot apply to both regular resources and non-resource URLs";
            causes.invalid(path("nonResourceURLs"), &rule["nonResourceURLs"], detail);
        }
    }
}

/// Sets the default API groups in a binding, as Kubernetes does.
pub(crate) fn set_binding_defaults(object: &mut Value) {
    if object["roleRef"].is_object() && non_empty_str(&object["roleRef"]["apiGroup"]).is_none() {
        object["roleRef"]["apiGroup"] = json!(RBAC_GROUP);
    }
    let subjects = items_mut(object, "subjects");
    for subject in subjects {
        let is_user_or_group = matches!(subject["kind"].as_str(), Some("User" | "Group"));
        if is_user_or_group && non_empty_str(&subject["apiGroup"]).is_none() {
            subject["apiGroup"] = json!(RBAC_GROUP);
        }
    }
}

/// Validates a `rbac.authorization.k8s.io/v1 RoleBinding` or `ClusterRoleBinding`.
pub(crate) fn binding(object: &Value, causes: &mut Causes) {
    let role_ref = &object["roleRef"];
    if role_ref["apiGroup"] != RBAC_GROUP {
        causes.not_supported("roleRef.apiGroup", &role_ref["apiGroup"], &[RBAC_GROUP]);
    }
    let kinds: &[&str] = if object["kind"] == "RoleBinding" {
        &["Role", "ClusterRole"]
    } else {
        &["ClusterRole"]
    };
    if !kinds.iter().any(|kind| role_ref["kind"] == *kind) {
        causes.not_supported("roleRef.kind", &role_ref["kind"], kinds);
    }
    if non_empty_str(&role_ref["name"]).is_none() {
        causes.required("roleRef.name", "");
    }
    let subjects = object["subjects"].as_array().into_iter().flatten();
    for (index, subject) in subjects.enumerate() {
        check_subject(subject, &format!("subjects[{index}]"), causes);
        // In a RoleBinding, a ServiceAccount without a namespace is in the binding's own namespace.
        if subject["kind"] == "ServiceAccount"
            && object["kind"] != "RoleBinding"
            && non_empty_str(&subject["namespace"]).is_none()
        {
            causes.required(format!("subjects[{index}].namespace"), "");
        }
    }
}

fn check_subject(subject: &Value, path: &str, causes: &mut Causes) {
    let name = non_empty_str(&subject["name"]);
    if name.is_none() {
        causes.required(format!("{path}.name"), "");
    }
    match subject["kind"].as_str().unwrap_or_default() {
        "ServiceAccount" => {
            if let Some(error) = name.and_then(names::dns_subdomain_error) {
                causes.invalid(format!("{path}.name"), &subject["name"], &error);
            }
            if non_empty_str(&subject["apiGroup"]).is_some() {
                causes.not_supported(format!("{path}.apiGroup"), &subject["apiGroup"], &[""]);
            }
        }
        "User" | "Group" => {
            if subject["apiGroup"] != RBAC_GROUP {
                causes.not_supported(
                    format!("{path}.apiGroup"),
                    &subject["apiGroup"],
                    &[RBAC_GROUP],
                );
            }
        }
        _ => {
            let supported = ["ServiceAccount", "User", "Group"];
            causes.not_supported(format!("{path}.kind"), &subject["kind"], &supported);
        }
    }
}

/// Validates a change of a RoleBinding or a ClusterRoleBinding.
pub(crate) fn binding_update(new: &Value, current: &Value, causes: &mut Causes) {
    if new["roleRef"] != current["roleRef"] {
        causes.invalid("roleRef", &new["roleRef"], "cannot change roleRef");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::validate::Check;

    fn invalid_fields(check: Check, mut object: Value) -> Vec<String> {
        set_binding_defaults(&mut object);
        let mut causes = Causes::default();
        check(&object, &mut causes);
        causes.iter().map(|cause| cause.field.clone()).collect()
    }

    #[test]
    fn errors_name_the_invalid_field() {
        let url_rule = json!({"verbs": ["get"], "nonResourceURLs": ["/metrics"]});
        let pod_rule = json!({"verbs": ["get"], "apiGroups": [""], "resources": ["pods"]});
        let mixed_rule = json!({"verbs": ["get"], "resources": ["pods"], "nonResourceURLs": ["/"]});
        let reader_role = json!({"kind": "Role", "name": "reader"});
        let binding_of = |kind: &str, role: &Value, subject: Value| json!({"kind": kind, "roleRef": role, "subjects": [subject]});
        let table: [(Check, Value, &[&str]); 9] = [
            (role, json!({"kind": "Role", "rules": [pod_rule]}), &[]),
            (
                role,
                json!({"kind": "ClusterRole", "rules": [url_rule]}),
                &[],
            ),
            (
                role,
                json!({"kind": "Role", "rules": [url_rule]}),
                &["rules[0].nonResourceURLs"],
            ),
            (
                role,
                json!({"kind": "ClusterRole", "rules": [mixed_rule]}),
                &["rules[0].nonResourceURLs"],
            ),
            (
                role,
                json!({"kind": "Role", "rules": [{}]}),
                &["rules[0].verbs", "rules[0].apiGroups", "rules[0].resources"],
            ),
            (
                binding,
                binding_of(
                    "RoleBinding",
                    &reader_role,
                    json!({"kind": "User", "name": "a"}),
                ),
                &[],
            ),
            (
                binding,
                binding_of(
                    "ClusterRoleBinding",
                    &reader_role,
                    json!({"kind": "Group", "name": "a"}),
                ),
                &["roleRef.kind"],
            ),
            (
                binding,
                binding_of("RoleBinding", &reader_role, json!({"kind": "Robot"})),
                &["subjects[0].name", "subjects[0].kind"],
            ),
            (
                binding,
                binding_of(
                    "RoleBinding",
                    &json!({"kind": "Role"}),
                    json!({"kind": "User", "name": "a"}),
                ),
                &["roleRef.name"],
            ),
        ];
        for (check, object, expected) in table {
            assert_eq!(invalid_fields(check, object.clone()), expected, "{object}");
        }
    }

    #[test]
    fn a_service_account_may_omit_its_namespace_only_in_a_role_binding() {
        let binding_of = |kind: &str, namespace: Option<&str>| {
            let account = json!({"kind": "ServiceAccount", "name": "a", "namespace": namespace});
            let role = json!({"kind": "ClusterRole", "name": "reader"});
            json!({"kind": kind, "roleRef": role, "subjects": [account]})
        };
        assert_eq!(
            invalid_fields(binding, binding_of("RoleBinding", None)),
            [""; 0]
        );
        assert_eq!(
            invalid_fields(binding, binding_of("ClusterRoleBinding", Some("b"))),
            [""; 0]
        );
        let errors = invalid_fields(binding, binding_of("ClusterRoleBinding", None));
        assert_eq!(errors, ["subjects[0].namespace"]);
    }

    #[test]
    fn the_role_of_a_binding_is_immutable() {
        let current = json!({"roleRef": {"kind": "Role", "name": "a"}});
        let mut causes = Causes::default();
        binding_update(&current, &current, &mut causes);
        assert!(causes.is_empty());
        binding_update(
            &json!({"roleRef": {"kind": "Role", "name": "b"}}),
            &current,
            &mut causes,
        );
        assert_eq!(causes.iter().next().unwrap().field, "roleRef");
    }

    #[test]
    fn the_size_of_an_aggregation_rule_is_limited() {
        let selectors = vec![json!({"matchLabels": {"a": "b"}}); 1_000];
        let object = json!({"aggregationRule": {"clusterRoleSelectors": selectors}});
        assert_eq!(invalid_fields(role, object), ["aggregationRule"]);
    }
}
