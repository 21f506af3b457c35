//! When the proxy closes the connections of clients: after a time without use, and when its node is about to leave.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::sleep;

/// The timeout for reading a request's head, and for waiting for the next request. nginx has the same default.
pub(crate) const HEAD_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the proxy goes on reading after its last response. If bytes arrived at a closed socket, the kernel would
/// discard the unsent end of that response. nginx has the same default.
pub(crate) const LINGER_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a connection may still bring a request while the proxy drains. So a busy HTTP/1 client learns of the end
/// from a response, and a new HTTP/2 client is not sent away before its first request.
const DRAIN_DELAY: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    Serving,
    /// The proxy takes connections, but keeps none.
    Draining,
    /// The ports are closed. The open connections have this long to end. No other phase follows.
    Stopping(Duration),
}

/// Follows the proxy's [`Phase`].
#[derive(Clone, Debug)]
pub(crate) struct Closing(pub(crate) watch::Receiver<Phase>);

impl Closing {
    pub(crate) fn is_draining(&self) -> bool {
        *self.0.borrow() != Phase::Serving
    }

    /// Completes when a connection that was used should end.
    pub(crate) async fn after_drain(&self) {
        // An error means that the proxy is gone, which is as good a reason.
        drop(
            self.0
                .clone()
                .wait_for(|phase| *phase != Phase::Serving)
                .await,
        );
        sleep(DRAIN_DELAY).await;
    }

    /// Completes when a connection that has brought no request yet should end.
    pub(crate) async fn after_stop(&self) {
        self.stop().await;
        sleep(DRAIN_DELAY).await;
    }

    /// Waits for [`Phase::Stopping`], and returns its time.
    pub(crate) async fn stop(&self) -> Duration {
        let mut phases = self.0.clone();
        let phase = phases.wait_for(|phase| matches!(phase, Phase::Stopping(_)));
        match phase.await.as_deref() {
            Ok(Phase::Stopping(grace)) => *grace,
            _ => Duration::ZERO,
        }
    }
}

/// Waits until a connection has had no request for a whole `interval`. Each request sets `was_used`, and holds a clone
/// of that `Arc` until the request is answered.
pub(crate) async fn wait_until_idle(was_used: &Arc<AtomicBool>, interval: Duration) {
    loop {
        sleep(interval).await;
        let is_in_flight = Arc::strong_count(was_used) > 1;
        if !was_used.swap(is_in_flight, Ordering::Relaxed) && !is_in_flight {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;

    use super::*;

    #[tokio::test]
    async fn a_connection_is_not_idle_while_a_request_is_in_flight() {
        let (was_used, interval) = (Arc::new(AtomicBool::new(false)), Duration::from_millis(1));
        let in_flight_marker = was_used.clone();
        let wait_result = timeout(20 * interval, wait_until_idle(&was_used, interval)).await;
        assert!(wait_result.is_err());
        drop(in_flight_marker);
        wait_until_idle(&was_used, interval).await;
    }
}
