//! Decompresses layers. The format is detected from the first bytes, because the media type in a manifest is sometimes
//! wrong.

use std::io::{self, BufRead, Cursor, Read};

const GZIP_MAGIC: &[u8] = &[0x1f, 0x8b];
const ZSTD_MAGIC: &[u8] = &[0x28, 0xb5, 0x2f, 0xfd];
/// The base-2 logarithm of the largest accepted zstd window, which is 32 MiB. The decoder needs as much memory as the
/// window. Image builders use smaller windows. Only `zstd --ultra` and `zstd --long` use larger ones.
const ZSTD_WINDOW_LOG_MAX: u32 = 25;

/// Returns a reader for the uncompressed content of a gzip, zstd or uncompressed stream.
pub fn decode<'a, R: BufRead + 'a>(mut reader: R) -> io::Result<Box<dyn Read + 'a>> {
    let mut magic = [0; 4];
    let mut bytes_read = 0;
    while bytes_read < magic.len() {
        match reader.read(&mut magic[bytes_read..])? {
            0 => break,
            length => bytes_read += length,
        }
    }
    // The decoder needs the magic bytes too, so put them in front of the rest of the stream.
    let stream = Cursor::new(magic).take(bytes_read as u64).chain(reader);
    Ok(match &magic {
        magic if magic.starts_with(GZIP_MAGIC) => {
            Box::new(flate2::bufread::MultiGzDecoder::new(stream))
        }
        magic if is_zstd(magic) => {
            let mut decoder = zstd::stream::read::Decoder::with_buffer(stream)?;
            decoder.window_log_max(ZSTD_WINDOW_LOG_MAX)?;
            Box::new(decoder)
        }
        _ => Box::new(stream),
    })
}

/// Whether a stream with this beginning is compressed.
pub fn is_compressed(magic: &[u8]) -> bool {
    magic.starts_with(GZIP_MAGIC) || is_zstd(magic)
}

/// A zstd stream may begin with a skippable frame (RFC 8878, section 3.1.2).
fn is_zstd(magic: &[u8]) -> bool {
    magic.starts_with(ZSTD_MAGIC) || matches!(magic, [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decode_all(bytes: &[u8]) -> io::Result<Vec<u8>> {
        let mut content = Vec::new();
        // Read one byte at a time, as may happen on a slow network.
        decode(io::BufReader::with_capacity(1, bytes))?.read_to_end(&mut content)?;
        Ok(content)
    }

    #[test]
    fn the_compression_is_detected_from_the_first_bytes() {
        let text = b"some text that is compressed ".repeat(50);
        let gzip = || {
            let mut encoder = flate2::read::GzEncoder::new(&text[..], flate2::Compression::fast());
            let mut compressed = Vec::new();
            encoder.read_to_end(&mut compressed).unwrap();
            compressed
        };
        let zstd = || zstd::encode_all(&text[..], 1).unwrap();
        assert_eq!(decode_all(&text).unwrap(), text);
        assert_eq!(decode_all(b"ab").unwrap(), b"ab");
        // A stream may consist of several compressed parts.
        assert_eq!(
            decode_all(&[gzip(), gzip()].concat()).unwrap(),
            text.repeat(2)
        );
        assert_eq!(
            decode_all(&[zstd(), zstd()].concat()).unwrap(),
            text.repeat(2)
        );
        let skippable_frame = b"P*M\x18\0\0\0\0".to_vec();
        assert_eq!(
            decode_all(&[skippable_frame, zstd()].concat()).unwrap(),
            text
        );
        assert!(decode_all(&gzip()[..40]).is_err());
        assert!(decode_all(&zstd()[..20]).is_err());
    }

    #[test]
    fn a_stream_that_needs_too_much_memory_is_refused() {
        let mut encoder = zstd::stream::write::Encoder::new(Vec::new(), 1).unwrap();
        encoder.window_log(ZSTD_WINDOW_LOG_MAX + 1).unwrap();
        io::copy(&mut io::repeat(7).take(1 << 20), &mut encoder).unwrap();
        let message = decode_all(&encoder.finish().unwrap())
            .unwrap_err()
            .to_string();
        assert!(message.contains("memory"), "{message}");
    }
}
