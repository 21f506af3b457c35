//! [`EndpointsMirror`] copies `Endpoints` objects into EndpointSlices, because Kagero reads only EndpointSlices. Only
//! hand-written `Endpoints` are copied: those whose Service has no selector.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{EndpointAddress, EndpointSubset, Endpoints, Service};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointConditions, EndpointPort, EndpointSlice};
use kagero_resource::cache::{Cached, Change};
use kagero_resource::{Cache, ObjectKey, Writer};
use rand::RngCore;

use super::{EndpointGroup, SliceOwner, is_live};
use crate::claim::owners;
use crate::patches::controller_reference;
use crate::{Controller, Outcome, ReconcileError};

/// The value of its slices' label `managed-by`.
pub(super) const MANAGER: &str = "endpointslicemirroring-controller.k8s.io";
const WRITER: Writer = Writer {
    user: "system:kagero:endpointslicemirroring-controller",
};
/// Endpoints that have this label with the value `true` are not copied.
const SKIP_MIRROR_LABEL: &str = "endpointslice.kubernetes.io/skip-mirror";
/// This annotation marks Endpoints that serve as a lock for leader election, as was usual before Leases existed.
const LEADER_ANNOTATION: &str = "control-plane.alpha.kubernetes.io/leader";
/// The maximum number of addresses copied from each subset, as in Kubernetes.
const SUBSET_ADDRESSES_MAX: usize = 1_000;

/// The controller that copies Endpoints into EndpointSlices. Each key that it reconciles names an Endpoints object.
#[derive(Debug, Default)]
pub struct EndpointsMirror;

impl Controller for EndpointsMirror {
    fn name(&self) -> &'static str {
        "endpointslicemirroring-controller"
    }

    fn keys_for(&self, change: &Change, _cache: &Cache) -> Vec<ObjectKey> {
        match change.kind_prefix.as_str() {
            // A Service and its Endpoints have the same name.
            Service::KIND_PREFIX | Endpoints::KIND_PREFIX => vec![change.key.clone()],
            EndpointSlice::KIND_PREFIX => owners::<Endpoints>(change),
            _ => Vec::new(),
        }
    }

    fn kind_prefix(&self) -> &'static str {
        Endpoints::KIND_PREFIX
    }

    fn reconcile(
        &self,
        cache: &Cache,
        key: &ObjectKey,
        _now: Timestamp,
        _entropy: &mut dyn RngCore,
    ) -> Result<Outcome, ReconcileError> {
        let mut outcome = Outcome::default();
        // If the Endpoints object is deleted, there is nothing to do: the garbage collector deletes its slices.
        let Some(endpoints) = cache.get::<Endpoints>(key).filter(|e| is_live(&***e)) else {
            return Ok(outcome);
        };
        let service = cache.get::<Service>(key).filter(|s| is_live(&***s));
        let mut groups = Vec::new();
        if service.is_some_and(|service| should_mirror(endpoints, service)) {
            let subsets = endpoints.subsets.iter().flatten();
            groups.extend(
                subsets.flat_map(|subset| ["IPv4", "IPv6"].map(|family| to_group(subset, family))),
            );
        }
        let meta = &endpoints.metadata;
        let owner = SliceOwner {
            writer: WRITER,
            manager: MANAGER,
            service: key.clone(),
            reference: controller_reference("v1", "Endpoints", meta),
            labels: meta.labels.clone().unwrap_or_default(),
            families_needing_a_slice: Vec::new(),
        };
        owner.sync(cache, groups, &mut outcome);
        Ok(outcome)
    }
}

fn should_mirror(endpoints: &Endpoints, service: &Service) -> bool {
    let meta = &endpoints.metadata;
    let skip_label = meta
        .labels
        .as_ref()
        .and_then(|labels| labels.get(SKIP_MIRROR_LABEL));
    let annotations = meta.annotations.as_ref();
    let is_leader_lock =
        annotations.is_some_and(|annotations| annotations.contains_key(LEADER_ANNOTATION));
    let spec = service.spec.as_ref();
    let selector = spec.and_then(|spec| spec.selector.as_ref());
    let has_selector = selector.is_some_and(|selector| !selector.is_empty());
    !has_selector && !is_leader_lock && skip_label.is_none_or(|skip_label| skip_label != "true")
}

/// Converts the addresses of one IP family in a subset into a group of endpoints with the same ports.
fn to_group(subset: &EndpointSubset, family: &'static str) -> EndpointGroup {
    let ports = subset.ports.iter().flatten().map(|port| EndpointPort {
        name: Some(port.name.clone().unwrap_or_default()),
        port: Some(port.port),
        protocol: port.protocol.clone(),
        app_protocol: port.app_protocol.clone(),
    });
    let mut group = EndpointGroup::new(family, ports.collect());
    // Pair each address with its readiness.
    let ready = subset.addresses.iter().flatten().map(|a| (a, true));
    let not_ready = subset.not_ready_addresses.iter().flatten();
    let all = ready.chain(not_ready.map(|address| (address, false)));
    for (address, is_ready) in all.take(SUBSET_ADDRESSES_MAX) {
        if address.ip.contains(':') == (family == "IPv6") {
            group.add(endpoint(address, is_ready));
        }
    }
    group
}

fn endpoint(address: &EndpointAddress, is_ready: bool) -> Endpoint {
    Endpoint {
        addresses: vec![address.ip.clone()],
        conditions: Some(EndpointConditions {
            ready: Some(is_ready),
            ..EndpointConditions::default()
        }),
        hostname: address.hostname.clone(),
        node_name: address.node_name.clone(),
        target_ref: address.target_ref.clone(),
        ..Endpoint::default()
    }
}
