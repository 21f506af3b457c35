//! [`MachineKeeper`] runs on the leader: it asks the cloud which machines exist, and starts and stops them as
//! `kubernetes/control/machines.rs` decides. It also removes the Nodes of deleted machines, and tracks the monthly cost.
//!
//! The actor also runs on every other Raft member. If there is no leader for a minute, each member starts machines on
//! its own, because the cloud may have taken away all other members' machines. The member writes Events about these
//! starts once there is a leader again.

mod calls;
mod disks;

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use actix::prelude::*;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;
use kagero_control::machines::{
    Fleet, FleetSnapshot, Ledger, Machine, MachineOptions, Order, PendingPods, Power, StartAnswer,
    delete_node, unready_nodes,
};
use kagero_interfaces::clock::Clock;
use kagero_interfaces::cloud::{Cloud, CloudError};
use kagero_interfaces::entropy::Entropy;
use kagero_protocol::messages::Submit;
use kagero_replica::metrics::MachineMetrics;
use kagero_resource::cache::nodes::is_ready;
use kagero_resource::cache::{Cached, Change};
use kagero_resource::{Cache, ObjectKey, Request};

use super::informer::{CacheChanged, CacheCompleted, CacheEnded, CacheGrew};

/// How often the cloud is polled while a pool may have to grow or shrink.
const TICK: Duration = Duration::from_secs(10);
/// At other times the cloud is polled at every third tick, because it limits the number of requests.
const TICKS_PER_POLL: u64 = 3;
/// How often the ledger (the record of this month's cost) is written while the machines do not change. A new leader
/// continues from the stored ledger.
const LEDGER_WRITE_INTERVAL: SignedDuration = SignedDuration::from_mins(10);

/// The maximum number of Events that wait for a leader. This is enough, because a machine that fails to start causes
/// only a few dozen Events per day.
const UNSENT_EVENTS_MAX: usize = 100;
/// After this time without a leader, a node starts machines itself. A normal election takes only a second.
const LEADERLESS_TIMEOUT: Duration = Duration::from_secs(60);

/// The dependencies of [`MachineKeeper`].
pub struct Dependencies {
    /// The cloud.
    pub cloud: Rc<dyn Cloud>,
    /// The operator's settings.
    pub options: MachineOptions,
    /// Submits writes, only while this node leads.
    pub submit: Recipient<Submit>,
    /// Submits writes to the current leader, which may be another node.
    pub submit_to_leader: Recipient<Submit>,
    /// The names of the nodes that vote.
    pub voters: Box<dyn Fn() -> BTreeSet<String>>,
    /// Whether this node knows a leader.
    pub has_leader: Box<dyn Fn() -> bool>,
    /// Returns what the machines have cost so far this month, according to this node's copy of the store.
    pub cost_this_month: Box<dyn Fn(Timestamp) -> f64>,
    /// The clock.
    pub clock: Rc<dyn Clock>,
    /// Random numbers for pauses and Events.
    pub entropy: Entropy,
    /// The metrics for the machines' cost.
    pub metrics: MachineMetrics,
}

/// The cloud has returned the list of machines.
#[derive(Message)]
#[rtype(result = "()")]
struct MachinesListed {
    leadership_id: u64,
    /// `Ok(None)` if no pool of machines is configured, or if the cloud cannot start machines.
    machines: Result<Option<Vec<Machine>>, CloudError>,
    /// Nodes whose machines no longer exist.
    nodes_to_delete: Vec<ObjectKey>,
}

/// A request to the cloud to start machines has finished.
#[derive(Message)]
#[rtype(result = "()")]
struct StartFinished {
    leadership_id: u64,
    /// Whether there was no leader when the request was sent.
    was_leaderless: bool,
    answers: Vec<(Machine, StartAnswer)>,
}

/// The cloud has not stopped this machine, and perhaps others of the same request.
#[derive(Message)]
#[rtype(result = "()")]
struct StopFailed(Machine, CloudError);

/// These Events could not be written yet.
#[derive(Message)]
#[rtype(result = "()")]
struct UnsentEvents(Vec<Request>);

/// The state that exists only while this node leads.
struct LeaderState {
    cache: Cache,
    /// Pods that wait for a node with enough free resources.
    pending: PendingPods,
    /// How many of them there were when machines were last ordered.
    pending_count_at_last_poll: usize,
    /// Decides which machines to start and stop.
    fleet: Fleet,
    ledger: Ledger,
    ledger_written_at: Timestamp,
    /// How many machines ran when the ledger was last written. `usize::MAX` before the first write.
    running_count_at_last_write: usize,
    /// Machines that this node has stopped, but that the ledger still counts as running.
    stopped_ids: BTreeSet<String>,
    /// The cloud's last list.
    machines: Option<Vec<Machine>>,
    /// Why there is no newer one.
    listing_failure: Option<String>,
}

/// Gives the pools, and what the cloud has told this leader about their machines.
#[derive(Message)]
#[rtype(result = "kagero_problems::Fleet")]
pub struct DescribeFleet;

impl LeaderState {
    fn apply_changes(&mut self, cache: Cache, changes: &[Change]) {
        for change in changes
            .iter()
            .filter(|change| change.kind_prefix == Pod::KIND_PREFIX)
        {
            let summary = cache
                .pod_summary(&change.key)
                .filter(|pod| pod.is_unschedulable());
            let pod = summary.and_then(|_| cache.get::<Pod>(&change.key));
            self.pending.update(&change.key, pod.map(|pod| &**pod));
        }
        self.cache = cache;
    }

    /// The number of pods that wait for capacity or are on a node that is not ready.
    fn interrupted_pod_count(&self) -> usize {
        let nodes = self.cache.list();
        let not_ready = nodes.filter(|(_, node)| !is_ready(node));
        let stranded_pods = not_ready.map(|(key, _)| {
            let pods = self.cache.pod_summaries_on(&key.name, None);
            pods.filter(|(_, pod)| pod.is_active()).count()
        });
        self.pending.count() + stranded_pods.sum::<usize>()
    }
}

/// The actor that starts and stops machines.
#[expect(
    clippy::struct_excessive_bools,
    reason = "the flags are independent of each other"
)]
pub struct MachineKeeper {
    deps: Dependencies,
    /// Incremented when leadership begins and ends, so that responses from an earlier leadership are recognised.
    leadership_id: u64,
    leading: Option<LeaderState>,
    /// Whether this node leads and the cache in `leading` is complete.
    is_leading: bool,
    /// Set while there is no leader. Contains the time since which this node has known no leader, and a `Fleet` that
    /// tracks the machines that this node has tried to start since then.
    leaderless: Option<(Duration, Fleet)>,
    /// The Events about machines that were started while there was no leader. The Events are kept until a leader can
    /// write them.
    unsent_events: Vec<Request>,
    ticks: u64,
    is_polling: bool,
    /// Whether the last request to the cloud failed.
    is_cloud_failing: bool,
    is_freeing_disks: bool,
}

impl MachineKeeper {
    /// Creates the actor. It does nothing until its first poll.
    pub fn new(deps: Dependencies) -> Self {
        Self {
            deps,
            leadership_id: 0,
            leading: None,
            is_leading: false,
            leaderless: None,
            unsent_events: Vec::new(),
            ticks: 0,
            is_polling: false,
            is_cloud_failing: false,
            is_freeing_disks: false,
        }
    }

    fn tick(&mut self, ctx: &mut Context<Self>) {
        self.ticks += 1;
        self.free_disks(ctx);
        let mut sizes = self.deps.options.pools.values();
        let may_grow = sizes.any(|size| size.min < size.max);
        let is_urgent = self.leading.as_ref().is_some_and(|leading| {
            let has_other_pods = leading.pending.count() != leading.pending_count_at_last_poll;
            leading.fleet.is_shrinking() || (may_grow && has_other_pods)
        });
        if (is_urgent && !self.is_cloud_failing) || self.ticks.is_multiple_of(TICKS_PER_POLL) {
            self.poll_cloud(ctx);
        }
    }

    fn poll_cloud(&mut self, ctx: &mut Context<Self>) {
        if self.is_leading || (self.deps.has_leader)() {
            self.leaderless = None;
            self.send_queued_events(ctx);
        } else {
            let now = self.deps.clock.now();
            let (since, _) = self
                .leaderless
                .get_or_insert_with(|| (now, Fleet::default()));
            if now.saturating_sub(*since) < LEADERLESS_TIMEOUT {
                return;
            }
        }
        let another_node_leads = !self.is_leading && self.leaderless.is_none();
        if self.is_polling || another_node_leads {
            return;
        }
        self.is_polling = true;
        let cache = self.leading.as_ref().filter(|_| self.is_leading);
        let cache = cache.map(|leading| &leading.cache);
        let now = self.deps.clock.wall_time();
        let unready = cache.map_or_default(|cache| unready_nodes(cache, now));
        let has_pools = !self.deps.options.pools.is_empty();
        let (cloud, leadership_id) = (self.deps.cloud.clone(), self.leadership_id);
        let me = ctx.address();
        let task = async move {
            let machines = if has_pools {
                cloud.machines().await
            } else {
                Ok(None)
            };
            let listed = machines.iter().flatten().flatten();
            let nodes_to_delete = calls::nodes_without_machines(&*cloud, unready, listed).await;
            me.do_send(MachinesListed {
                leadership_id,
                machines,
                nodes_to_delete,
            });
        };
        ctx.spawn(task.into_actor(self));
    }

    /// Records the machines that the cloud reported, and starts and stops machines as needed. Returns the writes to
    /// submit.
    fn reconcile_fleet(&mut self, machines: &[Machine], ctx: &mut Context<Self>) -> Vec<Request> {
        let Dependencies {
            options,
            clock,
            voters,
            entropy,
            metrics,
            ..
        } = &mut self.deps;
        let Some(leading) = &mut self.leading else {
            return Vec::new();
        };
        let now = clock.wall_time();
        (leading.machines, leading.listing_failure) = (Some(machines.to_vec()), None);
        let interrupted_pod_count = leading.interrupted_pod_count();
        let ledger = &mut leading.ledger;
        ledger.update(
            options,
            machines,
            interrupted_pod_count,
            &leading.stopped_ids,
            now,
        );
        leading
            .stopped_ids
            .retain(|id| ledger.running_ids.contains(id));
        let running = machines
            .iter()
            .filter(|machine| machine.power == Power::On)
            .count();
        let stopped_machines = machines
            .iter()
            .filter(|machine| machine.power == Power::Off);
        metrics.set(running, stopped_machines.count(), ledger);
        let mut writes = Vec::new();
        let since_last_write = now.duration_since(leading.ledger_written_at);
        if leading.running_count_at_last_write != running
            || since_last_write >= LEDGER_WRITE_INTERVAL
        {
            writes.push(ledger.write_request(&leading.cache));
            leading.ledger_written_at = now;
            leading.running_count_at_last_write = running;
        }
        let snapshot = FleetSnapshot {
            cache: &leading.cache,
            machines,
            pending: &leading.pending,
            voters: &voters(),
            now,
        };
        let orders = leading
            .fleet
            .reconcile(options, snapshot, ledger.cost(), entropy);
        // With the ledger, and with each order: a stop may take away the last Node that shows what its pool offers.
        if leading.ledger_written_at == now || !orders.machines.is_empty() {
            writes.extend(leading.fleet.remember_pools(options));
        }
        leading.pending_count_at_last_poll = leading.pending.count();
        writes.extend(orders.writes);
        for order in &orders.machines {
            if let Order::Stop(machine) = order {
                leading.stopped_ids.insert(machine.id.clone());
            }
        }
        self.execute_orders(orders.machines, ctx);
        writes
    }

    /// Starts machines while there is no leader. Nothing can be written without a leader, so Events are queued and the
    /// ledger is not updated.
    fn reconcile_without_leader(&mut self, machines: &[Machine], ctx: &mut Context<Self>) {
        let Some((_, fleet)) = &mut self.leaderless else {
            return;
        };
        let now = self.deps.clock.wall_time();
        let snapshot = FleetSnapshot {
            cache: &Cache::default(),
            machines,
            pending: &PendingPods::default(),
            voters: &BTreeSet::new(),
            now,
        };
        let cost_this_month = (self.deps.cost_this_month)(now);
        let entropy = &mut self.deps.entropy;
        let orders = fleet.reconcile(&self.deps.options, snapshot, cost_this_month, entropy);
        if !orders.machines.is_empty() {
            tracing::warn!("there is no leader: this node starts machines itself");
        }
        self.queue_events(orders.writes);
        self.execute_orders(orders.machines, ctx);
    }

    fn execute_orders(&self, orders: Vec<Order>, ctx: &mut Context<Self>) {
        let (starts, stops) = calls::batches(orders);
        for machines in starts {
            let (cloud, leadership_id) = (self.deps.cloud.clone(), self.leadership_id);
            let (me, was_leaderless) = (ctx.address(), !self.is_leading);
            let task = async move {
                me.do_send(StartFinished {
                    leadership_id,
                    was_leaderless,
                    answers: calls::start(&*cloud, machines).await,
                });
            };
            ctx.spawn(task.into_actor(self));
        }
        for machines in stops {
            let (cloud, me) = (self.deps.cloud.clone(), ctx.address());
            let task = async move {
                if let Some((machine, error)) = calls::stop(&*cloud, machines).await {
                    me.do_send(StopFailed(machine, error));
                }
            };
            ctx.spawn(task.into_actor(self));
        }
    }

    /// Reports that the cloud has given no list of machines.
    fn report_listing_failure(&mut self, why: &str) -> Option<Request> {
        if !std::mem::replace(&mut self.is_cloud_failing, true) {
            tracing::warn!(
                error = why,
                "cannot ask the cloud for its machines; trying again"
            );
        }
        let leading = self.leading.as_mut()?;
        leading.listing_failure = Some(why.to_owned());
        let fleet = &mut leading.fleet;
        fleet.on_listing_failure(why, self.deps.clock.wall_time(), &mut self.deps.entropy)
    }

    /// Keeps Events until there is a leader.
    fn queue_events(&mut self, events: Vec<Request>) {
        let capacity = UNSENT_EVENTS_MAX.saturating_sub(self.unsent_events.len());
        self.unsent_events.extend(events.into_iter().take(capacity));
    }

    /// Writes the Events about the actions taken while there was no leader.
    fn send_queued_events(&mut self, ctx: &mut Context<Self>) {
        if self.unsent_events.is_empty() {
            return;
        }
        let events = std::mem::take(&mut self.unsent_events);
        let (submit_to_leader, me) = (self.deps.submit_to_leader.clone(), ctx.address());
        let sending = async move {
            let Ok(replies) = submit_to_leader.send(Submit(events.clone())).await else {
                return; // the node is stopping
            };
            let events_to_retry = events
                .into_iter()
                .zip(replies)
                .filter_map(|(event, reply)| {
                    let status = reply.err()?;
                    // Retry after temporary errors, such as a lost leader. Other errors mean that the Event already
                    // exists or is invalid.
                    let is_temporary = status.code >= 500 || status.code == 429;
                    if !is_temporary && status.reason != "AlreadyExists" {
                        tracing::warn!(
                            reason = status.message,
                            "cannot write an Event about a machine"
                        );
                    }
                    is_temporary.then_some(event)
                });
            me.do_send(UnsentEvents(events_to_retry.collect()));
        };
        ctx.spawn(sending.into_actor(self));
    }

    /// Submits writes without waiting for the result. If a write fails, the next poll decides again what to write.
    fn write(&self, writes: Vec<Request>) {
        if !writes.is_empty() {
            self.deps.submit.do_send(Submit(writes));
        }
    }
}

impl Actor for MachineKeeper {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        kagero_replica::periodic::every(ctx, TICK, Self::tick);
    }
}

impl Handler<MachinesListed> for MachineKeeper {
    type Result = ();

    fn handle(&mut self, listed: MachinesListed, ctx: &mut Self::Context) {
        if listed.leadership_id != self.leadership_id {
            return;
        }
        self.is_polling = false;
        let mut writes = Vec::new();
        if let Some(leading) = &self.leading {
            let (now, entropy) = (self.deps.clock.wall_time(), &mut self.deps.entropy);
            for node in &listed.nodes_to_delete {
                tracing::info!(
                    node = node.name,
                    "removing a node whose machine was deleted"
                );
                writes.extend(delete_node(&leading.cache, node, now, entropy));
            }
        }
        match listed.machines {
            Ok(Some(machines)) => {
                self.is_cloud_failing = false;
                if self.is_leading {
                    writes.extend(self.reconcile_fleet(&machines, ctx));
                } else {
                    self.reconcile_without_leader(&machines, ctx);
                }
            }
            Ok(None) if self.deps.options.pools.is_empty() => {}
            Ok(None) => {
                let why = "--machines has no effect: there is no cloud that starts them";
                writes.extend(self.report_listing_failure(why));
            }
            Err(error) => writes.extend(self.report_listing_failure(&error.0)),
        }
        self.write(writes);
    }
}

impl Handler<DescribeFleet> for MachineKeeper {
    type Result = MessageResult<DescribeFleet>;

    fn handle(&mut self, _: DescribeFleet, _: &mut Self::Context) -> Self::Result {
        let leading = self.leading.as_ref();
        MessageResult(kagero_problems::Fleet {
            options: self.deps.options.clone(),
            machines: leading.and_then(|leading| leading.machines.clone()),
            failure: leading.and_then(|leading| leading.listing_failure.clone()),
        })
    }
}

impl Handler<StartFinished> for MachineKeeper {
    type Result = ();

    fn handle(&mut self, finished: StartFinished, _: &mut Self::Context) {
        let StartFinished {
            leadership_id,
            was_leaderless,
            answers,
        } = finished;
        let is_current = leadership_id == self.leadership_id;
        let (no_voters, no_pods) = (BTreeSet::new(), PendingPods::default());
        let empty_cache = Cache::default();
        let mut throwaway_fleet = Fleet::default();
        let (fleet, cache) = match (&mut self.leading, &mut self.leaderless) {
            (Some(leading), _) if is_current && !was_leaderless => {
                (&mut leading.fleet, &leading.cache)
            }
            (_, Some((_, fleet))) if is_current && was_leaderless => (fleet, &empty_cache),
            // There is a leader again, and its `Fleet` does not know about this start. Only the Events are needed.
            _ if was_leaderless => (&mut throwaway_fleet, &empty_cache),
            _ => return,
        };
        let snapshot = FleetSnapshot {
            cache,
            machines: &[],
            pending: &no_pods,
            voters: &no_voters,
            now: self.deps.clock.wall_time(),
        };
        let entropy = &mut self.deps.entropy;
        let events = fleet.on_start_answers(&answers, snapshot, entropy);
        if was_leaderless {
            self.queue_events(events);
        } else {
            self.write(events);
        }
    }
}

impl Handler<StopFailed> for MachineKeeper {
    type Result = ();

    fn handle(&mut self, StopFailed(machine, error): StopFailed, _: &mut Self::Context) {
        if let Some(leading) = &mut self.leading {
            let (now, entropy) = (self.deps.clock.wall_time(), &mut self.deps.entropy);
            let event = leading
                .fleet
                .on_stop_failure(&machine, &error.0, now, entropy);
            self.write(event.into_iter().collect());
        }
    }
}

impl Handler<UnsentEvents> for MachineKeeper {
    type Result = ();

    fn handle(&mut self, UnsentEvents(events): UnsentEvents, _: &mut Self::Context) {
        self.queue_events(events);
    }
}

impl Handler<CacheGrew> for MachineKeeper {
    type Result = ();

    fn handle(&mut self, CacheGrew { cache, changes, .. }: CacheGrew, _: &mut Self::Context) {
        let leading = self.leading.get_or_insert_with(|| LeaderState {
            cache: Cache::default(),
            pending: PendingPods::default(),
            pending_count_at_last_poll: 0,
            machines: None,
            listing_failure: None,
            fleet: Fleet::default(),
            ledger: Ledger::default(),
            ledger_written_at: Timestamp::default(),
            running_count_at_last_write: usize::MAX,
            stopped_ids: BTreeSet::new(),
        });
        leading.apply_changes(cache, &changes);
    }
}

impl Handler<CacheCompleted> for MachineKeeper {
    type Result = ();

    fn handle(&mut self, _: CacheCompleted, _: &mut Self::Context) {
        self.leadership_id += 1;
        self.is_polling = false;
        if let Some(leading) = &mut self.leading {
            leading.ledger = Ledger::read(&leading.cache);
            leading.fleet.recall_pools(&leading.cache);
        }
        self.is_leading = true;
    }
}

impl Handler<CacheChanged> for MachineKeeper {
    type Result = ();

    fn handle(&mut self, changed: CacheChanged, _: &mut Self::Context) {
        if let Some(leading) = &mut self.leading {
            leading.apply_changes(changed.cache, &changed.changes);
        }
    }
}

impl Handler<CacheEnded> for MachineKeeper {
    type Result = ();

    fn handle(&mut self, _: CacheEnded, _: &mut Self::Context) {
        self.leadership_id += 1;
        (self.is_leading, self.is_polling) = (false, false);
        self.leading = None;
        self.deps.metrics.reset();
    }
}
