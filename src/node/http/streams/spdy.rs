//! The part of SPDY/3.1 that kubectl needs to forward ports. SPDY carries several byte streams on one connection.
//!
//! kubectl sends the frames inside WebSocket messages. Older versions of kubectl send the frames directly. Kubernetes'
//! clients have no flow control. So if nobody reads one stream, the other streams of its connection are blocked too.

use std::collections::BTreeMap;
use std::io;
use std::sync::LazyLock;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use flate2::{Decompress, FlushDecompress, Status as ZlibStatus};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// A long data frame is returned in pieces of at most this many bytes.
const PIECE_BYTES_MAX: usize = 16 << 10;
/// The longest control frame, in bytes. This is plenty: kubectl opens a stream with only three short headers.
const CONTROL_BYTES_MAX: usize = 16 << 10;
/// The maximum size of a frame's headers after decompression, in bytes. kubectl sends less than 100 bytes. Without this
/// limit, a compressed frame of a hundred bytes could hold thousands of headers.
const HEADERS_BYTES_MAX: usize = 4 << 10;

/// The first two bytes of a control frame: the control bit and the version number 3.
const CONTROL_FRAME_START: u16 = 0x8003;
// The types of control frames.
const SYN_STREAM: u16 = 1;
const SYN_REPLY: u16 = 2;
const RST_STREAM: u16 = 3;
const PING: u16 = 6;
const GOAWAY: u16 = 7;
/// The flag that marks the last frame of a stream.
const FIN: u8 = 1;
/// The status of a RST_STREAM frame: `REFUSED_STREAM`.
const REFUSED: u32 = 3;

/// The first part of the zlib dictionary for headers (SPDY draft 3, 2.6.10.1). Here, `_` stands for a space within a
/// word. In the dictionary, each word has a length prefix. `DICTIONARY_TAIL` follows the words and has no prefix.
const DICTIONARY_WORDS: &str = "options head post put delete trace accept accept-charset accept-encoding accept-language \
    accept-ranges age allow authorization cache-control connection content-base content-encoding content-language \
    content-length content-location content-md5 content-range content-type date etag expect expires from host if-match \
    if-modified-since if-none-match if-range if-unmodified-since last-modified location max-forwards pragma \
    proxy-authenticate proxy-authorization range referer retry-after server te trailer transfer-encoding upgrade \
    user-agent vary via warning www-authenticate method get status 200_OK version HTTP/1.1 url public set-cookie \
    keep-alive origin";
const DICTIONARY_TAIL: &str = "10010120120220520630030230330430530630740240540640740840941041141241341441541641750250450520\
    3 Non-Authoritative Information204 No Content301 Moved Permanently400 Bad Request401 Unauthorized403 Forbidden404 \
    Not Found500 Internal Server Error501 Not Implemented503 Service UnavailableJan Feb Mar Apr May Jun Jul Aug Sept \
    Oct Nov Dec 00:00:00 Mon, Tue, Wed, Thu, Fri, Sat, Sun, GMTchunked,text/html,image/png,image/jpg,image/gif,\
    application/xml,application/xhtml+xml,text/plain,text/javascript,publicprivatemax-age=gzip,deflate,sdchcharset=\
    utf-8charset=iso-8859-1,utf-,*,enq=0.";

static DICTIONARY: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let mut dictionary = Vec::new();
    for word in DICTIONARY_WORDS.split_ascii_whitespace() {
        let word = word.replace('_', " ");
        dictionary.extend((word.len() as u32).to_be_bytes());
        dictionary.extend(word.into_bytes());
    }
    dictionary.extend(DICTIONARY_TAIL.as_bytes());
    dictionary
});

/// A frame from a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Frame {
    /// The client opens a stream.
    Open {
        /// The stream's ID.
        stream: u32,
        /// The headers, with names in lower case.
        headers: BTreeMap<String, String>,
    },
    /// A piece of a stream's data.
    Data {
        /// The stream's ID.
        stream: u32,
        /// At most 16 KiB.
        bytes: Bytes,
        /// Whether this is the last data that the client sends on this stream.
        is_last: bool,
    },
    /// The client aborts a stream.
    Reset {
        /// The stream's ID.
        stream: u32,
    },
    /// A ping, which must be echoed.
    Ping(u32),
    /// The client closes the connection.
    GoAway,
}

fn invalid_data(message: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message.into())
}

/// A data frame whose payload has not been read completely.
#[derive(Clone, Copy)]
struct UnfinishedData {
    stream: u32,
    remaining_bytes: usize,
    /// Whether the frame has the flag [`FIN`].
    has_fin: bool,
}

/// Reads a client's frames.
pub struct Reader<R> {
    connection: R,
    buffer: BytesMut,
    unfinished_data: Option<UnfinishedData>,
    decompressor: Decompress,
}

impl<R: AsyncRead + Unpin> Reader<R> {
    /// `connection` must be at the start of its first frame.
    pub fn new(connection: R) -> Self {
        let has_zlib_header = true;
        Self {
            connection,
            buffer: BytesMut::new(),
            unfinished_data: None,
            decompressor: Decompress::new(has_zlib_header),
        }
    }

    /// The next frame; `None` if the client has closed the connection. Cancel-safe.
    pub async fn next(&mut self) -> io::Result<Option<Frame>> {
        // Let other tasks run. tokio makes a task yield after a number of reads, but one read may bring hundreds of
        // frames. So each frame counts as one read.
        tokio::task::coop::consume_budget().await;
        loop {
            match self.parse_frame()? {
                Some(Frame::GoAway) => return Ok(None),
                Some(frame) => return Ok(Some(frame)),
                None => {}
            }
            self.buffer.reserve(PIECE_BYTES_MAX);
            if self.connection.read_buf(&mut self.buffer).await? == 0 {
                return Ok(None);
            }
        }
    }

    /// Takes the next frame from the buffer. Returns `None` if more bytes are needed.
    fn parse_frame(&mut self) -> io::Result<Option<Frame>> {
        loop {
            if let Some(data) = self.unfinished_data {
                let remaining = data.remaining_bytes;
                let available = remaining.min(self.buffer.len()).min(PIECE_BYTES_MAX);
                if available == 0 && remaining > 0 {
                    return Ok(None);
                }
                self.unfinished_data = (available < remaining).then_some(UnfinishedData {
                    remaining_bytes: remaining - available,
                    ..data
                });
                return Ok(Some(Frame::Data {
                    stream: data.stream,
                    bytes: self.buffer.split_to(available).freeze(),
                    is_last: data.has_fin && available == remaining,
                }));
            }
            // Every frame has a head of 8 bytes: a first word of 4 bytes, 1 byte of flags, and 3 bytes for the length.
            let Some(mut head) = self.buffer.get(..8) else {
                return Ok(None);
            };
            let (first_word, flags) = (head.get_u32(), head.get_u8());
            let length = head.get_uint(3) as usize;
            // A data frame begins with a zero bit and the stream's ID. A control frame begins with
            // `CONTROL_FRAME_START` and the frame's type.
            if first_word >> 31 == 0 {
                self.buffer.advance(8);
                self.unfinished_data = Some(UnfinishedData {
                    stream: first_word,
                    remaining_bytes: length,
                    has_fin: flags & FIN != 0,
                });
                continue;
            }
            if length > CONTROL_BYTES_MAX || (first_word >> 16) as u16 != CONTROL_FRAME_START {
                return Err(invalid_data("the frame is not SPDY/3, or is too long"));
            }
            if self.buffer.len() < 8 + length {
                return Ok(None);
            }
            self.buffer.advance(8);
            let payload = self.buffer.split_to(length).freeze();
            let frame = self.parse_control(first_word as u16, payload)?;
            if frame.is_some() {
                return Ok(frame);
            }
        }
    }

    fn parse_control(&mut self, kind: u16, mut payload: Bytes) -> io::Result<Option<Frame>> {
        // The fixed fields of SYN_STREAM take 10 bytes. RST_STREAM and PING begin with an ID of 4 bytes.
        let length_min = if kind == SYN_STREAM { 10 } else { 4 };
        if matches!(kind, SYN_STREAM | RST_STREAM | PING) && payload.len() < length_min {
            return Err(invalid_data("a frame of SPDY/3 is too short"));
        }
        Ok(match kind {
            SYN_STREAM => {
                let stream = payload.get_u32();
                payload.advance(6); // skip the associated stream's ID, the priority and the slot
                let headers = self.read_headers(&payload)?;
                Some(Frame::Open { stream, headers })
            }
            RST_STREAM => Some(Frame::Reset {
                stream: payload.get_u32(),
            }),
            PING => Some(Frame::Ping(payload.get_u32())),
            GOAWAY => Some(Frame::GoAway),
            // SETTINGS, WINDOW_UPDATE, HEADERS and other frames are ignored.
            _ => None,
        })
    }

    /// Decompresses a frame's headers. The headers of all frames together form one zlib stream.
    fn read_headers(&mut self, compressed: &[u8]) -> io::Result<BTreeMap<String, String>> {
        let mut uncompressed = Vec::with_capacity(HEADERS_BYTES_MAX);
        let offset_before = self.decompressor.total_in();
        loop {
            let rest = &compressed[(self.decompressor.total_in() - offset_before) as usize..];
            let status =
                self.decompressor
                    .decompress_vec(rest, &mut uncompressed, FlushDecompress::Sync);
            match status {
                Ok(ZlibStatus::Ok | ZlibStatus::BufError | ZlibStatus::StreamEnd) => break,
                Err(error) if error.needs_dictionary().is_some() => {
                    let result = self.decompressor.set_dictionary(&DICTIONARY);
                    result.map_err(io::Error::other)?;
                }
                Err(error) => return Err(invalid_data(error.to_string())),
            }
        }
        let mut uncompressed = Bytes::from(uncompressed);
        let count = uncompressed.try_get_u32().map_err(io::Error::other)?;
        let mut headers = BTreeMap::new();
        for _ in 0..count {
            let name = read_string(&mut uncompressed)?.to_lowercase();
            let value = read_string(&mut uncompressed)?;
            headers.insert(name, value);
        }
        Ok(headers)
    }
}

fn read_string(bytes: &mut Bytes) -> io::Result<String> {
    let length = bytes.try_get_u32().map_err(io::Error::other)? as usize;
    if length > bytes.len() {
        return Err(invalid_data("a SPDY/3 header is truncated"));
    }
    String::from_utf8(bytes.split_to(length).to_vec()).map_err(io::Error::other)
}

/// Writes frames to a client.
pub(crate) struct Writer<W> {
    connection: W,
    has_sent_zlib_header: bool,
}

impl<W: AsyncWrite + Unpin> Writer<W> {
    pub(crate) fn new(connection: W) -> Self {
        Self {
            connection,
            has_sent_zlib_header: false,
        }
    }

    async fn send_control(&mut self, kind: u16, payload: &[u8]) -> io::Result<()> {
        let mut frame = BytesMut::with_capacity(8 + payload.len());
        frame.put_u16(CONTROL_FRAME_START);
        frame.put_u16(kind);
        frame.put_u32(payload.len() as u32);
        frame.put_slice(payload);
        self.connection.write_all(&frame).await?;
        self.connection.flush().await
    }

    /// Accepts a stream by sending a SYN_REPLY frame without headers.
    pub(crate) async fn reply(&mut self, stream: u32) -> io::Result<()> {
        let mut payload = stream.to_be_bytes().to_vec();
        if !std::mem::replace(&mut self.has_sent_zlib_header, true) {
            payload.extend([0x78, 0x01]); // the header of a zlib stream (RFC 1950)
        }
        // Two uncompressed deflate blocks (RFC 1951, 3.2.4). The first holds a header count of 0. The second is empty,
        // and flushes the zlib stream.
        payload.extend([0, 4, 0, !4, !0, 0, 0, 0, 0]);
        payload.extend([0, 0, 0, !0, !0]);
        self.send_control(SYN_REPLY, &payload).await
    }

    /// Refuses a stream.
    pub(crate) async fn refuse(&mut self, stream: u32) -> io::Result<()> {
        let payload = [stream.to_be_bytes(), REFUSED.to_be_bytes()].concat();
        self.send_control(RST_STREAM, &payload).await
    }

    /// Answers a ping.
    pub(crate) async fn pong(&mut self, id: u32) -> io::Result<()> {
        self.send_control(PING, &id.to_be_bytes()).await
    }

    /// Sends data on a stream. `is_last` marks the last data of the stream.
    pub(crate) async fn send_data(
        &mut self,
        stream: u32,
        bytes: &[u8],
        is_last: bool,
    ) -> io::Result<()> {
        let mut frame = BytesMut::with_capacity(8 + bytes.len());
        frame.put_u32(stream);
        frame.put_u8(u8::from(is_last) * FIN);
        frame.put_uint(bytes.len() as u64, 3);
        frame.put_slice(bytes);
        self.connection.write_all(&frame).await?;
        self.connection.flush().await
    }
}

#[cfg(test)]
mod tests {
    use flate2::{Compress, Compression, FlushCompress};

    use super::*;

    /// A SYN_STREAM frame, compressed as kubectl does.
    fn syn_stream_frame(zlib: &mut Compress, stream: u32, headers: &[(&str, &str)]) -> Vec<u8> {
        let mut uncompressed = (headers.len() as u32).to_be_bytes().to_vec();
        for text in headers.iter().flat_map(|(name, value)| [name, value]) {
            uncompressed.extend((text.len() as u32).to_be_bytes());
            uncompressed.extend(text.as_bytes());
        }
        let mut payload = [stream.to_be_bytes().to_vec(), vec![0; 6]].concat();
        payload.reserve(1_024);
        zlib.compress_vec(&uncompressed, &mut payload, FlushCompress::Sync)
            .unwrap();
        let head = [0x80, 3, 0, 1, 0, 0, 0, payload.len() as u8];
        [head.to_vec(), payload].concat()
    }

    #[test]
    fn the_dictionary_has_the_checksum_of_the_spdy_draft() {
        let mut zlib = Compress::new(Compression::best(), true);
        assert_eq!(zlib.set_dictionary(&DICTIONARY).unwrap(), 0xe3c6_a7c2);
    }

    #[actix::test]
    async fn streams_open_with_their_headers_and_carry_data() {
        let mut zlib = Compress::new(Compression::best(), true);
        zlib.set_dictionary(&DICTIONARY).unwrap();
        // Open two streams. Then send "hi" on stream 3, the end of stream 3, a ping with the ID 9, and GOAWAY.
        let sent = [
            syn_stream_frame(&mut zlib, 1, &[("port", "80"), ("streamtype", "error")]),
            syn_stream_frame(&mut zlib, 3, &[("port", "80"), ("streamtype", "data")]),
            vec![0, 0, 0, 3, 0, 0, 0, 2, b'h', b'i'],
            vec![0, 0, 0, 3, 1, 0, 0, 0],
            vec![0x80, 3, 0, 6, 0, 0, 0, 4, 0, 0, 0, 9],
            vec![0x80, 3, 0, 7, 0, 0, 0, 8, 0, 0, 0, 3, 0, 0, 0, 0],
        ]
        .concat();
        for buffer_bytes in [1, 1 << 10] {
            let (mut client, server) = tokio::io::duplex(buffer_bytes);
            let sent = sent.clone();
            tokio::task::spawn_local(async move { client.write_all(&sent).await });
            let mut reader = Reader::new(server);
            let mut next = async || reader.next().await.unwrap();
            for (id, kind) in [(1, "error"), (3, "data")] {
                let Some(Frame::Open { stream, headers }) = next().await else {
                    panic!("expected a frame that opens a stream")
                };
                assert_eq!(
                    (stream, &*headers["port"], &*headers["streamtype"]),
                    (id, "80", kind)
                );
            }
            let mut data = Vec::new();
            while let Some(Frame::Data {
                stream: 3,
                bytes,
                is_last,
            }) = next().await
            {
                data.extend(bytes);
                if is_last {
                    break;
                }
            }
            assert_eq!(data, b"hi");
            assert_eq!(next().await, Some(Frame::Ping(9)));
            assert_eq!(next().await, None);
        }
    }

    #[actix::test]
    async fn replies_are_one_zlib_stream() {
        let mut written = Vec::new();
        let mut writer = Writer::new(&mut written);
        writer.reply(1).await.unwrap();
        writer.reply(3).await.unwrap();
        let mut zlib = Decompress::new(true);
        let mut remaining = &written[..];
        for stream in [1, 3] {
            assert_eq!(remaining[..4], [0x80, 3, 0, 2]);
            let length = remaining[7] as usize;
            assert_eq!(remaining[8..12], [0, 0, 0, stream]);
            let mut uncompressed = Vec::with_capacity(64);
            zlib.decompress_vec(
                &remaining[12..8 + length],
                &mut uncompressed,
                FlushDecompress::Sync,
            )
            .unwrap();
            assert_eq!(uncompressed, [0; 4]);
            remaining = &remaining[8 + length..];
        }
        assert!(remaining.is_empty());
    }

    #[actix::test]
    async fn long_headers_are_refused() {
        let mut zlib = Compress::new(Compression::best(), true);
        let sent = syn_stream_frame(&mut zlib, 1, &vec![("a", "b"); 1_000]);
        assert!(Reader::new(&sent[..]).next().await.is_err());
    }

    #[actix::test]
    async fn other_tasks_run_between_frames_that_have_already_arrived() {
        let pings = [0x80_u8, 3, 0, 6, 0, 0, 0, 4, 0, 0, 0, 9].repeat(1_000);
        let mut reader = Reader::new(&pings[..]);
        let read_all = async { while reader.next().await.unwrap().is_some() {} };
        // `None` means that `read_all` has yielded before it read all pings.
        assert!(futures::FutureExt::now_or_never(read_all).is_none());
    }
}
