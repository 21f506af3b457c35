//! Chooses the voter to which a leader transfers leadership when the leader's node shuts down. Also limits how often
//! the leader tries a transfer.
//!
//! `membership/voters.rs` asks for the transfer; the Raft core performs it (`consensus/raft/transfer.rs`).

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use actix::prelude::*;
use kagero_raft::{MemberCandidate, PeerId, Status};
use tokio::time::Instant;

/// A voter that has not responded for longer than this is not chosen. Such a voter is unlikely to take over within an
/// election timeout, and after that timeout the Raft core aborts the transfer.
const SILENCE_MS_MAX: u64 = 500;
/// The delay between two attempts. The cluster accepts no writes during an attempt. With this delay, writes are blocked
/// for at most a quarter of the time.
const RETRY_DELAY_MS: u64 = 2_000;

/// Whether this node is about to go away.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Leaving {
    /// No shutdown is expected.
    #[default]
    No,
    /// The node's machine may be paused or terminated soon. In this state, the node tries only one transfer. Otherwise
    /// leadership would move from node to node forever if all machines are at risk.
    AtRisk,
    /// The node's machine has received a termination notice.
    TerminationAnnounced,
    /// The node's process is about to end.
    Now,
}

/// Reports whether this node is about to go away. A leader that goes away transfers leadership to a suitable voter.
#[derive(Message, Clone, Copy, Debug)]
#[rtype(result = "()")]
pub struct SetLeaving(pub Leaving);

/// Remembers whether this node is about to go away, and when it last tried to transfer leadership.
#[derive(Debug, Default)]
pub(super) struct ShutdownTransfer {
    leaving: Leaving,
    last_attempt: Option<Instant>,
    /// Whether this node's last leadership began just after it had given one away.
    came_back: bool,
}

impl ShutdownTransfer {
    /// The last value that [`SetLeaving`] set.
    pub(super) fn leaving(&self) -> Leaving {
        self.leaving
    }

    /// Records whether this node is leaving. Once the value is `Now`, it never changes again. `Now` also lets the next
    /// attempt start at once, because the process will exit in about a second.
    pub(super) fn set_leaving(&mut self, leaving: Leaving) {
        if self.leaving == Leaving::Now {
            return;
        }
        self.leaving = leaving;
        self.last_attempt = self.last_attempt.filter(|_| leaving != Leaving::Now);
    }

    /// Called when this node becomes leader again. The last transfer succeeded, so the next one need not wait.
    /// But if the leadership comes straight back twice, the other voters are leaving too, and would pass it around for ever.
    pub(super) fn on_became_leader(&mut self) {
        let came_back = self.must_wait();
        if !(std::mem::replace(&mut self.came_back, came_back) && came_back) {
            self.last_attempt = None;
        }
    }

    /// Whether the last attempt was so recent that the next must wait.
    pub(super) fn must_wait(&self) -> bool {
        let delay = Duration::from_millis(RETRY_DELAY_MS);
        self.last_attempt.is_some_and(|at| at.elapsed() < delay)
    }

    /// Records that an attempt starts now.
    pub(super) fn on_attempt(&mut self) {
        self.last_attempt = Some(Instant::now());
        if self.leaving == Leaving::AtRisk {
            self.leaving = Leaving::No;
        }
    }
}

/// Chooses the voter to which a leader transfers leadership. A voter qualifies if it has responded recently, is not
/// known to have exited, and is not about to shut down. Of these voters, the one with the longest log is chosen.
///
/// With [`Leaving::Now`], a voter with a termination notice also qualifies, because a transfer to such a voter is still
/// faster than an election after a timeout.
pub(super) fn choose_successor(
    status: &Status,
    candidates: &BTreeMap<PeerId, MemberCandidate>,
    leaving: Leaving,
) -> Option<PeerId> {
    // A voter that is not a known candidate is treated like a voter with a termination notice.
    let is_terminating = |peer: &PeerId| candidates.get(peer).is_none_or(|c| c.has_notice);
    let is_dead = |peer: &PeerId| candidates.get(peer).is_some_and(|c| c.proven_dead);
    let voters = status.configuration.voters.iter().copied();
    voters
        .filter(|peer| *peer != status.id && !is_dead(peer))
        .filter(|peer| leaving == Leaving::Now || !is_terminating(peer))
        .filter_map(|peer| Some((peer, status.progress.get(&peer)?)))
        .filter(|(_, progress)| progress.silent < Duration::from_millis(SILENCE_MS_MAX))
        .filter(|(_, progress)| !progress.gone)
        .min_by_key(|(peer, progress)| (is_terminating(peer), Reverse(progress.matched), *peer))
        .map(|(peer, _)| peer)
}

#[cfg(test)]
mod tests {
    use kagero_raft::{Configuration, PeerProgress, Role};

    use super::*;

    /// Returns the successor of peer 1, the leader. Each voter is `(id, matched index, milliseconds without a response,
    /// has a termination notice)`.
    fn successor_of(voters: &[(u64, u64, u64, bool)], leaving: Leaving) -> Option<u64> {
        let progress = |matched, silent| PeerProgress {
            matched,
            silent: Duration::from_millis(silent),
            gone: false,
            caught_up: true,
            snapshot: None,
        };
        let candidate = |has_notice| MemberCandidate {
            has_notice,
            ..MemberCandidate::default()
        };
        let ids = voters.iter().map(|(id, ..)| PeerId(*id));
        let status = Status {
            id: PeerId(1),
            role: Role::Leader,
            term: 1,
            leader: Some(PeerId(1)),
            last: 9,
            commit: 9,
            applied: 9,
            configuration: Configuration {
                voters: ids.chain([PeerId(1)]).collect(),
                ..Configuration::default()
            },
            progress: voters
                .iter()
                .map(|(id, matched, silent, _)| (PeerId(*id), progress(*matched, *silent)))
                .collect(),
        };
        let mut candidates: BTreeMap<PeerId, MemberCandidate> = voters
            .iter()
            .map(|(id, _, _, has_notice)| (PeerId(*id), candidate(*has_notice)))
            .collect();
        candidates.insert(PeerId(1), candidate(true));
        choose_successor(&status, &candidates, leaving).map(|peer| peer.0)
    }

    #[tokio::test]
    async fn an_exiting_process_does_not_wait_after_a_failed_attempt() {
        tokio::time::pause();
        let mut transfer = ShutdownTransfer::default();
        transfer.set_leaving(Leaving::TerminationAnnounced);
        assert!(!transfer.must_wait());
        transfer.on_attempt();
        transfer.set_leaving(Leaving::TerminationAnnounced);
        assert!(
            transfer.must_wait(),
            "a repeated notice should not end the delay"
        );
        transfer.set_leaving(Leaving::Now);
        assert!(!transfer.must_wait());
        transfer.on_attempt();
        transfer.set_leaving(Leaving::Now);
        transfer.set_leaving(Leaving::No);
        assert!(transfer.must_wait() && transfer.leaving() == Leaving::Now);
        tokio::time::advance(Duration::from_millis(RETRY_DELAY_MS)).await;
        assert!(!transfer.must_wait());
        transfer.on_attempt();
        transfer.on_became_leader();
        assert!(!transfer.must_wait());
    }

    #[test]
    fn a_machine_at_risk_transfers_leadership_only_once() {
        let mut transfer = ShutdownTransfer::default();
        transfer.set_leaving(Leaving::AtRisk);
        transfer.on_attempt();
        assert_eq!(transfer.leaving(), Leaving::No);
        transfer.set_leaving(Leaving::TerminationAnnounced);
        transfer.on_attempt();
        assert_eq!(transfer.leaving(), Leaving::TerminationAnnounced);
    }

    #[test]
    fn the_successor_is_responsive_up_to_date_and_not_leaving() {
        use Leaving::{Now, TerminationAnnounced};
        for (voters, leaving, expected) in [
            (
                vec![(2, 8, 0, false), (3, 9, 0, false)],
                TerminationAnnounced,
                Some(3),
            ),
            (
                vec![(2, 9, 0, true), (3, 8, 0, false)],
                TerminationAnnounced,
                Some(3),
            ),
            (
                vec![(2, 9, 600, false), (3, 8, 0, false)],
                TerminationAnnounced,
                Some(3),
            ),
            (
                vec![(2, 9, 0, true), (3, 9, 0, true)],
                TerminationAnnounced,
                None,
            ),
            (vec![(2, 9, 0, true), (3, 9, 0, true)], Now, Some(2)),
            (vec![(2, 9, 0, true), (3, 8, 0, false)], Now, Some(3)),
            (vec![], Now, None),
        ] {
            assert_eq!(
                successor_of(&voters, leaving),
                expected,
                "{voters:?} {leaving:?}"
            );
        }
    }

    #[actix::test]
    async fn voters_that_leave_together_do_not_pass_the_leadership_around() {
        tokio::time::pause();
        let mut transfer = ShutdownTransfer::default();
        transfer.set_leaving(Leaving::TerminationAnnounced);
        for must_wait in [false, true] {
            transfer.on_attempt();
            transfer.on_became_leader();
            assert_eq!(transfer.must_wait(), must_wait);
        }
    }
}
