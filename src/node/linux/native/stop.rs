//! Stops containers, and waits for their end.
//!
//! Hundreds of containers may be in their grace period at once, and each exit makes all of them check their state. So
//! they wait asynchronously, and share a few threads for the checks.

use std::sync::Arc;
use std::time::Duration;

use kagero_containers::State;
use kagero_interfaces::runtime::StopError;
use kagero_interfaces::volumes::run_blocking_with_permit;
use tokio::sync::{Semaphore, watch};

use super::{Inner, LOOKUP_THREADS_MAX, NativeRuntime};

impl NativeRuntime {
    /// Sends the stop signal, and kills the container after `grace`. The kill waits for no permit.
    pub(super) async fn stop(&self, id: &str, grace: Duration) -> Result<(), StopError> {
        static PERMITS: Semaphore = Semaphore::const_new(LOOKUP_THREADS_MAX);
        if !grace.is_zero() {
            let (inner, id_copy) = (Arc::clone(&self.inner), id.to_owned());
            let send_signal = move || inner.containers.send_stop_signal(&id_copy);
            run_blocking_with_permit(&PERMITS, send_signal)
                .await
                .map_err(stop_error)?;
            let exited = wait_for_exit(
                Arc::clone(&self.inner),
                id.to_owned(),
                self.changed.subscribe(),
            );
            if let Ok(ended) = tokio::time::timeout(grace, exited).await {
                return ended;
            }
        }
        let id = id.to_owned();
        let stopped = self.offload(move |inner| inner.containers.stop(&id, Duration::ZERO));
        stopped.await.map(drop).map_err(stop_error)
    }
}

/// Waits until a container does not run any more.
pub(super) async fn wait_for_exit(
    inner: Arc<Inner>,
    id: String,
    mut changed: watch::Receiver<u64>,
) -> Result<(), StopError> {
    static PERMITS: Semaphore = Semaphore::const_new(LOOKUP_THREADS_MAX);
    loop {
        changed.mark_unchanged();
        let (inner, id) = (Arc::clone(&inner), id.clone());
        let state = run_blocking_with_permit(&PERMITS, move || inner.containers.state(&id)).await;
        if !matches!(
            state.map_err(stop_error)?,
            Some(State::Created | State::Running { .. })
        ) {
            return Ok(());
        }
        if changed.changed().await.is_err() {
            return Err(stop_error("the runtime has ended"));
        }
    }
}

fn stop_error(reason: impl std::fmt::Display) -> StopError {
    StopError::Engine(reason.to_string())
}
