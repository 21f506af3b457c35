//! Unique pods while a new epoch begins. In half of the runs a majority is lost and an operator recovers the cluster;
//! one of the machines that the operator declares dead may still run, cut off. In the other half all processes with a
//! replica die at once, and the cluster restores a snapshot. The snapshot does not have the pods' latest nodes, and a
//! worker that still runs some of the pods is cut off.
//!
//! `checkers/unique.rs` checks that no pod ever runs twice; `majority_lost.rs` and `everything_lost.rs` test recovery
//! and restore themselves. This scenario checks that every unique pod runs again in the end, exactly once.

use std::time::Duration;

use kagero::store::Revision;

use super::everything_lost::{newest_snapshot, wait_for_restore};
use super::stateful::{create_stateful_set, delete_random_pod, wait_for_all_pods};
use super::steps::{bring_back, deploy, leader, lose, nodes_in_role, recover, wait_for_cluster};
use super::until;
use crate::world::{DriverAction, Plan, World};

/// Coverage counters that must not be zero after a batch of runs.
pub(super) const REQUIRED_COVERAGE: &[&str] = &[
    "client: unique pod deleted",
    "unique: recovery",
    "unique: recovery while a machine declared dead still runs",
    "unique: restore",
    "unique: restore of a state with other nodes of the pods",
    "unique: stopped for want of a lease",
    "unique: replaced after its node had stopped it",
    "unique: replaced after its machine was lost",
    "fault: lose",
    "fault: restart",
    "fault: cut-off",
    "cluster: epoch begun",
];

/// Number of ordinary pods: one for each machine. So every machine has the image, and can run a recreated unique pod.
const OTHER_PODS: usize = MACHINES.1;
/// Number of machines. With three, all vote, so losing two loses the majority. With seven, two have no replica.
const MACHINES: (usize, usize) = (3, 7);
/// Time limit of a run. It allows for forming the cluster and a first snapshot, a minute until all machines are back,
/// the leader's wait of 30 s and the pods' restart, and a minute until the cluster is complete and quiet.
const TIME_LIMIT: Duration = Duration::from_secs(420);
/// Time between two snapshots.
const SNAPSHOT_INTERVAL: Duration = Duration::from_secs(20);
/// The first revision of epoch 1.
const EPOCH_1_START: Revision = 1 << 40;
/// Time before the operator acts, and before the lost machines return. The time may be shorter or longer than a unique
/// pod's lease. It may also be shorter or longer than the leader's wait before it replaces a unique pod.
const ALONE_MS: (u64, u64) = (0, 45_000);
/// How long a worker stays cut off after the restore.
const CUT_OFF_MS: (u64, u64) = (0, 30_000);
/// Pause between two deletions by the user.
const DELETE_DELAY_MS: (u64, u64) = (0, 4_000);
/// Number of deletions before the loss.
const DELETIONS: (u64, u64) = (1, 6);

pub(super) fn plan(seed: u64) -> Plan {
    let should_restore = seed.is_multiple_of(2);
    Plan {
        limit: TIME_LIMIT,
        snapshot_interval: should_restore.then_some(SNAPSHOT_INTERVAL),
        ..Plan::of(
            seed,
            if should_restore {
                MACHINES.1
            } else {
                MACHINES.0
            },
        )
    }
}

pub(super) async fn play(world: World) -> turmoil::Result {
    let first_leader = wait_for_cluster(&world).await;
    deploy(&world, &world.client(&first_leader), OTHER_PODS).await?;
    create_stateful_set(&world).await;
    wait_for_all_pods(&world, OTHER_PODS).await;
    if world.plan().snapshot_interval.is_some() {
        lose_everything(&world).await?;
    } else {
        lose_majority(&world).await?;
    }
    wait_for_all_pods(&world, OTHER_PODS).await;
    Ok(())
}

async fn lose_majority(world: &World) -> turmoil::Result {
    // Some deleted pods may still be on their way to a node when the machines are lost.
    delete_random_pods(world).await;
    let survivor = until(world, "one leader", async || leader(world)).await;
    let others = world.others(&survivor);
    let is_first_alive = world.random_range(0..=1) == 1;
    lose(world, &others, is_first_alive);
    world.sleep_random(ALONE_MS.0..=ALONE_MS.1).await;
    // The survivor may need some seconds to notice that there is no leader.
    until(world, "a recovery", async || {
        recover(world, &survivor, &others).await.ok()
    })
    .await;
    world.sleep_random(ALONE_MS.0..=ALONE_MS.1).await;
    bring_back(world, &others, is_first_alive);
    world.count(REQUIRED_COVERAGE[1], 1);
    world.count(REQUIRED_COVERAGE[2], u64::from(is_first_alive));
    Ok(())
}

async fn lose_everything(world: &World) -> turmoil::Result {
    let running_revision = world
        .cluster_views()
        .values()
        .map(|published| published.view.revision())
        .max();
    until(world, "a snapshot with the running pods", async || {
        (Some(newest_snapshot(world)?.1.revision) >= running_revision).then_some(())
    })
    .await;
    let placements = current_placements(world);
    delete_random_pods(world).await;
    let has_moved = current_placements(world) != placements;
    let cut_off_worker = cut_off_a_worker(world).await;
    for name in world.others(&cut_off_worker) {
        world.inflict(DriverAction::RestartProcess(name));
    }
    world.measure_disaster();
    world.measure_recovery();
    let record = wait_for_restore(world).await;
    let revision = record["revision"]
        .as_u64()
        .ok_or("the restore has no revision")?;
    world.acknowledged().excuse(revision, EPOCH_1_START);
    world.sleep_random(CUT_OFF_MS.0..=CUT_OFF_MS.1).await;
    world.inflict(DriverAction::Heal(cut_off_worker));
    world.count(REQUIRED_COVERAGE[3], 1);
    world.count(REQUIRED_COVERAGE[4], u64::from(has_moved));
    Ok(())
}

/// Cuts off a worker, which has no replica. The worker then cannot learn that its pods are placed on other nodes, and
/// its leases keep running.
async fn cut_off_a_worker(world: &World) -> String {
    let cut_off_worker = until(world, "a worker", async || {
        let leader = leader(world)?;
        let api = world.client(&leader);
        let members = nodes_in_role(&api, &["leader", "voter", "learner"]).await?;
        let workers = world.plan().names().into_iter();
        let mut workers = workers.filter(|name| !members.contains(name));
        let skipped = world.random_range(0..=1);
        workers.nth(usize::try_from(skipped).expect("the number is 0 or 1"))
    })
    .await;
    world.allow_container_ends(&cut_off_worker);
    world.inflict(DriverAction::CutOff(cut_off_worker.clone()));
    cut_off_worker
}

/// The running unique pods of each machine.
fn current_placements(world: &World) -> Vec<Vec<(String, String)>> {
    let machines = world.machines();
    machines
        .map(|name| world.machine(name).running_unique())
        .collect()
}

/// Deletes a few random pods.
async fn delete_random_pods(world: &World) {
    for _ in 0..world.random_range(DELETIONS.0..=DELETIONS.1) {
        world
            .sleep_random(DELETE_DELAY_MS.0..=DELETE_DELAY_MS.1)
            .await;
        delete_random_pod(world).await;
    }
}
