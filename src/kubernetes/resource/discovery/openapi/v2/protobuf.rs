//! Encodes the OpenAPI v2 document as protobuf, the only format that Go clients ask for. The message type is
//! `openapi.v2.Document` from `google/gnostic-models`.

use serde_json::Value;

/// Protobuf's wire type for a `double`. The wire type is in the lowest three bits of a field's tag.
const WIRE_TYPE_FIXED64: u64 = 1;
/// Protobuf's wire type for strings and nested messages.
const WIRE_TYPE_LENGTH_DELIMITED: u64 = 2;

/// How a member of a JSON object is encoded in protobuf.
#[derive(Clone, Copy)]
enum Encoding {
    /// A string.
    String,
    /// A list of strings. A single string is encoded as a list with one item.
    Strings,
    /// A floating-point number.
    Number,
    /// An integer.
    Integer,
    /// true or false.
    Bool,
    /// An extension member (`x-…`), encoded as a pair of its name and its value. The value is stored as YAML text.
    Extension,
    /// A list of JSON values of any type. Each value is stored as YAML text.
    AnyList,
    /// Like `Strings`, but wrapped in a nested message.
    WrappedStrings,
    /// An object. The function looks up the protobuf field for each member.
    Object(FieldLookup),
    /// A nested message that contains a schema or a boolean.
    WrappedSchema,
    /// A map from names to objects, encoded as a nested message with a list of pairs. The `u32` is the field number of
    /// that list. The function looks up the fields of each object.
    Map(u32, FieldLookup),
    /// Parameters of a path or an operation.
    Parameters,
    /// The responses of an operation, by status code.
    Responses,
}

/// Looks up the field number and encoding of a JSON member; `None` if the protobuf message has no such field.
type FieldLookup = fn(&str) -> Option<(u32, Encoding)>;

/// Encodes the v2 document.
pub fn encode(document: &Value) -> Vec<u8> {
    encode_object(document, document_field)
}

// Each of the following functions is the `FieldLookup` of one message type.

fn document_field(name: &str) -> Option<(u32, Encoding)> {
    Some(match name {
        "swagger" => (1, Encoding::String),
        "info" => (2, Encoding::Object(info_field)),
        "paths" => (8, Encoding::Map(2, path_field)),
        "definitions" => (9, Encoding::Map(1, schema_field)),
        _ => return None,
    })
}

fn info_field(name: &str) -> Option<(u32, Encoding)> {
    Some(match name {
        "title" => (1, Encoding::String),
        "version" => (2, Encoding::String),
        "description" => (3, Encoding::String),
        _ => return None,
    })
}

fn path_field(name: &str) -> Option<(u32, Encoding)> {
    Some(match name {
        "get" => (2, Encoding::Object(operation_field)),
        "put" => (3, Encoding::Object(operation_field)),
        "post" => (4, Encoding::Object(operation_field)),
        "delete" => (5, Encoding::Object(operation_field)),
        "patch" => (8, Encoding::Object(operation_field)),
        "parameters" => (9, Encoding::Parameters),
        _ => return None,
    })
}

fn operation_field(name: &str) -> Option<(u32, Encoding)> {
    Some(match name {
        "operationId" => (5, Encoding::String),
        "produces" => (6, Encoding::Strings),
        "consumes" => (7, Encoding::Strings),
        "parameters" => (8, Encoding::Parameters),
        "responses" => (9, Encoding::Responses),
        _ if name.starts_with("x-") => (13, Encoding::Extension),
        _ => return None,
    })
}

fn body_parameter_field(name: &str) -> Option<(u32, Encoding)> {
    Some(match name {
        "name" => (2, Encoding::String),
        "in" => (3, Encoding::String),
        "required" => (4, Encoding::Bool),
        "schema" => (5, Encoding::Object(schema_field)),
        _ => return None,
    })
}

fn path_parameter_field(name: &str) -> Option<(u32, Encoding)> {
    Some(match name {
        "required" => (1, Encoding::Bool),
        "in" => (2, Encoding::String),
        "name" => (4, Encoding::String),
        "type" => (5, Encoding::String),
        "uniqueItems" => (19, Encoding::Bool),
        _ => return None,
    })
}

fn query_parameter_field(name: &str) -> Option<(u32, Encoding)> {
    Some(match name {
        "type" => (6, Encoding::String),
        "uniqueItems" => (20, Encoding::Bool),
        _ => return path_parameter_field(name),
    })
}

fn response_field(name: &str) -> Option<(u32, Encoding)> {
    Some(match name {
        "description" => (1, Encoding::String),
        "schema" => (2, Encoding::WrappedSchema),
        _ => return None,
    })
}

fn schema_field(name: &str) -> Option<(u32, Encoding)> {
    Some(match name {
        "$ref" => (1, Encoding::String),
        "format" => (2, Encoding::String),
        "title" => (3, Encoding::String),
        "description" => (4, Encoding::String),
        "multipleOf" => (6, Encoding::Number),
        "maximum" => (7, Encoding::Number),
        "exclusiveMaximum" => (8, Encoding::Bool),
        "minimum" => (9, Encoding::Number),
        "exclusiveMinimum" => (10, Encoding::Bool),
        "maxLength" => (11, Encoding::Integer),
        "minLength" => (12, Encoding::Integer),
        "pattern" => (13, Encoding::String),
        "maxItems" => (14, Encoding::Integer),
        "minItems" => (15, Encoding::Integer),
        "uniqueItems" => (16, Encoding::Bool),
        "maxProperties" => (17, Encoding::Integer),
        "minProperties" => (18, Encoding::Integer),
        "required" => (19, Encoding::Strings),
        "enum" => (20, Encoding::AnyList),
        "additionalProperties" => (21, Encoding::WrappedSchema),
        "type" => (22, Encoding::WrappedStrings),
        "items" => (23, Encoding::WrappedSchema),
        "properties" => (25, Encoding::Map(1, schema_field)),
        _ if name.starts_with("x-") => (31, Encoding::Extension),
        _ => return None,
    })
}

/// Encodes the members in the order of their field numbers, as Google's encoders do.
fn encode_object(value: &Value, lookup: FieldLookup) -> Vec<u8> {
    let members = value.as_object().into_iter().flatten();
    let mut known_members: Vec<_> = members
        .filter_map(|(name, value)| Some((lookup(name)?, name, value)))
        .collect();
    known_members.sort_by_key(|((field_number, _), ..)| *field_number);
    let mut out = Vec::new();
    for ((field_number, encoding), name, value) in known_members {
        put_field(&mut out, field_number, encoding, name, value);
    }
    out
}

fn put_field(out: &mut Vec<u8>, field_number: u32, encoding: Encoding, name: &str, value: &Value) {
    let items = || value.as_array().into_iter().flatten();
    match encoding {
        Encoding::String => put_bytes(
            out,
            field_number,
            value.as_str().unwrap_or_default().as_bytes(),
        ),
        Encoding::Strings => {
            let single_string = value.is_string().then_some(value);
            for text in items().chain(single_string).filter_map(Value::as_str) {
                put_bytes(out, field_number, text.as_bytes());
            }
        }
        Encoding::Number => {
            put_varint(out, u64::from(field_number) << 3 | WIRE_TYPE_FIXED64);
            out.extend(value.as_f64().unwrap_or_default().to_le_bytes());
        }
        Encoding::Integer => put_integer(out, field_number, value.as_u64().unwrap_or_default()),
        Encoding::Bool => put_integer(
            out,
            field_number,
            value.as_bool().unwrap_or_default().into(),
        ),
        Encoding::Extension => put_bytes(
            out,
            field_number,
            &encode_map_entry(name, &encode_any(value)),
        ),
        Encoding::AnyList => {
            items().for_each(|item| put_bytes(out, field_number, &encode_any(item)));
        }
        Encoding::WrappedStrings => {
            let mut inner = Vec::new();
            put_field(&mut inner, 1, Encoding::Strings, name, value);
            put_bytes(out, field_number, &inner);
        }
        Encoding::Object(lookup) => put_bytes(out, field_number, &encode_object(value, lookup)),
        Encoding::WrappedSchema => {
            let mut inner = Vec::new();
            // The nested message has a schema in field 1, or a boolean in field 2.
            match value {
                Value::Bool(allowed) => put_integer(&mut inner, 2, (*allowed).into()),
                _ => put_bytes(&mut inner, 1, &encode_object(value, schema_field)),
            }
            put_bytes(out, field_number, &inner);
        }
        Encoding::Map(inner_number, lookup) => {
            let mut inner = Vec::new();
            for (name, value) in value.as_object().into_iter().flatten() {
                put_bytes(
                    &mut inner,
                    inner_number,
                    &encode_map_entry(name, &encode_object(value, lookup)),
                );
            }
            put_bytes(out, field_number, &inner);
        }
        Encoding::Parameters => {
            items().for_each(|item| put_bytes(out, field_number, &encode_parameter(item)));
        }
        Encoding::Responses => put_bytes(out, field_number, &encode_responses(value)),
    }
}

/// Encodes the responses of an operation as pairs of a status code and a wrapped response.
fn encode_responses(responses: &Value) -> Vec<u8> {
    let mut out = Vec::new();
    for (code, response) in responses.as_object().into_iter().flatten() {
        let mut wrapper = Vec::new();
        put_bytes(&mut wrapper, 1, &encode_object(response, response_field));
        put_bytes(&mut out, 1, &encode_map_entry(code, &wrapper));
    }
    out
}

/// Encodes a parameter. Body, path and query parameters have different message types. The message is wrapped in outer
/// messages, whose field numbers tell the parameter's type. `wrapper_numbers` lists these numbers, outermost first.
fn encode_parameter(parameter: &Value) -> Vec<u8> {
    let (wrapper_numbers, lookup): (&[u32], FieldLookup) = match parameter["in"].as_str() {
        Some("body") => (&[1, 1], body_parameter_field),
        Some("path") => (&[1, 2, 4], path_parameter_field),
        _ => (&[1, 2, 3], query_parameter_field),
    };
    wrapper_numbers
        .iter()
        .rev()
        .fold(encode_object(parameter, lookup), |message, field_number| {
            let mut outer = Vec::new();
            put_bytes(&mut outer, *field_number, &message);
            outer
        })
}

/// Encodes a value as YAML text. Writing JSON is enough, because JSON is valid YAML.
fn encode_any(value: &Value) -> Vec<u8> {
    let mut out = Vec::new();
    let yaml_field_number = 2;
    put_bytes(&mut out, yaml_field_number, value.to_string().as_bytes());
    out
}

/// Encodes a pair of a name (field 1) and a message (field 2).
fn encode_map_entry(name: &str, message: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    put_bytes(&mut out, 1, name.as_bytes());
    put_bytes(&mut out, 2, message);
    out
}

fn put_bytes(out: &mut Vec<u8>, field_number: u32, bytes: &[u8]) {
    put_varint(
        out,
        u64::from(field_number) << 3 | WIRE_TYPE_LENGTH_DELIMITED,
    );
    put_varint(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

fn put_integer(out: &mut Vec<u8>, field_number: u32, value: u64) {
    put_varint(out, u64::from(field_number) << 3);
    put_varint(out, value);
}

fn put_varint(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}
