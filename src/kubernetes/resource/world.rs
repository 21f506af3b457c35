//! [`World`] holds objects in tests. It uses the real store and cache, and the real code that validates writes.
//! Writes are applied at once, and the test sets the time.
//!
//! There is no scheduler and there are no node agents: a test binds pods and makes them ready itself.

#![allow(clippy::unwrap_used, reason = "only tests use it")]

use std::sync::Arc;
use std::time::Duration;

use crate::cache::nodes::REGISTRAR;
use crate::cache::pods::is_bound;
use crate::cache::{Cached, split_key};
use crate::kinds::registry::{Kind, kinds};
use crate::plan::codec;
use crate::{
    Cache, Deletion, ObjectKey, Options, PatchType, PlanInputs, PodSecurity, Request, Verb, plan,
};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kagero_store::{Command, Operation, ProposalId, Store, Transaction, View};
use rand::SeedableRng;
use rand::rngs::StdRng;
use serde_json::{Value, json};

/// A store with its cache, a clock and a seeded random generator.
pub struct World {
    store: Store,
    pub cache: Cache,
    pub now: Timestamp,
    pub entropy: StdRng,
    /// Every Event so far, formatted as `<reason> <message>`.
    pub events: Vec<String>,
}

impl Default for World {
    fn default() -> Self {
        Self::new()
    }
}

impl World {
    pub fn new() -> Self {
        let mut world = Self {
            store: Store::new(),
            cache: Cache::default(),
            now: "2026-01-01T00:00:00Z".parse().unwrap(),
            entropy: StdRng::seed_from_u64(7),
            events: Vec::new(),
        };
        world.create("namespaces", json!({"metadata": {"name": "default"}}));
        world
    }

    /// The store as it is now.
    pub fn view(&self) -> View {
        self.store.view()
    }

    /// Creates an object as a client would, and returns its UID. `kind_prefix` is the kind's part of a store key, such
    /// as `pods` or `deployments.apps`.
    pub fn create(&mut self, kind_prefix: &str, mut object: Value) -> String {
        let kind = kind_of(kind_prefix);
        object["apiVersion"] = json!(kind.api_version());
        object["kind"] = json!(kind.kind);
        let meta = &object["metadata"];
        let name = meta["name"].as_str().unwrap().to_owned();
        let namespace = meta["namespace"].as_str().unwrap_or_default().to_owned();
        self.submit(&request(
            kind_prefix,
            &namespace,
            None,
            Verb::Create(object),
        ));
        let stored = self
            .get(&format!("{kind_prefix}/{namespace}/{name}"))
            .unwrap();
        stored["metadata"]["uid"].as_str().unwrap().to_owned()
    }

    /// Changes an object by a merge patch, as a client would.
    pub fn patch(&mut self, key: &str, patch: Value) {
        let (kind_prefix, key) = split_key(key).unwrap();
        let verb = Verb::Patch(PatchType::Merge, patch);
        self.submit(&request(kind_prefix, &key.namespace, Some(&key.name), verb));
    }

    /// Deletes an object as a client would, with this propagation policy.
    pub fn delete(&mut self, key: &str, policy: &str) {
        let (kind_prefix, key) = split_key(key).unwrap();
        let verb = Verb::Delete(Deletion {
            propagation_policy: Some(policy.into()),
            ..Deletion::default()
        });
        self.submit(&request(kind_prefix, &key.namespace, Some(&key.name), verb));
    }

    /// The object at a store key, such as `pods/default/web`, or `nodes//n1` for an object without a namespace.
    pub fn get(&self, key: &str) -> Option<Value> {
        let view = self.store.view();
        view.get(key)
            .map(|record| serde_json::from_slice(&record.value).unwrap())
    }

    /// Merges `patch` directly into the stored object, without validation. Use this for changes that only a node or the
    /// scheduler may make, such as a status or a binding.
    pub fn merge(&mut self, key: &str, patch: Value) {
        let mut object = self.get(key).unwrap_or_else(|| panic!("{key} is absent"));
        json_patch::merge(&mut object, &patch);
        let key = key.to_owned();
        let value = codec::encode(&object);
        self.apply(vec![Operation::Put { key, value }]);
    }

    /// Removes an object, as a node does with a pod that has ended.
    pub fn remove(&mut self, key: &str) {
        let key = key.to_owned();
        self.apply(vec![Operation::Delete { key }]);
    }

    /// Writes keys directly, also those that are no objects.
    #[doc(hidden)]
    pub fn apply(&mut self, operations: Vec<Operation>) {
        let id = ProposalId {
            origin: 1,
            sequence: self.store.view().revision() + 1,
        };
        let transaction = Transaction {
            compare: Vec::new(),
            operations,
        };
        let applied = self.store.apply(&Command {
            id,
            time_ms: self.now.as_millisecond(),
            transaction,
        });
        let (_, unreadable) = self.cache.apply(&applied.events);
        assert!(unreadable.is_empty(), "{unreadable:?}");
    }

    /// Converts a request to store transactions (its plan), and applies them. Panics if the request is refused.
    pub fn submit(&mut self, request: &Request) {
        if let (Verb::Create(event), "events") = (&request.verb, &*request.resource.plural) {
            let text = |name: &str| event[name].as_str().unwrap();
            self.events
                .push(format!("{} {}", text("reason"), text("message")));
        }
        let mut inputs = PlanInputs {
            now: self.now,
            entropy: &mut self.entropy,
            pod_security: PodSecurity::default(),
        };
        let plan = plan(&self.store.view(), request, &mut inputs);
        let plan = plan.unwrap_or_else(|status| panic!("{status}"));
        for transaction in plan.transactions {
            self.apply(transaction.operations);
        }
    }

    /// Advances the clock.
    pub fn advance_clock(&mut self, duration: Duration) {
        self.now = self.now.checked_add(duration).unwrap();
    }

    /// Names of all objects of a cluster-scoped kind.
    pub fn cluster_scoped_names<T: Cached>(&self) -> Vec<String> {
        let objects = self.cache.list::<T>();
        objects.map(|(key, _)| key.name.clone()).collect()
    }

    /// Names of a kind's objects in namespace `default`.
    pub fn names<T: Cached>(&self) -> Vec<String> {
        let objects = self.cache.in_namespace::<T>("default");
        objects.map(|(key, _)| key.name.clone()).collect()
    }

    /// Binds a pod and makes it Running and ready.
    pub fn run_pod(&mut self, name: &str, node: &str) {
        let ready = json!({"type": "Ready", "status": "True", "lastTransitionTime": self.now});
        let status = json!({"phase": "Running", "conditions": [ready]});
        self.merge(
            &format!("pods/default/{name}"),
            json!({"spec": {"nodeName": node}, "status": status}),
        );
    }

    /// Binds all unbound pods to the node `n1` and makes them ready.
    pub fn run_pods(&mut self) {
        for (key, pod) in self.pods() {
            if !is_bound(&pod) {
                self.run_pod(&key.name, "n1");
            }
        }
    }

    /// Removes the pods that are being deleted.
    pub fn remove_terminating_pods(&mut self) {
        for (key, pod) in self.pods() {
            if pod.metadata.deletion_timestamp.is_some() {
                self.remove(&format!("pods/{}/{}", key.namespace, key.name));
            }
        }
    }

    /// All pods.
    pub fn pods(&self) -> Vec<(ObjectKey, Arc<Pod>)> {
        let pods = self.cache.list::<Pod>();
        pods.map(|(key, pod)| (key.clone(), pod.clone())).collect()
    }
}

/// A key in namespace `default`.
pub fn key(name: &str) -> ObjectKey {
    ObjectKey::new("default", name)
}

/// A pod template with these labels and this image.
pub fn template(labels: &Value, image: &str) -> Value {
    json!({
        "metadata": {"labels": labels},
        "spec": {"containers": [{"name": "c", "image": image}]},
    })
}

fn kind_of(kind_prefix: &str) -> &'static Kind {
    kinds()
        .iter()
        .find(|kind| kind.qualified_plural() == kind_prefix)
        .unwrap()
}

fn request(kind_prefix: &str, namespace: &str, name: Option<&str>, verb: Verb) -> Request {
    Request {
        resource: kind_of(kind_prefix).resource_name(),
        namespace: (!namespace.is_empty()).then(|| namespace.to_owned()),
        name: name.map(str::to_owned),
        subresource: None,
        verb,
        options: Options::default(),
        // Only the user that registers nodes may set the annotation that identifies a Node's current process.
        user: REGISTRAR.into(),
        groups: Vec::new(),
    }
}
