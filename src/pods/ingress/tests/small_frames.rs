//! Regression tests: the proxy once kept a whole read buffer for each small HTTP/2 frame that waited in it.
//!
//! The tests count the memory of their process, so they need `cargo nextest`, which gives each test its own.

use std::alloc::System;

use cap::Cap;

use super::*;
use crate::http2::server::PREFACE;

#[global_allocator]
static ALLOCATOR: Cap<System> = Cap::new(System, usize::MAX);

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RESET: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
/// A receiver must ignore frames of a type that it does not know.
const UNKNOWN: u8 = 0x20;
const END_HEADERS: u8 = 4;
const POST_TO_HOST_A: &[u8] = b"\x83\x86\x84\x01\x01a";
const STATUS_200: &[u8] = b"\x88";

/// One end of an HTTP/2 connection that has a single stream. It takes none of the body that it is sent.
struct Peer(TcpStream);

impl Peer {
    /// Sends the head of a request.
    async fn client(proxy: &TestProxy) -> Self {
        let mut client = Self(TcpStream::connect(proxy.http).await.unwrap());
        client.0.write_all(PREFACE).await.unwrap();
        client.exchange_settings().await;
        client.send(HEADERS, POST_TO_HOST_A).await;
        client
    }

    /// Receives the head of a request, and sends the head of a response.
    async fn backend(listener: &TcpListener) -> Self {
        let mut backend = Self(listener.accept().await.unwrap().0);
        backend.0.set_nodelay(true).unwrap();
        backend.0.read_exact(&mut [0; PREFACE.len()]).await.unwrap();
        backend.exchange_settings().await;
        backend.receive(HEADERS).await;
        backend.send(HEADERS, STATUS_200).await;
        backend.ping().await;
        backend
    }

    async fn exchange_settings(&mut self) {
        let initial_window_of_zero = [0, 4, 0, 0, 0, 0];
        self.send(SETTINGS, &initial_window_of_zero).await;
        self.receive(SETTINGS).await;
        let acknowledgement = [0, 0, 0, SETTINGS, 1, 0, 0, 0, 0];
        self.0.write_all(&acknowledgement).await.unwrap();
    }

    async fn send(&mut self, kind: u8, payload: &[u8]) {
        let [.., high, low] = payload.len().to_be_bytes();
        let flags = if kind == HEADERS { END_HEADERS } else { 0 };
        let stream = matches!(kind, DATA | HEADERS).into();
        let frame = [&[0, high, low, kind, flags, 0, 0, 0, stream], payload].concat();
        self.0.write_all(&frame).await.unwrap();
    }

    /// Skips frames up to the next one of this type, and returns its payload.
    async fn receive(&mut self, kind: u8) -> Vec<u8> {
        loop {
            let mut head = [0; 9];
            self.0.read_exact(&mut head).await.unwrap();
            let mut payload = vec![0; u16::from_be_bytes([head[1], head[2]]).into()];
            self.0.read_exact(&mut payload).await.unwrap();
            if head[3] == kind {
                return payload;
            }
            assert_ne!(head[3], RESET, "{payload:?}");
        }
    }

    /// Waits until the proxy has read all earlier frames.
    async fn ping(&mut self) {
        self.send(PING, &[0; 8]).await;
        self.receive(PING).await;
    }

    /// Sends `count` DATA frames of `bytes` each, with a large frame after each. Checks that the proxy keeps little memory.
    async fn send_small_frames(&mut self, count: usize, bytes: usize) {
        let before = ALLOCATOR.allocated();
        for _ in 0..count {
            self.send(DATA, &vec![0; bytes]).await;
            self.send(UNKNOWN, &[0; 16_000]).await;
        }
        self.ping().await;
        assert_little_memory_since(before);
    }
}

#[tokio::test]
async fn small_frames_for_a_slow_client_take_little_memory() {
    let (proxy, listener) = http2::start_grpc_proxy().await;
    let _client = Peer::client(&proxy).await;
    let mut backend = Peer::backend(&listener).await;
    backend.send_small_frames(4_000, 1).await;
}

#[tokio::test]
async fn small_frames_for_a_slow_backend_take_little_memory() {
    let (proxy, listener) = http2::start_grpc_proxy().await;
    let mut client = Peer::client(&proxy).await;
    let _backend = Peer::backend(&listener).await;
    client.send_small_frames(500, 256).await;
}

#[tokio::test]
async fn small_frames_take_little_memory_while_a_request_waits_for_authentication() {
    let silent_server = bind_any_port().await;
    let mut route = route(&[silent_server.local_addr().unwrap()]);
    route.read_timeout = Duration::from_secs(600);
    let auth = ExternalAuth::new("http://auth/", None, "", |_, _| Some(route.clone()));
    route.external_auth = Some(Arc::new(auth.unwrap()));
    let proxy = start_proxy(vec![("/", route)]);
    let mut client = Peer::client(&proxy).await;
    let _waiting = silent_server.accept().await.unwrap();
    client.send_small_frames(500, 256).await;
}

#[tokio::test]
async fn a_backend_gets_no_new_window_for_bytes_that_the_client_has_not_taken() {
    const FLOW_CONTROL_ERROR: [u8; 4] = [0, 0, 0, 3];
    let (proxy, listener) = http2::start_grpc_proxy().await;
    let _client = Peer::client(&proxy).await;
    let mut backend = Peer::backend(&listener).await;
    for _ in 0..20 {
        backend.send(DATA, &[0; 16_000]).await;
    }
    assert_eq!(backend.receive(RESET).await, FLOW_CONTROL_ERROR);
}

#[tokio::test]
async fn a_burst_of_small_frames_does_not_end_the_connection() {
    let (proxy, listener) = http2::start_grpc_proxy().await;
    let mut client = Peer::client(&proxy).await;
    let _backend = Peer::backend(&listener).await;
    let one_byte = [0, 0, 1, DATA, 0, 0, 0, 0, 1, b'a'];
    client.0.write_all(&one_byte.repeat(20_000)).await.unwrap();
    client.ping().await;
}

#[tokio::test]
async fn small_headers_keep_no_read_buffers_of_an_http1_backend() {
    let listener = bind_any_port().await;
    let proxy = start_proxy(vec![("/", route(&[listener.local_addr().unwrap()]))]);
    let (mut client, before) = (http2::connect(&proxy).await, ALLOCATOR.allocated());
    for number in 0..100 {
        let request = Request::get("http://a/").body(()).unwrap();
        let (response, _) = client.send_request(request, true).unwrap();
        let (mut backend, _) = listener.accept().await.unwrap();
        assert!(backend.read(&mut [0; 1_000]).await.unwrap() > 0);
        let dropped = format!("Connection: close\r\nKeep-Alive: {}", "a".repeat(30_000));
        let head = format!("HTTP/1.1 204 \r\nA: a\r\nB: {number}\r\n{dropped}\r\n\r\n");
        backend.write_all(head.as_bytes()).await.unwrap();
        assert_eq!(response.await.unwrap().status(), 204);
    }
    assert_little_memory_since(before);
}

fn assert_little_memory_since(bytes_before: usize) {
    let kept = ALLOCATOR.allocated().saturating_sub(bytes_before);
    assert!(kept < 500_000, "the proxy keeps {kept} bytes");
}
