//! Tests `--runtime auto`: which runtime the program chooses, and what it logs about the choice.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};

use super::{container_in_pod, start};
use crate::fixtures::node::{RuntimeKind, on_new_node};

/// A command prefix that runs the program as a non-root user. That user can still use root's files and Docker's socket.
const NOT_ROOT: &str = "unshare --map-user 1000 --map-group 1000";
/// A command prefix that makes Docker unreachable.
const NO_DOCKER: &str = "DOCKER_HOST=unix:///no/such/socket";
/// The arguments for a node that finds no cluster.
const NODE_ARGUMENTS: &str =
    "run --seeds 127.0.0.1:1 --listen 127.0.0.1:0 --api 127.0.0.1:0 --cloud none";

/// Runs `env ENV_PREFIX kagero ARGUMENTS` in a directory. Reads the program's standard error up to the first line with
/// `stop_text`, and then sends `stop_signal`. Returns the text that was read.
fn output_of(
    directory: &Path,
    env_prefix: &str,
    arguments: &str,
    (stop_text, stop_signal): (&str, Signal),
) -> String {
    let mut program = Command::new("env")
        .args(env_prefix.split_whitespace())
        .arg(env!("CARGO_BIN_EXE_kagero"))
        .args(arguments.split_whitespace())
        .current_dir(directory)
        .env("NO_COLOR", "1")
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut log = BufReader::new(program.stderr.take().unwrap());
    let mut printed = String::new();
    while !printed.contains(stop_text) && log.read_line(&mut printed).unwrap() > 0 {}
    kill_process(Pid::from_child(&program), stop_signal).unwrap();
    program.wait().unwrap();
    printed
}

/// The log of a node, up to the point where it has chosen its runtime.
fn log_of_node(env_prefix: &str, run_dir: &Path, directory: &Path) -> String {
    let flags = format!(
        "--run-dir {} --data-dir {1}/data --image-dir {1}/images",
        run_dir.display(),
        directory.display()
    );
    let stop_at = ("runtime=", Signal::KILL);
    output_of(
        directory,
        env_prefix,
        &format!("{NODE_ARGUMENTS} {flags}"),
        stop_at,
    )
}

#[track_caller]
fn assert_contains(printed: &str, parts: &[&str]) {
    for part in parts {
        assert!(printed.contains(part), "{part} is missing in:\n{printed}");
    }
}

#[actix::test]
async fn a_node_prefers_the_kagero_runtime_to_docker() {
    on_new_node(RuntimeKind::Kagero, async |_, node| {
        let run_dir = node.path("run");
        let printed = log_of_node("", &run_dir, run_dir.parent().unwrap());
        assert_contains(&printed, &["using --runtime kagero", "runtime=\"kagero\""]);
    })
    .await;
}

#[actix::test]
async fn a_node_stays_with_docker_while_it_has_containers_there() {
    on_new_node(RuntimeKind::DockerBridge, async |runtime, node| {
        start(
            runtime,
            &container_in_pod(runtime, node, "exec sleep 1000").await,
        )
        .await;
        // The test's containers have a label with the path `scope`. A node whose run directory is that path treats
        // these containers as its own.
        let run_dir = node.path("run");
        let scope = run_dir.parent().unwrap();
        let printed = log_of_node("", scope, scope);
        assert_contains(&printed, &["has containers there", "runtime=\"docker\""]);
    })
    .await;
}

#[test]
fn without_root_a_node_takes_docker_and_never_plain_processes() {
    let directory = tempfile::tempdir().unwrap();
    let log =
        |env_prefix: &str| log_of_node(env_prefix, &directory.path().join("run"), directory.path());
    let printed = log(NOT_ROOT);
    assert_contains(&printed, &["needs root", "runtime=\"docker\""]);
    let printed = log(&format!("{NO_DOCKER} {NOT_ROOT}"));
    assert_contains(
        &printed,
        &["error: ", "needs root", "no Docker engine answers"],
    );
    assert!(!printed.contains("runtime="), "{printed}");
}

#[test]
fn kagero_dev_warns_and_uses_plain_processes_if_no_other_runtime_works() {
    let directory = tempfile::tempdir().unwrap();
    // Stop `kagero dev` only after its node has become the leader. If the node is stopped earlier, `kagero dev` treats
    // the node as killed, and waits for its containers.
    let (env_prefix, stop_text) = (format!("{NO_DOCKER} {NOT_ROOT}"), " leads");
    let printed = output_of(
        directory.path(),
        &env_prefix,
        "dev --nodes 1",
        (stop_text, Signal::TERM),
    );
    let reasons = ["no Docker engine answers", "needs root"];
    assert_contains(&printed, &["runtime: process, which does not isolate pods"]);
    assert_contains(&printed, &reasons);
}
