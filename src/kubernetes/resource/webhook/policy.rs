//! Admission policies: CEL rules that the API server itself applies to clients' writes, without a webhook.
//!
//! These are Kubernetes' `ValidatingAdmissionPolicy` and `MutatingAdmissionPolicy`. A policy takes effect only when a
//! binding object refers to it. `plan/policies.rs` decides when policies run.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use kagero_store::View;
use serde_json::Value;

use super::conditions::{self, Condition, StepBudget};
use super::lazy_program::LazyProgram;
use super::matching::{Matching, Target};
use super::parse_cache::ParseCache;
use super::rule_index::any_rule_matches;
use crate::cel::{self, Text, Val};
use crate::limits::DEPTH_MAX;
use crate::rbac::Authorizer;
use crate::schema::json::{min_encoded_bytes, non_empty_str};

/// The maximum number of CEL evaluation steps for one policy in one write. This many steps take about 0.1 s.
const STEPS_MAX: usize = 2_000_000;
/// The minimum cost of an expression, in steps. This cost applies even if the expression fails at once.
const EXPRESSION_STEPS_MIN: usize = 16;
/// Copying this many bytes of a message or an annotation costs one step.
const COPIED_BYTES_PER_STEP: usize = 64;

const NAMESPACE_VARIABLE: &str = "namespaceObject";
const VALIDATING_PREFIX: &str = "validatingadmissionpolicies.admissionregistration.k8s.io/";
const MUTATING_PREFIX: &str = "mutatingadmissionpolicies.admissionregistration.k8s.io/";

static POLICIES: ParseCache<Policy> = ParseCache::new();
static BINDINGS: ParseCache<Binding> = ParseCache::new();

/// A parsed validating or mutating admission policy.
#[derive(Debug)]
pub(crate) struct Policy {
    pub name: String,
    /// Selects the writes that the policy applies to (`matchConstraints`).
    pub matching: Matching,
    conditions: Vec<Condition>,
    /// Whether the write continues if an expression fails, or if the parameters are missing.
    ignores_failure: bool,
    /// Whether a later change of the object causes a second run of the policy (`reinvocationPolicy: IfNeeded`).
    pub is_reinvocable: bool,
    /// The `apiVersion` and `kind` of the objects that hold the policy's parameters.
    pub param_kind: Option<(String, String)>,
    /// Whether an expression may read `namespaceObject`. If not, the caller need not decode the Namespace.
    pub may_read_namespace: bool,
    /// `variables`: each name with the expression that computes its value.
    variables: Vec<(String, LazyProgram)>,
    validations: Vec<Validation>,
    /// `auditAnnotations`: each key with the expression that computes its value.
    audit_annotations: Vec<(String, LazyProgram)>,
    mutations: Vec<Mutation>,
    /// The steps that each evaluation costs in addition to the steps of its expressions.
    fixed_steps: usize,
}

#[derive(Debug)]
struct Validation {
    program: LazyProgram,
    message: Option<String>,
    message_program: Option<LazyProgram>,
    reason: Option<String>,
}

#[derive(Debug)]
enum Mutation {
    /// The expression returns a configuration that is merged into the object.
    Merge(LazyProgram),
    /// The expression returns a JSON patch.
    Patch(LazyProgram),
}

/// A binding, which puts a policy into effect.
#[derive(Debug)]
pub(crate) struct Binding {
    pub name: String,
    pub policy_name: String,
    /// Limits the writes that the binding applies to.
    pub matching: Option<Matching>,
    /// Selects the objects that are the policy's parameters.
    pub param_ref: Value,
    /// Whether a failed validation denies the write.
    pub denies: bool,
    /// Whether a failed validation causes a warning for the client.
    pub warns: bool,
    /// Whether a failed validation is recorded in the audit log.
    pub audits: bool,
    /// The `validationActions` as JSON. `denies`, `warns` and `audits` are parsed from this list.
    pub actions: Value,
}

/// The value that a mutation has computed: a configuration to merge into the object, or a JSON patch.
#[derive(Debug, PartialEq)]
pub(crate) enum MutationResult {
    Merge(Value),
    Patch(Value),
}

/// A failed validation.
#[derive(Debug, PartialEq)]
pub(crate) struct Violation {
    pub message: String,
    /// The `reason` of the error that the client gets, such as `Forbidden` or `Invalid`.
    pub reason: String,
}

/// The result of validating a write with one policy.
#[derive(Debug, Default)]
pub(crate) struct Evaluation {
    /// The failed validations, each with its index in `spec.validations`. The binding's `validationActions` decide
    /// whether a failed validation denies the write.
    pub violations: Vec<(usize, Violation)>,
    /// Errors in the policy itself. Such an error denies the write, whatever the binding's actions are.
    pub policy_errors: Vec<Violation>,
    /// Keys and texts for the audit log.
    pub audit_annotations: Vec<(String, String)>,
}

/// The write that a policy is applied to.
#[derive(Clone, Copy)]
pub(crate) struct Write<'a> {
    pub object: &'a Value,
    /// The object before the write (`oldObject` in an expression).
    pub before: &'a Value,
    pub request: &'a Value,
    /// The Namespace that contains the object. Null if the object has no namespace, or if the policy does not read it.
    pub namespace: &'a Value,
    pub authorizer: &'a Authorizer<'a>,
    /// The budget of CEL evaluation steps that all policies and webhooks of the request share.
    pub steps: &'a StepBudget,
}

/// All mutating policies, or all validating policies. Call it only on a worker thread.
pub(crate) fn policies(view: &View, mutating: bool) -> Vec<Arc<Policy>> {
    POLICIES.all(view, policies_prefix(mutating), Policy::read)
}

fn policies_prefix(mutating: bool) -> &'static str {
    if mutating {
        MUTATING_PREFIX
    } else {
        VALIDATING_PREFIX
    }
}

/// The bindings of all mutating policies, or of all validating policies.
pub(crate) fn bindings(view: &View, mutating: bool) -> Vec<Arc<Binding>> {
    BINDINGS.all(view, bindings_prefix(mutating), Binding::read)
}

fn bindings_prefix(mutating: bool) -> &'static str {
    if mutating {
        "mutatingadmissionpolicybindings.admissionregistration.k8s.io/"
    } else {
        "validatingadmissionpolicybindings.admissionregistration.k8s.io/"
    }
}

/// Whether any binding exists and the rules of any policy match `target`. Selectors are not checked here.
pub(crate) fn any_policy_matches(view: &View, mutating: bool, target: &Target<'_>) -> bool {
    let has_bindings = view.range(bindings_prefix(mutating)).next().is_some();
    has_bindings && any_rule_matches(view, policies_prefix(mutating), target)
}

fn string_or_empty(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

impl Policy {
    fn read(object: &Value) -> Self {
        let spec = &object["spec"];
        let list = |field: &str| spec[field].as_array().into_iter().flatten();
        let read_named_program = |item: &Value, name_field: &str, expression_field: &str| {
            let program = LazyProgram::read(item, expression_field)?;
            Some((string_or_empty(&item[name_field]), program))
        };
        let read_variable = |item: &Value| read_named_program(item, "name", "expression");
        let read_annotation = |item: &Value| read_named_program(item, "key", "valueExpression");
        let param_kind = &spec["paramKind"];
        let variable_count = list("variables").count();
        // Each of the n variables gets a copy of all earlier ones: about n²/2 copies, at half a step each.
        let variable_copy_steps = variable_count * variable_count / 4;
        let expression_count =
            1 + variable_count + list("validations").count() + list("matchConditions").count();
        Self {
            name: string_or_empty(&object["metadata"]["name"]),
            matching: Matching::read(&spec["matchConstraints"], "resourceRules"),
            conditions: Condition::read_all(&spec["matchConditions"]),
            ignores_failure: spec["failurePolicy"] == "Ignore",
            is_reinvocable: spec["reinvocationPolicy"] == "IfNeeded",
            param_kind: param_kind.is_object().then(|| {
                let api_version = string_or_empty(&param_kind["apiVersion"]);
                (api_version, string_or_empty(&param_kind["kind"]))
            }),
            // A search in the text, because the expressions are parsed only when they run.
            may_read_namespace: spec.to_string().contains(NAMESPACE_VARIABLE),
            variables: list("variables").filter_map(read_variable).collect(),
            validations: list("validations").filter_map(Validation::read).collect(),
            audit_annotations: list("auditAnnotations")
                .filter_map(read_annotation)
                .collect(),
            mutations: list("mutations").filter_map(Mutation::read).collect(),
            fixed_steps: expression_count * EXPRESSION_STEPS_MIN
                + variable_copy_steps
                + min_encoded_bytes(spec) / COPIED_BYTES_PER_STEP,
        }
    }

    /// Validates a write. `params` is the object that holds the policy's parameters.
    pub(crate) fn evaluate(&self, write: Write<'_>, params: &Value) -> Evaluation {
        let evaluate = |steps: &mut usize| {
            let mut evaluation = Evaluation::default();
            let Some(variables) = self.compute_variables(write, params, steps)? else {
                return Ok(evaluation);
            };
            for (index, rule) in self.validations.iter().enumerate() {
                let result = rule.evaluate(&variables, steps);
                let failure = result.unwrap_or_else(|why| self.violation_unless_ignored(why));
                evaluation
                    .violations
                    .extend(failure.map(|violation| (index, violation)));
            }
            for (key, program) in &self.audit_annotations {
                match program.run(variables.clone(), steps) {
                    Ok(Val::Text(text)) if !text.trim().is_empty() => {
                        *steps = steps.saturating_sub(text.len() / COPIED_BYTES_PER_STEP);
                        let key = format!("{}/{key}", self.name);
                        evaluation.audit_annotations.push((key, text.trim().to_owned()));
                    }
                    Ok(Val::Text(blank)) => {
                        *steps = steps.saturating_sub(blank.len() / COPIED_BYTES_PER_STEP);
                    }
                    Ok(Val::Null) => {}
                    Ok(_) => evaluation.policy_errors.push(Violation::invalid(format!(
                        "the valueExpression of audit annotation '{key}' returns neither a string nor null"
                    ))),
                    Err(why) => evaluation.policy_errors.extend(self.violation_unless_ignored(format!(
                        "the valueExpression of audit annotation '{key}' resulted in error: {why}"
                    ))),
                }
            }
            Ok(evaluation)
        };
        let result = write.steps.spend(STEPS_MAX, evaluate);
        result.unwrap_or_else(|why: String| Evaluation {
            violations: self
                .violation_unless_ignored(why)
                .map(|violation| (0, violation))
                .into_iter()
                .collect(),
            ..Evaluation::default()
        })
    }

    /// Computes the mutation at `index` for a write with these parameters. Mutations are applied in order,
    /// and each one sees the result of the previous one.
    pub(crate) fn compute_mutation(
        &self,
        index: usize,
        write: Write<'_>,
        params: &Value,
    ) -> Result<Option<MutationResult>, Violation> {
        let Some(mutation) = self.mutations.get(index) else {
            return Ok(None);
        };
        let compute = |steps: &mut usize| {
            let Some(variables) = self.compute_variables(write, params, steps)? else {
                return Ok(None);
            };
            let (Mutation::Merge(program) | Mutation::Patch(program)) = mutation;
            let value = program.run(variables, steps)?.to_json()?;
            Ok(Some(match mutation {
                Mutation::Merge(_) => MutationResult::Merge(value),
                Mutation::Patch(_) => MutationResult::Patch(value),
            }))
        };
        let computed = write.steps.spend(STEPS_MAX, compute);
        computed.or_else(|why: String| self.violation_unless_ignored(why).map_or(Ok(None), Err))
    }

    /// The number of mutations in the policy.
    pub(crate) fn mutation_count(&self) -> usize {
        self.mutations.len()
    }

    /// The violation for a failed expression or a missing parameter; `None` if the policy ignores failures.
    pub(crate) fn violation_unless_ignored(&self, why: String) -> Option<Violation> {
        (!self.ignores_failure).then(|| Violation::invalid(why))
    }

    /// Computes all variables for the policy's expressions. Returns `None` if one of the `matchConditions` is false.
    fn compute_variables<'a>(
        &'a self,
        write: Write<'a>,
        params: &'a Value,
        steps: &mut usize,
    ) -> Result<Option<BTreeMap<&'a str, Val<'a>>>, String> {
        let Write {
            object,
            before,
            request,
            authorizer,
            ..
        } = write;
        write.steps.subtract(self.fixed_steps);
        if write.steps.is_used_up() {
            return Err("the policies take too many steps for this request".to_owned());
        }
        let mut scope = conditions::variables(object, before, request, authorizer);
        scope.insert("params", cel::from_json(params));
        scope.insert(NAMESPACE_VARIABLE, cel::from_json(write.namespace));
        if !conditions::all_hold(&self.conditions, &scope, write.steps)? {
            return Ok(None);
        }
        let mut computed_variables = Vec::new();
        for (name, program) in &self.variables {
            scope.insert("variables", Val::Map(Rc::new(computed_variables.clone())));
            // A variable whose expression fails is left out. Then only the expressions that read the variable fail.
            if let Ok(value) = program.run(scope.clone(), steps)
                && is_shallow(&value, DEPTH_MAX, steps)
            {
                computed_variables.push((Val::Text(Text::Borrowed(name)), value));
            }
        }
        scope.insert("variables", Val::Map(Rc::new(computed_variables)));
        Ok(Some(scope))
    }
}

/// Whether the lists and maps in `value` have fewer than `depth` levels of nesting. Each visited value costs a step.
///
/// Each variable of a policy can put the previous variable into a list, and so build a very deep value. Comparing or
/// dropping such a value could overflow the stack.
fn is_shallow(value: &Val<'_>, depth: usize, steps: &mut usize) -> bool {
    if depth == 0 || *steps == 0 {
        return false;
    }
    *steps -= 1;
    let mut check = |inner: &Val<'_>| is_shallow(inner, depth - 1, steps);
    match value {
        Val::List(items) => items.iter().all(check),
        Val::Map(entries) => entries
            .iter()
            .all(|(key, inner)| check(key) && check(inner)),
        Val::Optional(Some(inner)) => check(inner),
        _ => true,
    }
}

impl Violation {
    pub(crate) fn invalid(message: String) -> Self {
        let reason = "Invalid".to_owned();
        Self { message, reason }
    }
}

impl Validation {
    fn read(rule: &Value) -> Option<Self> {
        let text_of = |field: &str| non_empty_str(&rule[field]).map(str::to_owned);
        Some(Self {
            program: LazyProgram::read(rule, "expression")?,
            message: text_of("message"),
            message_program: LazyProgram::read(rule, "messageExpression"),
            reason: text_of("reason"),
        })
    }

    fn evaluate(
        &self,
        variables: &BTreeMap<&str, Val<'_>>,
        steps: &mut usize,
    ) -> Result<Option<Violation>, String> {
        let expression = self.program.text.trim();
        match self.program.run(variables.clone(), steps) {
            Ok(Val::Bool(true)) => return Ok(None),
            Ok(Val::Bool(false)) => {}
            Ok(_) => {
                return Err(format!(
                    "expression '{expression}' is neither true nor false"
                ));
            }
            Err(why) => {
                return Err(format!(
                    "expression '{expression}' resulted in error: {why}"
                ));
            }
        }
        let custom_message = self.message_program.as_ref();
        let custom_message =
            custom_message.and_then(|program| program.run(variables.clone(), steps).ok());
        let custom_message = match custom_message {
            Some(Val::Text(text))
                if text.len() <= cel::COMPUTED_MESSAGE_BYTES_MAX && !text.trim().is_empty() =>
            {
                Some(text.trim().to_owned())
            }
            _ => None,
        };
        let message = custom_message.or_else(|| self.message.clone());
        let reason = self.reason.clone();
        Ok(Some(Violation {
            message: message.unwrap_or_else(|| format!("failed expression: {expression}")),
            reason: reason.unwrap_or_else(|| "Invalid".to_owned()),
        }))
    }
}

impl Mutation {
    fn read(mutation: &Value) -> Option<Self> {
        if mutation["patchType"] == "JSONPatch" {
            return LazyProgram::read(&mutation["jsonPatch"], "expression").map(Self::Patch);
        }
        LazyProgram::read(&mutation["applyConfiguration"], "expression").map(Self::Merge)
    }
}

impl Binding {
    fn read(object: &Value) -> Self {
        let spec = &object["spec"];
        let actions = spec["validationActions"].as_array();
        let has_action =
            |action: &str| actions.is_some_and(|list| list.iter().any(|item| item == action));
        let matching = &spec["matchResources"];
        Self {
            name: string_or_empty(&object["metadata"]["name"]),
            policy_name: string_or_empty(&spec["policyName"]),
            matching: matching
                .is_object()
                .then(|| Matching::read_for_binding(matching)),
            param_ref: spec["paramRef"].clone(),
            denies: has_action("Deny"),
            warns: has_action("Warn"),
            audits: has_action("Audit"),
            actions: spec["validationActions"].clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::rbac::User;

    /// Calls `body` with a write by a user who has no permissions.
    fn with_write<T>(object: &Value, steps: &StepBudget, body: impl FnOnce(Write<'_>) -> T) -> T {
        let view = View::default();
        body(Write {
            object,
            before: &Value::Null,
            request: &Value::Null,
            namespace: &Value::Null,
            authorizer: &Authorizer::new(&view, User::default()),
            steps,
        })
    }

    fn evaluate(
        policy: &Policy,
        object: &Value,
        steps: &StepBudget,
        params: &Value,
    ) -> Vec<Violation> {
        let evaluation = with_write(object, steps, |write| policy.evaluate(write, params));
        let violations = evaluation.violations.into_iter();
        violations.map(|(_, violation)| violation).collect()
    }

    #[test]
    fn all_policies_share_one_step_budget() {
        let ten_items = "[0,1,2,3,4,5,6,7,8,9]";
        // Seven nested loops over ten items have 10^7 iterations.
        let slow_expression = (0..7).fold("true".to_owned(), |rule, n| {
            format!("{ten_items}.all(a{n}, {rule})")
        });
        let policy =
            Policy::read(&json!({"spec": {"validations": [{"expression": slow_expression}]}}));
        let steps = StepBudget::for_objects(1);
        let evaluate = || evaluate(&policy, &Value::Null, &steps, &Value::Null);
        let steps_left = || steps.spend(usize::MAX, |steps_left| *steps_left);
        assert!(steps_left() > 1_000_000);
        (0..1_000).for_each(|_| assert_eq!(evaluate().len(), 1, "the write should be refused"));
        assert_eq!(steps_left(), 0, "the shared budget should be used up");
    }

    #[test]
    fn validations_can_read_variables_and_parameters() {
        let policy = Policy::read(&json!({"metadata": {"name": "p"}, "spec": {
            "variables": [
                {"name": "replicas", "expression": "object.spec.replicas"},
                {"name": "twice", "expression": "variables.replicas * 2"},
            ],
            "validations": [
                {"expression": "variables.twice <= params.max", "messageExpression": "'at most ' + string(params.max)"},
                {"expression": "variables.replicas != 7", "message": "not seven", "reason": "Forbidden"},
            ],
        }}));
        let messages = |replicas: i64| {
            let object = json!({"spec": {"replicas": replicas}});
            let violations = evaluate(
                &policy,
                &object,
                &StepBudget::for_objects(1),
                &json!({"max": 10}),
            );
            violations
                .into_iter()
                .map(|violation| format!("{} {}", violation.reason, violation.message))
                .collect::<Vec<_>>()
        };
        assert_eq!(messages(5), [""; 0]);
        assert_eq!(messages(6), ["Invalid at most 10"]);
        assert_eq!(messages(7), ["Invalid at most 10", "Forbidden not seven"]);
    }

    #[test]
    fn a_failed_expression_is_a_violation_unless_the_failure_policy_is_ignore() {
        for (failure_policy, violation_count) in [("Fail", 2), ("Ignore", 1)] {
            let policy = Policy::read(&json!({"spec": {
                "failurePolicy": failure_policy,
                "validations": [{"expression": "object.absent.field == 1"}, {"expression": "false"}],
            }}));
            let object = json!({"spec": {}});
            let violations = evaluate(&policy, &object, &StepBudget::for_objects(1), &Value::Null);
            assert_eq!(violations.len(), violation_count);
        }
    }

    #[test]
    fn mutations_return_apply_configurations_and_json_patches() {
        let policy = Policy::read(&json!({"spec": {"mutations": [
            {"patchType": "ApplyConfiguration", "applyConfiguration": {
                "expression": "Object{spec: Object.spec{replicas: object.spec.replicas + 1}}"}},
            {"patchType": "JSONPatch", "jsonPatch": {
                "expression": "[JSONPatch{op: 'add', path: '/metadata/labels/' + jsonpatch.escapeKey('a/b'), value: 'c'}]"}},
        ]}}));
        let object = json!({"spec": {"replicas": 1}});
        let mutation_result = |index| {
            let steps = StepBudget::for_objects(1);
            with_write(&object, &steps, |write| {
                policy.compute_mutation(index, write, &Value::Null).unwrap()
            })
        };
        assert_eq!(
            mutation_result(0),
            Some(MutationResult::Merge(json!({"spec": {"replicas": 2}})))
        );
        let patch = json!([{"op": "add", "path": "/metadata/labels/a~1b", "value": "c"}]);
        assert_eq!(mutation_result(1), Some(MutationResult::Patch(patch)));
        assert_eq!(mutation_result(2), None);
    }

    #[test]
    fn a_variable_that_is_nested_too_deeply_is_left_out() {
        let wrap = |inner: &str| format!("{}{inner}{}", "[".repeat(20), "]".repeat(20));
        let policy = Policy::read(&json!({"spec": {
            "variables": [
                {"name": "a", "expression": wrap("1")},
                {"name": "b", "expression": wrap("variables.a")},
                {"name": "c", "expression": wrap("variables.b")},
                {"name": "d", "expression": wrap("variables.c")},
            ],
            "validations": [{"expression": "size(variables.c) == 1"}, {"expression": "size(variables.d) == 1"}],
        }}));
        let violations = evaluate(
            &policy,
            &Value::Null,
            &StepBudget::for_objects(1),
            &Value::Null,
        );
        assert_eq!(violations.len(), 1);
        assert!(violations[0].message.contains("variables.d"));
    }
}
