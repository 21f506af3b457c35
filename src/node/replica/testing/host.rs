//! The address, contact and environment of a numbered test machine, and waiting in simulated time.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use kagero_interfaces::Env;
use kagero_interfaces::checkpoint::NoCheckpoint;
use kagero_interfaces::clock::SystemClock;
use kagero_interfaces::cloud::NoCloud;
use kagero_interfaces::data_plane::NoDataPlane;
use kagero_interfaces::entropy::Entropy;
use kagero_interfaces::machine::NoMachine;
use kagero_interfaces::probe::NetworkProber;
use kagero_interfaces::testing::network::TestNet;
use kagero_interfaces::testing::runtime::IdleRuntime;
use kagero_interfaces::worker_threads::WorkerThreads;
pub use kagero_protocol::testing::{contact, peer_address};
use tokio::time::sleep;

/// How long a test waits for an expected result, in simulated time.
const TIMEOUT: Duration = Duration::from_secs(60);
/// The interval between two checks for an expected result.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The environment of a test machine.
pub fn env(net: &TestNet, random_seed: u64) -> Env {
    Env {
        network: net.network(),
        clock: Rc::new(SystemClock::new()),
        entropy: Entropy::from_seed(random_seed),
        runtime: Rc::new(IdleRuntime::new(Rc::new(Cell::new(Duration::ZERO)))),
        data_plane: Rc::new(NoDataPlane),
        prober: Rc::new(NetworkProber::new(net.network())),
        machine: Rc::new(NoMachine),
        objects: None,
        checkpoint: Rc::new(NoCheckpoint),
        cloud: Rc::new(NoCloud),
        workers: WorkerThreads::none(),
    }
}

/// Waits until a condition holds; panics after [`TIMEOUT`].
pub async fn eventually(what: &str, condition: impl Fn() -> bool) {
    let mut waited = Duration::ZERO;
    while !condition() {
        assert!(waited < TIMEOUT, "timed out waiting for: {what}");
        sleep(POLL_INTERVAL).await;
        waited += POLL_INTERVAL;
    }
}

/// Repeats an attempt until it succeeds; panics with the last error after [`TIMEOUT`].
pub async fn retry_until_ok<T, E: std::fmt::Debug>(
    what: &str,
    attempt: impl AsyncFn() -> Result<T, E>,
) -> T {
    let mut waited = Duration::ZERO;
    loop {
        match attempt().await {
            Ok(value) => return value,
            Err(error) => assert!(waited < TIMEOUT, "timed out waiting for: {what}: {error:?}"),
        }
        sleep(POLL_INTERVAL).await;
        waited += POLL_INTERVAL;
    }
}
