//! Calls the product's deciding functions, as `joiner.rs`, `restore_plan.rs` and `unaided.rs` do.

use std::collections::BTreeSet;

use kagero_cluster::disk_link::{SyncWrites, VotingNodes};
use kagero_cluster::raft::peer::recovery::promise_conflict;
use kagero_epochs::membership::joiner::reunion;
use kagero_epochs::recovery::continuation::{self, Testimony, Verdict};
use kagero_protocol::recovery::Promise;
use kagero_protocol::standing::Remembered;
use kagero_raft::{PeerId, Position, plan_recovery};

use crate::bounds::Setting;
use crate::log::{Config, End, Id, Processes};
use crate::machine::Grant;
use crate::messages::{self, peer};
use crate::rules::{Answer, Answers, Decision, Duties, Plan, Product};

pub const PRODUCT: Product = Product {
    decide,
    duties,
    may_back,
    may_promise,
};

fn decide(answers: &Answers) -> Option<Decision> {
    let answers: Vec<Answer> = answers.iter().flatten().copied().collect();
    let replicas = those(&answers, |answer| answer.memory.is_none());
    if replicas.is_empty() {
        restore(&answers)
    } else {
        go_on(&answers, replicas)
    }
}

fn restore(answers: &[Answer]) -> Option<Decision> {
    if answers.iter().any(|answer| answer.is_founding) {
        return None;
    }
    let identities = answers
        .iter()
        .map(|it| (it.id.name().to_owned(), messages::identity(it)))
        .collect();
    let judge = |own| reunion::judge(&identities, &[], own, false)?.ok();
    let backers = those(answers, |answer| answer.summary.is_none());
    let (founder, _) = judge(peer(backers.iter().next()?))?.founder;
    let reunion = judge(founder)?;
    let end = end(reunion.newest_copy.unwrap_or_default());
    Some(Decision::Begin(Plan {
        coordinator: id(founder),
        grant: Grant {
            epoch: reunion.latest.epoch as u8 + 1,
            to: id(founder),
        },
        end,
        backers,
        survivors: Processes::default(),
        is_lossless: reunion.is_lossless,
        is_intact: reunion.is_intact,
    }))
    // A former member with a newer log stops the restore (`survivors.rs`).
    .filter(|_| {
        end.index > 0
            && answers
                .iter()
                .filter_map(|it| it.summary)
                .all(|it| it.end <= end)
    })
}

fn go_on(answers: &[Answer], replicas: Processes) -> Option<Decision> {
    let testimony = |answer: &Answer| Testimony {
        id: peer(answer.id),
        node: messages::node(answer.id),
        summary: answer.summary.map(messages::summary),
        memory: answer.memory.map(messages::memory),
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
        .map(|it| (it.id.name().to_owned(), messages::report(it)))
        .collect();
    let summaries = answers.iter().filter_map(|answer| answer.summary);
    let members: Processes = summaries
        .flat_map(|it| it.config.members().iter())
        .collect();
    let processes = members.iter().map(|id| (peer(id), messages::process(id)));
    let silent = members
        .iter()
        .filter(|id| answers.iter().all(|it| it.id.machine() != id.machine()));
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

fn duties(setting: Setting, config: Config, recorded: Config) -> Duties {
    let setting = match setting {
        Setting::Auto => SyncWrites::Auto,
        Setting::Always => SyncWrites::Always,
        Setting::Never => SyncWrites::Never,
    };
    let configuration = messages::configuration(config);
    let voters = VotingNodes::of(&configuration);
    Duties {
        is_synced: setting.applies(&configuration),
        has_other_voters: voters != VotingNodes::of(&messages::configuration(recorded)),
        is_changing: voters.is_changing(),
    }
}

fn may_back(given: Option<Grant>, seen: Option<Grant>) -> bool {
    let remembered = Remembered {
        backing: given.map(messages::backing),
        ..Remembered::default()
    };
    reunion::may_back(&remembered, seen.map(messages::backing).as_ref())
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
