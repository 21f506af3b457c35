//! HTTP/1 (RFC 9112) for clients ([`server`]) and for backends ([`client`]). `httparse` parses the heads.
//!
//! One task serves a client's connection and drives the backend's connection too, so a small request costs two reads
//! and two writes, and wakes no other task. hyper needs a task for each connection, cannot send a request a second
//! time, and refuses queries that nginx passes on.
//!
//! The sender's framing never passes the proxy: `decode` removes it, and `encode` writes its own and holds the body to
//! it. So a client and a backend cannot be made to disagree about where a message ends.

pub(crate) mod client;
pub(crate) mod comparison;
mod decode;
mod encode;
mod head;
mod pool;
pub(crate) mod server;
mod spelling;
mod wire;

#[cfg(test)]
mod tests;

pub(crate) use encode::known_length;
pub(crate) use head::tokens;
