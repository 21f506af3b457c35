//! [`VolumeBackups`]: a node backs up the volumes on its disk whose claims ask for it, one after the other.
//!
//! A backup holds what a power cut would have left. For that, the pods that write to the volume are frozen while it is
//! packed into a file on the same disk. They run again during the upload.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kagero_agent::{ContainerRecord, ContainerState, PodRef};
use kagero_cluster::replica::{Objects, Replica};
use kagero_control::Level;
use kagero_env::objects::Pieces;
use kagero_env::runtime::{ContainerRuntime, spool};
use kagero_records::backups::INTERVAL;
use kagero_resource::ObjectKey;
use kagero_resource::cache::storage::{
    LEAVING, annotation, claims_of, folder_node, phase, refers_to_claim, volume_name,
};
use kagero_store::View;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use super::schedule::Schedule;
use super::{NO_STORE, Reporter, open_request};
use crate::archive::Archive;
use crate::folders::ensure_current;

/// The longest time for which pods are frozen. Enough to pack some ten GB.
const FREEZE_TIME_MAX: Duration = Duration::from_secs(300);
/// How often the state is checked for frozen pods that must stop.
const ENDING_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How often a volume is packed, if each time a container starts meanwhile.
const PACK_ATTEMPTS_MAX: usize = 3;
/// The pause after a failed backup, unless the interval is shorter. Each failure gives an Event.
const RETRY_DELAY: SignedDuration = SignedDuration::from_mins(10);
/// How often the schedules are compared with the wall clock, while there are any.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The task that backs up this node's volumes.
pub struct VolumeBackups {
    /// Holds the backups; `None` without an object store.
    pub archive: Option<Archive>,
    /// Has the folders, and freezes the containers.
    pub runtime: Rc<dyn ContainerRuntime>,
    /// Whether this node leads. The leader reports the claims whose volume is no node's folder.
    pub is_leading: Rc<dyn Fn() -> bool>,
    /// Writes answers and Events.
    pub reporter: Reporter,
}

/// A bound claim that asks for backups.
#[derive(Clone, Debug, PartialEq)]
struct Target {
    claim: ObjectMeta,
    /// The volume's folder on this node; `None` if no node has made the volume.
    path: Option<String>,
    created: Timestamp,
    is_leaving: bool,
}

/// What this process knows about the backups of a claim.
#[derive(Default)]
struct Progress {
    /// Whether `last` was read from the object store.
    is_listed: bool,
    last: Option<Timestamp>,
    /// The schedule with which the last attempt failed, and when it is tried again. A new schedule is tried at once.
    failure: Option<(Result<Schedule, String>, Timestamp)>,
    /// The last answered request. The state shows the answer only a moment later.
    answered: Option<String>,
}

impl Target {
    fn of(
        claim: &PersistentVolumeClaim,
        volumes: &Objects<PersistentVolume>,
        node: &str,
    ) -> Option<Self> {
        annotation(&claim.metadata, INTERVAL)?;
        let volume = volumes.get(&ObjectKey::new("", volume_name(claim)?))?;
        let spec = volume.spec.as_ref()?;
        let is_bound =
            phase(claim) == "Bound" && refers_to_claim(spec.claim_ref.as_ref()?, &claim.metadata);
        let path = match folder_node(volume) {
            Some(other) if other != node => return None,
            Some(_) => Some(spec.local.as_ref()?.path.clone()),
            None => None,
        };
        let created = volume.metadata.creation_timestamp.as_ref();
        is_bound.then(|| Self {
            claim: claim.metadata.clone(),
            path,
            created: created.map(|time| time.0).unwrap_or_default(),
            is_leaving: annotation(&volume.metadata, LEAVING).is_some(),
        })
    }

    /// The claim's namespace, name and UID.
    fn id(&self) -> (&str, &str, &str) {
        let claim = &self.claim;
        let parts = [&claim.namespace, &claim.name, &claim.uid];
        let [namespace, name, uid] = parts.map(|part| part.as_deref().unwrap_or_default());
        (namespace, name, uid)
    }
}

/// What the task that follows the state has last seen.
struct Newest {
    /// By the claims' UIDs.
    targets: watch::Receiver<BTreeMap<String, Target>>,
    /// `None` while there are no targets.
    view: watch::Receiver<Option<View>>,
}

impl Newest {
    /// Waits until the pod of one of these containers is being deleted. A frozen pod could not stop in good order.
    async fn ending_of(&self, containers: &[ContainerRecord]) {
        let has_ending = |view: &View| {
            containers
                .iter()
                .any(|container| is_ending(view, &container.pod))
        };
        while !self.view.borrow().as_ref().is_some_and(has_ending) {
            tokio::time::sleep(ENDING_POLL_INTERVAL).await;
        }
    }

    /// Waits until the volume is being deleted or moved. Its pods must be able to stop then, and its folder may
    /// already be partly removed.
    async fn loss_of(&self, target: &Target) {
        let is_lost = |targets: &BTreeMap<String, Target>| {
            let now = targets.get(target.id().2);
            now.is_none_or(|now| now.is_leaving || now.path != target.path)
        };
        // An error means that the node stops.
        drop(self.targets.clone().wait_for(is_lost).await);
    }
}

impl VolumeBackups {
    /// Runs until the node stops.
    pub async fn run(self, mut replica: Replica) {
        let (target_sender, targets) = watch::channel(BTreeMap::new());
        let (view_sender, view) = watch::channel(None);
        let follow = async {
            let mut claims = Objects::<PersistentVolumeClaim>::new("persistentvolumeclaims");
            let mut volumes = Objects::<PersistentVolume>::new("persistentvolumes");
            // The claims that ask for backups.
            let mut asking = BTreeSet::new();
            while let Some(update) = replica.next().await {
                let changed = claims.update(&update).await;
                if changed.len() + volumes.update(&update).await.len() > 0 {
                    asking.extend(changed);
                    asking.retain(|key| {
                        let claim = claims.get(key);
                        claim.is_some_and(|claim| annotation(&claim.metadata, INTERVAL).is_some())
                    });
                    let node = &self.reporter.node;
                    let target_of = |claim| Target::of(claim, &volumes, node);
                    let found = asking.iter().filter_map(|key| target_of(claims.get(key)?));
                    let by_uid = found.map(|target| (target.id().2.to_owned(), target));
                    target_sender.send_replace(by_uid.collect());
                }
                // A state that nobody reads must not stay in memory after the node has lost its replica.
                let is_needed = !target_sender.borrow().is_empty();
                view_sender.send_replace(is_needed.then_some(update.view));
            }
        };
        tokio::select! {
            biased;
            () = follow => {}
            () = self.work(Newest { targets, view }) => {}
        }
    }

    async fn work(&self, newest: Newest) {
        let mut targets = newest.targets.clone();
        let mut progress = BTreeMap::<String, Progress>::new();
        loop {
            let uids: BTreeSet<String> = targets.borrow_and_update().keys().cloned().collect();
            progress.retain(|uid, _| uids.contains(uid));
            for uid in &uids {
                // The backups before this one may have taken long.
                let target = targets.borrow().get(uid).cloned();
                let is_ours = |target: &Target| target.path.is_some() || (self.is_leading)();
                if let Some(target) = target.filter(is_ours) {
                    let progress = progress.entry(uid.clone()).or_default();
                    self.serve(&target, progress, &newest).await;
                }
            }
            let changed = targets.changed();
            let changed = if uids.is_empty() {
                changed.await
            } else {
                timeout(CHECK_INTERVAL, changed).await.unwrap_or(Ok(()))
            };
            if changed.is_err() {
                return;
            }
        }
    }

    /// Makes a backup if one is due or requested, and reports the result.
    async fn serve(&self, target: &Target, progress: &mut Progress, newest: &Newest) {
        let (claim, reporter) = (&target.claim, &self.reporter);
        let request = open_request(claim).filter(|new| progress.answered.as_deref() != Some(new));
        let (schedule, now) = (Schedule::of(claim), reporter.clock.wall_time());
        let waits = |(failed, retry): &(_, Timestamp)| *failed == schedule && now < *retry;
        if request.is_none() && (target.is_leaving || progress.failure.as_ref().is_some_and(waits))
        {
            return;
        }
        let attempt = self.back_up_if_due(target, progress, request.is_some(), newest);
        let Some(result) = attempt.await.transpose() else {
            return;
        };
        progress.failure = result.as_ref().err().map(|error| {
            tracing::warn!(
                claim.namespace,
                claim.name,
                error = error.to_string(),
                "cannot back up a volume"
            );
            let message = format!("Cannot back up the volume: {error}");
            let kind = "PersistentVolumeClaim";
            reporter.event(kind, claim, Level::Warning, "BackupFailed", &message);
            let interval = schedule.as_ref().map_or(RETRY_DELAY, |one| one.interval);
            // The next attempt would freeze the pods as long again.
            let delay = if matches!(error, Failure::TooSlow) {
                interval
            } else {
                interval.min(RETRY_DELAY)
            };
            let retry = reporter.clock.wall_time() + delay;
            (schedule.clone(), retry)
        });
        if let Some(request) = request {
            progress.answered = Some(request.to_owned());
            let plural = "persistentvolumeclaims";
            let result = result.map_err(|error| error.to_string());
            reporter.answer(plural, claim, request, result).await;
        }
    }

    /// Returns the new backup's name in the object store; `None` if none is due.
    async fn back_up_if_due(
        &self,
        target: &Target,
        progress: &mut Progress,
        is_requested: bool,
        newest: &Newest,
    ) -> Result<Option<String>, Failure> {
        let schedule = Schedule::of(&target.claim)?;
        let path = target.path.as_deref().ok_or(
            "only volumes of the provisioner rancher.io/local-path are backed up; remove the annotation kagero.dev/backup",
        )?;
        let archive = self.archive.as_ref().ok_or(NO_STORE)?;
        if target.is_leaving {
            return Err("it is moving to another node; try again when it is there".into());
        }
        let was_listed = progress.is_listed;
        if !was_listed {
            let backups = archive.backups_of_claim(target.id()).await;
            let backups = backups.map_err(|error| error.to_string())?;
            (progress.is_listed, progress.last) = (true, backups.last().map(|last| last.time));
        }
        let now = self.reporter.clock.wall_time();
        if !is_requested && now < schedule.next(target.created, progress.last) {
            return Ok(None);
        }
        // No pod is frozen for a store that does not answer.
        if was_listed {
            let listed = archive.backups_of_claim(target.id()).await;
            listed.map_err(|error| error.to_string())?;
        }
        let (packed, frozen_for) = tokio::select! {
            biased;
            () = newest.loss_of(target) => return Err("it was deleted or moved meanwhile".into()),
            packed = self.pack(target, Path::new(path), newest) => packed?,
        };
        let saved = archive.save_volume_backup(target.id(), now, packed, schedule.keep);
        let (object, bytes) = saved.await.map_err(|error| error.to_string())?;
        progress.last = Some(now);
        let (megabytes, seconds) = (bytes as f64 / 1e6, frozen_for.as_secs_f64());
        tracing::info!(object, bytes, seconds, "backed up a volume");
        let message = format!(
            "Saved {object}: {megabytes:.1} MB, packed; its pods were frozen for {seconds:.2} s"
        );
        let (reporter, kind) = (&self.reporter, "PersistentVolumeClaim");
        reporter.event(kind, &target.claim, Level::Normal, "BackupSaved", &message);
        Ok(Some(object))
    }

    /// Packs the folder while nothing writes to it. Also returns how long the writers were frozen.
    async fn pack(
        &self,
        target: &Target,
        path: &Path,
        newest: &Newest,
    ) -> Result<(Pieces, Duration), Failure> {
        let store = self.runtime.volume_store();
        let store = store.ok_or("the container runtime keeps no volumes")?;
        let folder = path.file_name().and_then(|name| name.to_str());
        let (Some(dir), Some(folder)) =
            (path.parent(), folder.filter(|name| store.has_folder(name)))
        else {
            return Err(format!("its folder {} is missing", path.display()).into());
        };
        // Backups of an older copy would push the good ones out.
        ensure_current(&*self.runtime, folder).await?;
        for _ in 0..PACK_ATTEMPTS_MAX {
            let writers = self.writers(target, newest).await?;
            let running: Vec<_> = writers
                .iter()
                .filter(|one| is_running(one))
                .cloned()
                .collect();
            let start = Instant::now();
            let pack_frozen = async {
                let frozen = self.runtime.freeze(&running).await;
                let _frozen = frozen.map_err(|error| error.to_string())?;
                let packed = tokio::select! {
                    biased;
                    () = newest.ending_of(&running) => return Err("a pod that uses it is stopping".to_owned()),
                    packed = spool(dir, store.pack_folder(folder)) => packed,
                };
                // A new container was not frozen. It may also be the reason why packing has failed.
                let is_known = |now: &ContainerRecord| {
                    let before = writers.iter().find(|before| before.id == now.id);
                    before.is_some_and(|before| before.state == now.state)
                };
                let is_consistent = self.writers(target, newest).await?.iter().all(is_known);
                let packed = is_consistent.then_some(packed).transpose();
                packed.map_err(|error| error.to_string())
            };
            let packed = timeout(FREEZE_TIME_MAX, pack_frozen)
                .await
                .map_err(|_| Failure::TooSlow)?;
            if let Some(packed) = packed? {
                return Ok((packed, start.elapsed()));
            }
        }
        Err("its containers kept starting and ending while it was packed".into())
    }

    /// The containers that may write to the volume, or may have done so.
    async fn writers(
        &self,
        target: &Target,
        newest: &Newest,
    ) -> Result<Vec<ContainerRecord>, String> {
        let inventory = self.runtime.list().await;
        let containers = inventory.map_err(|error| error.to_string())?.containers;
        let view = newest.view.borrow().clone().ok_or("its claim is gone")?;
        let (namespace, name, _) = target.id();
        let mut writers = Vec::new();
        for container in containers {
            if container.pod.namespace != namespace {
                continue;
            }
            tokio::task::yield_now().await;
            let pod = decode_pod(&view, &container.pod, |_| true);
            // The volumes of a pod that is very new, or was deleted by force, are unknown.
            let writes = |pod: Pod| claims_of(&pod).any(|one| one.claim == name && !one.read_only);
            if pod.is_none_or(writes) {
                writers.push(container);
            }
        }
        Ok(writers)
    }
}

/// The stored pod, if its JSON is worth decoding.
fn decode_pod(view: &View, id: &PodRef, is_wanted: fn(&[u8]) -> bool) -> Option<Pod> {
    let record = view.get(&format!("pods/{}/{}", id.namespace, id.name));
    let pod: Pod = serde_json::from_slice(&record.filter(|it| is_wanted(&it.value))?.value).ok()?;
    (pod.metadata.uid.as_ref() == Some(&id.uid)).then_some(pod)
}

fn is_ending(view: &View, id: &PodRef) -> bool {
    // The search spares most polls the decoding. It also finds a label of that name.
    let may_end = |json: &[u8]| memchr::memmem::find(json, b"\"deletionTimestamp\":").is_some();
    decode_pod(view, id, may_end).is_some_and(|pod| pod.metadata.deletion_timestamp.is_some())
}

fn is_running(container: &ContainerRecord) -> bool {
    matches!(container.state, ContainerState::Running { .. })
}

/// Why a volume was not backed up.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error(
        "packing it would freeze its pods for more than {} s; use the application's own backup",
        FREEZE_TIME_MAX.as_secs()
    )]
    TooSlow,
    #[error("{0}")]
    Other(String),
}

impl<T: Into<String>> From<T> for Failure {
    fn from(message: T) -> Self {
        Self::Other(message.into())
    }
}

#[cfg(test)]
mod tests {
    use kagero_cluster::testing::store::write;
    use kagero_store::Store;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_label_does_not_make_a_pod_count_as_stopping() {
        let id = json!({"namespace": "a", "name": "db", "uid": "1"});
        let id: PodRef = serde_json::from_value(id).unwrap();
        let labelled = json!({"uid": "1", "labels": {"deletionTimestamp": "never"}});
        let deleted = json!({"uid": "1", "deletionTimestamp": "2026-01-01T00:00:00Z"});
        for (metadata, expected) in [(labelled, false), (deleted, true)] {
            let (mut store, pod) = (Store::new(), json!({"metadata": metadata}));
            write(&mut store, "pods/a/db", Some(&pod.to_string()));
            assert_eq!(is_ending(&store.view(), &id), expected, "{pod}");
        }
    }
}
