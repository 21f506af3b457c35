//! What the Ingress server reads from Nodes, and what it records in its own.

use actix::Recipient;
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kagero_protocol::messages::Submit;
use kagero_protocol::registration::read_registration;
use kagero_records::site_traffic::LISTENERS;
use kagero_replica::replica::Replica;
use kagero_resource::cache::ingresses::{SERVES_INGRESS, SERVES_OWN_ADDRESSES};
use kagero_resource::cache::nodes::{INCARNATION, join_token};
use kagero_resource::cache::storage::annotation;
use kagero_resource::{ObjectKey, Request, Writer};
use kagero_store::View;
use serde::Deserialize;
use serde_json::{Map, json};
use tokio::time::sleep;

use super::RETRY_INTERVAL;

const WRITER: Writer = Writer {
    user: "system:kagero:ingress-server",
};
/// How often [`withdraw`] tries its write. The attempts outlast an election.
const WITHDRAW_ATTEMPTS_MAX: usize = 15;

/// Where a node serves Ingresses.
#[derive(Clone, Copy, Default)]
pub(super) struct Serving {
    pub(super) at_node: bool,
    pub(super) at_own_addresses: bool,
}

/// A Node, without its spec and status.
pub(super) fn read_node(view: &View, name: &str) -> Option<Node> {
    #[derive(Deserialize)]
    struct Stored {
        metadata: ObjectMeta,
    }
    let record = view.get(&format!("nodes//{name}"))?;
    let Stored { metadata } = serde_json::from_slice(&record.value).ok()?;
    Some(Node {
        metadata,
        ..Node::default()
    })
}

/// The host part of a Node's peer address. Nodes with the same host run on one machine and share its ports.
pub(super) fn host_of(node: &Node) -> Option<String> {
    let (_, contact) = read_registration(node)?;
    let (host, _) = contact.address.rsplit_once(':')?;
    Some(host.to_owned())
}

/// The write that makes a Node's annotations say where its process serves. `None` if they do. `listeners` is the value of
/// [`LISTENERS`].
pub(super) fn correction(node: &Node, serving: Serving, listeners: &str) -> Option<Request> {
    // A leader would refuse a worker's whole write.
    let tells_listeners = serving.at_node && join_token(node).is_none();
    let node = &node.metadata;
    let incarnation = |is_set: bool| annotation(node, INCARNATION).filter(|_| is_set);
    let mut changes = Map::new();
    for (name, wanted) in [
        (SERVES_INGRESS, incarnation(serving.at_node)),
        (SERVES_OWN_ADDRESSES, incarnation(serving.at_own_addresses)),
        (LISTENERS, tells_listeners.then_some(listeners)),
    ] {
        if annotation(node, name) != wanted {
            changes.insert(name.to_owned(), json!(wanted));
        }
    }
    let name = node.name.as_ref().filter(|_| !changes.is_empty())?;
    let patch = json!({"metadata": {"annotations": changes}});
    Some(WRITER.patch::<Node>(&ObjectKey::new("", name), patch))
}

/// For a node without an Ingress server: gives up the ports that an earlier process of the node had, so that a
/// LoadBalancer can get them. `replica` must skip the states from before this process registered.
pub async fn withdraw(name: String, mut replica: Replica, submit: Recipient<Submit>) {
    let node = replica
        .next()
        .await
        .and_then(|update| read_node(&update.view, &name));
    drop(replica);
    let Some(request) = node.and_then(|node| correction(&node, Serving::default(), "")) else {
        return;
    };
    for _ in 0..WITHDRAW_ATTEMPTS_MAX {
        if Submit::one(&submit, request.clone()).await.is_ok() {
            return;
        }
        sleep(RETRY_INTERVAL).await;
    }
    tracing::warn!(
        "cannot give up the ports of Ingresses: run `kubectl annotate node {name} {SERVES_INGRESS}-`"
    );
}
