//! Converts a node's description (its reply to the leader's poll) into Kubernetes' `NodeStatus`, and into metrics.
//!
//! This module does no I/O. A description arrives every two seconds, but the status is written only when it changes. So
//! `lastHeartbeatTime` is the time of the last write, not of the last description. Resource usage goes only to the
//! metrics, because it changes all the time.

use kagero_agent::Resource;
use kagero_protocol::node_messages::{FIRST_DESCRIPTION, NodeDescription};
use kagero_replica::metrics::ClusterMetrics;
use kagero_resource::ReportedVersion;
use kagero_resource::cache::nodes::DISK_NEARLY_FULL;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::clocks::ClockSkewMonitor;

/// Identifies the machine on which a node runs. Both ids come from the node's registration.
#[derive(Clone, Debug, Default)]
pub(super) struct Machine {
    /// The machine id, which survives reboots.
    pub(super) id: String,
    /// The boot id, which changes at every reboot.
    pub(super) boot_id: String,
}

/// Builds the status, without the timestamps of its conditions.
pub(super) fn node_status(
    name: &str,
    machine: &Machine,
    description: &NodeDescription,
    clock_skew: &ClockSkewMonitor,
    version: ReportedVersion,
) -> Value {
    let mut resources = json!({
        "cpu": format!("{}m", description.cpu_millis),
        "memory": description.memory_bytes.to_string(),
        "pods": description.pods_max.to_string(),
    });
    if description.disk_bytes > 0 {
        resources["ephemeral-storage"] = json!(description.disk_bytes.to_string());
    }
    let pressures = Resource::ALL.map(|resource| pressure_condition(resource, description));
    let conditions = [ready_condition(description)].into_iter().chain(pressures);
    let conditions: Value = conditions.chain(clock_skew.condition()).collect();
    json!({
        "capacity": resources,
        "allocatable": resources,
        "addresses": addresses(name, description),
        "conditions": conditions,
        "daemonEndpoints": { "kubeletEndpoint": { "Port": description.report_port } },
        "nodeInfo": {
            "architecture": if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" },
            "bootID": machine.boot_id,
            "containerRuntimeVersion": description.container_runtime_version,
            "kernelVersion": description.kernel_version,
            "kubeProxyVersion": "",
            "kubeletVersion": version.git_version(env!("CARGO_PKG_VERSION")),
            "machineID": machine.id,
            "operatingSystem": "linux",
            "osImage": description.os_image,
            "systemUUID": "",
        },
    })
}

/// The patch of `status.addresses`.
fn addresses(name: &str, description: &NodeDescription) -> Value {
    let internal = description.addresses.iter().map(|ip| ("InternalIP", ip));
    let public = description.public_addresses.as_ref();
    let external = public.into_iter().flatten().map(|ip| ("ExternalIP", ip));
    let ips = internal
        .chain(external)
        .map(|(kind, ip)| json!({ "type": kind, "address": ip }));
    let host_name = json!({ "type": "Hostname", "address": name });
    // A merge would combine two addresses of the same type, and keep a public address that the machine has lost.
    let must_replace = description.addresses.len() > 1 || public.is_some();
    let directive = must_replace.then(|| json!({ "$patch": "replace" }));
    ips.chain([host_name]).chain(directive).collect()
}

fn ready_condition(description: &NodeDescription) -> Value {
    match &description.problem {
        None => json!({
            "type": "Ready", "status": "True", "reason": "AgentReady", "message": "the agent answers its leader",
        }),
        Some(problem) => json!({
            "type": "Ready", "status": "False", "reason": "RuntimeNotReady", "message": problem,
        }),
    }
}

/// The pressure condition for a resource, with the kubelet's wording.
fn pressure_condition(resource: Resource, description: &NodeDescription) -> Value {
    let has_shortage = description.shortages.contains(&resource);
    let (reason, message) = match (resource, has_shortage) {
        (Resource::Memory, true) => (
            "KubeletHasInsufficientMemory",
            "kubelet has insufficient memory available",
        ),
        (Resource::Memory, false) => (
            "KubeletHasSufficientMemory",
            "kubelet has sufficient memory available",
        ),
        (Resource::Disk, true) if description.number >= FIRST_DESCRIPTION => {
            (DISK_NEARLY_FULL, "kubelet has disk pressure")
        }
        (Resource::Disk, true) => ("KubeletHasDiskPressure", "kubelet has disk pressure"),
        (Resource::Disk, false) => ("KubeletHasNoDiskPressure", "kubelet has no disk pressure"),
        (Resource::Pids, true) => (
            "KubeletHasInsufficientPID",
            "kubelet has insufficient PIDs available",
        ),
        (Resource::Pids, false) => (
            "KubeletHasSufficientPID",
            "kubelet has sufficient PIDs available",
        ),
    };
    let status = if has_shortage { "True" } else { "False" };
    json!({ "type": resource.condition(), "status": status, "reason": reason, "message": message })
}

/// Sets `lastHeartbeatTime` in every condition. Also sets `lastTransitionTime` in each condition that has changed since
/// the previous status, `before`. For `Ready`, which is the first condition, the caller must set `lastTransitionTime`.
pub(super) fn set_condition_times(status: &mut Value, before: Option<&Value>, now: &Value) {
    let conditions = status["conditions"].as_array_mut();
    for (index, condition) in conditions.into_iter().flatten().enumerate() {
        condition["lastHeartbeatTime"] = now.clone();
        let pointer = format!("/conditions/{index}/status");
        let old_status = before.and_then(|before| before.pointer(&pointer));
        if index > 0 && old_status != Some(&condition["status"]) {
            condition["lastTransitionTime"] = now.clone();
        }
    }
}

/// Turns the CPU time that a node's pods have used into a rate.
#[derive(Default)]
pub(super) struct UsageMeter {
    /// The time of the last sample, and the total CPU time in nanoseconds that the pods had used by then.
    last_sample: Option<(Instant, u64)>,
}

impl UsageMeter {
    /// Removes a node's metrics, because the node is gone or another session takes over.
    pub(super) fn forget(node: &str, metrics: &ClusterMetrics) {
        // Errors are ignored, because a node that never reported its usage has no metrics to remove.
        let _ = metrics.cpu.remove_label_values(&[node]);
        let _ = metrics.memory.remove_label_values(&[node]);
        let _ = metrics.clock_offsets.remove_label_values(&[node]);
        metrics.usage.send_modify(|usage| drop(usage.remove(node)));
    }

    /// Updates the metrics from a description. A description without usage is skipped, so the next rate covers the
    /// time since the last description with usage.
    pub(super) fn observe(
        &mut self,
        node: &str,
        description: &NodeDescription,
        metrics: &ClusterMetrics,
    ) {
        if description.usage_missing {
            return;
        }
        let containers = || {
            description
                .usage
                .iter()
                .flat_map(|pod| pod.containers.values())
        };
        let cpu: u64 = containers().map(|usage| usage.cpu_nanos).sum();
        let memory: u64 = containers().map(|usage| usage.memory_bytes).sum();
        metrics.memory.with_label_values(&[node]).set(memory as i64);
        let now = Instant::now();
        if let Some((sampled_at, previous_cpu)) = self.last_sample.replace((now, cpu)) {
            let seconds = (now - sampled_at).as_secs_f64();
            // The sum drops when a pod ends. If the sum has dropped, the rate is not updated.
            if let Some(used_nanos) = cpu.checked_sub(previous_cpu)
                && seconds > 0.0
            {
                metrics
                    .cpu
                    .with_label_values(&[node])
                    .set(used_nanos as f64 / 1e9 / seconds);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use kagero_agent::{PodUsage, Usage};
    use prometheus::Registry;

    use super::*;

    #[test]
    fn known_public_addresses_replace_the_external_ips() {
        let patch = |public_addresses| {
            addresses(
                "n",
                &NodeDescription {
                    public_addresses,
                    ..NodeDescription::default()
                },
            )
        };
        let (name, replace) = (
            json!({"type": "Hostname", "address": "n"}),
            json!({"$patch": "replace"}),
        );
        let external = json!({"type": "ExternalIP", "address": "203.0.113.1"});
        assert_eq!(
            patch(Some(vec![[203, 0, 113, 1].into()])),
            json!([external, name, replace])
        );
        assert_eq!(patch(Some(Vec::new())), json!([name, replace]));
        assert_eq!(patch(None), json!([name]));
    }

    #[tokio::test(start_paused = true)]
    async fn a_description_without_usage_does_not_distort_the_rate() {
        let metrics = ClusterMetrics::new(&Registry::new()).unwrap();
        let mut meter = UsageMeter::default();
        let usage = |seconds: u64| Usage {
            cpu_nanos: seconds * 1_000_000_000,
            memory_bytes: 7,
        };
        let with_cpu_seconds = |seconds| NodeDescription {
            usage: vec![PodUsage {
                uid: "u".to_owned(),
                containers: [("c".to_owned(), usage(seconds))].into(),
            }],
            ..NodeDescription::default()
        };
        let without_usage = NodeDescription {
            usage_missing: true,
            ..NodeDescription::default()
        };
        for description in [
            with_cpu_seconds(1_000),
            without_usage,
            with_cpu_seconds(1_004),
        ] {
            meter.observe("n", &description, &metrics);
            assert_eq!(metrics.memory.with_label_values(&["n"]).get(), 7);
            tokio::time::advance(Duration::from_secs(2)).await;
        }
        let cpu = metrics.cpu.with_label_values(&["n"]).get();
        // The pod used 4 s of CPU time in 4 s.
        assert!((cpu - 1.0).abs() < 0.01, "{cpu}");
    }
}
