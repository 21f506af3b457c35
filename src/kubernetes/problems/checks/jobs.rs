//! Jobs and CronJobs. A CronJob stands for the results of its Jobs, so that its next success ends the problem.

use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::batch::v1::{CronJob, Job, JobCondition};
use k8s_openapi::api::core::v1::Pod;
use kagero_records::problems::{Object, Reason};
use kagero_resource::cache::controller_of;
use kagero_resource::cron::{Schedule, time_zone};

use super::pods::{Census, Tally, containers, diagnose, ending};
use crate::evidence::last_warning;
use crate::finding::{Finding, Findings, minutes, object_of, time_of};
use crate::words::{kubectl, span};

/// A Job without `activeDeadlineSeconds` is overdue after this time, as for kubernetes-mixin.
const JOB_TIME_MAX: SignedDuration = SignedDuration::from_hours(12);
/// A CronJob's Job is missed this long after its time. A cluster that was off starts it when it is back.
const START_SLACK: SignedDuration = minutes(5);
/// The label of the Jobs of `kagero batch`, which reports on them itself.
const BATCH_LABEL: &str = "kagero.dev/batch";

pub(super) fn check(findings: &mut Findings<'_>, census: &Census<'_>) {
    let cache = &findings.facts.cache;
    for (_, job) in cache.list::<Job>() {
        let is_batch = job
            .metadata
            .labels
            .iter()
            .any(|it| it.contains_key(BATCH_LABEL));
        if is_batch || job.metadata.deletion_timestamp.is_some() {
            continue;
        }
        let (object, none) = (object_of(&**job), Tally::default());
        let tally = census.of(&object).unwrap_or(&none);
        let is_scheduled = controller_of(&job.metadata).is_some_and(|it| it.kind == "CronJob");
        let found = match end_of(job) {
            Some(end) if end.type_ == "Failed" && !is_scheduled => {
                let remedy = format!(
                    "read its pod's log, and then {}",
                    kubectl("delete", &object)
                );
                let finding = Finding::new(
                    object.clone(),
                    Reason::JobFailed,
                    format!("{object} has failed"),
                );
                Some(with_failure(findings, finding, end, tally).remedy(remedy))
            }
            None if !is_scheduled => unfinished(findings, job, &object, tally),
            _ => None,
        };
        if let Some(finding) = found {
            findings.add(Some(&job.metadata), finding);
        }
    }
    for (key, cron_job) in cache.list::<CronJob>() {
        let uid = cron_job.metadata.uid.as_deref().unwrap_or_default();
        let jobs: Vec<&Job> = cache
            .owned_by::<Job>(&key.namespace, uid)
            .map(|(_, job)| &**job)
            .collect();
        let object = object_of(&**cron_job);
        let mut running = jobs.iter().filter(|job| end_of(job).is_none());
        let stuck = running.find_map(|job| {
            let own = object_of(*job);
            unfinished(
                findings,
                job,
                &object,
                census.of(&own).unwrap_or(&Tally::default()),
            )
        });
        let missed = missed(findings.facts.now, cron_job)
            .map(|it| it.because(stuck.as_ref().map(Finding::id)));
        let found = [last_run(findings, census, cron_job, &jobs), stuck, missed];
        for finding in found.into_iter().flatten() {
            findings.add(Some(&cron_job.metadata), finding);
        }
    }
}

/// The condition `Complete` or `Failed`.
fn end_of(job: &Job) -> Option<&JobCondition> {
    let mut conditions = job.status.as_ref()?.conditions.iter().flatten();
    conditions.find(|it| it.status == "True" && matches!(&*it.type_, "Complete" | "Failed"))
}

fn ended_at(end: &JobCondition) -> Option<Timestamp> {
    time_of(end.last_transition_time.as_ref())
}

fn with_failure(
    findings: &Findings<'_>,
    finding: Finding,
    end: &JobCondition,
    tally: &Tally<'_>,
) -> Finding {
    let pod = tally
        .failed
        .and_then(|key| findings.facts.cache.get::<Pod>(key));
    let exit = pod.and_then(|pod| {
        containers(pod).find_map(|container| {
            let exit = container
                .state
                .as_ref()?
                .terminated
                .as_ref()
                .filter(|it| it.exit_code != 0)?;
            Some(format!("; {}", ending(&container.name, exit)))
        })
    });
    let message = end
        .message
        .as_deref()
        .filter(|it| !it.is_empty())
        .unwrap_or("it has failed");
    Finding {
        pod: tally.failed.map(|key| key.name.clone()),
        ..finding
            .cause(format!("{message}{}", exit.unwrap_or_default()))
            .since(ended_at(end))
    }
}

/// A finding about `object`, which is the Job or its CronJob.
fn unfinished(
    findings: &Findings<'_>,
    job: &Job,
    object: &Object,
    tally: &Tally<'_>,
) -> Option<Finding> {
    let spec = job
        .spec
        .as_ref()
        .filter(|spec| spec.suspend != Some(true))?;
    let describe = format!("{} shows more", kubectl("describe", &object_of(job)));
    let started = time_of(
        job.status
            .as_ref()
            .and_then(|status| status.start_time.as_ref()),
    );
    let age = started.map(|started| findings.facts.now.duration_since(started));
    if let Some(age) =
        age.filter(|age| *age > JOB_TIME_MAX && spec.active_deadline_seconds.is_none())
    {
        let finding = Finding::new(
            object.clone(),
            Reason::JobOverdue,
            format!("{object} does not end"),
        )
        .cause(format!("it has run for {}", span(age)))
        .remedy(format!(
            "{describe}. If it may take so long, give it `activeDeadlineSeconds`"
        ));
        return Some(finding.since(started.and_then(|it| it.checked_add(JOB_TIME_MAX).ok())));
    }
    if tally.active == 0 {
        let event = last_warning(findings.facts, &object_of(job), &["FailedCreate"])?;
        let finding = Finding::new(
            object.clone(),
            Reason::PodsMissing,
            format!("{object} lacks pods"),
        );
        return Some(
            finding
                .cause(event.message)
                .remedy(describe)
                .patience(minutes(2)),
        );
    }
    // While some of its pods work, the others wait for their turn.
    diagnose(findings, object, &tally.troubled).filter(|_| tally.ready == 0)
}

fn last_run(
    findings: &Findings<'_>,
    census: &Census<'_>,
    cron_job: &CronJob,
    jobs: &[&Job],
) -> Option<Finding> {
    let (object, status) = (object_of(cron_job), cron_job.status.as_ref()?);
    let spec = cron_job
        .spec
        .as_ref()
        .filter(|it| it.suspend != Some(true))?;
    let finding = Finding::new(
        object.clone(),
        Reason::CronJobFailed,
        format!("{object} has failed"),
    )
    .remedy("read its pod's log, and fix the cause. Its next success ends this problem");
    let succeeded = time_of(status.last_successful_time.as_ref());
    let failures = jobs
        .iter()
        .filter_map(|job| Some((*job, end_of(job).filter(|it| it.type_ == "Failed")?)));
    if let Some((job, end)) = failures.max_by_key(|(_, end)| ended_at(end)) {
        let own = object_of(job);
        let finding = with_failure(
            findings,
            finding,
            end,
            census.of(&own).unwrap_or(&Tally::default()),
        );
        return (ended_at(end) > succeeded).then_some(finding);
    }
    let lifetime = spec.job_template.spec.as_ref()?.ttl_seconds_after_finished;
    let keeps_failures = spec.failed_jobs_history_limit != Some(0) && lifetime.is_none();
    let scheduled = time_of(status.last_schedule_time.as_ref());
    let is_running = jobs.iter().any(|job| end_of(job).is_none());
    let was_told = findings.facts.told.contains(&finding.id());
    (!keeps_failures && scheduled > succeeded && (was_told || !is_running)).then(|| {
        finding
            .cause("its last Job has not succeeded, and is deleted")
            .patience(SignedDuration::from_secs(20))
    })
}

fn missed(now: Timestamp, cron_job: &CronJob) -> Option<Finding> {
    let spec = cron_job
        .spec
        .as_ref()
        .filter(|spec| spec.suspend != Some(true))?;
    let zone = spec
        .time_zone
        .as_deref()
        .map_or(Some(TimeZone::UTC), time_zone)?;
    let status = cron_job.status.as_ref();
    let last = time_of(status.and_then(|status| status.last_schedule_time.as_ref()));
    let last = last.or(time_of(cron_job.metadata.creation_timestamp.as_ref()))?;
    let due = Schedule::parse(&spec.schedule)
        .ok()?
        .next(last, &zone)
        .filter(|due| *due < now)?;
    let is_running = status.is_some_and(|status| status.active.iter().flatten().next().is_some());
    let object = object_of(cron_job);
    let finding = Finding::new(
        object.clone(),
        Reason::CronJobMissed,
        format!("{object} has not started"),
    )
    .remedy(format!("{} shows more", kubectl("describe", &object)));
    Some(if is_running {
        // `Forbid` is how users skip a turn on purpose.
        let cause =
            format!("its Job of {last:.0} still runs, and `concurrencyPolicy` forbids another");
        finding.cause(cause).since(Some(due)).patience(minutes(60))
    } else {
        finding
            .cause(format!("its Job of {due:.0} was not created"))
            .patience(START_SLACK)
    })
}
