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
