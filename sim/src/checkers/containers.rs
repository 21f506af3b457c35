//! A fault of the control plane must never stop a healthy container whose pod should still run.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Pod;
use kagero_replica::raft::cluster_view::ClusterView;
use kagero_resource::cache::pods::{is_active, node_name};
use kagero_resource::cache::spreading::CREATED_FOR_MOVE;
use kagero_resource::cache::storage::annotation;
use kagero_store::View;
use serde_json::Value;

use crate::world::machine::ContainerStop;

/// A running container was stopped without a reason.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{machine} ended container {container} of pod {pod}, {why}")]
pub struct UnjustifiedStop {
    /// The machine.
    pub machine: String,
    /// The container's id.
    pub container: String,
    /// The name of the container's pod.
    pub pod: String,
    /// Why the container should have kept running.
    pub why: &'static str,
}

/// Checks a stopped container. `has_reason_to_stop` is true if this machine was affected by a fault or by a client's
/// action that can stop containers. `views` are the states that the nodes have published.
pub fn check(
    machine: &str,
    stop: &ContainerStop,
    has_reason_to_stop: bool,
    views: &BTreeMap<String, ClusterView>,
) -> Result<(), UnjustifiedStop> {
    let unjustified = |why| UnjustifiedStop {
        machine: machine.to_owned(),
        container: stop.container.clone(),
        pod: stop.pod.name.clone(),
        why,
    };
    if !has_reason_to_stop && !views.values().any(|it| has_counterpart(&it.view, stop)) {
        return Err(unjustified("although that machine had no fault"));
    }
    if is_wanted_by_leader(stop, views) {
        return Err(unjustified("which the leader still wants"));
    }
    Ok(())
}

/// Whether the container's pod should still run, according to the leader of the newest term. False if that term has no
/// leader. Leaders of earlier terms are ignored, because they may not know what their successors decided.
pub fn is_wanted_by_leader(stop: &ContainerStop, views: &BTreeMap<String, ClusterView>) -> bool {
    // The epoch increases with each recovery from a lost majority, and each epoch has its own terms.
    let epoch_and_term = |view: &ClusterView| (view.soft_state.cluster.epoch, view.soft_state.term);
    let newest_term = views.values().map(epoch_and_term).max();
    let mut leaders = views.values().filter(|view| view.soft_state.is_leading);
    let leader = leaders.find(|view| Some(epoch_and_term(view)) == newest_term);
    let leader_store = leader.map(|leader| &leader.view);
    leader_store.is_some_and(|store| is_wanted(store, stop))
}

/// Whether the container's pod takes part in a move that spreads replicas, and the other pod of that move is there: an
/// old pod has its replacement on another machine, or a replacement that is given up has its old pod.
fn has_counterpart(store: &View, stop: &ContainerStop) -> bool {
    let prefix = format!("pods/{}/", stop.pod.namespace);
    let records = store.range(&prefix);
    let pods: Vec<Pod> = records
        .filter_map(|(_, record)| serde_json::from_slice(&record.value).ok())
        .collect();
    let is_stopped = |pod: &&Pod| pod.metadata.uid.as_ref() == Some(&stop.pod.uid);
    let Some(stopped) = pods.iter().find(is_stopped) else {
        return false;
    };
    let replaces = |new: &Pod, old: &Pod| {
        let id = annotation(&new.metadata, CREATED_FOR_MOVE).and_then(|id| id.split_once('/'));
        id.is_some_and(|(uid, _)| old.metadata.uid.as_deref() == Some(uid))
    };
    pods.iter().filter(|pod| is_active(pod)).any(|other| {
        let is_elsewhere = node_name(other).is_some_and(|it| Some(it) != node_name(stopped));
        replaces(stopped, other) || (replaces(other, stopped) && is_elsewhere)
    })
}

/// Whether the container's pod still exists, is not being deleted, and has not ended.
fn is_wanted(store: &View, stop: &ContainerStop) -> bool {
    let key = format!("pods/{}/{}", stop.pod.namespace, stop.pod.name);
    let Some(record) = store.get(&key) else {
        return false;
    };
    let pod: Value = serde_json::from_slice(&record.value).unwrap_or_default();
    let has_ended = matches!(
        pod["status"]["phase"].as_str(),
        Some("Failed" | "Succeeded")
    );
    pod["metadata"]["uid"] == stop.pod.uid.as_str()
        && pod["metadata"]["deletionTimestamp"].is_null()
        && !has_ended
}

#[cfg(test)]
mod tests {
    use kagero_agent::PodRef;
    use kagero_raft::Role;
    use serde_json::json;

    use super::super::fixtures::{cluster_view, store};
    use super::*;

    // Values for the argument `has_reason_to_stop`.
    const WITH_FAULT: bool = true;
    const WITHOUT_FAULT: bool = false;

    /// A stopped container of the pod `web` that has this UID.
    fn stop_with_pod_uid(uid: &str) -> ContainerStop {
        ContainerStop {
            container: "c1".to_owned(),
            pod: PodRef {
                namespace: "default".to_owned(),
                name: "web".to_owned(),
                uid: uid.to_owned(),
                unique: false,
            },
            started_at: std::time::Duration::ZERO,
        }
    }

    /// The published states of two nodes. n2 leads the old term 6. n1 leads the current term 7, and has the pod `web`
    /// with the UID "1" and with this phase and deletion time.
    fn views_with_pod(phase: &str, deletion_timestamp: Value) -> BTreeMap<String, ClusterView> {
        let pod = json!({
            "metadata": { "uid": "1", "deletionTimestamp": deletion_timestamp },
            "status": { "phase": phase },
        });
        let store_with_pod = store(&[("pods/default/web", &pod.to_string())]);
        let empty_store = store(&[]);
        // A leader of an earlier term, whose store does not have the pod, must not matter.
        BTreeMap::from([
            (
                "n1".to_owned(),
                cluster_view(1, 7, Role::Leader, &store_with_pod),
            ),
            (
                "n2".to_owned(),
                cluster_view(2, 6, Role::Leader, &empty_store),
            ),
        ])
    }

    /// Why the stop is a violation; empty if the stop is allowed.
    fn violation_reason(
        stop: &ContainerStop,
        has_reason_to_stop: bool,
        views: &BTreeMap<String, ClusterView>,
    ) -> &'static str {
        check("n3", stop, has_reason_to_stop, views)
            .map_or_else(|unjustified| unjustified.why, |()| "")
    }

    #[test]
    fn a_stop_is_a_violation_if_the_pod_is_wanted_or_the_machine_had_no_fault() {
        let views_with_running_pod = views_with_pod("Running", Value::Null);
        let no_fault = "although that machine had no fault";
        assert_eq!(
            violation_reason(
                &stop_with_pod_uid("1"),
                WITHOUT_FAULT,
                &views_with_running_pod
            ),
            no_fault
        );
        assert_eq!(
            violation_reason(&stop_with_pod_uid("1"), WITH_FAULT, &views_with_running_pod),
            "which the leader still wants"
        );
        assert_eq!(
            violation_reason(&stop_with_pod_uid("2"), WITH_FAULT, &views_with_running_pod),
            "",
            "a container of an earlier pod with the same name may stop"
        );
        assert_eq!(
            violation_reason(
                &stop_with_pod_uid("2"),
                WITHOUT_FAULT,
                &views_with_running_pod
            ),
            no_fault
        );
    }

    #[test]
    fn a_leader_of_an_earlier_term_does_not_count() {
        let mut views_with_running_pod = views_with_pod("Running", Value::Null);
        let follower = cluster_view(3, 8, Role::Follower, &store(&[]));
        views_with_running_pod.insert("n3".to_owned(), follower);
        assert_eq!(
            violation_reason(&stop_with_pod_uid("1"), WITH_FAULT, &views_with_running_pod),
            ""
        );
    }

    #[test]
    fn an_unwanted_container_may_stop_on_a_machine_with_a_fault() {
        let deleted = views_with_pod("Running", json!("2026-11-22T00:00:00Z"));
        let failed = views_with_pod("Failed", Value::Null);
        for views in [deleted, failed, BTreeMap::new()] {
            assert_eq!(
                violation_reason(&stop_with_pod_uid("1"), WITH_FAULT, &views),
                ""
            );
        }
    }
}
