//! gRPC over Unix sockets, as much of it as drivers and plug-ins need.
//!
//! Each call has its own connection, which the call's future drives. So nothing is spawned, dropping the future cancels
//! the call, and a driver that restarts needs no reconnecting.

mod client;
mod one_method;
mod server;
mod socket;
mod status;
#[cfg(test)]
mod tests;
mod wire;

pub use client::{Answers, call, stream};
pub use prost::Message;
pub use server::{Request, answer, serve, serve_one_method, serve_streams};
pub use socket::{is_served, listen};
pub use status::{Code, Error};
