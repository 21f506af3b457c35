//! The leader keeps the store's blobs in step with the state: it saves those of new images, and removes those that
//! neither the state nor a kept snapshot names. While the state does not change, the object store is not used.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kagero_backoff::Backoff;
use kagero_images::Digest;
use kagero_interfaces::volumes::run_blocking;
use kagero_replica::raft::cluster_view::ClusterView;
use kagero_replica::replica::StoreHandle;
use kagero_store::Store;
use tokio::time::{Instant, timeout};

use super::ImageBackups;
use crate::registry::image_service::{blobs_of, images, last_push};
use kagero_epochs::archive::blob_object;
use kagero_volumes::backup::Reporter;
use kagero_volumes::backup::failures::{Failures, Saved};
use kagero_volumes::backup::images::ImageCopies;

/// The pauses after failed saves.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(300));
/// The time between two comparisons of the store with the state. A blob goes only if two in a row found it unused, so
/// a snapshot that names it has arrived by then.
const ROUND_INTERVAL: Duration = Duration::from_secs(3_600);
/// The time between two searches in the snapshots, which must be downloaded for that.
const PRUNE_INTERVAL: Duration = Duration::from_secs(24 * 3_600);
/// Up to this age, a snapshot that cannot be read may need any blob: this node may only lack its secret or its format.
const UNREADABLE_AGE_MAX: Duration = Duration::from_secs(30 * 24 * 3_600);

/// What a leader remembers between its rounds.
#[derive(Default)]
struct Stock {
    /// The store's blobs that the state did not name in the last round.
    unused: BTreeSet<Digest>,
    /// The [`short`] digests that each snapshot names, by its object. So each is read once.
    named: BTreeMap<String, BTreeSet<u64>>,
    pruned_at: Option<Instant>,
}

/// The start of a digest. A collision only keeps a blob for longer.
fn short(blob: &Digest) -> u64 {
    u64::from_str_radix(&blob.hex()[..16], 16).expect("a digest has hexadecimal digits")
}

impl ImageBackups {
    /// Runs until the node stops, and acts while it leads.
    pub async fn run(self, reporter: Reporter, failures: Failures) {
        let mut states = self.registry.service.cluster_view.clone();
        let (mut stock, mut next_round) = (Stock::default(), Instant::now() + ROUND_INTERVAL);
        let (mut seen, mut retry_delay) = (None, None);
        loop {
            let has_work = |state: &Option<ClusterView>| {
                let leading = state.as_ref().filter(|it| it.soft_state.is_leading);
                leading
                    .is_some_and(|it| last_push(&it.view) != seen || Instant::now() >= next_round)
            };
            let is_running = async { states.wait_for(has_work).await.is_ok() };
            let is_running = match retry_delay {
                Some(delay) => timeout(delay, is_running).await.unwrap_or(true),
                None => is_running.await,
            };
            if !is_running {
                return;
            }
            if !states.is_leading() {
                (seen, retry_delay) = (None, None);
                failures.end(Saved::Images);
                continue;
            }
            seen = states.read(|state| last_push(&state.view)).flatten();
            let (saved, is_round) = (self.save().await, Instant::now() >= next_round);
            match &saved {
                Ok(()) => failures.end(Saved::Images),
                Err(error) => {
                    let text = format!("Cannot back up pushed images: {error}");
                    failures.set(Saved::Images, text, &reporter);
                }
            }
            retry_delay = saved
                .is_err()
                .then(|| BACKOFF.after(retry_delay.unwrap_or_default()));
            if is_round {
                if let Err(error) = self.prune(&mut stock).await {
                    tracing::warn!(error, "removing the backups of former images failed");
                }
                next_round = Instant::now() + ROUND_INTERVAL;
            }
        }
    }

    async fn prune(&self, stock: &mut Stock) -> Result<(), String> {
        let stored = self.own.blobs().await.map_err(|error| error.to_string())?;
        let unused = &stored - &self.needed().await?;
        let mut obsolete = &unused & &stock.unused;
        stock.unused = unused;
        if obsolete.is_empty()
            || stock
                .pruned_at
                .is_some_and(|at| at.elapsed() < PRUNE_INTERVAL)
        {
            return Ok(());
        }
        stock.pruned_at = Some(Instant::now());
        self.read_snapshots(&mut stock.named).await?;
        obsolete.retain(|blob| {
            !stock
                .named
                .values()
                .any(|named| named.contains(&short(blob)))
        });
        let _turn = self.turn.lock().await;
        for blob in &obsolete - &self.needed().await? {
            // Another leader may count on this blob for a new push.
            if !self.registry.service.cluster_view.is_leading() {
                break;
            }
            let deleted = self.archive.delete(&blob_object(&blob)).await;
            deleted.map_err(|error| error.to_string())?;
        }
        Ok(())
    }

    async fn read_snapshots(
        &self,
        named: &mut BTreeMap<String, BTreeSet<u64>>,
    ) -> Result<(), String> {
        let mut kept = self
            .archive
            .list_snapshots()
            .await
            .map_err(|error| error.to_string())?;
        named.retain(|object, _| kept.iter().any(|snapshot| snapshot.object == *object));
        kept.retain(|snapshot| !named.contains_key(&snapshot.object));
        let given_up_before = self.registry.clock.wall_time() - UNREADABLE_AGE_MAX;
        for snapshot in kept {
            let read = self.archive.read_snapshot(&snapshot).await;
            let read = read.map_err(|error| error.to_string())?;
            let blobs = run_blocking(move || {
                let state = Store::restore(&read?.1).map_err(|error| error.to_string())?;
                let images = images(&state.view());
                let blobs = images.iter().flat_map(blobs_of).map(|blob| short(&blob));
                Ok::<BTreeSet<u64>, String>(blobs.collect())
            });
            match blobs.await {
                Ok(blobs) => drop(named.insert(snapshot.object, blobs)),
                Err(_) if snapshot.time.is_none_or(|time| time < given_up_before) => {}
                Err(why) => {
                    let object = snapshot.object;
                    return Err(format!("{object} may need them, and cannot be read: {why}"));
                }
            }
        }
        Ok(())
    }
}
