//! [`Rule`]: one CEL rule of a schema (an item of `x-kubernetes-validations`).

use std::collections::BTreeMap;
use std::rc::Rc;

use serde_json::Value;

use super::pattern::Patterns;
use crate::resource::cel::{self, CompileError, Program, Val};

/// A parsed validation rule.
#[derive(Debug)]
pub(super) struct Rule {
    program: Program,
    text: String,
    message: Option<String>,
    message_program: Option<Program>,
    pub(super) reason: String,
    /// The rule's `fieldPath`: the field that an error is reported for, relative to the checked value.
    pub(super) field: String,
    /// Whether the rule compares with the previous value (`oldSelf`). Kubernetes calls this a "transition rule".
    pub(super) is_transition: bool,
    /// Whether the rule also runs when there is no previous value (`optionalOldSelf`).
    is_old_self_optional: bool,
}

impl Rule {
    /// Reads a rule.
    pub(super) fn read(rule: &Value, patterns: &mut Patterns) -> Result<Self, CompileError> {
        let text = |field: &str| rule[field].as_str().unwrap_or_default();
        let message = Some(text("message").to_owned()).filter(|message| !message.is_empty());
        let message_expression = Some(text("messageExpression")).filter(|text| !text.is_empty());
        let program = Program::parse(text("rule"), patterns)?;
        let is_old_self_optional = rule["optionalOldSelf"] == true;
        Ok(Self {
            is_transition: program.uses("oldSelf"),
            program,
            text: text("rule").trim().replace('\n', " "),
            message,
            message_program: message_expression
                .map(|text| Program::parse(text, patterns))
                .transpose()?,
            reason: text("reason").to_owned(),
            field: text("fieldPath").to_owned(),
            is_old_self_optional,
        })
    }

    fn variables<'a>(
        &self,
        value: &'a Value,
        before: Option<&'a Value>,
    ) -> BTreeMap<&'a str, Val<'a>> {
        let mut variables = BTreeMap::from([("self", cel::object(value))]);
        let before = before.map(cel::object);
        if self.is_old_self_optional {
            variables.insert("oldSelf", Val::Optional(before.map(Rc::new)));
        } else if let Some(before) = before {
            variables.insert("oldSelf", before);
        }
        variables
    }

    /// The error message if the value violates the rule; `None` otherwise.
    pub(super) fn check(
        &self,
        value: &Value,
        before: Option<&Value>,
        steps_left: &mut usize,
    ) -> Option<String> {
        if self.is_transition && !self.is_old_self_optional && before.is_none() {
            return None;
        }
        match self.program.run(self.variables(value, before), steps_left) {
            Ok(Val::Bool(true)) => return None,
            Ok(Val::Bool(false)) => {}
            Ok(_) => return Some(format!("{}: the rule is neither true nor false", self.text)),
            Err(why) => return Some(format!("{}: {why}", self.text)),
        }
        let computed_message = self.message_program.as_ref().and_then(|program| {
            match program.run(self.variables(value, before), steps_left) {
                Ok(Val::Text(text)) if !text.trim().is_empty() => Some(text.to_string()),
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
