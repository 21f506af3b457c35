//! [`Records`]: which container has which device, for the node's next process.
//!
//! The file in the run directory binds, and lasts as long as containers do. The copy on disk only lets a pod have the
//! same devices after a reboot: the plug-in is asked anew then, because their files may have other names.

use std::cell::RefCell;
use std::path::{Path, PathBuf};
use std::{fs, io};

use kagero_agent::devices::{Holdings, Ledger};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::Mutex;
use tracing::warn;

use super::Settings;
use crate::checkpoint::{Checkpoint, FileCheckpoint};
use crate::volumes::run_blocking;

pub(super) struct Records {
    boot_id: String,
    path: PathBuf,
    copy_path: PathBuf,
    /// Orders the writes of the copy.
    copying: Mutex<()>,
}

impl Records {
    pub fn new(settings: &Settings) -> Self {
        Self {
            boot_id: settings.boot_id.clone(),
            path: settings.run_dir.join("devices.json"),
            copy_path: settings.data_dir.join("former-devices.json"),
            copying: Mutex::default(),
        }
    }

    /// What containers have. A run directory on a disk also has the file of an earlier boot.
    pub fn read(&self) -> Holdings {
        let (boot_id, holdings): (String, Holdings) =
            read(&self.path, "delete this node's pods that have devices");
        if boot_id == self.boot_id {
            holdings
        } else {
            Holdings::new()
        }
    }

    /// What containers have had.
    pub fn read_copy(&self) -> Holdings {
        read(&self.copy_path, "pods may get other devices than before")
    }

    pub fn write(&self, holdings: &Holdings) -> Result<(), String> {
        let written =
            FileCheckpoint::new(self.path.clone()).put(&encode(&(&self.boot_id, holdings)));
        written.map_err(|error| format!("cannot write {}: {error}", self.path.display()))
    }

    /// A failure holds up no pod.
    pub async fn write_copy(&self, ledger: &RefCell<Ledger>) {
        let _turn = self.copying.lock().await;
        let (path, bytes) = (
            self.copy_path.clone(),
            encode(&ledger.borrow().for_next_boot()),
        );
        if let Err(error) = run_blocking(move || kagero_durable::write(&path, &bytes, 0o600)).await
        {
            warn!(%error, "cannot write {}; after a reboot, pods may get other devices", self.copy_path.display());
        }
    }
}

fn encode(content: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(content).expect("all keys are strings")
}

fn read<T: DeserializeOwned + Default>(path: &Path, if_unreadable: &str) -> T {
    let read = fs::read(path).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?));
    read.unwrap_or_else(|error| {
        if error.kind() != io::ErrorKind::NotFound {
            warn!(%error, "cannot read {}; {if_unreadable}", path.display());
        }
        T::default()
    })
}
