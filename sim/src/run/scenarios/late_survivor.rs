//! A standby (a Raft learner) joins the cluster after the newest snapshot was taken; then the processes of all other
//! nodes die at once. All seed nodes (the nodes that may form a new cluster) restart with no state. The standby still
//! has the Raft log. The snapshot does not mention the standby, but a separate list of nodes in the object store does.
//!
//! While the standby lives, no cluster may form without it. In the end, either the operator recovers the cluster from
//! the standby's log (`kagero recover`), or the standby's machine is lost and the cluster restores the snapshot.
//! `everything_lost.rs` checks how old a snapshot may be.

use std::time::Duration;

use kagero_store::Revision;

use super::everything_lost::{newest_snapshot, wait_for_restore};
use super::steps::{recover_as_operator, wait_for_cluster};
use super::wait_until;
use crate::checkers::initial_states;
use crate::world::{DriverAction, Plan, World};

const RECOVERED_FROM_STANDBY: &str = "late survivor: recovered from";
const STANDBY_LOST: &str = "late survivor: given up";

/// Coverage counters that must not be zero after a batch of runs.
pub(super) const REQUIRED_COVERAGE: &[&str] = &[
    RECOVERED_FROM_STANDBY,
    STANDBY_LOST,
    "fault: lose",
    "fault: restart",
    "cluster: epoch begun",
];

const MACHINES: usize = 4;
/// Snapshot interval: long enough that no snapshot is taken after the standby joins and before the others die.
const SNAPSHOT_INTERVAL: Duration = Duration::from_secs(45);
/// The standby that joins after the snapshot.
const LATE_NODE: &str = "n4";
/// How long the standby stays alone. Seed nodes that wrongly ignored the standby would form a cluster in this time.
const ALONE_MS: (u64, u64) = (10_000, 25_000);
/// The first revision of epoch 1. An epoch is a generation of the cluster; each recovery or restore begins a new one.
const EPOCH_1_START: Revision = 1 << 40;

pub(super) fn plan(seed: u64) -> Plan {
    Plan {
        snapshot_interval: Some(SNAPSHOT_INTERVAL),
        ..Plan::new(seed, MACHINES)
    }
}

pub(super) async fn play(world: World) -> turmoil::Result {
    wait_for_cluster(&world).await;
    let (first_snapshot, _) =
        wait_until(&world, "a snapshot", async || newest_snapshot(&world)).await;
    // Replace the standby's process by a new one, which the snapshot does not mention.
    world.ask_driver(DriverAction::LoseMachine(LATE_NODE.to_owned()));
    world.sleep_random(500..=3_000).await;
    world.ask_driver(DriverAction::ReturnMachine(LATE_NODE.to_owned()));
    wait_until(&world, "the standby in the node list", async || {
        let id = world.incarnations().get(LATE_NODE)?.to_string();
        let node_lists = world.bucket().names("rosters/");
        let node_list = world.bucket().content(node_lists.last()?)?;
        let has_replica = world.cluster_views().contains_key(LATE_NODE);
        let text = String::from_utf8_lossy(&node_list);
        (has_replica && text.contains(&id)).then_some(())
    })
    .await;
    let joined_after_snapshot =
        newest_snapshot(&world).map(|(name, _)| name) == Some(first_snapshot);
    for name in world.other_machines(LATE_NODE) {
        world.ask_driver(DriverAction::RestartProcess(name));
    }
    world.record_disaster();
    world.sleep_random(ALONE_MS.0..=ALONE_MS.1).await;
    let claims = world.bucket().names("generations/");
    // A node that forms a cluster first writes a claim to its epoch. Only the claim to epoch 0 may exist.
    if claims.len() != 1 {
        return Err(format!("a cluster was formed without the survivor: {claims:?}").into());
    }
    let loses_standby = world.dice().coin("loses-standby");
    if loses_standby {
        world.ask_driver(DriverAction::LoseMachine(LATE_NODE.to_owned()));
        world.start_measuring_recovery();
        let record = wait_for_restore(&world).await;
        let revision = record["revision"]
            .as_u64()
            .ok_or("the restore has no revision")?;
        world
            .acknowledged()
            .allow_loss_between(revision, EPOCH_1_START);
        world.ask_driver(DriverAction::ReturnMachine(LATE_NODE.to_owned()));
    } else {
        recover_from_standby(&world).await?;
    }
    if joined_after_snapshot {
        let counter = if loses_standby {
            STANDBY_LOST
        } else {
            RECOVERED_FROM_STANDBY
        };
        world.count(counter, 1);
    }
    Ok(())
}

/// The operator recovers the cluster from the standby's log. The operator need not declare any node dead: the other
/// nodes run new processes, which proves that their old processes are dead.
async fn recover_from_standby(world: &World) -> turmoil::Result {
    // The object store sometimes fails while the epoch is claimed, so the operator tries again.
    wait_until(world, "a recovery", async || {
        recover_as_operator(world, LATE_NODE, &[]).await.ok()
    })
    .await;
    let last_kept_revision = wait_until(world, "the record of the recovery", async || {
        initial_states::last_kept_revision(&world.applied_history())
    })
    .await?;
    world
        .acknowledged()
        .allow_loss_between(last_kept_revision, EPOCH_1_START);
    Ok(())
}
