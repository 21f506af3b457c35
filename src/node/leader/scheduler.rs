//! [`Scheduler`] runs on the leader: it chooses a node for each unbound pod, and submits the bindings. The decisions
//! for one batch of pods are called a *plan*.
//!
//! The rules of placement are in `kagero_schedule`. On a node that does not lead, the scheduler is idle.

mod bindings;
mod events;
mod spreading;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kagero_control::EventFilter;
use kagero_interfaces::clock::Clock;
use kagero_interfaces::entropy::Entropy;
use kagero_interfaces::worker_threads::{WorkerThreads, catch_panic};
use kagero_protocol::messages::{SUBMIT_REQUESTS_MAX, Submit};
use kagero_replica::epoch::initial_state::InitialState;
use kagero_resource::cache::storage::claims_of;
use kagero_resource::cache::{Cached, Change};
use kagero_resource::{Cache, ObjectKey, Reply, Request, Status};
use kagero_schedule::{
    AwaitedClaims, Cluster, PendingPods, Plan, Preemption, Retry, Spreading, bind, evict,
    has_pod_rules, mark_unschedulable, needs_scheduling, plan, select_node,
};
use kagero_store::Revision;

use super::informer::{CacheChanged, CacheCompleted, CacheEnded, CacheGrew};
use super::machines::DescribeFleet;
use super::session::SILENCE_NOT_READY_MS;

/// No plan starts while this many [`Submit`] messages await their replies. More would only queue up.
const SUBMITS_IN_FLIGHT_MAX: usize = 2;
/// The maximum number of pods that one plan evicts. Each victim needs three requests, which
/// must fit into one [`Submit`]. A later plan picks the remaining victims again.
const VICTIMS_PER_PLAN_MAX: usize = SUBMIT_REQUESTS_MAX / 3;
/// The shortest delay of the timer, so that the actor does not run in a busy loop while the clock stands still.
const TIMER_DELAY_MIN: Duration = Duration::from_millis(1);

/// After a recovery, a new leader waits this long before it schedules pods that had no node in the recovered state.
/// Such a pod may already run somewhere, because its binding may have been lost. After the wait, every node has
/// reported its pods or counts as silent. The extra 2 s are for storing the last reported pods. The wait is shorter
/// than the 15 s after which a silent node's pods are replaced.
const RECOVERY_WAIT_MS: u64 = SILENCE_NOT_READY_MS + 2_000;

/// The answer to a [`Submit`] of a plan.
#[derive(Message)]
#[rtype(result = "()")]
struct Submitted {
    leadership: u64,
    attempts: Vec<Attempt>,
    replies: Vec<Result<Reply, Status>>,
}

/// Describes one request of a plan, so that its reply can be handled.
struct Attempt {
    pod: ObjectKey,
    /// True if the request binds the pod. False if it records why the pod is unschedulable, or begins its move.
    is_binding: bool,
    /// The Event to write once the request has succeeded.
    event: Request,
}

/// Finds nodes for pods, while this node leads.
pub struct Scheduler {
    submit: Recipient<Submit>,
    clock: Rc<dyn Clock>,
    entropy: Entropy,
    event_filter: EventFilter,
    /// Incremented when leadership begins and when it ends, so that answers from an earlier leadership are recognised.
    leadership: u64,
    /// The state for a cache that is being filled; never set together with `leading`.
    loading: Option<LeaderState>,
    leading: Option<LeaderState>,
    timer: Option<SpawnHandle>,
    /// Knows which machines their pools may stop.
    machines: Option<Recipient<DescribeFleet>>,
}

/// The state that exists only while this node leads.
struct LeaderState {
    cache: Cache,
    /// The scheduler's model of the nodes and of the pods on them.
    cluster: Cluster,
    pending: PendingPods,
    /// The PersistentVolumeClaims of the pending pods.
    claims: AwaitedClaims,
    /// Pods whose bindings were committed at a revision that the cache has not reached yet. If such a pod has no node
    /// once the cache has that revision, it is a new pod with the same name and must be scheduled.
    bound_by_revision: BTreeMap<Revision, Vec<ObjectKey>>,
    /// UIDs of pods that are not scheduled before [`RECOVERY_WAIT_MS`] have passed.
    deferred_uids: BTreeSet<String>,
    submits_in_flight: usize,
    spreading: Spreading,
    /// Whether a look of `spreading` awaits the list of machines.
    is_about_to_look: bool,
}

impl LeaderState {
    /// Creates an empty state. `deferred_uids` are the UIDs of the pods that must not be scheduled yet.
    fn new(deferred_uids: BTreeSet<String>, now: Duration) -> Self {
        Self {
            cache: Cache::default(),
            cluster: Cluster::default(),
            pending: PendingPods::default(),
            claims: AwaitedClaims::default(),
            bound_by_revision: BTreeMap::new(),
            deferred_uids,
            submits_in_flight: 0,
            spreading: Spreading::new(now),
            is_about_to_look: false,
        }
    }

    /// Whether a new plan may start.
    fn may_plan(&self) -> bool {
        self.submits_in_flight < SUBMITS_IN_FLIGHT_MAX
    }

    /// Applies changes. Returns which unschedulable pods should be retried.
    fn apply_changes(&mut self, cache: Cache, changes: &[Change], now: Duration) -> Retry {
        self.cache = cache;
        let mut retry = Retry::None;
        for change in changes {
            let effect = self.cluster.apply_change(change, &self.cache);
            self.spreading.on_change(change, effect, now);
            retry = retry.max(effect);
            if change.kind_prefix == Pod::KIND_PREFIX {
                self.update_queue(&change.key, now);
            } else if change.kind_prefix == PersistentVolumeClaim::KIND_PREFIX {
                self.claims.on_claim_changed(&change.key);
            }
        }
        retry
    }

    /// Adds a pod to the queue or removes it, according to its state in the cache.
    fn update_queue(&mut self, key: &ObjectKey, now: Duration) {
        let must_wait = |uid: &String| self.deferred_uids.contains(uid);
        let pod = self.cache.get::<Pod>(key);
        let pod = pod.filter(|pod| needs_scheduling(pod));
        // A deferred pod keeps the node of its volume too.
        self.claims.set(key, pod);
        if pod.is_some_and(|pod| !pod.metadata.uid.as_ref().is_some_and(must_wait)) {
            self.pending.add(key.clone(), now);
        } else {
            self.pending.remove(key);
        }
    }

    /// Takes the pods that should be scheduled now from the queue.
    fn take_due_pods(&mut self, now: Duration) -> Vec<(ObjectKey, Arc<Pod>)> {
        for key in self.claims.take_pods_to_wake() {
            self.pending.wake(&key, now);
        }
        let mut pods = Vec::new();
        for key in self.pending.take(now) {
            match self
                .cache
                .get::<Pod>(&key)
                .filter(|pod| needs_scheduling(pod))
            {
                Some(pod) => pods.push((key, pod.clone())),
                None => self.pending.remove(&key),
            }
        }
        pods
    }
}

impl Scheduler {
    /// Creates a scheduler that writes through `submit`.
    pub fn new(submit: Recipient<Submit>, clock: Rc<dyn Clock>, entropy: Entropy) -> Self {
        Self {
            submit,
            clock,
            entropy,
            event_filter: EventFilter::default(),
            leadership: 0,
            loading: None,
            leading: None,
            timer: None,
            machines: None,
        }
    }

    /// Lets the scheduler ask which machines are about to be stopped as unneeded, so that it moves no replica there.
    #[must_use]
    pub fn with_machines(self, machines: Recipient<DescribeFleet>) -> Self {
        let machines = Some(machines);
        Self { machines, ..self }
    }

    /// Has no effect.
    #[deprecated(note = "this actor computes on its own lane")]
    #[must_use]
    pub fn with_workers(self, _: WorkerThreads) -> Self {
        self
    }

    /// Makes a plan for the pods that are due, and sets the timer for the pods that are due later.
    fn schedule_due_pods(&mut self, ctx: &mut Context<Self>) {
        let now = self.clock.now();
        if let Some(leading) = self.leading.as_mut().filter(|leading| leading.may_plan()) {
            let pods = leading.take_due_pods(now);
            if !pods.is_empty() {
                self.place(&pods, now, ctx);
            }
        }
        self.spread_if_due(now, ctx);
        self.set_timer(now, ctx);
    }

    /// Makes a plan for these pods, and submits its writes.
    fn place(&mut self, pods: &[(ObjectKey, Arc<Pod>)], now: Duration, ctx: &mut Context<Self>) {
        let Some(leading) = &self.leading else {
            return;
        };
        let mut cluster = leading.cluster.with_cache(&leading.cache);
        if pods.iter().any(|(_, pod)| claims_of(pod).next().is_some()) {
            cluster = cluster.with_tied_pods(leading.claims.tied_pods(&leading.cache));
        }
        let plan = plan_catching_panics(cluster, pods, &mut self.entropy);
        // A selection tells the volume provisioner on which node a PersistentVolumeClaim needs its volume.
        let selections = plan.selected_nodes.iter();
        let selections = selections.map(|(claim, node)| select_node(claim, node));
        // If these writes are lost, the pods are scheduled again after a minute. They must count as in flight: each
        // changed claim wakes its pod, and the next plan selects the pod's other claims again.
        self.submit_writes(Vec::new(), selections.collect(), ctx);
        self.preempt(&plan.preemptions, ctx);
        let planned = self.build_attempts(pods, plan, now);
        let (attempts, requests) = planned.into_iter().unzip();
        self.submit_writes(attempts, requests, ctx);
    }

    /// Returns the leader state if `leadership`, taken from a message, is still the current leadership.
    fn state_if_current(&mut self, leadership: u64) -> Option<&mut LeaderState> {
        let is_current = leadership == self.leadership;
        self.leading.as_mut().filter(|_| is_current)
    }

    /// Records a plan's decisions in the leader state, and returns the requests to submit: at most one for each pod.
    fn build_attempts(
        &mut self,
        pods: &[(ObjectKey, Arc<Pod>)],
        plan: Plan,
        now: Duration,
    ) -> Vec<(Attempt, Request)> {
        let Some(leading) = &mut self.leading else {
            return Vec::new();
        };
        let by_key: BTreeMap<_, _> = pods.iter().map(|(key, pod)| (key, &**pod)).collect();
        let wall_time = self.clock.wall_time();
        let mut attempts = Vec::new();
        for binding in plan.bindings {
            let pod = by_key[&binding.pod];
            leading
                .cluster
                .assume(binding.pod.clone(), pod, &binding.node);
            let event = events::scheduled(pod, &binding, wall_time, &mut self.entropy);
            let request = bind(pod, &binding);
            let attempt = Attempt {
                pod: binding.pod,
                is_binding: true,
                event,
            };
            attempts.push((attempt, request));
        }
        for key in &plan.postponed {
            leading.pending.postpone(key, now);
        }
        let mut selected_nodes = plan.selected_nodes;
        for key in &plan.awaiting_volumes {
            leading.pending.await_volumes(key, now);
            // The volume ties the pod to its node, so later plans must leave it its place there. This plan has
            // counted only the first pod of each claim.
            for claim_use in claims_of(by_key[key]) {
                let claim = ObjectKey::new(&key.namespace, claim_use.claim);
                if let Some(node) = selected_nodes.remove(&claim) {
                    leading.cluster.nominate(key, Some(&node));
                }
            }
        }
        let nominated_nodes = plan.preemptions.iter();
        let nominated_nodes: BTreeMap<_, _> =
            nominated_nodes.map(|p| (&p.pod, p.node.as_str())).collect();
        for (key, reason) in plan.unschedulable {
            let pod = by_key[&key];
            let nominated_node = nominated_nodes.get(&key).copied();
            if nominated_node.is_none() && leading.cluster.is_nominated(&key) {
                leading.pending.on_capacity_freed();
            }
            leading.cluster.nominate(&key, nominated_node);
            let is_new_reason =
                leading
                    .pending
                    .on_unschedulable(&key, &reason, now, &mut self.entropy);
            if has_pod_rules(pod) {
                leading.pending.await_neighbours(&key);
            }
            let request = mark_unschedulable(&key, pod, &reason, nominated_node, wall_time);
            if let Some(request) = request.filter(|_| is_new_reason || nominated_node.is_some()) {
                let event = events::unschedulable(pod, &reason, wall_time, &mut self.entropy);
                let attempt = Attempt {
                    pod: key,
                    is_binding: false,
                    event,
                };
                attempts.push((attempt, request));
            }
        }
        attempts
    }

    /// Evicts pods in favour of pods with a higher priority. If a write is lost, the next plan picks the same victims.
    fn preempt(&mut self, preemptions: &[Preemption], ctx: &mut Context<Self>) {
        let Some(leading) = &self.leading else { return };
        let wall_time = self.clock.wall_time();
        let (mut requests, mut preemption_events) = (Vec::new(), Vec::new());
        for (Preemption { pod, node, .. }, key) in first_victims(preemptions) {
            if let Some(victim) = leading.cache.get::<Pod>(key) {
                requests.extend(evict(key, victim, wall_time));
                let preemptor = leading.cache.get::<Pod>(pod).map(|preemptor| &**preemptor);
                let event =
                    events::preempted(victim, preemptor, node, wall_time, &mut self.entropy);
                preemption_events.push(event);
            }
        }
        if !requests.is_empty() {
            let now = self.clock.now();
            requests.extend(self.event_filter.retain_allowed(preemption_events, now));
            self.submit_writes(Vec::new(), requests, ctx);
        }
    }

    /// Submits writes of a plan. `attempts` is empty if the replies need no handling.
    fn submit_writes(
        &mut self,
        attempts: Vec<Attempt>,
        requests: Vec<Request>,
        ctx: &mut Context<Self>,
    ) {
        let Some(leading) = self.leading.as_mut().filter(|_| !requests.is_empty()) else {
            return;
        };
        leading.submits_in_flight += 1;
        let answer = self.submit.send(Submit(requests));
        let (leadership, me) = (self.leadership, ctx.address());
        let wait = async move {
            // No answer means that the receiver's mailbox is closed, because the node is about to stop.
            let replies = answer.await.unwrap_or_default();
            me.do_send(Submitted {
                leadership,
                attempts,
                replies,
            });
        };
        ctx.spawn(wait.into_actor(self));
    }

    fn set_timer(&mut self, now: Duration, ctx: &mut Context<Self>) {
        if let Some(timer) = self.timer.take() {
            ctx.cancel_future(timer);
        }
        // No timer is needed while a plan cannot start, because `schedule_due_pods` runs when an earlier plan ends.
        let leading = self.leading.as_ref().filter(|leading| leading.may_plan());
        let due = leading.and_then(|leading| {
            let wake_time = leading.claims.has_pods_to_wake().then_some(now);
            let next_plan = wake_time.or(leading.pending.next_due());
            next_plan.into_iter().chain(leading.next_look()).min()
        });
        if let Some(due) = due {
            let wait = due.saturating_sub(now).max(TIMER_DELAY_MIN);
            self.timer = Some(ctx.run_later(wait, Self::schedule_due_pods));
        }
    }
}

/// The first [`VICTIMS_PER_PLAN_MAX`] victims, each with its preemption.
fn first_victims(preemptions: &[Preemption]) -> impl Iterator<Item = (&Preemption, &ObjectKey)> {
    let victims = preemptions
        .iter()
        .flat_map(|preemption| preemption.victims.iter().map(move |key| (preemption, key)));
    victims.take(VICTIMS_PER_PLAN_MAX)
}

/// Plans these pods. If the planner panics, each pod is planned alone. In this way, a pod that causes a panic neither
/// crashes every new leader nor blocks the other pods.
fn plan_catching_panics(
    mut cluster: Cluster,
    pods: &[(ObjectKey, Arc<Pod>)],
    entropy: &mut Entropy,
) -> Plan {
    if let Ok(plan) = catch_panic(|| plan(&cluster, pods, entropy)) {
        return plan;
    }
    let mut combined = Plan::default();
    for pod in pods {
        let Ok(plan) = catch_panic(|| plan(&cluster, std::slice::from_ref(pod), entropy)) else {
            combined.postponed.push(pod.0.clone());
            continue;
        };
        for binding in &plan.bindings {
            cluster.assume(binding.pod.clone(), &pod.1, &binding.node);
        }
        combined.bindings.extend(plan.bindings);
        combined.unschedulable.extend(plan.unschedulable);
        combined.postponed.extend(plan.postponed);
        combined.awaiting_volumes.extend(plan.awaiting_volumes);
        combined.selected_nodes.extend(plan.selected_nodes);
        combined.preemptions.extend(plan.preemptions);
    }
    combined
}

impl Actor for Scheduler {
    type Context = Context<Self>;
}

impl Handler<CacheGrew> for Scheduler {
    type Result = ();

    fn handle(&mut self, message: CacheGrew, _: &mut Context<Self>) {
        let unbound_at_start = || InitialState::of(&message.view).unbound_pod_uids();
        let now = self.clock.now();
        let leading = self
            .loading
            .get_or_insert_with(|| LeaderState::new(unbound_at_start(), now));
        leading.apply_changes(message.cache, &message.changes, now);
    }
}

impl Handler<CacheCompleted> for Scheduler {
    type Result = ();

    fn handle(&mut self, _: CacheCompleted, ctx: &mut Context<Self>) {
        self.leadership += 1;
        self.leading = self.loading.take();
        if let Some(leading) = &mut self.leading {
            // An earlier leader has kept these places only in its memory.
            for (pod, node) in leading.claims.tied_pods(&leading.cache) {
                leading.cluster.nominate(pod, Some(node));
            }
        }
        let has_deferred = |leading: &LeaderState| !leading.deferred_uids.is_empty();
        if self.leading.as_ref().is_some_and(has_deferred) {
            let leadership = self.leadership;
            ctx.run_later(
                Duration::from_millis(RECOVERY_WAIT_MS),
                move |scheduler, ctx| {
                    if scheduler.leadership == leadership {
                        scheduler.queue_deferred_pods(ctx);
                    }
                },
            );
        }
        self.schedule_due_pods(ctx);
    }
}

impl Handler<CacheEnded> for Scheduler {
    type Result = ();

    fn handle(&mut self, _: CacheEnded, ctx: &mut Context<Self>) {
        self.leadership += 1;
        (self.loading, self.leading) = (None, None);
        self.set_timer(self.clock.now(), ctx);
    }
}

impl Handler<CacheChanged> for Scheduler {
    type Result = ();

    fn handle(&mut self, message: CacheChanged, ctx: &mut Context<Self>) {
        let Some(leading) = &mut self.leading else {
            return;
        };
        let now = self.clock.now();
        match leading.apply_changes(message.cache, &message.changes, now) {
            Retry::None => {}
            Retry::WithPodRules => leading.pending.on_other_pod_placed(now),
            Retry::All => leading.pending.on_capacity_freed(),
        }
        let next_revision = leading.cache.revision() + 1;
        let not_in_cache = leading.bound_by_revision.split_off(&next_revision);
        let in_cache = std::mem::replace(&mut leading.bound_by_revision, not_in_cache);
        for key in in_cache.into_values().flatten() {
            self.finish_binding(&key, now);
        }
        self.schedule_due_pods(ctx);
    }
}

impl Handler<Submitted> for Scheduler {
    type Result = ();

    fn handle(&mut self, message: Submitted, ctx: &mut Context<Self>) {
        let Some(leading) = self.state_if_current(message.leadership) else {
            return;
        };
        leading.submits_in_flight -= 1;
        let now = self.clock.now();
        let mut replies = message.replies.into_iter();
        let mut events = Vec::new();
        for Attempt {
            pod,
            is_binding,
            event,
        } in message.attempts
        {
            let reply = replies.next();
            if let Some(Err(status)) = &reply {
                tracing::debug!(%pod, is_binding, %status, "a scheduler's write failed");
            }
            let revision = reply.and_then(Result::ok).map(|reply| reply.revision);
            if revision.is_some() {
                events.push(event);
            }
            if is_binding {
                self.on_binding_result(pod, revision, now);
            }
        }
        let events = self.event_filter.retain_allowed(events, now);
        if !events.is_empty() {
            self.submit.do_send(Submit(events));
        }
        self.schedule_due_pods(ctx);
    }
}

impl Scheduler {
    /// Schedules the pods that were deferred after a recovery.
    fn queue_deferred_pods(&mut self, ctx: &mut Context<Self>) {
        let Some(leading) = &mut self.leading else {
            return;
        };
        let deferred_uids = std::mem::take(&mut leading.deferred_uids);
        let pods = leading.cache.pod_summaries_after(None);
        let pods = pods.filter(|(_, pod)| pod.node_name().is_none());
        let pods = pods.filter_map(|(key, _)| Some((key, leading.cache.get::<Pod>(key)?)));
        let is_deferred = |pod: &Pod| {
            let uid = pod.metadata.uid.as_ref();
            uid.is_some_and(|uid| deferred_uids.contains(uid))
        };
        let pods = pods.filter(|(_, pod)| is_deferred(pod));
        let keys: Vec<_> = pods.map(|(key, _)| key.clone()).collect();
        let now = self.clock.now();
        for key in &keys {
            leading.update_queue(key, now);
        }
        self.schedule_due_pods(ctx);
    }
}
