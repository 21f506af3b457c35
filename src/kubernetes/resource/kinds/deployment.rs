//! The API definition of Deployments.

use jiff::Timestamp;
use serde_json::{Value, json};

use super::workload::{integer_or_zero, join_container_field, selector_text};
use super::{
    AGE_COLUMN, NAME_COLUMN, SCALE, VERBS, integer_column, status_subresource, text_column,
    wide_column,
};
use crate::defaults;
use crate::kinds::info::{Kind, Rules};
use crate::kinds::table::{age, name};
use crate::validate::workload;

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
    subresources: &[SCALE, status_subresource("apps", "Deployment")],
    columns: &[
        NAME_COLUMN,
        text_column("Ready", "Ready pods / wanted pods"),
        integer_column("Up-to-date", "Pods with the newest template"),
        integer_column("Available", "Pods that have been ready for long enough"),
        AGE_COLUMN,
        wide_column("Containers", "Names of the template's containers"),
        wide_column("Images", "Images of the template's containers"),
        wide_column("Selector", "Selector of its pods"),
    ],
    cells,
    selectable_fields: &[],
    rules: Rules {
        has_generation: true,
        // The ReplicaSets inherit the annotations.
        generation_fields: &["/spec", "/metadata/annotations"],
        metadata_through_status: &["annotations", "finalizers", "ownerReferences"],
        pod_spec_pointer: Some("/spec/template/spec"),
        set_defaults: defaults::deployment,
        validate: workload::deployment,
        validate_update: workload::check_selector_unchanged,
        ..Rules::DEFAULT
    },
};

fn cells(object: &Value, now: Timestamp) -> Vec<Value> {
    let status = &object["status"];
    let ready = integer_or_zero(&status["readyReplicas"]);
    let desired = integer_or_zero(&object["spec"]["replicas"]);
    vec![
        name(object),
        json!(format!("{ready}/{desired}")),
        json!(integer_or_zero(&status["updatedReplicas"])),
        json!(integer_or_zero(&status["availableReplicas"])),
        age(object, now),
        json!(join_container_field(object, "name")),
        json!(join_container_field(object, "image")),
        json!(selector_text(object)),
    ]
}
