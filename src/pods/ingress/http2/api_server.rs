//! [`Http2Server`]: the proxy's HTTP/2 server with all its limits, for the Kubernetes API.

use std::io::{self, Cursor};

use hyper::Request;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite};

use super::server::{Options, PREFACE, Responder, accept_requests};
use super::{Http2Body, Limits, MemoryCheck};
use crate::budget::Budget;
use crate::spawner::{CatchPanics, Spawner};

/// What all HTTP/2 connections of an API share.
#[derive(Debug)]
pub struct Http2Server {
    options: Options,
    spawner: Spawner,
    limits: Limits,
    windows: Budget,
}

impl Http2Server {
    /// Unusually large headers of all connections together may take `budget_bytes`, and so may their concurrent uploads.
    pub fn new(head_bytes_max: usize, budget_bytes: usize, catch_panics: CatchPanics) -> Self {
        Self {
            options: Options {
                head_bytes_max,
                // Go would put each path into the table, where it keeps a read buffer in memory.
                header_table_bytes: Some(0),
                // A client that reads a log may be suspended for hours. TCP's keep-alive finds those that are gone.
                sends_pings: false,
            },
            spawner: Spawner(catch_panics),
            limits: Limits {
                // The API closes connections by itself when memory is short.
                memory: MemoryCheck::NONE,
                header_tables: Budget::new(budget_bytes),
            },
            windows: Budget::new(budget_bytes),
        }
    }

    /// Serves a connection whose [`PREFACE`] was read already, and passes each request to `start`. When `shutdown`
    /// completes, it tells the client to send no more, and returns after the last response.
    pub async fn serve(
        &self,
        (reader, writer): (impl AsyncRead + Unpin, impl AsyncWrite + Unpin),
        shutdown: impl Future<Output = ()>,
        start: impl Fn(Request<Http2Body>, Responder),
    ) -> io::Result<()> {
        let stream = (Cursor::new(PREFACE).chain(reader), writer);
        let memory = (&self.limits, self.windows.share());
        let serving = accept_requests(stream, self.options, self.spawner, memory, shutdown, start);
        serving.await.map_err(io::Error::other)
    }
}
