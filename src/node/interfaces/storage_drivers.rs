//! [`StorageDrivers`]: how a node reaches its storage drivers (CSI), and where it records their mounts.

mod calls;
mod folders;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::io;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use kagero_csi::calls::{Call, Driver, Fault, FaultKind, Gauge, Socket, Step};

use crate::runtime::stats::FileSystemStats;
use crate::volumes::run_blocking;

/// The ledger's name in the data directory.
const LEDGER: &str = "storage-drivers.json";
/// The kubelet's time limit for a call.
const CALL_LIMIT: Duration = Duration::from_secs(120);

/// All that the node's mounter cannot do itself. Each call to a driver has a time limit.
#[async_trait(?Send)]
pub trait StorageDrivers {
    /// What [`Self::save_ledger`] has written last.
    fn ledger(&self) -> io::Result<Option<Vec<u8>>>;
    /// Replaces the ledger, so that it survives a power cut.
    async fn save_ledger(&self, content: Vec<u8>) -> io::Result<()>;
    /// The sockets in a folder. A folder that does not exist has none.
    async fn sockets(&self, folder: &str) -> io::Result<Vec<Socket>>;
    /// Asks who is at a socket, and tells it whether it is accepted. `None` for a plug-in of another kind.
    async fn register(&self, socket: &Socket) -> Result<Option<Driver>, String>;
    /// Makes a call, with the node's own work before and after it.
    async fn call(&self, driver: &Driver, call: Call) -> Result<(), Fault>;
    /// Asks a driver how full a volume is; `None` if it does not say.
    async fn measure(&self, gauge: Gauge) -> Option<FileSystemStats>;
}

/// The drivers of a real machine.
pub struct DriverSockets {
    ledger: PathBuf,
    call_limit: Duration,
    /// The volumes and methods for which a thread is at work. A mount that hangs keeps it for good.
    busy: Arc<Mutex<BTreeSet<(String, &'static str)>>>,
}

impl DriverSockets {
    /// Touches nothing.
    pub fn new(data_dir: &Path) -> Self {
        Self {
            ledger: data_dir.join(LEDGER),
            call_limit: CALL_LIMIT,
            busy: Arc::default(),
        }
    }

    async fn touch_folders(
        &self,
        call: &Call,
        work: fn(&Call) -> Result<(), Fault>,
    ) -> Result<(), Fault> {
        let key = (call.handle.clone(), call.step.method());
        let hangs = || {
            folders::fault(
                FaultKind::Broken,
                format!("{}: the volume's mount does not answer", call.step.method()),
            )
        };
        if !self
            .busy
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .insert(key.clone())
        {
            return Err(hangs());
        }
        let (busy, call) = (Arc::clone(&self.busy), call.clone());
        let working = run_blocking(move || {
            let result = work(&call);
            busy.lock()
                .unwrap_or_else(PoisonError::into_inner)
                .remove(&key);
            result
        });
        tokio::time::timeout(CALL_LIMIT, working)
            .await
            .map_err(|_| hangs())?
    }
}

#[async_trait(?Send)]
impl StorageDrivers for DriverSockets {
    fn ledger(&self) -> io::Result<Option<Vec<u8>>> {
        unless_missing(std::fs::read(&self.ledger))
    }

    async fn save_ledger(&self, content: Vec<u8>) -> io::Result<()> {
        let path = self.ledger.clone();
        run_blocking(move || {
            path.parent().map_or(Ok(()), |folder| {
                kagero_durable::create_folders(folder, 0o700)
            })?;
            kagero_durable::write(&path, &content, 0o600)
        })
        .await
    }

    async fn sockets(&self, folder: &str) -> io::Result<Vec<Socket>> {
        let folder = folder.to_owned();
        run_blocking(move || {
            let mut sockets = Vec::new();
            for entry in unless_missing(std::fs::read_dir(folder))?
                .into_iter()
                .flatten()
            {
                let entry = entry?;
                let found =
                    unless_missing(entry.metadata())?.filter(|it| it.file_type().is_socket());
                // As with the kubelet, a name that begins with a dot is not announced yet.
                if let Some(found) =
                    found.filter(|_| !entry.file_name().as_encoded_bytes().starts_with(b"."))
                {
                    let id = (
                        found.ino(),
                        found
                            .mtime()
                            .wrapping_mul(1_000_000_000)
                            .wrapping_add(found.mtime_nsec()),
                    );
                    sockets.push(Socket {
                        path: entry.path().to_string_lossy().into_owned(),
                        id,
                    });
                }
            }
            Ok(sockets)
        })
        .await
    }

    async fn register(&self, socket: &Socket) -> Result<Option<Driver>, String> {
        calls::register(Path::new(&socket.path)).await
    }

    async fn call(&self, driver: &Driver, call: Call) -> Result<(), Fault> {
        self.touch_folders(&call, folders::prepare).await?;
        calls::send(driver, call.clone(), self.call_limit).await?;
        self.touch_folders(&call, folders::finish).await?;
        match call.step {
            // Millions of files take long, so this has no limit.
            Step::Publish {
                target,
                group_change: Some(change),
                ..
            } => run_blocking(move || folders::change_group(&target, change)).await,
            _ => Ok(()),
        }
    }

    async fn measure(&self, gauge: Gauge) -> Option<FileSystemStats> {
        calls::measure(gauge, self.call_limit).await
    }
}

fn unless_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}
