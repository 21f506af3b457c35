//! Tells the histories of one cluster apart, and decides which of them may use the archive. This file does no I/O.
//!
//! Two histories can have the same cluster id and the same epoch numbers: one was restored from the archive, while the
//! other went on from its disks. But a process is in one history only. So each epoch records its *founder* in the state,
//! and an epoch claim belongs to the history that has its claimant among the founders.

use std::collections::BTreeMap;

use kagero_raft::{PeerId, Position, Term};
use kagero_store::{Operation, View};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::archive::{EpochClaim, Purpose};

/// The start of the key of each epoch's [`Start`]. It is no object of the API, so no client can remove it.
const KEY_PREFIX: &str = "kagero-lineage/";
/// The key of the last epoch that began on other machines, while the former ones may have run on.
const MOVED_KEY: &str = "kagero-lineage/moved";
/// Annotation of the namespace `kube-system`: the epoch of the claim that the operator overrules.
pub const TAKE_STORE: &str = "kagero.dev/take-store";
/// A revision's epoch is above these bits.
const REVISION_BITS: u32 = 40;

/// How an epoch began.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Start {
    /// The process that began it.
    pub founder: PeerId,
    /// The epoch whose state it took.
    pub from: u64,
    /// The last log entry in that state.
    pub index: u64,
    /// That entry's term, unless the cluster has gone on unaided: no later entry on any disk was acknowledged then.
    pub term: Option<Term>,
}

impl Start {
    /// The write that belongs into the first state of `epoch`.
    pub(crate) fn write(self, epoch: u64) -> Operation {
        let value = serde_json::to_vec(&self).expect("it has only numbers");
        Operation::Put {
            key: format!("{KEY_PREFIX}{epoch}"),
            value: value.into(),
        }
    }
}

/// The write that records [`Lineage::moved_in`].
pub(crate) fn write_moved(epoch: u64) -> Operation {
    Operation::Put {
        key: MOVED_KEY.to_owned(),
        value: epoch.to_string().into(),
    }
}

/// Whether `live` stems from the epoch of `saved`, another state of its cluster.
pub fn stems_from(live: &View, saved: &View) -> bool {
    Lineage::of(live).continues(&Lineage::of(saved), 0)
}

/// The epochs that have led to a state.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Lineage {
    /// The state's own epoch.
    pub epoch: u64,
    /// Lacks epoch 0, and the epochs of earlier releases. Those never began without their claim.
    pub starts: BTreeMap<u64, Start>,
    /// The value of [`TAKE_STORE`].
    pub overruled: Option<u64>,
    /// The last epoch that began from disks which may be clones. The claims before it are the original's.
    pub moved_in: Option<u64>,
}

/// What a valid epoch claim is to a history. Of several claims, the greatest counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kin {
    /// One of its machines made it, and no snapshot has followed.
    Abandoned,
    /// It is of this history.
    Own,
    /// The operator has given it up.
    Overruled,
    /// One of its machines made it, and has saved a state that this one does not come from.
    Sibling,
    /// Another machine made it.
    Foreign,
}

impl Kin {
    /// Whether the claims before this one do not matter.
    pub fn is_final(self) -> bool {
        !matches!(self, Self::Abandoned | Self::Sibling)
    }

    /// Whether it keeps the history from writing to the archive.
    pub fn is_rival(self) -> bool {
        self >= Self::Sibling
    }
}

impl Lineage {
    /// The lineage of a state.
    pub(crate) fn of(view: &View) -> Self {
        let starts = view.range(KEY_PREFIX).filter_map(|(key, record)| {
            Some((
                key[KEY_PREFIX.len()..].parse().ok()?,
                serde_json::from_slice(&record.value).ok()?,
            ))
        });
        let overruled = view.get("namespaces//kube-system").and_then(|record| {
            let namespace: Value = serde_json::from_slice(&record.value).ok()?;
            namespace["metadata"]["annotations"][TAKE_STORE]
                .as_str()?
                .parse()
                .ok()
        });
        Self {
            epoch: view.revision() >> REVISION_BITS,
            starts: starts.collect(),
            overruled,
            moved_in: view
                .get(MOVED_KEY)
                .and_then(|record| serde_json::from_slice(&record.value).ok()),
        }
    }

    /// The process that began the state's epoch, if that is recorded.
    pub fn founder(&self) -> Option<PeerId> {
        self.starts.get(&self.epoch).map(|start| start.founder)
    }

    /// Whether this state is in the epoch of `earlier`, or has left it with the log entry `index`.
    pub fn continues(&self, earlier: &Self, index: u64) -> bool {
        let epoch = earlier.epoch;
        self.has_number(epoch)
            && self.starts.get(&epoch) == earlier.starts.get(&epoch)
            && self
                .starts
                .values()
                .all(|it| it.from != epoch || it.index >= index)
    }

    /// Whether this state has all that may have been acknowledged of a log of `earlier` that ends at `last`.
    pub(crate) fn holds(&self, earlier: &Self, last: Position) -> bool {
        let is_behind = |it: &Start| {
            it.term
                .is_some_and(|term| (term, it.index) < (last.term, last.index))
        };
        self.continues(earlier, 0)
            && !self
                .starts
                .values()
                .any(|it| it.from == earlier.epoch && is_behind(it))
    }

    /// `saved` is the epoch of the archive's newest snapshot.
    pub fn kin(&self, claim: &EpochClaim, is_own_machine: bool, saved: Option<u64>) -> Kin {
        if self.has(claim) {
            Kin::Own
        } else if self.overruled == Some(claim.epoch) {
            Kin::Overruled
        } else if !is_own_machine || self.is_originals(claim) {
            Kin::Foreign
        } else if saved < Some(claim.epoch) {
            Kin::Abandoned
        } else {
            Kin::Sibling
        }
    }

    fn is_originals(&self, claim: &EpochClaim) -> bool {
        Some(claim.epoch) < self.moved_in
    }

    /// Whether a claim is of this history.
    pub fn has(&self, claim: &EpochClaim) -> bool {
        if self.is_originals(claim) {
            return false;
        }
        // A leader of an earlier release claims a running epoch in its own name, with its address.
        let names_founder = claim.purpose != Purpose::AlreadyRunning || claim.address.is_empty();
        let is_comparable = names_founder && self.starts.contains_key(&claim.epoch);
        let mut since = self.starts.range(claim.epoch..);
        since.any(|(_, start)| start.founder == claim.claimant)
            || (!is_comparable && self.has_number(claim.epoch))
    }

    /// Whether this history has reached an epoch's number, and has not skipped it.
    fn has_number(&self, epoch: u64) -> bool {
        let next = self.starts.range(epoch..).next();
        epoch <= self.epoch
            && next.is_none_or(|(next, start)| *next == epoch || start.from >= epoch)
    }
}
