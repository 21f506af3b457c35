//! Tests of [`WorkerThreads`] and [`catch_panic`].

use futures::FutureExt;

use super::queue::TURN_TIME;
use super::*;
use crate::waits::Waits;

fn compute_for(duration: Duration) {
    let end = thread_processor_time() + duration;
    while thread_processor_time() < end {}
}

/// Runs the queued jobs on this thread. For the queue, each job seems to take `job_time`.
fn run_all(queue: &Mutex<JobQueue>, job_time: Duration) {
    for job in (0..).map_while(|count| queue.lock().unwrap().pop(job_time * count)) {
        job();
    }
}

#[tokio::test]
async fn long_work_runs_on_another_thread() {
    let test_thread = thread::current().id();
    let thread_id = || thread::current().id();
    let workers = WorkerThreads::with_threads();
    assert_eq!(
        workers.run(LONG_BYTES_MIN - 1, thread_id).await,
        Ok(test_thread)
    );
    assert_ne!(
        workers.run(LONG_BYTES_MIN, thread_id).await,
        Ok(test_thread)
    );
    let no_threads = WorkerThreads::none();
    assert_eq!(
        no_threads.run(LONG_BYTES_MIN, thread_id).await,
        Ok(test_thread)
    );
}

#[tokio::test]
async fn after_a_small_job_was_slow_similar_jobs_run_on_another_thread() {
    let test_thread = thread::current().id();
    let workers = WorkerThreads::with_threads();
    let runs_here = async |(operation, namespace): (&str, &str), bytes, duration| {
        let job = move || {
            compute_for(duration);
            thread::current().id() == test_thread
        };
        let workers = workers.clone().with_operation(operation, namespace);
        workers.run(bytes, job).await.unwrap()
    };
    let (fast, slow) = (Duration::ZERO, slow_jobs::EXCESS_MAX * 2);
    assert!(runs_here(("pods", "a"), 8_000, fast).await);
    assert!(runs_here(("pods", "a"), 8_000, slow).await);
    assert!(!runs_here(("pods", "b"), 8_000, fast).await);
    assert!(runs_here(("pods", "a"), 1_000, fast).await);
    assert!(runs_here(("secrets", "a"), 8_000, fast).await);
}

#[tokio::test]
async fn a_job_runs_while_long_jobs_occupy_all_permanent_threads() {
    let workers = WorkerThreads::with_threads();
    let (started_sender, started) = channel();
    // Each job ends when its sender is dropped.
    let start_long_job = |_| {
        let (sender, end) = channel::<()>();
        let started_sender = started_sender.clone();
        let job = move || (started_sender.send(()), end.recv());
        let mut result = Box::pin(workers.run(LONG_BYTES_MIN, job));
        assert_eq!((&mut result).now_or_never(), None);
        (sender, result)
    };
    let long_jobs: Vec<_> = (0..thread_count()).map(start_long_job).collect();
    for _ in &long_jobs {
        started.recv().unwrap();
    }
    let thread_name = || thread::current().name().unwrap().to_owned();
    let result = timeout(
        Duration::from_secs(30),
        workers.run(LONG_BYTES_MIN, thread_name),
    );
    assert_eq!(result.await.unwrap().unwrap(), "worker-extra");
}

/// A pool whose jobs stay in its queue, and the receiver that its threads would have.
fn without_threads() -> (WorkerThreads, Arc<Mutex<JobQueue>>, Receiver<()>) {
    let (wakeups, receiver) = channel();
    let queue = Arc::new(Mutex::new(JobQueue::default()));
    let pool = Pool {
        queue: queue.clone(),
        wakeups,
        slow_jobs: SlowJobs::default(),
        quick_jobs: Arc::default(),
        running: RunningJobs::default(),
    };
    let workers = WorkerThreads {
        pool: Some(Arc::new(pool)),
        ..WorkerThreads::default()
    };
    (workers, queue, receiver)
}

#[tokio::test]
async fn a_queued_job_counts_as_a_wait_and_is_freed_when_its_caller_gives_up() {
    let (workers, _queue, _receiver) = without_threads();
    let (input, waits) = (Arc::new(()), Waits::default());
    let captured = input.clone();
    let mut result = Box::pin(workers.run(LONG_BYTES_MIN, move || drop(captured)));
    assert_eq!(waits.track(|| (&mut result).now_or_never()), None);
    assert_eq!((waits.is_waiting(), Arc::strong_count(&input)), (true, 2));
    drop(result);
    assert_eq!((waits.is_waiting(), Arc::strong_count(&input)), (false, 1));
}

#[tokio::test]
async fn a_job_does_not_wait_for_all_jobs_of_another_owner_size_operation_or_namespace() {
    let (workers, queue, _receiver) = without_threads();
    let (done, order) = channel();
    let start = |name: &'static str, owner: &str, (operation, namespace), bytes: usize| {
        let done = done.clone();
        let workers = workers.clone().with_operation(operation, namespace);
        let job = move || done.send(name).unwrap();
        let mut result = Box::pin(async move { workers.run(bytes, job).await });
        let mut cx = Context::from_waker(std::task::Waker::noop());
        let polled = with_owner(&Rc::from(owner), || result.as_mut().poll(&mut cx));
        assert!(polled.is_pending());
        result
    };
    let _results = [
        start("a1", "a", ("pods", "x"), 1 << 20),
        start("a2", "a", ("pods", "x"), 1 << 20),
        start("y", "a", ("pods", "y"), 1 << 20),
        start("z", "a", ("pods", "z"), 1 << 20),
        start("jobs", "a", ("jobs", "x"), 1 << 20),
        start("b", "b", ("pods", "x"), 1 << 20),
        start("short", "a", ("pods", "x"), LONG_BYTES_MIN),
    ];
    run_all(&queue, TURN_TIME);
    let order: Vec<_> = order.try_iter().collect();
    assert_eq!(order, ["a1", "short", "b", "jobs", "y", "z", "a2"]);
}

/// Queues a job of this operation. The job computes for `duration`, and then sends the operation to `done`. It stays in
/// the queue while the result is kept.
fn queue_job(
    workers: &WorkerThreads,
    done: &Sender<u8>,
    operation: u8,
    duration: Duration,
) -> impl Future + use<> {
    let (done, workers) = (done.clone(), workers.clone().with_operation(operation, ""));
    let job = move || {
        compute_for(duration);
        done.send(operation).unwrap();
    };
    let mut result = Box::pin(async move { workers.run(LONG_BYTES_MIN, job).await });
    assert_eq!((&mut result).now_or_never(), None);
    result
}

/// Regression test: writes that counted as expensive, and took up to 30 ms, waited behind writes of a second.
#[tokio::test]
async fn a_job_that_was_quick_does_not_wait_for_all_other_operations() {
    let (workers, queue, _receiver) = without_threads();
    let (done, order) = channel();
    let start = |operation| queue_job(&workers, &done, operation, Duration::ZERO);
    let _earlier_result = queue_job(&workers, &done, 9, Duration::from_millis(30));
    run_all(&queue, TURN_TIME);
    let _results = [1, 2, 3, 9].map(start);
    run_all(&queue, TURN_TIME);
    assert_eq!(order.try_iter().collect::<Vec<_>>(), [9, 1, 9, 2, 3]);
}

/// Regression test: a write of a ConfigMap waited for a slow write of each of 100 custom resources.
#[tokio::test]
async fn all_custom_resources_of_an_owner_share_one_turn() {
    let (workers, queue, _receiver) = without_threads();
    let (done, order) = channel();
    let custom = workers.clone().for_custom_resource();
    let _results = [1, 2, 3].map(|operation| queue_job(&custom, &done, operation, Duration::ZERO));
    let _other_result = queue_job(&workers, &done, 9, Duration::ZERO);
    run_all(&queue, TURN_TIME);
    assert_eq!(order.try_iter().collect::<Vec<_>>(), [1, 9, 2, 3]);
}

#[tokio::test]
async fn jobs_lose_their_turn_if_a_similar_one_turns_out_to_be_slow() {
    let (workers, queue, _receiver) = without_threads();
    let (done, order) = channel();
    let start = |operation, duration| queue_job(&workers, &done, operation, duration);
    let _earlier_result = start(9, Duration::ZERO);
    run_all(&queue, Duration::ZERO);
    let _slow_results = [9, 9].map(|operation| start(operation, TURN_TIME));
    let _other_result = start(1, Duration::ZERO);
    run_all(&queue, Duration::ZERO);
    assert_eq!(order.try_iter().collect::<Vec<_>>(), [9, 9, 1, 9]);
}

#[test]
fn a_caught_panic_propagates_outside_of_a_real_node() {
    let catch_test_panic = || catch_panic(|| -> () { panic!("broken") });
    assert!(catch_unwind(catch_test_panic).is_err());
    assert!(!IS_CATCHING.get());
}

/// Repeats itself in a child process, because the setting applies to all tests of a process.
#[test]
fn a_caught_panic_becomes_an_error_in_a_real_node() {
    const IS_CHILD: &str = "KAGERO_TEST_IS_CHILD";
    if std::env::var_os(IS_CHILD).is_none() {
        let mut child = std::process::Command::new(std::env::current_exe().unwrap());
        child.arg("a_caught_panic_becomes_an_error_in_a_real_node");
        let output = child.env(IS_CHILD, "1").output().unwrap().stdout;
        let output = String::from_utf8_lossy(&output);
        assert!(output.contains("1 passed"), "{output}");
        return;
    }
    SURVIVES_PANICS.store(true, Ordering::Relaxed);
    let broken = || -> () { panic!("broken") };
    assert_eq!(catch_panic(broken), Err(Panicked));
    let catching = catch_panic_async(async { broken() });
    assert_eq!(catching.now_or_never(), Some(Err(Panicked)));
}

#[tokio::test]
async fn a_panic_is_caught_in_any_poll_of_a_future() {
    let panics_later = async {
        tokio::task::yield_now().await;
        assert!(IS_CATCHING.get());
        panic!("broken")
    };
    let catching = catch_panic_async::<_>(panics_later);
    let result: Result<Result<(), _>, _> = AssertUnwindSafe(catching).catch_unwind().await;
    assert!(result.is_err());
    assert!(!IS_CATCHING.get());
    assert_eq!(catch_panic_async(async { 1 }).await, Ok(1));
}
