//! Tests the Ingress server with a real store and real sockets. The rest of the node is simulated.
#![expect(clippy::disallowed_types, reason = "these tests need real sockets")]

mod holding;
mod sharing;
mod traffic;

use std::net::SocketAddr;
use std::time::Duration;

use actix::prelude::*;
use kagero_interfaces::clock::SystemClock;
use kagero_interfaces::test_ports::reserve_address;
use kagero_raft::Role;
use kagero_replica::testing::store;
use kagero_resource::cache::ingresses::SERVES_INGRESS;
use kagero_resource::cache::nodes::INCARNATION;
use kagero_resource::{Reply, Request, Status, Verb};
use kagero_store::Store;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;

use super::*;

/// Collects what the server writes.
struct WriteRecorder(mpsc::UnboundedSender<Request>);

impl Actor for WriteRecorder {
    type Context = Context<Self>;
}

impl Handler<Submit> for WriteRecorder {
    type Result = MessageResult<Submit>;

    fn handle(&mut self, Submit(requests): Submit, _: &mut Self::Context) -> Self::Result {
        let replies: Vec<Result<Reply, Status>> = Vec::new();
        for request in requests {
            drop(self.0.send(request));
        }
        MessageResult(replies)
    }
}

struct TestNode {
    handle: Handle,
    store: Store,
    cluster_view: watch::Sender<Option<ClusterView>>,
    topic_view: watch::Sender<Option<View>>,
    /// Whether the state is published as a replica, or as the objects that a member sends.
    has_replica: bool,
    http: SocketAddr,
    writes: mpsc::UnboundedReceiver<Request>,
}

impl TestNode {
    fn start(http: SocketAddr) -> Self {
        let (cluster_view, receiver) = watch::channel(None);
        let (topic_view, topic_receiver) = watch::channel(None);
        let (sender, writes) = mpsc::unbounded_channel();
        let deps = Dependencies {
            incarnation: PeerId(10),
            node_name: "n1".to_owned(),
            cluster_view: receiver,
            topic_view: topic_receiver,
            submit: WriteRecorder(sender).start().recipient(),
            clock: Rc::new(SystemClock::new()),
            entropy: Entropy::from_seed(1),
            metrics: IngressMetrics::new(&prometheus::Registry::new()).unwrap(),
            workers: WorkerThreads::none(),
        };
        let options = IngressOptions {
            http: vec![http],
            https: vec![reserve_address()],
            acme: None,
        };
        Self {
            handle: start_server(
                options,
                Some(AddressRanges::default()),
                &deps,
                None,
                1 << 30,
            ),
            store: Store::new(),
            cluster_view,
            topic_view,
            has_replica: true,
            http,
            writes,
        }
    }

    /// Writes an object, or removes it, and publishes the state.
    fn set(&mut self, key: &str, value: Option<&Value>) {
        let value = value.map(Value::to_string);
        store::write(&mut self.store, key, value.as_deref());
        let published = store::published(&self.store, PeerId(10), Role::Leader);
        self.topic_view
            .send_replace((!self.has_replica).then(|| self.store.view()));
        self.cluster_view
            .send_replace(self.has_replica.then_some(published));
    }

    fn merge(&mut self, key: &str, patch: &Value) {
        let mut object =
            serde_json::from_slice(&self.store.view().get(key).unwrap().value).unwrap();
        json_patch::merge(&mut object, patch);
        self.set(key, Some(&object));
    }

    /// Adds a Service `web` with this endpoint, and an Ingress that routes to the Service. The Ingress names the TLS
    /// Secret `broken`.
    fn add_ingress(&mut self, endpoint: SocketAddr) {
        let ports = json!([{"port": 80}]);
        let service = json!({"metadata": {"name": "web"}, "spec": {"ports": ports}});
        self.set("services/default/web", Some(&service));
        let slice = json!({
            "metadata": {"name": "web-1", "labels": {"kubernetes.io/service-name": "web"}}, "addressType": "IPv4",
            "endpoints": [{"addresses": [endpoint.ip()]}], "ports": [{"port": endpoint.port()}],
        });
        self.set(
            "endpointslices.discovery.k8s.io/default/web-1",
            Some(&slice),
        );
        let backend = json!({"service": {"name": "web", "port": {"number": 80}}});
        let tls = json!([{"secretName": "broken"}]);
        let ingress = json!({"metadata": {"name": "web", "namespace": "default"}, "spec": {"defaultBackend": backend, "tls": tls}});
        self.set(INGRESS_KEY, Some(&ingress));
    }

    /// Waits for an Event, and returns its message.
    async fn wait_for_event(&mut self, reason: &str) -> String {
        loop {
            match self.writes.recv().await.unwrap().verb {
                Verb::Create(event) if event["reason"] == reason => {
                    return event["message"].to_string();
                }
                _ => {}
            }
        }
    }

    /// Repeats a request until the response contains this text.
    async fn wait_for_response(&self, text: &str) {
        loop {
            let response = get(self.http).await.unwrap_or_default();
            if response.contains(text) {
                return;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
}

const INGRESS_KEY: &str = "ingresses.networking.k8s.io/default/web";

async fn get(address: SocketAddr) -> std::io::Result<String> {
    let mut stream = TcpStream::connect(address).await?;
    stream
        .write_all(b"GET / HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n")
        .await?;
    let mut response = String::new();
    stream.read_to_string(&mut response).await?;
    Ok(response)
}

/// Starts a web server that always responds with this text.
async fn start_backend(text: &'static str) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let _ = stream.read(&mut [0; 1_000]).await;
            let response = format!("HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n{text}");
            let _ = stream.write_all(response.as_bytes()).await;
        }
    });
    address
}

#[actix::test]
async fn a_node_serves_the_ingresses_in_its_replica() {
    let mut node = TestNode::start(reserve_address());
    let node_object =
        json!({"metadata": {"name": "n1", "annotations": {INCARNATION: PeerId(10).to_string()}}});
    node.set("nodes//n1", Some(&node_object));
    node.set("secrets/default/broken", Some(&json!({"data": {}})));
    tokio::time::sleep(Duration::from_millis(50)).await;
    assert!(
        get(node.http).await.is_err(),
        "the port should be free while there is no Ingress"
    );

    node.add_ingress(start_backend("first").await);
    node.wait_for_response("first").await;
    node.add_ingress(start_backend("second").await);
    node.wait_for_response("second").await;
    // The server should write an Event about the broken Secret, and should annotate its Node as serving Ingresses.
    let (mut has_event, mut has_annotation) = (false, false);
    while !(has_event && has_annotation) {
        let write = node.writes.recv().await.unwrap();
        match write.verb {
            Verb::Create(event) => has_event |= event["reason"] == "BadCertificate",
            Verb::Patch(_, patch) => {
                let serves = &patch["metadata"]["annotations"][SERVES_INGRESS];
                has_annotation |= *serves == PeerId(10).to_string();
            }
            other => panic!("{other:?}"),
        }
    }
    node.set(INGRESS_KEY, None);
    // Wait until the server has released the port.
    while get(node.http).await.is_ok() {}
}

#[actix::test]
async fn a_node_serves_ingresses_while_its_replica_comes_and_goes() {
    let mut node = TestNode::start(reserve_address());
    for (has_replica, text) in [(false, "first"), (true, "second"), (false, "third")] {
        node.has_replica = has_replica;
        node.add_ingress(start_backend(text).await);
        node.wait_for_response(text).await;
    }
}

#[actix::test]
async fn the_server_binds_a_busy_port_once_it_becomes_free() {
    let other_listener = TcpListener::bind(reserve_address()).await.unwrap();
    let mut node = TestNode::start(other_listener.local_addr().unwrap());
    node.add_ingress(start_backend("mine").await);
    tokio::time::sleep(Duration::from_millis(100)).await;
    drop(other_listener);
    node.wait_for_response("mine").await;
}

#[actix::test]
async fn an_ingress_that_does_not_fit_closes_its_hosts_and_gets_an_event() {
    let mut node = TestNode::start(reserve_address());
    node.add_ingress(start_backend("open").await);
    node.wait_for_response("open").await;
    // Each of the rules has a copy of the annotation.
    let annotations = json!({"nginx.ingress.kubernetes.io/upstream-vhost": "a".repeat(1_024)});
    let metadata = json!({"name": "large", "namespace": "other", "annotations": annotations});
    let paths =
        vec![json!({"pathType": "Prefix", "backend": {}}); rule_limit::ALL_RULES_BYTES_MAX / 1_024];
    let spec = json!({"rules": [{"host": "a", "http": {"paths": paths}}]});
    let (key, ingress) = (
        "ingresses.networking.k8s.io/other/large",
        json!({"metadata": metadata, "spec": spec}),
    );
    node.set(key, Some(&ingress));
    node.wait_for_response("HTTP/1.1 503").await;
    node.wait_for_event("TooManyRules").await;
    node.set(key, None);
    node.wait_for_response("open").await;
}

#[test]
fn empty_rules_and_tls_items_are_not_kept() {
    let spec = json!({"rules": [{}, {"host": "a"}], "tls": [{}, {"secretName": "b"}]});
    let mut ingress = serde_json::from_value(json!({"metadata": {}, "spec": spec})).unwrap();
    sources::trim_ingress(&mut ingress);
    let expected = json!({"rules": [{"host": "a"}], "tls": [{"secretName": "b"}]});
    assert_eq!(json!(ingress.spec), expected);
}

#[actix::test]
async fn an_ingress_with_a_foreign_access_rule_is_closed_and_gets_an_event() {
    const RULE: &str = "traefik.ingress.kubernetes.io/router.middlewares";
    let mut node = TestNode::start(reserve_address());
    let endpoint = start_backend("private").await;
    // The server runs on this thread, so the first state that it sees has the rule.
    node.add_ingress(endpoint);
    let metadata = json!({"name": "web", "namespace": "default", "annotations": {RULE: "login"}});
    let backend = json!({"service": {"name": "web", "port": {"number": 80}}});
    let ingress = json!({"metadata": metadata, "spec": {"defaultBackend": backend}});
    node.set(INGRESS_KEY, Some(&ingress));
    node.wait_for_response("HTTP/1.1").await;
    let response = get(node.http).await.unwrap();
    assert!(response.starts_with("HTTP/1.1 503"), "{response}");
    let message = node.wait_for_event("IngressClosed").await;
    assert!(
        message.contains(RULE) && message.contains("remove"),
        "{message}"
    );
    node.add_ingress(endpoint);
    node.wait_for_response("private").await;
}

#[actix::test]
async fn a_rule_on_the_service_or_a_private_class_closes_the_ingress() {
    let mut node = TestNode::start(reserve_address());
    let endpoint = start_backend("open").await;
    let service = json!({"metadata": {"annotations": {"konghq.com/plugins": "login"}}});
    let ingress = json!({"spec": {"ingressClassName": "nginx-internal"}});
    for (key, patch, cause) in [
        ("services/default/web", service, "konghq.com/plugins"),
        (INGRESS_KEY, ingress, "nginx-internal"),
    ] {
        node.add_ingress(endpoint);
        node.wait_for_response("200 OK").await;
        node.merge(key, &patch);
        assert!(node.wait_for_event("IngressClosed").await.contains(cause));
        assert!(get(node.http).await.unwrap().starts_with("HTTP/1.1 503"));
    }
}

#[actix::test]
async fn an_access_rule_in_a_controllers_configuration_closes_the_sites_that_it_would_protect() {
    let mut node = TestNode::start(reserve_address());
    let endpoint = start_backend("private").await;
    let set_rule = |node: &mut TestNode, namespace: &str| {
        let metadata = json!({"name": "ingress-nginx-controller", "namespace": namespace});
        let data = json!({"whitelist-source-range": "192.0.2.0/24"});
        let key = format!("configmaps/{namespace}/ingress-nginx-controller");
        node.set(&key, Some(&json!({"metadata": metadata, "data": data})));
        key
    };
    set_rule(&mut node, "stranger");
    node.add_ingress(endpoint);
    node.wait_for_response("private").await;
    let key = set_rule(&mut node, "ingress-nginx");
    let message = node.wait_for_event("IngressClosed").await;
    assert!(message.contains("ingress-nginx/ingress-nginx-controller has whitelist-source-range"));

    let of_class = |name: &str| json!({"spec": {"ingressClassName": name}});
    let own_list = json!({"nginx.ingress.kubernetes.io/allowlist-source-range": "127.0.0.0/8"});
    let owners = json!([{"fieldsV1": {"f:spec": {"f:ingressClassName": {}}}}]);
    for (closed, opening) in [
        ("nginx", json!({"metadata": {"annotations": own_list}})),
        ("external", of_class("traefik")),
        ("kagero", json!({"metadata": {"managedFields": owners}})),
    ] {
        node.add_ingress(endpoint);
        node.merge(INGRESS_KEY, &of_class(closed));
        node.wait_for_response("HTTP/1.1 503").await;
        node.merge(INGRESS_KEY, &opening);
        node.wait_for_response("private").await;
    }
    node.add_ingress(endpoint);
    node.wait_for_response("HTTP/1.1 503").await;
    node.set(&key, None);
    node.wait_for_response("private").await;
}

#[actix::test]
async fn a_server_that_stops_answers_the_request_in_flight() {
    let mut node = TestNode::start(reserve_address());
    let backend = TcpListener::bind("127.0.0.1:0").await.unwrap();
    node.add_ingress(backend.local_addr().unwrap());
    let backend = async {
        let (mut stream, _) = backend.accept().await.unwrap();
        assert!(stream.read(&mut [0; 1_000]).await.unwrap() > 0);
        assert!(!node.handle.has_visitors());
        let answer_late = async {
            while TcpStream::connect(node.http).await.is_ok() {}
            let response = b"HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\nlate";
            stream.write_all(response).await.unwrap();
        };
        tokio::join!(node.handle.stop(), answer_late);
    };
    tokio::join!(node.wait_for_response("late"), backend);
    assert!(node.handle.has_visitors());
}

#[actix::test]
async fn a_host_is_redirected_to_https_once_it_has_its_certificate() {
    let mut node = TestNode::start(reserve_address());
    node.add_ingress(start_backend("plain").await);
    let redirect = json!({kagero_resource::cache::ingress_hosts::HTTPS_REDIRECT: "true"});
    let spec = json!({"rules": [{"host": "a"}]});
    node.merge(
        INGRESS_KEY,
        &json!({"metadata": {"annotations": redirect}, "spec": spec}),
    );
    node.wait_for_response("plain").await;
    let made = rcgen::generate_simple_self_signed(["a".to_owned()]).unwrap();
    let encoded = |pem: String| k8s_openapi::ByteString(pem.into_bytes());
    let data = json!({"tls.crt": encoded(made.cert.pem()), "tls.key": encoded(made.signing_key.serialize_pem())});
    node.set("secrets/default/broken", Some(&json!({"data": data})));
    node.wait_for_response("Location: https://a").await;
    node.set("secrets/default/broken", Some(&json!({"data": {}})));
    node.wait_for_response("plain").await;
}
