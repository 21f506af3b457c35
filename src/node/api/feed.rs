//! A [`Feed`] carries the newest state and its changes from Raft's lane to the `StoreService` of another lane.
//!
//! It holds one update, to which later ones are added. So Raft never waits for a lane, a slow lane keeps no old states
//! in memory, and a busy one wakes once for many commits.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use actix::Message;
use kagero_replica::raft::cluster_view::ClusterView;
use kagero_store::Event;
use tokio::sync::Notify;

use super::leader_client::commit_window::count_objects;
use super::watchers::event_bytes;

/// A feed is full when its changes take this many bytes. All feeds share the memory of a change.
const BYTES_MAX: u64 = 32 << 20;
/// A change counts at least this much for each of its JSON objects, because the reader will decode them.
const BYTES_PER_OBJECT_MIN: u64 = 256;
/// A full feed still takes writes of this size, such as Leases and deletions, until it is twice as full.
const SMALL_WRITE_BYTES: usize = 4 << 10;

/// What has happened since the previous update.
#[derive(Clone, Default, Message)]
#[rtype(result = "()")]
pub(super) struct Update {
    /// `None` while the reader has no state.
    pub(super) cluster_view: Option<ClusterView>,
    pub(super) changes: Vec<Arc<Vec<Event>>>,
    /// Whether changes are missing, so that watches must start again.
    pub(super) has_gap: bool,
    /// How much one commit's update fills a replica's feed, and a leader's.
    weights: [u64; 2],
}

impl Update {
    /// The update for one commit.
    pub(super) fn new(state: ClusterView, events: Arc<Vec<Event>>, has_gap: bool) -> Self {
        let bytes = event_bytes(&events);
        let records = events.iter().flat_map(|event| &event.current);
        let decoded = records.filter(|_| state.soft_state.is_leading);
        let objects = count_objects(decoded.map(|record| &record.value)) as u64;
        Self {
            cluster_view: Some(state),
            changes: Vec::from_iter((!events.is_empty()).then_some(events)),
            has_gap,
            weights: [bytes, bytes.max(objects * BYTES_PER_OBJECT_MIN)],
        }
    }

    /// The reader loses its state.
    pub(super) fn no_state() -> Self {
        Self {
            has_gap: true,
            ..Self::default()
        }
    }

    /// All changes, in order.
    pub(super) fn events(&self) -> Arc<Vec<Event>> {
        match &self.changes[..] {
            [only] => only.clone(),
            all => Arc::new(
                all.iter()
                    .flat_map(|events| events.iter().cloned())
                    .collect(),
            ),
        }
    }
}

/// Clones are the same feed, which has one reader.
#[derive(Clone)]
pub struct Feed {
    pub(super) is_for_leader: bool,
    slot: Arc<Mutex<Slot>>,
    filled: Arc<Notify>,
}

#[derive(Default)]
struct Slot {
    update: Option<Update>,
    bytes: u64,
    /// Whether the last update that was added has a state.
    has_state: bool,
}

impl Feed {
    /// A feed for watches and reads. When it is full, it drops its changes: the watches end, and their clients list again.
    pub fn for_replica() -> Self {
        Self {
            is_for_leader: false,
            slot: Arc::default(),
            filled: Arc::default(),
        }
    }

    /// A feed that has a state only while this node leads. It drops no change of a term, so the Raft peer must refuse
    /// the clients' writes for which it has no [room](Self::has_room).
    pub fn for_leader() -> Self {
        Self {
            is_for_leader: true,
            ..Self::for_replica()
        }
    }

    /// Whether the reader keeps up well enough for a write of this size.
    pub fn has_room(&self, write_bytes: usize) -> bool {
        let bytes = self.slot().bytes;
        bytes < BYTES_MAX || (write_bytes < SMALL_WRITE_BYTES && bytes < 2 * BYTES_MAX)
    }

    pub(super) fn add(&self, update: &Update) {
        let is_wanted = |state: &ClusterView| !self.is_for_leader || state.soft_state.is_leading;
        let has_state = update.cluster_view.as_ref().is_some_and(is_wanted);
        let mut slot = self.slot();
        if !std::mem::replace(&mut slot.has_state, has_state) && !has_state {
            return;
        }
        if !has_state || update.has_gap || (slot.bytes >= BYTES_MAX && !self.is_for_leader) {
            (slot.update, slot.bytes) = (Some(Update::no_state()), 0);
        }
        if has_state {
            slot.bytes += update.weights[usize::from(self.is_for_leader)];
            let waiting = slot.update.get_or_insert_default();
            waiting.cluster_view.clone_from(&update.cluster_view);
            waiting.changes.extend_from_slice(&update.changes);
        }
        drop(slot);
        self.filled.notify_one();
    }

    pub(super) async fn next(&self) -> Update {
        loop {
            self.filled.notified().await;
            let mut slot = self.slot();
            slot.bytes = 0;
            if let Some(update) = slot.update.take() {
                return update;
            }
        }
    }

    fn slot(&self) -> MutexGuard<'_, Slot> {
        self.slot.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
