//! A container's cgroup: its limits, its resource usage and its OOM kills. Supports cgroup v1, v2 and the hybrid layout
//! (v1 with an empty v2 tree beside it).
//!
//! The cgroups are directly below the root of the hierarchy (`/kagero/NODE/…`), not below the systemd service of the
//! *agent* (the node's process). So the service needs no `Delegate=yes`, and containers keep running when systemd stops
//! the service.
//!
//! In cgroup v2, a cgroup that has processes cannot enable controllers for its children. For that reason, the keeper
//! (the parent process of all containers) does not run in the containers' parent cgroup, but in a leaf cgroup
//! ([`KEEPER_CGROUP`]).

pub(crate) mod controllers;
pub(crate) mod nested;

use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use crate::error::{Context, Error};
use crate::oci::Resources;
use crate::{config, description, devices};

/// The mount point of the cgroup file system.
const CGROUP_ROOT: &str = "/sys/fs/cgroup";
/// The cgroup v1 controllers in which a container gets a cgroup.
const CONTROLLERS: [&str; 5] = ["cpu", "cpuacct", "memory", "pids", "devices"];
/// The cgroup v2 controllers that a container needs.
const CONTROLLERS_V2: [&str; 3] = ["cpu", "memory", "pids"];
/// The controller that counts disk I/O, in cgroup v1 and in v2. It sets no limit, so containers also start without it.
const IO_CONTROLLER_V1: &str = "blkio";
const IO_CONTROLLER_V2: &str = "io";
/// How long a cgroup may stay busy after its last process has ended. The kernel first notifies the parent of an ended
/// process, and removes the process from the cgroup a moment later.
const BUSY_TIMEOUT: Duration = Duration::from_secs(2);
const BUSY_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// The resource usage of a container.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// The total CPU time used, in nanoseconds.
    pub cpu_nanos: u64,
    /// Memory in bytes, without the reclaimable file cache (the kubelet's working set).
    pub memory_bytes: u64,
    /// The number of processes and threads; 0 without the controller `pids`.
    pub pids: u64,
}

/// Sets shared limits for all processes in the cgroup at `path` (such as `/kagero`) and in its descendants. Creates the
/// cgroup if it is missing. Limits that are `None` stay unchanged.
///
/// If a limit cannot be set, e.g. because the kernel lacks its controller, the other limits are still set, and the
/// first error is returned.
pub fn limit_cgroup(path: &str, limits: &description::Resources) -> Result<(), Error> {
    let allow_all_devices = true;
    let limits = config::oci_resources(limits, allow_all_devices);
    let cpu = limits.cpu.map(|cpu| Resources {
        cpu: Some(cpu),
        ..Resources::default()
    });
    let memory = limits.memory.map(|memory| Resources {
        memory: Some(memory),
        ..Resources::default()
    });
    let pids = limits.pids.map(|pids| Resources {
        pids: Some(pids),
        ..Resources::default()
    });
    let mut result = Ok(());
    for (controller, limit) in [("cpu", cpu), ("memory", memory), ("pids", pids)] {
        let Some(limit) = limit else { continue };
        let limit_result = create_with_controller(path, controller)
            .map_err(controllers::explain)
            .and_then(|()| Cgroup::at(path).set_limits(&limit))
            .context(|| format!("cannot use the {controller} controller for the cgroup {path}"));
        result = result.and(limit_result);
    }
    result
}

/// Creates a cgroup with one controller. Succeeds even if the kernel lacks the other controllers.
fn create_with_controller(path: &str, controller: &str) -> io::Result<()> {
    if let Cgroup::V2(cgroup_dir) = Cgroup::at(path) {
        make_directory(&cgroup_dir)?;
        return enable_controllers(&cgroup_dir, &[controller]);
    }
    let tree = Path::new(CGROUP_ROOT).join(controller);
    // In cgroup v1, each controller has its own mounted directory tree. If the tree is not mounted, the limits would be
    // written to ordinary files and have no effect.
    if !tree.join("cgroup.procs").exists() {
        return Err(io::Error::other("it is not mounted"));
    }
    make_directory(&tree.join(path.trim_start_matches('/')))
}

/// The directories of a cgroup. They need not exist yet.
#[derive(Clone, Debug)]
pub enum Cgroup {
    /// A directory in each controller's tree, in the order of `CONTROLLERS`, and then in that of `IO_CONTROLLER_V1`.
    V1([PathBuf; 6]),
    /// One directory.
    V2(PathBuf),
}

/// Writes a value to a cgroup's file. An error names the file and the value.
fn write(file: PathBuf, value: &str) -> io::Result<()> {
    fs::write(&file, value).map_err(|error| {
        io::Error::new(
            error.kind(),
            format!("{} = {value}: {error}", file.display()),
        )
    })
}

/// Creates the directory of a cgroup and its missing parents. Every user may read them, whatever the node's umask is: a
/// JVM that cannot read its limits sizes itself for the whole machine.
fn make_directory(path: &Path) -> io::Result<()> {
    let missing: Vec<&Path> = path.ancestors().take_while(|one| !one.exists()).collect();
    fs::create_dir_all(path)?;
    let mut created = missing.into_iter();
    created.try_for_each(|one| fs::set_permissions(one, fs::Permissions::from_mode(0o755)))
}

/// Like [`write()`], but does nothing if the kernel has no such file.
fn write_if_present(file: PathBuf, value: &str) -> io::Result<()> {
    if file.exists() {
        write(file, value)?;
    }
    Ok(())
}

/// Whether this machine has only cgroup v2.
pub(crate) fn is_v2() -> bool {
    Path::new(CGROUP_ROOT).join("cgroup.controllers").exists()
}

/// The number after `name` in a file of `name number` lines.
pub fn parse_field(text: &str, name: &str) -> Option<u64> {
    let mut lines = text.lines().filter_map(|line| line.split_once(' '));
    lines.find(|(key, _)| *key == name)?.1.trim().parse().ok()
}

fn read_number(file: &Path) -> Option<u64> {
    fs::read_to_string(file).ok()?.trim().parse().ok()
}

/// The memory in use without inactive file cache, as the kubelet calculates it.
fn working_set(dir: &Path, usage_file: &str, inactive_field: &str) -> Option<u64> {
    let stat = fs::read_to_string(dir.join("memory.stat")).ok()?;
    let inactive_bytes = parse_field(&stat, inactive_field).unwrap_or(0);
    Some(read_number(&dir.join(usage_file))?.saturating_sub(inactive_bytes))
}

impl Cgroup {
    /// The cgroup at `path`. The path starts at the root of the hierarchy, e.g. `/kagero/web`.
    pub fn at(path: &str) -> Self {
        let path = path.trim_start_matches('/');
        let root = Path::new(CGROUP_ROOT);
        if is_v2() {
            return Self::V2(root.join(path));
        }
        Self::V1(std::array::from_fn(|index| {
            let controller = CONTROLLERS.get(index).unwrap_or(&IO_CONTROLLER_V1);
            root.join(controller).join(path)
        }))
    }

    fn directories(&self) -> &[PathBuf] {
        match self {
            Self::V1(directories) => directories,
            Self::V2(directory) => std::slice::from_ref(directory),
        }
    }

    /// Creates the cgroup with these limits, or updates the limits if the cgroup exists.
    pub(crate) fn create(&self, limits: &Resources) -> io::Result<()> {
        let root = Path::new(CGROUP_ROOT);
        match self {
            Self::V1([required @ .., io_dir]) => {
                required.iter().try_for_each(|path| make_directory(path))?;
                if root.join(IO_CONTROLLER_V1).join("cgroup.procs").exists() {
                    make_directory(io_dir)?;
                }
            }
            Self::V2(cgroup_dir) => {
                make_directory(cgroup_dir)?;
                let available = fs::read_to_string(root.join("cgroup.controllers"))?;
                let mut controllers = CONTROLLERS_V2.to_vec();
                let mut names = available.split_whitespace();
                controllers.extend(names.find(|name| *name == IO_CONTROLLER_V2));
                enable_controllers(cgroup_dir, &controllers)?;
            }
        }
        self.set_limits(limits)
    }

    /// Creates the cgroup of one container.
    pub(crate) fn create_for_container(&self, limits: &Resources) -> io::Result<()> {
        self.create(limits).map_err(controllers::explain)?;
        self.set_memory_policy(limits)
    }

    /// Changes the limits of one container. Limits that are `None` stay unchanged.
    pub(crate) fn resize_container(&self, limits: &Resources) -> io::Result<()> {
        if let (Self::V1([_, _, memory, ..]), Some(_)) = (self, limits.memory) {
            // The kernel refuses a memory limit above the limit for memory and swap together.
            write_if_present(memory.join("memory.memsw.limit_in_bytes"), "-1")?;
        }
        self.set_limits(limits)?;
        self.set_memory_policy(limits)
    }

    /// Does what the kubelet does by default. A container cannot use swap; with cgroup v1, that needs a memory limit.
    /// With cgroup v2, the OOM killer ends all its processes together, so that it does not go on without some of them.
    fn set_memory_policy(&self, limits: &Resources) -> io::Result<()> {
        match (self, limits.memory) {
            (Self::V1([_, _, memory, ..]), Some(limit)) => write_if_present(
                memory.join("memory.memsw.limit_in_bytes"),
                &limit.limit.to_string(),
            ),
            (Self::V1(_), None) => Ok(()),
            (Self::V2(cgroup_dir), _) => {
                write_if_present(cgroup_dir.join("memory.swap.max"), "0")?;
                write(cgroup_dir.join("memory.oom.group"), "1")
            }
        }
    }

    /// Sets the cgroup's limits. Limits that are `None` stay unchanged.
    pub(crate) fn set_limits(&self, limits: &Resources) -> io::Result<()> {
        let restricts_devices = limits.devices.iter().any(|rule| !rule.allow);
        match self {
            Self::V1([cpu, _, memory, pids, devices, _]) => {
                if let Some(limit) = limits.cpu {
                    write(cpu.join("cpu.shares"), &limit.shares.to_string())?;
                    if let (Some(quota), Some(period)) = (limit.quota, limit.period) {
                        write(cpu.join("cpu.cfs_period_us"), &period.to_string())?;
                        write(cpu.join("cpu.cfs_quota_us"), &quota.to_string())?;
                    }
                }
                if let Some(limit) = limits.memory {
                    write(
                        memory.join("memory.limit_in_bytes"),
                        &limit.limit.to_string(),
                    )?;
                }
                if let Some(limit) = limits.pids {
                    write(pids.join("pids.max"), &limit.limit.to_string())?;
                }
                if restricts_devices {
                    devices::limit_v1(devices, &limits.devices)?;
                }
            }
            Self::V2(cgroup_dir) => {
                for (file, value) in v2_settings(limits) {
                    write(cgroup_dir.join(file), &value)?;
                }
                if restricts_devices {
                    devices::limit_v2(cgroup_dir, &limits.devices)?;
                }
            }
        }
        Ok(())
    }

    /// Sets those limits of an existing cgroup that are not `None`, and leaves its devices alone.
    pub fn limit(&self, limits: &description::Resources) -> io::Result<()> {
        let allow_all_devices = true;
        self.set_limits(&config::oci_resources(limits, allow_all_devices))
    }

    /// Moves the calling process into the cgroup. In `cgroup.procs`, the pid 0 stands for the writing process.
    pub(crate) fn enter(&self) -> io::Result<()> {
        match self {
            Self::V1([required @ .., io_dir]) => {
                for directory in required {
                    write(directory.join("cgroup.procs"), "0")?;
                }
                write_if_present(io_dir.join("cgroup.procs"), "0")
            }
            Self::V2(cgroup_dir) => match write(cgroup_dir.join("cgroup.procs"), "0") {
                // The container has made cgroups of its own.
                Err(error) if error.kind() == io::ErrorKind::ResourceBusy => enter_leaf(cgroup_dir),
                entered => entered,
            },
        }
    }

    /// Returns the cgroup's resource usage; `None` if the cgroup no longer exists.
    pub fn usage(&self) -> Option<Usage> {
        let (cpu_nanos, memory_bytes, pids_dir) = match self {
            Self::V1([_, cpuacct, memory, pids, ..]) => {
                let bytes = working_set(memory, "memory.usage_in_bytes", "total_inactive_file")?;
                (read_number(&cpuacct.join("cpuacct.usage"))?, bytes, pids)
            }
            Self::V2(cgroup_dir) => {
                let stat = fs::read_to_string(cgroup_dir.join("cpu.stat")).ok()?;
                let bytes = working_set(cgroup_dir, "memory.current", "inactive_file")?;
                (parse_field(&stat, "usage_usec")? * 1_000, bytes, cgroup_dir)
            }
        };
        Some(Usage {
            cpu_nanos,
            memory_bytes,
            pids: read_number(&pids_dir.join("pids.current")).unwrap_or(0),
        })
    }

    /// The cgroup's own memory limit in bytes. Without one, v1 has a huge number.
    pub fn memory_limit(&self) -> Option<u64> {
        read_number(&match self {
            Self::V1([_, _, memory, ..]) => memory.join("memory.limit_in_bytes"),
            Self::V2(cgroup_dir) => cgroup_dir.join("memory.max"),
        })
    }

    /// Whether the kernel's OOM killer has killed a process in the cgroup.
    pub fn had_oom_kill(&self) -> bool {
        let events = match self {
            Self::V1([_, _, memory, ..]) => memory.join("memory.oom_control"),
            Self::V2(cgroup_dir) => cgroup_dir.join("memory.events"),
        };
        let text = fs::read_to_string(events).unwrap_or_default();
        parse_field(&text, "oom_kill").is_some_and(|kills| kills > 0)
    }

    /// The processes in the cgroup and in the cgroups below it, which a privileged container may create.
    pub fn pids(&self) -> io::Result<Vec<i32>> {
        let mut pids = Vec::new();
        for directory in with_descendants(&self.directories()[..1]) {
            let text = match fs::read_to_string(directory.join("cgroup.procs")) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                text => text?,
            };
            pids.extend(text.lines().filter_map(|line| line.parse::<i32>().ok()));
        }
        Ok(pids)
    }

    /// Kills all processes in the cgroup and below it.
    pub fn kill(&self) {
        for directory in with_descendants(self.directories()) {
            // Since Linux 5.14, `cgroup.kill` kills a whole v2 cgroup at once. Otherwise kill each listed process.
            if fs::write(directory.join("cgroup.kill"), "1").is_ok() {
                continue;
            }
            let pids = fs::read_to_string(directory.join("cgroup.procs")).unwrap_or_default();
            for pid in pids
                .lines()
                .filter_map(|line| Pid::from_raw(line.parse().ok()?))
            {
                // The process may have ended in the meantime.
                let _ = kill_process(pid, Signal::KILL);
            }
        }
    }

    /// Removes the cgroup, unless it still has child cgroups.
    pub(crate) fn remove_if_childless(&self) -> io::Result<()> {
        for cgroup_dir in self.directories() {
            let mut entries = fs::read_dir(cgroup_dir).into_iter().flatten().flatten();
            if !entries.any(|entry| entry.path().is_dir()) {
                remove_directory(cgroup_dir)?;
            }
        }
        Ok(())
    }

    /// Removes the cgroup and those below it. Their processes must have ended.
    pub(crate) fn remove(&self) -> io::Result<()> {
        remove_trees(self.directories())
    }
}

/// These cgroups and all below them, each before its children.
fn with_descendants(roots: &[PathBuf]) -> Vec<PathBuf> {
    let (mut found, mut pending) = (Vec::new(), roots.to_vec());
    while let Some(directory) = pending.pop() {
        let entries = fs::read_dir(&directory).into_iter().flatten().flatten();
        let children = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
        pending.extend(children.map(|entry| entry.path()));
        found.push(directory);
    }
    found
}

fn remove_trees(roots: &[PathBuf]) -> io::Result<()> {
    let all = with_descendants(roots);
    all.iter().rev().try_for_each(|one| remove_directory(one))
}

/// Moves the calling process into the [`nested::LEAF`] of a cgroup of v2.
fn enter_leaf(cgroup_dir: &Path) -> io::Result<()> {
    let leaf = cgroup_dir.join(nested::LEAF);
    make_directory(&leaf)?;
    write(leaf.join("cgroup.procs"), "0")
}

/// The name of the keeper's cgroup, a sibling of the containers' cgroups. The name cannot collide with a container's
/// id, because ids cannot begin with a dot.
const KEEPER_CGROUP: &str = ".keeper";
/// The cgroup v1 and hybrid trees that systemd uses to track the processes of a service.
const SYSTEMD_TREES: [&str; 2] = ["systemd", "unified"];

/// The directories of all cgroup trees. With cgroup v1, the result includes the [`SYSTEMD_TREES`].
fn trees() -> io::Result<Vec<PathBuf>> {
    let root = Path::new(CGROUP_ROOT);
    if is_v2() {
        return Ok(vec![root.to_owned()]);
    }
    let mut trees = Vec::new();
    for entry in fs::read_dir(root)? {
        let entry = entry?;
        // Symbolic links are aliases, such as `cpu` for `cpu,cpuacct`.
        if entry.file_type()?.is_dir() {
            trees.push(entry.path());
        }
    }
    Ok(trees)
}

/// Moves the calling process into the keeper's cgroup below `parent`. When a service stops, systemd kills all
/// processes in the service's cgroup, so the keeper and its containers would otherwise end with the agent.
pub(crate) fn leave_service_cgroup(parent: &str) -> io::Result<()> {
    let parent = parent.trim_start_matches('/');
    for tree in trees()? {
        // Use only the trees of `CONTROLLERS` and of systemd. Kagero sets no limits in the other trees, and a new
        // cpuset cgroup would refuse the process.
        let is_needed = CONTROLLERS
            .iter()
            .chain(&SYSTEMD_TREES)
            .any(|name| tree.ends_with(name));
        if is_needed || tree == Path::new(CGROUP_ROOT) {
            let cgroup_dir = tree.join(parent).join(KEEPER_CGROUP);
            make_directory(&cgroup_dir)?;
            write(cgroup_dir.join("cgroup.procs"), "0")?;
        }
    }
    Ok(())
}

/// Removes the keeper's cgroup and the parent cgroup of all containers. Their processes must have ended. Searches all
/// trees, because external OCI runtimes such as runc create cgroups in all of them.
pub(crate) fn remove_all(parent: &str) -> io::Result<()> {
    let parent = parent.trim_start_matches('/');
    for tree in trees()? {
        // In systemd's trees, containers share the keeper's cgroup, and may have made cgroups below it.
        remove_trees(&[tree.join(parent).join(KEEPER_CGROUP)])?;
        remove_directory(&tree.join(parent))?;
    }
    Ok(())
}

/// Removes the directory of a cgroup whose processes have ended. Retries for up to [`BUSY_TIMEOUT`].
fn remove_directory(cgroup_dir: &Path) -> io::Result<()> {
    let mut waited = Duration::ZERO;
    loop {
        match fs::remove_dir(cgroup_dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            Err(error) if error.kind() == io::ErrorKind::ResourceBusy && waited < BUSY_TIMEOUT => {
                std::thread::sleep(BUSY_POLL_INTERVAL);
                waited += BUSY_POLL_INTERVAL;
            }
            other => return other,
        }
    }
}

/// Enables the controllers in `cgroup.subtree_control` of every ancestor of `cgroup_dir`, as cgroup v2 requires.
fn enable_controllers(cgroup_dir: &Path, controllers: &[&str]) -> io::Result<()> {
    let root = Path::new(CGROUP_ROOT);
    let mut ancestors: Vec<&Path> = cgroup_dir
        .ancestors()
        .skip(1)
        .take_while(|directory| directory.starts_with(root))
        .collect();
    ancestors.reverse();
    for directory in ancestors {
        let control = directory.join("cgroup.subtree_control");
        let enabled = fs::read_to_string(&control)?;
        for &name in controllers {
            if !enabled.split_whitespace().any(|word| word == name) {
                write(control.clone(), &format!("+{name}"))?;
            }
        }
    }
    Ok(())
}

/// Returns the limits as cgroup v2 file names and values.
fn v2_settings(limits: &Resources) -> Vec<(&'static str, String)> {
    let mut settings = Vec::new();
    if let Some(cpu) = limits.cpu {
        // Map v1 shares (2–262,144) to a v2 weight (1–10,000), with runc's formula.
        let weight = 1 + (cpu.shares.clamp(2, 262_144) - 2) * 9_999 / 262_142;
        settings.push(("cpu.weight", weight.to_string()));
        if let (Some(quota), Some(period)) = (cpu.quota, cpu.period) {
            settings.push(("cpu.max", format!("{quota} {period}")));
        }
    }
    settings.extend(
        limits
            .memory
            .map(|memory| ("memory.max", memory.limit.to_string())),
    );
    settings.extend(limits.pids.map(|pids| ("pids.max", pids.limit.to_string())));
    settings
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oci::{Cpu, Memory, Pids};

    #[test]
    fn limits_are_translated_to_cgroup_v2() {
        let limits = Resources {
            devices: Vec::new(),
            memory: Some(Memory { limit: 1 << 20 }),
            cpu: Some(Cpu {
                shares: 1_024,
                quota: Some(50_000),
                period: Some(100_000),
            }),
            pids: Some(Pids { limit: 7 }),
        };
        let expected = [
            ("cpu.weight", "39"),
            ("cpu.max", "50000 100000"),
            ("memory.max", "1048576"),
            ("pids.max", "7"),
        ];
        let expected = expected.map(|(file, value)| (file, value.to_owned()));
        assert_eq!(v2_settings(&limits), expected);
    }

    #[test]
    fn usage_is_read_from_cgroup_v2() {
        let directory = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| fs::write(directory.path().join(name), text).unwrap();
        write("cpu.stat", "usage_usec 1500\nuser_usec 1\n");
        write("memory.current", "1000\n");
        write("memory.stat", "anon 1\ninactive_file 300\n");
        write("memory.events", "oom 1\noom_kill 1\n");
        write("pids.current", "3\n");
        let cgroup = Cgroup::V2(directory.path().to_owned());
        let expected = Usage {
            cpu_nanos: 1_500_000,
            memory_bytes: 700,
            pids: 3,
        };
        assert_eq!(cgroup.usage(), Some(expected));
        assert!(cgroup.had_oom_kill());
        fs::remove_file(directory.path().join("pids.current")).unwrap();
        assert_eq!(
            cgroup.usage(),
            Some(Usage {
                pids: 0,
                ..expected
            })
        );
        let as_v1 = Cgroup::V1(std::array::from_fn(|_| directory.path().to_owned()));
        assert_eq!(as_v1.usage(), None);
    }
}
