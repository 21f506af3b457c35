//! [`Topics`] finds the updates for all nodes that get a topic from this member. A pod is offered only to its own node.

use std::collections::{BTreeMap, BTreeSet};

use kagero_store::{Record, Revision, View};
use kagero_trust::WorkerCertificate;
use memchr::memmem;
use tokio::sync::mpsc;

use super::PODS_PREFIX;
use super::hub::Changes;
use super::selection::{Reader, Selection, node_of_pod};
use kagero_epochs::membership::workers::owns_node_name;

/// The number of updates that may wait for a connection. A node that falls further behind gets the whole topic again.
const UPDATES_MAX: usize = 32;

/// One message for one node.
pub(super) struct Update {
    pub(super) revision: Revision,
    pub(super) is_full_state: bool,
    pub(super) records: Vec<(String, Option<Record>)>,
}

/// One connection that gets a topic.
pub(super) struct Subscription {
    selection: Selection,
    worker: Option<WorkerCertificate>,
    /// A worker gets nothing while its name belongs to another process, or is not registered. `None` until checked.
    is_owner: Option<bool>,
    /// Whether the node has been sent everything up to the last round.
    is_current: bool,
    updates: mpsc::Sender<Update>,
}

/// The keys of pods, by the name of their node.
type PodsByNode = BTreeMap<String, BTreeSet<String>>;

/// All subscriptions.
#[derive(Default)]
pub(super) struct Topics {
    pub(super) subscriptions: Vec<Subscription>,
    pods: PodsByNode,
}

impl Topics {
    /// Whether another round is needed even if nothing changes.
    pub(super) fn is_any_behind(&self) -> bool {
        self.subscriptions
            .iter()
            .any(|one| one.is_owner == Some(true) && !one.is_current)
    }

    /// Sends the changes from `earlier` to `view`. `earlier` is `None` in the first round.
    pub(super) fn update(&mut self, earlier: Option<&View>, view: &View, changes: &Changes) {
        let finder = memmem::Finder::new(br#""nodeName":""#);
        let node_of = |record: Option<&Record>| likely_node(&finder, &record?.value);
        let all = view.range(PODS_PREFIX).take_while(|_| earlier.is_none());
        let changed = changes
            .iter()
            .filter(|(key, _)| key.starts_with(PODS_PREFIX));
        let changed = changed.map(|(key, record)| (key.as_str(), record.as_ref()));
        let mut changed_pods = PodsByNode::new();
        for (key, record) in all.map(|(key, record)| (key, Some(record))).chain(changed) {
            if let Some(node) = node_of(earlier.and_then(|earlier| earlier.get(key))) {
                if self
                    .pods
                    .get_mut(&node)
                    .is_some_and(|keys| keys.remove(key) && keys.is_empty())
                {
                    self.pods.remove(&node);
                }
                changed_pods.entry(node).or_default().insert(key.to_owned());
            }
            if let Some(node) = node_of(record) {
                self.pods
                    .entry(node.clone())
                    .or_default()
                    .insert(key.to_owned());
                changed_pods.entry(node).or_default().insert(key.to_owned());
            }
        }
        self.subscriptions.retain(|one| !one.updates.is_closed());
        for subscription in &mut self.subscriptions {
            subscription.update(view, changes, &self.pods, &changed_pods);
        }
    }
}

/// A pod's node, mostly without decoding the pod. For a pod without a node, the result may be the value of a label.
fn likely_node(field: &memmem::Finder<'_>, pod: &[u8]) -> Option<String> {
    let rest = &pod[field.find(pod)? + field.needle().len()..];
    if field.find(rest).is_some() {
        return node_of_pod(pod);
    }
    String::from_utf8(rest[..memchr::memchr(b'"', rest)?].to_vec()).ok()
}

impl Subscription {
    pub(super) fn new(
        reader: Reader,
        worker: Option<WorkerCertificate>,
    ) -> (Self, mpsc::Receiver<Update>) {
        let (updates, receiver) = mpsc::channel(UPDATES_MAX);
        let selection = Selection::new(reader);
        (
            Self {
                selection,
                worker,
                is_owner: None,
                is_current: false,
                updates,
            },
            receiver,
        )
    }

    fn update(
        &mut self,
        view: &View,
        changes: &Changes,
        pods: &PodsByNode,
        changed_pods: &PodsByNode,
    ) {
        let reader = &self.selection.reader;
        if self.is_owner.is_none() || changes.contains_key(&reader.node_key()) {
            self.is_owner = Some(
                self.worker
                    .as_ref()
                    .is_none_or(|worker| owns_node_name(view, worker)),
            );
        }
        let is_owner = self.is_owner == Some(true);
        self.is_current &= is_owner && !self.selection.is_outdated(view, changes);
        let is_full_state = !self.is_current;
        let pods = if is_full_state { pods } else { changed_pods };
        let pods = pods
            .get(&*reader.node)
            .into_iter()
            .flatten()
            .map(String::as_str);
        let records = if self.is_current {
            self.selection.advance(view, changes, pods)
        } else if is_owner && self.updates.capacity() == UPDATES_MAX {
            self.selection.start(view, pods)
        } else {
            return;
        };
        if is_full_state || !records.is_empty() {
            let update = Update {
                revision: view.revision(),
                is_full_state,
                records,
            };
            self.is_current = self.updates.try_send(update).is_ok();
        }
    }
}

#[cfg(test)]
mod tests {
    use kagero_protocol::workers::Topic;
    use kagero_replica::testing::store::write;
    use kagero_store::Store;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_pod_reaches_only_its_node_and_a_slow_node_starts_again() {
        let (mut store, mut topics) = (Store::new(), Topics::default());
        let [mut own, other] = ["n1", "n2"].map(|node| {
            let reader = Reader {
                topic: Topic::Volumes,
                node: node.into(),
                is_worker: false,
            };
            let (subscription, updates) = Subscription::new(reader, None);
            topics.subscriptions.push(subscription);
            updates
        });
        topics.update(None, &store.view(), &Changes::new());
        let pod = json!({"metadata": {"labels": {"nodeName": "n2"}}, "spec": {"nodeName": "n1"}});
        for index in 0..UPDATES_MAX {
            let (earlier, key) = (store.view(), format!("pods/a/{index}"));
            write(&mut store, &key, Some(&pod.to_string()));
            let record = store.view().get(&key).cloned();
            topics.update(Some(&earlier), &store.view(), &[(key, record)].into());
        }
        assert_eq!((own.len(), other.len()), (UPDATES_MAX, 1));
        assert!(topics.is_any_behind());
        while own.try_recv().is_ok() {}
        topics.update(Some(&store.view()), &store.view(), &Changes::new());
        let mut update = own.try_recv().unwrap();
        update.records.retain(|(_, record)| record.is_some());
        assert_eq!(
            (update.is_full_state, update.records.len()),
            (true, UPDATES_MAX)
        );
    }
}
