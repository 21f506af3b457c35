//! The events of the YAML parser, with each alias replaced by the events of its anchor.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::ops::Range;

use granit_parser::{Event, Parser, ScalarKind, StrInput, Tag};

use super::DocumentError;
use crate::limits::{self, KEY_BYTES_MAX};

/// The first event of a value.
#[derive(Clone)]
pub(super) enum Item<'a> {
    Scalar(Scalar<'a>),
    Sequence,
    Mapping,
}

#[derive(Clone)]
pub(super) struct Scalar<'a> {
    pub(super) text: Cow<'a, str>,
    pub(super) form: Form,
}

/// What the quotes and the tag of a scalar say about its type.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    /// The type follows from the text.
    Plain,
    Text,
    /// `!!binary`.
    Base64,
}

impl Form {
    fn of(kind: ScalarKind, tag: Option<&Tag>) -> Self {
        match tag.map(|tag| tag.suffix_in_namespace("tag:yaml.org,2002:")) {
            None if kind == ScalarKind::Plain => Self::Plain,
            Some(Some(name)) => match &*name {
                "int" | "float" | "bool" | "null" | "merge" => Self::Plain,
                "binary" => Self::Base64,
                _ => Self::Text,
            },
            _ => Self::Text,
        }
    }
}

/// An event as it is recorded for aliases.
#[derive(Clone)]
enum Recorded<'a> {
    Start(Item<'a>),
    End,
    /// The anchor's place on the tape.
    Alias(Range<usize>),
}

pub(super) struct Events<'a> {
    parser: Parser<'a, StrInput<'a>>,
    /// The line and the column of the parser's last event.
    position: (usize, usize),
    /// The events of all values that have an anchor.
    tape: Vec<Recorded<'a>>,
    anchors: BTreeMap<usize, Range<usize>>,
    /// For each unfinished collection on the tape: its anchor, which is 0 if it has none, and its start.
    recording: Vec<(usize, usize)>,
    /// What is left of each alias that is being repeated, the innermost last.
    repeating: Vec<Range<usize>>,
    anchors_max: usize,
    repeats_left: usize,
}

impl<'a> Events<'a> {
    /// `repeats_max` limits the events that aliases repeat, so that a small text cannot grow into a large value.
    pub(super) fn new(text: &'a str, anchors_max: usize, repeats_max: usize) -> Self {
        let options = granit_parser::options! {
            // As in kubectl, a block that ends the file without a line break gets none.
            block_scalar_eof_without_line_feed: true,
            // A key that is too long must get this far, to be named in the error.
            simple_key_max_lookahead: 2 * KEY_BYTES_MAX,
        };
        Self {
            parser: Parser::new_from_str_with_options(text, options),
            position: (1, 1),
            tape: Vec::new(),
            anchors: BTreeMap::new(),
            recording: Vec::new(),
            repeating: Vec::new(),
            anchors_max,
            repeats_left: repeats_max,
        }
    }

    pub(super) fn line(&self) -> usize {
        self.position.0
    }

    /// An error at the last event. It shows none of the text, which may hold a key.
    pub(super) fn error(&self, problem: impl Display) -> DocumentError {
        let (line, column) = self.position;
        DocumentError::Malformed(format!("line {line}, column {column}: {problem}"))
    }

    /// The start of the next value; `None` at the end of the current collection, or after the last document.
    pub(super) fn next_in_collection(&mut self) -> Result<Option<Item<'a>>, DocumentError> {
        loop {
            let event = match self.repeating.last_mut().map(Iterator::next) {
                None => self.parse()?,
                Some(None) => {
                    self.repeating.pop();
                    continue;
                }
                Some(Some(_)) if self.repeats_left == 0 => {
                    return Err(self.error("the aliases repeat too much; write the values out"));
                }
                Some(Some(index)) => {
                    self.repeats_left -= 1;
                    self.tape[index].clone()
                }
            };
            match event {
                Recorded::Start(item) => return Ok(Some(item)),
                Recorded::End => return Ok(None),
                Recorded::Alias(events) => self.repeating.push(events),
            }
        }
    }

    fn parse(&mut self) -> Result<Recorded<'a>, DocumentError> {
        loop {
            let (event, span) = match self.parser.next_event() {
                None => return Ok(Recorded::End),
                Some(Ok(parsed)) => parsed,
                Some(Err(error)) => {
                    self.position = (error.marker().line(), error.marker().col() + 1);
                    return Err(self.error(limits::truncated(&error.info())));
                }
            };
            self.position = (span.start.line(), span.start.col() + 1);
            let anchor = event.anchor_id().unwrap_or(0);
            let recorded = match event {
                Event::Scalar {
                    value, style, tag, ..
                } => Recorded::Start(Item::Scalar(Scalar {
                    text: value,
                    form: Form::of(style.kind(), tag.as_deref()),
                })),
                Event::SequenceStart { .. } => Recorded::Start(Item::Sequence),
                Event::MappingStart { .. } => Recorded::Start(Item::Mapping),
                Event::SequenceEnd { .. } | Event::MappingEnd { .. } => Recorded::End,
                Event::Alias { anchor_id, .. } => match self.anchors.get(&anchor_id) {
                    Some(events) => Recorded::Alias(events.clone()),
                    None => return Err(self.error("an alias is inside its own anchor")),
                },
                _ => continue,
            };
            if anchor != 0 || !self.recording.is_empty() {
                self.record(anchor, &recorded)?;
            }
            return Ok(recorded);
        }
    }

    fn record(&mut self, anchor: usize, event: &Recorded<'a>) -> Result<(), DocumentError> {
        let here = (anchor, self.tape.len());
        self.tape.push(event.clone());
        let finished = match event {
            Recorded::Start(Item::Sequence | Item::Mapping) => {
                self.recording.push(here);
                None
            }
            Recorded::End => self.recording.pop(),
            Recorded::Start(Item::Scalar(_)) | Recorded::Alias(_) => Some(here),
        };
        if let Some((anchor @ 1.., start)) = finished {
            self.anchors.insert(anchor, start..self.tape.len());
        }
        if self.anchors.len() > self.anchors_max {
            return Err(self.error(format_args!("more than {} anchors", self.anchors_max)));
        }
        Ok(())
    }
}
