//! [`Failovers`]: keeps the lease of a claim's volume, and tells the user whether the claim would fail over.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod};
use k8s_openapi::api::storage::v1::VolumeAttachment;
use kagero_csi::attachment::Attachment;
use kagero_csi::report::Report;
use kagero_csi::volumes::DriverVolume;
use kagero_records::claim_backups::NAME_PREFIX;
use kagero_records::volume_leases::FAILOVER_CONDITION as CONDITION;
use kagero_records::volume_leases::{FAILOVER_AFTER, LEASE, VolumeLease};
use kagero_resource::cache::nodes::is_ready;
use kagero_resource::cache::storage::{LOCAL_PATH, annotation, claims_of, class_of};
use kagero_resource::cache::{Cached, Change, PodSummary};
use kagero_resource::request::time;
use kagero_resource::{Cache, ObjectKey};
use rand::RngCore;
use serde_json::json;

use super::{Bound, Obstacle, asked_seconds, lease_seconds, plan};
use crate::patches::version_precondition;
use crate::volumes::{EventBuilder, WRITER};
use crate::{Controller, Level, Outcome, ReconcileError};

/// The condition of a claim that says whether it would fail over.
const READY: &str = "FailoverReady";

/// The controller.
#[derive(Debug)]
pub(crate) struct Failovers;

fn asks(claim: &PersistentVolumeClaim) -> bool {
    annotation(&claim.metadata, FAILOVER_AFTER).is_some()
}

impl Controller for Failovers {
    fn name(&self) -> &'static str {
        "failover-controller"
    }

    fn kind_prefix(&self) -> &'static str {
        PersistentVolumeClaim::KIND_PREFIX
    }

    fn keys_for(&self, change: &Change, cache: &Cache) -> Vec<ObjectKey> {
        let ObjectKey { namespace, name } = &change.key;
        // A claim depends on the others of its pods.
        let asking_in = |namespace: &str| -> Vec<ObjectKey> {
            let claims = cache.in_namespace::<PersistentVolumeClaim>(namespace);
            claims
                .filter(|(_, claim)| asks(claim))
                .map(|(key, _)| key.clone())
                .collect()
        };
        match change.kind_prefix.as_str() {
            PersistentVolumeClaim::KIND_PREFIX => {
                [asking_in(namespace), vec![change.key.clone()]].concat()
            }
            PersistentVolume::KIND_PREFIX => {
                let volume = cache.get::<PersistentVolume>(&change.key);
                let claim = volume.and_then(|volume| volume.spec.as_ref()?.claim_ref.as_ref());
                let key = claim.and_then(|claim| {
                    Some(ObjectKey::new(
                        claim.namespace.clone()?,
                        claim.name.clone()?,
                    ))
                });
                Vec::from_iter(key)
            }
            Pod::KIND_PREFIX if change.deletion_progressed => asking_in(namespace),
            Pod::KIND_PREFIX
                if cache
                    .pod_summary(&change.key)
                    .is_some_and(PodSummary::has_claims) =>
            {
                let used = cache
                    .get::<Pod>(&change.key)
                    .into_iter()
                    .flat_map(|pod| claims_of(pod));
                used.map(|used| ObjectKey::new(namespace, used.claim))
                    .collect()
            }
            Node::KIND_PREFIX => {
                let claims = cache
                    .list::<PersistentVolumeClaim>()
                    .filter(|(key, claim)| {
                        asks(claim)
                            && Bound::of(cache, key).is_some_and(|bound| {
                                bound.node() == name || DriverVolume::of(bound.volume).is_some()
                            })
                    });
                claims.map(|(key, _)| key.clone()).collect()
            }
            VolumeAttachment::KIND_PREFIX => {
                let claims = cache
                    .list::<PersistentVolumeClaim>()
                    .filter(|(_, claim)| asks(claim));
                claims.map(|(key, _)| key.clone()).collect()
            }
            "configmaps" => {
                let record = name
                    .strip_prefix(NAME_PREFIX)
                    .and_then(|rest| rest.split_once('.'));
                record.map_or_default(|(namespace, _)| asking_in(namespace))
            }
            _ => Vec::new(),
        }
    }

    fn reconcile(
        &self,
        cache: &Cache,
        key: &ObjectKey,
        now: Timestamp,
        entropy: &mut dyn RngCore,
    ) -> Result<Outcome, ReconcileError> {
        let mut outcome = Outcome::default();
        let Some(claim) = cache.get::<PersistentVolumeClaim>(key) else {
            return Ok(outcome);
        };
        let bound = Bound::of(cache, key);
        if let Some(bound) = bound {
            let lease = bound
                .seconds()
                .ok()
                .map(|seconds| bound.next_lease(seconds));
            if lease != VolumeLease::of(bound.volume) {
                let meta = &bound.volume.metadata;
                let mut metadata = version_precondition(meta);
                metadata.insert(
                    "annotations".into(),
                    json!({ LEASE: lease.as_ref().map(VolumeLease::encode) }),
                );
                let key = ObjectKey::new("", meta.name.as_deref().unwrap_or_default());
                outcome
                    .write(WRITER.patch::<PersistentVolume>(&key, json!({ "metadata": metadata })));
                return Ok(outcome);
            }
        }
        let mut conditions = claim
            .status
            .iter()
            .flat_map(|status| status.conditions.iter().flatten());
        let told = conditions.find(|condition| condition.type_ == CONDITION);
        let write = |condition| {
            WRITER.merge_status::<PersistentVolumeClaim>(key, json!({ "conditions": [condition] }))
        };
        match verdict(cache, claim, bound) {
            None if told.is_some() => {
                outcome.write(write(json!({"type": CONDITION, "$patch": "delete"})));
            }
            Some((level, reason, message))
                if told.and_then(|told| told.message.as_ref()) != Some(&message) =>
            {
                let condition = json!({
                    "type": CONDITION,
                    "status": if reason == READY { "True" } else { "False" },
                    "reason": reason,
                    "message": message,
                    "lastTransitionTime": time::text(now),
                });
                let event =
                    EventBuilder { now, entropy }.claim_event(claim, level, reason, &message);
                outcome.write_with_event(write(condition), event);
            }
            _ => {}
        }
        Ok(outcome)
    }
}

/// The level, the reason and the message of what the user must know.
fn verdict(
    cache: &Cache,
    claim: &PersistentVolumeClaim,
    bound: Option<Bound<'_>>,
) -> Option<(Level, &'static str, String)> {
    if !asks(claim) {
        return None;
    }
    let impossible = |why: Obstacle| {
        (
            Level::Warning,
            "FailoverImpossible",
            format!("The claim cannot fail over: {why}"),
        )
    };
    let Some(bound) = bound else {
        let is_folder = class_of(cache, claim).is_none_or(|class| class.provisioner == LOCAL_PATH);
        let seconds = if is_folder {
            asked_seconds
        } else {
            lease_seconds
        };
        return seconds(&claim.metadata).err().map(impossible);
    };
    let name = bound.node();
    let disk = DriverVolume::of(bound.volume).filter(|it| it.needs_attaching(cache));
    let promise = match disk {
        Some(disk) => disk_lease(cache, claim, disk).transpose()?.map(|time| {
            format!(
                "If the disk's machine is without a leader for {time:#}, the pods are killed, and the disk follows them"
            )
        }),
        None => plan(bound.cache, bound.key).map(|plan| {
            let time = SignedDuration::try_from(plan.lease).unwrap_or_default();
            format!(
                "If node {name} is without a leader for {time:#}, the pods are killed. They go on from the newest \
                 backup if another node can take them"
            )
        }),
    };
    let node = bound.cache.get::<Node>(&ObjectKey::new("", name));
    let may_pass = disk.is_some() || node.is_some_and(|node| is_ready(node));
    Some(match promise {
        Ok(message) => (Level::Normal, READY, message),
        Err(Obstacle::Passing(why)) if may_pass => (
            Level::Normal,
            "FailoverNotReady",
            format!("The claim cannot fail over yet: {why}"),
        ),
        Err(why) => impossible(why),
    })
}

/// The lease of a storage driver's disk; `None` while no machine has it.
fn disk_lease(
    cache: &Cache,
    claim: &PersistentVolumeClaim,
    disk: DriverVolume<'_>,
) -> Result<Option<SignedDuration>, Obstacle> {
    let seconds = lease_seconds(&claim.metadata)?;
    let mut lease = None;
    for attachment in
        Attachment::of_volume(cache, &disk.unique_name()).filter(|it| !it.is_leaving())
    {
        if attachment.lease_seconds() != Some(seconds) {
            return Err(Obstacle::Lasting(format!(
                "node {} has its disk without that lease. The lease is set when the disk is attached, so stop its pods \
                 until the VolumeAttachment is gone. It also needs the runtime `kagero` or `process`",
                attachment.node()
            )));
        }
        if attachment.enforced_lease(cache).is_none() {
            let name = attachment.node();
            let node = cache
                .get::<Node>(&ObjectKey::new("", name))
                .filter(|node| is_ready(node));
            let why = format!(
                "the process of node {name} has not confirmed that it kills pods at the end of a lease"
            );
            return Err(match node.map(|node| Report::current(node)) {
                Some(None) => Obstacle::Passing(why),
                _ => Obstacle::Lasting(format!(
                    "{why}. That needs the runtime `kagero` or `process`"
                )),
            });
        }
        lease = Some(SignedDuration::from_secs(seconds.into()));
    }
    Ok(lease)
}
