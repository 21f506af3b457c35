//! The only seed node of a cluster restarts while it is cut off from the other nodes, which continue. The seed finds no
//! cluster, so it loads the newest snapshot and claims the next epoch in the object store. Before the object store
//! answers, either the old cluster's leader reaches the seed, or the seed's process dies.
//!
//! The seed must join the running cluster, which must ignore the claim and keep saving snapshots. Every run checks that
//! no acknowledged write is lost. `src/actors/tests/claims.rs` tests what an operator can do with such a claim.

use std::time::Duration;

use super::everything_lost::newest_snapshot;
use super::steps::wait_for_cluster;
use super::until;
use crate::world::{DriverAction, Plan, World};

pub(super) const REQUIRED_COVERAGE: &[&str] = &[
    "claim: interrupted by a leader",
    "claim: its founder died",
    "fault: cut-off",
    "fault: restart",
];

const MACHINES: usize = 5;
/// Time between snapshots. It must exceed the time that the seed takes to wait for a cluster, load a snapshot and
/// claim an epoch, because the seed starts over if a newer snapshot appears.
const SNAPSHOT_INTERVAL: Duration = Duration::from_secs(30);
/// One-way latency of the object store, so that the answer to the claim comes late enough.
const STORE_LATENCY: Duration = Duration::from_millis(300);
/// Higher latency, for runs in which the leader must reach the seed before the object store answers. The leader
/// contacts a machine within two seconds after its network connection is restored.
const HIGH_STORE_LATENCY: Duration = Duration::from_secs(2);
/// How often to check for the claim.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
const SEED_NODE: &str = "n1";
const CLAIM_KEY: &str = "generations/00000000000000000001.json";
const VOID_CLAIM_KEY: &str = "generations/00000000000000000001.void.json";

pub(super) fn plan(seed: u64) -> Plan {
    Plan {
        seeds: 1,
        snapshot_interval: Some(SNAPSHOT_INTERVAL),
        ..Plan::of(seed, MACHINES)
    }
}

pub(super) async fn play(world: World) -> turmoil::Result {
    wait_for_cluster(&world).await;
    until(&world, "all replicas", async || {
        (world.cluster_views().len() == MACHINES).then_some(())
    })
    .await;
    until(&world, "a snapshot", async || newest_snapshot(&world)).await;
    world.allow_container_ends(SEED_NODE);
    world.inflict(DriverAction::CutOff(SEED_NODE.to_owned()));
    world.inflict(DriverAction::RestartProcess(SEED_NODE.to_owned()));
    world.bucket().add_latency(STORE_LATENCY);
    world.wait_for("a claim");
    while world.bucket().content(CLAIM_KEY).is_none() {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let founder_dies = world.random_range(0..=1) == 1;
    if founder_dies {
        world.inflict(DriverAction::RestartProcess(SEED_NODE.to_owned()));
    } else {
        world.bucket().add_latency(HIGH_STORE_LATENCY);
    }
    world.inflict(DriverAction::Heal(SEED_NODE.to_owned()));
    let views = world.cluster_views();
    let revisions = views.values().map(|view| view.view.revision());
    let revision_at_claim = revisions.max().unwrap_or_default();
    until(
        &world,
        "the seed to rejoin the running cluster",
        async || {
            let views = world.cluster_views();
            let soft_state = &views.get(SEED_NODE)?.soft_state;
            (soft_state.cluster.epoch == 0).then_some(())
        },
    )
    .await;
    world.bucket().add_latency(Duration::ZERO);
    until(&world, "a void claim", async || {
        world.bucket().content(VOID_CLAIM_KEY)
    })
    .await;
    until(&world, "a snapshot newer than the claim", async || {
        let (_, header) = newest_snapshot(&world)?;
        (header.epoch == 0 && header.revision > revision_at_claim).then_some(())
    })
    .await;
    world.count(REQUIRED_COVERAGE[usize::from(founder_dies)], 1);
    Ok(())
}
