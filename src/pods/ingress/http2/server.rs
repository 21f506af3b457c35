//! Serves the HTTP/2 connection of one client. The caller answers the requests.

use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use h2::server::{Builder, SendResponse};
use h2::{Ping, PingPong, Reason};
use http_body_util::BodyExt;
use hyper::body::Body;
use hyper::header::{self, HeaderValue};
use hyper::{Method, Request, Response};
use kagero_http_client::header_value;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, join};
use tokio::time::{sleep, timeout};

use super::late_frames::LateFrames;
use super::read_gate::ReadGate;
use super::receive::Http2Body;
use super::send::{SendQueue, copy_values};
use super::{Limits, REQUESTS_MAX, WINDOW_BYTES};
use crate::bodies::{BodyError, BoxedBody, HEAD_BYTES_MAX, boxed};
use crate::budget::Share;
use crate::spawner::Spawner;

/// The first bytes that an HTTP/2 client sends (RFC 9113, 3.4).
pub const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// The maximum number of concurrent requests on one connection. nginx has the same default.
const STREAMS_MAX: u32 = 128;
/// So many uploads of one connection get a window of their own, beside the first. A browser runs six at a time.
const FURTHER_WINDOWS_MAX: usize = 7;
/// A connection is closed if its client sends this many more requests than [`REQUESTS_MAX`], although it was told to stop.
const LATE_REQUESTS_MAX: usize = 1_000;
/// `h2` closes a connection whose uncopied small frames take more bytes than this. It counts up to 256 bytes for each.
/// With its default, a burst of 280 small gRPC messages would be too much.
const SMALL_FRAME_BYTES_MAX: usize = 2 << 20;
/// The interval of pings to clients, and the time limit for their answers.
const PING_INTERVAL: Duration = Duration::from_secs(30);

/// Reads until it is clear whether a connection begins with [`PREFACE`]. Returns the bytes that were read.
pub async fn read_preface(mut reader: impl AsyncRead + Unpin) -> io::Result<Vec<u8>> {
    let (mut bytes, mut length) = ([0; PREFACE.len()], 0);
    while length < PREFACE.len() && PREFACE.starts_with(&bytes[..length]) {
        match reader.read(&mut bytes[length..]).await? {
            0 => break,
            count => length += count,
        }
    }
    Ok(bytes[..length].to_vec())
}

/// In what the servers of Ingresses and of the API differ.
#[derive(Clone, Copy, Debug)]
pub(super) struct Options {
    pub(super) head_bytes_max: usize,
    /// The size of the table that clients may use to compress headers.
    pub(super) header_table_bytes: Option<u32>,
    /// Whether a client that answers no ping is cut off.
    pub(super) sends_pings: bool,
}

/// Serves a connection of an Ingress until it ends. When `shutdown` completes, the proxy tells the client to send no
/// more requests.
///
/// `handle` returns the future of a response, and a guard that is dropped when all of the response is written. It
/// returns `None` to [refuse](Responder::refuse) a request.
pub(crate) async fn serve<F, G>(
    stream: (impl AsyncRead + Unpin, impl AsyncWrite + Unpin),
    spawner: Spawner,
    memory: (&Limits, Share),
    shutdown: impl Future<Output = ()>,
    handle: impl Fn(Request<BoxedBody>) -> Option<(F, G)>,
) -> Result<(), h2::Error>
where
    F: Future<Output = Response<BoxedBody>> + Send + 'static,
    G: Send + 'static,
{
    let options = Options {
        head_bytes_max: HEAD_BYTES_MAX,
        header_table_bytes: None,
        sends_pings: true,
    };
    let start =
        move |request: Request<Http2Body>, responder: Responder| match handle(request.map(boxed)) {
            Some((response, guard)) => spawner.spawn(async move {
                responder.send(response).await;
                drop(guard);
            }),
            None => responder.refuse(),
        };
    accept_requests(stream, options, spawner, memory, shutdown, start).await
}

/// Passes each request of a connection to `start`, until the connection ends.
///
/// The connection's window grows by `more_window`, so that uploads for a busy backend do not block other requests.
pub(super) async fn accept_requests(
    (reader, writer): (impl AsyncRead + Unpin, impl AsyncWrite + Unpin),
    options: Options,
    spawner: Spawner,
    (limits, mut more_window): (&Limits, Share),
    shutdown: impl Future<Output = ()>,
    start: impl Fn(Request<Http2Body>, Responder),
) -> Result<(), h2::Error> {
    let gate = ReadGate::default();
    let mut builder = Builder::new();
    if let Some(bytes) = options.header_table_bytes {
        builder.header_table_size(bytes);
    }
    let handshake = builder
        .max_concurrent_streams(STREAMS_MAX)
        // A client may cancel all its requests before one is accepted. `h2` closes the connection if there are more.
        .max_pending_accept_reset_streams(STREAMS_MAX as usize)
        .max_header_list_size(options.head_bytes_max as u32)
        .initial_window_size(WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES)
        .data_frame_budget(SMALL_FRAME_BYTES_MAX)
        .handshake(join(
            gate.wrap(LateFrames::new(reader), PREFACE.len(), limits),
            writer,
        ));
    gate.clone()
        .run(async move {
            let mut connection = handshake.await?;
            let pings = connection.ping_pong().expect("this is the first call");
            let (mut silence, mut shutdown) = (pin!(wait_for_lost_ping(pings)), pin!(shutdown));
            let (mut is_closing, mut request_count) = (false, 0);
            // Each request with a body holds a clone.
            let uploads = Arc::new(());
            while request_count < REQUESTS_MAX + LATE_REQUESTS_MAX {
                let accepted = tokio::select! {
                    biased;
                    accepted = connection.accept() => accepted.transpose()?,
                    () = &mut silence, if options.sends_pings => return Err(Reason::CANCEL.into()),
                    () = &mut shutdown, if !is_closing => {
                        connection.graceful_shutdown();
                        is_closing = true;
                        continue;
                    }
                };
                let Some((request, sender)) = accepted else {
                    return Ok(());
                };
                request_count += 1;
                if request_count == REQUESTS_MAX || gate.wants_new_table(limits) {
                    connection.graceful_shutdown();
                }
                let upload = (!request.body().is_end_stream()).then(|| uploads.clone());
                let further_uploads = Arc::strong_count(&uploads).saturating_sub(2);
                let wanted = further_uploads.min(FURTHER_WINDOWS_MAX) * WINDOW_BYTES as usize;
                if wanted != more_window.bytes() && more_window.resize(wanted) {
                    connection.set_target_window_size(WINDOW_BYTES + wanted as u32);
                }
                let responder = Responder {
                    sender,
                    is_head: request.method() == Method::HEAD,
                    _upload: upload,
                };
                start(request.map(|body| Http2Body::new(body, spawner)), responder);
            }
            Err(Reason::ENHANCE_YOUR_CALM.into())
        })
        .await
}

/// Pings the client until it does not answer in time.
async fn wait_for_lost_ping(mut pings: PingPong) {
    loop {
        sleep(PING_INTERVAL).await;
        let pong = timeout(PING_INTERVAL, pings.ping(Ping::opaque())).await;
        if !matches!(pong, Ok(Ok(_))) {
            return;
        }
    }
}

/// Answers one request. Dropping it, or the future of its answer, resets the stream.
#[derive(Debug)]
pub struct Responder {
    sender: SendResponse<Bytes>,
    is_head: bool,
    _upload: Option<Arc<()>>,
}

impl Responder {
    /// Resets the stream so that the client may repeat the request. An error response would stay in memory until the
    /// client reads it.
    pub fn refuse(mut self) {
        self.sender.send_reset(Reason::REFUSED_STREAM);
    }

    /// Awaits a response and sends it. Returns when all of it is written, or when the stream is reset. It reads the body
    /// only as fast as the client does.
    pub async fn respond<B>(self, response: impl Future<Output = Response<B>>)
    where
        B: Body<Data = Bytes, Error = io::Error> + Unpin,
    {
        self.send(async { response.await.map(|body| body.map_err(BodyError::from)) })
            .await;
    }

    async fn send<B>(mut self, response: impl Future<Output = Response<B>>)
    where
        B: Body<Data = Bytes, Error = BodyError> + Unpin,
    {
        let sender = &mut self.sender;
        let (mut head, body) = tokio::select! {
            biased;
            _ = poll_fn(|cx| sender.poll_reset(cx)) => return,
            response = response => response.into_parts(),
        };
        head.headers.entry(header::DATE).or_insert_with(date);
        if let Some(length @ 1..) = body.size_hint().exact() {
            head.headers.insert(header::CONTENT_LENGTH, length.into());
        }
        let (queue, is_complete) = (SendQueue::default(), self.is_head || body.is_end_stream());
        copy_values(&mut head.headers);
        queue.add_headers(&mut head.headers).await;
        match sender.send_response(Response::from_parts(head, ()), is_complete) {
            Ok(_) if is_complete => queue.wait_until_empty().await,
            Ok(stream) => queue.send_body(stream, body).await,
            Err(error) => {
                tracing::debug!(%error, "cannot send a response");
                sender.send_reset(Reason::INTERNAL_ERROR);
            }
        }
    }
}

#[expect(
    clippy::disallowed_methods,
    reason = "nothing in a simulation speaks HTTP/2"
)]
pub(crate) fn date() -> HeaderValue {
    let date = httpdate::fmt_http_date(SystemTime::now());
    header_value(date).expect("a date is a valid header value")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_preface_may_arrive_in_pieces() {
        let pieces = PREFACE[..1].chain(&PREFACE[1..]).chain(&b"more"[..]);
        assert_eq!(read_preface(pieces).await.unwrap(), PREFACE);
        let pieces = b"P".chain(&b"UT"[..]).chain(&b"more"[..]);
        assert_eq!(read_preface(pieces).await.unwrap(), b"PUT");
        assert_eq!(read_preface(&b"PR"[..]).await.unwrap(), b"PR");
    }
}
