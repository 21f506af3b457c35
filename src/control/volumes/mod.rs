//! Storage that outlives its pods: gives claims their volumes, and reclaims volumes without a claim.
//!
//! [`VolumeClaims`] does what Kubernetes' volume binder and claim protection do, [`Volumes`] what its volume controller
//! and volume protection do. The folders of the class `local-path` are made and removed by the node that has them
//! (`actors/worker/folders.rs`), with the objects that [`local_path`] describes.

mod claims;
mod ephemeral;
mod follow;
#[cfg(test)]
mod follow_tests;
pub mod local_path;
mod lost;
#[cfg(test)]
mod tests;
mod volume;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use rand::RngCore;

pub use claims::VolumeClaims;
pub use ephemeral::EphemeralVolumes;
pub use volume::Volumes;

use super::{EventSource, Level, event};
use crate::resource::{Request, Writer};

const COMPONENT: &str = "persistentvolume-controller";
const WRITER: Writer = Writer {
    user: "system:kagero:persistentvolume-controller",
};

/// Makes the Events of one reconciliation.
struct EventMaker<'a> {
    now: Timestamp,
    entropy: &'a mut dyn RngCore,
}

impl EventMaker<'_> {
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
        let source = EventSource {
            component: COMPONENT,
            api_version: "v1",
            kind,
            meta,
        };
        event(source, level, reason, message, self.now, self.entropy)
    }
}
