//! [`Prober`]: performs HTTP, TCP and gRPC probes of pods, with the rules and messages of the kubelet's `pkg/probe`.
//!
//! Each probe opens a new connection, as in the kubelet, because a server that accepts no new connections is not
//! healthy.

use std::error::Error;
use std::io;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::{BufMut, Bytes, BytesMut};
use http_body_util::{BodyExt, Empty};
use hyper::body::Incoming;
use hyper::header::{ACCEPT, HOST, HeaderMap, HeaderName, HeaderValue, LOCATION, USER_AGENT};
use hyper::{Request, Response};
use kagero_agent::{HttpCheck, Verdict};
use kagero_http_client::{header_value, http1_handshake, http2_builder, unverified_tls_config};
use kagero_resource::urls;
use rustls::pki_types::ServerName;
use tokio::io::AsyncReadExt;
use tokio::time::{Instant, timeout_at};
use tokio_rustls::TlsConnector;
use url::{Position, Url};

use super::network::{BoxStream, Network};

/// The maximum number of bytes that are read from a response body. The probe always reads the body, because some
/// servers log an error if a client closes the connection before it has read the body.
const BODY_BYTES_MAX: usize = 10 << 10;
/// The longest head of a response (its status line and headers), in bytes. The server decides how long it takes to send
/// them, so a thousand probes may hold this much each.
const HEAD_BYTES_MAX: usize = 32 << 10;
/// The most bytes that a probe reads from one connection. hyper, `h2` and rustls discard some input without returning,
/// such as an endless series of `103` heads, so a pod could keep the lane busy.
const INPUT_BYTES_MAX: u64 = 64 << 10;
/// Longer timeouts are shortened, so that the deadline cannot overflow. A hook's timeout is the pod's grace period.
const TIMEOUT_MAX: Duration = Duration::from_secs(u32::MAX as u64);
/// Go's message for an HTTP request that has timed out.
const TIMEOUT_MESSAGE: &str =
    "context deadline exceeded (Client.Timeout exceeded while awaiting headers)";
/// The maximum number of redirects that a probe follows, as in Go's HTTP client.
const REDIRECTS_MAX: usize = 10;
/// The value of `HealthCheckResponse.ServingStatus` for a healthy service (see `grpc/health/v1/health.proto`).
const SERVING: u64 = 1;
/// The names of all `ServingStatus` values, indexed by value.
const SERVING_STATUS_NAMES: [&str; 4] = ["UNKNOWN", "SERVING", "NOT_SERVING", "SERVICE_UNKNOWN"];
/// The gRPC status of a server without the health service.
const UNIMPLEMENTED: &str = "12";

/// Performs probes over the network.
#[async_trait(?Send)]
pub trait Prober {
    /// Sends a GET request.
    async fn http(&self, check: &HttpCheck, timeout: Duration) -> Verdict;
    /// Opens a connection to `host:port`.
    async fn tcp(&self, address: &str, timeout: Duration) -> Verdict;
    /// Asks a gRPC server at `host:port` for the health of a service.
    async fn grpc(&self, address: &str, service: &str, timeout: Duration) -> Verdict;
}

/// The production [`Prober`].
pub struct NetworkProber {
    network: Rc<dyn Network>,
}

/// How a server has answered a GET request.
enum Reply {
    Redirect(Url),
    Final { status: u16, body: String },
}

impl NetworkProber {
    /// Creates a prober that connects through `network`.
    pub fn new(network: Rc<dyn Network>) -> Self {
        Self { network }
    }

    /// Connects to the server of `url`. Accepts any certificate, as the kubelet does.
    async fn connect(&self, url: &Url) -> Result<BoxStream, String> {
        let host = url.host_str().unwrap_or_default();
        let address = format!("{host}:{}", url.port_or_known_default().unwrap_or_default());
        let connect = async {
            let stream = limit_input(self.network.connect(&address).await?);
            if url.scheme() == "http" {
                return Ok(stream);
            }
            let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned());
            let tls = unverified_tls_config(None).map_err(io::Error::other)?;
            let connector = TlsConnector::from(Arc::new(tls));
            let handshake = connector.connect(name.map_err(io::Error::other)?, stream);
            io::Result::Ok(Box::new(handshake.await?) as BoxStream)
        };
        connect.await.map_err(|error| dial_error(&address, &error))
    }

    /// Sends one GET request. It uses hyper directly, because `reqwest` cannot limit the size of a response's head.
    async fn get(
        &self,
        url: &Url,
        headers: &HeaderMap,
        deadline: Instant,
    ) -> Result<Reply, String> {
        let timed_out = |_| TIMEOUT_MESSAGE.to_owned();
        let request = get_request(url, headers)?;
        let stream = timeout_at(deadline, self.connect(url)).await;
        let stream = stream.map_err(timed_out)??;
        let handshake = http1_handshake(stream, Some(HEAD_BYTES_MAX)).await;
        let (mut sender, connection) = handshake.map_err(|error| http_error(&error))?;
        let reply = async {
            let response = timeout_at(deadline, sender.send_request(request)).await;
            let response = response.map_err(timed_out)?;
            let response = response.map_err(|error| http_error(&error))?;
            if let Some(target) = redirect_target(url, &response) {
                return Ok(Reply::Redirect(target));
            }
            let status = response.status().as_u16();
            let body = read_body(response.into_body(), deadline).await;
            Ok(Reply::Final { status, body })
        };
        let mut reply = pin!(reply);
        // The end of the connection is no result: `reply` gets what had arrived, or the connection's error.
        tokio::select! {
            biased;
            reply = &mut reply => return reply,
            _ = connection => {}
        }
        reply.await
    }

    /// Sends a GET request and follows its redirects. Returns the last status and the beginning of its body.
    async fn get_with_redirects(
        &self,
        mut url: Url,
        headers: &HeaderMap,
        deadline: Instant,
    ) -> Result<(u16, String), String> {
        for _ in 0..REDIRECTS_MAX {
            match self.get(&url, headers, deadline).await? {
                Reply::Redirect(target) => url = target,
                Reply::Final { status, body } => return Ok((status, body)),
            }
        }
        Err(format!("stopped after {REDIRECTS_MAX} redirects"))
    }
}

/// Ends a connection's input after [`INPUT_BYTES_MAX`].
fn limit_input(stream: BoxStream) -> BoxStream {
    let (reader, writer) = tokio::io::split(stream);
    Box::new(tokio::io::join(reader.take(INPUT_BYTES_MAX), writer))
}

fn get_request(url: &Url, headers: &HeaderMap) -> Result<Request<Empty<Bytes>>, String> {
    if !matches!(url.scheme(), "http" | "https") {
        return Err(format!("unsupported protocol scheme {:?}", url.scheme()));
    }
    let mut request = Request::get(&url[Position::BeforePath..Position::AfterQuery]);
    if !headers.contains_key(HOST) {
        request = request.header(HOST, &url[Position::BeforeHost..Position::AfterPort]);
    }
    for (name, value) in headers {
        request = request.header(name, value);
    }
    let request = request.body(Empty::new());
    request.map_err(|error| error.to_string())
}

/// Where a response redirects to, if that is the same host. A response from another host would not show whether the
/// container is healthy.
fn redirect_target(url: &Url, response: &Response<Incoming>) -> Option<Url> {
    let is_redirect = matches!(response.status().as_u16(), 301..=303 | 307 | 308);
    let location = response.headers().get(LOCATION).filter(|_| is_redirect)?;
    let target = urls::join(url, std::str::from_utf8(location.as_bytes()).ok()?);
    target.ok().filter(|target| target.host() == url.host())
}

fn http_error(error: &hyper::Error) -> String {
    match error.source() {
        Some(cause) => format!("{error}: {cause}"),
        None => error.to_string(),
    }
}

/// The headers from the probe's spec, plus defaults for `User-Agent` and `Accept`.
fn request_headers(check: &HttpCheck) -> Result<HeaderMap, String> {
    let mut headers = HeaderMap::new();
    for (name, value) in &check.headers {
        let name: HeaderName = name
            .parse()
            .map_err(|_| format!("invalid header name {name:?}"))?;
        let value = header_value(value);
        let value = value.map_err(|_| format!("invalid value of header {name}"))?;
        headers.append(name, value);
    }
    if !headers.contains_key(USER_AGENT) {
        headers.insert(USER_AGENT, HeaderValue::from_static(check.user_agent));
    }
    match headers.get(ACCEPT).map(HeaderValue::is_empty) {
        // An empty value removes the header.
        Some(true) => drop(headers.remove(ACCEPT)),
        Some(false) => {}
        None => drop(headers.insert(ACCEPT, HeaderValue::from_static("*/*"))),
    }
    Ok(headers)
}

/// Reads up to [`BODY_BYTES_MAX`] bytes of a response's body. A slow or broken body does not fail the probe.
async fn read_body(mut body: Incoming, deadline: Instant) -> String {
    let mut bytes = Vec::new();
    while bytes.len() < BODY_BYTES_MAX
        && let Ok(Some(Ok(frame))) = timeout_at(deadline, body.frame()).await
    {
        bytes.extend_from_slice(&frame.into_data().unwrap_or_default());
    }
    bytes.truncate(BODY_BYTES_MAX);
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Formats an error as Go's network library does, because Kubernetes users know those messages and search for them.
fn dial_error(address: &str, error: &io::Error) -> String {
    let text = match error.kind() {
        io::ErrorKind::ConnectionRefused => "connect: connection refused".to_owned(),
        io::ErrorKind::HostUnreachable => "connect: no route to host".to_owned(),
        _ => error.to_string(),
    };
    format!("dial tcp {address}: {text}")
}

#[async_trait(?Send)]
impl Prober for NetworkProber {
    async fn http(&self, check: &HttpCheck, timeout: Duration) -> Verdict {
        let headers = match request_headers(check) {
            Ok(headers) => headers,
            Err(error) => return Verdict::Errored(error),
        };
        let deadline = Instant::now() + timeout.min(TIMEOUT_MAX);
        let reply = match urls::parse(&check.url) {
            Ok(url) => self.get_with_redirects(url, &headers, deadline).await,
            Err(error) => Err(error),
        };
        let (status, body) = match reply {
            Ok(reply) => reply,
            Err(text) => return Verdict::Failed(format!("Get {:?}: {text}", check.url)),
        };
        match status {
            200..300 => Verdict::Succeeded,
            300..400 => {
                let text = format!("Probe terminated redirects, Response body: {body}");
                Verdict::Warned(text)
            }
            _ => Verdict::Failed(format!("HTTP probe failed with statuscode: {status}")),
        }
    }

    async fn tcp(&self, address: &str, timeout: Duration) -> Verdict {
        match tokio::time::timeout(timeout, self.network.connect(address)).await {
            Ok(Ok(_)) => Verdict::Succeeded,
            Ok(Err(error)) => Verdict::Failed(dial_error(address, &error)),
            Err(_) => Verdict::Failed(format!("dial tcp {address}: i/o timeout")),
        }
    }

    async fn grpc(&self, address: &str, service: &str, timeout: Duration) -> Verdict {
        let request = tokio::time::timeout(timeout, self.check_grpc_health(address, service));
        let seconds = timeout.as_secs();
        match request.await {
            Ok(Ok(SERVING)) => Verdict::Succeeded,
            Ok(Ok(state)) => {
                let state = usize::try_from(state)
                    .ok()
                    .and_then(|state| SERVING_STATUS_NAMES.get(state));
                let state = state.unwrap_or(&SERVING_STATUS_NAMES[0]);
                Verdict::Failed(format!("service unhealthy (responded with {state:?})"))
            }
            Ok(Err(text)) => Verdict::Failed(text),
            Err(_) => Verdict::Failed(format!(
                "timeout: failed to connect service {address:?} within {seconds}s: context deadline exceeded"
            )),
        }
    }
}

impl NetworkProber {
    /// Calls `grpc.health.v1.Health/Check`, and returns the `ServingStatus` value of the response.
    async fn check_grpc_health(&self, address: &str, service: &str) -> Result<u64, String> {
        let connected = self.network.connect(address).await.map(limit_input);
        let stream = connected.map_err(|error| {
            let error = dial_error(address, &error);
            format!("error: failed to connect service at {address:?}: {error}")
        })?;
        let rpc_error = |error: h2::Error| format!("error: health rpc probe failed: {error}");
        let handshake = http2_builder(HEAD_BYTES_MAX as u32).handshake(stream).await;
        let (client, connection) = handshake.map_err(rpc_error)?;
        let call = async {
            let request = Request::post(format!("http://{address}/grpc.health.v1.Health/Check"))
                .header("content-type", "application/grpc")
                .header("te", "trailers")
                .header(USER_AGENT, "kube-probe/1.33")
                .body(());
            let request = request.map_err(|error| error.to_string())?;
            let mut client = client.ready().await.map_err(rpc_error)?;
            let (response, mut body) = client.send_request(request, false).map_err(rpc_error)?;
            body.send_data(health_request(service), true)
                .map_err(rpc_error)?;
            let response = response.await.map_err(rpc_error)?;
            check_grpc_status(response.headers())?;
            let mut response = response.into_body();
            let mut message = BytesMut::new();
            while let Some(piece) = response.data().await {
                message.extend_from_slice(&piece.map_err(rpc_error)?);
                if message.len() > BODY_BYTES_MAX {
                    return Err("error: health rpc probe failed: the answer is too long".to_owned());
                }
            }
            if let Some(trailers) = response.trailers().await.map_err(rpc_error)? {
                check_grpc_status(&trailers)?;
            }
            Ok(parse_serving_status(&message))
        };
        tokio::select! {
            biased;
            state = call => state,
            ended = connection => Err(match ended {
                Err(error) => rpc_error(error),
                Ok(()) => "error: health rpc probe failed: the server closed the connection".to_owned(),
            }),
        }
    }
}

/// Encodes a `HealthCheckRequest` as a gRPC frame. `service` is protobuf field number 1.
fn health_request(service: &str) -> Bytes {
    let mut message = BytesMut::new();
    if !service.is_empty() {
        message.put_u8(0x0a); // field 1, bytes
        // The length as a varint: 7 bits in each byte, and the high bit says that more bytes follow.
        let mut length = service.len();
        while length >= 0x80 {
            message.put_u8(length as u8 | 0x80);
            length >>= 7;
        }
        message.put_u8(length as u8);
        message.put_slice(service.as_bytes());
    }
    let mut frame = BytesMut::new();
    frame.put_u8(0); // not compressed
    frame.put_u32(message.len() as u32);
    frame.put_slice(&message);
    frame.freeze()
}

/// Reads `status` (protobuf field number 1) from a gRPC frame with a `HealthCheckResponse`. Returns 0 if it is absent.
fn parse_serving_status(frame: &[u8]) -> u64 {
    // Skip the frame's header: 1 byte for the compression flag, and 4 for the length.
    match frame.get(5..) {
        Some([0x08, state, ..]) => u64::from(*state), // field 1, varint
        _ => 0,
    }
}

/// Fails if the headers or trailers of a gRPC response report an error.
fn check_grpc_status(headers: &HeaderMap) -> Result<(), String> {
    let text = |name: &str| {
        let value = headers.get(name).and_then(|value| value.to_str().ok());
        value.unwrap_or_default()
    };
    let message = text("grpc-message");
    match text("grpc-status") {
        "" | "0" => Ok(()),
        UNIMPLEMENTED => Err(format!(
            "error: this server does not implement the grpc health protocol (grpc.health.v1.Health): {message}"
        )),
        code => Err(format!(
            "error: health rpc probe failed: rpc error: code = {code} desc = {message}"
        )),
    }
}

#[cfg(test)]
mod tests;
