//! [`Visit`]: what the proxy finds out about a request while it answers it.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use hyper::StatusCode;
use tokio::time::Instant;

use crate::site::{Responder, Site};

/// A visitor who leaves after this time without an answer has met a backend that hangs. Monitors give up after 10 s.
const PATIENCE: Duration = Duration::from_secs(8);

/// Filling it allocates nothing.
#[derive(Debug)]
pub(crate) struct Visit {
    /// Behind a trusted proxy, this and `is_tls` describe its visitor.
    pub(crate) address: IpAddr,
    pub(crate) is_tls: bool,
    /// The site of the rule that has matched.
    pub(crate) site: Option<Arc<Site>>,
    /// The request's endpoints, and the index of the last that was tried.
    pub(crate) endpoint: Option<(Arc<[String]>, usize)>,
    pub(crate) responder: Responder,
    /// While the request is held: the failure that it waits out.
    pub(crate) held_by: Option<(StatusCode, Responder)>,
}

impl Visit {
    pub(crate) fn new(address: IpAddr, is_tls: bool) -> Self {
        Self {
            address,
            is_tls,
            site: None,
            endpoint: None,
            responder: Responder::default(),
            held_by: None,
        }
    }
}

/// A visitor's wait for the head of the response. It counts for the site, also if the visitor gives up.
pub(crate) struct Wait<'a> {
    pub(crate) visit: &'a mut Visit,
    /// `None` once it is counted.
    since: Option<Instant>,
}

impl<'a> Wait<'a> {
    pub(crate) fn new(visit: &'a mut Visit, since: Instant) -> Self {
        let since = Some(since);
        Self { visit, since }
    }

    /// Counts the response, and returns how long it took.
    pub(crate) fn end(&mut self, code: StatusCode) -> Duration {
        let now = Instant::now();
        let latency = now - self.since.take().expect("a wait ends once");
        if let Some(site) = &self.visit.site {
            site.on_response(code, self.visit.responder, latency, now);
        }
        latency
    }
}

impl Drop for Wait<'_> {
    fn drop(&mut self) {
        let is_late = |since: Instant| since.elapsed() >= PATIENCE;
        let timeout = (StatusCode::GATEWAY_TIMEOUT, Responder::Timeout);
        let timeout = self.visit.endpoint.is_some().then_some(timeout);
        if let Some((code, responder)) = self.visit.held_by.or(timeout)
            && self.since.is_some_and(is_late)
        {
            self.visit.responder = responder;
            self.end(code);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_visitor_who_gives_up_late_counts_as_a_failure() {
        let site = Arc::new(Site::new("a/b".into(), "c".into()));
        for (seconds, errors) in [(1, None), (10, Some(1))] {
            let mut visit = Visit::new([127, 0, 0, 1].into(), false);
            (visit.site, visit.endpoint) = (Some(site.clone()), Some((Arc::default(), 0)));
            let wait = Wait::new(&mut visit, Instant::now());
            tokio::time::sleep(Duration::from_secs(seconds)).await;
            drop(wait);
            assert_eq!(site.report(Instant::now()).map(|it| it.errors), errors);
        }
    }
}
