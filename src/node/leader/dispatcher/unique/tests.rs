//! Tests that a controller cannot delete a unique pod too early while the pod's node is unreachable. A *unique* pod,
//! such as a StatefulSet's pod, must never run on two machines at once.

use std::rc::Rc;

use k8s_openapi::api::core::v1::ConfigMap;
use kagero_control::PodCleanup;
use kagero_epochs::membership::last_contact::NodeContact;
use kagero_interfaces::clock::SystemClock;
use kagero_interfaces::entropy::Entropy;
use kagero_interfaces::testing::network::TestNet;
use kagero_protocol::lease::DELETION_DELAY;
use kagero_replica::epoch::initial_state::InitialState;
use kagero_replica::metrics::ClusterMetrics;
use kagero_replica::testing::host::env;
use kagero_replica::testing::peer::silent_peer;
use kagero_resource::cache::{Cached, Change, Partial};
use kagero_resource::{Deletion, Options, ResourceName};
use prometheus::Registry;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::*;
use crate::controllers::ControllerHost;
use crate::relay::Relay;
use crate::test_leader::LeaderHandle;

/// A pod that is bound to the node `gone`, which does not exist.
fn pod(name: &str, owners: &Value) -> Value {
    let meta = json!({"name": name, "namespace": "default", "ownerReferences": owners});
    let spec = json!({"nodeName": "gone", "containers": [{"name": "c", "image": "i:1"}]});
    json!({"metadata": meta, "spec": spec})
}

fn unique_pod(name: &str) -> Value {
    let owner = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "db", "uid": "s", "controller": true});
    pod(name, &json!([owner]))
}

/// An actor that discards the `NodeContact` notifications, which these tests do not need.
struct ContactSink;

impl Actor for ContactSink {
    type Context = Context<Self>;
}

impl Handler<NodeContact> for ContactSink {
    type Result = ();

    fn handle(&mut self, _: NodeContact, _: &mut Self::Context) {}
}

/// Starts a dispatcher, and a controller host that writes through the dispatcher. The host runs only `PodCleanup`,
/// which deletes pods whose node is gone.
async fn start_dispatcher_and_cleanup(leader: &LeaderHandle) -> Addr<Dispatcher> {
    let env = env(&TestNet::default(), 1);
    let metrics = ClusterMetrics::new(&Registry::new()).unwrap();
    let submit = leader.0.clone().recipient();
    let dispatcher = Dispatcher::new(
        &env,
        submit,
        silent_peer(),
        ContactSink.start().recipient(),
        metrics,
    )
    .start();
    let relay = Relay::to_dispatcher(&dispatcher, leader.0.clone().recipient()).start();
    let (via_dispatcher, clock) = (relay.clone().recipient(), Rc::new(SystemClock::new()));
    let cleanup = vec![Box::new(PodCleanup) as Box<dyn kagero_control::Controller>];
    let host = ControllerHost::new(cleanup, via_dispatcher, clock, Entropy::from_seed(1)).start();
    leader.connect(&relay).await;
    leader.connect(&host).await;
    dispatcher
}

#[actix::test]
async fn a_unique_pod_stays_until_its_node_has_been_silent_for_long_enough() {
    tokio::time::pause();
    let leader = LeaderHandle::start();
    leader
        .create("namespaces", json!({"metadata": {"name": "default"}}))
        .await;
    leader.create("pods", pod("web", &json!([]))).await;
    leader.create("pods", unique_pod("db-0")).await;
    let start = Instant::now();
    start_dispatcher_and_cleanup(&leader).await;
    leader.wait_for("pods/", 1, |_| true).await;
    assert!(
        start.elapsed() < Duration::from_secs(1),
        "a pod that is not unique should be deleted at once"
    );
    sleep(DELETION_DELAY.saturating_sub(start.elapsed())).await;
    let remaining = leader.objects("pods/").await;
    assert_eq!(remaining[0]["metadata"]["name"], "db-0");
    // The leader refuses the next request. The dispatcher cannot tell whether the pod was deleted, so it retries.
    leader.refuse(vec![true]).await;
    leader.wait_for("pods/", 0, |_| true).await;
    assert!(start.elapsed() < DELETION_DELAY + Duration::from_secs(5));
}

#[test]
fn the_adoption_of_a_pod_counts_as_a_lease_of_its_node() {
    let mut world = kagero_control::world::World::new();
    world.create("pods", pod("db-0", &json!([])));
    let mut leader = LeaderState::new(
        InitialState::of(&kagero_store::Store::new().view()),
        Duration::ZERO,
    );
    let change = Change {
        kind_prefix: "pods".to_owned(),
        key: ObjectKey::new("default", "db-0"),
        uid: String::new(),
        owners: Vec::new(),
        is_deleted_or_deleting: false,
        deletion_progressed: false,
        labels_before: None,
    };
    let hour = Duration::from_hours(1);
    for (patch, now, expected) in [
        (json!({}), hour, Ok(())),
        (unique_pod("db-0"), hour * 2, Err(DELETION_DELAY)),
        (
            json!({"metadata": {"labels": {"a": "b"}}}),
            hour * 3,
            Ok(()),
        ),
    ] {
        world.merge("pods/default/db-0", patch);
        leader.cache = world.cache.clone();
        leader.assign_changes(std::slice::from_ref(&change), now);
        assert_eq!(leader.leases.begin_release("gone", now), expected);
    }
}

#[test]
fn only_forced_deletions_of_unique_pods_are_delayed() {
    let request = |prefix: &str, name: &str, grace: Option<i64>| Request {
        resource: ResourceName::new("", "v1", prefix),
        namespace: Some("default".to_owned()),
        name: Some(name.to_owned()),
        subresource: None,
        verb: Verb::Delete(Deletion {
            grace_period_seconds: grace,
            ..Deletion::default()
        }),
        options: Options::default(),
        user: "test".to_owned(),
        groups: Vec::new(),
    };
    let mut world = kagero_control::world::World::new();
    for pod in [unique_pod("db-0"), pod("web", &json!([]))] {
        world.create("pods", pod);
    }
    let node_if_delayed =
        |request: &Request| forced_deletion(&world.cache, request).map(|(_, node)| node);
    let bound_node = Some("gone".to_owned());
    assert_eq!(
        node_if_delayed(&request("pods", "db-0", Some(0))),
        bound_node
    );
    assert_eq!(node_if_delayed(&request("pods", "db-0", Some(1))), None);
    assert_eq!(node_if_delayed(&request("pods", "db-0", None)), None);
    assert_eq!(node_if_delayed(&request("pods", "web", Some(0))), None);
    assert_eq!(
        node_if_delayed(&request(Partial::<ConfigMap>::KIND_PREFIX, "db-0", Some(0))),
        None
    );
}

#[test]
fn only_a_unique_pod_makes_its_node_need_a_lease() {
    let mut world = kagero_control::world::World::new();
    world.create("pods", pod("web", &json!([])));
    assert!(!world.cache.has_unique_pods_on("gone"));
    world.create("pods", unique_pod("db-0"));
    assert!(world.cache.has_unique_pods_on("gone"));
    assert!(!world.cache.has_unique_pods_on("another"));
}
