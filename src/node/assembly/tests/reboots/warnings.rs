//! Tests that the client of any node hears of a write that may not be kept.

use kagero_apply::Api;
use kagero_resource::{ResourceName, Writer};

use super::*;

/// Longer than the pauses after a failure of the disk and of the journal.
const RECOVERY_TIME: Duration = Duration::from_secs(35);

impl Machines {
    /// Writes through this node, once.
    async fn warnings_at(&self, number: u16) -> String {
        let resource = ResourceName::new("", "v1", "configmaps");
        let object = json!({"metadata": {"generateName": "a-"}});
        let request = Writer { user: "test" }.create(resource, "default", object);
        let client = self.hosts[&number].client(&self.net);
        client.write(request).await.unwrap().warnings.concat()
    }
}

#[actix::test]
async fn the_first_write_that_a_leader_cannot_keep_warns_the_client_of_a_standby() {
    let mut machines = cluster(1).await;
    machines.boot(&[2]).await;
    sleep(RECOVERY_TIME).await;
    machines.journals[&1].lock().is_full = true;
    for number in [2, 1] {
        let warning = machines.warnings_at(number).await;
        assert!(warning.contains("n1 cannot write its journal"), "{warning}");
    }
    machines.disks[&1].broken.set(true);
    let warning = machines.warnings_at(2).await;
    assert!(warning.contains("n1 cannot write to its disk"), "{warning}");
    machines.journals[&1].lock().is_full = false;
    machines.disks[&1].broken.set(false);
    sleep(RECOVERY_TIME).await;
    assert_eq!(machines.warnings_at(2).await, "");
}

#[actix::test]
async fn a_follower_that_cannot_record_new_voters_warns_all_and_holds_the_leader() {
    let mut machines = cluster(3).await;
    sleep(Duration::from_secs(5)).await;
    let leader = machines.leader();
    let (full, gone) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    // The reserved room still takes all changes.
    machines.disks[&full].is_full.set(true);
    machines.cut_power(&[gone]).await;
    let client = machines.client();
    client
        .delete(&format!("/api/v1/nodes/n{gone}"))
        .await
        .unwrap();
    sleep(Duration::from_secs(15)).await;
    let gate = format!("/kagero/v1/gate?node=n{leader}");
    for text in [
        machines.warnings_at(leader).await,
        machines.warnings_at(full).await,
        client.text(&gate).await.unwrap_err().to_string(),
    ] {
        assert!(text.contains(&format!("n{full} cannot write")), "{text}");
    }
    machines.disks[&full].is_full.set(false);
    sleep(Duration::from_secs(15)).await;
    assert_eq!(machines.warnings_at(leader).await, "");
    client.text(&gate).await.unwrap();
}
