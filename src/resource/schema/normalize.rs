//! Converts the values of an object to their normal form, which is the form that they have after Kubernetes has decoded
//! them into Go structs: no nulls in lists and maps, quantities as canonical strings, times in UTC, and base64 on one
//! line.

use jiff::Timestamp;
use serde_json::{Value, json};

use super::json::remove;
use super::prune::prune;
use super::quantity::Quantity;
use super::strict::{self, Problem};
use super::{Leaf, Shape, Type};

/// Normalises the metadata of an object that has no built-in schema, such as a custom object. Also removes
/// `managedFields` and `selfLink`. Returns the problems that strict validation found in the metadata.
pub(crate) fn normalize_metadata(metadata: &mut Value) -> Vec<Problem> {
    if metadata.is_null() {
        *metadata = json!({});
    }
    let ty = super::metadata();
    let problems = strict::check_metadata(metadata);
    normalize_fields(metadata, ty);
    prune(metadata, ty);
    remove(metadata, "managedFields");
    remove(metadata, "selfLink");
    problems
}

/// Converts `value` and the values inside it to their normal form. `prune` later removes the values that mean the same
/// as an absent field.
fn normalize(value: &mut Value, shape: Shape) {
    match (shape, value) {
        (Shape::One(leaf), value) => normalize_leaf(value, leaf),
        (shape, Value::Array(items)) => {
            items.retain(|item| !item.is_null());
            for item in items {
                normalize(item, shape.element());
            }
        }
        (shape, Value::Object(members)) => {
            members.retain(|_, value| !value.is_null());
            for (_, value) in members.iter_mut() {
                normalize(value, shape.element());
            }
        }
        _ => {}
    }
}

/// Converts the fields of an object to their normal form. Fields that `ty` does not have stay unchanged.
pub(crate) fn normalize_fields(object: &mut Value, ty: &Type) {
    for (name, value) in object.as_object_mut().into_iter().flatten() {
        if let Some(field) = ty.field(name) {
            normalize(value, field.shape);
        }
    }
}

fn normalize_leaf(value: &mut Value, leaf: Leaf) {
    match (leaf, value) {
        (Leaf::Object(id), value) => normalize_fields(value, id.get()),
        (Leaf::Quantity, value @ (Value::Number(_) | Value::String(_))) => {
            let text = value
                .as_str()
                .map_or_else(|| value.to_string(), str::to_owned);
            *value = Quantity::canonical(&text).unwrap_or(text).into();
        }
        (Leaf::Bytes, Value::String(text)) => text.retain(|c| c != '\n' && c != '\r'),
        (Leaf::Time | Leaf::MicroTime, Value::String(text)) if !text.ends_with('Z') => {
            if let Ok(time) = text.parse::<Timestamp>() {
                *text = time.to_string();
            }
        }
        _ => {}
    }
}
