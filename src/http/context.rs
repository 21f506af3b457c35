//! [`Context`]: the state that all handlers share. It holds the server's caches and limits, and sends requests to the
//! actors with a timeout.

use std::time::Duration;

use actix::{Message, Recipient};
use kagero_actors::protocol::messages::{Consistency, GetView, Submit, Subscription, Watch};
use kagero_actors::protocol::streams::NodeReport;
use kagero_env::fair_semaphore::{FairPermit, FairSemaphore};
use kagero_env::turns::Turns;
use kagero_resource::bound_objects::BoundMetadataCache;
use kagero_resource::plan::may_need_webhooks;
use kagero_resource::{Reply, Request, Status};
use kagero_store::{Revision, View};

use super::state::State;
use crate::auth::policy_cache::PolicyCache;
use crate::catalog::discovery_cache::{CustomDiscoveryCache, ExtensionDiscoveryCache};
use crate::catalog::documents::Documents;
use crate::limits::budget::{
    Bodies, CONCURRENT_DECODES_MAX, LARGE_BODIES_MAX, LOG_READERS_MAX, MemoryBudget,
    PERMIT_TIMEOUT, SMALL_BODY_BYTES,
};
use crate::limits::extension_calls::ExtensionCalls;
use crate::limits::flow::{Flow, FlowControl, Seat};
use crate::objects::continuation::ViewCache;
use crate::objects::convert::ConversionPermits;
use crate::operations::metrics::{Metrics, register_flow_rejections};
use crate::operations::node_reports::LocalNode;
use crate::response::failure;
use crate::transport::connections::Connections;

/// Timeout for an actor's answer, after which the client gets 504. The same as Kubernetes' limit for a request.
pub(crate) const ANSWER_SECONDS_MAX: u64 = 60;

/// How long to wait for the newest definitions of custom resources: longer than most elections take.
const DEFINITIONS_TIMEOUT: Duration = Duration::from_secs(3);

/// The state of one server, used by one thread.
pub(crate) struct Context {
    /// The handles to the node's actors and to its environment.
    pub(crate) state: State,
    /// Request metrics.
    pub(crate) metrics: Metrics,
    /// The views (snapshots of the store) from which paginated lists continue.
    pub(crate) list_views: ViewCache,
    /// Bodies that are arriving or being processed.
    pub(crate) bodies: Bodies,
    /// Limits how many large bodies are processed at once.
    pub(crate) large_body_permits: FairSemaphore,
    /// Allows one deletion of a collection at a time.
    pub(crate) delete_collection_permits: FairSemaphore,
    /// Limits how many bodies are decoded on other threads at once.
    decoding_permits: DecodingPermits,
    /// Limits how many reads call each conversion webhook at once.
    pub(crate) conversion_permits: ConversionPermits,
    /// Shares the node's thread among the connections from clients, and those to the servers behind the proxy.
    pub(crate) turns: Turns,
    /// The clients that are reading containers' logs.
    pub(crate) log_readers: Connections,
    /// Counts the memory of responses that clients have not read yet.
    pub(crate) budget: MemoryBudget,
    /// The OpenAPI documents that were requested so far.
    pub(crate) openapi_documents: Documents,
    /// Cached discovery responses that list custom resources.
    pub(crate) custom_discovery: CustomDiscoveryCache,
    /// Counts the open requests to extension API servers.
    pub(crate) extension_calls: ExtensionCalls,
    /// Cached discovery responses of extension API servers.
    pub(crate) extension_discovery: ExtensionDiscoveryCache,
    /// Held by the one request that works with a copy of all APIServices.
    pub(crate) all_extensions_lock: tokio::sync::Mutex<()>,
    /// Allows one request at a time for each report of this node, such as `/metrics`.
    pub(crate) report_permits: [FairSemaphore; NodeReport::ALL.len()],
    /// Allows one search at a time for the node that a client has called.
    pub(crate) node_search_permits: FairSemaphore,
    /// This node; `None` if the API runs without one.
    pub(crate) local_node: Option<LocalNode>,
    /// The cached RBAC policy and flow control configuration.
    pub(crate) policy_cache: PolicyCache,
    /// The cached metadata of large objects, such as pods, that ServiceAccount tokens are bound to.
    pub(crate) bound_metadata: BoundMetadataCache,
}

impl Context {
    /// Creates the context and registers its metrics.
    pub(crate) fn new(state: State) -> Self {
        let shortage = state.memory_shortage.clone();
        Self {
            metrics: Metrics::new(&state.registry),
            policy_cache: PolicyCache::new(FlowControl::new(register_flow_rejections(
                &state.registry,
            ))),
            turns: Turns::new(state.clock.clone()),
            state,
            list_views: ViewCache::default(),
            report_permits: NodeReport::ALL.map(|_| FairSemaphore::new(1)),
            node_search_permits: FairSemaphore::new(1),
            local_node: None,
            bodies: Bodies::new(shortage.clone()),
            large_body_permits: FairSemaphore::new(LARGE_BODIES_MAX),
            delete_collection_permits: FairSemaphore::new(1),
            decoding_permits: DecodingPermits::new(),
            conversion_permits: ConversionPermits::default(),
            log_readers: Connections::new(LOG_READERS_MAX).with_shortage(shortage.clone()),
            budget: MemoryBudget::new(shortage),
            openapi_documents: Documents::default(),
            custom_discovery: CustomDiscoveryCache::default(),
            extension_calls: ExtensionCalls::default(),
            bound_metadata: BoundMetadataCache::default(),
            extension_discovery: ExtensionDiscoveryCache::default(),
            all_extensions_lock: tokio::sync::Mutex::default(),
        }
    }

    /// The monotonic time.
    pub(crate) fn now(&self) -> Duration {
        self.state.clock.now()
    }

    /// The wall-clock time.
    pub(crate) fn wall_time(&self) -> jiff::Timestamp {
        self.state.clock.wall_time()
    }

    /// Waits for a permit to process a large body.
    async fn acquire_large_body_permit(&self) -> Result<FairPermit<'_>, Status> {
        let message = "this node is busy with other requests as large as this one";
        acquire(&self.large_body_permits, message).await
    }

    /// Waits until a body may be decoded on another thread. Keep the permit until the memory of the decoded body is
    /// counted.
    pub(crate) async fn acquire_decoding_permit(
        &self,
        body_bytes: usize,
    ) -> Result<FairPermit<'_>, Status> {
        let message = "this node is busy with the bodies of other requests";
        acquire(self.decoding_permits.for_body(body_bytes), message).await
    }

    /// Waits until a collection may be deleted. Such a deletion checks all objects of the collection without yielding,
    /// which may take a second.
    async fn acquire_delete_collection_permit(&self) -> Result<FairPermit<'_>, Status> {
        let message = "this node is busy with the deletion of another collection";
        acquire(&self.delete_collection_permits, message).await
    }

    /// Waits until a write may run. An ordinary write needs a seat (a concurrency slot, see `flow.rs`). A write that is
    /// large or deletes a collection needs permits instead.
    pub(crate) async fn acquire_permits(
        &self,
        needs: &WriteNeeds,
    ) -> Result<WritePermits<'_>, Status> {
        // The permits already limit these writes. A seat would only be wasted while the write waits for a permit.
        let seat = if needs.deletes_collection || needs.has_large_body {
            needs.flow.release_seat();
            None
        } else {
            needs.flow.take_seat().await?
        };
        // This permit is acquired first, so that a request holds no large-body permit while it waits here.
        let collection = if needs.deletes_collection {
            Some(self.acquire_delete_collection_permit().await?)
        } else {
            None
        };
        let large_body = if needs.has_large_body {
            Some(self.acquire_large_body_permit().await?)
        } else {
            None
        };
        Ok(WritePermits {
            _seat: seat,
            _collection: collection,
            _large_body: large_body,
        })
    }

    /// Executes one write, after the matching admission webhooks have allowed it. The write releases its seat
    /// and permits while it waits for the webhooks.
    pub(crate) async fn submit(
        &self,
        request: Request,
        permits: WritePermits<'_>,
        needs: &WriteNeeds,
    ) -> Result<Reply, Status> {
        let view = self.view(Consistency::AtLeast(0)).await?;
        let stored = needs.key.as_deref().and_then(|key| view.get(key));
        let stored_bytes = stored.map_or(0, |record| record.value.len());
        let _copies_reservation = self.budget.reserve_object_copies(stored_bytes)?;
        if may_need_webhooks(&view, &request) {
            drop((view, permits));
            let admission = &self.state.admission;
            return admission
                .write(request, async || self.acquire_permits(needs).await)
                .await;
        }
        drop(view);
        let replies = ask(&self.state.submit, Submit(vec![request])).await?;
        let reply = replies.into_iter().next();
        reply.unwrap_or_else(|| Err(Status::internal("a write was not answered")))
    }

    /// Returns a view (a snapshot of the store) that is as new as `consistency` requires.
    pub(crate) async fn view(&self, consistency: Consistency) -> Result<View, Status> {
        ask(&self.state.get_view, GetView(consistency)).await?
    }

    /// Returns a view for reading the definitions of custom resources. It is linearizable, so that all nodes serve a
    /// new definition at once. Without a leader, this node's local view is used.
    pub(crate) async fn definitions_view(&self) -> Result<View, Status> {
        let newest = self.view(Consistency::Linearizable);
        match tokio::time::timeout(DEFINITIONS_TIMEOUT, newest).await {
            Ok(Ok(view)) => Ok(view),
            _ => self.view(Consistency::AtLeast(0)).await,
        }
    }

    /// Subscribes to the changes after the revision `after`, for the keys that start with `prefix`.
    pub(crate) async fn subscribe(
        &self,
        prefix: String,
        after: Revision,
    ) -> Result<Subscription, Status> {
        ask(&self.state.watch, Watch { prefix, after }).await?
    }
}

/// The permits for decoding bodies on other threads. YAML is always decoded there, even a small server-side apply.
/// Small bodies have their own permits, so that they do not wait behind large bodies.
struct DecodingPermits {
    small: FairSemaphore,
    large: FairSemaphore,
}

impl DecodingPermits {
    fn new() -> Self {
        Self {
            small: FairSemaphore::new(CONCURRENT_DECODES_MAX),
            large: FairSemaphore::new(CONCURRENT_DECODES_MAX),
        }
    }

    fn for_body(&self, bytes: usize) -> &FairSemaphore {
        if bytes <= SMALL_BODY_BYTES {
            &self.small
        } else {
            &self.large
        }
    }
}

/// The facts about a write that decide which seat, permits and memory it needs.
#[derive(Default)]
pub(crate) struct WriteNeeds {
    /// The request's priority level in API Priority and Fairness, which provides the seat.
    pub(crate) flow: Flow,
    pub(crate) deletes_collection: bool,
    pub(crate) has_large_body: bool,
    /// The store key of the object that the request names.
    pub(crate) key: Option<String>,
}

/// The seat and permits that a write holds.
#[derive(Default)]
pub(crate) struct WritePermits<'a> {
    _seat: Option<Seat>,
    _collection: Option<FairPermit<'a>>,
    _large_body: Option<FairPermit<'a>>,
}

async fn acquire<'a>(
    semaphore: &'a FairSemaphore,
    message: &str,
) -> Result<FairPermit<'a>, Status> {
    let permit = tokio::time::timeout(PERMIT_TIMEOUT, semaphore.acquire()).await;
    permit.map_err(|_| Status::too_many_requests(message, 1))
}

/// Sends a message to an actor and waits for its answer, for at most [`ANSWER_SECONDS_MAX`].
pub(crate) async fn ask<M>(actor: &Recipient<M>, message: M) -> Result<M::Result, Status>
where
    M: Message + Send + 'static,
    M::Result: Send,
{
    let timeout = Duration::from_secs(ANSWER_SECONDS_MAX);
    match tokio::time::timeout(timeout, actor.send(message)).await {
        Ok(Ok(answer)) => Ok(answer),
        Ok(Err(_closed)) => Err(failure::stopping()),
        Err(_elapsed) => Err(failure::timeout(ANSWER_SECONDS_MAX)),
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn large_bodies_do_not_take_the_permits_of_small_bodies() {
        let permits = DecodingPermits::new();
        let try_acquire = |bytes: usize| permits.for_body(bytes).acquire().now_or_never();
        let large: Vec<_> = std::iter::from_fn(|| try_acquire(SMALL_BODY_BYTES + 1)).collect();
        assert_eq!(large.len(), CONCURRENT_DECODES_MAX / 2);
        assert!(try_acquire(SMALL_BODY_BYTES).is_some());
    }
}
