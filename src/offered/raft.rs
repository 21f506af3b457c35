//! Raft consensus as a pure state machine: `step(input, now) → Ready`.

pub use kagero_raft::{
    Answer, BOOTSTRAP_INDEX, BOOTSTRAP_TERM, Change, Chunk, ClusterId, Config, Configuration,
    Counters, Entry, Envelope, Evidence, Index, Input, Log, MemberCandidate, MemberReport,
    MemberState, MembershipLimits, Message, Payload, PeerId, PeerProgress, Position, ProcessInfo,
    Raft, RaftSummary, Ready, RecoveryPlan, RecoveryRefused, RecoveryReport, Rejected, Role,
    Snapshot, Start, Status, Tag, Term, Usage, plan_membership, plan_recovery,
};

/// One-line texts for messages, entries and configurations in traces.
pub mod show {
    pub use kagero_raft::show::{configuration, entries, envelope};
}
