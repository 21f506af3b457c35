//! Tests of what reaches a disk when an epoch begins, and in which order. The model in `sim/model` relies on these rules.

use kagero_epochs::disk::read_remembered;

use super::*;

impl Machines {
    /// Watches a slow disk until its record has `epoch`, and checks that a new copy came first. Returns the epoch that the
    /// node had backed before.
    async fn await_record(&self, number: u16, epoch: u64) -> Option<u64> {
        let disk = &self.disks[&number];
        disk.delay.set(Duration::from_millis(20));
        let files = MemoryObjectStore {
            objects: disk.objects.clone(),
            ..MemoryObjectStore::default()
        };
        let (old_copy, mut backed) = (disk.names("snapshots/").pop(), None);
        for _ in 0..3_000 {
            let record = read_remembered(&*files.as_objects())
                .await
                .unwrap()
                .unwrap_or_default();
            if record.members.is_some_and(|it| it.position.epoch == epoch) {
                assert_ne!(disk.names("snapshots/").pop(), old_copy);
                return backed;
            }
            backed = record.backing.map(|it| it.epoch);
            sleep(Duration::from_millis(5)).await;
        }
        panic!("epoch {epoch} was not recorded");
    }
}

#[actix::test]
async fn a_winner_writes_its_backing_then_its_state_and_then_its_members() {
    let mut machines = cluster(2).await;
    machines.write("kept").await;
    let winner = machines.leader();
    machines.cut_power(&[3 - winner]).await;
    machines.boot(&[3 - winner]).await;
    assert_eq!(machines.await_record(winner, 1).await, Some(1));
}

#[actix::test]
async fn a_node_answers_only_when_its_disk_knows_the_epoch_of_its_journal() {
    let mut machines = cluster(2).await;
    machines.write("old").await;
    machines.kill(&[1, 2]).await;
    let old_files = [1, 2].map(|number| machines.disks[&number].objects.borrow().clone());
    machines.boot(&[1, 2]).await;
    machines.settle().await;
    machines.write("new").await;
    let leader = machines.leader();
    machines.kill(&[1, 2]).await;
    for (disk, files) in machines.disks.values().zip(old_files) {
        disk.objects.replace(files);
    }
    machines.boot(&[leader]).await;
    machines.cut_power(&[1, 2]).await;
    machines.boot(&[1, 2]).await;
    machines.settle().await;
    assert!(machines.has("new").await);
}
