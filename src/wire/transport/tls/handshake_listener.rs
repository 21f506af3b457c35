//! [`HandshakeListener`]: a listener that runs many TLS handshakes concurrently. It returns each connection when its handshake is
//! complete.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use async_trait::async_trait;
use futures::future::LocalBoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use kagero_trust::Authorities;
use rustls::ServerConfig;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, sleep_until, timeout};
use tokio_rustls::TlsStream;

use super::handshake_stream::{HANDSHAKE_RECORD_TYPE, accept_tls};
use super::recheck::Recheck;
use crate::connection_limiter::ConnectionLimiter;
use crate::frames::ConnectionError;
use crate::network::{BoxStream, Certificate, Listener, PeerRole, Remote};

/// How long a handshake may take. A JVM that has just started on a busy machine needs more than 5 s.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// The listener is full when this many handshakes run.
const HANDSHAKES_MAX: usize = 256;
/// How many more handshakes may run before one is aborted. So a client from another address can start at once, and does
/// not abort a handshake that has just begun.
const HANDSHAKES_EXTRA: usize = 64;
/// The maximum number of accepted connections whose handshake has not begun. Each takes a file descriptor. They do not
/// wait in the kernel's queue, because there all other clients would wait behind them.
const WAITING_MAX: usize = 1_024;
/// The number of unfinished handshakes that an address keeps for at least [`HANDSHAKE_GRACE_PERIOD`]. If it has more, its
/// oldest ones are aborted first to make room for others. The number must be greater than 1, because all clients
/// behind a load balancer or a forwarding node share one address, and because a node opens three connections at once.
const HANDSHAKES_KEPT_PER_ADDRESS: usize = 4;
/// A full listener lets at most [`HANDSHAKES_MAX`] handshakes start within this period (see `earliest_start` for the exception).
/// So if many honest clients connect at once, the earlier handshakes can finish without being aborted.
const HANDSHAKE_GRACE_PERIOD: Duration = Duration::from_millis(500);
/// If no address has more than [`HANDSHAKES_KEPT_PER_ADDRESS`] handshakes, at most one is aborted in this time. Replacing
/// all of them takes about 2 s, so most clients on slow links still finish.
const ABORT_INTERVAL: Duration = Duration::from_millis(6);
/// An address with at least this many waiting connections loses one first. A load balancer may have a shorter burst.
const LONG_QUEUE_MIN: usize = 32;
/// How many connections are taken from the kernel's queue after each handshake.
const ACCEPT_BATCH_MAX: usize = 16;
/// How much of a plain HTTP request is read before it is answered. Closing with unread data could lose the response.
const REQUEST_READ_BYTES: usize = 4_096;

/// The result of a handshake: the decrypted stream, the client's certificate (if the client is a user), and the
/// client's role (if the client is a node).
type HandshakeResult = io::Result<(BoxStream, Option<Rc<Certificate>>, PeerRole)>;
/// Runs the handshake with one client.
pub(super) type HandshakeFn = Rc<dyn Fn(BoxStream) -> LocalBoxFuture<'static, HandshakeResult>>;

/// The connections that wait for their handshake.
///
/// One machine can have thousands of addresses, for example an IPv6 prefix. In sorted order these are one range.
/// So the lowest and the highest addresses start first, and those in the middle are closed first. This protects the
/// clients outside of that range. It does not protect those inside, or between two such ranges.
#[derive(Default)]
struct WaitingConnections {
    /// The oldest connection of each address comes first. Invariant: no queue is empty.
    queues: BTreeMap<IpAddr, VecDeque<(BoxStream, SocketAddr)>>,
    /// Whether the highest address is next, or the lowest. They take turns.
    is_highest_next: bool,
}

impl WaitingConnections {
    /// Adds a connection. Beyond [`WAITING_MAX`], closes one, which may be the new one.
    fn push(&mut self, stream: BoxStream, address: SocketAddr) {
        let queue = self.queues.entry(address.ip()).or_default();
        queue.push_back((stream, address));
        if self.queues.values().map(VecDeque::len).sum::<usize>() > WAITING_MAX
            && let Some(address) = self.address_to_close()
        {
            tracing::debug!(%address, "closed a connection, because too many wait for their handshake");
            self.remove_oldest(address);
        }
    }

    /// The address with the longest queue. If all queues are short, the address in the middle.
    fn address_to_close(&self) -> Option<IpAddr> {
        let (busiest, queue) = self.queues.iter().max_by_key(|(_, queue)| queue.len())?;
        if queue.len() >= LONG_QUEUE_MIN {
            return Some(*busiest);
        }
        self.queues.keys().nth(self.queues.len() / 2).copied()
    }

    /// An address with the fewest running handshakes. The length of a queue does not count, because an attacker could
    /// keep its own queue short.
    fn address_to_start(&self, running: &ConnectionLimiter) -> Option<IpAddr> {
        let addresses = || self.queues.keys().copied();
        let has_none = |from: &IpAddr| running.count_from(*from) == 0;
        let outermost = if self.is_highest_next {
            addresses().rfind(has_none)
        } else {
            addresses().find(has_none)
        };
        outermost.or_else(|| addresses().min_by_key(|from| running.count_from(*from)))
    }

    /// Takes the connection whose handshake starts next.
    fn pop(&mut self, running: &ConnectionLimiter) -> Option<(BoxStream, SocketAddr)> {
        let from = self.address_to_start(running)?;
        self.is_highest_next = !self.is_highest_next;
        self.remove_oldest(from)
    }

    fn remove_oldest(&mut self, from: IpAddr) -> Option<(BoxStream, SocketAddr)> {
        let queue = self.queues.get_mut(&from)?;
        let connection = queue.pop_front();
        if queue.is_empty() {
            self.queues.remove(&from);
        }
        connection
    }
}

/// Wraps another listener and adds the handshakes.
pub(super) struct HandshakeListener {
    listener: Box<dyn Listener>,
    handshake_fn: HandshakeFn,
    handshakes: FuturesUnordered<LocalBoxFuture<'static, (SocketAddr, HandshakeResult)>>,
    /// Counts the unfinished handshakes of each address, and chooses which one to abort.
    limiter: ConnectionLimiter,
    /// The start times of the last [`HANDSHAKES_MAX`] handshakes.
    start_times: VecDeque<Instant>,
    waiting: WaitingConnections,
}

impl HandshakeListener {
    pub(super) fn new(listener: Box<dyn Listener>, handshake_fn: HandshakeFn) -> Self {
        Self {
            listener,
            handshake_fn,
            handshakes: FuturesUnordered::new(),
            limiter: ConnectionLimiter::new(HANDSHAKES_MAX + HANDSHAKES_EXTRA)
                .with_kept_per_address(HANDSHAKES_KEPT_PER_ADDRESS),
            start_times: VecDeque::new(),
            waiting: WaitingConnections::default(),
        }
    }

    /// The earliest time for the next handshake of this address, which may have passed. `None` if no limit applies.
    fn earliest_start(&self, from: IpAddr) -> Option<Instant> {
        if self.handshakes.len() < HANDSHAKES_MAX {
            return None;
        }
        let after_grace_period = *self.start_times.front()? + HANDSHAKE_GRACE_PERIOD;
        if !self.limiter.has_room() {
            return Some(after_grace_period.max(*self.start_times.back()? + ABORT_INTERVAL));
        }
        let is_busy = self.limiter.count_from(from) >= HANDSHAKES_KEPT_PER_ADDRESS;
        is_busy.then_some(after_grace_period)
    }

    /// Accepts some of the connections that have arrived. Otherwise a flood of handshakes that end at once would never fill
    /// the listener, and other clients would wait behind it in the kernel's queue.
    fn accept_batch(&mut self) -> io::Result<()> {
        for _ in 0..ACCEPT_BATCH_MAX {
            let Some(accepted) = self.listener.accept().now_or_never() else {
                break;
            };
            let (stream, Remote { address, .. }) = accepted?;
            self.waiting.push(stream, address);
        }
        Ok(())
    }

    fn start_handshake(&mut self, stream: BoxStream, address: SocketAddr) {
        if self.start_times.len() == HANDSHAKES_MAX {
            self.start_times.pop_front();
        }
        self.start_times.push_back(Instant::now());
        let handshake = timeout(HANDSHAKE_TIMEOUT, (self.handshake_fn)(stream));
        let handshake = self.limiter.admit(address.ip(), handshake);
        self.handshakes.push(Box::pin(async move {
            let result: HandshakeResult = match handshake.await {
                Some(Ok(result)) => result,
                Some(Err(_)) => Err(io::ErrorKind::TimedOut.into()),
                None => Err(io::Error::other(
                    "the handshake was aborted to make room for another client",
                )),
            };
            (address, result)
        }));
    }
}

#[async_trait(?Send)]
impl Listener for HandshakeListener {
    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }

    async fn accept(&mut self) -> io::Result<(BoxStream, Remote)> {
        loop {
            let next_address = self.waiting.address_to_start(&self.limiter);
            let earliest_start = next_address.and_then(|from| self.earliest_start(from));
            let grace_period = async {
                if let Some(earliest_start) = earliest_start {
                    sleep_until(earliest_start).await;
                }
            };
            tokio::select! {
                biased;
                Some((address, result)) = self.handshakes.next(), if !self.handshakes.is_empty() => {
                    // If the error lasts, the last branch returns it.
                    if let Err(error) = self.accept_batch() {
                        tracing::debug!(%error, "cannot accept a connection");
                    }
                    match result {
                        Ok((stream, certificate, peer_role)) => return Ok((stream, Remote { address, certificate, peer_role })),
                        Err(error) => log_failure(address, &error),
                    }
                }
                () = grace_period, if next_address.is_some() => {
                    if let Some((stream, address)) = self.waiting.pop(&self.limiter) {
                        self.start_handshake(stream, address);
                    }
                }
                accepted = self.listener.accept() => {
                    let (stream, Remote { address, .. }) = accepted?;
                    self.waiting.push(stream, address);
                }
            }
        }
    }
}

/// Logs why a handshake failed.
fn log_failure(address: SocketAddr, error: &io::Error) {
    let cause = error
        .get_ref()
        .and_then(|cause| cause.downcast_ref::<ConnectionError>());
    if let Some(ConnectionError::Incompatible(incompatibility)) = cause {
        incompatibility.log_once(address.ip());
    } else {
        tracing::debug!(%address, %error, "a client did not finish its handshake");
    }
}

/// Runs the handshake with a client of the API.
pub(super) async fn handshake_with_client(
    mut stream: BoxStream,
    config: Arc<ServerConfig>,
    authorities: Arc<Authorities>,
    now: SystemTime,
    recheck: Recheck,
) -> HandshakeResult {
    let first_byte = stream.read_u8().await?;
    if first_byte != HANDSHAKE_RECORD_TYPE {
        refuse_plain_http(stream, now).await?;
        return Err(io::Error::other("the client sent plain HTTP"));
    }
    let stream = accept_tls(config, Some(first_byte), stream).await?;
    let certificates = stream.get_ref().1.peer_certificates();
    let certificate = certificates.and_then(<[_]>::first);
    let certificate = certificate.map(|der| Rc::new(authorities.verify_client(der, now)));
    let stream: BoxStream = match &certificate {
        Some(presented) if presented.problem.is_none() => recheck.guard(TlsStream::Server(stream)),
        _ => Box::new(stream),
    };
    Ok((stream, certificate, PeerRole::Unauthenticated))
}

/// Answers a plain HTTP request with an error that tells the client to use TLS. The error is a Kubernetes `Status`, so
/// kubectl prints its message. `kagero doctor` compares clocks by the header `Date`, because a wrong clock breaks TLS.
async fn refuse_plain_http(mut stream: BoxStream, now: SystemTime) -> io::Result<()> {
    const STATUS: &str = concat!(
        r#"{"kind":"Status","apiVersion":"v1","metadata":{},"status":"Failure","reason":"BadRequest","code":400,"#,
        r#""message":"this API speaks https, not http: use a kubeconfig that `kagero kubeconfig` made, or --secret FILE"}"#,
        "\n"
    );
    let mut request = vec![0; REQUEST_READ_BYTES];
    let bytes = stream.read(&mut request).await?;
    tracing::debug!(bytes, "told a client in plain HTTP to use TLS");
    let now = jiff::Timestamp::try_from(now).map_err(io::Error::other)?;
    let date = now.strftime("%a, %d %b %Y %H:%M:%S GMT");
    let answer = format!(
        "HTTP/1.1 400 Bad Request\r\nDate: {date}\r\nContent-Type: application/json\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{STATUS}",
        STATUS.len()
    );
    stream.write_all(answer.as_bytes()).await?;
    stream.shutdown().await
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use tokio::io::duplex;

    use super::*;

    /// A client with this port sends one byte. All other clients stay silent.
    const HONEST_PORT: u16 = 1;
    const SILENT_PORT: u16 = 2;
    const LATENCY: Duration = Duration::from_millis(100);

    /// Accepts one connection from each of `addresses`, the last address first.
    struct FakeListener {
        addresses: Vec<SocketAddr>,
        /// Keeps the clients' streams open.
        client_ends: Vec<BoxStream>,
    }

    impl FakeListener {
        fn new(addresses: Vec<SocketAddr>) -> Self {
            Self {
                addresses,
                client_ends: Vec::new(),
            }
        }
    }

    #[async_trait(?Send)]
    impl Listener for FakeListener {
        fn local_addr(&self) -> io::Result<SocketAddr> {
            Err(io::ErrorKind::Unsupported.into())
        }

        async fn accept(&mut self) -> io::Result<(BoxStream, Remote)> {
            let Some(from) = self.addresses.pop() else {
                return pending().await;
            };
            let (server_end, mut client_end) = duplex(1);
            if from.port() == HONEST_PORT {
                // The write must not yield, because the caller could then cancel `accept` and lose the connection.
                tokio::task::unconstrained(client_end.write_u8(1)).await?;
            }
            self.client_ends.push(Box::new(client_end));
            Ok((Box::new(server_end), from.into()))
        }
    }

    async fn read_a_byte(mut stream: BoxStream) -> HandshakeResult {
        stream.read_u8().await?;
        Ok((stream, None, PeerRole::Unauthenticated))
    }

    /// A listener for these clients. Each handshake takes `latency`.
    fn listener_for(clients: Vec<SocketAddr>, latency: Duration) -> HandshakeListener {
        let handshake_fn: HandshakeFn = Rc::new(move |stream| {
            Box::pin(async move {
                tokio::time::sleep(latency).await;
                read_a_byte(stream).await
            })
        });
        HandshakeListener::new(Box::new(FakeListener::new(clients)), handshake_fn)
    }

    /// The first addresses of 10.0.0.0/16.
    fn address_range(count: usize, port: u16) -> Vec<SocketAddr> {
        let address =
            |n: usize| SocketAddr::from(([10, 0, (n / 256) as u8, (n % 256) as u8], port));
        (0..count).map(address).collect()
    }

    async fn assert_accepts(mut listener: HandshakeListener, count: usize) {
        for _ in 0..count {
            let accepted = timeout(HANDSHAKE_TIMEOUT, listener.accept()).await;
            assert!(accepted.is_ok_and(|accepted| accepted.is_ok()));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn silent_clients_do_not_block_an_honest_client() {
        // The honest client shares its address with half of the silent ones.
        let honest_client = SocketAddr::from(([10, 0, 0, 1], HONEST_PORT));
        let silent_clients = (0..2 * HANDSHAKES_MAX)
            .map(|n| SocketAddr::from(([10, 0, 0, (n % 2) as u8], SILENT_PORT)));
        let fake_listener = FakeListener::new(
            std::iter::once(honest_client)
                .chain(silent_clients)
                .collect(),
        );
        let handshake_fn: HandshakeFn = Rc::new(|stream| Box::pin(read_a_byte(stream)));
        let mut listener = HandshakeListener::new(Box::new(fake_listener), handshake_fn);
        let accepted = timeout(HANDSHAKE_TIMEOUT / 2, listener.accept()).await;
        assert_eq!(accepted.unwrap().unwrap().1.address, honest_client);
    }

    /// Regression test: other clients waited in the kernel's queue behind these connections, for eight seconds.
    #[tokio::test(start_paused = true)]
    async fn thousands_of_silent_connections_do_not_delay_another_address() {
        let honest_clients = vec![SocketAddr::from(([10, 0, 0, 2], HONEST_PORT)); 20];
        let silent_clients = vec![SocketAddr::from(([10, 0, 0, 1], SILENT_PORT)); 4 * WAITING_MAX];
        let mut listener = listener_for([&honest_clients[..], &silent_clients].concat(), LATENCY);
        let started_at = Instant::now();
        for number in 0..honest_clients.len() {
            let accepted = timeout(HANDSHAKE_TIMEOUT, listener.accept()).await;
            assert!(accepted.is_ok_and(|accepted| accepted.is_ok()));
            let periods = 1 + u32::from(number >= HANDSHAKES_KEPT_PER_ADDRESS);
            assert!(started_at.elapsed() < periods * HANDSHAKE_GRACE_PERIOD);
            let waiting_count: usize = listener.waiting.queues.values().map(VecDeque::len).sum();
            assert!(waiting_count <= WAITING_MAX, "{waiting_count}");
        }
    }

    #[test]
    fn the_address_with_the_fewest_handshakes_is_next_even_if_its_queue_is_longer() {
        let [busy, quiet] = [1, 2].map(|host| SocketAddr::from(([10, 0, 0, host], SILENT_PORT)));
        let running = ConnectionLimiter::new(HANDSHAKES_MAX);
        let _handshake = running.admit(busy.ip(), pending::<()>());
        let mut waiting = WaitingConnections::default();
        for address in [busy, quiet, quiet] {
            waiting.push(Box::new(duplex(1).0), address);
        }
        let order = std::iter::from_fn(|| Some(waiting.pop(&running)?.1));
        assert_eq!(order.collect::<Vec<_>>(), [quiet, quiet, busy]);
    }

    #[tokio::test(start_paused = true)]
    async fn honest_clients_of_one_address_are_all_served_when_they_come_at_once() {
        let mut clients = vec![SocketAddr::from(([10, 0, 0, 1], HONEST_PORT)); 3 * HANDSHAKES_MAX];
        // A client from another address, which comes last, must not abort any of them.
        clients[0] = SocketAddr::from(([10, 0, 0, 2], HONEST_PORT));
        let count = clients.len();
        assert_accepts(listener_for(clients, LATENCY), count).await;
    }

    #[tokio::test(start_paused = true)]
    async fn honest_clients_of_many_addresses_are_all_served_when_they_come_at_once() {
        let count = HANDSHAKES_MAX + WAITING_MAX;
        assert_accepts(
            listener_for(address_range(count, HONEST_PORT), LATENCY),
            count,
        )
        .await;
    }

    #[tokio::test(start_paused = true)]
    async fn most_clients_on_slow_links_are_served_when_they_come_at_once() {
        let clients = address_range(1_000, HONEST_PORT);
        assert_accepts(listener_for(clients, 12 * LATENCY), 600).await;
    }

    #[tokio::test(start_paused = true)]
    async fn another_address_overtakes_a_flood_of_handshakes_that_end_at_once() {
        let mut clients = vec![SocketAddr::from(([10, 0, 0, 1], HONEST_PORT)); 4 * WAITING_MAX];
        let last_client = SocketAddr::from(([10, 0, 0, 2], HONEST_PORT));
        clients[0] = last_client;
        let handshake_fn: HandshakeFn = Rc::new(|stream| Box::pin(read_a_byte(stream)));
        let mut listener =
            HandshakeListener::new(Box::new(FakeListener::new(clients)), handshake_fn);
        let mut served_before = 0;
        while listener.accept().await.unwrap().1.address != last_client {
            served_before += 1;
        }
        assert!(served_before < WAITING_MAX, "{served_before}");
    }

    /// Regression test: each 320 of these connections blocked the port until their handshakes timed out.
    #[tokio::test(start_paused = true)]
    async fn silent_connections_from_a_range_of_addresses_do_not_block_clients_outside_of_it() {
        // Each client opens several connections at once.
        let honest_clients = [9, 11]
            .map(|network| SocketAddr::from(([network, 0, 0, 1], HONEST_PORT)))
            .repeat(2 * HANDSHAKES_KEPT_PER_ADDRESS);
        let silent_clients = address_range(4 * WAITING_MAX, SILENT_PORT);
        let (later, earlier) = silent_clients.split_at(2 * WAITING_MAX);
        let listener = listener_for([later, &honest_clients, earlier].concat(), LATENCY);
        let started_at = Instant::now();
        assert_accepts(listener, honest_clients.len()).await;
        assert!(started_at.elapsed() < HANDSHAKE_TIMEOUT / 3);
    }
}
