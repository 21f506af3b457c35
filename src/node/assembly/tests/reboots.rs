//! Tests of machines with disks: restarts, reboots and power cuts, with one machine and with several.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use futures::future::join_all;
use kagero_epochs::archive::Archive;
use kagero_interfaces::network::PeerRole;
use kagero_interfaces::sealed::SealedObjects;
use kagero_interfaces::state_files::MemoryJournal;
use kagero_interfaces::testing::network::TestNet;
use kagero_interfaces::testing::objects::MemoryObjectStore;
use kagero_protocol::testing::peer_address;
use kagero_replica::testing::host::{env, eventually, retry_until_ok};
use kagero_settings::choices::SyncChoice;
use kagero_trust::ClusterSecret;
use serde_json::{Value, json};
use tokio::time::{Duration, sleep};

use self::machines::{Machines, cluster};
use crate::Parts;
use crate::tests::host::{Host, options};

mod crashes;
mod epochs;
mod machines;
mod namesakes;
mod slow_links;
mod stores;
mod synced;
mod warnings;

const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
const STATUS: &str = "/kagero/v1/status";

#[actix::test]
async fn one_machine_loses_nothing_at_a_restart_and_keeps_few_records_of_that() {
    let mut machines = cluster(1).await;
    for round in 0..12 {
        machines.write(&format!("round-{round}")).await;
        machines.stop(&[1]).await;
        machines.boot(&[1]).await;
        assert!(machines.has(&format!("round-{round}")).await);
    }
    let status = machines.status().await;
    assert_eq!(status["epoch"], 12);
    assert_eq!(
        status["restore"]["mayBeLost"],
        "nothing: the nodes had stopped cleanly"
    );
    let records = "/api/v1/namespaces/kube-system/configmaps?labelSelector=kagero.dev/restore";
    let records = machines.client().get(records).await.unwrap();
    assert_eq!(records["items"].as_array().unwrap().len(), 10);
    assert_eq!(machines.disks[&1].names("snapshots/").len(), 2);
}

#[actix::test]
async fn a_power_cut_costs_at_most_the_last_minute_and_no_new_volume() {
    let mut machines = cluster(3).await;
    machines.write("old").await;
    sleep(Duration::from_secs(62)).await;
    let volume = json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "data"},
        "spec": {"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"}, "hostPath": {"path": "/data"}}});
    machines
        .client()
        .post("/api/v1/persistentvolumes", &volume)
        .await
        .unwrap();
    sleep(Duration::from_secs(2)).await;
    machines.write("unsaved").await;
    sleep(Duration::from_secs(2)).await;
    let at_risk = machines.status().await["atRisk"].to_string();
    assert!(at_risk.contains(" s at a power cut"), "{at_risk}");
    machines.cut_power(&[1, 2, 3]).await;
    machines.boot(&[1, 2, 3]).await;
    assert!(machines.has("old").await);
    assert!(
        !machines.has("unsaved").await,
        "no write may cause a copy of its own"
    );
    machines
        .client()
        .get("/api/v1/persistentvolumes/data")
        .await
        .unwrap();
    assert_ne!(
        machines.status().await["restore"]["mayBeLost"],
        "nothing: the nodes had stopped cleanly"
    );
}

#[actix::test]
async fn an_idle_cluster_touches_no_disk_although_leases_are_renewed() {
    let machines = cluster(3).await;
    sleep(Duration::from_secs(130)).await;
    let operations = || {
        let disks = machines.disks.values();
        disks.map(|disk| disk.operation_count.get()).sum::<usize>()
    };
    let before = operations();
    let leases = "/apis/coordination.k8s.io/v1/namespaces/default/leases";
    let lease = json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": {"name": "lock"}});
    machines.client().post(leases, &lease).await.unwrap();
    sleep(Duration::from_secs(130)).await;
    assert_eq!(operations(), before);
    let at_risk = machines.status().await["atRisk"].to_string();
    assert!(at_risk.contains("nothing at a power cut"), "{at_risk}");
}

#[actix::test]
async fn either_of_two_machines_restarts_without_a_new_epoch() {
    let mut machines = cluster(2).await;
    for (round, number) in [2, 1, 1, 2, 1].into_iter().enumerate() {
        machines.stop(&[number]).await;
        machines.write(&format!("round-{round}")).await;
        machines.boot(&[number]).await;
        machines.await_ready().await;
    }
    assert!(machines.has("round-0").await && machines.has("round-4").await);
    assert_eq!(machines.status().await["epoch"], 0);
}

#[actix::test]
async fn two_of_three_that_stop_together_leave_a_working_cluster() {
    let mut machines = cluster(3).await;
    for pair in [[1, 2], [2, 3], [1, 3]] {
        machines.stop(&pair).await;
        machines
            .write(&format!("without-{}-{}", pair[0], pair[1]))
            .await;
        machines.boot(&pair).await;
        machines.await_ready().await;
        sleep(Duration::from_secs(5)).await;
    }
    assert_eq!(machines.status().await["epoch"], 0);
}

#[actix::test]
async fn a_ready_node_has_replaced_its_earlier_process_as_a_voter() {
    let mut machines = cluster(3).await;
    for number in [1, 2, 3, 1] {
        machines.cut_power(&[number]).await;
        machines.boot(&[number]).await;
        let client = machines.hosts[&number].client(&machines.net);
        retry_until_ok("/readyz", || client.text("/readyz")).await;
    }
    machines.write("after").await;
    assert_eq!(machines.status().await["epoch"], 0);
}

#[actix::test]
async fn the_node_that_stopped_last_is_awaited_and_named() {
    let mut machines = cluster(3).await;
    machines.stop(&[1]).await;
    machines.stop(&[2]).await;
    machines.write("last").await;
    machines.stop(&[3]).await;
    machines.boot(&[1, 2]).await;
    let complaint = machines.complaint().await;
    assert!(
        complaint.contains(&format!("n3 at {}", peer_address(3))),
        "{complaint}"
    );
    machines.boot(&[3]).await;
    assert!(machines.has("last").await);
}

#[actix::test]
async fn a_majority_that_stopped_together_goes_on_without_the_rest() {
    let mut machines = cluster(3).await;
    machines.write("last").await;
    machines.stop(&[1, 2, 3]).await;
    machines.boot(&[2, 3]).await;
    sleep(Duration::from_secs(10)).await;
    let answer = machines.client().get(STATUS).await.unwrap_err().to_string();
    assert!(answer.contains(&peer_address(1)), "{answer}");
    assert!(machines.has("last").await);
    machines.boot(&[1]).await;
    machines.await_ready().await;
    assert_eq!(machines.status().await["epoch"], 1);
}

#[actix::test]
async fn only_a_newly_added_init_gives_up_on_silent_voters() {
    let with_init = Some(1);
    let mut machines = Machines {
        with_init,
        ..Machines::default()
    }
    .cluster(3)
    .await;
    machines.write("kept").await;
    sleep(Duration::from_secs(62)).await;
    machines.cut_power(&[1, 2, 3]).await;
    machines.boot(&[1]).await;
    assert!(machines.complaint().await.contains("n2 at"));
    machines.cut_power(&[1]).await;
    machines.with_init = Some(2);
    machines.boot(&[2]).await;
    assert!(machines.has("kept").await);
}

#[actix::test]
async fn init_on_an_empty_disk_gives_up_on_nobody_and_a_late_newer_copy_is_kept() {
    let mut machines = cluster(3).await;
    machines.stop(&[1]).await;
    machines.stop(&[2]).await;
    machines.write("last").await;
    machines.stop(&[3]).await;
    machines.disks.remove(&1);
    machines.boot(&[2]).await;
    machines.with_init = Some(1);
    machines.boot(&[1]).await;
    assert!(machines.complaint().await.contains("n3 at"));
    machines.stop(&[2]).await;
    machines.with_init = Some(2);
    machines.boot(&[2]).await;
    assert!(!machines.has("last").await, "the operator has given n3 up");
    machines.boot(&[3]).await;
    sleep(Duration::from_secs(10)).await;
    let events = machines.client().get("/api/v1/events").await.unwrap();
    assert!(events.to_string().contains("NewerSnapshotFound"));
    let kept = Archive::new(machines.disks[&3].as_objects())
        .newest_snapshot(None)
        .await;
    assert!(
        kept.unwrap()
            .unwrap()
            .store
            .view()
            .get("configmaps/default/last")
            .is_some()
    );
}

#[actix::test]
async fn a_node_that_cannot_reach_its_own_address_still_uses_its_copy() {
    let with_init = Some(1);
    let mut machines = Machines {
        with_init,
        ..Machines::default()
    }
    .cluster(1)
    .await;
    machines.write("kept").await;
    machines.stop(&[1]).await;
    machines.seeds.clear();
    machines.net.cut_off.borrow_mut().insert(peer_address(1));
    machines.boot(&[1]).await;
    let cluster_view = machines.hosts[&1].node.cluster_view.clone();
    eventually("a cluster", || cluster_view.borrow().is_some()).await;
    let view = cluster_view.borrow().as_ref().unwrap().view.clone();
    assert!(view.get("configmaps/default/kept").is_some());
}

#[actix::test]
async fn a_seed_without_a_replica_forms_no_empty_cluster() {
    let mut machines = cluster(5).await;
    machines.write("kept").await;
    machines.boot(&[6]).await;
    sleep(Duration::from_secs(5)).await;
    machines.stop(&[1, 2, 3, 4, 5, 6]).await;
    machines.seeds = vec![6];
    machines.boot(&[6]).await;
    assert!(
        machines
            .complaint()
            .await
            .contains("the cluster that n6 remembers")
    );
    machines.boot(&[1, 2, 3, 4, 5]).await;
    assert!(machines.has("kept").await);
}

#[actix::test]
async fn an_old_copy_that_is_cut_off_forks_no_cluster_and_finds_it_without_seeds() {
    let mut machines = cluster(1).await;
    machines.boot(&[2, 3]).await;
    machines.await_ready().await;
    sleep(Duration::from_secs(5)).await;
    machines.stop(&[1]).await;
    machines.write("new").await;
    machines.client().delete("/api/v1/nodes/n1").await.unwrap();
    let others = [2, 3].map(peer_address);
    machines.net.cut_off.borrow_mut().extend(others);
    machines.boot(&[1]).await;
    sleep(Duration::from_secs(90)).await;
    assert!(machines.hosts[&1].node.cluster_view.borrow().is_none());
    machines.net.cut_off.borrow_mut().clear();
    assert!(machines.has("new").await);
    assert_eq!(machines.status().await["epoch"], 0);
}

/// Replaces machine 3 by machine 4, cuts the power, and starts the machines with these seeds.
async fn reboot_after_replacement(machines: Machines, seeds: &[u16]) {
    let mut machines = machines.cluster(3).await;
    machines.boot(&[4]).await;
    machines.await_ready().await;
    machines.stop(&[3]).await;
    machines.client().delete("/api/v1/nodes/n3").await.unwrap();
    machines.write("kept").await;
    sleep(Duration::from_secs(80)).await;
    machines.cut_power(&[1, 2, 4]).await;
    machines.seeds = seeds.to_vec();
    machines.boot(&[1, 2, 4]).await;
    assert!(machines.has("kept").await);
}

#[actix::test]
async fn a_cluster_comes_back_although_a_seed_is_gone() {
    let bucket = Some(MemoryObjectStore::default());
    reboot_after_replacement(
        Machines {
            bucket,
            ..Machines::default()
        },
        &[1, 2, 3],
    )
    .await;
}

fn only_a_bucket() -> Machines {
    Machines {
        bucket: Some(MemoryObjectStore::default()),
        has_no_disks: true,
        ..Machines::default()
    }
}

#[actix::test]
async fn a_cluster_without_disks_comes_back_with_corrected_seeds() {
    reboot_after_replacement(only_a_bucket(), &[1, 2, 4]).await;
}

#[actix::test]
async fn the_object_store_gets_the_last_write_when_all_nodes_stop() {
    let mut machines = only_a_bucket().cluster(3).await;
    machines.write("last").await;
    machines.stop(&[1, 2, 3]).await;
    machines.boot(&[1, 2, 3]).await;
    assert!(machines.has("last").await);
}

#[actix::test]
async fn a_newer_snapshot_in_the_object_store_wins_over_the_disks() {
    let bucket = Some(MemoryObjectStore::default());
    let mut machines = Machines {
        bucket,
        sync_writes: SyncChoice::Never,
        ..Machines::default()
    }
    .cluster(1)
    .await;
    sleep(Duration::from_secs(2)).await;
    machines.write("archived").await;
    sleep(Duration::from_secs(25)).await;
    machines.cut_power(&[1]).await;
    machines.boot(&[1]).await;
    assert!(machines.has("archived").await);
    let source = machines.status().await["restore"]["source"].to_string();
    assert!(!source.contains(&machines.newest_copy(1)), "{source}");
}

#[actix::test]
async fn the_newest_snapshot_wins_although_the_machines_do_not_share_their_store() {
    let own_buckets = (1..=3)
        .map(|number| (number, MemoryObjectStore::default()))
        .collect();
    let mut machines = Machines {
        own_buckets,
        ..Machines::default()
    }
    .cluster(3)
    .await;
    let first = machines.hosts.get_mut(&1).unwrap();
    assert!(first.node.transfer_leadership(Duration::from_secs(1)).await);
    sleep(Duration::from_secs(2)).await;
    machines.write("archived").await;
    sleep(Duration::from_secs(25)).await;
    machines.cut_power(&[1, 2, 3]).await;
    machines.boot(&[1, 2, 3]).await;
    assert!(machines.has("archived").await);
}

#[actix::test]
async fn a_torn_copy_is_skipped_and_nothing_starts_empty_beside_unreadable_ones() {
    let mut machines = cluster(1).await;
    machines.write("kept").await;
    sleep(Duration::from_secs(62)).await;
    machines.stop(&[1]).await;
    let torn = machines.newest_copy(1);
    machines.disks[&1].damage(&torn);
    machines.boot(&[1]).await;
    assert!(machines.has("kept").await);
    assert!(
        machines.status().await["restore"]["skipped"]
            .to_string()
            .contains(&torn)
    );
    sleep(Duration::from_secs(2)).await;
    machines.cut_power(&[1]).await;
    let copies = machines.disks[&1].names("snapshots/");
    assert!(
        !copies.contains(&torn),
        "the last good copy is kept instead"
    );
    for copy in &copies {
        machines.disks[&1].damage(copy);
    }
    machines.boot(&[1]).await;
    assert!(
        machines
            .complaint()
            .await
            .contains("the newest copy of its state cannot be read")
    );
    assert_eq!(machines.disks[&1].names("snapshots/"), copies);
}

#[actix::test]
async fn a_missing_secret_rolls_nothing_back() {
    let secrets = vec!["a"];
    let mut machines = Machines {
        secrets,
        ..Machines::default()
    }
    .cluster(1)
    .await;
    machines.stop(&[1]).await;
    let readable = machines.disks[&1].objects.borrow().clone();
    machines.secrets = vec!["b", "a"];
    machines.boot(&[1]).await;
    machines.write("last").await;
    machines.stop(&[1]).await;
    machines.disks[&1].objects.borrow_mut().extend(readable);
    machines.secrets = vec!["a"];
    machines.boot(&[1]).await;
    assert!(
        machines
            .complaint()
            .await
            .contains("another cluster secret")
    );
    machines.stop(&[1]).await;
    machines.secrets = vec!["a", "b"];
    machines.boot(&[1]).await;
    assert!(machines.has("last").await);
}

#[actix::test]
async fn a_copy_is_restored_without_the_record_of_the_members() {
    let mut machines = cluster(3).await;
    machines.write("kept").await;
    sleep(Duration::from_secs(5)).await;
    machines.stop(&[1, 2, 3]).await;
    for disk in machines.disks.values() {
        disk.objects
            .borrow_mut()
            .retain(|name, _| !name.starts_with("members/"));
    }
    machines.boot(&[1]).await;
    assert!(machines.complaint().await.contains("n2 at"));
    machines.boot(&[2, 3]).await;
    assert!(machines.has("kept").await);
}

#[actix::test]
async fn a_disk_that_fails_is_reported_and_keeps_its_last_copy() {
    let mut machines = cluster(1).await;
    sleep(Duration::from_secs(62)).await;
    let last_good = machines.newest_copy(1);
    machines.disks[&1].broken.set(true);
    machines.write("late").await;
    sleep(Duration::from_secs(70)).await;
    assert!(
        machines.status().await["atRisk"]
            .to_string()
            .contains("FAILING")
    );
    let events = machines.client().get("/api/v1/events").await.unwrap();
    assert!(events.to_string().contains("LocalSnapshotFailed"));
    assert_eq!(machines.newest_copy(1), last_good);
    machines.disks[&1].broken.set(false);
    sleep(Duration::from_secs(12)).await;
    machines.cut_power(&[1]).await;
    machines.boot(&[1]).await;
    assert!(machines.has("late").await);
}

#[actix::test]
async fn copies_of_different_clusters_are_named_and_left_alone() {
    let mut machines = cluster(1).await;
    machines.seeds = vec![2];
    machines.boot(&[2]).await;
    machines.await_ready().await;
    machines.stop(&[1, 2]).await;
    machines.seeds = vec![1, 2];
    machines.boot(&[1, 2]).await;
    assert!(
        machines
            .complaint()
            .await
            .contains("copies of different clusters")
    );
}

#[actix::test]
async fn a_wiped_machine_with_init_does_not_swallow_its_cluster() {
    let with_init = Some(3);
    let mut machines = Machines {
        with_init,
        ..Machines::default()
    }
    .cluster(3)
    .await;
    machines.write("kept").await;
    sleep(Duration::from_secs(5)).await;
    machines.stop(&[1, 2, 3]).await;
    machines.disks.remove(&3);
    machines.boot(&[3]).await;
    machines.await_ready().await;
    machines.boot(&[1, 2]).await;
    assert!(
        machines
            .complaint()
            .await
            .contains("n3 is in another cluster")
    );
    machines.stop(&[3]).await;
    assert!(machines.has("kept").await);
}
