//! Tests the backups of volumes on workers, and on other nodes without a replica.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kagero_client::backup::save::save;
use kagero_client::client::{Client, Patch};
use kagero_client::wait::Deadline;
use kagero_interfaces::entropy::Entropy;
use kagero_interfaces::network::PeerRole;
use kagero_interfaces::repositories::Failure;
use kagero_interfaces::testing::network::TestNet;
use kagero_interfaces::testing::objects::MemoryObjectStore;
use kagero_interfaces::volumes::MemoryDisk;
use kagero_protocol::testing::peer_address;
use kagero_records::backups::INTERVAL;
use kagero_replica::testing::host::{env, eventually};
use kagero_resource::cache::storage::{RESTORE_FROM, SELECTED_NODE};
use kagero_volumes::backup::depot::{ClaimId, Depot, Holding};
use kagero_volumes::backup::remote::{Members, RemoteDepot};
use kagero_volumes::backup::source::Source;
use serde_json::{Value, json};

use super::any_node::{CLAIM, CLAIMS, create_claim, start_members, start_with_volumes};
use super::restore::wait_for_voters;
use super::workers::{
    secret, start_member_and_worker, wait_for_worker_node, worker, worker_identity_with_key,
};
use crate::tests::host::{Host, options};

/// Three members with a store, and the worker n4.
async fn start(net: &TestNet) -> (Vec<Host>, Host, Arc<MemoryDisk>) {
    tokio::time::pause();
    let (bucket, mut members) = (MemoryObjectStore::default(), Vec::new());
    for number in 1..=3_u16 {
        let mut env = env(net, number.into());
        env.network = net.network_as(PeerRole::Member, &secret());
        env.objects = Some(bucket.as_objects());
        members.push(Host::start_in(env, options(number)).await);
    }
    wait_for_voters(&members[0].client(net), 3).await;
    let mut env = env(net, 4);
    env.network = net.network_as(worker(), &secret());
    let (host, disk) = start_with_volumes(env, options(4)).await;
    (members, host, disk)
}

/// The depot of a process with this role, which asks n2 first. Its certificate must count, not the name that it gives.
fn depot_as(net: &TestNet, host: &Host, role: PeerRole) -> RemoteDepot {
    RemoteDepot {
        members: Rc::new(Members {
            node: "n1".to_owned(),
            network: net.network_as(role, &secret()),
            find: host.node.find_replicas.clone(),
            entropy: Entropy::from_seed(1),
            last: Some(peer_address(2)).into(),
        }),
        own: None,
        cluster_view: host.node.cluster_view.clone(),
    }
}

fn holding(claim: &Value) -> Holding {
    let claim = serde_json::from_value(claim["metadata"].clone()).unwrap();
    Holding {
        claim,
        generation: 0,
        last_backup: None,
    }
}

async fn create_from(client: &Client, node: &str, name: &str, backup: &str) -> ClaimId {
    let claim = json!({
        "metadata": {"name": name, "annotations": {SELECTED_NODE: node, RESTORE_FROM: backup}},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}},
    });
    holding(&client.post(CLAIMS, &claim).await.unwrap()).claim
}

/// Backs up a new claim, and fills another from the backup. Returns the backup's name.
async fn save_and_restore(client: &Client, node: &str, disk: &MemoryDisk) -> String {
    create_claim(client, node).await;
    disk.folders()
        .values_mut()
        .for_each(|data| "rows".clone_into(data));
    let hourly = json!({"metadata": {"annotations": {INTERVAL: "1h"}}});
    client.patch(CLAIM, Patch::Merge, &hourly).await.unwrap();
    let saved = save(client, Deadline::after(Duration::from_secs(60)))
        .await
        .unwrap()
        .remove(0);
    assert_eq!(saved.error, "");
    create_from(client, node, "copy", &saved.backup).await;
    let has_both = || disk.folders().values().eq(["rows", "rows"]);
    eventually("the copy has the data", has_both).await;
    saved.backup
}

#[actix::test]
async fn a_worker_saves_a_volume_and_gets_only_the_backup_that_a_claim_asks_for() {
    let net = TestNet::default();
    let (members, host, disk) = start(&net).await;
    let client = members[0].client(&net);
    let backup = save_and_restore(&client, "n4", &disk).await;

    let waiting = create_from(&client, "n4", "other", &backup.replace("/db/", "/gone/")).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    let fetched = depot_as(&net, &host, worker())
        .fetch(&waiting, &backup)
        .await;
    let refusal = fetched.err().unwrap().to_string();
    assert!(refusal.contains("does not ask for"), "{refusal}");
}

#[actix::test]
async fn the_sixth_machine_saves_and_restores_a_volume() {
    tokio::time::pause();
    let net = TestNet::default();
    let machines = start_members(&net, 6).await;
    save_and_restore(&machines[0].0.client(&net), "n6", &machines[5].1).await;
}

#[actix::test]
async fn a_repository_is_lent_within_bounds_and_outlives_its_member() {
    let net = TestNet::default();
    let (mut members, host, _disk) = start(&net).await;
    let client = members[0].client(&net);
    create_claim(&client, "n4").await;
    let holding = holding(&client.get(CLAIM).await.unwrap());
    let namesake = depot_as(&net, &host, worker_identity_with_key(2));
    let refusal = namesake.open(&holding).await.err().unwrap().to_string();
    assert!(refusal.contains("does not know this process"), "{refusal}");

    let files = depot_as(&net, &host, worker())
        .open(&holding)
        .await
        .unwrap()
        .files;
    let content = Bytes::from("0123456789".repeat(10_000));
    let too_large = files.write("data/2", vec![content.clone(); 340]).await;
    assert!(
        matches!(too_large, Err(Failure::Refused(_))),
        "{too_large:?}"
    );
    files.write("data/1", vec![content.clone()]).await.unwrap();
    members.remove(1);
    assert_eq!(files.read("data/1", None).await, Ok(Some(content)));
    assert_eq!(
        files.read("data/1", Some(2..4)).await,
        Ok(Some("23".into()))
    );
    assert_eq!(files.read("data/2", None).await, Ok(None));
    assert_eq!(
        files.list("data/").await.unwrap(),
        [("data/1".to_owned(), 100_000)]
    );
}

#[actix::test]
async fn a_cluster_without_a_store_has_no_backups_and_a_silent_one_may_have_some() {
    tokio::time::pause();
    let net = TestNet::default();
    let (member, host) = start_member_and_worker(&net).await;
    wait_for_worker_node(&member.client(&net)).await;
    let depot = depot_as(&net, &host, worker());
    let holding = holding(&json!({"metadata": {"namespace": "a", "name": "db", "uid": "1"}}));
    assert_eq!(depot.source(&holding.claim).await, Ok(Source::Nothing));
    let remedy = depot.compare(&holding).await.unwrap_err().to_string();
    assert!(remedy.contains("nodes with the secret"), "{remedy}");
    drop(member);
    assert!(matches!(
        depot.source(&holding.claim).await,
        Err(Failure::Store(_))
    ));
}
