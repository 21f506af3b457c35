//! HTTP/2 for clients ([`server`]), also those of the API ([`api_server`]), and for gRPC backends ([`client`]), with limits on the memory of each stream.
//!
//! These modules use the crate `h2` directly, not through hyper. In `h2`, an unread DATA frame of one byte can keep a
//! read buffer of many kilobytes in memory, so flow control alone does not limit the memory. The proxy must copy each
//! frame at once, but open the flow-control window only when it has passed the bytes on. hyper cannot separate the two.
//!
//! The table for header compression refers to read buffers too, which `header_table.rs` counts. A client may have only a
//! few HTTP/2 connections, and `read_gate.rs` closes connections when memory is full.

mod api_server;
pub(crate) mod client;
mod header_table;
mod late_frames;
mod read_gate;
mod receive;
mod send;
pub(crate) mod server;

pub use api_server::Http2Server;
pub(crate) use read_gate::Limits;
pub use read_gate::MemoryCheck;
pub use receive::Http2Body;
pub use server::{PREFACE, Responder as Http2Responder, read_preface};

/// The flow-control window of one stream, in bytes: how much of a body may wait in the proxy.
const WINDOW_BYTES: u32 = 128 << 10;
/// A connection is replaced after this many requests, because `h2` may keep 300 bytes for each stream that was reset.
const REQUESTS_MAX: usize = 10_000;
