//! Queries over all cached kinds, for garbage collection and namespace deletion.
//!
//! Objects of kinds that are not cached (Events, IPAddresses) are neither owners nor dependents.

use std::sync::Arc;

use k8s_openapi::Resource;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use kagero_resource::cache::{self, Cached, CustomDefinition, CustomObject};
use kagero_resource::kinds::registry;
use kagero_resource::plan::{FOREGROUND_FINALIZER, ORPHAN_FINALIZER};
use kagero_resource::{Cache, ObjectKey};

/// Evaluates an expression once for each cached kind, with `T` as an alias of the kind's type: `each_kind!(T => …)`.
macro_rules! each_kind {
    ($t:ident => $body:expr) => {{
        macro_rules! visit {
            ($kind:ty) => {{
                type $t = $kind;
                $body
            }};
        }
        visit!(k8s_openapi::api::core::v1::Namespace);
        visit!(k8s_openapi::api::core::v1::Node);
        visit!(k8s_openapi::api::core::v1::Pod);
        visit!(kagero_resource::cache::Partial<k8s_openapi::api::core::v1::ConfigMap>);
        visit!(kagero_resource::cache::Partial<k8s_openapi::api::core::v1::Secret>);
        visit!(k8s_openapi::api::core::v1::ServiceAccount);
        visit!(k8s_openapi::api::apps::v1::ReplicaSet);
        visit!(k8s_openapi::api::apps::v1::Deployment);
        visit!(kagero_resource::cache::CachedRevision);
        visit!(k8s_openapi::api::apps::v1::DaemonSet);
        visit!(k8s_openapi::api::apps::v1::StatefulSet);
        visit!(k8s_openapi::api::core::v1::ReplicationController);
        visit!(k8s_openapi::api::policy::v1::PodDisruptionBudget);
        visit!(k8s_openapi::api::batch::v1::CronJob);
        visit!(k8s_openapi::api::batch::v1::Job);
        visit!(k8s_openapi::api::coordination::v1::Lease);
        visit!(k8s_openapi::api::core::v1::Service);
        visit!(k8s_openapi::api::core::v1::Endpoints);
        visit!(k8s_openapi::api::discovery::v1::EndpointSlice);
        visit!(k8s_openapi::api::networking::v1::Ingress);
        visit!(k8s_openapi::api::networking::v1::IngressClass);
        visit!(k8s_openapi::api::core::v1::PersistentVolume);
        visit!(k8s_openapi::api::core::v1::PersistentVolumeClaim);
        visit!(k8s_openapi::api::storage::v1::StorageClass);
        visit!(k8s_openapi::api::storage::v1::CSIDriver);
        visit!(k8s_openapi::api::storage::v1::CSINode);
        visit!(k8s_openapi::api::storage::v1::VolumeAttachment);
        visit!(k8s_openapi::api::scheduling::v1::PriorityClass);
        visit!(kagero_resource::cache::Partial<k8s_openapi::api::networking::v1::NetworkPolicy>);
        visit!(k8s_openapi::api::autoscaling::v2::HorizontalPodAutoscaler);
        visit!(kagero_resource::cache::Partial<k8s_openapi::api::core::v1::LimitRange>);
        visit!(k8s_openapi::api::core::v1::ResourceQuota);
        visit!(kagero_resource::cache::Partial<k8s_openapi::api::rbac::v1::Role>);
        visit!(kagero_resource::cache::Partial<k8s_openapi::api::rbac::v1::RoleBinding>);
        visit!(k8s_openapi::api::rbac::v1::ClusterRole);
        visit!(kagero_resource::cache::Partial<k8s_openapi::api::rbac::v1::ClusterRoleBinding>);
        visit!(k8s_openapi::api::networking::v1::ServiceCIDR);
        visit!(k8s_openapi::kube_aggregator::pkg::apis::apiregistration::v1::APIService);
        visit!(k8s_openapi::api::flowcontrol::v1::FlowSchema);
        visit!(kagero_resource::cache::CustomDefinition);
        visit!(kagero_resource::cache::CustomObject);
    }};
}

pub(crate) use each_kind;

/// Whether a kind is cluster-scoped.
pub(crate) fn is_cluster_scoped(kind: &str) -> bool {
    let entry = registry::kinds().iter().find(|entry| entry.kind == kind);
    entry.is_some_and(|entry| !entry.namespaced)
}

/// The state of an owner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OwnerState {
    /// The owner exists, or its kind is not cached.
    Present,
    /// The owner is being deleted in the foreground, and waits until its dependents are deleted.
    DeletingDependents,
    /// The owner is being deleted with the policy `Orphan`, and waits until no dependent refers to it.
    Orphaning,
    /// The owner is gone, or another object has its name now.
    Gone,
}

/// Looks up the state of the owner that `reference` points to. `namespace` is the dependent's namespace.
pub fn owner_state(cache: &Cache, namespace: &str, reference: &OwnerReference) -> OwnerState {
    let custom_definition = cache.definition(&reference.api_version, &reference.kind);
    let namespace = if is_cluster_scoped_owner(custom_definition, &reference.kind) {
        ""
    } else if namespace.is_empty() {
        // A cluster-scoped object cannot have an owner in a namespace. As in Kubernetes, such a reference never causes
        // a deletion.
        return OwnerState::Present;
    } else {
        namespace
    };
    if let Some(definition) = custom_definition {
        let key = definition.key(namespace, &reference.name);
        return state_of(cache.get::<CustomObject>(&key), &reference.uid);
    }
    let key = ObjectKey::new(namespace, &reference.name);
    each_kind!(T => {
        if reference.kind == T::KIND && reference.api_version == T::API_VERSION {
            return state_of(cache.get::<T>(&key), &reference.uid);
        }
    });
    // The cache has one table for each kind in `each_kind!`. It stores other built-in kinds as `CustomObject`s.
    let mut kinds = cache::kinds_without_own_table(&reference.kind);
    if let Some(kind) = kinds.find(|kind| kind.api_version() == reference.api_version) {
        let key = CustomObject::key_for_built_in(kind, namespace, &reference.name);
        return state_of(cache.get::<CustomObject>(&key), &reference.uid);
    }
    OwnerState::Present
}

fn is_cluster_scoped_owner(custom_definition: Option<&Arc<CustomDefinition>>, kind: &str) -> bool {
    custom_definition.map_or_else(
        || is_cluster_scoped(kind),
        |definition| !definition.is_namespaced(),
    )
}

/// The keys under which these owners may be cached as [`CustomObject`]s. An owner's API group is not known here, so an
/// owner gets one key for each group that has a kind of the same name.
pub(crate) fn custom_owner_keys(
    cache: &Cache,
    namespace: &str,
    owners: &[cache::Owner],
) -> Vec<ObjectKey> {
    let keys = owners.iter().flat_map(|owner| {
        let definitions = cache.definitions_of(&owner.kind);
        let custom_keys = definitions.map(|definition| definition.key(namespace, &owner.name));
        let built_in_kinds = cache::kinds_without_own_table(&owner.kind);
        custom_keys.chain(
            built_in_kinds.map(|kind| CustomObject::key_for_built_in(kind, namespace, &owner.name)),
        )
    });
    keys.collect()
}

fn state_of<T: Cached>(object: Option<&Arc<T>>, uid: &str) -> OwnerState {
    let meta = object.map(|object| object.meta());
    match meta.filter(|meta| meta.uid.as_deref() == Some(uid)) {
        None => OwnerState::Gone,
        Some(meta) if is_deleting_dependents(meta) => OwnerState::DeletingDependents,
        Some(meta)
            if meta.deletion_timestamp.is_some() && has_finalizer(meta, ORPHAN_FINALIZER) =>
        {
            OwnerState::Orphaning
        }
        Some(_) => OwnerState::Present,
    }
}

/// Whether an object is being deleted in the foreground.
pub(crate) fn is_deleting_dependents(meta: &ObjectMeta) -> bool {
    meta.deletion_timestamp.is_some() && has_finalizer(meta, FOREGROUND_FINALIZER)
}

/// Whether an object has this finalizer.
pub(crate) fn has_finalizer(meta: &ObjectMeta, name: &str) -> bool {
    meta.finalizers.iter().flatten().any(|f| f == name)
}

/// Whether any object of any kind has an owner reference to `uid` for which `predicate` is true.
///
/// `predicate` is `dyn` and not generic, to keep the binary small. The garbage collector of each kind calls this
/// function, and this function visits every kind. With a generic predicate, the compiler would generate code for each
/// pair of kinds, which would make up a seventh of the binary.
pub(crate) fn any_dependent(
    cache: &Cache,
    uid: &str,
    predicate: &dyn Fn(&OwnerReference) -> bool,
) -> bool {
    each_kind!(T => {
        let mut dependents = cache.dependents_of::<T>(uid);
        if dependents.any(|(key, object)| is_dependent(cache, key, object.meta(), uid, predicate)) {
            return true;
        }
    });
    false
}

fn is_dependent(
    cache: &Cache,
    key: &ObjectKey,
    meta: &ObjectMeta,
    uid: &str,
    predicate: &dyn Fn(&OwnerReference) -> bool,
) -> bool {
    // A cluster-scoped object cannot depend on a namespaced object (see `owner_state`).
    let is_valid_scope = |r: &OwnerReference| {
        let custom_definition = cache.definition(&r.api_version, &r.kind);
        !key.namespace.is_empty() || is_cluster_scoped_owner(custom_definition, &r.kind)
    };
    reference_to(meta, uid).is_some_and(|r| is_valid_scope(r) && predicate(r))
}

/// Whether any dependent of the owner `uid` is itself being deleted in the foreground.
pub(crate) fn any_dependent_in_foreground_deletion(cache: &Cache, uid: &str) -> bool {
    each_kind!(T => {
        if cache.dependents_of::<T>(uid).any(|(_, object)| is_deleting_dependents(object.meta())) {
            return true;
        }
    });
    false
}

/// The object's reference to the owner with this UID.
pub(crate) fn reference_to<'a>(meta: &'a ObjectMeta, uid: &str) -> Option<&'a OwnerReference> {
    meta.owner_references
        .iter()
        .flatten()
        .find(|r| r.uid == uid)
}
