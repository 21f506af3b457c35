//! [`Api`] runs the API server on a small cluster without consensus. The state is reset before each fuzz input.

use std::cell::Cell;
use std::mem::ManuallyDrop;
use std::pin::Pin;
use std::rc::Rc;

use actix::Addr;
use actix_rt::SystemRunner;
use actix_web::body::{BoxBody, MessageBody};
use actix_web::http::header::HeaderValue;
use actix_web::http::{Method, Uri};
use actix_web::test::TestRequest;
use kagero_test_support::client::{self, TABLE};
use kagero_test_support::{Backend, RestoreState, SaveState};
use serde_json::{Value, json};

/// The content type of JSON bodies.
pub const JSON: &str = "application/json";

/// `read_body` yields to other tasks at most this many times while it waits for data. If no data arrives, it treats the
/// body as an open stream, such as a watch, and stops reading.
const IDLE_YIELDS_MAX: usize = 200;
/// `read_body` also stops after this many bytes.
const STREAM_BYTES_MAX: usize = 4 << 20;

type AnswerFuture = Pin<Box<dyn Future<Output = Answer>>>;

/// An HTTP response.
pub struct Answer {
    pub code: u16,
    pub body: Vec<u8>,
}

/// The actix-web application, and the event loop that runs it.
pub struct Api {
    system: SystemRunner,
    /// The actor that holds the cluster's state, in place of Raft.
    backend: Addr<Backend>,
    /// Passes a request to the application.
    send: Box<dyn Fn(TestRequest) -> AnswerFuture>,
}

impl Answer {
    /// The body as JSON. Panics if the body is not JSON, or is nested more than 128 levels deep, which is too deep for
    /// some clients.
    pub fn json(&self) -> Value {
        let text = || String::from_utf8_lossy(&self.body);
        serde_json::from_slice(&self.body).unwrap_or_else(|error| panic!("{error}: {}", text()))
    }
}

/// Undoes all earlier writes to this thread's [`Api`], and then calls `action` with it.
pub fn with_api<T>(action: impl FnOnce(&Api) -> T) -> T {
    thread_local! {
        // The `Api` is never dropped. Its destructor would use thread-local variables of actix-web, which may already
        // be gone when the thread ends.
        static API: Cell<Option<ManuallyDrop<Rc<Api>>>> = const { Cell::new(None) };
    }
    let restore = |api: &Api| api.system.block_on(api.backend.send(RestoreState)).is_ok();
    // A panic in an earlier input may have stopped the backend. In that case, a new application is started.
    let running_api = API.take().filter(|api| restore(api));
    let api = running_api.map_or_else(|| Rc::new(Api::start()), ManuallyDrop::into_inner);
    API.set(Some(ManuallyDrop::new(Rc::clone(&api))));
    action(&api)
}

impl Api {
    fn start() -> Self {
        let system = actix_rt::System::new();
        let (backend, api) = system.block_on(client::start());
        let api = Rc::new(api);
        let send = move |request: TestRequest| -> AnswerFuture {
            let api = Rc::clone(&api);
            Box::pin(async move {
                let response = actix_service::Service::call(&*api, request.to_request()).await;
                let response =
                    response.expect("the application should turn each error into a response");
                let code = response.status().as_u16();
                let body = read_body(response.into_body()).await;
                Answer { code, body }
            })
        };
        let api = Self {
            system,
            backend,
            send: Box::new(send),
        };
        for (path, object) in initial_objects() {
            let created = api.request("POST", path, JSON, object.to_string().as_bytes());
            assert_eq!(created.code, 201, "{}", created.json());
        }
        let saved = api.system.block_on(api.backend.send(SaveState));
        saved.expect("the backend should be running");
        api
    }

    /// Sends one request. An invalid method, URI or header value gives 400 without reaching the application.
    pub fn request(&self, method: &str, uri: &str, content_type: &str, body: &[u8]) -> Answer {
        self.request_accepting(method, uri, content_type, "", body)
    }

    /// Like `request`, with an `Accept` header.
    pub fn request_accepting(
        &self,
        method: &str,
        uri: &str,
        content_type: &str,
        accept: &str,
        body: &[u8],
    ) -> Answer {
        let bad_request = || Answer {
            code: 400,
            body: Vec::new(),
        };
        let Ok(method) = Method::from_bytes(method.as_bytes()) else {
            return bad_request();
        };
        let headers = [content_type, accept].map(HeaderValue::from_str);
        let ([Ok(content_type), Ok(accept)], Ok(_)) = (headers, uri.parse::<Uri>()) else {
            return bad_request();
        };
        let mut request = TestRequest::with_uri(uri).method(method);
        request = request.insert_header(("content-type", content_type));
        if !accept.is_empty() {
            request = request.insert_header(("accept", accept));
        }
        let answer = self
            .system
            .block_on((self.send)(request.set_payload(body.to_vec())));
        // 500 means a violated invariant. Other 5xx codes mean that the request cannot be served now.
        assert_ne!(
            answer.code,
            500,
            "{uri}: {}",
            String::from_utf8_lossy(&answer.body)
        );
        answer
    }

    /// Checks an object that the API accepted: it can be read, shown as a table, and written back unchanged.
    pub fn assert_round_trip(&self, uri: &str) {
        let fetched = self.request("GET", uri, JSON, b"");
        assert_eq!(fetched.code, 200, "{uri}");
        let object = fetched.json();
        // `TABLE` is the `Accept` header with which `kubectl get` asks for rows and columns.
        let table = self.request_accepting("GET", uri, JSON, TABLE, b"");
        assert_eq!(table.code, 200, "{uri}");
        assert_eq!(table.json()["kind"], "Table", "{uri}");
        let put_answer = self.request("PUT", uri, JSON, &fetched.body);
        // Some resources do not support PUT.
        if put_answer.code != 405 {
            assert_eq!(put_answer.code, 200, "{}\nof {object}", put_answer.json());
            assert_eq!(put_answer.json(), object, "{uri}");
        }
    }
}

/// Reads a body to its end, or until it turns out to be an open stream.
async fn read_body(mut body: BoxBody) -> Vec<u8> {
    let mut bytes = Vec::new();
    while bytes.len() < STREAM_BYTES_MAX {
        let chunk = std::future::poll_fn(|cx| Pin::new(&mut body).poll_next(cx));
        let idle = async {
            for _ in 0..IDLE_YIELDS_MAX {
                tokio::task::yield_now().await;
            }
        };
        tokio::select! {
            biased;
            chunk = chunk => match chunk {
                Some(Ok(chunk)) => bytes.extend_from_slice(&chunk),
                Some(Err(error)) => panic!("a response body breaks off: {error}"),
                None => break,
            },
            () = idle => break,
        }
    }
    bytes
}

/// The objects that exist before each input, in addition to the namespace `default`. Each entry is (API path, object).
fn initial_objects() -> [(&'static str, Value); 6] {
    let labels = json!({"app": "web", "tier": "front"});
    let spec = json!({
        "terminationGracePeriodSeconds": 2,
        "containers": [
            {"name": "web", "image": "web:1", "args": ["--verbose"],
             "env": [{"name": "A", "value": "1"}, {"name": "B", "value": "$(A)"}],
             "ports": [{"name": "http", "containerPort": 80}, {"name": "dns", "containerPort": 53, "protocol": "UDP"}],
             "resources": {"requests": {"cpu": "10m"}, "limits": {"memory": "64Mi"}},
             "volumeMounts": [{"name": "settings", "mountPath": "/etc/web"}]},
            {"name": "log", "image": "log:1"},
        ],
        "volumes": [{"name": "settings", "configMap": {"name": "settings"}}, {"name": "scratch", "emptyDir": {}}],
        "tolerations": [{"key": "spot", "operator": "Exists"}],
    });
    let deployment = json!({
        "metadata": {"name": "web", "labels": labels},
        "spec": {"replicas": 3, "selector": {"matchLabels": {"app": "web"}},
                 "template": {"metadata": {"labels": labels}, "spec": spec}},
    });
    let settings = json!({"metadata": {"name": "settings", "labels": labels}, "data": {"MODE": "fast", "a.conf": "x=1"}});
    let node = json!({
        "metadata": {"name": "n1", "labels": {"zone": "a"}},
        "spec": {"taints": [{"key": "spot", "effect": "NoSchedule"}]},
        "status": {"capacity": {"cpu": "2"}, "conditions": [{"type": "Ready", "status": "True"}]},
    });
    [
        ("/api/v1/namespaces/default/configmaps", settings),
        (
            "/api/v1/namespaces/default/secrets",
            json!({"metadata": {"name": "token"}, "stringData": {"TOKEN": "x"}}),
        ),
        (
            "/api/v1/namespaces/default/pods",
            json!({"metadata": {"name": "web", "labels": labels, "finalizers": ["example.com/keep"]}, "spec": spec}),
        ),
        ("/apis/apps/v1/namespaces/default/deployments", deployment),
        ("/api/v1/nodes", node),
        (
            "/apis/coordination.k8s.io/v1/namespaces/default/leases",
            json!({"metadata": {"name": "lock"}, "spec": {"holderIdentity": "a", "leaseDurationSeconds": 15}}),
        ),
    ]
}
