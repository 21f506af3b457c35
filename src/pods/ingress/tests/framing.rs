//! Tests of where HTTP/1 messages end. Both the client and the backend are played byte by byte.

use super::*;

pub(super) const GET: &str = "GET / HTTP/1.1\r\nHost: a\r\n\r\n";
pub(super) const OK: &str = "HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\ndone";
const POST: &str = "POST / HTTP/1.1\r\nHost: a\r\n";
const CHUNKED: &str = "Transfer-Encoding: chunked\r\n\r\n";
const BAD_GATEWAY: &str = "This site does not answer. Please try again later.\n";

/// A client or a backend.
pub(super) struct Peer(pub(super) TcpStream);

impl Peer {
    pub(super) async fn client(proxy: &TestProxy, request: &str) -> Self {
        let mut client = Self(TcpStream::connect(proxy.http).await.unwrap());
        client.send(request).await;
        client
    }

    pub(super) async fn accept(listener: &TcpListener) -> Self {
        Self(soon(listener.accept()).await.unwrap().0)
    }

    pub(super) async fn send(&mut self, text: &str) {
        self.0.set_nodelay(true).unwrap();
        self.0.write_all(text.as_bytes()).await.unwrap();
    }

    pub(super) async fn until(&mut self, end: &str) -> String {
        let mut text = String::new();
        while !text.ends_with(end) {
            text.push(soon(self.0.read_u8()).await.expect(&text).into());
        }
        text
    }

    pub(super) async fn head(&mut self) -> String {
        self.until("\r\n\r\n").await
    }

    pub(super) async fn answer(&mut self, response: &str) {
        self.head().await;
        self.send(response).await;
    }

    /// Reads until the proxy closes the connection in order.
    pub(super) async fn rest(&mut self) -> String {
        let mut text = String::new();
        soon(self.0.read_to_string(&mut text)).await.unwrap();
        text
    }
}

/// Fails before any timeout of the proxy could end the wait.
pub(super) async fn soon<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(Duration::from_secs(20), future)
        .await
        .unwrap()
}

/// A proxy, and the port of its only backend.
pub(super) async fn start() -> (TestProxy, TcpListener) {
    let listener = bind_any_port().await;
    let mut route = route(&[listener.local_addr().unwrap()]);
    route.read_timeout = Duration::from_secs(60);
    (start_proxy(vec![("/", route)]), listener)
}

#[tokio::test]
async fn a_request_with_an_unclear_end_is_refused_and_ends_its_connection() {
    let proxy = start_proxy(vec![("/", route(&[start_echo_backend().await]))]);
    let heads = [
        "Content-Length: 5\r\nTransfer-Encoding: chunked",
        "Content-Length: 5\r\nContent-Length: 0",
        "Content-Length: 5, 0",
        "Content-Length: +5",
        "Content-Length: 0x5",
        "Content-Length:",
        "Content-Length: 18446744073709551621",
        "Content-Length : 5",
        "Transfer-Encoding:",
        "Transfer-Encoding: xchunked",
        "Transfer-Encoding: gzip, chunked",
        "Transfer-Encoding: chunked\r\nTransfer-Encoding: identity",
        "Transfer-Encoding:\r\n chunked",
        "A: b\rContent-Length: 5",
    ];
    let long = "a".repeat(20_000);
    let bodies = [
        "1\na\r\n0",
        "1\r\na\n0",
        "1\r\nab\r\n0",
        "1;x\ry\r\na\r\n0",
        "+1\r\na\r\n0",
        " 1\r\na\r\n0",
        "\r\n0",
        "10000000000000000",
        "0\r\nno colon",
        &format!("1;{long}\r\na\r\n0;{long}"),
        &format!("0\r\na: {long}\r\nb: {long}"),
    ];
    let heads = heads.map(|head| format!("{POST}{head}\r\n\r\n0"));
    let bodies = bodies.map(|body| format!("{POST}{CHUNKED}{body}"));
    let old = format!("POST / HTTP/1.0\r\nHost: a\r\n{CHUNKED}0");
    for request in heads.iter().chain(&bodies).chain([&old]) {
        let response = send_raw(proxy.http, &format!("{request}\r\n\r\n{GET}")).await;
        let is_refused = response.starts_with("HTTP/1.1 400") && response.contains("not valid");
        assert!(
            is_refused && !response.contains("GET"),
            "{request:?}: {response}"
        );
    }
    for headers in ["a: b\r\n".repeat(101), format!("a: {long}\r\n").repeat(4)] {
        let response = send_raw(proxy.http, &format!("{POST}{headers}\r\n")).await;
        assert!(response.starts_with("HTTP/1.1 431"), "{response}");
    }
}

#[tokio::test]
async fn pipelined_requests_are_told_apart_however_they_arrive() {
    let requests = format!(
        "{POST}Content-Length: 3\r\nContent-Length: 3\r\nConnection: content-length\r\n\r\nabc\r\n\
         {POST}{CHUNKED}A ;x=\"y\"\r\n0123456789\r\n02\r\n\r\n\r\n0\r\nSum: 1\r\n\r\n\
         GET / HTTP/1.1\r\nHost: a\r\n{CHUNKED}1\r\na\r\n0\r\n\r\n\
         GET http://a?b HTTP/1.0\nConnection: keep-alive\n\n\
         GET / HTTP/1.0\r\nHost: a\r\n\r\n"
    );
    for (protocol, size) in [
        (Protocol::Http, 1),
        (Protocol::Http, 7),
        (Protocol::Http, 999),
        (Protocol::Grpc, 5),
    ] {
        let route = Route {
            protocol,
            ..route(&[start_echo_backend().await])
        };
        let proxy = start_proxy(vec![("/", route)]);
        let mut client = Peer::client(&proxy, "").await;
        for piece in requests.as_bytes().chunks(size) {
            client.0.write_all(piece).await.unwrap();
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        let responses = client.rest().await;
        let sizes = responses
            .lines()
            .filter_map(|line| line.strip_prefix("bytes: "));
        assert!(sizes.eq(["3", "12", "1", "0", "0"]), "{responses}");
        assert!(
            responses.contains("GET /?b\n") && responses.contains("Connection: keep-alive\r\n"),
            "{responses}"
        );
    }
}

#[tokio::test]
async fn a_backends_connection_is_kept_only_after_a_response_with_a_clear_end() {
    let (chunks, nothing) = (
        "Transfer-Encoding: chunked\r\n\r\n2\r\nab\r\n0\r\n\r\n",
        "GMT\r\n\r\n",
    );
    let sized = "Content-Length: 2\r\n\r\nab";
    for (method, response, expected, is_kept) in [
        ("GET", "200 OK\r\nContent-Length: 2\r\n\r\nab", sized, true),
        ("GET", &format!("200 OK\r\n{chunks}"), chunks, true),
        (
            "GET",
            &format!("103 \r\n\r\nHTTP/1.1 200 OK\r\n{sized}"),
            sized,
            true,
        ),
        (
            "HEAD",
            "200 OK\r\nContent-Length: 2\r\n\r\n",
            "Content-Length: 2\r\n\r\n",
            true,
        ),
        ("HEAD", &format!("200 OK\r\n{CHUNKED}"), nothing, true),
        (
            "GET",
            "304 \r\nContent-Length: 2\r\n\r\n",
            "Content-Length: 2\r\n\r\n",
            true,
        ),
        ("GET", "204 \r\n\r\n", nothing, true),
        ("GET", "204 \r\nContent-Length: 2\r\n\r\n", nothing, false),
        ("GET", &format!("200 OK\r\n{sized}{OK}"), sized, false),
        (
            "GET",
            &format!("200 OK\r\nConnection: a\r\nConnection: Close\r\n{sized}"),
            sized,
            false,
        ),
        (
            "GET",
            &format!("200 OK\r\nContent-Length: 1\r\n{chunks}"),
            chunks,
            false,
        ),
        (
            "POST",
            &format!("200 OK\r\nContent-Length: 1\r\n{sized}"),
            BAD_GATEWAY,
            false,
        ),
        ("POST", "101 \r\n\r\n", BAD_GATEWAY, false),
    ] {
        let (proxy, listener) = start().await;
        let mut client = Peer::client(&proxy, &(GET.replace("GET", method) + GET)).await;
        let mut backend = Peer::accept(&listener).await;
        backend.answer(&format!("HTTP/1.1 {response}")).await;
        client.until(expected).await;
        if !is_kept {
            assert_eq!(backend.rest().await, "", "{response}");
            backend = Peer::accept(&listener).await;
        }
        backend.answer(&OK.replace("OK", "Fine")).await;
        assert!(
            client
                .until("done")
                .await
                .starts_with("HTTP/1.1 200 Fine\r\n"),
            "{response}"
        );
    }
}

#[tokio::test]
async fn a_body_that_is_cut_off_never_looks_complete() {
    let (proxy, listener) = start().await;
    for (sent, end) in [
        ("Content-Length: 99999\r\n\r\nab", "ab"),
        (&format!("{CHUNKED}2\r\nab\r\n"), "ab\r\n"),
    ] {
        let mut client = Peer::client(&proxy, GET).await;
        Peer::accept(&listener)
            .await
            .answer(&format!("HTTP/1.1 200 OK\r\n{sent}"))
            .await;
        assert!(client.rest().await.ends_with(end));

        // With a trailer, the body is not awaited.
        let client = Peer::client(&proxy, &format!("{POST}Trailer: sum\r\n{sent}")).await;
        let mut backend = Peer::accept(&listener).await;
        backend.until(end).await;
        drop(client);
        assert_eq!(backend.rest().await, "");
    }
}

#[tokio::test]
async fn bodies_and_announced_trailers_stream_in_both_directions_at_once() {
    let (proxy, listener) = start().await;
    let head = format!("Trailer: sum, host\r\n{CHUNKED}");
    let mut client = Peer::client(
        &proxy,
        &format!("{POST}TE: trailers\r\nExpect: 100-continue\r\n{head}"),
    )
    .await;
    assert_eq!(client.head().await, "HTTP/1.1 100 Continue\r\n\r\n");
    let mut backend = Peer::accept(&listener).await;
    backend.answer(&format!("HTTP/1.1 200 OK\r\n{head}")).await;
    client.head().await;
    for (sent, passed) in [
        ("1;x\r\na\r\n", "1\r\na\r\n"),
        (
            "0\r\nSum: 1\r\nHost: b\r\nOther: 2\r\n\r\n",
            "0\r\nsum: 1\r\n\r\n",
        ),
    ] {
        client.send(sent).await;
        assert_eq!(backend.until(passed).await, passed);
        backend.send(sent).await;
        assert_eq!(client.until(passed).await, passed);
    }
}

#[tokio::test]
async fn large_bodies_arrive_unchanged() {
    let (proxy, listener) = start().await;
    let body = "0123456789a".repeat(1 << 20);
    let head = format!(
        "POST / HTTP/1.0\r\nHost: a\r\nContent-Length: {}\r\n\r\n",
        body.len()
    );
    let client = async {
        let mut client = Peer::client(&proxy, &(head + &body)).await;
        client.head().await;
        assert_eq!(client.rest().await, body);
    };
    let backend = async {
        let (mut backend, mut received) = (Peer::accept(&listener).await, vec![0; body.len()]);
        backend.head().await;
        backend.0.read_exact(&mut received).await.unwrap();
        assert!(received == body.as_bytes());
        backend
            .send(&format!(
                "HTTP/1.1 200 OK\r\n{CHUNKED}{:x}\r\n{body}\r\n0\r\n\r\n",
                body.len()
            ))
            .await;
    };
    tokio::join!(client, backend);
}

#[tokio::test]
async fn an_early_answer_reaches_the_client_and_the_unread_body_is_no_request() {
    let (proxy, listener) = super::like_nginx::start(|route| route.streams_requests = true).await;
    let mut client = Peer::client(&proxy, &format!("{POST}Content-Length: 9999999\r\n\r\n")).await;
    let mut backend = Peer::accept(&listener).await;
    backend.answer(OK).await;
    assert_eq!(backend.rest().await, "");
    client.send(&GET.repeat(100_000)).await;
    assert!(client.head().await.contains("Connection: close\r\n"));
    assert_eq!(client.rest().await, "done");
}

#[tokio::test]
async fn a_client_that_leaves_ends_its_request() {
    let (proxy, listener) = start().await;
    for has_response in [false, true] {
        let mut client = Peer::client(&proxy, GET).await;
        let mut backend = Peer::accept(&listener).await;
        backend.head().await;
        if has_response {
            backend.send("HTTP/1.1 200 OK\r\n\r\n").await;
            client.head().await;
        }
        drop(client);
        assert_eq!(backend.rest().await, "");
    }
}

#[tokio::test]
async fn bytes_that_arrive_with_an_upgrade_are_passed_on() {
    let (proxy, listener) = start().await;
    let upgrade = "Upgrade: websocket\r\nConnection: upgrade\r\n\r\n";
    let mut client = Peer::client(
        &proxy,
        &format!("GET / HTTP/1.1\r\nHost: a\r\n{upgrade}ping"),
    )
    .await;
    let mut backend = Peer::accept(&listener).await;
    backend
        .answer(&format!("HTTP/1.1 101 \r\n{upgrade}hello"))
        .await;
    assert_eq!(backend.until("ping").await, "ping");
    drop(backend);
    assert!(client.rest().await.ends_with("GMT\r\n\r\nhello"));
}

#[tokio::test]
async fn every_printable_character_may_stand_in_a_query() {
    let proxy = start_proxy(vec![("/", route(&[start_echo_backend().await]))]);
    let response = get(proxy.http, "/<a>?query=up{job=\"a\"}>1").await;
    assert!(
        response.contains("GET /%3Ca%3E?query=up{job=%22a%22}%3E1\n"),
        "{response}"
    );
    let all: String = ('$'..='~').chain("!\"é".chars()).collect();
    assert!(
        get(proxy.http, &format!("/?{all}"))
            .await
            .starts_with("HTTP/1.1 200")
    );
}

#[tokio::test]
async fn a_head_that_never_ends_times_out() {
    tokio::time::pause();
    let (mut client, stream) = tokio::io::duplex(100);
    let (_phase, phases) = tokio::sync::watch::channel(crate::closing::Phase::Serving);
    let closing = crate::closing::Closing(phases);
    let handle = |_| None::<(std::future::Pending<_>, ())>;
    let serving = crate::http1::server::serve(
        Box::new(stream),
        b"GET /",
        &closing,
        handle,
        crate::bodies::text_response,
    );
    let trickling = async {
        let mut count = 0;
        while client.write_all(b"a").await.is_ok() {
            tokio::time::sleep(Duration::from_secs(25)).await;
            count += 1;
        }
        count
    };
    assert_eq!(tokio::join!(serving, trickling).1, 3);
}
