//! Sends a node all its pods when a session opens. These pods may be most of the cluster's state, so the session
//! yields while it encodes them. Meanwhile it handles no other message, so later changes and leases arrive after these pods.

use actix::prelude::*;
use bytes::Bytes;
use k8s_openapi::api::core::v1::Pod;
use kagero_protocol::node_messages::{WireMap, WirePod};
use kagero_resource::cache::pods::has_finished_without_containers;
use kagero_resource::{Cache, ObjectKey};

use super::{Assign, NodeSession, PART_BYTES};

/// Sends the node all its pods, like an [`Assign`] with `full`.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct AssignAll {
    /// The cache that contains the pods.
    pub(crate) cache: Cache,
    /// Each pod's key, and whether it is certain that no node has run the pod.
    pub(crate) pods: Vec<(ObjectKey, bool)>,
    /// The objects that the pods read, such as ConfigMaps and Secrets.
    pub(crate) maps: Vec<WireMap>,
    /// Whether to poll the node at once, because pods wait for a lease.
    pub(crate) poll: bool,
}

/// Encodes a pod for its node. `never_ran` means that it is certain that no node has run the pod.
pub(crate) fn encode_pod(pod: &Pod, never_ran: bool) -> WirePod {
    let json = serde_json::to_vec(pod).expect("API objects have only string keys");
    WirePod {
        uid: pod.metadata.uid.clone().unwrap_or_default(),
        pod: json.into(),
        never_ran,
        signature: Bytes::new(),
    }
}

async fn encode_all(all: AssignAll) -> Assign {
    let (mut upsert, mut bytes) = (Vec::new(), 0);
    for (key, never_ran) in all.pods {
        // Skip finished pods that never had a container. There may be thousands, and the node has nothing to clean up.
        if let Some(pod) = all.cache.get::<Pod>(&key)
            && !has_finished_without_containers(pod)
        {
            let encoded = encode_pod(pod, never_ran);
            bytes += encoded.pod.len();
            upsert.push(encoded);
        }
        if bytes >= PART_BYTES {
            bytes = 0;
            tokio::task::yield_now().await;
        }
    }
    Assign {
        full: true,
        maps: all.maps,
        upsert,
        remove: Vec::new(),
        poll: all.poll,
    }
}

impl Handler<AssignAll> for NodeSession {
    type Result = ();

    fn handle(&mut self, all: AssignAll, ctx: &mut Self::Context) {
        let encoding = encode_all(all).into_actor(self);
        ctx.wait(encoding.map(|assign, session, ctx| {
            <Self as Handler<Assign>>::handle(session, assign, ctx);
        }));
    }
}
