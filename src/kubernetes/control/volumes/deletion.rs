//! Ends a deleted PersistentVolumeClaim ("claim"): after its pods, and after a last backup if it has backups. If that
//! backup fails, its volume is retained.

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Namespace, PersistentVolume, PersistentVolumeClaim};
use kagero_records::backups::{Answer, REQUEST};
use kagero_records::claim_backups::interval_of;
use kagero_records::claim_requests::held_backups;
use kagero_resource::ObjectKey;
use kagero_resource::cache::claim_phase::Phase;
use kagero_resource::cache::nodes::is_ready;
use kagero_resource::cache::storage::{
    CLAIM_PROTECTION, annotation, asks_to_follow, class_of, folder_node, phase, pods_using_claim,
    volume_name,
};
use serde_json::json;

use super::WRITER;
use super::claims::ClaimReconciler;
use super::deleted::DeletedClaims;
use super::refill::{FOLDER_MISSING, former_nodes, record_of};
use crate::Level;
use crate::kinds::has_finalizer;
use crate::patches::{remove_finalizers_patch, version_precondition};

/// The start of the request for the last backup. The time of the request follows.
const REQUEST_PREFIX: &str = "kagero.dev/deleted-";
/// How long the last backup may take.
const BACKUP_TIME_MAX: SignedDuration = SignedDuration::from_mins(5);

impl ClaimReconciler<'_> {
    /// Removes the finalizer of a deleted claim as soon as nothing needs the claim.
    pub(super) fn finalize(&mut self) {
        let (cache, meta) = (self.cache, &self.claim.metadata);
        if !has_finalizer(meta, CLAIM_PROTECTION)
            || pods_using_claim(cache, self.key).next().is_some()
        {
            return;
        }
        let volume = volume_name(self.claim)
            .and_then(|name| cache.get::<PersistentVolume>(&ObjectKey::new("", name)))
            .map(|volume| &**volume)
            .filter(|volume| folder_node(volume).is_some());
        if volume.is_some_and(|volume| self.awaits_last_backup(volume)) {
            return;
        }
        self.note_purpose(volume);
        let patch = remove_finalizers_patch(meta, &[CLAIM_PROTECTION]);
        self.outcome
            .write(WRITER.patch::<PersistentVolumeClaim>(self.key, patch));
    }

    /// Takes the next step towards the last backup. Returns false once the claim may go.
    fn awaits_last_backup(&mut self, volume: &PersistentVolume) -> bool {
        let (meta, now) = (&self.claim.metadata, self.events.now);
        let own_phase = Phase::of_volume(volume);
        let has_data = phase(self.claim) == "Bound"
            && !own_phase.is_between_folders()
            && annotation(&volume.metadata, FOLDER_MISSING).is_none();
        // The folder of a node that has left the cluster is not erased.
        let node = self.node_of(volume);
        let Some(node) = node.filter(|_| has_data && interval_of(meta).is_some()) else {
            return false;
        };
        let deleted_at = meta.deletion_timestamp.as_ref().map_or(now, |time| time.0);
        let asked_at = annotation(meta, REQUEST)
            .and_then(|request| request.strip_prefix(REQUEST_PREFIX)?.parse().ok())
            .and_then(|seconds| Timestamp::from_second(seconds).ok())
            .filter(|time| time.as_second() >= deleted_at.as_second());
        let time_left = |asked_at| BACKUP_TIME_MAX.checked_sub(now.duration_since(asked_at).abs());
        let failure = match (asked_at.map(time_left), Answer::of(meta)) {
            (Some(_), Some(answer)) if answer.error.is_empty() => return false,
            (Some(_), Some(answer)) => answer.error,
            _ if !is_ready(node) => "its node is not ready".to_owned(),
            (None, _) if own_phase != Phase::Settled => {
                let cancel = Phase::Settled.volume_entry(volume);
                self.outcome.write(cancel.request(&WRITER));
                return true;
            }
            (None, _) => {
                let request = format!("{REQUEST_PREFIX}{}", now.max(deleted_at).as_second());
                self.annotate(REQUEST, &json!(request));
                return true;
            }
            (Some(Some(left)), None) if left.is_positive() => {
                self.outcome
                    .requeue_within(Duration::try_from(left).unwrap_or_default());
                return true;
            }
            (Some(_), None) => format!("its node has not made it within {BACKUP_TIME_MAX:#}"),
        };
        self.retain(volume, &failure)
    }

    /// Keeps the folder from being erased. Returns false if it is safe.
    fn retain(&mut self, volume: &PersistentVolume, failure: &str) -> bool {
        let spec = volume.spec.as_ref();
        let policy = spec.and_then(|spec| spec.persistent_volume_reclaim_policy.as_deref());
        if policy != Some("Delete") {
            return false;
        }
        let (claim, name) = (
            self.key,
            volume.metadata.name.as_deref().unwrap_or_default(),
        );
        let message = format!(
            "The deleted claim {claim} got no last backup: {failure:.300}. So this volume and its folder are retained. To \
             erase them, set the volume's persistentVolumeReclaimPolicy to Delete"
        );
        // The claim's own Events end with its namespace.
        let event = self
            .events
            .volume_event(volume, Level::Warning, "VolumeRetained", &message);
        let patch = json!({
            "metadata": version_precondition(&volume.metadata),
            "spec": {"persistentVolumeReclaimPolicy": "Retain"},
        });
        let request = WRITER.patch::<PersistentVolume>(&ObjectKey::new("", name), patch);
        self.outcome.write_with_event(request, event);
        true
    }

    /// Notes a deletion on purpose, if the claim may leave a folder or backups. A deleted namespace may be an accident,
    /// unless the claim has backups only for its moves, or for the versions of a Compose project.
    fn note_purpose(&mut self, volume: Option<&PersistentVolume>) {
        let (cache, claim) = (self.cache, self.claim);
        let (meta, class) = (&claim.metadata, class_of(cache, claim));
        let uid = meta.uid.as_deref().unwrap_or_default();
        let follows = asks_to_follow(claim, class.map(|class| &**class));
        let holds = held_backups(meta).next().is_some();
        let namespace = cache.get::<Namespace>(&ObjectKey::new("", &self.key.namespace));
        let is_alone = namespace.is_some_and(|it| it.metadata.deletion_timestamp.is_none());
        let has_backups = record_of(cache, self.key)
            .newest
            .is_some_and(|newest| newest.uid == uid);
        let is_away = |volume| self.node_of(volume).is_none_or(|node| !is_ready(node));
        let may_leave_folder = volume.is_some_and(is_away)
            || Phase::of(claim, volume) != Phase::Settled
            || former_nodes(meta).next().is_some()
            || !self.found_folders().is_empty();
        let requests = if is_alone && (has_backups || follows || may_leave_folder)
            || (follows || holds) && interval_of(meta).is_none() && !may_leave_folder
        {
            DeletedClaims::add(cache, uid, self.events.now)
        } else {
            Vec::from_iter(DeletedClaims::remove(cache, uid))
        };
        for request in requests {
            self.outcome.write(request);
        }
    }
}
