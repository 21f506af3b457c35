//! Tests that nodes without a replica of the state have volumes and serve Ingresses: members beyond the standbys,
//! workers, and voters that were dropped from Raft.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use kagero_client::client::{Client, Patch};
use kagero_interfaces::Env;
use kagero_interfaces::network::PeerRole;
use kagero_interfaces::testing::network::TestNet;
use kagero_interfaces::testing::objects::MemoryObjectStore;
use kagero_interfaces::testing::runtime::IdleRuntime;
use kagero_interfaces::volumes::{MemoryDisk, VolumeStore};
use kagero_protocol::dial::dial;
use kagero_protocol::testing::peer_address;
use kagero_protocol::wire::{FromDialler, FromListener};
use kagero_protocol::workers::{Topic, TopicRequest};
use kagero_replica::testing::host::{env, eventually, retry_until_ok};
use kagero_resource::cache::storage::{FOLLOW_PODS, SELECTED_NODE};
use kagero_trust::INGRESS_LABEL;
use serde_json::json;
use tokio::time::timeout;

use super::restore::wait_for_voters;
use super::workers::{
    secret, start_member_and_worker, wait_for_worker_node, worker, worker_identity_with_key,
};
use crate::Options;
use crate::tests::host::{Host, options};

pub(super) const CLAIMS: &str = "/api/v1/namespaces/default/persistentvolumeclaims";
pub(super) const CLAIM: &str = "/api/v1/namespaces/default/persistentvolumeclaims/db";

/// Starts a node whose volumes are on a new disk.
pub(super) async fn start_with_volumes(mut env: Env, options: Options) -> (Host, Arc<MemoryDisk>) {
    let disk = Arc::new(MemoryDisk::default());
    let mut runtime = IdleRuntime::new(Rc::new(Cell::new(Duration::ZERO)));
    runtime.volume_store = Some(VolumeStore::on_disk(disk.clone()));
    env.runtime = Rc::new(runtime);
    (Host::start_in(env, options).await, disk)
}

/// Starts `count` nodes with the secret and an object store, one after the other. The first three are the voters.
pub(super) async fn start_members(net: &TestNet, count: u16) -> Vec<(Host, Arc<MemoryDisk>)> {
    let (bucket, mut machines) = (MemoryObjectStore::default(), Vec::new());
    for number in 1..=count {
        let mut env = env(net, number.into());
        env.objects = Some(bucket.as_objects());
        machines.push(start_with_volumes(env, options(number)).await);
        if number == 3 {
            wait_for_voters(&machines[0].0.client(net), 3).await;
        } else if (4..=5).contains(&number) {
            let host = &machines[usize::from(number) - 1].0;
            eventually("a standby", || has_replica(host)).await;
        }
    }
    machines
}

fn has_replica(host: &Host) -> bool {
    host.node.cluster_view.borrow().is_some()
}

/// Creates the claim `db` for a node, and waits until it is bound.
pub(super) async fn create_claim(client: &Client, node: &str) {
    let node_path = format!("/api/v1/nodes/{node}");
    retry_until_ok("a ready node", async || {
        let node = client
            .get(&node_path)
            .await
            .map_err(|error| error.to_string())?;
        let is_ready = node["status"]["conditions"][0]["status"] == "True";
        is_ready.then_some(()).ok_or_else(|| node.to_string())
    })
    .await;
    let claim = json!({
        "metadata": {"name": "db", "annotations": {SELECTED_NODE: node, FOLLOW_PODS: "true"}},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}},
    });
    retry_until_ok("a claim", || client.post(CLAIMS, &claim)).await;
    retry_until_ok("a bound claim", async || {
        let claim = client.get(CLAIM).await.map_err(|error| error.to_string())?;
        (claim["status"]["phase"] == "Bound")
            .then_some(())
            .ok_or_else(|| claim.to_string())
    })
    .await;
}

/// Removing a volume needs a conditional write, and so the cluster's own revisions.
async fn assert_volume_comes_and_goes(client: &Client, node: &str, disk: &MemoryDisk) {
    create_claim(client, node).await;
    assert_eq!(disk.folders().len(), 1);
    client.delete(CLAIM).await.unwrap();
    retry_until_ok("no volume", async || {
        let volumes = client.get("/api/v1/persistentvolumes").await.unwrap();
        (volumes["items"] == json!([])).then_some(()).ok_or(volumes)
    })
    .await;
    assert!(disk.folders().is_empty());
}

#[actix::test]
async fn the_sixth_machine_creates_and_removes_a_volume() {
    tokio::time::pause();
    let net = TestNet::default();
    let machines = start_members(&net, 6).await;
    let (sixth, disk) = &machines[5];
    assert_volume_comes_and_goes(&machines[0].0.client(&net), "n6", disk).await;
    assert!(!has_replica(sixth));
}

#[actix::test]
async fn a_worker_creates_and_removes_a_volume() {
    tokio::time::pause();
    let net = TestNet::default();
    let (member, without_disk) = start_member_and_worker(&net).await;
    drop(without_disk);
    let mut env = env(&net, 14);
    env.network = net.network_as(worker(), &secret());
    let (_worker, disk) = start_with_volumes(env, options(4)).await;
    assert_volume_comes_and_goes(&member.client(&net), "n4", &disk).await;
}

#[actix::test]
async fn a_voter_that_was_dropped_from_raft_saves_its_volume() {
    tokio::time::pause();
    let net = TestNet::default();
    let machines = start_members(&net, 4).await;
    let client = machines[3].0.client(&net);
    let (voter, disk) = &machines[0];
    create_claim(&client, "n1").await;
    disk.folders()
        .values_mut()
        .for_each(|data| "rows".clone_into(data));
    // The volume begins to follow only when the standby has taken the vote.
    let follow = async |value: &str| {
        let patch = json!({"metadata": {"annotations": {FOLLOW_PODS: value}}});
        retry_until_ok("a patch", || client.patch(CLAIM, Patch::Merge, &patch)).await;
    };
    follow("false").await;
    voter.node.stop_pods().await;
    eventually("the voter is dropped", || !has_replica(voter)).await;
    follow("true").await;
    retry_until_ok("the volume has left", async || {
        let claim = client.get(CLAIM).await.map_err(|error| error.to_string())?;
        let is_free = claim["metadata"]["annotations"][SELECTED_NODE].is_null();
        is_free.then_some(()).ok_or_else(|| claim.to_string())
    })
    .await;
    let select = json!({"metadata": {"annotations": {SELECTED_NODE: "n4"}}});
    client.patch(CLAIM, Patch::Merge, &select).await.unwrap();
    let has_rows = || machines[3].1.folders().values().any(|data| data == "rows");
    eventually("the data has arrived", has_rows).await;
}

/// Asks the member for the Ingresses' objects. Returns the keys or the refusal; `None` if it sends nothing.
async fn ingress_keys(
    net: &TestNet,
    role: PeerRole,
    cluster: u64,
) -> Option<Result<Vec<String>, String>> {
    let network = net.network_as(role, &secret());
    let (outbox, mut inbox) = dial(&*network, &peer_address(1), None).await.unwrap();
    outbox.send(&FromDialler::WatchState).unwrap();
    let request = TopicRequest {
        topic: Topic::Ingresses,
        node: "n4".to_owned(),
        cluster,
    };
    outbox.send(&FromDialler::Subscribe(request)).unwrap();
    loop {
        match timeout(Duration::from_secs(5), inbox.next())
            .await
            .ok()??
            .ok()?
        {
            FromListener::TopicUpdate { part, .. } => {
                let existing = part
                    .changes
                    .into_iter()
                    .filter(|(_, record)| record.is_some());
                return Some(Ok(existing.map(|(key, _)| key).collect()));
            }
            FromListener::TopicRefused(reason) => return Some(Err(reason)),
            _ => {}
        }
    }
}

#[actix::test]
async fn only_a_worker_whose_token_says_so_gets_the_secrets_of_ingresses() {
    tokio::time::pause();
    let net = TestNet::default();
    let (member, _worker) = start_member_and_worker(&net).await;
    let client = member.client(&net);
    wait_for_worker_node(&client).await;
    for name in ["named", "other"] {
        let secret = json!({"metadata": {"name": name}});
        retry_until_ok("a Secret", || {
            client.post("/api/v1/namespaces/default/secrets", &secret)
        })
        .await;
    }
    let backend = json!({"service": {"name": "web", "port": {"number": 80}}});
    let ingress = json!({"metadata": {"name": "web"}, "spec": {"defaultBackend": backend, "tls": [{"secretName": "named"}]}});
    client
        .post(
            "/apis/networking.k8s.io/v1/namespaces/default/ingresses",
            &ingress,
        )
        .await
        .unwrap();
    // The label on the Node is not the permission.
    let label = json!({"metadata": {"labels": {INGRESS_LABEL: "true"}}});
    client
        .patch("/api/v1/nodes/n4", Patch::Merge, &label)
        .await
        .unwrap();
    let cluster = member
        .node
        .cluster_view
        .borrow()
        .as_ref()
        .unwrap()
        .soft_state
        .cluster
        .id;
    let refusal = ingress_keys(&net, worker(), cluster)
        .await
        .unwrap()
        .unwrap_err();
    assert!(refusal.contains("--serve-ingresses"), "{refusal}");

    let trusted = |mut role: PeerRole| {
        if let PeerRole::Worker(certificate) = &mut role {
            let labels = &mut Rc::make_mut(certificate).labels;
            labels.insert(INGRESS_LABEL.to_owned(), "true".to_owned());
        }
        role
    };
    for role in [trusted(worker()), PeerRole::Member] {
        let mut keys = ingress_keys(&net, role, cluster).await.unwrap().unwrap();
        keys.retain(|key| key.starts_with("secrets/"));
        assert_eq!(keys, ["secrets/default/named"]);
    }
    let other_process = trusted(worker_identity_with_key(2));
    assert_eq!(ingress_keys(&net, other_process, cluster).await, None);
    assert_eq!(
        ingress_keys(&net, PeerRole::Member, cluster ^ 1).await,
        None
    );
}
