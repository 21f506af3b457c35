//! Runs probes and lifecycle hooks. Commands use the container runtime, and all other checks use the network.

use std::time::Duration;

use crate::agent::{Check, Verdict};
use crate::env::exec::{Exec, ExecError, ExecOutput, ExecSpec};
use crate::env::probe::Prober;
use crate::env::runtime::ContainerRuntime;

/// The maximum number of bytes of a command's output that are reported (the kubelet's `maxReadLength`).
const OUTPUT_BYTES_MAX: usize = 10 << 10;

/// Runs a check against a container, for at most `timeout`. `id` is the container's id in the runtime.
pub(super) async fn check(
    runtime: &dyn ContainerRuntime,
    prober: &dyn Prober,
    id: &str,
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
            let result = tokio::time::timeout(timeout, run_command(runtime, id, command)).await;
            result.unwrap_or_else(|_| {
                let (command, seconds) = (command.join(" "), timeout.as_secs());
                Verdict::Failed(format!(
                    "command timed out: {command:?} timed out after {seconds}s"
                ))
            })
        }
        Check::Http(get) => prober.http(get, timeout).await,
        Check::Tcp { host, port } => prober.tcp(&address(host, *port), timeout).await,
        Check::Grpc {
            host,
            port,
            service,
        } => {
            let address = address(host, *port);
            prober.grpc(&address, service, timeout).await
        }
        Check::Sleep(time) => {
            tokio::time::sleep((*time).min(timeout)).await;
            Verdict::Succeeded
        }
    }
}

async fn run_command(runtime: &dyn ContainerRuntime, id: &str, command: &[String]) -> Verdict {
    let spec = ExecSpec {
        command: command.to_vec(),
        ..ExecSpec::default()
    };
    match runtime.exec(id, &spec).await {
        Ok(exec) => collect_verdict(exec).await,
        // If the command cannot be started, the probe fails. Other errors, such as an exited container, give no result.
        Err(ExecError::Command(text)) => Verdict::Failed(text),
        Err(error) => Verdict::Errored(error.to_string()),
    }
}

async fn collect_verdict(mut exec: Exec) -> Verdict {
    let mut captured = Vec::new();
    while let Some(output) = exec.output.recv().await {
        match output {
            ExecOutput::Stdout(piece) | ExecOutput::Stderr(piece) => {
                let space_left = OUTPUT_BYTES_MAX - captured.len();
                captured.extend_from_slice(&piece[..piece.len().min(space_left)]);
            }
            ExecOutput::Ended(Ok(0)) => return Verdict::Succeeded,
            ExecOutput::Ended(Ok(_)) => {
                return Verdict::Failed(String::from_utf8_lossy(&captured).into_owned());
            }
            ExecOutput::Ended(Err(error)) => return Verdict::Errored(error.to_string()),
        }
    }
    Verdict::Errored("the container runtime does not say how the command ended".to_owned())
}
