//! [`World`]: the state that scenarios, clients and checkers share in one run. It holds the machines, the state that
//! each node publishes ([`ClusterView`]), the recorded histories and the coverage counters.
//!
//! `World` cannot stop or start a host; only the code that owns the turmoil simulation can. So scenarios ask for a
//! fault with [`World::ask_driver`], and the driver (`run/driver.rs`) injects the fault.

pub mod actions;
mod dice;
pub mod edges;
pub mod faults;
mod fleet;
pub mod machine;
mod measurements;
pub mod plan;
mod quiet;

use std::cell::{Cell, OnceCell, Ref, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use kagero_client::client::Client;
use kagero_interfaces::network::Network;
use kagero_raft::PeerId;
use kagero_replica::metrics::RaftMetrics;
use kagero_replica::raft::cluster_view::ClusterView;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use tokio::sync::watch;

use crate::checkers::acknowledged::Acknowledged;
use crate::checkers::stops::StopChecker;
use crate::checkers::volume_data::VolumeDataChecker;
use crate::history::History;
use crate::history::applied::AppliedHistory;
use crate::measure::coverage::{Coverage, EventCounter};
use crate::measure::meter::Meter;
use crate::measure::timeline::{MachineState, Timeline};
use crate::measure::trace::Trace;
use crate::world::actions::Script;
pub use crate::world::dice::Dice;
use crate::world::edges::{Bucket, CutLinks, SimCloud, SimNetwork, credentials};
pub use crate::world::faults::action::DriverAction;
pub use crate::world::fleet::{TWINS_NUMBER, VolumeEvent};
use crate::world::machine::{ContainerStop, Machine};
pub use crate::world::plan::{Plan, TWIN};
use crate::world::quiet::QuietPeriod;

/// Port of every node's API.
pub const API_PORT: u16 = 6443;
/// The host that runs the scenario and the background clients.
pub(crate) const CLIENT_HOST: &str = "client";
/// A number that is mixed into the seed, so that the scenario's random numbers differ from the network's and nodes'.
const SCENARIO_SEED_SALT: u64 = 0x5ce2_a210;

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
    twin: Machine,
    /// The machines that belong to the cluster; the others are spare.
    in_service: RefCell<BTreeSet<String>>,
    processes: RefCell<BTreeMap<String, Process>>,
    cut_links: CutLinks,
    /// The network that the clients use. It authenticates them as administrators.
    client_network: OnceCell<Rc<dyn Network>>,
    cloud: SimCloud,
    bucket: Bucket,
    disks: edges::CloudDisks,
    phone: edges::Phone,
    requested_actions: RefCell<Vec<DriverAction>>,
    rng: RefCell<StdRng>,
    script: RefCell<Script>,
    timeline: RefCell<Timeline>,
    forge: edges::Forge,
    trace: Trace,
    waiting_for: RefCell<String>,
    first_violation: RefCell<Option<String>>,
    acknowledged: RefCell<Acknowledged>,
    stops: RefCell<StopChecker>,
    volume_events: RefCell<Vec<VolumeEvent>>,
    volume_data: RefCell<VolumeDataChecker>,
    is_writing: Cell<bool>,
    is_watching: Cell<bool>,
    is_workload_changing: Cell<bool>,
    storm_phase: Cell<StormPhase>,
    self_exits: RefCell<Vec<(String, String)>>,
    coverage: RefCell<Coverage>,
    raft_events: RefCell<EventCounter>,
    history: RefCell<History>,
    applied_history: RefCell<AppliedHistory>,
    elapsed: Cell<Duration>,
    quiet_period: RefCell<QuietPeriod>,
    meter: RefCell<Meter>,
}

/// Progress of the storm, which is the time in which the plan's fault schedule is injected.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum StormPhase {
    /// The schedule has not begun.
    #[default]
    NotStarted,
    /// The scenario has asked for the schedule, which begins with the next simulation step.
    Requested,
    /// Faults are being injected.
    Active,
    /// All faults have ended.
    Over,
}

impl World {
    /// Creates the world of a plan; nothing runs yet.
    pub(crate) fn new(plan: &Plan, trace: &Trace) -> Self {
        let machines = plan
            .machine_names()
            .into_iter()
            .map(|name| (name, Machine::default()));
        let in_service = plan.machine_names().into_iter().take(plan.machine_count);
        let inner = Inner {
            plan: plan.clone(),
            machines: machines.collect(),
            twin: Machine::default(),
            in_service: RefCell::new(in_service.collect()),
            processes: RefCell::default(),
            cut_links: CutLinks::default(),
            client_network: OnceCell::new(),
            cloud: SimCloud::new(plan.seed, plan.host_names(), plan.cloud_reports_state),
            bucket: Bucket::default(),
            disks: edges::CloudDisks::default(),
            phone: edges::Phone::default(),
            requested_actions: RefCell::default(),
            rng: RefCell::new(StdRng::seed_from_u64(plan.seed ^ SCENARIO_SEED_SALT)),
            script: RefCell::new(Script::new(plan.steps.clone())),
            timeline: RefCell::default(),
            forge: edges::Forge::default(),
            trace: trace.clone(),
            waiting_for: RefCell::default(),
            first_violation: RefCell::default(),
            acknowledged: RefCell::default(),
            stops: RefCell::default(),
            volume_events: RefCell::default(),
            volume_data: RefCell::default(),
            is_writing: Cell::new(true),
            is_watching: Cell::new(true),
            is_workload_changing: Cell::new(false),
            storm_phase: Cell::default(),
            self_exits: RefCell::default(),
            coverage: RefCell::default(),
            raft_events: RefCell::default(),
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

    /// Asks the driver to begin or end a fault. The driver does so before the next simulation step.
    pub fn ask_driver(&self, fault: DriverAction) {
        if let DriverAction::LoseMachine(name) | DriverAction::AnnounceTermination(name, _) = &fault
        {
            self.allow_container_stops(name);
        }
        self.inner.requested_actions.borrow_mut().push(fault);
    }

    /// Takes the requested actions that the driver has not carried out yet.
    pub(crate) fn take_requested_actions(&self) -> Vec<DriverAction> {
        self.inner.requested_actions.take()
    }

    /// Draws a number for timing, or for a client. What the scenario does is decided by [`Dice`].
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
    pub fn other_machines(&self, name: &str) -> Vec<String> {
        let others = self.machines().filter(|other| *other != name);
        others.map(str::to_owned).collect()
    }

    /// The machine of this name.
    pub fn machine(&self, name: &str) -> &Machine {
        match name {
            TWIN => &self.inner.twin,
            _ => &self.inner.machines[name],
        }
    }

    /// Ids of all running containers, by machine.
    pub fn running_containers(&self) -> Vec<(String, Vec<String>)> {
        let machines = self.machines();
        machines
            .map(|name| (name.to_owned(), self.machine(name).running_containers()))
            .collect()
    }

    /// The state that each running node last published, by name. Nodes without a replica of the store are absent.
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
        self.record_process_change(node, process.as_ref().map(|process| process.id));
        let mut processes = self.inner.processes.borrow_mut();
        let ended_process = match process {
            Some(process) => processes.insert(node.to_owned(), process),
            None => processes.remove(node),
        };
        if let Some(ended_process) = ended_process {
            let mut raft_events = self.inner.raft_events.borrow_mut();
            raft_events.add_ended_process(ended_process.metrics.events());
        }
    }

    /// How often an event happened in the Raft code of all processes, ended ones included.
    pub fn raft_event_count(&self, event: &str) -> u64 {
        self.total_raft_events().of(event)
    }

    /// Resets the Raft and membership coverage counters, so that they do not include the formation of the cluster.
    pub(crate) fn reset_event_counters(&self) {
        let total = self.total_raft_events();
        self.inner.raft_events.borrow_mut().set_baseline(total);
        self.inner.coverage.borrow_mut().reset_group("membership");
    }

    /// Whether this node's process runs and has never installed a Raft snapshot.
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
        let total = self.total_raft_events();
        let counts = self.inner.raft_events.borrow().since_baseline(&total);
        for (event, times) in counts {
            self.count(&format!("raft: {event}"), times);
        }
    }

    /// Raft counters of all processes, ended ones included, under the event names that the product uses.
    fn total_raft_events(&self) -> Coverage {
        let mut total = self.inner.raft_events.borrow().ended_processes().clone();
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
        let network = self.inner.client_network.get_or_init(|| {
            let (tcp, admin) = (
                Rc::new(self.network(CLIENT_HOST)),
                credentials::administrator(),
            );
            match self.plan().tls_worker_count {
                Some(_) => credentials::user_network(tcp, &admin.user, &admin.groups),
                None => tcp,
            }
        });
        Client::new(network.clone(), format!("{node}:{API_PORT}"))
    }

    /// The simulated network as this host sees it.
    pub(crate) fn network(&self, host: &str) -> SimNetwork {
        let machine = self.inner.machines.get(host);
        let pause_switch = machine.map(|machine| machine.pause_switch().clone());
        SimNetwork::new(
            host,
            self.cut_links().clone(),
            pause_switch.unwrap_or_default(),
        )
    }

    /// The links between hosts that are cut now.
    pub(crate) fn cut_links(&self) -> &CutLinks {
        &self.inner.cut_links
    }

    /// The cloud that all machines belong to.
    pub fn cloud(&self) -> &SimCloud {
        &self.inner.cloud
    }

    /// The object store that holds the snapshots; it outlives all machines.
    pub fn bucket(&self) -> &Bucket {
        &self.inner.bucket
    }

    /// The cloud's disks.
    pub fn disks(&self) -> &edges::CloudDisks {
        &self.inner.disks
    }

    /// The repository that the cluster may follow.
    pub fn forge(&self) -> &edges::Forge {
        &self.inner.forge
    }

    /// What each machine did. It is empty unless the run has a trace.
    pub(crate) fn timeline(&self) -> std::cell::RefMut<'_, Timeline> {
        self.inner.timeline.borrow_mut()
    }

    /// The receiver of the messages about problems.
    pub fn phone(&self) -> &edges::Phone {
        &self.inner.phone
    }

    /// Writes a line into the trace.
    pub fn trace_line(&self, text: &str) {
        self.inner.trace.note(text);
    }

    /// Writes a line into the trace with the time `at`. The driver needs this, because it cannot read a host's clock.
    pub(crate) fn trace_line_at(&self, at: Duration, text: &str) {
        self.inner.trace.note_at(at, text);
    }

    /// Adds `times` to the coverage counter with this name.
    pub fn count(&self, counter: &str, times: u64) {
        self.inner.coverage.borrow_mut().add(counter, times);
    }

    /// The coverage counters so far.
    pub fn coverage(&self) -> Coverage {
        self.inner.coverage.borrow().clone()
    }

    /// Requests and answers of all clients.
    pub(crate) fn history(&self) -> std::cell::RefMut<'_, History> {
        self.inner.history.borrow_mut()
    }

    /// The changes that the replicas have applied to their stores.
    pub(crate) fn applied_history(&self) -> std::cell::RefMut<'_, AppliedHistory> {
        self.inner.applied_history.borrow_mut()
    }

    /// Starts the plan's fault schedule.
    pub(crate) fn start_faults(&self) {
        self.set_storm_phase(StormPhase::Requested);
    }

    /// Progress of the fault schedule.
    pub(crate) fn storm_phase(&self) -> StormPhase {
        self.inner.storm_phase.get()
    }

    /// Sets the progress of the fault schedule.
    pub(crate) fn set_storm_phase(&self, storm_phase: StormPhase) {
        self.inner.storm_phase.set(storm_phase);
    }

    /// Simulated time at the last step.
    pub fn elapsed(&self) -> Duration {
        self.inner.elapsed.get()
    }

    /// Sets the simulated time. The driver calls this before each step.
    pub(crate) fn set_elapsed(&self, elapsed: Duration) {
        self.inner.elapsed.set(elapsed);
    }

    /// Records that a fault began or ended. The time after the last fault is called the quiet period.
    pub(crate) fn record_fault(&self, now: Duration, fault: &DriverAction) {
        self.inner.quiet_period.borrow_mut().on_fault(now, fault);
        if self.inner.trace.is_recording() {
            self.timeline().add_fault(now, fault);
        }
    }

    /// Records that the cluster has all its members.
    pub(crate) fn record_cluster_complete(&self) {
        let now = self.elapsed();
        self.inner
            .quiet_period
            .borrow_mut()
            .on_all_members_seen(now);
    }

    /// The active faults, and when the last one began or ended.
    pub(crate) fn quiet_period(&self) -> Ref<'_, QuietPeriod> {
        self.inner.quiet_period.borrow()
    }

    /// Updates the role, term and indexes that the trace prints in each line of a node, and the timeline.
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
                Some((soft_state, process.metrics.commit_and_applied_index()))
            });
            trace.set_columns(name, soft_state);
            let pods = self.machine(name).running_pods();
            let state = MachineState::of(process.is_some(), soft_state, pods);
            self.timeline().observe(self.elapsed(), name, state);
        }
    }

    /// Records what the scenario waits for. The text appears in the error if the run reaches its time limit.
    pub(crate) fn set_waiting_for(&self, text: &str) {
        text.clone_into(&mut self.inner.waiting_for.borrow_mut());
    }

    /// What the scenario waits for.
    pub(crate) fn waiting_for(&self) -> String {
        self.inner.waiting_for.borrow().clone()
    }

    /// Reports that a client saw a property violated; the run fails at the next step.
    pub fn report_violation(&self, text: String) {
        self.inner.first_violation.borrow_mut().get_or_insert(text);
    }

    /// The first violation that a client reported, if any.
    pub(crate) fn first_violation(&self) -> Option<String> {
        self.inner.first_violation.borrow().clone()
    }

    /// The writes that were acknowledged so far.
    pub(crate) fn acknowledged(&self) -> std::cell::RefMut<'_, Acknowledged> {
        self.inner.acknowledged.borrow_mut()
    }

    /// The acknowledged writes with their times; empty in runs without disks.
    pub(crate) fn stops(&self) -> std::cell::RefMut<'_, StopChecker> {
        self.inner.stops.borrow_mut()
    }

    /// Whether the background writers should continue.
    pub(crate) fn should_keep_writing(&self) -> bool {
        self.inner.is_writing.get()
    }

    /// Tells the background writers to stop.
    pub(crate) fn stop_writing(&self) {
        self.inner.is_writing.set(false);
    }

    /// Whether the background watchers should continue.
    pub(crate) fn should_keep_watching(&self) -> bool {
        self.inner.is_watching.get()
    }

    /// Tells the background watchers to stop.
    pub(crate) fn stop_watching(&self) {
        self.inner.is_watching.set(false);
    }

    /// Tells the checkers that containers on this machine may stop, until some time after the machine's last fault.
    pub fn allow_container_stops(&self, machine: &str) {
        let now = turmoil::sim_elapsed().unwrap_or_else(|| self.elapsed());
        self.inner
            .quiet_period
            .borrow_mut()
            .allow_stops(now, machine);
    }

    /// Tells the checkers that containers may stop on any machine from now on, because a client changes the workload.
    pub fn allow_container_stops_everywhere(&self) {
        self.inner.is_workload_changing.set(true);
    }

    /// Whether a container on this machine that started at `started_at` may stop now.
    pub(crate) fn may_stop(&self, machine: &str, started_at: Duration) -> bool {
        let (now, quiet_period) = (self.elapsed(), self.quiet_period());
        let is_allowed = quiet_period.may_stop_containers(now, machine)
            || quiet_period.may_be_surplus(now, started_at);
        self.inner.is_workload_changing.get() || is_allowed
    }

    /// Records that a process exited by itself, with its reason.
    pub(crate) fn record_self_exit(&self, machine: &str, reason: &str) {
        let mut self_exits = self.inner.self_exits.borrow_mut();
        self_exits.push((machine.to_owned(), reason.to_owned()));
    }

    /// Takes the processes that exited by themselves since the last call, as pairs of machine and reason.
    pub(crate) fn take_self_exits(&self) -> Vec<(String, String)> {
        self.inner.self_exits.take()
    }

    /// Takes the namespace and name of each unique pod (a pod that must never run twice at the same time) that was lost
    /// with its machine since the last call.
    pub(crate) fn take_lost_unique_pods(&self) -> Vec<(String, String)> {
        let machines = self.inner.machines.values();
        let taken = machines
            .map(|machine| machine.with(|contents| std::mem::take(&mut contents.lost_unique_pods)));
        taken.flatten().collect()
    }

    /// Takes the running containers that nodes have stopped since the last call, each with its machine's name.
    pub(crate) fn take_container_stops(&self) -> Vec<(String, ContainerStop)> {
        let mut stops = Vec::new();
        for (name, machine) in &self.inner.machines {
            let machine_stops = machine.with(|contents| std::mem::take(&mut contents.stops));
            stops.extend(machine_stops.into_iter().map(|stop| (name.clone(), stop)));
        }
        stops
    }
}
