//! Tests of `ControllerHost`, the actor that runs the controllers: what it submits, when it waits, and how it handles
//! failed writes. A *key* is the namespace and name of an object that a controller reconciles.
//!
//! `LeaderHandle` is a test leader with a real store. Its method `wait_for(prefix, count, predicate)` waits until
//! exactly `count` objects match.

use std::rc::Rc;
use std::time::Duration;

use actix::prelude::*;
use kagero_control::{
    Bootstrap, Controller, DEPENDENTS_MAX, ReplicaSets, ReplicationControllers, controllers,
};
use kagero_interfaces::clock::{Clock, SystemClock};
use kagero_interfaces::entropy::Entropy;
use serde_json::{Value, json};

use super::ControllerHost;
use crate::test_leader::LeaderHandle;

fn start_host(
    leader: &LeaderHandle,
    controllers: Vec<Box<dyn Controller>>,
) -> Addr<ControllerHost> {
    unstarted_host(leader, controllers).start()
}

fn unstarted_host(leader: &LeaderHandle, controllers: Vec<Box<dyn Controller>>) -> ControllerHost {
    host_at(leader, controllers, LEADER_DATE)
}

fn host_at(
    leader: &LeaderHandle,
    controllers: Vec<Box<dyn Controller>>,
    date: &'static str,
) -> ControllerHost {
    let submit = leader.0.clone().recipient();
    let clock = Rc::new(FixedDateClock(SystemClock::new(), date));
    ControllerHost::new(controllers, submit, clock, Entropy::from_seed(1))
}

/// The date that the test leader writes into objects.
const LEADER_DATE: &str = "2026-01-01T00:00:00Z";

/// A clock whose monotonic time is real. Its wall time is a fixed date.
struct FixedDateClock(SystemClock, &'static str);

impl Clock for FixedDateClock {
    fn now(&self) -> Duration {
        self.0.now()
    }

    fn wall_time(&self) -> jiff::Timestamp {
        self.1.parse().unwrap()
    }

    fn since_boot(&self) -> Duration {
        self.0.since_boot()
    }
}

fn replica_set_controller() -> Vec<Box<dyn Controller>> {
    vec![Box::new(ReplicaSets)]
}

/// Starts a leader that has the ReplicaSet `web` with 3 replicas, and no pods yet.
async fn leader_with_replica_set() -> LeaderHandle {
    let leader = LeaderHandle::start();
    leader
        .create("namespaces", json!({"metadata": {"name": "default"}}))
        .await;
    let template = json!({
        "metadata": {"labels": {"app": "web"}},
        "spec": {"containers": [{"name": "c", "image": "web:1"}]},
    });
    let selector = json!({"matchLabels": {"app": "web"}});
    let spec = json!({"replicas": 3, "selector": selector, "template": template});
    let metadata = json!({"name": "web", "namespace": "default"});
    leader
        .create(
            "replicasets.apps",
            json!({"metadata": metadata, "spec": spec}),
        )
        .await;
    leader
}

#[actix::test]
async fn a_new_leader_reconciles_existing_objects_and_writes_events() {
    let leader = leader_with_replica_set().await;
    leader
        .connect(&start_host(&leader, replica_set_controller()))
        .await;
    leader.wait_for("pods/", 3, |_| true).await;
    leader
        .wait_for("events/", 3, |e| e["reason"] == "SuccessfulCreate")
        .await;
    leader
        .wait_for("replicasets.apps/", 1, |set| set["status"]["replicas"] == 3)
        .await;
    assert_eq!(leader.create_count("pods").await, 3);
}

#[actix::test]
async fn a_controller_waits_until_the_cache_shows_its_writes() {
    let leader = leader_with_replica_set().await;
    leader.withhold_changes(true).await;
    // The leader refuses the second request, so one pod is not created. The ReplicaSet is then due for a retry while
    // the cache still lacks the other two pods.
    leader.refuse(vec![false, true]).await;
    leader
        .connect(&start_host(&leader, replica_set_controller()))
        .await;
    leader.wait_for("pods/", 2, |_| true).await;
    tokio::time::sleep(Duration::from_millis(100)).await;
    assert_eq!(
        leader.create_count("pods").await,
        3,
        "the controller should wait until the cache contains the pods that it created"
    );
    leader.withhold_changes(false).await;
    leader.wait_for("pods/", 3, |_| true).await;
    leader
        .wait_for("replicasets.apps/", 1, |set| set["status"]["replicas"] == 3)
        .await;
    // `create_count` includes the refused request.
    assert_eq!(leader.create_count("pods").await, 4);
}

#[actix::test]
async fn refused_writes_are_retried_and_only_successful_writes_cause_events() {
    let leader = leader_with_replica_set().await;
    // The leader refuses the first eight requests.
    leader.refuse(vec![true; 8]).await;
    leader
        .connect(&start_host(&leader, replica_set_controller()))
        .await;
    leader.wait_for("pods/", 3, |_| true).await;
    leader.wait_for("events/", 3, |_| true).await;
    assert_eq!(leader.objects("pods/").await.len(), 3);
}

#[actix::test]
async fn an_event_says_why_a_pod_cannot_be_created() {
    let leader = LeaderHandle::start();
    leader
        .create("namespaces", json!({"metadata": {"name": "default"}}))
        .await;
    let containers = json!([{"name": "c", "image": "web:1"}]);
    let template = json!({
        "metadata": {"labels": {"app": "web"}},
        "spec": {"containers": containers, "serviceAccountName": "missing"},
    });
    let spec = json!({"selector": {"matchLabels": {"app": "web"}}, "template": template});
    let set = json!({"metadata": {"name": "web", "namespace": "default"}, "spec": spec});
    leader.create("replicasets.apps", set).await;
    leader
        .connect(&start_host(&leader, replica_set_controller()))
        .await;
    // Each attempt may write an Event.
    let is_failure = |event: &Value| event["reason"] == "FailedCreate";
    let events = leader
        .wait_until("events/", |count| count > 0, is_failure)
        .await;
    let message = events[0]["message"].as_str().unwrap();
    assert!(message.contains("missing"), "{message}");
    assert_eq!(events[0]["type"], "Warning");
}

/// A ReplicationController has the condition `ReplicaFailure` while a quota prevents it from creating its pods.
///
/// Conformance: `rc-quota-failure`.
#[actix::test]
async fn a_quota_that_blocks_pods_shows_as_a_replica_failure() {
    let leader = LeaderHandle::start();
    let object = |meta: Value, spec: Value| json!({"metadata": meta, "spec": spec});
    let metadata_of = |name: &str| json!({"name": name, "namespace": "default"});
    leader
        .create("namespaces", object(json!({"name": "default"}), json!({})))
        .await;
    let hard = json!({"hard": {"pods": "2"}});
    leader
        .create("resourcequotas", object(metadata_of("q"), hard))
        .await;
    let template = json!({"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [{"name": "c", "image": "i:1"}]}});
    let spec = json!({"replicas": 3, "selector": {"a": "b"}, "template": template});
    leader
        .create("replicationcontrollers", object(metadata_of("rc"), spec))
        .await;
    let controllers: Vec<Box<dyn Controller>> = vec![Box::new(ReplicationControllers)];
    leader.connect(&start_host(&leader, controllers)).await;
    let has_failure = |rc: &Value| rc["status"]["conditions"][0]["type"] == "ReplicaFailure";
    let failing_rcs = leader
        .wait_for("replicationcontrollers/", 1, has_failure)
        .await;
    let condition = &failing_rcs[0]["status"]["conditions"][0];
    let message = condition["message"].as_str().unwrap();
    assert!(
        message.ends_with("exceeded quota: q, requested: pods=1, used: pods=2, limited: pods=2"),
        "{message}"
    );
    assert_eq!(leader.objects("pods/").await.len(), 2);
    leader
        .patch(
            "replicationcontrollers/default/rc",
            json!({"spec": {"replicas": 2}}),
        )
        .await;
    leader
        .wait_for("replicationcontrollers/", 1, |rc| !has_failure(rc))
        .await;
    leader
        .patch(
            "replicationcontrollers/default/rc",
            json!({"spec": {"replicas": 3}}),
        )
        .await;
    leader
        .wait_for("replicationcontrollers/", 1, has_failure)
        .await;
    leader
        .patch(
            "resourcequotas/default/q",
            json!({"spec": {"hard": {"pods": "3"}}}),
        )
        .await;
    leader.wait_for("pods/", 3, |_| true).await;
    leader
        .wait_for("replicationcontrollers/", 1, |rc| !has_failure(rc))
        .await;
}

#[actix::test]
async fn replies_from_an_earlier_leadership_are_dropped() {
    let leader = leader_with_replica_set().await;
    leader.hold_replies(true).await;
    leader
        .connect(&start_host(&leader, replica_set_controller()))
        .await;
    leader.wait_for("pods/", 3, |_| true).await;
    leader.re_elect().await;
    // The replies to the writes from before the election arrive only now.
    leader.hold_replies(false).await;
    leader
        .wait_for("replicasets.apps/", 1, |set| set["status"]["replicas"] == 3)
        .await;
    assert_eq!(leader.create_count("pods").await, 3);
    assert!(
        leader.objects("events/").await.is_empty(),
        "stale replies should cause no Events"
    );
}

#[actix::test]
async fn the_controllers_create_the_default_namespaces_and_service_accounts() {
    let leader = LeaderHandle::start();
    leader
        .connect(&start_host(&leader, controllers(Bootstrap::default())))
        .await;
    leader.wait_for("namespaces/", 4, |_| true).await;
    leader.wait_for("serviceaccounts/", 4, |_| true).await;
}

#[actix::test]
async fn writes_beyond_the_limit_of_one_submit_are_split_into_several_submits() {
    let leader = leader_with_replica_set().await;
    for name in ["a", "b", "c"] {
        let template = json!({
            "metadata": {"labels": {"app": name}},
            "spec": {"containers": [{"name": "c", "image": "i"}]},
        });
        let selector = json!({"matchLabels": {"app": name}});
        let spec = json!({"replicas": 450, "selector": selector, "template": template});
        let metadata = json!({"name": name, "namespace": "default"});
        leader
            .create(
                "replicasets.apps",
                json!({"metadata": metadata, "spec": spec}),
            )
            .await;
    }
    leader
        .connect(&start_host(&leader, replica_set_controller()))
        .await;
    // Three ReplicaSets have 450 pods each, and `web` has 3.
    leader.wait_for("pods/", 1_353, |_| true).await;
    assert_eq!(leader.create_count("pods").await, 1_353);
}

/// The host deletes expired Events in periodic sweeps, and one sweep deletes only a part of these 2,500 Events. The
/// remaining sweeps must follow at once, not at the usual interval.
#[actix::test]
async fn expired_events_are_deleted_without_delay() {
    let leader = leader_with_replica_set().await;
    for index in 0..2_500 {
        let metadata = json!({"name": format!("e{index}"), "namespace": "default"});
        let involved_object = json!({"kind": "Pod", "name": "p", "namespace": "default"});
        let event = json!({"metadata": metadata, "involvedObject": involved_object});
        leader.create("events", event).await;
    }
    assert_eq!(leader.objects("events/").await.len(), 2_500);
    let next_day = host_at(&leader, Vec::new(), "2026-01-02T00:00:00Z");
    leader.connect(&next_day.start()).await;
    leader.wait_for("events/", 0, |_| true).await;
}

/// Pods on a node that does not exist are deleted at once. They are recreated, but with a growing delay.
#[actix::test]
async fn pods_that_are_deleted_at_once_are_recreated_with_backoff() {
    let leader = leader_with_replica_set().await;
    let template = json!({
        "metadata": {"labels": {"app": "lost"}},
        "spec": {"nodeName": "nosuch", "containers": [{"name": "c", "image": "i"}]},
    });
    let selector = json!({"matchLabels": {"app": "lost"}});
    let spec = json!({"replicas": 100, "selector": selector, "template": template});
    let metadata = json!({"name": "lost", "namespace": "default"});
    leader
        .create(
            "replicasets.apps",
            json!({"metadata": metadata, "spec": spec}),
        )
        .await;
    leader
        .connect(&start_host(&leader, controllers(Bootstrap::default())))
        .await;
    tokio::time::sleep(Duration::from_secs(3)).await;
    let created = leader.create_count("pods").await;
    // Eight delays that start at 10 ms and double each time add up to 2.5 s. So about nine times 100 pods are created.
    assert!(
        (300..=1_100).contains(&created),
        "{created} pods were created"
    );
}

#[actix::test]
async fn a_pod_without_an_owner_is_adopted() {
    let leader = leader_with_replica_set().await;
    leader
        .connect(&start_host(&leader, replica_set_controller()))
        .await;
    leader.wait_for("pods/", 3, |_| true).await;
    let metadata = json!({"name": "free", "namespace": "default", "labels": {"app": "web"}});
    let spec = json!({"containers": [{"name": "c", "image": "i"}]});
    leader
        .create("pods", json!({"metadata": metadata, "spec": spec}))
        .await;
    // After the adoption, the ReplicaSet has four pods and deletes one.
    leader.wait_for("pods/", 3, |_| true).await;
}

/// The leader searches for the dependents of a deleted owner in steps of `DEPENDENTS_MAX`. This test needs three steps.
#[actix::test]
async fn many_dependents_are_deleted_with_their_owner() {
    let leader = leader_with_replica_set().await;
    let config_map = |name: String, owner_uid: Option<&Value>| {
        let reference =
            |uid| json!({"apiVersion": "v1", "kind": "ConfigMap", "name": "owner", "uid": uid});
        let owners: Vec<_> = owner_uid.map(reference).into_iter().collect();
        json!({"metadata": {"name": name, "namespace": "default", "ownerReferences": owners}})
    };
    leader
        .create("configmaps", config_map("owner".into(), None))
        .await;
    let uid = leader.objects("configmaps/").await[0]["metadata"]["uid"].clone();
    let count = 2 * DEPENDENTS_MAX + 1;
    for index in 0..count {
        let dependent = config_map(format!("owner-{index}"), Some(&uid));
        leader.create("configmaps", dependent).await;
    }
    // A new leader checks all objects in the order of their names, and deletes `zz` because its owner never existed.
    // The test waits for that, so that this initial check cannot be what deletes the dependents.
    let last = config_map("zz".into(), Some(&json!("never")));
    leader.create("configmaps", last).await;
    leader
        .connect(&start_host(&leader, controllers(Bootstrap::default())))
        .await;
    let is_owner_or_dependent = |map: &Value| {
        map["metadata"]["name"]
            .as_str()
            .unwrap()
            .starts_with("owner")
    };
    let is_last = |map: &Value| map["metadata"]["name"] == "zz";
    leader.wait_for("configmaps/", 0, is_last).await;
    leader
        .wait_for("configmaps/", count + 1, is_owner_or_dependent)
        .await;
    leader.delete("configmaps", "default", "owner").await;
    leader
        .wait_for("configmaps/", 0, is_owner_or_dependent)
        .await;
}
