//! Lets a server with one method ignore its clients' headers.
//!
//! Most device plug-ins send the path of the node's socket as `:authority`. h2 refuses such a call, and has no setting
//! for that. Fixing one header would need a second decoder of HPACK; replacing all of them needs none.

use std::io;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, copy};

/// The length of the greeting with which a client begins (RFC 9113, 3.4).
const PREFACE_BYTES: u64 = 24;
// The types of frames, and their flags.
const HEADERS: u8 = 0x1;
const CONTINUATION: u8 = 0x9;
const END_STREAM: u8 = 0x1;
const END_HEADERS: u8 = 0x4;

/// Copies a client's frames to the server, each request with the plain headers of a call of `method`. Ends with an error
/// when either side has closed.
pub(super) async fn relay(
    client: &mut (impl AsyncRead + Unpin),
    server: &mut (impl AsyncWrite + Unpin),
    method: &str,
) -> io::Result<()> {
    let headers = encoded_headers(method);
    copy(&mut client.take(PREFACE_BYTES), server).await?;
    loop {
        let mut head = [0; 9];
        client.read_exact(&mut head).await?;
        let [high, middle, low, kind, flags, stream @ ..] = head;
        let mut payload = client.take(u32::from_be_bytes([0, high, middle, low]).into());
        if kind != HEADERS && kind != CONTINUATION {
            server.write_all(&head).await?;
            copy(&mut payload, server).await?;
            continue;
        }
        copy(&mut payload, &mut tokio::io::sink()).await?;
        if kind == HEADERS {
            let head = [
                0,
                0,
                headers.len() as u8,
                HEADERS,
                flags & END_STREAM | END_HEADERS,
            ];
            server
                .write_all(&[&head[..], &stream, &headers].concat())
                .await?;
        }
    }
}

/// `:method: POST`, `:scheme: http` and `:path`, by HPACK's static table (RFC 7541, appendix A).
fn encoded_headers(method: &str) -> Vec<u8> {
    assert!(
        method.len() < 0x7f,
        "a longer name needs more bytes for its length"
    );
    [&[0x83, 0x86, 0x04, method.len() as u8], method.as_bytes()].concat()
}
