//! Removes saved volumes from the archive (the cluster's object store) once they are no longer needed.
//!
//! To move a volume between nodes, one node uploads it to the archive and the other downloads it
//! (`node/volumes/moves.rs`). The uploaded copy is called a *saved volume*. Only the leader removes saved volumes,
//! because only the leader knows for sure whether a PersistentVolumeClaim still needs one. In this file, "claim" always
//! means a PersistentVolumeClaim.
//!
//! Each claim's newest *owner object* (`node/volumes/folders/owner.rs`) stays for good: it is tiny, and a state of any
//! age may be restored.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use kagero_control::volumes::local_path::{parse_owner_object_name, saved_volumes_folder};
use kagero_replica::task_budget::spend;
use kagero_resource::cache::claim_phase::{Phase, moved_in};
use kagero_store::View;

use super::{Archive, ArchiveError};

/// Saved volumes younger than this are always kept, because this node may have just lost its leadership, and may not
/// know about the newest moves.
const MIN_RETENTION_SECONDS: u64 = 600;
/// How long the saved volume of a deleted claim is kept, in case the deletion was a mistake.
const DELETED_CLAIM_RETENTION: Duration = Duration::from_secs(24 * 3_600);
/// How long a saved volume is kept if the state does not show that its move was completed. After the loss of all
/// machines, the restored snapshot may be older than the move. Then the saved volume is the only copy of the data.
const UNCONFIRMED_MOVE_RETENTION: Duration = Duration::from_secs(30 * 24 * 3_600);
/// Where those two times are counted (`waits.rs`).
const WAITS_FOLDER: &str = "backups/unclaimed/";

/// What becomes of a saved volume.
enum Fate {
    Stays,
    /// Its data has arrived.
    Goes,
    /// It may be the only copy, so it goes only after this time.
    Waits(Duration),
}

/// The volume moves that the cluster's state records.
#[derive(Default)]
struct VolumeMoves {
    /// The UIDs of all claims, each with the id of its last completed move. A move id is the time at which the move was
    /// requested, in Unix seconds.
    last_move_by_claim: BTreeMap<String, Option<u64>>,
    /// The claim UID and the move id of each move that is in progress.
    in_progress: BTreeSet<(String, u64)>,
}

impl VolumeMoves {
    /// Returns `None` if a claim or a volume cannot be parsed.
    async fn of(view: &View) -> Option<Self> {
        let mut moves = Self::default();
        for (_, record) in view.range("persistentvolumeclaims/") {
            spend(record.value.len()).await;
            let claim: PersistentVolumeClaim = serde_json::from_slice(&record.value).ok()?;
            let uid = claim.metadata.uid.clone().unwrap_or_default();
            let incoming_move_id = Phase::of(&claim, None).move_id();
            moves
                .in_progress
                .extend(incoming_move_id.map(|move_id| (uid.clone(), move_id)));
            moves.last_move_by_claim.insert(uid, None);
        }
        for (_, record) in view.range("persistentvolumes/") {
            spend(record.value.len()).await;
            let volume: PersistentVolume = serde_json::from_slice(&record.value).ok()?;
            let claim_ref = volume
                .spec
                .as_ref()
                .and_then(|spec| spec.claim_ref.as_ref());
            let Some(uid) = claim_ref.and_then(|claim_ref| claim_ref.uid.clone()) else {
                continue;
            };
            let outgoing_move_id = Phase::of_volume(&volume).move_id();
            moves
                .in_progress
                .extend(outgoing_move_id.map(|move_id| (uid.clone(), move_id)));
            if let Some(last_move_id) = moves.last_move_by_claim.get_mut(&uid) {
                *last_move_id = moved_in(&volume);
            }
        }
        Some(moves)
    }

    /// `age_seconds` is the time since the move began. `was_used` says whether a node has ever taken the data of this move
    /// or a later one.
    fn fate(&self, claim: &str, move_id: u64, age_seconds: u64, was_used: bool) -> Fate {
        if age_seconds <= MIN_RETENTION_SECONDS
            || self.in_progress.contains(&(claim.to_owned(), move_id))
        {
            return Fate::Stays;
        }
        match self.last_move_by_claim.get(claim) {
            // Otherwise this may be the only copy, of a claim that a restored state has forgotten.
            None if was_used => Fate::Waits(DELETED_CLAIM_RETENTION),
            Some(Some(last_move_id)) if *last_move_id >= move_id => Fate::Goes,
            _ => Fate::Waits(UNCONFIRMED_MOVE_RETENTION),
        }
    }
}

impl Archive {
    /// Removes the saved volumes that no claim needs any more, and returns their number.
    pub async fn prune_volumes(&self, view: &View, now: Timestamp) -> Result<usize, ArchiveError> {
        let Some(folder) = saved_volumes_folder(view) else {
            return Ok(0);
        };
        let paths = self.list(&folder).await?;
        if paths.is_empty() {
            return Ok(0);
        }
        let Some(moves) = VolumeMoves::of(view).await else {
            return Ok(0);
        };
        let now = u64::try_from(now.as_second()).unwrap_or_default();
        let mut newest_used = BTreeMap::<String, u64>::new();
        for (claim, move_id) in paths
            .iter()
            .filter_map(|path| parse_owner_object_name(&folder, path))
        {
            let newest = newest_used.entry(claim.to_owned()).or_default();
            *newest = move_id.max(*newest);
        }
        // A path is `<folder><claim UID>/<move id>`. The move id is the time at which the move was requested.
        let (mut obsolete, mut waiting) = (Vec::new(), BTreeMap::new());
        for path in &paths {
            if let Some((claim, move_id)) = parse_owner_object_name(&folder, path) {
                obsolete.extend((newest_used.get(claim) > Some(&move_id)).then_some(path));
            } else if let Some((claim, move_id)) = parse_move(&folder, path) {
                let was_used = newest_used.get(claim) >= Some(&move_id);
                match moves.fate(claim, move_id, now.saturating_sub(move_id), was_used) {
                    Fate::Stays => {}
                    Fate::Goes => obsolete.push(path),
                    Fate::Waits(time) => {
                        waiting.insert(format!("{claim}_{move_id}"), (path, time));
                    }
                }
            }
        }
        if !waiting.is_empty() || self.has_waits(WAITS_FOLDER) {
            let keys = waiting.keys().cloned().collect();
            let waits = self.count_waits(WAITS_FOLDER, keys).await?;
            let expired = waiting
                .iter()
                .filter(|(key, (_, time))| waits[*key] >= *time);
            obsolete.extend(expired.map(|(_, (path, _))| *path));
        }
        for path in &obsolete {
            self.delete(path).await?;
        }
        Ok(obsolete.len())
    }
}

/// The claim's UID and the move id of a saved volume.
fn parse_move<'a>(folder: &str, path: &'a str) -> Option<(&'a str, u64)> {
    let (claim, move_id) = path.strip_prefix(folder)?.split_once('/')?;
    Some((claim, move_id.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use kagero_interfaces::testing::objects::MemoryObjectStore;
    use kagero_replica::testing::store;
    use kagero_resource::cache::storage::{LEAVING, RESTORE};
    use kagero_store::Store;
    use serde_json::{Value, json};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn saved_volumes_are_removed_unless_a_claim_still_needs_them() {
        let bucket = MemoryObjectStore::default();
        // The parts of a name are the cluster (the UID of `kube-system`), the claim's UID and the move id.
        let names = [
            "volumes/ours/u1/100",
            "volumes/ours/gone/100",
            "volumes/ours/u1/150",
            "volumes/ours/u1/200",
            "volumes/ours/u2/100",
            "volumes/ours/u3/900",
            "volumes/theirs/gone/100",
        ];
        for name in names {
            let content = vec![Bytes::from_static(b"data")];
            bucket.as_objects().create(name, content).await.unwrap();
        }
        // For claim `u1`, move 100 is complete, move 150 is unknown, and move 200 is in progress. For claim `u2`, move
        // 100 is in progress. The claims `gone` and `u3` do not exist.
        let mut state = Store::new();
        let claim = json!({"metadata": {"uid": "u1", "annotations": {RESTORE: "200"}}, "spec": {}});
        let other_claim = json!({"metadata": {"uid": "u2"}, "spec": {}});
        let volume = |claim: &str, annotations: Value| {
            let claim_ref = json!({"uid": claim, "name": "c", "namespace": "default"});
            json!({"metadata": {"annotations": annotations}, "spec": {"claimRef": claim_ref}})
        };
        for (key, object) in [
            (
                "namespaces//kube-system",
                json!({"metadata": {"uid": "ours"}}),
            ),
            ("persistentvolumeclaims/default/c", claim),
            ("persistentvolumeclaims/default/d", other_claim),
            (
                "persistentvolumes//v",
                volume("u1", json!({RESTORE: "100"})),
            ),
            (
                "persistentvolumes//w",
                volume("u2", json!({LEAVING: "100"})),
            ),
        ] {
            store::write(&mut state, key, Some(&object.to_string()));
        }
        let archive = Archive::new(bucket.as_objects());
        let now = Timestamp::from_second(1_000).unwrap();
        assert_eq!(archive.prune_volumes(&state.view(), now).await.unwrap(), 1);
        assert_eq!(bucket.names("volumes/"), names[1..]);
        // A clock that is a month ahead removes nothing.
        let now = Timestamp::from_second(3_000_000).unwrap();
        assert_eq!(archive.prune_volumes(&state.view(), now).await.unwrap(), 0);
        // After a month, a saved volume is removed even if the state does not show that its move was completed.
        tokio::time::sleep(UNCONFIRMED_MOVE_RETENTION).await;
        assert_eq!(archive.prune_volumes(&state.view(), now).await.unwrap(), 3);
        let remaining = [names[3], names[4], names[6]];
        assert_eq!(bucket.names("volumes/"), remaining);
    }

    #[tokio::test(start_paused = true)]
    async fn the_newest_owner_stays_and_so_does_data_that_no_node_has_taken() {
        let bucket = MemoryObjectStore::default();
        let names = [
            "taken/1",
            "taken/1.owner",
            "taken/2",
            "taken/2.owner",
            "waiting/2",
        ];
        let names = names.map(|name| format!("volumes/ours/{name}"));
        for name in &names {
            bucket.as_objects().create(name, Vec::new()).await.unwrap();
        }
        let mut state = Store::new();
        let namespace = json!({"metadata": {"uid": "ours"}}).to_string();
        store::write(&mut state, "namespaces//kube-system", Some(&namespace));
        let two_days = Timestamp::from_second(2 * 24 * 3_600).unwrap();
        let archive = Archive::new(bucket.as_objects());
        for _ in 0..2 {
            let view = state.view();
            archive.prune_volumes(&view, two_days).await.unwrap();
            tokio::time::sleep(2 * DELETED_CLAIM_RETENTION).await;
        }
        assert_eq!(bucket.names("volumes/"), names[3..]);
    }
}
