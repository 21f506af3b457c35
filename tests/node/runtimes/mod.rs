//! Tests the behaviour that all container runtimes share. Each check runs with plain processes, with a real Docker
//! engine and with Kagero's own containers, which need root. If a runtime does not support a feature, the check
//! verifies that the runtime refuses the feature.
//!
//! Scripts find their mounts below `$CONTAINER_SANDBOX_MOUNT_POINT`. Only the process runtime sets this variable, so in
//! real containers the same paths start at `/`. Features of a single runtime are tested in `process_runtime` and
//! `docker_runtime`.

use std::time::Duration;

use jiff::Timestamp;
use kagero::agent::{
    ContainerSpec, ContainerState, Exit, File, HostPathType, MountSource, PortMapping, Volume,
    VolumeContent,
};
use kagero::env::runtime::{ContainerRuntime, LogError, LogQuery, SandboxError, StartError};
use tokio::time::Instant;

use crate::fixtures::node::{self, Node, RuntimeKind};
use crate::fixtures::pods::{
    self, TIMEOUT, find_container, log, log_bytes, mount, pod, wait_for_exit, wait_for_log_text,
};

/// Generates a test for each check and each runtime, e.g. `a_container_ends_with_its_exit_code::docker`.
macro_rules! with_each_runtime {
    ($($check:ident)*) => {$(
        mod $check {
            use crate::fixtures::node::{RuntimeKind, on_new_node};

            #[actix::test]
            async fn process() {
                on_new_node(RuntimeKind::Process, super::$check).await;
            }

            #[actix::test]
            async fn docker() {
                on_new_node(RuntimeKind::Docker, super::$check).await;
            }

            #[actix::test]
            async fn docker_bridge() {
                on_new_node(RuntimeKind::DockerBridge, super::$check).await;
            }

            #[actix::test]
            async fn kagero() {
                on_new_node(RuntimeKind::Kagero, super::$check).await;
            }
        }
    )*};
}

mod choice;
mod exec;
mod images;
mod limits;
mod users;

with_each_runtime! {
    a_container_ends_with_its_exit_code
    a_command_gets_its_environment_directory_and_arguments
    a_missing_working_directory_is_created
    a_log_has_all_lines_in_order
    following_a_log_ends_with_the_container
    a_log_keeps_long_lines_and_binary_bytes
    a_container_is_killed_only_after_its_grace_period
    every_operation_is_idempotent
    volumes_have_their_files_and_are_shared
    a_read_only_mount_cannot_be_written
    a_member_of_a_volumes_group_can_write_to_the_volume
    the_termination_message_is_a_file_or_the_end_of_the_log
    a_command_that_does_not_exist_is_reported
    a_pod_has_its_own_hostname_ip_address_and_host_ports
    a_pod_shares_the_namespaces_it_asks_for
    a_new_agent_finds_the_containers_of_an_earlier_agent
    a_container_above_its_memory_limit_is_killed
}

#[actix::test]
async fn ordinary_pods_run_with_another_oci_runtime() {
    node::on_new_node(RuntimeKind::Runc, a_container_ends_with_its_exit_code).await;
    node::on_new_node(RuntimeKind::Runc, volumes_have_their_files_and_are_shared).await;
    node::on_new_node(
        RuntimeKind::Runc,
        a_pod_has_its_own_hostname_ip_address_and_host_ports,
    )
    .await;
    node::on_new_node(
        RuntimeKind::Runc,
        a_new_agent_finds_the_containers_of_an_earlier_agent,
    )
    .await;
}

/// Starts the pod's sandbox. Returns the spec of a container that runs a shell script in that sandbox.
async fn container_in_pod(
    runtime: &dyn ContainerRuntime,
    node: &Node,
    script: &str,
) -> ContainerSpec {
    let sandbox = runtime.start_sandbox(&pods::sandbox(&node.uid)).await;
    pods::container(&node.uid, &sandbox.unwrap().id, script)
}

/// The spec for a restart of the container, with another script.
fn next_attempt(mut spec: ContainerSpec, script: &str) -> ContainerSpec {
    spec.attempt += 1;
    spec.args = vec![script.to_owned()];
    spec
}

async fn start(runtime: &dyn ContainerRuntime, spec: &ContainerSpec) -> String {
    runtime.start_container(spec).await.unwrap().id
}

/// Runs a container until it exits; returns its exit status and its log.
async fn run(runtime: &dyn ContainerRuntime, spec: &ContainerSpec) -> (Exit, String) {
    let id = start(runtime, spec).await;
    let exit = wait_for_exit(runtime, &id).await;
    (exit, log(runtime, &id, LogQuery::default()).await)
}

/// Tries to start a container that the runtime cannot run, and returns the error message.
async fn start_error(runtime: &dyn ContainerRuntime, spec: &ContainerSpec) -> String {
    match runtime.start_container(spec).await {
        Err(StartError::Config(text)) => text,
        other => panic!("not refused: {other:?}"),
    }
}

async fn a_container_ends_with_its_exit_code(runtime: &dyn ContainerRuntime, node: &Node) {
    let spec = container_in_pod(runtime, node, "exit 0").await;
    let exit = run(runtime, &spec).await.0;
    assert_eq!((exit.code, exit.reason), (0, None));
    let spec = next_attempt(spec, "exit 7");
    let exit = run(runtime, &spec).await.0;
    assert_eq!((exit.code, exit.reason), (7, None));
    let id = start(runtime, &next_attempt(spec, "exec sleep 1000")).await;
    runtime.stop_container(&id, Duration::ZERO).await.unwrap();
    assert_eq!(wait_for_exit(runtime, &id).await.code, 137, "128 + SIGKILL");
}

async fn a_command_gets_its_environment_directory_and_arguments(
    runtime: &dyn ContainerRuntime,
    node: &Node,
) {
    let mut spec = container_in_pod(
        runtime,
        node,
        "tr '\\0' '\\n' </proc/$$/environ | grep GREETING; pwd; echo \"$0|$1|$2\"",
    )
    .await;
    spec.args
        .extend(["zero", "two  words", "$HOME"].map(str::to_owned));
    // The spec already sets `GREETING`. The later value must replace the earlier value.
    spec.env
        .push(("GREETING".to_owned(), "later ones win".to_owned()));
    spec.working_dir = Some("/proc".to_owned());
    let (_, text) = run(runtime, &spec).await;
    assert_eq!(
        text,
        "GREETING=later ones win\n/proc\nzero|two  words|$HOME\n"
    );
}

async fn a_missing_working_directory_is_created(runtime: &dyn ContainerRuntime, node: &Node) {
    let mut spec = container_in_pod(runtime, node, "pwd").await;
    spec.working_dir = Some("/made/for/it".to_owned());
    if node.kind == RuntimeKind::Process {
        let expected = "workingDir /made/for/it is no directory of this host, and the process runtime creates none";
        assert_eq!(start_error(runtime, &spec).await, expected);
    } else {
        assert_eq!(run(runtime, &spec).await.1, "/made/for/it\n");
    }
}

async fn a_log_has_all_lines_in_order(runtime: &dyn ContainerRuntime, node: &Node) {
    let long_ago = Timestamp::from_second(0).unwrap();
    let spec = container_in_pod(runtime, node, "for i in 1 2 3 4 5; do echo $i; done").await;
    let id = start(runtime, &spec).await;
    wait_for_exit(runtime, &id).await;
    let all = LogQuery {
        since: Some(long_ago),
        ..LogQuery::default()
    };
    assert_eq!(log(runtime, &id, all).await, "1\n2\n3\n4\n5\n");
    for (lines, expected) in [(0, ""), (2, "4\n5\n"), (9, "1\n2\n3\n4\n5\n")] {
        let tail = LogQuery {
            tail_lines: Some(lines),
            ..LogQuery::default()
        };
        assert_eq!(log(runtime, &id, tail).await, expected, "the last {lines}");
    }
    let with_timestamps = LogQuery {
        timestamps: true,
        ..LogQuery::default()
    };
    let text = log(runtime, &id, with_timestamps).await;
    let lines = text.lines().map(|line| line.split_once(' ').unwrap());
    let (times, texts): (Vec<&str>, Vec<&str>) = lines.unzip();
    assert_eq!(texts, ["1", "2", "3", "4", "5"]);
    let times: Vec<Timestamp> = times.iter().map(|time| time.parse().unwrap()).collect();
    assert!(times.is_sorted() && times[0] > long_ago, "{times:?}");
}

async fn following_a_log_ends_with_the_container(runtime: &dyn ContainerRuntime, node: &Node) {
    let script = "trap 'echo last >&2; exit 0' TERM; echo first; sleep 1000 & wait";
    let id = start(runtime, &container_in_pod(runtime, node, script).await).await;
    let follow = LogQuery {
        follow: true,
        ..LogQuery::default()
    };
    let stop = async {
        wait_for_log_text(runtime, &id, "first\n").await;
        runtime.stop_container(&id, TIMEOUT).await.unwrap();
    };
    let (text, ()) = tokio::join!(log(runtime, &id, follow), stop);
    assert_eq!(text, "first\nlast\n");
}

async fn a_log_keeps_long_lines_and_binary_bytes(runtime: &dyn ContainerRuntime, node: &Node) {
    let script = "head -c 100000 /dev/zero | tr '\\0' x; echo; printf 'a\\377\\000b\\nunfinished'";
    let id = start(runtime, &container_in_pod(runtime, node, script).await).await;
    wait_for_exit(runtime, &id).await;
    let text = log_bytes(runtime, &id, &LogQuery::default()).await;
    let (long_line, rest) = text.split_at(100_000);
    assert!(long_line.iter().all(|byte| *byte == b'x'));
    // Docker stores logs as JSON, which can contain only valid Unicode.
    let logged_byte = if node.kind.is_docker() {
        "\u{fffd}".as_bytes()
    } else {
        b"\xff"
    };
    assert_eq!(rest, [b"\na", logged_byte, b"\0b\nunfinished"].concat());
}

/// Checks `shareProcessNamespace`, `hostIPC` and `setHostnameAsFQDN`.
async fn a_pod_shares_the_namespaces_it_asks_for(runtime: &dyn ContainerRuntime, node: &Node) {
    let mut sandbox = pods::sandbox(&node.uid);
    (sandbox.share_processes, sandbox.host_ipc) = (true, true);
    (sandbox.full_hostname, sandbox.domain) = (true, "db.shop.svc".to_owned());
    let sandbox = runtime.start_sandbox(&sandbox).await.unwrap().id;
    let container = |name: &str, script: &str| ContainerSpec {
        name: name.to_owned(),
        share_processes: true,
        host_ipc: true,
        ..pods::container(&node.uid, &sandbox, script)
    };
    // One container searches for the command line of the other, which contains `of-UID`. The brackets in the pattern
    // keep `grep` from matching its own command line.
    let (first_char, rest) = node.uid.split_at(1);
    let search = format!(
        "until grep -q 'of[-][{first_char}]{rest}' /proc/[0-9]*/cmdline 2>/dev/null; do sleep 0.1; done; readlink /proc/self/ns/ipc; hostname"
    );
    let searcher = start(runtime, &container("searcher", &search)).await;
    let target = format!("sh -c 'sleep 1000; true' of-{}", node.uid);
    start(runtime, &container("target", &target)).await;
    assert_eq!(wait_for_exit(runtime, &searcher).await.code, 0);
    let printed = log(runtime, &searcher, LogQuery::default()).await;
    let (ipc_namespace, hostname) = printed.split_once('\n').unwrap();
    let host_ipc_namespace = std::fs::read_link("/proc/self/ns/ipc").unwrap();
    assert_eq!(ipc_namespace, host_ipc_namespace.to_str().unwrap());
    if node.kind != RuntimeKind::Process {
        // `pods::sandbox` sets the hostname `hosty`.
        assert_eq!(hostname, "hosty.db.shop.svc\n");
    }
}

async fn a_container_is_killed_only_after_its_grace_period(
    runtime: &dyn ContainerRuntime,
    node: &Node,
) {
    const GRACE: Duration = Duration::from_secs(1);
    let exits_on_term = "trap 'exit 7' TERM; echo ready; while :; do sleep 0.1; done";
    let spec = container_in_pod(runtime, node, exits_on_term).await;
    let id = start(runtime, &spec).await;
    wait_for_log_text(runtime, &id, "ready").await;
    runtime.stop_container(&id, TIMEOUT).await.unwrap();
    assert_eq!(wait_for_exit(runtime, &id).await.code, 7);

    let ignores_term = "trap '' TERM; echo ready; while :; do sleep 0.1; done";
    let id = start(runtime, &next_attempt(spec, ignores_term)).await;
    wait_for_log_text(runtime, &id, "ready").await;
    let stop_began = Instant::now();
    runtime.stop_container(&id, GRACE).await.unwrap();
    assert!(stop_began.elapsed() >= GRACE, "{:?}", stop_began.elapsed());
    assert_eq!(wait_for_exit(runtime, &id).await.code, 137);
}

async fn every_operation_is_idempotent(runtime: &dyn ContainerRuntime, node: &Node) {
    let version = runtime.version().await.unwrap().runtime;
    assert!(
        version.starts_with(&format!("{}://", runtime.name())),
        "{version}"
    );
    let volume = Volume {
        name: "v".to_owned(),
        group: None,
        content: VolumeContent::Empty { memory: false },
    };
    let volumes = [volume];
    for _ in 0..2 {
        runtime
            .write_volumes(&pod(&node.uid), &volumes)
            .await
            .unwrap();
    }
    let spec = container_in_pod(runtime, node, "exec sleep 1000").await;
    let id = start(runtime, &spec).await;
    for _ in 0..2 {
        runtime.stop_container(&id, Duration::ZERO).await.unwrap();
    }
    for _ in 0..2 {
        runtime.remove_container(&id).await.unwrap();
        runtime.stop_container(&id, Duration::ZERO).await.unwrap();
    }
    let missing = runtime.open_log(&id, &LogQuery::default()).await;
    assert_eq!(missing.err(), Some(LogError::NotFound(id)));
    for _ in 0..2 {
        runtime.remove_sandbox(&spec.sandbox_id).await.unwrap();
    }
    for _ in 0..2 {
        runtime.remove_pod(&node.uid).await.unwrap();
    }
    let remaining = runtime.list().await.unwrap();
    assert!(
        remaining.containers.is_empty() && remaining.sandboxes.is_empty(),
        "{remaining:?}"
    );
    for parent in ["run/pods", "data/pods"] {
        assert!(!node.path(parent).join(&node.uid).exists(), "{parent}");
    }
}

async fn volumes_have_their_files_and_are_shared(runtime: &dyn ContainerRuntime, node: &Node) {
    let file = |path: &str, mode| File {
        path: path.to_owned(),
        mode,
        content: format!("{path}\n").into(),
        owner: None,
    };
    let files = vec![file("key", 0o640), file("below/script", 0o755)];
    let volume = |name: &str, content| Volume {
        name: name.to_owned(),
        group: None,
        content,
    };
    let volumes = [
        volume("files", VolumeContent::Files(files)),
        volume("shared", VolumeContent::Empty { memory: true }),
    ];
    runtime
        .write_volumes(&pod(&node.uid), &volumes)
        .await
        .unwrap();
    let script = "root=$CONTAINER_SANDBOX_MOUNT_POINT; cd $root/etc/conf; cat key below/script; stat -Lc %a key below/script; \
                  mkdir $root/shared/sub; echo hello >$root/shared/sub/word";
    let mut writer = container_in_pod(runtime, node, script).await;
    writer.mounts = vec![
        mount("files", "/etc/conf", ""),
        mount("shared", "/shared", ""),
    ];
    let (exit, text) = run(runtime, &writer).await;
    assert_eq!((exit.code, &*text), (0, "key\nbelow/script\n640\n755\n"));
    let script = "cat $CONTAINER_SANDBOX_MOUNT_POINT/here/word";
    let mut reader = next_attempt(writer, script);
    "reader".clone_into(&mut reader.name);
    reader.mounts = vec![mount("shared", "/here", "sub")];
    assert_eq!(run(runtime, &reader).await.1, "hello\n");
}

async fn a_read_only_mount_cannot_be_written(runtime: &dyn ContainerRuntime, node: &Node) {
    let path = node.path("precious").display().to_string();
    let volume = Volume {
        name: "host".to_owned(),
        group: None,
        content: VolumeContent::HostPath {
            path: path.clone(),
            kind: HostPathType::DirectoryOrCreate,
        },
    };
    runtime
        .write_volumes(&pod(&node.uid), &[volume])
        .await
        .unwrap();
    let mut spec = container_in_pod(
        runtime,
        node,
        "exec 2>&1; echo x >/host/file || echo refused",
    )
    .await;
    let mut mount = mount("host", "/host", "");
    mount.source = MountSource::HostPath {
        path: path.clone(),
        create: true,
    };
    mount.read_only = true;
    spec.mounts.push(mount);
    if node.kind == RuntimeKind::Process {
        let expected = format!(
            "the process runtime cannot mount the host's {path} read-only; leave readOnly away if the pod may write there"
        );
        assert_eq!(start_error(runtime, &spec).await, expected);
    } else {
        let (_, text) = run(runtime, &spec).await;
        assert!(text.ends_with("Read-only file system\nrefused\n"), "{text}");
    }
}

async fn a_member_of_a_volumes_group_can_write_to_the_volume(
    runtime: &dyn ContainerRuntime,
    node: &Node,
) {
    let volume = Volume {
        name: "v".to_owned(),
        group: Some(2_000),
        content: VolumeContent::Empty { memory: false },
    };
    runtime
        .write_volumes(&pod(&node.uid), &[volume])
        .await
        .unwrap();
    let mut spec = container_in_pod(runtime, node, "echo x >/v/x && stat -c '%u %g' /v/x").await;
    spec.mounts.push(mount("v", "/v", ""));
    spec.user = Some("1000:1000".to_owned());
    spec.groups = vec![2_000];
    if node.kind == RuntimeKind::Process {
        let expected = "the process runtime cannot add a user to group 2000 (fsGroup, supplementalGroups); set it as runAsGroup";
        assert_eq!(start_error(runtime, &spec).await, expected);
    } else {
        assert_eq!(run(runtime, &spec).await.1, "1000 2000\n");
    }
}

async fn the_termination_message_is_a_file_or_the_end_of_the_log(
    runtime: &dyn ContainerRuntime,
    node: &Node,
) {
    let script =
        "echo no disk >$CONTAINER_SANDBOX_MOUNT_POINT/dev/termination-log; echo log; exit 3";
    let mut spec = container_in_pod(runtime, node, script).await;
    spec.message_from_log = true;
    assert_eq!(run(runtime, &spec).await.0.message, "no disk\n");
    let spec = next_attempt(spec, "echo no database; exit 4");
    assert_eq!(run(runtime, &spec).await.0.message, "no database\n");
    let spec = next_attempt(spec, "echo all is well");
    assert_eq!(run(runtime, &spec).await.0.message, "");
}

async fn a_command_that_does_not_exist_is_reported(runtime: &dyn ContainerRuntime, node: &Node) {
    let mut spec = container_in_pod(runtime, node, "").await;
    spec.command = vec!["/does/not/exist".to_owned()];
    match runtime.start_container(&spec).await {
        Err(StartError::Command(text)) => assert!(text.contains("/does/not/exist"), "{text}"),
        other => panic!("{other:?}"),
    }
    assert!(runtime.list().await.unwrap().containers.is_empty());
}

async fn a_pod_has_its_own_hostname_ip_address_and_host_ports(
    runtime: &dyn ContainerRuntime,
    node: &Node,
) {
    let mut sandbox_spec = pods::sandbox(&node.uid);
    sandbox_spec.ports.push(PortMapping {
        container_port: 80,
        // Each runtime gets its own port, because the tests run in parallel.
        host_port: 18_090 + node.kind as u16,
        host_ip: Some("127.0.0.1".parse().unwrap()),
        protocol: "TCP".to_owned(),
    });
    let first = runtime.start_sandbox(&sandbox_spec).await.unwrap();
    let mut other_pod_spec = sandbox_spec.clone();
    other_pod_spec.pod.uid.push('2');
    let second = runtime.start_sandbox(&other_pod_spec).await;
    if node.kind == RuntimeKind::Process {
        // This runtime's pods use the host's network, where each process can bind any port.
        assert!(
            first.ips.is_empty() && second.is_ok(),
            "{first:?}, {second:?}"
        );
        return;
    }
    assert!(
        matches!(second, Err(SandboxError::PortInUse(_))),
        "{second:?}"
    );
    let inventory = runtime.list().await.unwrap();
    assert_eq!((inventory.sandboxes.len(), first.ips.len()), (1, 1));
    assert_eq!(inventory.sandboxes[0].ips, first.ips);
    let spec = pods::container(&node.uid, &first.id, "hostname; hostname -i");
    let (_, text) = run(runtime, &spec).await;
    assert_eq!(text, format!("hosty\n{}\n", first.ips[0]));
}

async fn a_new_agent_finds_the_containers_of_an_earlier_agent(
    _: &dyn ContainerRuntime,
    node: &Node,
) {
    let exits_on_term = "trap 'exit 7' TERM; echo ready; while :; do sleep 0.1; done";
    let (sandbox, running_id, exited_id) = node.in_earlier_agent(async |earlier_runtime| {
        let spec = container_in_pod(earlier_runtime, node, exits_on_term).await;
        let running_id = start(earlier_runtime, &spec).await;
        wait_for_log_text(earlier_runtime, &running_id, "ready").await;
        let exited_id = start(earlier_runtime, &next_attempt(spec.clone(), "exit 3")).await;
        wait_for_exit(earlier_runtime, &exited_id).await;
        (spec.sandbox_id, running_id, exited_id)
    });
    let runtime = &*node.open().await;
    let sandboxes = runtime.list().await.unwrap().sandboxes;
    assert_eq!((sandboxes.len(), &sandboxes[0].id), (1, &sandbox));
    assert_eq!(
        (&sandboxes[0].pod, sandboxes[0].grace_seconds),
        (&pod(&node.uid), 5)
    );
    assert_eq!(wait_for_exit(runtime, &exited_id).await.code, 3);
    let record = find_container(runtime, &running_id).await;
    assert!(
        matches!(record.state, ContainerState::Running { .. }),
        "{record:?}"
    );
    assert_eq!((record.sandbox_id, &*record.spec_hash), (sandbox, "hash"));
    let usage = runtime.usage().await.unwrap();
    assert!(usage[0].containers["c"].memory_bytes > 0, "{usage:?}");
    let mut changes = runtime.changed();
    runtime.stop_container(&running_id, TIMEOUT).await.unwrap();
    let notification = tokio::time::timeout(TIMEOUT, changes.changed()).await;
    notification.expect("the exit is signalled").unwrap();
    let exit = wait_for_exit(runtime, &running_id).await;
    assert_eq!((exit.code, exit.reason), (7, None));
}

async fn a_container_above_its_memory_limit_is_killed(runtime: &dyn ContainerRuntime, node: &Node) {
    // `/dev/zero` is one endless line, which `tail` must keep in memory.
    let mut spec = container_in_pod(runtime, node, "exec tail /dev/zero").await;
    spec.limits.memory_bytes = Some(32 << 20);
    spec.limits.cpu_quota_us = Some(50_000);
    let mut exit = run(runtime, &spec).await.0;
    // Docker 20.10 sometimes reports such an exit without its reason. Kagero has no other source for the reason, so the
    // test tries again.
    while exit.reason.is_none() && runtime.name() == "docker" && spec.attempt < 2 {
        spec.attempt += 1;
        exit = run(runtime, &spec).await.0;
    }
    assert_eq!(
        (exit.code, exit.reason.as_deref()),
        (137, Some("OOMKilled"))
    );
}
