//! The crate against a real kernel: each test has network namespaces of its own and leaves the machine's network alone.
//!
//! They need root, and the programs `ip`, `nft` and `iptables` to check the results independently.

mod dns;
mod figures;
mod host_firewall;
mod host_ports;
mod ipv6;
mod killed;
mod lab;
mod node_routes;
mod overlay;
mod pods;
mod policies;
mod services;
mod shared_machine;
