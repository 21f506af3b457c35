//! Checks why processes exit by themselves. Without this check, an unjustified exit would not be noticed, because the
//! supervisor restarts the process.
//!
//! An epoch is a generation of the cluster. A new epoch begins when the cluster recovers from the loss of a majority. A
//! process may exit in four cases: its epoch can never elect a leader; the cluster continued in a later epoch without
//! the process; the process promised during a recovery to leave its epoch; or its epoch has lost its leader, and the
//! process makes way for a restore.
//!
//! The process must report one of the known reasons, and the reason must be true.

use std::collections::{BTreeMap, BTreeSet};

use kagero_raft::PeerId;
use kagero_replica::raft::cluster_view::ClusterView;

/// Which epochs had a leader, and the epoch of each process.
#[derive(Debug, Default)]
pub struct ExitChecker {
    /// Epochs that had a leader.
    epochs_with_leader: BTreeSet<u64>,
    /// Epochs that have one now.
    led_epochs: BTreeSet<u64>,
    /// The epoch of each process's replica. For a process without a replica, the newest epoch at the time when the
    /// process was first seen.
    epoch_by_process: BTreeMap<PeerId, u64>,
}

/// Why a process exited by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExitReason {
    /// The first voters of the process's cluster died before there was a leader (`joiner/founding.rs`).
    NeverHadLeader,
    /// The process promised to join a certain later epoch, but that epoch did not begin. Either a different epoch
    /// began, or the old epoch continues (`joiner.rs`).
    PromiseObsolete,
    /// A later process took over the node name of this process (`admission.rs`).
    Superseded,
    /// The cluster has lost its majority, and a new process has found a newer state (`recovery/continuation.rs`).
    SteppedAside,
}

/// For each reason, a phrase from the message that the process prints when it exits.
const REASONS: [(&str, ExitReason); 4] = [
    ("died before it had a leader", ExitReason::NeverHadLeader),
    ("a later epoch than", ExitReason::PromiseObsolete),
    ("this one is superseded", ExitReason::Superseded),
    ("another node's newer state", ExitReason::SteppedAside),
];

impl ExitReason {
    /// Finds the reason in the message that the process printed.
    pub fn from_message(message: &str) -> Option<Self> {
        let matching = REASONS.iter().find(|(phrase, _)| message.contains(phrase));
        matching.map(|(_, reason)| *reason)
    }

    /// The name of the coverage counter that counts exits with this reason.
    pub fn name(self) -> &'static str {
        match self {
            Self::NeverHadLeader => "ended itself: in a cluster that was never led",
            Self::PromiseObsolete => "ended itself: it promised what was overtaken",
            Self::Superseded => "ended itself: superseded",
            Self::SteppedAside => "ended itself: for a newer state",
        }
    }
}

/// A process exited by itself without a valid reason.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the process on {node} ended itself in epoch {epoch}, {why}: {reason}")]
pub struct UnjustifiedExit {
    /// The node.
    pub node: String,
    /// The epoch of the process.
    pub epoch: u64,
    /// Why the exit is not justified.
    pub why: &'static str,
    /// The message of the process.
    pub reason: String,
}

impl ExitChecker {
    /// Records a node's epoch, and whether it leads.
    pub fn observe(&mut self, cluster_view: &ClusterView) {
        let soft_state = &cluster_view.soft_state;
        self.record_epoch(
            soft_state.id,
            soft_state.cluster.epoch,
            soft_state.is_leading,
        );
    }

    fn record_epoch(&mut self, id: PeerId, epoch: u64, is_leading: bool) {
        self.epoch_by_process.insert(id, epoch);
        if is_leading {
            self.epochs_with_leader.insert(epoch);
        }
    }

    /// Records a running process. This is needed for processes without a replica, which [`Self::observe`] never sees.
    pub fn observe_process(&mut self, id: PeerId) {
        let newest_epoch = self.newest_epoch().unwrap_or_default();
        self.epoch_by_process.entry(id).or_insert(newest_epoch);
    }

    /// Records which epochs have a leader at the moment of an exit.
    pub fn observe_leaders<'a>(&mut self, views: impl Iterator<Item = &'a ClusterView>) {
        let leaders = views.filter(|view| view.soft_state.is_leading);
        self.led_epochs = leaders.map(|view| view.soft_state.cluster.epoch).collect();
    }

    fn newest_epoch(&self) -> Option<u64> {
        self.epochs_with_leader.last().copied()
    }

    /// Checks a process that exited by itself with this message.
    pub fn check(
        &self,
        node: &str,
        id: PeerId,
        message: &str,
    ) -> Result<ExitReason, UnjustifiedExit> {
        let epoch = self.epoch_by_process.get(&id).copied().unwrap_or_default();
        let unjustified = |why| UnjustifiedExit {
            node: node.to_owned(),
            epoch,
            why,
            reason: message.to_owned(),
        };
        let parsed_reason = ExitReason::from_message(message)
            .ok_or_else(|| unjustified("for an unknown reason"))?;
        match parsed_reason {
            ExitReason::NeverHadLeader if self.epochs_with_leader.contains(&epoch) => {
                Err(unjustified("which had a leader, contrary to the reason"))
            }
            ExitReason::PromiseObsolete if self.newest_epoch() < Some(epoch) => Err(unjustified(
                "but neither that epoch nor a later epoch had a leader",
            )),
            ExitReason::Superseded if self.newest_epoch() <= Some(epoch) => {
                Err(unjustified("but no later epoch had a leader"))
            }
            ExitReason::SteppedAside if self.led_epochs.contains(&epoch) => {
                Err(unjustified("which still has a leader"))
            }
            parsed_reason => Ok(parsed_reason),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // Values for the argument `is_leading`.
    const LEADER: bool = true;
    const FOLLOWER: bool = false;
    const SUPERSEDED_MESSAGE: &str = "node name \"n1\" was taken over: this one is superseded";
    const NEVER_HAD_LEADER_MESSAGE: &str = "its first voters died before it had a leader";
    const PROCESS_1: PeerId = PeerId(1);
    const PROCESS_2: PeerId = PeerId(2);

    #[test]
    fn an_exit_from_a_running_cluster_is_a_violation() {
        let mut checker = ExitChecker::default();
        checker.record_epoch(PROCESS_1, 0, FOLLOWER);
        assert_eq!(
            checker.check("n1", PROCESS_1, NEVER_HAD_LEADER_MESSAGE),
            Ok(ExitReason::NeverHadLeader)
        );
        checker.record_epoch(PROCESS_1, 0, LEADER);
        for message in [
            "an unknown message",
            NEVER_HAD_LEADER_MESSAGE,
            SUPERSEDED_MESSAGE,
        ] {
            assert!(
                checker.check("n1", PROCESS_1, message).is_err(),
                "{message}"
            );
        }
    }

    #[test]
    fn a_process_may_step_aside_only_without_a_leader() {
        let (mut checker, message) = (ExitChecker::default(), "another node's newer state");
        checker.record_epoch(PROCESS_1, 0, FOLLOWER);
        assert_eq!(
            checker.check("n1", PROCESS_1, message),
            Ok(ExitReason::SteppedAside)
        );
        checker.led_epochs.insert(0);
        assert!(checker.check("n1", PROCESS_1, message).is_err());
    }

    #[test]
    fn an_exit_is_checked_against_the_epoch_of_its_process() {
        let mut checker = ExitChecker::default();
        checker.record_epoch(PROCESS_1, 0, LEADER);
        checker.observe_process(PROCESS_2);
        checker.record_epoch(PeerId(3), 1, FOLLOWER);
        assert!(
            checker.check("n1", PROCESS_1, SUPERSEDED_MESSAGE).is_err(),
            "epoch 1 had no leader yet"
        );
        checker.record_epoch(PeerId(3), 1, LEADER);
        assert_eq!(
            checker.check("n1", PROCESS_1, SUPERSEDED_MESSAGE),
            Ok(ExitReason::Superseded)
        );
        assert_eq!(
            checker.check("n2", PROCESS_2, SUPERSEDED_MESSAGE),
            Ok(ExitReason::Superseded)
        );
        assert!(
            checker
                .check("n1", PROCESS_1, NEVER_HAD_LEADER_MESSAGE)
                .is_err(),
            "epoch 0 had a leader"
        );
        checker.record_epoch(PROCESS_1, 1, FOLLOWER);
        assert!(
            checker.check("n1", PROCESS_1, SUPERSEDED_MESSAGE).is_err(),
            "the process belongs to the newest epoch"
        );
        checker.observe_process(PeerId(4));
        assert!(checker.check("n4", PeerId(4), SUPERSEDED_MESSAGE).is_err());
        checker.observe_process(PROCESS_2);
        assert!(
            checker.check("n2", PROCESS_2, SUPERSEDED_MESSAGE).is_ok(),
            "observing a process again should not change its recorded epoch"
        );
    }
}
