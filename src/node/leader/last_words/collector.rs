//! [`Collector`] decides which logs to read, and which last words to write or delete. This file does no I/O.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use jiff::Timestamp;
use kagero_backoff::Backoff;
use kagero_protocol::registration::decode_registered_node;
use kagero_records::last_words::{FailedRun, PodEnds, Tail};
use kagero_resource::ObjectKey;
use kagero_resource::cache::last_words::{LAST_WORDS_PREFIX, WordsKey};
use kagero_resource::cache::nodes::is_ready;
use kagero_resource::cache::split_key;
use kagero_store::{Event, Operation, Revision, View};
use memchr::memmem;

use super::shelf;
use super::turns::Turns;

/// A step begins at most one read and one write, so this bounds both at ten a second.
pub(super) const STEP_INTERVAL: Duration = Duration::from_millis(100);
/// How many pods a step decodes while it looks for a log to read.
const STEP_PODS_MAX: usize = 20;
/// Keeps a write small.
const WRITE_DELETIONS_MAX: usize = 64;
/// The logs that are being read, or wait to be written. The pods of a node that has just died may hold some for seconds.
const READS_MAX: usize = 16;
/// With these pauses, the attempts outlast a restart of the node's process.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_secs(60));
const ATTEMPTS_MAX: u32 = 6;
const PODS_PREFIX: &str = "pods/";

/// What a step needs to know of the world outside the state.
#[derive(Clone, Copy)]
pub(super) struct Moment {
    /// The node's monotonic clock.
    pub(super) now: Duration,
    pub(super) wall_time: Timestamp,
    /// The state's quota; 0 if it has none.
    pub(super) quota_bytes: u64,
}

/// A log to read.
#[derive(Clone, Debug)]
pub(super) struct Read {
    pub(super) pod: ObjectKey,
    pub(super) uid: String,
    pub(super) node: String,
    pub(super) run: FailedRun,
}

/// How far the words of one run are.
struct Progress {
    /// A node knows only its newest run and the one before. If the container starts again while the log is read, the node
    /// may send the new one's. So the log is read once more when the status shows a successor.
    has_successor: bool,
    failed_attempts: u32,
    stage: Stage,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    DueAt(Duration),
    UnderWay,
    /// The words are written, have no place, or cannot be had.
    Settled,
}

/// One write is planned at a time, from a view that has the one before. So the words never exceed their room.
enum Writing {
    /// With the read whose words it puts, if any.
    UnderWay(Option<Read>),
    EndedAt(Revision),
}

/// The state of one term. Its size is bounded by that of the pods' statuses.
pub(super) struct Collector {
    view: View,
    /// The pods to examine.
    due: Turns,
    retries: BTreeSet<(Duration, ObjectKey)>,
    /// For each pod with failed runs, by their keys.
    progress: BTreeMap<ObjectKey, BTreeMap<String, Progress>>,
    reads_under_way: usize,
    unwritten: VecDeque<(Read, Tail)>,
    /// The keys to delete.
    obsolete: BTreeSet<String>,
    writing: Writing,
}

impl Collector {
    pub(super) fn new(view: View) -> Self {
        let mut due = Turns::default();
        let pods = view.range(PODS_PREFIX);
        let failed = pods.filter(|(_, record)| may_have_failed(&record.value));
        let keys = failed.chain(view.range(LAST_WORDS_PREFIX));
        for pod in keys.filter_map(|(key, _)| pod_of(key)) {
            due.push(pod);
        }
        Self {
            view,
            due,
            retries: BTreeSet::new(),
            progress: BTreeMap::new(),
            reads_under_way: 0,
            unwritten: VecDeque::new(),
            obsolete: BTreeSet::new(),
            writing: Writing::EndedAt(0),
        }
    }

    /// Returns whether there is new work. It decodes nothing.
    pub(super) fn on_applied(&mut self, view: View, events: &[Event]) -> bool {
        self.view = view;
        let matters = |event: &&Event| {
            let mut versions = event.current.iter().chain(&event.previous);
            event.key.starts_with(LAST_WORDS_PREFIX)
                || event.key.starts_with(PODS_PREFIX)
                    && versions.any(|record| may_have_failed(&record.value))
        };
        let mut has_work = false;
        for pod in events
            .iter()
            .filter(matters)
            .filter_map(|event| pod_of(&event.key))
        {
            self.due.push(pod);
            has_work = true;
        }
        has_work
    }

    /// `tail` is `None` if the log could not be read.
    pub(super) fn on_read(&mut self, read: Read, tail: Option<Tail>, now: Duration) {
        self.reads_under_way -= 1;
        match tail {
            Some(tail) => self.unwritten.push_back((read, tail)),
            None => self.retry(&read, now),
        }
    }

    /// `revision` is `None` if the write has failed.
    pub(super) fn on_written(&mut self, revision: Option<Revision>, now: Duration) {
        let ended = Writing::EndedAt(revision.unwrap_or_default());
        match (std::mem::replace(&mut self.writing, ended), revision) {
            (Writing::UnderWay(Some(read)), Some(_)) => self.settle(&read),
            (Writing::UnderWay(Some(read)), None) => self.retry(&read, now),
            (Writing::UnderWay(None), _) => {}
            (Writing::EndedAt(_), _) => panic!("a write has ended that did not begin"),
        }
    }

    /// The time until the next [`Self::step`]; `None` if only a change or an answer can cause work.
    pub(super) fn next_step(&self, moment: Moment) -> Option<Duration> {
        if !(self.due.is_empty() && self.unwritten.is_empty() && self.obsolete.is_empty()) {
            return Some(STEP_INTERVAL);
        }
        let retry = self
            .retries
            .first()
            .map(|(time, _)| time.saturating_sub(moment.now));
        let expiries = shelf::times_left(&self.view, moment.wall_time);
        let expiries = expiries.map(|(_, left)| left.unsigned_abs());
        Some(expiries.chain(retry).min()?.max(STEP_INTERVAL))
    }

    /// Returns a log to read, and a transaction to write unless it is empty. The caller must report how each ends.
    pub(super) fn step(&mut self, moment: Moment) -> (Option<Read>, Vec<Operation>) {
        while self
            .retries
            .first()
            .is_some_and(|(time, _)| *time <= moment.now)
            && let Some((_, pod)) = self.retries.pop_first()
        {
            self.due.push(pod);
        }
        let has_room = self.reads_under_way + self.unwritten.len() < READS_MAX;
        let mut pods = 0..if has_room { STEP_PODS_MAX } else { 0 };
        let read = pods.find_map(|_| self.due.pop().and_then(|pod| self.examine(&pod, moment)));
        self.reads_under_way += usize::from(read.is_some());
        (read, self.plan_write(moment))
    }

    fn ends_of(&self, pod: &ObjectKey) -> PodEnds {
        let key = format!("{PODS_PREFIX}{}/{}", pod.namespace, pod.name);
        let Some(record) = self.view.get(&key) else {
            return PodEnds::default();
        };
        serde_json::from_slice(&record.value).unwrap_or_else(|error| {
            tracing::debug!(%pod, %error, "cannot read how the pod's containers have ended");
            PodEnds::default()
        })
    }

    /// Notes which words of a pod are obsolete, and returns its next log to read.
    fn examine(&mut self, pod: &ObjectKey, moment: Moment) -> Option<Read> {
        let ends = self.ends_of(pod);
        let mut runs = BTreeMap::new();
        for run in ends.failed_runs() {
            if shelf::is_recent(run.ended_at, moment.wall_time) {
                runs.entry(run.key.clone()).or_insert(run);
            }
        }
        let prefix = WordsKey::prefix_of(pod);
        let keys = self.view.range(&prefix).map(|(key, _)| key);
        let unnamed = keys.filter(|key| !runs.contains_key(*key));
        self.obsolete.extend(unnamed.map(str::to_owned));
        let Some(node) = ends.node_to_ask().filter(|_| !runs.is_empty()) else {
            self.progress.remove(pod);
            return None;
        };
        let progress = self.progress.entry(pod.clone()).or_default();
        progress.retain(|key, _| runs.contains_key(key));
        // The newest first.
        let run = runs.into_values().rev().find(|run| {
            let is_kept = self.view.get(&run.key).is_some();
            let progress = progress.entry(run.key.clone());
            let progress = progress.or_insert_with(|| Progress::new(run, is_kept));
            progress.begin(run, moment.now)
        })?;
        // It may have further runs.
        self.due.push(pod.clone());
        let read = Read {
            pod: pod.clone(),
            uid: ends.uid().to_owned(),
            node: node.to_owned(),
            run,
        };
        if shelf::make_room(&self.view, (&read.run.key, 0), moment.quota_bytes).is_none() {
            self.settle(&read);
        } else if !self.is_ready(node) {
            self.retry(&read, moment.now);
        } else {
            return Some(read);
        }
        None
    }

    fn is_ready(&self, node: &str) -> bool {
        let record = self.view.get(&format!("nodes//{node}"));
        let node = record.and_then(|record| decode_registered_node(&record.value));
        node.is_some_and(|(node, ..)| is_ready(&node))
    }

    fn plan_write(&mut self, moment: Moment) -> Vec<Operation> {
        let view = self.view.clone();
        if !matches!(self.writing, Writing::EndedAt(revision) if revision <= view.revision()) {
            return Vec::new();
        }
        self.obsolete.retain(|key| view.get(key).is_some());
        let expired = shelf::times_left(&view, moment.wall_time).filter(|(_, left)| left.is_zero());
        self.obsolete.extend(expired.map(|(key, _)| key.to_owned()));
        let (read, put) = self.plan_put(&view, moment).unzip();
        let keys = self.obsolete.iter().take(WRITE_DELETIONS_MAX).cloned();
        let operations: Vec<_> = keys
            .map(|key| Operation::Delete { key })
            .chain(put)
            .collect();
        if !operations.is_empty() {
            self.writing = Writing::UnderWay(read);
        }
        operations
    }

    /// Takes the next tail, if the same write can delete all that it displaces.
    fn plan_put(&mut self, view: &View, moment: Moment) -> Option<(Read, Operation)> {
        let (read, tail) = self.unwritten.pop_front()?;
        let (key, value) = (read.run.key.clone(), tail.encode());
        let kept = view.get(&key);
        // A second read finds nothing if a reboot has taken the log.
        let is_news = kept.is_none_or(|kept| kept.value != value && !tail.is_empty());
        let leaving = shelf::make_room(view, (&key, value.len()), moment.quota_bytes);
        let Some(leaving) = leaving.filter(|_| is_news) else {
            self.settle(&read);
            return None;
        };
        self.obsolete.extend(leaving.into_iter().map(str::to_owned));
        if self.obsolete.len() > WRITE_DELETIONS_MAX {
            self.unwritten.push_front((read, tail));
            return None;
        }
        let value = value.into();
        Some((read, Operation::Put { key, value }))
    }

    fn progress_of(&mut self, read: &Read) -> Option<&mut Progress> {
        self.progress.get_mut(&read.pod)?.get_mut(&read.run.key)
    }

    fn settle(&mut self, read: &Read) {
        if let Some(progress) = self.progress_of(read) {
            progress.stage = Stage::Settled;
            // The run may have got a successor meanwhile.
            self.due.push(read.pod.clone());
        }
    }

    fn retry(&mut self, read: &Read, now: Duration) {
        let Some(progress) = self.progress_of(read) else {
            return;
        };
        let time = now + BACKOFF.delay(progress.failed_attempts);
        progress.failed_attempts += 1;
        if progress.failed_attempts < ATTEMPTS_MAX {
            progress.stage = Stage::DueAt(time);
            self.retries.insert((time, read.pod.clone()));
        } else {
            self.settle(read);
        }
    }
}

impl Progress {
    fn new(run: &FailedRun, is_kept: bool) -> Self {
        Self {
            has_successor: run.has_successor,
            failed_attempts: 0,
            stage: if is_kept {
                Stage::Settled
            } else {
                Stage::DueAt(Duration::ZERO)
            },
        }
    }

    /// Returns whether the run's log is to be read.
    fn begin(&mut self, run: &FailedRun, now: Duration) -> bool {
        if self.stage != Stage::UnderWay && self.has_successor != run.has_successor {
            *self = Self::new(run, false);
        }
        let is_due = matches!(self.stage, Stage::DueAt(time) if time <= now);
        if is_due {
            self.stage = Stage::UnderWay;
        }
        is_due
    }
}

/// The pod of a pod's key, or of a key of last words.
fn pod_of(key: &str) -> Option<ObjectKey> {
    match WordsKey::parse(key) {
        Some(words) => Some(ObjectKey::new(words.namespace, words.pod)),
        None => Some(split_key(key)?.1),
    }
}

/// False for the JSON of nearly all pods without a failed run, and for none with one.
fn may_have_failed(pod: &[u8]) -> bool {
    const EXIT_CODE: &[u8] = b"\"exitCode\":";
    let mut codes = memmem::find_iter(pod, EXIT_CODE).peekable();
    codes.peek().is_some()
        && (codes.any(|start| pod.get(start + EXIT_CODE.len()) != Some(&b'0'))
            || memmem::find(pod, b"\"OOMKilled\"").is_some())
}
