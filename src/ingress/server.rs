//! [`Proxy`]: accepts the connections of Ingress clients, and serves them with HTTP/1.1 or HTTP/2. It runs on its own
//! threads.
//!
//! A node's actors share one thread, which also sends Raft's heartbeats. User traffic must not delay the heartbeats, so the
//! proxy does not run on that thread.
#![expect(
    clippy::disallowed_types,
    reason = "the proxy uses real sockets; simulated nodes have no Ingress"
)]

use std::collections::BTreeMap;
use std::fmt;
use std::future::poll_fn;
use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::{Request, StatusCode, Version};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use rustls::ServerConfig;
use rustls::crypto::ring::default_provider;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tokio_rustls::TlsAcceptor;

use crate::State;
use crate::bodies::with_guard;
use crate::certificates::CertificateResolver;
use crate::forward::{Client, Forwarder, text_response};
use crate::read_gate::ReadGate;
use crate::spawner::{CatchPanics, Spawner};
use crate::upstream::Upstream;
use crate::write_timeout::WriteTimeoutStream;

/// Longest time for a TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout for reading a request's head, and for waiting for the next request. nginx has the same default.
const HEAD_TIMEOUT: Duration = Duration::from_secs(60);
/// The maximum size of a request's head (request line and headers) in bytes. nginx allows 32 KiB by default.
const HEAD_BYTES_MAX: usize = 64 << 10;
/// The connection is closed if the client reads nothing of its response for this long.
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);
/// The maximum number of concurrent requests on one HTTP/2 connection. nginx has the same default.
const STREAMS_MAX: u32 = 128;
/// The HTTP/2 flow-control window of a connection in bytes. It limits how many bytes of request bodies a client can
/// send before the proxy reads them. hyper's default of one megabyte is too large.
const WINDOW_BYTES: u32 = 128 << 10;
/// The send buffer of one HTTP/2 response, in bytes. hyper's default is 400 KB. With that default and 128 requests per
/// connection, a hundred clients that never read their responses would use 5 GB.
const SEND_BUFFER_BYTES: usize = 64 << 10;
/// Interval of pings to HTTP/2 clients, and the time limit for their answers.
const PING_INTERVAL: Duration = Duration::from_secs(30);
/// One client may use at most `connections_max` divided by this number, that is, a quarter of all connections.
const CLIENT_SHARE_DIVISOR: usize = 4;
/// The pause after `accept` fails. Such a failure means that the process has run out of file descriptors or memory.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// The listening sockets.
#[derive(Debug)]
pub struct Listeners {
    /// For plain HTTP.
    pub http: TcpListener,
    /// For HTTPS.
    pub https: TcpListener,
}

/// Receives a notification for each response, for metrics.
pub trait Observer: fmt::Debug + Send + Sync {
    /// Called when a response is sent. `latency` is the time that the client waited for the response's head.
    fn on_response(&self, code: u16, latency: Duration);
}

/// The proxy's settings.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The number of threads that serve connections.
    pub threads: usize,
    /// The maximum number of connections of all clients together. Each connection uses up to two file descriptors. The
    /// same number also limits the concurrent requests, because one connection may carry many requests.
    pub connections_max: usize,
    /// Keeps a panic in one connection from stopping the process.
    pub catch_panics: CatchPanics,
    /// Is notified of each response.
    pub observer: Arc<dyn Observer>,
}

/// Listens on an address. The port can be reused immediately after a previous process has ended.
pub fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    let listener = TcpListener::bind(address)?;
    listener.set_nonblocking(true)?;
    Ok(listener)
}

/// A running proxy. Dropping this value stops it.
#[derive(Debug)]
pub struct Proxy {
    state: watch::Sender<Arc<State>>,
    /// Dropping this sender stops the threads.
    _stop_sender: watch::Sender<()>,
}

impl Proxy {
    /// Starts to serve.
    pub fn start(listeners: &Listeners, state: State, settings: Settings) -> io::Result<Self> {
        let (state, state_receiver) = watch::channel(Arc::new(state));
        let (stop_sender, stop_receiver) = watch::channel(());
        let mut tls = ServerConfig::builder_with_provider(Arc::new(default_provider()))
            .with_safe_default_protocol_versions()
            .map_err(io::Error::other)?
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(CertificateResolver(state_receiver.clone())));
        tls.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        let tls = TlsAcceptor::from(Arc::new(tls));
        let connection_limiter = Arc::new(ClientLimiter::new(settings.connections_max));
        let request_limiter = Arc::new(ClientLimiter::new(settings.connections_max));
        let tls_port = listeners.https.local_addr()?.port();
        for number in 0..settings.threads.max(1) {
            let spawner = Spawner(settings.catch_panics);
            let http_server = PortServer {
                forwarder: Arc::new(Forwarder {
                    state: state_receiver.clone(),
                    upstream: Upstream::new(spawner).map_err(io::Error::other)?,
                    spawner,
                    tls_port,
                    request_counter: AtomicUsize::new(number),
                    auth_request_counter: AtomicUsize::new(number),
                }),
                connection_limiter: connection_limiter.clone(),
                request_limiter: request_limiter.clone(),
                observer: settings.observer.clone(),
                tls: None,
            };
            let http_listener = listeners.http.try_clone()?;
            let https_listener = listeners.https.try_clone()?;
            let https_server = PortServer {
                tls: Some(tls.clone()),
                ..http_server.clone()
            };
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()?;
            let mut stop_receiver = stop_receiver.clone();
            let run_thread = move || {
                runtime.block_on(async move {
                    tokio::select! {
                        () = http_server.accept_all(http_listener) => {}
                        () = https_server.accept_all(https_listener) => {}
                        // An error means that the proxy was dropped.
                        _ = stop_receiver.changed() => {}
                    }
                });
            };
            thread::Builder::new()
                .name(format!("ingress-{number}"))
                .spawn(run_thread)?;
        }
        Ok(Self {
            state,
            _stop_sender: stop_sender,
        })
    }

    /// Replaces the routing rules and certificates for all future requests.
    pub fn set(&self, state: State) {
        self.state.send_replace(Arc::new(state));
    }
}

/// Serves the connections of one port.
#[derive(Clone)]
struct PortServer {
    forwarder: Arc<Forwarder>,
    connection_limiter: Arc<ClientLimiter>,
    /// Limits the number of requests in flight.
    request_limiter: Arc<ClientLimiter>,
    observer: Arc<dyn Observer>,
    tls: Option<TlsAcceptor>,
}

impl PortServer {
    async fn accept_all(self, listener: TcpListener) {
        let listener = match tokio::net::TcpListener::from_std(listener) {
            Ok(listener) => listener,
            Err(error) => return tracing::error!(%error, "cannot listen for Ingresses"),
        };
        let port = listener.local_addr().map_or(0, |address| address.port());
        loop {
            let (stream, peer) = match listener.accept().await {
                Ok(accepted) => accepted,
                Err(error) => {
                    tracing::debug!(%error, "cannot accept a connection");
                    sleep(ACCEPT_RETRY_DELAY).await;
                    continue;
                }
            };
            let Some(permit) = self
                .connection_limiter
                .try_acquire(peer.ip().to_canonical())
            else {
                continue;
            };
            let port_server = self.clone();
            self.forwarder.spawner.spawn(async move {
                port_server.serve(stream, peer, port, permit).await;
            });
        }
    }

    async fn serve(self, stream: TcpStream, peer: SocketAddr, port: u16, permit: Permit) {
        // This fails only if the connection is already closed.
        let _ = stream.set_nodelay(true);
        let client = Client {
            address: peer.ip().to_canonical(),
            is_tls: self.tls.is_some(),
            port,
        };
        let stream = WriteTimeoutStream::new(stream, WRITE_TIMEOUT, permit);
        match &self.tls {
            None => self.serve_http(stream, client).await,
            Some(tls) => match timeout(HANDSHAKE_TIMEOUT, tls.accept(stream)).await {
                Ok(Ok(stream)) => self.serve_http(stream, client).await,
                Ok(Err(error)) => tracing::debug!(from = %peer, %error, "the TLS handshake failed"),
                Err(_) => tracing::debug!(from = %peer, "the TLS handshake timed out"),
            },
        }
    }

    async fn serve_http<S>(&self, stream: S, client: Client)
    where
        S: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin + Send + 'static,
    {
        let builder = http_builder(self.forwarder.spawner);
        let gate = ReadGate::default();
        let stream = gate.wrap(stream);
        // Each request sets this flag, and holds a clone of the `Arc` while it is in flight (see `wait_until_idle`).
        let was_used = Arc::new(AtomicBool::new(false));
        let service = service_fn(|mut request: Request<Incoming>| {
            gate.on_request(&mut request);
            was_used.store(true, Ordering::Relaxed);
            let in_flight_marker = was_used.clone();
            let (forwarder, observer) = (self.forwarder.clone(), self.observer.clone());
            let version = request.version();
            let permit = self.request_limiter.try_acquire(client.address);
            async move {
                // On HTTP/2, refuse the request by resetting its stream. An error response would stay in memory until
                // the client reads it, and each connection could hold 128 such responses.
                if permit.is_none() && version == Version::HTTP_2 {
                    observer.on_response(StatusCode::SERVICE_UNAVAILABLE.as_u16(), Duration::ZERO);
                    return Err(io::Error::other("too many requests at once"));
                }
                let started_at = Instant::now();
                let response = if permit.is_some() {
                    forwarder.handle_request(request, client).await
                } else {
                    text_response(
                        StatusCode::SERVICE_UNAVAILABLE,
                        "too many requests at once: wait for the answers",
                    )
                };
                observer.on_response(response.status().as_u16(), started_at.elapsed());
                // Keep the request counted until the client has received the whole response.
                let guard = (permit, in_flight_marker);
                Ok::<_, io::Error>(with_guard(response, version, guard))
            }
        });
        let connection = builder.serve_connection_with_upgrades(TokioIo::new(stream), service);
        let mut connection = pin!(connection);
        let serving = poll_fn(|cx| {
            gate.start_poll();
            connection.as_mut().poll(cx)
        });
        tokio::select! {
            result = serving => if let Err(error) = result {
                tracing::trace!(%error, "a connection ended early");
            },
            () = wait_until_idle(&was_used, HEAD_TIMEOUT) => {
                // Tell the client that the connection will close, but still answer a request that is already on its
                // way.
                connection.as_mut().graceful_shutdown();
                let closing = poll_fn(|cx| {
                    gate.start_poll();
                    connection.as_mut().poll(cx)
                });
                tokio::select! {
                    _ = closing => {}
                    () = wait_until_idle(&was_used, SHUTDOWN_GRACE) => {}
                }
            }
        }
    }
}

/// Configures the limits and timeouts of HTTP/1 and HTTP/2.
fn http_builder(spawner: Spawner) -> auto::Builder<Spawner> {
    let mut builder = auto::Builder::new(spawner);
    builder
        .http1()
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_TIMEOUT)
        .max_buf_size(HEAD_BYTES_MAX);
    builder
        .http2()
        .timer(TokioTimer::new())
        .max_concurrent_streams(STREAMS_MAX)
        .max_header_list_size(HEAD_BYTES_MAX as u32)
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES)
        .max_send_buf_size(SEND_BUFFER_BYTES)
        .keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_INTERVAL);
    builder
}

/// How long an idle connection stays open after the graceful shutdown has begun.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(5);

/// Waits until a connection has had no request for a whole `interval`. Each request sets `was_used`, and holds a clone
/// of that `Arc` until the request is answered.
///
/// hyper's own timeout is not enough: it does not apply to HTTP/2, and it starts only when the first bytes arrive.
async fn wait_until_idle(was_used: &Arc<AtomicBool>, interval: Duration) {
    loop {
        sleep(interval).await;
        let is_in_flight = Arc::strong_count(was_used) > 1;
        if !was_used.swap(is_in_flight, Ordering::Relaxed) && !is_in_flight {
            return;
        }
    }
}

/// Limits connections or requests, both in total and per client, so that one client cannot lock out the others.
#[derive(Debug)]
struct ClientLimiter {
    total_max: usize,
    per_client_max: usize,
    usage: Mutex<Usage>,
}

#[derive(Debug, Default)]
struct Usage {
    total: usize,
    by_client: BTreeMap<IpAddr, usize>,
}

/// The permission for one connection or request of a client. It counts against the limits until it is dropped.
#[derive(Debug)]
struct Permit {
    limiter: Arc<ClientLimiter>,
    client: IpAddr,
}

impl ClientLimiter {
    fn new(total_max: usize) -> Self {
        Self {
            total_max,
            per_client_max: (total_max / CLIENT_SHARE_DIVISOR).max(1),
            usage: Mutex::default(),
        }
    }

    fn try_acquire(self: &Arc<Self>, client: IpAddr) -> Option<Permit> {
        let mut usage = self.usage.lock().unwrap_or_else(PoisonError::into_inner);
        let client_count = usage.by_client.get(&client).copied().unwrap_or_default();
        if usage.total >= self.total_max || client_count >= self.per_client_max {
            return None;
        }
        usage.total += 1;
        usage.by_client.insert(client, client_count + 1);
        let limiter = self.clone();
        Some(Permit { limiter, client })
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut usage = self
            .limiter
            .usage
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        usage.total -= 1;
        let client_count = usage
            .by_client
            .get(&self.client)
            .copied()
            .unwrap_or_default();
        if client_count > 1 {
            usage.by_client.insert(self.client, client_count - 1);
        } else {
            usage.by_client.remove(&self.client);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_client_cannot_use_all_connections() {
        let connection_limiter = Arc::new(ClientLimiter::new(8));
        let (greedy_client, other_client) =
            ("10.0.0.1".parse().unwrap(), "10.0.0.2".parse().unwrap());
        let permits: Vec<_> = (0..9)
            .filter_map(|_| connection_limiter.try_acquire(greedy_client))
            .collect();
        assert_eq!(permits.len(), 2);
        assert!(connection_limiter.try_acquire(other_client).is_some());
        drop(permits);
        assert!(connection_limiter.try_acquire(greedy_client).is_some());
        assert!(
            connection_limiter
                .usage
                .lock()
                .unwrap()
                .by_client
                .is_empty()
        );
    }

    #[tokio::test]
    async fn a_connection_is_not_idle_while_a_request_is_in_flight() {
        let (was_used, interval) = (Arc::new(AtomicBool::new(false)), Duration::from_millis(1));
        let in_flight_marker = was_used.clone();
        let wait_result = timeout(20 * interval, wait_until_idle(&was_used, interval)).await;
        assert!(wait_result.is_err());
        drop(in_flight_marker);
        wait_until_idle(&was_used, interval).await;
    }
}
