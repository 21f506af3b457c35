//! Why the gate says no.

use kagero_resource::Status;

use super::Budget;

const NO_COPY: &str = "it is the only member, keeps no copy of the state on its disk (it runs an earlier release, or has `local-snapshots: false`)";
const UPGRADE_PAGE: &str = "manual/docs/guides/upgrade.md";

/// Why the cluster cannot spare a node.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// No Kagero process has registered a Node of this name.
    #[error("no node {0:?} in the cluster: `kagero status` lists them")]
    UnknownNode(String),
    /// The leader is changing the voters, or is about to.
    #[error("the voters are being changed; ask again in a moment")]
    VotersChange,
    /// The cluster needs the node until these are back.
    #[error(
        "the majority needs it while {}. Wait, or `kubectl delete node` a machine that is gone for good",
        list(.0)
    )]
    Away(Vec<(String, Absence)>),
    /// The node must give its vote away, and this voter does not know how.
    #[error(
        "the cluster would have no leader after the restart: it has fewer than three voters, and {0} seems to run an earlier \
         release, which cannot give a vote away. Add nodes until three vote. Or restart one node after the other by hand, and \
         run `kagero recover` through the other each time. The steps: {UPGRADE_PAGE}#two-machines"
    )]
    EarlierRelease(String),
    /// The state is only in the node's memory.
    #[error(
        "a restart would lose the cluster's state: {NO_COPY}, and has no `snapshots`. Let a second node join first, which \
         holds the state meanwhile. The steps: {UPGRADE_PAGE}#one-machine"
    )]
    OnlyCopy,
    /// The newest writes are only in the node's memory, for this reason.
    #[error("a restart would lose writes: {NO_COPY}, and its snapshots fail: {0}")]
    SnapshotsFail(String),
    /// The newest writes would be only in memory, because this member's disk fails.
    #[error(
        "{0} cannot write the state to its disk, and no other member would keep it: make room there (see `kagero status`)"
    )]
    DiskFails(String),
    /// The node has more pods of this budget than may stop.
    #[error(
        "the disruption budget {}/{} lets {} of its pods stop, and the node has {}. Wait until its other pods are ready, move \
         these with `kubectl drain`, or change the budget",
        .0.namespace, .0.name, .0.allowed, .0.pods.len()
    )]
    Budget(Budget),
}

/// Why the cluster cannot count on a node. Each text follows the node's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Absence {
    /// Its place belongs to a process that will never answer again.
    #[error("has not yet replaced its earlier process")]
    Restarted,
    /// The leader has not heard of it lately.
    #[error("does not answer")]
    Silent,
    /// It lacks the state, or much of the log.
    #[error("is still receiving the state")]
    Behind,
    /// Its machine is about to be taken away.
    #[error("has a termination notice (to cancel it, see `kagero evict --help`)")]
    Notice,
    /// It is not in the configuration.
    #[error("is not a member")]
    NoMember,
}

impl Refusal {
    /// Whether the cluster may end this by itself.
    pub fn is_temporary(&self) -> bool {
        !matches!(self, Self::EarlierRelease(_) | Self::OnlyCopy)
    }
}

impl From<Refusal> for Status {
    fn from(refusal: Refusal) -> Self {
        let (code, reason) = match refusal {
            Refusal::UnknownNode(_) => (404, "NotFound"),
            Refusal::VotersChange => (409, "VotersChange"),
            Refusal::Away(_) => (409, "MembersAway"),
            Refusal::EarlierRelease(_) => (409, "EarlierRelease"),
            Refusal::OnlyCopy => (409, "OnlyCopy"),
            Refusal::SnapshotsFail(_) => (409, "SnapshotsFail"),
            Refusal::DiskFails(_) => (409, "DiskFails"),
            Refusal::Budget(_) => (409, "DisruptionBudget"),
        };
        Self::new(code, reason, refusal.to_string())
    }
}

fn list(away: &[(String, Absence)]) -> String {
    let clauses = away.iter().map(|(name, why)| format!("{name} {why}"));
    clauses.collect::<Vec<_>>().join(" and ")
}
