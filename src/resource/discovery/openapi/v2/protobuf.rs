//! The v2 document in protobuf, the only form that Go clients ask for: `openapi.v2.Document` of `google/gnostic-models`.

use serde_json::Value;

/// How a member of a JSON object is written.
#[derive(Clone, Copy)]
enum Form {
    /// A string.
    Text,
    /// A list of strings, or one string as such a list.
    Texts,
    /// A number.
    Number,
    /// An integer.
    Integer,
    /// true or false.
    Flag,
    /// Any JSON, which the message has as YAML.
    Any,
    /// A list of any JSON.
    Anys,
    /// A nested message that contains the strings.
    TextsInside,
    /// An object with known members.
    Object(Fields),
    /// A nested message that contains a schema or a boolean.
    SchemaInside,
    /// A nested message that contains a list of (name, object) pairs in the field with this number.
    Named(u32, Fields),
    /// Parameters of a path or an operation.
    Parameters,
    /// The responses of an operation, by status code.
    Responses,
}

/// Looks up the field number and form of a member; `None` if the message has no such field.
type Fields = fn(&str) -> Option<(u32, Form)>;

/// Encodes the v2 document.
pub fn encode(document: &Value) -> Vec<u8> {
    object(document, of_document)
}

fn of_document(name: &str) -> Option<(u32, Form)> {
    Some(match name {
        "swagger" => (1, Form::Text),
        "info" => (2, Form::Object(of_info)),
        "paths" => (8, Form::Named(2, of_path)),
        "definitions" => (9, Form::Named(1, of_schema)),
        _ => return None,
    })
}

fn of_info(name: &str) -> Option<(u32, Form)> {
    Some(match name {
        "title" => (1, Form::Text),
        "version" => (2, Form::Text),
        _ => return None,
    })
}

fn of_path(name: &str) -> Option<(u32, Form)> {
    Some(match name {
        "get" => (2, Form::Object(of_operation)),
        "put" => (3, Form::Object(of_operation)),
        "post" => (4, Form::Object(of_operation)),
        "delete" => (5, Form::Object(of_operation)),
        "patch" => (8, Form::Object(of_operation)),
        "parameters" => (9, Form::Parameters),
        _ => return None,
    })
}

fn of_operation(name: &str) -> Option<(u32, Form)> {
    Some(match name {
        "operationId" => (5, Form::Text),
        "produces" => (6, Form::Texts),
        "consumes" => (7, Form::Texts),
        "parameters" => (8, Form::Parameters),
        "responses" => (9, Form::Responses),
        _ if name.starts_with("x-") => (13, Form::Any),
        _ => return None,
    })
}

fn of_body_parameter(name: &str) -> Option<(u32, Form)> {
    Some(match name {
        "name" => (2, Form::Text),
        "in" => (3, Form::Text),
        "required" => (4, Form::Flag),
        "schema" => (5, Form::Object(of_schema)),
        _ => return None,
    })
}

fn of_path_parameter(name: &str) -> Option<(u32, Form)> {
    Some(match name {
        "required" => (1, Form::Flag),
        "in" => (2, Form::Text),
        "name" => (4, Form::Text),
        "type" => (5, Form::Text),
        "uniqueItems" => (19, Form::Flag),
        _ => return None,
    })
}

fn of_query_parameter(name: &str) -> Option<(u32, Form)> {
    Some(match name {
        "type" => (6, Form::Text),
        "uniqueItems" => (20, Form::Flag),
        _ => return of_path_parameter(name),
    })
}

fn of_response(name: &str) -> Option<(u32, Form)> {
    Some(match name {
        "description" => (1, Form::Text),
        "schema" => (2, Form::SchemaInside),
        _ => return None,
    })
}

fn of_schema(name: &str) -> Option<(u32, Form)> {
    Some(match name {
        "$ref" => (1, Form::Text),
        "format" => (2, Form::Text),
        "title" => (3, Form::Text),
        "description" => (4, Form::Text),
        "multipleOf" => (6, Form::Number),
        "maximum" => (7, Form::Number),
        "exclusiveMaximum" => (8, Form::Flag),
        "minimum" => (9, Form::Number),
        "exclusiveMinimum" => (10, Form::Flag),
        "maxLength" => (11, Form::Integer),
        "minLength" => (12, Form::Integer),
        "pattern" => (13, Form::Text),
        "maxItems" => (14, Form::Integer),
        "minItems" => (15, Form::Integer),
        "uniqueItems" => (16, Form::Flag),
        "maxProperties" => (17, Form::Integer),
        "minProperties" => (18, Form::Integer),
        "required" => (19, Form::Texts),
        "enum" => (20, Form::Anys),
        "additionalProperties" => (21, Form::SchemaInside),
        "type" => (22, Form::TextsInside),
        "items" => (23, Form::SchemaInside),
        "properties" => (25, Form::Named(1, of_schema)),
        _ if name.starts_with("x-") => (31, Form::Any),
        _ => return None,
    })
}

/// Encodes the members in the order of their field numbers, as Google's encoders do.
fn object(value: &Value, fields: Fields) -> Vec<u8> {
    let members = value.as_object().into_iter().flatten();
    let mut known: Vec<_> = members
        .filter_map(|(name, value)| Some((fields(name)?, name, value)))
        .collect();
    known.sort_by_key(|((number, _), ..)| *number);
    let mut out = Vec::new();
    for ((number, form), name, value) in known {
        put(&mut out, number, form, name, value);
    }
    out
}

fn put(out: &mut Vec<u8>, number: u32, form: Form, name: &str, value: &Value) {
    let items = || value.as_array().into_iter().flatten();
    match form {
        Form::Text => bytes(out, number, value.as_str().unwrap_or_default().as_bytes()),
        Form::Texts => {
            let single = value.is_string().then_some(value);
            for text in items().chain(single).filter_map(Value::as_str) {
                bytes(out, number, text.as_bytes());
            }
        }
        Form::Number => {
            varint(out, u64::from(number) << 3 | 1);
            out.extend(value.as_f64().unwrap_or_default().to_le_bytes());
        }
        Form::Integer => integer(out, number, value.as_u64().unwrap_or_default()),
        Form::Flag => integer(out, number, value.as_bool().unwrap_or_default().into()),
        Form::Any => bytes(out, number, &named(name, &any(value))),
        Form::Anys => items().for_each(|item| bytes(out, number, &any(item))),
        Form::TextsInside => {
            let mut inner = Vec::new();
            put(&mut inner, 1, Form::Texts, name, value);
            bytes(out, number, &inner);
        }
        Form::Object(fields) => bytes(out, number, &object(value, fields)),
        Form::SchemaInside => {
            let mut inner = Vec::new();
            match value {
                Value::Bool(allowed) => integer(&mut inner, 2, (*allowed).into()),
                _ => bytes(&mut inner, 1, &object(value, of_schema)),
            }
            bytes(out, number, &inner);
        }
        Form::Named(inner_number, fields) => {
            let mut inner = Vec::new();
            for (name, value) in value.as_object().into_iter().flatten() {
                bytes(
                    &mut inner,
                    inner_number,
                    &named(name, &object(value, fields)),
                );
            }
            bytes(out, number, &inner);
        }
        Form::Parameters => items().for_each(|item| bytes(out, number, &parameter(item))),
        Form::Responses => {
            let mut inner = Vec::new();
            for (code, response) in value.as_object().into_iter().flatten() {
                let mut either = Vec::new();
                bytes(&mut either, 1, &object(response, of_response));
                bytes(&mut inner, 1, &named(code, &either));
            }
            bytes(out, number, &inner);
        }
    }
}

/// Encodes a parameter. It is one of several messages, wrapped in outer messages that select the variant.
fn parameter(parameter: &Value) -> Vec<u8> {
    let (path, fields): (&[u32], Fields) = match parameter["in"].as_str() {
        Some("body") => (&[1, 1], of_body_parameter),
        Some("path") => (&[1, 2, 4], of_path_parameter),
        _ => (&[1, 2, 3], of_query_parameter),
    };
    path.iter()
        .rev()
        .fold(object(parameter, fields), |message, number| {
            let mut outer = Vec::new();
            bytes(&mut outer, *number, &message);
            outer
        })
}

/// Any JSON is also YAML.
fn any(value: &Value) -> Vec<u8> {
    let mut out = Vec::new();
    bytes(&mut out, 2, value.to_string().as_bytes());
    out
}

/// A pair of a name and a message.
fn named(name: &str, message: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    bytes(&mut out, 1, name.as_bytes());
    bytes(&mut out, 2, message);
    out
}

fn bytes(out: &mut Vec<u8>, number: u32, bytes: &[u8]) {
    varint(out, u64::from(number) << 3 | 2);
    varint(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

fn integer(out: &mut Vec<u8>, number: u32, value: u64) {
    varint(out, u64::from(number) << 3);
    varint(out, value);
}

fn varint(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}
