//! Tests APIServices: an extension API server in a pod serves its own resources, and Kagero's API forwards requests to
//! it. The example resource is `frogs`.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use actix::{Actor, Addr};
use actix_web::HttpMessage;
use actix_web::test::{TestRequest, init_service};
use bytes::Bytes;
use futures::stream;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::service::service_fn;
use hyper::{Method, Request, Response};
use hyper_util::rt::TokioIo;
use kagero::actors::leader::informer::CacheCompleted;
use kagero::actors::leader::outside_metrics::{MetricsClient, MetricsReader};
use kagero::actors::protocol::messages::{Consistency, GetView, Submit};
use kagero::control::{Controller, Extensions, RootCa};
use kagero::env::network::{Certificate, Network};
use kagero::env::tcp::Tcp;
use kagero::resource::{Cache, ObjectKey};
use kagero_test_support::Backend;
use kagero_test_support::client::{Answer, Api, WatchStream, get, names, patch, post, send, start};
use rand::SeedableRng;
use rand::rngs::StdRng;
use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::server::WebPkiClientVerifier;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::broadcast;
use tokio_rustls::TlsAcceptor;

use crate::accounts::secured_state;
use crate::fixtures::hooks::server_tls_config;

const API_SERVICES: &str = "/apis/apiregistration.k8s.io/v1/apiservices";
const FROG_API: &str = "/apis/frogs.example.com/v1";
const FROGS: &str = "/apis/frogs.example.com/v1/namespaces/default/frogs";
const AGGREGATED_DISCOVERY: &str =
    "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";
const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";

type Body = UnsyncBoxBody<Bytes, std::io::Error>;

/// How [`FrogServer`] answers requests.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Behaviour {
    Normal,
    Hangs,
    Redirects,
    SendsEndlessBody,
}

/// An extension API server that stores frogs. It is as strict as Kubernetes' library for such servers: it trusts only
/// the clients that the ConfigMap `extension-apiserver-authentication` names.
struct FrogServer {
    /// The data of that ConfigMap.
    authentication: Value,
    behaviour: Cell<Behaviour>,
    frogs: RefCell<BTreeMap<String, Value>>,
    changes: broadcast::Sender<Bytes>,
    /// The requests so far, each as `USER+UID (GROUPS): METHOD URI`.
    requests: RefCell<Vec<String>>,
}

impl FrogServer {
    /// Starts the server. Returns the server, its port and its CA certificate.
    async fn start(authentication: Value) -> (Rc<Self>, u16, String) {
        let mut roots = RootCertStore::empty();
        let trusted_cas_pem = authentication["requestheader-client-ca-file"]
            .as_str()
            .unwrap();
        for root in CertificateDer::pem_slice_iter(trusted_cas_pem.as_bytes()) {
            roots.add(root.unwrap()).unwrap();
        }
        let provider = Arc::new(kagero_http_client::tls_provider());
        let client_verifier =
            WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider);
        let (tls, ca_bundle) = server_tls_config(client_verifier.build().unwrap());
        let acceptor = TlsAcceptor::from(Arc::new(tls));
        let mut listener = Tcp.listen("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let server = Rc::new(Self {
            authentication,
            behaviour: Cell::new(Behaviour::Normal),
            frogs: RefCell::default(),
            changes: broadcast::channel(16).0,
            requests: RefCell::default(),
        });
        let shared_server = server.clone();
        actix_rt::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let (acceptor, shared_server) = (acceptor.clone(), shared_server.clone());
                actix_rt::spawn(async move {
                    let stream = acceptor.accept(stream).await.unwrap();
                    let certificate_der = &stream.get_ref().1.peer_certificates().unwrap()[0];
                    shared_server.assert_trusted(certificate_der);
                    let serve = service_fn(|request| shared_server.answer(request));
                    let http = hyper::server::conn::http1::Builder::new();
                    let _ = http.serve_connection(TokioIo::new(stream), serve).await;
                });
            }
        });
        (server, port, ca_bundle)
    }

    /// The JSON list that is stored under this key in the authentication ConfigMap.
    fn configured_list(&self, key: &str) -> Vec<String> {
        serde_json::from_str(self.authentication[key].as_str().unwrap()).unwrap()
    }

    /// Panics unless the certificate belongs to a proxy that is allowed to pass on user names.
    fn assert_trusted(&self, certificate_der: &CertificateDer<'_>) {
        let allowed_name = &self.configured_list("requestheader-allowed-names")[0];
        let mut windows = certificate_der.windows(allowed_name.len());
        assert!(windows.any(|bytes| bytes == allowed_name.as_bytes()));
    }

    async fn answer(&self, request: Request<Incoming>) -> hyper::Result<Response<Body>> {
        let headers = request.headers();
        for removed_header in ["authorization", "impersonate-user", "x-remote-extra-lie"] {
            assert!(!headers.contains_key(removed_header), "{headers:?}");
        }
        let header_values = |key: &str| {
            let name = self.configured_list(key).remove(0);
            let values = headers.get_all(name.as_str()).iter();
            values
                .map(|value| value.to_str().unwrap().to_owned())
                .collect::<Vec<_>>()
        };
        let user = [
            "requestheader-username-headers",
            "requestheader-uid-headers",
        ]
        .map(header_values);
        let user = user.concat().join("+");
        let groups = header_values("requestheader-group-headers").join("+");
        let (method, uri) = (request.method().clone(), request.uri().clone());
        let log_line = format!("{user} ({groups}): {method} {uri}");
        self.requests.borrow_mut().push(log_line);
        let subpath = uri.path().strip_prefix(FROGS).map(str::to_owned);
        let body = request.into_body().collect().await?.to_bytes();
        let json_response = |value: Value| {
            let body = Full::from(value.to_string()).map_err(|never| match never {});
            Response::new(body.boxed_unsync())
        };
        match self.behaviour.get() {
            Behaviour::Normal => {}
            Behaviour::Hangs => std::future::pending().await,
            Behaviour::Redirects => {
                let mut answer = json_response(json!({}));
                *answer.status_mut() = hyper::StatusCode::FOUND;
                return Ok(answer);
            }
            Behaviour::SendsEndlessBody => {
                let spaces = || Ok(Frame::data(Bytes::from_static(&[b' '; 8 << 10])));
                let spaces = stream::repeat_with(spaces);
                return Ok(Response::new(StreamBody::new(spaces).boxed_unsync()));
            }
        }
        if uri.path().contains("/custom.metrics.k8s.io/") {
            let value =
                json!({"describedObject": {"kind": "Service", "name": "frogs"}, "value": "1500m"});
            return Ok(json_response(
                json!({"kind": "MetricValueList", "items": [value]}),
            ));
        }
        let Some(subpath) = subpath else {
            return Ok(json_response(
                json!({"kind": "APIResourceList", "groupVersion": "frogs.example.com/v1", "resources": [
                {"name": "frogs", "singularName": "frog", "kind": "Frog", "namespaced": true, "verbs": ["get", "list", "watch"],
                    "shortNames": ["fr"]}]}),
            ));
        };
        if uri.query() == Some("watch=true") {
            let changes = stream::unfold(self.changes.subscribe(), |mut changes| async {
                let line = changes.recv().await.ok()?;
                Some((Ok(Frame::data(line)), changes))
            });
            return Ok(Response::new(StreamBody::new(changes).boxed_unsync()));
        }
        Ok(json_response(
            self.read_or_change_frogs(&method, &subpath, &body),
        ))
    }

    /// Handles a request other than a watch, and sends each change to the watchers.
    fn read_or_change_frogs(&self, method: &Method, subpath: &str, body: &[u8]) -> Value {
        let mut frogs = self.frogs.borrow_mut();
        let (event, frog) = match (method, subpath.trim_matches('/')) {
            (&Method::GET, "") => {
                let items: Vec<_> = frogs.values().cloned().collect();
                return json!({"kind": "FrogList", "items": items});
            }
            (&Method::GET, name) => return frogs[name].clone(),
            (&Method::DELETE, name) => ("DELETED", frogs.remove(name).unwrap()),
            _ => {
                let frog: Value = serde_json::from_slice(body).unwrap();
                let name = frog["metadata"]["name"].as_str().unwrap();
                frogs.insert(name.to_owned(), frog.clone());
                ("ADDED", frog)
            }
        };
        let line = format!("{}\n", json!({"type": event, "object": frog}));
        // Sending fails if there is no watcher.
        let _ = self.changes.send(line.into());
        frog
    }
}

/// Runs a controller once for the cluster-scoped object with this name, and carries out the controller's writes.
async fn reconcile(backend: &Addr<Backend>, controller: &impl Controller, name: &str) {
    let read = GetView(Consistency::AtLeast(0));
    let (cache, _) = Cache::fill(&backend.send(read).await.unwrap().unwrap());
    let key = ObjectKey::new("", name);
    let mut entropy = StdRng::seed_from_u64(1);
    let now = "2026-01-01T00:00:00Z".parse().unwrap();
    let outcome = controller
        .reconcile(&cache, &key, now, &mut entropy)
        .unwrap();
    for write in outcome.writes {
        for reply in backend.send(Submit(vec![write.request])).await.unwrap() {
            reply.unwrap();
        }
    }
}

/// Sends a request as a user in a group. The request also has forged identity headers, which the API must remove.
async fn send_as(api: &impl Api, user: &str, group: &str, request: TestRequest) -> Answer {
    let response = open_as(api, user, group, request).await;
    let (code, headers) = (response.status().as_u16(), response.headers().clone());
    let body = response.into_body();
    let body = actix_web::body::to_bytes(body).await.unwrap();
    Answer {
        code,
        headers,
        body,
    }
}

/// Like `send_as`, but does not read the body of the response.
async fn open_as(
    api: &impl Api,
    user: &str,
    group: &str,
    request: TestRequest,
) -> actix_web::dev::ServiceResponse {
    let request = request
        .insert_header(("x-remote-user", "root"))
        .insert_header(("x-remote-extra-lie", "root"))
        .insert_header(("authorization", "Bearer secret"))
        .to_request();
    request.extensions_mut().insert(Rc::new(Certificate {
        user: user.to_owned(),
        groups: vec![group.to_owned()],
        problem: None,
    }));
    api.call(request).await.unwrap()
}

async fn create(api: &impl Api, uri: &str, object: Value) {
    let created = post(api, uri, &object).await;
    assert_eq!(created.code, 201, "{}", created.text());
    assert_eq!(created.header("warning"), "");
}

/// Starts a frog server and creates its APIService. Returns the backend, an API that treats every client as the
/// administrator, an API that requires authentication, and the frog server. The user group `cooks` has all permissions
/// for frogs.
async fn start_with_frog_server() -> (Addr<Backend>, impl Api, impl Api, Rc<FrogServer>) {
    let (backend, admin) = start().await;
    let state = secured_state(&backend);
    let authorities = state.signer.authorities();
    let namespace = json!({"metadata": {"name": "kube-system"}});
    create(&admin, "/api/v1/namespaces", namespace).await;
    // This controller writes the ConfigMap that tells extension servers which clients to trust.
    let ca_publisher = RootCa::new(move || authorities.clone());
    reconcile(&backend, &ca_publisher, "kube-system").await;
    let config_map_uri =
        "/api/v1/namespaces/kube-system/configmaps/extension-apiserver-authentication";
    let authentication = get(&admin, config_map_uri).await.json()["data"].clone();
    let (server, port, ca_bundle) = FrogServer::start(authentication).await;
    let namespace_uri = "/api/v1/namespaces/default";
    let pod = json!({"metadata": {"name": "frogs"}, "spec": {"nodeName": "n1", "containers": [{"name": "c", "image": "i"}]}});
    create(&admin, &format!("{namespace_uri}/pods"), pod).await;
    let service =
        json!({"metadata": {"name": "frogs"}, "spec": {"ports": [{"port": 443, "name": "api"}]}});
    create(&admin, &format!("{namespace_uri}/services"), service).await;
    let slice = json!({"metadata": {"name": "frogs", "labels": {"kubernetes.io/service-name": "frogs"}},
        "addressType": "IPv4", "ports": [{"port": port, "name": "api"}],
        "endpoints": [{"addresses": ["10.0.0.1"], "targetRef": {"kind": "Pod", "name": "frogs"}}]});
    let slices = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices";
    create(&admin, slices, slice).await;
    let service = json!({"namespace": "default", "name": "frogs"});
    let api_service = json!({"metadata": {"name": "v1.frogs.example.com"}, "spec": {"group": "frogs.example.com",
        "version": "v1", "groupPriorityMinimum": 100, "versionPriority": 10, "caBundle": ca_bundle, "service": service}});
    create(&admin, API_SERVICES, api_service).await;
    let rules =
        json!([{"apiGroups": ["frogs.example.com"], "resources": ["frogs"], "verbs": ["*"]}]);
    let role = json!({"metadata": {"name": "frogs"}, "rules": rules});
    create(&admin, &format!("{RBAC}/clusterroles"), role).await;
    let binding = json!({"metadata": {"name": "frogs"}, "roleRef": {"kind": "ClusterRole", "name": "frogs"},
        "subjects": [{"kind": "Group", "name": "cooks"}]});
    create(&admin, &format!("{RBAC}/clusterrolebindings"), binding).await;
    let secured_api = init_service(kagero::http::app(state)).await;
    (backend, admin, secured_api, server)
}

/// The APIService becomes available, and the API forwards only authorized requests to the extension server.
///
/// Conformance: `apiservice-extension-server`.
#[actix::test]
async fn the_api_forwards_authorized_requests_to_an_extension_server() {
    let (backend, admin, api, server) = start_with_frog_server().await;
    reconcile(&backend, &Extensions, "v1.frogs.example.com").await;
    let uri = format!("{API_SERVICES}/v1.frogs.example.com");
    let status = get(&admin, &uri).await.json()["status"].clone();
    assert_eq!(status["conditions"][0]["status"], "True", "{status}");

    let frog = |name: &str| json!({"apiVersion": "frogs.example.com/v1", "kind": "Frog", "metadata": {"name": name}});
    let watch = TestRequest::get().uri(&format!("{FROGS}?watch=true"));
    let watch = open_as(&api, "ann", "cooks", watch).await;
    let mut watch = WatchStream {
        body: watch.into_body(),
        buffer: Vec::new(),
    };
    let creation = TestRequest::post().uri(FROGS).set_json(frog("fred"));
    let created = send_as(&api, "ann", "cooks", creation).await;
    assert_eq!(created.json(), frog("fred"), "{}", created.text());
    let (event_type, name) = ("ADDED".to_owned(), "fred".to_owned());
    assert_eq!(watch.event().await, (event_type, name));
    let list = send_as(&api, "ann", "cooks", TestRequest::get().uri(FROGS)).await;
    assert_eq!(names(&list.json()), ["fred"]);
    let frog_uri = format!("{FROGS}/fred");
    let deletion = send_as(&api, "ann", "cooks", TestRequest::delete().uri(&frog_uri)).await;
    assert_eq!(deletion.code, 200, "{}", deletion.text());
    assert_eq!(watch.event().await.0, "DELETED");
    let expected = format!("ann (cooks+system:authenticated): DELETE {frog_uri}");
    assert_eq!(server.requests.borrow().last(), Some(&expected));

    let requests_before = server.requests.borrow().len();
    let refused = send_as(&api, "bob", "guests", TestRequest::get().uri(FROGS)).await;
    let message = refused.assert_fails(403, "Forbidden")["message"].to_string();
    assert!(
        message.contains("cannot list resource \\\"frogs\\\" in API group"),
        "{message}"
    );
    let traversal = format!("{FROGS}/..%2f..%2f..%2fpods");
    send_as(&api, "ann", "cooks", TestRequest::get().uri(&traversal))
        .await
        .assert_fails(400, "BadRequest");
    assert_eq!(
        server.requests.borrow().len(),
        requests_before,
        "refused requests must not reach the server"
    );
}

/// The entry for `frogs.example.com/v1` in the aggregated discovery document.
async fn discovery_entry(api: &impl Api) -> Value {
    let request = TestRequest::get()
        .uri("/apis")
        .insert_header(("accept", AGGREGATED_DISCOVERY));
    let list = send_as(api, "ann", "system:masters", request).await.json();
    let items = list["items"].as_array().unwrap().clone();
    assert!(
        items
            .iter()
            .any(|group| group["metadata"]["name"] == "apps")
    );
    let is_frog_group = |group: &Value| group["metadata"]["name"] == "frogs.example.com";
    let frog_group = items.into_iter().find(is_frog_group).unwrap();
    frog_group["versions"][0].clone()
}

#[actix::test]
async fn discovery_lists_the_resources_of_extension_servers() {
    let (_backend, admin, api, server) = start_with_frog_server().await;
    let entry = discovery_entry(&api).await;
    assert_eq!(entry["freshness"], "Current");
    assert_eq!(entry["resources"][0]["shortNames"], json!(["fr"]));
    let get_as_admin =
        async |uri: &str| send_as(&api, "ann", "system:masters", TestRequest::get().uri(uri)).await;
    let listed = get_as_admin("/apis").await.json()["groups"].to_string();
    assert!(listed.contains("frogs.example.com/v1"), "{listed}");
    let group = get_as_admin("/apis/frogs.example.com").await.json();
    assert_eq!(group["preferredVersion"]["version"], "v1");
    assert_eq!(
        get_as_admin(FROG_API).await.json()["resources"],
        json!([{"name": "frogs", "singularName": "frog", "kind": "Frog", "namespaced": true,
            "verbs": ["get", "list", "watch"], "shortNames": ["fr"]}])
    );
    let documents = get_as_admin("/openapi/v3").await.json()["paths"].clone();
    let url = documents["apis/frogs.example.com/v1"]["serverRelativeURL"].clone();
    assert_eq!(get_as_admin(url.as_str().unwrap()).await.code, 200);
    let last_request = server.requests.borrow().last().unwrap().clone();
    assert!(
        last_request.ends_with("GET /openapi/v3/apis/frogs.example.com/v1"),
        "{last_request}"
    );
    let service = "/api/v1/namespaces/default/services/frogs";
    send(&admin, TestRequest::delete().uri(service)).await;
    let refused = get_as_admin(FROGS)
        .await
        .assert_fails(503, "ServiceUnavailable");
    let message = refused["message"].as_str().unwrap();
    assert!(
        message.starts_with("v1.frogs.example.com: ")
            && message.contains("service \"frogs\" not found"),
        "{message}"
    );
}

#[actix::test]
async fn a_misbehaving_extension_server_harms_only_its_own_clients() {
    for behaviour in [
        Behaviour::Hangs,
        Behaviour::Redirects,
        Behaviour::SendsEndlessBody,
    ] {
        let (_backend, admin, api, server) = start_with_frog_server().await;
        assert_eq!(discovery_entry(&api).await["freshness"], "Current");
        // Change the APIService, so that the API fetches the server's discovery document again.
        let uri = format!("{API_SERVICES}/v1.frogs.example.com");
        let change = json!({"spec": {"versionPriority": 11}});
        patch(&admin, &uri, "application/merge-patch+json", &change).await;
        server.behaviour.set(behaviour);
        let request = TestRequest::get().uri(FROGS);
        let mut pending_request = Box::pin(open_as(&api, "ann", "cooks", request));
        let other_clients = async {
            assert_eq!(discovery_entry(&api).await["freshness"], "Stale");
            let count_before = server.requests.borrow().len();
            assert_eq!(discovery_entry(&api).await["freshness"], "Stale");
            let new_requests = server.requests.borrow().len() - count_before;
            assert!(
                new_requests == 0 || behaviour != Behaviour::Hangs,
                "a hanging server must not be asked again"
            );
            let namespace = json!({"metadata": {"name": "short"}});
            create(&admin, "/api/v1/namespaces", namespace).await;
            let deletion = TestRequest::delete().uri("/api/v1/namespaces/short");
            assert_eq!(send(&admin, deletion).await.code, 200);
        };
        let mut other_clients = Box::pin(other_clients);
        let answer = tokio::select! {
            biased;
            answer = &mut pending_request => {
                other_clients.await;
                Some(answer.status().as_u16())
            }
            () = &mut other_clients => match behaviour {
                Behaviour::Hangs => None,
                _ => Some(pending_request.await.status().as_u16()),
            },
        };
        let expected = match behaviour {
            Behaviour::Hangs => None,
            Behaviour::Redirects => Some(503),
            // The response is streamed for as long as the client reads.
            _ => Some(200),
        };
        assert_eq!(answer, expected);
    }
}

#[actix::test]
async fn autoscalers_get_metrics_from_extension_servers() {
    let (backend, admin, _api, server) = start_with_frog_server().await;
    let existing = get(&admin, &format!("{API_SERVICES}/v1.frogs.example.com")).await;
    let mut spec = existing.json()["spec"].clone();
    (spec["group"], spec["version"]) = (json!("custom.metrics.k8s.io"), json!("v1beta1"));
    let api_service = json!({"metadata": {"name": "v1beta1.custom.metrics.k8s.io"}, "spec": spec});
    create(&admin, API_SERVICES, api_service).await;
    let labels = json!({"app": "web"});
    let template = json!({"metadata": {"labels": labels}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
    let spec = json!({"selector": {"matchLabels": labels}, "template": template});
    let web = json!({"metadata": {"name": "web"}, "spec": spec});
    create(&admin, "/apis/apps/v1/namespaces/default/deployments", web).await;
    let described_object = json!({"apiVersion": "v1", "kind": "Service", "name": "frogs"});
    let target = json!({"type": "Value", "value": "1"});
    let metrics = json!([
        {"type": "Object", "object": {"describedObject": described_object, "metric": {"name": "leaps"}, "target": target}},
        {"type": "External", "external": {"metric": {"name": "rain"}, "target": target}},
    ]);
    let target_ref = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"});
    let spec = json!({"scaleTargetRef": target_ref, "maxReplicas": 3, "metrics": metrics});
    let scaler = json!({"metadata": {"name": "web"}, "spec": spec});
    let scalers = "/apis/autoscaling/v2/namespaces/default/horizontalpodautoscalers";
    create(&admin, scalers, scaler).await;

    let state = secured_state(&backend);
    let metrics_client = MetricsClient {
        webhook_client: state.admission.webhooks().clone(),
        signer: state.signer.clone(),
        clock: state.clock.clone(),
        entropy: state.entropy.clone(),
    };
    let read = GetView(Consistency::AtLeast(0));
    let view = backend.send(read).await.unwrap().unwrap();
    let (cache, _) = Cache::fill(&view);
    let (reader, mut metric_values) =
        MetricsReader::new(metrics_client, move || Some(view.clone()));
    let reader = reader.start();
    reader.do_send(CacheCompleted { term: 1, cache });
    let metric_values = metric_values
        .wait_for(|metric_values| metric_values.len() == 2)
        .await
        .unwrap()
        .clone();
    let find = |name: &str| {
        metric_values
            .iter()
            .find(|(query, _)| query.metric == name)
            .unwrap()
            .1
    };
    assert_eq!(find("leaps").as_ref().unwrap()[0].millis, 1_500);
    let message = "no external metrics API (external.metrics.k8s.io) registered";
    assert_eq!(find("rain"), &Err(message.to_owned()));
    let last_request = server.requests.borrow().last().unwrap().clone();
    assert!(
        last_request.starts_with("system:serviceaccount:kube-system:horizontal-pod-autoscaler "),
        "{last_request}"
    );
    let path = "GET /apis/custom.metrics.k8s.io/v1beta1/namespaces/default/services/frogs/leaps";
    assert!(last_request.ends_with(path), "{last_request}");
}

#[actix_web::test]
async fn a_server_finds_the_uid_in_the_header_that_it_is_told_to_read() {
    let (_backend, _admin, api, server) = start_with_frog_server().await;
    let request = TestRequest::get()
        .uri(FROGS)
        .insert_header(("impersonate-user", "ann"))
        .insert_header(("impersonate-group", "cooks"))
        .insert_header(("impersonate-uid", "7"));
    assert_eq!(
        send_as(&api, "boss", "system:masters", request).await.code,
        200
    );
    let expected = format!("ann+7 (cooks+system:authenticated): GET {FROGS}");
    assert_eq!(server.requests.borrow().last(), Some(&expected));
}

#[actix_web::test]
async fn a_pods_answer_may_end_without_a_notice_of_tls_unless_it_is_cut() {
    const PODS: &str = "/api/v1/namespaces/default/pods";
    let (_backend, api) = start().await;
    let spec = json!({"nodeName": "n1", "containers": [{"name": "c", "image": "i"}]});
    create(&api, PODS, json!({"metadata": {"name": "p"}, "spec": spec})).await;
    let (tls, _) = server_tls_config(WebPkiClientVerifier::no_client_auth());
    let acceptor = TlsAcceptor::from(Arc::new(tls));
    let mut listener = Tcp.listen("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let uri = format!("{PODS}/https:p:{port}/proxy/");
    for (length, code) in [("", 200), ("Content-Length: 9\r\n", 503)] {
        let serve = async {
            let (stream, _) = listener.accept().await.unwrap();
            let mut stream = acceptor.accept(stream).await.unwrap();
            let mut head = Vec::new();
            while !head.ends_with(b"\r\n\r\n") {
                head.push(stream.read_u8().await.unwrap());
            }
            let answer = format!("HTTP/1.0 200 OK\r\nContent-Type: text/html\r\n{length}\r\nhello");
            stream.write_all(answer.as_bytes()).await.unwrap();
            stream.flush().await.unwrap();
        };
        let (answer, ()) = futures::join!(get(&api, &uri), serve);
        assert_eq!(answer.code, code, "{}", answer.text());
        assert_eq!(answer.text() == "hello", code == 200);
    }
}
