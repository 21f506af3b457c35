//! The gate for planned restarts: whether the cluster can spare a node now.
//!
//! [`Facts::decide`] is the only judgement, and does no I/O. A node takes the facts from its replica. A command takes
//! them from requests that every release answers, because the nodes that it upgrades may have no gate.

mod budgets;
mod refusal;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

pub use budgets::Budget;
use k8s_openapi::api::core::v1::Node;
use kagero_raft::MembershipLimits;
use kagero_resource::cache::nodes::{condition, termination_notice_of};
pub use refusal::{Absence, Refusal};
use tokio::time::sleep;

use crate::messages::{ClusterStatus, MemberStatus};
use crate::registration::read_registration;

/// Where a node's API answers for the gate.
pub const PATH: &str = "/kagero/v1/gate";
pub use kagero_resource::cache::nodes::STATE_UNSAVED;
/// A member counts only if it has answered within this time, which is ten heartbeats.
const SILENT_MS_MAX: u64 = 500;
/// The pause between the two looks of [`ask`]: [`SILENT_MS_MAX`], and the pause of an idle leader, which is no silence.
const CONFIRMATION_DELAY: Duration = Duration::from_secs(1);
/// A member that keeps up lacks only the entries that are on their way, which are far fewer.
const LAG_ENTRIES_MAX: u64 = 1_000;
/// The smallest number of voters that keeps a majority without one of them.
pub const TOLERANT_VOTERS_MIN: usize = 3;

/// What is going to stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    /// The node's process. Its pods keep running.
    Process,
    /// The machine, with its pods.
    Machine,
}

/// What a Node says about its process.
#[derive(Clone, Debug)]
pub struct Process {
    incarnation: String,
    may_vote: bool,
    /// Whether its machine is about to be taken away.
    has_notice: bool,
    /// What it does for the state when it stops.
    pub farewell: Farewell,
}

/// What a process does for the state when it stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Farewell {
    /// Perhaps nothing: its Node looks like one of release 51897ac5.
    Unknown,
    /// It gives its vote away.
    HandsOver,
    /// It gives its vote away, and its disk takes nothing.
    CannotSave,
    /// It also writes the state to its disk.
    KeepsCopy,
}

impl Process {
    /// The node's name and its process; `None` if no Kagero process has registered the Node.
    pub fn of(node: &Node) -> Option<(String, Self)> {
        let (id, contact) = read_registration(node)?;
        let process = Self {
            incarnation: id.to_string(),
            may_vote: contact.may_vote,
            // Also past its deadline: a machine that shuts down is then stopping its pods.
            has_notice: termination_notice_of(node).is_some(),
            farewell: if condition(node, STATE_UNSAVED).is_some() {
                Farewell::CannotSave
            } else if contact.keeps_copy {
                Farewell::KeepsCopy
            } else {
                Farewell::Unknown
            },
        };
        Some((contact.name, process))
    }
}

/// All that the gate judges by.
#[derive(Clone, Debug)]
pub struct Facts {
    /// The leader's account of the members.
    pub status: ClusterStatus,
    /// All registered nodes, by name.
    pub nodes: BTreeMap<String, Process>,
    /// The budgets of the pods that would stop.
    pub budgets: Vec<Budget>,
}

/// Asks whether the cluster can spare the node `name`. A yes takes two looks, because a member that died just before the
/// question is not yet silent at the first. `look` must read linearizably, which also wakes an idle leader.
pub async fn ask<E: From<Refusal>>(
    name: &str,
    look: impl AsyncFn() -> Result<Facts, E>,
) -> Result<(), E> {
    look().await?.decide(name)?;
    sleep(CONFIRMATION_DELAY).await;
    Ok(look().await?.decide(name)?)
}

impl Facts {
    /// Whether a clean stop of the node `name` leaves the cluster its majority and its state, and breaks no budget.
    pub fn decide(&self, name: &str) -> Result<(), Refusal> {
        if !self.nodes.contains_key(name) {
            return Err(Refusal::UnknownNode(name.to_owned()));
        }
        self.check_voters(name)?;
        self.check_disks(name)?;
        match self.budgets.iter().find(|budget| budget.is_exceeded()) {
            Some(budget) => Err(Refusal::Budget(budget.clone())),
            None => Ok(()),
        }
    }

    /// Why the node `name` has not taken its place among the members, if one is due to it. A restart ends with `None`.
    pub fn awaited(&self, name: &str) -> Option<Absence> {
        let Some(process) = self.nodes.get(name) else {
            return Some(Absence::NoMember);
        };
        let members = &self.status.members;
        let places = self.status.voters_wanted + MembershipLimits::default().standbys_max;
        let has_place = members.len() < places || members.iter().any(|it| it.name == name);
        let is_due = process.may_vote && !process.has_notice && has_place;
        self.absence_of_node(name).filter(|_| is_due)
    }

    /// The members that vote.
    pub fn voters(&self) -> impl Iterator<Item = &MemberStatus> {
        let members = self.status.members.iter();
        members.filter(|member| member.role != "learner")
    }

    fn check_voters(&self, name: &str) -> Result<(), Refusal> {
        // The voters may have shrunk for this node's own notice. That must not turn a no into a yes.
        let has_notice = |it: &Process| it.may_vote && it.has_notice;
        if self.nodes.get(name).is_some_and(has_notice)
            && self.voters().count() < self.status.voters_wanted.min(TOLERANT_VOTERS_MIN)
            && self.voters().all(|voter| voter.name != name)
        {
            self.count_present(name)?;
        }
        if self.status.members.iter().all(|it| it.name != name) {
            return Ok(());
        }
        if self.voters().any(|voter| voter.role == "leaving") {
            return Err(Refusal::VotersChange);
        }
        let others = || self.voters().filter(|voter| voter.name != name);
        let staying = others().filter(|it| self.absence(it).is_none()).count();
        let total = self.voters().count();
        let is_voter = others().count() < total;
        // A standby may go only while no voter is needed in place of another.
        if staying > total / 2 + usize::from(!is_voter) {
            return Ok(());
        }
        // A dead voter without a Node is not awaited. If the leader's release leaves it its vote, the hand-over ends that.
        let registered = others().filter(|voter| self.nodes.contains_key(&voter.name));
        let away = registered.filter_map(|it| Some((it.name.clone(), self.absence(it)?)));
        let away: Vec<_> = away.collect();
        if !away.is_empty() {
            return Err(Refusal::Away(away));
        }
        if is_voter {
            self.check_needed_voter(name)?;
        }
        Ok(())
    }

    /// The member `name` must not leave the state to others of which none can save it, because a disk fails.
    fn check_disks(&self, name: &str) -> Result<(), Refusal> {
        let members = &self.status.members;
        let staying_with = |farewell: Farewell| {
            members.iter().find(|member| {
                let process = self.nodes.get(&member.name);
                member.name != name
                    && self.absence(member).is_none()
                    && process.is_some_and(|it| it.farewell == farewell)
            })
        };
        let is_needed =
            members.iter().any(|it| it.name == name) && staying_with(Farewell::KeepsCopy).is_none();
        match staying_with(Farewell::CannotSave) {
            Some(member) if is_needed => Err(Refusal::DiskFails(member.name.clone())),
            _ => Ok(()),
        }
    }

    /// How many nodes could vote, `name` included. Refuses if they are few because others are away.
    fn count_present(&self, name: &str) -> Result<usize, Refusal> {
        let (mut present, mut away) = (0, Vec::new());
        for (other, _) in self.nodes.iter().filter(|(_, it)| it.may_vote) {
            match self.absence_of_node(other) {
                None => present += 1,
                // A leader that gives up the only vote for its notice is no member afterwards.
                Some(Absence::Notice | Absence::NoMember) if other == name => present += 1,
                Some(absence) => away.push((other.clone(), absence)),
            }
        }
        if present < TOLERANT_VOTERS_MIN && !away.is_empty() {
            away.truncate(TOLERANT_VOTERS_MIN);
            return Err(Refusal::Away(away));
        }
        Ok(present)
    }

    /// The others are no majority, so the voter `name` must give them its vote, or take the state through its restart.
    fn check_needed_voter(&self, name: &str) -> Result<(), Refusal> {
        let present = self.count_present(name)?;
        if present.min(self.status.voters_wanted) >= TOLERANT_VOTERS_MIN {
            return Err(Refusal::VotersChange);
        }
        let farewell = |name: &str| self.nodes.get(name).map(|it| it.farewell);
        if present > 1 {
            let mut voters = self.voters();
            return match voters.find(|it| farewell(&it.name) == Some(Farewell::Unknown)) {
                Some(voter) => Err(Refusal::EarlierRelease(voter.name.clone())),
                None => Ok(()),
            };
        }
        match self.status.snapshots.as_deref() {
            _ if farewell(name) == Some(Farewell::KeepsCopy) => Ok(()),
            Some(snapshots) if snapshots.problem.is_empty() => Ok(()),
            _ if farewell(name) == Some(Farewell::CannotSave) => {
                Err(Refusal::DiskFails(name.to_owned()))
            }
            Some(snapshots) => Err(Refusal::SnapshotsFail(snapshots.problem.clone())),
            None => Err(Refusal::OnlyCopy),
        }
    }

    fn absence_of_node(&self, name: &str) -> Option<Absence> {
        let members = self.status.members.iter();
        let mut processes = members.filter(|it| it.name == name).peekable();
        if processes.peek().is_none() {
            return Some(Absence::NoMember);
        }
        processes.find_map(|member| self.absence(member))
    }

    /// Whether this member could have a vote that counts, now and after all announced losses.
    pub(crate) fn can_count_on(&self, member: &MemberStatus) -> bool {
        let process = self.nodes.get(&member.name);
        process.is_some_and(|it| it.may_vote) && self.absence(member).is_none()
    }

    /// Why the cluster cannot count on this member, if so.
    fn absence(&self, member: &MemberStatus) -> Option<Absence> {
        let process = self.nodes.get(&member.name);
        if process.is_some_and(|it| it.incarnation != member.incarnation) {
            Some(Absence::Restarted)
        } else if member.silent_ms >= SILENT_MS_MAX {
            Some(Absence::Silent)
        } else if member.matched == 0 || member.lag > LAG_ENTRIES_MAX {
            Some(Absence::Behind)
        } else {
            process?.has_notice.then_some(Absence::Notice)
        }
    }
}
