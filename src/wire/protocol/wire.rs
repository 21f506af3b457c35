//! The frames that nodes exchange: one enum for each direction. `dial.rs` opens the connections, and `server.rs`
//! answers.
//!
//! - A *session* is the leader's connection to one node, over which the leader assigns pods.
//! - An *incarnation* is one process of a node, identified by its Raft id.
//! - An *epoch* is a generation of the cluster. A new epoch begins with each recovery or restore.
//! - A *worker* is a node that joined with a token, and has no replica of the cluster's state.

use std::collections::BTreeMap;
use std::net::IpAddr;

use bytes::Bytes;
use kagero_raft::{ClusterId, Configuration, Envelope, PeerId, Position, RecoveryReport};
use kagero_records::pod_network::PodNetworkInfo;
use kagero_resource::cache::usage::NodeUsage;
use kagero_resource::pod_certificate::Verdict;
use kagero_resource::{Reply, Request, Status};
use kagero_store::{Outcome, Record, Revision};
use serde::{Deserialize, Serialize};

use super::commit::{Commit, ProposeError};
use super::images::{ImageAnswer, ImageCall};
use super::messages::{ClusterStatus, OpenLog};
use super::node_messages::{HeldPod, NodeDescription, PodEvent, PodReport, WireMap, WirePod};
use super::recovery::{BeginEpoch, MakePromise};
use super::standing::{AskBacking, HandOver, Standing};
use super::streams::{FromPod, ToPod};
use super::workers::{
    CertificateRequest, IssuedCertificate, PodCertificateCall, PodName, StateUpdatePart,
    TopicRequest,
};

/// A node's addresses and properties. The contact is stored in two places: in the Raft configuration, and in the Node
/// object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[expect(
    clippy::struct_excessive_bools,
    reason = "each is a field of the protocol"
)]
pub struct Contact {
    /// Node name.
    pub name: String,
    /// `host:port` of the peer protocol.
    pub address: String,
    /// `host:port` of the API.
    pub api: String,
    /// The machine's id, which stays the same across restarts.
    pub machine_id: String,
    /// The id of the machine's current boot.
    pub boot_id: String,
    /// Whether the node may be a voter.
    pub may_vote: bool,
    /// The labels that the operator gave to the node.
    pub labels: BTreeMap<String, String>,
    /// The node understands [`Call::Commit`]. Earlier versions do not send this field.
    #[serde(rename = "takesCommits", default)]
    pub supports_commit: bool,
    /// The node understands the Raft message `Idle`. Earlier versions do not send this field.
    #[serde(default)]
    pub supports_idle: bool,
    /// The node keeps a copy of the state on its disk while it has a replica. Earlier versions do not send this field.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keeps_copy: bool,
    /// The largest cluster state that the node can hold, in bytes; 0 from versions that do not send it.
    #[serde(default)]
    pub state_quota: u64,
    /// The ranges from which the node's pod range is allocated (`--pod-cidr`). The allocation happens when the node
    /// registers.
    #[serde(default)]
    pub pod_cidr: Option<String>,
    /// The node's gateway address in its previous pod range. The node gets that range again if the range is still free.
    #[serde(default)]
    pub pod_gateway: Option<IpAddr>,
    /// The name of the token with which the node joined; `None` if the node has the cluster's secret. The member that
    /// admits the node sets this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
    /// The id that a worker's certificate gives to the worker's process. It distinguishes processes with the same node
    /// name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub process: Option<String>,
    /// True if pods reach the API server at the address of their gateway, with the port from the field `api`. Pods need
    /// this if `api` is a loopback address, or if `api` is not in the pods' first address family.
    #[serde(default)]
    pub api_at_gateway: bool,
    /// How the node's pods are reached from other machines.
    #[serde(default, skip_serializing_if = "PodNetworkInfo::is_default")]
    pub pod_network: PodNetworkInfo,
}

impl Contact {
    /// Encodes the contact in the format of the Raft configuration.
    pub fn encode(&self) -> Bytes {
        Bytes::from(serde_json::to_vec(self).expect("a contact has only string keys"))
    }

    /// Decodes a contact from the format of the Raft configuration.
    pub fn decode(bytes: &[u8]) -> Result<Self, serde_json::Error> {
        serde_json::from_slice(bytes)
    }
}

/// Frames from the side that dialled.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum FromDialler {
    /// Raft messages. They are not answered.
    Raft(Vec<Envelope>),
    /// A request. The response is a [`FromListener::Answer`] with the same id.
    Call {
        /// Unique on the connection.
        id: u64,
        /// The request.
        call: Call,
    },
    /// A message in the leader's session with a node. Each session has its own connection.
    #[serde(rename = "Link")]
    Session(ToNode),
    /// Stream a log, on a connection of its own.
    ReadLog(OpenLog),
    /// The reader has read this many chunks of the log, so the other side may send that many more.
    #[serde(rename = "LogTaken")]
    LogAck(usize),
    /// Connect to a command, container or port in a pod, on a connection of its own.
    Stream(ToPod),
    /// Subscribe to the objects that a node without a replica needs, and to their changes. Uses its own connection.
    #[serde(rename = "Follow")]
    WatchState,
    /// Replaces the objects of `WatchState` by those of a topic. It is sent only after `WatchState`, where an earlier
    /// version takes any frame as the end of the connection, and logs no error.
    Subscribe(TopicRequest),
}

/// Frames from the side that listens.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum FromListener {
    /// The answer to a call.
    Answer {
        /// The call's id.
        id: u64,
        /// The answer, or the error.
        answer: Result<Answer, Status>,
    },
    /// A node's message in its session with the leader.
    #[serde(rename = "Link")]
    Session(ToLeader),
    /// A chunk of a log. An empty chunk signals that the log is open. The last chunk is followed by
    /// [`FromListener::LogEnded`], and then the connection is closed.
    Log(Bytes),
    /// The log has ended. Contains the error, if there was one.
    LogEnded(Option<Status>),
    /// A frame from the command, container or port in the pod.
    Stream(FromPod),
    /// The response to [`FromDialler::WatchState`].
    #[serde(rename = "News")]
    StateUpdate(StateUpdatePart),
    /// The response to [`FromDialler::Subscribe`].
    TopicUpdate {
        /// The revision of the state from which the update was taken.
        revision: Revision,
        /// The changed records.
        part: StateUpdatePart<Record>,
    },
    /// The node may not have the topic, for this reason.
    TopicRefused(String),
}

/// Frames from the side that listens, on a connection for calls. It succeeds [`FromListener`] there.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum ToCaller {
    /// Without a warning, it has the bytes of [`FromListener::Answer`].
    Answer(Answered),
}

/// The answer to a call.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Answered {
    /// The call's id.
    pub id: u64,
    /// The answer, or the error.
    pub answer: Result<Answer, Status>,
    /// What the user on whose behalf the call was made should know.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

impl Answered {
    /// Without a warning.
    pub fn new(id: u64, answer: Result<Answer, Status>) -> Self {
        Self {
            id,
            answer,
            warning: None,
        }
    }
}

/// A request to another node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Call {
    /// Get the node's [`Identity`].
    #[serde(rename = "Who")]
    GetIdentity,
    /// Become a member of this new cluster. The node that bootstraps the cluster sends this call, after every seed (a
    /// node whose address the operator configured) has answered that it is in no cluster.
    #[serde(rename = "Form")]
    Bootstrap {
        /// The new cluster.
        cluster: ClusterId,
        /// Its first configuration.
        configuration: Configuration,
    },
    /// Admit this incarnation to the cluster. A node that is not the leader forwards the call once to the leader.
    Join {
        /// The incarnation.
        id: PeerId,
        /// How it is reached.
        contact: Contact,
        /// True if this process was admitted before. If a later process has since taken the node name, this process
        /// must not take the name back.
        #[serde(rename = "again", default)]
        is_rejoin: bool,
        /// Whether the receiver may forward the call. False after one forwarding, so that two nodes with outdated
        /// information about the leader cannot send the call back and forth.
        forward: bool,
    },
    /// Commit transactions that the sender has prepared (leader only).
    Commit(Box<Commit>),
    /// Describe the cluster (leader only).
    #[serde(rename = "Describe")]
    GetClusterStatus,
    /// Get the current resource usage of all nodes and pods (leader only).
    #[serde(rename = "Measure")]
    GetUsage,
    /// Get the node's identity and Raft state, to plan a recovery.
    GetRecoveryReport,
    /// Promise to take no further part in the current epoch.
    Promise(MakePromise),
    /// Begin the epoch that was promised to the receiving node.
    #[serde(rename = "Begin")]
    BeginEpoch(BeginEpoch),
    /// Allow the sender to restore the cluster from its copy. Sent only to a node that has reported its memory.
    Back(Box<AskBacking>),
    /// Go on without a voter that is stopping (leader only). Sent only to a leader that has reported its standing.
    HandOver(HandOver),
    /// Issue a certificate to a worker that presents its join token.
    GetCertificate(Box<CertificateRequest>),
    /// Create the service account tokens for one of the sender's pods.
    GetTokens(PodName),
    /// A request about pushed images.
    Image(ImageCall),
    /// Request a certificate for one of the sender's pods, or get the result of that request.
    GetPodCertificate(Box<PodCertificateCall>),
    /// Plan and commit a write for a node without a replica. Earlier versions do not know this call, so it is sent
    /// only to a member that has answered [`FromDialler::Subscribe`].
    Write(Box<Request>),
    /// Get the changes of the charts' history. Sent only to a member whose standing says that it keeps one.
    GetHistory {
        /// The incarnation that must answer, because each counts its own versions.
        of: PeerId,
        /// The version in its last answer, or 0.
        after: u32,
    },
}

/// The answer to a [`Call`]. Each variant names the call that it answers.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Answer {
    /// Answers `GetIdentity`.
    #[serde(rename = "Who")]
    Identity(Identity),
    /// Answers `Bootstrap`: the node now belongs to the new cluster.
    #[serde(rename = "Formed")]
    Bootstrapped,
    /// Answers `Join`: the cluster that the incarnation joins.
    Joined(ClusterId),
    /// Answers `Commit`: the outcome of each transaction, in order.
    Committed(Vec<Result<Outcome, ProposeError>>),
    /// Answers `GetClusterStatus`.
    #[serde(rename = "Described")]
    ClusterStatus(ClusterStatus),
    /// Answers `GetUsage`: the resource usage, by node name.
    #[serde(rename = "Measured")]
    Usage(Vec<(String, NodeUsage)>),
    /// Answers `GetRecoveryReport`.
    #[serde(rename = "Testified")]
    RecoveryReport(RecoveryReport),
    /// Answers `Promise`: the end of the node's log. After the promise, the log no longer changes.
    Promised(Position),
    /// Answers `BeginEpoch`: the epoch's first revision.
    #[serde(rename = "Begun")]
    EpochBegun(Revision),
    /// Answers `Back` and `HandOver`.
    Agreed,
    /// Answers `GetCertificate`.
    Certificate(IssuedCertificate),
    /// Answers `GetTokens`: the pod's tokens, by token name.
    Tokens(BTreeMap<String, String>),
    /// Answers `Image`.
    Image(ImageAnswer),
    /// Answers `GetPodCertificate`.
    PodCertificate(Verdict),
    /// Answers `Write`.
    Written(Reply),
    /// Answers `GetHistory`.
    History {
        /// The version that the changes lead to.
        version: u32,
        /// The changes, in the format of `history/table.rs`.
        rows: Bytes,
    },
}

/// A node's identity, and what it knows of its cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// The node's incarnation.
    pub id: PeerId,
    /// How the node is reached.
    pub contact: Contact,
    /// The cluster it belongs to, if any.
    pub cluster: Option<ClusterId>,
    /// The leader's peer address, if the node knows a leader.
    pub leader: Option<String>,
    /// The cluster's complete list of members, if this node leads. Empty if this node does not lead, because then its
    /// list may be outdated.
    #[serde(default)]
    pub members: Vec<PeerId>,
    /// True if the node is in no cluster, but a leader tried to reach an earlier process of the same node. This proves
    /// that the earlier process's cluster still exists.
    #[serde(rename = "called", default)]
    pub contacted_by_leader: bool,
    /// True if the node is in no cluster yet, but may start a new cluster at any time. The node has already proposed
    /// that cluster, or reserved it in the object store.
    #[serde(rename = "bootstraps", default)]
    pub is_bootstrapping: bool,
    /// API addresses of the cluster's members, for nodes that hold no replica.
    #[serde(rename = "apis")]
    pub api_addresses: Vec<String>,
    /// Peer addresses of the cluster's members.
    #[serde(rename = "replicas", default)]
    pub peer_addresses: Vec<String>,
    /// `None` from earlier versions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub standing: Option<Box<Standing>>,
}

/// Messages from the leader to a node in their session.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum ToNode {
    /// Opens the session. A node obeys the leader with the highest (epoch, term) that it has seen.
    Open {
        /// The cluster and epoch.
        cluster: ClusterId,
        /// The leader's term.
        term: u64,
        /// The incarnation that the leader wants to reach.
        to: PeerId,
        /// The leader's peer address; "" if not sent. If an incarnation other than `to` receives this message, it uses
        /// the address to find the cluster.
        #[serde(default)]
        leader: String,
        /// The address range of the node's pods, from its Node object.
        #[serde(default)]
        pod_range: Option<String>,
    },
    /// ConfigMaps and Secrets that the node's pods read. These pods were assigned earlier, or follow in the next
    /// `Assign`.
    Maps(Vec<WireMap>),
    /// Some of the pods for the `upsert` list of the next `Assign`. Used when the whole list does not fit into one frame.
    #[serde(rename = "Part")]
    AssignPart(Vec<WirePod>),
    /// Pods that this node must run.
    Assign {
        /// True if `upsert` is the full set, so that the node must remove all other pods.
        full: bool,
        /// New or changed pods.
        upsert: Vec<WirePod>,
        /// UIDs of pods that are not wanted any more.
        remove: Vec<String>,
    },
    /// Asks for the node's description, which also shows that the node is alive.
    Poll,
    /// Allows the node to run unique pods (pods that must never run on two machines at once) for a limited time; see
    /// `lease.rs`. The leader received the `NodeDescription` with this number, and afterwards a quorum confirmed that
    /// the leader still leads. The lease starts at the time when the node sent the description. Only nodes that number
    /// their descriptions get leases.
    Lease {
        /// The description's number.
        number: u64,
        /// Whether the node may also start its unique pods. True if no other node can still be running them.
        start: bool,
    },
}

/// Messages from a node to the leader in their session.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum ToLeader {
    /// The pods that the node still has from a leader of an earlier epoch. The node sends them to a leader of a later
    /// epoch, before `Opened`. The new leader's store may lack these pods, and the leader must know about them before it
    /// assigns pods.
    #[serde(rename = "Holds")]
    HeldPods(Vec<HeldPod>),
    /// The session is open. Contains the node's description.
    Opened(NodeDescription),
    /// The session is refused, for this reason.
    Refused(String),
    /// The states of these pods have changed.
    Reports(Vec<PodReport>),
    /// Answer to `Poll`.
    Alive(NodeDescription),
    /// The node's machine will be taken away in this many milliseconds; `None` withdraws the announcement.
    #[serde(rename = "Evicting")]
    TerminationNotice(Option<u64>),
    /// Events to write about the node's pods.
    #[serde(rename = "Notes")]
    PodEvents(Vec<PodEvent>),
}
