//! Keeps this node's [`Offer`] in its Node.

use std::time::Duration;

use k8s_openapi::api::core::v1::Node;
use kagero_protocol::messages::Submit;
use kagero_protocol::registration::decode_registered_node;
use kagero_resource::cache::addresses::{OFFER, Offer};
use kagero_resource::{ObjectKey, Writer};
use serde_json::json;
use tokio::sync::watch;
use tokio::time::sleep;

use crate::worker::node_warnings::NodeWarnings;

const WRITER: Writer = Writer {
    user: "system:kagero:address-keeper",
};
/// The pause after a write, in which it comes back in the state.
const WRITE_PAUSE: Duration = Duration::from_millis(500);
/// The pause after a write that was forbidden.
const REFUSAL_PAUSE: Duration = Duration::from_secs(60);

/// Runs until the node stops.
pub(super) async fn keep_published(mut offers: watch::Receiver<Offer>, own_node: NodeWarnings) {
    let (mut replica, key) = (
        own_node.replica.clone(),
        format!("nodes//{}", own_node.node),
    );
    // The Node's revision and its offer; `None` while there is no Node.
    let mut stored: Option<(_, Option<Offer>)> = None;
    let mut has_warned = false;
    let mut pause = Box::pin(sleep(Duration::ZERO));
    loop {
        let offer = offers.borrow_and_update().clone();
        let is_outdated = stored
            .as_ref()
            .is_some_and(|it| it.1.as_ref() != Some(&offer));
        tokio::select! {
            biased;
            () = &mut pause, if is_outdated => {}
            Ok(()) = offers.changed() => continue,
            update = replica.next() => {
                let Some(update) = update else { return };
                let record = update.view.get(&key);
                if record.map(|it| it.mod_revision) != stored.as_ref().map(|it| it.0) {
                    stored = record.and_then(|record| {
                        let (node, ..) = decode_registered_node(&record.value)?;
                        Some((record.mod_revision, Offer::of(&node.metadata)))
                    });
                }
                continue;
            }
        }
        let patch = json!({"metadata": {"annotations": {OFFER: json!(offer).to_string()}}});
        let request = WRITER.patch::<Node>(&ObjectKey::new("", &*own_node.node), patch);
        let Ok(mut replies) = own_node.submit.send(Submit(vec![request])).await else {
            return;
        };
        pause.set(sleep(WRITE_PAUSE));
        match replies.pop() {
            Some(Err(refusal)) if refusal.code == 403 => {
                pause.set(sleep(REFUSAL_PAUSE));
                if !std::mem::replace(&mut has_warned, true) {
                    let message = format!(
                        "this node may not hold addresses ({refusal}): a worker needs a token that was made with \
                         --serve-ingresses, and members of its own version"
                    );
                    super::warn(own_node.clone(), message).await;
                }
            }
            Some(Err(error)) => tracing::debug!(%error, "cannot offer to hold addresses yet"),
            _ => {}
        }
    }
}
