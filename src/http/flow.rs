//! [`Flow`]: API Priority and Fairness. A request waits for a seat (a concurrency slot) of its priority level, or is
//! refused with 429. The rules are in `resource/flow`.
//!
//! A request holds a seat only while the cluster works on it: from the time its body has arrived and it is authorized,
//! until its response starts. It holds no seat while it waits for something that a client can delay: a webhook, an
//! extension API server, a pod or a future revision. Administrators never need a seat, so they can always repair a bad
//! configuration.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix_web::dev::ServiceResponse;
use actix_web::http::header::{HeaderName, HeaderValue};
use actix_web::{HttpMessage, HttpRequest};
use prometheus::IntCounterVec;
use tokio::sync::Semaphore;
use tokio::sync::oneshot::{self, Sender};

use super::budget::SMALL_BODY_BYTES;
use crate::resource::Status;
use crate::resource::flow::{self, Refusal, Schema, Schemas, Seats, Ticket};
use crate::resource::rbac::{Access, User};
use crate::store::View;

/// How long a request waits in a queue: a quarter of the request timeout, as in Kubernetes.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(15);
/// The most bytes of bodies in all queues. It is a quarter of the node's limit for bodies, so that requests of other
/// priority levels can still arrive.
const QUEUED_BYTES_MAX: usize = 16 << 20;

static SCHEMA_UID: HeaderName = HeaderName::from_static("x-kubernetes-pf-flowschema-uid");
static LEVEL_UID: HeaderName = HeaderName::from_static("x-kubernetes-pf-prioritylevel-uid");

/// The FlowSchemas and seats of a node.
pub(super) struct Flows {
    schemas: RefCell<Schemas>,
    seats: RefCell<Seats<Sender<()>>>,
    queued_bytes: Semaphore,
    refused: IntCounterVec,
}

/// The length of a request's body, stored in the request's extensions.
pub(super) struct BodyBytes(pub(super) usize);

/// The classification of one request, and its seat while it holds one. The default value needs no seat.
#[derive(Default)]
pub(super) struct Flow {
    class: Option<Class>,
    seat: Cell<Option<Seat>>,
}

#[derive(Clone)]
struct Class {
    flows: Rc<Flows>,
    schema: Arc<Schema>,
    flow: u64,
    /// The bytes that the body counts towards the limit while it is queued; 0 for small bodies.
    bytes: u32,
}

/// A seat, or a place in a queue, until this is dropped.
pub(super) struct Seat(Class, Ticket);

impl Flows {
    /// No request is limited until [`Self::reload`] has been called.
    pub(super) fn new(refused: IntCounterVec) -> Rc<Self> {
        // Create one series at the start, so that a dashboard shows 0 instead of "no data".
        refused
            .with_label_values(&["global-default", "queue-full"])
            .reset();
        Rc::new(Self {
            schemas: RefCell::default(),
            seats: RefCell::default(),
            queued_bytes: Semaphore::new(QUEUED_BYTES_MAX),
            refused,
        })
    }

    /// Loads the FlowSchemas and priority levels from a view.
    pub(super) fn reload(&self, view: &View) {
        let [schemas, levels] = flow::stored_objects(view);
        self.schemas.replace(Schemas::new(&schemas, &levels));
        wake(self.seats.borrow_mut().configure(&levels));
    }

    /// Waits until a request has its seat.
    pub(super) async fn enter(
        self: &Rc<Self>,
        request: &HttpRequest,
        user: &User,
        access: &Access<'_>,
    ) -> Result<Flow, Status> {
        let mut flow = Flow::default();
        let Some(schema) = self.schemas.borrow().find(user, access).cloned() else {
            return Ok(flow);
        };
        request.extensions_mut().insert(schema.clone());
        if !user.is_master() {
            let bytes = request
                .extensions()
                .get::<BodyBytes>()
                .map_or(0, |body| body.0);
            flow.class = Some(Class {
                bytes: bytes.saturating_sub(SMALL_BODY_BYTES) as u32,
                flows: self.clone(),
                flow: schema.flow(user, access),
                schema,
            });
            flow.seat.set(flow.take_seat().await?);
        }
        Ok(flow)
    }
}

impl Flow {
    /// Returns the seat that the request holds, or waits for a new one.
    pub(super) async fn take_seat(&self) -> Result<Option<Seat>, Status> {
        match (self.seat.take(), &self.class) {
            (None, Some(class)) => class.wait_for_seat().await,
            (seat, _) => Ok(seat),
        }
    }

    /// Frees the seat.
    pub(super) fn release_seat(&self) {
        self.seat.set(None);
    }

    /// Releases the seat, waits for `future`, and then waits for a new seat.
    pub(super) async fn without_seat<T>(
        &self,
        future: impl Future<Output = T>,
    ) -> Result<T, Status> {
        self.release_seat();
        let result = future.await;
        self.seat.set(self.take_seat().await?);
        Ok(result)
    }
}

impl Class {
    async fn wait_for_seat(&self) -> Result<Option<Seat>, Status> {
        let mut wakeup = None;
        let waker = || {
            let (sender, receiver) = oneshot::channel();
            wakeup = Some(receiver);
            sender
        };
        let ticket = self
            .flows
            .seats
            .borrow_mut()
            .acquire(&self.schema.level, self.flow, waker);
        let ticket = ticket.map_err(|refusal| match refusal {
            Refusal::NoSeat => self.refuse("concurrency-limit"),
            Refusal::QueueFull => self.refuse("queue-full"),
        })?;
        let seat = ticket.map(|ticket| Seat(self.clone(), ticket));
        let Some(wakeup) = wakeup else {
            return Ok(seat);
        };
        let permit = self.flows.queued_bytes.try_acquire_many(self.bytes);
        let _permit = permit.map_err(|_| self.refuse("queue-full"))?;
        if tokio::time::timeout(QUEUE_TIMEOUT, wakeup).await.is_err() {
            return Err(self.refuse("time-out"));
        }
        Ok(seat)
    }

    /// Counts a rejected request, with Kubernetes' label for the reason.
    fn refuse(&self, reason: &str) -> Status {
        let Schema { name, level, .. } = &*self.schema;
        self.flows
            .refused
            .with_label_values(&[level.as_str(), reason])
            .inc();
        let why = format!(
            "too many requests in priority level {level:?} (FlowSchema {name:?}, {reason}): try again later, or raise \
             spec.limited.nominalConcurrencyShares of that level"
        );
        Status::too_many_requests(why, 1)
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        let Self(class, ticket) = self;
        wake(
            class
                .flows
                .seats
                .borrow_mut()
                .release(&class.schema.level, *ticket),
        );
    }
}

fn wake(seated: Vec<Sender<()>>) {
    for request in seated {
        // A request that has stopped waiting drops its `Seat`, which releases the seat.
        let _ = request.send(());
    }
}

/// Adds the response headers that name the request's FlowSchema and priority level.
pub(super) fn add_headers<B>(response: &mut ServiceResponse<B>) {
    let Some(schema) = response.request().extensions_mut().remove::<Arc<Schema>>() else {
        return;
    };
    for (name, uid) in [(&SCHEMA_UID, &schema.uid), (&LEVEL_UID, &schema.level_uid)] {
        if let Ok(uid) = HeaderValue::from_maybe_shared(uid.clone()) {
            response.headers_mut().insert(name.clone(), uid);
        }
    }
}
