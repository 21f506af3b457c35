//! Limits the memory of clients' writes that are planned, and wait for the leader.
//!
//! The limits on request bodies do not cover this memory. A request of 70 bytes can become an object of a megabyte,
//! through the defaults of a schema, a LimitRange or a ServiceAccount, or through a patch that copies fields.

use bytes::Bytes;
use kagero_interfaces::memory::{Class, Memory, Reservation};
use kagero_resource::{Plan, PlannedReply, Request, Status};

use super::commit_window::written_values;

/// Reserves the memory of the plans for `request`, or refuses it with 429.
///
/// Kagero's own writes are not counted, because the cluster needs them.
pub(super) fn reserve(
    memory: &Memory,
    request: &Request,
    bytes: usize,
) -> Result<Reservation, Status> {
    if bytes <= Class::Plans.uncounted_bytes() || request.is_internal() {
        return Ok(memory.empty_reservation(Class::Plans));
    }
    let memory = memory.for_flow(&request.queue_name());
    memory.reserve(Class::Plans, bytes)
}

/// The memory of a plan. Its reply usually shares the bytes of the written object.
pub(super) fn plan_bytes(plan: &Plan) -> usize {
    let written = plan.transactions.iter().flat_map(written_values);
    reply_bytes(&plan.reply).max(written.map(Bytes::len).sum())
}

pub(super) fn reply_bytes(reply: &PlannedReply) -> usize {
    let texts = reply.warnings.iter().chain(reply.annotations.values());
    reply.object.len() + texts.map(String::len).sum::<usize>()
}
