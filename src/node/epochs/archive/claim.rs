//! An *epoch claim* is an object in the archive (the cluster's object store) that gives one node the right to begin an
//! *epoch*, a generation of the cluster. This file decides when the next epoch may be claimed, and when a claim is
//! void.
//!
//! This file does no I/O. The object store guarantees that only one node can create an object with a given name. A
//! claim lists *seeds*: the peer addresses at which its cluster can be found.
//!
//! **Why an archived state has only one successor.** A node begins an epoch when it bootstraps or recovers a
//! cluster. The node first checks each earlier valid claim. Each of these claims must belong either to the node's own
//! cluster or to a cluster that is gone (its seeds and nodes hold no state). Then the node claims the epoch that
//! follows the latest claimed one, by creating an object named after that epoch. Two nodes that do not know each other
//! therefore try to create the same object, and only one of them succeeds. The winner either begins the epoch at once,
//! or never begins it. Voters that have their own state need no claim to begin: `lineage.rs` decides whether they get one.
//!
//! A node that starts later sees the claim. It queries the claim's seeds and the *claimant*, the node that made the
//! claim. The claimant keeps answering such queries while it can still begin the epoch (`joiner/founding.rs`). A claim
//! whose epoch never began blocks all other nodes until the claim is declared *void*. [`EpochClaim::epoch_never_began`]
//! decides whether a claim is void, and a second object next to the claim records the decision.
//!
//! **Why the epoch of a void claim never begins.** Only the process that made the claim can begin the epoch, and only
//! while it belongs to no cluster. A claim is declared void in two cases:
//!
//! 1. That process answers and belongs to another epoch. It stays in that cluster for ever, so it has not begun the
//!    claimed epoch and never will. This is certain.
//! 2. That process is dead. Its successor proves that (`death.rs`). The
//!    dead process may have begun the epoch before it died, and nodes that had joined by then could continue the epoch.
//!    Two checks make that unlikely. First, neither the new process nor any of the claim's seeds belongs to the epoch,
//!    although the epoch's leader would contact them all within seconds. Second, the archive holds no data of the
//!    epoch, although a leader writes its node list there at once. The remaining risk is an epoch whose first node died
//!    within moments, and whose other voters are all cut off from all seeds and from the archive.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kagero_raft::{ClusterId, PeerId, RecoveryReport};
use serde::{Deserialize, Serialize};

use super::ListedNode;
use super::lineage::TAKE_STORE;
use crate::death::{proof_of_death, reporting_node};

/// Folder of the epoch claims.
pub(super) const FOLDER: &str = "generations/";
/// Suffix of a claim's object.
const CLAIM_SUFFIX: &str = ".json";
/// Suffix of the object that makes a claim void. In a listing, this object comes after the claim's object.
const VOID_SUFFIX: &str = ".void.json";

/// How an epoch begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Purpose {
    /// A cluster is bootstrapped, empty or from a snapshot.
    #[serde(rename = "formation")]
    Bootstrap,
    /// A majority of the voters was lost, and the surviving nodes continue the cluster.
    Recovery,
    /// The epoch began without the archive. The claim only marks the archive as in use.
    #[serde(rename = "keeping")]
    AlreadyRunning,
}

/// An epoch claim, as its object stores it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct EpochClaim {
    /// The cluster's id.
    pub cluster: u64,
    /// The claimed epoch.
    #[serde(rename = "generation")] // the name in existing archives
    pub epoch: u64,
    /// How the epoch begins.
    pub purpose: Purpose,
    /// The id of the process that made the claim. Only that process may begin the epoch.
    #[serde(rename = "founder")] // the name in existing archives
    pub claimant: PeerId,
    /// The name of the claimant's node.
    pub node: String,
    /// The claimant's peer address.
    #[serde(default)]
    pub address: String,
    /// The id of the claimant's machine.
    #[serde(default)]
    pub machine: String,
    /// The peer addresses at which the cluster can be found.
    pub seeds: BTreeSet<String>,
    /// When it was claimed, RFC 3339.
    pub time: String,
}

/// Why a node may not claim an epoch or save to the archive.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClaimRefused {
    /// Another cluster, which may be alive, claimed the epoch.
    #[error(
        "epoch {epoch} was claimed by {node} at {time} for a cluster with other seeds ({seeds}), which may be alive; \
         if it is gone for good, start with --init; for a second cluster, use another URL"
    )]
    OtherClusterMayBeAlive {
        /// The epoch.
        epoch: u64,
        /// The name of the node that claimed it.
        node: String,
        /// When it was claimed.
        time: String,
        /// The seeds of the claim.
        seeds: String,
    },
    /// Another history of this cluster has the archive.
    #[error(
        "epoch {epoch} of this cluster was claimed by {node} at {time} for another history: a restore from this store, \
         another recovery, or the machine from which this disk was cloned or moved. To keep this cluster's state, stop the other \
         one, run `kubectl annotate --overwrite namespace kube-system {TAKE_STORE}={epoch}`, then stop all members and start \
         them. To keep the store's state, run `kagero reset` on each node. If that epoch never began, start Kagero on {node} \
         again, which proves it, or remove {object}"
    )]
    Superseded {
        /// The epoch.
        epoch: u64,
        /// The name of the node that claimed it.
        node: String,
        /// When it was claimed.
        time: String,
        /// The claim's object.
        object: String,
    },
    /// The archive belongs to another cluster.
    #[error(
        "the archive belongs to cluster {cluster:016x} (its epoch {epoch} was claimed by {node} at {time}): one URL \
         holds one cluster. Give this one another --snapshots, or, if the other is gone for good, move the \
         folders {FOLDER} and snapshots/ away. To give this one up and restore the other, run `kagero reset` on each node"
    )]
    OtherCluster {
        /// That cluster's id.
        cluster: u64,
        /// Its latest epoch.
        epoch: u64,
        /// The name of the node that claimed that epoch.
        node: String,
        /// When it was claimed.
        time: String,
    },
}

/// The object name of an epoch's claim.
pub(super) fn name(epoch: u64) -> String {
    format!("{FOLDER}{epoch:020}{CLAIM_SUFFIX}")
}

/// The name of the object that makes an epoch's claim void.
pub(super) fn void_name(epoch: u64) -> String {
    format!("{FOLDER}{epoch:020}{VOID_SUFFIX}")
}

/// All epochs that were ever claimed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EpochClaims {
    /// The highest claimed epoch, even if its claim is void.
    pub latest: Option<u64>,
    /// The epochs whose claims are valid (not void), in order.
    pub valid: Vec<u64>,
}

impl EpochClaims {
    /// Collects the epochs from the names of all objects in [`FOLDER`].
    pub(super) fn of(names: &[String]) -> Self {
        let epochs_with_suffix = |suffix: &str| -> BTreeSet<u64> {
            let stems = names.iter().filter_map(|name| name.strip_prefix(FOLDER));
            let stems = stems.filter_map(|stem| stem.strip_suffix(suffix));
            stems.filter_map(|stem| stem.parse().ok()).collect()
        };
        let (claimed, void) = (
            epochs_with_suffix(CLAIM_SUFFIX),
            epochs_with_suffix(VOID_SUFFIX),
        );
        Self {
            latest: claimed.last().copied(),
            valid: claimed.difference(&void).copied().collect(),
        }
    }

    /// The epochs after `epoch` that have a valid claim.
    pub fn after(&self, epoch: u64) -> impl Iterator<Item = u64> {
        let valid = self.valid.iter().copied();
        valid.filter(move |claimed| *claimed > epoch)
    }
}

impl EpochClaim {
    /// The cluster's id, with the claimed epoch.
    pub fn cluster(&self) -> ClusterId {
        ClusterId {
            id: self.cluster,
            epoch: self.epoch,
        }
    }

    /// The object's content.
    pub(super) fn encode(&self) -> Bytes {
        Bytes::from(serde_json::to_vec_pretty(self).expect("a claim has only string keys"))
    }

    /// Reads an object's content.
    pub(super) fn decode(bytes: &[u8]) -> Result<Self, serde_json::Error> {
        serde_json::from_slice(bytes)
    }

    /// Checks whether the node at `own_address` may bootstrap a cluster although this claim exists.
    ///
    /// The caller has checked that the node and all its `seeds` hold no state. A live cluster can be found at its
    /// seeds. So if the checked addresses include all seeds of the claim, the claim's cluster is gone.
    pub fn check_may_bootstrap(
        &self,
        seeds: &[String],
        own_address: &str,
    ) -> Result<(), ClaimRefused> {
        let was_queried = |seed: &String| seeds.contains(seed) || seed == own_address;
        if self.seeds.iter().all(was_queried) {
            return Ok(());
        }
        let claim_seeds: Vec<&str> = self.seeds.iter().map(String::as_str).collect();
        Err(ClaimRefused::OtherClusterMayBeAlive {
            epoch: self.epoch,
            node: self.node.clone(),
            time: self.time.clone(),
            seeds: claim_seeds.join(", "),
        })
    }

    /// Whether this claim belongs to a recovery that never began its epoch.
    ///
    /// `survivors` are the processes that take part in a new recovery. Each of them is about to promise to join a later
    /// epoch. If the claimant is among them, it has not begun the claimed epoch, or else it would belong to that epoch
    /// now. And after its promise, the claimant can no longer begin the claimed epoch.
    pub fn is_aborted_recovery(&self, survivors: &BTreeSet<PeerId>) -> bool {
        self.purpose == Purpose::Recovery && survivors.contains(&self.claimant)
    }

    /// The peer addresses of the claimant and the seeds. Their answers show whether the claimed epoch began.
    pub fn addresses(&self) -> BTreeSet<String> {
        let claimant = [&self.address].into_iter();
        let addresses = claimant
            .chain(&self.seeds)
            .filter(|address| !address.is_empty());
        addresses.cloned().collect()
    }

    /// Whether the epoch never began and never will.
    ///
    /// `reports` must include the reports from the claim's [addresses](Self::addresses), keyed by the queried address.
    /// `has_archived_data` is true if the archive holds any data of this epoch or a later one.
    pub fn epoch_never_began(
        &self,
        reports: &BTreeMap<String, RecoveryReport>,
        has_archived_data: bool,
    ) -> bool {
        // A report has a summary only if its process belongs to a cluster.
        let summaries = || {
            reports
                .values()
                .filter_map(|report| Some((report, report.summary.as_ref()?)))
        };
        let is_claimed_or_later_epoch =
            |cluster: ClusterId| cluster.id == self.cluster && cluster.epoch >= self.epoch;
        if self.purpose == Purpose::AlreadyRunning
            || summaries().any(|(_, summary)| is_claimed_or_later_epoch(summary.cluster))
        {
            return false;
        }
        // If the claimant of a bootstrap belongs to another epoch, it has given up. The claimant of a recovery is
        // different: it belongs to the previous epoch until it begins the claimed one.
        let is_bootstrap = self.purpose == Purpose::Bootstrap;
        let claimant_gave_up =
            is_bootstrap && summaries().any(|(report, _)| report.id == self.claimant);
        let claimant = ListedNode {
            name: self.node.clone(),
            address: self.address.clone(),
            machine_id: self.machine.clone(),
            boot_id: String::new(),
        };
        let has_replaced_claimant = |report: &RecoveryReport| {
            proof_of_death(&claimant, &reporting_node(report), None).is_some()
        };
        let is_claimant_alive = reports.values().any(|report| report.id == self.claimant);
        let is_claimant_dead = !is_claimant_alive
            && !self.address.is_empty()
            && reports.values().any(has_replaced_claimant);
        // Each seed must answer with a different process id, because an attacker could route the requests for two seeds
        // to the same process.
        let seed_reports = self.seeds.iter().filter_map(|seed| reports.get(seed));
        let seed_ids: BTreeSet<PeerId> = seed_reports.map(|report| report.id).collect();
        let all_seeds_answered = seed_ids.len() == self.seeds.len();
        claimant_gave_up || (is_claimant_dead && all_seeds_answered && !has_archived_data)
    }

    /// Like [`Self::epoch_never_began`], but a node list does not count, nor a process that has joined the epoch and got
    /// nothing from it. So a recovery, which declares its losses, can skip an epoch whose founder died at once.
    /// The claim is not void.
    pub(crate) fn has_left_no_state(
        &self,
        mut reports: BTreeMap<String, RecoveryReport>,
        has_snapshot: bool,
    ) -> bool {
        for report in reports.values_mut() {
            report.summary.take_if(|it| {
                let has_its_state = it.position.has_state() && it.position.epoch >= self.epoch;
                it.cluster.epoch >= self.epoch && !has_its_state && !it.hears_leader
            });
        }
        self.epoch_never_began(&reports, has_snapshot)
    }

    /// The error for a cluster that wants to save to the archive or to recover, but finds this claim of a later epoch.
    pub fn superseded_error(&self) -> ClaimRefused {
        ClaimRefused::Superseded {
            epoch: self.epoch,
            node: self.node.clone(),
            time: self.time.clone(),
            object: name(self.epoch),
        }
    }

    /// The error for another cluster that finds this claim.
    pub fn other_cluster_error(&self) -> ClaimRefused {
        ClaimRefused::OtherCluster {
            cluster: self.cluster,
            epoch: self.epoch,
            node: self.node.clone(),
            time: self.time.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use kagero_raft::{Configuration, Position, ProcessInfo, RaftSummary};

    use super::*;

    fn claim(epoch: u64, purpose: Purpose) -> EpochClaim {
        EpochClaim {
            cluster: 7,
            epoch,
            purpose,
            claimant: PeerId(1),
            node: "n1".into(),
            address: "a:1".into(),
            machine: "m1".into(),
            seeds: ["a:1", "b:1"].map(Into::into).into(),
            time: "2026-11-22T00:00:00Z".into(),
        }
    }

    /// The report that process `id` gives at `address`. `epoch` is the epoch that the process belongs to, if any.
    fn report_of(address: &str, id: u64, epoch: Option<u64>) -> (String, RecoveryReport) {
        let node = if address == "a:1" { "n1" } else { "n2" };
        let summary = epoch.map(|epoch| RaftSummary {
            cluster: ClusterId { id: 7, epoch },
            promised: epoch,
            frozen: false,
            hears_leader: true,
            term: 1,
            position: Position::default(),
            commit: 0,
            configuration: Configuration::default(),
        });
        let report = RecoveryReport {
            id: PeerId(id),
            process: ProcessInfo {
                name: node.into(),
                machine: node.replace('n', "m"),
                address: address.into(),
            },
            contact: Bytes::new(),
            is_coordinating: false,
            summary,
        };
        (address.into(), report)
    }

    #[test]
    fn a_claim_is_read_back_unchanged_and_names_sort_by_epoch() {
        let written = claim(3, Purpose::Recovery);
        assert_eq!(EpochClaim::decode(&written.encode()).unwrap(), written);
        assert!(name(9) < name(10));
    }

    #[test]
    fn a_void_claim_is_not_listed_as_valid() {
        let names = [
            name(1),
            name(2),
            void_name(2),
            name(10),
            "generations/x".into(),
        ];
        let claims = EpochClaims::of(&names);
        assert_eq!((claims.latest, &claims.valid), (Some(10), &vec![1, 10]));
        assert_eq!(claims.after(1).collect::<Vec<_>>(), [10]);
        let claims = EpochClaims::of(&[name(3), void_name(3)]);
        assert_eq!((claims.latest, claims.valid), (Some(3), Vec::new()));
        assert_eq!(EpochClaims::of(&[]), EpochClaims::default());
    }

    #[test]
    fn a_node_may_bootstrap_after_a_claim_if_it_has_queried_all_seeds_of_the_claim() {
        let seeds = |all: &[&str]| {
            all.iter()
                .map(|seed| (*seed).to_owned())
                .collect::<Vec<_>>()
        };
        let claim = claim(3, Purpose::Bootstrap);
        let all = seeds(&["c:1", "b:1", "a:1"]);
        assert_eq!(claim.check_may_bootstrap(&all, "c:1"), Ok(()));
        let some_seeds = seeds(&["a:1", "c:1"]);
        let refused = claim.check_may_bootstrap(&some_seeds, "c:1").unwrap_err();
        assert!(refused.to_string().contains("a:1, b:1"), "{refused}");
        assert_eq!(
            claim.check_may_bootstrap(&some_seeds, "b:1"),
            Ok(()),
            "the node's own address should count as queried"
        );
    }

    #[test]
    fn a_recovery_claim_counts_as_aborted_only_if_its_claimant_is_a_survivor() {
        let (with_claimant, without_claimant) = ([PeerId(1)].into(), [PeerId(2)].into());
        assert!(claim(3, Purpose::Recovery).is_aborted_recovery(&with_claimant));
        assert!(!claim(3, Purpose::Recovery).is_aborted_recovery(&without_claimant));
        assert!(!claim(3, Purpose::Bootstrap).is_aborted_recovery(&with_claimant));
    }

    /// The id of the process that made the claim.
    const CLAIMANT: u64 = 1;
    /// The id of the next process on the claimant's machine.
    const SUCCESSOR: u64 = 11;
    /// The id of the process at the claim's other seed.
    const SEED: u64 = 2;

    /// Whether a claim of epoch 3 is void, given the answers of its two seeds. An answer is a process id and the epoch
    /// that the process belongs to. The last argument says whether the archive holds data of epoch 3.
    fn is_void(
        purpose: Purpose,
        first_answer: Option<(u64, Option<u64>)>,
        second_answer: Option<(u64, Option<u64>)>,
        has_archived_data: bool,
    ) -> bool {
        let first_answer = first_answer.map(|(id, epoch)| report_of("a:1", id, epoch));
        let second_answer = second_answer.map(|(id, epoch)| report_of("b:1", id, epoch));
        let reports = first_answer.into_iter().chain(second_answer).collect();
        claim(3, purpose).epoch_never_began(&reports, has_archived_data)
    }

    #[test]
    fn a_recovery_skips_an_epoch_whose_dead_founder_has_given_its_state_to_nobody() {
        let is_skipped = |epoch, index| {
            let (address, mut seed) = report_of("b:1", SEED, Some(3));
            let summary = seed.summary.as_mut().unwrap();
            (summary.position.epoch, summary.position.index) = (epoch, index);
            summary.hears_leader = false;
            let reports = [report_of("a:1", SUCCESSOR, None), (address, seed)].into();
            let claim = claim(3, Purpose::Recovery);
            assert!(!claim.epoch_never_began(&reports, false));
            claim.has_left_no_state(reports, false)
        };
        assert!(is_skipped(3, 0) && is_skipped(2, 9));
        assert!(!is_skipped(3, 9));
    }

    #[test]
    fn a_claim_is_void_once_its_claimant_belongs_to_another_epoch() {
        use Purpose::{Bootstrap, Recovery};
        let (no_epoch, earlier_epoch, claimed_epoch) = (None, Some(2), Some(3));
        let claimant = |epoch| Some((CLAIMANT, epoch));
        assert!(is_void(Bootstrap, claimant(earlier_epoch), None, false));
        assert!(
            is_void(Bootstrap, claimant(earlier_epoch), None, true),
            "the claim should be void, because another node wrote the archived data"
        );
        assert!(
            !is_void(Bootstrap, None, None, false),
            "the claim should stay valid if nobody answers"
        );
        assert!(!is_void(
            Bootstrap,
            claimant(no_epoch),
            Some((SEED, earlier_epoch)),
            false
        ));
        assert!(!is_void(Bootstrap, claimant(claimed_epoch), None, false));
        assert!(!is_void(
            Bootstrap,
            claimant(earlier_epoch),
            Some((SEED, claimed_epoch)),
            false
        ));
        let is_recovery_void = is_void(
            Recovery,
            claimant(earlier_epoch),
            Some((SEED, earlier_epoch)),
            false,
        );
        assert!(!is_recovery_void, "the claimant may still begin the epoch");
    }

    #[test]
    fn a_claim_is_void_once_its_claimant_is_dead_and_no_node_is_in_its_epoch() {
        use Purpose::{AlreadyRunning, Bootstrap, Recovery};
        let (earlier_epoch, later_epoch) = (Some(2), Some(4));
        let successor = Some((SUCCESSOR, None));
        let seed = |epoch| Some((SEED, epoch));
        assert!(is_void(Bootstrap, successor, seed(earlier_epoch), false));
        assert!(is_void(Recovery, successor, seed(None), false));
        assert!(
            !is_void(AlreadyRunning, successor, seed(earlier_epoch), false),
            "the claim should stay valid if the epoch began before the claim"
        );
        assert!(
            !is_void(Bootstrap, successor, seed(earlier_epoch), true),
            "the claim should stay valid if the archive has data of the epoch"
        );
        assert!(
            !is_void(Bootstrap, successor, None, false),
            "the claim should stay valid if a seed does not answer"
        );
        assert!(
            !is_void(Bootstrap, successor, successor, false),
            "the claim should stay valid if one process answers for both seeds"
        );
        assert!(
            !is_void(Bootstrap, successor, seed(later_epoch), false),
            "the claim should stay valid if a seed is in a later epoch"
        );
        assert!(
            !is_void(Bootstrap, successor, Some((CLAIMANT, None)), false),
            "the claim should stay valid if the claimant is alive at another address"
        );
    }
}
