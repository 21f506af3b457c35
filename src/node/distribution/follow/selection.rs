//! [`Selection`] decides which objects a node gets for a topic.
//!
//! | topic | a node with the secret | a worker |
//! |---|---|---|
//! | volumes | its pods; all Nodes, volumes, claims and StorageClasses | its pods and its Node; the volumes that are or were on it, the claims that are scheduled to it or have given up a folder on it, and their claims, volumes and classes |
//! | Ingresses | the Ingresses that Kagero serves, the Secrets that they name, ACME's challenges, its pods with a host port, the Leases of moving addresses, other controllers' configurations with access rules, all IngressClasses, Nodes, Services and EndpointSlices | the same, if its token allows the topic |
//!
//! An object is selected by its kind, by its content, or because an object that is selected by its content names it.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::api::networking::v1::Ingress;
use kagero_control::volumes::local_path;
use kagero_control::volumes::refill::former_nodes;
use kagero_protocol::workers::Topic;
use kagero_records::traffic::{self, named_secrets};
use kagero_resource::cache::claim_phase::moved_from;
use kagero_resource::cache::ingresses::is_served_in;
use kagero_resource::cache::storage::{SELECTED_NODE, annotation, class_name, folder_node};
use kagero_resource::validate::ingress::global::{CONFIGURATIONS, global_rules};
use kagero_store::{Record, View};
use memchr::memmem;
use serde::Deserialize;

use super::PODS_PREFIX;
use super::hub::Changes;

pub(super) const VOLUMES_PREFIX: &str = "persistentvolumes/";
pub(super) const CLAIMS_PREFIX: &str = "persistentvolumeclaims/";
const STORAGE_CLASSES_PREFIX: &str = "storageclasses.storage.k8s.io/";
const INGRESSES_PREFIX: &str = "ingresses.networking.k8s.io/";
const INGRESS_CLASSES_PREFIX: &str = "ingressclasses.networking.k8s.io/";
/// The UID of this namespace is part of the names of the cluster's volumes in the object store.
const SYSTEM_NAMESPACE_KEY: &str = "namespaces//kube-system";

/// Reads a stored object for the node with a name. Returns `None` if the object is not selected, and otherwise the keys
/// of the objects that it names.
type Test = fn(&View, &str, &[u8]) -> Option<Vec<String>>;
/// A key prefix, and the test of its objects. Without a test, all of them are selected.
type Rule = (&'static str, Option<Test>);

const MEMBER_VOLUME_RULES: &[Rule] = &[
    ("nodes/", None),
    (CLAIMS_PREFIX, None),
    (VOLUMES_PREFIX, None),
    (STORAGE_CLASSES_PREFIX, None),
    (PODS_PREFIX, Some(own_pod)),
];
const WORKER_VOLUME_RULES: &[Rule] = &[
    (CLAIMS_PREFIX, Some(own_claim)),
    (VOLUMES_PREFIX, Some(own_volume)),
    (PODS_PREFIX, Some(own_pod)),
];
const INGRESS_RULES: &[Rule] = &[
    (CONFIGURATIONS[0].1, Some(with_global_rule)),
    (CONFIGURATIONS[1].1, Some(with_global_rule)),
    (CONFIGURATIONS[2].1, Some(with_global_rule)),
    ("endpointslices.discovery.k8s.io/", None),
    (INGRESS_CLASSES_PREFIX, None),
    (INGRESSES_PREFIX, Some(served_ingress)),
    (traffic::ADDRESS_LEASES_PREFIX, None),
    ("nodes/", None),
    (PODS_PREFIX, Some(own_pod_with_host_port)),
    ("services/", None),
];

/// The node that gets a topic.
pub(super) struct Reader {
    pub(super) topic: Topic,
    pub(super) node: Arc<str>,
    pub(super) is_worker: bool,
}

impl Reader {
    /// The key of the reader's Node.
    pub(super) fn node_key(&self) -> String {
        format!("nodes//{}", self.node)
    }

    fn rules(&self, view: &View) -> &'static [Rule] {
        match self.topic {
            Topic::Volumes if self.is_worker => WORKER_VOLUME_RULES,
            Topic::Volumes => MEMBER_VOLUME_RULES,
            // A cluster without Ingresses does not pay for a second copy of its Services.
            Topic::Ingresses if view.range(INGRESSES_PREFIX).next().is_none() => &[],
            Topic::Ingresses => INGRESS_RULES,
        }
    }

    /// The keys that are always selected.
    fn fixed_keys(&self) -> [String; 2] {
        match self.topic {
            Topic::Volumes => [self.node_key(), SYSTEM_NAMESPACE_KEY.to_owned()],
            Topic::Ingresses => [self.node_key(), traffic::challenges_key()],
        }
    }
}

/// The objects that one reader has.
///
/// Invariant: `named` counts how often each key is among the reader's fixed keys and the values of `passed`.
pub(super) struct Selection {
    pub(super) reader: Reader,
    rules: &'static [Rule],
    /// The objects that have passed their test, each with the keys that it names.
    passed: BTreeMap<String, Vec<String>>,
    named: BTreeMap<String, usize>,
}

impl Selection {
    /// Creates a selection, which is empty until [`Self::start`].
    pub(super) fn new(reader: Reader) -> Self {
        Self {
            reader,
            rules: &[],
            passed: BTreeMap::new(),
            named: BTreeMap::new(),
        }
    }

    /// Whether these changes may affect the selection of any object, so that it must start again.
    pub(super) fn is_outdated(&self, view: &View, changes: &Changes) -> bool {
        self.reader.topic == Topic::Ingresses
            && (self.rules.is_empty() != self.reader.rules(view).is_empty()
                || keys_with_prefix(changes, INGRESS_CLASSES_PREFIX)
                    .next()
                    .is_some())
    }

    /// Selects from the whole state. Returns all selected records. `pods` includes the keys of the node's pods.
    pub(super) fn start<'a>(
        &mut self,
        view: &View,
        pods: impl Iterator<Item = &'a str>,
    ) -> Vec<(String, Option<Record>)> {
        let (rules, fixed_keys) = (self.reader.rules(view), self.reader.fixed_keys());
        self.rules = rules;
        self.passed.clear();
        self.named = fixed_keys.iter().map(|key| (key.clone(), 1)).collect();
        let mut keys: Vec<&str> = pods.collect();
        let records = self
            .searched_prefixes()
            .flat_map(|prefix| view.range(prefix));
        keys.extend(records.map(|(key, _)| key));
        keys.extend(fixed_keys.iter().map(String::as_str));
        self.update(view, keys)
    }

    /// Returns the reader's part of these changes. `pods` includes the changed pods that are or were on the node.
    pub(super) fn advance<'a>(
        &mut self,
        view: &View,
        changes: &'a Changes,
        pods: impl Iterator<Item = &'a str>,
    ) -> Vec<(String, Option<Record>)> {
        let by_kind = self
            .searched_prefixes()
            .flat_map(|prefix| keys_with_prefix(changes, prefix));
        let named = self
            .named
            .keys()
            .filter_map(|key| Some(changes.get_key_value(key)?.0.as_str()));
        let keys = pods.chain(by_kind).chain(named).collect();
        self.update(view, keys)
    }

    /// The kinds of which any object may be selected. There are too many pods to search them for each node.
    fn searched_prefixes(&self) -> impl Iterator<Item = &'static str> + use<> {
        self.rules
            .iter()
            .map(|(prefix, _)| *prefix)
            .filter(|prefix| *prefix != PODS_PREFIX)
    }

    /// Takes in the keys that have changed. Returns the changes for the reader; `None` removes a key.
    fn update(&mut self, view: &View, changed_keys: Vec<&str>) -> Vec<(String, Option<Record>)> {
        // For each key that the reader may have to get: whether it was selected before, and whether its object changed.
        let mut affected = BTreeMap::<String, (bool, bool)>::new();
        for key in changed_keys {
            let (was_selected, names) = (self.contains(key), self.test(view, key));
            if !was_selected && names.is_none() && !affected.contains_key(key) {
                continue;
            }
            affected
                .entry(key.to_owned())
                .or_insert((was_selected, true))
                .1 = true;
            let old_names = self.passed.remove(key).unwrap_or_default();
            for name in names.iter().flatten() {
                affected
                    .entry(name.clone())
                    .or_insert((self.contains(name), false));
                *self.named.entry(name.clone()).or_default() += 1;
            }
            for name in old_names {
                match self.named.get_mut(&name) {
                    Some(count) if *count > 1 => *count -= 1,
                    _ => drop(self.named.remove(&name)),
                }
                affected.entry(name).or_insert((true, false));
            }
            self.passed
                .extend(names.map(|names| (key.to_owned(), names)));
        }
        let changes = affected
            .into_iter()
            .filter_map(|(key, (was_selected, has_changed))| {
                let is_selected = self.contains(&key);
                let record = view.get(&key).filter(|_| is_selected).cloned();
                let is_needed = if was_selected {
                    has_changed || !is_selected
                } else {
                    record.is_some()
                };
                is_needed.then_some((key, record))
            });
        changes.collect()
    }

    fn rule(&self, key: &str) -> Option<&Rule> {
        self.rules
            .iter()
            .find(|(prefix, _)| key.starts_with(prefix))
    }

    fn contains(&self, key: &str) -> bool {
        matches!(self.rule(key), Some((_, None)))
            || self.passed.contains_key(key)
            || self.named.contains_key(key)
    }

    /// Runs the test of an object's rule, if there are both.
    fn test(&self, view: &View, key: &str) -> Option<Vec<String>> {
        let (test, json) = (self.rule(key)?.1?, &view.get(key)?.value);
        let node = &self.reader.node;
        // Most claims and volumes belong to other nodes, and a search is much faster than decoding them.
        if self.reader.topic == Topic::Volumes {
            memmem::find(json, node.as_bytes())?;
        }
        test(view, node, json)
    }
}

fn keys_with_prefix<'a>(changes: &'a Changes, prefix: &'a str) -> impl Iterator<Item = &'a str> {
    let later = changes.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
    later
        .map(|(key, _)| key.as_str())
        .take_while(move |key| key.starts_with(prefix))
}

fn own_pod(_: &View, node: &str, json: &[u8]) -> Option<Vec<String>> {
    (node_of_pod(json)? == node).then(Vec::new)
}

fn own_pod_with_host_port(view: &View, node: &str, json: &[u8]) -> Option<Vec<String>> {
    memmem::find(json, br#""hostPort""#)?;
    own_pod(view, node, json)
}

pub(super) fn node_of_pod(json: &[u8]) -> Option<String> {
    #[derive(Deserialize)]
    struct Pod {
        spec: Spec,
    }
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Spec {
        node_name: String,
    }
    let pod: Pod = serde_json::from_slice(json).ok()?;
    Some(pod.spec.node_name)
}

/// Selects a claim that was scheduled to the node, or has given up a folder there. It names its class, and its volume,
/// which may be on another node.
fn own_claim(_: &View, node: &str, json: &[u8]) -> Option<Vec<String>> {
    let claim: PersistentVolumeClaim = serde_json::from_slice(json).ok()?;
    let is_selected = annotation(&claim.metadata, SELECTED_NODE) == Some(node);
    (is_selected || former_nodes(&claim.metadata).any(|name| name == node)).then(|| {
        let (volume, class) = (local_path::volume_name(&claim.metadata), class_name(&claim));
        vec![
            format!("{VOLUMES_PREFIX}/{volume}"),
            format!("{STORAGE_CLASSES_PREFIX}/{}", class.unwrap_or_default()),
        ]
    })
}

/// Selects a volume that has, or had, its folder on the node. One that the node has created names its claim and its
/// class.
fn own_volume(_: &View, node: &str, json: &[u8]) -> Option<Vec<String>> {
    let volume: PersistentVolume = serde_json::from_slice(json).ok()?;
    if folder_node(&volume) != Some(node) {
        let has_left = moved_from(&volume) == Some(node);
        return (has_left || is_pinned_to(&volume, node)).then(Vec::new);
    }
    let spec = volume.spec?;
    let claim = spec.claim_ref.and_then(|claim| {
        Some(format!(
            "{CLAIMS_PREFIX}{}/{}",
            claim.namespace?, claim.name?
        ))
    });
    let class = spec
        .storage_class_name
        .map(|class| format!("{STORAGE_CLASSES_PREFIX}/{class}"));
    Some(claim.into_iter().chain(class).collect())
}

/// Whether a volume's affinity names the node. An operator may write such a volume for one of the node's folders.
fn is_pinned_to(volume: &PersistentVolume, node: &str) -> bool {
    let local_spec = volume.spec.as_ref().filter(|spec| spec.local.is_some());
    let selector = local_spec.and_then(|spec| spec.node_affinity.as_ref()?.required.as_ref());
    let terms = selector
        .into_iter()
        .flat_map(|selector| &selector.node_selector_terms);
    let mut requirements = terms.flat_map(|term| term.match_expressions.iter().flatten());
    requirements.any(|requirement| {
        requirement
            .values
            .iter()
            .flatten()
            .any(|value| value == node)
    })
}

fn with_global_rule(_: &View, _: &str, json: &[u8]) -> Option<Vec<String>> {
    global_rules(json).map(|_| Vec::new())
}

/// Selects an Ingress that is not for another controller. It names its Secrets.
fn served_ingress(view: &View, _: &str, json: &[u8]) -> Option<Vec<String>> {
    let ingress: Ingress = serde_json::from_slice(json).ok()?;
    is_served_in(view, &ingress).then(|| {
        named_secrets(&ingress)
            .iter()
            .map(traffic::store_key)
            .collect()
    })
}

#[cfg(test)]
mod tests;
