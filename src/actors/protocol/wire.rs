//! The frames that nodes exchange: one enum for each direction. `dial.rs` opens the connections, and `server.rs`
//! answers.

use std::collections::BTreeMap;
use std::net::IpAddr;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::commit::{Commit, ProposeError};
use super::images::{ImageAnswer, ImageCall};
use super::messages::{ClusterStatus, OpenLog};
use super::node_messages::{HeldPod, NodeDescription, PodNote, PodReport, WireAssignment, WireMap};
use super::recovery::{BeginEpoch, MakePromise};
use super::streams::{FromPod, ToPod};
use super::workers::{
    CertificateRequest, IssuedCertificate, NewsPart, PodCertificateWish, PodName,
};
use crate::env::data_plane::mode::PodNetworkInfo;
use crate::raft::{ClusterId, Configuration, Envelope, PeerId, Position, RecoveryReport};
use crate::resource::Status;
use crate::resource::cache::usage::NodeUsage;
use crate::resource::pod_certificate::Verdict;
use crate::store::{Outcome, Revision};

/// How a node is reached, and its properties. Stored beside its id in the Raft configuration, and in its Node object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Contact {
    /// Node name.
    pub name: String,
    /// `host:port` of the peer protocol.
    pub address: String,
    /// `host:port` of the API.
    pub api: String,
    /// The machine's id, which stays the same over restarts.
    pub machine_id: String,
    /// The id of the machine's current boot.
    pub boot_id: String,
    /// Whether the node may be a voter.
    pub may_vote: bool,
    /// Labels that its operator gave it.
    pub labels: BTreeMap<String, String>,
    /// The node understands [`Call::Commit`]. Earlier versions do not send this field.
    #[serde(default)]
    pub takes_commits: bool,
    /// The largest cluster state that the node can hold, in bytes; 0 from versions that do not send it.
    #[serde(default)]
    pub state_quota: u64,
    /// The ranges from which the node's pod range is allocated (`--pod-cidr`). Read when its registration is planned.
    #[serde(default)]
    pub pod_cidr: Option<String>,
    /// The node's gateway address in the pod range that it used before. It gets that range again if it is still free.
    #[serde(default)]
    pub pod_gateway: Option<IpAddr>,
    /// The name of the token with which it joined; `None` if it has the cluster's secret. Set by the admitting member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
    /// The process id from its certificate. It distinguishes processes that got the same name with their tokens.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub process: Option<String>,
    /// True if pods reach the API at their gateway, on the same port. That is the case if `api` is a loopback address
    /// or is not in the pods' first address family.
    #[serde(default)]
    pub api_at_gateway: bool,
    /// How its pods are reached from other machines.
    #[serde(default, skip_serializing_if = "PodNetworkInfo::is_default")]
    pub pod_network: PodNetworkInfo,
}

impl Contact {
    /// Encodes it as it is stored in the Raft configuration.
    pub fn encode(&self) -> Bytes {
        Bytes::from(serde_json::to_vec(self).expect("a contact has only string keys"))
    }

    /// Decodes it from the Raft configuration.
    pub fn decode(bytes: &[u8]) -> Result<Self, serde_json::Error> {
        serde_json::from_slice(bytes)
    }
}

/// Frames from the side that dialled.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum FromDialler {
    /// Raft messages. They are not answered.
    Raft(Vec<Envelope>),
    /// A request, which [`FromListener::Answer`] with the same id answers.
    Call {
        /// Unique on the connection.
        id: u64,
        /// The request.
        call: Call,
    },
    /// A message in the leader's session with a node, which has a connection of its own.
    Link(ToNode),
    /// Stream a log, on a connection of its own.
    ReadLog(OpenLog),
    /// The reader has read this many chunks of the log, so the same number may be sent again.
    LogTaken(usize),
    /// Connect to something in a pod, on a connection of its own.
    Stream(ToPod),
    /// Send the objects that a node without a replica needs, now and whenever they change, on a connection of its own.
    Follow,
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
    Link(ToLeader),
    /// A chunk of a log. An empty chunk signals that the log is open. The last chunk is followed by
    /// [`FromListener::LogEnded`], and then the connection is closed.
    Log(Bytes),
    /// The log has ended; with the error, if there was one.
    LogEnded(Option<Status>),
    /// From the command, container or port in the pod.
    Stream(FromPod),
    /// The response to [`FromDialler::Follow`].
    News(NewsPart),
}

/// A request to another node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Call {
    /// Get the node's [`Identity`].
    Who,
    /// Become a member of this new cluster. Sent by the node that bootstraps it, once every seed has answered that it
    /// is in no cluster.
    Form {
        /// The new cluster.
        cluster: ClusterId,
        /// Its first configuration.
        configuration: Configuration,
    },
    /// Admit this incarnation to the cluster. A node that does not lead forwards it once to the leader.
    Join {
        /// The incarnation.
        id: PeerId,
        /// How it is reached.
        contact: Contact,
        /// It was admitted before, so it must not take its name from a later process that has it now.
        #[serde(default)]
        again: bool,
        /// False once forwarded, so that two nodes with outdated information cannot send it back and forth.
        forward: bool,
    },
    /// Commit transactions that the sender has planned (leader only).
    Commit(Box<Commit>),
    /// Describe the cluster (leader only).
    Describe,
    /// Get the current resource usage of all nodes and pods (leader only).
    Measure,
    /// Get the node's identity and Raft state, to plan a recovery.
    GetRecoveryReport,
    /// Promise to take no further part in the current epoch.
    Promise(MakePromise),
    /// Begin the epoch that was promised to the receiving node.
    Begin(BeginEpoch),
    /// Give a worker a certificate for its token.
    GetCertificate(Box<CertificateRequest>),
    /// Create the tokens for one of the sender's pods.
    GetTokens(PodName),
    /// A request about pushed images.
    Image(ImageCall),
    /// Request a certificate for one of the sender's pods, or get the result of that request.
    GetPodCertificate(Box<PodCertificateWish>),
}

/// The answer to a [`Call`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Answer {
    /// To `Who`.
    Who(Identity),
    /// To `Form`: the node belongs to that cluster now.
    Formed,
    /// To `Join`: the cluster that the incarnation joins.
    Joined(ClusterId),
    /// To `Commit`: the outcome of each transaction, in order.
    Committed(Vec<Result<Outcome, ProposeError>>),
    /// To `Describe`.
    Described(ClusterStatus),
    /// To `Measure`: by node.
    Measured(Vec<(String, NodeUsage)>),
    /// To `GetRecoveryReport`.
    Testified(RecoveryReport),
    /// To `Promise`: how far the node's log reaches. This does not change any more.
    Promised(Position),
    /// To `Begin`: the epoch's first revision.
    Begun(Revision),
    /// To `GetCertificate`.
    Certificate(IssuedCertificate),
    /// To `GetTokens`: by their names.
    Tokens(BTreeMap<String, String>),
    /// To `Image`.
    Image(ImageAnswer),
    /// To `GetPodCertificate`.
    PodCertificate(Verdict),
}

/// A node's identity, and what it knows of its cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    /// Its incarnation.
    pub id: PeerId,
    /// How it is reached.
    pub contact: Contact,
    /// The cluster it belongs to, if any.
    pub cluster: Option<ClusterId>,
    /// The leader's peer address, if it knows one.
    pub leader: Option<String>,
    /// The cluster's members if this node leads, so a node that is not listed is not a member. Empty if it does not lead,
    /// because it may lag behind.
    #[serde(default)]
    pub members: Vec<PeerId>,
    /// The node is in no cluster, but a leader tried to reach an earlier process of the same node. So the cluster of
    /// that process is alive.
    #[serde(default)]
    pub called: bool,
    /// The node is in no cluster, but may at any moment start the cluster that it has claimed or proposed.
    #[serde(default)]
    pub bootstraps: bool,
    /// API addresses of the cluster's members, for nodes that hold no replica.
    pub apis: Vec<String>,
    /// Their peer addresses.
    #[serde(default)]
    pub replicas: Vec<String>,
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
        /// The leader's peer address, in case another incarnation answers and needs to find the cluster; "" if not sent.
        #[serde(default)]
        leader: String,
        /// The range of the node's pods, from its Node.
        #[serde(default)]
        pod_range: Option<String>,
    },
    /// ConfigMaps and Secrets that pods of the next `Assign`, or of earlier ones, read.
    Maps(Vec<WireMap>),
    /// Part of the next `Assign`'s `upsert`, which would be too large for one frame.
    Part(Vec<WireAssignment>),
    /// Pods that this node must run.
    Assign {
        /// True if pods that are not in `upsert` are not wanted.
        full: bool,
        /// New or changed pods.
        upsert: Vec<WireAssignment>,
        /// UIDs of pods that are not wanted any more.
        remove: Vec<String>,
    },
    /// Asks for the node's description, which also shows that the node is alive.
    Poll,
    /// A lease for unique pods: the leader received the description with this number, and then a quorum confirmed that
    /// it leads. The lease counts from when the description was sent. Only for nodes that number their descriptions.
    Lease {
        /// The description's number.
        number: u64,
        /// True if no other node can still be running the unique pods assigned to this node.
        start: bool,
    },
}

/// Messages from a node to the leader in their session.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum ToLeader {
    /// The pods that a leader of an earlier epoch assigned to this node and that it still has. Sent before `Opened` to
    /// a leader of a later epoch, because its store may lack them and it must know them before it assigns pods.
    Holds(Vec<HeldPod>),
    /// The session is open; with the node's description.
    Opened(NodeDescription),
    /// The session is refused, for this reason.
    Refused(String),
    /// Pods changed state.
    Reports(Vec<PodReport>),
    /// Answer to `Poll`.
    Alive(NodeDescription),
    /// The node's machine will be taken away in this many milliseconds; `None` withdraws the announcement.
    Evicting(Option<u64>),
    /// Events to write about the node's pods.
    Notes(Vec<PodNote>),
}
