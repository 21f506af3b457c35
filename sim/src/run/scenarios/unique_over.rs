//! Tests that unique pods (pods that must never run twice at the same time) are safe when a new epoch (generation of
//! the cluster) begins.
//!
//! In half of the runs a majority is lost, and an operator recovers the cluster. Sometimes a machine that the operator
//! declares dead is only cut off, and still runs.
//!
//! In the other half, all processes with a replica of the state die at once, and the cluster restores a snapshot. Some
//! pods may have moved to other nodes since that snapshot. One worker (a node without a replica) is cut off, and keeps
//! running its pods.
//!
//! `checkers/unique.rs` checks that no pod ever runs twice; `majority_lost.rs` and `everything_lost.rs` test recovery
//! and restore themselves. This scenario checks that every unique pod runs again in the end, exactly once.

use std::time::Duration;

use kagero_store::Revision;

use super::everything_lost::{newest_snapshot, wait_for_restore};
use super::stateful::{create_stateful_set, delete_random_pod, wait_for_all_pods};
use super::steps::{
    bring_machines_back, deploy, leader, lose_machines, nodes_in_role, recover_as_operator,
    wait_for_cluster,
};
use super::wait_until;
use crate::world::{DriverAction, Plan, World};

const RECOVERED: &str = "unique: recovery";
const RECOVERED_WITH_LIVE_MACHINE: &str =
    "unique: recovery while a machine declared dead still runs";
const RESTORED: &str = "unique: restore";
const RESTORED_OLD_PLACEMENTS: &str = "unique: restore of a state with other nodes of the pods";

/// Coverage counters that must not be zero after a batch of runs.
pub(super) const REQUIRED_COVERAGE: &[&str] = &[
    "client: unique pod deleted",
    RECOVERED,
    RECOVERED_WITH_LIVE_MACHINE,
    RESTORED,
    RESTORED_OLD_PLACEMENTS,
    "unique: stopped for want of a lease",
    "unique: replaced after its node had stopped it",
    "unique: replaced after its machine was lost",
    "fault: lose",
    "fault: restart",
    "fault: cut-off",
    "cluster: epoch begun",
];

/// Number of ordinary pods: one for each machine of the larger cluster. Every machine then has the image, and can run a
/// recreated unique pod.
const ORDINARY_PODS: usize = RESTORE_MACHINES;
/// Number of machines in a run with a recovery. All three vote, so the loss of two is the loss of a majority.
const RECOVERY_MACHINES: usize = 3;
/// Number of machines in a run with a restore. Two of the seven are workers.
const RESTORE_MACHINES: usize = 7;
/// Time limit of a run. The cluster must form and save a snapshot. All machines are back within a minute after their
/// loss. The leader waits 30 s before it replaces unique pods, and the pods must start. Then the cluster has a minute
/// to settle.
const TIME_LIMIT: Duration = Duration::from_secs(420);
/// Time between two snapshots.
const SNAPSHOT_INTERVAL: Duration = Duration::from_secs(20);
/// The first revision of epoch 1.
const EPOCH_1_START: Revision = 1 << 40;
/// Time before the operator acts, and before the lost machines return. The range covers times both below and above two
/// limits: the lease that lets a node run a unique pod, and the time that the leader waits before it replaces such a
/// pod.
const ALONE_MS: (u64, u64) = (0, 45_000);
/// How long a worker stays cut off after the restore.
const CUT_OFF_MS: (u64, u64) = (0, 30_000);
/// Pause between two deletions by the user.
const DELETE_DELAY_MS: (u64, u64) = (0, 4_000);
/// Minimum and maximum number of pod deletions before the machines are lost.
const DELETIONS: (u64, u64) = (1, 6);

pub(super) fn plan(seed: u64) -> Plan {
    let should_restore = seed.is_multiple_of(2);
    Plan {
        time_limit: TIME_LIMIT,
        snapshot_interval: should_restore.then_some(SNAPSHOT_INTERVAL),
        ..Plan::new(
            seed,
            if should_restore {
                RESTORE_MACHINES
            } else {
                RECOVERY_MACHINES
            },
        )
    }
}

pub(super) async fn play(world: World) -> turmoil::Result {
    let first_leader = wait_for_cluster(&world).await;
    deploy(&world, &world.client(&first_leader), ORDINARY_PODS).await?;
    create_stateful_set(&world).await;
    wait_for_all_pods(&world, ORDINARY_PODS).await;
    if world.plan().snapshot_interval.is_some() {
        lose_everything(&world).await?;
    } else {
        lose_majority(&world).await?;
    }
    wait_for_all_pods(&world, ORDINARY_PODS).await;
    Ok(())
}

async fn lose_majority(world: &World) -> turmoil::Result {
    // When the machines are lost, some of the deleted pods may still be waiting to start again.
    delete_random_pods(world).await;
    let survivor = wait_until(world, "one leader", async || leader(world)).await;
    let others = world.other_machines(&survivor);
    let is_first_only_cut_off = world.dice().coin("cut-off");
    lose_machines(world, &others, is_first_only_cut_off);
    world.sleep_random(ALONE_MS.0..=ALONE_MS.1).await;
    // The survivor may need some seconds to notice that there is no leader.
    wait_until(world, "a recovery", async || {
        recover_as_operator(world, &survivor, &others).await.ok()
    })
    .await;
    world.sleep_random(ALONE_MS.0..=ALONE_MS.1).await;
    bring_machines_back(world, &others, is_first_only_cut_off);
    world.count(RECOVERED, 1);
    world.count(
        RECOVERED_WITH_LIVE_MACHINE,
        u64::from(is_first_only_cut_off),
    );
    Ok(())
}

async fn lose_everything(world: &World) -> turmoil::Result {
    let revision_with_pods = world
        .cluster_views()
        .values()
        .map(|state| state.view.revision())
        .max();
    wait_until(world, "a snapshot with the running pods", async || {
        (Some(newest_snapshot(world)?.1.revision) >= revision_with_pods).then_some(())
    })
    .await;
    let old_placements = current_placements(world);
    delete_random_pods(world).await;
    let have_pods_moved = current_placements(world) != old_placements;
    let cut_off_worker = cut_off_a_worker(world).await;
    for name in world.other_machines(&cut_off_worker) {
        world.ask_driver(DriverAction::RestartProcess(name));
    }
    world.record_disaster();
    world.start_measuring_recovery();
    let record = wait_for_restore(world).await;
    let revision = record["revision"]
        .as_u64()
        .ok_or("the restore has no revision")?;
    world
        .acknowledged()
        .allow_loss_between(revision, EPOCH_1_START);
    world.sleep_random(CUT_OFF_MS.0..=CUT_OFF_MS.1).await;
    world.ask_driver(DriverAction::Heal(cut_off_worker));
    world.count(RESTORED, 1);
    world.count(RESTORED_OLD_PLACEMENTS, u64::from(have_pods_moved));
    Ok(())
}

/// Cuts off a worker, which has no replica. The worker then cannot learn that its pods are placed on other nodes, and
/// it keeps running its unique pods until their leases end.
async fn cut_off_a_worker(world: &World) -> String {
    let cut_off_worker = wait_until(world, "a worker", async || {
        let leader = leader(world)?;
        let api = world.client(&leader);
        let members = nodes_in_role(&api, &["leader", "voter", "learner"]).await?;
        let workers = world.plan().machine_names().into_iter();
        let mut workers = workers.filter(|name| !members.contains(name));
        let index = world.dice().number("worker", 0..=1);
        workers.nth(usize::try_from(index).expect("the number is 0 or 1"))
    })
    .await;
    world.allow_container_stops(&cut_off_worker);
    world.ask_driver(DriverAction::CutOff(cut_off_worker.clone()));
    cut_off_worker
}

/// The running unique pods of each machine, as pairs of namespace and name.
fn current_placements(world: &World) -> Vec<Vec<(String, String)>> {
    let machines = world.machines();
    machines
        .map(|name| world.machine(name).running_unique_pods())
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
