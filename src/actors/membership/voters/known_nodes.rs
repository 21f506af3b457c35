//! [`KnownNodes`] caches the registered nodes for the leader's periodic membership check. A Node object is decoded once
//! per change, not at every check.
//!
//! This module does no I/O.

use std::collections::BTreeMap;

use kagero_raft::{MemberCandidate, PeerId};
use kagero_resource::cache::nodes::{is_ready, termination_notice_of};
use kagero_store::{Record, Revision, View};

use super::healthy_candidate;
use crate::protocol::registration;
use crate::protocol::wire::Contact;

const NODES_PREFIX: &str = "nodes/";
/// The maximum number of Nodes that one call of `refresh` decodes. Decoding this many takes a few milliseconds. A new
/// leader may need several calls.
const DECODES_PER_REFRESH_MAX: usize = 200;

/// A Node that a Kagero process registered.
pub(super) struct KnownNode {
    pub(super) id: PeerId,
    pub(super) contact: Contact,
    /// The node as a candidate for Raft membership. `candidate.silent` (how long the node has not answered) is always
    /// zero here; the membership check fills in the real value.
    pub(super) candidate: MemberCandidate,
    pub(super) ready: bool,
}

/// All Nodes by their key in the store. Each value holds the revision at which the Node was decoded, and the decoded
/// node. The decoded node is `None` if no Kagero process registered the Node.
#[derive(Default)]
pub(super) struct KnownNodes(BTreeMap<String, (Revision, Option<KnownNode>)>);

impl KnownNodes {
    /// Decodes the Nodes that have changed. Returns false if there were too many, so that another call is needed.
    pub(super) fn refresh(&mut self, view: &View) -> bool {
        let mut previous = std::mem::take(&mut self.0);
        let (mut decoded_count, mut is_complete) = (0, true);
        for (key, record) in view.range(NODES_PREFIX) {
            let cached = previous.remove_entry(key);
            let cached = cached.filter(|(_, (revision, _))| *revision == record.mod_revision);
            if let Some((key, cached)) = cached {
                self.0.insert(key, cached);
            } else if decoded_count == DECODES_PER_REFRESH_MAX {
                is_complete = false;
            } else {
                decoded_count += 1;
                let cached = (record.mod_revision, decode_node(record));
                self.0.insert(key.to_owned(), cached);
            }
        }
        is_complete
    }

    /// The node with this name. A Node has no namespace, so its key is `nodes//<name>`.
    pub(super) fn named(&self, name: &str) -> Option<&KnownNode> {
        let (_, node) = self.0.get(&format!("{NODES_PREFIX}/{name}"))?;
        node.as_ref()
    }

    /// All nodes, in order of key.
    pub(super) fn iter(&self) -> impl Iterator<Item = &KnownNode> {
        self.0.values().filter_map(|(_, node)| node.as_ref())
    }
}

fn decode_node(record: &Record) -> Option<KnownNode> {
    let (node, id, contact) = registration::decode_registered_node(&record.value)?;
    Some(KnownNode {
        id,
        candidate: MemberCandidate {
            has_notice: termination_notice_of(&node).is_some(),
            ..healthy_candidate(&contact)
        },
        contact,
        ready: is_ready(&node),
    })
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use kagero_resource::Verb;
    use kagero_store::{Operation, Store};

    use super::*;
    use crate::protocol::registration::register;

    fn put_node(name: &str, id: u64) -> Operation {
        let contact = Contact {
            name: name.to_owned(),
            address: String::new(),
            api: String::new(),
            machine_id: String::new(),
            boot_id: String::new(),
            may_vote: true,
            labels: BTreeMap::new(),
            supports_commit: true,
            supports_idle: true,
            keeps_copy: false,
            state_quota: 0,
            pod_cidr: None,
            pod_gateway: None,
            token: None,
            process: None,
            api_at_gateway: false,
            pod_network: kagero_env::data_plane::mode::PodNetworkInfo::default(),
        };
        let Verb::Create(object) = register(None, PeerId(id), &contact).verb else {
            panic!("expected a create request");
        };
        Operation::Put {
            key: format!("nodes//{name}"),
            value: Bytes::from(object.to_string()),
        }
    }

    #[test]
    fn refresh_decodes_nodes_in_batches_and_later_decodes_only_changed_nodes() {
        let mut store = Store::new();
        let operations: Vec<_> = (0..450).map(|id| put_node(&format!("n{id}"), id)).collect();
        // `begin_epoch` is used here only as a simple way to apply the operations.
        store.begin_epoch(1, &operations);
        let mut nodes = KnownNodes::default();
        let calls_needed = (1..9).find(|_| nodes.refresh(&store.view()));
        assert_eq!((calls_needed, nodes.iter().count()), (Some(3), 450));
        let operations = [
            put_node("n7", 1_007),
            Operation::Delete {
                key: "nodes//n8".to_owned(),
            },
        ];
        store.begin_epoch(2, &operations);
        assert!(nodes.refresh(&store.view()));
        assert_eq!(nodes.named("n7").map(|node| node.id), Some(PeerId(1_007)));
        assert!(nodes.named("n8").is_none());
        assert_eq!(nodes.iter().count(), 449);
    }
}
