//! Tests commands that are executed in running containers (`exec`).

use std::time::Duration;

use bytes::Bytes;
use kagero::env::exec::{EXEC_PIECES_MAX, Exec, ExecError, ExecOutput, ExecSpec, TerminalSize};
use kagero::env::runtime::ContainerRuntime;

use super::{container_in_pod, next_attempt, start};
use crate::fixtures::node::{Node, RuntimeKind};
use crate::fixtures::pods::{BUSYBOX, TIMEOUT, wait_for_exit};

with_each_runtime! {
    a_command_runs_in_a_container
    a_command_reads_until_its_input_is_closed
    a_command_has_a_terminal_of_the_requested_size
    a_command_blocks_while_its_output_is_unread
    a_command_does_not_wait_for_its_background_processes
    a_command_needs_a_running_container
}

fn shell_command(script: &str) -> ExecSpec {
    ExecSpec {
        command: [BUSYBOX, "sh", "-c", script].map(str::to_owned).to_vec(),
        ..ExecSpec::default()
    }
}

/// Reads until the command ends; returns its standard output, its standard error and its exit code.
async fn read_to_end(exec: &mut Exec) -> (String, String, Result<i32, ExecError>) {
    let (mut stdout, mut stderr) = (Vec::new(), Vec::new());
    let read = async {
        loop {
            match exec
                .output
                .recv()
                .await
                .expect("the output ends with `Ended`")
            {
                ExecOutput::Stdout(piece) => stdout.extend(piece),
                ExecOutput::Stderr(piece) => stderr.extend(piece),
                ExecOutput::Ended(exit_code) => return exit_code,
            }
        }
    };
    let exit_code = tokio::time::timeout(TIMEOUT, read).await.unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (text(stdout), text(stderr), exit_code)
}

/// Runs a shell script in the container `id`; returns the same as `read_to_end`.
async fn exec_script(
    runtime: &dyn ContainerRuntime,
    id: &str,
    script: &str,
) -> (String, String, Result<i32, ExecError>) {
    read_to_end(&mut runtime.exec(id, &shell_command(script)).await.unwrap()).await
}

async fn a_command_runs_in_a_container(runtime: &dyn ContainerRuntime, node: &Node) {
    // A command gets the container's variables, even if the main process no longer has them.
    let mut spec = container_in_pod(runtime, node, "unset GREETING; exec sleep 1000").await;
    spec.user = Some("1000:2000".to_owned());
    spec.working_dir = Some("/proc".to_owned());
    let id = start(runtime, &spec).await;
    // `container_in_pod` sets `GREETING=hello`.
    let script = "echo $GREETING; pwd; echo $(id -u) $(id -g); echo oh >&2; exit 7";
    let (stdout, stderr, code) = exec_script(runtime, &id, script).await;
    assert_eq!(stdout, "hello\n/proc\n1000 2000\n");
    assert_eq!((stderr, code), ("oh\n".to_owned(), Ok(7)));
    let (_, _, code) = exec_script(runtime, &id, "kill -9 $$").await;
    assert_eq!(code, Ok(137), "128 + SIGKILL");
    let missing_command = ExecSpec {
        command: vec!["/does/not/exist".to_owned()],
        ..ExecSpec::default()
    };
    match runtime.exec(&id, &missing_command).await {
        // Docker reports a missing command only in the command's output.
        Ok(mut exec) if node.kind.is_docker() => {
            let (stdout, _, code) = read_to_end(&mut exec).await;
            assert!(stdout.contains("/does/not/exist"), "{stdout}");
            assert!(matches!(code, Ok(126 | 127)), "{code:?}");
        }
        Err(ExecError::Command(text)) => assert!(text.contains("/does/not/exist"), "{text}"),
        other => panic!("{other:?}"),
    }
}

async fn a_command_reads_until_its_input_is_closed(runtime: &dyn ContainerRuntime, node: &Node) {
    let id = start(
        runtime,
        &container_in_pod(runtime, node, "exec sleep 1000").await,
    )
    .await;
    let spec = ExecSpec {
        stdin: true,
        ..shell_command("md5sum; echo end")
    };
    let mut exec = runtime.exec(&id, &spec).await.unwrap();
    let stdin = exec.stdin.take().unwrap();
    for _ in 0..64 {
        stdin.send(Bytes::from(vec![b'x'; 64 << 10])).await.unwrap();
    }
    drop(stdin);
    let (stdout, _, code) = read_to_end(&mut exec).await;
    // The expected hash is the output of `head -c 4194304 /dev/zero | tr '\0' x | md5sum`
    assert_eq!(stdout, "44981362d3ba9b5bacaf017c2f29d355  -\nend\n");
    assert_eq!(code, Ok(0));
    // A command without input reads end-of-file at once.
    assert_eq!(exec_script(runtime, &id, "cat; echo end").await.0, "end\n");
}

async fn a_command_has_a_terminal_of_the_requested_size(
    runtime: &dyn ContainerRuntime,
    node: &Node,
) {
    let id = start(
        runtime,
        &container_in_pod(runtime, node, "exec sleep 1000").await,
    )
    .await;
    let spec = ExecSpec {
        stdin: true,
        terminal: true,
        ..shell_command("read word; stty size; echo $word $TERM; exit 4")
    };
    let mut exec = runtime.exec(&id, &spec).await.unwrap();
    let size = TerminalSize {
        rows: 30,
        columns: 100,
    };
    exec.size.as_ref().unwrap().send(size).unwrap();
    // The terminal size and the input are sent over different channels, so wait until the size has arrived.
    tokio::time::sleep(Duration::from_millis(500)).await;
    let stdin = exec.stdin.clone().unwrap();
    stdin.send(Bytes::from("hello\n")).await.unwrap();
    let (stdout, _, code) = read_to_end(&mut exec).await;
    assert_eq!(stdout, "hello\r\n30 100\r\nhello xterm\r\n");
    assert_eq!(code, Ok(4));
}

/// Unread output of a command takes little memory, and the command ends when its client disconnects.
async fn a_command_blocks_while_its_output_is_unread(runtime: &dyn ContainerRuntime, node: &Node) {
    let id = start(
        runtime,
        &container_in_pod(runtime, node, "exec sleep 1000").await,
    )
    .await;
    let exec = runtime
        .exec(&id, &shell_command("exec yes >&1"))
        .await
        .unwrap();
    let until_output_is_full = async {
        while exec.output.len() < EXEC_PIECES_MAX {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, until_output_is_full)
        .await
        .unwrap();
    drop(exec);
    if node.kind == RuntimeKind::Kagero {
        let await_exit_script = "while pidof yes; do sleep 0.05; done >/dev/null; echo gone";
        assert_eq!(
            exec_script(runtime, &id, await_exit_script).await.0,
            "gone\n"
        );
    }
}

async fn a_command_does_not_wait_for_its_background_processes(
    runtime: &dyn ContainerRuntime,
    node: &Node,
) {
    let id = start(
        runtime,
        &container_in_pod(runtime, node, "exec sleep 1000").await,
    )
    .await;
    let (stdout, _, code) = exec_script(runtime, &id, "echo begun; sleep 1000 &").await;
    assert_eq!((&*stdout, code), ("begun\n", Ok(0)));
}

async fn a_command_needs_a_running_container(runtime: &dyn ContainerRuntime, node: &Node) {
    let spec = container_in_pod(runtime, node, "exit 0").await;
    let id = start(runtime, &spec).await;
    wait_for_exit(runtime, &id).await;
    for id in [&id, "no.such.0"] {
        let refused = runtime.exec(id, &shell_command("true")).await;
        assert!(
            matches!(refused, Err(ExecError::NotRunning(_))),
            "{refused:?}"
        );
    }
    let id = start(runtime, &next_attempt(spec, "exec sleep 1000")).await;
    let (_, _, code) = exec_script(runtime, &id, "true").await;
    assert_eq!(code, Ok(0));
}
