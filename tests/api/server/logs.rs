//! Tests that a client can read a container's log over a WebSocket.

use bytes::Bytes;
use kagero_test_support::SetLog;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

use super::{request, send};
use crate::fixtures::in_memory::Server;

/// The opcodes of WebSocket frames.
const TEXT: u8 = 1;
const BINARY: u8 = 2;
const CLOSE: u8 = 8;

/// Opens a WebSocket, and reads until the server closes it. Returns the opcode and the payload of each message.
async fn read_messages(mut stream: DuplexStream, path: &str, protocol: &str) -> Vec<(u8, Vec<u8>)> {
    let request = format!(
        "GET {path} HTTP/1.1\r\nhost: test\r\nconnection: Upgrade\r\nupgrade: websocket\r\n\
         sec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\nsec-websocket-protocol: {protocol}\r\n\r\n"
    );
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await.unwrap());
    }
    let head = String::from_utf8(head).unwrap().to_lowercase();
    assert!(head.starts_with("http/1.1 101 "), "{head}");
    assert!(
        head.contains(&format!("sec-websocket-protocol: {protocol}\r\n")),
        "{head}"
    );
    let mut messages = Vec::new();
    loop {
        // The opcode is in the low four bits of a frame's first byte. In a short frame, the second byte is the length.
        let (opcode, length) = (
            stream.read_u8().await.unwrap() & 0x0f,
            stream.read_u8().await.unwrap(),
        );
        let mut payload = vec![0; length.into()];
        stream.read_exact(&mut payload).await.unwrap();
        match opcode {
            TEXT | BINARY => messages.push((opcode, payload)),
            CLOSE => return messages,
            _ => {}
        }
    }
}

/// A container's log arrives over a WebSocket, as binary messages or as Base64 text.
///
/// Conformance: `pod-log-websocket`.
#[actix_web::test]
async fn a_log_can_be_read_over_a_websocket() {
    let server = Server::start();
    let pods = "/api/v1/namespaces/default/pods";
    let container = json!({"name": "a", "image": "i"});
    let status = json!({"containerStatuses": [{"name": "a", "image": "i", "imageID": "", "ready": true,
        "restartCount": 0, "state": {"running": {}}}]});
    for (path, object) in [
        (
            "/api/v1/namespaces".to_owned(),
            json!({"metadata": {"name": "default"}}),
        ),
        (
            pods.to_owned(),
            json!({"metadata": {"name": "p"}, "spec": {"containers": [container]}}),
        ),
        (
            format!("{pods}/p/binding"),
            json!({"target": {"kind": "Node", "name": "n1"}}),
        ),
    ] {
        let created = send(
            &mut server.client().await,
            request("POST", &path, object.to_string()),
        )
        .await;
        assert_eq!(created.status(), 201);
    }
    let mut patch = request(
        "PATCH",
        &format!("{pods}/p/status"),
        json!({ "status": status }).to_string(),
    );
    let merge = "application/merge-patch+json".parse().unwrap();
    patch.headers_mut().insert("content-type", merge);
    assert_eq!(send(&mut server.client().await, patch).await.status(), 200);
    let log = vec![Bytes::from("container is "), Bytes::from("alive\n")];
    server
        .backend
        .send(SetLog("default/p/a".into(), log))
        .await
        .unwrap();
    let path = format!("{pods}/p/log?container=a");
    let received = read_messages(server.stream().await, &path, "binary.k8s.io").await;
    assert_eq!(
        received,
        [
            (BINARY, b"container is ".to_vec()),
            (BINARY, b"alive\n".to_vec())
        ]
    );
    let received = read_messages(server.stream().await, &path, "base64.binary.k8s.io").await;
    // `YWxpdmUK` is `alive\n` in Base64.
    assert_eq!(received[1], (TEXT, b"YWxpdmUK".to_vec()));
}
