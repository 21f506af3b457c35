//! The folder `backups/` of the archive: older snapshots of the state, and backups of volumes.
//!
//! ```text
//! backups/state/<time>[-saved][.<era>]          a snapshot, in the format of `format.rs`
//! backups/volumes/<namespace>/<claim>/<backup>  a manifest (`backup/depot/manifest.rs`), or a packed folder
//! backups/volumes/…/<backup>_saved              empty: a user has asked for that backup
//! backups/repositories/<namespace>/<claim>/…    the data that the manifests name
//! backups/deleted/<hours>h_<claim's UID>        empty: the claim has been missed for so long (`waits.rs`)
//! ```
//!
//! The *era* counts how often the clock has gone back, so era and time give the order in which snapshots were kept.
//!
//! The older snapshots are copies outside `snapshots/`. So the restore after the loss of all machines never takes one,
//! and a leader of an older release never removes one. In this file, "claim" means a PersistentVolumeClaim.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{self, StreamExt, TryStreamExt};
use jiff::Timestamp;
use kagero_interfaces::objects::{OPERATION_DECRYPT, Objects, ObjectsError, Pieces};
pub use kagero_records::backups::{ListedSnapshot, SnapshotKind, VolumeBackup};
use kagero_records::claim_backups::{Backup, FOLDER as VOLUMES_FOLDER, parse_time, time_text};
use kagero_resource::ObjectKey;

use super::{
    Archive, ArchiveError, Header, SNAPSHOT_BYTES_MAX, SNAPSHOT_TIMEOUT_MS, SnapshotName, Tiers,
    decode, encode, remedy,
};

const STATE_FOLDER: &str = "backups/state/";
const DELETED_FOLDER: &str = "backups/deleted/";
/// The end of the id of a snapshot that an operator has asked for.
const SAVED_SUFFIX: &str = "-saved";
/// The end of the name of the object that marks a volume's backup as saved. No release takes it for a backup.
const SAVED_MARK: &str = "_saved";
/// How many of the last scheduled snapshots stay.
const RECENT_KEPT: usize = 6;
/// How long the backups of a claim stay after its deletion.
const DELETED_CLAIM_RETENTION: Duration = Duration::from_secs(30 * 24 * 3_600);

/// What the store has of the backups of volumes.
#[derive(Debug, Default)]
pub struct Listing {
    /// In order.
    pub backups: Vec<Backup>,
    /// Those that a user has asked for. It may name some that are gone.
    pub saved: BTreeSet<Backup>,
}

/// The name for an object of this time, or of the next second that gives an unused name.
fn unused_name(mut time: Timestamp, used: &[String], name: impl Fn(&str) -> String) -> String {
    while used.contains(&name(&time_text(time))) {
        time += jiff::SignedDuration::from_secs(1);
    }
    name(&time_text(time))
}

/// The era and the time of an object of [`STATE_FOLDER`], and whether an operator has asked for it.
fn parse_kept(object: &str) -> Option<(u32, Timestamp, bool)> {
    let id = object.strip_prefix(STATE_FOLDER)?;
    let (id, era) = id.split_once('.').unwrap_or((id, "0"));
    let saved = id.strip_suffix(SAVED_SUFFIX);
    Some((
        era.parse().ok()?,
        parse_time(saved.unwrap_or(id))?,
        saved.is_some(),
    ))
}

/// Splits the objects of [`STATE_FOLDER`] into the snapshots that stay, the newest first, and the obsolete ones.
fn sort_out(mut objects: Vec<String>) -> (Vec<ListedSnapshot>, Vec<String>) {
    objects.sort_by_cached_key(|object| parse_kept(object));
    let (mut kept, mut obsolete) = (Vec::new(), Vec::new());
    let mut tiers = Tiers::new(RECENT_KEPT);
    for object in objects.iter().rev() {
        let id = object.strip_prefix(STATE_FOLDER).unwrap_or_default();
        let Some((_, time, is_saved)) = parse_kept(object) else {
            continue;
        };
        match tiers.keep(time, is_saved) {
            Some(kind) => kept.push(ListedSnapshot {
                id: id.to_owned(),
                time: Some(time),
                kind,
                object: object.clone(),
            }),
            None => obsolete.push(object.clone()),
        }
    }
    (kept, obsolete)
}

impl Archive {
    /// Saves a copy of the state that outlasts those in `snapshots/`, removes the copies that it makes obsolete, and
    /// returns its id. `is_requested` makes it one of the kind [`SnapshotKind::Saved`].
    pub async fn keep_snapshot(
        &self,
        header: &Header,
        body: Bytes,
        is_requested: bool,
    ) -> Result<String, ArchiveError> {
        let mut objects = self.list(STATE_FOLDER).await?;
        let suffix = if is_requested { SAVED_SUFFIX } else { "" };
        let time = Timestamp::from_millisecond(header.time_ms).unwrap_or_default();
        let last = objects.iter().filter_map(|object| parse_kept(object)).max();
        let era = last.map_or(0, |(era, last, _)| era + u32::from(time < last));
        let object = unused_name(time, &objects, |time| match era {
            0 => format!("{STATE_FOLDER}{time}{suffix}"),
            _ => format!("{STATE_FOLDER}{time}{suffix}.{era}"),
        });
        // `upload` encrypts in every folder; `create` does not.
        let pieces = stream::iter(encode(header, body)).map(Ok).boxed_local();
        let uploaded = self.objects.upload(&object, pieces);
        self.with_timeout(SNAPSHOT_TIMEOUT_MS, "write", &object, uploaded)
            .await?;
        objects.push(object.clone());
        let (_, mut obsolete) = sort_out(objects);
        obsolete.retain(|other| *other != object);
        self.remove_obsolete(&obsolete).await;
        Ok(object[STATE_FOLDER.len()..].to_owned())
    }

    /// A bucket may allow writing but not deleting. That only costs storage.
    async fn remove_obsolete(&self, objects: &[String]) {
        for object in objects {
            if let Err(error) = self.delete(object).await {
                tracing::warn!(%error, "removing older backups failed");
                return;
            }
        }
    }

    /// All snapshots, the newest first. Reads those in `snapshots/`, because their names have no time.
    pub async fn list_snapshots(&self) -> Result<Vec<ListedSnapshot>, ArchiveError> {
        let mut kept = sort_out(self.list(STATE_FOLDER).await?)
            .0
            .into_iter()
            .peekable();
        let (names, mut snapshots, mut unreadable) =
            (self.snapshot_names().await?, Vec::new(), Vec::new());
        for name in names.iter().rev() {
            let SnapshotName { epoch, index, .. } = name;
            let mut snapshot = ListedSnapshot {
                id: format!("latest-{epoch}-{index}"),
                time: None,
                kind: SnapshotKind::Latest,
                object: name.path(),
            };
            let Ok((header, _)) = self.read_snapshot(&snapshot).await? else {
                unreadable.push(snapshot);
                continue;
            };
            snapshot.time = Timestamp::from_second(header.time_ms / 1_000).ok();
            // Only few copies are newer than a snapshot of the present epoch, so their place in the log can be read.
            let is_present = names.last().is_some_and(|last| last.epoch == *epoch);
            while let Some(copy) = kept.peek() {
                let read = if is_present {
                    self.read_snapshot(copy).await?.ok()
                } else {
                    None
                };
                let is_newer = match read.filter(|(own, _)| own.cluster == header.cluster) {
                    Some((own, _)) => (own.epoch, own.index) >= (header.epoch, header.index),
                    None => copy.time >= snapshot.time,
                };
                if !is_newer {
                    break;
                }
                snapshots.extend(kept.next());
            }
            snapshots.push(snapshot);
        }
        snapshots.extend(kept.chain(unreadable));
        Ok(snapshots)
    }

    /// Reads a snapshot's header and body. The inner error says why this one snapshot cannot be used.
    pub async fn read_snapshot(
        &self,
        snapshot: &ListedSnapshot,
    ) -> Result<Result<(Header, Bytes), String>, ArchiveError> {
        let name = &snapshot.object;
        let read = async {
            if snapshot.kind == SnapshotKind::Latest {
                return self.objects.read(name, SNAPSHOT_BYTES_MAX).await;
            }
            let Some(pieces) = self.objects.download(name).await? else {
                return Ok(None);
            };
            let pieces: std::io::Result<Vec<Bytes>> = pieces.try_collect().await;
            let error = |error| {
                let is_damage = kagero_interfaces::sealed::is_damage(&error);
                let operation = if is_damage { OPERATION_DECRYPT } else { "read" };
                self.objects.error(operation, name, &error)
            };
            Ok::<_, ObjectsError>(Some(pieces.map_err(error)?.concat().into()))
        };
        let read = self.with_timeout(SNAPSHOT_TIMEOUT_MS, "read", name, read);
        Ok(match read.await {
            Err(ArchiveError::Objects(error)) if error.operation == OPERATION_DECRYPT => {
                Err(error.reason)
            }
            Err(error) => return Err(error),
            Ok(None) => Err("it is gone".to_owned()),
            Ok(Some(bytes)) => decode(&bytes).map_err(|error| remedy::problem(&bytes, &error)),
        })
    }

    /// The backups of all volumes, by namespace and claim, and the oldest of a claim first.
    pub async fn volume_backups(&self) -> Result<Vec<VolumeBackup>, ArchiveError> {
        Ok(self
            .backups(None)
            .await?
            .iter()
            .map(Backup::listed)
            .collect())
    }

    /// The backups of one claim, the oldest first.
    pub async fn backups_of_claim(
        &self,
        (namespace, claim, uid): (&str, &str, &str),
    ) -> Result<Vec<VolumeBackup>, ArchiveError> {
        let backups = self
            .backups(Some(&ObjectKey::new(namespace, claim)))
            .await?;
        let own = backups.iter().filter(|backup| backup.uid == uid);
        Ok(own.map(Backup::listed).collect())
    }

    /// The backups of one claim's name, or of all, in order.
    pub async fn backups(&self, claim: Option<&ObjectKey>) -> Result<Vec<Backup>, ArchiveError> {
        Ok(self.listing(claim).await?.backups)
    }

    /// The same, with their marks.
    pub async fn listing(&self, claim: Option<&ObjectKey>) -> Result<Listing, ArchiveError> {
        let folder = claim.map_or_default(|claim| format!("{claim}/"));
        let mut listing = Listing::default();
        for object in self.list(&format!("{VOLUMES_FOLDER}{folder}")).await? {
            match object.strip_suffix(SAVED_MARK) {
                Some(marked) => listing.saved.extend(Backup::parse(marked)),
                None => listing.backups.extend(Backup::parse(&object)),
            }
        }
        listing.backups.sort_unstable();
        Ok(listing)
    }

    /// Makes a backup one of the kind [`SnapshotKind::Saved`].
    pub async fn mark_saved(&self, backup: &Backup) -> Result<(), ArchiveError> {
        self.create_empty(&(backup.object() + SAVED_MARK)).await
    }

    /// Removes the backups that `goes` selects, and then such marks.
    pub async fn remove_backups(
        &self,
        listing: &Listing,
        goes: impl Fn(&Backup) -> bool,
    ) -> Result<(), ArchiveError> {
        for backup in listing.backups.iter().filter(|it| goes(it)) {
            self.delete(&backup.object()).await?;
        }
        for backup in listing.saved.iter().filter(|it| goes(it)) {
            self.delete(&(backup.object() + SAVED_MARK)).await?;
        }
        Ok(())
    }

    /// The object store itself.
    pub fn store(&self) -> &Rc<dyn Objects> {
        &self.objects
    }

    /// Uploads a claim's packed volume, and then removes all but `keep` backups of this claim. Returns the new object's
    /// name, and its size in bytes. The store's own timeouts apply to each part of the upload.
    pub async fn save_volume_backup(
        &self,
        (namespace, claim, uid): (&str, &str, &str),
        time: Timestamp,
        packed: Pieces,
        keep: usize,
    ) -> Result<(String, u64), ArchiveError> {
        let earlier = self.backups_of_claim((namespace, claim, uid)).await?;
        let earlier: Vec<String> = earlier.into_iter().map(|backup| backup.object).collect();
        let object = unused_name(time, &earlier, |time| {
            format!("{VOLUMES_FOLDER}{namespace}/{claim}/{time}_{uid}")
        });
        let bytes = self.objects.upload(&object, packed).await?;
        let excess = (earlier.len() + 1).saturating_sub(keep.max(1));
        self.remove_obsolete(&earlier[..excess]).await;
        Ok((object, bytes))
    }

    /// Removes the backups of claims that were deleted long ago. A claim counts as deleted unless `is_needed` holds
    /// for one of its backups. Returns whether there is more to remove later.
    ///
    /// The time is counted between calls (`waits.rs`), so a wrong `_now` expires nothing.
    pub async fn prune_volume_backups(
        &self,
        is_needed: impl Fn(&VolumeBackup) -> bool,
        _now: Timestamp,
    ) -> Result<bool, ArchiveError> {
        let listing = self.listing(None).await?;
        let all = listing.backups.iter().chain(&listing.saved);
        let mut deleted: BTreeSet<String> = all.clone().map(|it| it.uid.clone()).collect();
        for needed in all.filter(|backup| is_needed(&backup.listed())) {
            deleted.remove(&needed.uid);
        }
        let waits = self.count_waits(DELETED_FOLDER, deleted).await?;
        let has_expired =
            |backup: &Backup| waits.get(&backup.uid) >= Some(&DELETED_CLAIM_RETENTION);
        self.remove_backups(&listing, has_expired).await?;
        Ok(!waits.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use kagero_interfaces::testing::objects::MemoryObjectStore;
    use kagero_store::Store;

    use super::*;

    const HOUR_SECONDS: i64 = 3_600;
    const DAY_SECONDS: i64 = 24 * HOUR_SECONDS;

    fn at(seconds: i64) -> Timestamp {
        Timestamp::from_second(20_000 * DAY_SECONDS + seconds).unwrap()
    }

    async fn keep(archive: &Archive, seconds: i64, is_requested: bool) -> String {
        let header = Header {
            cluster: 7,
            epoch: (seconds / (7 * DAY_SECONDS)) as u64,
            term: 1,
            index: seconds as u64,
            revision: 0,
            time_ms: at(seconds).as_millisecond(),
            node: "n1".into(),
        };
        let body = Store::new().snapshot().encode();
        let kept = archive.keep_snapshot(&header, body, is_requested).await;
        kept.unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn hourly_and_daily_snapshots_stay_across_epochs_and_are_never_restored_unasked() {
        let archive = Archive::new(MemoryObjectStore::default().as_objects());
        let saved = keep(&archive, 0, true).await;
        assert_ne!(keep(&archive, 0, true).await, saved, "in the same second");
        let end = 40 * DAY_SECONDS;
        for seconds in (0..end).step_by(1_800) {
            keep(&archive, seconds, false).await;
        }
        let snapshots = archive.list_snapshots().await.unwrap();
        let ages_of = |kind| -> Vec<i64> {
            let of_kind = snapshots.iter().filter(|snapshot| snapshot.kind == kind);
            let age = |time: Timestamp| at(end - 1_800).as_second() - time.as_second();
            of_kind.map(|one| age(one.time.unwrap())).collect()
        };
        let multiples =
            |range: std::ops::Range<i64>, unit| range.map(|n| n * unit).collect::<Vec<i64>>();
        assert_eq!(ages_of(SnapshotKind::Recent), multiples(0..6, 1_800));
        assert_eq!(ages_of(SnapshotKind::Hourly), multiples(3..24, 3_600));
        assert_eq!(ages_of(SnapshotKind::Daily), multiples(1..30, 86_400));
        assert_eq!(archive.list(STATE_FOLDER).await.unwrap().len(), 58);
        let oldest = snapshots.last().unwrap();
        assert_eq!(oldest.id, saved);
        let (header, _) = archive.read_snapshot(oldest).await.unwrap().unwrap();
        assert_eq!(header.index, 0);
        assert!(archive.newest_snapshot(None).await.unwrap().is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn a_snapshot_of_a_clock_that_was_ahead_does_not_stay_the_newest() {
        let archive = Archive::new(MemoryObjectStore::default().as_objects());
        let mut ids = Vec::new();
        for seconds in [0, 9 * HOUR_SECONDS, 600, 1_200] {
            ids.insert(0, keep(&archive, seconds, false).await);
        }
        let listed = archive.list_snapshots().await.unwrap();
        assert_eq!(
            listed.into_iter().map(|one| one.id).collect::<Vec<_>>(),
            ids
        );
    }

    #[tokio::test(start_paused = true)]
    async fn backups_outlive_their_claim_for_a_month_and_no_namesake_displaces_them() {
        let bucket = MemoryObjectStore::default();
        let archive = Archive::new(bucket.as_objects());
        for (seconds, uid) in (0..).zip(["old", "old", "old", "new", "new", "new"]) {
            let (claim, packed) = (("shop", "data", uid), stream::empty().boxed_local());
            let saved = archive.save_volume_backup(claim, at(seconds), packed, 2);
            saved.await.unwrap();
        }
        let remaining = async || -> Vec<i64> {
            let backups = archive.volume_backups().await.unwrap();
            let second = |backup: &VolumeBackup| backup.time.as_second() - at(0).as_second();
            backups.iter().map(second).collect()
        };
        let oldest = archive.backups(None).await.unwrap().remove(0);
        archive.mark_saved(&oldest).await.unwrap();
        let former_mark = format!("{DELETED_FOLDER}19700101T000000Z_old");
        archive.create_empty(&former_mark).await.unwrap();
        // Each day has another leader, whose clock is years ahead.
        let prune = async |leader: &Archive| {
            let is_needed = |backup: &VolumeBackup| backup.uid == "new";
            let pruned = leader.prune_volume_backups(is_needed, at(999 * DAY_SECONDS));
            pruned.await.unwrap()
        };
        for day in 0..30 {
            let leader = Archive::new(bucket.as_objects());
            assert!(prune(&leader).await);
            assert_eq!(remaining().await, [1, 2, 4, 5], "day {day}");
            tokio::time::sleep(DELETED_CLAIM_RETENTION / 30).await;
            assert!(prune(&leader).await);
        }
        assert_eq!(remaining().await, [4, 5]);
        assert!(!prune(&archive).await);
        assert_eq!(bucket.names("backups/").len(), 2, "no mark stays");
    }
}
