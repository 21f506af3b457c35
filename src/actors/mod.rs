//! The Actix actors that drive the pure state machines: they pass messages to them, and perform the resulting I/O.
//!
//! They know nothing of HTTP. An actor receives the actors that it needs in its constructor, as `Recipient`s or
//! `Addr`s, never from a registry.

pub mod account_secrets;
pub mod api;
pub mod archive;
pub mod certificates;
pub mod epoch;
pub mod follow;
pub mod ingress;
pub mod leader;
pub mod membership;
pub mod metrics;
mod periodic;
pub mod policies;
pub mod protocol;
pub mod raft;
pub mod recovery;
pub mod registry;
pub mod replica;
pub mod server;
pub mod services;
#[cfg(test)]
mod test_leader;
#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;
pub mod worker;
