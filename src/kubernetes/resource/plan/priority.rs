//! Applies a new pod's PriorityClass, like Kubernetes' admission plug-in `Priority`.

use serde_json::{Value, json};

use super::super::kinds::registry::{self, Kind};
use super::super::request::Status;
use super::super::schema::json::non_empty_str;
use super::super::validate::priority_class::SYSTEM_CLASSES;
use super::{Context, codec};
use crate::grounds::Ground;

const DEFAULT_PREEMPTION_POLICY: &str = "PreemptLowerPriority";

/// For a new pod, sets its priority. For a PriorityClass, refuses `globalDefault: true` if another class is already the
/// default.
pub(super) fn admit(ctx: &Context<'_>, object: &mut Value) -> Result<(), Status> {
    match ctx.kind.built_in_kind() {
        "Pod" => set_priority(ctx, object),
        _ => check_single_default(ctx, object, &Value::Null),
    }
}

fn set_priority(ctx: &Context<'_>, pod: &mut Value) -> Result<(), Status> {
    let pod_name = pod["metadata"]["name"]
        .as_str()
        .unwrap_or_default()
        .to_owned();
    let refuse = |why: &str| Err(Status::forbidden(ctx.kind, &pod_name, why));
    let class = match non_empty_str(&pod["spec"]["priorityClassName"]) {
        Some(class_name) => find_class(ctx, class_name).ok_or_else(|| {
            let why = format!("no PriorityClass with name {class_name} was found");
            Status::forbidden(ctx.kind, &pod_name, &why).because(Ground::NoPriorityClass)
        })?,
        None => default_class(ctx).unwrap_or_default(),
    };
    let priority = class["value"].as_i64().unwrap_or(0);
    let policy = non_empty_str(&class["preemptionPolicy"]).unwrap_or(DEFAULT_PREEMPTION_POLICY);
    let spec = &mut pod["spec"];
    if spec["priority"]
        .as_i64()
        .is_some_and(|given| given != priority)
    {
        let given = &spec["priority"];
        return refuse(&format!(
            "the integer value of priority ({given}) must not be provided in pod spec; priority admission controller \
             computed {priority} from the given PriorityClass name"
        ));
    }
    if let Some(given) = non_empty_str(&spec["preemptionPolicy"]).filter(|given| *given != policy) {
        return refuse(&format!(
            "the string value of PreemptionPolicy ({given}) must not be provided in pod spec; priority admission \
             controller computed {policy} from the given PriorityClass name"
        ));
    }
    spec["priority"] = json!(priority);
    spec["preemptionPolicy"] = json!(policy);
    if let Some(name) = non_empty_str(&class["metadata"]["name"]) {
        spec["priorityClassName"] = json!(name);
    }
    Ok(())
}

/// Finds a class by name. The system classes, such as `system-node-critical`, are found even before their objects are
/// stored.
fn find_class(ctx: &Context<'_>, name: &str) -> Option<Value> {
    let stored = ctx.view.get(&priority_class_kind().key(None, name));
    if let Some(class) = stored.and_then(|record| serde_json::from_slice(&record.value).ok()) {
        return Some(class);
    }
    let system_class = SYSTEM_CLASSES.iter().find(|(other, ..)| *other == name);
    system_class.map(|(name, value, _)| json!({"metadata": {"name": name}, "value": value}))
}

/// The default class, for pods that name no class. If several classes are marked as default, the class with the lowest
/// priority is used, as in Kubernetes.
fn default_class(ctx: &Context<'_>) -> Option<Value> {
    let prefix = priority_class_kind().key_prefix(None);
    let classes = ctx.view.range(&prefix);
    let classes = classes.filter(|(_, record)| codec::mentions(&record.value, "globalDefault"));
    let classes =
        classes.filter_map(|(_, record)| serde_json::from_slice::<Value>(&record.value).ok());
    let defaults = classes.filter(|class| class["globalDefault"] == true);
    defaults.min_by_key(|class| class["value"].as_i64())
}

/// Refuses a PriorityClass that becomes a second default. `stored` is null for a new object.
pub(super) fn check_single_default(
    ctx: &Context<'_>,
    class: &Value,
    stored: &Value,
) -> Result<(), Status> {
    if ctx.kind.built_in_kind() != "PriorityClass"
        || class["globalDefault"] != true
        || stored["globalDefault"] == true
    {
        return Ok(());
    }
    let name = class["metadata"]["name"].as_str().unwrap_or_default();
    let other = default_class(ctx).filter(|other| other["metadata"]["name"] != name);
    let Some(other) = other else { return Ok(()) };
    let other = other["metadata"]["name"].as_str().unwrap_or_default();
    let why =
        format!("PriorityClass {other} is already marked as default. Only one default can exist");
    Err(Status::forbidden(ctx.kind, name, &why))
}

fn priority_class_kind() -> &'static Kind {
    let kind = registry::find("scheduling.k8s.io", "v1", "priorityclasses");
    kind.expect("priority classes are a built-in kind")
}
