//! Raft in few steps: an election is one, and a follower takes the leader's whole log in one. A leader proposes only when its
//! log is committed. It may choose any voters but those with a successor, which covers growth, a hand-over and a successor's promotion.

use crate::log::{End, Id, Log, Processes};
use crate::machine::{Machine, Peer};
use crate::rules::Rules;
use crate::world::World;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RaftStep {
    ElectedBy(Processes),
    SendTo(Id),
    Write,
    /// They enter the epoch, and become standbys.
    Admit(Processes),
    ChangeVoters(Processes),
    FinishChange,
}

impl World {
    /// Those who would vote for `candidate`, or take its log.
    fn supporters(&self, candidate: &Peer) -> Processes {
        self.those(|it| {
            it.active()
                .is_some_and(|it| it.epoch == candidate.epoch && it.log.end <= candidate.log.end)
        })
    }

    /// Those who acknowledge a leader's last entry.
    fn holders(&self, end: End) -> Processes {
        let agrees = |it: &Peer| it.log.end == end && it.term == end.term && !it.is_waiting;
        self.those(|it| it.active().is_some_and(agrees))
    }

    /// The epoch in which this process could commit a new entry, if any.
    pub fn living_epoch(&self, machine: &Machine) -> Option<u8> {
        let peer = machine.active()?;
        peer.log
            .config
            .is_quorum(self.supporters(peer))
            .then_some(peer.epoch)
    }

    pub fn raft_steps(&self, machine: &Machine, offer: &mut impl FnMut(RaftStep)) {
        let Some(peer) = machine.active() else {
            return;
        };
        let Log { end, config, .. } = peer.log;
        let Some(acknowledged) = peer.acknowledged else {
            if self.left.elections > 0 {
                let sets = self.supporters(peer).among(config.all_voters()).subsets();
                sets.filter(|set| set.has(machine.id) && config.is_quorum(*set))
                    .map(RaftStep::ElectedBy)
                    .for_each(offer);
            }
            return;
        };
        let is_committed = config.is_quorum(acknowledged);
        for other in self.machines().filter(|it| it.may_enter(peer.epoch)) {
            let Some(follower) = other.peer else { continue };
            let is_leaving = !is_committed
                && follower.epoch == peer.epoch
                && follower.log.config.outgoing.has(other.id);
            if (config.members().has(other.id) || is_leaving)
                && (follower.epoch, follower.term) <= (peer.epoch, peer.term)
                && follower.log.end != end
            {
                offer(RaftStep::SendTo(other.id));
            }
        }
        if is_committed {
            self.proposals(peer.log, offer);
        }
    }

    fn proposals(&self, Log { end, config, .. }: Log, offer: &mut impl FnMut(RaftStep)) {
        if !config.outgoing.is_empty() {
            return offer(RaftStep::FinishChange);
        }
        if self.left.writes > 0 {
            offer(RaftStep::Write);
        }
        // An admission commits a Node first, so it needs a quorum that still follows.
        if self.left.admissions > 0 && config.is_quorum(self.holders(end)) {
            let outsiders = self
                .those(|it| it.may_enter(end.epoch))
                .without(config.members());
            outsiders
                .subsets()
                .map(RaftStep::Admit)
                .for_each(&mut *offer);
        }
        if self.left.changes > 0 {
            let caught_up =
                self.those(|it| it.active().is_some_and(|it| it.log.end.epoch == end.epoch));
            let replaced = config.learners.machines();
            let staying: Processes = config
                .voters
                .iter()
                .filter(|id| !replaced.has(Id::first_on(id.machine())))
                .collect();
            let sets = staying.with(config.learners.among(caught_up)).subsets();
            sets.filter(|set| *set != config.voters)
                .map(RaftStep::ChangeVoters)
                .for_each(offer);
        }
    }

    pub fn take_raft_step(&mut self, id: Id, step: RaftStep, rules: &Rules) {
        let mut log = self[id].peer_mut().log;
        let config = &mut log.config;
        match step {
            RaftStep::SendTo(follower) => return self[follower].take(log, rules),
            RaftStep::ElectedBy(voters) => {
                self.left.elections -= 1;
                let terms = voters.iter().filter_map(|id| Some(self[id].peer?.term));
                log.end.term = terms.fold(0, u8::max) + 1;
                for voter in voters.iter() {
                    let voter = self[voter].peer_mut();
                    (voter.term, voter.acknowledged) = (log.end.term, None);
                }
            }
            RaftStep::Write => {
                self.left.writes -= 1;
                log.writes |= 1 << self.left.writes;
            }
            RaftStep::Admit(newcomers) => {
                self.left.admissions -= 1;
                newcomers
                    .iter()
                    .for_each(|id| self[id].enter(log.end.epoch));
                config.learners = config.learners.among(self.those(|_| true)).with(newcomers);
            }
            RaftStep::ChangeVoters(voters) => {
                self.left.changes -= 1;
                config.outgoing = std::mem::replace(&mut config.voters, voters);
                config.learners = config.learners.without(voters);
            }
            RaftStep::FinishChange => config.outgoing = Processes::default(),
        }
        log.end.index += 1;
        self.lead(id, log, rules);
    }

    pub fn lead(&mut self, id: Id, log: Log, rules: &Rules) {
        self[id].take(log, rules);
        self[id].peer_mut().acknowledged = Some(Processes::default());
    }

    /// An acknowledgement counts at once, which is the earliest that a client can rely on it.
    pub fn count_acknowledgements(&mut self, rules: &Rules) {
        for id in self.those(|_| true).iter() {
            let Some(&Peer {
                log,
                acknowledged: Some(earlier),
                ..
            }) = self[id].active()
            else {
                continue;
            };
            if log.config.is_quorum(earlier) {
                continue;
            }
            let voters = log.config.all_voters();
            let agreed = self.holders(log.end).among(voters).with(earlier);
            self[id].peer_mut().acknowledged = if log.config.is_quorum(agreed) {
                self.ledger.on_commit(log, agreed, rules.setting);
                // A leader that has removed itself steps down.
                voters.has(id).then_some(voters)
            } else {
                Some(agreed)
            };
        }
    }
}
