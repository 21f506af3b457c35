//! Tests of claims. A claim is an object in the archive (the object store) that gives one node the right to begin an
//! epoch. That node is the claimant. An epoch is a generation of the cluster; each recovery or restore begins a new
//! epoch. A seed is a node that other nodes contact to join the cluster.
//!
//! The tests check which cluster owns the archive, and what happens if an epoch is claimed but never begins.

use kagero_client::client::Client;
use kagero_interfaces::testing::network::TestNet;
use kagero_interfaces::testing::objects::MemoryObjectStore;
use kagero_protocol::testing::peer_address;
use kagero_replica::testing::host::{env, eventually, retry_until_ok};
use serde_json::{Value, json};
use tokio::time::{Duration, sleep};

use super::restore::{
    RECOVERY, config_map_exists, epoch, snapshots, start, start_seeds, start_three, status,
    wait_for_snapshot, wait_for_voters, write,
};
use crate::tests::host::{Host, options};
use crate::{FinalSave, Options};

/// A snapshot interval so long that only a new leader's first snapshot is taken.
const LONG_SNAPSHOT_INTERVAL: Duration = Duration::from_secs(3_600);

/// Reads the claim for this epoch from the archive.
fn read_claim(bucket: &MemoryObjectStore, epoch: u64) -> Option<Value> {
    let name = format!("generations/{epoch:020}.json");
    let objects = bucket.objects.borrow();
    serde_json::from_slice(objects.get(&name)?).ok()
}

/// Options for a node whose only seed is n1.
fn single_seed_options(number: u16) -> Options {
    Options {
        seeds: vec![peer_address(1)],
        ..options(number)
    }
}

/// Starts n1, the only seed, on a network where it can be cut off. Each start needs a different `random_seed`.
async fn start_seed(net: &TestNet, bucket: &MemoryObjectStore, random_seed: u64) -> Host {
    let mut env = env(net, random_seed);
    env.objects = Some(bucket.as_objects());
    env.network = net.network_of(peer_address(1));
    Host::start_in(env, single_seed_options(1)).await
}

/// Starts a cluster of one seed and two other nodes. The seed then restarts while it is cut off from the other nodes,
/// which keep running. The seed finds no cluster, so it claims the next epoch. Returns the other nodes and the seed. At
/// that moment the claim is stored, but the object store has not responded yet.
async fn claim_while_the_cluster_runs(
    net: &TestNet,
    bucket: &MemoryObjectStore,
) -> (Vec<Host>, Host) {
    let first = start_seed(net, bucket, 1).await;
    eventually("the node leads", || first.is_leading()).await;
    let mut others = Vec::new();
    for number in [2, 3] {
        others.push(start(net, bucket, single_seed_options(number), number.into()).await);
    }
    let client = first.client(net);
    wait_for_voters(&client, 3).await;
    let write_revision = write(&client, "before").await;
    wait_for_snapshot(bucket, write_revision).await;
    drop(first);
    eventually("another leader", || others.iter().any(Host::is_leading)).await;
    // Wait until everything is saved. Otherwise a newer snapshot could appear while the seed loads the state, and the
    // seed would load the state again.
    sleep(Duration::from_secs(60)).await;
    net.cut_off.borrow_mut().insert(peer_address(1));
    let seed = start_seed(net, bucket, 11).await;
    bucket.delay.set(Duration::from_secs(3));
    eventually("a claim", || read_claim(bucket, 1).is_some()).await;
    assert_eq!(epoch(&seed), None, "the seed should still be waiting");
    net.cut_off.borrow_mut().clear();
    (others, seed)
}

/// Checks that the cluster continues as if nothing had been claimed: snapshots are saved, and a recovery succeeds.
async fn assert_claim_had_no_effect(
    net: &TestNet,
    bucket: &MemoryObjectStore,
    others: Vec<Host>,
    seed: Host,
) {
    eventually("the seed joins", || epoch(&seed) == Some(0)).await;
    bucket.delay.set(Duration::ZERO);
    let client = others[0].client(net);
    wait_for_voters(&client, 3).await;
    let write_revision = write(&client, "after").await;
    wait_for_snapshot(bucket, write_revision).await;
    let (_, newest) = snapshots(bucket).pop().unwrap();
    assert_eq!(newest.epoch, 0);
    // The unused claim for epoch 1 has been marked as void.
    assert_eq!(
        bucket.names("generations/00000000000000000001.void").len(),
        1
    );
    drop(others);
    sleep(Duration::from_secs(10)).await;
    let client = seed.client(net).with_timeout(Duration::from_secs(60));
    let mut request = json!({"dead": ["n2", "n3"]});
    request["confirm"] = client.post(RECOVERY, &request).await.unwrap()["confirm"].clone();
    client.post(RECOVERY, &request).await.unwrap();
    eventually("the node leads", || seed.is_leading()).await;
    assert_eq!(epoch(&seed), Some(2), "epoch 1 should be skipped");
    assert_eq!(read_claim(bucket, 2).unwrap()["purpose"], "recovery");
    assert!(config_map_exists(&client, "after").await);
}

/// The running cluster's leader connects to the claimant while the claim is being written.
#[actix::test]
async fn an_interrupted_bootstrap_does_not_block_the_running_cluster() {
    tokio::time::pause();
    let (net, bucket) = (TestNet::default(), MemoryObjectStore::default());
    let (others, seed) = claim_while_the_cluster_runs(&net, &bucket).await;
    assert_claim_had_no_effect(&net, &bucket, others, seed).await;
}

/// The claimant dies before it begins its epoch. The cluster saves snapshots again after the claimant's node restarts.
#[actix::test]
async fn a_dead_claimant_blocks_snapshots_only_until_it_restarts() {
    tokio::time::pause();
    let (net, bucket) = (TestNet::default(), MemoryObjectStore::default());
    let (others, claimant) = claim_while_the_cluster_runs(&net, &bucket).await;
    drop(claimant);
    // The cluster cannot know that the claimant is dead, so it must respect the claim until it has proof.
    bucket.delay.set(Duration::ZERO);
    let write_revision = write(&others[0].client(&net), "meanwhile").await;
    sleep(Duration::from_secs(60)).await;
    let (_, newest) = snapshots(&bucket).pop().unwrap();
    assert!(
        newest.revision < write_revision,
        "nothing should be saved while the claimed epoch may begin"
    );
    let leader = others.iter().find(|host| host.is_leading()).unwrap();
    let problem = status(&leader.client(&net)).await["snapshots"]["problem"].clone();
    let problem = problem.as_str().unwrap().to_owned();
    assert!(problem.contains("start Kagero on n1 again"), "{problem}");
    let restarted = start_seed(&net, &bucket, 21).await;
    assert_claim_had_no_effect(&net, &bucket, others, restarted).await;
}

/// The object store has stored the claim, but responds slowly. Meanwhile a second node sees the claim, and sees that
/// the claimant has no cluster yet. The second node must wait, and must not claim the next epoch.
#[actix::test]
async fn no_node_skips_a_claim_whose_epoch_may_still_begin() {
    tokio::time::pause();
    let (net, bucket) = (TestNet::default(), MemoryObjectStore::default());
    let seeds = |numbers: &[u16]| numbers.iter().map(|number| peer_address(*number)).collect();
    let own_options = Options {
        seeds: seeds(&[2]),
        ..options(2)
    };
    bucket.response_delay.set(Duration::from_secs(18));
    let claimant = start(&net, &bucket, own_options, 2).await;
    eventually("a claim", || read_claim(&bucket, 0).is_some()).await;
    bucket.response_delay.set(Duration::ZERO);
    let second_node_options = Options {
        seeds: seeds(&[1, 2]),
        ..options(1)
    };
    let other = start(&net, &bucket, second_node_options, 1).await;
    sleep(Duration::from_secs(17)).await;
    assert_eq!((epoch(&claimant), epoch(&other)), (None, None));
    eventually("the claimant leads", || claimant.is_leading()).await;
    eventually("the other joins", || epoch(&other) == Some(0)).await;
    assert_eq!(read_claim(&bucket, 1), None);
}

/// A leader connects to the restarted seed while the seed loads the state, before the seed has claimed an epoch.
#[actix::test]
async fn a_bootstrap_interrupted_while_loading_claims_nothing() {
    tokio::time::pause();
    let (net, bucket) = (TestNet::default(), MemoryObjectStore::default());
    let first = start_seed(&net, &bucket, 1).await;
    eventually("the node leads", || first.is_leading()).await;
    let second = start(&net, &bucket, single_seed_options(2), 2).await;
    let third = start(&net, &bucket, single_seed_options(3), 3).await;
    let client = first.client(&net);
    wait_for_voters(&client, 3).await;
    let write_revision = write(&client, "kept").await;
    wait_for_snapshot(&bucket, write_revision).await;
    drop(first);
    eventually("another leader", || {
        second.is_leading() || third.is_leading()
    })
    .await;
    net.cut_off.borrow_mut().insert(peer_address(1));
    let restarted = start_seed(&net, &bucket, 11).await;
    // The restarted seed waits for 3 s before it reads the archive. Make that read slow.
    sleep(Duration::from_secs(2)).await;
    bucket.delay.set(Duration::from_secs(10));
    sleep(Duration::from_secs(15)).await;
    net.cut_off.borrow_mut().clear();
    eventually("the seed joins", || epoch(&restarted) == Some(0)).await;
    bucket.delay.set(Duration::ZERO);
    sleep(Duration::from_secs(60)).await;
    assert_eq!(
        bucket.names("generations/").len(),
        1,
        "expected no new claim"
    );
}

/// Starts a cluster whose first node is configured without an archive, and so claims nothing. Then kills that node, so
/// that the next leader uses the archive.
async fn start_cluster_founded_without_archive(
    net: &TestNet,
    bucket: &MemoryObjectStore,
    numbers: [u16; 3],
) -> Vec<Host> {
    let own_options = |number| Options {
        seeds: vec![peer_address(numbers[0])],
        ..options(number)
    };
    let first = Host::start(net, own_options(numbers[0]), numbers[0].into()).await;
    eventually("the node leads", || first.is_leading()).await;
    let mut others = Vec::new();
    for number in &numbers[1..] {
        others.push(start(net, bucket, own_options(*number), (*number).into()).await);
    }
    wait_for_voters(&first.client(net), 3).await;
    drop(first);
    eventually("another leader", || others.iter().any(Host::is_leading)).await;
    others
}

/// Waits for an Event with this reason, and returns its message.
async fn wait_for_event(client: &Client, reason: &str) -> String {
    retry_until_ok("an event", async || {
        let events = client.get("/api/v1/namespaces/default/events").await;
        let events = events.map_err(|error| error.to_string())?;
        let mut events = events["items"].as_array().unwrap().iter();
        let found = events.find(|event| event["reason"] == reason);
        found
            .map(|event| event["message"].to_string())
            .ok_or_else(|| reason.to_owned())
    })
    .await
}

#[actix::test]
async fn a_cluster_claims_its_archive_and_another_cluster_cannot_save_there() {
    tokio::time::pause();
    let (net, other_net, bucket) = (
        TestNet::default(),
        TestNet::default(),
        MemoryObjectStore::default(),
    );
    let hosts = start_cluster_founded_without_archive(&net, &bucket, [1, 2, 3]).await;
    let client = hosts[0].client(&net);
    let write_revision = write(&client, "kept").await;
    wait_for_snapshot(&bucket, write_revision).await;
    let first_claim = read_claim(&bucket, 0).unwrap();
    // The purpose "keeping" means that a running cluster claimed the archive to save its snapshots there.
    assert_eq!(first_claim["purpose"], "keeping");
    let cluster = snapshots(&bucket).pop().unwrap().1.cluster;
    assert_eq!(first_claim["cluster"], cluster);

    let others = start_cluster_founded_without_archive(&other_net, &bucket, [7, 8, 9]).await;
    let client = others[0].client(&other_net);
    write(&client, "other").await;
    let message = wait_for_event(&client, "SnapshotFailed").await;
    let id = format!("{cluster:016x}");
    // The Event explains that two clusters cannot save their snapshots at the same URL.
    assert!(
        message.contains("one URL holds one cluster") && message.contains(&id),
        "{message}"
    );
    let leader = others.iter().find(|host| host.is_leading()).unwrap();
    let metrics = leader.client(&other_net).text("/metrics").await.unwrap();
    assert!(
        metrics.contains("\nkagero_snapshot_refused 1\n"),
        "{metrics}"
    );
    let problem = status(&client).await["snapshots"]["problem"].to_string();
    assert!(problem.contains("one URL holds one cluster"), "{problem}");
    sleep(Duration::from_secs(60)).await;
    let foreign_snapshots = snapshots(&bucket)
        .into_iter()
        .filter(|(_, header)| header.cluster != cluster);
    assert_eq!(foreign_snapshots.count(), 0);
    let own_folder = format!("rosters/{id}/");
    assert_eq!(
        bucket.names("rosters/").len(),
        bucket.names(&own_folder).len()
    );
    assert_eq!(bucket.names("generations/").len(), 1);

    // The operator shuts the first cluster down and empties the archive. The second cluster can now claim it.
    drop(hosts);
    bucket.objects.borrow_mut().clear();
    let write_revision = write(&client, "own").await;
    wait_for_snapshot(&bucket, write_revision).await;
    assert_ne!(read_claim(&bucket, 0).unwrap()["cluster"], cluster);
    wait_for_event(&client, "SnapshotSaved").await;
}

/// All nodes are lost except a standby (a non-voter that has the state). This survivor registered after the newest
/// snapshot, so the restarted seeds can learn about the survivor only from the archive's node list (`rosters/`).
#[actix::test]
async fn no_restore_begins_while_a_survivor_that_registered_late_is_alive() {
    tokio::time::pause();
    let (net, bucket) = (TestNet::default(), MemoryObjectStore::default());
    let rare_snapshot_options = |number| Options {
        snapshot_interval: LONG_SNAPSHOT_INTERVAL,
        ..options(number)
    };
    let mut hosts = Vec::new();
    for number in 1..=3 {
        hosts.push(start(&net, &bucket, rare_snapshot_options(number), number.into()).await);
    }
    eventually("a snapshot", || !snapshots(&bucket).is_empty()).await;
    let before = snapshots(&bucket);
    let standby = start(&net, &bucket, rare_snapshot_options(4), 4).await;
    let write_revision = write(&hosts[0].client(&net), "late").await;
    let has_write = || {
        let cluster_view = standby.node.cluster_view.borrow();
        let cluster_view = cluster_view.as_ref();
        cluster_view.is_some_and(|cluster_view| cluster_view.view.revision() >= write_revision)
    };
    eventually("the standby has the write", has_write).await;
    // The node list is written once a second at most.
    sleep(Duration::from_secs(1)).await;
    assert_eq!(snapshots(&bucket), before, "no new snapshot should exist");
    let node_lists = bucket.names("rosters/");
    assert_eq!(node_lists.len(), 1, "only the newest list should be kept");
    let operations = bucket.operation_count.get();
    sleep(Duration::from_secs(60)).await;
    assert_eq!(
        bucket.operation_count.get(),
        operations,
        "an idle cluster should not use the object store"
    );
    drop(hosts);
    let hosts = start_seeds(&net, &bucket, 100).await;
    sleep(Duration::from_secs(60)).await;
    assert!(hosts.iter().all(|host| epoch(host).is_none()));
    assert!(has_write(), "the survivor should still have the write");
    drop(standby);
    eventually("a leader", || hosts.iter().any(Host::is_leading)).await;
    assert!(!config_map_exists(&hosts[0].client(&net), "late").await);
}

/// Before a node claims the next epoch, it must contact the previous claimant, even if that claimant is not a seed.
#[actix::test]
async fn a_claim_lists_the_address_of_its_claimant() {
    tokio::time::pause();
    let (net, other_net, bucket) = (
        TestNet::default(),
        TestNet::default(),
        MemoryObjectStore::default(),
    );
    let standalone = Options {
        init: true,
        ..options(9)
    };
    let standalone = start(&other_net, &bucket, standalone, 9).await;
    eventually("the node leads", || standalone.is_leading()).await;
    let claim_seeds = read_claim(&bucket, 0).unwrap()["seeds"].clone();
    let claim_seeds = claim_seeds.as_array().unwrap();
    assert!(
        claim_seeds.contains(&json!(peer_address(9))),
        "{claim_seeds:?}"
    );
    let hosts = start_seeds(&net, &bucket, 100).await;
    sleep(Duration::from_secs(60)).await;
    assert!(hosts.iter().all(|host| epoch(host).is_none()));
}

#[actix::test]
async fn a_lone_voter_saves_its_state_before_it_exits() {
    tokio::time::pause();
    let (net, bucket) = (TestNet::default(), MemoryObjectStore::default());
    let standalone = Options {
        snapshot_interval: LONG_SNAPSHOT_INTERVAL,
        seeds: vec![peer_address(1)],
        ..options(1)
    };
    let mut host = start(&net, &bucket, standalone, 1).await;
    eventually("a snapshot", || !snapshots(&bucket).is_empty()).await;
    let client = host.client(&net);
    let write_revision = write(&client, "last").await;
    assert!(!host.node.transfer_leadership(Duration::from_secs(1)).await);
    assert!(host.node.is_last_voter());
    assert!(snapshots(&bucket).pop().unwrap().1.revision < write_revision);
    let timeout = Duration::from_secs(5);
    assert_eq!(host.node.save_state(timeout).await, FinalSave::Saved);
    assert!(snapshots(&bucket).pop().unwrap().1.revision >= write_revision);
    write(&client, "lost").await;
    bucket.delay.set(Duration::from_secs(3));
    let timed_out = FinalSave::Failed("it took more than 5 s".to_owned());
    assert_eq!(host.node.save_state(timeout).await, timed_out);

    let mut hosts = start_three(&TestNet::default(), &MemoryObjectStore::default(), 100).await;
    let leader = hosts.iter().position(Host::is_leading).unwrap();
    let mut leader = hosts.swap_remove(leader);
    assert!(
        leader
            .node
            .transfer_leadership(Duration::from_secs(1))
            .await
    );
    assert_eq!(leader.node.save_state(timeout).await, FinalSave::NotLeader);
    let other = Host::start(&TestNet::default(), single_seed_options(2), 2).await;
    assert_eq!(other.node.save_state(timeout).await, FinalSave::NoArchive);
}
