//! [`Loss`]: a claim has gone on without writes that its lost or rolled-back folder may have had.

use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kagero_resource::cache::storage::{RECREATE_EMPTY, annotation};
use serde::{Deserialize, Serialize};

use crate::claim_backups::interval_of;
use crate::volume_leases::FAILOVER_AFTER;

/// Annotation of a claim, by a member or by its node: a [`Loss`], as JSON. Whoever removes it acknowledges the loss.
pub const LOST_WRITES: &str = "kagero.dev/lost-writes";
/// Annotation of a claim, by its node: the name of a backup that was made after its pods had stopped at a departure
/// or a drain. The leader removes it when a pod may write again. While it is there, that backup lacks nothing.
pub const CLOSING_BACKUP: &str = "kagero.dev/closing-backup";

/// Whether a claim gets an empty folder in place of a lost one. `policy` is `kagero.dev/node-lost` of its class or its
/// volume. The claim's own wish for a failover overrides that.
pub fn is_recreated(claim: &ObjectMeta, policy: Option<&str>) -> bool {
    policy == Some(RECREATE_EMPTY) && annotation(claim, FAILOVER_AFTER).is_none()
}

/// Whether nobody misses the claim's data, as with a cache. `policy` is as for [`is_recreated`].
pub fn is_disposable(claim: &ObjectMeta, policy: Option<&str>) -> bool {
    is_recreated(claim, policy) && interval_of(claim).is_none()
}

/// The writes that a claim may have lost since somebody last acknowledged that.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Loss {
    /// The UID of the claim, so that a copy of the claim has no loss.
    pub claim_uid: String,
    /// The node of the folder that was last given up or rolled back.
    pub node: String,
    /// The writes after this moment are missing; `None` if all are.
    pub after: Option<Timestamp>,
    /// When that folder was given up, or the rollback was noticed.
    pub until: Timestamp,
}

impl Loss {
    /// The claim's loss, unless it is acknowledged.
    pub fn of(claim: &ObjectMeta) -> Option<Self> {
        let loss: Self = serde_json::from_str(annotation(claim, LOST_WRITES)?).ok()?;
        (claim.uid.as_ref() == Some(&loss.claim_uid)).then_some(loss)
    }

    /// The value of [`LOST_WRITES`] for a claim that suffers this loss too.
    pub fn added_to(mut self, claim: &ObjectMeta) -> String {
        if let Some(earlier) = Self::of(claim) {
            self.after = self.after.min(earlier.after);
        }
        serde_json::to_string(&self).expect("texts and times can be serialised")
    }
}
