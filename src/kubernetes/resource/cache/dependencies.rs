//! The Services for Compose's `depends_on`. `commands/compose/translate/order.rs` makes them, and `kubernetes/control/dependencies.rs` keeps
//! their selectors current.

/// The label with a hash of the template, on the pods of a Compose service.
pub const REVISION_LABEL: &str = "compose.kagero.dev/revision";
/// The state of a pod that passes its checks.
pub const READY: &str = "ready";
/// The state of any pod that has an address.
pub const STARTED: &str = "started";
/// All states that a dependant can wait for.
pub const AWAITED_STATES: [&str; 2] = [READY, STARTED];

/// The name of the Service that lists the workload's pods in this state.
pub fn service_name(workload: &str, state: &str) -> String {
    format!("{workload}-{state}")
}
