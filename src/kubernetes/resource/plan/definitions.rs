//! The extra steps for writing a CustomResourceDefinition, and the checks for creating an object of a custom resource.
//!
//! A definition's names (plural, kind and so on) are *accepted* if no other definition uses them. In Kubernetes, a
//! controller checks this some time after the definition was stored. Kagero checks it as part of the write. So the new
//! kind is served as soon as the definition is stored.

use jiff::Timestamp;
use kagero_store::Compare;
use serde_json::{Value, json};

use super::super::custom;
use super::super::request::Status;
use super::super::request::time;
use super::Context;
use super::conditions::set_condition;

/// The finalizer that keeps a definition until all objects of its kind are gone, as in Kubernetes.
pub const CLEANUP_FINALIZER: &str = "customresourcecleanup.apiextensions.k8s.io";

/// Checks that the CustomResourceDefinition of a new object is not being deleted. The returned comparison makes the
/// commit fail if the definition changes in the meantime. So no object can appear after its definition is gone.
pub(super) fn require_active_definition(ctx: &Context<'_>) -> Result<Option<Compare>, Status> {
    let Some(resource) = ctx.kind.rules.custom else {
        return Ok(None);
    };
    if resource.definition().terminating {
        let message = "create not allowed while custom resource definition is terminating";
        return Err(Status::new(405, "MethodNotAllowed", message));
    }
    let key = format!("{}/{}", custom::DEFINITIONS, ctx.kind.qualified_plural());
    let mod_revision = ctx.view.get(&key).map_or(0, |record| record.mod_revision);
    Ok(Some(Compare { key, mod_revision }))
}

/// Fills in the status of a definition. Accepts its names unless another definition uses them, sets the conditions
/// `NamesAccepted` and `Established`, and records the storage version.
///
/// A new object of a custom resource gets the default status from its schema, as it would when it is read.
pub(super) fn fill_status(ctx: &Context<'_>, object: &mut Value, now: Timestamp) {
    if let Some(resource) = ctx
        .kind
        .rules
        .custom
        .filter(|_| object.get("status").is_none())
    {
        resource.set_defaults(object);
    }
    if ctx.kind.built_in_kind() != "CustomResourceDefinition" {
        return;
    }
    let now = time::text(now);
    let conflict = find_name_conflict(ctx, object);
    let names = object["spec"]["names"].clone();
    let version = custom::definition_rules::storage_version(object);
    let status = &mut object["status"];
    let names_condition = match &conflict {
        None => {
            status["acceptedNames"] = names;
            condition("NamesAccepted", true, "NoConflicts", "no conflicts found")
        }
        Some((reason, message)) => condition("NamesAccepted", false, reason, message),
    };
    update_condition(status, names_condition, &now);
    if conflict.is_none() {
        let message = "the initial names have been accepted";
        update_condition(
            status,
            condition("Established", true, "InitialNamesAccepted", message),
            &now,
        );
    } else if !is_established(status) {
        let message = "not all names are accepted";
        update_condition(
            status,
            condition("Established", false, "NotAccepted", message),
            &now,
        );
    }
    let stored_versions = status["storedVersions"].as_array();
    let mut stored_versions = stored_versions.cloned().unwrap_or_default();
    if let Some(version) = version
        .map(Value::from)
        .filter(|version| !stored_versions.contains(version))
    {
        stored_versions.push(version);
    }
    status["storedVersions"] = stored_versions.into();
}

/// Adds [`CLEANUP_FINALIZER`] to a definition that is being deleted. The finalizer keeps the definition until a
/// controller has deleted all objects of the defined kind.
pub(super) fn add_cleanup_finalizer(object: &mut Value, now: Timestamp) {
    if !object["metadata"]["deletionTimestamp"].is_null() {
        return;
    }
    let finalizers = object["metadata"]["finalizers"].as_array();
    let mut finalizers = finalizers.cloned().unwrap_or_default();
    finalizers.push(CLEANUP_FINALIZER.into());
    object["metadata"]["finalizers"] = finalizers.into();
    let message =
        "CustomResourceDefinition marked for deletion; CustomResource deletion will begin soon";
    let terminating = condition("Terminating", true, "InstanceDeletionPending", message);
    update_condition(&mut object["status"], terminating, &time::text(now));
}

fn condition(condition_type: &str, is_true: bool, reason: &str, message: &str) -> Value {
    let status = if is_true { "True" } else { "False" };
    json!({"type": condition_type, "status": status, "reason": reason, "message": message})
}

/// Sets a condition. Its `lastTransitionTime` changes only if the condition switches between true and false.
fn update_condition(status: &mut Value, mut condition: Value, now: &str) {
    let conditions = status["conditions"].as_array().into_iter().flatten();
    let previous = conditions
        .into_iter()
        .find(|other| other["type"] == condition["type"]);
    let previous = previous.filter(|previous| previous["status"] == condition["status"]);
    condition["lastTransitionTime"] = match previous {
        Some(previous) => previous["lastTransitionTime"].clone(),
        None => now.into(),
    };
    if previous != Some(&condition) {
        set_condition(status, condition);
    }
}

fn is_established(status: &Value) -> bool {
    let mut conditions = status["conditions"].as_array().into_iter().flatten();
    conditions.any(|condition| condition["type"] == "Established" && condition["status"] == "True")
}

/// Finds the first name that another definition of the API group already uses. Returns the reason and the message for
/// the condition `NamesAccepted`.
fn find_name_conflict(ctx: &Context<'_>, object: &Value) -> Option<(&'static str, String)> {
    let (group, names) = (&object["spec"]["group"], &object["spec"]["names"]);
    let short_names = names["shortNames"].as_array().into_iter().flatten();
    let own_names = custom::Names::new(
        ["plural", "singular", "kind", "listKind"]
            .map(|field| names[field].as_str().unwrap_or_default()),
        short_names.filter_map(Value::as_str),
    );
    let group = group.as_str().unwrap_or_default();
    custom::definitions_in_group(ctx.view, group).find_map(|(name, other)| {
        let is_other = object["metadata"]["name"] != name;
        let (reason, taken_name) = own_names
            .find_conflict(&other.names())
            .filter(|_| is_other && other.established)?;
        Some((reason, format!("{taken_name:?} is already in use")))
    })
}
