//! The YAML files of an operator: settings, kubeconfigs and manifests. The parser is the API's, without the limits that
//! strangers' requests need.

use serde_json::Value;
use serde_saphyr::DuplicateKeyPolicy;
use serde_saphyr::granit_parser::{self, Event, Parser, ScalarKind};

/// Why a text is not YAML, with line and column.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct YamlError(String);

/// Parses one document. An empty one is `null`. Of two equal keys the last one counts, as in the API.
pub fn parse(text: &str) -> Result<Value, YamlError> {
    parse_with(text, DuplicateKeyPolicy::PassThrough)
}

/// Like [`parse`], but two equal keys are an error.
pub fn parse_with_unique_keys(text: &str) -> Result<Value, YamlError> {
    parse_with(text, DuplicateKeyPolicy::Error)
}

/// Parses each document of a file, also the empty ones, so that a caller can number them as a reader would.
pub fn documents(text: &str) -> impl Iterator<Item = Result<Value, YamlError>> {
    split(text).into_iter().map(|(lines_before, document)| {
        // The second attempt fails too, but its error names the line within the file.
        parse(document).or_else(|_| parse(&("\n".repeat(lines_before) + document)))
    })
}

/// Formats a value. Each text stays on its key's line, where `grep` finds it.
pub fn to_text(value: &Value) -> String {
    let options = serde_saphyr::ser_options! { prefer_block_scalars: false };
    serde_saphyr::to_string_with_options(value, options).expect("a JSON value has a YAML form")
}

fn parse_with(text: &str, duplicate_keys: DuplicateKeyPolicy) -> Result<Value, YamlError> {
    let options = serde_saphyr::options! {
        budget: serde_saphyr::budget! {
            max_nodes: usize::MAX,
            max_events: usize::MAX,
            enforce_alias_anchor_ratio: false,
        },
        duplicate_keys: duplicate_keys,
        // `no`, `007`, `1_000` and `0X1` are names and labels more often than booleans and numbers.
        strict_booleans: true,
        leading_zero_numbers_as_strings: true,
        allow_numeric_underscores: false,
        lowercase_radix_prefixes_only: true,
        null_as_string: true,
        ignore_binary_tag_for_string: true,
        // The lines around an error may hold a key.
        with_snippet: false,
    };
    let text = quote_ambiguous(text.trim_start_matches('\u{feff}'));
    serde_saphyr::from_str_with_options(&text, options)
        .map_err(|error| YamlError(error.to_string()))
}

/// Puts quotes around the values that `serde_saphyr` has no option to read as libyaml does: a hash such as `1234e567` is
/// text, and a block that ends the file without a line break gets none. The caller's parser reports syntax errors.
fn quote_ambiguous(text: &str) -> String {
    let options = granit_parser::options! { block_scalar_eof_without_line_feed: true };
    let (mut quoted, mut copied, mut previous_end) = (String::new(), 0, 0);
    for (event, span) in Parser::new_from_str_with_options(text, options).map_while(Result::ok) {
        let Some(range) = span.byte_range() else {
            continue;
        };
        if let Event::Scalar { value, style, .. } = event {
            let start = match style.kind() {
                ScalarKind::Plain if value.parse().is_ok_and(f64::is_infinite) => Some(range.start),
                ScalarKind::Literal | ScalarKind::Folded
                    if range.end == text.len() && !text.ends_with('\n') =>
                {
                    block_header(text, previous_end)
                }
                _ => None,
            };
            if let Some(start) = start {
                quoted += &text[copied..start];
                quoted += &Value::from(value).to_string();
                copied = range.end;
            }
        }
        previous_end = range.end;
    }
    quoted + &text[copied..]
}

/// The position of the first `|` or `>` from `from` on that is not in a comment.
fn block_header(text: &str, from: usize) -> Option<usize> {
    let mut is_comment = false;
    let offset = text[from..].find(|character| {
        is_comment = character == '#' || (is_comment && character != '\n');
        !is_comment && "|>".contains(character)
    });
    Some(from + offset?)
}

/// Splits a file into its documents, each with the number of lines before it. YAML forbids the markers `---` and `...`
/// at the start of a line within a value, so no parser is needed.
fn split(text: &str) -> Vec<(usize, &str)> {
    let text = text.trim_start_matches('\u{feff}');
    let mut documents = Vec::new();
    let (mut first_line, mut start, mut end) = (0, 0, 0);
    let (mut has_begun, mut has_ended) = (false, false);
    for (number, line) in text.split_inclusive('\n').enumerate() {
        let first_word = line.split([' ', '\t', '\r', '\n']).next();
        if has_begun && (has_ended || first_word == Some("---")) {
            documents.push((first_line, &text[start..end]));
            (first_line, start, has_begun) = (number, end, false);
        }
        has_begun |= line.trim_start().starts_with(|first| !"#%".contains(first));
        has_ended = first_word == Some("...");
        end += line.len();
    }
    documents.push((first_line, &text[start..]));
    documents
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn names_that_resemble_other_types_stay_text_when_read_and_written() {
        let value = parse("a: [no, on, 007, 1_000, 0X1, 7, true]\n80: http\n").unwrap();
        let list = json!(["no", "on", "007", "1_000", "0X1", 7, true]);
        assert_eq!(value, json!({"a": list, "80": "http"}));
        assert_eq!(parse(&to_text(&value)).unwrap(), value);
        let key = "k".repeat(300);
        assert_eq!(to_text(&json!({"key": key})), format!("key: {key}\n"));
    }

    #[test]
    fn hashes_and_a_last_line_without_a_break_keep_their_text() {
        for (text, value) in [
            (
                "\u{feff}é: [1234e567, 1e3]",
                json!({"é": ["1234e567", 1000.0]}),
            ),
            ("null: x", json!({"null": "x"})),
            ("a: |\r\n  x\r\n  \"y", json!({"a": "x\n\"y"})),
            ("a|b: # >\n- >+ # c\n  x\n  y", json!({"a|b": ["x y"]})),
            ("a: |\n  x\n", json!({"a": "x\n"})),
            ("a: |\n  x\nb: 1", json!({"a": "x\n", "b": 1})),
        ] {
            assert_eq!(parse(text).unwrap(), value, "{text:?}");
        }
    }

    #[test]
    fn equal_keys_are_refused_only_on_request() {
        assert_eq!(parse("a: 1\na: 2\n").unwrap(), json!({"a": 2}));
        assert!(parse_with_unique_keys("a: 1\na: 2\n").is_err());
    }

    #[test]
    fn documents_are_split_at_their_markers_also_in_a_file_from_windows() {
        let text =
            "# head\n---\na: |\n  ---\n--- # empty\n--- {b: 1}\n...\n%YAML 1.2\n---\n---c: 2";
        let expected = json!([{"a": "---\n"}, null, {"b": 1}, {"---c": 2}]);
        for text in [
            text.to_owned(),
            format!("\u{feff}{}", text.replace('\n', "\r\n")),
        ] {
            let values: Value = documents(&text).map(Result::unwrap).collect();
            assert_eq!(values, expected);
        }
    }

    #[test]
    fn an_error_names_its_line_within_the_file() {
        let error = documents("a: 1\n---\nb: 2\nc: ]\n").find_map(Result::err);
        let error = error.unwrap().to_string();
        assert!(error.contains("line 4"), "{error}");
    }
}
