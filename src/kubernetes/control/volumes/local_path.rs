//! The StorageClass `local-path`. Each volume is a folder on one node: the node of the first pod that uses the
//! PersistentVolumeClaim ("claim"). Before a machine is stopped, its volumes may "move": the node saves them in an
//! object store, and other nodes restore them.
//!
//! This module builds and reads the API objects. The node creates and removes the folder itself.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Namespace, Node, PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::api::storage::v1::StorageClass;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kagero_resource::cache::claim_phase::{Phase, is_copy};
use kagero_resource::cache::nodes::{
    has_runtime, is_ready, join_token, termination_notice_of, with_runtime,
};
use kagero_resource::cache::storage::{
    AWAITS_SNAPSHOT, FOLDER_FINALIZER, FORMER_NODE, FOUND_FOR, GENERATION, IS_DEFAULT_CLASS,
    LOCAL_PATH, NODE_LOST_POLICY, PROVISIONED_BY, RECLAIM_POLICY, RECREATE_EMPTY, RECREATED_AT,
    RESTORE, SELECTED_NODE, SIZE_ENFORCED, SIZE_POLICY, STORAGE_PROVISIONER, USE_FOLDER,
    VOLUME_PROTECTION, annotation, bytes, folder_node, parse_move_id, phase, requested_bytes,
};
use kagero_resource::{Cache, ObjectKey, Request, ResourceName, Writer};
use kagero_store::View;
use serde_json::{Value, json};

use crate::patches::{remove_finalizers_patch, version_precondition};

/// Name of the class that every cluster has from the start, as in k3s.
pub const CLASS: &str = "local-path";
const OWNER_SUFFIX: &str = ".owner";
pub(super) const WRITER: Writer = Writer {
    user: "system:kagero:local-path-provisioner",
};

/// The default StorageClass. It allows volume expansion, because a folder has no size limit.
pub(crate) fn default_class() -> Value {
    json!({
        "apiVersion": "storage.k8s.io/v1",
        "kind": "StorageClass",
        "metadata": {"name": CLASS, "annotations": {IS_DEFAULT_CLASS: "true"}},
        "provisioner": LOCAL_PATH,
        "reclaimPolicy": "Delete",
        "volumeBindingMode": "WaitForFirstConsumer",
        "allowVolumeExpansion": true,
    })
}

/// The name of the volume that is provisioned for a claim, as in Kubernetes.
pub fn volume_name(claim: &ObjectMeta) -> String {
    format!("pvc-{}", claim.uid.as_deref().unwrap_or_default())
}

/// The name of a volume's folder. It contains the claim's name, so that users can find their data. A volume gets a new
/// folder name each time it is moved or recreated, so that an outdated folder is never used by mistake.
pub fn folder_name(volume: &str, claim: &ObjectMeta) -> String {
    // `RESTORE` holds the id of a move, which is a time in seconds. `RECREATED_AT` holds such a time too.
    let replaced_at = parse_move_id(claim, RESTORE).max(parse_move_id(claim, RECREATED_AT));
    folder_name_at(volume, claim, replaced_at)
}

/// The name of the folder of this generation; `None` for the claim's first.
pub fn folder_name_at(volume: &str, claim: &ObjectMeta, generation: Option<u64>) -> String {
    let text = |text: &Option<String>| text.clone().unwrap_or_default();
    let suffix = generation.map_or_default(|seconds| format!("_{seconds}"));
    let (namespace, name) = (text(&claim.namespace), text(&claim.name));
    format!("{volume}_{namespace}_{name}{suffix}")
}

/// The folder in the object store that holds this cluster's volumes while they move between nodes. The name contains
/// the UID of `kube-system`, which differs for each cluster. So two clusters that share an object store by mistake do
/// not remove each other's volumes. `None` until the namespace `kube-system` exists.
pub fn saved_volumes_folder(view: &View) -> Option<String> {
    let record = view.get("namespaces//kube-system")?;
    let namespace: Namespace = serde_json::from_slice(&record.value).ok()?;
    Some(format!("volumes/{}/", namespace.metadata.uid?))
}

/// The name of the object in `folder` that holds a claim's data during a move. The name contains the claim's UID, so
/// that a user cannot get another claim's data by setting an annotation.
pub fn saved_object_name(folder: &str, claim_uid: &str, move_id: u64) -> String {
    format!("{folder}{claim_uid}/{move_id}")
}

/// The name of the object in `folder` that says which copy of a move was used (`node/volumes/folders/owner.rs`).
pub fn owner_object_name(folder: &str, claim_uid: &str, move_id: u64) -> String {
    saved_object_name(folder, claim_uid, move_id) + OWNER_SUFFIX
}

/// The claim's UID and the move's id in a name of [`owner_object_name`].
pub fn parse_owner_object_name<'a>(folder: &str, name: &'a str) -> Option<(&'a str, u64)> {
    let (claim_uid, rest) = name.strip_prefix(folder)?.split_once('/')?;
    Some((claim_uid, rest.strip_suffix(OWNER_SUFFIX)?.parse().ok()?))
}

/// The request that lets the scheduler choose another node for a claim. A node sends it if it cannot create the volume.
pub fn deselect_node_request(claim: &PersistentVolumeClaim) -> Request {
    let mut metadata = version_precondition(&claim.metadata);
    metadata.insert("annotations".into(), json!({SELECTED_NODE: null}));
    let text = |text: &Option<String>| text.clone().unwrap_or_default();
    let key = ObjectKey::new(text(&claim.metadata.namespace), text(&claim.metadata.name));
    WRITER.patch::<PersistentVolumeClaim>(&key, json!({"metadata": metadata}))
}

/// The id of the move for which `node` must save the volume now; `None` if there is nothing to save.
pub fn pending_move_id(volume: &PersistentVolume, node: &str) -> Option<u64> {
    let Phase::Leaving(move_id) = Phase::of_volume(volume) else {
        return None;
    };
    let is_due = volume.metadata.deletion_timestamp.is_none() && folder_node(volume) == Some(node);
    is_due.then_some(move_id)
}

/// The request that marks the volume as saved. The request fails if the volume has changed in the meantime.
pub fn mark_saved_request(volume: &PersistentVolume, move_id: u64) -> Request {
    Phase::Saved(move_id).volume_entry(volume).request(&WRITER)
}

/// The request that reports that a snapshot in the object store has this volume.
pub fn mark_in_snapshot_request(volume: &ObjectMeta) -> Request {
    // Any later version of the same object is as good, so the version is no precondition.
    let patch = json!({"metadata": {"uid": volume.uid, "annotations": {AWAITS_SNAPSHOT: null}}});
    let name = volume.name.as_deref().unwrap_or_default();
    WRITER.patch::<PersistentVolume>(&ObjectKey::new("", name), patch)
}

/// The request that sets the generation of a volume. The request fails if the volume has changed in the meantime.
pub fn set_generation_request(volume: &PersistentVolume, generation: u64) -> Request {
    let mut metadata = version_precondition(&volume.metadata);
    metadata.insert(
        "annotations".into(),
        json!({GENERATION: generation.to_string()}),
    );
    let name = volume.metadata.name.as_deref().unwrap_or_default();
    WRITER.patch::<PersistentVolume>(&ObjectKey::new("", name), json!({"metadata": metadata}))
}

/// The request that removes the operator's [`USE_FOLDER`] from a claim, so that it does not decide a later case too.
pub fn remove_choice_request(claim: &ObjectMeta) -> Request {
    let mut metadata = version_precondition(claim);
    metadata.insert("annotations".into(), json!({USE_FOLDER: null}));
    let text = |text: &Option<String>| text.clone().unwrap_or_default();
    let key = ObjectKey::new(text(&claim.namespace), text(&claim.name));
    WRITER.patch::<PersistentVolumeClaim>(&key, json!({"metadata": metadata}))
}

/// The request that deletes a volume.
pub fn delete_volume_request(volume: &ObjectMeta) -> Request {
    let name = volume.name.as_deref().unwrap_or_default();
    WRITER.delete::<PersistentVolume>(&ObjectKey::new("", name), volume)
}

/// The node affinity of a volume whose folder is on `node`.
pub(super) fn node_affinity(node: &str) -> Value {
    let term = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": [node]});
    json!({"required": {"nodeSelectorTerms": [{"matchExpressions": [term]}]}})
}

/// A volume's reference to its claim.
pub(super) fn claim_reference(claim: &ObjectMeta) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "PersistentVolumeClaim",
        "namespace": claim.namespace,
        "name": claim.name,
        "uid": claim.uid,
    })
}

/// Whether `node` must create the claim's volume.
pub fn should_provision(claim: &PersistentVolumeClaim, node: &str) -> bool {
    let meta = &claim.metadata;
    annotation(meta, SELECTED_NODE) == Some(node)
        && annotation(meta, STORAGE_PROVISIONER) == Some(LOCAL_PATH)
        && phase(claim) == "Pending"
        && meta.deletion_timestamp.is_none()
        && !is_copy(claim)
}

/// The size limit of the claim's folder, in bytes; `None` if the class does not enforce sizes.
pub fn size_limit_for_claim(claim: &PersistentVolumeClaim, class: &StorageClass) -> Option<u64> {
    let value = class.parameters.as_ref()?.get(SIZE_POLICY)?;
    (value == SIZE_ENFORCED).then(|| requested_bytes(claim))
}

/// The size in bytes that a volume's folder may not exceed; `None` if it has no limit.
pub fn enforced_size(volume: &PersistentVolume) -> Option<u64> {
    let is_enforced = annotation(&volume.metadata, SIZE_POLICY) == Some(SIZE_ENFORCED);
    let capacity = volume.spec.as_ref()?.capacity.as_ref();
    is_enforced.then(|| bytes(capacity))
}

/// The request that creates the volume whose folder is at `path` on `node`.
pub fn create_volume_request(
    claim: &PersistentVolumeClaim,
    class: &StorageClass,
    node: &str,
    path: &str,
) -> Request {
    create_annotated_volume_request(claim, class, node, path, None)
}

/// Like [`create_volume_request`], with one more annotation, given as name and value.
pub fn create_annotated_volume_request(
    claim: &PersistentVolumeClaim,
    class: &StorageClass,
    node: &str,
    path: &str,
    extra: Option<(&str, &str)>,
) -> Request {
    let spec = claim.spec.as_ref();
    let resources = spec.and_then(|spec| spec.resources.as_ref());
    let parameters = class.parameters.as_ref();
    let mut annotations = json!({PROVISIONED_BY: LOCAL_PATH});
    for name in [NODE_LOST_POLICY, SIZE_POLICY] {
        if let Some(value) = parameters.and_then(|parameters| parameters.get(name)) {
            // Copy these parameters to the volume, because they are needed later, when the class may be gone.
            annotations[name] = json!(value);
        }
    }
    if let Phase::Arriving(move_id) = Phase::of(claim, None) {
        annotations[RESTORE] = move_id.to_string().into();
        if let Some(node) = annotation(&claim.metadata, FORMER_NODE) {
            annotations[FORMER_NODE] = node.into();
        }
    }
    if let Some((name, value)) = extra {
        annotations[name] = json!(value);
    }
    let reclaim_policy =
        annotation(&claim.metadata, RECLAIM_POLICY).or(class.reclaim_policy.as_deref());
    let object = json!({
        "apiVersion": "v1",
        "kind": "PersistentVolume",
        "metadata": {
            "name": volume_name(&claim.metadata),
            "annotations": annotations,
            "finalizers": [VOLUME_PROTECTION, FOLDER_FINALIZER],
        },
        "spec": {
            "accessModes": spec.and_then(|spec| spec.access_modes.as_ref()),
            "capacity": resources.and_then(|resources| resources.requests.as_ref()),
            "claimRef": claim_reference(&claim.metadata),
            "local": {"path": path},
            "nodeAffinity": node_affinity(node),
            "persistentVolumeReclaimPolicy": reclaim_policy,
            "storageClassName": class.metadata.name,
            "volumeMode": "Filesystem",
        },
    });
    WRITER.create(ResourceName::of::<PersistentVolume>(), "", object)
}

/// Whether `node` may create an empty folder for a volume whose folder is missing. A folder is missing, for example,
/// after the machine has restarted with another disk. `None` if the volume is not on `node`, or is being deleted.
pub fn may_recreate_local_folder(volume: &PersistentVolume, node: &str) -> Option<bool> {
    let meta = &volume.metadata;
    let is_live = meta.deletion_timestamp.is_none() && annotation(meta, FOUND_FOR).is_none();
    (is_live && folder_node(volume) == Some(node))
        .then(|| annotation(&volume.metadata, NODE_LOST_POLICY) == Some(RECREATE_EMPTY))
}

/// What a node must do with the folder of a volume that is being deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FolderAction {
    /// Remove the folder.
    Remove,
    /// Keep the folder on the disk, so that the user can still get the data.
    Keep,
}

/// What `node` must do now with a volume's folder; `None` if there is nothing to do.
pub fn folder_action(volume: &PersistentVolume, node: &str) -> Option<FolderAction> {
    let meta = &volume.metadata;
    let has_finalizer = |name: &str| {
        meta.finalizers
            .iter()
            .flatten()
            .any(|finalizer| finalizer == name)
    };
    let is_cleanup_due = meta.deletion_timestamp.is_some()
        && has_finalizer(FOLDER_FINALIZER)
        && !has_finalizer(VOLUME_PROTECTION);
    let reclaim_policy = volume
        .spec
        .as_ref()?
        .persistent_volume_reclaim_policy
        .as_deref();
    (is_cleanup_due && folder_node(volume) == Some(node)).then_some(match reclaim_policy {
        Some("Delete") => FolderAction::Remove,
        _ => FolderAction::Keep,
    })
}

/// The request that removes a volume's folder finalizer, after the volume's node has carried out the [`FolderAction`].
pub fn remove_finalizer_request(volume: &PersistentVolume) -> Request {
    let name = volume.metadata.name.as_deref().unwrap_or_default();
    let patch = remove_finalizers_patch(&volume.metadata, &[FOLDER_FINALIZER]);
    WRITER.patch::<PersistentVolume>(&ObjectKey::new("", name), patch)
}

/// Chooses a node for a claim whose class binds immediately, without waiting for a pod. The choice is the ready node
/// with the fewest volumes. No volume moves to a worker.
pub(super) fn choose_node(cache: &Cache, is_moving: bool) -> Option<String> {
    let mut volume_counts = BTreeMap::<&str, usize>::new();
    let volumes = cache.list::<PersistentVolume>();
    for node in volumes.filter_map(|(_, volume)| folder_node(volume)) {
        *volume_counts.entry(node).or_default() += 1;
    }
    let nodes = with_runtime(cache).filter(|(_, node)| takes_volumes(node));
    let nodes = nodes.filter(|(_, node)| !is_moving || join_token(node).is_none());
    let nodes = nodes.map(|(key, _)| key.name.clone());
    nodes.max_by_key(|name| Reverse(volume_counts.get(name.as_str()).copied()))
}

/// Whether a volume that no pod has asked for may be made on this node.
pub fn takes_volumes(node: &Node) -> bool {
    has_runtime(node)
        && is_ready(node)
        && !is_cordoned(node)
        && termination_notice_of(node).is_none()
}

pub(super) fn is_cordoned(node: &Node) -> bool {
    node.spec.as_ref().and_then(|spec| spec.unschedulable) == Some(true)
}
