//! [`Flow`]: API Priority and Fairness. A request waits for a seat (a concurrency slot) of its priority level, or is
//! refused with 429. The rules are in `resource/flow`.
//!
//! A request holds a seat only while the cluster works on the request. It takes the seat once its body has arrived and
//! it is authorized, and releases the seat when its response starts. It holds no seat while it waits for something that
//! a client can delay: a webhook, an extension API server, a pod or a future revision. Administrators never need a
//! seat, so they can always repair a bad configuration.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix_web::dev::ServiceResponse;
use actix_web::http::header::{HeaderName, HeaderValue};
use actix_web::{HttpMessage, HttpRequest};
use kagero_resource::Status;
use kagero_resource::flow::{self, Refusal, Schema, Schemas, Seats, Ticket};
use kagero_resource::rbac::{Access, User};
use kagero_store::View;
use prometheus::IntCounterVec;
use tokio::sync::Semaphore;
use tokio::sync::oneshot::{self, Sender};

use super::budget::SMALL_BODY_BYTES;

/// How long a request waits in a queue: a quarter of the request timeout, as in Kubernetes.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(15);
/// The limit for the bodies of all queued requests, in bytes. It is a quarter of the node's limit for all request
/// bodies, so that requests of other priority levels can still arrive.
const QUEUED_BYTES_MAX: usize = 16 << 20;

static SCHEMA_UID: HeaderName = HeaderName::from_static("x-kubernetes-pf-flowschema-uid");
static LEVEL_UID: HeaderName = HeaderName::from_static("x-kubernetes-pf-prioritylevel-uid");

/// The FlowSchemas and seats of a node.
pub(crate) struct FlowControl {
    schemas: RefCell<Schemas>,
    /// Each queued request has a sender, which wakes the request when it gets its seat.
    seats: RefCell<Seats<Sender<()>>>,
    /// One permit for each byte of [`QUEUED_BYTES_MAX`].
    queued_bytes: Semaphore,
    rejection_counter: IntCounterVec,
    /// The labels (priority level and reason) of each metric series in `rejection_counter` that has counted a request.
    rejection_series: RefCell<BTreeSet<(String, &'static str)>>,
}

/// The length of a request's body, stored in the request's extensions.
pub(crate) struct BodyBytes(pub(crate) usize);

/// A request's FlowSchema and priority level, and the seat that the request currently holds. `Flow::default()` stands
/// for a request that needs no seat.
#[derive(Default)]
pub(crate) struct Flow {
    classification: Option<Classification>,
    seat: Cell<Option<Seat>>,
}

#[derive(Clone)]
struct Classification {
    flow_control: Rc<FlowControl>,
    schema: Arc<Schema>,
    /// A hash of the request's flow distinguisher, for example its user. Requests with different hashes are queued
    /// fairly.
    flow_hash: u64,
    /// The bytes of the body that count towards [`QUEUED_BYTES_MAX`] while the request is queued; 0 for small bodies.
    body_bytes: u32,
}

/// A seat, or a place in a queue. Dropping this value releases the seat or the place.
pub(crate) struct Seat(Classification, Ticket);

impl FlowControl {
    /// No request is limited until [`Self::reload`] has been called.
    pub(crate) fn new(rejection_counter: IntCounterVec) -> Rc<Self> {
        // Create one series at the start, so that a dashboard shows 0 instead of "no data".
        rejection_counter
            .with_label_values(&["global-default", "queue-full"])
            .reset();
        Rc::new(Self {
            schemas: RefCell::default(),
            seats: RefCell::default(),
            queued_bytes: Semaphore::new(QUEUED_BYTES_MAX),
            rejection_counter,
            rejection_series: RefCell::default(),
        })
    }

    /// Loads the FlowSchemas and priority levels from a view. Removes the metric series of deleted levels.
    pub(crate) fn reload(&self, view: &View) {
        let [schemas, levels] = flow::stored_objects(view);
        self.schemas.replace(Schemas::new(&schemas, &levels));
        wake(self.seats.borrow_mut().configure(&levels));
        self.rejection_series
            .borrow_mut()
            .retain(|(level, reason)| {
                let exists = levels.contains_key(level);
                if !exists {
                    // The removal fails only if the series does not exist.
                    let _ = self
                        .rejection_counter
                        .remove_label_values(&[level.as_str(), *reason]);
                }
                exists
            });
    }

    fn count_rejection(&self, level: &str, reason: &'static str) {
        self.rejection_counter
            .with_label_values(&[level, reason])
            .inc();
        self.rejection_series
            .borrow_mut()
            .insert((level.to_owned(), reason));
    }

    /// Classifies a request, and waits until the request has a seat.
    pub(crate) async fn admit(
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
        if !user.is_superuser() {
            let body_bytes = request
                .extensions()
                .get::<BodyBytes>()
                .map_or(0, |body| body.0);
            flow.classification = Some(Classification {
                body_bytes: body_bytes.saturating_sub(SMALL_BODY_BYTES) as u32,
                flow_control: self.clone(),
                flow_hash: schema.flow_hash(user, access),
                schema,
            });
            flow.seat.set(flow.take_seat().await?);
        }
        Ok(flow)
    }
}

impl Flow {
    /// Moves the request's seat to the caller, or waits for a new seat if the request holds none. Returns `None` if the
    /// request needs no seat.
    pub(crate) async fn take_seat(&self) -> Result<Option<Seat>, Status> {
        match (self.seat.take(), &self.classification) {
            (None, Some(classification)) => classification.wait_for_seat().await,
            (seat, _) => Ok(seat),
        }
    }

    /// Frees the seat.
    pub(crate) fn release_seat(&self) {
        self.seat.set(None);
    }

    /// Releases the seat, waits for `future`, and then waits for a new seat.
    pub(crate) async fn without_seat<T>(
        &self,
        future: impl Future<Output = T>,
    ) -> Result<T, Status> {
        self.release_seat();
        let result = future.await;
        self.seat.set(self.take_seat().await?);
        Ok(result)
    }
}

impl Classification {
    async fn wait_for_seat(&self) -> Result<Option<Seat>, Status> {
        let mut wakeup = None;
        // `acquire` calls this closure only if the request must wait in a queue.
        let create_wakeup_channel = || {
            let (sender, receiver) = oneshot::channel();
            wakeup = Some(receiver);
            sender
        };
        let ticket = self.flow_control.seats.borrow_mut().acquire(
            &self.schema.level,
            self.flow_hash,
            create_wakeup_channel,
        );
        let ticket = ticket.map_err(|refusal| match refusal {
            Refusal::NoSeat => self.refuse("concurrency-limit"),
            Refusal::QueueFull => self.refuse("queue-full"),
        })?;
        let seat = ticket.map(|ticket| Seat(self.clone(), ticket));
        let Some(wakeup) = wakeup else {
            return Ok(seat);
        };
        let permit = self
            .flow_control
            .queued_bytes
            .try_acquire_many(self.body_bytes);
        let _permit = permit.map_err(|_| self.refuse("queue-full"))?;
        if tokio::time::timeout(QUEUE_TIMEOUT, wakeup).await.is_err() {
            return Err(self.refuse("time-out"));
        }
        Ok(seat)
    }

    /// Counts a refused request and returns its error. `reason` is the value of Kubernetes' metric label.
    fn refuse(&self, reason: &'static str) -> Status {
        let Schema { name, level, .. } = &*self.schema;
        self.flow_control.count_rejection(level, reason);
        let why = format!(
            "too many requests in priority level {level:?} (FlowSchema {name:?}, {reason}): try again later, or raise \
             spec.limited.nominalConcurrencyShares of that level"
        );
        Status::too_many_requests(why, 1)
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        let Self(classification, ticket) = self;
        wake(
            classification
                .flow_control
                .seats
                .borrow_mut()
                .release(&classification.schema.level, *ticket),
        );
    }
}

/// Wakes the queued requests that have just got a seat.
fn wake(seated_requests: Vec<Sender<()>>) {
    for request in seated_requests {
        // Sending fails if the request has stopped waiting. That request drops its `Seat`, which releases the seat.
        let _ = request.send(());
    }
}

/// Adds the response headers that name the request's FlowSchema and priority level.
pub(crate) fn add_headers<B>(response: &mut ServiceResponse<B>) {
    let Some(schema) = response.request().extensions_mut().remove::<Arc<Schema>>() else {
        return;
    };
    for (name, uid) in [(&SCHEMA_UID, &schema.uid), (&LEVEL_UID, &schema.level_uid)] {
        if let Ok(uid) = HeaderValue::from_maybe_shared(uid.clone()) {
            response.headers_mut().insert(name.clone(), uid);
        }
    }
}

#[cfg(test)]
mod tests {
    use prometheus::Registry;

    use super::*;
    use crate::operations::metrics::register_flow_rejections;

    #[test]
    fn the_series_of_a_deleted_priority_level_are_removed() {
        let registry = Registry::new();
        let flow_control = FlowControl::new(register_flow_rejections(&registry));
        let series_count = || registry.gather()[0].get_metric().len();
        flow_control.count_rejection("deleted", "time-out");
        assert_eq!(series_count(), 2);
        flow_control.reload(&View::default());
        assert_eq!(series_count(), 1);
    }
}
