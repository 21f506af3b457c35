//! Polls a node, and marks it as not ready if it stays silent. In a large cluster, all these times are longer for a
//! worker that needs no lease.

use std::time::Duration;

use actix::prelude::*;
use kagero_protocol::node_messages::POLL_MS;
use kagero_protocol::wire::ToNode;
use kagero_replica::periodic::every;
use serde_json::json;
use tokio::time::Instant;

use super::{NodeSession, SILENCE_NOT_READY_MS};

/// If polls are not answered for this long, the connection is replaced, because the node may be using another
/// connection. This timeout is shorter than [`SILENCE_NOT_READY_MS`].
const POLL_TIMEOUT_MS: u64 = 4 * POLL_MS;
/// How often silence is checked.
const CHECK_INTERVAL_MS: u64 = 500;

impl NodeSession {
    fn slowed(&self, ms: u64) -> Duration {
        Duration::from_millis(ms) * self.slowdown
    }

    /// Fits the timers to the cluster's size. Call it only when the node's silence begins anew, because the time that
    /// is allowed for it may shrink.
    pub(super) fn set_timers(&mut self, ctx: &mut Context<Self>) {
        let mut slowdown = 1;
        if self.target.token.is_some() {
            if !self.target.needs_lease {
                slowdown = self.deps.slowdown.get();
            }
            if let Some(connection) = self.connection.upgrade() {
                connection.slow_down(slowdown);
                slowdown = connection.slowdown();
            }
        }
        if std::mem::replace(&mut self.slowdown, slowdown) == slowdown {
            return;
        }
        for timer in self.timers.into_iter().flatten() {
            ctx.cancel_future(timer);
        }
        let poll = |session: &mut Self, _: &mut Context<Self>| session.send(ToNode::Poll);
        // The node's actor learns of the new period with the next message.
        poll(self, ctx);
        self.timers = Some([
            every(ctx, self.slowed(CHECK_INTERVAL_MS), Self::check_silence),
            every(ctx, self.slowed(POLL_MS), poll),
        ]);
    }

    /// A node answers only when it is asked. So it is not silent while this lane stalls, or while its first dial waits.
    fn excuse_own_delay(&mut self) {
        let now = Instant::now();
        let mut delay = now - std::mem::replace(&mut self.silence_checked_at, now);
        if self.dial_waiter.is_none() || self.dial_count > 0 {
            delay = delay.saturating_sub(self.slowed(2 * CHECK_INTERVAL_MS));
        }
        self.last_heard = now.min(self.last_heard + delay);
    }

    /// Reconnects if polls are not answered. Marks the node as not ready if the node stays silent for even longer.
    fn check_silence(&mut self, ctx: &mut Context<Self>) {
        self.excuse_own_delay();
        let timeout = self.slowed(POLL_TIMEOUT_MS);
        if self.outbox.is_some() && self.last_heard.max(self.opened_at).elapsed() >= timeout {
            tracing::info!(
                node = self.target.name,
                "polls are not answered; reconnecting"
            );
            self.outbox = None;
        }
        if !self.readiness.written || self.last_heard.elapsed() < self.slowed(SILENCE_NOT_READY_MS)
        {
            return;
        }
        let seconds = self.slowed(SILENCE_NOT_READY_MS).as_secs();
        tracing::warn!(
            node = self.target.name,
            "node silent for {seconds} s; marked not ready"
        );
        self.readiness.written = false;
        self.last_status = None;
        let condition = json!({
            "type": "Ready",
            "status": "Unknown",
            "reason": "NodeStatusUnknown",
            "message": format!("nothing heard for {seconds} s"),
            "lastTransitionTime": self.now_text(),
        });
        self.pending_status = Some(json!({ "conditions": [condition] }));
        self.write_pending(ctx);
    }
}
