//! Serves a connection of HTTP/2, whose pings tell Go's clients that this machine has died.
//!
//! `kagero_ingress` speaks the protocol, and bounds the streams, windows, headers and resets of a connection. Here each
//! stream gets what a connection of HTTP/1 has: a task in its user's flow, a place among the [`Connections`], and a
//! timeout for a client that does not read. HTTP/2 has no upgrades, so clients open another connection for those.

use std::cell::Cell;
use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::rc::{Rc, Weak};
use std::task::{Context, Poll};

use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};
use hyper::header::{self, HeaderValue};
use hyper::{Request, Response, StatusCode};
use kagero_ingress::{ConnectionTask, Http2Body, Http2Responder, Http2Server};
use kagero_interfaces::fair_tasks::FairTasks;
use kagero_interfaces::memory::{Class, Memory};
use kagero_interfaces::network::BoxStream;
use kagero_interfaces::worker_threads::catch_panic_async;
use kagero_resource::limits::HEAD_BYTES_MAX;
use tokio::io::{copy, sink, split};
use tokio::sync::Notify;
use tokio::time::timeout;

use super::adapter::{self, Application, ResponseBody};
use super::connection::{LINGER_TIMEOUT, WriteTimer};
use super::connections::{Activity, ConnectionSlot, Connections};
use super::session::{Session, is_last, run_until_closed};

/// Large headers may take this fraction of the memory for connections, and so may concurrent uploads.
const BUDGET_DIVISOR: usize = 16;
/// The most headers of a request. hyper has the same limit for HTTP/1.
const HEADERS_MAX: usize = 100;
/// A complete response of this size fits into what is counted for its stream anyway.
const SMALL_RESPONSE_BYTES: usize = 16 << 10;
/// HTTP/2 forbids these (RFC 9113, 8.2.2). A pod behind the proxy may send them.
const CONNECTION_HEADERS: [&str; 6] = [
    "connection",
    "keep-alive",
    "proxy-connection",
    "te",
    "transfer-encoding",
    "upgrade",
];

/// Starts the streams of all connections.
pub(super) struct Streams {
    server: Http2Server,
    connections: Connections,
    tasks: Weak<FairTasks>,
}

/// What a connection shares with its streams.
struct Shared<A> {
    session: Session<A>,
    activity: Rc<Activity>,
    /// Whether a response has told the client to send no more requests.
    is_closing: Cell<bool>,
    shutdown: Notify,
}

impl Streams {
    pub(super) fn new(connections: Connections, tasks: Weak<FairTasks>, memory: &Memory) -> Self {
        let budget_bytes = memory.share(Class::Connections) / BUDGET_DIVISOR;
        let server = Http2Server::new(HEAD_BYTES_MAX, budget_bytes, catch_panics);
        Self {
            server,
            connections,
            tasks,
        }
    }

    /// Serves a connection whose preface was read. Its streams end with it.
    pub(super) async fn serve(
        &self,
        stream: BoxStream,
        session: Session<impl Application + 'static>,
        slot: ConnectionSlot,
    ) -> io::Result<()> {
        let shared = Rc::new(Shared {
            session,
            activity: slot.activity(),
            is_closing: Cell::new(false),
            shutdown: Notify::new(),
        });
        let (mut reader, writer) = split(stream);
        let start = |request, responder| self.start(shared.clone(), request, responder);
        let shutdown = shared.shutdown.notified();
        self.server
            .serve((&mut reader, writer), shutdown, start)
            .await?;
        timeout(LINGER_TIMEOUT, copy(&mut reader, &mut sink()))
            .await?
            .map(drop)
    }

    fn start(
        &self,
        shared: Rc<Shared<impl Application + 'static>>,
        request: Request<Http2Body>,
        responder: Http2Responder,
    ) {
        // A stranger could otherwise ignore the GOAWAY, and send thousands of requests.
        let is_unwelcome = shared.is_closing.get() && shared.session.is_unauthenticated();
        let Some(tasks) = self.tasks.upgrade().filter(|_| !is_unwelcome) else {
            return responder.refuse();
        };
        let address = shared.session.peer.address;
        let (slot, registration) = self.connections.add(address.ip());
        let activity = slot.activity();
        activity.set_user(&shared.activity.flow.name());
        let (flow, in_progress) = (activity.flow.clone(), activity.begin());
        // It begins later, so that at the limit the stream is closed before its whole connection.
        let connection_is_busy = shared.activity.begin();
        let serving = Box::pin(async move {
            let _guards = (slot, connection_is_busy);
            let progress = Progress::default();
            // The box is freed with the response's head. Each future around it would hold a copy for the life of a watch.
            let response = Box::pin(async {
                let mut response = match to_http1_form(request) {
                    Ok(request) => shared.session.answer(request, in_progress).await,
                    Err(code) => adapter::empty_response(code, in_progress),
                };
                shared.activity.set_user(&activity.flow.name());
                if is_last(&response) {
                    shared.is_closing.set(true);
                    shared.shutdown.notify_one();
                }
                for name in CONNECTION_HEADERS {
                    response.headers_mut().remove(name);
                }
                progress.follow(response)
            });
            progress
                .while_read(&activity, responder.respond(response))
                .await
        });
        tasks.spawn(flow, run_until_closed(serving, registration, address));
    }
}

fn catch_panics(task: ConnectionTask) -> ConnectionTask {
    Box::pin(async move {
        if let Err(error) = catch_panic_async(task).await {
            tracing::error!(%error, "the body of a request ended");
        }
    })
}

/// Gives a request the headers that it would have in HTTP/1 (RFC 9113, 8.2.3 and 8.3.1). Handlers read `Host`, and pass
/// the headers on to pods.
fn to_http1_form<B>(request: Request<B>) -> Result<Request<B>, StatusCode> {
    let (mut head, body) = request.into_parts();
    let value = |bytes: &[u8]| HeaderValue::from_bytes(bytes).map_err(|_| StatusCode::BAD_REQUEST);
    if let Some(authority) = head.uri.authority() {
        head.headers
            .insert(header::HOST, value(authority.as_str().as_bytes())?);
    }
    let cookies = head.headers.get_all(header::COOKIE).iter();
    let cookies: Vec<_> = cookies.map(HeaderValue::as_bytes).collect();
    if cookies.len() > 1 {
        let joined = value(&cookies.join(&b"; "[..]))?;
        head.headers.insert(header::COOKIE, joined);
    }
    if head.headers.len() > HEADERS_MAX {
        return Err(StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE);
    }
    Ok(Request::from_parts(head, body))
}

/// How far a response has come. Its body is asked for more only when the client has read enough.
#[derive(Default)]
struct Progress {
    phase: Cell<Phase>,
    bytes: Cell<usize>,
    /// Whether the body was asked for more since the last look.
    has_moved: Cell<bool>,
}

#[derive(Clone, Copy, Default)]
enum Phase {
    /// The handler or the body has nothing to send yet.
    #[default]
    Producing,
    /// A piece of the body waits for the client.
    Sending,
    /// The end of the response waits for the client.
    Finishing,
}

impl Progress {
    fn follow(&self, response: Response<ResponseBody>) -> Response<FollowedBody<'_>> {
        self.phase.set(Phase::Finishing); // unless it has a body
        response.map(|body| FollowedBody {
            body,
            progress: self,
        })
    }

    /// Awaits `sending`, and fails if the client does not read in time.
    async fn while_read(
        &self,
        activity: &Activity,
        sending: impl Future<Output = ()>,
    ) -> io::Result<()> {
        let (mut sending, mut timer) = (pin!(sending), WriteTimer::default());
        poll_fn(|cx| {
            if sending.as_mut().poll(cx).is_ready() {
                return Poll::Ready(Ok(()));
            }
            if self.has_moved.take() {
                timer.clear();
                activity.set_stalled(false);
            }
            let expired = match self.phase.get() {
                Phase::Producing => Poll::Pending,
                Phase::Finishing if self.bytes.get() <= SMALL_RESPONSE_BYTES => {
                    timer.poll_expired(activity, cx)
                }
                Phase::Sending | Phase::Finishing => timer.poll_stalled(activity, cx),
            };
            expired.map(|()| Err(io::ErrorKind::TimedOut.into()))
        })
        .await
    }
}

/// A body that reports its [`Progress`].
struct FollowedBody<'a> {
    body: ResponseBody,
    progress: &'a Progress,
}

impl Body for FollowedBody<'_> {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let (polled, progress) = (Pin::new(&mut self.body).poll_frame(cx), self.progress);
        progress.has_moved.set(true);
        progress.phase.set(match &polled {
            Poll::Pending => Phase::Producing,
            Poll::Ready(Some(Ok(frame))) => {
                let length = frame.data_ref().map_or(0, Bytes::len);
                progress.bytes.update(|bytes| bytes.saturating_add(length));
                if self.body.is_end_stream() {
                    Phase::Finishing
                } else {
                    Phase::Sending
                }
            }
            Poll::Ready(_) => Phase::Finishing,
        });
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
