//! Tests of machines with disks and an object store: the store fails, or another cluster reads or takes it.

use kagero_client::backup::{LIST_PATH, RESTORE_PATH};
use kagero_client::client::Patch;
use kagero_epochs::archive::guard::Guarded;
use kagero_epochs::archive::lineage::TAKE_STORE;
use tokio::sync::watch;

use super::*;

/// A cluster whose store has the ConfigMap `before`.
async fn with_store(count: u16) -> (Machines, MemoryObjectStore) {
    let store = MemoryObjectStore::default();
    let machines = Machines {
        bucket: Some(store.clone()),
        ..Machines::default()
    }
    .cluster(count)
    .await;
    assert_eq!(machines.save("before").await, "");
    (machines, store)
}

/// Machine 9 with `--init`, in a network of its own. It is not started.
fn spare(store: &MemoryObjectStore) -> Machines {
    Machines {
        seeds: vec![9],
        with_init: Some(9),
        bucket: Some(store.clone()),
        starts: 100,
        ..Machines::default()
    }
}

impl Machines {
    /// Writes, and returns why the store has not taken that; "" if it has.
    async fn save(&self, name: &str) -> String {
        self.write(name).await;
        sleep(Duration::from_secs(45)).await;
        self.status().await["snapshots"]["problem"]
            .as_str()
            .unwrap()
            .to_owned()
    }

    async fn restart(&mut self) {
        let all = self.seeds.clone();
        self.stop(&all).await;
        self.boot(&all).await;
        self.await_ready().await;
    }

    /// A copy of machine 1's disk in a network of its own, for machine `number`. It is not started.
    fn clone_for(&self, number: u16) -> Self {
        let mut clone = Self {
            seeds: vec![number],
            bucket: self.bucket.clone(),
            starts: 100,
            ..Self::default()
        };
        let files = self.disks[&1].objects.borrow().clone();
        clone
            .disks
            .entry(number)
            .or_default()
            .objects
            .replace(files);
        clone
    }

    /// Starts machine `number` with the name and the machine id of machine 1.
    async fn boot_as_first(&mut self, number: u16, has_other_firmware: bool) {
        let (first, mut options, mut parts) = (options(1), options(number), Parts::default());
        (options.name, options.machine_id) = (first.name, first.machine_id);
        parts.precautions.has_other_firmware = has_other_firmware;
        self.boot_with(number, options, parts).await;
    }

    /// Whether a backup of a volume could write and delete.
    async fn may_change_store(&self) -> [bool; 2] {
        let node = &self.hosts.values().last().unwrap().node;
        let cluster = node
            .cluster_view
            .borrow()
            .as_ref()
            .map(|it| it.soft_state.cluster);
        let store =
            Guarded::wrap(node.archive_owner.clone(), None, watch::channel(cluster).1).unwrap();
        [
            store.create("a", Vec::new()).await.is_ok(),
            store.delete("a").await.is_ok(),
        ]
    }
}

#[actix::test]
async fn voters_start_without_their_store_and_claim_it_later() {
    let (mut machines, store) = with_store(2).await;
    for fault in [&store.broken, &store.is_full] {
        fault.set(true);
        machines.restart().await;
        fault.set(false);
    }
    store.delay.set(Duration::from_secs(3_600));
    machines.restart().await;
    let skipped = machines.status().await["restore"]["skipped"].to_string();
    assert!(skipped.contains("may have had a newer state"), "{skipped}");
    machines.kill(&[1]).await;
    machines.boot(&[1]).await;
    machines.settle().await;
    store.delay.set(Duration::ZERO);
    assert_eq!(machines.save("after").await, "");
    let mut new = spare(&store);
    new.boot(&[9]).await;
    assert!(new.has("before").await && new.has("after").await);
}

#[actix::test]
async fn a_clone_gets_the_store_only_on_the_operators_word() {
    let (original, store) = with_store(1).await;
    let mut clone = Machines {
        with_init: None,
        ..spare(&store)
    };
    clone.disks.insert(1, original.disks[&1].clone());
    clone.copy_disk(1, 9);
    for start in ["first", "second"] {
        clone.boot_as(9, "n1").await;
        let problem = clone.save(start).await;
        assert!(problem.contains(&format!("{TAKE_STORE}=0")), "{problem}");
        assert_eq!(clone.may_change_store().await, [false; 2]);
        assert_eq!(original.save(start).await, "");
        clone.stop(&[9]).await;
    }
    clone.boot_as(9, "n1").await;
    assert!(clone.has("before").await);
    let word = json!({"metadata": {"annotations": {TAKE_STORE: "0"}}});
    let (client, path) = (clone.client(), "/api/v1/namespaces/kube-system");
    client.patch(path, Patch::Merge, &word).await.unwrap();
    assert_eq!(clone.save("taken").await, "");
    assert_eq!(original.may_change_store().await, [false; 2]);
}

#[actix::test]
async fn a_clone_with_the_same_machine_id_leaves_the_store_to_its_original() {
    let (mut original, _) = with_store(1).await;
    let mut clones = vec![(original.clone_for(9), 9), (original.clone_for(1), 1)];
    original.stop(&[1]).await;
    clones.push((original.clone_for(9), 9));
    for (index, (mut clone, number)) in clones.into_iter().enumerate() {
        // The first two find no later claim.
        if index == 2 {
            original.boot(&[1]).await;
            original.await_ready().await;
        }
        for start in ["first", "second"] {
            clone
                .boot_as_first(number, number == 1 && start == "first")
                .await;
            let problem = clone.save(start).await;
            assert!(problem.contains(TAKE_STORE), "{index}, {start}: {problem}");
            assert_eq!(clone.may_change_store().await, [false; 2]);
            clone.stop(&[number]).await;
        }
    }
    assert_eq!(original.save("after").await, "");
}

#[actix::test]
async fn a_machine_saves_on_after_a_power_cut_and_after_a_stop_for_a_new_address() {
    let (mut machines, _) = with_store(1).await;
    machines.cut_power(&[1]).await;
    machines.boot(&[1]).await;
    assert_eq!(machines.save("rebooted").await, "");
    machines.stop(&[1]).await;
    let mut readdressed = machines.clone_for(9);
    readdressed.boot_as_first(9, false).await;
    assert_eq!(readdressed.save("readdressed").await, "");
    // If that was a clone, the original keeps its own state.
    machines.boot(&[1]).await;
    assert!(machines.save("back").await.contains(TAKE_STORE));
    assert!(!machines.has("readdressed").await);
}

#[actix::test]
async fn what_a_perfect_clone_has_saved_is_restored_only_by_name() {
    let (original, _) = with_store(1).await;
    let mut clone = original.clone_for(1);
    clone.boot_as_first(1, false).await;
    assert_eq!(clone.save("trial").await, "");
    assert!(original.save("after").await.contains(TAKE_STORE));
    let client = original.client();
    let refusal = client.post(RESTORE_PATH, &json!({})).await.unwrap_err();
    assert!(refusal.to_string().contains("another history"), "{refusal}");
    assert!(!original.has("trial").await);
    let list = client.get(LIST_PATH).await.unwrap();
    let request = json!({"snapshot": list["snapshots"][0]["id"]});
    client.post(RESTORE_PATH, &request).await.unwrap();
    assert!(original.has("trial").await);
}

#[actix::test]
async fn of_two_perfect_clones_the_later_one_saves_until_the_operator_chooses() {
    let (mut second, _) = with_store(1).await;
    second.stop(&[1]).await;
    let mut first = second.clone_for(1);
    first.boot(&[1]).await;
    assert_eq!(first.save("saved").await, "");
    second.boot(&[1]).await;
    assert_eq!(second.save("second").await, "");
    assert!(second.has("saved").await);
    let problem = first.save("unsaved").await;
    assert!(problem.contains(&format!("{TAKE_STORE}=2")), "{problem}");
    assert_eq!(first.may_change_store().await, [false; 2]);
    let word = json!({"metadata": {"annotations": {TAKE_STORE: "2"}}});
    let (client, path) = (first.client(), "/api/v1/namespaces/kube-system");
    client.patch(path, Patch::Merge, &word).await.unwrap();
    first.restart().await;
    assert_eq!(first.save("back").await, "");
    assert!(first.has("unsaved").await && !first.has("second").await);
    assert!(second.save("refused").await.contains(TAKE_STORE));
    assert_eq!(second.may_change_store().await, [false; 2]);
}

#[actix::test]
async fn no_epoch_number_takes_a_store_back_but_the_operator_does() {
    let (mut machines, store) = with_store(2).await;
    let mut trial = spare(&store);
    trial.boot(&[9]).await;
    trial.await_ready().await;
    trial.restart().await;
    assert_eq!(trial.save("trial").await, "");
    // Below, at and above the trial's number.
    for epoch in 1..=3 {
        machines.restart().await;
        assert_eq!(machines.status().await["epoch"], epoch);
        let problem = machines.save(&format!("in-{epoch}")).await;
        assert!(problem.contains(&format!("{TAKE_STORE}=2")), "{problem}");
        assert_eq!(machines.may_change_store().await, [false; 2]);
    }
    let word = json!({"metadata": {"annotations": {TAKE_STORE: "2"}}});
    machines
        .client()
        .patch("/api/v1/namespaces/kube-system", Patch::Merge, &word)
        .await
        .unwrap();
    machines.restart().await;
    assert_eq!(machines.save("back").await, "");
    assert!(machines.has("in-1").await && !machines.has("trial").await);
    assert_eq!(machines.may_change_store().await, [true; 2]);
    assert_eq!(trial.may_change_store().await, [false; 2]);
}

#[actix::test]
async fn a_disk_that_was_rolled_back_follows_the_store_and_admits_a_loss() {
    let (mut machines, _) = with_store(1).await;
    machines.stop(&[1]).await;
    let old_files = machines.disks[&1].objects.borrow().clone();
    machines.boot(&[1]).await;
    assert_eq!(machines.save("after").await, "");
    machines.cut_power(&[1]).await;
    machines.disks[&1].objects.replace(old_files);
    machines.boot(&[1]).await;
    assert!(machines.has("after").await);
    let loss = machines.status().await["restore"]["mayBeLost"].to_string();
    assert!(loss.contains("every write"), "{loss}");
}

#[actix::test]
async fn a_trial_only_reads_and_knows_none_of_the_other_nodes() {
    let (machines, store) = with_store(1).await;
    sleep(Duration::from_secs(60)).await;
    let objects = store.objects.borrow().clone();
    let mut trial = Machines {
        net: machines.net.clone(),
        restore_from: Some(store.clone()),
        ..spare(&MemoryObjectStore::default())
    };
    trial.boot(&[9]).await;
    assert_eq!(trial.save("trial").await, "");
    trial.restart().await;
    assert!(trial.has("before").await && trial.has("trial").await);
    assert_ne!(
        trial.status().await["clusterId"],
        machines.status().await["clusterId"]
    );
    assert_eq!(
        trial
            .client()
            .get("/api/v1/nodes/n1")
            .await
            .unwrap_err()
            .code(),
        Some(404)
    );
    assert!(store.objects.borrow().eq(&objects));
}

#[actix::test]
async fn only_the_operator_takes_over_a_store_without_conditional_writes() {
    let (mut machines, store) = with_store(1).await;
    store.lacks_conditions.set(true);
    machines.restart().await;
    machines.stop(&[1]).await;
    machines.disks.clear();
    machines.journals.clear();
    let name = store.names("generations/").pop().unwrap();
    let mut claim: Value = serde_json::from_slice(&store.objects.borrow()[&name]).unwrap();
    claim["machine"] = "the lost one".into();
    store
        .objects
        .borrow_mut()
        .insert(name, claim.to_string().into());
    machines.boot(&[1]).await;
    let complaint = machines.complaint().await;
    assert!(complaint.contains("no conditional writes"), "{complaint}");
    machines.with_init = Some(1);
    machines.restart().await;
    assert!(machines.has("before").await);
}
