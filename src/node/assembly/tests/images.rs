//! Tests of the pushed images in the object store, against a whole node.

use std::fs;

use kagero_client::backup::RESTORE_PATH;
use kagero_client::backup::save::save;
use kagero_client::client::Client;
use kagero_client::wait::Deadline;
use kagero_images::Digest;
use kagero_interfaces::testing::network::TestNet;
use kagero_interfaces::testing::objects::MemoryObjectStore;
use kagero_records::backups::RestoreReport;
use kagero_replica::testing::host::{env, eventually};
use serde_json::json;
use tempfile::TempDir;
use tokio::time::{Duration, advance, sleep};

use super::host::{Host, options};
use super::restore::{wait_for_voters, write};

const RECORDS: &str = "/api/v1/namespaces/kube-system/configmaps";
const MINUTE: Duration = Duration::from_secs(60);

/// A cluster of one node. Each image has one blob, whose content is the image's name.
struct Site {
    bucket: MemoryObjectStore,
    disk: TempDir,
    client: Client,
    _host: Host,
}

fn digest(image: &str) -> Digest {
    Digest::of(image.as_bytes())
}

fn record(image: &str) -> String {
    format!("kagero-image-{}", &digest(image).hex()[..32])
}

fn object(image: &str) -> String {
    format!("backups/images/sha256-{}", digest(image).hex())
}

impl Site {
    async fn start() -> Self {
        tokio::time::pause();
        let (net, bucket) = (TestNet::default(), MemoryObjectStore::default());
        let (mut env, mut options) = (env(&net, 1), options(1));
        env.objects = Some(bucket.as_objects());
        options.seeds.truncate(1);
        let disk = tempfile::tempdir().unwrap();
        let setup = crate::Setup {
            pushed_images: Some(disk.path().to_owned()),
            ..crate::Setup::default()
        };
        let host = Host::run(options.api.clone(), crate::start_with(env, options, setup)).await;
        let client = host.client(&net);
        wait_for_voters(&client, 1).await;
        Self {
            bucket,
            disk,
            client,
            _host: host,
        }
    }

    fn file(&self, image: &str) -> std::path::PathBuf {
        self.disk.path().join(digest(image).as_str())
    }

    async fn push(&self, image: &str) {
        fs::write(self.file(image), image).unwrap();
        let data =
            json!({"image": image, "digest": digest(image), "blobs": digest(image), "node": "n1"});
        let map = json!({"metadata": {"name": record(image)}, "data": data});
        self.client.post(RECORDS, &map).await.unwrap();
    }

    async fn remove(&self, image: &str) {
        let path = format!("{RECORDS}/{}", record(image));
        self.client.delete(&path).await.unwrap();
        fs::remove_file(self.file(image)).unwrap();
    }

    fn is_stored(&self, image: &str) -> bool {
        !self.bucket.names(&object(image)).is_empty()
    }

    /// The snapshot's id, and the error.
    async fn save(&self) -> (String, String) {
        let state = save(&self.client, Deadline::after(MINUTE))
            .await
            .unwrap()
            .pop()
            .unwrap();
        (state.backup, state.error)
    }

    /// The state changes on each of these days.
    async fn pass(&self, days: std::ops::Range<u32>) {
        for day in days {
            advance(25 * 60 * MINUTE).await;
            write(&self.client, &format!("day-{day}")).await;
            sleep(MINUTE / 4).await;
        }
    }
}

#[actix::test]
async fn blobs_reach_the_store_after_its_outage_and_come_back_from_it() {
    let site = Site::start().await;
    site.bucket.broken.set(true);
    site.push("rotten:1").await;
    site.push("app:1").await;
    fs::write(site.file("rotten:1"), "rotten:2").unwrap();
    sleep(MINUTE / 20).await;
    site.bucket.broken.set(false);
    eventually("the blob is saved", || site.is_stored("app:1")).await;
    let (_, error) = site.save().await;
    assert!(
        error.contains("the image rotten:1 has no backup"),
        "{error}"
    );
    assert!(!site.is_stored("rotten:1"));

    fs::remove_file(site.file("app:1")).unwrap();
    sleep(2 * MINUTE).await;
    assert_eq!(fs::read(site.file("app:1")).unwrap(), b"app:1");
}

#[actix::test]
async fn a_restore_brings_images_back_and_names_those_that_are_lost() {
    let site = Site::start().await;
    let images = ["app:1", "gone:1", "damaged:1"];
    for image in images {
        site.push(image).await;
    }
    let (snapshot, error) = site.save().await;
    assert_eq!(error, "");
    for image in images {
        site.remove(image).await;
    }
    site.bucket.objects.borrow_mut().remove(&object("gone:1"));
    site.bucket.damage(&object("damaged:1"));
    let request = json!({"snapshot": snapshot});
    let report = site.client.post(RESTORE_PATH, &request).await.unwrap();
    let report: RestoreReport = serde_json::from_value(report).unwrap();
    let failed: Vec<_> = report
        .failed
        .iter()
        .map(|one| one.object.as_str())
        .collect();
    assert_eq!(failed, ["image gone:1", "image damaged:1"]);
    assert_eq!(fs::read(site.file("app:1")).unwrap(), b"app:1");
    for image in images {
        let found = site
            .client
            .get(&format!("{RECORDS}/{}", record(image)))
            .await;
        assert_eq!(found.is_ok(), image == "app:1", "{image}");
    }
}

#[actix::test]
async fn a_blob_stays_as_long_as_the_state_or_a_kept_snapshot_names_it() {
    let site = Site::start().await;
    site.push("saved:1").await;
    let (snapshot, _) = site.save().await;
    site.push("used:1").await;
    site.push("passing:1").await;
    let stored = || ["used:1", "saved:1", "passing:1"].map(|image| site.is_stored(image));
    eventually("all are saved", || stored() == [true; 3]).await;
    site.remove("saved:1").await;
    site.remove("passing:1").await;
    site.pass(0..5).await;
    assert_eq!(stored(), [true, true, false]);
    site.bucket
        .objects
        .borrow_mut()
        .remove(&format!("backups/state/{snapshot}"));
    site.pass(5..6).await;
    assert_eq!(stored(), [true, false, false]);
}
