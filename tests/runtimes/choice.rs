//! `--runtime auto`: which runtime the program chooses, and what it says about that.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};

use crate::node::{Kind, on_new_node};
use crate::{in_pod, start};

/// Words before the program's, which make it another user than root. That user still has root's files and Docker's socket.
const NOT_ROOT: &str = "unshare --map-user 1000 --map-group 1000";
const NO_DOCKER: &str = "DOCKER_HOST=unix:///no/such/socket";
/// A node that finds no cluster.
const NODE: &str = "run --seeds 127.0.0.1:1 --listen 127.0.0.1:0 --api 127.0.0.1:0 --cloud none";

/// What the program says in a directory, up to the line that has `last`. Then it gets the signal.
fn said_by(directory: &Path, before: &str, arguments: &str, last: (&str, Signal)) -> String {
    let mut program = Command::new("env")
        .args(before.split_whitespace())
        .arg(env!("CARGO_BIN_EXE_kagero"))
        .args(arguments.split_whitespace())
        .current_dir(directory)
        .env("NO_COLOR", "1")
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut log = BufReader::new(program.stderr.take().unwrap());
    let mut said = String::new();
    while !said.contains(last.0) && log.read_line(&mut said).unwrap() > 0 {}
    kill_process(Pid::from_child(&program), last.1).unwrap();
    program.wait().unwrap();
    said
}

/// The log of a node, until it has its runtime.
fn log_of_node(before: &str, run_dir: &Path, directory: &Path) -> String {
    let flags = format!(
        "--run-dir {} --data-dir {1}/data --image-dir {1}/images",
        run_dir.display(),
        directory.display()
    );
    let last = ("runtime=", Signal::KILL);
    said_by(directory, before, &format!("{NODE} {flags}"), last)
}

#[track_caller]
fn assert_says(said: &str, parts: &[&str]) {
    for part in parts {
        assert!(said.contains(part), "{part} is missing in:\n{said}");
    }
}

#[actix::test]
async fn a_node_prefers_its_own_runtime_to_docker() {
    on_new_node(Kind::Kagero, async |_, node| {
        let run_dir = node.path("run");
        let said = log_of_node("", &run_dir, run_dir.parent().unwrap());
        assert_says(&said, &["using --runtime kagero", "runtime=\"kagero\""]);
    })
    .await;
}

#[actix::test]
async fn a_node_stays_with_docker_while_it_has_containers_there() {
    on_new_node(Kind::DockerBridge, async |runtime, node| {
        start(runtime, &in_pod(runtime, node, "exec sleep 1000").await).await;
        // Docker's containers are known by this directory.
        let run_dir = node.path("run");
        let scope = run_dir.parent().unwrap();
        let said = log_of_node("", scope, scope);
        assert_says(&said, &["has containers there", "runtime=\"docker\""]);
    })
    .await;
}

#[test]
fn without_root_a_node_takes_docker_and_never_plain_processes() {
    let directory = tempfile::tempdir().unwrap();
    let log = |before: &str| log_of_node(before, &directory.path().join("run"), directory.path());
    let said = log(NOT_ROOT);
    assert_says(&said, &["needs root", "runtime=\"docker\""]);
    let said = log(&format!("{NO_DOCKER} {NOT_ROOT}"));
    assert_says(
        &said,
        &["error: ", "needs root", "no Docker engine answers"],
    );
    assert!(!said.contains("runtime="), "{said}");
}

#[test]
fn dev_takes_plain_processes_if_nothing_else_works_and_warns() {
    let directory = tempfile::tempdir().unwrap();
    // A node that is stopped before it runs counts as killed, and `dev` would wait for its containers.
    let (before, last) = (format!("{NO_DOCKER} {NOT_ROOT}"), " leads");
    let said = said_by(
        directory.path(),
        &before,
        "dev --nodes 1",
        (last, Signal::TERM),
    );
    let reasons = ["no Docker engine answers", "needs root"];
    assert_says(&said, &["runtime: process, which does not isolate pods"]);
    assert_says(&said, &reasons);
}
