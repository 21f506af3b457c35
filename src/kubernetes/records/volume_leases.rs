//! The lease of a volume that may fail over (`src/docs/failover.md`): what the leader asks of the volume's node, and how
//! that node answers.

use std::time::Duration;

use k8s_openapi::api::core::v1::PersistentVolume;
pub use kagero_resource::cache::storage::FAILOVER_AFTER;
use kagero_resource::cache::storage::annotation;
use serde::{Deserialize, Serialize};

/// The condition of a claim with [`FAILOVER_AFTER`] that says whether it would fail over now.
pub const FAILOVER_CONDITION: &str = "kagero.dev/Failover";
/// Annotation of a volume, by the leader: a [`VolumeLease`], as JSON.
pub const LEASE: &str = "kagero.dev/lease";
/// The condition of a pod in which its node answers. Every release overwrites this one with each report, so no answer
/// outlives a return to a release without these leases.
pub const ANSWER_CONDITION: &str = "PodScheduled";
/// An answer's reason: the node enforces leases. The message has the ids of those in force, separated by spaces.
pub const FENCED: &str = "Fenced";
/// An answer's reason: nothing would stop the pod without the node's process. The message says why.
pub const NOT_FENCED: &str = "NotFenced";
/// The length of the lease that a leader grants to a node. A volume's lease begins at the same moment.
pub const GRANT_LENGTH: Duration = Duration::from_secs(10);

/// The lease under which the pods of a volume run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeLease {
    /// Changes whenever `seconds` or `incarnation` does.
    pub id: String,
    /// The length that the node is asked for.
    pub seconds: u32,
    /// The node's process that is asked.
    pub incarnation: String,
    /// The longest lease that a writer may hold, in seconds; `None` if one may hold none.
    pub confirmed: Option<u32>,
    /// The leader has waited for the end of that lease, and given the volume up. No pod of it runs any more.
    pub ended: bool,
}

impl VolumeLease {
    /// A volume's lease, if it has one.
    pub fn of(volume: &PersistentVolume) -> Option<Self> {
        Self::parse(annotation(&volume.metadata, LEASE)?.as_bytes())
    }

    /// Reads the result of [`Self::encode`].
    pub fn parse(json: &[u8]) -> Option<Self> {
        serde_json::from_slice(json).ok()
    }

    /// The value of [`LEASE`].
    pub fn encode(&self) -> String {
        serde_json::to_string(self).expect("texts and numbers can be serialised")
    }
}
