//! Keeps a Node's status in sync with the description (capacity and health) that the node sends. An unchanged
//! description is not written.

use actix::prelude::*;
use kagero_protocol::node_messages::{FIRST_DESCRIPTION, NodeDescription};
use serde_json::json;

use super::NodeSession;
use crate::node_status::{node_status, set_condition_times};

impl NodeSession {
    /// Writes the node's description to the store, if it has changed.
    pub(super) fn store_description(
        &mut self,
        description: NodeDescription,
        ctx: &mut Context<Self>,
    ) {
        let name = &self.target.name;
        let was_skewed = self.clock_skew.is_skewed;
        // `wall_ms` is the time on the node's clock. Comparing it with the leader's clock detects clock skew.
        if let Some(reported_ms) = description.wall_ms {
            let now = self.deps.clock.wall_time();
            self.clock_skew
                .compare(name, reported_ms, now, &self.deps.metrics);
        }
        let description = NodeDescription {
            active_pods: 0,
            running_pods: 0,
            usage: Vec::new(),
            usage_missing: false,
            machine: None,
            // Only the release that it tells matters for the status.
            number: if description.number < FIRST_DESCRIPTION {
                0
            } else {
                FIRST_DESCRIPTION
            },
            wall_ms: None,
            ..description
        };
        let is_unchanged =
            description == self.last_description && was_skewed == self.clock_skew.is_skewed;
        let version = self.deps.version.get();
        let had_version = std::mem::replace(&mut self.last_version, version) == version;
        if is_unchanged && had_version && self.last_status.is_some() {
            return;
        }
        self.last_description = description;
        let description = &self.last_description;
        let mut status = node_status(
            name,
            &self.target.machine,
            description,
            &self.clock_skew,
            version,
        );
        let is_ready = description.problem.is_none();
        // `readiness.written` says whether the node was ready in the status that this session last wrote.
        if self.readiness.written == is_ready && self.last_status.as_ref() == Some(&status) {
            return;
        }
        let previous = self.last_status.replace(status.clone());
        set_condition_times(&mut status, previous.as_ref(), &json!(self.now_text()));
        if self.readiness.written != is_ready {
            // `set_condition_times` leaves the transition time of `Ready`, the first condition, to the caller.
            status["conditions"][0]["lastTransitionTime"] = json!(self.now_text());
        }
        self.readiness.written = is_ready;
        self.pending_status = Some(status);
        self.write_pending(ctx);
    }
}
