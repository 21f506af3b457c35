//! [`Ingresses`] creates the IngressClass `kagero`, and writes the status of each Ingress. The status lists the
//! addresses of the nodes that serve Ingresses.
//!
//! This controller routes no requests. Each node does that itself (`node/local_pods/ingress`).

use std::collections::BTreeSet;
use std::net::IpAddr;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::api::networking::v1::{Ingress, IngressClass};
use kagero_resource::cache::addresses::asks_for_address;
use kagero_resource::cache::ingresses::{
    CLASS, CONTROLLER, SERVES_INGRESS, is_served_by_kagero, serving_addresses, status_addresses,
};
use kagero_resource::cache::nodes::{is_ready, takes_visitors};
use kagero_resource::cache::storage::annotation;
use kagero_resource::cache::{Cached, Change};
use kagero_resource::{Cache, ObjectKey, ResourceName, Writer};
use rand::RngCore;
use serde_json::json;

use super::{Controller, Outcome, ReconcileError};

const WRITER: Writer = Writer {
    user: "system:kagero:ingress-controller",
};

/// The maximum number of addresses in an Ingress' status. The list is kept short, because all Ingresses are written
/// again when one address changes.
const ADDRESSES_MAX: usize = 64;

/// The controller of all Ingresses. All Ingresses have the same addresses, so one reconciliation updates them all. The
/// only key that is reconciled is the key of the IngressClass.
#[derive(Debug, Default)]
pub struct Ingresses;

impl Controller for Ingresses {
    fn name(&self) -> &'static str {
        "ingress-controller"
    }

    fn keys_for(&self, change: &Change, cache: &Cache) -> Vec<ObjectKey> {
        let has_ports = || {
            let node = cache.get::<Node>(&change.key);
            node.is_some_and(|node| annotation(&node.metadata, SERVES_INGRESS).is_some())
        };
        match change.kind_prefix.as_str() {
            Ingress::KIND_PREFIX | IngressClass::KIND_PREFIX => self.initial_keys(),
            Node::KIND_PREFIX if cache.list::<Ingress>().next().is_some() || has_ports() => {
                self.initial_keys()
            }
            _ => Vec::new(),
        }
    }

    fn kind_prefix(&self) -> &'static str {
        IngressClass::KIND_PREFIX
    }

    fn initial_keys(&self) -> Vec<ObjectKey> {
        vec![ObjectKey::new("", CLASS)]
    }

    fn reconcile(
        &self,
        cache: &Cache,
        key: &ObjectKey,
        _now: Timestamp,
        _entropy: &mut dyn RngCore,
    ) -> Result<Outcome, ReconcileError> {
        let mut outcome = Outcome::default();
        if key.name != CLASS {
            return Ok(outcome);
        }
        if cache.get::<IngressClass>(key).is_none() {
            let annotations = json!({"ingressclass.kubernetes.io/is-default-class": "true"});
            let class = json!({
                "apiVersion": "networking.k8s.io/v1",
                "kind": "IngressClass",
                "metadata": {"name": CLASS, "annotations": annotations},
                "spec": {"controller": CONTROLLER},
            });
            outcome.write(WRITER.create(ResourceName::of::<IngressClass>(), "", class));
        }
        let find_class = |class: &str| {
            let class = cache.get::<IngressClass>(&ObjectKey::new("", class));
            class.map(AsRef::as_ref)
        };
        let at_nodes = cache.list::<Ingress>().filter(|(_, ingress)| {
            is_served_by_kagero(ingress, find_class) && !asks_for_address(&ingress.metadata)
        });
        let mut at_nodes = at_nodes.peekable();
        if at_nodes.peek().is_none() {
            release_ports(cache, &mut outcome);
            return Ok(outcome);
        }
        let addresses = node_addresses(cache);
        for (key, ingress) in at_nodes {
            if outcome.is_full() {
                break;
            }
            let is_terminating = ingress.metadata.deletion_timestamp.is_some();
            if is_terminating || status_addresses(ingress).eq(addresses.iter().copied()) {
                continue;
            }
            let entries: Vec<_> = addresses.iter().map(|ip| json!({ "ip": ip })).collect();
            let status = json!({"loadBalancer": {"ingress": entries}});
            outcome.write(WRITER.patch_status::<Ingress>(key, status));
        }
        Ok(outcome)
    }
}

/// The nodes whose addresses are published: the first choice that gives any. Until their end, nodes with a termination
/// notice are better than none.
pub(crate) const NODE_CHOICES: [fn(&Node) -> bool; 2] = [takes_visitors, is_ready];

/// The addresses of the nodes that serve Ingresses.
fn node_addresses(cache: &Cache) -> Vec<&str> {
    let of_nodes = |is_listed: fn(&Node) -> bool| -> BTreeSet<&str> {
        let nodes = cache.list::<Node>().filter(|(_, node)| is_listed(node));
        let addresses = nodes
            .filter_map(|(_, node)| serving_addresses(node))
            .flatten();
        addresses
            .filter(|text| text.parse::<IpAddr>().is_ok())
            .collect()
    };
    let mut choices = NODE_CHOICES.into_iter().map(of_nodes);
    let addresses = choices.find(|found| !found.is_empty()).unwrap_or_default();
    addresses.into_iter().take(ADDRESSES_MAX).collect()
}

/// Gives up the ports for the nodes that are down. Each would keep a LoadBalancer from getting them.
fn release_ports(cache: &Cache, outcome: &mut Outcome) {
    for (key, node) in cache.list::<Node>() {
        if annotation(&node.metadata, SERVES_INGRESS).is_some()
            && !is_ready(node)
            && !outcome.is_full()
        {
            let patch = json!({"metadata": {"annotations": {SERVES_INGRESS: null}}});
            outcome.write(WRITER.patch::<Node>(key, patch));
        }
    }
}

#[cfg(test)]
mod tests {
    use kagero_resource::cache::nodes::{INCARNATION, TERMINATION_NOTICE};
    use serde_json::Value;

    use super::*;
    use crate::world::{Reconcile, World};

    fn addresses(world: &World, name: &str) -> Value {
        let ingress = world.get(&format!("ingresses.networking.k8s.io/default/{name}"));
        ingress.unwrap()["status"]["loadBalancer"]["ingress"].clone()
    }

    #[test]
    fn an_ingress_status_has_the_addresses_of_the_nodes_that_serve_it() {
        let mut world = World::new();
        world.settle(&[&Ingresses]);
        let class = world.get("ingressclasses.networking.k8s.io//kagero");
        assert_eq!(class.unwrap()["spec"]["controller"], CONTROLLER);

        let classes = "ingressclasses.networking.k8s.io";
        let foreign_class =
            json!({"metadata": {"name": "theirs"}, "spec": {"controller": "a.b/c"}});
        world.create(classes, foreign_class);
        for (name, class) in [
            ("plain", None),
            ("unknown-class", Some("nginx")),
            ("foreign-class", Some("theirs")),
        ] {
            let backend = json!({"service": {"name": "web", "port": {"number": 80}}});
            let spec = json!({"ingressClassName": class, "defaultBackend": backend});
            let ingress = json!({"metadata": {"name": name, "namespace": "default"}, "spec": spec});
            world.create("ingresses.networking.k8s.io", ingress);
        }
        let stored = world
            .get("ingresses.networking.k8s.io/default/plain")
            .unwrap();
        assert_eq!(
            stored["spec"]["ingressClassName"], CLASS,
            "an Ingress without a class should get the default class"
        );

        // An incarnation is one run of a node's process. A node serves Ingresses only if its annotation
        // `SERVES_INGRESS` names its current incarnation.
        for (name, incarnation, ip) in [
            ("n1", "0a", "10.0.0.2"),
            ("n2", "0b", "10.0.0.1"),
            ("n3", "0c", "10.0.0.3"),
        ] {
            world.create("nodes", json!({"metadata": {"name": name}}));
            let status = json!({
                "conditions": [{"type": "Ready", "status": "True"}],
                "addresses": [{"type": "InternalIP", "address": ip}],
            });
            let serving_incarnation = if name == "n3" { "00" } else { incarnation };
            let annotations =
                json!({INCARNATION: incarnation, SERVES_INGRESS: serving_incarnation});
            let node = json!({"metadata": {"annotations": annotations}, "status": status});
            world.merge(&format!("nodes//{name}"), node);
        }
        world.settle(&[&Ingresses]);
        let both_addresses = json!([{"ip": "10.0.0.1"}, {"ip": "10.0.0.2"}]);
        assert_eq!(
            addresses(&world, "plain"),
            both_addresses,
            "n3 should be left out, because its annotation names an earlier incarnation"
        );
        assert_eq!(addresses(&world, "unknown-class"), both_addresses);
        assert_eq!(addresses(&world, "foreign-class"), Value::Null);

        let not_ready = json!({"status": {"conditions": [{"type": "Ready", "status": "Unknown"}]}});
        world.merge("nodes//n1", not_ready);
        world.settle(&[&Ingresses]);
        assert_eq!(addresses(&world, "plain"), json!([{"ip": "10.0.0.1"}]));
    }

    #[test]
    fn a_node_leaves_the_status_at_its_notice_and_keeps_no_port_when_it_is_down() {
        let mut world = World::new();
        let backend = json!({"service": {"name": "web", "port": {"number": 80}}});
        let meta = json!({"name": "web", "namespace": "default"});
        let ingress = json!({"metadata": meta, "spec": {"defaultBackend": backend}});
        world.create("ingresses.networking.k8s.io", ingress);
        let time = "2026-01-01T00:00:00Z";
        let notice = json!({"incarnation": "0a", "since": time, "deadline": time}).to_string();
        for (name, ip, notice) in [("n1", "10.0.0.1", Some(notice)), ("n2", "10.0.0.2", None)] {
            world.create("nodes", json!({"metadata": {"name": name}}));
            let ready = json!({"type": "Ready", "status": "True"});
            let status = json!({"conditions": [ready], "addresses": [{"type": "InternalIP", "address": ip}]});
            let annotations =
                json!({INCARNATION: "0a", SERVES_INGRESS: "0a", TERMINATION_NOTICE: notice});
            let node = json!({"metadata": {"annotations": annotations}, "status": status});
            world.merge(&format!("nodes//{name}"), node);
            world.settle(&[&Ingresses]);
            assert_eq!(addresses(&world, "web"), json!([{"ip": ip}]));
        }
        world.merge("nodes//n1", json!({"status": {"conditions": []}}));
        world.remove("ingresses.networking.k8s.io/default/web");
        world.settle(&[&Ingresses]);
        let node = world.get("nodes//n1").unwrap();
        assert_eq!(node["metadata"]["annotations"][SERVES_INGRESS], Value::Null);
    }

    #[test]
    fn an_ingress_status_has_a_limited_number_of_valid_addresses() {
        let mut world = World::new();
        let backend = json!({"service": {"name": "web", "port": {"number": 80}}});
        let meta = json!({"name": "web", "namespace": "default"});
        let ingress = json!({"metadata": meta, "spec": {"defaultBackend": backend}});
        world.create("ingresses.networking.k8s.io", ingress);
        for number in 0..=ADDRESSES_MAX {
            let name = format!("n{number}");
            world.create("nodes", json!({"metadata": {"name": name}}));
            let node_addresses = ["invalid".to_owned(), format!("10.0.0.{number}")];
            let node_addresses =
                node_addresses.map(|ip| json!({"type": "InternalIP", "address": ip}));
            let ready = json!({"type": "Ready", "status": "True"});
            let status = json!({"conditions": [ready], "addresses": node_addresses});
            let annotations = json!({INCARNATION: "0a", SERVES_INGRESS: "0a"});
            let node = json!({"metadata": {"annotations": annotations}, "status": status});
            world.merge(&format!("nodes//{name}"), node);
        }
        world.settle(&[&Ingresses]);
        let found = addresses(&world, "web");
        assert_eq!(found.as_array().unwrap().len(), ADDRESSES_MAX);
        assert_eq!(found[0]["ip"], "10.0.0.0");
    }
}
