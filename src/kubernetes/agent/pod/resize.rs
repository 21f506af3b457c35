//! In-place resize (the subresource `resize`): applies a pod's new CPU and memory to its running containers.

use std::time::Duration;

use k8s_openapi::api::core::v1::Container;
use kagero_resource::cache::pods::{Requests, pod_level_resources, requests};

use super::super::operation::Operation;
use super::super::render::{self, NodeInfo};
use super::super::types::{Assignment, Limits};
use super::{InFlight, Instance, PodState, StepContext};

/// Why a resize cannot be applied: it does not fit on the node now (deferred), or it can never fit (infeasible).
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ResizeObstacle {
    /// `Deferred` or `Infeasible`.
    pub(crate) reason: &'static str,
    pub(crate) message: String,
}

impl PodState {
    /// The pod's requests, if they exceed its allocation.
    pub(crate) fn pending_increase(&self) -> Option<Requests> {
        let allocated = self.allocated?;
        let wanted = self.requested?;
        let is_increase = wanted.cpu_millis > allocated.cpu_millis
            || wanted.memory_bytes > allocated.memory_bytes;
        is_increase.then_some(wanted)
    }

    /// The resources that the node has allocated to the pod.
    pub(crate) fn allocated(&self) -> Requests {
        self.allocated.unwrap_or_default()
    }

    /// Allocates the pod's requests if they fit on the node. `allocated_to_others` is the total of all other pods.
    pub(crate) fn try_allocate(&mut self, allocated_to_others: Requests, node: &NodeInfo) {
        if let Some(wanted) = self.pending_increase() {
            self.allocate_or_postpone(find_resize_obstacle(wanted, allocated_to_others, node));
        }
    }

    /// Allocates the pod's requests if `obstacle` is `None`. Otherwise records why the resize must wait.
    fn allocate_or_postpone(&mut self, obstacle: Option<ResizeObstacle>) {
        if obstacle.is_none() {
            self.allocated = self.requested;
        }
        self.postponed_resize = obstacle;
    }

    /// Recomputes the pod's total requests from its spec. When the agent first sees a pod, the requests are allocated
    /// without a check, because the scheduler has already checked that the pod fits. The exception is a pod whose
    /// resize was pending when this agent started: the agent checks again whether that pod fits.
    pub(super) fn update_requests(&mut self, assignment: &Assignment) {
        self.requested = requests(&assignment.pod).ok();
        let spec = assignment.pod.spec.as_ref();
        self.pod_level_resources = spec.and_then(pod_level_resources).cloned();
        let status = assignment.pod.status.as_ref();
        let mut conditions = status
            .into_iter()
            .flat_map(|s| s.conditions.iter().flatten());
        let is_pending = conditions.any(|condition| condition.type_ == RESIZE_PENDING);
        if self.allocated.is_none() {
            self.allocated = if is_pending {
                Some(Requests::default())
            } else {
                self.requested
            };
        }
        if self.pending_increase().is_none() {
            self.allocate_or_postpone(None);
        }
    }

    /// Changes a running container's limits if they differ from its definition.
    pub(super) fn resize(&mut self, container: &Container, step: &mut StepContext<'_>) {
        let slot = self.slot(&container.name);
        let current = slot.and_then(|slot| slot.current.as_ref());
        let (Some(slot), Some(current)) = (slot, current) else {
            return;
        };
        let Some(limits) = self.pending_limits(current, container) else {
            return;
        };
        let is_resizing = |in_flight: &InFlight| matches!(in_flight, InFlight::Resize(..));
        if !slot.resize_backoff.is_over(step.now)
            || self.in_flight.with_target(&current.id).any(is_resizing)
        {
            return;
        }
        let id = current.id.clone();
        let in_flight = InFlight::Resize(container.name.clone(), id.clone(), limits);
        self.perform(in_flight, Operation::ResizeContainer { id, limits }, step);
    }

    /// The new limits for a running container; `None` if its limits are up to date, or if the resize does not fit on
    /// the node.
    pub(crate) fn pending_limits(
        &self,
        current: &Instance,
        container: &Container,
    ) -> Option<Limits> {
        if self.postponed_resize.is_some() || !current.is_running() {
            return None;
        }
        let wanted = render::limits(
            container.resources.as_ref(),
            self.pod_level_resources.as_ref(),
        )
        .ok()?;
        // After a restart of the agent, the container's current limits may be unknown. If the definition has no limits,
        // the running container has none either, because a resize cannot remove limits.
        let actual = current.limits.or_else(|| {
            render::limits(None, None)
                .ok()
                .filter(|no_limits| *no_limits == wanted)
        });
        (actual != Some(wanted)).then_some(wanted)
    }

    pub(super) fn on_resized(&mut self, name: &str, id: &str, limits: Limits) {
        let Some(slot) = self.slots.get_mut(name) else {
            return;
        };
        slot.resize_backoff.reset();
        slot.resize_error = None;
        if let Some(current) = slot.current.as_mut().filter(|current| current.id == id) {
            current.limits = Some(limits);
        }
    }

    pub(super) fn on_resize_failed(&mut self, name: &str, message: String, now: Duration) {
        if let Some(slot) = self.slots.get_mut(name) {
            slot.resize_backoff.fail(now);
            slot.resize_error = Some(message);
        }
    }
}

/// Why `wanted` does not fit on the node in addition to `used`; `None` if it fits. The messages are the same as in the
/// kubelet.
fn find_resize_obstacle(
    wanted: Requests,
    used: Requests,
    node: &NodeInfo,
) -> Option<ResizeObstacle> {
    // For each resource: its name, the wanted amount, the used amount, and the node's capacity.
    let amounts = [
        ("cpu", wanted.cpu_millis, used.cpu_millis, node.cpu_millis),
        (
            "memory",
            wanted.memory_bytes,
            used.memory_bytes,
            node.memory_bytes,
        ),
    ];
    let infeasible = amounts
        .iter()
        .find(|(_, wanted, _, capacity)| wanted > capacity);
    if let Some((name, wanted, _, capacity)) = infeasible {
        return Some(ResizeObstacle {
            reason: "Infeasible",
            message: format!(
                "Node didn't have enough capacity: {name}, requested: {wanted}, capacity: {capacity}"
            ),
        });
    }
    let deferred = amounts
        .iter()
        .find(|(_, wanted, used, capacity)| wanted.saturating_add(*used) > *capacity);
    deferred.map(|(name, wanted, used, capacity)| ResizeObstacle {
        reason: "Deferred",
        message: format!(
            "Node didn't have enough resource: {name}, requested: {wanted}, used: {used}, capacity: {capacity}"
        ),
    })
}

/// The condition of a pod whose new requests do not fit on its node.
pub(crate) const RESIZE_PENDING: &str = "PodResizePending";
/// The condition of a pod whose new resources are not yet applied to its containers.
pub(crate) const RESIZE_IN_PROGRESS: &str = "PodResizeInProgress";
