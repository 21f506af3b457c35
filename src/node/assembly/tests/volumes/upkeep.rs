//! The second day of a volume's backups: old ones go, damage is found unasked, and a failing store is told.

use kagero_records::claim_backups::ClaimBackups;
use kagero_resource::ObjectKey;

use super::*;

const MINUTE: Duration = Duration::from_secs(60);

impl Machines {
    /// One machine, whose claim keeps two backups.
    async fn alone_with_backups() -> Self {
        tokio::time::pause();
        let mut machines = Self::default();
        let (mut env, mut runtime) = (env(&machines.net, 1), IdleRuntime::new(Rc::default()));
        runtime.volume_store = Some(VolumeStore::on_disk(machines.disks[0].clone()));
        env.runtime = Rc::new(runtime);
        env.objects = Some(machines.bucket.as_objects());
        let options = Options {
            seeds: Vec::new(),
            init: true,
            ..options(1)
        };
        machines.hosts.push(Host::start_in(env, options).await);
        sleep(Duration::from_secs(10)).await;
        machines
            .create_claim(json!({"kagero.dev/backup": "1d", "kagero.dev/backup-keep": "2"}))
            .await;
        let (_, folder) = machines.bound_on(0).await;
        machines.disks[0]
            .folders()
            .insert(folder, "rows".to_owned());
        machines
    }

    /// Asks as the cluster does, so the backup is of no kind that stays longer.
    pub(super) async fn request_backup(&self, number: u32) -> ClaimBackups {
        self.annotate("kagero.dev/backup-request", &format!("kagero.dev/{number}"))
            .await;
        sleep(Duration::from_secs(5)).await;
        self.stored_record().await
    }

    pub(super) async fn stored_record(&self) -> ClaimBackups {
        let name = ClaimBackups::config_map(&ObjectKey::new("default", "db")).name;
        let stored = self
            .get(&format!("/api/v1/namespaces/kube-system/configmaps/{name}"))
            .await;
        ClaimBackups::parse(stored.to_string().as_bytes()).unwrap()
    }

    /// The first piece of each version.
    pub(super) fn stored_versions(&self) -> Vec<String> {
        let mut names = self.bucket.names("backups/repositories/");
        names.retain(|name| name.ends_with("/0"));
        names
    }
}

#[actix::test]
async fn old_backups_go_with_their_data_and_a_failing_store_displaces_none() {
    let machines = Machines::alone_with_backups().await;
    for number in 1..=4 {
        assert_eq!(
            machines
                .request_backup(number)
                .await
                .newest
                .unwrap()
                .sequence,
            u64::from(number)
        );
    }
    let kept = machines.bucket.names("backups/volumes/");
    assert_eq!((kept.len(), machines.stored_versions().len()), (2, 2));

    machines.bucket.broken.set(true);
    let record = machines.request_backup(5).await;
    assert!(record.failure.unwrap().message.contains("out of order"));
    assert_eq!(record.newest.unwrap().object(), kept[1]);
    machines.bucket.broken.set(false);
    sleep(MINUTE / 2).await;
    assert_eq!(machines.stored_record().await.failure, None);
}

#[actix::test]
async fn damage_is_found_unasked_and_the_next_backup_does_not_build_on_it() {
    let machines = Machines::alone_with_backups().await;
    let before = machines.request_backup(1).await;
    machines.bucket.damage(&machines.stored_versions()[0]);
    sleep(10 * MINUTE).await;
    machines
        .expect_event("BackupDamaged", "missing or damaged")
        .await;
    let after = machines.stored_record().await;
    assert!(after.newest > before.newest, "{after:?}");
    assert_ne!(
        after.repository.unwrap().name,
        before.repository.unwrap().name
    );
}
