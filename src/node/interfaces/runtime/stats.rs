//! [`Stats`]: what a runtime knows about the resources of its running containers, for the node's metrics.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use jiff::Timestamp;
use kagero_agent::{ContainerState, Inventory, PodRef, PodUsage};

/// One measurement of a node's containers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// The running containers.
    pub containers: Vec<ContainerStats>,
    /// The traffic of the machine's own network devices.
    pub interfaces: FiguresByDevice,
    /// The number of the machine's processors, if it is known.
    pub cpu_count: Option<u64>,
    /// When the machine started, if that is known.
    pub booted_at: Option<Timestamp>,
}

/// One measurement of a running container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContainerStats {
    /// Its pod.
    pub pod: PodRef,
    /// Its name in the pod.
    pub name: String,
    /// The runtime's id for it.
    pub id: String,
    /// The runtime's id for its sandbox.
    pub sandbox_id: String,
    /// The image's name, as written in the pod.
    pub image: String,
    /// When it started.
    pub started_at: Timestamp,
    /// What the kernel has counted for it.
    pub counters: Counters,
}

/// What the kernel has counted for a container. Whatever it does not count is absent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// The path of the container's cgroup; "" if it is not known.
    pub cgroup: String,
    /// CPU, memory and threads.
    pub figures: Figures,
    /// Reads and writes, by the path of the block device.
    pub disks: FiguresByDevice,
    /// Traffic, by the name of the network device. All containers of a pod have the same.
    pub interfaces: FiguresByDevice,
}

/// Numbers by their meaning.
pub type Figures = BTreeMap<Figure, u64>;
/// The figures of each disk or network device.
pub type FiguresByDevice = BTreeMap<String, Figures>;

/// The meaning of a number. Times and counts of events are totals since the start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Figure {
    /// All CPU time.
    CpuNanos,
    /// CPU time outside the kernel.
    CpuUserNanos,
    /// CPU time in the kernel.
    CpuSystemNanos,
    /// The CPU limit: the time that may be used in each period.
    CpuQuotaMicros,
    /// The length of a period.
    CpuPeriodMicros,
    /// The periods in which the container ran.
    CpuPeriods,
    /// The periods in which it reached its limit.
    CpuThrottledPeriods,
    /// The time for which the limit stopped it.
    CpuThrottledNanos,
    /// All memory, with the file cache.
    MemoryBytes,
    /// Memory without the inactive file cache.
    WorkingSetBytes,
    /// The file cache that the kernel frees first.
    InactiveFileBytes,
    /// Memory that belongs to no file.
    RssBytes,
    /// The file cache.
    CacheBytes,
    /// Memory that was swapped out.
    SwapBytes,
    /// The memory limit; 0 if there is none.
    MemoryLimitBytes,
    /// All page faults.
    PageFaults,
    /// The page faults that needed a disk.
    MajorPageFaults,
    /// The processes that were killed for lack of memory.
    OomKills,
    /// Processes and threads.
    Threads,
    /// Read operations on a disk.
    Reads,
    /// Write operations on a disk.
    Writes,
    /// Bytes read from a disk.
    ReadBytes,
    /// Bytes written to a disk.
    WrittenBytes,
    /// Bytes that a network device has received.
    ReceivedBytes,
    /// Packets that it has received.
    ReceivedPackets,
    /// Errors while it received.
    ReceiveErrors,
    /// Received packets that it has dropped.
    ReceiveDrops,
    /// Bytes that it has sent.
    SentBytes,
    /// Packets that it has sent.
    SentPackets,
    /// Errors while it sent.
    SendErrors,
    /// Packets that it has dropped instead of sending them.
    SendDrops,
}

impl Stats {
    /// The stats of a runtime that knows only the CPU time and the working set of its containers.
    pub fn from_usage(inventory: Inventory, usage: &[PodUsage]) -> Self {
        let by_uid: BTreeMap<_, _> = usage.iter().map(|pod| (&pod.uid, pod)).collect();
        let containers = inventory.containers.into_iter().filter_map(|record| {
            let ContainerState::Running { started_at } = record.state else {
                return None;
            };
            let usage = by_uid.get(&record.pod.uid)?.containers.get(&record.name)?;
            let figures = Figures::from([
                (Figure::CpuNanos, usage.cpu_nanos),
                (Figure::WorkingSetBytes, usage.memory_bytes),
            ]);
            Some(ContainerStats {
                pod: record.pod,
                name: record.name,
                id: record.id,
                sandbox_id: record.sandbox_id,
                image: record.image,
                started_at,
                counters: Counters {
                    figures,
                    ..Counters::default()
                },
            })
        });
        Self {
            containers: containers.collect(),
            ..Self::default()
        }
    }
}

/// The space and the inodes of a file system.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FileSystemStats {
    /// Its size.
    pub capacity_bytes: u64,
    /// What users other than root may still write.
    pub available_bytes: u64,
    /// What is in use.
    pub used_bytes: u64,
    /// The number of its inodes.
    pub inodes: u64,
    /// How many of them are free.
    pub free_inodes: u64,
}

impl FileSystemStats {
    /// Measures the file system that has `path`. Blocks for as long as a file server does not answer.
    pub fn read(path: &Path) -> io::Result<Self> {
        let system = rustix::fs::statvfs(path)?;
        let bytes = |blocks: u64| blocks.saturating_mul(system.f_frsize);
        Ok(Self {
            capacity_bytes: bytes(system.f_blocks),
            available_bytes: bytes(system.f_bavail),
            used_bytes: bytes(system.f_blocks.saturating_sub(system.f_bfree)),
            inodes: system.f_files,
            free_inodes: system.f_ffree,
        })
    }

    /// How many inodes are in use.
    pub fn used_inodes(&self) -> u64 {
        self.inodes.saturating_sub(self.free_inodes)
    }
}
