//! In-place resize (the subresource `resize`): applies a pod's new CPU and memory to its running containers.

use std::time::Duration;

use k8s_openapi::api::core::v1::Container;

use super::super::operation::Operation;
use super::super::render::{self, NodeInfo};
use super::super::types::{Assignment, Limits};
use super::{InFlight, Instance, PodMachine, StepContext};
use crate::resource::cache::pods::{Requests, requests, shared};

/// Why a resize is deferred or infeasible.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Postponed {
    /// `Deferred` or `Infeasible`.
    pub(crate) reason: &'static str,
    pub(crate) message: String,
}

impl PodMachine {
    /// The pod's requests, if they exceed its allocation.
    pub(crate) fn wants_more(&self) -> Option<Requests> {
        let given = self.given?;
        let wanted = self.asked?;
        let more = wanted.cpu_millis > given.cpu_millis || wanted.memory_bytes > given.memory_bytes;
        more.then_some(wanted)
    }

    /// The resources that the node has allocated to the pod.
    pub(crate) fn given(&self) -> Requests {
        self.given.unwrap_or_default()
    }

    /// Allocates the pod's requests if they fit on the node next to `beside`, the allocation of all other pods.
    pub(crate) fn ask_for_more(&mut self, beside: Requests, node: &NodeInfo) {
        if let Some(wanted) = self.wants_more() {
            self.set_allocation(refusal(wanted, beside, node));
        }
    }

    fn set_allocation(&mut self, refusal: Option<Postponed>) {
        if refusal.is_none() {
            self.given = self.asked;
        }
        self.postponed = refusal;
    }

    /// Sums up the requests of a new definition. The first definition needs no check, because the scheduler has checked
    /// that it fits. A pod whose resize was pending when this agent started is checked again.
    pub(super) fn ask(&mut self, assignment: &Assignment) {
        self.asked = requests(&assignment.pod).ok();
        let spec = assignment.pod.spec.as_ref();
        self.shared = spec.and_then(shared).cloned();
        let status = assignment.pod.status.as_ref();
        let mut conditions = status
            .into_iter()
            .flat_map(|s| s.conditions.iter().flatten());
        let waits = conditions.any(|condition| condition.type_ == PENDING);
        if self.given.is_none() {
            self.given = if waits {
                Some(Requests::default())
            } else {
                self.asked
            };
        }
        if self.wants_more().is_none() {
            self.set_allocation(None);
        }
    }

    /// Changes a running container's limits if they differ from its definition.
    pub(super) fn resize(&mut self, container: &Container, step: &mut StepContext<'_>) {
        let slot = self.slots.get(&container.name);
        let current = slot.and_then(|slot| slot.current.as_ref());
        let (Some(slot), Some(current)) = (slot, current) else {
            return;
        };
        let Some(limits) = self.outdated(current, container) else {
            return;
        };
        let changes =
            |flight: &InFlight| matches!(flight, InFlight::Resize(_, id, _) if *id == current.id);
        if !slot.resizing.is_over(step.now) || self.flights.values().any(changes) {
            return;
        }
        let id = current.id.clone();
        let flight = InFlight::Resize(container.name.clone(), id.clone(), limits);
        self.perform(flight, Operation::ResizeContainer { id, limits }, step);
    }

    /// The new limits for a running container; `None` if its limits are up to date, or if the resize does not fit on
    /// the node.
    pub(crate) fn outdated(&self, current: &Instance, container: &Container) -> Option<Limits> {
        if self.postponed.is_some() || !current.is_running() {
            return None;
        }
        let wanted = render::limits(container.resources.as_ref(), self.shared.as_ref()).ok()?;
        // After a restart of the agent, the runtime may not report a container's limits. Limits cannot be removed, so a
        // container that should have none never had any.
        let has = current.limits.or_else(|| {
            render::limits(None, None)
                .ok()
                .filter(|none| *none == wanted)
        });
        (has != Some(wanted)).then_some(wanted)
    }

    pub(super) fn on_resized(&mut self, name: &str, id: &str, limits: Limits) {
        let Some(slot) = self.slots.get_mut(name) else {
            return;
        };
        slot.resizing.reset();
        slot.resize_error = None;
        if let Some(current) = slot.current.as_mut().filter(|current| current.id == id) {
            current.limits = Some(limits);
        }
    }

    pub(super) fn on_resize_failed(&mut self, name: &str, message: String, now: Duration) {
        if let Some(slot) = self.slots.get_mut(name) {
            slot.resizing.fail(now);
            slot.resize_error = Some(message);
        }
    }
}

/// Why the requests do not fit on the node next to the other pods; `None` if they fit. The messages are the kubelet's.
fn refusal(wanted: Requests, used: Requests, node: &NodeInfo) -> Option<Postponed> {
    let amounts = [
        ("cpu", wanted.cpu_millis, used.cpu_millis, node.cpu_millis),
        (
            "memory",
            wanted.memory_bytes,
            used.memory_bytes,
            node.memory_bytes,
        ),
    ];
    let never = amounts.iter().find(|(_, wanted, _, all)| wanted > all);
    if let Some((name, wanted, _, all)) = never {
        return Some(Postponed {
            reason: "Infeasible",
            message: format!(
                "Node didn't have enough capacity: {name}, requested: {wanted}, capacity: {all}"
            ),
        });
    }
    let now = amounts
        .iter()
        .find(|(_, wanted, used, all)| wanted.saturating_add(*used) > *all);
    now.map(|(name, wanted, used, all)| Postponed {
        reason: "Deferred",
        message: format!(
            "Node didn't have enough resource: {name}, requested: {wanted}, used: {used}, capacity: {all}"
        ),
    })
}

/// The condition of a pod whose new requests do not fit on its node.
pub(crate) const PENDING: &str = "PodResizePending";
/// The condition of a pod whose new resources are not yet applied to its containers.
pub(crate) const IN_PROGRESS: &str = "PodResizeInProgress";
