//! [`Identity`]: the label that the container runtime sets on its containers and pod sandboxes, so that it can find
//! them again after the node restarts.

use std::collections::BTreeMap;

use jiff::Timestamp;
use kagero_agent::{ContainerSpec, PodRef, SandboxSpec};
use serde::{Deserialize, Serialize};

/// The label that holds the whole identity, as JSON.
const LABEL: &str = "kagero.dev/identity";

/// Tells the agent which pod and which attempt (restart count) a sandbox or a container belongs to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Identity {
    pub(super) pod: PodRef,
    pub(super) attempt: u32,
    pub(super) grace_seconds: u64,
    pub(super) created_at: Timestamp,
    /// `None` for a sandbox.
    pub(super) container: Option<ContainerIdentity>,
}

/// The fields that containers have and sandboxes do not.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ContainerIdentity {
    pub(super) name: String,
    pub(super) sandbox_id: String,
    pub(super) spec_hash: String,
    pub(super) image: String,
    pub(super) image_id: String,
    /// Whether the end of the log may serve as the termination message.
    pub(super) message_from_log: bool,
}

impl Identity {
    pub(super) fn of_sandbox(spec: &SandboxSpec, created_at: Timestamp) -> Self {
        Self {
            pod: spec.pod.clone(),
            attempt: spec.attempt,
            grace_seconds: spec.grace_seconds,
            created_at,
            container: None,
        }
    }

    pub(super) fn of_container(
        spec: &ContainerSpec,
        image_id: String,
        created_at: Timestamp,
    ) -> Self {
        Self {
            pod: spec.pod.clone(),
            attempt: spec.attempt,
            grace_seconds: spec.grace_seconds,
            created_at,
            container: Some(ContainerIdentity {
                name: spec.name.clone(),
                sandbox_id: spec.sandbox_id.clone(),
                spec_hash: spec.spec_hash.clone(),
                image: spec.image.clone(),
                image_id,
                message_from_log: spec.message_from_log,
            }),
        }
    }

    pub(super) fn labels(&self) -> BTreeMap<String, String> {
        let text = serde_json::to_string(self).expect("an identity has only string keys");
        BTreeMap::from([(LABEL.to_owned(), text)])
    }

    /// Reads the identity from `labels`; `None` if the label is missing or invalid.
    pub(super) fn parse(labels: &BTreeMap<String, String>) -> Option<Self> {
        serde_json::from_str(labels.get(LABEL)?).ok()
    }
}

/// The id of a pod's sandbox. Starting the same attempt again gives the same id.
///
/// Containers outlast their sandbox, at a boot for example, and the next agent then counts attempts from 0 again.
/// `opening_id` keeps them from passing for containers of the new sandbox, whose init containers would be skipped.
pub(super) fn sandbox_id(spec: &SandboxSpec, opening_id: u32) -> String {
    format!("{}.{}-{opening_id:08x}", spec.pod.uid, spec.attempt)
}

/// The id of a container. Starting the same attempt again gives the same id, so the second start fails and the
/// container does not run twice.
pub(super) fn container_id(spec: &ContainerSpec) -> String {
    format!("{}.{}.{}", spec.pod.uid, spec.name, spec.attempt)
}
