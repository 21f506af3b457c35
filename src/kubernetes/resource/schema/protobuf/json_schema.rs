//! Decodes the schema in a CustomResourceDefinition, whose fields `custom/keywords.rs` lists.

use serde_json::{Map, Value};

use super::wire::{Reader, WireValue};
use super::{DecodeError, read_json};
use crate::custom::keywords::{AS_OTHER, AS_SCHEMA, Count, Keyword, Kind, SCHEMA};
use crate::limits::DEPTH_MAX;
use crate::schema::json::without_zero_fraction;

/// Reads a schema.
pub(super) fn read(wire_value: &WireValue<'_>) -> Result<Value, DecodeError> {
    read_value(wire_value, Kind::Schema, 0)
}

/// `depth` is the number of enclosing objects. It is limited, because a schema may contain schemas without end.
fn read_value(wire_value: &WireValue<'_>, kind: Kind, depth: usize) -> Result<Value, DecodeError> {
    Ok(match kind {
        Kind::Text | Kind::OptionalText => wire_value.message()?.text()?.into(),
        Kind::Flag | Kind::OptionalFlag => (wire_value.varint()? != 0).into(),
        Kind::Integer => (wire_value.varint()? as i64).into(),
        Kind::Number => without_zero_fraction(&wire_value.double()?),
        Kind::Json => read_json(wire_value.message()?)?,
        Kind::Object(keywords) => read_object(wire_value.message()?, keywords, depth + 1)?.into(),
        Kind::Schema => read_object(wire_value.message()?, SCHEMA, depth + 1)?.into(),
        Kind::SchemaOr(forms) => {
            let mut forms = read_object(wire_value.message()?, forms, depth)?;
            forms
                .remove(AS_SCHEMA)
                .or_else(|| forms.remove(AS_OTHER))
                .unwrap_or_default()
        }
    })
}

fn read_object(
    mut reader: Reader<'_>,
    keywords: &[Keyword],
    depth: usize,
) -> Result<Map<String, Value>, DecodeError> {
    let counter = reader.counter();
    let count_value = || counter.count_value(0).map_err(DecodeError::limit_exceeded);
    if depth > DEPTH_MAX {
        return Err(reader.malformed("a schema that is nested too deeply"));
    }
    let mut object = Map::new();
    while let Some((tag, wire_value)) = reader.next_field()? {
        let Some(keyword @ &Keyword(name, _, count, kind)) =
            keywords.iter().find(|keyword| keyword.1 == tag)
        else {
            continue;
        };
        match count {
            Count::One => {
                let value = read_value(&wire_value, kind, depth)?;
                // Go sends a dozen empty values with each schema. They do not count towards the limit on values.
                if !keyword.is_set(&value) {
                    continue;
                }
                object.insert(name.to_owned(), value);
            }
            Count::List => {
                let item = read_value(&wire_value, kind, depth)?;
                let list = object
                    .entry(name)
                    .or_insert_with(|| Value::Array(Vec::new()));
                list.as_array_mut()
                    .expect("a list is always stored as an array")
                    .push(item);
            }
            Count::Map => {
                let (key, value) = read_entry(wire_value.message()?, kind, depth)?;
                object.entry(name).or_insert(Value::Null)[key] = value;
            }
        }
        count_value()?;
    }
    Ok(object)
}

/// Reads one entry of a map: a message with the key (tag 1) and the value (tag 2).
fn read_entry(
    mut reader: Reader<'_>,
    kind: Kind,
    depth: usize,
) -> Result<(&str, Value), DecodeError> {
    let (mut key, mut value) = ("", Value::Null);
    while let Some((tag, wire_value)) = reader.next_field()? {
        match tag {
            1 => key = wire_value.message()?.text()?,
            2 => value = read_value(&wire_value, kind, depth)?,
            _ => {}
        }
    }
    Ok((key, value))
}
