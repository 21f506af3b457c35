//! Kagero's decision logic, without any I/O: consensus, the replicated state, Kubernetes' objects, controllers, the
//! scheduler and the lifecycle of a node's pods. All this code is deterministic: a result depends only on the state,
//! the input and the time that the caller passes in.
//!
//! Each part is a crate of its own. This one only gathers them.

pub use kagero_agent as agent;
pub use kagero_control as control;
pub use kagero_raft as raft;
pub use kagero_resource as resource;
pub use kagero_schedule as schedule;
pub use kagero_store as store;
