//! [`Commit`] carries a node's transactions to the leader, which proposes them to Raft. [`ProposeError`] says why a
//! proposal was not executed, or why its outcome is unknown.

use kagero_raft::{Rejected, Term};
use kagero_resource::Status;
use kagero_store::{Outcome, ProposalId, Revision, Transaction};
use kagero_transport::memory::MemoryUsage;
use serde::{Deserialize, Serialize};

/// The maximum number of Events in the state. New Events beyond this number are rejected. While there are more than
/// 10,000 Events, the controller `control::EventTtl` deletes thousands of Events per second. So only a client that
/// creates Events even faster reaches this limit.
pub const EVENTS_MAX: usize = 20_000;
/// Seconds after which a client may try a refused Event again.
const EVENTS_RETRY_AFTER_SECONDS: u32 = 5;
/// The same for a large write that was refused because the leader's cache is behind.
const CACHE_RETRY_AFTER_SECONDS: u32 = 1;

/// Transactions that a node has planned (computed from API requests and its copy of the state). The leader commits
/// them.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Commit {
    /// The leader proposes the transactions only if this is its current term.
    pub term: Term,
    /// The planning node's wall clock, milliseconds since the Unix epoch.
    pub time_ms: i64,
    /// Set if the transactions were also sent to an earlier leader, which may have committed them. The value is the
    /// revision of the state on which they were planned.
    #[serde(rename = "asked_before")]
    pub retry_planned_at: Option<Revision>,
    /// The transactions. Each transaction succeeds or fails independently of the others.
    pub transactions: Vec<(ProposalId, Transaction)>,
}

/// The leader's answer to a [`Commit`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Committed {
    /// The outcome of each transaction, in order.
    pub outcomes: Vec<Result<Outcome, ProposeError>>,
    /// Why the changes may not outlast a crash or a reboot.
    pub warning: Option<String>,
}

/// Why a proposal was not executed, or why its outcome is unknown.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum ProposeError {
    /// The proposal was not accepted, so it was certainly not executed.
    #[error(transparent)]
    Rejected(#[from] Rejected),
    /// Another leader's entry replaced the proposal in the log, so the proposal was certainly not executed.
    #[error("another leader replaced the proposal")]
    Replaced,
    /// The proposal may or may not have been executed.
    #[error("the proposal's outcome is unknown")]
    Unknown,
    /// An earlier leader may have executed the proposal, but the store no longer remembers the outcome.
    #[error("the proposal's outcome is not remembered any more")]
    Forgotten,
    /// The proposal exceeds one of the leader's limits, so it was not executed.
    #[error(transparent)]
    Refused(#[from] Refused),
    /// This node has no replica of the state, because it is not a member of a cluster.
    #[error("this node is not a member of a cluster")]
    NotMember,
}

/// Why a write was refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refused {
    /// The state would be larger than the quota. A quota of 0 means that the member's disk takes nothing more.
    #[error("{}", no_space(*.used, *.growth, *.quota, .node))]
    NoSpace {
        /// Bytes that the state takes.
        used: u64,
        /// Bytes that the write would add.
        growth: u64,
        /// The quota, in bytes.
        quota: u64,
        /// The member whose quota is the smallest.
        node: String,
    },
    /// The leader's process has too little memory left.
    #[error(
        "the leader's process needs {} of the {} MiB of memory that it may use: new objects are refused, and above 55 % \
         also most updates. Delete objects that nobody needs, or give the nodes more memory",
        resident >> 20, limit >> 20
    )]
    NoMemory {
        /// Bytes that the process takes, or has reserved for decoding pods.
        resident: u64,
        /// Bytes that the process may use.
        limit: u64,
    },
    /// There are too many Events.
    #[error("there are {EVENTS_MAX} Events already, and older ones are being removed")]
    TooManyEvents,
    /// The leader has not decoded earlier writes for its scheduler and controllers yet.
    #[error("the leader is still busy with earlier writes of large objects; try again in a second")]
    CacheBehind,
}

fn no_space(used: u64, growth: u64, quota: u64, node: &str) -> String {
    if quota == 0 {
        return format!(
            "the disk of node {node} is full or broken, so this change could not be kept. Make room in its --data-dir; \
             deleting objects still works (see `kagero status`)"
        );
    }
    format!(
        "the cluster's state is full: it takes {} MiB of memory, this write adds {} KiB, and the quota of node {node} is \
         {} MiB. Delete objects that nobody needs, or raise --state-quota (by default a share of the node's memory)",
        used.div_ceil(1 << 20),
        growth.div_ceil(1 << 10),
        quota >> 20
    )
}

impl From<MemoryUsage> for Refused {
    fn from(MemoryUsage { resident, limit }: MemoryUsage) -> Self {
        Self::NoMemory { resident, limit }
    }
}

impl Refused {
    /// The error that a client receives. kube-apiserver returns 500 when etcd has no space, but 507 is more precise.
    /// The 507 response has no `Retry-After` header, so clients do not retry the write automatically.
    #[doc(hidden)]
    pub fn status(&self) -> Status {
        match self {
            Self::NoSpace { .. } | Self::NoMemory { .. } => {
                Status::new(507, "InsufficientStorage", self.to_string())
            }
            Self::TooManyEvents => {
                Status::too_many_requests(self.to_string(), EVENTS_RETRY_AFTER_SECONDS)
            }
            Self::CacheBehind => {
                Status::too_many_requests(self.to_string(), CACHE_RETRY_AFTER_SECONDS)
            }
        }
    }
}
