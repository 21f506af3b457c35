//! Sends heads and bodies, and limits what waits in `h2` while the other side does not read.
//!
//! `h2` queues all that it is given, and does not report when it has written it. So each queued part holds a permit,
//! which returns to its semaphore when `h2` drops the part.

use std::future::poll_fn;
use std::sync::Arc;

use bytes::Bytes;
use h2::{Reason, SendStream};
use http_body_util::BodyExt;
use hyper::HeaderMap;
use hyper::body::Body;
use hyper::header::HeaderValue;
use tokio::sync::Semaphore;

use crate::bodies::BodyError;

/// The bytes that may wait in one [`SendQueue`]. A larger part waits alone.
const QUEUE_BYTES_MAX: usize = 64 << 10;
/// A smaller part counts as this many bytes, because it may keep a whole read buffer in memory. Headers count as this
/// many too.
const PART_BYTES_MIN: usize = 16 << 10;

/// Counts the parts that `h2` has not written yet.
#[derive(Debug)]
pub(super) struct SendQueue(Arc<Semaphore>);

impl Default for SendQueue {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(QUEUE_BYTES_MAX)))
    }
}

impl SendQueue {
    /// Waits until the queue has room for `bytes`. They count until the returned value is dropped.
    async fn add(&self, bytes: impl AsRef<[u8]> + Send + 'static) -> Bytes {
        struct Counted<B, P>(B, P);
        impl<B: AsRef<[u8]>, P> AsRef<[u8]> for Counted<B, P> {
            fn as_ref(&self) -> &[u8] {
                self.0.as_ref()
            }
        }
        let size = bytes.as_ref().len().clamp(PART_BYTES_MIN, QUEUE_BYTES_MAX);
        let permit = self.0.clone().acquire_many_owned(size as u32).await;
        let permit = permit.expect("the semaphore is never closed");
        Bytes::from_owner(Counted(bytes, permit))
    }

    /// Waits until the queue has room for `headers`. They count until they are dropped. An empty map does not count.
    pub(super) async fn add_headers(&self, headers: &mut HeaderMap) {
        if let Some(value) = headers.values_mut().next() {
            let bytes = self.add(value.clone()).await;
            *value =
                HeaderValue::from_maybe_shared(bytes).expect("the bytes were a header's value");
            // Otherwise the connection's table for header compression would keep the value, and so the permit.
            value.set_sensitive(true);
        }
    }

    /// Waits until `h2` has written or discarded all parts.
    pub(super) async fn wait_until_empty(&self) {
        drop(self.0.acquire_many(QUEUE_BYTES_MAX as u32).await);
    }

    /// Sends a body with its trailers, and waits until all is written. Resets the stream if the body fails, or if the
    /// returned future is dropped before its end.
    pub(super) async fn send_body<B>(&self, stream: SendStream<Bytes>, body: B)
    where
        B: Body<Data = Bytes, Error = BodyError> + Unpin,
    {
        let mut unfinished = ResetOnDrop {
            stream,
            reason: Some(Reason::CANCEL),
        };
        unfinished.reason = match self.add_frames(&mut unfinished.stream, body).await {
            Ok(()) => {
                self.wait_until_empty().await;
                None
            }
            Err(error) => {
                tracing::trace!(%error, "a body ended early");
                Some(reset_reason(&error))
            }
        };
    }

    async fn add_frames<B>(
        &self,
        stream: &mut SendStream<Bytes>,
        mut body: B,
    ) -> Result<(), BodyError>
    where
        B: Body<Data = Bytes, Error = BodyError> + Unpin,
    {
        loop {
            let frame = tokio::select! {
                biased;
                reason = poll_fn(|cx| stream.poll_reset(cx)) => return Err(h2::Error::from(reason?).into()),
                frame = body.frame() => frame.transpose()?,
            };
            let Some(frame) = frame else {
                return Ok(stream.send_data(Bytes::new(), true)?);
            };
            match frame.into_data() {
                Ok(chunk) => {
                    let is_last = body.is_end_stream();
                    stream.send_data(self.add(chunk).await, is_last)?;
                    if is_last {
                        return Ok(());
                    }
                }
                Err(frame) => {
                    let mut trailers = frame.into_trailers().unwrap_or_default();
                    copy_values(&mut trailers);
                    self.add_headers(&mut trailers).await;
                    return Ok(stream.send_trailers(trailers)?);
                }
            }
        }
    }
}

/// Gives each value its own memory. A value from HTTP/1 is a part of a read buffer, and the connection's table for header
/// compression would keep that whole buffer. Call this before [`SendQueue::add_headers`].
pub(super) fn copy_values(headers: &mut HeaderMap) {
    for value in headers.values_mut() {
        if !value.is_sensitive()
            && let Ok(copy) = HeaderValue::from_bytes(value.as_bytes())
        {
            *value = copy;
        }
    }
}

/// The reason that is passed on when a body fails. gRPC derives the status of a call from it.
fn reset_reason(error: &BodyError) -> Reason {
    match error {
        BodyError::Http2(error) if error.is_reset() => error.reason(),
        _ => None,
    }
    // Some receivers would take the body for complete.
    .filter(|reason| *reason != Reason::NO_ERROR)
    .unwrap_or(Reason::INTERNAL_ERROR)
}

/// Resets a stream unless `reason` is `None`. That also frees its queued parts, unless it still waits to be opened.
struct ResetOnDrop {
    stream: SendStream<Bytes>,
    reason: Option<Reason>,
}

impl Drop for ResetOnDrop {
    fn drop(&mut self) {
        if let Some(reason) = self.reason {
            self.stream.send_reset(reason);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn headers_count_until_they_are_dropped() {
        let original = HeaderMap::from_iter([(hyper::header::AGE, 1.into())]);
        let (queue, mut headers) = (SendQueue::default(), original.clone());
        queue.add_headers(&mut headers).await;
        assert_eq!(headers, original);
        assert!(queue.0.available_permits() < QUEUE_BYTES_MAX);
        drop(headers);
        assert_eq!(queue.0.available_permits(), QUEUE_BYTES_MAX);
    }
}
