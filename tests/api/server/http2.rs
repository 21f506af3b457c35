//! Tests that a stream of HTTP/2 has the limits of a connection of HTTP/1.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use h2::client::SendRequest;
use h2::{Reason, RecvStream};
use hyper::{Request, Response};
use kagero::http::State;
use kagero::resource::limits::HEAD_BYTES_MAX;
use serde_json::json;
use tokio::time::{pause, sleep, timeout};

use super::{TIMEOUT, code_and_body, json_of, request, send, watch_count};
use crate::fixtures::in_memory::Server;

const NAMESPACES: &str = "/api/v1/namespaces";
const WATCH: &str = "/api/v1/namespaces?watch=true";

struct Client {
    sender: SendRequest<Bytes>,
    connection: tokio::task::JoinHandle<Result<(), h2::Error>>,
}

impl Client {
    /// Like Go's, its connection's window is so large that an unread stream blocks no other.
    async fn connect(server: &Server) -> Self {
        #[expect(clippy::disallowed_methods, reason = "a test's own client")]
        let mut builder = h2::client::Builder::new();
        let handshake = builder
            .initial_connection_window_size(1 << 30)
            .handshake(server.stream().await);
        let (sender, connection) = handshake.await.unwrap();
        Self {
            sender,
            connection: actix_rt::spawn(connection),
        }
    }

    async fn send(
        &self,
        head: hyper::http::request::Builder,
        body: Bytes,
    ) -> Result<Response<RecvStream>, h2::Error> {
        let mut sender = self.sender.clone().ready().await?;
        let (response, mut upload) =
            sender.send_request(head.body(()).unwrap(), body.is_empty())?;
        if !body.is_empty() {
            upload.send_data(body, true)?;
        }
        timeout(TIMEOUT, response)
            .await
            .expect("the server should answer in time")
    }

    async fn get(&self, path: &str) -> Response<RecvStream> {
        self.send(get(path), Bytes::new()).await.unwrap()
    }

    async fn create(&self, name: &str, bytes: usize) {
        let body = json!({"metadata": {"name": name, "annotations": {"a": "x".repeat(bytes)}}});
        let created = self.send(get(NAMESPACES).method("POST"), body.to_string().into());
        let created = created.await.unwrap();
        assert_eq!(created.status(), 201);
        read_all(created).await.unwrap();
    }
}

fn get(path: &str) -> hyper::http::request::Builder {
    Request::get(format!("https://test{path}"))
}

async fn read_all(response: Response<RecvStream>) -> Result<Bytes, h2::Error> {
    let (mut body, mut all) = (response.into_body(), Vec::new());
    while let Some(piece) = timeout(TIMEOUT, body.data())
        .await
        .expect("the response should end")
    {
        let piece = piece?;
        body.flow_control().release_capacity(piece.len())?;
        all.extend_from_slice(&piece);
    }
    Ok(all.into())
}

async fn await_watches(server: &Server, count: u64) {
    let mut client = server.client().await;
    let reached = async {
        while watch_count(&mut client).await != count {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(TIMEOUT, reached)
        .await
        .expect("the number of watches");
}

#[actix_web::test]
async fn writes_lists_and_watches_share_a_connection() {
    let server = Server::start();
    let client = Client::connect(&server).await;
    let mut events = client.get(WATCH).await.into_body();
    client.create("small", 1).await;
    let line = events.data().await.unwrap().unwrap();
    assert_eq!(json_of(&line)["object"]["metadata"]["name"], "small");
    // These exceed all windows, and nobody reads the watch meanwhile.
    let names = ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j"];
    futures::future::join_all(names.map(|name| client.create(name, 200_000))).await;
    let list = read_all(client.get(NAMESPACES).await).await.unwrap();
    assert_eq!(json_of(&list)["items"].as_array().unwrap().len(), 11);
    let head = client.send(get("/healthz").method("HEAD"), Bytes::new());
    assert!(head.await.unwrap().body().is_end_stream());
}

#[actix_web::test]
async fn a_watch_ends_with_its_stream_or_its_connection() {
    let server = Server::start();
    let client = Client::connect(&server).await;
    let (first, _second) = (client.get(WATCH).await, client.get(WATCH).await);
    await_watches(&server, 2).await;
    drop(first);
    await_watches(&server, 1).await;
    client.connection.abort();
    await_watches(&server, 0).await;
}

#[actix_web::test]
async fn an_unread_response_is_reset_but_a_quiet_watch_stays() {
    let server = Server::start();
    let client = Client::connect(&server).await;
    for name in ["a", "b", "c"] {
        client.create(name, 200_000).await;
    }
    let mut quiet = client
        .get(&format!("{WATCH}&fieldSelector=metadata.name%3Dlate"))
        .await;
    let mut unread = Vec::new();
    for path in [WATCH, NAMESPACES, "/api/v1/namespaces/a"] {
        unread.push(client.get(path).await);
    }
    pause();
    sleep(Duration::from_secs(300)).await;
    tokio::time::resume();
    for response in unread {
        assert_eq!(
            read_all(response).await.unwrap_err().reason(),
            Some(Reason::CANCEL)
        );
    }
    client.create("late", 1).await;
    quiet.body_mut().data().await.unwrap().unwrap();
}

#[actix_web::test]
async fn streams_count_as_connections_and_the_oldest_is_closed() {
    let server = Server::start_with_limit(5);
    let client = Client::connect(&server).await;
    let mut watches = Vec::new();
    for _ in 0..6 {
        watches.push(client.get(WATCH).await);
    }
    for oldest in watches.drain(..2) {
        assert_eq!(
            read_all(oldest).await.unwrap_err().reason(),
            Some(Reason::CANCEL)
        );
    }
    // The connection that asks takes the place of one more.
    await_watches(&server, 3).await;
}

#[actix_web::test]
async fn overlong_heads_and_bodies_are_refused_and_the_connection_goes_on() {
    let server = Server::start();
    let client = Client::connect(&server).await;
    let long = get("/healthz").header("a", "a".repeat(HEAD_BYTES_MAX));
    let many = (0..101).fold(get("/healthz"), |head, _| head.header("a", "a"));
    let post = |path| get(path).method("POST");
    for (head, body_bytes, code) in [
        (long, 0, 431),
        (many, 0, 431),
        (post(NAMESPACES), 10_000_000, 413),
        (post("/healthz"), 1_000_000, 405),
        (get("/healthz"), 0, 200),
    ] {
        let response = client.send(head, vec![b' '; body_bytes].into()).await;
        assert_eq!(response.unwrap().status(), code);
    }
    assert_eq!(client.sender.current_max_send_streams(), 128);
}

#[actix_web::test]
async fn the_authority_is_checked_like_a_host() {
    let server = Server::start();
    let client = Client::connect(&server).await;
    let head =
        Request::get(format!("http://rebound.example.com{NAMESPACES}")).header("host", "localhost");
    assert_eq!(client.send(head, Bytes::new()).await.unwrap().status(), 403);
}

#[actix_web::test]
async fn a_node_that_is_not_ready_ends_its_watches_and_then_their_connections() {
    let readiness = Rc::new(Cell::new(Ok(())));
    let shared = readiness.clone();
    let server = Server::start_changed(|state| State {
        readiness: Rc::new(move || shared.get().map_err(str::to_owned)),
        ..state
    });
    let (client, mut old_client) = (Client::connect(&server).await, server.client().await);
    let watch = client.get(WATCH).await;
    let old_watch = send(&mut old_client, request("GET", WATCH, "")).await;
    pause();
    for (state, seconds) in [(Err("an election"), 3), (Ok(()), 10)] {
        readiness.set(state);
        sleep(Duration::from_secs(seconds)).await;
    }
    await_watches(&server, 2).await;

    readiness.set(Err("no leader"));
    read_all(watch).await.unwrap();
    timeout(TIMEOUT, code_and_body(old_watch)).await.unwrap();
    let old_watch = send(&mut old_client, request("GET", WATCH, "")).await;
    assert_eq!(old_watch.headers()["connection"], "close");
    read_all(client.get(WATCH).await).await.unwrap();
    timeout(TIMEOUT, client.connection)
        .await
        .unwrap()
        .unwrap()
        .unwrap();
}
