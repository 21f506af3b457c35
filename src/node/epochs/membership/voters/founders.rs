//! The voters that form a cluster have their votes before they have Nodes. If one dies in between, the leader registers
//! it: it then keeps its vote like any dead voter, until somebody deletes its Node.

use std::time::Duration;

use kagero_protocol::registration::register;
use kagero_protocol::wire::Contact;
use kagero_raft::{PeerId, Status};
use kagero_resource::Request;

use super::known_nodes::KnownNodes;

/// A founder that has answered within this time registers itself.
const SILENT_MAX: Duration = Duration::from_secs(1);

/// The voters that have never had a Node.
#[derive(Default)]
pub(super) struct Founders {
    /// Whether `unregistered` has yet to get all voters.
    is_new_cluster: bool,
    unregistered: Vec<(PeerId, Contact)>,
}

impl Founders {
    /// For a new leader. A cluster is new until one of its Nodes is ready.
    pub(super) fn of(nodes: &KnownNodes) -> Self {
        Self {
            is_new_cluster: nodes.iter().all(|node| !node.ready),
            unregistered: Vec::new(),
        }
    }

    pub(super) fn awaits(&self, name: &str) -> bool {
        self.unregistered.iter().any(|(_, it)| it.name == name)
    }

    /// Must follow each change of `nodes`, or a Node that is deleted at once would be registered again.
    pub(super) fn forget_registered(&mut self, nodes: &KnownNodes) {
        self.unregistered
            .retain(|(_, it)| nodes.named(&it.name).is_none());
    }

    /// The registrations that are due. Each is repeated until `nodes` has it.
    pub(super) fn register_silent(&mut self, status: &Status, nodes: &KnownNodes) -> Vec<Request> {
        let configuration = &status.configuration;
        if std::mem::take(&mut self.is_new_cluster) {
            let contacts = configuration.contacts.iter();
            let contacts = contacts.filter_map(|(id, it)| Some((*id, Contact::decode(it).ok()?)));
            self.unregistered = contacts.collect();
        }
        self.unregistered
            .retain(|(id, it)| configuration.is_voter(*id) && nodes.named(&it.name).is_none());
        let is_silent = |id: &PeerId| {
            *id != status.id
                && status
                    .progress
                    .get(id)
                    .is_some_and(|it| it.silent > SILENT_MAX)
        };
        let silent = self.unregistered.iter().filter(|(id, _)| is_silent(id));
        silent.map(|(id, it)| register(None, *id, it)).collect()
    }
}
