//! When a cluster is restored from the archive (its object store), a record is stored in the restored state. The record
//! tells operators which snapshot was used, and which writes may be lost.
//!
//! This file does no I/O. `epoch/record.rs` defines where records are stored.

use jiff::Timestamp;
use kagero_protocol::messages::RestoreRecord;
use kagero_replica::epoch::record::RecordKind;
use kagero_resource::request::time;
use kagero_store::{Operation, View};
use rand::RngCore;
use serde_json::json;

use super::{EpochClaim, FoundSnapshot};

const RECORD_KIND: RecordKind = RecordKind("restore");

/// The records of this many epochs stay.
pub const RECORDS_KEPT: u64 = 10;

const MILLIS_PER_SECOND: i64 = 1_000;

/// What a restore from the nodes' own disks has certainly kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kept {
    /// Everything, because the nodes were stopped.
    ByStop,
    /// Everything, because only their processes have ended.
    ByJournals,
    /// What users have changed.
    BySyncs,
}

impl Kept {
    /// `None` if any change may be lost.
    pub fn of(record: &RestoreRecord) -> Option<Self> {
        let mut all = [Self::ByStop, Self::ByJournals, Self::BySyncs].into_iter();
        all.find(|it| it.may_be_lost() == record.may_be_lost)
    }

    /// Stored records have only these texts, so they must stay as they are.
    pub(crate) fn may_be_lost(self) -> &'static str {
        match self {
            Self::ByStop => "nothing: the nodes had stopped cleanly",
            Self::ByJournals => "nothing: the nodes' journals were whole",
            Self::BySyncs => {
                "only Leases, Events and status of built-in kinds: all other changes were synced, unless their client was warned"
            }
        }
    }
}

/// Builds the record. `claim` names the new epoch (generation of the cluster) and the node that begins it. `snapshot`
/// is the restored snapshot, if there was one, and `url` is the object store's URL.
pub(crate) fn describe(
    claim: &EpochClaim,
    snapshot: Option<&FoundSnapshot>,
    url: &str,
    now: Timestamp,
) -> RestoreRecord {
    let mut record = RestoreRecord {
        epoch: claim.epoch,
        time: claim.time.clone(),
        founder: claim.node.clone(),
        source: String::new(),
        snapshot_time: String::new(),
        age_seconds: 0,
        from_epoch: 0,
        last_term: 0,
        last_index: 0,
        revision: 0,
        skipped: Vec::new(),
        may_be_lost: format!("everything: there was no snapshot in {url}"),
    };
    let Some(snapshot) = snapshot else {
        return record;
    };
    let header = &snapshot.header;
    // The clock of the leader that took the snapshot may have been ahead of this node's clock.
    let age_ms = now.as_millisecond().saturating_sub(header.time_ms).max(0);
    let taken_at = Timestamp::from_millisecond(header.time_ms).unwrap_or_default();
    record.source = format!("{url}/{}", snapshot.name);
    record.snapshot_time = time::text(taken_at);
    record.age_seconds = (age_ms / MILLIS_PER_SECOND).unsigned_abs();
    record.from_epoch = header.epoch;
    record.last_term = header.term;
    record.last_index = header.index;
    record.revision = header.revision;
    record.skipped.clone_from(&snapshot.skipped);
    record.may_be_lost = format!(
        "every write that was acknowledged after revision {} (entry {} of term {}), which node {} saved in a \
         snapshot at {}; objects deleted since then exist again",
        header.revision, header.index, header.term, header.node, record.snapshot_time,
    );
    record
}

/// Returns the writes that store the record as a ConfigMap. They are applied when the epoch begins. The ConfigMap's UID
/// is generated from `entropy`.
pub(crate) fn config_map_writes(
    record: &RestoreRecord,
    entropy: &mut dyn RngCore,
) -> Vec<Operation> {
    let data = json!({
        "time": record.time,
        "source": record.source,
        "ageSeconds": record.age_seconds.to_string(),
        "mayBeLost": record.may_be_lost,
    });
    RECORD_KIND.config_map_writes(record.epoch, record, data, entropy)
}

/// The writes that remove old records when `epoch` begins. A single machine is restored at each of its restarts.
pub(crate) fn removals(view: &View, epoch: u64) -> Vec<Operation> {
    RECORD_KIND.removals(view, epoch.saturating_sub(RECORDS_KEPT))
}

/// The record of an epoch, if the epoch began with a restore and the record still exists.
pub fn find(view: &View, epoch: u64) -> Option<RestoreRecord> {
    RECORD_KIND.find(view, epoch)
}
