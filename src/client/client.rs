//! [`Client`]: a small HTTP client for the Kubernetes API over any [`Network`]. It supports JSON requests and watches.
//!
//! The client opens a new connection for each request, so a dead node causes an error at connection time. The client
//! never retries, and supports neither redirects nor compression. The [`Network`] provides TLS and the user's
//! certificate (see `credentials.rs`).

use std::rc::Rc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper::header::{ACCEPT, CONTENT_TYPE, HOST};
use hyper::{Method, Response};
use hyper_util::rt::TokioIo;
use kagero_env::network::Network;
use serde_json::Value;
use tokio::time::{Instant, timeout_at};

/// The default timeout of a request. It is longer than a leader election, but short enough for interactive use.
pub const TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);

/// The maximum size of a response, in bytes. Note that the list of all pods in a very large cluster (150,000 pods) does
/// not fit.
pub const RESPONSE_BYTES_MAX: usize = 64 << 20;

/// The maximum size of one line of a watch, in bytes. A line holds one object, and an object has at most 1.5 MB.
pub const WATCH_LINE_BYTES_MAX: usize = 4 << 20;

/// Why a request failed.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// No server listens at the address, or the network is broken.
    #[error("cannot connect to {address}: {error}")]
    Connect {
        /// The `host:port` of the server.
        address: String,
        /// The reason.
        error: std::io::Error,
    },
    /// The answer was not complete in time. The request may have been carried out.
    #[error("no answer from {address} within {timeout:?}")]
    Timeout {
        /// The `host:port` of the server.
        address: String,
        /// The timeout.
        timeout: Duration,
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
    timeout: Duration,
}

impl Client {
    /// Creates a client of the API at `address` (`host:port`).
    pub fn new(network: Rc<dyn Network>, address: impl Into<String>) -> Self {
        Self {
            network,
            address: address.into(),
            timeout: TIMEOUT_DEFAULT,
        }
    }

    /// Sets the timeout of each request. It includes the time to connect.
    #[must_use]
    pub fn with_timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// The `host:port` of the server.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Gets an object or a list.
    pub async fn get(&self, path: &str) -> Result<Value, ClientError> {
        self.request_json(Method::GET, path, None).await
    }

    /// Gets a plain-text response, such as `/readyz`, `/metrics` or a log.
    pub async fn text(&self, path: &str) -> Result<String, ClientError> {
        let body = self.request_bytes(Method::GET, path, None).await?;
        Ok(String::from_utf8_lossy(&body).into_owned())
    }

    /// Sends an object with POST.
    pub async fn post(&self, path: &str, object: &Value) -> Result<Value, ClientError> {
        let body = Some(("application/json", object));
        self.request_json(Method::POST, path, body).await
    }

    /// Sends an object with PUT.
    pub async fn put(&self, path: &str, object: &Value) -> Result<Value, ClientError> {
        let body = Some(("application/json", object));
        self.request_json(Method::PUT, path, body).await
    }

    /// Patches an object.
    pub async fn patch(
        &self,
        path: &str,
        patch_type: Patch,
        patch: &Value,
    ) -> Result<Value, ClientError> {
        let body = Some((patch_type.content_type(), patch));
        self.request_json(Method::PATCH, path, body).await
    }

    /// Deletes an object.
    pub async fn delete(&self, path: &str) -> Result<Value, ClientError> {
        self.request_json(Method::DELETE, path, None).await
    }

    /// Opens a watch. `path` must contain `watch=true`. The client's timeout only applies until the response begins.
    /// After that, each call of [`WatchStream::next`] takes its own timeout.
    pub async fn watch(&self, path: &str) -> Result<WatchStream, ClientError> {
        let deadline = Instant::now() + self.timeout;
        let response = timeout_at(deadline, self.send(Method::GET, path, None));
        let response = response.await.map_err(|_| self.timeout_error())??;
        if !response.status().is_success() {
            let code = response.status().as_u16();
            let body = timeout_at(deadline, self.read_body(response.into_body()));
            return Err(status_error(
                code,
                &body.await.map_err(|_| self.timeout_error())??,
            ));
        }
        Ok(WatchStream {
            address: self.address.clone(),
            body: response.into_body(),
            buffer: BytesMut::new(),
        })
    }

    /// Sends a request, and parses the response as JSON. `body` is the request's content type and content.
    async fn request_json(
        &self,
        method: Method,
        path: &str,
        body: Option<(&'static str, &Value)>,
    ) -> Result<Value, ClientError> {
        let bytes = self.request_bytes(method, path, body).await?;
        Ok(serde_json::from_slice(&bytes)?)
    }

    /// Sends a request, and returns the response's body. The client's timeout applies to the whole exchange.
    async fn request_bytes(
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
        let response = tokio::time::timeout(self.timeout, exchange).await;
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
        let to_client_error = |error| self.connection_error(error);
        let (mut sender, connection) = http1::handshake(TokioIo::new(stream))
            .await
            .map_err(to_client_error)?;
        // The task ends when the response has been read or dropped. Connection errors appear when the response is read.
        kagero_env::task::spawn(connection);
        sender.send_request(request).await.map_err(to_client_error)
    }

    async fn read_body(&self, mut body: Incoming) -> Result<Bytes, ClientError> {
        let mut buffer = BytesMut::new();
        while let Some(frame) = body.frame().await {
            let frame = frame.map_err(|error| self.connection_error(error))?;
            let Ok(data) = frame.into_data() else {
                continue; // the frame has HTTP trailers instead of data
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
        ClientError::Timeout {
            address: self.address.clone(),
            timeout: self.timeout,
        }
    }
}

/// The events of an open watch. Dropping the stream closes the connection.
#[derive(Debug)]
pub struct WatchStream {
    address: String,
    body: Incoming,
    buffer: BytesMut,
}

impl WatchStream {
    /// The next event (`{"type", "object"}`); `None` when the server has ended the watch. If none arrives within
    /// `timeout`, returns [`ClientError::Timeout`], and the watch can still be used.
    pub async fn next(&mut self, timeout: Duration) -> Result<Option<Value>, ClientError> {
        let deadline = Instant::now() + timeout;
        loop {
            if let Some(line) = take_line(&mut self.buffer) {
                return Ok(Some(serde_json::from_slice(&line)?));
            }
            if self.buffer.len() > WATCH_LINE_BYTES_MAX {
                return Err(ClientError::TooLong(WATCH_LINE_BYTES_MAX));
            }
            let frame = timeout_at(deadline, self.body.frame()).await;
            let frame = frame.map_err(|_| ClientError::Timeout {
                address: self.address.clone(),
                timeout,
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
    let status_field = |field: &str| status[field].as_str().map(str::to_owned);
    let body_start = || {
        let text = String::from_utf8_lossy(body);
        text.trim().chars().take(SHOWN_CHARS_MAX).collect()
    };
    ClientError::Refused {
        code,
        reason: status_field("reason").unwrap_or_default(),
        message: status_field("message").unwrap_or_else(body_start),
    }
}

#[cfg(test)]
mod tests;
