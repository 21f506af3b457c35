//! [`Replica`] lets a node's own actors read and follow the cluster's state, on any node. [`StoreHandle`] reads
//! a member's newest state.
//!
//! A Raft member holds the whole state in memory. An actor on such a node reads the state that the node's Raft peer has
//! published, and decodes only the objects that the actor needs ([`Objects`]). On a node that is not a member, the
//! actor reads a *partial state*, which `follow.rs` receives from a member. A partial state has only the objects for
//! one job: the pods' network, volumes or Ingresses.
//!
//! A reader pays only for the kinds that it asks about. Several readers decode the same change, so large objects are
//! decoded on the pool.
//!
//! Changes that arrive while the actor is busy are merged into one update, so there is no queue that could overflow.
//!
//! ```ignore
//! let mut services = Objects::<Service>::new("services");
//! while let Some(state_update) = replica.next().await {
//!     for key in services.update(&state_update).await {
//!         // `services.get(&key)` is new, has changed, or is gone
//!     }
//! }
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use kagero_interfaces::worker_threads::WorkerThreads;
use kagero_protocol::registration;
use kagero_raft::PeerId;
use kagero_resource::ObjectKey;
use kagero_resource::cache::{hide_managed_fields, split_key};
use kagero_store::{Record, Revision, View};
use serde::de::DeserializeOwned;
use tokio::sync::watch;

use super::raft::cluster_view::ClusterView;
use super::task_budget::spend;

/// The delay after a change before the state is read. With this delay, a reader gets at most a hundred updates a second,
/// even if there are thousands of writes a second.
const DEBOUNCE_DELAY: Duration = Duration::from_millis(10);

/// The one way to read a lane's `cluster_view`. It sends no message, and lends out no guard: the lane that publishes
/// the state waits while a guard is held.
///
/// It is a trait because released structs have the channel itself as a field.
#[doc(hidden)]
pub trait StoreHandle {
    /// Looks at the newest state that has reached this lane; `None` if the node has no replica. `look` must be quick:
    /// for longer work, take the [`view`](Self::view).
    fn read<T>(&self, look: impl FnOnce(&ClusterView) -> T) -> Option<T>;

    /// Whether the node has a replica, and `condition` holds for it.
    fn is(&self, condition: impl FnOnce(&ClusterView) -> bool) -> bool {
        self.read(condition) == Some(true)
    }

    /// The newest objects, and Raft's state at the same moment.
    fn newest(&self) -> Option<ClusterView> {
        self.read(ClusterView::clone)
    }

    /// The newest objects.
    fn view(&self) -> Option<View> {
        self.read(|state| state.view.clone())
    }

    /// The newest objects, if `condition` holds at the same moment.
    fn view_if(&self, condition: impl FnOnce(&ClusterView) -> bool) -> Option<View> {
        self.read(|state| condition(state).then(|| state.view.clone()))?
    }

    /// Whether the node is a member, and so holds the whole state.
    fn has_replica(&self) -> bool {
        self.is(|_| true)
    }

    /// Whether this node leads, as far as this lane knows.
    fn is_leading(&self) -> bool {
        self.is(|state| state.soft_state.is_leading)
    }
}

impl StoreHandle for watch::Receiver<Option<ClusterView>> {
    fn read<T>(&self, look: impl FnOnce(&ClusterView) -> T) -> Option<T> {
        self.borrow().as_ref().map(look)
    }
}

impl StateUpdate {
    /// The changed keys of all kinds with their records; `None` if all of the state is new to the reader.
    pub fn changes(&self) -> Option<&BTreeMap<String, Option<Record>>> {
        let changes = self.changes_under("")?;
        let copies = changes.map(|(key, record)| (key.to_owned(), record.cloned()));
        Some(self.all_changes.get_or_init(|| copies.collect()))
    }

    /// Like [`Self::changes`] for one kind, such as `secrets/`. It costs nothing if only other kinds have changed.
    pub fn changes_under<'a>(
        &'a self,
        prefix: &'a str,
    ) -> Option<impl Iterator<Item = (&'a str, Option<&'a Record>)>> {
        Some(self.view.changes_under(prefix, self.earlier.as_ref()?))
    }

    /// Returns an update with the same state, in which every object counts as new.
    #[must_use]
    pub fn as_full_update(&self) -> Self {
        Self {
            view: self.view.clone(),
            earlier: None,
            all_changes: OnceLock::new(),
            workers: self.workers.clone(),
        }
    }
}

/// Reads the state of this node's replica.
///
/// While the node has no state there are no updates, and a reader keeps its previous data.
#[derive(Clone)]
pub struct Replica {
    cluster_view: watch::Receiver<Option<ClusterView>>,
    /// The state that `follow.rs` receives, for a node that is not a member.
    partial_state: Option<watch::Receiver<Option<View>>>,
    /// The revision below which states are skipped. `None` if `partial_state` counts its revisions by itself.
    revision_min: Option<Revision>,
    /// Whether `last_view` came from `partial_state`.
    was_partial: bool,
    /// The state in the last [`StateUpdate`]. The next state is compared with it to find the changes. `None` before the first
    /// update, and after a time in which the node had no state.
    last_view: Option<View>,
    /// The store key of this node's Node object, and the Raft id of this process. If set, states are skipped until this
    /// process has registered, that is, until the Node carries this id.
    registration: Option<(String, PeerId)>,
    /// Whether the registration has appeared in a state from the current source (`cluster_view` or `partial_state`).
    is_registered: bool,
    workers: WorkerThreads,
}

/// An update for a reader: the newest state, and its changes since the previous update.
pub struct StateUpdate {
    /// The newest state.
    pub view: View,
    /// The state of the previous update; `None` if all of the state is new to the reader.
    #[doc(hidden)]
    pub earlier: Option<View>,
    all_changes: OnceLock<BTreeMap<String, Option<Record>>>,
    /// Where [`Objects`] decodes the large objects.
    workers: WorkerThreads,
}

impl Replica {
    /// Creates a reader of the state that the node's Raft peer publishes. [`Objects`] decodes large objects on `workers`.
    pub fn new(cluster_view: watch::Receiver<Option<ClusterView>>, workers: WorkerThreads) -> Self {
        Self {
            workers,
            cluster_view,
            partial_state: None,
            revision_min: None,
            was_partial: false,
            last_view: None,
            registration: None,
            is_registered: false,
        }
    }

    /// Sets the state to read while the node is not a member.
    #[must_use]
    pub fn with_fallback(self, partial_state: watch::Receiver<Option<View>>) -> Self {
        Self {
            partial_state: Some(partial_state),
            ..self
        }
    }

    /// Sets a partial state that has the cluster's own revisions (`follow/subscriber.rs`). The reader gets the newer one
    /// of that state and the replica, and never a state that is older than its previous one.
    #[must_use]
    pub fn with_topic(self, partial_state: watch::Receiver<Option<View>>) -> Self {
        Self {
            revision_min: Some(0),
            ..self.with_fallback(partial_state)
        }
    }

    /// Skips the states from before this process registered its Node. A new process sees such old states while it catches
    /// up. The old states may lack Services and policies that are already in effect on the machine.
    #[must_use]
    pub fn after_registration(self, node: &str, id: PeerId) -> Self {
        Self {
            registration: Some((format!("nodes//{node}"), id)),
            ..self
        }
    }

    /// Whether a state is older than `revision_min`, or than this process's registration.
    fn is_too_old(&mut self, view: &View) -> bool {
        if let Some(revision_min) = &mut self.revision_min {
            if view.revision() < *revision_min {
                return true;
            }
            *revision_min = view.revision();
        }
        let Some((key, id)) = self.registration.as_ref().filter(|_| !self.is_registered) else {
            return false;
        };
        let node = view
            .get(key)
            .and_then(|record| registration::decode_registered_node(&record.value));
        self.is_registered = node.is_some_and(|(_, incarnation, _)| incarnation == *id);
        !self.is_registered
    }

    /// Returns the newest state, and whether it comes from `partial_state`.
    fn newest(&mut self) -> (Option<View>, bool) {
        let cluster_view = self.cluster_view.borrow_and_update();
        let whole_state = cluster_view
            .as_ref()
            .map(|cluster_view| cluster_view.view.clone());
        let Some(partial_state) = &mut self.partial_state else {
            return (whole_state, false);
        };
        let partial_state = partial_state.borrow_and_update();
        let revision = |view: &Option<View>| view.as_ref().map(View::revision);
        let is_newer =
            self.revision_min.is_some() && revision(&partial_state) > revision(&whole_state);
        if whole_state.is_none() || is_newer {
            (partial_state.clone(), true)
        } else {
            (whole_state, false)
        }
    }

    /// Waits for a change. `None` if the node stops.
    async fn changed(&mut self) -> Option<()> {
        let Some(partial_state) = &mut self.partial_state else {
            return self.cluster_view.changed().await.ok();
        };
        tokio::select! {
            changed = self.cluster_view.changed() => changed.ok(),
            changed = partial_state.changed() => changed.ok(),
        }
    }

    /// Waits until the state has changed since the previous update. Returns `None` if the node stops.
    pub async fn next(&mut self) -> Option<StateUpdate> {
        loop {
            let (view, is_partial) = self.newest();
            if std::mem::replace(&mut self.was_partial, is_partial) != is_partial {
                // The two sources have different objects, so their states are not compared.
                (self.last_view, self.is_registered) = (None, false);
            }
            let view = view.filter(|view| !self.is_too_old(view));
            let is_new = |view: &View| {
                let last_revision = self.last_view.as_ref().map(View::revision);
                last_revision != Some(view.revision())
            };
            match view {
                Some(view) if is_new(&view) => {
                    let earlier = self.last_view.replace(view.clone());
                    return Some(StateUpdate {
                        view,
                        earlier,
                        all_changes: OnceLock::new(),
                        workers: self.workers.clone(),
                    });
                }
                Some(_) => {}
                // Drop the last state, so that a whole outdated state does not stay in memory.
                None => self.last_view = None,
            }
            self.changed().await?;
            tokio::time::sleep(DEBOUNCE_DELAY).await;
        }
    }
}

/// The objects of one kind, decoded. The type `T` needs to declare only the fields that the reader uses.
/// `managedFields` is never decoded.
///
/// Invariant: `by_key` matches the objects under `prefix` in the last [`StateUpdate`]. The exception is an object that
/// cannot be decoded: such an object keeps its last readable value.
#[derive(Debug)]
pub struct Objects<T> {
    prefix: &'static str,
    by_key: BTreeMap<ObjectKey, (Revision, Arc<T>)>,
    /// Removes the parts of a decoded object that the reader does not use.
    trim: fn(&mut T),
    /// Whether a write has left an object as it was.
    is_same: fn(&T, &T) -> bool,
}

impl<T: DeserializeOwned + Send + 'static> Objects<T> {
    /// Creates an empty set. `prefix` is the kind's key prefix, `<plural>[.<group>]`, e.g. `ingresses.networking.k8s.io`.
    pub fn new(prefix: &'static str) -> Self {
        Self {
            prefix,
            by_key: BTreeMap::new(),
            trim: |_| {},
            is_same: |_, _| false,
        }
    }

    /// Calls `trim` on each object before it is kept. A reader may decode an object long after the write was accepted,
    /// when it is too late for the leader to refuse the write for lack of memory.
    #[must_use]
    pub fn trimmed_by(self, trim: fn(&mut T)) -> Self {
        Self { trim, ..self }
    }

    /// Does not count an object as changed if the fields that the reader keeps are the same.
    #[must_use]
    pub fn ignoring_other_fields(self) -> Self
    where
        T: PartialEq,
    {
        let is_same = T::eq;
        Self { is_same, ..self }
    }

    /// Applies an update. Returns the keys of the objects that were added, changed or deleted.
    pub async fn update(&mut self, state_update: &StateUpdate) -> BTreeSet<ObjectKey> {
        let mut changed = BTreeSet::new();
        let prefix = format!("{}/", self.prefix);
        for (key, record) in self.changed_records(state_update, &prefix) {
            changed.extend(self.set(key, record, &state_update.workers).await);
            spend(record.map_or(0, |record| record.value.len())).await;
        }
        changed
    }

    /// The records that may differ from the decoded objects, by key. `None` means that the object was deleted.
    fn changed_records<'a>(
        &self,
        state_update: &'a StateUpdate,
        prefix: &'a str,
    ) -> BTreeMap<ObjectKey, Option<&'a Record>> {
        let Some(changes) = state_update.changes_under(prefix) else {
            // The whole state is new. Mark all decoded objects as deleted, and then overwrite the entries of the
            // objects that still exist.
            let old_keys = self.by_key.keys().map(|key| (key.clone(), None));
            let current_records = state_update.view.range(prefix);
            let current_records =
                current_records.filter_map(|(key, record)| Some((split_key(key)?.1, Some(record))));
            return old_keys.chain(current_records).collect();
        };
        changes
            .filter_map(|(key, record)| Some((split_key(key)?.1, record)))
            .collect()
    }

    /// Sets or removes one object. Returns its key if it has changed.
    async fn set(
        &mut self,
        key: ObjectKey,
        record: Option<&Record>,
        workers: &WorkerThreads,
    ) -> Option<ObjectKey> {
        let Some(record) = record else {
            return self.by_key.remove(&key).map(|_| key);
        };
        // Each write has its own revision, so an object with the same revision has not changed.
        if self.by_key.get(&key).map(|(revision, _)| *revision) == Some(record.mod_revision) {
            return None;
        }
        let (json, trim) = (record.value.clone(), self.trim);
        let decode = move || {
            let decoded = serde_json::from_slice::<T>(&hide_managed_fields(&json));
            let mut object = decoded.map_err(|error| error.to_string())?;
            trim(&mut object);
            Ok(object)
        };
        let decoded = workers.run(record.value.len(), decode).await;
        match decoded.unwrap_or_else(|panicked| Err(panicked.to_string())) {
            Ok(object) => {
                let is_same = self
                    .get(&key)
                    .is_some_and(|old| (self.is_same)(old, &object));
                let object = (record.mod_revision, Arc::new(object));
                self.by_key.insert(key.clone(), object);
                (!is_same).then_some(key)
            }
            Err(error) => {
                tracing::error!(kind = self.prefix, %key, %error, "a stored object cannot be read and is ignored");
                None
            }
        }
    }

    /// One object.
    pub fn get(&self, key: &ObjectKey) -> Option<&Arc<T>> {
        self.by_key.get(key).map(|(_, object)| object)
    }

    /// All objects, by key.
    pub fn iter(&self) -> impl Iterator<Item = (&ObjectKey, &Arc<T>)> {
        self.by_key.iter().map(|(key, (_, object))| (key, object))
    }
}

#[cfg(test)]
mod tests {
    use kagero_protocol::testing::contact;
    use kagero_raft::{PeerId, Role};
    use kagero_resource::Verb;
    use kagero_store::Store;
    use serde::Deserialize;

    use super::*;
    use crate::testing::store;

    #[derive(Debug, PartialEq, Deserialize)]
    struct Thing {
        colour: String,
    }

    #[test]
    fn the_handle_reads_the_newest_state_and_hides_no_change_from_a_waiter() {
        let (publisher, handle) = watch::channel(None);
        assert!(!handle.has_replica() && !handle.is_leading() && handle.view().is_none());
        let mut state = Store::new();
        for (role, leads) in [(Role::Leader, true), (Role::Follower, false)] {
            store::write(&mut state, "things.example/a/one", Some("{}"));
            publisher.send_replace(Some(store::published(&state, PeerId(1), role)));
            assert_eq!(handle.view().unwrap().revision(), state.revision());
            assert_eq!((handle.has_replica(), handle.is_leading()), (true, leads));
            assert_eq!(handle.view_if(|_| leads).is_some(), leads);
            assert!(handle.has_changed().unwrap());
        }
    }

    /// A test node: its store, its `Replica`, and the objects that an actor has decoded from the replica.
    struct Node {
        store: Store,
        cluster_view: watch::Sender<Option<ClusterView>>,
        replica: Replica,
        things: Objects<Thing>,
    }

    impl Node {
        fn new() -> Self {
            let (cluster_view, reader) = watch::channel(None);
            Self {
                store: Store::new(),
                cluster_view,
                replica: Replica::new(reader, WorkerThreads::none()),
                things: Objects::new("things.example"),
            }
        }

        fn write(&mut self, key: &str, value: Option<&str>) {
            store::write(&mut self.store, key, value);
        }

        fn publish(&self) {
            let published = store::published(&self.store, PeerId(1), Role::Follower);
            self.cluster_view.send_replace(Some(published));
        }

        /// Waits for the next update. Returns the keys that changed, and the colours of all objects.
        async fn read(&mut self) -> (Vec<String>, Vec<String>) {
            let state_update = self.replica.next().await.unwrap();
            let changed = self.things.update(&state_update).await;
            let colours = self.things.iter().map(|(_, thing)| thing.colour.clone());
            (
                changed.iter().map(ToString::to_string).collect(),
                colours.collect(),
            )
        }
    }

    fn expected(changed: &[&str], colours: &[&str]) -> (Vec<String>, Vec<String>) {
        let owned = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect();
        (owned(changed), owned(colours))
    }

    #[tokio::test(start_paused = true)]
    async fn states_older_than_the_registration_are_skipped_again_when_the_source_changes() {
        let node_json_with_id = |id| {
            let Verb::Create(node) = registration::register(None, PeerId(id), &contact(1)).verb
            else {
                panic!("expected a create request");
            };
            node.to_string()
        };
        let mut partial_store = Store::new();
        store::write(&mut partial_store, "nodes//n1", Some(&node_json_with_id(2)));
        let (_sender, partial_state) = watch::channel(Some(partial_store.view()));
        let mut node = Node::new();
        node.replica = node
            .replica
            .with_fallback(partial_state)
            .after_registration("n1", PeerId(2));
        assert!(node.replica.next().await.is_some());
        for (id, should_be_read) in [(1, false), (2, true)] {
            node.write("nodes//n1", Some(&node_json_with_id(id)));
            node.publish();
            let read = tokio::time::timeout(Duration::from_secs(1), node.replica.next()).await;
            assert_eq!(read.is_ok(), should_be_read, "incarnation {id}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_reader_of_a_topic_gets_the_newer_source_and_never_goes_back() {
        let (topic, partial_state) = watch::channel(None);
        let mut node = Node::new();
        node.replica = node.replica.with_topic(partial_state);
        node.write("things.example/a/one", Some(r#"{"colour": "red"}"#));
        node.publish();
        assert_eq!(node.read().await, expected(&["a/one"], &["red"]));
        // The node is dropped from Raft without notice, so its replica stands still.
        node.write("things.example/a/one", Some(r#"{"colour": "blue"}"#));
        topic.send_replace(Some(node.store.view()));
        assert_eq!(node.read().await, expected(&["a/one"], &["blue"]));
        topic.send_replace(None);
        let waiting = tokio::time::timeout(Duration::from_secs(60), node.replica.next()).await;
        assert!(waiting.is_err(), "the old replica is not read again");
        node.write("things.example/a/one", Some(r#"{"colour": "grey"}"#));
        node.publish();
        assert_eq!(node.read().await, expected(&["a/one"], &["grey"]));
    }

    #[tokio::test(start_paused = true)]
    async fn managed_fields_and_trimmed_parts_are_not_kept() {
        use k8s_openapi::api::core::v1::ConfigMap;

        let mut node = Node::new();
        let metadata = serde_json::json!({"labels": {"managedFields": "a"}, "managedFields": [{}]});
        let stored = serde_json::json!({"metadata": metadata, "data": {"a": "b"}});
        node.write("configmaps/a/one", Some(&stored.to_string()));
        node.publish();
        let mut maps = Objects::<ConfigMap>::new("configmaps").trimmed_by(|map| map.data = None);
        maps.update(&node.replica.next().await.unwrap()).await;
        let map = maps.get(&ObjectKey::new("a", "one")).unwrap();
        assert!(map.metadata.managed_fields.is_none() && map.data.is_none());
        assert_eq!(map.metadata.labels.as_ref().unwrap()["managedFields"], "a");
    }

    /// Regression test: two readers of 50 large Nodes kept a follower's thread busy, and its clients waited for 4 s.
    #[tokio::test]
    async fn large_objects_are_decoded_on_a_worker_thread() {
        let mut node = Node::new();
        node.replica.workers = WorkerThreads::with_threads();
        node.things = node.things.trimmed_by(|thing| {
            let thread = std::thread::current();
            thing.colour = thread.name().unwrap().starts_with("worker").to_string();
        });
        let large = serde_json::json!({"colour": "a".repeat(1 << 20)});
        node.write("things.example/a/large", Some(&large.to_string()));
        node.write("things.example/a/small", Some(r#"{"colour": "red"}"#));
        node.publish();
        let (_, ran_on_worker) = node.read().await;
        assert_eq!(ran_on_worker, ["true", "false"]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_reader_sees_the_changes_of_its_own_kind_only() {
        let mut node = Node::new();
        node.write("things.example/a/one", Some(r#"{"colour": "red"}"#));
        node.write("things.example/a/two", Some(r#"{"colour": "blue"}"#));
        node.write("things.examples/a/no", Some(r#"{"colour": "pink"}"#));
        node.publish();
        assert_eq!(
            node.read().await,
            expected(&["a/one", "a/two"], &["red", "blue"])
        );
        node.write("pods/a/one", Some("{}"));
        node.publish();
        assert_eq!(node.read().await, expected(&[], &["red", "blue"]));
        node.write("things.example/a/two", Some(r#"{"colour": "grey"}"#));
        node.write("things.example/a/one", None);
        node.publish();
        assert_eq!(node.read().await, expected(&["a/one", "a/two"], &["grey"]));
        node.write("things.example/a/two", Some("nonsense"));
        node.publish();
        assert_eq!(
            node.read().await,
            expected(&[], &["grey"]),
            "an unreadable object keeps its last value"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_reader_can_ignore_the_fields_that_it_does_not_keep() {
        let mut node = Node::new();
        node.things = node.things.ignoring_other_fields();
        for (colour, size, changes) in [("red", 1, 1), ("red", 2, 0), ("blue", 2, 1)] {
            let thing = serde_json::json!({"colour": colour, "size": size});
            node.write("things.example/a/one", Some(&thing.to_string()));
            node.publish();
            assert_eq!(node.read().await.0.len(), changes, "{thing}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_that_rejoins_sees_the_changes_it_missed() {
        let mut node = Node::new();
        node.write("things.example/a/one", Some(r#"{"colour": "red"}"#));
        node.write("things.example/a/two", Some(r#"{"colour": "blue"}"#));
        node.publish();
        node.read().await;
        node.cluster_view.send_replace(None);
        let waiting = tokio::time::timeout(Duration::from_secs(60), node.replica.next()).await;
        assert!(waiting.is_err(), "there is nothing to read");
        assert_eq!(
            node.things.iter().count(),
            2,
            "the decoded objects are kept"
        );
        assert!(
            node.replica.last_view.is_none(),
            "the old state is not kept in memory"
        );
        node.write("things.example/a/one", None);
        let snapshot = node.store.snapshot().encode();
        node.store = Store::restore(&snapshot).unwrap();
        node.publish();
        assert_eq!(node.read().await, expected(&["a/one"], &["blue"]));
    }
}
