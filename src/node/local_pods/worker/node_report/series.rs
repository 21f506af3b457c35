//! Writes a [`Sample`] in Prometheus' text format, with the names and labels of the kubelet and its cAdvisor.

use std::collections::BTreeMap;
use std::fmt::Write;

use kagero_agent::{Resource, Usage};
use kagero_interfaces::runtime::stats::{ContainerStats, Figure, Figures, FileSystemStats};

use super::Sample;

/// A figure's series, and its help. A series whose name ends with `_total` is a counter, and one with `_seconds` in its
/// name shows nanoseconds as seconds.
#[rustfmt::skip]
const CADVISOR_SERIES: [(Figure, &str, &str); 28] = [
    (Figure::CpuNanos, "container_cpu_usage_seconds_total", "CPU time used."),
    (Figure::CpuUserNanos, "container_cpu_user_seconds_total", "CPU time used outside the kernel."),
    (Figure::CpuSystemNanos, "container_cpu_system_seconds_total", "CPU time used in the kernel."),
    (Figure::CpuQuotaMicros, "container_spec_cpu_quota", "The CPU limit, in microseconds for each period."),
    (Figure::CpuPeriodMicros, "container_spec_cpu_period", "The period of the CPU limit, in microseconds."),
    (Figure::CpuPeriods, "container_cpu_cfs_periods_total", "Periods in which the container ran."),
    (Figure::CpuThrottledPeriods, "container_cpu_cfs_throttled_periods_total", "Periods in which it reached its CPU limit."),
    (Figure::CpuThrottledNanos, "container_cpu_cfs_throttled_seconds_total", "Time for which its CPU limit stopped it."),
    (Figure::MemoryBytes, "container_memory_usage_bytes", "All memory, with the file cache."),
    (Figure::WorkingSetBytes, "container_memory_working_set_bytes", "Memory without the inactive file cache."),
    (Figure::RssBytes, "container_memory_rss", "Bytes of memory that belong to no file."),
    (Figure::CacheBytes, "container_memory_cache", "Bytes of the file cache."),
    (Figure::SwapBytes, "container_memory_swap", "Bytes that are swapped out."),
    (Figure::MemoryLimitBytes, "container_spec_memory_limit_bytes", "The memory limit, or 0."),
    (Figure::OomKills, "container_oom_events_total", "Processes killed for lack of memory."),
    (Figure::Threads, "container_threads", "Processes and threads."),
    (Figure::Reads, "container_fs_reads_total", "Read operations."),
    (Figure::Writes, "container_fs_writes_total", "Write operations."),
    (Figure::ReadBytes, "container_fs_reads_bytes_total", "Bytes read."),
    (Figure::WrittenBytes, "container_fs_writes_bytes_total", "Bytes written."),
    (Figure::ReceivedBytes, "container_network_receive_bytes_total", "Bytes received."),
    (Figure::ReceivedPackets, "container_network_receive_packets_total", "Packets received."),
    (Figure::ReceiveErrors, "container_network_receive_errors_total", "Errors while receiving."),
    (Figure::ReceiveDrops, "container_network_receive_packets_dropped_total", "Packets dropped while receiving."),
    (Figure::SentBytes, "container_network_transmit_bytes_total", "Bytes sent."),
    (Figure::SentPackets, "container_network_transmit_packets_total", "Packets sent."),
    (Figure::SendErrors, "container_network_transmit_errors_total", "Errors while sending."),
    (Figure::SendDrops, "container_network_transmit_packets_dropped_total", "Packets dropped while sending."),
];

/// A volume's series, its help, and its value.
type VolumeSeries = (&'static str, &'static str, fn(&FileSystemStats) -> u64);

#[rustfmt::skip]
const VOLUME_SERIES: [VolumeSeries; 6] = [
    ("kubelet_volume_stats_capacity_bytes", "Size of the volume's file system.", |stats| stats.capacity_bytes),
    ("kubelet_volume_stats_available_bytes", "Free space there.", |stats| stats.available_bytes),
    ("kubelet_volume_stats_used_bytes", "Used space there.", |stats| stats.used_bytes),
    ("kubelet_volume_stats_inodes", "Inodes of the volume's file system.", |stats| stats.inodes),
    ("kubelet_volume_stats_inodes_free", "Free inodes there.", |stats| stats.free_inodes),
    ("kubelet_volume_stats_inodes_used", "Used inodes there.", FileSystemStats::used_inodes),
];

/// The `image` of a pod's network series. The kubelet names its pause image there, and dashboards select `image!=""`.
const SANDBOX_IMAGE: &str = "sandbox";
const NANOS_PER_SECOND: f64 = 1e9;
const START_TIME: (&str, &str) = (
    "container_start_time_seconds",
    "When the container started, in seconds since 1970.",
);

type Labels<'a> = [(&'a str, &'a str)];

/// A text in Prometheus' format, in which all samples of a series must follow each other.
#[derive(Default)]
struct Text {
    by_series: BTreeMap<&'static str, String>,
    /// What follows each value: nothing, or a space and a time in milliseconds.
    timestamp: String,
}

impl Text {
    fn add(&mut self, (name, help): (&'static str, &str), labels: &Labels<'_>, value: f64) {
        let text = self.by_series.entry(name).or_insert_with(|| {
            let is_counter = name.ends_with("_total");
            let kind = if is_counter { "counter" } else { "gauge" };
            format!("# HELP {name} {help}\n# TYPE {name} {kind}\n")
        });
        text.push_str(name);
        for (index, (label, value)) in labels.iter().enumerate() {
            text.extend([if index == 0 { "{" } else { "," }, label, "=\""]);
            for character in value.chars() {
                match character {
                    '\n' => text.push_str("\\n"),
                    '\\' | '"' => text.extend(['\\', character]),
                    _ => text.push(character),
                }
            }
            text.push('"');
        }
        let end = if labels.is_empty() { "" } else { "}" };
        writeln!(text, "{end} {value}{}", self.timestamp).expect("a String write cannot fail");
    }

    /// Adds cAdvisor's series for these figures.
    fn add_figures(&mut self, labels: &Labels<'_>, figures: &Figures) {
        for (figure, name, help) in CADVISOR_SERIES {
            let Some(number) = figures.get(&figure) else {
                continue;
            };
            let is_time = name.contains("_seconds");
            let value = *number as f64 / if is_time { NANOS_PER_SECOND } else { 1.0 };
            if figure == Figure::CpuNanos {
                self.add((name, help), &with(labels, ("cpu", "total")), value);
            } else {
                self.add((name, help), labels, value);
            }
        }
    }

    /// Adds the two series of `/metrics/resource` with these names.
    fn add_usage(&mut self, [cpu, memory]: [&'static str; 2], labels: &Labels<'_>, usage: Usage) {
        let seconds = usage.cpu_nanos as f64 / NANOS_PER_SECOND;
        self.add((cpu, "CPU time used."), labels, seconds);
        let help = "Memory without the inactive file cache.";
        self.add((memory, help), labels, usage.memory_bytes as f64);
    }

    fn finish(self) -> String {
        self.by_series.into_values().collect()
    }
}

/// The labels with one more, sorted by name.
fn with<'a>(labels: &Labels<'a>, label: (&'a str, &'a str)) -> Vec<(&'a str, &'a str)> {
    let mut all = [labels, &[label]].concat();
    all.sort_unstable();
    all
}

fn cadvisor_labels(values: [&str; 6]) -> Vec<(&str, &str)> {
    let names = ["container", "id", "image", "name", "namespace", "pod"];
    names.into_iter().zip(values).collect()
}

fn start_seconds(container: &ContainerStats) -> f64 {
    container.started_at.as_millisecond() as f64 / 1e3
}

/// The kubelet's own series in `/metrics`.
pub(super) fn kubelet(sample: &Sample) -> String {
    let mut text = Text::default();
    let series = ("kubelet_node_name", "The node's name.");
    text.add(series, &[("node", &sample.node)], 1.0);
    let series = ("kubelet_running_pods", "Pods whose sandbox runs.");
    text.add(series, &[], sample.running_pods as f64);
    let series = ("kubelet_running_containers", "Containers that run.");
    let labels = [("container_state", "running")];
    text.add(series, &labels, sample.running_containers as f64);
    // Several pods may use one claim, but a series must appear once.
    let by_claim = sample.claims.iter().map(|(claim, stats)| {
        let labels = [
            ("namespace", claim.namespace.as_str()),
            ("persistentvolumeclaim", claim.claim.as_str()),
        ];
        (labels, stats)
    });
    for (labels, stats) in by_claim.collect::<BTreeMap<_, _>>() {
        for (name, help, value) in VOLUME_SERIES {
            text.add((name, help), &labels, value(stats) as f64);
        }
    }
    text.finish()
}

/// `/metrics/cadvisor`.
pub(super) fn cadvisor(sample: &Sample) -> String {
    let mut text = Text::default();
    add_machine(&mut text, sample);
    for containers in sample.pods() {
        for container in containers {
            let (pod, counters) = (&container.pod, &container.counters);
            let labels = cadvisor_labels([
                &container.name,
                &counters.cgroup,
                &container.image,
                &container.id,
                &pod.namespace,
                &pod.name,
            ]);
            text.add_figures(&labels, &counters.figures);
            text.add(START_TIME, &labels, start_seconds(container));
            let series = ("container_last_seen", "Now, in seconds since 1970.");
            text.add(series, &labels, sample.time.as_second() as f64);
            for (device, figures) in &counters.disks {
                text.add_figures(&with(&labels, ("device", device)), figures);
            }
        }
        let ContainerStats {
            pod,
            sandbox_id,
            counters,
            ..
        } = &containers[0];
        // A sandbox has no cgroup, but `id` must not change when a container restarts.
        let id = format!("/sandbox/{sandbox_id}");
        let values = [
            "",
            &id,
            SANDBOX_IMAGE,
            sandbox_id,
            &pod.namespace,
            &pod.name,
        ];
        let labels = cadvisor_labels(values);
        for (name, figures) in &counters.interfaces {
            text.add_figures(&with(&labels, ("interface", name)), figures);
        }
    }
    text.finish()
}

/// Adds the `machine_` series, and those of the root cgroup, which stands for the machine.
fn add_machine(text: &mut Text, sample: &Sample) {
    if let Some(count) = sample.stats.cpu_count {
        let series = ("machine_cpu_cores", "The machine's logical processors.");
        text.add(series, &[], count as f64);
    }
    if let Some(memory) = sample.amounts.get(&Resource::Memory) {
        let series = ("machine_memory_bytes", "The machine's memory.");
        text.add(series, &[], memory.capacity as f64);
    }
    let labels = cadvisor_labels(["", "/", "", "", "", ""]);
    if let Some(usage) = sample.machine {
        let figures = [
            (Figure::CpuNanos, usage.cpu_nanos),
            (Figure::WorkingSetBytes, usage.memory_bytes),
        ];
        text.add_figures(&labels, &figures.into());
    }
    for (name, figures) in &sample.stats.interfaces {
        text.add_figures(&with(&labels, ("interface", name)), figures);
    }
}

/// `/metrics/resource`. metrics-server ignores samples without a time.
pub(super) fn resource(sample: &Sample) -> String {
    const NODE: [&str; 2] = [
        "node_cpu_usage_seconds_total",
        "node_memory_working_set_bytes",
    ];
    const POD: [&str; 2] = [
        "pod_cpu_usage_seconds_total",
        "pod_memory_working_set_bytes",
    ];
    const CONTAINER: [&str; 2] = [
        "container_cpu_usage_seconds_total",
        "container_memory_working_set_bytes",
    ];
    let mut text = Text {
        timestamp: format!(" {}", sample.time.as_millisecond()),
        ..Text::default()
    };
    if let Some(usage) = sample.machine {
        text.add_usage(NODE, &[], usage);
    }
    for containers in sample.pods() {
        let pod = &containers[0].pod;
        let pod_labels = [("namespace", &*pod.namespace), ("pod", &*pod.name)];
        text.add_usage(POD, &pod_labels, total_usage(containers));
        for container in containers {
            let labels = with(&pod_labels, ("container", &container.name));
            let usage = total_usage(std::slice::from_ref(container));
            text.add_usage(CONTAINER, &labels, usage);
            text.add(START_TIME, &labels, start_seconds(container));
        }
    }
    text.finish()
}

fn total_usage(containers: &[ContainerStats]) -> Usage {
    Usage {
        cpu_nanos: total(containers, Figure::CpuNanos).unwrap_or_default(),
        memory_bytes: total(containers, Figure::WorkingSetBytes).unwrap_or_default(),
    }
}

/// The sum of a figure over these containers; `None` if one of them lacks it.
pub(super) fn total(containers: &[ContainerStats], figure: Figure) -> Option<u64> {
    let numbers = containers.iter();
    numbers.map(|one| one.counters.figures.get(&figure)).sum()
}
