//! Decides whether a cluster that has lost its majority can go on without an operator, because nothing is unknown. This
//! file does no I/O.
//!
//! A *successor* is a new process in the place of a voter; it proves that voter dead. A *witness* has all that a voter has
//! acknowledged: the voter itself, or a successor with its whole journal. If the witnesses meet every quorum, each committed
//! entry is known, and no unknown configuration can have begun. `src/docs/safety.md` has the argument.

use std::collections::BTreeMap;

use kagero_protocol::gate::TOLERANT_VOTERS_MIN;
use kagero_protocol::standing::{Backing, ListedNode, Members, Memory};
use kagero_raft::{
    MemberReport, MemberState, PeerId, Position, RaftSummary, RecoveryPlan, RecoveryReport,
    can_elect,
};

use crate::death::{describe_lookalike, proof_of_death};

/// What a process that may vote says about itself.
#[derive(Clone, Debug)]
pub struct Testimony {
    /// The process.
    pub id: PeerId,
    /// Its node.
    pub node: ListedNode,
    /// Its part in the cluster; `None` if it is in no cluster.
    pub summary: Option<RaftSummary>,
    /// What its machine has kept of this cluster, while the process has no replica.
    pub memory: Option<Memory>,
    /// It is about to end, or to begin an epoch.
    pub is_busy: bool,
}

/// How the cluster goes on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// By a recovery. Each process that [`Testimony::can_back`] must first back its winner.
    Recover {
        /// The survivor that carries it out.
        coordinator: PeerId,
        /// Where the winner's log ends.
        position: Position,
        /// Whether the log has every acknowledged write for certain. If not, it has all that the voters' disks have.
        is_lossless: bool,
    },
    /// A successor has more than the survivors. They stop cleanly and start again, and the newest state is restored.
    Restart,
}

/// Why the cluster does not go on by itself yet.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    /// Nothing is to be done here.
    #[error("an election, a stop or a restore is under way")]
    Settling,
    /// This node must answer.
    #[error("{0} does not answer. Start it; if it is gone for good, run `kagero recover`")]
    Silent(String),
    /// The same, and a process that looks like it answers.
    #[error("{0} does not answer. Start it; if it is gone for good, run `kagero recover`. {1}")]
    Lookalike(String, String),
    /// The witnesses do not meet every quorum.
    #[error(
        "a majority of the voters has lost its memory, and may have acknowledged writes that no node has. To go on without \
         those, run `kagero recover`"
    )]
    Forgotten,
}

impl Testimony {
    /// Whether the process could take part in a restore, and so must know of an epoch that begins.
    pub fn can_back(&self) -> bool {
        self.summary.is_none() && self.memory.is_some()
    }

    fn is_in_place_of(&self, node: &ListedNode) -> bool {
        proof_of_death(node, &self.node, None).is_some()
    }

    /// Its log, if that names it. Such a log also has what the machine's earlier processes have helped to commit.
    fn replica(&self) -> Option<&RaftSummary> {
        let summary = self.summary.as_ref();
        summary.filter(|summary| summary.configuration.is_member(self.id))
    }

    fn members(&self) -> Option<&Members> {
        self.memory.as_ref()?.remembered.members.as_ref()
    }

    fn backing(&self) -> Option<&Backing> {
        self.memory.as_ref()?.remembered.backing.as_ref()
    }

    /// Where its newest state ends, and whether it is a witness.
    fn state(&self) -> Option<(Position, bool)> {
        if let Some(summary) = self.replica() {
            return Some((summary.position, true));
        }
        let (copy, recorded) = (self.memory.as_ref()?.copy?, self.members()?.position);
        Some((
            copy.position.max(recorded),
            copy.is_final && copy.position >= recorded,
        ))
    }
}

/// What the answers allow.
pub fn decide(answers: &[Testimony]) -> Result<Verdict, Obstacle> {
    let summaries = || {
        answers
            .iter()
            .filter_map(|answer| Some((answer, answer.summary.as_ref()?)))
    };
    let rank = |(answer, summary): &(&Testimony, &RaftSummary)| summary.rank(answer.id);
    let (winner, best) = summaries().max_by_key(rank).ok_or(Obstacle::Settling)?;
    let peers = Vec::from_iter(summaries().map(|(answer, summary)| (answer.id, summary)));
    if can_elect(&best.configuration, &peers)
        || summaries().any(|(_, summary)| summary.hears_leader)
        || answers.iter().any(|answer| answer.is_busy)
    {
        return Err(Obstacle::Settling);
    }
    if !best.position.has_state() {
        // The survivors have dropped their logs for an epoch whose leader was lost before it sent them its state.
        let has_copy = |answer: &Testimony| answer.can_back() && answer.state().is_some();
        let can_restore = answers.iter().any(has_copy);
        return can_restore
            .then_some(Verdict::Restart)
            .ok_or(Obstacle::Settling);
    }
    let known = Members::of(&best.configuration, best.position);
    let remembered = answers
        .iter()
        .filter_map(Testimony::members)
        .max_by_key(|members| members.position);
    let newest = remembered
        .filter(|members| members.position > best.position)
        .unwrap_or(&known);
    ensure_no_hidden_epoch(answers, newest)?;

    let members = summaries().filter(|(answer, _)| {
        answer.replica().is_some() && best.configuration.is_member(answer.id)
    });
    let is_told = |voter: &ListedNode| {
        let mut told = answers
            .iter()
            .filter(|answer| answer.can_back() || answer.id == winner.id);
        told.any(|answer| answer.is_in_place_of(voter))
    };
    let epochs = answers
        .iter()
        .filter_map(Testimony::state)
        .map(|(position, _)| position.epoch);
    if let Ok((needed, is_lossless)) = needed_position(answers, &known, Testimony::state)
        && needed <= best.position
        && epochs.fold(newest.position.epoch, u64::max) == best.position.epoch
        && known.meets_every_quorum(is_told)
        && let Some((coordinator, _)) = members.max_by_key(rank)
    {
        // A later epoch may have run on a disk that is lost.
        let may_miss_epoch = summaries().any(|it| it.1.cluster.epoch > best.position.epoch)
            || was_attempted(answers, best.position.epoch)
                && answers
                    .iter()
                    .any(|it| it.can_back() && it.state().is_none());
        return Ok(Verdict::Recover {
            coordinator: coordinator.id,
            position: best.position,
            is_lossless: is_lossless && !may_miss_epoch,
        });
    }
    // A process that is in the cluster without a replica takes no part in a restore.
    let restorable = |answer: &Testimony| {
        answer
            .state()
            .filter(|_| answer.can_back() || answer.replica().is_some())
    };
    needed_position(answers, newest, restorable).map(|_| Verdict::Restart)
}

/// Makes `plan` end all earlier attempts. It gets an epoch that no other process was given. And former members must promise
/// too, because one of them may be about to begin an epoch.
pub fn supersede_attempts(
    plan: &mut RecoveryPlan,
    answers: &[Testimony],
    reports: &BTreeMap<String, RecoveryReport>,
) {
    if !was_attempted(answers, plan.from.epoch) {
        return;
    }
    for backing in answers.iter().filter_map(Testimony::backing) {
        let is_taken = backing.founder != plan.winner;
        plan.epoch = plan
            .epoch
            .max(backing.epoch.saturating_add(is_taken.into()));
    }
    for answer in answers {
        if let Some(summary) = &answer.summary
            && summary.position.has_state()
            && let Some(report) = reports
                .values()
                .find(|it| it.id == answer.id && it.process.name == answer.node.name)
        {
            plan.members
                .entry(answer.id)
                .or_insert_with(|| MemberReport {
                    process: report.process.clone(),
                    contact: report.contact.clone(),
                    is_voter: false,
                    state: MemberState::Survives(summary.clone()),
                });
        }
    }
}

/// Whether an attempt at an epoch after `epoch` has left a trace.
fn was_attempted(answers: &[Testimony], epoch: u64) -> bool {
    let backed = answers.iter().filter_map(|it| Some(it.backing()?.epoch));
    let summaries = answers.iter().filter_map(|it| it.summary.as_ref());
    let promised = summaries.map(|it| it.promised.max(it.cluster.epoch));
    backed.chain(promised).any(|attempted| attempted > epoch)
}

/// Fails if an epoch after that of `members` may run on a silent node.
fn ensure_no_hidden_epoch(answers: &[Testimony], members: &Members) -> Result<(), Obstacle> {
    let mut explained = members.position.epoch;
    let backings = answers.iter().filter_map(Testimony::backing);
    for backing in backings.filter(|backing| backing.epoch > members.position.epoch) {
        answer_of(answers, &backing.node)?;
        explained = explained.max(backing.epoch);
    }
    let mut summaries = answers.iter().filter_map(|answer| answer.summary.as_ref());
    if summaries.any(|summary| summary.promised.max(summary.cluster.epoch) > explained) {
        members
            .all()
            .try_for_each(|member| answer_of(answers, member).map(drop))?;
    }
    Ok(())
}

fn answer_of<'a>(answers: &'a [Testimony], node: &ListedNode) -> Result<&'a Testimony, Obstacle> {
    let answer = answers.iter().find(|answer| answer.is_in_place_of(node));
    answer.ok_or_else(|| {
        let mut others = answers.iter();
        match others.find_map(|other| describe_lookalike(node, &other.node)) {
            Some(lookalike) => Obstacle::Lookalike(node.name.clone(), lookalike),
            None => Obstacle::Silent(node.name.clone()),
        }
    })
}

/// The position from which on a log has all that `members` have committed and kept, and whether they have kept all.
fn needed_position(
    answers: &[Testimony],
    members: &Members,
    state_of: impl Fn(&Testimony) -> Option<(Position, bool)>,
) -> Result<(Position, bool), Obstacle> {
    let (mut needed, mut is_lossless) = (Position::default(), true);
    for voters in members.voter_sets() {
        let mut states = Vec::new();
        for voter in voters {
            states.extend(state_of(answer_of(answers, voter)?));
        }
        states.sort();
        let mut witnesses = states.iter().filter(|(_, is_witness)| *is_witness);
        // Half of the voters meet every majority.
        let witness = witnesses.nth(voters.len().div_ceil(2) - 1);
        // So few voters sync their writes, and all of them were off: their disks have what is left.
        let has_all_disks = voters.len() < TOLERANT_VOTERS_MIN && states.len() == voters.len();
        let newest_disk = states.last().filter(|_| has_all_disks);
        let (position, _) = witness.or(newest_disk).ok_or(Obstacle::Forgotten)?;
        needed = needed.max(*position);
        is_lossless &= witness.is_some();
    }
    Ok((needed, is_lossless))
}
