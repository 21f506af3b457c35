//! Tests of streams, trailers and resets between an HTTP/2 client and a gRPC backend.

use h2::client::{ResponseFuture, SendRequest};
use h2::server::SendResponse;
use h2::{Reason, RecvStream, SendStream};
use hyper::HeaderMap;
use tokio::sync::mpsc;

use super::*;

/// A proxy, and the port of its only backend.
pub(super) async fn start_grpc_proxy() -> (TestProxy, TcpListener) {
    let listener = bind_any_port().await;
    let grpc = Route {
        protocol: Protocol::Grpc,
        read_timeout: Duration::from_secs(600),
        ..route(&[listener.local_addr().unwrap()])
    };
    (start_proxy(vec![("/", grpc)]), listener)
}

pub(super) async fn connect(proxy: &TestProxy) -> SendRequest<Bytes> {
    let stream = TcpStream::connect(proxy.http).await.unwrap();
    stream.set_nodelay(true).unwrap();
    let mut builder = h2::client::Builder::new();
    let handshake = builder
        .initial_connection_window_size(1 << 30)
        .handshake(stream);
    let (client, connection) = handshake.await.unwrap();
    tokio::spawn(connection);
    client
}

fn post(client: &SendRequest<Bytes>) -> (ResponseFuture, SendStream<Bytes>) {
    let request = Request::post("http://a/").body(()).unwrap();
    client.clone().send_request(request, false).unwrap()
}

type Requests = mpsc::UnboundedReceiver<(RecvStream, SendResponse<Bytes>)>;

/// Accepts one connection, and returns its requests. The backend sends GOAWAY after `requests_max` of them.
async fn accept(listener: &TcpListener, requests_max: usize) -> Requests {
    let stream = listener.accept().await.unwrap().0;
    let mut connection = h2::server::handshake(stream).await.unwrap();
    let (sender, requests) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        let mut count = 0;
        while let Some(Ok((request, respond))) = connection.accept().await {
            count += 1;
            if count == requests_max {
                connection.graceful_shutdown();
            }
            sender.send((request.into_body(), respond)).unwrap();
        }
    });
    requests
}

/// A proxy with one client and one backend.
struct Chain {
    _proxy: TestProxy,
    listener: TcpListener,
    client: SendRequest<Bytes>,
    /// The requests of the backend's connection, once it has one.
    requests: Option<Requests>,
    requests_max: usize,
}

/// One end of a call: what it sends, and what it receives.
type End = (SendStream<Bytes>, RecvStream);

impl Chain {
    async fn start() -> Self {
        let (proxy, listener) = start_grpc_proxy().await;
        Self {
            client: connect(&proxy).await,
            _proxy: proxy,
            listener,
            requests: None,
            requests_max: usize::MAX,
        }
    }

    async fn next_request(&mut self) -> (RecvStream, SendResponse<Bytes>) {
        if self.requests.is_none() {
            self.requests = Some(accept(&self.listener, self.requests_max).await);
        }
        self.requests.as_mut().unwrap().recv().await.unwrap()
    }

    /// Exchanges the heads of a call. Returns the client's end and the backend's end.
    async fn call(&mut self) -> (End, End) {
        let (response, upload) = post(&self.client);
        let (request, mut respond) = self.next_request().await;
        let download = respond.send_response(Response::new(()), false).unwrap();
        let response = response.await.unwrap();
        assert_eq!(response.status(), 200);
        ((upload, response.into_body()), (download, request))
    }
}

fn grpc_status() -> HeaderMap {
    HeaderMap::from_iter([("grpc-status".parse().unwrap(), 0.into())])
}

/// Sends more bytes than all windows and buffers hold, and then trailers. Checks that all arrive.
async fn transfer(mut sender: SendStream<Bytes>, receiver: &mut RecvStream) {
    let sent: Bytes = (0..1_000_000).map(|index| (index % 251) as u8).collect();
    for chunk in sent.chunks(5_000) {
        sender.send_data(sent.slice_ref(chunk), false).unwrap();
    }
    sender.send_trailers(grpc_status()).unwrap();
    drop(sender);
    let mut received = Vec::new();
    while let Some(chunk) = receiver.data().await.transpose().unwrap() {
        let flow_control = receiver.flow_control();
        flow_control.release_capacity(chunk.len()).unwrap();
        received.extend_from_slice(&chunk);
    }
    assert!(received == sent, "{} bytes arrived", received.len());
    assert_eq!(receiver.trailers().await.unwrap(), Some(grpc_status()));
}

#[tokio::test]
async fn messages_and_trailers_pass_in_both_directions() {
    let mut chain = Chain::start().await;
    let ((mut upload, mut response), (mut download, mut request)) = chain.call().await;
    for (sender, receiver) in [(&mut upload, &mut request), (&mut download, &mut response)] {
        sender.send_data("a".into(), false).unwrap();
        assert_eq!(receiver.data().await.unwrap().unwrap(), "a");
    }
    transfer(upload, &mut request).await;
    transfer(download, &mut response).await;
}

#[tokio::test]
async fn a_backend_may_finish_before_the_request_has_ended() {
    let mut chain = Chain::start().await;
    let ((_upload, mut response), (download, request)) = chain.call().await;
    drop(request);
    transfer(download, &mut response).await;
}

/// gRPC reports most errors in this form.
#[tokio::test]
async fn a_response_without_a_body_ends_with_its_head() {
    let mut chain = Chain::start().await;
    let (response, _upload) = post(&chain.client);
    let (_, mut respond) = chain.next_request().await;
    respond.send_response(Response::new(()), true).unwrap();
    drop(respond);
    assert!(response.await.unwrap().body().is_end_stream());
}

#[tokio::test]
async fn an_unread_response_does_not_block_other_calls() {
    let mut chain = Chain::start().await;
    let (_slow_client, (mut unread, _)) = chain.call().await;
    unread.send_data(vec![0; 1 << 20].into(), false).unwrap();
    let ((_, mut response), (download, _)) = chain.call().await;
    transfer(download, &mut response).await;
}

#[tokio::test]
async fn a_reset_reaches_the_other_end() {
    let mut chain = Chain::start().await;
    for (sent, received) in [
        (Reason::ENHANCE_YOUR_CALM, Reason::ENHANCE_YOUR_CALM),
        (Reason::NO_ERROR, Reason::INTERNAL_ERROR),
    ] {
        let ((_, mut response), (mut download, _)) = chain.call().await;
        download.send_reset(sent);
        let error = response.data().await.unwrap().unwrap_err();
        assert_eq!(error.reason(), Some(received));
    }

    // These are more calls than a client may have at once, and more bytes than its window. So a reset must free both.
    for is_answered in [false, true].repeat(30) {
        let (response, mut upload) = post(&chain.client);
        upload.send_data(vec![0; 200_000].into(), true).unwrap();
        let (mut request, mut respond) = chain.next_request().await;
        request.data().await.unwrap().unwrap();
        let download = is_answered.then(|| respond.send_response(Response::new(()), false));
        if is_answered {
            response.await.unwrap();
        }
        upload.send_reset(Reason::CANCEL);
        let mut download = download.transpose().unwrap();
        let reset = std::future::poll_fn(|cx| match &mut download {
            Some(download) => download.poll_reset(cx),
            None => respond.poll_reset(cx),
        });
        assert_eq!(reset.await.unwrap(), Reason::CANCEL);
    }
}

#[tokio::test]
async fn after_a_backends_goaway_old_calls_go_on_and_new_calls_get_a_new_connection() {
    let mut chain = Chain::start().await;
    chain.requests_max = 1;
    let ((_, mut response), (download, _)) = chain.call().await;
    chain.requests = None;
    let _new_call = chain.call().await;
    transfer(download, &mut response).await;
}

#[tokio::test]
async fn a_request_with_a_body_skips_a_grpc_endpoint_that_refuses_connections() {
    let grpc = Route {
        protocol: Protocol::Grpc,
        ..route(&[closed_address().await, start_echo_backend().await])
    };
    let proxy = start_proxy(vec![("/", grpc)]);
    let request = "POST / HTTP/1.1\r\nHost: a\r\nConnection: close\r\nContent-Length: 3\r\n\r\nabc";
    for _ in 0..4 {
        assert!(send_raw(proxy.http, request).await.ends_with("bytes: 3\n"));
    }
}

#[tokio::test]
async fn the_proxys_own_response_has_a_date_and_a_length_but_no_body_for_head() {
    let proxy = start_proxy(Vec::new());
    let request = Request::head("http://a/").body(()).unwrap();
    let (response, _) = connect(&proxy).await.send_request(request, true).unwrap();
    let response = response.await.unwrap();
    assert_eq!(response.status(), 404);
    assert!(response.headers().contains_key(header::DATE));
    assert_eq!(response.headers()[header::CONTENT_LENGTH], "22");
    assert!(response.body().is_end_stream());
}

#[tokio::test]
async fn a_client_is_told_to_connect_again_after_many_requests() {
    let proxy = start_proxy(Vec::new());
    let mut client = connect(&proxy).await;
    for count in 0..10_100 {
        let request = Request::head("http://a/").body(()).unwrap();
        match async { client.send_request(request, true)?.0.await }.await {
            Ok(response) => assert_eq!(response.status(), 404),
            Err(error) => {
                return assert!(count >= 10_000 && error.is_go_away(), "{count}: {error}");
            }
        }
    }
    panic!("the connection still takes requests");
}

#[tokio::test]
async fn a_client_with_too_many_http2_connections_gets_only_http1() {
    let proxy = start_proxy(Vec::new());
    let mut tls = crate::unverified_tls_config(None).unwrap();
    tls.alpn_protocols = vec!["h2".into(), "http/1.1".into()];
    let (tls, mut open) = (TlsConnector::from(Arc::new(tls)), Vec::new());
    for expected in ["h2", "h2", "http/1.1"] {
        let stream = TcpStream::connect(proxy.https).await.unwrap();
        let stream = tls.connect("a".try_into().unwrap(), stream).await.unwrap();
        assert_eq!(
            stream.get_ref().1.alpn_protocol(),
            Some(expected.as_bytes())
        );
        open.push(stream);
    }
    assert!(post(&connect(&proxy).await).0.await.is_err());
    assert!(get(proxy.http, "/").await.starts_with("HTTP/1.1 404"));
}

#[tokio::test]
async fn an_http2_backend_gets_the_clients_host_and_upgrades_by_http1() {
    use super::framing::Peer;
    let (proxy, listener) = start_grpc_proxy().await;
    let head = "GET / HTTP/1.1\r\nHost: a:8\r\n";
    let _client = Peer::client(&proxy, &format!("{head}\r\n")).await;
    let mut backend = h2::server::handshake(Peer::accept(&listener).await.0)
        .await
        .unwrap();
    let (request, _unanswered) = backend.accept().await.unwrap().unwrap();
    assert_eq!(request.uri(), "http://a:8/");
    let _client = Peer::client(&proxy, &format!("{head}Upgrade: websocket\r\n\r\n")).await;
    let request = Peer::accept(&listener).await.head().await;
    assert!(request.contains("Upgrade: websocket\r\n"), "{request}");
}

#[tokio::test]
async fn a_client_may_cancel_all_its_requests_at_once() {
    const HEADERS: u8 = 1;
    const RST_STREAM: u8 = 3;
    const SETTINGS: u8 = 4;
    const GOAWAY: u8 = 7;
    const END_STREAM_AND_HEADERS: u8 = 5;
    const LAST_STREAM: u32 = 257;
    let frame = |kind: u8, flags: u8, stream: u32, payload: &[u8]| {
        let head = [0, 0, payload.len() as u8, kind, flags];
        [&head[..], &stream.to_be_bytes(), payload].concat()
    };
    // `GET http://a/`
    let get = |id| {
        frame(
            HEADERS,
            END_STREAM_AND_HEADERS,
            id,
            b"\x82\x86\x84\x01\x01a",
        )
    };
    let cancel = u32::from(Reason::CANCEL).to_be_bytes();
    let mut bytes = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
    bytes.extend(frame(SETTINGS, 0, 0, &[]));
    for id in (1..LAST_STREAM).step_by(2) {
        bytes.extend([get(id), frame(RST_STREAM, 0, id, &cancel)].concat());
    }
    bytes.extend(get(LAST_STREAM));
    let proxy = start_proxy(Vec::new());
    let mut stream = TcpStream::connect(proxy.http).await.unwrap();
    stream.write_all(&bytes).await.unwrap();
    loop {
        let [_, high, low, kind] = stream.read_u32().await.unwrap().to_be_bytes();
        let _flags = stream.read_u8().await.unwrap();
        let id = stream.read_u32().await.unwrap();
        let mut payload = vec![0; u16::from_be_bytes([high, low]).into()];
        stream.read_exact(&mut payload).await.unwrap();
        assert_ne!(kind, GOAWAY, "{}", payload.escape_ascii());
        // An answer, or a refusal because the cancelled requests still count.
        if id == LAST_STREAM {
            break;
        }
    }
}
