//! Removes volumes from the archive once their move between two nodes is over.
//!
//! Nodes upload and download these volumes (`actors/worker/moves.rs`). Only the leader removes them, because only the
//! leader knows for sure whether a PersistentVolumeClaim still needs one.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};

use super::{Archive, ArchiveError};
use crate::control::volumes::local_path::saved_volumes;
use crate::resource::cache::storage::{LEAVING, RESTORE, parse_move_id};
use crate::store::View;

/// Objects younger than this are always kept, because a deposed leader may not know yet that they are needed.
const MIN_RETENTION_SECONDS: u64 = 600;
/// How long the object of a deleted claim is kept, in case the deletion was a mistake.
const DELETED_RETENTION_SECONDS: u64 = 24 * 3_600;
/// How long an object is kept if the state shows the claim's volume somewhere else. After the loss of all machines, the
/// restored snapshot may be older than the move, and then this object is the only copy.
const UNKNOWN_RETENTION_SECONDS: u64 = 30 * 24 * 3_600;

/// The volume moves that the cluster's state records.
#[derive(Default)]
struct VolumeMoves {
    /// The UIDs of all claims, each with its last completed move.
    claims: BTreeMap<String, Option<u64>>,
    /// The claims and marks of moves that are under way.
    in_progress: BTreeSet<(String, u64)>,
}

impl VolumeMoves {
    /// `None` if a claim or a volume cannot be read.
    fn of(view: &View) -> Option<Self> {
        let mut moves = Self::default();
        for (_, record) in view.range("persistentvolumeclaims/") {
            let claim: PersistentVolumeClaim = serde_json::from_slice(&record.value).ok()?;
            let uid = claim.metadata.uid.clone().unwrap_or_default();
            let restored = parse_move_id(&claim.metadata, RESTORE);
            moves
                .in_progress
                .extend(restored.map(|mark| (uid.clone(), mark)));
            moves.claims.insert(uid, None);
        }
        for (_, record) in view.range("persistentvolumes/") {
            let volume: PersistentVolume = serde_json::from_slice(&record.value).ok()?;
            let owner = volume.spec.and_then(|spec| spec.claim_ref);
            let Some(uid) = owner.and_then(|owner| owner.uid) else {
                continue;
            };
            let leaving = parse_move_id(&volume.metadata, LEAVING);
            moves
                .in_progress
                .extend(leaving.map(|mark| (uid.clone(), mark)));
            if let Some(arrived) = moves.claims.get_mut(&uid) {
                *arrived = parse_move_id(&volume.metadata, RESTORE);
            }
        }
        Some(moves)
    }

    /// Whether the object of this claim and move is no longer needed, `age` seconds after the move began.
    fn is_obsolete(&self, claim: &str, mark: u64, age: u64) -> bool {
        let retention = match self.claims.get(claim) {
            None => DELETED_RETENTION_SECONDS,
            Some(Some(arrived)) if *arrived >= mark => MIN_RETENTION_SECONDS,
            Some(_) => UNKNOWN_RETENTION_SECONDS,
        };
        age > retention && !self.in_progress.contains(&(claim.to_owned(), mark))
    }
}

impl Archive {
    /// Removes the volumes that no claim needs any more. Returns how many.
    pub async fn prune_volumes(&self, view: &View, now: Timestamp) -> Result<usize, ArchiveError> {
        let Some(folder) = saved_volumes(view) else {
            return Ok(0);
        };
        let mut obsolete = self.list(&folder).await?;
        if obsolete.is_empty() {
            return Ok(0);
        }
        let Some(moves) = VolumeMoves::of(view) else {
            return Ok(0);
        };
        let now = u64::try_from(now.as_second()).unwrap_or_default();
        obsolete.retain(|name| {
            let parts = name.strip_prefix(&folder);
            let parts = parts.and_then(|parts| parts.split_once('/'));
            parts.is_some_and(|(claim, mark)| {
                let mark = mark.parse::<u64>();
                mark.is_ok_and(|mark| moves.is_obsolete(claim, mark, now.saturating_sub(mark)))
            })
        });
        for name in &obsolete {
            self.delete(name).await?;
        }
        Ok(obsolete.len())
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use serde_json::{Value, json};

    use super::*;
    use crate::actors::testing::objects::MemoryObjectStore;
    use crate::actors::testing::store;
    use crate::store::Store;

    #[tokio::test(start_paused = true)]
    async fn only_volumes_that_a_claim_waits_for_stay() {
        let bucket = MemoryObjectStore::default();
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
        let mut state = Store::new();
        let claim = json!({"metadata": {"uid": "u1", "annotations": {RESTORE: "200"}}, "spec": {}});
        let other = json!({"metadata": {"uid": "u2"}, "spec": {}});
        let volume = |claim: &str, annotations: Value| {
            let owner = json!({"uid": claim, "name": "c", "namespace": "default"});
            json!({"metadata": {"annotations": annotations}, "spec": {"claimRef": owner}})
        };
        for (key, object) in [
            (
                "namespaces//kube-system",
                json!({"metadata": {"uid": "ours"}}),
            ),
            ("persistentvolumeclaims/default/c", claim),
            ("persistentvolumeclaims/default/d", other),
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
        // After a month, an object that no move has requested is removed.
        let now = Timestamp::from_second(3_000_000).unwrap();
        assert_eq!(archive.prune_volumes(&state.view(), now).await.unwrap(), 3);
        let rest = [names[3], names[4], names[6]];
        assert_eq!(bucket.names("volumes/"), rest);
    }
}
