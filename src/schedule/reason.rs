//! The reasons why a node cannot run a pod, with Kubernetes' messages.

use std::fmt;

/// Why a node cannot run a pod.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Reason {
    Unschedulable,
    Untolerated { key: String, value: String },
    Evicting,
    Affinity,
    Ports,
    TooManyPods,
    Insufficient(String),
    VolumeElsewhere,
    NoVolume,
    Spread,
    SpreadWithoutLabel,
    PodAffinity,
    PodAntiAffinity,
    ExistingAntiAffinity,
}

impl Reason {
    /// Whether evicting pods from the node may remove this reason.
    pub(super) fn is_resolvable_by_preemption(&self) -> bool {
        use Reason::{
            ExistingAntiAffinity, Insufficient, PodAntiAffinity, Ports, Spread, TooManyPods,
        };
        matches!(
            self,
            Ports | TooManyPods | Insufficient(_) | Spread | PodAntiAffinity | ExistingAntiAffinity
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
            Self::Evicting => f.write_str("node(s) had a termination notice"),
            Self::Affinity => f.write_str("node(s) didn't match Pod's node affinity/selector"),
            Self::Ports => {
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
