//! Keeps the history in the object store, while this node leads.
//!
//! One object holds all of it. A save merges the objects that are there, writes a new one, and removes only those that
//! it has merged. So two leaders lose nothing of each other's, and one save puts all 90 days under a new secret.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use kagero_backoff::Backoff;
use kagero_raft::ClusterId;
use kagero_resource::cache::nodes::TERMINATION_NOTICE;
use memchr::memmem;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};
use tracing::warn;

use super::{COPY_OFFSET_MS, History, Range};
use kagero_epochs::archive::ownership::{ArchiveOwner, OwnershipError};

const SAVE_INTERVAL: Duration = Duration::from_secs(3_600);
/// The pause after a failure. It doubles up to [`SAVE_INTERVAL`], so a store that refuses deletions does not fill up.
const RETRY_DELAY_MIN: Duration = Duration::from_secs(5);
const BACKOFF: Backoff = Backoff::new(RETRY_DELAY_MIN, SAVE_INTERVAL);
/// How many objects one save reads, the newest first. There is only one, unless deletions have failed.
const READS_MAX: usize = 8;

#[derive(Default)]
pub(super) struct Saver {
    /// The objects whose rows are in the table. The lock allows one save at a time.
    merged: Mutex<BTreeSet<String>>,
}

impl History {
    /// Saves each hour, and when the term, the secret or this machine's notice changes. Another machine's notice puts
    /// nothing at risk.
    pub(super) async fn keep_saving(self: Rc<Self>) {
        let Some(owner) = &self.deps.archive_owner else {
            return;
        };
        let node_key = format!("nodes//{}", self.deps.node);
        let notice = format!("\"{TERMINATION_NOTICE}\":");
        let (mut saved_for, mut saved_at, mut retry_delay) =
            (None, Instant::now(), RETRY_DELAY_MIN);
        while let Some(cluster_view) = self.next_step(COPY_OFFSET_MS).await {
            let state = &cluster_view.soft_state;
            if !state.is_leading {
                continue;
            }
            let node = cluster_view.view.get(&node_key);
            let has_notice =
                node.is_some_and(|node| memmem::find(&node.value, notice.as_bytes()).is_some());
            let (cluster, secret) = (state.cluster, owner.archive.encryption_fingerprint());
            let occasion = Some((cluster, state.term, secret, has_notice));
            drop(cluster_view);
            if occasion == saved_for && saved_at.elapsed() < SAVE_INTERVAL {
                continue;
            }
            match self.save(owner, cluster).await {
                Ok(()) => {
                    (saved_for, saved_at, retry_delay) =
                        (occasion, Instant::now(), RETRY_DELAY_MIN);
                }
                Err(error) => {
                    warn!(%error, "cannot save the charts' history; trying again");
                    sleep(retry_delay).await;
                    retry_delay = BACKOFF.after(retry_delay);
                }
            }
        }
    }

    /// Saves the history of a leader that stops, if there is an object store.
    pub async fn save_at_stop(&self, cluster: ClusterId, time_limit: Duration) {
        let Some(owner) = &self.deps.archive_owner else {
            return;
        };
        let reason = match timeout(time_limit, self.save(owner, cluster)).await {
            Ok(Ok(())) => return,
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("it took more than {} s", time_limit.as_secs()),
        };
        warn!(reason, "could not save the end of the charts' history");
    }

    async fn save(&self, owner: &ArchiveOwner, cluster: ClusterId) -> Result<(), OwnershipError> {
        let (archive, mut merged) = (&owner.archive, self.saver.merged.lock().await);
        owner.ensure_ownership(cluster).await?;
        let objects = archive.histories(cluster.id).await?;
        merged.retain(|path| objects.contains_key(path));
        let unread = objects.keys().rev().filter(|path| !merged.contains(*path));
        for path in unread.take(READS_MAX).collect::<Vec<_>>() {
            let result = archive.read_history(path).await?.and_then(|rows| {
                let result = self.table.borrow_mut().merge(&rows, self.now());
                result.map_err(|error| error.to_string())
            });
            if let Err(reason) = result {
                warn!(
                    path,
                    reason,
                    "cannot read a saved history of the charts; remove it, or it expires after 90 days"
                );
            } else {
                merged.insert(path.clone());
            }
        }
        let now = self.now();
        let rows = self.table.borrow().encode(0, now);
        let written = archive
            .save_history(cluster.id, owner.id, now, rows)
            .await?;
        merged.insert(written.clone());
        for (path, time) in objects.iter().filter(|(path, _)| **path != written) {
            if merged.contains(path) || *time < now - Range::Quarter.seconds() {
                archive.delete(path).await?;
            }
        }
        Ok(())
    }
}
