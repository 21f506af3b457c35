//! The rules in CEL of a schema (`x-kubernetes-validations`).

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::rc::Rc;

use serde_json::Value;

use super::pattern::Patterns;
use super::structure::Schema;
use super::values::type_name;
use crate::resource::cel::{self, CompileError, Program, Val};
use crate::resource::validate::Causes;

/// How many steps all rules may take for one object: about 0.3 s. Kubernetes estimates the cost when the definition is
/// written; here it is counted when a rule runs.
const STEPS_MAX: usize = 5_000_000;

/// A rule.
#[derive(Debug)]
pub(super) struct Rule {
    program: Program,
    text: String,
    message: Option<String>,
    message_program: Option<Program>,
    reason: String,
    /// The field that is blamed, relative to the value.
    field: String,
    /// The rule compares with the value before (`oldSelf`): Kubernetes' "transition rule".
    is_transition: bool,
    /// `oldSelf` may be absent.
    optional_before: bool,
}

impl Rule {
    /// Reads a rule.
    pub(super) fn read(rule: &Value, memory: &mut Patterns) -> Result<Self, CompileError> {
        let text = |field: &str| rule[field].as_str().unwrap_or_default();
        let message = Some(text("message").to_owned()).filter(|message| !message.is_empty());
        let computed = Some(text("messageExpression")).filter(|text| !text.is_empty());
        let program = Program::parse(text("rule"), memory)?;
        let optional_before = rule["optionalOldSelf"] == true;
        Ok(Self {
            is_transition: program.uses("oldSelf"),
            program,
            text: text("rule").trim().replace('\n', " "),
            message,
            message_program: computed
                .map(|text| Program::parse(text, memory))
                .transpose()?,
            reason: text("reason").to_owned(),
            field: text("fieldPath").to_owned(),
            optional_before,
        })
    }

    fn variables<'a>(
        &self,
        value: &'a Value,
        before: Option<&'a Value>,
    ) -> BTreeMap<&'a str, Val<'a>> {
        let mut variables = BTreeMap::from([("self", cel::object(value))]);
        let before = before.map(cel::object);
        if self.optional_before {
            variables.insert("oldSelf", Val::Optional(before.map(Rc::new)));
        } else if let Some(before) = before {
            variables.insert("oldSelf", before);
        }
        variables
    }

    /// What is wrong with a value, if the rule does not hold.
    fn judge(&self, value: &Value, before: Option<&Value>, steps: &mut usize) -> Option<String> {
        if self.is_transition && !self.optional_before && before.is_none() {
            return None;
        }
        match self.program.run(self.variables(value, before), steps) {
            Ok(Val::Bool(true)) => return None,
            Ok(Val::Bool(false)) => {}
            Ok(_) => return Some(format!("{}: the rule is neither true nor false", self.text)),
            Err(why) => return Some(format!("{}: {why}", self.text)),
        }
        let computed = self.message_program.as_ref().and_then(|program| {
            match program.run(self.variables(value, before), steps) {
                Ok(Val::Text(text)) if !text.trim().is_empty() => Some(text.to_string()),
                _ => None,
            }
        });
        let plain = || {
            self.message
                .clone()
                .unwrap_or_else(|| format!("failed rule: {}", self.text))
        };
        Some(computed.unwrap_or_else(plain))
    }
}

/// Adds what breaks the rules. What is as in `before` is only checked by transition rules, as in Kubernetes.
pub(super) fn check(object: &Value, before: Option<&Value>, schema: &Schema, causes: &mut Causes) {
    let mut check = Check {
        causes,
        path: String::new(),
        steps: STEPS_MAX,
        is_unchanged: false,
    };
    check.value(object, before, schema);
}

struct Check<'a> {
    causes: &'a mut Causes,
    path: String,
    steps: usize,
    /// Whether the value at `path`, or one around it, is as it was before.
    is_unchanged: bool,
}

impl Check<'_> {
    /// Checks a field or an item.
    fn at(
        &mut self,
        step: std::fmt::Arguments<'_>,
        value: &Value,
        before: Option<&Value>,
        schema: &Schema,
    ) {
        let (length, is_unchanged) = (self.path.len(), self.is_unchanged);
        self.path
            .write_fmt(step)
            .expect("a string can always be written to");
        self.value(value, before, schema);
        self.path.truncate(length);
        self.is_unchanged = is_unchanged;
    }

    fn value(&mut self, value: &Value, before: Option<&Value>, schema: &Schema) {
        if !schema.has_expressions || value.is_null() {
            return;
        }
        self.is_unchanged = self.is_unchanged || before == Some(value);
        for rule in &schema.expressions {
            if self.is_unchanged && !rule.is_transition {
                continue;
            }
            if let Some(why) = rule.judge(value, before, &mut self.steps) {
                self.blame(rule, value, &why);
            }
        }
        match value {
            Value::Object(members) => {
                let dot = if self.path.is_empty() { "" } else { "." };
                for (name, value) in members {
                    if let Some(schema) = schema.member(name) {
                        let before = before.and_then(|before| before.get(name));
                        self.at(format_args!("{dot}{name}"), value, before, schema);
                    }
                }
            }
            Value::Array(items) => {
                let Some(schema_of_item) = &schema.items else {
                    return;
                };
                for (at, (item, before)) in schema.ownership.with_earlier(items, before).enumerate()
                {
                    self.at(format_args!("[{at}]"), item, before, schema_of_item);
                }
            }
            _ => {}
        }
    }

    fn blame(&mut self, rule: &Rule, value: &Value, why: &str) {
        let field = format!("{}{}", self.path, rule.field);
        let field = field.trim_start_matches('.');
        match rule.reason.as_str() {
            "FieldValueRequired" => self.causes.required(field, why),
            "FieldValueForbidden" => self.causes.forbidden(field, why),
            _ => self.causes.invalid(field, &type_name(value).into(), why),
        }
    }
}
