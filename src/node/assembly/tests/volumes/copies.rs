//! Tests that every upload is a backup, and that no older data passes for the newest.

use std::collections::BTreeMap;

use kagero_records::backups::INTERVAL;
use kagero_records::losses::{CLOSING_BACKUP, Loss};
use kagero_records::volume_leases::FAILOVER_AFTER;

use super::*;

impl Machines {
    /// Fills the claim anew on `n3`, and returns its data.
    async fn restored_data(&self) -> String {
        let refill = json!({"refill": {"request": {"namespace": "default"}, "claim": "db"}});
        self.restore_on("n3", refill).await;
        self.data_on(2).await
    }

    async fn delete_node(&self, name: &str) {
        let (client, path) = (self.client(), format!("/api/v1/nodes/{name}"));
        retry_until_ok(&path, || client.delete(&path)).await;
    }

    async fn loss(&self) -> Option<Loss> {
        let metadata = self.get(CLAIM).await["metadata"].take();
        Loss::of(&serde_json::from_value(metadata).unwrap())
    }

    /// Stops all machines, and boots the first with these records of its folders.
    async fn boot_with_records(&mut self, records: BTreeMap<String, Vec<u8>>) {
        futures::future::join_all(self.hosts.iter_mut().map(|host| host.node.stop())).await;
        *self.disks[0].stored_records() = records;
        self.boot().await;
        sleep(SETTLE_TIME).await;
    }

    /// A cluster whose disk has `monday`, and whose store has `friday` too.
    pub(super) async fn rolled_back() -> Self {
        let (mut machines, _) = Self::with_backups(&["monday"]).await;
        let records = machines.disks[0].stored_records().clone();
        #[expect(
            clippy::disallowed_methods,
            reason = "a backup's name has whole seconds of the real clock"
        )]
        std::thread::sleep(Duration::from_secs(1));
        machines.write("friday").await;
        machines.request_backup(1).await;
        machines.write("monday").await;
        *machines.disks[0].stored_records() = records;
        futures::future::join_all(machines.hosts.iter_mut().map(|host| host.node.stop())).await;
        machines.boot().await;
        machines
    }
}

#[actix::test]
async fn a_rolled_back_folder_gets_no_pod_and_adds_no_backup_until_somebody_decides() {
    let machines = Machines::rolled_back().await;
    machines.create_pod().await;
    let record = machines.request_backup(2).await;
    assert_eq!(record.ahead_of_folder, record.newest);
    assert_eq!(record.newest.unwrap().sequence, 2);
    sleep(SETTLE_TIME).await;
    assert!(machines.started_sandboxes.borrow().is_empty());
    let pod = machines.get(&format!("{PODS}/db")).await.to_string();
    assert!(pod.contains("its folder is older than"), "{pod}");

    let discard = json!({"discard": {"namespace": "default", "claim": "db"}});
    machines.task(discard).await;
    sleep(2 * SETTLE_TIME).await;
    assert!(!machines.started_sandboxes.borrow().is_empty());
    let record = machines.stored_record().await;
    assert_eq!(record.ahead_of_folder, None);
    assert_eq!(record.newest.unwrap().sequence, 3);
}

#[actix::test]
async fn a_folder_is_not_taken_for_rolled_back_after_a_power_cut() {
    let (mut machines, _) = Machines::with_backups(&["one", "two"]).await;
    machines.boot().await;
    machines.create_pod().await;
    eventually("the pod starts", || {
        !machines.started_sandboxes.borrow().is_empty()
    })
    .await;
    assert_eq!(machines.request_backup(1).await.failure, None);
    assert_eq!(machines.loss().await, None);
}

#[actix::test]
async fn a_rollback_to_before_a_pod_is_a_loss_and_a_reboot_is_none() {
    let (mut machines, _) = Machines::with_backups(&["monday"]).await;
    let image = machines.disks[0].stored_records().clone();
    let imaged = machines.stored_record().await.folder_mark.unwrap();
    machines.create_pod().await;
    sleep(SETTLE_TIME).await;
    let present = machines.disks[0].stored_records().clone();
    machines.boot_with_records(present).await;
    assert_eq!(machines.loss().await, None);

    machines.boot_with_records(image).await;
    let loss = machines.loss().await.unwrap();
    assert_eq!((&*loss.node, loss.after), ("n1", Some(imaged.time)));
    assert_eq!(machines.request_backup(1).await.failure, None);
}

#[actix::test]
async fn a_rollback_to_before_a_backup_that_the_store_has_lost_is_a_loss() {
    let (mut machines, _) = Machines::with_backups(&["monday"]).await;
    let image = machines.disks[0].stored_records().clone();
    machines.write("friday").await;
    machines.request_backup(1).await;
    let is_kept = |name: &String, _: &mut _| !name.starts_with("backups/");
    machines.bucket.objects.borrow_mut().retain(is_kept);
    machines.boot_with_records(image).await;
    assert!(machines.loss().await.unwrap().after.is_some());
}

#[actix::test]
async fn a_departure_ends_with_a_backup() {
    let (mut machines, _) = Machines::with_backups(&["early"]).await;
    machines.write("late").await;
    machines.hosts[0].node.stop_pods().await;
    machines.hosts[0].node.stop().await;
    machines.hosts.remove(0);
    sleep(SETTLE_TIME).await;
    machines.delete_node("n1").await;
    assert_eq!(machines.restored_data().await, "late");
}

#[actix::test]
async fn a_claim_without_pods_gets_a_last_backup_at_a_cordon() {
    let (machines, _) = Machines::with_backups(&["early"]).await;
    let before = machines.stored_record().await.newest;
    machines.write("late").await;
    let cordon = json!({"spec": {"unschedulable": true}});
    machines.patch("/api/v1/nodes/n1", cordon).await;
    sleep(SETTLE_TIME).await;
    let last = machines.stored_record().await.newest;
    assert!(last > before);
    let claim = machines.get(CLAIM).await;
    assert_eq!(
        claim["metadata"]["annotations"][CLOSING_BACKUP],
        last.unwrap().object()
    );
}

#[actix::test]
async fn a_claim_that_may_fail_over_stays_through_a_reboot() {
    let (mut machines, _) = Machines::with_backups(&["early"]).await;
    machines.annotate(FAILOVER_AFTER, "5m").await;
    let folder = machines.write("late").await;
    machines.hosts[0].node.stop_pods().await;
    let newest = machines.stored_record().await.newest.unwrap();
    let claim = machines.get(CLAIM).await;
    assert_eq!(newest.sequence, 2);
    assert_eq!(
        claim["metadata"]["annotations"][CLOSING_BACKUP],
        newest.object()
    );
    futures::future::join_all(machines.hosts.iter_mut().map(|host| host.node.stop())).await;
    machines.boot().await;
    assert_eq!(machines.bound_on(0).await.1, folder);
}

#[actix::test]
async fn a_last_backup_that_a_move_cuts_off_has_not_failed() {
    let (machines, _) = Machines::with_backups(&["early"]).await;
    machines.write("late").await;
    machines.bucket.delay.set(Duration::from_secs(2));
    let follow = async {
        sleep(Duration::from_secs(1)).await;
        machines.annotate(FOLLOW_PODS, "true").await;
    };
    tokio::join!(machines.hosts[0].node.drain(2 * SETTLE_TIME), follow);
    machines.expect_event("VolumeSaved", "Saved volume").await;
    let events = machines.get("/api/v1/events").await.to_string();
    assert!(!events.contains("BackupFailed"), "{events}");
}

#[actix::test]
async fn what_a_move_has_uploaded_is_a_backup() {
    tokio::time::pause();
    let mut machines = Machines::default();
    machines.save_volume().await;
    machines.finish_move().await;
    // The new folder is lost before its first backup.
    machines.disks[1].folders().clear();
    machines.annotate(INTERVAL, "never").await;
    machines.expect_event("FolderMissing", "n2").await;
    assert_eq!(machines.restored_data().await, "old");
}

#[actix::test]
async fn a_move_whose_backup_is_damaged_is_uploaded_again() {
    tokio::time::pause();
    let mut machines = Machines::default();
    machines.save_volume().await;
    let pieces = machines.stored_versions();
    assert_eq!(pieces.len(), 1);
    let damaged = (pieces[0].clone(), "rot".into());
    machines.bucket.objects.borrow_mut().extend([damaged]);
    machines.boot().await;
    machines.finish_move().await;
}

#[actix::test]
async fn a_backup_that_the_store_has_lost_is_made_again() {
    let (mut machines, _) = Machines::with_backups(&["rows"]).await;
    sleep(SETTLE_TIME).await;
    let is_kept = |name: &String, _: &mut _| !name.starts_with("backups/");
    machines.bucket.objects.borrow_mut().retain(is_kept);
    let verify = json!({"verify": {"namespace": "default"}});
    machines.task(verify).await;
    sleep(SETTLE_TIME).await;
    machines.disks[0].folders().clear();
    machines.boot().await;
    assert_eq!(machines.restored_data().await, "rows");
}
