//! Kagero's decision logic, without any I/O: consensus, the replicated state, Kubernetes' objects, controllers, the
//! scheduler and the lifecycle of a node's pods. All this code is deterministic: a result depends only on the state,
//! the input and the time that the caller passes in.
//!
//! The source folders of these modules are directly in `src`, and the main crate `kagero` re-exports the modules under
//! the same names. The modules form a separate crate, so that they are not recompiled when other code changes.

#[path = "../raft/mod.rs"]
pub mod raft;

#[path = "../store/mod.rs"]
pub mod store;

#[path = "../resource/mod.rs"]
pub mod resource;

#[path = "../agent/mod.rs"]
pub mod agent;
#[path = "../control/mod.rs"]
pub mod control;
#[path = "../schedule/mod.rs"]
pub mod schedule;
