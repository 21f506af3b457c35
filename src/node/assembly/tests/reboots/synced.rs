//! Tests of the changes that are appended to the disk, and of the writes that wait for them.

use kagero_client::client::Patch;
use kagero_epochs::archive::Header;
use tokio::time::Instant;

use super::*;

/// Longer than an election's timeout.
const SLOW: Duration = Duration::from_millis(1_500);

impl Machines {
    /// Replaces 100 KB up to `count` times. Returns the first refusal.
    pub(super) async fn churn(&self, count: usize) -> Option<String> {
        self.write("large").await;
        for round in 0..count {
            let patch = json!({"data": {"round": round.to_string(), "a": "x".repeat(100_000)}});
            if let Err(error) = self
                .client()
                .patch(&format!("{CONFIG_MAPS}/large"), Patch::Strategic, &patch)
                .await
            {
                return Some(error.to_string());
            }
            sleep(Duration::from_millis(60)).await;
        }
        None
    }

    /// Whether a write waits while these disks are slow.
    async fn waits_for(&self, numbers: &[u16], write: impl Future<Output = ()>) -> bool {
        sleep(Duration::from_secs(5)).await;
        let set_delay = |delay| {
            for number in numbers {
                self.disks[number].delay.set(delay);
            }
        };
        set_delay(SLOW);
        let began = Instant::now();
        write.await;
        set_delay(Duration::ZERO);
        began.elapsed() >= SLOW
    }
}

#[actix::test]
async fn a_change_waits_for_each_of_two_disks_and_a_lease_for_none() {
    let mut machines = cluster(2).await;
    let term = machines.status().await["term"].take();
    assert!(machines.waits_for(&[1], machines.write("a")).await);
    assert!(!machines.waits_for(&[1, 2], machines.lock("a")).await);
    assert!(machines.waits_for(&[2], machines.write("b")).await);
    assert_eq!(machines.status().await["term"], term);
    machines.cut_power(&[1, 2]).await;
    machines.boot(&[1, 2]).await;
    assert!(machines.has("b").await);
    let loss = machines.status().await["restore"]["mayBeLost"].to_string();
    assert!(loss.contains("only Leases"), "{loss}");
}

#[actix::test]
async fn three_voters_wait_for_no_disk_until_they_become_fewer() {
    let mut machines = cluster(3).await;
    assert!(
        !machines
            .waits_for(&[1, 2, 3], machines.write("early"))
            .await
    );
    machines.stop(&[2, 3]).await;
    machines.cut_power(&[1]).await;
    machines.boot(&[1]).await;
    assert!(machines.has("early").await);
}

#[actix::test]
async fn two_living_voters_of_three_sync_until_the_third_is_back() {
    let mut machines = cluster(3).await;
    for (round, is_leader_lost) in [("a", false), ("b", true)] {
        let mut order = [1, 2, 3];
        order.sort_by_key(|number| (*number == machines.leader()) != is_leader_lost);
        let (lost, living) = order.split_at(1);
        machines.cut_power(lost).await;
        for disk in living {
            let name = format!("{round}{disk}");
            assert!(machines.waits_for(&[*disk], machines.write(&name)).await);
        }
        assert!(!machines.waits_for(living, machines.lock(round)).await);
        machines.boot(lost).await;
        machines.await_ready().await;
        assert!(!machines.waits_for(&order, machines.write(round)).await);
    }
}

#[actix::test]
async fn a_voters_death_syncs_the_earlier_changes_on_both_other_disks() {
    let mut machines = cluster(3).await;
    sleep(Duration::from_secs(5)).await;
    machines.write("early").await;
    let leader = machines.leader();
    let followers: Vec<u16> = (1..=3).filter(|number| *number != leader).collect();
    machines.cut_power(&followers[..1]).await;
    sleep(Duration::from_secs(3)).await;
    machines.cut_power(&[1, 2, 3]).await;
    machines.boot(&followers).await;
    assert!(machines.has("early").await);
}

#[actix::test]
async fn a_dead_voter_makes_nothing_wait_if_writes_are_never_synced() {
    let machines = Machines {
        sync_writes: SyncChoice::Never,
        ..Machines::default()
    };
    let mut machines = machines.cluster(3).await;
    machines.cut_power(&[3]).await;
    assert!(!machines.waits_for(&[1, 2], machines.write("a")).await);
}

#[actix::test]
async fn the_status_of_a_custom_resource_is_a_change_and_that_of_a_built_in_kind_is_none() {
    let mut machines = cluster(1).await;
    let client = machines.client();
    let schema = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
    let definition = json!({"metadata": {"name": "pairs.example.com"}, "spec": {
        "group": "example.com", "scope": "Cluster", "names": {"kind": "Pair", "plural": "pairs"},
        "versions": [{"name": "v1", "served": true, "storage": true,
            "subresources": {"status": {}}, "schema": {"openAPIV3Schema": schema}}],
    }});
    let definitions = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
    client.post(definitions, &definition).await.unwrap();
    let pair = json!({"apiVersion": "example.com/v1", "kind": "Pair", "metadata": {"name": "db"}});
    retry_until_ok("a pair", || {
        client.post("/apis/example.com/v1/pairs", &pair)
    })
    .await;
    let status = json!({"status": {"conditions": [{"type": "Elected", "status": "True"}]}});
    let set_status = async |path: &str| {
        client.patch(path, Patch::Merge, &status).await.unwrap();
    };
    let (built_in, custom) = (
        "/api/v1/namespaces/default/status",
        "/apis/example.com/v1/pairs/db/status",
    );
    assert!(!machines.waits_for(&[1], set_status(built_in)).await);
    assert!(machines.waits_for(&[1], set_status(custom)).await);
    machines.cut_power(&[1]).await;
    machines.boot(&[1]).await;
    let client = machines.client();
    let pair = retry_until_ok("the pair", || client.get(custom)).await;
    assert_eq!(pair["status"], status["status"]);
}

#[actix::test]
async fn three_voters_on_one_power_strip_lose_nothing() {
    let sync_writes = SyncChoice::Always;
    let mut machines = Machines {
        sync_writes,
        ..Machines::default()
    }
    .cluster(3)
    .await;
    assert!(
        !machines
            .waits_for(&[machines.leader()], machines.write("a"))
            .await
    );
    assert!(machines.waits_for(&[1, 2], machines.write("b")).await);
    machines.cut_power(&[1, 2, 3]).await;
    machines.boot(&[1, 2, 3]).await;
    assert!(machines.has("b").await);
}

#[actix::test]
async fn the_changes_make_up_for_a_damaged_copy() {
    let mut machines = cluster(1).await;
    assert_eq!(machines.churn(50).await, None);
    machines.write("last").await;
    machines.cut_power(&[1]).await;
    assert_eq!(machines.disks[&1].names("changes/").len(), 2);
    machines.disks[&1].damage(&machines.newest_copy(1));
    machines.boot(&[1]).await;
    assert!(machines.has("last").await);
}

#[actix::test]
async fn lost_changes_are_named_and_only_the_operator_gives_them_up() {
    let mut machines = cluster(1).await;
    machines.write("last").await;
    let name = machines.disks[&1].names("changes/").pop().unwrap();
    for length in [Some(1_000), Some(0), None] {
        machines.cut_power(&[1]).await;
        let file = machines.disks[&1]
            .objects
            .borrow_mut()
            .remove(&name)
            .unwrap();
        let rest = length.map(|length| (name.clone(), file.slice(..length)));
        machines.disks[&1].objects.borrow_mut().extend(rest);
        machines.boot(&[1]).await;
        let complaint = machines.complaint().await;
        assert!(
            complaint.contains(&name) && complaint.contains("--init"),
            "{complaint}"
        );
    }
    machines.cut_power(&[1]).await;
    machines.with_init = Some(1);
    machines.boot(&[1]).await;
    assert!(!machines.has("last").await);
}

#[actix::test]
async fn a_full_disk_refuses_new_objects_and_keeps_deletions() {
    let mut machines = cluster(1).await;
    machines.write("doomed").await;
    machines.disks[&1].is_full.set(true);
    machines.write("reserved").await;
    let refusal = machines.churn(30).await.unwrap();
    assert!(refusal.contains("the disk of node n1 is full"), "{refusal}");
    machines.lock("held").await;
    machines
        .client()
        .delete(&format!("{CONFIG_MAPS}/doomed"))
        .await
        .unwrap();
    machines.cut_power(&[1]).await;
    machines.boot(&[1]).await;
    assert!(machines.has("reserved").await && !machines.has("doomed").await);
    sleep(Duration::from_secs(3)).await;
    let gate = "/kagero/v1/gate?node=n1";
    let refusal = machines.client().text(gate).await.unwrap_err().to_string();
    assert!(refusal.contains("cannot write the state"), "{refusal}");
    machines.disks[&1].is_full.set(false);
    machines.write("after").await;
    sleep(Duration::from_secs(1)).await;
    machines.client().text(gate).await.unwrap();
    machines.cut_power(&[1]).await;
    machines.boot(&[1]).await;
    assert!(machines.has("after").await);
}

#[actix::test]
async fn the_standby_of_a_single_voter_makes_up_for_its_disk() {
    let mut machines = cluster(1).await;
    machines.boot(&[2]).await;
    machines.await_ready().await;
    assert!(!machines.waits_for(&[2], machines.write("last")).await);
    sleep(2 * SLOW).await;
    machines.cut_power(&[1, 2]).await;
    machines.disks.remove(&1);
    machines.seeds = vec![1, 2];
    machines.boot(&[1, 2]).await;
    assert!(machines.has("last").await);
}

#[actix::test]
async fn release_617c2f7c_reads_the_newest_copy_only_after_a_clean_stop() {
    let read_header = |machines: &Machines| {
        let file = machines.disks[&1].objects.borrow()[&machines.newest_copy(1)].clone();
        let (length, rest) = file.split_first_chunk().unwrap();
        serde_json::from_slice::<Header>(&rest[..u32::from_le_bytes(*length) as usize])
    };
    let mut machines = cluster(1).await;
    machines.write("last").await;
    machines.cut_power(&[1]).await;
    let refusal = read_header(&machines).unwrap_err().to_string();
    assert!(refusal.contains("another cluster secret"), "{refusal}");
    machines.boot(&[1]).await;
    machines.stop(&[1]).await;
    read_header(&machines).unwrap();
}

#[actix::test]
async fn changes_that_outgrow_the_room_at_once_are_written_only_as_a_copy() {
    let mut machines = cluster(1).await;
    sleep(Duration::from_secs(5)).await;
    let (segment, client) = (
        machines.disks[&1].names("changes/").remove(0),
        machines.client(),
    );
    let before = machines.disks[&1].objects.borrow()[&segment].len();
    let lease =
        json!({"metadata": {"generateName": "a-", "annotations": {"a": "x".repeat(250_000)}}});
    for _ in 0..18 {
        client.post(crashes::LEASES, &lease).await.unwrap();
    }
    machines.write("last").await;
    assert_eq!(machines.disks[&1].objects.borrow()[&segment].len(), before);
    machines.cut_power(&[1]).await;
    machines.boot(&[1]).await;
    assert!(machines.has("last").await);
}
