//! [`Attachment`]: a VolumeAttachment that Kagero has made.
//!
//! It goes one way: made, attached, *leaving*, deleted. A node may begin to use it only while it is attached. It is deleted
//! only while it is leaving, and only on a proof that the node does not write.

use std::time::Duration;

use k8s_openapi::api::core::v1::{Node, PersistentVolume};
use k8s_openapi::api::storage::v1::VolumeAttachment;
use kagero_resource::cache::attachments::{self, VOLUME};
use kagero_resource::cache::storage::annotation;
use kagero_resource::{Cache, ObjectKey, Request, ResourceName, Writer};
use serde_json::json;

use crate::report::Report;
use crate::volumes::{DriverVolume, digest};

/// Annotation: the attachment is leaving.
const LEAVING: &str = "kagero.dev/leaving";
/// The value of [`LEAVING`] if Kagero itself deletes the Node, whose machine may run on.
const ABANDONED: &str = "abandoned";
/// Annotation: the length of the lease under which its pods run, in seconds. It never changes.
const LEASE_SECONDS: &str = "kagero.dev/lease-seconds";
/// Annotation: the result of [`circumstances`] when it was made.
const MADE_IN: &str = "kagero.dev/made-in";
/// The epoch is in the high bits of a revision.
const EPOCH_SHIFT: u32 = 40;

/// Writes the attachments.
pub const WRITER: Writer = Writer {
    user: "system:kagero:attachdetach-controller",
};

/// The name of the VolumeAttachment of a volume and a node, as in Kubernetes.
fn name_of(volume: DriverVolume<'_>, node: &str) -> String {
    format!(
        "csi-{}",
        digest(&[&volume.source.volume_handle, &volume.source.driver, node])
    )
}

/// What may change without the attacher's knowledge: the epoch, whose first state may be old, and the machine's boot.
fn circumstances(cache: &Cache, node: &Node) -> String {
    let info = node
        .status
        .as_ref()
        .and_then(|status| status.node_info.as_ref());
    format!(
        "{} {}",
        cache.revision() >> EPOCH_SHIFT,
        info.map_or("", |info| &info.boot_id)
    )
}

/// Whether a VolumeAttachment for this volume and node exists, whoever has made it.
pub fn exists(cache: &Cache, volume: DriverVolume<'_>, node: &str) -> bool {
    cache
        .get::<VolumeAttachment>(&ObjectKey::new("", name_of(volume, node)))
        .is_some()
}

/// Asks the driver to attach a volume to a node.
pub fn create(
    cache: &Cache,
    volume: DriverVolume<'_>,
    node: &Node,
    lease_seconds: Option<u32>,
) -> Request {
    let node_name = node.metadata.name.as_deref().unwrap_or_default();
    let mut annotations =
        json!({VOLUME: volume.unique_name(), MADE_IN: circumstances(cache, node)});
    if let Some(seconds) = lease_seconds {
        annotations[LEASE_SECONDS] = json!(seconds.to_string());
    }
    let object = json!({
        "apiVersion": "storage.k8s.io/v1",
        "kind": "VolumeAttachment",
        "metadata": {"name": name_of(volume, node_name), "annotations": annotations},
        "spec": {
            "attacher": volume.source.driver,
            "nodeName": node_name,
            "source": {"persistentVolumeName": volume.name()},
        },
    });
    WRITER.create(ResourceName::of::<VolumeAttachment>(), "", object)
}

/// One volume on one node.
#[derive(Clone, Copy)]
pub struct Attachment<'a>(pub &'a VolumeAttachment);

impl<'a> Attachment<'a> {
    /// `None` also if somebody else has made the object.
    pub fn get(cache: &'a Cache, key: &ObjectKey) -> Option<Self> {
        Self::of(cache.get::<VolumeAttachment>(key)?)
    }

    /// `None` if somebody else has made the object.
    pub fn of(object: &'a VolumeAttachment) -> Option<Self> {
        annotation(&object.metadata, VOLUME).map(|_| Self(object))
    }

    /// All of the cluster.
    pub fn all(cache: &'a Cache) -> impl Iterator<Item = Self> {
        cache
            .list::<VolumeAttachment>()
            .filter_map(|(_, object)| Self::of(object))
    }

    /// Those of a node.
    pub fn on_node(cache: &'a Cache, node: &str) -> impl Iterator<Item = Self> + use<'a> {
        attachments::on_node(cache, node).map(Self)
    }

    /// Those of a volume, by its unique name.
    pub fn of_volume(cache: &'a Cache, volume: &str) -> impl Iterator<Item = Self> + use<'a> {
        attachments::of_volume(cache, volume).map(Self)
    }

    /// Its key.
    pub fn key(self) -> ObjectKey {
        ObjectKey::new("", self.0.metadata.name.as_deref().unwrap_or_default())
    }

    /// Its UID.
    pub fn uid(self) -> &'a str {
        self.0.metadata.uid.as_deref().unwrap_or_default()
    }

    /// Its node's name.
    pub fn node(self) -> &'a str {
        &self.0.spec.node_name
    }

    /// Its volume's unique name.
    pub fn unique_name(self) -> &'a str {
        annotation(&self.0.metadata, VOLUME).unwrap_or_default()
    }

    /// Its PersistentVolume.
    pub fn volume(self, cache: &'a Cache) -> Option<DriverVolume<'a>> {
        let name = self.0.spec.source.persistent_volume_name.as_deref()?;
        DriverVolume::of(cache.get::<PersistentVolume>(&ObjectKey::new("", name))?)
    }

    /// Whether the attacher has been asked to detach it.
    pub fn is_deleted(self) -> bool {
        self.0.metadata.deletion_timestamp.is_some()
    }

    /// Whether its node may begin nothing with it any more.
    pub fn is_leaving(self) -> bool {
        self.is_deleted() || annotation(&self.0.metadata, LEAVING).is_some()
    }

    /// Whether only the proof that its node does not write is missing.
    pub fn awaits_proof(self) -> bool {
        self.is_leaving() && !self.is_deleted()
    }

    /// The length of its pods' lease, in seconds.
    pub fn lease_seconds(self) -> Option<u32> {
        annotation(&self.0.metadata, LEASE_SECONDS)?.parse().ok()
    }

    /// The lease after whose end no pod of it runs. A process that has not reported may be of a release without these.
    pub fn enforced_lease(self, cache: &Cache) -> Option<Duration> {
        Report::current(cache.get::<Node>(&ObjectKey::new("", self.node()))?)
            .filter(|it| it.has_fence)?;
        Some(Duration::from_secs(self.lease_seconds()?.into()))
    }

    /// Whether the disk may be elsewhere, although the attacher has said that it is here.
    pub fn is_doubtful(self, cache: &Cache, node: &Node) -> bool {
        annotation(&self.0.metadata, MADE_IN) != Some(&circumstances(cache, node))
    }

    /// Why the attacher has failed last.
    pub fn error(self) -> Option<&'a str> {
        let status = self.0.status.as_ref()?;
        let error = if self.is_deleted() {
            &status.detach_error
        } else {
            &status.attach_error
        };
        error.as_ref()?.message.as_deref()
    }

    /// Makes it leaving.
    pub fn recall(self) -> Request {
        self.leave("true")
    }

    /// Makes it leaving, so that the deletion of its Node proves nothing.
    pub fn abandon(self) -> Request {
        self.leave(ABANDONED)
    }

    /// See [`Self::abandon`].
    pub fn is_abandoned(self) -> bool {
        annotation(&self.0.metadata, LEAVING) == Some(ABANDONED)
    }

    fn leave(self, how: &str) -> Request {
        let patch = json!({"metadata": {"resourceVersion": self.0.metadata.resource_version, "annotations": {LEAVING: how}}});
        WRITER.patch::<VolumeAttachment>(&self.key(), patch)
    }

    /// Has the driver detach the volume. The caller must have a proof that its node does not write.
    pub fn detach(self) -> Request {
        assert!(
            self.is_leaving(),
            "the node may still begin to use {}",
            self.unique_name()
        );
        WRITER.delete::<VolumeAttachment>(&self.key(), &self.0.metadata)
    }
}
