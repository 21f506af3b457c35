//! [`Gate`]: where requests wait until they may run, or are refused with 429.
//!
//! A request first waits behind the other requests of its own flow (its user), and then for a seat of its level in API
//! Priority and Fairness (`kubernetes/resource/flow`). Administrators skip the second step, so they can repair a bad configuration.
//! [`Heavy`] work has a few seats of its own instead.
//!
//! A request holds a seat only while the cluster works on the request. It takes the seat once its body has arrived and
//! it is authorized, and releases the seat when its response starts. It holds no seat while it waits for something that
//! a client can delay: a webhook, an extension API server, a pod or a future revision.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix_web::dev::ServiceResponse;
use actix_web::http::header::{HeaderName, HeaderValue};
use actix_web::{HttpMessage, HttpRequest};
use kagero_interfaces::weak_map::WeakMap;
use kagero_resource::Status;
use kagero_resource::flow::{self, Refusal, Schema, Schemas, Seats, Ticket};
use kagero_resource::rbac::{Access, Target, User};
use kagero_store::View;
use prometheus::IntCounterVec;
use tokio::sync::oneshot::{self, Sender};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// How long a request waits in a queue: a quarter of the request timeout, as in Kubernetes.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a read waits for its turn at a conversion webhook, which may take 30 s for each call.
const CONVERSION_TIMEOUT: Duration = Duration::from_secs(60);
/// How many requests of one flow a level serves or queues at once. It is less than the default levels for users and
/// ServiceAccounts can seat, so that another flow finds a free seat.
const FLOW_SEATS_MAX: usize = 100;

static SCHEMA_UID: HeaderName = HeaderName::from_static("x-kubernetes-pf-flowschema-uid");
static LEVEL_UID: HeaderName = HeaderName::from_static("x-kubernetes-pf-prioritylevel-uid");

/// The FlowSchemas and seats of a node.
pub(crate) struct Gate {
    schemas: RefCell<Schemas>,
    /// Each queued request has a sender, which wakes the request when it gets its seat.
    seats: RefCell<Seats<Sender<()>>>,
    /// The seats of each flow in each level, and those of [`Heavy`] work.
    queues: WeakMap<Semaphore>,
    rejection_counter: IntCounterVec,
    /// The labels (priority level and reason) of each metric series in `rejection_counter` that has counted a request.
    rejection_series: RefCell<BTreeSet<(String, &'static str)>>,
}

/// Work that takes much memory before the accountant knows how much.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Heavy<'a> {
    LargeWrite,
    CollectionDeletion,
    /// The report of this node that has this path.
    Report(&'a str),
    /// A call to the conversion webhook of the custom resource with this key prefix.
    Conversion(&'a str),
}

/// A request's FlowSchema and priority level, and the seat that the request currently holds. `Pass::default()` stands
/// for a request that needs no seat.
#[derive(Default)]
pub(crate) struct Pass {
    /// The seats of the request's flow.
    queue: Option<Arc<Semaphore>>,
    classification: Option<Classification>,
    seat: Cell<Option<Seat>>,
}

#[derive(Clone)]
struct Classification {
    gate: Rc<Gate>,
    schema: Arc<Schema>,
    /// A hash of the request's flow distinguisher, for example its user. Requests with different hashes are queued
    /// fairly.
    flow_hash: u64,
}

/// The permission to run, which ends when this value is dropped.
pub(crate) struct Seat {
    _of_level: Option<LevelSeat>,
    _of_heavy_work: Option<OwnedSemaphorePermit>,
    _flow_permit: OwnedSemaphorePermit,
}

/// A level's seat, or a place in a queue. Dropping this value releases the seat or the place.
struct LevelSeat(Classification, Ticket);

impl Gate {
    /// No level is limited until [`Self::reload`] has been called.
    pub(crate) fn new(rejection_counter: IntCounterVec) -> Rc<Self> {
        // Create one series at the start, so that a dashboard shows 0 instead of "no data".
        rejection_counter
            .with_label_values(&["global-default", "queue-full"])
            .reset();
        Rc::new(Self {
            schemas: RefCell::default(),
            seats: RefCell::default(),
            queues: WeakMap::default(),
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
        flow: &str,
        user: &User,
        access: &Access<'_>,
    ) -> Result<Pass, Status> {
        let schema = self.schemas.borrow().find(user, access).cloned();
        if let Some(schema) = &schema {
            request.extensions_mut().insert(schema.clone());
        }
        let level = schema.as_ref().map_or("", |schema| &schema.level);
        // While writes wait for a leader in vain, their user must still reach the paths for status and recovery.
        let target = if matches!(access.target, Target::Path(_)) {
            "paths"
        } else {
            "resources"
        };
        let pass = Pass {
            queue: Some(self.queue(&[target, level, flow], FLOW_SEATS_MAX)),
            classification: schema
                .filter(|_| !user.is_superuser())
                .map(|schema| Classification {
                    gate: self.clone(),
                    flow_hash: schema.flow_hash(user, access),
                    schema,
                }),
            seat: Cell::default(),
        };
        pass.seat.set(pass.take_seat().await?);
        Ok(pass)
    }

    /// Waits for a seat for heavy work. One flow gets half of these seats, rounded up.
    pub(crate) async fn admit_heavy(&self, work: Heavy<'_>, flow: &str) -> Result<Seat, Status> {
        let (what, subject, seats, timeout) = match work {
            Heavy::LargeWrite => ("requests as large as this one", "", 3_usize, QUEUE_TIMEOUT),
            Heavy::CollectionDeletion => ("deletions of collections", "", 2, QUEUE_TIMEOUT),
            Heavy::Report(path) => ("requests for this report", path, 2, QUEUE_TIMEOUT),
            Heavy::Conversion(prefix) => (
                "calls to this conversion webhook",
                prefix,
                32,
                CONVERSION_TIMEOUT,
            ),
        };
        let flow_permit = wait_in(
            &self.queue(&[what, subject, flow], seats.div_ceil(2)),
            timeout,
            what,
        )
        .await?;
        let permit = wait_in(&self.queue(&[what, subject], seats), timeout, what).await?;
        Ok(Seat {
            _of_level: None,
            _of_heavy_work: Some(permit),
            _flow_permit: flow_permit,
        })
    }

    fn queue(&self, name: &[&str], seats: usize) -> Arc<Semaphore> {
        self.queues
            .get_or_create(&name.join("\n"), || Semaphore::new(seats))
    }
}

impl Pass {
    /// Moves the request's seat to the caller, or waits for a new seat if the request holds none. Returns `None` if the
    /// request needs no seat.
    pub(crate) async fn take_seat(&self) -> Result<Option<Seat>, Status> {
        let queue = match (self.seat.take(), &self.queue) {
            (None, Some(queue)) => queue,
            (seat, _) => return Ok(seat),
        };
        let flow_permit = wait_in(queue, QUEUE_TIMEOUT, "requests of this user").await?;
        let of_level = match &self.classification {
            Some(classification) => classification.wait_for_seat().await?,
            None => None,
        };
        Ok(Some(Seat {
            _of_level: of_level,
            _of_heavy_work: None,
            _flow_permit: flow_permit,
        }))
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
    async fn wait_for_seat(&self) -> Result<Option<LevelSeat>, Status> {
        let mut wakeup = None;
        // `acquire` calls this closure only if the request must wait in a queue.
        let create_wakeup_channel = || {
            let (sender, receiver) = oneshot::channel();
            wakeup = Some(receiver);
            sender
        };
        let ticket = self.gate.seats.borrow_mut().acquire(
            &self.schema.level,
            self.flow_hash,
            create_wakeup_channel,
        );
        let ticket = ticket.map_err(|refusal| match refusal {
            Refusal::NoSeat => self.refuse("concurrency-limit"),
            Refusal::QueueFull => self.refuse("queue-full"),
        })?;
        let seat = ticket.map(|ticket| LevelSeat(self.clone(), ticket));
        let Some(wakeup) = wakeup else {
            return Ok(seat);
        };
        if tokio::time::timeout(QUEUE_TIMEOUT, wakeup).await.is_err() {
            return Err(self.refuse("time-out"));
        }
        Ok(seat)
    }

    /// Counts a refused request and returns its error. `reason` is the value of Kubernetes' metric label.
    fn refuse(&self, reason: &'static str) -> Status {
        let Schema { name, level, .. } = &*self.schema;
        self.gate.count_rejection(level, reason);
        let why = format!(
            "too many requests in priority level {level:?} (FlowSchema {name:?}, {reason}): try again later, or raise \
             spec.limited.nominalConcurrencyShares of that level"
        );
        Status::too_many_requests(why, 1)
    }
}

impl Drop for LevelSeat {
    fn drop(&mut self) {
        let Self(classification, ticket) = self;
        wake(
            classification
                .gate
                .seats
                .borrow_mut()
                .release(&classification.schema.level, *ticket),
        );
    }
}

/// Waits for a permit. `what` names the requests that hold the others.
async fn wait_in(
    queue: &Arc<Semaphore>,
    timeout: Duration,
    what: &str,
) -> Result<OwnedSemaphorePermit, Status> {
    if let Ok(permit) = queue.clone().try_acquire_owned() {
        return Ok(permit);
    }
    match tokio::time::timeout(timeout, queue.clone().acquire_owned()).await {
        Ok(permit) => Ok(permit.expect("the semaphores are never closed")),
        Err(_) => Err(Status::too_many_requests(
            format!("this node is busy with other {what}: send fewer at once"),
            1,
        )),
    }
}

/// Wakes the queued requests that have just got a seat.
fn wake(seated_requests: Vec<Sender<()>>) {
    for request in seated_requests {
        // Sending fails if the request has stopped waiting. That request drops its `LevelSeat`, which releases the seat.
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
    use futures::FutureExt;
    use prometheus::Registry;

    use super::*;
    use crate::operations::metrics::register_flow_rejections;

    #[tokio::test]
    async fn heavy_work_leaves_seats_to_other_flows_and_to_other_work() {
        let gate = Gate::new(register_flow_rejections(&Registry::new()));
        let take_all = |(work, flow)| {
            std::iter::from_fn(|| gate.admit_heavy(work, flow).now_or_never()).collect::<Vec<_>>()
        };
        let (large, hung, other) = (
            Heavy::LargeWrite,
            Heavy::Conversion("hung"),
            Heavy::Conversion("other"),
        );
        let seats = [
            (large, "a"),
            (large, "b"),
            (large, "c"),
            (hung, "a"),
            (other, "a"),
        ]
        .map(take_all);
        assert_eq!(seats.map(|seats| seats.len()), [2, 1, 0, 16, 16]);
    }

    #[test]
    fn the_series_of_a_deleted_priority_level_are_removed() {
        let registry = Registry::new();
        let gate = Gate::new(register_flow_rejections(&registry));
        let series_count = || registry.gather()[0].get_metric().len();
        gate.count_rejection("deleted", "time-out");
        assert_eq!(series_count(), 2);
        gate.reload(&View::default());
        assert_eq!(series_count(), 1);
    }
}
