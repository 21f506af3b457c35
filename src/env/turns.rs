//! [`Turns`]: limits how long clients' requests may occupy the node's thread before Raft and the other actors get their
//! turn.
//!
//! tokio runs ready tasks in the order in which they became ready, so Raft could wait behind thousands of requests.
//! Therefore clients run in rounds. When they have used up a round's [`TIME_SLICE`], they wait until all other ready
//! tasks have run. In the simulator computing takes no time, so clients never wait.
//!
//! A client here is one future, such as the task of a connection. Waiting clients are grouped by their owner (an
//! address or a user), by their topic and by how long one poll of the future takes.
//! Each normal round begins with a different group. So a
//! client does not have to wait for all clients of another owner, nor for all slow clients of its own owner. The
//! clients of one group continue in the order of their arrival.
//!
//! One request needs many polls, and each could wait for a round of every group. So the clients of groups with a short
//! queue also get *priority rounds* between the normal rounds, like the sparse flows of `fq_codel` (RFC 8290).
//! A flood from thousands of addresses has thousands of short queues. Then some priority rounds begin with the oldest
//! clients and some with the newest, so those that came before or after the flood do not wait for all of it.
//!
//! A client's speed is unknown until it has made several polls, so a new client could wait behind thousands of slow
//! ones. Therefore the newest clients of each owner can have a group of their own (see [`Turn::among_newcomers`]).
//!
//! A poll cannot be interrupted. So after a very long poll, there is a pause in which only clients of other groups
//! run, and only those with priority (see `pause.rs`).

mod pause;
#[cfg(test)]
mod tests;

use std::cell::RefCell;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use super::clock::Clock;
use pause::Pause;

/// How long all clients together may run before everything else gets its turn: a fifth of Raft's heartbeat interval.
const TIME_SLICE: Duration = Duration::from_millis(10);
/// The time slice of a priority round. At least one normal round follows for each such slice that was used.
const PRIORITY_SLICE: Duration = Duration::from_millis(5);
/// The time that a priority round is charged for each batch of clients that it wakes, in addition to their polls.
const BATCH_TIME: Duration = Duration::from_micros(50);
/// How many clients of one group may wait for a priority round.
const PRIORITY_CLIENTS_MAX: usize = 4;
/// If at least this many clients wait for a priority round, they do not always run in the order of their tickets.
const PRIORITY_CROWD_MIN: usize = 128;
/// The time between two rounds while no client may run because of a [`Pause`].
const PAUSED_ROUND_INTERVAL: Duration = Duration::from_millis(1);
/// How many waiting clients are woken at once. If all clients were woken, each message between actors would wait until
/// thousands of watchers had been polled. Raft needs several messages for one heartbeat.
const WAKE_BATCH_MAX: usize = 32;
/// A client is slow if its polls take at least this long on average. Below this limit, polling all connections of a
/// node (at most 4,096) takes less than a second.
const SLOW_POLL_MIN: Duration = Duration::from_micros(200);
/// A client is very slow if its polls take at least this long on average. Below this limit, polling all connections
/// takes less than two seconds.
const VERY_SLOW_POLL_MIN: Duration = Duration::from_micros(400);
/// Roughly how many recent polls a client's average covers. One request needs about three polls.
const AVERAGED_POLLS: u32 = 16;
/// How many clients of one owner count as newcomers at the same time. All of them can have priority.
const NEWCOMERS_MAX: usize = PRIORITY_CLIENTS_MAX;

/// Shared by all clients of one part of a node, such as the API or the agent. Each part has its own time slice. Cheap
/// to clone.
#[derive(Clone)]
pub struct Turns {
    clock: Rc<dyn Clock>,
    round: Rc<RefCell<Round>>,
}

/// Clients that wait in one queue.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Group {
    owner: Rc<str>,
    topic: u64,
    speed: Speed,
}

/// How long a client's polls take.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Speed {
    /// The client has made fewer than [`AVERAGED_POLLS`] polls.
    #[default]
    Unknown,
    /// Like `Unknown`, but the client is one of its owner's [`Round::newcomers`].
    Newcomer,
    Fast,
    Slow,
    VerySlow,
}

/// The position of a waiting client: its group and its ticket. Tickets are numbered from 1, in the order of arrival.
type QueueKey = (Group, u64);

/// A client that waits.
struct Waiter {
    waker: Waker,
    /// Whether a round has woken the client. A client that is woken by its socket must not overtake others.
    is_woken_by_round: bool,
}

/// Which clients run in a round.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum RoundKind {
    /// All clients, group by group.
    #[default]
    Normal,
    /// The clients with priority.
    Priority,
    /// The clients with priority that the [`Pause`] does not apply to. A normal round follows each pause.
    Pause,
}

/// The current round, and the clients that wait.
///
/// Invariant: while any client waits, there is exactly one task that will begin the next round. With two such tasks,
/// every second round would be empty, and the same group could run first in all the other rounds.
#[derive(Default)]
struct Round {
    /// How long clients have run in this round.
    time_used: Duration,
    /// The last ticket that was issued.
    last_ticket: u64,
    /// The clients that wait for the next round.
    waiting: BTreeMap<QueueKey, Waiter>,
    /// The [`Turn::number`] of the newest client.
    last_client_number: u64,
    /// The group and the number of those clients in `waiting` that may also run in a priority round, by ticket.
    with_priority: BTreeMap<u64, (Group, u64)>,
    /// The numbers of each owner's newest clients, at most [`NEWCOMERS_MAX`]. No set is empty.
    newcomers: BTreeMap<Rc<str>, BTreeSet<u64>>,
    /// How many batches were chosen from at least [`PRIORITY_CROWD_MIN`] clients.
    crowded_batches: u64,
    pause: Pause,
    kind: RoundKind,
    /// How many normal rounds must begin before the next priority round.
    rounds_before_priority: u128,
    /// The group with which the last normal round began.
    first_group: Group,
    /// The key in `waiting` at which the next round begins. If only `first_group` has run in this round, the key is
    /// just after that group. Otherwise the key is the start of the last group that ran, not counting `first_group`.
    next_start: QueueKey,
    /// Whether there is a task that will begin the next round.
    is_next_scheduled: bool,
}

impl Round {
    fn has_time_left(&self) -> bool {
        let slice = match self.kind {
            RoundKind::Normal => TIME_SLICE,
            RoundKind::Priority | RoundKind::Pause => PRIORITY_SLICE,
        };
        self.time_used < slice
    }

    /// Returns the position for a client that starts to wait. It gets priority only if all clients ahead of it in its
    /// group have priority too.
    fn issue_ticket(&mut self, group: Group, client_number: u64) -> QueueKey {
        self.last_ticket += 1;
        let queue_key = (group.clone(), self.last_ticket);
        let ahead = self.waiting.range((group.clone(), 0)..queue_key.clone());
        let has_priority = ahead.zip(1..).all(|(((_, ticket), _), count)| {
            count < PRIORITY_CLIENTS_MAX && self.with_priority.contains_key(ticket)
        });
        if has_priority {
            self.with_priority
                .insert(self.last_ticket, (group, client_number));
        }
        queue_key
    }

    fn remove(&mut self, queue_key: &QueueKey) {
        self.waiting.remove(queue_key);
        self.with_priority.remove(&queue_key.1);
    }

    fn is_newcomer(&self, owner: &str, client_number: u64) -> bool {
        let numbers = self.newcomers.get(owner);
        numbers.is_some_and(|numbers| numbers.contains(&client_number))
    }

    fn add_newcomer(&mut self, group: Group, client_number: u64) {
        let numbers = self.newcomers.entry(group.owner.clone()).or_default();
        numbers.insert(client_number);
        if numbers.len() > NEWCOMERS_MAX {
            numbers.pop_first();
            // If the displaced client waits, it moves to its usual queue when it is polled.
            let queue = self.waiting.range((group.clone(), 0)..(group, u64::MAX));
            for (_, waiter) in queue {
                waiter.waker.wake_by_ref();
            }
        }
    }

    fn remove_newcomer(&mut self, owner: &str, client_number: u64) {
        if let Some(numbers) = self.newcomers.get_mut(owner)
            && numbers.remove(&client_number)
            && numbers.is_empty()
        {
            self.newcomers.remove(owner);
        }
    }

    /// Begins the next round, or continues a priority round that has time left. Returns the clients to wake, in order.
    fn advance(&mut self, now: Duration) -> Vec<QueueKey> {
        if self.kind == RoundKind::Priority && !self.with_priority.is_empty() {
            // A large body needs hundreds of short polls. They must not wait for a normal round each.
            self.time_used += BATCH_TIME;
            if self.has_time_left() {
                return self.next_with_priority(now);
            }
        }
        let time_used = std::mem::take(&mut self.time_used);
        if self.waiting.is_empty() {
            self.rounds_before_priority = 0;
        } else if self.kind != RoundKind::Normal {
            let slices_used = (time_used.as_nanos() / PRIORITY_SLICE.as_nanos()).max(1);
            self.rounds_before_priority = self.rounds_before_priority.max(slices_used);
        }
        // A round without waiting clients may last for a long time. It must not be a `Pause` round, because
        // `Turn::poll` starts no new pause during such a round.
        self.kind = if self.pause.is_active(now) && !self.waiting.is_empty() {
            RoundKind::Pause
        } else if self.rounds_before_priority == 0 && !self.with_priority.is_empty() {
            RoundKind::Priority
        } else {
            RoundKind::Normal
        };
        if self.kind != RoundKind::Normal {
            return self.next_with_priority(now);
        }
        self.rounds_before_priority = self.rounds_before_priority.saturating_sub(1);
        let later = self.waiting.range(self.next_start.clone()..);
        let earlier = self.waiting.range(..self.next_start.clone());
        let next = later.chain(earlier).take(WAKE_BATCH_MAX);
        let queue_keys: Vec<QueueKey> = next.map(|(queue_key, _)| queue_key.clone()).collect();
        if let Some((group, _)) = queue_keys.first() {
            self.first_group = group.clone();
            self.next_start = (group.clone(), u64::MAX);
        }
        queue_keys
    }

    /// The clients to wake for a priority round, in order.
    fn next_with_priority(&mut self, now: Duration) -> Vec<QueueKey> {
        let mut clients: Vec<_> = self.with_priority.iter().collect();
        clients.retain(|(_, (group, _))| !self.pause.applies_to(group, now));
        if clients.len() >= PRIORITY_CROWD_MIN {
            self.crowded_batches += 1;
            match self.crowded_batches % 3 {
                0 => clients.sort_by_key(|(_, (_, number))| *number),
                1 => clients.sort_by_key(|(_, (_, number))| Reverse(*number)),
                _ => {}
            }
        }
        let next = clients.into_iter().take(WAKE_BATCH_MAX);
        next.map(|(ticket, (group, _))| (group.clone(), *ticket))
            .collect()
    }
}

/// One client's access to the thread.
pub struct Turn {
    turns: Turns,
    /// Clients are numbered in the order of their registration.
    number: u64,
    owner: Rc<str>,
    topic: u64,
    /// How long the client's recent polls took on average.
    average_poll_time: Duration,
    /// How many polls the average covers; at most [`AVERAGED_POLLS`].
    poll_count: u32,
    /// This client's key in `Round::waiting`; `None` if the client is not waiting.
    queue_key: Option<QueueKey>,
}

impl Turns {
    /// Creates an empty queue. `clock` measures how long clients run.
    pub fn new(clock: Rc<dyn Clock>) -> Self {
        let round = Rc::default();
        Self { clock, round }
    }

    /// Registers a client that has no owner.
    pub fn enter(&self) -> Turn {
        self.enter_as("")
    }

    /// Registers a client of an owner, such as an address or a user.
    pub fn enter_as(&self, owner: &str) -> Turn {
        let mut round = self.round.borrow_mut();
        round.last_client_number += 1;
        Turn {
            turns: self.clone(),
            number: round.last_client_number,
            owner: owner.into(),
            topic: 0,
            average_poll_time: Duration::ZERO,
            poll_count: 0,
            queue_key: None,
        }
    }

    /// Makes the next round begin after all tasks that are ready now have run, and tokio has checked its sockets
    /// and timers.
    fn schedule_next_round(&self, round: &mut Round) {
        if std::mem::replace(&mut round.is_next_scheduled, true) {
            return;
        }
        let turns = self.clone();
        crate::task::spawn(async move {
            // While tasks are ready, tokio checks sockets and timers only after 61 polls, however long these take.
            // `yield_now` waits for that check, so Raft's messages are not delayed by many rounds.
            tokio::task::yield_now().await;
            while !turns.begin_next_round() {
                tokio::time::sleep(PAUSED_ROUND_INTERVAL).await;
            }
        });
    }

    /// Wakes the next clients. Returns `false` if clients wait, but none may run before a [`Pause`] has ended.
    fn begin_next_round(&self) -> bool {
        let round = &mut *self.round.borrow_mut();
        let queue_keys = round.advance(self.clock.now());
        if queue_keys.is_empty() {
            round.is_next_scheduled = !round.waiting.is_empty();
            return round.waiting.is_empty();
        }
        round.is_next_scheduled = false;
        for queue_key in &queue_keys {
            if let Some(waiter) = round.waiting.get_mut(queue_key) {
                waiter.is_woken_by_round = true;
                waiter.waker.wake_by_ref();
            }
        }
        // Clients that get no time in this round wait for the following round.
        self.schedule_next_round(round);
        true
    }
}

impl Turn {
    /// Chooses one of the owner's queues. Each topic gets its own turns, so an owner must have only a few.
    #[must_use]
    pub fn with_topic(mut self, topic: u64) -> Self {
        self.topic = topic;
        self
    }

    /// Sets how long the client's polls will probably take.
    #[must_use]
    pub fn with_expected_poll_time(mut self, poll_time: Duration) -> Self {
        (self.average_poll_time, self.poll_count) = (poll_time, AVERAGED_POLLS);
        self
    }

    /// Lets the client overtake the owner's older clients of unknown speed. That ends when [`NEWCOMERS_MAX`] newer
    /// ones exist, when its speed is known, or when one of its polls takes a whole [`PRIORITY_SLICE`].
    #[must_use]
    pub fn among_newcomers(self) -> Self {
        let group = Group {
            owner: self.owner.clone(),
            topic: self.topic,
            speed: Speed::Newcomer,
        };
        self.turns
            .round
            .borrow_mut()
            .add_newcomer(group, self.number);
        self
    }

    /// Runs a client's work, and pauses the work whenever the round's time slice is used up.
    pub async fn take<F: Future>(mut self, work: F) -> F::Output {
        let mut work = pin!(work);
        poll_fn(|cx| self.poll(cx, |cx| work.as_mut().poll(cx))).await
    }

    /// Polls the work, or makes it wait for the next round.
    fn poll<T>(
        &mut self,
        cx: &mut Context<'_>,
        work: impl FnOnce(&mut Context<'_>) -> Poll<T>,
    ) -> Poll<T> {
        if self.must_wait(cx.waker()) {
            return Poll::Pending;
        }
        let clock = &self.turns.clock;
        let started_at = clock.now();
        let polled = work(cx);
        let poll_time = clock.now().saturating_sub(started_at);
        self.poll_count = AVERAGED_POLLS.min(self.poll_count + 1);
        self.average_poll_time =
            (self.average_poll_time * (self.poll_count - 1) + poll_time) / self.poll_count;
        let round = &mut *self.turns.round.borrow_mut();
        round.time_used += poll_time;
        let group_before = (poll_time >= pause::LONG_POLL_MIN).then(|| self.group(round));
        if poll_time >= PRIORITY_SLICE {
            round.remove_newcomer(&self.owner, self.number);
        }
        if let Some(group_before) = group_before {
            let now = started_at + poll_time;
            // The client must not escape the pause, neither in its next group nor with a new connection.
            round.pause.add_slow_group(group_before, now);
            round.pause.add_slow_group(self.group(round), now);
            // If one pause could begin the next, the clients without priority might never run.
            if round.kind != RoundKind::Pause {
                round.pause.begin(poll_time, now);
            }
        }
        polled
    }

    /// Returns whether the client must wait. Adds the client to the queue if it must wait, and removes it otherwise.
    fn must_wait(&mut self, waker: &Waker) -> bool {
        let round = &mut *self.turns.round.borrow_mut();
        let is_displaced = |(group, _): &mut QueueKey| {
            group.speed == Speed::Newcomer && !round.is_newcomer(&self.owner, self.number)
        };
        if let Some(queue_key) = self.queue_key.take_if(is_displaced) {
            // The client loses its place, and must not overtake those in its usual queue.
            round.remove(&queue_key);
        }
        let is_next = match &self.queue_key {
            Some(queue_key) => round
                .waiting
                .get(queue_key)
                .is_some_and(|waiter| waiter.is_woken_by_round),
            // A new client must not overtake those that wait.
            None => round.waiting.is_empty(),
        };
        if is_next && round.has_time_left() {
            if let Some(queue_key) = self.queue_key.take() {
                round.remove(&queue_key);
                if round.kind == RoundKind::Normal && queue_key.0 != round.first_group {
                    round.next_start = (queue_key.0, 0);
                }
            }
            return false;
        }
        self.turns.schedule_next_round(round);
        let queue_key = self
            .queue_key
            .take()
            .unwrap_or_else(|| round.issue_ticket(self.group(round), self.number));
        let (waker, is_woken_by_round) = (waker.clone(), false);
        round.waiting.insert(
            queue_key.clone(),
            Waiter {
                waker,
                is_woken_by_round,
            },
        );
        self.queue_key = Some(queue_key);
        true
    }

    fn group(&self, round: &Round) -> Group {
        let is_new = self.poll_count < AVERAGED_POLLS;
        let speed = if is_new && round.is_newcomer(&self.owner, self.number) {
            Speed::Newcomer
        } else if is_new {
            Speed::Unknown
        } else if self.average_poll_time < SLOW_POLL_MIN {
            Speed::Fast
        } else if self.average_poll_time < VERY_SLOW_POLL_MIN {
            Speed::Slow
        } else {
            Speed::VerySlow
        };
        let (owner, topic) = (self.owner.clone(), self.topic);
        Group {
            owner,
            topic,
            speed,
        }
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let mut round = self.turns.round.borrow_mut();
        round.remove_newcomer(&self.owner, self.number);
        if let Some(queue_key) = &self.queue_key {
            round.remove(queue_key);
        }
    }
}
