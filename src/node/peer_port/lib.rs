//! The Actix actors that drive the pure state machines. An actor passes messages to a state machine, and performs the
//! I/O that the state machine asks for.
//!
//! The actors know nothing of HTTP. An actor gets the other actors that it needs as constructor arguments (`Recipient`
//! or `Addr`), and never looks them up in Actix's registry.
//!
//! The actors are in the crates `replica`, `epochs`, `volumes`, `distribution`, `api`, `leader` and `local_pods`.
//! This crate has the [`server`] of the peer port, which routes to them, and gathers them under the paths that releases have offered.

mod mailbox_window;
mod retired;
pub mod server;

pub use kagero_api as api;
pub use kagero_distribution::{follow, history, registry};
pub use kagero_epochs::{archive, disk, membership};
pub use kagero_leader::{self as leader, account_secrets, certificates};
pub use kagero_local_pods::{addresses, dns_command, ingress, policies, services};
#[cfg(feature = "testing")]
#[doc(hidden)]
pub use kagero_replica::testing;
pub use kagero_replica::{cache_lag, epoch, mailbox, metrics, raft, replica};
pub use kagero_volumes::backup;

/// The messages between nodes, and the actor that sends calls.
pub mod protocol {
    pub use kagero_protocol::*;
    pub use kagero_replica::rpc as client;
}

/// Recovers a cluster that lost its majority.
pub mod recovery {
    pub use kagero_epochs::recovery::*;

    pub use crate::retired::RecoveryDependencies as Dependencies;
}

/// The actors that run a node's pods and keep their volumes.
pub mod worker {
    pub use kagero_local_pods::worker::*;
    pub use kagero_protocol::current_leader;
    pub use kagero_volumes::{folders, moves};
}
