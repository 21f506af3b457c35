//! Removes unknown and empty fields from an object, in the same way as Kubernetes.
//!
//! Kubernetes decodes every object into Go structs and encodes it again. This drops unknown fields and nulls. It also
//! drops zero values in optional fields that are not pointers. Clients rely on this behaviour when they compare the
//! object that they sent with the object that they read back. Strict validation runs before pruning, and reports the
//! unknown fields.

use serde_json::Value;

use super::{Field, Leaf, Presence, Shape, Type};
use crate::custom::keywords;

/// Removes unknown fields, nulls, and zero values that mean the same as an absent field. Values of a wrong type are
/// left as they are.
///
/// An empty object that is a struct in Go, such as `resources: {}`, is not removed, because Go keeps it too.
pub fn prune(object: &mut Value, ty: &Type) {
    let Value::Object(map) = object else { return };
    map.retain(|name, value| match ty.field(name) {
        Some(field) => {
            if keywords::holds_schema(field) {
                keywords::prune(value, keywords::SCHEMA);
            }
            prune_nested(value, field.shape);
            differs_from_absent(field, value)
        }
        None => false,
    });
}

/// Prunes `value` if it is an object, or prunes the objects in it if it is a list or a map.
fn prune_nested(value: &mut Value, shape: Shape) {
    if shape.object().is_none() {
        return;
    }
    match (shape, value) {
        (Shape::One(Leaf::Object(id)), value) => prune(value, id.get()),
        (_, Value::Array(items)) => items
            .iter_mut()
            .for_each(|item| prune_nested(item, shape.element())),
        (_, Value::Object(map)) => map
            .values_mut()
            .for_each(|item| prune_nested(item, shape.element())),
        _ => {}
    }
}

fn differs_from_absent(field: &Field, value: &Value) -> bool {
    if value.is_null() {
        return false;
    }
    if field.presence != Presence::Optional {
        return true;
    }
    match (field.shape, value) {
        (Shape::List(_), Value::Array(items)) => !items.is_empty(),
        (Shape::Map(_) | Shape::MapOfLists(_), Value::Object(map)) => !map.is_empty(),
        (Shape::One(Leaf::String | Leaf::Bytes), Value::String(text)) => !text.is_empty(),
        (Shape::One(Leaf::Bool), Value::Bool(value)) => *value,
        (Shape::One(Leaf::Int32 | Leaf::Int64 | Leaf::Number), Value::Number(number)) => {
            number.as_f64() != Some(0.0)
        }
        _ => true,
    }
}

/// The zero value of a type, as Go encodes it. Required fields are 0, false or "". A field that holds an object has
/// the zero value of that object's type. Pointer fields are absent.
pub fn zero_value(ty: &Type) -> Value {
    let fields = ty.fields().iter().filter_map(|field| {
        let value = match (field.presence, field.shape) {
            (Presence::Pointer, _) => return None,
            (_, Shape::One(Leaf::Object(id))) => zero_value(id.get()),
            (Presence::Required, Shape::One(Leaf::Int32 | Leaf::Int64)) => 0.into(),
            (Presence::Required, Shape::One(Leaf::Bool)) => false.into(),
            (Presence::Required, Shape::One(Leaf::String)) => "".into(),
            _ => return None,
        };
        Some((field.name.to_owned(), value))
    });
    Value::Object(fields.collect())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::schema;

    #[test]
    fn empty_and_unknown_fields_are_dropped() {
        let mut pod = json!({
            "apiVersion": "v1", "kind": "Pod", "extra": {"a": 1},
            "metadata": {"name": "p", "creationTimestamp": null, "labels": {}, "finalizers": [], "annotations": {"k": ""}},
            "spec": {"hostNetwork": false, "terminationGracePeriodSeconds": 0, "nodeName": "",
                "automountServiceAccountToken": false,
                "containers": [{"name": "", "image": "i", "resources": {}, "env": [], "args": [""], "imag": "x",
                    "resizePolicy": null, "ports": [{"containerPort": 0, "hostPort": 0}]}],
                "volumes": [{"name": "v", "emptyDir": {}}]},
            "status": {}});
        prune(&mut pod, schema::root("v1", "Pod").unwrap());
        let expected = json!({
            "apiVersion": "v1", "kind": "Pod",
            "metadata": {"name": "p", "annotations": {"k": ""}},
            "spec": {"terminationGracePeriodSeconds": 0, "automountServiceAccountToken": false,
                "containers": [{"name": "", "image": "i", "resources": {}, "args": [""], "ports": [{"containerPort": 0}]}],
                "volumes": [{"name": "v", "emptyDir": {}}]},
            "status": {}});
        assert_eq!(pod, expected);
        let pruned_once = pod.clone();
        prune(&mut pod, schema::root("v1", "Pod").unwrap());
        assert_eq!(pod, pruned_once);
    }

    #[test]
    fn the_zero_value_has_only_required_fields_and_nested_objects() {
        let zero_status = |api_version, kind| {
            let status_field = schema::root(api_version, kind).unwrap().field("status");
            zero_value(status_field.unwrap().shape.object().unwrap())
        };
        assert_eq!(zero_status("apps/v1", "Deployment"), json!({}));
        assert_eq!(zero_status("apps/v1", "ReplicaSet"), json!({"replicas": 0}));
        assert_eq!(
            zero_status("networking.k8s.io/v1", "Ingress"),
            json!({"loadBalancer": {}})
        );
    }

    #[test]
    fn raw_extensions_and_wrong_types_are_left_alone() {
        let mut revision =
            json!({"revision": 0, "data": {"spec": {"x": null, "y": []}}, "metadata": []});
        let expected = revision.clone();
        prune(
            &mut revision,
            schema::root("apps/v1", "ControllerRevision").unwrap(),
        );
        assert_eq!(revision, expected);
    }
}
