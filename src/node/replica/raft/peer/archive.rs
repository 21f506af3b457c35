//! Connects a Raft peer to the archive, which holds the cluster's backups. The peer provides its state for a backup,
//! and can begin a new epoch (a generation of the cluster) from a backup. Taking a snapshot is O(1): the snapshot
//! shares memory with the store, and the caller encodes it later. Other actors decide when to back up and when to
//! restore.

use std::collections::BTreeMap;
use std::sync::Arc;

use actix::prelude::*;
use bytes::Bytes;
use kagero_raft::{ClusterId, Index, Input, PeerId, Term};
use kagero_store::Snapshot;

use super::super::member::Member;
use super::super::start_epoch::StartEpoch;
use super::RaftPeer;

/// Get the applied state. Returns `None` unless this peer is the leader and has applied an entry of its own term.
#[derive(Message, Clone, Copy, Debug)]
#[rtype(result = "Option<LeaderSnapshot>")]
pub struct TakeSnapshot;

/// A leader's applied state, for a backup.
#[derive(Clone, Debug)]
pub struct LeaderSnapshot {
    /// The cluster and epoch.
    pub cluster: ClusterId,
    /// The index of the last log entry in the state.
    pub index: Index,
    /// That entry's term.
    pub term: Term,
    /// The state.
    pub snapshot: Snapshot,
    /// How each member is reached.
    pub contacts: Arc<BTreeMap<PeerId, Bytes>>,
}

impl Handler<TakeSnapshot> for RaftPeer {
    type Result = MessageResult<TakeSnapshot>;

    fn handle(&mut self, _: TakeSnapshot, _: &mut Self::Context) -> Self::Result {
        let is_leader = |member: &&Member| member.leading_term.is_some();
        let snapshot = self
            .member
            .as_ref()
            .filter(is_leader)
            .map(|member| LeaderSnapshot {
                cluster: member.cluster,
                index: member.applied,
                term: member.applied_term,
                snapshot: member.store.snapshot(),
                contacts: member.contacts.clone(),
            });
        MessageResult(snapshot)
    }
}

impl Handler<StartEpoch> for RaftPeer {
    type Result = ();

    fn handle(&mut self, start_epoch: StartEpoch, ctx: &mut Self::Context) {
        assert!(
            self.member.is_none() && self.previous.is_none() && self.promise.is_none(),
            "an epoch begins from the archive only while this node is in no cluster"
        );
        if self.has_retired {
            return;
        }
        let (now, entropy) = (self.clock.now(), self.entropy.fork());
        let (epoch, config) = (start_epoch.cluster.epoch, self.config.clone());
        let member = Member::from_backup(self.id, config, start_epoch, now, entropy);
        let member = member.with_history(self.history);
        let revision = member.store.revision();
        self.member = Some(member);
        tracing::warn!(
            epoch,
            revision,
            "began an epoch with a state from a snapshot"
        );
        // This peer is the only voter, so it elects itself at once.
        self.step(Input::Tick, ctx);
        self.set_timer(ctx);
    }
}
