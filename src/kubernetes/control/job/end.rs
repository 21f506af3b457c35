//! Decides whether a Job has failed or succeeded, and marks the Job as finished.
//!
//! As in Kubernetes, there are two steps. First a condition records the result (`FailureTarget` or
//! `SuccessCriteriaMet`), and the remaining pods are stopped. When no pod runs any more, the Job becomes `Failed` or
//! `Complete`.

use std::time::Duration;

use k8s_openapi::api::batch::v1::{JobCondition, JobStatus, SuccessPolicyRule};
use k8s_openapi::api::core::v1::ContainerStatus;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kagero_resource::Request;
use kagero_resource::indexes::Indexes;
use kagero_resource::request::time::whole_second;

use super::tally::Tally;
use super::{JobSync, new_condition};
use crate::pod_control::PodControl;
use crate::{Level, Outcome};

/// The result of a Job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct JobResult {
    is_failure: bool,
    reason: String,
    message: String,
}

impl JobResult {
    fn failed(reason: &str, message: &str) -> Self {
        Self {
            is_failure: true,
            reason: reason.into(),
            message: message.into(),
        }
    }

    fn succeeded(reason: &str, message: &str) -> Self {
        Self {
            is_failure: false,
            ..Self::failed(reason, message)
        }
    }

    /// Reads the result that an existing condition records.
    fn from_condition(condition: &JobCondition) -> Self {
        let text = |text: &Option<String>| text.clone().unwrap_or_default();
        Self {
            is_failure: condition.type_ == "FailureTarget",
            reason: text(&condition.reason),
            message: text(&condition.message),
        }
    }

    /// The type of the condition that records this result until the Job's remaining pods have stopped.
    fn interim_condition_type(&self) -> &'static str {
        if self.is_failure {
            "FailureTarget"
        } else {
            "SuccessCriteriaMet"
        }
    }
}

impl JobSync<'_> {
    /// The Job's result, if it is decided. `tally` holds the counts of succeeded and failed pods. Once a condition
    /// records a result, the result never changes.
    pub(super) fn result(&self, tally: &Tally<'_>, outcome: &mut Outcome) -> Option<JobResult> {
        self.condition("FailureTarget")
            .or_else(|| self.condition("SuccessCriteriaMet"))
            .map(JobResult::from_condition)
            .or_else(|| self.failure(tally, outcome))
            .or_else(|| self.success(tally))
    }

    fn failure(&self, tally: &Tally<'_>, outcome: &mut Outcome) -> Option<JobResult> {
        if let Some(message) = &tally.failure_message {
            return Some(JobResult::failed("PodFailurePolicy", message));
        }
        if tally.total_failed > self.backoff_limit() || self.is_restarted_too_often() {
            let message = "Job has reached the specified backoff limit";
            return Some(JobResult::failed("BackoffLimitExceeded", message));
        }
        if self.is_past_deadline(outcome) {
            let message = "Job was active longer than specified deadline";
            return Some(JobResult::failed("DeadlineExceeded", message));
        }
        let failed_count = tally.failed_indexes.len();
        let max_failed = self
            .spec
            .max_failed_indexes
            .and_then(|max_failed| usize::try_from(max_failed).ok());
        if max_failed.is_some_and(|max_failed| failed_count > max_failed) {
            let message = "Job has exceeded the specified maximal number of failed indexes";
            return Some(JobResult::failed("MaxFailedIndexesExceeded", message));
        }
        let completions = usize::try_from(self.spec.completions?).unwrap_or_default();
        (failed_count > 0 && failed_count + tally.completed_indexes.len() >= completions)
            .then(|| JobResult::failed("FailedIndexes", "Job has failed indexes"))
    }

    fn backoff_limit(&self) -> i32 {
        /// Kubernetes' default.
        const DEFAULT_BACKOFF_LIMIT: i32 = 6;
        self.spec.backoff_limit.unwrap_or(DEFAULT_BACKOFF_LIMIT)
    }

    /// Whether the container restarts of the active pods have reached `backoffLimit` (`restartPolicy: OnFailure` only).
    fn is_restarted_too_often(&self) -> bool {
        let pod_spec = self.spec.template.spec.as_ref();
        if pod_spec.and_then(|spec| spec.restart_policy.as_deref()) != Some("OnFailure") {
            return false;
        }
        let restarts = |statuses: &Option<Vec<ContainerStatus>>| -> i64 {
            let statuses = statuses.iter().flatten();
            statuses.map(|status| i64::from(status.restart_count)).sum()
        };
        let pod_statuses = self.active().filter_map(|(_, pod)| pod.status.as_ref());
        let total: i64 = pod_statuses
            .map(|s| restarts(&s.init_container_statuses) + restarts(&s.container_statuses))
            .sum();
        total > 0 && total >= i64::from(self.backoff_limit())
    }

    /// Whether the Job has been active for too long. If not, asks for another reconciliation at the Job's deadline.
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
        let elapsed = Duration::try_from(self.now.duration_since(start.0)).unwrap_or_default();
        if elapsed < deadline {
            outcome.requeue_within(deadline.saturating_sub(elapsed));
        }
        elapsed >= deadline
    }

    fn success(&self, tally: &Tally<'_>) -> Option<JobResult> {
        let policy = self
            .spec
            .success_policy
            .as_ref()
            .filter(|_| self.is_indexed());
        let rules = policy.into_iter().flat_map(|policy| &policy.rules);
        if let Some(index) = rules
            .into_iter()
            .position(|rule| is_rule_met(rule, &tally.completed_indexes))
        {
            let message = format!("Matched rules at index {index}");
            return Some(JobResult::succeeded("SuccessPolicy", &message));
        }
        let has_enough_successes = match self.spec.completions {
            Some(completions) => tally.total_succeeded >= completions,
            // Without `completions`, one success is enough, but the Job waits for the other pods to end.
            None => tally.total_succeeded > 0 && self.active().next().is_none(),
        };
        let message = "Reached expected number of succeeded pods";
        has_enough_successes.then(|| JobResult::succeeded("CompletionsReached", message))
    }

    /// Records the result in the status. If all pods have ended and are counted, also marks the Job as finished, and
    /// returns the Event that reports the Job's end.
    pub(super) fn finish(
        &self,
        result: &JobResult,
        tally: &Tally<'_>,
        status: &mut JobStatus,
        control: &mut PodControl<'_>,
    ) -> Option<Request> {
        let conditions = status.conditions.get_or_insert_default();
        let mut add_condition = |kind: &str| {
            conditions.push(new_condition(
                kind,
                "True",
                &result.reason,
                &result.message,
                self.now,
            ));
        };
        if self.condition(result.interim_condition_type()).is_none() {
            add_condition(result.interim_condition_type());
        }
        let has_running_pods =
            self.active().next().is_some() || self.terminating().next().is_some();
        if has_running_pods || !tally.counts_all_ended_pods() {
            return None;
        }
        if result.is_failure {
            add_condition("Failed");
            return Some(control.event(Level::Warning, &result.reason, &result.message));
        }
        add_condition("Complete");
        status.completion_time = Some(Time(whole_second(self.now)));
        Some(control.event(Level::Normal, "Completed", "Job completed"))
    }
}

fn is_rule_met(rule: &SuccessPolicyRule, completed_indexes: &Indexes) -> bool {
    let required = rule.succeeded_indexes.as_deref().map(Indexes::parse);
    let count = rule
        .succeeded_count
        .and_then(|count| usize::try_from(count).ok());
    match required {
        // Validation rejects a rule whose indexes cannot be parsed.
        Some(Err(_)) => false,
        Some(Ok(required)) => {
            completed_indexes.count_common(&required) >= count.unwrap_or(required.len())
        }
        None => count.is_some_and(|count| completed_indexes.len() >= count),
    }
}
