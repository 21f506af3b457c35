//! Tests probes with real servers and commands.

use std::fs;

use serde_json::{Value, json};

use super::servers::Server;
use super::{LEADER_TERM, Node, marked_deleted, pod, start_node};
use crate::fixtures::runtime_dir::RuntimeDir;

/// A pod whose container has this probe. The probe runs every second, and its failure threshold is 1.
fn pod_with_probe(uid: &str, probe_field: &str, probe: Value) -> Value {
    let mut pod = pod(uid, "exec sleep 1000");
    let container = &mut pod["spec"]["containers"][0];
    container[probe_field] = probe;
    container[probe_field]["periodSeconds"] = json!(1);
    container[probe_field]["failureThreshold"] = json!(1);
    container[probe_field]["timeoutSeconds"] = json!(5);
    pod
}

async fn start_pod(node: &Node, pod: &Value) {
    let pods = std::slice::from_ref(pod);
    node.assign_all(LEADER_TERM, pods).await.unwrap();
}

async fn remove_pod(node: &mut Node, pod: Value) {
    node.assign_changes(LEADER_TERM, &[marked_deleted(pod)])
        .await
        .unwrap();
    node.await_report(|report, _| report.gone).await;
}

fn restart_count(status: &Value) -> u64 {
    status["containerStatuses"][0]["restartCount"]
        .as_u64()
        .unwrap()
}

fn is_ready(status: &Value) -> bool {
    let conditions = status["conditions"].as_array().unwrap();
    let ready = conditions.iter().find(|c| c["type"] == "Ready").unwrap();
    assert_eq!(
        ready["status"] == "True",
        status["containerStatuses"][0]["ready"] == true
    );
    ready["status"] == "True"
}

/// Runs a pod with this liveness probe, and asserts that the pod is not restarted. `await_probes` must wait until the
/// probe has run several times.
async fn assert_not_restarted(uid: &str, probe: Value, await_probes: impl AsyncFnOnce()) {
    let dir = RuntimeDir::new();
    let mut node = start_node(dir.path());
    let pod = pod_with_probe(uid, "livenessProbe", probe);
    start_pod(&node, &pod).await;
    node.await_report(|_, status| status["phase"] == "Running")
        .await;
    await_probes().await;
    let mut new_reports = Vec::new();
    while let Ok(report) = node.reports.try_recv() {
        new_reports.push(report);
    }
    assert!(
        new_reports.is_empty(),
        "a healthy pod sends no reports: {new_reports:?}"
    );
    assert!(node.events.try_recv().is_err());
    remove_pod(&mut node, pod).await;
}

/// Runs a pod with this liveness probe, calls `make_unhealthy`, and waits for a restart. Returns the pod's first two
/// Events: the failed probe and the restart.
async fn await_restart(uid: &str, probe: Value, make_unhealthy: impl AsyncFnOnce()) -> Vec<String> {
    let dir = RuntimeDir::new();
    let mut node = start_node(dir.path());
    let pod = pod_with_probe(uid, "livenessProbe", probe);
    start_pod(&node, &pod).await;
    node.await_report(|_, status| status["phase"] == "Running")
        .await;
    make_unhealthy().await;
    let status = node
        .await_report(|_, status| restart_count(status) == 1)
        .await;
    assert_eq!(status["phase"], "Running");
    let mut events = Vec::new();
    while events.len() < 2 {
        let event = node.events.recv().await.unwrap();
        events.push(format!("{}: {}", event.reason, event.message));
    }
    remove_pod(&mut node, pod).await;
    assert_eq!(
        events[1],
        "Killing: Container c failed liveness probe, will be restarted"
    );
    events
}

/// Conformance: `liveness-http-ok`.
#[actix_web::test]
async fn a_successful_http_liveness_probe_causes_no_restart() {
    let server = Server::http().await;
    let probe = json!({"httpGet": {"port": server.port, "path": "/healthz"}});
    assert_not_restarted("http-ok", probe, async || {
        server.await_requests(3, "/healthz").await;
    })
    .await;
}

/// A TCP liveness probe succeeds while the port is open, even if the server answers with errors.
///
/// Conformance: `liveness-tcp-ok`.
#[actix_web::test]
async fn a_tcp_liveness_probe_succeeds_while_the_port_is_open() {
    let server = Server::http().await;
    server.status.set(500);
    let probe = json!({"tcpSocket": {"port": server.port}});
    // The server records each TCP probe as a request with an empty path.
    assert_not_restarted("tcp-ok", probe, async || server.await_requests(3, "").await).await;
}

/// Conformance: `liveness-grpc-ok`.
#[actix_web::test]
async fn a_successful_grpc_liveness_probe_causes_no_restart() {
    let server = Server::grpc().await;
    let probe = json!({"grpc": {"port": server.port}});
    assert_not_restarted("grpc-ok", probe, async || {
        server.await_requests(3, "Check").await;
    })
    .await;
}

/// Conformance: `liveness-exec-ok`.
#[actix_web::test]
async fn a_successful_liveness_command_causes_no_restart() {
    let server = Server::http().await;
    let url = format!("http://127.0.0.1:{}/from-inside", server.port);
    let probe = json!({"exec": {"command": ["curl", "--silent", "--noproxy", "*", url]}});
    assert_not_restarted("exec-ok", probe, async || {
        server.await_requests(3, "inside").await;
    })
    .await;
}

/// Conformance: `liveness-http-restart`.
#[actix_web::test]
async fn a_failed_http_liveness_probe_restarts_the_container() {
    let server = Server::http().await;
    let probe = json!({"httpGet": {"port": server.port, "path": "/healthz"}});
    let events = await_restart("http-restart", probe, async || {
        server.await_requests(1, "/healthz").await;
        server.status.set(500);
        server.await_requests(2, "/healthz").await;
        server.status.set(200);
    });
    let expected = "Unhealthy: Liveness probe failed: HTTP probe failed with statuscode: 500";
    assert_eq!(events.await[0], expected);
}

/// A container is restarted when its gRPC liveness probe fails, here because the server does not speak gRPC.
///
/// Conformance: `liveness-grpc-restart`.
#[actix_web::test]
async fn a_failed_grpc_liveness_probe_restarts_the_container() {
    let server = Server::http().await;
    let probe = json!({"grpc": {"port": server.port}, "initialDelaySeconds": 1});
    let events = await_restart("grpc-restart", probe, async || {}).await;
    let prefix = "Unhealthy: Liveness probe failed: ";
    assert!(events[0].starts_with(prefix), "{events:?}");
}

/// Conformance: `liveness-exec-restart`.
#[actix_web::test]
async fn a_failed_liveness_command_restarts_the_container() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let path = file.path().to_str().unwrap().to_owned();
    let probe = json!({"exec": {"command": ["cat", path]}});
    let events = await_restart("exec-restart", probe, async || {
        fs::remove_file(file.path()).unwrap();
    });
    let events = events.await;
    assert!(events[0].contains("No such file"), "{events:?}");
}

/// A pod becomes ready only after the initial delay. Then its readiness follows the probe, without a restart.
///
/// Conformance: `readiness-initial-delay`.
#[actix_web::test]
async fn a_pod_becomes_ready_only_after_the_initial_delay() {
    let dir = RuntimeDir::new();
    let mut node = start_node(dir.path());
    let server = Server::http().await;
    let probe = json!({"httpGet": {"port": server.port}, "initialDelaySeconds": 3});
    let pod = pod_with_probe("delay", "readinessProbe", probe);
    let started = tokio::time::Instant::now();
    start_pod(&node, &pod).await;
    let status = node
        .await_report(|_, status| status["phase"] == "Running")
        .await;
    assert!(!is_ready(&status));
    let status = node.await_report(|_, status| is_ready(status)).await;
    // The container's start time has a precision of one second, so the delay of 3 s may be up to 1 s shorter.
    assert!(started.elapsed().as_secs() >= 2, "{:?}", started.elapsed());
    assert_eq!(restart_count(&status), 0);
    server.status.set(503);
    node.await_report(|_, status| !is_ready(status)).await;
    server.status.set(200);
    let status = node.await_report(|_, status| is_ready(status)).await;
    assert_eq!(restart_count(&status), 0);
    remove_pod(&mut node, pod).await;
}

/// Conformance: `readiness-fails`.
#[actix_web::test]
async fn a_pod_whose_readiness_probe_fails_is_neither_ready_nor_restarted() {
    let dir = RuntimeDir::new();
    let mut node = start_node(dir.path());
    let server = Server::http().await;
    server.status.set(404);
    let probe = json!({"httpGet": {"port": server.port, "path": "/ready"}});
    let pod = pod_with_probe("unready", "readinessProbe", probe);
    start_pod(&node, &pod).await;
    let status = node
        .await_report(|_, status| status["phase"] == "Running")
        .await;
    assert!(!is_ready(&status));
    server.await_requests(4, "/ready").await;
    assert!(
        node.reports.try_recv().is_err(),
        "the pod must neither become ready nor restart"
    );
    remove_pod(&mut node, pod).await;
}
