//! The API definition of StatefulSets.

use jiff::Timestamp;
use serde_json::{Value, json};

use super::workload::{integer_or_zero, join_container_field};
use super::{AGE_COLUMN, NAME_COLUMN, SCALE, VERBS, status_subresource, text_column, wide_column};
use crate::defaults;
use crate::kinds::info::{Kind, Rules};
use crate::kinds::table::{age, name};
use crate::validate::workload;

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
    subresources: &[SCALE, status_subresource("apps", "StatefulSet")],
    columns: &[
        NAME_COLUMN,
        text_column("Ready", "Ready pods / wanted pods"),
        AGE_COLUMN,
        wide_column("Containers", "Names of the template's containers"),
        wide_column("Images", "Images of the template's containers"),
    ],
    cells,
    selectable_fields: &[],
    rules: Rules {
        has_generation: true,
        pod_spec_pointer: Some("/spec/template/spec"),
        set_defaults: defaults::stateful_set,

        validate: workload::stateful_set,
        warn: workload::stateful_set_warnings,
        validate_update: workload::stateful_set_update,
        ..Rules::DEFAULT
    },
};

fn cells(object: &Value, now: Timestamp) -> Vec<Value> {
    let ready = integer_or_zero(&object["status"]["readyReplicas"]);
    let desired = integer_or_zero(&object["spec"]["replicas"]);
    vec![
        name(object),
        json!(format!("{ready}/{desired}")),
        age(object, now),
        json!(join_container_field(object, "name")),
        json!(join_container_field(object, "image")),
    ]
}
