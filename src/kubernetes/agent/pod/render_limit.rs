//! Limits how much is rendered. *Rendering* turns a pod's definition into container specs and volume files.
//!
//! There are two reasons for the limits. Rendered data stays in memory until the runtime has used it. Also, rendering
//! blocks the lane that renews the leases.

use std::collections::BTreeMap;

use super::super::bounds::{BYTES_PER_TICK_MAX, POD_RENDERED_BYTES_MAX, RENDERED_BYTES_MAX};
use super::super::types::Uid;

/// Counts the rendered bytes of all pods. Invariant: `total_bytes` is the sum of the bytes in `by_ticket`, and
/// `bytes_by_pod` has that sum for each pod.
#[derive(Debug, Default)]
pub(crate) struct RenderLimiter {
    /// The pod and the rendered bytes of each operation in flight, by ticket (the id of an operation).
    by_ticket: BTreeMap<u64, (Uid, usize)>,
    total_bytes: usize,
    bytes_by_pod: BTreeMap<Uid, usize>,
    /// The bytes rendered since the last tick (the agent's periodic timer input). Failed renderings count too, because
    /// they also take time.
    bytes_since_tick: usize,
    /// Something was not rendered in this step because `bytes_since_tick` has reached its limit.
    has_deferred: bool,
}

impl RenderLimiter {
    /// Called when the agent begins a step, in which it handles one input. Only a tick resets `bytes_since_tick`. Other
    /// inputs must not reset the counter: the outcomes of many operations may arrive together, and the agent then runs
    /// one step for each outcome without letting other tasks run in between.
    pub(crate) fn begin_step(&mut self, is_tick: bool) {
        self.has_deferred = false;
        if is_tick {
            self.bytes_since_tick = 0;
        }
    }

    /// Whether another tick should follow soon to render what was deferred.
    pub(crate) fn has_deferred(&self) -> bool {
        self.has_deferred
    }

    /// Whether more of this pod may be rendered now. If not, the caller tries again in a later step.
    pub(super) fn may_render(&mut self, uid: &str) -> bool {
        let pod_bytes = self.bytes_by_pod.get(uid).copied().unwrap_or_default();
        if self.total_bytes >= RENDERED_BYTES_MAX || pod_bytes >= POD_RENDERED_BYTES_MAX {
            return false;
        }
        let may_render = self.bytes_since_tick < BYTES_PER_TICK_MAX;
        self.has_deferred |= !may_render;
        may_render
    }

    /// Counts rendered bytes, whether rendering succeeded or failed.
    pub(super) fn on_rendered(&mut self, bytes: usize) {
        self.bytes_since_tick += bytes;
    }

    /// Counts `bytes` as held in memory until the operation with this ticket ends.
    pub(super) fn hold_bytes(&mut self, ticket: u64, uid: &Uid, bytes: usize) {
        if bytes == 0 {
            return;
        }
        let previous_entry = self.by_ticket.insert(ticket, (uid.clone(), bytes));
        assert!(
            previous_entry.is_none(),
            "a ticket should be used only once"
        );
        self.total_bytes += bytes;
        *self.bytes_by_pod.entry(uid.clone()).or_default() += bytes;
    }

    /// Releases the bytes of an operation that has ended.
    pub(crate) fn on_performed(&mut self, ticket: u64) {
        let Some((uid, bytes)) = self.by_ticket.remove(&ticket) else {
            return;
        };
        self.total_bytes -= bytes;
        let pod_bytes = self.bytes_by_pod.remove(&uid).unwrap_or_default() - bytes;
        if pod_bytes > 0 {
            self.bytes_by_pod.insert(uid, pod_bytes);
        }
    }
}
