//! `matchConditions`: CEL expressions that decide whether a webhook or a policy applies to a request.

use std::cell::Cell;
use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::lazy_program::LazyProgram;
use crate::cel::{self, CompileError, Program, Val};
use crate::rbac::Authorizer;
use crate::request::names;
use crate::schema::json::non_empty_str;
use crate::validate::Causes;

/// The maximum number of conditions of one webhook or policy, as in Kubernetes.
const CONDITIONS_MAX: usize = 64;
/// The maximum number of CEL evaluation steps for all conditions of one webhook in one request. This many steps take
/// about 50 ms.
const CONDITION_STEPS_MAX: usize = 1_000_000;
/// The maximum number of steps for all webhooks and policies together in one request. This many steps take 0.15 to 0.4 s,
/// and a few times as long on a busy node.
const REQUEST_STEPS_MAX: usize = 3_000_000;
/// The variables that all expressions of webhooks and policies may read.
const VARIABLES: [&str; 3] = ["object", "oldObject", "request"];
/// The name of the variable with which an expression checks the client's permissions. It is not in [`VARIABLES`],
/// because a policy's `messageExpression` may not read it.
pub(crate) const AUTHORIZER: &str = "authorizer";

/// The number of evaluation steps that a request may still use (see [`REQUEST_STEPS_MAX`]). All webhooks and policies
/// share this budget, because there may be a thousand policies, and each write waits for all of them.
#[derive(Debug)]
pub(crate) struct StepBudget {
    remaining: Cell<usize>,
    /// Whether one policy or webhook has used all the steps that [`Self::spend`] gave it.
    has_reached_limit: Cell<bool>,
}

impl StepBudget {
    /// The budget for a request that writes `count` objects.
    pub(crate) fn for_objects(count: usize) -> Self {
        Self {
            remaining: Cell::new(count * REQUEST_STEPS_MAX),
            has_reached_limit: Cell::new(false),
        }
    }

    /// Subtracts steps for work outside of expressions, such as reading a policy's parameters.
    pub(crate) fn subtract(&self, steps: usize) {
        self.remaining.update(|left| left.saturating_sub(steps));
    }

    /// Whether no step is left.
    pub(crate) fn is_used_up(&self) -> bool {
        self.remaining.get() == 0
    }

    /// The warning for a request that was allowed although it used up this budget, or the steps of one policy or webhook.
    pub(crate) fn warning(&self) -> Option<String> {
        let text = "this request reached a limit on CEL evaluation steps, so admission policies and webhooks with \
                    `failurePolicy: Ignore` may have been skipped; use fewer or simpler expressions, or a smaller object";
        (self.is_used_up() || self.has_reached_limit.get()).then(|| text.to_owned())
    }

    /// Runs `compute` with at most `steps_max` steps. `compute` gets a counter of its remaining steps, and decreases
    /// that counter. Afterwards, the used steps are subtracted from this budget.
    pub(crate) fn spend<T>(&self, steps_max: usize, compute: impl FnOnce(&mut usize) -> T) -> T {
        let allowance = steps_max.min(self.remaining.get());
        let mut remaining = allowance;
        let result = compute(&mut remaining);
        self.subtract(allowance - remaining);
        if remaining == 0 {
            self.has_reached_limit.set(true);
        }
        result
    }
}

/// One item of `matchConditions`.
#[derive(Debug)]
pub(crate) struct Condition {
    name: String,
    program: LazyProgram,
}

impl Condition {
    /// Reads all conditions.
    pub(crate) fn read_all(conditions: &Value) -> Vec<Self> {
        let conditions = conditions.as_array().into_iter().flatten();
        let read_condition = |condition: &Value| {
            Some(Self {
                name: condition["name"].as_str()?.to_owned(),
                program: LazyProgram::read(condition, "expression")?,
            })
        };
        conditions.filter_map(read_condition).collect()
    }
}

/// Whether all conditions are true. If one condition is false, errors in the other conditions are ignored.
pub(crate) fn all_hold(
    conditions: &[Condition],
    variables: &BTreeMap<&str, Val<'_>>,
    budget: &StepBudget,
) -> Result<bool, String> {
    let evaluate = |steps: &mut usize| {
        let mut error = None;
        for condition in conditions {
            match condition.program.run(variables.clone(), steps) {
                Ok(Val::Bool(true)) => {}
                Ok(Val::Bool(false)) => return Ok(false),
                Ok(_) => error = Some(format!("{}: the result is not a boolean", condition.name)),
                Err(why) => error = Some(format!("{}: {why}", condition.name)),
            }
        }
        error.map_or(Ok(true), Err)
    };
    budget.spend(CONDITION_STEPS_MAX, evaluate)
}

/// The variables that every condition may read.
pub(crate) fn variables<'a>(
    object: &'a Value,
    old_object: &'a Value,
    request: &'a Value,
    authorizer: &'a Authorizer<'a>,
) -> BTreeMap<&'a str, Val<'a>> {
    let values = [object, old_object, request].map(cel::from_json);
    let mut variables: BTreeMap<_, _> = VARIABLES.into_iter().zip(values).collect();
    variables.insert(AUTHORIZER, cel::authorizer(authorizer, request));
    variables
}

/// Validates a list of conditions. Their expressions may read [`VARIABLES`] and `extra_variables`.
pub(crate) fn check(conditions: &Value, path: &str, extra_variables: &[&str], causes: &mut Causes) {
    let conditions = conditions.as_array().map_or(&[][..], Vec::as_slice);
    if conditions.len() > CONDITIONS_MAX {
        causes.too_many(path, conditions.len(), CONDITIONS_MAX as u64);
        return;
    }
    let mut seen_names = Vec::new();
    for (index, condition) in conditions.iter().enumerate() {
        let path = format!("{path}[{index}]");
        let name = condition["name"].as_str().unwrap_or_default();
        if name.is_empty() {
            causes.required(format!("{path}.name"), "");
        } else if let Some(error) = names::qualified_name_error(name) {
            causes.invalid(format!("{path}.name"), &json!(name), &error);
        }
        if seen_names.contains(&name) {
            causes.duplicate(format!("{path}.name"), &json!(name));
        }
        seen_names.push(name);
        check_expression(condition, &path, "expression", extra_variables, causes);
    }
}

/// Validates the CEL expression in `parent[field]`. The expression may read [`VARIABLES`] and `extra_variables`.
pub(crate) fn check_expression(
    parent: &Value,
    path: &str,
    field: &str,
    extra_variables: &[&str],
    causes: &mut Causes,
) {
    let path = format!("{path}.{field}");
    let Some(text) = non_empty_str(&parent[field]) else {
        return causes.required(path, "");
    };
    if let Err(why) = compile(text, extra_variables) {
        causes.invalid(path, &json!(text), &format!("compilation failed: {why}"));
    }
}

fn compile(text: &str, extra_variables: &[&str]) -> Result<Program, CompileError> {
    let declared_variables: Vec<&str> = VARIABLES.iter().chain(extra_variables).copied().collect();
    Program::parse_with_variables(text, &declared_variables)
}

#[cfg(test)]
mod tests {
    use kagero_store::View;

    use super::*;
    use crate::rbac::User;

    /// Regression test: a large object could skip a policy with `failurePolicy: Ignore`, and the client got no warning.
    #[test]
    fn the_client_is_warned_if_one_computation_uses_all_its_steps() {
        let budget = StepBudget::for_objects(1);
        budget.spend(100, |steps| *steps = 1);
        assert_eq!(budget.warning(), None);
        budget.spend(100, |steps| *steps = 0);
        assert!(!budget.is_used_up());
        assert!(budget.warning().is_some());
    }

    #[test]
    fn a_false_condition_hides_errors_in_other_conditions() {
        let conditions = Condition::read_all(&json!([
            {"name": "broken", "expression": "object.absent == 1"},
            {"name": "b", "expression": "object.metadata.name != 'skip-me'"},
        ]));
        let evaluate = |name: &str| {
            let object = json!({"metadata": {"name": name}});
            let view = View::default();
            let authorizer = Authorizer::new(&view, User::default());
            let variables = variables(&object, &Value::Null, &Value::Null, &authorizer);
            super::all_hold(&conditions, &variables, &StepBudget::for_objects(1))
        };
        assert_eq!(evaluate("skip-me"), Ok(false));
        assert!(evaluate("other").unwrap_err().starts_with("broken: "));
    }

    #[test]
    fn a_condition_that_does_not_compile_is_refused() {
        let errors_of = |expression: &str| {
            let mut causes = Causes::default();
            let condition = json!([{"name": "a", "expression": expression}]);
            check(&condition, "c", &[], &mut causes);
            causes.to_string()
        };
        assert_eq!(errors_of("object.a == request.b && oldObject == null"), "");
        for invalid_expression in ["... [] bad", "params.x", ""] {
            let messages = errors_of(invalid_expression);
            assert!(messages.contains("c[0].expression"), "{messages}");
        }
        assert!(errors_of("params.x").contains("compilation failed: undeclared"));
    }
}
