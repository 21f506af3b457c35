//! Streams a blob (a compressed layer) from a registry to the thread that unpacks it. If the connection breaks or
//! stalls, the download resumes on a new connection.

use std::io::{self, BufRead, Read, Write};

use bytes::{Buf, Bytes};
use kagero_image_format::digest::{Digest, Hasher};
use reqwest::header::CONTENT_RANGE;
use reqwest::{Method, Response, StatusCode};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout_at};

use super::{Failure, Registry, Retries, transport_error};
use crate::ImageError;
use crate::sharing::{Duty, log_cache_error};

/// The maximum number of chunks buffered between download and unpacking. A larger buffer would use more memory without
/// saving time.
const BUFFERED_CHUNKS_MAX: usize = 4;
/// A download counts as stalled if fewer than this many bytes arrive within `Timeouts::stall`.
const PROGRESS_BYTES_MIN: usize = 16 << 10;
/// The maximum number of consecutive connections that may break without progress.
const FAILURES_MAX: u32 = 5;

/// The unpacking end of a [`pipe`]: a reader that hashes the bytes that it reads.
pub(crate) struct BlobReader {
    receiver: mpsc::Receiver<Bytes>,
    chunk: Bytes,
    hasher: Hasher,
    bytes_left: u64,
    /// Its draft gets a copy of the bytes. A failed write ends the duty, and not the pull.
    pub duty: Option<Duty>,
}

/// The downloading end of a [`pipe`].
pub(crate) struct Download {
    sender: mpsc::Sender<Bytes>,
    digest: Digest,
    size: u64,
    received: u64,
}

/// Creates a pipe that carries a blob from the download to the unpacking thread. `size` is the blob's size in bytes.
pub(crate) fn pipe(digest: &Digest, size: u64) -> (Download, BlobReader) {
    let (sender, receiver) = mpsc::channel(BUFFERED_CHUNKS_MAX);
    let download = Download {
        sender,
        digest: digest.clone(),
        size,
        received: 0,
    };
    let reader = BlobReader {
        receiver,
        chunk: Bytes::new(),
        hasher: Hasher::with_algorithm_of(digest),
        bytes_left: size,
        duty: None,
    };
    (download, reader)
}

impl BlobReader {
    /// The digest of the whole blob. Call it after reading to the end.
    pub fn digest(self) -> Digest {
        self.hasher.finish()
    }
}

impl BufRead for BlobReader {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        while self.chunk.is_empty() && self.bytes_left > 0 {
            let aborted_error = || {
                io::Error::new(
                    io::ErrorKind::ConnectionAborted,
                    "the download was given up",
                )
            };
            self.chunk = self.receiver.blocking_recv().ok_or_else(aborted_error)?;
            self.hasher.update(&self.chunk);
            if let Some(duty) = &mut self.duty
                && let Err(error) = duty.draft.write_all(&self.chunk)
            {
                log_cache_error(&error);
                self.duty = None;
            }
            self.bytes_left -= self.chunk.len() as u64;
        }
        Ok(&self.chunk)
    }

    fn consume(&mut self, amount: usize) {
        self.chunk.advance(amount);
    }
}

impl Read for BlobReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let chunk = self.fill_buf()?;
        let length = chunk.len().min(buffer.len());
        buffer[..length].copy_from_slice(&chunk[..length]);
        self.consume(length);
        Ok(length)
    }
}

/// Why a download over one connection stopped.
enum Interruption {
    /// The request or the connection failed. [`Retries`] knows whether a new one may work.
    Failed(Failure),
    /// The [`BlobReader`] was dropped because unpacking stopped. The unpacking thread reports the error.
    ReaderStopped,
}

impl From<ImageError> for Interruption {
    fn from(error: ImageError) -> Self {
        Self::Failed(error.into())
    }
}

impl Registry {
    /// Downloads a blob into its pipe. Also returns `Ok` if the unpacking thread stops reading early, because that
    /// thread reports the error itself.
    pub async fn download(
        &self,
        mut blob: Download,
        on_received: impl Fn(u64),
    ) -> Result<(), ImageError> {
        let new_retries = || Retries::new(FAILURES_MAX, self.source.patience());
        let mut retries = new_retries();
        let sender = blob.sender.clone();
        loop {
            let received_before = blob.received;
            let result = tokio::select! {
                biased;
                result = self.download_once(&mut blob, &on_received) => result,
                () = sender.closed() => return Ok(()), // notices a stopped reader even if no data arrives
            };
            let Err(Interruption::Failed(failure)) = result else {
                return Ok(());
            };
            if blob.received > received_before {
                retries = new_retries();
            }
            tracing::debug!(digest = %blob.digest, at = blob.received, error = %failure.error, "a download was interrupted");
            sleep(retries.pause_after(failure)?).await;
        }
    }

    /// Downloads as much as possible over one connection.
    async fn download_once(
        &self,
        blob: &mut Download,
        on_received: &impl Fn(u64),
    ) -> Result<(), Interruption> {
        let stall_timeout = self.timeouts.stall;
        let stall_error = || self.timeout_error("send more of a layer", stall_timeout);
        let path = format!("blobs/{}", blob.digest);
        let mut deadline = Instant::now() + stall_timeout.max(self.timeouts.response);
        let response = timeout_at(deadline, self.send(Method::GET, &path, None, blob.received))
            .await
            .map_err(|_| stall_error())?;
        let mut response = response.map_err(Interruption::Failed)?;
        let mut bytes_to_skip = blob.bytes_to_skip(&response)?;
        deadline = Instant::now() + stall_timeout;
        let mut bytes_since_deadline_reset = 0;
        while blob.received < blob.size {
            let chunk = timeout_at(deadline, response.chunk())
                .await
                .map_err(|_| stall_error())?;
            let Some(mut chunk) = chunk.map_err(transport_error)? else {
                let reason = format!(
                    "{} ended a layer after {} of {} bytes",
                    self.source, blob.received, blob.size
                );
                return Err(ImageError::Unavailable(reason).into());
            };
            bytes_since_deadline_reset += chunk.len();
            let skipped_bytes = bytes_to_skip.min(chunk.len() as u64);
            bytes_to_skip -= skipped_bytes;
            chunk.advance(skipped_bytes as usize);
            let length = chunk.len() as u64;
            if blob.received + length > blob.size {
                return Err(blob.size_mismatch(blob.received + length).into());
            }
            let wait_started_at = Instant::now();
            if length > 0 {
                blob.sender
                    .send(chunk)
                    .await
                    .map_err(|_| Interruption::ReaderStopped)?;
            }
            deadline += wait_started_at.elapsed(); // time spent waiting for the disk does not count as a stall
            blob.received += length;
            on_received(length);
            if bytes_since_deadline_reset >= PROGRESS_BYTES_MIN {
                (bytes_since_deadline_reset, deadline) = (0, Instant::now() + stall_timeout);
            }
        }
        Ok(())
    }
}

impl Download {
    /// The number of bytes to skip in a response. A server may ignore the `Range` header and send the whole blob again.
    fn bytes_to_skip(&self, response: &Response) -> Result<u64, ImageError> {
        if response.status() != StatusCode::PARTIAL_CONTENT {
            return match response.content_length() {
                Some(length) if length != self.size => Err(self.size_mismatch(length)),
                _ => Ok(self.received),
            };
        }
        let range = response
            .headers()
            .get(CONTENT_RANGE)
            .and_then(|range| range.to_str().ok());
        let start: Option<u64> = range.and_then(|range| {
            range
                .strip_prefix("bytes ")?
                .split('-')
                .next()?
                .parse()
                .ok()
        });
        match start {
            Some(start) if start <= self.received => Ok(self.received - start),
            _ => Err(ImageError::Corrupt(format!(
                "a registry answers with the wrong part of layer {}",
                self.digest
            ))),
        }
    }

    fn size_mismatch(&self, bytes: u64) -> ImageError {
        ImageError::Corrupt(format!(
            "layer {} has at least {bytes} bytes, but its manifest says {}",
            self.digest, self.size
        ))
    }
}
