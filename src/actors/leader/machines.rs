//! [`MachineKeeper`] runs on the leader: it asks the cloud which machines exist, and starts and stops them as
//! `control/machines.rs` decides. It also removes the Nodes of machines that were deleted, and counts what the month costs.
//!
//! If there is no leader for a minute, every member starts machines: perhaps a majority was taken, and nobody else is left. It
//! writes the Events about that when there is a leader again.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use actix::prelude::*;
use futures::future::join_all;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;

use super::informer::{CacheBegan, CacheChanged, CacheEnded, CacheGrew};
use crate::actors::metrics::MachineMetrics;
use crate::actors::protocol::messages::Submit;
use crate::control::machines::{
    Fleet, Ledger, Machine, MachineOptions, Order, Power, Sight, Started, bury, silent_nodes,
    waits_for_room,
};
use crate::env::clock::Clock;
use crate::env::cloud::{Cloud, CloudError, InstanceStatus};
use crate::env::entropy::Entropy;
use crate::resource::cache::nodes::is_ready;
use crate::resource::cache::{Cached, Change};
use crate::resource::{Cache, ObjectKey, Request};

/// How often the cloud is asked. Azure wants a request for each machine, and allows some thousand an hour.
const LOOK: Duration = Duration::from_secs(30);
/// How often the ledger is written if no machine comes or goes. A new leader counts on from its last entry.
const WRITE: SignedDuration = SignedDuration::from_mins(10);
/// Silent nodes whose machines are asked for at a time.
const SILENT_MAX: usize = 16;

/// Events that wait for a leader. A machine that does not start gives some ten a day.
const UNTOLD_MAX: usize = 100;
/// After this time without a leader, a node starts machines itself. An election takes a second.
const ORPHANED: Duration = Duration::from_secs(60);

/// What the keeper uses.
pub struct Dependencies {
    /// The cloud.
    pub cloud: Rc<dyn Cloud>,
    /// The operator's wishes.
    pub options: MachineOptions,
    /// Writes, if this node leads.
    pub submit: Recipient<Submit>,
    /// Writes, whoever leads.
    pub report: Recipient<Submit>,
    /// The names of the nodes that vote.
    pub voters: Box<dyn Fn() -> BTreeSet<String>>,
    /// Whether this node knows a leader.
    pub has_leader: Box<dyn Fn() -> bool>,
    /// What the month has cost, as far as this node knows.
    pub spent: Box<dyn Fn(Timestamp) -> f64>,
    /// Tells the time.
    pub clock: Rc<dyn Clock>,
    /// Random numbers for pauses and Events.
    pub entropy: Entropy,
    /// What the machines cost.
    pub metrics: MachineMetrics,
}

/// The cloud answered.
#[derive(Message)]
#[rtype(result = "()")]
struct Listed {
    leadership: u64,
    machines: Result<Option<Vec<Machine>>, CloudError>,
    /// Nodes whose machines no longer exist.
    deleted: Vec<ObjectKey>,
}

/// The cloud was told to start a machine.
#[derive(Message)]
#[rtype(result = "()")]
struct Tried {
    leadership: u64,
    /// Nobody led when the order was given.
    alone: bool,
    machine: Machine,
    started: Started,
}

/// These Events could not be written yet.
#[derive(Message)]
#[rtype(result = "()")]
struct Untold(Vec<Request>);

/// What exists only while this node leads.
struct Leading {
    cache: Cache,
    /// Pods that wait for room on a node.
    pending: BTreeSet<ObjectKey>,
    fleet: Fleet,
    ledger: Ledger,
    /// When the ledger was last written, and how many machines ran then.
    written: (Timestamp, usize),
    /// Machines that were stopped here and whose end the ledger has not seen yet.
    stopped: BTreeSet<String>,
}

impl Leading {
    fn take(&mut self, cache: Cache, changes: &[Change]) {
        for change in changes.iter().filter(|change| change.prefix == Pod::PREFIX) {
            let pod = cache.get::<Pod>(&change.key);
            if pod.is_some_and(|pod| waits_for_room(pod)) {
                self.pending.insert(change.key.clone());
            } else {
                self.pending.remove(&change.key);
            }
        }
        self.cache = cache;
    }

    /// How many pods have no machine that runs.
    fn interrupted(&self) -> usize {
        let nodes = self.cache.list();
        let silent = nodes.filter(|(_, node)| !is_ready(node));
        let lost = silent.map(|(key, _)| {
            let pods = self.cache.pod_summaries_on(&key.name, None);
            pods.filter(|(_, pod)| pod.is_active()).count()
        });
        self.pending.len() + lost.sum::<usize>()
    }
}

/// The actor.
pub struct MachineKeeper {
    around: Dependencies,
    /// Counted up when leadership begins and ends, so that answers from an earlier one are recognised.
    leadership: u64,
    leading: Option<Leading>,
    /// Whether the cache of `leading` is complete.
    leads: bool,
    /// Since when there has been no leader, by this node's clock, and what was tried since then.
    orphaned: Option<(Duration, Fleet)>,
    /// The Events about that, until a leader can write them.
    untold: Vec<Request>,
    asking: bool,
    /// The last request to the cloud failed.
    failing: bool,
}

impl MachineKeeper {
    /// An idle keeper.
    pub fn new(around: Dependencies) -> Self {
        Self {
            around,
            leadership: 0,
            leading: None,
            leads: false,
            orphaned: None,
            untold: Vec::new(),
            asking: false,
            failing: false,
        }
    }

    fn look(&mut self, ctx: &mut Context<Self>) {
        if self.leads || (self.around.has_leader)() {
            self.orphaned = None;
            self.report(ctx);
        } else {
            let now = self.around.clock.now();
            let (since, _) = self.orphaned.get_or_insert_with(|| (now, Fleet::default()));
            if now.saturating_sub(*since) < ORPHANED {
                return;
            }
        }
        if self.asking || !self.leads && self.orphaned.is_none() {
            return;
        }
        self.asking = true;
        let cache = self.leading.as_ref().filter(|_| self.leads);
        let cache = cache.map(|leading| &leading.cache);
        let now = self.around.clock.wall();
        let silent = cache
            .map(|cache| silent_nodes(cache, now))
            .unwrap_or_default();
        let has_pools = !self.around.options.pools.is_empty();
        let (cloud, leadership) = (self.around.cloud.clone(), self.leadership);
        let me = ctx.address();
        let asking = async move {
            let silent = silent.into_iter().take(SILENT_MAX);
            let deleted = silent.map(async |(node, machine, boot)| {
                let status = cloud.instance_status(&machine, &boot).await;
                (status == Ok(InstanceStatus::Deleted)).then_some(node)
            });
            let deleted = join_all(deleted).await.into_iter().flatten().collect();
            let machines = if has_pools {
                cloud.machines().await
            } else {
                Ok(None)
            };
            me.do_send(Listed {
                leadership,
                machines,
                deleted,
            });
        };
        ctx.spawn(asking.into_actor(self));
    }

    /// Notes what the cloud says, and decides.
    fn decide(&mut self, machines: &[Machine], ctx: &mut Context<Self>) -> Vec<Request> {
        let Dependencies {
            options,
            clock,
            voters,
            entropy,
            metrics,
            ..
        } = &mut self.around;
        let Some(leading) = &mut self.leading else {
            return Vec::new();
        };
        let now = clock.wall();
        let interrupted = leading.interrupted();
        let ledger = &mut leading.ledger;
        ledger.add(options, machines, interrupted, &leading.stopped, now);
        leading.stopped.retain(|id| ledger.on.contains(id));
        let on = machines.iter().filter(|one| one.power == Power::On).count();
        let off = machines.iter().filter(|one| one.power == Power::Off);
        metrics.set(on, off.count(), ledger);
        let mut writes = Vec::new();
        let (written, before) = leading.written;
        if before != on || now.duration_since(written) >= WRITE {
            writes.push(ledger.write(&leading.cache));
            leading.written = (now, on);
        }
        let sight = Sight {
            cache: &leading.cache,
            machines,
            pending: &leading.pending,
            voters: &voters(),
            now,
        };
        let orders = leading.fleet.look(options, sight, ledger.cost(), entropy);
        writes.extend(orders.writes);
        for order in &orders.machines {
            if let Order::Stop(machine) = order {
                leading.stopped.insert(machine.id.clone());
            }
        }
        self.carry_out(orders.machines, ctx);
        writes
    }

    /// Starts machines although nobody leads. Nothing can be written: Events wait, and the ledger stays as it is.
    fn decide_alone(&mut self, machines: &[Machine], ctx: &mut Context<Self>) {
        let Some((_, fleet)) = &mut self.orphaned else {
            return;
        };
        let now = self.around.clock.wall();
        let sight = Sight {
            cache: &Cache::default(),
            machines,
            pending: &BTreeSet::new(),
            voters: &BTreeSet::new(),
            now,
        };
        let spent = (self.around.spent)(now);
        let entropy = &mut self.around.entropy;
        let orders = fleet.look(&self.around.options, sight, spent, entropy);
        if !orders.machines.is_empty() {
            tracing::warn!("there is no leader: this node starts machines itself");
        }
        self.keep(orders.writes);
        self.carry_out(orders.machines, ctx);
    }

    fn carry_out(&self, orders: Vec<Order>, ctx: &mut Context<Self>) {
        for order in orders {
            let (cloud, leadership) = (self.around.cloud.clone(), self.leadership);
            let (me, alone) = (ctx.address(), !self.leads);
            let carried_out = async move {
                if let Some((machine, started)) = carry_out(&*cloud, order).await {
                    me.do_send(Tried {
                        leadership,
                        alone,
                        machine,
                        started,
                    });
                }
            };
            ctx.spawn(carried_out.into_actor(self));
        }
    }

    /// Keeps Events until there is a leader.
    fn keep(&mut self, events: Vec<Request>) {
        let room = UNTOLD_MAX.saturating_sub(self.untold.len());
        self.untold.extend(events.into_iter().take(room));
    }

    /// Writes the Events about what was done while nobody led.
    fn report(&mut self, ctx: &mut Context<Self>) {
        if self.untold.is_empty() {
            return;
        }
        let events = std::mem::take(&mut self.untold);
        let (report, me) = (self.around.report.clone(), ctx.address());
        let reporting = async move {
            let Ok(replies) = report.send(Submit(events.clone())).await else {
                return; // the node is stopping
            };
            let refused = events
                .into_iter()
                .zip(replies)
                .filter_map(|(event, reply)| {
                    let status = reply.err()?;
                    // The leader may have gone. Otherwise the Event is already there, or it can never be written.
                    let may_succeed = status.code >= 500 || status.code == 429;
                    if !may_succeed && status.reason != "AlreadyExists" {
                        tracing::warn!(
                            reason = status.message,
                            "cannot write an Event about a machine"
                        );
                    }
                    may_succeed.then_some(event)
                });
            me.do_send(Untold(refused.collect()));
        };
        ctx.spawn(reporting.into_actor(self));
    }

    /// Writes, without waiting for the result: what failed is decided again at the next look.
    fn write(&self, writes: Vec<Request>) {
        if !writes.is_empty() {
            self.around.submit.do_send(Submit(writes));
        }
    }
}

/// Tells the cloud to start or stop a machine. Returns what became of a start.
async fn carry_out(cloud: &dyn Cloud, order: Order) -> Option<(Machine, Started)> {
    match order {
        Order::Start(machine) => {
            tracing::info!(
                machine = machine.name,
                pool = machine.pool,
                "starting a machine"
            );
            let started = cloud.start(&machine).await;
            let started = started.unwrap_or_else(|error| Started::Failed(error.to_string()));
            Some((machine, started))
        }
        Order::Stop(machine) => {
            tracing::info!(
                machine = machine.name,
                pool = machine.pool,
                "stopping an idle machine"
            );
            if let Err(error) = cloud.stop(&machine).await {
                tracing::warn!(machine = machine.name, %error, "cannot stop a machine; trying again");
            }
            None
        }
    }
}

impl Actor for MachineKeeper {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        ctx.run_interval(LOOK, Self::look);
    }
}

impl Handler<Listed> for MachineKeeper {
    type Result = ();

    fn handle(&mut self, listed: Listed, ctx: &mut Self::Context) {
        if listed.leadership != self.leadership {
            return;
        }
        self.asking = false;
        let mut writes = Vec::new();
        if let Some(leading) = &self.leading {
            let (now, entropy) = (self.around.clock.wall(), &mut self.around.entropy);
            for node in &listed.deleted {
                tracing::info!(
                    node = node.name,
                    "removing a node whose machine was deleted"
                );
                writes.extend(bury(&leading.cache, node, now, entropy));
            }
        }
        match listed.machines {
            Ok(Some(machines)) => {
                self.failing = false;
                if self.leads {
                    writes.extend(self.decide(&machines, ctx));
                } else {
                    self.decide_alone(&machines, ctx);
                }
            }
            Ok(None) if self.around.options.pools.is_empty() => {}
            Ok(None) => {
                if !std::mem::replace(&mut self.failing, true) {
                    tracing::warn!("--machines has no effect: there is no cloud that starts them");
                }
            }
            Err(error) => {
                if !std::mem::replace(&mut self.failing, true) {
                    tracing::warn!(%error, "cannot ask the cloud for its machines; trying again");
                }
            }
        }
        self.write(writes);
    }
}

impl Handler<Tried> for MachineKeeper {
    type Result = ();

    fn handle(&mut self, tried: Tried, _: &mut Self::Context) {
        let Tried {
            leadership,
            alone,
            machine,
            started,
        } = tried;
        tracing::info!(machine = machine.name, ?started, "asked for a machine");
        let is_current = leadership == self.leadership;
        let (empty, nobody, none) = (Cache::default(), BTreeSet::new(), BTreeSet::new());
        let mut forgotten = Fleet::default();
        let (fleet, cache) = match (&mut self.leading, &mut self.orphaned) {
            (Some(leading), _) if is_current && !alone => (&mut leading.fleet, &leading.cache),
            (_, Some((_, fleet))) if is_current && alone => (fleet, &empty),
            // There is a leader again, who knows nothing of this start.
            _ if alone => (&mut forgotten, &empty),
            _ => return,
        };
        let sight = Sight {
            cache,
            machines: &[],
            pending: &none,
            voters: &nobody,
            now: self.around.clock.wall(),
        };
        let entropy = &mut self.around.entropy;
        let told = fleet.on_started(&machine, &started, sight, entropy);
        let told = told.into_iter().collect();
        if alone {
            self.keep(told);
        } else {
            self.write(told);
        }
    }
}

impl Handler<Untold> for MachineKeeper {
    type Result = ();

    fn handle(&mut self, Untold(events): Untold, _: &mut Self::Context) {
        self.keep(events);
    }
}

impl Handler<CacheGrew> for MachineKeeper {
    type Result = ();

    fn handle(&mut self, CacheGrew { cache, changes, .. }: CacheGrew, _: &mut Self::Context) {
        let leading = self.leading.get_or_insert_with(|| Leading {
            cache: Cache::default(),
            pending: BTreeSet::new(),
            fleet: Fleet::default(),
            ledger: Ledger::default(),
            written: (Timestamp::default(), usize::MAX),
            stopped: BTreeSet::new(),
        });
        leading.take(cache, &changes);
    }
}

impl Handler<CacheBegan> for MachineKeeper {
    type Result = ();

    fn handle(&mut self, _: CacheBegan, _: &mut Self::Context) {
        self.leadership += 1;
        self.asking = false;
        if let Some(leading) = &mut self.leading {
            leading.ledger = Ledger::read(&leading.cache);
        }
        self.leads = true;
    }
}

impl Handler<CacheChanged> for MachineKeeper {
    type Result = ();

    fn handle(&mut self, changed: CacheChanged, _: &mut Self::Context) {
        if let Some(leading) = &mut self.leading {
            leading.take(changed.cache, &changed.changes);
        }
    }
}

impl Handler<CacheEnded> for MachineKeeper {
    type Result = ();

    fn handle(&mut self, _: CacheEnded, _: &mut Self::Context) {
        self.leadership += 1;
        (self.leads, self.asking) = (false, false);
        self.leading = None;
        self.around.metrics.reset();
    }
}
