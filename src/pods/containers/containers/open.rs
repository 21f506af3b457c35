//! [`Containers::open`]: prepares the state directory, and cleans up after a reboot or after the *agent* (the node's
//! process) was killed. Then starts the *keeper*, the parent process of all containers.

use std::fs;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, Instant};

use kagero_system_calls::{MountChange, change_mount};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::FlockOperation;
use rustix::io::Errno;
use rustix::mount::{UnmountFlags, unmount};
use rustix::net::SocketAddrUnix;

use super::{Containers, PROGRAM_FILE, SANDBOXES_DIR, Settings, list_directories};
use crate::error::{Context, Error};
use crate::keeper::{self, CONTAINERS_DIR, Request};
use crate::wire::{self, Wire};
use crate::{bundle, helper, inside};

/// How long a new agent waits for containers whose start the previous agent requested. A start takes milliseconds,
/// unless mounting a volume hangs.
const PENDING_STARTS_TIMEOUT: Duration = Duration::from_secs(10);
/// How often the new agent checks whether one of these containers has started.
const POLL_INTERVAL: Timespec = Timespec {
    tv_sec: 0,
    tv_nsec: 5_000_000,
};

impl Containers {
    /// Opens the node's containers and starts the keeper if there is none. Running containers are not affected.
    pub fn open(settings: Settings) -> Result<Self, Error> {
        let state = settings.state.clone();
        let containers = Self { settings };
        containers
            .prepare()
            .context(|| format!("cannot use {}", state.display()))?;
        Ok(containers)
    }

    fn prepare(&self) -> io::Result<()> {
        let state = &self.settings.state;
        for name in [CONTAINERS_DIR, SANDBOXES_DIR] {
            // This may create the data directory, which has files that must last.
            kagero_durable::create_folders(&state.join(name), 0o700)?;
        }
        let lock = self.lock()?;
        self.mount_program()?;
        self.clear_leftovers()?;
        drop(lock);
        self.connect()?;
        self.wait_for_pending_starts()
    }

    /// Waits for containers that the keeper is still starting for a previous, killed agent. Until its command runs, such
    /// a container looks as if its start had never been requested. Without this wait, the new agent would remove the
    /// container and start it again, so the command could run twice.
    fn wait_for_pending_starts(&self) -> io::Result<()> {
        let started_at = Instant::now();
        for directory in list_directories(&self.settings.state.join(CONTAINERS_DIR))? {
            let has_started = || directory.join(bundle::PROCESS).exists();
            if has_started() {
                continue;
            }
            // The keeper closes this connection if it does not know the container, or if the start fails.
            let keeper = self.send_request(&Request::Wait(directory.clone()), &[])?;
            while !has_started() && started_at.elapsed() < PENDING_STARTS_TIMEOUT {
                match poll(
                    &mut [PollFd::new(&keeper, PollFlags::IN)],
                    Some(&POLL_INTERVAL),
                ) {
                    Ok(0) | Err(Errno::INTR) => {}
                    Ok(_) => break,
                    Err(error) => return Err(error.into()),
                }
            }
        }
        Ok(())
    }

    /// Connects to the keeper. If none is running, starts a new one, which takes over all containers.
    pub(super) fn connect(&self) -> io::Result<Wire> {
        let address = SocketAddrUnix::new(self.settings.state.join(keeper::SOCKET))?;
        if let Ok(keeper) = Wire::connect(&address) {
            return Ok(keeper);
        }
        let lock = self.lock()?;
        // Another thread or agent may have started a keeper in the meantime.
        if Wire::connect(&address).is_err() {
            self.start_keeper(&address)?;
        }
        drop(lock);
        Wire::connect(&address)
    }

    /// Takes the lock that is held while the state directory is prepared and while a keeper is started.
    fn lock(&self) -> io::Result<fs::File> {
        let lock = fs::File::create(self.settings.state.join("lock"))?;
        rustix::fs::flock(&lock, FlockOperation::LockExclusive)?;
        Ok(lock)
    }

    fn start_keeper(&self, address: &SocketAddrUnix) -> io::Result<()> {
        let state = &self.settings.state;
        let socket = wire::listen(&state.join(keeper::SOCKET), address)?;
        let status = self
            .helper_command(helper::START_KEEPER, state)
            .arg(&self.settings.cgroup)
            .stdin(socket)
            .status()?;
        // The new keeper answers once it has taken over the containers of the previous keeper.
        let is_ready =
            status.success() && Wire::connect(address).is_ok_and(|keeper| watch(keeper).is_ok());
        if is_ready {
            return Ok(());
        }
        let log = state.join(helper::KEEPER_LOG);
        let output = fs::read_to_string(&log).unwrap_or_default();
        let reason = output.lines().last().unwrap_or("its log is empty");
        Err(io::Error::other(format!(
            "the keeper did not start: {reason}"
        )))
    }

    /// Mounts this program read-only in the state directory. Helper processes, such as the keeper, execute the mounted
    /// file, so a container cannot overwrite the program through `/proc/<pid>/exe` (CVE-2019-5736).
    fn mount_program(&self) -> io::Result<()> {
        let (source, mount_point) = (
            Path::new(&self.settings.helper[0]),
            self.settings.state.join(PROGRAM_FILE),
        );
        let is_same_file = |one: &fs::Metadata, other: &fs::Metadata| {
            (one.dev(), one.ino()) == (other.dev(), other.ino())
        };
        match fs::metadata(&mount_point) {
            Ok(mounted) if is_same_file(&mounted, &fs::metadata(source)?) => return Ok(()),
            Ok(_) => unmount_all(&mount_point)?,
            Err(_) => fs::write(&mount_point, "")?,
        }
        let recursive = false;
        let program_mount = inside::clone_tree(source, recursive)?;
        change_mount(
            program_mount.as_fd(),
            MountChange {
                read_only: true,
                ..MountChange::default()
            },
        )?;
        Ok(inside::attach(
            program_mount,
            inside::open_path(&mount_point)?,
        )?)
    }
}

/// Asks the keeper to send a message whenever a container ends. Waits until the keeper has read the request.
pub(super) fn watch(keeper: Wire) -> io::Result<OwnedFd> {
    keeper.send(&Request::Watch, &[])?;
    let keeper: OwnedFd = keeper.into();
    // The keeper confirms the request with one byte.
    match rustix::io::read(&keeper, &mut [0; 1])? {
        0 => Err(io::ErrorKind::ConnectionReset.into()),
        _ => Ok(keeper),
    }
}

/// Unmounts everything that is mounted on a path.
pub(super) fn unmount_all(path: &Path) -> io::Result<()> {
    loop {
        match unmount(path, UnmountFlags::DETACH) {
            Ok(()) => {}
            Err(Errno::INVAL | Errno::NOENT) => return Ok(()),
            Err(error) => return Err(error.into()),
        }
    }
}
