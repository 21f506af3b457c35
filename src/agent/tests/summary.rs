//! Formats what the agent reports for the scripts.

use std::fmt::Write as _;

use k8s_openapi::api::core::v1::{ContainerState as ApiState, ContainerStatus};

use super::super::{Limits, Report};

/// Formats a report as `pod Running ready [c:running#0]`.
pub(super) fn summary(report: &Report) -> String {
    let status = &report.status;
    let holds = |name: &str| {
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
        if holds(condition) {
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

/// Formats limits: CPU weight, CPU time and memory, then the pod-level limits.
pub(super) fn amounts(limits: &Limits) -> String {
    let (cpu, memory) = (limits.cpu_quota_us, limits.memory_bytes);
    let both = |cpu: Option<u64>, memory: Option<u64>| {
        format!("{} {}", cpu.unwrap_or_default(), memory.unwrap_or_default())
    };
    let mut text = format!("{} {}", limits.cpu_shares, both(cpu, memory));
    if let Some(all) = limits.shared {
        write!(
            text,
            ", its pod {}",
            both(all.cpu_quota_us, all.memory_bytes)
        )
        .unwrap();
    }
    text
}

fn container_summary(container: &ContainerStatus) -> String {
    let words = |state: &Option<ApiState>| match state.clone().unwrap_or_default() {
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
        words(&container.state)
    );
    let last = words(&container.last_state);
    if !last.is_empty() {
        write!(line, "<{last}").unwrap();
    }
    line
}
