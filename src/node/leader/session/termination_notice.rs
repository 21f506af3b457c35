//! When a node reports that its machine will be terminated, this module records the deadline in the Node object.
//!
//! The controllers and the `Membership` actor read the deadline from the Node object.

use std::time::Duration;

use actix::prelude::*;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Node;
use kagero_protocol::messages::Submit;
use kagero_protocol::registration::{SHUTDOWN_FOLLOWS_MS, announce_shutdown, announce_termination};
use kagero_resource::Request;
use kagero_resource::cache::nodes::TerminationNotice;
use kagero_resource::cache::shutdown::shuts_down;

use super::{NodeSession, RETRY_DELAY_MS, may_succeed_unchanged};

/// Two deadlines count as equal if they differ by less than this tolerance. A node reports only the remaining time, so
/// the computed deadline varies with the delay of the message.
const DEADLINE_TOLERANCE: SignedDuration = SignedDuration::from_secs(5);

/// Whether a machine is taken away at its notice's deadline, or waits for its pods.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum NoticeKind {
    #[default]
    Eviction,
    Shutdown,
}

impl NoticeKind {
    pub(crate) fn of(node: &Node) -> Self {
        if shuts_down(node) {
            Self::Shutdown
        } else {
            Self::Eviction
        }
    }
}

impl NodeSession {
    /// Handles a node's report that its machine will be terminated in `remaining_ms` milliseconds. `None` means that
    /// the termination was cancelled.
    pub(super) fn on_termination_notice(
        &mut self,
        remaining_ms: Option<u64>,
        ctx: &mut Context<Self>,
    ) {
        if remaining_ms == Some(SHUTDOWN_FOLLOWS_MS) {
            self.next_notice_kind = NoticeKind::Shutdown;
            return;
        }
        let kind = std::mem::take(&mut self.next_notice_kind);
        let now = self.deps.clock.wall_time();
        let deadline_after = |ms| now.checked_add(Duration::from_millis(ms));
        let deadline = remaining_ms.map(|ms| deadline_after(ms).unwrap_or(Timestamp::MAX));
        let is_unchanged = match (self.terminates_at, deadline) {
            (Some((old, old_kind)), Some(new)) => {
                old_kind == kind && old.duration_since(new).abs() < DEADLINE_TOLERANCE
            }
            (old, new) => old.is_none() && new.is_none(),
        };
        if is_unchanged {
            return;
        }
        self.terminates_at = deadline.map(|deadline| (deadline, kind));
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
        let request = match notice.as_ref() {
            Some(notice) if kind == NoticeKind::Shutdown => announce_shutdown(&node, notice),
            notice => announce_termination(&node, notice),
        };
        let write_task =
            write_with_retries(request, self.deps.submit.clone(), node).into_actor(self);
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
