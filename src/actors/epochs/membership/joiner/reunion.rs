//! Decides who restores a cluster from the copies on its members' disks, and when. This file does no I/O.
//!
//! `src/docs/safety.md` has the argument. In short: the newest configuration that any node remembers must be proven
//! dead, by new processes on a majority of its voters' machines. The node with the newest copy is the founder of the next
//! epoch, and needs the backing of all who answer.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kagero_protocol::standing::{Backing, ListedNode, Memory, Remembered};
use kagero_protocol::wire::Identity;
use kagero_raft::{ClusterId, PeerId, Position};

use super::super::formation::{BOOTSTRAP_DELAY_MS, silent_seeds};

/// How long a majority waits for the other members and seeds. After a power cut, one of them may have a newer copy.
const STRAGGLERS_WAIT: Duration = Duration::from_secs(30);

/// A restore that may go ahead.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "the facts are independent")]
pub struct Reunion {
    /// The cluster, with the highest epoch that may have begun.
    pub latest: ClusterId,
    /// The epoch whose voters are proven dead.
    pub dead_epoch: u64,
    /// The process that has the newest snapshot, and its node's name.
    pub founder: (PeerId, String),
    /// The last entry in the newest copy on any disk.
    pub newest_copy: Option<Position>,
    /// How long all this must hold before the founder begins.
    pub delay: Duration,
    /// The members and seeds that do not answer, for the operator.
    pub stragglers: BTreeSet<String>,
    /// Voters that the cloud must first report as gone.
    pub unproven: Vec<ListedNode>,
    /// A majority of the voters has its state, so the restore needs no object store.
    pub has_majority: bool,
    /// Clean stops and whole journals meet every quorum, so the newest copy has every acknowledged write.
    pub is_lossless: bool,
    /// Whether all voters have answered, with disks that can be read in full.
    pub is_intact: bool,
    /// Whether a state may be restored although its disk has lost later changes: intact disks meet every quorum, or the operator
    /// has said so.
    pub accepts_gap: bool,
    /// The copies that cannot be read, each with the reason.
    pub unreadable: Vec<String>,
    /// The same without the nodes whose data directory is empty. Those get a new copy when they join.
    pub damaged: Vec<String>,
}

/// What a node's disk holds, if the node may found a cluster from it.
pub(super) fn memory_of(identity: &Identity) -> Option<&Memory> {
    let memory = identity.standing.as_ref()?.memory.as_ref();
    memory.filter(|_| identity.contact.may_vote && identity.cluster.is_none())
}

/// Whether a process belongs to a cluster, but has neither a replica nor a leader. It waits for whoever restores it.
pub(super) fn is_bystander(identity: &Identity) -> bool {
    identity.cluster.is_some() && identity.leader.is_none() && identity.peer_addresses.is_empty()
}

/// Whether a node may back a founder that has seen the backing `seen` there. If not, the founder has missed an attempt.
pub fn may_back(remembered: &Remembered, seen: Option<&Backing>) -> bool {
    remembered.backing.as_ref() == seen
}

/// Whether a process has taken the place of a node: it has the node's name or its address.
fn is_in_place_of(node: &ListedNode, address: &str, identity: &Identity) -> bool {
    identity.contact.name == node.name || address == node.address
}

/// What the answers allow. No process among them may have a replica or a leader. Returns `None` if no node remembers a
/// configuration, and otherwise the restore, or what it waits for. `seeds` are the ones worth waiting for.
pub fn judge(
    answers: &BTreeMap<String, Identity>,
    seeds: &[String],
    own: PeerId,
    has_archive: bool,
) -> Option<Result<Reunion, String>> {
    let memories = || {
        answers
            .values()
            .filter_map(|identity| Some((identity, memory_of(identity)?)))
    };
    let configurations = memories().filter_map(|(_, memory)| {
        Some((
            memory.remembered.cluster?,
            memory.remembered.members.as_ref()?,
        ))
    });
    let (cluster, members) = configurations.max_by_key(|(_, members)| members.position)?;
    if let Some(conflict) = several_clusters(answers) {
        return Some(Err(conflict));
    }
    let has_answered = |node: &ListedNode| {
        let mut answers = answers
            .iter()
            .filter(|(_, identity)| identity.cluster.is_none());
        answers.any(|(address, identity)| is_in_place_of(node, address, identity))
    };
    let copy_of = |node: &ListedNode| {
        let (_, memory) = memories().find(|(identity, _)| identity.contact.name == node.name)?;
        memory.copy
    };
    // An epoch may have begun on a backed node alone, unknown to all others.
    let backings = memories().filter_map(|(_, memory)| memory.remembered.backing.as_ref());
    let backings: Vec<_> = backings
        .filter(|backing| backing.epoch > members.position.epoch)
        .collect();
    let mut unproven: Vec<&ListedNode> = backings.iter().map(|backing| &backing.node).collect();
    let has_copies = members.is_quorum(|voter| copy_of(voter).is_some());
    if !has_copies {
        unproven.extend(members.all_voters());
    }
    let is_forced = memories().any(|(_, memory)| memory.is_forced);
    unproven.retain(|node| !is_forced && !has_answered(node));
    let silent_seeds: Vec<&str> = silent_seeds(seeds, answers).collect();
    // An object store has a recent state, and orders restores. With it, machines that the cloud has taken need not answer.
    let may_ask_cloud = has_archive && silent_seeds.is_empty();
    if !unproven.is_empty() && !may_ask_cloud {
        return Some(Err(waiting_for(unproven)));
    }
    let (founder, _) = memories().max_by_key(|(identity, memory)| {
        let copy = memory.copy.map(|copy| copy.position);
        (
            copy.max(memory.archived),
            copy,
            Reverse(&identity.contact.name),
            identity.id,
        )
    })?;
    let is_heard = |node: &ListedNode| {
        answers
            .iter()
            .any(|(address, identity)| is_in_place_of(node, address, identity))
    };
    let silent_members = members.all().filter(|node| !is_heard(node));
    let silent_members = silent_members.map(|node| node.address.as_str());
    let stragglers: BTreeSet<String> = silent_members
        .chain(silent_seeds)
        .map(str::to_owned)
        .collect();
    let is_complete = stragglers.is_empty();
    let is_witness = |voter: &ListedNode| {
        copy_of(voter).is_some_and(|copy| copy.is_final && copy.position >= members.position)
    };
    let is_lossless = !members.voters.is_empty() && members.meets_every_quorum(is_witness);
    // No standby has an acknowledged write that the witnesses lack.
    let has_everything = is_lossless && members.all_voters().all(is_heard);
    let delay = if is_complete && members.all().count() == 1 && seeds.len() <= 1 {
        Duration::ZERO
    } else if is_complete || has_everything || is_forced {
        Duration::from_millis(BOOTSTRAP_DELAY_MS)
    } else {
        STRAGGLERS_WAIT
    };
    // This process knows that it has not begun the epoch of its own earlier attempt. The one before it may have begun.
    let others = backings
        .iter()
        .map(|backing| backing.epoch - u64::from(backing.founder == own));
    let copies = memories().filter_map(|(_, memory)| Some(memory.copy?.position.epoch));
    let epoch = others.chain(copies).fold(members.position.epoch, u64::max);
    // A later epoch may have run on a disk that is lost.
    let may_miss_epoch =
        epoch > members.position.epoch && memories().any(|(_, memory)| memory.copy.is_none());
    let has_intact_disk = |voter: &ListedNode| {
        memories().any(|(identity, memory)| {
            identity.contact.name == voter.name
                && memory.copy.is_some()
                && memory.unreadable.is_empty()
        })
    };
    Some(Ok(Reunion {
        latest: ClusterId { id: cluster, epoch },
        dead_epoch: members.position.epoch,
        founder: (founder.id, founder.contact.name.clone()),
        newest_copy: memories()
            .filter_map(|(_, memory)| Some(memory.copy?.position))
            .max(),
        delay,
        stragglers,
        has_majority: has_copies && unproven.is_empty(),
        unproven: unproven.into_iter().cloned().collect(),
        is_lossless: is_lossless && !may_miss_epoch,
        is_intact: !may_miss_epoch
            && members.all_voters().all(|voter| copy_of(voter).is_some())
            && memories().all(|(_, memory)| memory.unreadable.is_empty()),
        accepts_gap: is_forced || members.meets_every_quorum(has_intact_disk),
        damaged: memories()
            .filter(|(_, memory)| memory.remembered.cluster.is_some())
            .flat_map(|(_, memory)| memory.unreadable.clone())
            .collect(),
        unreadable: memories()
            .flat_map(|(_, memory)| memory.unreadable.clone())
            .collect(),
    }))
}

/// Says which nodes a restore needs, and how to go on without them.
pub(super) fn waiting_for<'a>(nodes: impl IntoIterator<Item = &'a ListedNode>) -> String {
    let nodes: BTreeSet<String> = nodes
        .into_iter()
        .map(|node| format!("{} at {}", node.name, node.address))
        .collect();
    format!(
        "waiting for {}, where the cluster may still run, or have a newer state. Start that; if it is gone for good, \
         restart one of the nodes that answer with --init added, which gives up what only it had",
        Vec::from_iter(nodes).join(" and ")
    )
}

/// An error text if the nodes have the states of different clusters.
fn several_clusters(answers: &BTreeMap<String, Identity>) -> Option<String> {
    let mut nodes_by_cluster: BTreeMap<u64, BTreeSet<&str>> = BTreeMap::new();
    for identity in answers.values() {
        let remembered = memory_of(identity).map(|memory| &memory.remembered);
        let remembered = remembered.filter(|remembered| remembered.members.is_some());
        if let Some(cluster) = remembered.and_then(|remembered| remembered.cluster) {
            nodes_by_cluster
                .entry(cluster)
                .or_default()
                .insert(&identity.contact.name);
        }
    }
    let clusters = nodes_by_cluster.into_iter();
    let clusters =
        clusters.map(|(id, nodes)| format!("{id:016x} on {}", Vec::from_iter(nodes).join(", ")));
    let clusters: Vec<String> = clusters.collect();
    (clusters.len() > 1).then(|| {
        format!(
            "the nodes have copies of different clusters ({}): run `kagero reset` where the copy is not wanted",
            clusters.join("; ")
        )
    })
}

/// An error text if the only cluster to join is not the one of which this node has a copy. That happens when a seed has
/// lost its disk, and has formed a new cluster. To join it would end this node's pods.
pub(super) fn other_cluster(own: &Memory, answers: &BTreeMap<String, Identity>) -> Option<String> {
    let cluster = own.copy.and(own.remembered.cluster)?;
    let clusters = || {
        answers
            .values()
            .filter_map(|identity| Some((&identity.contact.name, identity.cluster?.id)))
    };
    if clusters().any(|(_, id)| id == cluster) {
        return None;
    }
    let (name, other) = clusters().next()?;
    Some(format!(
        "this node has a copy of cluster {cluster:016x}, but {name} is in another cluster, {other:016x}. To get the first \
         one back, stop {name} until it runs; then run `kagero reset` on {name}, and start it without --init and with a \
         member as a seed. To join the other one, run `kagero reset` here"
    ))
}

/// An error text if a node remembers a cluster of which it had no replica. No node that answers has one either, so the
/// members may still come. `own` is this node's name and memory.
pub(super) fn members_are_silent(
    own: Option<(&str, &Memory)>,
    answers: &BTreeMap<String, Identity>,
) -> Option<String> {
    let others = answers
        .values()
        .filter_map(|identity| Some((&*identity.contact.name, memory_of(identity)?)));
    let memories: Vec<(&str, &Memory)> = own.into_iter().chain(others).collect();
    if memories.iter().any(|(_, memory)| memory.is_forced) {
        return None;
    }
    let (name, memory) = memories
        .iter()
        .find(|(_, memory)| !memory.remembered.addresses.is_empty())?;
    let addresses: Vec<&str> = memory
        .remembered
        .addresses
        .iter()
        .map(String::as_str)
        .collect();
    Some(format!(
        "waiting for {}, the members of the cluster that {name} remembers. Start them; to form an empty cluster, run \
         `kagero reset` on {name}",
        addresses.join(", ")
    ))
}
