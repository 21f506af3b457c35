//! [`EpochStart`]: the state with which an epoch began. An epoch is a generation of the cluster; each recovery or
//! restore starts a new one. The state consists of fingerprints of the whole store, plus the "origin record": the
//! ConfigMap in which the product describes the recovery or restore. `checkers/initial_states.rs` checks this state.

use std::collections::BTreeMap;
use std::sync::Arc;

use kagero_protocol::messages::{RecoveryRecord, RestoreRecord};
use kagero_raft::{Index, Term};
use kagero_store::{Record, Revision, View};
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::history::applied::{InitialState, WATCHED_PREFIX, to_state};

/// As in the product's store, the low 40 bits of a revision count changes, and the higher bits hold the epoch.
const EPOCH_SHIFT: u32 = 40;
/// Key prefix, followed by an epoch. The value is the last revision that is certainly in the epoch's initial state.
const EPOCH_BEGAN_PREFIX: &str = "kagero-generation-began/";
/// Key prefix, followed by an epoch. The value names the process that began it.
const LINEAGE_PREFIX: &str = "kagero-lineage/";
/// Key prefix, followed by a node's name. The value lists the pods that were bound to the node when an epoch began.
const KNOWN_PODS_PREFIX: &str = "kagero-known-pods/";
/// Key prefix of the recovery and restore records, followed by their kind and epoch.
const ORIGIN_RECORD_PREFIX: &str = "configmaps/kube-system/kagero-";
/// A restore keeps the restore records of this many epochs.
const RESTORE_RECORDS_KEPT: u64 = 10;

/// The first revision of an epoch.
pub fn first_revision(epoch: u64) -> Revision {
    epoch << EPOCH_SHIFT
}

/// The epoch of a revision.
pub fn epoch_of(revision: Revision) -> u64 {
    revision >> EPOCH_SHIFT
}

/// Fingerprint of a key's [`Record`] in the store. It changes with every change of the key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fingerprint {
    /// The revision of its last change.
    pub mod_revision: Revision,
    /// Hash of the whole record.
    pub digest: u64,
}

impl Fingerprint {
    /// The fingerprint of a record.
    pub fn of(record: &Record) -> Self {
        let mut hash = Fnv::default();
        for number in [record.create_revision, record.mod_revision, record.version] {
            hash.feed(&number.to_le_bytes());
        }
        hash.feed(&record.value);
        Self {
            mod_revision: record.mod_revision,
            digest: hash.0,
        }
    }
}

/// Everything that a store holds, by key.
pub type StoreFingerprints = BTreeMap<Arc<str>, Fingerprint>;

/// How an epoch began, as the product recorded it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// From a snapshot, or with an empty store.
    Restore(RestoreRecord),
    /// From a survivor's log.
    Recovery(RecoveryRecord),
}

/// The state with which an epoch began, for every epoch except the first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EpochStart {
    /// The whole store.
    pub store: StoreFingerprints,
    /// The objects that clients watch.
    pub watched: InitialState,
    /// The epoch's restore and recovery records. A correct epoch has one record.
    pub origins: Vec<Origin>,
    /// The product promises that the new epoch contains all changes of the previous epoch up to this revision.
    pub committed: Option<Revision>,
}

impl EpochStart {
    /// Whether its record says that writes may be lost.
    pub fn admits_loss(&self) -> bool {
        self.origins.iter().any(|origin| {
            let admitted = match origin {
                Origin::Restore(record) => &record.may_be_lost,
                Origin::Recovery(record) => &record.may_be_lost,
            };
            !admitted.starts_with("nothing")
        })
    }
}

impl EpochStart {
    /// Reads the state from a replica that is at the epoch's first revision.
    pub fn of(view: &View, epoch: u64) -> Self {
        let restore = read_origin_record(view, "restore", epoch).map(Origin::Restore);
        let recovery = read_origin_record(view, "recovery", epoch).map(Origin::Recovery);
        let committed_revision_record = view.get(&format!("{EPOCH_BEGAN_PREFIX}{epoch}"));
        let watched = view.range(WATCHED_PREFIX);
        let object_name = |key: &str| key.strip_prefix(WATCHED_PREFIX).map(str::to_owned);
        Self {
            store: view
                .range("")
                .map(|(key, record)| (Arc::from(key), Fingerprint::of(record)))
                .collect(),
            watched: watched
                .filter_map(|(key, record)| Some((object_name(key)?, to_state(record))))
                .collect(),
            origins: restore.into_iter().chain(recovery).collect(),
            committed: committed_revision_record.and_then(|committed_revision_record| {
                std::str::from_utf8(&committed_revision_record.value)
                    .ok()?
                    .parse()
                    .ok()
            }),
        }
    }
}

fn read_origin_record<R: DeserializeOwned>(view: &View, kind: &str, epoch: u64) -> Option<R> {
    let key = format!("{ORIGIN_RECORD_PREFIX}{kind}-{epoch}");
    let object: Value = serde_json::from_slice(&view.get(&key)?.value).ok()?;
    serde_json::from_str(object["data"]["record.json"].as_str()?).ok()
}

/// Whether an epoch writes this key itself at its first revision: its origin record, its keys under
/// `EPOCH_BEGAN_PREFIX` and `LINEAGE_PREFIX`, and the lists of the nodes' pods.
pub fn is_written_at_epoch_start(key: &str, epoch: u64) -> bool {
    let is_origin_record = |kind| key == format!("{ORIGIN_RECORD_PREFIX}{kind}-{epoch}");
    key.starts_with(KNOWN_PODS_PREFIX)
        || key == format!("{EPOCH_BEGAN_PREFIX}{epoch}")
        || key == format!("{LINEAGE_PREFIX}{epoch}")
        || is_origin_record("restore")
        || is_origin_record("recovery")
}

/// Whether an epoch may remove this key when it begins: the record of an old restore.
pub fn is_removed_at_epoch_start(key: &str, epoch: u64) -> bool {
    let name = key.strip_prefix(ORIGIN_RECORD_PREFIX);
    let restored = name.and_then(|name| name.strip_prefix("restore-")?.parse::<u64>().ok());
    restored.is_some_and(|restored| restored + RESTORE_RECORDS_KEPT <= epoch)
}

/// How far a replica had applied its log at some moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AppliedProgress {
    /// The replica's epoch.
    pub epoch: u64,
    /// The last applied entry has this term or a lower one.
    pub term: Term,
    /// Index of the last entry that it had applied.
    pub applied: Index,
    /// The store's revision after that entry.
    pub revision: Revision,
}

/// FNV-1a hash.
pub(crate) struct Fnv(pub(crate) u64);

impl Default for Fnv {
    fn default() -> Self {
        Self(0xcbf2_9ce4_8422_2325)
    }
}

impl Fnv {
    const PRIME: u64 = 0x0100_0000_01b3;

    /// Hashes these bytes and then a zero byte, which separates them from the bytes of the next call.
    pub(crate) fn feed(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = (self.0 ^ u64::from(*byte)).wrapping_mul(Self::PRIME);
        }
        self.0 = self.0.wrapping_mul(Self::PRIME);
    }
}
