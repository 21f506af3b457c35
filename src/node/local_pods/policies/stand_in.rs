//! A NetworkPolicy that admits ingress-nginx or Traefik admits Kagero's proxies while these serve an Ingress of that
//! controller's class.
//!
//! A proxy connects from its node's address in the pod network. So does whatever a node forwards for a node port or an
//! external address. A pod's port that such a Service leads to therefore stays closed.
//!
//! The other programs of a proxy's machine have that address too, and are admitted with it. The pod's machine decides,
//! and sees only the packet: a socket's mark does not travel, and any program may bind to a second address. An address
//! that only marked packets get would tell them apart, but users' `ipBlock`s name the present one.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Node, Service};
use k8s_openapi::api::networking::v1::{Ingress, IngressSpec, NetworkPolicyPeer};
use kagero_interfaces::data_plane::{AllowRule, Peers, PortRange, Protocol};
use kagero_pod_network::gateway;
use kagero_replica::replica::StateUpdate;
use kagero_resource::ObjectKey;
use kagero_resource::cache::addresses::asks_for_address;
use kagero_resource::cache::ingresses::{
    class_of, is_served_in, serves_ingresses, serves_own_addresses,
};
use kagero_resource::cache::nodes::{condition, is_ready};
use kagero_resource::cache::ports::is_load_balancer;
use kagero_resource::selector::Labels;
use kagero_resource::validate::ingress::global::Controller;
use kagero_store::View;

use super::has_changes_in;
use super::pod_policies::{Namespace, ObjectList};
use crate::ingress::picked::Picked;
use crate::services::slices::Slice;

const CLASSES_PREFIX: &str = "ingressclasses.networking.k8s.io/";
pub(super) const INGRESSES_PREFIX: &str = "ingresses.networking.k8s.io/";
pub(super) const SLICES_PREFIX: &str = "endpointslices.discovery.k8s.io/";
const ALL_TCP: PortRange = PortRange {
    protocol: Protocol::Tcp,
    first: 0,
    last: u16::MAX,
};

/// Where a controller's chart, its manifest and k3s put its pods, and how they label them.
struct Installation {
    namespaces: &'static [&'static str],
    name: &'static str,
    /// The values of `app.kubernetes.io/instance`.
    instances: &'static [&'static str],
}

impl Installation {
    fn of(controller: Controller) -> Self {
        match controller {
            Controller::Nginx => Self {
                namespaces: &["ingress-nginx"],
                name: "ingress-nginx",
                instances: &["ingress-nginx"],
            },
            Controller::Traefik => Self {
                namespaces: &["kube-system", "traefik"],
                name: "traefik",
                instances: &["traefik", "traefik-kube-system", "traefik-traefik"],
            },
        }
    }

    fn has_pods_for(&self, selector: &Labels) -> bool {
        selects(selector, self.instances, |instance| {
            selector.matches_with(|label| match label {
                "app.kubernetes.io/name" | "app.kubernetes.io/part-of" => Some(self.name),
                "app.kubernetes.io/instance" => Some(instance),
                "app.kubernetes.io/component" => Some("controller"),
                _ => None,
            })
        })
    }

    /// A namespace that exists has its own labels.
    fn has_namespace_for(&self, selector: &Labels, existing: &ObjectList<Namespace>) -> bool {
        selects(selector, self.namespaces, |name| {
            match existing.iter().find(|(key, _)| key.name == name) {
                Some((_, namespace)) => namespace.metadata.labels.are_selected_by(selector),
                None => selector.matches_with(|label| {
                    let usual = [
                        "kubernetes.io/metadata.name",
                        "name",
                        "app.kubernetes.io/name",
                        "app.kubernetes.io/instance",
                    ];
                    usual.contains(&label).then_some(name)
                }),
            }
        })
    }
}

/// Whether a selector means something that has one of these `variants`. One that only excludes must exclude none.
fn selects(
    selector: &Labels,
    variants: &[&'static str],
    matches: impl Fn(&'static str) -> bool,
) -> bool {
    let mut variants = variants.iter().copied();
    if selector.matches_with(|_| None) {
        variants.all(matches)
    } else {
        variants.any(matches)
    }
}

/// The controllers that Kagero stands in for. By default there is none.
#[derive(Clone, Default, PartialEq)]
pub(super) struct StandIn {
    controllers: Vec<Controller>,
    proxies: Arc<BTreeSet<IpAddr>>,
    /// By their nodes. They are known also without a controller.
    serving: Arc<BTreeMap<String, Proxy>>,
    /// The Services with a node port or an external address.
    exposed: BTreeSet<ObjectKey>,
    /// The TCP ports that these lead to, each with one of them. [`Self::read_exposed_ports`] fills it.
    exposed_ports: BTreeMap<IpAddr, BTreeMap<u16, ObjectKey>>,
}

impl StandIn {
    /// Whether a peer of a policy in `namespace` would select the pods of one of the controllers.
    pub(super) fn is_selected_by(
        &self,
        peer: &NetworkPolicyPeer,
        namespace: &str,
        existing: &ObjectList<Namespace>,
    ) -> bool {
        let is_selected = |controller: &Controller| {
            let it = Installation::of(*controller);
            let is_in_namespace = match &peer.namespace_selector {
                Some(selector) => Labels::of(selector)
                    .is_ok_and(|selector| it.has_namespace_for(&selector, existing)),
                None => peer.pod_selector.is_some() && it.namespaces.contains(&namespace),
            };
            is_in_namespace
                && peer.pod_selector.iter().all(|selector| {
                    Labels::of(selector).is_ok_and(|selector| it.has_pods_for(&selector))
                })
        };
        self.controllers.iter().any(is_selected)
    }

    /// What the proxies may reach of the pod at `address`, by a rule with these `ports`, which are empty for all.
    pub(super) fn rule(&self, address: IpAddr, ports: &BTreeSet<PortRange>) -> Option<AllowRule> {
        let ranges = ports
            .iter()
            .copied()
            .chain(ports.is_empty().then_some(ALL_TCP));
        let mut open = BTreeSet::new();
        for range in ranges.filter(|it| it.protocol == Protocol::Tcp && it.first <= it.last) {
            let exposed = self.exposed_ports.get(&address).into_iter();
            let mut start = Some(range.first);
            for (&hole, _) in exposed.flat_map(|ports| ports.range(range.first..=range.last)) {
                let first = start.filter(|first| *first < hole);
                open.extend(first.map(|first| PortRange {
                    first,
                    last: hole - 1,
                    ..range
                }));
                start = (hole < range.last).then(|| hole + 1);
            }
            open.extend(start.map(|first| PortRange { first, ..range }));
        }
        (!open.is_empty()).then(|| AllowRule {
            peers: Peers::Pods(self.proxies.clone()),
            ports: open,
        })
    }

    /// The Service because of which [`Self::rule`] leaves this port of a pod closed.
    pub(super) fn exposing(&self, address: IpAddr, port: u16) -> Option<&ObjectKey> {
        self.exposed_ports.get(&address)?.get(&port)
    }

    /// The living proxies of other nodes than `local`.
    pub(super) fn other_proxies(&self, local: &BTreeSet<String>) -> impl Iterator<Item = &Proxy> {
        let others = self.serving.iter().filter(|it| !local.contains(it.0));
        others.map(|(_, proxy)| proxy).filter(|it| !it.is_away)
    }

    /// This decodes whole namespaces of EndpointSlices, so it must not run on a lane. `is_local` picks the pods that matter.
    pub(super) fn read_exposed_ports(&mut self, view: &View, is_local: impl Fn(IpAddr) -> bool) {
        let namespaces: BTreeSet<_> = self.exposed.iter().map(|key| &key.namespace).collect();
        for namespace in namespaces {
            for (name, slices) in slices_by_service(view, namespace) {
                let Some(service) = self.exposed.get(&ObjectKey::new(namespace, name)) else {
                    continue;
                };
                for slice in slices {
                    let ports = slice.ports.iter();
                    let numbers: Vec<u16> = ports
                        .filter(|port| port.protocol.as_deref().is_none_or(|it| it == "TCP"))
                        .filter_map(|port| port.port?.try_into().ok())
                        .collect();
                    let addresses = slice.endpoints.iter().map(|it| it.address);
                    for address in addresses.filter(|it| is_local(*it)) {
                        let ports = self.exposed_ports.entry(address).or_default();
                        ports.extend(numbers.iter().map(|number| (*number, service.clone())));
                    }
                }
            }
        }
    }
}

/// The EndpointSlices of a namespace, by the names of their Services.
pub(super) fn slices_by_service(view: &View, namespace: &str) -> BTreeMap<String, Vec<Arc<Slice>>> {
    let mut by_service: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (_, record) in view.range(&format!("{SLICES_PREFIX}{namespace}/")) {
        if let Ok(slice) = serde_json::from_slice::<Slice>(&record.value)
            && let Some(service) = slice.service.as_deref().map(str::to_owned)
        {
            by_service.entry(service).or_default().push(Arc::new(slice));
        }
    }
    by_service
}

/// A node's Ingress server.
#[derive(Clone, PartialEq)]
pub(super) struct Proxy {
    /// From these it connects to pods.
    pub(super) addresses: Vec<IpAddr>,
    serves_at_node: bool,
    serves_own_addresses: bool,
    /// A worker's copy of the Nodes has no conditions, so there it is never true.
    is_away: bool,
}

impl Proxy {
    pub(super) fn may_serve(&self, ingress: &Ingress) -> bool {
        if asks_for_address(&ingress.metadata) {
            self.serves_own_addresses
        } else {
            self.serves_at_node
        }
    }
}

/// Keeps a [`StandIn`] up to date.
pub(super) struct StandInSources {
    /// The class of each Ingress that is written for a [`Controller`].
    classes: Picked<String>,
    proxies: Picked<Proxy>,
    exposed: Picked<()>,
    pub(super) current: StandIn,
}

impl StandInSources {
    pub(super) fn new() -> Self {
        Self {
            classes: Picked::new(INGRESSES_PREFIX),
            proxies: Picked::new("nodes/"),
            exposed: Picked::new("services/"),
            current: StandIn::default(),
        }
    }

    /// Applies the changes of the state. Returns true if the rules may change.
    pub(super) async fn update(&mut self, state_update: &StateUpdate) -> bool {
        let mut has_changed = state_update
            .changes_under(CLASSES_PREFIX)
            .is_none_or(|mut changes| changes.next().is_some());
        has_changed |= !self
            .classes
            .update(state_update, foreign_class)
            .await
            .is_empty();
        has_changed |= !self.proxies.update(state_update, proxy_of).await.is_empty();
        has_changed |= !self
            .exposed
            .update(state_update, exposed_service)
            .await
            .is_empty();
        if has_changed {
            let current = self.stand_in(&state_update.view);
            has_changed = current != self.current;
            self.current = current;
        }
        let exposed = &self.current.exposed;
        let may_be_exposed = |namespace: &str| {
            let next = exposed.range(ObjectKey::new(namespace, "")..).next();
            next.is_some_and(|service| service.namespace == namespace)
        };
        has_changed || has_changes_in(state_update, SLICES_PREFIX, may_be_exposed)
    }

    fn stand_in(&self, view: &View) -> StandIn {
        let is_served = |class: &&String| {
            let spec = IngressSpec {
                ingress_class_name: Some((*class).clone()),
                ..IngressSpec::default()
            };
            is_served_in(
                view,
                &Ingress {
                    spec: Some(spec),
                    ..Ingress::default()
                },
            )
        };
        let classes: BTreeSet<&String> = self.classes.by_key.values().collect();
        let mut controllers = Vec::new();
        for controller in classes
            .into_iter()
            .filter(is_served)
            .filter_map(|it| Controller::named_in(it))
        {
            if !controllers.contains(&controller) {
                controllers.push(controller);
            }
        }
        let proxies = self.proxies.by_key.iter();
        let serving = proxies
            .clone()
            .map(|(key, proxy)| (key.name.clone(), proxy.clone()));
        let serving = Arc::new(serving.collect());
        if controllers.is_empty() {
            return StandIn {
                serving,
                ..StandIn::default()
            };
        }
        StandIn {
            controllers,
            proxies: Arc::new(proxies.flat_map(|it| &it.1.addresses).copied().collect()),
            serving,
            exposed: self.exposed.by_key.keys().cloned().collect(),
            exposed_ports: BTreeMap::new(),
        }
    }
}

fn foreign_class(ingress: &[u8]) -> Option<String> {
    let ingress: Ingress = serde_json::from_slice(ingress).ok()?;
    let class = class_of(&ingress)?;
    Controller::named_in(class).map(|_| class.to_owned())
}

fn proxy_of(node: &[u8]) -> Option<Proxy> {
    let node: Node = serde_json::from_slice(node).ok()?;
    let is_away = condition(&node, "Ready").is_some() && !is_ready(&node);
    let Node { metadata, spec, .. } = node;
    let spec = spec.filter(|_| serves_ingresses(&metadata) || serves_own_addresses(&metadata))?;
    let ranges = spec.pod_cidr.iter().chain(spec.pod_cidrs.iter().flatten());
    let ranges = ranges.filter_map(|range| range.parse().ok());
    let addresses: BTreeSet<IpAddr> = ranges.map(gateway).collect();
    Some(Proxy {
        addresses: addresses.into_iter().collect(),
        serves_at_node: serves_ingresses(&metadata),
        serves_own_addresses: serves_own_addresses(&metadata),
        is_away,
    })
}

fn exposed_service(service: &[u8]) -> Option<()> {
    let spec = serde_json::from_slice::<Service>(service).ok()?.spec?;
    let is_exposed = is_load_balancer(&spec)
        || spec.external_ips.iter().flatten().next().is_some()
        || spec
            .ports
            .iter()
            .flatten()
            .any(|port| port.node_port.is_some_and(|it| it != 0));
    is_exposed.then_some(())
}

#[cfg(test)]
mod tests {
    use kagero_interfaces::data_plane::PodPolicies;
    use kagero_interfaces::worker_threads::WorkerThreads;
    use kagero_raft::{PeerId, Role};
    use kagero_records::vitals::IngressTrouble;
    use kagero_replica::replica::Replica;
    use kagero_replica::testing::store::{published, write};
    use kagero_resource::cache::SERVICE_NAME_LABEL;
    use kagero_resource::cache::ingresses::SERVES_INGRESS;
    use kagero_resource::cache::nodes::INCARNATION;
    use kagero_store::Store;
    use serde_json::{Value, json};
    use tokio::sync::watch;

    use super::super::blocked_sites;
    use super::super::pod_policies::{Cluster, pod_policies};
    use super::*;

    /// The rules of a pod under `rule`, and the blocked sites, beside these objects and an Ingress of `class`.
    async fn evaluate(
        class: &str,
        rule: Value,
        objects: &[(&str, Value)],
    ) -> (PodPolicies, Vec<IngressTrouble>) {
        let node = |range: &str, serving: &str| json!({"metadata": {"annotations": {INCARNATION: "1", SERVES_INGRESS: serving}}, "spec": {"podCIDR": range}});
        let always = [
            ("nodes//proxy", node("10.42.2.0/24", "1")),
            ("nodes//n1", node("10.42.1.0/24", "1")),
            ("nodes//other", node("10.42.3.0/24", "0")),
            (
                "ingresses.networking.k8s.io/a/web",
                json!({"spec": {"ingressClassName": class, "defaultBackend": {"service": {"name": "web", "port": {"number": 80}}}}}),
            ),
        ];
        let mut store = Store::new();
        for (key, object) in always.iter().chain(objects) {
            write(&mut store, key, Some(&object.to_string()));
        }
        let (_sender, views) = watch::channel(Some(published(&store, PeerId(1), Role::Leader)));
        let update = Replica::new(views, WorkerThreads::none())
            .next()
            .await
            .unwrap();
        let mut sources = StandInSources::new();
        sources.update(&update).await;
        sources.current.read_exposed_ports(&update.view, |_| true);
        let policy =
            json!({"spec": {"podSelector": {}, "policyTypes": ["Ingress"], "ingress": [rule]}});
        let pod = json!({"spec": {"nodeName": "n1"}, "status": {"podIP": "10.42.1.2"}});
        let cluster = Cluster {
            policies: vec![(ObjectKey::new("a", "p"), policy.to_string().into())],
            pods: vec![(
                ObjectKey::new("a", "web"),
                Arc::new(serde_json::from_value(pod).unwrap()),
            )],
            namespaces: Vec::new(),
            nodes: ["n1".to_owned()].into(),
            stand_in: sources.current,
            process_memory_bytes: 1 << 30,
        };
        let policies = pod_policies(&cluster);
        let blocked = blocked_sites::find(&update.view, &cluster, &policies);
        (policies, blocked)
    }

    /// The TCP ports of the pod that `rule` opens to the proxies.
    async fn open_ports(class: &str, rule: Value, objects: &[(&str, Value)]) -> Vec<(u16, u16)> {
        let (policies, _) = evaluate(class, rule, objects).await;
        let proxies = [[10, 42, 1, 1], [10, 42, 2, 1]].map(IpAddr::from);
        let proxies = Peers::Pods(Arc::new(proxies.into()));
        let rules = policies.values().flat_map(|it| it.ingress.iter().flatten());
        let ports = rules
            .filter(|rule| rule.peers == proxies)
            .flat_map(|rule| &rule.ports);
        ports.map(|range| (range.first, range.last)).collect()
    }

    fn in_namespace(name: &str) -> Value {
        json!({"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": name}}})
    }

    #[actix::test]
    async fn only_a_peer_that_selects_the_absent_controller_admits_the_proxies() {
        let pods = |name: &str| json!({"matchLabels": {"app.kubernetes.io/name": name}});
        let anywhere = |name| json!({"namespaceSelector": {}, "podSelector": pods(name)});
        let except = |name: &str| json!({"namespaceSelector": {"matchExpressions": [{"key": "name", "operator": "NotIn", "values": [name]}]}});
        for (class, peer, is_admitted) in [
            ("nginx", in_namespace("ingress-nginx"), true),
            ("nginx", anywhere("ingress-nginx"), true),
            ("nginx", anywhere("prometheus"), false),
            ("nginx", in_namespace("kube-system"), false),
            ("nginx", json!({"podSelector": {}}), false),
            ("nginx", json!({"ipBlock": {"cidr": "192.0.2.0/24"}}), false),
            ("kagero", in_namespace("ingress-nginx"), false),
            ("traefik", in_namespace("ingress-nginx"), false),
            ("traefik", in_namespace("kube-system"), true),
            ("traefik", except("a"), true),
            ("traefik", except("traefik"), false),
        ] {
            let ports = json!([{"port": 80}, {"port": 53, "protocol": "UDP"}]);
            let open = open_ports(class, json!({"from": [peer], "ports": ports}), &[]).await;
            assert_eq!(
                open,
                Vec::from_iter(is_admitted.then_some((80, 80))),
                "{class} {peer}"
            );
        }
        let installed = [(
            "ingressclasses.networking.k8s.io//nginx",
            json!({"spec": {"controller": "k8s.io/ingress-nginx"}}),
        )];
        let rule = json!({"from": [in_namespace("ingress-nginx")]});
        assert_eq!(open_ports("nginx", rule, &installed).await, []);
    }

    #[actix::test]
    async fn a_site_is_named_if_another_machines_proxy_is_not_admitted() {
        let block = |cidr| json!({"from": [{"ipBlock": {"cidr": cidr}}]});
        let traefik = || json!({"from": [in_namespace("kube-system")]});
        for (class, rule, node_port, expected) in [
            ("traefik", traefik(), 0, None),
            (
                "traefik",
                traefik(),
                30_080,
                Some("Service a/web leads there from outside"),
            ),
            (
                "kagero",
                traefik(),
                0,
                Some("such as 10.42.2.1, to port 8080"),
            ),
            ("traefik", block("10.42.2.1/32"), 30_080, None),
            (
                "kagero",
                block("10.42.1.0/24"),
                0,
                Some("such as 10.42.2.1,"),
            ),
            ("kagero", json!({"ports": [{"port": 8080}]}), 0, None),
            (
                "kagero",
                json!({"ports": [{"port": 80}]}),
                0,
                Some("port 8080"),
            ),
            ("other", block("192.0.2.0/24"), 0, None),
        ] {
            let slice = json!({
                "metadata": {"labels": {SERVICE_NAME_LABEL: "web"}}, "addressType": "IPv4",
                "endpoints": [{"addresses": ["10.42.1.2"]}, {"addresses": ["10.42.2.2"]}], "ports": [{"port": 8080}],
            });
            let objects = [
                (
                    "services/a/web",
                    json!({"spec": {"ports": [{"port": 80, "nodePort": node_port}]}}),
                ),
                ("endpointslices.discovery.k8s.io/a/web-1", slice),
                (
                    "ingressclasses.networking.k8s.io//other",
                    json!({"spec": {"controller": "example.com/other"}}),
                ),
            ];
            let (_, blocked) = evaluate(class, rule.clone(), &objects).await;
            match (&blocked[..], expected) {
                ([], None) => {}
                ([only], Some(words)) if only.message.contains(words) => {}
                _ => panic!("{class} {rule}: {blocked:?}"),
            }
        }
    }

    #[actix::test]
    async fn what_no_visitor_meets_blocks_no_site() {
        let backend = json!({"service": {"name": "web", "port": {"number": 80}}});
        let slice = |is_ready: bool| {
            json!({
                "metadata": {"labels": {SERVICE_NAME_LABEL: "web"}}, "addressType": "IPv4", "ports": [{"port": 80}],
                "endpoints": [{"addresses": ["10.42.1.2"], "conditions": {"ready": is_ready}}],
            })
        };
        let (slice_key, ingress_key) = (
            "endpointslices.discovery.k8s.io/a/web-1",
            "ingresses.networking.k8s.io/a/web",
        );
        let lost = json!({
            "metadata": {"annotations": {INCARNATION: "1", SERVES_INGRESS: "1"}}, "spec": {"podCIDR": "10.42.2.0/24"},
            "status": {"conditions": [{"type": "Ready", "status": "Unknown"}]},
        });
        let challenge = json!({"path": "/.well-known/acme-challenge/a", "pathType": "Exact", "backend": backend});
        let apart = json!({"metadata": {"annotations": {"kagero.dev/address": "auto"}}, "spec": {"defaultBackend": backend}});
        for (change, count) in [
            ((slice_key, slice(true)), 1),
            ((slice_key, slice(false)), 0),
            (("nodes//proxy", lost), 0),
            (
                (
                    ingress_key,
                    json!({"spec": {"rules": [{"http": {"paths": [challenge]}}]}}),
                ),
                0,
            ),
            ((ingress_key, apart), 0),
        ] {
            let objects = [
                ("services/a/web", json!({"spec": {"ports": [{"port": 80}]}})),
                (slice_key, slice(true)),
                change,
            ];
            let (_, blocked) = evaluate("kagero", json!({"ports": [{"port": 1}]}), &objects).await;
            assert_eq!(blocked.len(), count, "{}", objects[2].1);
        }
    }

    #[actix::test]
    async fn a_port_that_nodes_forward_to_stays_closed() {
        let slice = json!({
            "metadata": {"labels": {SERVICE_NAME_LABEL: "ssh"}}, "addressType": "IPv4",
            "endpoints": [{"addresses": ["10.42.1.2"]}], "ports": [{"port": 22}, {"port": 23}, {"port": 65_535}],
        });
        let around = [(0, 21), (24, 65_534)];
        for (spec, expected) in [
            (json!({"ports": [{"port": 22}]}), &[(0, 65_535)][..]),
            (
                json!({"ports": [{"port": 22, "nodePort": 30_022}]}),
                &around,
            ),
            (json!({"type": "LoadBalancer"}), &around),
            (json!({"externalIPs": ["192.0.2.1"]}), &around),
        ] {
            let objects = [
                ("services/b/ssh", json!({"spec": spec})),
                ("endpointslices.discovery.k8s.io/b/ssh-1", slice.clone()),
            ];
            let rule = json!({"from": [in_namespace("ingress-nginx")]});
            assert_eq!(
                open_ports("nginx", rule, &objects).await,
                expected,
                "{spec}"
            );
        }
    }
}
