//! Tests of this crate against a real kernel. Each test has its own network namespaces and does not change the
//! machine's network.
//!
//! The tests need root. They also need the programs `ip`, `nft` and `iptables`, to check the results independently.

mod api_connections;
mod dns;
mod figures;
mod gate;
mod host_firewall;
mod host_ports;
mod ipv6;
mod killed;
mod lab;
mod moving;
mod node_routes;
mod overlay;
mod pods;
mod policies;
mod services;
mod shared_machine;
mod trial;
mod visitors;
