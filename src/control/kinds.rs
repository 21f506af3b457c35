//! Queries over all cached kinds, for garbage collection and namespace deletion.
//!
//! Objects of other kinds (Events, IPAddresses) are neither owners nor dependents.

use std::sync::Arc;

use k8s_openapi::Resource;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};

use crate::resource::cache::{self, Cached, CustomDefinition, CustomObject};
use crate::resource::kinds::registry;
use crate::resource::plan::{FOREGROUND, ORPHAN};
use crate::resource::{Cache, ObjectKey};

/// Evaluates an expression of the type `T` for each cached kind in turn: `each_kind!(T => …)`.
macro_rules! each_kind {
    ($t:ident => $body:expr) => {{
        macro_rules! one {
            ($kind:ty) => {{
                type $t = $kind;
                $body
            }};
        }
        one!(k8s_openapi::api::core::v1::Namespace);
        one!(k8s_openapi::api::core::v1::Node);
        one!(k8s_openapi::api::core::v1::Pod);
        one!(crate::resource::cache::Partial<k8s_openapi::api::core::v1::ConfigMap>);
        one!(crate::resource::cache::Partial<k8s_openapi::api::core::v1::Secret>);
        one!(k8s_openapi::api::core::v1::ServiceAccount);
        one!(k8s_openapi::api::apps::v1::ReplicaSet);
        one!(k8s_openapi::api::apps::v1::Deployment);
        one!(k8s_openapi::api::apps::v1::ControllerRevision);
        one!(k8s_openapi::api::apps::v1::DaemonSet);
        one!(k8s_openapi::api::apps::v1::StatefulSet);
        one!(k8s_openapi::api::core::v1::ReplicationController);
        one!(k8s_openapi::api::policy::v1::PodDisruptionBudget);
        one!(k8s_openapi::api::batch::v1::CronJob);
        one!(k8s_openapi::api::batch::v1::Job);
        one!(k8s_openapi::api::coordination::v1::Lease);
        one!(k8s_openapi::api::core::v1::Service);
        one!(k8s_openapi::api::core::v1::Endpoints);
        one!(k8s_openapi::api::discovery::v1::EndpointSlice);
        one!(k8s_openapi::api::networking::v1::Ingress);
        one!(k8s_openapi::api::networking::v1::IngressClass);
        one!(k8s_openapi::api::core::v1::PersistentVolume);
        one!(k8s_openapi::api::core::v1::PersistentVolumeClaim);
        one!(k8s_openapi::api::storage::v1::StorageClass);
        one!(k8s_openapi::api::scheduling::v1::PriorityClass);
        one!(crate::resource::cache::Partial<k8s_openapi::api::networking::v1::NetworkPolicy>);
        one!(k8s_openapi::api::autoscaling::v2::HorizontalPodAutoscaler);
        one!(crate::resource::cache::Partial<k8s_openapi::api::core::v1::LimitRange>);
        one!(k8s_openapi::api::core::v1::ResourceQuota);
        one!(crate::resource::cache::Partial<k8s_openapi::api::rbac::v1::Role>);
        one!(crate::resource::cache::Partial<k8s_openapi::api::rbac::v1::RoleBinding>);
        one!(k8s_openapi::api::rbac::v1::ClusterRole);
        one!(crate::resource::cache::Partial<k8s_openapi::api::rbac::v1::ClusterRoleBinding>);
        one!(k8s_openapi::api::networking::v1::ServiceCIDR);
        one!(k8s_openapi::kube_aggregator::pkg::apis::apiregistration::v1::APIService);
        one!(k8s_openapi::api::flowcontrol::v1::FlowSchema);
        one!(crate::resource::cache::CustomDefinition);
        one!(crate::resource::cache::CustomObject);
    }};
}

pub(crate) use each_kind;

/// Whether a kind is cluster-scoped.
pub(crate) fn is_cluster_scoped(kind: &str) -> bool {
    let row = registry::kinds().iter().find(|row| row.kind == kind);
    row.is_some_and(|row| !row.namespaced)
}

/// The state of an owner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Owner {
    /// It exists, or its kind is not cached.
    Present,
    /// It exists, and is deleted only after its dependents.
    Waiting,
    /// It exists, and waits until its dependents are released from it.
    Orphaning,
    /// It is gone, or another object has its name now.
    Gone,
}

/// Looks up an owner.
pub fn owner(cache: &Cache, namespace: &str, reference: &OwnerReference) -> Owner {
    let custom = cache.definition(&reference.api_version, &reference.kind);
    let namespace = if is_without_namespace(custom, &reference.kind) {
        ""
    } else if namespace.is_empty() {
        // A cluster-scoped object cannot have an owner in a namespace. As in Kubernetes, such a reference deletes nothing.
        return Owner::Present;
    } else {
        namespace
    };
    if let Some(definition) = custom {
        let key = definition.key(namespace, &reference.name);
        return state_of(cache.get::<CustomObject>(&key), &reference.uid);
    }
    let key = ObjectKey::new(namespace, &reference.name);
    each_kind!(T => {
        if reference.kind == T::KIND && reference.api_version == T::API_VERSION {
            return state_of(cache.get::<T>(&key), &reference.uid);
        }
    });
    let mut kept = cache::untyped_kinds(&reference.kind);
    if let Some(row) = kept.find(|row| row.api_version() == reference.api_version) {
        let key = CustomObject::key_of(row, namespace, &reference.name);
        return state_of(cache.get::<CustomObject>(&key), &reference.uid);
    }
    Owner::Present
}

fn is_without_namespace(custom: Option<&Arc<CustomDefinition>>, kind: &str) -> bool {
    custom.map_or_else(
        || is_cluster_scoped(kind),
        |definition| !definition.is_namespaced(),
    )
}

/// The objects in [`CustomObject`]'s table that may be these owners. The lookup does not know an owner's API group.
pub(crate) fn custom_owners(
    cache: &Cache,
    namespace: &str,
    owners: &[cache::Owner],
) -> Vec<ObjectKey> {
    let keys = owners.iter().flat_map(|owner| {
        let definitions = cache.definitions_of(&owner.kind);
        let custom = definitions.map(|definition| definition.key(namespace, &owner.name));
        let kept = cache::untyped_kinds(&owner.kind);
        custom.chain(kept.map(|row| CustomObject::key_of(row, namespace, &owner.name)))
    });
    keys.collect()
}

fn state_of<T: Cached>(object: Option<&Arc<T>>, uid: &str) -> Owner {
    let meta = object.map(|object| object.meta());
    match meta.filter(|meta| meta.uid.as_deref() == Some(uid)) {
        None => Owner::Gone,
        Some(meta) if is_waiting(meta) => Owner::Waiting,
        Some(meta) if meta.deletion_timestamp.is_some() && has_finalizer(meta, ORPHAN) => {
            Owner::Orphaning
        }
        Some(_) => Owner::Present,
    }
}

/// Whether an object is being deleted in the foreground.
pub(crate) fn is_waiting(meta: &ObjectMeta) -> bool {
    meta.deletion_timestamp.is_some() && has_finalizer(meta, FOREGROUND)
}

/// Whether an object has this finalizer.
pub(crate) fn has_finalizer(meta: &ObjectMeta, name: &str) -> bool {
    meta.finalizers.iter().flatten().any(|f| f == name)
}

/// Whether any object of any kind has an owner reference to this UID that passes the test.
///
/// The test is not a type parameter, to keep the binary small. The garbage collector of each kind calls this for all
/// kinds, and one copy for each pair of kinds took a seventh of the whole program.
pub(crate) fn any_dependent(
    cache: &Cache,
    uid: &str,
    test: &dyn Fn(&OwnerReference) -> bool,
) -> bool {
    each_kind!(T => {
        let mut dependents = cache.dependents_of::<T>(uid);
        if dependents.any(|(key, object)| depends(cache, key, object.meta(), uid, test)) {
            return true;
        }
    });
    false
}

fn depends(
    cache: &Cache,
    key: &ObjectKey,
    meta: &ObjectMeta,
    uid: &str,
    test: &dyn Fn(&OwnerReference) -> bool,
) -> bool {
    // A cluster-scoped object cannot depend on one in a namespace (`owner`).
    let may = |r: &OwnerReference| {
        let custom = cache.definition(&r.api_version, &r.kind);
        !key.namespace.is_empty() || is_without_namespace(custom, &r.kind)
    };
    reference_to(meta, uid).is_some_and(|r| may(r) && test(r))
}

/// Whether any object that has this owner is itself being deleted in the foreground.
pub(crate) fn any_waiting_dependent(cache: &Cache, uid: &str) -> bool {
    each_kind!(T => {
        if cache.dependents_of::<T>(uid).any(|(_, object)| is_waiting(object.meta())) {
            return true;
        }
    });
    false
}

/// The reference to this owner.
pub(crate) fn reference_to<'a>(meta: &'a ObjectMeta, uid: &str) -> Option<&'a OwnerReference> {
    meta.owner_references
        .iter()
        .flatten()
        .find(|r| r.uid == uid)
}
