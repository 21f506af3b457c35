//! Builds test data for the checkers' own tests. A test brings a consensus core ([`Raft`]) into some state through
//! normal inputs. The test can then forge a step (one input with its results) that a correct core would never make.

use std::time::Duration;

use bytes::Bytes;
use kagero_raft::{
    BOOTSTRAP_INDEX, BOOTSTRAP_TERM, ClusterId, Config, Configuration, Entry, Envelope, Index,
    Input, Message, Payload, PeerId, Raft, Ready, Role, Start, Term,
};
use rand::SeedableRng;
use rand::rngs::StdRng;

use super::{Cause, CauseKind, StateBefore, Step};
use crate::core::history::{History, LogChanges};

const CLUSTER: ClusterId = ClusterId { id: 7, epoch: 3 };
/// A time at which every timeout of a new core has expired.
const AFTER_ALL_TIMEOUTS: Duration = Duration::from_secs(5);

/// A configuration with these voters and no other members.
pub(super) fn voters(voter_ids: &[u64]) -> Configuration {
    let voters: Vec<PeerId> = voter_ids.iter().copied().map(PeerId).collect();
    Configuration {
        contacts: voters.iter().map(|peer| (*peer, Bytes::new())).collect(),
        voters: voters.into_iter().collect(),
        ..Configuration::default()
    }
}

/// The core of the voter `id` in a new cluster, before its first step.
pub(super) fn new_voter(id: u64, voter_ids: &[u64]) -> Raft {
    let start = Start::Bootstrap(voters(voter_ids));
    let rng = StdRng::seed_from_u64(id);
    Raft::new(
        Config::default(),
        PeerId(id),
        CLUSTER,
        start,
        Duration::ZERO,
        rng,
    )
}

/// A message with its envelope.
pub(super) fn envelope(from: u64, to: u64, term: Term, message: Message) -> Envelope {
    Envelope {
        cluster: CLUSTER,
        from: PeerId(from),
        to: PeerId(to),
        term,
        message,
    }
}

/// Delivers a message to a core and ignores the answer.
pub(super) fn deliver(raft: &mut Raft, from: u64, term: Term, message: Message) {
    let to = raft.id().0;
    raft.step(
        Input::Message(envelope(from, to, term, message)),
        AFTER_ALL_TIMEOUTS,
    );
}

/// A voter that all others have elected: it leads term 2, whose first entry has index 2.
pub(super) fn leader(id: u64, voter_ids: &[u64]) -> Raft {
    let mut raft = new_voter(id, voter_ids);
    raft.step(Input::Tick, AFTER_ALL_TIMEOUTS);
    for from in voter_ids.iter().copied().filter(|from| *from != id) {
        let pre_vote = Message::PreVoteReply {
            term: BOOTSTRAP_TERM,
            granted: true,
        };
        deliver(&mut raft, from, BOOTSTRAP_TERM, pre_vote);
    }
    for from in voter_ids.iter().copied().filter(|from| *from != id) {
        let term = raft.term();
        deliver(&mut raft, from, term, Message::VoteReply { granted: true });
    }
    assert_eq!((raft.role(), raft.term()), (Role::Leader, 2));
    raft
}

/// An entry with a command.
pub(super) fn entry(index: Index, term: Term, text: &'static str) -> Entry {
    Entry {
        index,
        term,
        payload: Payload::Command(Bytes::from_static(text.as_bytes())),
    }
}

/// A follower in a cluster whose voters have the ids `id`, 8 and 9. Voter 9 is the leader. The follower has `entries`,
/// which are committed up to `commit`.
pub(super) fn follower(id: u64, entries: &[Entry], commit: Index) -> Raft {
    let mut raft = new_voter(id, &[id, 8, 9]);
    let term = entries.last().map_or(BOOTSTRAP_TERM, |last| last.term);
    let append = Message::Append {
        prev: BOOTSTRAP_INDEX,
        prev_term: BOOTSTRAP_TERM,
        commit,
        round: 0,
        entries: entries.to_vec(),
    };
    deliver(&mut raft, 9, term, append);
    assert_eq!(
        raft.log().last(),
        BOOTSTRAP_INDEX + entries.len() as Index,
        "the follower should have appended the entries"
    );
    raft
}

/// An owned version of [`Step`], which a test can modify before a checker sees it.
pub(super) struct TestStep {
    pub raft: Raft,
    pub before: StateBefore,
    pub cause: Cause,
    pub ready: Ready,
    pub written: LogChanges,
    pub now: Duration,
    pub config: Config,
}

impl TestStep {
    /// A step in which `raft` changed nothing.
    pub(super) fn of(raft: Raft) -> Self {
        Self {
            before: StateBefore::of(&raft),
            cause: Cause::new(CauseKind::Other),
            ready: Ready::default(),
            written: LogChanges {
                from: raft.log().last() + 1,
                replaced: None,
            },
            now: AFTER_ALL_TIMEOUTS,
            config: Config::default(),
            raft,
        }
    }

    /// A step that made its peer a leader.
    pub(super) fn elected(raft: Raft) -> Self {
        let mut test_step = Self::of(raft);
        test_step.before.role = Role::Candidate;
        test_step
    }

    /// A step that wrote the whole log.
    pub(super) fn wrote(raft: Raft) -> Self {
        let mut test_step = Self::of(raft);
        test_step.written.from = test_step.raft.log().base() + 1;
        test_step
    }

    /// A step that sent this message.
    pub(super) fn sent(raft: Raft, to: u64, message: Message) -> Self {
        let mut test_step = Self::of(raft);
        let (from, term) = (test_step.raft.id().0, test_step.raft.term());
        test_step
            .ready
            .messages
            .push(envelope(from, to, term, message));
        test_step
    }

    /// The step in the form that checkers take.
    pub(super) fn step(&self) -> Step<'_> {
        Step {
            peer: self.raft.id(),
            raft: &self.raft,
            before: self.before,
            cause: &self.cause,
            ready: &self.ready,
            written: self.written,
            now: self.now,
            local_time: self.now,
            config: &self.config,
        }
    }
}

/// A history with these initial voters and the current logs of these cores.
pub(super) fn history_with(voter_ids: &[u64], rafts: &[&Raft]) -> History {
    let mut history = History::new(voters(voter_ids));
    for raft in rafts {
        let fresh_voter = new_voter(raft.id().0, voter_ids);
        history.add_peer(raft.id(), &fresh_voter);
        // Pretend that one message wrote the whole log, so that the history records every entry.
        let cause = Cause {
            writes_after: Some(BOOTSTRAP_INDEX),
            ..Cause::new(CauseKind::Message)
        };
        let before = StateBefore::of(raft);
        history.observe(raft.id(), raft, &before, &cause, &Ready::default());
    }
    history
}

/// The text of a violation.
pub(super) fn violation_text(verdict: super::Verdict) -> String {
    verdict.expect_err("the checker should report a violation")
}
