//! When a node reports that its machine will be terminated, this module records the deadline in the Node object.
//!
//! The controllers and the `Membership` actor read the deadline from the Node object.

use std::time::Duration;

use actix::prelude::*;
use jiff::{SignedDuration, Timestamp};
use kagero_protocol::messages::Submit;
use kagero_protocol::registration::announce_termination;
use kagero_resource::Request;
use kagero_resource::cache::nodes::TerminationNotice;

use super::{NodeSession, RETRY_DELAY_MS, may_succeed_unchanged};

/// Two deadlines count as equal if they differ by less than this tolerance. A node reports only the remaining time, so
/// the computed deadline varies with the delay of the message.
const DEADLINE_TOLERANCE: SignedDuration = SignedDuration::from_secs(5);

impl NodeSession {
    /// Handles a node's report that its machine will be terminated in `remaining_ms` milliseconds. `None` means that
    /// the termination was cancelled.
    pub(super) fn on_termination_notice(
        &mut self,
        remaining_ms: Option<u64>,
        ctx: &mut Context<Self>,
    ) {
        let now = self.deps.clock.wall_time();
        let deadline_after = |ms| now.checked_add(Duration::from_millis(ms));
        let deadline = remaining_ms.map(|ms| deadline_after(ms).unwrap_or(Timestamp::MAX));
        let is_unchanged = match (self.terminates_at, deadline) {
            (Some(old), Some(new)) => old.duration_since(new).abs() < DEADLINE_TOLERANCE,
            (old, new) => old == new,
        };
        if is_unchanged {
            return;
        }
        self.terminates_at = deadline;
        let node = self.target.name.clone();
        let notice = deadline.map(|deadline| TerminationNotice {
            incarnation: self.target.id.to_string(),
            since: now,
            deadline,
        });
        tracing::warn!(
            node,
            ?deadline,
            "a node announced, moved or withdrew its termination"
        );
        let (request, submit) = (
            announce_termination(&node, notice.as_ref()),
            &self.deps.submit,
        );
        let write_task = write_with_retries(request, submit.clone(), node).into_actor(self);
        let previous_task = self.notice_task.replace(ctx.spawn(write_task));
        if let Some(previous_task) = previous_task {
            ctx.cancel_future(previous_task);
        }
    }
}

/// Retries a write until it succeeds, fails permanently, or the session ends.
async fn write_with_retries(request: Request, submit: Recipient<Submit>, node: String) {
    loop {
        // No answer means that the leader's own node is stopping.
        let Ok(replies) = submit.send(Submit(vec![request.clone()])).await else {
            return;
        };
        match replies.into_iter().next() {
            Some(Err(refused)) if may_succeed_unchanged(&refused) => {
                tracing::info!(node, %refused, "cannot write a node's termination notice; trying again");
                tokio::time::sleep(Duration::from_millis(RETRY_DELAY_MS)).await;
            }
            Some(Err(refused)) => {
                tracing::warn!(node, %refused, "cannot write a node's termination notice");
                return;
            }
            Some(Ok(_)) | None => return,
        }
    }
}
