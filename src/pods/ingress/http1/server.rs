//! Serves the HTTP/1 connection of one client. The caller answers the requests.

use std::future::poll_fn;
use std::io::{self, Cursor};
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker, ready};

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::{Body, Frame, SizeHint};
use hyper::ext::ReasonPhrase;
use hyper::{Method, Request, Response, StatusCode, Version, header};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, copy_bidirectional, join, split};
use tokio::time::{Instant, sleep, timeout};

use super::client::Upgraded;
use super::decode::{Decoder, take_whole_body};
use super::encode::{Outgoing, WriteError, known_length};
use super::head::{
    Framing, Head, HeadError, allows_body, content_length, has_token, parse_request,
};
use super::spelling::Spelling;
use super::wire::Wire;
use crate::bodies::{BodyError, BoxedBody};
use crate::closing::{Closing, HEAD_TIMEOUT, LINGER_TIMEOUT};
use crate::http2::server::date;

const CONTINUE: &[u8] = b"HTTP/1.1 100 Continue\r\n\r\n";

/// A client's connection, with or without TLS.
pub(crate) trait ClientStream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> ClientStream for S {}

/// Serves a connection until it ends. `first_bytes` were already read from it.
///
/// `handle` returns the future of a response, and a guard that is dropped when all of the response is written. It
/// returns `None` if the client has too many requests. `refusal` makes a response from a status and a reason.
pub(crate) async fn serve<F: Future<Output = Response<BoxedBody>> + Unpin, G>(
    stream: Box<dyn ClientStream>,
    first_bytes: &[u8],
    closing: &Closing,
    handle: impl Fn(Request<BoxedBody>) -> Option<(F, G)>,
    refusal: impl Fn(StatusCode, String) -> Response<BoxedBody>,
) -> io::Result<()> {
    let connection = Connection(Arc::new(Mutex::new(Shared {
        wire: Wire::new(stream, first_bytes),
        has_unread_body: false,
        unsent_continue: None,
        server_task: None,
    })));
    let (mut head_timer, mut drained) = (pin!(sleep(HEAD_TIMEOUT)), pin!(closing.after_drain()));
    loop {
        let head = poll_fn(|cx| {
            let wire = &mut connection.lock().wire;
            let head = wire.poll_head(cx, parse_request);
            let gives_up = head.is_pending()
                && (head_timer.as_mut().poll(cx).is_ready()
                    || wire.input.is_empty() && drained.as_mut().poll(cx).is_ready());
            if gives_up {
                Poll::Ready(Err(HeadError::Closed))
            } else {
                head
            }
        });
        let (request, mut wishes) = match head.await {
            Ok(head) => connection.request(head),
            Err(error) => {
                let code = match error {
                    HeadError::Closed => return connection.shut_down().await,
                    HeadError::Io(error) => return Err(error),
                    HeadError::TooLarge => StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE,
                    HeadError::Invalid(_) => StatusCode::BAD_REQUEST,
                };
                connection.lock().has_unread_body = true;
                let response = refusal(code, error.to_string());
                connection
                    .send(&mut connection.encode(response, &mut Wishes::default()))
                    .await?;
                return connection.close().await;
            }
        };
        let (answer, guard) = handle(request).unzip();
        let mut response = if let Some(mut answer) = answer {
            poll_fn(|cx| match Pin::new(&mut answer).poll(cx) {
                Poll::Ready(response) => Poll::Ready(Ok(response)),
                Poll::Pending => connection.lock().poll_gone(cx).map(Err),
            })
            .await?
        } else {
            let reason = "too many requests at once: wait for the answers";
            refusal(StatusCode::SERVICE_UNAVAILABLE, reason.to_owned())
        };
        wishes.keeps_alive &= !closing.is_draining();
        let upgraded = response.extensions_mut().remove::<Upgraded>();
        connection
            .send(&mut connection.encode(response, &mut wishes))
            .await?;
        drop(guard);
        if let Some(backend) = upgraded {
            return Box::pin(connection.tunnel(backend)).await;
        }
        if !wishes.keeps_alive {
            return connection.close().await;
        }
        head_timer.as_mut().reset(Instant::now() + HEAD_TIMEOUT);
    }
}

/// What a request says about the form of its response.
#[derive(Default)]
struct Wishes {
    version: Version,
    is_head: bool,
    keeps_alive: bool,
    takes_trailers: bool,
}

/// The body of a request reads from the connection too. For a gRPC backend, it does so in another task.
#[derive(Clone)]
struct Connection(Arc<Mutex<Shared>>);

struct Shared {
    wire: Wire<Box<dyn ClientStream>>,
    /// While this is set, only the request's body may use the input, and no further request is read.
    has_unread_body: bool,
    /// What is left to write of [`CONTINUE`], if the client waits for it.
    unsent_continue: Option<&'static [u8]>,
    /// Is woken at the end of the body.
    server_task: Option<Waker>,
}

impl Shared {
    /// Completes when a client that waits for its response has left.
    fn poll_gone(&mut self, cx: &mut Context<'_>) -> Poll<io::Error> {
        if self.has_unread_body {
            self.server_task = Some(cx.waker().clone());
        } else if self.wire.input.is_empty() {
            match ready!(self.wire.poll_read(cx)) {
                Ok(true) => {} // the next request
                Ok(false) => return Poll::Ready(io::ErrorKind::UnexpectedEof.into()),
                Err(error) => return Poll::Ready(error),
            }
        }
        Poll::Pending
    }

    fn poll_continue(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while let Some(rest) = self.unsent_continue {
            let stream = Pin::new(&mut self.wire.stream);
            self.unsent_continue = if rest.is_empty() {
                ready!(stream.poll_flush(cx))?;
                None
            } else {
                match ready!(stream.poll_write(cx, rest))? {
                    0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                    count => Some(&rest[count..]),
                }
            };
        }
        Poll::Ready(Ok(()))
    }
}

impl Connection {
    fn lock(&self) -> MutexGuard<'_, Shared> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn request(&self, head: Head<Request<()>>) -> (Request<BoxedBody>, Wishes) {
        let Head {
            message,
            framing,
            keeps_alive,
        } = head;
        let wishes = Wishes {
            version: message.version(),
            is_head: message.method() == Method::HEAD,
            keeps_alive,
            takes_trailers: has_token(message.headers(), &header::TE, "trailers"),
        };
        let mut shared = self.lock();
        let body = take_whole_body(&mut shared.wire.input, framing).unwrap_or_else(|| {
            let waits = wishes.version == Version::HTTP_11
                && has_token(message.headers(), &header::EXPECT, "100-continue");
            shared.unsent_continue = waits.then_some(CONTINUE);
            shared.has_unread_body = true;
            RequestBody(self.clone(), Decoder::new(framing)).boxed()
        });
        (message.map(|()| body), wishes)
    }

    /// Clears `wishes.keeps_alive` if the connection must end after this response.
    fn encode(&self, response: Response<BoxedBody>, wishes: &mut Wishes) -> Outgoing<BoxedBody> {
        let (mut head, body) = response.into_parts();
        let (code, headers) = (head.status, &mut head.headers);
        let has_body = allows_body(code) && !wishes.is_head;
        let length = if has_body {
            known_length(&body, headers)
        } else if code.is_informational() || code == StatusCode::NO_CONTENT {
            None
        } else {
            // The length that the body would have.
            let own_length = body.size_hint().exact().filter(|length| *length > 0);
            own_length.or_else(|| content_length(headers).ok()?)
        };
        let framing = match length {
            Some(length) => Framing::Length(length),
            None if has_body && wishes.version == Version::HTTP_11 => Framing::Chunked,
            None => Framing::UntilClose,
        };
        if framing == Framing::Chunked && !wishes.takes_trailers {
            headers.remove(header::TRAILER);
        }
        if !headers.contains_key(header::DATE) {
            headers.insert(header::DATE, date());
        }
        let mut shared = self.lock();
        wishes.keeps_alive &=
            !(shared.has_unread_body || has_body && framing == Framing::UntilClose);
        let connection_line = match (wishes.keeps_alive, wishes.version) {
            _ if code == StatusCode::SWITCHING_PROTOCOLS => "",
            (true, Version::HTTP_11) => "",
            (true, _) => "Connection: keep-alive\r\n",
            (false, _) => "Connection: close\r\n",
        };
        let begun_continue = shared
            .unsent_continue
            .take()
            .filter(|rest| *rest != CONTINUE);
        let reason = head.extensions.get().map(ReasonPhrase::as_bytes);
        let start = [
            begun_continue.unwrap_or_default(),
            b"HTTP/1.1 ",
            code.as_str().as_bytes(),
            b" ",
            reason.unwrap_or(code.canonical_reason().unwrap_or_default().as_bytes()),
            b"\r\n",
            connection_line.as_bytes(),
        ];
        Outgoing::new(
            &start,
            headers,
            head.extensions.get().unwrap_or(Spelling::USUAL),
            framing,
            has_body.then_some(body),
        )
    }

    async fn send(&self, response: &mut Outgoing<BoxedBody>) -> io::Result<()> {
        let mut result = Ok(());
        loop {
            let written = poll_fn(|cx| match response.poll_write(cx, &mut Writer(self)) {
                Poll::Pending => self.lock().poll_gone(cx).map(|error| Err(error.into())),
                written @ Poll::Ready(_) => written,
            });
            match written.await {
                Ok(()) => return result,
                Err(WriteError::Connection(error)) => return Err(error),
                // The client still gets the beginning. Without any response, it might repeat its request.
                Err(WriteError::Body(error)) => result = Err(io::Error::other(error)),
            }
        }
    }

    async fn shut_down(&self) -> io::Result<()> {
        poll_fn(|cx| Pin::new(&mut Writer(self)).poll_shutdown(cx)).await
    }

    /// Ends the connection after a response, and discards what the client is still sending.
    async fn close(&self) -> io::Result<()> {
        self.shut_down().await?;
        let mut is_sending = {
            let shared = self.lock();
            shared.has_unread_body || !shared.wire.input.is_empty()
        };
        let discard = poll_fn(|cx| {
            let wire = &mut self.lock().wire;
            while is_sending {
                wire.input.clear();
                is_sending = ready!(wire.poll_read(cx))?;
            }
            Poll::Ready(Ok(()))
        });
        timeout(LINGER_TIMEOUT, discard).await?
    }

    /// Passes bytes in both directions, as for a WebSocket.
    async fn tunnel(self, backend: Upgraded) -> io::Result<()> {
        fn with_input(wire: Wire<impl ClientStream>) -> impl ClientStream {
            let (reader, writer) = split(wire.stream);
            join(Cursor::new(wire.input.to_vec()).chain(reader), writer)
        }
        let client = Arc::into_inner(self.0).and_then(|shared| shared.into_inner().ok());
        let (Some(client), Some(backend)) = (client, backend.into_connection()) else {
            return Err(io::Error::other("the upgraded connection is still in use"));
        };
        let (mut client, mut backend) = (with_input(client.wire), with_input(backend.wire));
        copy_bidirectional(&mut client, &mut backend)
            .await
            .map(drop)
    }
}

/// Locks the connection only for each write, because the body of a response may read that of its request.
struct Writer<'a>(&'a Connection);

impl AsyncWrite for Writer<'_> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0.lock().wire.stream).poll_write(cx, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0.lock().wire.stream).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0.lock().wire.stream).poll_shutdown(cx)
    }
}

struct RequestBody(Connection, Decoder);

impl Body for RequestBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let Self(connection, decoder) = self.get_mut();
        // The connection may already carry the next request.
        if decoder.is_done() {
            return Poll::Ready(None);
        }
        let mut shared = connection.lock();
        ready!(shared.poll_continue(cx))?;
        let frame = ready!(decoder.poll_frame(cx, &mut shared.wire));
        if decoder.is_done() {
            shared.has_unread_body = false;
            if let Some(task) = shared.server_task.take() {
                task.wake();
            }
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.1.is_done()
    }

    fn size_hint(&self) -> SizeHint {
        self.1.size_hint()
    }
}
