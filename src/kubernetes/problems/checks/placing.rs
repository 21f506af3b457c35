//! What would let a pod start that fits on no machine.

use k8s_openapi::api::core::v1::{Node, PersistentVolumeClaim, Pod, Taint};
use kagero_resource::cache::nodes::{is_ready, selects_node, with_runtime};
use kagero_resource::cache::storage::{bound_volume, claims_of, is_usable_on};
use kagero_resource::cache::taints::{MANAGED_TAINT_KEYS, UNSCHEDULABLE, taints, tolerates};
use kagero_resource::{Cache, ObjectKey};

/// What keeps a pod from a node that its selectors and volumes allow. The easiest to remove is first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Obstacle<'a> {
    Cordon,
    Absence,
    /// Its room, its ports or its other pods.
    Other,
    Taint(&'a str),
}

fn obstacle<'a>(node: &'a Node, pod: &Pod) -> Obstacle<'a> {
    let cordon = Taint {
        key: UNSCHEDULABLE.to_owned(),
        effect: "NoSchedule".to_owned(),
        ..Taint::default()
    };
    let is_cordoned = node.spec.as_ref().and_then(|it| it.unschedulable) == Some(true);
    let own_taint = taints(node).iter().find(|it| {
        it.effect != "PreferNoSchedule"
            && !MANAGED_TAINT_KEYS.contains(&&*it.key)
            && !tolerates(pod, it)
    });
    match own_taint {
        Some(taint) => Obstacle::Taint(&taint.key),
        None if is_cordoned && !tolerates(pod, &cordon) => Obstacle::Cordon,
        None if !is_ready(node) => Obstacle::Absence,
        None => Obstacle::Other,
    }
}

pub(super) fn remedy(cache: &Cache, namespace: &str, pod: &Pod) -> String {
    const MAKE_ROOM: &str = "add a machine, or lower the pods' requests";
    let claims = claims_of(pod).map(|used| ObjectKey::new(namespace, used.claim));
    let claims: Vec<_> = claims.collect();
    let is_missing = |key: &&ObjectKey| cache.get::<PersistentVolumeClaim>(key).is_none();
    if let Some(claim) = claims.iter().find(is_missing) {
        return format!("create the claim {claim}, or correct its name in the pods");
    }
    let volumes = claims.iter().filter_map(|key| bound_volume(cache, key));
    let volumes: Vec<_> = volumes.collect();
    let allowed = with_runtime(cache).filter(|(_, node)| {
        pod.spec.as_ref().is_none_or(|it| selects_node(it, node))
            && volumes.iter().all(|it| is_usable_on(it, node))
    });
    let found = allowed.map(|(key, node)| (obstacle(node, pod), &key.name, is_ready(node)));
    let found: Vec<_> = found.collect();
    let Some((first, name, is_up)) = found.iter().min_by_key(|it| (it.0, !it.2)) else {
        return "correct the pods' selectors and claims, or add a machine that they allow"
            .to_owned();
    };
    let remedy = match first {
        Obstacle::Cordon if *is_up => format!("end the drain: `kubectl uncordon {name}`"),
        Obstacle::Cordon => format!("start machine {name}, and then `kubectl uncordon {name}`"),
        Obstacle::Absence => format!("bring machine {name} back"),
        Obstacle::Other => return format!("{MAKE_ROOM}, or correct their selectors and claims"),
        Obstacle::Taint(key) => {
            format!("let the pods tolerate the taint {key}, or `kubectl taint node {name} {key}-`")
        }
    };
    if found.iter().any(|it| it.0 == Obstacle::Other) {
        format!("{remedy}. Or {MAKE_ROOM}")
    } else {
        remedy
    }
}
