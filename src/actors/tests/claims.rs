//! Tests of which cluster owns the archive, and of how a claim whose epoch never began affects running clusters, new
//! clusters and recoveries.

use serde_json::{Value, json};
use tokio::time::{Duration, sleep};

use super::restore::{
    RECOVERY, epoch, exists, snapshots, start, start_seeds, start_three, status, wait_for_snapshot,
    wait_for_voters, write,
};
use crate::actors::testing::host::{Host, env, eventually, options, peer_address, retry_until_ok};
use crate::actors::testing::network::Wires;
use crate::actors::testing::objects::MemoryObjectStore;
use crate::cli::client::Client;
use crate::node::{FinalSave, Options};

/// A snapshot interval so long that only a new leader's first snapshot is taken.
const LONG_SNAPSHOT_INTERVAL: Duration = Duration::from_secs(3_600);

fn claim(bucket: &MemoryObjectStore, epoch: u64) -> Option<Value> {
    let name = format!("generations/{epoch:020}.json");
    let objects = bucket.objects.borrow();
    serde_json::from_slice(objects.get(&name)?).ok()
}

/// A node whose only seed is the first one.
fn single_seed_options(number: u16) -> Options {
    Options {
        seeds: vec![peer_address(1)],
        ..options(number)
    }
}

/// The only seed, which can be cut off.
async fn start_seed(wires: &Wires, bucket: &MemoryObjectStore, number: u64) -> Host {
    let mut env = env(wires, number);
    env.objects = Some(bucket.as_objects());
    env.network = wires.network_of(peer_address(1));
    Host::start_in(env, single_seed_options(1)).await
}

/// Starts a cluster of one seed and two other nodes. The seed restarts while it is cut off from the others, which keep
/// running. So it finds no cluster, and claims the next epoch. Returns all hosts once the claim is written, but before
/// the store responds.
async fn claim_while_the_cluster_runs(
    wires: &Wires,
    bucket: &MemoryObjectStore,
) -> (Vec<Host>, Host) {
    let first = start_seed(wires, bucket, 1).await;
    eventually("the node leads", || first.leads()).await;
    let mut others = Vec::new();
    for number in [2, 3] {
        others.push(start(wires, bucket, single_seed_options(number), number.into()).await);
    }
    let client = first.client(wires);
    wait_for_voters(&client, 3).await;
    let written = write(&client, "before").await;
    wait_for_snapshot(bucket, written).await;
    drop(first);
    eventually("another leader", || others.iter().any(Host::leads)).await;
    // Wait until everything is saved: a node that loads a snapshot starts over if there is a newer one.
    sleep(Duration::from_secs(60)).await;
    wires.cut_off.borrow_mut().insert(peer_address(1));
    let seed = start_seed(wires, bucket, 11).await;
    bucket.delay.set(Duration::from_secs(3));
    eventually("a claim", || claim(bucket, 1).is_some()).await;
    assert_eq!(epoch(&seed), None, "the claim is still unanswered");
    wires.cut_off.borrow_mut().clear();
    (others, seed)
}

/// Checks that the cluster continues as if nothing had been claimed: it saves its state, and it can be recovered.
async fn assert_claim_had_no_effect(
    wires: &Wires,
    bucket: &MemoryObjectStore,
    others: Vec<Host>,
    seed: Host,
) {
    eventually("the seed joins", || epoch(&seed) == Some(0)).await;
    bucket.delay.set(Duration::ZERO);
    let client = others[0].client(wires);
    wait_for_voters(&client, 3).await;
    let written = write(&client, "after").await;
    wait_for_snapshot(bucket, written).await;
    let (_, newest) = snapshots(bucket).pop().unwrap();
    assert_eq!(newest.epoch, 0);
    assert_eq!(
        bucket.names("generations/00000000000000000001.void").len(),
        1
    );
    drop(others);
    sleep(Duration::from_secs(10)).await;
    let client = seed.client(wires).with_deadline(Duration::from_secs(60));
    let mut request = json!({"dead": ["n2", "n3"]});
    request["confirm"] = client.post(RECOVERY, &request).await.unwrap()["confirm"].clone();
    client.post(RECOVERY, &request).await.unwrap();
    eventually("the node leads", || seed.leads()).await;
    assert_eq!(epoch(&seed), Some(2), "epoch 1 stays claimed");
    assert_eq!(claim(bucket, 2).unwrap()["purpose"], "recovery");
    assert!(exists(&client, "after").await);
}

/// The leader connects while the claim is being written.
#[actix::test]
async fn a_bootstrap_that_a_leader_interrupts_blocks_nothing() {
    tokio::time::pause();
    let (wires, bucket) = (Wires::default(), MemoryObjectStore::default());
    let (others, seed) = claim_while_the_cluster_runs(&wires, &bucket).await;
    assert_claim_had_no_effect(&wires, &bucket, others, seed).await;
}

/// The node that claims the epoch dies at once.
#[actix::test]
async fn a_bootstrap_whose_claimant_dies_blocks_nothing() {
    tokio::time::pause();
    let (wires, bucket) = (Wires::default(), MemoryObjectStore::default());
    let (others, claimant) = claim_while_the_cluster_runs(&wires, &bucket).await;
    drop(claimant);
    // Until its death is proven, the node that made the claim may be alive elsewhere.
    bucket.delay.set(Duration::ZERO);
    let written = write(&others[0].client(&wires), "meanwhile").await;
    sleep(Duration::from_secs(60)).await;
    let (_, newest) = snapshots(&bucket).pop().unwrap();
    assert!(
        newest.revision < written,
        "nothing is saved while the claim is open"
    );
    let leader = others.iter().find(|host| host.leads()).unwrap();
    let problem = status(&leader.client(&wires)).await["snapshots"]["problem"].clone();
    let problem = problem.as_str().unwrap().to_owned();
    assert!(problem.contains("start Kagero on n1 again"), "{problem}");
    let restarted = start_seed(&wires, &bucket, 21).await;
    assert_claim_had_no_effect(&wires, &bucket, others, restarted).await;
}

/// The store has the claim, but responds slowly. Another node with more seeds sees the claim, and sees that the
/// claimant has no cluster yet.
#[actix::test]
async fn no_node_skips_a_claim_whose_epoch_may_still_begin() {
    tokio::time::pause();
    let (wires, bucket) = (Wires::default(), MemoryObjectStore::default());
    let seeds = |numbers: &[u16]| numbers.iter().map(|number| peer_address(*number)).collect();
    let own_options = Options {
        seeds: seeds(&[2]),
        ..options(2)
    };
    bucket.answers_after.set(Duration::from_secs(18));
    let claimant = start(&wires, &bucket, own_options, 2).await;
    eventually("a claim", || claim(&bucket, 0).is_some()).await;
    bucket.answers_after.set(Duration::ZERO);
    let more_seeds = Options {
        seeds: seeds(&[1, 2]),
        ..options(1)
    };
    let other = start(&wires, &bucket, more_seeds, 1).await;
    sleep(Duration::from_secs(17)).await;
    assert_eq!((epoch(&claimant), epoch(&other)), (None, None));
    eventually("the claimant leads", || claimant.leads()).await;
    eventually("the other joins", || epoch(&other) == Some(0)).await;
    assert_eq!(claim(&bucket, 1), None);
}

/// A leader connects while the state is being loaded, before anything is claimed.
#[actix::test]
async fn a_bootstrap_interrupted_while_loading_claims_nothing() {
    tokio::time::pause();
    let (wires, bucket) = (Wires::default(), MemoryObjectStore::default());
    let first = start_seed(&wires, &bucket, 1).await;
    eventually("the node leads", || first.leads()).await;
    let second = start(&wires, &bucket, single_seed_options(2), 2).await;
    let third = start(&wires, &bucket, single_seed_options(3), 3).await;
    let client = first.client(&wires);
    wait_for_voters(&client, 3).await;
    let written = write(&client, "kept").await;
    wait_for_snapshot(&bucket, written).await;
    drop(first);
    eventually("another leader", || second.leads() || third.leads()).await;
    wires.cut_off.borrow_mut().insert(peer_address(1));
    let restarted = start_seed(&wires, &bucket, 11).await;
    // The node waits 3 s, and then for the store.
    sleep(Duration::from_secs(2)).await;
    bucket.delay.set(Duration::from_secs(10));
    sleep(Duration::from_secs(15)).await;
    wires.cut_off.borrow_mut().clear();
    eventually("the seed joins", || epoch(&restarted) == Some(0)).await;
    bucket.delay.set(Duration::ZERO);
    sleep(Duration::from_secs(60)).await;
    assert_eq!(bucket.names("generations/").len(), 1, "nothing was claimed");
}

/// Starts a cluster whose first node has no archive, and then kills that node.
async fn cluster_with_late_archive(
    wires: &Wires,
    bucket: &MemoryObjectStore,
    numbers: [u16; 3],
) -> Vec<Host> {
    let own_options = |number| Options {
        seeds: vec![peer_address(numbers[0])],
        ..options(number)
    };
    let first = Host::start(wires, own_options(numbers[0]), numbers[0].into()).await;
    eventually("the node leads", || first.leads()).await;
    let mut others = Vec::new();
    for number in &numbers[1..] {
        others.push(start(wires, bucket, own_options(*number), (*number).into()).await);
    }
    wait_for_voters(&first.client(wires), 3).await;
    drop(first);
    eventually("another leader", || others.iter().any(Host::leads)).await;
    others
}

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
    let (wires, other_wires, bucket) = (
        Wires::default(),
        Wires::default(),
        MemoryObjectStore::default(),
    );
    let hosts = cluster_with_late_archive(&wires, &bucket, [1, 2, 3]).await;
    let client = hosts[0].client(&wires);
    let written = write(&client, "kept").await;
    wait_for_snapshot(&bucket, written).await;
    let first_claim = claim(&bucket, 0).unwrap();
    assert_eq!(first_claim["purpose"], "keeping");
    let cluster = snapshots(&bucket).pop().unwrap().1.cluster;
    assert_eq!(first_claim["cluster"], cluster);

    let others = cluster_with_late_archive(&other_wires, &bucket, [7, 8, 9]).await;
    let client = others[0].client(&other_wires);
    write(&client, "other").await;
    let refused = wait_for_event(&client, "SnapshotFailed").await;
    let id = format!("{cluster:016x}");
    assert!(
        refused.contains("one URL holds one cluster") && refused.contains(&id),
        "{refused}"
    );
    let leader = others.iter().find(|host| host.leads()).unwrap();
    let metrics = leader.client(&other_wires).text("/metrics").await.unwrap();
    assert!(
        metrics.contains("\nkagero_snapshot_refused 1\n"),
        "{metrics}"
    );
    let problem = status(&client).await["snapshots"]["problem"].to_string();
    assert!(problem.contains("one URL holds one cluster"), "{problem}");
    sleep(Duration::from_secs(60)).await;
    let foreign = snapshots(&bucket)
        .into_iter()
        .filter(|(_, header)| header.cluster != cluster);
    assert_eq!(foreign.count(), 0);
    let id = format!("rosters/{id}/");
    assert_eq!(bucket.names("rosters/").len(), bucket.names(&id).len());
    assert_eq!(bucket.names("generations/").len(), 1);

    // The operator shuts the other cluster down.
    drop(hosts);
    bucket.objects.borrow_mut().clear();
    let written = write(&client, "own").await;
    wait_for_snapshot(&bucket, written).await;
    assert_ne!(claim(&bucket, 0).unwrap()["cluster"], cluster);
    wait_for_event(&client, "SnapshotSaved").await;
}

/// The newest snapshot does not contain the survivor.
#[actix::test]
async fn a_survivor_that_registered_late_is_asked_too() {
    tokio::time::pause();
    let (wires, bucket) = (Wires::default(), MemoryObjectStore::default());
    let slow_snapshot_options = |number| Options {
        snapshot_interval: LONG_SNAPSHOT_INTERVAL,
        ..options(number)
    };
    let mut hosts = Vec::new();
    for number in 1..=3 {
        hosts.push(
            start(
                &wires,
                &bucket,
                slow_snapshot_options(number),
                number.into(),
            )
            .await,
        );
    }
    eventually("a snapshot", || !snapshots(&bucket).is_empty()).await;
    let before = snapshots(&bucket);
    let standby = start(&wires, &bucket, slow_snapshot_options(4), 4).await;
    let written = write(&hosts[0].client(&wires), "late").await;
    let has_write = || {
        let known = standby.node.cluster_view.borrow();
        let known = known.as_ref();
        known.is_some_and(|known| known.view.revision() >= written)
    };
    eventually("the standby has the write", has_write).await;
    // The node list is written once a second at most.
    sleep(Duration::from_secs(1)).await;
    assert_eq!(snapshots(&bucket), before, "no snapshot has the standby");
    let node_lists = bucket.names("rosters/");
    assert_eq!(node_lists.len(), 1, "only the newest list is kept");
    let operations = bucket.operation_count.get();
    sleep(Duration::from_secs(60)).await;
    assert_eq!(
        bucket.operation_count.get(),
        operations,
        "an idle cluster does not use the store"
    );
    drop(hosts);
    let hosts = start_seeds(&wires, &bucket, 100).await;
    sleep(Duration::from_secs(60)).await;
    assert!(hosts.iter().all(|host| epoch(host).is_none()));
    assert!(has_write(), "the survivor still has the write");
    drop(standby);
    eventually("a leader", || hosts.iter().any(Host::leads)).await;
    assert!(!exists(&hosts[0].client(&wires), "late").await);
}

/// A node that wants to claim the next epoch also asks the claimant, although the claimant is not one of its seeds.
#[actix::test]
async fn a_claim_names_its_claimant() {
    tokio::time::pause();
    let (wires, other_wires, bucket) = (
        Wires::default(),
        Wires::default(),
        MemoryObjectStore::default(),
    );
    let standalone = Options {
        init: true,
        ..options(9)
    };
    let standalone = start(&other_wires, &bucket, standalone, 9).await;
    eventually("the node leads", || standalone.leads()).await;
    let claim_seeds = claim(&bucket, 0).unwrap()["seeds"].clone();
    let claim_seeds = claim_seeds.as_array().unwrap();
    assert!(
        claim_seeds.contains(&json!(peer_address(9))),
        "{claim_seeds:?}"
    );
    let hosts = start_seeds(&wires, &bucket, 100).await;
    sleep(Duration::from_secs(60)).await;
    assert!(hosts.iter().all(|host| epoch(host).is_none()));
}

#[actix::test]
async fn a_lone_voter_saves_its_state_before_it_exits() {
    tokio::time::pause();
    let (wires, bucket) = (Wires::default(), MemoryObjectStore::default());
    let standalone = Options {
        snapshot_interval: LONG_SNAPSHOT_INTERVAL,
        seeds: vec![peer_address(1)],
        ..options(1)
    };
    let mut host = start(&wires, &bucket, standalone, 1).await;
    eventually("a snapshot", || !snapshots(&bucket).is_empty()).await;
    let client = host.client(&wires);
    let written = write(&client, "last").await;
    assert!(!host.node.transfer_leadership(Duration::from_secs(1)).await);
    assert!(host.node.is_last_voter());
    assert!(snapshots(&bucket).pop().unwrap().1.revision < written);
    let timeout = Duration::from_secs(5);
    assert_eq!(host.node.save_state(timeout).await, FinalSave::Saved);
    assert!(snapshots(&bucket).pop().unwrap().1.revision >= written);
    write(&client, "lost").await;
    bucket.delay.set(Duration::from_secs(3));
    let timed_out = FinalSave::Failed("it took more than 5 s".to_owned());
    assert_eq!(host.node.save_state(timeout).await, timed_out);

    let mut hosts = start_three(&Wires::default(), &MemoryObjectStore::default(), 100).await;
    let leader = hosts.iter().position(Host::leads).unwrap();
    let mut leader = hosts.swap_remove(leader);
    assert!(
        leader
            .node
            .transfer_leadership(Duration::from_secs(1))
            .await
    );
    assert_eq!(leader.node.save_state(timeout).await, FinalSave::NotLeader);
    let other = Host::start(&Wires::default(), single_seed_options(2), 2).await;
    assert_eq!(other.node.save_state(timeout).await, FinalSave::NoArchive);
}
