//! [`KnownNodes`] caches the registered nodes for the leader's periodic membership check. A Node object is decoded once
//! per change, not at every check.
//!
//! This module does no I/O.

use std::collections::BTreeMap;

use kagero_protocol::registration;
use kagero_protocol::wire::Contact;
use kagero_raft::{MemberCandidate, PeerId};
use kagero_resource::cache::nodes::{TerminationNotice, is_ready, termination_notice_of};
use kagero_store::{Event, Record, View};

use super::healthy_candidate;

const NODES_PREFIX: &str = "nodes/";

/// A Node that a Kagero process registered.
pub(super) struct KnownNode {
    pub(super) id: PeerId,
    pub(super) contact: Contact,
    /// The node as a candidate for Raft membership. `candidate.silent` (how long the node has not answered) is always
    /// zero here; the membership check fills in the real value.
    pub(super) candidate: MemberCandidate,
    pub(super) notice: Option<TerminationNotice>,
    pub(super) ready: bool,
}

/// The Nodes that a Kagero process registered, by their key in the store.
#[derive(Default)]
pub(super) struct KnownNodes(BTreeMap<String, KnownNode>);

impl KnownNodes {
    pub(super) fn of(view: &View) -> Self {
        let records = view.range(NODES_PREFIX);
        let nodes =
            records.filter_map(|(key, record)| Some((key.to_owned(), decode_node(record)?)));
        Self(nodes.collect())
    }

    /// Applies committed changes. Returns the changed nodes that have a termination notice.
    pub(super) fn apply(&mut self, events: &[Event]) -> Vec<PeerId> {
        let mut with_notice = Vec::new();
        for event in events
            .iter()
            .filter(|event| event.key.starts_with(NODES_PREFIX))
        {
            self.0.remove(&*event.key);
            if let Some(node) = event.current.as_ref().and_then(decode_node) {
                with_notice.extend(node.candidate.has_notice.then_some(node.id));
                self.0.insert(event.key.to_string(), node);
            }
        }
        with_notice
    }

    /// The node with this name. A Node has no namespace, so its key is `nodes//<name>`.
    pub(super) fn named(&self, name: &str) -> Option<&KnownNode> {
        self.0.get(&format!("{NODES_PREFIX}/{name}"))
    }

    pub(super) fn has_notice(&self, name: &str) -> bool {
        self.named(name).is_some_and(|it| it.candidate.has_notice)
    }

    /// All nodes, in order of key.
    pub(super) fn iter(&self) -> impl Iterator<Item = &KnownNode> {
        self.0.values()
    }
}

fn decode_node(record: &Record) -> Option<KnownNode> {
    let (node, id, contact) = registration::decode_registered_node(&record.value)?;
    let notice = termination_notice_of(&node);
    Some(KnownNode {
        id,
        candidate: MemberCandidate {
            has_notice: notice.is_some(),
            ..healthy_candidate(&contact)
        },
        contact,
        notice,
        ready: is_ready(&node),
    })
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use kagero_protocol::registration::register;
    use kagero_resource::Verb;
    use kagero_store::{Operation, Store};

    use super::*;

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
            pod_network: kagero_interfaces::data_plane::mode::PodNetworkInfo::default(),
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
    fn the_nodes_follow_replacements_and_deletions() {
        let mut store = Store::new();
        let operations: Vec<_> = (0..450).map(|id| put_node(&format!("n{id}"), id)).collect();
        // `begin_epoch` is used here only as a simple way to apply the operations.
        store.begin_epoch(1, &operations);
        let mut nodes = KnownNodes::of(&store.view());
        assert_eq!(nodes.iter().count(), 450);
        let operations = [
            put_node("n7", 1_007),
            Operation::Delete {
                key: "nodes//n8".to_owned(),
            },
        ];
        store.begin_epoch(2, &operations);
        let events = ["nodes//n7", "nodes//n8"].map(|key| Event {
            key: key.into(),
            revision: store.revision(),
            previous: None,
            current: store.view().get(key).cloned(),
        });
        assert_eq!(nodes.apply(&events), []);
        assert_eq!(nodes.named("n7").map(|node| node.id), Some(PeerId(1_007)));
        assert!(nodes.named("n8").is_none());
        assert_eq!(nodes.iter().count(), 449);
    }
}
