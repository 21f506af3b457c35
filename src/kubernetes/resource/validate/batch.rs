//! Validates Jobs and CronJobs.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::fields::{check_one_of, items_with_paths, require_text};
use super::workload::{check_pod_template, check_selector};
use super::{Causes, check_count, check_non_negative};
use crate::cron::{Schedule, time_zone};
use crate::defaults::batch::{CONTROLLER_UID_LABELS, JOB_NAME_LABELS};
use crate::indexes::Indexes;
use crate::schema::json::{ensure_object, items_mut, remove};
use crate::selector::Labels;

/// The limit for both `parallelism` and `maxFailedIndexes` of an Indexed Job, as in Kubernetes.
const INDEXED_MAX: i64 = 100_000;
/// The maximum number of rules in a failure or success policy, as in Kubernetes.
const RULES_MAX: usize = 20;
/// The maximum numbers of exit codes and of pod conditions in a rule, as in Kubernetes.
const EXIT_CODES_MAX: usize = 255;
const POD_CONDITIONS_MAX: usize = 20;
/// The maximum length of a CronJob's name, in bytes. The names of its Jobs are eleven bytes longer and must fit into a
/// label value.
const CRON_NAME_BYTES_MAX: usize = 52;
/// The maximum length of a host name, in bytes (RFC 1123). A pod of an Indexed Job has the host name `<job>-<index>`.
const HOST_NAME_BYTES_MAX: usize = 63;

/// Validates a `batch/v1 Job`.
pub(crate) fn job(object: &Value, causes: &mut Causes) {
    let spec = &object["spec"];
    let selector = check_selector(spec, "job", causes);
    check_generated_selector(object, selector.as_ref(), causes);
    check_job_spec(spec, "spec", selector.as_ref(), causes);
    let completions = spec["completions"].as_i64().unwrap_or(0);
    let name = object["metadata"]["name"].as_str().unwrap_or_default();
    if is_indexed(spec) && completions > 0 {
        let last_host_name = format!("{name}-{}", completions - 1);
        if last_host_name.len() > HOST_NAME_BYTES_MAX {
            let detail = format!(
                "the host name of its last pod, {last_host_name}, would have more than {HOST_NAME_BYTES_MAX} bytes"
            );
            causes.invalid("metadata.name", &json!(name), &detail);
        }
    }
}

/// The fields of a Job's spec that an update cannot change, or only in special cases.
pub(crate) const FIXED_JOB_FIELDS: [&str; 9] = [
    "completionMode",
    "podFailurePolicy",
    "backoffLimitPerIndex",
    "managedBy",
    "successPolicy",
    "selector",
    "manualSelector",
    "completions",
    "template",
];

/// Validates an update of a Job. Fields that were used to create the Job's existing pods must not change.
pub(crate) fn job_update(new: &Value, current: &Value, causes: &mut Causes) {
    let (new, current) = (&new["spec"], &current["spec"]);
    let may_change = |field| match field {
        "completions" => is_indexed(new) && new["completions"] == new["parallelism"],
        "template" => {
            current["suspend"] == true && immutable_pod_spec(new) == immutable_pod_spec(current)
        }
        _ => false,
    };
    for field in FIXED_JOB_FIELDS {
        if new[field] != current[field] && !may_change(field) {
            causes.invalid(format!("spec.{field}"), &new[field], "field is immutable");
        }
    }
}

/// A Job's pod spec without the fields that a suspended Job may change: scheduling directives and resources.
fn immutable_pod_spec(job_spec: &Value) -> Value {
    let mut pod = job_spec["template"]["spec"].clone();
    for field in [
        "nodeSelector",
        "tolerations",
        "schedulingGates",
        "resources",
    ] {
        remove(&mut pod, field);
    }
    remove(ensure_object(&mut pod, "affinity"), "nodeAffinity");
    for list in ["initContainers", "containers"] {
        for container in items_mut(&mut pod, list) {
            remove(container, "resources");
        }
    }
    pod
}

/// Validates a `batch/v1 CronJob`.
pub(crate) fn cron_job(object: &Value, causes: &mut Causes) {
    let spec = &object["spec"];
    if object["metadata"]["name"].as_str().map_or(0, str::len) > CRON_NAME_BYTES_MAX {
        let detail = format!("must be no more than {CRON_NAME_BYTES_MAX} characters");
        causes.invalid("metadata.name", &object["metadata"]["name"], &detail);
    }
    check_schedule(spec, causes);
    check_one_of(
        spec,
        "spec",
        "concurrencyPolicy",
        &["Allow", "Forbid", "Replace"],
        causes,
    );
    for field in [
        "startingDeadlineSeconds",
        "successfulJobsHistoryLimit",
        "failedJobsHistoryLimit",
    ] {
        check_non_negative(spec, "spec", field, causes);
    }
    let job = &spec["jobTemplate"]["spec"];
    let path = "spec.jobTemplate.spec";
    if !job["selector"].is_null() {
        let detail = "`selector` will be auto-generated";
        causes.invalid(format!("{path}.selector"), &job["selector"], detail);
    }
    if job["manualSelector"] == true {
        causes.not_supported(
            format!("{path}.manualSelector"),
            &json!(true),
            &["nil", "false"],
        );
    }
    check_job_spec(job, path, None, causes);
}

fn check_schedule(spec: &Value, causes: &mut Causes) {
    let text = spec["schedule"].as_str().unwrap_or_default();
    if text.is_empty() {
        causes.required("spec.schedule", "");
    } else if text.contains("TZ") {
        let detail = "cannot use TZ or CRON_TZ in schedule, use timeZone field instead";
        causes.invalid("spec.schedule", &spec["schedule"], detail);
    } else if let Err(error) = Schedule::parse(text) {
        causes.invalid("spec.schedule", &spec["schedule"], &error.to_string());
    }
    match spec["timeZone"].as_str() {
        Some("") => {
            let detail = "timeZone must be nil or non-empty string";
            causes.invalid("spec.timeZone", &json!(""), detail);
        }
        Some(zone) if zone.eq_ignore_ascii_case("local") => {
            let detail = "timeZone must be an explicit time zone as defined in https://www.iana.org/time-zones";
            causes.invalid("spec.timeZone", &json!(zone), detail);
        }
        Some(zone) if time_zone(zone).is_none() => {
            causes.invalid(
                "spec.timeZone",
                &json!(zone),
                &format!("unknown time zone {zone}"),
            );
        }
        _ => {}
    }
}

fn is_indexed(spec: &Value) -> bool {
    spec["completionMode"] == "Indexed"
}

/// Checks that the client did not change the generated selector or the generated labels of the pod template.
fn check_generated_selector(object: &Value, selector: Option<&Labels>, causes: &mut Causes) {
    let (spec, meta) = (&object["spec"], &object["metadata"]);
    if spec["manualSelector"] == true {
        return;
    }
    let path = "spec.template.metadata.labels";
    let labels = &spec["template"]["metadata"]["labels"];
    let mut expected = json!({});
    for (keys, value) in [
        (CONTROLLER_UID_LABELS, &meta["uid"]),
        (JOB_NAME_LABELS, &meta["name"]),
    ] {
        for key in keys {
            if labels[key] != *value {
                let detail = format!("must be {value}");
                causes.invalid(format!("{path}[{key}]"), &labels[key], &detail);
            }
            expected[key] = value.clone();
        }
    }
    if selector.is_some_and(|selector| !selector.matches_json(&expected)) {
        causes.invalid(
            "spec.selector",
            &spec["selector"],
            "`selector` not auto-generated",
        );
    }
}

fn check_job_spec(spec: &Value, path: &str, selector: Option<&Labels>, causes: &mut Causes) {
    for field in [
        "parallelism",
        "completions",
        "activeDeadlineSeconds",
        "backoffLimit",
        "ttlSecondsAfterFinished",
        "backoffLimitPerIndex",
        "maxFailedIndexes",
    ] {
        check_non_negative(spec, path, field, causes);
    }
    check_pod_template(
        &spec["template"],
        &format!("{path}.template"),
        selector,
        &["OnFailure", "Never"],
        causes,
    );
    check_one_of(
        spec,
        path,
        "completionMode",
        &["NonIndexed", "Indexed"],
        causes,
    );
    check_indexed_fields(spec, path, causes);
    check_failure_policy(spec, path, causes);
    check_success_policy(spec, path, causes);
    let policies: &[&str] = if spec["podFailurePolicy"].is_null() {
        &["Failed", "TerminatingOrFailed"]
    } else {
        &["Failed"]
    };
    check_one_of(spec, path, "podReplacementPolicy", policies, causes);
}

/// Validates the fields that only Indexed Jobs may set, and the fields that Indexed Jobs must set.
fn check_indexed_fields(spec: &Value, path: &str, causes: &mut Causes) {
    if !is_indexed(spec) {
        for field in ["backoffLimitPerIndex", "successPolicy"] {
            if !spec[field].is_null() {
                causes.invalid(
                    format!("{path}.{field}"),
                    &spec[field],
                    "requires indexed completion mode",
                );
            }
        }
    } else if spec["completions"].is_null() {
        causes.required(
            format!("{path}.completions"),
            "when completion mode is Indexed",
        );
    }
    let parallelism = spec["parallelism"].as_i64().unwrap_or(0);
    if is_indexed(spec) && parallelism > INDEXED_MAX {
        let detail =
            format!("must be less than or equal to {INDEXED_MAX} when completion mode is Indexed");
        causes.invalid(format!("{path}.parallelism"), &json!(parallelism), &detail);
    }
    let Some(max_failed) = spec["maxFailedIndexes"].as_i64() else {
        return;
    };
    let field = format!("{path}.maxFailedIndexes");
    if spec["backoffLimitPerIndex"].is_null() {
        causes.required(
            format!("{path}.backoffLimitPerIndex"),
            "when maxFailedIndexes is specified",
        );
    } else if max_failed > spec["completions"].as_i64().unwrap_or(0) {
        causes.invalid(
            field,
            &json!(max_failed),
            "must be less than or equal to completions",
        );
    } else if max_failed > INDEXED_MAX {
        causes.invalid(
            field,
            &json!(max_failed),
            &format!("must be less than or equal to {INDEXED_MAX}"),
        );
    }
}

fn check_failure_policy(spec: &Value, path: &str, causes: &mut Causes) {
    let policy = &spec["podFailurePolicy"];
    if policy.is_null() {
        return;
    }
    let restart_policy = &spec["template"]["spec"]["restartPolicy"];
    if restart_policy != "Never" {
        let detail = "only \"Never\" is supported when podFailurePolicy is specified";
        causes.invalid(
            format!("{path}.template.spec.restartPolicy"),
            restart_policy,
            detail,
        );
    }
    let pod_spec = &spec["template"]["spec"];
    let containers = ["containers", "initContainers"].map(|list| pod_spec[list].as_array());
    let containers = containers.into_iter().flatten().flatten();
    let names: BTreeSet<&str> = containers.filter_map(|c| c["name"].as_str()).collect();
    let path = format!("{path}.podFailurePolicy");
    let rules = items_with_paths(policy, &path, "rules");
    check_count(RULES_MAX, rules.len(), format_args!("{path}.rules"), causes);
    for (path, rule) in rules.into_iter().take(RULES_MAX) {
        check_failure_rule(spec, rule, &path, causes);
        if !rule["onExitCodes"].is_null() {
            check_exit_codes(
                &rule["onExitCodes"],
                &format!("{path}.onExitCodes"),
                &names,
                causes,
            );
        }
    }
}

/// Validates one rule of a failure policy. The rule needs a valid action, and either exit codes or pod conditions.
fn check_failure_rule(spec: &Value, rule: &Value, path: &str, causes: &mut Causes) {
    let actions = ["Count", "FailIndex", "FailJob", "Ignore"];
    if rule["action"].as_str().is_none_or(str::is_empty) {
        causes.required(
            format!("{path}.action"),
            "valid values: \"Count\", \"FailIndex\", \"FailJob\", \"Ignore\"",
        );
    }
    check_one_of(rule, path, "action", &actions, causes);
    if rule["action"] == "FailIndex" && spec["backoffLimitPerIndex"].is_null() {
        let detail = "requires the backoffLimitPerIndex to be set";
        causes.invalid(format!("{path}.action"), &rule["action"], detail);
    }
    let conditions = items_with_paths(rule, path, "onPodConditions");
    match (rule["onExitCodes"].is_null(), conditions.is_empty()) {
        (true, true) => {
            let detail = "specifying one of OnExitCodes and OnPodConditions is required";
            causes.invalid(path, rule, detail);
        }
        (false, false) => {
            let detail = "specifying both OnExitCodes and OnPodConditions is not supported";
            causes.invalid(path, rule, detail);
        }
        _ => {}
    }
    check_count(
        POD_CONDITIONS_MAX,
        conditions.len(),
        format_args!("{path}.onPodConditions"),
        causes,
    );
    for (path, condition) in conditions {
        require_text(condition, &path, "type", causes);
        check_one_of(
            condition,
            &path,
            "status",
            &["False", "True", "Unknown"],
            causes,
        );
    }
}

fn check_exit_codes(codes: &Value, path: &str, containers: &BTreeSet<&str>, causes: &mut Causes) {
    check_one_of(codes, path, "operator", &["In", "NotIn"], causes);
    if let Some(name) = codes["containerName"].as_str()
        && !containers.contains(name)
    {
        let detail = "must be one of the container or initContainer names in the pod template";
        causes.invalid(format!("{path}.containerName"), &json!(name), detail);
    }
    let values = items_with_paths(codes, path, "values");
    if values.is_empty() {
        causes.invalid(
            format!("{path}.values"),
            &codes["values"],
            "at least one value is required",
        );
    }
    check_count(
        EXIT_CODES_MAX,
        values.len(),
        format_args!("{path}.values"),
        causes,
    );
    let mut seen = BTreeSet::new();
    for (path, value) in values.into_iter().take(EXIT_CODES_MAX) {
        if codes["operator"] == "In" && *value == 0 {
            causes.invalid(path.clone(), value, "must not be 0 for the In operator");
        }
        if !seen.insert(value.as_i64()) {
            causes.duplicate(path, value);
        }
    }
}

fn check_success_policy(spec: &Value, path: &str, causes: &mut Causes) {
    let policy = &spec["successPolicy"];
    if policy.is_null() || !is_indexed(spec) {
        return;
    }
    let path = format!("{path}.successPolicy");
    let rules = items_with_paths(policy, &path, "rules");
    if rules.is_empty() {
        let detail = "at least one rules must be specified when the successPolicy is specified";
        causes.required(format!("{path}.rules"), detail);
    }
    check_count(RULES_MAX, rules.len(), format_args!("{path}.rules"), causes);
    let completions = spec["completions"].as_i64().unwrap_or(0);
    for (path, rule) in rules.into_iter().take(RULES_MAX) {
        let (count, indexes) = (
            rule["succeededCount"].as_i64(),
            rule["succeededIndexes"].as_str(),
        );
        if count.is_none() && indexes.is_none() {
            causes.required(
                path.clone(),
                "at least one of succeededCount or succeededIndexes must be specified",
            );
        }
        let mut count_max = completions;
        if let Some(text) = indexes {
            let field = format!("{path}.succeededIndexes");
            match Indexes::parse(text) {
                Err(error) => {
                    let detail = format!("error parsing succeededIndexes: {error}");
                    causes.invalid(field, &json!(text), &detail);
                }
                Ok(indexes)
                    if indexes
                        .last()
                        .is_some_and(|last| i64::from(last) >= completions) =>
                {
                    causes.invalid(
                        field,
                        &json!(text),
                        "must contain only indexes below completions",
                    );
                }
                Ok(indexes) => count_max = indexes.len() as i64,
            }
        }
        check_non_negative(rule, &path, "succeededCount", causes);
        if count.is_some_and(|count| count > count_max) {
            let detail = format!("must be less than or equal to {count_max}");
            causes.invalid(format!("{path}.succeededCount"), &json!(count), &detail);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::defaults::batch as defaults;

    fn job_with(patch: Value) -> Value {
        let mut object = json!({"metadata": {"name": "j", "uid": "u"}, "spec": {
            "template": {"spec": {"restartPolicy": "Never", "containers": [{"name": "c", "image": "i"}]}},
        }});
        json_patch::merge(&mut object["spec"], &patch);
        defaults::job(&mut object);
        defaults::generate_selector(&mut object);
        object
    }

    fn job_errors(object: &Value) -> String {
        let mut causes = Causes::default();
        job(object, &mut causes);
        causes.to_string()
    }

    #[test]
    fn job_errors_name_the_field_and_the_reason() {
        let exit_code_rule =
            json!({"onExitCodes": {"operator": "In", "values": [1]}, "action": "FailJob"});
        let indexed_spec = |patch: Value| {
            let mut spec = json!({"completionMode": "Indexed", "completions": 4, "parallelism": 2});
            json_patch::merge(&mut spec, &patch);
            spec
        };
        let table = [
            (json!({}), ""),
            (
                indexed_spec(json!({"backoffLimitPerIndex": 1, "maxFailedIndexes": 2})),
                "",
            ),
            (
                indexed_spec(
                    json!({"successPolicy": {"rules": [{"succeededIndexes": "0,2-3", "succeededCount": 2}]}}),
                ),
                "",
            ),
            (json!({"podFailurePolicy": {"rules": [exit_code_rule]}}), ""),
            (
                json!({"completions": -1}),
                "spec.completions: Invalid value: -1: must be greater than or equal to 0",
            ),
            (
                json!({"template": {"spec": {"restartPolicy": "Always"}}}),
                "spec.template.spec.restartPolicy: Unsupported value: \"Always\": supported values: \"OnFailure\", \"Never\"",
            ),
            (
                json!({"completionMode": "Indexed", "parallelism": 1}),
                "spec.completions: Required value: when completion mode is Indexed",
            ),
            (
                json!({"backoffLimitPerIndex": 1}),
                "spec.backoffLimitPerIndex: Invalid value: 1: requires indexed completion mode",
            ),
            (
                indexed_spec(json!({"successPolicy": {"rules": [{"succeededIndexes": "4"}]}})),
                "spec.successPolicy.rules[0].succeededIndexes: Invalid value: \"4\": must contain only indexes below completions",
            ),
            (
                json!({"podFailurePolicy": {"rules": [{"action": "Ignore"}]}}),
                "spec.podFailurePolicy.rules[0]: Invalid value: {\"action\":\"Ignore\"}: specifying one of OnExitCodes and OnPodConditions is required",
            ),
            (
                json!({"podFailurePolicy": {"rules": [exit_code_rule]}, "podReplacementPolicy": "TerminatingOrFailed"}),
                "spec.podReplacementPolicy: Unsupported value: \"TerminatingOrFailed\": supported values: \"Failed\"",
            ),
            (
                json!({"selector": {"matchLabels": {"a": "b"}}}),
                "[spec.selector: Invalid value: {\"matchLabels\":{\"a\":\"b\",\"batch.kubernetes.io/controller-uid\":\"u\"}}: `selector` not auto-generated, \
                 spec.template.metadata.labels: Invalid value: {\"batch.kubernetes.io/controller-uid\":\"u\",\"batch.kubernetes.io/job-name\":\"j\",\"controller-uid\":\"u\",\"job-name\":\"j\"}: `selector` does not match template `labels`]",
            ),
        ];
        for (patch, expected) in table {
            assert_eq!(job_errors(&job_with(patch.clone())), expected, "{patch}");
        }
    }

    #[test]
    fn only_a_suspended_job_may_change_its_template() {
        let rejected_fields = |suspended: bool| {
            let current = job_with(json!({ "suspend": suspended }));
            let mut new = current.clone();
            new["spec"]["template"]["spec"]["nodeSelector"] = json!({"disk": "fast"});
            new["spec"]["parallelism"] = json!(3);
            let mut causes = Causes::default();
            job_update(&new, &current, &mut causes);
            causes
                .iter()
                .map(|cause| cause.field.clone())
                .collect::<Vec<_>>()
        };
        assert_eq!(rejected_fields(true), [""; 0]);
        assert_eq!(rejected_fields(false), ["spec.template"]);
    }

    #[test]
    fn a_cron_job_needs_a_valid_schedule() {
        for (patch, expected) in [
            (json!({}), ""),
            (json!({"schedule": ""}), "spec.schedule: Required value"),
            (
                json!({"schedule": "every day"}),
                "spec.schedule: Invalid value: \"every day\": expected exactly 5 fields, found 2: [every day]",
            ),
            (
                json!({"timeZone": "Berlin"}),
                "spec.timeZone: Invalid value: \"Berlin\": unknown time zone Berlin",
            ),
            (
                json!({"concurrencyPolicy": "Maybe"}),
                "spec.concurrencyPolicy: Unsupported value: \"Maybe\": supported values: \"Allow\", \"Forbid\", \"Replace\"",
            ),
        ] {
            let pod =
                json!({"restartPolicy": "Never", "containers": [{"name": "c", "image": "i"}]});
            let mut object = json!({"metadata": {"name": "c"}, "spec": {
                "schedule": "0 4 * * *", "timeZone": "Europe/Berlin",
                "jobTemplate": {"spec": {"template": {"spec": pod}}},
            }});
            json_patch::merge(&mut object["spec"], &patch);
            defaults::cron_job(&mut object);
            let mut causes = Causes::default();
            cron_job(&object, &mut causes);
            assert_eq!(causes.to_string(), expected, "{patch}");
        }
    }

    #[test]
    fn a_suspended_job_may_change_its_resources_but_not_its_image() {
        let is_allowed = |field: &str, value: Value| {
            let current = job_with(json!({"suspend": true}));
            let (mut new, mut causes) = (current.clone(), Causes::default());
            new["spec"]["template"]["spec"]["containers"][0][field] = value;
            job_update(&new, &current, &mut causes);
            causes.is_empty()
        };
        assert!(is_allowed("resources", json!({"limits": {"cpu": "1"}})));
        assert!(!is_allowed("image", json!("other")));
    }
}
