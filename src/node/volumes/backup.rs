//! Backups that an operator can use: older snapshots of the state, copies of volumes, and the restore of objects from
//! them into the living cluster. `archive/backups.rs` has their place in the object store.
//!
//! The leader keeps the snapshots ([`state`]), and each node backs up its own volumes ([`volumes`]). Both are asked
//! for a backup outside their schedule in the same way: by the annotation [`REQUEST`], on [`STATE_NAMESPACE`] or on a
//! claim. Any member lists, shows and restores ([`Backups`]). In this module, "claim" means a PersistentVolumeClaim.

mod arrival;
mod claims;
pub mod defaults;
pub mod depot;
pub mod disk_mark;
pub mod failures;
pub mod former_key;
mod host_data;
pub mod images;
mod kinds;
pub mod metrics;
pub mod overview;
pub mod place_keeper;
mod places;
mod plan;
mod refill;
pub mod remote;
mod restore;
pub mod risks;
mod schedule;
mod service;
pub mod source;
pub mod state;
pub mod stranded;
mod tasks;
pub mod volumes;
pub(crate) mod writer;

use std::rc::Rc;
use std::time::Duration;

use actix::Recipient;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kagero_control::{EventSource, Level, event};
use kagero_interfaces::clock::Clock;
use kagero_interfaces::entropy::Entropy;
use kagero_protocol::messages::Submit;
pub use kagero_records::backups::{ANSWER, Answer, INTERVAL, KEEP, REQUEST, STATE_NAMESPACE};
use kagero_resource::cache::storage::{RESTORE_FROM, annotation};
use kagero_resource::{PatchType, Reply, Request, ResourceName, Status, Verb, Writer};
pub use restore::{Outcome, RestoreReport, RestoreRequest};
use serde::Deserialize;
use serde_json::json;
pub use service::{BackupList, Backups, SnapshotContent};

/// The error on a node without an object store.
pub const NO_STORE: &str = "backups need an object store, and this node has none: give every node the setting \
                            `snapshots: URL` (--snapshots)";

pub(crate) const CLAIM_KIND: &str = "PersistentVolumeClaim";
pub(crate) const WRITER: Writer = Writer {
    user: kagero_resource::request::BACKUP_USER,
};
/// How often a write is tried while the cluster is busy or has no leader. Together this outlasts an election.
const WRITE_ATTEMPTS_MAX: usize = 10;
const WRITE_RETRY_DELAY: Duration = Duration::from_secs(1);

/// An object's request, unless it has an answer.
fn open_request(meta: &ObjectMeta) -> Option<&str> {
    annotation(meta, REQUEST).filter(|_| Answer::of(meta).is_none())
}

/// Writes to the cluster for the backups.
#[derive(Clone)]
pub struct Reporter {
    /// This node's name.
    pub node: String,
    /// Submits writes.
    pub submit: Recipient<Submit>,
    /// The clock for backups and Events.
    pub clock: Rc<dyn Clock>,
    /// Random numbers for the names of Events.
    pub entropy: Entropy,
}

impl Reporter {
    /// Submits a write, and tries again after a passing error.
    async fn write(&self, request: Request) -> Result<Reply, Status> {
        // A worker's patch counts only for the version that a member has checked, even if it names none.
        let fits_any_version = matches!(&request.verb,
            Verb::Patch(_, patch) if patch["metadata"]["resourceVersion"].is_null());
        let is_passing = |code| matches!(code, 429 | 503) || code == 409 && fits_any_version;
        let mut attempts = 0;
        loop {
            attempts += 1;
            match Submit::one(&self.submit, request.clone()).await {
                Err(status) if is_passing(status.code) && attempts < WRITE_ATTEMPTS_MAX => {
                    tokio::time::sleep(WRITE_RETRY_DELAY).await;
                }
                reply => return reply,
            }
        }
    }

    /// Answers the request of an object of the core group.
    async fn answer(
        &self,
        plural: &str,
        meta: &ObjectMeta,
        request: &str,
        result: Result<String, String>,
    ) {
        let answer = Answer {
            request: request.to_owned(),
            backup: result.clone().unwrap_or_default(),
            error: result.err().unwrap_or_default(),
        };
        let patch = json!({"metadata": {"annotations": {ANSWER: json!(answer).to_string()}}});
        let write = WRITER.request(
            ResourceName::new("", "v1", plural),
            meta.namespace.as_deref().unwrap_or_default(),
            meta.name.as_deref(),
            Verb::Patch(PatchType::Merge, patch),
        );
        if let Err(error) = self.write(write).await {
            tracing::warn!(name = meta.name, %error, "cannot answer the request for a backup");
        }
    }

    /// Writes an Event about an object of the core group.
    fn event(&self, kind: &'static str, meta: &ObjectMeta, level: Level, reason: &str, text: &str) {
        let source = EventSource::core("kagero-backup", kind, meta);
        let message = format!("node {}: {text}", self.node);
        let (now, mut entropy) = (self.clock.wall_time(), self.entropy.clone());
        let event = event(source, level, reason, &message, now, &mut entropy);
        self.submit.do_send(Submit(vec![event]));
    }
}

/// The part of a stored object that is needed to know who it is, and what its annotations ask for.
#[derive(Deserialize)]
struct WithMetadata {
    metadata: ObjectMeta,
}

/// The metadata of a stored object; `None` if it cannot be read.
fn metadata_of(record: &kagero_store::Record) -> Option<ObjectMeta> {
    let object: WithMetadata = serde_json::from_slice(&record.value).ok()?;
    Some(object.metadata)
}
