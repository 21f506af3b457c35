//! [`AppliedHistory`]: every change that the replicas applied. The checkers compare what clients saw with it.
//!
//! Each node's changes are read from the source of its API's watches, without HTTP. Every committed entry is applied
//! individually by some replica, so all replicas together leave no gap. If there is a gap anyway,
//! [`AppliedHistory::gaps`] returns it and the run fails, because requests in the gap cannot be checked.
//!
//! A later epoch begins with a survivor's state or with a snapshot, whatever the epoch before it did after that point.
//! This initial state is part of the history ([`AppliedHistory::initial_states`]), as if every object had changed at
//! once.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use actix::Recipient;
use kagero::actors::protocol::messages::Watch;
use kagero::actors::raft::cluster_view::ClusterView;
use kagero::raft::{Index, PeerId, Term};
use kagero::store::{Event, Record, Revision};
use serde_json::Value;
use tokio::sync::watch;

use crate::clients::watchers::floor;
use crate::history::epochs::{EpochStart, Fnv, Reach, Stamp, Whole, epoch_of, first_revision};
use crate::world::World;

/// Key prefix of the objects that clients write and watch.
pub const WATCHED: &str = "configmaps/default/";
/// Pause before another attempt to watch a replica that refused because it is being replaced.
const AGAIN_MS: u64 = 50;

/// The part of a ConfigMap that checkers compare, beside its name.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Content {
    /// `metadata.labels`.
    pub labels: BTreeMap<String, String>,
    /// `data`.
    pub data: BTreeMap<String, String>,
}

impl Content {
    /// Reads it from an object's JSON.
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
pub struct State {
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
    pub previous: Option<State>,
    /// The state after; `None` if the object was deleted.
    pub current: Option<State>,
}

/// Two replicas applied different changes at the same revision.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{node} and {first} applied different changes at revision {revision}")]
pub struct Differs {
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
    revisions: BTreeMap<Revision, Applied>,
    initial_states: BTreeMap<Revision, InitialState>,
    /// Like `initial_states`, but with the whole store, as replicas showed it.
    beginnings: BTreeMap<Revision, EpochStart>,
    /// The revision after each log entry, by epoch and index; with the lowest term in which a replica was seen there.
    reached: BTreeMap<(u64, Index), (Term, Revision)>,
    /// The newest revision that each process was seen at, by epoch.
    held: BTreeMap<(u64, PeerId), Revision>,
    /// First revisions of replicas' histories that began with a snapshot.
    floors: BTreeSet<Revision>,
    /// The newest revision in any response to a client, even if no watched object changed at that revision.
    newest_answered: Revision,
}

/// The watched objects with which a later epoch begins, by name.
pub type InitialState = BTreeMap<String, State>;

#[derive(Debug)]
struct Applied {
    by: String,
    digest: u64,
    changes: Vec<Change>,
    /// All keys that were changed, with their new records.
    touched: Vec<Touch>,
    weight: Weight,
}

/// The size of changes in a watch history, computed in the same way as in the product.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Weight {
    /// Events.
    pub events: usize,
    /// Bytes.
    pub bytes: usize,
}

impl Weight {
    /// Size of an event without its key and its previous value (`EVENT_OVERHEAD_BYTES` of the product's history).
    const OVERHEAD_BYTES: usize = size_of::<Event>() + 3 * 32;

    fn of(events: &[Event]) -> Self {
        let cost = |event: &Event| {
            let previous_bytes = event.previous.as_ref().map_or(0, |was| was.value.len());
            Self::OVERHEAD_BYTES + event.key.len() + previous_bytes
        };
        Self {
            events: events.len(),
            bytes: events.iter().map(cost).sum(),
        }
    }
}

/// A key with its new record; `None` if it was deleted.
type Touch = (Arc<str>, Option<Stamp>);

impl AppliedHistory {
    /// Adds changes that a replica applied, all of one revision. Returns whether they are new.
    pub fn add(&mut self, node: &str, events: &[Event]) -> Result<bool, Differs> {
        let Some(first) = events.first() else {
            return Ok(false);
        };
        let changes = events.iter().filter_map(change).collect();
        let touch = |event: &Event| (event.key.clone(), event.current.as_ref().map(Stamp::of));
        let touched = events.iter().map(touch).collect();
        let weight = Weight::of(events);
        let applied = Applied {
            by: node.to_owned(),
            digest: digest(events),
            changes,
            touched,
            weight,
        };
        self.insert(node, first.revision, applied)
    }

    /// Adds one change that a watcher received; a watcher does not see the other changes of that revision. Returns
    /// whether the change is new.
    pub fn add_shown(&mut self, node: &str, change: Change) -> Result<bool, Differs> {
        let mut digest = Fnv::default();
        digest.feed(format!("{change:?}").as_bytes());
        let revision = change.revision;
        let applied = Applied {
            by: node.to_owned(),
            digest: digest.0,
            changes: vec![change],
            touched: Vec::new(),
            weight: Weight::default(),
        };
        self.insert(node, revision, applied)
    }

    fn insert(
        &mut self,
        node: &str,
        revision: Revision,
        applied: Applied,
    ) -> Result<bool, Differs> {
        if let Some(first) = self.revisions.get(&revision) {
            if first.digest == applied.digest {
                return Ok(false);
            }
            return Err(Differs {
                revision,
                first: first.by.clone(),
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
    ) -> Result<bool, Differs> {
        match self.initial_states.get(&revision) {
            None => {
                self.initial_states.insert(revision, initial_state);
                Ok(true)
            }
            Some(first) if *first == initial_state => Ok(false),
            Some(_) => Err(Differs {
                revision,
                first: "another".to_owned(),
                node: node.to_owned(),
            }),
        }
    }

    /// Adds the whole state with which an epoch began, as one replica has it. Returns whether it is new.
    pub fn begin(
        &mut self,
        node: &str,
        revision: Revision,
        beginning: EpochStart,
    ) -> Result<bool, Differs> {
        if let Some(first) = self.beginnings.get(&revision)
            && *first != beginning
        {
            return Err(Differs {
                revision,
                first: "another".to_owned(),
                node: node.to_owned(),
            });
        }
        let news = self.add_initial_state(node, revision, beginning.watched.clone())?;
        self.beginnings.insert(revision, beginning);
        Ok(news)
    }

    /// The whole state with which each later epoch began, by its first revision.
    pub fn beginnings(&self) -> &BTreeMap<Revision, EpochStart> {
        &self.beginnings
    }

    /// Records how far a replica had applied its log.
    pub fn reach(&mut self, reach: Reach) {
        let entry = (reach.epoch, reach.applied);
        let known = self.reached.entry(entry);
        let (term, _) = known.or_insert((reach.term, reach.revision));
        *term = reach.term.min(*term);
    }

    /// The last log entry up to `index` that a replica was seen to have applied in a term up to `term`, with its
    /// revision.
    pub fn last_applied(&self, epoch: u64, term: Term, index: Index) -> Option<(Index, Revision)> {
        let mut entries = self.reached.range((epoch, 0)..=(epoch, index));
        entries
            .rfind(|(_, (of, _))| *of <= term)
            .map(|((_, index), (_, revision))| (*index, *revision))
    }

    /// Records that a process showed this revision.
    pub fn hold(&mut self, id: PeerId, revision: Revision) {
        let held = self.held.entry((epoch_of(revision), id)).or_default();
        *held = revision.max(*held);
    }

    /// The newest revision of an epoch that a process showed; 0 if it showed none.
    pub fn newest_revision(&self, epoch: u64, incarnation: &str) -> Revision {
        let of = (epoch, PeerId(u64::MIN))..=(epoch, PeerId(u64::MAX));
        let mut held = self.held.range(of);
        held.find(|((_, id), _)| id.to_string() == incarnation)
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
    pub fn weight_since(&self, after: Revision) -> Weight {
        let later = self.revisions.range(after + 1..);
        later.fold(Weight::default(), |sum, (_, applied)| Weight {
            events: sum.events + applied.weight.events,
            bytes: sum.bytes + applied.weight.bytes,
        })
    }

    /// The whole store at a revision.
    pub fn whole_at(&self, revision: Revision) -> Whole {
        let begun = self.beginnings.range(..=revision).next_back();
        let (begun, mut whole) = begun.map_or_else(Default::default, |(begun, beginning)| {
            (*begun, beginning.whole.clone())
        });
        for (_, applied) in self.revisions.range(begun..=revision) {
            touch(&mut whole, &applied.touched);
        }
        whole
    }

    /// Turns the store at the previous revision into the store at this one; false if no replica was seen applying it.
    pub fn advance(&self, whole: &mut Whole, revision: Revision) -> bool {
        let applied = self.revisions.get(&revision);
        applied
            .map(|applied| touch(whole, &applied.touched))
            .is_some()
    }

    /// The watched objects with which each later epoch began, by its first revision.
    pub fn initial_states(&self) -> &BTreeMap<Revision, InitialState> {
        &self.initial_states
    }

    /// The watched objects at a revision, by name.
    pub fn at(&self, revision: Revision) -> BTreeMap<&str, &State> {
        let initial_state = self.initial_states.range(..=revision).next_back();
        let (begun, initial_state) = initial_state.unzip();
        let initial_state = initial_state.into_iter().flatten();
        let mut there: BTreeMap<&str, &State> = initial_state
            .map(|(name, state)| (name.as_str(), state))
            .collect();
        for change in self.changes(begun.copied().unwrap_or_default(), revision) {
            match &change.current {
                Some(state) => there.insert(&change.name, state),
                None => there.remove(change.name.as_str()),
            };
        }
        there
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
    pub fn all(&self) -> impl Iterator<Item = &Change> {
        self.revisions.values().flat_map(|applied| &applied.changes)
    }

    /// Ranges of revisions that no replica was seen applying, as (last before, first after), from the first revision
    /// seen on. The jump from an epoch's last revision to the start of the next epoch is not a gap.
    pub fn gaps(&self) -> Vec<(Revision, Revision)> {
        let mut gaps = Vec::new();
        let mut last = 0;
        for revision in self.revisions.keys() {
            let begun = revision - 1;
            let is_epoch_start = begun > last && self.initial_states.contains_key(&begun);
            if *revision != last + 1 && !is_epoch_start {
                gaps.push((last, *revision));
            }
            last = *revision;
        }
        gaps
    }

    /// Records that this revision exists, whatever changed there.
    pub fn note_revision(&mut self, revision: Revision) {
        self.newest_answered = self.newest_answered.max(revision);
    }

    /// The newest revision seen.
    pub fn newest(&self) -> Revision {
        let last = self.revisions.keys().next_back();
        last.copied().unwrap_or_default().max(self.newest_answered)
    }
}

fn touch(whole: &mut Whole, touched: &[Touch]) {
    for (key, stamp) in touched {
        match stamp {
            Some(stamp) => whole.insert(key.clone(), *stamp),
            None => whole.remove(key),
        };
    }
}

pub(crate) fn state(record: &Record) -> State {
    // The API admits only JSON. Anything else would show as an empty object, which a checker would report.
    let object: Value = serde_json::from_slice(&record.value).unwrap_or_default();
    State {
        revision: record.mod_revision,
        content: Rc::new(Content::of(&object)),
    }
}

fn change(event: &Event) -> Option<Change> {
    let name = event.key.strip_prefix(WATCHED)?;
    Some(Change {
        revision: event.revision,
        name: name.to_owned(),
        previous: event.previous.as_ref().map(state),
        current: event.current.as_ref().map(state),
    })
}

/// FNV-1a over keys and records.
fn digest(events: &[Event]) -> u64 {
    let mut hash = Fnv::default();
    for event in events {
        hash.feed(event.key.as_bytes());
        for record in [&event.previous, &event.current] {
            let version = record.as_ref().map_or(0, |record| record.version);
            let changed = record.as_ref().map_or(0, |record| record.mod_revision);
            hash.feed(&version.to_le_bytes());
            hash.feed(&changed.to_le_bytes());
        }
        if let Some(record) = &event.current {
            hash.feed(&record.value);
        }
    }
    hash.0
}

/// Records what a node's replica applies, as long as its process lives.
pub(crate) async fn tap(
    world: World,
    node: String,
    watch: Recipient<Watch>,
    known: watch::Receiver<Option<ClusterView>>,
) {
    let initial_states = tap_initial_states(&world, &node, known.clone());
    tokio::join!(tap_changes(&world, &node, watch, known), initial_states);
}

async fn tap_initial_states(
    world: &World,
    node: &str,
    mut known: watch::Receiver<Option<ClusterView>>,
) {
    loop {
        if let Some(ClusterView {
            view, soft_state, ..
        }) = &*known.borrow_and_update()
        {
            let epoch = soft_state.cluster.epoch;
            let begun = first_revision(epoch);
            if begun > 0 && view.revision() == begun {
                let beginning = EpochStart::of(view, epoch);
                match world.applied_history().begin(node, begun, beginning) {
                    Ok(true) => world.count("cluster: epoch begun", 1),
                    Ok(false) => {}
                    Err(differs) => world.report_broken(differs.to_string()),
                }
            }
        }
        if known.changed().await.is_err() {
            return;
        }
    }
}

async fn tap_changes(
    world: &World,
    node: &str,
    watch: Recipient<Watch>,
    mut known: watch::Receiver<Option<ClusterView>>,
) {
    loop {
        let at = |known: &Option<ClusterView>| {
            let known = known.as_ref()?;
            let begun = first_revision(known.soft_state.cluster.epoch);
            Some([begun, known.view.revision()])
        };
        let Ok(Some(from)) = known
            .wait_for(Option::is_some)
            .await
            .map(|known| at(&known))
        else {
            return;
        };
        // The history of a replica that was there from the start reaches back to the epoch's beginning; one that
        // received a snapshot begins later. In that case ask again at once, without a pause: the process may end a
        // moment later, and a client may already know where its history begins.
        let mut opened = false;
        for after in from {
            let prefix = String::new();
            match watch.send(Watch { prefix, after }).await {
                Ok(Ok(mut subscription)) => {
                    opened = true;
                    record(world, node, &subscription.backlog);
                    while let Some(batch) = subscription.events.recv().await {
                        record(world, node, &batch);
                    }
                    break;
                }
                Ok(Err(status)) => {
                    if let Some(floor) = floor(&status.message) {
                        world.applied_history().add_floor(floor);
                    }
                }
                Err(_) => return,
            }
        }
        if !opened {
            tokio::time::sleep(std::time::Duration::from_millis(AGAIN_MS)).await;
        }
    }
}

fn record(world: &World, node: &str, events: &[Event]) {
    for transaction in events.chunk_by(|one, next| one.revision == next.revision) {
        match world.applied_history().add(node, transaction) {
            Ok(true) => transaction.iter().for_each(|event| cover(world, event)),
            Ok(false) => {}
            Err(differs) => world.report_broken(differs.to_string()),
        }
    }
}

/// Counts created, deleted and changed pods and nodes in the coverage.
fn cover(world: &World, event: &Event) {
    let ready = |record: &Option<Record>| {
        let node: Value = serde_json::from_slice(&record.as_ref()?.value).ok()?;
        let conditions = node["status"]["conditions"].as_array()?;
        let ready = conditions.iter().find(|one| one["type"] == "Ready")?;
        Some(ready["status"] == "True")
    };
    match event.key.split('/').next() {
        Some("pods") if event.previous.is_none() => world.count("cluster: pod created", 1),
        Some("pods") if event.current.is_none() => world.count("cluster: pod removed", 1),
        Some("nodes") => match (ready(&event.previous), ready(&event.current)) {
            (Some(true), Some(false)) => world.count("cluster: node NotReady", 1),
            (Some(false), Some(true)) => world.count("cluster: node Ready again", 1),
            _ => {}
        },
        _ => {}
    }
}
