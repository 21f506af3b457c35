//! Mounts a container's root: an overlay of the image's layers and a writable layer. If the container has a user
//! namespace, the layers are mounted with shifted owners: each file owner is mapped to a user of that namespace.

use std::ffi::CString;
use std::fs;
use std::io::Read;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};

use kagero_system_calls::{MountChange, change_mount};
use rustix::fs::{CWD, FileType, Mode, OFlags, ResolveFlags, openat2};
use rustix::io::Errno;
use rustix::mount::{
    MountFlags, MountPropagationFlags, MoveMountFlags, OpenTreeFlags, mount_change, move_mount,
    open_tree,
};

use super::{Context, Failure, copy};
use crate::bundle::{ImageVolume, LAYERS, Plan, SubPathVolume, TOP_LAYER, UPPER, WORK};
use crate::config::{ROOTFS_DIR, VOLUMES_DIR};

/// The maximum number of bytes that are read from a file of an image, such as `/etc/passwd`.
const FILE_BYTES_MAX: u64 = 1 << 20;
/// The kernel gives up a confined lookup through `..`, as in the link `/var/run -> ../run`, if anything on the machine
/// is mounted or renamed meanwhile. That is common while many pods start.
const LOOKUP_TRIES_MAX: usize = 1_000;

/// Clones a mount without attaching it. If `recursive` is true, the mounts below it are cloned too.
pub(crate) fn clone_tree(path: &Path, recursive: bool) -> Result<OwnedFd, Errno> {
    let mut flags = OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC;
    flags.set(OpenTreeFlags::AT_RECURSIVE, recursive);
    open_tree(CWD, path, flags)
}

/// Attaches a mount to an open mount point.
pub(crate) fn attach(mount: impl AsFd, target: impl AsFd) -> Result<(), Errno> {
    let flags = MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH | MoveMountFlags::MOVE_MOUNT_T_EMPTY_PATH;
    move_mount(mount, "", target, "", flags)
}

/// Opens a path with `O_PATH`. The descriptor identifies the file, but cannot read or write it.
pub(crate) fn open_path(path: &Path) -> Result<OwnedFd, Errno> {
    rustix::fs::open(path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())
}

/// Like [`open_path`], for a path that `resolve` keeps within `directory`.
pub(super) fn open_within(
    directory: impl AsFd,
    path: &Path,
    resolve: ResolveFlags,
) -> Result<OwnedFd, Errno> {
    let flags = OFlags::PATH | OFlags::CLOEXEC;
    let tries =
        (0..LOOKUP_TRIES_MAX).map(|_| openat2(&directory, path, flags, Mode::empty(), resolve));
    let mut answers = tries.filter(|opened| !matches!(opened, Err(Errno::AGAIN)));
    answers.next().unwrap_or(Err(Errno::AGAIN))
}

/// Mounts the root and the volumes that `plan` lists. The mount points are in `directory`, the container's directory.
/// These mounts exist only in this process's mount namespace and vanish with the container's last process. Returns the
/// opened root.
pub(super) fn mount(
    directory: &Path,
    plan: &Plan,
    user_namespace: Option<&OwnedFd>,
) -> Result<OwnedFd, Failure> {
    // Only a clone that is made before the next step passes mounts back to the host.
    let (shared, others): (Vec<_>, Vec<_>) = plan.volumes.iter().partition(|one| one.is_shared);
    let shared_trees: Vec<_> = shared.iter().map(|one| clone_volume(one)).collect();
    mount_change(
        "/",
        MountPropagationFlags::DOWNSTREAM | MountPropagationFlags::REC,
    )
    .context(|| "cannot keep mounts apart from the host's".to_owned())?;
    std::env::set_current_dir(directory)
        .context(|| format!("cannot enter {}", directory.display()))?;
    if user_namespace.is_some() {
        for (number, layer) in plan.layers.iter().enumerate() {
            mount_layer(
                layer,
                &Path::new(LAYERS).join(number.to_string()),
                user_namespace,
            )
            .context(|| format!("cannot shift the owners of layer {}", layer.display()))?;
        }
    }
    let lower_dirs: Vec<String> = (0..plan.layers.len())
        .rev()
        .map(|number| number.to_string())
        .collect();
    // The writable layer is deleted with the container, so it never needs to be synced to disk (`volatile`).
    let options = format!(
        "lowerdir={},upperdir=../{TOP_LAYER},workdir=../{WORK},volatile",
        lower_dirs.join(":")
    );
    let flags = MountFlags::empty();
    mount_overlay(LAYERS, Path::new(ROOTFS_DIR), flags, options).context(|| {
        let layer_count = plan.layers.len();
        format!(
            "cannot mount {layer_count} layers as an overlay in {} (that needs the kernel's module overlay, and --data-dir on ext4, XFS, \
             Btrfs or tmpfs)",
            directory.display()
        )
    })?;
    let other_trees = others.iter().map(|one| (one, clone_volume(one)));
    for (volume, tree) in shared.iter().zip(shared_trees).chain(other_trees) {
        let target = Path::new(VOLUMES_DIR).join(volume.number.to_string());
        attach_at_new_path(&tree?, &target)
            .context(|| format!("cannot show {}", volume.directory.display()))?;
    }
    for image in &plan.images {
        mount_image(image, user_namespace).context(|| {
            format!(
                "cannot mount {} of an image",
                Path::new("/").join(&image.path).display()
            )
        })?;
    }
    let root = open_path(Path::new(ROOTFS_DIR)).context(|| "cannot open the root".to_owned())?;
    for volume in &plan.copies {
        let target = Path::new(UPPER).join(volume.number.to_string());
        copy::from_image(&root, &volume.path, &target)
            .context(|| format!("cannot copy the image's VOLUME {}", volume.path.display()))?;
    }
    Ok(root)
}

/// Clones the mounts at a volume's path.
fn clone_volume(volume: &SubPathVolume) -> Result<OwnedFd, Failure> {
    let source = if volume.path.as_os_str().is_empty() {
        open_path(&volume.directory)
    } else {
        open_beneath(&volume.directory, &volume.path)
    };
    source.and_then(|source| clone_opened(&source)).context(|| {
        let path = volume.directory.join(&volume.path);
        format!("cannot find {} within its volume", path.display())
    })
}

/// Mounts an overlay. The paths in its options are relative to `base_dir`, to keep them short. The kernel accepts at
/// most one memory page of options, and an image may have 500 layers.
fn mount_overlay(
    base_dir: &str,
    mount_point: &Path,
    flags: MountFlags,
    options: String,
) -> std::io::Result<()> {
    let (mount_point, options) = (Path::new("..").join(mount_point), CString::new(options)?);
    std::env::set_current_dir(base_dir)?;
    rustix::mount::mount("overlay", mount_point, "overlay", flags, options.as_c_str())?;
    std::env::set_current_dir("..")
}

/// Mounts a layer on a directory. With a user namespace, the file owners are mapped to the container's users.
fn mount_layer(
    layer: &Path,
    mount_point: &Path,
    user_namespace: Option<&OwnedFd>,
) -> std::io::Result<()> {
    let recursive = false;
    let tree = clone_tree(layer, recursive)?;
    if let Some(user_namespace) = user_namespace {
        let change = MountChange {
            idmap_namespace: Some(user_namespace.as_fd()),
            ..MountChange::default()
        };
        change_mount(tree.as_fd(), change)?;
    }
    Ok(attach(tree, open_path(mount_point)?)?)
}

/// Mounts an image volume in the `VOLUMES_DIR` directory, as a read-only overlay of the image's layers.
fn mount_image(image: &ImageVolume, user_namespace: Option<&OwnedFd>) -> std::io::Result<()> {
    let dir_name = |suffix: &str| format!("{}.{suffix}", image.number);
    let create_directory = |suffix: &str| {
        let path = Path::new(VOLUMES_DIR).join(dir_name(suffix));
        fs::create_dir(&path).map(|()| path)
    };
    // The kernel requires at least two layers, so add an empty layer on top.
    create_directory("empty")?;
    let mut options = format!("lowerdir={}", dir_name("empty"));
    for (number, layer) in image.layers.iter().enumerate().rev() {
        let number = number.to_string();
        mount_layer(layer, &create_directory(&number)?, user_namespace)?;
        options = format!("{options}:{}", dir_name(&number));
    }
    let overlay_path = create_directory("all")?;
    let flags = MountFlags::NODEV | MountFlags::RDONLY;
    mount_overlay(VOLUMES_DIR, &overlay_path, flags, options)?;
    let source = open_beneath(&overlay_path, &Path::new(".").join(&image.path))?;
    attach_at_new_path(
        &clone_opened(&source)?,
        &Path::new(VOLUMES_DIR).join(image.number.to_string()),
    )
}

/// Opens a path below a directory. Refuses links that lead out of the directory, even links created during the call.
fn open_beneath(directory: &Path, path: &Path) -> Result<OwnedFd, Errno> {
    let directory = open_path(directory)?;
    let resolve = ResolveFlags::BENEATH | ResolveFlags::NO_MAGICLINKS;
    open_within(directory, path, resolve)
}

/// Like [`clone_tree`], for an open file or directory, with the mounts below it.
fn clone_opened(source: &OwnedFd) -> Result<OwnedFd, Errno> {
    let flags = OpenTreeFlags::OPEN_TREE_CLONE
        | OpenTreeFlags::OPEN_TREE_CLOEXEC
        | OpenTreeFlags::AT_EMPTY_PATH
        | OpenTreeFlags::AT_RECURSIVE;
    open_tree(source, "", flags)
}

/// Creates the mount point `target`, and attaches a cloned file or directory to it.
fn attach_at_new_path(tree: &OwnedFd, target: &Path) -> std::io::Result<()> {
    if is_directory(tree)? {
        fs::create_dir_all(target)?;
    } else {
        fs::write(target, "")?;
    }
    Ok(attach(tree, open_path(target)?)?)
}

/// Whether an open file is a directory.
pub(super) fn is_directory(file: impl AsFd) -> Result<bool, Errno> {
    let mode = rustix::fs::fstat(file)?.st_mode;
    Ok(FileType::from_raw_mode(mode).is_dir())
}

/// Reads a small file from an image's layers. Returns an empty string if the file does not exist. The highest layer
/// that contains or deletes the file determines the result. Links are followed within one layer only.
pub(crate) fn read_image_file(layers: &[PathBuf], path: &str) -> std::io::Result<String> {
    let resolve = ResolveFlags::IN_ROOT | ResolveFlags::NO_MAGICLINKS;
    for layer in layers.iter().rev() {
        let path_fd = match open_within(open_path(layer)?, Path::new(path), resolve) {
            Ok(path_fd) => path_fd,
            Err(Errno::NOENT | Errno::NOTDIR) => continue,
            Err(error) => return Err(error.into()),
        };
        // Treat anything except a regular file as missing. A device node either marks a deleted file, or is a real
        // device that must not be opened.
        if !FileType::from_raw_mode(rustix::fs::fstat(&path_fd)?.st_mode).is_file() {
            break;
        }
        let file = fs::File::open(format!("/proc/self/fd/{}", path_fd.as_raw_fd()))?;
        let mut bytes = Vec::new();
        file.take(FILE_BYTES_MAX).read_to_end(&mut bytes)?;
        return Ok(String::from_utf8_lossy(&bytes).into_owned());
    }
    Ok(String::new())
}
