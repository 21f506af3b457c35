//! Checks that the volumes of a pod's PersistentVolumeClaims can be used on a node, or can be created there.
//!
//! A pod whose claims have no volumes yet is not bound at once. The chosen node is written into the claims, so that the
//! volumes are created on that node. The pod is scheduled again when the volumes exist.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod};
use k8s_openapi::api::storage::v1::{CSINode, StorageClass};
use kagero_resource::cache::claim_phase::Phase;
use kagero_resource::cache::nodes::join_token;
use kagero_resource::cache::storage::{
    SELECTED_NODE, annotation, best_available_volume, bound_volume, claims_of, class_of,
    folder_node, is_usable_on, phase, volume_name, waits_for_first_consumer,
};
use kagero_resource::{Cache, ObjectKey, Request, Writer};
use serde_json::json;

use super::node_state::NodeState;
use super::reason::Reason;

const WRITER: Writer = Writer {
    user: "system:kagero:scheduler",
};
/// The `type` of a condition in a claim's status. The condition's message says why the claim has no volume, or why the
/// volume cannot be used.
const BOUND_CONDITION: &str = "kagero.dev/Bound";
/// The maximum number of pods that one call of [`AwaitedClaims::take_pods_to_wake`] returns. Waking them takes about a
/// millisecond. Tens of thousands of pods may wait for one claim, and a client may change that claim very often.
const WOKEN_PER_CALL_MAX: usize = 1_000;

/// What a pod's claims require of a node.
#[derive(Debug, Default)]
pub(super) struct VolumeNeeds<'a> {
    /// The volumes of the claims that are already bound.
    volumes: Vec<&'a PersistentVolume>,
    /// The claims without a volume. Their volumes will be created or found on the node that is chosen for the pod.
    unbound_claims: Vec<(ObjectKey, &'a PersistentVolumeClaim)>,
    /// All claims, bound or not.
    claims: Vec<ObjectKey>,
    /// Whether one of the claims is `ReadWriteOncePod`, so that only one pod at a time may use that claim.
    pub(super) has_exclusive_claim: bool,
    /// Used to look up storage classes and free volumes. `None` only in the `Default` value.
    cache: Option<&'a Cache>,
}

impl<'a> VolumeNeeds<'a> {
    /// Reads a pod's claims. The error explains why no node can run the pod now. `is_claim_used` returns whether
    /// another pod uses a claim.
    pub(super) fn of(
        cache: &'a Cache,
        is_claim_used: impl Fn(&ObjectKey) -> bool,
        key: &ObjectKey,
        pod: &Pod,
    ) -> Result<Self, String> {
        let mut needs = Self {
            cache: Some(cache),
            ..Self::default()
        };
        for claim_use in claims_of(pod) {
            let name = &claim_use.claim;
            let claim_key = ObjectKey::new(&key.namespace, name);
            let claim = match cache.get::<PersistentVolumeClaim>(&claim_key) {
                Some(claim) => claim,
                None if claim_use.ephemeral => {
                    return Err(format!(
                        "persistentvolumeclaim {name:?} of the pod is not created yet"
                    ));
                }
                None => return Err(format!("persistentvolumeclaim {name:?} not found")),
            };
            needs.claims.push(claim_key.clone());
            if claim.metadata.deletion_timestamp.is_some() {
                return Err(format!("persistentvolumeclaim {name:?} is being deleted"));
            }
            let spec = claim.spec.as_ref();
            let mut modes = spec
                .into_iter()
                .flat_map(|spec| spec.access_modes.iter().flatten());
            if modes.any(|mode| mode == "ReadWriteOncePod") {
                if is_claim_used(&claim_key) {
                    return Err(format!(
                        "persistentvolumeclaim {name:?} is ReadWriteOncePod and another pod uses it"
                    ));
                }
                needs.has_exclusive_claim = true;
            }
            if let Some(volume) = bound_volume(cache, &claim_key) {
                // If no node can use the volume, for example because its node is gone, the claim's condition explains
                // why.
                let is_reachable = cache
                    .list::<Node>()
                    .any(|(_, node)| is_usable_on(volume, node));
                if let Some(why) = condition_message(claim).filter(|_| !is_reachable) {
                    return Err(format!("persistentvolumeclaim {name:?}: {why}"));
                }
                needs.volumes.push(volume);
                continue;
            }
            let is_provisioned_later =
                class_of(cache, claim).is_some_and(|class| waits_for_first_consumer(class));
            if is_provisioned_later && phase(claim) == "Pending" {
                needs.unbound_claims.push((claim_key, claim));
                continue;
            }
            let mut message = format!("persistentvolumeclaim {name:?} has no volume");
            if let Some(why) = condition_message(claim) {
                message = format!("{message}: {why}");
            }
            return Err(message);
        }
        Ok(needs)
    }

    /// Why the pod's claims cannot be used on this node.
    pub(super) fn rejection(&self, node: &Node) -> Option<Reason> {
        if self
            .volumes
            .iter()
            .any(|volume| !is_usable_on(volume, node))
        {
            return Some(Reason::VolumeElsewhere);
        }
        let cache = self.cache?;
        let node_name = node.metadata.name.as_deref();
        self.unbound_claims.iter().find_map(|(_, claim)| {
            if let Some(selected_node) = annotation(&claim.metadata, SELECTED_NODE) {
                return (Some(selected_node) != node_name).then_some(Reason::VolumeElsewhere);
            }
            let class = class_of(cache, claim)?;
            let has_provisioner =
                class.provisioner != "kubernetes.io/no-provisioner" && allows(class, node);
            let has_free_volume = |claim| {
                volume_name(claim).is_none()
                    && best_available_volume(cache, claim, Some(node)).is_some()
            };
            // A node that joined with a token, and not with the cluster's secret, has no part in moves.
            let is_moving = Phase::of(claim, None).move_id().is_some();
            let cannot_provision = is_moving && join_token(node).is_some();
            ((!has_provisioner || cannot_provision) && !has_free_volume(claim))
                .then_some(Reason::NoVolume)
        })
    }

    /// Whether the node would have more volumes of one storage driver than that driver allows.
    pub(super) fn exceeds_limit(&self, node: &Node, state: &NodeState) -> bool {
        let Some(cache) = self.cache.filter(|_| !self.claims.is_empty()) else {
            return false;
        };
        let key = ObjectKey::new("", node.metadata.name.as_deref().unwrap_or_default());
        let mut drivers = cache
            .get::<CSINode>(&key)
            .into_iter()
            .flat_map(|it| &it.spec.drivers);
        drivers.any(|driver| {
            let Some(limit) = driver
                .allocatable
                .as_ref()
                .and_then(|it| usize::try_from(it.count?).ok())
            else {
                return false;
            };
            let is_its = |claim: &&ObjectKey| driver_of(cache, claim) == Some(&driver.name);
            let added = self
                .claims
                .iter()
                .filter(|claim| !state.claims.contains_key(*claim))
                .filter(is_its);
            let added = added.collect::<BTreeSet<_>>().len();
            added > 0 && added + state.claims.keys().filter(is_its).count() > limit
        })
    }

    /// The claims whose volumes must exist before the pod can be bound.
    pub(super) fn unbound_claims(&self) -> impl Iterator<Item = &ObjectKey> {
        self.unbound_claims.iter().map(|(key, _)| key)
    }

    /// The claims in [`Self::unbound_claims`] for which no node was chosen yet.
    pub(super) fn claims_without_node(&self) -> impl Iterator<Item = &ObjectKey> {
        let unbound_claims = self.unbound_claims.iter();
        let has_node =
            |claim: &PersistentVolumeClaim| annotation(&claim.metadata, SELECTED_NODE).is_some();
        unbound_claims
            .filter(move |(_, claim)| !has_node(claim))
            .map(|(key, _)| key)
    }
}

/// Whether the pod has claims, and none of them has a node or a volume yet.
pub(super) fn chooses_freely(cache: &Cache, (key, pod): &(ObjectKey, Arc<Pod>)) -> bool {
    let is_free = |name: String| {
        let claim = cache.get::<PersistentVolumeClaim>(&ObjectKey::new(&key.namespace, name));
        claim.is_some_and(|it| {
            volume_name(it).is_none() && annotation(&it.metadata, SELECTED_NODE).is_none()
        })
    };
    claims_of(pod).map(|it| is_free(it.claim)).min() == Some(true)
}

/// The storage driver of a claim's volume, or the provisioner that will make it.
fn driver_of<'a>(cache: &'a Cache, claim: &ObjectKey) -> Option<&'a String> {
    match bound_volume(cache, claim) {
        Some(volume) => Some(&volume.spec.as_ref()?.csi.as_ref()?.driver),
        None => Some(&class_of(cache, cache.get::<PersistentVolumeClaim>(claim)?)?.provisioner),
    }
}

/// Whether the class's `allowedTopologies` admit a volume for this node.
fn allows(class: &StorageClass, node: &Node) -> bool {
    let terms = class.allowed_topologies.as_deref().unwrap_or_default();
    let label = |key: &str| node.metadata.labels.as_ref()?.get(key);
    terms.is_empty()
        || terms.iter().any(|term| {
            let mut rules = term.match_label_expressions.iter().flatten();
            rules.all(|rule| label(&rule.key).is_some_and(|value| rule.values.contains(value)))
        })
}

/// The message of the claim's [`BOUND_CONDITION`].
fn condition_message(claim: &PersistentVolumeClaim) -> Option<&str> {
    let conditions = claim.status.as_ref()?.conditions.as_ref()?;
    let condition = conditions
        .iter()
        .find(|condition| condition.type_ == BOUND_CONDITION)?;
    condition.message.as_deref()
}

/// Annotates a claim with the node on which the claim's volume must be created.
pub fn select_node(claim: &ObjectKey, node: &str) -> Request {
    let patch = json!({"metadata": {"annotations": {SELECTED_NODE: node}}});
    WRITER.patch::<PersistentVolumeClaim>(claim, patch)
}

/// Tracks which claims each pending pod uses, so that the pod is placed as soon as its claims have volumes.
#[derive(Debug, Default)]
pub struct AwaitedClaims {
    /// Each pod's claims.
    claims: BTreeMap<ObjectKey, Vec<ObjectKey>>,
    /// The pods that wait for each claim. This is the reverse of `claims`.
    pods: BTreeMap<ObjectKey, BTreeSet<ObjectKey>>,
    /// The changed claims whose pods have not been woken yet, oldest change first.
    changed: VecDeque<ObjectKey>,
    /// The same claims as in `changed`, so that no claim is added twice.
    changed_set: BTreeSet<ObjectKey>,
    /// The claim whose pods are being woken, and the last pod that was woken.
    waking: Option<(ObjectKey, Option<ObjectKey>)>,
}

impl AwaitedClaims {
    /// Records that the pod with this key waits for its claims. Pass `None` as `pod` when the pod no longer waits.
    pub fn set(&mut self, key: &ObjectKey, pod: Option<&Arc<Pod>>) {
        for claim in self.claims.remove(key).into_iter().flatten() {
            let pods = self.pods.get_mut(&claim);
            if pods.is_some_and(|pods| pods.remove(key) && pods.is_empty()) {
                self.pods.remove(&claim);
            }
        }
        let claims = pod.into_iter().flat_map(|pod| claims_of(pod));
        let claims = claims.map(|claim_use| ObjectKey::new(&key.namespace, claim_use.claim));
        let claims: Vec<_> = claims.collect();
        for claim in &claims {
            self.pods
                .entry(claim.clone())
                .or_default()
                .insert(key.clone());
        }
        if !claims.is_empty() {
            self.claims.insert(key.clone(), claims);
        }
    }

    /// The first waiting pod of each claim that has a folder on a node or has chosen one, with that node.
    /// No other node can take such a pod.
    pub fn tied_pods<'a>(
        &'a self,
        cache: &'a Cache,
    ) -> impl Iterator<Item = (&'a ObjectKey, &'a str)> {
        self.pods.iter().filter_map(|(key, pods)| {
            let claim = cache.get::<PersistentVolumeClaim>(key)?;
            // A choice may have been withdrawn while its node made the folder.
            let made = bound_volume(cache, key).and_then(|volume| folder_node(volume));
            let node = made.or_else(|| annotation(&claim.metadata, SELECTED_NODE))?;
            Some((pods.first()?, node))
        })
    }

    /// Records that a claim has changed, so that the pods that wait for it are woken.
    pub fn on_claim_changed(&mut self, claim: &ObjectKey) {
        if self.pods.contains_key(claim) && self.changed_set.insert(claim.clone()) {
            self.changed.push_back(claim.clone());
        }
    }

    /// Whether [`Self::take_pods_to_wake`] must be called again.
    pub fn has_pods_to_wake(&self) -> bool {
        self.waking.is_some() || !self.changed.is_empty()
    }

    /// Returns the next pods whose claims have changed. The number of pods per call is limited.
    pub fn take_pods_to_wake(&mut self) -> Vec<ObjectKey> {
        let mut woken = Vec::new();
        while let Some((claim, last_pod)) = self.take_next_claim() {
            let start = last_pod.as_ref().map_or(Bound::Unbounded, Bound::Excluded);
            if let Some(pods) = self.pods.get(&claim) {
                let pods = pods.range::<ObjectKey, _>((start, Bound::Unbounded));
                let room = WOKEN_PER_CALL_MAX - woken.len();
                woken.extend(pods.take(room).cloned());
            }
            if woken.len() == WOKEN_PER_CALL_MAX {
                self.waking = Some((claim, woken.last().cloned()));
                break;
            }
        }
        woken
    }

    /// The claim whose pods are woken next, and the last of these pods that was already woken.
    fn take_next_claim(&mut self) -> Option<(ObjectKey, Option<ObjectKey>)> {
        if self.waking.is_some() {
            return self.waking.take();
        }
        let claim = self.changed.pop_front()?;
        self.changed_set.remove(&claim);
        Some((claim, None))
    }
}

#[cfg(test)]
mod tests;
