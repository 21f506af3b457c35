//! Tests that a claim keeps its newest data when the cluster's state and the nodes' disks disagree.

mod copies;
mod endings;
mod history;
mod risks;
mod upkeep;

mod sources;

use std::rc::Rc;
use std::sync::Arc;

use kagero_client::client::{Client, Patch};
use kagero_interfaces::testing::network::TestNet;
use kagero_interfaces::testing::objects::MemoryObjectStore;
use kagero_interfaces::testing::runtime::IdleRuntime;
use kagero_interfaces::volumes::{MemoryDisk, VolumeStore};
use kagero_replica::testing::host::{env, eventually, retry_until_ok};
use kagero_resource::cache::storage::{FOLLOW_PODS, RESTORE_FROM, SELECTED_NODE, USE_FOLDER};
use serde_json::{Value, json};
use tokio::time::{Duration, sleep};

use super::restore::wait_for_voters;
use crate::Options;
use crate::tests::host::{Host, options};

const CLAIMS: &str = "/api/v1/namespaces/default/persistentvolumeclaims";
const CLAIM: &str = "/api/v1/namespaces/default/persistentvolumeclaims/db";
const PODS: &str = "/api/v1/namespaces/default/pods";
const VOLUMES: &str = "/api/v1/persistentvolumes";
/// Long enough for any step that does not wait for the operator.
const SETTLE_TIME: Duration = Duration::from_secs(30);

/// Three machines whose disks outlive their nodes.
#[derive(Default)]
struct Machines {
    net: TestNet,
    bucket: MemoryObjectStore,
    has_no_bucket: bool,
    disks: [Arc<MemoryDisk>; 3],
    hosts: Vec<Host>,
    boot_count: u64,
    started_sandboxes: Rc<std::cell::RefCell<Vec<String>>>,
}

impl Machines {
    /// Cuts the power of all machines, and starts them.
    async fn boot(&mut self) {
        self.hosts.clear();
        sleep(Duration::from_secs(1)).await;
        for (number, disk) in (1..).zip(&self.disks) {
            self.boot_count += 1;
            let mut env = env(&self.net, self.boot_count);
            let mut runtime = IdleRuntime::new(Rc::default());
            runtime.volume_store = Some(VolumeStore::on_disk(disk.clone()));
            runtime.started_sandboxes = self.started_sandboxes.clone();
            env.runtime = Rc::new(runtime);
            env.objects = (!self.has_no_bucket).then(|| self.bucket.as_objects());
            // Only a new leader or a change of a volume leads to a snapshot.
            let snapshot_interval = Duration::from_secs(3_600);
            let options = Options {
                snapshot_interval,
                ..options(number)
            };
            self.hosts.push(Host::start_in(env, options).await);
        }
        wait_for_voters(&self.client(), 3).await;
        sleep(Duration::from_secs(10)).await;
    }

    fn client(&self) -> Client {
        self.hosts.last().unwrap().client(&self.net)
    }

    async fn get(&self, path: &str) -> Value {
        let client = self.client();
        retry_until_ok(path, || client.get(path)).await
    }

    async fn patch(&self, path: &str, patch: Value) {
        let client = self.client();
        retry_until_ok(path, || client.patch(path, Patch::Merge, &patch)).await;
    }

    async fn annotate(&self, name: &str, value: &str) {
        self.patch(CLAIM, json!({"metadata": {"annotations": {name: value}}}))
            .await;
    }

    /// Creates the claim `db` for node `n1`.
    async fn create_claim(&self, mut annotations: Value) {
        annotations[SELECTED_NODE] = json!("n1");
        let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
        let claim = json!({"metadata": {"name": "db", "annotations": annotations}, "spec": spec});
        let client = self.client();
        retry_until_ok("a claim", || client.post(CLAIMS, &claim)).await;
    }

    async fn create_pod(&self) {
        let volume = json!({"name": "v", "persistentVolumeClaim": {"claimName": "db"}});
        let mounts = json!([{"name": "v", "mountPath": "/v"}]);
        let spec = json!({
            "containers": [{"name": "c", "image": "i", "volumeMounts": mounts}], "volumes": [volume], "automountServiceAccountToken": false,
        });
        let pod = json!({"metadata": {"name": "db"}, "spec": spec});
        self.client().post(PODS, &pod).await.unwrap();
    }

    /// Waits until the claim is bound to a folder on the machine with this index. Returns its volume and its folder.
    async fn bound_on(&self, index: usize) -> (Value, String) {
        retry_until_ok("a bound claim", async || {
            let claim = self.get(CLAIM).await;
            let path = format!(
                "{VOLUMES}/{}",
                claim["spec"]["volumeName"].as_str().unwrap_or("none")
            );
            let volume = self
                .client()
                .get(&path)
                .await
                .map_err(|error| error.to_string())?;
            let is_there = volume["spec"]["nodeAffinity"]
                .to_string()
                .contains(&format!("\"n{}\"", index + 1));
            let folder = volume["spec"]["local"]["path"]
                .as_str()
                .unwrap()
                .replace("/storage/", "");
            let is_bound = claim["status"]["phase"] == "Bound" && is_there;
            is_bound
                .then_some((volume, folder))
                .ok_or_else(|| claim.to_string())
        })
        .await
    }

    /// The data of the claim, which must be on the machine with this index.
    async fn data_on(&self, index: usize) -> String {
        let (_, folder) = self.bound_on(index).await;
        self.disks[index].folders()[&folder].clone()
    }

    /// Waits for an Event with this reason that contains `text`.
    async fn expect_event(&self, reason: &str, text: &str) {
        retry_until_ok(reason, async || {
            let events = self.get("/api/v1/events").await;
            let mut items = events["items"].as_array().unwrap().iter();
            let is_found = items.any(|event| {
                event["reason"] == reason && event["message"].to_string().contains(text)
            });
            is_found.then_some(()).ok_or_else(|| events.to_string())
        })
        .await;
    }

    /// Starts a cluster whose claim has the data `old` on `n1`, and shuts `n1` down, which saves the volume. Returns the
    /// folder, and the snapshots from before.
    async fn save_volume(&mut self) -> (String, Vec<(String, bytes::Bytes)>) {
        self.boot().await;
        self.create_claim(json!({FOLLOW_PODS: "true"})).await;
        let (_, folder) = self.bound_on(0).await;
        self.disks[0].folders().insert(folder.clone(), "old".into());
        sleep(Duration::from_secs(2)).await;
        let mut before: Vec<_> = self.bucket.objects.borrow().clone().into_iter().collect();
        before.retain(|(name, _)| name.starts_with("snapshots/"));
        self.hosts[0].node.drain(SETTLE_TIME).await;
        self.hosts.remove(0);
        sleep(Duration::from_secs(5)).await;
        (folder, before)
    }

    /// Lets the saved volume arrive on `n2`, and writes `new` to it.
    async fn finish_move(&self) {
        self.annotate(SELECTED_NODE, "n2").await;
        assert_eq!(self.data_on(1).await, "old");
        let (_, folder) = self.bound_on(1).await;
        let is_current = |record: &Vec<u8>| String::from_utf8_lossy(record).contains("current");
        eventually("pods may use the folder", || {
            is_current(&self.disks[1].stored_records()[&folder])
        })
        .await;
        self.disks[1].folders().insert(folder, "new".into());
    }

    /// Cuts the power, and boots from these snapshots.
    async fn boot_from(&mut self, snapshots: Vec<(String, bytes::Bytes)>) {
        self.hosts.clear();
        self.bucket
            .objects
            .borrow_mut()
            .retain(|name, _| !name.starts_with("snapshots/"));
        self.bucket.objects.borrow_mut().extend(snapshots);
        self.boot().await;
    }
}

#[actix::test]
async fn a_move_survives_a_power_cut_and_its_old_copy_is_removed() {
    tokio::time::pause();
    let mut machines = Machines::default();
    machines.save_volume().await;
    machines.finish_move().await;
    let uid = machines.bound_on(1).await.0["metadata"]["uid"].clone();
    machines.boot().await;
    assert_eq!(machines.data_on(1).await, "new");
    assert_eq!(
        machines.bound_on(1).await.0["metadata"]["uid"],
        uid,
        "the snapshot has the new volume"
    );
    eventually("the old copy is removed", || {
        machines.disks[0].folders().is_empty()
    })
    .await;
    machines.create_pod().await;
    eventually("the pod starts", || {
        !machines.started_sandboxes.borrow().is_empty()
    })
    .await;
}

#[actix::test]
async fn a_state_from_before_a_move_gets_the_newest_folder_back() {
    tokio::time::pause();
    let mut machines = Machines::default();
    let (old_folder, before) = machines.save_volume().await;
    machines.finish_move().await;
    machines.boot_from(before).await;
    assert_eq!(machines.data_on(1).await, "new");
    machines.expect_event("FolderLeft", &old_folder).await;
}

#[actix::test]
async fn no_pod_starts_on_an_older_copy_without_the_operators_choice() {
    tokio::time::pause();
    let mut machines = Machines::default();
    let (old_folder, before) = machines.save_volume().await;
    machines.finish_move().await;
    machines.disks[1] = Arc::default();
    machines.boot_from(before).await;
    machines.create_pod().await;
    machines
        .expect_event("FolderNotCurrent", "used on node n2")
        .await;
    sleep(SETTLE_TIME).await;
    assert!(machines.started_sandboxes.borrow().is_empty());
    // The remedy also stays while the node tries again.
    for _ in 0..20 {
        let pod = machines.get(&format!("{PODS}/db")).await.to_string();
        assert!(pod.contains(&format!("{USE_FOLDER}={old_folder}")), "{pod}");
        sleep(Duration::from_secs(1)).await;
    }
    machines.annotate(USE_FOLDER, &old_folder).await;
    eventually("the pod starts", || {
        !machines.started_sandboxes.borrow().is_empty()
    })
    .await;
    sleep(SETTLE_TIME).await;
    assert_eq!(
        machines.get(CLAIM).await["metadata"]["annotations"][USE_FOLDER],
        Value::Null
    );
}

#[actix::test]
async fn a_folder_is_taken_back_if_its_forgotten_move_never_arrived() {
    tokio::time::pause();
    let mut machines = Machines::default();
    let (_, before) = machines.save_volume().await;
    machines.boot_from(before).await;
    machines.create_pod().await;
    eventually("the pod starts", || {
        !machines.started_sandboxes.borrow().is_empty()
    })
    .await;
    assert_eq!(machines.data_on(0).await, "old");
}

#[actix::test]
async fn a_handed_over_folder_holds_up_a_new_claim_after_the_state_was_lost() {
    tokio::time::pause();
    let mut machines = Machines::default();
    let (folder, _) = machines.save_volume().await;
    machines.hosts.clear();
    machines.bucket = MemoryObjectStore::default();
    machines.boot().await;
    machines.create_claim(json!({})).await;
    machines.expect_event("FolderFound", &folder).await;
    sleep(Duration::from_secs(5)).await;
    assert_eq!(machines.get(CLAIM).await["status"]["phase"], "Pending");
    machines.annotate(USE_FOLDER, &folder).await;
    assert_eq!(machines.data_on(0).await, "old");
}

#[actix::test]
async fn an_unused_download_of_a_release_without_records_replaces_no_volume() {
    tokio::time::pause();
    let mut machines = Machines::default();
    machines.save_volume().await;
    machines.finish_move().await;
    let (_, folder) = machines.bound_on(1).await;
    machines.disks[2]
        .folders()
        .insert(folder.clone(), "old".into());
    machines.boot().await;
    machines.expect_event("FolderLeft", &folder).await;
    assert_eq!(machines.data_on(1).await, "new");
}

#[actix::test]
async fn a_folder_without_a_record_or_a_volume_holds_up_its_claim_but_a_released_one_does_not() {
    tokio::time::pause();
    let mut machines = Machines::default();
    let folder = "pvc-former_default_db";
    machines.disks[1]
        .folders()
        .insert(folder.into(), "rows".into());
    machines.boot().await;
    machines.create_claim(json!({})).await;
    machines.expect_event("FolderFound", folder).await;
    sleep(SETTLE_TIME).await;
    assert_eq!(machines.get(CLAIM).await["status"]["phase"], "Pending");
    machines.annotate(USE_FOLDER, folder).await;
    assert_eq!(machines.data_on(1).await, "rows");

    let (volume, _) = machines.bound_on(1).await;
    let volume = format!("{VOLUMES}/{}", volume["metadata"]["name"].as_str().unwrap());
    machines
        .patch(
            &volume,
            json!({"spec": {"persistentVolumeReclaimPolicy": "Retain"}}),
        )
        .await;
    for path in [CLAIM, &volume] {
        machines.client().delete(path).await.unwrap();
    }
    sleep(SETTLE_TIME).await;
    machines.boot().await;
    machines.create_claim(json!({})).await;
    assert_eq!(machines.data_on(0).await, "");
    assert_eq!(machines.disks[1].folders()[folder], "rows");
}

#[actix::test]
async fn a_new_volume_survives_a_power_cut_and_is_taken_over_without_a_record() {
    tokio::time::pause();
    let mut machines = Machines::default();
    machines.boot().await;
    machines.create_claim(json!({})).await;
    let (_, folder) = machines.bound_on(0).await;
    machines.disks[0].folders().insert(folder, "rows".into());
    sleep(Duration::from_secs(1)).await;
    let records = std::mem::take(&mut *machines.disks[0].stored_records());
    machines.boot().await;
    assert_eq!(machines.data_on(0).await, "rows");
    assert_eq!(records.len(), 1);
    assert_eq!(*machines.disks[0].stored_records(), records);
}

#[actix::test]
async fn a_claim_is_filled_only_from_an_existing_backup_of_its_namespace() {
    tokio::time::pause();
    let mut machines = Machines::default();
    let own = "backups/volumes/default/db/21000101T000000Z_1";
    let foreign = "backups/volumes/bank/db/21000101T000000Z_2";
    machines
        .bucket
        .objects
        .borrow_mut()
        .insert(foreign.into(), "secrets".into());
    machines.boot().await;
    machines.create_claim(json!({RESTORE_FROM: foreign})).await;
    machines
        .expect_event("RestoreFailed", "its own namespace")
        .await;
    machines.annotate(RESTORE_FROM, own).await;
    machines
        .expect_event("RestoreFailed", &format!("has no {own}"))
        .await;
    assert!(machines.disks[0].folders().is_empty());
    machines
        .bucket
        .objects
        .borrow_mut()
        .insert(own.into(), "rows".into());
    assert_eq!(machines.data_on(0).await, "rows");
}

#[actix::test]
async fn a_volume_that_cannot_follow_says_so_in_time() {
    tokio::time::pause();
    for (has_no_bucket, reason) in [(true, "VolumeCannotFollow"), (false, "VolumeNotSaved")] {
        let mut machines = Machines {
            has_no_bucket,
            ..Machines::default()
        };
        machines.boot().await;
        machines.create_claim(json!({FOLLOW_PODS: "true"})).await;
        machines.bound_on(0).await;
        if !has_no_bucket {
            // The store drops all packets.
            machines.bucket.delay.set(Duration::from_secs(3_600));
            machines.hosts[0].node.drain(Duration::from_secs(15)).await;
            machines.hosts.remove(0);
        }
        machines.expect_event(reason, "n1").await;
    }
}

#[actix::test]
async fn a_first_record_that_a_power_cut_has_torn_is_written_again() {
    tokio::time::pause();
    let mut machines = Machines::default();
    machines.boot().await;
    let spec =
        json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
    let claim = json!({"metadata": {"name": "db"}, "spec": spec});
    let claim = machines.client().post(CLAIMS, &claim).await.unwrap();
    let folder = format!(
        "pvc-{}_default_db",
        claim["metadata"]["uid"].as_str().unwrap()
    );
    // A clean stop saves the claim.
    futures::future::join_all(machines.hosts.iter_mut().map(|host| host.node.stop())).await;
    let disk = machines.disks[0].clone();
    disk.folders().insert(folder.clone(), String::new());
    disk.stored_records()
        .insert(folder.clone(), b"{\"cla".to_vec());
    machines.boot().await;
    machines.annotate(SELECTED_NODE, "n1").await;
    assert_eq!(machines.bound_on(0).await.1, folder);
    let record: Value = serde_json::from_slice(&disk.stored_records()[&folder]).unwrap();
    assert_eq!(record["standing"], "current");
}
