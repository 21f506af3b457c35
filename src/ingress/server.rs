//! [`Proxy`]: listens, and serves each connection with HTTP/1.1 or HTTP/2, in threads of its own.
//!
//! The proxy has its own threads because a node's actors share one thread with Raft's heartbeats, which user traffic
//! must not delay.
#![expect(
    clippy::disallowed_types,
    reason = "its sockets are real; simulated nodes have no Ingress"
)]

use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use http_body_util::BodyExt;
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
use crate::bodies::Held;
use crate::certificates::CurrentCertificates;
use crate::forward::{Client, Forwarder, reply};
use crate::spawner::{Guard, Spawner};
use crate::stalls::Stalling;
use crate::upstream::Upstream;

/// Longest time for a TLS handshake.
const HANDSHAKE_MAX: Duration = Duration::from_secs(10);
/// The timeout for reading a request's head, and for waiting for the next request. nginx has the same default.
const HEAD_MAX: Duration = Duration::from_secs(60);
/// Largest head of a request, bytes. nginx takes 32 KiB by default.
const HEAD_BYTES_MAX: usize = 64 << 10;
/// How long a client may go without reading any of its response.
const STALL_MAX: Duration = Duration::from_secs(60);
/// The maximum number of concurrent requests on one HTTP/2 connection. nginx has the same default.
const STREAMS_MAX: u32 = 128;
/// The HTTP/2 flow-control window of a connection in bytes, which limits unread request bodies. HTTP/2 has no other way
/// to slow a client down, and hyper's default is a megabyte.
const WINDOW_BYTES: u32 = 128 << 10;
/// The send buffer of one HTTP/2 response, in bytes. The default is 400 KB for each of 128 requests, so a hundred
/// connections that read nothing would use 5 GB.
const ANSWER_BYTES_MAX: usize = 64 << 10;
/// Interval of pings to HTTP/2 clients, and the time limit for their answers.
const PING_INTERVAL: Duration = Duration::from_secs(30);
/// One client may have at most a quarter of all connections; this is the divisor.
const CLIENT_SHARE: usize = 4;
/// The pause after `accept` fails, which means that file descriptors or memory are short.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// The listening sockets.
#[derive(Debug)]
pub struct Listeners {
    /// For plain HTTP.
    pub http: TcpListener,
    /// For HTTPS.
    pub https: TcpListener,
}

/// Is notified of each response, with its status code and how long the client waited for its head.
pub trait Observer: fmt::Debug + Send + Sync {
    /// Called when a response is sent to its client.
    fn on_answer(&self, code: u16, after: Duration);
}

/// The proxy's settings.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Threads that serve connections.
    pub threads: usize,
    /// The maximum number of connections of all clients together. Each uses up to two file descriptors. The same limit
    /// applies to concurrent requests, because one connection may carry many.
    pub connections_max: usize,
    /// See [`Guard`].
    pub guard: Guard,
    /// See [`Observer`].
    pub observer: Arc<dyn Observer>,
}

/// Listens on an address. The port can be reused immediately after a previous process has ended.
pub fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    let listener = TcpListener::bind(address)?;
    listener.set_nonblocking(true)?;
    Ok(listener)
}

/// A proxy that works until it is dropped.
#[derive(Debug)]
pub struct Proxy {
    state: watch::Sender<Arc<State>>,
    /// Dropping this stops the threads.
    _running: watch::Sender<()>,
}

impl Proxy {
    /// Starts to serve.
    pub fn start(listeners: &Listeners, state: State, settings: Settings) -> io::Result<Self> {
        let (state, states) = watch::channel(Arc::new(state));
        let (running, runs) = watch::channel(());
        let mut tls = ServerConfig::builder_with_provider(Arc::new(default_provider()))
            .with_safe_default_protocol_versions()
            .map_err(io::Error::other)?
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(CurrentCertificates(states.clone())));
        tls.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        let tls = TlsAcceptor::from(Arc::new(tls));
        let clients = Arc::new(Clients::new(settings.connections_max));
        let requests = Arc::new(Clients::new(settings.connections_max));
        let tls_port = listeners.https.local_addr()?.port();
        for number in 0..settings.threads.max(1) {
            let spawner = Spawner(settings.guard);
            let entrance = PortServer {
                forwarder: Arc::new(Forwarder {
                    state: states.clone(),
                    upstream: Upstream::new(spawner).map_err(io::Error::other)?,
                    spawner,
                    tls_port,
                    turn: AtomicUsize::new(number),
                }),
                clients: clients.clone(),
                requests: requests.clone(),
                observer: settings.observer.clone(),
                tls: None,
            };
            let http = (listeners.http.try_clone()?, entrance.clone());
            let https = listeners.https.try_clone()?;
            let https = (
                https,
                PortServer {
                    tls: Some(tls.clone()),
                    ..entrance
                },
            );
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()?;
            let mut runs = runs.clone();
            let work = move || {
                runtime.block_on(async move {
                    tokio::select! {
                        () = http.1.accept_all(http.0) => {}
                        () = https.1.accept_all(https.0) => {}
                        // An error means that the proxy was dropped.
                        _ = runs.changed() => {}
                    }
                });
            };
            thread::Builder::new()
                .name(format!("ingress-{number}"))
                .spawn(work)?;
        }
        Ok(Self {
            state,
            _running: running,
        })
    }

    /// Replaces the state for all future requests.
    pub fn set(&self, state: State) {
        self.state.send_replace(Arc::new(state));
    }
}

/// Serves the connections of one port.
#[derive(Clone)]
struct PortServer {
    forwarder: Arc<Forwarder>,
    clients: Arc<Clients>,
    /// The requests that are being answered.
    requests: Arc<Clients>,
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
            let (stream, from) = match listener.accept().await {
                Ok(accepted) => accepted,
                Err(error) => {
                    tracing::debug!(%error, "cannot accept a connection");
                    sleep(ACCEPT_PAUSE).await;
                    continue;
                }
            };
            let Some(ticket) = self.clients.enter(from.ip().to_canonical()) else {
                continue;
            };
            let entrance = self.clone();
            self.forwarder.spawner.spawn(async move {
                entrance.serve(stream, from, port, ticket).await;
            });
        }
    }

    async fn serve(self, stream: TcpStream, from: SocketAddr, port: u16, ticket: Ticket) {
        // This fails only if the connection is already closed.
        let _ = stream.set_nodelay(true);
        let client = Client {
            address: from.ip().to_canonical(),
            is_tls: self.tls.is_some(),
            port,
        };
        let stream = Stalling::new(stream, STALL_MAX, ticket);
        match &self.tls {
            None => self.serve_http(stream, client).await,
            Some(tls) => match timeout(HANDSHAKE_MAX, tls.accept(stream)).await {
                Ok(Ok(stream)) => self.serve_http(stream, client).await,
                Ok(Err(error)) => tracing::debug!(%from, %error, "no TLS"),
                Err(_) => tracing::debug!(%from, "no TLS in time"),
            },
        }
    }

    async fn serve_http<S>(&self, stream: S, client: Client)
    where
        S: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin + Send + 'static,
    {
        let mut builder = auto::Builder::new(self.forwarder.spawner);
        builder
            .http1()
            .timer(TokioTimer::new())
            .header_read_timeout(HEAD_MAX)
            .max_buf_size(HEAD_BYTES_MAX);
        builder
            .http2()
            .timer(TokioTimer::new())
            .max_concurrent_streams(STREAMS_MAX)
            .max_header_list_size(HEAD_BYTES_MAX as u32)
            .initial_stream_window_size(WINDOW_BYTES)
            .initial_connection_window_size(WINDOW_BYTES)
            .max_send_buf_size(ANSWER_BYTES_MAX)
            .keep_alive_interval(PING_INTERVAL)
            .keep_alive_timeout(PING_INTERVAL);
        let used = Arc::new(AtomicBool::new(false));
        let service = service_fn(|request: Request<Incoming>| {
            used.store(true, Ordering::Relaxed);
            let in_work = used.clone();
            let (forwarder, observer) = (self.forwarder.clone(), self.observer.clone());
            let permit = self.requests.enter(client.address);
            async move {
                // An error response would stay buffered until the client reads it, up to 128 per connection. So reset the stream.
                if permit.is_none() && request.version() == Version::HTTP_2 {
                    observer.on_answer(StatusCode::SERVICE_UNAVAILABLE.as_u16(), Duration::ZERO);
                    return Err(io::Error::other("too many requests at once"));
                }
                let began = Instant::now();
                let answer = if permit.is_some() {
                    forwarder.answer(request, client).await
                } else {
                    reply(
                        StatusCode::SERVICE_UNAVAILABLE,
                        "too many requests at once: wait for the answers",
                    )
                };
                observer.on_answer(answer.status().as_u16(), began.elapsed());
                // Keep the request counted until the client has received the whole response.
                let held = (permit, in_work);
                Ok::<_, io::Error>(answer.map(|body| Held::new(body, held).boxed_unsync()))
            }
        });
        let serving = builder.serve_connection_with_upgrades(TokioIo::new(stream), service);
        let mut serving = pin!(serving);
        tokio::select! {
            served = serving.as_mut() => if let Err(error) = served {
                tracing::trace!(%error, "a connection ended early");
            },
            () = until_idle(&used, HEAD_MAX) => {
                // Notify the client first, and still answer a request that is already on its way.
                serving.as_mut().graceful_shutdown();
                tokio::select! {
                    _ = serving => {}
                    () = until_idle(&used, SHUTDOWN_GRACE) => {}
                }
            }
        }
    }
}

/// How long an idle connection stays open after the graceful shutdown has begun.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(5);

/// Returns when a connection has had no request for a whole `interval`. A request sets `used`, and holds a clone of it
/// until it is answered. hyper's own timeout applies neither to HTTP/2 nor before the first bytes have arrived.
async fn until_idle(used: &Arc<AtomicBool>, interval: Duration) {
    loop {
        sleep(interval).await;
        let is_in_work = Arc::strong_count(used) > 1;
        if !used.swap(is_in_work, Ordering::Relaxed) && !is_in_work {
            return;
        }
    }
}

/// Counts connections or requests, so that no client can have all of them.
#[derive(Debug)]
struct Clients {
    all_max: usize,
    one_max: usize,
    open: Mutex<Open>,
}

#[derive(Debug, Default)]
struct Open {
    all: usize,
    by_client: BTreeMap<IpAddr, usize>,
}

/// Counts as one connection or request of a client until it is dropped.
#[derive(Debug)]
struct Ticket(Arc<Clients>, IpAddr);

impl Clients {
    fn new(all_max: usize) -> Self {
        Self {
            all_max,
            one_max: (all_max / CLIENT_SHARE).max(1),
            open: Mutex::default(),
        }
    }

    fn enter(self: &Arc<Self>, client: IpAddr) -> Option<Ticket> {
        let mut open = self.open.lock().unwrap_or_else(PoisonError::into_inner);
        let own = open.by_client.get(&client).copied().unwrap_or_default();
        if open.all >= self.all_max || own >= self.one_max {
            return None;
        }
        open.all += 1;
        open.by_client.insert(client, own + 1);
        Some(Ticket(self.clone(), client))
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let mut open = self.0.open.lock().unwrap_or_else(PoisonError::into_inner);
        open.all -= 1;
        let own = open.by_client.get(&self.1).copied().unwrap_or_default();
        if own > 1 {
            open.by_client.insert(self.1, own - 1);
        } else {
            open.by_client.remove(&self.1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_client_cannot_use_all_connections() {
        let clients = Arc::new(Clients::new(8));
        let (greedy, other) = ("10.0.0.1".parse().unwrap(), "10.0.0.2".parse().unwrap());
        let held: Vec<_> = (0..9).filter_map(|_| clients.enter(greedy)).collect();
        assert_eq!(held.len(), 2);
        assert!(clients.enter(other).is_some());
        drop(held);
        assert!(clients.enter(greedy).is_some());
        assert!(clients.open.lock().unwrap().by_client.is_empty());
    }

    #[tokio::test]
    async fn a_connection_is_idle_only_without_requests() {
        let (used, interval) = (Arc::new(AtomicBool::new(false)), Duration::from_millis(1));
        let in_work = used.clone();
        let waited = timeout(20 * interval, until_idle(&used, interval)).await;
        assert!(waited.is_err());
        drop(in_work);
        until_idle(&used, interval).await;
    }
}
