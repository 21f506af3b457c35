//! [`Prober`]: performs HTTP, TCP and gRPC probes of pods, with the rules and messages of the kubelet's `pkg/probe`.
//!
//! Each probe opens a new connection, as in the kubelet, because a server that accepts no new connections is not
//! healthy.

use std::error::Error;
use std::io;
use std::rc::Rc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::{BufMut, Bytes, BytesMut};
use reqwest::header::{ACCEPT, HeaderMap, HeaderName, HeaderValue, USER_AGENT};
use reqwest::redirect::{Attempt, Policy};

use super::network::Network;
use crate::agent::{HttpCheck, Verdict};

/// The maximum number of bytes that are read from a response body. The probe always reads the body, because some
/// servers log an error if a client closes the connection before it has read the body.
const BODY_BYTES_MAX: usize = 10 << 10;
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
    /// The HTTP client, or the reason why it could not be built.
    http_client: Result<reqwest::Client, String>,
}

impl NetworkProber {
    /// Creates a prober. TCP and gRPC probes connect through `network`. HTTP probes use `reqwest` instead, because they
    /// need TLS and redirects.
    pub fn new(network: Rc<dyn Network>) -> Self {
        // An error means that another part of the program has chosen the same TLS provider already.
        let _ = rustls::crypto::ring::default_provider().install_default();
        let client = reqwest::Client::builder()
            .http1_only()
            .no_proxy()
            .pool_max_idle_per_host(0)
            .tls_danger_accept_invalid_certs(true)
            .redirect(Policy::custom(redirect_policy))
            .build();
        Self {
            network,
            http_client: client.map_err(|error| error.to_string()),
        }
    }
}

/// Follows redirects to the same host only. A response from another host would not show whether the container is
/// healthy.
fn redirect_policy(attempt: Attempt<'_>) -> reqwest::redirect::Action {
    let first_host = attempt.previous().first().and_then(reqwest::Url::host_str);
    if first_host != attempt.url().host_str() {
        attempt.stop()
    } else if attempt.previous().len() >= REDIRECTS_MAX {
        attempt.error("stopped after 10 redirects")
    } else {
        attempt.follow()
    }
}

/// The headers from the probe's spec, plus defaults for `User-Agent` and `Accept`.
fn request_headers(check: &HttpCheck) -> Result<HeaderMap, String> {
    let mut headers = HeaderMap::new();
    for (name, value) in &check.headers {
        let name: HeaderName = name
            .parse()
            .map_err(|_| format!("invalid header name {name:?}"))?;
        let value = HeaderValue::from_str(value);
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

/// Reads up to [`BODY_BYTES_MAX`] bytes of a response's body.
async fn read_body(response: &mut reqwest::Response) -> String {
    let mut body = Vec::new();
    while let Ok(Some(piece)) = response.chunk().await
        && body.len() < BODY_BYTES_MAX
    {
        body.extend_from_slice(&piece);
    }
    body.truncate(BODY_BYTES_MAX);
    String::from_utf8_lossy(&body).into_owned()
}

/// Formats an error as Go's network library does, because Kubernetes users know those messages and search for them.
fn dial_error(address: &str, error: &(dyn Error + 'static)) -> String {
    let mut cause = Some(error);
    while let Some(error) = cause {
        if let Some(error) = error.downcast_ref::<io::Error>() {
            let text = match error.kind() {
                io::ErrorKind::ConnectionRefused => "connect: connection refused".to_owned(),
                io::ErrorKind::HostUnreachable => "connect: no route to host".to_owned(),
                _ => error.to_string(),
            };
            return format!("dial tcp {address}: {text}");
        }
        cause = error.source();
    }
    error.to_string()
}

#[async_trait(?Send)]
impl Prober for NetworkProber {
    async fn http(&self, check: &HttpCheck, timeout: Duration) -> Verdict {
        let client = match &self.http_client {
            Ok(client) => client,
            Err(error) => return Verdict::Errored(error.clone()),
        };
        let headers = match request_headers(check) {
            Ok(headers) => headers,
            Err(error) => return Verdict::Errored(error),
        };
        let request = client.get(&check.url).headers(headers).timeout(timeout);
        let mut response = match request.send().await {
            Ok(response) => response,
            Err(error) => {
                let address = error.url().and_then(|url| {
                    let (host, port) = (url.host_str()?, url.port_or_known_default()?);
                    Some(format!("{host}:{port}"))
                });
                let text = if error.is_timeout() {
                    "context deadline exceeded (Client.Timeout exceeded while awaiting headers)"
                        .to_owned()
                } else {
                    let error = error.without_url();
                    dial_error(&address.unwrap_or_default(), &error)
                };
                return Verdict::Failed(format!("Get {:?}: {text}", check.url));
            }
        };
        let status = response.status().as_u16();
        let body = read_body(&mut response).await;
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
        let connected = self.network.connect(address).await;
        let stream = connected.map_err(|error| {
            let error = dial_error(address, &error);
            format!("error: failed to connect service at {address:?}: {error}")
        })?;
        let rpc_error = |error: h2::Error| format!("error: health rpc probe failed: {error}");
        let (client, connection) = h2::client::handshake(stream).await.map_err(rpc_error)?;
        let call = async {
            let request =
                hyper::Request::post(format!("http://{address}/grpc.health.v1.Health/Check"))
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
