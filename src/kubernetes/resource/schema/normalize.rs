//! Converts the values of an object to their normal form, which is the form that they have after Kubernetes has decoded
//! them into Go structs: empty values for nulls in lists and maps, quantities as canonical strings, times in UTC, and
//! canonical base64 on one line.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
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
            for item in items {
                normalize_element(item, shape.element());
            }
        }
        (shape, Value::Object(members)) => {
            for value in members.values_mut() {
                normalize_element(value, shape.element());
            }
        }
        _ => {}
    }
}

/// Normalises an item of a list or a value of a map. A null there keeps its place: a template writes it for an empty
/// password or argument.
fn normalize_element(value: &mut Value, shape: Shape) {
    if value.is_null() {
        *value = empty_value(shape);
    }
    normalize(value, shape);
}

/// The zero value of the Go type. Times and arbitrary JSON stay null.
fn empty_value(shape: Shape) -> Value {
    match shape {
        Shape::One(Leaf::String | Leaf::Bytes) => json!(""),
        Shape::One(Leaf::Bool) => json!(false),
        Shape::One(Leaf::Int32 | Leaf::Int64 | Leaf::Number | Leaf::IntOrString) => json!(0),
        Shape::One(Leaf::Quantity) => json!("0"),
        Shape::One(Leaf::Object(_)) | Shape::Map(_) | Shape::MapOfLists(_) => json!({}),
        Shape::List(_) => json!([]),
        Shape::One(_) => Value::Null,
    }
}

/// Removes line breaks, and clears the unused bits of the last character, because stricter decoders refuse them.
fn normalize_base64(text: &mut String) {
    text.retain(|c| c != '\n' && c != '\r');
    let last_group = text.len().saturating_sub(4);
    if let Some(Ok(bytes)) = text.get(last_group..).map(strict::decode_base64) {
        text.truncate(last_group);
        STANDARD.encode_string(bytes, text);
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
        (Leaf::Bytes, Value::String(text)) => normalize_base64(text),
        // Go clients fail on a whole list if one such time has another number of digits.
        (Leaf::MicroTime, Value::String(text)) => {
            if let Ok(time) = text.parse::<Timestamp>() {
                *text = format!("{time:.6}");
            }
        }
        (Leaf::Time, Value::String(text)) if !text.ends_with('Z') => {
            if let Ok(time) = text.parse::<Timestamp>() {
                *text = time.to_string();
            }
        }
        _ => {}
    }
}
