//! Starts and removes a hundred containers with Kagero and with Docker: `cargo bench -p kagero-containers`.
//!
//! In both runtimes, each container has the same busybox, the same limits and its own network namespace without an
//! interface. Eight containers are handled at a time. The benchmark needs root, busybox-static and a Docker engine at
//! its usual socket.

#![allow(
    clippy::unwrap_used,
    clippy::disallowed_methods,
    reason = "a benchmark, with real processes that take real time"
)]

#[expect(dead_code, reason = "the tests use the rest")]
#[path = "../containers/common.rs"]
mod common;

use std::fs;
use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use common::{Node, shell};
use kagero_containers::{ContainerDescription, Resources, SandboxDescription};

const CONTAINER_COUNT: usize = 100;
const CONCURRENCY: usize = 8;
const ROUNDS: usize = 3;
const MEMORY_LIMIT: u64 = 64 << 20;
const IMAGE: &str = "kagero-bench-containers";
const SCRIPT: &str = "exec sleep 1000";

/// Calls `work` with each container's number, `CONCURRENCY` at a time. Returns the total time.
fn time_for_all(work: impl Fn(usize) + Sync) -> Duration {
    let start = Instant::now();
    let next = AtomicUsize::new(0);
    std::thread::scope(|scope| {
        for _ in 0..CONCURRENCY {
            scope.spawn(|| {
                loop {
                    let number = next.fetch_add(1, Ordering::Relaxed);
                    if number >= CONTAINER_COUNT {
                        break;
                    }
                    work(number);
                }
            });
        }
    });
    start.elapsed()
}

/// The memory in MB of all processes whose command line contains one of `programs`. A shared page counts only once.
fn memory_megabytes(programs: &[&str]) -> f64 {
    let mut kilobytes = 0.0;
    for entry in fs::read_dir("/proc").unwrap() {
        let process = entry.unwrap().path();
        let line = fs::read(process.join("cmdline")).unwrap_or_default();
        let line = String::from_utf8_lossy(&line).replace('\0', " ");
        if programs.iter().any(|program| line.contains(program)) {
            let text = fs::read_to_string(process.join("smaps_rollup")).unwrap_or_default();
            let pss = text.lines().find_map(|line| line.strip_prefix("Pss:"));
            let number = pss.and_then(|pss| pss.trim().trim_end_matches(" kB").parse::<f64>().ok());
            kilobytes += number.unwrap_or(0.0);
        }
    }
    kilobytes / 1_000.0
}

/// The measurements from starting and removing all containers once.
struct Round {
    start_time: Duration,
    remove_time: Duration,
    /// The memory of the runtime's own processes. Kagero has only one: the keeper, the parent of all containers.
    overhead_megabytes: f64,
}

fn kagero_round(node: &Node) -> Round {
    let containers = node.containers();
    let start_time = time_for_all(|number| {
        let id = format!("c{number}");
        let description = SandboxDescription {
            hostname: id.clone(),
            ..SandboxDescription::default()
        };
        let sandbox = containers.create_sandbox(&id, &description).unwrap();
        let container = ContainerDescription {
            resources: Resources {
                memory_bytes: Some(MEMORY_LIMIT),
                ..Resources::default()
            },
            namespaces: sandbox.namespaces(),
            ..shell(SCRIPT)
        };
        node.start(&id, &container);
    });
    let overhead_megabytes =
        memory_megabytes(&[&format!("keeper {}", node.settings.state.display())]);
    let remove_time = time_for_all(|number| {
        let id = format!("c{number}");
        containers.remove(&id).unwrap();
        containers.remove_sandbox(&id).unwrap();
    });
    Round {
        start_time,
        remove_time,
        overhead_megabytes,
    }
}

/// Sends a request to the Docker engine and expects success.
fn docker_request(method: &str, path: &str, body: &str) -> String {
    let mut engine = UnixStream::connect("/var/run/docker.sock").expect("needs a Docker engine");
    let length = body.len();
    let request = format!(
        "{method} {path} HTTP/1.0\r\nContent-Type: application/json\r\nContent-Length: {length}\r\n\r\n{body}"
    );
    engine.write_all(request.as_bytes()).unwrap();
    let mut answer = String::new();
    engine.read_to_string(&mut answer).unwrap();
    let status = answer.split(' ').nth(1).unwrap_or_default();
    assert!(status.starts_with('2'), "{method} {path}: {answer}");
    answer
}

fn docker_round() -> Round {
    let start_time = time_for_all(|number| {
        let host_config = format!(r#"{{"NetworkMode":"none","Memory":{MEMORY_LIMIT}}}"#);
        let command = format!(r#"["/bin/sh","-c","{SCRIPT}"]"#);
        let body = format!(r#"{{"Image":"{IMAGE}","Cmd":{command},"HostConfig":{host_config}}}"#);
        docker_request(
            "POST",
            &format!("/containers/create?name={IMAGE}-{number}"),
            &body,
        );
        docker_request("POST", &format!("/containers/{IMAGE}-{number}/start"), "");
    });
    let overhead_megabytes = memory_megabytes(&["dockerd", "containerd"]);
    let remove_time = time_for_all(|number| {
        docker_request(
            "DELETE",
            &format!("/containers/{IMAGE}-{number}?force=1"),
            "",
        );
    });
    Round {
        start_time,
        remove_time,
        overhead_megabytes,
    }
}

fn main() {
    let node = Node::new();
    node.import_to_docker(IMAGE);
    println!(
        "{CONTAINER_COUNT} containers, {CONCURRENCY} at a time: seconds to start, to remove; MB beside the containers"
    );
    for _ in 0..ROUNDS {
        for (name, round) in [("kagero", kagero_round(&node)), ("docker", docker_round())] {
            let (start_time, remove_time) = (
                round.start_time.as_secs_f64(),
                round.remove_time.as_secs_f64(),
            );
            println!(
                "{name}  {start_time:6.2}  {remove_time:6.2}  {:6.1}",
                round.overhead_megabytes
            );
        }
    }
    docker_request("DELETE", &format!("/images/{IMAGE}"), "");
}
