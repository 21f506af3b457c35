//! Kubernetes' defaults for Jobs and CronJobs, and the selector and labels that each Job gets.

use serde_json::{Value, json};

use super::set_template_defaults;
use crate::schema::json::{ensure_object, items_mut, set_default};

/// The default number of retries of a Job.
const DEFAULT_BACKOFF_LIMIT: i32 = 6;
/// The labels that hold the UID of a pod's Job: the current label, then the legacy label. Jobs select their pods by UID.
pub(crate) const CONTROLLER_UID_LABELS: [&str; 2] =
    ["batch.kubernetes.io/controller-uid", "controller-uid"];
/// The labels that hold the name of a pod's Job: the current label, then the legacy label.
pub(crate) const JOB_NAME_LABELS: [&str; 2] = ["batch.kubernetes.io/job-name", "job-name"];

/// Sets the defaults of a Job.
pub(crate) fn job(object: &mut Value) {
    set_job_spec_defaults(ensure_object(object, "spec"));
    inherit_labels(object);
}

/// Copies the labels of the pod template to a Job that has no labels.
fn inherit_labels(object: &mut Value) {
    let labels = object["spec"]["template"]["metadata"]["labels"].clone();
    let job_labels = object["metadata"]["labels"].as_object();
    if labels.is_object() && job_labels.is_none_or(serde_json::Map::is_empty) {
        object["metadata"]["labels"] = labels;
    }
}

/// Sets the defaults of a CronJob.
pub(crate) fn cron_job(object: &mut Value) {
    ensure_object(object, "status");
    let spec = ensure_object(object, "spec");
    set_default(spec, "concurrencyPolicy", "Allow");
    set_default(spec, "suspend", false);
    set_default(spec, "successfulJobsHistoryLimit", 3);
    set_default(spec, "failedJobsHistoryLimit", 1);
    let job = ensure_object(spec, "jobTemplate");
    ensure_object(job, "metadata");
    set_template_defaults(ensure_object(job, "spec"));
}

fn set_job_spec_defaults(spec: &mut Value) {
    if spec["completions"].is_null() && spec["parallelism"].is_null() {
        spec["completions"] = json!(1);
    }
    set_default(spec, "parallelism", 1);
    // If a Job limits the retries for each index, then by default it has no limit for the total.
    let retries = if spec["backoffLimitPerIndex"].is_null() {
        DEFAULT_BACKOFF_LIMIT
    } else {
        i32::MAX
    };
    set_default(spec, "backoffLimit", retries);
    set_default(spec, "completionMode", "NonIndexed");
    set_default(spec, "suspend", false);
    set_default(spec, "manualSelector", false);
    let has_failure_policy = !spec["podFailurePolicy"].is_null();
    let replacement_policy = if has_failure_policy {
        "Failed"
    } else {
        "TerminatingOrFailed"
    };
    set_default(spec, "podReplacementPolicy", replacement_policy);
    if has_failure_policy {
        for rule in items_mut(&mut spec["podFailurePolicy"], "rules") {
            for pattern in items_mut(rule, "onPodConditions") {
                set_default(pattern, "status", "True");
            }
        }
    }
    set_template_defaults(spec);
}

/// Labels the pod template of a new Job with the Job's UID and name, and adds a selector for the UID label. Does
/// nothing if `manualSelector` is true. Label values that the client has set are not overwritten, so that validation
/// can refuse wrong values.
pub(crate) fn generate_selector(object: &mut Value) {
    if object["spec"]["manualSelector"] == true {
        return;
    }
    let (uid, name) = (
        object["metadata"]["uid"].clone(),
        object["metadata"]["name"].clone(),
    );
    let spec = &mut object["spec"];
    let labels = ensure_object(&mut spec["template"]["metadata"], "labels");
    for (keys, value) in [(CONTROLLER_UID_LABELS, &uid), (JOB_NAME_LABELS, &name)] {
        for key in keys {
            if labels[key].is_null() {
                labels[key] = value.clone();
            }
        }
    }
    let selector = ensure_object(ensure_object(spec, "selector"), "matchLabels");
    set_default(selector, CONTROLLER_UID_LABELS[0], uid);
    // If the template had no labels before, the Job has not inherited any labels yet. Copy them now. Otherwise the next
    // update would copy them, and would modify the Job even if the client changed nothing.
    inherit_labels(object);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_job_gets_kubernetes_defaults() {
        let mut object = json!({"metadata": {"name": "j", "uid": "u"},
            "spec": {"template": {"metadata": {"labels": {"a": "b"}}, "spec": {}}}});
        job(&mut object);
        let mut defaulted_twice = object.clone();
        job(&mut defaulted_twice);
        assert_eq!(
            defaulted_twice, object,
            "defaulting twice should change nothing"
        );
        assert_eq!(object["metadata"]["labels"], json!({"a": "b"}));
        generate_selector(&mut object);
        let mut spec = object["spec"].clone();
        let template = spec.as_object_mut().unwrap().remove("template").unwrap();
        let expected = json!({
            "completions": 1, "parallelism": 1, "backoffLimit": 6, "completionMode": "NonIndexed", "suspend": false,
            "manualSelector": false, "podReplacementPolicy": "TerminatingOrFailed",
            "selector": {"matchLabels": {"batch.kubernetes.io/controller-uid": "u"}},
        });
        assert_eq!(spec, expected);
        let labels = json!({"a": "b", "batch.kubernetes.io/controller-uid": "u", "controller-uid": "u",
            "batch.kubernetes.io/job-name": "j", "job-name": "j"});
        assert_eq!(template["metadata"]["labels"], labels);
    }

    #[test]
    fn writing_back_a_new_job_does_not_change_it() {
        let mut object = json!({"metadata": {"name": "j", "uid": "u"},
            "spec": {"template": {"spec": {}}}});
        job(&mut object);
        generate_selector(&mut object);
        assert_eq!(object["metadata"]["labels"]["job-name"], "j");
        let mut defaulted_twice = object.clone();
        job(&mut defaulted_twice);
        assert_eq!(defaulted_twice, object);
    }

    #[test]
    fn a_job_with_manual_selector_gets_no_generated_selector() {
        let mut object =
            json!({"metadata": {"name": "j", "uid": "u"}, "spec": {"manualSelector": true}});
        job(&mut object);
        generate_selector(&mut object);
        assert!(object["spec"]["selector"].is_null());
    }
}
