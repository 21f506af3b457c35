//! Reads PersistentVolumes and their claims: which claims a pod uses, which volume belongs to a claim, and where that
//! volume can be used.
//!
//! The scheduler, the controllers, the nodes and the dispatcher (which sends pods to their nodes) use these helpers.
//!
//! A local volume can *move* to another node. The old node saves the volume to the object store, and the new node
//! restores it from there. [`will_move`] says whether it does, and [`super::claim_phase`] tracks the steps.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{
    Node, NodeSelector, NodeSelectorRequirement, NodeSelectorTerm, ObjectReference,
    PersistentVolume, PersistentVolumeClaim, PersistentVolumeSpec, Pod,
};
use k8s_openapi::api::storage::v1::StorageClass;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as QuantityText;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::Cache;
use super::claim_phase::Phase;
use super::nodes::join_token;
pub use super::pod_claims::{ClaimReference, claim_reference, claims_of};
use super::pods::node_name;
use super::shutdown::shuts_down;
use crate::schema::quantity::Quantity;
use crate::{ObjectKey, selector};

/// The provisioner that is built into every node: it makes a folder on the node's disk. The provisioner of k3s has the
/// same name, so manifests written for k3s work.
pub const LOCAL_PATH: &str = "rancher.io/local-path";
/// Annotation of a claim: the node on which to create the volume. It is the node chosen for the claim's first pod.
pub const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";
/// Annotation of a claim: the provisioner that must create its volume.
pub const STORAGE_PROVISIONER: &str = "volume.kubernetes.io/storage-provisioner";
/// Annotation of a volume: the provisioner that created it.
pub const PROVISIONED_BY: &str = "pv.kubernetes.io/provisioned-by";
/// The finalizer that delays the deletion of a volume until its node has decided whether to delete the volume's folder.
pub const FOLDER_FINALIZER: &str = "kagero.dev/folder";
/// Annotation of a volume, by its node: the folder is not on the disk.
pub const FOLDER_MISSING: &str = "kagero.dev/folder-missing";
/// The finalizer that keeps a claim while a pod uses it.
pub const CLAIM_PROTECTION: &str = "kubernetes.io/pvc-protection";
/// The finalizer that keeps a volume while a claim is bound to it.
pub const VOLUME_PROTECTION: &str = "kubernetes.io/pv-protection";
/// The annotation that makes a StorageClass the default one.
pub const IS_DEFAULT_CLASS: &str = "storageclass.kubernetes.io/is-default-class";
/// The name of [`IS_DEFAULT_CLASS`] before Kubernetes 1.6. Published manifests still use it.
pub const IS_DEFAULT_CLASS_BETA: &str = "storageclass.beta.kubernetes.io/is-default-class";
/// Parameter of a StorageClass of [`LOCAL_PATH`]: what happens to a claim whose node does not come back.
pub const NODE_LOST_POLICY: &str = "kagero.dev/node-lost";
/// Value of [`NODE_LOST_POLICY`]: the claim and its pods wait for the node. This is the default.
pub const WAIT: &str = "wait";
/// Value of [`NODE_LOST_POLICY`]: the claim gets a new, empty volume on another node.
pub const RECREATE_EMPTY: &str = "recreate-empty";
/// Annotation of a claim, or parameter of a StorageClass of [`LOCAL_PATH`]. If the value is `true` and the volume's
/// machine is about to be terminated, the volume moves to another machine together with its pods.
pub const FOLLOW_PODS: &str = "kagero.dev/follow";
/// Annotation of a claim: how long its machine may be gone before the claim goes on elsewhere from its newest backup.
pub const FAILOVER_AFTER: &str = "kagero.dev/failover-after";
/// Annotation of a volume: the volume's node must save the volume to the object store, and pods may no longer use the
/// volume. The value is the id of this move (see [`parse_move_id`]).
pub const LEAVING: &str = "kagero.dev/leaving";
/// Annotation of a volume: the volume's node has saved the volume. The value is the id of the move.
pub const SAVED: &str = "kagero.dev/saved";
/// Annotation of a claim: the claim's next volume must be restored from the saved copy. The value is the id of the
/// move. The new volume gets this annotation too.
pub const RESTORE: &str = "kagero.dev/restore";
/// Annotation of a claim: when its volume was abandoned and replaced by an empty one, in seconds since 1970.
pub const RECREATED_AT: &str = "kagero.dev/anew";
/// Annotation set together with [`RESTORE`]: the reclaim policy of the old volume, which a user may have changed.
pub const RECLAIM_POLICY: &str = "kagero.dev/reclaim-policy";
/// Annotation set together with [`RESTORE`]: the node that saved the volume. That node deletes its local copy.
pub const FORMER_NODE: &str = "kagero.dev/former-node";
/// Annotation of a volume that has just moved. The leader removes it once a snapshot in the object store has the
/// volume. The claim is not bound before that.
pub const AWAITS_SNAPSHOT: &str = "kagero.dev/awaits-snapshot";
/// Annotation of a volume: the generation of its folder, if the folder's name does not show it.
pub const GENERATION: &str = "kagero.dev/generation";
/// Annotation of a volume that only announces a folder that no other volume names: the UID of the folder's claim.
pub const FOUND_FOR: &str = "kagero.dev/found-for";
/// Annotation of a claim, by the control plane: the existing folder that the claim's next volume must have.
pub const ATTACH: &str = "kagero.dev/attach";
/// Annotation of a claim, by an operator: the name of the folder that the claim must use, or [`START_EMPTY`]. It is
/// removed once it is carried out.
pub const USE_FOLDER: &str = "kagero.dev/use-folder";
/// Value of [`USE_FOLDER`]: the claim goes on without the folders that were found for its name.
pub const START_EMPTY: &str = "empty";
/// Annotation of a new claim: the backup in the object store from which its folder is filled. Its first volume gets
/// this annotation too.
pub const RESTORE_FROM: &str = "kagero.dev/restore-from";

/// Parameter of a StorageClass of [`LOCAL_PATH`]: whether the size that a claim requests is enforced.
pub const SIZE_POLICY: &str = "kagero.dev/size";
/// Value of [`SIZE_POLICY`]: the requested size is a hard limit of the volume. By default, the size is used only to
/// match claims with volumes.
pub const SIZE_ENFORCED: &str = "enforced";

/// The CSI driver name of volumes on NFS servers. Nodes can mount these volumes even if the driver is not installed.
pub const NFS_DRIVER: &str = "nfs.csi.k8s.io";
/// The CSI driver name of volumes on SMB servers. Nodes can mount these volumes even if the driver is not installed.
pub const SMB_DRIVER: &str = "smb.csi.k8s.io";
/// The name prefix of the volume attributes that carry credentials. The leader sends each entry of the volume's
/// [`login_secret`] to the node as such an attribute.
pub const LOGIN_ATTRIBUTE_PREFIX: &str = "/login/";

/// The Secret with which nodes log in to a volume's SMB server.
pub fn login_secret(volume: &PersistentVolume) -> Option<ObjectKey> {
    let source = volume.spec.as_ref()?.csi.as_ref()?;
    let secret = source.node_stage_secret_ref.as_ref()?;
    let key = ObjectKey::new(secret.namespace.clone()?, secret.name.clone()?);
    (source.driver == SMB_DRIVER).then_some(key)
}

/// The pods that use a claim and are bound to a node. Pods that name the claim but have no node yet are left out.
pub fn pods_using_claim<'a>(
    cache: &'a Cache,
    claim: &'a ObjectKey,
) -> impl Iterator<Item = &'a Arc<Pod>> {
    let pods = cache.pods_matching(&claim.namespace, super::PodSummary::has_claims);
    let pods = pods.map(|(_, pod)| pod);
    pods.filter(|pod| {
        node_name(pod).is_some() && claims_of(pod).any(|reference| reference.claim == claim.name)
    })
}

/// The claim's phase, "" if it has none.
pub fn phase(claim: &PersistentVolumeClaim) -> &str {
    let status = claim.status.as_ref();
    status
        .and_then(|status| status.phase.as_deref())
        .unwrap_or_default()
}

/// The volume's phase, "" if it has none.
pub fn volume_phase(volume: &PersistentVolume) -> &str {
    let status = volume.status.as_ref();
    status
        .and_then(|status| status.phase.as_deref())
        .unwrap_or_default()
}

/// The name of the claim's volume, set by a client or by the controller that binds claims.
pub fn volume_name(claim: &PersistentVolumeClaim) -> Option<&str> {
    let name = claim.spec.as_ref()?.volume_name.as_deref()?;
    (!name.is_empty()).then_some(name)
}

/// The name of the claim's StorageClass. "" means that the claim explicitly asks for no class; `None` means that the
/// field is not set.
pub fn class_name(claim: &PersistentVolumeClaim) -> Option<&str> {
    claim.spec.as_ref()?.storage_class_name.as_deref()
}

/// The claim's class, if it exists.
pub fn class_of<'a>(
    cache: &'a Cache,
    claim: &PersistentVolumeClaim,
) -> Option<&'a Arc<StorageClass>> {
    cache.get::<StorageClass>(&ObjectKey::new("", class_name(claim)?))
}

/// The class for claims that name none: the newest class with [`IS_DEFAULT_CLASS`], as in Kubernetes.
pub fn default_class<'a>(classes: impl Iterator<Item = &'a StorageClass>) -> Option<&'a str> {
    let is_default = |class: &&StorageClass| {
        let names = [IS_DEFAULT_CLASS, IS_DEFAULT_CLASS_BETA];
        names
            .iter()
            .any(|name| annotation(&class.metadata, name) == Some("true"))
    };
    let newest = classes.filter(is_default).max_by_key(|class| {
        let created = class.metadata.creation_timestamp.as_ref();
        (
            created.map(|time| time.0),
            Reverse(class.metadata.name.as_deref()),
        )
    });
    newest?.metadata.name.as_deref()
}

/// Whether a class delays binding a claim to a volume until a pod uses the claim.
pub fn waits_for_first_consumer(class: &StorageClass) -> bool {
    class.volume_binding_mode.as_deref() == Some("WaitForFirstConsumer")
}

/// The volume of a claim, if the claim and the volume are bound to each other and the volume is not being moved.
pub fn bound_volume<'a>(cache: &'a Cache, key: &ObjectKey) -> Option<&'a Arc<PersistentVolume>> {
    let claim = cache.get::<PersistentVolumeClaim>(key)?;
    let name = volume_name(claim).filter(|_| phase(claim) == "Bound")?;
    let volume = cache.get::<PersistentVolume>(&ObjectKey::new("", name))?;
    let claim_ref = volume.spec.as_ref()?.claim_ref.as_ref()?;
    let is_not_moving = Phase::of_volume(volume).move_id().is_none();
    (is_not_moving && refers_to_claim(claim_ref, &claim.metadata)).then_some(volume)
}

/// Whether a volume's `claimRef` refers to this claim. A reference without a UID was written by a user, and matches
/// any claim with that name.
pub fn refers_to_claim(reference: &ObjectReference, claim: &ObjectMeta) -> bool {
    let uid = reference.uid.as_deref().filter(|uid| !uid.is_empty());
    reference.name == claim.name
        && reference.namespace == claim.namespace
        && (uid.is_none() || uid == claim.uid.as_deref())
}

/// The value of an annotation.
pub fn annotation<'a>(meta: &'a ObjectMeta, name: &str) -> Option<&'a str> {
    meta.annotations.as_ref()?.get(name).map(String::as_str)
}

/// Reads the id of a move from the annotation `name`, which is [`LEAVING`], [`SAVED`] or [`RESTORE`]. The id is the
/// time at which the move was requested, in seconds since 1970.
pub fn parse_move_id(meta: &ObjectMeta, name: &str) -> Option<u64> {
    annotation(meta, name)?.parse().ok()
}

/// Whether the claim's volume moves away when `node`, which has it, leaves or is drained. That is so if the claim asks to
/// follow its pods, or may fail over and does not refuse to follow. A worker has no part in moves.
///
/// A machine that shuts down may be back soon, so a claim that only may fail over begins no move then.
pub fn will_move(
    claim: &PersistentVolumeClaim,
    class: Option<&StorageClass>,
    volume: &PersistentVolume,
    node: &Node,
) -> bool {
    let by_default = annotation(&claim.metadata, FAILOVER_AFTER).is_some()
        && (!shuts_down(node) || Phase::of_volume(volume).move_id().is_some());
    follow_setting(claim, class).map_or(by_default, |setting| setting == "true")
        && is_movable(claim, class, volume)
        && join_token(node).is_none()
}

/// Whether the claim [asks to follow](asks_to_follow) its pods, and has a volume that can.
pub fn follows_pods(
    claim: &PersistentVolumeClaim,
    class: Option<&StorageClass>,
    volume: &PersistentVolume,
) -> bool {
    is_movable(claim, class, volume) && asks_to_follow(claim, class)
}

/// Whether the volume is a folder that was created for this claim, and its class can create it again on another node.
pub fn is_movable(
    claim: &PersistentVolumeClaim,
    class: Option<&StorageClass>,
    volume: &PersistentVolume,
) -> bool {
    folder_node(volume).is_some()
        && is_made_for(&claim.metadata, volume.metadata.name.as_deref())
        && class.is_some_and(|class| class.provisioner == LOCAL_PATH)
}

/// Whether this is the name that the provisioner gives to the claim's volume.
pub(super) fn is_made_for(claim: &ObjectMeta, volume: Option<&str>) -> bool {
    let uid = claim.uid.as_deref().unwrap_or_default();
    volume.and_then(|name| name.strip_prefix("pvc-")) == Some(uid)
}

/// Whether [`FOLLOW_PODS`] is `true` for a claim. The claim's annotation overrides the parameter of the class.
pub fn asks_to_follow(claim: &PersistentVolumeClaim, class: Option<&StorageClass>) -> bool {
    follow_setting(claim, class) == Some("true")
}

fn follow_setting<'a>(
    claim: &'a PersistentVolumeClaim,
    class: Option<&'a StorageClass>,
) -> Option<&'a str> {
    let class_parameter = || class?.parameters.as_ref()?.get(FOLLOW_PODS);
    annotation(&claim.metadata, FOLLOW_PODS).or_else(|| class_parameter().map(String::as_str))
}

/// The node whose disk holds the volume's folder; `None` if the provisioner [`LOCAL_PATH`] did not create the volume.
pub fn folder_node(volume: &PersistentVolume) -> Option<&str> {
    let is_local_path = annotation(&volume.metadata, PROVISIONED_BY) == Some(LOCAL_PATH);
    let terms = &required_affinity(volume.spec.as_ref()?)?.node_selector_terms;
    // The provisioner gives the volume a node affinity with a single value: the name of the node.
    let requirement = terms.first()?.match_expressions.as_ref()?.first()?;
    let name = requirement.values.as_ref()?.first()?;
    is_local_path.then_some(name)
}

/// The last part of the path of a `local` volume.
pub fn folder_name_of(volume: &PersistentVolume) -> Option<&str> {
    let source = volume.spec.as_ref()?.local.as_ref()?;
    source.path.trim_end_matches('/').rsplit('/').next()
}

/// Whether a volume can be used on a node.
pub fn is_usable_on(volume: &PersistentVolume, node: &Node) -> bool {
    let affinity = volume.spec.as_ref().and_then(required_affinity);
    affinity.is_none_or(|selector| selects(selector, node))
}

fn required_affinity(spec: &PersistentVolumeSpec) -> Option<&NodeSelector> {
    spec.node_affinity.as_ref()?.required.as_ref()
}

/// Whether the node meets one of a selector's terms.
pub fn selects(selector: &NodeSelector, node: &Node) -> bool {
    selector
        .node_selector_terms
        .iter()
        .any(|term| matches_term(term, node))
}

/// Whether the node meets all requirements of a term. As in Kubernetes, a term without requirements matches no node.
pub fn matches_term(term: &NodeSelectorTerm, node: &Node) -> bool {
    let expressions = term.match_expressions.as_deref().unwrap_or_default();
    let fields = term.match_fields.as_deref().unwrap_or_default();
    let labels = node.metadata.labels.as_ref();
    let label = |key: &str| labels.and_then(|l| l.get(key)).map(String::as_str);
    let field = |key: &str| {
        let name = node.metadata.name.as_deref();
        name.filter(|_| key == "metadata.name")
    };
    !(expressions.is_empty() && fields.is_empty())
        && expressions
            .iter()
            .all(|r| matches_requirement(r, label(&r.key)))
        && fields.iter().all(|r| matches_requirement(r, field(&r.key)))
}

fn matches_requirement(requirement: &NodeSelectorRequirement, actual: Option<&str>) -> bool {
    let values = requirement.values.as_deref().unwrap_or_default();
    let is_listed = || actual.is_some_and(|a| values.iter().any(|v| v == a));
    let number = |text: &str| text.parse::<i64>().ok();
    let actual_and_bound = || Some((number(actual?)?, number(values.first()?)?));
    match requirement.operator.as_str() {
        "In" => is_listed(),
        "NotIn" => !is_listed(),
        "Exists" => actual.is_some(),
        "DoesNotExist" => actual.is_none(),
        "Gt" => actual_and_bound().is_some_and(|(actual, bound)| actual > bound),
        "Lt" => actual_and_bound().is_some_and(|(actual, bound)| actual < bound),
        _ => false,
    }
}

/// The best unclaimed volume for an unbound claim: the smallest that is large enough. If `node` is given, only volumes
/// that can be used on that node are considered.
pub fn best_available_volume<'a>(
    cache: &'a Cache,
    claim: &PersistentVolumeClaim,
    node: Option<&Node>,
) -> Option<&'a Arc<PersistentVolume>> {
    let volumes = cache.list::<PersistentVolume>().map(|(_, volume)| volume);
    let available = volumes.filter(|volume| {
        let spec = volume.spec.as_ref();
        let is_claimed = spec.is_none_or(|spec| spec.claim_ref.is_some());
        let is_available = matches!(volume_phase(volume), "Available" | "Pending");
        !is_claimed
            && is_available
            && volume.metadata.deletion_timestamp.is_none()
            && node.is_none_or(|node| is_usable_on(volume, node))
            && mismatch(volume, claim).is_none()
    });
    available.min_by_key(|volume| volume.spec.as_ref().map(capacity))
}

/// The reason why a volume does not satisfy a claim; `None` if it does.
pub fn mismatch(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> Option<&'static str> {
    let (Some(volume_spec), Some(claim_spec)) = (&volume.spec, &claim.spec) else {
        return Some("spec");
    };
    let class_name_or_empty = |name: &Option<String>| name.clone().unwrap_or_default();
    let volume_mode = |mode: &Option<String>| mode.clone().unwrap_or_else(|| "Filesystem".into());
    let offered_modes = volume_spec.access_modes.as_deref().unwrap_or_default();
    let mut requested_modes = claim_spec.access_modes.iter().flatten();
    if class_name_or_empty(&volume_spec.storage_class_name)
        != class_name_or_empty(&claim_spec.storage_class_name)
    {
        Some("storageClassName does not match")
    } else if capacity(volume_spec) < requested_bytes(claim) {
        Some("requested PV is too small")
    } else if volume_mode(&volume_spec.volume_mode) != volume_mode(&claim_spec.volume_mode) {
        Some("incompatible volumeMode")
    } else if !requested_modes.all(|mode| offered_modes.contains(mode)) {
        Some("incompatible accessMode")
    } else if let Some(selector) = &claim_spec.selector
        && !selector::selects(selector, volume.metadata.labels.as_ref())
    {
        Some("the selector does not match its labels")
    } else {
        None
    }
}

/// The volume's size in bytes.
fn capacity(spec: &PersistentVolumeSpec) -> u64 {
    bytes(spec.capacity.as_ref())
}

/// The size that a claim asks for, in bytes.
pub fn requested_bytes(claim: &PersistentVolumeClaim) -> u64 {
    let resources = claim.spec.as_ref().and_then(|spec| spec.resources.as_ref());
    bytes(resources.and_then(|resources| resources.requests.as_ref()))
}

/// The size in bytes that `amounts` lists under the key `storage`; 0 if that key is missing.
pub fn bytes(amounts: Option<&BTreeMap<String, QuantityText>>) -> u64 {
    let text = amounts.and_then(|amounts| amounts.get("storage"));
    let quantity = text.and_then(|text| Quantity::parse(&text.0).ok());
    quantity.map_or(0, Quantity::value)
}
