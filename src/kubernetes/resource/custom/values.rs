//! Validates objects of custom resources against their schema. Error messages are the same as in Kubernetes.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use serde_json::{Value, json};

use super::formats::has_format;
use super::structure::{Constraints, Ownership, Schema, Type};
use crate::request::names;
use crate::schema::json::{min_encoded_bytes, non_empty_str, without_zero_fraction};
use crate::schema::strict::{self, ProblemKind};
use crate::validate::{Causes, check_annotations, check_labels, check_name};

/// The maximum number of steps in one validation. That many steps take about 0.2 s. A step compares a value with a
/// schema, or one character with one part of a regular expression. Without this limit, nested schemas could keep a node
/// busy for minutes.
const STEPS_MAX: usize = 20_000_000;
/// The number of steps that are counted for each `enum` value that an error message lists.
const STEPS_PER_ENUM_VALUE: usize = 100;
/// The steps for each error, in addition to those for its bytes. An error allocates several strings.
const STEPS_PER_ERROR: usize = 100;
/// The steps for looking up a member's name, or for adding a name or an index to the path.
const STEPS_PER_NAME: usize = 8;
/// Reading or copying this many bytes counts as one step. Each byte of an error message counts as a whole step.
const BYTES_PER_STEP: usize = 16;
/// The steps for each byte of a string with a format.
const FORMAT_STEPS_PER_BYTE: usize = 4;

/// Adds an error to `causes` for each schema violation. `before` is the object before the update; unchanged values are
/// not checked.
pub(super) fn check(object: &Value, before: Option<&Value>, schema: &Schema, causes: &mut Causes) {
    let mut checker = Checker {
        causes,
        path: String::new(),
        steps: 0,
        allows_duplicates: false,
    };
    checker.check_value(object, before, schema);
    if checker.total_steps() > STEPS_MAX {
        let detail = "takes too long to compare with the schema of its kind; make it smaller, or the schema simpler";
        causes.forbidden("", detail);
    }
}

/// Like [`check`], for a schema's default at `path`. `steps` counts the steps of all calls that share one limit. Beyond
/// that limit, nothing is checked.
pub(super) fn check_default(
    default: &Value,
    schema: &Schema,
    path: &str,
    steps: &mut usize,
    causes: &mut Causes,
) {
    let mut checker = Checker {
        causes,
        path: path.to_owned(),
        steps: *steps,
        allows_duplicates: true,
    };
    checker.check_value(default, None, schema);
    *steps = checker.total_steps();
}

struct Checker<'a> {
    causes: &'a mut Causes,
    /// The path of the current value, such as `spec.ports[0]`.
    path: String,
    /// The number of steps taken so far, without [`STEPS_PER_ERROR`] for each of `causes`.
    steps: usize,
    /// Whether a set may have equal items. Kubernetes does not look for them in a default.
    allows_duplicates: bool,
}

impl Checker<'_> {
    fn total_steps(&self) -> usize {
        self.steps + self.causes.count() * STEPS_PER_ERROR
    }

    /// Appends `segment` to the path, calls `run`, and then restores the path.
    fn with_path(&mut self, segment: std::fmt::Arguments<'_>, run: impl FnOnce(&mut Self)) {
        let parent_len = self.path.len();
        self.path
            .write_fmt(segment)
            .expect("a string can always be written to");
        self.steps += STEPS_PER_NAME + (self.path.len() - parent_len) / BYTES_PER_STEP;
        run(self);
        self.path.truncate(parent_len);
    }

    fn check_value(&mut self, value: &Value, before: Option<&Value>, schema: &Schema) {
        self.steps += 1;
        if self.total_steps() > STEPS_MAX || before == Some(value) {
            return;
        }
        if schema.is_forbidden {
            return self.report_with_path(value, "is a forbidden property");
        }
        if value.is_null() && schema.nullable {
            // As in Kubernetes, an `enum` must list null to allow it.
            if let Some(constraints) = &schema.constraints {
                self.check_enum(value, &constraints.allowed);
            }
            return;
        }
        if let Some(expected) = type_mismatch(value, schema) {
            return self.report_wrong_type(value, expected);
        }
        if let Some(constraints) = &schema.constraints {
            self.check_constraints(value, constraints);
        }
        if schema.is_embedded_resource {
            self.check_embedded(value);
        }
        if !self.allows_duplicates {
            self.check_unique(value, &schema.ownership);
        }
        self.check_children(value, before, schema);
    }

    /// Checks the members or items of a value.
    fn check_children(&mut self, value: &Value, before: Option<&Value>, schema: &Schema) {
        match value {
            Value::Object(members) => {
                self.steps += members.len();
                // The schema may restrict the object's name. The metadata as a whole is validated as for all kinds.
                let is_root = schema.is_root;
                for (name, value) in members {
                    let Some(schema) = schema.member(name) else {
                        continue;
                    };
                    let dot = if self.path.is_empty() { "" } else { "." };
                    let before = before.and_then(|before| before.get(name));
                    self.with_path(format_args!("{dot}{name}"), |checker| {
                        if is_root && name == "metadata" {
                            checker.check_children(value, before, schema);
                        } else {
                            checker.check_value(value, before, schema);
                        }
                    });
                }
            }
            Value::Array(items) => {
                let Some(item_schema) = schema.items.as_deref() else {
                    return;
                };
                for (index, (item, before)) in
                    schema.ownership.zip_with_old(items, before).enumerate()
                {
                    self.with_path(format_args!("[{index}]"), |checker| {
                        checker.check_value(item, before, item_schema);
                    });
                }
            }
            _ => {}
        }
    }

    fn report_wrong_type(&mut self, value: &Value, expected: &str) {
        let found = type_name(value);
        let path = &self.path;
        let detail = format!("{path} in body must be of type {expected}: {found:?}");
        self.steps += detail.len();
        self.causes.invalid_type(path, &found.into(), &detail);
    }

    /// Like [`Self::report`], but starts the message with the path, as Kubernetes does.
    fn report_with_path(&mut self, value: &Value, problem: &str) {
        let detail = format!("{} in body {problem}", self.path);
        self.report(value, &detail);
    }

    /// Adds an error that quotes the value.
    fn report(&mut self, value: &Value, detail: &str) {
        self.steps += min_encoded_bytes(value) + detail.len();
        self.causes.invalid(&self.path, value, detail);
    }

    /// Checks that the value is one of the values of `enum`.
    fn check_enum(&mut self, value: &Value, allowed: &[Value]) {
        if allowed.is_empty() {
            return;
        }
        let bytes = min_encoded_bytes(value);
        self.steps += allowed.len() * (1 + bytes / BYTES_PER_STEP);
        if self.total_steps() > STEPS_MAX || allowed.contains(value) {
            return;
        }
        let allowed: Vec<String> = allowed.iter().map(unquoted).collect();
        let allowed: Vec<&str> = allowed.iter().map(String::as_str).collect();
        let steps = allowed.iter().map(|text| STEPS_PER_ENUM_VALUE + text.len());
        self.steps += bytes + steps.sum::<usize>();
        self.causes.not_supported(&self.path, value, &allowed);
    }

    fn check_constraints(&mut self, value: &Value, constraints: &Constraints) {
        self.steps += self.path.len() / BYTES_PER_STEP;
        self.check_enum(value, &constraints.allowed);
        match value {
            Value::String(text) => self.check_string(text, value, constraints),
            Value::Number(number) => {
                self.check_number(number.as_f64().unwrap_or_default(), value, constraints);
            }
            Value::Array(items) => {
                let (min, max) = constraints.item_count_bounds;
                if min.is_some_and(|min| (items.len() as u64) < min) {
                    let min = min.unwrap_or_default();
                    self.report_with_path(
                        &json!(items.len()),
                        &format!("should have at least {min} items"),
                    );
                }
                if let Some(max) = max.filter(|max| items.len() as u64 > *max) {
                    self.causes.too_many(&self.path, items.len(), max);
                }
            }
            Value::Object(members) => {
                for name in &constraints.required {
                    self.steps += STEPS_PER_NAME + name.len() / BYTES_PER_STEP;
                    if !members.contains_key(name) {
                        self.steps += self.path.len() / BYTES_PER_STEP;
                        let dot = if self.path.is_empty() { "" } else { "." };
                        self.causes
                            .required(format!("{}{dot}{name}", self.path), "");
                    }
                }
                let (min, max) = constraints.property_count_bounds;
                if min.is_some_and(|min| (members.len() as u64) < min) {
                    let min = min.unwrap_or_default();
                    self.report_with_path(
                        &json!(members.len()),
                        &format!("should have at least {min} properties"),
                    );
                }
                if let Some(max) = max.filter(|max| members.len() as u64 > *max) {
                    self.causes.too_many(&self.path, members.len(), max);
                }
            }
            _ => {}
        }
        self.check_subschemas(value, constraints);
    }

    fn check_string(&mut self, text: &str, value: &Value, constraints: &Constraints) {
        self.steps += text.len() / BYTES_PER_STEP;
        let (min, max) = constraints.length_bounds;
        if min.is_some() || max.is_some() {
            let chars = text.chars().count() as u64;
            if let Some(min) = min.filter(|min| chars < *min) {
                self.report_with_path(value, &format!("should be at least {min} chars long"));
            }
            if let Some(max) = max.filter(|max| chars > *max) {
                self.causes
                    .too_long(&self.path, usize::try_from(max).unwrap_or(usize::MAX));
            }
        }
        if let Some(pattern) = &constraints.pattern {
            self.steps += pattern.max_steps(text);
            if self.total_steps() <= STEPS_MAX && !pattern.matches(text) {
                self.report_with_path(value, &format!("should match '{}'", pattern.text));
            }
        }
        if let Some(format) = constraints.format.as_deref() {
            self.steps += STEPS_PER_NAME + text.len() * FORMAT_STEPS_PER_BYTE;
            if self.total_steps() <= STEPS_MAX && !has_format(text, format) {
                self.report_with_path(value, &format!("must be of type {format}: {text:?}"));
            }
        }
    }

    fn check_number(&mut self, number: f64, value: &Value, constraints: &Constraints) {
        if let Some((min, is_exclusive)) = constraints.minimum
            && (number < min || is_exclusive && number <= min)
        {
            let or_equal = if is_exclusive { "" } else { " or equal to" };
            self.report_with_path(value, &format!("should be greater than{or_equal} {min}"));
        }
        if let Some((max, is_exclusive)) = constraints.maximum
            && (number > max || is_exclusive && number >= max)
        {
            let or_equal = if is_exclusive { "" } else { " or equal to" };
            self.report_with_path(value, &format!("should be less than{or_equal} {max}"));
        }
        if let Some(factor) = constraints.multiple_of {
            let quotient = number / factor;
            // Tolerate rounding errors, as in 0.3 / 0.1.
            if (quotient - quotient.round()).abs() > 1e-9 {
                self.report_with_path(value, &format!("should be a multiple of {factor}"));
            }
        }
    }

    fn check_subschemas(&mut self, value: &Value, constraints: &Constraints) {
        for schema in &constraints.all_of {
            self.check_value(value, None, schema);
        }
        let path = self.path.clone();
        if !constraints.any_of.is_empty()
            && !constraints
                .any_of
                .iter()
                .any(|schema| self.is_valid(value, schema))
        {
            let detail = format!("{path:?} must validate at least one schema (anyOf)");
            self.report(value, &detail);
        }
        if !constraints.one_of.is_empty() {
            let valid_count = constraints
                .one_of
                .iter()
                .filter(|schema| self.is_valid(value, schema))
                .count();
            if valid_count != 1 {
                let found = if valid_count == 0 { "none" } else { "several" };
                let detail = format!(
                    "{path:?} must validate one and only one schema (oneOf). Found {found} valid"
                );
                self.report(value, &detail);
            }
        }
        if let Some(not) = &constraints.not
            && self.is_valid(value, not)
        {
            let detail = format!("{path:?} must not validate the schema (not)");
            self.report(value, &detail);
        }
    }

    /// Whether the value satisfies a subschema. Reports no errors, but counts the steps.
    fn is_valid(&mut self, value: &Value, schema: &Schema) -> bool {
        let mut causes = Causes::default();
        let mut checker = Checker {
            causes: &mut causes,
            path: String::new(),
            steps: self.total_steps(),
            allows_duplicates: true,
        };
        checker.check_value(value, None, schema);
        self.steps += checker.total_steps() - self.total_steps();
        causes.is_empty()
    }

    /// Checks that an embedded Kubernetes object has an `apiVersion`, a `kind` and valid metadata.
    fn check_embedded(&mut self, object: &Value) {
        for field in ["apiVersion", "kind"] {
            if object[field].as_str().is_none_or(str::is_empty) {
                self.causes
                    .required(format!("{}.{field}", self.path), "must not be empty");
            }
        }
        self.check_embedded_names(object);
        let problems = strict::check_metadata(&object["metadata"]);
        for problem in problems
            .iter()
            .filter(|problem| problem.kind == ProblemKind::WrongType)
        {
            let path = format!("{}.{}", self.path, problem.path);
            self.causes.invalid(path, &Value::Null, &problem.message);
        }
    }

    fn check_embedded_names(&mut self, object: &Value) {
        let metadata = &object["metadata"];
        let rules: [(&str, &Value, names::Rule); 4] = [
            ("apiVersion", &object["apiVersion"], |text| {
                (text.matches('/').count() > 1)
                    .then(|| "must be a version, or a group and a version".to_owned())
            }),
            ("kind", &object["kind"], |text| {
                names::dns_1035_label_error(&text.to_lowercase())
            }),
            (
                "metadata.name",
                &metadata["name"],
                names::path_segment_error,
            ),
            (
                "metadata.namespace",
                &metadata["namespace"],
                names::dns_label_error,
            ),
        ];
        let path = &self.path;
        self.steps += (rules.len() * path.len() + min_encoded_bytes(metadata)) / BYTES_PER_STEP;
        for (field, value, rule) in rules {
            if let Some(text) = non_empty_str(value) {
                check_name(self.causes, format!("{path}.{field}"), text, rule);
            }
        }
        check_labels(
            &metadata["labels"],
            &format!("{path}.metadata.labels"),
            self.causes,
        );
        check_annotations(
            &metadata["annotations"],
            &format!("{path}.metadata.annotations"),
            self.causes,
        );
    }

    /// Checks that a list has no duplicates: no equal items in a set, and no equal keys in a list with keys.
    fn check_unique(&mut self, value: &Value, ownership: &Ownership) {
        let Value::Array(items) = value else { return };
        let mut seen = BTreeSet::new();
        for (index, item) in items.iter().enumerate() {
            let Some(item_key) = ownership.item_key(item) else {
                return;
            };
            if !seen.insert(item_key.to_string()) {
                self.causes
                    .duplicate(format!("{}[{index}]", self.path), &item_key);
            }
        }
    }
}

/// The expected type, if the value has a different one.
pub(super) fn type_mismatch(value: &Value, schema: &Schema) -> Option<&'static str> {
    if schema.int_or_string {
        let has_expected_type = value.is_string() || value.is_i64() || value.is_u64();
        return (!has_expected_type).then_some("integer,string");
    }
    let expected = schema.ty?;
    let has_expected_type = match expected {
        Type::Array => value.is_array(),
        Type::Boolean => value.is_boolean(),
        Type::Integer => value.is_number() && without_zero_fraction(value).is_i64(),
        Type::Number => value.is_number(),
        Type::Object => value.is_object(),
        Type::String => value.is_string(),
    };
    (!has_expected_type).then(|| expected.name())
}

pub(super) fn type_name(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(number) if number.is_f64() => "number",
        Value::Number(_) => "integer",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    }
}

/// Formats a string without quotes, and any other value as JSON.
fn unquoted(value: &Value) -> String {
    value
        .as_str()
        .map_or_else(|| value.to_string(), str::to_owned)
}
