//! [`Cluster`] is the scheduler's view of the cluster: each node, with the sum of what its pods use.
//!
//! The view is updated with each change and is never rebuilt. It is cheap to clone, so each plan (the placement of one
//! batch of pods) works on its own copy. Pending pods are not counted in the view.

use std::sync::Arc;

use imbl::OrdMap;
use k8s_openapi::api::core::v1::{Namespace, Node, PersistentVolume, Pod};
use k8s_openapi::api::storage::v1::CSINode;
use kagero_resource::cache::nodes::has_runtime;
use kagero_resource::cache::pods::{is_terminated, is_terminating, node_name};
use kagero_resource::cache::{Cached, Change};
use kagero_resource::{Cache, ObjectKey};

use super::demand::{Demand, image_hashes};
use super::node_state::NodeState;
use super::numbered_nodes::NumberedNodes;
use super::pods_by_traits::{PodTraits, PodsByTraits};
use super::work::has_pod_rules;

/// Says which pending pods the scheduler tries to place again after a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Retry {
    /// No pods.
    None,
    /// Pods with rules about other pods (affinity, topology spread), because another pod got a node or new labels.
    WithPodRules,
    /// All pods, because a node was added or changed, or a pod left a node.
    All,
}

/// The node on which a pod is counted, and the resources that the pod uses on that node.
#[derive(Clone, Debug)]
struct Placement {
    node: Arc<str>,
    demand: Arc<Demand>,
    traits: Arc<PodTraits>,
    /// Whether the pod's binding is still being written. The cache does not show such a pod on the node yet.
    is_assumed: bool,
}

/// The nominated node of a pod. Other pods are evicted from this node to make room for the pod.
#[derive(Clone, Debug)]
struct Nomination {
    node: String,
    /// Whether the nomination is not in the cache yet.
    is_assumed: bool,
}

/// All nodes, with what their pods use.
///
/// Invariant: the sums in `nodes` and the counts in `pod_index` cover exactly the pods in `placements`. A node's list
/// of images may include images of pods that have ended.
#[derive(Clone, Debug, Default)]
pub struct Cluster {
    pub(crate) nodes: OrdMap<Arc<str>, Arc<NodeState>>,
    placements: OrdMap<ObjectKey, Placement>,
    /// The placed pods, grouped by their traits: namespace, labels and affinity terms.
    pub(super) pod_index: PodsByTraits,
    /// The pods that have no node yet but have a nominated node.
    nominations: OrdMap<ObjectKey, Nomination>,
    /// The cache in which a plan looks up objects, such as PersistentVolumeClaims. It is set only in the copy for a
    /// plan, because a long-lived clone of the cache would keep old pods in memory.
    pub(super) cache: Cache,
    /// Waiting pods with rules about other pods, each with the node of its volume. Set only in the copy for a plan.
    pub(super) tied_pods: Vec<(ObjectKey, String)>,
    /// The nodes by index.
    numbered_nodes: NumberedNodes,
}

impl Cluster {
    /// Builds the view from the objects in a cache.
    pub fn of(cache: &Cache) -> Self {
        let mut cluster = Self::default();
        for (key, _) in cache.list::<Node>() {
            cluster.refresh_node(cache, &key.name);
        }
        for (key, _) in cache.list::<Pod>() {
            cluster.refresh_pod(cache, key);
        }
        cluster
    }

    /// Returns a copy for a plan. The copy contains `cache`, so that the plan can look up claims and volumes.
    #[must_use]
    pub fn with_cache(&self, cache: &Cache) -> Self {
        Self {
            cache: cache.clone(),
            ..self.clone()
        }
    }

    /// Lets a plan make no volume where it would keep one of these pods from the node of its own volume.
    #[doc(hidden)]
    #[must_use]
    pub fn with_tied_pods<'a>(self, tied: impl Iterator<Item = (&'a ObjectKey, &'a str)>) -> Self {
        // A nominated pod has its place anyway.
        let matters = |key: &ObjectKey| {
            !self.nominations.contains_key(key)
                && self
                    .cache
                    .get::<Pod>(key)
                    .is_some_and(|pod| has_pod_rules(pod))
        };
        let tied = tied.filter(|(key, _)| matters(key));
        let tied_pods = tied
            .map(|(key, node)| (key.clone(), node.to_owned()))
            .collect();
        Self { tied_pods, ..self }
    }

    /// A copy for one plan, in which nodes can be looked up by index.
    pub(super) fn with_numbered_nodes(&self) -> Self {
        Self {
            numbered_nodes: self.numbered_nodes.for_plan(&self.nodes),
            ..self.clone()
        }
    }

    /// The names of the nodes that have a Node object, by index.
    pub(super) fn node_names(&self) -> &Arc<[Arc<str>]> {
        self.numbered_nodes.names()
    }

    /// The state of the node with this index.
    pub(super) fn node_state(&self, node: usize) -> &NodeState {
        self.numbered_nodes.state(node, &self.nodes)
    }

    /// Whether a pod other than `pod` has a node and uses the PersistentVolumeClaim `claim`.
    pub(super) fn is_claim_used(&self, claim: &ObjectKey, pod: &ObjectKey) -> bool {
        let others = self
            .placements
            .range(ObjectKey::new(&claim.namespace, "")..);
        let mut others = others.take_while(|(key, _)| key.namespace == claim.namespace);
        others.any(|(key, placement)| key != pod && placement.demand.claims.contains(claim))
    }

    /// Applies one change to the view. Returns which of the waiting pods may fit now.
    pub fn apply_change(&mut self, change: &Change, cache: &Cache) -> Retry {
        let retry_all_if = |should_retry: bool| {
            if should_retry {
                Retry::All
            } else {
                Retry::None
            }
        };
        if change.kind_prefix == Node::KIND_PREFIX {
            // After any change of a Node, pending pods may fit. Such changes are rare, because heartbeats do not change
            // the Node object.
            self.refresh_node(cache, &change.key.name);
            retry_all_if(cache.get::<Node>(&change.key).is_some())
        } else if change.kind_prefix == Pod::KIND_PREFIX {
            let placement = self.placements.get(&change.key);
            let (was_placed, was_assumed) = (
                placement.is_some(),
                placement.is_some_and(|placement| placement.is_assumed),
            );
            self.refresh_pod(cache, &change.key);
            let is_placed = self.placements.contains_key(&change.key);
            let have_labels_changed = change.labels_before.is_some();
            match (was_placed, is_placed) {
                (true, false) => Retry::All,
                (was_placed, true) if !was_placed || was_assumed || have_labels_changed => {
                    Retry::WithPodRules
                }
                _ => Retry::None,
            }
        } else if change.kind_prefix == CSINode::KIND_PREFIX {
            Retry::All
        } else if change.kind_prefix == Namespace::KIND_PREFIX {
            // Pod affinity terms may select namespaces by their labels.
            retry_all_if(change.labels_before.is_some())
        } else {
            // A pending pod may be waiting for a PersistentVolume that no claim has taken yet.
            let volume = (change.kind_prefix == PersistentVolume::KIND_PREFIX)
                .then(|| cache.get::<PersistentVolume>(&change.key));
            let spec = volume.flatten().and_then(|volume| volume.spec.as_ref());
            retry_all_if(spec.is_some_and(|spec| spec.claim_ref.is_none()))
        }
    }

    /// Counts a pod on a node while the pod's binding is still being written. The assumption ends when the cache shows
    /// that the pod is bound, has ended or is deleted. [`end_assumption`](Self::end_assumption) ends it explicitly.
    pub fn assume(&mut self, key: ObjectKey, pod: &Pod, node: &str) {
        let traits = Arc::new(PodTraits::of(&key, pod));
        let is_assumed = true;
        self.insert_pod(key, node, Arc::new(demand_of(pod)), traits, is_assumed);
    }

    /// Sets the nominated node of a pod, or clears it with `None`.
    pub fn nominate(&mut self, key: &ObjectKey, node: Option<&str>) {
        match node {
            Some(node) => {
                let (node, is_assumed) = (node.to_owned(), true);
                self.nominations
                    .insert(key.clone(), Nomination { node, is_assumed });
            }
            None => drop(self.nominations.remove(key)),
        }
    }

    /// Whether a pod has a nominated node.
    #[doc(hidden)]
    pub fn is_nominated(&self, key: &ObjectKey) -> bool {
        self.nominations.contains_key(key)
    }

    /// The view without a node and without these pods, to ask where they would go.
    #[doc(hidden)]
    #[must_use]
    pub fn without(mut self, node: &str, pods: &[(ObjectKey, Arc<Pod>)]) -> Self {
        for (key, _) in pods {
            self.remove_pod(key);
        }
        self.refresh_node(&Cache::default(), node);
        self
    }

    /// Whether a pod is counted on some node.
    pub(super) fn has_placement(&self, key: &ObjectKey) -> bool {
        self.placements.contains_key(key)
    }

    /// The pods that have a nominated node, each with that node.
    pub(super) fn nominated_pods(&self) -> impl Iterator<Item = (&ObjectKey, &str)> {
        self.nominations
            .iter()
            .map(|(key, nomination)| (key, nomination.node.as_str()))
    }

    /// The demand (what the pod uses) and the traits of a pod, if the cache shows the pod on this node.
    pub(super) fn demand_and_traits_on_node(
        &self,
        key: &ObjectKey,
        node: &str,
    ) -> Option<(Arc<Demand>, Arc<PodTraits>)> {
        let placement = self.placements.get(key)?;
        let is_on_node = &*placement.node == node && !placement.is_assumed;
        is_on_node.then(|| (placement.demand.clone(), placement.traits.clone()))
    }

    /// Undoes [`assume`](Self::assume) when the result of the binding is known. The pod is then counted according to
    /// the cache.
    pub fn end_assumption(&mut self, cache: &Cache, key: &ObjectKey) {
        if self
            .placements
            .get(key)
            .is_none_or(|placement| placement.is_assumed)
        {
            self.remove_pod(key);
            self.refresh_pod(cache, key);
        }
    }

    /// Counts a pod on a node as if the pod were bound to that node.
    pub(super) fn place(
        &mut self,
        key: ObjectKey,
        node: &str,
        demand: Arc<Demand>,
        traits: Arc<PodTraits>,
    ) {
        let is_assumed = false;
        self.insert_pod(key, node, demand, traits, is_assumed);
    }

    fn refresh_pod(&mut self, cache: &Cache, key: &ObjectKey) {
        let pod = cache.get::<Pod>(key);
        let terminated_pod = pod.filter(|pod| is_terminated(pod));
        if let Some((pod, node)) = terminated_pod.and_then(|pod| Some((pod, node_name(pod)?))) {
            // Remember the images of finished pods too. For example, the next pod of a CronJob needs the same image.
            self.update_node(&node.into(), |state| {
                state.remember_images(&image_hashes(pod));
            });
        }
        let pod = pod.filter(|pod| !is_terminated(pod));
        let node = pod.and_then(|pod| node_name(pod));
        let pending = pod.filter(|pod| node.is_none() && !is_terminating(pod));
        self.refresh_nomination(key, pending.map(|pod| &**pod));
        match (pod, node) {
            (Some(pod), Some(node)) => {
                let traits = Arc::new(PodTraits::of(key, pod));
                self.place(key.clone(), node, Arc::new(demand_of(pod)), traits);
            }
            // The pod's binding is still being written, so the pod stays on its assumed node.
            (Some(_), None) if self.placements.get(key).is_some_and(|p| p.is_assumed) => {}
            _ => self.remove_pod(key),
        }
    }

    fn insert_pod(
        &mut self,
        key: ObjectKey,
        node: &str,
        demand: Arc<Demand>,
        traits: Arc<PodTraits>,
        is_assumed: bool,
    ) {
        // Most changes of a pod concern only its status.
        if let Some(old) = self.placements.get_mut(&key)
            && (&*old.node, &old.demand, &old.traits) == (node, &demand, &traits)
        {
            old.is_assumed = is_assumed;
            return;
        }
        self.remove_pod(&key);
        let existing = self.nodes.get_key_value(node);
        let node: Arc<str> = existing.map_or_else(|| node.into(), |(existing, _)| existing.clone());
        self.update_node(&node, |state| state.add(&demand));
        let placement = Placement {
            traits: self.pod_index.add(traits, &node),
            node,
            demand,
            is_assumed,
        };
        self.placements.insert(key, placement);
    }

    fn refresh_nomination(&mut self, key: &ObjectKey, pod: Option<&Pod>) {
        let stored_node = pod.and_then(|pod| pod.status.as_ref()?.nominated_node_name.as_deref());
        match stored_node.filter(|node| !node.is_empty()) {
            Some(node) => {
                let (node, is_assumed) = (node.to_owned(), false);
                self.nominations
                    .insert(key.clone(), Nomination { node, is_assumed });
            }
            // The nomination is still being written, so it is kept.
            None if pod.is_some() && self.nominations.get(key).is_some_and(|n| n.is_assumed) => {}
            None => drop(self.nominations.remove(key)),
        }
    }

    /// Stops counting a pod on its node.
    pub(super) fn remove_pod(&mut self, key: &ObjectKey) {
        if let Some(Placement {
            node,
            demand,
            traits,
            ..
        }) = self.placements.remove(key)
        {
            self.pod_index.remove(&traits, &node);
            self.update_node(&node, |state| state.subtract(&demand));
        }
    }

    fn refresh_node(&mut self, cache: &Cache, name: &str) {
        let node = cache.get::<Node>(&ObjectKey::new("", name));
        let node = node.filter(|node| has_runtime(node)).cloned();
        if node.is_some()
            != self
                .nodes
                .get(name)
                .is_some_and(|state| state.node.is_some())
        {
            self.numbered_nodes = NumberedNodes::default();
        }
        self.update_node(&name.into(), |state| state.set_node(node));
    }

    fn update_node(&mut self, name: &Arc<str>, change: impl FnOnce(&mut NodeState)) {
        self.numbered_nodes.invalidate(name);
        let state = Arc::make_mut(self.nodes.entry(name.clone()).or_default());
        change(state);
        if state.node.is_none() && state.pod_count == 0 {
            self.nodes.remove(name);
        }
    }
}

/// The demand of a pod. Validation rejects resource requests that cannot be parsed. If such a request is stored anyway,
/// the pod's demand is zero.
fn demand_of(pod: &Pod) -> Demand {
    Demand::of(pod).unwrap_or_default()
}
