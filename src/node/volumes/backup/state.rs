//! [`StateBackups`]: the leader keeps older snapshots of the state, and removes the backups of long-deleted claims.
//!
//! While no change of the state counts (`disk/changes.rs`), and no deleted claim has backups, the object store is not used.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use actix::Recipient;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kagero_records::backups::{STATE_NAMESPACE, VolumeBackup};
use kagero_records::claim_backups::{Backup, ClaimBackups};
use kagero_records::claim_requests::held_backups;
use kagero_replica::raft::cluster_view::ClusterView;
use kagero_replica::raft::peer::archive::TakeSnapshot;
use kagero_replica::raft::peer::snapshot::encode;
use kagero_replica::replica::StoreHandle;
use kagero_replica::task_budget::spend;
use kagero_resource::cache::claim_phase::Phase;
use kagero_resource::cache::storage::{annotation, phase};
use kagero_store::View;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};

use super::failures::{Failures, Saved};
use super::images::ImageCopies;
use super::{RESTORE_FROM, Reporter, metadata_of, open_request};
use crate::folders::state::key_of;
use kagero_epochs::archive::snapshots::SaveNow;
use kagero_epochs::archive::{Archive, Header, WAIT_STEP};
use kagero_epochs::disk::changes::any_counts;

/// The time between two scheduled copies. A namespace that has lived this long can be restored for an hour.
const INTERVAL: Duration = Duration::from_secs(600);
/// The same after a failure.
const RETRY_DELAY: Duration = Duration::from_secs(60);
/// The pause after a change of the state, before it is searched for a request.
const DEBOUNCE_DELAY: Duration = Duration::from_millis(50);

/// The task that keeps older snapshots. It runs on every node with an object store, and acts while that node leads.
pub struct StateBackups {
    /// Holds the backups.
    pub archive: Archive,
    /// This node's state and role.
    pub cluster_view: watch::Receiver<Option<ClusterView>>,
    /// Saves the snapshot that is restored after the loss of all machines.
    pub save_now: Recipient<SaveNow>,
    /// Gives the leader's state.
    pub take_snapshot: Recipient<TakeSnapshot>,
    /// Writes answers and Events.
    pub reporter: Reporter,
}

impl StateBackups {
    /// Runs until the node stops.
    pub async fn run(self) {
        self.run_with(None, Failures::default()).await;
    }

    /// Like [`Self::run`]. A requested copy succeeds only if `images` has saved all pushed images.
    #[doc(hidden)]
    pub async fn run_with(mut self, images: Option<Rc<dyn ImageCopies>>, failures: Failures) {
        let namespace_key = format!("namespaces//{STATE_NAMESPACE}");
        let mut next_copy = Instant::now() + INTERVAL;
        // `seen` is the revision of the namespace whose request was last looked at.
        let (mut seen, mut next_prune) = (None, None);
        // The newest state that differs from the last copy in nothing that counts.
        let mut copied: Option<View> = None;
        loop {
            match timeout_at(next_copy, self.cluster_view.changed()).await {
                Ok(Ok(())) => sleep(DEBOUNCE_DELAY).await,
                Ok(Err(_stopping)) => return,
                Err(_elapsed) => {}
            }
            let is_due = Instant::now() >= next_copy;
            if is_due {
                next_copy = Instant::now() + INTERVAL;
            }
            let Some(view) = self.view_if_leading() else {
                (seen, copied) = (None, None);
                failures.end(Saved::State);
                continue;
            };
            if let Some(earlier) = copied.take()
                && !any_counts(&earlier, &view).await
            {
                copied = Some(view.clone());
            }
            if let Some(record) = view.get(&namespace_key)
                && seen.replace(record.mod_revision) != Some(record.mod_revision)
                && let Some(meta) = metadata_of(record)
                && let Some(request) = open_request(&meta)
                && let Some(result) = self.copy(true).await.transpose()
            {
                let mut result = result.map(|(id, _)| id);
                if result.is_ok() {
                    failures.end(Saved::State);
                }
                if let (Ok(id), Some(images)) = (&result, &images)
                    && let Err(error) = images.save().await
                {
                    result = Err(format!("the snapshot {id} is saved, but {error}"));
                }
                let reporter = &self.reporter;
                reporter.answer("namespaces", &meta, request, result).await;
            }
            if is_due && copied.is_none() {
                match self.copy(false).await {
                    Ok(Some((_, view))) => {
                        (copied, next_prune) = (Some(view), Some(Instant::now()));
                        failures.end(Saved::State);
                    }
                    Ok(None) => {}
                    Err(error) => {
                        next_copy = Instant::now() + RETRY_DELAY;
                        let text = format!("Cannot keep a snapshot for `kagero backup`: {error}");
                        failures.set(Saved::State, text, &self.reporter);
                    }
                }
            }
            if is_due && next_prune.is_some_and(|time| time <= Instant::now()) {
                let should_repeat = self.prune(&view).await;
                next_prune = should_repeat.then(|| Instant::now() + WAIT_STEP);
            }
        }
    }

    fn view_if_leading(&mut self) -> Option<View> {
        let cluster_view = self.cluster_view.borrow_and_update();
        let ClusterView { view, soft_state } = cluster_view.as_ref()?;
        soft_state.is_leading.then(|| view.clone())
    }

    /// Saves the state, and keeps a copy. Returns the copy's id and state; `None` if this node no longer leads.
    async fn copy(&self, is_requested: bool) -> Result<Option<(String, View)>, String> {
        // This also fails if the object store belongs to another cluster.
        match self.save_now.send(SaveNow).await {
            Ok(Ok(true)) => {}
            Ok(Err(error)) => return Err(error.to_string()),
            Ok(Ok(false)) | Err(_) => return Ok(None),
        }
        let Ok(Some(taken)) = self.take_snapshot.send(TakeSnapshot).await else {
            return Ok(None);
        };
        let header = Header {
            cluster: taken.cluster.id,
            epoch: taken.cluster.epoch,
            term: taken.term,
            index: taken.index,
            revision: taken.snapshot.view().revision(),
            time_ms: self.reporter.clock.wall_time().as_millisecond(),
            node: self.reporter.node.clone(),
        };
        let view = taken.snapshot.view().clone();
        let body = encode(taken.snapshot).await;
        let id = self
            .archive
            .keep_snapshot(&header, body, is_requested)
            .await;
        let id = id.map_err(|error| error.to_string())?;
        Ok(Some((id, view)))
    }

    /// Removes the backups of long-deleted claims. Returns whether there is more to remove later.
    async fn prune(&self, view: &View) -> bool {
        let awaited = awaited_backups(view, "").await;
        let is_needed = |backup: &VolumeBackup| {
            let key = format!(
                "persistentvolumeclaims/{}/{}",
                backup.namespace, backup.claim
            );
            let claim = view.get(&key).and_then(metadata_of);
            claim.is_some_and(|meta| meta.uid.as_ref() == Some(&backup.uid))
                || awaited.contains(&backup.object)
        };
        let now = self.reporter.clock.wall_time();
        let pruned = self.archive.prune_volume_backups(is_needed, now).await;
        pruned.unwrap_or_else(|error| {
            tracing::warn!(%error, "removing the backups of deleted claims failed");
            true
        })
    }
}

/// Answers the requests for a snapshot in a cluster that only reads a store.
pub async fn refuse_requests(
    mut cluster_view: watch::Receiver<Option<ClusterView>>,
    reporter: Reporter,
) {
    let key = format!("namespaces//{STATE_NAMESPACE}");
    while cluster_view.changed().await.is_ok() {
        let view = cluster_view.view_if(|state| state.soft_state.is_leading);
        if let Some(meta) = view.and_then(|view| metadata_of(view.get(&key)?))
            && let Some(request) = open_request(&meta)
        {
            let why = "`restore-from` is only read; give every node the setting `snapshots`, with another URL";
            reporter
                .answer("namespaces", &meta, request, Err(why.to_owned()))
                .await;
        }
        sleep(DEBOUNCE_DELAY).await;
    }
}

/// The backups that claims hold, or still need while they wait for their volume or a decision.
/// `prefix` selects the claims.
pub(super) async fn awaited_backups(view: &View, prefix: &str) -> BTreeSet<String> {
    let (mut awaited, prefix) = (BTreeSet::new(), format!("persistentvolumeclaims/{prefix}"));
    for (_, record) in view.range(&prefix) {
        spend(record.value.len()).await;
        let claim = serde_json::from_slice::<PersistentVolumeClaim>(&record.value).ok();
        awaited.extend(claim.iter().flat_map(|it| own_holds(&it.metadata)));
        if let Some(claim) = claim.filter(|claim| phase(claim) != "Bound") {
            awaited.extend(annotation(&claim.metadata, RESTORE_FROM).map(str::to_owned));
            if let Phase::Refilling(refill) = Phase::of(&claim, None) {
                awaited.extend(refill.backup);
            }
            let record = ClaimBackups::of(view, &key_of(&claim.metadata));
            awaited.extend(record.newest.map(String::from));
        }
    }
    awaited
}

/// A claim holds no backup of another namespace.
fn own_holds(claim: &ObjectMeta) -> impl Iterator<Item = String> {
    let is_own = |backup: Backup| claim.namespace.as_ref() == Some(&backup.claim.namespace);
    held_backups(claim).filter(move |name| Backup::parse(name).is_some_and(is_own))
}

#[cfg(test)]
mod tests {
    use kagero_records::claim_requests::HOLD;

    use super::*;

    #[test]
    fn a_claim_holds_only_backups_of_its_namespace() {
        let names = ["shop", "bank"]
            .map(|it| format!("backups/volumes/{it}/data/000001_20260101T000000Z_u_0_m"));
        let claim = ObjectMeta {
            namespace: Some("shop".to_owned()),
            annotations: Some([(HOLD.to_owned(), names.join(" "))].into()),
            ..ObjectMeta::default()
        };
        assert_eq!(own_holds(&claim).collect::<Vec<_>>(), names[..1]);
    }
}
