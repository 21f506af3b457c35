//! The reasons why a node cannot run a pod. Their words are in [`Obstacle`], by which others read them.

use std::fmt;

use kagero_resource::grounds::scheduling::Obstacle;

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
    /// A storage driver cannot give the node so many volumes.
    VolumeLimit,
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
            ExistingAntiAffinity, HostPortInUse, Insufficient, PodAntiAffinity, Spread,
            TooManyPods, VolumeLimit,
        };
        matches!(
            self,
            HostPortInUse
                | TooManyPods
                | VolumeLimit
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
            Self::Untolerated { key, value } => {
                write!(f, "{} {{{key}: {value}}}", Obstacle::Untolerated)
            }
            Self::Insufficient(resource) => write!(f, "{}{resource}", Obstacle::Insufficient),
            Self::SpreadWithoutLabel => write!(f, "{} (missing required label)", Obstacle::Spread),
            Self::Unschedulable => Obstacle::Unschedulable.fmt(f),
            Self::TerminationNotice => Obstacle::TerminationNotice.fmt(f),
            Self::NodeAffinity => Obstacle::NodeAffinity.fmt(f),
            Self::HostPortInUse => Obstacle::HostPortInUse.fmt(f),
            Self::TooManyPods => Obstacle::TooManyPods.fmt(f),
            Self::VolumeElsewhere => Obstacle::VolumeElsewhere.fmt(f),
            Self::NoVolume => Obstacle::NoVolume.fmt(f),
            Self::VolumeLimit => Obstacle::VolumeLimit.fmt(f),
            Self::Spread => Obstacle::Spread.fmt(f),
            Self::PodAffinity => Obstacle::PodAffinity.fmt(f),
            Self::PodAntiAffinity => Obstacle::PodAntiAffinity.fmt(f),
            Self::ExistingAntiAffinity => Obstacle::ExistingAntiAffinity.fmt(f),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_resource_and_the_taint_of_a_reason_can_be_read_back() {
        let (key, value) = ("gpu".to_owned(), "yes".to_owned());
        let message = format!(
            "1 {}, 2 {}.",
            Reason::Insufficient("cpu".into()),
            Reason::Untolerated { key, value }
        );
        assert!(Obstacle::Insufficient.is_about("cpu", &message));
        assert!(Obstacle::Untolerated.is_about("gpu", &message));
        assert!(!Obstacle::Insufficient.is_about("gpu", &message));
    }
}
