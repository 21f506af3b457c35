//! What `kagero backup` lets a member do, and what `kagero status` learns about the data of claims.
//!
//! A task may take hours, which no silent connection survives. So the command starts it, and then asks for news.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::backups::{BackupList, RestoreRequest, SnapshotKind};
use crate::claim_backups::{Backup, Problem};

/// The API path to which a [`TaskCall`] is sent. The answer is [`TaskNews`].
pub const TASKS_PATH: &str = "/kagero/v1/backups/tasks";
/// The API path of the list of [`ClaimData`].
pub const CLAIMS_PATH: &str = "/kagero/v1/claims";

/// Work for a member.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub enum Task {
    /// Restores objects and data. Gives a `RestoreReport`.
    Restore(RestoreRequest),
    /// Replaces the data of one claim. Gives a `RestoreReport`.
    Refill {
        /// Has the claim's namespace, and no snapshot.
        request: RestoreRequest,
        /// The claim's name.
        claim: String,
        /// By default the claim's newest.
        backup: Option<Backup>,
    },
    /// Lets claims start without their predecessors' backups. Gives the newest of those for each claim.
    Discard {
        /// The claims' namespace.
        namespace: String,
        /// Only this claim.
        claim: Option<String>,
    },
    /// Reads backups back. Gives a list of `Verified`.
    Verify {
        /// Only this snapshot, or this backup of a volume.
        backup: Option<String>,
        /// Only the claims of this namespace.
        namespace: Option<String>,
    },
    /// Gives a backup's `Access`.
    Key(Backup),
}

/// Starts a task, or asks for its news.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct TaskCall {
    /// Random, and the same in all calls for one task.
    pub id: String,
    /// Only in the first call.
    pub start: Option<Task>,
}

/// What has happened since the last call.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct TaskNews {
    /// Lines for the operator.
    pub progress: Vec<String>,
    /// `None` until the task has ended.
    pub result: Option<Value>,
}

/// The answer to `kagero backup list`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct MarkedList {
    /// What the object store has.
    #[serde(flatten)]
    pub list: BackupList,
    /// The backups that cannot be restored, by their names.
    #[serde(default)]
    pub damaged: BTreeMap<String, Problem>,
    /// Why each backup of a volume stays, by its name. Lacks those that are about to go.
    #[serde(default)]
    pub kinds: BTreeMap<String, SnapshotKind>,
}

/// A claim that gets backups, or lacks its data.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ClaimData {
    /// `namespace/name`.
    pub claim: String,
    /// Why pods cannot use it, and where its data comes from.
    pub waiting: Option<String>,
    /// Whether that data is on its way.
    #[serde(skip)]
    pub is_arriving: bool,
    /// The time between its backups.
    pub interval: Option<String>,
    /// The same as a number, or why the claim's annotations give none.
    #[serde(skip)]
    pub period: Option<Result<SignedDuration, String>>,
    /// The moment that its newest usable backup holds.
    pub backup_time: Option<Timestamp>,
    /// How long ago that is.
    pub backup_age_seconds: Option<i64>,
    /// Why the last attempt has failed.
    pub failure: Option<Problem>,
    /// How many backups of its name cannot be restored.
    pub damaged: usize,
}
