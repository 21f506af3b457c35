//! [`Relay`] stands for a reader of the informer's cache that runs on another lane.
//!
//! That lane may stall, and to wake it costs more than most changes. So the relay sends one [`CacheChanged`] at a time,
//! with the newest cache, the last change of each object that concerns the reader, and no store events.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use kagero_protocol::messages::Submit;
use kagero_resource::cache::Change;
use kagero_resource::{Cache, ObjectKey, Reply, Status};

use super::dispatcher::{Dispatcher, is_forced_pod_deletion};
use super::informer::{CacheChanged, CacheCompleted, CacheEnded, CacheGrew, CacheReader};
use super::machines::MachineKeeper;

/// How long a change that is not urgent waits for others. The reader gets every revision in the end, because it may
/// wait for one, and because its old cache holds memory.
const GATHER_DELAY: Duration = Duration::from_millis(100);

/// Whether a reader needs a change at once; `None` if the change does not concern it.
type Urgency = fn(&Change, &Cache) -> Option<bool>;

/// The recipients of the controllers' writes.
pub struct Writers {
    dispatcher: Recipient<Submit>,
    store: Recipient<Submit>,
}

/// The actor. It runs on the informer's lane.
pub struct Relay<W = ()> {
    reader: CacheReader,
    urgency: Urgency,
    writers: W,
    unsent: Option<Unsent>,
    /// Whether the reader has yet to handle the last changes that were due.
    is_sending: bool,
}

struct Unsent {
    cache: Cache,
    /// By kind and key.
    changes: BTreeMap<(String, ObjectKey), Change>,
    is_due: bool,
    /// Sets `is_due` after [`GATHER_DELAY`].
    timer: SpawnHandle,
}

impl Relay {
    /// The relay for the machine keeper.
    pub fn to_machine_keeper(keeper: &Addr<MachineKeeper>) -> Self {
        let urgency: Urgency = |change, _| (change.kind_prefix == "pods").then_some(false);
        Self::new(CacheReader::of(keeper), urgency, ())
    }
}

impl Relay<Writers> {
    /// The relay for the dispatcher. It also takes the controllers' writes, so it must precede them among the informer's
    /// readers. Writes that the dispatcher need not check go straight to `store`.
    pub fn to_dispatcher(dispatcher: &Addr<Dispatcher>, store: Recipient<Submit>) -> Self {
        let urgency: Urgency = |change, cache| match change.kind_prefix.as_str() {
            "pods" => Some(
                cache
                    .pod_summary(&change.key)
                    .is_none_or(|pod| pod.node_name().is_some()),
            ),
            "nodes"
            | "persistentvolumeclaims"
            | "persistentvolumes"
            | "volumeattachments.storage.k8s.io" => Some(true),
            "configmaps" | "secrets" | "csidrivers.storage.k8s.io" => Some(false),
            _ => None,
        };
        let writers = Writers {
            dispatcher: dispatcher.clone().recipient(),
            store,
        };
        Self::new(CacheReader::of(dispatcher), urgency, writers)
    }
}

impl<W: Unpin + 'static> Relay<W> {
    fn new(reader: CacheReader, urgency: Urgency, writers: W) -> Self {
        Self {
            reader,
            urgency,
            writers,
            unsent: None,
            is_sending: false,
        }
    }

    fn take_unsent(&mut self, ctx: &mut Context<Self>) -> Option<CacheChanged> {
        let unsent = self.unsent.take()?;
        ctx.cancel_future(unsent.timer);
        Some(CacheChanged {
            cache: unsent.cache,
            changes: Arc::new(unsent.changes.into_values().collect()),
            events: Arc::default(),
        })
    }

    fn send_if_due(&mut self, ctx: &mut Context<Self>) {
        if !self.is_sending
            && self.unsent.as_ref().is_some_and(|unsent| unsent.is_due)
            && let Some(changed) = self.take_unsent(ctx)
        {
            self.is_sending = true;
            // A new sender never has to wait for room in the mailbox, so no later message can overtake this one.
            let handled = self.reader.changed.clone().send(changed);
            // No answer means that the node is stopping.
            ctx.spawn(handled.into_actor(self).map(|_, relay, ctx| {
                relay.is_sending = false;
                relay.send_if_due(ctx);
            }));
        }
    }
}

impl<W: Unpin + 'static> Actor for Relay<W> {
    type Context = Context<Self>;
}

impl<W: Unpin + 'static> Handler<CacheGrew> for Relay<W> {
    type Result = ();

    fn handle(&mut self, grew: CacheGrew, _: &mut Self::Context) {
        self.reader.grew.do_send(grew);
    }
}

impl<W: Unpin + 'static> Handler<CacheCompleted> for Relay<W> {
    type Result = ();

    fn handle(&mut self, completed: CacheCompleted, _: &mut Self::Context) {
        self.reader.completed.do_send(completed);
    }
}

impl<W: Unpin + 'static> Handler<CacheChanged> for Relay<W> {
    type Result = ();

    fn handle(
        &mut self,
        CacheChanged { cache, changes, .. }: CacheChanged,
        ctx: &mut Self::Context,
    ) {
        let unsent = self.unsent.get_or_insert_with(|| Unsent {
            cache: Cache::default(),
            changes: BTreeMap::new(),
            is_due: false,
            timer: ctx.run_later(GATHER_DELAY, |relay, ctx| {
                if let Some(unsent) = &mut relay.unsent {
                    unsent.is_due = true;
                }
                relay.send_if_due(ctx);
            }),
        });
        for change in changes.iter() {
            if let Some(is_urgent) = (self.urgency)(change, &cache) {
                unsent.is_due |= is_urgent;
                let id = (change.kind_prefix.clone(), change.key.clone());
                unsent.changes.insert(id, change.clone());
            }
        }
        unsent.cache = cache;
        self.send_if_due(ctx);
    }
}

impl<W: Unpin + 'static> Handler<CacheEnded> for Relay<W> {
    type Result = ();

    fn handle(&mut self, ended: CacheEnded, _: &mut Self::Context) {
        self.unsent = None;
        self.reader.ended.do_send(ended);
    }
}

impl Handler<Submit> for Relay<Writers> {
    type Result = ResponseFuture<Vec<Result<Reply, Status>>>;

    fn handle(&mut self, submit: Submit, ctx: &mut Self::Context) -> Self::Result {
        if submit.0.iter().any(is_forced_pod_deletion) {
            // The dispatcher must know every pod that the controller has seen.
            if let Some(changed) = self.take_unsent(ctx) {
                self.reader.changed.do_send(changed);
            }
            submit.to(&self.writers.dispatcher)
        } else {
            submit.to(&self.writers.store)
        }
    }
}
