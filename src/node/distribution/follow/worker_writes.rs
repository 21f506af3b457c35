//! The writes that a worker may ask for. An attacker may control a worker, so its request is never passed on: the
//! member checks every field, and builds a new request from them.
//!
//! | object | write |
//! |---|---|
//! | PersistentVolume | create it on the worker, for a claim that waits for a volume there; it may name only the backup that the claim asks for |
//! | PersistentVolume on the worker | set its generation; say whether its folder is missing; remove its folder's finalizer |
//! | announcement of a found folder | create it for one of the worker's claims; set its rank; delete it |
//! | one of the worker's claims | ask for another node; remove the operator's choice of a folder; answer a request for a backup; note the loss of all its data |
//! | the worker's Node | report its storage drivers and its disk; list the resources of its device plug-ins; say whether it serves Ingresses, and offer to hold moving addresses, if its token allows that |
//! | the status of the worker's Node | set and remove the counts of its device plug-ins |
//! | Event | create it about the worker's Node, volumes or claims |
//!
//! A claim is the worker's if it was scheduled to it, or has its volume there. For announcements and Events, a claim
//! that has given up a folder there counts too. A worker has no part in moves, and orders no refill.

mod devices;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kagero_control::volumes::found::{self, FoundFolder};
use kagero_control::volumes::local_path::{should_provision, volume_name};
use kagero_control::volumes::refill::{FOLDER_MISSING, former_nodes};
use kagero_control::{EventSource, Level, event};
use kagero_csi::report::{REPORT, REPORT_BYTES_MAX};
use kagero_records::claim_backups::{Backup, ClaimBackups};
use kagero_records::devices::PLUGIN_RESOURCES;
use kagero_records::found_folders::{GIVEN_UP, Rank};
use kagero_records::losses::{CLOSING_BACKUP, LOST_WRITES, Loss};
use kagero_resource::cache::addresses::{OFFER, OFFER_BYTES_MAX};
use kagero_resource::cache::claim_phase::FILL_PROGRESS;
use kagero_resource::cache::ingresses::{SERVES_INGRESS, SERVES_OWN_ADDRESSES};
use kagero_resource::cache::storage::{
    FOLDER_FINALIZER, FOUND_FOR, GENERATION, LOCAL_PATH, NODE_LOST_POLICY, PROVISIONED_BY,
    RESTORE_FROM, SELECTED_NODE, SIZE_POLICY, USE_FOLDER, VOLUME_PROTECTION, annotation,
    class_name, folder_node,
};
use kagero_resource::limits::{CAUSE_BYTES_MAX, truncated, without_middle};
use kagero_resource::{ObjectKey, PatchType, Request, ResourceName, Status, Verb, Writer};
use kagero_store::{Revision, View};
use kagero_trust::WorkerCertificate;
use rand::RngCore;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::selection::{CLAIMS_PREFIX, VOLUMES_PREFIX};
use kagero_epochs::membership::workers::owns_node_name;
use kagero_volumes::backup;
use kagero_volumes::backup::disk_mark::{DISK, DISK_BYTES_MAX};
use kagero_volumes::backup::source::{Source, decide};
use kagero_volumes::folders::state::key_of;

/// The longest path that Linux accepts.
const PATH_BYTES_MAX: usize = 4_096;
/// The most found folders of one worker: more than it has pods, and too few to fill the state.
const FOUND_FOLDERS_MAX: usize = 256;
const WRITER: Writer = Writer {
    user: "system:kagero:worker",
};
/// The fields in the `spec` of a new volume. A field for another kind of volume could name another namespace's Secret.
const VOLUME_SPEC_FIELDS: [&str; 8] = [
    "accessModes",
    "capacity",
    "claimRef",
    "local",
    "nodeAffinity",
    "persistentVolumeReclaimPolicy",
    "storageClassName",
    "volumeMode",
];
/// A generation is a time. It may be this far ahead, in seconds, so that another folder can always get a later one.
const GENERATION_AHEAD_SECONDS_MAX: u64 = 365 * 24 * 3_600;

/// Returns the request to commit for a worker's request. The error is 403 if the worker may not make the write, and 409
/// if the object is not as the worker has seen it.
pub(super) fn rebuild(
    view: &View,
    worker: &WorkerCertificate,
    request: &Request,
    now: Timestamp,
    entropy: &mut dyn RngCore,
) -> Result<Request, Status> {
    require(
        owns_node_name(view, worker),
        "write before it has registered its Node",
    )?;
    if devices::is_for_node_status(request) {
        return devices::rebuild(view, &worker.node, request);
    }
    require(request.subresource.is_none(), "write a subresource")?;
    let node = worker.node.as_str();
    let namespace = request.namespace.as_deref().unwrap_or_default();
    let name = request.name.as_deref().unwrap_or_default();
    let plural = request.resource.plural.as_str();
    let resource = ResourceName::new("", "v1", plural);
    let (patch, revision) = match (plural, &request.verb) {
        ("events", Verb::Create(object)) => return own_event(view, node, object, now, entropy),
        ("persistentvolumes", Verb::Create(object)) => return new_volume(view, node, object, now),
        ("persistentvolumes", Verb::Delete(_)) => {
            let volume = own_volume(view, node, name).ok_or_else(outdated)?;
            require(FoundFolder::of(&volume).is_some(), "delete a volume")?;
            return Ok(
                WRITER.delete::<PersistentVolume>(&ObjectKey::new("", name), &volume.metadata)
            );
        }
        ("persistentvolumes", Verb::Patch(PatchType::Merge, patch)) if namespace.is_empty() => {
            let (volume, revision) =
                read_for_patch(view, &format!("{VOLUMES_PREFIX}/{name}"), patch)?;
            check_volume_patch(&volume, node, patch, now)?;
            (patch, revision)
        }
        ("persistentvolumeclaims", Verb::Patch(PatchType::Merge, patch)) => {
            let (claim, revision) = read_for_patch::<PersistentVolumeClaim>(
                view,
                &format!("{CLAIMS_PREFIX}{namespace}/{name}"),
                patch,
            )?;
            require(
                is_own_claim(view, node, &claim.metadata),
                "change another node's claim",
            )?;
            check_patch(patch, &[], |name, value| match name {
                SELECTED_NODE => value.is_null() && should_provision(&claim, node),
                USE_FOLDER => value.is_null(),
                CLOSING_BACKUP => value.is_null() || Backup::parse(text(value)).is_some(),
                LOST_WRITES => is_total_loss(value, &claim.metadata, node),
                _ => name == backup::ANSWER,
            })?;
            (patch, revision)
        }
        ("nodes", Verb::Patch(PatchType::Merge, patch)) if namespace.is_empty() => {
            require(name == node, "change another Node")?;
            let (_, revision) = read_for_patch::<Node>(view, &format!("nodes//{node}"), patch)?;
            check_patch(patch, &[], |name, value| {
                let bytes_max = match name {
                    PLUGIN_RESOURCES => return devices::is_list_of_resources(value),
                    DISK => return value.as_str().is_some_and(|it| it.len() <= DISK_BYTES_MAX),
                    REPORT => REPORT_BYTES_MAX,
                    SERVES_INGRESS | SERVES_OWN_ADDRESSES => 16,
                    OFFER => OFFER_BYTES_MAX,
                    _ => return false,
                };
                let fits = value.as_str().is_some_and(|text| text.len() <= bytes_max);
                (name == REPORT || worker.may_serve_ingresses()) && (fits || value.is_null())
            })?;
            (patch, revision)
        }
        _ => return Err(forbidden("make this kind of write")),
    };
    // The write must not reach a later version of the object, which may belong to another node.
    let mut patch = patch.clone();
    patch["metadata"]["resourceVersion"] = json!(revision.to_string());
    let verb = Verb::Patch(PatchType::Merge, patch);
    Ok(WRITER.request(resource, namespace, Some(name), verb))
}

fn forbidden(what: &str) -> Status {
    Status::new(403, "Forbidden", format!("a worker may not {what}"))
}

fn require(is_allowed: bool, what: &str) -> Result<(), Status> {
    is_allowed.then_some(()).ok_or_else(|| forbidden(what))
}

fn outdated() -> Status {
    Status::new(
        409,
        "Conflict",
        "the object has changed, or is not this node's",
    )
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Fails unless `object` is a JSON object whose fields are all allowed.
fn check_fields(object: &Value, is_allowed: impl Fn(&str, &Value) -> bool) -> Result<(), Status> {
    let fields = object
        .as_object()
        .ok_or_else(|| forbidden("leave out or remove a whole part of an object"))?;
    match fields.iter().find(|(name, value)| !is_allowed(name, value)) {
        Some((name, _)) => Err(forbidden(&format!(
            "set {:?} to this value",
            truncated(name)
        ))),
        None => Ok(()),
    }
}

fn read<T: DeserializeOwned>(view: &View, key: &str) -> Option<T> {
    serde_json::from_slice(&view.get(key)?.value).ok()
}

/// Reads an object and its revision. Fails if the patch is for another version.
fn read_for_patch<T: DeserializeOwned>(
    view: &View,
    key: &str,
    patch: &Value,
) -> Result<(T, Revision), Status> {
    let revision = view.get(key).ok_or_else(outdated)?.mod_revision;
    let expected = patch["metadata"]["resourceVersion"].as_str();
    let is_current = expected.is_none_or(|expected| expected.parse() == Ok(revision));
    let object = is_current.then(|| read(view, key)).flatten();
    Ok((object.ok_or_else(outdated)?, revision))
}

/// Fails unless a patch has only preconditions, allowed annotations, and these other fields of `metadata`.
fn check_patch(
    patch: &Value,
    other_fields: &[&str],
    is_allowed_annotation: impl Fn(&str, &Value) -> bool,
) -> Result<(), Status> {
    check_fields(patch, |name, _| name == "metadata")?;
    check_fields(&patch["metadata"], |name, _| {
        matches!(name, "uid" | "resourceVersion" | "annotations") || other_fields.contains(&name)
    })?;
    let annotations = patch["metadata"].get("annotations");
    annotations.map_or(Ok(()), |annotations| {
        check_fields(annotations, is_allowed_annotation)
    })
}

fn is_generation(value: &Value, now: Timestamp) -> bool {
    let latest = u64::try_from(now.as_second()).unwrap_or_default() + GENERATION_AHEAD_SECONDS_MAX;
    text(value)
        .parse::<u64>()
        .is_ok_and(|generation| generation <= latest)
}

/// Any other value could hide a loss that nobody has acknowledged.
fn is_total_loss(value: &Value, claim: &ObjectMeta, node: &str) -> bool {
    let loss = serde_json::from_str::<Loss>(text(value));
    text(value).len() <= PATH_BYTES_MAX
        && loss.is_ok_and(|loss| {
            loss.after.is_none() && loss.node == node && claim.uid == Some(loss.claim_uid)
        })
}

fn own_volume(view: &View, node: &str, name: &str) -> Option<PersistentVolume> {
    read(view, &format!("{VOLUMES_PREFIX}/{name}"))
        .filter(|volume| folder_node(volume) == Some(node))
}

fn is_own_claim(view: &View, node: &str, claim: &ObjectMeta) -> bool {
    annotation(claim, SELECTED_NODE) == Some(node)
        || own_volume(view, node, &volume_name(claim)).is_some()
}

/// Reads the claim that a reference names, if it is the worker's, or has given up a folder there.
fn own_claim(view: &View, node: &str, reference: &Value) -> Option<PersistentVolumeClaim> {
    let (namespace, name) = (text(&reference["namespace"]), text(&reference["name"]));
    let claim: PersistentVolumeClaim = read(view, &format!("{CLAIMS_PREFIX}{namespace}/{name}"))?;
    let has_left = former_nodes(&claim.metadata).any(|name| name == node);
    (has_left || is_own_claim(view, node, &claim.metadata)).then_some(claim)
}

fn check_volume_patch(
    volume: &PersistentVolume,
    node: &str,
    patch: &Value,
    now: Timestamp,
) -> Result<(), Status> {
    require(
        folder_node(volume) == Some(node),
        "change another node's volume",
    )?;
    let meta = &volume.metadata;
    check_patch(patch, &["finalizers"], |name, value| match name {
        GENERATION => is_generation(value, now),
        FILL_PROGRESS => value
            .as_str()
            .is_some_and(|text| text.len() <= PATH_BYTES_MAX),
        FOLDER_MISSING | GIVEN_UP => value.is_null() || value == "true",
        _ => false,
    })?;
    let Some(finalizers) = patch["metadata"].get("finalizers") else {
        return Ok(());
    };
    let others = meta
        .finalizers
        .iter()
        .flatten()
        .filter(|name| *name != FOLDER_FINALIZER);
    let remaining = finalizers.as_array().into_iter().flatten().map(text);
    require(
        meta.deletion_timestamp.is_some() && remaining.eq(others.map(String::as_str)),
        "change finalizers, except that of a deleted volume's folder",
    )
}

/// Builds the request that creates a volume, or the announcement of a found folder.
fn new_volume(view: &View, node: &str, object: &Value, now: Timestamp) -> Result<Request, Status> {
    let (annotations, spec) = (&object["metadata"]["annotations"], &object["spec"]);
    let claim = own_claim(view, node, &spec["claimRef"]).ok_or_else(outdated)?;
    // A trusted machine may later get the worker's name, and must not mount its own system's folders then.
    let path = text(&spec["local"]["path"]);
    require(
        path.len() <= PATH_BYTES_MAX
            && path
                .rsplit('/')
                .next()
                .is_some_and(|folder| folder.starts_with("pvc-")),
        "create a volume whose path is not a volume's folder",
    )?;
    require(
        annotations
            .get(GENERATION)
            .is_none_or(|value| is_generation(value, now)),
        "choose a generation in the far future",
    )?;
    if annotations.get(FOUND_FOR).is_none() {
        check_new_volume(&claim, node, object)?;
        if let Some(origin) = annotations.get(RESTORE_FROM) {
            check_origin(view, &claim, text(origin))?;
        }
        return Ok(WRITER.create(ResourceName::of::<PersistentVolume>(), "", object.clone()));
    }
    let (prefix, suffix) = (
        format!("{VOLUMES_PREFIX}/{}", found::NAME_PREFIX),
        format!("-{node}"),
    );
    let announced = view
        .range(&prefix)
        .filter(|(key, _)| key.ends_with(&suffix));
    require(
        announced.count() < FOUND_FOLDERS_MAX,
        "announce any more found folders",
    )?;
    let volume = PersistentVolume::deserialize(object).ok();
    let (found, rank) = volume
        .and_then(|volume| Some((FoundFolder::of(&volume)?, Rank::of(&volume))))
        .filter(|(found, _)| found.node == node)
        .ok_or_else(|| forbidden("announce another node's folder"))?;
    Ok(rank.added_to(found.announce_request(path)))
}

/// A lost volume is refilled from its origin, so a false one would bring the worker another claim's data.
fn check_origin(view: &View, claim: &PersistentVolumeClaim, origin: &str) -> Result<(), Status> {
    let origin =
        Backup::parse(origin).ok_or_else(|| forbidden("name an origin that is no backup"))?;
    let record = ClaimBackups::of(view, &key_of(&claim.metadata));
    let is_asked_for = decide(view, claim, &record) == Source::Backup(origin);
    is_asked_for.then_some(()).ok_or_else(outdated)
}

fn check_new_volume(
    claim: &PersistentVolumeClaim,
    node: &str,
    object: &Value,
) -> Result<(), Status> {
    let (meta, spec) = (&object["metadata"], &object["spec"]);
    if !should_provision(claim, node)
        || spec["claimRef"]["uid"].as_str() != claim.metadata.uid.as_deref()
    {
        return Err(outdated());
    }
    check_fields(object, |name, _| {
        matches!(name, "apiVersion" | "kind" | "metadata" | "spec")
    })?;
    check_fields(meta, |name, value| match name {
        "name" | "annotations" => true,
        "finalizers" => *value == json!([VOLUME_PROTECTION, FOLDER_FINALIZER]),
        _ => false,
    })?;
    check_fields(&meta["annotations"], |name, _| {
        [
            PROVISIONED_BY,
            GENERATION,
            NODE_LOST_POLICY,
            SIZE_POLICY,
            RESTORE_FROM,
        ]
        .contains(&name)
    })?;
    check_fields(spec, |name, _| VOLUME_SPEC_FIELDS.contains(&name))?;
    require(
        meta["name"] == volume_name(&claim.metadata)
            && meta["annotations"][PROVISIONED_BY] == LOCAL_PATH
            && spec["storageClassName"].as_str() == class_name(claim),
        "choose a volume's name, provisioner or class",
    )?;
    let hostname = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": [node]});
    require(
        spec["nodeAffinity"]
            == json!({"required": {"nodeSelectorTerms": [{"matchExpressions": [hostname]}]}}),
        "create a volume that another node can use",
    )
}

/// Builds an Event from the reason, type and message of the worker's Event.
fn own_event(
    view: &View,
    node: &str,
    object: &Value,
    now: Timestamp,
    entropy: &mut dyn RngCore,
) -> Result<Request, Status> {
    let involved = &object["involvedObject"];
    let name = text(&involved["name"]);
    let (kind, meta) = match text(&involved["kind"]) {
        "PersistentVolume" => (
            "PersistentVolume",
            own_volume(view, node, name).map(|volume| volume.metadata),
        ),
        "PersistentVolumeClaim" => (
            "PersistentVolumeClaim",
            own_claim(view, node, involved).map(|claim| claim.metadata),
        ),
        "Node" if name == node => (
            "Node",
            read::<Node>(view, &format!("nodes//{node}")).map(|own| own.metadata),
        ),
        _ => ("", None),
    };
    let meta =
        meta.ok_or_else(|| forbidden("write an Event about an object that is not its own"))?;
    let source = EventSource::core("worker", kind, &meta);
    let level = if object["type"] == "Warning" {
        Level::Warning
    } else {
        Level::Normal
    };
    let reason = truncated(text(&object["reason"]));
    let message = without_middle(text(&object["message"]).to_owned(), CAUSE_BYTES_MAX);
    Ok(event(source, level, &reason, &message, now, entropy))
}

#[cfg(test)]
mod tests;
