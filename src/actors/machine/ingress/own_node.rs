//! What the Ingress server reads from Nodes, and what it records in its own.

use actix::Recipient;
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kagero_cluster::replica::Replica;
use kagero_protocol::messages::Submit;
use kagero_protocol::registration::read_registration;
use kagero_resource::cache::ingresses::{SERVES_INGRESS, SERVES_OWN_ADDRESSES};
use kagero_resource::cache::nodes::INCARNATION;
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

/// The write that makes a Node's annotations say where its process serves. `None` if they do.
pub(super) fn correction(node: &ObjectMeta, serving: Serving) -> Option<Request> {
    let mut changes = Map::new();
    for (name, is_set) in [
        (SERVES_INGRESS, serving.at_node),
        (SERVES_OWN_ADDRESSES, serving.at_own_addresses),
    ] {
        let wanted = annotation(node, INCARNATION).filter(|_| is_set);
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
    let Some(request) = node.and_then(|node| correction(&node.metadata, Serving::default())) else {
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
