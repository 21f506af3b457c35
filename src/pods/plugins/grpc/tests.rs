//! The client against the server, and against servers that misbehave.

use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, stream};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::wire::MESSAGE_BYTES_MAX;
use super::{Code, Error, Request, answer, call, listen, serve, serve_streams};

const LIMIT: Duration = Duration::from_secs(20);

async fn ask(socket: &Path, method: &str, text: &str) -> Result<String, Error> {
    call(socket, method, &text.to_owned(), LIMIT).await
}

async fn echo(request: Request) -> Result<Bytes, Error> {
    let text: String = request.decode()?;
    match request.method.as_str() {
        "/t/Echo" => Ok(answer(&text)),
        "/t/Huge" => Ok(answer(&"x".repeat(MESSAGE_BYTES_MAX))),
        "/t/Garbage" => Ok(Bytes::from_static(&[0xff; 3])),
        _ => Err(Error::status(Code::Unauthenticated, text)),
    }
}

#[tokio::test]
async fn answers_and_errors_arrive_through_a_path_of_any_length() {
    let folder = tempfile::tempdir().unwrap();
    let deep = folder.path().join("d".repeat(200));
    std::fs::create_dir(&deep).unwrap();
    let socket = deep.join("s.sock");
    assert!(matches!(
        ask(&socket, "/t/Echo", "").await,
        Err(Error::Unreachable(_))
    ));
    let server = tokio::spawn(serve(listen(&socket).unwrap(), echo));
    // The long one exceeds HTTP/2's first window.
    for text in [String::new(), "x".repeat(300_000)] {
        assert_eq!(ask(&socket, "/t/Echo", &text).await, Ok(text));
    }
    let words = "100% wrong:\n陽炎 %4";
    assert_eq!(
        ask(&socket, "/t/Fail", words).await,
        Err(Error::status(Code::Unauthenticated, words))
    );
    for method in ["/t/Huge", "/t/Garbage"] {
        assert!(
            matches!(ask(&socket, method, "").await, Err(Error::Nonsense(_))),
            "{method}"
        );
    }
    server.abort();
    assert!(server.await.unwrap_err().is_cancelled());
    assert!(matches!(
        ask(&socket, "/t/Echo", "").await,
        Err(Error::Unreachable(_))
    ));
}

#[tokio::test]
async fn a_silent_server_is_told_the_limit_and_is_left_after_it() {
    let folder = tempfile::tempdir().unwrap();
    let socket = folder.path().join("s");
    let listener = listen(&socket).unwrap();
    let server = async {
        let mut connection = h2::server::handshake(listener.accept().await.unwrap().0)
            .await
            .unwrap();
        let (request, _respond) = connection.accept().await.unwrap().unwrap();
        assert_eq!(request.headers()["grpc-timeout"], "300m");
        assert!(!matches!(connection.accept().await, Some(Ok(_))));
    };
    let limit = Duration::from_millis(300);
    let (outcome, ()) = tokio::join!(call::<()>(&socket, "/t/Hang", &(), limit), server);
    assert_eq!(outcome, Err(Error::Timeout(limit)));
}

#[tokio::test]
async fn another_protocol_is_nonsense_and_a_closed_connection_is_unreachable() {
    let folder = tempfile::tempdir().unwrap();
    let socket = folder.path().join("s");
    let listener = listen(&socket).unwrap();
    let server = async {
        let mut stream = listener.accept().await.unwrap().0;
        stream
            .write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n")
            .await
            .unwrap();
        let _ended = stream.read_to_end(&mut Vec::new()).await;
    };
    let (outcome, ()) = tokio::join!(ask(&socket, "/t/Echo", ""), server);
    assert!(matches!(outcome, Err(Error::Nonsense(_))), "{outcome:?}");
    let server = async { drop(listener.accept().await) };
    let (outcome, ()) = tokio::join!(ask(&socket, "/t/Echo", ""), server);
    assert!(matches!(outcome, Err(Error::Unreachable(_))), "{outcome:?}");
}

#[tokio::test]
async fn a_stream_brings_each_answer_and_then_its_end() {
    let folder = tempfile::tempdir().unwrap();
    let socket = folder.path().join("s");
    let server = tokio::spawn(serve_streams(listen(&socket).unwrap(), |request| {
        let numbers = stream::iter([Ok(answer(&1_u32)), Ok(answer(&2_u32))]);
        let stays_open = request.method == "/t/Watch";
        numbers.chain(stream::pending().take(usize::from(stays_open)))
    }));
    let mut list = super::stream::<u32>(&socket, "/t/List", &()).await.unwrap();
    let mut watch = super::stream::<u32>(&socket, "/t/Watch", &())
        .await
        .unwrap();
    for number in [1, 2] {
        assert_eq!(list.next().await, Ok(Some(number)));
        assert_eq!(watch.next().await, Ok(Some(number)));
    }
    assert_eq!(list.next().await, Ok(None));
    assert!(matches!(
        call::<u32>(&socket, "/t/List", &(), LIMIT).await,
        Err(Error::Nonsense(_))
    ));
    server.abort();
    assert!(matches!(watch.next().await, Err(Error::Unreachable(_))));
}

#[tokio::test]
async fn a_client_that_names_the_socket_as_its_authority_is_served() {
    let folder = tempfile::tempdir().unwrap();
    let socket = folder.path().join("s");
    let listener = listen(&socket).unwrap();
    let client = async {
        let frame = |kind: u8, flags: u8, stream: u8, payload: &[u8]| {
            [
                &[0, 0, payload.len() as u8, kind, flags, 0, 0, 0, stream],
                payload,
            ]
            .concat()
        };
        let frames = [
            b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(),
            frame(4, 0, 0, &[]),                        // SETTINGS
            frame(1, 0, 1, b"\x83\x86\x04\x07/t/Echo"), // HEADERS
            frame(9, 4, 1, b"\x01\x07/a/sock"),         // CONTINUATION, with the authority
            frame(0, 1, 1, &super::wire::frame(&answer(&"hello".to_owned()))),
        ];
        let mut stream = tokio::net::UnixStream::connect(&socket).await.unwrap();
        stream.write_all(&frames.concat()).await.unwrap();
        let mut received = Vec::new();
        while !received.windows(5).any(|part| part == b"hello") {
            assert_ne!(
                stream.read_buf(&mut received).await.unwrap(),
                0,
                "{received:?}"
            );
        }
        assert_eq!(ask(&socket, "/t/Echo", "again").await.unwrap(), "again");
    };
    tokio::select! {
        never = super::serve_one_method(listener, "/t/Echo", echo) => match never {},
        served = tokio::time::timeout(LIMIT, client) => served.unwrap(),
    }
}
