//! Applies admission policies to a write. Mutating policies run before the mutating webhooks, and validating policies
//! before the validating webhooks.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::Context;
use super::change::Change;
use crate::apply::{ValueType, merge};
use crate::custom::definitions_in_group;
use crate::kinds::registry::{AnyKind, KindInfo};
use crate::patch;
use crate::request::{PatchType, Status};
use crate::schema::document;
use crate::schema::json::{memory_bytes, non_empty_str};
use crate::selector::Labels;
use crate::webhook::matching::Matching;
use crate::webhook::policy::{
    self, Binding, Evaluation, MutationResult, Policy, Violation, Write, bindings, policies,
};

/// The maximum number of parameter objects of one binding.
const PARAMS_MAX: usize = 100;
/// The maximum number of bytes that are read to select the parameters of one binding. The limit exists because each
/// write that matches the policy reads these bytes again.
const PARAMS_SEARCH_BYTES_MAX: usize = 1 << 20;
/// The maximum memory of those objects after decoding. The defaults of a schema can make a tiny stored object large.
const PARAMS_DECODED_BYTES_MAX: usize = 64 << 20;
/// Each request has a budget of CEL evaluation steps (`ctx.cel_budget`). Decoding or copying this many bytes costs one
/// step.
const BYTES_PER_STEP: usize = 8;
/// The fixed cost of applying a mutation, in steps. It pays for setting the defaults again after each mutation, which
/// reads other objects. Copying the object costs additional steps.
const MUTATION_STEPS: usize = 10_000;
/// The cost of finding the kind of a binding's parameters, in steps for each CustomResourceDefinition of its API group.
const STEPS_PER_DEFINITION: usize = 20;
// The two values of the parameter `is_mutating`.
const MUTATING: bool = true;
const VALIDATING: bool = false;

/// Whether any policy has a rule that matches the change. `is_mutating` chooses mutating or validating policies.
fn has_matching_policy(ctx: &Context<'_>, is_mutating: bool, change: Change<'_>) -> bool {
    policy::any_policy_matches(ctx.view, is_mutating, &ctx.target(change))
}

/// The value of `namespaceObject` for a policy. A large Namespace takes 30 ms to decode, and most policies do not read it.
fn namespace_for<'a>(
    ctx: &'a Context<'_>,
    policy: &Policy,
    change: Change<'a>,
) -> Result<&'a Value, Status> {
    if policy.may_read_namespace {
        ctx.whole_namespace(change)
    } else {
        Ok(&Value::Null)
    }
}

/// Refuses a change that violates a validating policy.
pub(super) fn validate(ctx: &Context<'_>, change: Change<'_>) -> Result<(), Status> {
    if !has_matching_policy(ctx, VALIDATING, change) {
        return Ok(());
    }
    let request = ctx.attributes(change, ctx.kind.version);
    // Evaluate all policies, even after a denial, because each may add annotations to the audit log.
    let mut denial = None;
    for_each_match(ctx, VALIDATING, change, &mut |policy, binding, params| {
        let write = Write {
            object: change.object,
            before: change.before,
            request: &request,
            namespace: namespace_for(ctx, policy, change)?,
            authorizer: ctx.authorizer(),
            steps: &ctx.cel_budget,
        };
        let evaluation = match params {
            Ok(params) => policy.evaluate(write, params),
            Err(violation) => Evaluation {
                policy_errors: vec![violation],
                ..Evaluation::default()
            },
        };
        if let Some(violation) = apply_actions(ctx, policy, binding, evaluation)
            && denial.is_none()
        {
            let (policy, name, why) = (&policy.name, &binding.name, &violation.message);
            let why = format!(
                "ValidatingAdmissionPolicy '{policy}' with binding '{name}' denied request: {why}"
            );
            denial = Some(refusal(ctx, change, &violation.reason, &why));
        }
        Ok(())
    })?;
    denial.map_or(Ok(()), Err)
}

/// Takes the binding's actions (deny, warn, audit) for each violation that the policy found. Returns the violation that
/// rejects the write, if any.
fn apply_actions(
    ctx: &Context<'_>,
    policy: &Policy,
    binding: &Binding,
    evaluation: Evaluation,
) -> Option<Violation> {
    let mut denial = None;
    let (policy, binding_name) = (&policy.name, &binding.name);
    for (index, violation) in evaluation.violations {
        let why = &violation.message;
        if binding.warns {
            ctx.warn(format!(
                "Validation failed for ValidatingAdmissionPolicy '{policy}' with binding '{binding_name}': {why}"
            ));
        }
        if binding.audits {
            ctx.audit_notes.borrow_mut().add_failure(json!({
                "message": why,
                "policy": policy,
                "binding": binding_name,
                "expressionIndex": index,
                "validationActions": binding.actions,
            }));
        }
        if binding.denies {
            denial.get_or_insert(violation);
        }
    }
    for (key, text) in evaluation.audit_annotations {
        ctx.audit_notes.borrow_mut().add(key, &text);
    }
    denial.or_else(|| evaluation.policy_errors.into_iter().next())
}

/// Lets the mutating policies change an object. With `is_reinvocation`, runs only the policies with
/// `reinvocationPolicy: IfNeeded`. `before` is the stored object, or null for a new object. `normalize` is called on
/// the result of each mutation.
pub(super) fn mutate(
    ctx: &Context<'_>,
    object: Value,
    before: &Value,
    is_reinvocation: bool,
    normalize: &mut dyn FnMut(Value) -> Result<Value, Status>,
) -> Result<Value, Status> {
    if !has_matching_policy(ctx, MUTATING, Change::of(&object, before)) {
        return Ok(object);
    }
    let mut current = object;
    let original = current.clone();
    let change = Change::of(&original, before);
    let request = ctx.attributes(change, ctx.kind.version);
    for_each_match(ctx, MUTATING, change, &mut |policy, binding, params| {
        if is_reinvocation && !policy.is_reinvocable {
            return Ok(());
        }
        let to_status = |violation: &Violation| {
            let why = format!(
                "policy '{}' with binding '{}' denied request: {}",
                policy.name, binding.name, violation.message
            );
            refusal(ctx, change, &violation.reason, &why)
        };
        let params = params.map_err(|violation| to_status(&violation))?;
        for index in 0..policy.mutation_count() {
            let write = Write {
                object: &current,
                before,
                request: &request,
                namespace: namespace_for(ctx, policy, change)?,
                authorizer: ctx.authorizer(),
                steps: &ctx.cel_budget,
            };
            let changes = policy.compute_mutation(index, write, params);
            let patched = match changes.map_err(|violation| to_status(&violation))? {
                None => continue,
                Some(MutationResult::Merge(config)) => {
                    let merged = merge(&current, &config, ValueType::of(ctx.kind));
                    let checked = document::check(&merged);
                    checked.map_err(|why| to_status(&Violation::invalid(why.to_string())))?;
                    merged
                }
                Some(MutationResult::Patch(patch)) => {
                    let patched = patch::apply(None, &current, PatchType::Json, &patch);
                    patched.map_err(|why| to_status(&Violation::invalid(why.to_string())))?
                }
            };
            current = normalize(patched)?;
            ctx.cel_budget
                .subtract(MUTATION_STEPS + memory_bytes(&current) / BYTES_PER_STEP);
        }
        Ok(())
    })?;
    Ok(current)
}

/// A function that is called with a policy, a binding and a parameter object. If the parameters cannot be read, the
/// third argument is a violation.
type MatchCallback<'a> =
    dyn FnMut(&Policy, &Binding, Result<&Value, Violation>) -> Result<(), Status> + 'a;

/// Calls `callback` once for each combination of policy, binding and parameter object that applies to the change.
fn for_each_match(
    ctx: &Context<'_>,
    is_mutating: bool,
    change: Change<'_>,
    callback: &mut MatchCallback<'_>,
) -> Result<(), Status> {
    let mut bindings_by_policy = BTreeMap::<_, Vec<_>>::new();
    let bindings = bindings(ctx.view, is_mutating);
    for binding in &bindings {
        let of_policy = bindings_by_policy.entry(&binding.policy_name).or_default();
        of_policy.push(binding);
    }
    let target = ctx.target(change);
    let namespace_labels = ctx.namespace_labels(change)?;
    let applies = |matching: &Matching| {
        matching.matched_version(&target).is_some()
            && matching.selects_namespace(namespace_labels)
            && matching.selects_object([change.object, change.before])
    };
    for policy in policies(ctx.view, is_mutating) {
        if !applies(&policy.matching) {
            continue;
        }
        let policy_bindings = bindings_by_policy.get(&policy.name).into_iter().flatten();
        for binding in
            policy_bindings.filter(|binding| binding.matching.as_ref().is_none_or(applies))
        {
            match find_params(ctx, &policy, binding) {
                Ok(all_params) => {
                    for params in &all_params {
                        callback(&policy, binding, Ok(params))?;
                    }
                }
                Err(why) => {
                    if let Some(violation) = policy.violation_unless_ignored(why) {
                        callback(&policy, binding, Err(violation))?;
                    }
                }
            }
        }
    }
    Ok(())
}

/// The parameter objects that a binding selects. If the policy takes no parameters, the result is a single `null`.
fn find_params(
    ctx: &Context<'_>,
    policy: &Policy,
    binding: &Binding,
) -> Result<Vec<Value>, String> {
    // If the request's budget of steps is used up, the policy fails anyway. Then its parameters need not be read.
    let Some((api_version, kind)) = policy
        .param_kind
        .as_ref()
        .filter(|_| !ctx.cel_budget.is_used_up())
    else {
        return Ok(vec![Value::Null]);
    };
    let definitions = api_version.split_once('/').map_or(0, |(group, _)| {
        definitions_in_group(ctx.view, group).count()
    });
    ctx.cel_budget.subtract(
        definitions * STEPS_PER_DEFINITION + (api_version.len() + kind.len()) / BYTES_PER_STEP,
    );
    let param_kind = AnyKind::find_by_kind(ctx.view, api_version, kind);
    let param_kind = param_kind.ok_or_else(|| {
        format!("failed to configure policy: there is no {kind} of {api_version}")
    })?;
    let (kind_info, param_ref) = (param_kind.info(), &binding.param_ref);
    let namespace = non_empty_str(&param_ref["namespace"]).or(ctx.namespace());
    let namespace = namespace.filter(|_| kind_info.namespaced);
    if kind_info.namespaced && namespace.is_none() {
        let why = "cannot use namespaced paramRef in policy binding that matches cluster-scoped resources";
        return Err(why.to_owned());
    }
    let decode = |value: &[u8]| {
        let mut object: Value = serde_json::from_slice(value).unwrap_or_default();
        if let AnyKind::Custom(resource) = &param_kind {
            resource.convert_for_client(&mut object);
        }
        ctx.cel_budget
            .subtract(memory_bytes(&object) / BYTES_PER_STEP);
        object
    };
    let objects: Vec<Value> = if let Some(name) = non_empty_str(&param_ref["name"]) {
        let record = ctx.view.get(&kind_info.key(namespace, name));
        let object = record.map(|record| decode(&record.value));
        object.into_iter().collect()
    } else {
        select_params(ctx, &kind_info, namespace, &param_ref["selector"], &decode)?
    };
    if objects.is_empty() && param_ref["parameterNotFoundAction"] == "Deny" {
        let why = "no params found for policy binding with `Deny` parameterNotFoundAction";
        return Err(why.to_owned());
    }
    Ok(objects)
}

/// The objects that match a binding's parameter selector, up to [`PARAMS_MAX`].
fn select_params(
    ctx: &Context<'_>,
    kind_info: &KindInfo<'_>,
    namespace: Option<&str>,
    selector: &Value,
    decode: &dyn Fn(&[u8]) -> Value,
) -> Result<Vec<Value>, String> {
    let selector = Labels::from_json(selector).unwrap_or_default();
    let (mut selected, mut bytes_read, mut decoded_bytes) = (Vec::new(), 0, 0);
    for (_, record) in ctx.view.range(&kind_info.key_prefix(namespace)) {
        bytes_read += record.value.len();
        if bytes_read > PARAMS_SEARCH_BYTES_MAX {
            let plural = kind_info.plural;
            return Err(format!(
                "failed to configure binding: there are more than {PARAMS_SEARCH_BYTES_MAX} bytes of {plural} to select its \
                 parameters from; name one in paramRef, or keep them in a namespace of their own"
            ));
        }
        let object = decode(&record.value);
        decoded_bytes += memory_bytes(&object);
        if decoded_bytes > PARAMS_DECODED_BYTES_MAX {
            return Err(format!(
                "failed to configure binding: the {} to select its parameters from take more than \
                 {PARAMS_DECODED_BYTES_MAX} bytes of memory; name one in paramRef",
                kind_info.plural
            ));
        }
        if selector.matches_json(&object["metadata"]["labels"]) {
            selected.push(object);
        }
        if selected.len() == PARAMS_MAX {
            break;
        }
    }
    Ok(selected)
}

/// The error for a rejected write, with the HTTP code that belongs to its reason.
fn refusal(ctx: &Context<'_>, change: Change<'_>, reason: &str, why: &str) -> Status {
    let code = match reason {
        "Unauthorized" => 401,
        "Forbidden" => 403,
        "RequestEntityTooLarge" => 413,
        _ => 422,
    };
    let status = Status {
        code,
        reason: reason.to_owned(),
        ..Status::forbidden(ctx.kind, change.name, why)
    };
    status.with_cause(why)
}
