//! Test helpers that write directly to a [`Store`], and turn the store into the [`ClusterView`] that actors read.

use std::sync::Arc;

use kagero_raft::{ClusterId, Configuration, PeerId, Role};
use kagero_store::{Command, Event, Operation, ProposalId, Store, Transaction};

use crate::raft::cluster_view::ClusterView;
use crate::raft::peer::SoftState;

/// Puts a value at a key; without a value, deletes the key. Returns the changes.
pub fn write(store: &mut Store, key: &str, value: Option<&str>) -> Vec<Event> {
    let key = key.to_owned();
    let operation = match value {
        Some(value) => Operation::Put {
            key,
            value: value.to_owned().into(),
        },
        None => Operation::Delete { key },
    };
    let id = ProposalId {
        origin: 1,
        sequence: store.revision() + 1,
    };
    let transaction = Transaction {
        compare: Vec::new(),
        operations: vec![operation],
    };
    let command = Command {
        id,
        time_ms: 0,
        transaction,
    };
    store.apply(&command).events
}

/// Returns the view of `store` that the Raft peer of node `id` would publish in this role.
pub fn published(store: &Store, id: PeerId, role: Role) -> ClusterView {
    let soft_state = SoftState {
        cluster: ClusterId { id: 1, epoch: 0 },
        id,
        role,
        term: 1,
        leader: None,
        configuration: Arc::new(Configuration::default()),
        is_leading: role == Role::Leader,
    };
    let view = store.view();
    ClusterView { view, soft_state }
}
