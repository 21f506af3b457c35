//! [`NodeWarnings`] writes Events about this node's own Node, with or without a replica.

use std::rc::Rc;
use std::time::Duration;

use actix::Recipient;
use kagero_control::{EventSource, Level, event};
use kagero_interfaces::clock::Clock;
use kagero_interfaces::entropy::Entropy;
use kagero_protocol::errors::stopping;
use kagero_protocol::messages::Submit;
use kagero_protocol::registration::decode_registered_node;
use kagero_replica::replica::Replica;
use kagero_resource::Status;
use tokio::time::sleep;

/// The pause after a failed write. A new cluster needs a moment until it has the Event's namespace.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// Writes warnings that must not be lost, although the node may have no cluster yet.
#[derive(Clone)]
pub struct NodeWarnings {
    /// This node's name.
    pub node: String,
    /// A state that contains this node's Node.
    pub replica: Replica,
    /// Takes this node's writes.
    pub submit: Recipient<Submit>,
    /// Dates the Events.
    pub clock: Rc<dyn Clock>,
    /// Names the Events.
    pub entropy: Entropy,
}

impl NodeWarnings {
    /// Waits until this node is registered, and tries until the Event is stored. Fails only if the node stops.
    pub async fn write(&self, reason: &str, message: &str) -> Result<(), Status> {
        let (mut replica, key) = (self.replica.clone(), format!("nodes//{}", self.node));
        let meta = loop {
            let view = replica.next().await.ok_or_else(stopping)?.view;
            if let Some((node, ..)) = view
                .get(&key)
                .and_then(|record| decode_registered_node(&record.value))
            {
                break node.metadata;
            }
        };
        let source = EventSource::core("kagero-node", "Node", &meta);
        let (now, mut entropy) = (self.clock.wall_time(), self.entropy.clone());
        let request = event(source, Level::Warning, reason, message, now, &mut entropy);
        loop {
            let replies = self.submit.send(Submit(vec![request.clone()])).await;
            match replies.map_err(|_| stopping())?.pop() {
                Some(Err(refused)) if refused.reason != "AlreadyExists" => {
                    tracing::debug!(reason, %refused, "cannot write an Event; trying again");
                }
                _ => return Ok(()),
            }
            sleep(RETRY_DELAY).await;
        }
    }
}
