//! [`OtherNames`] follows what DNS answers besides the Services' own records: the pods behind cluster IPs, aliases,
//! the nodes, and the operator's own names. This module does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Node, ServiceSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kagero_pod_network::{AliasRank, NameSource, NameUpdate, OwnNames, ServiceName};
use kagero_resource::ObjectKey;
use kagero_resource::cache::dns_aliases::{Place, claims};
use kagero_resource::cache::lasting_address::RESOLVES_TO;
use kagero_resource::cache::nodes::addresses_of;
use kagero_resource::corefile::{Corefile, STORE_KEY, Verdict};
use kagero_store::{Revision, View};

use super::names::ready_endpoints;
use super::slices::Slice;

/// One pod behind a cluster IP gets a name for each this many bytes of the process's memory limit. A name takes about
/// 300 bytes. The limit is apart from that of routes, so that no name costs a pod its connections.
const PROCESS_BYTES_PER_ENDPOINT: u64 = 16 << 10;
/// A node has one address of each family, but a client may write thousands into a Node.
const NODE_ADDRESSES_MAX: usize = 8;

/// What a Service's annotations say about its names.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Naming {
    aliases: Vec<(String, AliasRank)>,
    resolves_to: Option<String>,
}

impl Naming {
    pub(super) fn of(service: &ObjectMeta) -> Self {
        let created = service.creation_timestamp.as_ref();
        let created = created.map_or(0, |time| time.0.as_second());
        let ranked =
            |(host, place): (_, Place)| (host, [place.number.into(), place.turn.into(), created]);
        let annotations = service.annotations.as_ref();
        Self {
            aliases: claims(service).into_iter().map(ranked).collect(),
            resolves_to: annotations.and_then(|all| all.get(RESOLVES_TO)).cloned(),
        }
    }
}

/// Invariant: `free_endpoints` and the `named` of all `counts` add up to the limit.
pub(super) struct OtherNames {
    /// What the data plane has yet to get.
    updates: Vec<NameUpdate>,
    counts: BTreeMap<ObjectKey, EndpointCounts>,
    free_endpoints: usize,
    with_naming: BTreeSet<ObjectKey>,
    corefile_revision: Option<Revision>,
}

#[derive(Default)]
struct EndpointCounts {
    named: usize,
    unnamed: usize,
}

impl OtherNames {
    pub(super) fn new(process_memory_bytes: u64) -> Self {
        Self {
            updates: Vec::new(),
            counts: BTreeMap::new(),
            free_endpoints: (process_memory_bytes / PROCESS_BYTES_PER_ENDPOINT) as usize,
            with_naming: BTreeSet::new(),
            corefile_revision: None,
        }
    }

    /// The changes since the last call.
    pub(super) fn take_updates(&mut self) -> Vec<NameUpdate> {
        std::mem::take(&mut self.updates)
    }

    /// Takes in a changed or deleted Service. Returns a warning if it begins to have pods without a name.
    pub(super) fn set_service(
        &mut self,
        key: &ObjectKey,
        spec: Option<&ServiceSpec>,
        slices: &[&Slice],
    ) -> Option<String> {
        let before = self.counts.remove(key).unwrap_or_default();
        self.free_endpoints += before.named;
        let cluster_ip = spec.and_then(|spec| spec.cluster_ip.as_ref()?.parse::<IpAddr>().ok());
        let endpoints = cluster_ip.map(|_| ready_endpoints(slices, self.free_endpoints));
        let (endpoints, unnamed) = endpoints.unwrap_or_default();
        let named = endpoints.len();
        self.free_endpoints -= named;
        if named + unnamed > 0 {
            self.counts
                .insert(key.clone(), EndpointCounts { named, unnamed });
        }
        if named + before.named > 0 {
            let name = ServiceName::new(&key.namespace, &key.name);
            self.updates.push(NameUpdate::Endpoints(name, endpoints));
        }
        (unnamed > 0 && before.unnamed == 0).then(|| {
            format!("Service {key} has too many endpoints, alone or together with the other Services: {unnamed} have no DNS name of their own on this node")
        })
    }

    pub(super) fn set_naming(&mut self, key: &ObjectKey, naming: Naming) {
        let had_naming = self.with_naming.remove(key);
        if naming != Naming::default() {
            self.with_naming.insert(key.clone());
        } else if !had_naming {
            return;
        }
        let name = ServiceName::new(&key.namespace, &key.name);
        self.updates.extend([
            NameUpdate::RankedAliases(name.clone(), naming.aliases),
            NameUpdate::ResolvesTo(name, naming.resolves_to),
        ]);
    }

    /// Takes in a changed or deleted Node.
    pub(super) fn set_node(&mut self, name: &str, node: Option<&Node>) {
        let addresses = node
            .into_iter()
            .flat_map(|node| addresses_of(node, "InternalIP"));
        let addresses = addresses.filter_map(|text| text.parse().ok());
        let addresses = addresses.take(NODE_ADDRESSES_MAX).collect();
        self.updates
            .push(NameUpdate::Node(name.to_owned(), addresses));
    }

    /// Reads `coredns-custom`, if it has changed.
    pub(super) fn read_corefile(&mut self, view: &View) {
        let record = view.get(STORE_KEY);
        let revision = record.map(|record| record.mod_revision);
        if std::mem::replace(&mut self.corefile_revision, revision) == revision {
            return;
        }
        let own_names = match record.map(|record| serde_json::from_slice(&record.value)) {
            None => None,
            Some(Err(error)) => {
                return tracing::error!(%error, "coredns-custom cannot be read and is ignored");
            }
            Some(Ok(config_map)) => {
                let (corefile, warnings) = Corefile::read(&config_map);
                for warning in warnings {
                    tracing::warn!("coredns-custom: {warning}");
                }
                Some(Arc::new(CorefileNames(corefile)) as Arc<dyn OwnNames>)
            }
        };
        self.updates.push(NameUpdate::Own(own_names));
    }
}

#[derive(Debug)]
struct CorefileNames(Corefile);

impl OwnNames for CorefileNames {
    fn find(&self, name: &str) -> (Option<String>, NameSource) {
        let (rewritten, verdict) = self.0.find(name);
        let source = match verdict {
            Verdict::Host(host) => {
                NameSource::Addresses(host.addresses.iter().copied().collect(), host.ttl)
            }
            Verdict::Unlisted => NameSource::ClusterOnly,
            Verdict::Forward(servers) => NameSource::Servers(servers.to_vec()),
        };
        (rewritten, source)
    }

    fn names_of(&self, address: IpAddr) -> Vec<String> {
        self.0.names_of(address).to_vec()
    }
}

#[cfg(test)]
mod tests {
    use kagero_replica::testing::store::write;
    use kagero_store::Store;
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn pods_behind_cluster_ips_share_a_limit() {
        let mut names = OtherNames::new(3 * PROCESS_BYTES_PER_ENDPOINT);
        let endpoints = json!([{"addresses": ["10.42.1.2"]}, {"addresses": ["10.42.1.3"]}]);
        let slice: Slice = from_value(json!({"endpoints": endpoints})).unwrap();
        for (service, cluster_ip, count, warns) in [
            ("a", "10.43.0.2", 2, false),
            ("b", "10.43.0.3", 1, true),
            ("b", "10.43.0.3", 1, false),
            ("a", "None", 0, false),
            ("b", "10.43.0.3", 2, false),
        ] {
            let spec = from_value(json!({"clusterIP": cluster_ip})).unwrap();
            let warning =
                names.set_service(&ObjectKey::new("shop", service), Some(&spec), &[&slice]);
            let [NameUpdate::Endpoints(_, endpoints)] = &names.take_updates()[..] else {
                panic!("expected the endpoints of {service}");
            };
            assert_eq!((endpoints.len(), warning.is_some()), (count, warns));
        }
    }

    #[test]
    fn the_corefile_is_read_when_it_changes() {
        let (mut names, mut store) = (OtherNames::new(0), Store::new());
        let mut updates_after = |key: &str, json: Option<&str>| {
            write(&mut store, key, json);
            names.read_corefile(&store.view());
            names.take_updates()
        };
        let config_map = r#"{"data": {"a.override": "hosts { 192.0.2.7 nas }"}}"#;
        let [NameUpdate::Own(Some(own))] = &updates_after(STORE_KEY, Some(config_map))[..] else {
            panic!("expected own names");
        };
        let fixed = NameSource::Addresses(vec![[192, 0, 2, 7].into()], None);
        assert_eq!(own.find("nas."), (None, fixed));
        assert!(updates_after("configmaps/a/b", Some(config_map)).is_empty());
        assert!(matches!(
            updates_after(STORE_KEY, None)[..],
            [NameUpdate::Own(None)]
        ));
    }
}
