//! Rewrites a JSON response as YAML, for a client that asks for it.
//!
//! A list that is sent in chunks keeps JSON's syntax, which is YAML too. Rewriting it would need all of it in memory.

use std::fmt::Write as _;

use actix_web::HttpResponse;
use actix_web::body::{BodySize, MessageBody};
use actix_web::http::header::{self, HeaderValue};
use bytes::Bytes;
use futures::{TryStreamExt, stream};
use kagero_resource::Status;
use kagero_resource::schema::document;
use serde_json::Value;

use super::answer;
use super::text::Pieces;
use crate::context::Context;

/// The media type of YAML.
pub(crate) const CONTENT_TYPE: &str = "application/yaml";
/// The words that YAML 1.1 does not read as strings.
const RESERVED_WORDS: [&str; 9] = ["y", "n", "yes", "no", "on", "off", "true", "false", "null"];
/// The longest key that YAML allows without a `?` before it, in characters.
const SIMPLE_KEY_CHARS_MAX: usize = 1_000;

/// Rewrites the body of `response`. The JSON stays if it has too many values, or if the YAML does not fit into the memory
/// budget: the response may confirm a write, which an error would make the client repeat.
pub(crate) async fn rewrite(
    context: &Context,
    response: HttpResponse,
) -> Result<HttpResponse, Status> {
    let (mut head, mut body) = response.into_parts();
    let content_type = HeaderValue::from_static(CONTENT_TYPE);
    head.headers_mut()
        .insert(header::CONTENT_TYPE, content_type);
    if !matches!(body.size(), BodySize::Sized(_)) {
        return Ok(head.set_body(body));
    }
    // The pieces are counted, or shared with the store. A joined copy is neither, so it lives only within the job.
    let pieces = stream::poll_fn(move |cx| body.as_pin_mut().poll_next(cx));
    let pieces = pieces.map_err(|error| Status::internal(error.to_string()));
    let pieces: Vec<Bytes> = pieces.try_collect().await?;
    let json: Pieces = pieces.iter().cloned().collect();
    let convert = move || {
        Some(text_of(
            &document::list_from_json(&pieces.concat()).ok()?.value,
        ))
    };
    let yaml = context.run(json.len(), convert).await?;
    let yaml = yaml.and_then(|text| context.budget.hold_text(text).ok());
    Ok(head.set_body(answer::body_of(yaml.map_or(json, Pieces::from))))
}

fn text_of(value: &Value) -> String {
    let mut out = String::new();
    put_value(&mut out, value, 0);
    out
}

/// Appends a value in block style, with its last line break. The first line is already indented by `depth` levels.
fn put_value(out: &mut String, value: &Value, depth: usize) {
    match value {
        Value::Object(members) if !members.is_empty() => {
            for (index, (key, value)) in members.iter().enumerate() {
                indent(out, if index == 0 { 0 } else { depth });
                put_member(out, key, value, depth);
            }
        }
        Value::Array(items) if !items.is_empty() => {
            for (index, item) in items.iter().enumerate() {
                indent(out, if index == 0 { 0 } else { depth });
                out.push_str("- ");
                put_value(out, item, depth + 1);
            }
        }
        Value::String(text) => *out += &(quoted_if_needed(text) + "\n"),
        other => *out += &(other.to_string() + "\n"),
    }
}

fn put_member(out: &mut String, key: &str, value: &Value, depth: usize) {
    let key = quoted_if_needed(key);
    if key.len() > SIMPLE_KEY_CHARS_MAX {
        out.extend(["? ", &key, "\n"]);
        indent(out, depth);
    } else {
        out.push_str(&key);
    }
    // As in Kubernetes, the dashes of a list stand below its key.
    let inner_depth = match value {
        Value::Object(members) if !members.is_empty() => depth + 1,
        Value::Array(items) if !items.is_empty() => depth,
        _ => {
            out.push_str(": ");
            return put_value(out, value, depth);
        }
    };
    out.push_str(":\n");
    indent(out, inner_depth);
    put_value(out, value, inner_depth);
}

fn indent(out: &mut String, depth: usize) {
    out.extend(std::iter::repeat_n("  ", depth));
}

/// A string as it is, if no reader could take it for anything else. Otherwise the string in double quotes.
fn quoted_if_needed(text: &str) -> String {
    let is_plain = text.starts_with(|c: char| c.is_ascii_alphabetic() || c == '/')
        && text
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "._/-".contains(c))
        && !RESERVED_WORDS
            .iter()
            .any(|word| word.eq_ignore_ascii_case(text));
    if is_plain {
        return text.to_owned();
    }
    let mut quoted = String::new();
    for c in Value::from(text).to_string().chars() {
        // JSON allows these characters in a string. YAML forbids them, or takes them for line breaks.
        if c.is_control() || "\u{2028}\u{2029}\u{feff}\u{fffe}\u{ffff}".contains(c) {
            write!(quoted, "\\u{:04x}", u32::from(c)).expect("a string can always be written to");
        } else {
            quoted.push(c);
        }
    }
    quoted
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn objects_and_lists_are_written_in_block_style() {
        let value = json!({"a": {"b": [{"c": 1, "d": []}, ["e", null]]}, "f": "g-h"});
        let expected = "a:\n  b:\n  - c: 1\n    d: []\n  - - e\n    - null\nf: g-h\n";
        assert_eq!(text_of(&value), expected);
    }

    #[test]
    fn every_string_is_read_back_as_it_was() {
        let long = "k".repeat(SIMPLE_KEY_CHARS_MAX + 1);
        for text in [
            "",
            "No",
            "0400",
            "1e3",
            "~",
            "a: b",
            "a\nb\n",
            "#",
            "\u{85}\u{7f}日本",
            &long,
        ] {
            let value = json!({"a": {text: [text], "z": {text: text}}});
            let read = document::from_yaml(text_of(&value).as_bytes());
            assert_eq!(read.unwrap().value, value);
        }
    }
}
