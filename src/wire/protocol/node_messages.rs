//! Messages between two actors of one node. The *session* actor is connected to the leader, and the *agent* runs the
//! pods. Some of the messages are also sent between nodes.
//!
//! These types hold Kubernetes objects as JSON bytes, because the compact binary encodings cannot represent such objects.

use std::collections::BTreeSet;
use std::time::Duration;

use actix::prelude::*;
use bytes::Bytes;
use kagero_records::usage::{PodUsage, Resource, Usage};
use kagero_resource::Status;
use kagero_resource::cache::reads::ReadTarget;
use serde::{Deserialize, Serialize};

use super::messages::{LogOptions, LogStream};

/// How often the node is polled for its description.
pub const POLL_MS: u64 = 2_000;
/// The number of a node's first description. Release c41cf81e, which evicts any pod from a full disk, begins at 1.
#[doc(hidden)]
pub const FIRST_DESCRIPTION: u64 = 1 << 40;

/// The pods that the leader has assigned to this node: either the full set, or the changes since the last message.
#[derive(Message, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[rtype(result = "Result<(), AssignRefused>")]
pub struct AssignPods {
    /// The cluster's epoch: a number that grows with each recovery or restore of the cluster.
    pub epoch: u64,
    /// The leader's term.
    pub term: u64,
    /// True if `upsert` is the full set. The node then stops and removes all other pods.
    pub full: bool,
    /// New and changed ConfigMaps and Secrets that pods on this node read.
    pub maps: Vec<WireMap>,
    /// New and changed pods.
    pub upsert: Vec<WirePod>,
    /// UIDs of pods that no longer exist.
    pub remove: Vec<String>,
}

/// An object that pods on a node read: a ConfigMap, a Secret, or the volume of a PersistentVolumeClaim. The object is
/// sent once, even if many pods read it. It is sent again when it changes. The protocol calls all these objects "maps".
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WireMap {
    /// The object's kind and key.
    #[serde(rename = "read")]
    pub target: ReadTarget,
    /// The object as JSON; `None` if it is gone, or if no pod on the node reads it any more.
    pub object: Option<Bytes>,
}

/// The bytes that a [`WireMap`] takes in a frame, in addition to its name and its object.
const MAP_OVERHEAD_BYTES: usize = 64;

impl WireMap {
    /// The size in a frame, in bytes. The name is counted too, because tens of thousands of objects may be deleted at
    /// once, and their entries contain only names.
    pub fn bytes(&self) -> usize {
        let key = self.target.key();
        let object = self.object.as_ref().map_or(0, Bytes::len);
        MAP_OVERHEAD_BYTES + key.namespace.len() + key.name.len() + object
    }
}

/// A pod that the node must run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WirePod {
    /// The pod's UID.
    pub uid: String,
    /// The Pod as JSON, including its UID and status.
    pub pod: Bytes,
    /// True if it is certain that no other node has ever run this pod.
    #[serde(rename = "fresh", default)]
    pub never_ran: bool,
    /// A signature with which a worker (a node that joined with a token) can prove to later leaders that it was
    /// assigned this pod. Empty for nodes that have the cluster's secret.
    #[serde(rename = "seal", default)]
    pub signature: Bytes,
}

/// Allows this node to run unique pods (pods that must never run on two machines at once) for a limited time. The lease
/// is granted when the leader confirms that it received a reply from this node.
#[derive(Message, Clone, Copy, Debug)]
#[rtype(result = "()")]
pub struct LeasePods {
    /// The cluster's epoch.
    pub epoch: u64,
    /// The leader's term.
    pub term: u64,
    /// When the lease ends, as time since the machine's boot.
    pub until: Duration,
    /// Whether the node may also start its unique pods. True if no other node can still be running them.
    pub start: bool,
}

/// Why an assignment was rejected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum AssignRefused {
    /// The agent has already seen a leader with a higher (epoch, term).
    #[error("a leader of epoch {epoch}, term {term} was heard already")]
    Superseded {
        /// The epoch of that leader.
        epoch: u64,
        /// The term of that leader.
        term: u64,
    },
    /// The agent received an incremental update before it received this leader's full set of pods.
    #[error("send the full set of pods first")]
    FullSetWanted,
    /// The agent has stopped.
    #[error("the agent has stopped")]
    Stopped,
}

/// Sent to the node's session with the leader: the states of these pods have changed.
#[derive(Message, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[rtype(result = "()")]
pub struct PodReports(pub Vec<PodReport>);

/// One pod's state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PodReport {
    /// Namespace.
    pub namespace: String,
    /// Name.
    pub name: String,
    /// UID.
    pub uid: String,
    /// `PodStatus` as JSON.
    pub status: Bytes,
    /// True if the pod is terminating and the node has stopped and removed it. The Pod object may then be deleted.
    pub gone: bool,
}

/// Sent to the node's session with the leader: write Events about these pods.
#[derive(Message, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[rtype(result = "()")]
pub struct WritePodEvents(pub Vec<PodEvent>);

/// An Event that reports something that the pod's status does not show, such as a failed probe.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PodEvent {
    /// Namespace.
    pub namespace: String,
    /// Name.
    pub name: String,
    /// UID.
    pub uid: String,
    /// Whether the Event is a warning.
    pub is_warning: bool,
    /// The Event's reason.
    pub reason: String,
    /// The Event's message.
    pub message: String,
}

/// A pod that a leader of an earlier epoch assigned to this node, and that the node still has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldPod {
    /// The pod's UID.
    pub uid: String,
    /// The pod as it was last assigned.
    pub pod: Bytes,
    /// `PodStatus` as it was last reported.
    pub status: Bytes,
    /// The signature that came with the assignment; see [`WirePod::signature`].
    #[serde(rename = "seal", default)]
    pub signature: Bytes,
}

/// Asks the agent to describe this node, for the Node object and for metrics. The agent first sets up `pod_range`.
#[derive(Message, Clone, Debug, Default, Serialize, Deserialize)]
#[rtype(result = "NodeDescription")]
pub struct DescribeNode {
    /// The pods' address ranges from the Node object, separated by commas; `None` if it has none.
    pub pod_range: Option<String>,
}

/// A node as its agent sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeDescription {
    /// For example `docker://20.10.24` or `process://0.1.0`; "" while no container engine answers.
    pub container_runtime_version: String,
    /// Kernel's release.
    pub kernel_version: String,
    /// Name of the operating system.
    pub os_image: String,
    /// CPU that pods may use, millicores.
    pub cpu_millis: u64,
    /// Memory that pods may use, bytes.
    pub memory_bytes: u64,
    /// The maximum number of pods that the node accepts.
    pub pods_max: u64,
    /// The node's addresses. The preferred address comes first.
    pub addresses: Vec<std::net::IpAddr>,
    /// Why pods cannot run here now; `None` if they can.
    pub problem: Option<String>,
    /// The number of pods that are assigned to this node and have not ended.
    pub active_pods: usize,
    /// The number of active pods that have a running container.
    pub running_pods: usize,
    /// The number of pods that were already running when the agent started, and that no leader has assigned since then.
    pub unclaimed_pods: usize,
    /// The resource usage of each pod.
    pub usage: Vec<PodUsage>,
    /// True if the measurement of the pods' usage was skipped or timed out, so `usage` is meaningless. `usage` cannot
    /// be an `Option`, because leaders of earlier versions expect a list.
    #[serde(default)]
    pub usage_missing: bool,
    /// The usage of the whole machine; `None` from versions that do not report it, and in the simulation.
    #[serde(default)]
    pub machine: Option<Usage>,
    /// The resources that the node is running out of.
    #[serde(default)]
    pub shortages: BTreeSet<Resource>,
    /// The sequence number of this description; 0 from versions that do not support leases.
    #[serde(default)]
    pub number: u64,
    /// The size of the containers' disk, in bytes; 0 from versions that do not report it, and until it is measured.
    #[serde(default)]
    pub disk_bytes: u64,
    /// The node's wall clock, in milliseconds since 1970. The node vouches that it has reported all that its pods did
    /// before that time. `None` if it cannot, and from versions that do not report it.
    #[serde(default)]
    pub wall_ms: Option<i64>,
    /// The port at which clients get the node's reports; 0 from versions that serve none.
    #[serde(default)]
    pub report_port: u16,
    /// The machine's public addresses; `None` if the node does not know them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub public_addresses: Option<Vec<std::net::IpAddr>>,
}

/// Stream the log of a container on this node.
#[derive(Message, Clone, Debug, Serialize, Deserialize)]
#[rtype(result = "Result<LogStream, Status>")]
pub struct ReadLog {
    /// Pod's name, for error messages.
    pub pod: String,
    /// Pod's UID.
    pub uid: String,
    /// Container's name.
    pub container: String,
    /// Options of `kubectl logs`.
    pub options: LogOptions,
}
