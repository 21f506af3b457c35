//! Limits how much is rendered. *Rendering* turns a pod's definition into container specs and volume files.
//!
//! The limits have two reasons. Rendered data stays in memory until the runtime has taken it. Also, rendering blocks
//! the node's only thread.

use std::collections::BTreeMap;

use super::super::bounds::{POD_RENDERED_BYTES_MAX, RENDERED_BYTES_MAX, STEP_BYTES_MAX};
use super::super::types::Uid;

/// Counts the rendered bytes of all pods. Invariant: `total_bytes` is the sum of `by_ticket`, and `by_pod` has the sum for
/// each pod.
#[derive(Debug, Default)]
pub(crate) struct RenderLimiter {
    /// The pod and the bytes of each operation in flight, by ticket.
    by_ticket: BTreeMap<u64, (Uid, usize)>,
    total_bytes: usize,
    by_pod: BTreeMap<Uid, usize>,
    /// Bytes rendered since the last tick. Failed renderings count too, because they also take time.
    bytes_since_tick: usize,
    /// Something was not rendered in this step because `bytes_since_tick` has reached its limit.
    deferred: bool,
}

impl RenderLimiter {
    /// Called when the agent begins a step. Only a tick resets `bytes_since_tick`. Other inputs must not reset it,
    /// because the outcomes of many operations may arrive together, and Raft cannot run between those steps.
    pub(crate) fn begin_step(&mut self, is_tick: bool) {
        self.deferred = false;
        if is_tick {
            self.bytes_since_tick = 0;
        }
    }

    /// Whether another tick should follow soon to render the rest.
    pub(crate) fn has_deferred(&self) -> bool {
        self.deferred
    }

    /// Whether more of this pod may be rendered now. If not, a later step asks again.
    pub(super) fn may_render(&mut self, uid: &str) -> bool {
        let pod_bytes = self.by_pod.get(uid).copied().unwrap_or_default();
        if self.total_bytes >= RENDERED_BYTES_MAX || pod_bytes >= POD_RENDERED_BYTES_MAX {
            return false;
        }
        let may_render = self.bytes_since_tick < STEP_BYTES_MAX;
        self.deferred |= !may_render;
        may_render
    }

    /// Counts rendered bytes, whether rendering succeeded or failed.
    pub(super) fn on_rendered(&mut self, bytes: usize) {
        self.bytes_since_tick += bytes;
    }

    /// Counts `bytes` for an operation until it ends.
    pub(super) fn track(&mut self, ticket: u64, uid: &Uid, bytes: usize) {
        if bytes == 0 {
            return;
        }
        let before = self.by_ticket.insert(ticket, (uid.clone(), bytes));
        assert!(before.is_none(), "a ticket should be used only once");
        self.total_bytes += bytes;
        *self.by_pod.entry(uid.clone()).or_default() += bytes;
    }

    /// Releases the bytes of an operation that has ended.
    pub(crate) fn on_performed(&mut self, ticket: u64) {
        let Some((uid, bytes)) = self.by_ticket.remove(&ticket) else {
            return;
        };
        self.total_bytes -= bytes;
        let pod_bytes = self.by_pod.remove(&uid).unwrap_or_default() - bytes;
        if pod_bytes > 0 {
            self.by_pod.insert(uid, pod_bytes);
        }
    }
}
