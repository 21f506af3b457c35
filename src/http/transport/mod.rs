//! Accepts clients' connections, and passes their requests to the application.

pub(crate) mod adapter;
pub(crate) mod connection;
pub(crate) mod connections;
pub(crate) mod server;
