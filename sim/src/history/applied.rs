//! [`AppliedHistory`]: every change that the replicas applied. The checkers compare it with what clients saw.
//!
//! Each node's changes are read directly from the actor that feeds its API's watches. A replica may skip entries by
//! loading a snapshot, but some replica applies each entry, so no revision is missing. If there is a gap,
//! [`AppliedHistory::gaps`] returns it and the run fails, because requests in the gap cannot be checked.
//!
//! A recovery or a restore starts a new epoch (a generation of the cluster). It begins with a survivor's state or with
//! a snapshot, so the last changes of the previous epoch may be missing. The initial state is part of the history
//! ([`AppliedHistory::initial_states`]), as if every object had changed at once.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use actix::Recipient;
use kagero_protocol::messages::Watch;
use kagero_raft::{Index, PeerId, Term};
use kagero_replica::raft::cluster_view::ClusterView;
use kagero_store::{Event, Record, Revision};
use serde_json::Value;
use tokio::sync::watch;

use crate::clients::watchers::parse_gone_revision;
use crate::history::epochs::{
    AppliedProgress, EpochStart, Fingerprint, Fnv, StoreFingerprints, epoch_of, first_revision,
};
use crate::world::World;

/// Key prefix of the "watched objects": the ConfigMaps that clients write and watch.
pub const WATCHED_PREFIX: &str = "configmaps/default/";
/// Key prefix of the scenarios' pods.
pub const POD_PREFIX: &str = "pods/default/";
/// Key prefix of the scenarios' PodDisruptionBudgets.
pub const BUDGET_PREFIX: &str = "poddisruptionbudgets.policy/default/";
/// Pause before another attempt to watch a replica that refused because it is being replaced.
const WATCH_RETRY_DELAY_MS: u64 = 50;

/// The part of a ConfigMap that checkers compare, besides its name.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Content {
    /// `metadata.labels`.
    pub labels: BTreeMap<String, String>,
    /// `data`.
    pub data: BTreeMap<String, String>,
}

impl Content {
    /// Reads the content from an object's JSON.
    pub fn of(object: &Value) -> Self {
        let map = |value: &Value| -> BTreeMap<String, String> {
            let entries = value.as_object().into_iter().flatten();
            let texts =
                entries.filter_map(|(key, value)| Some((key.clone(), value.as_str()?.to_owned())));
            texts.collect()
        };
        Self {
            labels: map(&object["metadata"]["labels"]),
            data: map(&object["data"]),
        }
    }
}

/// An object at some revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObjectState {
    /// The revision of its last change.
    pub revision: Revision,
    /// Its content.
    pub content: Rc<Content>,
}

/// One change of one watched object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The revision of the change.
    pub revision: Revision,
    /// The object's name.
    pub name: String,
    /// The state before; `None` if the object did not exist.
    pub previous: Option<ObjectState>,
    /// The state after; `None` if the object was deleted.
    pub current: Option<ObjectState>,
}

/// Two replicas applied different changes at the same revision.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{node} and {first} applied different changes at revision {revision}")]
pub struct ChangesDiffer {
    /// The revision.
    pub revision: Revision,
    /// The replica that applied it first.
    pub first: String,
    /// The replica that differs.
    pub node: String,
}

/// Everything that replicas applied, by revision.
///
/// Invariant: it holds either all changes of a revision or none.
#[derive(Debug, Default)]
pub struct AppliedHistory {
    revisions: BTreeMap<Revision, AppliedRevision>,
    initial_states: BTreeMap<Revision, InitialState>,
    /// Like `initial_states`, but with the whole store, as replicas showed it.
    epoch_starts: BTreeMap<Revision, EpochStart>,
    /// Maps (epoch, log index) to (lowest term of a replica that had applied that entry, revision after the entry).
    revision_by_entry: BTreeMap<(u64, Index), (Term, Revision)>,
    /// The newest revision that each process was seen at, by epoch.
    newest_by_process: BTreeMap<(u64, PeerId), Revision>,
    /// A floor is the revision after which a replica's watch history begins, because the replica loaded a snapshot.
    floors: BTreeSet<Revision>,
    /// The newest revision in any response to a client, even if no watched object changed at that revision.
    newest_in_responses: Revision,
}

/// The watched objects with which a later epoch begins, by name.
pub type InitialState = BTreeMap<String, ObjectState>;

#[derive(Debug)]
struct AppliedRevision {
    first_node: String,
    digest: u64,
    changes: Vec<Change>,
    /// All keys that were changed, with their new records.
    key_changes: Vec<KeyChange>,
    pod_and_budget_events: Vec<Event>,
    size: HistorySize,
}

/// The size of changes in a watch history, computed in the same way as in the product.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HistorySize {
    /// Number of events.
    pub events: usize,
    /// Number of bytes.
    pub bytes: usize,
}

impl HistorySize {
    /// Size of an event without its key and its previous value (`EVENT_OVERHEAD_BYTES` of the product's history).
    const OVERHEAD_BYTES: usize = size_of::<Event>() + 3 * 32;

    fn of(events: &[Event]) -> Self {
        let event_bytes = |event: &Event| {
            let previous_bytes = event.previous.as_ref().map_or(0, |old| old.value.len());
            Self::OVERHEAD_BYTES + event.key.len() + previous_bytes
        };
        Self {
            events: events.len(),
            bytes: events.iter().map(event_bytes).sum(),
        }
    }
}

/// A key with the fingerprint of its new record; `None` if the key was deleted.
type KeyChange = (Arc<str>, Option<Fingerprint>);

impl AppliedHistory {
    /// Adds all changes of one revision that a replica applied. Returns whether they are new.
    pub fn add(&mut self, node: &str, events: &[Event]) -> Result<bool, ChangesDiffer> {
        let Some(first) = events.first() else {
            return Ok(false);
        };
        let changes = events.iter().filter_map(watched_change).collect();
        let key_change = |event: &Event| {
            (
                event.key.clone(),
                event.current.as_ref().map(Fingerprint::of),
            )
        };
        let key_changes = events.iter().map(key_change).collect();
        let is_pod_or_budget = |event: &&Event| {
            event.key.starts_with(POD_PREFIX) || event.key.starts_with(BUDGET_PREFIX)
        };
        let size = HistorySize::of(events);
        let applied = AppliedRevision {
            first_node: node.to_owned(),
            digest: digest(events),
            changes,
            key_changes,
            pod_and_budget_events: events.iter().filter(is_pod_or_budget).cloned().collect(),
            size,
        };
        self.insert(node, first.revision, applied)
    }

    /// Adds one change that a watcher received; a watcher does not see the other changes of that revision. Returns
    /// whether the change is new.
    pub fn add_watched_change(
        &mut self,
        node: &str,
        change: Change,
    ) -> Result<bool, ChangesDiffer> {
        let mut digest = Fnv::default();
        digest.feed(format!("{change:?}").as_bytes());
        let revision = change.revision;
        let applied = AppliedRevision {
            first_node: node.to_owned(),
            digest: digest.0,
            changes: vec![change],
            key_changes: Vec::new(),
            pod_and_budget_events: Vec::new(),
            size: HistorySize::default(),
        };
        self.insert(node, revision, applied)
    }

    fn insert(
        &mut self,
        node: &str,
        revision: Revision,
        applied: AppliedRevision,
    ) -> Result<bool, ChangesDiffer> {
        if let Some(first) = self.revisions.get(&revision) {
            if first.digest == applied.digest {
                return Ok(false);
            }
            return Err(ChangesDiffer {
                revision,
                first: first.first_node.clone(),
                node: node.to_owned(),
            });
        }
        self.revisions.insert(revision, applied);
        Ok(true)
    }

    /// Adds the watched objects with which an epoch began, as one replica has them. Returns whether they are new.
    pub fn add_initial_state(
        &mut self,
        node: &str,
        revision: Revision,
        initial_state: InitialState,
    ) -> Result<bool, ChangesDiffer> {
        match self.initial_states.get(&revision) {
            None => {
                self.initial_states.insert(revision, initial_state);
                Ok(true)
            }
            Some(first) if *first == initial_state => Ok(false),
            Some(_) => Err(ChangesDiffer {
                revision,
                first: "another".to_owned(),
                node: node.to_owned(),
            }),
        }
    }

    /// Adds the whole state with which an epoch began, as one replica has it. Returns whether it is new.
    pub fn add_epoch_start(
        &mut self,
        node: &str,
        revision: Revision,
        epoch_start: EpochStart,
    ) -> Result<bool, ChangesDiffer> {
        if let Some(first) = self.epoch_starts.get(&revision)
            && *first != epoch_start
        {
            return Err(ChangesDiffer {
                revision,
                first: "another".to_owned(),
                node: node.to_owned(),
            });
        }
        let is_new = self.add_initial_state(node, revision, epoch_start.watched.clone())?;
        self.epoch_starts.insert(revision, epoch_start);
        Ok(is_new)
    }

    /// The whole state with which each later epoch began, by its first revision.
    pub fn epoch_starts(&self) -> &BTreeMap<Revision, EpochStart> {
        &self.epoch_starts
    }

    /// Records how far a replica had applied its log.
    pub fn record_progress(&mut self, progress: AppliedProgress) {
        let entry = (progress.epoch, progress.applied);
        let slot = self.revision_by_entry.entry(entry);
        let (term, _) = slot.or_insert((progress.term, progress.revision));
        *term = progress.term.min(*term);
    }

    /// The index and revision of the last entry up to `index` that some replica was seen to have applied. Only replicas
    /// whose term was at most `term` count.
    pub fn last_applied(&self, epoch: u64, term: Term, index: Index) -> Option<(Index, Revision)> {
        let mut entries = self.revision_by_entry.range((epoch, 0)..=(epoch, index));
        entries
            .rfind(|(_, (seen_term, _))| *seen_term <= term)
            .map(|((_, index), (_, revision))| (*index, *revision))
    }

    /// Records that a process was seen at this revision.
    pub fn record_process_revision(&mut self, id: PeerId, revision: Revision) {
        let newest = self
            .newest_by_process
            .entry((epoch_of(revision), id))
            .or_default();
        *newest = revision.max(*newest);
    }

    /// The newest revision of `epoch` that a process was seen at, or 0. `incarnation` is the process's Raft id as text.
    pub fn newest_revision(&self, epoch: u64, incarnation: &str) -> Revision {
        let range = (epoch, PeerId(u64::MIN))..=(epoch, PeerId(u64::MAX));
        let mut processes = self.newest_by_process.range(range);
        processes
            .find(|((_, id), _)| id.to_string() == incarnation)
            .map_or(0, |(_, revision)| *revision)
    }

    /// Records that a replica's history begins after this revision.
    pub fn add_floor(&mut self, revision: Revision) {
        self.floors.insert(revision);
    }

    /// The revisions after which replicas' histories begin.
    pub fn floors(&self) -> &BTreeSet<Revision> {
        &self.floors
    }

    /// The size of all changes after a revision.
    pub fn size_since(&self, after: Revision) -> HistorySize {
        let later = self.revisions.range(after + 1..);
        later.fold(HistorySize::default(), |sum, (_, applied)| HistorySize {
            events: sum.events + applied.size.events,
            bytes: sum.bytes + applied.size.bytes,
        })
    }

    /// The whole store at a revision.
    pub fn store_at(&self, revision: Revision) -> StoreFingerprints {
        let latest_start = self.epoch_starts.range(..=revision).next_back();
        let (start_revision, mut store) = latest_start
            .map_or_else(Default::default, |(start_revision, epoch_start)| {
                (*start_revision, epoch_start.store.clone())
            });
        for (_, applied) in self.revisions.range(start_revision..=revision) {
            apply_key_changes(&mut store, &applied.key_changes);
        }
        store
    }

    /// Applies the changes of `revision` to `store`. Returns false if no replica was seen applying that revision.
    pub fn advance(&self, store: &mut StoreFingerprints, revision: Revision) -> bool {
        let applied = self.revisions.get(&revision);
        applied
            .map(|applied| apply_key_changes(store, &applied.key_changes))
            .is_some()
    }

    /// The watched objects with which each later epoch began, by its first revision.
    pub fn initial_states(&self) -> &BTreeMap<Revision, InitialState> {
        &self.initial_states
    }

    /// The watched objects at a revision, by name.
    pub fn objects_at(&self, revision: Revision) -> BTreeMap<&str, &ObjectState> {
        let initial_state = self.initial_states.range(..=revision).next_back();
        let (start_revision, initial_state) = initial_state.unzip();
        let initial_state = initial_state.into_iter().flatten();
        let mut objects: BTreeMap<&str, &ObjectState> = initial_state
            .map(|(name, state)| (name.as_str(), state))
            .collect();
        for change in self.changes(start_revision.copied().unwrap_or_default(), revision) {
            match &change.current {
                Some(state) => objects.insert(&change.name, state),
                None => objects.remove(change.name.as_str()),
            };
        }
        objects
    }

    /// The changes of watched objects after one revision and up to another, in order.
    pub fn changes(&self, after: Revision, up_to: Revision) -> impl Iterator<Item = &Change> {
        let range = after + 1..=up_to.max(after + 1);
        self.revisions
            .range(range)
            .filter(move |(revision, _)| **revision <= up_to)
            .flat_map(|(_, applied)| &applied.changes)
    }

    /// All changes of watched objects, in order.
    pub fn all_changes(&self) -> impl Iterator<Item = &Change> {
        self.revisions.values().flat_map(|applied| &applied.changes)
    }

    /// The changes of pods and PodDisruptionBudgets, by revision, in order.
    pub fn pod_and_budget_events(&self) -> impl Iterator<Item = (Revision, &[Event])> {
        self.revisions
            .iter()
            .map(|(revision, applied)| (*revision, applied.pod_and_budget_events.as_slice()))
            .filter(|(_, events)| !events.is_empty())
    }

    /// Ranges of revisions that no replica was seen applying, as (revision before the gap, revision after the gap). The
    /// jump from an epoch's last revision to the start of the next epoch is not a gap.
    pub fn gaps(&self) -> Vec<(Revision, Revision)> {
        let mut gaps = Vec::new();
        let mut last = 0;
        for revision in self.revisions.keys() {
            let start_revision = revision - 1;
            let is_epoch_start =
                start_revision > last && self.initial_states.contains_key(&start_revision);
            if *revision != last + 1 && !is_epoch_start {
                gaps.push((last, *revision));
            }
            last = *revision;
        }
        gaps
    }

    /// Records that this revision exists, even if no watched object changed at it.
    pub fn note_revision(&mut self, revision: Revision) {
        self.newest_in_responses = self.newest_in_responses.max(revision);
    }

    /// The newest revision up to `limit`, and of the same epoch, that a replica was seen at.
    pub fn newest_up_to(&self, limit: Revision) -> Revision {
        let start = first_revision(epoch_of(limit));
        let newest = self.revisions.range(start..=limit).next_back();
        newest.map_or(start, |(revision, _)| *revision)
    }

    /// The newest revision seen.
    pub fn newest(&self) -> Revision {
        let last = self.revisions.keys().next_back();
        last.copied()
            .unwrap_or_default()
            .max(self.newest_in_responses)
    }
}

fn apply_key_changes(store: &mut StoreFingerprints, key_changes: &[KeyChange]) {
    for (key, fingerprint) in key_changes {
        match fingerprint {
            Some(fingerprint) => store.insert(key.clone(), *fingerprint),
            None => store.remove(key),
        };
    }
}

pub(crate) fn to_state(record: &Record) -> ObjectState {
    // The API admits only JSON. Anything else would show as an empty object, which a checker would report.
    let object: Value = serde_json::from_slice(&record.value).unwrap_or_default();
    ObjectState {
        revision: record.mod_revision,
        content: Rc::new(Content::of(&object)),
    }
}

fn watched_change(event: &Event) -> Option<Change> {
    let name = event.key.strip_prefix(WATCHED_PREFIX)?;
    Some(Change {
        revision: event.revision,
        name: name.to_owned(),
        previous: event.previous.as_ref().map(to_state),
        current: event.current.as_ref().map(to_state),
    })
}

/// FNV-1a over keys and records.
fn digest(events: &[Event]) -> u64 {
    let mut hash = Fnv::default();
    for event in events {
        hash.feed(event.key.as_bytes());
        for record in [&event.previous, &event.current] {
            let version = record.as_ref().map_or(0, |record| record.version);
            let mod_revision = record.as_ref().map_or(0, |record| record.mod_revision);
            hash.feed(&version.to_le_bytes());
            hash.feed(&mod_revision.to_le_bytes());
        }
        if let Some(record) = &event.current {
            hash.feed(&record.value);
        }
    }
    hash.0
}

/// Records what a node's replica applies, as long as its process lives.
pub(crate) async fn record_replica(
    world: World,
    node: String,
    watch: Recipient<Watch>,
    cluster_view: watch::Receiver<Option<ClusterView>>,
) {
    let initial_states = record_initial_states(&world, &node, cluster_view.clone());
    tokio::join!(
        record_changes(&world, &node, watch, cluster_view),
        initial_states
    );
}

async fn record_initial_states(
    world: &World,
    node: &str,
    mut cluster_view: watch::Receiver<Option<ClusterView>>,
) {
    loop {
        if let Some(ClusterView {
            view, soft_state, ..
        }) = &*cluster_view.borrow_and_update()
        {
            let epoch = soft_state.cluster.epoch;
            let start_revision = first_revision(epoch);
            if start_revision > 0 && view.revision() == start_revision {
                let epoch_start = EpochStart::of(view, epoch);
                match world
                    .applied_history()
                    .add_epoch_start(node, start_revision, epoch_start)
                {
                    Ok(true) => world.count("cluster: epoch begun", 1),
                    Ok(false) => {}
                    Err(error) => world.report_violation(error.to_string()),
                }
            }
        }
        if cluster_view.changed().await.is_err() {
            return;
        }
    }
}

async fn record_changes(
    world: &World,
    node: &str,
    watch: Recipient<Watch>,
    mut cluster_view: watch::Receiver<Option<ClusterView>>,
) {
    loop {
        let revisions_to_try = |cluster_view: &Option<ClusterView>| {
            let cluster_view = cluster_view.as_ref()?;
            let start_revision = first_revision(cluster_view.soft_state.cluster.epoch);
            Some([start_revision, cluster_view.view.revision()])
        };
        let Ok(Some(watch_starts)) = cluster_view
            .wait_for(Option::is_some)
            .await
            .map(|cluster_view| revisions_to_try(&cluster_view))
        else {
            return;
        };
        // Watch from the epoch's first revision. A replica that loaded a snapshot refuses that, so then watch from its
        // current revision. Do not pause between the two: the process could end before its floor (the start of its
        // watch history) is recorded, although a client already knows that floor.
        let mut has_opened_watch = false;
        for after in watch_starts {
            let prefix = String::new();
            match watch.send(Watch { prefix, after }).await {
                Ok(Ok(mut subscription)) => {
                    has_opened_watch = true;
                    record_events(world, node, &subscription.backlog);
                    while let Some(batch) = subscription.events.recv().await {
                        record_events(world, node, &batch);
                    }
                    break;
                }
                Ok(Err(status)) => {
                    if let Some(floor) = parse_gone_revision(&status.message) {
                        world.applied_history().add_floor(floor);
                    }
                }
                Err(_) => return,
            }
        }
        if !has_opened_watch {
            tokio::time::sleep(std::time::Duration::from_millis(WATCH_RETRY_DELAY_MS)).await;
        }
    }
}

fn record_events(world: &World, node: &str, events: &[Event]) {
    for transaction in events.chunk_by(|one, next| one.revision == next.revision) {
        match world.applied_history().add(node, transaction) {
            Ok(true) => transaction
                .iter()
                .for_each(|event| count_event(world, event)),
            Ok(false) => {}
            Err(error) => world.report_violation(error.to_string()),
        }
    }
}

/// Adds to the coverage counters if a pod was created or deleted, or if a node's readiness changed.
fn count_event(world: &World, event: &Event) {
    let is_ready = |record: &Option<Record>| {
        let node: Value = serde_json::from_slice(&record.as_ref()?.value).ok()?;
        let conditions = node["status"]["conditions"].as_array()?;
        let ready = conditions
            .iter()
            .find(|condition| condition["type"] == "Ready")?;
        Some(ready["status"] == "True")
    };
    match event.key.split('/').next() {
        Some("pods") if event.previous.is_none() => world.count("cluster: pod created", 1),
        Some("pods") if event.current.is_none() => world.count("cluster: pod removed", 1),
        Some("nodes") => match (is_ready(&event.previous), is_ready(&event.current)) {
            (Some(true), Some(false)) => world.count("cluster: node NotReady", 1),
            (Some(false), Some(true)) => world.count("cluster: node Ready again", 1),
            _ => {}
        },
        _ => {}
    }
}
