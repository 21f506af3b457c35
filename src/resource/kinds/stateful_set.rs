//! The registry row of StatefulSets.

use jiff::Timestamp;
use serde_json::{Value, json};

use super::workload::{containers, number};
use super::{AGE, NAME, SCALE, VERBS, status, text, wide};
use crate::resource::defaults;
use crate::resource::kinds::row::{Kind, Rules};
use crate::resource::kinds::table::{age, name};
use crate::resource::validate::workload;

pub(super) const KIND: Kind = Kind {
    group: "apps",
    version: "v1",
    kind: "StatefulSet",
    plural: "statefulsets",
    singular: "statefulset",
    short_names: &["sts"],
    categories: &["all"],
    namespaced: true,
    verbs: VERBS,
    subresources: &[SCALE, status("apps", "StatefulSet")],
    columns: &[
        NAME,
        text("Ready", "Ready pods / wanted pods"),
        AGE,
        wide("Containers", "Names of the template's containers"),
        wide("Images", "Images of the template's containers"),
    ],
    cells,
    fields: &[],
    rules: Rules {
        generation: true,
        pod_spec: Some("/spec/template/spec"),
        default: defaults::stateful_set,
        validate: workload::stateful_set,
        validate_update: workload::stateful_set_update,
        ..Rules::NONE
    },
};

fn cells(object: &Value, now: Timestamp) -> Vec<Value> {
    let ready = number(&object["status"]["readyReplicas"]);
    let desired = number(&object["spec"]["replicas"]);
    vec![
        name(object),
        json!(format!("{ready}/{desired}")),
        age(object, now),
        json!(containers(object, "name")),
        json!(containers(object, "image")),
    ]
}
