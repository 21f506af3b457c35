//! Tests who gets a host, a port or an address.

use std::sync::Arc;

use k8s_openapi::api::networking::v1::Ingress;
use kagero_resource::ObjectKey;
use kagero_resource::cache::addresses::{ADDRESS, LEASE_KEY_PREFIX, RECORD};
use kagero_resource::cache::crossings::{LOGIN_NAMESPACE, NEEDS_SHARE, SHARE_WITH};
use kagero_resource::cache::ingress_hosts::{
    HOST_PLACES, HostOwners, SHARE_HOSTS_WITH, WWW_REDIRECT,
};

use super::*;

/// A rule that leads to the Service `web`.
fn rule(host: &str, path: &str, path_type: &str) -> Value {
    let backend = json!({"service": {"name": "web", "port": {"number": 80}}});
    json!({"host": host, "http": {"paths": [{"path": path, "pathType": path_type, "backend": backend}]}})
}

fn ingress(namespace: &str, annotations: &Value, spec: &Value) -> Value {
    json!({"metadata": {"name": "web", "namespace": namespace, "annotations": annotations}, "spec": spec})
}

fn decoded(object: Value) -> (ObjectKey, Arc<Ingress>) {
    let key = ObjectKey::new(object["metadata"]["namespace"].as_str().unwrap(), "web");
    (key, Arc::new(serde_json::from_value(object).unwrap()))
}

fn second_place(host: &str) -> String {
    json!({host: {"number": 1, "behind": format!("default/{host}")}}).to_string()
}

#[actix::test]
async fn another_namespace_gets_no_path_of_a_host_until_it_is_shared() {
    let mut node = TestNode::start(reserve_address());
    let spec = json!({"rules": [rule("a", "/shop", "Prefix")]});
    node.set(INGRESS_KEY, Some(&ingress("default", &json!({}), &spec)));
    let spec = json!({"rules": [rule("a", "/", "Exact"), rule("", "/", "Prefix")]});
    let other = ingress("other", &json!({HOST_PLACES: second_place("a")}), &spec);
    node.set("ingresses.networking.k8s.io/other/web", Some(&other));
    assert!(
        node.wait_for_event("HostTaken")
            .await
            .contains(SHARE_HOSTS_WITH)
    );
    assert!(get(node.http).await.unwrap().starts_with("HTTP/1.1 404"));
    node.merge(
        INGRESS_KEY,
        &json!({"metadata": {"annotations": {SHARE_HOSTS_WITH: "third, other\n"}}}),
    );
    node.wait_for_response("HTTP/1.1 503").await;
}

#[test]
fn another_namespace_has_no_redirect_and_no_certificate_for_a_host() {
    let tls = |host: &str| json!({"hosts": [host], "secretName": "s"});
    let spec = json!({"rules": [{"host": "a.x"}], "tls": [tls("*.x")]});
    let (key, owner) = decoded(ingress("default", &json!({}), &spec));
    let spec =
        json!({"rules": [{"host": "b.x"}, {"host": "www.a.x"}], "tls": [tls("a.x"), tls("*.x")]});
    let annotations = json!({HOST_PLACES: second_place("a.x"), WWW_REDIRECT: "true"});
    let (other_key, other) = decoded(ingress("other", &annotations, &spec));
    let owners = HostOwners::new([&*owner, &*other].into_iter());
    let (part, _) = hosts::permitted_part(&owners, (&other_key, &other));
    assert_eq!(json!(part.metadata.annotations)[WWW_REDIRECT], Value::Null);
    let tied = hosts::for_certificates(&owners, &[(&other_key, &part), (&key, &owner)]);
    for ((_, ingress), host) in tied.iter().zip(["b.x", "a.x"]) {
        assert_eq!(
            json!(ingress.spec)["tls"],
            json!([{"hosts": [host, "*.x"], "secretName": "s"}])
        );
    }
}

#[actix::test]
async fn a_load_balancer_keeps_its_port() {
    let mut node = TestNode::start(reserve_address());
    let endpoint = start_backend("mine").await;
    let spec = json!({"type": "LoadBalancer", "ports": [{"port": node.http.port()}]});
    node.set(
        "services/edge/traefik",
        Some(&json!({"metadata": {}, "spec": spec})),
    );
    node.add_ingress(endpoint);
    assert!(
        node.wait_for_event("IngressPortTaken")
            .await
            .contains("Service edge/traefik")
    );
    assert!(get(node.http).await.is_err());
    node.set("services/edge/traefik", None);
    node.wait_for_response("mine").await;
}

#[actix::test]
async fn a_pod_keeps_its_host_port_before_it_runs_and_while_it_is_replaced() {
    let mut node = TestNode::start(reserve_address());
    let endpoint = start_backend("mine").await;
    let container =
        json!({"name": "c", "ports": [{"containerPort": 80, "hostPort": node.http.port()}]});
    for name in ["n1", "n2"] {
        let pod = json!({"metadata": {}, "spec": {"nodeName": name, "containers": [container]}});
        node.set(&format!("pods/edge/on-{name}"), Some(&pod));
    }
    node.add_ingress(endpoint);
    assert!(
        node.wait_for_event("IngressPortTaken")
            .await
            .contains("pod edge/on-n1")
    );
    node.set("pods/edge/on-n1", None);
    // This Event shows that the server has seen the deletion.
    node.set("secrets/default/broken", Some(&json!({"data": {}})));
    node.wait_for_event("BadCertificate").await;
    assert!(get(node.http).await.is_err());
    tokio::time::pause();
    tokio::time::advance(rivals::SUCCESSOR_WAIT).await;
    tokio::time::resume();
    node.wait_for_response("mine").await;
}

#[actix::test]
async fn an_ingress_with_its_own_address_is_served_only_there() {
    let mut node = TestNode::start(reserve_address());
    let (at_node, own) = (node.http, "127.59.0.1");
    node.add_ingress(start_backend("private").await);
    let record = json!({"address": own, "purpose": "Ingress", "namespace": "default", "name": "web",
        "candidates": [], "wasHeld": true, "version": 1});
    let lease = json!({"metadata": {"annotations": {RECORD: record.to_string()}}});
    node.set(&format!("{LEASE_KEY_PREFIX}{own}"), Some(&lease));
    let status = json!({"loadBalancer": {"ingress": [{"ip": own}, {"ip": at_node.ip()}]}});
    node.merge(
        INGRESS_KEY,
        &json!({"metadata": {"annotations": {ADDRESS: "auto"}}, "status": status}),
    );
    node.http.set_ip(own.parse().unwrap());
    node.wait_for_response("private").await;
    assert!(get(at_node).await.is_err());
    let public = ingress(
        "other",
        &json!({}),
        &json!({"rules": [rule("", "/", "Exact")]}),
    );
    node.set("ingresses.networking.k8s.io/other/web", Some(&public));
    let at_own = std::mem::replace(&mut node.http, at_node);
    node.wait_for_response("HTTP/1.1 503").await;
    assert!(get(at_own).await.unwrap().contains("private"));
}

#[test]
fn a_solver_and_a_canary_are_served_where_their_site_is() {
    let mut site = ingress(
        "default",
        &json!({ADDRESS: "auto"}),
        &json!({"rules": [{"host": "a"}]}),
    );
    site["status"] = json!({"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}]}});
    let spec = json!({"rules": [rule("a", "/.well-known/acme-challenge/token", "Exact")]});
    let annotations = json!({"nginx.ingress.kubernetes.io/canary": "true", "nginx.ingress.kubernetes.io/canary-weight": "10"});
    let canary = ingress("default", &annotations, &site["spec"]);
    let all = [site, canary, ingress("default", &json!({}), &spec)].map(decoded);
    let all: Vec<_> = all.iter().map(|(key, ingress)| (key, ingress)).collect();
    let address = "192.0.2.1".parse().unwrap();
    let by_door = doors::assign(&all, &[(address, "default".to_owned())].into());
    assert_eq!(by_door, [(doors::Door::Own(address), all)].into());
}

#[actix::test]
async fn a_pod_that_comes_later_gets_an_event_and_no_port() {
    let mut node = TestNode::start(reserve_address());
    let annotations = json!({SERVES_INGRESS: "an earlier process"});
    node.set(
        "nodes//n1",
        Some(&json!({"metadata": {"name": "n1", "annotations": annotations}})),
    );
    let ports = json!([{"containerPort": 80, "hostPort": node.http.port()}]);
    let spec = json!({"nodeName": "n1", "containers": [{"name": "c", "ports": ports}]});
    let metadata = json!({"name": "late", "namespace": "edge", "uid": "1"});
    node.set(
        "pods/edge/late",
        Some(&json!({"metadata": metadata, "spec": spec})),
    );
    node.add_ingress(start_backend("mine").await);
    assert!(
        node.wait_for_event("IngressPortTaken")
            .await
            .contains("--ingress off")
    );
    node.wait_for_response("mine").await;
}

#[actix::test]
async fn a_site_is_closed_while_the_path_of_its_login_is_refused() {
    let mut node = TestNode::start(reserve_address());
    node.add_ingress(start_backend("private").await);
    let login = json!({"nginx.ingress.kubernetes.io/auth-url": "http://$host/oauth2/auth"});
    let spec = json!({"rules": [rule("a", "/", "Prefix")]});
    node.set(INGRESS_KEY, Some(&ingress("default", &login, &spec)));
    let spec = json!({"rules": [rule("a", "/oauth2", "Prefix")]});
    let sso = ingress("sso", &json!({HOST_PLACES: second_place("a")}), &spec);
    node.set("ingresses.networking.k8s.io/sso/web", Some(&sso));
    assert!(
        node.wait_for_event("IngressClosed")
            .await
            .contains(SHARE_HOSTS_WITH)
    );
    assert!(get(node.http).await.unwrap().starts_with("HTTP/1.1 503"));
}

#[actix::test]
async fn an_external_name_reaches_another_namespace_only_if_that_agrees_or_it_is_old() {
    let mut node = TestNode::start(reserve_address());
    node.add_ingress(start_backend("private").await);
    node.set(INGRESS_KEY, None);
    let spec = json!({"type": "ExternalName", "externalName": "web.default.svc.cluster.local"});
    node.set(
        "services/other/web",
        Some(&json!({"metadata": {"name": "web"}, "spec": spec})),
    );
    let site = ingress(
        "other",
        &json!({}),
        &json!({"rules": [rule("a", "/", "Prefix")]}),
    );
    node.set("ingresses.networking.k8s.io/other/web", Some(&site));
    assert!(
        node.wait_for_event("Unguarded")
            .await
            .contains("share-with=other")
    );
    node.wait_for_response("private").await;
    let annotated = |name: &str, value: &str| json!({"metadata": {"annotations": {name: value}}});
    node.merge("services/other/web", &annotated(NEEDS_SHARE, "true"));
    for (guests, response) in [
        ("blog", "503"),
        ("blog, other", "private"),
        ("", "503"),
        ("*", "private"),
    ] {
        node.merge("services/default/web", &annotated(SHARE_WITH, guests));
        node.wait_for_response(response).await;
    }
}

#[actix::test]
async fn only_a_named_namespace_answers_for_the_host_of_a_login() {
    let mut node = TestNode::start(reserve_address());
    node.add_ingress(start_backend("private").await);
    let alias = json!({"type": "ExternalName", "externalName": "web.default.svc"});
    node.set(
        "services/sso/web",
        Some(&json!({"metadata": {"name": "web"}, "spec": alias})),
    );
    // No name server is asked for this host, and it leads to no other machine.
    let poser = ingress(
        "sso",
        &json!({}),
        &json!({"rules": [rule("localhost", "/", "Prefix")]}),
    );
    node.set("ingresses.networking.k8s.io/sso/web", Some(&poser));
    let login = json!({"nginx.ingress.kubernetes.io/auth-url": "http://localhost/auth"});
    node.set(
        INGRESS_KEY,
        Some(&ingress(
            "default",
            &login,
            &json!({"rules": [rule("a", "/", "Prefix")]}),
        )),
    );
    while !node
        .wait_for_event("Unguarded")
        .await
        .contains("login-namespace=sso")
    {}
    node.wait_for_response("private").await;
    for (named, response) in [("", "502"), ("gone", "503"), ("sso", "private")] {
        node.merge(
            INGRESS_KEY,
            &json!({"metadata": {"annotations": {LOGIN_NAMESPACE: named}}}),
        );
        node.wait_for_response(response).await;
    }
}
