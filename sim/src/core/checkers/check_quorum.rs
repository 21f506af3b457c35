//! A leader must step down if it has not heard from a quorum for an election timeout (Ongaro's Raft dissertation,
//! section 6.2). Its clients then ask another peer. The timeout is measured on the leader's own clock. An idle leader
//! may announce a pause in its heartbeats (`Message::Idle`). A member may be silent during that pause, but only if the
//! member has answered since the previous pause began.

use std::collections::BTreeMap;
use std::time::Duration;

use kagero_raft::{Index, Message, PeerId, Role, Term};

use super::{CauseKind, Step, Verdict, ensure, is_quorum};

#[derive(Debug)]
struct LeaderState {
    term: Term,
    leader_since: Duration,
    /// The index of the newest configuration, and when the leader got that configuration.
    configuration_index: Index,
    configuration_since: Duration,
    last_heard_at: BTreeMap<PeerId, Duration>,
    /// For each member, the start of the last pause in which the member was allowed to be silent.
    last_pause_began_at: BTreeMap<PeerId, Duration>,
}

/// When each leader last heard from each peer, by the leader's own clock.
#[derive(Debug, Default)]
pub struct CheckQuorum {
    leader_states: BTreeMap<PeerId, LeaderState>,
}

impl CheckQuorum {
    /// Records when a leader hears from each peer. After a tick, checks that the leader has recently heard from a
    /// quorum.
    pub fn on_step(&mut self, step: &Step<'_>) -> Verdict {
        let (raft, log) = (step.raft, step.raft.log());
        if raft.role() != Role::Leader {
            self.leader_states.remove(&step.peer);
            return Ok(());
        }
        let configuration_index = log.configuration_index();
        let state = self
            .leader_states
            .entry(step.peer)
            .or_insert_with(|| LeaderState {
                term: raft.term(),
                leader_since: step.local_time,
                configuration_index,
                configuration_since: step.local_time,
                last_heard_at: BTreeMap::new(),
                last_pause_began_at: BTreeMap::new(),
            });
        if state.term != raft.term() {
            (state.term, state.leader_since) = (raft.term(), step.local_time);
        }
        if state.configuration_index < configuration_index {
            (state.configuration_index, state.configuration_since) =
                (configuration_index, step.local_time);
        }
        if let Some(from) = step.cause.from {
            state.last_heard_at.insert(from, step.local_time);
        }
        if !matches!(step.cause.kind, CauseKind::Tick) {
            return Ok(());
        }
        for envelope in &step.ready.messages {
            let member = envelope.to;
            let has_answered =
                state.last_heard_at.get(&member) >= state.last_pause_began_at.get(&member);
            if envelope.message == Message::Idle && has_answered {
                state.last_pause_began_at.insert(member, step.local_time);
            }
        }
        let silence_max = step.config.election_timeout + step.config.heartbeat;
        let is_recent = |at: Duration| step.local_time.saturating_sub(at) <= silence_max;
        if is_recent(state.leader_since) || is_recent(state.configuration_since) {
            return Ok(());
        }
        let counts_as_recently_heard = |peer| {
            let heard_at = state.last_heard_at.get(&peer);
            let pause_began_at = state.last_pause_began_at.get(&peer);
            peer == step.peer
                || heard_at.is_some_and(|at| is_recent(*at))
                || pause_began_at.is_some_and(|began| is_recent(*began + step.config.idle_pause()))
        };
        ensure(
            is_quorum(log.configuration(), counts_as_recently_heard),
            || format!("n{} leads on and hears no quorum", step.peer.0),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixtures::{TestStep, leader, violation_text};
    use super::*;

    /// Checks a step of the leader n1: a message from the peer `from`, or a tick if `from` is `None`.
    fn step_at(checker: &mut CheckQuorum, millis: u64, from: Option<u64>) -> Verdict {
        let mut test_step = TestStep::of(leader(1, &[1, 2, 3]));
        test_step.now = Duration::from_millis(millis);
        test_step.cause.from = from.map(PeerId);
        test_step.cause.kind = if from.is_some() {
            CauseKind::Message
        } else {
            CauseKind::Tick
        };
        checker.on_step(&test_step.step())
    }

    #[test]
    fn a_leader_with_a_quorum_continues() {
        let mut checker = CheckQuorum::default();
        assert_eq!(step_at(&mut checker, 0, None), Ok(()));
        assert_eq!(step_at(&mut checker, 500, Some(3)), Ok(()));
        assert_eq!(step_at(&mut checker, 1_000, None), Ok(()));
    }

    #[test]
    fn a_leader_that_continues_without_a_quorum_is_refused() {
        let mut checker = CheckQuorum::default();
        assert_eq!(step_at(&mut checker, 0, Some(3)), Ok(()));
        // The limit is 550 ms: the election timeout (500 ms) plus one heartbeat interval (50 ms).
        assert_eq!(step_at(&mut checker, 550, None), Ok(()));
        let verdict = step_at(&mut checker, 551, None);
        assert!(violation_text(verdict).contains("n1 leads on and hears no quorum"));
    }
}
