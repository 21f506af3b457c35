//! Checkers for the properties that every run must have, one checker per file. The properties must hold even if
//! messages are lost, delayed or duplicated, and if peers die.
//!
//! Checkers read the public state of the consensus core ([`Raft`]) and the history of all peers, dead ones included
//! (`history.rs`). They change nothing and draw no random numbers.

use std::collections::BTreeSet;
use std::time::Duration;

use kagero_raft::{Config, Configuration, Index, PeerId, Raft, Ready, Role, Term};

use super::history::{History, LogChanges};

pub mod acknowledged;
mod append_only;
mod bounds;
mod check_quorum;
mod commits;
mod completeness;
mod configurations;
mod election_safety;
#[cfg(test)]
mod fixtures;
mod handover;
mod log_matching;
pub mod model;
mod pre_votes;
pub mod reads;
pub mod state_machine;
mod strangers;
mod up_to_date;
mod votes;
pub mod watches;

/// `Ok`, or a description of the violation.
pub type Verdict = Result<(), String>;

/// A violated property.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The property's name, which is the name of its file.
    pub property: &'static str,
    /// What happened.
    pub text: String,
}

/// Names of all properties. Each is checked in the file of that name in this directory, except that liveness is checked
/// in `core/liveness.rs`.
pub const PROPERTIES: [&str; 18] = [
    "acknowledged",
    "append_only",
    "bounds",
    "check_quorum",
    "commits",
    "completeness",
    "configurations",
    "election_safety",
    "handover",
    "liveness",
    "log_matching",
    "pre_votes",
    "reads",
    "state_machine",
    "strangers",
    "up_to_date",
    "votes",
    "watches",
];

/// Collects violations. Either the first violation ends the run, or the run continues and each property is checked
/// independently of the others.
#[derive(Debug, Default)]
pub struct Verdicts {
    /// Whether the run continues after a violation.
    pub should_continue: bool,
    /// The first violation of each property, if the run continues.
    pub violations: Vec<Violation>,
}

impl Verdicts {
    /// Records a checker's verdict. Returns the violation as an error if the run must end.
    pub fn record(&mut self, property: &'static str, verdict: Verdict) -> Result<(), Violation> {
        let Err(text) = verdict else {
            return Ok(());
        };
        let violation = Violation { property, text };
        if !self.should_continue {
            return Err(violation);
        }
        let mut recorded = self.violations.iter();
        if recorded.all(|earlier| earlier.property != property) {
            self.violations.push(violation);
        }
        Ok(())
    }
}

/// A peer's state before a step.
#[derive(Clone, Copy, Debug)]
pub struct StateBefore {
    /// Its role.
    pub role: Role,
    /// Its term.
    pub term: Term,
    /// The leader that it followed.
    pub leader: Option<PeerId>,
    /// The index just before the first entry of its log.
    pub base: Index,
    /// The last index of its log.
    pub last: Index,
    /// Its commit index.
    pub commit: Index,
    /// Index and term of its newest configuration.
    pub configuration: (Index, Term),
}

impl StateBefore {
    /// The current state of a peer.
    pub fn of(raft: &Raft) -> Self {
        let log = raft.log();
        let configuration_index = log.configuration_index();
        Self {
            role: raft.role(),
            term: raft.term(),
            leader: raft.leader(),
            base: log.base(),
            last: log.last(),
            commit: log.commit(),
            configuration: (
                configuration_index,
                log.term(configuration_index).unwrap_or(0),
            ),
        }
    }
}

/// The kind of input that caused a step.
#[derive(Clone, Debug)]
pub enum CauseKind {
    /// Time passed.
    Tick,
    /// A message of this cluster for this peer.
    Message,
    /// A TimeoutNow message, which demands an election.
    TimeoutNow,
    /// A message for another peer, or from another cluster or epoch (a generation of the cluster).
    Foreign,
    /// A proposal with this many payloads.
    Propose(usize),
    /// A membership change that `plan_membership` chose.
    Plan,
    /// Anything else.
    Other,
}

/// The cause of a step, and the part of the log that the step can have written.
#[derive(Clone, Debug)]
pub struct Cause {
    /// The kind of cause.
    pub kind: CauseKind,
    /// The sender, if the cause was a message.
    pub from: Option<PeerId>,
    /// The step can have written only entries after this index. `None` means that it can only have appended entries.
    pub writes_after: Option<Index>,
}

impl Cause {
    /// A cause that is not a message.
    pub fn new(kind: CauseKind) -> Self {
        Self {
            kind,
            from: None,
            writes_after: None,
        }
    }
}

/// A step is one input to one peer, with its results. This is what checkers see of it.
pub struct Step<'a> {
    /// The peer.
    pub peer: PeerId,
    /// The core after the step.
    pub raft: &'a Raft,
    /// The core's state before the step.
    pub before: StateBefore,
    /// The cause of the step.
    pub cause: &'a Cause,
    /// The result of the step.
    pub ready: &'a Ready,
    /// The entries that the step wrote.
    pub written: LogChanges,
    /// The simulation's time, which no clock fault changes.
    pub now: Duration,
    /// The peer's own time.
    pub local_time: Duration,
    /// The core's settings, such as timeouts and limits.
    pub config: &'a Config,
}

impl Step<'_> {
    /// Whether this step made the peer a leader.
    pub fn was_elected(&self) -> bool {
        let led_before = self.before.role == Role::Leader && self.before.term == self.raft.term();
        self.raft.role() == Role::Leader && !led_before
    }

    /// Whether the peer led this term before and after the step.
    pub fn remained_leader(&self) -> bool {
        self.raft.role() == Role::Leader
            && self.before.role == Role::Leader
            && self.before.term == self.raft.term()
    }
}

/// Whether the peers for which `has_agreed` is true are a quorum. The core has its own function for this, but a checker
/// must not rely on the code that it tests.
pub fn is_quorum(configuration: &Configuration, has_agreed: impl Fn(PeerId) -> bool) -> bool {
    let has_majority = |voters: &BTreeSet<PeerId>| {
        2 * voters.iter().filter(|id| has_agreed(**id)).count() > voters.len()
    };
    has_majority(&configuration.voters)
        && (configuration.outgoing.is_empty() || has_majority(&configuration.outgoing))
}

fn ensure(holds: bool, describe_violation: impl FnOnce() -> String) -> Verdict {
    if holds {
        Ok(())
    } else {
        Err(describe_violation())
    }
}

/// The state of the checkers that judge single steps.
#[derive(Debug, Default)]
pub struct Checkers {
    election_safety: election_safety::ElectionSafety,
    votes: votes::Votes,
    up_to_date: up_to_date::UpToDate,
    pre_votes: pre_votes::PreVotes,
    check_quorum: check_quorum::CheckQuorum,
    log_matching: log_matching::LogMatching,
    configurations: configurations::Configurations,
}

impl Checkers {
    /// Gives a step to all checkers.
    pub fn on_step(
        &mut self,
        step: &Step<'_>,
        history: &History,
        verdicts: &mut Verdicts,
    ) -> Result<(), Violation> {
        verdicts.record("strangers", strangers::check(step))?;
        verdicts.record("votes", self.votes.on_step(step))?;
        verdicts.record("up_to_date", self.up_to_date.on_step(step))?;
        verdicts.record("pre_votes", self.pre_votes.on_step(step, history))?;
        let election_verdict = self.election_safety.on_step(step, history);
        verdicts.record("election_safety", election_verdict)?;
        verdicts.record("completeness", completeness::check(step, history))?;
        verdicts.record("append_only", append_only::check(step))?;
        verdicts.record("log_matching", self.log_matching.on_step(step))?;
        verdicts.record("commits", commits::check(step, history))?;
        let configuration_verdict = self.configurations.on_step(step, history);
        verdicts.record("configurations", configuration_verdict)?;
        verdicts.record("handover", handover::check(step, history))?;
        verdicts.record("check_quorum", self.check_quorum.on_step(step))?;
        verdicts.record("bounds", bounds::check(step))
    }

    /// Checks one whole log.
    pub fn audit(
        &self,
        peer: PeerId,
        raft: &Raft,
        verdicts: &mut Verdicts,
    ) -> Result<(), Violation> {
        verdicts.record("log_matching", self.log_matching.audit(peer, raft))
    }
}
