//! Tests of a restart after all nodes were lost: which state is restored from the archive (the object store), when a
//! restore is refused, and how manifests are applied.
//!
//! Each restore begins a new epoch (a generation of the cluster). A node first reserves the epoch by writing a claim to
//! the archive's folder `generations/`. Seeds are the nodes that form a new cluster.

use kagero_apply::manifests::Manifest;
use kagero_client::client::{Client, Patch};
use kagero_epochs::archive::{Header, decode};
use kagero_interfaces::testing::network::TestNet;
use kagero_interfaces::testing::objects::MemoryObjectStore;
use kagero_replica::testing::host::{env, eventually, retry_until_ok};
use serde_json::{Value, json};
use tokio::time::{Duration, sleep};

use crate::Options;
use crate::tests::host::{Host, options};

const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
pub(super) const RECOVERY: &str = "/kagero/v1/recovery";
const STATUS: &str = "/kagero/v1/status";
/// The first revision of epoch 1.
const EPOCH_1_REVISION: u64 = 1 << 40;

/// Creates a ConfigMap, and returns its revision.
pub(super) async fn write(client: &Client, name: &str) -> u64 {
    let object = json!({
        "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": name }, "data": { "a": "b" },
    });
    revision(&retry_until_ok("a write", || client.post(CONFIG_MAPS, &object)).await)
}

pub(super) fn revision(object: &Value) -> u64 {
    let text = object["metadata"]["resourceVersion"].as_str().unwrap();
    text.parse().unwrap()
}

pub(super) async fn start(
    net: &TestNet,
    bucket: &MemoryObjectStore,
    options: Options,
    rng_seed: u64,
) -> Host {
    thread_local! {
        /// All nodes of a test have one date, also after a restart.
        static CLOCK: std::rc::Rc<super::host::PausedClock> = std::rc::Rc::default();
    }
    let mut env = env(net, rng_seed);
    env.clock = CLOCK.with(Clone::clone);
    env.objects = Some(bucket.as_objects());
    Host::start_in(env, options).await
}

/// Starts three seeds with an archive. Does not wait for the seeds to form a cluster.
pub(super) async fn start_seeds(
    net: &TestNet,
    bucket: &MemoryObjectStore,
    rng_seed: u64,
) -> Vec<Host> {
    let mut hosts = Vec::new();
    for number in 1..=3 {
        hosts.push(start(net, bucket, options(number), rng_seed + u64::from(number)).await);
    }
    hosts
}

pub(super) async fn start_three(
    net: &TestNet,
    bucket: &MemoryObjectStore,
    rng_seed: u64,
) -> Vec<Host> {
    let hosts = start_seeds(net, bucket, rng_seed).await;
    eventually("a leader", || hosts.iter().any(Host::is_leading)).await;
    hosts
}

/// Names and headers of all snapshots, the newest last.
pub(super) fn snapshots(bucket: &MemoryObjectStore) -> Vec<(String, Header)> {
    let objects = bucket.objects.borrow();
    let names = bucket.names("snapshots/");
    let header = |name: String| {
        let (header, _) = decode(&objects[&name]).ok()?;
        Some((name, header))
    };
    let mut all: Vec<_> = names.into_iter().filter_map(header).collect();
    all.sort_by_key(|(_, header)| header.name());
    all
}

/// Waits for a snapshot of this revision or a later one. Returns the newest snapshot's name and revision.
pub(super) async fn wait_for_snapshot(bucket: &MemoryObjectStore, revision: u64) -> (String, u64) {
    eventually("a snapshot", || {
        snapshots(bucket)
            .last()
            .is_some_and(|(_, newest)| newest.revision >= revision)
    })
    .await;
    let (name, header) = snapshots(bucket).pop().unwrap();
    (name, header.revision)
}

pub(super) async fn status(client: &Client) -> Value {
    retry_until_ok("the status", || client.get(STATUS)).await
}

pub(super) async fn wait_for_voters(client: &Client, wanted: usize) {
    retry_until_ok("the voters", async || {
        let status = status(client).await;
        let members = status["members"].as_array().unwrap();
        let is_voter = |member: &&Value| member["role"] == "leader" || member["role"] == "voter";
        let count = members.iter().filter(is_voter).count();
        (count == wanted)
            .then_some(())
            .ok_or_else(|| status.to_string())
    })
    .await;
}

pub(super) async fn config_map_exists(client: &Client, name: &str) -> bool {
    let path = format!("{CONFIG_MAPS}/{name}");
    retry_until_ok("an answer", async || match client.get(&path).await {
        Ok(_) => Ok(true),
        Err(error) if error.code() == Some(404) => Ok(false),
        Err(error) => Err(error.to_string()),
    })
    .await
}

pub(super) fn epoch(host: &Host) -> Option<u64> {
    let cluster_view = host.node.cluster_view.borrow();
    Some(cluster_view.as_ref()?.soft_state.cluster.epoch)
}

#[actix::test]
async fn after_a_total_loss_the_newest_snapshot_is_restored() {
    tokio::time::pause();
    let (net, bucket) = (TestNet::default(), MemoryObjectStore::default());
    let hosts = start_three(&net, &bucket, 0).await;
    let client = hosts[0].client(&net);
    let before = status(&client).await;
    let last_write = write(&client, "kept").await;
    let (source, saved_revision) = wait_for_snapshot(&bucket, last_write).await;
    write(&client, "lost").await;
    drop(hosts);
    sleep(Duration::from_secs(30)).await;

    let hosts = start_three(&net, &bucket, 100).await;
    let client = hosts[1].client(&net);
    wait_for_voters(&client, 3).await;
    assert!(config_map_exists(&client, "kept").await);
    assert!(!config_map_exists(&client, "lost").await);
    let after = status(&client).await;
    assert_eq!(after["clusterId"], before["clusterId"]);
    assert_eq!(after["epoch"], 1);
    let record = &after["restore"];
    assert_eq!(record["source"], format!("test://bucket/{source}"));
    assert_eq!(record["revision"], saved_revision);
    assert_eq!(record["fromEpoch"], 0);
    let lost = record["mayBeLost"].as_str().unwrap();
    assert!(
        lost.contains(&format!("after revision {saved_revision} ")),
        "{lost}"
    );
    let path = "/api/v1/namespaces/kube-system/configmaps/kagero-restore-1";
    assert_eq!(revision(&client.get(path).await.unwrap()), EPOCH_1_REVISION);
    let mut watch = client
        .watch(&format!(
            "{CONFIG_MAPS}?watch=true&resourceVersion={last_write}"
        ))
        .await
        .unwrap();
    let event = watch.next(Duration::from_secs(30)).await.unwrap().unwrap();
    assert_eq!(event["object"]["code"], 410, "{event}");
    assert!(write(&client, "lost").await > EPOCH_1_REVISION);
    assert_eq!(bucket.names("generations/").len(), 2);
}

/// The first cluster dies before any snapshot was saved. The second cluster still begins a later epoch.
#[actix::test]
async fn without_a_snapshot_everything_is_lost_and_the_loss_is_reported() {
    tokio::time::pause();
    let (net, bucket) = (TestNet::default(), MemoryObjectStore::default());
    drop(start_three(&net, &bucket, 0).await);
    assert_eq!(snapshots(&bucket).len(), 0);
    let hosts = start_three(&net, &bucket, 100).await;
    let client = hosts[0].client(&net);
    wait_for_voters(&client, 3).await;
    let status = status(&client).await;
    assert_eq!(
        (&status["epoch"], &status["restore"]["source"]),
        (&json!(1), &json!(""))
    );
    let lost = status["restore"]["mayBeLost"].as_str().unwrap();
    assert!(lost.starts_with("everything"), "{lost}");
    assert!(write(&client, "first").await > EPOCH_1_REVISION);
}

#[actix::test]
async fn a_damaged_snapshot_is_skipped_and_reported() {
    tokio::time::pause();
    let (net, bucket) = (TestNet::default(), MemoryObjectStore::default());
    let hosts = start_three(&net, &bucket, 0).await;
    let client = hosts[0].client(&net);
    let last_write = write(&client, "older").await;
    let (older, _) = wait_for_snapshot(&bucket, last_write).await;
    let last_write = write(&client, "newer").await;
    let (newer, _) = wait_for_snapshot(&bucket, last_write).await;
    assert_ne!(older, newer);
    drop(hosts);
    bucket.damage(&newer);

    let hosts = start_three(&net, &bucket, 100).await;
    let client = hosts[0].client(&net);
    let record = status(&client).await["restore"].clone();
    let source = record["source"].as_str().unwrap();
    assert!(!source.ends_with(&newer), "{record}");
    let skipped = record["skipped"][0].as_str().unwrap();
    assert!(
        skipped.starts_with(&newer) && skipped.contains("checksum"),
        "{skipped}"
    );
    assert!(config_map_exists(&client, "older").await);
    assert!(!config_map_exists(&client, "newer").await);
}

#[actix::test]
async fn only_changed_states_are_saved_and_old_snapshots_are_pruned() {
    tokio::time::pause();
    let (net, bucket) = (TestNet::default(), MemoryObjectStore::default());
    let hosts = start_three(&net, &bucket, 0).await;
    let client = hosts[0].client(&net);
    for name in ["a", "b", "c", "d", "e"] {
        let last_write = write(&client, name).await;
        wait_for_snapshot(&bucket, last_write).await;
    }
    // Wait until nothing changes any more.
    sleep(Duration::from_secs(60)).await;
    let names = bucket.names("snapshots/");
    assert_eq!(names.len(), 3, "{names:?}");
    let operations = bucket.operation_count.get();
    sleep(Duration::from_secs(60)).await;
    assert_eq!(bucket.names("snapshots/"), names);
    assert_eq!(
        bucket.operation_count.get(),
        operations,
        "an idle cluster should not use the object store"
    );
    assert_eq!(epoch(&hosts[0]), Some(0));
}

/// A bucket may allow writing but not deleting.
#[actix::test]
async fn a_failed_deletion_does_not_cause_another_snapshot() {
    tokio::time::pause();
    let (net, bucket) = (TestNet::default(), MemoryObjectStore::default());
    bucket.fails_deletes.set(true);
    let hosts = start_three(&net, &bucket, 0).await;
    let client = hosts[0].client(&net);
    for name in ["a", "b", "c", "d", "e"] {
        let last_write = write(&client, name).await;
        wait_for_snapshot(&bucket, last_write).await;
    }
    assert!(bucket.names("snapshots/").len() > 3);
    sleep(Duration::from_secs(30)).await;
    let operations = bucket.operation_count.get();
    sleep(Duration::from_secs(60)).await;
    assert_eq!(
        bucket.operation_count.get(),
        operations,
        "an idle cluster should not use the object store"
    );
}

#[actix::test]
async fn a_failing_archive_is_reported_and_retried() {
    tokio::time::pause();
    let (net, bucket) = (TestNet::default(), MemoryObjectStore::default());
    let hosts = start_three(&net, &bucket, 0).await;
    let client = hosts[0].client(&net);
    let last_write = write(&client, "a").await;
    wait_for_snapshot(&bucket, last_write).await;
    bucket.broken.set(true);
    let last_write = write(&client, "b").await;
    let wait_for_event = |wanted: &'static str| {
        let client = client.clone();
        retry_until_ok("an event", async move || {
            let events = client.get("/api/v1/namespaces/default/events").await;
            let events = events.map_err(|error| error.to_string())?;
            let mut events = events["items"].as_array().unwrap().iter();
            let found = events.find(|event| event["reason"] == wanted);
            found
                .map(|event| event["message"].to_string())
                .ok_or_else(|| wanted.to_owned())
        })
    };
    let message = wait_for_event("SnapshotFailed").await;
    assert!(message.contains("out of order"), "{message}");
    let operations = bucket.operation_count.get();
    sleep(Duration::from_secs(60)).await;
    let attempts = bucket.operation_count.get() - operations;
    assert!(
        (4..=12).contains(&attempts),
        "{attempts} attempts in a minute"
    );
    let leader = hosts.iter().find(|host| host.is_leading()).unwrap();
    let metrics = leader.client(&net).text("/metrics").await.unwrap();
    let failures = metrics
        .lines()
        .find(|line| line.starts_with("kagero_snapshot_failures_total "));
    let failures = failures.unwrap().split(' ').nth(1).unwrap();
    let failures: f64 = failures.parse().unwrap();
    assert!(failures >= 5.0, "{failures}");
    bucket.broken.set(false);
    wait_for_snapshot(&bucket, last_write).await;
    wait_for_event("SnapshotSaved").await;
}

#[actix::test]
async fn no_cluster_forms_while_the_archive_cannot_be_read() {
    tokio::time::pause();
    let (net, bucket) = (TestNet::default(), MemoryObjectStore::default());
    let hosts = start_three(&net, &bucket, 0).await;
    let last_write = write(&hosts[0].client(&net), "kept").await;
    wait_for_snapshot(&bucket, last_write).await;
    drop(hosts);
    bucket.broken.set(true);
    let hosts = start_seeds(&net, &bucket, 100).await;
    sleep(Duration::from_secs(60)).await;
    assert!(hosts.iter().all(|host| epoch(host).is_none()));
    bucket.broken.set(false);
    eventually("a leader", || hosts.iter().any(Host::is_leading)).await;
    assert!(config_map_exists(&hosts[0].client(&net), "kept").await);
}

/// A node on another network, with other seeds, uses the same archive. It cannot tell if the first cluster is dead.
#[actix::test]
async fn the_archive_of_a_cluster_with_other_seeds_is_not_restored() {
    tokio::time::pause();
    let (net, bucket, other_net) = (
        TestNet::default(),
        MemoryObjectStore::default(),
        TestNet::default(),
    );
    let hosts = start_three(&net, &bucket, 0).await;
    let last_write = write(&hosts[0].client(&net), "kept").await;
    wait_for_snapshot(&bucket, last_write).await;
    let single_node_options = |init| {
        let mut other = options(9);
        other.seeds = vec![other.listen.clone()];
        other.init = init;
        other
    };
    let other = start(&other_net, &bucket, single_node_options(false), 9).await;
    sleep(Duration::from_secs(60)).await;
    assert_eq!(epoch(&other), None);
    assert_eq!(bucket.names("generations/").len(), 1);
    drop(other);

    // `--init` forces the restore. From then on the first cluster saves nothing, so that the two states do not mix.
    let other = start(&other_net, &bucket, single_node_options(true), 99).await;
    eventually("the node leads", || other.is_leading()).await;
    assert_eq!(epoch(&other), Some(1));
    let client = other.client(&other_net);
    assert!(config_map_exists(&client, "kept").await);
    let last_write = write(&client, "second").await;
    wait_for_snapshot(&bucket, last_write).await;
    let last_write = write(&hosts[0].client(&net), "first").await;
    sleep(Duration::from_secs(60)).await;
    let saved = snapshots(&bucket);
    assert_eq!(saved.last().unwrap().1.epoch, 1);
    let epoch_0_snapshots = saved.iter().filter(|(_, header)| header.epoch == 0);
    let saved_late = epoch_0_snapshots.filter(|(_, header)| header.revision >= last_write);
    assert_eq!(
        saved_late.count(),
        0,
        "the first cluster should have stopped saving"
    );
    let request = json!({"dead": ["n2", "n3"]});
    let mut hosts = hosts;
    hosts.truncate(1);
    sleep(Duration::from_secs(10)).await;
    let client = hosts[0].client(&net).with_timeout(Duration::from_secs(60));
    let error = client
        .post(RECOVERY, &request)
        .await
        .unwrap_err()
        .to_string();
    assert!(
        error.contains("epoch 1 of this cluster was claimed by n9"),
        "{error}"
    );
}

/// While the cluster runs, not even a node with `--init` restores its snapshot, because the snapshot may be outdated.
#[actix::test]
async fn no_restore_begins_while_the_cluster_is_running() {
    tokio::time::pause();
    let (net, bucket) = (TestNet::default(), MemoryObjectStore::default());
    let hosts = start_three(&net, &bucket, 0).await;
    let last_write = write(&hosts[0].client(&net), "kept").await;
    wait_for_snapshot(&bucket, last_write).await;
    let mut other = options(9);
    other.seeds = vec![other.listen.clone()];
    other.init = true;
    let other = start(&net, &bucket, other, 9).await;
    sleep(Duration::from_secs(60)).await;
    assert_eq!(epoch(&other), None);
    assert!(hosts.iter().all(|host| epoch(host) == Some(0)));
    assert_eq!(
        bucket.names("generations/").len(),
        1,
        "expected no new claim"
    );
}

/// All seeds are lost. A standby (a non-voter with a replica) survives. Its state may be newer than the archive's.
#[actix::test]
async fn restarted_seeds_do_not_restore_while_a_survivor_is_alive() {
    tokio::time::pause();
    let (net, bucket) = (TestNet::default(), MemoryObjectStore::default());
    let hosts = start_three(&net, &bucket, 0).await;
    let standby = start(&net, &bucket, options(4), 4).await;
    let last_write = write(&hosts[0].client(&net), "kept").await;
    let has_write = || {
        let cluster_view = standby.node.cluster_view.borrow();
        let cluster_view = cluster_view.as_ref();
        cluster_view.is_some_and(|cluster_view| cluster_view.view.revision() >= last_write)
    };
    eventually("the standby has the write", has_write).await;
    // Wait until the standby's registration is saved too.
    sleep(Duration::from_secs(60)).await;
    drop(hosts);
    let hosts = start_seeds(&net, &bucket, 100).await;
    sleep(Duration::from_secs(60)).await;
    assert!(hosts.iter().all(|host| epoch(host).is_none()));
    assert!(has_write(), "the survivor should still have the write");
    drop(standby);
    eventually("a leader", || hosts.iter().any(Host::is_leading)).await;
    assert!(config_map_exists(&hosts[0].client(&net), "kept").await);
}

/// Both nodes have `--init`, and read the archive at the same time.
#[actix::test]
async fn one_of_two_simultaneous_single_node_restores_wins() {
    tokio::time::pause();
    let (net, bucket) = (TestNet::default(), MemoryObjectStore::default());
    bucket.delay.set(Duration::from_secs(1));
    let mut hosts = Vec::new();
    for number in [7, 8] {
        let mut options = options(number);
        options.seeds = vec![options.listen.clone()];
        options.init = true;
        hosts.push(start(&net, &bucket, options, number.into()).await);
    }
    sleep(Duration::from_secs(60)).await;
    let leader_count = hosts.iter().filter(|host| host.is_leading()).count();
    let claims = bucket.names("generations/").len();
    assert_eq!((leader_count, claims), (1, 1));
}

#[actix::test]
async fn a_recovery_claims_its_epoch() {
    tokio::time::pause();
    let (net, bucket) = (TestNet::default(), MemoryObjectStore::default());
    let mut hosts = start_three(&net, &bucket, 0).await;
    write(&hosts[0].client(&net), "before").await;
    sleep(Duration::from_secs(2)).await;
    hosts.truncate(1);
    sleep(Duration::from_secs(10)).await;
    let client = hosts[0].client(&net).with_timeout(Duration::from_secs(60));
    let mut request = json!({"dead": ["n2", "n3"]});
    request["confirm"] = client.post(RECOVERY, &request).await.unwrap()["confirm"].clone();
    bucket.broken.set(true);
    let error = client
        .post(RECOVERY, &request)
        .await
        .unwrap_err()
        .to_string();
    assert!(error.contains("no recovery was started"), "{error}");
    bucket.broken.set(false);
    client.post(RECOVERY, &request).await.unwrap();
    eventually("the node leads", || hosts[0].is_leading()).await;
    assert_eq!(epoch(&hosts[0]), Some(1));
    let claims = bucket.names("generations/");
    let claim: Value = serde_json::from_slice(&bucket.objects.borrow()[&claims[1]]).unwrap();
    assert_eq!(
        (&claim["purpose"], &claim["node"]),
        (&json!("recovery"), &json!("n1"))
    );
}

fn manifest(document: usize, object: Value) -> Manifest {
    Manifest::new(format!("all.yaml, document {document}"), object).unwrap()
}

fn manifests() -> Vec<Manifest> {
    let config_map = |name: &str, namespace: &str, data: Value| {
        json!({
            "apiVersion": "v1", "kind": "ConfigMap",
            "metadata": { "name": name, "namespace": namespace }, "data": data,
        })
    };
    let invalid_deployment = json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": { "name": "bad" }, "spec": {},
    });
    let namespace =
        json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": "mine" } });
    vec![
        manifest(1, config_map("one", "mine", json!({ "a": "manifest" }))),
        manifest(2, invalid_deployment),
        manifest(3, config_map("two", "default", json!({ "a": "manifest" }))),
        manifest(4, namespace),
    ]
}

#[actix::test]
async fn manifests_are_applied_once_after_each_bootstrap() {
    tokio::time::pause();
    let (net, bucket) = (TestNet::default(), MemoryObjectStore::default());
    let start_with_manifests = async |rng_seed: u64| {
        let mut hosts = Vec::new();
        for number in 1..=3 {
            let mut options = options(number);
            options.manifests = manifests();
            hosts.push(start(&net, &bucket, options, rng_seed + u64::from(number)).await);
        }
        eventually("a leader", || hosts.iter().any(Host::is_leading)).await;
        hosts
    };
    let wait_for_applied_marker = async |client: &Client, epoch: u64| {
        let path = format!("/api/v1/namespaces/kube-system/configmaps/kagero-manifests-{epoch}");
        retry_until_ok("the marker", || client.get(&path)).await
    };
    let map_path = format!("{CONFIG_MAPS}/two");
    let mut hosts = start_with_manifests(0).await;
    let client = hosts[0].client(&net);
    let marker = wait_for_applied_marker(&client, 0).await;
    assert_eq!(
        (&marker["data"]["applied"], &marker["data"]["refused"]),
        (&json!("3"), &json!("1"))
    );
    client
        .get("/api/v1/namespaces/mine/configmaps/one")
        .await
        .unwrap();
    let events = client
        .get("/api/v1/namespaces/default/events")
        .await
        .unwrap();
    let mut events = events["items"].as_array().unwrap().iter();
    let event = events
        .find(|event| event["reason"] == "ManifestRefused")
        .unwrap();
    assert_eq!(event["involvedObject"]["kind"], "Deployment");
    let message = event["message"].as_str().unwrap();
    assert!(message.starts_with("all.yaml, document 2: "), "{message}");

    // A new leader does not apply the manifests again, so a user's change stays.
    let patch = json!({ "data": { "a": "mine", "b": "mine" } });
    let patched = client.patch(&map_path, Patch::Merge, &patch).await.unwrap();
    let leader = hosts.iter().position(Host::is_leading).unwrap();
    drop(hosts.remove(leader));
    eventually("another leader", || hosts.iter().any(Host::is_leading)).await;
    sleep(Duration::from_secs(20)).await;
    let client = hosts[0].client(&net);
    assert_eq!(client.get(&map_path).await.unwrap()["data"]["a"], "mine");
    wait_for_snapshot(&bucket, revision(&patched)).await;
    drop(hosts);

    // The next bootstrap merges the manifests into the restored state.
    let hosts = start_with_manifests(100).await;
    let client = hosts[0].client(&net);
    wait_for_applied_marker(&client, 1).await;
    let merged = client.get(&map_path).await.unwrap();
    assert_eq!(merged["data"], json!({ "a": "manifest", "b": "mine" }));
}

/// Only n4 has manifests. It becomes the leader after the first leader has marked the manifests as applied.
#[actix::test]
async fn a_later_leader_does_not_apply_its_manifests() {
    tokio::time::pause();
    let (net, bucket) = (TestNet::default(), MemoryObjectStore::default());
    let hosts = start_three(&net, &bucket, 0).await;
    let client = hosts[0].client(&net);
    let path = "/api/v1/namespaces/kube-system/configmaps/kagero-manifests-0";
    let marker = retry_until_ok("the marker", || client.get(path)).await;
    assert!(marker["data"]["said"].is_string(), "{marker}");
    let mut n4 = options(4);
    n4.manifests = manifests();
    let n4 = start(&net, &bucket, n4, 4).await;
    wait_for_voters(&client, 3).await;
    eventually("a standby", || epoch(&n4) == Some(0)).await;
    // Give all other nodes a termination notice, so that n4 becomes the leader.
    for name in ["n1", "n2", "n3"] {
        let notice = json!({ "node": name, "inMs": 600_000 });
        let path = "/kagero/v1/evictions";
        retry_until_ok("a notice", || client.post(path, &notice)).await;
    }
    eventually("the node leads", || n4.is_leading()).await;
    sleep(Duration::from_secs(20)).await;
    assert!(!config_map_exists(&n4.client(&net), "two").await);
}
