//! A client for tests of the API. It calls the actix-web application in the same process, without a connection.
//! [`crate::remote`] sends the requests to another cluster instead.

use std::net::SocketAddr;
use std::pin::Pin;
use std::rc::Rc;

use actix::{Addr, AsyncContext, Context};
use actix_http::Request as HttpRequest;
use actix_service::{Service, boxed, fn_service};
use actix_web::Error;
use actix_web::body::{BoxBody, MessageBody};
use actix_web::dev::ServiceResponse;
use actix_web::http::header::HeaderMap;
use actix_web::test::{TestRequest, init_service};
use bytes::Bytes;
use kagero_protocol::messages::Submit;
use kagero_resource::{Options, Request, ResourceName, Verb};
use serde_json::{Value, json};

use super::remote::RemoteCluster;
use super::{Backend, serve, state};

/// The `Accept` header that asks for a table, as kubectl does.
pub const TABLE: &str = "application/json;as=Table;v=v1;g=meta.k8s.io,application/json";
/// The path of the ConfigMaps in the namespace `default`.
pub const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";

/// An HTTP response with its complete body.
#[derive(Debug)]
pub struct Answer {
    /// The status code.
    pub code: u16,
    /// The response headers.
    pub headers: HeaderMap,
    /// The complete body.
    pub body: Bytes,
}

impl Answer {
    /// The body, which must be JSON.
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body)
            .unwrap_or_else(|error| panic!("{error}: {:?}", self.body))
    }

    /// The body, which must be UTF-8.
    pub fn text(&self) -> &str {
        std::str::from_utf8(&self.body).unwrap()
    }

    /// The value of a header; empty if the header is missing.
    pub fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", |v| v.to_str().unwrap())
    }

    /// Asserts that the answer is a `Status` with this code and reason, and returns the `Status`.
    pub fn assert_fails(&self, code: u16, reason: &str) -> Value {
        let body = self.json();
        assert_eq!(self.code, code, "{body}");
        assert_eq!(body["kind"], "Status", "{body}");
        assert_eq!(body["code"], code, "{body}");
        assert_eq!(body["reason"], reason, "{body}");
        body
    }
}

/// The API as an actix-web service. This trait only gives the long `Service` bound a short name.
pub trait Api: Service<HttpRequest, Response = ServiceResponse<BoxBody>, Error = Error> {}

impl<T> Api for T where T: Service<HttpRequest, Response = ServiceResponse<BoxBody>, Error = Error> {}

/// Sends a request, and reads the whole answer.
pub async fn send(api: &impl Api, request: TestRequest) -> Answer {
    let response = api.call(request.to_request()).await.unwrap();
    let (code, headers) = (response.status().as_u16(), response.headers().clone());
    let body = actix_web::body::to_bytes(response.into_body())
        .await
        .unwrap();
    Answer {
        code,
        headers,
        body,
    }
}

/// Sends a GET request.
pub async fn get(api: &impl Api, uri: &str) -> Answer {
    send(api, TestRequest::get().uri(uri)).await
}

/// Sends a GET request with this `Accept` header.
pub async fn get_with_accept(api: &impl Api, uri: &str, accept: &'static str) -> Answer {
    send(
        api,
        TestRequest::get()
            .uri(uri)
            .insert_header(("accept", accept)),
    )
    .await
}

/// Sends a POST request with a JSON body.
pub async fn post(api: &impl Api, uri: &str, body: &Value) -> Answer {
    send(api, TestRequest::post().uri(uri).set_json(body)).await
}

/// Sends a PATCH request. `content_type` selects the type of the patch.
pub async fn patch(api: &impl Api, uri: &str, content_type: &'static str, body: &Value) -> Answer {
    let request = TestRequest::patch().uri(uri).set_payload(body.to_string());
    send(api, request.insert_header(("content-type", content_type))).await
}

/// A ConfigMap with one entry.
pub fn config_map(name: &str, labels: &Value) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, "labels": labels}, "data": {"k": "v"}})
}

/// Starts the API and a [`Backend`], the test actor that holds the objects. Also creates the namespace `default`.
/// With [another cluster](crate::remote), each message to the backend fails.
pub async fn start() -> (Addr<Backend>, impl Api) {
    let Some(cluster) = RemoteCluster::connect().await else {
        let (backend, api) = start_in_process().await;
        return (backend, boxed::service(api));
    };
    let cluster = Rc::new(cluster);
    let api = fn_service(move |request: HttpRequest| {
        let cluster = cluster.clone();
        async move { cluster.call(request).await }
    });
    (stopped_backend(), boxed::service(api))
}

/// An API on a loopback port, without TLS.
pub struct Listening {
    /// The actor that holds the objects.
    pub backend: Addr<Backend>,
    /// Where the API listens.
    pub address: SocketAddr,
    _cluster: Option<RemoteCluster>,
}

/// Like [`start`], for a client in another process.
pub async fn listen() -> Listening {
    let cluster = RemoteCluster::connect().await;
    let (address, backend) = if let Some(cluster) = &cluster {
        (cluster.serve().await, stopped_backend())
    } else {
        let (backend, _) = start_in_process().await;
        (serve(&backend).await, backend)
    };
    Listening {
        backend,
        address,
        _cluster: cluster,
    }
}

fn stopped_backend() -> Addr<Backend> {
    Context::<Backend>::new().address()
}

async fn start_in_process() -> (Addr<Backend>, impl Api) {
    let backend = Backend::start_new();
    let api = init_service(kagero_http::app(state(&backend))).await;
    let namespace =
        json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "default"}});
    let created = post(&api, "/api/v1/namespaces", &namespace).await;
    assert_eq!(created.code, 201, "{}", created.text());
    (backend, api)
}

/// Creates `count` ConfigMaps, named `c-00000`, `c-00001`, …, directly in the backend. The label `n` alternates between
/// 0 and 1.
pub async fn create_config_maps(backend: &Addr<Backend>, count: usize) {
    let request = |number: usize| Request {
        resource: ResourceName::new("", "v1", "configmaps"),
        namespace: Some("default".into()),
        name: None,
        subresource: None,
        verb: Verb::Create(config_map(
            &format!("c-{number:05}"),
            &json!({"n": (number % 2).to_string()}),
        )),
        options: Options::default(),
        user: "test".into(),
        groups: Vec::new(),
    };
    let requests: Vec<Request> = (0..count).map(request).collect();
    for batch in requests.chunks(1_000) {
        for reply in backend.send(Submit(batch.to_vec())).await.unwrap() {
            reply.unwrap();
        }
    }
}

/// The names of the items in a list.
pub fn names(list: &Value) -> Vec<String> {
    let items = list["items"].as_array().unwrap();
    let name = |item: &Value| item["metadata"]["name"].as_str().unwrap().to_owned();
    items.iter().map(name).collect()
}

/// An open watch, read line by line.
pub struct WatchStream {
    /// The part of the response that was not read yet.
    pub body: BoxBody,
    /// Bytes that have arrived, but were not yet returned as a line.
    pub buffer: Vec<u8>,
}

impl WatchStream {
    /// Opens a watch in the default format.
    pub async fn open(api: &impl Api, uri: &str) -> Self {
        Self::open_with_accept(api, uri, "").await
    }

    /// Opens a watch with this `Accept` header.
    pub async fn open_with_accept(api: &impl Api, uri: &str, accept: &'static str) -> Self {
        let request = TestRequest::get()
            .uri(uri)
            .insert_header(("accept", accept));
        let response = api.call(request.to_request()).await.unwrap();
        assert_eq!(response.status(), 200);
        Self {
            body: response.into_body(),
            buffer: Vec::new(),
        }
    }

    /// Reads the next line; `None` at the end.
    pub async fn next(&mut self) -> Option<Value> {
        loop {
            if let Some(end) = self.buffer.iter().position(|byte| *byte == b'\n') {
                let line: Vec<u8> = self.buffer.drain(..=end).collect();
                return Some(serde_json::from_slice(&line).unwrap());
            }
            let body = &mut self.body;
            let piece = std::future::poll_fn(|cx| Pin::new(&mut *body).poll_next(cx));
            let timeout = std::time::Duration::from_secs(10);
            let piece = tokio::time::timeout(timeout, piece)
                .await
                .expect("the watch should send a line or end in time");
            self.buffer.extend_from_slice(&piece?.unwrap());
        }
    }

    /// Reads the next event; returns its type and its object's name.
    pub async fn event(&mut self) -> (String, String) {
        let line = self
            .next()
            .await
            .expect("the watch should send another event");
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        (
            text(&line["type"]),
            text(&line["object"]["metadata"]["name"]),
        )
    }
}

/// Builds the value that a test expects from [`WatchStream::event`].
pub fn event(event_type: &str, name: &str) -> (String, String) {
    (event_type.to_owned(), name.to_owned())
}
