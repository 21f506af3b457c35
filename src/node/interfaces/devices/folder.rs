//! [`Folder`]: where a node and its device plug-ins have their sockets.
//!
//! A machine has one folder that plug-ins know, and may have several nodes, or a kubelet. One node takes that *shared*
//! folder, if nothing else uses it. Any other has its *own* in its run directory, which its pods get instead. A node
//! keeps its choice until the machine reboots, because running plug-ins have the folder mounted.

use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::path::{Path, PathBuf};

use kagero_plugins::grpc;
use tokio::net::UnixListener;
use tracing::info;

use super::{Settings, Task};
use crate::volumes::{CLOSED_MODE, make_dirs};

/// The node's socket.
pub(super) const SOCKET: &str = "kubelet.sock";
/// The node's own folder, in its run directory. Only the folder above it is closed: the node may have another user than
/// its plug-ins, which often drop the capability to ignore that.
const OWN: &str = "device-plugins/sockets";
/// A file in the shared folder, with the run directory of the node that has taken it.
const OWNER: &str = "kagero-node";
/// A kubelet keeps this file in the folder.
const KUBELETS_CHECKPOINT: &str = "kubelet_internal_checkpoint";
/// As under a kubelet. Whoever can register a plug-in can give containers any file of the machine.
const SHARED_MODE: u32 = 0o750;
const SHARED_SOCKET_MODE: u32 = 0o600;
const OPEN_MODE: u32 = 0o777;

/// The folder that this node listens in.
pub(super) struct Folder {
    pub path: PathBuf,
    /// Keeps other nodes out of the shared folder.
    _lock: Option<File>,
    _server: Option<Task>,
}

impl Folder {
    /// Listens in a folder that is there, if this node may.
    pub async fn existing(settings: &Settings) -> io::Result<Option<(Self, UnixListener)>> {
        let (own, shared) = (settings.run_dir.join(OWN), &settings.shared_folder);
        if own.is_dir() {
            return Self::listen(own, None).map(Some);
        }
        if !shared.is_dir() {
            return Ok(None);
        }
        Ok(Self::in_shared(settings).await)
    }

    /// Listens, and makes a folder for that if needed.
    pub async fn create(settings: &Settings) -> io::Result<(Self, UnixListener)> {
        let own = settings.run_dir.join(OWN);
        if !own.is_dir()
            && let Some(opened) = Self::in_shared(settings).await
        {
            return Ok(opened);
        }
        make_dirs(own.parent().unwrap_or(&own), CLOSED_MODE)?;
        make_dirs(&own, OPEN_MODE)?;
        Self::listen(own, None)
    }

    pub fn served_by(self, server: Task) -> Self {
        Self {
            _server: Some(server),
            ..self
        }
    }

    async fn in_shared(settings: &Settings) -> Option<(Self, UnixListener)> {
        let shared = &settings.shared_folder;
        let lock = claim(shared, &settings.run_dir).await;
        let opened = lock.and_then(|lock| Self::listen(shared.clone(), Some(lock)));
        let log = |reason: &io::Error| info!(%reason, "this node leaves {} alone, so only device plug-ins in its pods can reach it", shared.display());
        opened.inspect_err(log).ok()
    }

    /// Removes all sockets first. That is how plug-ins learn that they must register again.
    fn listen(path: PathBuf, lock: Option<File>) -> io::Result<(Self, UnixListener)> {
        let open = || {
            for entry in fs::read_dir(&path)? {
                let entry = entry?;
                if entry.file_type().is_ok_and(|kind| kind.is_socket()) {
                    // Its plug-in may be faster.
                    fs::remove_file(entry.path()).or_else(|error| {
                        if error.kind() == ErrorKind::NotFound {
                            Ok(())
                        } else {
                            Err(error)
                        }
                    })?;
                }
            }
            let listener = grpc::listen(&path.join(SOCKET))?;
            let mode = if lock.is_some() {
                SHARED_SOCKET_MODE
            } else {
                OPEN_MODE
            };
            fs::set_permissions(path.join(SOCKET), fs::Permissions::from_mode(mode))?;
            Ok(listener)
        };
        let listener = open().map_err(|error: io::Error| {
            io::Error::new(error.kind(), format!("{}: {error}", path.display()))
        })?;
        Ok((
            Self {
                path,
                _lock: lock,
                _server: None,
            },
            listener,
        ))
    }
}

/// Makes the shared folder that of the node with `run_dir`, and returns its lock.
async fn claim(shared: &Path, run_dir: &Path) -> io::Result<File> {
    let refuse = |why: String| Err(io::Error::other(why));
    if let Some(parent) = shared.parent() {
        make_dirs(parent, 0o755)?;
    }
    make_dirs(shared, SHARED_MODE)?;
    let lock = File::open(shared)?;
    match lock.try_lock() {
        Ok(()) => {}
        Err(TryLockError::WouldBlock) => {
            return refuse("another node of this machine uses it".to_owned());
        }
        Err(TryLockError::Error(error)) => return Err(error),
    }
    let owner = match fs::read(shared.join(OWNER)) {
        Err(error) if error.kind() == ErrorKind::NotFound => None,
        read => Some(PathBuf::from(std::ffi::OsStr::from_bytes(&read?))),
    };
    // A kubelet that is stopped comes back to its plug-ins, so its files count as much as its socket.
    let socket = shared.join(SOCKET);
    if shared.join(KUBELETS_CHECKPOINT).exists()
        || (owner.is_none() && socket.exists())
        || grpc::is_served(&socket).await
    {
        return refuse("a kubelet uses it; if that is gone for good, remove the folder".to_owned());
    }
    match owner {
        Some(owner) if owner == run_dir => {}
        Some(owner) if owner.exists() => {
            return refuse(format!(
                "the node with the run directory {} uses it",
                owner.display()
            ));
        }
        _ => fs::write(shared.join(OWNER), run_dir.as_os_str().as_bytes())?,
    }
    Ok(lock)
}
