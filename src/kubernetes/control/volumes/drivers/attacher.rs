//! [`Attacher`]: gives a volume to the nodes whose pods need it. Its key is the volume, so two nodes never get an
//! exclusive one in the same moment.

use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod};
use k8s_openapi::api::storage::v1::{CSIDriver, VolumeAttachment};
use kagero_csi::attachment::{self, Attachment};
use kagero_csi::report::{REPORT, Report, other_user};
use kagero_csi::volumes::DriverVolume;
use kagero_resource::cache::nodes::is_ready;
use kagero_resource::cache::pods::{is_active, node_name, phase};
use kagero_resource::cache::storage::{annotation, pods_using_claim};
use kagero_resource::cache::{Cached, Change, PodSummary};
use kagero_resource::{Cache, ObjectKey};
use rand::RngCore;

use super::{COMPONENT, node_named, volumes_on};
use crate::volumes::failover::lease_seconds;
use crate::{Controller, Outcome, ReconcileError};

/// How often to check whether a node without an attachment has given up the volume.
const HELD_RETRY_DELAY: Duration = Duration::from_secs(2);

/// The controller.
#[derive(Debug)]
pub(crate) struct Attacher;

impl Controller for Attacher {
    fn name(&self) -> &'static str {
        COMPONENT
    }

    fn kind_prefix(&self) -> &'static str {
        PersistentVolume::KIND_PREFIX
    }

    fn keys_for(&self, change: &Change, cache: &Cache) -> Vec<ObjectKey> {
        let key = &change.key;
        let all = || {
            cache
                .list::<PersistentVolume>()
                .filter_map(|(_, volume)| DriverVolume::of(volume))
        };
        let volumes: Vec<DriverVolume<'_>> = match change.kind_prefix.as_str() {
            PersistentVolume::KIND_PREFIX => cache
                .get::<PersistentVolume>(key)
                .and_then(|it| DriverVolume::of(it))
                .into_iter()
                .collect(),
            PersistentVolumeClaim::KIND_PREFIX => {
                DriverVolume::of_claim(cache, key).into_iter().collect()
            }
            Pod::KIND_PREFIX if cache.pod_summary(key).is_some_and(PodSummary::has_claims) => {
                let volumes = cache
                    .get::<Pod>(key)
                    .into_iter()
                    .flat_map(|pod| DriverVolume::of_pod(cache, pod));
                volumes.map(|(_, volume)| volume).collect()
            }
            Node::KIND_PREFIX
                if node_named(cache, &key.name)
                    .is_some_and(|it| annotation(&it.metadata, REPORT).is_some()) =>
            {
                volumes_on(cache, &key.name)
                    .into_iter()
                    .map(|(_, volume)| volume)
                    .collect()
            }
            CSIDriver::KIND_PREFIX => all()
                .filter(|volume| volume.source.driver == key.name)
                .collect(),
            VolumeAttachment::KIND_PREFIX if cache.get::<VolumeAttachment>(key).is_none() => {
                all().filter(|volume| !is_taken(cache, *volume)).collect()
            }
            _ => Vec::new(),
        };
        volumes
            .into_iter()
            .map(|volume| ObjectKey::new("", volume.name()))
            .collect()
    }

    fn reconcile(
        &self,
        cache: &Cache,
        key: &ObjectKey,
        _: Timestamp,
        _: &mut dyn RngCore,
    ) -> Result<Outcome, ReconcileError> {
        let mut outcome = Outcome::default();
        let volume = cache
            .get::<PersistentVolume>(key)
            .and_then(|it| DriverVolume::of(it));
        let volume = volume.filter(|it| it.needs_attaching(cache) && !is_taken(cache, *it));
        let Some((volume, claim)) = volume.zip(volume.and_then(DriverVolume::claim)) else {
            return Ok(outcome);
        };
        let unique_name = volume.unique_name();
        let needs_it = |pod: &Pod| {
            is_active(pod) && DriverVolume::of_pod(cache, pod).any(|(_, it)| it.name() == key.name)
        };
        let pods = pods_using_claim(cache, &claim).filter(|pod| needs_it(pod));
        for name in pods.filter_map(|pod| node_name(pod)) {
            let node = node_named(cache, name).filter(|node| is_ready(node));
            let Some((node, report)) = node.zip(node.and_then(Report::current)) else {
                continue;
            };
            if !report.drivers.contains_key(&volume.source.driver)
                || attachment::exists(cache, volume, name)
            {
                continue;
            }
            if volume.is_exclusive() && other_user(cache, &unique_name, name).is_some() {
                outcome.requeue_within(HELD_RETRY_DELAY);
                continue;
            }
            // The state has lost the attachment of a pod that may have no lease.
            let is_running_there =
                |pod: &Pod| node_name(pod) == Some(name) && phase(pod) == "Running";
            let runs_already = report.in_use.contains(&unique_name)
                && pods_using_claim(cache, &claim).any(|pod| is_running_there(pod));
            let claim = cache
                .get::<PersistentVolumeClaim>(&claim)
                .filter(|_| report.has_fence && !runs_already);
            let seconds = claim.and_then(|claim| lease_seconds(&claim.metadata).ok());
            outcome.write(attachment::create(cache, volume, node, seconds));
            break;
        }
        Ok(outcome)
    }
}

/// Whether no further node may get the volume.
fn is_taken(cache: &Cache, volume: DriverVolume<'_>) -> bool {
    volume.is_exclusive()
        && Attachment::of_volume(cache, &volume.unique_name())
            .next()
            .is_some()
}
