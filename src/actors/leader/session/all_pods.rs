//! Sends a node all its pods when a session opens. These pods may be most of the cluster's state, so the session
//! encodes them with pauses. Meanwhile it handles no other message, so later changes and leases arrive after these pods.

use actix::prelude::*;
use bytes::Bytes;
use k8s_openapi::api::core::v1::Pod;
use kagero_env::pace::Pace;
use kagero_resource::cache::pods::has_finished_without_containers;
use kagero_resource::{Cache, ObjectKey};
use tokio::time::Instant;

use super::{Assign, NodeSession};
use crate::protocol::node_messages::{WireMap, WirePod};

/// Sends the node all its pods, like an [`Assign`] with `full`.
#[derive(Message)]
#[rtype(result = "()")]
pub(in crate::leader) struct AssignAll {
    /// The cache that contains the pods.
    pub(in crate::leader) cache: Cache,
    /// Each pod's key, and whether it is certain that no node has run the pod.
    pub(in crate::leader) pods: Vec<(ObjectKey, bool)>,
    /// The objects that the pods read, such as ConfigMaps and Secrets.
    pub(in crate::leader) maps: Vec<WireMap>,
    /// Whether to poll the node at once, because pods wait for a lease.
    pub(in crate::leader) poll: bool,
}

/// Encodes a pod for its node. `never_ran` means that it is certain that no node has run the pod.
pub(in crate::leader) fn encode_pod(pod: &Pod, never_ran: bool) -> WirePod {
    let json = serde_json::to_vec(pod).expect("API objects have only string keys");
    WirePod {
        uid: pod.metadata.uid.clone().unwrap_or_default(),
        pod: json.into(),
        never_ran,
        signature: Bytes::new(),
    }
}

async fn encode_all(all: AssignAll) -> Assign {
    let (mut upsert, mut pace) = (Vec::new(), Pace::start());
    for (key, never_ran) in all.pods {
        // Skip finished pods that never had a container. There may be thousands, and the node has nothing to clean up.
        if let Some(pod) = all.cache.get::<Pod>(&key)
            && !has_finished_without_containers(pod)
        {
            upsert.push(encode_pod(pod, never_ran));
        }
        pace.pause_if_due().await;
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
        let began = Instant::now();
        ctx.wait(encoding.map(move |assign, session, ctx| {
            // The session has neither polled the node nor read its messages, so this time does not count as silence.
            session.last_heard += began.elapsed();
            <Self as Handler<Assign>>::handle(session, assign, ctx);
        }));
    }
}
