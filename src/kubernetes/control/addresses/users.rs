//! [`User`]: the API, a Service or an Ingress, as far as its addresses are concerned.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

use k8s_openapi::api::core::v1::{ConfigMap, Service};
use k8s_openapi::api::networking::v1::{Ingress, IngressClass};
use kagero_resource::cache::Partial;
use kagero_resource::cache::addresses::{ADDRESS, FORMER_ADDRESS, Purpose, Settings};
use kagero_resource::cache::ingresses::is_served_by_kagero;
use kagero_resource::cache::ports::is_load_balancer;
use kagero_resource::cache::storage::annotation;
use kagero_resource::limits::truncated;
use kagero_resource::{Cache, ObjectKey, kept_tenants};

use super::source;
use crate::EventSource;
use crate::load_balancer::nodes_with_ready_endpoints;

/// The annotations in which a Service names its addresses. Manifests for other tools keep theirs.
const ADDRESS_ANNOTATIONS: [&str; 4] = [
    ADDRESS,
    "metallb.io/loadBalancerIPs",
    "metallb.universe.tf/loadBalancerIPs",
    "kube-vip.io/loadbalancerIPs",
];

/// One address that a user wants.
#[derive(Clone, Copy)]
pub(super) struct Wish {
    pub is_ipv4: bool,
    /// `None` if any address will do.
    pub named: Option<IpAddr>,
    pub granted: Option<IpAddr>,
}

impl Wish {
    pub fn any(is_ipv4: bool) -> Self {
        Self {
            is_ipv4,
            named: None,
            granted: None,
        }
    }

    fn exactly(address: IpAddr) -> Self {
        Self {
            named: Some(address),
            ..Self::any(address.is_ipv4())
        }
    }

    pub fn allows(self, address: IpAddr) -> bool {
        address.is_ipv4() == self.is_ipv4 && self.named.is_none_or(|named| named == address)
    }
}

pub(super) struct User<'a> {
    pub purpose: Purpose,
    pub key: ObjectKey,
    /// Its object; the API has none.
    pub source: Option<EventSource<'a>>,
    pub wishes: Vec<Wish>,
    /// The entries of its status. `None` is one without an address.
    pub status: Vec<Option<IpAddr>>,
    /// With `externalTrafficPolicy: Local`, the nodes that have a ready endpoint.
    pub endpoint_nodes: Option<BTreeSet<String>>,
    /// Why it does not get what it wants.
    pub problem: Option<String>,
}

impl User<'_> {
    /// The addresses that it had before it was restored from a backup.
    pub fn former_addresses(&self) -> impl Iterator<Item = IpAddr> {
        let text = self
            .source
            .and_then(|it| annotation(it.meta, FORMER_ADDRESS));
        let parts = text.unwrap_or_default().splitn(2, ',');
        parts.filter_map(|part| part.parse().ok())
    }

    fn new(purpose: Purpose, key: &ObjectKey, wishes: Result<Vec<Wish>, String>) -> Self {
        Self {
            purpose,
            key: key.clone(),
            source: None,
            problem: wishes.as_ref().err().cloned(),
            wishes: wishes.unwrap_or_default(),
            status: Vec::new(),
            endpoint_nodes: None,
        }
    }
}

/// All users: the API, and then the others by age.
pub(super) fn all<'a>(cache: &'a Cache, settings: &Settings) -> Vec<User<'a>> {
    let api = settings.api.iter().copied().map(Wish::exactly).collect();
    let mut users = vec![User::new(Purpose::Api, &ObjectKey::new("", ""), Ok(api))];
    if !settings.ranges.is_empty() {
        let services = cache.list::<Service>();
        users.extend(services.filter_map(|(key, service)| of_service(cache, key, service)));
    }
    let ingresses = cache.list::<Ingress>();
    users.extend(ingresses.filter_map(|(key, ingress)| of_ingress(cache, settings, key, ingress)));
    users.sort_by_key(|user| Some(user.source?.meta.creation_timestamp.as_ref()?.0));
    users
}

/// The addresses that the kubeconfigs of deleted tenants name. The tenants may return.
pub(super) fn of_deleted_tenants(cache: &Cache) -> BTreeSet<IpAddr> {
    let config_maps = cache.in_namespace::<Partial<ConfigMap>>(kept_tenants::NAMESPACE);
    config_maps
        .filter_map(|(_, it)| kept_tenants::of(&serde_json::from_slice(it.json()).ok()?).ok())
        .flat_map(BTreeMap::into_values)
        .filter(|it| it.deleted_at.is_some())
        .filter_map(|it| Some(it.address.parse::<SocketAddr>().ok()?.ip()))
        .collect()
}

pub(crate) fn is_local(service: &Service) -> bool {
    let spec = service.spec.as_ref();
    spec.and_then(|spec| spec.external_traffic_policy.as_deref()) == Some("Local")
}

/// The address that one of Kagero's LoadBalancers asks for.
pub(super) fn named_address(service: &Service) -> Option<&str> {
    let spec = service.spec.as_ref().filter(|it| is_load_balancer(it))?;
    let mut names = ADDRESS_ANNOTATIONS.iter();
    let named = names.find_map(|name| annotation(&service.metadata, name));
    let named = named.or(spec.load_balancer_ip.as_deref());
    named.filter(|text| !text.is_empty())
}

/// A Service that is being deleted is still routed, so it keeps its address.
fn of_service<'a>(cache: &Cache, key: &ObjectKey, service: &'a Service) -> Option<User<'a>> {
    let spec = service.spec.as_ref().filter(|it| is_load_balancer(it))?;
    let families = spec.ip_families.iter().flatten();
    let mut wishes: Vec<_> = families.map(|family| Wish::any(family == "IPv4")).collect();
    let wishes = named_wishes(named_address(service).unwrap_or_default()).and_then(|named| {
        for named in named {
            let wish = wishes.iter_mut().find(|it| it.is_ipv4 == named.is_ipv4);
            *wish.ok_or("the family of the address is not in spec.ipFamilies: change either")? =
                named;
        }
        Ok(wishes)
    });
    let status = service.status.as_ref();
    let entries = status.and_then(|status| status.load_balancer.as_ref()?.ingress.as_ref());
    let entries = entries.into_iter().flatten();
    Some(User {
        source: Some(source::<Service>(&service.metadata)),
        status: entries.map(|it| it.ip.as_ref()?.parse().ok()).collect(),
        endpoint_nodes: is_local(service).then(|| nodes_with_ready_endpoints(cache, service)),
        ..User::new(Purpose::Service, key, wishes)
    })
}

fn of_ingress<'a>(
    cache: &Cache,
    settings: &Settings,
    key: &ObjectKey,
    ingress: &'a Ingress,
) -> Option<User<'a>> {
    let named = annotation(&ingress.metadata, ADDRESS)?;
    let find_class = |class: &str| Some(&**cache.get::<IngressClass>(&ObjectKey::new("", class))?);
    if !is_served_by_kagero(ingress, find_class) {
        return None;
    }
    let families = settings.ranges.iter().map(|range| range.first().is_ipv4());
    let families: BTreeSet<_> = families.collect();
    let wishes = match named_wishes(named) {
        _ if families.is_empty() => Err(format!(
            "no node has load-balancer-range, so this Ingress gets no address and is not served: set that, or remove {ADDRESS}"
        )),
        Ok(named) if named.is_empty() => Ok(families.into_iter().rev().map(Wish::any).collect()),
        named => named,
    };
    let status = ingress.status.as_ref();
    let entries = status.and_then(|status| status.load_balancer.as_ref()?.ingress.as_ref());
    let entries = entries.into_iter().flatten();
    Some(User {
        source: Some(source::<Ingress>(&ingress.metadata)),
        status: entries.map(|it| it.ip.as_ref()?.parse().ok()).collect(),
        ..User::new(Purpose::Ingress, key, wishes)
    })
}

/// Reads `loadBalancerIP`, or the annotation [`ADDRESS`].
fn named_wishes(text: &str) -> Result<Vec<Wish>, String> {
    if matches!(text.trim(), "" | "auto") {
        return Ok(Vec::new());
    }
    let addresses = text.splitn(2, ',').map(|part| part.trim().parse());
    let wishes: Vec<_> = addresses.map(|it| it.map(Wish::exactly)).collect();
    match wishes[..] {
        [Ok(one)] => Ok(vec![one]),
        [Ok(one), Ok(other)] if one.is_ipv4 != other.is_ipv4 => Ok(vec![one, other]),
        _ => Err(format!(
            "{:?} is not an address: write `auto`, an address of load-balancer-range, or one of each family with a comma",
            truncated(text)
        )),
    }
}
