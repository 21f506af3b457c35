//! [`Detacher`]: takes a volume back from a node, and has it detached once the state proves that the node does not write.
//!
//! Two other proofs are not in the state. The dispatcher knows when a lease has ended, and the machine keeper asks the cloud.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, Pod};
use k8s_openapi::api::storage::v1::VolumeAttachment;
use kagero_csi::attachment::Attachment;
use kagero_csi::report::Report;
use kagero_resource::cache::pods::node_name;
use kagero_resource::cache::{Cached, Change, PodSummary};
use kagero_resource::{Cache, ObjectKey};
use rand::RngCore;

use super::{is_out_of_service, is_over, node_named, volumes_on};
use crate::{Controller, Outcome, ReconcileError};

/// The controller.
#[derive(Debug)]
pub(crate) struct Detacher;

impl Controller for Detacher {
    fn name(&self) -> &'static str {
        "detach-controller"
    }

    fn kind_prefix(&self) -> &'static str {
        VolumeAttachment::KIND_PREFIX
    }

    fn keys_for(&self, change: &Change, cache: &Cache) -> Vec<ObjectKey> {
        let key = &change.key;
        if Attachment::all(cache).next().is_none() {
            return Vec::new();
        }
        let attachments: Vec<Attachment<'_>> = match change.kind_prefix.as_str() {
            VolumeAttachment::KIND_PREFIX => {
                let changed = Attachment::get(cache, key).into_iter();
                changed
                    .flat_map(|it| Attachment::of_volume(cache, it.unique_name()))
                    .collect()
            }
            Node::KIND_PREFIX => Attachment::on_node(cache, &key.name).collect(),
            // The node of a pod that is gone is not known any more.
            Pod::KIND_PREFIX if cache.pod_summary(key).is_none() => {
                let namespace_of = |it: Attachment<'_>| Some(it.volume(cache)?.claim()?.namespace);
                Attachment::all(cache)
                    .filter(|it| namespace_of(*it).is_none_or(|own| own == key.namespace))
                    .collect()
            }
            Pod::KIND_PREFIX if cache.pod_summary(key).is_some_and(PodSummary::has_claims) => {
                let node = cache
                    .get::<Pod>(key)
                    .filter(|pod| is_over(pod))
                    .and_then(|pod| node_name(pod));
                node.into_iter()
                    .flat_map(|node| Attachment::on_node(cache, node))
                    .collect()
            }
            _ => Vec::new(),
        };
        attachments.into_iter().map(Attachment::key).collect()
    }

    fn reconcile(
        &self,
        cache: &Cache,
        key: &ObjectKey,
        _: Timestamp,
        _: &mut dyn RngCore,
    ) -> Result<Outcome, ReconcileError> {
        let mut outcome = Outcome::default();
        let Some(attachment) = Attachment::get(cache, key).filter(|it| !it.is_deleted()) else {
            return Ok(outcome);
        };
        // An operator who deletes a Node, or marks it, vouches that its machine is off.
        let node = node_named(cache, attachment.node()).filter(|node| !is_out_of_service(node));
        if !attachment.is_leaving() {
            if node.is_none_or(|node| !should_stay(cache, attachment, node)) {
                outcome.write(attachment.recall());
            }
        } else if node.map_or(!attachment.is_abandoned(), |node| {
            Report::of(node).is_some_and(|it| it.released.contains(attachment.uid()))
        }) {
            outcome.write(attachment.detach());
        }
        Ok(outcome)
    }
}

fn should_stay(cache: &Cache, attachment: Attachment<'_>, node: &Node) -> bool {
    let name = attachment.unique_name();
    let mut needed = volumes_on(cache, attachment.node()).into_iter();
    let Some((_, volume)) = needed.find(|(_, volume)| volume.unique_name() == name) else {
        return false;
    };
    let Some(report) = Report::current(node) else {
        return true;
    };
    if report.failing.contains(name) && attachment.is_doubtful(cache, node) {
        return false;
    }
    // Two PersistentVolumes may name one disk.
    let mut rivals = Attachment::of_volume(cache, name)
        .filter(|it| it.node() != attachment.node() && !it.is_leaving());
    let is_second = volume.is_exclusive() && rivals.next().is_some();
    let lacks_fence = attachment.lease_seconds().is_some() && !report.has_fence;
    report.in_use.contains(name) || !(is_second || lacks_fence)
}
