//! The registry row of CronJobs.

use jiff::Timestamp;
use serde_json::{Value, json};

use super::workload::{containers, selector};
use super::{AGE, NAME, VERBS, count, status, text, wide};
use crate::resource::defaults::batch as defaults;
use crate::resource::kinds::row::{Kind, Rules};
use crate::resource::kinds::table::{NONE, age, name, since, text_or};
use crate::resource::validate::batch as validate;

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
    subresources: &[status("batch", "CronJob")],
    columns: &[
        NAME,
        text("Schedule", "When it starts a Job, as a cron expression"),
        text("Timezone", "Time zone of the schedule"),
        text("Suspend", "Whether starting new Jobs is paused"),
        count("Active", "Jobs that have not finished"),
        text("Last Schedule", "Time since a Job was last due"),
        AGE,
        wide("Containers", "Names of the template's containers"),
        wide("Images", "Images of the template's containers"),
        wide("Selector", "Selector of its pods"),
    ],
    cells,
    fields: &[],
    rules: Rules {
        generation: true,
        pod_spec: Some("/spec/jobTemplate/spec/template/spec"),
        default: defaults::cron_job,
        validate: validate::cron_job,
        ..Rules::NONE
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
    let suspended = match spec["suspend"].as_bool() {
        None => "<unset>",
        Some(true) => "True",
        Some(false) => "False",
    };
    let job = &spec["jobTemplate"];
    vec![
        name(object),
        text_or(&spec["schedule"], ""),
        text_or(&spec["timeZone"], NONE),
        json!(suspended),
        json!(status["active"].as_array().map_or(0, Vec::len)),
        json!(last_schedule),
        age(object, now),
        json!(containers(job, "name")),
        json!(containers(job, "image")),
        json!(selector(job)),
    ]
}
