//! [`Slice`] is the form in which every node keeps an EndpointSlice for routing. [`SliceIndex`] records which slices
//! belong to which Service. This module does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use k8s_openapi::api::discovery::v1::{Endpoint as StoredEndpoint, EndpointPort};
use kagero_pod_network::IpFamily;
use kagero_resource::ObjectKey;
use kagero_resource::cache::SERVICE_NAME_LABEL;
use kagero_resource::cache::ingresses::AWAITS_POD;
use kagero_resource::cache::sleep::MAY_SLEEP;
use serde::Deserialize;

/// The fields of an EndpointSlice that routing needs. The whole decoded object would take about six times as much
/// memory, and only the leader refuses writes when its memory is short.
#[derive(Debug, Deserialize)]
#[serde(from = "StoredSlice")]
pub(crate) struct Slice {
    /// The name of the Service that this slice belongs to. The Service is in the same namespace.
    pub(crate) service: Option<Box<str>>,
    /// `IPv4`, `IPv6` or `FQDN`.
    pub(crate) address_type: String,
    /// The endpoints that have an IP address.
    pub(crate) endpoints: Box<[Endpoint]>,
    /// Whether the slice has the label [`AWAITS_POD`].
    pub(crate) awaits_pod: bool,
    /// Whether it has the label [`MAY_SLEEP`].
    pub(crate) may_sleep: bool,
    /// Sorted by name for a binary search. A Service may have a thousand ports, and each port is looked up in each
    /// slice.
    pub(crate) ports: Box<[EndpointPort]>,
}

/// The fields of an endpoint that routing needs.
#[derive(Debug)]
pub(crate) struct Endpoint {
    /// All addresses of an endpoint belong to the same pod, so the first address is enough.
    pub(crate) address: IpAddr,
    /// An endpoint without conditions counts as ready.
    pub(crate) is_ready: bool,
    pub(crate) is_serving: bool,
    pub(crate) is_terminating: bool,
    pub(super) hostname: Option<Box<str>>,
    pub(super) node_name: Option<Box<str>>,
    pub(super) zone: Option<Box<str>>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct StoredSlice {
    metadata: StoredMetadata,
    address_type: String,
    endpoints: Option<Vec<StoredEndpoint>>,
    ports: Option<Vec<EndpointPort>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct StoredMetadata {
    labels: BTreeMap<String, String>,
}

impl From<StoredSlice> for Slice {
    fn from(stored: StoredSlice) -> Self {
        let service = stored.metadata.labels.get(SERVICE_NAME_LABEL);
        let endpoints = stored.endpoints.iter().flatten();
        let mut ports = stored.ports.unwrap_or_default();
        ports.sort_by(|a, b| port_name(a).cmp(port_name(b)));
        Self {
            service: service.map(|name| name.as_str().into()),
            address_type: stored.address_type,
            endpoints: endpoints.filter_map(Endpoint::from_stored).collect(),
            awaits_pod: stored.metadata.labels.contains_key(AWAITS_POD),
            may_sleep: stored.metadata.labels.contains_key(MAY_SLEEP),
            ports: ports.into(),
        }
    }
}

impl Slice {
    /// The IP family of the slice's addresses; `None` if the addresses are DNS names.
    pub(super) fn family(&self) -> Option<IpFamily> {
        match &*self.address_type {
            "IPv4" => Some(IpFamily::V4),
            "IPv6" => Some(IpFamily::V6),
            _ => None,
        }
    }

    /// The ports that have this name.
    pub(crate) fn ports_named(&self, name: &str) -> &[EndpointPort] {
        let start = self.ports.partition_point(|port| port_name(port) < name);
        let end = self.ports.partition_point(|port| port_name(port) <= name);
        &self.ports[start..end]
    }
}

fn port_name(port: &EndpointPort) -> &str {
    port.name.as_deref().unwrap_or_default()
}

impl Endpoint {
    /// Returns `None` if the endpoint has no IP address.
    fn from_stored(stored: &StoredEndpoint) -> Option<Self> {
        let conditions = stored.conditions.clone().unwrap_or_default();
        let is_ready = conditions.ready.unwrap_or(true);
        Some(Self {
            address: stored.addresses.first()?.parse().ok()?,
            is_ready,
            is_serving: conditions.serving.unwrap_or(is_ready),
            is_terminating: conditions.terminating == Some(true),
            hostname: stored.hostname.as_deref().map(Box::from),
            node_name: stored.node_name.as_deref().map(Box::from),
            zone: stored.zone.as_deref().map(Box::from),
        })
    }

    pub(super) fn is_terminating_and_serving(&self) -> bool {
        self.is_terminating && self.is_serving
    }
}

/// An index in both directions. Invariant: both maps hold the same pairs.
#[derive(Debug, Default)]
pub(crate) struct SliceIndex {
    /// The Service of each slice. It is needed when a slice is deleted, because the slice's label is then gone.
    service_of: BTreeMap<ObjectKey, ObjectKey>,
    slices_of: BTreeMap<ObjectKey, BTreeSet<ObjectKey>>,
}

impl SliceIndex {
    /// Records that a slice now belongs to the Service named `service`, or to no Service if `service` is `None`.
    /// Returns the affected Services: the slice's previous Service and its current Service.
    pub(crate) fn assign(
        &mut self,
        slice: &ObjectKey,
        service: Option<&str>,
    ) -> BTreeSet<ObjectKey> {
        let current = service.map(|service| ObjectKey::new(&*slice.namespace, service));
        let previous = match &current {
            Some(service) => self.service_of.insert(slice.clone(), service.clone()),
            None => self.service_of.remove(slice),
        };
        if previous != current {
            if let Some(previous) = &previous
                && let Some(slices) = self.slices_of.get_mut(previous)
            {
                slices.remove(slice);
                if slices.is_empty() {
                    self.slices_of.remove(previous);
                }
            }
            if let Some(current) = &current {
                let slices = self.slices_of.entry(current.clone()).or_default();
                slices.insert(slice.clone());
            }
        }
        previous.into_iter().chain(current).collect()
    }

    /// The slices of a Service.
    pub(crate) fn slices_for(&self, service: &ObjectKey) -> impl Iterator<Item = &ObjectKey> {
        self.slices_of.get(service).into_iter().flatten()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_endpoint_takes_few_bytes_and_keeps_only_its_first_address() {
        let endpoints =
            json!([{"addresses": ["10.42.1.2", "10.42.1.3"]}, {"addresses": ["db.example"]}]);
        let slice: Slice = serde_json::from_value(json!({ "endpoints": endpoints })).unwrap();
        assert_eq!(slice.endpoints.len(), 1);
        assert_eq!(slice.endpoints[0].address, IpAddr::from([10, 42, 1, 2]));
        assert!(size_of_val(&*slice.endpoints) <= 72);
    }

    #[test]
    fn moving_a_slice_affects_both_services() {
        let key = |name: &str| ObjectKey::new("a", name);
        let mut slices = SliceIndex::default();
        assert_eq!(slices.assign(&key("1"), Some("web")), [key("web")].into());
        assert_eq!(
            slices.assign(&key("1"), Some("db")),
            [key("db"), key("web")].into()
        );
        assert_eq!(slices.slices_for(&key("web")).count(), 0);
        assert!(slices.slices_for(&key("db")).eq([&key("1")]));
        assert_eq!(slices.assign(&key("1"), None), [key("db")].into());
        assert_eq!(slices.slices_for(&key("db")).count(), 0);
    }
}
