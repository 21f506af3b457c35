//! Basic validation for the kinds that Kagero only keeps (stores) for other programs and rarely acts on. Fields that
//! the schema requires must be present. Fields that are immutable in Kubernetes are also immutable in Kagero. The
//! programs that use the objects may do further checks.

use serde_json::Value;

use super::Causes;
use super::fields::items_with_paths;
use crate::schema::json::{is_non_empty_list, non_empty_str};
use crate::schema::{self, Leaf, Presence, Shape, Type};

/// Adds an error for each required field that is absent or empty. The object's `metadata` and `status` are not checked.
pub(crate) fn check_required(object: &Value, causes: &mut Causes) {
    let string_field = |field: &str| object[field].as_str().unwrap_or_default();
    if let Some(schema_type) = schema::root(string_field("apiVersion"), string_field("kind")) {
        check_required_in(object, schema_type, "", causes);
    }
}

fn check_required_in(object: &Value, schema_type: &Type, path: &str, causes: &mut Causes) {
    let should_check = |name: &str| !path.is_empty() || !matches!(name, "metadata" | "status");
    for field in schema_type
        .fields()
        .iter()
        .filter(|field| should_check(field.name))
    {
        let (value, dot) = (&object[field.name], if path.is_empty() { "" } else { "." });
        let field_path = format!("{path}{dot}{}", field.name);
        if field.presence == Presence::Required && is_missing(value, field.shape) {
            causes.required(field_path, "");
            continue;
        }
        let Some(schema_type) = field.shape.object() else {
            continue;
        };
        match (field.shape, value) {
            (Shape::List(_), Value::Array(items)) => {
                for (index, item) in items.iter().enumerate() {
                    check_required_in(item, schema_type, &format!("{field_path}[{index}]"), causes);
                }
            }
            (Shape::Map(_), Value::Object(members)) => {
                for (key, member) in members {
                    check_required_in(member, schema_type, &format!("{field_path}[{key}]"), causes);
                }
            }
            (Shape::One(_), Value::Object(_)) => {
                check_required_in(value, schema_type, &field_path, causes);
            }
            _ => {}
        }
    }
}

/// Whether a required value is missing. Numbers and booleans are never missing, because they default to 0 and false.
fn is_missing(value: &Value, shape: Shape) -> bool {
    match shape {
        Shape::One(Leaf::Bool | Leaf::Int32 | Leaf::Int64 | Leaf::Number) => false,
        Shape::One(Leaf::String | Leaf::Bytes) => non_empty_str(value).is_none(),
        Shape::One(_) | Shape::Map(_) | Shape::MapOfLists(_) => value.is_null(),
        Shape::List(_) => !is_non_empty_list(value),
    }
}

/// Adds an error for each of `fields` that has changed. Nested fields are written with dots, such as `spec.driver`.
pub(crate) fn check_immutable(new: &Value, current: &Value, fields: &[&str], causes: &mut Causes) {
    for field in fields {
        let value_in = |object| {
            field
                .split('.')
                .fold(object, |value: &Value, key| &value[key])
                .clone()
        };
        let new_value = value_in(new);
        if new_value != value_in(current) {
            causes.invalid(*field, &new_value, "field is immutable");
        }
    }
}

/// Validates a `resource.k8s.io/v1 ResourceClaim`.
pub(crate) fn resource_claim(object: &Value, causes: &mut Causes) {
    check_required(object, causes);
    check_device_requests(&object["spec"], "spec", causes);
}

/// Validates a `resource.k8s.io/v1 ResourceClaimTemplate`.
pub(crate) fn resource_claim_template(object: &Value, causes: &mut Causes) {
    check_required(object, causes);
    check_device_requests(&object["spec"]["spec"], "spec.spec", causes);
}

/// Checks that each device request has either `exactly` (one device class) or `firstAvailable` (a list of
/// alternatives).
fn check_device_requests(spec: &Value, path: &str, causes: &mut Causes) {
    for (path, request) in
        items_with_paths(&spec["devices"], &format!("{path}.devices"), "requests")
    {
        match (
            request["exactly"].is_null(),
            is_non_empty_list(&request["firstAvailable"]),
        ) {
            (true, false) => {
                let detail = "one of `exactly` or `firstAvailable` is required";
                causes.required(path, detail);
            }
            (false, true) => {
                let detail = "exactly one of `exactly` or `firstAvailable` is required, but multiple fields are set";
                causes.invalid(path, request, detail);
            }
            _ => {}
        }
    }
}

/// Validates a `resource.k8s.io/v1 ResourceSlice`.
pub(crate) fn resource_slice(object: &Value, causes: &mut Causes) {
    const NODE_FIELDS: [&str; 4] = [
        "nodeName",
        "nodeSelector",
        "allNodes",
        "perDeviceNodeSelection",
    ];
    check_required(object, causes);
    let spec = &object["spec"];
    let present_fields = NODE_FIELDS
        .iter()
        .filter(|field| !spec[**field].is_null() && spec[**field] != false);
    if present_fields.count() != 1 {
        let detail = "exactly one of `nodeName`, `nodeSelector`, `allNodes`, `perDeviceNodeSelection` is required";
        causes.required("spec", detail);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn invalid_fields(check: fn(&Value, &mut Causes), object: &Value) -> Vec<String> {
        let mut causes = Causes::default();
        check(object, &mut causes);
        causes.iter().map(|cause| cause.field.clone()).collect()
    }

    #[test]
    fn missing_required_field_is_named_by_its_path() {
        let flow_schema = json!({
            "apiVersion": "flowcontrol.apiserver.k8s.io/v1", "kind": "FlowSchema",
            "spec": {"priorityLevelConfiguration": {}, "rules": [{"subjects": [{"kind": "User", "user": {"name": ""}}]}]},
        });
        let missing_fields = [
            "spec.priorityLevelConfiguration.name",
            "spec.rules[0].subjects[0].user.name",
        ];
        assert_eq!(invalid_fields(check_required, &flow_schema), missing_fields);
    }

    #[test]
    fn a_device_request_needs_either_exactly_or_first_available() {
        let class = json!({"name": "a", "deviceClassName": "gpu"});
        let errors_of = |request: Value| {
            let spec = json!({"devices": {"requests": [request]}});
            invalid_fields(
                resource_claim,
                &json!({"apiVersion": "resource.k8s.io/v1", "kind": "ResourceClaim", "spec": spec}),
            )
        };
        assert_eq!(errors_of(json!({"name": "r", "exactly": class})), [""; 0]);
        assert_eq!(
            errors_of(json!({"name": "r", "firstAvailable": [class]})),
            [""; 0]
        );
        let path = ["spec.devices.requests[0]"];
        assert_eq!(errors_of(json!({"name": "r"})), path);
        assert_eq!(
            errors_of(json!({"name": "r", "exactly": class, "firstAvailable": [class]})),
            path
        );
    }
}
