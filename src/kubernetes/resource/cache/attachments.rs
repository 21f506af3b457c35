//! Finds the VolumeAttachments that Kagero has made, by their node and by their volume.

use std::sync::Arc;

use k8s_openapi::api::storage::v1::VolumeAttachment;

use super::indexed::Indexed;
use super::storage::annotation;
use super::{Cache, ObjectKey};

/// Annotation of a VolumeAttachment that Kagero has made: its volume's driver and handle.
pub const VOLUME: &str = "kagero.dev/volume";

impl Indexed for VolumeAttachment {
    fn update_indexes(cache: &mut Cache, key: &Arc<ObjectKey>, versions: [Option<&Self>; 2]) {
        let volumes = versions.map(|it| annotation(&it?.metadata, VOLUME));
        cache.attachments_by_volume.update(key, volumes);
        let own = versions.map(|it| it.filter(|it| annotation(&it.metadata, VOLUME).is_some()));
        let nodes = own.map(|it| Some(it?.spec.node_name.as_str()));
        cache.attachments_by_node.update(key, nodes);
    }
}

/// The attachments of one node.
pub fn on_node<'a>(
    cache: &'a Cache,
    node: &str,
) -> impl Iterator<Item = &'a VolumeAttachment> + use<'a> {
    let keys = cache.attachments_by_node.keys_after(node, None);
    keys.filter_map(|key| Some(&**cache.get::<VolumeAttachment>(key)?))
}

/// The attachments with this value of [`VOLUME`].
pub fn of_volume<'a>(
    cache: &'a Cache,
    volume: &str,
) -> impl Iterator<Item = &'a VolumeAttachment> + use<'a> {
    let keys = cache.attachments_by_volume.keys_after(volume, None);
    keys.filter_map(|key| Some(&**cache.get::<VolumeAttachment>(key)?))
}
