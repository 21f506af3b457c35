//! [`WebhookServer`]: an HTTPS server for webhooks, with its own CA. This file also has the webhooks that Kubernetes'
//! conformance tests use.

#![allow(dead_code, reason = "each suite uses a part of it")]

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix_web::test::TestRequest;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use kagero::env::network::Network;
use kagero::env::tcp::Tcp;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use rustls::crypto::ring;
use rustls::pki_types::PrivateKeyDer;
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use serde_json::{Value, json};
use tokio_rustls::TlsAcceptor;

use crate::support::client::{Answer, Api, post, send};

pub const MUTATING: &str = "/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations";
pub const VALIDATING: &str =
    "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations";

/// How long the server takes to answer a request for the path `/slow`.
pub const SLOW_DELAY: Duration = Duration::from_millis(1_200);

/// The requests so far, in order: the path and the body.
type RequestLog = Rc<RefCell<Vec<(String, Value)>>>;
/// Computes the response to a request, from its path and body.
type Responder = Rc<dyn Fn(&str, &Value) -> Value>;

/// A running server. At the path `/hang` it never answers, at `/endless` it sends an overlong body, at `/long-head`
/// an overlong header, and at `/elsewhere` it redirects.
pub struct WebhookServer {
    port: u16,
    ca_bundle: String,
    pub requests: RequestLog,
}

impl WebhookServer {
    /// Starts a server that answers with JSON.
    pub async fn start(responder: impl Fn(&str, &Value) -> Value + 'static) -> Self {
        let (tls, ca_bundle) = server_tls_config(WebPkiClientVerifier::no_client_auth());
        let acceptor = TlsAcceptor::from(Arc::new(tls));
        let mut listener = Tcp.listen("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let (requests, responder): (RequestLog, Responder) = (Rc::default(), Rc::new(responder));
        let log = requests.clone();
        actix_rt::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let (acceptor, log, responder) = (acceptor.clone(), log.clone(), responder.clone());
                actix_rt::spawn(async move {
                    // The handshake fails with clients that do not trust the certificate.
                    let Ok(stream) = acceptor.accept(stream).await else {
                        return;
                    };
                    let serve = service_fn(|request| respond(request, &log, &responder));
                    let builder = hyper::server::conn::http1::Builder::new();
                    let _ = builder.serve_connection(TokioIo::new(stream), serve).await;
                });
            }
        });
        Self {
            port,
            ca_bundle,
            requests,
        }
    }

    /// A `clientConfig` that calls this path of the server.
    pub fn client_config(&self, path: &str) -> Value {
        let url = format!("https://127.0.0.1:{}{path}", self.port);
        json!({"url": url, "caBundle": self.ca_bundle})
    }

    /// Like `client_config`, but the call goes through a Service. Also returns the target port that the Service must
    /// use.
    pub fn service_client_config(&self, service: &str, path: &str) -> (Value, u16) {
        let service = json!({"namespace": "default", "name": service, "path": path});
        let config = json!({"service": service, "caBundle": self.ca_bundle});
        (config, self.port)
    }

    /// The paths that were requested.
    pub fn paths(&self) -> Vec<String> {
        let requests = self.requests.borrow();
        requests.iter().map(|(path, _)| path.clone()).collect()
    }
}

async fn respond(
    request: Request<Incoming>,
    log: &RequestLog,
    responder: &Responder,
) -> hyper::Result<Response<Full<Bytes>>> {
    let path = request.uri().path().to_owned();
    let body = request.into_body().collect().await?.to_bytes();
    let body: Value = serde_json::from_slice(&body).unwrap_or_default();
    log.borrow_mut().push((path.clone(), body.clone()));
    match path.as_str() {
        "/hang" => std::future::pending().await,
        "/slow" => tokio::time::sleep(SLOW_DELAY).await,
        "/elsewhere" => {
            let redirect = Response::builder().status(302).header("location", "/");
            return Ok(redirect.body(Full::default()).unwrap());
        }
        "/long-head" => {
            let response = Response::builder().header("x", "a".repeat(100_000));
            let text = responder("/validate", &body).to_string();
            return Ok(response.body(Full::new(text.into())).unwrap());
        }
        "/endless" => {
            let spaces = Bytes::from(vec![b' '; 8 << 20]);
            return Ok(Response::new(Full::new(spaces)));
        }
        _ => {}
    }
    let text = responder(&path, &body).to_string();
    Ok(Response::new(Full::new(text.into())))
}

/// Returns a TLS configuration and its CA certificate in Base64. The server certificate is valid for `127.0.0.1` and
/// for two Services. `client_verifier` verifies client certificates.
pub fn server_tls_config(
    client_verifier: Arc<dyn ClientCertVerifier>,
) -> (rustls::ServerConfig, String) {
    let mut authority = CertificateParams::new(Vec::new()).unwrap();
    authority.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let name = &mut authority.distinguished_name;
    name.push(DnType::CommonName, "authority of this test");
    let authority = CertifiedIssuer::self_signed(authority, KeyPair::generate().unwrap()).unwrap();
    let key = KeyPair::generate().unwrap();
    let names = ["127.0.0.1", "hooks.default.svc", "frogs.default.svc"].map(str::to_owned);
    let server = CertificateParams::new(names).unwrap();
    let server = server.signed_by(&key, &authority).unwrap();
    let key = PrivateKeyDer::try_from(key.serialize_der()).unwrap();
    let tls = rustls::ServerConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_client_cert_verifier(client_verifier)
        .with_single_cert(vec![server.der().clone()], key)
        .unwrap();
    (tls, STANDARD.encode(authority.pem()))
}

/// Allows the request, with a JSON patch if there is something to change.
fn allow_with_patch(operations: Vec<Value>) -> Value {
    if operations.is_empty() {
        return json!({"allowed": true});
    }
    let patch = STANDARD.encode(Value::from(operations).to_string());
    json!({"allowed": true, "patchType": "JSONPatch", "patch": patch})
}

fn add_operation(path: &str, value: Value) -> Value {
    json!({"op": "add", "path": path, "value": value})
}

/// Allows a ConfigMap. If its data has `required_key`, the response also has a patch that adds `new_key`.
fn add_data_key(object: &Value, required_key: &str, new_key: &str) -> Value {
    let should_add = object["data"][required_key] == "yes" && object["data"][new_key].is_null();
    allow_with_patch(
        should_add
            .then(|| add_operation(&format!("/data/{new_key}"), json!("yes")))
            .into_iter()
            .collect(),
    )
}

/// Answers like Kubernetes' own test webhook, depending on the path.
fn review_response(path: &str, review: &Value) -> Value {
    let request = &review["request"];
    let (object, old_object) = (&request["object"], &request["oldObject"]);
    let is_disallowed = |object: &Value| {
        object["data"]["webhook-e2e-test"] == "webhook-disallow"
            || object["metadata"]["labels"]["webhook-e2e-test"] == "webhook-disallow"
    };
    let mut response = match path {
        "/stage-1" => add_data_key(object, "mutation-start", "mutation-stage-1"),
        "/stage-2" => add_data_key(object, "mutation-stage-1", "mutation-stage-2"),
        "/add-init" => allow_with_patch(vec![add_operation(
            "/spec/initContainers",
            json!([{"name": "added", "image": "i"}]),
        )]),
        "/add-fields" => allow_with_patch(vec![
            add_operation("/spec/image", json!("added")),
            add_operation("/spec/unknown", json!("added")),
        ]),
        "/never" => {
            json!({"allowed": false, "status": {"message": "attaching to pod 'p' is not allowed"}})
        }
        // A wrong response: its UID is not the UID of the request.
        "/lie" => json!({"allowed": true, "uid": "of another request"}),
        _ if is_disallowed(object) || object.is_null() && is_disallowed(old_object) => {
            json!({"allowed": false, "status": {"message": "it contains unwanted data", "code": 403}})
        }
        _ => json!({"allowed": true}),
    };
    if response["uid"].is_null() {
        response["uid"] = request["uid"].clone();
    }
    json!({"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "response": response})
}

/// Starts a server that answers like the webhook of Kubernetes' conformance tests.
pub async fn start_webhook_server() -> WebhookServer {
    WebhookServer::start(review_response).await
}

/// An entry of a webhook configuration, for all versions of one resource. `config` is its `clientConfig`.
pub fn hook(config: Value, operations: Value, group: &str, resource: &str) -> Value {
    json!({
        "name": "hook.example.com", "clientConfig": config, "sideEffects": "None", "admissionReviewVersions": ["v1"],
        "rules": [{"operations": operations, "apiGroups": [group], "apiVersions": ["*"], "resources": [resource]}],
    })
}

pub fn config_map_hook(config: Value) -> Value {
    hook(config, json!(["CREATE", "UPDATE"]), "", "configmaps")
}

/// Creates a webhook configuration with these webhooks. `uri` is [`MUTATING`] or [`VALIDATING`].
pub async fn register_hooks(api: &impl Api, uri: &str, name: &str, hooks: Value) -> Answer {
    let metadata = json!({"name": name, "labels": {"test": "yes"}});
    let answer = post(api, uri, &json!({"metadata": metadata, "webhooks": hooks})).await;
    assert_eq!(answer.code, 201, "{}", answer.text());
    answer
}

/// A ConfigMap with this data.
pub fn config_map_with_data(name: &str, data: Value) -> Value {
    json!({"metadata": {"name": name}, "data": data})
}

/// A ConfigMap that the test webhooks allow, and that the webhook at `/stage-1` changes.
pub fn allowed_config_map(name: &str) -> Value {
    config_map_with_data(name, json!({"mutation-start": "yes"}))
}

/// A ConfigMap that the validating test webhook denies.
pub fn denied_config_map(name: &str) -> Value {
    config_map_with_data(name, json!({"webhook-e2e-test": "webhook-disallow"}))
}

/// Asks for a WebSocket, as `kubectl exec` does. For admission, that is the operation `CONNECT`.
pub async fn open_websocket(api: &impl Api, uri: &str) -> Answer {
    let request = TestRequest::get()
        .uri(uri)
        .insert_header(("connection", "Upgrade"))
        .insert_header(("upgrade", "websocket"))
        .insert_header(("sec-websocket-version", "13"))
        .insert_header(("sec-websocket-key", "dGhlIHNhbXBsZSBub25jZQ=="))
        .insert_header(("sec-websocket-protocol", "v5.channel.k8s.io"));
    send(api, request).await
}
