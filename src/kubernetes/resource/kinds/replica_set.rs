//! The API definition of ReplicaSets.

use jiff::Timestamp;
use serde_json::{Value, json};

use super::workload::{integer_or_zero, join_container_field, selector_text};
use super::{
    AGE_COLUMN, NAME_COLUMN, SCALE, VERBS, integer_column, status_subresource, wide_column,
};
use crate::defaults;
use crate::kinds::info::{Kind, Rules, SelectableField};
use crate::kinds::table::{age, name};
use crate::validate::workload;

pub(super) const KIND: Kind = Kind {
    group: "apps",
    version: "v1",
    kind: "ReplicaSet",
    plural: "replicasets",
    singular: "replicaset",
    short_names: &["rs"],
    categories: &["all"],
    namespaced: true,
    verbs: VERBS,
    subresources: &[SCALE, status_subresource("apps", "ReplicaSet")],
    columns: &[
        NAME_COLUMN,
        integer_column("Desired", "Pods wanted"),
        integer_column("Current", "Existing pods"),
        integer_column("Ready", "Pods that are ready"),
        AGE_COLUMN,
        wide_column("Containers", "Names of the template's containers"),
        wide_column("Images", "Images of the template's containers"),
        wide_column("Selector", "Selector of its pods"),
    ],
    cells,
    selectable_fields: &[SelectableField {
        label: "status.replicas",
        pointers: &["/status/replicas"],
        value_if_absent: "0",
    }],
    rules: Rules {
        has_generation: true,
        pod_spec_pointer: Some("/spec/template/spec"),
        set_defaults: defaults::replica_set,
        validate: workload::replica_set,
        validate_update: workload::check_selector_unchanged,
        ..Rules::DEFAULT
    },
};

fn cells(object: &Value, now: Timestamp) -> Vec<Value> {
    let status = &object["status"];
    vec![
        name(object),
        json!(integer_or_zero(&object["spec"]["replicas"])),
        json!(integer_or_zero(&status["replicas"])),
        json!(integer_or_zero(&status["readyReplicas"])),
        age(object, now),
        json!(join_container_field(object, "name")),
        json!(join_container_field(object, "image")),
        json!(selector_text(object)),
    ]
}
