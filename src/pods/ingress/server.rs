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
use std::io::{self, Cursor};
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;
use std::{fmt, thread};

use hyper::{Request, Response, StatusCode};
use kagero_http_client::tls_provider;
use kagero_suspicion::Suspects;
use rustls::ServerConfig;
use rustls::server::{Acceptor, ResolvesServerCertUsingSni};
use socket2::{Domain, SockRef, Socket, TcpKeepalive, Type};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, copy, sink, split};
use tokio::net::TcpStream;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;

use crate::State;
use crate::access_log::AccessLog;
use crate::bodies::{BoxedBody, text_response};
use crate::budget::Budget;
use crate::certificates::CertificateResolver;
use crate::closing::{Closing, HEAD_TIMEOUT, LINGER_TIMEOUT, Phase, wait_until_idle};
use crate::connector::{KEEP_ALIVE_INTERVAL, KEEP_ALIVE_PROBES, KEEP_ALIVE_TIME};
use crate::forward::{Client, Forwarder};
use crate::holding::Seats;
use crate::http1::{self, server::ClientStream};
use crate::http2::{self, Limits, MemoryCheck};
use crate::limiter::{ClientLimiter, Line, Permit};
use crate::spawner::{CatchPanics, Spawner};
use crate::spool::Spool;
use crate::states::States;
use crate::table::AddressRanges;
use crate::upstream::Upstream;
use crate::visit::Wait;
use crate::write_timeout::WriteTimeoutStream;

/// The names of the protocols in a TLS handshake.
const ALPN_HTTP1: &[u8] = b"http/1.1";
const ALPN_HTTP2: &[u8] = b"h2";
/// How long an idle HTTP/2 connection stays open after the client was told to stop using it.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(5);
/// How long requests may go on after the [`Proxy`] was dropped. Pods have the same time by default.
const DROP_GRACE: Duration = Duration::from_secs(30);
/// The most connections that Linux lets wait at a port by default.
const BACKLOG_MAX: i32 = 4_096;
/// Longest time for a TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The connection is closed if the client reads nothing of its response for this long.
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);
/// One client may use at most `connections_max` divided by this number, that is, a quarter of all connections.
const CLIENT_SHARE_DIVISOR: usize = 4;
/// One client may have at most `connections_max` divided by this number of HTTP/2 connections, because it can make each
/// take megabytes. A browser needs one for each host.
const HTTP2_SHARE_DIVISOR: usize = 64;
/// At most `connections_max` divided by this number of requests are held. The others are for sites that answer.
const HELD_SHARE_DIVISOR: usize = 2;
/// The budgets for awaited bodies, and for the windows and the header tables of HTTP/2, each have so many bytes for each of `connections_max`.
const BUDGET_BYTES_PER_CONNECTION: usize = 8 << 10;
const BUDGET_BYTES_MIN: usize = 2 << 20;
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
    /// Gets a line for each request.
    pub access_log: Option<AccessLog>,
    /// The machines whose endpoints are tried last.
    pub suspects: Suspects,
    /// The ranges of pods and of Services. The name of a server outside the cluster may not lead there.
    pub inside: AddressRanges,
    /// For slow uploads that are too large for memory.
    pub spool: Option<Spool>,
}

/// Listens on an address. The port can be reused immediately after a previous process has ended.
pub fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    let listener = TcpListener::bind(address)?;
    listener.set_nonblocking(true)?;
    Ok(listener)
}

/// Like [`bind`], for an address that this machine may get only later.
pub fn bind_absent(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None)?;
    socket.set_reuse_address(true)?;
    #[cfg(target_os = "linux")]
    match address {
        SocketAddr::V4(_) => socket.set_freebind_v4(true)?,
        SocketAddr::V6(_) => socket.set_freebind_v6(true)?,
    }
    socket.bind(&address.into())?;
    socket.listen(BACKLOG_MAX)?;
    socket.set_nonblocking(true)?;
    Ok(socket.into())
}

/// A running proxy. Dropping this value stops it, like [`Proxy::stop`].
#[derive(Debug)]
pub struct Proxy {
    state: watch::Sender<States>,
    /// Each thread holds receivers until it ends.
    phase: watch::Sender<Phase>,
}

impl Proxy {
    /// Starts to serve.
    pub fn start(listeners: &Listeners, state: State, settings: Settings) -> io::Result<Self> {
        Self::start_by_address(listeners, state, BTreeMap::new(), settings)
    }

    /// Starts to serve, with the states of [`Self::set_by_address`].
    pub fn start_by_address(
        listeners: &Listeners,
        state: State,
        by_address: BTreeMap<IpAddr, Arc<State>>,
        settings: Settings,
    ) -> io::Result<Self> {
        let (state, state_receiver) = watch::channel(States::new(state, by_address));
        let phase = watch::Sender::new(Phase::Serving);
        let tls = Arc::new(shared_tls_config().map_err(io::Error::other)?);
        let limiter = |divisor| ClientLimiter::new(settings.connections_max, divisor);
        let seats = Arc::new(Seats::new(settings.connections_max / HELD_SHARE_DIVISOR));
        let [connection_limiter, request_limiter] = [CLIENT_SHARE_DIVISOR; 2]
            .map(|divisor| Arc::new(limiter(divisor).excusing(seats.clone())));
        let http2_limiter = Arc::new(limiter(HTTP2_SHARE_DIVISOR));
        let tls_port = listeners.https.local_addr()?.port();
        let budget_bytes = settings
            .connections_max
            .saturating_mul(BUDGET_BYTES_PER_CONNECTION);
        let [body_budget, window_budget, header_tables, backends_tables] =
            [budget_bytes.max(BUDGET_BYTES_MIN); 4].map(Budget::new);
        let limits = Limits {
            memory: settings.memory,
            header_tables,
        };
        // Strangers must not use up the budget of the backends.
        let backends_limits = Limits {
            header_tables: backends_tables,
            ..limits.clone()
        };
        let keep_alive = TcpKeepalive::new()
            .with_time(KEEP_ALIVE_TIME)
            .with_interval(KEEP_ALIVE_INTERVAL)
            .with_retries(KEEP_ALIVE_PROBES);
        // Their connections inherit it.
        for listener in [&listeners.http, &listeners.https] {
            SockRef::from(listener).set_tcp_keepalive(&keep_alive)?;
        }
        for number in 0..settings.threads.max(1) {
            let spawner = Spawner(settings.catch_panics);
            let http_server = PortServer {
                forwarder: Arc::new(Forwarder {
                    state: state_receiver.clone(),
                    upstream: Upstream::new(spawner, backends_limits.clone(), &settings.inside)
                        .map_err(io::Error::other)?,
                    spawner,
                    suspects: settings.suspects.clone(),
                    body_budget: body_budget.clone(),
                    spool: settings.spool.clone(),
                    seats: seats.clone(),
                    tls_port,
                    request_counter: AtomicUsize::new(number),
                    auth_request_counter: AtomicUsize::new(number),
                }),
                connection_limiter: connection_limiter.clone(),
                http2_limiter: http2_limiter.clone(),
                limits: limits.clone(),
                window_budget: window_budget.clone(),
                request_limiter: request_limiter.clone(),
                observer: settings.observer.clone(),
                access_log: settings.access_log.clone(),
                closing: Closing(phase.subscribe()),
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
            let run_thread = move || {
                runtime.block_on(async move {
                    let ports = async {
                        tokio::join!(
                            http_server.run(http_listener),
                            https_server.run(https_listener)
                        )
                    };
                    tokio::select! {
                        _ = ports => {}
                        () = http_server.forwarder.upstream.close_idle_connections() => {}
                    }
                });
            };
            thread::Builder::new()
                .name(format!("ingress-{number}"))
                .spawn(run_thread)?;
        }
        Ok(Self { state, phase })
    }

    /// Replaces the routing rules and certificates for all future requests.
    pub fn set(&self, state: State) {
        self.set_by_address(state, BTreeMap::new());
    }

    /// Like [`Self::set`], but a connection to an address in `by_address` gets only the state of that address.
    pub fn set_by_address(&self, state: State, by_address: BTreeMap<IpAddr, Arc<State>>) {
        self.state.send_replace(States::new(state, by_address));
    }

    /// While the proxy drains, it serves all requests, but makes clients connect again, so that they find another node.
    /// HTTP/1 responses say `Connection: close`. After a second, HTTP/2 clients get GOAWAY, and idle connections end.
    pub fn set_draining(&self, is_draining: bool) {
        self.enter(if is_draining {
            Phase::Draining
        } else {
            Phase::Serving
        });
    }

    /// Closes the ports and drains. Connections that are still open after `grace` are cut off. The result completes when
    /// none is left; the proxy also stops if nobody awaits it.
    pub fn stop(self, grace: Duration) -> impl Future<Output = ()> + Send + 'static {
        self.enter(Phase::Stopping(grace));
        async move { self.phase.closed().await }
    }

    fn enter(&self, next: Phase) {
        self.phase.send_if_modified(|phase| {
            !matches!(phase, Phase::Stopping(_)) && std::mem::replace(phase, next) != next
        });
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.enter(Phase::Stopping(DROP_GRACE));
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
    access_log: Option<AccessLog>,
    /// Limits the number of HTTP/2 connections.
    http2_limiter: Arc<ClientLimiter>,
    limits: Limits,
    /// For the windows of HTTP/2 connections that have several uploads.
    window_budget: Budget,
    closing: Closing,
    tls: Option<Arc<ServerConfig>>,
}

/// What all TLS connections share, such as the cache of sessions. Each handshake adds its protocol and certificates.
fn shared_tls_config() -> Result<ServerConfig, rustls::Error> {
    Ok(
        ServerConfig::builder_with_provider(Arc::new(tls_provider()))
            .with_safe_default_protocol_versions()?
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(ResolvesServerCertUsingSni::new())),
    )
}

impl PortServer {
    /// Serves until the proxy has stopped.
    async fn run(&self, listener: TcpListener) {
        // Each connection holds a receiver.
        let connections = watch::Sender::new(());
        if let Err(error) = self.accept_until_stop(listener, &connections).await {
            tracing::error!(%error, "cannot listen for Ingresses");
        }
        if timeout(self.closing.stop().await, connections.closed())
            .await
            .is_err()
        {
            let count = connections.receiver_count();
            tracing::info!(
                count,
                "the proxy stops, and cuts off connections of clients"
            );
        }
    }

    async fn accept_until_stop(
        &self,
        listener: TcpListener,
        connections: &watch::Sender<()>,
    ) -> io::Result<()> {
        let listener = tokio::net::TcpListener::from_std(listener)?;
        let accepting = async {
            loop {
                match listener.accept().await {
                    Ok((stream, peer)) => self.spawn(stream, peer, connections.subscribe()),
                    Err(error) => {
                        tracing::debug!(%error, "cannot accept a connection");
                        sleep(ACCEPT_RETRY_DELAY).await;
                    }
                }
            }
        };
        tokio::select! {
            () = accepting => {}
            _ = self.closing.stop() => {}
        }
        // Closing the port resets the connections that wait there, whose clients may have sent their requests.
        let listener = listener.into_std()?;
        for (stream, peer) in (0..BACKLOG_MAX).map_while(|_| listener.accept().ok()) {
            stream.set_nonblocking(true)?;
            self.spawn(TcpStream::from_std(stream)?, peer, connections.subscribe());
        }
        Ok(())
    }

    fn spawn(&self, stream: TcpStream, peer: SocketAddr, guard: watch::Receiver<()>) {
        let local = match stream.local_addr() {
            Ok(local) => local,
            Err(error) => return tracing::debug!(%error, "cannot accept a connection"),
        };
        let client = Client {
            address: peer.ip().to_canonical(),
            local: local.ip().to_canonical(),
            is_tls: self.tls.is_some(),
            port: local.port(),
        };
        let line = Line::from(client.address);
        let Some(permit) = self.acquire(&self.connection_limiter, client, &line) else {
            return;
        };
        let server = self.clone();
        self.forwarder.spawner.spawn(async move {
            let result = tokio::select! {
                biased;
                () = line.until_cut() => Err(io::Error::other("other clients need the room")),
                result = server.serve(stream, client, &line, permit) => result,
            };
            if let Err(error) = result {
                tracing::trace!(from = %peer, %error, "a connection ended early");
            }
            drop(guard);
        });
    }

    /// A trusted proxy in front brings all visitors, so it may have more than one client's share.
    fn acquire(
        &self,
        limiter: &Arc<ClientLimiter>,
        client: Client,
        line: &Arc<Line>,
    ) -> Option<Permit> {
        limiter.try_acquire(line, || {
            let states = self.forwarder.state.borrow();
            states
                .at(client.local)
                .table
                .is_trusted_proxy(client.address)
        })
    }

    async fn serve(
        &self,
        stream: TcpStream,
        client: Client,
        line: &Arc<Line>,
        permit: Permit,
    ) -> io::Result<()> {
        stream.set_nodelay(true)?;
        let address = client.address;
        let stream = WriteTimeoutStream::new(stream, WRITE_TIMEOUT, permit);
        let (mut stream, http2_permit): (Box<dyn ClientStream>, _) = match &self.tls {
            None => (Box::new(stream), None),
            Some(tls) => {
                let handshake = timeout(
                    HANDSHAKE_TIMEOUT,
                    Box::pin(self.accept_tls(tls, stream, client, line)),
                );
                let (stream, permit) = handshake
                    .await
                    .unwrap_or_else(|late| Err(late.into()))
                    .inspect_err(|error| {
                        tracing::debug!(from = %address, %error, "the TLS handshake failed");
                    })?;
                (Box::new(stream), permit)
            }
        };
        let first_bytes = tokio::select! {
            biased;
            bytes = timeout(HEAD_TIMEOUT, http2::server::read_preface(&mut stream)) => bytes??,
            () = self.closing.after_stop() => return Ok(()),
        };
        if first_bytes == http2::server::PREFACE {
            let permit = http2_permit.or_else(|| self.http2_limiter.try_acquire(line, || false));
            let permit = permit.ok_or_else(|| self.refuse_http2())?;
            return Box::pin(self.serve_http2(stream, client, line, permit)).await;
        }
        let handle = |request| self.admit(request, client, line);
        let refusal = |code, reason| self.refuse_http1(code, reason, client);
        http1::server::serve(stream, &first_bytes, &self.closing, handle, refusal).await
    }

    /// The response to a head that cannot be read, or to a request that [`Self::admit`] has refused and logged.
    fn refuse_http1(
        &self,
        code: StatusCode,
        reason: String,
        client: Client,
    ) -> Response<BoxedBody> {
        let response = text_response(code, reason);
        match self.access_log.as_ref().filter(|_| code.is_client_error()) {
            Some(log) => log.begin(None, client.visit()).follow(response),
            None => response,
        }
    }

    /// Makes the TLS handshake. It chooses HTTP/2, and returns a permit for it, if the client offers it and may have it.
    async fn accept_tls<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        tls: &ServerConfig,
        stream: S,
        client: Client,
        line: &Arc<Line>,
    ) -> io::Result<(TlsStream<S>, Option<Permit>)> {
        let handshake = LazyConfigAcceptor::new(Acceptor::default(), stream).await?;
        let [offers_http2, offers_http1] = [ALPN_HTTP2, ALPN_HTTP1].map(|protocol| {
            let offered = handshake.client_hello().alpn();
            offered.is_some_and(|mut offered| offered.any(|name| name == protocol))
        });
        let permit = offers_http2.then(|| self.http2_limiter.try_acquire(line, || false));
        let permit = permit.flatten();
        if offers_http2 && !offers_http1 && permit.is_none() {
            return Err(self.refuse_http2());
        }
        let mut config = tls.clone();
        let protocol = permit.as_ref().map_or(ALPN_HTTP1, |_| ALPN_HTTP2);
        config.alpn_protocols = vec![protocol.to_vec()];
        config.cert_resolver = Arc::new(CertificateResolver {
            states: self.forwarder.state.clone(),
            local: client.local,
        });
        Ok((handshake.into_stream(Arc::new(config)).await?, permit))
    }

    /// Serves a connection whose preface was read, until it ends or is idle.
    async fn serve_http2(
        &self,
        stream: Box<dyn ClientStream>,
        client: Client,
        line: &Arc<Line>,
        permit: Permit,
    ) -> io::Result<()> {
        let (reader, writer) = split(stream);
        let mut reader = Cursor::new(http2::server::PREFACE).chain(reader);
        let (was_used, shutdown) = (Arc::new(AtomicBool::new(false)), Notify::new());
        let handle = |request| {
            was_used.store(true, Ordering::Relaxed);
            let (response, permit) = self.admit(request, client, line)?;
            Some((response, (permit, was_used.clone())))
        };
        let serving = async {
            let (spawner, shutdown) = (self.forwarder.spawner, shutdown.notified());
            let stream = (&mut reader, writer);
            let memory = (&self.limits, self.window_budget.share());
            let serving = http2::server::serve(stream, spawner, memory, shutdown, handle);
            Box::pin(serving).await.map_err(io::Error::other)?;
            drop(permit);
            timeout(LINGER_TIMEOUT, copy(&mut reader, &mut sink())).await?
        };
        let idling = async {
            tokio::select! {
                () = wait_until_idle(&was_used, HEAD_TIMEOUT) => {}
                () = self.closing.after_drain() => {}
            }
            // Tell the client that the connection will close, but still answer a request that is already on its way.
            shutdown.notify_one();
            wait_until_idle(&was_used, SHUTDOWN_GRACE).await;
        };
        tokio::select! {
            result = serving => result.map(drop),
            () = idling => Ok(()),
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
        line: &Arc<Line>,
    ) -> Option<(
        impl Future<Output = Response<BoxedBody>> + Unpin + use<>,
        Permit,
    )> {
        let (forwarder, observer) = (self.forwarder.clone(), self.observer.clone());
        let log = self.access_log.as_ref();
        let mut entry = log.map(|log| log.begin(Some(&request), client.visit()));
        let Some(permit) = self.acquire(&self.request_limiter, client, line) else {
            self.report_refusal();
            if let Some(entry) = &mut entry {
                entry.code = StatusCode::SERVICE_UNAVAILABLE.as_u16();
            }
            return None;
        };
        let response = Box::pin(async move {
            let (started_at, mut unlogged) = (Instant::now(), client.visit());
            let visit = entry
                .as_mut()
                .map_or(&mut unlogged, |entry| &mut entry.visit);
            let mut wait = Wait::new(visit, started_at);
            let response = forwarder.handle_request(request, client, wait.visit).await;
            let code = response.status();
            observer.on_response(code.as_u16(), wait.end(code));
            drop(wait);
            match entry {
                Some(entry) => entry.follow(response),
                None => response,
            }
        });
        Some((response, permit))
    }
}
