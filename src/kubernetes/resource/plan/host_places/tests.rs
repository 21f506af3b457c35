//! Tests who gets a host when namespaces write Ingresses one after the other.

use super::*;
use crate::cache::ingress_hosts::{SHARE_HOSTS_WITH, WWW_REDIRECT};
use crate::world::World;

const NAMESPACES: [&str; 3] = ["a", "b", "c"];

fn key(namespace: &str) -> String {
    format!("ingresses.networking.k8s.io/{namespace}/web")
}

fn with_host(host: &str) -> Value {
    json!({"spec": {"rules": [{"host": host}]}})
}

fn annotated(name: &str, value: impl Into<Value>) -> Value {
    json!({"metadata": {"annotations": {name: value.into()}}})
}

fn create(world: &mut World, namespace: &str, host: &str) {
    let mut ingress = with_host(host);
    ingress["metadata"] = json!({"name": "web", "namespace": namespace});
    world.create("ingresses.networking.k8s.io", ingress);
}

/// The namespaces create Ingresses for these hosts, `a` first.
fn world_with(hosts: &[&str]) -> World {
    let mut world = World::new();
    for (namespace, host) in NAMESPACES.into_iter().zip(hosts) {
        world.create("namespaces", json!({"metadata": {"name": namespace}}));
        create(&mut world, namespace, host);
    }
    world
}

/// The namespaces that may use a host.
fn users(world: &World, host: &str) -> String {
    let owners = HostOwners::new(world.cache.list::<Ingress>().map(|(_, ingress)| &**ingress));
    NAMESPACES
        .into_iter()
        .filter(|namespace| owners.may_use(namespace, host))
        .collect()
}

#[test]
fn no_edit_of_an_older_ingress_takes_a_host() {
    for edit in [
        with_host("shop.x"),
        with_host("*.x"),
        annotated(WWW_REDIRECT, "true"),
    ] {
        let mut world = world_with(&["www.shop.x", "shop.x"]);
        for patch in [
            edit.clone(),
            annotated(HOST_PLACES, Value::Null),
            annotated(SHARE_HOSTS_WITH, "*"),
        ] {
            world.patch(&key("a"), patch);
            assert_eq!(users(&world, "shop.x"), "b", "{edit}");
        }
        assert_eq!(
            world.get(&key("b")).unwrap()["metadata"]["annotations"],
            Value::Null
        );
    }
}

#[test]
fn a_host_passes_to_the_next_namespace_and_returns_to_the_first() {
    let mut world = world_with(&["shop.x"; 3]);
    world.patch(&key("a"), annotated(SHARE_HOSTS_WITH, "c"));
    assert_eq!(users(&world, "shop.x"), "ac");
    world.remove(&key("a"));
    assert_eq!(users(&world, "shop.x"), "b");
    create(&mut world, "a", "shop.x");
    assert_eq!(users(&world, "shop.x"), "a");
}

#[test]
fn a_shared_wildcard_gives_each_name_to_one_guest() {
    let mut world = world_with(&["*.x", "shop.x", "shop.x"]);
    assert_eq!(users(&world, "shop.x"), "a");
    assert_eq!(users(&world, "deep.shop.x"), "abc");
    world.patch(&key("a"), annotated(SHARE_HOSTS_WITH, "*"));
    assert_eq!(users(&world, "shop.x"), "b");
}

#[test]
fn namespaces_that_shared_a_host_in_an_earlier_release_keep_it() {
    let mut world = world_with(&["shop.x", "b.x", "c.x"]);
    world.merge(&key("b"), with_host("shop.x"));
    world.patch(&key("b"), annotated("note", "edited"));
    world.patch(&key("c"), with_host("shop.x"));
    assert_eq!(users(&world, "shop.x"), "ab");
}

#[test]
fn an_acme_solver_claims_no_host() {
    let mut world = world_with(&["a.x"]);
    let backend = json!({"service": {"name": "solver", "port": {"number": 8089}}});
    let path =
        json!({"path": "/.well-known/acme-challenge/t", "pathType": "Exact", "backend": backend});
    world.patch(
        &key("a"),
        json!({"spec": {"rules": [{"host": "shop.x", "http": {"paths": [path]}}]}}),
    );
    assert_eq!(users(&world, "shop.x"), "abc");
}

#[test]
fn the_client_is_warned_with_the_remedy() {
    let mut ingress = with_host("shop.x");
    ingress["metadata"] = json!({"namespace": "b"});
    let warning = set_places(&world_with(&["shop.x"]).view(), &mut ingress, None).unwrap();
    assert!(
        warning
            .ends_with("add b to the annotation kagero.dev/share-hosts-with of the Ingress a/web")
    );
}

#[test]
fn an_older_name_gives_no_right_to_the_wildcard_above_it() {
    for host in ["*.x", "shop.x"] {
        let mut world = world_with(&["a.x", "*.x"]);
        world.patch(&key("a"), with_host(host));
        assert_eq!(users(&world, "shop.x"), "b");
    }
}
