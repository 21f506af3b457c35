//! Reads everything that the node's metrics say about a container from the kernel's files, as cAdvisor does. Supports
//! cgroup v1 and v2. A figure that the kernel does not have is left out.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use jiff::Timestamp;
use kagero_containers::parse_field;
use kagero_interfaces::runtime::stats::{
    ContainerStats, Counters, Figure, Figures, FiguresByDevice, Stats,
};
use procfs::{CurrentSI, KernelStats};

use self::Field::{Key, Word};

/// Where a number is in a file.
#[derive(Clone, Copy)]
enum Field {
    /// It is the word with this index.
    Word(usize),
    /// It follows this word at the start of a line.
    Key(&'static str),
}

/// A figure, its file, its place in the file, and the factor that converts it to the figure's unit.
type Source = (Figure, &'static str, Field, u64);

const NANOS_PER_MICRO: u64 = 1_000;
/// Linux reports ticks of 10 ms on all architectures.
const NANOS_PER_TICK: u64 = 10_000_000;
/// cgroup v1 writes a number above this for "no limit".
const LIMIT_BYTES_MAX: u64 = 1 << 62;

/// A file is in the tree of the controller with which its name begins.
#[rustfmt::skip]
const V1_SOURCES: [Source; 18] = [
    (Figure::CpuNanos, "cpuacct.usage", Word(0), 1),
    (Figure::CpuUserNanos, "cpuacct.stat", Key("user"), NANOS_PER_TICK),
    (Figure::CpuSystemNanos, "cpuacct.stat", Key("system"), NANOS_PER_TICK),
    (Figure::CpuQuotaMicros, "cpu.cfs_quota_us", Word(0), 1),
    (Figure::CpuPeriodMicros, "cpu.cfs_period_us", Word(0), 1),
    (Figure::CpuPeriods, "cpu.stat", Key("nr_periods"), 1),
    (Figure::CpuThrottledPeriods, "cpu.stat", Key("nr_throttled"), 1),
    (Figure::CpuThrottledNanos, "cpu.stat", Key("throttled_time"), 1),
    (Figure::MemoryBytes, "memory.usage_in_bytes", Word(0), 1),
    (Figure::InactiveFileBytes, "memory.stat", Key("total_inactive_file"), 1),
    (Figure::RssBytes, "memory.stat", Key("total_rss"), 1),
    (Figure::CacheBytes, "memory.stat", Key("total_cache"), 1),
    (Figure::SwapBytes, "memory.stat", Key("total_swap"), 1),
    (Figure::MemoryLimitBytes, "memory.limit_in_bytes", Word(0), 1),
    (Figure::PageFaults, "memory.stat", Key("total_pgfault"), 1),
    (Figure::MajorPageFaults, "memory.stat", Key("total_pgmajfault"), 1),
    (Figure::OomKills, "memory.oom_control", Key("oom_kill"), 1),
    (Figure::Threads, "pids.current", Word(0), 1),
];

#[rustfmt::skip]
const V2_SOURCES: [Source; 18] = [
    (Figure::CpuNanos, "cpu.stat", Key("usage_usec"), NANOS_PER_MICRO),
    (Figure::CpuUserNanos, "cpu.stat", Key("user_usec"), NANOS_PER_MICRO),
    (Figure::CpuSystemNanos, "cpu.stat", Key("system_usec"), NANOS_PER_MICRO),
    (Figure::CpuQuotaMicros, "cpu.max", Word(0), 1),
    (Figure::CpuPeriodMicros, "cpu.max", Word(1), 1),
    (Figure::CpuPeriods, "cpu.stat", Key("nr_periods"), 1),
    (Figure::CpuThrottledPeriods, "cpu.stat", Key("nr_throttled"), 1),
    (Figure::CpuThrottledNanos, "cpu.stat", Key("throttled_usec"), NANOS_PER_MICRO),
    (Figure::MemoryBytes, "memory.current", Word(0), 1),
    (Figure::InactiveFileBytes, "memory.stat", Key("inactive_file"), 1),
    (Figure::RssBytes, "memory.stat", Key("anon"), 1),
    (Figure::CacheBytes, "memory.stat", Key("file"), 1),
    (Figure::SwapBytes, "memory.swap.current", Word(0), 1),
    (Figure::MemoryLimitBytes, "memory.max", Word(0), 1),
    (Figure::PageFaults, "memory.stat", Key("pgfault"), 1),
    (Figure::MajorPageFaults, "memory.stat", Key("pgmajfault"), 1),
    (Figure::OomKills, "memory.events", Key("oom_kill"), 1),
    (Figure::Threads, "pids.current", Word(0), 1),
];

/// The figures of a disk: the file and the name of each in cgroup v1, and its name in the `io.stat` of v2.
#[rustfmt::skip]
const DISK_SOURCES: [(Figure, &str, &str, &str); 4] = [
    (Figure::Reads, "blkio.throttle.io_serviced_recursive", "Read", "rios"),
    (Figure::Writes, "blkio.throttle.io_serviced_recursive", "Write", "wios"),
    (Figure::ReadBytes, "blkio.throttle.io_service_bytes_recursive", "Read", "rbytes"),
    (Figure::WrittenBytes, "blkio.throttle.io_service_bytes_recursive", "Write", "wbytes"),
];

/// The figures of a network device, and their columns in `/proc/net/dev`.
const INTERFACE_COLUMNS: [(Figure, usize); 8] = [
    (Figure::ReceivedBytes, 0),
    (Figure::ReceivedPackets, 1),
    (Figure::ReceiveErrors, 2),
    (Figure::ReceiveDrops, 3),
    (Figure::SentBytes, 8),
    (Figure::SentPackets, 9),
    (Figure::SendErrors, 10),
    (Figure::SendDrops, 11),
];

/// Loopback, and the host's ends of pods' devices and of their tunnels. Their traffic is counted elsewhere already.
const IGNORED_INTERFACES: [&str; 4] = ["lo", "kg", "veth", "docker"];

/// Adds what is known about the machine to the stats of its containers.
pub(super) fn with_machine(containers: Vec<ContainerStats>) -> Stats {
    let kernel = KernelStats::current().ok();
    Stats {
        containers,
        interfaces: interfaces_of("self"),
        cpu_count: kernel.as_ref().map(|kernel| kernel.cpu_time.len() as u64),
        booted_at: kernel.and_then(|kernel| Timestamp::from_second(kernel.btime as i64).ok()),
    }
}

/// Reads the counters of the cgroup with this path, such as `/kagero/web`; `None` if it does not exist. The network is
/// that of the process `pid`, or else that of any process in the cgroup.
pub(super) fn read(cgroup: &str, pid: Option<i32>) -> Option<Counters> {
    read_below(Path::new("/sys"), cgroup, pid)
}

fn read_below(sys: &Path, cgroup: &str, pid: Option<i32>) -> Option<Counters> {
    let root = sys.join("fs/cgroup");
    let mut files = CgroupFiles {
        is_v2: root.join("cgroup.controllers").exists(),
        root: &root,
        cgroup: cgroup.trim_start_matches('/'),
        texts: BTreeMap::new(),
    };
    let figures = files.figures()?;
    let pid = pid.or_else(|| {
        files
            .text("pids", "cgroup.procs")
            .lines()
            .next()?
            .parse()
            .ok()
    });
    let disks = files.disks().into_iter();
    Some(Counters {
        cgroup: cgroup.to_owned(),
        figures,
        disks: disks.map(|(id, one)| (disk_path(sys, &id), one)).collect(),
        interfaces: pid.map_or_else(BTreeMap::new, |pid| interfaces_of(&pid.to_string())),
    })
}

/// The files of one cgroup. Each is read once.
struct CgroupFiles<'a> {
    is_v2: bool,
    root: &'a Path,
    cgroup: &'a str,
    texts: BTreeMap<&'static str, String>,
}

impl CgroupFiles<'_> {
    /// The text of a file; "" if it does not exist. `controller` matters only for cgroup v1.
    fn text(&mut self, controller: &str, file: &'static str) -> &str {
        let tree = if self.is_v2 { "" } else { controller };
        let path = || self.root.join(tree).join(self.cgroup).join(file);
        let read = || fs::read_to_string(path()).unwrap_or_default();
        self.texts.entry(file).or_insert_with(read)
    }

    fn figures(&mut self) -> Option<Figures> {
        let sources = if self.is_v2 { V2_SOURCES } else { V1_SOURCES };
        let mut figures = Figures::new();
        for (figure, file, field, factor) in sources {
            let text = self.text(file.split('.').next().unwrap_or_default(), file);
            let number = match field {
                Word(index) => number_at(text, index),
                Key(key) => parse_field(text, key),
            };
            figures.extend(number.map(|number| (figure, number.saturating_mul(factor))));
        }
        let inactive = figures.get(&Figure::InactiveFileBytes).copied();
        let working_set = (figures.get(&Figure::MemoryBytes).copied())
            .map(|bytes| bytes.saturating_sub(inactive.unwrap_or_default()));
        figures.extend(working_set.map(|bytes| (Figure::WorkingSetBytes, bytes)));
        let limit = figures.entry(Figure::MemoryLimitBytes).or_default();
        if *limit > LIMIT_BYTES_MAX {
            *limit = 0;
        }
        // Without a limit these are all 0, and dashboards divide one by another.
        if !figures.contains_key(&Figure::CpuQuotaMicros) {
            figures.remove(&Figure::CpuPeriods);
            figures.remove(&Figure::CpuThrottledPeriods);
            figures.remove(&Figure::CpuThrottledNanos);
        }
        figures.contains_key(&Figure::CpuNanos).then_some(figures)
    }

    /// The figures by `MAJOR:MINOR`. A line is `8:0 Read 512` in cgroup v1, and `8:0 rbytes=512 wbytes=0 …` in v2.
    fn disks(&mut self) -> FiguresByDevice {
        let mut disks = FiguresByDevice::new();
        for (figure, v1_file, v1_name, v2_name) in DISK_SOURCES {
            let (file, name) = if self.is_v2 {
                ("io.stat", v2_name)
            } else {
                (v1_file, v1_name)
            };
            for line in self.text("blkio", file).lines() {
                let mut words = line.split([' ', '=']);
                let id = words.next().unwrap_or_default();
                let number = words.skip_while(|word| *word != name).nth(1);
                if let Some(number) = number.and_then(|number| number.parse().ok()) {
                    let disk = disks.entry(id.to_owned()).or_default();
                    disk.insert(figure, number);
                }
            }
        }
        disks
    }
}

fn number_at(text: &str, index: usize) -> Option<u64> {
    text.split_whitespace().nth(index)?.parse().ok()
}

/// The path, such as `/dev/sda`, of the block device `MAJOR:MINOR`. Dashboards select disks by it.
fn disk_path(sys: &Path, id: &str) -> String {
    let device = fs::read_link(sys.join("dev/block").join(id)).unwrap_or_default();
    let name = device.file_name().and_then(|name| name.to_str());
    name.map_or_else(|| format!("/dev/block/{id}"), |name| format!("/dev/{name}"))
}

fn interfaces_of(process: &str) -> FiguresByDevice {
    parse_interfaces(&fs::read_to_string(format!("/proc/{process}/net/dev")).unwrap_or_default())
}

fn parse_interfaces(text: &str) -> FiguresByDevice {
    let parse_line = |line: &str| {
        let (name, numbers) = line.trim_start().split_once(':')?;
        let is_ignored = IGNORED_INTERFACES.iter().any(|one| name.starts_with(one));
        let figures = INTERFACE_COLUMNS
            .iter()
            .filter_map(|(figure, column)| Some((*figure, number_at(numbers, *column)?)));
        (!is_ignored).then(|| (name.to_owned(), figures.collect()))
    };
    text.lines().filter_map(parse_line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads the cgroup `/web` from a `/sys` with these files in `fs/cgroup`.
    fn read_from(files: &[(&str, &str)]) -> Option<Counters> {
        let sys = tempfile::tempdir().unwrap();
        for (name, text) in files {
            let path = sys.path().join("fs/cgroup").join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        fs::create_dir_all(sys.path().join("dev/block")).unwrap();
        std::os::unix::fs::symlink("../../block/sda", sys.path().join("dev/block/8:0")).unwrap();
        read_below(sys.path(), "/web", None)
    }

    #[test]
    fn both_versions_of_cgroups_give_the_same_figures() {
        let v1 = read_from(&[
            ("cpuacct/web/cpuacct.usage", "30000000\n"),
            ("cpuacct/web/cpuacct.stat", "user 2\nsystem 1\n"),
            ("cpu/web/cpu.cfs_quota_us", "50000\n"),
            ("cpu/web/cpu.cfs_period_us", "100000\n"),
            (
                "cpu/web/cpu.stat",
                "nr_periods 9\nnr_throttled 4\nthrottled_time 7000\n",
            ),
            ("memory/web/memory.usage_in_bytes", "1000\n"),
            ("memory/web/memory.limit_in_bytes", "9223372036854771712\n"),
            (
                "memory/web/memory.stat",
                "rss 1\ntotal_rss 600\ntotal_cache 400\ntotal_inactive_file 300\n",
            ),
            (
                "blkio/web/blkio.throttle.io_serviced_recursive",
                "8:0 Read 1\n8:0 Write 2\n8:0 Total 3\nTotal 3\n",
            ),
            (
                "blkio/web/blkio.throttle.io_service_bytes_recursive",
                "8:0 Read 512\n8:0 Write 4096\n",
            ),
        ]);
        let v2 = read_from(&[
            ("cgroup.controllers", ""),
            (
                "web/cpu.stat",
                "usage_usec 30000\nuser_usec 20000\nsystem_usec 10000\nnr_periods 9\nnr_throttled 4\nthrottled_usec 7\n",
            ),
            ("web/cpu.max", "50000 100000\n"),
            ("web/memory.current", "1000\n"),
            ("web/memory.max", "max\n"),
            (
                "web/memory.stat",
                "anon 600\nfile_mapped 1\nfile 400\ninactive_file 300\n",
            ),
            (
                "web/io.stat",
                "8:0 rbytes=512 wbytes=4096 rios=1 wios=2 dbytes=0 dios=0\n",
            ),
        ]);
        assert_eq!(v1, v2);
        let Counters { figures, disks, .. } = v2.unwrap();
        assert_eq!(figures[&Figure::WorkingSetBytes], 700);
        assert_eq!(figures[&Figure::CpuThrottledNanos], 7_000);
        assert_eq!(figures[&Figure::MemoryLimitBytes], 0);
        assert_eq!(disks["/dev/sda"][&Figure::WrittenBytes], 4096);
        assert_eq!(read_from(&[]), None);
    }

    #[test]
    fn only_real_network_devices_count() {
        let text = "Inter-|   Receive\n face |bytes    packets\n    lo: 9 9 0 0 0 0 0 0 9 9 0 0 0 0 0 0\n  \
                    eth0:100 2 3 4 0 0 0 0 500 6 7 8 0 0 0 0\n  kgp1: 9 9 0 0 0 0 0 0 9 9 0 0 0 0 0 0\n";
        let interfaces = parse_interfaces(text);
        assert!(interfaces.keys().eq(["eth0"]));
        let numbers: Vec<u64> = interfaces["eth0"].values().copied().collect();
        assert_eq!(numbers, [100, 2, 3, 4, 500, 6, 7, 8]);
    }
}
