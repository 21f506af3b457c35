//! [`Context`]: what a handler works with. It charges computations and memory to the request's flow, and leads to the
//! [`Server`], whose caches and actors all requests share.

use std::cell::RefCell;
use std::ops::Deref;
use std::rc::Rc;
use std::time::Duration;

use actix::{Message, Recipient};
use kagero_api::webhooks::Webhooks;
use kagero_interfaces::worker_threads::{LONG_BYTES_MIN, Panicked, catch_panic};
use kagero_protocol::inquiry::AskLeader;
use kagero_protocol::messages::{Consistency, GetView, Submit, Subscription, Watch};
use kagero_resource::bound_objects::BoundMetadataCache;
use kagero_resource::plan::may_need_webhooks;
use kagero_resource::{AuthenticatedRequest, ObjectKey, Reply, Status};
use kagero_store::{Revision, View};

use super::state::State;
use crate::auth::policy_cache::PolicyCache;
use crate::auth::token_cache::TokenCache;
use crate::catalog::discovery_cache::{CustomDiscoveryCache, ExtensionLists};
use crate::catalog::documents::Documents;
use crate::limits::gate::{Gate, Heavy, Pass, Seat};
use crate::limits::memory::MemoryBudget;
use crate::objects::continuation::ViewCache;
use crate::objects::selectable::SelectableCache;
use crate::objects::watch::isolation::Isolation;
use crate::operations::metrics::{Metrics, register_flow_rejections};
use crate::operations::node_reports::LocalNode;
use crate::response::failure;
use crate::transport::connections::{Connections, Controls};

/// Timeout for an actor's answer, after which the client gets 504. The same as Kubernetes' limit for a request.
const ANSWER_SECONDS_MAX: u64 = 60;

/// How long to wait for the newest definitions of custom resources: longer than most elections take.
const DEFINITIONS_TIMEOUT: Duration = Duration::from_secs(3);

/// How many container logs are read at once. At the limit, a new reader evicts one by the rule in `connections.rs`.
const LOG_READERS_MAX: usize = 256;

/// The server, as one request sees it.
pub(crate) struct Context {
    server: Rc<Server>,
    /// The name of the request's flow; "" before authentication.
    pub(crate) flow: String,
    pub(crate) budget: MemoryBudget,
    pub(crate) connection: Controls,
}

/// The state of one server, used by one thread.
pub(crate) struct Server {
    /// The handles to the node's actors and to its environment.
    pub(crate) state: State,
    /// Request metrics.
    pub(crate) metrics: Metrics,
    /// The views (snapshots of the store) from which paginated lists continue.
    pub(crate) list_views: ViewCache,
    /// The ServiceAccount tokens whose signatures were verified.
    pub(crate) tokens: RefCell<TokenCache>,
    /// What the selectors of watches read of the latest changes.
    pub(crate) selectables: SelectableCache,
    /// Ends the watches while this node has no leader.
    pub(crate) isolation: Isolation,
    /// The clients that are reading containers' logs.
    pub(crate) log_readers: Connections,
    /// The OpenAPI documents that were requested so far.
    pub(crate) openapi_documents: Documents,
    /// Cached discovery responses that list custom resources.
    pub(crate) custom_discovery: CustomDiscoveryCache,
    /// Cached discovery responses of extension API servers. The one request that works with a copy of all APIServices
    /// holds the lock.
    pub(crate) extension_discovery: tokio::sync::Mutex<ExtensionLists>,
    /// This node; `None` if the API runs without one.
    pub(crate) local_node: Option<LocalNode>,
    /// What the node has beside its [`State`].
    pub(crate) extras: Extras,
    /// The cached RBAC policy and flow control configuration.
    pub(crate) policy_cache: PolicyCache,
    /// The binding that allowed the latest request. It is tried first, because a busy client repeats itself.
    pub(crate) last_binding: RefCell<Option<ObjectKey>>,
    /// The cached metadata of the objects, such as pods, that ServiceAccount tokens are bound to.
    pub(crate) bound_metadata: BoundMetadataCache,
}

/// What [`State`], a released type, has no field for.
#[derive(Clone, Default)]
pub struct Extras {
    /// Gets the list of problems; `None` if the node keeps none.
    pub monitor: Option<Recipient<AskLeader>>,
    /// The setting `image-quota`.
    pub image_bytes_max: Option<u64>,
    /// With it, the node stores its program as an image on request.
    pub program: Option<kagero_distribution::registry::PackProgram>,
}

impl Deref for Context {
    type Target = Server;

    fn deref(&self) -> &Server {
        &self.server
    }
}

impl Context {
    /// Creates a server and registers its metrics.
    pub(crate) fn new(state: State, local_node: Option<LocalNode>, extras: Extras) -> Self {
        let memory = state.memory_shortage.clone();
        let server = Server {
            metrics: Metrics::new(&state.registry),
            policy_cache: PolicyCache::new(Gate::new(register_flow_rejections(&state.registry))),
            state,
            local_node,
            extras,
            list_views: ViewCache::default(),
            tokens: RefCell::default(),
            last_binding: RefCell::default(),
            selectables: SelectableCache::default(),
            isolation: Isolation::default(),
            log_readers: Connections::new(LOG_READERS_MAX, memory.clone()),
            openapi_documents: Documents::default(),
            custom_discovery: CustomDiscoveryCache::default(),
            bound_metadata: BoundMetadataCache::default(),
            extension_discovery: tokio::sync::Mutex::default(),
        };
        Self {
            server: Rc::new(server),
            flow: String::new(),
            budget: MemoryBudget::new(memory),
            connection: Controls::default(),
        }
    }

    /// The same server, for a request of `flow`.
    pub(crate) fn for_request(&self, flow: String, connection: Controls) -> Self {
        Self {
            server: self.server.clone(),
            budget: self.budget.for_flow(&flow),
            flow,
            connection,
        }
    }

    /// Runs a computation on the worker threads.
    pub(crate) async fn compute<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Panicked> {
        let _wait = self.connection.begin_wait();
        self.state.workers.for_flow(&self.flow).compute(job).await
    }

    /// Runs a computation whose time is linear in `bytes`: at once if they are few, otherwise on the worker threads.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        bytes: usize,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Panicked> {
        if bytes < LONG_BYTES_MIN {
            return catch_panic(job);
        }
        Box::pin(self.compute(job)).await
    }

    /// The client for webhooks and extension API servers.
    pub(crate) fn webhooks(&self) -> Webhooks {
        self.state.admission.webhooks().for_flow(&self.flow)
    }

    /// Waits at the gate for a seat for heavy work.
    pub(crate) async fn admit_heavy(&self, work: Heavy<'_>) -> Result<Seat, Status> {
        self.policy_cache.gate.admit_heavy(work, &self.flow).await
    }

    /// The monotonic time.
    pub(crate) fn now(&self) -> Duration {
        self.state.clock.now()
    }

    /// The wall-clock time.
    pub(crate) fn wall_time(&self) -> jiff::Timestamp {
        self.state.clock.wall_time()
    }

    /// Waits until a write may run.
    pub(crate) async fn seat_for(&self, needs: &WriteNeeds) -> Result<Option<Seat>, Status> {
        let Some(work) = needs.heavy else {
            return needs.pass.take_seat().await;
        };
        needs.pass.release_seat();
        self.admit_heavy(work).await.map(Some)
    }

    /// Executes one write, after the matching admission webhooks have allowed it. The write releases its seat
    /// while it waits for the webhooks.
    pub(crate) async fn submit(
        &self,
        request: AuthenticatedRequest,
        seat: Option<Seat>,
        needs: &WriteNeeds,
    ) -> Result<Reply, Status> {
        let view = self.view(Consistency::AtLeast(0)).await?;
        let stored = needs.key.as_deref().and_then(|key| view.get(key));
        let stored_bytes = stored.map_or(0, |record| record.value.len());
        // Even for a short patch, the write holds two copies of the object: the new value and the reply.
        let _copies = self.budget.reserve_decoded_bytes(2 * stored_bytes)?;
        let admission = &self.state.admission;
        if may_need_webhooks(&view, &request) {
            drop((view, seat));
            let write = admission.write_authenticated(request, async || self.seat_for(needs).await);
            return Box::pin(write).await;
        }
        drop(view);
        // Writes and reads have deadlines of their own, so they need no timer here.
        match request.sender {
            Some(_) => Box::pin(admission.submit(request)).await,
            None => Submit::one(&self.state.submit, request.request).await,
        }
    }

    /// Returns a view (a snapshot of the store) that is as new as `consistency` requires.
    pub(crate) async fn view(&self, consistency: Consistency) -> Result<View, Status> {
        if let Consistency::AtLeast(revision) = consistency
            && let Some(view) = (self.state.newest_view)()
            && view.revision() >= revision
        {
            return Ok(view);
        }
        GetView(consistency).to(&self.state.get_view).await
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

/// The facts about a write that decide which seat and memory it needs.
#[derive(Default)]
pub(crate) struct WriteNeeds {
    /// The request's priority level in API Priority and Fairness, which provides the seat.
    pub(crate) pass: Pass,
    pub(crate) heavy: Option<Heavy<'static>>,
    /// The store key of the object that the request names.
    pub(crate) key: Option<String>,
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
