//! [`Agent`] manages all pods of one node. It rejects messages from old leaders, passes inputs to each [`PodState`],
//! and stops pods that the leader no longer wants.
//!
//! Terms:
//! - The *full set* is a leader's message that lists all pods that should run on this node.
//! - An *epoch* is a generation of the cluster. A recovery from a lost majority begins a new epoch.
//! - An *inventory* is the runtime's list of its sandboxes and containers.
//! - A *unique* pod, such as a pod of a StatefulSet, must never run on two nodes at once. It may only run while the
//!   node holds a *lease*: a permission from the leader that expires.

mod admission;
mod claims;
mod definitions;
mod devices;
mod drivers;
mod fences;
mod halt;
mod kubelet_folder;
mod pressure;
mod rounds;
mod sleep;

pub use definitions::DefinitionRoom;
pub use kubelet_folder::{VolumeLinks, VolumePlace};

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Container, Pod};
use kagero_resource::cache::pods::{
    Requests, has_finished_without_containers, is_tied, is_unique, may_run_twice,
};

use super::bounds::CONTAINERS_PER_TICK_MAX;
use super::links::ServiceLinks;
use super::machine_resources::Resource;
use super::maps::Maps;
use super::operation::{
    Action, Desired, Input, LeaderTerm, LeaseGrant, Operation, Refusal, Report,
};
use super::pod::{Enforcement, PodState, RenderLimiter, Slot, StepContext};
use super::render::{self, NodeInfo};
use super::status;
use super::types::{Assignment, ContainerRecord, Inventory, PodRef, SandboxRecord, Uid};

/// A node's agent.
///
/// Invariants:
/// - The agent kills no unwanted pod before the newest leader has sent its full set.
/// - The agent starts no pod before an inventory has shown whether the pod already runs.
/// - After reporting a pod as gone, the agent remembers the pod until the leader stops wanting it. The pod therefore
///   never starts again in the same epoch.
/// - A lease is valid only after the granting leader has sent its full set, and only for pods that this leader wants.
#[derive(Debug)]
pub struct Agent {
    node: NodeInfo,
    /// The newest leader from which a message was accepted.
    leader_term: Option<LeaderTerm>,
    /// The leader whose full set was received last.
    full_set_leader: Option<LeaderTerm>,
    has_inventory: bool,
    /// How many operations have ended.
    ended_operation_count: u64,
    /// The number (ticket) that identifies the newest operation.
    last_ticket: u64,
    render_limiter: RenderLimiter,
    /// How many containers were checked since the last tick.
    containers_since_tick: u64,
    /// The next ended pod to check, if a round is unfinished (see `rounds.rs`).
    round_continues_at: Option<Uid>,
    /// The ConfigMaps, Secrets and volumes that the pods refer to.
    maps: Maps,
    pods: BTreeMap<Uid, PodState>,
    /// The newest lease for unique pods.
    lease: Option<LeaseGrant>,
    /// The leases that the previous Kagero process on this node held. They are kept here until the first inventory
    /// shows which pods still run.
    inherited_leases: Leases,
    /// The same for the pods that were tied.
    inherited_ties: BTreeSet<Uid>,
    /// The same for the deadlines of the runtime's fence.
    inherited_deadlines: Leases,
    enforcement: Enforcement,
    mounts: drivers::Mounts,
    /// Set once the node stops its pods.
    halt_deadline: Option<Duration>,
    /// For each resource: until when the node counts as under pressure.
    pressure_until: BTreeMap<Resource, Duration>,
    /// The size of the disk on which containers write; 0 until it was measured.
    disk_bytes: u64,
    sleepers: sleep::Sleepers,
}

/// The end of the lease of each unique pod that runs here. Times use the same clock as `now` in [`Agent::step`].
pub type Leases = BTreeMap<Uid, Duration>;

/// How many pods a node has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeCounts {
    /// Pods that the leader wants here and that have not ended.
    pub active: usize,
    /// The active pods that are running.
    pub running: usize,
    /// Pods found on this node that no leader has asked for (yet).
    pub unassigned: usize,
}

impl Agent {
    /// An agent without any state. Its first inputs must be an inventory and a leader's full set.
    pub fn new(node: NodeInfo) -> Self {
        Self {
            node,
            leader_term: None,
            full_set_leader: None,
            has_inventory: false,
            ended_operation_count: 0,
            last_ticket: 0,
            render_limiter: RenderLimiter::default(),
            containers_since_tick: 0,
            round_continues_at: None,
            maps: Maps::default(),
            pods: BTreeMap::new(),
            lease: None,
            inherited_leases: Leases::new(),
            inherited_ties: BTreeSet::new(),
            inherited_deadlines: Leases::new(),
            enforcement: Enforcement::Unsupported,
            mounts: drivers::Mounts::default(),
            halt_deadline: None,
            pressure_until: BTreeMap::new(),
            disk_bytes: 0,
            sleepers: sleep::Sleepers::default(),
        }
    }

    /// Takes over the leases of an earlier process of this node. The machine must not have rebooted since that process
    /// ran. Call this before the first inventory.
    pub fn inherit_leases(&mut self, inherited_leases: Leases) {
        self.inherited_leases = inherited_leases;
    }

    /// The leases that the next Kagero process on this node may take over, unless the machine reboots.
    pub fn leases(&self) -> Leases {
        let unique_pods = self
            .pods
            .iter()
            .filter(|(_, pod)| pod.pod.unique && pod.ran_nowhere_else);
        let leases = unique_pods.filter_map(|(uid, pod)| Some((uid.clone(), pod.leased_until?)));
        leases.collect()
    }

    /// Like [`Self::inherit_leases`], for the unique pods that need no lease.
    #[doc(hidden)]
    pub fn inherit_ties(&mut self, ties: BTreeSet<Uid>) {
        self.inherited_ties = ties;
    }

    /// Like [`Self::leases`], for the pods that need no lease although the runtime may list them as unique.
    #[doc(hidden)]
    pub fn ties(&self) -> BTreeSet<Uid> {
        let tied = self.pods.iter().filter(|(_, pod)| pod.is_exempt());
        tied.map(|(uid, _)| uid)
            .chain(&self.inherited_ties)
            .cloned()
            .collect()
    }

    /// Whether a pod's lease has ended while the pod may still run.
    pub fn has_expired_lease(&self, now: Duration) -> bool {
        let is_expired = |pod: &PodState| {
            !pod.gone && pod.ran_nowhere_else && pod.leased_until.is_some() && !pod.has_lease(now)
        };
        self.pods.values().any(is_expired)
    }

    /// The time from which a queued operation must not begin. After a unique pod's lease has ended, no process of the
    /// pod may start. The time uses the same clock as `now` in [`Self::step`].
    pub fn begin_deadline(&self, uid: &str, operation: &Operation) -> Duration {
        if !operation.starts_process() {
            return Duration::MAX;
        }
        let pod = self.pods.get(uid).filter(|_| self.halt_deadline.is_none());
        pod.map_or(Duration::ZERO, PodState::start_deadline)
    }

    /// How many operations have ended so far. Read this number before taking an inventory, and pass it in
    /// [`Input::Listed`].
    pub fn ended_operation_count(&self) -> u64 {
        self.ended_operation_count
    }

    /// The size of the disk on which containers write, in bytes; 0 until it was measured.
    pub fn disk_bytes(&self) -> u64 {
        self.disk_bytes
    }

    /// The node that this agent was created for.
    pub fn node(&self) -> &NodeInfo {
        &self.node
    }

    /// Sets the Services that appear in the environment variables of containers. Only later starts are affected.
    pub fn set_services(&mut self, services: ServiceLinks) {
        self.node.services = services;
        self.sleepers.is_unsaved |= self.has_sleepers();
    }

    /// Whether a message from this leader would be accepted. `full` says whether the message is a full set.
    pub fn check_leader(&self, leader_term: LeaderTerm, full: bool) -> Result<(), Refusal> {
        match self.leader_term {
            Some(seen) if leader_term < seen => Err(Refusal::Superseded { seen }),
            _ if !full && self.full_set_leader != Some(leader_term) => Err(Refusal::FullSetWanted),
            _ => Ok(()),
        }
    }

    /// The runtime's id of a container's newest instance. If `previous` is true, the id of the instance before it.
    pub fn container_id(&self, uid: &str, container: &str, previous: bool) -> Option<String> {
        let slot = self.pods.get(uid)?.slot(container)?;
        let is_not_created = slot.current.as_ref().is_none_or(|c| c.id.is_empty());
        let instance = match previous {
            false if is_not_created => slot.previous.as_ref(),
            false => slot.current.as_ref(),
            true => slot.previous.as_ref(),
        };
        instance.map(|i| i.id.clone()).filter(|id| !id.is_empty())
    }

    /// The runtime's id of a pod's sandbox.
    pub fn sandbox_id(&self, uid: &str) -> Option<String> {
        let sandbox = self.pods.get(uid)?.sandbox.as_ref();
        sandbox
            .filter(|sandbox| sandbox.running)
            .map(|sandbox| sandbox.id.clone())
    }

    /// A container's definition.
    pub fn definition(&self, uid: &str, container: &str) -> Option<&Container> {
        let assignment = self.pods.get(uid)?.desired.as_ref()?;
        let init = render::init_containers(assignment);
        let regular = init.chain(render::main_containers(assignment));
        let mut all = regular.chain(&assignment.ephemeral);
        all.find(|definition| definition.name == container)
    }

    /// Whether a wanted pod has ended, and the agent has dropped its definition. The agent needs that definition again
    /// only if it changes.
    pub fn is_compact(&self, uid: &str) -> bool {
        self.pods.get(uid).is_some_and(PodState::is_compact)
    }

    /// Counts the pods.
    pub fn counts(&self) -> NodeCounts {
        let mut counts = NodeCounts::default();
        for state in self.pods.values().filter(|state| !state.gone) {
            match &state.desired {
                None => counts.unassigned += 1,
                Some(_) if state.terminal_phase.is_some() => {}
                Some(_) => {
                    counts.active += 1;
                    counts.running += usize::from(state.all_slots().any(Slot::is_running));
                }
            }
        }
        counts
    }

    /// The wanted pods whose sandbox runs.
    pub fn running_pods(&self) -> impl Iterator<Item = &Assignment> {
        let has_sandbox = |state: &&PodState| state.sandbox.as_ref().is_some_and(|one| one.running);
        let pods = self.pods.values().filter(has_sandbox);
        pods.filter_map(|state| state.desired.as_ref())
    }

    /// How many containers run.
    pub fn running_container_count(&self) -> usize {
        let slots = self.pods.values().flat_map(PodState::all_slots);
        slots.filter(|slot| slot.is_running()).count()
    }

    /// Takes an input and returns what to do. A refused [`Input::Desired`] (see [`Self::check_leader`]) changes nothing.
    pub fn step(&mut self, input: Input, now: Duration, wall_time: Timestamp) -> Vec<Action> {
        let mut actions = Vec::new();
        let is_tick = input == Input::Tick;
        self.render_limiter.begin_step(is_tick);
        let affected_uids = match input {
            Input::Desired(desired) => {
                let is_full = desired.full;
                let uids = self.on_desired(desired, now, wall_time);
                self.sleepers.is_unsaved |= !self.sleepers.uids.is_disjoint(&uids);
                self.share_driver_volumes();
                (!is_full).then_some(uids)
            }
            Input::Listed {
                ended_operation_count,
                inventory,
            } => {
                if self.on_listed(ended_operation_count, inventory, now, wall_time) {
                    actions.push(Action::Relist);
                }
                self.share_driver_volumes();
                None
            }
            Input::Performed {
                ticket,
                uid,
                outcome,
            } => {
                self.ended_operation_count += 1;
                self.render_limiter.on_performed(ticket);
                let pod = self.pods.get_mut(&uid);
                if pod.is_none_or(|pod| {
                    pod.on_performed(ticket, self.ended_operation_count, outcome, now, wall_time)
                }) {
                    actions.push(Action::Relist);
                }
                Some([uid].into())
            }
            Input::Probed { probe, verdict } => {
                let pod = self.pods.get_mut(&probe.uid);
                if !pod.is_some_and(|pod| pod.on_probed(&probe, &verdict, now)) {
                    return actions;
                }
                Some([probe.uid].into())
            }
            Input::LeaseGrant(grant) => {
                self.on_lease_grant(grant);
                None
            }
            Input::Measured(measurement) => {
                self.on_measured(&measurement, now);
                None
            }
            Input::Tick => {
                self.adopt_saved_sleepers(now, wall_time);
                None
            }
        };
        self.advance_or_defer(affected_uids, is_tick, (now, wall_time), &mut actions);
        // An order can settle at once, as when a pod has no container to stop.
        while let uids = self.plan_sleep(now)
            && !uids.is_empty()
        {
            for uid in uids {
                self.advance(&uid, now, wall_time, &mut actions);
            }
        }
        actions
    }

    /// Calls [`Self::advance`] for `affected_uids`. If that is `None` or too much for one step, `rounds.rs` chooses. If
    /// [`CONTAINERS_PER_TICK_MAX`] containers were checked since the last tick, the work is deferred to the next ticks.
    fn advance_or_defer(
        &mut self,
        affected_uids: Option<BTreeSet<Uid>>,
        is_tick: bool,
        (now, wall_time): (Duration, Timestamp),
        actions: &mut Vec<Action>,
    ) {
        if !is_tick && self.containers_since_tick >= CONTAINERS_PER_TICK_MAX {
            return actions.push(Action::StepAgain);
        }
        let affected_uids = affected_uids.filter(|uids| {
            let pods = uids.iter().filter_map(|uid| self.pods.get(uid));
            pods.map(|pod| pod.container_count().max(1)).sum::<u64>() <= CONTAINERS_PER_TICK_MAX
        });
        let uids = affected_uids.map_or_else(|| self.take_pods_to_check(), Vec::from_iter);
        for uid in uids {
            self.containers_since_tick += self.pods.get(&uid).map_or(0, PodState::container_count);
            self.advance(&uid, now, wall_time, actions);
        }
        if is_tick {
            self.containers_since_tick = 0;
        }
        if self.render_limiter.has_deferred() || self.round_continues_at.is_some() {
            actions.push(Action::StepAgain);
        }
    }

    /// Returns the pods that the message names, and those that read an object that it changes.
    fn on_desired(
        &mut self,
        desired: Desired,
        now: Duration,
        wall_time: Timestamp,
    ) -> BTreeSet<Uid> {
        if self
            .check_leader(desired.leader_term, desired.full)
            .is_err()
        {
            return BTreeSet::new();
        }
        self.leader_term = Some(desired.leader_term);
        if desired.full {
            self.full_set_leader = Some(desired.leader_term);
            self.inherited_ties.clear();
            for state in self.pods.values_mut() {
                // The new leader has not received any status yet.
                state.forget_report();
            }
            let readable = desired.upsert.iter();
            let readable = readable.filter_map(|wanted| wanted.pod.metadata.uid.as_ref());
            let wanted: BTreeSet<&Uid> = readable.chain(&desired.unreadable).collect();
            let unwanted = self.pods.keys().filter(|uid| !wanted.contains(uid));
            let unwanted: Vec<Uid> = unwanted.cloned().collect();
            for uid in &unwanted {
                self.mark_unwanted(uid);
            }
        }
        for uid in &desired.remove {
            self.mark_unwanted(uid);
        }
        let changed = self.maps.update(desired.full, desired.maps);
        let mut affected_uids = BTreeSet::from_iter(desired.remove);
        for (uid, state) in &mut self.pods {
            if state.on_maps_changed(&changed, &self.maps) {
                affected_uids.insert(uid.clone());
            }
        }
        let mut new_uids = Vec::new();
        let mut free_container_count = self.containers_max().saturating_sub(self.container_count());
        for mut wanted in desired.upsert {
            let Some(pod) = pod_ref(&wanted.pod) else {
                continue;
            };
            let existing = self.pods.get(&pod.uid);
            if has_finished_without_containers(&wanted.pod)
                && existing.is_none_or(PodState::is_empty_on_node)
            {
                // The pod has ended without ever running here. Forget it at once, because this node may have rejected
                // thousands of such pods.
                self.pods.remove(&pod.uid);
                continue;
            }
            affected_uids.insert(pod.uid.clone());
            let state = self.pods.entry(pod.uid.clone());
            let unique = pod.unique;
            let state = state.or_insert_with(|| PodState::new(pod, wall_time));
            // Only new pods can be rejected for lack of room. A pod that an earlier agent has started is not new. Such
            // a pod always arrives in a full set; in any other message, a start time was written by a client.
            if state.desired.is_none() && !(desired.full && has_started(&wanted.pod)) {
                new_uids.push(state.pod.uid.clone());
            }
            state.set_uniqueness(unique, is_tied(&wanted.pod), now);
            state.on_assigned(wanted.never_ran, now);
            if let Some(lease) = self
                .lease
                .filter(|lease| lease.leader_term == desired.leader_term)
            {
                state.extend_lease(lease.until);
            }
            state.admit_ephemeral(&mut wanted, &mut free_container_count);
            state.set_desired(wanted, &self.maps);
            if state.sleep.is_some() {
                self.sleepers.uids.insert(state.pod.uid.clone());
            }
            if self.has_inventory {
                state.restore_from_status(now, wall_time);
            }
        }
        self.reject_excess_pods(&new_uids);
        self.reject_pods_with_taken_ports(&new_uids);
        affected_uids
    }

    fn on_lease_grant(&mut self, grant: LeaseGrant) {
        if self.full_set_leader != Some(grant.leader_term)
            || self.leader_term != self.full_set_leader
        {
            return;
        }
        let previous_lease = self
            .lease
            .filter(|lease| lease.leader_term == grant.leader_term);
        let until = previous_lease.map_or(grant.until, |lease| lease.until.max(grant.until));
        self.lease = Some(LeaseGrant { until, ..grant });
        self.renew_fences(until);
        for state in self.pods.values_mut() {
            if state.pod.unique && state.desired.is_some() {
                state.extend_lease(until);
            }
        }
    }

    fn mark_unwanted(&mut self, uid: &str) {
        if let Some(state) = self.pods.get_mut(uid) {
            state.desired = None;
            state.is_tied = false;
            state.forget_report();
        }
    }

    /// Passes an inventory to each pod. Returns true if any pod ignored it as outdated, so that a new one is needed.
    fn on_listed(
        &mut self,
        ended_operation_count: u64,
        inventory: Inventory,
        now: Duration,
        wall_time: Timestamp,
    ) -> bool {
        self.has_inventory = true;
        let mut found_by_uid: BTreeMap<Uid, (PodRef, Vec<SandboxRecord>, Vec<ContainerRecord>)> =
            BTreeMap::new();
        for sandbox in inventory.sandboxes {
            let pod = sandbox.pod.clone();
            let entry = found_by_uid.entry(pod.uid.clone());
            let (_, sandboxes, _) = entry.or_insert((pod, Vec::new(), Vec::new()));
            sandboxes.push(sandbox);
        }
        for container in inventory.containers {
            let pod = container.pod.clone();
            let entry = found_by_uid.entry(pod.uid.clone());
            let (_, _, containers) = entry.or_insert((pod, Vec::new(), Vec::new()));
            containers.push(container);
        }
        for (uid, (pod, _, _)) in &found_by_uid {
            let state = self.pods.entry(uid.clone());
            state.or_insert_with(|| PodState::new(pod.clone(), wall_time));
        }
        for (uid, until) in std::mem::take(&mut self.inherited_leases) {
            let is_present = found_by_uid.contains_key(&uid);
            if is_present && let Some(state) = self.pods.get_mut(&uid) {
                // The pod has a lease, so it is unique. Its containers' labels may say that it is not, if a StatefulSet
                // adopted the pod after the containers were created.
                state.pod.unique = true;
                if now < until {
                    state.extend_lease(until);
                    state.ran_nowhere_else = true;
                }
            }
        }
        for uid in std::mem::take(&mut self.inherited_ties) {
            self.pods
                .entry(uid)
                .and_modify(|state| state.is_tied = true);
        }
        self.adopt_deadlines();
        let mut is_stale = false;
        for (uid, state) in &mut self.pods {
            let (_, sandboxes, containers) = found_by_uid
                .remove(uid)
                .unwrap_or_else(|| (state.pod.clone(), Vec::new(), Vec::new()));
            is_stale |=
                !state.on_inventory(ended_operation_count, sandboxes, containers, now, wall_time);
        }
        is_stale
    }

    /// The resources allocated to all pods except `uid`. Returns `None` if pod `uid` requests no more than it already
    /// has, because the sum is not needed then.
    fn allocated_to_others(&self, uid: &str) -> Option<Requests> {
        self.pods.get(uid)?.pending_increase()?;
        let mut sum = Requests::default();
        for (other, pod) in &self.pods {
            if other != uid && pod.is_active() {
                let allocated = pod.allocated();
                sum.cpu_millis = sum.cpu_millis.saturating_add(allocated.cpu_millis);
                sum.memory_bytes = sum.memory_bytes.saturating_add(allocated.memory_bytes);
            }
        }
        Some(sum)
    }

    /// Plans a pod's next operations and reports its status. Forgets the pod once it is gone and unwanted.
    fn advance(
        &mut self,
        uid: &str,
        now: Duration,
        wall_time: Timestamp,
        actions: &mut Vec<Action>,
    ) {
        let may_kill = self.full_set_leader.is_some() && self.full_set_leader == self.leader_term;
        let lease = self
            .lease
            .filter(|lease| Some(lease.leader_term) == self.leader_term);
        let others_requests = self.allocated_to_others(uid);
        let stopping_writer = self.stopping_writer(uid);
        let halt_deadline = self.halt_deadline_of(uid, now);
        let Some(state) = self.pods.get_mut(uid) else {
            return;
        };
        if let Some(others_requests) = others_requests {
            state.try_allocate(others_requests, &self.node);
        }
        let mut step = StepContext {
            now,
            wall_time,
            node: &self.node,
            last_ticket: &mut self.last_ticket,
            actions,
            may_start_unique: lease.is_some_and(|lease| lease.start),
            render_limiter: &mut self.render_limiter,
            stopping_writer,
        };
        state.halt_deadline = halt_deadline;
        state.update_fence(&self.enforcement);
        state.plan(may_kill, &mut step);
        state.emit_events(actions);
        report_status(state, &self.node, wall_time, actions);
        state.compact_if_ended();
        if state.is_forgettable() {
            self.pods.remove(uid);
        }
    }
}

#[cfg(test)]
impl Agent {
    /// Changes a pod's start time without any input. The next status that is built shows the new time.
    pub(super) fn set_start_time(&mut self, uid: &str, time: Timestamp) {
        if let Some(state) = self.pods.get_mut(uid) {
            state.started_at = time;
        }
    }
}

/// Reports a pod's status if it has changed since the last report.
fn report_status(
    state: &mut PodState,
    node: &NodeInfo,
    wall_time: Timestamp,
    actions: &mut Vec<Action>,
) {
    let Some(assignment) = &state.desired else {
        return;
    };
    if !state.should_build_status() {
        return;
    }
    let status = status::status(state, assignment, node, wall_time);
    let report = Report {
        pod: state.pod.clone(),
        resources: status::resources(state, &status),
        status,
        gone: state.gone && state.is_deleted(),
    };
    if state.record_report(&report) {
        actions.push(Action::Report(Box::new(report)));
    }
}

/// Whether a node has ever reported a status for this pod.
fn has_started(pod: &Pod) -> bool {
    let status = pod.status.as_ref();
    status.is_some_and(|status| status.start_time.is_some())
}

/// Identifies a pod; `None` if the pod has no UID. A leader never sends a pod without a UID.
fn pod_ref(pod: &Pod) -> Option<PodRef> {
    let meta = &pod.metadata;
    Some(PodRef {
        namespace: meta.namespace.clone().unwrap_or_default(),
        name: meta.name.clone().unwrap_or_default(),
        uid: meta.uid.clone()?,
        unique: is_unique(pod) && !may_run_twice(pod),
    })
}
