//! Reads JSON and YAML documents within the limits of `limits.rs`, and reports duplicate keys.
//!
//! If a key appears twice, the last value is used, as in Kubernetes. The caller decides from the request's
//! `fieldValidation` whether a duplicate key is an error, causes a warning, or is ignored. Reading stops as soon as a
//! document exceeds a limit, so a document that is too large takes no more time or memory than the largest valid
//! document.

pub mod yaml;

use std::cell::RefCell;
use std::fmt;

use serde::Deserializer;
use serde::de::{DeserializeSeed, Error, MapAccess, SeqAccess, Visitor};
use serde_json::map::Entry;
use serde_json::{Map, Number, Value};

use crate::limits::{self, Exceeded, Limit, SizeCounter};

/// Maximum number of duplicate keys that are reported for one document. A longer list would not help the client.
const DUPLICATES_REPORTED_MAX: usize = 20;

/// A document that was read.
#[derive(Debug, Default, PartialEq)]
pub struct Document {
    /// Its content.
    pub value: Value,
    /// Paths of keys that appear more than once, e.g. `spec.replicas`.
    pub duplicates: Vec<String>,
    /// For YAML, the same keys in Kubernetes' words, e.g. `line 9: key "replicas" already set in map`.
    pub duplicate_lines: Vec<String>,
}

impl Document {
    /// A message for each duplicate key, in Kubernetes' words for the document's format.
    pub fn duplicate_messages(&self) -> Vec<String> {
        if !self.duplicate_lines.is_empty() {
            return self.duplicate_lines.clone();
        }
        let paths = self.duplicates.iter();
        paths
            .map(|path| format!("duplicate field {path:?}"))
            .collect()
    }
}

/// Why bytes cannot be read as a document.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DocumentError {
    /// The bytes are not valid JSON or YAML.
    #[error("{0}")]
    Malformed(String),
    /// The document exceeds one of the limits for a request.
    #[error(transparent)]
    LimitExceeded(#[from] Exceeded),
}

/// Reads one JSON document.
pub fn from_json(bytes: &[u8]) -> Result<Document, DocumentError> {
    from_json_part(bytes, &SizeCounter::default())
}

/// Like [`from_json`], but with higher limits. Used for a response of another server, which may list many objects.
pub fn list_from_json(bytes: &[u8]) -> Result<Document, DocumentError> {
    from_json_part(bytes, &SizeCounter::for_list())
}

/// Reads JSON that is part of a larger document; `counter` counts the whole document.
pub fn from_json_part(bytes: &[u8], counter: &SizeCounter) -> Result<Document, DocumentError> {
    let state = ReadState::new(counter);
    let mut deserializer = serde_json::Deserializer::from_slice(bytes);
    let value = state.read(&mut deserializer);
    state.finish(value.and_then(|value| deserializer.end().map(|()| value)))
}

/// Reads one YAML document.
pub fn from_yaml(bytes: &[u8]) -> Result<Document, DocumentError> {
    // Clients send JSON for a server-side apply, and its parser is much faster. The YAML reader has its own words for
    // errors and duplicates, and reads `1.0` as an integer.
    let is_same = |json: &Document| json.duplicates.is_empty() && !has_float(&json.value);
    let json = from_json(bytes).ok().filter(is_same);
    json.map_or_else(|| yaml::body(bytes), Ok)
}

fn has_float(value: &Value) -> bool {
    match value {
        Value::Array(items) => items.iter().any(has_float),
        Value::Object(members) => members.values().any(has_float),
        _ => value.is_f64(),
    }
}

/// Checks the limits for a value that this module did not parse, such as the result of a patch. The check stops at the
/// maximum depth, so deep nesting cannot overflow the stack.
pub fn check(value: &Value) -> Result<(), Exceeded> {
    check_at(value, 0, &Path::Root, &SizeCounter::default())
}

fn check_at(
    value: &Value,
    depth: usize,
    path: &Path<'_>,
    counter: &SizeCounter,
) -> Result<(), Exceeded> {
    let exceeded = |limit| path.exceeded_error(limit);
    counter.count_value(depth).map_err(exceeded)?;
    match value {
        Value::String(text) => counter.count_text(text).map_err(exceeded),
        Value::Array(items) => {
            let mut items = items.iter().enumerate();
            items.try_for_each(|(index, item)| {
                check_at(item, depth + 1, &Path::Index(path, index), counter)
            })
        }
        Value::Object(members) => members.iter().try_for_each(|(key, member)| {
            let path = Path::Field(path, key);
            counter
                .count_key(key)
                .map_err(|limit| path.exceeded_error(limit))?;
            check_at(member, depth + 1, &path, counter)
        }),
        _ => Ok(()),
    }
}

/// State while a document is read.
struct ReadState<'a> {
    duplicates: RefCell<Vec<String>>,
    counter: &'a SizeCounter,
    /// The limit that was exceeded. This field is needed because the parser's error type can contain only text.
    exceeded: RefCell<Option<Exceeded>>,
}

impl<'a> ReadState<'a> {
    fn new(counter: &'a SizeCounter) -> Self {
        Self {
            duplicates: RefCell::default(),
            counter,
            exceeded: RefCell::default(),
        }
    }

    fn read<'de, D: Deserializer<'de>>(&self, deserializer: D) -> Result<Value, D::Error> {
        let seed = ValueSeed {
            path: &Path::Root,
            depth: 0,
            state: self,
        };
        seed.deserialize(deserializer)
    }

    fn finish<E: fmt::Display>(self, value: Result<Value, E>) -> Result<Document, DocumentError> {
        if let Some(exceeded) = self.exceeded.into_inner() {
            return Err(exceeded.into());
        }
        let value = value
            .map_err(|error| DocumentError::Malformed(limits::truncated(&error.to_string())))?;
        Ok(Document {
            value,
            duplicates: self.duplicates.into_inner(),
            duplicate_lines: Vec::new(),
        })
    }
}

/// The path of a value in the document. A path is converted to text only when it must be reported.
pub(crate) enum Path<'a> {
    Root,
    Field(&'a Path<'a>, &'a str),
    Index(&'a Path<'a>, usize),
}

impl fmt::Display for Path<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Root => Ok(()),
            Self::Field(Self::Root, name) => f.write_str(name),
            Self::Field(parent, name) => write!(f, "{parent}.{name}"),
            Self::Index(parent, index) => write!(f, "{parent}[{index}]"),
        }
    }
}

impl Path<'_> {
    fn exceeded_error(&self, limit: Limit) -> Exceeded {
        Exceeded {
            field: self.to_truncated_string(),
            limit,
        }
    }

    /// The path as text, short enough for an error message.
    fn to_truncated_string(&self) -> String {
        limits::truncated(&self.to_string())
    }
}

/// Deserializes the value at `path`. `depth` is the number of lists and objects around that value.
#[derive(Clone, Copy)]
struct ValueSeed<'a> {
    path: &'a Path<'a>,
    depth: usize,
    state: &'a ReadState<'a>,
}

impl ValueSeed<'_> {
    /// Takes the result of a `SizeCounter::count_*` call. If a limit is exceeded, records the limit and returns an
    /// error that stops the parser.
    fn enforce_limit<E: Error>(&self, count_result: Result<(), Limit>) -> Result<(), E> {
        count_result.map_err(|limit| {
            let exceeded = self.path.exceeded_error(limit);
            let error = E::custom(&exceeded);
            *self.state.exceeded.borrow_mut() = Some(exceeded);
            error
        })
    }
}

impl<'de> DeserializeSeed<'de> for ValueSeed<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        self.enforce_limit(self.state.counter.count_value(self.depth))?;
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for ValueSeed<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<Value, E> {
        Ok(Value::Bool(value))
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<Value, E> {
        let number = Number::from_f64(value);
        number
            .map(Value::Number)
            .ok_or_else(|| E::custom("not a finite number"))
    }

    fn visit_str<E: Error>(self, value: &str) -> Result<Value, E> {
        self.enforce_limit(self.state.counter.count_text(value))?;
        Ok(value.into())
    }

    fn visit_string<E: Error>(self, value: String) -> Result<Value, E> {
        self.enforce_limit(self.state.counter.count_text(&value))?;
        Ok(value.into())
    }

    fn visit_unit<E: Error>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut sequence: A) -> Result<Value, A::Error> {
        let mut values = Vec::new();
        loop {
            let seed = ValueSeed {
                path: &Path::Index(self.path, values.len()),
                depth: self.depth + 1,
                state: self.state,
            };
            let Some(value) = sequence.next_element_seed(seed)? else {
                return Ok(Value::Array(values));
            };
            values.push(value);
        }
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Value, A::Error> {
        let mut object = Map::new();
        while let Some(key) = entries.next_key::<String>()? {
            let seed = ValueSeed {
                path: &Path::Field(self.path, &key),
                depth: self.depth + 1,
                state: self.state,
            };
            seed.enforce_limit(self.state.counter.count_key(&key))?;
            let value = entries.next_value_seed(seed)?;
            match object.entry(key) {
                Entry::Vacant(entry) => {
                    entry.insert(value);
                }
                Entry::Occupied(mut entry) => {
                    let mut duplicates = self.state.duplicates.borrow_mut();
                    if duplicates.len() < DUPLICATES_REPORTED_MAX {
                        duplicates.push(Path::Field(self.path, entry.key()).to_truncated_string());
                    }
                    entry.insert(value);
                }
            }
        }
        Ok(Value::Object(object))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::{DEPTH_MAX, VALUES_MAX};
    use serde_json::json;

    #[test]
    fn duplicates_are_reported_with_their_path_and_the_last_wins() {
        let text = br#"{"spec":{"replicas":1,"list":[{"a":1},{"a":1,"a":2}],"replicas":3}}"#;
        let document = from_json(text).unwrap();
        assert_eq!(document.value["spec"]["replicas"], 3);
        assert_eq!(document.value["spec"]["list"][1]["a"], 2);
        assert_eq!(document.duplicates, ["spec.list[1].a", "spec.replicas"]);
    }

    #[test]
    fn yaml_gives_the_same_values_and_duplicates_as_json() {
        let document =
            from_yaml(b"kind: Pod\nspec: {a: 1, a: 2, on: yes, f: 1.5, n: ~}\n").unwrap();
        let expected = json!({"kind":"Pod","spec":{"a":2,"on":true,"f":1.5,"n":null}});
        assert_eq!(document.value, expected);
        assert_eq!(document.duplicates, ["spec.a"]);
    }

    /// Regression test: the parser rounded wrongly, so a stored number changed with each update.
    #[test]
    fn a_number_with_many_digits_stays_the_same_when_it_is_written_and_read() {
        for text in [
            "-9223372037857654808",
            "0.21291890726713458",
            "7.038531e-26",
        ] {
            let number = from_json(text.as_bytes()).unwrap().value;
            assert_eq!(number.as_f64(), text.parse().ok());
            let read_again = from_json(number.to_string().as_bytes()).unwrap();
            assert_eq!(read_again.value, number);
        }
    }

    #[test]
    fn text_other_than_one_document_is_refused() {
        assert!(from_json(b"{} {}").is_err());
        assert!(from_json(b"{").is_err());
        assert!(from_json("[".repeat(100_000).as_bytes()).is_err());
        assert!(from_yaml(b"a: 1\n---\nb: 2\n").is_err());
        assert!(from_yaml(b"a: .nan\n").is_err());
        assert!(from_yaml(b"a: [\n").is_err());
    }

    #[test]
    fn a_list_from_another_server_has_higher_limits() {
        let values = |count: usize| json!(vec![0; count]).to_string();
        let nested = |depth: usize| "[".repeat(depth) + &"]".repeat(depth);
        for text in [values(2 * VALUES_MAX), nested(DEPTH_MAX + 8)] {
            assert!(from_json(text.as_bytes()).is_err());
            assert!(list_from_json(text.as_bytes()).is_ok());
        }
        for text in [
            values(limits::LIST_VALUES_MAX),
            nested(limits::LIST_DEPTH_MAX + 2),
        ] {
            let error = list_from_json(text.as_bytes()).unwrap_err();
            assert!(error.to_string().contains("Too large"), "{error}");
        }
    }

    #[test]
    fn json_that_is_sent_as_yaml_reads_as_yaml() {
        for text in [
            r#"{"a": ["yes", "1", -1, null, true, {}, "\u00e9\n"], "<<": {"b": 18446744073709551615}}"#,
            r#"{"a": [1.0, 1e3, -0, 0.5]}"#,
            r#"{"a": 1, "a": 2}"#,
            r#"{"a": 010} # octal"#,
            r#"{"a": "#,
        ] {
            assert_eq!(from_yaml(text.as_bytes()), yaml::body(text.as_bytes()));
        }
    }
}
