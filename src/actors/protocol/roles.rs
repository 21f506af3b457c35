//! Who may send what to a node. `server.rs` asks for each frame before it does anything else, and nothing is allowed that is not
//! named here.
//!
//! Pure. What a worker may say of itself, and which pods' data it gets, is decided in `membership/workers.rs` and
//! `membership/pod_certificates.rs`.

use super::images::ImageCall;
use super::wire::{Answer, Call, Contact, FromDialler, Identity};
use crate::env::network::Speaker;
use crate::raft::{Configuration, Position, RaftSummary};

/// The role of a node in a cluster. Each role may also do what the roles before it may.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// Anybody who reaches the port.
    Stranger,
    /// A node that joined with a token. An attacker may control it.
    Worker,
    /// A node with the cluster's secret.
    Member,
}

impl From<&Speaker> for Role {
    fn from(speaker: &Speaker) -> Self {
        match speaker {
            Speaker::Member => Self::Member,
            Speaker::Worker(_) => Self::Worker,
            Speaker::Stranger => Self::Stranger,
        }
    }
}

impl FromDialler {
    /// Who may send it.
    pub fn needs(&self) -> Role {
        match self {
            Self::Call { call, .. } => call.needs(),
            Self::Follow => Role::Worker,
            Self::Raft(_)
            | Self::Link(_)
            | Self::ReadLog(_)
            | Self::LogTaken(_)
            | Self::Stream(_) => Role::Member,
        }
    }
}

impl Call {
    /// Who may send it.
    pub fn needs(&self) -> Role {
        match self {
            Self::GetCertificate(_) => Role::Stranger,
            Self::Who
            | Self::Join { .. }
            | Self::GetTokens(_)
            | Self::GetPodCertificate(_)
            | Self::Image(ImageCall::Resolve(_) | ImageCall::Locate(_) | ImageCall::Read(..)) => {
                Role::Worker
            }
            Self::Form { .. }
            | Self::Commit(_)
            | Self::Image(ImageCall::Name(_))
            | Self::Describe
            | Self::Measure
            | Self::GetRecoveryReport
            | Self::Promise(_)
            | Self::Begin(_) => Role::Member,
        }
    }

    /// Whether this node may send this frame to the other one. A worker gets only questions, because all other frames
    /// contain the cluster's data.
    pub fn is_for(&self, node: &Speaker) -> bool {
        match node {
            Speaker::Member => true,
            Speaker::Worker(_) => matches!(self, Self::Who | Self::GetRecoveryReport),
            Speaker::Stranger => false,
        }
    }
}

impl Answer {
    /// The part of a node's answer that can be trusted. A worker is trusted only to say which node it is, and whether
    /// it hears a leader; `None` if it says neither. A lie about the leader can only delay a recovery.
    pub fn believed(self, of: &Speaker) -> Option<Self> {
        let node = match of {
            Speaker::Member => return Some(self),
            Speaker::Worker(own) => &own.node,
            Speaker::Stranger => return None,
        };
        match self {
            Self::Who(said) if said.contact.name == *node => Some(Self::Who(Identity {
                contact: Contact {
                    may_vote: false,
                    state_quota: 0,
                    ..said.contact
                },
                cluster: None,
                leader: None,
                members: Vec::new(),
                called: false,
                bootstraps: false,
                apis: Vec::new(),
                replicas: Vec::new(),
                ..said
            })),
            Self::Testified(mut said) if said.process.name == *node => {
                let heard = said.summary.filter(|summary| summary.hears_leader);
                said.summary = heard.map(|summary| RaftSummary {
                    position: Position::default(),
                    configuration: Configuration::default(),
                    ..summary
                });
                said.recovers = false;
                Some(Self::Testified(said))
            }
            _ => None,
        }
    }
}
