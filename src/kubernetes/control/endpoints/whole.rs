//! [`WholeEndpoints`] writes the `Endpoints` object of each Service that has a selector. "Whole" means that this one
//! object holds all addresses of the Service, whereas an EndpointSlice holds only a part.
//!
//! Kagero itself does not read these objects. When one pod changes, the whole object must be written again, so large
//! objects are written less often.
//!
//! As in Kubernetes, Endpoints have no owner: the API removes them together with their Service.

use std::collections::BTreeMap;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{
    EndpointAddress, EndpointPort, EndpointSubset, Endpoints, Pod, Service,
};
use kagero_resource::cache::pods::{is_ready, is_terminating};
use kagero_resource::cache::{Cached, Change};
use kagero_resource::plan::ENDPOINTS_WRITER as WRITER;
use kagero_resource::request::time;
use kagero_resource::{Cache, ObjectKey, ResourceName};
use rand::RngCore;
use serde_json::json;

use super::{
    endpoint_labels, is_live, members, merge_patch_for_map, selector, services_selecting_pod,
};
use crate::patches::version_precondition;
use crate::{Controller, Outcome, ReconcileError};

/// The controller's name. It is also the value of [`MANAGED_BY`].
const NAME: &str = "endpoint-controller";
/// The label that tells this controller's Endpoints from those of users.
const MANAGED_BY: &str = "endpoints.kubernetes.io/managed-by";
/// The maximum number of addresses in one object, as in Kubernetes. The EndpointSlices still list all pods.
const ADDRESSES_MAX: usize = 1_000;
/// This annotation marks an object whose list of addresses was truncated.
const OVER_CAPACITY: &str = "endpoints.kubernetes.io/over-capacity";
/// Annotation with the time at which the addresses were last written.
const LAST_CHANGE_TIME: &str = "endpoints.kubernetes.io/last-change-trigger-time";
/// An object with at most this many addresses (about 20 KB) is written without delay.
const UNTHROTTLED_ADDRESSES_MAX: usize = 100;
/// After a write of a larger object, the next write waits this long per address, e.g. 5 s for 1,000 addresses.
const DELAY_PER_ADDRESS: SignedDuration = SignedDuration::from_millis(5);
/// Younger Endpoints are no leftovers: a user may apply a copy of them, with the label, just before their Service.
const LEFTOVER_AGE_MIN: SignedDuration = SignedDuration::from_secs(60);

/// The controller of Endpoints. The keys that it reconciles are those of Services; a Service and its Endpoints have the
/// same name.
#[derive(Debug, Default)]
pub struct WholeEndpoints;

impl Controller for WholeEndpoints {
    fn name(&self) -> &'static str {
        NAME
    }

    fn keys_for(&self, change: &Change, cache: &Cache) -> Vec<ObjectKey> {
        match change.kind_prefix.as_str() {
            Service::KIND_PREFIX | Endpoints::KIND_PREFIX => vec![change.key.clone()],
            Pod::KIND_PREFIX => services_selecting_pod(change, cache),
            _ => Vec::new(),
        }
    }

    fn kind_prefix(&self) -> &'static str {
        Service::KIND_PREFIX
    }

    fn reconcile(
        &self,
        cache: &Cache,
        key: &ObjectKey,
        now: Timestamp,
        _entropy: &mut dyn RngCore,
    ) -> Result<Outcome, ReconcileError> {
        let mut outcome = Outcome::default();
        let service = cache
            .get::<Service>(key)
            .filter(|service| is_live(&***service));
        let Some((service, selector)) = service.and_then(|s| Some((s, selector(s)?))) else {
            return Ok(outcome);
        };
        let pods = members::selected_pods(cache, &key.namespace, selector);
        let (subsets, is_complete) = subsets(service, pods.map(|pod| &**pod));
        let desired = DesiredEndpoints {
            key,
            service,
            subsets,
            is_complete,
            labels: BTreeMap::from([(MANAGED_BY.into(), NAME.into())]),
        };
        desired.write(cache, now, &mut outcome);
        Ok(outcome)
    }
}

/// Deletes Endpoints that [`WholeEndpoints`] wrote and whose Service is gone. They remain if they have a finalizer,
/// or are a copy.
#[derive(Debug, Default)]
pub struct LeftoverEndpoints;

impl Controller for LeftoverEndpoints {
    fn name(&self) -> &'static str {
        NAME
    }

    fn keys_for(&self, change: &Change, cache: &Cache) -> Vec<ObjectKey> {
        let kinds = [Service::KIND_PREFIX, Endpoints::KIND_PREFIX];
        let may_be_left = kinds.contains(&change.kind_prefix.as_str())
            && cache.get::<Service>(&change.key).is_none();
        may_be_left
            .then(|| change.key.clone())
            .into_iter()
            .collect()
    }

    fn kind_prefix(&self) -> &'static str {
        Endpoints::KIND_PREFIX
    }

    fn reconcile(
        &self,
        cache: &Cache,
        key: &ObjectKey,
        now: Timestamp,
        _entropy: &mut dyn RngCore,
    ) -> Result<Outcome, ReconcileError> {
        let mut outcome = Outcome::default();
        let Some(endpoints) = cache.get::<Endpoints>(key).filter(|e| is_live(&***e)) else {
            return Ok(outcome);
        };
        let labels = endpoints.metadata.labels.as_ref();
        let manager = labels.and_then(|labels| labels.get(MANAGED_BY));
        if manager.is_none_or(|name| name != NAME) || cache.get::<Service>(key).is_some() {
            return Ok(outcome);
        }
        let created = endpoints.metadata.creation_timestamp.as_ref();
        let age = created.map_or(LEFTOVER_AGE_MIN, |at| now.duration_since(at.0));
        match Duration::try_from(LEFTOVER_AGE_MIN - age) {
            Ok(wait) if !wait.is_zero() => outcome.requeue_within(wait),
            _ => outcome.write(WRITER.delete::<Endpoints>(key, &endpoints.metadata)),
        }
        Ok(outcome)
    }
}

/// Groups the pods' addresses by their ports. Also returns whether the subsets are complete, which is false if a size
/// limit has excluded some addresses.
fn subsets<'a>(
    service: &Service,
    pods: impl Iterator<Item = &'a Pod>,
) -> (Vec<EndpointSubset>, bool) {
    let spec = service.spec.as_ref();
    let family = spec.and_then(|spec| spec.ip_families.as_ref()?.first().cloned());
    let is_ipv6 = family.as_deref() == Some("IPv6");
    let has_ports = spec.is_some_and(|spec| spec.ports.as_ref().is_some_and(|p| !p.is_empty()));
    let include_not_ready = members::publishes_not_ready(service);
    let mut groups: BTreeMap<members::TargetPorts, EndpointSubset> = BTreeMap::new();
    let (mut address_count, mut has_all_groups) = (0, true);
    for pod in pods.filter(|pod| include_not_ready || !is_terminating(pod)) {
        let mut addresses = members::addresses(pod);
        let Some(address) = addresses.find(|address| address.contains(':') == is_ipv6) else {
            continue;
        };
        let target_ports = members::target_ports(service, pod);
        if has_ports && target_ports.iter().all(Option::is_none) {
            continue;
        }
        if !members::can_add_to_group(&groups, &target_ports) {
            has_all_groups = false;
            continue;
        }
        address_count += 1;
        if address_count > ADDRESSES_MAX {
            break;
        }
        let subset = groups
            .entry(target_ports)
            .or_insert_with_key(|target_ports| empty_subset(service, target_ports));
        let list = if include_not_ready || is_ready(pod) {
            &mut subset.addresses
        } else {
            &mut subset.not_ready_addresses
        };
        list.get_or_insert_default().push(EndpointAddress {
            ip: address.to_owned(),
            hostname: members::hostname(service, pod),
            node_name: pod.spec.as_ref().and_then(|spec| spec.node_name.clone()),
            target_ref: Some(members::pod_reference(pod)),
        });
    }
    let is_complete = has_all_groups && address_count <= ADDRESSES_MAX;
    (groups.into_values().collect(), is_complete)
}

/// A subset with these target ports, and without addresses.
fn empty_subset(service: &Service, target_ports: &[Option<i32>]) -> EndpointSubset {
    let ports = members::endpoint_ports(service, target_ports).into_iter();
    let ports = ports.map(|port| EndpointPort {
        name: port.name.filter(|name| !name.is_empty()),
        port: port.port.unwrap_or(0),
        protocol: port.protocol,
        app_protocol: port.app_protocol,
    });
    let ports: Vec<EndpointPort> = ports.collect();
    EndpointSubset {
        ports: (!ports.is_empty()).then_some(ports),
        ..EndpointSubset::default()
    }
}

/// The desired Endpoints of a Service.
pub(crate) struct DesiredEndpoints<'a> {
    pub(crate) key: &'a ObjectKey,
    pub(crate) service: &'a Service,
    pub(crate) subsets: Vec<EndpointSubset>,
    /// Whether `subsets` has all addresses of the Service, and was not truncated.
    pub(crate) is_complete: bool,
    /// Labels in addition to the Service's own.
    pub(crate) labels: BTreeMap<String, String>,
}

impl DesiredEndpoints<'_> {
    /// Creates the Endpoints object, or patches the stored object if it differs.
    pub(crate) fn write(mut self, cache: &Cache, now: Timestamp, outcome: &mut Outcome) {
        self.labels.extend(endpoint_labels(self.service));
        let Some(current) = cache.get::<Endpoints>(self.key) else {
            // In a new object, a null would become an empty annotation.
            let mut annotations = self.annotations(now);
            annotations.retain(|_, value| value.is_some());
            let metadata = json!({
                "name": self.key.name,
                "namespace": self.key.namespace,
                "labels": self.labels,
                "annotations": annotations,
            });
            let object = json!({
                "apiVersion": "v1", "kind": "Endpoints", "metadata": metadata, "subsets": self.subsets,
            });
            let resource = ResourceName::of::<Endpoints>();
            outcome.write(WRITER.create(resource, &self.key.namespace, object));
            return;
        };
        let meta = &current.metadata;
        let subsets_differ = current.subsets.as_deref().unwrap_or_default() != self.subsets;
        let labels = merge_patch_for_map(meta.labels.as_ref(), &self.labels);
        if !is_live(&**current) || !subsets_differ && labels.is_none() {
            return;
        }
        if let Some(wait) = remaining_delay(current, now) {
            outcome.requeue_within(wait);
            return;
        }
        let mut metadata = version_precondition(meta);
        metadata.insert("annotations".into(), json!(self.annotations(now)));
        metadata.extend(labels.map(|labels| ("labels".to_owned(), labels)));
        let patch = json!({"metadata": metadata, "subsets": self.subsets});
        outcome.write(WRITER.patch::<Endpoints>(self.key, patch));
    }

    /// The annotations as a merge patch: `None` removes one.
    fn annotations(&self, now: Timestamp) -> BTreeMap<&'static str, Option<String>> {
        let over_capacity = (!self.is_complete).then(|| "truncated".to_owned());
        BTreeMap::from([
            (OVER_CAPACITY, over_capacity),
            (LAST_CHANGE_TIME, Some(time::text(now))),
        ])
    }
}

/// How long a large object must still wait for its next write. `None` if the object may be written now.
fn remaining_delay(current: &Endpoints, now: Timestamp) -> Option<Duration> {
    let subsets = current.subsets.iter().flatten();
    let length = |list: &Option<Vec<EndpointAddress>>| list.as_ref().map_or(0, Vec::len);
    let address_count: usize = subsets
        .map(|subset| length(&subset.addresses) + length(&subset.not_ready_addresses))
        .sum();
    if address_count <= UNTHROTTLED_ADDRESSES_MAX {
        return None;
    }
    let last_write = current
        .metadata
        .annotations
        .as_ref()?
        .get(LAST_CHANGE_TIME)?;
    let last_write: Timestamp = last_write.parse().ok()?;
    let delay = DELAY_PER_ADDRESS * i32::try_from(address_count).unwrap_or(i32::MAX);
    // If a client wrote a time in the future by mistake, treat that time as now.
    let elapsed = now.duration_since(last_write).max(SignedDuration::ZERO);
    let remaining = Duration::try_from(delay - elapsed).ok()?;
    (!remaining.is_zero()).then_some(remaining)
}
