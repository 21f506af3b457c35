//! Data types of the Raft core: ids, log entries, configurations, [`Config`], [`Input`], [`Ready`] and [`Envelope`].

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A Raft term (dissertation 3.3). Starts at 1; 0 means "before any term".
pub type Term = u64;
/// A log index. The first entry has index 1; 0 means "before the log".
pub type Index = u64;

/// Identifies one *incarnation* of a process, i.e. one run from start to exit. The id is 64 random bits, chosen when the
/// process starts and never reused.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct PeerId(pub u64);

impl fmt::Display for PeerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl fmt::Debug for PeerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

/// A cluster and its epoch (its generation). Each recovery from the loss of a majority starts a new epoch. If a
/// message has a different `ClusterId` than the receiving peer, the peer drops the message and counts the drop.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Hash, Serialize, Deserialize)]
pub struct ClusterId {
    /// 64 random bits drawn when the cluster is bootstrapped.
    pub id: u64,
    /// 0 at bootstrap. Each recovery increases it.
    pub epoch: u64,
}

impl ClusterId {
    /// Whether `later` is a later epoch of the same cluster.
    pub fn precedes(self, later: Self) -> bool {
        self.id == later.id && self.epoch < later.epoch
    }
}

/// The members of a cluster: which of them vote, and how to reach each.
///
/// Invariants: `learners` is disjoint from `voters` and `outgoing`; `contacts` has exactly the members as keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Configuration {
    /// The voters. In a joint configuration (during a change of voters), these are the new voters.
    pub voters: BTreeSet<PeerId>,
    /// The old voters in a joint configuration (dissertation 4.3). Empty in any other configuration.
    pub outgoing: BTreeSet<PeerId>,
    /// Members that receive the log but do not vote.
    pub learners: BTreeSet<PeerId>,
    /// How to reach each member. The Raft core does not interpret these bytes.
    pub contacts: BTreeMap<PeerId, Bytes>,
}

/// Content of a log entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Payload {
    /// The first entry of a new leader's term. When this entry is committed, all earlier entries are committed too.
    Empty,
    /// A command for the state machine.
    Command(Bytes),
    /// A new configuration. It applies as soon as it is in the log, committed or not.
    Configuration(Configuration),
}

/// One log entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// Its position in the log.
    pub index: Index,
    /// The term of the leader that wrote it.
    pub term: Term,
    /// Its content.
    pub payload: Payload,
}

/// The state machine's state at `index`, with the configuration at that index.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snapshot {
    /// Index of the last entry that the snapshot includes.
    pub index: Index,
    /// That entry's term.
    pub term: Term,
    /// The configuration at `index`.
    pub configuration: Configuration,
    /// The state, as the state machine encoded it.
    pub data: Bytes,
}

/// Timeouts and limits. All durations are measured on the caller's monotonic clock.
#[derive(Clone, Debug)]
pub struct Config {
    /// Time between two heartbeats of a leader (default 50 ms).
    pub heartbeat: Duration,
    /// Time between two heartbeats of an idle leader (default 500 ms). A leader can become idle only if this time is
    /// longer than `heartbeat`. All peers must have the same value.
    pub idle_heartbeat: Duration,
    /// A leader becomes idle after this time without requests (default 1 s).
    pub idle_after: Duration,
    /// If a follower hears nothing from its leader for a random time between this duration and twice this duration, it
    /// tries to become the leader (default 500 ms; at least 5 heartbeats).
    pub election_timeout: Duration,
    /// Maximum bytes of entries in one append message (default 256 KiB).
    pub append_bytes_max: usize,
    /// Maximum append messages in flight to one follower (default 64).
    pub inflight_messages_max: usize,
    /// Maximum bytes of entries in flight to one follower (default 4 MiB).
    pub inflight_bytes_max: usize,
    /// Maximum bytes that are proposed and not yet committed (default 16 MiB). Above this limit, a leader refuses
    /// proposals.
    pub uncommitted_bytes_max: usize,
    /// Maximum snapshot bytes in one message, at least 1 (default 256 KiB).
    pub snapshot_chunk_bytes: usize,
    /// The number of applied entries that stay in the log for followers that lag a little (default 4,096). A leader
    /// keeps more entries for members that still answer but lag further. The limit is then four times
    /// [`Config::log_bytes_kept`], plus the size of the snapshot being sent.
    pub log_entries_kept: usize,
    /// The bytes of applied entries that stay in the log for followers that lag a little (default 4 MiB).
    pub log_bytes_kept: usize,
}

impl Config {
    /// How much later than usual an idle leader sends its next heartbeat.
    pub fn idle_pause(&self) -> Duration {
        self.idle_heartbeat.saturating_sub(self.heartbeat)
    }
}

impl Default for Config {
    fn default() -> Self {
        Self {
            heartbeat: Duration::from_millis(50),
            idle_heartbeat: Duration::from_millis(500),
            idle_after: Duration::from_secs(1),
            election_timeout: Duration::from_millis(500),
            append_bytes_max: 256 << 10,
            inflight_messages_max: 64,
            inflight_bytes_max: 4 << 20,
            uncommitted_bytes_max: 16 << 20,
            snapshot_chunk_bytes: 256 << 10,
            log_entries_kept: 4_096,
            log_bytes_kept: 4 << 20,
        }
    }
}

/// How a new peer starts.
#[derive(Clone, Debug)]
pub enum Start {
    /// Bootstraps a new cluster. Every initial voter starts with the same configuration, as if it had restored a
    /// snapshot at [`BOOTSTRAP_INDEX`]. Their state machines must be equal too (empty, or the same restored state).
    Bootstrap(Configuration),
    /// Starts a new epoch after a recovery (`recovery.rs`). The state machine already holds everything in the old log,
    /// as if it had restored a snapshot at this index and term. Indexes and terms continue from the last epoch, so
    /// clients never see them decrease.
    Recovered {
        /// The last index of the most complete log among the surviving peers.
        index: Index,
        /// A term that no survivor has exceeded; the first election is for the next term.
        term: Term,
        /// The survivor with the most complete log is the only voter; the other survivors are learners.
        configuration: Configuration,
    },
    /// Joins an existing cluster with an empty log. The peer waits for a leader's messages, and stands for election
    /// only after a configuration in its log or snapshot makes it a voter.
    Join,
}

/// A bootstrapped log begins after this index. The index is not 0, so that a peer that joins later always receives a
/// snapshot first. The peer needs that snapshot, because no log entry contains the initial state.
pub const BOOTSTRAP_INDEX: Index = 1;
/// Term of [`BOOTSTRAP_INDEX`]; the first election is for the next term.
pub const BOOTSTRAP_TERM: Term = 1;

/// An id that the caller gives to a request. The answer carries the same id.
pub type Tag = u64;

/// A membership change. Only one may be in flight, and only after the leader has committed an entry of its own term.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Adds a learner, with its contact data.
    AddLearner(PeerId, Bytes),
    /// Removes these learners.
    RemoveLearners(BTreeSet<PeerId>),
    /// Makes exactly these members the voters, in one joint change. Voters not listed leave the configuration.
    SetVoters(BTreeSet<PeerId>),
}

/// An event that the core must handle.
#[derive(Clone, Debug)]
pub enum Input {
    /// Time passed. Send a tick at least every half heartbeat.
    Tick,
    /// A message arrived. If it is for another cluster, epoch or peer, it is dropped and counted.
    Message(Envelope),
    /// Append these payloads, in order. There must be at least one payload. Only a leader accepts this input.
    Propose(Tag, Vec<Bytes>),
    /// Ask for an index that is safe for linearizable reads. A follower asks its leader.
    Read(Tag),
    /// Change the membership. Only a leader accepts this.
    Reconfigure(Tag, Change),
    /// Transfer leadership to this voter. Ignored unless this peer leads; given up after an election timeout.
    Transfer(PeerId),
    /// The transport saw that the peer's process is gone: a connection was refused or reset. This is a stronger sign
    /// than silence. If the peer was the leader, a follower forgets that leader and asks for pre-votes within a
    /// heartbeat. If the leader is alive after all, the follower accepts it again when its next message arrives. This
    /// input may be repeated.
    Unreachable(PeerId),
    /// The state machine's snapshot, as requested by `Ready::snapshot_wanted`.
    Snapshot {
        /// The applied index of the snapshot.
        index: Index,
        /// The encoded state.
        data: Bytes,
    },
}

/// Why a request was refused. Nothing was appended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Rejected {
    /// This peer is not the leader.
    #[error("not the leader (leader: {leader:?})")]
    NotLeader {
        /// The leader, if known.
        leader: Option<PeerId>,
    },
    /// The limit on uncommitted bytes is reached.
    #[error("too many uncommitted bytes; try again")]
    Overloaded,
    /// The leader is transferring its leadership.
    #[error("leadership is being transferred")]
    Transferring,
    /// A membership change is in flight, or the leader has not yet committed an entry of its own term.
    #[error("a membership change is in flight, or the leader is too new")]
    ChangeInFlight,
    /// The change is not possible in the current configuration.
    #[error("invalid membership change: {0}")]
    InvalidChange(String),
}

/// The answer to a request, with its tag.
pub type Answer<T> = (Tag, Result<T, Rejected>);

/// A peer's current role.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Role {
    /// Follows a leader or waits for one, with or without a vote.
    Follower,
    /// Asks whether it could win an election (pre-vote).
    PreCandidate,
    /// Asks for votes.
    Candidate,
    /// Leads the current term.
    Leader,
}

/// A member's replication progress, as the leader sees it. It is used for membership decisions, `kagero status` and
/// metrics.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerProgress {
    /// The highest index known to match the leader's log.
    pub matched: Index,
    /// Time since the leader last received a message from the member.
    pub silent: Duration,
    /// Whether the member's process was reported gone and has been silent since. Messages that arrive within one
    /// heartbeat after the report do not count.
    pub gone: bool,
    /// Whether the member has kept up with the leader's log for at least 1 s. A member keeps up if it always reaches
    /// the leader's last index within an election timeout (dissertation 4.2.1).
    pub caught_up: bool,
    /// While a snapshot is being sent: the bytes sent so far, and the snapshot's total size.
    pub snapshot: Option<(u64, u64)>,
}

/// A peer's state, for metrics, `kagero status` and the simulation's checkers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// The id of this peer.
    pub id: PeerId,
    /// Its role.
    pub role: Role,
    /// Its term.
    pub term: Term,
    /// The leader it follows, or itself.
    pub leader: Option<PeerId>,
    /// Last index of the log.
    pub last: Index,
    /// The highest index that it knows to be committed.
    pub commit: Index,
    /// The highest index returned in [`Ready::committed`] or [`Ready::restore`].
    pub applied: Index,
    /// The newest configuration in the log.
    pub configuration: Configuration,
    /// On the leader: the progress of every other member.
    pub progress: BTreeMap<PeerId, PeerProgress>,
}

/// The resources that a peer uses in addition to its log. The simulation checks them against the limits in [`Config`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// The largest number of append messages in flight to one member.
    pub inflight_messages: usize,
    /// The largest number of bytes of entries in flight to one member.
    pub inflight_bytes: usize,
    /// Size of the snapshot that is being sent.
    pub snapshot_bytes: usize,
    /// Reads, and batches of reads, that wait for an answer.
    pub reads_waiting: usize,
}

/// Counts of events since this peer started, for metrics.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counters {
    /// Messages dropped because they came from another cluster or epoch.
    pub dropped_cluster: u64,
    /// Messages dropped because they were for another incarnation.
    pub dropped_recipient: u64,
    /// Messages dropped because of their term: an earlier one, or one that is impossibly high.
    pub dropped_term: u64,
    /// Pre-votes started.
    pub pre_votes: u64,
    /// Elections started.
    pub elections: u64,
    /// Elections won.
    pub elections_won: u64,
    /// Times this leader stepped down because a quorum did not answer.
    pub quorums_lost: u64,
    /// Appends that followers refused.
    pub appends_refused: u64,
    /// Times this leader asked a quorum to confirm its leadership, for linearizable reads.
    pub read_rounds: u64,
    /// Snapshots that followers received completely.
    pub snapshots_sent: u64,
    /// Snapshots installed on this peer.
    pub snapshots_installed: u64,
    /// Snapshots installed on this peer because it lagged so far that the leader had compacted the missing entries.
    pub laggards_restored: u64,
    /// Times the log was compacted.
    pub compactions: u64,
}

/// A message with its sender and receiver. A receiver drops it if `cluster` is not its own cluster and epoch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Envelope {
    /// The sender's cluster and epoch.
    pub cluster: ClusterId,
    /// The sender.
    pub from: PeerId,
    /// The receiver.
    pub to: PeerId,
    /// The sender's term.
    pub term: Term,
    /// The message itself.
    pub message: super::Message,
}

/// What the caller must do after a step, in this order: restore the snapshot, apply `committed`, answer the requests,
/// and send the messages.
///
/// The caller writes nothing to disk before it sends the messages, because memory is the only storage. The caller must
/// not answer a request before `proposed` or `reads` has the result.
#[derive(Clone, Debug, Default)]
pub struct Ready {
    /// Replace the state machine's state with this snapshot, before anything else.
    pub restore: Option<Snapshot>,
    /// Newly committed entries in order. Each entry is returned exactly once.
    pub committed: Vec<Entry>,
    /// The proposals that were accepted or refused. An accepted proposal has the index and term of its first payload.
    /// It is not committed yet. The proposal succeeds when an entry with that index *and term* is applied. The proposal
    /// is lost if the entry at that index has another term.
    pub proposed: Vec<Answer<(Index, Term)>>,
    /// For each read: the index that the state machine must apply before the read is served, or why the read failed.
    pub reads: Vec<Answer<Index>>,
    /// Messages to send, in order per receiver. The network may lose or reorder them.
    pub messages: Vec<Envelope>,
    /// Whether the role, the term or the known leader changed.
    pub role_changed: bool,
    /// A follower needs a snapshot. Answer with [`Input::Snapshot`] at the applied index, now or after encoding the
    /// state. The core asks again only after 10 s, or if the entries that follow the given snapshot were compacted away.
    pub snapshot_wanted: bool,
}

impl Ready {
    /// Adds the output of the next step, so that the caller can handle both as one. If the next step restores a
    /// snapshot, returns the earlier output, which the caller must handle first.
    pub fn append(&mut self, next: Self) -> Option<Self> {
        if next.restore.is_some() {
            return Some(std::mem::replace(self, next));
        }
        self.committed.extend(next.committed);
        self.proposed.extend(next.proposed);
        self.reads.extend(next.reads);
        self.messages.extend(next.messages);
        self.role_changed |= next.role_changed;
        self.snapshot_wanted |= next.snapshot_wanted;
        None
    }
}
