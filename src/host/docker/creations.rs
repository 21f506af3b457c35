//! [`Creations`]: counts the containers that the Docker engine is creating. Once the container runtime shuts down, new
//! creations are refused.
//!
//! The Docker engine finishes creating a container even if the client has disconnected, and lists the container only
//! afterwards. A node that stopped in between would leave such a container behind, so `close` waits for all creations.
//! The caller of `close` must set a timeout.

use std::cell::Cell;

use tokio::sync::watch;

/// Counts creations in progress. Invariant: once `is_closed` is set, the count only falls.
#[derive(Debug)]
pub(super) struct Creations {
    is_closed: Cell<bool>,
    in_progress: watch::Sender<usize>,
}

impl Default for Creations {
    fn default() -> Self {
        Self {
            is_closed: Cell::new(false),
            in_progress: watch::Sender::new(0),
        }
    }
}

/// A creation counts as in progress until its guard is dropped.
#[derive(Debug)]
pub(super) struct CreationGuard(watch::Sender<usize>);

impl Drop for CreationGuard {
    fn drop(&mut self) {
        self.0.send_modify(|count| *count -= 1);
    }
}

impl Creations {
    /// Counts a new creation until the returned guard is dropped. Returns `None` if `close` was called.
    pub(super) fn begin(&self) -> Option<CreationGuard> {
        if self.is_closed.get() {
            return None;
        }
        self.in_progress.send_modify(|count| *count += 1);
        Some(CreationGuard(self.in_progress.clone()))
    }

    /// Refuses new creations, and waits for those in progress.
    pub(super) async fn close(&self) {
        self.is_closed.set(true);
        let mut count = self.in_progress.subscribe();
        let wait_result = count.wait_for(|count| *count == 0).await;
        wait_result.expect("`self` holds the sender");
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
