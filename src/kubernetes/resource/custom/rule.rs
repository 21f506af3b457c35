//! [`Rule`]: one CEL rule of a schema (an item of `x-kubernetes-validations`).

use std::collections::BTreeMap;
use std::rc::Rc;

use serde_json::Value;

use super::pattern::Patterns;
use super::structure::Schema;
use crate::cel::{self, CompileError, Program, Type, Val};

/// Parsing this many bytes of a string with a format counts as one evaluation step.
const PARSED_BYTES_PER_STEP: usize = 16;

/// A parsed validation rule.
#[derive(Debug)]
pub(super) struct Rule {
    /// The position of the rule in its list.
    pub(super) index: usize,
    program: Program,
    /// The source of the rule on one line, for error messages.
    text: String,
    message: Option<String>,
    /// The rule's `messageExpression`, which computes the error message.
    message_program: Option<Program>,
    /// The type of the error to report, such as `FieldValueForbidden`.
    pub(super) reason: String,
    /// The rule's `fieldPath`: the field that an error is reported for, relative to the checked value.
    pub(super) field_path: String,
    /// Whether the rule compares with the previous value (`oldSelf`). Kubernetes calls this a "transition rule".
    pub(super) uses_old_self: bool,
    /// Whether the rule also runs when there is no previous value (`optionalOldSelf`).
    is_old_self_optional: bool,
    /// Whether the rule sees the types of the schema, and not those of JSON. A stored rule may have been written for the
    /// types of JSON, as in `self.time.startsWith('2')`.
    is_typed: bool,
}

impl Rule {
    /// Parses one item of `x-kubernetes-validations`. `patterns` compiles the regular expressions in the rule.
    pub(super) fn parse(
        rule: &Value,
        index: usize,
        patterns: &mut Patterns,
    ) -> Result<Self, CompileError> {
        let string_field = |field: &str| rule[field].as_str().unwrap_or_default();
        let message =
            Some(string_field("message").to_owned()).filter(|message| !message.is_empty());
        let message_expression =
            Some(string_field("messageExpression")).filter(|text| !text.is_empty());
        let program = Program::parse(string_field("rule"), patterns)?;
        let is_old_self_optional = rule["optionalOldSelf"] == true;
        Ok(Self {
            index,
            is_typed: false,
            uses_old_self: program.uses("oldSelf"),
            program,
            text: string_field("rule").trim().replace('\n', " "),
            message,
            message_program: message_expression
                .map(|text| Program::parse(text, patterns))
                .transpose()?,
            reason: string_field("reason").to_owned(),
            field_path: string_field("fieldPath").to_owned(),
            is_old_self_optional,
        })
    }

    /// Checks the rule against the types of its schema. If it fits them, it sees these types from now on. Otherwise,
    /// returns the name of the rule's field that does not fit, and why.
    pub(super) fn adopt_types(&mut self, schema: &Schema) -> Result<(), (&'static str, String)> {
        let mut old_type = Type::of(schema);
        if self.is_old_self_optional {
            old_type = Type::Optional(Rc::new(old_type));
        }
        let variables = BTreeMap::from([("self", Type::of(schema)), ("oldSelf", old_type)]);
        self.program
            .check_result(&variables, &Type::BOOL)
            .map_err(|why| ("rule", why))?;
        if let Some(program) = &self.message_program {
            program
                .check_result(&variables, &Type::STRING)
                .map_err(|why| ("messageExpression", why))?;
        }
        self.is_typed = true;
        Ok(())
    }

    /// The values of the CEL variables `self` and `oldSelf`.
    fn variables<'a>(
        &self,
        value: &'a Value,
        old_value: Option<&'a Value>,
        schema: &'a Schema,
    ) -> BTreeMap<&'a str, Val<'a>> {
        let convert = |value: &'a Value| {
            if self.is_typed {
                cel::from_schema(value, schema)
            } else {
                cel::from_json(value)
            }
        };
        let mut variables = BTreeMap::from([("self", convert(value))]);
        let old_value = old_value.map(convert);
        if self.is_old_self_optional {
            variables.insert("oldSelf", Val::Optional(old_value.map(Rc::new)));
        } else if let Some(old_value) = old_value {
            variables.insert("oldSelf", old_value);
        }
        variables
    }

    /// The error message if the value violates the rule; `None` otherwise. `old_value` is the value before the update.
    /// `remaining_steps` limits the work of the evaluation, and is reduced by the steps that were taken.
    pub(super) fn check(
        &self,
        value: &Value,
        old_value: Option<&Value>,
        schema: &Schema,
        remaining_steps: &mut usize,
    ) -> Option<String> {
        if self.uses_old_self && !self.is_old_self_optional && old_value.is_none() {
            return None;
        }
        // Each rule parses a string with a format again. If the steps do not suffice, the evaluation fails at once.
        let texts = old_value
            .into_iter()
            .chain([value])
            .filter_map(Value::as_str);
        let parsed_bytes: usize = texts.filter(|_| schema.has_cel_types).map(str::len).sum();
        *remaining_steps = remaining_steps.saturating_sub(parsed_bytes / PARSED_BYTES_PER_STEP);
        let variables = self.variables(value, old_value, schema);
        match self.program.run(variables.clone(), remaining_steps) {
            Ok(Val::Bool(true)) => return None,
            Ok(Val::Bool(false)) => {}
            Ok(_) => return Some(format!("{}: the rule is neither true nor false", self.text)),
            Err(why) => return Some(format!("{why} evaluating rule: {}", self.text)),
        }
        let computed_message = self.message_program.as_ref().and_then(|program| {
            match program.run(variables, remaining_steps) {
                Ok(Val::Text(text))
                    if text.len() <= cel::COMPUTED_MESSAGE_BYTES_MAX && !text.trim().is_empty() =>
                {
                    Some(text.to_string())
                }
                _ => None,
            }
        });
        let static_message = || {
            self.message
                .clone()
                .unwrap_or_else(|| format!("failed rule: {}", self.text))
        };
        Some(computed_message.unwrap_or_else(static_message))
    }
}
