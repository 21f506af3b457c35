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

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use super::clock::Clock;
use super::worker_threads::with_owner;

/// How long all clients together may run before everything else gets its turn: a fifth of Raft's heartbeat interval.
const TIME_SLICE: Duration = Duration::from_millis(10);
/// The time slice of a priority round. At least one normal round follows for each such slice that was used.
const PRIORITY_SLICE: Duration = Duration::from_millis(5);
/// How many clients of one group may wait for a priority round.
const PRIORITY_CLIENTS_MAX: usize = 4;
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
    /// The groups of those clients in `waiting` that may also run in a priority round, by ticket.
    with_priority: BTreeMap<u64, Group>,
    /// Whether this round is a priority round.
    is_priority: bool,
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
        let slice = if self.is_priority {
            PRIORITY_SLICE
        } else {
            TIME_SLICE
        };
        self.time_used < slice
    }

    /// Returns the position for a client that starts to wait. Its priority never lets it overtake its own group.
    fn issue_ticket(&mut self, group: Group) -> QueueKey {
        self.last_ticket += 1;
        let queue_key = (group.clone(), self.last_ticket);
        let ahead = self.waiting.range((group.clone(), 0)..queue_key.clone());
        let has_priority = ahead.zip(1..).all(|(((_, ticket), _), count)| {
            count < PRIORITY_CLIENTS_MAX && self.with_priority.contains_key(ticket)
        });
        if has_priority {
            self.with_priority.insert(self.last_ticket, group);
        }
        queue_key
    }

    fn remove(&mut self, queue_key: &QueueKey) {
        self.waiting.remove(queue_key);
        self.with_priority.remove(&queue_key.1);
    }

    /// Ends this round and begins the next. Returns the clients to wake, in order.
    fn advance(&mut self) -> Vec<QueueKey> {
        let time_used = std::mem::take(&mut self.time_used);
        if self.waiting.is_empty() {
            self.rounds_before_priority = 0;
        } else if self.is_priority {
            self.rounds_before_priority = (time_used.as_nanos() / PRIORITY_SLICE.as_nanos()).max(1);
        }
        self.is_priority = self.rounds_before_priority == 0 && !self.with_priority.is_empty();
        if self.is_priority {
            let next = self.with_priority.iter().take(WAKE_BATCH_MAX);
            return next
                .map(|(ticket, group)| (group.clone(), *ticket))
                .collect();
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
}

/// One client's access to the thread.
pub struct Turn {
    turns: Turns,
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
        Turn {
            turns: self.clone(),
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
        tokio::task::spawn_local(async move {
            // While tasks are ready, tokio checks sockets and timers only after 61 polls, however long these take.
            // `yield_now` waits for that check, so Raft's messages are not delayed by many rounds.
            tokio::task::yield_now().await;
            turns.begin_next_round();
        });
    }

    fn begin_next_round(&self) {
        let round = &mut *self.round.borrow_mut();
        round.is_next_scheduled = false;
        let queue_keys = round.advance();
        if queue_keys.is_empty() {
            return;
        }
        for queue_key in &queue_keys {
            if let Some(waiter) = round.waiting.get_mut(queue_key) {
                waiter.is_woken_by_round = true;
                waiter.waker.wake_by_ref();
            }
        }
        // Clients that get no time in this round wait for the following round.
        self.schedule_next_round(round);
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
        let polled = with_owner(&self.owner, || work(cx));
        let poll_time = clock.now().saturating_sub(started_at);
        self.turns.round.borrow_mut().time_used += poll_time;
        self.poll_count = AVERAGED_POLLS.min(self.poll_count + 1);
        self.average_poll_time =
            (self.average_poll_time * (self.poll_count - 1) + poll_time) / self.poll_count;
        polled
    }

    /// Returns whether the client must wait. Adds the client to the queue if it must wait, and removes it otherwise.
    fn must_wait(&mut self, waker: &Waker) -> bool {
        let round = &mut *self.turns.round.borrow_mut();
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
                if !round.is_priority && queue_key.0 != round.first_group {
                    round.next_start = (queue_key.0, 0);
                }
            }
            return false;
        }
        self.turns.schedule_next_round(round);
        let queue_key = self
            .queue_key
            .take()
            .unwrap_or_else(|| round.issue_ticket(self.group()));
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

    fn group(&self) -> Group {
        let speed = if self.poll_count < AVERAGED_POLLS {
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
        if let Some(queue_key) = &self.queue_key {
            self.turns.round.borrow_mut().remove(queue_key);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::thread;

    use futures::future::join_all;

    use super::*;
    use crate::env::clock::SystemClock;

    const CLIENTS: usize = 30;
    const WORK_PER_POLL: Duration = Duration::from_millis(2);

    #[expect(
        clippy::disallowed_methods,
        reason = "sleeping stands in for a computation"
    )]
    #[actix::test]
    async fn other_tasks_run_between_clients_and_clients_take_turns() {
        let turns = Turns::new(Rc::new(SystemClock::new()));
        let polls_since_other_task = Rc::new(Cell::new(0));
        let counter_to_reset = polls_since_other_task.clone();
        let other_task = tokio::task::spawn_local(poll_fn::<(), _>(move |cx| {
            counter_to_reset.set(0);
            cx.waker().wake_by_ref();
            Poll::Pending
        }));
        let poll_counts = Rc::new(RefCell::new([0; CLIENTS]));
        let client = |index: usize| {
            let (poll_counts, polls_since_other_task) =
                (poll_counts.clone(), polls_since_other_task.clone());
            let work = move |cx: &mut Context<'_>| {
                thread::sleep(WORK_PER_POLL);
                polls_since_other_task.set(polls_since_other_task.get() + 1);
                assert!(
                    polls_since_other_task.get() * WORK_PER_POLL.as_millis()
                        <= (TIME_SLICE + WORK_PER_POLL).as_millis()
                );
                let mut poll_counts = poll_counts.borrow_mut();
                poll_counts[index] += 1;
                let lowest_count = poll_counts.iter().min().copied().unwrap_or_default();
                assert!(poll_counts[index] <= lowest_count + 1, "{poll_counts:?}");
                cx.waker().wake_by_ref();
                if poll_counts[index] < 3 {
                    return Poll::Pending;
                }
                Poll::Ready(())
            };
            tokio::task::spawn_local(turns.enter().take(poll_fn(work)))
        };
        let clients: Vec<_> = (0..CLIENTS).map(client).collect();
        for result in join_all(clients).await {
            result.unwrap();
        }
        other_task.abort();
        assert!(turns.round.borrow().waiting.is_empty());
    }

    #[actix::test]
    async fn only_a_few_clients_run_between_two_messages_of_other_tasks() {
        let turns = Turns::new(Rc::new(SystemClock::new()));
        turns.round.borrow_mut().time_used = TIME_SLICE;
        let polls_since_other_task = Rc::new(Cell::new(0));
        let client = |_| {
            let polls_since_other_task = polls_since_other_task.clone();
            let work = async move {
                polls_since_other_task.set(polls_since_other_task.get() + 1);
                assert!(polls_since_other_task.get() <= WAKE_BATCH_MAX);
            };
            tokio::task::spawn_local(turns.enter().take(work))
        };
        let clients: Vec<_> = (0..100 * WAKE_BATCH_MAX).map(client).collect();
        let other_task = tokio::task::spawn_local(poll_fn::<(), _>(move |cx| {
            polls_since_other_task.set(0);
            cx.waker().wake_by_ref();
            Poll::Pending
        }));
        for result in join_all(clients).await {
            result.unwrap();
        }
        other_task.abort();
    }

    /// A clock that only the test advances.
    #[derive(Default)]
    struct ManualClock(Cell<Duration>);

    impl Clock for ManualClock {
        fn now(&self) -> Duration {
            self.0.get()
        }

        fn wall_time(&self) -> jiff::Timestamp {
            jiff::Timestamp::UNIX_EPOCH
        }

        fn since_boot(&self) -> Duration {
            self.now()
        }
    }

    /// Starts 1,000 new clients with slow work, all of the owner "a". Then starts one client of `owner`, which has
    /// already made `fast_polls` fast polls. Returns how long this last client waited, by the test's clock.
    async fn wait_behind_slow_clients(owner: &str, topic: u64, fast_polls: u32) -> Duration {
        let clock = Rc::new(ManualClock::default());
        let turns = Turns::new(clock.clone());
        let mut turn = turns.enter_as(owner).with_topic(topic);
        for _ in 0..fast_polls {
            let mut cx = Context::from_waker(Waker::noop());
            assert!(turn.poll(&mut cx, |_| Poll::Ready(())).is_ready());
        }
        for _ in 0..1_000 {
            let clock = clock.clone();
            let work = async move { clock.0.set(clock.now() + WORK_PER_POLL) };
            tokio::task::spawn_local(turns.enter_as("a").take(work));
        }
        let client = tokio::task::spawn_local(turn.take(async move { clock.now() }));
        client.await.unwrap()
    }

    #[actix::test]
    async fn a_client_does_not_wait_for_all_clients_of_another_owner_or_topic() {
        assert!(wait_behind_slow_clients("b", 0, 0).await <= 3 * TIME_SLICE);
        assert!(wait_behind_slow_clients("a", 1, 0).await <= 3 * TIME_SLICE);
    }

    #[actix::test]
    async fn a_fast_client_does_not_wait_for_all_new_clients_of_its_owner() {
        assert!(wait_behind_slow_clients("a", 0, AVERAGED_POLLS).await <= 3 * TIME_SLICE);
    }

    /// Regression test: each poll of a write waited for a round of each of twenty crowded groups.
    #[actix::test]
    async fn a_client_with_a_short_queue_does_not_wait_for_every_crowd() {
        const POLLS: u32 = 10;
        let clock = Rc::new(ManualClock::default());
        let turns = Turns::new(clock.clone());
        for number in 0..2_000 {
            let clock = clock.clone();
            let work = async move { clock.0.set(clock.now() + WORK_PER_POLL) };
            tokio::task::spawn_local(turns.enter_as(&(number % 20).to_string()).take(work));
        }
        let client = tokio::task::spawn_local(async move {
            while clock.now() < 30 * TIME_SLICE {
                tokio::task::yield_now().await;
            }
            let start = clock.now();
            for _ in 0..POLLS {
                turns.enter_as("quiet").take(async {}).await;
            }
            clock.now().saturating_sub(start)
        });
        let waited = client.await.unwrap();
        assert!(waited <= 2 * POLLS * TIME_SLICE, "{waited:?}");
    }

    #[actix::test]
    async fn a_dropped_client_is_removed_from_the_queue() {
        let turns = Turns::new(Rc::new(SystemClock::new()));
        turns.round.borrow_mut().time_used = TIME_SLICE;
        let mut turn = turns.enter();
        let poll = |turn: &mut Turn| {
            let mut cx = Context::from_waker(Waker::noop());
            turn.poll(&mut cx, |_| Poll::Ready(()))
        };
        assert_eq!(poll(&mut turn), Poll::Pending);
        drop(turn);
        assert!(turns.round.borrow().waiting.is_empty());
        turns.enter().take(async {}).await;
        assert_eq!(poll(&mut turns.enter()), Poll::Ready(()));
    }

    #[actix::test]
    async fn a_client_that_ran_alone_does_not_make_later_rounds_unfair() {
        for rounds_alone in 1..=4 {
            let clock = Rc::new(ManualClock::default());
            let turns = Turns::new(clock.clone());
            // Returns work that needs this many rounds, and the time at which the work ends.
            let slow_work = |mut rounds: u32| {
                let clock = clock.clone();
                poll_fn(move |cx| {
                    clock.0.set(clock.now() + TIME_SLICE);
                    cx.waker().wake_by_ref();
                    rounds -= 1;
                    match rounds {
                        0 => Poll::Ready(clock.now()),
                        _ => Poll::Pending,
                    }
                })
            };
            let spawn = |owner, rounds| {
                tokio::task::spawn_local(turns.enter_as(owner).take(slow_work(rounds)))
            };
            let start = spawn("a", rounds_alone).await.unwrap();
            let crowds =
                ["a", "c"].map(|owner| (0..100).map(|_| spawn(owner, 1)).collect::<Vec<_>>());
            let waited = spawn("b", 1).await.unwrap().saturating_sub(start);
            assert!(waited <= 4 * TIME_SLICE, "{rounds_alone}: {waited:?}");
            join_all(crowds.into_iter().flatten()).await;
        }
    }

    #[actix::test]
    async fn a_socket_is_read_after_one_round() {
        let clock = Rc::new(ManualClock::default());
        let turns = Turns::new(clock.clone());
        let (sender, receiver) = tokio::net::UnixDatagram::pair().unwrap();
        sender.send(b"heartbeat").await.unwrap();
        receiver.recv(&mut [0]).await.unwrap();
        let reader_clock = clock.clone();
        let reader = tokio::task::spawn_local(async move {
            receiver.recv(&mut [0]).await.unwrap();
            reader_clock.now()
        });
        let busy_client = poll_fn::<(), _>(move |cx| {
            if clock.now().is_zero() {
                sender.try_send(b"heartbeat").unwrap();
            }
            clock.0.set(clock.now() + WORK_PER_POLL);
            cx.waker().wake_by_ref();
            Poll::Pending
        });
        tokio::task::spawn_local(turns.enter().take(busy_client));
        assert!(reader.await.unwrap() <= 2 * TIME_SLICE);
    }
}
