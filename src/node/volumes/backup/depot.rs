//! [`Depot`]: all that a volume's node needs from the object store for backups. A member has one of its own
//! ([`MemberDepot`]), and lends it to workers, which get no key of the cluster.

mod comparing;
mod files;
mod manifest;
mod member;
mod reading;
mod retention;
mod upkeep;
mod writing;

use std::cell::Cell;
use std::rc::Rc;

use async_trait::async_trait;
pub use comparing::{Comparison, LastBackup};
pub(crate) use files::counted;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kagero_interfaces::repositories::{Content, Engine, Failure, Packed, Repository, Version};
use kagero_records::claim_backups::Backup;
use kagero_resource::ObjectKey;
pub use member::{MemberDepot, ReadState, read_from};
pub(super) use retention::{kept, store_failed};
use serde::{Deserialize, Serialize};

use super::Reporter;
use super::source::Source;
use kagero_epochs::archive::Archive;

/// One claim, and no later one of its name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClaimId {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// Its UID.
    pub uid: String,
}

impl ClaimId {
    /// The claim with this metadata.
    pub fn of(claim: &ObjectMeta) -> Self {
        let parts = [&claim.namespace, &claim.name, &claim.uid];
        let [namespace, name, uid] = parts.map(|part| part.clone().unwrap_or_default());
        Self {
            namespace,
            name,
            uid,
        }
    }

    /// Its namespace and name.
    pub fn key(&self) -> ObjectKey {
        ObjectKey::new(&self.namespace, &self.name)
    }
}

/// A node's statement that it has a claim's current folder.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holding {
    /// The claim.
    pub claim: ClaimId,
    /// The generation of its volume.
    pub generation: u64,
    /// `None` if the node does not say, as none of release c41cf81e does.
    #[serde(default)]
    pub last_backup: Option<LastBackup>,
}

/// Why a backup is made.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Occasion {
    /// Its time has come, or the cluster needs it.
    #[default]
    Scheduled,
    /// A user has asked for it, so scheduled ones do not displace it.
    Saved,
    /// Its machine is about to leave. There is no time for pruning.
    Departure,
}

/// A version that is to become a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewBackup {
    /// The name of its repository.
    pub repository: String,
    /// The version.
    pub version: Version,
    /// The moment that it holds.
    pub time: Timestamp,
    /// Whether it was made only for a move, or because another claim of its pod has a shorter interval. The next but one
    /// then replaces it, unless the claim's own interval had passed.
    pub is_extra: bool,
    /// Why it is made.
    #[serde(default)]
    pub occasion: Occasion,
    /// Whether the folder has recorded it as its [`LastBackup`].
    #[serde(default)]
    pub is_recorded: bool,
}

/// A backup on its way to a folder.
pub struct Fetched {
    /// The data.
    pub content: Content,
    /// The size of its files, if that is known.
    pub bytes: Option<u64>,
    /// How many of these bytes `content` has given.
    pub progress: Rc<Cell<u64>>,
}

/// The backups, as one node may use them. Each call checks in the cluster's newest state that the claim is this node's
/// business.
#[async_trait(?Send)]
pub trait Depot {
    /// Where the data comes from for a claim that waits for a folder on this node. Works while the store is down.
    async fn source(&self, claim: &ClaimId) -> Result<Source, Failure>;

    /// The backup `object`, for a claim that waits for a folder on this node. Damage is noted in the backup's record.
    async fn fetch(&self, claim: &ClaimId, object: &str) -> Result<Fetched, Failure>;

    /// Compares the folder with the store, and brings the claim's record up to date.
    async fn compare(&self, holding: &Holding) -> Result<Comparison, Failure>;

    /// Notes that the folder still has the data of `backup`. Fails unless that is the newest one that can be restored.
    async fn confirm(&self, holding: &Holding, backup: &Backup) -> Result<(), Failure>;

    /// The repository for the next backup. Its files can be read and added, but not removed.
    async fn open(&self, holding: &Holding) -> Result<Repository, Failure>;

    /// Makes a version the claim's newest backup, and removes those that the claim does not keep. May take minutes.
    async fn commit(&self, holding: &Holding, new: NewBackup) -> Result<Backup, Failure>;

    /// Notes why a backup has failed, for `kagero status`. After damage, the next one begins a new repository.
    async fn note_failure(&self, holding: &Holding, failure: Failure) -> Result<(), Failure>;
}

/// A node's ways to the backups. Cheap to clone.
#[derive(Clone)]
pub struct Depots {
    /// Copies this node's folders.
    pub engine: Rc<dyn Engine>,
    /// This node's own depot, or a member's; `None` on a member without an object store.
    pub any: Option<Rc<dyn Depot>>,
    /// `None` without an object store.
    pub own: Option<MemberDepot>,
}

impl Depots {
    /// The depots of a member. Without an engine, whole folders are packed.
    pub fn new(
        archive: Option<Archive>,
        engine: Option<Rc<dyn Engine>>,
        read: ReadState,
        reporter: Reporter,
    ) -> Self {
        let engine = engine.unwrap_or_else(|| Rc::new(Packed::new(reporter.entropy.clone())));
        let own = archive.map(|archive| MemberDepot::new(archive, engine.clone(), read, reporter));
        let any = own.clone().map(|own| Rc::new(own) as Rc<dyn Depot>);
        Self { engine, any, own }
    }
}
