//! Handles failed operations: sets a waiting reason for the pod's status, and delays the next attempt.

use std::time::Duration;

use jiff::Timestamp;

use super::super::operation::Failure;
use super::super::types::{ContainerState, Exit};
use super::slot::Waiting;
use super::{InFlight, PodState};

/// The exit code of a container whose command could not be executed.
const START_ERROR_EXIT_CODE: i32 = 128;

impl PodState {
    pub(super) fn on_failed(
        &mut self,
        operation: InFlight,
        failure: Failure,
        message: String,
        now: Duration,
        wall_time: Timestamp,
    ) {
        match operation {
            InFlight::Hook(name, id) => self.on_hook_ended(&name, &id, Some(&message)),
            InFlight::Resize(name, ..) => self.on_resize_failed(&name, message, now),
            InFlight::Image(container, image) => {
                let slot = self.slots.entry(container).or_default();
                // The image that the container runs is pulled before the images that it mounts as volumes. So if no
                // image is ready yet, the pull of that main image has failed.
                let is_main_image = slot.images.is_empty();
                slot.pull_backoff.fail(now);
                slot.waiting = Some(Waiting {
                    reason: pull_failure_reason(failure),
                    message: if is_main_image {
                        message
                    } else {
                        // Name the image here, because the container's status shows only the main image.
                        format!("Failed to pull image {image:?}: {message}")
                    },
                });
            }
            InFlight::Start(spec) if failure == Failure::Start => {
                let exit = Exit {
                    code: START_ERROR_EXIT_CODE,
                    started_at: None,
                    finished_at: wall_time,
                    reason: Some("StartError".to_owned()),
                    message,
                };
                let no_container_id = String::new();
                self.on_start_attempt(&spec, no_container_id, ContainerState::Exited(exit), now);
            }
            InFlight::Start(spec) => {
                let slot = self.slots.entry(spec.name.clone()).or_default();
                slot.images.clear();
                slot.waiting = Some(Waiting {
                    reason: match failure {
                        Failure::Config => "CreateContainerConfigError",
                        _ => "CreateContainerError",
                    },
                    message,
                });
                self.runtime_backoff.fail(now);
            }
            InFlight::Volumes(_) | InFlight::Sandbox(..) => {
                // The volumes' files are not kept in memory, so the next attempt must compute them again.
                self.volumes_dirty |= matches!(operation, InFlight::Volumes(_));
                self.last_error = Some(message);
                self.runtime_backoff.fail(now);
            }
            InFlight::Stop(..)
            | InFlight::RemoveContainer(_)
            | InFlight::RemoveSandbox(_)
            | InFlight::RemovePod => {
                self.runtime_backoff.fail(now);
            }
        }
    }
}

fn pull_failure_reason(failure: Failure) -> &'static str {
    match failure {
        Failure::NeverPull => "ErrImageNeverPull",
        Failure::ImageName => "InvalidImageName",
        _ => "ErrImagePull",
    }
}
