//! Adopts pods after a recovery from the loss of a majority of the voters. If a node runs a pod that the recovered
//! store does not have, the leader writes the pod to the store again instead of killing it.
//!
//! This module does no I/O. When a majority of the voters is lost, the newest acknowledged writes may be lost too. But
//! the containers that those writes started still run. If the store has such a pod without a node name, only the
//! binding was lost, and the pod is bound again.
//!
//! A pod that was deleted must not be created again when its node reconnects late. `epoch/initial_state.rs`
//! distinguishes lost pods from deleted pods. Only the node process that received a pod can offer the pod for adoption,
//! because no other process has the pod's spec.

use k8s_openapi::api::core::v1::{Namespace, Pod, PodStatus};
use kagero_control::{OwnerState, owner_state};
use kagero_protocol::node_messages::HeldPod;
use kagero_replica::epoch::initial_state::{InitialPods, revision};
use kagero_resource::cache::pods;
use kagero_resource::kinds::registry;
use kagero_resource::plan::codec;
use kagero_resource::pod_certificate::carrier;
use kagero_resource::request::names;
use kagero_resource::{Cache, ObjectKey};
use kagero_store::{Compare, Operation, Revision, Transaction};
use rand::RngCore;
use serde_json::{Value, json};

/// Annotation of an adopted pod: the epoch in which it was adopted. (Each recovery begins a new epoch.)
const ADOPTED_ANNOTATION: &str = "kagero.dev/adopted-in-epoch";
/// The former name of [`ADOPTED_ANNOTATION`], which existing scripts look for.
const FORMER_ADOPTED_ANNOTATION: &str = "kagero.dev/adopted-in-generation";

/// A lost pod that the leader writes to the store again.
#[derive(Clone, Debug)]
pub(super) struct Adoption {
    /// The pod's namespace and name.
    pub(super) key: ObjectKey,
    /// What was lost, for use in messages: "binding" or "object".
    pub(super) lost_part: &'static str,
    /// The pod as it will be stored.
    pub(super) pod: Pod,
    /// The transaction that writes the pod. It fails with a conflict if the pod has changed in the store meanwhile.
    pub(super) transaction: Transaction,
}

impl Adoption {
    /// Whether the store now has this pod, with the same UID and bound to the same node.
    pub(super) fn is_stored(&self, cache: &Cache) -> bool {
        let stored = cache.get::<Pod>(&self.key);
        stored.is_some_and(|stored| {
            stored.metadata.uid == self.pod.metadata.uid
                && pods::node_name(stored) == pods::node_name(&self.pod)
        })
    }
}

/// Returns an adoption for each lost pod among `held`, the pods that a node reports. `initial_pods` records which pods
/// the store had right after the recovery. Skips pods that are already stored, were deleted, have ended, were about to
/// be deleted, or cannot be decoded.
pub(super) fn adoptions(
    cache: &Cache,
    node: &str,
    epoch: u64,
    held: &[HeldPod],
    initial_pods: &InitialPods,
) -> Vec<Adoption> {
    let try_adoption = |held: &HeldPod| match plan_adoption(cache, node, epoch, held, initial_pods)
    {
        Ok(adoption) => adoption,
        Err(error) => {
            tracing::error!(node, uid = held.uid, %error, "a pod that a node holds cannot be read");
            None
        }
    };
    held.iter().filter_map(try_adoption).collect()
}

fn plan_adoption(
    cache: &Cache,
    node: &str,
    epoch: u64,
    held: &HeldPod,
    initial_pods: &InitialPods,
) -> Result<Option<Adoption>, serde_json::Error> {
    let reported_pod: Pod = serde_json::from_slice(&held.pod)?;
    let status: PodStatus = serde_json::from_slice(&held.status)?;
    let or_empty = |text: &Option<String>| text.clone().unwrap_or_default();
    let (namespace, name) = (
        or_empty(&reported_pod.metadata.namespace),
        or_empty(&reported_pod.metadata.name),
    );
    let key = ObjectKey::new(namespace, name);
    let is_same_pod = |pod: &Pod| pod.metadata.uid.as_ref() == Some(&held.uid);
    if !is_same_pod(&reported_pod)
        || pods::node_name(&reported_pod) != Some(node)
        || pods::is_terminating(&reported_pod)
    {
        return Ok(None);
    }
    let stored = cache.get::<Pod>(&key).filter(|stored| is_same_pod(stored));
    let mut pod = match stored {
        // Only its binding was lost.
        Some(stored) if !pods::is_bound(stored) => (**stored).clone(),
        None if initial_pods.was_lost(&held.uid, &reported_pod) => reported_pod,
        Some(_) | None => return Ok(None),
    };
    pod.status = Some(status);
    if stored.is_none() && pods::is_terminated(&pod) {
        return Ok(None);
    }
    let annotations = pod.metadata.annotations.get_or_insert_default();
    for name in [ADOPTED_ANNOTATION, FORMER_ADOPTED_ANNOTATION] {
        annotations.insert(name.to_owned(), epoch.to_string());
    }
    pod.spec.get_or_insert_default().node_name = Some(node.to_owned());
    remove_dead_owners(cache, &key.namespace, &mut pod);
    let expected_revision = stored.map_or(0, |stored| revision(stored));
    let mut object = serde_json::to_value(&pod)?;
    // The `Pod` type cannot hold `podCertificate` volume sources, so it has placeholders instead. Turn the placeholders
    // back into the real sources.
    carrier::restore_sources(&mut object);
    Ok(Some(Adoption {
        transaction: put_if_unchanged(
            "pods",
            Some(&key.namespace),
            &key.name,
            &object,
            expected_revision,
        ),
        lost_part: if stored.is_some() {
            "binding"
        } else {
            "object"
        },
        pod,
        key,
    }))
}

/// The writes that create the namespaces of the adopted pods, if the recovery lost those namespaces too.
pub(super) fn missing_namespace_writes(
    cache: &Cache,
    adoptions: &[Adoption],
    now: &str,
    entropy: &mut dyn RngCore,
) -> Vec<Transaction> {
    let mut missing: Vec<&str> = adoptions.iter().map(|a| a.key.namespace.as_str()).collect();
    missing.sort_unstable();
    missing.dedup();
    missing.retain(|name| cache.get::<Namespace>(&ObjectKey::new("", *name)).is_none());
    let mut create_namespace = |name: &str| {
        let object = json!({
            "apiVersion": "v1",
            "kind": "Namespace",
            "metadata": {
                "name": name,
                "uid": names::uid(entropy),
                "creationTimestamp": now,
                "labels": { "kubernetes.io/metadata.name": name },
            },
            "spec": { "finalizers": ["kubernetes"] },
            "status": { "phase": "Active" },
        });
        put_if_unchanged("namespaces", None, name, &object, 0)
    };
    missing.into_iter().map(&mut create_namespace).collect()
}

/// Removes references to owners that are gone. Otherwise garbage collection would delete a pod whose owners are all
/// gone.
fn remove_dead_owners(cache: &Cache, namespace: &str, pod: &mut Pod) {
    let mut references = pod.metadata.owner_references.take().unwrap_or_default();
    references.retain(|reference| owner_state(cache, namespace, reference) != OwnerState::Gone);
    pod.metadata.owner_references = (!references.is_empty()).then_some(references);
}

/// Writes an object as it is, including its UID. The write succeeds only if the key's modification revision is
/// `expected_revision`. An `expected_revision` of 0 means that the key must not exist.
pub(super) fn put_if_unchanged(
    plural: &str,
    namespace: Option<&str>,
    name: &str,
    object: &Value,
    expected_revision: Revision,
) -> Transaction {
    let kind = registry::find("", "v1", plural).expect("the kind is registered");
    let key = kind.key(namespace, name);
    Transaction {
        compare: vec![Compare {
            key: key.clone(),
            mod_revision: expected_revision,
        }],
        operations: vec![Operation::Put {
            key,
            value: codec::encode(object),
        }],
    }
}

#[cfg(test)]
mod tests {
    use kagero_interfaces::entropy::Entropy;
    use kagero_replica::epoch::initial_state::{
        EpochTransition, InitialState, initial_state_writes,
    };
    use kagero_store::{Command, Outcome, ProposalId, Store};

    use super::*;

    const NODE: &str = "n1";
    /// The last revision of epoch 0 that survived into epoch 1.
    const LAST_KEPT_REVISION: Revision = 10;

    /// A pod as its node received it, at a revision that did not survive into the next epoch.
    fn pod(name: &str, owner_uid: Option<&str>) -> Value {
        let mut pod = json!({
            "apiVersion": "v1",
            "kind": "Pod",
            "metadata": {
                "name": name, "namespace": "default", "uid": format!("uid-{name}"), "resourceVersion": "11",
            },
            "spec": { "nodeName": NODE, "containers": [{ "name": "c" }] },
            "status": { "phase": "Pending" },
        });
        if let Some(uid) = owner_uid {
            pod["metadata"]["ownerReferences"] = json!([
                { "apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web", "uid": uid, "controller": true },
            ]);
        }
        pod
    }

    fn held_pod(pod: &Value, phase: &str) -> HeldPod {
        HeldPod {
            uid: pod["metadata"]["uid"].as_str().unwrap().to_owned(),
            pod: pod.to_string().into(),
            status: json!({ "phase": phase }).to_string().into(),
            signature: bytes::Bytes::new(),
        }
    }

    fn put(key: &str, object: &Value) -> Operation {
        Operation::Put {
            key: key.to_owned(),
            value: codec::encode(object),
        }
    }

    /// A store in epoch 1, which began with a namespace, a ReplicaSet and these pods.
    fn store(pods: &[Value]) -> Store {
        let mut store = Store::new();
        let web = json!({ "metadata": { "name": "web", "namespace": "default", "uid": "living" } });
        let default = json!({ "metadata": { "name": "default", "uid": "d" } });
        let mut operations = vec![
            put("namespaces//default", &default),
            put("replicasets.apps/default/web", &web),
        ];
        for pod in pods {
            let name = pod["metadata"]["name"].as_str().unwrap();
            operations.push(put(&format!("pods/default/{name}"), pod));
        }
        store.begin_epoch(0, &operations);
        let ended = EpochTransition {
            epoch: 1,
            committed: LAST_KEPT_REVISION,
            tail: &[],
            state: &store.view(),
        };
        let operations = initial_state_writes(&ended);
        store.begin_epoch(1, &operations);
        store
    }

    fn adopt_into(store: &Store, held: &[HeldPod]) -> Vec<Adoption> {
        let (cache, unreadable) = Cache::fill(&store.view());
        assert!(unreadable.is_empty(), "{unreadable:?}");
        let initial_pods = InitialState::of(&store.view()).of_node(NODE);
        adoptions(&cache, NODE, 1, held, &initial_pods)
    }

    /// Plans the adoptions for a store whose only pod is named `known`.
    fn adopt(held: &[HeldPod]) -> Vec<Adoption> {
        adopt_into(&store(&[pod("known", None)]), held)
    }

    fn apply(store: &mut Store, transaction: Transaction) -> Outcome {
        let id = ProposalId {
            origin: 1,
            sequence: store.revision(),
        };
        let command = Command {
            id,
            time_ms: 0,
            transaction,
        };
        store.apply(&command).outcome
    }

    #[test]
    fn a_lost_pod_is_stored_again_with_the_status_that_its_node_reports() {
        let mut store = store(&[]);
        let adopted = adopt_into(&store, &[held_pod(&pod("lost", None), "Running")]);
        assert_eq!(adopted.len(), 1);
        let outcome = apply(&mut store, adopted[0].transaction.clone());
        assert!(matches!(outcome, Outcome::Committed { .. }), "{outcome:?}");
        let (cache, _) = Cache::fill(&store.view());
        assert!(adopted[0].is_stored(&cache));
        let pod = cache.get::<Pod>(&adopted[0].key).unwrap();
        assert_eq!(pod.metadata.uid.as_deref(), Some("uid-lost"));
        assert_eq!(pods::phase(pod), "Running");
        let annotations = pod.metadata.annotations.as_ref().unwrap();
        assert_eq!(annotations["kagero.dev/adopted-in-epoch"], "1");
        assert_eq!(annotations["kagero.dev/adopted-in-generation"], "1");
    }

    #[test]
    fn a_pod_is_not_adopted_if_it_is_stored_has_ended_is_terminating_or_is_on_another_node() {
        let mut terminating = pod("going", None);
        terminating["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
        let mut elsewhere = pod("elsewhere", None);
        elsewhere["spec"]["nodeName"] = json!("n2");
        let skipped = [
            held_pod(&pod("known", None), "Running"),
            held_pod(&pod("ended", None), "Succeeded"),
            held_pod(&pod("failed", None), "Failed"),
            held_pod(&terminating, "Running"),
            held_pod(&elsewhere, "Running"),
        ];
        assert!(adopt(&skipped).is_empty());
    }

    /// The pod was deleted while its node was disconnected, before or after the recovery. So the pod is missing from
    /// the store, but was not lost.
    #[test]
    fn deleted_pod_is_not_adopted() {
        let mut deleted_before_recovery = pod("early", None);
        deleted_before_recovery["metadata"]["resourceVersion"] =
            json!(LAST_KEPT_REVISION.to_string());
        let mut unbound = pod("unbound", None);
        unbound["spec"]["nodeName"] = Value::Null;
        let mut store = store(&[pod("known", None), unbound]);
        for name in ["known", "unbound"] {
            let key = format!("pods/default/{name}");
            let deletion = Transaction {
                compare: Vec::new(),
                operations: vec![Operation::Delete { key }],
            };
            apply(&mut store, deletion);
        }
        let mut reported: Vec<_> = ["known", "unbound", "lost"]
            .map(|name| held_pod(&pod(name, None), "Running"))
            .into();
        reported.push(held_pod(&deleted_before_recovery, "Running"));
        let adopted = adopt_into(&store, &reported);
        let names: Vec<_> = adopted.iter().map(|a| a.key.name.as_str()).collect();
        assert_eq!(names, ["lost"]);
    }

    /// The recovered store has the pod, but not the pod's binding.
    #[test]
    fn a_pod_that_lost_only_its_binding_is_bound_to_the_node_that_runs_it() {
        let mut unbound = pod("unbound", None);
        unbound["spec"]["nodeName"] = Value::Null;
        unbound["metadata"]["labels"] = json!({ "of": "the store" });
        let mut store = store(&[unbound]);
        let adopted = adopt_into(&store, &[held_pod(&pod("unbound", None), "Running")]);
        assert_eq!((adopted.len(), adopted[0].lost_part), (1, "binding"));
        let write = || adopted[0].transaction.clone();
        let outcome = apply(&mut store, write());
        assert!(matches!(outcome, Outcome::Committed { .. }), "{outcome:?}");
        let (cache, _) = Cache::fill(&store.view());
        assert!(adopted[0].is_stored(&cache));
        let pod = cache.get::<Pod>(&adopted[0].key).unwrap();
        assert_eq!(pods::node_name(pod), Some(NODE));
        assert_eq!(pods::phase(pod), "Running");
        assert_eq!(pod.metadata.labels.as_ref().unwrap()["of"], "the store");
        // The same write conflicts now, because the pod has changed since the adoption was planned.
        let outcome = apply(&mut store, write());
        assert!(matches!(outcome, Outcome::Conflict { .. }), "{outcome:?}");
    }

    #[test]
    fn unreadable_pod_is_not_adopted() {
        let mut bad_annotations = pod("annotations", None);
        bad_annotations["metadata"]["annotations"] = json!("x");
        let mut bad_metadata = pod("metadata", None);
        bad_metadata["metadata"] = json!([]);
        let held = [bad_annotations, bad_metadata, json!(7)].map(|invalid| HeldPod {
            pod: invalid.to_string().into(),
            ..held_pod(&pod("annotations", None), "Running")
        });
        assert!(adopt(&held).is_empty());
    }

    #[test]
    fn adoption_removes_only_references_to_owners_that_are_gone() {
        // `living` is the UID of the stored ReplicaSet. No object has the UID `gone`.
        let cases = [("living", 1), ("gone", 0)];
        for (uid, references_kept) in cases {
            let adopted = adopt(&[held_pod(&pod("lost", Some(uid)), "Running")]);
            let owners = adopted[0].pod.metadata.owner_references.as_ref();
            assert_eq!(owners.map_or(0, Vec::len), references_kept, "{uid}");
        }
    }

    #[test]
    fn a_lost_namespace_is_created_again_for_its_adopted_pods() {
        let store = store(&[]);
        let mut pod_in_lost_namespace = pod("lost", None);
        pod_in_lost_namespace["metadata"]["namespace"] = json!("other");
        let held_pods = [
            held_pod(&pod("lost", None), "Running"),
            held_pod(&pod_in_lost_namespace, "Running"),
        ];
        let adopted = adopt_into(&store, &held_pods);
        let (cache, _) = Cache::fill(&store.view());
        let entropy = &mut Entropy::from_seed(1);
        let writes = missing_namespace_writes(&cache, &adopted, "2026-01-01T00:00:00Z", entropy);
        assert_eq!(writes.len(), 1);
        assert_eq!(writes[0].compare[0].key, "namespaces//other");
    }
}
