//! Keeps a Node's status in sync with the description that the node sends. An unchanged description is not written.

use actix::prelude::*;
use serde_json::json;

use super::NodeSession;
use crate::actors::leader::node_status::{node_status, set_condition_times};
use crate::actors::protocol::node_messages::NodeDescription;

impl NodeSession {
    /// Writes the node's description to the store, if it has changed.
    pub(super) fn store_description(
        &mut self,
        description: &NodeDescription,
        ctx: &mut Context<Self>,
    ) {
        let name = &self.target.name;
        if let Some(reported_ms) = description.wall_ms {
            let now = self.actors.clock.wall();
            self.clock
                .compare(name, reported_ms, now, &self.actors.metrics);
        }
        let mut status = node_status(name, &self.target.machine, description, &self.clock);
        let is_ready = description.problem.is_none();
        if self.ready.written == is_ready && self.last_status.as_ref() == Some(&status) {
            return;
        }
        let previous = self.last_status.replace(status.clone());
        set_condition_times(&mut status, previous.as_ref(), &json!(self.now()));
        if self.ready.written != is_ready {
            status["conditions"][0]["lastTransitionTime"] = json!(self.now());
        }
        self.ready.written = is_ready;
        self.status = Some(status);
        self.write(ctx);
    }
}
