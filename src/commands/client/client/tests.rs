//! Tests the client against scripted servers on in-memory pipes: responses, errors, timeouts, and watch events that
//! arrive in several chunks.

use std::cell::RefCell;
use std::io;

use async_trait::async_trait;
use kagero_transport::network::{BoxStream, Listener};
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::task::LocalSet;

use super::*;

/// A network with one connection. The test holds the server's end of that connection.
struct SingleConnectionNetwork(RefCell<Option<DuplexStream>>);

#[async_trait(?Send)]
impl Network for SingleConnectionNetwork {
    async fn listen(&self, _address: &str) -> io::Result<Box<dyn Listener>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    async fn connect(&self, _address: &str) -> io::Result<BoxStream> {
        let pipe = self.0.borrow_mut().take();
        let pipe = pipe.ok_or(io::ErrorKind::ConnectionRefused)?;
        Ok(Box::new(pipe))
    }
}

fn client_and_server() -> (Client, DuplexStream) {
    let (client_end, server_end) = tokio::io::duplex(64 << 10);
    let network = Rc::new(SingleConnectionNetwork(RefCell::new(Some(client_end))));
    (Client::new(network, "api:6443"), server_end)
}

/// Reads the head and the body of one request.
async fn read_request(server: &mut DuplexStream) -> String {
    let mut received = Vec::new();
    loop {
        let mut chunk = [0; 1_024];
        let count = server.read(&mut chunk).await.unwrap();
        received.extend_from_slice(&chunk[..count]);
        let text = String::from_utf8(received.clone()).unwrap();
        let Some((head, body)) = text.split_once("\r\n\r\n") else {
            continue;
        };
        let length = head
            .lines()
            .find_map(|line| line.strip_prefix("content-length: "));
        if body.len() >= length.map_or(0, |length| length.parse().unwrap()) {
            return text;
        }
    }
}

async fn respond(server: &mut DuplexStream, status: &str, body: &str) {
    let length = body.len();
    let text = format!("HTTP/1.1 {status}\r\ncontent-length: {length}\r\n\r\n{body}");
    server.write_all(text.as_bytes()).await.unwrap();
}

#[tokio::test]
async fn patch_sends_the_right_content_type_and_returns_the_patched_object() {
    let test = async {
        let (client, mut server) = client_and_server();
        let path = "/api/v1/namespaces/default/configmaps/a";
        let serve = async {
            let request = read_request(&mut server).await;
            respond(&mut server, "200 OK", r#"{"data":{"k":"w"}}"#).await;
            request
        };
        let change = json!({"data": {"k": "w"}});
        let (request, object) = tokio::join!(serve, client.patch(path, Patch::Merge, &change));
        assert!(request.starts_with(&format!("PATCH {path} HTTP/1.1\r\n")));
        assert!(request.contains("content-type: application/merge-patch+json\r\n"));
        assert!(request.contains("host: api:6443\r\n"));
        assert!(request.ends_with(r#"{"data":{"k":"w"}}"#));
        assert_eq!(object.unwrap()["data"]["k"], "w");
    };
    LocalSet::new().run_until(test).await;
}

#[tokio::test]
async fn an_error_has_the_code_reason_and_message_of_the_response() {
    let test = async {
        let (client, mut server) = client_and_server();
        let serve = async {
            read_request(&mut server).await;
            let status =
                r#"{"kind":"Status","reason":"NotFound","message":"pods \"a\" not found"}"#;
            respond(&mut server, "404 Not Found", status).await;
        };
        let ((), result) = tokio::join!(serve, client.get("/api/v1/namespaces/x/pods/a"));
        let error = result.unwrap_err();
        assert_eq!(error.code(), Some(404));
        let message = error.to_string();
        assert_eq!(message, "pods \"a\" not found (NotFound, HTTP 404)");
    };
    LocalSet::new().run_until(test).await;
}

#[tokio::test]
async fn the_error_for_a_failed_connection_names_the_address() {
    let test = async {
        let (client, _server) = client_and_server();
        // Use up the network's only connection, so that the client's connection is refused.
        client.login.latest().network.connect("any").await.unwrap();
        let error = client.get("/").await.unwrap_err().to_string();
        assert!(error.starts_with("cannot connect to api:6443"), "{error}");
    };
    LocalSet::new().run_until(test).await;
}

#[tokio::test(start_paused = true)]
async fn a_request_without_a_response_times_out() {
    let test = async {
        let (client, _server) = client_and_server();
        let client = client.with_timeout(Duration::from_secs(3));
        let started_at = Instant::now();
        let error = client.get("/readyz").await.unwrap_err();
        assert!(matches!(error, ClientError::Timeout { .. }), "{error}");
        assert_eq!(started_at.elapsed().as_secs(), 3);
    };
    LocalSet::new().run_until(test).await;
}

#[tokio::test]
async fn a_watch_reassembles_events_from_chunks_until_the_response_ends() {
    let test = async {
        let (client, mut server) = client_and_server();
        let serve = async {
            read_request(&mut server).await;
            let head = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n";
            server.write_all(head.as_bytes()).await.unwrap();
            let events = "{\"type\":\"ADDED\"}\n\n{\"type\":\"DELETED\"}\n";
            for chunk in events.as_bytes().chunks(7) {
                let size = format!("{:x}\r\n", chunk.len());
                server.write_all(size.as_bytes()).await.unwrap();
                server.write_all(chunk).await.unwrap();
                server.write_all(b"\r\n").await.unwrap();
                tokio::task::yield_now().await;
            }
            server.write_all(b"0\r\n\r\n").await.unwrap();
        };
        let watch = async {
            let mut stream = client.watch("/api/v1/pods?watch=true").await.unwrap();
            let mut types = Vec::new();
            while let Some(event) = stream.next(TIMEOUT_DEFAULT).await.unwrap() {
                types.push(event["type"].as_str().unwrap().to_owned());
            }
            types
        };
        let ((), types) = tokio::join!(serve, watch);
        assert_eq!(types, ["ADDED", "DELETED"]);
    };
    LocalSet::new().run_until(test).await;
}

#[tokio::test]
async fn a_refused_watch_is_an_error() {
    let test = async {
        let (client, mut server) = client_and_server();
        let serve = async {
            read_request(&mut server).await;
            let status = r#"{"kind":"Status","reason":"Expired","message":"too old"}"#;
            respond(&mut server, "410 Gone", status).await;
        };
        let path = "/api/v1/pods?watch=true&resourceVersion=1";
        let ((), result) = tokio::join!(serve, client.watch(path));
        assert_eq!(result.unwrap_err().code(), Some(410));
    };
    LocalSet::new().run_until(test).await;
}

#[tokio::test]
async fn a_refusal_keeps_its_details_and_its_ground() {
    use kagero_resource::ResourceName;
    use kagero_resource::grounds::Ground;

    let test = async {
        let (client, mut server) = client_and_server();
        let serve = async {
            read_request(&mut server).await;
            let body = r#"{"message":"no","details":{"causes":[{"field":"spec.clusterIPs"}]}}"#;
            respond(&mut server, "422 No\r\nkagero-ground: NoCluster", body).await;
        };
        let pods = ResourceName::new("", "v1", "pods");
        let ((), result) = tokio::join!(serve, kagero_apply::Api::list(&client, &pods, ""));
        let status = result.unwrap_err();
        assert!(status.refuses_cluster_ip());
        assert_eq!(status.ground(), Some(Ground::NoCluster));
    };
    LocalSet::new().run_until(test).await;
}
