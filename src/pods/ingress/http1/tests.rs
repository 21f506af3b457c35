//! Compares the reading and writing of messages with hyper's, for valid and damaged messages in pieces of any size.

use std::future::poll_fn;

use hyper::HeaderMap;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{Index, select};

use super::comparison::{compare_with_hyper, hypers_bodies, run};
use super::encode::Outgoing;
use super::head::Framing;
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
        let cuts: Vec<_> = cuts.iter().map(|cut| cut.index(bytes.len())).collect();
        let (own, hypers) = compare_with_hyper(&bytes, is_request, &cuts);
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
        let mut outgoing = Outgoing::new(&start, &untrue, super::spelling::Spelling::USUAL, framing, Some(text_body(body.clone())));
        let mut bytes = Vec::new();
        run(poll_fn(|cx| outgoing.poll_write(cx, &mut bytes))).unwrap();
        prop_assert_eq!(run(hypers_bodies(&bytes, is_request)), [body]);
    }
}
