//! Tests that send real requests through the proxy, on the loopback interface.
#![expect(clippy::disallowed_types, reason = "these tests need real sockets")]
#![expect(clippy::disallowed_methods, reason = "a test's own client")]

mod access_log;
mod endings;
mod features;
mod framing;
mod holding;
mod http2;
mod like_nginx;
mod memory;
mod silent_machines;
mod sites;
mod small_frames;
mod tls;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Empty, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::{Request, Response, header};
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, RootCertStore};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsConnector;

use crate::{
    AddressRanges, Certificates, ExternalAuth, Listeners, Observer, PathMatch, Protocol, Proxy,
    Route, Rule, Settings, State, Table, Users, bind, self_signed,
};

fn route(endpoints: &[SocketAddr]) -> Route {
    Route {
        name: "Service default/web".to_owned(),
        endpoints: endpoints.iter().map(ToString::to_string).collect(),
        read_timeout: Duration::from_secs(5),
        ..Route::default()
    }
}

/// Records the status codes of all responses.
#[derive(Debug, Default)]
struct StatusRecorder(Mutex<Vec<u16>>);

impl Observer for StatusRecorder {
    fn on_response(&self, code: u16, _: Duration) {
        self.0.lock().unwrap().push(code);
    }
}

/// A proxy with one route for each path.
struct TestProxy {
    inner: Proxy,
    codes: Arc<StatusRecorder>,
    suspects: crate::Suspects,
    http: SocketAddr,
    https: SocketAddr,
}

fn state(routes: Vec<(&str, Route)>) -> State {
    let rule = |(path, route): (&str, Route)| Rule {
        host: String::new(),
        path: PathMatch::Prefix(path.to_owned()),
        rewrite: None,
        route: Arc::new(route),
    };
    State {
        table: Table::new(routes.into_iter().map(rule).collect()).0,
        certificates: Certificates::new(BTreeMap::new(), self_signed().unwrap()),
        challenges: BTreeMap::from([("token".to_owned(), "proof".to_owned())]),
    }
}

/// The folder for temporary files may be in memory.
pub(crate) fn folder_on_disk() -> std::path::PathBuf {
    let program = std::env::current_exe().unwrap();
    program.parent().unwrap().to_owned()
}

fn start_proxy(routes: Vec<(&str, Route)>) -> TestProxy {
    start_proxy_with(state(routes), None)
}

fn start_proxy_with(state: State, access_log: Option<crate::AccessLog>) -> TestProxy {
    let any_port = "127.0.0.1:0".parse().unwrap();
    let (http, https) = (bind(any_port).unwrap(), bind(any_port).unwrap());
    let (http_address, https_address) = (http.local_addr().unwrap(), https.local_addr().unwrap());
    let codes = Arc::new(StatusRecorder::default());
    let suspects = crate::Suspects::default();
    let settings = Settings {
        inside: crate::AddressRanges::default(),
        suspects: suspects.clone(),
        threads: 1,
        connections_max: 100,
        memory: crate::MemoryCheck::NONE,
        catch_panics: |task| task,
        observer: codes.clone(),
        access_log,
        spool: Some(crate::Spool::new(folder_on_disk())),
    };
    let inner = Proxy::start(&Listeners { http, https }, state, settings).unwrap();
    TestProxy {
        inner,
        codes,
        suspects,
        http: http_address,
        https: https_address,
    }
}

/// A backend that echoes the request, and speaks HTTP/1.1 and HTTP/2.
async fn start_echo_backend() -> SocketAddr {
    async fn echo(request: Request<Incoming>) -> Result<Response<Full<Bytes>>, hyper::Error> {
        let mut echoed = format!(
            "{} {}\n",
            request.method(),
            request.uri().path_and_query().unwrap()
        );
        for (name, value) in request.headers() {
            echoed.extend([name.as_str(), ": ", value.to_str().unwrap(), "\n"]);
        }
        let body = request.into_body().collect().await?.to_bytes();
        echoed.extend(["bytes: ", &body.len().to_string(), "\n"]);
        Ok(Response::new(Full::from(echoed)))
    }
    let listener = bind_any_port().await;
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(async move {
                let builder = auto::Builder::new(TokioExecutor::new());
                let stream = TokioIo::new(stream);
                let _ = builder.serve_connection(stream, service_fn(echo)).await;
            });
        }
    });
    address
}

async fn bind_any_port() -> TcpListener {
    TcpListener::bind("127.0.0.1:0").await.unwrap()
}

/// An address on which no server listens.
async fn closed_address() -> SocketAddr {
    let listener = bind_any_port().await;
    listener.local_addr().unwrap()
}

/// Sends a raw request and reads the response until the connection closes.
async fn send_raw(to: SocketAddr, request: &str) -> String {
    let mut stream = TcpStream::connect(to).await.unwrap();
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = Vec::new();
    stream.read_to_end(&mut response).await.unwrap();
    String::from_utf8(response).unwrap()
}

/// Sends a GET request with a forged `X-Forwarded-For` and a hop-by-hop header. The proxy must remove both.
async fn get(to: SocketAddr, path: &str) -> String {
    let head = "Host: A.example.com:8080\r\nX-Forwarded-For: 8.8.8.8\r\nConnection: close, x-hop\r\nX-Hop: 1\r\n";
    send_raw(to, &format!("GET {path} HTTP/1.1\r\n{head}\r\n")).await
}

#[tokio::test]
async fn a_request_reaches_its_backend_with_forwarding_headers() {
    let proxy = start_proxy(vec![("/a", route(&[start_echo_backend().await]))]);
    let response = get(proxy.http, "/a/b?c=d").await;
    for part in [
        "HTTP/1.1 200",
        "GET /a/b?c=d\n",
        "host: A.example.com:8080\n",
        "x-forwarded-for: 127.0.0.1\n",
        "x-forwarded-proto: http\n",
        "x-forwarded-host: A.example.com:8080\n",
    ] {
        assert!(response.contains(part), "{part} in {response}");
    }
    assert!(
        !response.contains("x-hop") && !response.contains("8.8.8.8"),
        "{response}"
    );
    assert!(get(proxy.http, "/b").await.starts_with("HTTP/1.1 404"));
    let traversal = get(proxy.http, "/admin/..%2fa/b?c").await;
    assert!(traversal.starts_with("HTTP/1.1 400"), "{traversal}");
    let challenge_response = get(proxy.http, "/.well-known/acme-challenge/token").await;
    assert!(
        challenge_response.ends_with("proof"),
        "{challenge_response}"
    );
    proxy
        .inner
        .set(state(vec![("/b", route(&[start_echo_backend().await]))]));
    assert!(get(proxy.http, "/b").await.starts_with("HTTP/1.1 200"));
}

#[tokio::test]
async fn a_request_is_retried_on_another_endpoint_if_the_connection_is_refused() {
    let endpoints = [
        closed_address().await,
        closed_address().await,
        start_echo_backend().await,
    ];
    let proxy = start_proxy(vec![
        ("/", route(&endpoints)),
        ("/none", route(&endpoints[..2])),
    ]);
    for _ in 0..3 {
        let request =
            "POST / HTTP/1.1\r\nHost: a\r\nConnection: close\r\nContent-Length: 3\r\n\r\nabc";
        let response = send_raw(proxy.http, request).await;
        assert!(response.contains("bytes: 3"), "{response}");
    }
    assert!(get(proxy.http, "/none").await.starts_with("HTTP/1.1 502"));
}

#[tokio::test]
async fn an_http_1_0_backend_does_not_close_the_client_connection() {
    let listener = bind_any_port().await;
    let proxy = start_proxy(vec![("/", route(&[listener.local_addr().unwrap()]))]);
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let bytes_read = stream.read(&mut [0; 1_000]).await.unwrap();
            assert!(bytes_read > 0);
            stream
                .write_all(b"HTTP/1.0 200 OK\r\n\r\nold")
                .await
                .unwrap();
        }
    });
    let request_head = "GET / HTTP/1.1\r\nHost: a\r\n";
    let two_requests = format!("{request_head}\r\n{request_head}Connection: close\r\n\r\n");
    let responses = send_raw(proxy.http, &two_requests).await;
    assert_eq!(responses.matches("HTTP/1.1 200").count(), 2, "{responses}");
}

#[tokio::test]
async fn conditions_of_a_route_are_enforced() {
    let plain_route = route(&[start_echo_backend().await]);
    let silent_backend = bind_any_port().await;
    // Returns a copy of `plain_route` with one change.
    let modified = |change: fn(&mut Route)| {
        let mut route = plain_route.clone();
        change(&mut route);
        route
    };
    let proxy = start_proxy(vec![
        ("/tls", modified(|route| route.needs_tls = true)),
        (
            "/closed",
            modified(|route| route.closed_reason = Some("a reason".to_owned())),
        ),
        (
            "/inside",
            modified(|route| route.allowed_from = AddressRanges::parse("10.0.0.0/8")),
        ),
        (
            "/outside",
            modified(|route| route.denied_from = AddressRanges::parse("127.0.0.1")),
        ),
        (
            "/loopback",
            modified(|route| route.endpoints = ["localhost:80".to_owned()].into()),
        ),
        (
            "/users",
            modified(|route| route.users = Users::parse("r", "").ok().map(Arc::new)),
        ),
        ("/empty", modified(|route| route.endpoints = Arc::default())),
        ("/small", modified(|route| route.body_bytes_max = Some(2))),
        (
            "/silent",
            Route {
                read_timeout: Duration::from_millis(50),
                ..route(&[silent_backend.local_addr().unwrap()])
            },
        ),
    ]);
    for (path, code) in [
        ("/tls", 308),
        ("/closed", 503),
        ("/inside", 403),
        ("/outside", 403),
        ("/loopback", 502),
        ("/users", 401),
        ("/x/../inside", 400),
        ("/./inside", 403),
        ("/%69nside", 403),
        ("/empty", 503),
        ("/small", 200),
        ("/silent", 504),
    ] {
        let response = get(proxy.http, path).await;
        assert!(
            response.starts_with(&format!("HTTP/1.1 {code}")),
            "{path}: {response}"
        );
    }
    let codes = proxy.codes.0.lock().unwrap().clone();
    assert_eq!(codes[..6], [308, 503, 403, 403, 502, 401]);
    let location_header = format!(
        "Location: https://A.example.com:{}/tls?a\r\n",
        proxy.https.port()
    );
    assert!(get(proxy.http, "/tls?a").await.contains(&location_header));
}

#[tokio::test]
async fn a_body_that_is_too_long_is_refused_even_without_content_length() {
    let small_body_route = Route {
        body_bytes_max: Some(2),
        ..route(&[start_echo_backend().await])
    };
    let proxy = start_proxy(vec![("/small", small_body_route)]);
    let head = "POST /small HTTP/1.1\r\nHost: a\r\nConnection: close\r\n";
    for body in [
        "Content-Length: 3\r\n\r\nabc",
        "Transfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n0\r\n\r\n",
    ] {
        let response = send_raw(proxy.http, &format!("{head}{body}")).await;
        assert!(response.starts_with("HTTP/1.1 413"), "{response}");
    }
}

#[tokio::test]
async fn a_web_socket_carries_data_in_both_directions() {
    let listener = bind_any_port().await;
    let proxy = start_proxy(vec![("/", route(&[listener.local_addr().unwrap()]))]);
    tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            head.push(stream.read_u8().await.unwrap());
        }
        let head = String::from_utf8(head).unwrap().to_lowercase();
        assert!(head.contains("upgrade: websocket") && head.contains("connection: upgrade"));
        let switch_response =
            "HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\r\n";
        stream.write_all(switch_response.as_bytes()).await.unwrap();
        let (mut from, mut to) = stream.split();
        tokio::io::copy(&mut from, &mut to).await.unwrap();
    });
    let mut client = TcpStream::connect(proxy.http).await.unwrap();
    let upgrade = "GET / HTTP/1.1\r\nHost: a\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\r\n";
    client.write_all(upgrade.as_bytes()).await.unwrap();
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(client.read_u8().await.unwrap());
    }
    assert!(head.starts_with(b"HTTP/1.1 101"));
    for _ in 0..2 {
        client.write_all(b"ping").await.unwrap();
        let mut echo = [0; 4];
        client.read_exact(&mut echo).await.unwrap();
        assert_eq!(&echo, b"ping");
    }
}

#[tokio::test]
async fn an_http2_request_over_tls_reaches_a_grpc_backend() {
    let grpc = Route {
        protocol: Protocol::Grpc,
        ..route(&[start_echo_backend().await])
    };
    let proxy = start_proxy(vec![("/", grpc)]);
    let provider = Arc::new(kagero_http_client::tls_provider());
    let tls = ClientConfig::builder_with_provider(provider);
    let tls = tls.with_safe_default_protocol_versions().unwrap();
    let mut verifying_tls = tls
        .with_root_certificates(RootCertStore::empty())
        .with_no_client_auth();
    verifying_tls.alpn_protocols = vec![b"h2".to_vec()];
    let name = ServerName::try_from("a.example.com").unwrap();
    let stream = TcpStream::connect(proxy.https).await.unwrap();
    let handshake_result = TlsConnector::from(Arc::new(verifying_tls))
        .connect(name.clone(), stream)
        .await;
    assert!(
        handshake_result.is_err(),
        "a self-signed certificate must not be trusted"
    );

    let mut tls = crate::unverified_tls_config(None).unwrap();
    tls.alpn_protocols = vec![b"h2".to_vec()];
    let stream = TcpStream::connect(proxy.https).await.unwrap();
    let stream = TlsConnector::from(Arc::new(tls))
        .connect(name, stream)
        .await
        .unwrap();
    let handshake =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream));
    let (mut sender, connection) = handshake.await.unwrap();
    tokio::spawn(connection);
    let request = Request::post("https://a.example.com/pkg.Service/Method")
        .header(header::TE, "trailers")
        .header(header::COOKIE, "a=1")
        .header(header::COOKIE, "b=2")
        .body(Empty::<Bytes>::new());
    let response = sender.send_request(request.unwrap()).await.unwrap();
    assert_eq!(response.status(), 200);
    let echoed = response.into_body().collect().await.unwrap().to_bytes();
    let echoed = String::from_utf8(echoed.to_vec()).unwrap();
    assert!(echoed.starts_with("POST /pkg.Service/Method\n"), "{echoed}");
    assert!(echoed.contains("cookie: a=1; b=2\n"), "{echoed}");
    assert!(
        echoed.contains("te: trailers") && echoed.contains("x-forwarded-proto: https"),
        "{echoed}"
    );
}

/// Starts an authentication server, and returns the route to it. The test chooses the server's answer: the server uses
/// the request's cookie as the status code.
async fn start_auth_server() -> Route {
    async fn respond(request: Request<Incoming>) -> Result<Response<String>, hyper::Error> {
        let headers = request.headers();
        let get = |name: &str| headers.get(name).map_or("", |v| v.to_str().unwrap());
        let method_and_length = (get("x-original-method"), get("content-length"));
        assert_eq!(method_and_length, ("POST", ""));
        assert!(get("x-original-url").ends_with("/app?a"));
        assert_eq!(get("x_original_url"), "");
        let code = get("cookie").parse().unwrap_or(401);
        let reply = Response::builder().status(code);
        let reply = reply.header("x-user", "me").header("set-cookie", "new");
        Ok(reply.body(request.uri().to_string()).unwrap())
    }
    let listener = bind_any_port().await;
    let auth_route = route(&[listener.local_addr().unwrap()]);
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let builder = auto::Builder::new(TokioExecutor::new());
            let stream = TokioIo::new(stream);
            let _ = builder.serve_connection(stream, service_fn(respond)).await;
        }
    });
    auth_route
}

#[tokio::test]
async fn requests_behind_an_authentication_server_reach_all_endpoints() {
    let auth_server = route(&[start_echo_backend().await]);
    let auth = ExternalAuth::new("http://auth/", None, "", |_, _| Some(auth_server));
    let endpoints = [bind_any_port().await, bind_any_port().await];
    let mut route = route(&endpoints.each_ref().map(|one| one.local_addr().unwrap()));
    route.external_auth = auth.map(Arc::new);
    let proxy = start_proxy(vec![("/", route)]);
    let _clients = [(); 2].map(|()| tokio::spawn(get(proxy.http, "/")));
    let both = async { tokio::try_join!(endpoints[0].accept(), endpoints[1].accept()) };
    let both = tokio::time::timeout(Duration::from_secs(20), both).await;
    both.unwrap().unwrap();
}

#[tokio::test]
async fn an_authentication_server_decides_which_requests_pass() {
    let auth_server = start_auth_server().await;
    let plain_route = route(&[start_echo_backend().await]);
    let with_auth = |url: &str, sign_in| {
        let auth = ExternalAuth::new(url, sign_in, "x-user", |_, _| Some(auth_server.clone()));
        Route {
            external_auth: Some(Arc::new(auth.unwrap())),
            ..plain_route.clone()
        }
    };
    let proxy = start_proxy(vec![
        (
            "/app",
            with_auth("http://$host/auth/check", Some("http://$host/in")),
        ),
        ("/auth", auth_server.clone()),
        ("/fixed/app", with_auth("http://auth.example.com/", None)),
        ("/loop/app", with_auth("http://$host/loop/app", None)),
    ]);
    // The request has forged headers with the value `root`, which must not reach the backend.
    let post = async |path: &str, cookie: &str| {
        let head = "Host: a\r\nX-User: root\r\nX_User: root\r\nForwarded: for=root\r\nX_Real_IP: root\r\n\
                    X_Original_URL: /open\r\nConnection: close, x-user\r\nContent-Length: 3";
        let request = format!("POST {path}?a HTTP/1.1\r\n{head}\r\nCookie: {cookie}\r\n\r\nabc");
        send_raw(proxy.http, &request).await
    };
    for path in ["/app", "/fixed/app"] {
        let response = post(path, "200").await;
        assert!(response.starts_with("HTTP/1.1 200"), "{response}");
        assert!(
            response.contains("x-user: me\n") && !response.contains("root"),
            "{response}"
        );
        assert!(
            response.contains("bytes: 3") && response.contains("Set-Cookie: new"),
            "{response}"
        );
    }
    let response = post("/app", "401").await;
    assert!(response.starts_with("HTTP/1.1 302"), "{response}");
    assert!(
        response.contains("Location: http://a/in?rd=http%3A%2F%2Fa%2Fapp%3Fa\r\n"),
        "{response}"
    );
    for (path, cookie, code) in [
        ("/app", "403", 403),
        ("/app", "500", 500),
        ("/fixed/app", "401", 401),
        ("/loop/app", "200", 503),
    ] {
        let response = post(path, cookie).await;
        assert!(
            response.starts_with(&format!("HTTP/1.1 {code}")),
            "{path}: {response}"
        );
    }
}

#[tokio::test]
async fn streams_above_the_limit_per_client_are_reset() {
    let silent_backend = bind_any_port().await;
    let proxy = start_proxy(vec![("/", route(&[silent_backend.local_addr().unwrap()]))]);
    let stream = TokioIo::new(TcpStream::connect(proxy.http).await.unwrap());
    let handshake = hyper::client::conn::http2::handshake(TokioExecutor::new(), stream);
    let (mut sender, connection) = handshake.await.unwrap();
    tokio::spawn(connection);
    // Send 26 requests. One client may have only 25 requests at once, which is a quarter of `connections_max` (100).
    let mut pending_responses = tokio::task::JoinSet::new();
    for _ in 0..26 {
        let request = Request::get("http://a/").body(Empty::<Bytes>::new());
        pending_responses.spawn(sender.send_request(request.unwrap()));
    }
    assert!(
        pending_responses
            .join_next()
            .await
            .unwrap()
            .unwrap()
            .is_err()
    );
}

#[tokio::test]
async fn neither_a_malformed_host_nor_an_upgrade_bypasses_the_rules() {
    let proxy = start_proxy(vec![("/", route(&[start_echo_backend().await]))]);
    for (host, code) in [
        ("u@a", 400),
        ("a:x", 400),
        ("a/b?", 400),
        ("[::1]", 200),
        ("[::1]:80", 200),
    ] {
        let head = format!("Host: {host}\r\nUpgrade: h2c\r\nConnection: close");
        let response = send_raw(proxy.http, &format!("GET / HTTP/1.1\r\n{head}\r\n\r\n")).await;
        assert!(
            response.starts_with(&format!("HTTP/1.1 {code}")),
            "{response}"
        );
        assert!(!response.contains("h2c"), "{response}");
    }
}

#[tokio::test]
async fn the_read_buffer_for_backends_is_small() {
    let listener = bind_any_port().await;
    let proxy = start_proxy(vec![("/", route(&[listener.local_addr().unwrap()]))]);
    tokio::spawn(async move {
        // A response head must fit into the proxy's read buffer. This head has 300 KiB, so a 502 shows that the buffer
        // is smaller.
        let head = format!("HTTP/1.1 204 \r\nA: {}\r\n\r\n", "a".repeat(300 << 10));
        while let Ok((mut stream, _)) = listener.accept().await {
            assert!(stream.read(&mut [0; 1_000]).await.unwrap() > 0);
            let _ = stream.write_all(head.as_bytes()).await;
        }
    });
    assert!(get(proxy.http, "/").await.starts_with("HTTP/1.1 502"));
}
