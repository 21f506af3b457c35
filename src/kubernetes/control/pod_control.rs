//! [`PodControl`] builds the requests and Events with which a workload's controller creates and deletes pods. It
//! corresponds to Kubernetes' `RealPodControl`.

use std::collections::BTreeSet;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Namespace, Pod, PodTemplateSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kagero_resource::cache::Change;
use kagero_resource::request::names;
use kagero_resource::schema::json::memory_bytes;
use kagero_resource::{Cache, Deletion, ObjectKey, Request, ResourceName, Writer};
use rand::RngCore;
use serde_json::{Value, json};

use super::disruption::Removal;
use super::patches::controller_reference;
use super::{EventSource, Level, Outcome, event, trial};

/// The maximum number of pods created or deleted in one reconciliation (Kubernetes' `BurstReplicas`). The next
/// reconciliation handles the remaining pods.
pub(crate) const BURST_PODS_MAX: usize = 500;
/// The approximate memory limit for the JSON of all pods created in one reconciliation. 500 typical pods use half of
/// this limit. A single pod whose template has 50,000 JSON values uses the whole limit.
const BURST_BYTES_MAX: usize = 16 << 20;
/// In one reconciliation, only this many creations and deletions of pods get an Event. The rate limit in
/// `event_filter.rs` would drop any further Events.
const POD_EVENTS_MAX: usize = 25;

/// A kind of workload and its controller.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Workload {
    /// The user that creates and deletes the pods.
    pub(crate) writer: Writer,
    /// The controller's name in Events, e.g. `replicaset-controller`.
    pub(crate) component: &'static str,
    /// The workload's apiVersion.
    pub(crate) api_version: &'static str,
    /// The workload's kind.
    pub(crate) kind: &'static str,
}

/// Creates and deletes the pods of one workload during one reconciliation.
pub(crate) struct PodControl<'a> {
    workload: Workload,
    key: &'a ObjectKey,
    meta: &'a ObjectMeta,
    now: Timestamp,
    entropy: &'a mut dyn RngCore,
    created_pod_count: usize,
    /// The size of the last pod created. The next pod probably has the same size.
    last_pod_bytes: usize,
    /// The total size of the created pods and of their PersistentVolumeClaims. Each pod is measured, because the pods
    /// of a StatefulSet may come from two templates.
    created_bytes: usize,
    /// How many pods were created or deleted so far.
    pod_writes: usize,
}

impl<'a> PodControl<'a> {
    pub(crate) fn new(
        workload: Workload,
        key: &'a ObjectKey,
        meta: &'a ObjectMeta,
        now: Timestamp,
        entropy: &'a mut dyn RngCore,
    ) -> Self {
        Self {
            workload,
            key,
            meta,
            now,
            entropy,
            created_pod_count: 0,
            last_pod_bytes: 0,
            created_bytes: 0,
            pod_writes: 0,
        }
    }

    /// Whether no more pods should be created in this reconciliation.
    pub(crate) fn is_full(&self) -> bool {
        let bytes = self.created_bytes + self.last_pod_bytes;
        self.created_pod_count >= BURST_PODS_MAX || bytes > BURST_BYTES_MAX
    }

    /// Adds the size of a pod's new PersistentVolumeClaim to the total that [`BURST_BYTES_MAX`] limits.
    pub(crate) fn add_volume_claim_size(&mut self, claim: &Value) {
        self.created_bytes += memory_bytes(claim);
    }

    /// Generates a name that starts with `name_prefix` and that no pod in the namespace has.
    pub(crate) fn unused_name(&mut self, cache: &Cache, name_prefix: &str) -> String {
        loop {
            let name = names::generate(name_prefix, self.entropy);
            let key = ObjectKey::new(&self.key.namespace, &name);
            if cache.get::<Pod>(&key).is_none() {
                return name;
            }
        }
    }

    /// Builds a pod from the template. The pod's name is the workload's name with a random suffix.
    pub(crate) fn pod_with_generated_name(
        &mut self,
        cache: &Cache,
        template: Option<&PodTemplateSpec>,
    ) -> Value {
        let name_prefix = format!("{}-", self.key.name);
        let name = self.unused_name(cache, &name_prefix);
        let mut pod = self.pod(template, &name);
        pod["metadata"]["generateName"] = name_prefix.into();
        pod
    }

    /// The same for a pod whose controller [gives verdicts](trial::give_verdicts).
    pub(crate) fn replica(&mut self, cache: &Cache, template: Option<&PodTemplateSpec>) -> Value {
        let mut pod = self.pod_with_generated_name(cache, template);
        trial::promise_verdict(&mut pod);
        pod
    }

    /// Builds a pod from the template, with the workload as its owner.
    pub(crate) fn pod(&self, template: Option<&PodTemplateSpec>, name: &str) -> Value {
        let meta = template.and_then(|t| t.metadata.as_ref());
        let metadata = ObjectMeta {
            name: Some(name.to_owned()),
            namespace: Some(self.key.namespace.clone()),
            labels: meta.and_then(|m| m.labels.clone()),
            annotations: meta.and_then(|m| m.annotations.clone()),
            finalizers: meta.and_then(|m| m.finalizers.clone()),
            owner_references: Some(vec![controller_reference(
                self.workload.api_version,
                self.workload.kind,
                self.meta,
            )]),
            ..ObjectMeta::default()
        };
        let spec = template.and_then(|t| t.spec.as_ref());
        json!({ "apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec })
    }

    /// Creates a pod, with an Event.
    pub(crate) fn create(&mut self, pod: Value, outcome: &mut Outcome) {
        let name = pod["metadata"]["name"].as_str().unwrap_or_default();
        let message = format!("Created pod: {name}");
        self.last_pod_bytes = memory_bytes(&pod);
        self.created_bytes += self.last_pod_bytes;
        self.created_pod_count += 1;
        let namespace = &self.key.namespace;
        let create = self
            .workload
            .writer
            .create(ResourceName::of::<Pod>(), namespace, pod);
        self.write(create, "SuccessfulCreate", &message, outcome);
    }

    /// Deletes a pod, with an Event.
    pub(crate) fn delete(
        &mut self,
        key: &ObjectKey,
        pod: &Pod,
        deletion: Deletion,
        outcome: &mut Outcome,
    ) {
        let message = format!("Deleted pod: {}", key.name);
        let delete = self
            .workload
            .writer
            .delete_with_options::<Pod>(key, &pod.metadata, deletion);
        self.write(delete, "SuccessfulDelete", &message, outcome);
    }

    /// Takes a pod off its machine, with an Event.
    pub(crate) fn remove(
        &mut self,
        key: &ObjectKey,
        pod: &Pod,
        removal: Removal,
        outcome: &mut Outcome,
    ) {
        let request = removal.request(self.workload.writer, key, pod);
        let message = format!("Deleted pod: {}", key.name);
        self.write(request, "SuccessfulDelete", &message, outcome);
    }

    /// Adds a write of a pod. Only the first [`POD_EVENTS_MAX`] writes get an Event.
    fn write(&mut self, request: Request, reason: &str, message: &str, outcome: &mut Outcome) {
        self.pod_writes += 1;
        if self.pod_writes > POD_EVENTS_MAX {
            return outcome.write(request);
        }
        let event = self.event(Level::Normal, reason, message);
        outcome.write_with_event(request, event);
    }

    /// An Event about the workload.
    pub(crate) fn event(&mut self, level: Level, reason: &str, message: &str) -> Request {
        let source = EventSource {
            component: self.workload.component,
            api_version: self.workload.api_version,
            kind: self.workload.kind,
            meta: self.meta,
        };
        event(source, level, reason, message, self.now, self.entropy)
    }
}

/// Whether a namespace is being deleted, and so refuses new objects.
pub(crate) fn is_namespace_terminating(cache: &Cache, namespace: &str) -> bool {
    let namespace = cache.get::<Namespace>(&ObjectKey::new("", namespace));
    namespace.is_some_and(|n| n.metadata.deletion_timestamp.is_some())
}

/// The keys of the workloads of this kind that have a pod on a node. `change` must be a change of that Node.
pub(crate) fn workloads_on_node(kind: &str, change: &Change, cache: &Cache) -> Vec<ObjectKey> {
    let owners: BTreeSet<ObjectKey> = cache
        .pod_summaries_on(&change.key.name, None)
        .filter_map(|(key, pod)| Some(ObjectKey::new(&key.namespace, pod.controller(kind)?)))
        .collect();
    owners.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;
    use rand::rngs::StdRng;

    use super::*;

    #[test]
    fn large_pods_after_a_small_pod_fill_the_burst() {
        let workload = Workload {
            writer: Writer { user: "test" },
            component: "test",
            api_version: "apps/v1",
            kind: "StatefulSet",
        };
        let (key, meta) = (ObjectKey::new("default", "s"), ObjectMeta::default());
        let mut entropy = StdRng::seed_from_u64(1);
        let mut control =
            PodControl::new(workload, &key, &meta, Timestamp::UNIX_EPOCH, &mut entropy);
        let mut outcome = Outcome::default();
        let pod = |bytes: usize| json!({"metadata": {"name": "p"}, "spec": "x".repeat(bytes)});
        control.create(pod(1), &mut outcome);
        assert!(!control.is_full());
        control.create(pod(BURST_BYTES_MAX / 2), &mut outcome);
        assert!(control.is_full());
    }
}
