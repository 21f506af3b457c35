//! Reads this machine's capacity and a process's resource usage from /proc and from cgroups.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use kagero_interfaces::machine;
use kagero_resource::request::names;
use procfs::process::Process;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// How many files and connections a node should be allowed to open; the same number as in `deploy/kagero.service`.
/// The machine's maximum, which can be a billion, would be too high: pods of the process runtime inherit the limit,
/// and some programs close every possible file descriptor when they start.
const OPEN_FILES_LIMIT: u64 = 65_536;

/// The machine's total CPU and memory. The part that is reserved for the system is not subtracted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Capacity {
    /// In millicores: 1,000 is one CPU.
    pub cpu_millis: u64,
    /// In bytes.
    pub memory_bytes: u64,
}

impl Capacity {
    /// Reads the machine's capacity. If a cgroup that contains this process has a lower limit, that limit is used.
    pub fn read() -> anyhow::Result<Self> {
        // The standard library's count would round a cgroup's limit of 1.5 processors down.
        let processors = rustix::thread::sched_getaffinity(None).context("counting processors")?;
        let total_memory_bytes =
            machine::memory_total_bytes().context("reading the machine's memory")?;
        let mut capacity = Self {
            cpu_millis: u64::from(processors.count()) * 1_000,
            memory_bytes: total_memory_bytes,
        };
        let membership = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
        for directory in cgroups_and_ancestors(Path::new("/sys/fs/cgroup"), &membership) {
            capacity.apply_cgroup_limits(&directory);
        }
        Ok(capacity)
    }

    fn apply_cgroup_limits(&mut self, cgroup: &Path) {
        let read = |file: &str| fs::read_to_string(cgroup.join(file)).unwrap_or_default();
        let cpu_v1 = || {
            format!(
                "{} {}",
                read("cpu.cfs_quota_us").trim(),
                read("cpu.cfs_period_us")
            )
        };
        if let Some(millis) =
            parse_cpu_limit(&read("cpu.max")).or_else(|| parse_cpu_limit(&cpu_v1()))
        {
            self.cpu_millis = self.cpu_millis.min(millis);
        }
        for file in ["memory.max", "memory.limit_in_bytes"] {
            if let Ok(bytes) = read(file).trim().parse() {
                self.memory_bytes = self.memory_bytes.min(bytes);
            }
        }
    }
}

/// How many bytes this process may use: `memory`, or less if `ulimit -v` or `ulimit -d` sets a lower limit.
pub fn process_memory_bytes(memory: u64) -> u64 {
    let limits = [Resource::As, Resource::Data].map(|limit| getrlimit(limit).current);
    limits.into_iter().flatten().fold(memory, u64::min)
}

/// Raises this process's limit of open files. Shells and service managers set the limit to 1,024, because the system
/// call `select` cannot handle more. A node needs more, because each watch of an API client keeps a connection open.
pub fn raise_open_files_limit() {
    let limit = getrlimit(Resource::Nofile);
    let target = limit
        .maximum
        .unwrap_or(OPEN_FILES_LIMIT)
        .min(OPEN_FILES_LIMIT);
    if limit.current.is_none_or(|current| current >= target) {
        return;
    }
    let raised_limit = Rlimit {
        current: Some(target),
        maximum: limit.maximum,
    };
    if let Err(error) = setrlimit(Resource::Nofile, raised_limit) {
        tracing::warn!(%error, "cannot raise the limit of open files to {target}");
    }
}

/// The directories of a process's cgroups and of all their ancestors. Each line of `membership` is
/// `NUMBER:CONTROLLERS:/PATH`; that of cgroup v2 names no controllers.
fn cgroups_and_ancestors(root: &Path, membership: &str) -> Vec<PathBuf> {
    let lines = membership.lines();
    lines
        .filter_map(|line| line.split_once(':')?.1.split_once(":/"))
        .flat_map(|(tree, path)| {
            Path::new(path)
                .ancestors()
                .map(move |path| root.join(tree).join(path))
        })
        .collect()
}

/// Parses `cpu.max` into millicores. The file has a quota and a period in microseconds. Returns `None` if the quota is
/// `max`, which means no limit.
fn parse_cpu_limit(text: &str) -> Option<u64> {
    let (quota, period) = text.trim().split_once(' ')?;
    let (quota, period): (u64, u64) = (quota.parse().ok()?, period.parse().ok()?);
    quota.saturating_mul(1_000).checked_div(period)
}

/// The host's name, "" if it has none.
pub fn host_name() -> String {
    let name = fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    name.trim().to_lowercase()
}

/// Checks that the host's name can be used as the node's name.
pub fn node_name(host: &str) -> anyhow::Result<String> {
    if let Some(problem) = names::node_name_error(host) {
        bail!(
            "the host's name {host:?} cannot be the node's name: {problem}; set another one with --name"
        );
    }
    Ok(host.to_owned())
}

/// The id in `/etc/machine-id`, which stays the same when the machine restarts. If there is no such id, returns the
/// node's `name`.
pub fn machine_id(name: &str) -> String {
    let id = fs::read_to_string("/etc/machine-id").unwrap_or_default();
    match id.trim() {
        "" => name.to_owned(),
        id => id.to_owned(),
    }
}

/// An id that changes when the machine restarts; "" if the kernel provides none.
pub fn boot_id() -> String {
    let id = fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    id.trim().to_owned()
}

/// The resource usage of a process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ProcessUsage {
    /// Resident memory, in bytes.
    pub resident_bytes: u64,
    /// Bytes written to disks since the process started. See [`machine::disk_written_bytes`] for which writes count.
    pub disk_written_bytes: u64,
}

impl ProcessUsage {
    /// The usage of a process; `None` if it has ended or belongs to another user.
    pub fn of(pid: u32) -> Option<Self> {
        let process = Process::new(pid.try_into().ok()?).ok()?;
        // A zombie process uses no memory. Treat a zombie as a process that has ended.
        let resident_bytes = machine::resident_bytes(&process)
            .ok()
            .filter(|bytes| *bytes > 0)?;
        Some(Self {
            resident_bytes,
            disk_written_bytes: machine::disk_written_bytes(&process).ok()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_machine_has_a_capacity() {
        let capacity = Capacity::read().unwrap();
        assert!(capacity.cpu_millis > 0);
        assert!(capacity.memory_bytes > 1 << 20);
    }

    #[test]
    fn cgroup_limits_lower_the_capacity_and_never_raise_it() {
        let directory = tempfile::tempdir().unwrap();
        let mut capacity = Capacity {
            cpu_millis: 2_000,
            memory_bytes: 1 << 30,
        };
        fs::write(directory.path().join("cpu.max"), "150000 100000\n").unwrap();
        fs::write(directory.path().join("memory.max"), "536870912\n").unwrap();
        capacity.apply_cgroup_limits(directory.path());
        let lowered_capacity = Capacity {
            cpu_millis: 1_500,
            memory_bytes: 1 << 29,
        };
        assert_eq!(capacity, lowered_capacity);
        fs::write(directory.path().join("cpu.max"), "max 100000\n").unwrap();
        fs::write(directory.path().join("memory.max"), "max\n").unwrap();
        capacity.apply_cgroup_limits(directory.path());
        assert_eq!(capacity, lowered_capacity);
    }

    #[test]
    fn the_limits_of_cgroup_v1_and_of_its_ancestors_count() {
        let root = tempfile::tempdir().unwrap();
        for (file, text) in [
            ("cpu,cpuacct/cpu.cfs_quota_us", "150000\n"),
            ("cpu,cpuacct/cpu.cfs_period_us", "100000\n"),
            ("cpu,cpuacct/a/cpu.cfs_quota_us", "-1\n"),
            ("memory/b/memory.limit_in_bytes", "4096\n"),
        ] {
            let file = root.path().join(file);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, text).unwrap();
        }
        let mut capacity = Capacity {
            cpu_millis: 2_000,
            memory_bytes: 1 << 30,
        };
        for cgroup in cgroups_and_ancestors(root.path(), "2:memory:/b\n1:cpu,cpuacct:/a\n0::/\n") {
            capacity.apply_cgroup_limits(&cgroup);
        }
        assert_eq!((capacity.cpu_millis, capacity.memory_bytes), (1_500, 4_096));
    }

    #[test]
    fn this_process_uses_memory() {
        let usage = ProcessUsage::of(std::process::id()).unwrap();
        assert!(usage.resident_bytes > 1 << 16);
        assert_eq!(ProcessUsage::of(u32::MAX), None);
    }

    #[test]
    fn the_host_name_is_used_as_node_name_only_if_it_is_valid() {
        assert_eq!(node_name("pi.lan").unwrap(), "pi.lan");
        for host in ["my_server", "", "-a", &"a".repeat(64)] {
            let error = node_name(host).unwrap_err().to_string();
            assert!(error.contains(host) && error.contains("--name"), "{error}");
        }
    }
}
