//! An attempt to begin an epoch: a survey, each backing, each promise, and the beginning. In a *race*, anything may
//! happen in between.

use crate::ledger::{Beginning, Ignorance};
use crate::log::{Config, Id, Log, MACHINES_MAX, Processes};
use crate::machine::{Fault, Grant, Source};
use crate::rules::{Answers, Decision, Plan, Rules};
use crate::world::World;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AttemptStep {
    /// These processes answer, and that allows an epoch.
    Survey(Processes),
    /// The same, and all further steps at once.
    Whole(Processes),
    StepAside,
    /// Asks for a backing or a promise.
    Ask(Id),
    Begin,
    GiveUp,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Attempt {
    plan: Plan,
    unasked: Processes,
    /// Each machine's backing at the survey.
    seen: [Option<Grant>; MACHINES_MAX],
    ignorance: Ignorance,
}

impl Attempt {
    /// Backings come before promises.
    fn next_steps(&self) -> impl Iterator<Item = AttemptStep> + use<> {
        let backers = self.unasked.among(self.plan.backers);
        let next = if backers.is_empty() {
            self.unasked
        } else {
            backers
        };
        next.iter()
            .map(AttemptStep::Ask)
            .chain(next.is_empty().then_some(AttemptStep::Begin))
    }
}

impl World {
    pub fn decision(&self, answering: Processes, rules: &Rules) -> Option<Decision> {
        if !rules.can_all_answer(answering) {
            return None;
        }
        let mut answers = Answers::default();
        for id in answering.iter() {
            answers[id.machine()] = Some(self[id].answer());
        }
        match rules.decide(answers)? {
            Decision::Begin(Plan {
                coordinator,
                survivors,
                end,
                ..
            }) if survivors.has(coordinator) && !self[coordinator].has_recorded(end.epoch) => {
                Some(Decision::StepAside(Processes::of(coordinator)))
            }
            decision => Some(decision),
        }
    }

    pub fn attempt_steps(&self, rules: &Rules, offer: &mut impl FnMut(Id, AttemptStep)) {
        for machine in self.machines() {
            if let Some(attempt) = machine.attempt {
                attempt
                    .next_steps()
                    .chain([AttemptStep::GiveUp])
                    .for_each(|step| offer(machine.id, step));
            }
        }
        if self.left.attempts == 0 {
            return;
        }
        for answering in self.those(|_| true).subsets() {
            match self.decision(answering, rules) {
                Some(Decision::Begin(plan)) if self[plan.coordinator].attempt.is_none() => {
                    if self.left.races > 0 {
                        offer(plan.coordinator, AttemptStep::Survey(answering));
                    }
                    if self.left.races < self.left.attempts {
                        offer(plan.coordinator, AttemptStep::Whole(answering));
                    }
                }
                Some(Decision::StepAside(ids)) => {
                    ids.iter().for_each(|id| offer(id, AttemptStep::StepAside));
                }
                _ => {}
            }
        }
    }

    pub fn take_attempt_step(&mut self, id: Id, step: AttemptStep, rules: &Rules) {
        self[id].attempt = match (step, self[id].attempt.take()) {
            (AttemptStep::Survey(answering), _) => {
                self.left.races -= 1;
                self.survey(answering, rules)
            }
            (AttemptStep::Whole(answering), _) => {
                self[id].attempt = self.survey(answering, rules);
                while let Some(step) = self[id].attempt.and_then(|it| it.next_steps().next()) {
                    self.take_attempt_step(id, step, rules);
                }
                None
            }
            (AttemptStep::StepAside, _) => return self.restart(id, Fault::CleanStop, rules),
            (AttemptStep::Ask(other), Some(attempt)) => self.ask(other, attempt, rules),
            (AttemptStep::Begin, Some(attempt)) => return self.begin(attempt, rules),
            _ => None,
        };
    }

    fn survey(&mut self, answering: Processes, rules: &Rules) -> Option<Attempt> {
        let Decision::Begin(plan) = self.decision(answering, rules)? else {
            return None;
        };
        self.left.attempts -= 1;
        let (mut seen, mut known, mut forgotten) = ([None; MACHINES_MAX], None, None);
        for id in answering.iter() {
            seen[id.machine()] = self[id].disk.backing;
            known = known.max(self.ledger.known_to(&self[id]));
            forgotten = forgotten.max(self.ledger.forgotten[id.machine()]);
            // It has said that it hears no leader, so it is none.
            if let Some(peer) = &mut self[id].peer {
                peer.acknowledged = None;
            }
        }
        let ignorance = match (forgotten > known, answering == self.those(|_| true)) {
            (false, _) => Ignorance::None,
            (true, true) => Ignorance::Forgotten,
            (true, false) => Ignorance::ForgottenAndSilent,
        };
        Some(Attempt {
            plan,
            unasked: plan.backers.with(plan.survivors),
            seen,
            ignorance,
        })
    }

    /// Returns `None` if the attempt has failed.
    fn ask(&mut self, id: Id, mut attempt: Attempt, rules: &Rules) -> Option<Attempt> {
        let (plan, machine) = (attempt.plan, &mut self[id]);
        if machine.id != id {
            return None;
        }
        attempt.unasked = attempt.unasked.without(Processes::of(id));
        let seen = attempt.seen[id.machine()].take();
        if plan.backers.has(id) {
            if machine.peer.is_some()
                || machine.attempt.is_some()
                || !rules.may_back(machine.disk.backing, seen)
            {
                return None;
            }
            machine.back(plan.grant);
            return Some(attempt);
        }
        let peer = machine.peer_mut();
        if !(rules.product.may_promise)(peer.epoch, peer.promise, plan.grant) {
            return None;
        }
        (peer.promise, peer.acknowledged, peer.is_waiting) = (Some(plan.grant), None, false);
        (peer.log.end == plan.end || (peer.log.end < plan.end && id != plan.grant.to))
            .then_some(attempt)
    }

    fn begin(
        &mut self,
        Attempt {
            plan, ignorance, ..
        }: Attempt,
        rules: &Rules,
    ) {
        let Grant { epoch, to: id } = plan.grant;
        let (log, source) = match (self[id].peer, self[id].inherited) {
            _ if self[id].id != id => return,
            (Some(peer), _) if peer.promise == Some(plan.grant) => (peer.log, Source::Whole),
            (None, Some(inherited)) => inherited,
            _ => return,
        };
        let beginning = Beginning {
            epoch,
            writes: log.writes,
            is_recovery: !plan.survivors.is_empty(),
            claims_all: plan.is_lossless || (plan.is_intact && source == Source::Synced),
        };
        if beginning.is_recovery && self[id].disk.backing.is_none_or(|it| it.epoch < epoch) {
            self[id].back(plan.grant);
        }
        self.ledger.on_begin(beginning, ignorance);
        let voters = Processes::of(id);
        let config = Config {
            voters,
            learners: plan.survivors.without(voters),
            ..Config::default()
        };
        self.lead(id, Log::first(epoch, config, log.writes), rules);
    }
}
