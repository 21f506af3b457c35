//! Accepts clients' connections, and passes their requests to the application.

pub(crate) mod adapter;
pub(crate) mod connection;
pub(crate) mod connections;
mod http1;
mod http2;
pub(crate) mod server;
mod session;
