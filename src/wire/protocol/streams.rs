//! The frames that two nodes exchange to connect a client to a pod, for `kubectl exec`, `attach` and `port-forward`.
//!
//! Each client has its own connection between the two nodes, which does not depend on the leader. So a client's stream
//! survives a change of leader. Each side has at most [`STREAM_CHUNKS_MAX`] unacknowledged chunks in flight.

use actix::prelude::*;
use bytes::Bytes;
use kagero_resource::Status;
use kagero_transport::exec::{Exec, ExecOutput, TerminalSize};
use serde::{Deserialize, Serialize};

/// The maximum number of chunks in flight in each direction. At this limit, the sender waits.
pub const STREAM_CHUNKS_MAX: usize = 16;

/// Connects a client to a command, container or port in a pod, on any node.
#[derive(Message, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[rtype(result = "Result<Exec, Status>")]
pub struct OpenStream {
    /// Node the pod is bound to.
    pub node: String,
    /// Pod's namespace.
    pub namespace: String,
    /// Pod's name.
    pub pod: String,
    /// Pod's UID.
    pub uid: String,
    /// What to connect to.
    pub target: StreamTarget,
}

/// Like [`OpenStream`], but the pod must be on the node that handles this message.
#[derive(Message, Clone, Debug)]
#[rtype(result = "Result<Exec, Status>")]
pub struct ConnectStream(pub OpenStream);

/// What a client is connected to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StreamTarget {
    /// A new command in a container.
    Exec {
        /// The container's name.
        container: String,
        /// The program and its arguments.
        command: Vec<String>,
        /// Whether the client sends standard input.
        stdin: bool,
        /// Whether the command has a terminal.
        terminal: bool,
    },
    /// The input and output of the container's main process.
    Attach {
        /// The container's name.
        container: String,
        /// Whether the client sends standard input.
        stdin: bool,
    },
    /// A TCP port.
    Port(u16),
    /// A report about the whole node; the pod's fields are empty. Older versions do not know this target, and their Nodes
    /// have no port in `status.daemonEndpoints`.
    Node(NodeReport),
}

/// A text that the kubelet serves to monitoring programs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeReport {
    /// The metrics of the node's process, the numbers of its pods, and the space in their volumes.
    Metrics,
    /// All metrics of containers.
    Cadvisor,
    /// The CPU and memory of containers, for metrics-server.
    Resource,
    /// The node, its pods and their volumes, in JSON.
    Summary,
}

impl NodeReport {
    /// All reports, in the order of their numbers.
    pub const ALL: [Self; 4] = [Self::Metrics, Self::Cadvisor, Self::Resource, Self::Summary];

    /// The path at which the report is served.
    pub const fn path(self) -> &'static str {
        match self {
            Self::Metrics => "/metrics",
            Self::Cadvisor => "/metrics/cadvisor",
            Self::Resource => "/metrics/resource",
            Self::Summary => "/stats/summary",
        }
    }

    /// The report that is served at this path.
    pub fn at(path: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|report| report.path() == path)
    }
}

/// Frames from the client's side.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum ToPod {
    /// Opens the stream. This is the first frame.
    Open(OpenStream),
    /// A chunk of input.
    Input(Bytes),
    /// There is no more input.
    InputEnded,
    /// The terminal's size has changed.
    Size(TerminalSize),
    /// The client has read this many output chunks, so the pod's side may send that many more.
    #[serde(rename = "Taken")]
    OutputAck(usize),
}

/// Frames from the pod's side.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum FromPod {
    /// The stream is open. The first frame is always either `Opened` or `Refused`.
    Opened {
        /// Whether the target accepts input.
        stdin: bool,
        /// Whether the target has a terminal.
        terminal: bool,
    },
    /// The stream could not be opened.
    Refused(Status),
    /// A chunk of output, or the end of the output.
    Output(ExecOutput),
    /// The pod has read this many input chunks, so the client's side may send that many more.
    #[serde(rename = "Taken")]
    InputAck(usize),
}
