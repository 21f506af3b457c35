//! Label and field selectors. A selector is either text in a URL's query, or a `LabelSelector` in an object.
//!
//! A selector is matched against one object at a time; there is no index.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use serde_json::Value;

use super::kinds::info::{KindInfo, SelectableField};
use super::limits::{SELECTOR_REQUIREMENTS_MAX, SELECTOR_VALUES_MAX, truncated};
use super::request::Status;
use super::request::names;

/// Selects the objects of a list, a watch or a delete-collection.
#[derive(Debug, Default)]
pub struct Selector {
    labels: Labels,
    fields: Vec<FieldRequirement>,
}

impl Selector {
    /// Parses `labelSelector` and `fieldSelector` of a query; "" selects everything.
    ///
    /// # Errors
    /// 400 for a syntax error, or for a field that this kind does not support in selectors.
    pub fn parse(kind: &KindInfo<'_>, label_text: &str, field_text: &str) -> Result<Self, Status> {
        let labels = Labels::parse(label_text).map_err(|why| {
            let message = format!("labelSelector: unable to parse requirement: {why}");
            Status::bad_request(message)
        })?;
        let fields = parse_fields(kind, field_text).map_err(|why| {
            let resource = format!("{}/{}, Resource={}", kind.group, kind.version, kind.plural);
            let (label, field) = (truncated(label_text), truncated(field_text));
            Status::bad_request(format!(
                "Unable to find {resource:?} that match label selector {label:?}, field selector {field:?}: {why}"
            ))
        })?;
        Ok(Self { labels, fields })
    }

    /// Whether the selector matches every object.
    pub fn is_everything(&self) -> bool {
        self.labels.is_everything() && self.fields.is_empty()
    }

    /// The total number of values in the selector's requirements.
    pub fn value_count(&self) -> usize {
        self.labels.value_count() + self.fields.len()
    }

    /// Whether an object is selected.
    pub fn matches(&self, object: &Value) -> bool {
        self.labels.matches_json(&object["metadata"]["labels"])
            && self.fields.iter().all(|field| field.is_met_by(object))
    }
}

/// A parsed label selector: a list of requirements on labels, which must all be met.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Labels(Vec<Requirement>);

/// Why a text or a `LabelSelector` is not a valid selector.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct SelectorError(String);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Requirement {
    key: String,
    operator: Operator,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Operator {
    In(BTreeSet<String>),
    NotIn(BTreeSet<String>),
    Exists,
    DoesNotExist,
    GreaterThan(i64),
    LessThan(i64),
}

impl Labels {
    /// Parses a selector from a query, such as `a=b,c!=d,e in (f,g),h notin (i),j,!k,l>1`.
    pub fn parse(text: &str) -> Result<Self, SelectorError> {
        let mut scanner = Scanner { rest: text.trim() };
        let mut requirements = Vec::new();
        while !scanner.rest.is_empty() {
            push_limited(&mut requirements, scanner.requirement()?.validated()?)?;
            match scanner.next() {
                Some(",") if !scanner.rest.is_empty() => {}
                None => break,
                Some(other) => {
                    return Err(unexpected_token(
                        other,
                        "',' and another requirement, or the end",
                    ));
                }
            }
        }
        Ok(Self(requirements))
    }

    /// Parses an object's `LabelSelector`. An empty one matches everything.
    pub fn of(selector: &LabelSelector) -> Result<Self, SelectorError> {
        let expressions = selector.match_expressions.iter().flatten();
        let counts = expressions.map(|expression| expression.values.as_ref().map_or(0, Vec::len));
        if counts.sum::<usize>() > SELECTOR_VALUES_MAX {
            return Err(SelectorError(format!(
                "Too many: the selector of an object may have at most {SELECTOR_VALUES_MAX} values"
            )));
        }
        let mut requirements = Vec::new();
        for (key, value) in selector.match_labels.iter().flatten() {
            let requirement = Requirement {
                key: key.clone(),
                operator: Operator::In(BTreeSet::from([value.clone()])),
            };
            push_limited(&mut requirements, requirement.validated()?)?;
        }
        for expression in selector.match_expressions.iter().flatten() {
            let values = expression.values.iter().flatten();
            let values: BTreeSet<String> = values.cloned().collect();
            let has_values = !values.is_empty();
            let operator = match (expression.operator.as_str(), has_values) {
                ("In", true) => Operator::In(values),
                ("NotIn", true) => Operator::NotIn(values),
                ("Exists", false) => Operator::Exists,
                ("DoesNotExist", false) => Operator::DoesNotExist,
                ("In" | "NotIn", false) => {
                    return Err(SelectorError(
                        "for 'in', 'notin' operators, values set can't be empty".into(),
                    ));
                }
                ("Exists" | "DoesNotExist", true) => {
                    return Err(SelectorError(
                        "values set must be empty for exists and does not exist".into(),
                    ));
                }
                (other, _) => {
                    return Err(SelectorError(format!(
                        "{:?} is not a valid label selector operator",
                        truncated(other)
                    )));
                }
            };
            let key = expression.key.clone();
            push_limited(
                &mut requirements,
                Requirement { key, operator }.validated()?,
            )?;
        }
        Ok(Self(requirements))
    }

    /// Parses an object's selector given as JSON (`spec.selector`).
    pub fn from_json(selector: &Value) -> Result<Self, SelectorError> {
        let selector: LabelSelector = serde_json::from_value(selector.clone())
            .map_err(|error| SelectorError(truncated(&error.to_string())))?;
        Self::of(&selector)
    }

    /// Whether the selector matches every set of labels.
    pub fn is_everything(&self) -> bool {
        self.0.is_empty()
    }

    fn value_count(&self) -> usize {
        let count = |requirement: &Requirement| match &requirement.operator {
            Operator::In(values) | Operator::NotIn(values) => values.len(),
            _ => 1,
        };
        self.0.iter().map(count).sum()
    }

    /// Whether there is a requirement on this label.
    pub fn has_requirement_on(&self, label: &str) -> bool {
        self.0.iter().any(|requirement| requirement.key == label)
    }

    /// Whether the selector matches these labels.
    pub fn matches(&self, labels: Option<&BTreeMap<String, String>>) -> bool {
        self.matches_with(|key| labels?.get(key).map(String::as_str))
    }

    /// Like [`Self::matches`], for labels in any form. `label_value` returns the value of the label with a key.
    pub fn matches_with<'a>(&self, label_value: impl Fn(&str) -> Option<&'a str>) -> bool {
        self.0
            .iter()
            .all(|requirement| requirement.is_met_by(label_value(&requirement.key)))
    }

    /// Like [`Self::matches`], for the JSON value of `metadata.labels`.
    pub fn matches_json(&self, labels: &Value) -> bool {
        self.0
            .iter()
            .all(|requirement| requirement.is_met_by(labels[&requirement.key].as_str()))
    }
}

/// Whether the selector of a stored object matches these labels. A caller may check thousands of selectors, so this
/// function does not spend time on converting the selector to [`Labels`]. [`Labels::of`] already validated the selector
/// when the object was written.
pub fn selects(selector: &LabelSelector, labels: Option<&BTreeMap<String, String>>) -> bool {
    let label_value = |key: &str| labels.and_then(|labels| labels.get(key));
    let mut match_labels = selector.match_labels.iter().flatten();
    let mut expressions = selector.match_expressions.iter().flatten();
    match_labels.all(|(key, value)| label_value(key) == Some(value))
        && expressions.all(|expression| {
            let value = label_value(&expression.key);
            let mut values = expression.values.iter().flatten();
            match expression.operator.as_str() {
                "In" => value.is_some_and(|value| values.any(|v| v == value)),
                "NotIn" => !value.is_some_and(|value| values.any(|v| v == value)),
                "Exists" => value.is_some(),
                "DoesNotExist" => value.is_none(),
                _ => false,
            }
        })
}

/// Adds a label or field requirement. Fails if the selector already has the maximum number of requirements.
fn push_limited<T>(requirements: &mut Vec<T>, requirement: T) -> Result<(), SelectorError> {
    if requirements.len() == SELECTOR_REQUIREMENTS_MAX {
        return Err(SelectorError(format!(
            "Too many: a selector may have at most {SELECTOR_REQUIREMENTS_MAX} requirements"
        )));
    }
    requirements.push(requirement);
    Ok(())
}

/// Formats an object's `LabelSelector` (JSON) as the text that queries use: `app=web,tier in (a,b),!gone`.
pub fn selector_text(selector: &Value) -> String {
    let labels = selector["matchLabels"].as_object();
    let match_labels = labels.into_iter().flatten();
    let mut parts: Vec<String> = match_labels
        .map(|(key, value)| format!("{key}={}", value.as_str().unwrap_or_default()))
        .collect();
    let expressions = selector["matchExpressions"].as_array();
    for expression in expressions.into_iter().flatten() {
        let key = expression["key"].as_str().unwrap_or_default();
        let values = expression["values"].as_array().into_iter().flatten();
        let values: Vec<&str> = values.filter_map(Value::as_str).collect();
        let values = values.join(",");
        parts.push(match expression["operator"].as_str() {
            Some("In") => format!("{key} in ({values})"),
            Some("NotIn") => format!("{key} notin ({values})"),
            Some("DoesNotExist") => format!("!{key}"),
            _ => key.to_owned(),
        });
    }
    parts.join(",")
}

impl Requirement {
    fn is_met_by(&self, value: Option<&str>) -> bool {
        let number = || value.and_then(|value| value.parse::<i64>().ok());
        match &self.operator {
            Operator::In(values) => value.is_some_and(|value| values.contains(value)),
            Operator::NotIn(values) => !value.is_some_and(|value| values.contains(value)),
            Operator::Exists => value.is_some(),
            Operator::DoesNotExist => value.is_none(),
            Operator::GreaterThan(bound) => number().is_some_and(|number| number > *bound),
            Operator::LessThan(bound) => number().is_some_and(|number| number < *bound),
        }
    }

    fn validated(self) -> Result<Self, SelectorError> {
        if let Some(why) = names::qualified_name_error(&self.key) {
            return Err(SelectorError(format!(
                "invalid label key {:?}: {why}",
                truncated(&self.key)
            )));
        }
        if let Operator::In(values) | Operator::NotIn(values) = &self.operator {
            for value in values {
                if let Some(why) = names::label_value_error(value) {
                    return Err(SelectorError(format!(
                        "invalid label value {:?}: {why}",
                        truncated(value)
                    )));
                }
            }
        }
        Ok(self)
    }
}

/// Splits a label selector into words and [`SYMBOLS`].
struct Scanner<'a> {
    rest: &'a str,
}

const SYMBOLS: [&str; 9] = ["==", "!=", "=", "!", "(", ")", ",", "<", ">"];

impl<'a> Scanner<'a> {
    fn next(&mut self) -> Option<&'a str> {
        let text = self.rest;
        if text.is_empty() {
            return None;
        }
        let symbol = SYMBOLS.iter().find(|symbol| text.starts_with(**symbol));
        let end = match symbol {
            Some(symbol) => symbol.len(),
            None => text
                .find(|c: char| c.is_whitespace() || "=!(),<>".contains(c))
                .unwrap_or(text.len()),
        };
        let (token, rest) = text.split_at(end);
        self.rest = rest.trim_start();
        Some(token)
    }

    fn peek(&self) -> Option<&'a str> {
        Scanner { rest: self.rest }.next()
    }

    fn word(&mut self) -> Result<&'a str, SelectorError> {
        match self.next() {
            Some(token) if !is_symbol(token) => Ok(token),
            other => Err(unexpected_token(other.unwrap_or_default(), "identifier")),
        }
    }

    /// Reads a label value. The value is empty if a comma, a closing parenthesis or the end of the text follows.
    fn value(&mut self) -> Result<String, SelectorError> {
        match self.peek() {
            None | Some("," | ")") => Ok(String::new()),
            Some(_) => self.word().map(str::to_owned),
        }
    }

    fn requirement(&mut self) -> Result<Requirement, SelectorError> {
        if self.peek() == Some("!") {
            self.next();
            let key = self.word()?.to_owned();
            let operator = Operator::DoesNotExist;
            return Ok(Requirement { key, operator });
        }
        let key = self.word()?.to_owned();
        let operator = match self.peek() {
            None | Some(",") => Operator::Exists,
            Some(symbol) => {
                self.next();
                match symbol {
                    "=" | "==" => Operator::In(BTreeSet::from([self.value()?])),
                    "!=" => Operator::NotIn(BTreeSet::from([self.value()?])),
                    "in" => Operator::In(self.values()?),
                    "notin" => Operator::NotIn(self.values()?),
                    ">" => Operator::GreaterThan(self.number()?),
                    "<" => Operator::LessThan(self.number()?),
                    other => return Err(unexpected_token(other, "in, notin, =, ==, !=, >, <")),
                }
            }
        };
        Ok(Requirement { key, operator })
    }

    fn values(&mut self) -> Result<BTreeSet<String>, SelectorError> {
        if self.peek() != Some("(") {
            return Err(unexpected_token(self.peek().unwrap_or_default(), "'('"));
        }
        self.next();
        let mut values = BTreeSet::from([self.value()?]);
        loop {
            match self.next() {
                Some(",") => {
                    values.insert(self.value()?);
                }
                Some(")") => return Ok(values),
                other => return Err(unexpected_token(other.unwrap_or_default(), "',' or ')'")),
            }
        }
    }

    fn number(&mut self) -> Result<i64, SelectorError> {
        let word = self.word()?;
        word.parse()
            .map_err(|_| unexpected_token(word, "an integer"))
    }
}

fn is_symbol(token: &str) -> bool {
    SYMBOLS.contains(&token)
}

fn unexpected_token(found: &str, expected: &str) -> SelectorError {
    SelectorError(format!(
        "found '{}', expected: {expected}",
        truncated(found)
    ))
}

/// One part of a field selector, such as `spec.nodeName=a` or `status.phase!=Failed`.
#[derive(Debug)]
struct FieldRequirement {
    /// JSON pointers to the field. The first pointer that exists in the object is used.
    pointers: Vec<Cow<'static, str>>,
    /// The value to assume if the object does not have the field.
    value_if_absent: &'static str,
    value: String,
    /// True for `=` and `==`, false for `!=`.
    should_equal: bool,
}

/// The fields that a field selector may use for every kind.
static METADATA_FIELDS: [SelectableField; 2] = [
    SelectableField {
        label: "metadata.name",
        pointers: &["/metadata/name"],
        value_if_absent: "",
    },
    SelectableField {
        label: "metadata.namespace",
        pointers: &["/metadata/namespace"],
        value_if_absent: "",
    },
];

/// The JSON pointers to all that a field selector can read of a kind's objects.
pub fn field_pointers<'a>(kind: &'a KindInfo<'_>) -> impl Iterator<Item = &'a str> {
    let built_in = METADATA_FIELDS.iter().chain(kind.selectable_fields);
    let custom = kind
        .rules
        .custom
        .into_iter()
        .flat_map(|resource| &resource.version().fields);
    built_in
        .flat_map(|field| field.pointers.iter().copied())
        .chain(custom.map(|(_, pointer)| pointer.as_str()))
}

impl FieldRequirement {
    fn is_met_by(&self, object: &Value) -> bool {
        let found = self
            .pointers
            .iter()
            .find_map(|pointer| object.pointer(pointer));
        let is_same = match found {
            Some(Value::String(text)) => *text == self.value,
            Some(Value::Null) | None => self.value_if_absent == self.value,
            Some(Value::Bool(flag)) => self.value.parse() == Ok(*flag),
            Some(Value::Number(number)) => self.value.parse().ok().as_ref() == Some(number),
            Some(_) => false,
        };
        is_same == self.should_equal
    }
}

fn parse_fields(kind: &KindInfo<'_>, text: &str) -> Result<Vec<FieldRequirement>, String> {
    let parts = split_at_unescaped_commas(text);
    let mut fields = Vec::new();
    for part in parts.iter().filter(|part| !part.is_empty()) {
        push_limited(&mut fields, parse_field(kind, part)?)
            .map_err(|why| format!("fieldSelector: {why}"))?;
    }
    Ok(fields)
}

/// Parses one requirement of a field selector. As in Kubernetes, `label` is the field's name, e.g. `spec.nodeName`.
fn parse_field(kind: &KindInfo<'_>, part: &str) -> Result<FieldRequirement, String> {
    let (label, value, should_equal) = if let Some((label, value)) = part.split_once("!=") {
        (label, value, false)
    } else if let Some((label, value)) = part.split_once("==").or_else(|| part.split_once('=')) {
        (label, value, true)
    } else {
        return Err(format!(
            "invalid selector: '{part}'; can't understand '{part}'",
            part = truncated(part)
        ));
    };
    let built_in_field = METADATA_FIELDS
        .iter()
        .chain(kind.selectable_fields)
        .find(|field| field.label == label.trim());
    let custom_field = || {
        let fields = &kind.rules.custom?.version().fields;
        fields.iter().find(|(name, _)| name == label.trim())
    };
    let (pointers, value_if_absent) = match built_in_field {
        Some(field) => {
            let pointers = field.pointers.iter().map(|pointer| Cow::Borrowed(*pointer));
            (pointers.collect(), field.value_if_absent)
        }
        None => match custom_field() {
            Some((_, pointer)) => (vec![Cow::Owned(pointer.clone())], ""),
            None => return Err(format!("field label not supported: {}", truncated(label))),
        },
    };
    Ok(FieldRequirement {
        pointers,
        value_if_absent,
        value: unescape(value),
        should_equal,
    })
}

/// Splits at each comma that is not escaped with a backslash. The backslashes are not removed.
fn split_at_unescaped_commas(text: &str) -> Vec<String> {
    let mut parts = vec![String::new()];
    let mut is_escaped = false;
    for c in text.chars() {
        if c == ',' && !is_escaped {
            parts.push(String::new());
        } else if let Some(part) = parts.last_mut() {
            part.push(c);
        }
        is_escaped = c == '\\' && !is_escaped;
    }
    parts
}

fn unescape(text: &str) -> String {
    let mut plain = String::new();
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        plain.push(match c {
            '\\' => chars.next().unwrap_or('\\'),
            c => c,
        });
    }
    plain
}

#[cfg(test)]
mod tests;
