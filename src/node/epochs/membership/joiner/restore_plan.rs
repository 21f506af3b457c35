//! Decides who restores a cluster from the copies on its members' disks, and when. This file does no I/O.
//!
//! `src/docs/safety.md` has the argument. In short: the newest configuration that any node remembers must be proven
//! dead, by new processes on a majority of its voters' machines. The node with the newest copy is the founder of the next
//! epoch, and needs the backing of all who answer.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kagero_protocol::machine::is_same_machine;
use kagero_protocol::standing::{Backing, ListedNode, Members, Memory, Remembered};
use kagero_protocol::wire::Identity;
use kagero_raft::{ClusterId, PeerId, Position};
use kagero_resource::cache::nodes::is_cloud_id;

use super::super::formation::{BOOTSTRAP_DELAY_MS, silent_seeds};
use crate::death::{Proof, describe_lookalike, is_same_node, proof_of_death};

/// How long a majority waits for the other members and seeds. After a power cut, one of them may have a newer copy.
const STRAGGLERS_WAIT: Duration = Duration::from_secs(30);

/// A restore that may go ahead: who begins the next epoch, from which state, and what may be lost.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "the facts are independent")]
pub struct RestorePlan {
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
    /// Voters whose disks answer on other machines, if the cluster may still run on the former ones. These may be clones.
    pub moved: Box<[ListedNode]>,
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
    /// Like `unreadable`, but without the nodes whose data directory is empty. Those get a new copy when they join.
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

/// A process that is in no cluster, and so may prove an earlier one dead.
struct Newcomer<'a> {
    node: ListedNode,
    memory: Option<&'a Memory>,
    /// Its disk's record, if that is recent enough to stand for a node that has moved.
    record: Option<&'a Remembered>,
}

impl<'a> Newcomer<'a> {
    fn among(answers: &'a BTreeMap<String, Identity>, newest: &Members) -> Vec<Self> {
        // A worker can report any address, so it must have answered there.
        let answers = answers.iter().filter(
            |(
                address,
                Identity {
                    contact, cluster, ..
                },
            )| {
                cluster.is_none() && (contact.may_vote || contact.address == **address)
            },
        );
        let newcomers = answers.map(|(_, identity)| {
            let memory = memory_of(identity);
            let record = memory.map(|memory| &memory.remembered);
            Self {
                node: identity.contact.clone().into(),
                memory,
                record: record.filter(|record| knows_voters(record, newest)),
            }
        });
        newcomers.collect()
    }

    fn proof(&self, node: &ListedNode) -> Option<Proof> {
        proof_of_death(node, &self.node, self.record)
    }

    /// Whether it has taken the place of `node` on that node's machine.
    fn has_stayed(&self, node: &ListedNode) -> bool {
        // A machine whose metadata service is late has a local id instead of the cloud's.
        let is_comparable = is_cloud_id(&node.machine_id) == is_cloud_id(&self.node.machine_id);
        let is_same = is_same_machine(node, &self.node);
        // A clone may keep the machine id. But a copy of a running machine's disk shows no clean stop.
        let copy = self.memory.and_then(|memory| memory.copy);
        let is_in_place = if node.address == self.node.address {
            is_same || !is_comparable
        } else {
            is_same && copy.is_some_and(|copy| copy.is_final)
        };
        is_in_place && self.proof(node).is_some()
    }
}

/// Whether a record has the voters of `newest`. One that has missed them may be an old copy of a disk that still runs.
fn knows_voters(record: &Remembered, newest: &Members) -> bool {
    record.members.as_ref().is_some_and(|own| {
        let is_known = |voter| own.voters.iter().any(|it| is_same_node(it, voter));
        let mut sets = newest.voter_sets();
        own.position.epoch == newest.position.epoch
            && sets.any(|voters| voters.len() == own.voters.len() && voters.iter().all(is_known))
    })
}

/// What the answers allow. No process among them may have a replica or a leader. Returns `None` if no node remembers a
/// configuration, and otherwise the restore, or what it waits for. `seeds` are the ones worth waiting for.
pub fn judge(
    answers: &BTreeMap<String, Identity>,
    seeds: &[String],
    own: PeerId,
    has_archive: bool,
) -> Option<Result<RestorePlan, String>> {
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
    let (cluster, members) = configurations
        .clone()
        .max_by_key(|(_, members)| members.position)?;
    if let Some(conflict) = several_clusters(answers) {
        return Some(Err(conflict));
    }
    let newcomers = Newcomer::among(answers, members);
    let is_dead = |node: &ListedNode| newcomers.iter().any(|it| it.proof(node).is_some());
    // A disk that has stayed in its place goes before one that may be a copy of it.
    let disk_of = |node: &ListedNode| {
        let with = |proof| {
            let successors = newcomers.iter().filter(|it| it.proof(node) == Some(proof));
            let disks =
                successors.filter_map(|it| it.memory.filter(|memory| memory.copy.is_some()));
            disks.max_by_key(|memory| memory.copy.map(|copy| copy.position))
        };
        with(Proof::Successor).or_else(|| with(Proof::MovedDisk))
    };
    let copy_of = |node: &ListedNode| disk_of(node)?.copy;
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
    // A standby may record an epoch before any disk has its state. The last writes are then with the voters before it.
    let states = memories().map(|(_, it)| it.copy.map(|copy| copy.position).max(it.archived));
    let newest_state = states.max().flatten().unwrap_or_default();
    let earlier = configurations.map(|(_, members)| members);
    let earlier = earlier.filter(|it| it.position.epoch <= newest_state.epoch);
    if newest_state.epoch < members.position.epoch
        && let Some(earlier) = earlier.max_by_key(|it| it.position)
        && !earlier.is_quorum(|voter| copy_of(voter).is_some())
    {
        unproven.extend(earlier.all_voters());
    }
    let is_forced = memories().any(|(_, memory)| memory.is_forced);
    unproven.retain(|node| !is_forced && !is_dead(node));
    let silent_seeds: Vec<&str> = silent_seeds(seeds, answers).collect();
    // An object store has a recent state, and orders restores. With it, machines that the cloud has taken need not answer.
    let may_ask_cloud = has_archive && silent_seeds.is_empty();
    if !unproven.is_empty() && !may_ask_cloud {
        return Some(Err(waiting_for(&unproven, answers)));
    }
    let (founder, _) = memories().max_by_key(|(identity, memory)| {
        let copy = memory.copy.map(|copy| copy.position);
        let node = identity.contact.clone().into();
        (
            copy.max(memory.archived),
            copy,
            Reverse(&identity.contact.name),
            // The original goes before its clone.
            members.all().any(|member| is_same_node(member, &node)),
            identity.id,
        )
    })?;
    // This proves nothing. But it is of no use to wait at an address that answers.
    let is_heard = |node: &ListedNode| answers.contains_key(&node.address) || is_dead(node);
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
    let has_intact_disk =
        |voter: &ListedNode| disk_of(voter).is_some_and(|memory| memory.unreadable.is_empty());
    Some(Ok(RestorePlan {
        moved: moved_voters(members, &newcomers)
            .filter(|_| !is_forced)
            .collect(),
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

/// Whether a restore gets further if the bystanders start again. Only then do their disks count, and their addresses.
pub(super) fn needs_bystanders(
    answers: &BTreeMap<String, Identity>,
    judge: impl Fn(&BTreeMap<String, Identity>) -> Option<Result<RestorePlan, String>>,
) -> bool {
    let progress = |answers| Some(judge(answers)?.ok()?.unproven.is_empty());
    let mut restarted = answers.clone();
    for identity in restarted.values_mut().filter(|it| is_bystander(it)) {
        identity.cluster = None;
    }
    progress(&restarted) > progress(answers)
}

/// The voters whose disks answer on other machines: see [`RestorePlan::moved`].
fn moved_voters(members: &Members, newcomers: &[Newcomer]) -> impl Iterator<Item = ListedNode> {
    let has_stayed = |voter: &ListedNode| newcomers.iter().any(|it| it.has_stayed(voter));
    let may_run = !members.meets_every_quorum(has_stayed);
    let has_moved = move |voter: &&ListedNode| {
        may_run && !has_stayed(voter) && newcomers.iter().any(|it| it.proof(voter).is_some())
    };
    members.all_voters().filter(has_moved).cloned()
}

/// Says which nodes a restore needs, which answers do not count for them, and how to go on without them.
pub(super) fn waiting_for(nodes: &[&ListedNode], answers: &BTreeMap<String, Identity>) -> String {
    let lookalikes = answers.values().flat_map(|identity| {
        let process = identity.contact.clone().into();
        let nodes = nodes.iter();
        nodes.filter_map(move |node| describe_lookalike(node, &process))
    });
    let lookalikes: BTreeSet<String> = lookalikes.collect();
    let nodes: BTreeSet<String> = nodes
        .iter()
        .map(|node| format!("{} at {}", node.name, node.address))
        .collect();
    let reason = format!(
        "waiting for {}, where the cluster may still run, or have a newer state. Start that; if it is gone for good, \
         restart one of the nodes that answer with --init added, which gives up what only it had",
        Vec::from_iter(nodes).join(" and ")
    );
    let sentences: Vec<String> = [reason].into_iter().chain(lookalikes).collect();
    sentences.join(". ")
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
