//! Tests of the pool.

use futures::FutureExt;
use futures::future::join_all;
use tokio::time::Instant;

use super::*;

#[tokio::test]
async fn only_small_linear_work_stays_on_the_callers_thread() {
    let (workers, id) = (WorkerThreads::with_threads(), || thread::current().id());
    assert_eq!(workers.run(LONG_BYTES_MIN - 1, id).await, Ok(id()));
    assert_ne!(workers.run(LONG_BYTES_MIN, id).await.unwrap(), id());
    assert_ne!(workers.compute(id).await.unwrap(), id());
    assert_eq!(WorkerThreads::none().compute(id).await, Ok(id()));
}

#[tokio::test]
async fn a_flow_whose_jobs_hang_leaves_a_thread_to_another() {
    let busy = WorkerThreads::with_threads().for_flow("busy");
    let lock = Arc::new(tokio::sync::Mutex::new(()));
    let held = lock.lock().await;
    let mut jobs = join_all((0..2 * THREADS_MAX).map(|_| {
        let lock = lock.clone();
        busy.compute(move || drop(lock.blocking_lock()))
    }));
    assert!((&mut jobs).now_or_never().is_none());
    for number in 0..100 {
        assert_eq!(
            busy.for_flow("quiet").compute(move || number).await,
            Ok(number)
        );
    }
    drop(held);
    assert_eq!(jobs.await, [Ok(()); 2 * THREADS_MAX]);
}

/// A known weakness, which the manual lists.
#[tokio::test]
async fn the_hanging_jobs_of_two_flows_leave_no_thread_to_a_third() {
    let workers = WorkerThreads {
        pool: Some(Pool::new(THREADS_MIN, None)),
        flow: Arc::default(),
    };
    let flows = ["a", "b"].map(|name| workers.for_flow(name));
    let lock = Arc::new(tokio::sync::Mutex::new(()));
    let started = Arc::new(tokio::sync::Semaphore::new(0));
    let held = lock.lock().await;
    let mut jobs = join_all(flows.iter().map(|flow| {
        let (lock, started) = (lock.clone(), started.clone());
        flow.compute(move || {
            started.add_permits(1);
            drop(lock.blocking_lock());
        })
    }));
    assert!((&mut jobs).now_or_never().is_none());
    started.acquire_many(2).await.unwrap().forget();
    let third = tokio::time::timeout(Duration::from_millis(100), workers.compute(|| 1));
    assert!(third.await.is_err());
    drop(held);
    assert_eq!(jobs.await, [Ok(()); 2]);
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_job_frees_its_input_at_once() {
    let (workers, input) = (WorkerThreads::simulated(1), Arc::new(()));
    let copy = input.clone();
    assert!(workers.compute(move || copy).now_or_never().is_none());
    assert_eq!(Arc::strong_count(&input), 1);
    assert_eq!(workers.compute(|| 1).await, Ok(1));
}

#[tokio::test(start_paused = true)]
async fn simulated_delays_follow_from_the_seed() {
    let times = async |seed| {
        let (workers, began) = (WorkerThreads::simulated(seed), Instant::now());
        join_all((0..200).map(|_| workers.compute(move || began.elapsed()))).await
    };
    assert_eq!(times(1).await, times(1).await);
    assert_ne!(times(1).await, times(2).await);
}

#[tokio::test]
async fn a_panic_reaches_the_caller_and_the_pool_goes_on() {
    let workers = WorkerThreads::with_threads();
    for _ in 0..=THREADS_MAX {
        let job = AssertUnwindSafe(workers.compute(|| panic!("on purpose")));
        assert!(job.catch_unwind().await.is_err());
    }
    assert_eq!(workers.compute(|| 1).await, Ok(1));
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
