//! Request bodies ([`Upload`]) and response bodies ([`Download`]), with size limits and idle timeouts.

use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt;
use http_body_util::combinators::BoxBody;
use hyper::body::{Body, Frame, SizeHint};
use hyper::header::{self, HeaderValue};
use hyper::{Response, StatusCode};
use tokio::time::{Instant, Sleep, sleep};

/// The maximum size of a head (the first line and the headers) in bytes. nginx allows 32 KiB by default.
pub(crate) const HEAD_BYTES_MAX: usize = 64 << 10;

/// Why a body ended early.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BodyError {
    #[error("the other side is gone: {0}")]
    Disconnected(#[from] std::io::Error),
    #[error("the body is not valid: {0}")]
    Malformed(&'static str),
    #[error("the HTTP/2 stream failed: {0}")]
    Http2(#[from] h2::Error),
    #[error("the body is larger than this Ingress allows")]
    TooLong,
    #[error("the backend was silent for {} s", .0.as_secs())]
    ReadTimeout(Duration),
    #[error("the body cannot be read from the node's disk: {0}")]
    Disk(std::io::Error),
}

/// A body from a client, from a backend, or from the proxy itself.
pub(crate) type BoxedBody = BoxBody<Bytes, BodyError>;

/// Hides which version of HTTP a body comes from.
pub(crate) fn boxed(
    body: impl Body<Data = Bytes, Error: Into<BodyError>> + Send + Sync + 'static,
) -> BoxedBody {
    body.map_err(Into::into).boxed()
}

/// A response body with a short text.
pub(crate) fn text_body(text: impl Into<Bytes>) -> BoxedBody {
    let text = http_body_util::Full::new(text.into());
    text.map_err(|never| match never {}).boxed()
}

/// Builds a plain-text response from the proxy itself.
pub(crate) fn text_response(code: StatusCode, message: impl Into<String>) -> Response<BoxedBody> {
    let mut response = Response::new(text_body(message.into() + "\n"));
    *response.status_mut() = code;
    let content_type = HeaderValue::from_static("text/plain; charset=utf-8");
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, content_type);
    response
}

/// Records when the request's body was last read, and whether it exceeded the size limit. The timeout for the backend's
/// response counts from the last read.
#[derive(Debug)]
pub(crate) struct UploadProgress {
    started_at: Instant,
    /// When the last chunk was read, in milliseconds after `started_at`.
    last_read_ms: AtomicU64,
    is_too_long: AtomicBool,
}

impl UploadProgress {
    fn new() -> Arc<Self> {
        Arc::new(Self {
            started_at: Instant::now(),
            last_read_ms: AtomicU64::new(0),
            is_too_long: AtomicBool::new(false),
        })
    }

    /// When the last chunk was read. Before the first chunk, returns the time at which the request arrived.
    pub(crate) fn last_read_at(&self) -> Instant {
        self.started_at + Duration::from_millis(self.last_read_ms.load(Ordering::Relaxed))
    }

    pub(crate) fn is_too_long(&self) -> bool {
        self.is_too_long.load(Ordering::Relaxed)
    }
}

/// The client's request body. If one endpoint of the backend fails before any part of the body was read, the body can
/// still be sent to another endpoint.
#[derive(Clone, Debug)]
pub(crate) struct ClientBody {
    /// `None` if the request has no body, or if an [`Upload`] has taken the body.
    unread_body: Arc<Mutex<Option<BoxedBody>>>,
    is_empty: bool,
    bytes_max: Option<u64>,
    pub(crate) progress: Arc<UploadProgress>,
}

impl ClientBody {
    pub(crate) fn new(body: BoxedBody, bytes_max: Option<u64>) -> Self {
        let is_empty = body.is_end_stream();
        Self {
            unread_body: Arc::new(Mutex::new((!is_empty).then_some(body))),
            is_empty,
            bytes_max,
            progress: UploadProgress::new(),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.is_empty
    }

    /// Whether a new [`Upload`] would still get the complete body.
    pub(crate) fn is_unread(&self) -> bool {
        self.is_empty || self.lock().is_some()
    }

    fn lock(&self) -> MutexGuard<'_, Option<BoxedBody>> {
        let body = self.unread_body.lock();
        body.unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns an [`Upload`] to send to an endpoint. The `Upload` takes the client's body only when it is first polled.
    pub(crate) fn upload(&self) -> Upload {
        let size = match &*self.lock() {
            Some(body) => body.size_hint(),
            None => SizeHint::with_exact(0),
        };
        Upload {
            source: self.clone(),
            active_body: None,
            size,
            bytes_left: self.bytes_max,
        }
    }
}

/// The request body as it is sent to one endpoint. See [`ClientBody::upload`].
#[derive(Debug)]
pub(crate) struct Upload {
    source: ClientBody,
    /// The body, once the first poll has taken it from `source`.
    active_body: Option<BoxedBody>,
    size: SizeHint,
    /// How many more bytes the size limit allows. `None` if there is no limit.
    bytes_left: Option<u64>,
}

impl Body for Upload {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        if self.source.is_empty {
            return Poll::Ready(None);
        }
        if self.active_body.is_none() {
            let taken_body = self.source.lock().take();
            self.active_body = taken_body;
        }
        let Some(body) = &mut self.active_body else {
            return Poll::Ready(None);
        };
        let frame = ready!(Pin::new(body).poll_frame(cx));
        let progress = self.source.progress.clone();
        let elapsed_ms =
            u64::try_from(progress.started_at.elapsed().as_millis()).unwrap_or(u64::MAX);
        progress.last_read_ms.store(elapsed_ms, Ordering::Relaxed);
        let bytes = match &frame {
            Some(Ok(frame)) => frame.data_ref().map_or(0, Bytes::len) as u64,
            _ => 0,
        };
        if let Some(bytes_left) = &mut self.bytes_left {
            let Some(remaining) = bytes_left.checked_sub(bytes) else {
                progress.is_too_long.store(true, Ordering::Relaxed);
                return Poll::Ready(Some(Err(BodyError::TooLong)));
            };
            *bytes_left = remaining;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.source.is_empty || self.active_body.as_ref().is_some_and(Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        match &self.active_body {
            Some(body) => body.size_hint(),
            None => self.size,
        }
    }
}

/// The body of a backend's response. It ends with an error if neither it nor the request's body moves for too long.
#[derive(Debug)]
pub(crate) struct Download {
    body: BoxedBody,
    read_timeout: Duration,
    upload: Arc<UploadProgress>,
    /// The idle timer, set while waiting for the next chunk.
    idle_timer: Option<Pin<Box<Sleep>>>,
}

impl Download {
    pub(crate) fn new(
        body: BoxedBody,
        read_timeout: Duration,
        upload: Arc<UploadProgress>,
    ) -> Self {
        Self {
            body,
            read_timeout,
            upload,
            idle_timer: None,
        }
    }
}

impl Body for Download {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        if let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(cx) {
            self.idle_timer = None;
            return Poll::Ready(frame);
        }
        let (read_timeout, uploaded_at) = (self.read_timeout, self.upload.last_read_at());
        let idle_timer = self
            .idle_timer
            .get_or_insert_with(|| Box::pin(sleep(read_timeout)));
        let deadline = uploaded_at.checked_add(read_timeout);
        if let Some(deadline) = deadline.filter(|it| *it > idle_timer.deadline()) {
            idle_timer.as_mut().reset(deadline);
        }
        ready!(idle_timer.as_mut().poll(cx));
        Poll::Ready(Some(Err(BodyError::ReadTimeout(read_timeout))))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// Makes the body of a response hold a guard, such as a permit.
pub(crate) fn with_guard(
    response: Response<BoxedBody>,
    guard: impl Unpin + Send + Sync + 'static,
) -> Response<BoxedBody> {
    // The body owns this closure. Unlike `map_frame`, `map_err` passes the body's length on.
    let keep_guard = move |error: BodyError| {
        let _guard: &dyn Send = &guard;
        error
    };
    response.map(|body| body.map_err(keep_guard).boxed())
}
