//! Computes the cells that `kubectl get pods` shows for a pod. The most complex cell is STATUS. It depends on the pod's
//! phase, on the states of its containers, and on whether the pod is being deleted.
//!
//! The rules are those of Kubernetes' server-side printer.

use jiff::Timestamp;
use serde_json::{Value, json};

use crate::cache::drain::AWAITS_BACKUP;
use crate::kinds::table::{NONE, age, name, since, text_or};
use crate::schema::json::items;

pub(super) fn cells(object: &Value, now: Timestamp) -> Vec<Value> {
    let summary = summarize(object);
    let status = &object["status"];
    let restarts = match &summary.last_restart_time {
        Some(time) if summary.restarts > 0 => {
            let ago = since(&json!(time), now);
            format!("{} ({ago} ago)", summary.restarts)
        }
        _ => summary.restarts.to_string(),
    };
    let address = status["podIPs"]
        .pointer("/0/ip")
        .unwrap_or(&status["podIP"]);
    vec![
        name(object),
        json!(format!(
            "{}/{}",
            summary.ready_containers, summary.total_containers
        )),
        json!(summary.reason),
        json!(restarts),
        age(object, now),
        text_or(address, NONE),
        text_or(&object["spec"]["nodeName"], NONE),
        text_or(&status["nominatedNodeName"], NONE),
        json!(readiness_gates(object)),
    ]
}

/// The values for the cells READY, STATUS and RESTARTS.
#[derive(Default)]
struct Summary {
    /// The text of the cell STATUS.
    reason: String,
    ready_containers: usize,
    /// Sidecars count as containers, but other init containers do not.
    total_containers: usize,
    restarts: i64,
    last_restart_time: Option<String>,
}

impl Summary {
    fn add_restarts_of(&mut self, container: &Value) {
        self.restarts += container["restartCount"].as_i64().unwrap_or(0);
        let finished_at = &container["lastState"]["terminated"]["finishedAt"];
        let finished_at = finished_at.as_str().map(str::to_owned);
        // Keep the later time. Both times are RFC 3339 texts in UTC, so they can be compared as text.
        self.last_restart_time = self.last_restart_time.take().max(finished_at);
    }
}

fn summarize(object: &Value) -> Summary {
    let (spec, status) = (&object["spec"], &object["status"]);
    let is_sidecar = |container: &Value| {
        let mut init_containers = items(&spec["initContainers"]).iter();
        init_containers.any(|c| c["name"] == container["name"] && c["restartPolicy"] == "Always")
    };
    let sidecars = items(&spec["initContainers"])
        .iter()
        .filter(|c| c["restartPolicy"] == "Always");
    let mut summary = Summary {
        reason: str_or_empty(&status["phase"]).to_owned(),
        total_containers: items(&spec["containers"]).len() + sidecars.count(),
        ..Summary::default()
    };
    if !str_or_empty(&status["reason"]).is_empty() {
        str_or_empty(&status["reason"]).clone_into(&mut summary.reason);
    }
    if find_condition(status, "PodScheduled").is_some_and(|c| c["reason"] == "SchedulingGated") {
        summary.reason = "SchedulingGated".into();
    }
    let is_initializing = summarize_init_containers(&mut summary, object, &is_sidecar);
    let is_initialized =
        find_condition(status, "Initialized").is_some_and(|c| c["status"] == "True");
    if !is_initializing || is_initialized {
        // After initialization, only the restarts of sidecars and of ordinary containers count.
        summary.restarts = 0;
        summary.last_restart_time = None;
        for container in items(&status["initContainerStatuses"])
            .iter()
            .filter(|c| is_sidecar(c))
        {
            summary.add_restarts_of(container);
        }
        summarize_containers(&mut summary, status);
    }
    if !object["metadata"]["deletionTimestamp"].is_null() {
        let is_finished = matches!(str_or_empty(&status["phase"]), "Succeeded" | "Failed");
        let mut conditions = status["conditions"].as_array().into_iter().flatten();
        if status["reason"] == "NodeLost" {
            summary.reason = "Unknown".into();
        } else if !is_finished || conditions.any(|it| it["type"] == AWAITS_BACKUP) {
            summary.reason = "Terminating".into();
        }
    }
    summary
}

/// Adds the init containers to `summary`, up to the first one that the pod still waits for. Returns true if there is
/// such a container.
fn summarize_init_containers(
    summary: &mut Summary,
    object: &Value,
    is_sidecar: &dyn Fn(&Value) -> bool,
) -> bool {
    let init_count = items(&object["spec"]["initContainers"]).len();
    let statuses = items(&object["status"]["initContainerStatuses"]);
    for (index, container) in statuses.iter().enumerate() {
        summary.add_restarts_of(container);
        let state = &container["state"];
        let terminated = &state["terminated"];
        let waiting_reason = str_or_empty(&state["waiting"]["reason"]);
        if terminated["exitCode"] == 0 {
            continue;
        }
        if is_sidecar(container) && container["started"] == true {
            summary.ready_containers += usize::from(container["ready"] == true);
            continue;
        }
        summary.reason = if !terminated.is_null() {
            format!("Init:{}", exit_reason(terminated))
        } else if !waiting_reason.is_empty() && waiting_reason != "PodInitializing" {
            format!("Init:{waiting_reason}")
        } else {
            format!("Init:{index}/{init_count}")
        };
        return true;
    }
    false
}

fn summarize_containers(summary: &mut Summary, status: &Value) {
    let mut is_any_running = false;
    // If several containers are not running, STATUS shows the reason of the first one. So iterate in reverse.
    for container in items(&status["containerStatuses"]).iter().rev() {
        summary.add_restarts_of(container);
        let state = &container["state"];
        let waiting_reason = str_or_empty(&state["waiting"]["reason"]);
        if !waiting_reason.is_empty() {
            waiting_reason.clone_into(&mut summary.reason);
        } else if !state["terminated"].is_null() {
            summary.reason = exit_reason(&state["terminated"]);
        } else if container["ready"] == true && !state["running"].is_null() {
            is_any_running = true;
            summary.ready_containers += 1;
        }
    }
    if summary.reason == "Completed" && is_any_running {
        let is_ready = find_condition(status, "Ready").is_some_and(|c| c["status"] == "True");
        summary.reason = if is_ready { "Running" } else { "NotReady" }.into();
    }
}

fn exit_reason(terminated: &Value) -> String {
    let reason = str_or_empty(&terminated["reason"]);
    let signal = terminated["signal"].as_i64().unwrap_or(0);
    match (reason, signal) {
        ("", 0) => format!("ExitCode:{}", terminated["exitCode"].as_i64().unwrap_or(0)),
        ("", signal) => format!("Signal:{signal}"),
        (reason, _) => reason.to_owned(),
    }
}

fn readiness_gates(object: &Value) -> String {
    let gates = items(&object["spec"]["readinessGates"]);
    if gates.is_empty() {
        return NONE.to_owned();
    }
    let is_true = |gate: &&Value| {
        find_condition(&object["status"], str_or_empty(&gate["conditionType"]))
            .is_some_and(|c| c["status"] == "True")
    };
    format!("{}/{}", gates.iter().filter(is_true).count(), gates.len())
}

fn find_condition<'a>(status: &'a Value, condition_type: &str) -> Option<&'a Value> {
    items(&status["conditions"])
        .iter()
        .find(|c| c["type"] == condition_type)
}

fn str_or_empty(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status_of(pod: &Value) -> String {
        summarize(pod).reason
    }

    fn pod_with_state(state: Value) -> Value {
        json!({"spec": {"containers": [{"name": "c"}]}, "status": {
            "phase": "Running", "containerStatuses": [{"name": "c", "state": state}],
        }})
    }

    #[test]
    fn the_status_shows_why_a_container_is_not_running() {
        let cases = [
            (
                json!({"waiting": {"reason": "CrashLoopBackOff"}}),
                "CrashLoopBackOff",
            ),
            (
                json!({"waiting": {"reason": "ContainerCreating"}}),
                "ContainerCreating",
            ),
            (
                json!({"waiting": {"reason": "ErrImagePull"}}),
                "ErrImagePull",
            ),
            (json!({"waiting": {}}), "Running"),
            (json!({"running": {}}), "Running"),
            (
                json!({"terminated": {"exitCode": 0, "reason": "Completed"}}),
                "Completed",
            ),
            (
                json!({"terminated": {"exitCode": 1, "reason": "Error"}}),
                "Error",
            ),
            (
                json!({"terminated": {"exitCode": 137, "reason": "OOMKilled"}}),
                "OOMKilled",
            ),
            (json!({"terminated": {"exitCode": 3}}), "ExitCode:3"),
            (
                json!({"terminated": {"exitCode": 137, "signal": 9}}),
                "Signal:9",
            ),
        ];
        for (state, expected) in cases {
            assert_eq!(
                status_of(&pod_with_state(state.clone())),
                expected,
                "{state}"
            );
        }
    }

    #[test]
    fn the_status_shows_deletion_eviction_or_a_scheduling_gate_instead_of_the_phase() {
        let mut pod = pod_with_state(json!({"running": {}}));
        pod["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
        assert_eq!(status_of(&pod), "Terminating");
        pod["status"]["reason"] = json!("NodeLost");
        assert_eq!(status_of(&pod), "Unknown");
        let evicted_pod = json!({"status": {"phase": "Failed", "reason": "Evicted"}});
        assert_eq!(status_of(&evicted_pod), "Evicted");
        let finished_pod =
            json!({"metadata": {"deletionTimestamp": "x"}, "status": {"phase": "Succeeded"}});
        assert_eq!(status_of(&finished_pod), "Succeeded");
        let gated_pod = json!({"metadata": {}, "status": {"phase": "Pending", "conditions": [
            {"type": "PodScheduled", "status": "False", "reason": "SchedulingGated"}]}});
        assert_eq!(status_of(&gated_pod), "SchedulingGated");
    }

    #[test]
    fn an_unfinished_init_container_decides_the_status() {
        let pod_with_init_state = |state: Value| {
            json!({
                "spec": {"containers": [{"name": "c"}], "initContainers": [{"name": "i"}, {"name": "j"}]},
                "status": {"phase": "Pending",
                    "initContainerStatuses": [
                        {"name": "i", "state": {"terminated": {"exitCode": 0}}},
                        {"name": "j", "state": state}],
                    "containerStatuses": [{"name": "c", "state": {"waiting": {"reason": "PodInitializing"}}}]},
            })
        };
        let cases = [
            (json!({"running": {}}), "Init:1/2"),
            (
                json!({"waiting": {"reason": "PodInitializing"}}),
                "Init:1/2",
            ),
            (
                json!({"waiting": {"reason": "CrashLoopBackOff"}}),
                "Init:CrashLoopBackOff",
            ),
            (json!({"terminated": {"exitCode": 2}}), "Init:ExitCode:2"),
            (
                json!({"terminated": {"exitCode": 2, "reason": "Error"}}),
                "Init:Error",
            ),
            (json!({"terminated": {"exitCode": 0}}), "PodInitializing"),
        ];
        for (state, expected) in cases {
            assert_eq!(
                status_of(&pod_with_init_state(state.clone())),
                expected,
                "{state}"
            );
        }
    }

    #[test]
    fn a_sidecar_counts_as_a_container() {
        let pod = json!({
            "spec": {"containers": [{"name": "c"}], "initContainers": [{"name": "s", "restartPolicy": "Always"}]},
            "status": {"phase": "Running",
                "initContainerStatuses": [{"name": "s", "started": true, "ready": true, "restartCount": 2,
                    "state": {"running": {}}}],
                "containerStatuses": [{"name": "c", "ready": true, "restartCount": 1, "state": {"running": {}}}]},
        });
        let summary = summarize(&pod);
        assert_eq!(
            (
                summary.ready_containers,
                summary.total_containers,
                summary.restarts
            ),
            (2, 2, 3)
        );
    }

    #[test]
    fn the_restarts_cell_shows_the_time_since_the_last_restart() {
        let mut pod = pod_with_state(json!({"running": {}}));
        pod["status"]["containerStatuses"][0]["restartCount"] = json!(4);
        let now = "2026-01-01T00:10:00Z".parse().unwrap();
        assert_eq!(cells(&pod, now)[3], "4");
        pod["status"]["containerStatuses"][0]["lastState"] =
            json!({"terminated": {"finishedAt": "2026-01-01T00:04:37Z"}});
        assert_eq!(cells(&pod, now)[3], "4 (5m23s ago)");
    }

    #[test]
    fn all_cells_are_filled_even_for_a_minimal_pod() {
        let pod = json!({"metadata": {"name": "p"}, "spec": {"containers": [{}, {}]}, "status": {"phase": "Pending"}});
        let row = cells(&pod, Timestamp::UNIX_EPOCH);
        assert_eq!(
            row,
            [
                "p",
                "0/2",
                "Pending",
                "0",
                "<unknown>",
                NONE,
                NONE,
                NONE,
                NONE
            ]
            .map(Value::from)
        );
    }
}
