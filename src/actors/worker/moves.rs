//! [`Moves`] copies volumes between this node's disk and the object store: out before this machine is taken away, in when a
//! volume comes to this node.
//!
//! `control/volumes/follow.rs` decides what moves. `folders.rs` sees that in the state and calls this. Each copy is a task of its
//! own, because it can take minutes. It is tried again until it succeeds or is not needed any more.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use k8s_openapi::api::storage::v1::StorageClass;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use memchr::memmem;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep};

use super::volume_support::{Dependencies, folder_of};
use crate::control::Level;
use crate::control::volumes::local_path::{
    self, is_leaving, is_ordered_here, saved_object, saved_volumes,
};
use crate::env::objects::Objects;
use crate::env::volumes::VolumeStore;
use crate::resource::ObjectKey;
use crate::resource::cache::pods::{is_terminated, node_name};
use crate::resource::cache::storage::{
    FORMER_NODE, RESTORE, SAVED, annotation, claims_of, class_name, folder_node, follows, mark,
};
use crate::store::View;

/// Pause before what failed is tried again.
const AGAIN: Duration = Duration::from_secs(2);
/// After so many failures another node is asked for.
const FAILURES_MAX: u32 = 10;
/// Pause between two looks at what must happen first.
const LOOK: Duration = Duration::from_millis(100);

/// Starts moves, each once.
#[derive(Clone)]
pub(super) struct Moves {
    around: Dependencies,
    /// The moves that are under way.
    busy: Rc<RefCell<BTreeSet<String>>>,
}

/// An object as a node's own copy of the state has it; `None` if it is absent or unreadable.
fn read<T: DeserializeOwned>(view: &View, key: &str) -> Option<T> {
    serde_json::from_slice(&view.get(key)?.value).ok()
}

/// A volume, with the version that a write to it may name.
fn read_volume(view: &View, name: &str) -> Option<PersistentVolume> {
    let key = format!("persistentvolumes//{name}");
    let mut volume: PersistentVolume = read(view, &key)?;
    volume.metadata.resource_version = Some(view.get(&key)?.mod_revision.to_string());
    Some(volume)
}

/// Whether this node has a volume that follows its pods and was not saved yet: then its machine is still needed.
pub fn has_unsaved(view: &View, node: &str) -> bool {
    let named = memmem::Finder::new(node.as_bytes());
    let volumes = view.range("persistentvolumes/");
    let mut here = volumes.filter(|(_, record)| named.find(&record.value).is_some());
    here.any(|(_, record)| {
        let Ok(volume) = serde_json::from_slice::<PersistentVolume>(&record.value) else {
            return false;
        };
        let open = annotation(&volume.metadata, SAVED).is_none();
        open && folder_node(&volume) == Some(node) && does_follow(view, &volume) == Some(true)
    })
}

fn does_follow(view: &View, volume: &PersistentVolume) -> Option<bool> {
    let owner = volume.spec.as_ref()?.claim_ref.as_ref()?;
    let (namespace, name) = (owner.namespace.as_deref()?, owner.name.as_deref()?);
    let key = format!("persistentvolumeclaims/{namespace}/{name}");
    let claim: PersistentVolumeClaim = read(view, &key)?;
    let class = class_name(&claim).unwrap_or_default();
    let class: Option<StorageClass> =
        read(view, &format!("storageclasses.storage.k8s.io//{class}"));
    Some(follows(&claim, class.as_ref(), volume))
}

impl Moves {
    pub(super) fn new(around: Dependencies) -> Self {
        Self {
            around,
            busy: Rc::default(),
        }
    }

    /// Runs a task, unless one of the same name runs already.
    fn begin(&self, name: String, work: impl Future<Output = ()> + 'static) {
        if !self.busy.borrow_mut().insert(name.clone()) {
            return;
        }
        let busy = self.busy.clone();
        tokio::task::spawn_local(async move {
            work.await;
            busy.borrow_mut().remove(&name);
        });
    }

    /// Does what a volume's move asks of this node.
    pub(super) fn look(&self, volume: &PersistentVolume) {
        let name = volume.metadata.name.clone().unwrap_or_default();
        if let Some(mark) = is_leaving(volume, &self.around.node) {
            let moves = self.clone();
            let job = format!("save {name} {mark}");
            self.begin(job, async move { moves.save(&name, mark).await });
        } else if annotation(&volume.metadata, FORMER_NODE) == Some(self.around.node.as_str()) {
            let (moves, volume) = (self.clone(), volume.clone());
            let job = format!("clean {name}");
            self.begin(job, async move { moves.clean(&name, &volume).await });
        }
    }

    /// Makes the volume of a claim that was ordered here from what another node has saved.
    pub(super) fn fetch(&self, claim: &ObjectMeta, mark: u64) {
        let text = |text: &Option<String>| text.clone().unwrap_or_default();
        let key = ObjectKey::new(text(&claim.namespace), text(&claim.name));
        let moves = self.clone();
        let job = format!("fetch {key} {mark}");
        self.begin(job, async move { moves.fetch_until_done(&key, mark).await });
    }

    fn stores(&self) -> Result<(&dyn Objects, &VolumeStore), String> {
        let objects = self.around.objects.as_deref();
        let objects = objects.ok_or("this node has no object store; start it with --snapshots")?;
        let volumes = self.around.runtime.volume_store();
        Ok((
            objects,
            volumes.ok_or("its container runtime keeps no volumes")?,
        ))
    }

    /// Saves a volume as long as that is wanted.
    async fn save(&self, name: &str, mark: u64) {
        let mut told = String::new();
        while let Some((view, volume)) = self.leaving(name, mark).await {
            let Some(claim) = claim_of(&volume) else {
                return;
            };
            if !self.is_free(&view, &claim).await {
                continue;
            }
            let began = Instant::now();
            match self.send(&view, &volume, &claim, mark).await {
                Ok(bytes) => {
                    // A pod that was deleted by force may have started a container meanwhile.
                    let Some((view, _)) = self.leaving(name, mark).await else {
                        return;
                    };
                    if !self.is_free(&view, &claim).await {
                        continue;
                    }
                    let seconds = began.elapsed().as_secs_f64();
                    tracing::info!(volume = name, bytes, seconds, "saved a volume");
                    let megabytes = bytes / 1_000_000;
                    let message = format!(
                        "Saved volume {name} to the object store: {megabytes} MB, packed, in {seconds:.1} s"
                    );
                    if self.note_saved(name, mark).await {
                        self.tell(&claim, Level::Normal, "VolumeSaved", &message);
                    }
                    return;
                }
                Err(error) => {
                    tracing::warn!(volume = name, error, "cannot save a volume");
                    if told != error {
                        let message =
                            format!("Cannot save volume {name}, so it stays here: {error}");
                        self.tell(&claim, Level::Warning, "VolumeNotSaved", &message);
                        told = error;
                    }
                    sleep(AGAIN).await;
                }
            }
        }
    }

    /// The volume, if this node still shall save it for this move.
    async fn leaving(&self, name: &str, mark: u64) -> Option<(View, PersistentVolume)> {
        let view = self.around.view().await?;
        let volume = read_volume(&view, name)?;
        (is_leaving(&volume, &self.around.node) == Some(mark)).then_some((view, volume))
    }

    /// Whether no pod uses the claim any more. Otherwise waits a moment.
    async fn is_free(&self, view: &View, claim: &ObjectMeta) -> bool {
        let pause = match self.is_used(view, claim).await {
            Ok(false) => return true,
            Ok(true) => LOOK,
            Err(error) => {
                tracing::warn!(
                    claim = claim.name,
                    error,
                    "cannot see whether a pod uses a volume"
                );
                AGAIN
            }
        };
        sleep(pause).await;
        false
    }

    /// Whether a pod of this node uses the claim, or may do so. The view already has the order to save the volume, so no
    /// further pod can begin to use it.
    async fn is_used(&self, view: &View, claim: &ObjectMeta) -> Result<bool, String> {
        let own = Some(self.around.node.as_str());
        let name = claim.name.as_deref().unwrap_or_default();
        let folder = format!("pods/{}/", claim.namespace.as_deref().unwrap_or_default());
        let mut pods = view.range(&folder);
        let users = pods.any(|(_, record)| {
            let named = memmem::find(&record.value, name.as_bytes()).is_some();
            let pod = named.then(|| serde_json::from_slice::<Pod>(&record.value));
            pod.and_then(Result::ok).is_some_and(|pod| {
                node_name(&pod) == own
                    && !is_terminated(&pod)
                    && claims_of(&pod).any(|used| used.claim == name)
            })
        });
        if users {
            return Ok(true);
        }
        // A pod that was deleted by force has containers for a moment longer, and may start one again. Nobody knows any more
        // what it uses.
        let inventory = self.around.runtime.list().await;
        let inventory = inventory.map_err(|error| error.to_string())?;
        let containers = inventory.containers.iter();
        Ok(containers.map(|container| &container.pod).any(|pod| {
            let known = read::<Pod>(view, &format!("pods/{}/{}", pod.namespace, pod.name));
            known.and_then(|known| known.metadata.uid).as_deref() != Some(&*pod.uid)
        }))
    }

    async fn send(
        &self,
        view: &View,
        volume: &PersistentVolume,
        claim: &ObjectMeta,
        mark: u64,
    ) -> Result<u64, String> {
        let (objects, volumes) = self.stores()?;
        let folder = folder_of(volume).ok_or("it has no folder")?;
        let object = object_of(view, claim, mark)?;
        let sent = objects.upload(&object, volumes.pack_folder(folder));
        sent.await.map_err(|error| error.to_string())
    }

    /// Tells the leader that the volume is saved. Returns whether that was still wanted.
    async fn note_saved(&self, name: &str, mark: u64) -> bool {
        while let Some((_, volume)) = self.leaving(name, mark).await {
            match self.around.submit(local_path::saved(&volume, mark)).await {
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
            sleep(LOOK).await;
        }
        false
    }

    /// Removes the outdated copies of a volume that has followed its pods from this node.
    async fn clean(&self, name: &str, volume: &PersistentVolume) {
        let runtime = &self.around.runtime;
        let Some(store) = runtime.volume_store() else {
            return;
        };
        // The folders of later moves have greater marks, those of earlier moves smaller ones, and the first has none.
        let own = mark(&volume.metadata, RESTORE);
        let mark_of = |folder: &str| {
            let end = folder.rsplit('_').next()?;
            end.split('~').next()?.parse::<u64>().ok()
        };
        for folder in store.folders_of(name).await {
            if mark_of(&folder) >= own {
                continue;
            }
            match runtime.remove_folder(&folder).await {
                Ok(()) => tracing::info!(folder, "removed the copy of a volume that is elsewhere"),
                Err(error) => tracing::warn!(folder, %error, "cannot remove the copy of a volume"),
            }
        }
    }

    /// Fetches a claim's data as long as that is wanted.
    async fn fetch_until_done(&self, key: &ObjectKey, mark: u64) {
        let (mut told, mut failures) = (String::new(), 0);
        while let Some((view, claim)) = self.ordered(key, mark).await {
            let name = local_path::volume_name(&claim.metadata);
            // The former volume is about to go, or the new one is about to be bound.
            let waits = read_volume(&view, &name).is_some();
            let made = if waits {
                Ok(())
            } else {
                self.receive(&view, &claim, mark).await
            };
            let Err(error) = made else {
                sleep(LOOK).await;
                continue;
            };
            tracing::warn!(%key, error, "cannot fetch a volume");
            if told != error {
                let message = format!("Cannot fetch its saved volume: {error}");
                self.tell(
                    &claim.metadata,
                    Level::Warning,
                    "VolumeNotFetched",
                    &message,
                );
                told = error;
            }
            failures += 1;
            if failures == FAILURES_MAX {
                failures = 0;
                // This node may lack the room, or the object store. Another one may have both.
                let given_back = self.around.submit(local_path::give_back(&claim)).await;
                if let Err(error) = given_back {
                    tracing::warn!(%key, error, "cannot ask for another node for a volume");
                }
            }
            sleep(AGAIN).await;
        }
    }

    /// The claim, if this node still shall make its volume from what was saved in this move.
    async fn ordered(&self, key: &ObjectKey, wanted: u64) -> Option<(View, PersistentVolumeClaim)> {
        let view = self.around.view().await?;
        let path = format!("persistentvolumeclaims/{}/{}", key.namespace, key.name);
        let mut claim: PersistentVolumeClaim = read(&view, &path)?;
        claim.metadata.resource_version = Some(view.get(&path)?.mod_revision.to_string());
        let is_wanted = is_ordered_here(&claim, &self.around.node)
            && mark(&claim.metadata, RESTORE) == Some(wanted);
        is_wanted.then_some((view, claim))
    }

    async fn receive(
        &self,
        view: &View,
        claim: &PersistentVolumeClaim,
        mark: u64,
    ) -> Result<(), String> {
        let (objects, volumes) = self.stores()?;
        let meta = &claim.metadata;
        let volume = local_path::volume_name(meta);
        let folder = local_path::folder_name(&volume, meta);
        let class = self
            .around
            .class(class_name(claim).unwrap_or_default())
            .await?;
        let size = local_path::claimed_size(claim, &class);
        let path = if volumes.has_folder(&folder) {
            // It is complete; only its object is missing.
            volumes.make_folder(&folder, size).await
        } else {
            let began = Instant::now();
            let object = object_of(view, meta, mark)?;
            let found = objects.download(&object).await;
            let found = found.map_err(|error| error.to_string())?;
            let pieces = found.ok_or_else(|| format!("{} has no {object}", objects.url()))?;
            let path = volumes.unpack_folder(&folder, size, pieces).await;
            tracing::info!(
                volume,
                seconds = began.elapsed().as_secs_f64(),
                "fetched a volume"
            );
            path
        };
        let path = path.map_err(|error| error.to_string())?;
        let made = local_path::volume(claim, &class, &self.around.node, &path);
        self.around.submit(made).await.map(drop)
    }

    fn tell(&self, claim: &ObjectMeta, level: Level, reason: &str, message: &str) {
        self.around
            .tell("PersistentVolumeClaim", claim, level, reason, message);
    }
}

/// The object that holds a claim's data during a move.
fn object_of(view: &View, claim: &ObjectMeta, mark: u64) -> Result<String, String> {
    let folder = saved_volumes(view).ok_or("the cluster has no namespace kube-system yet")?;
    let uid = claim.uid.as_deref().unwrap_or_default();
    Ok(saved_object(&folder, uid, mark))
}

/// The claim that a volume belongs to.
fn claim_of(volume: &PersistentVolume) -> Option<ObjectMeta> {
    let owner = volume.spec.as_ref()?.claim_ref.as_ref()?;
    Some(ObjectMeta {
        namespace: owner.namespace.clone(),
        name: owner.name.clone(),
        uid: owner.uid.clone(),
        ..ObjectMeta::default()
    })
}
