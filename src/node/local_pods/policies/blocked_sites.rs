//! The Ingresses whose pods on this machine a NetworkPolicy hides from the proxies of other machines.
//!
//! Such a site answers at its pod's own machine, so its owner may never see the failure that its visitors get.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::networking::v1::{Ingress, IngressServiceBackend};
use kagero_interfaces::data_plane::{PodPolicies, Protocol};
use kagero_records::vitals::{INGRESS_TROUBLES_MAX, IngressEffect, IngressTrouble};
use kagero_resource::ObjectKey;
use kagero_resource::cache::ingress_hosts::{backends_of, remove_acme_solvers};
use kagero_resource::cache::ingresses::is_served_in;
use kagero_resource::cache::split_key;
use kagero_store::View;

use super::pod_policies::Cluster;
use super::stand_in::{INGRESSES_PREFIX, SLICES_PREFIX, slices_by_service};
use crate::ingress::backend_pods::{pods_at, port_of};
use crate::services::slices::Slice;

/// A message names so many proxies.
const NAMED_MAX: usize = 5;

/// Besides the rules and the proxies, the result depends on the objects under these prefixes.
pub(super) const SOURCES: [&str; 3] = [INGRESSES_PREFIX, "services/", SLICES_PREFIX];

/// The namespaces in which a site can be blocked here.
pub(super) fn namespaces(cluster: &Cluster, rules: &PodPolicies) -> BTreeSet<String> {
    let has_other_proxies = cluster
        .stand_in
        .other_proxies(&cluster.nodes)
        .next()
        .is_some();
    let is_isolated = |address: &IpAddr| rules.get(address).is_some_and(|it| it.ingress.is_some());
    let pods = cluster.local_pods().into_iter();
    pods.filter(|(.., address)| has_other_proxies && is_isolated(address))
        .map(|(key, ..)| key.namespace.clone())
        .collect()
}

/// One for each such Ingress. This decodes whole namespaces of objects, so it must not run on a lane.
pub(super) fn find(view: &View, cluster: &Cluster, rules: &PodPolicies) -> Vec<IngressTrouble> {
    let mut troubles = Vec::new();
    for namespace in &namespaces(cluster, rules) {
        let prefix = format!("{INGRESSES_PREFIX}{namespace}/");
        let mut slices = None;
        for (key, record) in view.range(&prefix) {
            let ingress = serde_json::from_slice::<Ingress>(&record.value).ok();
            let ingress = ingress.filter(|it| is_served_in(view, it));
            let (Some(mut ingress), Some((_, key))) = (ingress, split_key(key)) else {
                continue;
            };
            remove_acme_solvers(&mut ingress);
            let search = Search {
                ingress: &ingress,
                view,
                cluster,
                rules,
                namespace,
                slices: slices.get_or_insert_with(|| slices_by_service(view, namespace)),
            };
            if let Some(message) = backends_of(&ingress).find_map(|it| search.obstacle(it)) {
                troubles.push(IngressTrouble {
                    ingress: key,
                    effect: IngressEffect::Blocked,
                    message,
                });
            }
            if troubles.len() == INGRESS_TROUBLES_MAX {
                return troubles;
            }
        }
    }
    troubles
}

struct Search<'a> {
    ingress: &'a Ingress,
    view: &'a View,
    cluster: &'a Cluster,
    rules: &'a PodPolicies,
    namespace: &'a str,
    slices: &'a BTreeMap<String, Vec<Arc<Slice>>>,
}

impl Search<'_> {
    /// Which proxies do not reach one of the backend's pods on this machine, in words.
    fn obstacle(&self, backend: &IngressServiceBackend) -> Option<String> {
        let service = ObjectKey::new(self.namespace, &backend.name);
        let targets = self.targets(&service, backend)?;
        targets.into_iter().find_map(|(address, port)| {
            let policy = self.rules.get(&address)?;
            let proxies = self.cluster.stand_in.other_proxies(&self.cluster.nodes);
            let blocked: Vec<String> = proxies
                .filter(|proxy| proxy.may_serve(self.ingress))
                .flat_map(|proxy| proxy.addresses.iter().copied())
                .filter(|proxy| proxy.is_ipv4() == address.is_ipv4())
                .filter(|proxy| !policy.admits(*proxy, Protocol::Tcp, port))
                .take(NAMED_MAX)
                .map(|proxy| proxy.to_string())
                .collect();
            let blocked = (!blocked.is_empty()).then(|| blocked.join(", "))?;
            let exposed = self.cluster.stand_in.exposing(address, port);
            let hint = exposed.map_or_default(|exposed| {
                let name = if exposed.namespace == self.namespace {
                    format!("Service {exposed}")
                } else {
                    "a Service of another namespace".to_owned()
                };
                format!(
                    ". A rule for ingress-nginx or Traefik does not open that port, because {name} leads there from outside, by the same addresses"
                )
            });
            Some(format!(
                "no NetworkPolicy admits the proxies of other machines, such as {blocked}, to port {port} of the pods of Service {service}{hint}"
            ))
        })
    }

    /// The addresses and ports that a proxy connects to.
    fn targets(
        &self,
        key: &ObjectKey,
        backend: &IngressServiceBackend,
    ) -> Option<Vec<(IpAddr, u16)>> {
        let stored = self.view.get(&format!("services/{key}"))?;
        let spec = serde_json::from_slice::<Service>(&stored.value)
            .ok()?
            .spec?;
        let port = port_of(&spec, backend)?.name.as_deref().unwrap_or_default();
        let pods = pods_at(Some(&spec), self.slices.get(&key.name)?, port, usize::MAX);
        let addresses = pods.endpoints.iter().filter_map(|it| it.parse().ok());
        Some(
            addresses
                .map(|it: SocketAddr| (it.ip(), it.port()))
                .collect(),
        )
    }
}
