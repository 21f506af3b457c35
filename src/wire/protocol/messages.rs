//! Messages between the actors of different modules. Requests are named in the imperative, events in the past tense.
//!
//! A message that only one actor understands is in that actor's file.
//!
//! An *epoch* is a generation of the cluster. A new epoch begins with each recovery from a lost majority, and with each
//! restore from a backup. An *incarnation* is one process of a node, identified by its Raft id.

use std::collections::BTreeSet;
use std::sync::Arc;

use actix::prelude::*;
use bytes::Bytes;
use futures::future::BoxFuture;
use kagero_resource::cache::usage::ClusterUsage;
use kagero_resource::external_calls::Question;
use kagero_resource::{AuthenticatedRequest, Reply, Request, Status};
use kagero_store::{Event, Revision, View};
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;

use super::errors::stopping;

/// Turn these write requests into transactions, and commit them in order. Each write succeeds or fails independently.
/// Any node accepts this message, and the leader commits the writes. The replies are in the order of the requests. One
/// message may hold at most [`SUBMIT_REQUESTS_MAX`] requests.
#[derive(Message, Debug)]
#[rtype(result = "Vec<Result<Reply, Status>>")]
pub struct Submit(pub Vec<Request>);

impl Submit {
    /// Sends the requests. If the node is stopping, each reply says so.
    #[doc(hidden)]
    pub fn to(self, recipient: &Recipient<Self>) -> BoxFuture<'static, Vec<Result<Reply, Status>>> {
        self.wrapped_to(recipient, Self)
    }

    /// Like [`Self::to`], in another message, such as [`SubmitInTerm`].
    #[doc(hidden)]
    pub fn wrapped_to<M: Message<Result = Vec<Result<Reply, Status>>> + Send + 'static>(
        self,
        recipient: &Recipient<M>,
        wrap: impl FnOnce(Vec<Request>) -> M,
    ) -> BoxFuture<'static, M::Result> {
        let (count, replies) = (self.0.len(), recipient.send(wrap(self.0)));
        let stopped = move |_| vec![Err(stopping()); count];
        Box::pin(async move { replies.await.unwrap_or_else(stopped) })
    }

    /// Sends one request, and returns its reply.
    #[doc(hidden)]
    pub async fn one(recipient: &Recipient<Self>, request: Request) -> Result<Reply, Status> {
        let mut replies = Self(vec![request]).to(recipient).await;
        replies.pop().ok_or_else(stopping)?
    }
}

/// Get the webhook calls (each is a `Question`) that must be made before this write. If the answer is an error, the
/// write fails with that error.
#[derive(Message, Debug)]
#[rtype(result = "Result<Vec<Question>, Status>")]
pub struct GetWebhookCalls(pub Arc<Request>, pub Consistency);

/// Like [`GetWebhookCalls`], with all that is known of the sender.
#[derive(Message, Debug)]
#[rtype(result = "Result<Vec<Question>, Status>")]
pub struct GetQuestions(pub Arc<AuthenticatedRequest>, pub Consistency);

/// Like [`Submit`], for one request with all that is known of its sender.
#[derive(Message, Debug)]
#[rtype(result = "Result<Reply, Status>")]
pub struct SubmitAuthenticated(pub AuthenticatedRequest);

/// The maximum number of requests in one [`Submit`]. The caller must split longer lists.
pub const SUBMIT_REQUESTS_MAX: usize = 1_024;

/// Get a view of the state to read from.
#[derive(Message, Debug)]
#[rtype(result = "Result<View, Status>")]
pub struct GetView(pub Consistency);

impl GetView {
    /// Asks for the view. If the node is stopping, the error says so.
    #[doc(hidden)]
    pub async fn to(self, recipient: &Recipient<Self>) -> Result<View, Status> {
        recipient.send(self).await.map_err(|_| stopping())?
    }
}

/// How fresh a view must be.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Consistency {
    /// Contains every write that was acknowledged before the request (ReadIndex).
    Linearizable,
    /// This node's newest state. The read waits until the state has reached this revision; with 0 it does not wait.
    AtLeast(Revision),
}

/// Subscribe to the changes of all keys that start with `prefix`.
#[derive(Message, Debug)]
#[rtype(result = "Result<Subscription, Status>")]
pub struct Watch {
    /// For example `pods/` or `pods/default/`.
    pub prefix: String,
    /// Send the changes after this revision. Fails with 410 `Expired` if the history no longer reaches back that far.
    pub after: Revision,
}

/// An open watch. The `events` channel closes when the watcher is too slow ([`WATCH_BATCHES_MAX`]) or the node stops;
/// the client then lists and watches again.
#[derive(Debug)]
pub struct Subscription {
    /// The changes between [`Watch::after`] and now, in order.
    pub backlog: Vec<Event>,
    /// The revision up to which `backlog` is complete.
    pub revision: Revision,
    /// All later changes. Changes that were committed together arrive in one batch.
    pub events: mpsc::Receiver<Arc<Vec<Event>>>,
}

/// The maximum number of batches queued for a slow watcher. Beyond this number, the watcher is dropped.
pub const WATCH_BATCHES_MAX: usize = 1_024;

/// A watcher is dropped when it lags behind by this many bytes of changes. Changes outside the watcher's prefix count
/// too. All watchers share the changed values in memory, so this also limits the memory of all watchers together.
pub const WATCH_BACKLOG_BYTES_MAX: u64 = 64 << 20;

/// Stream a container's log from the node that runs it.
#[derive(Message, Clone, Debug, Serialize, Deserialize)]
#[rtype(result = "Result<LogStream, Status>")]
pub struct OpenLog {
    /// Node the pod is bound to.
    pub node: String,
    /// Pod's namespace.
    pub namespace: String,
    /// Pod's name.
    pub pod: String,
    /// Pod's UID.
    pub uid: String,
    /// Container's name.
    pub container: String,
    /// Options of `kubectl logs`.
    pub options: LogOptions,
}

impl OpenLog {
    /// The container's name in error messages.
    #[doc(hidden)]
    pub fn container_path(&self) -> String {
        format!("{}/{}/{}", self.namespace, self.pod, self.container)
    }
}

/// `PodLogOptions`, decoded.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogOptions {
    /// Keep the stream open, and send new lines as they are written.
    pub follow: bool,
    /// The previous, terminated container's log.
    pub previous: bool,
    /// Prefix each line with its RFC 3339 time.
    pub timestamps: bool,
    /// Only this many lines from the end of the log.
    pub tail_lines: Option<u64>,
    /// Only lines that are at most this many seconds old.
    pub since_seconds: Option<u64>,
    /// End after this many bytes.
    pub limit_bytes: Option<u64>,
}

/// The chunks of a log. The stream ends when the log ends. An error is always the last item.
pub type LogStream = mpsc::Receiver<Result<Bytes, Status>>;

/// Describe the cluster (`kagero status`, metrics). Followers ask the leader.
#[derive(Message, Debug)]
#[rtype(result = "Result<ClusterStatus, Status>")]
pub struct DescribeCluster;

/// Returns the current resource usage of all nodes and pods (`kubectl top`). Followers ask the leader.
#[derive(Message, Debug)]
#[rtype(result = "Result<ClusterUsage, Status>")]
pub struct MeasureCluster;

/// The cluster as its leader sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ClusterStatus {
    /// Cluster id, 16 hex digits.
    pub cluster_id: String,
    /// The cluster's epoch. The first epoch is 0.
    #[serde(flatten, with = "super::former_names::epoch")]
    pub epoch: u64,
    /// Current term.
    pub term: u64,
    /// Name of the leading node.
    pub leader: String,
    /// The desired number of voters (`--voters`).
    pub voters_wanted: usize,
    /// Store revision on the leader.
    pub revision: u64,
    /// The number of keys in the leader's store.
    pub keys: u64,
    /// The newest recovery from a lost majority, if there was one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recovery: Option<RecoveryRecord>,
    /// The record of the restore from a backup, if this epoch began with a restore.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore: Option<Box<RestoreRecord>>,
    /// The status of the backup in the object store, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshots: Option<Box<SnapshotStatus>>,
    /// How much of its memory quota the cluster's state uses; `None` if the members have no quota.
    #[serde(rename = "room", default, skip_serializing_if = "Option::is_none")]
    pub quota: Option<Box<StateQuotaStatus>>,
    /// What would be lost if all machines stopped now, in words. `None` from earlier versions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at_risk: Option<String>,
    /// All members, sorted by name.
    pub members: Vec<MemberStatus>,
}

/// How full the cluster's state is.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct StateQuotaStatus {
    /// Memory that the state takes on each member, in bytes.
    pub used_bytes: u64,
    /// Memory that the state may take, in bytes.
    pub quota_bytes: u64,
    /// The name of the member with the smallest quota. That quota applies to the whole cluster.
    #[serde(rename = "smallest")]
    pub limiting_node: String,
}

impl StateQuotaStatus {
    /// Whether writes are being rejected or soon will be. The leader starts to warn about a full state at the same point.
    pub fn is_full(&self) -> bool {
        self.used_bytes * 100 >= self.quota_bytes * STATE_FULL_PERCENT
    }
}

/// The state counts as full when it uses at least this percentage of the quota.
pub const STATE_FULL_PERCENT: u64 = 95;

/// The status of the backup in the object store. It covers only the time since the current leader was elected.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SnapshotStatus {
    /// The object store's URL.
    pub store: String,
    /// The last time at which the backup was known to be complete, RFC 3339; "" if there is no such time.
    pub time: String,
    /// The revision of the backup at that time.
    pub revision: u64,
    /// Why nothing has been saved since then; "" if there is no problem.
    pub problem: String,
}

/// Recover from the loss of a majority. This node coordinates the recovery. Without `confirm`, only return the plan.
#[derive(Message, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[rtype(result = "Result<Recovery, Status>")]
pub struct Recover {
    /// The names of the members that the operator confirms to be permanently gone.
    #[serde(default)]
    pub dead: BTreeSet<String>,
    /// The token ([`Recovery::confirm`]) of the plan that the operator agreed to.
    #[serde(default)]
    pub confirm: Option<String>,
    /// Set if the recovery is automatic, without an operator. An automatic recovery needs stronger evidence that the
    /// members are dead (`recovery/automatic.rs`).
    #[serde(skip)]
    pub unattended: bool,
}

/// A recovery, planned or done.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Recovery {
    /// Describes what the recovery will do, or what it did.
    pub record: RecoveryRecord,
    /// The value of [`Recover::confirm`] that confirms this plan.
    pub confirm: String,
    /// The new epoch's first revision; `None` until the recovery is done.
    pub revision: Option<u64>,
}

/// A description of a recovery from a lost majority. It is stored in the cluster's state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RecoveryRecord {
    /// The epoch that begins.
    #[serde(alias = "generation")] // its name in earlier versions
    pub epoch: u64,
    /// The epoch that ended.
    #[serde(alias = "fromGeneration")]
    pub from_epoch: u64,
    /// When the recovery was confirmed, RFC 3339; "" for a plan.
    pub time: String,
    /// The node that coordinated the recovery.
    pub coordinator: String,
    /// The node whose log the new epoch starts with.
    pub winner: String,
    /// That log's last term.
    pub last_term: u64,
    /// That log's last index.
    pub last_index: u64,
    /// The highest index that a survivor knew to be committed. Later entries of the chosen log are kept as well.
    pub commit_index: u64,
    /// What may have been lost, in a sentence.
    pub may_be_lost: String,
    /// Every member of the last configuration.
    pub members: Vec<RecoveryMember>,
}

/// A description of a restore: all members were lost, and the cluster started again from a snapshot in the object store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RestoreRecord {
    /// The epoch that begins.
    #[serde(alias = "generation")] // its name in earlier versions
    pub epoch: u64,
    /// When the node `founder` reserved the epoch for itself in the object store, RFC 3339.
    pub time: String,
    /// The node that began the epoch.
    pub founder: String,
    /// URL of the snapshot; "" if there was none.
    pub source: String,
    /// When the snapshot was taken, RFC 3339, by the clock of the leader that took it.
    pub snapshot_time: String,
    /// How old the snapshot was.
    pub age_seconds: u64,
    /// The epoch in which the snapshot was taken.
    #[serde(alias = "fromGeneration")]
    pub from_epoch: u64,
    /// The term of the last log entry in the snapshot.
    pub last_term: u64,
    /// The index of that entry.
    pub last_index: u64,
    /// The store's revision in the snapshot.
    pub revision: u64,
    /// Newer snapshots that could not be used, each with the reason.
    pub skipped: Vec<String>,
    /// What may have been lost, in a sentence.
    pub may_be_lost: String,
}

/// A member at the time of a recovery.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RecoveryMember {
    /// Node name.
    pub name: String,
    /// Incarnation, 16 hex digits.
    pub incarnation: String,
    /// `voter`, or `standby` for a member without a vote.
    pub role: String,
    /// Why the member counts as dead; "" for a survivor.
    #[serde(rename = "dead")]
    pub dead_reason: String,
    /// Last term of a survivor's log.
    pub last_term: u64,
    /// Last index of a survivor's log.
    pub last_index: u64,
}

/// Announce that a node's machine will be taken away (`POST /kagero/v1/evictions`).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Evict {
    /// Node name.
    pub node: String,
    /// The time until the machine is taken away, in milliseconds; at most [`EVICT_MS_MAX`].
    pub in_ms: u64,
}

/// The maximum time between an [`Evict`] announcement and the termination of the machine: one day.
pub const EVICT_MS_MAX: u64 = 24 * 60 * 60 * 1_000;

/// The answer to [`Evict`]: the announcement as it was recorded. The machine has not been taken away yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Evicted {
    /// Node name.
    pub node: String,
    /// The incarnation that the announcement is for, 16 hex digits.
    pub incarnation: String,
    /// When it was announced, RFC 3339.
    pub since: String,
    /// When the machine may be taken away, RFC 3339.
    pub deadline: String,
}

/// One Raft member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MemberStatus {
    /// Node name.
    pub name: String,
    /// Incarnation, 16 hex digits.
    pub incarnation: String,
    /// `host:port` of the peer protocol.
    pub address: String,
    /// `host:port` of the API.
    pub api: String,
    /// `leader`, `voter`, `learner`.
    pub role: String,
    /// The highest log index that is known to be replicated to this member.
    pub matched: u64,
    /// The number of entries by which this member lags behind the leader's last index.
    pub lag: u64,
    /// Milliseconds since this member last responded to the leader; 0 for the leader.
    pub silent_ms: u64,
}

/// Sent to the actors that work only on the leader: this node leads from now on. All log entries of earlier terms have
/// been applied to `view`.
#[derive(Message, Clone, Debug)]
#[rtype(result = "()")]
pub struct BecameLeader {
    /// The term in which this node leads.
    pub term: u64,
    /// The state when this node became the leader; [`Applied`] messages carry all later changes.
    pub view: View,
}

/// Sent to the actors that work only on the leader: this node no longer leads, so the actors drop their state.
#[derive(Message, Clone, Copy, Debug)]
#[rtype(result = "()")]
pub struct LostLeadership;

/// Sent to the actors that work only on the leader, while this node leads: these changes were committed and applied.
#[derive(Message, Clone, Debug)]
#[rtype(result = "()")]
pub struct Applied {
    /// The state after the changes.
    pub view: View,
    /// The changes, in order.
    pub events: Arc<Vec<Event>>,
}

/// Like [`Submit`], but each request fails with `NotLeader` unless this node leads in this term.
#[derive(Message)]
#[rtype(result = "Vec<Result<Reply, Status>>")]
pub struct SubmitInTerm(pub kagero_raft::Term, pub Vec<Request>);
