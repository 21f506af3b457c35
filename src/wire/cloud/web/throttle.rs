//! [`Throttle`] remembers which requests a cloud has throttled, so that they are not repeated too early.
//!
//! Sources: learn.microsoft.com, "Compute throttling limits"; docs.aws.amazon.com, "Request throttling for the Amazon
//! EC2 API".

use std::collections::BTreeMap;
use std::time::Duration;

use kagero_backoff::Backoff;
use reqwest::StatusCode;
use tokio::time::Instant;

use super::Answer;
use super::codes::has_code;
use crate::CloudError;
use crate::calls::Call;

/// The first pause if the cloud names none. It doubles while the cloud keeps throttling.
const BACKOFF_INITIAL: Duration = Duration::from_secs(2);
/// The longest such pause. The clouds refill their limits at least once a minute.
const BACKOFF_MAX: Duration = Duration::from_secs(60);
const BACKOFF: Backoff = Backoff::new(BACKOFF_INITIAL, BACKOFF_MAX);
/// Error codes that throttle a call for all resources. They come with many statuses: 503 from EC2, 400 from AWS's other
/// services, 403 from Google.
const ACCOUNT_LIMIT_CODES: [&str; 7] = [
    "RequestLimitExceeded",
    "Throttling",
    "ThrottlingException",
    "rateLimitExceeded",
    "userRateLimitExceeded",
    "RATE_LIMIT_EXCEEDED",
    "SubscriptionRequestsThrottled",
];

struct Pause {
    length: Duration,
    until: Instant,
    error: CloudError,
}

/// The pauses, by call and resource. `None` stands for all resources.
#[derive(Default)]
pub(super) struct Throttle(BTreeMap<(Call, Option<String>), Pause>);

impl Throttle {
    /// Fails with the cloud's last answer while the call must not be sent to this resource.
    pub(super) fn check(&self, call: Call, resource: &str) -> Result<(), CloudError> {
        let scopes = [None, Some(resource.to_owned())].into_iter();
        let mut pauses = scopes.filter_map(|scope| self.0.get(&(call, scope)));
        let pause = pauses.find(|pause| Instant::now() < pause.until);
        pause.map_or(Ok(()), |pause| Err(pause.error.clone()))
    }

    /// Begins a pause, and fails, if the answer throttles the call.
    pub(super) fn on_answer(
        &mut self,
        call: Call,
        resource: &str,
        answer: &Answer,
    ) -> Result<(), CloudError> {
        let now = Instant::now();
        self.0.retain(|_, pause| now < pause.until + BACKOFF_MAX);
        if answer.status.is_success() {
            return Ok(());
        }
        let is_for_account = has_code(&answer.body, &ACCOUNT_LIMIT_CODES);
        let is_throttled = is_for_account || answer.status == StatusCode::TOO_MANY_REQUESTS;
        let is_busy = is_throttled || answer.status == StatusCode::SERVICE_UNAVAILABLE;
        let key = (call, (!is_for_account).then(|| resource.to_owned()));
        let last = self.0.get(&key);
        let length = match (answer.retry_after().filter(|_| is_busy), last) {
            (Some(length), _) => length,
            _ if !is_throttled || call.is_urgent() => return Ok(()),
            // Requests that were under way together count as one.
            (None, Some(last)) if now < last.until => last.length,
            (None, Some(last)) => BACKOFF.after(last.length),
            (None, None) => BACKOFF.first(),
        };
        let until = last.map_or(now, |last| last.until).max(now + length);
        let CloudError(text) = answer.to_error();
        let error = CloudError(format!(
            "it throttles requests, so Kagero waits before the next one: {text}"
        ));
        self.0.insert(
            key,
            Pause {
                length,
                until,
                error: error.clone(),
            },
        );
        Err(error)
    }
}
