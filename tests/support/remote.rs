//! Runs a test of the API against another cluster, such as real Kubernetes, if [`KUBECONFIG_VARIABLE`] is set.
//! `tests/judges/conformance` does that.
//!
//! Requests go through `kubectl proxy`, which understands every kubeconfig. Tests use fixed names in the namespace
//! `default`, so they must run one at a time. When a test ends, the objects that it created are deleted.

mod cleanup;

use std::cell::RefCell;
use std::convert::Infallible;
use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::process::{Child, Command, Stdio};
use std::rc::Rc;
use std::time::Duration;

use actix_web::body::{BodyStream, to_bytes};
use actix_web::dev::ServiceResponse;
use actix_web::http::StatusCode;
use actix_web::test::TestRequest;
use actix_web::{Error, HttpResponse};
use bytes::Bytes;
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::header::{ACCEPT, HOST, HeaderValue};
use hyper::service::service_fn;
use hyper::{Method, Request, Response};
use hyper_util::rt::TokioIo;
use kagero_interfaces::network::{Listener, Network};
use kagero_interfaces::tcp::Tcp;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep_until};

use crate::LoopbackListener;

/// The environment variable with the path of the other cluster's kubeconfig.
pub const KUBECONFIG_VARIABLE: &str = "KAGERO_TEST_KUBECONFIG";

/// In Kubernetes, a write to a path with one of these parts takes effect a little later, and nothing says when. The
/// next request waits this long. The first match counts.
const EFFECT_DELAYS: [(&str, Duration); 5] = [
    ("admissionpolic", Duration::from_millis(2_500)), // they are loaded once per second
    ("/admissionregistration.k8s.io/", Duration::from_secs(1)),
    ("/apiextensions.k8s.io/", Duration::from_secs(2)),
    ("/node.k8s.io/", Duration::from_millis(500)),
    ("/rbac.authorization.k8s.io/", Duration::from_millis(500)),
];

/// Whether the tests run against another cluster.
pub fn is_chosen() -> bool {
    std::env::var_os(KUBECONFIG_VARIABLE).is_some()
}

fn effect_delay(path: &str) -> Option<Duration> {
    let found = EFFECT_DELAYS.iter().find(|(part, _)| path.contains(part));
    found.map(|(_, delay)| *delay)
}

/// One test's connection to the other cluster. Dropping it deletes what the test created.
pub(crate) struct RemoteCluster {
    proxy: Child,
    recorder: Rc<Recorder>,
    has_controllers: bool,
}

/// Forwards requests to the proxy, and records what they create.
struct Recorder {
    proxy_address: String,
    created: RefCell<Vec<Created>>,
    /// The path of the last write with a delayed effect, and when all such writes have taken effect.
    delayed: RefCell<Option<(String, Instant)>>,
}

/// An object that a test created.
struct Created {
    path: String,
    uid: Value,
}

impl RemoteCluster {
    /// Connects to the cluster that [`KUBECONFIG_VARIABLE`] names; `None` if it is not set.
    pub(crate) async fn connect() -> Option<Self> {
        let kubeconfig = std::env::var_os(KUBECONFIG_VARIABLE)?;
        let mut proxy = Command::new("kubectl")
            .args(["proxy", "--port=0", "--reject-paths=^$", "--kubeconfig"])
            .arg(kubeconfig)
            .stdout(Stdio::piped())
            .spawn()
            .expect("these tests need kubectl in PATH");
        let mut line = String::new();
        let mut output = BufReader::new(proxy.stdout.as_mut().unwrap());
        output.read_line(&mut line).unwrap();
        let address = line.trim().strip_prefix("Starting to serve on ");
        let address = address.expect("`kubectl proxy` should start; check the kubeconfig");
        let recorder = Rc::new(Recorder {
            proxy_address: address.to_owned(),
            created: RefCell::default(),
            delayed: RefCell::default(),
        });
        let mut cluster = Self {
            proxy,
            recorder,
            has_controllers: false,
        };
        // Kubernetes refuses pods without this account. It exists already if controllers run.
        let path = "/api/v1/namespaces/default/serviceaccounts";
        let account = json!({"metadata": {"name": "default"}});
        let request = json_request(Method::POST, path, &account);
        let code = cluster.recorder.forward(request).await.status().as_u16();
        assert!(
            matches!(code, 201 | 409),
            "the cluster answers {code} to POST {path}"
        );
        cluster.has_controllers = code == 409;
        Some(cluster)
    }

    /// Answers a request that a test built for the actix-web application.
    pub(crate) async fn call(
        &self,
        mut request: actix_http::Request,
    ) -> Result<ServiceResponse, Error> {
        let body = to_bytes(BodyStream::new(request.take_payload())).await?;
        let head = request.head();
        let mut forwarded = Request::builder()
            .method(head.method.as_str())
            .uri(head.uri.to_string());
        for (name, value) in &head.headers {
            forwarded = forwarded.header(name.as_str(), value.as_bytes());
        }
        let response = self.recorder.forward(forwarded.body(body).unwrap()).await;
        let mut answer =
            HttpResponse::build(StatusCode::from_u16(response.status().as_u16()).unwrap());
        for (name, value) in response.headers() {
            answer.append_header((name.as_str(), value.as_bytes()));
        }
        let answer = answer.streaming(response.into_body().into_data_stream());
        Ok(TestRequest::default().to_srv_response(answer))
    }

    /// Serves the cluster's API on a loopback port, for kubectl. Returns the address.
    pub(crate) async fn serve(&self) -> SocketAddr {
        let mut listener = LoopbackListener::bind().await;
        let (address, recorder) = (listener.local_addr().unwrap(), self.recorder.clone());
        actix_rt::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let recorder = recorder.clone();
                let service = service_fn(move |request: Request<Incoming>| {
                    let recorder = recorder.clone();
                    async move {
                        let (head, body) = request.into_parts();
                        let request = Request::from_parts(head, body.collect().await?.to_bytes());
                        hyper::Result::Ok(recorder.forward(request).await)
                    }
                });
                let server = hyper::server::conn::http1::Builder::new();
                actix_rt::spawn(server.serve_connection(TokioIo::new(stream), service));
            }
        });
        address
    }
}

impl Drop for RemoteCluster {
    fn drop(&mut self) {
        let (address, created) = (&self.recorder.proxy_address, self.recorder.created.take());
        let has_controllers = self.has_controllers;
        // `drop` cannot wait in the test's runtime, so the requests get a thread and a runtime of their own.
        let delete = || {
            let deleted = cleanup::delete_all(address, &created, has_controllers);
            actix_rt::System::new().block_on(deleted);
        };
        let result = std::thread::scope(|scope| scope.spawn(delete).join());
        self.proxy.kill().unwrap();
        self.proxy.wait().unwrap();
        assert!(
            result.is_ok() || std::thread::panicking(),
            "the test left objects in the cluster"
        );
    }
}

impl Recorder {
    async fn forward(&self, mut request: Request<Bytes>) -> Response<BoxBody<Bytes, hyper::Error>> {
        let (method, path) = (request.method().clone(), request.uri().path().to_owned());
        // Several objects of one kind can be created without waiting for each.
        let delayed = self.delayed.borrow().clone();
        if let Some((_, effective_at)) =
            delayed.filter(|(last, _)| method != Method::POST || *last != path)
        {
            sleep_until(effective_at).await;
        }
        // The answer to a creation is read below, so it must not be protobuf, which kubectl prefers.
        let accept = request.headers().get(ACCEPT);
        if method != Method::GET
            && accept.is_some_and(|value| value.to_str().unwrap().contains("protobuf"))
        {
            request
                .headers_mut()
                .insert(ACCEPT, HeaderValue::from_static("application/json"));
        }
        let mut response = send(&self.proxy_address, request.clone()).await;
        // Kubernetes refuses reads of a new kind until its cache is filled. Its own clients try ten times too.
        for _ in 0..10 {
            if method != Method::GET || response.status() != 429 {
                break;
            }
            sleep_until(Instant::now() + Duration::from_secs(1)).await;
            response = send(&self.proxy_address, request.clone()).await;
        }
        let has_written = method != Method::GET && response.status().is_success();
        if let Some(delay) = effect_delay(&path).filter(|_| has_written) {
            self.delayed
                .replace(Some((path.clone(), Instant::now() + delay)));
        }
        if response.status() != 201 {
            return response.map(BodyExt::boxed);
        }
        let (head, body) = response.into_parts();
        let body = body.collect().await.unwrap().to_bytes();
        let meta = serde_json::from_slice::<Value>(&body).unwrap()["metadata"].take();
        // Reviews, bindings and dry runs have no revision, because they are not stored.
        if let (Some(name), true) = (meta["name"].as_str(), meta["resourceVersion"].is_string()) {
            let path = if method == Method::POST {
                format!("{path}/{name}")
            } else {
                path
            };
            let uid = meta["uid"].clone();
            self.created.borrow_mut().push(Created { path, uid });
        }
        let body = Full::new(body).map_err(|never: Infallible| match never {});
        Response::from_parts(head, body.boxed())
    }
}

/// A request with a JSON body. For PATCH, the body is a merge patch.
fn json_request(method: Method, path: &str, body: &Value) -> Request<Bytes> {
    let content_type = match method {
        Method::PATCH => "application/merge-patch+json",
        _ => "application/json",
    };
    let request = Request::builder().method(method).uri(path);
    let request = request.header("content-type", content_type);
    request.body(body.to_string().into()).unwrap()
}

/// Sends a request on a new connection.
async fn send(address: &str, mut request: Request<Bytes>) -> Response<Incoming> {
    request.headers_mut().insert(HOST, address.parse().unwrap());
    let stream = TokioIo::new(Tcp.connect(address).await.unwrap());
    #[expect(clippy::disallowed_methods, reason = "a test's own client")]
    let (mut sender, connection) = hyper::client::conn::http1::handshake(stream).await.unwrap();
    actix_rt::spawn(connection);
    sender.send_request(request.map(Full::new)).await.unwrap()
}
