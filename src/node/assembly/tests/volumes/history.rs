//! Which backups of a volume stay, and what happens when the store loses them.

use kagero_client::backup::LIST_PATH;
use kagero_records::backup_tasks::MarkedList;
use kagero_records::backups::{REQUEST, SnapshotKind};

use super::*;

impl Machines {
    /// The claim keeps two backups, and its schedule asks for none during a test.
    async fn with_rare_backups() -> Self {
        tokio::time::pause();
        let mut machines = Self::default();
        machines.boot().await;
        let annotations = json!({"kagero.dev/backup": "1d", "kagero.dev/backup-keep": "2"});
        machines.create_claim(annotations).await;
        let (_, folder) = machines.bound_on(0).await;
        let rows = "rows".to_owned();
        machines.disks[0].folders().insert(folder, rows);
        machines
    }

    async fn listed_kinds(&self) -> Vec<SnapshotKind> {
        let marked: MarkedList = serde_json::from_value(self.get(LIST_PATH).await).unwrap();
        let backups = marked.list.volumes.iter();
        backups.map(|it| marked.kinds[&it.object]).collect()
    }
}

#[actix::test]
async fn a_users_backup_outlives_the_others_with_its_data() {
    let machines = Machines::with_rare_backups().await;
    machines.annotate(REQUEST, "before-the-migration").await;
    sleep(SETTLE_TIME).await;
    let data = machines.stored_versions();
    for number in 1..=5 {
        machines.request_backup(number).await;
    }
    let (saved, recent) = (SnapshotKind::Saved, SnapshotKind::Recent);
    assert_eq!(machines.listed_kinds().await, [saved, recent, recent]);
    let remaining = machines.stored_versions();
    assert!(remaining.len() == 3 && remaining.contains(&data[0]));
}

#[actix::test]
async fn backups_for_moves_displace_none_that_the_claim_has_asked_for() {
    let machines = Machines::with_rare_backups().await;
    for number in 1..=2 {
        machines.request_backup(number).await;
    }
    let asked_for = machines.bucket.names("backups/volumes/");
    machines.annotate(FOLLOW_PODS, "true").await;
    machines.annotate("kagero.dev/backup", "never").await;
    for number in 3..=6 {
        machines.request_backup(number).await;
    }
    let remaining = machines.bucket.names("backups/volumes/");
    assert_eq!((&remaining[..2], remaining.len()), (&asked_for[..], 4));
}

#[actix::test]
async fn an_emptied_store_gets_a_whole_backup_again() {
    let machines = Machines::with_rare_backups().await;
    let mut before = machines.request_backup(1).await;
    for _ in 0..2 {
        machines.bucket.objects.borrow_mut().clear();
        sleep(3 * SETTLE_TIME).await;
        let after = machines.stored_record().await;
        let newest = after.newest.as_ref().unwrap().object();
        assert!(machines.bucket.names("backups/").contains(&newest));
        assert_ne!(
            after.repository.as_ref().unwrap().name,
            before.repository.unwrap().name
        );
        assert!(!machines.listed_kinds().await.contains(&SnapshotKind::Saved));
        before = after;
    }
}
