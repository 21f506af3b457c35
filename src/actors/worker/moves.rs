//! [`Moves`] copies volumes between this node's disk and the object store. It uploads a volume before this machine is
//! terminated, and downloads a volume that moves to this node.
//!
//! `control/volumes/follow.rs` decides which volumes move. `folders.rs` reads that decision from the cluster's state
//! and calls this module. Each copy is a separate task, because a copy can take minutes. A copy is retried until it
//! succeeds or the move is cancelled. A move's id is the time at which the move was requested.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use k8s_openapi::api::storage::v1::StorageClass;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kagero_control::Level;
use kagero_control::volumes::local_path::{
    self, pending_move_id, saved_object_name, saved_volumes_folder, should_provision,
};
use kagero_env::objects::Objects;
use kagero_env::volumes::VolumeStore;
use kagero_resource::ObjectKey;
use kagero_resource::cache::pods::{is_terminated, node_name};
use kagero_resource::cache::storage::{
    FORMER_NODE, RESTORE, SAVED, annotation, claims_of, class_name, folder_node, follows_pods,
    parse_move_id,
};
use kagero_store::View;
use memchr::memmem;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep};

use super::volume_support::{DecodeLimiter, Dependencies, folder_of};

/// The delay before a failed operation is retried.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// After this many failed downloads, this node removes itself as the claim's selected node, so that another node is
/// chosen for the volume.
const DOWNLOAD_FAILURES_MAX: u32 = 10;
/// How often a move checks whether its next step can begin.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Searching a text in an object is about this many times faster than decoding the object.
const SEARCH_SPEEDUP: usize = 64;

/// Starts the tasks that move volumes, and ensures that the same task does not run twice at the same time.
#[derive(Clone)]
pub(super) struct Moves {
    deps: Dependencies,
    /// The names of the running tasks.
    running_tasks: Rc<RefCell<BTreeSet<String>>>,
    /// Clients can start any number of moves, and each move reads its objects again and again.
    limiter: DecodeLimiter,
}

/// Reads an object from this node's copy of the state; `None` if it is absent or unreadable.
fn read_object<T: DeserializeOwned>(view: &View, key: &str) -> Option<T> {
    serde_json::from_slice(&view.get(key)?.value).ok()
}

/// The size of a stored object; 0 if it is absent.
fn stored_bytes(view: &View, key: &str) -> usize {
    view.get(key).map_or(0, |record| record.value.len())
}

/// Reads a volume, with its `resourceVersion` set for a conditional write.
fn read_volume(view: &View, name: &str) -> Option<PersistentVolume> {
    let key = format!("persistentvolumes//{name}");
    let mut volume: PersistentVolume = read_object(view, &key)?;
    volume.metadata.resource_version = Some(view.get(&key)?.mod_revision.to_string());
    Some(volume)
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
        let is_unsaved = annotation(&volume.metadata, SAVED).is_none();
        is_unsaved
            && folder_node(&volume) == Some(node)
            && must_move_with_pods(view, &volume) == Some(true)
    })
}

/// Whether the volume must move to another node together with its pods. `None` if the volume has no claim.
fn must_move_with_pods(view: &View, volume: &PersistentVolume) -> Option<bool> {
    let claim_ref = volume.spec.as_ref()?.claim_ref.as_ref()?;
    let (namespace, name) = (claim_ref.namespace.as_deref()?, claim_ref.name.as_deref()?);
    let key = format!("persistentvolumeclaims/{namespace}/{name}");
    let claim: PersistentVolumeClaim = read_object(view, &key)?;
    let class = class_name(&claim).unwrap_or_default();
    let class: Option<StorageClass> =
        read_object(view, &format!("storageclasses.storage.k8s.io//{class}"));
    Some(follows_pods(&claim, class.as_ref(), volume))
}

impl Moves {
    pub(super) fn new(deps: Dependencies) -> Self {
        Self {
            deps,
            running_tasks: Rc::default(),
            limiter: DecodeLimiter::default(),
        }
    }

    /// Waits until the object with this key may be decoded, and returns the state at that time.
    async fn view_for_decoding(&self, key: &str) -> Option<View> {
        let bytes = stored_bytes(&self.deps.view().await?, key);
        self.limiter.wait(bytes).await;
        self.deps.view().await
    }

    /// Spawns a task, unless a task with the same name is already running.
    fn spawn_once(&self, name: String, work: impl Future<Output = ()> + 'static) {
        if !self.running_tasks.borrow_mut().insert(name.clone()) {
            return;
        }
        let running_tasks = self.running_tasks.clone();
        kagero_env::task::spawn(async move {
            work.await;
            running_tasks.borrow_mut().remove(&name);
        });
    }

    /// Uploads the volume if it is leaving this node. Removes the old local copies if the volume has already left.
    pub(super) fn reconcile(&self, volume: &PersistentVolume) {
        let name = volume.metadata.name.clone().unwrap_or_default();
        if let Some(move_id) = pending_move_id(volume, &self.deps.node) {
            let moves = self.clone();
            let task_name = format!("save {name} {move_id}");
            self.spawn_once(task_name, async move { moves.save(&name, move_id).await });
        } else if annotation(&volume.metadata, FORMER_NODE) == Some(self.deps.node.as_str()) {
            let (moves, volume) = (self.clone(), volume.clone());
            let task_name = format!("clean {name}");
            self.spawn_once(task_name, async move {
                moves.remove_stale_copies(&name, &volume).await;
            });
        }
    }

    /// Starts to download the data that another node has saved for a claim, in order to create the claim's volume here.
    pub(super) fn start_download(&self, claim: &ObjectMeta, move_id: u64) {
        let or_empty = |text: &Option<String>| text.clone().unwrap_or_default();
        let key = ObjectKey::new(or_empty(&claim.namespace), or_empty(&claim.name));
        let moves = self.clone();
        let task_name = format!("fetch {key} {move_id}");
        self.spawn_once(task_name, async move {
            moves.download_until_done(&key, move_id).await;
        });
    }

    /// Returns the object store and the local volume store. A move needs both.
    fn stores(&self) -> Result<(&dyn Objects, &VolumeStore), String> {
        let objects = self.deps.objects.as_deref();
        let objects = objects.ok_or("this node has no object store; start it with --snapshots")?;
        let volumes = self.deps.runtime.volume_store();
        Ok((
            objects,
            volumes.ok_or("its container runtime keeps no volumes")?,
        ))
    }

    /// Uploads a volume. Retries until that succeeds or the move is cancelled.
    async fn save(&self, name: &str, move_id: u64) {
        let mut last_error = String::new();
        while let Some((view, volume)) = self.volume_to_save(name, move_id).await {
            let Some(claim) = claim_of(&volume) else {
                return;
            };
            if !self.is_unused_or_sleep(&view, &claim).await {
                continue;
            }
            let start_time = Instant::now();
            match self.upload(&view, &volume, &claim, move_id).await {
                Ok(bytes) => {
                    // Check again: a force-deleted pod may have started a container during the upload.
                    let Some((view, _)) = self.volume_to_save(name, move_id).await else {
                        return;
                    };
                    if !self.is_unused_or_sleep(&view, &claim).await {
                        continue;
                    }
                    let seconds = start_time.elapsed().as_secs_f64();
                    tracing::info!(volume = name, bytes, seconds, "saved a volume");
                    let megabytes = bytes / 1_000_000;
                    let message = format!(
                        "Saved volume {name} to the object store: {megabytes} MB, packed, in {seconds:.1} s"
                    );
                    if self.record_saved(name, move_id).await {
                        self.write_event(&claim, Level::Normal, "VolumeSaved", &message);
                    }
                    return;
                }
                Err(error) => {
                    tracing::warn!(volume = name, error, "cannot save a volume");
                    if last_error != error {
                        let message =
                            format!("Cannot save volume {name}, so it stays here: {error}");
                        self.write_event(&claim, Level::Warning, "VolumeNotSaved", &message);
                        last_error = error;
                    }
                    sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    /// Returns the current state and the volume, if this node must still save the volume for this move.
    async fn volume_to_save(&self, name: &str, move_id: u64) -> Option<(View, PersistentVolume)> {
        let key = format!("persistentvolumes//{name}");
        let view = self.view_for_decoding(&key).await?;
        let volume = read_volume(&view, name)?;
        (pending_move_id(&volume, &self.deps.node) == Some(move_id)).then_some((view, volume))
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
        for (_, record) in view.range(&prefix) {
            self.limiter.wait(record.value.len() / SEARCH_SPEEDUP).await;
            if memmem::find(&record.value, name.as_bytes()).is_none() {
                continue;
            }
            self.limiter.wait(record.value.len()).await;
            let is_used_by_pod = serde_json::from_slice::<Pod>(&record.value).is_ok_and(|pod| {
                node_name(&pod) == this_node
                    && !is_terminated(&pod)
                    && claims_of(&pod).any(|used| used.claim == name)
            });
            if is_used_by_pod {
                return Ok(true);
            }
        }
        // The containers of a force-deleted pod keep running for a moment, and may even restart. Its Pod object is
        // gone, so its volumes are unknown. Assume that such a pod uses this volume.
        let inventory = self.deps.runtime.list().await;
        let inventory = inventory.map_err(|error| error.to_string())?;
        for pod in inventory.containers.iter().map(|container| &container.pod) {
            let key = format!("pods/{}/{}", pod.namespace, pod.name);
            self.limiter.wait(stored_bytes(view, &key)).await;
            let stored_uid = read_object::<Pod>(view, &key).and_then(|stored| stored.metadata.uid);
            if stored_uid.as_deref() != Some(&*pod.uid) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Packs the volume's folder and uploads it. Returns the number of bytes sent.
    async fn upload(
        &self,
        view: &View,
        volume: &PersistentVolume,
        claim: &ObjectMeta,
        move_id: u64,
    ) -> Result<u64, String> {
        let (objects, volumes) = self.stores()?;
        let folder = folder_of(volume).ok_or("the volume has no folder")?;
        let object = saved_data_name(view, claim, move_id)?;
        let sent = objects.upload(&object, volumes.pack_folder(folder));
        sent.await.map_err(|error| error.to_string())
    }

    /// Records in the cluster's state that the volume is saved. Returns false if the move was cancelled in the
    /// meantime.
    async fn record_saved(&self, name: &str, move_id: u64) -> bool {
        while let Some((_, volume)) = self.volume_to_save(name, move_id).await {
            match self
                .deps
                .submit(local_path::mark_saved_request(&volume, move_id))
                .await
            {
                Ok(true) => return true,
                Ok(false) => {}
                Err(error) => {
                    tracing::warn!(
                        volume = name,
                        error,
                        "cannot tell the leader that a volume is saved"
                    );
                }
            }
            sleep(POLL_INTERVAL).await;
        }
        false
    }

    /// Removes this node's outdated copies of a volume that has moved to another node.
    async fn remove_stale_copies(&self, name: &str, volume: &PersistentVolume) {
        let runtime = &self.deps.runtime;
        let Some(store) = runtime.volume_store() else {
            return;
        };
        // A folder's name ends with the id of the move that created the folder. Later moves have larger ids. The
        // original folder has no id (`None`), which compares as smaller than every id.
        let current_move_id = parse_move_id(&volume.metadata, RESTORE);
        let move_id_of = |folder: &str| {
            let end = folder.rsplit('_').next()?;
            end.split('~').next()?.parse::<u64>().ok()
        };
        for folder in store.folders_of(name).await {
            if move_id_of(&folder) >= current_move_id {
                continue;
            }
            match runtime.remove_folder(&folder).await {
                Ok(()) => tracing::info!(folder, "removed the copy of a volume that is elsewhere"),
                Err(error) => tracing::warn!(folder, %error, "cannot remove the copy of a volume"),
            }
        }
    }

    /// Downloads a claim's data. Retries until that succeeds or the move is cancelled.
    async fn download_until_done(&self, key: &ObjectKey, move_id: u64) {
        let (mut last_error, mut failures) = (String::new(), 0);
        while let Some((view, claim)) = self.claim_to_restore(key, move_id).await {
            let name = local_path::volume_name(&claim.metadata);
            // If a PersistentVolume with this name exists, wait. It is either the old volume, which will soon be
            // deleted, or the new volume, which will soon be bound.
            let has_volume = view.get(&format!("persistentvolumes//{name}")).is_some();
            let result = if has_volume {
                Ok(())
            } else {
                self.download(&view, &claim, move_id).await
            };
            let Err(error) = result else {
                sleep(POLL_INTERVAL).await;
                continue;
            };
            tracing::warn!(%key, error, "cannot fetch a volume");
            if last_error != error {
                let message = format!("Cannot fetch its saved volume: {error}");
                self.write_event(
                    &claim.metadata,
                    Level::Warning,
                    "VolumeNotFetched",
                    &message,
                );
                last_error = error;
            }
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

    /// Returns the current state and the claim, if this node must still restore the claim's volume for this move.
    async fn claim_to_restore(
        &self,
        key: &ObjectKey,
        expected_move_id: u64,
    ) -> Option<(View, PersistentVolumeClaim)> {
        let store_key = format!("persistentvolumeclaims/{}/{}", key.namespace, key.name);
        let view = self.view_for_decoding(&store_key).await?;
        let mut claim: PersistentVolumeClaim = read_object(&view, &store_key)?;
        claim.metadata.resource_version = Some(view.get(&store_key)?.mod_revision.to_string());
        let is_wanted = should_provision(&claim, &self.deps.node)
            && parse_move_id(&claim.metadata, RESTORE) == Some(expected_move_id);
        is_wanted.then_some((view, claim))
    }

    /// Downloads a claim's data into a new folder, and creates the PersistentVolume for that folder.
    async fn download(
        &self,
        view: &View,
        claim: &PersistentVolumeClaim,
        move_id: u64,
    ) -> Result<(), String> {
        let (objects, volumes) = self.stores()?;
        let meta = &claim.metadata;
        let volume = local_path::volume_name(meta);
        let folder = local_path::folder_name(&volume, meta);
        let class = self
            .deps
            .storage_class(class_name(claim).unwrap_or_default())
            .await?;
        let size = local_path::size_limit_for_claim(claim, &class);
        let path = if volumes.has_folder(&folder) {
            // The folder is complete. Only the PersistentVolume is missing.
            volumes.make_folder(&folder, size).await
        } else {
            let start_time = Instant::now();
            let object = saved_data_name(view, meta, move_id)?;
            let download = objects.download(&object).await;
            let download = download.map_err(|error| error.to_string())?;
            let pieces = download.ok_or_else(|| format!("{} has no {object}", objects.url()))?;
            let path = volumes.unpack_folder(&folder, size, pieces).await;
            tracing::info!(
                volume,
                seconds = start_time.elapsed().as_secs_f64(),
                "fetched a volume"
            );
            path
        };
        let path = path.map_err(|error| error.to_string())?;
        let request = local_path::create_volume_request(claim, &class, &self.deps.node, &path);
        self.deps.submit(request).await.map(drop)
    }

    fn write_event(&self, claim: &ObjectMeta, level: Level, reason: &str, message: &str) {
        self.deps
            .write_event("PersistentVolumeClaim", claim, level, reason, message);
    }
}

/// The name under which the object store holds a claim's data during a move.
fn saved_data_name(view: &View, claim: &ObjectMeta, move_id: u64) -> Result<String, String> {
    let folder =
        saved_volumes_folder(view).ok_or("the cluster has no namespace kube-system yet")?;
    let uid = claim.uid.as_deref().unwrap_or_default();
    Ok(saved_object_name(&folder, uid, move_id))
}

/// The claim that a volume belongs to.
fn claim_of(volume: &PersistentVolume) -> Option<ObjectMeta> {
    let claim_ref = volume.spec.as_ref()?.claim_ref.as_ref()?;
    Some(ObjectMeta {
        namespace: claim_ref.namespace.clone(),
        name: claim_ref.name.clone(),
        uid: claim_ref.uid.clone(),
        ..ObjectMeta::default()
    })
}
