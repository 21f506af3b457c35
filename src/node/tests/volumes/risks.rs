//! Tests what the cluster says that a machine's loss would cost, and when a restore is done.

use kagero_client::backup::restored;
use kagero_client::wait::Deadline;
use kagero_records::backups::{INTERVAL, RestoreReport};
use kagero_records::problems::PATH;

use super::*;

impl Machines {
    /// The claim's only risk has this extent and this text.
    async fn expect_risk(&self, loses: &str, text: &str) {
        sleep(Duration::from_secs(2)).await;
        let risks = &self.get(PATH).await["risks"];
        let is_expected = risks[0]["loses"] == loses && risks[0]["text"].to_string().contains(text);
        assert!(is_expected && risks[1].is_null(), "{risks}");
        assert_eq!(risks[0]["node"], "n1");
    }
}

#[actix::test]
async fn only_a_whole_backup_in_the_store_lessens_the_risk() {
    let (machines, _) = Machines::with_backups(&["rows"]).await;
    machines.expect_risk("recentWrites", "of the last").await;
    machines.annotate(INTERVAL, "never").await;
    machines.expect_risk("recentWrites", "no further").await;
    let erase = |folder| {
        let mut objects = machines.bucket.objects.borrow_mut();
        objects.retain(|name, _| !name.starts_with(folder));
    };
    erase("backups/repositories/");
    machines.task(json!({"verify": {}})).await;
    machines.expect_risk("everything", INTERVAL).await;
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
