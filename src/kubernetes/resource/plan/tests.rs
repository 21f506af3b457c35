//! Tests write requests against a real store: each test sends requests as a client would, and reads what is stored.

mod admission;
mod admission_work;
mod codes;
mod create;
mod custom;
mod delete;
mod ephemeral;
mod guards;
mod hostile;
mod later_fields;
mod mistakes;
mod names;
mod owners;
mod patch;
mod pod_range;
mod priority;
mod reach;
mod registration;
mod requests;
mod resize;
mod services;
mod subresources;
mod tenants;
mod tolerations;
mod update;
mod workloads;

use jiff::Timestamp;
use kagero_store::{Command, Outcome, ProposalId, Store};
use rand::SeedableRng;
use rand::rngs::StdRng;
use serde_json::{Value, json};

use super::{plan, plan_again};
use crate::PodSecurity;
use crate::kinds::registry::{Kind, kinds};
use crate::plan::codec;
use crate::request::{
    Deletion, Options, PatchType, Plan, PlanInputs, Reply, Request, ResourceName, Status, Verb,
};

const NOW: &str = "2026-01-02T03:04:05.678Z";

/// A store, with methods that send requests to it. A new cluster contains only the namespace `default`, at revision 1.
struct Cluster {
    store: Store,
    entropy: StdRng,
    now: Timestamp,
    pod_security: PodSecurity,
    command_count: u64,
}

impl Cluster {
    fn new() -> Self {
        let mut cluster = Self {
            store: Store::new(),
            entropy: StdRng::seed_from_u64(1),
            now: NOW.parse().unwrap(),
            pod_security: PodSecurity::default(),
            command_count: 0,
        };
        cluster.create("namespaces", json!({"metadata": {"name": "default"}}));
        cluster
    }

    fn plan(&mut self, request: &Request) -> Result<Plan, Status> {
        let mut inputs = PlanInputs {
            now: self.now,
            entropy: &mut self.entropy,
            pod_security: self.pod_security,
        };
        plan(&self.store.view(), request, &mut inputs)
    }

    /// Plans a request, commits the plan, and returns the reply.
    fn send(&mut self, request: &Request) -> Result<Reply, Status> {
        let plan = self.plan(request)?;
        match self.commit(&plan) {
            Outcome::Committed { revision } => Ok(plan.reply.finish(revision)),
            Outcome::Conflict { key, .. } => {
                panic!("unexpected conflict on {key}: the test is the only writer")
            }
        }
    }

    fn commit(&mut self, plan: &Plan) -> Outcome {
        let mut last_outcome = Outcome::Committed {
            revision: self.revision(),
        };
        for transaction in &plan.transactions {
            self.command_count += 1;
            let command = Command {
                id: ProposalId {
                    origin: 1,
                    sequence: self.command_count,
                },
                time_ms: self.now.as_millisecond(),
                transaction: transaction.clone(),
            };
            last_outcome = self.store.apply(&command).outcome;
        }
        last_outcome
    }

    fn create(&mut self, plural: &str, object: Value) -> Value {
        let reply = self.send(&post(plural, object)).unwrap();
        assert_eq!(reply.code, 201);
        body(&reply)
    }

    fn patched(&mut self, plural: &str, path: &str, change: Value) -> Value {
        body(&self.send(&merge(plural, path, change)).unwrap())
    }

    /// The stored object, as a client sees it.
    fn get(&self, plural: &str, name: &str) -> Option<Value> {
        let kind = kind_of(plural);
        let view = self.store.view();
        let record = view.get(&kind.key(namespace_for(plural).as_deref(), name))?;
        let mut object = codec::decode(&record.value, record.mod_revision).unwrap();
        crate::schema::always::undo_for_store(&mut object);
        Some(object)
    }

    fn revision(&self) -> u64 {
        self.store.view().revision()
    }
}

/// The kind with this plural name. Panics if there is no such kind.
fn kind_of(plural: &str) -> &'static Kind {
    let mut kinds = kinds().iter();
    kinds.find(|kind| kind.plural == plural).unwrap()
}

/// The group, version and plural name of a resource. An unknown name is put into the core group.
fn resource_name(plural: &str) -> ResourceName {
    let kind = kinds().iter().find(|kind| kind.plural == plural);
    kind.map_or_else(|| ResourceName::new("", "v1", plural), Kind::resource_name)
}

/// The namespace that the tests use for a kind: `default`, or `None` if the kind is cluster-scoped.
fn namespace_for(plural: &str) -> Option<String> {
    let kind = kinds().iter().find(|kind| kind.plural == plural);
    kind.is_none_or(|kind| kind.namespaced)
        .then(|| "default".to_owned())
}

fn is_storage_kind(plural: &str) -> bool {
    let prefixes = ["persistentvolume", "storageclass", "csi", "volumeatt"];
    prefixes.iter().any(|prefix| plural.starts_with(prefix))
}

/// A valid object of a kind for which [`is_storage_kind`] is true.
fn storage_object(plural: &str) -> Value {
    match plural {
        "persistentvolumes" => json!({"spec": {
            "accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1"}, "claimRef": {"name": "c"},
            "local": {"path": "/v"}, "nodeAffinity": {"required": {"nodeSelectorTerms": [{}]}},
        }}),
        "persistentvolumeclaims" => {
            json!({"spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1"}}}})
        }
        "storageclasses" => {
            json!({"provisioner": "rancher.io/local-path", "parameters": {"kagero.dev/node-lost": "wait"}})
        }
        "csistoragecapacities" => json!({"storageClassName": "c", "capacity": "1"}),
        "volumeattributesclasses" => json!({"driverName": "d", "parameters": {"a": "b"}}),
        "volumeattachments" => {
            json!({"spec": {"attacher": "a", "nodeName": "n", "source": {"persistentVolumeName": "v"}}})
        }
        _ => json!({"spec": {"drivers": [], "tokenRequests": [{"audience": "a"}]}}),
    }
}

/// A valid object of a passive kind. A kind is *passive* if Kagero stores its objects but mostly does not act on them.
/// Returns `None` if the kind is not passive, or if its objects need only a name.
fn object_of_passive_kind(plural: &str) -> Option<Value> {
    let device_request = json!({"name": "r", "exactly": {"deviceClassName": "c"}});
    let resource_claim_spec = json!({"devices": {"requests": [device_request]}});
    Some(match plural {
        "certificatesigningrequests" => {
            let pem = "LS0tLS1CRUdJTiBDRVJUSUZJQ0FURSBSRVFVRVNULS0tLS0KTUFBPQotLS0tLUVORCBDRVJUSUZJQ0FURSBSRVFVRVNULS0tLS0K";
            json!({"spec": {"request": pem, "signerName": "example.com/a", "usages": ["client auth"]}})
        }
        "clustertrustbundles" => {
            json!({"spec": {"trustBundle": include_str!("../validate/testdata/authority.pem")}})
        }
        "podcertificaterequests" => {
            json!({"spec": {"signerName": "example.com/a", "podName": "p", "podUID": "1",
            "serviceAccountName": "s", "serviceAccountUID": "2", "nodeName": "n", "nodeUID": "3", "stubPKCS10Request": "MAA="}})
        }
        "podtemplates" => json!({"template": pod("x")}),
        "tenants" => json!({"spec": {"image": "kagero:1", "members": 3, "requests": {"cpu": "1"}}}),
        "runtimeclasses" => json!({"handler": "runc", "overhead": {"podFixed": {"cpu": "1m"}}}),
        "storageversionmigrations" => {
            json!({"spec": {"resource": {"group": "a", "resource": "b"}}})
        }
        "flowschemas" => {
            json!({"spec": {"priorityLevelConfiguration": {"name": "a"}, "rules": [{
                "subjects": [{"kind": "User", "user": {"name": "a"}}],
                "nonResourceRules": [{"verbs": ["*"], "nonResourceURLs": ["*"]}],
            }]}})
        }
        "prioritylevelconfigurations" => {
            json!({"spec": {"type": "Limited", "limited": {"limitResponse": {"type": "Queue"}}}})
        }
        "deviceclasses" => json!({"spec": {"selectors": [{"cel": {"expression": "true"}}]}}),
        "devicetaintrules" => json!({"spec": {"taint": {"key": "k", "effect": "NoSchedule"}}}),
        "resourceclaims" => json!({ "spec": resource_claim_spec }),
        "resourceclaimtemplates" => json!({"spec": {"spec": resource_claim_spec}}),
        "resourceslices" => json!({"spec": {"driver": "d", "allNodes": true,
            "pool": {"name": "p", "generation": 1, "resourceSliceCount": 1}}}),
        _ => return None,
    })
}

/// Builds a request. `path` is `name` or `name/subresource`.
fn request(plural: &str, path: Option<&str>, verb: Verb) -> Request {
    let mut parts = path
        .into_iter()
        .flat_map(|path| path.split('/'))
        .map(str::to_owned);
    Request {
        resource: resource_name(plural),
        namespace: namespace_for(plural),
        name: parts.next(),
        subresource: parts.next(),
        verb,
        options: Options::default(),
        user: "test".to_owned(),
        groups: Vec::new(),
    }
}

fn post(plural: &str, object: Value) -> Request {
    request(plural, None, Verb::Create(object))
}

fn put(plural: &str, path: &str, object: Value) -> Request {
    request(plural, Some(path), Verb::Update(object))
}

/// Builds a PATCH request with a JSON merge patch.
fn merge(plural: &str, path: &str, change: Value) -> Request {
    request(plural, Some(path), Verb::Patch(PatchType::Merge, change))
}

fn delete(plural: &str, name: &str, options: Value) -> Request {
    let (deletion, _) = Deletion::from_options(&options);
    request(plural, Some(name), Verb::Delete(deletion))
}

fn body(reply: &Reply) -> Value {
    serde_json::from_slice(&reply.body).unwrap()
}

fn pod(name: &str) -> Value {
    json!({"metadata": {"name": name}, "spec": {"containers": [{"name": "c", "image": "i:1"}]}})
}

fn deployment(name: &str) -> Value {
    json!({
        "metadata": {"name": name},
        "spec": {
            "selector": {"matchLabels": {"app": name}},
            "template": {
                "metadata": {"labels": {"app": name}},
                "spec": {"containers": [{"name": "c", "image": "i:1"}]},
            },
        },
    })
}
