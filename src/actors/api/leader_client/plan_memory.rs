//! [`PlanMemory`] limits the memory of clients' writes that are planned, and wait for the leader.
//!
//! The limits on request bodies do not cover this memory. A request of 70 bytes can become an object of a megabyte,
//! through the defaults of a schema, a LimitRange or a ServiceAccount, or through a patch that copies fields.

use kagero_env::memory::{Class, Memory, Reservation};
use kagero_resource::{Plan, PlannedReply, Request, Status};
use kagero_store::Operation;

/// Reserves the memory of planned objects.
#[derive(Clone, Default)]
pub(crate) struct PlanMemory(Memory);

impl PlanMemory {
    pub(crate) fn new(memory: Memory) -> Self {
        Self(memory)
    }

    /// Reserves the memory of the plans for `requests`, or refuses them with 429.
    ///
    /// Kagero's own writes are not counted, because the cluster needs them.
    pub(super) fn reserve(
        &self,
        requests: &[Request],
        bytes: usize,
    ) -> Result<Reservation, Status> {
        match requests.first().filter(|request| !request.is_internal()) {
            Some(request) => self
                .0
                .for_flow(&request.queue_name())
                .reserve(Class::Plans, bytes),
            None => Ok(self.0.empty_reservation(Class::Plans)),
        }
    }
}

/// The memory of a plan. Its reply usually shares the bytes of the written object.
pub(super) fn plan_bytes(plan: &Plan) -> usize {
    let operations = plan.transactions.iter().flat_map(|one| &one.operations);
    let written = operations.map(|operation| match operation {
        Operation::Put { value, .. } => value.len(),
        Operation::Delete { .. } => 0,
    });
    reply_bytes(&plan.reply).max(written.sum())
}

pub(super) fn reply_bytes(reply: &PlannedReply) -> usize {
    let texts = reply.warnings.iter().chain(reply.annotations.values());
    reply.object.len() + texts.map(String::len).sum::<usize>()
}
