//! [`StraySlices`] deletes EndpointSlices that have a controller's label, but no owner.
//!
//! Backup tools restore such copies, and a deletion with the policy `Orphan` leaves them. Whoever routes finds them by
//! their labels, but nobody updates them. So their addresses are dead, or those of other pods.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kagero_resource::cache::{Cached, Change, SERVICE_NAME_LABEL, controller_of};
use kagero_resource::{Cache, ObjectKey};
use rand::RngCore;

use super::{MANAGED_BY, is_live, mirror, selector, slices};
use crate::{Controller, Outcome, ReconcileError, api_service};

/// The controller. The keys that it reconciles are those of EndpointSlices.
#[derive(Debug, Default)]
pub(crate) struct StraySlices;

impl Controller for StraySlices {
    fn name(&self) -> &'static str {
        slices::NAME
    }

    fn keys_for(&self, change: &Change, cache: &Cache) -> Vec<ObjectKey> {
        let mut keys = match change.kind_prefix.as_str() {
            EndpointSlice::KIND_PREFIX => vec![&change.key],
            Service::KIND_PREFIX => cache.slices_of(&change.key).map(|(key, _)| key).collect(),
            _ => Vec::new(),
        };
        keys.retain(|key| stray(cache, key).is_some());
        keys.into_iter().cloned().collect()
    }

    fn kind_prefix(&self) -> &'static str {
        EndpointSlice::KIND_PREFIX
    }

    fn reconcile(
        &self,
        cache: &Cache,
        key: &ObjectKey,
        _now: Timestamp,
        _entropy: &mut dyn RngCore,
    ) -> Result<Outcome, ReconcileError> {
        let mut outcome = Outcome::default();
        if let Some(slice) = stray(cache, key) {
            outcome.write(slices::WRITER.delete::<EndpointSlice>(key, &slice.metadata));
        }
        Ok(outcome)
    }
}

/// The slice, if it must go. One whose owner is gone is left to the garbage collector.
fn stray<'a>(cache: &'a Cache, key: &ObjectKey) -> Option<&'a EndpointSlice> {
    let slice: &EndpointSlice = cache.get::<EndpointSlice>(key)?;
    if !is_live(slice) || controller_of(&slice.metadata).is_some() {
        return None;
    }
    let label = |name: &str| Some(slice.metadata.labels.as_ref()?.get(name)?.as_str());
    let is_stray = match label(MANAGED_BY) {
        // The slices of a Service without a selector are its user's.
        Some(slices::MANAGER) => cache
            .get::<Service>(&ObjectKey::new(&key.namespace, label(SERVICE_NAME_LABEL)?))
            .is_some_and(|service| is_live(&**service) && selector(service).is_some()),
        Some(mirror::MANAGER | api_service::SLICE_MANAGER) => true,
        // In Kubernetes, the slice with the API's addresses names no manager.
        _ => *key == api_service::service_key(),
    };
    is_stray.then_some(slice)
}
