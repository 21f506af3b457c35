//! Recovery after the loss of a majority: whether it may begin, which members survive, and which log wins.
//!
//! These are pure functions. The coordinator (`src/node/epochs/recovery.rs`) asks every node that it knows for a report.
//! [`plan_recovery`] makes a plan from the reports, and an operator confirms the plan. Silence never proves that a peer
//! is dead; only [`Evidence`] does.
//!
//! **The protocol.** An *epoch* is the life of a cluster between two recoveries. A recovery ends epoch g and starts a
//! later epoch p. The *winner* is the survivor with the most complete log.
//!
//! Every survivor of g *promises* (p, winner): it agrees that only this winner may start p. From then on the survivor
//! takes no part in g: it does not vote, append or answer. It also makes no further promise for p or for an earlier
//! epoch. When all survivors have promised, the winner starts p. The winner is the only voter, and its whole log is the
//! initial state.
//!
//! The survivors are the members that are not proven dead. There can be one more survivor: a peer that is no longer in
//! the newest configuration, such as a leader that committed its own removal. The removed peer counts as a survivor if
//! at least one member survives, and the removed peer's log is more complete than every surviving member's log.
//!
//! **Why an epoch has only one winner.** Assume that two peers, W and V, both start p. Before W started p, every
//! member in W's plan that was not proven dead had promised (p, W), including W itself. There are two cases:
//! - V is a member of the newest configuration in W's plan. V was not dead, because V started p. So V had promised
//!   (p, W) as well as (p, V). But a peer promises an epoch to one winner only. (For a newer configuration that W's
//!   plan does not know, see "Why epoch g is over".)
//! - That configuration removed V. Then V's plan included a surviving member, and this member promised (p, V). That member cannot
//!   also have promised (p, W), even if the member was W itself.
//!
//! A delayed earlier attempt does no harm either. A plan's epoch is higher than all epochs that the plan's survivors
//! have promised or belong to. Suppose that the winner of p is asked to promise p + 1. If the winner has not started p
//! yet, it promises, and never starts p. If the winner has started p, it refuses. So an aborted attempt needs no repair:
//! the next attempt uses a higher epoch, and may choose a better log.
//!
//! **Why epoch g is over.** To commit an entry in g, a leader needs a quorum of some configuration. If the winner's log
//! has that configuration, all members of the configuration have promised or are dead, so there is no quorum. Otherwise
//! the configuration is newer than the winner's log. This means that peers who are now proven dead created the
//! configuration, and that the cluster continued without the survivors. There is only one protection against that case:
//! the coordinator asks every node that it can reach, and gives up if any node has a leader of this cluster.
//!
//! These guarantees depend on correct evidence. If an operator declares living peers dead, the cluster may split into
//! two halves that both continue. Once the halves reach each other again, no node follows the lower epoch.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::node::Raft;
use super::types::{ClusterId, Configuration, Entry, Index, PeerId, Term};

/// Where a peer's log ends. The log with the greatest `Position` wins. Epochs are compared first, then terms and
/// indexes as in an election (dissertation 3.6.1).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Position {
    /// The epoch in which the log was written.
    pub epoch: u64,
    /// The last entry's term.
    pub term: Term,
    /// The last index; 0 for a peer without any state.
    pub index: Index,
}

impl Position {
    /// Whether there is a log. A peer that has joined a later epoch has a high position before it has any state.
    pub fn has_state(self) -> bool {
        self.index > 0
    }
}

/// Identifies a process in terms that an operator knows: node name, machine and address.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProcessInfo {
    /// The name of its node.
    pub name: String,
    /// The id of its machine, which stays the same when the process restarts.
    pub machine: String,
    /// The address where it listens.
    pub address: String,
}

/// A peer's own summary of its Raft state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RaftSummary {
    /// The newest cluster and epoch that it belongs to.
    pub cluster: ClusterId,
    /// The highest epoch that it has promised; its own epoch if it never promised one.
    pub promised: u64,
    /// Whether the peer has promised a later epoch, and so takes no more part in its current epoch.
    pub frozen: bool,
    /// Whether it follows a leader, or leads.
    pub hears_leader: bool,
    /// Its term.
    pub term: Term,
    /// Where its log ends.
    pub position: Position,
    /// The highest index it knows to be committed.
    pub commit: Index,
    /// The newest configuration in its log.
    pub configuration: Configuration,
}

impl RaftSummary {
    /// The claim of the peer `id`, whose summary this is, to win a recovery. The greatest claim wins.
    ///
    /// The most complete log has every committed entry that any other log has, because elections compare logs in the same
    /// way. So its configuration is the newest committed one, or a later one. Among equal logs a voter wins, then a
    /// learner, and then the highest id.
    pub fn rank(&self, id: PeerId) -> impl Ord + use<> {
        (
            self.position.has_state(),
            self.position,
            self.configuration.is_voter(id),
            self.configuration.is_member(id),
            id,
        )
    }
}

/// Whether these peers will elect a leader by themselves. `newest` is the configuration of the most complete log.
///
/// A majority of that configuration is not enough. If only a learner has it, the voters still go by an earlier one.
/// A summary does not show whether a demoted voter may still campaign, so it counts as no candidate: a recovery that an
/// election could have spared is safe.
pub fn can_elect(newest: &Configuration, peers: &[(PeerId, &RaftSummary)]) -> bool {
    let can_win = |(candidate, own): &(PeerId, &RaftSummary)| {
        let grants = |id| {
            peers.iter().any(|(voter, summary)| {
                *voter == id
                    && !summary.frozen
                    && summary.cluster.epoch == own.position.epoch
                    && summary.position <= own.position
            })
        };
        grants(*candidate)
            && own.configuration.is_voter(*candidate)
            && own.configuration.is_quorum(grants)
    };
    let can_vote = |id| peers.iter().any(|it| it.0 == id && !it.1.frozen);
    newest.is_quorum(can_vote) && peers.iter().any(can_win)
}

/// A node's answer to the recovery coordinator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecoveryReport {
    /// The id of the peer that answered.
    pub id: PeerId,
    /// The process that answered.
    pub process: ProcessInfo,
    /// How to reach the peer, in the form of `Configuration::contacts`. The report carries the contact because the
    /// newest configuration may have removed the peer: see [`RecoveryPlan::members`].
    #[serde(default)]
    pub contact: Bytes,
    /// Whether it is coordinating a recovery itself.
    #[serde(rename = "recovers")]
    pub is_coordinating: bool,
    /// Its Raft state, if it has any.
    pub summary: Option<RaftSummary>,
}

/// Why it is certain that a member is dead and will never answer again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Evidence {
    /// A new process with the same name answers on the same machine, at the same address.
    Superseded {
        /// The id of the new process.
        by: PeerId,
    },
    /// The cloud reports that the member's machine has stopped since the member started.
    Cloud,
    /// An operator has declared the member dead.
    Operator,
}

impl fmt::Display for Evidence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Superseded { by } => write!(f, "superseded by incarnation {by}"),
            Self::Cloud => write!(f, "the cloud's word"),
            Self::Operator => write!(f, "the operator's word"),
        }
    }
}

/// Whether a member survived.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberState {
    /// It answered.
    Survives(RaftSummary),
    /// It is proven dead.
    Dead(Evidence),
}

/// A member of the cluster that is being recovered. The plan must know for every member whether it survived.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberReport {
    /// The process.
    pub process: ProcessInfo,
    /// How to reach it; empty if it is dead.
    pub contact: Bytes,
    /// True for a voter, false for a learner.
    pub is_voter: bool,
    /// Whether it survived.
    pub state: MemberState,
}

/// The plan of a recovery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecoveryPlan {
    /// The cluster, with the epoch that ends.
    pub from: ClusterId,
    /// The new epoch.
    pub epoch: u64,
    /// The peer whose log wins.
    pub winner: PeerId,
    /// Where the winner's log ends.
    pub position: Position,
    /// The highest term that any peer reported. The terms of the new epoch are higher.
    pub term: Term,
    /// Every member of the newest configuration. If that configuration removed the winner, the winner is listed too.
    /// A removed peer can win if its log is more complete than the log of every surviving member.
    pub members: BTreeMap<PeerId, MemberReport>,
}

impl RecoveryPlan {
    /// The survivors, ordered by id.
    pub fn survivors(&self) -> impl Iterator<Item = (PeerId, &MemberReport, &RaftSummary)> {
        self.members
            .iter()
            .filter_map(|(id, member)| match &member.state {
                MemberState::Survives(summary) => Some((*id, member, summary)),
                MemberState::Dead(_) => None,
            })
    }

    /// A text that identifies this plan, so that the operator can confirm exactly this plan. A different plan has a
    /// different token.
    pub fn token(&self) -> String {
        let Position { term, index, .. } = self.position;
        let mut token = format!("{}-{}-{term}-{index}", self.epoch, self.winner);
        for (id, member) in &self.members {
            let state = match member.state {
                MemberState::Survives(_) => '+',
                MemberState::Dead(_) => '-',
            };
            token.push(state);
            token.push_str(&id.to_string());
        }
        token
    }
}

/// Why a recovery is not possible. Nothing was changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecoveryRefused {
    /// The node that was asked has no replica to recover from.
    #[error("this node holds no replica of a cluster; ask a node that survived")]
    NoReplica,
    /// A node has a leader.
    #[error(
        "nothing to recover: {name} hears a leader of epoch {epoch}. If that leader has just died, try \
         again in a few seconds"
    )]
    LeaderAlive {
        /// The node's name.
        name: String,
        /// The leader's epoch.
        epoch: u64,
    },
    /// A quorum of the voters answers.
    #[error(
        "nothing to recover: {answering} of {voters} voters answer. That is a majority, so they elect a leader by \
         themselves"
    )]
    MajorityLives {
        /// Voters that answer and may still vote.
        answering: usize,
        /// All voters.
        voters: usize,
    },
    /// Another recovery is in progress.
    #[error("{name} is already coordinating a recovery; wait until it succeeds or fails")]
    AlreadyInProgress {
        /// The node that coordinates it.
        name: String,
    },
    /// A member that was declared dead answers.
    #[error("{name} was said to be dead, but it answers; leave it out of --dead")]
    DeclaredDeadButAnswers {
        /// Its name.
        name: String,
    },
    /// No member has this name.
    #[error("no member is called {name}")]
    UnknownName {
        /// The name.
        name: String,
    },
    /// Some members neither answer nor are proven dead.
    #[error(
        "{} {} not proven dead. To declare machines gone for good, add --dead {}. Start the \
         others again: a new process proves that the old one is dead",
        .members.iter().map(|(name, role)| format!("{name} ({role})")).collect::<Vec<_>>().join(", "),
        if .members.len() == 1 { "does not answer and is" } else { "do not answer and are" },
        .members.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>().join(",")
    )]
    Silent {
        /// Their names, each with its role.
        members: Vec<(String, &'static str)>,
    },
    /// The node that was asked is not in the newest configuration.
    #[error("{name} is not a member of the newest configuration; ask a node that is")]
    NotMember {
        /// Its name.
        name: String,
    },
    /// No survivor has any state.
    #[error("no survivor has any state; there is nothing to recover from")]
    NoState,
}

/// Makes a plan from the nodes' reports.
///
/// - `own_id` is the peer that coordinates the recovery.
/// - `reports` has the reports, keyed by the queried address.
/// - `processes` identifies the process of every member that appears in the reports.
/// - `gone_in_cloud` has the members that the cloud reports as gone.
/// - `declared_dead` has the names that the operator declared dead.
pub fn plan_recovery(
    own_id: PeerId,
    reports: &BTreeMap<String, RecoveryReport>,
    processes: &BTreeMap<PeerId, ProcessInfo>,
    gone_in_cloud: &BTreeSet<PeerId>,
    declared_dead: &BTreeSet<String>,
) -> Result<RecoveryPlan, RecoveryRefused> {
    let mut own_reports = reports.values().filter(|report| report.id == own_id);
    let own_summary = own_reports.find_map(|report| report.summary.as_ref());
    let cluster = own_summary.ok_or(RecoveryRefused::NoReplica)?.cluster.id;
    let planner = Planner {
        own_id,
        reports,
        processes,
        gone_in_cloud,
        declared_dead,
        summaries: reports
            .values()
            .filter_map(|report| Some((report, report.summary.as_ref()?)))
            .filter(|(_, summary)| summary.cluster.id == cluster)
            .collect(),
    };
    planner.ensure_no_leader_or_recovery()?;
    planner.plan()
}

/// The inputs of [`plan_recovery`].
struct Planner<'a> {
    own_id: PeerId,
    reports: &'a BTreeMap<String, RecoveryReport>,
    processes: &'a BTreeMap<PeerId, ProcessInfo>,
    gone_in_cloud: &'a BTreeSet<PeerId>,
    declared_dead: &'a BTreeSet<String>,
    /// Summaries of peers of this cluster.
    summaries: Vec<(&'a RecoveryReport, &'a RaftSummary)>,
}

impl Planner<'_> {
    /// Checks that there is no leader and no other recovery.
    fn ensure_no_leader_or_recovery(&self) -> Result<(), RecoveryRefused> {
        for (report, summary) in &self.summaries {
            let name = report.process.name.clone();
            if summary.hears_leader {
                let epoch = summary.cluster.epoch;
                return Err(RecoveryRefused::LeaderAlive { name, epoch });
            }
            if report.is_coordinating {
                return Err(RecoveryRefused::AlreadyInProgress { name });
            }
        }
        Ok(())
    }

    fn plan(&self) -> Result<RecoveryPlan, RecoveryRefused> {
        let logs = self.summaries.iter().filter(|it| it.1.position.has_state());
        let most_complete = logs.max_by_key(|(report, summary)| summary.rank(report.id));
        let (winner, best_summary) = most_complete.ok_or(RecoveryRefused::NoState)?;
        let configuration = &best_summary.configuration;
        self.ensure_majority_is_lost(configuration)?;
        self.check_declared_dead(configuration)?;
        let mut members = self.members(configuration)?;
        // If the winner is a removed peer, add that peer, but only if some member survives. The member promises the epoch
        // to one winner only, which keeps two removed peers from both starting it.
        let survives = |member: &MemberReport| matches!(member.state, MemberState::Survives(_));
        if members.values().any(survives) {
            let is_voter = false;
            members
                .entry(winner.id)
                .or_insert_with(|| surviving_member(winner, best_summary, is_voter));
        }
        if !members.contains_key(&self.own_id) {
            let name = self.name(self.own_id);
            return Err(RecoveryRefused::NotMember { name });
        }
        let summaries = || self.summaries.iter().map(|(_, summary)| *summary);
        let used_epochs = summaries().map(|summary| summary.promised.max(summary.cluster.epoch));
        Ok(RecoveryPlan {
            from: ClusterId {
                id: best_summary.cluster.id,
                epoch: best_summary.position.epoch,
            },
            epoch: used_epochs.max().unwrap_or_default().saturating_add(1),
            winner: winner.id,
            position: best_summary.position,
            term: summaries()
                .map(|summary| summary.term)
                .max()
                .unwrap_or_default(),
            members,
        })
    }

    fn summary(&self, id: PeerId) -> Option<&RaftSummary> {
        let mut found = self.summaries.iter().filter(|(report, _)| report.id == id);
        found.next().map(|(_, summary)| *summary)
    }

    /// The name of a peer's node, or the peer's id if the name is unknown.
    fn name(&self, id: PeerId) -> String {
        let process = self.processes.get(&id);
        process.map_or_else(|| id.to_string(), |process| process.name.clone())
    }

    /// Fails if the peers that answer [`can_elect`] a leader.
    fn ensure_majority_is_lost(
        &self,
        configuration: &Configuration,
    ) -> Result<(), RecoveryRefused> {
        let peers = Vec::from_iter(self.summaries.iter().map(|it| (it.0.id, it.1)));
        if !can_elect(configuration, &peers) {
            return Ok(());
        }
        let can_vote = |id| self.summary(id).is_some_and(|summary| !summary.frozen);
        let voters = || configuration.voters.union(&configuration.outgoing);
        Err(RecoveryRefused::MajorityLives {
            answering: voters().filter(|id| can_vote(**id)).count(),
            voters: voters().count(),
        })
    }

    /// Checks that every name that the operator declared dead belongs to a member, and that no such member answers.
    fn check_declared_dead(&self, configuration: &Configuration) -> Result<(), RecoveryRefused> {
        for name in self.declared_dead {
            let has_name = |id: &PeerId| self.name(*id) == *name;
            let members: Vec<PeerId> = configuration.members().filter(has_name).collect();
            let name = name.clone();
            if members.is_empty() {
                return Err(RecoveryRefused::UnknownName { name });
            }
            if members.iter().any(|id| self.summary(*id).is_some()) {
                return Err(RecoveryRefused::DeclaredDeadButAnswers { name });
            }
        }
        Ok(())
    }

    /// All members and whether they survived. Fails if a member neither answers nor is proven dead.
    fn members(
        &self,
        configuration: &Configuration,
    ) -> Result<BTreeMap<PeerId, MemberReport>, RecoveryRefused> {
        let (mut members, mut silent_members) = (BTreeMap::new(), Vec::new());
        for id in configuration.members() {
            let is_voter = configuration.is_voter(id);
            if let Some((report, summary)) =
                self.summaries.iter().find(|(report, _)| report.id == id)
            {
                members.insert(id, surviving_member(report, summary, is_voter));
                continue;
            }
            match self.evidence_of_death(id).map(MemberState::Dead) {
                Some(state) => {
                    let process = self.processes.get(&id).cloned();
                    let process = process.unwrap_or_else(|| ProcessInfo {
                        name: self.name(id),
                        ..ProcessInfo::default()
                    });
                    let member = MemberReport {
                        process,
                        contact: Bytes::new(),
                        is_voter,
                        state,
                    };
                    members.insert(id, member);
                }
                None => {
                    silent_members
                        .push((self.name(id), if is_voter { "voter" } else { "standby" }));
                }
            }
        }
        silent_members.sort();
        silent_members.dedup();
        if silent_members.is_empty() {
            Ok(members)
        } else {
            Err(RecoveryRefused::Silent {
                members: silent_members,
            })
        }
    }

    /// Looks for evidence that a silent member is dead.
    fn evidence_of_death(&self, id: PeerId) -> Option<Evidence> {
        // Cloned machines share a machine id, and a name may be used twice by mistake. So a new process counts as the
        // member's replacement only if name, machine and address are all the same.
        let successor = self.processes.get(&id).and_then(|process| {
            let report = self.reports.get(&process.address)?;
            (report.id != id && report.process == *process).then_some(report)
        });
        if let Some(report) = successor {
            return Some(Evidence::Superseded { by: report.id });
        }
        if self.gone_in_cloud.contains(&id) {
            return Some(Evidence::Cloud);
        }
        // If the member's name is unknown, the operator gives its peer id instead, which `self.name` then returns.
        let is_declared_dead = self.declared_dead.contains(&self.name(id));
        is_declared_dead.then_some(Evidence::Operator)
    }
}

fn surviving_member(
    report: &RecoveryReport,
    summary: &RaftSummary,
    is_voter: bool,
) -> MemberReport {
    MemberReport {
        process: report.process.clone(),
        contact: report.contact.clone(),
        is_voter,
        state: MemberState::Survives(summary.clone()),
    }
}

impl Raft {
    /// Term and index of the last log entry.
    pub fn log_end(&self) -> (Term, Index) {
        (self.log.last_term(), self.log.last())
    }

    /// The entries that are not known to be committed. The winner of a recovery applies them too, because its whole log
    /// becomes the new epoch's initial state.
    pub fn uncommitted(&self) -> Vec<Entry> {
        let tail = self.log.commit() + 1..=self.log.last();
        tail.filter_map(|index| self.log.get(index).cloned())
            .collect()
    }
}

#[cfg(test)]
mod tests;
