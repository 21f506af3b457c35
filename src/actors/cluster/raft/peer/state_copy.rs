//! Gives out a peer's state for copies on its own disk, and ends its part in Raft before its process ends.

use actix::prelude::*;
use kagero_raft::{ClusterId, Index, Payload, Term};
use kagero_store::{Command, Snapshot, Store};

use super::super::member::Member;
use super::RaftPeer;

/// Get the applied state. Returns `None` if this peer has none, or takes no part in an epoch.
#[derive(Message, Clone, Copy, Debug)]
#[rtype(result = "Option<StateCopy>")]
pub struct CopyState;

/// Acknowledge and commit nothing from now on, and return what this peer has; `None` if it has no state.
#[derive(Message, Clone, Copy, Debug)]
#[rtype(result = "Option<LastState>")]
pub struct Retire;

/// A state, and its place in the log.
#[derive(Clone, Debug)]
pub struct StateCopy {
    /// The cluster and epoch.
    pub cluster: ClusterId,
    /// The index of the last log entry in the state.
    pub index: Index,
    /// That entry's term.
    pub term: Term,
    /// The state.
    pub snapshot: Snapshot,
}

/// What a retired peer has.
#[derive(Clone, Debug)]
pub struct LastState {
    /// The state after the entries that it knows to be committed. It has every write that it acknowledged as a leader.
    pub committed: StateCopy,
    /// The state after its whole log. A leader may have committed these entries on the strength of this peer's word.
    pub whole_log: StateCopy,
}

impl StateCopy {
    fn of(member: &Member) -> Self {
        Self {
            cluster: member.cluster,
            index: member.applied,
            term: member.applied_term,
            snapshot: member.store.snapshot(),
        }
    }
}

impl Handler<CopyState> for RaftPeer {
    type Result = MessageResult<CopyState>;

    fn handle(&mut self, _: CopyState, _: &mut Self::Context) -> Self::Result {
        let member = self.member.as_ref().filter(|member| member.has_state());
        MessageResult(member.map(StateCopy::of))
    }
}

impl Handler<Retire> for RaftPeer {
    type Result = MessageResult<Retire>;

    fn handle(&mut self, _: Retire, _: &mut Self::Context) -> Self::Result {
        self.freeze();
        let member = self.previous.as_ref().filter(|member| member.has_state());
        MessageResult(member.map(|member| {
            let committed = StateCopy::of(member);
            let mut whole_log = committed.clone();
            let mut store = Store::from(committed.snapshot.clone());
            for entry in member.raft.uncommitted() {
                if let Payload::Command(bytes) = &entry.payload {
                    let command = Command::decode(bytes);
                    store.apply(
                        &command
                            .expect("a replica cannot go on past a command that it cannot read"),
                    );
                }
                (whole_log.index, whole_log.term) = (entry.index, entry.term);
            }
            whole_log.snapshot = store.snapshot();
            LastState {
                committed,
                whole_log,
            }
        }))
    }
}
