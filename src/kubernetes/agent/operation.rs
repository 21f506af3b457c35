//! The agent's interface: its inputs, the operations that it requests from the runtime, their outcomes, and its
//! reports.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PodStatus, ResourceRequirements};
use kagero_resource::cache::reads::ReadTarget;

use super::checks::{Check, EventContent, PlannedProbe, Verdict};
use super::machine_resources::Measurement;
use super::maps::Data;
use super::types::{
    ContainerSpec, DesiredPod, Inventory, Limits, Mount, PodRef, PullPolicy, SandboxSpec, Uid,
    Volume, VolumeContent,
};

/// Identifies a leader. Once the agent has seen a higher `LeaderTerm`, it refuses messages with a lower one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LeaderTerm {
    /// The cluster's epoch: its generation, which increases with each recovery from a lost majority.
    pub epoch: u64,
    /// The leader's term.
    pub term: u64,
}

/// The pods that a leader wants on this node.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Desired {
    /// The leader that sent this message.
    pub leader_term: LeaderTerm,
    /// If true, `upsert` is the complete set, and all other pods are unwanted. If false, the message only has changes.
    pub full: bool,
    /// New or changed ConfigMaps and Secrets that pods on this node refer to. The data is `None` if the object was
    /// deleted, or if no pod on this node refers to the object any more.
    pub maps: Vec<(ReadTarget, Option<Arc<Data>>)>,
    /// New or changed pods.
    pub upsert: Vec<DesiredPod>,
    /// UIDs of pods that no longer exist.
    pub remove: Vec<Uid>,
    /// UIDs of wanted pods whose new definition cannot be read, or need not be read (see
    /// [`super::Agent::is_compact`]). Their containers keep running, but nothing new is started.
    pub unreadable: Vec<Uid>,
}

/// A lease: a temporary permission to run unique pods (pods that must never run on two nodes at once). The leader
/// starts none of these pods on another node before the lease has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseGrant {
    /// The leader that granted the lease. The agent ignores the lease until that leader has sent its full set of pods.
    pub leader_term: LeaderTerm,
    /// When the lease ends, on the same clock as `now` in [`super::Agent::step`].
    pub until: Duration,
    /// Whether the unique pods of this node may start. True if no other node can still be running them.
    pub start: bool,
}

/// Why a leader's message was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// This node has already accepted a message from a newer leader.
    #[error("a leader of epoch {0}, term {1} was heard already", .seen.epoch, .seen.term)]
    Superseded {
        /// The newest leader.
        seen: LeaderTerm,
    },
    /// A message with only changes arrived before this leader's first full set of pods.
    #[error("send the full set of pods first")]
    FullSetWanted,
}

/// An input of [`super::Agent::step`].
#[derive(Clone, Debug, PartialEq)]
pub enum Input {
    /// A leader sent the pods that it wants.
    Desired(Desired),
    /// A leader has granted or extended this node's lease, in reply to the node's heartbeat.
    LeaseGrant(LeaseGrant),
    /// The runtime listed its sandboxes and containers.
    Listed {
        /// The value of [`super::Agent::ended_operation_count`] when the listing began. A pod ignores a listing that
        /// began before the pod's last operation ended.
        ended_operation_count: u64,
        /// The listing.
        inventory: Inventory,
    },
    /// An operation ended.
    Performed {
        /// The number that identifies the operation, from [`Action::Perform`].
        ticket: u64,
        /// The UID of its pod.
        uid: Uid,
        /// How it ended.
        outcome: Outcome,
    },
    /// A probe has ended.
    Probed {
        /// The probe, from [`Action::Probe`].
        probe: Box<PlannedProbe>,
        /// Its result.
        verdict: Verdict,
    },
    /// The machine's available resources were measured. Send this input every [`super::MEASURE_INTERVAL`].
    Measured(Box<Measurement>),
    /// Time has passed. Send this at least once a second. The agent has no timers, and needs ticks to notice that a
    /// back-off or a deadline has ended.
    Tick,
}

/// What the caller of [`super::Agent::step`] must do. The caller starts the actions in the returned order, and does not
/// wait for one operation before it starts the next.
#[derive(Clone, Debug, PartialEq)]
#[expect(
    clippy::large_enum_variant,
    reason = "most actions are operations, and each lives for a moment"
)]
pub enum Action {
    /// Perform the operation, then send [`Input::Performed`], even if the operation failed. If the operation was
    /// queued, it must begin before [`super::Agent::begin_deadline`].
    Perform {
        /// A number that identifies the operation. The agent never uses it twice.
        ticket: u64,
        /// The UID of its pod.
        uid: Uid,
        /// The operation.
        operation: Operation,
    },
    /// Perform this probe, then send [`Input::Probed`]. Probes do not wait for operations.
    Probe(Box<PlannedProbe>),
    /// Write an Event.
    WriteEvent(Box<EventContent>),
    /// Send this report to the leader.
    Report(Box<Report>),
    /// List the runtime's sandboxes and containers again soon, because the last listing is outdated.
    Relist,
    /// Send [`Input::Tick`] as soon as other tasks have had their turn. The agent has done as much work as is allowed
    /// between two ticks, and has more to do.
    StepAgain,
}

/// One request to a runtime. Every operation is idempotent: it also succeeds if its work was already done.
#[expect(clippy::large_enum_variant, reason = "few exist at a time")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Create the pod's volumes. If a volume's files already exist, they are replaced.
    WriteVolumes {
        /// The pod.
        pod: PodRef,
        /// All its volumes.
        volumes: Vec<Volume>,
    },
    /// Start a sandbox. Ends with [`Outcome::SandboxStarted`].
    StartSandbox(SandboxSpec),
    /// Stop and remove a sandbox.
    RemoveSandbox {
        /// Its id.
        id: String,
    },
    /// Make sure that an image is on the node. Ends with [`Outcome::ImageReady`].
    EnsureImage {
        /// The container that needs the image, either to run it or to mount its files.
        container: String,
        /// The image.
        image: String,
        /// When to pull.
        policy: PullPolicy,
        /// The pod's image pull secrets. Secrets that do not exist are left out.
        secrets: Vec<Arc<Data>>,
    },
    /// Create and start a container. Ends with [`Outcome::ContainerStarted`].
    StartContainer(Box<ContainerSpec>),
    /// Send SIGTERM, and SIGKILL after the grace period.
    StopContainer {
        /// Its id.
        id: String,
        /// The grace period; zero kills at once.
        grace: Duration,
        /// Its preStop hook, which runs before SIGTERM and within the grace period.
        hook: Option<Box<Check>>,
    },
    /// Change the limits of a running container.
    ResizeContainer {
        /// Its id.
        id: String,
        /// The new limits.
        limits: Limits,
    },
    /// Run a container's postStart hook.
    RunHook {
        /// The container's id.
        id: String,
        /// The hook.
        check: Box<Check>,
    },
    /// Remove a container and its log. A running container is killed.
    RemoveContainer {
        /// Its id.
        id: String,
    },
    /// Remove the pod's volumes and everything else that the runtime stores for it.
    RemovePod {
        /// The pod's UID.
        uid: Uid,
    },
}

impl Operation {
    /// Whether this operation starts a process of the pod.
    pub(super) fn starts_process(&self) -> bool {
        matches!(self, Self::StartSandbox(_) | Self::StartContainer(_))
    }

    /// The size of the strings and files that the operation contains, in bytes.
    pub(super) fn bytes(&self) -> usize {
        let volume_bytes = |volume: &Volume| match &volume.content {
            VolumeContent::Files(files) => files.iter().map(|file| file.content.len()).sum(),
            _ => 0,
        };
        match self {
            Self::WriteVolumes { volumes, .. } => volumes.iter().map(volume_bytes).sum(),
            Self::StartContainer(spec) => {
                let arguments = spec.command.iter().chain(&spec.args).map(String::len);
                let env = spec
                    .env
                    .iter()
                    .map(|(name, value)| name.len() + value.len());
                let mounts = spec.mounts.iter().map(Mount::bytes);
                arguments.chain(env).chain(mounts).sum()
            }
            Self::RunHook { check, .. } => check.bytes(),
            Self::StopContainer { hook, .. } => hook.as_ref().map_or(0, |hook| hook.bytes()),
            _ => 0,
        }
    }

    /// A short name for logs and metrics.
    pub fn name(&self) -> &'static str {
        match self {
            Self::WriteVolumes { .. } => "write-volumes",
            Self::StartSandbox(_) => "start-sandbox",
            Self::RemoveSandbox { .. } => "remove-sandbox",
            Self::EnsureImage { .. } => "ensure-image",
            Self::StartContainer(_) => "start-container",
            Self::StopContainer { .. } => "stop-container",
            Self::ResizeContainer { .. } => "resize-container",
            Self::RunHook { .. } => "run-hook",
            Self::RemoveContainer { .. } => "remove-container",
            Self::RemovePod { .. } => "remove-pod",
        }
    }
}

/// How an operation ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// It succeeded.
    Done,
    /// The sandbox runs.
    SandboxStarted {
        /// Its id.
        id: String,
        /// The pod's addresses; empty on the host's network.
        ips: Vec<IpAddr>,
    },
    /// The image is on the node.
    ImageReady {
        /// Its digest or id.
        image_id: String,
    },
    /// The container was started. A short-lived container may already have ended.
    ContainerStarted {
        /// Its id.
        id: String,
        /// When it started.
        started_at: Timestamp,
    },
    /// The operation was skipped, because it could not begin before [`super::Agent::begin_deadline`].
    Skipped,
    /// It failed.
    Failed {
        /// The kind of failure.
        failure: Failure,
        /// An explanation for people.
        message: String,
    },
}

/// Why an operation failed. Failures have separate variants only if a pod's status shows them differently.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The image could not be pulled.
    Pull,
    /// The image is not on the node, and the pull policy is `Never`.
    NeverPull,
    /// The image's name is malformed.
    ImageName,
    /// The container's configuration is invalid.
    Config,
    /// The container's command could not be executed. This counts as an exit with code 128.
    Start,
    /// Anything else, such as a runtime that does not answer, or a conflict. The agent tries again.
    Other,
}

/// A pod's state, for the leader.
#[derive(Clone, Debug, PartialEq)]
pub struct Report {
    /// The pod.
    pub pod: PodRef,
    /// Its status as this node sees it.
    pub status: PodStatus,
    /// The pod-level resources in effect. `None` if the pod requests none, or if a resize is pending or in progress.
    /// This is a separate field because `PodStatus` in `k8s_openapi` does not have it yet.
    pub resources: Option<ResourceRequirements>,
    /// True if the pod is being deleted and its containers have been removed. The leader may then remove the object.
    pub gone: bool,
}
