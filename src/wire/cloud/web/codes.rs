//! Finds the codes in a cloud's error. Unlike the message, they are part of its API.

use quick_xml::Reader;
use quick_xml::events::Event;
use serde_json::Value;

/// Where Azure, Google and AWS put a code in JSON, at various depths.
const CODE_FIELDS: [&str; 3] = ["code", "reason", "__type"];

/// Whether a body in JSON or XML has one of these error codes.
pub(super) fn has_code(body: &str, codes: &[&str]) -> bool {
    match serde_json::from_str(body) {
        Ok(error) => has_json_code(&error, codes),
        Err(_) => has_xml_code(body, codes),
    }
}

fn has_json_code(value: &Value, codes: &[&str]) -> bool {
    match value {
        Value::Array(items) => items.iter().any(|item| has_json_code(item, codes)),
        Value::Object(fields) => {
            let own = CODE_FIELDS.iter().filter_map(|name| value[name].as_str());
            // AWS may put a namespace in front.
            let mut own = own.filter_map(|code| code.rsplit('#').next());
            own.any(|code| codes.contains(&code))
                || fields.values().any(|field| has_json_code(field, codes))
        }
        _ => false,
    }
}

fn has_xml_code(body: &str, codes: &[&str]) -> bool {
    let mut reader = Reader::from_str(body);
    let mut is_in_code = false;
    loop {
        is_in_code = match reader.read_event() {
            Ok(Event::Start(tag)) => tag.local_name().as_ref() == "Code",
            Ok(Event::Text(text)) if is_in_code && codes.iter().any(|code| *code == &*text) => {
                return true;
            }
            Ok(Event::Eof) | Err(_) => return false,
            Ok(_) => false,
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_code_counts_and_a_message_does_not() {
        for (body, expected) in [
            ("<Errors><Error><Code>Slow</Code></Error></Errors>", true),
            (
                "<Error><Code>A</Code><Message>Slow</Message></Error>",
                false,
            ),
            (r#"{"__type": "com.amazon#Slow"}"#, true),
            (r#"{"error": {"code": "Slow"}}"#, true),
            (r#"{"error": {"errors": [{"reason": "Slow"}]}}"#, true),
            (r#"{"error": {"code": "A", "message": "Slow"}}"#, false),
            ("Slow", false),
        ] {
            assert_eq!(has_code(body, &["Slow"]), expected, "{body}");
        }
    }
}
