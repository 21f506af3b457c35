//! Decides whether a node may be restarted now. This file does no I/O.

use kagero_protocol::messages::{ClusterStatus, MemberStatus};

use super::cluster::NodeState;

/// A voter counts as alive if it answered within this time. Raft's heartbeats come ten times a second.
const SILENT_MS_MAX: u64 = 2_000;
/// The reason why a single node may be unable to restart.
const NO_COPY: &str = "keeps no copy of the state on its disk (it runs an earlier release, or has `local-snapshots: false`)";
const UPGRADE_PAGE: &str = "deploy/docs/guides/upgrade.md";

/// Explains why a restart of `node` could cost the cluster its majority or its state. `None` if the restart is safe.
pub(super) fn problem(
    status: &ClusterStatus,
    nodes: &[NodeState],
    node: &NodeState,
) -> Option<String> {
    let node_of = |member: &MemberStatus| nodes.iter().find(|node| node.name == member.name);
    let voters = status.members.iter();
    let voters = voters.filter(|member| ["leader", "voter"].contains(&&*member.role));
    // After a restart, a node's vote still belongs to its old process, which will never answer again.
    let has_restarted = |member: &MemberStatus| {
        node_of(member).is_some_and(|node| node.incarnation != member.incarnation)
    };
    let (alive_voters, silent_voters): (Vec<_>, Vec<_>) = voters.partition(|member| {
        member.role == "leader" || member.silent_ms < SILENT_MS_MAX && !has_restarted(member)
    });
    let total = alive_voters.len() + silent_voters.len();
    let majority = total / 2 + 1;
    if alive_voters.len() > majority {
        return None;
    }
    if !silent_voters.is_empty() {
        let names: Vec<_> = silent_voters.iter().map(|member| &*member.name).collect();
        return Some(format!(
            "{} of {total} voters do not answer ({}); if one more stopped, the majority would be lost",
            names.len(),
            names.join(", ")
        ));
    }
    // There are only one or two voters, so each of them is needed for a majority.
    if alive_voters.iter().all(|voter| voter.name != node.name) {
        return None;
    }
    let name = &node.name;
    // A standby that still receives the state has matched no entry.
    let is_other = |member: &MemberStatus| {
        let has_state = member.lag == 0 || member.matched > 0;
        member.name != *name
            && member.silent_ms < SILENT_MS_MAX
            && has_state
            && !has_restarted(member)
    };
    if status.members.iter().any(is_other) {
        let hands_over = |voter: &MemberStatus| node_of(voter).is_some_and(|node| node.hands_over);
        let earlier = &alive_voters.iter().find(|voter| !hands_over(voter))?.name;
        return Some(format!(
            "the cluster would have no leader after a restart of {name}: it has fewer than three voters, and {earlier} \
             seems to run an earlier release, which cannot give a vote away. Add nodes until three vote. Or restart one node \
             after the other by hand, and run `kagero recover` through the other each time. The steps: {UPGRADE_PAGE}#two-machines"
        ));
    }
    if node.keeps_copy {
        return None;
    }
    match status.snapshots.as_deref() {
        Some(snapshots) if snapshots.problem.is_empty() => None,
        Some(snapshots) => Some(format!(
            "a restart of {name} would lose writes: it is the only member, {NO_COPY}, and its snapshots fail: {}",
            snapshots.problem
        )),
        None => Some(format!(
            "a restart of {name} would lose the cluster's state: it is the only member, {NO_COPY}, and has no `snapshots`. \
             Let a second node join first, which holds the state meanwhile. The steps: {UPGRADE_PAGE}#one-machine"
        )),
    }
}

#[cfg(test)]
mod tests {
    use kagero_protocol::messages::SnapshotStatus;
    use serde_json::json;

    use super::*;

    /// `silent` lists, for each voter, the milliseconds since its last answer. The first voter is the leader.
    fn status(silent: &[u64]) -> ClusterStatus {
        let members = silent.iter().enumerate().map(|(index, silent_ms)| {
            let role = if index == 0 { "leader" } else { "voter" };
            json!({"name": format!("n{index}"), "incarnation": "0a", "address": "", "api": "", "role": role, "matched": 1,
                "lag": 0, "silentMs": silent_ms})
        });
        let status = json!({"clusterId": "0b", "epoch": 0, "term": 1, "leader": "n0", "votersWanted": 3, "revision": 1,
            "keys": 1, "members": members.collect::<Vec<_>>()});
        serde_json::from_value(status).unwrap()
    }

    /// The nodes `n0`, `n1`, …; `copies` says for each of them whether it keeps a copy.
    fn nodes(copies: &[bool]) -> Vec<NodeState> {
        let node = |(index, keeps_copy): (usize, &bool)| NodeState {
            name: format!("n{index}"),
            incarnation: "0a".to_owned(),
            keeps_copy: *keeps_copy,
            hands_over: *keeps_copy,
            ..NodeState::default()
        };
        copies.iter().enumerate().map(node).collect()
    }

    fn first_nodes_problem(status: &ClusterStatus, copies: &[bool]) -> Option<String> {
        let nodes = nodes(copies);
        problem(status, &nodes, &nodes[0])
    }

    #[test]
    fn a_roll_is_refused_while_the_cluster_cannot_lose_a_voter() {
        let problem_of = |silent: &[u64]| first_nodes_problem(&status(silent), &[true; 5]);
        assert_eq!(problem_of(&[0, 100, 100]), None);
        assert_eq!(problem_of(&[0, 100, 100, 9_000, 100]), None);
        let refusal = problem_of(&[0, 100, 9_000]).unwrap();
        assert!(refusal.contains("(n2)"), "{refusal}");
        assert!(problem_of(&[0, 9_000]).is_some());
        assert!(problem_of(&[0, 100, 100, 9_000, 9_000]).is_some());
        let (three_voters, mut nodes) = (status(&[0, 100, 100]), nodes(&[false; 3]));
        assert_eq!(problem(&three_voters, &nodes, &nodes[0]), None);
        nodes[1].incarnation = "0b".to_owned();
        let refusal = problem(&three_voters, &nodes, &nodes[0]).unwrap();
        assert!(
            refusal.contains("(n1)"),
            "a restarted node should not count as a voter yet: {refusal}"
        );
    }

    #[test]
    fn a_single_node_needs_a_local_copy_or_working_snapshots() {
        let mut status = status(&[0]);
        assert_eq!(first_nodes_problem(&status, &[true]), None);
        let refusal = first_nodes_problem(&status, &[false]).unwrap();
        assert!(refusal.contains("#one-machine"), "{refusal}");
        let with_worker = nodes(&[false, false]);
        assert_eq!(problem(&status, &with_worker, &with_worker[1]), None);
        status.snapshots = Some(Box::default());
        assert_eq!(first_nodes_problem(&status, &[false]), None);
        status.snapshots = Some(Box::new(SnapshotStatus {
            problem: "the disk is full".to_owned(),
            ..SnapshotStatus::default()
        }));
        let refusal = first_nodes_problem(&status, &[false]).unwrap();
        assert!(refusal.ends_with("the disk is full"), "{refusal}");
    }

    #[test]
    fn the_only_voter_without_a_copy_needs_a_living_standby() {
        let mut nodes = nodes(&[false, false]);
        nodes[0].hands_over = true;
        for (silent_ms, is_safe) in [(100, true), (9_000, false)] {
            let mut status = status(&[0, silent_ms]);
            status.members[1].role = "learner".to_owned();
            assert_eq!(problem(&status, &nodes, &nodes[0]).is_none(), is_safe);
        }
    }

    #[test]
    fn two_voters_must_both_be_able_to_give_their_vote_away() {
        let status = status(&[0, 100]);
        assert_eq!(first_nodes_problem(&status, &[true, true]), None);
        for copies in [[true, false], [false, true], [false, false]] {
            let refusal = first_nodes_problem(&status, &copies).unwrap();
            assert!(refusal.contains("#two-machines"), "{refusal}");
        }
    }
}
