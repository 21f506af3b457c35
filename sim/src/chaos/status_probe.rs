//! [`StatusProbe`]: asks the machines over HTTP for the leader and the voters, and decides whether another fault is
//! safe, that is, whether a majority of the voters would still work.
//!
//! Each answer is also checked: there must be one cluster, and one leader per term.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::future::join_all;
use kagero_client::client::Client;
use kagero_protocol::messages::{ClusterStatus, MemberStatus};
use kagero_raft::PeerId;

use super::testbed::Testbed;
use crate::checkers::leaders::LeaderChecker;
use crate::clients::Environment;
use crate::world::faults::Target;

/// Timeout of a request; a machine that takes longer is skipped.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(400);
const STATUS_PATH: &str = "/kagero/v1/status";

/// Requests the status from the machines. Remembers the cluster id and the leader of each term, to check later answers.
#[derive(Default)]
pub(super) struct StatusProbe {
    cluster_id: Option<String>,
    leaders: LeaderChecker,
}

/// The cluster's status as its newest leader reports it, and the running processes.
pub(super) struct ClusterSurvey {
    /// The leader's report.
    pub(super) status: ClusterStatus,
    /// The incarnation of each running process, by machine name. An incarnation is the Raft identity of one process.
    running: BTreeMap<String, String>,
}

/// Requests the cluster's status from one machine; `None` if the machine does not answer in time.
pub(super) async fn request_status(client: &Client) -> Option<ClusterStatus> {
    let response = client
        .clone()
        .with_timeout(REQUEST_TIMEOUT)
        .get(STATUS_PATH)
        .await;
    serde_json::from_value(response.ok()?).ok()
}

impl StatusProbe {
    /// Requests the status from all machines that have no fault, and keeps the report with the newest term. Returns
    /// `None` if no machine answers.
    pub(super) async fn take_survey(
        &mut self,
        testbed: &Testbed,
        faulty_machines: &BTreeSet<String>,
    ) -> Result<Option<ClusterSurvey>> {
        let healthy_machines = testbed.running_machines().into_iter();
        let healthy_machines = healthy_machines.filter(|name| !faulty_machines.contains(name));
        let clients: Vec<Client> = healthy_machines.map(|name| testbed.client(&name)).collect();
        let reports = join_all(clients.iter().map(request_status)).await;
        let mut newest: Option<ClusterStatus> = None;
        for status in reports.into_iter().flatten() {
            self.check(&status)?;
            let epoch_and_term = |report: &ClusterStatus| (report.epoch, report.term);
            if newest
                .as_ref()
                .is_none_or(|newest| epoch_and_term(newest) < epoch_and_term(&status))
            {
                newest = Some(status);
            }
        }
        let running = testbed.incarnations()?;
        let survey = newest.map(|status| ClusterSurvey { status, running });
        if let Some(survey) = &survey {
            let (leader, voters) = (&survey.status.leader, survey.voters());
            testbed.meter().on_status(leader, voters);
        }
        Ok(survey)
    }

    /// Checks that there is only one cluster, and that each term has one leader. Also checks that the epoch is still 0:
    /// the epoch increases only when the cluster recovers from the loss of a majority.
    fn check(&mut self, status: &ClusterStatus) -> Result<()> {
        let cluster = self.cluster_id.get_or_insert(status.cluster_id.clone());
        ensure!(
            *cluster == status.cluster_id,
            "a second cluster {} exists in addition to {cluster}",
            status.cluster_id
        );
        ensure!(
            status.epoch == 0,
            "epoch {} began, although a majority always worked: {:?}",
            status.epoch,
            status.recovery
        );
        if let Some(leader) = status.members.iter().find(|member| member.role == "leader") {
            let id = u64::from_str_radix(&leader.incarnation, 16);
            let id = PeerId(id.context("the leader's incarnation is not a hex number")?);
            self.leaders.add(status.epoch, status.term, id)?;
        }
        Ok(())
    }
}

fn is_voter(member: &MemberStatus) -> bool {
    member.role == "leader" || member.role == "voter"
}

impl ClusterSurvey {
    /// Whether this member's process still runs; a later process of the same node does not count.
    fn is_running(&self, member: &MemberStatus) -> bool {
        self.running.get(&member.name) == Some(&member.incarnation)
    }

    /// Names of the voters. During a membership change, both incoming and outgoing voters are included.
    pub(super) fn voters(&self) -> BTreeSet<String> {
        let voters = self.status.members.iter().filter(|member| is_voter(member));
        voters.map(|member| member.name.clone()).collect()
    }

    /// Whether the cluster has its target number of voters, and the processes of all voters are running.
    pub(super) fn has_all_voters(&self) -> bool {
        let members = &self.status.members;
        let voters: Vec<_> = members.iter().filter(|member| is_voter(member)).collect();
        voters.len() == self.status.voters_wanted
            && voters.iter().all(|member| self.is_running(member))
    }

    /// Whether the cluster has all its voters and `member_count` members in total, and all members are running.
    pub(super) fn is_complete(&self, member_count: usize) -> bool {
        let members = &self.status.members;
        self.has_all_voters()
            && members.len() == member_count
            && members.iter().all(|member| self.is_running(member))
    }

    /// Whether a fault may be injected into `machine` in addition to `faulty_machines`. At most one voter may be unable
    /// to work. In a joint configuration, this limit applies to incoming and outgoing voters together. So both sets of
    /// voters keep a majority, whether or not the membership change completes.
    pub(super) fn is_fault_safe(&self, machine: &str, faulty_machines: &BTreeSet<String>) -> bool {
        let members = &self.status.members;
        let can_work = |member: &MemberStatus| {
            self.is_running(member)
                && member.name != machine
                && !faulty_machines.contains(&member.name)
        };
        let voters: Vec<_> = members.iter().filter(|member| is_voter(member)).collect();
        let impaired_voters = voters.iter().filter(|member| !can_work(member)).count();
        voters.len() >= self.status.voters_wanted && impaired_voters <= 1
    }

    /// The name of the machine that currently has the target's role or number.
    pub(super) fn find_machine(&self, target: Target) -> Option<String> {
        let members = &self.status.members;
        let names_where = |has_role: &dyn Fn(&MemberStatus) -> bool| -> Vec<String> {
            let running = members.iter().filter(|member| self.is_running(member));
            let matching = running.filter(|member| has_role(member));
            matching.map(|member| member.name.clone()).collect()
        };
        let (candidates, number) = match target {
            Target::Leader => (names_where(&|member| member.role == "leader"), 0),
            Target::Follower(number) => (names_where(&|member| member.role == "voter"), number),
            Target::Learner(number) | Target::Worker(number) => {
                (names_where(&|member| member.role == "learner"), number)
            }
            Target::Machine(number) => {
                let machine_name = format!("n{number}");
                let name = self.running.keys().find(|name| **name == machine_name);
                return name.cloned();
            }
            // Each fault of `sim chaos` hits one machine.
            Target::Machines(_) => return None,
        };
        // The target's number selects one of the machines that have the role.
        let index = usize::from(number).checked_rem(candidates.len())?;
        Some(candidates[index].clone())
    }
}

/// Polls a machine's status and reports it to the `Meter`, which measures how long the cluster takes to replace a lost
/// voter. Never returns. Each machine has its own task, so that a machine that does not answer does not delay the
/// others.
pub(super) async fn poll_status(testbed: Testbed, name: String) {
    const POLL_INTERVAL: Duration = Duration::from_millis(50);
    let client = testbed.client(&name);
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        if !testbed.meter().has_lost_voter() {
            continue;
        }
        let Some(status) = request_status(&client).await else {
            continue;
        };
        match testbed.incarnations() {
            Ok(running) => {
                let survey = ClusterSurvey { status, running };
                if survey.has_all_voters() {
                    let (leader, voters) = (&survey.status.leader, survey.voters());
                    testbed
                        .meter()
                        .on_all_voters_running(leader, voters, testbed.elapsed());
                }
            }
            Err(error) => testbed.report_violation(format!("{error:#}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A member is given as (name, incarnation, role), and a running process as (name, incarnation).
    fn survey(members: &[(&str, &str, &str)], running: &[(&str, &str)]) -> ClusterSurvey {
        let member = |(name, incarnation, role): &(&str, &str, &str)| MemberStatus {
            name: (*name).to_owned(),
            incarnation: (*incarnation).to_owned(),
            address: String::new(),
            api: String::new(),
            role: (*role).to_owned(),
            matched: 0,
            lag: 0,
            silent_ms: 0,
        };
        let running = running.iter();
        ClusterSurvey {
            status: ClusterStatus {
                cluster_id: "c".to_owned(),
                epoch: 0,
                term: 1,
                leader: "n1".to_owned(),
                voters_wanted: 3,
                revision: 0,
                keys: 0,
                recovery: None,
                restore: None,
                snapshots: None,
                at_risk: None,
                quota: None,
                members: members.iter().map(member).collect(),
            },
            running: running
                .map(|(name, incarnation)| ((*name).to_owned(), (*incarnation).to_owned()))
                .collect(),
        }
    }

    const MEMBERS: [(&str, &str, &str); 4] = [
        ("n1", "a", "leader"),
        ("n2", "b", "voter"),
        ("n3", "c", "voter"),
        ("n4", "d", "learner"),
    ];

    fn names(all: &[&str]) -> BTreeSet<String> {
        all.iter().map(|name| (*name).to_owned()).collect()
    }

    #[test]
    fn at_most_one_voter_may_have_a_fault() {
        let all = [("n1", "a"), ("n2", "b"), ("n3", "c"), ("n4", "d")];
        let survey = survey(&MEMBERS, &all);
        assert!(survey.has_all_voters() && survey.is_complete(4));
        assert!(survey.is_fault_safe("n1", &names(&[])));
        assert!(survey.is_fault_safe("n1", &names(&["n4"])));
        assert!(survey.is_fault_safe("n4", &names(&["n1"])));
        assert!(!survey.is_fault_safe("n2", &names(&["n1"])));
    }

    #[test]
    fn a_voter_with_a_new_process_counts_as_dead() {
        let after_restart_of_n2 = [("n1", "a"), ("n2", "b2"), ("n3", "c"), ("n4", "d")];
        let survey = survey(&MEMBERS, &after_restart_of_n2);
        assert!(!survey.has_all_voters());
        assert!(!survey.is_fault_safe("n3", &names(&[])));
        assert!(
            survey.is_fault_safe("n2", &names(&[])),
            "n2 already counts as dead"
        );
        assert_eq!(
            survey.find_machine(Target::Follower(0)).as_deref(),
            Some("n3")
        );
        assert_eq!(survey.find_machine(Target::Leader).as_deref(), Some("n1"));
    }
}
