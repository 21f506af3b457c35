//! Keeps a deleted pod that has a volume on a drained node. See [`crate::cache::drain`].

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::Context;
use super::conditions::set_condition;
use crate::cache::drain::{AWAITS_BACKUP, is_drained, is_held};
use crate::cache::nodes::{REGISTRAR, is_ready};
use crate::cache::pods::{condition, is_terminated, is_terminating};
use crate::cache::storage::{ClaimReference, claims_of, folder_node, volume_name};
use crate::request::{Deletion, time};
use crate::schema::json::non_empty_str;

/// Whether this deletion must leave `object`, a pod, in place. If its node has reported it gone, marks it as held.
pub(super) fn keeps(
    ctx: &Context<'_>,
    object: &mut Value,
    deletion: &Deletion,
    now: Timestamp,
) -> bool {
    let is_eviction = ctx.request.subresource.is_some();
    let is_from_node = ctx.request.user == REGISTRAR;
    if deletion.grace_period_seconds == Some(0) && !is_eviction && !is_from_node {
        return false;
    }
    let Some(pod) = with_volume_on_drained_node(ctx, object) else {
        return false;
    };
    if is_eviction {
        ctx.warnings.borrow_mut().push(warning(&pod));
    }
    if is_from_node && is_terminating(&pod) && !is_held(&pod) {
        let status = &mut object["status"];
        // Nodes move a volume only once its pods have such a phase.
        if !is_terminated(&pod) {
            status["phase"] = "Failed".into();
        }
        let since = time::text(now);
        let held = json!({"type": AWAITS_BACKUP, "status": "True", "lastTransitionTime": since});
        set_condition(status, held);
    }
    true
}

fn read<T: DeserializeOwned>(ctx: &Context<'_>, key: &str) -> Option<T> {
    serde_json::from_slice(&ctx.view.get(key)?.value).ok()
}

fn with_volume_on_drained_node(ctx: &Context<'_>, object: &Value) -> Option<Pod> {
    let name = non_empty_str(&object["spec"]["nodeName"])?;
    let is_claim = |volume: &Value| {
        volume["persistentVolumeClaim"].is_object() || volume["ephemeral"].is_object()
    };
    if !object["spec"]["volumes"].as_array()?.iter().any(is_claim) {
        return None;
    }
    let node = read::<Node>(ctx, &format!("nodes//{name}")).filter(is_drained)?;
    let (pod, namespace) = (Pod::deserialize(object).ok()?, ctx.namespace()?);
    let volume_of = |used: ClaimReference| {
        let key = format!("persistentvolumeclaims/{namespace}/{}", used.claim);
        let claim: PersistentVolumeClaim = read(ctx, &key)?;
        read::<PersistentVolume>(ctx, &format!("persistentvolumes//{}", volume_name(&claim)?))
    };
    let is_kept = pod.metadata.deletion_grace_period_seconds != Some(0)
        && (is_ready(&node)
            || !is_terminated(&pod)
            || is_held(&pod)
            || ctx.request.user == REGISTRAR)
        && claims_of(&pod)
            .filter_map(volume_of)
            .any(|volume| folder_node(&volume) == Some(name));
    is_kept.then_some(pod)
}

/// `kubectl drain` shows nothing else while it waits.
fn warning(pod: &Pod) -> String {
    let [namespace, name] =
        [&pod.metadata.namespace, &pod.metadata.name].map(|it| it.as_deref().unwrap_or_default());
    match condition(pod, AWAITS_BACKUP).and_then(|it| it.message.as_deref()) {
        Some(why) => format!("pod {namespace}/{name}: {why}"),
        None => format!(
            "pod {namespace}/{name} stays until those of its volumes that move or have backups are saved. If that takes \
             long, `kagero status` says why, and how to go on"
        ),
    }
}
