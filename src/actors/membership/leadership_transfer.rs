//! Chooses the voter to which a leader transfers leadership when the leader's node shuts down. Also limits how often
//! the leader tries a transfer.
//!
//! `membership/voters.rs` asks for the transfer; the Raft core performs it (`raft/transfer.rs`).

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use actix::prelude::*;
use tokio::time::Instant;

use crate::raft::{Candidate, PeerId, Status};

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
    /// The node's machine may be paused or terminated soon. Leadership is transferred only once. Otherwise leadership
    /// would move from node to node forever if all machines are at risk.
    AtRisk,
    /// Its machine has received a termination notice.
    Announced,
    /// Its process is about to end.
    Now,
}

/// Reports whether this node is about to go away. If it is, the node transfers leadership to a suitable voter.
#[derive(Message, Clone, Copy, Debug)]
#[rtype(result = "()")]
pub struct Leave(pub Leaving);

/// Whether this node is about to go away, and when it last tried to transfer leadership.
#[derive(Debug, Default)]
pub(super) struct ShutdownTransfer {
    leaving: Leaving,
    last_attempt: Option<Instant>,
}

impl ShutdownTransfer {
    /// The last value that [`Leave`] set.
    pub(super) fn leaving(&self) -> Leaving {
        self.leaving
    }

    /// Records whether this node is leaving. Once the value is `Now`, it never changes again. `Now` also lets the next
    /// attempt start at once, because the process will exit in about a second.
    pub(super) fn on_leave(&mut self, leaving: Leaving) {
        if self.leaving == Leaving::Now {
            return;
        }
        self.leaving = leaving;
        self.last_attempt = self.last_attempt.filter(|_| leaving != Leaving::Now);
    }

    /// Called when this node becomes leader again. The last transfer succeeded, so the next one need not wait.
    pub(super) fn on_leadership(&mut self) {
        self.last_attempt = None;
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
/// With [`Leaving::Now`], a voter with a termination notice also qualifies, because any transfer is better than an
/// election.
pub(super) fn successor(
    status: &Status,
    candidates: &BTreeMap<PeerId, Candidate>,
    leaving: Leaving,
) -> Option<PeerId> {
    let is_evicting = |peer: &PeerId| candidates.get(peer).is_none_or(|c| c.evicting);
    let is_dead = |peer: &PeerId| candidates.get(peer).is_some_and(|c| c.proven_dead);
    let voters = status.configuration.voters.iter().copied();
    voters
        .filter(|peer| *peer != status.id && !is_dead(peer))
        .filter(|peer| leaving == Leaving::Now || !is_evicting(peer))
        .filter_map(|peer| Some((peer, status.progress.get(&peer)?)))
        .filter(|(_, progress)| progress.silent < Duration::from_millis(SILENCE_MS_MAX))
        .filter(|(_, progress)| !progress.gone)
        .min_by_key(|(peer, progress)| (is_evicting(peer), Reverse(progress.matched), *peer))
        .map(|(peer, _)| peer)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::{Configuration, PeerProgress, Role};

    /// Peer 1 is the leader. Each voter is `(id, matched index, milliseconds without a response, has a termination
    /// notice)`.
    fn successor_of(voters: &[(u64, u64, u64, bool)], leaving: Leaving) -> Option<u64> {
        let progress = |matched, silent| PeerProgress {
            matched,
            silent: Duration::from_millis(silent),
            gone: false,
            caught_up: true,
            snapshot: None,
        };
        let candidate = |evicting| Candidate {
            evicting,
            ..Candidate::default()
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
        let mut candidates: BTreeMap<PeerId, Candidate> = voters
            .iter()
            .map(|(id, _, _, evicting)| (PeerId(*id), candidate(*evicting)))
            .collect();
        candidates.insert(PeerId(1), candidate(true));
        successor(&status, &candidates, leaving).map(|peer| peer.0)
    }

    #[tokio::test]
    async fn an_exiting_process_does_not_wait_after_a_failed_attempt() {
        tokio::time::pause();
        let mut shutdown = ShutdownTransfer::default();
        shutdown.on_leave(Leaving::Announced);
        assert!(!shutdown.must_wait());
        shutdown.on_attempt();
        shutdown.on_leave(Leaving::Announced);
        assert!(
            shutdown.must_wait(),
            "a repeated notice does not end the delay"
        );
        shutdown.on_leave(Leaving::Now);
        assert!(!shutdown.must_wait());
        shutdown.on_attempt();
        shutdown.on_leave(Leaving::Now);
        shutdown.on_leave(Leaving::No);
        assert!(shutdown.must_wait() && shutdown.leaving() == Leaving::Now);
        tokio::time::advance(Duration::from_millis(RETRY_DELAY_MS)).await;
        assert!(!shutdown.must_wait());
        shutdown.on_attempt();
        shutdown.on_leadership();
        assert!(!shutdown.must_wait());
    }

    #[test]
    fn a_machine_at_risk_transfers_leadership_only_once() {
        let mut shutdown = ShutdownTransfer::default();
        shutdown.on_leave(Leaving::AtRisk);
        shutdown.on_attempt();
        assert_eq!(shutdown.leaving(), Leaving::No);
        shutdown.on_leave(Leaving::Announced);
        shutdown.on_attempt();
        assert_eq!(shutdown.leaving(), Leaving::Announced);
    }

    #[test]
    fn the_successor_is_responsive_up_to_date_and_not_leaving() {
        use Leaving::{Announced, Now};
        for (voters, leaving, expected) in [
            (vec![(2, 8, 0, false), (3, 9, 0, false)], Announced, Some(3)),
            (vec![(2, 9, 0, true), (3, 8, 0, false)], Announced, Some(3)),
            (
                vec![(2, 9, 600, false), (3, 8, 0, false)],
                Announced,
                Some(3),
            ),
            (vec![(2, 9, 0, true), (3, 9, 0, true)], Announced, None),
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
}
