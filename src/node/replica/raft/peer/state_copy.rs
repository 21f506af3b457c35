//! Gives out a peer's state for copies on its own disk, and ends its part in Raft before its process ends.

use actix::prelude::*;
use kagero_raft::{ClusterId, Entry, Index, Payload, Position, Term};
use kagero_store::{Command, Event, Snapshot, Store};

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
    /// Its last entry.
    #[doc(hidden)]
    pub fn position(&self) -> Position {
        Position {
            epoch: self.cluster.epoch,
            term: self.term,
            index: self.index,
        }
    }

    /// The state after the next `entries`, committed or not.
    #[doc(hidden)]
    #[must_use]
    pub fn after(mut self, entries: Vec<Entry>, mut on_change: impl FnMut(Event)) -> Self {
        let mut store = Store::from(self.snapshot);
        for entry in entries {
            assert_eq!(entry.index, self.index + 1, "entries are consecutive");
            if let Payload::Command(bytes) = &entry.payload {
                let command = Command::decode(bytes);
                let command =
                    command.expect("a replica cannot go on past a command that it cannot read");
                store
                    .apply(&command)
                    .events
                    .into_iter()
                    .for_each(&mut on_change);
            }
            (self.index, self.term) = (entry.index, entry.term);
        }
        self.snapshot = store.snapshot();
        self
    }

    pub(super) fn of(member: &Member) -> Self {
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
        self.has_retired = true;
        self.freeze();
        let member = self.previous.as_ref().filter(|member| member.has_state());
        MessageResult(member.map(|member| {
            let committed = StateCopy::of(member);
            let whole_log = committed.clone().after(member.raft.uncommitted(), drop);
            LastState {
                committed,
                whole_log,
            }
        }))
    }
}
