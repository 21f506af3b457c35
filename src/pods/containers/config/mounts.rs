//! The list of mounts in a container's `config.json`.

use std::path::{Path, PathBuf};

use super::{ConfigError, VOLUMES_DIR, require_absolute};
use crate::bundle::UPPER;
use crate::description::{self, ContainerDescription, MountSource, Propagation};
use crate::oci::Mount;

/// The mount point of the shared memory of a pod's containers.
const DEV_SHM: &str = "/dev/shm";
/// The only files in `/proc` that a mount may replace. They only inform, and lxcfs has versions of them that show a
/// container's limits.
pub(crate) const REPLACEABLE_PROC_FILES: [&str; 8] = [
    "/proc/cpuinfo",
    "/proc/diskstats",
    "/proc/loadavg",
    "/proc/meminfo",
    "/proc/slabinfo",
    "/proc/stat",
    "/proc/swaps",
    "/proc/uptime",
];

/// All mounts of a container: the kernel's file systems, the image's volumes, and then the other requested mounts.
/// These are sorted by depth, so that no volume hides a mount inside it.
pub(super) fn all(
    description: &ContainerDescription,
    directory: &Path,
) -> Result<Vec<Mount>, ConfigError> {
    let is_requested = |path: &str| {
        let mut requested = description.mounts.iter();
        requested.any(|mount| Path::new(&mount.destination) == Path::new(path))
    };
    let mut requested = Vec::new();
    for (number, mount) in description.mounts.iter().enumerate() {
        let is_from_pod = mount.source != MountSource::CopyOfImage;
        requested.push((is_from_pod, convert(mount, directory, number)?));
    }
    let shared_memory = description.namespaces.shared_memory.as_ref();
    let hides_hosts_file = description
        .mounts
        .iter()
        .any(|one| one.passes_to_host(DEV_SHM));
    if let Some(shared) = shared_memory.filter(|_| !is_requested(DEV_SHM) && !hides_hosts_file) {
        let source = shared.clone();
        let bind = mount(DEV_SHM, "bind", "", &["rbind", "rprivate", "rw"]);
        requested.push((true, Mount { source, ..bind }));
    }
    requested.sort_by_key(|(is_from_pod, mount)| {
        let depth = Path::new(&mount.destination).components().count();
        (*is_from_pod, depth)
    });
    // Leave out the defaults that would be hidden. Tools such as `df` would show them instead of the requested mounts.
    let has_own_dev = is_requested("/dev");
    let mut mounts = kernel_mounts(description);
    mounts.retain(|mount| {
        let is_in_own_dev = has_own_dev && mount.destination.starts_with("/dev/");
        !is_in_own_dev && !is_requested(&mount.destination)
    });
    mounts.extend(requested.into_iter().map(|(_, mount)| mount));
    Ok(mounts)
}

fn mount(destination: &str, kind: &str, source: &str, options: &[&str]) -> Mount {
    Mount {
        destination: destination.to_owned(),
        kind: kind.to_owned(),
        source: PathBuf::from(source),
        options: options.iter().map(|option| (*option).to_owned()).collect(),
    }
}

/// The file systems of the kernel, as containerd mounts them.
fn kernel_mounts(description: &ContainerDescription) -> Vec<Mount> {
    const RESTRICTED: [&str; 3] = ["nosuid", "noexec", "nodev"];
    let restricted_with = |more: &[&'static str]| [RESTRICTED.as_slice(), more].concat();
    let access = if description.privileged { "rw" } else { "ro" };
    let dev_options = ["nosuid", "strictatime", "mode=755", "size=65536k"];
    let terminal_options = [
        "nosuid",
        "noexec",
        "newinstance",
        "ptmxmode=0666",
        "mode=0620",
        "gid=5", // the group `tty`
    ];
    let cgroup_options = restricted_with(&["relatime", access]);
    let mut mounts = vec![
        mount("/proc", "proc", "proc", &RESTRICTED),
        mount("/dev", "tmpfs", "tmpfs", &dev_options),
        mount("/dev/pts", "devpts", "devpts", &terminal_options),
        mount("/dev/mqueue", "mqueue", "mqueue", &RESTRICTED),
        mount("/sys", "sysfs", "sysfs", &restricted_with(&[access])),
        mount("/sys/fs/cgroup", "cgroup", "cgroup", &cgroup_options),
    ];
    if description.namespaces.shared_memory.is_none() {
        let options = restricted_with(&["mode=1777", "size=65536k"]);
        mounts.push(mount(DEV_SHM, "tmpfs", "shm", &options));
    }
    mounts
}

/// Converts the mount with the index `number` of the description. Some sources are first prepared in the container's
/// `directory` (see [`crate::bundle::Plan`]), and the container gets a bind mount from there.
fn convert(
    requested: &description::Mount,
    directory: &Path,
    number: usize,
) -> Result<Mount, ConfigError> {
    let destination = require_absolute("the mount", &requested.destination)?;
    let is_proc_of_host =
        destination == "/proc" && requested.source == MountSource::Host("/proc".into());
    if Path::new(&destination).starts_with("/proc")
        && !is_proc_of_host
        && !REPLACEABLE_PROC_FILES.contains(&destination.as_str())
    {
        return Err(ConfigError::Proc(destination));
    }
    let access = if requested.read_only { "ro" } else { "rw" };
    let propagation = match requested.propagation {
        Propagation::Private => "rprivate",
        Propagation::FromHost => "rslave",
        Propagation::Shared => "rshared",
    };
    let bind = |source: PathBuf, options: &[&str]| Mount {
        source,
        ..mount(&destination, "bind", "", options)
    };
    let prepared_in = |name: &str| directory.join(name).join(number.to_string());
    let options = ["rbind", propagation, access];
    Ok(match &requested.source {
        MountSource::Host(path) if requested.propagation != Propagation::Shared => {
            bind(path.clone(), &options)
        }
        MountSource::Host(_) | MountSource::SubPath { .. } => {
            bind(prepared_in(VOLUMES_DIR), &options)
        }
        MountSource::CopyOfImage => bind(prepared_in(UPPER), &["rbind", "rprivate", access]),
        // Kubernetes mounts image volumes with `noexec`.
        MountSource::Image { .. } => bind(
            prepared_in(VOLUMES_DIR),
            &["rbind", "rprivate", "ro", "nodev", "noexec"],
        ),
        MountSource::Memory { bytes } => {
            let options = ["nosuid", "nodev", access, "mode=1777"];
            let mut tmpfs = mount(&destination, "tmpfs", "tmpfs", &options);
            let size = bytes.map(|bytes| format!("size={bytes}"));
            tmpfs.options.extend(size);
            tmpfs
        }
    })
}
