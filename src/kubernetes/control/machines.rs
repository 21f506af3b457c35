//! [`Fleet`] decides which of the cloud's machines should run. It restarts evicted machines, starts more while pods
//! wait for capacity, and stops those that are not needed or exceed the budget.
//!
//! [`Fleet`] does no I/O: `node/leader/machines.rs` queries the cloud, carries out the [`Orders`] and reports their
//! results. A new leader begins with an empty `Fleet`, so it may repeat a start that the previous leader tried.

mod answers;
mod awaited;
mod pending;
mod stopping;
mod templates;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Node, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
pub use kagero_records::ledger::{LEDGER_NAME, LEDGER_NAMESPACE, Ledger, SizeCosts};
use kagero_records::machines::WRITER;
pub use kagero_records::machines::{Machine, MachineOptions, PoolSize, Power, StartAnswer};
use kagero_resource::cache::controller_of;
use kagero_resource::cache::nodes::{condition, is_ready};
use kagero_resource::{Cache, ObjectKey, Request};
pub use pending::PendingPods;
use pending::PendingRequests;
use rand::RngCore;
use stopping::Surplus;
use templates::PoolTemplates;

use super::node_lifecycle::CORDONED_FOR_NOTICE;
use super::{EventSource, Level, event};

const COMPONENT: &str = "machine-controller";
/// The first back-off after a machine could not be started. It doubles with each failure. A cloud that is out of
/// capacity usually needs some minutes to recover.
const BACKOFF_INITIAL: Duration = Duration::from_secs(60);
/// A started machine should join within this time. Until then, no other machine is started for the same pods.
const JOIN_TIMEOUT: SignedDuration = SignedDuration::from_mins(5);
/// The scheduler tries each waiting pod within this time after a node became ready. It exceeds its longest back-off.
const SCHEDULING_TIMEOUT: SignedDuration = SignedDuration::from_secs(15);
/// For this long, an order to start or stop a machine counts as carried out, even if the cloud does not show that yet.
const LISTING_TIMEOUT: SignedDuration = SignedDuration::from_mins(2);
/// How long a Node must be unready before it may be deleted because its machine no longer exists.
const NODE_GC_DELAY: SignedDuration = SignedDuration::from_mins(2);

/// What the cluster and the cloud look like now.
#[derive(Clone, Copy)]
pub struct FleetSnapshot<'a> {
    /// All objects.
    pub cache: &'a Cache,
    /// The machines of all pools.
    pub machines: &'a [Machine],
    /// The pods that wait for capacity.
    pub pending: &'a PendingPods,
    /// The names of the nodes that vote.
    pub voters: &'a BTreeSet<String>,
    /// The time.
    pub now: Timestamp,
}

/// A Node with its key.
type NodeRef<'a> = (&'a ObjectKey, &'a Node);

impl<'a> FleetSnapshot<'a> {
    /// The Nodes, grouped by the id of the machine that each Node claims to run on.
    fn nodes(&self) -> BTreeMap<&'a str, Vec<NodeRef<'a>>> {
        let mut nodes: BTreeMap<&str, Vec<_>> = BTreeMap::new();
        for (key, node) in self.cache.list::<Node>() {
            if let Some(id) = machine_id(node) {
                nodes.entry(id).or_default().push((key, &**node));
            }
        }
        nodes
    }
}

/// Picks a machine's Node from the Nodes that claim to run on the machine. A worker could report a false machine id to
/// get another machine stopped. So if two ready Nodes claim the same machine, this returns `None`.
fn node_of<'a>(machine: &Machine, nodes: &BTreeMap<&str, Vec<NodeRef<'a>>>) -> Option<NodeRef<'a>> {
    let claimants = nodes.get(machine.id.as_str())?;
    let mut ready = claimants.iter().filter(|(_, node)| is_ready(node));
    match (ready.next(), ready.next()) {
        (None, _) => claimants.first().copied(),
        (only, None) => only.copied(),
        _ => None,
    }
}

/// A machine of a pool, and its Node if it has ever joined.
type PoolMachine<'a> = (&'a Machine, Option<NodeRef<'a>>);

/// An order for the cloud.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Order {
    /// Start a machine.
    Start(Machine),
    /// Stop a machine.
    Stop(Machine),
}

/// The result of [`Fleet::reconcile`].
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Orders {
    /// Orders for the cloud.
    pub machines: Vec<Order>,
    /// Writes to the cluster's state.
    pub writes: Vec<Request>,
}

/// The attempts to start one machine.
#[derive(Clone, Copy, Debug)]
struct Attempts {
    last: Timestamp,
    next: Timestamp,
    failures: u32,
    /// The cloud has not refused the last attempt.
    may_succeed: bool,
    /// The cloud refused the last attempt for lack of capacity.
    no_capacity: bool,
}

/// What the leader remembers about the machines.
#[derive(Debug, Default)]
pub struct Fleet {
    /// The start attempts of each machine, until its node is ready.
    attempts: BTreeMap<String, Attempts>,
    /// Since when each running machine of a scale set is unready. Such a machine has a new id, not in `attempts`.
    unready_since: BTreeMap<String, Timestamp>,
    /// Since when a machine has had nothing to do.
    idle_since: BTreeMap<String, Timestamp>,
    /// The last reported reason why each pool cannot grow. It is kept so that the Event is not repeated.
    last_shortage: BTreeMap<String, String>,
    /// When each machine that the cloud still shows as running or awaited was ordered to stop.
    stopped_at: BTreeMap<String, Timestamp>,
    /// When each lasting problem was reported, by its subject (a machine, a scale set or a pool) and the Event's reason.
    reported: BTreeMap<(String, &'static str), Timestamp>,
    /// What the nodes of each pool offer.
    templates: BTreeMap<String, PoolTemplates>,
    /// Whether a machine is due to stop within moments.
    is_shrinking: bool,
}

impl Fleet {
    /// Decides what to do now. `spent` is the cost of the current month so far.
    pub fn reconcile(
        &mut self,
        options: &MachineOptions,
        snapshot: FleetSnapshot<'_>,
        spent: f64,
        entropy: &mut dyn RngCore,
    ) -> Orders {
        let mut orders = Orders::default();
        let now = snapshot.now;
        let exists = |id: &String| snapshot.machines.iter().any(|machine| machine.id == *id);
        self.attempts.retain(|id, _| exists(id));
        self.idle_since.retain(|id, _| exists(id));
        self.unready_since.retain(|id, _| exists(id));
        self.stopped_at.retain(|id, at| {
            let lingers = |machine: &Machine| {
                machine.id == *id && matches!(machine.power, Power::On | Power::Awaited)
            };
            snapshot.machines.iter().any(lingers) && now.duration_since(*at) < LISTING_TIMEOUT
        });
        self.templates
            .retain(|pool, _| options.pools.contains_key(pool));
        self.is_shrinking = false;
        let mut pending = PendingRequests::of(snapshot.pending);
        let nodes = snapshot.nodes();
        let exhausted_budget = options.budget.filter(|budget| spent >= *budget);
        for (name, size) in &options.pools {
            let machines = snapshot.machines.iter();
            let machines = machines.filter(|machine| machine.pool == *name);
            let pool: Vec<_> = machines
                .map(|machine| (machine, node_of(machine, &nodes)))
                .collect();
            let running = pool.iter().filter(|(m, _)| self.is_running(m, now));
            let running = running.count();
            for (machine, node) in &pool {
                if node.is_some_and(|(_, node)| is_ready(node)) {
                    self.attempts.remove(&machine.id);
                    self.unready_since.remove(&machine.id);
                } else if machine.set.is_some() && machine.power == Power::On {
                    self.unready_since.entry(machine.id.clone()).or_insert(now);
                } else {
                    self.unready_since.remove(&machine.id);
                }
            }
            let joining = self.count_joining(&pool, snapshot.cache, now);
            self.templates
                .entry(name.clone())
                .or_default()
                .learn(&pool, snapshot);
            let growing = options.pools.iter().filter(|(_, size)| size.min < size.max);
            let known: Vec<_> = growing
                .filter_map(|(name, _)| self.templates.get(name))
                .collect();
            let limit = size.max.saturating_sub(running) + joining;
            let needed = pending.machines_needed(&self.templates[name], &known, limit);
            let has_waiting_pods = needed > 0;
            let needed = needed.saturating_sub(joining);
            let desired = size.min.max(running + needed).min(size.max);
            if desired > running {
                let why = self.start(&pool, desired - running, exhausted_budget, now, &mut orders);
                self.report_shortage(name, why, now, entropy, &mut orders);
            } else {
                self.last_shortage.remove(name);
            }
            // Do not repeat the order for a machine that is no longer needed, because the machine would cost money.
            if exhausted_budget.is_none() && (has_waiting_pods || running < size.min) {
                self.retry_awaited(&pool, now, &mut orders);
            }
            // Without a leader no Node is known, and so no machine is known to be unneeded.
            if !nodes.is_empty() {
                let surplus = Surplus {
                    pool: name,
                    count: running.saturating_sub(size.min),
                    // While pods need machines, give no new termination notices. Machines that have one still stop.
                    idle_timeout: (needed == 0).then_some(options.idle_timeout),
                    is_over_budget: exhausted_budget.is_some(),
                    nodes: &nodes,
                };
                self.shrink(&surplus, &pool, snapshot, entropy, &mut orders);
                if !has_waiting_pods || exhausted_budget.is_some() {
                    self.withdraw_awaited(&pool, size.min, now, &mut orders);
                }
            }
        }
        orders
    }

    /// Whether a machine is about to be stopped, so that an early call of [`Self::reconcile`] saves money.
    pub fn is_shrinking(&self) -> bool {
        self.is_shrinking
    }

    /// Whether a machine runs, or was just started.
    fn is_running(&self, machine: &Machine, now: Timestamp) -> bool {
        let is_recent = |attempts: &Attempts| {
            attempts.may_succeed && now.duration_since(attempts.last) < LISTING_TIMEOUT
        };
        match machine.power {
            Power::On => !self.stopped_at.contains_key(&machine.id),
            // A refused machine does not count as running, so that another scale set of the pool can be tried.
            Power::Awaited => {
                let attempts = self.attempts.get(&machine.id);
                attempts.is_none_or(|attempts| attempts.may_succeed)
            }
            Power::Off | Power::Placeholder => {
                self.attempts.get(&machine.id).is_some_and(is_recent)
            }
            Power::Stopping => false,
        }
    }

    /// How many machines of a pool were started and will soon get their first pods.
    fn count_joining(&self, pool: &[PoolMachine<'_>], cache: &Cache, now: Timestamp) -> usize {
        let is_recent = |machine: &Machine| {
            let attempts = self.attempts.get(&machine.id);
            let since = attempts.map(|attempts| attempts.last);
            let since = since.or_else(|| self.unready_since.get(&machine.id).copied());
            machine.power == Power::Awaited
                || since.is_some_and(|since| now.duration_since(since) < JOIN_TIMEOUT)
        };
        let awaits_scheduler = |(key, node): NodeRef<'_>| {
            let since = condition(node, "Ready").and_then(|it| it.last_transition_time.as_ref());
            is_ready(node)
                && since.is_some_and(|since| now.duration_since(since.0) < SCHEDULING_TIMEOUT)
                && stopping::is_idle(cache, key)
        };
        let joining = pool.iter().filter(|(machine, node)| {
            self.is_running(machine, now)
                && (is_recent(machine) || node.is_some_and(awaits_scheduler))
        });
        joining.count()
    }

    /// Orders up to `count` machines. If too few can be ordered, returns the reason that should be reported.
    fn start(
        &mut self,
        pool: &[PoolMachine<'_>],
        count: usize,
        exhausted_budget: Option<f64>,
        now: Timestamp,
        orders: &mut Orders,
    ) -> Option<String> {
        if let Some(budget) = exhausted_budget {
            return Some(format!(
                "the month's budget of {budget} is used up; no machine is started before the next month"
            ));
        }
        let startable = pool.iter().filter(|(machine, node)| {
            let is_kept_off = node.is_some_and(|(_, node)| is_cordoned_by_hand(node));
            let may_start = matches!(machine.power, Power::Off | Power::Placeholder);
            may_start && !is_kept_off && !self.is_running(machine, now)
        });
        let refused = self.refused_sets(pool);
        let is_due = |machine: &&Machine| match self.attempts.get(&machine.id) {
            Some(attempts) => attempts.next <= now,
            // If a scale set could not create or start one machine, it cannot create another machine either.
            None => machine
                .scale_set_to_grow()
                .is_none_or(|set| !refused.contains(set)),
        };
        let (due, backing_off): (Vec<_>, Vec<_>) =
            startable.map(|(machine, _)| *machine).partition(is_due);
        for machine in due.iter().take(count) {
            let failures = self.attempts.get(&machine.id).map_or(0, |a| a.failures);
            let attempts = Attempts {
                last: now,
                next: now + BACKOFF_INITIAL,
                failures,
                may_succeed: true,
                no_capacity: false,
            };
            self.attempts.insert(machine.id.clone(), attempts);
            orders.machines.push(Order::Start((*machine).clone()));
        }
        // Report no shortage if machines are in back-off (an Event has reported that) or will be available later.
        let is_changing = |power: Power| matches!(power, Power::Stopping | Power::Awaited);
        let will_be_available = pool.iter().any(|(machine, _)| {
            is_changing(machine.power) || self.stopped_at.contains_key(&machine.id)
        });
        if due.len() >= count || !backing_off.is_empty() || will_be_available {
            return None;
        }
        Some(
            "it has no other machine that may be started: those that are cordoned by hand stay off"
                .to_owned(),
        )
    }

    /// Writes an Event that says why a pool cannot grow, unless the pool's last Event gave the same reason.
    fn report_shortage(
        &mut self,
        pool: &str,
        why: Option<String>,
        now: Timestamp,
        entropy: &mut dyn RngCore,
        orders: &mut Orders,
    ) {
        let Some(why) = why else {
            self.last_shortage.remove(pool);
            return;
        };
        if self.last_shortage.get(pool) == Some(&why) {
            return;
        }
        let message = format!("Pool {pool} should have more machines, but {why}");
        let event = machine_event(None, Level::Warning, "PoolWaits", &message, now, entropy);
        orders.writes.push(event);
        self.last_shortage.insert(pool.to_owned(), why);
    }
}

/// The id of the node's machine, as the node itself reports it.
pub fn machine_id(node: &Node) -> Option<&String> {
    let info = node.status.as_ref()?.node_info.as_ref()?;
    Some(&info.machine_id)
}

/// The key, machine id and boot id of each Node that has been unready for at least two minutes. The caller may delete
/// such a Node if its machine no longer exists.
pub fn unready_nodes(cache: &Cache, now: Timestamp) -> Vec<(ObjectKey, String, String)> {
    let nodes = cache.list::<Node>();
    let unready = nodes.filter(|(_, node)| {
        let ready = condition(node, "Ready");
        let since = ready.and_then(|ready| ready.last_transition_time.as_ref());
        !is_ready(node) && since.is_some_and(|since| now.duration_since(since.0) >= NODE_GC_DELAY)
    });
    let ids = unready.filter_map(|(key, node)| {
        let info = node.status.as_ref()?.node_info.as_ref()?;
        Some((key.clone(), info.machine_id.clone(), info.boot_id.clone()))
    });
    ids.collect()
}

/// Deletes the Node of a machine that no longer exists, and writes an Event about that.
pub fn delete_node(
    cache: &Cache,
    key: &ObjectKey,
    now: Timestamp,
    entropy: &mut dyn RngCore,
) -> Vec<Request> {
    let Some(node) = cache.get::<Node>(key).filter(|node| !is_ready(node)) else {
        return Vec::new();
    };
    let message = format!(
        "Deleting node {} because its machine does not exist in the cloud any more",
        key.name
    );
    let reason = "DeletingNode";
    let deleted_event = machine_event(
        Some(&node.metadata),
        Level::Normal,
        reason,
        &message,
        now,
        entropy,
    );
    vec![WRITER.delete::<Node>(key, &node.metadata), deleted_event]
}

/// Whether an operator cordoned the node. The machine of such a node is not started.
fn is_cordoned_by_hand(node: &Node) -> bool {
    let annotations = node.metadata.annotations.as_ref();
    let cordon_annotation = annotations.and_then(|all| all.get(CORDONED_FOR_NOTICE));
    let is_cordoned = node.spec.as_ref().and_then(|spec| spec.unschedulable) == Some(true);
    is_cordoned && cordon_annotation.map(String::as_str) != Some("true")
}

/// Whether a pod belongs to a DaemonSet. Such a pod follows the machines, and is no reason to have one.
fn is_daemon(pod: &Pod) -> bool {
    controller_of(&pod.metadata).is_some_and(|owner| owner.kind == "DaemonSet")
}

/// Names machines in an Event: `machine a`, or `3 machines of pool p`.
fn name_machines(first: &Machine, count: usize) -> String {
    match count {
        1 => format!("machine {}", first.name),
        _ => format!("{count} machines of pool {}", first.pool),
    }
}

/// Builds an Event about `node`. Without a node, the Event is attached to the [`Ledger`]'s ConfigMap.
fn machine_event(
    node: Option<&ObjectMeta>,
    level: Level,
    reason: &str,
    message: &str,
    now: Timestamp,
    entropy: &mut dyn RngCore,
) -> Request {
    let ledger_meta = ObjectMeta {
        name: Some(LEDGER_NAME.to_owned()),
        namespace: Some(LEDGER_NAMESPACE.to_owned()),
        ..ObjectMeta::default()
    };
    let source = EventSource::core(
        COMPONENT,
        if node.is_some() { "Node" } else { "ConfigMap" },
        node.unwrap_or(&ledger_meta),
    );
    event(source, level, reason, message, now, entropy)
}
