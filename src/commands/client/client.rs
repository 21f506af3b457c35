//! [`Client`]: a small HTTP client for the Kubernetes API over any [`Network`]. It supports JSON requests and watches.
//!
//! The client opens a new connection for each request, so a dead node causes an error at connection time. It supports
//! neither redirects nor compression. [`Client::new`] asks one node, and never retries. The clients of
//! [`crate::cluster_choice`] renew their login, and go on with another member. They repeat a write only if it has
//! certainly not been carried out.

pub(crate) mod advice;
mod exchange;
pub(crate) mod failover;
pub(crate) mod login;
mod objects;
mod plugin;
pub(crate) mod proxy;
pub(crate) mod roster;
pub(crate) mod transport;

use std::rc::Rc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use exchange::{Member, Request};
use failover::{Failover, Hints, is_fault_of_member};
use futures::FutureExt;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::upgrade::Upgraded;
use hyper::{Method, Response};
use hyper_util::rt::TokioIo;
use kagero_transport::network::Network;
use login::Login;
use serde_json::Value;
use tokio::time::{Instant, timeout_at};

use crate::ssh::Server;

/// The default timeout of a request. It is longer than a leader election, but short enough for interactive use.
pub const TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);

/// The maximum size of a response, in bytes. Note that the list of all pods in a very large cluster (150,000 pods) does
/// not fit.
pub const RESPONSE_BYTES_MAX: usize = 64 << 20;

/// The maximum size of one line of a watch, in bytes. A line holds one object, and an object has at most 1.5 MB.
pub const WATCH_LINE_BYTES_MAX: usize = 4 << 20;

/// How often a request is repeated. The member that takes over may be lost too.
const REPEATS_MAX: usize = 2;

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

/// A client of a cluster's API. Clones share the login and the choice of a member.
#[derive(Clone)]
pub struct Client {
    login: Rc<Login>,
    /// `None` if only `address` is asked.
    failover: Option<Rc<Failover>>,
    address: String,
    namespace: Option<String>,
    /// The kubeconfig's context that chose the cluster.
    context: Option<String>,
    timeout: Duration,
}

impl Client {
    /// Creates a client of the API at `address` (`host:port`).
    pub fn new(network: Rc<dyn Network>, address: impl Into<String>) -> Self {
        Self::logged_in(Login::fixed(network), address.into(), None)
    }

    pub(crate) fn logged_in(login: Login, address: String, namespace: Option<String>) -> Self {
        Self {
            login: Rc::new(login),
            failover: None,
            address,
            namespace,
            context: None,
            timeout: TIMEOUT_DEFAULT,
        }
    }

    pub(crate) fn in_context(mut self, context: &str) -> Self {
        self.context = Some(context.to_owned());
        self
    }

    /// The name of the kubeconfig's context that chose the cluster, if one did.
    pub fn context(&self) -> Option<&str> {
        self.context.as_deref()
    }

    /// Lets the client go on with other members. Its network must verify them, unless it has no credentials.
    pub(crate) fn with_failover(mut self, hints: Hints) -> Self {
        self.failover = Some(Failover::start(self.login.clone(), &self.address, hints));
        self
    }

    /// Asks only the server that the client began with.
    pub(crate) fn without_failover(mut self) -> Self {
        self.failover = None;
        self
    }

    /// A client that asks only the node at `address`. `None` if this client cannot verify other servers than its own.
    pub fn of_node(&self, address: &str) -> Option<Self> {
        (self.failover.is_some() || address == self.address).then(|| Self {
            failover: None,
            address: address.to_owned(),
            ..self.clone()
        })
    }

    /// Sets how long a member may take for a request. It includes the time to connect, but not the time to log in or to
    /// find another member.
    #[must_use]
    pub fn with_timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// The `host:port` of the server that the client began with.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// The servers that the user has named, and how this computer reaches each.
    pub(crate) fn servers(&self) -> Vec<Server> {
        let by_ssh: Vec<_> = self.login.servers().cloned().collect();
        if !by_ssh.is_empty() {
            return by_ssh;
        }
        let others = self.failover.iter().flat_map(|failover| failover.hinted());
        let others = others.filter(|address| **address != self.address);
        others.chain([&self.address]).map(Server::direct).collect()
    }

    /// The `host:port` of the member that gets the next request.
    pub fn current_address(&self) -> String {
        match &self.failover {
            Some(failover) => failover.current().address.clone(),
            None => self.address.clone(),
        }
    }

    /// The namespace of the kubeconfig's context, or `default`.
    pub fn namespace(&self) -> &str {
        self.namespace.as_deref().unwrap_or("default")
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
    /// The watch breaks when the client leaves its member.
    pub async fn watch(&self, path: &str) -> Result<WatchStream, ClientError> {
        let open = async |member: &Member, response: Response<Incoming>| {
            Ok(WatchStream {
                address: member.address.clone(),
                body: response.into_body(),
                buffer: BytesMut::new(),
            })
        };
        self.send(&Request::get(path), open).await
    }

    /// Sends a GET that the server must answer with 101, and returns the connection. `headers` must include `Connection`
    /// and `Upgrade`. The connection ends when either side closes it, or when the client leaves its member.
    pub async fn upgrade(
        &self,
        path: &str,
        headers: &[(&str, &str)],
    ) -> Result<TokioIo<Upgraded>, ClientError> {
        self.upgrade_with(Method::GET, path, headers).await
    }

    pub(crate) async fn upgrade_with(
        &self,
        method: Method,
        path: &str,
        headers: &[(&str, &str)],
    ) -> Result<TokioIo<Upgraded>, ClientError> {
        let request = Request {
            method,
            upgrade: Some(headers),
            ..Request::get(path)
        };
        let take_over = async |member: &Member, response: Response<Incoming>| {
            let upgraded = hyper::upgrade::on(response).await;
            upgraded
                .map(TokioIo::new)
                .map_err(|error| member.broken(error))
        };
        self.send(&request, take_over).await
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
        let request = Request {
            method,
            body,
            ..Request::get(path)
        };
        self.send(&request, Member::read_body).await
    }

    /// Sends a request to a living member, and passes a successful response to `finish`.
    async fn send<T>(
        &self,
        request: &Request<'_>,
        finish: impl AsyncFn(&Member, Response<Incoming>) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        let ask = async |member: &Rc<Member>| {
            let answer = self.login.send(async |session| {
                member
                    .exchange(session, request, self.timeout, &finish)
                    .await
            });
            // Without its type, the future does not deepen the type of every caller.
            answer.boxed_local().await
        };
        let Some(failover) = &self.failover else {
            return ask(&Member::new(&self.address)).await;
        };
        if !request.is_read() {
            // Once a member without a leader has the request, it cannot be sent to another.
            failover.find_ready_member().boxed_local().await;
        }
        let mut repeats = 0;
        loop {
            let member = failover.current();
            let result = ask(&member).await;
            if matches!(
                result,
                Ok(_)
                    | Err(ClientError::Refused {
                        code: 404 | 409,
                        ..
                    })
            ) {
                failover.on_served().await;
            }
            let Err(error) = result else {
                return result;
            };
            let may_repeat = match error {
                ClientError::Connect { .. } => true,
                ClientError::Timeout { .. } => request.is_read() && member.is_abandoned(),
                _ => request.is_read() && is_fault_of_member(&error),
            };
            if !may_repeat
                || repeats == REPEATS_MAX
                || !failover.find_ready_member().boxed_local().await
            {
                return Err(error);
            }
            repeats += 1;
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
    /// The next bytes of a stream that is no watch, such as a log; `None` at its end.
    #[doc(hidden)]
    pub async fn next_bytes(&mut self) -> Result<Option<Bytes>, ClientError> {
        let frame = self.body.frame().await.transpose();
        let frame = frame.map_err(|error| ClientError::Broken {
            address: self.address.clone(),
            error,
        })?;
        Ok(frame.map(|frame| frame.into_data().unwrap_or_default()))
    }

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
            let bytes = timeout_at(deadline, self.next_bytes()).await;
            let bytes = bytes.map_err(|_| ClientError::Timeout {
                address: self.address.clone(),
                timeout,
            })?;
            match bytes? {
                Some(bytes) => self.buffer.extend_from_slice(&bytes),
                None => return Ok(None),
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
