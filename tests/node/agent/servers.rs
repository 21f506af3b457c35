//! HTTP and gRPC servers that the probes and hooks of test pods call. The servers record the requested paths.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use kagero::env::network::{Listener, Network};
use kagero::env::tcp::Tcp;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::TIMEOUT;

/// A server on a port of its own.
#[derive(Clone, Default)]
pub struct Server {
    pub port: u16,
    /// The status code of the HTTP server's responses. A test can change it at any time.
    pub status: Rc<Cell<u16>>,
    /// The paths that were requested.
    pub paths: Rc<RefCell<Vec<String>>>,
}

async fn listen() -> (Box<dyn Listener>, u16) {
    let listener = Tcp.listen("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    (listener, port)
}

impl Server {
    /// An HTTP server that answers each request with `status` and an empty body.
    pub async fn http() -> Self {
        let (mut listener, port) = listen().await;
        let server = Self {
            port,
            ..Self::default()
        };
        server.status.set(200);
        let task_server = server.clone();
        tokio::task::spawn_local(async move {
            loop {
                let (mut stream, _) = listener.accept().await.unwrap();
                let (mut head, mut byte) = (Vec::new(), [0]);
                while !head.ends_with(b"\r\n\r\n") && matches!(stream.read(&mut byte).await, Ok(1))
                {
                    head.push(byte[0]);
                }
                let head = String::from_utf8(head).unwrap();
                let path = head.split(' ').nth(1).unwrap_or("").to_owned();
                task_server.paths.borrow_mut().push(path);
                let status = task_server.status.get();
                let answer = format!(
                    "HTTP/1.1 {status} x\r\ncontent-length: 0\r\nconnection: close\r\n\r\n"
                );
                // The write may fail, because a TCP probe disconnects at once.
                let _ = stream.write_all(answer.as_bytes()).await;
            }
        });
        server
    }

    /// A gRPC server that reports itself as healthy (`grpc.health.v1.Health`).
    pub async fn grpc() -> Self {
        let (mut listener, port) = listen().await;
        let server = Self {
            port,
            ..Self::default()
        };
        let task_server = server.clone();
        tokio::task::spawn_local(async move {
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                let mut connection = h2::server::handshake(stream).await.unwrap();
                while let Some(Ok((request, mut responder))) = connection.accept().await {
                    task_server
                        .paths
                        .borrow_mut()
                        .push(request.uri().path().to_owned());
                    let end_of_stream = false;
                    let head = http::Response::builder()
                        .header("content-type", "application/grpc")
                        .body(())
                        .unwrap();
                    let mut body = responder.send_response(head, end_of_stream).unwrap();
                    // An uncompressed gRPC message of two bytes, which encode `status: SERVING`.
                    let serving = Bytes::from_static(&[0, 0, 0, 0, 2, 8, 1]);
                    body.send_data(serving, end_of_stream).unwrap();
                    let mut trailers = http::HeaderMap::new();
                    trailers.insert("grpc-status", http::HeaderValue::from_static("0"));
                    body.send_trailers(trailers).unwrap();
                }
            }
        });
        server
    }

    /// Waits until the server has received `count_wanted` requests for a path that ends with `suffix`.
    pub async fn await_requests(&self, count_wanted: usize, suffix: &str) {
        let received = async {
            while self
                .paths
                .borrow()
                .iter()
                .filter(|requested| requested.ends_with(suffix))
                .count()
                < count_wanted
            {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        let received = tokio::time::timeout(TIMEOUT, received).await;
        assert!(received.is_ok(), "{suffix}: {:?}", self.paths);
    }
}
