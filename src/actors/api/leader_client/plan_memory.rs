//! [`PlanMemory`] limits the memory of clients' writes that are planned, and wait for the leader.
//!
//! The limits on request bodies do not cover this memory. A request of 70 bytes can become an object of a megabyte,
//! through the defaults of a schema, a LimitRange or a ServiceAccount, or through a patch that copies fields.
//!
//! A write that still waits to be planned takes memory too, because its view keeps the objects that are replaced meanwhile.

use std::cell::Cell;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use kagero_env::memory_shortage::MemoryShortage;
use kagero_env::reservation::{Limit, Reservation};
use kagero_resource::{Plan, PlannedReply, Request, Status, Verb};
use kagero_store::{Operation, View};
use tokio::time::timeout;

use super::LeaderClient;
use super::write::node_busy_error;

/// It fits 42 objects of the largest size. The uncounted bytes of all connections add up to 128 MiB.
const LIMIT: Limit = Limit {
    max: 64 << 20,
    always_allowed: 32 << 10,
    is_strict: false,
    message: "too many writes of large objects are in progress on this node",
};

/// How often a write that waits for a worker thread checks how old its view is.
const VIEW_CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Counts the bytes of all planned objects. Clones share the count.
#[derive(Clone, Default)]
pub(crate) struct PlanMemory {
    total: Rc<Cell<usize>>,
    shortage: MemoryShortage,
}

impl PlanMemory {
    pub(crate) fn new(shortage: MemoryShortage) -> Self {
        Self {
            shortage,
            ..Self::default()
        }
    }

    /// Reserves the memory of the plans for `requests`, or refuses them with 429.
    ///
    /// Kagero's own writes are not counted, because the cluster needs them. Deletions of collections are not counted
    /// either, because only a few run at once (`http/context.rs`).
    pub(super) fn reserve(
        &self,
        requests: &[Request],
        bytes: usize,
    ) -> Result<Reservation, Status> {
        let mut reservation = Reservation::new(LIMIT, &self.total, &self.shortage);
        let is_exempt = |request: &Request| {
            request.is_internal() || matches!(request.verb, Verb::DeleteCollection { .. })
        };
        if !requests.iter().any(is_exempt) {
            reservation.grow(bytes)?;
        }
        Ok(reservation)
    }
}

impl LeaderClient {
    /// Waits for a computation that uses `view`. Gives up with 429 if the view keeps too much old state in memory.
    pub(in crate::api) async fn unless_outdated<T>(
        &self,
        view: &View,
        computation: impl Future<Output = T>,
    ) -> Result<T, Status> {
        let mut computation = pin!(computation);
        loop {
            if let Ok(result) = timeout(VIEW_CHECK_INTERVAL, &mut computation).await {
                return Ok(result);
            }
            if let Some(newest) = &*self.cluster_view.borrow()
                && !self
                    .plan_memory
                    .shortage
                    .allows_old_view(view, &newest.view)
            {
                return Err(node_busy_error());
            }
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
