//! Which nodes can take a volume that moves through its repository. Release 617c2f7c takes only packed folders, so a
//! newer node marks its Node while the cluster has claims.

use k8s_openapi::api::core::v1::Node;
use kagero_resource::cache::nodes::{INCARNATION, has_runtime, is_ready, join_token};
use kagero_resource::cache::storage::annotation;
use kagero_resource::{ObjectKey, Request};
use kagero_store::View;
use serde_json::json;

use crate::backup::WRITER;

/// Annotation of a Node: its [`INCARNATION`], so that the mark does not outlive a return to the older release.
const MARK: &str = "kagero.dev/reads-repositories";

fn is_marked(node: &Node) -> bool {
    annotation(&node.metadata, MARK) == annotation(&node.metadata, INCARNATION)
}

/// The request that marks the Node with this JSON, unless it is marked.
pub(crate) fn mark_request(stored: &[u8]) -> Option<Request> {
    let node: Node = serde_json::from_slice(stored)
        .ok()
        .filter(|node| !is_marked(node))?;
    let patch =
        json!({"metadata": {"annotations": {MARK: annotation(&node.metadata, INCARNATION)}}});
    Some(WRITER.patch::<Node>(&ObjectKey::new("", node.metadata.name?), patch))
}

/// Whether each node to which a volume may move is marked.
pub(super) fn all_read_repositories(view: &View) -> bool {
    view.range("nodes//").all(|(_, stored)| {
        serde_json::from_slice::<Node>(&stored.value).is_ok_and(|node| {
            is_marked(&node)
                || !is_ready(&node)
                || !has_runtime(&node)
                || join_token(&node).is_some()
        })
    })
}

#[cfg(test)]
mod tests {
    use kagero_replica::testing::store::write;
    use kagero_store::Store;

    use super::*;

    #[test]
    fn a_node_that_has_gone_back_gets_packed_volumes() {
        for (incarnation, expected) in [("1", true), ("2", false)] {
            let metadata =
                json!({"name": "n", "annotations": {MARK: "1", INCARNATION: incarnation}});
            let status = json!({"conditions": [{"type": "Ready", "status": "True"}]});
            let (mut store, node) = (
                Store::new(),
                json!({"metadata": metadata, "status": status}).to_string(),
            );
            write(&mut store, "nodes//n", Some(&node));
            assert_eq!(all_read_repositories(&store.view()), expected);
            assert_eq!(mark_request(node.as_bytes()).is_none(), expected);
        }
    }
}
