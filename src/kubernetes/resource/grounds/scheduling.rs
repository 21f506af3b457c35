//! [`Obstacle`]: why a pod has no node.
//!
//! Kubernetes' condition `PodScheduled` has room only for a message. So the scheduler writes it from the one table
//! here, and the same table reads it.

use std::fmt::{self, Display, Formatter};

use super::former_texts;

/// What keeps a pod from a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// The cluster has no node.
    NoNodes,
    /// A node is cordoned.
    Unschedulable,
    /// A node has the taint that follows.
    Untolerated,
    /// A node's machine will soon be shut down.
    TerminationNotice,
    /// A node has the wrong labels.
    NodeAffinity,
    /// A host port is taken.
    HostPortInUse,
    /// A node has all the pods that it may have.
    TooManyPods,
    /// A node lacks the resource that follows.
    Insufficient,
    /// A volume cannot be used from a node.
    VolumeElsewhere,
    /// A node can get no new volume.
    NoVolume,
    /// A node has all the volumes that one of its storage drivers can attach.
    VolumeLimit,
    /// A topology spread constraint forbids a node.
    Spread,
    /// The pod's affinity forbids a node.
    PodAffinity,
    /// The pod's anti-affinity forbids a node.
    PodAntiAffinity,
    /// Another pod's anti-affinity forbids a node.
    ExistingAntiAffinity,
}

impl Obstacle {
    /// Whether the scheduler has written this obstacle into `message`.
    pub fn is_in(self, message: &str) -> bool {
        self.subjects(message).next().is_some()
    }

    /// Like [`Self::is_in`], for one resource or the key of one taint.
    pub fn is_about(self, subject: &str, message: &str) -> bool {
        self.subjects(message)
            .any(|rest| rest.trim_start_matches([' ', '{']).starts_with(subject))
    }

    /// What follows each mention.
    fn subjects(self, message: &str) -> impl Iterator<Item = &str> {
        let words = if message.contains(self.words()) {
            self.words()
        } else {
            former_texts::words(self)
        };
        message.split(words).skip(1)
    }

    /// No entry may be part of another.
    fn words(self) -> &'static str {
        match self {
            Self::NoNodes => "no nodes available to schedule pods",
            Self::Unschedulable => "node(s) were unschedulable",
            Self::Untolerated => "node(s) had untolerated taint",
            Self::TerminationNotice => "node(s) had a termination notice",
            Self::NodeAffinity => "node(s) didn't match Pod's node affinity/selector",
            Self::HostPortInUse => "node(s) didn't have free ports for the requested pod ports",
            Self::TooManyPods => "Too many pods",
            Self::Insufficient => "Insufficient ",
            Self::VolumeElsewhere => "node(s) had volume node affinity conflict",
            Self::NoVolume => "node(s) didn't find available persistent volumes to bind",
            Self::VolumeLimit => "node(s) exceed max volume count",
            Self::Spread => "node(s) didn't match pod topology spread constraints",
            Self::PodAffinity => "node(s) didn't match pod affinity rules",
            Self::PodAntiAffinity => "node(s) didn't match pod anti-affinity rules",
            Self::ExistingAntiAffinity => {
                "node(s) didn't satisfy existing pods anti-affinity rules"
            }
        }
    }
}

impl Display for Obstacle {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(self.words())
    }
}
