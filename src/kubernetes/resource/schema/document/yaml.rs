//! The one YAML reader, for the bodies of requests and for an operator's files. It reads what kubectl reads: YAML 1.1
//! with merge keys, in UTF-8 or UTF-16. A key always keeps its text, while kubectl turns the key `on` into `true`.

mod events;
mod scalars;
#[cfg(test)]
mod tests;

use std::borrow::Cow;

use serde_json::{Map, Value};

use self::events::{Events, Item, Scalar};
pub use self::scalars::boolean;
use super::{DUPLICATES_REPORTED_MAX, Document, DocumentError, Path};
use crate::limits::{
    self, LIST_DEPTH_MAX, Limit, SizeCounter, VALUES_MAX, YAML_ALIAS_EVENTS_MIN,
    YAML_ALIAS_EVENTS_PER_BYTE, YAML_ANCHORS_MAX,
};

/// How many events the aliases of an operator's file may repeat.
const FILE_ALIAS_EVENTS_MAX: usize = 1_000_000;
/// About the memory of a key or a value without its text, and what a list or a mapping needs on top.
const VALUE_BYTES: usize = 48;
const COLLECTION_BYTES: usize = 256;

/// What a value without quotes means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scalars {
    /// As in kubectl: `yes` is true, `0400` is 256, and `1.10` is 1.1.
    Typed,
    /// Its text, unless it is null.
    Text,
}

/// Decodes UTF-8, or UTF-16 with a byte order mark, which PowerShell writes. A mark in UTF-8 stays in the text.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, DocumentError> {
    let text = match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        _ => str::from_utf8(bytes).ok().map(Cow::Borrowed),
    };
    text.ok_or_else(|| {
        DocumentError::Malformed("not text in UTF-8 or UTF-16; save it as UTF-8".into())
    })
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Option<Cow<'static, str>> {
    let (pairs, []) = bytes.as_chunks() else {
        return None;
    };
    let characters = char::decode_utf16(pairs.iter().copied().map(unit));
    characters.collect::<Result<_, _>>().ok().map(Cow::Owned)
}

/// Reads the body of a request, within the limits for requests.
pub(super) fn body(bytes: &[u8]) -> Result<Document, DocumentError> {
    let text = decode(bytes)?;
    let text = without_marks(&text);
    let repeats_max =
        (YAML_ALIAS_EVENTS_PER_BYTE * bytes.len()).clamp(YAML_ALIAS_EVENTS_MIN, 6 * VALUES_MAX);
    let events = Events::new(&text, YAML_ANCHORS_MAX, repeats_max);
    Reader::new(events, Scalars::Typed, Some(SizeCounter::default())).only_document()
}

/// Reads an operator's file with one document. Empty documents around it do not count, and an empty file is null.
pub fn file(text: &str, scalars: Scalars) -> Result<Document, DocumentError> {
    Reader::for_file(&without_marks(text), scalars).only_document()
}

/// Reads each document of an operator's file, also the empty ones, so that a caller can number them as a person would.
/// The list ends with the first error.
pub fn documents(text: &str, scalars: Scalars) -> Vec<Result<Document, DocumentError>> {
    let mut no_limit = usize::MAX;
    documents_within(text, scalars, &mut no_limit)
}

/// Like [`documents`], but takes their estimated memory from `bytes_left`, and fails when that is used up. It is 0 then.
pub fn documents_within(
    text: &str,
    scalars: Scalars,
    bytes_left: &mut usize,
) -> Vec<Result<Document, DocumentError>> {
    let text = without_marks(text);
    let mut reader = Reader::for_file(&text, scalars);
    reader.bytes_left = *bytes_left;
    let mut documents = Vec::new();
    while !matches!(documents.last(), Some(Err(_)))
        && let Some(document) = reader.next_document().transpose()
    {
        documents.push(document);
    }
    *bytes_left = reader.bytes_left;
    documents
}

/// Removes byte order marks from the start of each line, where they end up when files are joined.
fn without_marks(text: &str) -> Cow<'_, str> {
    let text = text.trim_start_matches('\u{feff}');
    if text.contains("\n\u{feff}") {
        return text.replace("\n\u{feff}", "\n").into();
    }
    text.into()
}

struct Reader<'a> {
    events: Events<'a>,
    scalars: Scalars,
    /// `None` for an operator's file.
    counter: Option<SizeCounter>,
    bytes_left: usize,
    /// The path and the line of each repeated key in the current document.
    duplicates: Vec<(String, String)>,
}

impl<'a> Reader<'a> {
    fn new(events: Events<'a>, scalars: Scalars, counter: Option<SizeCounter>) -> Self {
        Self {
            events,
            scalars,
            counter,
            bytes_left: usize::MAX,
            duplicates: Vec::new(),
        }
    }

    fn for_file(text: &'a str, scalars: Scalars) -> Self {
        let events = Events::new(text, usize::MAX, FILE_ALIAS_EVENTS_MAX);
        Self::new(events, scalars, None)
    }

    fn only_document(mut self) -> Result<Document, DocumentError> {
        let mut only = Document::default();
        while let Some(document) = self.next_document()? {
            if only.value.is_null() {
                only = document;
            } else if !document.value.is_null() {
                return Err(self.events.error("a second document; only one is allowed"));
            }
        }
        Ok(only)
    }

    fn next_document(&mut self) -> Result<Option<Document>, DocumentError> {
        let Some(first) = self.events.next_in_collection()? else {
            return Ok(None);
        };
        let value = self.value(first, &Path::Root, 0)?;
        let (duplicates, duplicate_lines) = self.duplicates.drain(..).unzip();
        Ok(Some(Document {
            value,
            duplicates,
            duplicate_lines,
        }))
    }

    fn count(
        &self,
        path: &Path<'_>,
        count: impl FnOnce(&SizeCounter) -> Result<(), Limit>,
    ) -> Result<(), DocumentError> {
        let counted = self.counter.as_ref().map_or(Ok(()), count);
        Ok(counted.map_err(|limit| path.exceeded_error(limit))?)
    }

    fn take_memory(&mut self, bytes: usize) -> Result<(), DocumentError> {
        let left = self.bytes_left.checked_sub(VALUE_BYTES + bytes);
        self.bytes_left = left.unwrap_or_default();
        left.map(drop).ok_or_else(|| {
            self.events
                .error("the values up to here need too much memory")
        })
    }

    /// Reads the value that begins with `first`. `depth` is the number of lists and objects around it.
    fn value(
        &mut self,
        first: Item<'a>,
        path: &Path<'_>,
        depth: usize,
    ) -> Result<Value, DocumentError> {
        self.count(path, |counter| counter.count_value(depth))?;
        if depth > LIST_DEPTH_MAX {
            return Err(path.exceeded_error(Limit::Depth).into());
        }
        self.take_memory(match &first {
            Item::Scalar(scalar) => scalar.text.len(),
            Item::Sequence | Item::Mapping => COLLECTION_BYTES,
        })?;
        match first {
            Item::Scalar(scalar) => {
                self.count(path, |counter| counter.count_text(&scalar.text))?;
                let value = scalars::resolve(scalar, self.scalars);
                value.map_err(|problem| self.events.error(problem))
            }
            Item::Sequence => {
                let mut values = Vec::new();
                while let Some(first) = self.events.next_in_collection()? {
                    values.push(self.value(first, &Path::Index(path, values.len()), depth + 1)?);
                }
                Ok(Value::Array(values))
            }
            Item::Mapping => self.mapping(path, depth).map(Value::Object),
        }
    }

    fn mapping(
        &mut self,
        path: &Path<'_>,
        depth: usize,
    ) -> Result<Map<String, Value>, DocumentError> {
        let (mut members, mut merged) = (Map::new(), Map::new());
        while let Some(key) = self.events.next_in_collection()? {
            let Item::Scalar(key) = key else {
                return Err(self.events.error(
                    "a key is a list or a mapping; put quotes around text that begins with `{` or `[`",
                ));
            };
            let (path, line) = (Path::Field(path, &key.text), self.events.line());
            self.count(&path, |counter| counter.count_key(&key.text))?;
            self.take_memory(key.text.len())?;
            let first = self.events.next_in_collection()?;
            let first = first.ok_or_else(|| self.events.error("a key has no value"))?;
            let value = self.value(first, &path, depth + 1)?;
            if is_merge_key(&key) {
                // As in kubectl, what is merged replaces the keys above it.
                for (key, value) in self.merge_sources(value)?.into_iter().rev().flatten() {
                    members.remove(&key);
                    merged.insert(key, value);
                }
                continue;
            }
            if members.contains_key(&*key.text) && self.duplicates.len() < DUPLICATES_REPORTED_MAX {
                let name = limits::truncated(&key.text);
                let message = format!("line {line}: key {name:?} already set in map");
                self.duplicates.push((path.to_truncated_string(), message));
            }
            members.insert(key.text.into_owned(), value);
        }
        merged.append(&mut members);
        Ok(merged)
    }

    /// The mappings that `<<` names. Of two with the same key, the first counts.
    fn merge_sources(&self, value: Value) -> Result<Vec<Map<String, Value>>, DocumentError> {
        let sources = match value {
            Value::Array(sources) => sources,
            source => vec![source],
        };
        let mapping = |source| match source {
            Value::Object(mapping) => Ok(mapping),
            _ => Err(self
                .events
                .error("`<<` needs a mapping, or a list of mappings")),
        };
        sources.into_iter().map(mapping).collect()
    }
}

fn is_merge_key(key: &Scalar<'_>) -> bool {
    key.text == "<<" && key.form == events::Form::Plain
}
