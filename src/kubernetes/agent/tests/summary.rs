//! Formats the agent's reports as lines of output for the test scripts.

use std::fmt::Write as _;

use k8s_openapi::api::core::v1::{ContainerState as ApiState, ContainerStatus};

use super::super::{Limits, Report};

/// Formats a report as a line such as `web Running initialized ready c#0:running`: the pod's name, its phase, its true
/// conditions, and its containers (see [`container_summary`]).
pub(super) fn summary(report: &Report) -> String {
    let status = &report.status;
    let is_true = |name: &str| {
        let conditions = status.conditions.iter().flatten();
        conditions
            .clone()
            .any(|c| c.type_ == name && c.status == "True")
    };
    let mut line = format!(
        "{} {}",
        report.pod.name,
        status.phase.as_deref().unwrap_or("?")
    );
    for (condition, word) in [
        ("Initialized", " initialized"),
        ("Ready", " ready"),
        ("PodResizePending", " waits-for-resources"),
        ("PodResizeInProgress", " resizes"),
    ] {
        if is_true(condition) {
            line += word;
        }
    }
    if let Some(reason) = &status.reason {
        write!(line, " {reason}").unwrap();
    }
    let init = status.init_container_statuses.iter().flatten();
    for container in init.chain(status.container_statuses.iter().flatten()) {
        write!(line, " {}", container_summary(container)).unwrap();
    }
    if report.gone {
        line += " gone";
    }
    line
}

/// Formats a container's CPU shares, CPU quota and memory limit, followed by the pod-level limits if there are any.
pub(super) fn format_limits(limits: &Limits) -> String {
    let (cpu, memory) = (limits.cpu_quota_us, limits.memory_bytes);
    let format_quota_and_memory = |cpu: Option<u64>, memory: Option<u64>| {
        format!("{} {}", cpu.unwrap_or_default(), memory.unwrap_or_default())
    };
    let mut text = format!(
        "{} {}",
        limits.cpu_shares,
        format_quota_and_memory(cpu, memory)
    );
    if let Some(pod_limits) = limits.shared {
        write!(
            text,
            ", its pod {}",
            format_quota_and_memory(pod_limits.cpu_quota_us, pod_limits.memory_bytes)
        )
        .unwrap();
    }
    text
}

/// Formats a container as `NAME#RESTARTS:STATE`, followed by `<LAST_STATE` if it has a last state.
fn container_summary(container: &ContainerStatus) -> String {
    let format_state = |state: &Option<ApiState>| match state.clone().unwrap_or_default() {
        ApiState {
            running: Some(_), ..
        } => "running".to_owned(),
        ApiState {
            terminated: Some(ended),
            ..
        } => format!("{}({})", ended.reason.unwrap_or_default(), ended.exit_code),
        ApiState {
            waiting: Some(waiting),
            ..
        } => waiting.reason.unwrap_or_default(),
        _ => String::new(),
    };
    let mut line = format!(
        "{}#{}:{}",
        container.name,
        container.restart_count,
        format_state(&container.state)
    );
    let last_state = format_state(&container.last_state);
    if !last_state.is_empty() {
        write!(line, "<{last_state}").unwrap();
    }
    line
}
