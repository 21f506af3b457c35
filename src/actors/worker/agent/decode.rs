//! Decodes an assignment: the pods that the leader wants this node to run, and the objects that those pods read.
//! An assignment may be many megabytes in size, so decoding runs outside of the node's main thread.

use std::sync::Arc;

use bytes::Bytes;
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolume, Secret};
use kagero_agent::{Data, DefinitionRoom, DesiredPod, Uid};
use kagero_resource::cache::reads::ReadTarget;
use serde::de::DeserializeOwned;
use tracing::error;

use crate::protocol::node_messages::{WireMap, WirePod};

/// A decoded assignment.
#[derive(Default)]
pub(super) struct DecodedAssignment {
    /// The ConfigMaps, Secrets and volumes that the pods read. `None` means that the object is absent or unreadable.
    pub(super) maps: Vec<(ReadTarget, Option<Arc<Data>>)>,
    pub(super) pods: Vec<DesiredPod>,
    /// UIDs of the pods that cannot be decoded.
    pub(super) unreadable: Vec<Uid>,
}

impl DecodedAssignment {
    /// Creates the result for an assignment that cannot be decoded at all.
    pub(super) fn unreadable(uids: Vec<Uid>) -> Self {
        Self {
            unreadable: uids,
            ..Self::default()
        }
    }
}

/// How many bytes must be decoded.
pub(super) fn total_bytes(maps: &[WireMap], pods: &[WirePod]) -> usize {
    let maps = maps.iter().filter_map(|map| map.object.as_ref());
    let pods = pods.iter().map(|wire_pod| &wire_pod.pod);
    maps.chain(pods).map(Bytes::len).sum()
}

/// Decodes all objects and pods of an assignment.
pub(super) fn decode_all(
    maps: Vec<WireMap>,
    pods: Vec<WirePod>,
    mut room: DefinitionRoom,
) -> DecodedAssignment {
    let mut decoded = DecodedAssignment::default();
    for WireMap { target, object } in maps {
        let data = object.map(|json| decode_data(&target, &json)).transpose();
        let data = data.unwrap_or_else(|error| {
            error!(object = ?target, %error, "cannot decode a ConfigMap or Secret; pods do not see it");
            None
        });
        decoded.maps.push((target, data.map(Arc::new)));
    }
    for wire_pod in pods {
        match serde_json::from_slice(&wire_pod.pod) {
            Ok(pod) => {
                let desired = room.admit(pod, &wire_pod.pod, wire_pod.never_ran);
                decoded.pods.push(desired);
            }
            // Skip only this pod, so that the node stays Ready. If the whole node failed, all its pods would be
            // evicted, and the unreadable pod would then make the next node fail too.
            Err(error) => {
                error!(uid = wire_pod.uid, %error, "an assigned pod cannot be read");
                decoded.unreadable.push(wire_pod.uid);
            }
        }
    }
    decoded
}

fn decode_data(target: &ReadTarget, json: &Bytes) -> Result<Data, serde_json::Error> {
    fn decode<T: DeserializeOwned + Into<Data>>(json: &Bytes) -> Result<Data, serde_json::Error> {
        serde_json::from_slice::<T>(json).map(Into::into)
    }
    match target {
        ReadTarget::ConfigMap(_) => decode::<ConfigMap>(json),
        ReadTarget::Secret(_) | ReadTarget::NodeGenerated(_) => decode::<Secret>(json),
        ReadTarget::Claim(_) => decode::<PersistentVolume>(json),
    }
}
