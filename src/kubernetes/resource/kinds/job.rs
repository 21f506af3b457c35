//! The API definition of Jobs.

use jiff::Timestamp;
use serde_json::{Value, json};

use super::workload::{integer_or_zero, join_container_field, selector_text};
use super::{AGE_COLUMN, NAME_COLUMN, VERBS, status_subresource, text_column, wide_column};
use crate::defaults::batch as defaults;
use crate::kinds::info::{Kind, Rules, SelectableField};
use crate::kinds::table::{age, duration, name};
use crate::validate::batch as validate;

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
    subresources: &[status_subresource("batch", "Job")],
    columns: &[
        NAME_COLUMN,
        text_column("Status", "Its state"),
        text_column("Completions", "Succeeded pods / pods that must succeed"),
        text_column("Duration", "Time from its start to its completion"),
        AGE_COLUMN,
        wide_column("Containers", "Names of the template's containers"),
        wide_column("Images", "Images of the template's containers"),
        wide_column("Selector", "Selector of its pods"),
    ],
    cells,
    selectable_fields: &[SelectableField {
        label: "status.successful",
        pointers: &["/status/succeeded"],
        value_if_absent: "0",
    }],
    rules: Rules {
        has_generation: true,
        orphans_by_default: true,
        pod_spec_pointer: Some("/spec/template/spec"),
        set_defaults: defaults::job,
        prepare_for_create: defaults::generate_selector,
        validate: validate::job,
        validate_update: validate::job_update,
        ..Rules::DEFAULT
    },
};

fn cells(object: &Value, now: Timestamp) -> Vec<Value> {
    vec![
        name(object),
        json!(status_text(object)),
        json!(completions_text(object)),
        json!(run_time(&object["status"], now)),
        age(object, now),
        json!(join_container_field(object, "name")),
        json!(join_container_field(object, "image")),
        json!(selector_text(object)),
    ]
}

fn status_text(object: &Value) -> &'static str {
    let conditions = object["status"]["conditions"].as_array();
    let has_condition = |condition_type: &str| {
        let mut conditions = conditions.into_iter().flatten();
        conditions.any(|c| c["type"] == condition_type && c["status"] == "True")
    };
    let is_being_deleted = !object["metadata"]["deletionTimestamp"].is_null();
    match () {
        () if has_condition("Complete") => "Complete",
        () if has_condition("Failed") => "Failed",
        () if is_being_deleted => "Terminating",
        () if has_condition("Suspended") => "Suspended",
        () if has_condition("FailureTarget") => "FailureTarget",
        () if has_condition("SuccessCriteriaMet") => "SuccessCriteriaMet",
        () => "Running",
    }
}

/// The cell of the column `Completions`, for example `2/5`. A Job without `spec.completions` needs only one successful
/// pod. If such a Job runs 3 pods in parallel, the cell is `0/1 of 3`.
fn completions_text(object: &Value) -> String {
    let succeeded = integer_or_zero(&object["status"]["succeeded"]);
    if let Some(desired) = object["spec"]["completions"].as_i64() {
        return format!("{succeeded}/{desired}");
    }
    match integer_or_zero(&object["spec"]["parallelism"]) {
        ..=1 => format!("{succeeded}/1"),
        parallelism => format!("{succeeded}/1 of {parallelism}"),
    }
}

/// The cell of the column `Duration`: how long the Job ran, or has run so far.
fn run_time(status: &Value, now: Timestamp) -> String {
    let time = |name: &str| status[name].as_str()?.parse::<Timestamp>().ok();
    let end = time("completionTime").unwrap_or(now);
    time("startTime").map_or_else(String::new, |start| {
        duration(end.as_second() - start.as_second())
    })
}
