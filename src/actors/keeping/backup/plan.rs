//! Plans a restore: which objects of a snapshot are created, in which form, and in which order. This file does no I/O.
//!
//! A restored object is a new object with a new UID, as if a user had created it. What controllers derive from it, such
//! as the pods of a StatefulSet, is left to them. An object that exists is never changed.

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kagero_records::backups::{ANSWER, REQUEST, STATE_NAMESPACE, VolumeBackup};
use kagero_resource::cache::addresses::{ADDRESS, FORMER_ADDRESS, has_range_in};
use kagero_resource::cache::split_key;
use kagero_resource::cache::storage::{FOUND_FOR, LOCAL_PATH, PROVISIONED_BY};
use kagero_resource::kinds::registry::{self, AnyKind};
use kagero_resource::{ObjectKey, ResourceName};
use kagero_store::View;
use serde::Deserialize;
use serde_json::Value;

use super::claims::{self, Source};
use super::restore::{Outcome, RestoreReport, RestoreRequest};
use super::service::is_alive;
use super::{RESTORE_FROM, metadata_of};

/// The resources that record what is or was going on, and not what anybody wants.
pub(super) const NEVER_RESTORED: [&str; 12] = [
    "certificatesigningrequests.certificates.k8s.io",
    "csinodes.storage.k8s.io",
    "csistoragecapacities.storage.k8s.io",
    "events",
    "ipaddresses.networking.k8s.io",
    "leases.coordination.k8s.io",
    "nodeports",
    "nodes",
    "podcertificaterequests.certificates.k8s.io",
    "resourceslices.resource.k8s.io",
    "storageversionmigrations.storagemigration.k8s.io",
    "volumeattachments.storage.k8s.io",
];
/// The kinds whose objects their controller makes again, if they have one.
const DERIVED_KINDS: [&str; 6] = [
    "ControllerRevision",
    "EndpointSlice",
    "Job",
    "Pod",
    "ReplicaSet",
    "ResourceClaim",
];
/// The labels of a Job that hold its UID.
const JOB_UID_LABELS: [&str; 2] = ["batch.kubernetes.io/controller-uid", "controller-uid"];

/// The order of a restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stage {
    /// Namespaces, classes, definitions, volumes.
    Cluster,
    /// Before their Secrets, which are removed without them.
    Accounts,
    /// Before everything that could create a claim of the same name.
    Claims,
    /// What pods need, and the policies that restrict them.
    Configuration,
    Workloads,
    Custom,
    /// What could refuse the other objects.
    Limits,
}

/// An object to create.
#[derive(Debug)]
pub(super) struct Step {
    pub(super) stage: Stage,
    pub(super) resource: ResourceName,
    pub(super) key: ObjectKey,
    /// The kind; "" for a custom resource.
    pub(super) kind: &'static str,
    /// The object's name in the report, and what is worth knowing about it.
    pub(super) outcome: Outcome,
    /// The object, without owners: the garbage collector would remove it if it came before its owner.
    pub(super) object: Value,
    pub(super) former_uid: String,
    /// Its owner references, each with the owner's UID if the owner exists.
    pub(super) owners: Vec<(Value, Option<String>)>,
}

/// What a restore will do.
#[derive(Debug, Default)]
pub(super) struct Plan {
    pub(super) steps: Vec<Step>,
    /// The claims that will stay missing.
    pub(super) lost_claims: Vec<Step>,
    /// What is known before the first write.
    pub(super) report: RestoreReport,
}

struct Planner<'a> {
    saved: &'a View,
    live: &'a View,
    backups: &'a [VolumeBackup],
    request: &'a RestoreRequest,
    plan: Plan,
}

/// Plans the restore from the snapshot `saved` into the state `live`.
pub(super) fn make(
    saved: &View,
    live: &View,
    backups: &[VolumeBackup],
    request: &RestoreRequest,
) -> Plan {
    let mut planner = Planner {
        saved,
        live,
        backups,
        request,
        plan: Plan::default(),
    };
    for (store_key, record) in saved.range("") {
        let Some((prefix, key)) = split_key(store_key) else {
            continue;
        };
        if planner.is_in_scope(prefix, &key)
            && let Ok(object) = serde_json::from_slice::<Value>(&record.value)
            && let Some(step) = planner.step(prefix, key, object)
        {
            planner.add(store_key, step);
        }
    }
    planner.plan.steps.sort_by_key(|step| step.stage);
    planner.plan
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub(super) fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

/// Removes fields of the object at `pointer`, if there is one.
pub(super) fn remove(object: &mut Value, pointer: &str, fields: &[&str]) {
    if let Some(map) = object.pointer_mut(pointer).and_then(Value::as_object_mut) {
        map.retain(|name, _| !fields.contains(&name.as_str()));
    }
}

impl Planner<'_> {
    fn is_in_scope(&self, prefix: &str, key: &ObjectKey) -> bool {
        let namespace = match prefix {
            "namespaces" => &key.name,
            "persistentvolumes" => return true, // decided by its claim
            _ => &key.namespace,
        };
        let chosen = self.request.namespace.as_ref();
        let is_bookkeeping = (prefix, namespace.as_str()) == ("configmaps", STATE_NAMESPACE)
            && key.name.starts_with("kagero-");
        let is_blocked = prefix != "namespaces"
            && self.live.get(&format!("namespaces//{namespace}")).is_some()
            && !is_alive(self.live, namespace);
        chosen.is_none_or(|chosen| chosen == namespace)
            && !NEVER_RESTORED.contains(&prefix)
            && !is_bookkeeping
            && !is_blocked
            && (namespace.is_empty() || is_alive(self.saved, namespace))
    }

    /// The step for a stored object; `None` if the object is nobody's wish.
    fn step(&self, prefix: &str, key: ObjectKey, mut object: Value) -> Option<Step> {
        let (plural, group) = prefix.split_once('.').unwrap_or((prefix, ""));
        let version = object["apiVersion"].as_str()?.rsplit('/').next()?;
        let built_in = registry::find(group, version, plural);
        let kind = built_in.map_or("", |info| info.kind);
        if !object["metadata"]["deletionTimestamp"].is_null()
            || self.is_derived(kind, &key, &object)
        {
            return None;
        }
        let stage = match (kind, built_in) {
            (_, None) => Stage::Custom,
            ("ServiceAccount", _) => Stage::Accounts,
            ("PersistentVolumeClaim", _) => Stage::Claims,
            ("ResourceQuota" | "APIService", _) => Stage::Limits,
            _ if group == "admissionregistration.k8s.io" => Stage::Limits,
            (_, Some(info)) if !info.namespaced => Stage::Cluster,
            _ if kind == "Pod" || matches!(group, "apps" | "batch") => Stage::Workloads,
            ("ReplicationController", _) => Stage::Workloads,
            _ => Stage::Configuration,
        };
        let resource = ResourceName::new(group, version, plural);
        let references = items(&object["metadata"]["ownerReferences"]);
        let with_uid = |owner: &Value| (owner.clone(), self.live_uid(owner, &key.namespace));
        let owners = references.map(with_uid).collect();
        let former_uid = text(&object["metadata"]["uid"]).to_owned();
        make_new(kind, &mut object);
        let asks_for_address =
            kind == "Service" || object["metadata"]["annotations"][ADDRESS].is_string();
        if asks_for_address && has_range_in(self.saved) {
            note_addresses(&mut object);
        }
        let outcome = Outcome {
            object: format!("{prefix} {key}"),
            note: String::new(),
        };
        Some(Step {
            stage,
            resource,
            key,
            kind,
            outcome,
            object,
            former_uid,
            owners,
        })
    }

    /// Whether the cluster makes this object again by itself, or it is not needed.
    fn is_derived(&self, kind: &str, key: &ObjectKey, object: &Value) -> bool {
        let meta = &object["metadata"];
        let controller = items(&meta["ownerReferences"]).find(|owner| owner["controller"] == true);
        match kind {
            "ConfigMap" => key.name == "kube-root-ca.crt",
            "Endpoints" => {
                let service = self.saved.get(&format!("services/{key}"));
                let service =
                    service.and_then(|one| serde_json::from_slice::<Value>(&one.value).ok());
                service.is_some_and(|service| service["spec"]["selector"].is_object())
            }
            "PersistentVolumeClaim" => controller.is_some_and(|owner| owner["kind"] == "Pod"),
            "PersistentVolume" => {
                let chosen = self.request.namespace.as_deref();
                meta["annotations"][PROVISIONED_BY] == LOCAL_PATH
                    || meta["annotations"][FOUND_FOR].is_string()
                    || chosen.is_some_and(|name| object["spec"]["claimRef"]["namespace"] != name)
            }
            _ => controller.is_some() && DERIVED_KINDS.contains(&kind),
        }
    }

    /// The UID of the existing object that has the kind and the name in an owner reference.
    fn live_uid(&self, owner: &Value, namespace: &str) -> Option<String> {
        let (api_version, kind) = (text(&owner["apiVersion"]), text(&owner["kind"]));
        let kind = AnyKind::find_by_kind(self.live, api_version, kind)?;
        let info = kind.info();
        let key = info.key(info.namespaced.then_some(namespace), text(&owner["name"]));
        let meta = metadata_of(self.live.get(&key)?)?;
        meta.uid.filter(|_| meta.deletion_timestamp.is_none())
    }

    fn add(&mut self, store_key: &str, mut step: Step) {
        let existing = self.live.get(store_key);
        if let Some(existing) = existing.and_then(|one| serde_json::from_slice(&one.value).ok()) {
            return self.add_existing(step, existing);
        }
        let status = &step.object["status"];
        let has_ended = match step.kind {
            "Pod" => matches!(text(&status["phase"]), "Succeeded" | "Failed"),
            "Job" => items(&status["conditions"]).any(|condition| {
                matches!(text(&condition["type"]), "Complete" | "Failed")
                    && condition["status"] == "True"
            }),
            _ => false,
        };
        if has_ended {
            let outcome = step.outcome.with("it had ended, and would run again");
            return self.plan.report.skipped.push(outcome);
        }
        if step.stage == Stage::Claims
            && let Err(why) = self.find_data(store_key, &mut step)
        {
            self.plan.report.failed.push(step.outcome.with(&why));
            return self.plan.lost_claims.push(step);
        }
        self.plan.steps.push(step);
    }

    fn add_existing(&mut self, mut step: Step, mut existing: Value) {
        let report = &mut self.plan.report;
        if !existing["metadata"]["deletionTimestamp"].is_null() {
            let why = "it is still being deleted; repeat the restore when it is gone";
            report.failed.push(step.outcome.with(why));
            if step.stage == Stage::Claims {
                self.plan.lost_claims.push(step);
            }
            return;
        }
        if step.stage == Stage::Claims {
            let meta = &existing["metadata"];
            if meta["uid"] == step.former_uid || meta["annotations"][RESTORE_FROM].is_string() {
                report.unchanged += 1;
            } else {
                let why = "another claim has this name, and keeps its data; delete it to get the former data";
                report.kept.push(step.outcome.with(why));
            }
            return;
        }
        make_new(step.kind, &mut existing);
        for object in [&mut existing, &mut step.object] {
            remove(object, "", &["metadata", "status"]);
        }
        if existing == step.object {
            report.unchanged += 1;
        } else {
            let why = "it differs from the snapshot; delete it to get the former one";
            report.kept.push(step.outcome.with(why));
        }
    }

    /// Points a claim to its data. The error says why that is impossible.
    fn find_data(&self, store_key: &str, step: &mut Step) -> Result<(), String> {
        let record = self.saved.get(store_key);
        let stored = record.and_then(|record| serde_json::from_slice::<Value>(&record.value).ok());
        let claim = PersistentVolumeClaim::deserialize(stored.unwrap_or_default());
        let claim = claim.map_err(|error| error.to_string())?;
        let source = claims::source(&claim, (self.saved, self.live), self.backups);
        if !matches!(source, Source::Retained(_) | Source::Outside(_)) {
            claims::unbind(&mut step.object);
        }
        let meta = &mut step.object["metadata"];
        step.outcome.note = match source {
            Source::Nowhere => "it had no volume yet".to_owned(),
            Source::Retained(volume) => {
                meta["uid"] = step.former_uid.as_str().into();
                format!("with its retained volume {volume}")
            }
            Source::Outside(volume) => format!("with its volume {volume}"),
            Source::Backup(backup) => {
                meta["annotations"][RESTORE_FROM] = backup.object.as_str().into();
                format!("with its data of {}", backup.time)
            }
            Source::Lost(why) if self.request.allow_empty_volumes => format!("EMPTY: {why}"),
            Source::Lost(why) => {
                return Err(format!(
                    "{why}; --allow-empty-volumes restores it without data"
                ));
            }
        };
        Ok(())
    }
}

/// A new object has no status, so an annotation asks for the same addresses again.
fn note_addresses(object: &mut Value) {
    let entries = items(&object["status"]["loadBalancer"]["ingress"]);
    let addresses: Vec<_> = entries.map(|entry| text(&entry["ip"])).collect();
    if !addresses.is_empty() {
        object["metadata"]["annotations"][FORMER_ADDRESS] = addresses.join(",").into();
    }
}

/// Removes what belonged to an object's former life.
fn make_new(kind: &str, object: &mut Value) {
    let of_server = [
        "uid",
        "creationTimestamp",
        "generation",
        "managedFields",
        "ownerReferences",
    ];
    remove(object, "/metadata", &of_server);
    remove(object, "/metadata/annotations", &[REQUEST, ANSWER]);
    match kind {
        "Pod" => remove(object, "/spec", &["nodeName", "ephemeralContainers"]),
        "Job" if object["spec"]["manualSelector"] != true => {
            remove(object, "/spec", &["selector"]);
            remove(object, "/metadata/labels", &JOB_UID_LABELS);
            remove(object, "/spec/template/metadata/labels", &JOB_UID_LABELS);
        }
        // The token names the UID of the former account. The Secret gets a new one.
        "Secret" if object["type"] == "kubernetes.io/service-account-token" => {
            remove(object, "", &["data"]);
            let uid = "kubernetes.io/service-account.uid";
            remove(object, "/metadata/annotations", &[uid]);
        }
        "PersistentVolume" if object["status"]["phase"] != "Released" => {
            remove(object, "/spec/claimRef", &["uid", "resourceVersion"]);
        }
        _ => {}
    }
}
