//! The registry row of Jobs.

use jiff::Timestamp;
use serde_json::{Value, json};

use super::workload::{containers, number, selector};
use super::{AGE, NAME, VERBS, status, text, wide};
use crate::resource::defaults::batch as defaults;
use crate::resource::kinds::row::{Kind, Rules, SelectableField};
use crate::resource::kinds::table::{age, duration, name};
use crate::resource::validate::batch as validate;

pub(super) const KIND: Kind = Kind {
    group: "batch",
    version: "v1",
    kind: "Job",
    plural: "jobs",
    singular: "job",
    short_names: &[],
    categories: &["all"],
    namespaced: true,
    verbs: VERBS,
    subresources: &[status("batch", "Job")],
    columns: &[
        NAME,
        text("Status", "Its state"),
        text("Completions", "Succeeded pods / pods that must succeed"),
        text("Duration", "Time from its start to its completion"),
        AGE,
        wide("Containers", "Names of the template's containers"),
        wide("Images", "Images of the template's containers"),
        wide("Selector", "Selector of its pods"),
    ],
    cells,
    fields: &[SelectableField {
        label: "status.successful",
        pointers: &["/status/succeeded"],
        absent: "0",
    }],
    rules: Rules {
        generation: true,
        orphans_by_default: true,
        pod_spec: Some("/spec/template/spec"),
        default: defaults::job,
        prepare: defaults::generate_selector,
        validate: validate::job,
        validate_update: validate::job_update,
        ..Rules::NONE
    },
};

fn cells(object: &Value, now: Timestamp) -> Vec<Value> {
    vec![
        name(object),
        json!(state(object)),
        json!(completions(object)),
        json!(run_time(&object["status"], now)),
        age(object, now),
        json!(containers(object, "name")),
        json!(containers(object, "image")),
        json!(selector(object)),
    ]
}

fn state(object: &Value) -> &'static str {
    let conditions = object["status"]["conditions"].as_array();
    let has_condition = |kind: &str| {
        let mut conditions = conditions.into_iter().flatten();
        conditions.any(|c| c["type"] == kind && c["status"] == "True")
    };
    let is_deleting = !object["metadata"]["deletionTimestamp"].is_null();
    match () {
        () if has_condition("Complete") => "Complete",
        () if has_condition("Failed") => "Failed",
        () if is_deleting => "Terminating",
        () if has_condition("Suspended") => "Suspended",
        () if has_condition("FailureTarget") => "FailureTarget",
        () if has_condition("SuccessCriteriaMet") => "SuccessCriteriaMet",
        () => "Running",
    }
}

fn completions(object: &Value) -> String {
    let succeeded = number(&object["status"]["succeeded"]);
    if let Some(desired) = object["spec"]["completions"].as_i64() {
        return format!("{succeeded}/{desired}");
    }
    match number(&object["spec"]["parallelism"]) {
        ..=1 => format!("{succeeded}/1"),
        parallelism => format!("{succeeded}/1 of {parallelism}"),
    }
}

fn run_time(status: &Value, now: Timestamp) -> String {
    let time = |name: &str| status[name].as_str()?.parse::<Timestamp>().ok();
    let end = time("completionTime").unwrap_or(now);
    time("startTime").map_or_else(String::new, |start| {
        duration(end.as_second() - start.as_second())
    })
}
