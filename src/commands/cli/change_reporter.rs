//! [`ChangeReporter`]: finds the events that a user of `kagero dev` should see: a new leader, a lost quorum or a new
//! cluster.
//!
//! `ChangeReporter` does no I/O. It takes the statuses that the nodes report, and returns a line to print. An election
//! that is still going on is not reported.

use std::collections::BTreeMap;
use std::time::Duration;

use kagero_protocol::messages::ClusterStatus;
use tokio::time::Instant;

/// The quorum counts as lost after this long without a leader. The time is ten times as long as an election, and long
/// enough for a killed process to be restarted.
pub const NO_LEADER_TIMEOUT: Duration = Duration::from_secs(4);

/// Compares each polled status with the last known state of the cluster.
#[derive(Debug)]
pub struct ChangeReporter {
    cluster_id: String,
    leader: String,
    term: u64,
    leader_seen_at: Instant,
    /// Whether the loss of the quorum has been reported to the user.
    is_loss_reported: bool,
    /// The incarnation of each member, by name. An incarnation is the id of one run of a node's process.
    incarnations: BTreeMap<String, String>,
    /// The names of nodes whose process has ended, each with the incarnation of that process. An entry is removed when
    /// its incarnation is no longer a member of the cluster.
    exited_nodes: BTreeMap<String, String>,
}

impl ChangeReporter {
    /// Creates a reporter. `status` is the first status of the cluster, and is not reported as a change.
    pub fn new(status: &ClusterStatus, now: Instant) -> Self {
        let members = status.members.iter();
        let incarnations = members.map(|member| (member.name.clone(), member.incarnation.clone()));
        Self {
            cluster_id: status.cluster_id.clone(),
            leader: status.leader.clone(),
            term: status.term,
            leader_seen_at: now,
            is_loss_reported: false,
            incarnations: incarnations.collect(),
            exited_nodes: BTreeMap::new(),
        }
    }

    /// Called when a node's process has ended.
    pub fn on_exit(&mut self, node: &str) {
        let incarnation = self.incarnations.get(node).cloned().unwrap_or_default();
        self.exited_nodes.insert(node.to_owned(), incarnation);
    }

    /// Returns a line to print if the cluster's state has changed. `nodes` has the name and the API address of each
    /// node. `statuses` come from the nodes that know a leader.
    pub fn on_poll(
        &mut self,
        nodes: &[(String, String)],
        statuses: &[ClusterStatus],
        now: Instant,
    ) -> Option<String> {
        let Some(status) = self.newest_status(statuses) else {
            let should_report = !self.is_loss_reported
                && now.duration_since(self.leader_seen_at) >= NO_LEADER_TIMEOUT;
            return should_report.then(|| {
                self.is_loss_reported = true;
                self.quorum_loss_line(nodes)
            });
        };
        let is_new_cluster = status.cluster_id != self.cluster_id;
        let leader_line = format!("{} leads (term {})", status.leader, status.term);
        let line = if is_new_cluster {
            Some(format!(
                "a new cluster has formed, {}, and it is empty: no node of the previous cluster is left; {leader_line}",
                status.cluster_id
            ))
        } else if self.is_loss_reported {
            Some(format!("the quorum is back: {leader_line}"))
        } else {
            (status.leader != self.leader || status.term != self.term).then_some(leader_line)
        };
        let exited_nodes = std::mem::take(&mut self.exited_nodes);
        *self = Self::new(status, now);
        let is_member = |incarnation: &String| {
            let mut members = status.members.iter();
            members.any(|member| member.incarnation == *incarnation)
        };
        if !is_new_cluster {
            self.exited_nodes = exited_nodes;
            self.exited_nodes
                .retain(|_, incarnation| is_member(incarnation));
        }
        line
    }

    /// The status with the highest term. If the statuses come from different clusters, the already known cluster is
    /// preferred.
    fn newest_status<'a>(&self, statuses: &'a [ClusterStatus]) -> Option<&'a ClusterStatus> {
        let is_known_cluster = |status: &&ClusterStatus| status.cluster_id == self.cluster_id;
        statuses
            .iter()
            .max_by_key(|status| (is_known_cluster(status), status.term))
    }

    fn quorum_loss_line(&self, nodes: &[(String, String)]) -> String {
        let running_node = nodes
            .iter()
            .find(|(name, _)| !self.exited_nodes.contains_key(name));
        let exited_names: Vec<_> = self.exited_nodes.keys().map(String::as_str).collect();
        match running_node {
            Some((_, api)) if !exited_names.is_empty() => format!(
                "no quorum: pods keep running, but nothing can be changed. The state on {} is lost; to continue with the other nodes: kagero recover --api {api} --dead {}",
                exited_names.join(" and "),
                exited_names.join(",")
            ),
            _ => {
                "no quorum: nothing can be changed until a majority of the nodes answers".to_owned()
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use kagero_protocol::messages::MemberStatus;

    use super::*;

    fn status(cluster_id: &str, leader: &str, term: u64) -> ClusterStatus {
        ClusterStatus {
            cluster_id: cluster_id.into(),
            epoch: 1,
            term,
            leader: leader.into(),
            voters_wanted: 3,
            revision: 1,
            keys: 1,
            recovery: None,
            restore: None,
            snapshots: None,
            at_risk: None,
            quota: None,
            members: (1..=3).map(member).collect(),
        }
    }

    fn member(number: u16) -> MemberStatus {
        MemberStatus {
            name: format!("n{number}"),
            incarnation: format!("i{number}"),
            address: "a:1".into(),
            api: "a:2".into(),
            role: "voter".into(),
            matched: 1,
            lag: 0,
            silent_ms: 0,
        }
    }

    fn nodes() -> Vec<(String, String)> {
        let node = |number: u16| (format!("n{number}"), format!("127.0.0.1:{number}"));
        (1..=3).map(node).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_leader_is_reported_once() {
        let now = Instant::now();
        let mut reporter = ChangeReporter::new(&status("c", "n1", 1), now);
        assert_eq!(
            reporter.on_poll(&nodes(), &[status("c", "n1", 1)], now),
            None
        );
        let statuses_of_both_terms = [status("c", "n2", 2), status("c", "n1", 1)];
        let reported = reporter.on_poll(&nodes(), &statuses_of_both_terms, now);
        assert_eq!(reported.as_deref(), Some("n2 leads (term 2)"));
        assert_eq!(
            reporter.on_poll(&nodes(), &statuses_of_both_terms, now),
            None
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_lost_quorum_is_reported_once_with_advice() {
        let started_at = Instant::now();
        let mut reporter = ChangeReporter::new(&status("c", "n1", 1), started_at);
        reporter.on_exit("n2");
        let status_that_still_lists_n2 = [status("c", "n1", 1)];
        assert_eq!(
            reporter.on_poll(&nodes(), &status_that_still_lists_n2, started_at),
            None
        );
        reporter.on_exit("n3");
        assert_eq!(
            reporter.on_poll(&nodes(), &[], started_at),
            None,
            "an election should not be reported"
        );
        let reported = reporter
            .on_poll(&nodes(), &[], started_at + NO_LEADER_TIMEOUT)
            .unwrap();
        let command = "kagero recover --api 127.0.0.1:1 --dead n2,n3";
        assert!(
            reported.contains("no quorum") && reported.ends_with(command),
            "{reported}"
        );
        assert_eq!(
            reporter.on_poll(&nodes(), &[], started_at + 2 * NO_LEADER_TIMEOUT),
            None
        );
        let after_recovery = reporter.on_poll(
            &nodes(),
            &[status("c", "n1", 3)],
            started_at + 2 * NO_LEADER_TIMEOUT,
        );
        assert_eq!(
            after_recovery.as_deref(),
            Some("the quorum is back: n1 leads (term 3)")
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_that_has_rejoined_is_not_reported_as_dead() {
        let started_at = Instant::now();
        let mut reporter = ChangeReporter::new(&status("c", "n1", 1), started_at);
        reporter.on_exit("n2");
        let mut status_after_restart = status("c", "n1", 1);
        status_after_restart.members[1].incarnation = "i4".into();
        assert_eq!(
            reporter.on_poll(&nodes(), &[status_after_restart], started_at),
            None
        );
        reporter.on_exit("n3");
        let reported = reporter
            .on_poll(&nodes(), &[], started_at + NO_LEADER_TIMEOUT)
            .unwrap();
        assert!(reported.ends_with("--dead n3"), "{reported}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_cluster_is_reported() {
        let now = Instant::now();
        let mut reporter = ChangeReporter::new(&status("c", "n1", 7), now);
        let reported = reporter
            .on_poll(&nodes(), &[status("d", "n3", 1)], now)
            .unwrap();
        assert!(
            reported.contains("a new cluster has formed, d, and it is empty"),
            "{reported}"
        );
        assert!(reported.ends_with("n3 leads (term 1)"), "{reported}");
    }
}
