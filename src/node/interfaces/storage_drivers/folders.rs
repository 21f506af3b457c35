//! The node's own work before and after a call to a driver.
//!
//! Only empty folders are removed, one by one. So nothing is ever deleted through a mount that a driver has left.

use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use kagero_csi::calls::{Call, Fault, FaultKind, GroupChange, Step};
use rustix::fs::{AtFlags, CWD, FileType, StatxAttributes, StatxFlags, statx};

use crate::volumes::give_to_group;

/// As with the kubelet.
const FOLDER_MODE: u32 = 0o750;
/// The folders of a pod's mount: `UID/volumes/kubernetes.io~csi/NAME/mount`.
const TARGET_DEPTH: usize = 5;
/// Those of the machine's mount: `HASH/globalmount`.
const STAGING_DEPTH: usize = 2;

/// Makes the folders that a driver expects.
pub(super) fn prepare(call: &Call) -> Result<(), Fault> {
    let folder = match &call.step {
        Step::Stage(_) => call.staging.as_deref().map(Path::new),
        Step::Publish { target, .. } => Path::new(target).parent(),
        _ => None,
    };
    let Some(folder) = folder else { return Ok(()) };
    match std::fs::DirBuilder::new()
        .recursive(true)
        .mode(FOLDER_MODE)
        .create(folder)
    {
        // A mount whose server is gone is no folder to the kernel. The driver repairs it.
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(fault(
            FaultKind::Refused,
            format!("cannot make {}: {error}", folder.display()),
        )),
        _ => Ok(()),
    }
}

/// Checks what a driver has done, and completes it.
pub(super) fn finish(call: &Call) -> Result<(), Fault> {
    match &call.step {
        Step::Publish { target, is_inline, .. } => check_mount(target, *is_inline).map_err(|why| {
            let message = format!(
                "the driver reports a mount at {target}, which the machine does not have: {why}. Its pod must mount \
                 that folder from the same path of the machine, with mountPropagation: Bidirectional"
            );
            fault(FaultKind::Broken, message)
        }),
        Step::Unpublish { target } => remove_empty(target, TARGET_DEPTH),
        Step::Unstage => call
            .staging
            .as_deref()
            .map_or(Ok(()), |staging| remove_empty(staging, STAGING_DEPTH)),
        Step::Stage(_) | Step::Expand { .. } => Ok(()),
    }
}

/// A driver may link the folder, or fill that of an inline volume. What a pod writes to a plain folder would not last.
fn check_mount(target: &str, is_inline: bool) -> io::Result<()> {
    let found = statx(CWD, target, AtFlags::SYMLINK_NOFOLLOW, StatxFlags::TYPE)?;
    let is_folder = FileType::from_raw_mode(found.stx_mode.into()) == FileType::Directory;
    if is_folder
        && !found.stx_attributes.contains(StatxAttributes::MOUNT_ROOT)
        && (!is_inline || std::fs::read_dir(target)?.next().is_none())
    {
        return Err(io::Error::other("it is a plain folder"));
    }
    Ok(())
}

/// Gives a published volume to the pod's `fsGroup`. As with the kubelet, a file server may refuse that.
pub(super) fn change_group(target: &str, change: GroupChange) -> Result<(), Fault> {
    match give_to_group(Path::new(target), change.group, change.trusts_root) {
        Err(error)
            if matches!(
                error.kind(),
                io::ErrorKind::PermissionDenied
                    | io::ErrorKind::Unsupported
                    | io::ErrorKind::ReadOnlyFilesystem
            ) =>
        {
            tracing::warn!(folder = target, %error, "a volume's files keep their group");
            Ok(())
        }
        result => result.map_err(|error| {
            fault(
                FaultKind::Unfinished,
                format!("cannot give its files to the fsGroup: {error}"),
            )
        }),
    }
}

/// Fails only if the mount itself is still there.
fn remove_empty(mount: &str, depth: usize) -> Result<(), Fault> {
    for folder in Path::new(mount).ancestors().take(depth) {
        let Err(error) = std::fs::remove_dir(folder) else {
            continue;
        };
        match error.kind() {
            io::ErrorKind::NotFound => {}
            io::ErrorKind::ResourceBusy if folder == Path::new(mount) => {
                return Err(fault(
                    FaultKind::Broken,
                    format!("the driver reports success, but {mount} is still mounted"),
                ));
            }
            // The pod has further volumes.
            io::ErrorKind::DirectoryNotEmpty if folder != Path::new(mount) => break,
            _ => {
                tracing::warn!(folder = %folder.display(), %error, "a folder of a storage driver stays");
                break;
            }
        }
    }
    Ok(())
}

pub(super) fn fault(kind: FaultKind, message: String) -> Fault {
    Fault { kind, message }
}
