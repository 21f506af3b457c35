//! Calls the product's deciding functions, as the actor in `joiner.rs`, `restorer.rs` and `unaided.rs` do.

use std::collections::BTreeSet;
use std::time::Duration;

use kagero_epochs::death::proof_of_death;
use kagero_epochs::membership::joiner::JoinerConfig;
use kagero_epochs::membership::joiner::founding::Loaded;
use kagero_epochs::membership::joiner::phases::{
    self, Effect, Facts, Identities, Input, JoinerCore, Outcome, Setup, Stores,
};
use kagero_epochs::membership::joiner::restore_plan::{self, RestorePlan};
use kagero_epochs::recovery::continuation::{self, Testimony, Verdict};
use kagero_protocol::recovery::Promise;
use kagero_protocol::standing::Remembered;
use kagero_protocol::wire::Identity;
use kagero_raft::{PeerId, Position, plan_recovery};
use kagero_replica::disk_link::{SyncWrites, VotingNodes};
use kagero_replica::raft::peer::recovery::promise_conflict;

use crate::bounds::Setting;
use crate::log::{Config, End, Id, MACHINES_MAX, Processes};
use crate::machine::Grant;
use crate::messages::peer;
use crate::nodes::Nodes;
use crate::rules::{Answer, Answers, Decision, Duties, Plan, Product};

pub const PRODUCT: Product = Product {
    decide,
    duties,
    may_back,
    may_promise,
};

/// The time between two rounds of a joiner. It outlasts each delay, so no timer is trusted.
const ROUND_PAUSE: Duration = Duration::from_secs(45);
/// One round begins the delay, one loads the copy, and one leads to the survey. An exit needs an admission, and two rounds.
const ROUNDS_MAX: u32 = 3;

/// What a joiner has loaded. `attempts.rs` takes the state from the founder's disk when the epoch begins.
struct OwnCopy;

impl Loaded for OwnCopy {
    fn is_empty(&self) -> bool {
        false
    }

    fn is_for(&self, _: Option<&RestorePlan>) -> bool {
        true
    }
}

fn decide(nodes: &Nodes, answers: &Answers) -> Option<Decision> {
    let answers: Vec<Answer> = answers.iter().flatten().copied().collect();
    let replicas = those(&answers, |answer| answer.memory.is_none());
    if replicas.is_empty() {
        restore(nodes, &answers)
    } else {
        go_on(nodes, &answers, replicas)
    }
}

/// Steps the joiner of this process while it keeps getting these answers. Returns its claim of an epoch, or its exit.
fn run_joiner(nodes: &Nodes, own: &Answer, identities: &Identities) -> Option<Effect<OwnCopy>> {
    let config = JoinerConfig {
        id: peer(own.id),
        contact: nodes.contact(own.id).clone(),
        seeds: Vec::new(),
        init: false,
        voters_wanted: MACHINES_MAX,
    };
    let setup = Setup {
        stores: Some(Stores::default()),
        ..Setup::default()
    };
    let mut joiner = JoinerCore::new(config, setup);
    let memory = own.memory.map(|it| nodes.memory(it));
    // A process that is in an epoch spends its first round on being admitted to it.
    let mut admission = nodes.identity(own).cluster;
    for round in 0..ROUNDS_MAX {
        let facts = Facts {
            now: ROUND_PAUSE * round,
            memory: memory.as_ref(),
            has_commits: false,
        };
        let mut input = Input::Tick;
        while let Some(effect) = joiner.step(input, facts, &mut || 0).pop() {
            input = Input::Ended(match effect {
                Effect::Ask if admission.is_some() => {
                    let leader = Identity {
                        leader: Some(String::new()),
                        peer_addresses: vec![String::new()],
                        ..nodes.identity(own)
                    };
                    asked([(String::new(), leader)].into())
                }
                Effect::Ask => asked(identities.clone()),
                // Further admissions are steps of `raft.rs`.
                Effect::Join { .. } => Outcome::Joined(Ok(admission.take()?)),
                Effect::Enter(..) => break,
                Effect::Load(_) => Outcome::Loaded(Ok(OwnCopy)),
                Effect::Survey(copy) => Outcome::Surveyed(copy, Ok(identities.clone())),
                Effect::Claim(..) | Effect::Exit(_) => return Some(effect),
                // An empty cluster is outside the model.
                _ => return None,
            });
        }
    }
    None
}

fn asked(identities: Identities) -> Outcome<OwnCopy> {
    Outcome::Asked(phases::Answers {
        identities,
        ..phases::Answers::default()
    })
}

fn restore(nodes: &Nodes, answers: &[Answer]) -> Option<Decision> {
    let identities = answers
        .iter()
        .map(|it| (nodes.contact(it.id).address.clone(), nodes.identity(it)))
        .collect();
    let backers = those(answers, |answer| answer.summary.is_none());
    let mut idle = answers
        .iter()
        .filter(|it| backers.has(it.id) && !it.is_founding);
    let run = |own: &Answer| run_joiner(nodes, own, &identities);
    let Some(Effect::Claim(_, _, Some(plan))) = idle.find_map(run) else {
        let bystanders = answers.iter().filter(|it| !backers.has(it.id));
        let ending = bystanders.filter(|it| matches!(run(it), Some(Effect::Exit(_))));
        let ending: Processes = ending.map(|it| it.id).collect();
        return (!ending.is_empty()).then_some(Decision::StepAside(ending));
    };
    let (founder, _) = plan.founder;
    let end = end(plan.newest_copy.unwrap_or_default());
    // A former member with a newer log stops the restore (`survivors.rs`).
    let mut summaries = answers.iter().filter_map(|it| it.summary);
    let is_newest = end.index > 0 && summaries.all(|it| it.end <= end);
    is_newest.then_some(Decision::Begin(Plan {
        coordinator: id(founder),
        grant: Grant {
            epoch: plan.latest.epoch as u8 + 1,
            to: id(founder),
        },
        end,
        backers,
        survivors: Processes::default(),
        is_lossless: plan.is_lossless,
        is_intact: plan.is_intact,
    }))
}

fn go_on(nodes: &Nodes, answers: &[Answer], replicas: Processes) -> Option<Decision> {
    let testimony = |answer: &Answer| Testimony {
        id: peer(answer.id),
        node: nodes.node(answer.id),
        summary: answer.summary.map(|it| nodes.summary(it)),
        memory: answer.memory.map(|it| nodes.memory(it)),
        is_busy: answer.is_founding,
    };
    let testimonies: Vec<Testimony> = answers.iter().map(testimony).collect();
    let Verdict::Recover {
        coordinator,
        position,
        is_lossless,
    } = continuation::decide(&testimonies).ok()?
    else {
        return Some(Decision::StepAside(replicas));
    };
    let reports = answers
        .iter()
        .map(|it| (nodes.contact(it.id).address.clone(), nodes.report(it)))
        .collect();
    let summaries = answers.iter().filter_map(|answer| answer.summary);
    let members: Processes = summaries
        .flat_map(|it| it.config.members().iter())
        .collect();
    let processes = members.iter().map(|id| (peer(id), nodes.process(id)));
    let silent = members.iter().filter(|id| {
        let node = nodes.node(*id);
        let mut processes = testimonies.iter();
        processes.all(|it| proof_of_death(&node, &it.node, None).is_none())
    });
    let mut plan = plan_recovery(
        coordinator,
        &reports,
        &processes.collect(),
        &silent.map(peer).collect(),
        &BTreeSet::new(),
    )
    .ok()?;
    continuation::supersede_attempts(&mut plan, &testimonies, &reports);
    let backers = testimonies.iter().filter(|it| it.can_back());
    Some(Decision::Begin(Plan {
        coordinator: id(coordinator),
        grant: Grant {
            epoch: plan.epoch as u8,
            to: id(plan.winner),
        },
        end: end(position),
        backers: backers.map(|it| id(it.id)).collect(),
        survivors: plan.survivors().map(|(peer, ..)| id(peer)).collect(),
        is_lossless,
        is_intact: false,
    }))
}

fn duties(nodes: &Nodes, setting: Setting, config: Config, recorded: Config) -> Duties {
    let setting = match setting {
        Setting::Auto => SyncWrites::Auto,
        Setting::Always => SyncWrites::Always,
        Setting::Never => SyncWrites::Never,
    };
    let configuration = nodes.configuration(config);
    let voters = VotingNodes::of(&configuration);
    Duties {
        is_synced: setting.applies(&configuration),
        has_other_voters: voters != VotingNodes::of(&nodes.configuration(recorded)),
        is_changing: voters.is_changing(),
    }
}

fn may_back(nodes: &Nodes, given: Option<Grant>, seen: Option<Grant>) -> bool {
    let remembered = Remembered {
        backing: given.map(|it| nodes.backing(it)),
        ..Remembered::default()
    };
    restore_plan::may_back(&remembered, seen.map(|it| nodes.backing(it)).as_ref())
}

fn may_promise(epoch: u8, given: Option<Grant>, asked: Grant) -> bool {
    let promise = |grant: Grant| Promise {
        epoch: grant.epoch.into(),
        winner: peer(grant.to),
    };
    promise_conflict(epoch.into(), given.map(promise), promise(asked)).is_none()
}

fn those(answers: &[Answer], counts: fn(&Answer) -> bool) -> Processes {
    answers
        .iter()
        .filter(|it| counts(it))
        .map(|it| it.id)
        .collect()
}

fn id(peer: PeerId) -> Id {
    Id(peer.0 as u8)
}

fn end(position: Position) -> End {
    End {
        epoch: position.epoch as u8,
        term: position.term as u8,
        index: position.index as u8,
    }
}
