//! Tests of `kagero backup` against whole nodes: older snapshots, and the restore of objects into the living cluster.
//! `tests/cluster/backup.rs` tests the data of volumes.

use kagero_client::backup::save::save;
use kagero_client::backup::{CONTENT_PATH, LIST_PATH, RESTORE_PATH, restored};
use kagero_client::client::{Client, Patch};
use kagero_client::wait::Deadline;
use kagero_interfaces::testing::network::TestNet;
use kagero_interfaces::testing::objects::MemoryObjectStore;
use kagero_records::backups::{BackupList, Outcome, RestoreReport};
use kagero_replica::testing::host::retry_until_ok;
use serde_json::{Value, json};
use tokio::time::{Duration, sleep};

use super::restore::{start, start_three, wait_for_snapshot, wait_for_voters, write};
use crate::Options;
use crate::tests::host::{Host, options};

const NAMESPACE: &str = "/api/v1/namespaces/shop";
const APPS: &str = "/apis/apps/v1/namespaces/shop";
const JOBS: &str = "/apis/batch/v1/namespaces/shop/jobs";
const MINUTE: Duration = Duration::from_secs(60);

/// The options of a node that is a cluster of its own.
fn alone(number: u16) -> Options {
    Options {
        seeds: Vec::new(),
        init: true,
        ..options(number)
    }
}

/// One or three nodes, and a client of one that does not lead, if there is one. The namespace `shop` exists.
async fn start_shop(
    net: &TestNet,
    bucket: &MemoryObjectStore,
    count: usize,
) -> (Vec<Host>, Client) {
    tokio::time::pause();
    let hosts = match count {
        1 => vec![start(net, bucket, alone(1), 1).await],
        _ => start_three(net, bucket, 0).await,
    };
    let host = hosts.iter().min_by_key(|host| host.is_leading()).unwrap();
    let client = host.client(net);
    wait_for_voters(&client, count).await;
    let namespace = json!({"metadata": {"name": "shop"}});
    client.post("/api/v1/namespaces", &namespace).await.unwrap();
    (hosts, client)
}

async fn create(client: &Client, path: &str, name: &str, mut object: Value) -> Value {
    object["metadata"]["name"] = name.into();
    client.post(path, &object).await.unwrap()
}

async fn save_state(client: &Client) -> String {
    let state = save(client, Deadline::after(MINUTE))
        .await
        .unwrap()
        .pop()
        .unwrap();
    assert_eq!(state.error, "");
    state.backup
}

async fn delete_and_wait(client: &Client, path: &str) {
    client.delete(path).await.unwrap();
    retry_until_ok("it is gone", async || match client.get(path).await {
        Err(error) if error.code() == Some(404) => Ok(()),
        other => Err(other),
    })
    .await;
}

async fn restore(client: &Client, request: Value) -> RestoreReport {
    serde_json::from_value(client.post(RESTORE_PATH, &request).await.unwrap()).unwrap()
}

fn names(outcomes: &[Outcome]) -> Vec<&str> {
    outcomes.iter().map(|one| one.object.as_str()).collect()
}

fn workload(replicas: u32) -> Value {
    let (labels, container) = (json!({"app": "a"}), json!({"name": "c", "image": "i"}));
    let template = json!({"metadata": {"labels": labels}, "spec": {"containers": [container]}});
    json!({"spec": {"replicas": replicas, "selector": {"matchLabels": labels}, "template": template}})
}

fn claim_spec() -> Value {
    json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}})
}

#[actix::test]
async fn a_namespace_comes_back_long_after_its_deletion_with_owners_and_addresses() {
    let (net, bucket) = (TestNet::default(), MemoryObjectStore::default());
    let (_hosts, client) = start_shop(&net, &bucket, 1).await;
    let in_shop = |plural: &str| format!("{NAMESPACE}/{plural}");
    let web = create(&client, &format!("{APPS}/deployments"), "web", workload(0)).await;
    let owner = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "web", "uid": web["metadata"]["uid"]});
    let owned = json!({"metadata": {"ownerReferences": [owner]}, "data": {"a": "b"}});
    create(&client, &in_shop("configmaps"), "owned", owned).await;
    let service =
        json!({"spec": {"type": "NodePort", "selector": {"app": "a"}, "ports": [{"port": 80}]}});
    let free = create(&client, &in_shop("services"), "free", service.clone()).await;
    let taken = create(&client, &in_shop("services"), "taken", service).await;
    let account = in_shop("serviceaccounts/default");
    let pull_secrets = json!({"imagePullSecrets": [{"name": "registry"}]});
    retry_until_ok("the account", || {
        client.patch(&account, Patch::Merge, &pull_secrets)
    })
    .await;
    let pod =
        json!({"spec": {"restartPolicy": "Never", "containers": [{"name": "c", "image": "i"}]}});
    let job =
        |count| json!({"spec": {"suspend": count == 1, "completions": count, "template": pod}});
    create(&client, JOBS, "ended", job(0)).await;
    create(&client, JOBS, "waiting", job(1)).await;
    sleep(11 * MINUTE).await;

    delete_and_wait(&client, NAMESPACE).await;
    let usurper = json!({"spec": taken["spec"]});
    create(
        &client,
        "/api/v1/namespaces/default/services",
        "usurper",
        usurper,
    )
    .await;
    for name in ["a", "b", "c", "d"] {
        wait_for_snapshot(&bucket, write(&client, name).await).await;
    }
    let planned = restore(&client, json!({"namespace": "shop", "dryRun": true})).await;
    assert!(client.get(NAMESPACE).await.is_err());
    let report = restore(&client, json!({"namespace": "shop"})).await;
    let expected = [
        "namespaces shop",
        "serviceaccounts shop/default",
        "configmaps shop/owned",
        "services shop/free",
        "services shop/taken",
        "deployments.apps shop/web",
        "jobs.batch shop/waiting",
    ];
    assert_eq!(names(&report.restored), expected, "{report:?}");
    assert_eq!(names(&planned.restored), expected);
    assert_eq!(names(&report.skipped), ["jobs.batch shop/ended"]);
    let note = &report.restored[4].note;
    assert!(
        note.contains("new address") && note.contains("new node ports"),
        "{note}"
    );
    sleep(MINUTE).await;
    let get = async |path: &str| client.get(path).await.unwrap();
    assert_eq!(
        get(&in_shop("configmaps/owned")).await["metadata"]["ownerReferences"][0]["uid"],
        get(&format!("{APPS}/deployments/web")).await["metadata"]["uid"]
    );
    let again = get(&in_shop("services/free")).await;
    assert_eq!(again["spec"], free["spec"]);
    let owners = |object: &Value| object["metadata"]["managedFields"].clone();
    assert!(owners(&free).is_array());
    assert_eq!(owners(&again), owners(&free));
    let earlier = restored::earlier(&client, Some("shop"), Deadline::NEVER).await;
    assert_eq!(names(&earlier.unwrap()), ["deployments.apps shop/web"]);
    assert_eq!(
        get(&account).await["imagePullSecrets"],
        pull_secrets["imagePullSecrets"]
    );

    // A repetition creates what is missing again, and overwrites nothing.
    let (owned, change) = (in_shop("configmaps/owned"), json!({"data": {"a": "newer"}}));
    client.patch(&owned, Patch::Merge, &change).await.unwrap();
    delete_and_wait(&client, &in_shop("services/free")).await;
    let again = restore(&client, json!({"snapshot": report.snapshot})).await;
    assert_eq!(names(&again.restored), ["services shop/free"], "{again:?}");
    assert_eq!(
        names(&again.kept),
        ["configmaps shop/owned", "services shop/taken"]
    );
    assert_eq!(get(&owned).await["data"]["a"], "newer");
}

#[actix::test]
async fn a_stateful_set_is_not_restored_without_its_data_unless_the_operator_says_so() {
    let (net, bucket) = (TestNet::default(), MemoryObjectStore::default());
    let (_hosts, client) = start_shop(&net, &bucket, 3).await;
    let claims = format!("{NAMESPACE}/persistentvolumeclaims");
    // `data-db-0` has a volume that is gone by the time of the snapshot. `share` is on a file server.
    for (name, volume) in [("data-db-0", "gone"), ("share", "share")] {
        let mut claim = json!({"metadata": {}, "spec": claim_spec()});
        claim["spec"]["volumeName"] = volume.into();
        claim["spec"]["storageClassName"] = "".into();
        create(&client, &claims, name, claim).await;
    }
    let share = json!({"spec": {"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"},
        "nfs": {"server": "files.example", "path": "/"}}});
    create(&client, "/api/v1/persistentvolumes", "share", share).await;
    let mut set = workload(0);
    set["spec"]["volumeClaimTemplates"] =
        json!([{"metadata": {"name": "data"}, "spec": claim_spec()}]);
    create(&client, &format!("{APPS}/statefulsets"), "db", set).await;
    let await_bound_share = async || {
        retry_until_ok("the share is bound", async || {
            let claim = client.get(&format!("{claims}/share")).await.unwrap();
            (claim["status"]["phase"] == "Bound")
                .then_some(())
                .ok_or(claim)
        })
        .await;
    };
    await_bound_share().await;
    let id = save_state(&client).await;

    for is_volume_deleted in [false, true] {
        delete_and_wait(&client, NAMESPACE).await;
        if is_volume_deleted {
            delete_and_wait(&client, "/api/v1/persistentvolumes/share").await;
        }
        let report = restore(&client, json!({"namespace": "shop", "snapshot": id})).await;
        let expected = [
            "persistentvolumeclaims shop/data-db-0",
            "statefulsets.apps shop/db",
        ];
        assert_eq!(names(&report.failed), expected, "{report:?}");
        assert!(report.failed[0].note.contains("no backup"), "{report:?}");
        assert!(
            client
                .get(&format!("{APPS}/statefulsets/db"))
                .await
                .is_err()
        );
        await_bound_share().await;
    }
    let request = json!({"namespace": "shop", "snapshot": id, "allowEmptyVolumes": true});
    let report = restore(&client, request).await;
    assert_eq!(
        (report.restored.len(), report.failed.len()),
        (2, 0),
        "{report:?}"
    );
    assert!(report.restored[0].note.starts_with("EMPTY"), "{report:?}");

    // Nobody can back up the share. The claim's Events and `kagero backup save` say so.
    for (interval, expected) in [("often", "is not a time"), ("1h", "only volumes of")] {
        let patch = json!({"metadata": {"annotations": {"kagero.dev/backup": interval}}});
        let path = format!("{claims}/share");
        client.patch(&path, Patch::Merge, &patch).await.unwrap();
        sleep(MINUTE / 2).await;
        let events = client.get(&format!("{NAMESPACE}/events")).await.unwrap();
        assert_eq!(events.to_string().matches(expected).count(), 1, "{events}");
        let saved = save(&client, Deadline::after(MINUTE)).await.unwrap();
        assert!(saved[0].error.contains(expected), "{saved:?}");
    }
}

#[actix::test]
async fn a_renewed_lease_uploads_no_state_unless_the_store_has_lost_it() {
    let (net, bucket) = (TestNet::default(), MemoryObjectStore::default());
    let (_hosts, client) = start_shop(&net, &bucket, 1).await;
    let leases = "/apis/coordination.k8s.io/v1/namespaces/shop/leases";
    create(&client, leases, "operator", json!({})).await;
    let renew = async |minutes: u32| {
        for count in 0..minutes * 6 {
            let patch = json!({"spec": {"leaseTransitions": count}});
            let path = format!("{leases}/operator");
            client.patch(&path, Patch::Merge, &patch).await.unwrap();
            sleep(MINUTE / 6).await;
        }
        [bucket.names("snapshots/"), bucket.names("backups/state/")]
    };
    let saved = renew(11).await;
    assert_eq!(saved[1].len(), 1);
    assert_eq!(renew(10).await, saved);

    sleep(MINUTE).await;
    bucket.objects.borrow_mut().clear();
    sleep(40 * MINUTE).await;
    assert_eq!(bucket.names("snapshots/").len(), 1, "the hourly check");
    bucket.objects.borrow_mut().clear();
    assert_eq!(renew(1).await[0].len(), 1);

    wait_for_snapshot(&bucket, write(&client, "counts").await).await;
}

#[actix::test]
async fn bad_days_are_named_and_an_idle_cluster_keeps_no_further_snapshots() {
    let (net, bucket) = (TestNet::default(), MemoryObjectStore::default());
    let (_hosts, client) = start_shop(&net, &bucket, 1).await;
    let id = save_state(&client).await;
    sleep(11 * MINUTE).await;
    let operations = bucket.operation_count.get();
    sleep(11 * MINUTE).await;
    assert_eq!(bucket.operation_count.get(), operations);
    let list: BackupList = serde_json::from_value(client.get(LIST_PATH).await.unwrap()).unwrap();
    assert!(list.snapshots.iter().any(|snapshot| snapshot.id == id));

    let error_of = async |query: &str| {
        let answer = client.get(&format!("{CONTENT_PATH}?{query}")).await;
        answer.unwrap_err().to_string()
    };
    let error = error_of("namespace=typo").await;
    assert!(
        error.contains("no snapshot in test://bucket has the namespace"),
        "{error}"
    );
    bucket.damage(&format!("backups/state/{id}"));
    let error = error_of(&format!("snapshot={id}")).await;
    assert!(error.contains("cannot be read"), "{error}");
    bucket.broken.set(true);
    let error = save(&client, Deadline::after(MINUTE)).await.unwrap_err();
    assert!(format!("{error:#}").contains("out of order"), "{error:#}");

    let without_store = Host::start(&net, alone(4), 4).await;
    let error = save(&without_store.client(&net), Deadline::after(MINUTE))
        .await
        .unwrap_err();
    assert!(
        format!("{error:#}").contains("`snapshots: URL`"),
        "{error:#}"
    );
}
