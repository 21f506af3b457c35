//! Strict validation: finds unknown fields, and values of the wrong JSON type.
//!
//! The messages are the same as in Kubernetes' decoder, because users of kubectl know those messages. Rules for
//! values, such as ranges or the syntax of names, are checked for each kind in `validate`. Only quantities, times and
//! base64 are checked here, because Kubernetes checks these three while decoding.

use std::fmt::Write as _;

use base64::Engine as _;
use base64::engine::{GeneralPurpose, GeneralPurposeConfig};
use serde_json::Value;

use super::quantity::{Quantity, QuantityError};
use super::{Leaf, Shape, Type};
use crate::custom::keywords;

/// Maximum number of reported problems, as in Kubernetes' decoder.
const MAX_PROBLEMS: usize = 100;

/// Maximum characters of an invalid text in a message, so that the message fits on a line.
const MAX_SHOWN_CHARS: usize = 64;

/// One problem in an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// The path as kubectl prints it: `spec.containers[0].imag`.
    pub path: String,
    /// A message for users, e.g. `unknown field "spec.containers[0].imag"`.
    pub message: String,
    /// The kind of problem.
    pub kind: ProblemKind,
}

/// The kind of problem.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProblemKind {
    /// The type has no such field. `fieldValidation` decides whether this is an error, a warning or ignored.
    Unknown,
    /// The value cannot be read as the field's type. This is always an error.
    WrongType,
}

/// Returns the first [`MAX_PROBLEMS`] problems in an object of type `ty`, in the order of the object's fields.
///
/// As in Kubernetes, `null` is valid for every field, and means that the field is absent.
pub fn check(object: &Value, ty: &Type) -> Vec<Problem> {
    let mut checker = Checker::default();
    checker.check_object(object, ty, "");
    checker.problems
}

/// The problems in the metadata of an object that has no built-in schema, such as a custom object.
pub fn check_metadata(metadata: &Value) -> Vec<Problem> {
    let mut checker = Checker::default();
    checker.path_steps.push(Step::Field("metadata"));
    checker.check_object(metadata, super::metadata(), "");
    checker.problems
}

/// Decodes base64 as Go does: it skips line breaks, and ignores the unused bits of the last character.
pub(crate) fn decode_base64(text: &str) -> Result<Vec<u8>, base64::DecodeError> {
    let config = GeneralPurposeConfig::new().with_decode_allow_trailing_bits(true);
    let engine = GeneralPurpose::new(&base64::alphabet::STANDARD, config);
    engine.decode(text.replace(['\r', '\n'], ""))
}

/// One step of a path into an object.
#[derive(Clone, Copy)]
enum Step<'a> {
    Field(&'a str),
    MapKey(&'a str),
    Index(usize),
}

fn push_step(path: &mut String, step: Step<'_>) {
    match step {
        Step::Field(key) | Step::MapKey(key) => {
            if !path.is_empty() {
                path.push('.');
            }
            path.push_str(key);
        }
        Step::Index(index) => write!(path, "[{index}]").expect("a string can always be written to"),
    }
}

/// Whether Go clients can parse this time. The crate `jiff` accepts more formats than Go. If one stored object had a
/// time that Go cannot parse, Go clients could not decode any list that contains the object.
fn is_go_time(text: &str) -> bool {
    /// The beginning of the year 0, as Unix time. A time such as `0000-01-01T00:00:00+01:00` is earlier than this. Go
    /// cannot parse such a time after it has been converted to UTC.
    const FIRST_SECOND: i64 = -62_167_219_200;
    /// The format of a time. Each digit is the largest one that is allowed at its position.
    const TIME_FORMAT: &str = "9999-99-99T99:99:59";
    let matches_format = |(byte, largest): (u8, u8)| {
        byte == largest || (largest.is_ascii_digit() && (b'0'..largest).contains(&byte))
    };
    let has_format =
        text.len() > TIME_FORMAT.len() && text.bytes().zip(TIME_FORMAT.bytes()).all(matches_format);
    let time = text.parse::<jiff::Timestamp>();
    has_format && time.is_ok_and(|time| time.as_second() >= FIRST_SECOND)
}

/// Whether a quantity has a huge positive or negative exponent, like `1e-999999999`. A Go client would try to compute
/// all digits of the number, and would hang.
fn has_huge_exponent(text: &str) -> bool {
    const DIGITS_MAX: usize = 3;
    let exponent = text.rsplit_once(['e', 'E']);
    exponent.is_some_and(|(_, exponent)| exponent.trim_start_matches(['+', '-']).len() > DIGITS_MAX)
}

/// Walks through an object and collects its problems.
#[derive(Default)]
struct Checker<'a> {
    path_steps: Vec<Step<'a>>,
    problems: Vec<Problem>,
}

impl<'a> Checker<'a> {
    /// Checks an object. `parent_type` names the parent object's type in error messages. It is "" for the top-level
    /// object.
    fn check_object(&mut self, value: &'a Value, ty: &Type, parent_type: &str) {
        let map = match value {
            Value::Object(map) => map,
            Value::Null => return,
            _ => return self.report_wrong_type(value, parent_type, &go_object_name(ty)),
        };
        for (key, value) in map {
            self.path_steps.push(Step::Field(key));
            match ty.field(key) {
                Some(field) if keywords::holds_schema(field) => self.check_keywords(value),
                Some(field) => self.check_shape(value, field.shape, ty.short_name()),
                None => self.report_unknown(),
            }
            self.path_steps.pop();
        }
    }

    /// Finds the unknown keywords in a definition's schema. Wrong types are left to `custom/wrong_types.rs`, because a
    /// stored definition may have them.
    fn check_keywords(&mut self, schema: &Value) {
        keywords::inspect(schema, self.path(), &mut |path, problem| {
            if matches!(problem, keywords::Problem::Unknown) && !self.has_max_problems() {
                self.report(
                    path.to_owned(),
                    format!("unknown field {path:?}"),
                    ProblemKind::Unknown,
                );
            }
        });
    }

    fn check_shape(&mut self, value: &'a Value, shape: Shape, parent_type: &str) {
        match (shape, value) {
            (_, Value::Null) => {}
            (Shape::One(leaf), _) => self.check_leaf(value, leaf, parent_type),
            (Shape::List(_), Value::Array(items)) => {
                for (index, item) in items.iter().enumerate() {
                    self.path_steps.push(Step::Index(index));
                    self.check_shape(item, shape.element(), parent_type);
                    self.path_steps.pop();
                }
            }
            (Shape::Map(_) | Shape::MapOfLists(_), Value::Object(map)) => {
                for (key, value) in map {
                    self.path_steps.push(Step::MapKey(key));
                    self.check_shape(value, shape.element(), parent_type);
                    self.path_steps.pop();
                }
            }
            _ => self.report_wrong_type(value, parent_type, &go_shape_name(shape)),
        }
    }

    fn check_leaf(&mut self, value: &'a Value, leaf: Leaf, parent_type: &str) {
        let text = value.as_str();
        match leaf {
            Leaf::Object(id) => return self.check_object(value, id.get(), parent_type),
            Leaf::Quantity => {
                let error = match text.map(Quantity::parse) {
                    Some(Err(QuantityError::TooLong)) => Some(QuantityError::TooLong),
                    Some(Err(QuantityError::Syntax)) => Some(QuantityError::Syntax),
                    // A number that is out of range still has the right type, so it is not reported here.
                    Some(_) => text
                        .is_some_and(has_huge_exponent)
                        .then_some(QuantityError::Syntax),
                    None => (!value.is_number()).then_some(QuantityError::Syntax),
                };
                if let Some(error) = error {
                    self.report_parse_error(&error.to_string());
                }
                return;
            }
            Leaf::Bytes if text.is_some() => return self.check_base64(text.unwrap_or_default()),
            Leaf::Time | Leaf::MicroTime if text.is_some() => {
                return self.check_time(text.unwrap_or_default());
            }
            _ => {}
        }
        let has_right_type = match leaf {
            Leaf::String => value.is_string(),
            Leaf::Bool => value.is_boolean(),
            Leaf::Int32 => is_int32(value),
            Leaf::IntOrString => value.is_string() || is_int32(value),
            Leaf::Int64 => value.is_i64(),
            Leaf::Number => value.is_number(),
            Leaf::Fields => value.is_object(),
            Leaf::Raw => true,
            Leaf::Bytes | Leaf::Time | Leaf::MicroTime | Leaf::Quantity | Leaf::Object(_) => false,
        };
        if !has_right_type {
            self.report_wrong_type(value, parent_type, go_leaf_name(leaf));
        }
    }

    fn check_base64(&mut self, text: &str) {
        if let Err(error) = decode_base64(text) {
            let offset = match error {
                base64::DecodeError::InvalidByte(index, _)
                | base64::DecodeError::InvalidLastSymbol { offset: index, .. } => index,
                _ => text.len(),
            };
            self.report_parse_error(&format!("illegal base64 data at input byte {offset}"));
        }
    }

    fn check_time(&mut self, text: &str) {
        if !is_go_time(text) {
            let prefix: String = text.chars().take(MAX_SHOWN_CHARS).collect();
            self.report_parse_error(&format!(
                "parsing time {prefix:?} as \"2006-01-02T15:04:05Z07:00\": cannot parse {prefix:?}"
            ));
        }
    }

    /// Whether the maximum number of problems is reached. Callers then stop building messages. Building a message is
    /// slower than finding a problem, and an object may have a hundred thousand problems.
    fn has_max_problems(&self) -> bool {
        self.problems.len() == MAX_PROBLEMS
    }

    fn report_unknown(&mut self) {
        if self.has_max_problems() {
            return;
        }
        let path = self.path();
        let message = format!("unknown field {path:?}");
        self.report(path, message, ProblemKind::Unknown);
    }

    fn report_wrong_type(&mut self, value: &Value, parent_type: &str, go_type: &str) {
        if self.has_max_problems() {
            return;
        }
        let found_type = json_type_name(value, go_type);
        let message = if parent_type.is_empty() {
            format!("json: cannot unmarshal {found_type} into Go value of type {go_type}")
        } else {
            let field = self.go_field_path();
            format!(
                "json: cannot unmarshal {found_type} into Go struct field {parent_type}.{field} of type {go_type}"
            )
        };
        self.report(self.path(), message, ProblemKind::WrongType);
    }

    /// Kubernetes' messages for these errors name no field, so the path is appended.
    fn report_parse_error(&mut self, reason: &str) {
        if self.has_max_problems() {
            return;
        }
        let path = self.path();
        let message = format!("{reason} (in field {path:?})");
        self.report(path, message, ProblemKind::WrongType);
    }

    fn report(&mut self, path: String, message: String, kind: ProblemKind) {
        self.problems.push(Problem {
            path,
            message,
            kind,
        });
    }

    fn path(&self) -> String {
        let mut path = String::new();
        for step in &self.path_steps {
            push_step(&mut path, *step);
        }
        path
    }

    /// The path as Go's decoder prints it: only struct fields, without list indexes or map keys.
    fn go_field_path(&self) -> String {
        let field = |step: &Step<'a>| match *step {
            Step::Field(name) => Some(name),
            _ => None,
        };
        let names: Vec<&str> = self.path_steps.iter().filter_map(field).collect();
        names.join(".")
    }
}

fn is_int32(value: &Value) -> bool {
    value.as_i64().is_some_and(|n| i32::try_from(n).is_ok())
}

/// Go's name for the type of a JSON value. If an integer was expected, the result also contains the number, so that the
/// user can see that the number is too large or has a fraction.
fn json_type_name(value: &Value, expected_type: &str) -> String {
    match value {
        Value::Null => "null".to_owned(),
        Value::Bool(_) => "bool".to_owned(),
        Value::Number(number) if expected_type.starts_with("int") => format!("number {number}"),
        Value::Number(_) => "number".to_owned(),
        Value::String(_) => "string".to_owned(),
        Value::Array(_) => "array".to_owned(),
        Value::Object(_) => "object".to_owned(),
    }
}

/// Go's name for an object type, e.g. `v1.PodSpec`.
fn go_object_name(ty: &Type) -> String {
    let mut parts = ty.name.rsplit('.');
    let (name, package) = (
        parts.next().unwrap_or_default(),
        parts.next().unwrap_or_default(),
    );
    format!("{package}.{name}")
}

fn go_shape_name(shape: Shape) -> String {
    let leaf = match shape.object() {
        Some(ty) => go_object_name(ty),
        None => go_leaf_name(shape.leaf()).to_owned(),
    };
    match shape {
        Shape::One(_) => leaf,
        Shape::List(_) => format!("[]{leaf}"),
        Shape::Map(_) => format!("map[string]{leaf}"),
        Shape::MapOfLists(_) => format!("map[string][]{leaf}"),
    }
}

fn go_leaf_name(leaf: Leaf) -> &'static str {
    match leaf {
        Leaf::String | Leaf::Time | Leaf::MicroTime => "string",
        Leaf::Bool => "bool",
        Leaf::Int32 => "int32",
        Leaf::Int64 => "int64",
        Leaf::Number => "float64",
        Leaf::Quantity => "resource.Quantity",
        Leaf::IntOrString => "intstr.IntOrString",
        Leaf::Bytes => "[]uint8",
        Leaf::Raw => "runtime.RawExtension",
        Leaf::Fields => "v1.FieldsV1",
        Leaf::Object(_) => "object",
    }
}

#[cfg(test)]
mod tests;
