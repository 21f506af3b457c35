//! Creates, checks and removes the folders of this node's PersistentVolumes, like an external provisioner in
//! Kubernetes. `kubernetes/control/volumes` decides what the cluster wants, and the node agent mounts the folders into pods.
//!
//! One task follows the state. Another compares it with the disk whenever a volume or a claim has changed:
//!
//! | what | file |
//! |---|---|
//! | a volume of this node | `folders/named.rs` |
//! | a folder without a volume | `folders/unnamed.rs` |
//! | a replaced folder that a backup has | `folders/redundant.rs` |
//! | a claim that waits for this node | `folders/provision.rs`, `folders/fill.rs` |
//! | a claim whose living folder a restore replaces | `folders/fill_ahead.rs` |
//!
//! The disk is always changed first, and the PersistentVolume second. If the process exits between the two steps, the
//! next process repeats the work, so no folder is forgotten.

pub mod catalog;
mod fill;
pub(crate) mod fill_ahead;
mod named;
mod owner;
pub(super) mod provision;
mod redundant;
pub mod state;
mod unnamed;

use std::rc::Rc;
use std::time::Duration;

use actix::prelude::*;
use k8s_openapi::api::core::v1::PersistentVolume;
use kagero_control::Level;
use kagero_control::volumes::found::FoundFolder;
use kagero_protocol::messages::{Consistency, GetView, Watch};
use kagero_replica::replica::Replica;
use kagero_resource::cache::storage::{folder_name_of, folder_node};
use kagero_store::View;
use state::State;
use tokio::task::consume_budget;
use tokio::time::{sleep, timeout};

use super::backup::depot::Depots;
use super::moves::has_unsaved_volume;
pub use super::volume_support::Dependencies;
use super::volume_support::NodeVolumes;

/// The delay before a failed operation is retried.
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// The pause between two comparisons. It merges the changes of a busy cluster.
const COMPARE_PAUSE: Duration = Duration::from_millis(20);
/// The pause of [`FolderProvisioner`] before it reads the state again.
const REREAD_DELAY: Duration = Duration::from_millis(500);

/// Starts the tasks, which read the state from `replica` until the node stops. Returns a function that reports whether
/// this node still has volumes to save before its machine shuts down.
pub fn start(deps: Dependencies, replica: Replica) -> Rc<dyn Fn() -> bool> {
    start_with(deps.plain_depots(), deps, replica)
}

/// Like [`start`], with these ways to the backups.
pub fn start_with(
    depots: Depots,
    deps: Dependencies,
    mut replica: Replica,
) -> Rc<dyn Fn() -> bool> {
    let volumes = NodeVolumes::new(deps, depots);
    let this = volumes.clone();
    kagero_interfaces::task::spawn(async move {
        let follow_state = async {
            while let Some(update) = replica.next().await {
                this.advance(update.view, update.earlier.as_ref()).await;
            }
        };
        tokio::select! {
            biased;
            () = follow_state => {}
            () = this.compare_forever() => {}
        }
    });
    Rc::new(move || {
        let deps = &volumes.deps;
        deps.objects.is_some() && has_unsaved_volume(&volumes.state().view, &deps.node)
    })
}

/// Fails, with the reason, if the record of this folder says that it may be an older copy.
pub(crate) async fn ensure_current(
    runtime: &dyn kagero_interfaces::runtime::ContainerRuntime,
    folder: &str,
) -> Result<(), String> {
    match runtime.volume_store() {
        Some(store) => catalog::ensure_current_on(&*store.disk(), folder).await,
        None => Ok(()),
    }
}

/// Like [`start`], as an actor that needs no [`Replica`]. It works only while the node is a member of the Raft group.
pub struct FolderProvisioner(pub Dependencies);

impl Actor for FolderProvisioner {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        let volumes = NodeVolumes::new(self.0.clone(), self.0.plain_depots());
        let this = volumes.clone();
        let follow_state = async move {
            while let Ok(answer) = this.deps.read.send(GetView(Consistency::AtLeast(0))).await {
                if let Ok(view) = answer {
                    let (prefix, after) = (String::new(), view.revision());
                    this.advance(view, None).await;
                    if let Ok(Ok(mut changes)) = this.deps.watch.send(Watch { prefix, after }).await
                        && changes.backlog.is_empty()
                    {
                        changes.events.recv().await;
                    }
                }
                sleep(REREAD_DELAY).await;
            }
        };
        ctx.spawn(follow_state.into_actor(self));
        ctx.spawn(async move { volumes.compare_forever().await }.into_actor(self));
    }
}

impl NodeVolumes {
    /// Takes in a new state.
    async fn advance(&self, view: View, earlier: Option<&View>) {
        let mut state = self.state();
        let has_changed = state.advance(&self.deps.node, view, earlier).await;
        self.newest_state.replace(state);
        if has_changed {
            self.changed.notify_one();
        }
    }

    async fn compare_forever(&self) {
        // Without a state, every folder would look as if it had no volume.
        self.changed.notified().await;
        loop {
            let is_done = self.compare(&self.state()).await;
            sleep(COMPARE_PAUSE).await;
            if is_done {
                self.changed.notified().await;
            } else {
                // Both a change and the end of the delay lead to the next attempt.
                timeout(RETRY_DELAY, self.changed.notified()).await.ok();
            }
        }
    }

    /// Takes the next step for each volume, folder and claim of this node. Returns false if a step has failed.
    async fn compare(&self, state: &State) -> bool {
        let mut is_done = true;
        for volume in state.volumes.values() {
            consume_budget().await;
            if let Err(message) = self.reconcile_volume(state, volume).await {
                let meta = &volume.metadata;
                let reason = match meta.deletion_timestamp {
                    Some(_) => "VolumeFailedDelete",
                    None => "FolderFailed",
                };
                self.report("PersistentVolume", meta, Level::Warning, reason, &message);
                is_done = false;
            }
        }
        // Before the claims, so that the leader hears of a found folder even if no claim waits here.
        if let Err(message) = self.catalog.load().await {
            self.warn_once("folders", &message);
            is_done = false;
        }
        let named = state.named_folders(&self.deps.node);
        for folder in self.catalog.names() {
            consume_budget().await;
            if !named.contains(folder.as_str())
                && let Err(message) = self.check_unnamed(state, &folder).await
            {
                self.warn_once(&folder, &message);
                is_done = false;
            }
        }
        for claim in state.claims.values() {
            consume_budget().await;
            self.resend_if_asked(&claim.metadata);
            if let Err(message) = self.provision(state, claim).await {
                self.warn_on_claim(&claim.metadata, "ProvisioningFailed", &message);
                is_done = false;
            }
        }
        is_done
    }

    async fn reconcile_volume(
        &self,
        state: &State,
        volume: &PersistentVolume,
    ) -> Result<(), String> {
        let is_own = folder_node(volume) == Some(self.deps.node.as_str());
        let Some(folder) = folder_name_of(volume).filter(|_| is_own) else {
            return Ok(());
        };
        self.catalog.load().await?;
        if let Some(found) = FoundFolder::of(volume) {
            return self.check_announcement(state, volume, &found).await;
        }
        let meta = &volume.metadata;
        if meta.deletion_timestamp.is_none() {
            self.fill_ahead_if_ordered(volume);
            return self.check_volume(state, volume, folder).await;
        }
        let record = self.catalog.get(folder);
        let owns_folder = record.is_none_or(|record| meta.name.as_ref() == Some(&record.volume));
        self.reclaim(volume, folder, owns_folder).await
    }
}
