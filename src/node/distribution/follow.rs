//! Copies a small part of the state to nodes without a replica (workers), so that their pods can use the network.
//!
//! The copied objects are Nodes, Services, EndpointSlices, ClusterTrustBundles and RuntimeClasses. While any
//! NetworkPolicy exists, the policies, pods and namespaces are copied too. Any member of the Raft group can send these
//! objects (`follow/service.rs`). In this file, a *follower* is a node that receives these objects, and not a Raft
//! follower. The [`Follower`] keeps them in a local store, which its actors read like a replica.
//!
//! An attacker may control a worker, so these objects contain no Secret, no environment variable, and no ConfigMap
//! but `coredns-custom`. The leader sends such data to a worker only for the worker's own pods.
//!
//! Volumes and Ingresses need other objects, and need to write. Each of them is a *topic* with its own connection
//! (`follow/subscriber.rs`).

mod forwarder;
mod hub;
mod network_copy;
mod packing;
mod selection;
pub mod service;
pub mod subscriber;
mod topics;
mod worker_writes;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use actix::Addr;
use bytes::Bytes;
use kagero_interfaces::entropy::Entropy;
use kagero_interfaces::network::Network;
use kagero_protocol::dial::dial_to_follow;
use kagero_protocol::wire::{FromDialler, FromListener};
use kagero_protocol::workers::StateUpdatePart;
use kagero_raft::ClusterId;
use kagero_replica::raft::cluster_view::ClusterView;
use kagero_store::{Operation, Record, Store, View};
use rand::Rng;
use tokio::sync::watch;

use kagero_epochs::membership::joiner::Joiner;
use kagero_epochs::membership::joiner::apis::FindReplicas;

const PODS_PREFIX: &str = "pods/";
/// A message is sent in parts. A part is full at this size, in bytes, which is far below the size limit of a frame.
const PART_BYTES_MAX: usize = 1 << 20;
/// The number of objects at which a part is full.
const PART_OBJECTS_MAX: usize = 256;
/// The pause before a follower connects to another member.
const RECONNECT_DELAY: Duration = Duration::from_millis(500);
/// The epoch number of a follower's local store. The epoch (a cluster's generation) forms the high bits of each
/// revision. No cluster reaches this epoch, so a follower's revisions always differ from a replica's.
const MIRROR_EPOCH: u64 = 1 << 23;

/// Whether a node has a replica, and that replica has a leader.
fn has_leader(cluster_view: Option<&ClusterView>) -> bool {
    cluster_view.is_some_and(|current| current.soft_state.leader.is_some())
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
        let (mut part, mut bytes) = (Vec::new(), 0);
        while bytes < PART_BYTES_MAX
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
        kagero_interfaces::task::spawn(self.run(publisher));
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
    let Ok((outbox, mut inbox)) = dial_to_follow(network, address).await else {
        return;
    };
    outbox.relax();
    if outbox.send(&FromDialler::WatchState).is_err() {
        return;
    }
    while let Some(Ok(FromListener::StateUpdate(part))) = inbox.next().await {
        let part = match packing::unpacked(part) {
            Ok(part) => part,
            Err(error) => {
                return tracing::warn!(address, %error, "a member's update cannot be read");
            }
        };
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
    fn a_full_state_replaces_the_mirror_and_unchanged_objects_keep_their_revision() {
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
}
