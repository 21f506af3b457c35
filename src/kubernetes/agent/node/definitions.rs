//! [`DefinitionRoom`] limits the memory for the decoded definitions of a node's pods.
//!
//! The leader's memory guard acts when a pod is created. The pod's node makes a second decoded copy much later, when the
//! pod is bound, and that node may be the leader. One message may bring many pods. So each pod is checked as soon as it
//! is decoded, and not when the agent receives the whole message.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Pod, PodStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kagero_resource::cache::decoded_pod_bytes;
use kagero_resource::cache::pods::is_terminated;

use super::super::bounds::{DEFINITION_BYTES_PER_POD, NODE_DEFINITION_BYTES_MIN};
use super::super::types::{DesiredPod, Uid};
use super::{Agent, has_started};

/// The memory that is left for the new pods in one message from the leader.
#[derive(Debug)]
pub struct DefinitionRoom {
    used_bytes: u64,
    bytes_max: u64,
    is_full_set: bool,
    /// For each pod of the message that the agent already has: whether it was rejected because of this limit.
    is_rejected: BTreeMap<Uid, bool>,
}

impl Agent {
    /// The memory that is left for a message with these pods. `is_full_set` says whether it has all pods of the node.
    pub fn definition_room(&self, uids: &[Uid], is_full_set: bool) -> DefinitionRoom {
        // The agent soon drops the definition of a pod whose final phase is stored, so such a pod does not count.
        let decoded = self.pods.values().filter(|pod| {
            let assignment = pod.desired.as_ref();
            !pod.is_compact() && assignment.is_some_and(|wanted| !is_terminated(&wanted.pod))
        });
        let known = uids.iter().filter_map(|uid| {
            let pod = self.pods.get(uid).filter(|pod| pod.desired.is_some())?;
            Some((uid.clone(), pod.definition_bytes.is_none()))
        });
        let for_all_pods = self.node.pods_max.saturating_mul(DEFINITION_BYTES_PER_POD);
        DefinitionRoom {
            used_bytes: decoded.filter_map(|pod| pod.definition_bytes).sum(),
            bytes_max: for_all_pods.max(NODE_DEFINITION_BYTES_MIN),
            is_full_set,
            is_rejected: known.collect(),
        }
    }
}

impl DefinitionRoom {
    /// Wraps a pod that was decoded from `json`. If a new pod does not fit, its definition is dropped, and the agent
    /// will reject the pod. `never_ran` means that no other node can ever have run the pod.
    pub fn admit(&mut self, pod: Pod, json: &[u8], never_ran: bool) -> DesiredPod {
        let bytes = decoded_pod_bytes(&pod, json) as u64;
        let uid = pod.metadata.uid.as_ref();
        let was_rejected = uid.and_then(|uid| self.is_rejected.get(uid)).copied();
        // A pod that an earlier agent has started is not new.
        let is_inherited = self.is_full_set && has_started(&pod);
        let fits = is_inherited || self.used_bytes + bytes <= self.bytes_max;
        if was_rejected.unwrap_or(!fits) {
            return DesiredPod {
                lack_of_room: Some((bytes, self.used_bytes, self.bytes_max)),
                ..DesiredPod::new(without_definition(pod), never_ran)
            };
        }
        if was_rejected.is_none() && !(is_inherited && is_terminated(&pod)) {
            self.used_bytes += bytes;
        }
        DesiredPod {
            bytes,
            ..DesiredPod::new(pod, never_ran)
        }
    }
}

/// Keeps only the fields that the agent needs to report a pod as failed or as gone.
fn without_definition(pod: Pod) -> Pod {
    let meta = pod.metadata;
    Pod {
        metadata: ObjectMeta {
            name: meta.name,
            namespace: meta.namespace,
            uid: meta.uid,
            generation: meta.generation,
            deletion_timestamp: meta.deletion_timestamp,
            owner_references: meta.owner_references,
            ..ObjectMeta::default()
        },
        spec: None,
        status: pod.status.map(|status| PodStatus {
            phase: status.phase,
            reason: status.reason,
            message: status.message,
            start_time: status.start_time,
            ..PodStatus::default()
        }),
    }
}
