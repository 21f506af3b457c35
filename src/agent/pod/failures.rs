//! Handles failed operations: sets a waiting reason for the pod's status, and delays the next attempt.

use std::time::Duration;

use jiff::Timestamp;

use super::super::operation::Failure;
use super::super::types::{ContainerState, Exit};
use super::slot::Waiting;
use super::{InFlight, PodState};

impl PodState {
    pub(super) fn on_failed(
        &mut self,
        entry: InFlight,
        failure: Failure,
        message: String,
        now: Duration,
        wall: Timestamp,
    ) {
        match entry {
            InFlight::Hook(name, id) => self.on_hook_ended(&name, &id, Some(&message)),
            InFlight::Resize(name, ..) => self.on_resize_failed(&name, message, now),
            InFlight::Image(container, image) => {
                let slot = self.slots.entry(container).or_default();
                // The container's own image is pulled first, so it is the failed image if no image is ready yet.
                let is_main_image = slot.images.is_empty();
                slot.pull_backoff.fail(now);
                slot.waiting = Some(Waiting {
                    reason: pull_failure_reason(failure),
                    message: if is_main_image {
                        message
                    } else {
                        // The container's status does not name a volume's image, so the message names it.
                        format!("Failed to pull image {image:?}: {message}")
                    },
                });
            }
            InFlight::Start(spec) if failure == Failure::Start => {
                let exit = Exit {
                    code: 128,
                    started_at: None,
                    finished_at: wall,
                    reason: Some("StartError".to_owned()),
                    message,
                };
                self.on_start_attempt(&spec, String::new(), ContainerState::Exited(exit), now);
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
                // Render the volumes again for the next attempt instead of holding them in memory until then.
                self.volumes_dirty |= matches!(entry, InFlight::Volumes(_));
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
