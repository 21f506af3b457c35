//! The types that describe probes and lifecycle hooks ([`Check`]), and their results ([`Verdict`]). `node/interfaces/probe.rs` and
//! `node/local_pods/worker/checks.rs` run the checks.

use std::time::Duration;

use super::types::{PodRef, Uid};

/// The probes that a container may have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ProbeKind {
    /// Checks whether the container has started. The other probes wait until it has.
    Startup,
    /// Checks whether the container still works. If not, the container is restarted.
    Liveness,
    /// Checks whether the container can serve requests.
    Readiness,
}

impl ProbeKind {
    /// All kinds of probes.
    pub const ALL: [Self; 3] = [Self::Startup, Self::Liveness, Self::Readiness];

    /// The probe's name in Events.
    pub fn name(self) -> &'static str {
        match self {
            Self::Startup => "Startup",
            Self::Liveness => "Liveness",
            Self::Readiness => "Readiness",
        }
    }
}

/// What a probe or a lifecycle hook does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Check {
    /// Run a command in the container. Exit code 0 is success.
    Exec(Vec<String>),
    /// Send a GET request. Any status from 200 to 399 is success.
    Http(HttpCheck),
    /// Open a TCP connection.
    Tcp {
        /// The host's name or IP address.
        host: String,
        /// The TCP port.
        port: u16,
    },
    /// Call the server's gRPC health check (`grpc.health.v1.Health/Check`).
    Grpc {
        /// The host's name or IP address.
        host: String,
        /// The TCP port.
        port: u16,
        /// The service to check; "" for the whole server.
        service: String,
    },
    /// Wait for this time, and then succeed.
    Sleep(Duration),
}

impl Check {
    /// The approximate memory size of the check, in bytes.
    pub(super) fn bytes(&self) -> usize {
        match self {
            Self::Exec(command) => command.iter().map(String::len).sum(),
            Self::Http(request) => {
                let headers = request.headers.iter();
                let headers = headers.map(|(name, value)| name.len() + value.len());
                request.url.len() + headers.sum::<usize>()
            }
            Self::Tcp { .. } | Self::Grpc { .. } | Self::Sleep(_) => 0,
        }
    }
}

/// A GET request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpCheck {
    /// The URL, with the scheme `http` or `https`. The server's certificate is not verified.
    pub url: String,
    /// Extra headers. A `User-Agent` or `Accept` header here replaces the default header of that name.
    pub headers: Vec<(String, String)>,
    /// The default `User-Agent` header.
    pub user_agent: &'static str,
}

/// The result of a [`Check`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The check succeeded.
    Succeeded,
    /// The check succeeded, but with a warning for the user.
    Warned(String),
    /// The check failed, for this reason.
    Failed(String),
    /// The check could not be run, so the container's health is unknown.
    Errored(String),
}

/// A probe that is due.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlannedProbe {
    /// The pod's UID.
    pub uid: Uid,
    /// The container's name.
    pub container: String,
    /// The runtime's id of the container.
    pub id: String,
    /// The kind of probe.
    pub kind: ProbeKind,
    /// When the probe begins: at most one second from now. Uses the same clock as `now` in [`super::Agent::step`].
    pub at: Duration,
    /// The probe fails if it takes longer than this.
    pub timeout: Duration,
    /// The check to run.
    pub check: Check,
}

/// The content of an Event about a pod. The agent sends an Event only for facts that the pod's status does not show.
/// The leader derives all other Events from the status.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EventContent {
    /// The pod.
    pub pod: PodRef,
    /// Whether the Event is a warning, on which a user may have to act.
    pub is_warning: bool,
    /// The Event's reason, as in the kubelet.
    pub reason: &'static str,
    /// The Event's message, as in the kubelet.
    pub message: String,
}
