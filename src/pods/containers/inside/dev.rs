//! Fills a container's `/dev`. The device files are its own, so nothing that it does to them reaches the host's.

use std::fs;
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::path::Path;

use kagero_system_calls::{MountChange, change_mount};
use rustix::fs::{
    AtFlags, FileType, Gid, Mode, Uid, chmodat, chownat, makedev, mknodat, symlinkat, unlinkat,
};
use rustix::io::Errno;
use rustix::mount::MountPropagationFlags;

use super::mounts::{CreateIfMissing, open_or_create, within_root};
use super::root::{attach, clone_tree};
use crate::bundle::Plan;
use crate::devices::{self, granted::Granted};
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
    let ordinary = devices::usual(plan.root_user).chain(of_host.into_iter().flatten());
    for device in
        ordinary.filter(|device| plan.granted.iter().all(|it| it.file.path != device.path))
    {
        create_device(root, &device, &device.path)?;
    }
    for Granted { file, source, .. } in &plan.granted {
        let [uid, gid] = [file.uid, file.gid].map(|id| id.saturating_add(plan.root_user));
        let created = create_device(
            root,
            &Device {
                uid,
                gid,
                ..file.clone()
            },
            source,
        );
        created.map_err(|error| io::Error::other(format!("{}: {error}", file.path.display())))?;
    }
    let core = Some(("core", "/proc/kcore")).filter(|(_, target)| Path::new(target).exists());
    for (name, target) in DEV_LINKS.into_iter().chain(core) {
        symlinkat(target, &dev, name)?;
        chown(&dev, name, plan.root_user, plan.root_user)?;
    }
    Ok(())
}

/// Makes the file of `device`, instead of any that is there. `source` is its file on the host.
fn create_device(root: &OwnedFd, device: &Device, source: &Path) -> io::Result<()> {
    let path = device.path.to_string_lossy();
    let (parent, name) = path.rsplit_once('/').unwrap_or(("", &path));
    let parent = open_or_create(root, parent, CreateIfMissing::Directory, within_root())?;
    let kind = match device.kind {
        'b' => FileType::BlockDevice,
        _ => FileType::CharacterDevice,
    };
    let make = || {
        mknodat(
            &parent,
            name,
            kind,
            Mode::empty(),
            makedev(device.major, device.minor),
        )
    };
    let made = match make() {
        Err(Errno::EXIST) => unlinkat(&parent, name, AtFlags::empty()).and_then(|()| make()),
        made => made,
    };
    match made {
        // The node itself runs in a user namespace, or may not create this device.
        Err(Errno::PERM) => {
            let target = open_or_create(&parent, name, CreateIfMissing::File, within_root())?;
            return Ok(attach(clone_host_device(source)?, target)?);
        }
        made => made?,
    }
    chown(&parent, name, device.uid, device.gid)?;
    let mode = Mode::from(device.file_mode);
    Ok(chmodat(&parent, name, mode, AtFlags::empty())?)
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
