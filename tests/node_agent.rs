//! Tests the node agent with the process runtime: it starts assigned pods, reports their status, serves logs, runs
//! probes and hooks, deletes pods and adopts running ones.

#![allow(clippy::unwrap_used, reason = "all of this is test code")]

mod common;
#[path = "node_agent/hooks.rs"]
mod hooks;
#[path = "node_agent/probes.rs"]
mod probes;
#[path = "node_agent/servers.rs"]
mod servers;

use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use actix::prelude::*;
use kagero::actors::protocol::messages::LogOptions;
use kagero::actors::protocol::node_messages::{
    AssignPods, AssignRefused, DescribeNode, PodNote, PodNotes, PodReport, PodReports, ReadLog,
    WireAssignment,
};
use kagero::actors::worker::agent::NodeAgent;
use kagero::agent::NodeInfo;
use kagero::env::clock::SystemClock;
use kagero::env::entropy::Entropy;
use kagero::env::probe::NetworkProber;
use kagero::env::process::ProcessRuntime;
use kagero::env::tcp::Tcp;

use common::RuntimeDir;
use serde_json::{Value, json};
use tokio::sync::mpsc;

/// How long a test waits for a report.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Replaces the node's session: forwards reports to the test.
struct Link(
    mpsc::UnboundedSender<PodReport>,
    mpsc::UnboundedSender<PodNote>,
);

impl Actor for Link {
    type Context = Context<Self>;
}

impl Handler<PodReports> for Link {
    type Result = ();

    fn handle(&mut self, reports: PodReports, _: &mut Self::Context) {
        for report in reports.0 {
            // The test may have ended already.
            let _ = self.0.send(report);
        }
    }
}

impl Handler<PodNotes> for Link {
    type Result = ();

    fn handle(&mut self, notes: PodNotes, _: &mut Self::Context) {
        for note in notes.0 {
            let _ = self.1.send(note);
        }
    }
}

struct Node {
    agent: Addr<NodeAgent>,
    reports: mpsc::UnboundedReceiver<PodReport>,
    notes: mpsc::UnboundedReceiver<PodNote>,
}

fn start(dir: &Path) -> Node {
    let (sender, reports) = mpsc::unbounded_channel();
    let (note_sender, notes) = mpsc::unbounded_channel();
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
    let link = Link(sender, note_sender).start();
    let (runtime, reports_to) = (Rc::new(runtime), link.clone().recipient());
    let agent = NodeAgent::new(info, runtime, clock, Entropy::from_seed(1), reports_to);
    let prober = Rc::new(NetworkProber::new(Rc::new(Tcp)));
    let agent = agent.with_probes(prober, link.recipient()).start();
    Node {
        agent,
        reports,
        notes,
    }
}

impl Node {
    async fn assign(&self, term: u64, full: bool, pods: &[Value]) -> Result<(), AssignRefused> {
        let wire = |pod: &Value| WireAssignment {
            uid: pod["metadata"]["uid"]
                .as_str()
                .unwrap_or_default()
                .to_owned(),
            pod: pod.to_string().into(),
            fresh: false,
            seal: bytes::Bytes::new(),
        };
        let assign = AssignPods {
            epoch: 0,
            term,
            full,
            maps: Vec::new(),
            upsert: pods.iter().map(wire).collect(),
            remove: Vec::new(),
        };
        self.agent.send(assign).await.unwrap()
    }

    /// Waits for the first report that satisfies the condition.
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

fn deleted(mut pod: Value) -> Value {
    pod["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
    pod["metadata"]["deletionGracePeriodSeconds"] = json!(1);
    pod
}

#[actix_web::test]
async fn a_pod_runs_serves_logs_and_is_deleted() {
    let dir = RuntimeDir::new();
    let mut node = start(dir.path());
    let pod = pod("lives", "echo hello; exec sleep 1000");
    let early = node.assign(1, false, std::slice::from_ref(&pod)).await;
    assert_eq!(early, Err(AssignRefused::FullSetWanted));
    node.assign(1, true, std::slice::from_ref(&pod))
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

    let read = ReadLog {
        pod: "p".to_owned(),
        uid: "lives".to_owned(),
        container: "c".to_owned(),
        options: LogOptions {
            follow: true,
            limit_bytes: Some(4),
            ..LogOptions::default()
        },
    };
    let mut log = node.agent.send(read.clone()).await.unwrap().unwrap();
    let mut text = Vec::new();
    let read_to_end = async {
        while let Some(piece) = log.recv().await {
            text.extend(piece.unwrap());
        }
    };
    tokio::time::timeout(TIMEOUT, read_to_end).await.unwrap();
    assert_eq!(text, b"hell");
    let unknown = ReadLog {
        container: "none".to_owned(),
        ..read
    };
    let refused = node.agent.send(unknown).await.unwrap().unwrap_err();
    assert_eq!(refused.code, 400);

    let description = node.agent.send(DescribeNode::default()).await.unwrap();
    assert_eq!((description.active_pods, description.running_pods), (1, 1));
    assert_eq!(description.problem, None);
    assert!(description.usage[0].containers["c"].memory_bytes > 0);

    node.assign(1, false, &[deleted(pod)]).await.unwrap();
    node.await_report(|report, _| report.gone).await;
    assert!(!dir.path().join("run/pods/lives").exists());
}

#[actix_web::test]
async fn a_crash_is_noticed_and_counted() {
    let dir = RuntimeDir::new();
    let mut node = start(dir.path());
    let pod = pod("crashes", "exit 3");
    node.assign(1, true, std::slice::from_ref(&pod))
        .await
        .unwrap();
    let is_backing_off = |status: &Value| {
        status["containerStatuses"][0]["state"]["waiting"]["reason"] == "CrashLoopBackOff"
    };
    let status = node.await_report(|_, status| is_backing_off(status)).await;
    let container = &status["containerStatuses"][0];
    assert_eq!(container["restartCount"], 1);
    assert_eq!(container["lastState"]["terminated"]["exitCode"], 3);
    node.assign(1, false, &[deleted(pod)]).await.unwrap();
    node.await_report(|report, _| report.gone).await;
}

#[actix_web::test]
async fn a_new_agent_adopts_running_pods_and_obeys_only_the_newest_leader() {
    let dir = RuntimeDir::new();
    let pod = pod("adopted", "exec sleep 1000");
    let mut first = start(dir.path());
    first
        .assign(1, true, std::slice::from_ref(&pod))
        .await
        .unwrap();
    let before = first
        .await_report(|_, status| status["phase"] == "Running")
        .await;

    let mut second = start(dir.path());
    second
        .assign(2, true, std::slice::from_ref(&pod))
        .await
        .unwrap();
    let after = second
        .await_report(|_, status| status["phase"] == "Running")
        .await;
    let container_status = |status: &Value| status["containerStatuses"][0].clone();
    assert_eq!(container_status(&before), container_status(&after));
    let old = second.assign(1, true, &[]).await;
    let refused = AssignRefused::Superseded { epoch: 0, term: 2 };
    assert_eq!(old, Err(refused));
    second.assign(2, false, &[deleted(pod)]).await.unwrap();
    second.await_report(|report, _| report.gone).await;
}
