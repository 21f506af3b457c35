//! Tests of image removal: on request, when the disk is full, and after a crash.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::{Duration, SystemTime};

use tempfile::TempDir;
use tokio::sync::watch;

use crate::testing::registry::{PackedImage, Server};
use crate::testing::{Tar, TempMount};
use crate::{Credentials, ImageStore, Limits, Options, Progress, RemoveError};

/// Starts a registry with the images `a` to `f`. Each image has two layers: a shared one, and its own layer of 1 MiB.
fn registry() -> Server {
    let pack_image = |letter: &str| {
        let own_layer = Tar::default().file("own", &letter.repeat(1 << 20));
        let image = PackedImage::new(&[Tar::default().file("shared", "shared"), own_layer]);
        (letter.to_owned(), image)
    };
    let images = BTreeMap::from(["a", "b", "c", "d", "e", "f"].map(pack_image));
    Server::start(move |request| {
        let letter = request.path.split('/').nth(2).unwrap();
        images[letter].answer(&request.path)
    })
}

async fn pull(store: &ImageStore, name: &str) {
    store
        .pull(
            name,
            &Credentials::default(),
            &watch::Sender::new(Progress::default()),
        )
        .await
        .unwrap();
}

fn layer_count(store: &Path) -> usize {
    fs::read_dir(store.join("layers")).unwrap().count()
}

#[tokio::test]
async fn an_image_is_removed_with_its_last_name_but_shared_layers_stay() {
    let (registry, directory) = (registry(), TempDir::new().unwrap());
    let store = ImageStore::open(directory.path(), Options::default()).unwrap();
    let name = |image: &str| format!("{}/{image}", registry.address);
    for image in ["a:1", "a:2", "b"] {
        pull(&store, &name(image)).await;
    }
    assert_eq!(layer_count(directory.path()), 3);
    store
        .acquire(&name("a:1"), "node-container")
        .unwrap()
        .unwrap();
    store.remove(&name("a:1")).unwrap(); // succeeds, because the image still has the name `a:2`
    assert_eq!(store.find(&name("a:1")).unwrap(), None);
    let error = store.remove(&name("a:2")).unwrap_err();
    assert!(
        matches!(&error, RemoveError::InUse { users, .. } if *users == ["node-container"]),
        "{error}"
    );
    store.release("node-container").unwrap();
    store.remove(&name("a:2")).unwrap();
    assert_eq!(
        (layer_count(directory.path()), store.list().unwrap().len()),
        (2, 1)
    );
    assert!(matches!(
        store.remove(&name("a:2")),
        Err(RemoveError::NotFound(_))
    ));
    let remaining = store.find(&name("b")).unwrap().unwrap();
    assert_eq!(
        fs::read_to_string(remaining.layers[0].join("shared")).unwrap(),
        "shared"
    );
}

#[tokio::test]
async fn on_a_full_disk_the_least_recently_used_images_are_removed_first() {
    let (registry, disk) = (registry(), TempMount::new("tmpfs", "size=16m"));
    let store = ImageStore::open(disk.0.path(), Options::default()).unwrap();
    let name = |image: &str| format!("{}/{image}", registry.address);
    for image in ["a", "b", "c", "d", "e", "f"] {
        pull(&store, &name(image)).await;
    }
    store.acquire(&name("a"), "user").unwrap();
    store.find(&name("b")).unwrap(); // updates the last use of `b`
    let now = fs::metadata(disk.0.path().join("images.json"))
        .unwrap()
        .modified()
        .unwrap();
    let limits = Limits {
        high_percent: 30,
        low_percent: 25,
        unused_duration_min: Duration::from_secs(60),
    };
    // All images were used within the last 60 s, so none may be removed yet.
    let early_report = store.collect(limits, now).unwrap();
    assert!(
        early_report.is_still_full && early_report.removed.is_empty() && early_report.percent >= 30,
        "{early_report:?}"
    );
    // `a` is in use and `b` was used last, so the removal begins with `c`.
    let later: SystemTime = now + Duration::from_secs(120);
    let report = store.collect(limits, later).unwrap();
    assert_eq!(
        report.removed,
        ["c", "d", "e"].map(|image| format!("{}:latest", name(image)))[..report.removed.len()]
    );
    assert!(
        !report.removed.is_empty() && !report.is_still_full && report.percent <= 25,
        "{report:?}"
    );
    let zero_limits_report = store
        .collect(
            Limits {
                high_percent: 0,
                low_percent: 0,
                ..limits
            },
            later,
        )
        .unwrap();
    assert!(zero_limits_report.is_still_full, "{zero_limits_report:?}");
    let remaining = store.list().unwrap();
    assert_eq!(
        remaining
            .iter()
            .map(|image| image.names[0].clone())
            .collect::<Vec<_>>(),
        [format!("{}:latest", name("a"))]
    );
}

#[tokio::test]
async fn layers_left_incomplete_by_a_crash_are_removed() {
    let (registry, directory) = (registry(), TempDir::new().unwrap());
    let store = ImageStore::open(directory.path(), Options::default()).unwrap();
    let name = format!("{}/a", registry.address);
    pull(&store, &name).await;
    let layers_directory = directory.path().join("layers");
    // Simulate a layer that was only half unpacked.
    fs::create_dir_all(layers_directory.join("abc.part/fs/half")).unwrap();
    // Simulate a machine that stopped before the second layer was synced to the disk. Such a layer has the marker file
    // `unsynced`, which holds the id of an earlier boot.
    let image = store.find(&name).unwrap().unwrap();
    let layer = image.layers[1].parent().unwrap();
    fs::write(layer.join("unsynced"), "an earlier boot").unwrap();
    assert_eq!(store.find(&name).unwrap(), None);
    store
        .collect(Limits::default(), SystemTime::UNIX_EPOCH)
        .unwrap();
    assert_eq!(layer_count(directory.path()), 1);
    pull(&store, &name).await;
    assert_eq!(store.find(&name).unwrap(), Some(image.clone()));
    store
        .collect(Limits::default(), SystemTime::UNIX_EPOCH)
        .unwrap();
    assert!(
        !layer.join("unsynced").exists(),
        "a collection must sync the layer and remove its marker"
    );
}

#[tokio::test]
async fn releasing_an_image_updates_its_last_use() {
    let (registry, directory) = (registry(), TempDir::new().unwrap());
    let store = ImageStore::open(directory.path(), Options::default()).unwrap();
    let name = format!("{}/a", registry.address);
    pull(&store, &name).await;
    let image = store.acquire(&name, "user").unwrap().unwrap();
    let long_ago =
        fs::metadata(directory.path()).unwrap().modified().unwrap() - Duration::from_hours(48);
    // The store records an image's last use as the modification time of its configuration file.
    let configuration = directory.path().join("configurations").join(image.id.hex());
    let file = fs::File::open(&configuration).unwrap();
    file.set_modified(long_ago).unwrap();
    store.release("user").unwrap();
    assert!(file.metadata().unwrap().modified().unwrap() > long_ago + Duration::from_hours(47));
    assert!(store.users().unwrap().is_empty());
    store.release("user").unwrap(); // releasing twice is allowed, as may happen after a crash
}

#[tokio::test]
async fn images_are_protected_until_their_container_releases_them() {
    let (registry, directory) = (registry(), TempDir::new().unwrap());
    let store = ImageStore::open(directory.path(), Options::default()).unwrap();
    let names = ["a", "b"].map(|image| format!("{}/{image}", registry.address));
    for name in &names {
        pull(&store, name).await;
        store.acquire(name, "container").unwrap().unwrap();
    }
    for name in &names {
        let error = store.remove(name);
        assert!(
            matches!(&error, Err(RemoveError::InUse { .. })),
            "{error:?}"
        );
    }
    store.release("container").unwrap();
    for name in &names {
        store.remove(name).unwrap();
    }
}

#[tokio::test]
async fn a_pull_replaces_a_damaged_configuration() {
    let (registry, directory) = (registry(), TempDir::new().unwrap());
    let store = ImageStore::open(directory.path(), Options::default()).unwrap();
    let name = format!("{}/a", registry.address);
    pull(&store, &name).await;
    let image = store.find(&name).unwrap().unwrap();
    let file = directory.path().join("configurations").join(image.id.hex());
    for rest in [Some(""), Some("{\"arch"), None] {
        rest.map_or_else(|| fs::remove_file(&file), |rest| fs::write(&file, rest))
            .unwrap();
        assert!(store.list().unwrap().is_empty());
        assert_eq!(store.acquire(&name, "container").unwrap(), None);
        pull(&store, &name).await;
        assert_eq!(store.find(&name).unwrap().as_ref(), Some(&image));
    }
}
