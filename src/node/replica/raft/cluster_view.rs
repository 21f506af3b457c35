//! [`ClusterView`] is a node's view of its cluster: the newest state, and its Raft peer's [`SoftState`].

use std::sync::Arc;

use kagero_protocol::wire::Contact;
use kagero_raft::{ClusterId, Configuration, PeerId, Role, Term};
use kagero_store::View;

/// A peer's role, term and leader, and the members of its cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SoftState {
    /// The cluster's id and its epoch (a number that grows with each recovery or restore).
    pub cluster: ClusterId,
    /// The Raft id of this process.
    pub id: PeerId,
    /// The peer's role.
    pub role: Role,
    /// The peer's current term.
    pub term: Term,
    /// The current leader, if the peer knows it.
    pub leader: Option<PeerId>,
    /// The voters, the learners and their contacts, according to the peer's log.
    pub configuration: Arc<Configuration>,
    /// Whether this peer is the leader and has applied an entry of its own term. Only then is the peer's state known to
    /// contain all committed writes.
    pub is_leading: bool,
}

/// The store's state and the soft state, as this node's Raft peer last published them.
#[derive(Clone, Debug)]
pub struct ClusterView {
    /// The newest state of the store.
    pub view: View,
    /// The peer's role, its term and its leader.
    pub soft_state: SoftState,
}

impl ClusterView {
    /// The contact (name and addresses) of a member.
    pub fn contact(&self, id: PeerId) -> Option<Contact> {
        let bytes = self.soft_state.configuration.contacts.get(&id)?;
        // A contact that cannot be decoded counts as missing, because this node cannot use it to reach the member.
        Contact::decode(bytes).ok()
    }

    /// The contacts of all members.
    #[doc(hidden)]
    pub fn contacts(&self) -> impl Iterator<Item = Contact> {
        let members = self.soft_state.configuration.contacts.keys();
        members.filter_map(|id| self.contact(*id))
    }
}
