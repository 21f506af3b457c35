//! Copies a small part of the state to nodes without a replica (workers), so that their pods can use the network.
//!
//! The copied objects are Nodes, Services, EndpointSlices, ClusterTrustBundles and RuntimeClasses. While any
//! NetworkPolicy exists, the policies, pods and namespaces are copied too. Any member of the Raft group can send these
//! objects (`follow/service.rs`). In this file, a *follower* is a node that receives these objects, and not a Raft
//! follower. The [`Follower`] keeps them in a local store, which its actors read like a replica.
//!
//! An attacker may control a worker, so these objects contain no Secret, no ConfigMap and no environment variable. The
//! leader sends such data to a worker only for the worker's own pods.
//!
//! Volumes and Ingresses need other objects, and need to write. Each of them is a *topic* with its own connection
//! (`follow/subscriber.rs`).

mod forwarder;
mod selection;
pub mod service;
pub mod subscriber;
mod worker_writes;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use actix::Addr;
use bytes::Bytes;
use kagero_env::entropy::Entropy;
use kagero_env::frames::Outbox;
use kagero_env::network::Network;
use kagero_env::pace::Pace;
use kagero_raft::ClusterId;
use kagero_store::{Operation, Record, Store, View};
use rand::Rng;
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::Instant;

use super::membership::joiner::Joiner;
use super::membership::joiner::apis::FindReplicas;
use super::membership::workers::CallQueue;
use super::protocol::dial::dial;
use super::protocol::wire::{FromDialler, FromListener};
use super::protocol::workers::StateUpdatePart;
use super::raft::cluster_view::ClusterView;
use super::replica::Replica;

/// The key prefixes of the kinds that every node may read.
const PUBLIC_PREFIXES: [&str; 5] = [
    "clustertrustbundles.certificates.k8s.io/",
    "endpointslices.discovery.k8s.io/",
    "nodes/",
    "runtimeclasses.node.k8s.io/",
    "services/",
];
/// The key prefixes of the three kinds that are copied only while there are NetworkPolicies.
const POLICIES_PREFIX: &str = "networkpolicies.networking.k8s.io/";
const NAMESPACES_PREFIX: &str = "namespaces/";
const PODS_PREFIX: &str = "pods/";
/// The time between two messages to one follower. Changes are batched, because a member may have thousands of
/// followers.
const SEND_INTERVAL: Duration = Duration::from_millis(50);
/// A message is sent in parts. A part is full at this size, in bytes, which is far below the size limit of a frame.
const PART_BYTES_MAX: usize = 1 << 20;
/// The number of objects at which a part is full. Running [`trim_pod`] on this many typical pods takes a few milliseconds on
/// the thread that Raft uses.
const PART_OBJECTS_MAX: usize = 256;
/// A part is also full when building it has taken this long. One large pod takes 30 ms to trim, and adds only a few bytes.
/// A part can take longer by two or three such pods, because the next change is read ahead.
const PART_TIME_MAX: Duration = Duration::from_millis(10);
/// The pause before a follower connects to another member.
const RECONNECT_DELAY: Duration = Duration::from_millis(500);
/// The epoch number of a follower's local store. The epoch (a cluster's generation) forms the high bits of each
/// revision. No cluster reaches this epoch, so a follower's revisions always differ from a replica's.
const MIRROR_EPOCH: u64 = 1 << 23;

/// Whether a node has a replica, and that replica has a leader.
fn has_leader(cluster_view: Option<&ClusterView>) -> bool {
    cluster_view.is_some_and(|current| current.soft_state.leader.is_some())
}

/// Streams the objects for the pods' network, and their changes, until the follower disconnects.
async fn send_changes(mut replica: Replica, outbox: &Outbox<FromListener>, queue: &CallQueue) {
    let mut had_policies = false;
    while let Some(state_update) = replica.next().await {
        let has_policies = state_update.view.range(POLICIES_PREFIX).next().is_some();
        // When the first policy appears or the last one disappears, the set of copied kinds changes.
        let needs_full_state = std::mem::replace(&mut had_policies, has_policies) != has_policies;
        let changes = state_update.changes().filter(|_| !needs_full_state);
        let is_sent = if let Some(changes) = changes {
            let changes = changes.iter().filter_map(|(key, record)| {
                let value = record.as_ref().map(|record| &record.value);
                filter_for_follower(key, value, has_policies)
            });
            let parts = split_into_parts(false, changes);
            send_parts(outbox, parts.map(FromListener::StateUpdate), None).await
        } else {
            let prefixes = PUBLIC_PREFIXES.into_iter().chain([
                POLICIES_PREFIX,
                NAMESPACES_PREFIX,
                PODS_PREFIX,
            ]);
            let objects = prefixes.flat_map(|prefix| state_update.view.range(prefix));
            let objects = objects.filter_map(|(key, record)| {
                filter_for_follower(key, Some(&record.value), has_policies)
            });
            // A worker may ask for the whole state on hundreds of connections. The shared queue makes these connections
            // take turns, so that they do not block this thread.
            queue.wait().await;
            let parts = split_into_parts(true, objects);
            send_parts(outbox, parts.map(FromListener::StateUpdate), Some(queue)).await
        };
        if !is_sent {
            return;
        }
        tokio::time::sleep(SEND_INTERVAL).await;
    }
}

/// Sends each part as soon as it is built. If there is a `queue`, waits for a turn in it after each part. Returns false
/// if the follower has disconnected.
async fn send_parts(
    outbox: &Outbox<FromListener>,
    parts: impl Iterator<Item = FromListener>,
    queue: Option<&CallQueue>,
) -> bool {
    let mut pace = Pace::pausing_after(PART_TIME_MAX);
    for part in parts {
        pace.pause_if_due().await;
        if outbox.send_when_ready(&part).await.is_err() {
            return false;
        }
        // Yield to other tasks, even if the connection accepts everything at once.
        match queue {
            Some(queue) => queue.wait().await,
            None => tokio::task::yield_now().await,
        }
        pace.restart();
    }
    true
}

/// Returns the key and the value that a follower receives for an object, or `None` if followers do not need the object.
fn filter_for_follower(
    key: &str,
    value: Option<&Bytes>,
    has_policies: bool,
) -> Option<(String, Option<Bytes>)> {
    let has_prefix = |prefixes: &[&str]| prefixes.iter().any(|prefix| key.starts_with(prefix));
    if has_prefix(&PUBLIC_PREFIXES)
        || (has_policies && has_prefix(&[POLICIES_PREFIX, NAMESPACES_PREFIX]))
    {
        return Some((key.to_owned(), value.cloned()));
    }
    let is_needed_pod = has_policies && key.starts_with(PODS_PREFIX);
    is_needed_pod.then(|| (key.to_owned(), value.map(|pod| trim_pod(pod))))
}

/// The fields of a pod that NetworkPolicies need: its labels, addresses and ports.
fn trim_pod(pod: &[u8]) -> Bytes {
    let pod: Value = serde_json::from_slice(pod).unwrap_or_default();
    let containers = pod["spec"]["containers"].as_array().into_iter().flatten();
    let ports: Vec<_> = containers
        .map(|container| json!({ "ports": container["ports"] }))
        .collect();
    let mut trimmed = json!({ "metadata": { "labels": pod["metadata"]["labels"] },
        "spec": {
            "nodeName": pod["spec"]["nodeName"],
            "hostNetwork": pod["spec"]["hostNetwork"],
            "containers": ports,
        },
        "status": { "phase": pod["status"]["phase"], "podIP": pod["status"]["podIP"] },
    });
    let addresses = &pod["status"]["podIPs"];
    // A single address is already in `podIP`.
    if addresses.get(1).is_some() {
        trimmed["status"]["podIPs"] = addresses.clone();
    }
    trimmed.to_string().into()
}

/// A value in a [`StateUpdatePart`].
trait PartValue {
    /// Its size, in bytes.
    fn size(&self) -> usize;
}

impl PartValue for Bytes {
    fn size(&self) -> usize {
        self.len()
    }
}

impl PartValue for Record {
    fn size(&self) -> usize {
        self.value.len()
    }
}

/// Splits one message into parts. If `is_full_state` is true, `changes` holds all copied objects, and there is at least
/// one part. Otherwise there are no parts if nothing has changed.
fn split_into_parts<V: PartValue>(
    is_full_state: bool,
    changes: impl Iterator<Item = (String, Option<V>)>,
) -> impl Iterator<Item = StateUpdatePart<V>> {
    let mut changes = changes.peekable();
    let mut begins_full_state = is_full_state;
    let mut is_complete = !is_full_state && changes.peek().is_none();
    std::iter::from_fn(move || {
        if is_complete {
            return None;
        }
        let (mut part, mut bytes, began) = (Vec::new(), 0, Instant::now());
        while bytes < PART_BYTES_MAX
            && (part.is_empty() || began.elapsed() < PART_TIME_MAX)
            && part.len() < PART_OBJECTS_MAX
            && let Some((key, value)) = changes.next()
        {
            bytes += key.len() + value.as_ref().map_or(0, V::size);
            part.push((key, value));
        }
        is_complete = changes.peek().is_none();
        Some(StateUpdatePart {
            begins_full_state: std::mem::take(&mut begins_full_state),
            changes: part,
            is_last: is_complete,
        })
    })
}

/// Receives the copied objects from a member, for as long as this node has no replica.
pub struct Follower {
    /// Connects to members.
    pub network: Rc<dyn Network>,
    /// The actor that joined this node to the cluster. It provides the addresses of the members.
    pub joiner: Addr<Joiner>,
    /// This node's own replica, if it has one.
    pub cluster_view: watch::Receiver<Option<ClusterView>>,
    /// This node's cluster.
    pub cluster: watch::Receiver<Option<ClusterId>>,
    /// Used to pick a member at random.
    pub entropy: Entropy,
}

impl Follower {
    /// Starts the task, which runs until the node stops. Returns a channel with the newest received state.
    pub fn start(self) -> watch::Receiver<Option<View>> {
        let (publisher, receiver) = watch::channel(None);
        kagero_env::task::spawn(self.run(publisher));
        receiver
    }

    async fn run(mut self, publisher: watch::Sender<Option<View>>) {
        let mut mirror = Mirror::default();
        // Both waits fail when the node stops.
        while self.cluster.wait_for(Option::is_some).await.is_ok()
            && self.cluster_view.wait_for(Option::is_none).await.is_ok()
        {
            // The joiner fails to answer only while the node is stopping.
            let replicas = self.joiner.send(FindReplicas).await.unwrap_or_default();
            if !replicas.is_empty() {
                let address = &replicas[self.entropy.random_range(0..replicas.len())];
                let mut cluster_view = self.cluster_view.clone();
                tokio::select! {
                    () = follow(&*self.network, address, &mut mirror, &publisher) => {}
                    _ = cluster_view.wait_for(Option::is_some) => {
                        // Free the mirror, which would otherwise stay in memory next to the replica.
                        mirror = Mirror::default();
                        publisher.send_replace(None);
                    }
                }
            }
            tokio::time::sleep(RECONNECT_DELAY).await;
        }
    }
}

/// Receives changes from one member until the connection ends.
async fn follow(
    network: &dyn Network,
    address: &str,
    mirror: &mut Mirror,
    publisher: &watch::Sender<Option<View>>,
) {
    mirror.pending_changes.clear();
    let Ok((outbox, mut inbox)) = dial(network, address, None).await else {
        return;
    };
    if outbox.send(&FromDialler::WatchState).is_err() {
        return;
    }
    while let Some(Ok(FromListener::StateUpdate(part))) = inbox.next().await {
        if mirror.add_part(part) {
            publisher.send_replace(Some(mirror.store.view()));
        }
    }
}

/// A follower's copy of the state. When the follower switches to another member, the old copy stays in use until the
/// new member's state has arrived.
#[derive(Default)]
struct Mirror {
    store: Store,
    /// The changes of a message that has arrived only in part, by key.
    pending_changes: BTreeMap<String, Option<Bytes>>,
    /// Whether that message contains the whole state, and not only changes.
    is_full_state: bool,
}

impl Mirror {
    /// Adds a part of a message. After the last part, applies the message to the store and returns true.
    fn add_part(&mut self, part: StateUpdatePart) -> bool {
        if part.begins_full_state {
            self.pending_changes.clear();
            self.is_full_state = true;
        }
        self.pending_changes.extend(part.changes);
        if !part.is_last {
            return false;
        }
        let view = self.store.view();
        let mut changes = std::mem::take(&mut self.pending_changes);
        if std::mem::take(&mut self.is_full_state) {
            let old_keys: BTreeSet<_> = view.range("").map(|(key, _)| key.to_owned()).collect();
            for key in old_keys {
                changes.entry(key).or_insert(None);
            }
        }
        // An unchanged object keeps its revision, so that readers do not decode it again.
        changes.retain(|key, value| view.get(key).map(|record| &record.value) != value.as_ref());
        let operations: Vec<_> = changes
            .into_iter()
            .map(|(key, value)| match value {
                Some(value) => Operation::Put { key, value },
                None => Operation::Delete { key },
            })
            .collect();
        // `begin_epoch` is used because it applies operations directly, without a Raft command.
        self.store.begin_epoch(MIRROR_EPOCH, &operations);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(key: &str, value: Option<&str>) -> (String, Option<Bytes>) {
        (key.to_owned(), value.map(|value| value.to_owned().into()))
    }

    fn keys(mirror: &Mirror) -> Vec<String> {
        let view = mirror.store.view();
        view.range("").map(|(key, _)| key.to_owned()).collect()
    }

    #[test]
    fn a_part_ends_when_building_it_has_taken_long() {
        let slow_change = |_| {
            let began = Instant::now();
            while began.elapsed() < PART_TIME_MAX {}
            change("pods/a/b", None)
        };
        assert_eq!(split_into_parts(false, (0..3).map(slow_change)).count(), 2);
    }

    #[tokio::test(start_paused = true)]
    async fn a_full_state_replaces_the_mirror_and_unchanged_objects_keep_their_revision() {
        let mut mirror = Mirror::default();
        let objects = [change("nodes//a", Some("1")), change("nodes//b", Some("1"))];
        for part in split_into_parts(true, objects.into_iter()) {
            assert!(mirror.add_part(part));
        }
        let revision = |mirror: &Mirror| mirror.store.view().get("nodes//a").unwrap().mod_revision;
        let first_revision = revision(&mirror);
        // The revisions of epoch `n` start at `n << 40`.
        assert!(first_revision >= MIRROR_EPOCH << 40);
        for part in split_into_parts(false, [change("nodes//b", None)].into_iter()) {
            assert!(mirror.add_part(part));
        }
        assert_eq!(keys(&mirror), ["nodes//a"]);
        // Another member sends its whole state, in two parts.
        let large = "x".repeat(PART_BYTES_MAX);
        let objects = [
            change("nodes//a", Some("1")),
            change("nodes//c", Some(&large)),
            change("nodes//d", Some("1")),
        ];
        let parts = split_into_parts(true, objects.into_iter());
        let is_last_part: Vec<_> = parts.map(|part| mirror.add_part(part)).collect();
        assert_eq!(is_last_part, [false, true]);
        assert_eq!(keys(&mirror), ["nodes//a", "nodes//c", "nodes//d"]);
        assert_eq!(revision(&mirror), first_revision);
        assert!(
            split_into_parts::<Bytes>(false, std::iter::empty())
                .next()
                .is_none()
        );
    }

    #[test]
    fn a_follower_receives_only_allowed_kinds_and_trimmed_pods() {
        let pod = json!({
            "metadata": { "labels": { "app": "db" }, "annotations": { "a": "private" } },
            "spec": {
                "nodeName": "n1",
                "containers": [{ "image": "private", "env": [{ "value": "private" }], "ports": [{ "containerPort": 5432 }] }],
            },
            "status": { "podIP": "10.42.0.7", "podIPs": [{ "ip": "10.42.0.7" }, { "ip": "fd42::7" }], "phase": "Running", "message": "private" },
        });
        let pod = Bytes::from(pod.to_string());
        assert_eq!(filter_for_follower("pods/a/db", Some(&pod), false), None);
        let (_, trimmed) = filter_for_follower("pods/a/db", Some(&pod), true).unwrap();
        let trimmed = String::from_utf8(trimmed.unwrap().to_vec()).unwrap();
        assert!(
            trimmed.contains("5432")
                && trimmed.contains("10.42.0.7")
                && trimmed.contains("fd42::7")
                && !trimmed.contains("private")
        );
        for kind in kagero_resource::kinds::registry::kinds() {
            let key = kind.key(Some("a"), "b");
            let visible_kinds = [
                "clustertrustbundles",
                "endpointslices",
                "namespaces",
                "networkpolicies",
                "nodes",
                "pods",
                "runtimeclasses",
                "services",
            ];
            let is_visible = filter_for_follower(&key, Some(&pod), true).is_some();
            assert_eq!(is_visible, visible_kinds.contains(&kind.plural), "{key}");
        }
    }
}
