//! [`HandshakeStream`]: the connection under a TLS server. It limits the number of records in the client's handshake.
//!
//! rustls limits only the bytes. A handshake in ten thousand records of one byte takes milliseconds of the node's thread.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use rustls::ServerConfig;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use crate::env::network::BoxStream;

/// The maximum number of records that a client may send during its handshake. Usual clients send fewer than ten.
const RECORDS_MAX: usize = 128;
/// The length of a record's header. Its last two bytes are the length of the payload (RFC 8446, section 5.1).
const HEADER_BYTES: usize = 5;

/// Counts the TLS records in a stream of bytes.
#[derive(Default)]
struct RecordCounter {
    count: usize,
    /// The part of the next header that has arrived.
    header: Vec<u8>,
    /// How many bytes of the current record have not arrived yet.
    missing_bytes: usize,
}

impl RecordCounter {
    /// Reads the next bytes of the stream. Fails beyond [`RECORDS_MAX`] records.
    fn add(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        while let Some([byte, rest @ ..]) = bytes.get(self.missing_bytes..) {
            (bytes, self.missing_bytes) = (rest, 0);
            self.header.push(*byte);
            if let Some(&[.., high, low]) = self.header.first_chunk::<HEADER_BYTES>() {
                self.missing_bytes = u16::from_be_bytes([high, low]).into();
                self.header.clear();
                self.count += 1;
            }
            if self.count > RECORDS_MAX {
                return Err(io::Error::other(format!(
                    "the TLS handshake has more than {RECORDS_MAX} records"
                )));
            }
        }
        self.missing_bytes -= bytes.len();
        Ok(())
    }
}

pub(super) struct HandshakeStream {
    first_byte: Option<u8>,
    /// `None` after the handshake.
    records: Option<RecordCounter>,
    stream: BoxStream,
}

/// Runs the server's side of a handshake. Pass `first_byte` if it was already read from the stream.
pub(super) async fn accept_tls(
    config: Arc<ServerConfig>,
    first_byte: Option<u8>,
    stream: BoxStream,
) -> io::Result<TlsStream<HandshakeStream>> {
    let stream = HandshakeStream {
        first_byte,
        records: Some(RecordCounter::default()),
        stream,
    };
    let mut stream = TlsAcceptor::from(config).accept(stream).await?;
    stream.get_mut().0.records = None;
    Ok(stream)
}

impl AsyncRead for HandshakeStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let filled_before = buf.filled().len();
        if buf.remaining() > 0
            && let Some(first_byte) = self.first_byte.take()
        {
            buf.put_slice(&[first_byte]);
        } else {
            ready!(Pin::new(&mut self.stream).poll_read(cx, buf))?;
        }
        if let Some(records) = &mut self.records {
            records.add(&buf.filled()[filled_before..])?;
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for HandshakeStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_are_counted_however_the_bytes_are_split() {
        let record = |length: u16| {
            [
                &[0x16, 3, 1][..],
                &length.to_be_bytes(),
                &vec![0; length.into()],
            ]
            .concat()
        };
        let allowed = [0, 1, 5, 300].map(record).concat().repeat(RECORDS_MAX / 4);
        for chunk_bytes in [1, 2, 5, 7, 4_096] {
            let mut counter = RecordCounter::default();
            for chunk in allowed.chunks(chunk_bytes) {
                counter.add(chunk).unwrap();
            }
            assert!(counter.add(&record(1)).is_err(), "{chunk_bytes}");
        }
    }
}
