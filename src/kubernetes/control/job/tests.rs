//! Tests of Jobs.

use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Pod;
use kagero_resource::cache::pods::phase;
use serde_json::{Value, json};

use super::tally::INDEX_FAILURES;
use super::*;
use crate::world::{Reconcile, World, key};
use crate::{GarbageCollector, PodCleanup};

const JOB: &str = "jobs.batch/default/j";

/// A simulated cluster with one node and the Job `j`. `spec` overrides parts of the Job's spec.
fn world(spec: Value) -> World {
    let mut world = World::new();
    world.create("nodes", json!({"metadata": {"name": "n1"}}));
    let pod = json!({"restartPolicy": "Never", "containers": [{"name": "c", "image": "i"}]});
    let mut job = json!({"metadata": {"name": "j", "namespace": "default"}, "spec": {"template": {"spec": pod}}});
    json_patch::merge(&mut job["spec"], &spec);
    world.create("jobs.batch", job);
    settle(&mut world);
    world
}

fn settle(world: &mut World) {
    let pods = GarbageCollector::<Pod>::default();
    let jobs = GarbageCollector::<Job>::default();
    world.settle(&[&Jobs, &PodCleanup, &pods, &jobs]);
}

fn status(world: &World) -> Value {
    world.get(JOB).unwrap()["status"].clone()
}

/// The Job's true conditions, each as `<type> <reason>`. A finished Job has two: its result, and `Complete` or
/// `Failed`.
fn conditions(world: &World) -> Vec<String> {
    let status = status(world);
    let conditions = status["conditions"].as_array().into_iter().flatten();
    let conditions = conditions.filter(|c| c["status"] == "True");
    let text = |c: &Value| {
        format!(
            "{} {}",
            c["type"].as_str().unwrap(),
            c["reason"].as_str().unwrap_or_default()
        )
    };
    conditions.map(text).collect()
}

/// The names of the running or pending pods, by their completion index.
fn active_by_index(world: &World) -> BTreeMap<i32, String> {
    let pods = world.pods().into_iter().filter(|(_, pod)| is_active(pod));
    let index = |pod: &Pod| super::tally::index_of(pod).unwrap_or(-1);
    pods.map(|(key, pod)| (index(&pod), key.name)).collect()
}

fn active_names(world: &World) -> Vec<String> {
    let pods = world.pods().into_iter().filter(|(_, pod)| is_active(pod));
    pods.map(|(key, _)| key.name).collect()
}

/// Ends a pod's container with this exit code.
fn end_pod(world: &mut World, pod: &str, code: i32) {
    let state = json!({"terminated": {"exitCode": code, "finishedAt": world.now}});
    let container = json!({"name": "c", "image": "i", "imageID": "", "ready": false, "restartCount": 0,
        "containerID": "docker://1", "state": state});
    let phase = if code == 0 { "Succeeded" } else { "Failed" };
    let status = json!({"phase": phase, "containerStatuses": [container]});
    let pod = format!("pods/default/{pod}");
    world.merge(&pod, json!({"spec": {"nodeName": "n1"}, "status": status}));
}

/// Deletes a pod without a grace period, as happens when the pod's node is lost.
fn lose_pod(world: &mut World, pod: &str) {
    let object = world.cache.get::<Pod>(&key(pod)).unwrap().clone();
    let deletion = Deletion {
        grace_period_seconds: Some(0),
        ..Deletion::default()
    };
    world.submit(&WRITER.delete_with_options::<Pod>(&key(pod), &object.metadata, deletion));
}

/// Fails all active pods with odd indexes and lets the other pods succeed. Repeats this ten times, and waits for the
/// back-off after each round.
fn fail_odd_indexes(world: &mut World, code: i32) {
    for _ in 0..10 {
        for (index, name) in active_by_index(world) {
            end_pod(world, &name, if index % 2 == 1 { code } else { 0 });
        }
        settle(world);
        world.advance_clock(Duration::from_secs(700)); // longer than the maximum back-off
        settle(world);
    }
}

const INDEXED_SPEC: &str = r#"{"completionMode": "Indexed", "completions": 4, "parallelism": 4}"#;

fn indexed_spec(overrides: Value) -> Value {
    let mut spec = serde_json::from_str(INDEXED_SPEC).unwrap();
    json_patch::merge(&mut spec, &overrides);
    spec
}

#[test]
fn a_job_runs_pods_in_parallel_until_enough_pods_have_succeeded() {
    let mut world = world(json!({"completions": 3, "parallelism": 2}));
    assert_eq!(status(&world)["active"], 2);
    assert!(!status(&world)["startTime"].is_null());
    for remaining in [2, 1, 0] {
        let name = active_names(&world).remove(0);
        end_pod(&mut world, &name, 0);
        settle(&mut world);
        assert_eq!(active_names(&world).len(), remaining);
    }
    let status = status(&world);
    assert_eq!(status["succeeded"], 3);
    assert_eq!(status["active"], Value::Null);
    assert_eq!(status["uncountedTerminatedPods"], json!({}));
    assert!(!status["completionTime"].is_null());
    assert_eq!(
        conditions(&world),
        [
            "SuccessCriteriaMet CompletionsReached",
            "Complete CompletionsReached"
        ]
    );
    assert!(
        world
            .events
            .iter()
            .any(|event| event == "Completed Job completed")
    );
    assert_eq!(
        world.names::<Pod>().len(),
        3,
        "finished pods should be kept"
    );
}

#[test]
fn a_job_backs_off_before_each_retry_and_fails_after_the_last_retry() {
    let mut world = world(json!({"backoffLimit": 2}));
    for backoff_seconds in [10, 20] {
        let name = active_names(&world).remove(0);
        end_pod(&mut world, &name, 1);
        settle(&mut world);
        assert_eq!(
            active_names(&world),
            [""; 0],
            "no pod should start during the back-off"
        );
        let outcome = Jobs.reconcile(&world.cache, &key("j"), world.now, &mut world.entropy);
        assert_eq!(
            outcome.unwrap().requeue_after,
            Some(Duration::from_secs(backoff_seconds))
        );
        world.advance_clock(Duration::from_secs(backoff_seconds));
        settle(&mut world);
    }
    let name = active_names(&world).remove(0);
    end_pod(&mut world, &name, 1);
    settle(&mut world);
    assert_eq!(status(&world)["failed"], 3);
    let reason = "BackoffLimitExceeded";
    assert_eq!(
        conditions(&world),
        [
            format!("FailureTarget {reason}"),
            format!("Failed {reason}")
        ]
    );
}

/// When a machine vanishes, the Job loses no result and uses up no retry.
#[test]
fn a_lost_machine_uses_no_retry_and_loses_no_result() {
    let mut world = world(json!({"completions": 2, "parallelism": 1, "backoffLimit": 0}));
    for _ in 0..5 {
        let name = active_names(&world).remove(0);
        world.run_pod(&name, "n1");
        settle(&mut world);
        lose_pod(&mut world, &name);
        settle(&mut world);
        assert!(world.get(&format!("pods/default/{name}")).is_none());
    }
    assert_eq!(status(&world)["failed"], Value::Null);
    // The pod succeeds, and its machine is lost before the controller has counted it.
    let name = active_names(&world).remove(0);
    end_pod(&mut world, &name, 0);
    lose_pod(&mut world, &name);
    settle(&mut world);
    assert_eq!(status(&world)["succeeded"], 1);
    assert!(world.get(&format!("pods/default/{name}")).is_none());
    let name = active_names(&world).remove(0);
    end_pod(&mut world, &name, 0);
    settle(&mut world);
    assert_eq!(status(&world)["succeeded"], 2);
    assert_eq!(conditions(&world).len(), 2);
}

#[test]
fn a_job_without_completions_starts_no_pods_after_the_first_success() {
    let mut world = world(json!({"completions": null, "parallelism": 3}));
    let pods = active_names(&world);
    end_pod(&mut world, &pods[0], 0);
    settle(&mut world);
    assert_eq!(
        active_names(&world).len(),
        2,
        "the other pods should keep running, and no new pod should start"
    );
    end_pod(&mut world, &pods[1], 1);
    end_pod(&mut world, &pods[2], 0);
    settle(&mut world);
    assert_eq!(conditions(&world)[1], "Complete CompletionsReached");
}

#[test]
fn a_suspended_job_has_no_pods_and_no_deadline() {
    let mut world = world(json!({"suspend": true, "activeDeadlineSeconds": 60}));
    assert_eq!(active_names(&world), [""; 0]);
    assert_eq!(conditions(&world), ["Suspended JobSuspended"]);
    world.advance_clock(Duration::from_secs(600));
    world.patch(JOB, json!({"spec": {"suspend": false}}));
    settle(&mut world);
    assert_eq!(active_names(&world).len(), 1);
    assert_eq!(conditions(&world), [""; 0]);
    world.patch(JOB, json!({"spec": {"suspend": true}}));
    settle(&mut world);
    assert_eq!(active_names(&world), [""; 0]);
    assert_eq!(status(&world)["failed"], Value::Null);
    world.patch(JOB, json!({"spec": {"suspend": false}}));
    settle(&mut world);
    world.advance_clock(Duration::from_secs(60));
    settle(&mut world);
    assert_eq!(conditions(&world)[1], "Failed DeadlineExceeded");
}

#[test]
fn a_failed_job_counts_the_pods_that_it_stopped_but_not_those_deleted_earlier() {
    let mut world = world(json!({"parallelism": 3, "activeDeadlineSeconds": 60}));
    world.run_pods();
    let [deleted_earlier, first, second] = <[String; 3]>::try_from(active_names(&world)).unwrap();
    // Its replacement is never bound to a node.
    world.delete(&format!("pods/default/{deleted_earlier}"), "Background");
    settle(&mut world);
    world.advance_clock(Duration::from_secs(60));
    settle(&mut world);
    for (name, code) in [(deleted_earlier, 137), (first, 137), (second, 0)] {
        end_pod(&mut world, &name, code);
    }
    settle(&mut world);
    assert_eq!(conditions(&world)[1], "Failed DeadlineExceeded");
    assert_eq!(status(&world)["failed"], 3);
    assert_eq!(status(&world)["succeeded"], Value::Null);
}

#[test]
fn a_finished_job_is_deleted_after_its_ttl() {
    let mut world = world(json!({"ttlSecondsAfterFinished": 5}));
    let name = active_names(&world).remove(0);
    end_pod(&mut world, &name, 0);
    settle(&mut world);
    assert_eq!(conditions(&world).len(), 2);
    world.advance_clock(Duration::from_secs(5));
    settle(&mut world);
    assert_eq!(world.get(JOB), None);
    assert_eq!(world.names::<Pod>(), [""; 0]);
}

/// Conformance: `job-delete`.
#[test]
fn deleting_a_job_deletes_its_pods() {
    let mut world = world(json!({"completions": 2, "parallelism": 2}));
    assert_eq!(active_names(&world).len(), 2);
    world.run_pods();
    world.delete(JOB, "Background");
    settle(&mut world);
    assert_eq!(world.get(JOB), None);
    for name in world.names::<Pod>() {
        lose_pod(&mut world, &name);
    }
    settle(&mut world);
    assert_eq!(
        world.names::<Pod>(),
        [""; 0],
        "no finalizer should keep the pods"
    );
}

/// Conformance: `job-adopt-release`.
#[test]
fn a_job_adopts_matching_pods_and_releases_pods_that_stop_matching() {
    let mut world = world(json!({}));
    let name = active_names(&world).remove(0);
    let pod = format!("pods/default/{name}");
    world.merge(&pod, json!({"metadata": {"ownerReferences": null}}));
    settle(&mut world);
    let meta = world.get(&pod).unwrap()["metadata"].clone();
    assert_eq!(meta["ownerReferences"][0]["name"], "j");
    assert_eq!(meta["finalizers"], json!([TRACKING_FINALIZER]));
    assert_eq!(active_names(&world).len(), 1);
    world.merge(
        &pod,
        json!({"metadata": {"labels": {"batch.kubernetes.io/controller-uid": "x"}}}),
    );
    settle(&mut world);
    let meta = world.get(&pod).unwrap()["metadata"].clone();
    assert_eq!(
        (&meta["ownerReferences"], &meta["finalizers"]),
        (&Value::Null, &Value::Null)
    );
    assert_eq!(
        active_names(&world).len(),
        2,
        "a new pod replaces the released one"
    );
}

/// A Job still completes after its container was restarted in place (`restartPolicy: OnFailure`).
///
/// Conformance: `job-local-restart`.
#[test]
fn a_job_completes_after_its_container_was_restarted_in_place() {
    let template = json!({"spec": {"restartPolicy": "OnFailure"}});
    let mut world = world(json!({"template": template, "backoffLimit": 3}));
    let name = active_names(&world).remove(0);
    let status_with_restarts = |count: i32| {
        let container =
            json!({"name": "c", "image": "i", "imageID": "", "ready": true, "restartCount": count});
        json!({"status": {"phase": "Running", "containerStatuses": [container]}})
    };
    world.merge(&format!("pods/default/{name}"), status_with_restarts(2));
    settle(&mut world);
    assert_eq!(active_names(&world), std::slice::from_ref(&name));
    end_pod(&mut world, &name, 0);
    settle(&mut world);
    assert_eq!(conditions(&world)[1], "Complete CompletionsReached");
}

#[test]
fn container_restarts_count_towards_the_backoff_limit() {
    let template = json!({"spec": {"restartPolicy": "OnFailure"}});
    let mut world = world(json!({"template": template, "backoffLimit": 3}));
    let name = active_names(&world).remove(0);
    let container =
        json!({"name": "c", "image": "i", "imageID": "", "ready": true, "restartCount": 3});
    let status = json!({"phase": "Running", "containerStatuses": [container]});
    world.merge(&format!("pods/default/{name}"), json!({ "status": status }));
    settle(&mut world);
    assert_eq!(conditions(&world)[0], "FailureTarget BackoffLimitExceeded");
}

/// Each index runs once. A pod has its index in its name, metadata, hostname and environment.
///
/// Conformance: `job-indexed`.
#[test]
fn each_index_runs_once_and_each_pod_knows_its_index() {
    let mut world = world(indexed_spec(json!({"parallelism": 2})));
    for _ in 0..4 {
        let (index, name) = active_by_index(&world).pop_first().unwrap();
        let pod = world.get(&format!("pods/default/{name}")).unwrap();
        let text = index.to_string();
        assert!(name.starts_with(&format!("j-{index}-")), "{name}");
        assert_eq!(
            pod["metadata"]["annotations"][tally::COMPLETION_INDEX],
            text
        );
        assert_eq!(pod["metadata"]["labels"][tally::COMPLETION_INDEX], text);
        assert_eq!(pod["spec"]["hostname"], format!("j-{index}"));
        let env = &pod["spec"]["containers"][0]["env"][0];
        assert_eq!(env["name"], "JOB_COMPLETION_INDEX");
        assert_eq!(
            env["valueFrom"]["fieldRef"]["fieldPath"],
            "metadata.annotations['batch.kubernetes.io/job-completion-index']"
        );
        end_pod(&mut world, &name, 0);
        settle(&mut world);
    }
    assert_eq!(status(&world)["completedIndexes"], "0-3");
    assert_eq!(status(&world)["succeeded"], 4);
    assert_eq!(conditions(&world)[1], "Complete CompletionsReached");
}

/// Conformance: `job-ignore-disruption`.
#[test]
fn evicted_pods_that_match_an_ignore_rule_do_not_count_as_failed() {
    let rule = json!({"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget"}]});
    let policy = json!({"rules": [rule]});
    let spec = json!({"parallelism": 3, "backoffLimit": 2, "podFailurePolicy": policy});
    let mut world = world(indexed_spec(spec));
    for name in active_names(&world) {
        let condition = json!({"type": "DisruptionTarget", "status": "True"});
        end_pod(&mut world, &name, 143);
        let pod = format!("pods/default/{name}");
        world.merge(&pod, json!({"status": {"conditions": [condition]}}));
    }
    settle(&mut world);
    while let Some(name) = active_names(&world).pop() {
        end_pod(&mut world, &name, 0);
        settle(&mut world);
    }
    assert_eq!(conditions(&world)[1], "Complete CompletionsReached");
    assert_eq!(status(&world)["failed"], Value::Null);
}

/// An exit code that matches a `FailJob` rule fails the Job at once.
///
/// Conformance: `job-fail-on-exit-code`.
#[test]
fn an_exit_code_can_fail_the_job_at_once() {
    let codes = json!({"containerName": "c", "operator": "In", "values": [42]});
    let policy = json!({"rules": [{"action": "FailJob", "onExitCodes": codes}]});
    let mut world = world(json!({"parallelism": 2, "completions": 2, "podFailurePolicy": policy}));
    let pods = active_names(&world);
    end_pod(&mut world, &pods[0], 42);
    settle(&mut world);
    let message = format!(
        "Container c for pod default/{} failed with exit code 42 matching FailJob rule at index 0",
        pods[0]
    );
    let condition = status(&world)["conditions"][0].clone();
    assert_eq!(
        (&condition["type"], &condition["message"]),
        (&json!("FailureTarget"), &json!(message))
    );
    settle(&mut world);
    assert_eq!(conditions(&world)[1], "Failed PodFailurePolicy");
}

/// With `backoffLimitPerIndex: 1`, an index fails after two failed pods, and the other indexes still succeed.
///
/// Conformance: `job-backoff-per-index`.
#[test]
fn each_index_has_its_own_backoff_limit() {
    let mut world = world(indexed_spec(json!({"backoffLimitPerIndex": 1})));
    fail_odd_indexes(&mut world, 1);
    let status = status(&world);
    assert_eq!(status["completedIndexes"], "0,2");
    assert_eq!(status["failedIndexes"], "1,3");
    assert_eq!(
        (&status["succeeded"], &status["failed"]),
        (&json!(2), &json!(4))
    );
    assert_eq!(conditions(&world)[1], "Failed FailedIndexes");
}

#[test]
fn the_failure_count_of_an_index_survives_the_loss_of_its_machine() {
    let mut world = world(indexed_spec(json!({"backoffLimitPerIndex": 1})));
    let name = active_by_index(&world)[&1].clone();
    end_pod(&mut world, &name, 1);
    settle(&mut world);
    world.advance_clock(Duration::from_secs(1));
    lose_pod(&mut world, &name);
    settle(&mut world);
    assert!(
        !active_by_index(&world).contains_key(&1),
        "no pod should start during the back-off"
    );
    world.advance_clock(Duration::from_secs(10));
    settle(&mut world);
    let next = active_by_index(&world)[&1].clone();
    let annotations =
        &world.get(&format!("pods/default/{next}")).unwrap()["metadata"]["annotations"];
    assert_eq!(annotations[INDEX_FAILURES], "1");
    assert!(world.get(&format!("pods/default/{name}")).is_none());
    assert_eq!(status(&world)["failed"], 1);
}

#[test]
fn the_failure_count_of_an_index_survives_the_eviction_of_its_pod() {
    let mut world = world(indexed_spec(json!({"backoffLimitPerIndex": 1})));
    let first = active_by_index(&world)[&1].clone();
    end_pod(&mut world, &first, 1);
    settle(&mut world);
    world.advance_clock(Duration::from_secs(11));
    settle(&mut world);
    let second = format!("pods/default/{}", active_by_index(&world)[&1]);
    world.merge(&second, json!({"spec": {"nodeName": "n1"}}));
    world.delete(&second, "Background");
    settle(&mut world);
    assert!(
        world.get(&second).is_some(),
        "the pod should still be terminating"
    );
    let third = format!("pods/default/{}", active_by_index(&world)[&1]);
    let annotations = &world.get(&third).unwrap()["metadata"]["annotations"];
    assert_eq!(annotations[INDEX_FAILURES], "1");
}

/// An exit code that matches a `FailIndex` rule fails the index without a retry.
///
/// Conformance: `job-fail-index`.
#[test]
fn an_exit_code_can_fail_an_index_without_a_retry() {
    let codes = json!({"operator": "In", "values": [42]});
    let policy = json!({"rules": [{"action": "FailIndex", "onExitCodes": codes}]});
    let spec = json!({"backoffLimitPerIndex": 1, "podFailurePolicy": policy});
    let mut world = world(indexed_spec(spec));
    fail_odd_indexes(&mut world, 42);
    assert_eq!(status(&world)["failedIndexes"], "1,3");
    assert_eq!(status(&world)["failed"], 2, "no index should be retried");
}

/// A Job fails when the number of failed indexes exceeds `maxFailedIndexes`.
///
/// Conformance: `job-max-failed-indexes`.
#[test]
fn a_job_fails_when_too_many_indexes_have_failed() {
    let spec = json!({"backoffLimitPerIndex": 0, "maxFailedIndexes": 0});
    let mut world = world(indexed_spec(spec));
    let name = active_by_index(&world)[&1].clone();
    end_pod(&mut world, &name, 1);
    settle(&mut world);
    assert_eq!(
        active_names(&world),
        [""; 0],
        "the other pods should be stopped"
    );
    assert_eq!(conditions(&world)[1], "Failed MaxFailedIndexesExceeded");
}

/// Checks that the success policy `rule` completes a Job exactly when the indexes in `succeeded_indexes` have succeeded.
fn assert_success_policy(rule: Value, succeeded_indexes: &[i32]) {
    let mut world = world(indexed_spec(json!({"successPolicy": {"rules": [rule]}})));
    for index in succeeded_indexes {
        assert_eq!(conditions(&world), [""; 0]);
        let name = active_by_index(&world)[index].clone();
        end_pod(&mut world, &name, 0);
        settle(&mut world);
    }
    assert_eq!(
        active_names(&world),
        [""; 0],
        "the other pods should be stopped"
    );
    assert_eq!(
        conditions(&world),
        ["SuccessCriteriaMet SuccessPolicy", "Complete SuccessPolicy"]
    );
    assert_eq!(status(&world)["succeeded"], succeeded_indexes.len());
}

/// Conformance: `job-success-all`.
#[test]
fn a_success_policy_for_all_indexes_is_met_when_the_last_index_succeeds() {
    assert_success_policy(json!({"succeededIndexes": "0-3"}), &[0, 1, 2, 3]);
}

/// A Job completes early once `succeededCount` indexes have succeeded.
///
/// Conformance: `job-success-count`.
#[test]
fn a_job_completes_early_when_enough_indexes_have_succeeded() {
    assert_success_policy(json!({"succeededCount": 1}), &[2]);
}

/// A Job completes early once all of `succeededIndexes` have succeeded.
///
/// Conformance: `job-success-indexes`.
#[test]
fn a_job_completes_early_when_the_named_indexes_have_succeeded() {
    assert_success_policy(json!({"succeededIndexes": "1,3"}), &[3, 1]);
}

#[test]
fn the_replacement_policy_decides_when_a_terminating_pod_is_replaced() {
    for (policy, replacements) in [("TerminatingOrFailed", 1), ("Failed", 0)] {
        let mut world = world(json!({ "podReplacementPolicy": policy }));
        let name = active_names(&world).remove(0);
        world.run_pod(&name, "n1");
        world.delete(&format!("pods/default/{name}"), "Background");
        settle(&mut world);
        assert_eq!(active_names(&world).len(), replacements, "{policy}");
        assert_eq!(status(&world)["terminating"], 1);
        lose_pod(&mut world, &name);
        settle(&mut world);
        assert_eq!(active_names(&world).len(), 1);
        assert_eq!(phase(&world.pods()[0].1), "Pending");
    }
}

/// Regression test: the controller looked at each failed index, and blocked the leader for seconds.
#[test]
fn two_billion_failed_indexes_are_skipped_in_one_step() {
    let spec = json!({"completionMode": "Indexed", "completions": i32::MAX, "parallelism": 0, "backoffLimitPerIndex": 1});
    let mut world = world(spec);
    world.merge(JOB, json!({"status": {"failedIndexes": "0-1999999999"}}));
    world.patch(JOB, json!({"spec": {"parallelism": 1}}));
    settle(&mut world);
    let indexes: Vec<i32> = active_by_index(&world).into_keys().collect();
    assert_eq!(indexes, [2_000_000_000]);
}

#[test]
fn extreme_counts_that_a_client_wrote_do_not_overflow() {
    for count in [i32::MIN, i32::MAX] {
        let mut world = world(json!({"completions": 2}));
        let uncounted = json!({"succeeded": ["a"], "failed": ["b"]});
        let counts =
            json!({"succeeded": count, "failed": count, "uncountedTerminatedPods": uncounted});
        world.merge(JOB, json!({ "status": counts }));
        let result = Jobs.reconcile(&world.cache, &key("j"), world.now, &mut world.entropy);
        assert!(result.is_ok());
    }
}
