//! [`Writer`] builds the write requests of Kagero's own components: the controllers, the scheduler and the dispatcher
//! (the leader's component that talks to the nodes).
//!
//! Patches are JSON values and not typed objects, because a patch contains only the changed fields.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::Value;

use super::{
    Deletion, INTERNAL_USER_PREFIX, MANIFESTS_USER, Options, PatchType, Precondition, Request,
    ResourceName, Verb,
};
use crate::cache::{Cached, CustomObject, ObjectKey};
use crate::pod_certificate::carrier;
use crate::schema::json::object_of;

/// The user that restores objects from backups.
pub const BACKUP_USER: &str = "system:kagero:backup";

/// Builds requests in the name of one component.
#[derive(Clone, Copy, Debug)]
pub struct Writer {
    /// The component's user name, e.g. `system:kagero:replicaset-controller`.
    pub user: &'static str,
}

impl Writer {
    /// Builds a request that creates an object. `namespace` is "" for a cluster-scoped object.
    pub fn create(self, resource: ResourceName, namespace: &str, mut object: Value) -> Request {
        // The object may come from the cache, which holds placeholders instead of `podCertificate` volume sources.
        carrier::restore_sources(&mut object);
        self.request(resource, namespace, None, Verb::Create(object))
    }

    /// Builds a merge patch of an object. Include `metadata.resourceVersion` if the patch must not overwrite a newer
    /// version.
    pub fn patch<T: Cached>(self, key: &ObjectKey, patch: Value) -> Request {
        let verb = Verb::Patch(PatchType::Merge, patch);
        let (resource, name) = resource_and_name::<T>(key);
        self.request(resource, &key.namespace, Some(name), verb)
    }

    /// Builds a merge patch of an object's status.
    pub fn patch_status<T: Cached>(self, key: &ObjectKey, status: Value) -> Request {
        let patch = object_of([("status", status)]);
        self.patch::<T>(key, patch).on("status")
    }

    /// Builds a strategic merge patch of an object's status. Use it to change some elements of a list, such as
    /// `conditions`, without replacing the elements that other components own.
    pub fn merge_status<T: Cached>(self, key: &ObjectKey, status: Value) -> Request {
        let verb = Verb::Patch(PatchType::StrategicMerge, object_of([("status", status)]));
        let resource = ResourceName::of::<T>();
        let request = self.request(resource, &key.namespace, Some(&key.name), verb);
        request.on("status")
    }

    /// Builds a request that deletes an object, but only if the stored object still has the UID in `meta`.
    pub fn delete<T: Cached>(self, key: &ObjectKey, meta: &ObjectMeta) -> Request {
        self.delete_with_options::<T>(key, meta, Deletion::default())
    }

    /// Like [`Self::delete`], with these options.
    pub fn delete_with_options<T: Cached>(
        self,
        key: &ObjectKey,
        meta: &ObjectMeta,
        deletion: Deletion,
    ) -> Request {
        let precondition = Precondition {
            uid: meta.uid.clone(),
            resource_version: None,
        };
        let verb = Verb::Delete(Deletion {
            precondition,
            ..deletion
        });
        let (resource, name) = resource_and_name::<T>(key);
        self.request(resource, &key.namespace, Some(name), verb)
    }

    /// Builds a request with any verb.
    pub fn request(
        self,
        resource: ResourceName,
        namespace: &str,
        name: Option<&str>,
        verb: Verb,
    ) -> Request {
        Request {
            resource,
            namespace: (!namespace.is_empty()).then(|| namespace.to_owned()),
            name: name.map(str::to_owned),
            subresource: None,
            verb,
            options: Options {
                field_validation: "Strict".into(),
                field_manager: field_manager(self.user).to_owned(),
                ..Options::default()
            },
            user: self.user.to_owned(),
            groups: Vec::new(),
        }
    }
}

/// The name under which a component owns fields. It is Kubernetes' name, because users tell programs such as Argo CD
/// to leave that manager's fields alone.
fn field_manager(user: &str) -> &str {
    let own_name = user.rsplit(':').next().unwrap_or_default();
    match own_name {
        _ if !user.starts_with(INTERNAL_USER_PREFIX)
            || [MANIFESTS_USER, BACKUP_USER].contains(&user) =>
        {
            own_name
        }
        "scheduler" => "kube-scheduler",
        "node-link" | "worker" => "kubelet",
        _ => "kube-controller-manager",
    }
}

/// The resource and the name of a cached object. All custom objects have the same Rust type, so their resource is read
/// from `key` instead of `T`.
fn resource_and_name<T: Cached>(key: &ObjectKey) -> (ResourceName, &str) {
    if T::KIND_PREFIX == CustomObject::KIND_PREFIX {
        return CustomObject::resource_and_name(key);
    }
    (ResourceName::of::<T>(), &key.name)
}

impl ResourceName {
    /// The resource name of a cached kind, parsed from the prefix of its store keys, e.g. `deployments.apps`.
    pub fn of<T: Cached>() -> Self {
        let (plural, group) = T::KIND_PREFIX
            .split_once('.')
            .unwrap_or((T::KIND_PREFIX, ""));
        Self::new(group, T::VERSION, plural)
    }
}

impl Request {
    /// The same request, but for a subresource.
    #[must_use]
    pub fn on(mut self, subresource: &str) -> Self {
        self.subresource = Some(subresource.to_owned());
        self
    }
}
