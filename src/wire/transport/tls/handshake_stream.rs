//! [`HandshakeStream`]: the connection under a TLS server. It limits the records and the bytes of the client's handshake.
//!
//! The limits of rustls are too high. A handshake in ten thousand records of one byte, or with 15,000 extensions, takes
//! milliseconds of the lane.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use rustls::ServerConfig;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use crate::network::BoxStream;

/// The maximum number of records that a client may send during its handshake. Usual clients send fewer than ten.
const RECORDS_MAX: usize = 128;
/// The maximum size of a client's unencrypted handshake messages together. These are the ClientHello, which has about
/// 2 KB with post-quantum keys and may be sent twice, and in TLS 1.2 also the client's certificates.
const PLAIN_BYTES_MAX: usize = 12 << 10;
/// The type of a record with unencrypted handshake messages. It is the first byte of every TLS connection.
pub(super) const HANDSHAKE_RECORD_TYPE: u8 = 0x16;
/// The length of a record's header. Its last two bytes are the length of the payload (RFC 8446, section 5.1).
const HEADER_BYTES: usize = 5;

/// Counts the TLS records in a stream of bytes.
#[derive(Default)]
struct RecordCounter {
    count: usize,
    /// The total length of the records with [`HANDSHAKE_RECORD_TYPE`].
    plain_bytes: usize,
    /// The part of the next header that has arrived.
    header: Vec<u8>,
    /// How many bytes of the current record have not arrived yet.
    missing_bytes: usize,
}

impl RecordCounter {
    /// Reads the next bytes of the stream. Fails if a record with [`HANDSHAKE_RECORD_TYPE`] is beyond a limit. Other
    /// records may belong to the first request, so they fail only a later [`Self::check`].
    fn add(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        while let Some([byte, rest @ ..]) = bytes.get(self.missing_bytes..) {
            (bytes, self.missing_bytes) = (rest, 0);
            self.header.push(*byte);
            if let Some(&[record_type, .., high, low]) = self.header.first_chunk::<HEADER_BYTES>() {
                self.missing_bytes = u16::from_be_bytes([high, low]).into();
                self.header.clear();
                self.count += 1;
                if record_type == HANDSHAKE_RECORD_TYPE {
                    self.plain_bytes += self.missing_bytes;
                    self.check()?;
                }
            }
        }
        self.missing_bytes -= bytes.len();
        Ok(())
    }

    /// Fails beyond [`RECORDS_MAX`] or [`PLAIN_BYTES_MAX`].
    fn check(&self) -> io::Result<()> {
        let excess = if self.count > RECORDS_MAX {
            format!("{RECORDS_MAX} records")
        } else if self.plain_bytes > PLAIN_BYTES_MAX {
            format!("{PLAIN_BYTES_MAX} unencrypted bytes")
        } else {
            return Ok(());
        };
        Err(io::Error::other(format!(
            "the TLS handshake has more than {excess}"
        )))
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
        self.records.as_ref().map_or(Ok(()), RecordCounter::check)?;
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
    use tokio::io::AsyncReadExt;

    use super::*;

    const ENCRYPTED_RECORD_TYPE: u8 = 0x17;

    fn record(record_type: u8, length: usize) -> Vec<u8> {
        let length_bytes = (length as u16).to_be_bytes();
        [&[record_type, 3, 1][..], &length_bytes, &vec![0; length]].concat()
    }

    #[test]
    fn records_are_counted_however_the_bytes_are_split() {
        let record = |length| record(HANDSHAKE_RECORD_TYPE, length);
        let allowed = [0, 1, 5, 300].map(record).concat().repeat(RECORDS_MAX / 4);
        for chunk_bytes in [1, 2, 5, 7, 4_096] {
            let mut counter = RecordCounter::default();
            for chunk in allowed.chunks(chunk_bytes) {
                counter.add(chunk).unwrap();
            }
            assert!(counter.add(&record(1)).is_err(), "{chunk_bytes}");
        }
    }

    #[test]
    fn only_unencrypted_handshake_messages_count_towards_the_limit_on_bytes() {
        let mut counter = RecordCounter::default();
        let allowed = [
            record(ENCRYPTED_RECORD_TYPE, PLAIN_BYTES_MAX),
            record(HANDSHAKE_RECORD_TYPE, PLAIN_BYTES_MAX / 2).repeat(2),
        ];
        counter.add(&allowed.concat()).unwrap();
        let header = &record(HANDSHAKE_RECORD_TYPE, 1)[..HEADER_BYTES];
        assert!(counter.add(header).is_err());
    }

    #[tokio::test]
    async fn encrypted_records_beyond_the_limit_fail_only_the_next_read() {
        let bytes = record(ENCRYPTED_RECORD_TYPE, 1).repeat(RECORDS_MAX + 1);
        let mut buffer = vec![0; bytes.len()];
        let mut stream = HandshakeStream {
            first_byte: None,
            records: Some(RecordCounter::default()),
            stream: Box::new(io::Cursor::new(bytes)),
        };
        stream.read_exact(&mut buffer).await.unwrap();
        assert!(stream.read(&mut buffer).await.is_err());
    }
}
