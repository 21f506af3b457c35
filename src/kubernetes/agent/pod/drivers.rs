//! The volumes that a pod gets from storage drivers. The node's mounter (`kagero_csi::mounter`) mounts them; here the pod
//! waits for them, and says when it does not need them any more.

use std::sync::Arc;
use std::time::Duration;

use kagero_csi::mounter::{Need, PodVolumes};
use kagero_csi::orders::Obstacle;

use super::super::maps::{DRIVER_FOLDERS, Data};
use super::super::render;
use super::super::types::Assignment;
use super::slot::{Slot, Waiting};
use super::{InFlight, PodState};

/// The reasons in a container's status while its pod lacks a volume.
const WAITING_FOR_VOLUME: &str = "WaitingForVolume";
const FAILED_MOUNT: &str = "FailedMount";

impl PodState {
    /// Takes what the mounter says about this pod.
    pub(crate) fn set_driver_volumes(&mut self, volumes: Option<&PodVolumes>) {
        if self.driver_volumes.as_deref() != volumes {
            let names = |volumes: Option<&PodVolumes>| {
                volumes
                    .iter()
                    .flat_map(|it| it.folders.keys())
                    .cloned()
                    .collect::<Vec<_>>()
            };
            if names(self.driver_volumes.as_deref()) != names(volumes) {
                // A volume that no driver mounts any more must be made before a container starts.
                self.volumes_hash = None;
            }
            self.driver_volumes = volumes.cloned().map(Box::new);
            if let Some(mut assignment) = self.desired.take() {
                self.add_driver_folders(&mut assignment);
                self.desired = Some(assignment);
                self.request_rendering();
            }
        }
    }

    /// Puts the folders where rendering finds them. A volume that is not mounted has the folder "".
    pub(super) fn add_driver_folders(&self, assignment: &mut Assignment) {
        assignment.secrets.remove(DRIVER_FOLDERS);
        if let Some(volumes) = &self.driver_volumes {
            let folders = volumes
                .folders
                .iter()
                .map(|(name, folder)| (name.clone(), folder.clone().unwrap_or_default()));
            assignment
                .secrets
                .insert(DRIVER_FOLDERS.to_owned(), Arc::new(Data::of_texts(folders)));
        }
    }

    /// Why no container may start.
    pub(super) fn driver_obstacle(&self) -> Option<&Obstacle> {
        self.driver_volumes
            .as_ref()?
            .folders
            .values()
            .find_map(|folder| folder.as_ref().err())
    }

    /// Tells in the status of the containers that do not run why they wait, or that this reason is gone.
    pub(super) fn show_driver_obstacle(&mut self, assignment: &Assignment) {
        let shown = self.driver_obstacle().map(|obstacle| match obstacle {
            Obstacle::Waiting(why) => (WAITING_FOR_VOLUME, why.clone()),
            Obstacle::Failed(why) => (FAILED_MOUNT, why.clone()),
        });
        for slot in self.slots.values_mut() {
            slot.waiting
                .take_if(|waiting| [WAITING_FOR_VOLUME, FAILED_MOUNT].contains(&waiting.reason));
        }
        let Some((reason, message)) = shown else {
            return;
        };
        for container in render::main_containers(assignment) {
            let slot = self.slots.entry(container.name.clone()).or_default();
            if !slot.is_running() {
                slot.waiting = Some(Waiting {
                    reason,
                    message: message.clone(),
                });
            }
        }
    }

    /// Whether a driver may still have something mounted for the pod. Its removal waits for that.
    pub(super) fn holds_driver_volumes(&self) -> bool {
        self.driver_volumes
            .as_ref()
            .is_some_and(|volumes| volumes.is_holding)
    }

    /// What the pod needs of its volumes at `now`.
    pub(crate) fn need(&self, is_halting: bool, now: Duration) -> Need {
        let wants = self.is_active()
            && !self.is_deleted()
            && !is_halting
            && now < self.fence_start_deadline();
        // Only the removal of its sandbox ends a start whose outcome is unknown.
        let has_sandbox = self.sandbox.is_some() || !self.stale_sandboxes.is_empty();
        let runs = self.all_slots().any(Slot::is_running)
            || self
                .in_flight
                .values()
                .any(|entry| matches!(entry, InFlight::Start(_)))
            || !wants && has_sandbox;
        Need { wants, runs }
    }
}
