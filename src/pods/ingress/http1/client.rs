//! [`Http1Client`]: sends requests to backends. Whoever awaits a response or reads its body drives the connection.
//!
//! A backend may close a connection just when a request is on its way. A request like `POST` must then be neither lost
//! nor carried out twice. So it avoids connections that may be about to time out, a small one is kept whole, and
//! [`Http1Client::was_unread`] decides whether it may be sent again.

use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::{Body, Frame, SizeHint};
use hyper::http::request::Parts;
use hyper::http::uri::PathAndQuery;
use hyper::{Method, Response, StatusCode, header};
use socket2::SockRef;
use tokio::io::Interest;
use tokio::time::timeout;

use super::decode::{Decoder, take_whole_body};
use super::encode::{Outgoing, WriteError, known_length};
use super::head::{Framing, Head, HeadError, parse_response};
use super::pool::{Connection, Pool};
use super::spelling::Spelling;
use crate::bodies::{BodyError, BoxedBody, Upload};
use crate::connector::{Connector, RESET_TIMEOUT, Spare, socket_of};
use crate::send_error::SendError;

/// Servers take a request of up to so many bytes with one read. Of a larger one, they may have acted on the beginning
/// although the end is unread. A body of this size is awaited before its request is sent.
pub(crate) const ONE_READ_BYTES_MAX: u64 = 4 << 10;
/// Servers keep an unused connection for a second at least, so they do not close one that was used within this time.
const RECENT_USE: Duration = Duration::from_millis(500);

/// A request, ready for any endpoint.
pub(crate) struct Http1Request {
    /// `None` once the body of the response has taken over the rest of the upload.
    outgoing: Option<Outgoing<Upload>>,
    has_small_body: bool,
    kind: Kind,
    is_retry: bool,
    pub(crate) keeps_connection_briefly: bool,
}

#[derive(Clone, Copy)]
struct Kind {
    is_head: bool,
    is_repeatable: bool,
    /// A backend that expects no body with this method may take the body for another request.
    has_unusual_body: bool,
}

impl Http1Request {
    /// `is_repeatable` tells whether it does no harm if the request is carried out twice.
    pub(crate) fn new(
        parts: &Parts,
        target: &PathAndQuery,
        body: Option<Upload>,
        is_repeatable: bool,
    ) -> Self {
        let framing = match &body {
            Some(body) => {
                known_length(body, &parts.headers).map_or(Framing::Chunked, Framing::Length)
            }
            None if parts.headers.contains_key(header::CONTENT_LENGTH) => Framing::Length(0),
            // This announces nothing, and such a request has no body.
            None => Framing::UntilClose,
        };
        let (mark, query) = target.query().map_or(("", ""), |query| ("?", query));
        let start = [
            parts.method.as_str(),
            " ",
            target.path(),
            mark,
            query,
            " HTTP/1.1\r\n",
        ];
        Self {
            has_small_body: matches!(framing, Framing::Length(..=ONE_READ_BYTES_MAX)),
            kind: Kind {
                is_head: parts.method == Method::HEAD,
                is_repeatable,
                has_unusual_body: body.is_some() && parts.method.is_safe(),
            },
            is_retry: false,
            keeps_connection_briefly: false,
            outgoing: Some(Outgoing::new(
                &start.map(str::as_bytes),
                &parts.headers,
                Spelling::USUAL,
                framing,
                body,
            )),
        }
    }

    /// Prepares another attempt. Returns false if a part of the request is gone.
    pub(crate) fn rewind(&mut self) -> bool {
        self.is_retry = true;
        self.outgoing.as_mut().is_some_and(Outgoing::rewind)
    }
}

/// The backend's connection, in the extensions of a response with the status 101.
#[derive(Clone)]
pub(super) struct Upgraded(Arc<Mutex<Box<Connection>>>);

impl Upgraded {
    pub(super) fn into_connection(self) -> Option<Box<Connection>> {
        Arc::into_inner(self.0)?.into_inner().ok()
    }
}

#[derive(Debug)]
pub(crate) struct Http1Client {
    connector: Connector,
    is_tls: bool,
    pool: Arc<Pool>,
}

impl Http1Client {
    pub(crate) fn new(connector: Connector, is_tls: bool) -> Self {
        Self {
            connector,
            is_tls,
            pool: Arc::default(),
        }
    }

    /// Closes the connections that were not used for `timeout`. Never returns.
    pub(crate) async fn close_idle(&self, timeout: Duration) {
        self.pool.close_idle(timeout).await;
    }

    /// Sends a request. The upload stops when the response has ended or is dropped.
    pub(crate) async fn send<'a>(
        &self,
        mut endpoint: &'a str,
        spare: Option<&Spare<'a>>,
        request: &mut Http1Request,
    ) -> Result<Response<BoxedBody>, SendError> {
        let (kind, outgoing) = (request.kind, request.outgoing.as_mut());
        let outgoing = outgoing.expect("an answered request is not sent again");
        if request.has_small_body {
            poll_fn(|cx| outgoing.poll_gather(cx, usize::MAX)).await?;
        }
        let pooled = (!request.is_retry)
            .then(|| self.pool.take(endpoint))
            .flatten();
        let pooled = pooled.filter(|one| kind.is_repeatable || is_surely_open(one));
        let mut connection = if let Some(connection) = pooled {
            connection
        } else {
            let opening = self.connector.connect_either(endpoint, spare, self.is_tls);
            let (stream, chosen) = Box::pin(opening).await?;
            endpoint = chosen;
            Connection::new(stream, endpoint)
        };
        connection.idle_time_max = request.keeps_connection_briefly.then_some(RECENT_USE);
        let mut exchange = Exchange {
            connection,
            sent: None,
        };
        let head = poll_fn(|cx| {
            exchange.upload(cx, outgoing)?;
            exchange.poll_head(cx, kind.is_head).map(Ok::<_, BodyError>)
        });
        let error = match head.await? {
            Ok(head) => return self.response(head, exchange, request),
            Err(error @ (HeadError::Invalid(_) | HeadError::TooLarge)) => {
                return Err(SendError::Malformed(error.to_string()));
            }
            Err(error) => error,
        };
        let cause = error.to_string();
        let is_unread = outgoing.is_unsent()
            || !kind.is_repeatable
                && matches!(outgoing.whole_length(), Some(..=ONE_READ_BYTES_MAX))
                && Box::pin(self.was_unread(endpoint, exchange, error)).await;
        Err(if is_unread {
            SendError::Stale(cause)
        } else {
            SendError::NoResponse(cause)
        })
    }

    /// Whether the backend has closed a connection without having read the request.
    ///
    /// Its kernel then resets the connection. But a program can also ask for a reset, after it has acted. So a reset
    /// counts only if it follows the orderly end of a kept connection, which Linux reports as a broken pipe, or if the
    /// program has stopped listening.
    async fn was_unread(&self, endpoint: &str, exchange: Exchange, error: HeadError) -> bool {
        let Exchange { connection, sent } = exchange;
        if !connection.wire.input.is_empty() {
            return false;
        }
        let socket = socket_of(&connection.wire.stream);
        let error = match (sent, error) {
            (Some(Err(error)), _) | (_, HeadError::Io(error)) => Some(error),
            _ => {
                let failed = timeout(RESET_TIMEOUT, socket.ready(Interest::ERROR)).await;
                failed.ok().and_then(|_| socket.take_error().ok()?)
            }
        };
        match error.map(|error| error.kind()) {
            Some(ErrorKind::BrokenPipe) if connection.used_at.is_some() => true,
            Some(ErrorKind::BrokenPipe | ErrorKind::ConnectionReset) => {
                self.connector.stops_listening(endpoint).await
            }
            _ => false,
        }
    }

    fn response(
        &self,
        head: Head<Response<()>>,
        mut exchange: Exchange,
        request: &mut Http1Request,
    ) -> Result<Response<BoxedBody>, SendError> {
        let Head {
            mut message,
            framing,
            keeps_alive,
        } = head;
        let pool = (keeps_alive && !request.kind.has_unusual_body).then_some(&self.pool);
        let body = if message.status() == StatusCode::SWITCHING_PROTOCOLS {
            if !exchange.is_sent() {
                return Err(SendError::Malformed(
                    "the protocol changes within the request".to_owned(),
                ));
            }
            message
                .extensions_mut()
                .insert(Upgraded(Arc::new(Mutex::new(exchange.connection))));
            BoxedBody::default()
        } else if let Some(body) = take_whole_body(&mut exchange.connection.wire.input, framing) {
            exchange.finish(pool);
            body
        } else {
            let body = ResponseBody {
                decoder: Decoder::new(framing),
                outgoing: request.outgoing.take_if(|_| exchange.sent.is_none()),
                exchange: Some(exchange),
                pool: pool.cloned(),
            };
            body.boxed()
        };
        Ok(message.map(|()| body))
    }
}

/// Asks the kernel, which knows of a connection's end before the runtime does.
fn is_surely_open(connection: &Connection) -> bool {
    let socket = SockRef::from(socket_of(&connection.wire.stream));
    let is_quiet = |error: io::Error| error.kind() == ErrorKind::WouldBlock;
    connection.was_used_within(RECENT_USE)
        && socket
            .peek(&mut [MaybeUninit::uninit()])
            .is_err_and(is_quiet)
}

/// A connection while it carries a request.
struct Exchange {
    connection: Box<Connection>,
    /// How the upload has ended. A backend that no longer reads may still have sent a response.
    sent: Option<io::Result<()>>,
}

impl Exchange {
    /// Writes as much of the request as is possible without waiting.
    fn upload(
        &mut self,
        cx: &mut Context<'_>,
        outgoing: &mut Outgoing<Upload>,
    ) -> Result<(), BodyError> {
        if self.sent.is_none() {
            self.sent = match outgoing.poll_write(cx, &mut self.connection.wire.stream) {
                Poll::Pending => None,
                Poll::Ready(Ok(())) => Some(Ok(())),
                Poll::Ready(Err(WriteError::Connection(error))) => Some(Err(error)),
                Poll::Ready(Err(WriteError::Body(error))) => return Err(error),
            };
        }
        Ok(())
    }

    /// Skips interim responses, such as `103 Early Hints`.
    fn poll_head(
        &mut self,
        cx: &mut Context<'_>,
        is_head: bool,
    ) -> Poll<Result<Head<Response<()>>, HeadError>> {
        let wire = &mut self.connection.wire;
        loop {
            let head = ready!(wire.poll_head(cx, |input| parse_response(input, is_head)))?;
            if !matches!(head.message.status().as_u16(), 100 | 102..200) {
                return Poll::Ready(Ok(head));
            }
        }
    }

    fn is_sent(&self) -> bool {
        matches!(self.sent, Some(Ok(())))
    }

    fn finish(self, pool: Option<&Arc<Pool>>) {
        if let Some(pool) = pool.filter(|_| self.is_sent()) {
            pool.put(self.connection);
        }
    }
}

struct ResponseBody {
    decoder: Decoder,
    /// `None` after the end of the body.
    exchange: Option<Exchange>,
    /// The rest of the request, if the response began before its end.
    outgoing: Option<Outgoing<Upload>>,
    /// `None` if the connection must not be used again.
    pool: Option<Arc<Pool>>,
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let this = self.get_mut();
        let Some(exchange) = &mut this.exchange else {
            return Poll::Ready(None);
        };
        if let Some(outgoing) = &mut this.outgoing {
            exchange
                .upload(cx, outgoing)
                .inspect_err(|_| this.pool = None)?;
        }
        let frame = ready!(this.decoder.poll_frame(cx, &mut exchange.connection.wire));
        if let Some(exchange) = this.exchange.take_if(|_| this.decoder.is_done()) {
            exchange.finish(this.pool.as_ref());
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.decoder.is_done()
    }

    fn size_hint(&self) -> SizeHint {
        self.decoder.size_hint()
    }
}
