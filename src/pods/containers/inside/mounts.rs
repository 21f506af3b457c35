//! Mounts kernel file systems and volumes into a container's root. The image itself is already mounted.
//!
//! Mount points are resolved below the container's root and held open while they are used, so that neither a link in
//! the image nor another container can redirect a mount (CVE-2025-31133, CVE-2025-52565).

use std::fs;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::Path;

use kagero_system_calls::{MountChange, change_mount};
use rustix::fs::{AtFlags, Gid, Mode, OFlags, ResolveFlags, Uid, chownat};
use rustix::io::Errno;
use rustix::mount::{
    FsMountFlags, FsOpenFlags, MountAttrFlags, MountPropagationFlags, UnmountFlags,
    fsconfig_create, fsconfig_set_flag, fsconfig_set_string, fsmount, fsopen, mount_change,
    unmount,
};
use rustix::process::{DumpableBehavior, getegid, geteuid, set_dumpable_behavior};
use rustix::thread::{capabilities, set_capabilities, set_thread_res_gid, set_thread_res_uid};

use super::root::{attach, clone_tree, is_directory, open_path, open_within};
use super::{Context, Failure, cgroups, dev, hooks};
use crate::bundle::{Plan, UPPER};
use crate::config::{REPLACEABLE_PROC_FILES, VOLUMES_DIR};
use crate::oci::{Config, Mount};

/// The maximum number of dangling symbolic links that [`open_or_create`] follows in a row. The kernel has the same
/// limit for symbolic links.
const DANGLING_LINKS_MAX: u32 = 40;
/// The type of procfs in `statfs`.
const PROC_MAGIC: u64 = 0x9fa0;

/// What to create if a mount point is missing.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum CreateIfMissing {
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
pub(super) fn open_or_create(
    root: &OwnedFd,
    path: &str,
    create: CreateIfMissing,
    resolve: ResolveFlags,
) -> Result<OwnedFd, Errno> {
    let mut path = path.trim_matches('/').to_owned();
    for _ in 0..DANGLING_LINKS_MAX {
        let relative_path = if path.is_empty() { "." } else { &path };
        match open_within(root, Path::new(relative_path), resolve) {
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
    if is_proc(rustix::fs::fstatfs(&mount_point)?) && !REPLACEABLE_PROC_FILES.contains(&path) {
        return Err(io::Error::other("it is inside /proc"));
    }
    Ok(mount_point)
}

fn is_proc(file_system: rustix::fs::StatFs) -> bool {
    file_system.f_type as u64 == PROC_MAGIC
}

/// The flags for resolving a path so that links in the image cannot lead out of the container's root.
pub(super) fn within_root() -> ResolveFlags {
    ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS
}

/// Mounts everything that the configuration names, creates the working directory, runs the hooks and hides the masked
/// paths. Makes the root read-only if the configuration asks for it.
pub(super) fn mount_all(
    root: &OwnedFd,
    config: &Config,
    plan: &Plan,
    user_namespace: Option<&OwnedFd>,
) -> Result<(), Failure> {
    for mount in &config.mounts {
        let error_context = || format!("cannot mount {} ({})", mount.destination, mount.kind);
        match mount.kind.as_str() {
            "bind" if is_from_image(config, plan, mount) => bind_mount(root, mount, None)?,
            "bind" => bind_mount(root, mount, user_namespace)?,
            "cgroup" => cgroups::mount(root, config, mount).context(error_context)?,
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
                if kind == "tmpfs" && mount.destination == "/dev" {
                    dev::populate(root, plan).context(|| "cannot make /dev".to_owned())?;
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
    .map_err(|error| {
        let path = &config.process.cwd;
        Failure::Command(format!(
            "cannot make the working directory {path:?}: {error}"
        ))
    })?;
    hooks::run_all(&plan.hooks, config)?;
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

/// Whether a mount shows files of an image, whose owners were mapped when the image's layers were mounted.
fn is_from_image(config: &Config, plan: &Plan, mount: &Mount) -> bool {
    let images = plan.images.iter().map(|one| (VOLUMES_DIR, one.number));
    let copies = plan.copies.iter().map(|one| (UPPER, one.number));
    images.chain(copies).any(|(name, number)| {
        let directory = config.root.path.with_file_name(name);
        mount.source == directory.join(number.to_string())
    })
}

/// Creates a kernel file system, such as `proc` or `tmpfs`, and returns its detached mount. `mount.options` are those
/// of mount(8). `root_uid` is the host uid of root in the container.
pub(super) fn new_file_system(kind: &str, mount: &Mount, root_uid: u32) -> io::Result<OwnedFd> {
    let fs_context = fsopen(kind, FsOpenFlags::FSOPEN_CLOEXEC)?;
    fsconfig_set_string(&fs_context, "source", &mount.source)?;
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
    }
    fsconfig_create(&fs_context)?;
    let detached_mount = fsmount(&fs_context, FsMountFlags::FSMOUNT_CLOEXEC, attributes)?;
    if root_uid != 0 && matches!(kind, "devpts" | "mqueue") {
        // These have no option for the owner of their top directory.
        let (uid, gid) = (Uid::from_raw(root_uid), Gid::from_raw(root_uid));
        chownat(
            &detached_mount,
            "",
            Some(uid),
            Some(gid),
            AtFlags::EMPTY_PATH,
        )?;
    }
    Ok(detached_mount)
}

/// Mounts a file or directory of the host.
fn bind_mount(
    root: &OwnedFd,
    mount: &Mount,
    user_namespace: Option<&OwnedFd>,
) -> Result<(), Failure> {
    let error_context = || format!("cannot mount {} (bind)", mount.destination);
    let tree = clone_source(mount, user_namespace).context(error_context)?;
    let create = if is_directory(&tree).context(error_context)? {
        CreateIfMissing::Directory
    } else {
        CreateIfMissing::File
    };
    let target = open_mount_point(root, &mount.destination, create, within_root());
    let attached = target.and_then(|target| Ok(attach(tree, target)?));
    attached.map_err(|error| Failure::Command(format!("{}: {error}", error_context())))
}

/// Clones the source of a bind mount, and applies the mount's options.
fn clone_source(mount: &Mount, user_namespace: Option<&OwnedFd>) -> io::Result<OwnedFd> {
    let has_option = |name: &str| mount.options.iter().any(|option| option == name);
    let recursive = has_option("rbind");
    let tree = clone_tree(&mount.source, recursive)?;
    let propagation = if has_option("rshared") {
        // The source was prepared in the old root. Unmounting that must not reach the host's mounts below the source.
        let private = MountPropagationFlags::PRIVATE | MountPropagationFlags::REC;
        mount_change(&mount.source, private)?;
        MountPropagationFlags::SHARED
    } else if has_option("rslave") {
        MountPropagationFlags::DOWNSTREAM
    } else {
        MountPropagationFlags::PRIVATE
    };
    let change = MountChange {
        read_only: has_option("ro"),
        no_devices: has_option("nodev"),
        no_set_user_id: has_option("nosuid"),
        no_execute: has_option("noexec"),
        idmap_namespace: user_namespace.map(AsFd::as_fd),
        propagation: Some(propagation),
        recursive,
    };
    match change_mount(tree.as_fd(), change) {
        Err(error) if user_namespace.is_some() && error.kind() == io::ErrorKind::InvalidInput => {
            Err(io::Error::other(
                "its file system cannot map owners into a user namespace, as NFS, SMB and most FUSE cannot: set hostUsers: \
                 true in the pod",
            ))
        }
        changed => changed.map(|()| tree),
    }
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
            fsconfig_set_string(&fs_context, "source", "tmpfs")?;
            fsconfig_create(&fs_context)?;
            fsmount(
                &fs_context,
                FsMountFlags::FSMOUNT_CLOEXEC,
                MountAttrFlags::MOUNT_ATTR_RDONLY,
            )?
        } else {
            dev::clone_host_device(Path::new("/dev/null"))?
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
