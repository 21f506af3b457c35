//! Request bodies ([`Upload`]) and response bodies ([`Download`]), with size limits and idle timeouts.

use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::BodyExt;
use http_body_util::combinators::UnsyncBoxBody;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use tokio::time::{Instant, Sleep, sleep};

/// Why a body ended early.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BodyError {
    #[error("the other side is gone: {0}")]
    Gone(#[from] hyper::Error),
    #[error("the body is larger than this Ingress allows")]
    TooLong,
    #[error("the backend was silent for {} s", .0.as_secs())]
    Silent(Duration),
}

/// A response body, from a backend or from the proxy itself.
pub(crate) type AnswerBody = UnsyncBoxBody<Bytes, BodyError>;

/// A short text.
pub(crate) fn text(text: impl Into<Bytes>) -> AnswerBody {
    let text = http_body_util::Full::new(text.into());
    text.map_err(|never| match never {}).boxed_unsync()
}

/// The progress of a request's body, for the task that waits for the answer.
#[derive(Debug)]
pub(crate) struct Progress {
    began: Instant,
    /// When the last chunk was read, in milliseconds after `began`.
    last_ms: AtomicU64,
    too_long: AtomicBool,
}

impl Progress {
    fn new() -> Arc<Self> {
        Arc::new(Self {
            began: Instant::now(),
            last_ms: AtomicU64::new(0),
            too_long: AtomicBool::new(false),
        })
    }

    /// When the last chunk was read, or when the request arrived if none was read yet.
    pub(crate) fn last(&self) -> Instant {
        self.began + Duration::from_millis(self.last_ms.load(Ordering::Relaxed))
    }

    pub(crate) fn is_too_long(&self) -> bool {
        self.too_long.load(Ordering::Relaxed)
    }
}

/// The client's request body. It can be sent to another endpoint as long as nothing has been read from it.
#[derive(Clone, Debug)]
pub(crate) struct Source {
    /// `None` once an [`Upload`] has started to read it, or if the request has no body.
    unread: Arc<Mutex<Option<Incoming>>>,
    is_empty: bool,
    bytes_max: Option<u64>,
    pub(crate) progress: Arc<Progress>,
}

impl Source {
    pub(crate) fn new(body: Incoming, bytes_max: Option<u64>) -> Self {
        let is_empty = body.is_end_stream();
        Self {
            unread: Arc::new(Mutex::new(Some(body).filter(|_| !is_empty))),
            is_empty,
            bytes_max,
            progress: Progress::new(),
        }
    }

    /// No body at all.
    pub(crate) fn empty() -> Self {
        Self {
            unread: Arc::default(),
            is_empty: true,
            bytes_max: None,
            progress: Progress::new(),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.is_empty
    }

    /// Whether a new [`Upload`] would still get the complete body.
    pub(crate) fn is_unread(&self) -> bool {
        let unread = self.unread.lock();
        self.is_empty || unread.unwrap_or_else(PoisonError::into_inner).is_some()
    }

    /// Returns a body to send to an endpoint. It takes over the client's body when it is first polled.
    pub(crate) fn upload(&self) -> Upload {
        let size = match &*self.unread.lock().unwrap_or_else(PoisonError::into_inner) {
            Some(body) => body.size_hint(),
            None => SizeHint::with_exact(0),
        };
        Upload {
            source: self.clone(),
            reading: None,
            size,
            left: self.bytes_max,
        }
    }
}

/// See [`Source::upload`].
#[derive(Debug)]
pub(crate) struct Upload {
    source: Source,
    reading: Option<Incoming>,
    size: SizeHint,
    left: Option<u64>,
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
        if self.reading.is_none() {
            let mut unread = self
                .source
                .unread
                .lock()
                .unwrap_or_else(PoisonError::into_inner);
            let taken = unread.take();
            drop(unread);
            self.reading = taken;
        }
        let Some(body) = &mut self.reading else {
            return Poll::Ready(None);
        };
        let frame = ready!(Pin::new(body).poll_frame(cx));
        let progress = self.source.progress.clone();
        let ms = u64::try_from(progress.began.elapsed().as_millis()).unwrap_or(u64::MAX);
        progress.last_ms.store(ms, Ordering::Relaxed);
        let bytes = match &frame {
            Some(Ok(frame)) => frame.data_ref().map_or(0, Bytes::len) as u64,
            _ => 0,
        };
        if let Some(left) = &mut self.left {
            let Some(rest) = left.checked_sub(bytes) else {
                progress.too_long.store(true, Ordering::Relaxed);
                return Poll::Ready(Some(Err(BodyError::TooLong)));
            };
            *left = rest;
        }
        Poll::Ready(frame.map(|frame| frame.map_err(BodyError::from)))
    }

    fn is_end_stream(&self) -> bool {
        self.source.is_empty || self.reading.as_ref().is_some_and(Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        match &self.reading {
            Some(body) => body.size_hint(),
            None => self.size,
        }
    }
}

/// The body of a backend's answer. It ends with an error if the backend is silent for too long.
#[derive(Debug)]
pub(crate) struct Download {
    body: Incoming,
    silence_max: Duration,
    /// The idle timer, set while waiting for the next chunk.
    waiting: Option<Pin<Box<Sleep>>>,
}

impl Download {
    pub(crate) fn new(body: Incoming, silence_max: Duration) -> Self {
        Self {
            body,
            silence_max,
            waiting: None,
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
            self.waiting = None;
            return Poll::Ready(frame.map(|frame| frame.map_err(BodyError::from)));
        }
        let silence_max = self.silence_max;
        let waiting = self
            .waiting
            .get_or_insert_with(|| Box::pin(sleep(silence_max)));
        ready!(waiting.as_mut().poll(cx));
        Poll::Ready(Some(Err(BodyError::Silent(silence_max))))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// A response body that keeps a value alive until the client has received the whole body.
#[derive(Debug)]
pub(crate) struct Held<T> {
    body: AnswerBody,
    _held: T,
}

impl<T> Held<T> {
    pub(crate) fn new(body: AnswerBody, held: T) -> Self {
        Self { body, _held: held }
    }
}

impl<T: Unpin> Body for Held<T> {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
