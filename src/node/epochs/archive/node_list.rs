//! A node list names every node that may have a cluster's Raft log or know the cluster's leader. The list is stored
//! next to the snapshots in the archive, the cluster's object store.
//!
//! This file does no I/O. A snapshot lists only the nodes that existed when the snapshot was taken. A node list is
//! small, so the leader can write it as soon as nodes change. Before a node restores a cluster from the archive, it
//! queries all listed nodes to make sure that the cluster is gone. The list holds only addresses, no cluster state.

use std::collections::BTreeMap;

use bytes::Bytes;
use kagero_protocol::registration::registered_nodes;
pub use kagero_protocol::standing::ListedNode;
use kagero_protocol::wire::Contact;
use kagero_raft::{Index, PeerId, Term};
use kagero_store::View;
use serde::{Deserialize, Serialize};

use super::format::SnapshotName;

/// Folder of the node lists.
pub(super) const FOLDER: &str = "rosters/";
const SUFFIX: &str = ".json";

/// Folder of a cluster's node lists.
pub(super) fn folder(cluster: u64) -> String {
    format!("{FOLDER}{cluster:016x}/")
}

/// A node list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct NodeList {
    /// The cluster's id.
    pub cluster: u64,
    /// The cluster's epoch: its generation, which increases with each restore or recovery.
    #[serde(rename = "generation")] // the name in existing archives
    pub epoch: u64,
    /// The Raft term of the log entry at `index`.
    pub term: Term,
    /// The list reflects the state at this log index.
    pub index: Index,
    /// The name of the leader that wrote the list.
    pub node: String,
    /// The nodes, by incarnation id (the id of one run of a node's process).
    pub nodes: BTreeMap<String, ListedNode>,
}

/// A node list's name, which has the same parts as a snapshot's name. Names are ordered from the oldest list to the
/// newest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct NodeListName(pub SnapshotName);

/// All nodes of a cluster: those with a Node object in `view`, and the Raft members, whose Node object may be gone.
/// Each item of `members` is a Raft id with its encoded [`Contact`].
pub fn listed_nodes<'a>(
    view: &View,
    members: impl Iterator<Item = (&'a PeerId, &'a Bytes)>,
) -> BTreeMap<String, ListedNode> {
    let members = members.filter_map(|(id, bytes)| Some((*id, Contact::decode(bytes).ok()?)));
    let nodes = registered_nodes(view).map(|(_, id, contact)| (id, contact));
    let entry = |(id, contact): (PeerId, Contact)| (id.to_string(), contact.into());
    members.chain(nodes).map(entry).collect()
}

impl NodeList {
    /// The list's name.
    pub fn name(&self) -> NodeListName {
        NodeListName(SnapshotName {
            epoch: self.epoch,
            index: self.index,
            term: self.term,
            cluster: self.cluster,
        })
    }

    /// The object's content.
    pub(super) fn encode(&self) -> Bytes {
        Bytes::from(serde_json::to_vec(self).expect("a node list has only string keys"))
    }

    /// Reads an object's content.
    pub(super) fn decode(bytes: &[u8]) -> Result<Self, serde_json::Error> {
        serde_json::from_slice(bytes)
    }
}

impl NodeListName {
    /// The object's path.
    pub fn path(&self) -> String {
        self.0.path_in(FOLDER, SUFFIX)
    }

    /// Parses an object's path. Returns `None` if it is not the path of a node list.
    pub fn parse(path: &str) -> Option<Self> {
        SnapshotName::parse_in(FOLDER, SUFFIX, path).map(Self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_list_and_its_name_are_read_back_unchanged() {
        let listed_node = ListedNode {
            name: "n1".into(),
            address: "a:1".into(),
            machine_id: "m".into(),
            boot_id: "b".into(),
        };
        let node_list = NodeList {
            cluster: 0xab,
            epoch: 2,
            term: 3,
            index: 40,
            node: "n1".into(),
            nodes: [(PeerId(1).to_string(), listed_node)].into(),
        };
        assert_eq!(NodeList::decode(&node_list.encode()).unwrap(), node_list);
        let name = node_list.name();
        assert_eq!(NodeListName::parse(&name.path()), Some(name));
        for invalid_path in [
            "rosters/x",
            "snapshots/ab/2/3-40.json",
            "rosters/ab/2/3-40.json",
        ] {
            assert_eq!(NodeListName::parse(invalid_path), None, "{invalid_path}");
        }
        let later_name = NodeListName(SnapshotName {
            index: 41,
            term: 1,
            ..name.0
        });
        assert!(name < later_name, "a higher index should sort later");
    }
}
