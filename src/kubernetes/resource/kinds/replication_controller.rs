//! The API definition of ReplicationControllers, the predecessors of ReplicaSets.

use jiff::Timestamp;
use serde_json::{Value, json};

use super::workload::{integer_or_zero, join_container_field};
use super::{
    AGE_COLUMN, NAME_COLUMN, SCALE, VERBS, integer_column, status_subresource, wide_column,
};
use crate::defaults;
use crate::kinds::info::{Kind, Rules, SelectableField};
use crate::kinds::table::{NONE, age, name};
use crate::validate::workload;

pub(super) const KIND: Kind = Kind {
    group: "",
    version: "v1",
    kind: "ReplicationController",
    plural: "replicationcontrollers",
    singular: "replicationcontroller",
    short_names: &["rc"],
    categories: &["all"],
    namespaced: true,
    verbs: VERBS,
    subresources: &[SCALE, status_subresource("", "ReplicationController")],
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
        orphans_by_default: true,
        pod_spec_pointer: Some("/spec/template/spec"),
        set_defaults: defaults::replication_controller,
        validate: workload::replication_controller,
        ..Rules::DEFAULT
    },
};

fn cells(object: &Value, now: Timestamp) -> Vec<Value> {
    let (spec, status) = (&object["spec"], &object["status"]);
    let selector = spec["selector"].as_object().into_iter().flatten();
    let selector: Vec<String> = selector
        .map(|(key, value)| format!("{key}={}", value.as_str().unwrap_or_default()))
        .collect();
    let selector = Some(selector.join(",")).filter(|text| !text.is_empty());
    vec![
        name(object),
        json!(integer_or_zero(&spec["replicas"])),
        json!(integer_or_zero(&status["replicas"])),
        json!(integer_or_zero(&status["readyReplicas"])),
        age(object, now),
        json!(join_container_field(object, "name")),
        json!(join_container_field(object, "image")),
        json!(selector.unwrap_or_else(|| NONE.to_owned())),
    ]
}
