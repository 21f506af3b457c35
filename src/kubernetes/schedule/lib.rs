//! The scheduler, as a pure function. It chooses a node for each pending pod, or explains why the pod fits on no node.
//!
//! The input is an immutable [`Cluster`], and the output is a [`Plan`]. The real cluster may change while the plan is
//! computed, so each binding is checked again when it is written to the store.

mod affinity;
mod candidates;
mod classes;
mod cluster;
mod demand;
mod filters;
mod neighbours;
mod node_state;
mod numbered_nodes;
mod outcome;
mod placing;
mod plan;
// Groups pods by the properties that affinity and topology spread rules look at.
mod pods_by_traits;
mod preemption;
mod queue;
mod reason;
mod requests;
mod scores;
mod spreading;
mod storage;
mod tally;
#[cfg(test)]
mod tests;
mod topology_map;
mod work;

pub use cluster::{Cluster, Retry};
pub use outcome::{Binding, Plan};
pub use plan::plan;
pub use preemption::Preemption;
pub use queue::{PODS_PER_PLAN_MAX, PendingPods, needs_scheduling};
pub use requests::{bind, evict, mark_unschedulable};
pub use spreading::{Proposal, Spreading, Surroundings};
pub use storage::{AwaitedClaims, select_node};
#[expect(deprecated, reason = "a released name")]
pub use work::estimate_node_checks;
pub use work::has_pod_rules;
