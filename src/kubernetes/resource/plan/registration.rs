//! Protects the fields that only the control plane may change, in objects that users may also write:
//!
//! - In a Node: the pod range, and the annotations and the label that describe the node's Kagero process.
//! - In a PersistentVolumeClaim: the annotations that track the volume's data while that data moves to another node.
//! - In a Pod: the annotation that ties it to its node.
//! - In a stored ServiceCIDR: the annotations with facts about the cluster, which a restore from another would overwrite.

use serde_json::Value;

use super::super::cache::nodes::{CONTACT, INCARNATION, NO_RUNTIME, REGISTRAR};
use super::super::cache::pods::TIED;
use super::super::cache::storage::{FORMER_NODE, RECLAIM_POLICY, RESTORE};
use super::super::version::ReportedVersion;
use super::{Context, TOKENS_ANNOTATION, pod_range};

/// The prefix of the user names of Kagero's own controllers. No other user can have such a name.
const CONTROLLER_USER_PREFIX: &str = "system:kagero:";

/// Resets the protected fields in `object` to their values in `stored`. For a new object, removes the protected fields.
/// Returns a warning for each field that the client tried to change.
pub(super) fn reset_protected_fields(
    ctx: &Context<'_>,
    object: &mut Value,
    stored: Option<&Value>,
) -> Vec<String> {
    let user = ctx.request.user.as_str();
    let is_node = ctx.kind.built_in_kind() == "Node";
    let protected_annotations: &[&str] = match ctx.kind.built_in_kind() {
        "Node" if user != REGISTRAR => &[INCARNATION, CONTACT],
        "PersistentVolumeClaim" if !user.starts_with(CONTROLLER_USER_PREFIX) => {
            &[RESTORE, FORMER_NODE, RECLAIM_POLICY]
        }
        "Pod" if !user.starts_with(CONTROLLER_USER_PREFIX) => &[TIED],
        "ServiceCIDR" if stored.is_some() && !user.starts_with(CONTROLLER_USER_PREFIX) => {
            &[ReportedVersion::ANNOTATION, TOKENS_ANNOTATION]
        }
        _ => return Vec::new(),
    };
    let mut warnings = Vec::new();
    let annotations = protected_annotations
        .iter()
        .map(|name| ("annotations", *name));
    for (map, name) in annotations.chain(is_node.then_some(("labels", NO_RUNTIME))) {
        let stored_value = stored.and_then(|stored| stored["metadata"][map].get(name));
        if object["metadata"][map].get(name) == stored_value {
            continue;
        }
        let entries = &mut object["metadata"][map];
        match stored_value {
            Some(stored_value) => entries[name] = stored_value.clone(),
            None => {
                if let Some(entries) = entries.as_object_mut() {
                    entries.remove(name);
                }
            }
        }
        warnings.push(format!(
            "metadata.{map}[{name}]: only the control plane writes this; it stays as it was"
        ));
    }
    if is_node {
        warnings.extend(pod_range::reset_to_stored(object, stored));
    }
    warnings
}
