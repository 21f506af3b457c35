//! The scheduler, as a pure function.

pub use kagero_core::schedule::{
    AwaitedClaims, Binding, Cluster, PODS_PER_PLAN_MAX, PendingPods, Plan, Preemption, Retry, bind,
    estimate_node_checks, evict, has_pod_rules, mark_unschedulable, needs_scheduling, plan,
    select_node,
};
