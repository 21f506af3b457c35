//! Carries out the plan of a restore (`plan.rs`), and reports what became of each object.
//!
//! The writes are Kagero's own, so no admission webhook is asked: its server may be among the missing objects.

use std::collections::{BTreeMap, BTreeSet};

pub use kagero_records::backups::{Outcome, RestoreReport, RestoreRequest};
use kagero_resource::request::MANIFESTS_USER;
use kagero_resource::{PatchType, Reply, Request, Status, Verb};
use kagero_store::View;
use serde_json::{Value, json};

use super::images::ImageCopies;
use super::plan::{Plan, Stage, Step, items, remove};
use super::{Reporter, WRITER, WithMetadata};

/// Creates the plan's objects in order, and then gives them their owners. `images` restores those of a snapshot.
pub(super) async fn execute(
    plan: Plan,
    reporter: &Reporter,
    request: &RestoreRequest,
    images: Option<(&dyn ImageCopies, &View)>,
) -> RestoreReport {
    let Plan {
        mut steps,
        mut lost_claims,
        mut report,
    } = plan;
    let later = steps.split_off(steps.partition_point(|step| step.stage <= Stage::Claims));
    let mut restore = Restore {
        reporter,
        is_dry_run: request.dry_run,
        created: Vec::new(),
        new_uids: BTreeMap::new(),
    };
    for step in steps {
        let failed = restore.create(step, &mut report).await;
        lost_claims.extend(failed.filter(|step| step.stage == Stage::Claims));
    }
    if let Some((images, saved)) = images {
        images.restore_records(saved, request, &mut report).await;
    }
    let held = held_back(&lost_claims, &later);
    for step in later {
        if let Some(claim) = held.get(&step.former_uid) {
            let why = format!("it would start on an empty volume instead of the claim {claim}");
            report.failed.push(step.outcome.with(&why));
        } else {
            restore.create(step, &mut report).await;
        }
    }
    for mut step in std::mem::take(&mut restore.created) {
        if let Err(error) = restore.set_owners(&mut step).await {
            let why = format!("it is back, but without its owners: {}", error.message);
            report.failed.push(step.outcome.with(&why));
        } else {
            report.restored.push(step.outcome);
        }
    }
    report
}

/// The former UIDs of the objects that would create one of the lost claims anew, each with that claim's name: its
/// StatefulSet, its owners, and their owners. Other workloads only wait for a missing claim.
fn held_back(lost_claims: &[Step], steps: &[Step]) -> BTreeMap<String, String> {
    let mut held = BTreeMap::new();
    for claim in lost_claims {
        let sets = steps.iter().filter(|step| is_set_of(step, claim));
        let mut pending: Vec<&str> = sets.map(|set| set.former_uid.as_str()).collect();
        pending.extend(owner_uids(claim));
        let mut seen = BTreeSet::new();
        while let Some(uid) = pending.pop() {
            if seen.insert(uid) {
                held.insert(uid.to_owned(), claim.key.name.clone());
                let step = steps.iter().filter(|step| step.former_uid == uid);
                pending.extend(step.flat_map(owner_uids));
            }
        }
    }
    held
}

fn owner_uids(step: &Step) -> impl Iterator<Item = &str> {
    let owners = step.owners.iter();
    owners.filter_map(|(owner, _)| owner["uid"].as_str())
}

/// Whether `set` is a StatefulSet that makes this claim.
fn is_set_of(set: &Step, claim: &Step) -> bool {
    set.kind == "StatefulSet"
        && set.key.namespace == claim.key.namespace
        && ordinal_in(&set.object, &claim.key.name).is_some()
}

/// The ordinal of a claim that this StatefulSet makes. Such a claim is named `<template>-<set>-<ordinal>`.
pub(super) fn ordinal_in(set: &Value, claim: &str) -> Option<u64> {
    let ((stem, ordinal), name) = (claim.rsplit_once('-')?, set["metadata"]["name"].as_str()?);
    let makes_claim = |template: &Value| {
        let template = template["metadata"]["name"].as_str().unwrap_or_default();
        stem == format!("{template}-{name}")
    };
    let is_made = items(&set["spec"]["volumeClaimTemplates"]).any(makes_claim);
    ordinal.parse().ok().filter(|_| is_made)
}

struct Restore<'a> {
    reporter: &'a Reporter,
    is_dry_run: bool,
    created: Vec<Step>,
    /// The UIDs of the created objects, by their former UIDs.
    new_uids: BTreeMap<String, String>,
}

impl Restore<'_> {
    /// Creates one object. Returns the step if that has failed.
    async fn create(&mut self, mut step: Step, report: &mut RestoreReport) -> Option<Step> {
        let result = if self.is_dry_run {
            Ok(step.former_uid.clone())
        } else {
            self.write(&mut step).await.map(|reply| {
                let created = serde_json::from_slice::<WithMetadata>(&reply.body).ok();
                created.and_then(|one| one.metadata.uid).unwrap_or_default()
            })
        };
        match result {
            Ok(uid) => {
                self.new_uids.insert(step.former_uid.clone(), uid);
                self.created.push(step);
            }
            Err(status) if status.reason == "AlreadyExists" => {
                let why = "it was created during the restore";
                report.kept.push(step.outcome.with(why));
            }
            Err(status) => {
                report.failed.push(step.outcome.with(&status.message));
                return Some(step);
            }
        }
        None
    }

    async fn write(&self, step: &mut Step) -> Result<Reply, Status> {
        let mut result = self.reporter.write(creation(step)).await;
        // The cluster gives a new namespace this account at once, but without its `imagePullSecrets`.
        if (step.kind, &*step.key.name) == ("ServiceAccount", "default")
            && matches!(&result, Err(status) if status.reason == "AlreadyExists")
        {
            return self.reporter.write(patch(step, step.object.clone())).await;
        }
        // A Service keeps its addresses and ports, unless they are taken by now.
        if step.kind == "Service" && result.as_ref().is_err_and(Status::refuses_cluster_ip) {
            remove(&mut step.object, "/spec", &["clusterIP", "clusterIPs"]);
            add_note(
                step,
                "with a new address, because its former one is not free",
            );
            result = self.reporter.write(creation(step)).await;
        }
        if step.kind == "Service" && result.as_ref().is_err_and(Status::refuses_node_port) {
            remove(&mut step.object, "/spec", &["healthCheckNodePort"]);
            for port in step.object["spec"]["ports"]
                .as_array_mut()
                .into_iter()
                .flatten()
            {
                remove(port, "", &["nodePort"]);
            }
            add_note(
                step,
                "with new node ports, because a former one is not free",
            );
            result = self.reporter.write(creation(step)).await;
        }
        result
    }

    async fn set_owners(&self, step: &mut Step) -> Result<(), Status> {
        let mut references = Vec::new();
        for (mut owner, live_uid) in std::mem::take(&mut step.owners) {
            let former_uid = owner["uid"].as_str().unwrap_or_default();
            if let Some(uid) = self.new_uids.get(former_uid).cloned().or(live_uid) {
                owner["uid"] = uid.into();
                references.push(owner);
            } else {
                let name = owner["name"].as_str().unwrap_or_default();
                add_note(step, &format!("without its owner {name}, which is missing"));
            }
        }
        if references.is_empty() || self.is_dry_run {
            return Ok(());
        }
        let owners = json!({"metadata": {"ownerReferences": references}});
        self.reporter.write(patch(step, owners)).await.map(drop)
    }
}

fn add_note(step: &mut Step, text: &str) {
    let note = &mut step.outcome.note;
    if !note.is_empty() {
        note.push_str("; ");
    }
    note.push_str(text);
}

fn creation(step: &Step) -> Request {
    let verb = Verb::Create(step.object.clone());
    let mut request = WRITER.request(step.resource.clone(), &step.key.namespace, None, verb);
    // The object may have fields that its definition has lost since.
    "Ignore".clone_into(&mut request.options.field_validation);
    if step.object["metadata"]["uid"].is_string() {
        // Only this user may choose a UID.
        MANIFESTS_USER.clone_into(&mut request.user);
    }
    request
}

fn patch(step: &Step, patch: Value) -> Request {
    let (key, verb) = (&step.key, Verb::Patch(PatchType::Merge, patch));
    WRITER.request(step.resource.clone(), &key.namespace, Some(&key.name), verb)
}
