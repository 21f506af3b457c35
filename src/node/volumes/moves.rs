//! Moves a volume: a last backup on its old node, and a restore on its new one. The move's own object in the store names
//! that backup. Where no backup can serve, it holds the packed folder instead.
//!
//! `kubernetes/control/volumes/follow.rs` decides which volumes move. `folders.rs` reads that decision from the cluster's state
//! and calls this module. Each copy is a separate task, because a copy can take minutes. A copy is retried until it
//! succeeds or the move is cancelled. A move's id is the time at which the move was requested.

pub(crate) mod readers;

use std::cell::Cell;
use std::convert::Infallible;
use std::rc::Rc;
use std::time::Duration;

use futures::{TryStreamExt, stream};
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod};
use k8s_openapi::api::storage::v1::StorageClass;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kagero_control::Level;
use kagero_control::volumes::found::volume_generation;
use kagero_control::volumes::local_path::{
    self, pending_move_id, saved_object_name, saved_volumes_folder, should_provision,
};
use kagero_interfaces::repositories::{Failure, Packed};
use kagero_replica::task_budget::spend;
use kagero_resource::ObjectKey;
use kagero_resource::cache::claim_phase::Phase;
use kagero_resource::cache::pods::{is_terminated, node_name};
use kagero_resource::cache::storage::{
    AWAITS_SNAPSHOT, claims_of, class_name, folder_name_of, folder_node, parse_move_id, will_move,
};
use kagero_store::View;
use memchr::memmem;
use rand::RngCore;
use serde::de::DeserializeOwned;
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::backup::depot::{ClaimId, Comparison, Holding, Occasion};
use super::backup::writer::FolderWriter;
use super::backup::{NO_STORE, WRITER};
use super::folders::catalog::{FolderRecord, FolderRole};
use super::folders::provision::{new_record, next_folder};
use super::folders::state::{claim_key, claim_of, key_of, volume_key};
use super::volume_support::NodeVolumes;

/// Annotation of a claim, by its new node: the data of the move with this id is damaged. The old node removes it.
const RESEND: &str = "kagero.dev/resend";

/// The delay before a failed operation is retried.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// After this many failed downloads, this node removes itself as the claim's selected node, so that another node is
/// chosen for the volume.
const DOWNLOAD_FAILURES_MAX: u32 = 10;
/// How often a move checks whether its next step can begin.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// An upload without progress for this long is reported. Even the 15 s of a plain shutdown leave time for that.
const STALL_TIME: Duration = Duration::from_secs(5);
/// Searching a text in an object is about this many times faster than decoding the object.
const SEARCH_SPEEDUP: usize = 64;

/// Reads an object from this node's copy of the state; `None` if it is absent or unreadable.
pub(crate) fn read_object<T: DeserializeOwned>(view: &View, key: &str) -> Option<T> {
    serde_json::from_slice(&view.get(key)?.value).ok()
}

/// The size of a stored object; 0 if it is absent.
fn stored_bytes(view: &View, key: &str) -> usize {
    view.get(key).map_or(0, |record| record.value.len())
}

/// Whether `node` has a volume that must move with its pods and is not uploaded yet. If so, the node's machine should
/// not be terminated yet.
pub fn has_unsaved_volume(view: &View, node: &str) -> bool {
    let finder = memmem::Finder::new(node.as_bytes());
    let volumes = view.range("persistentvolumes/");
    let mut candidates = volumes.filter(|(_, record)| finder.find(&record.value).is_some());
    candidates.any(|(_, record)| {
        let Ok(volume) = serde_json::from_slice::<PersistentVolume>(&record.value) else {
            return false;
        };
        let is_unsaved = !matches!(
            Phase::of_volume(&volume),
            Phase::Saved(_) | Phase::GivenUp(_)
        );
        is_unsaved
            && folder_node(&volume) == Some(node)
            && must_move_with_pods(view, &volume, node) == Some(true)
    })
}

/// Whether the volume must move to another node together with its pods. `None` if the volume has no claim.
fn must_move_with_pods(view: &View, volume: &PersistentVolume, node: &str) -> Option<bool> {
    let claim_ref = volume.spec.as_ref()?.claim_ref.as_ref()?;
    let (namespace, name) = (claim_ref.namespace.as_deref()?, claim_ref.name.as_deref()?);
    let key = format!("persistentvolumeclaims/{namespace}/{name}");
    let claim: PersistentVolumeClaim = read_object(view, &key)?;
    let class = class_name(&claim).unwrap_or_default();
    let class: Option<StorageClass> =
        read_object(view, &format!("storageclasses.storage.k8s.io//{class}"));
    let node: Node = read_object(view, &format!("nodes//{node}"))?;
    Some(will_move(&claim, class.as_ref(), volume, &node))
}

impl NodeVolumes {
    /// Starts to upload a volume that is leaving this node.
    pub(super) fn start_saving(&self, name: &str, move_id: u64) {
        let (this, name) = (self.clone(), name.to_owned());
        let task_name = format!("save {name} {move_id}");
        self.spawn_once(task_name, async move { this.save(&name, move_id).await });
    }

    /// Starts to download the data that another node has saved for a claim, in order to create the claim's volume here.
    pub(super) fn start_download(&self, claim: &ObjectKey, move_id: u64) {
        let (this, key) = (self.clone(), claim.clone());
        self.spawn_once(format!("fetch {key} {move_id}"), async move {
            this.download_until_done(&key, move_id).await;
        });
    }

    /// Uploads a volume. Retries until that succeeds or the move is cancelled.
    async fn save(&self, name: &str, move_id: u64) {
        while let Some((view, volume)) = self.volume_to_save(name, move_id) {
            let (Some(claim), Some(folder)) = (claim_of(&volume), folder_name_of(&volume)) else {
                sleep(RETRY_DELAY).await;
                continue;
            };
            if !self.is_unused_or_sleep(&view, &claim).await {
                continue;
            }
            drop(view);
            let start_time = Instant::now();
            let holding = Holding {
                claim: ClaimId::of(&claim),
                generation: volume_generation(&volume),
                last_backup: None,
            };
            let bytes = match self.upload((name, folder), &claim, &holding, move_id).await {
                Ok(bytes) => bytes,
                Err(error) => {
                    let message = format!("Cannot save volume {name}, so it stays here: {error}");
                    self.warn_on_claim(&claim, "VolumeNotSaved", &message);
                    sleep(RETRY_DELAY).await;
                    continue;
                }
            };
            // Check again: a force-deleted pod may have started a container during the upload.
            let Some((view, _)) = self.volume_to_save(name, move_id) else {
                return;
            };
            if !self.is_unused_or_sleep(&view, &claim).await {
                continue;
            }
            let (megabytes, seconds) = (bytes / 1_000_000, start_time.elapsed().as_secs_f64());
            let hand_over =
                |record: &mut FolderRecord| record.role = FolderRole::HandedOver { move_id };
            if let Err(error) = self
                .catalog
                .update(folder, FolderRole::Current, hand_over)
                .await
            {
                // The move goes on: the disk may be about to vanish, and then the data would be lost.
                let message = format!(
                    "A restored cluster may take the old copy on this node for the newest: {error}"
                );
                self.warn_on_claim(&claim, "FolderFailed", &message);
            }
            let message = format!(
                "Saved volume {name} to the object store: {megabytes} MB uploaded in {seconds:.1} s"
            );
            let hand_over = async {
                if let Some(depot) = &self.depots.own
                    && let Err(error) = depot.hand_over(&holding, move_id).await
                {
                    tracing::warn!(volume = name, %error, "the volume's next node will upload all of it again");
                }
            };
            futures::future::join(
                hand_over,
                self.record_saved(name, move_id, &claim, &message),
            )
            .await;
            return;
        }
    }

    /// Returns the current state and the volume, if this node must still save the volume for this move.
    fn volume_to_save(&self, name: &str, move_id: u64) -> Option<(View, Rc<PersistentVolume>)> {
        let state = self.state();
        let volume = state.volumes.get(&volume_key(name))?.clone();
        (pending_move_id(&volume, &self.deps.node) == Some(move_id)).then_some((state.view, volume))
    }

    /// Returns true if no pod uses the claim. Otherwise sleeps briefly and returns false, so that the caller can retry.
    async fn is_unused_or_sleep(&self, view: &View, claim: &ObjectMeta) -> bool {
        let delay = match self.is_used(view, claim).await {
            Ok(false) => return true,
            Ok(true) => POLL_INTERVAL,
            Err(error) => {
                tracing::warn!(
                    claim = claim.name,
                    error,
                    "cannot see whether a pod uses a volume"
                );
                RETRY_DELAY
            }
        };
        sleep(delay).await;
        false
    }

    /// Whether a pod of this node uses the claim, or might use it. Only existing pods matter: in `view`, the volume is
    /// already marked as leaving, so no new pod can start to use it.
    async fn is_used(&self, view: &View, claim: &ObjectMeta) -> Result<bool, String> {
        let this_node = Some(self.deps.node.as_str());
        let name = claim.name.as_deref().unwrap_or_default();
        let prefix = format!("pods/{}/", claim.namespace.as_deref().unwrap_or_default());
        let reading = self.reading_pods.lock().await;
        for (_, record) in view.range(&prefix) {
            spend(record.value.len() / SEARCH_SPEEDUP).await;
            if memmem::find(&record.value, name.as_bytes()).is_none() {
                continue;
            }
            spend(record.value.len()).await;
            let is_used_by_pod = serde_json::from_slice::<Pod>(&record.value).is_ok_and(|pod| {
                node_name(&pod) == this_node
                    && !is_terminated(&pod)
                    && claims_of(&pod).any(|used| used.claim == name)
            });
            if is_used_by_pod {
                return Ok(true);
            }
        }
        drop(reading);
        // The containers of a force-deleted pod keep running for a moment, and may even restart. Its Pod object is
        // gone, so its volumes are unknown. Assume that such a pod uses this volume.
        let inventory = self.deps.runtime.list().await;
        let inventory = inventory.map_err(|error| error.to_string())?;
        let _reading = self.reading_pods.lock().await;
        for pod in inventory.containers.iter().map(|container| &container.pod) {
            let key = format!("pods/{}/{}", pod.namespace, pod.name);
            spend(stored_bytes(view, &key)).await;
            let stored_uid = read_object::<Pod>(view, &key).and_then(|stored| stored.metadata.uid);
            if stored_uid.as_deref() != Some(&*pod.uid) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Uploads the folder of the volume `name`. Returns the number of bytes sent.
    async fn upload(
        &self,
        (name, folder): (&str, &str),
        claim: &ObjectMeta,
        holding: &Holding,
        move_id: u64,
    ) -> Result<u64, String> {
        let store = self.objects()?.url();
        // An old copy must not get a new generation by moving.
        if let Some(record) = self.catalog.get(folder)
            && record.role != (FolderRole::HandedOver { move_id })
        {
            if let Some(objection) = record.objection(folder) {
                return Err(objection);
            }
            if record.generation >= move_id {
                return Err("the leader has yet to give the move a new id".to_owned());
            }
        }
        let object = saved_data_name(&self.state().view, claim, move_id)?;
        let uploaded = Rc::new(Cell::new(0));
        let upload = async {
            let depot = self.depots.any.as_deref().ok_or(NO_STORE)?;
            let writer = FolderWriter::compare(depot, (self.volume_store()?, folder), holding);
            let mut writer = writer.await.map_err(|error| error.to_string())?;
            writer.uploaded = uploaded.clone();
            if let Comparison::Behind(later) = &writer.comparison {
                return Err(Comparison::question(later));
            }
            match self.back_up(&mut writer, &object).await {
                Ok(()) => Ok(()),
                Err(Failure::Store(error)) => Err(error),
                Err(error) => {
                    tracing::warn!(volume = name, %error, "a volume moves whole, without a backup");
                    self.upload_packed(folder, &object, &uploaded).await
                }
            }
        };
        tokio::select! {
            biased;
            sent = upload => sent.map(|()| uploaded.get()),
            never = self.report_stalls(name, claim, store, &uploaded) => match never {},
        }
    }

    /// Makes the last backup of a folder that nothing writes to, and lets the move's object name it.
    async fn back_up(&self, writer: &mut FolderWriter<'_>, object: &str) -> Result<(), Failure> {
        let engine = &*self.depots.engine;
        if engine.format() != Packed::FORMAT && !readers::all_read_repositories(&self.state().view)
        {
            return Err(Failure::Refused(
                "a node may be of release 617c2f7c".to_owned(),
            ));
        }
        let time = self.deps.clock.wall_time();
        let version = writer.capture(engine).await?.finish().await?;
        let backup = writer
            .commit(version, time, Occasion::Departure, false)
            .await?;
        let depot = self
            .own_depot()
            .map_err(|why| Failure::Refused(why.to_owned()))?;
        depot.point_move_to(object, backup).await
    }

    async fn upload_packed(
        &self,
        folder: &str,
        object: &str,
        uploaded: &Rc<Cell<u64>>,
    ) -> Result<(), String> {
        let (pieces, progress) = (self.volume_store()?.pack_folder(folder), uploaded.clone());
        let pieces =
            pieces.inspect_ok(move |piece| progress.update(|sum| sum + piece.len() as u64));
        let sent = self.objects()?.upload(object, Box::pin(pieces)).await;
        sent.map(drop).map_err(|error| error.to_string())
    }

    /// Uploads a handed-over folder once more, whole, if its new node has found the backup damaged.
    pub(super) fn resend_if_asked(&self, claim: &ObjectMeta) {
        let Some(move_id) = parse_move_id(claim, RESEND) else {
            return;
        };
        let is_its_copy = |folder: &String| {
            self.catalog.get(folder).is_some_and(|record| {
                record.role == FolderRole::HandedOver { move_id }
                    && claim.uid.as_ref() == Some(&record.claim_uid)
                    && self.deps.runtime.has_folder(folder)
            })
        };
        let Some(folder) = self.catalog.names().into_iter().find(is_its_copy) else {
            return;
        };
        let (this, claim) = (self.clone(), claim.clone());
        self.spawn_once(format!("resend {folder}"), async move {
            let resend = async {
                let object = saved_data_name(&this.state().view, &claim, move_id)?;
                this.upload_packed(&folder, &object, &Rc::default()).await?;
                this.ask_to_resend(&claim, None).await
            };
            if let Err(error) = resend.await {
                let message = format!("Cannot upload folder {folder} again: {error}");
                this.warn_on_claim(&claim, "VolumeNotSaved", &message);
            }
            sleep(RETRY_DELAY).await;
        });
    }

    async fn ask_to_resend(&self, claim: &ObjectMeta, move_id: Option<u64>) -> Result<(), String> {
        let annotations = json!({RESEND: move_id.map(|id| id.to_string())});
        let patch = json!({"metadata": {"uid": claim.uid, "annotations": annotations}});
        let request = WRITER.patch::<PersistentVolumeClaim>(&key_of(claim), patch);
        self.deps.submit(request).await.map(drop)
    }

    /// Reports an upload that has stalled. A store that drops packets gives no error before the machine is gone.
    async fn report_stalls(
        &self,
        name: &str,
        claim: &ObjectMeta,
        store: &str,
        uploaded: &Cell<u64>,
    ) -> Infallible {
        let (mut seen, mut progress_at) = (0, Instant::now());
        loop {
            sleep(POLL_INTERVAL).await;
            if seen != uploaded.get() {
                (seen, progress_at) = (uploaded.get(), Instant::now());
            } else if progress_at.elapsed() >= STALL_TIME {
                let message = format!(
                    "Volume {name} is not saved yet: {store} has taken no data for {} s. The node keeps trying",
                    STALL_TIME.as_secs()
                );
                self.warn_on_claim(claim, "VolumeNotSaved", &message);
            }
        }
    }

    /// Records in the cluster's state that the volume is saved, and then writes `message` as an Event. Returns once this
    /// node's state shows that, or that the move was cancelled.
    async fn record_saved(&self, name: &str, move_id: u64, claim: &ObjectMeta, message: &str) {
        let mut is_recorded = false;
        while let Some((_, volume)) = self.volume_to_save(name, move_id) {
            // The write is repeated even after a success, because a recovery may undo it.
            match self
                .deps
                .submit(local_path::mark_saved_request(&volume, move_id))
                .await
            {
                Ok(true) if !is_recorded => {
                    is_recorded = true;
                    tracing::info!(volume = name, "{message}");
                    self.deps.write_event(
                        "PersistentVolumeClaim",
                        claim,
                        Level::Normal,
                        "VolumeSaved",
                        message,
                    );
                }
                Ok(_) => {}
                Err(error) => self.warn_once(
                    name,
                    &format!("cannot tell the leader that the volume is saved: {error}"),
                ),
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Downloads a claim's data. Retries until that succeeds or the move is cancelled.
    async fn download_until_done(&self, key: &ObjectKey, move_id: u64) {
        let mut failures = 0;
        while let Some(claim) = self.claim_to_restore(key, move_id) {
            let Err(error) = self.download(&claim, move_id).await else {
                sleep(POLL_INTERVAL).await;
                continue;
            };
            let message = format!("Cannot fetch its saved volume: {error}");
            self.warn_on_claim(&claim.metadata, "VolumeNotFetched", &message);
            failures += 1;
            if failures == DOWNLOAD_FAILURES_MAX {
                failures = 0;
                // This node may lack disk space or an object store. Another node may have both.
                let deselected = self
                    .deps
                    .submit(local_path::deselect_node_request(&claim))
                    .await;
                if let Err(error) = deselected {
                    tracing::warn!(%key, error, "cannot ask for another node for a volume");
                }
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Returns the claim, if this node must still create the claim's volume for this move.
    fn claim_to_restore(&self, key: &ObjectKey, move_id: u64) -> Option<Rc<PersistentVolumeClaim>> {
        let state = self.state();
        let claim = state.claims.get(&claim_key(key))?;
        let volume = volume_key(&local_path::volume_name(&claim.metadata));
        let is_wanted = should_provision(claim, &self.deps.node)
            && Phase::of(claim, None) == Phase::Arriving(move_id)
            && state.view.get(&volume).is_none();
        is_wanted.then(|| claim.clone())
    }

    /// Downloads a claim's data into a new folder, and creates the PersistentVolume for that folder.
    async fn download(&self, claim: &PersistentVolumeClaim, move_id: u64) -> Result<(), String> {
        let folder = next_folder(&claim.metadata);
        let class = self.state().class_of(claim).await?;
        let size = local_path::size_limit_for_claim(claim, &class);
        // An existing folder is complete, and keeps its record. Only the PersistentVolume is missing.
        if !self.volume_store()?.has_folder(&folder) {
            let start_time = Instant::now();
            let object = saved_data_name(&self.state().view, &claim.metadata, move_id)?;
            let copy = self.deps.entropy.clone().next_u64();
            let (depot, is_damaged) = (self.own_depot()?.clone(), Rc::new(Cell::new(false)));
            let (seen, record) = (
                is_damaged.clone(),
                new_record(claim, FolderRole::Arrived { copy }),
            );
            let content =
                stream::once(async move { depot.fetch_move(&object).await.map(|it| it.content) })
                    .try_flatten()
                    .inspect_err(move |error: &Failure| {
                        seen.set(matches!(error, Failure::Damaged(_)));
                    });
            let fetched = self.fetch(Box::pin(content), &folder, record, size).await;
            if is_damaged.get() && parse_move_id(&claim.metadata, RESEND) != Some(move_id) {
                self.ask_to_resend(&claim.metadata, Some(move_id)).await?;
            }
            fetched?;
            let seconds = start_time.elapsed().as_secs_f64();
            tracing::info!(folder, seconds, "fetched a volume");
        }
        let path = self.make_folder(&folder, size).await?;
        let (node, extra) = (&self.deps.node, Some((AWAITS_SNAPSHOT, "true")));
        let request =
            local_path::create_annotated_volume_request(claim, &class, node, &path, extra);
        self.deps.submit(request).await.map(drop)
    }
}

/// The name under which the object store holds a claim's data during a move.
fn saved_data_name(view: &View, claim: &ObjectMeta, move_id: u64) -> Result<String, String> {
    let folder =
        saved_volumes_folder(view).ok_or("the cluster has no namespace kube-system yet")?;
    let uid = claim.uid.as_deref().unwrap_or_default();
    Ok(saved_object_name(&folder, uid, move_id))
}
