//! Decides whether and when a failed request is repeated.

use std::time::Duration;

use kagero_backoff::Backoff;
use reqwest::StatusCode;
use reqwest::header::HeaderMap;
use ring::rand::{SystemRandom, generate};

use crate::ImageError;

/// The pause after a broken connection or a server's error. It grows by this much with each one.
const FAILURE_PAUSE: Duration = Duration::from_millis(300);
/// The shortest pauses after a server has asked for fewer requests.
const THROTTLED_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(8));
/// How often a request is repeated for such a server.
const THROTTLED_RETRIES_MAX: u32 = 4;

/// A failed request.
#[derive(Debug)]
pub(super) struct Failure {
    pub error: ImageError,
    /// See [`requested_pause`].
    pub requested_pause: Option<Duration>,
}

impl From<ImageError> for Failure {
    fn from(error: ImageError) -> Self {
        Self {
            error,
            requested_pause: None,
        }
    }
}

/// The pause that an answer asks for (RFC 9110, section 10.2.3). Zero for a 429 that does not say how long.
pub(super) fn requested_pause(status: StatusCode, headers: &HeaderMap) -> Option<Duration> {
    let pause = kagero_http_client::retry_after(headers);
    match status {
        StatusCode::TOO_MANY_REQUESTS => Some(pause.unwrap_or_default()),
        StatusCode::SERVICE_UNAVAILABLE => pause,
        _ => None,
    }
}

/// The failures of one request so far.
pub(super) struct Retries {
    failures: u32,
    failures_max: u32,
    throttled: u32,
    patience: Duration,
}

impl Retries {
    /// Allows `failures_max` repetitions after errors, and requested pauses that add up to `patience`.
    pub fn new(failures_max: u32, patience: Duration) -> Self {
        Self {
            failures: 0,
            failures_max,
            throttled: 0,
            patience,
        }
    }

    /// The pause before the next attempt, or the error if there is no further attempt.
    pub fn pause_after(&mut self, failure: Failure) -> Result<Duration, ImageError> {
        let pause = match (&failure.error, failure.requested_pause) {
            (_, Some(requested)) => self.throttled_pause(requested),
            (ImageError::Unavailable(_), None) => {
                self.failures += 1;
                (self.failures <= self.failures_max).then_some(FAILURE_PAUSE * self.failures)
            }
            (_, None) => None,
        };
        pause.ok_or(failure.error)
    }

    fn throttled_pause(&mut self, requested: Duration) -> Option<Duration> {
        if self.throttled == THROTTLED_RETRIES_MAX {
            return None;
        }
        let pause = requested.max(THROTTLED_BACKOFF.delay(self.throttled));
        self.throttled += 1;
        self.patience = self.patience.checked_sub(pause)?;
        // Add up to a quarter, so that machines that were started together do not return together.
        let [share]: [u8; 1] = generate(&SystemRandom::new()).ok()?.expose();
        Some(pause + pause * u32::from(share) / 1024)
    }
}

#[cfg(test)]
mod tests {
    use reqwest::header::{DATE, RETRY_AFTER};

    use super::*;

    #[test]
    fn retry_after_is_seconds_or_a_date() {
        for (status, retry_after, seconds) in [
            (429, "7", Some(7)),
            (503, "Fri, 01 Jan 2027 09:00:30 GMT", Some(30)),
            (429, "Fri, 01 Jan 2027 08:00:00 GMT", Some(0)),
            (429, "soon", Some(0)),
            (503, "soon", None),
            (404, "7", None),
        ] {
            let headers = HeaderMap::from_iter([
                (DATE, "Fri, 01 Jan 2027 09:00:00 GMT".parse().unwrap()),
                (RETRY_AFTER, retry_after.parse().unwrap()),
            ]);
            let pause = requested_pause(StatusCode::from_u16(status).unwrap(), &headers);
            assert_eq!(pause, seconds.map(Duration::from_secs), "{retry_after}");
        }
    }

    #[test]
    fn pauses_grow_and_end_and_are_never_shorter_than_requested() {
        for (requested, expected) in [(0, &[1, 2, 4, 8][..]), (25, &[25, 25]), (u64::MAX, &[])] {
            let mut retries = Retries::new(0, Duration::from_secs(55));
            let mut next = || {
                retries.pause_after(Failure {
                    error: ImageError::Unavailable(String::new()),
                    requested_pause: Some(Duration::from_secs(requested)),
                })
            };
            for least in expected.iter().copied().map(Duration::from_secs) {
                assert!((least..least * 5 / 4).contains(&next().unwrap()));
            }
            next().unwrap_err();
        }
    }
}
