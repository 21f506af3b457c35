//! The registry row of Deployments.

use jiff::Timestamp;
use serde_json::{Value, json};

use super::workload::{containers, number, selector};
use super::{AGE, NAME, SCALE, VERBS, count, status, text, wide};
use crate::resource::defaults;
use crate::resource::kinds::row::{Kind, Rules};
use crate::resource::kinds::table::{age, name};
use crate::resource::validate::workload;

pub(super) const KIND: Kind = Kind {
    group: "apps",
    version: "v1",
    kind: "Deployment",
    plural: "deployments",
    singular: "deployment",
    short_names: &["deploy"],
    categories: &["all"],
    namespaced: true,
    verbs: VERBS,
    subresources: &[SCALE, status("apps", "Deployment")],
    columns: &[
        NAME,
        text("Ready", "Ready pods / wanted pods"),
        count("Up-to-date", "Pods with the newest template"),
        count("Available", "Pods that have been ready for long enough"),
        AGE,
        wide("Containers", "Names of the template's containers"),
        wide("Images", "Images of the template's containers"),
        wide("Selector", "Selector of its pods"),
    ],
    cells,
    fields: &[],
    rules: Rules {
        generation: true,
        pod_spec: Some("/spec/template/spec"),
        default: defaults::deployment,
        validate: workload::deployment,
        validate_update: workload::selector_is_immutable,
        ..Rules::NONE
    },
};

fn cells(object: &Value, now: Timestamp) -> Vec<Value> {
    let status = &object["status"];
    let ready = number(&status["readyReplicas"]);
    let desired = number(&object["spec"]["replicas"]);
    vec![
        name(object),
        json!(format!("{ready}/{desired}")),
        json!(number(&status["updatedReplicas"])),
        json!(number(&status["availableReplicas"])),
        age(object, now),
        json!(containers(object, "name")),
        json!(containers(object, "image")),
        json!(selector(object)),
    ]
}
