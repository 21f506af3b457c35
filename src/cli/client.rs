//! [`Client`]: a small HTTP client for the Kubernetes API over any [`Network`], with JSON requests and answers and with
//! watches.
//!
//! The client opens a new connection for each request, so that it notices a dead node when it connects. It never
//! retries, and supports neither redirects nor compression. The [`Network`] provides TLS and the user's certificate
//! (see `credentials.rs`).

use std::rc::Rc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper::header::{ACCEPT, CONTENT_TYPE, HOST};
use hyper::{Method, Response};
use hyper_util::rt::TokioIo;
use serde_json::Value;
use tokio::time::{Instant, timeout_at};

use crate::env::network::Network;

/// Default timeout of a request: longer than an election, but short enough for a person who waits.
pub const DEADLINE_DEFAULT: Duration = Duration::from_secs(10);

/// The maximum size of a response, in bytes. This is too little for a list of 150,000 pods.
pub const RESPONSE_BYTES_MAX: usize = 64 << 20;

/// The maximum size of one line of a watch, in bytes. An object has at most 1.5 MB.
pub const WATCH_LINE_BYTES_MAX: usize = 4 << 20;

/// Why a request failed.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// No server listens there, or the network is broken.
    #[error("cannot connect to {address}: {error}")]
    Connect {
        /// The `host:port` of the server.
        address: String,
        /// The reason.
        error: std::io::Error,
    },
    /// The answer was not complete in time. The request may have been carried out.
    #[error("no answer from {address} within {deadline:?}")]
    Deadline {
        /// The `host:port` of the server.
        address: String,
        /// The timeout.
        deadline: Duration,
    },
    /// The connection broke, or the server does not use HTTP. The request may have been carried out.
    #[error("the connection to {address} failed: {error}")]
    Broken {
        /// The `host:port` of the server.
        address: String,
        /// The reason.
        error: hyper::Error,
    },
    /// The path or a header is not valid in HTTP.
    #[error("not a valid request: {0}")]
    Request(#[from] hyper::http::Error),
    /// The answer is longer than this client accepts.
    #[error("the answer is longer than {0} bytes")]
    TooLong(usize),
    /// The server answered with an error.
    #[error("{message} ({reason}, HTTP {code})")]
    Refused {
        /// HTTP status code.
        code: u16,
        /// The Status object's `reason`, or "".
        reason: String,
        /// The Status object's `message`, or the beginning of the body.
        message: String,
    },
    /// The answer is not JSON.
    #[error("the answer is not JSON: {0}")]
    NotJson(#[from] serde_json::Error),
}

impl ClientError {
    /// The HTTP status code, if the server answered at all.
    pub fn code(&self) -> Option<u16> {
        match self {
            Self::Refused { code, .. } => Some(*code),
            _ => None,
        }
    }
}

/// The format of a PATCH body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Patch {
    /// JSON Merge Patch, RFC 7386.
    Merge,
    /// Kubernetes' strategic merge patch.
    Strategic,
    /// JSON Patch, RFC 6902.
    Json,
}

impl Patch {
    fn content_type(self) -> &'static str {
        match self {
            Self::Merge => "application/merge-patch+json",
            Self::Strategic => "application/strategic-merge-patch+json",
            Self::Json => "application/json-patch+json",
        }
    }
}

/// A client of one node's API.
#[derive(Clone)]
pub struct Client {
    network: Rc<dyn Network>,
    address: String,
    deadline: Duration,
}

impl Client {
    /// A client of the API at `address` (`host:port`).
    pub fn new(network: Rc<dyn Network>, address: impl Into<String>) -> Self {
        Self {
            network,
            address: address.into(),
            deadline: DEADLINE_DEFAULT,
        }
    }

    /// Sets the timeout of each request, connecting included.
    #[must_use]
    pub fn with_deadline(mut self, deadline: Duration) -> Self {
        self.deadline = deadline;
        self
    }

    /// The `host:port` of the server.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// GET of an object or list.
    pub async fn get(&self, path: &str) -> Result<Value, ClientError> {
        self.json(Method::GET, path, None).await
    }

    /// GET as text (`/readyz`, `/metrics`, logs).
    pub async fn text(&self, path: &str) -> Result<String, ClientError> {
        let body = self.read_response(Method::GET, path, None).await?;
        Ok(String::from_utf8_lossy(&body).into_owned())
    }

    /// POST of an object.
    pub async fn post(&self, path: &str, object: &Value) -> Result<Value, ClientError> {
        let body = Some(("application/json", object));
        self.json(Method::POST, path, body).await
    }

    /// PUT of an object.
    pub async fn put(&self, path: &str, object: &Value) -> Result<Value, ClientError> {
        let body = Some(("application/json", object));
        self.json(Method::PUT, path, body).await
    }

    /// PATCH of an object.
    pub async fn patch(
        &self,
        path: &str,
        patch_type: Patch,
        patch: &Value,
    ) -> Result<Value, ClientError> {
        let body = Some((patch_type.content_type(), patch));
        self.json(Method::PATCH, path, body).await
    }

    /// DELETE of an object.
    pub async fn delete(&self, path: &str) -> Result<Value, ClientError> {
        self.json(Method::DELETE, path, None).await
    }

    /// Opens a watch. `path` must contain `watch=true`. The client's timeout only applies until the response begins.
    /// After that, each call of [`Lines::next`] takes its own timeout.
    pub async fn watch(&self, path: &str) -> Result<Lines, ClientError> {
        let until = Instant::now() + self.deadline;
        let response = timeout_at(until, self.send(Method::GET, path, None));
        let response = response.await.map_err(|_| self.timeout_error())??;
        if !response.status().is_success() {
            let code = response.status().as_u16();
            let body = timeout_at(until, self.read_body(response.into_body()));
            return Err(status_error(
                code,
                &body.await.map_err(|_| self.timeout_error())??,
            ));
        }
        Ok(Lines {
            address: self.address.clone(),
            body: response.into_body(),
            buffer: BytesMut::new(),
        })
    }

    async fn json(
        &self,
        method: Method,
        path: &str,
        body: Option<(&'static str, &Value)>,
    ) -> Result<Value, ClientError> {
        let bytes = self.read_response(method, path, body).await?;
        Ok(serde_json::from_slice(&bytes)?)
    }

    async fn read_response(
        &self,
        method: Method,
        path: &str,
        body: Option<(&'static str, &Value)>,
    ) -> Result<Bytes, ClientError> {
        let exchange = async {
            let response = self.send(method, path, body).await?;
            let status = response.status();
            let bytes = self.read_body(response.into_body()).await?;
            if status.is_success() {
                Ok(bytes)
            } else {
                Err(status_error(status.as_u16(), &bytes))
            }
        };
        let response = tokio::time::timeout(self.deadline, exchange).await;
        response.map_err(|_| self.timeout_error())?
    }

    async fn send(
        &self,
        method: Method,
        path: &str,
        body: Option<(&'static str, &Value)>,
    ) -> Result<Response<Incoming>, ClientError> {
        let mut request = hyper::Request::builder()
            .method(method)
            .uri(path)
            .header(HOST, &self.address)
            .header(ACCEPT, "application/json");
        let mut bytes = Bytes::new();
        if let Some((content_type, value)) = body {
            request = request.header(CONTENT_TYPE, content_type);
            bytes = Bytes::from(value.to_string());
        }
        let request = request.body(Full::new(bytes))?;
        let stream = self.network.connect(&self.address).await;
        let stream = stream.map_err(|error| ClientError::Connect {
            address: self.address.clone(),
            error,
        })?;
        let broken = |error| self.connection_error(error);
        let (mut sender, connection) = http1::handshake(TokioIo::new(stream))
            .await
            .map_err(broken)?;
        // The task ends when the response has been read or dropped. Connection errors appear when the response is read.
        tokio::task::spawn_local(connection);
        sender.send_request(request).await.map_err(broken)
    }

    async fn read_body(&self, mut body: Incoming) -> Result<Bytes, ClientError> {
        let mut buffer = BytesMut::new();
        while let Some(frame) = body.frame().await {
            let frame = frame.map_err(|error| self.connection_error(error))?;
            let Ok(data) = frame.into_data() else {
                continue; // trailers
            };
            if buffer.len() + data.len() > RESPONSE_BYTES_MAX {
                return Err(ClientError::TooLong(RESPONSE_BYTES_MAX));
            }
            buffer.extend_from_slice(&data);
        }
        Ok(buffer.freeze())
    }

    fn connection_error(&self, error: hyper::Error) -> ClientError {
        ClientError::Broken {
            address: self.address.clone(),
            error,
        }
    }

    fn timeout_error(&self) -> ClientError {
        ClientError::Deadline {
            address: self.address.clone(),
            deadline: self.deadline,
        }
    }
}

/// The events of an open watch. Dropping it closes the connection.
#[derive(Debug)]
pub struct Lines {
    address: String,
    body: Incoming,
    buffer: BytesMut,
}

impl Lines {
    /// The next event (`{"type", "object"}`); `None` when the server has ended the watch. If none arrives within
    /// `wait_max`, returns [`ClientError::Deadline`], and the watch can still be used.
    pub async fn next(&mut self, wait_max: Duration) -> Result<Option<Value>, ClientError> {
        let until = Instant::now() + wait_max;
        loop {
            if let Some(line) = take_line(&mut self.buffer) {
                return Ok(Some(serde_json::from_slice(&line)?));
            }
            if self.buffer.len() > WATCH_LINE_BYTES_MAX {
                return Err(ClientError::TooLong(WATCH_LINE_BYTES_MAX));
            }
            let frame = timeout_at(until, self.body.frame()).await;
            let frame = frame.map_err(|_| ClientError::Deadline {
                address: self.address.clone(),
                deadline: wait_max,
            })?;
            match frame {
                None => return Ok(None),
                Some(Err(error)) => {
                    let address = self.address.clone();
                    return Err(ClientError::Broken { address, error });
                }
                Some(Ok(frame)) => {
                    if let Ok(data) = frame.into_data() {
                        self.buffer.extend_from_slice(&data);
                    }
                }
            }
        }
    }
}

/// Removes the first complete, non-empty line, and returns it without its line break.
fn take_line(buffer: &mut BytesMut) -> Option<Bytes> {
    loop {
        let end = buffer.iter().position(|byte| *byte == b'\n')?;
        let line = buffer.split_to(end + 1).freeze();
        let line = line.slice(..end);
        if !line.iter().all(u8::is_ascii_whitespace) {
            return Some(line);
        }
    }
}

/// Builds an error from a response. Uses the Status object in the body, or else the beginning of the body.
fn status_error(code: u16, body: &[u8]) -> ClientError {
    const SHOWN_CHARS_MAX: usize = 200;
    let status: Value = serde_json::from_slice(body).unwrap_or_default();
    let text = |member: &str| status[member].as_str().map(str::to_owned);
    let beginning = || {
        let text = String::from_utf8_lossy(body);
        text.trim().chars().take(SHOWN_CHARS_MAX).collect()
    };
    ClientError::Refused {
        code,
        reason: text("reason").unwrap_or_default(),
        message: text("message").unwrap_or_else(beginning),
    }
}

#[cfg(test)]
#[path = "client_tests.rs"]
mod tests;
