//! A cluster has only one seed node (a node whose address all nodes are given). The seed node restarts while it is cut
//! off from the other nodes, which keep running. The seed node finds no cluster, so it loads the newest snapshot. Then
//! it writes a *claim* to the object store, which reserves the next epoch (generation of the cluster) for this node.
//! Before the object store answers, either the old cluster's leader reaches the seed node, or the seed node's process
//! dies.
//!
//! The seed node must join the running cluster. That cluster must ignore the claim and keep saving snapshots. Every run
//! checks that no acknowledged write is lost. `src/node/assembly/tests/claims.rs` tests what an operator can do with such a
//! claim.

use std::time::Duration;

use super::everything_lost::newest_snapshot;
use super::steps::wait_for_cluster;
use super::wait_until;
use crate::world::{DriverAction, Plan, World};

const CLAIM_INTERRUPTED: &str = "claim: interrupted by a leader";
const CLAIMANT_DIED: &str = "claim: its founder died";

/// Coverage counters that must not be zero after a batch of runs.
pub(super) const REQUIRED_COVERAGE: &[&str] = &[
    CLAIM_INTERRUPTED,
    CLAIMANT_DIED,
    "fault: cut-off",
    "fault: restart",
];

const MACHINES: usize = 5;
/// Time between snapshots. The seed node starts over if a newer snapshot appears. This interval must therefore be long
/// enough for the seed node to wait for a cluster, load a snapshot and claim an epoch.
const SNAPSHOT_INTERVAL: Duration = Duration::from_secs(30);
/// One-way latency of the object store, so that the scenario can act before the store confirms the claim.
const STORE_LATENCY: Duration = Duration::from_millis(300);
/// Higher latency, for runs in which the leader must reach the seed node before the object store answers. The leader
/// contacts a machine within two seconds after the machine's network connection is restored.
const HIGH_STORE_LATENCY: Duration = Duration::from_secs(2);
/// How often to check for the claim.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
const SEED_NODE: &str = "n1";
/// The name of the claim of epoch 1 in the object store.
const CLAIM_KEY: &str = "generations/00000000000000000001.json";
/// The object that declares the claim void, which means that its epoch never began.
const VOID_CLAIM_KEY: &str = "generations/00000000000000000001.void.json";

pub(super) fn plan(seed: u64) -> Plan {
    Plan {
        seed_nodes: 1,
        snapshot_interval: Some(SNAPSHOT_INTERVAL),
        ..Plan::new(seed, MACHINES)
    }
}

pub(super) async fn play(world: World) -> turmoil::Result {
    wait_for_cluster(&world).await;
    wait_until(&world, "all replicas", async || {
        (world.cluster_views().len() == MACHINES).then_some(())
    })
    .await;
    wait_until(&world, "a snapshot", async || newest_snapshot(&world)).await;
    world.allow_container_stops(SEED_NODE);
    world.ask_driver(DriverAction::CutOff(SEED_NODE.to_owned()));
    world.ask_driver(DriverAction::RestartProcess(SEED_NODE.to_owned()));
    world.bucket().set_extra_latency(STORE_LATENCY);
    world.set_waiting_for("a claim");
    while world.bucket().content(CLAIM_KEY).is_none() {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let seed_node_dies = world.dice().coin("seed-dies");
    if seed_node_dies {
        world.ask_driver(DriverAction::RestartProcess(SEED_NODE.to_owned()));
    } else {
        world.bucket().set_extra_latency(HIGH_STORE_LATENCY);
    }
    world.ask_driver(DriverAction::Heal(SEED_NODE.to_owned()));
    let views = world.cluster_views();
    let revisions = views.values().map(|view| view.view.revision());
    let revision_at_claim = revisions.max().unwrap_or_default();
    wait_until(
        &world,
        "the seed node to rejoin the running cluster",
        async || {
            let views = world.cluster_views();
            let soft_state = &views.get(SEED_NODE)?.soft_state;
            (soft_state.cluster.epoch == 0).then_some(())
        },
    )
    .await;
    world.bucket().set_extra_latency(Duration::ZERO);
    wait_until(&world, "a void claim", async || {
        world.bucket().content(VOID_CLAIM_KEY)
    })
    .await;
    wait_until(&world, "a snapshot newer than the claim", async || {
        let (_, header) = newest_snapshot(&world)?;
        (header.epoch == 0 && header.revision > revision_at_claim).then_some(())
    })
    .await;
    let counter = if seed_node_dies {
        CLAIMANT_DIED
    } else {
        CLAIM_INTERRUPTED
    };
    world.count(counter, 1);
    Ok(())
}
