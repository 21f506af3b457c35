//! [`Record`]: the file in which a node notes who it is, and what its state folder tells if that file is missing.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use kagero_protocol::standing::Remembered;
use kagero_resource::request::names;
use serde::{Deserialize, Serialize};

use crate::cli::machine;
use crate::cli::run::local_snapshots::FOLDER;

/// The record's name in each of its folders. No node can have this name, so it is never that of a data directory.
pub(in crate::cli) const FILE: &str = "node_identity.json";
/// It holds no secret, and root may rewrite it for a node that runs as another user.
const MODE: u32 = 0o644;

/// Who a node is. This is also the format of the file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(in crate::cli) struct Record {
    pub name: String,
    /// Whether the name is from `--name`, and not from the host.
    pub is_named: bool,
    pub machine: MachineIds,
    pub data_dir: PathBuf,
    pub run_dir: PathBuf,
    /// The id of the last cluster, as `kagero status` shows it. `None` before the first, and after `kagero reset`.
    pub cluster: Option<String>,
    /// Whether the node ran with `--init` in that cluster.
    pub had_init: bool,
}

/// What tells a machine from a clone of its disk. An id that cannot be read is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::cli) struct MachineIds {
    pub system: String,
    /// A hypervisor gives each clone its own, even if the image has kept `/etc/machine-id`.
    pub firmware: String,
}

impl MachineIds {
    pub fn read() -> Self {
        let firmware = fs::read_to_string("/sys/class/dmi/id/product_uuid").unwrap_or_default();
        Self {
            system: machine::machine_id(""),
            firmware: firmware.trim().to_lowercase(),
        }
    }

    pub fn may_be(&self, other: &Self) -> bool {
        agree(&self.system, &other.system) && self.may_have_firmware_of(other)
    }

    pub fn may_have_firmware_of(&self, other: &Self) -> bool {
        agree(&self.firmware, &other.firmware)
    }
}

fn agree(one: &str, other: &str) -> bool {
    one.is_empty() || other.is_empty() || one == other
}

impl Record {
    /// The record in `folder`; `None` if this user has none there. Fails if it is damaged.
    pub fn read(folder: &Path) -> io::Result<Option<Self>> {
        use ErrorKind::{NotADirectory, NotFound, PermissionDenied};
        let record: Self = match fs::read(folder.join(FILE)) {
            Err(error) if matches!(error.kind(), NotFound | NotADirectory | PermissionDenied) => {
                return Ok(None);
            }
            bytes => serde_json::from_slice(&bytes?)?,
        };
        match names::node_name_error(&record.name) {
            Some(problem) => Err(io::Error::other(format!("name: {problem}"))),
            None => Ok(Some(record)),
        }
    }

    /// Writes the record into `folder`, unless it is there already.
    pub fn write(&self, folder: &Path) -> io::Result<()> {
        if Self::read(folder).is_ok_and(|old| old.as_ref() == Some(self)) {
            return Ok(());
        }
        kagero_durable::write(&folder.join(FILE), &serde_json::to_vec_pretty(self)?, MODE)
    }
}

pub(super) fn cluster_text(id: u64) -> String {
    format!("{id:016x}")
}

/// The entries of a folder, in order. A folder that cannot be listed has none: the node reports that when it opens it.
pub(super) fn entries(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.path()).collect();
    paths.sort();
    paths
}

/// The newest intact record of the members in a data directory.
pub(super) fn remembered(data_dir: &Path) -> Option<Remembered> {
    let paths = entries(&data_dir.join(FOLDER).join("members"));
    let mut newest_first = paths.iter().rev();
    newest_first.find_map(|path| serde_json::from_slice(&fs::read(path).ok()?).ok())
}

/// The cluster that a node can return to from this data directory: it has a copy, or never had a replica.
pub(super) fn kept_cluster(data_dir: &Path) -> Option<String> {
    let remembered = remembered(data_dir)?;
    let cluster = cluster_text(remembered.cluster?);
    let is_copy = |path: &PathBuf| {
        path.extension().is_some_and(|end| end == "kagero")
            && path.to_string_lossy().contains(&cluster)
    };
    let copies = entries(&data_dir.join(FOLDER).join("snapshots"));
    (remembered.members.is_none() || copies.iter().any(is_copy)).then_some(cluster)
}
