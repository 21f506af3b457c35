//! Tests watches over a WebSocket.

use std::time::Duration;

use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

use super::{request, send};
use crate::fixtures::in_memory::{PIPE_BYTES, Server};

const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
/// The first bytes of whole frames.
const TEXT: u8 = 0x81;
const CLOSE: u8 = 0x88;
const PING: u8 = 0x89;
const PONG: u8 = 0x8a;

async fn create(server: &Server, path: &str, name: &str, bytes: usize) {
    let object = json!({"metadata": {"name": name}, "data": {"a": "x".repeat(bytes)}});
    let post = request("POST", path, object.to_string());
    assert_eq!(send(&mut server.client().await, post).await.status(), 201);
}

async fn start() -> Server {
    let server = Server::start();
    create(&server, "/api/v1/namespaces", "default", 0).await;
    server
}

async fn watch(server: &Server, query: &str) -> DuplexStream {
    let mut stream = server.stream().await;
    let request = format!(
        "GET {CONFIG_MAPS}?watch=true&{query} HTTP/1.1\r\nhost: test\r\nconnection: Upgrade\r\nupgrade: websocket\r\n\
         sec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\nsec-websocket-protocol: any\r\n\r\n"
    );
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await.unwrap());
    }
    let head = String::from_utf8(head).unwrap().to_lowercase();
    assert!(head.starts_with("http/1.1 101 "), "{head}");
    assert!(head.contains("sec-websocket-protocol: any\r\n"), "{head}");
    stream
}

async fn read_frame(stream: &mut DuplexStream) -> (u8, Vec<u8>) {
    let first = stream.read_u8().await.unwrap();
    let length = match stream.read_u8().await.unwrap() {
        126 => stream.read_u16().await.unwrap().into(),
        127 => stream.read_u64().await.unwrap(),
        short => short.into(),
    };
    let mut payload = vec![0; length.try_into().unwrap()];
    stream.read_exact(&mut payload).await.unwrap();
    (first, payload)
}

async fn read_event(stream: &mut DuplexStream) -> Value {
    let (first, payload) = read_frame(stream).await;
    assert_eq!(first, TEXT);
    serde_json::from_slice(&payload).unwrap()
}

#[actix_web::test]
async fn each_event_is_one_text_frame_and_pings_and_a_close_are_answered() {
    let server = start().await;
    create(&server, CONFIG_MAPS, "a", 1).await;
    create(&server, CONFIG_MAPS, "b", 200_000).await;
    let mut stream = watch(&server, "").await;
    create(&server, CONFIG_MAPS, "c", 1).await;
    for name in ["a", "b", "c"] {
        let event = read_event(&mut stream).await;
        assert_eq!(event["type"], "ADDED");
        assert_eq!(event["object"]["metadata"]["name"], name);
    }
    stream
        .write_all(&[PING, 0x81, 0, 0, 0, 0, b'?'])
        .await
        .unwrap();
    assert_eq!(read_frame(&mut stream).await, (PONG, b"?".to_vec()));
    stream.write_all(&[CLOSE, 0x80, 0, 0, 0, 0]).await.unwrap();
    assert_eq!(read_frame(&mut stream).await.0, CLOSE);
}

#[actix_web::test]
async fn a_websocket_is_closed_when_its_watch_times_out() {
    let server = start().await;
    let mut stream = watch(&server, "timeoutSeconds=600").await;
    tokio::time::pause();
    assert_eq!(read_frame(&mut stream).await.0, CLOSE);
}

#[actix_web::test]
async fn a_websocket_whose_client_reads_nothing_is_cut_off() {
    let server = start().await;
    create(&server, CONFIG_MAPS, "a", 2 * PIPE_BYTES).await;
    let mut stream = watch(&server, "").await;
    assert_eq!(stream.read_u8().await.unwrap(), TEXT);
    tokio::time::pause();
    tokio::time::sleep(Duration::from_secs(60)).await;
    let received = stream.read_to_end(&mut Vec::new()).await.unwrap();
    assert!(received < 2 * PIPE_BYTES, "{received}");
}
