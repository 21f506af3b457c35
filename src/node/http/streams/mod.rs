//! Connections from a client to a pod: exec, logs, ports and proxies, and their wire protocols.

mod channels;
pub(crate) mod exec;
pub(crate) mod logs;
pub(crate) mod port_forward;
pub(crate) mod proxy;
pub mod spdy;
pub(crate) mod upgrade;
pub mod websocket;
