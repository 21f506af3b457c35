//! Writes the `managedFields` of a new object, whose creator owns all of its fields.
//!
//! [`Managers::update`](super::Managers::update) can do that for an object that did not exist. But this
//! takes one pass, without a copy of the object or a tree of its fields, because each create needs it.

use serde_json::{Map, Value};

use super::compare::has_parts;
use super::managers::SERVER_FIELDS;
use super::{ValueType, Writer};
use crate::limits::KEY_BYTES_MAX;
use crate::plan::codec::write_text;
use crate::request::time;

/// Enough for most objects.
const USUAL_BYTES: usize = 1_024;

/// The JSON of `managedFields`; `None` if there is no field to own. The members in `unowned`, such as `status`, are
/// left out.
pub(crate) fn creator_json(
    object: &Value,
    unowned: &[&str],
    value_type: ValueType<'_>,
    writer: Writer<'_>,
) -> Option<Vec<u8>> {
    let mut out = Vec::with_capacity(USUAL_BYTES);
    out.extend_from_slice(br#"[{"apiVersion":"#);
    put_text(&mut out, "", writer.api_version);
    out.extend_from_slice(br#","fieldsType":"FieldsV1","fieldsV1":"#);
    let has_fields = put_set(&mut out, false, |out| {
        for (name, value) in object.as_object().into_iter().flatten() {
            let member_type = value_type.member(name);
            match (name.as_str(), value) {
                ("metadata", Value::Object(members)) => put_child(out, "f:", name, |out| {
                    put_set(out, false, |out| {
                        put_members(out, members, &SERVER_FIELDS, member_type, false);
                    })
                }),
                ("apiVersion" | "kind", _) => {}
                (name, _) if unowned.contains(&name) => {}
                _ => put_child(out, "f:", name, |out| {
                    let zero = value_type.zero_members().find(|(other, _)| other == name);
                    put_value(out, value, zero.map(|(_, zero)| zero), member_type)
                }),
            }
        }
    });
    out.extend_from_slice(br#","manager":"#);
    put_text(&mut out, "", writer.manager);
    out.extend_from_slice(br#","operation":"Update","time":"#);
    put_text(&mut out, "", &time::text(writer.now));
    out.extend_from_slice(b"}]");
    has_fields.then_some(out)
}

/// Writes the fields of a value, and returns whether there are any. `zero` is what an empty object has in this place.
fn put_value(
    out: &mut Vec<u8>,
    value: &Value,
    zero: Option<Value>,
    value_type: ValueType<'_>,
) -> bool {
    let is_new = zero.is_none();
    let has_children = put_set(out, is_new, |out| match value {
        Value::Object(members) if !value_type.is_atomic() => {
            put_members(out, members, &[], value_type, is_new);
        }
        Value::Array(items) => put_items(out, items, value_type),
        _ => {}
    });
    has_children || zero.is_none_or(|zero| *value != zero && !has_parts(value, value_type))
}

/// Writes the members of an object. If the object itself is new, so are the zero values that it lacks.
fn put_members(
    out: &mut Vec<u8>,
    members: &Map<String, Value>,
    unowned: &[&str],
    value_type: ValueType<'_>,
    is_new: bool,
) {
    let mut put = |name: &str, value: &Value, zero: Option<Value>| {
        if !unowned.contains(&name) {
            put_child(out, "f:", name, |out| {
                put_value(out, value, zero, value_type.member(name))
            });
        }
    };
    let mut zeros = value_type.zero_members().peekable();
    for (name, value) in members {
        while let Some((absent, zero)) = zeros.next_if(|(other, _)| *other < name.as_str()) {
            if is_new {
                put(absent, &zero, None);
            }
        }
        let zero = zeros.next_if(|(other, _)| other == name);
        put(name, value, zero.filter(|_| !is_new).map(|(_, zero)| zero));
    }
    for (absent, zero) in zeros.filter(|_| is_new) {
        put(absent, &zero, None);
    }
}

/// Writes the items of a list, unless it is atomic. Items with the same key count as one field.
fn put_items(out: &mut Vec<u8>, items: &[Value], value_type: ValueType<'_>) {
    let with_step = |item| Some((value_type.item_step(item)?, item));
    let mut items: Vec<_> = items.iter().map_while(with_step).collect();
    items.sort_unstable_by(|one, other| one.0.cmp(&other.0));
    for equals in items.chunk_by(|one, other| one.0 == other.0) {
        let item = match equals {
            [(_, single)] => *single,
            _ => &Value::Null,
        };
        put_child(out, "", &equals[0].0, |out| {
            put_value(out, item, None, value_type.item())
        });
    }
}

/// Writes braces around the children, and returns whether there are any.
fn put_set(
    out: &mut Vec<u8>,
    includes_self: bool,
    put_children: impl FnOnce(&mut Vec<u8>),
) -> bool {
    out.push(b'{');
    let start = out.len();
    if includes_self {
        out.extend_from_slice(br#"".":{},"#);
    }
    let children_start = out.len();
    put_children(out);
    let has_children = out.len() > children_start;
    // A set without children needs no dot, and the last child no comma.
    out.truncate(if has_children { out.len() - 1 } else { start });
    out.push(b'}');
    has_children
}

/// Writes a step, its fields and a comma; nothing if `put_fields` finds no field.
fn put_child(
    out: &mut Vec<u8>,
    prefix: &str,
    name: &str,
    put_fields: impl FnOnce(&mut Vec<u8>) -> bool,
) {
    let start = out.len();
    put_text(out, prefix, name);
    out.push(b':');
    if prefix.len() + name.len() <= KEY_BYTES_MAX && put_fields(out) {
        out.push(b',');
    } else {
        out.truncate(start);
    }
}

/// Writes both parts as one string. `prefix` needs no escapes.
fn put_text(out: &mut Vec<u8>, prefix: &str, text: &str) {
    // The text's opening quote and the prefix change places.
    let start = out.len();
    out.extend_from_slice(prefix.as_bytes());
    write_text(out, text);
    out[start] = b'"';
    out[start + 1..=start + prefix.len()].copy_from_slice(prefix.as_bytes());
}
