//! Evictions, as sent by `kubectl drain`. An eviction deletes a pod if the pod's PodDisruptionBudget allows a
//! disruption.

use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kagero_store::{Compare, Operation};
use serde::Deserialize;
use serde_json::{Value, json};

use super::super::cache::budgets::{Ruling, is_exempt, rule};
use super::super::kinds::registry;
use super::super::request::time;
use super::super::request::{Deletion, Plan, PlanInputs, Status};
use super::super::selector::Labels;
use super::subresource_steps::{admit_posted_object, decode_as_kind, set_created_reply};
use super::{Context, StoredObject, add_changes, codec, delete};

/// How long a client should wait before it repeats a refused eviction.
const RETRY_AFTER_SECONDS: u32 = 10;
const REFUSAL_MESSAGE: &str = "Cannot evict pod as it would violate the pod's disruption budget.";

pub(super) fn plan(
    ctx: &Context<'_>,
    body: &Value,
    inputs: &PlanInputs<'_>,
) -> Result<Plan, Status> {
    let mut decoded = decode_as_kind(ctx, body, "policy/v1", "Eviction")?;
    ctx.check_or_fill_name(&mut decoded.object)?;
    decoded.object = admit_posted_object(ctx, decoded.object)?;
    let (deletion, dry_run) = Deletion::from_options(&decoded.object["deleteOptions"]);
    let budget_update = take_from_budget(ctx, &ctx.load_stored()?.object, inputs)?;
    let mut plan = delete::plan(ctx, &deletion, inputs.now)?;
    if dry_run {
        plan.transactions.clear();
    }
    // The budget is updated in the deletion's transaction, so that two concurrent evictions cannot both use the last
    // allowed disruption.
    add_changes(&mut plan.transactions, budget_update);
    set_created_reply(&mut plan);
    Ok(plan)
}

/// Subtracts one allowed disruption from the pod's budget, if the pod has a budget. Returns the comparison and the
/// write that update the budget. A pod that is not running, or is already being deleted, does not count against the
/// budget.
fn take_from_budget(
    ctx: &Context<'_>,
    pod: &Value,
    inputs: &PlanInputs<'_>,
) -> Result<Option<(Compare, Operation)>, Status> {
    let phase = pod["status"]["phase"].as_str().unwrap_or_default();
    if is_exempt(phase, !pod["metadata"]["deletionTimestamp"].is_null()) {
        return Ok(None);
    }
    let mut budgets = budgets_selecting(ctx, pod)?;
    let Some(mut budget) = budgets.pop() else {
        return Ok(None);
    };
    if !budgets.is_empty() {
        let why = "This pod has more than one PodDisruptionBudget, which the eviction subresource does not support.";
        return Err(Status::internal(why));
    }
    let pod_name = pod["metadata"]["name"].as_str().unwrap_or_default();
    let typed = PodDisruptionBudget::deserialize(&budget.object)
        .map_err(|error| Status::internal(format!("{} is unreadable: {error}", budget.key)))?;
    let mut status = budget.object["status"].clone();
    let number = |field: &str| status[field].as_i64().unwrap_or(0);
    let refusal = |why: &str| {
        let name = typed.metadata.name.as_deref().unwrap_or_default();
        let why = format!("{REFUSAL_MESSAGE} The disruption budget {name} {why}");
        Err(Status::too_many_requests(why, RETRY_AFTER_SECONDS))
    };
    let allowed_disruptions = match rule(&typed, is_ready(pod), 0) {
        Ruling::Free => return Ok(None),
        Ruling::Unprocessed => return refusal("is still being processed by the server."),
        Ruling::Exhausted => {
            let (desired, healthy) = (number("desiredHealthy"), number("currentHealthy"));
            return refusal(&format!(
                "needs {desired} healthy pods and has {healthy} currently"
            ));
        }
        Ruling::Charged => number("disruptionsAllowed"),
    };
    status["disruptionsAllowed"] = json!(allowed_disruptions - 1);
    status["disruptedPods"][pod_name] = time::text(inputs.now).into();
    budget.object["status"] = status;
    let compare = budget.compare_unchanged();
    let put = Operation::Put {
        value: codec::encode(&budget.object),
        key: budget.key,
    };
    Ok(Some((compare, put)))
}

fn is_ready(pod: &Value) -> bool {
    let conditions = pod["status"]["conditions"].as_array();
    let mut conditions = conditions.into_iter().flatten();
    conditions.any(|condition| condition["type"] == "Ready" && condition["status"] == "True")
}

/// The part of a stored budget that says which pods it selects. The other fields are not decoded.
#[derive(Deserialize)]
struct Budget {
    spec: BudgetSpec,
}

#[derive(Deserialize)]
struct BudgetSpec {
    #[serde(default)]
    selector: Value,
}

/// The first two PodDisruptionBudgets that select the pod. Two are enough, because an eviction fails if the pod has
/// more than one budget.
fn budgets_selecting(ctx: &Context<'_>, pod: &Value) -> Result<Vec<StoredObject>, Status> {
    let kind = registry::find("policy", "v1", "poddisruptionbudgets");
    let kind = kind.expect("budgets are a built-in kind");
    let mut budgets = Vec::new();
    for (key, record) in ctx.view.range(&kind.key_prefix(ctx.namespace())) {
        let Ok(budget) = serde_json::from_slice::<Budget>(&record.value) else {
            continue;
        };
        // Parsing should not fail, because the selector was validated when the budget was stored.
        let selector = Labels::from_json(&budget.spec.selector);
        if selector.is_ok_and(|selector| selector.matches_json(&pod["metadata"]["labels"])) {
            budgets.push(StoredObject {
                key: key.to_owned(),
                object: super::parse(&record.value)?,
                revision: record.mod_revision,
            });
        }
        if budgets.len() > 1 {
            break;
        }
    }
    Ok(budgets)
}
