//! Encodes objects for the store, and serves stored objects without parsing them.
//!
//! A stored value is a JSON object whose first member is `"metadata"`. The stored metadata has no resourceVersion,
//! because the resourceVersion is the revision of the commit, which is not known before the commit. When the object is
//! served, the revision is inserted at the start of the metadata.

use std::ops::Range;

use bytes::Bytes;
use kagero_store::Revision;
use memchr::memmem;
use serde_json::{Map, Value};

use crate::schema::cursor::{end_of_string, end_of_value};

/// The start of every stored value.
const STORED_PREFIX: &[u8] = br#"{"metadata":{"#;
/// The maximum number of bytes that inserting `"resourceVersion"` adds. A revision has at most 20 digits.
const REVISION_FIELD_BYTES_MAX: usize = 43;
/// Most objects are smaller, so their buffer need not grow. The store keeps a copy of the exact size.
const USUAL_OBJECT_BYTES: usize = 2_048;

/// Encodes an object for the store: metadata first, without its resourceVersion.
///
/// # Panics
/// If the object or its metadata is not a JSON object. Validation has already ruled out both cases.
pub fn encode(object: &Value) -> Bytes {
    let members = object.as_object().expect("an API object is a JSON object");
    let metadata = members.get("metadata").and_then(Value::as_object);
    let metadata = metadata.expect("an API object has metadata");
    let mut out = Vec::with_capacity(USUAL_OBJECT_BYTES);
    out.extend_from_slice(br#"{"metadata":"#);
    write_members(&mut out, metadata, Some("resourceVersion"), b'{');
    write_members(&mut out, members, Some("metadata"), b',');
    Bytes::from(out)
}

/// Writes all members other than `skipped_name`, and the closing brace. `opening` is the byte before the first member:
/// `{` starts a new object, and `,` continues an object that is already open. The comma is left out if there are no
/// members to write.
fn write_members(
    out: &mut Vec<u8>,
    members: &Map<String, Value>,
    skipped_name: Option<&str>,
    opening: u8,
) {
    let mut separator = opening;
    for (name, value) in members {
        if skipped_name == Some(name) {
            continue;
        }
        out.push(separator);
        separator = b',';
        write_text(out, name);
        out.push(b':');
        write_value(out, value);
    }
    // If there were no members, the opening brace has not been written yet.
    if separator == b'{' {
        out.push(b'{');
    }
    out.push(b'}');
}

/// Writes the same bytes as `serde_json`, which looks at each byte of a text on its own.
fn write_value(out: &mut Vec<u8>, value: &Value) {
    match value {
        Value::String(text) => write_text(out, text),
        Value::Object(members) => write_members(out, members, None, b'{'),
        Value::Array(items) if !items.is_empty() => {
            for (index, item) in items.iter().enumerate() {
                out.push(if index == 0 { b'[' } else { b',' });
                write_value(out, item);
            }
            out.push(b']');
        }
        _ => write_json(out, value),
    }
}

/// Whether any of eight bytes must be escaped (`hasless` of "Bit Twiddling Hacks").
fn needs_escape(bytes: [u8; 8]) -> bool {
    let repeated = |byte: u8| u64::from_ne_bytes([byte; 8]);
    let has_below =
        |word: u64, limit| word.wrapping_sub(repeated(limit)) & !word & repeated(0x80) != 0;
    let word = u64::from_ne_bytes(bytes);
    has_below(word, b' ')
        || has_below(word ^ repeated(b'"'), 1)
        || has_below(word ^ repeated(b'\\'), 1)
}

pub(crate) fn write_text(out: &mut Vec<u8>, text: &str) {
    let (chunks, rest) = text.as_bytes().as_chunks();
    if chunks.iter().any(|chunk| needs_escape(*chunk))
        || rest
            .iter()
            .any(|byte| matches!(byte, ..b' ' | b'"' | b'\\'))
    {
        return write_json(out, text);
    }
    out.push(b'"');
    out.extend_from_slice(text.as_bytes());
    out.push(b'"');
}

fn write_json<T: serde::Serialize + ?Sized>(out: &mut Vec<u8>, value: &T) {
    serde_json::to_writer(out, value).expect("writing JSON to memory cannot fail");
}

/// Whether `word` is in any name or text of a stored value. If it is not, the value need not be decoded to look for it.
/// The word must have no characters that JSON escapes.
pub(crate) fn mentions(value: &[u8], word: &str) -> bool {
    memmem::find(value, word.as_bytes()).is_some()
}

/// Finds the JSON at a path of names in a stored value, without decoding anything. The names must have no characters
/// that JSON escapes.
pub(crate) fn locate(value: &[u8], path: &[&str]) -> Option<Range<usize>> {
    let end_of = |start: usize| Some(end_of_value(value, start)).filter(|end| *end > start);
    let mut position = 0;
    for wanted in path {
        let mut separator = b'{';
        loop {
            value.get(position).filter(|byte| **byte == separator)?;
            let colon = end_of_string(value, position + 1)?;
            if value.get(position + 2..colon - 1)? == wanted.as_bytes() {
                position = colon + 1;
                break;
            }
            (position, separator) = (end_of(colon + 1)?, b',');
        }
    }
    Some(position..end_of(position)?)
}

/// Copies a stored value, with `part` in place of the JSON that [`locate`] found at `range`.
pub(crate) fn replace(value: &[u8], range: Range<usize>, part: &Value) -> Bytes {
    let mut out = Vec::with_capacity(range.start + USUAL_OBJECT_BYTES);
    out.extend_from_slice(&value[..range.start]);
    write_value(&mut out, part);
    out.extend_from_slice(&value[range.end..]);
    Bytes::from(out)
}

/// Copies a stored value without `managedFields`, and inserts that JSON. `None` if the object has no name.
pub(crate) fn with_owners(value: &[u8], owners: &[u8]) -> Option<Bytes> {
    // No member of the metadata sorts between these two.
    let at = locate(value, &["metadata", "name"])?.start - br#""name":"#.len();
    let parts: [&[u8]; 5] = [
        &value[..at],
        br#""managedFields":"#,
        owners,
        b",",
        &value[at..],
    ];
    Some(parts.concat().into())
}

/// Copies a stored value, and inserts `revision` as its resourceVersion.
pub fn with_revision(value: &Bytes, revision: Revision) -> Bytes {
    let mut out = Vec::with_capacity(value.len() + REVISION_FIELD_BYTES_MAX);
    write_with_revision(&mut out, value, revision);
    Bytes::from(out)
}

/// Like [`with_revision`], but appends the result to `out`, for example to a list response or a watch event.
///
/// # Panics
/// If the value was not made by [`encode`]. All values in the store are made by [`encode`].
pub fn write_with_revision(out: &mut Vec<u8>, value: &[u8], revision: Revision) {
    out.reserve(value.len() + REVISION_FIELD_BYTES_MAX);
    let rest_start = write_start(out, value, revision);
    out.extend_from_slice(&value[rest_start..]);
}

/// Appends only the start of the object, including the resourceVersion. Returns the position in `value` where the rest
/// of the object begins. The caller sends that rest itself, so a large value need not be copied.
///
/// # Panics
/// As [`write_with_revision`].
pub fn write_start(out: &mut Vec<u8>, value: &[u8], revision: Revision) -> usize {
    let rest = value
        .strip_prefix(STORED_PREFIX)
        .expect("a stored value starts with its metadata");
    out.extend_from_slice(STORED_PREFIX);
    out.extend_from_slice(br#""resourceVersion":""#);
    write_json(out, &revision);
    out.push(b'"');
    if rest.first() != Some(&b'}') {
        out.push(b',');
    }
    STORED_PREFIX.len()
}

/// Decodes a stored value and adds its resourceVersion. The result is the object that a client sees.
///
/// # Errors
/// If the bytes are not JSON, which means that they were not written by [`encode`].
pub fn decode(value: &[u8], revision: Revision) -> Result<Value, serde_json::Error> {
    let mut object: Value = serde_json::from_slice(value)?;
    if let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut) {
        metadata.insert("resourceVersion".into(), revision.to_string().into());
    }
    Ok(object)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    #[test]
    fn metadata_comes_first_and_has_no_resource_version() {
        let object = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a", "resourceVersion": "7"}});
        let value = encode(&object);
        assert_eq!(
            &value[..],
            br#"{"metadata":{"name":"a"},"apiVersion":"v1","kind":"Pod"}"#
        );
        assert_eq!(
            &with_revision(&value, 12)[..],
            br#"{"metadata":{"resourceVersion":"12","name":"a"},"apiVersion":"v1","kind":"Pod"}"#
        );
    }

    #[test]
    fn the_revision_is_inserted_into_empty_metadata() {
        let value = encode(&json!({"metadata": {}}));
        assert_eq!(&value[..], br#"{"metadata":{}}"#);
        assert_eq!(
            &with_revision(&value, 1)[..],
            br#"{"metadata":{"resourceVersion":"1"}}"#
        );
        let value = encode(&json!({"metadata": {"resourceVersion": "3"}}));
        assert_eq!(&value[..], br#"{"metadata":{}}"#);
    }

    fn json_value() -> impl Strategy<Value = Value> {
        let leaf = prop_oneof![
            Just(Value::Null),
            any::<bool>().prop_map(Value::from),
            any::<i64>().prop_map(Value::from),
            ".{0,12}".prop_map(Value::from),
        ];
        leaf.prop_recursive(4, 32, 6, |inner| {
            prop_oneof![
                prop::collection::vec(inner.clone(), 0..6).prop_map(Value::from),
                members(inner).prop_map(Value::from),
            ]
        })
    }

    fn members(value: impl Strategy<Value = Value>) -> impl Strategy<Value = Map<String, Value>> {
        prop::collection::btree_map(".{0,8}", value, 0..6).prop_map(|map| map.into_iter().collect())
    }

    proptest! {
        #[test]
        fn values_are_written_as_by_serde_json(value in json_value(), text in "a{0,40}[\\x00-~]a{0,40}") {
            let (value, mut out) = (json!([value, text]), Vec::new());
            write_value(&mut out, &value);
            prop_assert_eq!(out, value.to_string().into_bytes());
        }

        #[test]
        fn a_part_is_replaced_without_decoding(
            others in members(json_value()),
            old in json_value(),
            new in json_value(),
        ) {
            let mut object = json!({"metadata": {"status": {"the-member": 1}}, "spec": others, "status": others});
            let path = ["status", "the-member"];
            prop_assert_eq!(locate(&encode(&object), &path), None);
            object["status"]["the-member"] = old;
            let stored = encode(&object);
            let replaced = replace(&stored, locate(&stored, &path).unwrap(), &new);
            object["status"]["the-member"] = new;
            prop_assert_eq!(replaced, encode(&object));
        }

        #[test]
        fn a_served_object_equals_the_stored_object_plus_its_revision(
            mut object in members(json_value()),
            metadata in members(json_value()),
            revision in any::<u64>(),
        ) {
            object.insert("metadata".into(), metadata.into());
            let mut object = Value::from(object);
            let served = with_revision(&encode(&object), revision);
            object["metadata"]["resourceVersion"] = revision.to_string().into();
            let parsed: Value = serde_json::from_slice(&served).unwrap();
            prop_assert_eq!(&parsed, &object);
            prop_assert_eq!(decode(&encode(&object), revision).unwrap(), object);
            prop_assert!(served.len() <= encode(&parsed).len() + REVISION_FIELD_BYTES_MAX);
        }
    }
}
