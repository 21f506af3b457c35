//! Runs probes and lifecycle hooks. A command runs through the container runtime. HTTP, TCP and gRPC checks use the
//! network.

use std::time::Duration;

use kagero_agent::{Check, Verdict};
use kagero_interfaces::exec::{Exec, ExecError, ExecOutput, ExecSpec};
use kagero_interfaces::probe::Prober;
use kagero_interfaces::runtime::ContainerRuntime;

/// The maximum number of bytes of a command's output that are reported (the kubelet's `maxReadLength`).
const OUTPUT_BYTES_MAX: usize = 10 << 10;

/// Runs a check against a container, for at most `timeout`. `container_id` is the id that the runtime gave the
/// container. A container that is frozen for a backup is checked after its thaw.
pub(super) async fn check(
    runtime: &dyn ContainerRuntime,
    prober: &dyn Prober,
    container_id: &str,
    check: &Check,
    timeout: Duration,
) -> Verdict {
    let run = || check_once(runtime, prober, container_id, check, timeout);
    let Some(frozen) = runtime.frozen() else {
        return run().await;
    };
    let has_passed = |verdict: &Verdict| matches!(verdict, Verdict::Succeeded | Verdict::Warned(_));
    frozen
        .check_while_thawed(container_id, run, has_passed)
        .await
}

async fn check_once(
    runtime: &dyn ContainerRuntime,
    prober: &dyn Prober,
    container_id: &str,
    check: &Check,
    timeout: Duration,
) -> Verdict {
    let address = |host: &str, port: u16| {
        if host.contains(':') {
            format!("[{host}]:{port}")
        } else {
            format!("{host}:{port}")
        }
    };
    match check {
        Check::Exec(command) => {
            let result =
                tokio::time::timeout(timeout, run_command(runtime, container_id, command)).await;
            result.unwrap_or_else(|_| {
                let (command, seconds) = (command.join(" "), timeout.as_secs());
                Verdict::Failed(format!(
                    "command timed out: {command:?} timed out after {seconds}s"
                ))
            })
        }
        Check::Http(request) => prober.http(request, timeout).await,
        Check::Tcp { host, port } => prober.tcp(&address(host, *port), timeout).await,
        Check::Grpc {
            host,
            port,
            service,
        } => {
            let address = address(host, *port);
            prober.grpc(&address, service, timeout).await
        }
        Check::Sleep(duration) => {
            tokio::time::sleep((*duration).min(timeout)).await;
            Verdict::Succeeded
        }
    }
}

async fn run_command(
    runtime: &dyn ContainerRuntime,
    container_id: &str,
    command: &[String],
) -> Verdict {
    let spec = ExecSpec {
        command: command.to_vec(),
        ..ExecSpec::default()
    };
    match runtime.exec(container_id, &spec).await {
        Ok(exec) => collect_verdict(exec).await,
        // If the command cannot be started, the probe fails. After other errors, such as an exited container, the
        // container's health is unknown.
        Err(ExecError::Command(text)) => Verdict::Failed(text),
        Err(error) => Verdict::Errored(error.to_string()),
    }
}

/// Waits for the command to end. If the command fails, the verdict contains the beginning of its output.
async fn collect_verdict(mut exec: Exec) -> Verdict {
    let mut captured_output = Vec::new();
    while let Some(output) = exec.output.recv().await {
        match output {
            ExecOutput::Stdout(piece) | ExecOutput::Stderr(piece) => {
                let space_left = OUTPUT_BYTES_MAX - captured_output.len();
                captured_output.extend_from_slice(&piece[..piece.len().min(space_left)]);
            }
            ExecOutput::Ended(Ok(0)) => return Verdict::Succeeded,
            ExecOutput::Ended(Ok(_)) => {
                return Verdict::Failed(String::from_utf8_lossy(&captured_output).into_owned());
            }
            ExecOutput::Ended(Err(error)) => return Verdict::Errored(error.to_string()),
        }
    }
    Verdict::Errored("the container runtime does not say how the command ended".to_owned())
}
