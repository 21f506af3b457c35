//! [`Creations`]: counts the containers that the Docker engine is creating. Once the container runtime shuts down, new
//! creations are refused.
//!
//! The Docker engine finishes creating a container even if the client has disconnected, and lists the container only
//! afterwards. A node that stopped in between would leave such a container behind, so `close` waits for all creations.
//! The caller of `close` must set a timeout.

use tokio::sync::watch;

/// Holds whether the runtime is closed. Each creation in progress has a receiver, and once closed, their number only falls.
#[derive(Debug, Default)]
pub(super) struct Creations(watch::Sender<bool>);

impl Creations {
    /// Counts a new creation until the returned guard is dropped. Returns `None` if `close` was called.
    pub(super) fn begin(&self) -> Option<watch::Receiver<bool>> {
        let is_closed = *self.0.borrow();
        (!is_closed).then(|| self.0.subscribe())
    }

    /// Refuses new creations, and waits for those in progress.
    pub(super) async fn close(&self) {
        self.0.send_replace(true);
        self.0.closed().await;
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn closing_waits_for_running_creations_and_refuses_new_ones() {
        let creations = Creations::default();
        let first = creations.begin().unwrap();
        let mut closing = Box::pin(creations.close());
        assert!(
            (&mut closing).now_or_never().is_none(),
            "closing should wait while a creation is in progress"
        );
        assert!(creations.begin().is_none());
        drop(first);
        closing.await;
        assert!(creations.begin().is_none());
    }
}
