//! Deletes the Nodes of revoked workers. A worker is a node that only runs pods and has no replica of the cluster's
//! state. A worker is revoked if its name or its join token is on the revocation list.
//!
//! Deleting a worker's Node ends the worker's connection to the leader, and the worker's pods are replaced on other
//! nodes. A revoked worker cannot join again (`node/epochs/membership/workers.rs`).

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{ConfigMap, Node};
use kagero_csi::attachment::Attachment;
use kagero_resource::cache::nodes::join_token;
use kagero_resource::cache::{Cached, Change, Partial, split_key};
use kagero_resource::rbac::{REVOKED_KEY, Revoked};
use kagero_resource::{Cache, ObjectKey, Writer};
use rand::RngCore;
use serde_json::json;

use super::{Controller, Outcome, ReconcileError};

const WRITER: Writer = Writer {
    user: "system:kagero:node-revoker",
};

/// The controller of revoked workers.
#[derive(Debug, Default)]
pub struct RevokedNodes;

/// The key of the ConfigMap that lists revoked names and tokens.
fn revocation_list_key() -> ObjectKey {
    let (_, key) = split_key(REVOKED_KEY).expect("the key has a prefix, a namespace and a name");
    key
}

impl Controller for RevokedNodes {
    fn name(&self) -> &'static str {
        "node-revoker"
    }

    fn keys_for(&self, change: &Change, cache: &Cache) -> Vec<ObjectKey> {
        match change.kind_prefix.as_str() {
            Node::KIND_PREFIX => vec![change.key.clone()],
            Partial::<ConfigMap>::KIND_PREFIX if change.key == revocation_list_key() => {
                let workers = cache.list::<Node>();
                let workers = workers.filter(|(_, node)| join_token(node).is_some());
                workers.map(|(key, _)| key.clone()).collect()
            }
            _ => Vec::new(),
        }
    }

    fn kind_prefix(&self) -> &'static str {
        Node::KIND_PREFIX
    }

    fn reconcile(
        &self,
        cache: &Cache,
        key: &ObjectKey,
        _now: Timestamp,
        _entropy: &mut dyn RngCore,
    ) -> Result<Outcome, ReconcileError> {
        let mut outcome = Outcome::default();
        let node = cache.get::<Node>(key);
        let Some((node, token)) = node.and_then(|node| Some((node, join_token(node)?))) else {
            return Ok(outcome);
        };
        let list = cache.get::<Partial<ConfigMap>>(&revocation_list_key());
        let revoked = Revoked::read(list.map(|list| &**list.json()));
        if !revoked.nodes.contains(&key.name) && !revoked.tokens.contains(&token) {
            return Ok(outcome);
        }
        // Its containers run on.
        for attachment in Attachment::on_node(cache, &key.name).filter(|it| !it.is_abandoned()) {
            outcome.write(attachment.abandon());
        }
        if !outcome.writes.is_empty() {
            return Ok(outcome);
        }
        if node.metadata.deletion_timestamp.is_none() {
            outcome.write(WRITER.delete::<Node>(key, &node.metadata));
        } else {
            // The Node is already being deleted. Remove all its finalizers, because while the Node exists, the leader
            // keeps sending Secrets to the worker.
            let patch = json!({ "metadata": { "uid": node.metadata.uid, "finalizers": null } });
            outcome.write(WRITER.patch::<Node>(key, patch));
        }
        Ok(outcome)
    }
}

#[cfg(test)]
mod tests {
    use kagero_resource::cache::nodes::CONTACT;

    use super::*;
    use crate::world::{Reconcile, World};

    #[test]
    fn revoked_workers_are_deleted_but_nodes_without_a_join_token_stay() {
        let mut world = World::new();
        world.create("namespaces", json!({"metadata": {"name": "kube-system"}}));
        for (name, token) in [
            ("n1", None),
            ("a", Some("spot")),
            ("b", Some("spot")),
            ("c", Some("other")),
        ] {
            // The annotation `CONTACT` names the token with which the node has joined.
            let contact_json = json!({"api": "", "token": token}).to_string();
            let meta = json!({"name": name, "finalizers": ["example.com/keep"], "annotations": {CONTACT: contact_json}});
            world.create("nodes", json!({"metadata": meta}));
        }
        world.settle(&[&RevokedNodes]);
        assert_eq!(world.cluster_scoped_names::<Node>().len(), 4);
        let meta = json!({"name": "kagero-revoked", "namespace": "kube-system"});
        let data = json!({"nodes": "n1\na\n"});
        world.create("configmaps", json!({"metadata": meta, "data": data}));
        world.settle(&[&RevokedNodes]);
        assert_eq!(world.cluster_scoped_names::<Node>(), ["b", "c", "n1"]);
        world.patch(
            "configmaps/kube-system/kagero-revoked",
            json!({"data": {"tokens": "spot"}}),
        );
        world.settle(&[&RevokedNodes]);
        assert_eq!(world.cluster_scoped_names::<Node>(), ["c", "n1"]);
    }
}
