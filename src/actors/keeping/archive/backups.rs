//! The folder `backups/` of the archive: older snapshots of the state, and backups of volumes.
//!
//! ```text
//! backups/state/<time>[-saved]                              a snapshot, in the format of `format.rs`
//! backups/volumes/<namespace>/<claim>/<time>_<claim's UID>  a packed folder, in the format of moves
//! backups/deleted/<time>_<claim's UID>                      empty: the claim was first missed at this time
//! ```
//!
//! The older snapshots are copies outside `snapshots/`. So the restore after the loss of all machines never takes one,
//! and a leader of an older release never removes one. In this file, "claim" means a PersistentVolumeClaim.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures::stream::{self, StreamExt, TryStreamExt};
use jiff::Timestamp;
use kagero_env::objects::{OPERATION_DECRYPT, ObjectsError, Pieces};
pub use kagero_records::backups::{ListedSnapshot, SnapshotKind, VolumeBackup};

use super::{
    Archive, ArchiveError, Header, SMALL_OBJECT_TIMEOUT_MS, SNAPSHOT_BYTES_MAX,
    SNAPSHOT_TIMEOUT_MS, SnapshotName, decode, encode, remedy,
};

const STATE_FOLDER: &str = "backups/state/";
const VOLUMES_FOLDER: &str = "backups/volumes/";
const DELETED_FOLDER: &str = "backups/deleted/";
/// The end of the id of a snapshot that an operator has asked for.
const SAVED_SUFFIX: &str = "-saved";
const HOUR_SECONDS: i64 = 3_600;
const DAY_SECONDS: i64 = 24 * HOUR_SECONDS;
/// Which scheduled snapshots stay, as (kind, length of a period in seconds, number of periods): the last snapshot of
/// each of the newest periods that have one. Periods without a change do not count, so an idle cluster loses nothing.
const TIERS: [(SnapshotKind, i64, usize); 3] = [
    (SnapshotKind::Recent, 1, 6),
    (SnapshotKind::Hourly, HOUR_SECONDS, 24),
    (SnapshotKind::Daily, DAY_SECONDS, 30),
];
/// How many snapshots of the kind [`SnapshotKind::Saved`] stay.
const SAVED_KEPT: usize = 20;
/// How long the backups of a claim stay after its deletion.
const DELETED_CLAIM_RETENTION_SECONDS: i64 = 30 * DAY_SECONDS;

fn parse_volume_backup(object: &str) -> Option<VolumeBackup> {
    let mut parts = object.strip_prefix(VOLUMES_FOLDER)?.splitn(3, '/');
    let (namespace, claim) = (parts.next()?.to_owned(), parts.next()?.to_owned());
    let (time, uid) = parts.next()?.split_once('_')?;
    Some(VolumeBackup {
        namespace,
        claim,
        uid: uid.to_owned(),
        time: parse_time(time)?,
        object: object.to_owned(),
    })
}

fn time_text(time: Timestamp) -> String {
    time.strftime("%Y%m%dT%H%M%SZ").to_string()
}

fn parse_time(text: &str) -> Option<Timestamp> {
    text.parse().ok().filter(|time| time_text(*time) == text)
}

/// The name for an object of this time, or of the next second that gives an unused name.
fn unused_name(mut time: Timestamp, used: &[String], name: impl Fn(&str) -> String) -> String {
    while used.contains(&name(&time_text(time))) {
        time += jiff::SignedDuration::from_secs(1);
    }
    name(&time_text(time))
}

/// Splits the objects of [`STATE_FOLDER`] into the snapshots that stay, the newest first, and the obsolete ones.
fn sort_out(sorted_objects: &[String]) -> (Vec<ListedSnapshot>, Vec<String>) {
    let (mut kept, mut obsolete) = (Vec::new(), Vec::new());
    let (mut periods, mut saved_count) = (TIERS.map(|_| BTreeSet::new()), 0);
    for object in sorted_objects.iter().rev() {
        let id = object.strip_prefix(STATE_FOLDER).unwrap_or_default();
        let Some(time) = parse_time(id.strip_suffix(SAVED_SUFFIX).unwrap_or(id)) else {
            continue;
        };
        let mut kind = None;
        if id.ends_with(SAVED_SUFFIX) {
            saved_count += 1;
            kind = (saved_count <= SAVED_KEPT).then_some(SnapshotKind::Saved);
        } else {
            for ((tier, seconds, count), seen) in TIERS.into_iter().zip(&mut periods) {
                if seen.len() < count && seen.insert(time.as_second() / seconds) {
                    kind = kind.or(Some(tier));
                }
            }
        }
        match kind {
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
        let object = unused_name(time, &objects, |time| {
            format!("{STATE_FOLDER}{time}{suffix}")
        });
        // `upload` encrypts in every folder; `create` does not.
        let pieces = stream::iter(encode(header, body)).map(Ok).boxed_local();
        let uploaded = self.objects.upload(&object, pieces);
        self.with_timeout(SNAPSHOT_TIMEOUT_MS, "write", &object, uploaded)
            .await?;
        objects.push(object.clone());
        objects.sort();
        let (_, mut obsolete) = sort_out(&objects);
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
        let (mut snapshots, _) = sort_out(&self.list(STATE_FOLDER).await?);
        for name in self.snapshot_names().await?.iter().rev() {
            let SnapshotName { epoch, index, .. } = name;
            let mut snapshot = ListedSnapshot {
                id: format!("latest-{epoch}-{index}"),
                time: None,
                kind: SnapshotKind::Latest,
                object: name.path(),
            };
            if let Ok((header, _)) = self.read_snapshot(&snapshot).await? {
                snapshot.time = Timestamp::from_second(header.time_ms / 1_000).ok();
            }
            snapshots.push(snapshot);
        }
        snapshots.sort_by_key(|snapshot| Reverse(snapshot.time));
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
            // The stream does not tell a damaged object from a broken connection.
            let error = |error| self.objects.error(OPERATION_DECRYPT, name, &error);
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
        self.volume_backups_in(VOLUMES_FOLDER).await
    }

    /// The backups of one claim, the oldest first.
    pub async fn backups_of_claim(
        &self,
        (namespace, claim, uid): (&str, &str, &str),
    ) -> Result<Vec<VolumeBackup>, ArchiveError> {
        let folder = format!("{VOLUMES_FOLDER}{namespace}/{claim}/");
        let mut backups = self.volume_backups_in(&folder).await?;
        backups.retain(|backup| backup.uid == uid);
        Ok(backups)
    }

    async fn volume_backups_in(&self, folder: &str) -> Result<Vec<VolumeBackup>, ArchiveError> {
        let objects = self.list(folder).await?;
        let backups = objects.iter().map(String::as_str);
        Ok(backups.filter_map(parse_volume_backup).collect())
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
    /// for one of its backups. Returns whether backups of deleted claims remain.
    pub async fn prune_volume_backups(
        &self,
        is_needed: impl Fn(&VolumeBackup) -> bool,
        now: Timestamp,
    ) -> Result<bool, ArchiveError> {
        let mut deleted = BTreeMap::<String, Vec<VolumeBackup>>::new();
        for backup in self.volume_backups().await? {
            deleted.entry(backup.uid.clone()).or_default().push(backup);
        }
        deleted.retain(|_, backups| !backups.iter().any(&is_needed));
        let mut has_remaining = false;
        for marker in self.list(DELETED_FOLDER).await? {
            let name = marker.strip_prefix(DELETED_FOLDER).unwrap_or_default();
            let (time, uid) = name.split_once('_').unwrap_or_default();
            let Some(time) = parse_time(time) else {
                continue;
            };
            if let Some(backups) = deleted.remove(uid) {
                if now.as_second() - time.as_second() < DELETED_CLAIM_RETENTION_SECONDS {
                    has_remaining = true;
                    continue;
                }
                for backup in backups {
                    self.delete(&backup.object).await?;
                }
            }
            self.delete(&marker).await?;
        }
        for uid in deleted.keys() {
            let marker = format!("{DELETED_FOLDER}{}_{uid}", time_text(now));
            let created = self.objects.create(&marker, vec![Bytes::new()]);
            self.with_timeout(SMALL_OBJECT_TIMEOUT_MS, "write", &marker, created)
                .await?;
        }
        Ok(has_remaining || !deleted.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use kagero_env::testing::objects::MemoryObjectStore;
    use kagero_store::Store;

    use super::*;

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
    async fn backups_outlive_their_claim_for_a_month_and_no_namesake_displaces_them() {
        let archive = Archive::new(MemoryObjectStore::default().as_objects());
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
        // The month begins when the claim is missed, however old its backups are.
        for (day, expected) in [
            (100, &[1, 2, 4, 5][..]),
            (129, &[1, 2, 4, 5]),
            (131, &[4, 5]),
        ] {
            let is_needed = |backup: &VolumeBackup| backup.uid == "new";
            let pruned = archive.prune_volume_backups(is_needed, at(day * DAY_SECONDS));
            assert_eq!(pruned.await, Ok(expected.len() == 4));
            assert_eq!(remaining().await, expected, "day {day}");
        }
        assert_eq!(archive.list(DELETED_FOLDER).await.unwrap(), [""; 0]);
    }
}
