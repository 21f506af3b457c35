//! The finalizers of programs for which Kagero stands in. Kagero sets none of them, but objects that come from another
//! cluster bring them along. What they wait for does not exist here, so they end as soon as their object is deleted.

use k8s_openapi::api::core::v1::{PersistentVolume, Service};
use k8s_openapi::api::networking::v1::ServiceCIDR;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kagero_resource::cache::storage::{LOCAL_PATH, PROVISIONED_BY, annotation};
use kagero_resource::cache::{Cached, CustomObject};
use kagero_resource::{Cache, ObjectKey};

/// The finalizer that only Kagero can remove from this object, should the object have it.
pub(super) fn finalizer<T: Cached>(
    cache: &Cache,
    key: &ObjectKey,
    meta: &ObjectMeta,
) -> Option<&'static str> {
    let kind_prefix = match T::KIND_PREFIX {
        CustomObject::KIND_PREFIX => CustomObject::split_key(key).0,
        own => own,
    };
    let has_class = || {
        let spec = cache.get::<Service>(key).and_then(|it| it.spec.as_ref());
        spec.is_some_and(|spec| spec.load_balancer_class.is_some())
    };
    Some(match kind_prefix {
        Service::KIND_PREFIX if !has_class() => "service.kubernetes.io/load-balancer-cleanup",
        // A Service keeps its address without a range.
        ServiceCIDR::KIND_PREFIX => "networking.k8s.io/service-cidr-finalizer",
        PersistentVolume::KIND_PREFIX if annotation(meta, PROVISIONED_BY) == Some(LOCAL_PATH) => {
            "external-provisioner.volume.kubernetes.io/finalizer"
        }
        "volumeattributesclasses.storage.k8s.io" => "kubernetes.io/vac-protection",
        "resourceclaims.resource.k8s.io" => "resource.kubernetes.io/delete-protection",
        _ => return None,
    })
}
