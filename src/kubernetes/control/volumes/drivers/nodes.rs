//! [`StorageNodes`]: turns a node's report into what the kubelet would write: its CSINode, the labels of its topology,
//! the volumes in its status, and the size of claims whose file systems have grown.

use std::collections::BTreeMap;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, PersistentVolumeClaim};
use k8s_openapi::api::storage::v1::{
    CSINode, CSINodeDriver, VolumeAttachment, VolumeNodeResources,
};
use kagero_csi::attachment::{Attachment, WRITER};
use kagero_csi::orders::size_to_grow_to;
use kagero_csi::report::{REPORT, Report, may_label};
use kagero_resource::cache::storage::annotation;
use kagero_resource::cache::{Cached, Change};
use kagero_resource::{Cache, ObjectKey, Request, ResourceName};
use rand::RngCore;
use serde_json::{Value, json};

use super::volumes_on;
use crate::kinds::reference_to;
use crate::patches::version_precondition;
use crate::{Controller, EventSource, Level, Outcome, ReconcileError, event};

/// Annotation of a Node: its name for each driver. Older attachers and some drivers read it.
const NODE_IDS: &str = "csi.volume.kubernetes.io/nodeid";

/// Annotation of a Node: the leader attaches its volumes, and not the node itself.
const MANAGED: &str = "volumes.kubernetes.io/controller-managed-attach-detach";

/// The controller.
#[derive(Debug)]
pub(crate) struct StorageNodes;

impl Controller for StorageNodes {
    fn name(&self) -> &'static str {
        "csinode-controller"
    }

    fn kind_prefix(&self) -> &'static str {
        Node::KIND_PREFIX
    }

    fn keys_for(&self, change: &Change, cache: &Cache) -> Vec<ObjectKey> {
        match change.kind_prefix.as_str() {
            Node::KIND_PREFIX | CSINode::KIND_PREFIX => {
                let node = cache
                    .get::<Node>(&change.key)
                    .filter(|node| has_had_drivers(cache, &change.key, node));
                node.map(|_| change.key.clone()).into_iter().collect()
            }
            VolumeAttachment::KIND_PREFIX => {
                if let Some(attachment) = Attachment::get(cache, &change.key) {
                    return vec![ObjectKey::new("", attachment.node())];
                }
                let listed = |node: &Node| {
                    node.status
                        .as_ref()
                        .and_then(|it| it.volumes_attached.as_ref())
                        .map_or(0, Vec::len)
                };
                let nodes = cache.list::<Node>().filter(|(key, node)| {
                    listed(node) > 0 && listed(node) != attached_to(cache, &key.name).len()
                });
                nodes.map(|(key, _)| key.clone()).collect()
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
        let Some(node) = cache
            .get::<Node>(key)
            .filter(|node| has_had_drivers(cache, key, node))
        else {
            return Ok(outcome);
        };
        let report = Report::of(node).unwrap_or_default();
        // A provisioner that finds a topology key in the CSINode expects the label.
        let write =
            metadata_patch(key, node, &report).or_else(|| drivers_write(cache, key, node, &report));
        if let Some(request) = write.or_else(|| status_patch(cache, key, node, &report)) {
            outcome.write(request);
        }
        let volumes = if report.expanded.is_empty() {
            Vec::new()
        } else {
            volumes_on(cache, &key.name)
        };
        for (claim_key, volume) in volumes.into_iter().collect::<BTreeMap<_, _>>() {
            let Some(claim) = cache.get::<PersistentVolumeClaim>(&claim_key) else {
                continue;
            };
            if size_to_grow_to(claim, volume)
                .is_none_or(|bytes| report.expanded.get(&volume.unique_name()) != Some(&bytes))
            {
                continue;
            }
            let ended = ["FileSystemResizePending", "Resizing"]
                .map(|kind| json!({"type": kind, "$patch": "delete"}));
            let status = json!({
                "capacity": volume.volume.spec.as_ref().map(|spec| &spec.capacity),
                "allocatedResourceStatuses": null,
                "conditions": ended,
            });
            let source = EventSource::core("kubelet", "PersistentVolumeClaim", &claim.metadata);
            let message = format!(
                "MountVolume.NodeExpandVolume succeeded for volume {:?} {}",
                volume.name(),
                key.name
            );
            let event = event(
                source,
                Level::Normal,
                "FileSystemResizeSuccessful",
                &message,
                now,
                entropy,
            );
            outcome.write_with_event(
                WRITER.merge_status::<PersistentVolumeClaim>(&claim_key, status),
                event,
            );
        }
        Ok(outcome)
    }
}

fn has_had_drivers(cache: &Cache, key: &ObjectKey, node: &Node) -> bool {
    let is_own = |stored: &CSINode| {
        reference_to(
            &stored.metadata,
            node.metadata.uid.as_deref().unwrap_or_default(),
        )
        .is_some()
    };
    annotation(&node.metadata, REPORT).is_some()
        || cache
            .get::<CSINode>(key)
            .is_some_and(|stored| is_own(stored))
}

/// A label that exists keeps its value; the list of problems names the conflict.
fn metadata_patch(key: &ObjectKey, node: &Node, report: &Report) -> Option<Request> {
    let ids: BTreeMap<_, _> = report
        .drivers
        .iter()
        .map(|(name, info)| (name, &info.node_id))
        .collect();
    let ids = (!ids.is_empty()).then(|| json!(ids).to_string());
    let is_new = |label: &str| {
        node.metadata
            .labels
            .as_ref()
            .is_none_or(|all| !all.contains_key(label))
    };
    let topology = report.drivers.values().flat_map(|info| &info.topology);
    let labels: BTreeMap<_, _> = topology
        .filter(|(label, _)| is_new(label) && may_label(node, label))
        .collect();
    (!labels.is_empty() || ids.as_deref() != annotation(&node.metadata, NODE_IDS)).then(|| {
        let mut metadata = version_precondition(&node.metadata);
        metadata.insert("labels".into(), json!(labels));
        metadata.insert(
            "annotations".into(),
            json!({NODE_IDS: ids, MANAGED: "true"}),
        );
        WRITER.patch::<Node>(key, json!({"metadata": metadata}))
    })
}

fn drivers_write(cache: &Cache, key: &ObjectKey, node: &Node, report: &Report) -> Option<Request> {
    let wanted = report.drivers.iter().map(|(name, info)| CSINodeDriver {
        name: name.clone(),
        node_id: info.node_id.clone(),
        allocatable: info
            .volumes_max
            .map(|count| VolumeNodeResources { count: Some(count) }),
        topology_keys: Some(info.topology.keys().cloned().collect::<Vec<_>>())
            .filter(|keys| !keys.is_empty()),
    });
    let mut wanted: Vec<CSINodeDriver> = wanted.collect();
    let owners =
        json!([{"apiVersion": "v1", "kind": "Node", "name": key.name, "uid": node.metadata.uid}]);
    let Some(stored) = cache.get::<CSINode>(key) else {
        let object = json!({
            "apiVersion": "storage.k8s.io/v1",
            "kind": "CSINode",
            "metadata": {"name": key.name, "ownerReferences": owners},
            "spec": {"drivers": wanted},
        });
        return (!wanted.is_empty())
            .then(|| WRITER.create(ResourceName::of::<CSINode>(), "", object));
    };
    // An entry cannot be changed, so it goes with this write and returns with the next.
    wanted.retain(|new| {
        stored
            .spec
            .drivers
            .iter()
            .all(|old| old.name != new.name || old == new)
    });
    (wanted != stored.spec.drivers).then(|| {
        let mut metadata = version_precondition(&stored.metadata);
        metadata.insert("ownerReferences".into(), owners);
        WRITER.patch::<CSINode>(
            key,
            json!({"metadata": metadata, "spec": {"drivers": Some(wanted).filter(|all| !all.is_empty())}}),
        )
    })
}

fn attached_to<'a>(cache: &'a Cache, node: &str) -> Vec<&'a str> {
    let attached = Attachment::on_node(cache, node)
        .filter(|it| it.0.status.as_ref().is_some_and(|status| status.attached));
    attached.map(Attachment::unique_name).collect()
}

/// Tools that drain machines wait until these lists are empty.
fn status_patch(cache: &Cache, key: &ObjectKey, node: &Node, report: &Report) -> Option<Request> {
    let attached = attached_to(cache, &key.name);
    let in_use = report.in_use.iter().map(String::as_str);
    let in_use: Vec<&str> = in_use.filter(|name| attached.contains(name)).collect();
    let status = node.status.as_ref()?;
    let is_written = status
        .volumes_attached
        .iter()
        .flatten()
        .map(|it| it.name.as_str())
        .eq(attached.iter().copied())
        && status
            .volumes_in_use
            .iter()
            .flatten()
            .map(String::as_str)
            .eq(in_use.iter().copied());
    let attached: Vec<Value> = attached
        .iter()
        .map(|name| json!({"name": name, "devicePath": ""}))
        .collect();
    let lists = json!({
        "volumesAttached": Some(attached).filter(|all| !all.is_empty()),
        "volumesInUse": Some(in_use).filter(|all| !all.is_empty()),
    });
    (!is_written).then(|| WRITER.patch_status::<Node>(key, lists))
}
