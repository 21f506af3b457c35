//! Tests of the order in which clients and other tasks run.

use std::cell::Cell;
use std::thread;

use futures::future::join_all;

use super::*;
use crate::clock::SystemClock;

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

/// Regression test: a new connection waited for a minute behind the slow requests of its address's other connections.
#[actix::test]
async fn a_newcomer_does_not_wait_for_the_older_clients_of_its_owner() {
    const POLL_TIME: Duration = TIME_SLICE;
    let clock = Rc::new(ManualClock::default());
    let turns = Turns::new(clock.clone());
    for _ in 0..1_000 {
        start_busy_client(turns.enter_as("a").among_newcomers(), &clock, POLL_TIME);
        // The client starts to wait while it is still a newcomer.
        turns.round.borrow_mut().time_used = TIME_SLICE;
        tokio::task::yield_now().await;
    }
    let started_at = clock.now();
    let work = async {
        for _ in 0..4 {
            tokio::task::yield_now().await;
        }
    };
    turns.enter_as("a").among_newcomers().take(work).await;
    let waited = clock.now().saturating_sub(started_at);
    assert!(waited <= 20 * POLL_TIME, "{waited:?}");
}

#[test]
fn an_owner_has_few_newcomers_and_none_after_its_clients_have_ended() {
    let turns = Turns::new(Rc::new(ManualClock::default()));
    let newcomer = |_| turns.enter_as("a").among_newcomers();
    let clients: Vec<Turn> = (0..10).map(newcomer).collect();
    assert_eq!(turns.round.borrow().newcomers["a"], [7, 8, 9, 10].into());
    drop(clients);
    assert!(turns.round.borrow().newcomers.is_empty());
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
        let spawn =
            |owner, rounds| tokio::task::spawn_local(turns.enter_as(owner).take(slow_work(rounds)));
        let start = spawn("a", rounds_alone).await.unwrap();
        let crowds = ["a", "c"].map(|owner| (0..100).map(|_| spawn(owner, 1)).collect::<Vec<_>>());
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

/// Starts a client that never ends. Each of its polls takes `poll_time`.
fn start_busy_client(turn: Turn, clock: &Rc<ManualClock>, poll_time: Duration) {
    let clock = clock.clone();
    tokio::task::spawn_local(turn.take(poll_fn::<(), _>(move |cx| {
        clock.0.set(clock.now() + poll_time);
        cx.waker().wake_by_ref();
        Poll::Pending
    })));
}

#[actix::test]
async fn clients_from_before_and_after_a_flood_do_not_wait_for_its_thousands_of_owners() {
    let clock = Rc::new(ManualClock::default());
    let turns = Turns::new(clock.clone());
    let earlier = turns.enter_as("earlier");
    for number in 0..2_000 {
        start_busy_client(turns.enter_as(&number.to_string()), &clock, WORK_PER_POLL);
    }
    for turn in [earlier, turns.enter_as("later")] {
        let (start, clock) = (clock.now(), clock.clone());
        let client = tokio::task::spawn_local(turn.take(async move { clock.now() }));
        let waited = client.await.unwrap().saturating_sub(start);
        assert!(waited <= 10 * TIME_SLICE, "{waited:?}");
    }
}

#[actix::test]
async fn after_a_long_poll_another_client_makes_many_polls_before_the_next_long_one() {
    let clock = Rc::new(ManualClock::default());
    let turns = Turns::new(clock.clone());
    start_busy_client(turns.enter_as("slow"), &clock, pause::LONG_POLL_MIN);
    let other_client = async move {
        for _ in 0..20 {
            turns.enter_as("other").take(tokio::task::yield_now()).await;
        }
    };
    tokio::task::spawn_local(other_client).await.unwrap();
    assert_eq!(clock.now(), pause::LONG_POLL_MIN);

    let after_pause = 2 * pause::LONG_POLL_MIN;
    clock.0.set(after_pause);
    let slow_client_continues = async {
        while clock.now() == after_pause {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), slow_client_continues)
        .await
        .unwrap();
}

#[actix::test]
async fn a_long_poll_starts_a_new_pause_after_an_idle_period() {
    let clock = Rc::new(ManualClock::default());
    let turns = Turns::new(clock.clone());
    for _ in 0..2 {
        let long_poll = async { clock.0.set(clock.now() + pause::LONG_POLL_MIN) };
        turns.enter().take(long_poll).await;
        assert!(turns.round.borrow().pause.is_active(clock.now()));
        turns.begin_next_round();
        clock.0.set(clock.now() + Duration::from_secs(1));
    }
}

#[actix::test]
async fn many_short_polls_fit_into_one_priority_round() {
    let clock = Rc::new(ManualClock::default());
    let turns = Turns::new(clock.clone());
    for _ in 0..100 {
        start_busy_client(turns.enter_as("crowd"), &clock, WORK_PER_POLL);
    }
    let mut polls = 0..50;
    let upload = poll_fn(move |cx| {
        cx.waker().wake_by_ref();
        polls
            .next()
            .map_or(Poll::Ready(clock.now()), |_| Poll::Pending)
    });
    let waited = tokio::task::spawn_local(turns.enter_as("upload").take(upload))
        .await
        .unwrap();
    assert!(waited <= 5 * TIME_SLICE, "{waited:?}");
}

#[actix::test]
async fn pauses_do_not_starve_the_clients_without_priority() {
    for (slow_owners, poll_time) in [(1, pause::LONG_POLL_MIN), (20, 10 * pause::LONG_POLL_MIN)] {
        let clock = Rc::new(ManualClock::default());
        let turns = Turns::new(clock.clone());
        for number in 0..slow_owners {
            start_busy_client(turns.enter_as(&number.to_string()), &clock, poll_time);
        }
        let client = |_| tokio::task::spawn_local(turns.enter_as("crowd").take(async {}));
        let clients: Vec<_> = (0..3 * PRIORITY_CLIENTS_MAX).map(client).collect();
        while !clients.iter().all(tokio::task::JoinHandle::is_finished) {
            assert!(clock.now() < 200 * poll_time, "{slow_owners} slow owners");
            tokio::time::sleep(PAUSED_ROUND_INTERVAL).await;
            clock.0.set(clock.now() + poll_time / 20);
        }
    }
}
