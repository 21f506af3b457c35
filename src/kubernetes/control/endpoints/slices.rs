//! [`EndpointSlices`]: writes the EndpointSlices of Services with a selector.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Pod, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kagero_resource::cache::ingresses::AWAITS_POD;
use kagero_resource::cache::{Cached, Change, sleep};
use kagero_resource::{Cache, ObjectKey, Writer};
use rand::RngCore;

use super::awaited_pod::awaits_pod;
use super::{SliceOwner, endpoint_labels, is_live, members, selector, services_selecting_pod};
use crate::claim::owners;
use crate::patches::controller_reference;
use crate::{Controller, Outcome, ReconcileError};

pub(super) const NAME: &str = "endpointslice-controller";
/// The value of its slices' label `managed-by`.
pub(super) const MANAGER: &str = "endpointslice-controller.k8s.io";
pub(super) const WRITER: Writer = Writer {
    user: "system:kagero:endpointslice-controller",
};

/// The controller of Services' EndpointSlices. The keys that it reconciles are those of Services.
#[derive(Debug, Default)]
pub struct EndpointSlices;

impl Controller for EndpointSlices {
    fn name(&self) -> &'static str {
        NAME
    }

    fn keys_for(&self, change: &Change, cache: &Cache) -> Vec<ObjectKey> {
        match change.kind_prefix.as_str() {
            Service::KIND_PREFIX => vec![change.key.clone()],
            Pod::KIND_PREFIX => services_selecting_pod(change, cache),
            // Another client may have changed or deleted the slice.
            EndpointSlice::KIND_PREFIX => owners::<Service>(change),
            _ => Vec::new(),
        }
    }

    fn kind_prefix(&self) -> &'static str {
        Service::KIND_PREFIX
    }

    /// If a Service's selector is removed, its slices are left unchanged. From then on the user manages the slices.
    /// If the Service's type becomes `ExternalName`, its slices are deleted.
    fn reconcile(
        &self,
        cache: &Cache,
        key: &ObjectKey,
        _now: Timestamp,
        _entropy: &mut dyn RngCore,
    ) -> Result<Outcome, ReconcileError> {
        let mut outcome = Outcome::default();
        let Some(service) = cache.get::<Service>(key).filter(|s| is_live(&***s)) else {
            return Ok(outcome);
        };
        let (mut groups, mut families) = (Vec::new(), Vec::new());
        let mut labels = endpoint_labels(service);
        if let Some(selector) = selector(service) {
            if awaits_pod(cache, &key.namespace, selector) {
                labels.insert(AWAITS_POD.into(), "true".into());
            }
            let pods: Vec<_> = members::selected_pods(cache, &key.namespace, selector).collect();
            if pods.iter().any(|it| sleep::idle_time(it).is_some()) {
                labels.insert(sleep::MAY_SLEEP.into(), "true".into());
            }
            families = ip_families(service);
            let groups_of =
                |family: &&'static str| members::endpoint_groups(cache, service, &pods, family);
            groups.extend(families.iter().flat_map(groups_of));
        } else if !is_external_name(service) {
            return Ok(outcome);
        }
        let owner = SliceOwner {
            writer: WRITER,
            manager: MANAGER,
            service: key.clone(),
            reference: controller_reference("v1", "Service", &service.metadata),
            labels,
            families_needing_a_slice: families,
        };
        owner.sync(cache, groups, &mut outcome);
        Ok(outcome)
    }
}

/// Whether the Service is only an alias of an external name. Such a Service has no slices.
fn is_external_name(service: &Service) -> bool {
    let spec = service.spec.as_ref();
    spec.and_then(|spec| spec.type_.as_deref()) == Some("ExternalName")
}

/// The IP families of the Service's addresses; IPv4 if the spec lists none.
fn ip_families(service: &Service) -> Vec<&'static str> {
    let spec = service.spec.as_ref();
    let configured = spec.and_then(|spec| spec.ip_families.as_deref());
    let is_configured =
        |family: &str| configured.is_some_and(|list| list.iter().any(|listed| listed == family));
    let mut families = vec!["IPv4", "IPv6"];
    families.retain(|family| is_configured(family) || configured.is_none() && *family == "IPv4");
    families
}
