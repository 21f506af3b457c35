//! [`Keeping`]: how a node keeps the cluster's state beyond its process.

use std::rc::Rc;
use std::sync::Arc;

use kagero_cluster::disk_link::{DiskLink, SyncWrites};
use kagero_cluster::raft::peer::keeping::KeepingOptions;
use kagero_env::Env;
use kagero_env::objects::{Objects, ObjectsError};
use kagero_env::repositories::Engine;
use kagero_env::state_files::{JournalFolder, ReservedFiles};
use kagero_keeping::disk::{Disk, Parts};
use kagero_keeping::membership::joiner::precautions::Precautions;
use kagero_machine::ingress::AccessLog;

use super::{Options, Watching};

/// What a machine has beside [`Setup::disk`](super::Setup::disk). With the default, the node writes only whole copies, and no
/// write waits for one.
#[derive(Default)]
pub struct Keeping {
    /// The folder of the journal.
    pub journal: Option<Arc<dyn JournalFolder>>,
    /// Appends to the files of the disk. A node that has only a journal keeps no copies: its "disk" is in memory too.
    pub reserved: Option<Rc<dyn ReservedFiles>>,
    /// When a change waits for the disk.
    pub sync_writes: SyncWrites,
    /// Whether the node should keep copies, and has no folder for them. It then warns the client of each write.
    pub lacks_disk: bool,
    /// Another cluster's object store, which is only read. A cluster without a state begins with its newest snapshot.
    pub restore_from: Option<Rc<dyn Objects>>,
    /// What follows from the machine's past.
    pub precautions: Precautions,
    /// Copies volumes into their backups. Without one, each backup is the whole folder.
    pub engine: Option<Rc<dyn Engine>>,
    /// The time between the backups of claims that name none, such as `6h`.
    pub backup_volumes: Option<String>,
    /// The version that the cluster reports once this node leads. Without one, the cluster keeps its own.
    pub kubernetes_version: Option<kagero_resource::ReportedVersion>,
    /// The most that `kagero image push` may bring the folder of pushed images to.
    pub image_bytes_max: Option<u64>,
    /// With it, the node stores its program as an image on request.
    pub program: Option<kagero_keeping::registry::PackProgram>,
    /// With it, the node takes part in the list of problems.
    pub watching: Option<Watching>,
    /// Whether the node, while it leads, keeps the end of failed containers' logs in the state.
    pub keeps_last_words: bool,
    /// With it, the node serves storage drivers.
    pub storage_drivers: Option<Rc<dyn kagero_env::storage_drivers::StorageDrivers>>,
    /// Gets a line for each request to an Ingress.
    pub access_log: Option<AccessLog>,
    /// With it, the node serves device plug-ins.
    pub devices: Option<Rc<kagero_env::devices::Devices>>,
    /// What the node also does while it leads.
    pub duty: Option<Rc<dyn kagero_apply::duty::Duty>>,
    /// How the repository of [`Setup`](super::Setup) is applied.
    pub following: kagero_leader::manifests::follow::Choices,
}

impl Keeping {
    /// Where the API finds out whether writes are kept.
    pub(super) fn link_for_clients(
        &self,
        disk: Option<&Disk>,
        node: &str,
    ) -> Option<Arc<DiskLink>> {
        if !self.lacks_disk {
            return disk.map(Disk::link);
        }
        let link = DiskLink::default();
        link.troubles().unkept = Some(format!(
            "node {node} cannot write to its --data-dir, so a reboot may undo this change: set another, or --local-snapshots false"
        ));
        Some(Arc::new(link))
    }

    /// Reads what earlier processes have left. Also returns what Raft's peer needs to keep its entries.
    pub(super) async fn open(
        &self,
        objects: Rc<dyn Objects>,
        env: &Env,
        options: &Options,
    ) -> Result<(Disk, Option<KeepingOptions>), ObjectsError> {
        if self.journal.is_none() && self.reserved.is_none() {
            return Ok((Disk::open(objects, options.init).await?, None));
        }
        let parts = Parts {
            node: options.name.clone(),
            boot_id: options.boot_id.clone(),
            journal: self.journal.clone(),
            reserved: self.reserved.clone(),
            network: env.network.clone(),
            entropy: env.entropy.clone(),
        };
        let disk = Disk::open_with(objects, options.init, Some(parts)).await?;
        let for_peer = KeepingOptions {
            node: options.name.clone(),
            boot_id: options.boot_id.clone(),
            journal: self.journal.clone(),
            sync_writes: disk.keeps_copies().then_some(self.sync_writes),
            link: disk.link(),
        };
        Ok((disk, Some(for_peer)))
    }
}
