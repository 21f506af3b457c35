//! Decodes Kubernetes' protobuf bodies into JSON objects. The field names and types come from the schema table.
//!
//! Since version 1.32, kubectl uses only protobuf for the objects that it builds itself, e.g. in `kubectl create
//! deployment`. The body is an envelope: the prefix `k8s\0`, followed by a `runtime.Unknown` message. That message
//! contains the apiVersion, the kind and the encoded object.
//!
//! Kubernetes' Go encoder writes every field that is not a pointer, even if the field is not set. So a zero in one of
//! these fields means that the field is absent.
//!
//! Kagero has no protobuf encoder, because every client can read JSON. A `RawExtension` field must contain JSON. A
//! second envelope in such a field is not supported, because no client sends one.

mod json_schema;
mod wire;

use base64::Engine as _;
use serde_json::{Map, Value};

use super::document::{self, DocumentError};
use super::{Field, Leaf, Presence, Shape, Type};
use crate::custom::keywords;
use crate::limits::{Exceeded, Limit, SizeCounter, truncated};
use wire::{Reader, WireValue};

/// The start of every body.
const MAGIC: &[u8] = b"k8s\0";

/// The content type of these bodies.
pub const CONTENT_TYPE: &str = "application/vnd.kubernetes.protobuf";

/// Why a body cannot be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The body does not start with the prefix `k8s\0`.
    #[error("provided data does not appear to be a protobuf message, expected prefix {MAGIC:?}")]
    NoEnvelope,
    /// The envelope contains something other than plain protobuf.
    #[error("unsupported content in a protobuf envelope: {0}")]
    Unsupported(String),
    /// The schema table has no type for this kind.
    #[error("no kind {kind:?} is registered for version {api_version:?}")]
    UnknownKind {
        /// The apiVersion in the envelope.
        api_version: String,
        /// The kind in the envelope.
        kind: String,
    },
    /// The bytes do not match the type.
    #[error("protobuf: {reason} at byte {offset}")]
    Malformed {
        /// Position in the body.
        offset: usize,
        /// What is wrong.
        reason: &'static str,
    },
    /// The body exceeds one of the limits for a request.
    #[error(transparent)]
    LimitExceeded(#[from] Exceeded),
}

impl DecodeError {
    /// The HTTP status code that Kubernetes returns.
    pub fn code(&self) -> u16 {
        match self {
            Self::Unsupported(_) => 415,
            Self::LimitExceeded(_) => 413,
            _ => 400,
        }
    }

    fn limit_exceeded(limit: Limit) -> Self {
        let field = String::new();
        Self::LimitExceeded(Exceeded { field, limit })
    }

    /// Adds the field `name` to the front of the path in a `LimitExceeded` error. Other errors stay unchanged.
    fn within_field(mut self, name: &str) -> Self {
        if let Self::LimitExceeded(Exceeded { field, .. }) = &mut self {
            let dot = if field.is_empty() { "" } else { "." };
            *field = format!("{name}{dot}{field}");
        }
        self
    }
}

/// Decodes a protobuf body into a JSON object with apiVersion and kind.
pub fn decode(body: &[u8]) -> Result<Value, DecodeError> {
    let counter = SizeCounter::default();
    let mut reader = Reader::new(body, &counter);
    reader.skip_prefix(MAGIC).ok_or(DecodeError::NoEnvelope)?;
    let envelope = Envelope::read(reader)?;
    let (api_version, kind) = (envelope.api_version, envelope.kind);
    let Some(ty) = super::root(api_version, kind) else {
        return Err(DecodeError::UnknownKind {
            api_version: truncated(api_version),
            kind: truncated(kind),
        });
    };
    let mut object = Map::new();
    if let Some(raw) = envelope.raw {
        read_message(raw, ty, 0, &mut object)?;
    }
    object.insert("apiVersion".to_owned(), Value::from(api_version));
    object.insert("kind".to_owned(), Value::from(kind));
    let object = Value::Object(object);
    document::check(&object)?;
    Ok(object)
}

/// The relevant parts of `runtime.Unknown`.
#[derive(Default)]
struct Envelope<'a> {
    api_version: &'a str,
    kind: &'a str,
    /// The encoded object.
    raw: Option<Reader<'a>>,
}

impl<'a> Envelope<'a> {
    fn read(mut reader: Reader<'a>) -> Result<Self, DecodeError> {
        let mut envelope = Self::default();
        while let Some((tag, wire_value)) = reader.next_field()? {
            match tag {
                1 => envelope.read_type_meta(wire_value.message()?)?,
                2 => envelope.raw = Some(wire_value.message()?),
                3 => check_content_header(wire_value.message()?.text()?, "")?,
                4 => check_content_header(wire_value.message()?.text()?, CONTENT_TYPE)?,
                _ => {}
            }
        }
        Ok(envelope)
    }

    fn read_type_meta(&mut self, mut reader: Reader<'a>) -> Result<(), DecodeError> {
        while let Some((tag, wire_value)) = reader.next_field()? {
            match tag {
                1 => self.api_version = wire_value.message()?.text()?,
                2 => self.kind = wire_value.message()?.text()?,
                _ => {}
            }
        }
        Ok(())
    }
}

/// Checks that the envelope's content encoding (tag 3) or content type (tag 4) is either empty or equal to `expected`.
fn check_content_header(actual: &str, expected: &str) -> Result<(), DecodeError> {
    if actual.is_empty() || actual == expected {
        return Ok(());
    }
    Err(DecodeError::Unsupported(truncated(actual)))
}

/// Reads a message's fields into `object`. `outer_tag` is 0 if the reader holds the message of `ty` itself. Otherwise
/// the reader holds an embedded message. In JSON, the fields of such a message belong directly to `object` (see
/// [`Field::outer_tag`]).
fn read_message(
    mut reader: Reader<'_>,
    ty: &Type,
    outer_tag: u16,
    object: &mut Map<String, Value>,
) -> Result<(), DecodeError> {
    while let Some((tag, wire_value)) = reader.next_field()? {
        let has_tag = |field: &&Field| field.outer_tag == outer_tag && u32::from(field.tag) == tag;
        if let Some(field) = ty.fields().iter().find(has_tag) {
            read_field(wire_value, field, object)
                .map_err(|error| error.within_field(field.name))?;
            continue;
        }
        // The tag may belong to an embedded message, which contains fields of `ty` directly or one level deeper.
        // `Field::outer_tag` has one byte for each level of embedding.
        let embedded_tag = (u32::from(outer_tag) << 8) + tag;
        let is_in_embedded_message = |field: &Field| {
            let field_outer_tag = u32::from(field.outer_tag);
            tag != 0 && (field_outer_tag == embedded_tag || field_outer_tag >> 8 == embedded_tag)
        };
        if ty.fields().iter().any(is_in_embedded_message) {
            read_message(wire_value.message()?, ty, embedded_tag as u16, object)?;
        }
    }
    Ok(())
}

fn read_field(
    wire_value: WireValue<'_>,
    field: &Field,
    object: &mut Map<String, Value>,
) -> Result<(), DecodeError> {
    let name = field.name;
    match field.shape {
        _ if keywords::holds_schema(field) => {
            object.insert(name.to_owned(), json_schema::read(&wire_value)?)
        }
        Shape::One(leaf) => {
            match read_leaf(wire_value, leaf)?.filter(|value| should_keep(field, leaf, value)) {
                Some(value) => object.insert(name.to_owned(), value),
                None => object.remove(name),
            }
        }
        Shape::List(leaf) => {
            let list = object
                .entry(name)
                .or_insert_with(|| Value::Array(Vec::new()));
            let Value::Array(list) = list else {
                unreachable!("a list field is always stored as an array");
            };
            read_elements(wire_value, leaf, list)?;
            return Ok(());
        }
        Shape::Map(_) | Shape::MapOfLists(_) => {
            let map = object
                .entry(name)
                .or_insert_with(|| Value::Object(Map::new()));
            let Value::Object(map) = map else {
                unreachable!("a map field is always stored as an object");
            };
            let (key, value) = read_map_entry(wire_value.message()?, field.shape.element())?;
            map.insert(key, value)
        }
    };
    Ok(())
}

/// Appends one element to `list`. A packed list of integers appends several elements at once.
fn read_elements(
    wire_value: WireValue<'_>,
    leaf: Leaf,
    list: &mut Vec<Value>,
) -> Result<(), DecodeError> {
    let is_integer = matches!(leaf, Leaf::Int32 | Leaf::Int64);
    if is_integer && let Ok(mut packed) = wire_value.message() {
        while !packed.is_empty() {
            list.push(read_leaf(packed.next_packed_varint()?, leaf)?.unwrap_or_default());
        }
        return Ok(());
    }
    list.push(read_leaf(wire_value, leaf)?.unwrap_or_default());
    Ok(())
}

/// Reads one entry of a map: a message with the key (tag 1) and the value (tag 2).
fn read_map_entry(mut reader: Reader<'_>, shape: Shape) -> Result<(String, Value), DecodeError> {
    let (mut key, mut value) = ("", None);
    while let Some((tag, wire_value)) = reader.next_field()? {
        match (tag, shape) {
            (1, _) => key = wire_value.message()?.text()?,
            (2, Shape::One(leaf)) => value = Some(read_leaf(wire_value, leaf)?.unwrap_or_default()),
            (2, _) => value = Some(read_wrapped_list(wire_value.message()?, shape.leaf())?),
            _ => {}
        }
    }
    // An entry without a value gets a zero value, which also counts towards the limit on the number of values.
    if value.is_none() {
        let count_result = reader.counter().count_value(0);
        count_result.map_err(DecodeError::limit_exceeded)?;
    }
    Ok((key.to_owned(), value.unwrap_or_else(|| zero_value(shape))))
}

/// Reads a message that contains only a list. A protobuf map cannot have lists as values, so Kubernetes wraps each list
/// in a message.
fn read_wrapped_list(mut reader: Reader<'_>, leaf: Leaf) -> Result<Value, DecodeError> {
    let mut items = Vec::new();
    while let Some((tag, wire_value)) = reader.next_field()? {
        if tag == 1 {
            read_elements(wire_value, leaf, &mut items)?;
        }
    }
    Ok(Value::Array(items))
}

/// The default value for a map entry that has only a key.
fn zero_value(shape: Shape) -> Value {
    match shape {
        Shape::One(Leaf::String | Leaf::Bytes) => Value::String(String::new()),
        Shape::One(Leaf::Quantity) => Value::String("0".to_owned()),
        Shape::List(_) => Value::Array(Vec::new()),
        _ => Value::Null,
    }
}

/// Reads a single value; `None` for a time that is not set.
fn read_leaf(wire_value: WireValue<'_>, leaf: Leaf) -> Result<Option<Value>, DecodeError> {
    wire_value.count_towards_limit()?;
    let value = match leaf {
        Leaf::String => Value::from(wire_value.message()?.text()?),
        Leaf::Bool => Value::from(wire_value.varint()? != 0),
        // Negative numbers have ten bytes on the wire, because Go converts them to 64 bits first.
        Leaf::Int32 => Value::from(wire_value.varint()? as i32),
        Leaf::Int64 => Value::from(wire_value.varint()? as i64),
        Leaf::Number => wire_value.double()?,
        Leaf::Bytes => {
            let bytes = wire_value.message()?.rest();
            Value::from(base64::engine::general_purpose::STANDARD.encode(bytes))
        }
        Leaf::Quantity => read_quantity(wire_value.message()?)?,
        Leaf::Time => return read_time(wire_value.message()?, "%Y-%m-%dT%H:%M:%SZ"),
        Leaf::MicroTime => return read_time(wire_value.message()?, "%Y-%m-%dT%H:%M:%S.%6fZ"),
        Leaf::IntOrString => read_int_or_string(wire_value.message()?)?,
        Leaf::Raw | Leaf::Fields => read_json(wire_value.message()?)?,
        Leaf::Object(id) => {
            let mut object = Map::new();
            read_message(wire_value.message()?, id.get(), 0, &mut object)?;
            Value::Object(object)
        }
    };
    Ok(Some(value))
}

/// Reads a `Quantity` message, which has the quantity as text (tag 1).
fn read_quantity(mut reader: Reader<'_>) -> Result<Value, DecodeError> {
    let mut quantity = "0";
    while let Some((tag, wire_value)) = reader.next_field()? {
        if tag == 1 {
            quantity = wire_value.message()?.text()?;
        }
    }
    Ok(Value::from(quantity))
}

fn read_time(mut reader: Reader<'_>, format: &str) -> Result<Option<Value>, DecodeError> {
    if reader.is_empty() {
        return Ok(None);
    }
    let start = reader.clone();
    let (mut seconds, mut nanos) = (0, 0);
    while let Some((tag, wire_value)) = reader.next_field()? {
        match tag {
            1 => seconds = wire_value.varint()? as i64,
            2 => nanos = wire_value.varint()? as i32,
            _ => {}
        }
    }
    let time =
        jiff::Timestamp::new(seconds, nanos).map_err(|_| start.malformed("a time out of range"))?;
    Ok(Some(Value::from(time.strftime(format).to_string())))
}

fn read_int_or_string(mut reader: Reader<'_>) -> Result<Value, DecodeError> {
    let (mut is_string, mut number, mut text) = (false, 0, "");
    while let Some((tag, wire_value)) = reader.next_field()? {
        match tag {
            1 => is_string = wire_value.varint()? == 1,
            2 => number = wire_value.varint()? as i32,
            3 => text = wire_value.message()?.text()?,
            _ => {}
        }
    }
    Ok(if is_string {
        Value::from(text)
    } else {
        Value::from(number)
    })
}

/// Reads a message that contains JSON text.
fn read_json(mut reader: Reader<'_>) -> Result<Value, DecodeError> {
    let mut json = Value::Null;
    while let Some((tag, wire_value)) = reader.next_field()? {
        if tag == 1 {
            let raw = wire_value.message()?;
            let parsed = document::from_json_part(raw.clone().rest(), raw.counter());
            json = match parsed {
                Ok(document) => document.value,
                Err(DocumentError::LimitExceeded(exceeded)) => return Err(exceeded.into()),
                Err(DocumentError::Malformed(_)) => {
                    return Err(raw.malformed("a raw extension that is not JSON"));
                }
            };
        }
    }
    Ok(json)
}

/// Whether a decoded value belongs in the JSON object. A zero value is kept only if its field is required or is a
/// pointer in Go.
fn should_keep(field: &Field, leaf: Leaf, value: &Value) -> bool {
    if field.presence != Presence::Optional {
        return true;
    }
    match value {
        Value::Null => false,
        Value::Bool(value) => *value,
        Value::Number(number) => number.as_f64() != Some(0.0),
        Value::String(text) => !(text.is_empty() || leaf == Leaf::Quantity && text == "0"),
        Value::Object(map) => !map.is_empty() || leaf == Leaf::Raw,
        Value::Array(_) => true,
    }
}

#[cfg(test)]
mod tests;
