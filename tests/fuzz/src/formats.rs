//! Fuzz target `formats`: the input goes to each small parser that the API's targets do not reach. These read an
//! image's name, manifest and layers, and the frames of `kubectl exec` and `kubectl port-forward`.

use std::ops::Range;

use futures::FutureExt;
use kagero_http::{spdy, websocket};
use kagero_images::{Reference, list_layer, referenced_digests};
use tokio::io::{AsyncRead, AsyncReadExt};

/// The size of a tar archive's blocks, and two fields of a block that is a header.
const BLOCK_BYTES: usize = 512;
const CHECKSUM_FIELD: Range<usize> = 148..156;
const MAGIC_FIELD: Range<usize> = 257..262;

const ALL_ARRIVED: &str = "a reader should not wait, because all bytes are in memory";

/// Runs all parsers.
pub fn run(data: &[u8]) {
    if let Ok(text) = str::from_utf8(data) {
        check_image_name(text);
    }
    // These two may refuse the input, but must not panic.
    let _ = referenced_digests("image", data);
    let _ = list_layer(&with_correct_checksums(data)[..]);
    // The result must not depend on how the network cuts the bytes. The last byte chooses the cut.
    let cut = data.last().map_or(0, |byte| usize::from(*byte));
    let (first, second) = data.split_at(cut.min(data.len()));
    assert_eq!(read_websocket(data), read_websocket(first.chain(second)));
    assert_eq!(read_spdy(data), read_spdy(first.chain(second)));
}

/// The API must not warn of a name that a node can pull. The node's full form of the name must mean the same image.
fn check_image_name(text: &str) {
    let in_api = kagero_resource::image::parse(text);
    if let Ok(reference) = text.parse::<Reference>() {
        assert!(in_api.is_ok(), "{text:?}: {in_api:?}");
        assert_eq!(reference.to_string().parse(), Ok(reference));
    }
}

/// Repairs the checksums of a tar archive's headers. Otherwise the reader would refuse nearly every changed header.
fn with_correct_checksums(data: &[u8]) -> Vec<u8> {
    let mut archive = data.to_vec();
    let blocks = archive.as_chunks_mut::<BLOCK_BYTES>().0.iter_mut();
    for header in blocks.filter(|block| block[MAGIC_FIELD] == *b"ustar") {
        header[CHECKSUM_FIELD].fill(b' ');
        let sum: u32 = header.iter().copied().map(u32::from).sum();
        header[CHECKSUM_FIELD].copy_from_slice(format!("{sum:06o}\0 ").as_bytes());
    }
    archive
}

/// Returns the data of all messages, and the pings, up to the end or the first error.
fn read_websocket(stream: impl AsyncRead + Unpin) -> (Vec<u8>, Vec<websocket::Incoming>) {
    let mut reader = websocket::Reader::new(stream);
    let (mut data, mut pings) = (Vec::new(), Vec::new());
    while let Ok(Some(incoming)) = reader.next().now_or_never().expect(ALL_ARRIVED) {
        match incoming {
            websocket::Incoming::Piece { bytes, .. } => data.extend(bytes),
            ping @ websocket::Incoming::Ping(_) => pings.push(ping),
        }
    }
    (data, pings)
}

/// Returns the data of all streams, and the other frames, up to the end or the first error.
fn read_spdy(connection: impl AsyncRead + Unpin) -> (Vec<u8>, Vec<spdy::Frame>) {
    let mut reader = spdy::Reader::new(connection);
    let (mut data, mut other_frames) = (Vec::new(), Vec::new());
    while let Ok(Some(frame)) = reader.next().now_or_never().expect(ALL_ARRIVED) {
        match frame {
            spdy::Frame::Data { bytes, .. } => data.extend(bytes),
            other => other_frames.push(other),
        }
    }
    (data, other_frames)
}
