//! [`Http2Client`]: sends requests to gRPC backends. All requests to one endpoint share a connection.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use h2::client::SendRequest;
use hyper::body::Body;
use hyper::{Request, Response};
use tokio::io::{AsyncRead, AsyncWrite, join, split};
use tokio::sync::OnceCell;
use tokio::time::Instant;

use super::read_gate::ReadGate;
use super::receive::Http2Body;
use super::send::{SendQueue, copy_values};
use super::{Limits, REQUESTS_MAX, WINDOW_BYTES};
use crate::bodies::{BoxedBody, Upload, boxed, with_guard};
use crate::send_error::SendError;
use crate::spawner::{OwnedTask, Spawner};

/// The flow-control window of a whole connection, in bytes. It is large because many clients share the connection, and
/// one slow client must not block the others.
const CONNECTION_WINDOW_BYTES: u32 = 1 << 30;
/// The maximum size of a response's headers, and of its trailers, in bytes. hyper has the same default.
const HEADER_BYTES_MAX: u32 = 16 << 10;
/// How many requests may be sent before the backend has announced its own limit (RFC 9113, 6.5.2).
const INITIAL_STREAMS_MAX: usize = 100;
/// The maximum number of connections that one thread keeps for later requests.
const POOL_SIZE_MAX: usize = 128;

/// A connection, or the attempt to open it. Requests that arrive during the attempt share its result.
type SharedConnection = Arc<OnceCell<Result<Connection, SendError>>>;
/// The connections by scheme and address.
type Pool = BTreeMap<String, Pooled>;

#[derive(Debug, Default)]
struct Pooled {
    connection: SharedConnection,
    /// When the last request began.
    used_at: Option<Instant>,
    request_count: usize,
}

/// A pool of connections. A connection closes when it has left the pool and its last response has ended.
#[derive(Debug)]
pub(crate) struct Http2Client {
    pool: Mutex<Pool>,
    spawner: Spawner,
    limits: Limits,
}

#[derive(Debug)]
struct Connection {
    sender: SendRequest<Bytes>,
    /// The heads of all requests. Without a limit, those of cancelled requests would pile up if the backend does not read.
    heads: SendQueue,
    _task: OwnedTask,
}

impl Http2Client {
    pub(crate) fn new(spawner: Spawner, limits: Limits) -> Self {
        let pool = Mutex::default();
        Self {
            pool,
            spawner,
            limits,
        }
    }

    /// Sends a request to an endpoint. Awaits `connect` if the endpoint needs a new connection. The upload
    /// stops when the response is dropped.
    pub(crate) async fn send<S: AsyncRead + AsyncWrite + Send + 'static>(
        &self,
        endpoint: &str,
        request: Request<Upload>,
        connect: impl Future<Output = Result<S, SendError>>,
    ) -> Result<Response<BoxedBody>, SendError> {
        let shared = self.connection_to(request.uri().scheme_str().unwrap_or_default(), endpoint);
        let open = || {
            Box::pin(async { Connection::open(connect.await?, self.spawner, &self.limits).await })
        };
        let connection = shared.get_or_init(open).await.as_ref();
        let connection = connection.map_err(SendError::clone)?;
        let (mut head, body) = request.into_parts();
        copy_values(&mut head.headers);
        let queue = SendQueue::default();
        queue.add_headers(&mut head.headers).await;
        connection.heads.add_headers(&mut head.headers).await;
        let (head, is_empty) = (Request::from_parts(head, ()), body.is_end_stream());
        let sent = connection.sender.clone().send_request(head, is_empty);
        let (response, stream) = sent.map_err(|error| SendError::Stale(error.to_string()))?;
        let upload = async move {
            // Until the head is written, a reset would not free the queued body.
            queue.wait_until_empty().await;
            queue.send_body(stream, body).await;
        };
        let upload = (!is_empty).then(|| self.spawner.spawn_owned(upload));
        let response = response.await.map_err(SendError::no_response)?;
        let response = response.map(|body| boxed(Http2Body::new(body, self.spawner)));
        Ok(with_guard(response, (upload, shared)))
    }

    /// Closes the connections that have no request, and whose last one began more than `timeout` ago.
    pub(crate) fn close_idle(&self, timeout: Duration) {
        self.pool().retain(|_, pooled| {
            Arc::strong_count(&pooled.connection) > 1
                || pooled.used_at.is_some_and(|time| time.elapsed() < timeout)
        });
    }

    fn connection_to(&self, scheme: &str, address: &str) -> SharedConnection {
        let (key, mut pool) = (format!("{scheme}://{address}"), self.pool());
        let mut pooled = pool.remove(&key).filter(takes_requests).unwrap_or_default();
        if pool.len() >= POOL_SIZE_MAX {
            let oldest = pool.values().filter_map(|other| other.used_at).min();
            pool.retain(|_, other| other.used_at != oldest);
        }
        pooled.used_at = Some(Instant::now());
        pooled.request_count += 1;
        pool.entry(key).or_insert(pooled).connection.clone()
    }

    fn pool(&self) -> MutexGuard<'_, Pool> {
        self.pool.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// False if the connection has failed or has had enough requests, or if the backend has announced its end.
fn takes_requests(pooled: &Pooled) -> bool {
    match pooled.connection.get() {
        _ if pooled.request_count >= REQUESTS_MAX => false,
        None => true,
        Some(Err(_)) => false,
        Some(Ok(Connection { sender, .. })) => {
            let mut cx = Context::from_waker(Waker::noop());
            !matches!(sender.clone().poll_ready(&mut cx), Poll::Ready(Err(_)))
        }
    }
}

impl Connection {
    async fn open(
        stream: impl AsyncRead + AsyncWrite + Send + 'static,
        spawner: Spawner,
        limits: &Limits,
    ) -> Result<Self, SendError> {
        let (gate, (reader, writer)) = (ReadGate::default(), split(stream));
        let mut builder = kagero_http_client::http2_builder(HEADER_BYTES_MAX);
        let handshake = builder
            .initial_max_send_streams(INITIAL_STREAMS_MAX)
            .initial_window_size(WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .handshake(join(gate.wrap(reader, 0, limits), writer));
        let (sender, connection) = handshake.await.map_err(SendError::connect)?;
        Ok(Self {
            sender,
            heads: SendQueue::default(),
            _task: spawner.spawn_owned(async move {
                if let Err(error) = gate.run(connection).await {
                    tracing::debug!(%error, "a connection to a backend ended early");
                }
            }),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_is_replaced_after_many_requests() {
        let client = Http2Client::new(Spawner(|task| task), crate::MemoryCheck::NONE.into());
        let connection = || client.connection_to("http", "a");
        let first = connection();
        let replaced_at = (1..2 * REQUESTS_MAX).find(|_| !Arc::ptr_eq(&first, &connection()));
        assert_eq!(replaced_at, Some(REQUESTS_MAX));
    }

    #[test]
    fn the_pool_is_limited_and_keeps_only_busy_connections_after_the_timeout() {
        let client = Http2Client::new(Spawner(|task| task), crate::MemoryCheck::NONE.into());
        let connection_to = |port| client.connection_to("http", &format!("a:{port}"));
        let busy = connection_to(0);
        for port in 1..2 * POOL_SIZE_MAX {
            connection_to(port);
            assert!(Arc::ptr_eq(&busy, &connection_to(0)));
        }
        client.close_idle(Duration::MAX);
        assert!((2..=POOL_SIZE_MAX).contains(&client.pool().len()));
        client.close_idle(Duration::ZERO);
        assert!(client.pool().keys().eq(["http://a:0"]));
    }
}
