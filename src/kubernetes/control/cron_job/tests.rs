//! Tests of the CronJob controller: when it starts Jobs, and which Jobs it keeps.

use super::*;
use crate::world::{Reconcile, World, key};

const CRON: &str = "cronjobs.batch/default/c";

/// A world with a CronJob that was created at midnight and is due every minute. `spec` is merged into its spec.
fn world(spec: Value) -> World {
    let mut world = World::new();
    let pod = json!({"restartPolicy": "Never", "containers": [{"name": "c", "image": "i"}]});
    let job = json!({"spec": {"template": {"spec": pod}}});
    let mut cron = json!({"metadata": {"name": "c", "namespace": "default"}, "spec": {"schedule": "* * * * *", "jobTemplate": job}});
    json_patch::merge(&mut cron["spec"], &spec);
    world.create("cronjobs.batch", cron);
    world.settle(&[&CronJobs]);
    world
}

fn pass_minutes(world: &mut World, count: u64) {
    for _ in 0..count {
        world.advance_clock(Duration::from_secs(60));
        world.settle(&[&CronJobs]);
    }
}

fn finish_job(world: &mut World, job: &str, condition_type: &str) {
    let condition = json!({"type": condition_type, "status": "True"});
    let status =
        json!({"conditions": [condition], "startTime": world.now, "completionTime": world.now});
    world.merge(
        &format!("jobs.batch/default/{job}"),
        json!({ "status": status }),
    );
}

#[test]
fn a_job_starts_when_it_is_due_and_the_status_records_it() {
    let mut world = world(json!({"schedule": "*/5 * * * *", "timeZone": "Asia/Tokyo"}));
    let outcome = CronJobs.reconcile(&world.cache, &key("c"), world.now, &mut world.entropy);
    assert_eq!(
        outcome.unwrap().requeue_after,
        Some(Duration::from_millis(300_001))
    );
    pass_minutes(&mut world, 9);
    // The Job was due four minutes ago. Its name ends with that time, in minutes since the Unix epoch.
    let minute = world.now.as_second() / 60 - 4;
    let name = format!("c-{minute}");
    assert_eq!(world.names::<Job>(), std::slice::from_ref(&name));
    let job = world.get(&format!("jobs.batch/default/{name}")).unwrap();
    assert_eq!(
        job["metadata"]["annotations"][SCHEDULED_ANNOTATION],
        "2026-01-01T09:05:00+09:00"
    );
    let status = world.get(CRON).unwrap()["status"].clone();
    assert_eq!(status["lastScheduleTime"], "2026-01-01T00:05:00Z");
    assert_eq!(status["active"][0]["name"], name);
    finish_job(&mut world, &name, "Complete");
    world.settle(&[&CronJobs]);
    let status = world.get(CRON).unwrap()["status"].clone();
    assert_eq!(status["active"], Value::Null);
    assert!(!status["lastSuccessfulTime"].is_null());
    assert!(
        world
            .events
            .iter()
            .any(|event| event.starts_with("SawCompletedJob"))
    );
}

#[test]
fn after_a_long_outage_only_the_last_missed_job_starts() {
    let mut after_outage = world(json!({}));
    after_outage.advance_clock(Duration::from_secs(3_600));
    after_outage.settle(&[&CronJobs]);
    assert_eq!(after_outage.names::<Job>().len(), 1);
    let mut past_deadline = world(json!({"schedule": "0 * * * *", "startingDeadlineSeconds": 60}));
    past_deadline.advance_clock(Duration::from_secs(3_600 + 90));
    past_deadline.settle(&[&CronJobs]);
    assert_eq!(
        past_deadline.names::<Job>(),
        [""; 0],
        "no Job should start after the starting deadline"
    );
    let mut huge_deadline = world(json!({"startingDeadlineSeconds": i64::MAX}));
    pass_minutes(&mut huge_deadline, 1);
    assert_eq!(huge_deadline.names::<Job>().len(), 1);
}

#[test]
fn keeps_the_newest_finished_jobs() {
    let mut world = world(json!({"successfulJobsHistoryLimit": 2, "failedJobsHistoryLimit": 1}));
    for condition_type in ["Complete", "Failed", "Complete", "Complete", "Failed"] {
        pass_minutes(&mut world, 1);
        let name = world.names::<Job>().pop().unwrap();
        finish_job(&mut world, &name, condition_type);
    }
    world.settle(&[&CronJobs]);
    let first_job_minute = world.now.as_second() / 60 - 4;
    let kept = [2, 3, 4].map(|offset| format!("c-{}", first_job_minute + offset));
    assert_eq!(world.names::<Job>(), kept);
}

/// Conformance: `cronjob-suspend`.
#[test]
fn a_suspended_cron_job_starts_no_job() {
    let mut world = world(json!({"suspend": true}));
    pass_minutes(&mut world, 5);
    assert_eq!(world.names::<Job>(), [""; 0]);
}

/// Conformance: `cronjob-allow`.
#[test]
fn the_policy_allow_runs_several_jobs_at_the_same_time() {
    let mut world = world(json!({"concurrencyPolicy": "Allow"}));
    pass_minutes(&mut world, 2);
    assert_eq!(world.names::<Job>().len(), 2);
}

/// Conformance: `cronjob-forbid`.
#[test]
fn the_policy_forbid_waits_until_the_running_job_has_finished() {
    let mut world = world(json!({"concurrencyPolicy": "Forbid"}));
    pass_minutes(&mut world, 3);
    let names = world.names::<Job>();
    assert_eq!(names.len(), 1);
    finish_job(&mut world, &names[0], "Complete");
    world.settle(&[&CronJobs]);
    assert_eq!(
        world.names::<Job>().len(),
        2,
        "the missed Job should start now"
    );
}

/// Conformance: `cronjob-replace`.
#[test]
fn the_policy_replace_replaces_the_running_job() {
    let mut world = world(json!({"concurrencyPolicy": "Replace"}));
    pass_minutes(&mut world, 1);
    let first = world.names::<Job>();
    pass_minutes(&mut world, 1);
    let second = world.names::<Job>();
    assert_eq!((first.len(), second.len()), (1, 1));
    assert_ne!(first, second);
}
