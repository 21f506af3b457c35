//! Tests where a claim's data comes from when there are backups, and that a restore succeeds only with that data.

use kagero_client::backup::save::save;
use kagero_client::backup::{LIST_PATH, RESTORE_PATH, tasks};
use kagero_client::wait::Deadline;
use kagero_records::backup_tasks::CLAIMS_PATH;
use kagero_records::backups::INTERVAL;
use kagero_records::found_folders::GIVEN_UP;
use kagero_records::losses::Loss;
use kagero_resource::cache::storage::{LOCAL_PATH, NODE_LOST_POLICY, RECREATE_EMPTY, START_EMPTY};

use super::*;

impl Machines {
    /// A cluster whose claim on `n1` has a backup of each text. Returns their names too.
    pub(super) async fn with_backups(texts: &[&str]) -> (Self, Vec<String>) {
        tokio::time::pause();
        let (mut machines, mut backups) = (Self::default(), Vec::new());
        machines.boot().await;
        machines.create_claim(json!({INTERVAL: "1d"})).await;
        for text in texts {
            machines.write(text).await;
            let saved = save(&machines.client(), Deadline::after(SETTLE_TIME))
                .await
                .unwrap()
                .remove(0);
            assert_eq!(saved.error, "");
            backups.push(saved.backup);
        }
        (machines, backups)
    }

    pub(super) async fn write(&self, text: &str) -> String {
        let (_, folder) = self.bound_on(0).await;
        self.disks[0].folders().insert(folder.clone(), text.into());
        folder
    }

    /// Deletes the claim, and lets the cluster forget that somebody has meant that.
    async fn lose_claim(&self) {
        let client = self.client();
        client.delete(CLAIM).await.unwrap();
        sleep(SETTLE_TIME).await;
        client.get(CLAIM).await.unwrap_err();
        let deleted = "/api/v1/namespaces/kube-system/configmaps/kagero-deleted-claims";
        if client.get(deleted).await.is_ok() {
            client.delete(deleted).await.unwrap();
        }
    }

    async fn replace_claim(&self, annotations: Value) {
        self.lose_claim().await;
        self.create_claim(annotations).await;
    }

    pub(super) async fn task(&self, task: Value) -> Value {
        tasks::run(
            &self.client(),
            serde_json::from_value(task).unwrap(),
            Deadline::NEVER,
        )
        .await
        .unwrap()
    }

    /// Runs a restore, and chooses the node of the claim's next folder in place of the scheduler.
    pub(super) async fn restore_on(&self, node: &str, task: Value) -> String {
        let select = async {
            while self.get(CLAIM).await["status"]["phase"] != "Pending" {
                sleep(Duration::from_secs(1)).await;
            }
            self.annotate(SELECTED_NODE, node).await;
            std::future::pending().await
        };
        let report = tokio::select! {
            report = self.task(task) => report,
            never = select => never,
        };
        assert_eq!(report["failed"], json!([]));
        assert_eq!(self.get(CLAIM).await["status"]["phase"], "Bound");
        report["restored"].to_string()
    }

    /// The volumes that announce given-up folders.
    async fn given_up(&self) -> Vec<Value> {
        let mut volumes: Vec<Value> =
            serde_json::from_value(self.get(VOLUMES).await["items"].take()).unwrap();
        volumes.retain(|volume| volume["metadata"]["annotations"][GIVEN_UP].is_string());
        volumes
    }

    async fn given_up_folders(&self) -> Vec<String> {
        let volumes = self.given_up().await;
        let paths = volumes.iter().map(|it| &it["spec"]["local"]["path"]);
        paths
            .map(|path| path.as_str().unwrap().replace("/storage/", ""))
            .collect()
    }

    async fn expect_waiting(&self, text: &str) {
        let claims = self.get(CLAIMS_PATH).await;
        assert!(claims[0]["waiting"].to_string().contains(text), "{claims}");
    }
}

#[actix::test]
async fn a_successor_waits_for_its_user_even_while_the_store_is_down() {
    let (machines, _) = Machines::with_backups(&["rows"]).await;
    machines.lose_claim().await;
    machines.bucket.broken.set(true);
    machines.create_claim(json!({})).await;
    machines
        .expect_event("BackupFound", "restore-from=newest")
        .await;
    machines.expect_waiting("use-folder=empty").await;
    machines.bucket.broken.set(false);
    machines.annotate(RESTORE_FROM, "newest").await;
    assert_eq!(machines.data_on(0).await, "rows");
    // Once the backups are given up, no later claim is asked, or gets them.
    for annotations in [
        json!({USE_FOLDER: "empty"}),
        json!({}),
        json!({RESTORE_FROM: "newest"}),
    ] {
        machines.replace_claim(annotations).await;
        assert_eq!(machines.data_on(0).await, "");
    }
}

#[actix::test]
async fn a_lost_volume_is_refilled_and_its_folder_is_offered_when_the_machine_returns() {
    let (mut machines, backups) = Machines::with_backups(&["first", "second"]).await;
    let folder = machines.write("unsaved").await;
    machines.hosts.remove(0);
    sleep(SETTLE_TIME).await;
    // As the command of release 617c2f7c asks.
    let report = machines
        .client()
        .post(RESTORE_PATH, &json!({}))
        .await
        .unwrap();
    assert!(
        report["failed"]
            .to_string()
            .contains("kubectl delete node n1"),
        "{report}"
    );

    machines.client().delete("/api/v1/nodes/n1").await.unwrap();
    machines.task(json!({"restore": {"dryRun": true}})).await;
    machines.expect_waiting("its node n1 is deleted").await;
    let manifest =
        String::from_utf8_lossy(&machines.bucket.objects.borrow()[&backups[1]]).into_owned();
    machines.bucket.objects.borrow_mut().retain(|name, _| {
        !(name.starts_with("backups/repositories/")
            && manifest.contains(name.rsplit('/').nth(1).unwrap()))
    });
    let restored = machines.restore_on("n2", json!({"restore": {}})).await;
    assert!(restored.contains("DAMAGED"), "{restored}");
    assert_eq!(machines.data_on(1).await, "first");
    assert!(machines.get(LIST_PATH).await["damaged"][&backups[1]].is_object());

    sleep(Duration::from_secs(5)).await;
    machines.boot().await;
    machines.expect_event("FolderFound", &folder).await;
    sleep(SETTLE_TIME).await;
    assert!(
        machines
            .get(VOLUMES)
            .await
            .to_string()
            .contains(&format!("{folder}\""))
    );
    assert_eq!(machines.data_on(1).await, "first");
    let (_, displaced) = machines.bound_on(1).await;
    machines.annotate(USE_FOLDER, &folder).await;
    assert_eq!(machines.data_on(0).await, "unsaved");
    sleep(SETTLE_TIME).await;
    assert_eq!(machines.given_up_folders().await, [displaced.as_str()]);
    machines.annotate(USE_FOLDER, &displaced).await;
    assert_eq!(machines.data_on(1).await, "first");
}

#[actix::test]
async fn a_folder_that_was_given_up_stays_listed_after_its_claim() {
    let (mut machines, _) = Machines::with_backups(&["saved"]).await;
    let folder = machines.write("unsaved").await;
    let refill = json!({"refill": {"request": {"namespace": "default"}, "claim": "db"}});
    assert_eq!(machines.task(refill).await["failed"], json!([]));
    machines.expect_event("FolderFound", &folder).await;
    machines.lose_claim().await;
    assert_eq!(machines.given_up_folders().await, [folder.as_str()]);
    // It is not newer than the backup.
    machines.create_claim(json!({RESTORE_FROM: "newest"})).await;
    assert_eq!(machines.data_on(0).await, "saved");
    assert_eq!(machines.given_up_folders().await, [folder.as_str()]);
    let (_, displaced) = machines.bound_on(0).await;
    machines.annotate(USE_FOLDER, &folder).await;
    sleep(SETTLE_TIME).await;
    assert_eq!(machines.data_on(0).await, "unsaved");
    assert_eq!(machines.given_up_folders().await, [displaced.as_str()]);

    // The disk remembers it for a state that does not, until somebody dismisses it.
    machines.hosts.clear();
    machines.bucket = MemoryObjectStore::default();
    machines.boot().await;
    assert_eq!(machines.given_up_folders().await, [displaced.as_str()]);
    let name = machines.given_up().await[0]["metadata"]["name"].clone();
    let path = format!("{VOLUMES}/{}", name.as_str().unwrap());
    machines.client().delete(&path).await.unwrap();
    sleep(SETTLE_TIME).await;
    assert!(machines.given_up().await.is_empty());
    assert_eq!(machines.disks[0].folders()[&displaced], "saved");
}

#[actix::test]
async fn an_empty_folder_in_place_of_a_missing_one_is_a_loss_unless_the_claim_is_a_cache() {
    tokio::time::pause();
    let mut machines = Machines::default();
    machines.boot().await;
    let class = json!({
        "metadata": {"name": "cache"}, "provisioner": LOCAL_PATH, "volumeBindingMode": "WaitForFirstConsumer",
        "parameters": {NODE_LOST_POLICY: RECREATE_EMPTY},
    });
    let classes = "/apis/storage.k8s.io/v1/storageclasses";
    machines.client().post(classes, &class).await.unwrap();
    for (class, interval, is_loss) in [
        ("cache", "never", false),
        ("cache", "1d", true),
        ("local-path", "never", true),
    ] {
        let annotations = json!({SELECTED_NODE: "n1", INTERVAL: interval});
        let claim = json!({"metadata": {"name": "db", "annotations": annotations}, "spec": {
            "storageClassName": class, "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}},
        }});
        machines.client().post(CLAIMS, &claim).await.unwrap();
        machines.write("rows").await;
        sleep(SETTLE_TIME).await;
        machines.disks[0].folders().clear();
        // Any change of the claim makes the node look.
        let name = if class == "cache" { "note" } else { USE_FOLDER };
        machines.annotate(name, START_EMPTY).await;
        sleep(SETTLE_TIME).await;
        assert_eq!(machines.data_on(0).await, "");
        let meta = serde_json::from_value(machines.get(CLAIM).await["metadata"].take()).unwrap();
        let loss = Loss::of(&meta).map(|loss| (loss.node, loss.after));
        let expected = is_loss.then(|| ("n1".to_owned(), None));
        assert_eq!(loss, expected, "{class} {interval}");
        machines.client().delete(CLAIM).await.unwrap();
        sleep(SETTLE_TIME).await;
    }
}

#[actix::test]
async fn a_missing_folder_is_refilled_and_a_living_one_only_by_name() {
    let (mut machines, backups) = Machines::with_backups(&["first", "second"]).await;
    machines.disks[0].folders().clear();
    machines.boot().await;
    machines.expect_waiting("its folder is missing").await;
    machines.restore_on("n1", json!({"restore": {}})).await;
    assert_eq!(machines.data_on(0).await, "second");

    let folder = machines.write("third").await;
    assert_eq!(
        machines.restore_on("n1", json!({"restore": {}})).await,
        "[]"
    );
    let refill = json!({"request": {"namespace": "default"}, "claim": "db", "backup": backups[0]});
    let report = machines.task(json!({"refill": refill})).await;
    assert_eq!(report["failed"], json!([]));
    assert_eq!(
        machines.get(CLAIM).await["status"]["phase"],
        "Bound",
        "without a pod"
    );
    assert_eq!(machines.data_on(0).await, "first");
    sleep(SETTLE_TIME).await;
    assert_eq!(machines.disks[0].folders()[&folder], "third");
    let verified = machines.task(json!({"verify": {}})).await;
    assert!(verified.to_string().contains(&backups[0]), "{verified}");
}

#[actix::test]
async fn a_claim_is_left_to_the_pod_that_its_stateful_set_still_owes() {
    let (machines, backups) = Machines::with_backups(&["rows"]).await;
    let spec =
        json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}});
    for name in ["data-set-1", "data-set-2"] {
        let claim = json!({"metadata": {"name": name, "annotations": {RESTORE_FROM: backups[0]}}, "spec": spec});
        machines.client().post(CLAIMS, &claim).await.unwrap();
    }
    let labels = json!({"app": "set"});
    let pod = json!({"nodeSelector": {"no": "node"}, "containers": [{"name": "c", "image": "i"}]});
    let set = json!({"metadata": {"name": "set"}, "spec": {
        "replicas": 2,
        "selector": {"matchLabels": labels},
        "template": {"metadata": {"labels": labels}, "spec": pod},
        "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": spec}],
    }});
    let sets = "/apis/apps/v1/namespaces/default/statefulsets";
    machines.client().post(sets, &set).await.unwrap();
    let restore = tokio::time::timeout(3 * SETTLE_TIME, machines.task(json!({"restore": {}})));
    restore.await.expect_err("it waits for the second pod");
    for (name, phase) in [("data-set-1", "Pending"), ("data-set-2", "Bound")] {
        let claim = machines.get(&format!("{CLAIMS}/{name}")).await;
        assert_eq!(claim["status"]["phase"], phase, "{name}");
    }
}

#[actix::test]
async fn a_restore_fails_without_the_data_and_the_claim_starts_empty_only_when_told() {
    let (machines, _) = Machines::with_backups(&["rows"]).await;
    machines.replace_claim(json!({})).await;
    machines
        .bucket
        .objects
        .borrow_mut()
        .retain(|name, _| !name.starts_with("backups/repositories/"));
    let report = machines.task(json!({"restore": {}})).await;
    assert!(
        report["failed"].to_string().contains("is damaged"),
        "{report}"
    );
    let results = machines.task(json!({"verify": {}})).await;
    assert!(
        results[0]["problem"].is_null() && results[1]["problem"].is_string(),
        "{results}"
    );
    assert_eq!(machines.get(CLAIM).await["status"]["phase"], "Pending");
    machines
        .task(json!({"discard": {"namespace": "default", "claim": "db"}}))
        .await;
    assert_eq!(machines.data_on(0).await, "");
}

#[actix::test]
async fn a_folder_displaces_the_backups_of_a_later_one_only_after_they_are_discarded() {
    let (machines, backups) = Machines::with_backups(&["rows"]).await;
    let later = backups[0]
        .replace("/000001_", "/000002_")
        .replace("_0_", "_7_");
    machines
        .bucket
        .as_objects()
        .create(&later, vec!["other rows".into()])
        .await
        .unwrap();
    let saved = save(&machines.client(), Deadline::after(SETTLE_TIME))
        .await
        .unwrap();
    assert!(saved[0].error.contains("say `discard`"), "{saved:?}");
    let discard = json!({"discard": {"namespace": "default", "claim": "db"}});
    assert_eq!(machines.task(discard).await, json!([later]));
    let saved = save(&machines.client(), Deadline::after(SETTLE_TIME))
        .await
        .unwrap();
    assert_eq!(saved[0].error, "");
    machines
        .replace_claim(json!({RESTORE_FROM: "newest"}))
        .await;
    assert_eq!(machines.data_on(0).await, "rows");
}
