//! [`Handle`] tells a node about the visitors of its Ingress server, and lets a node that leaves wait for them.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use kagero_ingress::Observer;
use kagero_records::site_traffic::SiteTraffic;
use kagero_records::vitals::IngressTrouble;
use kagero_replica::metrics::IngressMetrics;
use tokio::sync::watch;
use tokio::time::Instant;

use super::sites::Sites;
use super::troubles::Troubles;

/// After this time without a response, the visitors count as gone.
const QUIET_PERIOD: Duration = Duration::from_secs(3);

/// A node's Ingress server. The default stands for a node without one.
#[derive(Clone, Default)]
pub struct Handle {
    /// The server holds the only receiver until it has stopped.
    pub(super) stop: watch::Sender<()>,
    pub(super) sites: Rc<RefCell<Arc<Sites>>>,
    pub(super) troubles: Troubles,
    has_responded: Arc<AtomicBool>,
    last_seen_busy: Rc<Cell<Option<Instant>>>,
}

impl Handle {
    /// Whether requests still arrive. They do for as long as clients remember the node's address, so the machine should
    /// not go before its time. The caller must poll: the quiet period begins at the call that notices a response.
    pub fn has_visitors(&self) -> bool {
        if self.has_responded.swap(false, Ordering::Relaxed) {
            self.last_seen_busy.set(Some(Instant::now()));
        }
        self.last_seen_busy
            .get()
            .is_some_and(|time| time.elapsed() < QUIET_PERIOD)
    }

    /// The responses of each site that has had a request, ordered by Ingress and host. Those of a canary count for its
    /// main Ingress.
    #[doc(hidden)]
    pub fn traffic(&self) -> Vec<SiteTraffic> {
        self.sites.borrow().traffic(Instant::now())
    }

    /// What is not served as an Ingress asks.
    #[doc(hidden)]
    pub fn troubles(&self) -> Vec<IngressTrouble> {
        self.troubles.all()
    }

    /// Frees the ports, and waits a few seconds at most for the requests in flight.
    pub async fn stop(&self) {
        self.stop.send_replace(());
        self.stop.closed().await;
    }

    pub(super) fn observer(&self, metrics: IngressMetrics) -> Arc<dyn Observer> {
        let has_responded = self.has_responded.clone();
        Arc::new(Responses {
            metrics,
            has_responded,
        })
    }
}

#[derive(Debug)]
struct Responses {
    metrics: IngressMetrics,
    has_responded: Arc<AtomicBool>,
}

impl Observer for Responses {
    fn on_response(&self, code: u16, latency: Duration) {
        // Threads can share a cache line that they only read.
        if !self.has_responded.load(Ordering::Relaxed) {
            self.has_responded.store(true, Ordering::Relaxed);
        }
        self.metrics.on_response(code, latency);
    }
}
