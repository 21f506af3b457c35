//! Request metrics with Kubernetes' names.
//!
//! Streams (watch, log) are counted when their response starts. As in Kubernetes, their durations are not measured,
//! because the client decides how long a stream lasts.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use actix_web::{HttpMessage, HttpRequest};
use prometheus::{
    Histogram, HistogramOpts, HistogramVec, IntCounter, IntCounterVec, IntGaugeVec, Opts, Registry,
    core::Collector,
};

/// Upper bounds of the duration buckets in seconds. They are a subset of Kubernetes' buckets, because each bucket adds
/// a series for each set of labels.
const BUCKETS_SECONDS: &[f64] = &[
    0.001, 0.005, 0.025, 0.05, 0.1, 0.2, 0.4, 0.6, 1.0, 2.0, 5.0, 10.0, 30.0, 60.0,
];

/// The labels of a request. The handler that routes the request stores them in the request's extensions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RequestLabels {
    /// `GET`, `LIST`, `WATCH`, `POST`, …
    pub(crate) verb: &'static str,
    /// The plural name of the resource; "" for other requests. It is never a text from the client, because clients
    /// could then create any number of series.
    pub(crate) resource: &'static str,
}

impl RequestLabels {
    /// The labels of a request. If no handler has routed the request, only its method is known.
    pub(crate) fn of(request: &HttpRequest) -> Self {
        let labels = request.extensions().get::<Self>().copied();
        labels.unwrap_or(Self {
            verb: method_verb(request.method().as_str()),
            resource: "",
        })
    }
}

/// The request metrics.
pub(crate) struct Metrics {
    requests: IntCounterVec,
    durations: HistogramVec,
    long_running: IntGaugeVec,
    /// By status code and labels. A look-up in the vectors above formats, hashes and locks.
    series: RefCell<BTreeMap<(u16, RequestLabels), Series>>,
}

/// The count of some requests, and their durations unless they are streams.
type Series = (IntCounter, Option<Histogram>);

impl Metrics {
    /// Registers the metrics. If a second server uses the same registry, its registration fails with a warning, and its
    /// metrics are not exported.
    pub(crate) fn new(registry: &Registry) -> Self {
        let requests = IntCounterVec::new(
            Opts::new("apiserver_request_total", "API requests answered."),
            &["verb", "resource", "code"],
        );
        let durations = HistogramVec::new(
            HistogramOpts::new(
                "apiserver_request_duration_seconds",
                "Time from a request's head to its response's head.",
            )
            .buckets(BUCKETS_SECONDS.to_vec()),
            &["verb", "resource"],
        );
        let long_running = IntGaugeVec::new(
            Opts::new("apiserver_longrunning_requests", "Streams open now."),
            &["verb", "resource"],
        );
        Self {
            requests: register(registry, requests),
            durations: register(registry, durations),
            long_running: register(registry, long_running),
            series: RefCell::default(),
        }
    }

    /// Counts a stream as open until the guard is dropped.
    pub(crate) fn begin_stream(&self, labels: RequestLabels) -> StreamGuard {
        let gauge = self
            .long_running
            .with_label_values(&[labels.verb, labels.resource]);
        gauge.inc();
        StreamGuard(gauge)
    }

    /// Counts a request and records its duration.
    pub(crate) fn record(&self, labels: RequestLabels, code: u16, elapsed: Duration) {
        let mut series = self.series.borrow_mut();
        let (count, durations) = series.entry((code, labels)).or_insert_with(|| {
            let RequestLabels { verb, resource } = labels;
            let is_timed = !matches!(verb, "WATCH" | "CONNECT");
            (
                self.requests
                    .with_label_values(&[verb, resource, &code.to_string()]),
                is_timed.then(|| self.durations.with_label_values(&[verb, resource])),
            )
        });
        count.inc();
        if let Some(durations) = durations {
            durations.observe(elapsed.as_secs_f64());
        }
    }
}

/// Registers the counter of requests that API Priority and Fairness has refused (see `gate.rs`).
pub(crate) fn register_flow_rejections(registry: &Registry) -> IntCounterVec {
    let name = "apiserver_flowcontrol_rejected_requests_total";
    let options = Opts::new(
        name,
        "API requests that got no seat of their priority level.",
    );
    register(
        registry,
        IntCounterVec::new(options, &["priority_level", "reason"]),
    )
}

fn register<C: Collector + Clone + 'static>(
    registry: &Registry,
    collector: prometheus::Result<C>,
) -> C {
    let collector = collector.expect("names and labels are constants that Prometheus allows");
    if let Err(error) = registry.register(Box::new(collector.clone())) {
        tracing::warn!(%error, "cannot register a request metric");
    }
    collector
}

/// A guard that counts a stream as open until the guard is dropped.
pub(crate) struct StreamGuard(prometheus::IntGauge);

impl StreamGuard {
    /// How many other streams of the same verb and resource are open.
    pub(crate) fn other_streams(&self) -> u32 {
        u32::try_from(self.0.get() - 1).unwrap_or_default()
    }
}

impl Drop for StreamGuard {
    fn drop(&mut self) {
        self.0.dec();
    }
}

/// The `verb` label for an HTTP method. Unknown methods become `OTHER`, because clients may send any word as a method.
pub(crate) fn method_verb(method: &str) -> &'static str {
    let known_methods = ["GET", "POST", "PUT", "PATCH", "DELETE", "HEAD", "OPTIONS"];
    known_methods
        .into_iter()
        .find(|verb| *verb == method)
        .unwrap_or("OTHER")
}
