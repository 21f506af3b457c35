//! Tests the archive with an in-memory object store. The archive holds snapshots, node lists and epoch claims. A claim is an
//! object that gives an epoch (one generation of a cluster) to one process.

use kagero_interfaces::entropy::Entropy;
use kagero_interfaces::network::PeerRole;
use kagero_interfaces::sealed::SealedObjects;
use kagero_interfaces::testing::network::TestNet;
use kagero_interfaces::testing::objects::MemoryObjectStore;
use kagero_raft::PeerId;
use kagero_store::Operation;
use kagero_trust::ClusterSecret;

use super::*;

fn snapshot_name(epoch: u64, index: u64) -> SnapshotName {
    SnapshotName {
        epoch,
        index,
        term: 1,
        cluster: 7,
    }
}

fn archive() -> (MemoryObjectStore, Archive) {
    let bucket = MemoryObjectStore::default();
    let archive = Archive::new(bucket.as_objects());
    (bucket, archive)
}

fn header(epoch: u64, index: u64) -> Header {
    Header {
        cluster: 7,
        epoch,
        term: 1,
        index,
        revision: 0,
        time_ms: 0,
        node: "n1".into(),
    }
}

/// Saves a snapshot of a state with `key_count` keys, and returns the snapshot's path.
async fn save_snapshot(archive: &Archive, epoch: u64, index: u64, key_count: usize) -> String {
    let mut store = Store::new();
    let put = |key: usize| Operation::Put {
        key: key.to_string(),
        value: Bytes::from_static(b"{}"),
    };
    let revision = store.begin_epoch(epoch, &(0..key_count).map(put).collect::<Vec<_>>());
    let header = Header {
        revision,
        ..header(epoch, index)
    };
    let body = store.snapshot().encode();
    archive.save_snapshot(&header, body).await.unwrap();
    header.name().path()
}

/// An epoch claim of epoch 3 of cluster 7, made by the process with the id `claimant`.
fn claim(claimant: u64) -> EpochClaim {
    EpochClaim {
        cluster: 7,
        epoch: 3,
        purpose: Purpose::Bootstrap,
        claimant: PeerId(claimant),
        node: format!("n{claimant}"),
        address: format!("n{claimant}:1"),
        machine: format!("m{claimant}"),
        seeds: ["a:1".to_owned()].into(),
        time: String::new(),
    }
}

#[test]
fn pruning_keeps_three_snapshots_of_recent_epochs_and_one_of_older_epochs() {
    let names: Vec<SnapshotName> = [1, 2, 3, 4, 5, 6]
        .into_iter()
        .flat_map(|epoch| (1..=5).map(move |index| snapshot_name(epoch, index)))
        .collect();
    let obsolete = obsolete_snapshots(&names);
    let kept: Vec<_> = names
        .iter()
        .filter(|name| !obsolete.contains(name))
        .collect();
    let kept: Vec<_> = kept.iter().map(|name| (name.epoch, name.index)).collect();
    // Each pair is a snapshot's epoch and log index.
    let expected = [
        (3, 5),
        (4, 5),
        (5, 3),
        (5, 4),
        (5, 5),
        (6, 3),
        (6, 4),
        (6, 5),
    ];
    assert_eq!(kept, expected);
    assert_eq!(super::obsolete_snapshots(&[]), []);
}

#[tokio::test]
async fn an_epoch_is_claimed_once() {
    let (bucket, archive) = archive();
    assert_eq!(archive.epoch_claims().await, Ok(EpochClaims::default()));
    assert_eq!(archive.claim(&claim(1)).await, Ok(claim(1)));
    assert_eq!(
        archive.claim(&claim(2)).await,
        Ok(claim(1)),
        "the first claim should win"
    );
    assert_eq!(
        archive.claim(&claim(1)).await,
        Ok(claim(1)),
        "claiming should be idempotent"
    );
    assert_eq!(archive.claim_of(3).await, Ok(claim(1)));
    let valid_epochs = archive.epoch_claims().await.unwrap().valid;
    assert_eq!(
        valid_epochs,
        [0, 3],
        "the first claim in an archive should also claim epoch 0"
    );

    // Two clusters find the archive empty, and want different epochs. Both must claim epoch 0 first, and there the
    // second cluster loses.
    let other_cluster_claim = EpochClaim {
        cluster: 8,
        epoch: 9,
        ..claim(2)
    };
    bucket.objects.borrow_mut().clear();
    archive.claim(&claim(1)).await.unwrap();
    let first_claim = EpochClaim {
        epoch: 0,
        ..claim(1)
    };
    assert_eq!(
        archive
            .create_claim(&EpochClaim {
                epoch: 0,
                ..other_cluster_claim
            })
            .await,
        Ok(first_claim)
    );

    // A void claim is no longer valid, but its epoch still counts as the latest.
    archive.make_void(&claim(1)).await.unwrap();
    let epoch_claims = archive.epoch_claims().await.unwrap();
    assert_eq!(
        (epoch_claims.latest, epoch_claims.valid),
        (Some(3), vec![0])
    );
}

/// The object store creates the claim's object, but its response is lost.
#[tokio::test]
async fn a_claim_is_read_back_if_the_response_to_its_write_is_lost() {
    let (bucket, archive) = archive();
    bucket.loses_responses.set(true);
    assert_eq!(archive.claim(&claim(1)).await, Ok(claim(1)));
    assert_eq!(archive.claim(&claim(2)).await, Ok(claim(1)));
    bucket.fails_reads.set(true);
    assert!(archive.claim(&claim(1)).await.is_err());
    bucket.objects.borrow_mut().clear();
    assert!(
        archive.claim(&claim(1)).await.is_err(),
        "claiming should fail if the winner is unknown"
    );
    bucket.objects.borrow_mut().clear();
    bucket.loses_responses.set(false);
    assert_eq!(
        archive.claim(&claim(2)).await,
        Ok(claim(2)),
        "claiming should succeed if the store confirms the write"
    );
}

#[tokio::test]
async fn pruning_removes_no_snapshots_of_other_clusters() {
    let (bucket, archive) = archive();
    for index in 1..=5 {
        save_snapshot(&archive, 1, index, 1).await;
        save_snapshot(&archive, 2, index, 1).await;
    }
    let header = Header {
        cluster: 8,
        epoch: 9,
        ..header(9, 1)
    };
    archive.save_snapshot(&header, Bytes::new()).await.unwrap();
    let cluster_at = |epoch| ClusterId { id: 7, epoch };
    assert_eq!(
        archive.prune_snapshots(cluster_at(1)).await,
        Ok(2),
        "snapshots of later epochs should be kept"
    );
    assert_eq!(
        archive.prune_snapshots(cluster_at(2)).await,
        Ok(2),
        "the previous epoch should keep three snapshots"
    );
    assert_eq!(archive.prune_snapshots(cluster_at(2)).await, Ok(0));
    // Three snapshots each of epochs 1 and 2, and the other cluster's snapshot.
    assert_eq!(bucket.names("snapshots/").len(), 3 + 3 + 1);
    for epoch in 3..=5 {
        save_snapshot(&archive, epoch, 6, 1).await;
    }
    assert_eq!(
        archive.prune_snapshots(cluster_at(5)).await,
        Ok(3 + 2),
        "epoch 1 should keep no snapshot, and epoch 2 should keep one"
    );
    // One snapshot of epoch 2, one each of epochs 3 to 5, and the other cluster's snapshot.
    assert_eq!(bucket.names("snapshots/").len(), 1 + 3 + 1);
}

#[tokio::test]
async fn reading_a_snapshot_fails_if_the_archive_holds_several_clusters() {
    let (_, archive) = archive();
    save_snapshot(&archive, 1, 1, 1).await;
    assert!(archive.newest_snapshot(Some(7)).await.is_ok());
    let error = archive.newest_snapshot(Some(8)).await.unwrap_err();
    let clusters = ["0000000000000007", "0000000000000008"].map(str::to_owned);
    let clusters = clusters.to_vec();
    let store = "test://bucket".to_owned();
    assert_eq!(error, ArchiveError::SeveralClusters { store, clusters });
}

#[tokio::test]
async fn only_the_newest_node_list_is_kept() {
    let (bucket, archive) = archive();
    let node_list = |cluster, epoch, index| NodeList {
        cluster,
        epoch,
        term: 1,
        index,
        node: "n1".into(),
        nodes: [(
            format!("{index}"),
            ListedNode {
                name: "n1".into(),
                address: "a:1".into(),
                machine_id: "m".into(),
                boot_id: "b".into(),
            },
        )]
        .into(),
    };
    assert_eq!(archive.newest_node_list(7).await, Ok(None));
    for node_list in [
        node_list(7, 1, 9),
        node_list(8, 4, 1),
        node_list(7, 2, 3),
        node_list(7, 1, 12),
    ] {
        archive.save_node_list(&node_list).await.unwrap();
    }
    assert_eq!(
        archive.newest_node_list(7).await,
        Ok(Some(node_list(7, 2, 3)))
    );
    assert_eq!(
        archive.newest_node_list(8).await,
        Ok(Some(node_list(8, 4, 1)))
    );
    assert_eq!(archive.has_data_since(4).await, Ok(true));
    assert_eq!(archive.has_data_since(5).await, Ok(false));
    bucket.damage(&node_list(7, 2, 3).name().path());
    let damaged = archive.newest_node_list(7).await.unwrap_err().to_string();
    assert!(damaged.contains("cannot be read"), "{damaged}");
}

#[tokio::test]
async fn the_newest_undamaged_snapshot_is_found() {
    let (bucket, archive) = archive();
    assert!(archive.newest_snapshot(None).await.unwrap().is_none());
    let oldest = save_snapshot(&archive, 1, 9, 1).await;
    let second_newest = save_snapshot(&archive, 2, 5, 2).await;
    let newest = save_snapshot(&archive, 2, 10, 3).await;
    let found = archive.newest_snapshot(None).await.unwrap().unwrap();
    assert_eq!((found.name, found.store.view().len()), (newest.clone(), 3));
    assert!(found.skipped.is_empty(), "{:?}", found.skipped);

    // Damage the newest snapshot, and overwrite the second newest with the content of the oldest.
    bucket.damage(&newest);
    let content = bucket.objects.borrow()[&oldest].clone();
    bucket
        .objects
        .borrow_mut()
        .insert(second_newest.clone(), content);
    let found = archive.newest_snapshot(None).await.unwrap().unwrap();
    assert_eq!((found.name, found.store.view().len()), (oldest.clone(), 1));
    assert_eq!(found.skipped.len(), 2);
    assert!(found.skipped[0].contains("checksum"), "{:?}", found.skipped);
    assert!(
        found.skipped[1].contains("another snapshot"),
        "{:?}",
        found.skipped
    );

    bucket.damage(&oldest);
    let error = archive.newest_snapshot(None).await.unwrap_err().to_string();
    assert!(
        error.contains("none of the snapshots in test://bucket"),
        "{error}"
    );
    bucket.broken.set(true);
    let error = archive.newest_snapshot(None).await.unwrap_err().to_string();
    assert!(error.contains("out of order"), "{error}");
}

#[tokio::test]
async fn each_reason_why_no_snapshot_can_be_read_has_its_own_remedy() {
    let archive_with = |bucket: &MemoryObjectStore, secret: Option<&str>| {
        let Some(secret) = secret else {
            return Archive::new(bucket.as_objects());
        };
        let secret = ClusterSecret::parse(&format!("{secret}123456789abcdef").repeat(2)).unwrap();
        let network = TestNet::default().network_as(PeerRole::Member, &secret);
        let sealed = SealedObjects::new(bucket.as_objects(), network, Entropy::from_seed(1), false);
        Archive::new(Rc::new(sealed))
    };
    for (writer, reader, remedy) in [
        (None, Some("a"), "start once with --open-snapshots"),
        (Some("a"), Some("b"), "the secret that the cluster had then"),
        (Some("a"), None, "with the cluster's --secret"),
        (Some("a"), Some("a"), "put an intact copy back"),
        (None, None, "put an intact copy back"),
    ] {
        let bucket = MemoryObjectStore::default();
        let path = save_snapshot(&archive_with(&bucket, writer), 1, 1, 9).await;
        if writer == reader {
            bucket.damage(&path);
        }
        let found = archive_with(&bucket, reader).newest_snapshot(None).await;
        let error = found.unwrap_err().to_string();
        assert!(error.contains(remedy), "{error}");
        assert!(!error.contains("remove"), "{error}");
        assert_eq!(error.contains("elsewhere"), writer == reader, "{error}");
    }
}
