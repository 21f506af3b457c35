//! Tests of what a power cut leaves on a simulated disk.

use std::collections::BTreeSet;

use tokio::time::timeout;

use super::*;

/// The different results of `case` on many new disks.
fn outcomes<T: Ord + 'static>(case: impl AsyncFn(&Disk, &OpenDisk) -> T + 'static) -> BTreeSet<T> {
    let outcomes = Rc::new(RefCell::new(BTreeSet::new()));
    let (mut sim, seen) = (
        turmoil::Builder::new()
            .simulation_duration(Duration::from_secs(100))
            .build(),
        outcomes.clone(),
    );
    sim.client("client", async move {
        for seed in 0..50 {
            let disk = Disk::default();
            let outcome = case(&disk, &disk.open(Entropy::from_seed(seed))).await;
            seen.borrow_mut().insert(outcome);
        }
        Ok(())
    });
    sim.run().unwrap();
    outcomes.take()
}

async fn interrupt(disk: &Disk, write: impl Future) {
    disk.set_stalled(true);
    assert!(timeout(STALL_POLL_INTERVAL, write).await.is_err());
    assert!(disk.is_writing());
}

fn content() -> Vec<Bytes> {
    vec![Bytes::from_static(b"content")]
}

async fn read(files: &OpenDisk, name: &str) -> Option<Bytes> {
    files.read(name, u64::MAX).await.unwrap()
}

#[test]
fn a_power_cut_loses_tears_or_completes_only_the_write_in_progress() {
    let seen = outcomes(async |disk, files| {
        assert!(files.create("old", content()).await.unwrap());
        interrupt(disk, files.create("new", content())).await;
        let counters = disk.cut_power();
        assert_eq!(read(files, "old").await, content().pop());
        (
            counters,
            read(files, "new").await.map(|bytes| bytes == content()[0]),
        )
    });
    let expected = [
        (vec!["disk: write lost"], None),
        (vec!["disk: write not confirmed"], Some(true)),
        (vec!["disk: write torn"], Some(false)),
    ];
    assert_eq!(seen, expected.into());
}

#[test]
fn a_power_cut_takes_any_sectors_that_a_dead_process_has_not_synced() {
    let seen = outcomes(async |disk, files| {
        files.reserve("a", 2_000).await.unwrap();
        files.write_at("a", 0, vec![1; 511]).await.unwrap();
        interrupt(disk, files.write_at("a", 511, vec![2, 3])).await;
        disk.abandon_writes();
        assert_eq!(read(files, "a").await.unwrap()[510..514], [1, 2, 3, 0]);
        disk.cut_power();
        let file = read(files, "a").await.unwrap();
        assert_eq!((file.len(), file[510]), (2_000, 1));
        (file[511], file[512])
    });
    assert_eq!(seen, [(0, 0), (0, 3), (2, 0), (2, 3)].into());
}

#[test]
fn a_deleted_file_may_come_back_until_its_folder_is_synced() {
    let seen = outcomes(async |disk, files| {
        for name in ["a/1", "b/1"] {
            files.create(name, content()).await.unwrap();
            files.delete(name).await.unwrap();
        }
        files.create("a/2", content()).await.unwrap();
        disk.cut_power();
        files.list("").await.unwrap().join(" ")
    });
    assert_eq!(Vec::from_iter(seen), ["a/2", "a/2 b/1"]);
}
