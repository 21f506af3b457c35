//! What a node and a command both need of the outside: time, random numbers, connections, TLS and frames, with the
//! accounts of their memory. It builds on Linux and macOS. A node's code reaches it through `kagero_interfaces`.

pub mod clock;
pub mod connection_limiter;
pub mod entropy;
pub mod exec;
pub mod frames;
pub mod machine;
pub mod memory;
pub mod network;
pub mod task;
pub mod tcp;
#[cfg(any(test, feature = "testing"))]
#[doc(hidden)]
pub mod test_network;
#[doc(hidden)]
pub mod test_ports;
pub mod timers;
pub mod tls;
