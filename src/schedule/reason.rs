//! The reasons why a node cannot run a pod, with Kubernetes' messages.

use std::fmt;

/// Why a node cannot run a pod.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Reason {
    /// The node is cordoned.
    Unschedulable,
    /// The pod does not tolerate this taint.
    Untolerated {
        key: String,
        value: String,
    },
    /// The node's machine will soon be shut down.
    TerminationNotice,
    NodeAffinity,
    HostPortInUse,
    TooManyPods,
    /// The node has too little of this resource.
    Insufficient(String),
    /// One of the pod's volumes cannot be used from this node.
    VolumeElsewhere,
    /// The pod needs a new volume, and none exists or can be created on this node.
    NoVolume,
    /// The pod would exceed the `maxSkew` of a topology spread constraint.
    Spread,
    /// The node lacks the topology label of a topology spread constraint.
    SpreadWithoutLabel,
    PodAffinity,
    PodAntiAffinity,
    /// The anti-affinity of a pod that already has a node forbids this node.
    ExistingAntiAffinity,
}

impl Reason {
    /// Whether evicting pods from the node may solve this problem.
    pub(super) fn is_resolvable_by_preemption(&self) -> bool {
        use Reason::{
            ExistingAntiAffinity, HostPortInUse, Insufficient, PodAntiAffinity, Spread, TooManyPods,
        };
        matches!(
            self,
            HostPortInUse
                | TooManyPods
                | Insufficient(_)
                | Spread
                | PodAntiAffinity
                | ExistingAntiAffinity
        )
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unschedulable => f.write_str("node(s) were unschedulable"),
            Self::Untolerated { key, value } => {
                write!(f, "node(s) had untolerated taint {{{key}: {value}}}")
            }
            Self::TerminationNotice => f.write_str("node(s) had a termination notice"),
            Self::NodeAffinity => f.write_str("node(s) didn't match Pod's node affinity/selector"),
            Self::HostPortInUse => {
                f.write_str("node(s) didn't have free ports for the requested pod ports")
            }
            Self::TooManyPods => f.write_str("Too many pods"),
            Self::VolumeElsewhere => f.write_str("node(s) had volume node affinity conflict"),
            Self::NoVolume => {
                f.write_str("node(s) didn't find available persistent volumes to bind")
            }
            Self::Insufficient(resource) => write!(f, "Insufficient {resource}"),
            Self::Spread => f.write_str("node(s) didn't match pod topology spread constraints"),
            Self::SpreadWithoutLabel => f.write_str(
                "node(s) didn't match pod topology spread constraints (missing required label)",
            ),
            Self::PodAffinity => f.write_str("node(s) didn't match pod affinity rules"),
            Self::PodAntiAffinity => f.write_str("node(s) didn't match pod anti-affinity rules"),
            Self::ExistingAntiAffinity => {
                f.write_str("node(s) didn't satisfy existing pods anti-affinity rules")
            }
        }
    }
}
