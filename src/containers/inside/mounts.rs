//! Mounts kernel file systems, devices and volumes into a container's root. The image itself is already mounted.
//!
//! Mount points are resolved below the container's root and held open while they are used, so that neither a link in
//! the image nor another container can redirect a mount (CVE-2025-31133, CVE-2025-52565).

use std::fs;
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::path::Path;

use kagero_system_calls::{MountChange, change_mount};
use rustix::fs::{Gid, Mode, OFlags, ResolveFlags, Uid, openat2};
use rustix::io::Errno;
use rustix::mount::{
    FsMountFlags, FsOpenFlags, MountAttrFlags, UnmountFlags, fsconfig_create, fsconfig_set_flag,
    fsconfig_set_string, fsmount, fsopen, unmount,
};
use rustix::process::{DumpableBehavior, getegid, geteuid, set_dumpable_behavior};
use rustix::thread::{capabilities, set_capabilities, set_thread_res_gid, set_thread_res_uid};

use super::root::{attach, clone_tree, is_directory, open_path};
use super::{Context, Failure};
use crate::bundle::Plan;
use crate::config::VOLUMES_DIR;
use crate::oci::{Config, Mount};

/// The devices in every container.
const DEVICES: [&str; 6] = ["full", "null", "random", "tty", "urandom", "zero"];
/// The symbolic links in `/dev`, as (name, target).
const DEV_LINKS: [(&str, &str); 5] = [
    ("fd", "/proc/self/fd"),
    ("ptmx", "pts/ptmx"),
    ("stderr", "/proc/self/fd/2"),
    ("stdin", "/proc/self/fd/0"),
    ("stdout", "/proc/self/fd/1"),
];
/// The maximum number of dangling symbolic links that [`open_or_create`] follows in a row. The kernel has the same
/// limit for symbolic links.
const DANGLING_LINKS_MAX: u32 = 40;
/// The type of procfs in `statfs`.
const PROC_MAGIC: u64 = 0x9fa0;

/// What to create if a mount point is missing.
#[derive(Clone, Copy, PartialEq, Eq)]
enum CreateIfMissing {
    Nothing,
    File,
    Directory,
}

/// Runs `create` with the ids of the owner of `root`, who is the container's root user, and with this process's
/// capabilities. The host's root has no id in a user namespace: it cannot create files in an ID-mapped volume, and the
/// container could not change its files elsewhere.
fn as_owner_of(root: &OwnedFd, create: impl FnOnce() -> Result<(), Errno>) -> Result<(), Errno> {
    let stat = rustix::fs::fstat(root)?;
    let owner_ids = (Uid::from_raw(stat.st_uid), Gid::from_raw(stat.st_gid));
    let own_ids = (geteuid(), getegid());
    if owner_ids == own_ids {
        return create();
    }
    let own_capabilities = capabilities(None)?;
    let switch_to = |(uid, gid): (Uid, Gid)| {
        set_thread_res_gid(None, gid, None)?;
        set_thread_res_uid(None, uid, None)?;
        // A change of the user resets both of these settings.
        set_dumpable_behavior(DumpableBehavior::NotDumpable)?;
        set_capabilities(None, own_capabilities)
    };
    switch_to(owner_ids)?;
    let created = create();
    switch_to(own_ids)?;
    created
}

/// Opens a path in the container, resolving links within the container's root. Creates missing files and directories,
/// including the targets of dangling links.
fn open_or_create(
    root: &OwnedFd,
    path: &str,
    create: CreateIfMissing,
    resolve: ResolveFlags,
) -> Result<OwnedFd, Errno> {
    let mut path = path.trim_matches('/').to_owned();
    for _ in 0..DANGLING_LINKS_MAX {
        let relative_path = if path.is_empty() { "." } else { &path };
        let flags = OFlags::PATH | OFlags::CLOEXEC;
        match openat2(root, relative_path, flags, Mode::empty(), resolve) {
            Err(Errno::NOENT) if create != CreateIfMissing::Nothing => {}
            opened => return opened,
        }
        let (parent_path, name) = path.rsplit_once('/').unwrap_or(("", &path));
        let parent = open_or_create(root, parent_path, CreateIfMissing::Directory, resolve)?;
        let created = as_owner_of(root, || {
            if create == CreateIfMissing::Directory {
                rustix::fs::mkdirat(&parent, name, Mode::from(0o755))
            } else {
                let flags = OFlags::CREATE | OFlags::EXCL | OFlags::WRONLY | OFlags::CLOEXEC;
                rustix::fs::openat(&parent, name, flags, Mode::from(0o644)).map(drop)
            }
        });
        match created {
            Ok(()) => {}
            Err(Errno::EXIST) if !resolve.contains(ResolveFlags::NO_SYMLINKS) => {
                let link = match rustix::fs::readlinkat(&parent, name, Vec::new()) {
                    // Not a link: another container with the same volume has just created this mount point.
                    Err(Errno::INVAL) => continue,
                    link => link?,
                };
                let link = link.to_str().map_err(|_| Errno::ILSEQ)?;
                path = match link.strip_prefix('/') {
                    Some(link) => link.trim_end_matches('/').to_owned(),
                    None => format!("{parent_path}/{}", link.trim_end_matches('/')),
                };
            }
            Err(error) => return Err(error),
        }
    }
    Err(Errno::LOOP)
}

/// Opens a mount point. Refuses a mount point in `/proc`, even if a link in the image leads there. A mount in `/proc`
/// could replace files that confine the container (CVE-2019-16884).
fn open_mount_point(
    root: &OwnedFd,
    path: &str,
    create: CreateIfMissing,
    resolve: ResolveFlags,
) -> io::Result<OwnedFd> {
    let mount_point = match open_or_create(root, path, create, resolve) {
        Err(Errno::ROFS) => {
            return Err(io::Error::other(
                "the mount point is missing in a read-only volume; create it in that volume, or mount the volume writable",
            ));
        }
        opened => opened?,
    };
    if is_proc(rustix::fs::fstatfs(&mount_point)?) {
        return Err(io::Error::other("it is inside /proc"));
    }
    Ok(mount_point)
}

fn is_proc(file_system: rustix::fs::StatFs) -> bool {
    file_system.f_type as u64 == PROC_MAGIC
}

/// The flags for resolving a path so that links in the image cannot lead out of the container's root.
fn within_root() -> ResolveFlags {
    ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS
}

/// Mounts everything that the configuration names, creates the working directory and hides the masked paths. Makes the
/// root read-only if the configuration asks for it.
pub(super) fn mount_all(
    root: &OwnedFd,
    config: &Config,
    plan: &Plan,
    user_namespace: Option<&OwnedFd>,
) -> Result<(), Failure> {
    for mount in &config.mounts {
        let error_context = || format!("cannot mount {} ({})", mount.destination, mount.kind);
        match mount.kind.as_str() {
            // Pass no user namespace for an image volume: its file owners were mapped when its layers were mounted.
            "bind" if is_image_volume(config, plan, mount) => {
                bind_mount(root, mount, None).context(error_context)?;
            }
            "bind" => bind_mount(root, mount, user_namespace).context(error_context)?,
            "cgroup" => mount_cgroups(root, mount).context(error_context)?,
            kind => {
                let detached_mount =
                    new_file_system(kind, mount, plan.root_user).context(error_context)?;
                // An image must not have links where kernel file systems are mounted.
                let allows_links = !["/proc", "/sys", "/dev"]
                    .iter()
                    .any(|kernel_path| Path::new(&mount.destination).starts_with(kernel_path));
                let link_flags = if allows_links {
                    ResolveFlags::empty()
                } else {
                    ResolveFlags::NO_SYMLINKS
                };
                let target = open_mount_point(
                    root,
                    &mount.destination,
                    CreateIfMissing::Directory,
                    within_root() | link_flags,
                );
                attach(detached_mount, target.context(error_context)?).context(error_context)?;
                // Create the devices now. Later, a volume may cover `/dev`, and they would be created in the volume.
                if kind == "tmpfs" && mount.destination == "/dev" {
                    populate_dev(root).context(|| "cannot make /dev".to_owned())?;
                }
            }
        }
    }
    open_or_create(
        root,
        &config.process.cwd,
        CreateIfMissing::Directory,
        within_root(),
    )
    .context(|| format!("cannot make the working directory {:?}", config.process.cwd))?;
    mask_paths(root, config).context(|| "cannot hide the kernel's files".to_owned())?;
    if config.root.readonly {
        let read_only = MountChange {
            read_only: true,
            ..MountChange::default()
        };
        change_mount(root.as_fd(), read_only).context(|| "cannot protect the root".to_owned())?;
    }
    Ok(())
}

/// Whether a mount is an image volume.
fn is_image_volume(config: &Config, plan: &Plan, mount: &Mount) -> bool {
    let volumes_dir = config.root.path.with_file_name(VOLUMES_DIR);
    let mut images = plan.images.iter();
    images.any(|image| mount.source == volumes_dir.join(image.number.to_string()))
}

/// Creates a kernel file system, such as `proc` or `tmpfs`, and returns its detached mount. `mount.options` are those
/// of mount(8). `root_uid` is the host uid of root in the container.
fn new_file_system(kind: &str, mount: &Mount, root_uid: u32) -> io::Result<OwnedFd> {
    let fs_context = fsopen(kind, FsOpenFlags::FSOPEN_CLOEXEC)?;
    let mut attributes = MountAttrFlags::empty();
    for option in &mount.options {
        match option.as_str() {
            "nosuid" => attributes |= MountAttrFlags::MOUNT_ATTR_NOSUID,
            "noexec" => attributes |= MountAttrFlags::MOUNT_ATTR_NOEXEC,
            "nodev" => attributes |= MountAttrFlags::MOUNT_ATTR_NODEV,
            "ro" => attributes |= MountAttrFlags::MOUNT_ATTR_RDONLY,
            "strictatime" => attributes |= MountAttrFlags::MOUNT_ATTR_STRICTATIME,
            "rw" | "relatime" => {}
            option => match option.split_once('=') {
                Some(("gid", group)) => {
                    let group: u32 = group.parse().map_err(io::Error::other)?;
                    fsconfig_set_string(&fs_context, "gid", (group + root_uid).to_string())?;
                }
                Some((key, value)) => fsconfig_set_string(&fs_context, key, value)?,
                None => fsconfig_set_flag(&fs_context, option)?,
            },
        }
    }
    if kind == "tmpfs" {
        // The container's root user owns the tmpfs.
        fsconfig_set_string(&fs_context, "uid", root_uid.to_string())?;
        fsconfig_set_string(&fs_context, "gid", root_uid.to_string())?;
        if mount.destination == "/dev" {
            attributes |= MountAttrFlags::MOUNT_ATTR_NODEV;
        }
    }
    fsconfig_create(&fs_context)?;
    Ok(fsmount(
        &fs_context,
        FsMountFlags::FSMOUNT_CLOEXEC,
        attributes,
    )?)
}

/// Mounts a file or directory of the host.
fn bind_mount(root: &OwnedFd, mount: &Mount, user_namespace: Option<&OwnedFd>) -> io::Result<()> {
    let has_option = |name: &str| mount.options.iter().any(|option| option == name);
    let recursive = has_option("rbind");
    let tree = clone_tree(&mount.source, recursive)?;
    let change = MountChange {
        read_only: has_option("ro"),
        no_devices: has_option("nodev"),
        no_set_user_id: has_option("nosuid"),
        no_execute: has_option("noexec"),
        idmap_namespace: user_namespace.map(AsFd::as_fd),
        recursive,
    };
    change_mount(tree.as_fd(), change)?;
    let create = if is_directory(&tree)? {
        CreateIfMissing::Directory
    } else {
        CreateIfMissing::File
    };
    let target = open_mount_point(root, &mount.destination, create, within_root())?;
    Ok(attach(tree, target)?)
}

/// Mounts the container's own cgroups, where programs read their limits.
fn mount_cgroups(root: &OwnedFd, mount: &Mount) -> io::Result<()> {
    let target = open_or_create(
        root,
        &mount.destination,
        CreateIfMissing::Directory,
        within_root(),
    )?;
    let new_mount = |kind: &str, options: &[&str]| {
        let all_options = mount
            .options
            .iter()
            .cloned()
            .chain(options.iter().map(|&option| option.to_owned()));
        let mount = Mount {
            options: all_options.collect(),
            ..mount.clone()
        };
        new_file_system(kind, &mount, 0)
    };
    if Path::new("/sys/fs/cgroup/cgroup.controllers").exists() {
        return Ok(attach(new_mount("cgroup2", &[])?, target)?);
    }
    // cgroup v1: create a directory for each controller, with the same name as on the host.
    let tmpfs_mount = Mount {
        options: ["nosuid", "nodev", "noexec", "mode=755"]
            .map(str::to_owned)
            .to_vec(),
        ..mount.clone()
    };
    let tmpfs = new_file_system("tmpfs", &tmpfs_mount, 0)?;
    for controller in ["cpu", "cpuacct", "memory", "pids"] {
        rustix::fs::mkdirat(&tmpfs, controller, Mode::from(0o755))?;
    }
    attach(&tmpfs, target)?;
    for controller in ["cpu", "cpuacct", "memory", "pids"] {
        let mount_point = openat2(
            &tmpfs,
            controller,
            OFlags::PATH | OFlags::CLOEXEC,
            Mode::empty(),
            within_root(),
        )?;
        match new_mount("cgroup", &[controller]) {
            Ok(tree) => attach(tree, mount_point)?,
            // Skip a controller that the host has mounted together with another one, as in `cpu,cpuacct`.
            Err(error) if error.raw_os_error() == Some(Errno::BUSY.raw_os_error()) => {}
            Err(error) => return Err(error),
        }
    }
    change_mount(
        tmpfs.as_fd(),
        MountChange {
            read_only: true,
            ..MountChange::default()
        },
    )
}

/// Returns a read-only mount of a host device. The device can still be read and written, but `chmod` and `chown` fail.
fn clone_host_device(name: &str) -> io::Result<OwnedFd> {
    let recursive = false;
    let device = clone_tree(&Path::new("/dev").join(name), recursive)?;
    let change = MountChange {
        read_only: true,
        no_set_user_id: true,
        no_execute: true,
        ..MountChange::default()
    };
    change_mount(device.as_fd(), change)?;
    Ok(device)
}

/// Opens `/dev/null` as a container's standard input, through a read-only mount. If the host's writable mount were
/// used, root in the container could change the device's mode and owner through `/proc/self/fd/0`.
pub(crate) fn open_null_input() -> io::Result<OwnedFd> {
    let device = clone_host_device("null")?;
    let opened = fs::File::open(format!("/proc/self/fd/{}", device.as_raw_fd()))?;
    Ok(opened.into())
}

/// Fills an empty `/dev`.
fn populate_dev(root: &OwnedFd) -> io::Result<()> {
    let dev = open_or_create(root, "dev", CreateIfMissing::Nothing, within_root())?;
    for name in DEVICES {
        attach(
            clone_host_device(name)?,
            open_or_create(&dev, name, CreateIfMissing::File, within_root())?,
        )?;
    }
    for (name, target) in DEV_LINKS {
        rustix::fs::symlinkat(target, &dev, name)?;
    }
    Ok(())
}

/// Mounts over the masked paths, which a container must not read.
fn mask_paths(root: &OwnedFd, config: &Config) -> io::Result<()> {
    for path in &config.linux.masked_paths {
        let masked_path = match open_or_create(root, path, CreateIfMissing::Nothing, within_root())
        {
            Err(Errno::NOENT | Errno::NOTDIR) => continue,
            masked_path => masked_path?,
        };
        let masking_mount = if is_directory(&masked_path)? {
            let fs_context = fsopen("tmpfs", FsOpenFlags::FSOPEN_CLOEXEC)?;
            fsconfig_set_string(&fs_context, "size", "0")?;
            fsconfig_create(&fs_context)?;
            fsmount(
                &fs_context,
                FsMountFlags::FSMOUNT_CLOEXEC,
                MountAttrFlags::MOUNT_ATTR_RDONLY,
            )?
        } else {
            clone_host_device("null")?
        };
        attach(masking_mount, masked_path)?;
    }
    Ok(())
}

/// Changes this process's root directory to the container's root, and unmounts the host's root.
pub(super) fn pivot_root(root: &OwnedFd) -> Result<(), Failure> {
    let pivot = || -> io::Result<()> {
        rustix::process::fchdir(root)?;
        rustix::process::pivot_root(".", ".")?;
        unmount(".", UnmountFlags::DETACH)?;
        std::env::set_current_dir("/")
    };
    pivot().context(|| "cannot enter the root".to_owned())?;
    let file_system = rustix::fs::statfs("/proc").context(|| "no /proc".to_owned())?;
    if is_proc(file_system) {
        Ok(())
    } else {
        Err(Failure::Setup(
            "/proc of the image hides the kernel's".to_owned(),
        ))
    }
}

/// Remounts each path in `readonly_paths`, such as `/proc/sys`, as read-only. Called after the container's sysctls are
/// set.
pub(super) fn protect_readonly_paths(config: &Config) -> Result<(), Failure> {
    for path in &config.linux.readonly_paths {
        let path = Path::new(path);
        if fs::symlink_metadata(path).is_err() {
            continue;
        }
        let remount_read_only = || -> io::Result<()> {
            let recursive = true;
            let tree = clone_tree(path, recursive)?;
            let change = MountChange {
                read_only: true,
                recursive,
                ..MountChange::default()
            };
            change_mount(tree.as_fd(), change)?;
            Ok(attach(tree, open_path(path)?)?)
        };
        remount_read_only().context(|| format!("cannot protect {}", path.display()))?;
    }
    Ok(())
}
