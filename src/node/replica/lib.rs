//! The lane `cluster`: Raft's actors, their journal, and the first state of each epoch. Also what the actors of all lanes share: their
//! access to the state, calls to other nodes, metrics and timers.

pub mod cache_lag;
pub mod cancellation;
pub mod disk_link;
pub mod epoch;
pub mod journal;
pub mod mailbox;
pub mod metrics;
pub mod periodic;
pub mod raft;
pub mod replica;
pub mod rpc;
pub mod task_budget;
pub mod tasks;
#[cfg(any(test, feature = "testing"))]
#[doc(hidden)]
pub mod testing;
