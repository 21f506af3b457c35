//! Reads a cgroup's CPU and memory usage from the kernel's files. Asking Docker for these statistics would take a
//! second for each container.

use std::fs;
use std::path::Path;

use kagero_agent::Usage;

/// Reads the usage from cgroup v1, which has separate directories for CPU and memory.
pub(super) fn read_v1(cpu_dir: &Path, memory_dir: &Path) -> Option<Usage> {
    let nanos = fs::read_to_string(cpu_dir.join("cpuacct.usage")).ok()?;
    Some(Usage {
        cpu_nanos: nanos.trim().parse().ok()?,
        memory_bytes: working_set(memory_dir, "memory.usage_in_bytes", "total_inactive_file")?,
    })
}

/// Reads the usage from cgroup v2.
pub(super) fn read_v2(cgroup_dir: &Path) -> Option<Usage> {
    let stat = fs::read_to_string(cgroup_dir.join("cpu.stat")).ok()?;
    Some(Usage {
        cpu_nanos: parse_field(&stat, "usage_usec")? * 1_000,
        memory_bytes: working_set(cgroup_dir, "memory.current", "inactive_file")?,
    })
}

/// The working set: memory in use without inactive file cache, as the kubelet calculates it.
fn working_set(dir: &Path, usage_file: &str, inactive_field: &str) -> Option<u64> {
    let used = fs::read_to_string(dir.join(usage_file)).ok()?;
    let used: u64 = used.trim().parse().ok()?;
    let stat = fs::read_to_string(dir.join("memory.stat")).ok()?;
    Some(used.saturating_sub(parse_field(&stat, inactive_field).unwrap_or(0)))
}

/// The number after `name` in a file with lines of the form `name number`.
pub(super) fn parse_field(text: &str, name: &str) -> Option<u64> {
    let mut lines = text.lines().filter_map(|line| line.split_once(' '));
    lines.find(|(key, _)| *key == name)?.1.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn working_set_excludes_the_inactive_file_cache() {
        let dir = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| fs::write(dir.path().join(name), text).unwrap();
        write("cpu.stat", "usage_usec 1500\nuser_usec 1\n");
        write("memory.current", "1000\n");
        write("memory.stat", "anon 1\ninactive_file 300\n");
        let usage = read_v2(dir.path()).unwrap();
        assert_eq!((usage.cpu_nanos, usage.memory_bytes), (1_500_000, 700));
        assert_eq!(read_v1(dir.path(), dir.path()), None);
    }
}
