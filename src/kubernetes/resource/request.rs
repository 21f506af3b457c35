//! Write requests to the API, from clients as well as from controllers, the scheduler and the dispatcher (the leader's
//! component that talks to the nodes).
//!
//! The module `plan` takes a [`Request`] and a view of the store, and returns a [`Plan`]: the transactions to commit,
//! and the reply to send afterwards. Read requests are not defined here, because they need no planning.

pub mod names;
pub mod status;
pub mod time;
pub(crate) mod writer;

use std::collections::BTreeMap;
use std::fmt::Display;
use std::ops::Deref;
use std::sync::Arc;

use bytes::Bytes;
use kagero_store::{Revision, Transaction};
use rand::RngCore;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::admission::pod_security::Level as PodSecurity;
use crate::external_calls::Answers;
use crate::rbac::User;

pub use writer::BACKUP_USER;

/// Identifies a resource by the parts of its URL, such as `apps/v1/deployments`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ResourceName {
    /// API group, "" for core.
    pub group: String,
    /// API version, e.g. `v1`.
    pub version: String,
    /// Plural lower-case name, e.g. `pods`.
    pub plural: String,
}

impl ResourceName {
    /// Makes a resource name from its parts.
    pub fn new(group: &str, version: &str, plural: &str) -> Self {
        Self {
            group: group.into(),
            version: version.into(),
            plural: plural.into(),
        }
    }
}

/// A write request.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Request {
    /// The resource.
    pub resource: ResourceName,
    /// The object's namespace; `None` for cluster-scoped resources.
    pub namespace: Option<String>,
    /// The object's name; `None` for create and delete-collection.
    pub name: Option<String>,
    /// `status`, `scale`, `binding`, `eviction`, `finalize`, …
    pub subresource: Option<String>,
    /// The verb, with its body.
    pub verb: Verb,
    /// Query options.
    pub options: Options,
    /// The user who sent the request (for managedFields and events), e.g. `system:kagero:deployment-controller`.
    pub user: String,
    /// The user's groups. Every external client has at least one group. Kagero's own components have no groups, and are
    /// exempt from the checks against privilege escalation.
    pub groups: Vec<String>,
}

/// A [`Request`] with all that authentication has found out about its sender. This is what a node plans.
#[derive(Clone, Debug)]
pub struct AuthenticatedRequest {
    /// The write.
    pub request: Request,
    /// The sender with its `uid` and `extra`. `None` if it has only the name and the groups that `request` has.
    pub sender: Option<User>,
}

impl From<Request> for AuthenticatedRequest {
    fn from(request: Request) -> Self {
        let sender = None;
        Self { request, sender }
    }
}

impl Deref for AuthenticatedRequest {
    type Target = Request;

    fn deref(&self) -> &Request {
        &self.request
    }
}

/// The prefix of the user names of Kagero's own components. External clients never get a name with this prefix.
pub const INTERNAL_USER_PREFIX: &str = "system:kagero:";
/// The user that writes the objects from the administrator's manifest files. Only this user may choose UIDs. So if the
/// whole cluster state is lost, a ServiceAccount can be recreated with the same UID, and its tokens are valid again.
pub const MANIFESTS_USER: &str = "system:kagero:manifests";
/// Annotation of an object that was restored from a backup: the UIDs that it had before, separated by spaces.
pub const FORMER_UIDS: &str = "kagero.dev/former-uids";
/// The user name with which Kagero's API server authenticates to the servers behind APIServices. No client can get a
/// certificate for this user name.
pub const FRONT_PROXY_USER: &str = "system:kagero:front-proxy";
/// How many queues the users that one client impersonates share. With a queue each, that client could get nearly all turns.
const QUEUES_PER_IMPERSONATOR: usize = 4;

/// The flow of a user's requests. Time and memory are shared fairly among flows.
pub fn flow_name(user: &str, impersonator: Option<&str>) -> String {
    let Some(impersonator) = impersonator else {
        return user.to_owned();
    };
    let queue = user.bytes().map(usize::from).sum::<usize>() % QUEUES_PER_IMPERSONATOR;
    format!("{impersonator} as {queue}")
}

impl Request {
    /// The name of the request's flow: see [`flow_name`].
    pub fn queue_name(&self) -> String {
        flow_name(&self.user, self.options.impersonator.as_deref())
    }

    /// Whether one of Kagero's own components sent the request: the dispatcher, the scheduler or a controller.
    pub fn is_internal(&self) -> bool {
        self.user.starts_with(INTERNAL_USER_PREFIX)
    }

    /// Whether its content was admitted earlier, as that of a controller's pod or of a restored object.
    pub(crate) fn passes_on_stored_objects(&self) -> bool {
        self.is_internal() && self.user != MANIFESTS_USER
    }
}

/// What to do with the object.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Verb {
    /// POST: creates this object.
    Create(Value),
    /// PUT: replaces the stored object with this one.
    Update(Value),
    /// PATCH: applies this patch.
    Patch(PatchType, Value),
    /// DELETE of one object.
    Delete(Deletion),
    /// DELETE of all matching objects.
    DeleteCollection {
        /// `labelSelector` of the query, "" for all objects.
        label_selector: String,
        /// `fieldSelector` of the query, "" for all objects.
        field_selector: String,
        /// Options for the deletion of each object.
        deletion: Deletion,
    },
    /// Connects a client to a program in a pod (e.g. `exec`), with these options. Nothing is written, but webhooks may
    /// refuse the connection.
    Connect(Value),
}

/// The format of a patch, given by the body's content type.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PatchType {
    /// `application/json-patch+json` (RFC 6902).
    Json,
    /// `application/merge-patch+json` (RFC 7386).
    Merge,
    /// `application/strategic-merge-patch+json` (Kubernetes' own).
    StrategicMerge,
    /// `application/apply-patch+yaml` (server-side apply).
    Apply,
}

/// The decoded `DeleteOptions`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deletion {
    /// Grace period in seconds; `None` to use the grace period that the object specifies.
    pub grace_period_seconds: Option<i64>,
    /// `Foreground`, `Background` or `Orphan`.
    pub propagation_policy: Option<String>,
    /// Conditions that the object must meet.
    pub precondition: Precondition,
}

/// `DeleteOptions.preconditions`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Precondition {
    /// The object must have this UID.
    pub uid: Option<String>,
    /// The object must have this resourceVersion.
    pub resource_version: Option<String>,
}

/// Query options of a write.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Options {
    /// `dryRun=All`: everything is checked, but nothing is written.
    pub dry_run: bool,
    /// `fieldValidation`: `Strict`, `Warn` or `Ignore` ("" is Warn, as in Kubernetes).
    pub field_validation: String,
    /// `fieldManager`: the name under which the written fields are recorded in `metadata.managedFields`.
    pub field_manager: String,
    /// `force`: whether a server-side apply takes over fields that other managers own.
    pub force: bool,
    /// The webhook responses that have been received for this request so far. If this is `None`, a client's write that
    /// needs a webhook is refused, and a write of Kagero's own components skips webhooks and admission policies.
    #[serde(skip)]
    pub webhook_answers: Option<Arc<Answers>>,
    /// The user who really sent the request, if it impersonates another user (`kubectl --as`).
    #[serde(skip)]
    pub impersonator: Option<String>,
    /// Whether the API has found that the user may create the object. If not, an update or apply that creates it checks that.
    #[serde(skip)]
    pub may_create: bool,
    /// Has no effect.
    #[serde(skip)]
    pub connection_tier: ConnectionTier,
}

/// Has no effect: all connections of a user are one flow.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ConnectionTier(());

impl ConnectionTier {
    /// The only tier.
    #[deprecated = "connections have no tiers"]
    pub fn after(_other_connections: usize) -> Self {
        Self(())
    }

    /// The owner's name.
    #[deprecated = "use `flow_name`"]
    pub fn queue_name(self, owner: impl Display) -> String {
        owner.to_string()
    }
}

/// The inputs of planning that come from the environment: the time, random numbers and the node's settings. They are
/// passed as arguments so that planning is deterministic.
pub struct PlanInputs<'a> {
    /// The current wall-clock time.
    pub now: jiff::Timestamp,
    /// Random numbers for UIDs and generated names.
    pub entropy: &'a mut dyn RngCore,
    /// The PodSecurity level for namespaces that do not set a level with a label.
    pub pod_security: PodSecurity,
}

/// The result of planning a request.
#[derive(Clone, Debug)]
pub struct Plan {
    /// One transaction for each object, because each change has its own revision. The transactions are committed one by
    /// one, in order. The list is empty if there is nothing to write (dry run or no change).
    pub transactions: Vec<Transaction>,
    /// The reply to send when all transactions have committed.
    pub reply: PlannedReply,
    /// Whether to plan again on a newer view if a commit conflicts. False if the client gave a resourceVersion: then
    /// the client gets status 409.
    pub retry_on_conflict: bool,
}

/// A reply whose resourceVersion may be known only after the commit.
#[derive(Clone, Debug)]
pub struct PlannedReply {
    /// HTTP status code.
    pub code: u16,
    /// The body of the reply. Usually this is the stored object (encoded with `codec::encode`), which still lacks its
    /// resourceVersion.
    pub object: Bytes,
    /// Which resourceVersion to insert into `object`; `None` if `object` is sent unchanged.
    pub revision_source: Option<ReplyRevision>,
    /// Texts for `Warning: 299` headers.
    pub warnings: Vec<String>,
    /// The annotations that policies and webhooks add to the audit log.
    pub annotations: Annotations,
}

/// The annotations of a request's entry in the audit log, by key.
pub type Annotations = BTreeMap<String, String>;

/// The resourceVersion to insert into an encoded object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplyRevision {
    /// The revision of the commit.
    Committed,
    /// The given revision. Used when nothing was written.
    Known(Revision),
}

/// The reply to the client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reply {
    /// HTTP status code.
    pub code: u16,
    /// JSON body.
    pub body: Bytes,
    /// Texts for `Warning: 299` headers.
    pub warnings: Vec<String>,
    /// The annotations that policies and webhooks add to the audit log.
    pub annotations: Annotations,
    /// The store's revision after the write. A caller can wait until its cache has reached this revision.
    pub revision: Revision,
}

/// A failed request, as Kubernetes' `meta/v1 Status`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{reason}: {message}")]
pub struct Status {
    /// HTTP status code.
    pub code: u16,
    /// `NotFound`, `Conflict`, `Invalid`, …
    pub reason: String,
    /// A message for users.
    pub message: String,
    /// `details` as JSON text; "" if absent.
    pub details: String,
    /// The annotations that policies and webhooks add to the audit log. They are not sent to the client.
    #[serde(skip)]
    pub annotations: Annotations,
}
