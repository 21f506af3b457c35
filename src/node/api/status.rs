//! Builds the cluster description that `kagero status` prints, from the leader's Raft state and its store.

use kagero_epochs::archive;
use kagero_protocol::messages::{ClusterStatus, MemberStatus, StateQuotaStatus};
use kagero_protocol::wire::Contact;
use kagero_raft::{ClusterId, PeerId, Status};
use kagero_replica::epoch::recovery_record;
use kagero_replica::raft::state_quota::SmallestQuota;
use kagero_store::View;

/// Describes the cluster as its leader sees it.
pub(super) fn describe_cluster(
    cluster: ClusterId,
    raft_status: &Status,
    view: &View,
    voters_wanted: usize,
) -> ClusterStatus {
    let mut members: Vec<MemberStatus> = raft_status
        .configuration
        .contacts
        .iter()
        .map(|(id, bytes)| describe_member(raft_status, *id, Contact::decode(bytes).ok()))
        .collect();
    members.sort_by(|a, b| (&a.name, &a.incarnation).cmp(&(&b.name, &b.incarnation)));
    ClusterStatus {
        cluster_id: format!("{:016x}", cluster.id),
        epoch: cluster.epoch,
        term: raft_status.term,
        leader: members
            .iter()
            .find(|m| m.role == "leader")
            .map_or_default(|m| m.name.clone()),
        voters_wanted,
        revision: view.revision(),
        keys: view.len() as u64,
        // An epoch is a generation of the cluster. It may have begun with a recovery from the loss of a majority, or
        // with a restore from a snapshot.
        recovery: recovery_record::find(view, cluster.epoch),
        restore: archive::restore_record::find(view, cluster.epoch).map(Box::new),
        snapshots: None,
        at_risk: None,
        // Each member has a quota for the memory of the cluster's state. The smallest quota applies to all.
        quota: SmallestQuota::of(&raft_status.configuration.contacts).map(|smallest| {
            Box::new(StateQuotaStatus {
                used_bytes: view.memory_bytes(),
                quota_bytes: smallest.quota,
                limiting_node: smallest.node,
            })
        }),
        members,
    }
}

fn describe_member(raft_status: &Status, id: PeerId, contact: Option<Contact>) -> MemberStatus {
    let progress = raft_status.progress.get(&id);
    let is_self = id == raft_status.id;
    // The index up to which the member's log is known to match the leader's log.
    let matched = if is_self {
        raft_status.last
    } else {
        progress.map_or(0, |p| p.matched)
    };
    let contact = contact.as_ref();
    MemberStatus {
        name: contact.map_or_else(|| "?".to_owned(), |c| c.name.clone()),
        // An incarnation is one process of a node, and is identified by its Raft id.
        incarnation: id.to_string(),
        address: contact.map_or_default(|c| c.address.clone()),
        api: contact.map_or_default(|c| c.api.clone()),
        role: role(raft_status, id).to_owned(),
        matched,
        lag: raft_status.last.saturating_sub(matched),
        silent_ms: progress.map_or(0, |p| p.silent.as_millis() as u64),
    }
}

fn role(raft_status: &Status, id: PeerId) -> &'static str {
    if raft_status.leader == Some(id) {
        "leader"
    } else if raft_status.configuration.voters.contains(&id) {
        "voter"
    } else if raft_status.configuration.outgoing.contains(&id) {
        "leaving"
    } else {
        "learner"
    }
}
