//! Tests how a claim gives up a living folder: in a restore, at a drain, and when it is deleted.

use kagero_records::backups::INTERVAL;
use kagero_records::losses::LOST_WRITES;

use super::*;

fn refill() -> Value {
    json!({"refill": {"request": {"namespace": "default"}, "claim": "db"}})
}

#[actix::test]
async fn a_restore_that_cannot_work_leaves_the_pod_and_its_folder_alone() {
    let (machines, _) = Machines::with_backups(&["saved"]).await;
    let folder = machines.write("living").await;
    machines.create_pod().await;
    let is_kept = |name: &String, _: &mut _| !name.starts_with("backups/repositories/");
    machines.bucket.objects.borrow_mut().retain(is_kept);
    let (client, task) = (machines.client(), serde_json::from_value(refill()).unwrap());
    let result: Result<Value, _> =
        kagero_client::backup::tasks::run(&client, task, kagero_client::wait::Deadline::NEVER)
            .await;
    let error = format!("{:#}", result.unwrap_err());
    assert!(error.contains("stays as it is: node n1"), "{error}");
    let pod = machines.get(&format!("{PODS}/db")).await;
    assert_eq!(pod["metadata"]["deletionTimestamp"], Value::Null);
    assert_eq!(machines.bound_on(0).await.1, folder);
    assert_eq!(machines.disks[0].folders().len(), 1);
}

#[actix::test]
async fn a_restore_downloads_once_and_is_no_loss() {
    let (machines, _) = Machines::with_backups(&["saved"]).await;
    machines.write("living").await;
    let mark_download = async {
        eventually("a second folder", || machines.disks[0].folders().len() == 2).await;
        let mut folders = machines.disks[0].folders();
        folders.values_mut().last().unwrap().push_str(" ahead");
    };
    let (report, ()) = tokio::join!(machines.task(refill()), mark_download);
    assert_eq!(report["failed"], json!([]));
    assert_eq!(machines.data_on(0).await, "saved ahead");
    let claim = machines.get(CLAIM).await;
    assert_eq!(claim["metadata"]["annotations"][LOST_WRITES], Value::Null);
    machines.create_pod().await;
    eventually("the pod starts", || {
        !machines.started_sandboxes.borrow().is_empty()
    })
    .await;
}

#[actix::test]
async fn a_folder_that_no_restore_switches_to_is_removed() {
    let (machines, backups) = Machines::with_backups(&["saved"]).await;
    let (volume, folder) = machines.bound_on(0).await;
    let order = json!({"backup": backups[0], "generation": 70}).to_string();
    let path = format!("{VOLUMES}/{}", volume["metadata"]["name"].as_str().unwrap());
    let patch = json!({"metadata": {"annotations": {"kagero.dev/fill-ahead": order}}});
    machines.patch(&path, patch).await;
    eventually("a second folder", || machines.disks[0].folders().len() == 2).await;
    sleep(5 * SETTLE_TIME).await;
    assert_eq!(machines.bound_on(0).await.1, folder);
    assert_eq!(machines.disks[0].folders().len(), 1);
}

#[actix::test]
async fn a_deleted_claim_leaves_its_last_writes_to_a_namesake_that_asks_for_them() {
    tokio::time::pause();
    for (annotations, expected) in [
        (json!({RESTORE_FROM: "newest"}), "late"),
        (json!({INTERVAL: "1d"}), ""),
    ] {
        let mut machines = Machines::default();
        machines.boot().await;
        machines.create_claim(json!({INTERVAL: "1d"})).await;
        machines.write("early").await;
        machines.request_backup(1).await;
        machines.write("late").await;
        machines.client().delete(CLAIM).await.unwrap();
        eventually("the folder is erased", || {
            machines.disks[0].folders().is_empty()
        })
        .await;
        machines.create_claim(annotations).await;
        assert_eq!(machines.data_on(0).await, expected);
    }
}

#[actix::test]
async fn a_volume_follows_a_pod_that_its_cordoned_node_does_not_take() {
    tokio::time::pause();
    let mut machines = Machines::default();
    machines.boot().await;
    machines.create_claim(json!({FOLLOW_PODS: "true"})).await;
    machines.write("rows").await;
    for node in ["n1", "n3"] {
        let cordon = json!({"spec": {"unschedulable": true}});
        machines
            .patch(&format!("/api/v1/nodes/{node}"), cordon)
            .await;
    }
    machines.create_pod().await;
    assert_eq!(machines.data_on(1).await, "rows");
}
