//! Storage that outlives its pods: binds PersistentVolumeClaims ("claims") to PersistentVolumes ("volumes"), and
//! reclaims a volume after its claim is deleted.
//!
//! [`VolumeClaims`] corresponds to Kubernetes' volume binder and claim protection. [`Volumes`] corresponds to
//! Kubernetes' volume controller and volume protection.
//!
//! A volume of the StorageClass `local-path` is a folder on one node. That node creates and removes the folder
//! (`node/volumes/folders.rs`). The module [`local_path`] builds the API requests that the node sends.

mod attach;
#[cfg(test)]
mod attach_tests;
mod claims;
pub mod deleted;
mod deletion;
#[cfg(test)]
mod deletion_tests;
mod drained;
#[cfg(test)]
mod drained_tests;
pub(crate) mod drivers;
mod ephemeral;
pub mod failover;
mod follow;
#[cfg(test)]
mod follow_tests;
pub mod found;
pub mod local_path;
mod lost;
pub mod refill;
#[cfg(test)]
mod refill_tests;
mod restore_order;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod tie_tests;
mod volume;

pub use claims::VolumeClaims;
pub use drained::DrainedPods;
pub(crate) use drained::awaits_backup;
pub use ephemeral::EphemeralVolumes;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kagero_resource::{Request, Writer};
use rand::RngCore;
pub use volume::Volumes;

use super::{EventSource, Level, event};

const COMPONENT: &str = "persistentvolume-controller";
const WRITER: Writer = Writer {
    user: "system:kagero:persistentvolume-controller",
};

/// Builds the Events of one reconciliation.
struct EventBuilder<'a> {
    now: Timestamp,
    entropy: &'a mut dyn RngCore,
}

impl EventBuilder<'_> {
    fn claim_event(
        &mut self,
        claim: &PersistentVolumeClaim,
        level: Level,
        reason: &str,
        message: &str,
    ) -> Request {
        self.event(
            "PersistentVolumeClaim",
            &claim.metadata,
            level,
            reason,
            message,
        )
    }

    fn volume_event(
        &mut self,
        volume: &PersistentVolume,
        level: Level,
        reason: &str,
        message: &str,
    ) -> Request {
        self.event("PersistentVolume", &volume.metadata, level, reason, message)
    }

    fn event(
        &mut self,
        kind: &'static str,
        meta: &ObjectMeta,
        level: Level,
        reason: &str,
        message: &str,
    ) -> Request {
        let source = EventSource::core(COMPONENT, kind, meta);
        event(source, level, reason, message, self.now, self.entropy)
    }
}
