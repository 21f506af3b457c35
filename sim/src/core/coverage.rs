//! [`Coverage`]: counts how often each fault was injected and each branch of the protocol was taken.
//!
//! `batch.rs` decides whether a count of zero is a failure.

use kagero_raft::{Counters, Message, Raft};

/// Defines [`Counter`] and [`COUNTERS`] from lines of the form: kind, name, description.
macro_rules! counters {
    ($($kind:ident $name:ident $text:literal)*) => {
        /// An event that is counted.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Counter {
            $(#[doc = $text] $name,)*
        }

        /// All events, with their kinds and descriptions.
        pub const COUNTERS: &[(Counter, Kind, &str)] = &[$((Counter::$name, Kind::$kind, $text),)*];
    };
}

/// The kind of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A fault that the simulation injects.
    Fault,
    /// A branch of the protocol that the cluster takes.
    Branch,
}

// In these texts, an incarnation is one process of a node, and an epoch is a generation of the cluster. "The plan" is
// the product's `plan_membership`. To "stand" means to become a candidate.
counters! {
    Fault Lost "messages lost"
    Fault Duplicated "messages doubled"
    Fault Reordered "messages that overtook an earlier one"
    Fault VeryLate "messages late by election timeouts"
    Fault CutOneWay "one-way cuts"
    Fault CutOff "peers cut off from the rest"
    Fault CutsRepaired "networks repaired"
    Fault BlockedByCut "messages stopped by a cut"
    Fault Crashed "peers crashed"
    Fault CrashedLeader "leaders crashed"
    Fault Paused "peers paused"
    Fault PausedLeader "leaders paused"
    Fault Resumed "peers resumed with a jumped clock"
    Fault ClockWrong "peers whose clock runs at a wrong rate"
    Fault ClockAhead "clocks that jumped ahead"
    Fault ClockBack "clocks that went back"
    Fault TrueUnreachableReport "peers truly told that another is gone"
    Fault FalseUnreachableReport "peers wrongly told that another is gone"
    Fault Misdelivered "messages given to another incarnation"
    Fault Foreign "messages of another cluster or epoch"
    Fault SnapshotLate "snapshots encoded late"
    Fault LearnerAdded "learners added"
    Fault LearnersRemoved "learners removed"
    Fault VotersSet "voters chosen at random"
    Fault PlannedChange "changes by the membership plan"
    Fault TransferAsked "transfers asked"
    Fault ProposedToFollower "proposals to a peer that does not lead"
    Fault Retried "proposals proposed again"
    Branch PreVotesAsked "pre-votes asked"
    Branch PreVoteRefused "pre-votes refused"
    Branch ElectionStarted "elections stood for"
    Branch ElectionWon "elections won"
    Branch VoteRefused "votes refused"
    Branch QuorumLost "leaders that stepped down unheard"
    Branch Deposed "leaders deposed by a later term"
    Branch AppendRefused "appends refused"
    Branch Truncated "log ends replaced"
    Branch CommitWaitedForOwnTerm "commits that waited for an entry of the leader's term"
    Branch Compacted "steps that compacted the log"
    Branch SnapshotWanted "snapshots asked of a state machine"
    Branch SnapshotInstalled "snapshots installed"
    Branch JointEntered "joint configurations entered"
    Branch JointLeft "joint configurations left"
    Branch LeaderRetired "leaders that left with their configuration"
    Branch Promoted "learners promoted by the plan"
    Branch TimeoutNowSent "transfer targets told to stand"
    Branch Acknowledged "writes acknowledged"
    Branch ProposalLost "proposals lost to another term"
    Branch Repeated "repeated proposals answered and not executed"
    Branch Conflicted "transactions refused by a comparison"
    Branch ReadServed "reads served"
    Branch ReadForwarded "reads served by a follower"
    Branch ReadRefused "reads refused"
    Branch RefusedNotLeader "requests refused: not the leader"
    Branch RefusedOverloaded "requests refused: too much uncommitted"
    Branch RefusedTransferring "requests refused: leadership in transfer"
    Branch RefusedChangeInFlight "requests refused: a change is in flight"
    Branch RefusedInvalid "requests refused: a change without sense"
    Branch WatchServed "watches served from the history"
    Branch WatchCompacted "watches told that the history is compacted"
    Branch DroppedCluster "messages dropped: of another cluster"
    Branch DroppedRecipient "messages dropped: for another incarnation"
    Branch DroppedTerm "messages dropped: of an earlier term"
}

/// A count for each event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Coverage(Vec<u64>);

impl Default for Coverage {
    fn default() -> Self {
        Self(vec![0; COUNTERS.len()])
    }
}

impl Coverage {
    /// Adds one to a count.
    pub fn increment(&mut self, counter: Counter) {
        self.add(counter, 1);
    }

    /// Adds to a count.
    pub fn add(&mut self, counter: Counter, count: u64) {
        self.0[counter as usize] += count;
    }

    /// Adds one to a count if the condition is true.
    pub fn increment_if(&mut self, counter: Counter, condition: bool) {
        self.add(counter, u64::from(condition));
    }

    /// Adds the growth of the consensus core's own counters during one step. `before` has their values before the step.
    pub fn count_step(&mut self, before: &Counters, raft: &Raft) {
        let after = raft.counters();
        for (counter, before, after) in [
            (Counter::PreVotesAsked, before.pre_votes, after.pre_votes),
            (Counter::ElectionStarted, before.elections, after.elections),
            (
                Counter::ElectionWon,
                before.elections_won,
                after.elections_won,
            ),
            (Counter::QuorumLost, before.quorums_lost, after.quorums_lost),
            (
                Counter::AppendRefused,
                before.appends_refused,
                after.appends_refused,
            ),
            (
                Counter::SnapshotInstalled,
                before.snapshots_installed,
                after.snapshots_installed,
            ),
            (
                Counter::DroppedCluster,
                before.dropped_cluster,
                after.dropped_cluster,
            ),
            (
                Counter::DroppedRecipient,
                before.dropped_recipient,
                after.dropped_recipient,
            ),
            (
                Counter::DroppedTerm,
                before.dropped_term,
                after.dropped_term,
            ),
        ] {
            self.add(counter, after - before);
        }
    }

    /// Counts a message that is sent.
    pub fn count_message(&mut self, message: &Message) {
        match message {
            Message::PreVoteReply { granted: false, .. } => self.increment(Counter::PreVoteRefused),
            Message::VoteReply { granted: false } => self.increment(Counter::VoteRefused),
            Message::TimeoutNow => self.increment(Counter::TimeoutNowSent),
            _ => {}
        }
    }

    /// Adds the counts of another run.
    pub fn merge(&mut self, other: &Self) {
        for (count, other) in self.0.iter_mut().zip(&other.0) {
            *count += other;
        }
    }

    /// Every event with its kind, description and count.
    pub fn rows(&self) -> impl Iterator<Item = (Counter, Kind, &'static str, u64)> + '_ {
        let rows = COUNTERS.iter().zip(&self.0);
        rows.map(|((counter, kind, text), count)| (*counter, *kind, *text, *count))
    }

    /// Descriptions of the events that never happened.
    pub fn never_reached(&self) -> Vec<&'static str> {
        let rows = self.rows().filter(|(.., count)| *count == 0);
        rows.map(|(_, _, description, _)| description).collect()
    }
}
