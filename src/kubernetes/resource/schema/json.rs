//! Small helpers for JSON objects, used throughout the write path.
//!
//! The helpers rely on two behaviours of serde_json. Reading `value[key]` gives null if the key is missing. Assigning
//! to `value[key]` turns `value` into an object if `value` is null.

use std::hash::{DefaultHasher, Hasher};
use std::io;

use serde::Serialize;
use serde_json::{Map, Value, json};

/// Estimated fixed memory of each map in a JSON tree, in bytes. Even the smallest map allocates space for eleven
/// fields.
const MAP_BYTES: usize = 640;

/// Returns `value[key]`. If that member is missing or null, first sets it to an empty object.
///
/// # Panics
/// If `value` is neither an object nor null. Callers must check the type first.
pub fn ensure_object<'a>(value: &'a mut Value, key: &str) -> &'a mut Value {
    let member = &mut value[key];
    if member.is_null() {
        *member = json!({});
    }
    member
}

/// Sets `value[key]` to `default` if that member is missing, null or "".
pub(crate) fn set_default(value: &mut Value, key: &str, default: impl Into<Value>) {
    let member = &value[key];
    if member.is_null() || member == "" {
        value[key] = default.into();
    }
}

/// Removes the member `key`. Does nothing if `value` is not an object.
pub(crate) fn remove(value: &mut Value, key: &str) {
    if let Some(members) = value.as_object_mut() {
        members.remove(key);
    }
}

/// Copies `from[key]` to `value[key]`. If `from` has no such member, removes the member from `value`.
pub(crate) fn copy_field(value: &mut Value, from: &Value, key: &str) {
    if from[key].is_null() {
        remove(value, key);
    } else {
        value[key] = from[key].clone();
    }
}

/// The value at a path of names with dots between them, or null. The path "" is `value` itself.
pub(crate) fn value_at<'a>(mut value: &'a Value, mut path: &str) -> &'a Value {
    while !path.is_empty() && !value.is_null() {
        value = &value[take_name(&mut path, b'.')];
    }
    value
}

/// Like `Value::pointer`, which allocates for each name. The pointer must have no escapes and no indexes.
pub(crate) fn find<'a>(mut value: &'a Value, pointer: &str) -> Option<&'a Value> {
    let mut path = pointer.strip_prefix('/')?;
    while !path.is_empty() {
        value = value.get(take_name(&mut path, b'/'))?;
    }
    Some(value)
}

/// Like [`find`], for changing the value.
pub(crate) fn find_mut<'a>(mut value: &'a mut Value, pointer: &str) -> Option<&'a mut Value> {
    let mut path = pointer.strip_prefix('/')?;
    while !path.is_empty() {
        value = value.get_mut(take_name(&mut path, b'/'))?;
    }
    Some(value)
}

/// Removes the first name from `path`. For short texts this is much faster than `str::split`.
fn take_name<'a>(path: &mut &'a str, separator: u8) -> &'a str {
    let end = path.bytes().position(|byte| byte == separator);
    let (name, rest) = end.map_or((*path, ""), |end| (&path[..end], &path[end + 1..]));
    *path = rest;
    name
}

/// An object with these members. Unlike `json!`, it does not copy them.
pub(crate) fn object_of<const N: usize>(members: [(&str, Value); N]) -> Value {
    let mut object = Map::new();
    for (name, value) in members {
        object.insert(name.to_owned(), value);
    }
    object.into()
}

/// The items of a list; none if the value is not a list.
pub fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// Iterates mutably over the items of the list at `key`; empty if the list is missing.
pub fn items_mut<'a>(value: &'a mut Value, key: &str) -> std::slice::IterMut<'a, Value> {
    match value.get_mut(key).and_then(Value::as_array_mut) {
        Some(items) => items.iter_mut(),
        None => [].iter_mut(),
    }
}

/// Whether the value is a list with at least one item.
pub(crate) fn is_non_empty_list(list: &Value) -> bool {
    list.as_array().is_some_and(|list| !list.is_empty())
}

/// The value as a string. Returns `None` if the value is "" or is not a string.
pub(crate) fn non_empty_str(value: &Value) -> Option<&str> {
    value.as_str().filter(|text| !text.is_empty())
}

/// Hashes the JSON form of a value, without building a string.
pub(crate) fn hash(value: &impl Serialize, hasher: &mut DefaultHasher) {
    let result = serde_json::to_writer(HashWriter(hasher), value);
    result.expect("the value can be serialised as JSON, and writing to a hasher cannot fail");
}

/// A writer that feeds all bytes into a hasher.
struct HashWriter<'a>(&'a mut DefaultHasher);

impl io::Write for HashWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Estimated memory of a JSON tree, in bytes.
pub fn memory_bytes(value: &Value) -> usize {
    let content_bytes: usize = match value {
        Value::String(text) => text.len(),
        Value::Array(items) => items.iter().map(memory_bytes).sum(),
        Value::Object(map) => {
            let fields = map.iter();
            let fields = fields.map(|(name, value)| name.len() + memory_bytes(value));
            MAP_BYTES + fields.sum::<usize>()
        }
        _ => 0,
    };
    size_of::<Value>() + content_bytes
}

/// A lower bound for the size of the value as JSON, in bytes. It is cheap to compute, so a caller can reject an
/// oversized value early.
pub(crate) fn min_encoded_bytes(value: &Value) -> usize {
    // The extra bytes are punctuation: 1 for the separator after an item, 2 for the quotes of a string, and 4 for a
    // key's quotes, colon and separator. Escape sequences in strings are not counted.
    let items_bytes = |items: &[Value]| items.iter().map(|item| min_encoded_bytes(item) + 1).sum();
    match value {
        Value::String(text) => text.len() + 2,
        Value::Array(items) => items_bytes(items),
        Value::Object(map) => {
            let entry_bytes =
                |(key, value): (&String, &Value)| key.len() + 4 + min_encoded_bytes(value);
            map.iter().map(entry_bytes).sum()
        }
        _ => 1,
    }
}

/// Converts `2.0` to `2`, as Kubernetes writes it. Other values stay as they are.
pub(crate) fn without_zero_fraction(value: &Value) -> Value {
    let is_whole =
        |number: &f64| value.is_f64() && number.fract() == 0.0 && number.abs() < i64::MAX as f64;
    let whole_number = value.as_f64().filter(is_whole);
    whole_number.map_or_else(|| value.clone(), |number| (number as i64).into())
}
