//! Ephemeral containers (`kubectl debug`): they are added to a running pod, and they are never restarted.

use super::super::types::{Assignment, DesiredPod};
use super::{InFlight, PodState, Slot, StepContext};

impl PodState {
    /// Admits the pod's new ephemeral containers while the node has room. `free_count` is the number of containers that
    /// the node can still take. The others are removed from `wanted.spec_hashes`, so they do not run. They get another
    /// chance when the pod changes again.
    pub(crate) fn admit_ephemeral(&mut self, wanted: &mut DesiredPod, free_count: &mut u64) {
        if !self.is_active() {
            return;
        }
        let wanted_count = wanted.spec_hashes.len();
        wanted.spec_hashes.retain(|name, _| {
            if self.spec_hashes.contains_key(name) {
                return true;
            }
            let fits = *free_count > 0;
            *free_count = free_count.saturating_sub(1);
            fits
        });
        let refused_count = wanted_count - wanted.spec_hashes.len();
        if refused_count > 0 {
            let message = format!(
                "Node didn't have enough resource: containers. Ephemeral containers that are not started: {refused_count}"
            );
            let is_warning = true;
            self.pending_events
                .push((is_warning, "OutOfcontainers", message));
        }
    }

    /// Starts the ephemeral containers that have not run yet, regardless of the pod's restart policy.
    pub(super) fn run_ephemeral(&mut self, assignment: &Assignment, step: &mut StepContext<'_>) {
        let is_writing = |entry: &InFlight| matches!(entry, InFlight::Volumes(_));
        let are_volumes_written = !self.volumes_dirty && !self.in_flight.values().any(is_writing);
        for container in &assignment.ephemeral {
            // It may be the first container that mounts a volume.
            if container.volume_mounts.is_some() && !are_volumes_written {
                continue;
            }
            let has_ended = |slot: &Slot| slot.exit().is_some();
            if !self.slot(&container.name).is_some_and(has_ended) {
                let is_init = false;
                self.ensure_container(assignment, container, is_init, step);
            }
        }
    }

    /// The id of the container whose processes the ephemeral container `name` should see (`targetContainerName`).
    /// Returns `None` if no target is set. Fails if the target is not running.
    pub(super) fn target_container_id(
        &self,
        assignment: &Assignment,
        name: &str,
    ) -> Result<Option<String>, ()> {
        let spec = assignment.pod.spec.as_ref();
        let mut containers = spec
            .into_iter()
            .flat_map(|spec| spec.ephemeral_containers.iter().flatten());
        let container = containers.find(|container| container.name == name);
        let target = container.and_then(|container| container.target_container_name.as_deref());
        let Some(target) = target.filter(|target| !target.is_empty()) else {
            return Ok(None);
        };
        let target = self.slot(target).and_then(|slot| slot.current.as_ref());
        let target = target.filter(|target| target.is_running()).ok_or(())?;
        Ok(Some(target.id.clone()))
    }
}
