//! [`Guarded`]: the object store as backups, images and moving volumes see it. Each write and deletion first checks that the
//! store belongs to this cluster's history. What the store lacks is read from that of `restore-from`, which is never written.

use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use kagero_interfaces::objects::{Objects, ObjectsError, Pieces, ReadError};
use kagero_raft::ClusterId;
use kagero_records::claim_backups::Backup;
use tokio::sync::{Mutex, watch};
use tokio::time::Instant;

use super::ownership::{ArchiveOwner, OwnershipError};

/// How long a check of ownership holds. It takes two requests, and a backup may write hundreds of objects.
const CHECK_TTL: Duration = Duration::from_secs(2);
/// The folders in which the store of `restore-from` shows through the own one.
const INHERITED: [&str; 2] = ["backups/", "volumes/"];

/// The stores of `snapshots` and `restore-from` as one.
pub struct Guarded {
    /// At least one; the own one first.
    stores: Vec<Rc<dyn Objects>>,
    owner: Option<ArchiveOwner>,
    cluster: watch::Receiver<Option<ClusterId>>,
    /// When a check has last passed.
    checked: Mutex<Option<Instant>>,
}

impl Guarded {
    /// `None` if the node has neither store.
    pub fn wrap(
        owner: Option<ArchiveOwner>,
        restore_from: Option<Rc<dyn Objects>>,
        cluster: watch::Receiver<Option<ClusterId>>,
    ) -> Option<Rc<dyn Objects>> {
        let own = owner.iter().map(|owner| owner.archive.objects.clone());
        let stores: Vec<_> = own.chain(restore_from).collect();
        if stores.is_empty() {
            return None;
        }
        Some(Rc::new(Self {
            stores,
            owner,
            cluster,
            checked: Mutex::default(),
        }))
    }

    fn with_way_out(&self, mut error: ObjectsError) -> ObjectsError {
        if error.store != self.stores[0].url() {
            error.reason += "; if that store is gone, remove `restore-from`, restart, and run `kagero backup save`";
        }
        error
    }

    /// The stores that may have an object or a folder.
    fn holders(&self, name: &str) -> &[Rc<dyn Objects>] {
        if INHERITED.iter().any(|folder| name.starts_with(folder)) {
            &self.stores
        } else {
            &self.stores[..1]
        }
    }

    /// The own store, if this node may change it.
    async fn writable(
        &self,
        operation: &'static str,
        name: &str,
    ) -> Result<&dyn Objects, ObjectsError> {
        let Some(owner) = &self.owner else {
            let reason =
                "--restore-from only reads; give this cluster a store of its own with --snapshots";
            return Err(self.error(operation, name, &reason));
        };
        let mut checked = self.checked.lock().await;
        if checked.is_none_or(|at| at.elapsed() >= CHECK_TTL) {
            let cluster = *self.cluster.borrow();
            let cluster = cluster
                .ok_or_else(|| self.error(operation, name, &"this node is in no cluster yet"))?;
            let mut result = owner.ensure_ownership(cluster).await;
            // One lost request should not end a long backup.
            if matches!(
                result,
                Err(OwnershipError::Archive(super::ArchiveError::Objects(_)))
            ) {
                result = owner.ensure_ownership(cluster).await;
            }
            result.map_err(|error| match error {
                OwnershipError::Archive(error) => self.error(operation, name, &error),
                OwnershipError::ClaimRefused(refused) => self.error(operation, name, &refused),
            })?;
            *checked = Some(Instant::now());
        }
        Ok(&*self.stores[0])
    }
}

#[async_trait(?Send)]
impl Objects for Guarded {
    fn url(&self) -> &str {
        self.stores[0].url()
    }

    async fn create(&self, name: &str, pieces: Vec<Bytes>) -> Result<bool, ObjectsError> {
        self.writable("write", name)
            .await?
            .create(name, pieces)
            .await
    }

    async fn upload(&self, name: &str, pieces: Pieces) -> Result<u64, ObjectsError> {
        self.writable("write", name)
            .await?
            .upload(name, pieces)
            .await
    }

    async fn delete(&self, name: &str) -> Result<(), ObjectsError> {
        self.writable("delete", name).await?.delete(name).await
    }

    async fn has_conditional_writes(&self) -> Result<bool, ObjectsError> {
        self.writable("write", "checks/")
            .await?
            .has_conditional_writes()
            .await
    }

    async fn read(&self, name: &str, bytes_max: u64) -> Result<Option<Bytes>, ObjectsError> {
        self.read_sealed(name, bytes_max)
            .await
            .map_err(without_cause)
    }

    async fn download(&self, name: &str) -> Result<Option<Pieces>, ObjectsError> {
        self.download_sealed(name).await.map_err(without_cause)
    }

    async fn read_sealed(&self, name: &str, bytes_max: u64) -> Result<Option<Bytes>, ReadError> {
        for store in self.holders(name) {
            if let Some(found) = store.read_sealed(name, bytes_max).await? {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    async fn download_sealed(&self, name: &str) -> Result<Option<Pieces>, ReadError> {
        for store in self.holders(name) {
            if let Some(found) = store.download_sealed(name).await? {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    async fn read_part(&self, name: &str, part: Range<u64>) -> Result<Option<Bytes>, ObjectsError> {
        for store in self.holders(name) {
            if let Some(found) = store.read_part(name, part.clone()).await? {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    async fn list(&self, folder: &str) -> Result<Vec<String>, ObjectsError> {
        let mut names = Vec::new();
        for store in self.holders(folder) {
            let listed = store.list(folder).await;
            inherit(
                &mut names,
                listed.map_err(|error| self.with_way_out(error))?,
            );
        }
        names.sort();
        names.dedup();
        Ok(names)
    }

    async fn list_sizes(&self, folder: &str) -> Result<Vec<(String, u64)>, ObjectsError> {
        let mut sizes = BTreeMap::new();
        for store in self.holders(folder).iter().rev() {
            sizes.extend(
                store
                    .list_sizes(folder)
                    .await
                    .map_err(|error| self.with_way_out(error))?,
            );
        }
        Ok(sizes.into_iter().collect())
    }

    fn derive_key(&self, purpose: &str) -> Option<[u8; 32]> {
        self.stores[0].derive_key(purpose)
    }

    fn encryption_fingerprint(&self) -> Option<String> {
        self.stores[0].encryption_fingerprint()
    }
}

/// Adds another store's names, without the backups that would displace or supersede a claim's own.
fn inherit(own: &mut Vec<String>, names: Vec<String>) {
    let mut backups: Vec<_> = own.iter().filter_map(|name| Backup::parse(name)).collect();
    backups.sort();
    let is_later = |other: Backup| {
        let first = backups.get(backups.partition_point(|own| own.claim < other.claim));
        let first = first.filter(|first| first.claim == other.claim);
        first.is_some_and(|first| {
            other.sequence >= first.sequence || other.generation > first.generation
        })
    };
    own.extend(
        names
            .into_iter()
            .filter(|name| backups.is_empty() || !Backup::parse(name).is_some_and(is_later)),
    );
}

fn without_cause(
    (ReadError::OtherSecret(error) | ReadError::Failed(error)): ReadError,
) -> ObjectsError {
    error
}
