//! [`DrainedPods`]: removes a pod that a drain [holds](kagero_resource::cache::drain), once the object store has all that
//! the pod has written. So `kubectl drain` ends only when the machine may be switched off.
//!
//! | the pod's claim | the pod stays until |
//! |---|---|
//! | moves (`follow.rs`) | its phase is `Saved` |
//! | stays, and has backups | its node has answered a request for a backup that names the pod |
//!
//! A failed backup is asked for again. Uncordoning the node ends the wait, as does a forced deletion.

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod};
use kagero_records::backups::{Answer, REQUEST};
use kagero_records::claim_backups::interval_of;
use kagero_records::losses::CLOSING_BACKUP;
use kagero_resource::cache::claim_phase::Phase;
use kagero_resource::cache::drain::{AWAITS_BACKUP, is_drained, is_held};
use kagero_resource::cache::nodes::{is_ready, join_token};
use kagero_resource::cache::pods::{condition, is_terminated, is_terminating, node_name};
use kagero_resource::cache::storage::{
    annotation, claims_of, class_of, folder_node, follows_pods, phase, pods_using_claim,
    volume_name,
};
use kagero_resource::cache::{Cached, Change};
use kagero_resource::{Cache, Deletion, ObjectKey};
use rand::RngCore;
use serde_json::json;

use super::follow::{is_drained_from, moves_from};
use super::refill::{FOLDER_MISSING, record_of};
use super::{EventBuilder, WRITER};
use crate::mobility::holding_volumes;
use crate::patches::version_precondition;
use crate::{Controller, Level, Outcome, ReconcileError};

/// The start of a request for a backup. Its time in seconds follows, and the UIDs of the pods that had ended by then.
const REQUEST_PREFIX: &str = "kagero.dev/drained-";
/// How often the claims of a held pod are looked at.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// The least time between two requests, if the first has failed.
const RETRY_SECONDS: u64 = 15;

/// The controller of held pods.
#[derive(Debug, Default)]
pub struct DrainedPods;

/// Why a claim holds a pod.
enum Wait {
    /// Its move or its backup is under way.
    Saving,
    NodeNotReady,
    Failed(String),
}

impl Controller for DrainedPods {
    fn name(&self) -> &'static str {
        "drained-pod-controller"
    }

    fn keys_for(&self, change: &Change, cache: &Cache) -> Vec<ObjectKey> {
        let is_due =
            change.kind_prefix == Pod::KIND_PREFIX && held_pod(cache, &change.key).is_some();
        is_due.then(|| change.key.clone()).into_iter().collect()
    }

    fn kind_prefix(&self) -> &'static str {
        Pod::KIND_PREFIX
    }

    fn reconcile(
        &self,
        cache: &Cache,
        key: &ObjectKey,
        now: Timestamp,
        entropy: &mut dyn RngCore,
    ) -> Result<Outcome, ReconcileError> {
        let mut outcome = Outcome::default();
        let Some(pod) = held_pod(cache, key) else {
            return Ok(outcome);
        };
        let name = node_name(pod).unwrap_or_default();
        let node = cache.get::<Node>(&ObjectKey::new("", name));
        let mut waits = Vec::new();
        if let Some(node) = node.filter(|node| is_drained(node)) {
            for used in claims_of(pod) {
                let claim = ObjectKey::new(&key.namespace, &used.claim);
                let wait = save(cache, &claim, (pod, node), now, &mut outcome);
                waits.extend(wait.map(|wait| (used.claim, wait)));
            }
        }
        let Some((claim, wait)) = waits
            .iter()
            .min_by_key(|(_, it)| matches!(it, Wait::Saving))
        else {
            let deletion = Deletion {
                grace_period_seconds: Some(0),
                ..Deletion::default()
            };
            outcome.write(WRITER.delete_with_options::<Pod>(key, &pod.metadata, deletion));
            return Ok(outcome);
        };
        outcome.requeue_within(CHECK_INTERVAL);
        let told = condition(pod, AWAITS_BACKUP).and_then(|it| it.message.as_deref());
        let (level, reason, message) = wait.explain(key, claim, name);
        // A failure stays on show during the next attempt.
        if told.is_none_or(|told| told != message && !matches!(wait, Wait::Saving)) {
            let held = json!({"type": AWAITS_BACKUP, "reason": reason, "message": message});
            let patch = WRITER.merge_status::<Pod>(key, json!({"conditions": [held]}));
            let mut events = EventBuilder { now, entropy };
            let event = events.event("Pod", &pod.metadata, level, reason, &message);
            outcome.write_with_event(patch, event);
        }
        Ok(outcome)
    }
}

/// Whether the pod is ending on a drained node, with a volume that lacks its last backup. A silent node gets no further.
pub(crate) fn awaits_backup(cache: &Cache, node: &Node, pod: &Pod) -> bool {
    let is_unsaved = |(claim, volume): (&PersistentVolumeClaim, &PersistentVolume)| {
        let meta = &claim.metadata;
        let [namespace, name] =
            [&meta.namespace, &meta.name].map(|it| it.clone().unwrap_or_default());
        annotation(meta, CLOSING_BACKUP).is_none()
            && has_backups(
                cache,
                &ObjectKey::new(namespace, name),
                (claim, volume),
                node,
            )
    };
    is_held(pod)
        || is_terminating(pod) && is_drained(node) && holding_volumes(cache, pod).any(is_unsaved)
}

fn held_pod<'a>(cache: &'a Cache, key: &ObjectKey) -> Option<&'a Pod> {
    let summary = cache.pod_summary(key)?;
    let pod = (summary.has_claims() && !summary.is_active()).then(|| cache.get::<Pod>(key))??;
    is_held(pod).then_some(pod.as_ref())
}

/// Takes the next step towards the last backup of a claim. `None` if the pod need not stay for it.
fn save(
    cache: &Cache,
    key: &ObjectKey,
    (pod, node): (&Pod, &Node),
    now: Timestamp,
    outcome: &mut Outcome,
) -> Option<Wait> {
    let claim = cache.get::<PersistentVolumeClaim>(key)?;
    let volume = cache.get::<PersistentVolume>(&ObjectKey::new("", volume_name(claim)?))?;
    let (meta, own_phase) = (&claim.metadata, Phase::of(claim, Some(volume)));
    // A deleted claim gets its last backup only after its pods.
    let has_data = phase(claim) == "Bound"
        && meta.deletion_timestamp.is_none()
        && folder_node(volume) == node_name(pod)
        && !own_phase.is_between_folders()
        && annotation(&volume.metadata, FOLDER_MISSING).is_none();
    if !has_data {
        return None;
    }
    let waiting = || {
        Some(if is_ready(node) {
            Wait::Saving
        } else {
            Wait::NodeNotReady
        })
    };
    let users = || pods_using_claim(cache, key);
    let will_leave = moves_from(cache, node, claim, volume)
        && users().all(|it| is_terminated(it) || is_terminating(it))
        && is_drained_from(cache, node, key) == Some(true);
    if will_leave || matches!(own_phase, Phase::Leaving(_)) {
        return waiting();
    }
    if !has_backups(cache, key, (claim, volume), node) {
        return None;
    }
    let (request, answer) = (annotation(meta, REQUEST), Answer::of(meta));
    let asked_at = request.and_then(|request| time_of_request_for(request, pod));
    let wait = match (asked_at, answer) {
        (Some(_), Some(answer)) if answer.error.is_empty() => return None,
        (Some(asked_at), Some(answer)) if now.as_second().abs_diff(asked_at) < RETRY_SECONDS => {
            return Some(Wait::Failed(answer.error));
        }
        (Some(_), Some(answer)) => Some(Wait::Failed(answer.error)),
        // One request at a time, so that none is overtaken again and again.
        (_, None) if request.is_some() => return waiting(),
        _ => waiting(),
    };
    // A backup fails while a pod that it must freeze is stopping.
    if !users().any(|it| is_terminating(it) && !is_terminated(it)) {
        let ended = users().filter(|it| is_held(it));
        let uids: Vec<_> = ended.filter_map(|it| it.metadata.uid.as_deref()).collect();
        let request = format!("{REQUEST_PREFIX}{} {}", now.as_second(), uids.join(" "));
        let mut metadata = version_precondition(meta);
        metadata.insert("annotations".into(), json!({REQUEST: request}));
        outcome.write(WRITER.patch::<PersistentVolumeClaim>(key, json!({"metadata": metadata})));
    }
    wait
}

/// A claim that only follows its pods gets backups from a member that has a store, unless that is of release c41cf81e.
fn has_backups(
    cache: &Cache,
    key: &ObjectKey,
    (claim, volume): (&PersistentVolumeClaim, &PersistentVolume),
    node: &Node,
) -> bool {
    let class = class_of(cache, claim).map(|class| &**class);
    let has_had_one = || {
        let newest = record_of(cache, key).newest;
        newest.is_some_and(|it| claim.metadata.uid.as_ref() == Some(&it.uid))
    };
    interval_of(&claim.metadata).is_some()
        || follows_pods(claim, class, volume) && join_token(node).is_none() && has_had_one()
}

/// `None` unless this controller has made the request after the pod's end.
fn time_of_request_for(request: &str, pod: &Pod) -> Option<i64> {
    let mut words = request.strip_prefix(REQUEST_PREFIX)?.split(' ');
    let seconds = words.next()?.parse().ok()?;
    let names_pod = words.any(|uid| pod.metadata.uid.as_deref() == Some(uid));
    names_pod.then_some(seconds)
}

impl Wait {
    /// The level, the reason and the message of an Event.
    fn explain(&self, pod: &ObjectKey, claim: &str, node: &str) -> (Level, &'static str, String) {
        let ObjectKey { namespace, name } = pod;
        let (level, reason, cause) = match self {
            Self::Saving => (
                Level::Normal,
                "VolumeSaving",
                "`kagero status` shows any failure".to_owned(),
            ),
            Self::NodeNotReady => (
                Level::Warning,
                "VolumeNotSaved",
                format!("Node {node} is not ready: start it"),
            ),
            Self::Failed(error) => (
                Level::Warning,
                "VolumeNotSaved",
                format!("Its backup has failed, and is tried again: {error:.300}"),
            ),
        };
        let message = format!(
            "The pod stays until claim {claim} is saved; leave its machine on. {cause}. To give up the drain: `kubectl \
             uncordon {node}`. To go on without that backup: `kubectl delete -n {namespace} pod {name} --force`"
        );
        (level, reason, message)
    }
}
