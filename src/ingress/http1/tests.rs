//! Compares the reading and writing of messages with hyper's, for valid and damaged messages in pieces of any size.
//! The proxy may refuse a damaged message that hyper takes. But if both take one, they must agree on its body.

use std::future::poll_fn;
use std::io::Cursor;
use std::sync::Mutex;

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::{HeaderMap, Request, Response};
use hyper_util::rt::TokioIo;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{Index, select};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt, duplex, empty, join, sink};

use super::decode::Decoder;
use super::encode::Outgoing;
use super::head::{Framing, parse_request, parse_response};
use super::wire::Wire;
use crate::bodies::text_body;

/// What bodies and damage are made of.
const WORDS: &[&str] = &[
    "",
    "\r",
    "\n",
    "\r\n",
    " ",
    "\t",
    "\0",
    "0",
    "1",
    "a",
    "+",
    ",",
    ";",
    ":",
    "\"",
    "é",
    "0\r\n\r\n",
    "\r\nContent-Length: 1",
    "\r\nTransfer-Encoding: chunked",
    "\r\nTransfer-Encoding: gzip",
];

fn first_line(is_request: bool) -> &'static str {
    if is_request {
        "POST / HTTP/1.1\r\n"
    } else {
        "HTTP/1.1 200 OK\r\n"
    }
}

/// A valid message without its first line, and its body.
fn message() -> impl Strategy<Value = (String, String)> {
    let chunks = vec(
        vec(select(&WORDS[1..]), 1..4).prop_map(|words| words.concat()),
        0..3,
    );
    let extension = select(&["", ";a=b", " ;a"][..]);
    (
        chunks,
        any::<bool>(),
        extension,
        select(&["", "Sum: 1\r\n"][..]),
    )
        .prop_map(|(chunks, is_chunked, extension, trailer)| {
            let body = chunks.concat();
            if !is_chunked {
                return (
                    format!("A: b\r\nContent-Length: {}\r\n\r\n{body}", body.len()),
                    body,
                );
            }
            let framed = chunks
                .iter()
                .map(|chunk| format!("{:X}{extension}\r\n{chunk}\r\n", chunk.len()));
            let framed = framed.collect::<Vec<_>>().concat();
            (
                format!("Transfer-Encoding: chunked\r\n\r\n{framed}0\r\n{trailer}\r\n"),
                body,
            )
        })
}

/// The bodies of all requests up to the first error, or that of the first response. Each read ends at one of `cuts`.
async fn own_bodies(mut bytes: &[u8], is_request: bool, cuts: &[Index]) -> Vec<Bytes> {
    let mut reader: Box<dyn AsyncRead + Unpin> = Box::new(empty());
    let mut rests: Vec<_> = cuts
        .iter()
        .map(|cut| cut.index(bytes.len()))
        .chain([0])
        .collect();
    rests.sort_unstable();
    for rest in rests.into_iter().rev() {
        let piece = bytes.split_off(..bytes.len() - rest).unwrap();
        reader = Box::new(reader.chain(piece));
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
    let framing = if is_request {
        poll_fn(|cx| wire.poll_head(cx, parse_request))
            .await
            .ok()?
            .framing
    } else {
        poll_fn(|cx| wire.poll_head(cx, |input| parse_response(input, false)))
            .await
            .ok()?
            .framing
    };
    let (mut decoder, mut body) = (Decoder::new(framing), Vec::new());
    while let Some(frame) = poll_fn(|cx| decoder.poll_frame(cx, wire)).await {
        body.extend(frame.ok()?.into_data().unwrap_or_default());
    }
    Some(body.into())
}

async fn hypers_bodies(bytes: &[u8], is_request: bool) -> Vec<Bytes> {
    let bodies = Mutex::new(Vec::new());
    let record = async |body: Incoming| {
        let body = body.collect().await?.to_bytes();
        bodies.lock().unwrap().push(body);
        hyper::Result::Ok(Response::new(String::new()))
    };
    // An error shows as a missing body.
    if is_request {
        let stream = TokioIo::new(join(Cursor::new(bytes.to_vec()), sink()));
        let service = service_fn(|request: Request<Incoming>| record(request.into_body()));
        let _ = hyper::server::conn::http1::Builder::new()
            .half_close(true)
            .serve_connection(stream, service)
            .await;
    } else {
        let (near, mut far) = duplex(1 << 16);
        #[expect(clippy::disallowed_methods, reason = "a test's own client")]
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(near))
            .await
            .unwrap();
        tokio::spawn(connection);
        let response = sender.send_request(Request::new(String::new()));
        far.read_u8().await.unwrap();
        far.write_all(bytes).await.unwrap();
        far.shutdown().await.unwrap();
        if let Ok(response) = response.await {
            let _ = record(response.into_body()).await;
        }
    }
    bodies.into_inner().unwrap()
}

fn run<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread()
        .build()
        .unwrap()
        .block_on(future)
}

proptest! {
    #[test]
    fn messages_are_read_as_hyper_reads_them(
        is_request: bool,
        (text, body) in message(),
        damage in vec((any::<Index>(), 0..2_usize, select(WORDS)), 0..3),
        cuts in vec(any::<Index>(), 0..60),
    ) {
        let (start, mut damaged) = (first_line(is_request).as_bytes(), text.clone().into_bytes());
        for (place, removed, word) in &damage {
            let place = place.index(damaged.len());
            damaged.splice(place..place + removed, word.bytes());
        }
        let bytes = [start, &damaged, start, text.as_bytes()].concat();
        let own = run(own_bodies(&bytes, is_request, &[]));
        let hypers = run(hypers_bodies(&bytes, is_request));
        let shown = bytes.escape_ascii();
        prop_assert_eq!(&own, &run(own_bodies(&bytes, is_request, &cuts)), "{}", shown);
        prop_assert!(own.iter().zip(&hypers).all(|(a, b)| a == b), "{shown}: {own:?}, {hypers:?}");
        if damage.is_empty() {
            prop_assert_eq!(&own, &vec![body; 1 + usize::from(is_request)]);
            prop_assert_eq!(own, hypers);
        }
    }

    #[test]
    fn hyper_reads_what_is_written(is_request: bool, is_chunked: bool, (_, body) in message()) {
        let framing = if is_chunked { Framing::Chunked } else { Framing::Length(body.len() as u64) };
        let untrue = HeaderMap::from_iter([(hyper::header::CONTENT_LENGTH, 1.into())]);
        let start = [first_line(is_request).as_bytes()];
        let mut outgoing = Outgoing::new(&start, &untrue, super::encode::Spelling::Usual, framing, Some(text_body(body.clone())));
        let mut bytes = Vec::new();
        run(poll_fn(|cx| outgoing.poll_write(cx, &mut bytes))).unwrap();
        prop_assert_eq!(run(hypers_bodies(&bytes, is_request)), [body]);
    }
}
