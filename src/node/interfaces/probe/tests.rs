//! Tests the probes against real servers on this machine.

use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::super::tcp::Tcp;
use super::*;
use crate::test_ports::reserve_address;

const TIMEOUT: Duration = Duration::from_secs(10);

fn prober() -> NetworkProber {
    NetworkProber::new(Rc::new(Tcp))
}

fn http_check(url: String) -> HttpCheck {
    HttpCheck {
        url,
        headers: vec![("X-Which".to_owned(), "this".to_owned())],
        user_agent: "kube-probe/1.33",
    }
}

/// Starts an HTTP server, and returns its address. The server passes the head of each request (the request line and the
/// headers) to `answer`, and sends the result as the response.
async fn start_http_server(answer: impl Fn(&str) -> String + 'static) -> String {
    let mut listener = Tcp.listen("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::task::spawn_local(async move {
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            let (mut head, mut byte) = (Vec::new(), [0]);
            while !head.ends_with(b"\r\n\r\n") && stream.read(&mut byte).await.unwrap() > 0 {
                head.push(byte[0]);
            }
            let answer = answer(std::str::from_utf8(&head).unwrap());
            // A probe closes the connection early if the answer is too long.
            let _ = stream.write_all(answer.as_bytes()).await;
        }
    });
    address
}

#[actix::test]
async fn http_statuses_are_interpreted_as_in_the_kubelet() {
    let address = start_http_server(|head| {
        let response_head = |status: &str| format!("HTTP/1.1 {status}\r\ncontent-length: 0\r\n");
        let path = head.split(' ').nth(1).unwrap();
        assert!(head.contains("x-which: this\r\n") && head.contains("user-agent: kube-probe/1.33"));
        let (status, extra_headers) = match path {
            "/healthy?a=b" => ("200 OK", ""),
            "/unhealthy" => ("503 Unavailable", ""),
            "/moved" => ("302 Found", "location: /unhealthy\r\n"),
            "/other-host" => ("302 Found", "location: http://example.com/\r\n"),
            "/loop" => ("302 Found", "location: /loop\r\n"),
            other => panic!("{other}"),
        };
        format!("{}{extra_headers}\r\n", response_head(status))
    })
    .await;
    let failed = |text: &str| Verdict::Failed(text.to_owned());
    let probe = async |path: &str| {
        prober()
            .http(&http_check(format!("http://{address}{path}")), TIMEOUT)
            .await
    };
    assert_eq!(probe("/healthy?a=b").await, Verdict::Succeeded);
    let unhealthy = failed("HTTP probe failed with statuscode: 503");
    assert_eq!(probe("/unhealthy").await, unhealthy);
    assert_eq!(
        probe("/moved").await,
        unhealthy,
        "a redirect to the same host should be followed"
    );
    assert!(
        matches!(probe("/other-host").await, Verdict::Warned(text) if text.starts_with("Probe terminated redirects"))
    );
    assert!(matches!(probe("/loop").await, Verdict::Failed(_)));
}

/// Regression test: thousands of probes each held 400 KB of an unfinished head.
#[actix::test]
async fn a_response_with_an_overlong_head_fails_the_probe() {
    for (header_bytes, is_accepted) in [(HEAD_BYTES_MAX - 100, true), (2 * HEAD_BYTES_MAX, false)] {
        let value = "a".repeat(header_bytes);
        let response = format!("HTTP/1.1 200 OK\r\nx: {value}\r\n\r\n");
        let address = start_http_server(move |_| response.clone()).await;
        let check = http_check(format!("http://{address}/"));
        match prober().http(&check, Duration::MAX).await {
            Verdict::Failed(text) => assert!(!is_accepted && text.contains("too large"), "{text}"),
            verdict => assert_eq!((verdict, is_accepted), (Verdict::Succeeded, true)),
        }
    }
}

#[actix::test]
async fn a_probe_sends_one_host_header_and_accepts_an_unfinished_body() {
    let address = start_http_server(|head| {
        let hosts: Vec<_> = head
            .lines()
            .filter_map(|line| line.strip_prefix("host: "))
            .collect();
        format!(
            "HTTP/1.1 300 Choices\r\ncontent-length: 999\r\n\r\n{}",
            hosts.join(",")
        )
    })
    .await;
    let mut check = http_check(format!("http://{address}/"));
    for host in [address.as_str(), "example.com"] {
        let expected = format!("Probe terminated redirects, Response body: {host}");
        assert_eq!(
            prober().http(&check, TIMEOUT).await,
            Verdict::Warned(expected)
        );
        check.headers = vec![("Host".to_owned(), "example.com".to_owned())];
    }
}

#[actix::test]
async fn an_https_probe_accepts_any_certificate_and_sends_no_name_for_an_address() {
    let generated = rcgen::generate_simple_self_signed(["pod.invalid".to_owned()]).unwrap();
    let key = generated.signing_key.serialize_der().try_into().unwrap();
    let provider = Arc::new(kagero_http_client::tls_provider());
    let tls = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![generated.cert.der().clone()], key)
        .unwrap();
    let mut listener = Tcp.listen("127.0.0.1:0").await.unwrap();
    let check = http_check(format!("https://{}/", listener.local_addr().unwrap()));
    let serve = async {
        let (stream, _) = listener.accept().await.unwrap();
        let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(tls));
        let mut stream = acceptor.accept(stream).await.unwrap();
        assert_eq!(stream.get_ref().1.server_name(), None);
        assert!(stream.read(&mut [0; 1_000]).await.unwrap() > 0);
        stream
            .write_all(b"HTTP/1.1 204 Done\r\n\r\n")
            .await
            .unwrap();
        stream.flush().await.unwrap();
    };
    let prober = prober();
    let ((), verdict) = tokio::join!(serve, prober.http(&check, TIMEOUT));
    assert_eq!(verdict, Verdict::Succeeded);
}

#[actix::test]
async fn a_probe_stops_reading_a_long_series_of_interim_responses() {
    let mut listener = Tcp.listen("127.0.0.1:0").await.unwrap();
    let check = http_check(format!("http://{}/", listener.local_addr().unwrap()));
    let serve = async {
        let (mut stream, _) = listener.accept().await.unwrap();
        assert!(stream.read(&mut [0; 1_000]).await.unwrap() > 0);
        let heads = "HTTP/1.1 103 Hint\r\n\r\n".repeat(3_200) + "HTTP/1.1 204 Done\r\n\r\n";
        stream.write_all(heads.as_bytes()).await.unwrap();
    };
    let prober = prober();
    let ((), verdict) = tokio::join!(serve, prober.http(&check, TIMEOUT));
    assert!(matches!(verdict, Verdict::Failed(_)), "{verdict:?}");
}

#[actix::test]
async fn a_closed_port_is_reported_with_the_kubelets_message() {
    let address = reserve_address().to_string();
    let refused = format!("dial tcp {address}: connect: connection refused");
    assert_eq!(
        prober().tcp(&address, TIMEOUT).await,
        Verdict::Failed(refused.clone())
    );
    let url = format!("http://{address}/healthz");
    assert_eq!(
        prober().http(&http_check(url.clone()), TIMEOUT).await,
        Verdict::Failed(format!("Get {url:?}: {refused}"))
    );
    let grpc = prober().grpc(&address, "", TIMEOUT).await;
    assert!(matches!(grpc, Verdict::Failed(text) if text.ends_with(&refused)));
}

#[actix::test]
async fn a_probe_fails_if_the_server_does_not_answer_in_time() {
    let mut listener = Tcp.listen("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::task::spawn_local(async move {
        let mut open_connections = Vec::new();
        loop {
            open_connections.push(listener.accept().await.unwrap());
        }
    });
    let short_timeout = Duration::from_millis(100);
    assert_eq!(
        prober().tcp(&address, short_timeout).await,
        Verdict::Succeeded
    );
    let http = prober()
        .http(&http_check(format!("http://{address}")), short_timeout)
        .await;
    assert!(matches!(http, Verdict::Failed(text) if text.contains("deadline exceeded")));
    let grpc = prober().grpc(&address, "", short_timeout).await;
    assert!(matches!(grpc, Verdict::Failed(text) if text.starts_with("timeout")));
}

/// Starts a gRPC health server, and returns its address. The service `well` and the whole server (`""`) are healthy.
/// The service `ill` is unhealthy. Any other service gets the status UNIMPLEMENTED.
async fn start_grpc_server() -> String {
    let mut listener = Tcp.listen("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::task::spawn_local(async move {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            let mut connection = h2::server::handshake(stream).await.unwrap();
            while let Some(Ok((request, mut responder))) = connection.accept().await {
                assert_eq!(request.uri().path(), "/grpc.health.v1.Health/Check");
                tokio::task::spawn_local(async move {
                    let request_body = request.into_body().data().await.unwrap().unwrap();
                    // The frame's 5-byte header is followed by the field's tag (0x0a), the name's length, and the name.
                    // State 1 is SERVING, and state 2 is NOT_SERVING. State 0 marks an unknown service.
                    let state = match &request_body[5..] {
                        b"" | b"\x0a\x04well" => 1,
                        b"\x0a\x03ill" => 2,
                        _ => 0,
                    };
                    let head =
                        hyper::Response::builder().header("content-type", "application/grpc");
                    if state == 0 {
                        let head = head.header("grpc-status", "12").body(()).unwrap();
                        responder.send_response(head, true).unwrap();
                        return;
                    }
                    let mut body = responder
                        .send_response(head.body(()).unwrap(), false)
                        .unwrap();
                    // The frame has a 5-byte header that gives the length 2, then the field's tag (8), and then the
                    // state.
                    let frame = Bytes::from(vec![0, 0, 0, 0, 2, 8, state]);
                    body.send_data(frame, false).unwrap();
                    let mut trailers = HeaderMap::new();
                    trailers.insert("grpc-status", HeaderValue::from_static("0"));
                    body.send_trailers(trailers).unwrap();
                });
            }
        }
    });
    address
}

#[actix::test]
async fn grpc_servers_report_their_health() {
    let address = start_grpc_server().await;
    let probe = async |service: &str| prober().grpc(&address, service, TIMEOUT).await;
    assert_eq!(probe("").await, Verdict::Succeeded);
    assert_eq!(probe("well").await, Verdict::Succeeded);
    let unhealthy = "service unhealthy (responded with \"NOT_SERVING\")";
    assert_eq!(probe("ill").await, Verdict::Failed(unhealthy.to_owned()));
    let verdict = probe(&"x".repeat(200)).await;
    assert!(matches!(verdict, Verdict::Failed(text) if text.contains("does not implement")));
}
