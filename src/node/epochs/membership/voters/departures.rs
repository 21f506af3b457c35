//! Settles the votes of machines that have a termination notice, so that no announced loss stops the cluster.
//!
//! Standbys take such votes where they can (`plan_membership`). If the voters that stay are still no majority, the
//! configuration shrinks to them. That is an ordinary joint change, and a drop below three voters syncs the state first.
//! Those that lose their vote go on as standbys, so the cluster can be recovered from them while they last.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use kagero_protocol::departure::voters_that_stay;
use kagero_raft::{Change, MemberCandidate, MembershipLimits, PeerId, Status, plan_membership};
use kagero_resource::cache::nodes::TerminationNotice;
use tokio::time::Instant;

/// A cloud often takes several machines at once, and each node asks for its notice once a second. So the voters shrink
/// only when the newest notice of a voter is this old, or a quarter of it has passed.
const GATHERING_TIME: Duration = Duration::from_millis(1_500);
/// Fewer voters survive fewer accidents, so they shrink no earlier than this before a deadline. No cloud's eviction is
/// announced earlier.
const LEAD_TIME: Duration = Duration::from_secs(120);
/// A machine that still answers this long after its deadline may stay for any time.
const OVERDUE: SignedDuration = SignedDuration::from_secs(10);
/// Machines whose deadlines are this close leave together.
const TOGETHER: SignedDuration = SignedDuration::from_secs(5);

type Candidates = BTreeMap<PeerId, MemberCandidate>;

/// The time, by both clocks.
#[derive(Clone, Copy, Debug)]
pub(super) struct Now {
    pub(super) monotonic: Instant,
    /// Without it, each deadline counts as near, and none as overdue.
    pub(super) wall: Option<Timestamp>,
}

/// What the leader remembers of departures. It does no I/O, and reads no clock.
#[derive(Debug, Default)]
pub(super) struct Departures {
    /// When this leader first saw each notice.
    seen_at: BTreeMap<PeerId, Instant>,
    /// The processes that have lost their vote to a shrinking. Each gets it back if it stays after all.
    owed: BTreeSet<PeerId>,
}

impl Departures {
    /// The next change of the membership, for any reason. `notices` has those that are in force.
    pub(super) fn plan(
        &mut self,
        status: &Status,
        candidates: &Candidates,
        notices: &BTreeMap<PeerId, &TerminationNotice>,
        voters_wanted: usize,
        now: Now,
    ) -> Option<Change> {
        self.seen_at.retain(|id, _| notices.contains_key(id));
        for id in notices.keys() {
            self.seen_at.entry(*id).or_insert(now.monotonic);
        }
        let configuration = &status.configuration;
        if configuration.is_joint() {
            return None;
        }
        let has_room = configuration.voters.len() < voters_wanted;
        self.owed
            .retain(|id| has_room && candidates.contains_key(id) && !configuration.is_voter(*id));
        let near = notices
            .iter()
            .filter(|(id, it)| self.is_near(**id, it, now));
        let near = near.map(|(id, _)| *id).collect();
        let members = Members::new(status, candidates, near).with_last_staying(notices, now);
        let usual = plan_membership(status, &members.candidates, voters_wanted, &members.limits);
        if matches!(usual, Some(Change::SetVoters(_))) {
            return usual;
        }
        let is_gathering = notices.iter().any(|(id, notice)| {
            let gathered_at = self.seen_at[id] + GATHERING_TIME.min(period_of(notice) / 4);
            configuration.is_voter(*id) && now.monotonic < gathered_at
        });
        let voters = if let Some(staying) = voters_that_stay(configuration, |id| members.stays(id))
        {
            (!is_gathering).then_some(staying)
        } else {
            let returning = self.owed.iter().find(|id| members.stays(**id));
            returning.map(|id| &configuration.voters | &BTreeSet::from([*id]))
        };
        let Some(voters) = voters.filter(|voters| members.can_change_to(voters)) else {
            return usual.or_else(|| {
                let mut outside = self.owed.iter().filter(|id| !configuration.is_member(**id));
                let id = outside.find(|id| members.lives(**id))?;
                Some(Change::AddLearner(*id, candidates[id].contact.clone()))
            });
        };
        self.owed.extend(configuration.voters.difference(&voters));
        Some(Change::SetVoters(voters))
    }

    /// Whether the deadline is within [`LEAD_TIME`] by either clock. The wall clock may be wrong, and the notice may be
    /// older than this leadership.
    fn is_near(&self, id: PeerId, notice: &TerminationNotice, now: Now) -> bool {
        let waited = now.monotonic - self.seen_at[&id];
        period_of(notice) <= LEAD_TIME + waited
            || now.wall.is_none_or(|wall| {
                let left = Duration::try_from(notice.deadline.duration_since(wall));
                left.unwrap_or_default() <= LEAD_TIME
            })
    }
}

fn period_of(notice: &TerminationNotice) -> Duration {
    Duration::try_from(notice.deadline.duration_since(notice.since)).unwrap_or_default()
}

/// The members, as far as departures concern them.
struct Members<'a> {
    status: &'a Status,
    candidates: Candidates,
    /// Those whose deadline is near.
    leaving: BTreeSet<PeerId>,
    limits: MembershipLimits,
}

impl<'a> Members<'a> {
    fn new(status: &'a Status, candidates: &Candidates, leaving: BTreeSet<PeerId>) -> Self {
        Self {
            status,
            candidates: candidates.clone(),
            leaving,
            limits: MembershipLimits::default(),
        }
    }

    /// If no member stays, those that leave last count as staying. The cluster then lasts as long as any machine, which
    /// may be until another returns. And machines that leave together all vote, so that any majority of them can restore it.
    fn with_last_staying(
        mut self,
        notices: &BTreeMap<PeerId, &TerminationNotice>,
        now: Now,
    ) -> Self {
        if self.status.configuration.members().any(|id| self.stays(id)) {
            return self;
        }
        let end_of = |notice: &TerminationNotice| match now.wall {
            Some(wall) if wall.duration_since(notice.deadline) > OVERDUE => Timestamp::MAX,
            _ => notice.deadline,
        };
        let living = notices.iter().filter(|(id, _)| self.lives(**id));
        let living: Vec<_> = living.map(|(id, notice)| (id, end_of(notice))).collect();
        let last = living.iter().map(|(_, end)| *end).max();
        for (id, end) in living {
            if last.is_some_and(|last| last.duration_since(end) <= TOGETHER)
                && let Some(candidate) = self.candidates.get_mut(id)
            {
                candidate.has_notice = false;
                self.leaving.remove(id);
            }
        }
        self
    }

    /// Whether the process may vote and is not missed. Under a notice there is no time to wait long for a silent member.
    fn lives(&self, id: PeerId) -> bool {
        self.candidates.get(&id).is_some_and(|candidate| {
            let answers = match self.status.progress.get(&id) {
                Some(progress) => progress.silent < self.limits.notice_silent_max,
                None => candidate.silent <= self.limits.candidate_silent_max,
            };
            candidate.may_vote && !candidate.proven_dead && answers
        })
    }

    /// Whether it is a member that can vote now, and after the losses that are near.
    fn stays(&self, id: PeerId) -> bool {
        let progress = self.status.progress.get(&id);
        let can_vote = self.status.configuration.is_voter(id)
            || progress.is_some_and(|progress| progress.caught_up);
        can_vote && self.lives(id) && !self.leaving.contains(&id)
    }

    /// Whether the change would be committed: all new voters, and a majority of the present ones, have just answered.
    fn can_change_to(&self, voters: &BTreeSet<PeerId>) -> bool {
        let answers = |id: PeerId| {
            // A new leader counts silence from its election, so a member must also have taken an entry from it.
            id == self.status.id
                || self.status.progress.get(&id).is_some_and(|it| {
                    it.matched > 0 && !it.gone && it.silent <= self.limits.swap_silent_max
                })
        };
        voters.iter().all(|id| answers(*id)) && self.status.configuration.is_quorum(answers)
    }
}
