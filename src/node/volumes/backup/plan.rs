//! Plans a restore: which objects of a snapshot are created, in which form, and in which order. This file does no I/O.
//!
//! A restored object is a new object with a new UID, and with the field owners that it had. What controllers derive from
//! it, such as the pods of a StatefulSet, is left to them. An object that exists is never changed.

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kagero_control::volumes::found::volume_generation;
use kagero_control::volumes::refill::{GIVEN_UP_ON, NEWEST, named_backup, origin};
use kagero_records::backups::{ANSWER, REQUEST, STATE_NAMESPACE};
use kagero_records::claim_backups::{Backup, ClaimBackups, DEFAULT_INTERVAL, REFILL_FROM};
use kagero_resource::cache::addresses::{ADDRESS, FORMER_ADDRESS, has_range_in};
use kagero_resource::cache::claim_phase::Phase;
use kagero_resource::cache::split_key;
use kagero_resource::cache::storage::{
    FOUND_FOR, LOCAL_PATH, PROVISIONED_BY, SELECTED_NODE, USE_FOLDER, annotation,
};
use kagero_resource::kinds::registry::{self, AnyKind};
use kagero_resource::request::FORMER_UIDS;
use kagero_resource::{ObjectKey, ResourceName};
use kagero_store::View;
use serde_json::Value;

use super::claims::{self, Remains};
use super::restore::{Outcome, RestoreReport, RestoreRequest};
use super::service::is_alive;
use super::source::volume_of;
use super::{RESTORE_FROM, metadata_of};
use crate::folders::state::claim_key;
use crate::moves::read_object;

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
    backups: &'a [Backup],
    request: &'a RestoreRequest,
    plan: Plan,
}

/// Plans the restore from the snapshot `saved` into the state `live`.
pub(super) fn make(
    saved: &View,
    live: &View,
    backups: &[Backup],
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
            // The leader would found a tenant anew whose record is not back yet.
            (_, None) | ("Tenant", _) => Stage::Custom,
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
        let uids = &mut object["metadata"]["annotations"][FORMER_UIDS];
        *uids = format!("{} {former_uid}", text(uids)).trim_start().into();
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
            // They have the addresses of the members.
            "Endpoints" | "EndpointSlice" if *key == ObjectKey::new("default", "kubernetes") => {
                true
            }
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
        let (missed, is_filled) = (self.missed_backup(&step), self.is_filled(&step));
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
            if let Some(backup) = missed {
                let ObjectKey { namespace, name } = &step.key;
                let why = format!(
                    "another claim has this name, and has not got the former data. To replace its own: `kagero backup \
                     restore -n {namespace} --claim {name} --backup {}`",
                    backup.object()
                );
                report.failed.push(step.outcome.with(&why));
            } else if meta["uid"] == step.former_uid || is_filled {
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

    /// Whether the existing claim of this name has got a backup's data, or is about to.
    fn is_filled(&self, step: &Step) -> bool {
        let key = (step.stage == Stage::Claims).then(|| claim_key(&step.key));
        let claim = key.and_then(|key| read_object::<PersistentVolumeClaim>(self.live, &key));
        claim.is_some_and(|claim| {
            let volume = volume_of(self.live, &claim);
            match Phase::of(&claim, volume.as_ref()) {
                Phase::GivenUp(backup) => backup.is_some(),
                Phase::Vacating(refill) | Phase::Refilling(refill) => refill.backup.is_some(),
                // Its user may have named one.
                _ => named_backup(&claim).is_some() || volume.as_ref().and_then(origin).is_some(),
            }
        })
    }

    /// The backup of a claim whose successor has started without it, although nobody has said so.
    fn missed_backup(&self, step: &Step) -> Option<Backup> {
        let key = (step.stage == Stage::Claims).then(|| claim_key(&step.key))?;
        let (former, present): (PersistentVolumeClaim, PersistentVolumeClaim) = (
            read_object(self.saved, &key)?,
            read_object(self.live, &key)?,
        );
        let volume = volume_of(self.live, &present)?;
        let has_started_empty = present.metadata.uid != former.metadata.uid
            && origin(&volume).is_none()
            && volume_generation(&volume) == 0;
        let backup = claims::fitting_backup(&former, (self.saved, self.live), self.backups);
        let discarded = ClaimBackups::of(self.live, &step.key).discarded;
        backup.filter(|backup| has_started_empty && backup.is_after(discarded.as_ref()))
    }

    /// Points a claim to its data. The error says why that is impossible.
    fn find_data(&self, store_key: &str, step: &mut Step) -> Result<(), String> {
        let claim: PersistentVolumeClaim =
            read_object(self.saved, store_key).ok_or("it cannot be read")?;
        let source = claims::remains(&claim, (self.saved, self.live), self.backups);
        if !matches!(source, Remains::Retained(_) | Remains::Outside(_)) {
            claims::unbind(&mut step.object);
        }
        let meta = &mut step.object["metadata"];
        step.outcome.note = match source {
            Remains::Nowhere => "it had no volume yet".to_owned(),
            Remains::Retained(volume) => {
                meta["uid"] = step.former_uid.as_str().into();
                format!("with its retained volume {volume}")
            }
            Remains::Outside(volume) => format!("with its volume {volume}"),
            Remains::Backup(backup) => {
                // This order ends when it is carried out.
                meta["annotations"][REFILL_FROM] = backup.object().into();
                if let Some(node) = annotation(&claim.metadata, SELECTED_NODE) {
                    meta["annotations"][GIVEN_UP_ON] = node.into();
                }
                format!("with its data of {}", backup.time)
            }
            Remains::Lost(why) if self.request.allow_empty_volumes => format!("EMPTY: {why}"),
            Remains::Lost(why) => {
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
    let of_server = ["uid", "creationTimestamp", "generation", "ownerReferences"];
    remove(object, "/metadata", &of_server);
    remove(
        object,
        "/metadata/annotations",
        &[REQUEST, ANSWER, DEFAULT_INTERVAL],
    );
    match kind {
        "PersistentVolumeClaim" => {
            remove(object, "/metadata/annotations", &[REFILL_FROM, USE_FOLDER]);
            // Only that value is a lasting wish.
            if object["metadata"]["annotations"][RESTORE_FROM] != NEWEST {
                remove(object, "/metadata/annotations", &[RESTORE_FROM]);
            }
        }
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
