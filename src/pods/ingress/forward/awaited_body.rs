//! Awaits a request's body, so that a slow upload holds no worker of the backend, and so that it has a `Content-Length`.
//!
//! gunicorn and other WSGI servers have few workers, and Django takes a chunked body for an empty one. They rely on a
//! proxy like nginx.
//!
//! A body waits in memory. If that does not suffice, one with a length goes to the [`Spool`], however fast it begins. Of
//! any other, the rest is passed on as it comes.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::{Body, Frame, SizeHint};
use hyper::header::{self, HeaderMap};
use hyper::{Response, StatusCode};
use tokio::time::timeout;

use super::{payload_too_large, text_response};
use crate::bodies::{BodyError, BoxedBody};
use crate::budget::{Budget, Share};
use crate::http1::client::ONE_READ_BYTES_MAX;
use crate::http1::known_length;
use crate::spool::{Spool, SpoolFile, SpoolReader};
use crate::table::{Protocol, Route};

/// So much of a body with a length waits in memory, while the budget has room to spare.
const ANNOUNCED_BYTES_MAX: usize = 32 << 20;
/// So much of any other body is awaited. The rest is passed on as it comes.
const AWAITED_BYTES_MAX: usize = 1 << 20;
/// So much of a body needs no budget, so that slow strangers cannot make small requests lose their length.
const FREE_BYTES: usize = 16 << 10;
/// So much of a body is written to the disk at once. It may take the last of the budget.
const WRITE_BYTES: usize = 256 << 10;
/// The backend's connection copies a whole frame.
const FRAME_BYTES_MAX: usize = 16 << 10;

/// Whether the body is to be awaited here. The client for HTTP/1 awaits a small one by itself.
pub(super) fn is_due(route: &Route, headers: &HeaderMap, body: &BoxedBody) -> bool {
    let is_grpc = || {
        let content_type = headers.get(header::CONTENT_TYPE);
        content_type.is_some_and(|it| it.as_bytes().starts_with(b"application/grpc"))
    };
    !body.is_end_stream()
        && known_length(body, headers).is_none_or(|length| length > ONE_READ_BYTES_MAX)
        && !headers.contains_key(header::TRAILER)
        && !route.streams_requests
        && matches!(route.protocol, Protocol::Http | Protocol::Https)
        && !is_grpc()
}

/// Returns the same body, or the response for the client. If the body has ended in time, `headers` get its length.
pub(super) async fn await_body(
    route: &Route,
    headers: &mut HeaderMap,
    mut body: BoxedBody,
    budget: &Budget,
    spool: Option<&Spool>,
) -> Result<BoxedBody, Box<Response<BoxedBody>>> {
    let (mut start, mut share) = (Vec::new(), budget.share());
    let announced = known_length(&body, headers);
    let mut bytes_max = announced.map_or(AWAITED_BYTES_MAX, |length| {
        length.min(ANNOUNCED_BYTES_MAX as u64) as usize
    });
    let (mut received, mut file) = (0_u64, None);
    loop {
        let Ok(frame) = timeout(route.read_timeout, body.frame()).await else {
            let message = "the rest of the request's body has not come";
            return Err(text_response(StatusCode::REQUEST_TIMEOUT, message).into());
        };
        let frame = frame.transpose();
        let frame = frame.map_err(|why| text_response(StatusCode::BAD_REQUEST, why.to_string()))?;
        // Trailers that the head has not announced would not be sent on anyway.
        let Some(Ok(data)) = frame.map(Frame::into_data) else {
            headers.insert(header::CONTENT_LENGTH, received.into());
            break;
        };
        received += data.len() as u64;
        if route.body_bytes_max.is_some_and(|max| received > max) {
            return Err(payload_too_large().into());
        }
        let length = start.len() + data.len();
        let capacity = length.next_power_of_two().min(bytes_max);
        let cost = capacity.saturating_sub(FREE_BYTES);
        let more = cost.saturating_sub(share.bytes());
        // A body without a length needs the budget more: its backend may not read it otherwise.
        let fits = length <= bytes_max
            && (announced.is_none()
                || more == 0
                || capacity <= WRITE_BYTES
                || budget.can_spare(more))
            && share.resize(cost);
        start.reserve_exact(if fits { capacity } else { length } - start.len());
        start.extend_from_slice(&data);
        if fits {
            continue;
        }
        if file.is_none() {
            file = announced.and_then(|length| spool?.file_for(length));
        }
        let full = Bytes::from_owner(Counted(start, share));
        let is_written = match &mut file {
            Some(file) => file.append(full.clone()).await,
            None => false,
        };
        if !is_written {
            return Ok(AwaitedBody::boxed(file, full, Some(body)));
        }
        (start, share, bytes_max) = (Vec::new(), budget.share(), WRITE_BYTES);
    }
    let start = Bytes::from_owner(Counted(start, share));
    Ok(AwaitedBody::boxed(file, start, None))
}

/// Keeps its share for as long as its bytes take memory.
struct Counted(
    Vec<u8>,
    #[expect(dead_code, reason = "it is only dropped")] Share,
);

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

/// Has its parts in this order.
struct AwaitedBody {
    on_disk: Option<SpoolReader>,
    in_memory: Bytes,
    /// `None` if all has come.
    rest: Option<BoxedBody>,
}

impl AwaitedBody {
    fn boxed(file: Option<SpoolFile>, in_memory: Bytes, rest: Option<BoxedBody>) -> BoxedBody {
        let on_disk = file.map(SpoolFile::into_reader);
        BoxedBody::new(Self {
            on_disk,
            in_memory,
            rest,
        })
    }

    fn awaited_bytes(&self) -> usize {
        self.on_disk.as_ref().map_or(0, SpoolReader::bytes_left) + self.in_memory.len()
    }
}

impl Body for AwaitedBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let Self {
            on_disk,
            in_memory: start,
            rest,
        } = self.get_mut();
        if let Some(file) = on_disk.as_mut().filter(|file| file.bytes_left() > 0) {
            let piece = ready!(file.poll_piece(cx));
            return Poll::Ready(Some(piece.map(Frame::data).map_err(BodyError::Disk)));
        }
        match (start.len(), rest) {
            (0, None) => Poll::Ready(None),
            (0, Some(rest)) => Pin::new(rest).poll_frame(cx),
            (..=FRAME_BYTES_MAX, _) => Poll::Ready(Some(Ok(Frame::data(std::mem::take(start))))),
            _ => Poll::Ready(Some(Ok(Frame::data(start.split_to(FRAME_BYTES_MAX))))),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.awaited_bytes() == 0 && self.rest.is_none()
    }

    fn size_hint(&self) -> SizeHint {
        match self.rest {
            None => SizeHint::with_exact(self.awaited_bytes() as u64),
            Some(_) => SizeHint::new(),
        }
    }
}

#[cfg(test)]
mod tests;
