//! [`Parts`]: what a node is made of, beside its [`Env`] and its [`Options`].

use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;

use kagero_apply::duty::Duty;
use kagero_distribution::registry::PackProgram;
use kagero_epochs::disk::{self, Disk};
use kagero_epochs::membership::joiner::precautions::Precautions;
use kagero_images::BlobCache;
use kagero_interfaces::Env;
use kagero_interfaces::checkpoint::Checkpoint;
use kagero_interfaces::devices::Devices;
use kagero_interfaces::lanes::{Lanes, OneThread};
use kagero_interfaces::objects::{Objects, ObjectsError};
use kagero_interfaces::repositories::Engine;
use kagero_interfaces::state_files::{JournalFolder, ReservedFiles};
use kagero_interfaces::storage_drivers::StorageDrivers;
use kagero_leader::manifests::follow::Repository;
use kagero_local_pods::addresses::AddressOptions;
use kagero_local_pods::ingress::{AccessLog, AddressRanges, Spool};
use kagero_replica::disk_link::{DiskLink, SyncWrites};
use kagero_replica::raft::peer::durability::DurabilityOptions;
use kagero_resource::cache::addresses;
use kagero_settings::Settings;
use kagero_settings::choices::SyncChoice;

use super::{Options, Watching};

/// A node's settings, and what its program has opened for it. The default is one thread, no disk and no history.
///
/// A setting needs no field here: whatever starts an actor reads it from `settings`, which each lane gets too.
pub struct Parts {
    /// The table's values. Where [`Options`] has a field for one, that field applies.
    pub settings: Arc<Settings>,
    /// Starts the lanes. The caller's own event loop is the lane `node`.
    pub lanes: Box<dyn Lanes>,
    /// Where the node keeps copies of the cluster's state and its members. It belongs to this node alone.
    pub disk: Option<Rc<dyn Objects>>,
    /// The folder of the journal. Without it and `reserved`, the node writes only whole copies, and no write waits for one.
    pub journal: Option<Arc<dyn JournalFolder>>,
    /// Appends to the files of the disk. A node that has only a journal keeps no copies: its "disk" is in memory too.
    pub reserved: Option<Rc<dyn ReservedFiles>>,
    /// Whether the node should keep copies, and has no folder for them. It then warns the client of each write.
    pub lacks_disk: bool,
    /// Another cluster's object store, which is only read. A cluster without a state begins with its newest snapshot.
    pub restore_from: Option<Rc<dyn Objects>>,
    /// What follows from the machine's past.
    pub precautions: Precautions,
    /// Copies volumes into their backups. Without one, each backup is the whole folder.
    pub engine: Option<Rc<dyn Engine>>,
    /// The addresses that move between machines, if this node holds any.
    pub addresses: Option<AddressOptions>,
    /// The addresses that a member without a runtime names for other nodes to hold.
    pub addresses_of_others: addresses::Settings,
    /// The proxies in front of the Ingresses, which may speak for their visitors.
    pub trusted_proxies: AddressRanges,
    /// Gets a line for each request to an Ingress.
    pub access_log: Option<AccessLog>,
    /// Keeps the slow uploads to an Ingress that are too large for memory.
    pub upload_spool: Option<Spool>,
    /// The repository of manifests that the cluster follows while this node leads.
    pub repository: Option<Repository>,
    /// The folder for pushed images, unless [`Options::registry`] names one. The first push creates it.
    pub pushed_images: Option<PathBuf>,
    /// With it, the node shares public images with other nodes.
    pub blob_cache: Option<BlobCache>,
    /// With it, the node stores its program as an image on request.
    pub program: Option<PackProgram>,
    /// With it, the node serves storage drivers.
    pub storage_drivers: Option<Rc<dyn StorageDrivers>>,
    /// With it, the node serves device plug-ins.
    pub devices: Option<Rc<Devices>>,
    /// With it, the node's next process can wake sleeping pods before it has a leader.
    pub sleepers: Option<Rc<dyn Checkpoint>>,
    /// What the node also does while it leads.
    pub duty: Option<Rc<dyn Duty>>,
    /// With it, the node takes part in the list of problems.
    pub watching: Option<Watching>,
    /// Whether the node keeps the history for the charts of `kagero ui`.
    pub keeps_history: bool,
    /// Whether the node, while it leads, keeps the end of failed containers' logs in the state.
    pub keeps_last_words: bool,
}

impl Default for Parts {
    fn default() -> Self {
        Self {
            settings: Arc::default(),
            lanes: Box::new(OneThread),
            disk: None,
            journal: None,
            reserved: None,
            lacks_disk: false,
            restore_from: None,
            precautions: Precautions::default(),
            engine: None,
            addresses: None,
            addresses_of_others: addresses::Settings::default(),
            trusted_proxies: AddressRanges::default(),
            access_log: None,
            upload_spool: None,
            repository: None,
            pushed_images: None,
            blob_cache: None,
            program: None,
            storage_drivers: None,
            devices: None,
            sleepers: None,
            duty: None,
            watching: None,
            keeps_history: false,
            keeps_last_words: false,
        }
    }
}

impl Parts {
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
    pub(super) async fn open_disk(
        &self,
        objects: Rc<dyn Objects>,
        env: &Env,
        options: &Options,
    ) -> Result<(Disk, Option<DurabilityOptions>), ObjectsError> {
        if self.journal.is_none() && self.reserved.is_none() {
            return Ok((Disk::open(objects, options.init).await?, None));
        }
        let parts = disk::Parts {
            node: options.name.clone(),
            boot_id: options.boot_id.clone(),
            journal: self.journal.clone(),
            reserved: self.reserved.clone(),
            network: env.network.clone(),
            entropy: env.entropy.clone(),
        };
        let disk = Disk::open_with(objects, options.init, Some(parts)).await?;
        let sync_writes = match self.settings.sync_writes {
            SyncChoice::Auto => SyncWrites::Auto,
            SyncChoice::Always => SyncWrites::Always,
            SyncChoice::Never => SyncWrites::Never,
        };
        let for_peer = DurabilityOptions {
            node: options.name.clone(),
            boot_id: options.boot_id.clone(),
            journal: self.journal.clone(),
            sync_writes: disk.keeps_copies().then_some(sync_writes),
            link: disk.link(),
        };
        Ok((disk, Some(for_peer)))
    }
}
