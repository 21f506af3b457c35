//! [`LastWordsKeeper`] copies the end of each failed container's log into the state, so that it outlives the machine.
//!
//! It learns of a failure from the pod's status, and reads the log as `kubectl logs` does. So it needs nothing of a node
//! that workers and earlier releases lack. `collector` decides, `shelf` shares the room, and `reading` asks the node.
//! `node/http/streams/logs/kept.rs` serves the words, and `kubernetes/control/lost_pods.rs` lets their pods stay.

mod collector;
mod reading;
mod shelf;
#[cfg(test)]
mod tests;
mod turns;

use std::rc::Rc;
use std::time::Duration;

use actix::prelude::*;
use collector::{Collector, Moment, Read};
use kagero_interfaces::clock::Clock;
use kagero_protocol::messages::{Applied, BecameLeader, LostLeadership, OpenLog};
use kagero_raft::Term;
use kagero_records::last_words::Tail;
use kagero_replica::metrics::QuotaMetrics;
use kagero_replica::raft::peer::Propose;
use kagero_replica::raft::state_quota::WriteOrigin;
use kagero_store::{Operation, Outcome, Revision, Transaction};

/// A node has sent a log, or has failed to.
#[derive(Message)]
#[rtype(result = "()")]
struct ReadEnded(Term, Read, Option<Tail>);

/// A write was committed at this revision, or has failed.
#[derive(Message)]
#[rtype(result = "()")]
struct WriteEnded(Term, Option<Revision>);

/// The parts of the node that the keeper uses.
pub struct Dependencies {
    /// Writes keys that are no objects of the API.
    pub peer: Recipient<Propose>,
    /// Reads logs.
    pub logs: Recipient<OpenLog>,
    /// Tells the age of a failure.
    pub clock: Rc<dyn Clock>,
    /// Has the quota of the state.
    pub quota: QuotaMetrics,
}

/// The actor. It has a timer only while it leads, and has work or words that will expire.
pub struct LastWordsKeeper {
    deps: Dependencies,
    leading: Option<(Term, Collector)>,
    /// With its deadline on the node's clock.
    timer: Option<(Duration, SpawnHandle)>,
}

impl LastWordsKeeper {
    /// It is idle until this node leads.
    pub fn new(deps: Dependencies) -> Self {
        Self {
            deps,
            leading: None,
            timer: None,
        }
    }

    fn moment(&self) -> Moment {
        Moment {
            now: self.deps.clock.now(),
            wall_time: self.deps.clock.wall_time(),
            quota_bytes: self.deps.quota.quota.get() as u64,
        }
    }

    fn collector_of(&mut self, term: Term) -> Option<&mut Collector> {
        let (current, collector) = self.leading.as_mut()?;
        (*current == term).then_some(collector)
    }

    /// Sets the timer, unless it fires early enough.
    fn schedule(&mut self, ctx: &mut Context<Self>) {
        let moment = self.moment();
        let leading = self.leading.as_ref();
        let delay = leading.and_then(|(_, collector)| collector.next_step(moment));
        let deadline = delay.map(|delay| moment.now + delay);
        let is_useless = |(set, _): &mut (Duration, _)| deadline.is_none_or(|wanted| wanted < *set);
        if let Some((_, timer)) = self.timer.take_if(is_useless) {
            ctx.cancel_future(timer);
        }
        if let Some(delay) = delay.filter(|_| self.timer.is_none()) {
            self.timer = Some((moment.now + delay, ctx.run_later(delay, Self::step)));
        }
    }

    fn step(&mut self, ctx: &mut Context<Self>) {
        self.timer = None;
        let moment = self.moment();
        let Some((term, collector)) = &mut self.leading else {
            return;
        };
        let (term, (read, operations)) = (*term, collector.step(moment));
        if let Some(read) = read {
            self.read(term, read, ctx);
        }
        if !operations.is_empty() {
            self.write(term, operations, ctx);
        }
        self.schedule(ctx);
    }

    fn read(&self, term: Term, read: Read, ctx: &mut Context<Self>) {
        let (logs, me) = (self.deps.logs.clone(), ctx.address());
        let reading = async move {
            let tail = reading::read_tail(&logs, &read).await;
            if let Err(error) = &tail {
                let container = &read.run.container;
                tracing::debug!(pod = %read.pod, container, %error, "cannot read last words");
            }
            me.do_send(ReadEnded(term, read, tail.ok()));
        };
        ctx.spawn(reading.into_actor(self));
    }

    fn write(&self, term: Term, operations: Vec<Operation>, ctx: &mut Context<Self>) {
        let transaction = Transaction {
            compare: Vec::new(),
            operations,
        };
        let proposed = self.deps.peer.send(Propose {
            time_ms: self.deps.clock.wall_time().as_millisecond(),
            term: Some(term),
            retry_planned_at: None,
            origin: WriteOrigin::Leader,
            transactions: vec![(None, transaction)],
        });
        let me = ctx.address();
        let writing = async move {
            let revision = match proposed.await.as_deref() {
                Ok([Ok(Outcome::Committed { revision })]) => Some(*revision),
                outcome => {
                    tracing::debug!(?outcome, "cannot write last words");
                    None
                }
            };
            me.do_send(WriteEnded(term, revision));
        };
        ctx.spawn(writing.into_actor(self));
    }
}

impl Actor for LastWordsKeeper {
    type Context = Context<Self>;
}

impl Handler<BecameLeader> for LastWordsKeeper {
    type Result = ();

    fn handle(&mut self, BecameLeader { term, view }: BecameLeader, ctx: &mut Self::Context) {
        self.leading = Some((term, Collector::new(view)));
        self.schedule(ctx);
    }
}

impl Handler<Applied> for LastWordsKeeper {
    type Result = ();

    fn handle(&mut self, Applied { view, events }: Applied, ctx: &mut Self::Context) {
        if let Some((_, collector)) = &mut self.leading
            && collector.on_applied(view, &events)
        {
            self.schedule(ctx);
        }
    }
}

impl Handler<LostLeadership> for LastWordsKeeper {
    type Result = ();

    fn handle(&mut self, _: LostLeadership, ctx: &mut Self::Context) {
        self.leading = None;
        self.schedule(ctx);
    }
}

impl Handler<ReadEnded> for LastWordsKeeper {
    type Result = ();

    fn handle(&mut self, ReadEnded(term, read, tail): ReadEnded, ctx: &mut Self::Context) {
        let now = self.deps.clock.now();
        if let Some(collector) = self.collector_of(term) {
            collector.on_read(read, tail, now);
            self.schedule(ctx);
        }
    }
}

impl Handler<WriteEnded> for LastWordsKeeper {
    type Result = ();

    fn handle(&mut self, WriteEnded(term, revision): WriteEnded, ctx: &mut Self::Context) {
        let now = self.deps.clock.now();
        if let Some(collector) = self.collector_of(term) {
            collector.on_written(revision, now);
            self.schedule(ctx);
        }
    }
}
