//! [`Informer`] keeps the leader's only cache of decoded objects, and informs the leader's other actors of changes.
//!
//! The actors that use the cache are its *readers*. Every object is decoded once and shared. A clone of the cache is
//! cheap and immutable, so each reader works on the clone that it received last.
//!
//! When this node becomes the leader, the cache is filled in batches. Between batches its lane plans writes. On a
//! node that does not lead, the cache is empty. A periodic *sweep* drops the decoded form of unused pods and keeps only
//! their JSON ([`PodRelease`]).

mod backlog;
mod repacking;

use std::sync::Arc;

use actix::prelude::*;
use backlog::Backlog;
use kagero_interfaces::allocator::release_memory;
use kagero_interfaces::memory::Memory;
use kagero_interfaces::worker_threads::WorkerThreads;
use kagero_protocol::messages::{Applied, BecameLeader, LostLeadership};
use kagero_raft::Term;
use kagero_replica::cache_lag::CacheLag;
use kagero_resource::Cache;
use kagero_resource::cache::{AppliedChanges, Change, Filling, PodRelease};
use kagero_store::{Event, View};
use repacking::Repacking;

/// How many sweeps follow a change of pods quickly. Two release the pods, the third repacks their workloads, and at the
/// last the allocator returns the memory.
const QUICK_SWEEPS: u8 = 4;
/// For each so many objects in the cache, a batch reads one more piece. Each clone that the readers get makes the next
/// batch copy a part of every index.
const OBJECTS_PER_FURTHER_PIECE: usize = 5_000;
const FURTHER_PIECES_MAX: usize = 15;

/// Sent to a reader while a new leader fills its cache. The reader should record these objects but not act on them
/// yet, because related objects may still be missing. Sent at least once before [`CacheCompleted`].
#[derive(Message, Clone)]
#[rtype(result = "()")]
pub struct CacheGrew {
    /// The newest view of the store.
    pub view: View,
    /// The objects that have been read so far.
    pub cache: Cache,
    /// The objects that were added, changed or deleted since the previous message.
    pub changes: Arc<Vec<Change>>,
    /// The same changes as store events, including kinds that are not cached. If an object is new to the cache, its
    /// event looks like a creation: it has no previous version.
    pub events: Arc<Vec<Event>>,
}

/// Sent to a reader when the cache is complete. From now on, the reader should act on the objects.
#[derive(Message, Clone)]
#[rtype(result = "()")]
pub struct CacheCompleted {
    /// The term in which this node leads.
    pub term: Term,
    /// Every object of the cached kinds, as in the last [`CacheGrew`].
    pub cache: Cache,
}

/// Sent to a reader after committed changes were applied to the complete cache. No change is skipped.
/// `changes` may be empty, for example after a sweep.
#[derive(Message, Clone)]
#[rtype(result = "()")]
pub struct CacheChanged {
    /// The objects after the changes.
    pub cache: Cache,
    /// What changed, in order.
    pub changes: Arc<Vec<Change>>,
    /// The same changes as store events, including kinds that are not cached.
    pub events: Arc<Vec<Event>>,
}

/// Sent to a reader when this node no longer leads. The reader must drop its state, even if the cache was never
/// complete.
#[derive(Message, Clone)]
#[rtype(result = "()")]
pub struct CacheEnded;

/// Gives the cache as it is now, for a reader that needs no changes; `None` unless it is complete.
#[derive(Message)]
#[rtype(result = "Option<Cache>")]
pub struct GetCache;

/// One of the leader's actors that read the cache.
pub struct CacheReader {
    pub(super) grew: Recipient<CacheGrew>,
    pub(super) completed: Recipient<CacheCompleted>,
    pub(super) changed: Recipient<CacheChanged>,
    pub(super) ended: Recipient<CacheEnded>,
}

impl CacheReader {
    /// Creates a reader from an actor that handles all four cache messages.
    pub fn of<A>(address: &Addr<A>) -> Self
    where
        A: Actor<Context = Context<A>>
            + Handler<CacheGrew>
            + Handler<CacheCompleted>
            + Handler<CacheChanged>
            + Handler<CacheEnded>,
    {
        Self {
            grew: address.clone().recipient(),
            completed: address.clone().recipient(),
            changed: address.clone().recipient(),
            ended: address.clone().recipient(),
        }
    }
}

/// The state of the informer's cache.
enum State {
    /// This node does not lead.
    Idle,
    /// This node leads in this term, and the cache is being filled from `view`, the newest view of the store.
    Filling {
        term: Term,
        view: View,
        filling: Filling,
    },
    /// The cache is complete, and equals the cache that the readers last received.
    Complete(Cache),
}

/// The actor that owns the cache. Invariant: a task that reads the next batch is scheduled if and only if the state is
/// `Filling`, or the backlog must yield.
pub struct Informer {
    readers: Vec<CacheReader>,
    state: State,
    /// The task that reads the next batch.
    next_batch: Option<SpawnHandle>,
    /// The changes that are not in the complete cache yet.
    backlog: Backlog,
    /// The task that sweeps next, while the cache is complete.
    next_sweep: SpawnHandle,
    quick_sweeps_left: u8,
    /// Drops the decoded form of unused pods.
    pod_release: PodRelease,
    repacking: Repacking,
    /// The informer reserves memory here for decoding the backlog, and the released pods again.
    shortage: Memory,
    lag: CacheLag,
}

impl Informer {
    /// Creates an informer that sends its messages to these readers, in this order.
    pub fn of(readers: Vec<CacheReader>) -> Self {
        Self {
            readers,
            state: State::Idle,
            next_batch: None,
            backlog: Backlog::default(),
            next_sweep: SpawnHandle::default(),
            quick_sweeps_left: 0,
            pod_release: PodRelease::default(),
            repacking: Repacking::default(),
            shortage: Memory::default(),
            lag: CacheLag::default(),
        }
    }

    /// The same as [`Self::of`].
    #[deprecated(note = "the informer computes on its own lane: use `Informer::of`")]
    pub fn new(readers: Vec<CacheReader>, _: WorkerThreads) -> Self {
        Self::of(readers)
    }

    /// Sets where the informer reports how far its cache is behind the store.
    #[must_use]
    pub fn with_lag(self, lag: CacheLag) -> Self {
        Self { lag, ..self }
    }

    /// How far this informer's cache is behind the store. Give it to the Raft peer.
    pub fn lag(&self) -> CacheLag {
        self.lag.clone()
    }

    /// Sets the source of this process's memory limit. The informer reserves the memory of released pods there, so give
    /// a clone of it to the Raft peer.
    #[must_use]
    pub fn with_shortage(self, shortage: Memory) -> Self {
        Self {
            pod_release: PodRelease::new(shortage.usage().limit),
            shortage,
            ..self
        }
    }

    /// Reads the next batch and sends it to the readers. Yields to other work before the following batch.
    fn read_next_batch(&mut self, ctx: &mut Context<Self>) {
        let State::Filling {
            term,
            view,
            mut filling,
        } = std::mem::replace(&mut self.state, State::Idle)
        else {
            return;
        };
        let mut applied = filling.read_piece(&view);
        for _ in 0..(filling.cache().len() / OBJECTS_PER_FURTHER_PIECE).min(FURTHER_PIECES_MAX) {
            let more = filling.read_piece(&view);
            applied.changes.extend(more.changes);
            applied.events.extend(more.events);
            applied.unreadable.extend(more.unreadable);
        }
        self.announce_growth(&view, filling.cache(), applied);
        if let Some(cache) = filling.complete_cache() {
            for reader in &self.readers {
                let cache = cache.clone();
                reader.completed.do_send(CacheCompleted { term, cache });
            }
            tracing::debug!(term, revision = cache.revision(), "the cache is filled");
            self.state = State::Complete(cache);
            self.quick_sweeps_left = QUICK_SWEEPS;
            return self.schedule_sweep(ctx);
        }
        self.next_batch = Some(after_yield(ctx, Self::read_next_batch));
        self.state = State::Filling {
            term,
            view,
            filling,
        };
    }

    /// Applies the next batch of the backlog to the complete cache, and sends it to the readers.
    fn apply_backlog(&mut self, ctx: &mut Context<Self>) {
        let State::Complete(cache) = &mut self.state else {
            return;
        };
        let events = self.backlog.take_batch();
        if events.is_empty() {
            return;
        }
        let (changes, unreadable) = cache.apply(&events);
        log_unreadable(unreadable);
        self.repacking.on_applied(&events);
        self.pod_release.on_changes(cache, &changes);
        let has_pods = changes.iter().any(|change| change.kind_prefix == "pods");
        let needs_sweeps = has_pods && PodRelease::quick_interval(cache).is_some();
        announce_changes(&self.readers, cache, changes, &Arc::new(events));
        self.report_load();
        if needs_sweeps && std::mem::replace(&mut self.quick_sweeps_left, QUICK_SWEEPS) == 0 {
            self.schedule_sweep(ctx);
        }
        if self.backlog.must_yield() {
            self.next_batch = Some(after_yield(ctx, |informer, ctx| {
                informer.backlog.on_yielded();
                informer.apply_backlog(ctx);
            }));
        }
    }

    /// Tells the leader's check of writes how far the cache is behind, and how much memory the released pods and the
    /// backlog may take when they are decoded.
    fn report_load(&self) {
        self.lag.set_waiting_since(self.backlog.waiting_since());
        if let State::Complete(cache) = &self.state {
            let bytes = cache.released_pod_bytes() + self.backlog.added_memory_bytes();
            self.shortage.set_reserved_bytes(bytes);
        }
    }

    fn announce_growth(&self, view: &View, cache: &Cache, applied: AppliedChanges) {
        log_unreadable(applied.unreadable);
        let (changes, events) = (Arc::new(applied.changes), Arc::new(applied.events));
        for reader in &self.readers {
            reader.grew.do_send(CacheGrew {
                view: view.clone(),
                cache: cache.clone(),
                changes: changes.clone(),
                events: events.clone(),
            });
        }
    }

    /// Drops the decoded form of a batch of unused pods. Yields to other work before the next batch.
    fn sweep(&mut self, ctx: &mut Context<Self>) {
        let State::Complete(cache) = &mut self.state else {
            return;
        };
        let swept = self.pod_release.sweep(cache);
        let is_last_but_one = swept.is_finished && self.quick_sweeps_left == 2;
        let has_repacked = is_last_but_one && self.repacking.repack(cache);
        if swept.released_count > 0 || has_repacked {
            // Send the readers a new clone, because their old clones keep the decoded pods in memory.
            announce_changes(&self.readers, cache, Vec::new(), &Arc::default());
        }
        self.report_load();
        if !swept.is_finished {
            self.next_sweep = after_yield(ctx, Self::sweep);
            return;
        }
        if self.quick_sweeps_left > 0 {
            self.quick_sweeps_left -= 1;
            release_memory();
        }
        self.schedule_sweep(ctx);
    }

    /// Replaces the timer of the next sweep. A cluster with few pods needs none.
    fn schedule_sweep(&mut self, ctx: &mut Context<Self>) {
        ctx.cancel_future(self.next_sweep);
        let State::Complete(cache) = &self.state else {
            return;
        };
        match PodRelease::quick_interval(cache) {
            Some(delay) if self.quick_sweeps_left > 0 => {
                self.next_sweep = ctx.run_later(delay, Self::sweep);
            }
            Some(_) => self.next_sweep = ctx.run_later(PodRelease::SWEEP_INTERVAL, Self::sweep),
            None => self.quick_sweeps_left = 0,
        }
    }

    fn cancel_batches(&mut self, ctx: &mut Context<Self>) {
        self.backlog = Backlog::default();
        self.repacking = Repacking::default();
        self.lag.set_waiting_since(None);
        if let Some(next_batch) = self.next_batch.take() {
            ctx.cancel_future(next_batch);
        }
    }
}

/// Calls `step` when the lane's other tasks have had a turn.
fn after_yield(
    ctx: &mut Context<Informer>,
    step: fn(&mut Informer, &mut Context<Informer>),
) -> SpawnHandle {
    let turn = fut::wrap_future(tokio::task::yield_now());
    ctx.spawn(turn.map(move |(), informer, ctx| step(informer, ctx)))
}

/// Sends all readers these changes, together with the cache that contains them.
fn announce_changes(
    readers: &[CacheReader],
    cache: &Cache,
    changes: Vec<Change>,
    events: &Arc<Vec<Event>>,
) {
    let changes = Arc::new(changes);
    for reader in readers {
        reader.changed.do_send(CacheChanged {
            cache: cache.clone(),
            changes: changes.clone(),
            events: events.clone(),
        });
    }
}

/// Logs stored objects that cannot be decoded. The informer does this so that each object is logged once, not once per
/// reader.
fn log_unreadable(unreadable: Vec<(String, serde_json::Error)>) {
    for (key, error) in unreadable {
        tracing::error!(key, %error, "a stored object cannot be read and is ignored");
    }
}

impl Actor for Informer {
    type Context = Context<Self>;
}

impl Handler<BecameLeader> for Informer {
    type Result = ();

    fn handle(&mut self, BecameLeader { term, view }: BecameLeader, ctx: &mut Self::Context) {
        self.cancel_batches(ctx);
        self.state = State::Filling {
            term,
            view,
            filling: Filling::default(),
        };
        self.read_next_batch(ctx);
    }
}

impl Handler<Applied> for Informer {
    type Result = ();

    fn handle(&mut self, Applied { view, events }: Applied, ctx: &mut Self::Context) {
        let mut state = std::mem::replace(&mut self.state, State::Idle);
        match &mut state {
            State::Idle => {}
            State::Filling {
                view: newest_view,
                filling,
                ..
            } => {
                let applied = filling.apply_events(&view, &events);
                *newest_view = view;
                self.announce_growth(newest_view, filling.cache(), applied);
            }
            State::Complete(cache) => {
                self.backlog.add(&events);
                let revision = self.backlog.last_revision().unwrap_or(cache.revision());
                assert_eq!(revision, view.revision(), "the cache has missed an event");
            }
        }
        self.state = state;
        self.report_load();
        self.apply_backlog(ctx);
    }
}

impl Handler<GetCache> for Informer {
    type Result = Option<Cache>;

    fn handle(&mut self, _: GetCache, _: &mut Self::Context) -> Option<Cache> {
        match &self.state {
            State::Complete(cache) => Some(cache.clone()),
            State::Idle | State::Filling { .. } => None,
        }
    }
}

impl Handler<LostLeadership> for Informer {
    type Result = ();

    fn handle(&mut self, _: LostLeadership, ctx: &mut Self::Context) {
        self.cancel_batches(ctx);
        self.pod_release.reset();
        self.shortage.set_reserved_bytes(0);
        self.state = State::Idle;
        for reader in &self.readers {
            reader.ended.do_send(CacheEnded);
        }
    }
}

#[cfg(test)]
mod tests;
