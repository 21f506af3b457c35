//! The cluster's archive in an object store: snapshots of its state, node lists, and claims of its epochs.
//!
//! An *epoch* is one generation of a cluster: each bootstrap, restore or recovery begins a new epoch. The archive at
//! one URL holds all epochs of one cluster.
//!
//! A node *claims* an epoch before it saves any data for it, and if it can, before it begins it. It creates an object
//! that is named after the epoch. The object store lets only one node create that object. Claims are never removed. If
//! a claimed epoch never began, a second object marks the claim as void.
//!
//! Every operation has a timeout. This file does not decide when to save, bootstrap or recover; its callers do.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use kagero_interfaces::objects::{OPERATION_DECRYPT, Objects, ObjectsError};
use kagero_raft::ClusterId;
use kagero_replica::raft::cluster_view::ClusterView;
use kagero_store::Store;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

mod backups;
mod claim;
mod format;
pub mod guard;
mod history;
mod images;
pub mod lineage;
mod node_list;
pub mod node_lists;
pub mod ownership;
mod remedy;
pub mod restore_record;
pub mod snapshots;
#[cfg(test)]
mod tests;
mod tiers;
pub mod trial;
mod volumes;
mod waits;

pub use backups::{ListedSnapshot, Listing, SnapshotKind, VolumeBackup};
pub use claim::{ClaimRefused, EpochClaim, EpochClaims, Purpose};
pub(crate) use format::encode_base;
pub use format::{Header, SnapshotError, SnapshotName, decode, encode};
pub use images::blob_object;
pub use node_list::{ListedNode, NodeList, NodeListName, listed_nodes};
pub use tiers::Tiers;
pub use waits::WAIT_STEP;

/// The timeout for listing, claiming and deleting. These operations transfer only a few KB.
const SMALL_OBJECT_TIMEOUT_MS: u64 = 20_000;
/// The same, while a cluster waits that can do without the store.
const IMPATIENT_TIMEOUT_MS: u64 = 4_000;
/// The timeout for transferring a snapshot. Enough for a few hundred MB at 10 Mbit/s.
const SNAPSHOT_TIMEOUT_MS: u64 = 200_000;
/// The size limit for node lists and epoch claims. A list of 5,000 nodes is about ten times smaller than this limit, and a
/// claim has a few hundred bytes.
const SMALL_OBJECT_BYTES_MAX: u64 = 16 << 20;
/// The size limit for reading and writing a snapshot. The whole snapshot is held in memory, next to the decoded state.
const SNAPSHOT_BYTES_MAX: u64 = 4 << 30;
/// How many snapshots the current epoch and the previous epoch each keep. The older
/// snapshots are fallbacks in case the newest snapshot is damaged. `backups.rs` keeps hourly and daily copies.
const SNAPSHOTS_KEPT: usize = 3;
/// How many earlier epochs keep at least their newest snapshot, in case a restore was a mistake.
const EARLIER_EPOCHS_KEPT: usize = 3;

/// Why an operation of the archive failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ArchiveError {
    /// The object store failed.
    #[error(transparent)]
    Objects(#[from] ObjectsError),
    /// The object store did not answer in time.
    #[error(
        "{store} did not {operation} {name} within {} s; check that the store is up, and that this node reaches it",
        .within.as_secs()
    )]
    Timeout {
        /// The store's URL.
        store: String,
        /// The operation, as a verb.
        operation: &'static str,
        /// The object or folder.
        name: String,
        /// The timeout.
        within: Duration,
    },
    /// An epoch claim or a node list cannot be read, so the nodes that it names are unknown.
    #[error(
        "{name} in {store} cannot be read: {reason}; remove it if you know that it is not needed"
    )]
    Damaged {
        /// The object's name.
        name: String,
        /// The store's URL.
        store: String,
        /// Why it cannot be read.
        reason: String,
    },
    /// The archive holds objects of more than one cluster.
    #[error(
        "{store} holds objects of several clusters: {}; a cluster is restored from one. Keep one, and move the \
         objects of the others away: their claims in generations/, their folders in snapshots/ and rosters/",
        .clusters.join(", ")
    )]
    SeveralClusters {
        /// The store's URL.
        store: String,
        /// The clusters' ids.
        clusters: Vec<String>,
    },
    /// There are snapshots, and none of them can be read.
    #[error(
        "none of the snapshots in {store} can be read ({}); {}",
        .skipped.join("; "),
        remedy::for_problems(.skipped)
    )]
    NoReadableSnapshot {
        /// The store's URL.
        store: String,
        /// The name of each snapshot, with its error.
        skipped: Vec<String>,
    },
}

/// A snapshot that was read from the archive.
#[derive(Debug)]
pub struct FoundSnapshot {
    /// The name of the snapshot's object.
    pub name: String,
    /// The snapshot's header.
    pub header: Header,
    /// The cluster's state, as the snapshot holds it.
    pub store: Store,
    /// Newer snapshots that could not be read, each with its error.
    pub skipped: Vec<String>,
}

/// The archive. Cheap to clone.
#[derive(Clone)]
pub struct Archive {
    objects: Rc<dyn Objects>,
    /// The state of the node that uses it. Without it, histories differ only in their epochs' numbers.
    state: Option<watch::Receiver<Option<ClusterView>>>,
    /// Takes the place of [`SMALL_OBJECT_TIMEOUT_MS`].
    small_timeout_ms: u64,
    /// When this process first saw each object of `waits.rs`.
    seen: Rc<RefCell<BTreeMap<String, Instant>>>,
}

impl Archive {
    /// An archive in this object store.
    pub fn new(objects: Rc<dyn Objects>) -> Self {
        Self {
            objects,
            state: None,
            small_timeout_ms: SMALL_OBJECT_TIMEOUT_MS,
            seen: Rc::default(),
        }
    }

    /// Lets [`ownership`] compare the epoch claims with this node's state.
    #[doc(hidden)]
    #[must_use]
    pub fn with_state(self, state: watch::Receiver<Option<ClusterView>>) -> Self {
        Self {
            state: Some(state),
            ..self
        }
    }

    /// For a cluster that can do without the store.
    pub(crate) fn impatient(self) -> Self {
        Self {
            small_timeout_ms: IMPATIENT_TIMEOUT_MS,
            ..self
        }
    }

    /// Whether only one of two epoch claims at the same time can win.
    pub(crate) async fn orders_claims(&self) -> Result<bool, ArchiveError> {
        let answer = self.objects.has_conditional_writes();
        self.with_timeout(SMALL_OBJECT_TIMEOUT_MS, "write", "checks/", answer)
            .await
    }

    /// The object store's URL, for messages.
    pub fn url(&self) -> &str {
        self.objects.url()
    }

    /// The fingerprint of the secret that encrypts new snapshots. `None` if snapshots are not encrypted.
    pub fn encryption_fingerprint(&self) -> Option<String> {
        self.objects.encryption_fingerprint()
    }

    /// All epochs that were ever claimed.
    pub async fn epoch_claims(&self) -> Result<EpochClaims, ArchiveError> {
        Ok(EpochClaims::of(&self.list(claim::FOLDER).await?))
    }

    /// Reads the claim of an epoch. The epoch must be one that [`Archive::epoch_claims`] has returned.
    pub async fn claim_of(&self, epoch: u64) -> Result<EpochClaim, ArchiveError> {
        let name = claim::name(epoch);
        let found = self.read_claim(&name).await?;
        found.ok_or_else(|| self.damaged_error(&name, "it was just listed, and is gone"))
    }

    /// Claims an epoch. Returns the winning claim: `new_claim`, or the claim that another node made first.
    ///
    /// If the archive is empty, epoch 0 is claimed first. Two clusters that find the archive empty may want different
    /// epochs. But both compete for epoch 0, so only one of them can use the archive.
    pub async fn claim(&self, new_claim: &EpochClaim) -> Result<EpochClaim, ArchiveError> {
        if new_claim.epoch > 0 && self.epoch_claims().await?.latest.is_none() {
            let epoch = 0;
            let first_claim = EpochClaim {
                epoch,
                ..new_claim.clone()
            };
            let winner = self.create_claim(&first_claim).await?;
            if winner.cluster != new_claim.cluster {
                return Ok(winner);
            }
        }
        self.create_claim(new_claim).await
    }

    /// Like [`Self::claim`], for a caller that has judged the claims up to `latest`. It first competes for the number after
    /// that one, so it loses against any claim that it has not seen.
    pub(crate) async fn claim_after(
        &self,
        latest: Option<u64>,
        new_claim: &EpochClaim,
    ) -> Result<EpochClaim, ArchiveError> {
        let epoch = latest.map_or(0, |latest| latest.saturating_add(1));
        if epoch < new_claim.epoch {
            let winner = self
                .create_claim(&EpochClaim {
                    epoch,
                    ..new_claim.clone()
                })
                .await?;
            if winner.claimant != new_claim.claimant {
                return Ok(winner);
            }
        }
        self.create_claim(new_claim).await
    }

    /// Creates an epoch claim, and reads it back to find out which node won. Reading back is necessary because the response to
    /// the write may be lost. Also, some object stores ignore the condition "create only if absent"; there, reading
    /// back usually still finds the winner.
    async fn create_claim(&self, new_claim: &EpochClaim) -> Result<EpochClaim, ArchiveError> {
        let name = claim::name(new_claim.epoch);
        let created = self.objects.create(&name, vec![new_claim.encode()]);
        let created = self
            .with_timeout(SMALL_OBJECT_TIMEOUT_MS, "write", &name, created)
            .await;
        match (self.read_claim(&name).await, created) {
            (Ok(Some(found)), _) => Ok(found),
            // The read failed, but the object store has confirmed that this call created the object.
            (Err(_), Ok(true)) => Ok(new_claim.clone()),
            (Ok(None), Ok(_)) => Err(self.damaged_error(&name, "it was just written, and is gone")),
            // The winner is unknown. `Ok(false)` from the write means that the object existed already.
            (Ok(None) | Err(_), Err(error)) | (Err(error), Ok(false)) => Err(error),
        }
    }

    /// Marks an epoch claim as void, permanently. The caller must be sure that the claimed epoch never began and never will.
    pub async fn make_void(&self, claim: &EpochClaim) -> Result<(), ArchiveError> {
        let name = claim::void_name(claim.epoch);
        let created = self.objects.create(&name, vec![claim.encode()]);
        self.with_timeout(SMALL_OBJECT_TIMEOUT_MS, "write", &name, created)
            .await?;
        Ok(())
    }

    /// Whether the archive holds a snapshot or a node list of this epoch or a later one.
    pub async fn has_data_since(&self, epoch: u64) -> Result<bool, ArchiveError> {
        let snapshot_names = self.snapshot_names().await?;
        let node_list_names = self.node_list_names(node_list::FOLDER).await?;
        let snapshot_epochs = snapshot_names.iter().map(|name| name.epoch);
        let mut epochs = snapshot_epochs.chain(node_list_names.iter().map(|name| name.0.epoch));
        Ok(epochs.any(|saved_epoch| saved_epoch >= epoch))
    }

    /// The newest snapshot's name, even if that snapshot cannot be read.
    pub async fn newest_snapshot_name(&self) -> Result<Option<SnapshotName>, ArchiveError> {
        Ok(self.snapshot_names().await?.pop())
    }

    /// The newest node list of a cluster, if there is any.
    pub async fn newest_node_list(&self, cluster: u64) -> Result<Option<NodeList>, ArchiveError> {
        let Some(name) = self
            .node_list_names(&node_list::folder(cluster))
            .await?
            .pop()
        else {
            return Ok(None);
        };
        let path = name.path();
        let read = self.objects.read(&path, SMALL_OBJECT_BYTES_MAX);
        let bytes = self
            .with_timeout(SMALL_OBJECT_TIMEOUT_MS, "read", &path, read)
            .await?;
        // The leader may have just replaced this list with a newer one. The caller tries again.
        let bytes =
            bytes.ok_or_else(|| self.damaged_error(&path, "it was just listed, and is gone"))?;
        let node_list = NodeList::decode(&bytes);
        node_list
            .map(Some)
            .map_err(|error| self.damaged_error(&path, &error.to_string()))
    }

    /// Saves a node list, and removes the cluster's earlier ones.
    pub async fn save_node_list(&self, node_list: &NodeList) -> Result<(), ArchiveError> {
        let name = node_list.name();
        let path = name.path();
        let created = self.objects.create(&path, vec![node_list.encode()]);
        self.with_timeout(SMALL_OBJECT_TIMEOUT_MS, "write", &path, created)
            .await?;
        let names = self
            .node_list_names(&node_list::folder(node_list.cluster))
            .await?;
        for earlier in names.into_iter().filter(|other| *other < name) {
            self.delete(&earlier.path()).await?;
        }
        Ok(())
    }

    /// Returns the newest readable snapshot, or `None` if there are no snapshots. Fails if no snapshot is readable, or
    /// if the archive holds several clusters. `claimed_by` is the id of the cluster that claimed the epochs, if there
    /// are epoch claims. A snapshot with another cluster id means that there are several clusters.
    pub async fn newest_snapshot(
        &self,
        claimed_by: Option<u64>,
    ) -> Result<Option<FoundSnapshot>, ArchiveError> {
        let mut skipped = Vec::new();
        let names = self.snapshot_names().await?;
        self.ensure_one_cluster(claimed_by, &names)?;
        for name in names.into_iter().rev() {
            let path = name.path();
            let read = self.objects.read(&path, SNAPSHOT_BYTES_MAX);
            let read = match self
                .with_timeout(SNAPSHOT_TIMEOUT_MS, "read", &path, read)
                .await
            {
                // The snapshot cannot be decrypted: it was written without the cluster's secret, or the secret has been
                // replaced since.
                Err(ArchiveError::Objects(error)) if error.operation == OPERATION_DECRYPT => {
                    tracing::error!(%error, "a snapshot cannot be used");
                    skipped.push(format!("{path}: {}", error.reason));
                    continue;
                }
                read => read?,
            };
            let problem = match read {
                // The leader may have just removed this snapshot.
                None => "it is gone".to_owned(),
                Some(bytes) => match decode_snapshot(&name, &bytes) {
                    Ok((header, store)) => {
                        let name = path;
                        return Ok(Some(FoundSnapshot {
                            name,
                            header,
                            store,
                            skipped,
                        }));
                    }
                    Err(error) => remedy::problem(&bytes, &error),
                },
            };
            tracing::error!(snapshot = path, problem, "a snapshot cannot be used");
            skipped.push(format!("{path}: {problem}"));
        }
        if skipped.is_empty() {
            return Ok(None);
        }
        let store = self.url().to_owned();
        Err(ArchiveError::NoReadableSnapshot { store, skipped })
    }

    /// Saves a snapshot. It is no error if an object with the same name exists. That object holds the same state,
    /// because all replicas have the same state at the same log index.
    pub async fn save_snapshot(&self, header: &Header, body: Bytes) -> Result<(), ArchiveError> {
        let path = header.name().path();
        let object = encode(header, body);
        let bytes: u64 = object.iter().map(|piece| piece.len() as u64).sum();
        if bytes > SNAPSHOT_BYTES_MAX {
            return Err(ArchiveError::Objects(ObjectsError {
                operation: "write",
                name: path,
                store: self.url().to_owned(),
                reason: format!("it has {bytes} bytes; the limit is {SNAPSHOT_BYTES_MAX}"),
            }));
        }
        let created = self.objects.create(&path, object);
        self.with_timeout(SNAPSHOT_TIMEOUT_MS, "write", &path, created)
            .await?;
        Ok(())
    }

    /// Removes this cluster's snapshots that are no longer needed. Snapshots of epochs after `cluster.epoch` are kept.
    /// Returns the number of removed snapshots.
    pub async fn prune_snapshots(&self, cluster: ClusterId) -> Result<usize, ArchiveError> {
        let mut names = self.snapshot_names().await?;
        names.retain(|name| name.cluster == cluster.id && name.epoch <= cluster.epoch);
        let obsolete = obsolete_snapshots(&names);
        for name in &obsolete {
            self.delete(&name.path()).await?;
        }
        Ok(obsolete.len())
    }

    /// Whether an object is there. Stores bill this as a reading, which costs far less than a listing.
    pub async fn has(&self, path: &str) -> Result<bool, ArchiveError> {
        let read = self.objects.read_part(path, 0..1);
        let found = self.with_timeout(SMALL_OBJECT_TIMEOUT_MS, "read", path, read);
        Ok(found.await?.is_some())
    }

    async fn create_empty(&self, path: &str) -> Result<(), ArchiveError> {
        let created = self.objects.create(path, vec![Bytes::new()]);
        let created = self.with_timeout(SMALL_OBJECT_TIMEOUT_MS, "write", path, created);
        created.await.map(drop)
    }

    /// Removes an object.
    pub async fn delete(&self, path: &str) -> Result<(), ArchiveError> {
        let deleted = self.objects.delete(path);
        self.with_timeout(SMALL_OBJECT_TIMEOUT_MS, "delete", path, deleted)
            .await
    }

    /// Fails unless all snapshots in `names` and the epoch claims (`claimed_by`) belong to the same cluster.
    fn ensure_one_cluster(
        &self,
        claimed_by: Option<u64>,
        names: &[SnapshotName],
    ) -> Result<(), ArchiveError> {
        let snapshot_clusters = names.iter().map(|name| name.cluster);
        let clusters: BTreeSet<u64> = snapshot_clusters.chain(claimed_by).collect();
        if clusters.len() <= 1 {
            return Ok(());
        }
        let store = self.url().to_owned();
        let clusters = clusters.iter().map(|id| format!("{id:016x}")).collect();
        Err(ArchiveError::SeveralClusters { store, clusters })
    }

    /// Names of all snapshots, the newest last.
    async fn snapshot_names(&self) -> Result<Vec<SnapshotName>, ArchiveError> {
        let paths = self.list(format::FOLDER).await?;
        let mut names: Vec<SnapshotName> = paths
            .iter()
            .filter_map(|path| SnapshotName::parse(path))
            .collect();
        names.sort_unstable();
        Ok(names)
    }

    /// Names of all node lists below a folder, the newest last.
    async fn node_list_names(&self, folder: &str) -> Result<Vec<NodeListName>, ArchiveError> {
        let paths = self.list(folder).await?;
        let names = paths.iter().filter_map(|path| NodeListName::parse(path));
        let mut names: Vec<NodeListName> = names.collect();
        names.sort_unstable();
        Ok(names)
    }

    async fn list(&self, folder: &str) -> Result<Vec<String>, ArchiveError> {
        let listed = self.objects.list(folder);
        self.with_timeout(SMALL_OBJECT_TIMEOUT_MS, "list", folder, listed)
            .await
    }

    async fn read_claim(&self, name: &str) -> Result<Option<EpochClaim>, ArchiveError> {
        let read = self.objects.read(name, SMALL_OBJECT_BYTES_MAX);
        let Some(bytes) = self
            .with_timeout(SMALL_OBJECT_TIMEOUT_MS, "read", name, read)
            .await?
        else {
            return Ok(None);
        };
        EpochClaim::decode(&bytes)
            .map(Some)
            .map_err(|error| self.damaged_error(name, &error.to_string()))
    }

    fn damaged_error(&self, name: &str, reason: &str) -> ArchiveError {
        ArchiveError::Damaged {
            name: name.to_owned(),
            store: self.url().to_owned(),
            reason: reason.to_owned(),
        }
    }

    async fn with_timeout<T>(
        &self,
        timeout_ms: u64,
        operation: &'static str,
        name: &str,
        future: impl Future<Output = Result<T, ObjectsError>>,
    ) -> Result<T, ArchiveError> {
        let within = Duration::from_millis(match timeout_ms {
            SMALL_OBJECT_TIMEOUT_MS => self.small_timeout_ms,
            other => other,
        });
        let timeout_error = |_| ArchiveError::Timeout {
            store: self.url().to_owned(),
            operation,
            name: name.to_owned(),
            within,
        };
        Ok(timeout(within, future).await.map_err(timeout_error)??)
    }
}

/// Reads a snapshot, and checks that its content matches its name.
fn decode_snapshot(name: &SnapshotName, bytes: &Bytes) -> Result<(Header, Store), SnapshotError> {
    let (header, body) = decode(bytes)?;
    if header.name() != *name {
        return Err(SnapshotError::Misnamed);
    }
    let store = Store::restore(&body)?;
    if store.revision() != header.revision {
        return Err(SnapshotError::Misnamed);
    }
    Ok((header, store))
}

/// Returns the snapshots that are no longer needed. `names` must be sorted from the oldest to the newest.
fn obsolete_snapshots(names: &[SnapshotName]) -> Vec<SnapshotName> {
    let mut by_epoch: Vec<&[SnapshotName]> = names.chunk_by(|a, b| a.epoch == b.epoch).collect();
    let Some(current_snapshots) = by_epoch.pop() else {
        return Vec::new();
    };
    let mut obsolete = Vec::new();
    let all_but_last = |names: &[SnapshotName], keep_count| {
        names[..names.len().saturating_sub(keep_count)].to_vec()
    };
    // `age` is 0 for the previous epoch, 1 for the epoch before it, and so on.
    for (age, epoch_snapshots) in by_epoch.iter().rev().enumerate() {
        let keep_count = match age {
            0 => SNAPSHOTS_KEPT,
            _ if age < EARLIER_EPOCHS_KEPT => 1,
            _ => 0,
        };
        obsolete.extend(all_but_last(epoch_snapshots, keep_count));
    }
    obsolete.extend(all_but_last(current_snapshots, SNAPSHOTS_KEPT));
    obsolete
}
