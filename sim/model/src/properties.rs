//! What must hold in every state, and what must happen in some state, so that the model cannot hold by doing nothing.

use stateright::Property;

use crate::attempts::AttemptStep;
use crate::check::Cluster;
use crate::ledger::Ignorance;
use crate::log::MACHINES_MAX;
use crate::machine::{Machine, Record, Source};
use crate::rules::{Decision, Rules};
use crate::world::World;

pub const NO_FORK: &str = "no two epochs can commit at once";
pub const NO_REUSE: &str = "no epoch begins twice";
pub const CRASHES: &str = "crashes and clean stops lose nothing";
pub const POWER_CUTS: &str = "no synced write is lost";
pub const HONEST: &str = "an epoch that claims to have lost nothing has lost nothing";
pub const GOES_ON: &str = "the cluster goes on if all answer and nothing is unknown";

pub fn all() -> Vec<Property<Cluster>> {
    let (always, sometimes) = (Property::<Cluster>::always, Property::<Cluster>::sometimes);
    vec![
        always(NO_FORK, |_, it| {
            !is_forked(it) || it.ledger.ignorance == Ignorance::ForgottenAndSilent
        }),
        always(NO_REUSE, |_, it| {
            !it.ledger.has_reused_epoch || has_forgotten(it)
        }),
        always(CRASHES, |_, it| {
            it.ledger.lost == 0 || it.ledger.has_lost_power
        }),
        always(POWER_CUTS, |_, it| {
            it.ledger.lost & it.ledger.synced == 0 || has_forgotten(it)
        }),
        always(HONEST, |_, it| {
            it.ledger.lost == 0 || !it.ledger.last.claims_all
        }),
        always(GOES_ON, |cluster, it| {
            !must_go_on(it) || goes_on(*it, &cluster.rules)
        }),
        sometimes("a recovery keeps a write", |_, it| {
            keeps_a_write(it) && it.ledger.last.is_recovery
        }),
        sometimes("a restore keeps a write", |_, it| {
            keeps_a_write(it) && !it.ledger.last.is_recovery
        }),
        sometimes("a synced write outlives a power cut", |_, it| {
            it.ledger.has_lost_power && it.ledger.synced & it.ledger.last.writes != 0
        }),
        sometimes("a moved disk restores its write", |_, it| {
            let has_founded = |it: &Machine| it.id.has_moved() && it.has_replica();
            keeps_a_write(it) && it.machines().any(has_founded)
        }),
        sometimes("a write that was not synced is lost", |_, it| {
            it.ledger.lost != 0
        }),
        sometimes("two attempts run at once", |_, it| {
            it.those(|it| it.attempt.is_some()).len() > 1
        }),
        sometimes("an attempt finds a joint change", |_, it| {
            it.machines().any(|it| {
                it.attempt.is_some()
                    && it
                        .remembered
                        .is_some_and(|(_, config)| !config.outgoing.is_empty())
            })
        }),
        sometimes("a successor votes in its predecessor's place", |_, it| {
            let mut voters = it
                .machines()
                .filter_map(Machine::log)
                .map(|log| log.config.all_voters());
            voters.any(|voters| voters.machines().len() < voters.len())
        }),
        sometimes(
            "the loss of the only disk that knew forks the cluster",
            |_, it| is_forked(it),
        ),
    ]
}

fn has_forgotten(world: &World) -> bool {
    world.ledger.ignorance > Ignorance::None
}

fn keeps_a_write(world: &World) -> bool {
    world.ledger.last.claims_all && world.ledger.acknowledged & world.ledger.last.writes != 0
}

fn living_epochs(world: &World) -> impl Iterator<Item = u8> {
    world.machines().filter_map(|it| world.living_epoch(it))
}

fn is_forked(world: &World) -> bool {
    let mut epochs = living_epochs(world);
    epochs
        .next()
        .is_some_and(|first| epochs.any(|other| other != first))
}

/// Whether the cluster stands still, although it has only seen crashes, or all were off, or witnesses meet every quorum.
fn must_go_on(world: &World) -> bool {
    // A process that has handed its vote over is about to end.
    let is_busy = |it: &Machine| it.attempt.is_some() || (it.log().is_some() && !it.has_replica());
    if world.machines().any(is_busy) || living_epochs(world).next().is_some() {
        return false;
    }
    let were_off = world.machines().all(|it| it.peer.is_none())
        && world.machines().any(|it| it.inherited.is_some());
    if world.machines().any(|it| it.id.has_moved()) {
        return were_off && have_moved_disks_kept_up(world);
    }
    !world.ledger.has_lost_power || were_off || has_witnesses(world)
}

/// Whether each disk that has moved knows the newest voters. Another one cannot be told from an old clone.
fn have_moved_disks_kept_up(world: &World) -> bool {
    let voters =
        |record: Option<Record>| record.map(|(end, it)| (end.epoch, it.voters, it.outgoing));
    let newest = world.machines().filter_map(|it| it.remembered).max();
    let mut moved = world.machines().filter(|it| it.id.has_moved());
    moved.all(|it| voters(it.remembered) == voters(newest))
}

fn has_witnesses(world: &World) -> bool {
    let witnesses = world.those(|it| {
        let recorded = it.remembered.map(|(end, _)| end);
        it.has_replica()
            || it
                .inherited
                .is_some_and(|(log, source)| source == Source::Whole && Some(log.end) >= recorded)
    });
    let records = world.machines().filter_map(|it| {
        it.log()
            .map(|log| (log.end, log.config.nodes()))
            .or(it.remembered)
    });
    records.max().is_some_and(|(_, config)| {
        config
            .voter_sets()
            .all(|set| 2 * set.among(witnesses.nodes()).len() >= set.len())
    })
}

/// Whether an epoch begins if all machines answer from now on, and no fault happens.
fn goes_on(mut world: World, rules: &Rules) -> bool {
    world.left.attempts = 1;
    for _ in 0..=MACHINES_MAX {
        let mut all = world.those(|_| true);
        // The address leads to the member, and not to the newcomer that has it too.
        if !rules.can_all_answer(all) {
            all = all.iter().take(all.len() as usize - 1).collect();
        }
        match world.decision(all, rules) {
            None => break,
            Some(Decision::StepAside(ids)) => {
                ids.iter()
                    .take(1)
                    .for_each(|id| world.take_attempt_step(id, AttemptStep::StepAside, rules));
            }
            Some(Decision::Begin(plan)) => {
                world.take_attempt_step(plan.coordinator, AttemptStep::Whole(all), rules);
                break;
            }
        }
    }
    living_epochs(&world).next().is_some()
}
