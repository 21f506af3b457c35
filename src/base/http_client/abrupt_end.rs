//! [`AbruptEndAllowed`]: lets an HTTPS server end an answer by closing the connection, without TLS's `close_notify`.
//! [`WholeRecords`]: but not within a record. Go's `crypto/tls` draws the same line.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// A stream whose end without notice is an ordinary end, as in Go. Many servers, such as Python's, send no notice.
/// HTTP still detects a cut answer if that has a length or chunks.
pub struct AbruptEndAllowed<S>(pub S);

/// A record's type, version and length (RFC 8446, 5.1).
const HEADER_BYTES: usize = 5;

/// The connection below TLS. Its end within a record is an error that [`AbruptEndAllowed`] passes on. rustls alone gives
/// the same error for any end without notice.
#[derive(Debug)]
pub struct WholeRecords<S> {
    stream: S,
    /// The start of a header that has not arrived whole.
    header: Vec<u8>,
    missing_body_bytes: usize,
}

impl<S> WholeRecords<S> {
    /// No byte of `stream` must have been read yet.
    pub fn new(stream: S) -> Self {
        Self {
            stream,
            header: Vec::with_capacity(HEADER_BYTES),
            missing_body_bytes: 0,
        }
    }

    /// The connection itself.
    pub fn get_ref(&self) -> &S {
        &self.stream
    }

    fn follow(&mut self, mut bytes: &[u8]) {
        while let Some((byte, rest)) = bytes
            .get(self.missing_body_bytes..)
            .and_then(<[u8]>::split_first)
        {
            (bytes, self.missing_body_bytes) = (rest, 0);
            self.header.push(*byte);
            if let [_, _, _, high, low] = self.header[..] {
                self.missing_body_bytes = u16::from_be_bytes([high, low]).into();
                self.header.clear();
            }
        }
        self.missing_body_bytes -= bytes.len();
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for WholeRecords<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let start = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(cx, buffer))?;
        let bytes = &buffer.filled()[start..];
        let has_ended = bytes.is_empty() && buffer.remaining() > 0;
        if has_ended && (self.missing_body_bytes > 0 || !self.header.is_empty()) {
            let message = "the connection ended within a TLS record";
            return Poll::Ready(Err(io::Error::new(
                io::ErrorKind::ConnectionAborted,
                message,
            )));
        }
        self.follow(bytes);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for AbruptEndAllowed<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = Pin::new(&mut self.0).poll_read(cx, buffer);
        read.map(|result| match result {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(()),
            other => other,
        })
    }
}

/// Passes all writes on to a field.
macro_rules! writes_to {
    ($wrapper:ident.$stream:tt) => {
        impl<S: AsyncWrite + Unpin> AsyncWrite for $wrapper<S> {
            fn poll_write(
                mut self: Pin<&mut Self>,
                cx: &mut Context<'_>,
                bytes: &[u8],
            ) -> Poll<io::Result<usize>> {
                Pin::new(&mut self.$stream).poll_write(cx, bytes)
            }

            fn poll_write_vectored(
                mut self: Pin<&mut Self>,
                cx: &mut Context<'_>,
                parts: &[io::IoSlice<'_>],
            ) -> Poll<io::Result<usize>> {
                Pin::new(&mut self.$stream).poll_write_vectored(cx, parts)
            }

            // Otherwise hyper would copy a request's whole body.
            fn is_write_vectored(&self) -> bool {
                self.$stream.is_write_vectored()
            }

            fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
                Pin::new(&mut self.$stream).poll_flush(cx)
            }

            fn poll_shutdown(
                mut self: Pin<&mut Self>,
                cx: &mut Context<'_>,
            ) -> Poll<io::Result<()>> {
                Pin::new(&mut self.$stream).poll_shutdown(cx)
            }
        }
    };
}

writes_to!(AbruptEndAllowed.0);
writes_to!(WholeRecords.stream);
