//! [`Queue`]: messages in flight and the simulation's own events, ordered by the time at which they happen.
//!
//! The queue makes no random choices and loses nothing. Events that are due at the same time keep the order in which
//! they were added.

use std::cmp::{Ordering, Reverse};
use std::collections::BinaryHeap;
use std::time::Duration;

use kagero_raft::{Envelope, PeerId};

/// A future event.
#[derive(Clone, Debug)]
pub enum Event {
    /// A message arrives. The `u64` numbers the messages in the order in which they were sent.
    Arrive(Box<Envelope>, u64),
    /// This peer's state machine has finished encoding the snapshot that the peer's Raft core asked for.
    SnapshotEncoded(PeerId),
    /// A paused peer continues.
    Resume(PeerId),
}

#[derive(Debug)]
struct ScheduledEvent {
    at: Duration,
    /// Unique, and rising in the order in which events were added.
    sequence: u64,
    event: Event,
}

impl PartialEq for ScheduledEvent {
    fn eq(&self, other: &Self) -> bool {
        self.sequence == other.sequence
    }
}

impl Eq for ScheduledEvent {}

impl PartialOrd for ScheduledEvent {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for ScheduledEvent {
    fn cmp(&self, other: &Self) -> Ordering {
        (self.at, self.sequence).cmp(&(other.at, other.sequence))
    }
}

/// All future events.
#[derive(Debug, Default)]
pub struct Queue {
    events: BinaryHeap<Reverse<ScheduledEvent>>,
    pushed_count: u64,
}

impl Queue {
    /// Adds an event.
    pub fn push(&mut self, at: Duration, event: Event) {
        self.pushed_count += 1;
        let sequence = self.pushed_count;
        self.events.push(Reverse(ScheduledEvent {
            at,
            sequence,
            event,
        }));
    }

    /// The time of the next event.
    pub fn next_at(&self) -> Option<Duration> {
        self.events.peek().map(|Reverse(next)| next.at)
    }

    /// Removes and returns the next event, if it is due.
    pub fn pop(&mut self, now: Duration) -> Option<Event> {
        if self.next_at()? > now {
            return None;
        }
        self.events.pop().map(|Reverse(next)| next.event)
    }

    /// All messages in flight, in no particular order.
    pub fn messages(&self) -> impl Iterator<Item = &Envelope> {
        self.events
            .iter()
            .filter_map(|Reverse(scheduled)| match &scheduled.event {
                Event::Arrive(envelope, _) => Some(&**envelope),
                _ => None,
            })
    }
}
