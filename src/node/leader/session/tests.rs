//! Tests of the leader's session with a node. The tests act as the node.

use bytes::Bytes;
use kagero_control::{Controller, NodeLifecycle};
use kagero_interfaces::clock::SystemClock;
use kagero_interfaces::frames::FRAME_BYTES_MAX;
use kagero_interfaces::network::Listener;
use kagero_interfaces::testing::network::TestNet;
use kagero_protocol::dial::{AcceptedConnection, receive_hello};
use kagero_protocol::node_messages::{FIRST_DESCRIPTION, POLL_MS};
use kagero_protocol::wire::{FromDialler, FromListener};
use kagero_resource::cache::reads::ReadTarget;
use prometheus::Registry;
use serde_json::json;

use super::frames::FRAMES_BETWEEN_POLLS;
use super::*;
use crate::controllers::ControllerHost;
use crate::test_leader::LeaderHandle;

const ADDRESS: &str = "[fd00::1]:7443";

/// Ignores the messages that a session sends to other actors.
struct DispatcherStub;

impl Actor for DispatcherStub {
    type Context = Context<Self>;
}

impl Handler<SessionReady> for DispatcherStub {
    type Result = ();

    fn handle(&mut self, _: SessionReady, _: &mut Self::Context) {}
}

impl Handler<NodeContact> for DispatcherStub {
    type Result = ();

    fn handle(&mut self, _: NodeContact, _: &mut Self::Context) {}
}

impl Handler<NodeReplied> for DispatcherStub {
    type Result = ();

    fn handle(&mut self, _: NodeReplied, _: &mut Self::Context) {}
}

fn target() -> SessionTarget {
    SessionTarget {
        leader_address: String::new(),
        name: "n1".into(),
        id: PeerId(1),
        address: ADDRESS.into(),
        token: None,
        node_pod_cidrs: None,
        cluster_pod_cidrs: None,
        machine: Machine {
            id: "machine".into(),
            boot_id: "boot".into(),
        },
        cluster: ClusterId { id: 1, epoch: 0 },
        term: 1,
        ready: false,
        needs_lease: false,
        terminates_at: None,
    }
}

/// Starts a session. Also returns a listener at the node's address, with which the test acts as the node.
async fn start_session(leader: &LeaderHandle) -> (Addr<NodeSession>, Box<dyn Listener>) {
    start_session_with(leader, target()).await
}

async fn start_session_with(
    leader: &LeaderHandle,
    target: SessionTarget,
) -> (Addr<NodeSession>, Box<dyn Listener>) {
    start_vouching_session(leader, target, watch::Sender::default()).await
}

async fn start_vouching_session(
    leader: &LeaderHandle,
    target: SessionTarget,
    vouchers: watch::Sender<Vouchers>,
) -> (Addr<NodeSession>, Box<dyn Listener>) {
    let net = TestNet::default();
    let listener = net.network().listen(ADDRESS).await.unwrap();
    let stub = DispatcherStub.start();
    let deps = SessionDependencies {
        network: net.network(),
        clock: Rc::new(SystemClock::new()),
        entropy: Entropy::from_seed(1),
        submit: leader.0.clone().recipient(),
        on_ready: stub.clone().recipient(),
        on_reply: stub.clone().recipient(),
        last_contact: stub.recipient(),
        queues: Queues::default(),
        slowdown: Rc::new(Cell::new(5)),
        version: Rc::default(),
        metrics: ClusterMetrics::new(&Registry::new()).unwrap(),
        vouchers,
    };
    (NodeSession::new(target, deps).start(), listener)
}

async fn accept(listener: &mut Box<dyn Listener>) -> AcceptedConnection {
    receive_hello(listener.accept().await.unwrap().0)
        .await
        .unwrap()
}

/// The next message that is not a poll.
async fn receive(node: &mut AcceptedConnection) -> ToNode {
    loop {
        match node.inbox.next().await {
            Some(Ok(FromDialler::Session(ToNode::Poll))) => {}
            Some(Ok(FromDialler::Session(to_node))) => return to_node,
            other => panic!("{other:?}"),
        }
    }
}

/// A pod whose encoded object has a size of `bytes`.
fn pod(uid: usize, bytes: usize) -> WirePod {
    WirePod {
        uid: uid.to_string(),
        pod: vec![0; bytes].into(),
        never_ran: false,
        signature: bytes::Bytes::new(),
    }
}

#[actix::test]
async fn an_unresponsive_connection_is_replaced_before_the_node_counts_as_silent() {
    tokio::time::pause();
    let leader = LeaderHandle::start();
    let (_session, mut listener) = start_session(&leader).await;
    let start = Instant::now();
    let mut first = accept(&mut listener).await;
    assert!(matches!(receive(&mut first).await, ToNode::Open { .. }));
    // The first connection stays open, but the node never answers on it.
    let mut second = accept(&mut listener).await;
    assert!(matches!(receive(&mut second).await, ToNode::Open { .. }));
    assert!(start.elapsed() < Duration::from_millis(SILENCE_NOT_READY_MS));
}

/// The session expects a worker (a node that joined with a token), but a Raft member answers at the worker's address.
#[actix::test]
async fn the_session_dials_less_and_less_often_if_a_member_answers_instead_of_the_worker() {
    tokio::time::pause();
    let leader = LeaderHandle::start();
    let worker = SessionTarget {
        token: Some("spot".into()),
        ..target()
    };
    let (_session, mut listener) = start_session_with(&leader, worker).await;
    let (start, mut connections) = (Instant::now(), Vec::new());
    while start.elapsed() < Duration::from_secs(100) {
        connections.push(listener.accept().await.unwrap());
    }
    assert!(connections.len() < 20, "{}", connections.len());
}

#[actix::test]
async fn an_assignment_larger_than_a_frame_is_sent_in_parts() {
    const PODS: usize = 40;
    tokio::time::pause();
    let leader = LeaderHandle::start();
    let (session, mut listener) = start_session(&leader).await;
    let mut node = accept(&mut listener).await;
    receive(&mut node).await;
    session.do_send(Assign {
        full: true,
        maps: Vec::new(),
        upsert: (0..PODS).map(|uid| pod(uid, 1 << 20)).collect(),
        remove: Vec::new(),
        poll: false,
    });
    let mut received = Vec::new();
    loop {
        match receive(&mut node).await {
            ToNode::AssignPart(part) => received.extend(part),
            ToNode::Assign { full, upsert, .. } => {
                assert!(full);
                received.extend(upsert);
                break;
            }
            other => panic!("{other:?}"),
        }
    }
    let uids: Vec<String> = received.into_iter().map(|pod| pod.uid).collect();
    let expected: Vec<String> = (0..PODS).map(|uid| uid.to_string()).collect();
    assert_eq!(uids, expected);
}

#[actix::test]
async fn a_pod_too_large_for_a_frame_does_not_end_the_session() {
    tokio::time::pause();
    let leader = LeaderHandle::start();
    let (session, mut listener) = start_session(&leader).await;
    let mut node = accept(&mut listener).await;
    receive(&mut node).await;
    session.do_send(Assign {
        full: true,
        maps: Vec::new(),
        upsert: vec![pod(1, FRAME_BYTES_MAX + 1), pod(2, 1)],
        remove: Vec::new(),
        poll: false,
    });
    match receive(&mut node).await {
        ToNode::Assign { upsert, .. } => assert_eq!(upsert, [pod(2, 1)]),
        other => panic!("{other:?}"),
    }
}

async fn send(node: &AcceptedConnection, message: ToLeader) {
    let frame = FromListener::Session(message);
    node.outbox.send_when_ready(&frame).await.unwrap();
}

/// A node's description. With a `problem`, the node is not ready.
fn description(problem: Option<&str>) -> NodeDescription {
    NodeDescription {
        problem: problem.map(str::to_owned),
        ..NodeDescription::default()
    }
}

#[actix::test]
async fn pods_become_ready_again_when_their_node_becomes_ready_again() {
    let leader = LeaderHandle::start();
    let metadata = json!({"name": "default"});
    leader
        .create("namespaces", json!({"metadata": metadata}))
        .await;
    leader
        .create("nodes", json!({"metadata": {"name": "n1"}}))
        .await;
    let spec = json!({"nodeName": "n1", "containers": [{"name": "c", "image": "i"}]});
    let metadata = json!({"name": "a", "namespace": "default"});
    leader
        .create("pods", json!({"metadata": metadata, "spec": spec}))
        .await;
    let pod = leader.objects("pods/").await.remove(0);
    let controllers: Vec<Box<dyn Controller>> = vec![Box::new(NodeLifecycle)];
    let submit = leader.0.clone().recipient();
    let clock = Rc::new(SystemClock::new());
    let host = ControllerHost::new(controllers, submit, clock, Entropy::from_seed(2)).start();
    leader.connect(&host).await;
    let (_session, mut listener) = start_session(&leader).await;
    let mut node = accept(&mut listener).await;
    receive(&mut node).await;
    let has_condition = |kind: &'static str, status: &'static str| {
        move |object: &Value| {
            let conditions = object["status"]["conditions"].as_array();
            let mut conditions = conditions.into_iter().flatten();
            conditions.any(|c| c["type"] == kind && c["status"] == status)
        }
    };
    send(&node, ToLeader::Opened(description(None))).await;
    leader
        .wait_for("nodes/", 1, has_condition("Ready", "True"))
        .await;
    let conditions = [("ContainersReady", "True"), ("Ready", "True")];
    let conditions = conditions.map(|(kind, status)| json!({"type": kind, "status": status}));
    let status = json!({"phase": "Running", "conditions": conditions});
    let report = PodReport {
        namespace: "default".into(),
        name: "a".into(),
        uid: pod["metadata"]["uid"].as_str().unwrap().into(),
        status: serde_json::to_vec(&status).unwrap().into(),
        gone: false,
    };
    send(&node, ToLeader::Reports(vec![report])).await;
    leader
        .wait_for("pods/", 1, has_condition("Ready", "True"))
        .await;
    // The container runtime hangs for a moment. The session stays open, and the node sends no new pod report.
    send(&node, ToLeader::Alive(description(Some("no answer")))).await;
    leader
        .wait_for("pods/", 1, has_condition("Ready", "False"))
        .await;
    send(&node, ToLeader::Alive(description(None))).await;
    leader
        .wait_for("pods/", 1, has_condition("Ready", "True"))
        .await;
}

#[actix::test]
async fn the_node_status_contains_the_machine_id_the_boot_id_and_recent_timestamps() {
    let leader = LeaderHandle::start();
    leader
        .create("nodes", json!({"metadata": {"name": "n1"}}))
        .await;
    let (_session, mut listener) = start_session(&leader).await;
    let mut node = accept(&mut listener).await;
    receive(&mut node).await;
    for problem in [None, Some("no answer")] {
        send(&node, ToLeader::Alive(description(problem))).await;
        let ready = if problem.is_none() { "True" } else { "False" };
        let has_status = |node: &Value| node["status"]["conditions"][0]["status"] == ready;
        let status = &leader.wait_for("nodes/", 1, has_status).await[0]["status"];
        assert_eq!(status["nodeInfo"]["machineID"], "machine");
        assert_eq!(status["nodeInfo"]["bootID"], "boot");
        let condition = &status["conditions"][0];
        for time in ["lastHeartbeatTime", "lastTransitionTime"] {
            let stamp: jiff::Timestamp = condition[time].as_str().unwrap().parse().unwrap();
            let age = SystemClock::new().wall_time().duration_since(stamp);
            assert!(age.as_secs() < 60, "{condition}");
        }
    }
}

#[actix::test]
async fn a_termination_notice_is_written_once_and_can_be_withdrawn() {
    let leader = LeaderHandle::start();
    let annotations = json!({"kagero.dev/incarnation": PeerId(1).to_string()});
    let metadata = json!({"name": "n1", "annotations": annotations});
    leader.create("nodes", json!({"metadata": metadata})).await;
    let (_session, mut listener) = start_session(&leader).await;
    let mut node = accept(&mut listener).await;
    receive(&mut node).await;
    let notice_of = |node: &Value| {
        let node: k8s_openapi::api::core::v1::Node = serde_json::from_value(node.clone()).unwrap();
        kagero_resource::cache::nodes::termination_notice_of(&node)
    };
    send(&node, ToLeader::TerminationNotice(Some(30_000))).await;
    let stored_nodes = leader
        .wait_for("nodes/", 1, |n| notice_of(n).is_some())
        .await;
    let first = notice_of(&stored_nodes[0]).unwrap();
    let notice_period = first.deadline.duration_since(first.since);
    assert_eq!(notice_period.as_millis(), 30_000);
    // The first notice below has nearly the same deadline, so it is ignored. The second notice is written.
    send(&node, ToLeader::TerminationNotice(Some(29_000))).await;
    send(&node, ToLeader::TerminationNotice(Some(120_000))).await;
    let has_moved =
        |node: &Value| notice_of(node).is_some_and(|new| new.deadline != first.deadline);
    let stored_nodes = leader.wait_for("nodes/", 1, has_moved).await;
    let later = notice_of(&stored_nodes[0]).unwrap().deadline;
    assert!(later.duration_since(first.deadline).as_secs() > 80);
    send(&node, ToLeader::TerminationNotice(None)).await;
    leader
        .wait_for("nodes/", 1, |n| notice_of(n).is_none())
        .await;
}

#[test]
fn a_small_or_empty_assignment_is_one_assign_frame() {
    let small = split_into_frames(false, Vec::new(), vec![pod(1, 10)], vec!["2".into()]);
    assert!(
        matches!(&small[..], [ToNode::Assign { full: false, upsert, remove }]
        if upsert.len() == 1 && remove.len() == 1)
    );
    let empty = split_into_frames(true, Vec::new(), Vec::new(), Vec::new());
    assert!(matches!(&empty[..], [ToNode::Assign { full: true, .. }]));
}

/// A frame that is too large is never sent, so the node would receive an incomplete assignment.
#[test]
fn deleted_config_maps_count_towards_the_frame_size() {
    // Each name has the maximum length of 253 characters.
    let deleted_map = |n| WireMap {
        target: ReadTarget::ConfigMap(ObjectKey::new("default", format!("{n:0253}"))),
        object: None,
    };
    let maps = (0..20_000).map(deleted_map).collect();
    let frames = split_into_frames(false, maps, Vec::new(), Vec::new());
    let mut count = 0;
    for frame in &frames {
        if let ToNode::Maps(part) = frame {
            count += part.len();
            assert!(rmp_serde::to_vec_named(frame).unwrap().len() <= PART_BYTES);
        }
    }
    assert_eq!(count, 20_000);
}

/// Regression test: the session used to queue a separate message for each pod and the objects that the pod reads. If a
/// node had many pods, the queue overflowed, and the session restarted again and again.
#[actix::test]
async fn many_frames_are_queued_as_one_message_with_polls_between_them() {
    tokio::time::pause();
    let leader = LeaderHandle::start();
    let (session, mut listener) = start_session(&leader).await;
    let mut node = accept(&mut listener).await;
    receive(&mut node).await;
    let large_object = Bytes::from(vec![0; PART_BYTES / 2 + 1]);
    let map = |n: usize| WireMap {
        target: ReadTarget::ConfigMap(ObjectKey::new("default", n.to_string())),
        object: Some(large_object.clone()),
    };
    session.do_send(Assign {
        full: true,
        maps: (0..=QUEUED_MESSAGES_MAX).map(map).collect(),
        upsert: vec![pod(1, 1)],
        remove: Vec::new(),
        poll: false,
    });
    let (mut maps, mut polls) = (0, 0);
    loop {
        match node.inbox.next().await {
            Some(Ok(FromDialler::Session(ToNode::Maps(part)))) => maps += part.len(),
            Some(Ok(FromDialler::Session(ToNode::Poll))) => polls += 1,
            Some(Ok(FromDialler::Session(ToNode::Assign { upsert, .. }))) => {
                assert_eq!(upsert, [pod(1, 1)]);
                break;
            }
            other => panic!("{other:?}"),
        }
    }
    assert_eq!(maps, QUEUED_MESSAGES_MAX + 1);
    assert!(
        polls >= QUEUED_MESSAGES_MAX / FRAMES_BETWEEN_POLLS,
        "{polls}"
    );
}

#[actix::test]
async fn a_node_with_clock_skew_stays_ready_and_has_a_clock_skew_condition() {
    let leader = LeaderHandle::start();
    let new_node = json!({"metadata": {"name": "n1"}});
    leader.create("nodes", new_node).await;
    let (_session, mut listener) = start_session(&leader).await;
    let node = accept(&mut listener).await;
    let day_ms = 86_400_000;
    for (ahead_ms, expected) in [(day_ms, "True"), (0, "False"), (-day_ms, "True")] {
        let mut skewed_description = description(None);
        skewed_description.wall_ms =
            Some(SystemClock::new().wall_time().as_millisecond() + ahead_ms);
        // The leader reports a skew only after two measurements.
        send(&node, ToLeader::Alive(skewed_description.clone())).await;
        send(&node, ToLeader::Alive(skewed_description)).await;
        let has_condition = move |node: &Value| {
            let conditions = &node["status"]["conditions"];
            (conditions[0]["type"] == "Ready" && conditions[0]["status"] == "True")
                && (conditions[4]["type"] == "ClockSkew" && conditions[4]["status"] == expected)
        };
        leader.wait_for("nodes/", 1, has_condition).await;
    }
}

#[actix::test]
async fn a_voucher_waits_for_the_reports_before_it() {
    tokio::time::pause();
    let leader = LeaderHandle::start();
    let (sender, vouchers) = watch::channel(Vouchers::default());
    let new_node = json!({"metadata": {"name": "n1"}});
    leader.create("nodes", new_node).await;
    let (_session, mut listener) = start_vouching_session(&leader, target(), sender).await;
    let node = accept(&mut listener).await;
    let alive = |ms| {
        ToLeader::Alive(NodeDescription {
            wall_ms: Some(ms),
            ..description(None)
        })
    };
    let vouched = async || {
        tokio::time::sleep(Duration::from_millis(100)).await;
        vouchers
            .borrow()
            .get("n1")
            .map(|it| it.until.as_millisecond())
    };
    send(&node, alive(1)).await;
    assert_eq!(vouched().await, Some(1));
    leader.hold_writes(true).await;
    let report = PodReport {
        namespace: "default".into(),
        name: "a".into(),
        uid: "1".into(),
        status: Bytes::from_static(b"{}"),
        gone: false,
    };
    send(&node, ToLeader::Reports(vec![report])).await;
    send(&node, alive(2)).await;
    assert_eq!(vouched().await, Some(1));
    leader.hold_writes(false).await;
    assert_eq!(vouched().await, Some(2));
}

#[actix::test]
async fn disk_pressure_tells_whether_the_node_spares_its_pods() {
    let leader = LeaderHandle::start();
    let new_node = json!({"metadata": {"name": "n1"}});
    leader.create("nodes", new_node).await;
    let (_session, mut listener) = start_session(&leader).await;
    let node = accept(&mut listener).await;
    for (number, reason) in [
        (1, "KubeletHasDiskPressure"),
        (FIRST_DESCRIPTION, "DiskNearlyFull"),
    ] {
        let shortages = [kagero_agent::Resource::Disk].into();
        send(
            &node,
            ToLeader::Alive(NodeDescription {
                shortages,
                number,
                ..description(None)
            }),
        )
        .await;
        let has_reason = move |node: &Value| {
            let mut conditions = node["status"]["conditions"]
                .as_array()
                .into_iter()
                .flatten();
            conditions.any(|it| it["type"] == "DiskPressure" && it["reason"] == reason)
        };
        leader.wait_for("nodes/", 1, has_reason).await;
    }
}

#[test]
fn a_status_that_is_not_a_json_object_is_rejected() {
    let report = |status: &'static str| PodReport {
        namespace: "a".to_owned(),
        name: "web".to_owned(),
        uid: "1".to_owned(),
        status: Bytes::from_static(status.as_bytes()),
        gone: false,
    };
    assert!(report_request(&report("{}")).is_ok());
    for status in ["1", "[]", "true", r#""text""#] {
        assert!(report_request(&report(status)).is_err(), "{status}");
    }
}

#[actix::test]
async fn a_stall_of_the_leader_does_not_count_as_silence_of_the_node() {
    tokio::time::pause();
    let leader = LeaderHandle::start();
    leader.add_node("n1").await;
    let _session = start_session_with(
        &leader,
        SessionTarget {
            ready: true,
            ..target()
        },
    )
    .await;
    let readiness_after = async |ms| {
        tokio::time::sleep(Duration::from_millis(ms)).await;
        leader.objects("nodes/").await[0]["status"]["conditions"][0]["status"].clone()
    };
    assert_eq!(readiness_after(POLL_MS).await, "True");
    tokio::time::advance(Duration::from_millis(2 * SILENCE_NOT_READY_MS)).await;
    assert_eq!(readiness_after(POLL_MS).await, "True");
    assert_eq!(readiness_after(SILENCE_NOT_READY_MS).await, "Unknown");
}

#[actix::test]
async fn a_worker_of_a_large_cluster_may_be_silent_for_longer_unless_it_needs_a_lease() {
    tokio::time::pause();
    for (needs_lease, limit) in [(false, 50), (true, 10)] {
        let leader = LeaderHandle::start();
        leader.add_node("n1").await;
        let worker = SessionTarget {
            ready: true,
            token: Some("pool".into()),
            needs_lease,
            ..target()
        };
        let _session = start_session_with(&leader, worker).await;
        for (seconds, expected) in [(limit - 4, "True"), (8, "Unknown")] {
            tokio::time::sleep(Duration::from_secs(seconds)).await;
            let nodes = leader.objects("nodes/").await;
            assert_eq!(nodes[0]["status"]["conditions"][0]["status"], expected);
        }
    }
}
