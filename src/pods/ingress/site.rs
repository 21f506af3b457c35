//! [`Site`] counts the responses for one host of one Ingress. All threads of the proxy write it, without a lock.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use hyper::StatusCode;
use tokio::time::Instant;

/// The time that the counts of a [`SiteReport`] cover, in seconds.
pub const SITE_WINDOW_SECONDS: u64 = 300;
/// The window advances in steps of this length, so it is up to one step short.
const STEP_SECONDS: u64 = 10;
const STEP_COUNT: u64 = SITE_WINDOW_SECONDS / STEP_SECONDS;
/// The bits of a [`StepSum`] for its sum: twelve days in microseconds. The others number the steps of five years.
const SUM_BITS: u32 = 40;
const SUM_MAX: u64 = (1 << SUM_BITS) - 1;
const STEP_NUMBER_MAX: u64 = u64::MAX >> SUM_BITS;

/// Who has made a response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Responder {
    /// The proxy, for none of the causes below.
    #[default]
    Proxy,
    /// An endpoint.
    Backend,
    /// The proxy, because no endpoint took a connection.
    Unreachable,
    /// The proxy, because the endpoint did not answer in time.
    Timeout,
    /// The proxy, because the endpoint closed the connection or speaks another protocol.
    BrokenAnswer,
}

impl Responder {
    /// In the order of their discriminants.
    const ALL: [Self; 5] = [
        Self::Proxy,
        Self::Backend,
        Self::Unreachable,
        Self::Timeout,
        Self::BrokenAnswer,
    ];
}

/// The responses of a site. A *failure* is a response with a code from 500 on, except 501 and 505.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SiteReport {
    /// The responses within [`SITE_WINDOW_SECONDS`].
    pub requests: u64,
    /// The failures among them.
    pub errors: u64,
    /// How long their clients waited for the head, added up.
    pub latency_micros: u64,
    /// The failures since a backend's last good response, or since [`Site::with_other_endpoints`].
    pub failures_in_a_row: u64,
    /// The code, the maker and the age of the last of those.
    pub last_failure: Option<(u16, Responder, Duration)>,
    /// The age of a backend's last good response.
    pub success_age: Option<Duration>,
}

/// One host of one Ingress, with one set of endpoints. Its routes share it.
#[derive(Debug)]
pub struct Site {
    /// The Ingress, as `namespace/name`.
    pub ingress: String,
    /// The host of its rule.
    pub host: String,
    /// Allocated by the first response, because most of 100,000 sites may never get a request.
    counts: Arc<OnceLock<Box<Counts>>>,
    failures_in_a_row: AtomicU64,
    /// From the high bits to the low: milliseconds since [`Counts::since`] (40), the responder (8), the code (16).
    last_failure: AtomicU64,
}

#[derive(Debug)]
struct Counts {
    since: Instant,
    /// A ring.
    steps: [Step; STEP_COUNT as usize],
    /// In milliseconds since `since`, plus one. 0 stands for none.
    last_success: AtomicU64,
}

#[derive(Debug, Default)]
struct Step {
    requests: StepSum,
    errors: StepSum,
    latency_micros: StepSum,
}

/// A sum, with the number of its step in the same word. So the first response of a step clears it, and no timer has to.
#[derive(Debug, Default)]
struct StepSum(AtomicU64);

impl StepSum {
    fn add(&self, step: u64, amount: u64) {
        let mut word = self.0.load(Ordering::Relaxed);
        loop {
            let sum = Self::sum_of(word, step).saturating_add(amount);
            let next = step << SUM_BITS | sum.min(SUM_MAX);
            let order = Ordering::Relaxed;
            match self.0.compare_exchange_weak(word, next, order, order) {
                Ok(_) => return,
                Err(actual) => word = actual,
            }
        }
    }

    fn get(&self, step: u64) -> u64 {
        Self::sum_of(self.0.load(Ordering::Relaxed), step)
    }

    fn sum_of(word: u64, step: u64) -> u64 {
        let is_current = word >> SUM_BITS == step & STEP_NUMBER_MAX;
        if is_current { word & SUM_MAX } else { 0 }
    }
}

impl Counts {
    /// The milliseconds since `since`, and the number of their step.
    fn time(&self, now: Instant) -> (u64, u64) {
        let elapsed = now.saturating_duration_since(self.since);
        (elapsed.as_millis() as u64, elapsed.as_secs() / STEP_SECONDS)
    }

    fn step(&self, number: u64) -> &Step {
        &self.steps[(number % STEP_COUNT) as usize]
    }
}

impl Site {
    /// A site that has had no request.
    pub fn new(ingress: String, host: String) -> Self {
        Self {
            ingress,
            host,
            counts: Arc::default(),
            failures_in_a_row: AtomicU64::new(0),
            last_failure: AtomicU64::new(0),
        }
    }

    /// The same site with the same counts, but no failures in a row. Requests that still wait for the former endpoints
    /// hold the former `Site`, so their failures are not blamed on the new ones.
    #[must_use]
    pub fn with_other_endpoints(&self) -> Self {
        Self {
            counts: self.counts.clone(),
            ..Self::new(self.ingress.clone(), self.host.clone())
        }
    }

    pub(crate) fn on_response(
        &self,
        code: StatusCode,
        responder: Responder,
        latency: Duration,
        now: Instant,
    ) {
        let counts = self.counts.get_or_init(|| {
            Box::new(Counts {
                since: now,
                steps: Default::default(),
                last_success: AtomicU64::new(0),
            })
        });
        let (now_ms, number) = counts.time(now);
        let step = counts.step(number);
        step.requests.add(number, 1);
        step.latency_micros.add(number, latency.as_micros() as u64);
        // With these, a server refuses an odd request, such as a scanner's.
        let is_refusal = matches!(code.as_u16(), 501 | 505);
        if code.as_u16() >= 500 && !is_refusal {
            step.errors.add(number, 1);
            let failure = now_ms << 24 | (responder as u64) << 16 | u64::from(code.as_u16());
            self.last_failure.store(failure, Ordering::Relaxed);
            // Whoever sees this failure counted also sees it described.
            self.failures_in_a_row.fetch_add(1, Ordering::Release);
        } else if responder == Responder::Backend && !is_refusal {
            store_if_other(&counts.last_success, now_ms + 1);
            store_if_other(&self.failures_in_a_row, 0);
        }
    }

    /// `None` if the site has never had a request.
    pub fn report(&self, now: Instant) -> Option<SiteReport> {
        let counts = self.counts.get()?;
        let (now_ms, newest) = counts.time(now);
        let age = |time_ms: u64| Duration::from_millis(now_ms.saturating_sub(time_ms));
        let failures_in_a_row = self.failures_in_a_row.load(Ordering::Acquire);
        let last_failure = (failures_in_a_row > 0).then(|| {
            let word = self.last_failure.load(Ordering::Relaxed);
            let responder = Responder::ALL[usize::from((word >> 16) as u8)];
            (word as u16, responder, age(word >> 24))
        });
        let last_success = counts.last_success.load(Ordering::Relaxed);
        let mut report = SiteReport {
            failures_in_a_row,
            last_failure,
            success_age: last_success.checked_sub(1).map(age),
            ..SiteReport::default()
        };
        for number in newest.saturating_sub(STEP_COUNT - 1)..=newest {
            let step = counts.step(number);
            let (errors, requests) = (step.errors.get(number), step.requests.get(number));
            report.requests += requests;
            // Another thread may be halfway through a response.
            report.errors += errors.min(requests);
            report.latency_micros += step.latency_micros.get(number);
        }
        Some(report)
    }
}

/// Threads can share a cache line that they only read.
fn store_if_other(word: &AtomicU64, value: u64) {
    if word.load(Ordering::Relaxed) != value {
        word.store(value, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn site() -> Site {
        Site::new("default/web".to_owned(), "example.com".to_owned())
    }

    fn respond(site: &Site, code: u16, responder: Responder, now: Instant) {
        let code = StatusCode::from_u16(code).unwrap();
        site.on_response(code, responder, Duration::from_micros(7), now);
    }

    #[test]
    fn the_refusal_of_an_odd_request_is_no_failure() {
        let (site, now) = (site(), Instant::now());
        respond(&site, 501, Responder::Backend, now);
        let report = site.report(now).unwrap();
        assert_eq!((report.errors, report.success_age), (0, None));
    }

    #[test]
    fn counts_leave_the_window_but_failures_in_a_row_stay() {
        let (site, start) = (site(), Instant::now());
        assert_eq!(site.report(start), None);
        respond(&site, 200, Responder::Backend, start);
        respond(&site, 504, Responder::Timeout, start + 100 * SECOND);
        let counts = |seconds: u32| {
            let report = site.report(start + seconds * SECOND).unwrap();
            (report.requests, report.errors, report.latency_micros)
        };
        assert_eq!([counts(299), counts(300)], [(2, 1, 14), (1, 1, 7)]);
        // This one has the place of the first in the ring.
        respond(&site, 308, Responder::Proxy, start + 600 * SECOND);
        assert_eq!(counts(600), (1, 0, 7));
        let expected = SiteReport {
            failures_in_a_row: 1,
            last_failure: Some((504, Responder::Timeout, 900 * SECOND)),
            success_age: Some(1_000 * SECOND),
            ..SiteReport::default()
        };
        assert_eq!(site.report(start + 1_000 * SECOND), Some(expected));
    }

    #[test]
    fn only_a_backend_ends_failures_in_a_row() {
        let (site, now) = (site(), Instant::now());
        for (count, responder) in (1..).zip(Responder::ALL) {
            respond(&site, 999, responder, now);
            respond(&site, 401, Responder::Proxy, now);
            let report = site.report(now).unwrap();
            assert_eq!(report.last_failure, Some((999, responder, Duration::ZERO)));
            assert_eq!(
                (report.failures_in_a_row, report.success_age),
                (count, None)
            );
        }
        respond(&site, 404, Responder::Backend, now);
        let report = site.report(now).unwrap();
        assert_eq!((report.failures_in_a_row, report.last_failure), (0, None));
    }

    #[test]
    fn a_late_failure_of_former_endpoints_is_counted_but_not_in_a_row() {
        let (former, now) = (site(), Instant::now());
        let site = former.with_other_endpoints();
        respond(&former, 504, Responder::Timeout, now);
        let report = site.report(now).unwrap();
        assert_eq!((report.errors, report.failures_in_a_row), (1, 0));
    }

    #[test]
    fn threads_lose_no_response() {
        let (site, start) = (site(), Instant::now());
        respond(&site, 500, Responder::Backend, start);
        std::thread::scope(|scope| {
            for _ in 0..4 {
                scope.spawn(|| {
                    for number in 0..10_000 {
                        let now = start + (300 + number / 100) * SECOND;
                        respond(&site, 500, Responder::Backend, now);
                    }
                });
            }
        });
        let report = site.report(start + 400 * SECOND).unwrap();
        assert_eq!((report.requests, report.errors), (40_000, 40_000));
        assert_eq!(report.failures_in_a_row, 40_001);
    }
}
