//! One request to one [`Member`], on a connection of its own.

use std::cell::Cell;
use std::io;
use std::rc::Rc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::header::{ACCEPT, CONTENT_TYPE, HOST, HeaderValue};
use hyper::{Method, Response, StatusCode};
use kagero_http_client::http1_handshake;
use kagero_resource::grounds;
use kagero_transport::network::BoxStream;
use kagero_transport::task::spawn;
use serde_json::Value;
use tokio::io::{DuplexStream, copy, duplex, split};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use super::login::Session;
use super::{ClientError, RESPONSE_BYTES_MAX, status_error};

/// How much an upgraded connection buffers in each direction: a few TLS records.
const RELAY_BYTES_MAX: usize = 64 << 10;

/// A request that can be sent more than once.
pub(super) struct Request<'a> {
    pub(super) method: Method,
    pub(super) path: &'a str,
    /// The content type and the content.
    pub(super) body: Option<(&'static str, &'a Value)>,
    /// The headers that ask for another protocol.
    pub(super) upgrade: Option<&'a [(&'a str, &'a str)]>,
    /// Receives the details of the latest refusal, for which [`ClientError`] has no room.
    pub(super) refusal_details: Cell<String>,
}

impl<'a> Request<'a> {
    pub(super) fn get(path: &'a str) -> Self {
        Self {
            method: Method::GET,
            path,
            body: None,
            upgrade: None,
            refusal_details: Cell::default(),
        }
    }

    /// Whether the request changes nothing. An upgrade may start a program.
    pub(super) fn is_read(&self) -> bool {
        self.method == Method::GET && self.upgrade.is_none()
    }

    fn encode(
        &self,
        session: &Session,
        address: &str,
    ) -> Result<hyper::Request<Full<Bytes>>, ClientError> {
        let mut request = hyper::Request::builder()
            .method(&self.method)
            .uri(format!("{}{}", session.prefix, self.path))
            .header(HOST, address)
            .header(ACCEPT, "application/json");
        for (name, value) in &session.headers {
            request = request.header(name, value);
        }
        for (name, value) in self.upgrade.unwrap_or_default() {
            request = request.header(*name, *value);
        }
        let mut bytes = Bytes::new();
        if let Some((content_type, value)) = self.body {
            request = request.header(CONTENT_TYPE, content_type);
            bytes = Bytes::from(value.to_string());
        }
        Ok(request.body(Full::new(bytes))?)
    }
}

/// A server, for as long as a client uses it.
pub(super) struct Member {
    pub(super) address: String,
    is_abandoned: Cell<bool>,
    abandonment: Notify,
}

impl Member {
    pub(super) fn new(address: &str) -> Rc<Self> {
        Rc::new(Self {
            address: address.to_owned(),
            is_abandoned: Cell::new(false),
            abandonment: Notify::new(),
        })
    }

    /// Breaks all connections to the member. TCP would take minutes to notice a power cut.
    pub(super) fn abandon(&self) {
        self.is_abandoned.set(true);
        self.abandonment.notify_waiters();
    }

    pub(super) fn is_abandoned(&self) -> bool {
        self.is_abandoned.get()
    }

    async fn unless_abandoned<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        if self.is_abandoned() {
            return None;
        }
        tokio::select! {
            biased;
            () = self.abandonment.notified() => None,
            result = work => Some(result),
        }
    }

    /// Sends the request, and passes a successful response to `finish`, all within `timeout`. After
    /// [`ClientError::Connect`], nothing has been sent.
    pub(super) async fn exchange<T>(
        self: &Rc<Self>,
        session: &Session,
        request: &Request<'_>,
        timeout: Duration,
        finish: impl AsyncFn(&Self, Response<Incoming>) -> Result<T, ClientError>,
    ) -> Result<T, ClientError> {
        let started_at = Instant::now();
        let silence = |timeout| ClientError::Timeout {
            address: self.address.clone(),
            timeout,
        };
        let exchange = Box::pin(async {
            let message = request.encode(session, &self.address)?;
            let stream = self
                .unless_abandoned(session.network.connect(&self.address))
                .await;
            let stream = stream.unwrap_or_else(|| Err(io::ErrorKind::TimedOut.into()));
            let stream = stream.map_err(|error| ClientError::Connect {
                address: self.address.clone(),
                error,
            })?;
            let answer = self.unless_abandoned(async {
                let response = self.send(stream, message, request.upgrade.is_some()).await;
                let response = response.map_err(|error| self.broken(error))?;
                let status = response.status();
                let is_granted = match request.upgrade {
                    Some(_) => status == StatusCode::SWITCHING_PROTOCOLS,
                    None => status.is_success(),
                };
                if !is_granted {
                    let ground = response.headers().get(grounds::HEADER).cloned();
                    let body = self.read_body(response).await?;
                    request.refusal_details.set(details(&body, ground.as_ref()));
                    return Err(status_error(status.as_u16(), &body));
                }
                finish(self, response).await
            });
            answer
                .await
                .ok_or_else(|| silence(Duration::from_secs(started_at.elapsed().as_secs())))?
        });
        timeout_at(started_at + timeout, exchange)
            .await
            .map_err(|_| silence(timeout))?
    }

    /// The connection's task ends when the response has been read or dropped. Its errors appear in the response.
    async fn send(
        self: &Rc<Self>,
        stream: BoxStream,
        message: hyper::Request<Full<Bytes>>,
        is_upgrade: bool,
    ) -> hyper::Result<Response<Incoming>> {
        let member = self.clone();
        let mut sender = if is_upgrade {
            // hyper upgrades only streams that are `Send`.
            let (near_end, far_end) = duplex(RELAY_BYTES_MAX);
            spawn(async move { member.unless_abandoned(relay(far_end, stream)).await });
            let (sender, connection) = http1_handshake(near_end, None).await?;
            spawn(connection.with_upgrades());
            sender
        } else {
            let (sender, connection) = http1_handshake(stream, None).await?;
            spawn(async move { member.unless_abandoned(connection).await });
            sender
        };
        sender.send_request(message).await
    }

    pub(super) async fn read_body(
        &self,
        mut response: Response<Incoming>,
    ) -> Result<Bytes, ClientError> {
        let mut buffer = BytesMut::new();
        while let Some(frame) = response.frame().await {
            let frame = frame.map_err(|error| self.broken(error))?;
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

    pub(super) fn broken(&self, error: hyper::Error) -> ClientError {
        ClientError::Broken {
            address: self.address.clone(),
            error,
        }
    }
}

/// The details of a refusal as the member had them, with its ground.
fn details(body: &[u8], ground: Option<&HeaderValue>) -> String {
    let status: Value = serde_json::from_slice(body).unwrap_or_default();
    let mut details = status["details"].as_object().cloned().unwrap_or_default();
    if let Some(name) = ground.and_then(|name| name.to_str().ok()) {
        details.insert(grounds::HEADER.to_owned(), name.into());
    }
    if details.is_empty() {
        return String::new();
    }
    Value::Object(details).to_string()
}

/// Copies in both directions until one side closes. If only writing to the server fails, its last words still arrive.
async fn relay(caller: DuplexStream, server: BoxStream) {
    let (mut from_caller, mut to_caller) = split(caller);
    let (mut from_server, mut to_server) = split(server);
    tokio::select! {
        biased;
        Ok(_) = copy(&mut from_caller, &mut to_server) => {}
        _ = copy(&mut from_server, &mut to_caller) => {}
    }
}
