//! [`NodeAgent`] is the actor that drives the agent in `kagero_agent`. The agent is Kagero's kubelet, but it only
//! decides, and does no I/O. This actor carries out the decisions through the container runtime (also called the
//! engine), and reports the results to the agent.

use std::rc::Rc;
use std::time::Duration;

use actix::prelude::*;
use kagero_agent::{
    Action, Agent, Input, Inventory, Leases, MEASURE_INTERVAL, NodeInfo, Operation, Outcome,
    Report, Uid,
};
use kagero_interfaces::checkpoint::Checkpoint;
use kagero_interfaces::clock::Clock;
use kagero_interfaces::cloud::{Cloud, NoCloud};
use kagero_interfaces::entropy::Entropy;
use kagero_interfaces::lanes::OnLane;
use kagero_interfaces::machine::Machine;
use kagero_interfaces::probe::{NetworkProber, Prober};
use kagero_interfaces::runtime::{ContainerRuntime, ListError};
use kagero_interfaces::tcp::Tcp;
use kagero_interfaces::timers;
use kagero_interfaces::worker_threads::WorkerThreads;
use kagero_protocol::lease::LEASE_CHECK_INTERVAL_MS;
use kagero_protocol::node_messages::{PodReport, PodReports, WritePodEvents};
use kagero_replica::periodic::every;
use kagero_replica::tasks::spawn_task;
use kagero_volumes::backup::volumes::OutdatedFolders;
use rand::Rng;
use serde_json::json;
use tracing::{debug, info, warn};

use super::node_report::Reporter;
use super::operations::{begin_before, is_slow, perform_with_timeout};

/// How often back-offs and deadlines are checked.
const TICK_INTERVAL: Duration = Duration::from_secs(1);
/// How often the containers are listed even without a change notification, because notifications may be lost.
const RELIST_INTERVAL: Duration = Duration::from_secs(10);
/// How often the agent checks whether a pod's lease has expired. Pods that must never run on two machines at once need
/// a lease from the leader.
const LEASE_CHECK_INTERVAL: Duration = Duration::from_millis(LEASE_CHECK_INTERVAL_MS);
/// The minimum time between two listings of the containers. An engine needs 10 ms to list 100 containers.
const RELIST_MIN_INTERVAL: Duration = Duration::from_millis(50);
/// A start begins only while fewer operations run for each core. An engine on two cores is fastest with 8.
const STARTS_PER_CORE: usize = 4;
/// The same for a kill or a removal. These mostly wait for the kernel, which removes many network devices as fast as one.
const REMOVALS_PER_CORE: usize = 16;
/// More cores raise neither limit, because each operation takes a thread, and they share the kernel's locks.
const CORES_MAX: u64 = 4;
/// After this time an operation no longer counts towards these limits, so that hanging operations do not keep
/// other containers from starting. A busy engine needs only a few seconds for each operation.
const OVERDUE_TIMEOUT: Duration = Duration::from_secs(15);
/// The timeout for the engine to report the pods' usage. It is short, so that metrics do not delay a reply to the
/// leader.
const USAGE_TIMEOUT: Duration = Duration::from_secs(1);
/// The timeout for listing the containers. A busy engine needs several seconds for that. Only one listing runs at a
/// time.
const LIST_TIMEOUT: Duration = Duration::from_secs(30);

mod assignments;
mod certificates;
mod describe;
mod devices;
mod fair_queue;
pub mod halt;
mod known_pods;
mod kubelet_folder;
mod leases;
mod machine_resources;
mod policies;
mod probes;
pub mod public_addresses;
pub mod pushed_images;
mod services;
mod sleep;
mod slow_queue;
pub mod space;
pub mod storage;
mod streams;
mod tokens;

use fair_queue::FairQueue;
use known_pods::KnownPods;
pub use leases::LeaseStore;
pub use services::ServicesChanged;
use slow_queue::SlowQueue;
pub use tokens::TokenIssuer;
use tokens::Tokens;

/// An operation has ended.
#[derive(Message)]
#[rtype(result = "()")]
struct OperationEnded {
    ticket: u64,
    uid: Uid,
    limit: Limit,
    outcome: Outcome,
}

/// Which concurrency limit an operation counts towards: that of the cores, or that of the [`SlowQueue`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Limit {
    Ordinary,
    Slow,
    /// An ordinary operation that has run for [`OVERDUE_TIMEOUT`], and now counts as a slow one.
    Overdue,
}

/// An operation has run for [`OVERDUE_TIMEOUT`]. It continues, but now counts as a slow operation.
#[derive(Message)]
#[rtype(result = "()")]
struct Overdue {
    uid: Uid,
}

/// A listing of the containers has ended.
#[derive(Message)]
#[rtype(result = "()")]
struct Listed {
    /// The number of operations that had ended when the listing began.
    ended_operation_count: u64,
    result: Result<Inventory, ListError>,
}

#[derive(Message)]
#[rtype(result = "()")]
struct RuntimeChanged;

/// The lane's other tasks have run since a step left work unfinished.
#[derive(Message)]
#[rtype(result = "()")]
struct Yielded;

/// An operation with its ticket (the number that the agent gave it) and the UID of its pod.
type QueuedOperation = (u64, Uid, Operation);

/// The actor that runs the agent's operations on this node.
///
/// Invariants: at most one listing is in progress. `running_count` never exceeds [`REMOVALS_PER_CORE`] for each core.
pub struct NodeAgent {
    agent: Agent,
    runtime: Rc<dyn ContainerRuntime>,
    prober: Rc<dyn Prober>,
    cloud: Rc<dyn Cloud>,
    /// `None` on a node without a registry, as in the simulation.
    pull_port: Option<OnLane<pushed_images::PullPort>>,
    outdated_folders: Option<OutdatedFolders>,
    probe_limits: Rc<probes::ProbeLimits>,
    clock: Rc<dyn Clock>,
    entropy: Entropy,
    reports: Recipient<PodReports>,
    events: Option<Recipient<WritePodEvents>>,
    /// The machine that the agent runs on; `None` in tests.
    machine: Option<Rc<dyn Machine>>,
    /// Computes the node's metrics; `None` in tests.
    reporter: Option<Rc<Reporter>>,
    /// `None` until a setting or the cloud names them.
    public_addresses: Option<Vec<std::net::IpAddr>>,
    queue: FairQueue,
    slow_queue: SlowQueue,
    running_count: usize,
    is_listing: bool,
    should_relist: bool,
    is_tick_scheduled: bool,
    last_listing_at: Duration,
    /// While a listing is in progress: since when containers may have ended unseen.
    unseen_since: Duration,
    /// The time (of `Clock::now`) at which the pods' resource usage must next be measured for the leader.
    next_usage_measurement_at: Duration,
    /// Why the last listing failed.
    listing_error: Option<String>,
    lease_store: LeaseStore,
    /// What the runtime's fence was given last; `None` until the runtime has one.
    fence_deadlines: Option<Leases>,
    known_pods: KnownPods,
    /// `None` on a node that serves no device plug-ins, as in the simulation.
    devices: Option<devices::DeviceStarts>,
    tokens: Tokens,
    /// The sandbox starts that wait for the NetworkPolicies; `None` once the policies are enforced.
    held_starts: Option<policies::HeldStarts>,
    /// `None` on a node that serves no storage drivers.
    storage: Option<storage::Storage>,
    kubelet_folder: kubelet_folder::KubeletFolder,
    gates: sleep::Gates,
    /// `None` on a node that leaves its next process no pods to wake, as in the simulation.
    saved_sleepers: Option<Rc<dyn Checkpoint>>,
}

impl NodeAgent {
    /// Creates an agent that sends its pods' statuses to `reports`. The agent starts nothing before a leader has sent
    /// an assignment.
    pub fn new(
        node: NodeInfo,
        runtime: Rc<dyn ContainerRuntime>,
        clock: Rc<dyn Clock>,
        entropy: Entropy,
        reports: Recipient<PodReports>,
    ) -> Self {
        Self {
            agent: Agent::new(node),
            runtime,
            prober: Rc::new(NetworkProber::new(Rc::new(Tcp))),
            cloud: Rc::new(NoCloud),
            pull_port: None,
            outdated_folders: None,
            probe_limits: Rc::default(),
            clock,
            entropy,
            reports,
            events: None,
            machine: None,
            reporter: None,
            public_addresses: None,
            queue: FairQueue::default(),
            slow_queue: SlowQueue::default(),
            running_count: 0,
            is_listing: false,
            should_relist: false,
            is_tick_scheduled: false,
            last_listing_at: Duration::ZERO,
            unseen_since: Duration::ZERO,
            next_usage_measurement_at: Duration::ZERO,
            listing_error: None,
            lease_store: LeaseStore::unsaved(),
            fence_deadlines: None,
            known_pods: KnownPods::default(),
            devices: None,
            tokens: Tokens::default(),
            held_starts: None,
            storage: None,
            kubelet_folder: kubelet_folder::KubeletFolder::default(),
            gates: sleep::Gates::default(),
            saved_sleepers: None,
        }
    }

    /// Enables the agent to create tokens for its pods.
    #[must_use]
    pub fn with_tokens(self, issuer: TokenIssuer) -> Self {
        let tokens = Tokens::new(issuer);
        Self { tokens, ..self }
    }

    /// Has no effect.
    #[deprecated = "the agent decodes on its own lane"]
    #[must_use]
    pub fn with_workers(self, _: &WorkerThreads) -> Self {
        self
    }

    /// Makes the agent report the resource usage of the whole machine.
    #[must_use]
    pub fn with_machine(self, machine: Rc<dyn Machine>) -> Self {
        let machine = Some(machine);
        Self { machine, ..self }
    }

    /// Makes the agent serve the node's metrics.
    #[must_use]
    pub fn with_reporter(self, reporter: Reporter) -> Self {
        let reporter = Some(Rc::new(reporter));
        Self { reporter, ..self }
    }

    /// Lets the agent pull from this cloud's registries, with the machine's cloud identity.
    #[must_use]
    pub fn with_cloud(self, cloud: Rc<dyn Cloud>) -> Self {
        Self { cloud, ..self }
    }

    /// Makes the agent probe containers through `prober`, and send its Events about pods to `events`.
    #[must_use]
    pub fn with_probes(self, prober: Rc<dyn Prober>, events: Recipient<WritePodEvents>) -> Self {
        Self {
            prober,
            events: Some(events),
            ..self
        }
    }
}

impl Actor for NodeAgent {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.list(ctx);
        self.wait_for_policies(ctx);
        let mut changed = self.runtime.changed();
        let me = ctx.address();
        let watch = async move {
            while changed.changed().await.is_ok() {
                me.do_send(RuntimeChanged);
            }
        };
        ctx.spawn(watch.into_actor(self));
        every(ctx, TICK_INTERVAL, |agent, ctx| {
            agent.scan_registries(ctx);
            agent.step(Input::Tick, ctx);
            agent.follow_devices();
            agent.measure_sleepers(ctx);
        });
        every(ctx, tokens::CHECK_INTERVAL, Self::renew_tokens);
        ctx.run_later(timers::delay(MEASURE_INTERVAL), Self::measure);
        every(ctx, LEASE_CHECK_INTERVAL, Self::check_leases);
        // Add jitter, so that nodes that share an engine (`kagero dev`) do not all list containers at the same moment.
        let jitter = Duration::from_millis(self.entropy.random_range(0..1_000));
        every(ctx, RELIST_INTERVAL + jitter, Self::list);
    }
}

impl Handler<OperationEnded> for NodeAgent {
    type Result = ();

    fn handle(&mut self, ended: OperationEnded, ctx: &mut Self::Context) {
        match ended.limit {
            Limit::Ordinary => self.running_count -= 1,
            Limit::Slow => self.slow_queue.on_ended(&ended.uid),
            Limit::Overdue => {
                self.slow_queue.on_ended(&ended.uid);
                self.queue.on_overdue_ended(&ended.uid);
            }
        }
        let input = Input::Performed {
            ticket: ended.ticket,
            uid: ended.uid,
            outcome: ended.outcome,
        };
        self.step(input, ctx);
    }
}

impl Handler<Overdue> for NodeAgent {
    type Result = ();

    fn handle(&mut self, Overdue { uid }: Overdue, ctx: &mut Self::Context) {
        self.queue.on_overdue(&uid);
        self.running_count -= 1;
        self.slow_queue.on_overdue(&uid);
        self.start_queued(ctx);
    }
}

impl Handler<Listed> for NodeAgent {
    type Result = ();

    fn handle(&mut self, listed: Listed, ctx: &mut Self::Context) {
        self.is_listing = false;
        let began = self.last_listing_at;
        match listed.result {
            Ok(inventory) => {
                self.listing_error = None;
                let ended_operation_count = listed.ended_operation_count;
                let input = Input::Listed {
                    ended_operation_count,
                    inventory,
                };
                self.step(input, ctx);
            }
            Err(error) => {
                warn!(%error, "cannot list containers");
                self.listing_error = Some(error.to_string());
            }
        }
        if std::mem::take(&mut self.should_relist) {
            self.list(ctx);
        }
        self.unseen_since = began;
    }
}

impl Handler<Yielded> for NodeAgent {
    type Result = ();

    fn handle(&mut self, _: Yielded, ctx: &mut Self::Context) {
        self.is_tick_scheduled = false;
        self.step(Input::Tick, ctx);
    }
}

impl Handler<RuntimeChanged> for NodeAgent {
    type Result = ();

    fn handle(&mut self, _: RuntimeChanged, ctx: &mut Self::Context) {
        self.list(ctx);
    }
}

impl NodeAgent {
    /// Gives the agent an input, and performs its actions.
    fn step(&mut self, input: Input, ctx: &mut Context<Self>) {
        // This clock keeps counting while the machine is suspended, because leases expire meanwhile.
        let now = self.clock.since_boot();
        self.open_fence();
        self.note_free_memory(&input);
        let is_full_set = match &input {
            Input::Desired(desired) => Some(desired.full),
            _ => None,
        };
        let actions = self.agent.step(input, now, self.clock.wall_time());
        if let Some(is_full) = is_full_set {
            self.find_registries();
            self.follow_folder_readers(is_full, ctx);
        }
        self.save_leases();
        self.update_fence();
        self.follow_sleep(ctx);
        self.perform(actions, ctx);
        self.follow_storage(ctx);
        self.save_sleepers();
    }

    fn perform(&mut self, actions: Vec<Action>, ctx: &mut Context<Self>) {
        let (mut reports, mut events) = (Vec::new(), Vec::new());
        for action in actions {
            match action {
                Action::Perform {
                    ticket,
                    uid,
                    operation,
                } => {
                    debug!(%uid, operation = operation.name(), "operation requested");
                    let queued = (ticket, uid, operation);
                    if is_slow(&queued.2) {
                        self.slow_queue.push(queued);
                    } else {
                        self.prepare_and_queue(queued, ctx);
                    }
                }
                Action::Probe(probe) => self.probe(probe, ctx),
                Action::WriteEvent(event) => events.push(probes::encode_event(*event)),
                Action::Report(report) => reports.push(encode_report(&report)),
                Action::Relist => self.list(ctx),
                Action::StepAgain => self.schedule_tick(ctx),
            }
        }
        if !reports.is_empty() {
            self.reports.do_send(PodReports(reports));
        }
        if let Some(recipient) = self.events.as_ref().filter(|_| !events.is_empty()) {
            recipient.do_send(WritePodEvents(events));
        }
        self.start_queued(ctx);
    }

    fn schedule_tick(&mut self, ctx: &mut Context<Self>) {
        if !std::mem::replace(&mut self.is_tick_scheduled, true) {
            let me = ctx.address();
            spawn_task(ctx, async move {
                tokio::task::yield_now().await;
                me.do_send(Yielded);
            });
        }
    }

    fn start_queued(&mut self, ctx: &mut Context<Self>) {
        while let Some(queued) = self.pop_queued() {
            self.running_count += 1;
            self.start_operation(queued, Limit::Ordinary, ctx);
        }
        while let Some(queued) = self.slow_queue.pop() {
            self.start_operation(queued, Limit::Slow, ctx);
        }
    }

    /// A kill waits for no other pod's start, because a pod whose lease has ended may soon run on another node.
    fn pop_queued(&mut self) -> Option<QueuedOperation> {
        let cores = self.agent.node().cpu_millis.div_ceil(1_000);
        match self.running_count / cores.clamp(1, CORES_MAX) as usize {
            ..STARTS_PER_CORE => self.queue.pop(),
            STARTS_PER_CORE..REMOVALS_PER_CORE => self.queue.pop_for_removal(),
            _ => None,
        }
    }

    fn start_operation(&mut self, queued: QueuedOperation, limit: Limit, ctx: &mut Context<Self>) {
        let (ticket, uid, operation) = queued;
        let (runtime, prober) = (Rc::clone(&self.runtime), self.prober_for(&uid));
        let (cloud, me) = (Rc::clone(&self.cloud), ctx.address());
        let (pull_port, outdated) = (self.pull_port.clone(), self.outdated_folders.clone());
        let attachments = self.take_attachments(ticket);
        // The operation may have waited in the queue for minutes.
        let deadline = self.agent.begin_deadline(&uid, &operation);
        let clock = Rc::clone(&self.clock);
        let folders_to_rest = outdated
            .clone()
            .filter(|_| self.agent.puts_to_sleep(&uid, &operation));
        let operation = self.after_links(operation);
        let work = async move {
            let operation = operation.await;
            let name = operation.name();
            let mut limit = limit;
            let operation_future = Box::pin(perform_with_timeout(
                runtime,
                prober,
                cloud,
                pull_port,
                outdated,
                operation,
                attachments,
            ));
            let operation_future = begin_before(deadline, clock, operation_future);
            let mut running_operation = std::pin::pin!(operation_future);
            let in_time = tokio::time::timeout(OVERDUE_TIMEOUT, &mut running_operation).await;
            let outcome = if let Ok(outcome) = in_time {
                outcome
            } else {
                if limit == Limit::Ordinary {
                    limit = Limit::Overdue;
                    me.do_send(Overdue { uid: uid.clone() });
                }
                running_operation.await
            };
            if let Some(folders) = folders_to_rest {
                folders.starts().note_stop(&uid);
            }
            if let Outcome::Failed { message, .. } = &outcome {
                info!(%uid, operation = name, %message, "operation failed");
            }
            me.do_send(OperationEnded {
                ticket,
                uid,
                limit,
                outcome,
            });
        };
        spawn_task(ctx, work);
    }

    /// Lists the runtime's sandboxes and containers now, or once the listing in progress has ended.
    fn list(&mut self, ctx: &mut Context<Self>) {
        if self.is_listing {
            self.should_relist = true;
            return;
        }
        (self.is_listing, self.unseen_since) = (true, self.clock.now());
        let wait = (self.last_listing_at + RELIST_MIN_INTERVAL).saturating_sub(self.clock.now());
        self.last_listing_at = self.clock.now() + wait;
        ctx.run_later(wait, Self::list_now);
    }

    fn list_now(&mut self, ctx: &mut Context<Self>) {
        let ended_operation_count = self.agent.ended_operation_count();
        let runtime = Rc::clone(&self.runtime);
        let me = ctx.address();
        let work = async move {
            let listed = tokio::time::timeout(LIST_TIMEOUT, runtime.list()).await;
            let result = listed.unwrap_or_else(|_| {
                let seconds = LIST_TIMEOUT.as_secs();
                Err(ListError::Unavailable(format!(
                    "no list within {seconds} s"
                )))
            });
            me.do_send(Listed {
                ended_operation_count,
                result,
            });
        };
        spawn_task(ctx, work);
    }
}

fn encode_report(report: &Report) -> PodReport {
    let mut status =
        serde_json::to_value(&report.status).expect("serialising a status cannot fail");
    if let Some(resources) = &report.resources {
        status["allocatedResources"] = json!(resources.requests);
        status["resources"] = json!(resources);
    }
    let status = serde_json::to_vec(&status).expect("serialising a status cannot fail");
    PodReport {
        namespace: report.pod.namespace.clone(),
        name: report.pod.name.clone(),
        uid: report.pod.uid.clone(),
        status: status.into(),
        gone: report.gone,
    }
}

#[cfg(test)]
mod tests;
