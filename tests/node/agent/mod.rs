//! Tests the node agent with the process runtime: it starts assigned pods, reports their status, serves logs, runs
//! probes and hooks, deletes pods and adopts the running pods of an earlier agent.

mod hooks;
mod probes;
mod servers;

use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use actix::prelude::*;
use kagero::actors::protocol::messages::LogOptions;
use kagero::actors::protocol::node_messages::{
    AssignPods, AssignRefused, DescribeNode, PodEvent, PodReport, PodReports, ReadLog, WirePod,
    WritePodEvents,
};
use kagero::actors::worker::agent::NodeAgent;
use kagero::agent::NodeInfo;
use kagero::env::clock::SystemClock;
use kagero::env::entropy::Entropy;
use kagero::env::probe::NetworkProber;
use kagero::env::process::ProcessRuntime;
use kagero::env::tcp::Tcp;
use serde_json::{Value, json};
use tokio::sync::mpsc;

use crate::fixtures::runtime_dir::RuntimeDir;

/// How long a test waits for a report.
const TIMEOUT: Duration = Duration::from_secs(20);

/// The Raft term of the leader that the tests imitate.
const LEADER_TERM: u64 = 1;

/// A fake of the session, which is the node's connection to the leader. It forwards the agent's reports and Events to
/// the test.
struct FakeSession {
    reports: mpsc::UnboundedSender<PodReport>,
    events: mpsc::UnboundedSender<PodEvent>,
}

impl Actor for FakeSession {
    type Context = Context<Self>;
}

impl Handler<PodReports> for FakeSession {
    type Result = ();

    fn handle(&mut self, reports: PodReports, _: &mut Self::Context) {
        for report in reports.0 {
            // The test may have ended already.
            let _ = self.reports.send(report);
        }
    }
}

impl Handler<WritePodEvents> for FakeSession {
    type Result = ();

    fn handle(&mut self, events: WritePodEvents, _: &mut Self::Context) {
        for event in events.0 {
            let _ = self.events.send(event);
        }
    }
}

/// A node agent, and the channels on which its reports and Events arrive.
struct Node {
    agent: Addr<NodeAgent>,
    reports: mpsc::UnboundedReceiver<PodReport>,
    events: mpsc::UnboundedReceiver<PodEvent>,
}

fn start_node(dir: &Path) -> Node {
    let (report_sender, reports) = mpsc::unbounded_channel();
    let (event_sender, events) = mpsc::unbounded_channel();
    let clock = Rc::new(SystemClock::new());
    let runtime = ProcessRuntime::with_program(
        env!("CARGO_BIN_EXE_kagero").into(),
        &dir.join("run"),
        &dir.join("data"),
        clock.clone(),
    )
    .unwrap();
    let info = NodeInfo {
        name: "n1".to_owned(),
        addresses: vec!["127.0.0.1".parse().unwrap()],
        cpu_millis: 1_000,
        memory_bytes: 1 << 30,
        pods_max: 110,
        runtime: "process",
        services: kagero::agent::ServiceLinks::default(),
    };
    let session = FakeSession {
        reports: report_sender,
        events: event_sender,
    };
    let session = session.start();
    let (runtime, reports_to) = (Rc::new(runtime), session.clone().recipient());
    let agent = NodeAgent::new(info, runtime, clock, Entropy::from_seed(1), reports_to);
    let prober = Rc::new(NetworkProber::new(Rc::new(Tcp)));
    let agent = agent.with_probes(prober, session.recipient()).start();
    Node {
        agent,
        reports,
        events,
    }
}

impl Node {
    /// Sends the full set of the node's pods.
    async fn assign_all(&self, term: u64, pods: &[Value]) -> Result<(), AssignRefused> {
        self.assign(term, true, pods).await
    }

    /// Sends only new and changed pods.
    async fn assign_changes(&self, term: u64, pods: &[Value]) -> Result<(), AssignRefused> {
        self.assign(term, false, pods).await
    }

    async fn assign(
        &self,
        term: u64,
        is_full_set: bool,
        pods: &[Value],
    ) -> Result<(), AssignRefused> {
        let to_wire_pod = |pod: &Value| WirePod {
            uid: pod["metadata"]["uid"]
                .as_str()
                .unwrap_or_default()
                .to_owned(),
            pod: pod.to_string().into(),
            never_ran: false,
            signature: bytes::Bytes::new(),
        };
        let assign = AssignPods {
            epoch: 0,
            term,
            full: is_full_set,
            maps: Vec::new(),
            upsert: pods.iter().map(to_wire_pod).collect(),
            remove: Vec::new(),
        };
        self.agent.send(assign).await.unwrap()
    }

    /// Waits for the first report that satisfies the condition, and returns the pod status in that report.
    async fn await_report(&mut self, is_expected: impl Fn(&PodReport, &Value) -> bool) -> Value {
        let wait = async {
            loop {
                let report = self
                    .reports
                    .recv()
                    .await
                    .expect("the agent should be running");
                let status = serde_json::from_slice(&report.status).unwrap();
                if is_expected(&report, &status) {
                    return status;
                }
            }
        };
        tokio::time::timeout(TIMEOUT, wait).await.unwrap()
    }
}

fn pod(uid: &str, script: &str) -> Value {
    json!({
        "metadata": {"name": "p", "namespace": "default", "uid": uid},
        "spec": {"terminationGracePeriodSeconds": 1, "containers": [
            {"name": "c", "image": "any:1", "command": ["sh", "-c", script]}]},
    })
}

fn marked_deleted(mut pod: Value) -> Value {
    pod["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
    pod["metadata"]["deletionGracePeriodSeconds"] = json!(1);
    pod
}

#[actix_web::test]
async fn a_pod_runs_serves_logs_and_is_deleted() {
    let dir = RuntimeDir::new();
    let mut node = start_node(dir.path());
    let pod = pod("lives", "echo hello; exec sleep 1000");
    let changes_before_full_set = node
        .assign_changes(LEADER_TERM, std::slice::from_ref(&pod))
        .await;
    assert_eq!(changes_before_full_set, Err(AssignRefused::FullSetWanted));
    node.assign_all(LEADER_TERM, std::slice::from_ref(&pod))
        .await
        .unwrap();
    let status = node
        .await_report(|_, status| status["phase"] == "Running")
        .await;
    assert_eq!(status["podIP"], "127.0.0.1");
    let id = status["containerStatuses"][0]["containerID"]
        .as_str()
        .unwrap();
    assert!(id.starts_with("process://"), "{id}");

    let log_request = ReadLog {
        pod: "p".to_owned(),
        uid: "lives".to_owned(),
        container: "c".to_owned(),
        options: LogOptions {
            follow: true,
            limit_bytes: Some(4),
            ..LogOptions::default()
        },
    };
    let mut log = node.agent.send(log_request.clone()).await.unwrap().unwrap();
    let mut text = Vec::new();
    let read_to_end = async {
        while let Some(piece) = log.recv().await {
            text.extend(piece.unwrap());
        }
    };
    tokio::time::timeout(TIMEOUT, read_to_end).await.unwrap();
    assert_eq!(text, b"hell");
    let unknown_container = ReadLog {
        container: "none".to_owned(),
        ..log_request
    };
    let refused = node
        .agent
        .send(unknown_container)
        .await
        .unwrap()
        .unwrap_err();
    assert_eq!(refused.code, 400);

    let description = node.agent.send(DescribeNode::default()).await.unwrap();
    assert_eq!((description.active_pods, description.running_pods), (1, 1));
    assert_eq!(description.problem, None);
    assert!(description.usage[0].containers["c"].memory_bytes > 0);

    node.assign_changes(LEADER_TERM, &[marked_deleted(pod)])
        .await
        .unwrap();
    node.await_report(|report, _| report.gone).await;
    assert!(!dir.path().join("run/pods/lives").exists());
}

#[actix_web::test]
async fn a_crashed_container_is_restarted_and_its_exit_code_is_reported() {
    let dir = RuntimeDir::new();
    let mut node = start_node(dir.path());
    let pod = pod("crashes", "exit 3");
    node.assign_all(LEADER_TERM, std::slice::from_ref(&pod))
        .await
        .unwrap();
    let is_backing_off = |status: &Value| {
        status["containerStatuses"][0]["state"]["waiting"]["reason"] == "CrashLoopBackOff"
    };
    let status = node.await_report(|_, status| is_backing_off(status)).await;
    let container = &status["containerStatuses"][0];
    assert_eq!(container["restartCount"], 1);
    assert_eq!(container["lastState"]["terminated"]["exitCode"], 3);
    node.assign_changes(LEADER_TERM, &[marked_deleted(pod)])
        .await
        .unwrap();
    node.await_report(|report, _| report.gone).await;
}

#[actix_web::test]
async fn a_new_agent_adopts_running_pods_and_obeys_only_the_newest_leader() {
    let dir = RuntimeDir::new();
    let pod = pod("adopted", "exec sleep 1000");
    let mut old_node = start_node(dir.path());
    old_node
        .assign_all(LEADER_TERM, std::slice::from_ref(&pod))
        .await
        .unwrap();
    let status_before = old_node
        .await_report(|_, status| status["phase"] == "Running")
        .await;

    let mut new_node = start_node(dir.path());
    new_node
        .assign_all(LEADER_TERM + 1, std::slice::from_ref(&pod))
        .await
        .unwrap();
    let status_after = new_node
        .await_report(|_, status| status["phase"] == "Running")
        .await;
    let container_status = |status: &Value| status["containerStatuses"][0].clone();
    assert_eq!(
        container_status(&status_before),
        container_status(&status_after)
    );
    let from_old_leader = new_node.assign_all(LEADER_TERM, &[]).await;
    let refused = AssignRefused::Superseded { epoch: 0, term: 2 };
    assert_eq!(from_old_leader, Err(refused));
    new_node
        .assign_changes(LEADER_TERM + 1, &[marked_deleted(pod)])
        .await
        .unwrap();
    new_node.await_report(|report, _| report.gone).await;
}
