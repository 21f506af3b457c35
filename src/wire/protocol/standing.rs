//! What nodes tell each other while they stop, and while they wait for a cluster: what their disks remember, and whom
//! they allow to begin the next epoch. `membership/joiner/restore_plan.rs` decides from this who restores a cluster.

use std::collections::BTreeSet;

use kagero_raft::{Configuration, PeerId, Position};
use serde::{Deserialize, Serialize};

use super::wire::Contact;

/// Where a process stands between its start and its end.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Standing {
    /// The process is about to end, so no other voter may count on it.
    pub is_stopping: bool,
    /// Why it is in no cluster; empty if it is in one.
    pub waits_for: String,
    /// The true value of `Identity::contacted_by_leader`. A node that has a cluster on its disk always sets that field,
    /// so that a node of an earlier version forms no empty cluster beside it.
    pub is_called: bool,
    /// `None` if it has a replica, or keeps nothing on its disk.
    pub memory: Option<Memory>,
    /// The process answers `Call::GetHistory`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub keeps_history: bool,
}

/// What a node has on its disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Memory {
    /// The cluster that the node last belonged to.
    pub remembered: Remembered,
    /// Its newest intact copy of that cluster's state.
    pub copy: Option<CopyInfo>,
    /// The newest snapshot of that cluster that the node saw in its object store when it started. Nodes differ in this if
    /// the store is a folder that they do not share.
    pub archived: Option<Position>,
    /// The newer copies that cannot be read, each with the reason.
    pub unreadable: Vec<String>,
    /// The operator has added `--init` since the node last belonged to a cluster, and so gives up the silent voters.
    pub is_forced: bool,
}

/// What a node remembers of its cluster. This is also the format of the file on its disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Remembered {
    /// The cluster's id.
    pub cluster: Option<u64>,
    /// The peer addresses of its members. They are asked like seeds.
    pub addresses: BTreeSet<String>,
    /// The newest Raft configuration that the node has seen; `None` if it never had a replica.
    pub members: Option<Members>,
    /// The last node that this node has allowed to begin an epoch; `None` once it has seen a configuration again.
    pub backing: Option<Backing>,
    /// Whether the node ran with `--init` in that cluster.
    pub had_init: bool,
}

/// A Raft configuration by nodes instead of processes, because the processes have ended when it is needed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Members {
    /// Where the log ended when this was its newest configuration.
    pub position: Position,
    /// The voters.
    pub voters: Vec<ListedNode>,
    /// The former voters, during a joint change.
    pub outgoing: Vec<ListedNode>,
    /// The standbys.
    pub learners: Vec<ListedNode>,
}

/// A node, as the disks and the archive list it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ListedNode {
    /// Its name.
    pub name: String,
    /// Its peer address.
    pub address: String,
    /// The id of the node's machine. Empty in lists that earlier versions of Kagero wrote.
    #[serde(default)]
    pub machine_id: String,
    /// The machine's boot id, which changes at each reboot.
    #[serde(default)]
    pub boot_id: String,
}

impl From<Contact> for ListedNode {
    fn from(contact: Contact) -> Self {
        let Contact {
            name,
            address,
            machine_id,
            boot_id,
            ..
        } = contact;
        Self {
            name,
            address,
            machine_id,
            boot_id,
        }
    }
}

/// One copy of the state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CopyInfo {
    /// The last log entry that it contains.
    pub position: Position,
    /// It contains every entry that the process has acknowledged: it is from a clean stop, or a whole journal.
    pub is_final: bool,
}

/// The permission to begin an epoch from a copy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Backing {
    /// The epoch.
    pub epoch: u64,
    /// The process that may begin it.
    pub founder: PeerId,
    /// That process's node.
    pub node: ListedNode,
}

/// Asks a node for its backing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, actix::Message)]
#[rtype(result = "Result<(), kagero_resource::Status>")]
#[serde(rename_all = "camelCase")]
pub struct AskBacking {
    /// The process that the founder has surveyed. Another one refuses.
    pub to: PeerId,
    /// What it then backed. It refuses if that has changed.
    pub replaces: Option<Backing>,
    /// What it is to back.
    pub backing: Backing,
}

/// Asks the leader to go on without a voter whose process is about to end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, actix::Message)]
#[rtype(result = "Result<(), kagero_resource::Status>")]
#[serde(rename_all = "camelCase")]
pub struct HandOver {
    /// The members that have said that they are stopping.
    pub stopping: BTreeSet<PeerId>,
    /// The members that are to vote from now on.
    pub voters: BTreeSet<PeerId>,
}

impl Members {
    /// The nodes of `configuration`. A member whose contact cannot be read keeps its place in the quorum, without a name.
    #[doc(hidden)]
    pub fn of(configuration: &Configuration, position: Position) -> Self {
        let node = |id: &PeerId| {
            let contact = configuration.contacts.get(id);
            let contact = contact.and_then(|bytes| Contact::decode(bytes).ok());
            contact.map_or_else(ListedNode::default, ListedNode::from)
        };
        Self {
            position,
            voters: configuration.voters.iter().map(node).collect(),
            outgoing: configuration.outgoing.iter().map(node).collect(),
            learners: configuration.learners.iter().map(node).collect(),
        }
    }

    /// The voters, with the former ones of a joint change.
    #[doc(hidden)]
    pub fn all_voters(&self) -> impl Iterator<Item = &ListedNode> {
        self.voters.iter().chain(&self.outgoing)
    }

    /// Voters and standbys.
    #[doc(hidden)]
    pub fn all(&self) -> impl Iterator<Item = &ListedNode> {
        self.all_voters().chain(&self.learners)
    }

    /// Whether the nodes that `counts` accepts are a majority; during a joint change, of both sets of voters.
    #[doc(hidden)]
    pub fn is_quorum(&self, counts: impl Fn(&ListedNode) -> bool) -> bool {
        self.voter_sets()
            .all(|voters| 2 * voters.iter().filter(|voter| counts(voter)).count() > voters.len())
    }

    /// Whether each majority has a node that `counts` accepts. A joint change may have ended either way, so both sets count.
    #[doc(hidden)]
    pub fn meets_every_quorum(&self, counts: impl Fn(&ListedNode) -> bool) -> bool {
        self.voter_sets()
            .all(|voters| 2 * voters.iter().filter(|voter| counts(voter)).count() >= voters.len())
    }

    /// The voters, and during a joint change the former ones.
    #[doc(hidden)]
    pub fn voter_sets(&self) -> impl Iterator<Item = &[ListedNode]> {
        [&self.voters[..], &self.outgoing]
            .into_iter()
            .filter(|voters| !voters.is_empty())
    }
}
