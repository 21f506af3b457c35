//! Tests the lifecycle hooks of containers (`postStart` and `preStop`). The hooks call real servers.

use serde_json::{Value, json};

use super::servers::Server;
use super::{LEADER_TERM, marked_deleted, pod, start_node};
use crate::fixtures::runtime_dir::RuntimeDir;

/// Runs a pod with a hook, and then deletes the pod. `hook` is `postStart` or `preStop`. Asserts that the hook calls
/// the server once: before the pod runs, or during the deletion. The pod's container stops at once on SIGTERM.
async fn assert_hook_calls_server(uid: &str, hook: &str, action: Value, server: &Server) {
    let dir = RuntimeDir::new();
    let mut node = start_node(dir.path());
    let mut pod = pod(uid, "exec sleep 1000");
    pod["spec"]["containers"][0]["lifecycle"] = json!({hook: action});
    pod["spec"]["terminationGracePeriodSeconds"] = json!(30);
    node.assign_all(LEADER_TERM, std::slice::from_ref(&pod))
        .await
        .unwrap();
    node.await_report(|_, status| status["phase"] == "Running")
        .await;
    let request_count = server.paths.borrow().len();
    assert_eq!(
        request_count,
        usize::from(hook == "postStart"),
        "{:?}",
        server.paths
    );
    let mut pod = marked_deleted(pod);
    pod["metadata"]["deletionGracePeriodSeconds"] = json!(30);
    node.assign_changes(LEADER_TERM, &[pod]).await.unwrap();
    node.await_report(|report, _| report.gone).await;
    assert_eq!(*server.paths.borrow(), ["/echo"]);
    assert!(node.events.try_recv().is_err());
}

fn exec_action(server: &Server) -> Value {
    let url = format!("http://127.0.0.1:{}/echo", server.port);
    json!({"exec": {"command": ["curl", "--silent", "--noproxy", "*", url]}})
}

fn http_action(server: &Server) -> Value {
    json!({"httpGet": {"host": "127.0.0.1", "port": server.port, "path": "/echo"}})
}

/// Conformance: `hook-poststart-exec`.
#[actix_web::test]
async fn a_post_start_command_runs_before_the_pod_is_reported_as_running() {
    let server = Server::http().await;
    assert_hook_calls_server("post-exec", "postStart", exec_action(&server), &server).await;
}

/// Conformance: `hook-poststart-http`.
#[actix_web::test]
async fn a_post_start_request_arrives_before_the_pod_is_reported_as_running() {
    let server = Server::http().await;
    assert_hook_calls_server("post-http", "postStart", http_action(&server), &server).await;
}

/// Conformance: `hook-prestop-exec`.
#[actix_web::test]
async fn a_pre_stop_command_runs_when_the_pod_is_deleted() {
    let server = Server::http().await;
    assert_hook_calls_server("pre-exec", "preStop", exec_action(&server), &server).await;
}

/// Conformance: `hook-prestop-http`, `prestop-reaches-server`.
#[actix_web::test]
async fn a_pre_stop_request_arrives_before_the_deleted_pod_is_gone() {
    let server = Server::http().await;
    assert_hook_calls_server("pre-http", "preStop", http_action(&server), &server).await;
}

#[actix_web::test]
async fn a_container_whose_poststart_hook_fails_is_restarted() {
    let dir = RuntimeDir::new();
    let mut node = start_node(dir.path());
    let mut pod = pod("post-fails", "exec sleep 1000");
    let hook = json!({"exec": {"command": ["sh", "-c", "echo no luck; exit 1"]}});
    pod["spec"]["containers"][0]["lifecycle"] = json!({"postStart": hook});
    node.assign_all(LEADER_TERM, std::slice::from_ref(&pod))
        .await
        .unwrap();
    let has_restarted = |status: &Value| status["containerStatuses"][0]["restartCount"] == 1;
    node.await_report(|_, status| has_restarted(status)).await;
    let event = node.events.recv().await.unwrap();
    assert_eq!(event.message, "PostStartHook failed: no luck\n");
    node.assign_changes(LEADER_TERM, &[marked_deleted(pod)])
        .await
        .unwrap();
    node.await_report(|report, _| report.gone).await;
}
