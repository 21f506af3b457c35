//! The checkers. Each file checks one property that every run must have. A checker only reads the state of the
//! simulated world or the recorded history.
//!
//! The driver (`run/driver.rs`) calls [`Checks::observe`] after every step, so that a run stops at the step that
//! violates a property. At the end of the run, `run/settle.rs` calls the checks that need the whole history.

pub mod acknowledged;
pub mod addresses;
pub mod bounded;
pub mod budgets;
pub mod clusters;
pub mod compacted;
pub mod containers;
pub mod exits;
#[cfg(test)]
mod fixtures;
pub mod forged;
pub mod forks;
pub mod holders;
pub mod initial_states;
pub mod leaders;
pub mod linearizable;
pub mod liveness;
pub mod losses;
pub mod membership;
pub mod order_search;
pub mod orphans;
pub mod policies;
pub mod problems;
pub mod replicas;
pub mod revisions;
pub mod routes;
pub mod services;
pub mod stops;
pub mod unique;
pub mod volume_data;
pub mod volume_writers;
pub mod watches;

use std::time::Duration;

use kagero_replica::raft::cluster_view::ClusterView;

use self::bounded::Bounds;
use crate::history::History;
use crate::history::applied::AppliedHistory;
use crate::history::epochs::{AppliedProgress, EpochStart};
use crate::world::machine::Stop;
use crate::world::{Process, World};

/// Replicas are compared only once in this many steps and at the end, because a comparison reads the whole store. The
/// changes that replicas apply are compared continuously (`history/applied.rs`).
const STEPS_PER_COMPARISON: u64 = 500;
/// The nodes' memory is checked once in this many steps.
const STEPS_PER_MEMORY_CHECK: u64 = 100;

/// The state of all checkers during a run.
#[derive(Default)]
pub struct Checks {
    steps: u64,
    /// The newest epoch that has had a leader, and since when.
    newest_epoch: (u64, Duration),
    clusters: clusters::ClusterIdChecker,
    leaders: leaders::LeaderChecker,
    revisions: revisions::RevisionChecker,
    membership: membership::MembershipChecker,
    exits: exits::ExitChecker,
    unique: unique::UniquePodChecker,
    routes: routes::RouteChecker,
    services: services::ServiceChecker,
    addresses: addresses::AddressChecker,
    forks: forks::ForkChecker,
}

/// A property was violated.
#[derive(Debug, thiserror::Error)]
pub enum Violation {
    /// See [`replicas`].
    #[error(transparent)]
    Replicas(#[from] replicas::Diverged),
    /// See [`routes`].
    #[error(transparent)]
    Routes(#[from] routes::StillAvoided),
    /// See [`clusters`].
    #[error(transparent)]
    Clusters(#[from] clusters::SecondCluster),
    /// See [`exits`].
    #[error(transparent)]
    Exits(#[from] exits::UnjustifiedExit),
    /// See [`leaders`].
    #[error(transparent)]
    Leaders(#[from] leaders::TwoLeaders),
    /// See [`revisions`].
    #[error(transparent)]
    Revisions(#[from] revisions::Decreased),
    /// See [`containers`].
    #[error(transparent)]
    Containers(#[from] containers::UnjustifiedStop),
    /// See [`unique`].
    #[error(transparent)]
    Unique(#[from] unique::RunsTwice),
    /// See [`addresses`].
    #[error(transparent)]
    Addresses(#[from] addresses::SharedAddress),
    /// See [`holders`].
    #[error(transparent)]
    Holders(#[from] holders::NotOneHolder),
    /// See [`services`].
    #[error(transparent)]
    Services(#[from] services::OutdatedRule),
    /// See [`policies`].
    #[error(transparent)]
    Policies(#[from] policies::NotIsolated),
    /// See [`bounded`].
    #[error(transparent)]
    Bounded(#[from] bounded::BoundExceeded),
    /// See [`membership`].
    #[error(transparent)]
    Membership(#[from] membership::UnsafeChange),
    /// See [`forks`].
    #[error(transparent)]
    Forks(#[from] forks::Forked),
    /// See [`volume_data`].
    #[error(transparent)]
    VolumeData(#[from] Box<volume_data::OldData>),
    /// See [`volume_writers`].
    #[error(transparent)]
    VolumeWriters(#[from] volume_writers::TwoWriters),
}

/// Compares the responses that the clients received (`history`) with the changes that the replicas applied. Calls
/// `count` with the name of a counter and an amount, to report how much was checked.
pub(crate) fn judge_history(
    history: &History,
    applied_history: &AppliedHistory,
    count: impl Fn(&str, u64),
) -> Result<(), Box<dyn std::error::Error>> {
    linearizable::check(&history.operations, applied_history)?;
    let searches = if applied_history.initial_states().is_empty() {
        order_search::check(&history.operations, applied_history)?
    } else {
        // The cluster has begun a new epoch: it recovered from a disaster, and may have lost writes. `order_search`
        // assumes that no write is ever lost, so that check is skipped.
        count("judged: over a change of epochs", 1);
        order_search::SearchCounts::default()
    };
    let event_count = watches::check(&history.watches, applied_history)?;
    count("judged: requests", history.operations.len() as u64);
    count("judged: watch lines", event_count as u64);
    // The "second opinion" is `order_search`, which checks linearizability with a different method.
    count(
        "judged: objects with a second opinion",
        searches.orders_found,
    );
    count(
        "judged: objects without a second opinion",
        searches.timed_out,
    );
    Ok(())
}

impl Checks {
    /// Checks the world between two steps.
    pub fn observe(&mut self, world: &World) -> Result<(), Violation> {
        let mut result: Result<(), Violation> = Ok(());
        self.steps += 1;
        let should_check_memory = self.steps.is_multiple_of(STEPS_PER_MEMORY_CHECK);
        world.for_each_cluster_view(|node, view, process| {
            if result.is_ok() {
                result = self.check_node(world, node, view, process, should_check_memory);
            }
        });
        result?;
        // The running processes are recorded as often as the memory is checked.
        self.check_exits(world, should_check_memory)?;
        for counter in self.unique.observe(world)? {
            world.count(counter, 1);
        }
        self.unique.on_loss(world.take_lost_unique_pods());
        volume_writers::check(&world.volume_writers())?;
        for event in world.take_volume_events() {
            let backups = |claim: &str| world.bucket().whole_backups(claim);
            if world.volume_data().observe(event, backups)? {
                world.count("volumes: data found on another machine", 1);
            }
        }
        self.routes.observe(world)?;
        let correct_endpoints = self.services.observe(world)?;
        if correct_endpoints > 0 {
            world.count("services: endpoints found right", correct_endpoints);
        }
        let compared_pods = self.addresses.observe(world)?;
        if compared_pods > 0 {
            world.count("addresses: pods of two machines compared", compared_pods);
        }
        holders::check(world)?;
        let denied_pairs = policies::check(world)?;
        if denied_pairs > 0 {
            world.count("policies: pairs of pods kept apart", denied_pairs);
        }
        let container_stops = world.take_container_stops();
        let should_compare_replicas = self.steps.is_multiple_of(STEPS_PER_COMPARISON);
        if container_stops.is_empty() && !should_compare_replicas {
            return Ok(());
        }
        let views = world.cluster_views();
        for (machine, stop) in container_stops {
            // A machine that shuts down stops the pods that stay on it.
            if world
                .machine(&machine)
                .with(|contents| contents.stop_request == Some(Stop::Machine))
            {
                continue;
            }
            // A unique pod must never run on two machines. So a node stops such a pod, even if it is healthy, when the
            // node's lease from the leader ends. Only these stops are counted here. If the leader no longer wants the
            // pod, the stop has another cause.
            if stop.pod.unique {
                let has_leader = views.values().any(|view| view.soft_state.is_leading);
                if !has_leader || containers::is_wanted_by_leader(&stop, &views) {
                    self.unique.on_stop(&stop.pod);
                    world.count("unique: stopped for want of a lease", 1);
                }
                continue;
            }
            // Any pod stops when the lease of its volume ends.
            if world.machine(&machine).with(|contents| {
                let deadline = contents.deadlines.get(&stop.pod.uid);
                deadline.is_some_and(|end| *end <= world.elapsed() + world.plan().step)
            }) {
                continue;
            }
            // An epoch that has lost writes may not know a pod, or count others that were deleted.
            let may_be_forgotten = !world.plan().spares_majority
                && stop.started_at < self.newest_epoch.1
                && world
                    .applied_history()
                    .epoch_starts()
                    .values()
                    .any(EpochStart::admits_loss);
            let has_reason_to_stop = may_be_forgotten || world.may_stop(&machine, stop.started_at);
            containers::check(&machine, &stop, has_reason_to_stop, &views)?;
        }
        if should_compare_replicas {
            replicas::check(&views)?;
        }
        Ok(())
    }

    /// Checks one node's published state.
    fn check_node(
        &mut self,
        world: &World,
        node: &str,
        cluster_view: &ClusterView,
        process: &Process,
        should_check_memory: bool,
    ) -> Result<(), Violation> {
        self.clusters.observe(node, cluster_view)?;
        self.leaders.observe(cluster_view)?;
        if world.plan().has_disks {
            self.forks.observe(node, cluster_view)?;
            if cluster_view.soft_state.is_leading {
                let (running, now) = (
                    world.incarnations().into_values().collect(),
                    world.elapsed(),
                );
                (world.stops()).observe(world.plan(), cluster_view, &running, now);
            }
        }
        let soft_state = &cluster_view.soft_state;
        if soft_state.is_leading && soft_state.cluster.epoch > self.newest_epoch.0 {
            self.newest_epoch = (soft_state.cluster.epoch, world.elapsed());
        }
        self.exits.observe(cluster_view);
        self.revisions.observe(node, cluster_view)?;
        let (epoch, term, applied, revision) = process.metrics.progress();
        let mut applied_history = world.applied_history();
        applied_history.record_progress(AppliedProgress {
            epoch,
            term,
            applied,
            revision,
        });
        applied_history
            .record_process_revision(cluster_view.soft_state.id, cluster_view.view.revision());
        drop(applied_history);
        for counter in self.membership.observe(&cluster_view.soft_state)? {
            world.count(counter, 1);
        }
        if should_check_memory {
            let held_bytes = process.metrics.history_and_log_bytes();
            bounded::check(node, held_bytes, &Bounds::of(world.plan(), cluster_view))?;
        }
        Ok(())
    }

    /// Checks processes that exited by themselves. Also tells the exit checker which processes exist, if a process has
    /// exited or `should_record_processes` is true.
    fn check_exits(
        &mut self,
        world: &World,
        should_record_processes: bool,
    ) -> Result<(), Violation> {
        let exits = world.take_self_exits();
        if exits.is_empty() && !should_record_processes {
            return Ok(());
        }
        let raft_id_by_machine = world.incarnations();
        for id in raft_id_by_machine.values() {
            self.exits.observe_process(*id);
        }
        for (machine, message) in exits {
            self.exits.observe_leaders(world.cluster_views().values());
            let id = raft_id_by_machine.get(&machine);
            let id =
                id.expect("an exited process stays listed until the driver starts its successor");
            let reason = self.exits.check(&machine, *id, &message)?;
            world.count(reason.name(), 1);
        }
        Ok(())
    }
}
