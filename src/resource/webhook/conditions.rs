//! `matchConditions`: CEL expressions that decide whether a webhook or a policy applies to a request.

use std::cell::Cell;
use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::resource::cel::{self, CompileError, Program, Val};
use crate::resource::rbac::Authorizer;
use crate::resource::request::names;
use crate::resource::schema::json::non_empty_str;
use crate::resource::validate::Causes;

/// The maximum number of conditions of one webhook or policy, as in Kubernetes.
const CONDITIONS_MAX: usize = 64;
/// How many steps all conditions of one webhook may take for one request: about 50 ms.
const STEPS_MAX: usize = 1_000_000;
/// How many steps the conditions of all webhooks and all policies together may take for one request: about half a second.
const ALL_STEPS_MAX: usize = 10_000_000;
/// The variables that all expressions of webhooks and policies may read.
const VARIABLES: [&str; 3] = ["object", "oldObject", "request"];
/// The variable that checks the sender's permissions. Message expressions cannot read it.
pub(crate) const AUTHORIZER: &str = "authorizer";

/// The remaining part of [`ALL_STEPS_MAX`]. There may be a thousand policies, and each write waits for all of them.
#[derive(Debug)]
pub(crate) struct Steps(Cell<usize>);

impl Steps {
    /// The budget for a request that writes this many objects.
    pub(crate) fn for_objects(count: usize) -> Self {
        Self(Cell::new(count * ALL_STEPS_MAX))
    }

    /// Runs `compute` with at most `most` steps, and subtracts the steps that it used.
    pub(crate) fn spend<T>(&self, most: usize, compute: impl FnOnce(&mut usize) -> T) -> T {
        let given = most.min(self.0.get());
        let mut left = given;
        let computed = compute(&mut left);
        self.0.set(self.0.get().saturating_sub(given - left));
        computed
    }
}

/// A condition.
#[derive(Debug)]
pub(crate) struct Condition {
    name: String,
    program: Program,
}

impl Condition {
    /// Parses all conditions. Validation has already rejected conditions that cannot be parsed.
    pub(crate) fn read_all(conditions: &Value) -> Vec<Self> {
        let conditions = conditions.as_array().into_iter().flatten();
        let read = |condition: &Value| {
            Some(Self {
                name: condition["name"].as_str()?.to_owned(),
                program: Program::parse_alone(condition["expression"].as_str()?).ok()?,
            })
        };
        conditions.filter_map(read).collect()
    }
}

/// Whether all conditions are true. If one is false, errors in the others are ignored.
pub(crate) fn hold(
    conditions: &[Condition],
    variables: &BTreeMap<&str, Val<'_>>,
    steps: &Steps,
) -> Result<bool, String> {
    let hold = |steps: &mut usize| {
        let mut failed = None;
        for condition in conditions {
            match condition.program.run(variables.clone(), steps) {
                Ok(Val::Bool(true)) => {}
                Ok(Val::Bool(false)) => return Ok(false),
                Ok(_) => failed = Some(format!("{}: it is neither true nor false", condition.name)),
                Err(why) => failed = Some(format!("{}: {why}", condition.name)),
            }
        }
        failed.map_or(Ok(true), Err)
    };
    steps.spend(STEPS_MAX, hold)
}

/// The variables that every condition may read.
pub(crate) fn variables<'a>(
    object: &'a Value,
    before: &'a Value,
    request: &'a Value,
    authorizer: &'a Authorizer<'a>,
) -> BTreeMap<&'a str, Val<'a>> {
    let values = [object, before, request].map(cel::object);
    let mut variables: BTreeMap<_, _> = VARIABLES.into_iter().zip(values).collect();
    variables.insert(AUTHORIZER, cel::authorizer(authorizer, request));
    variables
}

/// Validates a list of conditions.
pub(crate) fn check(conditions: &Value, path: &str, more: &[&str], causes: &mut Causes) {
    let conditions = conditions.as_array().map_or(&[][..], Vec::as_slice);
    if conditions.len() > CONDITIONS_MAX {
        causes.too_many(path, conditions.len(), CONDITIONS_MAX as u64);
        return;
    }
    let mut seen = Vec::new();
    for (at, condition) in conditions.iter().enumerate() {
        let path = format!("{path}[{at}]");
        let name = condition["name"].as_str().unwrap_or_default();
        if name.is_empty() {
            causes.required(format!("{path}.name"), "");
        } else if let Some(complaint) = names::qualified(name) {
            causes.invalid(format!("{path}.name"), &json!(name), &complaint);
        }
        if seen.contains(&name) {
            causes.duplicate(format!("{path}.name"), &json!(name));
        }
        seen.push(name);
        expression(condition, &path, "expression", more, causes);
    }
}

/// Validates the expression in a field. It may read the variables of conditions, and those in `more`.
pub(crate) fn expression(of: &Value, path: &str, field: &str, more: &[&str], causes: &mut Causes) {
    let path = format!("{path}.{field}");
    let Some(text) = non_empty_str(&of[field]) else {
        return causes.required(path, "");
    };
    if let Err(why) = compile(text, more) {
        causes.invalid(path, &json!(text), &format!("compilation failed: {why}"));
    }
}

fn compile(text: &str, more: &[&str]) -> Result<Program, CompileError> {
    let declared: Vec<&str> = VARIABLES.iter().chain(more).copied().collect();
    Program::parse_with(text, &declared)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resource::rbac::User;
    use crate::store::View;

    #[test]
    fn one_false_condition_decides() {
        let conditions = Condition::read_all(&json!([
            {"name": "broken", "expression": "object.absent == 1"},
            {"name": "b", "expression": "object.metadata.name != 'skip-me'"},
        ]));
        let hold = |name: &str| {
            let object = json!({"metadata": {"name": name}});
            let view = View::default();
            let authorizer = Authorizer::new(&view, User::default());
            let variables = variables(&object, &Value::Null, &Value::Null, &authorizer);
            super::hold(&conditions, &variables, &Steps::for_objects(1))
        };
        assert_eq!(hold("skip-me"), Ok(false));
        assert!(hold("other").unwrap_err().starts_with("broken: "));
    }

    #[test]
    fn a_condition_that_does_not_compile_is_refused() {
        let faults = |expression: &str| {
            let mut causes = Causes::default();
            let condition = json!([{"name": "a", "expression": expression}]);
            check(&condition, "c", &[], &mut causes);
            causes.to_string()
        };
        assert_eq!(faults("object.a == request.b && oldObject == null"), "");
        for bad in ["... [] bad", "params.x", ""] {
            let messages = faults(bad);
            assert!(messages.contains("c[0].expression"), "{messages}");
        }
        assert!(faults("params.x").contains("compilation failed: undeclared"));
    }
}
