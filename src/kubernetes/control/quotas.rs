//! [`ResourceQuotas`] counts what the objects of a namespace use. Admission (`kubernetes/resource/plan/admission.rs`) adds the
//! usage of each new object. This controller recounts all objects, which is needed after a deletion and for a new
//! quota.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{
    PersistentVolumeClaim, Pod, ResourceQuota, ResourceQuotaStatus, Service,
};
use k8s_openapi::api::networking::v1::Ingress;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as QuantityText;
use kagero_resource::admission::quota::{
    Amounts, Object, address_usage, format_amount, hard_limits, is_in_scope, kind_counts_toward,
    shared_address, usage,
};
use kagero_resource::cache::{Cached, Change};
use kagero_resource::schema::quantity::Quantity;
use kagero_resource::{Cache, ObjectKey, Writer};
use rand::RngCore;
use serde_json::{Value, json};

use super::kinds::each_kind;
use super::patches::version_precondition;
use super::{Controller, Outcome, ReconcileError};

const WRITER: Writer = Writer {
    user: "system:kagero:resourcequota-controller",
};

/// The controller of ResourceQuotas.
#[derive(Debug, Default)]
pub struct ResourceQuotas;

impl Controller for ResourceQuotas {
    fn name(&self) -> &'static str {
        "resourcequota-controller"
    }

    /// Returns the quotas in the changed object's namespace that limit objects of its kind.
    fn keys_for(&self, change: &Change, cache: &Cache) -> Vec<ObjectKey> {
        if change.key.namespace.is_empty() {
            return Vec::new();
        }
        let quotas = cache.in_namespace::<ResourceQuota>(&change.key.namespace);
        let limits_changed_kind = |quota: &ResourceQuota| {
            let hard = quota.spec.as_ref().and_then(|spec| spec.hard.as_ref());
            let mut names = hard.into_iter().flatten().map(|(name, _)| name);
            names.any(|name| kind_counts_toward(&change.kind_prefix, name))
        };
        let is_changed_quota = |key: &ObjectKey| {
            change.kind_prefix == ResourceQuota::KIND_PREFIX && *key == change.key
        };
        let affected =
            quotas.filter(|(key, quota)| is_changed_quota(key) || limits_changed_kind(quota));
        affected.map(|(key, _)| key.clone()).collect()
    }

    fn kind_prefix(&self) -> &'static str {
        ResourceQuota::KIND_PREFIX
    }

    fn reconcile(
        &self,
        cache: &Cache,
        key: &ObjectKey,
        now: Timestamp,
        _entropy: &mut dyn RngCore,
    ) -> Result<Outcome, ReconcileError> {
        let mut outcome = Outcome::default();
        let Some(quota) = cache.get::<ResourceQuota>(key) else {
            return Ok(outcome);
        };
        let limits = hard_limits(quota);
        let mut used: Amounts = limits
            .keys()
            .map(|name| (name.clone(), Quantity::default()))
            .collect();
        each_kind!(T => if limits.keys().any(|name| kind_counts_toward(T::KIND_PREFIX, name)) {
            let objects = cache.in_namespace::<T>(&key.namespace).map(|(key, _)| key);
            add_usage(cache, quota, T::KIND_PREFIX, &mut objects.into_iter(), now, &mut used, &mut outcome);
        });
        let used = used.into_iter().map(|(name, sum)| {
            let text = format_amount(&name, sum);
            (name, QuantityText(text))
        });
        let status = ResourceQuotaStatus {
            hard: quota.spec.as_ref().and_then(|spec| spec.hard.clone()),
            used: Some(used.collect()).filter(|used: &BTreeMap<_, _>| !used.is_empty()),
        };
        if quota.status.clone().unwrap_or_default() != status {
            // If admission has counted a new object since the cache was updated, the quota's version has changed, and
            // this outdated write fails.
            let status = as_merge_patch(quota, json!(status));
            let patch =
                json!({"metadata": version_precondition(&quota.metadata), "status": status});
            outcome.write(WRITER.patch::<ResourceQuota>(key, patch).on("status"));
        }
        Ok(outcome)
    }
}

/// Adds the usage of the objects of one kind to `used`.
fn add_usage(
    cache: &Cache,
    quota: &ResourceQuota,
    kind_prefix: &str,
    objects: &mut dyn Iterator<Item = &ObjectKey>,
    now: Timestamp,
    used: &mut Amounts,
    outcome: &mut Outcome,
) {
    let mut addresses = BTreeSet::new();
    for key in objects {
        let object = match kind_prefix {
            Pod::KIND_PREFIX => cache.get(key).map(|pod| Object::Pod(pod)),
            Service::KIND_PREFIX => cache.get(key).map(|service| Object::Service(service)),
            PersistentVolumeClaim::KIND_PREFIX => cache.get(key).map(|claim| Object::Claim(claim)),
            _ => None,
        };
        let object = object.unwrap_or(Object::Other);
        if !is_in_scope(quota, object) {
            continue;
        }
        let (mut amounts, time_until_usage_changes) = usage(kind_prefix, object, now);
        if kind_prefix == Ingress::KIND_PREFIX
            && let Some(ingress) = cache.get::<Ingress>(key)
            && shared_address(ingress).is_none_or(|address| addresses.insert(address))
        {
            amounts.extend(address_usage(ingress));
        }
        if let Some(delay) = time_until_usage_changes {
            outcome.requeue_within(delay);
        }
        for (name, amount) in amounts {
            if let Some(sum) = used.get_mut(&name) {
                *sum = sum.plus(amount);
            }
        }
    }
}

/// Turns the new status into a merge patch: entries that only the old status has are set to null, which removes them.
fn as_merge_patch(quota: &ResourceQuota, mut status: Value) -> Value {
    let before = quota.status.clone().unwrap_or_default();
    for (part, before) in [("hard", before.hard), ("used", before.used)] {
        let before: BTreeMap<_, _> = before.unwrap_or_default();
        for name in before.into_keys() {
            // Reading a missing entry gives null too. The assignment then adds an explicit null.
            if status[part][&name].is_null() {
                status[part][&name] = Value::Null;
            }
        }
    }
    status
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::world::{Reconcile, World, key};

    fn quota(hard: &Value) -> Value {
        json!({"metadata": {"name": "q", "namespace": "default"}, "spec": {"hard": hard}})
    }

    fn pod(name: &str, cpu: &str) -> Value {
        let resources = json!({"requests": {"cpu": cpu}});
        json!({"metadata": {"name": name, "namespace": "default"},
            "spec": {"containers": [{"name": "c", "image": "i:1", "resources": resources}]}})
    }

    fn used(world: &World) -> Value {
        world.get("resourcequotas/default/q").unwrap()["status"]["used"].clone()
    }

    /// Conformance: `quota-status-prompt`.
    #[test]
    fn a_new_quota_promptly_gets_a_status_with_its_limits_and_usage() {
        let mut world = World::new();
        world.create("pods", pod("before", "1"));
        world.create(
            "configmaps",
            json!({"metadata": {"name": "m", "namespace": "default"}}),
        );
        let hard =
            json!({"pods": "3", "requests.cpu": "2", "count/configmaps": "5", "secrets": "1"});
        world.create("resourcequotas", quota(&hard));
        world.settle(&[&ResourceQuotas]);
        let status = world.get("resourcequotas/default/q").unwrap()["status"].clone();
        assert_eq!(status["hard"], hard);
        assert_eq!(
            status["used"],
            json!({"pods": "1", "requests.cpu": "1", "count/configmaps": "1", "secrets": "0"})
        );
        world.create("pods", pod("after", "500m"));
        assert_eq!(
            used(&world)["requests.cpu"],
            "1500m",
            "a pod is counted when it is created"
        );
        world.remove("pods/default/before");
        world.merge(
            "pods/default/after",
            json!({"status": {"phase": "Succeeded"}}),
        );
        world.settle(&[&ResourceQuotas]);
        assert_eq!(used(&world)["pods"], "0");
    }

    /// The write that creates an object also adds its usage to the quota. After the object is deleted, the controller
    /// subtracts the usage.
    ///
    /// Conformance: `quota-counts-configmap`, `quota-counts-secret`, `quota-counts-service`, `quota-counts-replicaset`.
    /// Conformance: `quota-counts-rc`.
    #[test]
    fn usage_follows_the_creation_and_deletion_of_objects() {
        let labels = json!({"a": "b"});
        let template = crate::world::template(&labels, "i:1");
        let zero_replicas_spec = json!({"replicas": 0, "template": template});
        let spec_with = |selector: Value| {
            let mut spec = zero_replicas_spec.clone();
            spec["selector"] = selector;
            spec
        };
        for (kind_prefix, name, spec) in [
            ("configmaps", "configmaps", json!(null)),
            ("secrets", "secrets", json!(null)),
            (
                "services",
                "services.nodeports",
                json!({"type": "NodePort", "ports": [{"port": 80}]}),
            ),
            (
                "replicasets.apps",
                "count/replicasets.apps",
                spec_with(json!({"matchLabels": labels})),
            ),
            (
                "replicationcontrollers",
                "replicationcontrollers",
                spec_with(labels.clone()),
            ),
        ] {
            let mut world = World::new();
            world.create("resourcequotas", quota(&json!({name: "5"})));
            let mut object = json!({"metadata": {"name": "o", "namespace": "default"}});
            if spec.is_object() {
                object["spec"] = spec;
            }
            world.create(kind_prefix, object);
            assert_eq!(used(&world)[name], "1", "{kind_prefix}");
            world.remove(&format!("{kind_prefix}/default/o"));
            world.settle(&[&ResourceQuotas]);
            assert_eq!(used(&world)[name], "0", "{kind_prefix}");
        }
    }

    #[test]
    fn an_ingress_with_an_address_of_its_own_counts_as_a_load_balancer() {
        let mut world = World::new();
        world.create(
            "resourcequotas",
            quota(&json!({"services.loadbalancers": "1"})),
        );
        let backend = json!({"service": {"name": "web", "port": {"number": 80}}});
        let meta = json!({"name": "site", "namespace": "default"});
        world.create(
            Ingress::KIND_PREFIX,
            json!({"metadata": meta, "spec": {"defaultBackend": backend}}),
        );
        for (address, count) in [(json!("auto"), "1"), (json!(null), "0")] {
            let patch = json!({"metadata": {"annotations": {"kagero.dev/address": address}}});
            world.merge("ingresses.networking.k8s.io/default/site", patch);
            world.settle(&[&ResourceQuotas]);
            assert_eq!(used(&world)["services.loadbalancers"], count);
        }
    }

    /// Conformance: `quota-counts-pod`.
    #[test]
    fn a_pods_requests_count_as_used_until_the_pod_is_deleted() {
        let mut world = World::new();
        world.create("resourcequotas", quota(&json!({"requests.cpu": "1"})));
        world.create("pods", pod("a", "700m"));
        assert_eq!(used(&world), json!({"requests.cpu": "700m"}));
        // `plan/tests/admission.rs` checks that a larger pod is rejected, and that a pod cannot request more later.
        world.remove("pods/default/a");
        world.settle(&[&ResourceQuotas]);
        // This would panic if the quota still counted the deleted pod.
        world.create("pods", pod("b", "1"));
    }

    /// Conformance: `quota-status-write`.
    #[test]
    fn the_controller_corrects_a_status_that_a_client_has_overwritten() {
        let mut world = World::new();
        world.create("resourcequotas", quota(&json!({"pods": "3"})));
        world.settle(&[&ResourceQuotas]);
        let wrong_status =
            json!({"status": {"hard": {"pods": "9", "services": "1"}, "used": {"pods": "7"}}});
        world.merge("resourcequotas/default/q", wrong_status);
        world.settle(&[&ResourceQuotas]);
        let stored = world.get("resourcequotas/default/q").unwrap();
        assert_eq!(
            stored["status"],
            json!({"hard": {"pods": "3"}, "used": {"pods": "0"}})
        );
        assert_eq!(stored["spec"]["hard"], json!({"pods": "3"}));
    }

    #[test]
    fn a_pod_that_cannot_be_stopped_counts_until_its_grace_period_ends() {
        let mut world = World::new();
        world.create("pods", pod("p", "1"));
        world.run_pod("p", "n1");
        world.create("resourcequotas", quota(&json!({"pods": "3"})));
        world.delete("pods/default/p", "Background");
        world.settle(&[&ResourceQuotas]);
        assert_eq!(used(&world)["pods"], "1");
        let outcome =
            ResourceQuotas.reconcile(&world.cache, &key("q"), world.now, &mut world.entropy);
        world.advance_clock(outcome.unwrap().requeue_after.unwrap());
        world.settle(&[&ResourceQuotas]);
        assert_eq!(used(&world)["pods"], "0");
    }
}
