//! [`Turns`]: limits how long clients' requests may occupy the node's thread before Raft and the other actors get their
//! turn.
//!
//! tokio runs ready tasks in the order in which they became ready, so Raft could wait behind thousands of requests.
//! Therefore clients run in rounds. When they have used up a round's [`TIME_SLICE`], they wait until all other ready
//! tasks have run. Then they continue in the order of their arrival. In the simulator computing takes no time, so
//! clients never wait.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use super::clock::Clock;

/// How long all clients together may run before everything else gets its turn: a fifth of Raft's heartbeat interval.
const TIME_SLICE: Duration = Duration::from_millis(10);
/// How many waiting clients are woken at once. If all clients were woken, each message between actors would wait until
/// thousands of watchers had been polled. Raft needs several messages for one heartbeat.
const WAKE_BATCH_MAX: usize = 32;

/// Shared by all clients of a node. Cheap to clone.
#[derive(Clone)]
pub struct Turns {
    clock: Rc<dyn Clock>,
    round: Rc<RefCell<Round>>,
}

/// Invariant: while a client waits, a task that begins the next round is in the thread's queue.
#[derive(Default)]
struct Round {
    /// How long clients have run in this round.
    time_used: Duration,
    /// The last ticket that was issued. A ticket is a client's number in the queue.
    last_ticket: u64,
    /// The clients that wait for the next round, by ticket.
    waiting: BTreeMap<u64, Waker>,
}

/// One client's access to the thread.
pub struct Turn {
    turns: Turns,
    /// This client's key in `Round::waiting`; `None` if the client is not waiting.
    ticket: Option<u64>,
}

impl Turns {
    /// Creates an empty queue. `clock` measures how long clients run.
    pub fn new(clock: Rc<dyn Clock>) -> Self {
        let round = Rc::default();
        Self { clock, round }
    }

    /// Registers a client.
    pub fn enter(&self) -> Turn {
        Turn {
            turns: self.clone(),
            ticket: None,
        }
    }

    /// Makes the next round begin after all tasks that are ready now have run.
    fn schedule_next_round(&self) {
        let turns = self.clone();
        tokio::task::spawn_local(async move { turns.begin_next_round() });
    }

    fn begin_next_round(&self) {
        let mut round = self.round.borrow_mut();
        round.time_used = Duration::ZERO;
        let next = round.waiting.values().take(WAKE_BATCH_MAX);
        next.for_each(Waker::wake_by_ref);
        if !round.waiting.is_empty() {
            // Clients that get no time in this round wait for the following round.
            self.schedule_next_round();
        }
    }
}

impl Turn {
    /// Runs a client's work, pausing it whenever the clients' time is used up.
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
        self.turns.round.borrow_mut().time_used += clock.now().saturating_sub(started_at);
        polled
    }

    /// Returns whether the client must wait. Adds the client to the queue if it must wait, and removes it otherwise.
    fn must_wait(&mut self, waker: &Waker) -> bool {
        let mut round = self.turns.round.borrow_mut();
        // A new client must not overtake those that wait.
        let would_overtake = self.ticket.is_none() && !round.waiting.is_empty();
        if round.time_used < TIME_SLICE && !would_overtake {
            if let Some(ticket) = self.ticket.take() {
                round.waiting.remove(&ticket);
            }
            return false;
        }
        if round.waiting.is_empty() {
            self.turns.schedule_next_round();
        }
        let ticket = *self.ticket.get_or_insert_with(|| {
            round.last_ticket += 1;
            round.last_ticket
        });
        round.waiting.insert(ticket, waker.clone());
        true
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        if let Some(ticket) = self.ticket {
            self.turns.round.borrow_mut().waiting.remove(&ticket);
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
        let polls = polls_since_other_task.clone();
        let other_task = tokio::task::spawn_local(poll_fn::<(), _>(move |cx| {
            polls.set(0);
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
        tokio::task::yield_now().await;
        assert_eq!(poll(&mut turns.enter()), Poll::Ready(()));
    }
}
