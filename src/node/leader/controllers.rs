//! [`ControllerHost`] runs the controllers on the leader. It queues the keys of the objects that a committed change
//! affects, reconciles those objects, and submits the resulting writes.
//!
//! The controllers' logic is in `kagero_control`. On a node that does not lead, the host is idle.

mod batch;
mod changes;
mod churn;
mod event_sweep;
mod pace;
#[cfg(test)]
mod tests;
mod writing;

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use batch::{Batch, KeyWrites, events_of_replies, retry_after};
use changes::PendingChanges;
use churn::PodChurn;
use event_sweep::{SWEEP_DELAY, SWEEP_INTERVAL};
use kagero_control::{
    Controller, EventFilter, EventTtl, OUTCOME_WRITES_MAX, WorkQueue, pod_events,
};
use kagero_interfaces::clock::Clock;
use kagero_interfaces::entropy::Entropy;
use kagero_interfaces::worker_threads::{WorkerThreads, catch_panic};
use kagero_protocol::messages::{SUBMIT_REQUESTS_MAX, Submit};
use kagero_resource::cache::Change;
use kagero_resource::cache::trial::Vouchers;
use kagero_resource::cache::usage::ClusterUsage;
use kagero_resource::outside_metrics::OutsideMetrics;
use kagero_resource::{Cache, ObjectKey, Reply, Request, Status};
use kagero_store::Revision;
use pace::{KeyWork, Pacer};
use tokio::sync::watch;
use writing::{AdmissionBacklog, AdmissionClient};

use super::informer::{CacheChanged, CacheCompleted, CacheEnded, CacheGrew};

// The writes from reconciling one key must fit into one `Submit` message.
const _: () = assert!(OUTCOME_WRITES_MAX == SUBMIT_REQUESTS_MAX);
/// The share of each kind of work in [`ControllerHost::advance`]: finding the keys that changes affect, an owner's
/// dependents or an orphan's adopters, and reconciling. Users can make each of them arbitrarily long.
const WORK_SHARE: Duration = Duration::from_millis(10);
/// The maximum number of [`Submit`] messages that await their replies. A few parallel submits hide the commit latency;
/// more would only queue up.
const SUBMITS_IN_FLIGHT_MAX: usize = 4;
/// Shortest wait of the timer, so that the actor does not busy-loop while the clock does not advance.
const TIMER_DELAY_MIN: Duration = Duration::from_millis(1);
/// A new leader queues pods at once only until its cache has so many objects. The others get their first check later, a batch at a time.
const QUEUED_AT_START_MAX: usize = 10_000;
const LATER_BATCH_INTERVAL: Duration = Duration::from_millis(250);

/// Queues the keys that the next pending change affects. Returns false if no change is pending.
type MapStep =
    fn(&mut PendingChanges, &[Box<dyn Controller>], &Cache, &mut [WorkQueue<ObjectKey>]) -> bool;

/// Runs all controllers.
pub struct ControllerHost {
    controllers: Vec<Box<dyn Controller>>,
    submit: Recipient<Submit>,
    clock: Rc<dyn Clock>,
    entropy: Entropy,
    event_rate_limiter: EventFilter,
    /// Incremented when leadership begins and when it ends. A message with an older value is stale and is ignored.
    leadership_id: u64,
    /// The leader state while the cache is still being filled. When the cache is complete, the state moves to
    /// `leading`.
    loading: Option<LeaderState>,
    /// The leader state while the controllers run.
    leading: Option<LeaderState>,
    timer: Option<SpawnHandle>,
    is_about_to_advance: bool,
    /// The current resource usage of pods.
    usage: watch::Receiver<ClusterUsage>,
    vouchers: watch::Receiver<Vouchers>,
    /// The metrics that extension API servers provide for autoscalers.
    outside_metrics: watch::Receiver<OutsideMetrics>,
    /// Calls admission webhooks. `None` if webhooks are not used.
    admission: Option<AdmissionClient>,
}

/// The state that exists only while this node is the leader.
struct LeaderState {
    cache: Cache,
    /// One queue for each controller.
    queues: Vec<WorkQueue<ObjectKey>>,
    /// Keys whose writes have committed at a revision that the cache has not reached.
    ///
    /// Until the cache has caught up, a reconciler would not see its own writes and would repeat them (a ReplicaSet
    /// would create its pods twice). So such a key stays busy in its queue: new changes are noted, but the key is not
    /// reconciled. Kubernetes' controllers keep "expectations" for the same reason.
    awaiting_cache: BTreeMap<Revision, Vec<KeyWork>>,
    /// Keys that are paused after expensive work, so that other work can run.
    pacer: Pacer,
    /// Delays an owner, such as a ReplicaSet, if its new pods are deleted right after their creation.
    churn: PodChurn,
    /// Changes whose affected keys have not been queued yet.
    pending_changes: PendingChanges,
    /// The objects that await their first check, and when the next batch of them is queued.
    unchecked: VecDeque<Arc<Vec<Change>>>,
    next_unchecked: Duration,
    submits_in_flight: usize,
    /// The writes that wait for admission webhooks.
    admission_backlog: AdmissionBacklog,
    /// The controller whose turn is next.
    next_controller: usize,
    /// Tracks the age of Events, so that a periodic *sweep* can delete the expired ones.
    event_ttl: EventTtl,
    next_sweep: Duration,
    /// Whether the deletions of a sweep are in flight.
    is_sweeping: bool,
}

impl LeaderState {
    fn queue_first_checks(&mut self, controllers: &[Box<dyn Controller>], objects: &[Change]) {
        for (controller, queue) in controllers.iter().zip(&mut self.queues) {
            let is_controlled_kind =
                |change: &&Change| change.kind_prefix == controller.kind_prefix();
            for change in objects.iter().filter(is_controlled_kind) {
                queue.add_in_background(change.key.clone());
            }
        }
    }

    /// Allows a key to be reconciled again. The cache must already contain the key's writes. After expensive work, the
    /// key is first paused for a while.
    fn release_key(&mut self, work: KeyWork, now: Duration) {
        if let Some(work) = self.pacer.pause_if_expensive(work, now) {
            self.queues[work.controller].done(&work.key);
        }
    }
}

impl ControllerHost {
    /// A host of these controllers, which writes through `submit`.
    pub fn new(
        controllers: Vec<Box<dyn Controller>>,
        submit: Recipient<Submit>,
        clock: Rc<dyn Clock>,
        entropy: Entropy,
    ) -> Self {
        Self {
            controllers,
            submit,
            clock,
            entropy,
            event_rate_limiter: EventFilter::default(),
            leadership_id: 0,
            loading: None,
            leading: None,
            timer: None,
            is_about_to_advance: false,
            usage: watch::channel(ClusterUsage::default()).1,
            vouchers: watch::channel(Vouchers::default()).1,
            outside_metrics: watch::channel(OutsideMetrics::default()).1,
            admission: None,
        }
    }

    /// Gives the controllers the resource usage of pods and the metrics from extension API servers.
    #[must_use]
    pub fn with_metrics(
        self,
        usage: watch::Receiver<ClusterUsage>,
        outside_metrics: watch::Receiver<OutsideMetrics>,
    ) -> Self {
        Self {
            usage,
            outside_metrics,
            ..self
        }
    }

    /// Tells the controllers up to when each node has reported on its pods.
    #[doc(hidden)]
    #[must_use]
    pub fn with_vouchers(self, vouchers: watch::Receiver<Vouchers>) -> Self {
        Self { vouchers, ..self }
    }

    /// Has no effect.
    #[deprecated(note = "this actor computes on its own lane")]
    #[must_use]
    pub fn with_workers(self, _: WorkerThreads) -> Self {
        self
    }

    /// Advances once, when the mailbox is empty and the cache is the newest.
    fn advance_soon(&mut self, ctx: &mut Context<Self>) {
        if !std::mem::replace(&mut self.is_about_to_advance, true) {
            ctx.spawn(async {}.into_actor(self).map(|(), host, ctx| {
                host.is_about_to_advance = false;
                host.advance(ctx);
            }));
        }
    }

    /// Reconciles the keys that are due, and sets the timer for the others.
    fn advance(&mut self, ctx: &mut Context<Self>) {
        self.run_mapping_steps(PendingChanges::map_next);
        self.run_mapping_steps(PendingChanges::queue_dependents);
        let now = self.clock.now();
        if let Some(leading) = self.leading.as_mut().filter(|it| it.next_unchecked <= now)
            && let Some(objects) = leading.unchecked.pop_front()
        {
            leading.queue_first_checks(&self.controllers, &objects);
            leading.next_unchecked = now + LATER_BATCH_INTERVAL;
        }
        self.sweep_events(now, ctx);
        self.resume_paused_keys(now);
        self.reconcile_due_keys(now, ctx);
        self.run_mapping_steps(PendingChanges::queue_adopters);
        self.set_timer(now, ctx);
    }

    /// Calls `step` until no change is pending or [`WORK_SHARE`] has passed.
    fn run_mapping_steps(&mut self, step: MapStep) {
        let Some(leading) = &mut self.leading else {
            return;
        };
        let LeaderState {
            pending_changes,
            cache,
            queues,
            ..
        } = leading;
        let began = self.clock.now();
        let took = || self.clock.now().saturating_sub(began);
        while step(pending_changes, &self.controllers, cache, queues) && took() < WORK_SHARE {}
    }

    /// The next key of any controller. Controllers take turns, so that a busy one cannot starve the others. `None`
    /// while too many submits are in flight.
    fn next_key(&mut self, now: Duration) -> Option<(usize, ObjectKey)> {
        let leading = self.leading.as_mut()?;
        if leading.submits_in_flight >= SUBMITS_IN_FLIGHT_MAX {
            return None;
        }
        for _ in 0..leading.queues.len() {
            let controller = leading.next_controller;
            leading.next_controller = (controller + 1) % leading.queues.len();
            if let Some(key) = leading.queues[controller].take(now) {
                return Some((controller, key));
            }
        }
        None
    }

    /// Reconciles a key, and adds its writes to `batch`. Returns `None` if there is nothing to submit.
    fn reconcile(
        &mut self,
        controller: usize,
        key: ObjectKey,
        batch: &mut Batch,
    ) -> Option<KeyWrites> {
        let leading = self.leading.as_mut()?;
        let (began, wall_time) = (self.clock.now(), self.clock.wall_time());
        let reconciler = &self.controllers[controller];
        // A panic is caught, because otherwise the same object would crash every new leader.
        let mut outcome = catch_panic(|| {
            reconciler.reconcile(&leading.cache, &key, wall_time, &mut self.entropy)
        })
        .map_err(|error| error.to_string())
        .and_then(|outcome| outcome.map_err(|error| error.to_string()));
        let now = self.clock.now();
        if let Ok(outcome) = &mut outcome {
            leading.churn.delay_pod_creations(outcome, now);
        }
        let mut work = KeyWork {
            controller,
            key: key.clone(),
            began,
            reconcile_time: now.saturating_sub(began),
            write_count: 0,
        };
        let queue = &mut leading.queues[controller];
        match outcome {
            Ok(outcome) if outcome.writes.is_empty() => {
                queue.succeeded(&key);
                if let Some(delay) = outcome.requeue_after {
                    queue.add_at(key, now + delay);
                }
                leading.release_key(work, now);
                None
            }
            Ok(outcome) => {
                work.write_count = outcome.writes.len();
                Some(batch.add(work, outcome))
            }
            Err(error) => {
                let name = self.controllers[controller].name();
                tracing::warn!(controller = name, %key, %error, "cannot reconcile");
                queue.done(&key);
                queue.add_failed(key, now, &mut self.entropy);
                None
            }
        }
    }

    /// Returns the leader state, unless leadership has changed since the message with this `leadership_id` was sent.
    fn state_if_current(&mut self, leadership_id: u64) -> Option<&mut LeaderState> {
        let is_current = leadership_id == self.leadership_id;
        self.leading.as_mut().filter(|_| is_current)
    }

    /// Releases the keys whose pause has ended.
    fn resume_paused_keys(&mut self, now: Duration) {
        let Some(leading) = &mut self.leading else {
            return;
        };
        while let Some((controller, key)) = leading.pacer.pop_due(now) {
            leading.queues[controller].done(&key);
        }
    }

    /// Submits Events without waiting for a reply. Drops Events that exceed the rate limit.
    fn submit_events(&mut self, requests: Vec<Request>) {
        let mut requests = self
            .event_rate_limiter
            .retain_allowed(requests, self.clock.now());
        while !requests.is_empty() {
            let rest = requests.split_off(requests.len().min(SUBMIT_REQUESTS_MAX));
            self.submit.do_send(Submit(requests));
            requests = rest;
        }
    }

    fn set_timer(&mut self, now: Duration, ctx: &mut Context<Self>) {
        if let Some(timer) = self.timer.take() {
            ctx.cancel_future(timer);
        }
        let Some(leading) = &self.leading else { return };
        let mut due = if !leading.pending_changes.is_empty() {
            now
        } else if leading.is_sweeping {
            now + SWEEP_INTERVAL
        } else {
            leading.next_sweep
        };
        if !leading.unchecked.is_empty() {
            due = due.min(leading.next_unchecked);
        }
        // While all submit slots are taken, the queues need no timer: `advance` runs afterwards.
        if leading.submits_in_flight < SUBMITS_IN_FLIGHT_MAX {
            let queues = leading.queues.iter().filter_map(|q| q.next_due(now));
            due = queues
                .chain(leading.pacer.next_due())
                .fold(due, Duration::min);
        }
        let wait = due.saturating_sub(now).max(TIMER_DELAY_MIN);
        self.timer = Some(ctx.run_later(wait, Self::advance));
    }

    /// Handles the store's replies to the writes of one key.
    fn on_replies(&mut self, writes: KeyWrites, replies: &[Result<Reply, Status>], now: Duration) {
        let Some(leading) = &mut self.leading else {
            return;
        };
        let key = &writes.work.key;
        let queue = &mut leading.queues[writes.work.controller];
        let name = self.controllers[writes.work.controller].name();
        let mut has_failed = replies.len() < writes.request_count;
        for status in replies.iter().filter_map(|reply| reply.as_ref().err()) {
            if let Some(after) = retry_after(status) {
                queue.add_at(key.clone(), now + after);
                continue;
            }
            // Losing a race against another write is normal, because the cache is a few milliseconds old. For other
            // errors, only the first failed write is logged, because hundreds may fail for the same reason.
            if matches!(status.code, 404 | 409) {
                tracing::debug!(controller = name, %key, %status, "a write lost a race");
            } else if !has_failed {
                tracing::warn!(controller = name, %key, %status, "a write failed");
            }
            has_failed = true;
        }
        if has_failed {
            queue.add_failed(key.clone(), now, &mut self.entropy);
        } else {
            queue.succeeded(key);
        }
        if writes.is_truncated {
            queue.add(key.clone());
        }
        if let Some(delay) = writes.requeue_after {
            queue.add_at(key.clone(), now + delay);
        }
        let (events, failure_patch) = events_of_replies(
            writes.events,
            replies,
            &leading.cache,
            self.clock.wall_time(),
        );
        let revisions = replies.iter().flatten().map(|reply| reply.revision);
        let last_revision = revisions.max().unwrap_or_default();
        if last_revision > leading.cache.revision() {
            let entry = leading.awaiting_cache.entry(last_revision);
            entry.or_default().push(writes.work);
        } else {
            leading.release_key(writes.work, now);
        }
        self.submit_events(events);
        // The patch records a rejected write in the owner's status. A failed patch is not retried, because the next
        // rejected write produces a new patch.
        if let Some(failure_patch) = failure_patch {
            self.submit.do_send(Submit(vec![failure_patch]));
        }
    }
}

impl Actor for ControllerHost {
    type Context = Context<Self>;
}

impl Handler<CacheGrew> for ControllerHost {
    type Result = ();

    fn handle(&mut self, message: CacheGrew, _: &mut Context<Self>) {
        let now = self.clock.now();
        let leading = self.loading.get_or_insert_with(|| LeaderState {
            cache: Cache::default(),
            queues: self
                .controllers
                .iter()
                .map(|c| initial_queue(&**c))
                .collect(),
            awaiting_cache: BTreeMap::new(),
            pacer: Pacer::default(),
            churn: PodChurn::default(),
            pending_changes: PendingChanges::default(),
            unchecked: VecDeque::new(),
            next_unchecked: now,
            submits_in_flight: 0,
            admission_backlog: AdmissionBacklog::default(),
            next_controller: 0,
            event_ttl: EventTtl::default(),
            next_sweep: now,
            is_sweeping: false,
        });
        leading
            .event_ttl
            .observe(&message.events, self.clock.wall_time());
        // The first check of a pod only cleans up.
        let has_only_pods = || {
            message
                .changes
                .iter()
                .all(|change| change.kind_prefix == "pods")
        };
        if message.cache.len() > QUEUED_AT_START_MAX
            && !message.changes.is_empty()
            && has_only_pods()
        {
            leading.unchecked.push_back(message.changes);
        } else {
            leading.queue_first_checks(&self.controllers, &message.changes);
        }
    }
}

/// Creates a controller's initial queue.
fn initial_queue(controller: &dyn Controller) -> WorkQueue<ObjectKey> {
    let mut queue = WorkQueue::default();
    for key in controller.initial_keys() {
        queue.add(key);
    }
    queue
}

impl Handler<CacheCompleted> for ControllerHost {
    type Result = ();

    fn handle(&mut self, CacheCompleted { term, cache }: CacheCompleted, ctx: &mut Context<Self>) {
        self.leadership_id += 1;
        self.leading = self
            .loading
            .take()
            .map(|leading| LeaderState { cache, ..leading });
        tracing::debug!(term, "controllers start");
        self.advance(ctx);
    }
}

impl Handler<CacheEnded> for ControllerHost {
    type Result = ();

    fn handle(&mut self, _: CacheEnded, ctx: &mut Context<Self>) {
        self.leadership_id += 1;
        (self.loading, self.leading) = (None, None);
        self.set_timer(self.clock.now(), ctx);
    }
}

impl Handler<CacheChanged> for ControllerHost {
    type Result = ();

    fn handle(&mut self, message: CacheChanged, ctx: &mut Context<Self>) {
        let Some(leading) = &mut self.leading else {
            return;
        };
        let wall_time = self.clock.wall_time();
        let (changes, old_cache) = (message.changes, &leading.cache);
        let churn = &mut leading.churn;
        churn.record_lost_pods(&changes, old_cache, &message.cache, wall_time);
        leading.pending_changes.add(changes, &mut leading.queues);
        leading.cache = message.cache;
        leading.event_ttl.observe(&message.events, wall_time);
        if leading.event_ttl.is_overfull() {
            let soon = self.clock.now() + SWEEP_DELAY;
            leading.next_sweep = leading.next_sweep.min(soon);
        }
        let still_waiting = leading
            .awaiting_cache
            .split_off(&(leading.cache.revision() + 1));
        let caught_up = std::mem::replace(&mut leading.awaiting_cache, still_waiting);
        let now = self.clock.now();
        for work in caught_up.into_values().flatten() {
            leading.release_key(work, now);
        }
        let events = pod_events(&message.events, wall_time, &mut self.entropy);
        self.submit_events(events);
        self.advance_soon(ctx);
    }
}
