//! Checks an object against the CEL rules of its schema (`x-kubernetes-validations`).

use std::fmt::Write as _;

use serde_json::Value;

use super::rule::Rule;
use super::structure::Schema;
use super::values::type_name;
use crate::validate::Causes;

/// How many evaluation steps all rules together may take for one object (about 0.3 s). Unlike Kubernetes, Kagero does
/// not estimate the cost of a rule when the CustomResourceDefinition is written. It only counts the steps while the
/// rule runs.
const STEPS_MAX: usize = 5_000_000;
/// Writing this many bytes of an error message counts as one step.
const BYTES_PER_STEP: usize = 4;

/// Adds an error to `causes` for each violated rule. `before` is the object before the update. As in Kubernetes, an
/// unchanged value is checked only by transition rules, which are the rules that use `oldSelf`.
pub(super) fn check(object: &Value, before: Option<&Value>, schema: &Schema, causes: &mut Causes) {
    check_at(object, before, schema, "", &mut 0, causes);
}

/// Like [`check`], for a value at `path`. `steps` counts the steps of all calls that share one limit.
pub(super) fn check_at(
    value: &Value,
    before: Option<&Value>,
    schema: &Schema,
    path: &str,
    steps: &mut usize,
    causes: &mut Causes,
) {
    let mut checker = Checker {
        causes,
        path: path.to_owned(),
        remaining_steps: STEPS_MAX - *steps,
        is_unchanged: false,
        has_stopped: false,
    };
    checker.check_value(value, before, schema);
    *steps = STEPS_MAX - checker.remaining_steps;
}

struct Checker<'a> {
    causes: &'a mut Causes,
    /// The path of the current value, such as `spec.ports[0]`.
    path: String,
    remaining_steps: usize,
    /// Whether the value at `path`, or a value that contains it, is unchanged.
    is_unchanged: bool,
    /// Whether checking has stopped. It stops when no steps are left after an error was reported.
    has_stopped: bool,
}

impl Checker<'_> {
    /// Checks a field or an item of the current value. `segment` is the text to append to `path`, such as `.name`.
    fn check_child(
        &mut self,
        segment: std::fmt::Arguments<'_>,
        value: &Value,
        before: Option<&Value>,
        schema: &Schema,
    ) {
        let (parent_len, is_parent_unchanged) = (self.path.len(), self.is_unchanged);
        self.path
            .write_fmt(segment)
            .expect("a string can always be written to");
        self.check_value(value, before, schema);
        self.path.truncate(parent_len);
        self.is_unchanged = is_parent_unchanged;
    }

    fn check_value(&mut self, value: &Value, before: Option<&Value>, schema: &Schema) {
        if !schema.has_cel_rules || value.is_null() || self.has_stopped {
            return;
        }
        self.is_unchanged = self.is_unchanged || before == Some(value);
        for rule in &schema.cel_rules {
            if self.is_unchanged && !rule.uses_old_self {
                continue;
            }
            if let Some(message) = rule.check(value, before, schema, &mut self.remaining_steps) {
                self.report(rule, value, &message);
                if self.has_stopped {
                    return;
                }
            }
        }
        match value {
            Value::Object(members) => {
                let dot = if self.path.is_empty() { "" } else { "." };
                for (name, value) in members {
                    if let Some(schema) = schema.member(name) {
                        let before = before.and_then(|before| before.get(name));
                        self.check_child(format_args!("{dot}{name}"), value, before, schema);
                    }
                }
            }
            Value::Array(items) => {
                let Some(item_schema) = &schema.items else {
                    return;
                };
                for (index, (item, before)) in
                    schema.ownership.zip_with_old(items, before).enumerate()
                {
                    self.check_child(format_args!("[{index}]"), item, before, item_schema);
                }
            }
            _ => {}
        }
    }

    /// Adds the error for a violated rule to `causes`, and subtracts the steps for writing the message.
    fn report(&mut self, rule: &Rule, value: &Value, message: &str) {
        let field = format!("{}{}", self.path, rule.field_path);
        let steps = (field.len() + message.len()) / BYTES_PER_STEP;
        self.remaining_steps = self.remaining_steps.saturating_sub(steps);
        self.has_stopped = self.remaining_steps == 0;
        let field = field.trim_start_matches('.');
        match rule.reason.as_str() {
            "FieldValueRequired" => self.causes.required(field, message),
            "FieldValueForbidden" => self.causes.forbidden(field, message),
            "FieldValueDuplicate" => self.causes.duplicate(field, &type_name(value).into()),
            _ => self
                .causes
                .invalid(field, &type_name(value).into(), message),
        }
    }
}
