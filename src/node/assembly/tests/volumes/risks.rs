//! Tests what the cluster says that a machine's loss would cost, and when a restore is done.

use kagero_client::backup::restored;
use kagero_client::wait::Deadline;
use kagero_records::backups::{INTERVAL, RestoreReport};
use kagero_records::problems::Extent::{self, Everything, RecentWrites};
use kagero_replica::replica::StoreHandle;
use kagero_store::View;
use kagero_volumes::backup::risks::StoreHealth::{Absent, Failing, Working};
use kagero_volumes::backup::risks::{self, StoreHealth};

use super::*;

impl Machines {
    fn state(&self) -> View {
        self.hosts[0].node.cluster_view.view().unwrap()
    }

    /// The only risk has this extent and this text.
    async fn expect_risk(&self, store: StoreHealth, loses: Extent, text: &str) {
        sleep(Duration::from_secs(2)).await;
        let risks = risks::all(&self.state(), store, jiff::Timestamp::UNIX_EPOCH);
        let [risk] = &risks[..] else {
            panic!("{risks:?}");
        };
        assert_eq!((risk.loses, risk.node.as_deref()), (loses, Some("n1")));
        assert!(risk.text.contains(text), "{risk:?}");
    }
}

#[actix::test]
async fn only_a_whole_backup_in_the_store_lessens_the_risk() {
    let (machines, _) = Machines::with_backups(&["rows"]).await;
    for (store, loses, text) in [
        (Working, RecentWrites, "the writes of the last"),
        (Failing, RecentWrites, "or more"),
        (Absent, Everything, "no object store"),
    ] {
        machines.expect_risk(store, loses, text).await;
    }
    machines.annotate(INTERVAL, "never").await;
    machines
        .expect_risk(Working, RecentWrites, "no further")
        .await;
    let objects = &machines.bucket.objects;
    objects
        .borrow_mut()
        .retain(|name, _| !name.starts_with("backups/repositories/"));
    machines.task(json!({"verify": {}})).await;
    machines.expect_risk(Working, Everything, INTERVAL).await;
}

#[actix::test]
async fn an_outdated_folder_fails_a_restore_until_somebody_decides() {
    let machines = Machines::rolled_back().await;
    machines
        .expect_risk(Working, RecentWrites, "older than")
        .await;
    let report = machines.task(json!({"restore": {}})).await;
    let failed = report["failed"].to_string();
    assert!(failed.contains("--claim db"), "{report}");
    let discard = json!({"discard": {"namespace": "default", "claim": "db"}});
    machines.task(discard).await;
    sleep(Duration::from_secs(2)).await;
    assert!(risks::outdated(&machines.state()).is_empty());
}

#[actix::test]
async fn a_repeated_restore_waits_for_the_pods_of_the_first() {
    let (machines, _) = Machines::with_backups(&["rows"]).await;
    let client = machines.client();
    let earlier = async |namespace| {
        let found = restored::earlier(&client, Some(namespace), Deadline::NEVER).await;
        found.unwrap()
    };
    assert_eq!(earlier("default").await, []);
    let refill = json!({"request": {"namespace": "default"}, "claim": "db"});
    machines.task(json!({ "refill": refill })).await;
    let volume = json!({"name": "v", "persistentVolumeClaim": {"claimName": "db"}});
    let spec = json!({"nodeSelector": {"no": "node"}, "containers": [{"name": "c", "image": "i"}], "volumes": [volume]});
    let pod = json!({"metadata": {"name": "db"}, "spec": spec});
    client.post(PODS, &pod).await.unwrap();
    assert_eq!(earlier("other").await, []);
    let report = RestoreReport {
        restored: earlier("default").await,
        ..RestoreReport::default()
    };
    let outcome = restored::outcome(&client, &report, Deadline::after(SETTLE_TIME)).await;
    assert!(!outcome.is_done(), "{report:?}");
}
