//! [`CronJobs`] starts Jobs on a schedule, and deletes old ones.
//!
//! The controller's state is in the Jobs themselves: each Job has its scheduled time in its name and in an annotation.
//! So a Job is never started twice for the same time, even if the leader changes.

#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::batch::v1::{CronJob, CronJobSpec, Job};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kagero_resource::cache::{Cached, Change, controller_of};
use kagero_resource::cron::{Schedule, time_zone};
use kagero_resource::request::time::{text, whole_second};
use kagero_resource::{Cache, Deletion, ObjectKey, Request, ResourceName, Writer};
use rand::RngCore;
use serde_json::{Value, json};

use super::claim::controlling_owners;
use super::patches::controller_reference;
use super::{Controller, EventSource, Level, Outcome, ReconcileError, event};

const COMPONENT: &str = "cronjob-controller";
const WRITER: Writer = Writer {
    user: "system:kagero:cronjob-controller",
};
/// The annotation that holds the time at which a Job was scheduled to start.
const SCHEDULED_ANNOTATION: &str = "batch.kubernetes.io/cronjob-scheduled-timestamp";
/// How many successful Jobs are kept by default, as in Kubernetes.
const SUCCESSFUL_JOBS_LIMIT_DEFAULT: i32 = 3;
/// How many failed Jobs are kept by default, as in Kubernetes.
const FAILED_JOBS_LIMIT_DEFAULT: i32 = 1;

/// The controller of CronJobs.
#[derive(Debug, Default)]
pub struct CronJobs;

impl Controller for CronJobs {
    fn name(&self) -> &'static str {
        COMPONENT
    }

    fn keys_for(&self, change: &Change, _cache: &Cache) -> Vec<ObjectKey> {
        match change.kind_prefix.as_str() {
            CronJob::KIND_PREFIX => vec![change.key.clone()],
            Job::KIND_PREFIX => controlling_owners::<CronJob>(change),
            _ => Vec::new(),
        }
    }

    fn kind_prefix(&self) -> &'static str {
        CronJob::KIND_PREFIX
    }

    fn reconcile(
        &self,
        cache: &Cache,
        key: &ObjectKey,
        now: Timestamp,
        entropy: &mut dyn RngCore,
    ) -> Result<Outcome, ReconcileError> {
        let mut outcome = Outcome::default();
        let Some(cron_job) = cache.get::<CronJob>(key) else {
            return Ok(outcome);
        };
        let spec = cron_job.spec.as_ref();
        let spec = spec.ok_or_else(|| ReconcileError::no_spec::<CronJob>(key))?;
        if cron_job.metadata.deletion_timestamp.is_some() {
            return Ok(outcome);
        }
        let uid = cron_job.metadata.uid.as_deref().unwrap_or_default();
        let jobs = cache.owned_by::<Job>(&key.namespace, uid);
        let jobs = jobs.filter(|(_, job)| {
            let owner = controller_of(&job.metadata);
            job.metadata.deletion_timestamp.is_none() && owner.is_some_and(|owner| owner.uid == uid)
        });
        let mut reconciliation = Reconciliation {
            key,
            cron_job,
            spec,
            jobs: jobs.collect(),
            now,
            entropy,
            outcome,
        };
        reconciliation.delete_old_jobs();
        reconciliation.update_status();
        if spec.suspend != Some(true) {
            reconciliation.start_due_job();
        }
        outcome = reconciliation.outcome;
        Ok(outcome)
    }
}

/// One reconciliation of a CronJob.
struct Reconciliation<'a> {
    key: &'a ObjectKey,
    cron_job: &'a CronJob,
    spec: &'a CronJobSpec,
    jobs: Vec<(&'a ObjectKey, &'a Arc<Job>)>,
    now: Timestamp,
    entropy: &'a mut dyn RngCore,
    outcome: Outcome,
}

/// `Complete` or `Failed`, if the Job has finished.
fn finished_condition(job: &Job) -> Option<&str> {
    let conditions = job.status.as_ref()?.conditions.as_deref()?;
    let mut true_conditions = conditions.iter().filter(|c| c.status == "True");
    let finished = true_conditions.find(|c| matches!(c.type_.as_str(), "Complete" | "Failed"))?;
    Some(&finished.type_)
}

/// The time at which a Job was scheduled to start; `None` for a Job that a user created by hand from the CronJob.
fn scheduled_time(job: &Job) -> Option<Timestamp> {
    let time = job
        .metadata
        .annotations
        .as_ref()?
        .get(SCHEDULED_ANNOTATION)?;
    time.parse().ok()
}

impl<'a> Reconciliation<'a> {
    /// Jobs that the CronJob has started and that have not finished.
    fn active_jobs(&self) -> Vec<(&'a ObjectKey, &'a Arc<Job>)> {
        let jobs = self.jobs.iter().copied();
        jobs.filter(|(_, job)| scheduled_time(job).is_some() && finished_condition(job).is_none())
            .collect()
    }

    /// The scheduled time of the newest Job that was started.
    fn last_scheduled(&self) -> Option<Timestamp> {
        let status = self.cron_job.status.as_ref();
        let recorded = status.and_then(|status| status.last_schedule_time.as_ref());
        let jobs = self.jobs.iter().filter_map(|(_, job)| scheduled_time(job));
        jobs.max().max(recorded.map(|time| time.0))
    }

    /// Deletes the oldest finished Jobs beyond the history limits.
    fn delete_old_jobs(&mut self) {
        let successful_limit = self.spec.successful_jobs_history_limit;
        let failed_limit = self.spec.failed_jobs_history_limit;
        for (condition, limit, default) in [
            ("Complete", successful_limit, SUCCESSFUL_JOBS_LIMIT_DEFAULT),
            ("Failed", failed_limit, FAILED_JOBS_LIMIT_DEFAULT),
        ] {
            let limit = usize::try_from(limit.unwrap_or(default)).unwrap_or_default();
            let mut finished: Vec<_> = self.jobs.clone();
            finished.retain(|(_, job)| finished_condition(job) == Some(condition));
            finished.sort_by_key(|(key, job)| {
                let started = job.status.as_ref().and_then(|s| s.start_time.clone());
                Reverse((started, *key))
            });
            for (key, job) in finished.into_iter().skip(limit) {
                self.delete(key, job);
                self.jobs.retain(|(other, _)| *other != key);
            }
        }
    }

    fn delete(&mut self, key: &ObjectKey, job: &Job) {
        let deletion = Deletion {
            propagation_policy: Some("Background".into()),
            ..Deletion::default()
        };
        let delete = WRITER.delete_with_options::<Job>(key, &job.metadata, deletion);
        let message = format!("Deleted job {}", key.name);
        let event = self.event(Level::Normal, "SuccessfulDelete", &message);
        self.outcome.write_with_event(delete, event);
    }

    fn event(&mut self, level: Level, reason: &str, message: &str) -> Request {
        let source = EventSource {
            component: COMPONENT,
            api_version: "batch/v1",
            kind: "CronJob",
            meta: &self.cron_job.metadata,
        };
        event(source, level, reason, message, self.now, self.entropy)
    }

    /// Writes the status if it changed, with an Event if an active Job has finished.
    fn update_status(&mut self) {
        let old_status = self.cron_job.status.clone().unwrap_or_default();
        let active: Vec<Value> = self
            .active_jobs()
            .iter()
            .map(|(_, job)| job_reference(job))
            .collect();
        let recorded_active: Vec<Value> = old_status
            .active
            .iter()
            .flatten()
            .map(|entry| json!(entry))
            .collect();
        let last_success = self
            .jobs
            .iter()
            .filter(|(_, job)| finished_condition(job) == Some("Complete"));
        let last_success =
            last_success.filter_map(|(_, job)| job.status.as_ref()?.completion_time.clone());
        let last_success = last_success
            .max()
            .max(old_status.last_successful_time.clone());
        let last_schedule = self.last_scheduled().map(Time);
        let uids = |list: &[Value]| {
            list.iter()
                .map(|entry| entry["uid"].clone())
                .collect::<Vec<_>>()
        };
        if uids(&active) == uids(&recorded_active)
            && last_success == old_status.last_successful_time
            && last_schedule == old_status.last_schedule_time
        {
            return;
        }
        let active = if active.is_empty() {
            Value::Null
        } else {
            json!(active)
        };
        let status = json!({
            "active": active,
            "lastScheduleTime": last_schedule,
            "lastSuccessfulTime": last_success,
        });
        let write = WRITER.patch_status::<CronJob>(self.key, status);
        let finished_message = self.jobs.iter().find_map(|(key, job)| {
            let was_active = recorded_active
                .iter()
                .any(|entry| entry["uid"] == json!(job.metadata.uid));
            let result = finished_condition(job).filter(|_| was_active)?;
            Some(format!(
                "Saw completed job: {}, condition: {result}",
                key.name
            ))
        });
        match finished_message {
            Some(message) => {
                let event = self.event(Level::Normal, "SawCompletedJob", &message);
                self.outcome.write_with_event(write, event);
            }
            None => self.outcome.write(write),
        }
    }

    /// Starts the Job that was due most recently, unless that Job was already started. Requeues the CronJob for the
    /// time at which the next Job is due.
    fn start_due_job(&mut self) {
        let zone = self.spec.time_zone.as_deref();
        let zone = zone.map_or(Some(TimeZone::UTC), time_zone);
        // Validation rejects schedules and time zones that cannot be parsed.
        let Some((schedule, zone)) = Schedule::parse(&self.spec.schedule).ok().zip(zone) else {
            return;
        };
        if let Some(next) = schedule.next(self.now, &zone) {
            let wait = next.duration_since(self.now) + SignedDuration::from_millis(1);
            let wait = Duration::try_from(wait).unwrap_or_default();
            self.outcome.requeue_within(wait);
        }
        let created = self.cron_job.metadata.creation_timestamp.as_ref();
        let created = created.map_or(self.now, |time| time.0);
        let mut missed_since = self.last_scheduled().unwrap_or(created);
        if let Some(deadline) = self.spec.starting_deadline_seconds {
            // A Job that was due before `earliest_allowed` has missed its deadline, and is skipped.
            let earliest_allowed = self.now.checked_sub(SignedDuration::from_secs(deadline));
            missed_since = missed_since.max(earliest_allowed.unwrap_or(missed_since));
        }
        let Some(due) = schedule.latest_due(missed_since, self.now, &zone) else {
            return;
        };
        let active = self.active_jobs();
        match self.spec.concurrency_policy.as_deref() {
            Some("Forbid") if !active.is_empty() => return,
            Some("Replace") => active.iter().for_each(|(key, job)| self.delete(key, job)),
            _ => {}
        }
        self.create_job(due, &zone);
    }

    fn create_job(&mut self, due: Timestamp, zone: &TimeZone) {
        // As in Kubernetes, the name ends with the scheduled time in minutes since the Unix epoch.
        let name = format!("{}-{}", self.key.name, due.as_second() / 60);
        let template = &self.spec.job_template;
        let mut metadata = json!(template.metadata);
        metadata["name"] = json!(name);
        metadata["namespace"] = json!(self.key.namespace);
        metadata["annotations"][SCHEDULED_ANNOTATION] = json!(format_in_zone(due, zone));
        let owner = controller_reference("batch/v1", "CronJob", &self.cron_job.metadata);
        metadata["ownerReferences"] = json!([owner]);
        let job = json!({
            "apiVersion": "batch/v1",
            "kind": "Job",
            "metadata": metadata,
            "spec": template.spec,
        });
        let create = WRITER.create(ResourceName::of::<Job>(), &self.key.namespace, job);
        let message = format!("Created job {name}");
        let event = self.event(Level::Normal, "SuccessfulCreate", &message);
        self.outcome.write_with_event(create, event);
    }
}

/// The time as RFC 3339 in the given time zone, as Kubernetes writes it.
fn format_in_zone(time: Timestamp, zone: &TimeZone) -> String {
    let time = whole_second(time);
    if *zone == TimeZone::UTC {
        return text(time);
    }
    let offset = zone.to_offset(time);
    time.display_with_offset(offset).to_string()
}

/// The `ObjectReference` by which the status names a Job.
fn job_reference(job: &Job) -> Value {
    json!({
        "apiVersion": "batch/v1",
        "kind": "Job",
        "name": job.metadata.name,
        "namespace": job.metadata.namespace,
        "resourceVersion": job.metadata.resource_version,
        "uid": job.metadata.uid,
    })
}
