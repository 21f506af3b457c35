//! [`Rule`]: one CEL rule of a schema (an item of `x-kubernetes-validations`).

use std::collections::BTreeMap;
use std::rc::Rc;

use serde_json::Value;

use super::pattern::Patterns;
use crate::cel::{self, CompileError, Program, Val};

/// A parsed validation rule.
#[derive(Debug)]
pub(super) struct Rule {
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
}

impl Rule {
    /// Parses one item of `x-kubernetes-validations`. `patterns` compiles the regular expressions in the rule.
    pub(super) fn parse(rule: &Value, patterns: &mut Patterns) -> Result<Self, CompileError> {
        let string_field = |field: &str| rule[field].as_str().unwrap_or_default();
        let message =
            Some(string_field("message").to_owned()).filter(|message| !message.is_empty());
        let message_expression =
            Some(string_field("messageExpression")).filter(|text| !text.is_empty());
        let program = Program::parse(string_field("rule"), patterns)?;
        let is_old_self_optional = rule["optionalOldSelf"] == true;
        Ok(Self {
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

    /// The values of the CEL variables `self` and `oldSelf`.
    fn variables<'a>(
        &self,
        value: &'a Value,
        old_value: Option<&'a Value>,
    ) -> BTreeMap<&'a str, Val<'a>> {
        let mut variables = BTreeMap::from([("self", cel::from_json(value))]);
        let old_value = old_value.map(cel::from_json);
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
        remaining_steps: &mut usize,
    ) -> Option<String> {
        if self.uses_old_self && !self.is_old_self_optional && old_value.is_none() {
            return None;
        }
        match self
            .program
            .run(self.variables(value, old_value), remaining_steps)
        {
            Ok(Val::Bool(true)) => return None,
            Ok(Val::Bool(false)) => {}
            Ok(_) => return Some(format!("{}: the rule is neither true nor false", self.text)),
            Err(why) => return Some(format!("{}: {why}", self.text)),
        }
        let computed_message = self.message_program.as_ref().and_then(|program| {
            match program.run(self.variables(value, old_value), remaining_steps) {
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
