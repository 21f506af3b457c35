//! [`Entry`] follows one request, and writes its line when the response has ended or the visitor has left.

use std::pin::Pin;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::Response;
use hyper::body::{Body, Frame, SizeHint};
use jiff::Timestamp;
use tokio::time::Instant;

use super::AccessLog;
use super::line::{Asked, Line};
use crate::bodies::{BodyError, BoxedBody};
use crate::error_page::Cause;
use crate::visit::Visit;

/// What nginx logs if the visitor leaves before the response begins.
const CLIENT_CLOSED_REQUEST: u16 = 499;

/// Dropping it writes the line.
pub(crate) struct Entry {
    log: AccessLog,
    asked: Asked,
    started_at: Instant,
    pub(crate) visit: Visit,
    pub(crate) code: u16,
    body_bytes: u64,
    cause: Option<Cause>,
}

impl AccessLog {
    /// `request` is `None` for bytes that are no request.
    pub(crate) fn begin(
        &self,
        request: Option<&hyper::Request<BoxedBody>>,
        visit: Visit,
    ) -> Box<Entry> {
        self.0.open_entries.fetch_add(1, Ordering::Relaxed);
        Box::new(Entry {
            log: self.clone(),
            asked: request.map_or_default(Asked::of),
            started_at: Instant::now(),
            visit,
            code: CLIENT_CLOSED_REQUEST,
            body_bytes: 0,
            cause: None,
        })
    }
}

impl Entry {
    /// Moves into the body of the response, to count its bytes and to end with it.
    pub(crate) fn follow(
        mut self: Box<Self>,
        mut response: Response<BoxedBody>,
    ) -> Response<BoxedBody> {
        self.code = response.status().as_u16();
        self.cause = response.extensions_mut().remove();
        response.map(|body| CountedBody { body, entry: self }.boxed())
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        let line = Line {
            #[expect(clippy::disallowed_methods, reason = "simulated nodes have no Ingress")]
            time: Timestamp::now(),
            asked: &self.asked,
            visit: &self.visit,
            code: self.code,
            body_bytes: self.body_bytes,
            cause: self.cause.as_ref().map(|cause| cause.0.as_str()),
            duration: self.started_at.elapsed(),
        };
        self.log.push(line.text(self.log.0.format).as_bytes());
        self.log.0.open_entries.fetch_sub(1, Ordering::Release);
    }
}

struct CountedBody {
    body: BoxedBody,
    entry: Box<Entry>,
}

impl Body for CountedBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        if let Some(Ok(frame)) = &frame {
            self.entry.body_bytes += frame.data_ref().map_or(0, Bytes::len) as u64;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
