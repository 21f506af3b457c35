//! Exports metrics of the machine and of this process, read from /proc. The simulator exports none.
//!
//! No metric is cached: /proc is read at each scrape. The container runtime, not this module, measures the resource
//! usage of pods.

use std::collections::BTreeMap;
use std::sync::{LazyLock, Once};

use kagero_agent::{Resource as NodeResource, Supply, Usage};
#[cfg(any(test, feature = "testing"))]
pub use kagero_transport::machine::FakeMachine;
pub use kagero_transport::machine::Machine;
use procfs::process::Process;
use procfs::{
    CpuTime, Current, CurrentSI, KernelStats, LoadAverage, Meminfo, ProcError, ProcResult,
    WithCurrentSystemInfo,
};
use prometheus::core::{Collector, Desc, Describer};
use prometheus::proto::{Counter, Gauge, LabelPair, Metric, MetricFamily, MetricType};
use prometheus::{Opts, Registry};
use rustix::process::{Resource, getrlimit};

use super::event_loop;

/// Whether the kernel has at least this version.
pub fn kernel_at_least(major: u32, minor: u32) -> bool {
    let system = rustix::system::uname();
    let release = system.release().to_string_lossy().into_owned();
    let mut numbers = release.split(|c: char| !c.is_ascii_digit()).map(str::parse);
    let mut next_number = || numbers.next().and_then(Result::ok).unwrap_or(0);
    (next_number(), next_number()) >= (major, minor)
}

/// This Linux machine and this process, read from /proc.
#[derive(Clone, Copy, Debug, Default)]
pub struct ThisMachine;

impl Machine for ThisMachine {
    fn register(&self, registry: &Registry) -> Result<(), prometheus::Error> {
        for source in METRIC_SOURCES {
            registry.register(Box::new(SourceCollector::new(source)?))?;
        }
        Ok(())
    }

    fn resident_bytes(&self) -> Option<u64> {
        // A busy lane asks a hundred times a second, and this file is the cheapest to make.
        let sizes: procfs::process::StatM = procfs::FromRead::from_file("/proc/self/statm").ok()?;
        Some(sizes.resident * procfs::page_size())
    }

    fn set_nearly_short(&self, is_nearly_short: bool) {
        crate::allocator::release_at_once(is_nearly_short);
    }

    fn usage(&self) -> Option<Usage> {
        let busy_seconds = ticks_to_seconds(busy_ticks(&KernelStats::current().ok()?.total));
        let memory = Meminfo::current().ok()?;
        Some(Usage {
            cpu_nanos: (busy_seconds * 1e9) as u64,
            memory_bytes: memory.mem_total.saturating_sub(memory.mem_available?),
        })
    }

    fn resource_amounts(&self) -> BTreeMap<NodeResource, Supply> {
        let memory = Meminfo::current().ok().and_then(|memory| {
            Some(Supply {
                available: memory.mem_available?,
                capacity: memory.mem_total,
            })
        });
        let pids = || {
            let capacity = pids_max()?;
            // Despite its name, `max` is the number of processes and threads that exist now.
            let used = u64::from(LoadAverage::current().ok()?.max);
            let available = u64::saturating_sub(capacity, used);
            Some(Supply {
                available,
                capacity,
            })
        };
        let amounts = [(NodeResource::Memory, memory), (NodeResource::Pids, pids())];
        let known_amounts = amounts
            .into_iter()
            .filter_map(|(resource, supply)| Some((resource, supply?)));
        known_amounts.collect()
    }

    fn open_files_max(&self) -> Option<u64> {
        getrlimit(Resource::Nofile).current
    }

    fn measure_event_loop_lag(&self, registry: &Registry) -> Result<(), prometheus::Error> {
        event_loop::measure(registry)
    }
}

/// Exports nothing. For the simulator: /proc describes the simulator's process, not the simulated machine.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoMachine;

impl Machine for NoMachine {
    fn register(&self, _: &Registry) -> Result<(), prometheus::Error> {
        Ok(())
    }

    fn measure_event_loop_lag(&self, _: &Registry) -> Result<(), prometheus::Error> {
        Ok(())
    }
}

/// A process's resident memory in bytes.
pub fn resident_bytes(process: &Process) -> ProcResult<u64> {
    Ok(process.stat()?.rss_bytes().get())
}

/// Bytes that a process has written to disks since it started (`write_bytes` in `/proc/<pid>/io`, see proc(5)). The
/// kernel counts the pages that the process has modified in files on disk. Writes to a tmpfs, a pipe or a socket do not
/// count. Fails for another user's process.
pub fn disk_written_bytes(process: &Process) -> ProcResult<u64> {
    Ok(process.io()?.write_bytes)
}

/// The machine's memory in bytes.
pub fn memory_total_bytes() -> ProcResult<u64> {
    Ok(Meminfo::current()?.mem_total)
}

/// The most processes and threads that this machine can have: the lower of the kernel's two limits.
pub fn pids_max() -> Option<u64> {
    ["pid_max", "threads-max"]
        .into_iter()
        .filter_map(kernel_setting)
        .min()
}

fn kernel_setting(name: &str) -> Option<u64> {
    let text = std::fs::read_to_string(format!("/proc/sys/kernel/{name}")).ok()?;
    text.trim().parse().ok()
}

/// A metric family, and the function that reads it.
#[derive(Clone, Copy)]
struct MetricSource {
    name: &'static str,
    help: &'static str,
    kind: MetricType,
    /// The name of the label that distinguishes its samples.
    label: Option<&'static str>,
    read: fn() -> ProcResult<Vec<Sample>>,
}

/// A pair of the label's value and the metric's value. The label's value is "" if the metric has no label.
type Sample = (&'static str, f64);

/// The `process_` metrics have the names and meanings that all Prometheus clients use
/// (<https://prometheus.io/docs/instrumenting/writing_clientlibs/#process-metrics>).
const METRIC_SOURCES: [MetricSource; 7] = [
    MetricSource {
        name: "process_cpu_seconds_total",
        help: "User and system CPU time this process has used, in seconds",
        kind: MetricType::COUNTER,
        label: None,
        read: process_cpu,
    },
    MetricSource {
        name: "process_resident_memory_bytes",
        help: "Resident memory of this process",
        kind: MetricType::GAUGE,
        label: None,
        read: || Ok(vec![("", resident_bytes(&Process::myself()?)? as f64)]),
    },
    MetricSource {
        name: "process_open_fds",
        help: "Open file descriptors of this process",
        kind: MetricType::GAUGE,
        label: None,
        read: || Ok(vec![("", Process::myself()?.fd_count()? as f64)]),
    },
    MetricSource {
        name: "process_start_time_seconds",
        help: "When this process started, in seconds since the Unix epoch",
        kind: MetricType::GAUGE,
        label: None,
        read: process_start,
    },
    MetricSource {
        name: "kagero_disk_written_bytes_total",
        help: "Bytes this process made the kernel write towards a disk (write_bytes of /proc/self/io: pages dirtied in \
               files of a real file system; not tmpfs, pipes or sockets, and not what containers write)",
        kind: MetricType::COUNTER,
        label: None,
        read: || Ok(vec![("", disk_written_bytes(&Process::myself()?)? as f64)]),
    },
    MetricSource {
        name: "kagero_node_cpu_seconds_total",
        help: "CPU time that the machine was busy, in seconds, summed over all CPUs (/proc/stat without idle, iowait and steal)",
        kind: MetricType::COUNTER,
        label: None,
        read: || {
            Ok(vec![(
                "",
                ticks_to_seconds(busy_ticks(&KernelStats::current()?.total)),
            )])
        },
    },
    MetricSource {
        name: "kagero_node_memory_bytes",
        help: "The machine's memory: total, and used (without memory that the kernel can free at once)",
        kind: MetricType::GAUGE,
        label: Some("kind"),
        read: || node_memory(&Meminfo::current()?),
    },
];

fn process_cpu() -> ProcResult<Vec<Sample>> {
    let stat = Process::myself()?.stat()?;
    Ok(vec![("", ticks_to_seconds(stat.utime + stat.stime))])
}

fn process_start() -> ProcResult<Vec<Sample>> {
    let since_boot = ticks_to_seconds(Process::myself()?.stat()?.starttime);
    Ok(vec![("", procfs::boot_time_secs()? as f64 + since_boot)])
}

/// CPU time spent working, in ticks. `guest` time is not added, because `user` already includes it. `steal` time is not
/// added, because other virtual machines used it.
fn busy_ticks(time: &CpuTime) -> u64 {
    let interrupts = time.irq.unwrap_or(0) + time.softirq.unwrap_or(0);
    time.user + time.nice + time.system + interrupts
}

fn node_memory(memory: &Meminfo) -> ProcResult<Vec<Sample>> {
    let missing = || ProcError::Other("no MemAvailable in /proc/meminfo".to_owned());
    let available = memory.mem_available.ok_or_else(missing)?;
    let used = memory.mem_total.saturating_sub(available);
    Ok(vec![
        ("total", memory.mem_total as f64),
        ("used", used as f64),
    ])
}

fn ticks_to_seconds(ticks: u64) -> f64 {
    ticks as f64 / procfs::ticks_per_second() as f64
}

/// Exports one [`MetricSource`] to a registry. If the source cannot be read, the scrape omits the metric, and a warning is
/// logged once.
struct SourceCollector {
    source: MetricSource,
    desc: Desc,
    warn_once: Once,
}

impl SourceCollector {
    fn new(source: MetricSource) -> Result<Self, prometheus::Error> {
        let mut opts = Opts::new(source.name, source.help);
        opts.variable_labels.extend(source.label.map(str::to_owned));
        Ok(Self {
            source,
            desc: opts.describe()?,
            warn_once: Once::new(),
        })
    }

    fn metric(&self, (label_value, value): Sample) -> Metric {
        let label = self.source.label.map(|name| {
            let mut label = LabelPair::default();
            label.set_name(name.to_owned());
            label.set_value(label_value.to_owned());
            label
        });
        let mut metric = Metric::from_label(label.into_iter().collect());
        if self.source.kind == MetricType::COUNTER {
            let mut counter = Counter::default();
            counter.set_value(value);
            metric.set_counter(counter);
        } else {
            let mut gauge = Gauge::default();
            gauge.set_value(value);
            metric.set_gauge(gauge);
        }
        metric
    }
}

impl Collector for SourceCollector {
    fn desc(&self) -> Vec<&Desc> {
        vec![&self.desc]
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let samples = match (self.source.read)() {
            Ok(samples) => samples,
            Err(error) => {
                self.warn_once.call_once(
                    || tracing::warn!(metric = self.source.name, %error, "cannot read a metric"),
                );
                return Vec::new();
            }
        };
        let mut family = MetricFamily::default();
        family.set_name(self.source.name.to_owned());
        family.set_help(self.source.help.to_owned());
        family.set_field_type(self.source.kind);
        family.set_metric(
            samples
                .into_iter()
                .map(|sample| self.metric(sample))
                .collect(),
        );
        vec![family]
    }
}

/// `PRETTY_NAME` of os-release(5). The file is read only once, because the node reports this name each time the leader
/// polls the node.
pub fn os_image() -> &'static str {
    static NAME: LazyLock<String> = LazyLock::new(|| {
        let text = std::fs::read_to_string("/etc/os-release").unwrap_or_default();
        let name = text
            .lines()
            .find_map(|line| line.strip_prefix("PRETTY_NAME="));
        name.unwrap_or("Linux").trim_matches('"').to_owned()
    });
    NAME.as_str()
}

#[cfg(test)]
mod tests {
    use std::fs::File;

    use procfs::{FromBufRead, FromBufReadSI};
    use prometheus::TextEncoder;

    use super::*;
    use crate::clock::{Clock, SystemClock};

    /// The value of a series in a registry's text output, for example `process_open_fds` or `name{kind="used"}`.
    fn value(registry: &Registry, series: &str) -> Option<f64> {
        let text = TextEncoder::new()
            .encode_to_string(&registry.gather())
            .unwrap();
        let line = text
            .lines()
            .find_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
        line.map(|value| value.parse().unwrap())
    }

    fn machine_registry() -> Registry {
        let registry = Registry::new();
        ThisMachine.register(&registry).unwrap();
        registry
    }

    #[test]
    fn every_registry_gets_all_metrics() {
        for registry in [machine_registry(), machine_registry()] {
            let names: Vec<_> = registry
                .gather()
                .iter()
                .map(|family| family.name().to_owned())
                .collect();
            let mut expected: Vec<_> = METRIC_SOURCES.iter().map(|source| source.name).collect();
            expected.sort_unstable();
            assert_eq!(names, expected);
            assert!(
                ThisMachine.register(&registry).is_err(),
                "a second registration should fail"
            );
        }
    }

    #[test]
    fn metrics_are_plausible() {
        let registry = machine_registry();
        let value = |series| value(&registry, series).unwrap();
        assert!(value("process_resident_memory_bytes") > f64::from(1 << 16));
        let (total, used) = (
            value("kagero_node_memory_bytes{kind=\"total\"}"),
            value("kagero_node_memory_bytes{kind=\"used\"}"),
        );
        assert!(0.0 < used && used < total, "{used} of {total}");
        assert!(value("kagero_node_cpu_seconds_total") >= value("process_cpu_seconds_total"));
        let age =
            SystemClock::new().wall_time().as_second() as f64 - value("process_start_time_seconds");
        assert!((-2.0..3_600.0).contains(&age), "the test began {age} s ago");
    }

    #[test]
    fn metrics_are_read_at_each_scrape() {
        let registry = machine_registry();
        let before = value(&registry, "process_open_fds").unwrap();
        let files: Vec<_> = (0..50)
            .map(|_| File::open("/proc/self/stat").unwrap())
            .collect();
        let after = value(&registry, "process_open_fds").unwrap();
        drop(files);
        // Tests that run in parallel also open and close some files.
        assert!(after >= before + 30.0, "{before} → {after}");
    }

    #[test]
    fn the_pid_capacity_is_within_both_kernel_limits() {
        let capacity = ThisMachine.resource_amounts()[&NodeResource::Pids].capacity;
        for name in ["pid_max", "threads-max"] {
            assert!(capacity <= kernel_setting(name).unwrap(), "{name}");
        }
    }

    #[test]
    fn the_name_of_the_operating_system_is_read_once() {
        assert!(std::ptr::eq(os_image(), os_image()));
    }

    #[test]
    fn a_simulated_machine_exports_nothing() {
        let registry = Registry::new();
        NoMachine.register(&registry).unwrap();
        assert!(registry.gather().is_empty());
    }

    #[test]
    fn busy_time_excludes_idle_and_stolen_time() {
        let text = "cpu  1 20 300 4000 50000 600000 7000000 80000000 1 20\n\
                    cpu0 1 20 300 4000 50000 600000 7000000 80000000 1 20\n\
                    ctxt 1\nbtime 2\nprocesses 3\n";
        let stats =
            KernelStats::from_buf_read(text.as_bytes(), procfs::current_system_info()).unwrap();
        assert_eq!(busy_ticks(&stats.total), 7_600_321);
    }

    #[test]
    fn an_unreadable_metric_is_omitted_and_the_others_are_exported() {
        let meminfo_text = "MemTotal: 1000 kB\nMemFree: 10 kB\nBuffers: 0 kB\nCached: 0 kB\nSwapCached: 0 kB\nActive: 0 kB\n\
                       Inactive: 0 kB\nSwapTotal: 0 kB\nSwapFree: 0 kB\nDirty: 0 kB\nWriteback: 0 kB\nMapped: 0 kB\n\
                       Slab: 0 kB\nCommitted_AS: 0 kB\nVmallocTotal: 0 kB\nVmallocUsed: 0 kB\nVmallocChunk: 0 kB\n";
        let memory = Meminfo::from_buf_read(meminfo_text.as_bytes()).unwrap();
        assert!(node_memory(&memory).is_err());

        let registry = machine_registry();
        let broken = MetricSource {
            name: "broken",
            read: || Err(ProcError::Other("a simulated read error".to_owned())),
            ..METRIC_SOURCES[0]
        };
        registry
            .register(Box::new(SourceCollector::new(broken).unwrap()))
            .unwrap();
        assert_eq!(value(&registry, "broken"), None);
        assert!(value(&registry, "process_open_fds").is_some());
    }
}
