//! The API definition of CronJobs.

use jiff::Timestamp;
use serde_json::{Value, json};

use super::workload::{join_container_field, selector_text};
use super::{
    AGE_COLUMN, NAME_COLUMN, VERBS, integer_column, status_subresource, text_column, wide_column,
};
use crate::defaults::batch as defaults;
use crate::kinds::info::{Kind, Rules};
use crate::kinds::table::{NONE, age, name, since, text_or};
use crate::validate::batch as validate;

pub(super) const KIND: Kind = Kind {
    group: "batch",
    version: "v1",
    kind: "CronJob",
    plural: "cronjobs",
    singular: "cronjob",
    short_names: &["cj"],
    categories: &["all"],
    namespaced: true,
    verbs: VERBS,
    subresources: &[status_subresource("batch", "CronJob")],
    columns: &[
        NAME_COLUMN,
        text_column("Schedule", "When it starts a Job, as a cron expression"),
        text_column("Timezone", "Time zone of the schedule"),
        text_column("Suspend", "Whether starting new Jobs is paused"),
        integer_column("Active", "Jobs that have not finished"),
        text_column("Last Schedule", "Time since a Job was last due"),
        AGE_COLUMN,
        wide_column("Containers", "Names of the template's containers"),
        wide_column("Images", "Images of the template's containers"),
        wide_column("Selector", "Selector of its pods"),
    ],
    cells,
    selectable_fields: &[],
    rules: Rules {
        has_generation: true,
        pod_spec_pointer: Some("/spec/jobTemplate/spec/template/spec"),
        set_defaults: defaults::cron_job,
        validate: validate::cron_job,
        ..Rules::DEFAULT
    },
};

fn cells(object: &Value, now: Timestamp) -> Vec<Value> {
    let (spec, status) = (&object["spec"], &object["status"]);
    let last_schedule = &status["lastScheduleTime"];
    let last_schedule = if last_schedule.is_null() {
        NONE.to_owned()
    } else {
        since(last_schedule, now)
    };
    let suspend_text = match spec["suspend"].as_bool() {
        None => "<unset>",
        Some(true) => "True",
        Some(false) => "False",
    };
    let job_template = &spec["jobTemplate"];
    vec![
        name(object),
        text_or(&spec["schedule"], ""),
        text_or(&spec["timeZone"], NONE),
        json!(suspend_text),
        json!(status["active"].as_array().map_or(0, Vec::len)),
        json!(last_schedule),
        age(object, now),
        json!(join_container_field(job_template, "name")),
        json!(join_container_field(job_template, "image")),
        json!(selector_text(job_template)),
    ]
}
