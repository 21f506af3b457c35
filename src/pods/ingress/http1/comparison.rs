//! Reads the same bytes with the proxy's HTTP/1 and with hyper's, for the property tests and the fuzz target `http1`.
//! Either may refuse a damaged message that the other takes. But if both take one, they must agree on its body.

use std::future::poll_fn;
use std::io::Cursor;
use std::sync::Mutex;

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt, duplex, empty, join, sink};

use super::decode::Decoder;
use super::head::{parse_request, parse_response};
use super::wire::Wire;

/// Returns the bodies that the proxy and hyper read: those of all requests up to the first error, or that of the first
/// response. Panics if they differ, or if the proxy reads others from bytes that arrive in pieces, which end at `cuts`.
pub fn compare_with_hyper(
    bytes: &[u8],
    is_request: bool,
    cuts: &[usize],
) -> (Vec<Bytes>, Vec<Bytes>) {
    let (own, in_pieces, hypers) = run(async {
        let own = own_bodies(bytes, is_request, &[]).await;
        (
            own,
            own_bodies(bytes, is_request, cuts).await,
            hypers_bodies(bytes, is_request).await,
        )
    });
    let shown = bytes.escape_ascii();
    assert_eq!(own, in_pieces, "{shown}");
    assert!(
        own.iter().zip(&hypers).all(|(a, b)| a == b),
        "{shown}: {own:?}, {hypers:?}"
    );
    (own, hypers)
}

async fn own_bodies(bytes: &[u8], is_request: bool, cuts: &[usize]) -> Vec<Bytes> {
    let mut cuts: Vec<_> = cuts.iter().copied().chain([0, bytes.len()]).collect();
    cuts.sort_unstable();
    let mut reader: Box<dyn AsyncRead + Unpin> = Box::new(empty());
    for piece in cuts.windows(2) {
        reader = Box::new(reader.chain(&bytes[piece[0]..piece[1]]));
    }
    let (mut wire, mut bodies) = (Wire::new(reader, &[]), Vec::new());
    while let Some(body) = own_body(&mut wire, is_request).await {
        bodies.push(body);
        if !is_request {
            break;
        }
    }
    bodies
}

async fn own_body(wire: &mut Wire<impl AsyncRead + Unpin>, is_request: bool) -> Option<Bytes> {
    let framing = loop {
        if is_request {
            break poll_fn(|cx| wire.poll_head(cx, parse_request))
                .await
                .ok()?
                .framing;
        }
        let head = poll_fn(|cx| wire.poll_head(cx, |input| parse_response(input, false)))
            .await
            .ok()?;
        let code = head.message.status();
        if !code.is_informational() || code == StatusCode::SWITCHING_PROTOCOLS {
            break head.framing;
        }
    };
    let (mut decoder, mut body) = (Decoder::new(framing), Vec::new());
    while let Some(frame) = poll_fn(|cx| decoder.poll_frame(cx, wire)).await {
        body.extend(frame.ok()?.into_data().unwrap_or_default());
    }
    Some(body.into())
}

pub(super) async fn hypers_bodies(bytes: &[u8], is_request: bool) -> Vec<Bytes> {
    let bodies = Mutex::new(Vec::new());
    let record = async |body: Incoming| {
        let body = body.collect().await?.to_bytes();
        bodies.lock().expect("nothing has panicked").push(body);
        hyper::Result::Ok(Response::new(String::new()))
    };
    // An error shows as a missing body.
    if is_request {
        let stream = TokioIo::new(join(Cursor::new(bytes.to_vec()), sink()));
        let service = service_fn(|request: Request<Incoming>| record(request.into_body()));
        let mut server = hyper::server::conn::http1::Builder::new();
        let _ = server
            .half_close(true)
            .serve_connection(stream, service)
            .await;
    } else {
        let (near, mut far) = duplex(bytes.len() + 100);
        #[expect(clippy::disallowed_methods, reason = "a test's own client")]
        let handshake = hyper::client::conn::http1::handshake(TokioIo::new(near)).await;
        let (mut sender, connection) = handshake.expect("HTTP/1 has no handshake");
        tokio::spawn(connection);
        let response = sender.send_request(Request::new(String::new()));
        let answering = async {
            far.read_u8().await?;
            far.write_all(bytes).await?;
            far.shutdown().await
        };
        answering.await.expect("the pipe has room");
        if let Ok(response) = response.await {
            let _ = record(response.into_body()).await;
        }
    }
    bodies.into_inner().expect("nothing has panicked")
}

pub(super) fn run<T>(future: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().build();
    runtime.expect("it opens no file").block_on(future)
}
