//! Mounts a container's `/sys/fs/cgroup`, where programs read their limits.

use std::fs;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;

use kagero_system_calls::{MountChange, change_mount};
use rustix::fs::symlinkat;
use rustix::mount::MountPropagationFlags;

use super::mounts::{CreateIfMissing, new_file_system, open_or_create, within_root};
use super::root::{attach, clone_tree};
use crate::cgroup;
use crate::oci::{Config, Mount, NamespaceKind};

/// Mounts the cgroups that the container's cgroup namespace shows.
pub(super) fn mount(root: &OwnedFd, config: &Config, mount: &Mount) -> io::Result<()> {
    let directory = |parent: &OwnedFd, path: &str| {
        open_or_create(parent, path, CreateIfMissing::Directory, within_root())
    };
    let target = directory(root, &mount.destination)?;
    if config.namespace(NamespaceKind::Cgroup).is_none() {
        // In the host's namespace, a new mount would also reset the options of the host's mount, such as `nsdelegate`.
        let recursive = false;
        let tree = clone_tree(Path::new(&mount.destination), recursive)?;
        let private = MountChange {
            propagation: Some(MountPropagationFlags::PRIVATE),
            ..MountChange::default()
        };
        change_mount(tree.as_fd(), private)?;
        return Ok(attach(tree, target)?);
    }
    if cgroup::is_v2() {
        return Ok(attach(new_file_system("cgroup2", mount, 0)?, target)?);
    }
    let tmpfs_options = ["nosuid", "nodev", "noexec", "mode=755"];
    let tmpfs_mount = Mount {
        source: "tmpfs".into(),
        options: tmpfs_options.map(str::to_owned).to_vec(),
        ..mount.clone()
    };
    let tmpfs = new_file_system("tmpfs", &tmpfs_mount, 0)?;
    attach(&tmpfs, target)?;
    // Mount every hierarchy: a JVM ignores its memory limit if it misses `cpuset`, in which the container has no limit.
    for controllers in hierarchies(&fs::read_to_string("/proc/self/cgroup")?) {
        let mut hierarchy = mount.clone();
        hierarchy
            .options
            .extend(controllers.split(',').map(str::to_owned));
        let name = controllers.trim_start_matches("name=");
        let tree = new_file_system("cgroup", &hierarchy, 0)?;
        attach(tree, directory(&tmpfs, name)?)?;
        // As on the host, `cpu` and `cpuacct` lead to `cpu,cpuacct`.
        for alias in name.split(',').filter(|alias| *alias != name) {
            symlinkat(name, &tmpfs, alias)?;
        }
    }
    let access = MountChange {
        read_only: mount.options.iter().any(|option| option == "ro"),
        ..MountChange::default()
    };
    change_mount(tmpfs.as_fd(), access)
}

/// The hierarchies of cgroup v1 in the text of `/proc/self/cgroup`, each as its controllers with commas between them.
fn hierarchies(membership: &str) -> impl Iterator<Item = &str> {
    let all = membership.lines().filter_map(|line| line.split(':').nth(1));
    all.filter(|controllers| !controllers.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn controllers_that_the_host_mounts_together_stay_together() {
        let membership = "3:name=systemd:/a:b\n2:cpu,cpuacct:/\n1:cpuset:/\n0::/\n";
        let found: Vec<_> = hierarchies(membership).collect();
        assert_eq!(found, ["name=systemd", "cpu,cpuacct", "cpuset"]);
    }
}
