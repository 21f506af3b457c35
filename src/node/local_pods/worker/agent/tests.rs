//! Tests of the agent with container engines that hang, are busy or fail. The agent must detect a hanging engine, and
//! use the engine again when it responds. An operation that has waited in the queue may start only if it is still
//! allowed.

use std::cell::Cell;

use kagero_agent::{ContainerRecord, ContainerState, Exit, PodRef, SandboxRecord};
use kagero_interfaces::clock::SystemClock;
use kagero_interfaces::testing::runtime::IdleRuntime;
use kagero_protocol::lease::LEASE;
use kagero_protocol::node_messages::{AssignPods, DescribeNode, LeasePods, WirePod};
use serde_json::{Value, json};

use super::*;

/// Ignores reports.
struct ReportSink;

impl Actor for ReportSink {
    type Context = Context<Self>;
}

impl Handler<PodReports> for ReportSink {
    type Result = ();

    fn handle(&mut self, _: PodReports, _: &mut Self::Context) {}
}

/// Starts an agent whose engine answers after `delay`.
fn start_agent(delay: &Rc<Cell<Duration>>) -> Addr<NodeAgent> {
    start_agent_with_runtime(IdleRuntime::new(delay.clone()))
}

fn start_agent_with_runtime(runtime: IdleRuntime) -> Addr<NodeAgent> {
    let info = NodeInfo {
        name: "n1".into(),
        addresses: Vec::new(),
        cpu_millis: 1,
        memory_bytes: 1,
        pods_max: 110,
        runtime: "idle",
        services: kagero_agent::ServiceLinks::default(),
    };
    let runtime = Rc::new(runtime);
    let clock = Rc::new(SystemClock::new());
    let reports = ReportSink.start().recipient();
    NodeAgent::new(info, runtime, clock, Entropy::from_seed(1), reports).start()
}

fn pod(uid: &str, image: serde_json::Value) -> WirePod {
    let metadata = serde_json::json!({ "name": uid, "namespace": "default", "uid": uid });
    let spec = serde_json::json!({ "containers": [{ "name": "c", "image": image }] });
    let pod = serde_json::json!({ "metadata": metadata, "spec": spec });
    WirePod {
        uid: uid.into(),
        pod: pod.to_string().into(),
        never_ran: false,
        signature: bytes::Bytes::new(),
    }
}

#[actix::test]
async fn an_unreadable_pod_does_not_block_other_pods() {
    tokio::time::pause();
    let agent = start_agent(&Rc::default());
    let active_pods = async || {
        agent
            .send(DescribeNode::default())
            .await
            .unwrap()
            .active_pods
    };
    let assign = |upsert: Vec<WirePod>| AssignPods {
        epoch: 0,
        term: 1,
        full: true,
        maps: Vec::new(),
        upsert,
        remove: Vec::new(),
    };
    let readable_pod = |uid| pod(uid, serde_json::json!("image"));
    let unreadable_pod = |uid| pod(uid, serde_json::json!({ "of": "a later version" }));
    agent
        .send(assign(vec![unreadable_pod("a"), readable_pod("b")]))
        .await
        .unwrap()
        .unwrap();
    assert_eq!(active_pods().await, 1);
    let partial_assignment = AssignPods {
        full: false,
        ..assign(vec![readable_pod("c")])
    };
    agent.send(partial_assignment).await.unwrap().unwrap();
    assert_eq!(active_pods().await, 2);
    // Pod "b" is already running. An update of "b" that cannot be decoded does not stop the pod.
    agent
        .send(assign(vec![unreadable_pod("b"), readable_pod("c")]))
        .await
        .unwrap()
        .unwrap();
    assert_eq!(active_pods().await, 2);
    agent
        .send(assign(vec![unreadable_pod("b")]))
        .await
        .unwrap()
        .unwrap();
    assert_eq!(active_pods().await, 1);
}

#[actix::test]
async fn a_node_vouches_for_no_time_that_a_listing_has_yet_to_show() {
    tokio::time::pause();
    let delay = Rc::new(Cell::new(Duration::from_secs(25)));
    let agent = start_agent(&delay);
    let describe = async |after: u64| {
        tokio::time::sleep(Duration::from_secs(after)).await;
        delay.set(Duration::ZERO);
        let now_ms = SystemClock::new().wall_time().as_millisecond();
        let description = agent.send(DescribeNode::default()).await.unwrap();
        description.wall_ms.map(|ms| now_ms - ms >= 9_000)
    };
    assert_eq!(describe(10).await, Some(true));
    assert_eq!(describe(10).await, None);
    assert_eq!(describe(8).await, Some(false));
}

#[actix::test]
async fn a_hanging_listing_times_out_and_is_retried() {
    tokio::time::pause();
    let delay = Rc::new(Cell::new(Duration::from_secs(3_600)));
    let agent = start_agent(&delay);
    tokio::time::sleep(LIST_TIMEOUT + TICK_INTERVAL).await;
    delay.set(Duration::ZERO);
    let problem = agent.send(DescribeNode::default()).await.unwrap().problem;
    let problem = problem.expect("the hanging listing should be reported");
    assert!(problem.contains("no list within 30 s"), "{problem}");
    tokio::time::sleep(LIST_TIMEOUT + 2 * RELIST_INTERVAL).await;
    assert_eq!(
        agent.send(DescribeNode::default()).await.unwrap().problem,
        None
    );
}

/// The engine is busy with other pods. A unique pod, such as a StatefulSet's pod, must never run on two machines at
/// once, so it needs a lease. The lease expires before this pod reaches the front of the queue.
#[actix::test]
async fn a_unique_pod_does_not_start_if_its_lease_expires_in_the_queue() {
    tokio::time::pause();
    let mut runtime = IdleRuntime::new(Rc::default());
    runtime.sandbox_start_delay = Some(LEASE + Duration::from_secs(1));
    let started_sandboxes = Rc::clone(&runtime.started_sandboxes);
    let agent = start_agent_with_runtime(runtime);
    let ordinary_pods = (0..STARTS_PER_CORE).map(|n| pod(&format!("a{n}"), json!("image")));
    let mut unique = pod("z", json!("image"));
    let mut object: Value = serde_json::from_slice(&unique.pod).unwrap();
    object["metadata"]["ownerReferences"] = json!([
        { "apiVersion": "apps/v1", "kind": "StatefulSet", "name": "z", "uid": "s", "controller": true }
    ]);
    unique.pod = object.to_string().into();
    let assign = AssignPods {
        epoch: 0,
        term: 1,
        full: true,
        maps: Vec::new(),
        upsert: ordinary_pods.chain([unique]).collect(),
        remove: Vec::new(),
    };
    agent.send(assign).await.unwrap().unwrap();
    let clock = SystemClock::new();
    let lease = || LeasePods {
        epoch: 0,
        term: 1,
        until: clock.since_boot() + LEASE,
        start: true,
    };
    agent.send(lease()).await.unwrap();
    // Wait until the running containers have been listed.
    tokio::time::sleep(TICK_INTERVAL).await;
    assert_eq!(started_sandboxes.borrow().len(), STARTS_PER_CORE);
    tokio::time::sleep(2 * LEASE).await;
    let has_started = || started_sandboxes.borrow().iter().any(|uid| uid == "z");
    assert!(!has_started(), "the pod should not start without a lease");
    agent.send(lease()).await.unwrap();
    tokio::time::sleep(TICK_INTERVAL).await;
    assert!(has_started(), "the pod should start with a new lease");
}

#[actix::test]
async fn a_node_is_ready_even_if_its_engine_reports_no_usage() {
    tokio::time::pause();
    let mut runtime = IdleRuntime::new(Rc::default());
    runtime.usage_hangs = true;
    let agent = start_agent_with_runtime(runtime);
    let without_pods = agent.send(DescribeNode::default()).await.unwrap();
    assert!(!without_pods.usage_missing, "the engine is not asked");
    let assign = AssignPods {
        epoch: 0,
        term: 1,
        full: true,
        maps: Vec::new(),
        upsert: vec![pod("a", json!("image"))],
        remove: Vec::new(),
    };
    agent.send(assign).await.unwrap().unwrap();
    let description = agent.send(DescribeNode::default()).await.unwrap();
    assert_eq!(description.problem, None);
    assert_eq!(description.container_runtime_version, "idle://1");
    assert!(description.usage_missing);
}

#[actix::test]
async fn pods_with_hanging_sandboxes_do_not_block_other_pods() {
    tokio::time::pause();
    let runtime = IdleRuntime::new(Rc::default());
    let started_sandboxes = Rc::clone(&runtime.started_sandboxes);
    let agent = start_agent_with_runtime(runtime);
    let pods = (0..2 * STARTS_PER_CORE).map(|n| pod(&format!("p{n:02}"), json!("image")));
    let assign = AssignPods {
        epoch: 0,
        term: 1,
        full: true,
        maps: Vec::new(),
        upsert: pods.collect(),
        remove: Vec::new(),
    };
    agent.send(assign).await.unwrap().unwrap();
    tokio::time::sleep(TICK_INTERVAL).await;
    assert_eq!(started_sandboxes.borrow().len(), STARTS_PER_CORE);
    tokio::time::sleep(OVERDUE_TIMEOUT).await;
    assert_eq!(started_sandboxes.borrow().len(), 2 * STARTS_PER_CORE);
}

/// The pod has the maximum number of containers, and all its init containers have finished. With a quadratic algorithm,
/// each step of the agent would take seconds.
#[actix::test]
async fn the_status_of_a_large_pod_is_computed_quickly() {
    const CONTAINERS: usize = 256;
    let mut runtime = IdleRuntime::new(Rc::default());
    let owner = PodRef {
        namespace: "default".into(),
        name: "a".into(),
        uid: "a".into(),
        unique: false,
    };
    runtime.inventory.sandboxes = vec![SandboxRecord {
        id: "s".into(),
        pod: owner.clone(),
        attempt: 0,
        running: true,
        ips: Vec::new(),
        created_at: jiff::Timestamp::UNIX_EPOCH,
        grace_seconds: 1,
    }];
    let exited_container = |n| ContainerRecord {
        id: format!("i-{n}"),
        pod: owner.clone(),
        name: format!("i-{n}"),
        attempt: 0,
        sandbox_id: "s".into(),
        spec_hash: String::new(),
        limits: None,
        image: "image".into(),
        image_id: "image".into(),
        state: ContainerState::Exited(Exit {
            code: 0,
            started_at: None,
            finished_at: jiff::Timestamp::UNIX_EPOCH,
            reason: None,
            message: String::new(),
        }),
    };
    runtime.inventory.containers = (0..CONTAINERS).map(exited_container).collect();
    let agent = start_agent_with_runtime(runtime);
    let mut large_pod = pod("a", json!("image"));
    let mut object: Value = serde_json::from_slice(&large_pod.pod).unwrap();
    let containers = |kind: &str| {
        let container = |n| json!({ "name": format!("{kind}-{n}"), "image": "image" });
        (0..CONTAINERS).map(container).collect::<Value>()
    };
    object["spec"] = json!({ "initContainers": containers("i"), "containers": containers("c") });
    large_pod.pod = object.to_string().into();
    let assign = AssignPods {
        epoch: 0,
        term: 1,
        full: true,
        maps: Vec::new(),
        upsert: vec![large_pod],
        remove: Vec::new(),
    };
    // Wait until the existing containers have been listed.
    tokio::time::sleep(4 * RELIST_MIN_INTERVAL).await;
    let clock = SystemClock::new();
    let began = clock.now();
    agent.send(assign).await.unwrap().unwrap();
    let elapsed = clock.now().saturating_sub(began);
    assert!(elapsed < Duration::from_millis(500), "{elapsed:?}");
}

#[actix::test]
async fn a_pod_network_error_appears_in_the_nodes_description() {
    tokio::time::pause();
    let mut runtime = IdleRuntime::new(Rc::default());
    runtime.network_problem = Some("range A overlaps B".to_owned());
    let description = start_agent_with_runtime(runtime)
        .send(DescribeNode::default())
        .await;
    let problem = description.unwrap().problem.unwrap();
    assert_eq!(problem, "no network for pods: range A overlaps B");
}
