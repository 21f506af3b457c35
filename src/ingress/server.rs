//! [`Proxy`]: accepts the connections of Ingress clients, and serves them with HTTP/1.1 or HTTP/2. It runs on its own
//! threads.
//!
//! The `node` lane answers the leader's polls. User traffic must not delay the answers, so the
//! proxy does not run on that thread.
#![expect(
    clippy::disallowed_types,
    reason = "the proxy uses real sockets; simulated nodes have no Ingress"
)]

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fmt;
use std::io::{self, Cursor};
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use rustls::ServerConfig;
use rustls::crypto::ring::default_provider;
use rustls::server::Acceptor;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, copy, join, sink, split};
use tokio::net::TcpStream;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;

use crate::State;
use crate::bodies::{BoxedBody, HEAD_BYTES_MAX, boxed, with_guard};
use crate::certificates::CertificateResolver;
use crate::forward::{Client, Forwarder, text_response};
use crate::http2::{self, MemoryCheck};
use crate::spawner::{CatchPanics, Spawner};
use crate::upstream::Upstream;
use crate::write_timeout::WriteTimeoutStream;

/// The names of the protocols in a TLS handshake.
const ALPN_HTTP1: &[u8] = b"http/1.1";
const ALPN_HTTP2: &[u8] = b"h2";
/// How long the proxy goes on reading after an HTTP/2 connection has ended. nginx has the same default.
const LINGER_TIMEOUT: Duration = Duration::from_secs(30);
/// Longest time for a TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout for reading a request's head, and for waiting for the next request. nginx has the same default.
const HEAD_TIMEOUT: Duration = Duration::from_secs(60);
/// The connection is closed if the client reads nothing of its response for this long.
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);
/// One client may use at most `connections_max` divided by this number, that is, a quarter of all connections.
const CLIENT_SHARE_DIVISOR: usize = 4;
/// One client may have at most `connections_max` divided by this number of HTTP/2 connections, because it can make each
/// take megabytes. A browser needs one for each host.
const HTTP2_SHARE_DIVISOR: usize = 64;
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
    /// When HTTP/2 connections are closed for lack of memory.
    pub memory: MemoryCheck,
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
        let tls = TlsConfigs::new(state_receiver.clone())?;
        let limiter = |divisor| Arc::new(ClientLimiter::new(settings.connections_max, divisor));
        let connection_limiter = limiter(CLIENT_SHARE_DIVISOR);
        let request_limiter = limiter(CLIENT_SHARE_DIVISOR);
        let http2_limiter = limiter(HTTP2_SHARE_DIVISOR);
        let tls_port = listeners.https.local_addr()?.port();
        for number in 0..settings.threads.max(1) {
            let spawner = Spawner(settings.catch_panics);
            let http_server = PortServer {
                forwarder: Arc::new(Forwarder {
                    state: state_receiver.clone(),
                    upstream: Upstream::new(spawner, settings.memory).map_err(io::Error::other)?,
                    spawner,
                    tls_port,
                    request_counter: AtomicUsize::new(number),
                    auth_request_counter: AtomicUsize::new(number),
                }),
                connection_limiter: connection_limiter.clone(),
                http2_limiter: http2_limiter.clone(),
                memory: settings.memory,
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
            let forwarder = http_server.forwarder.clone();
            let run_thread = move || {
                runtime.block_on(async move {
                    tokio::select! {
                        () = http_server.accept_all(http_listener) => {}
                        () = https_server.accept_all(https_listener) => {}
                        () = forwarder.upstream.close_idle_connections() => {}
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
    /// Limits the number of HTTP/2 connections.
    http2_limiter: Arc<ClientLimiter>,
    memory: MemoryCheck,
    tls: Option<TlsConfigs>,
}

/// The TLS settings of the HTTPS port. They differ in the protocol that they offer.
#[derive(Clone)]
struct TlsConfigs {
    http2: Arc<ServerConfig>,
    http1: Arc<ServerConfig>,
}

impl TlsConfigs {
    fn new(state: watch::Receiver<Arc<State>>) -> io::Result<Self> {
        let config = ServerConfig::builder_with_provider(Arc::new(default_provider()))
            .with_safe_default_protocol_versions()
            .map_err(io::Error::other)?
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(CertificateResolver(state)));
        let offering = |protocol: &[u8]| {
            let mut config = config.clone();
            config.alpn_protocols = vec![protocol.to_vec()];
            Arc::new(config)
        };
        Ok(Self {
            http2: offering(ALPN_HTTP2),
            http1: offering(ALPN_HTTP1),
        })
    }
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
        let Some(tls) = &self.tls else {
            return self.serve_http(stream, client, None).await;
        };
        match timeout(HANDSHAKE_TIMEOUT, self.accept_tls(tls, stream, client)).await {
            Ok(Ok((stream, http2_permit))) => self.serve_http(stream, client, http2_permit).await,
            Ok(Err(error)) => tracing::debug!(from = %peer, %error, "the TLS handshake failed"),
            Err(_) => tracing::debug!(from = %peer, "the TLS handshake timed out"),
        }
    }

    /// Makes the TLS handshake. It chooses HTTP/2, and returns a permit for it, if the client offers it and may have it.
    async fn accept_tls<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        tls: &TlsConfigs,
        stream: S,
        client: Client,
    ) -> io::Result<(TlsStream<S>, Option<Permit>)> {
        let handshake = LazyConfigAcceptor::new(Acceptor::default(), stream).await?;
        let [offers_http2, offers_http1] = [ALPN_HTTP2, ALPN_HTTP1].map(|protocol| {
            let offered = handshake.client_hello().alpn();
            offered.is_some_and(|mut offered| offered.any(|name| name == protocol))
        });
        let permit = offers_http2.then(|| self.http2_limiter.try_acquire(client.address));
        let permit = permit.flatten();
        if offers_http2 && !offers_http1 && permit.is_none() {
            return Err(self.refuse_http2());
        }
        let config = if permit.is_some() {
            &tls.http2
        } else {
            &tls.http1
        };
        Ok((handshake.into_stream(config.clone()).await?, permit))
    }

    /// Serves a connection until it ends or is idle. `http2_permit` is set if the TLS handshake has chosen HTTP/2.
    async fn serve_http<S>(&self, mut stream: S, client: Client, http2_permit: Option<Permit>)
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let preface = timeout(HEAD_TIMEOUT, http2::server::read_preface(&mut stream));
        let Ok(Ok(first_bytes)) = preface.await else {
            return tracing::trace!("a connection sent no request");
        };
        let is_http2 = first_bytes == http2::server::PREFACE;
        let (reader, writer) = split(stream);
        let mut reader = Cursor::new(first_bytes).chain(reader);
        let (was_used, shutdown) = (Arc::new(AtomicBool::new(false)), Notify::new());
        let handle = |request| self.admit(request, client, &was_used);
        let serving = async {
            let (spawner, shutdown) = (self.forwarder.spawner, shutdown.notified());
            if is_http2 {
                let permit =
                    http2_permit.or_else(|| self.http2_limiter.try_acquire(client.address));
                let permit = permit.ok_or_else(|| self.refuse_http2())?;
                let stream = (&mut reader, writer);
                let serving = http2::server::serve(stream, spawner, self.memory, shutdown, handle);
                Box::pin(serving).await.map_err(io::Error::other)?;
                drop(permit);
                // If a frame arrived at a closed socket, the kernel would discard the unsent end of the last responses.
                timeout(LINGER_TIMEOUT, copy(&mut reader, &mut sink()))
                    .await?
                    .map(drop)
            } else {
                let serving = serve_http1(join(reader, writer), shutdown, handle);
                serving.await.map_err(io::Error::other)
            }
        };
        let idling = async {
            wait_until_idle(&was_used, HEAD_TIMEOUT).await;
            // Tell the client that the connection will close, but still answer a request that is already on its way.
            shutdown.notify_one();
            wait_until_idle(&was_used, SHUTDOWN_GRACE).await;
        };
        tokio::select! {
            result = serving => if let Err(error) = result {
                tracing::trace!(%error, "a connection ended early");
            },
            () = idling => {}
        }
    }

    /// Reports that an HTTP/2 connection is refused, and returns the reason.
    fn refuse_http2(&self) -> io::Error {
        self.report_refusal();
        io::Error::other("the client has too many HTTP/2 connections")
    }

    fn report_refusal(&self) {
        let code = StatusCode::SERVICE_UNAVAILABLE.as_u16();
        self.observer.on_response(code, Duration::ZERO);
    }

    /// Counts a request, and returns the future of its response. `None` if the client has too many requests.
    fn admit(
        &self,
        request: Request<BoxedBody>,
        client: Client,
        was_used: &Arc<AtomicBool>,
    ) -> Option<(impl Future<Output = Response<BoxedBody>> + use<>, InFlight)> {
        was_used.store(true, Ordering::Relaxed);
        let (forwarder, observer) = (self.forwarder.clone(), self.observer.clone());
        let Some(permit) = self.request_limiter.try_acquire(client.address) else {
            self.report_refusal();
            return None;
        };
        let response = Box::pin(async move {
            let started_at = Instant::now();
            let response = forwarder.handle_request(request, client).await;
            observer.on_response(response.status().as_u16(), started_at.elapsed());
            response
        });
        Some((response, (permit, was_used.clone())))
    }
}

/// A request holds this until its whole response is sent. It counts for the client's limit and for [`wait_until_idle`].
type InFlight = (Permit, Arc<AtomicBool>);

/// Like [`http2::server::serve`], but a refused request gets 503.
async fn serve_http1<F: Future<Output = Response<BoxedBody>>>(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    shutdown: impl Future<Output = ()>,
    handle: impl Fn(Request<BoxedBody>) -> Option<(F, InFlight)>,
) -> hyper::Result<()> {
    let service = service_fn(|request: Request<Incoming>| {
        let admitted = handle(request.map(boxed));
        async move {
            Ok::<_, Infallible>(match admitted {
                Some((response, in_flight)) => with_guard(response.await, in_flight),
                None => text_response(
                    StatusCode::SERVICE_UNAVAILABLE,
                    "too many requests at once: wait for the answers",
                ),
            })
        }
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_TIMEOUT)
        .max_buf_size(HEAD_BYTES_MAX)
        .serve_connection(TokioIo::new(stream), service);
    let mut connection = pin!(connection.with_upgrades());
    tokio::select! {
        result = &mut connection => return result,
        () = shutdown => connection.as_mut().graceful_shutdown(),
    }
    connection.await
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
    fn new(total_max: usize, share_divisor: usize) -> Self {
        Self {
            total_max,
            per_client_max: total_max.div_ceil(share_divisor),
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
        let connection_limiter = Arc::new(ClientLimiter::new(8, 4));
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
