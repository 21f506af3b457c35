//! Defines which role a node needs in order to send each kind of frame (a message between nodes). `server.rs` checks
//! every frame before handling it, and rejects everything that is not allowed here.
//!
//! This module does no I/O. `membership/workers.rs` and `membership/pod_certificates.rs` add finer rules for workers:
//! what a worker may report about itself, and for which pods it receives data. `follow/selection.rs` and
//! `follow/worker_writes.rs` say which objects it reads and writes.

use kagero_raft::{Configuration, Position, RaftSummary};
use kagero_transport::network::PeerRole;

use super::images::ImageCall;
use super::wire::{Answer, Call, Contact, FromDialler, Identity};

/// The role of a node in a cluster. Each role also has the permissions of the roles listed before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// Any unauthenticated client that can reach the port.
    Unauthenticated,
    /// A node that joined with a token. An attacker may control it.
    Worker,
    /// A node with the cluster's secret.
    Member,
}

impl From<&PeerRole> for Role {
    fn from(peer_role: &PeerRole) -> Self {
        match peer_role {
            PeerRole::Member => Self::Member,
            PeerRole::Worker(_) => Self::Worker,
            PeerRole::Unauthenticated => Self::Unauthenticated,
        }
    }
}

impl FromDialler {
    /// The role that is required to send this frame.
    pub fn required_role(&self) -> Role {
        match self {
            Self::Call { call, .. } => call.required_role(),
            Self::WatchState | Self::Subscribe(_) => Role::Worker,
            Self::Raft(_)
            | Self::Session(_)
            | Self::ReadLog(_)
            | Self::LogAck(_)
            | Self::Stream(_) => Role::Member,
        }
    }
}

impl Call {
    /// The role that is required to send this call.
    pub fn required_role(&self) -> Role {
        match self {
            Self::GetCertificate(_) => Role::Unauthenticated,
            Self::GetIdentity
            | Self::Join { .. }
            | Self::GetTokens(_)
            | Self::GetPodCertificate(_)
            | Self::Write(_)
            | Self::Image(ImageCall::Resolve(_) | ImageCall::Locate(_) | ImageCall::ReadBlob(..)) => {
                Role::Worker
            }
            Self::Bootstrap { .. }
            | Self::Commit(_)
            | Self::Image(ImageCall::Tag(_))
            | Self::GetClusterStatus
            | Self::GetUsage
            | Self::GetHistory { .. }
            | Self::GetRecoveryReport
            | Self::Promise(_)
            | Self::Back(_)
            | Self::HandOver(_)
            | Self::BeginEpoch(_) => Role::Member,
        }
    }

    /// Whether this call may be sent to a node with this role. A worker may only be asked about itself,
    /// because all other calls contain the cluster's data.
    pub fn may_be_sent_to(&self, receiver: &PeerRole) -> bool {
        match receiver {
            PeerRole::Member => true,
            PeerRole::Worker(_) => matches!(self, Self::GetIdentity | Self::GetRecoveryReport),
            PeerRole::Unauthenticated => false,
        }
    }
}

impl Answer {
    /// Returns the part of a node's answer that can be trusted. A worker is trusted only about its own identity, and
    /// about whether it has a leader. Returns `None` if the answer contains neither. The second point is safe to trust:
    /// at worst, a worker that lies can delay a recovery from a lost majority.
    pub fn trusted_part(self, sender: &PeerRole) -> Option<Self> {
        let worker_name = match sender {
            PeerRole::Member => return Some(self),
            PeerRole::Worker(worker) => &worker.node,
            PeerRole::Unauthenticated => return None,
        };
        match self {
            Self::Identity(reported) if reported.contact.name == *worker_name => {
                Some(Self::Identity(Identity {
                    contact: Contact {
                        may_vote: false,
                        state_quota: 0,
                        ..reported.contact
                    },
                    cluster: None,
                    leader: None,
                    members: Vec::new(),
                    contacted_by_leader: false,
                    is_bootstrapping: false,
                    api_addresses: Vec::new(),
                    peer_addresses: Vec::new(),
                    standing: None,
                    ..reported
                }))
            }
            Self::RecoveryReport(mut reported) if reported.process.name == *worker_name => {
                let summary_with_leader = reported.summary.filter(|summary| summary.hears_leader);
                reported.summary = summary_with_leader.map(|summary| RaftSummary {
                    position: Position::default(),
                    configuration: Configuration::default(),
                    ..summary
                });
                reported.is_coordinating = false;
                Some(Self::RecoveryReport(reported))
            }
            _ => None,
        }
    }
}
