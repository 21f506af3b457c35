//! Fills a container's `/dev`. The device files are its own, so nothing that it does to them reaches the host's.

use std::fs;
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::path::Path;

use kagero_system_calls::{MountChange, change_mount};
use rustix::fs::{
    AtFlags, FileType, Gid, Mode, Uid, chmodat, chownat, makedev, mknodat, symlinkat,
};
use rustix::io::Errno;
use rustix::mount::MountPropagationFlags;

use super::mounts::{CreateIfMissing, open_or_create, within_root};
use super::root::{attach, clone_tree};
use crate::bundle::Plan;
use crate::devices;
use crate::oci::Device;

/// The symbolic links in `/dev`, as (name, target).
const DEV_LINKS: [(&str, &str); 5] = [
    ("fd", "/proc/self/fd"),
    ("ptmx", "pts/ptmx"),
    ("stderr", "/proc/self/fd/2"),
    ("stdin", "/proc/self/fd/0"),
    ("stdout", "/proc/self/fd/1"),
];

/// Fills the empty `/dev` below `root`. No volume may be mounted in it yet.
pub(super) fn populate(root: &OwnedFd, plan: &Plan) -> io::Result<()> {
    let dev = open_or_create(root, "dev", CreateIfMissing::Nothing, within_root())?;
    let of_host = plan.devices.then(devices::of_host).transpose()?;
    for device in devices::usual(plan.root_user).chain(of_host.into_iter().flatten()) {
        create_device(&dev, &device)?;
    }
    let core = Some(("core", "/proc/kcore")).filter(|(_, target)| Path::new(target).exists());
    for (name, target) in DEV_LINKS.into_iter().chain(core) {
        symlinkat(target, &dev, name)?;
        chown(&dev, name, plan.root_user, plan.root_user)?;
    }
    Ok(())
}

fn create_device(dev: &OwnedFd, device: &Device) -> io::Result<()> {
    let path = device.path.strip_prefix("/dev").map_err(io::Error::other)?;
    let path = &*path.to_string_lossy();
    if let Some((parent, _)) = path.rsplit_once('/') {
        open_or_create(dev, parent, CreateIfMissing::Directory, within_root())?;
    }
    let kind = match device.kind {
        'b' => FileType::BlockDevice,
        _ => FileType::CharacterDevice,
    };
    let number = makedev(device.major, device.minor);
    match mknodat(dev, path, kind, Mode::empty(), number) {
        // The node itself runs in a user namespace, or may not create this device.
        Err(Errno::PERM) => {
            let target = open_or_create(dev, path, CreateIfMissing::File, within_root())?;
            return Ok(attach(clone_host_device(&device.path)?, target)?);
        }
        created => created?,
    }
    chown(dev, path, device.uid, device.gid)?;
    let mode = Mode::from(device.file_mode);
    Ok(chmodat(dev, path, mode, AtFlags::empty())?)
}

fn chown(dev: &OwnedFd, path: &str, uid: u32, gid: u32) -> Result<(), Errno> {
    let (uid, gid) = (Uid::from_raw(uid), Gid::from_raw(gid));
    chownat(dev, path, Some(uid), Some(gid), AtFlags::SYMLINK_NOFOLLOW)
}

/// Returns a read-only mount of a host device. The device can still be read and written, but `chmod` and `chown` fail.
pub(super) fn clone_host_device(path: &Path) -> io::Result<OwnedFd> {
    let recursive = false;
    let device = clone_tree(path, recursive)?;
    let change = MountChange {
        read_only: true,
        no_set_user_id: true,
        no_execute: true,
        propagation: Some(MountPropagationFlags::PRIVATE),
        ..MountChange::default()
    };
    change_mount(device.as_fd(), change)?;
    Ok(device)
}

/// Opens `/dev/null` as a container's standard input, through a read-only mount. If the host's writable mount were
/// used, root in the container could change the device's mode and owner through `/proc/self/fd/0`.
pub(crate) fn open_null_input() -> io::Result<OwnedFd> {
    let device = clone_host_device(Path::new("/dev/null"))?;
    let opened = fs::File::open(format!("/proc/self/fd/{}", device.as_raw_fd()))?;
    Ok(opened.into())
}
