//! The actors of the lane `node` that run this machine's pods, and bring traffic to them.

pub mod addresses;
pub mod dns_command;
pub mod ingress;
pub mod policies;
pub mod services;
pub mod worker;
