//! Unique pods: pods that must never run on two nodes at once, such as the pods of a StatefulSet.
//!
//! A unique pod runs only while this node holds a *lease*, a permission from the leader that expires. The pod is killed
//! when the lease ends. The pod starts only if no other node can still be running it.
//!
//! `wire/protocol/lease.rs` decides how long a lease lasts and how it is renewed. In this file, a lease is only an
//! end time on the agent's clock. A pod that is not unique needs no lease.
//!
//! Neither does a *tied* pod (`kubernetes/control/node_lifecycle/ties.rs`). Its lease is still renewed, and counts again if a leader
//! does not know of the tie, or if the node goes back to an earlier release. A pod that *may run twice* is not unique here.
//!
//! A pod can begin to need a lease while it runs: a StatefulSet adopts it, it loses its tie, or it may no longer run
//! twice. The message that says so is its first lease, and the leader counts it as one (`dispatcher/leases.rs`).

use std::time::Duration;

use super::super::operation::Operation;
use super::super::render;
use super::super::types::Assignment;
use super::slot::{Slot, Waiting};
use super::{InFlight, PodState, StepContext};

/// Delay before a kill is repeated. The delay gives the first kill time to work, and limits the load on a runtime that
/// has problems.
const KILL_RETRY_DELAY: Duration = Duration::from_millis(500);

/// How long a running pod that begins to need a lease may wait for the leader's grant, which normally follows at once.
/// A leader of c41cf81e does not count this lease, but replaces no pod in the 13 s after its node's last message.
const FIRST_LEASE: Duration = Duration::from_secs(5);

/// The reason in a container's status while its pod waits for a lease.
const WAITING_FOR_LEASE: &str = "WaitingForLease";

impl PodState {
    pub(super) fn needs_lease(&self) -> bool {
        self.pod.unique && !self.is_tied
    }

    /// Whether the pod needs no lease, although the next process may find it listed as unique. A sandbox keeps the
    /// labels that it was created with.
    pub(crate) fn is_exempt(&self) -> bool {
        let was_unique = self.sandbox.as_ref().is_some_and(|it| it.pod.unique);
        self.is_tied || was_unique && !self.pod.unique
    }

    /// Follows the leader's definition of the pod.
    pub(crate) fn set_uniqueness(&mut self, unique: bool, is_tied: bool, now: Duration) {
        let is_running = self.sandbox.as_ref().is_some_and(|it| it.running);
        let runs_without_lease = is_running && !self.needs_lease();
        (self.pod.unique, self.is_tied) = (unique, is_tied);
        if runs_without_lease && self.needs_lease() {
            self.extend_lease(now + FIRST_LEASE);
        }
    }

    /// Whether the pod may run now.
    pub(crate) fn has_lease(&self, now: Duration) -> bool {
        !self.needs_lease() || self.leased_until.is_some_and(|until| now < until)
    }

    /// Extends the lease to `until`, if that is later.
    pub(crate) fn extend_lease(&mut self, until: Duration) {
        self.leased_until = self.leased_until.max(Some(until));
    }

    /// Called when the leader assigns the pod to this node. Updates `ran_nowhere_else`, which records that no other
    /// node can have run the pod. An expired lease clears it, because another node may have run the pod in the
    /// meantime. `never_ran` sets it: the leader knows that no other node has ever run the pod.
    pub(crate) fn on_assigned(&mut self, never_ran: bool, now: Duration) {
        let has_lease = self.has_lease(now);
        if !has_lease {
            self.leased_until = None;
        }
        self.ran_nowhere_else = never_ran || has_lease && self.ran_nowhere_else;
    }

    /// Whether no other node can be running the pod. Only then may this node start the pod or report it as gone.
    pub(super) fn has_exclusive_lease(&self, step: &StepContext<'_>) -> bool {
        !self.needs_lease()
            || self.has_lease(step.now) && (self.ran_nowhere_else || step.may_start_unique)
    }

    /// The time from which a queued operation must not start a process of the pod. The lease must have lasted without a
    /// gap since the operation was planned.
    pub(crate) fn start_deadline(&self) -> Duration {
        if !self.needs_lease() {
            return self.fence_start_deadline();
        }
        let leased_until = self.leased_until.filter(|_| self.ran_nowhere_else);
        leased_until
            .unwrap_or_default()
            .min(self.fence_start_deadline())
    }

    /// Kills the pod's containers, because the lease has ended. Also removes the sandbox, so that any container start
    /// that is in progress fails.
    pub(super) fn kill_without_lease(&mut self, step: &mut StepContext<'_>) {
        if self.leased_until.is_some() {
            self.ran_nowhere_else = false;
        }
        if self.next_kill_at > step.now {
            return;
        }
        let grace = Duration::ZERO;
        let ids: Vec<String> = self.running_containers().map(|(_, id)| id).collect();
        for id in ids {
            let is_kill_in_flight = |entry: &InFlight| matches!(entry, InFlight::Stop(_, kill_at) if *kill_at <= step.now);
            if self.in_flight.with_target(&id).any(is_kill_in_flight) {
                continue;
            }
            self.next_kill_at = step.now + KILL_RETRY_DELAY;
            let operation = Operation::StopContainer {
                id: id.clone(),
                grace,
                hook: None,
            };
            self.perform(InFlight::Stop(id, step.now), operation, step);
        }
        let sandboxes = self.sandbox.iter().map(|sandbox| sandbox.id.clone());
        let sandboxes: Vec<String> = sandboxes.chain(self.stale_sandboxes.clone()).collect();
        for id in sandboxes {
            if !self
                .in_flight
                .contains(&InFlight::RemoveSandbox(id.clone()))
            {
                self.next_kill_at = step.now + KILL_RETRY_DELAY;
                self.remove_sandbox(id, step);
            }
        }
    }

    /// Clears the containers' waiting reason, because the pod has its lease.
    pub(super) fn clear_lease_wait(&mut self) {
        for slot in self.slots.values_mut() {
            slot.waiting
                .take_if(|waiting| waiting.reason == WAITING_FOR_LEASE);
        }
    }

    /// Sets [`WAITING_FOR_LEASE`] as the waiting reason of each container that is not running.
    pub(super) fn wait_for_lease(&mut self, assignment: &Assignment, why: &str) {
        for container in render::main_containers(assignment) {
            let slot = self.slots.entry(container.name.clone()).or_default();
            if !Slot::is_running(slot) {
                slot.waiting = Some(Waiting {
                    reason: WAITING_FOR_LEASE,
                    message: format!(
                        "{why}: it starts when the leader has made sure that no other node runs it"
                    ),
                });
            }
        }
    }
}
