//! The node agent's decisions: which containers to start, stop and remove, and which pod statuses to report.
//!
//! [`Agent`] is a pure state machine, like the kubelet's sync loop without the side effects. The agent does no I/O, and
//! only returns actions. `actors::worker::agent` performs these actions on an `env::runtime::ContainerRuntime`, and
//! passes the outcomes back to the agent. `render/volumes.rs` says which volumes are supported.

pub mod bounds;
mod checks;
pub mod devices;
mod gate;
mod hash;
mod links;
mod machine_resources;
mod maps;
mod node;
mod operation;
mod pod;
pub mod render;
mod resolver;
mod status;
#[cfg(test)]
mod tests;
mod types;

pub use checks::*;
#[doc(hidden)]
pub use gate::{GateOrder, GateReport, GateState};
pub use links::{LinkedPort, ServiceLink, ServiceLinks};
pub use machine_resources::{MEASURE_INTERVAL, Measurement, PodDiskUse, Resource, Supply};
pub use maps::{Data, DataByName, Pair, TOKENS};
pub use node::{Agent, DefinitionRoom, Leases, NodeCounts};
#[doc(hidden)]
pub use node::{VolumeLinks, VolumePlace};
pub use operation::*;
pub use render::NodeInfo;
pub use resolver::{CLUSTER_DOMAIN, Resolver, ResolverSource};
pub use types::*;
