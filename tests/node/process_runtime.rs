//! Tests behaviour that only the process runtime has. This runtime runs each container as a plain process. The module
//! `runtimes` tests the behaviour that all runtimes share.

use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use kagero::agent::{File, Volume, VolumeContent};
use kagero::env::clock::SystemClock;
use kagero::env::exec::{ExecOutput, ExecSpec};
use kagero::env::process::ProcessRuntime;
use kagero::env::runtime::{ContainerRuntime, LogQuery, StartError};
use rustix::process::{Pid, Signal, kill_process};

use crate::fixtures::pods::{
    TIMEOUT, container, log, mount, pod, sandbox, wait_for_exit, wait_for_log_text,
};
use crate::fixtures::runtime_dir::RuntimeDir;

fn runtime(dir: &Path) -> ProcessRuntime {
    ProcessRuntime::with_program(
        env!("CARGO_BIN_EXE_kagero").into(),
        &dir.join("run"),
        &dir.join("data"),
        Rc::new(SystemClock::new()),
    )
    .unwrap()
}

/// Waits until a process is gone, or is a zombie that its new parent has not reaped yet.
async fn wait_until_gone(pid: &str) {
    let wait = async {
        while std::fs::read_to_string(format!("/proc/{pid}/stat"))
            .is_ok_and(|stat| !stat.contains(") Z "))
        {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    let gone = tokio::time::timeout(TIMEOUT, wait).await;
    assert!(gone.is_ok(), "process {pid} is still running");
}

#[actix_web::test]
async fn background_processes_end_with_their_container() {
    let dir = RuntimeDir::new();
    let runtime = runtime(dir.path());
    let spec = container("background", "background.0", "sleep 3600 & echo $!; exit 4");
    let id = runtime.start_container(&spec).await.unwrap().id;
    assert_eq!(wait_for_exit(&runtime, &id).await.code, 4);
    wait_until_gone(log(&runtime, &id, LogQuery::default()).await.trim()).await;
    runtime.remove_container(&id).await.unwrap();
}

/// The page faults of this thread that needed no disk: the tenth field of its `stat` file.
fn minor_faults() -> usize {
    let stat = std::fs::read_to_string("/proc/thread-self/stat").unwrap();
    let (_, after_name) = stat.rsplit_once(") ").unwrap();
    after_name.split(' ').nth(7).unwrap().parse().unwrap()
}

/// After a fork, the first write to each page causes a fault. The largest pages have 2 MiB.
#[actix_web::test]
async fn a_command_starts_without_a_fork_and_its_children_end_with_its_client() {
    const PAGES: usize = 32;
    let dir = RuntimeDir::new();
    let runtime = runtime(dir.path());
    let spec = container("forkless", "forkless.0", "exec sleep 3600");
    let id = runtime.start_container(&spec).await.unwrap().id;
    let mut memory = std::hint::black_box(vec![1_u8; PAGES * (2 << 20)]);
    let command = ExecSpec {
        command: ["sh", "-c", "sleep 3600 & echo $!; wait"]
            .map(str::to_owned)
            .to_vec(),
        ..ExecSpec::default()
    };
    let mut exec = runtime.exec(&id, &command).await.unwrap();
    let faults_before = minor_faults();
    std::hint::black_box(&mut memory).fill(2);
    assert!(minor_faults() - faults_before < PAGES);
    let Some(ExecOutput::Stdout(child_pid)) = exec.output.recv().await else {
        panic!("the command should print the pid of its child");
    };
    drop(exec);
    wait_until_gone(std::str::from_utf8(&child_pid).unwrap().trim()).await;
    runtime.remove_container(&id).await.unwrap();
}

#[actix_web::test]
async fn an_endless_log_takes_little_memory() {
    let dir = RuntimeDir::new();
    let runtime = runtime(dir.path());
    // The runtime checks the log's size at intervals. The pauses keep a fast machine from writing too much between two
    // checks.
    let script = "i=0; while [ $i -lt 200 ]; do head -c 1000000 /dev/zero | tr '\\0' x; echo; \
        i=$((i+1)); sleep 0.01; done; echo last";
    let spec = container("long", "long.0", script);
    let id = runtime.start_container(&spec).await.unwrap().id;
    assert_eq!(wait_for_exit(&runtime, &id).await.code, 0);
    // The run directory is normally in memory, so the size of its files counts as memory use.
    let files = std::fs::read_dir(dir.path().join("run/pods/long/containers/c.0")).unwrap();
    let blocks = |file: std::io::Result<std::fs::DirEntry>| {
        std::os::unix::fs::MetadataExt::blocks(&file.unwrap().metadata().unwrap())
    };
    // `blocks` counts units of 512 bytes.
    let used_bytes = files.map(blocks).sum::<u64>() * 512;
    assert!(used_bytes <= 9 << 20, "{used_bytes} bytes");
    let tail = LogQuery {
        tail_lines: Some(1),
        ..LogQuery::default()
    };
    assert_eq!(log(&runtime, &id, tail).await, "last\n");
    let text = log(&runtime, &id, LogQuery::default()).await;
    assert!(text.len() > 2_000_000 && text.ends_with("x\nlast\n"));
    runtime.remove_container(&id).await.unwrap();
}

#[actix_web::test]
async fn stopping_a_container_also_ends_processes_that_outlive_its_main_process() {
    let dir = RuntimeDir::new();
    let runtime = runtime(dir.path());
    let script = "(trap '' TERM; sleep 3600) & echo $!; trap 'exit 0' TERM; echo ready; wait";
    let spec = container("outlive", "outlive.0", script);
    let id = runtime.start_container(&spec).await.unwrap().id;
    wait_for_log_text(&runtime, &id, "ready").await;
    runtime.stop_container(&id, TIMEOUT).await.unwrap();
    let text = log(&runtime, &id, LogQuery::default()).await;
    wait_until_gone(text.lines().next().unwrap()).await;
    runtime.remove_container(&id).await.unwrap();
}

/// Only root may start a process as another user; without root this test expects the kernel's refusal.
#[actix_web::test]
async fn a_container_of_another_user_can_access_only_its_own_files() {
    let dir = RuntimeDir::new();
    // The directory was created for the current user only. Give it the same permissions as `/run`.
    let permissions = std::os::unix::fs::PermissionsExt::from_mode(0o755);
    std::fs::set_permissions(dir.path(), permissions).unwrap();
    let runtime = runtime(dir.path());
    let file = File {
        path: "key".to_owned(),
        owner: None,
        mode: 0o644,
        content: "value\n".into(),
    };
    let volume = Volume {
        name: "v".to_owned(),
        group: None,
        content: VolumeContent::Files(vec![file]),
    };
    runtime
        .write_volumes(&pod("user"), &[volume])
        .await
        .unwrap();
    let script = "cat etc/conf/key; id -u; touch mine; ls ../.. 2>/dev/null || echo closed";
    let mut spec = container("user", "user.0", script);
    spec.user = Some("65534:65534".to_owned());
    spec.mounts.push(mount("v", "/etc/conf", ""));
    let started = runtime.start_container(&spec).await;
    if !rustix::process::geteuid().is_root() {
        assert!(matches!(started, Err(StartError::Config(_))), "{started:?}");
        return;
    }
    let id = started.unwrap().id;
    assert_eq!(wait_for_exit(&runtime, &id).await.code, 0);
    let text = log(&runtime, &id, LogQuery::default()).await;
    assert_eq!(text, "value\n65534\nclosed\n");
    runtime.remove_container(&id).await.unwrap();
}

/// The runtime reads the termination message file as root, but any user in the container may have replaced the file.
#[actix_web::test]
async fn a_termination_message_behind_a_link_or_a_fifo_is_ignored() {
    let host_dir = tempfile::tempdir().unwrap();
    std::fs::write(host_dir.path().join("termination-log"), "of the host").unwrap();
    let link_to_host = format!("rm -r dev && ln -s {} dev", host_dir.path().display());
    let cases = [
        ("echo said >dev/termination-log", "said\n"),
        ("rm dev/termination-log && mkfifo dev/termination-log", ""),
        (link_to_host.as_str(), ""),
    ];
    for (script, message) in cases {
        let dir = RuntimeDir::new();
        let runtime = runtime(dir.path());
        let sandbox_id = runtime
            .start_sandbox(&sandbox("message-link"))
            .await
            .unwrap()
            .id;
        let script = format!("cd $CONTAINER_SANDBOX_MOUNT_POINT && {script} && exit 3");
        let spec = container("message-link", &sandbox_id, &script);
        let id = runtime.start_container(&spec).await.unwrap().id;
        let exit = wait_for_exit(&runtime, &id).await;
        assert_eq!((exit.code, exit.message.as_str()), (3, message), "{script}");
    }
}

/// The process runtime implements mounts as symbolic links, so it must follow these links to read the message. But it
/// must not follow a container's own link to a file outside the volume.
#[actix_web::test]
async fn a_termination_message_is_read_from_a_volume_but_never_from_a_host_file() {
    let host_dir = tempfile::tempdir().unwrap();
    let secret = host_dir.path().join("secret");
    std::fs::write(&secret, "of the host").unwrap();
    let link_to_host = format!("rm shared/msg && ln -s {} shared/msg", secret.display());
    let cases = [
        ("echo said >shared/msg", "said\n"),
        (link_to_host.as_str(), ""),
    ];
    for (script, message) in cases {
        let dir = RuntimeDir::new();
        let runtime = runtime(dir.path());
        let volume = Volume {
            name: "v".to_owned(),
            group: None,
            content: VolumeContent::Empty { memory: true },
        };
        runtime
            .write_volumes(&pod("message-volume"), &[volume])
            .await
            .unwrap();
        let sandbox_id = runtime
            .start_sandbox(&sandbox("message-volume"))
            .await
            .unwrap()
            .id;
        let script = format!("cd $CONTAINER_SANDBOX_MOUNT_POINT && {script} && exit 3");
        let mut spec = container("message-volume", &sandbox_id, &script);
        spec.message_path = Some("/shared/msg".to_owned());
        spec.mounts = vec![mount("v", "/shared", "of/c")];
        let id = runtime.start_container(&spec).await.unwrap().id;
        let exit = wait_for_exit(&runtime, &id).await;
        assert_eq!((exit.code, exit.message.as_str()), (3, message), "{script}");
    }
}

/// The keeper is the parent process of the containers. If the keeper is killed, the runtime starts a new keeper.
#[actix_web::test]
async fn a_container_survives_a_killed_keeper_and_the_new_keeper_ends_with_its_last_container() {
    let dir = RuntimeDir::new();
    let runtime = runtime(dir.path());
    let start_container_and_get_keeper = async |uid: &str| {
        let spec = container(uid, "any.0", "echo $PPID; exec sleep 3600");
        let id = runtime.start_container(&spec).await.unwrap().id;
        wait_for_log_text(&runtime, &id, "\n").await;
        let keeper_pid = log(&runtime, &id, LogQuery::default()).await;
        (id, keeper_pid.trim().to_owned())
    };
    let (orphan_id, old_keeper_pid) = start_container_and_get_keeper("orphan").await;
    let pid = Pid::from_raw(old_keeper_pid.parse().unwrap()).unwrap();
    kill_process(pid, Signal::KILL).unwrap();
    wait_until_gone(&old_keeper_pid).await;
    let (second_id, keeper_pid) = start_container_and_get_keeper("kept").await;
    assert_eq!(runtime.usage().await.unwrap().len(), 2);
    for (id, reason) in [
        (orphan_id, Some("ContainerStatusUnknown")),
        (second_id, None),
    ] {
        runtime.stop_container(&id, TIMEOUT).await.unwrap();
        assert_eq!(wait_for_exit(&runtime, &id).await.reason.as_deref(), reason);
        runtime.remove_container(&id).await.unwrap();
    }
    wait_until_gone(&keeper_pid).await;
}
