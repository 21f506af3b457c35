//! Helpers for the test suites of the container runtimes: the test image, pod specs, and functions that read a pod's
//! results.

#![allow(dead_code, reason = "each suite needs some of it")]

use std::process::{Command, Stdio};
use std::time::Duration;

use kagero::agent::{
    ContainerRecord, ContainerSpec, ContainerState, Exit, Limits, Mount, MountSource, PodRef,
    SandboxSpec,
};
use kagero::env::runtime::{ContainerRuntime, LogQuery};

/// The time limit for each wait in these tests. It is long enough for a busy machine.
pub const TIMEOUT: Duration = Duration::from_secs(60);
/// The program from Debian's package `busybox-static`. Its shell has all other commands built in.
pub const BUSYBOX: &str = "/bin/busybox";
/// The image of all pods; it has only busybox.
pub const IMAGE: &str = "kagero.test/busybox:3";
/// The image's entry point.
pub const IMAGE_ENTRYPOINT: [&str; 1] = [BUSYBOX];
/// The image's default arguments.
pub const IMAGE_COMMAND: [&str; 2] = ["echo", "the image's command"];

/// Runs a `docker` command and returns its output.
pub fn docker(args: &[&str]) -> String {
    let output = Command::new("docker").args(args).output().unwrap();
    String::from_utf8(output.stdout).unwrap()
}

/// The image's files, as a tar archive.
pub fn image_files() -> Vec<u8> {
    let mut tar = tar::Builder::new(Vec::new());
    for applet in ["busybox", "sh", "cat", "sleep", "echo", "hostname"] {
        tar.append_path_with_name(BUSYBOX, format!("bin/{applet}"))
            .unwrap();
    }
    tar.into_inner().unwrap()
}

/// Imports the image into the Docker engine, unless it is already there.
pub fn import_image() {
    let inspect_status = Command::new("docker")
        .args(["image", "inspect", IMAGE])
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status()
        .unwrap();
    if inspect_status.success() {
        return;
    }
    let archive = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(archive.path(), image_files()).unwrap();
    let entrypoint = format!("ENTRYPOINT {}", serde_json::json!(IMAGE_ENTRYPOINT));
    let command = format!("CMD {}", serde_json::json!(IMAGE_COMMAND));
    let changes = ["--change", &entrypoint, "--change", &command];
    let path = archive.path().to_str().unwrap();
    let image_id = docker(&[&["import"], &changes[..], &[path, IMAGE]].concat());
    assert!(image_id.starts_with("sha256:"), "the image import failed");
}

/// A container's cgroup is named after `uid`, and the whole machine shares these names. So each test needs its own `uid`:
/// otherwise one test removes the cgroup of another that runs at the same time.
pub fn pod(uid: &str) -> PodRef {
    PodRef {
        namespace: "default".to_owned(),
        name: format!("pod-{uid}"),
        uid: uid.to_owned(),
        unique: false,
    }
}

pub fn sandbox(uid: &str) -> SandboxSpec {
    SandboxSpec {
        pod: pod(uid),
        attempt: 0,
        hostname: "hosty".to_owned(),
        host_network: false,
        full_hostname: false,
        host_pid: false,
        host_ipc: false,
        share_processes: false,
        users: kagero::agent::UserNamespaceMode::default(),
        ports: Vec::new(),
        host_aliases: Vec::new(),
        domain: String::new(),
        resolver: kagero::agent::Resolver::default(),
        sysctls: std::collections::BTreeMap::new(),
        metadata_access: false,
        grace_seconds: 5,
    }
}

/// A container that runs a shell script.
pub fn container(uid: &str, sandbox_id: &str, script: &str) -> ContainerSpec {
    ContainerSpec {
        pod: pod(uid),
        sandbox_id: sandbox_id.to_owned(),
        name: "c".to_owned(),
        attempt: 0,
        spec_hash: "hash".to_owned(),
        image: IMAGE.to_owned(),
        command: [BUSYBOX, "sh", "-c"].map(str::to_owned).to_vec(),
        args: vec![script.to_owned()],
        working_dir: None,
        env: vec![("GREETING".to_owned(), "hello".to_owned())],
        mounts: Vec::new(),
        limits: Limits {
            cpu_shares: 2,
            ..Limits::default()
        },
        oom_score: 0,
        user: None,
        groups: Vec::new(),
        non_root: false,
        privileged: false,
        read_only_root: false,
        no_new_privileges: false,
        seccomp_unconfined: false,
        app_armor_unconfined: false,
        capabilities_add: Vec::new(),
        capabilities_drop: Vec::new(),
        host_pid: false,
        host_ipc: false,
        share_processes: false,
        target_container_id: None,
        stdin: false,
        stdin_once: false,
        tty: false,
        grace_seconds: 5,
        message_path: Some("/dev/termination-log".to_owned()),
        message_from_log: false,
    }
}

/// Mounts a volume of the pod.
pub fn mount(volume: &str, target: &str, sub_path: &str) -> Mount {
    Mount {
        target: target.to_owned(),
        source: MountSource::Volume(volume.to_owned()),
        sub_path: sub_path.to_owned(),
        read_only: false,
    }
}

pub async fn find_container(runtime: &dyn ContainerRuntime, id: &str) -> ContainerRecord {
    let containers = runtime.list().await.unwrap().containers;
    let mut found = containers
        .into_iter()
        .filter(|container| container.id == id);
    found.next().expect("the runtime should list the container")
}

/// Waits until a container ends, using the runtime's change notifications as the agent does.
pub async fn wait_for_exit(runtime: &dyn ContainerRuntime, id: &str) -> Exit {
    let mut changes = runtime.changed();
    let wait = async {
        loop {
            if let ContainerState::Exited(exit) = find_container(runtime, id).await.state {
                return exit;
            }
            changes.changed().await.unwrap();
        }
    };
    tokio::time::timeout(TIMEOUT, wait).await.unwrap()
}

/// Reads a log to its end.
pub async fn log_bytes(runtime: &dyn ContainerRuntime, id: &str, query: &LogQuery) -> Vec<u8> {
    let mut chunks = runtime.open_log(id, query).await.unwrap();
    let mut text = Vec::new();
    let read = async {
        while let Some(chunk) = chunks.recv().await {
            text.extend(chunk.unwrap());
        }
    };
    tokio::time::timeout(TIMEOUT, read).await.unwrap();
    text
}

/// Reads a log to its end, as text.
pub async fn log(runtime: &dyn ContainerRuntime, id: &str, query: LogQuery) -> String {
    String::from_utf8(log_bytes(runtime, id, &query).await).unwrap()
}

/// Waits until the log of a running container contains `expected`.
pub async fn wait_for_log_text(runtime: &dyn ContainerRuntime, id: &str, expected: &str) {
    let follow = LogQuery {
        follow: true,
        ..LogQuery::default()
    };
    let mut chunks = runtime.open_log(id, &follow).await.unwrap();
    let mut text = String::new();
    let read = async {
        while !text.contains(expected) {
            let chunk = chunks
                .recv()
                .await
                .expect("the log should contain the awaited text")
                .unwrap();
            text.push_str(std::str::from_utf8(&chunk).unwrap());
        }
    };
    tokio::time::timeout(TIMEOUT, read).await.unwrap();
}
