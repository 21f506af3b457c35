//! The API definition of DaemonSets.

use jiff::Timestamp;
use serde_json::{Value, json};

use super::workload::{integer_or_zero, join_container_field, selector_text};
use super::{
    AGE_COLUMN, NAME_COLUMN, VERBS, integer_column, status_subresource, text_column, wide_column,
};
use crate::defaults;
use crate::kinds::info::{Kind, Rules};
use crate::kinds::table::{NONE, age, name};
use crate::validate::workload;

pub(super) const KIND: Kind = Kind {
    group: "apps",
    version: "v1",
    kind: "DaemonSet",
    plural: "daemonsets",
    singular: "daemonset",
    short_names: &["ds"],
    categories: &["all"],
    namespaced: true,
    verbs: VERBS,
    subresources: &[status_subresource("apps", "DaemonSet")],
    columns: &[
        NAME_COLUMN,
        integer_column("Desired", "Nodes that should run a pod"),
        integer_column("Current", "Nodes that have a pod"),
        integer_column("Ready", "Nodes whose pod is ready"),
        integer_column("Up-to-date", "Nodes whose pod has the newest template"),
        integer_column(
            "Available",
            "Nodes whose pod has been ready for long enough",
        ),
        text_column("Node Selector", "Labels that a node must have"),
        AGE_COLUMN,
        wide_column("Containers", "Names of the template's containers"),
        wide_column("Images", "Images of the template's containers"),
        wide_column("Selector", "Selector of its pods"),
    ],
    cells,
    selectable_fields: &[],
    rules: Rules {
        has_generation: true,
        pod_spec_pointer: Some("/spec/template/spec"),
        set_defaults: defaults::daemon_set,
        validate: workload::daemon_set,
        validate_update: workload::check_selector_unchanged,
        ..Rules::DEFAULT
    },
};

fn cells(object: &Value, now: Timestamp) -> Vec<Value> {
    let status = &object["status"];
    let labels = object["spec"]["template"]["spec"]["nodeSelector"].as_object();
    let labels = labels.into_iter().flatten();
    let labels: Vec<String> = labels
        .map(|(key, value)| format!("{key}={}", value.as_str().unwrap_or_default()))
        .collect();
    let node_selector = Some(labels.join(",")).filter(|text| !text.is_empty());
    vec![
        name(object),
        json!(integer_or_zero(&status["desiredNumberScheduled"])),
        json!(integer_or_zero(&status["currentNumberScheduled"])),
        json!(integer_or_zero(&status["numberReady"])),
        json!(integer_or_zero(&status["updatedNumberScheduled"])),
        json!(integer_or_zero(&status["numberAvailable"])),
        json!(node_selector.unwrap_or_else(|| NONE.to_owned())),
        age(object, now),
        json!(join_container_field(object, "name")),
        json!(join_container_field(object, "image")),
        json!(selector_text(object)),
    ]
}
