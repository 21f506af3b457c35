//! Tests the API's server over in-memory streams: how it reads requests, and when it closes connections.

mod http2;
mod logs;
mod watches;

use std::cell::Cell;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1::SendRequest;
use hyper::{Request, Response};
use kagero::env::clock::{Clock, SystemClock};
use kagero::resource::limits::{HEAD_BYTES_MAX, PATH_BYTES_MAX, QUERY_BYTES_MAX};
use proptest::prelude::*;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

use crate::fixtures::in_memory::{PIPE_BYTES, Server};

const TIMEOUT: Duration = Duration::from_secs(20);

fn request(method: &str, uri: &str, body: impl Into<Bytes>) -> Request<Full<Bytes>> {
    let builder = Request::builder()
        .method(method)
        .uri(uri)
        .header("host", "test");
    builder.body(Full::new(body.into())).unwrap()
}

async fn send(
    client: &mut SendRequest<Full<Bytes>>,
    request: Request<Full<Bytes>>,
) -> Response<Incoming> {
    let answered = async {
        client.ready().await.unwrap();
        client.send_request(request).await.unwrap()
    };
    tokio::time::timeout(TIMEOUT, answered)
        .await
        .expect("the server should answer in time")
}

/// Returns the status code and the complete body.
async fn code_and_body(response: Response<Incoming>) -> (u16, Bytes) {
    let code = response.status().as_u16();
    (
        code,
        response.into_body().collect().await.unwrap().to_bytes(),
    )
}

fn json_of(body: &Bytes) -> Value {
    serde_json::from_slice(body).unwrap()
}

#[actix_web::test]
async fn one_connection_serves_many_requests_even_if_some_fail() {
    let server = Server::start();
    let mut client = server.client().await;
    for _ in 0..3 {
        let (code, body) =
            code_and_body(send(&mut client, request("GET", "/healthz", "")).await).await;
        assert_eq!((code, &body[..]), (200, &b"ok"[..]));
        let (code, body) =
            code_and_body(send(&mut client, request("POST", "/api/v1/frogs", "{}")).await).await;
        assert_eq!((code, &json_of(&body)["kind"]), (404, &json!("Status")));
    }
}

#[actix_web::test]
async fn an_upgrade_request_for_a_missing_pod_is_refused_at_once() {
    let server = Server::start();
    let path = "/api/v1/namespaces/default/pods/web/exec?command=ls";
    for (method, protocol) in [("GET", "websocket"), ("POST", "SPDY/3.1")] {
        let mut client = server.client().await;
        let mut request = request(method, path, "");
        request
            .headers_mut()
            .insert("connection", "Upgrade".parse().unwrap());
        request
            .headers_mut()
            .insert("upgrade", protocol.parse().unwrap());
        let (code, body) = code_and_body(send(&mut client, request).await).await;
        assert_eq!((code, &json_of(&body)["kind"]), (404, &json!("Status")));
    }
}

/// `curl --http2` offers an upgrade to HTTP/2 with every request. The request's body must not be lost.
#[actix_web::test]
async fn a_request_that_offers_another_protocol_keeps_its_body() {
    let server = Server::start();
    let with_h2c_offer = |method, path, body: Value| {
        let mut request = request(method, path, body.to_string());
        let headers = request.headers_mut();
        headers.insert("connection", "Upgrade, HTTP2-Settings".parse().unwrap());
        headers.insert("upgrade", "h2c".parse().unwrap());
        headers.insert("http2-settings", "AAMAAABk".parse().unwrap());
        request
    };
    let create = with_h2c_offer(
        "POST",
        "/api/v1/namespaces",
        json!({"metadata": {"name": "a"}}),
    );
    let (code, _) = code_and_body(send(&mut server.client().await, create).await).await;
    assert_eq!(code, 201);
    let path = "/api/v1/namespaces/a";
    let dry_run_delete = with_h2c_offer("DELETE", path, json!({"dryRun": ["All"]}));
    let (code, _) = code_and_body(send(&mut server.client().await, dry_run_delete).await).await;
    assert_eq!(code, 200);
    let found = send(&mut server.client().await, request("GET", path, "")).await;
    let (code, body) = code_and_body(found).await;
    assert_eq!(code, 200);
    assert!(json_of(&body)["metadata"]["deletionTimestamp"].is_null());
}

#[actix_web::test]
async fn an_overlong_body_is_refused_with_a_message() {
    let server = Server::start();
    let mut client = server.client().await;
    let huge = request("POST", "/api/v1/namespaces", vec![b' '; 10_000_000]);
    let (code, body) = code_and_body(send(&mut client, huge).await).await;
    assert_eq!(code, 413);
    assert_eq!(json_of(&body)["reason"], "RequestEntityTooLarge");
    let mut other = server.client().await;
    let response = send(&mut other, request("GET", "/healthz", "")).await;
    assert_eq!(code_and_body(response).await.0, 200);
}

#[actix_web::test]
async fn bytes_other_than_http_are_refused() {
    let server = Server::start();
    let mut stream = server.stream().await;
    stream
        .write_all(b"\x16\x03\x01 this is no HTTP\r\n\r\n")
        .await
        .unwrap();
    let mut answer = Vec::new();
    let read = tokio::time::timeout(TIMEOUT, stream.read_to_end(&mut answer)).await;
    read.expect("the connection should end in time").unwrap();
    assert!(
        answer.starts_with(b"HTTP/1.1 400"),
        "{}",
        String::from_utf8_lossy(&answer)
    );
}

/// Number of open watches, according to the server's metrics.
async fn watch_count(client: &mut SendRequest<Full<Bytes>>) -> u64 {
    let (_, body) = code_and_body(send(client, request("GET", "/metrics", "")).await).await;
    let text = String::from_utf8(body.to_vec()).unwrap();
    let mut lines = text
        .lines()
        .filter(|line| line.starts_with("apiserver_longrunning_requests{"));
    let value = lines.next().and_then(|line| line.rsplit(' ').next());
    value.map_or(0, |value| value.parse().unwrap())
}

#[actix_web::test]
async fn an_idle_watch_ends_with_its_client() {
    let server = Server::start();
    let mut metrics_client = server.client().await;
    let mut client = server.client().await;
    let watch = request("GET", "/api/v1/namespaces?watch=true", "");
    let response = send(&mut client, watch).await;
    assert_eq!(
        response.status(),
        200,
        "the response head should arrive before the first event"
    );
    assert_eq!(watch_count(&mut metrics_client).await, 1);
    drop((client, response));
    let closed = async { while watch_count(&mut metrics_client).await > 0 {} };
    tokio::time::timeout(TIMEOUT, closed)
        .await
        .expect("the watch should end with its client");
}

#[actix_web::test]
async fn a_watch_ends_even_if_its_client_reads_nothing() {
    let server = Server::start();
    let mut metrics_client = server.client().await;
    // Create more data than fits into the stream, so that the server cannot finish writing.
    for n in 0..20 {
        let annotations = json!({"a": "x".repeat(100_000)});
        let body = json!({"metadata": {"name": format!("n{n}"), "annotations": annotations}});
        let create = request("POST", "/api/v1/namespaces", body.to_string());
        assert_eq!(
            code_and_body(send(&mut metrics_client, create).await)
                .await
                .0,
            201
        );
    }
    let mut stream = server.stream().await;
    let head = "GET /api/v1/namespaces?watch=true&timeoutSeconds=1 HTTP/1.1\r\nhost: test\r\n\r\n";
    stream.write_all(head.as_bytes()).await.unwrap();
    let opened = async { while watch_count(&mut metrics_client).await == 0 {} };
    tokio::time::timeout(TIMEOUT, opened).await.unwrap();
    let ended = async { while watch_count(&mut metrics_client).await > 0 {} };
    tokio::time::timeout(TIMEOUT, ended)
        .await
        .expect("the unread watch should end");
}

#[actix_web::test]
async fn events_arrive_as_they_happen() {
    let server = Server::start();
    let mut watcher = server.client().await;
    let watch = request("GET", "/api/v1/namespaces?watch=true", "");
    let mut events = send(&mut watcher, watch).await.into_body();
    let mut writer = server.client().await;
    for name in ["a", "b"] {
        let body = json!({"metadata": {"name": name}}).to_string();
        let (code, _) =
            code_and_body(send(&mut writer, request("POST", "/api/v1/namespaces", body)).await)
                .await;
        assert_eq!(code, 201);
        let frame = tokio::time::timeout(TIMEOUT, events.frame())
            .await
            .expect("an event should arrive in time");
        let line = frame.unwrap().unwrap().into_data().unwrap();
        assert_eq!(json_of(&line)["object"]["metadata"]["name"], name);
    }
}

/// Sends these bytes and reads until the server closes the connection.
async fn send_raw(server: &Server, bytes: &[u8]) -> String {
    let (mut read, mut write) = tokio::io::split(server.stream().await);
    let mut answer = Vec::new();
    let send = async {
        // The server may close the connection before it has read everything.
        let _ = write.write_all(bytes).await;
    };
    let both = async { tokio::join!(send, read.read_to_end(&mut answer)) };
    let ((), ended) = tokio::time::timeout(TIMEOUT, both)
        .await
        .expect("the connection should end in time");
    ended.unwrap();
    String::from_utf8(answer).unwrap()
}

async fn assert_alive(server: &Server) {
    let healthy = send(&mut server.client().await, request("GET", "/healthz", "")).await;
    assert_eq!(code_and_body(healthy).await.0, 200);
}

/// The head of a request is its request line and its headers. In an earlier version, a header name of 65,536 bytes
/// crashed the process.
#[actix_web::test]
async fn an_overlong_request_head_is_refused() {
    let server = Server::start();
    let head = |name_bytes: usize, value_bytes: usize| {
        let (name, value) = ("a".repeat(name_bytes), "b".repeat(value_bytes));
        format!("GET /healthz HTTP/1.1\r\nhost: a\r\nconnection: close\r\n{name}: {value}\r\n\r\n")
    };
    let overhead = head(0, 0).len();
    let longest = HEAD_BYTES_MAX - overhead - 1;
    for (name, value) in [(1, longest), (longest, 1)] {
        let within = send_raw(&server, head(name, value).as_bytes()).await;
        assert!(within.starts_with("HTTP/1.1 200 "), "{name}: {within}");
    }
    for (name, value) in [
        (1, HEAD_BYTES_MAX),
        (HEAD_BYTES_MAX, 1),
        (65_535, 1),
        (65_536, 1),
        (70_000, 1),
        (130_000, 1),
        (1, 10_000_000),
    ] {
        let beyond = send_raw(&server, head(name, value).as_bytes()).await;
        assert!(beyond.starts_with("HTTP/1.1 431 "), "{name}: {beyond}");
        assert_alive(&server).await;
    }
}

#[actix_web::test]
async fn urls_are_bounded_before_they_are_parsed() {
    let server = Server::start();
    let mut client = server.client().await;
    let query = format!("/healthz?{}", "a".repeat(QUERY_BYTES_MAX));
    let response = send(&mut client, request("GET", &query, "")).await;
    assert_eq!(code_and_body(response).await.0, 200);
    for (bytes, expected) in [
        (PATH_BYTES_MAX, 404),
        (PATH_BYTES_MAX + 1, 400),
        (40_000, 400),
    ] {
        let path = "/a".repeat(bytes / 2) + &"/".repeat(bytes % 2);
        let (code, body) = code_and_body(send(&mut client, request("GET", &path, "")).await).await;
        assert_eq!(code, expected);
        let message = json_of(&body)["message"].to_string();
        assert_eq!(
            message.contains("path: Too long"),
            expected == 400,
            "{message}"
        );
    }
}

/// An earlier version kept reading the requests that followed a watch on the same connection. 128 KB of such requests
/// took 30 MB of memory.
#[actix_web::test]
async fn requests_pipelined_after_a_watch_are_not_read() {
    let server = Server::start();
    let mut stream = open_watch(&server, "", "").await;
    let pipelined = b"GET / HTTP/1.1\r\nhost:\r\n\r\n".repeat(100);
    let mut sent_bytes = 0;
    let send_all = async {
        while sent_bytes < 1_000_000 {
            sent_bytes += stream.write(&pipelined).await.unwrap();
        }
    };
    let send_result = tokio::time::timeout(Duration::from_millis(500), send_all).await;
    assert!(
        send_result.is_err(),
        "the server read all pipelined requests"
    );
    // The stream buffers `PIPE_BYTES`. The server takes at most 16 KiB in one read, plus 1 KiB of read-ahead.
    assert!(
        sent_bytes <= PIPE_BYTES + 17 * 1024,
        "{sent_bytes} bytes were read"
    );
    assert_alive(&server).await;
}

/// An earlier version answered all requests of one client before any other task could run, even Raft.
#[actix_web::test]
async fn other_tasks_run_between_the_requests_of_one_client() {
    const REQUESTS: usize = 300;
    let server = Server::start();
    let other_task_turns = Rc::new(Cell::new(0));
    let turns = other_task_turns.clone();
    let other_task = actix_rt::spawn(async move {
        loop {
            turns.set(turns.get() + 1);
            tokio::task::yield_now().await;
        }
    });
    let mut requests = "GET /healthz HTTP/1.1\r\nhost: a\r\n\r\n".repeat(REQUESTS - 1);
    requests += "GET /healthz HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n";
    let answers = send_raw(&server, requests.as_bytes()).await;
    other_task.abort();
    assert_eq!(answers.matches("HTTP/1.1 200 ").count(), REQUESTS);
    assert!(
        other_task_turns.get() > REQUESTS / 2,
        "{} turns",
        other_task_turns.get()
    );
}

/// A clock that advances each time it is read, as if all work took a long time.
struct AdvancingClock {
    readings: Cell<u32>,
    system: SystemClock,
}

impl Clock for AdvancingClock {
    fn now(&self) -> Duration {
        self.readings.set(self.readings.get() + 1);
        Duration::from_millis(20) * self.readings.get()
    }

    fn wall_time(&self) -> jiff::Timestamp {
        self.system.wall_time()
    }

    fn since_boot(&self) -> Duration {
        self.system.since_boot()
    }
}

/// An earlier version served all waiting clients before any other task could run, even Raft.
#[actix_web::test]
async fn other_tasks_run_between_the_requests_of_many_clients() {
    const CLIENTS: usize = 90;
    let (readings, system) = (Cell::new(0), SystemClock::new());
    let server = Server::start_with(CLIENTS, Rc::new(AdvancingClock { readings, system }));
    let mut streams = Vec::new();
    for _ in 0..CLIENTS {
        streams.push(server.stream().await);
    }
    let other_task_turns = Rc::new(Cell::new(0));
    let turns = other_task_turns.clone();
    let other_task = actix_rt::spawn(poll_fn::<(), _>(move |cx| {
        turns.set(turns.get() + 1);
        cx.waker().wake_by_ref();
        Poll::Pending
    }));
    for stream in &mut streams {
        let request = b"GET /healthz HTTP/1.1\r\nhost: a\r\n\r\n";
        stream.write_all(request).await.unwrap();
    }
    for stream in &mut streams {
        assert_answered(stream).await;
    }
    other_task.abort();
    assert!(
        other_task_turns.get() >= CLIENTS,
        "{} turns",
        other_task_turns.get()
    );
}

#[actix_web::test]
async fn idle_connections_do_not_block_new_clients() {
    let server = Server::start_with_limit(4);
    let mut streams = Vec::new();
    for partial_request in [
        "",
        "GET /healthz",
        "GET /healthz HTTP/1.1\r\nhost: a\r\n\r\nGET /heal",
        "GET /api/v1/namespaces?watch=true HTTP/1.1\r\nhost: a\r\n\r\n",
    ]
    .repeat(5)
    {
        let mut stream = server.stream().await;
        stream.write_all(partial_request.as_bytes()).await.unwrap();
        streams.push(stream);
        assert_alive(&server).await;
    }
    // The server closed the first connections to make room for the others.
    let mut rest = Vec::new();
    let ended = tokio::time::timeout(TIMEOUT, streams[0].read_to_end(&mut rest)).await;
    assert_eq!(ended.expect("the connection is closed").unwrap(), 0);
}

/// Opens a watch that gets no events. The request has these additional `headers`, and `trailing` is sent after it.
async fn open_watch(server: &Server, headers: &str, trailing: &str) -> DuplexStream {
    let mut stream = server.stream().await;
    let request = "GET /api/v1/namespaces?watch=true HTTP/1.1\r\nhost: a\r\n";
    let request = format!("{request}{headers}\r\n{trailing}");
    stream.write_all(request.as_bytes()).await.unwrap();
    assert_answered(&mut stream).await;
    stream
}

async fn assert_answered(stream: &mut DuplexStream) {
    let mut head = [0; 12];
    let read = tokio::time::timeout(TIMEOUT, stream.read_exact(&mut head));
    read.await
        .expect("the server should answer in time")
        .unwrap();
    assert_eq!(&head, b"HTTP/1.1 200");
}

/// Without help, hyper does not notice that a client has disconnected if unread bytes follow the request.
#[actix_web::test]
async fn an_idle_watch_ends_with_its_client_despite_trailing_bytes() {
    let server = Server::start();
    let mut metrics_client = server.client().await;
    for (headers, trailing) in [
        ("", "x"),
        ("", "GET /healthz HTTP/1.1\r\nhost: a\r\n\r\n"),
        ("content-length: 1\r\n", "xy"),
    ] {
        let stream = open_watch(&server, headers, trailing).await;
        assert_eq!(watch_count(&mut metrics_client).await, 1);
        drop(stream);
        let closed = async { while watch_count(&mut metrics_client).await > 0 {} };
        let closed = tokio::time::timeout(TIMEOUT, closed).await;
        assert!(closed.is_ok(), "{headers:?} {trailing:?}");
    }
}

/// The server limits the total size of the request heads (request line and headers) that are still arriving. The head
/// of an open watch has arrived completely, so it must no longer count towards that limit. Together, the 800 heads in
/// this test exceed the limit, and `open_watch` asserts that each watch is answered.
#[actix_web::test]
async fn open_watches_do_not_count_against_the_limit_for_request_heads() {
    let server = Server::start_with_limit(1_000);
    let long_header = format!("a: {}\r\n", "b".repeat(HEAD_BYTES_MAX - 1_000));
    let mut watches = Vec::new();
    for _ in 0..800 {
        watches.push(open_watch(&server, &long_header, "x").await);
    }
}

/// In an earlier version, each new connection evicted the previous connection, which had not yet sent its request.
#[actix_web::test]
async fn clients_that_connect_at_once_to_a_full_server_are_all_answered() {
    let server = Server::start_with_limit(8);
    let mut watches = Vec::new();
    for _ in 0..8 {
        watches.push(open_watch(&server, "", "").await);
    }
    let mut streams = Vec::new();
    for _ in 0..5 {
        streams.push(server.stream().await);
    }
    server.await_accepted().await;
    for stream in &mut streams {
        let request = b"GET /healthz HTTP/1.1\r\nhost: a\r\n\r\n";
        stream.write_all(request).await.unwrap();
        assert_answered(stream).await;
    }
}

#[actix_web::test]
async fn a_client_gets_its_answer_although_its_body_is_not_read() {
    let server = Server::start();
    let head = "POST /version HTTP/1.1\r\nhost: a\r\ncontent-length: 9000000\r\n\r\n";
    let answer = send_raw(
        &server,
        (head.to_owned() + &" ".repeat(9_000_000)).as_bytes(),
    )
    .await;
    assert!(answer.starts_with("HTTP/1.1 405 "), "{answer}");
    assert!(answer.contains("connection: close\r\n"), "{answer}");
}

/// Returns pipelined requests with and without bodies. For each request except the last, also returns a text that its
/// answer must contain. The POST requests create namespaces with invalid names, so each answer is an error that quotes
/// the name.
fn pipelined_requests() -> (String, Vec<String>) {
    let post = "POST /api/v1/namespaces HTTP/1.1\r\nhost: a\r\n";
    let body = |name: &str| format!(r#"{{"metadata":{{"name":"{name}"}}}}"#);
    let with_length = |name: &str| {
        let body = body(name);
        format!("{post}content-length: {}\r\n\r\n{body}", body.len())
    };
    let in_chunks = |name: &str| {
        let body = body(name);
        let (first, second) = body.split_at(9);
        let (first_bytes, second_bytes) = (first.len(), second.len());
        format!(
            "{post}transfer-encoding: chunked\r\n\r\n\
             {first_bytes:x}\r\n{first}\r\n{second_bytes:X};a=b\r\n{second}\r\n0\r\n\r\n"
        )
    };
    let (mut requests, mut expected_texts) = (Vec::new(), Vec::new());
    for n in 0..4 {
        let (first_name, second_name) = (format!("Bad_{n}"), format!("Worse_{n}"));
        requests.extend([
            with_length(&first_name),
            "GET /version HTTP/1.1\r\nhost: a\r\n\r\n".to_owned(),
            in_chunks(&second_name),
        ]);
        expected_texts.extend([first_name, "gitVersion".to_owned(), second_name]);
    }
    requests.push("GET /healthz HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n".to_owned());
    (requests.concat(), expected_texts)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 32, failure_persistence: None, ..ProptestConfig::default() })]

    /// Requests are answered in their order, no matter how the client splits its bytes.
    #[test]
    fn split_requests_are_answered_in_order(piece_sizes in prop::collection::vec(1_usize..400, 1..20)) {
        let (requests, expected_texts) = pipelined_requests();
        let answers = actix_rt::System::new().block_on(async {
            let server = Server::start();
            let (mut read, mut write) = tokio::io::split(server.stream().await);
            let mut rest = requests.as_bytes();
            let send = async {
                for size in piece_sizes.into_iter().cycle() {
                    let (next, later) = rest.split_at(size.min(rest.len()));
                    write.write_all(next).await.unwrap();
                    tokio::task::yield_now().await;
                    rest = later;
                    if rest.is_empty() {
                        break;
                    }
                }
            };
            let mut answers = String::new();
            let both = async { tokio::join!(send, read.read_to_string(&mut answers)) };
            tokio::time::timeout(TIMEOUT, both).await.unwrap().1.unwrap();
            answers
        });
        prop_assert_eq!(answers.matches("HTTP/1.1 ").count(), expected_texts.len() + 1);
        let mut rest = &answers[..];
        for expected_text in expected_texts {
            let found = rest.find(&expected_text);
            prop_assert!(found.is_some(), "no {} in its place: {}", expected_text, answers);
            rest = &rest[found.unwrap()..];
        }
        prop_assert!(rest.ends_with("ok"), "{}", answers);
    }
}
