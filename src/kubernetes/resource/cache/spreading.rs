//! Replicas that had to share a machine are *spread* again. This module has the words and rules that three parts share:
//!
//! 1. The scheduler finds a pod that is worth a move, and gives it a [`Move`] (`kubernetes/schedule/spreading.rs`).
//! 2. The ReplicaSet controller starts its replacement, and then evicts it (`kubernetes/control/replica_set/moving.rs`).
//! 3. The list of problems names the workloads that are still on one machine (`kubernetes/problems/checks/spreading.rs`).

use std::collections::BTreeSet;

use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet};
use k8s_openapi::api::core::v1::{Node, Pod, PodSpec, PodTemplateSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::storage::annotation;
use super::{Cache, ObjectKey, controller_of, marks};
use crate::Request;

/// Annotation of a Deployment, a ReplicaSet or their template. With `false`, no pod is moved. With `true`, pods are moved in
/// spite of [`Hindrance::Scratch`] and [`Hindrance::NoSurge`].
pub const SPREAD: &str = "kagero.dev/spread";
/// Annotation of a pod: its [`Move`], as JSON.
pub const MOVE: &str = "kagero.dev/move";
/// Annotation of a pod: the [id](Move::id) of the move for which it was created.
pub const CREATED_FOR_MOVE: &str = "kagero.dev/created-for-move";

/// The last attempt to replace a pod by one on another machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Move {
    /// The pod's UID, so that a copy of the annotation means nothing.
    pub uid: String,
    /// When it began.
    pub since: Timestamp,
    /// How far it is.
    pub phase: MovePhase,
}

/// A move that succeeds ends with its pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MovePhase {
    /// The pod waits for its replacement.
    Running,
    /// The pod stays. Only a machine that becomes ready later is worth another attempt.
    Failed,
}

impl Move {
    /// The pod's move.
    pub fn of(pod: &Pod) -> Option<Self> {
        let found: Self = serde_json::from_str(annotation(&pod.metadata, MOVE)?).ok()?;
        (pod.metadata.uid.as_ref() == Some(&found.uid)).then_some(found)
    }

    /// Tells this attempt from all others.
    pub fn id(&self) -> String {
        format!("{}/{}", self.uid, self.since)
    }

    /// The merge patch that gives the pod this move.
    pub fn patch(&self) -> Value {
        marks::patch(&self.uid, MOVE, Some(&json!(self).to_string()))
    }

    /// The merge patch that takes this move from the pod.
    pub fn removal_patch(&self) -> Value {
        marks::patch(&self.uid, MOVE, None)
    }

    /// Whether the request changes a pod's move, and nothing else.
    pub fn is_all_of(request: &Request) -> bool {
        marks::is_all_of(request, MOVE)
    }
}

/// Why the pods of a ReplicaSet are not moved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hindrance {
    /// [`SPREAD`] is `false`.
    OptedOut,
    /// They have a claim, a `hostPath`, or another volume whose data a new pod may not find.
    LocalVolume,
    /// They have an `emptyDir`, which may hold more than scratch files.
    Scratch,
    /// The Deployment's strategy allows no extra pod.
    NoSurge,
    /// The Deployment is paused, or changes its pods anyway.
    RollingOut,
    /// The ReplicaSet belongs to something whose plans are unknown.
    OtherOwner,
}

/// What keeps this pod of the ReplicaSet from being moved.
pub fn hindrance(cache: &Cache, set: &ReplicaSet, pod: &Pod) -> Option<Hindrance> {
    let namespace = set.metadata.namespace.as_deref().unwrap_or_default();
    let template = set.spec.as_ref().and_then(|spec| spec.template.as_ref());
    let Some(owner) = controller_of(&set.metadata) else {
        return lasting_hindrance(&set.metadata, template, None, pod);
    };
    let deployment = cache.get::<Deployment>(&ObjectKey::new(namespace, &owner.name));
    let Some(deployment) = deployment.filter(|it| it.metadata.uid.as_ref() == Some(&owner.uid))
    else {
        return Some(Hindrance::OtherOwner);
    };
    let is_rolling_out = || {
        let (spec, status) = (deployment.spec.as_ref(), deployment.status.as_ref());
        let has_pods = |set: &ReplicaSet| {
            set.spec.as_ref().and_then(|spec| spec.replicas) != Some(0)
                || set.status.as_ref().is_some_and(|it| it.replicas > 0)
        };
        let mut sets = cache.owned_by::<ReplicaSet>(namespace, &owner.uid);
        // A move's extra pod may take the whole surge, so that the newest set has no pod yet.
        let is_outdated =
            status.is_some_and(|it| it.updated_replicas.unwrap_or(0) < it.replicas.unwrap_or(0));
        spec.is_some_and(|spec| spec.paused == Some(true))
            || is_outdated
            || status.and_then(|it| it.observed_generation) < deployment.metadata.generation
            || sets.any(|(_, other)| other.metadata.uid != set.metadata.uid && has_pods(other))
    };
    // A ReplicaSet keeps its copy of an annotation that its Deployment has lost.
    lasting_hindrance(&deployment.metadata, template, Some(deployment), pod)
        .or_else(|| is_rolling_out().then_some(Hindrance::RollingOut))
}

fn lasting_hindrance(
    workload: &ObjectMeta,
    template: Option<&PodTemplateSpec>,
    deployment: Option<&Deployment>,
    pod: &Pod,
) -> Option<Hindrance> {
    let places = [Some(workload), template.and_then(|it| it.metadata.as_ref())];
    let says = |value| {
        let mut places = places.into_iter().flatten();
        places.any(|meta| annotation(meta, SPREAD) == Some(value))
    };
    if says("false") {
        return Some(Hindrance::OptedOut);
    }
    let by_volumes = pod.spec.as_ref().and_then(hindrance_by_volumes);
    let no_surge = deployment.is_some_and(allows_no_surge);
    by_volumes
        .or(no_surge.then_some(Hindrance::NoSurge))
        .filter(|found| *found == Hindrance::LocalVolume || !says("true"))
}

fn hindrance_by_volumes(spec: &PodSpec) -> Option<Hindrance> {
    let mut found = None;
    for volume in spec.volumes.iter().flatten() {
        let is_same_everywhere = volume.config_map.is_some()
            || volume.secret.is_some()
            || volume.projected.is_some()
            || volume.downward_api.is_some()
            || volume.image.is_some()
            || volume.nfs.is_some();
        if volume.empty_dir.is_some() {
            found = Some(Hindrance::Scratch);
        } else if !is_same_everywhere {
            return Some(Hindrance::LocalVolume);
        }
    }
    found
}

fn allows_no_surge(deployment: &Deployment) -> bool {
    let strategy = deployment.spec.as_ref().and_then(|it| it.strategy.as_ref());
    let surge = strategy.and_then(|it| it.rolling_update.as_ref()?.max_surge.as_ref());
    strategy.is_some_and(|it| it.type_.as_deref() == Some("Recreate"))
        || surge.is_some_and(|surge| match surge {
            IntOrString::Int(pods) => *pods == 0,
            IntOrString::String(percent) => percent == "0%",
        })
}

/// Whether the node's machine is about to be stopped as unneeded, which a moved replica would prevent for ever. `surplus`
/// has the ids of the machines whose pool is above its minimum.
pub fn is_spare(cache: &Cache, node: &Node, surplus: &BTreeSet<String>) -> bool {
    let info = node.status.as_ref().and_then(|it| it.node_info.as_ref());
    let name = node.metadata.name.as_deref().unwrap_or_default();
    info.is_some_and(|info| surplus.contains(&info.machine_id))
        && !cache.pod_summaries_on(name, None).any(|(_, pod)| {
            let kind = pod.controlled_by().map(|(kind, _)| kind);
            pod.is_active() && matches!(kind, Some("ReplicaSet" | "StatefulSet"))
        })
}
