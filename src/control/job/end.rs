//! When a Job has failed or succeeded, and how it is declared finished.
//!
//! As in Kubernetes there are two steps. First a condition names the result (`FailureTarget`, `SuccessCriteriaMet`), and
//! the remaining pods are stopped. Only when none is left is the Job `Failed` or `Complete`.

use std::time::Duration;

use k8s_openapi::api::batch::v1::{JobCondition, JobStatus, SuccessPolicyRule};
use k8s_openapi::api::core::v1::ContainerStatus;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::tally::Tally;
use super::{Run, condition};
use crate::control::pod_control::PodControl;
use crate::control::{Level, Outcome};
use crate::resource::Request;
use crate::resource::indexes::Indexes;
use crate::resource::request::time::whole_second;

/// The result of a Job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct End {
    failed: bool,
    reason: String,
    message: String,
}

impl End {
    fn failed(reason: &str, message: &str) -> Self {
        Self {
            failed: true,
            reason: reason.into(),
            message: message.into(),
        }
    }

    fn succeeded(reason: &str, message: &str) -> Self {
        Self {
            failed: false,
            ..Self::failed(reason, message)
        }
    }

    /// The result that a condition has already named.
    fn of(condition: &JobCondition, failed: bool) -> Self {
        let text = |text: &Option<String>| text.clone().unwrap_or_default();
        Self {
            failed,
            reason: text(&condition.reason),
            message: text(&condition.message),
        }
    }

    fn interim(&self) -> &'static str {
        if self.failed {
            "FailureTarget"
        } else {
            "SuccessCriteriaMet"
        }
    }
}

impl Run<'_> {
    /// The Job's result, if there is one. It never changes again.
    pub(super) fn end(&self, tally: &Tally<'_>, outcome: &mut Outcome) -> Option<End> {
        let known = self.condition("FailureTarget").map(|c| End::of(c, true));
        let known = known.or_else(|| {
            let condition = self.condition("SuccessCriteriaMet")?;
            Some(End::of(condition, false))
        });
        known
            .or_else(|| self.failure(tally, outcome))
            .or_else(|| self.success(tally))
    }

    fn failure(&self, tally: &Tally<'_>, outcome: &mut Outcome) -> Option<End> {
        if let Some(message) = &tally.fatal {
            return Some(End::failed("PodFailurePolicy", message));
        }
        if tally.all_failed > self.retries() || self.is_restarted_too_often() {
            let message = "Job has reached the specified backoff limit";
            return Some(End::failed("BackoffLimitExceeded", message));
        }
        if self.is_past_deadline(outcome) {
            let message = "Job was active longer than specified deadline";
            return Some(End::failed("DeadlineExceeded", message));
        }
        let failed = tally.failed_indexes.len();
        let most = self
            .spec
            .max_failed_indexes
            .and_then(|most| usize::try_from(most).ok());
        if most.is_some_and(|most| failed > most) {
            let message = "Job has exceeded the specified maximal number of failed indexes";
            return Some(End::failed("MaxFailedIndexesExceeded", message));
        }
        let all = usize::try_from(self.spec.completions?).unwrap_or_default();
        (failed > 0 && failed + tally.completed.len() >= all)
            .then(|| End::failed("FailedIndexes", "Job has failed indexes"))
    }

    fn retries(&self) -> i32 {
        /// Kubernetes' default.
        const RETRIES: i32 = 6;
        self.spec.backoff_limit.unwrap_or(RETRIES)
    }

    /// Whether the containers of running pods were restarted as often as the Job may retry (`restartPolicy: OnFailure`).
    fn is_restarted_too_often(&self) -> bool {
        let pod = self.spec.template.spec.as_ref();
        if pod.and_then(|pod| pod.restart_policy.as_deref()) != Some("OnFailure") {
            return false;
        }
        let restarts = |statuses: &Option<Vec<ContainerStatus>>| -> i64 {
            let statuses = statuses.iter().flatten();
            statuses.map(|status| i64::from(status.restart_count)).sum()
        };
        let pods = self.active().filter_map(|(_, pod)| pod.status.as_ref());
        let all: i64 = pods
            .map(|s| restarts(&s.init_container_statuses) + restarts(&s.container_statuses))
            .sum();
        all > 0 && all >= i64::from(self.retries())
    }

    /// Whether the Job has been active for too long. If not, it is checked again at its deadline.
    fn is_past_deadline(&self, outcome: &mut Outcome) -> bool {
        let status = self.job.status.as_ref();
        let start = status.and_then(|status| status.start_time.as_ref());
        let deadline = self
            .spec
            .active_deadline_seconds
            .filter(|_| !self.is_suspended());
        let Some((start, deadline)) = start.zip(deadline) else {
            return false;
        };
        let deadline = Duration::from_secs(u64::try_from(deadline).unwrap_or_default());
        let active = Duration::try_from(self.now.duration_since(start.0)).unwrap_or_default();
        if active < deadline {
            outcome.requeue_within(deadline.saturating_sub(active));
        }
        active >= deadline
    }

    fn success(&self, tally: &Tally<'_>) -> Option<End> {
        let policy = self
            .spec
            .success_policy
            .as_ref()
            .filter(|_| self.is_indexed());
        let rules = policy.into_iter().flat_map(|policy| &policy.rules);
        if let Some(at) = rules
            .into_iter()
            .position(|rule| is_met(rule, &tally.completed))
        {
            let message = format!("Matched rules at index {at}");
            return Some(End::succeeded("SuccessPolicy", &message));
        }
        let enough = match self.spec.completions {
            Some(completions) => tally.all_succeeded >= completions,
            // The first success decides; the other pods end by themselves.
            None => tally.all_succeeded > 0 && self.active().next().is_none(),
        };
        let message = "Reached expected number of succeeded pods";
        enough.then(|| End::succeeded("CompletionsReached", message))
    }

    /// Records the result in the status. Declares the Job finished if all its pods have ended and are counted, and
    /// returns the Event about that.
    pub(super) fn finish(
        &self,
        end: &End,
        tally: &Tally<'_>,
        status: &mut JobStatus,
        control: &mut PodControl<'_>,
    ) -> Option<Request> {
        let conditions = status.conditions.get_or_insert_default();
        let mut add = |kind: &str| {
            conditions.push(condition(kind, "True", &end.reason, &end.message, self.now));
        };
        if self.condition(end.interim()).is_none() {
            add(end.interim());
        }
        let runs_on = self.active().next().is_some() || self.terminating().next().is_some();
        if runs_on || !tally.is_settled() {
            return None;
        }
        if end.failed {
            add("Failed");
            return Some(control.event(Level::Warning, &end.reason, &end.message));
        }
        add("Complete");
        status.completion_time = Some(Time(whole_second(self.now)));
        Some(control.event(Level::Normal, "Completed", "Job completed"))
    }
}

fn is_met(rule: &SuccessPolicyRule, completed: &Indexes) -> bool {
    let named = rule.succeeded_indexes.as_deref().map(Indexes::parse);
    let count = rule
        .succeeded_count
        .and_then(|count| usize::try_from(count).ok());
    match named {
        // Validation rejects such a rule.
        Some(Err(_)) => false,
        Some(Ok(named)) => completed.count_common(&named) >= count.unwrap_or(named.len()),
        None => count.is_some_and(|count| completed.len() >= count),
    }
}
