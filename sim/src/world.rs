//! [`World`]: the state that scenarios, clients and checkers share in one run: the machines, the nodes' published
//! state, the histories and the counters.
//!
//! `World` cannot stop or start a host; only the code that owns the turmoil simulation can. So scenarios ask for a
//! fault with [`World::inflict`], and the driver (`run/driver.rs`) injects the fault.

pub mod edges;
pub mod faults;
pub mod machine;
pub mod plan;
mod quiet;

use std::cell::{Cell, OnceCell, Ref, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use kagero::actors::metrics::RaftMetrics;
use kagero::actors::raft::cluster_view::ClusterView;
use kagero::cli::client::Client;
use kagero::env::network::Network;
use kagero::raft::PeerId;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use tokio::sync::watch;

use crate::checkers::acknowledged::Acknowledged;
use crate::history::History;
use crate::history::applied::AppliedHistory;
use crate::measure::coverage::{Coverage, Since};
use crate::measure::figures::{Figure, Figures};
use crate::measure::meter::{Meter, Seen};
use crate::measure::trace::Trace;
use crate::world::edges::{Bucket, Cuts, SimCloud, SimNetwork, credentials};
pub use crate::world::faults::action::DriverAction;
use crate::world::machine::{Machine, Stop};
pub use crate::world::plan::Plan;
use crate::world::quiet::QuietPeriod;

/// Port of every node's API.
pub const API_PORT: u16 = 6443;
/// The host that runs the scenario and the background clients.
pub(crate) const CLIENT: &str = "client";
/// Separates the scenario's random numbers from those of the network and the nodes, which use the same seed.
const SCENARIO_STREAM: u64 = 0x5ce2_a210;

/// A running Kagero process.
pub(crate) struct Process {
    /// The cluster state that the node last published.
    pub(crate) cluster_view: watch::Receiver<Option<ClusterView>>,
    /// The node's Raft counters.
    pub(crate) metrics: RaftMetrics,
    /// The Raft identity of this process.
    pub(crate) id: PeerId,
}

/// Shared handle to the state of one simulation run.
#[derive(Clone)]
pub struct World {
    inner: Rc<Inner>,
}

struct Inner {
    plan: Plan,
    machines: BTreeMap<String, Machine>,
    processes: RefCell<BTreeMap<String, Process>>,
    cuts: Cuts,
    /// The network of the clients, who are administrators.
    clients: OnceCell<Rc<dyn Network>>,
    cloud: SimCloud,
    bucket: Bucket,
    faults: RefCell<Vec<DriverAction>>,
    rng: RefCell<StdRng>,
    trace: Trace,
    waiting_for: RefCell<String>,
    broken: RefCell<Option<String>>,
    acknowledged: RefCell<Acknowledged>,
    is_writing: Cell<bool>,
    is_watching: Cell<bool>,
    is_workload_changing: Cell<bool>,
    storm: Cell<Storm>,
    self_exits: RefCell<Vec<(String, String)>>,
    coverage: RefCell<Coverage>,
    raft: RefCell<Since>,
    history: RefCell<History>,
    applied_history: RefCell<AppliedHistory>,
    elapsed: Cell<Duration>,
    quiet_period: RefCell<QuietPeriod>,
    meter: RefCell<Meter>,
}

/// Progress of the plan's fault schedule.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Storm {
    /// The schedule has not begun.
    #[default]
    Before,
    /// The schedule begins with the next step.
    Asked,
    /// Faults are being injected.
    Active,
    /// All faults have ended.
    Over,
}

impl World {
    /// Creates the world of a plan; nothing runs yet.
    pub(crate) fn new(plan: &Plan, trace: &Trace) -> Self {
        let machines = plan
            .names()
            .into_iter()
            .map(|name| (name, Machine::default()));
        let inner = Inner {
            plan: plan.clone(),
            machines: machines.collect(),
            processes: RefCell::default(),
            cuts: Cuts::default(),
            clients: OnceCell::new(),
            cloud: SimCloud::new(plan.seed, plan.names(), plan.cloud_reports_state),
            bucket: Bucket::default(),
            faults: RefCell::default(),
            rng: RefCell::new(StdRng::seed_from_u64(plan.seed ^ SCENARIO_STREAM)),
            trace: trace.clone(),
            waiting_for: RefCell::default(),
            broken: RefCell::default(),
            acknowledged: RefCell::default(),
            is_writing: Cell::new(true),
            is_watching: Cell::new(true),
            is_workload_changing: Cell::new(false),
            storm: Cell::default(),
            self_exits: RefCell::default(),
            coverage: RefCell::default(),
            raft: RefCell::default(),
            history: RefCell::default(),
            applied_history: RefCell::default(),
            elapsed: Cell::default(),
            quiet_period: RefCell::default(),
            meter: RefCell::default(),
        };
        Self {
            inner: Rc::new(inner),
        }
    }

    /// The plan of this run.
    pub fn plan(&self) -> &Plan {
        &self.inner.plan
    }

    /// Asks the driver for a fault, which it injects before the next step.
    pub fn inflict(&self, fault: DriverAction) {
        if let DriverAction::LoseMachine(name) | DriverAction::Announce(name, _) = &fault {
            self.allow_container_ends(name);
        }
        self.inner.faults.borrow_mut().push(fault);
    }

    /// Takes the faults that were asked for and are not injected yet.
    pub(crate) fn take_faults(&self) -> Vec<DriverAction> {
        self.inner.faults.borrow_mut().drain(..).collect()
    }

    /// Draws a number from the scenario's own random stream.
    pub fn random_range(&self, range: std::ops::RangeInclusive<u64>) -> u64 {
        self.inner.rng.borrow_mut().random_range(range)
    }

    /// Sleeps for a random time, from a range of milliseconds.
    pub async fn sleep_random(&self, millis: std::ops::RangeInclusive<u64>) {
        tokio::time::sleep(Duration::from_millis(self.random_range(millis))).await;
    }

    /// Names of all machines.
    pub fn machines(&self) -> impl Iterator<Item = &str> {
        self.inner.machines.keys().map(String::as_str)
    }

    /// Names of all machines except this one.
    pub fn others(&self, name: &str) -> Vec<String> {
        let others = self.machines().filter(|other| *other != name);
        others.map(str::to_owned).collect()
    }

    /// The machine of this name.
    pub fn machine(&self, name: &str) -> &Machine {
        &self.inner.machines[name]
    }

    /// Ids of all running containers, by machine.
    pub fn running_containers(&self) -> Vec<(String, Vec<String>)> {
        let machines = self.machines();
        machines
            .map(|name| (name.to_owned(), self.machine(name).running_containers()))
            .collect()
    }

    /// Published state of each running node, by name; nodes without a replica are absent.
    pub fn cluster_views(&self) -> BTreeMap<String, ClusterView> {
        let processes = self.inner.processes.borrow();
        processes
            .iter()
            .filter_map(|(name, process)| {
                Some((name.clone(), process.cluster_view.borrow().clone()?))
            })
            .collect()
    }

    /// Calls `visit` with each running node's published state, without copying it.
    pub(crate) fn for_each_cluster_view(
        &self,
        mut visit: impl FnMut(&str, &ClusterView, &Process),
    ) {
        for (name, process) in self.inner.processes.borrow().iter() {
            if let Some(state) = process.cluster_view.borrow().as_ref() {
                visit(name, state, process);
            }
        }
    }

    /// Records that a node's process started or, with `None`, that it ended. The counters of ended processes are kept.
    pub(crate) fn set_process(&self, node: &str, process: Option<Process>) {
        self.measure_process(node, process.as_ref().map(|process| process.id));
        let mut processes = self.inner.processes.borrow_mut();
        let ended = match process {
            Some(process) => processes.insert(node.to_owned(), process),
            None => processes.remove(node),
        };
        if let Some(ended) = ended {
            let mut raft = self.inner.raft.borrow_mut();
            raft.end(ended.metrics.events());
        }
    }

    /// How often an event happened in the Raft code of all processes, ended ones included.
    pub fn raft_events(&self, event: &str) -> u64 {
        self.raft_total().of(event)
    }

    /// Restarts the count of Raft events. Otherwise the formation of the cluster would already cover most branches.
    pub(crate) fn count_from_now(&self) {
        let total = self.raft_total();
        self.inner.raft.borrow_mut().begin(total);
        self.inner.coverage.borrow_mut().forget("membership");
    }

    /// Whether this node's process got its whole history from applied changes, and none from a snapshot.
    pub(crate) fn was_never_restored(&self, node: &str) -> bool {
        let processes = self.inner.processes.borrow();
        let events = processes.get(node).map(|process| process.metrics.events());
        let has_snapshot = |events: Vec<(&str, u64)>| {
            let mut events = events.into_iter();
            events.any(|(event, times)| event == "snapshot_installed" && times > 0)
        };
        events.is_some_and(|events| !has_snapshot(events))
    }

    /// Adds the Raft counters to the coverage. Must be called once, at the end.
    pub(crate) fn add_raft_events_to_coverage(&self) {
        let since = self.inner.raft.borrow().counts(&self.raft_total());
        for (event, times) in since {
            self.count(&format!("raft: {event}"), times);
        }
    }

    /// Raft counters of all processes, ended ones included, by the product's own names.
    fn raft_total(&self) -> Coverage {
        let mut total = self.inner.raft.borrow().gone().clone();
        for process in self.inner.processes.borrow().values() {
            total.add_all(process.metrics.events());
        }
        total
    }

    /// Raft identities of the running processes, by node.
    pub fn incarnations(&self) -> BTreeMap<String, PeerId> {
        let processes = self.inner.processes.borrow();
        let ids = processes.iter();
        ids.map(|(name, process)| (name.clone(), process.id))
            .collect()
    }

    /// Whether this node's process runs.
    pub fn is_running(&self, node: &str) -> bool {
        self.inner.processes.borrow().contains_key(node)
    }

    /// An API client for this node.
    pub fn client(&self, node: &str) -> Client {
        let network = self.inner.clients.get_or_init(|| {
            let (plain, admin) = (Rc::new(self.network(CLIENT)), credentials::administrator());
            match self.plan().tls_workers {
                Some(_) => credentials::user(plain, &admin.user, &admin.groups),
                None => plain,
            }
        });
        Client::new(network.clone(), format!("{node}:{API_PORT}"))
    }

    /// The simulated network as this host sees it.
    pub(crate) fn network(&self, host: &str) -> SimNetwork {
        let machine = self.inner.machines.get(host);
        let pause_switch = machine.map(|machine| machine.pause_switch().clone());
        SimNetwork::new(host, self.cuts().clone(), pause_switch.unwrap_or_default())
    }

    /// The connections that are cut.
    pub(crate) fn cuts(&self) -> &Cuts {
        &self.inner.cuts
    }

    /// The cloud that all machines belong to.
    pub fn cloud(&self) -> &SimCloud {
        &self.inner.cloud
    }

    /// The object store that holds the snapshots; it outlives all machines.
    pub fn bucket(&self) -> &Bucket {
        &self.inner.bucket
    }

    /// Writes a line into the trace.
    pub fn note(&self, text: &str) {
        self.inner.trace.note(text);
    }

    /// Writes a line into the trace at a given time; for the driver, which runs outside of simulated time.
    pub(crate) fn note_at(&self, at: Duration, text: &str) {
        self.inner.trace.note_at(at, text);
    }

    /// Adds to a coverage counter.
    pub fn count(&self, text: &str, times: u64) {
        self.inner.coverage.borrow_mut().add(text, times);
    }

    /// The coverage counters so far.
    pub fn coverage(&self) -> Coverage {
        self.inner.coverage.borrow().clone()
    }

    /// Requests and answers of all clients.
    pub(crate) fn history(&self) -> std::cell::RefMut<'_, History> {
        self.inner.history.borrow_mut()
    }

    /// What the replicas applied.
    pub(crate) fn applied_history(&self) -> std::cell::RefMut<'_, AppliedHistory> {
        self.inner.applied_history.borrow_mut()
    }

    /// Tells the meter that the node's previous process (if any) died, and that a new process (if any) started.
    fn measure_process(&self, node: &str, started_id: Option<PeerId>) {
        let now = self.elapsed();
        let ended_id = self.incarnations().get(node).copied();
        if let Some(id) = ended_id {
            self.with_seen(|meter, seen| meter.on_death(now, id, seen));
        }
        if let Some(id) = started_id {
            self.inner.meter.borrow_mut().on_start(now, id);
        }
    }

    /// Checks after each step whether an outage that is being measured is over.
    pub(crate) fn measure(&self) {
        if !self.inner.meter.borrow().is_waiting() {
            return;
        }
        let alive = self.incarnations().into_values().collect();
        let (now, voters) = (self.elapsed(), self.plan().voters);
        self.with_seen(|meter, seen| meter.observe(now, seen, &alive, voters));
    }

    fn with_seen(&self, f: impl FnOnce(&mut Meter, &[Seen<'_>])) {
        let processes = self.inner.processes.borrow();
        let state: Vec<_> = processes
            .values()
            .map(|process| process.cluster_view.borrow())
            .collect();
        let state = state.iter().filter_map(|state| state.as_ref());
        let seen: Vec<Seen<'_>> = state
            .map(|state| (&state.soft_state, state.view.revision()))
            .collect();
        f(&mut self.inner.meter.borrow_mut(), &seen);
    }

    /// Records that a client's write was acknowledged.
    pub(crate) fn measure_write(&self, revision: u64) {
        let now = turmoil::sim_elapsed().unwrap_or_default();
        self.inner.quiet_period.borrow_mut().on_served(now);
        self.inner.meter.borrow_mut().on_acknowledged(now, revision);
    }

    /// Whether an outage is being measured.
    pub(crate) fn has_outage(&self) -> bool {
        self.inner.meter.borrow().has_outage()
    }

    /// Marks the moment of the disaster, from which the recovery point is measured.
    pub fn measure_disaster(&self) {
        self.inner.meter.borrow_mut().on_disaster(self.elapsed());
    }

    /// Starts to measure a recovery. Call it when all preconditions are met, including the operator's command. The
    /// measurement ends with the first write that is acknowledged in the new epoch.
    pub fn measure_recovery(&self) {
        let now = self.elapsed();
        self.inner.quiet_period.borrow_mut().mark_able_to_serve(now);
        self.with_seen(|meter, seen| meter.on_recovery(now, seen));
    }

    /// Records that nothing prevents the cluster from serving any more, e.g. that the snapshot store has failed for the
    /// last time.
    pub fn note_can_serve(&self) {
        self.inner
            .quiet_period
            .borrow_mut()
            .mark_able_to_serve(self.elapsed());
    }

    /// Reports the acknowledged writes that are missing at the end.
    pub(crate) fn measure_missing(&self, lost: &[u64]) {
        self.inner.meter.borrow_mut().on_loss(lost);
    }

    /// Adds a time that the scenario measured.
    pub fn measure_time(&self, figure: Figure, took: Duration) {
        self.inner.meter.borrow_mut().add(figure, took);
    }

    /// All measurements of this run.
    pub(crate) fn figures(&self) -> Figures {
        self.inner.meter.borrow().figures().clone()
    }

    /// Starts the plan's fault schedule.
    pub(crate) fn start_faults(&self) {
        self.set_storm(Storm::Asked);
    }

    /// Progress of the fault schedule.
    pub(crate) fn storm(&self) -> Storm {
        self.inner.storm.get()
    }

    /// Sets the progress of the fault schedule.
    pub(crate) fn set_storm(&self, storm: Storm) {
        self.inner.storm.set(storm);
    }

    /// Simulated time at the last step.
    pub fn elapsed(&self) -> Duration {
        self.inner.elapsed.get()
    }

    /// Sets the simulated time, when a step begins.
    pub(crate) fn set_elapsed(&self, elapsed: Duration) {
        self.inner.elapsed.set(elapsed);
    }

    /// Records that a fault began or ended; the quiet period begins after the last one.
    pub(crate) fn note_fault(&self, now: Duration, fault: &DriverAction) {
        self.inner.quiet_period.borrow_mut().on_fault(now, fault);
    }

    /// Records that the cluster has all its members.
    pub(crate) fn note_complete(&self) {
        let now = self.elapsed();
        self.inner.quiet_period.borrow_mut().on_complete(now);
    }

    /// The active faults, and when the last one began or ended.
    pub(crate) fn quiet_period(&self) -> Ref<'_, QuietPeriod> {
        self.inner.quiet_period.borrow()
    }

    /// Gives the trace each node's role, term and indexes.
    pub(crate) fn update_trace_columns(&self) {
        let trace = &self.inner.trace;
        if !trace.is_recording() {
            return;
        }
        let processes = self.inner.processes.borrow();
        for name in self.machines() {
            let process = processes.get(name);
            let state = process.map(|process| (process, process.cluster_view.borrow()));
            let soft_state = state.as_ref().and_then(|(process, state)| {
                let soft_state = &state.as_ref()?.soft_state;
                Some((soft_state, process.metrics.indexes()))
            });
            trace.set_columns(name, soft_state);
        }
    }

    /// Records what the scenario waits for. The text appears in the error if the run reaches its time limit.
    pub(crate) fn wait_for(&self, text: &str) {
        text.clone_into(&mut self.inner.waiting_for.borrow_mut());
    }

    /// What the scenario waits for.
    pub(crate) fn waiting_for(&self) -> String {
        self.inner.waiting_for.borrow().clone()
    }

    /// Reports that a client saw a property violated; the run fails at the next step.
    pub fn report_broken(&self, text: String) {
        self.inner.broken.borrow_mut().get_or_insert(text);
    }

    /// The first violation that a client reported, if any.
    pub(crate) fn broken(&self) -> Option<String> {
        self.inner.broken.borrow().clone()
    }

    /// The writes that were acknowledged so far.
    pub(crate) fn acknowledged(&self) -> std::cell::RefMut<'_, Acknowledged> {
        self.inner.acknowledged.borrow_mut()
    }

    /// Whether the background writers should continue.
    pub(crate) fn writing(&self) -> bool {
        self.inner.is_writing.get()
    }

    /// Tells the background writers to stop.
    pub(crate) fn stop_writing(&self) {
        self.inner.is_writing.set(false);
    }

    /// Whether the background watchers should continue.
    pub(crate) fn watching(&self) -> bool {
        self.inner.is_watching.get()
    }

    /// Tells the background watchers to stop.
    pub(crate) fn stop_watching(&self) {
        self.inner.is_watching.set(false);
    }

    /// Allows containers on this machine to end because of its faults, until some time after the last of them is over.
    pub fn allow_container_ends(&self, machine: &str) {
        let now = turmoil::sim_elapsed().unwrap_or_else(|| self.elapsed());
        self.inner
            .quiet_period
            .borrow_mut()
            .allow_stops(now, machine);
    }

    /// Allows containers to end on any machine from now on, because a client changes the workload.
    pub fn change_workload(&self) {
        self.inner.is_workload_changing.set(true);
    }

    /// Whether a container on this machine may end; `started` is when it was started.
    pub(crate) fn may_stop(&self, machine: &str, started: Duration) -> bool {
        let (now, quiet_period) = (self.elapsed(), self.quiet_period());
        let is_allowed =
            quiet_period.may_stop(now, machine) || quiet_period.may_be_surplus(now, started);
        self.inner.is_workload_changing.get() || is_allowed
    }

    /// Records that a process ended itself, with its reason.
    pub(crate) fn note_self_ended(&self, machine: &str, reason: &str) {
        let mut self_exits = self.inner.self_exits.borrow_mut();
        self_exits.push((machine.to_owned(), reason.to_owned()));
    }

    /// Takes the processes that ended themselves since the last call, with their reasons.
    pub(crate) fn take_self_exits(&self) -> Vec<(String, String)> {
        self.inner.self_exits.take()
    }

    /// Takes the unique pods that were lost with their machines since the last call, as namespace and name.
    pub(crate) fn take_lost_unique(&self) -> Vec<(String, String)> {
        let machines = self.inner.machines.values();
        let taken = machines
            .map(|machine| machine.with(|contents| std::mem::take(&mut contents.lost_unique)));
        taken.flatten().collect()
    }

    /// Takes the running containers that agents stopped since the last call, with their machines.
    pub(crate) fn take_stops(&self) -> Vec<(String, Stop)> {
        let mut stops = Vec::new();
        for (name, machine) in &self.inner.machines {
            let machine_stops = machine.with(|contents| std::mem::take(&mut contents.stops));
            stops.extend(machine_stops.into_iter().map(|stop| (name.clone(), stop)));
        }
        stops
    }
}
