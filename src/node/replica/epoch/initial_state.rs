//! Records which pods the state contained when an epoch began. An epoch is one generation of a cluster. A new epoch
//! begins when the cluster recovers from the loss of a majority of its voters. A leader uses the record to decide what
//! to do with the pods that a node reports when it reconnects.
//!
//! This file does no I/O. A node may report a pod that the store does not have. If the pod was lost in the recovery,
//! its containers must keep running. If the pod was deleted, it must not be created again.
//!
//! To tell the cases apart, the leader looks at the revision at which the node last received the pod. If the initial
//! state includes that revision, the store knew the pod, so the pod must have been deleted. There is no list of deleted
//! pods, because such a list would grow without limit.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use k8s_openapi::api::core::v1::Pod;
use kagero_store::{Event, Operation, Record, Revision, View};
use serde::Deserialize;

/// The prefix of the keys `<prefix><node name>`. The value lists the UIDs of all pods that were bound to that node
/// when an epoch began. The key with an empty node name lists the unbound pods. These values are not API objects.
const INITIAL_PODS_PREFIX: &str = "kagero-known-pods/";

/// The prefix of the keys `<prefix><epoch number>`. The value is the last revision of the previous epoch that
/// the initial state certainly contains. The value is written at the epoch's first revision and never changed. It is
/// not an API object. The key says "generation" instead of "epoch", for compatibility with all released versions.
const EPOCH_START_PREFIX: &str = "kagero-generation-began/";

/// The transition to a new epoch: how the previous epoch ended, and the state with which the new epoch begins.
pub struct EpochTransition<'a> {
    /// The number of the new epoch.
    pub epoch: u64,
    /// The last revision that was certainly committed.
    pub committed: Revision,
    /// A recovery continues the Raft log of one survivor. These are that log's changes after `committed`. Other nodes
    /// may have committed different changes at these revisions.
    pub tail: &'a [Event],
    /// The state after all these changes.
    pub state: &'a View,
}

/// Returns the writes that record which pods the new epoch's initial state contains. The pods that earlier epochs
/// recorded stay in the lists.
pub fn initial_state_writes(transition: &EpochTransition<'_>) -> Vec<Operation> {
    let mut uids_by_node: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for (node, uids) in encoded_uids_by_node(transition.state) {
        uids_by_node
            .entry(node)
            .or_default()
            .extend(decode_uids(&uids));
    }
    let stored = transition.state.range("pods/");
    // A pod that is deleted in `transition.tail` is recorded too, so that it counts as deleted and not as lost.
    let deleted = transition
        .tail
        .iter()
        .filter(|event| event.current.is_none());
    let deleted = deleted.filter_map(|event| Some((&*event.key, event.previous.as_ref()?)));
    let deleted = deleted.filter(|(key, _)| key.starts_with("pods/"));
    for (key, record) in stored.chain(deleted) {
        match serde_json::from_slice::<PodBinding>(&record.value) {
            Ok(PodBinding { metadata, spec }) => {
                let node = spec.node_name.unwrap_or_default();
                uids_by_node.entry(node).or_default().insert(metadata.uid);
            }
            Err(error) => tracing::error!(key, %error, "a stored pod cannot be read"),
        }
    }
    let put = |(node, uids): (String, BTreeSet<String>)| Operation::Put {
        key: format!("{INITIAL_PODS_PREFIX}{node}"),
        value: serde_json::to_vec(&uids)
            .expect("a set of strings can always be serialised")
            .into(),
    };
    let epoch_start = Operation::Put {
        key: format!("{EPOCH_START_PREFIX}{}", transition.epoch),
        value: transition.committed.to_string().into(),
    };
    uids_by_node
        .into_iter()
        .map(put)
        .chain([epoch_start])
        .collect()
}

/// What all epochs so far recorded about their initial states.
#[derive(Clone, Default)]
pub struct InitialState {
    /// For each node, the UIDs of its pods as a JSON array.
    pods: BTreeMap<String, Bytes>,
    /// Ranges of revisions in which a recovery may have lost changes; both ends are exclusive.
    lost_ranges: Vec<(Revision, Revision)>,
}

/// The part of [`InitialState`] that concerns one node.
#[derive(Clone, Debug, Default)]
pub struct InitialPods {
    uids: BTreeSet<String>,
    lost_ranges: Vec<(Revision, Revision)>,
}

impl InitialState {
    /// Reads what [`initial_state_writes`] wrote. An epoch that did not begin with a recovery wrote nothing.
    pub fn of(view: &View) -> Self {
        let ranges = view.range(EPOCH_START_PREFIX).filter_map(|(key, record)| {
            let committed = std::str::from_utf8(&record.value).ok()?.parse().ok();
            if committed.is_none() {
                tracing::error!(
                    key,
                    "the record of the previous epoch's last committed revision cannot be read"
                );
            }
            Some((committed?, record.mod_revision))
        });
        Self {
            pods: encoded_uids_by_node(view),
            lost_ranges: ranges.collect(),
        }
    }

    /// Returns the pods that were recorded for a node. The result includes the pods that were unbound, because such a
    /// pod may have been bound to this node later.
    pub fn of_node(&self, node: &str) -> InitialPods {
        let lists = [node, ""]
            .into_iter()
            .filter_map(|node_name| self.pods.get(node_name));
        InitialPods {
            uids: lists.flat_map(decode_uids).collect(),
            lost_ranges: self.lost_ranges.clone(),
        }
    }

    /// The UIDs of the pods that were unbound. Some of these pods may be running, because the recovery lost their
    /// binding.
    pub fn unbound_pod_uids(&self) -> BTreeSet<String> {
        self.pods.get("").map_or_default(decode_uids)
    }
}

impl InitialPods {
    /// Tells why the store does not have a pod. Returns true if the pod was lost in a recovery, and false if it was
    /// deleted. `pod` is the last version of the pod that its node received.
    pub fn was_lost(&self, uid: &str, pod: &Pod) -> bool {
        let received_at = revision(pod);
        let is_in_range = |(committed, epoch_start): &(Revision, Revision)| {
            *committed < received_at && received_at < *epoch_start
        };
        self.lost_ranges.iter().any(is_in_range) && !self.uids.contains(uid)
    }
}

/// The pod's `resourceVersion` as a number; 0 if the pod has none.
pub fn revision(pod: &Pod) -> Revision {
    let text = pod.metadata.resource_version.as_deref();
    text.and_then(|text| text.parse().ok()).unwrap_or_default()
}

fn encoded_uids_by_node(view: &View) -> BTreeMap<String, Bytes> {
    let records = view.range(INITIAL_PODS_PREFIX);
    let entry = |(key, record): (&str, &Record)| {
        let node = key.strip_prefix(INITIAL_PODS_PREFIX).unwrap_or_default();
        (node.to_owned(), record.value.clone())
    };
    records.map(entry).collect()
}

fn decode_uids(encoded: &Bytes) -> BTreeSet<String> {
    serde_json::from_slice(encoded).expect("`initial_state_writes` wrote valid JSON")
}

/// The fields of a pod that tell where it is bound.
#[derive(Deserialize)]
struct PodBinding {
    metadata: PodMetadata,
    #[serde(default)]
    spec: PodSpecNodeName,
}

#[derive(Deserialize)]
struct PodMetadata {
    uid: String,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct PodSpecNodeName {
    node_name: Option<String>,
}

#[cfg(test)]
mod tests {
    use kagero_store::{Command, ProposalId, Store, Transaction};
    use serde_json::json;

    use super::*;

    fn key(name: &str) -> String {
        format!("pods/default/{name}")
    }

    fn put(name: &str, node: Option<&str>) -> Operation {
        let object = json!({ "metadata": { "uid": name }, "spec": { "nodeName": node } });
        let value = object.to_string().into();
        Operation::Put {
            key: key(name),
            value,
        }
    }

    fn delete(name: &str) -> Operation {
        Operation::Delete { key: key(name) }
    }

    fn apply(store: &mut Store, operation: Operation) -> Vec<Event> {
        let id = ProposalId {
            origin: 1,
            sequence: store.revision() + 1,
        };
        let transaction = Transaction {
            compare: Vec::new(),
            operations: vec![operation],
        };
        let command = Command {
            id,
            time_ms: 0,
            transaction,
        };
        store.apply(&command).events
    }

    fn begin_epoch(store: &mut Store, epoch: u64, committed: Revision, tail: &[Event]) {
        let transition = EpochTransition {
            epoch,
            committed,
            tail,
            state: &store.view(),
        };
        let operations = initial_state_writes(&transition);
        store.begin_epoch(epoch, &operations);
    }

    /// Whether the pod was lost, if n1 last received it at revision `received_at`.
    fn was_lost(store: &Store, uid: &str, received_at: Revision) -> bool {
        let mut pod = Pod::default();
        pod.metadata.resource_version = Some(received_at.to_string());
        let initial = InitialState::of(&store.view());
        initial.of_node("n1").was_lost(uid, &pod)
    }

    #[test]
    fn a_missing_pod_counts_as_lost_only_if_no_initial_state_contained_it() {
        let mut store = Store::new();
        apply(&mut store, put("deleted", Some("n1")));
        apply(&mut store, delete("deleted"));
        apply(&mut store, put("known", Some("n1")));
        apply(&mut store, put("unbound", None));
        apply(&mut store, put("elsewhere", Some("n2")));
        let last_revision = store.revision();
        assert!(
            !was_lost(&store, "new", last_revision + 1),
            "no pod should be lost before a recovery"
        );
        begin_epoch(&mut store, 1, last_revision, &[]);
        // The revisions of epoch `n` start at `n << 40`.
        let epoch_start = 1 << 40;
        // Each case: the pod's UID, the revision at which its node received it, and whether it counts as lost.
        let cases = [
            ("deleted", 1, false),
            ("deleted since", last_revision, false),
            ("new", last_revision + 1, true),
            ("new", epoch_start - 1, true),
            ("of this epoch", epoch_start, false),
            ("known", last_revision + 1, false),
            ("unbound", last_revision + 1, false),
            ("new", 0, false),
        ];
        for (uid, received_at, expected) in cases {
            assert_eq!(
                was_lost(&store, uid, received_at),
                expected,
                "{uid} at {received_at}"
            );
        }
        // A recorded pod stays recorded in later epochs, even if it is deleted in epoch 1.
        apply(&mut store, delete("known"));
        let last_revision_of_epoch_1 = store.revision();
        begin_epoch(&mut store, 3, last_revision_of_epoch_1, &[]);
        assert!(!was_lost(&store, "known", last_revision + 1));
        assert!(was_lost(&store, "new", last_revision + 1));
        assert!(!was_lost(&store, "new", last_revision_of_epoch_1));
        assert!(was_lost(&store, "of the short-lived epoch 2", 2 << 40));
    }

    /// The tail is the end of the surviving Raft log, and may be uncommitted. Other nodes may have committed different
    /// changes at its revisions.
    #[test]
    fn a_pod_received_after_the_last_commit_counts_as_lost_unless_the_tail_contains_it() {
        let mut store = Store::new();
        apply(&mut store, put("early", Some("n1")));
        let committed = store.revision();
        let mut tail = apply(&mut store, put("brief", Some("n1")));
        tail.extend(apply(&mut store, delete("brief")));
        tail.extend(apply(&mut store, put("late", Some("n1"))));
        begin_epoch(&mut store, 1, committed, &tail);
        for (uid, expected) in [("brief", false), ("late", false), ("another", true)] {
            assert_eq!(was_lost(&store, uid, committed + 1), expected, "{uid}");
        }
        assert!(!was_lost(&store, "early", committed));
    }

    #[test]
    fn an_empty_node_name_means_unbound() {
        let mut store = Store::new();
        apply(&mut store, put("a", Some("")));
        begin_epoch(&mut store, 1, 1, &[]);
        let unbound_pod_uids = InitialState::of(&store.view()).unbound_pod_uids();
        assert_eq!(unbound_pod_uids, BTreeSet::from(["a".to_owned()]));
    }
}
