//! The registry row of DaemonSets.

use jiff::Timestamp;
use serde_json::{Value, json};

use super::workload::{containers, number, selector};
use super::{AGE, NAME, VERBS, count, status, text, wide};
use crate::resource::defaults;
use crate::resource::kinds::row::{Kind, Rules};
use crate::resource::kinds::table::{NONE, age, name};
use crate::resource::validate::workload;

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
    subresources: &[status("apps", "DaemonSet")],
    columns: &[
        NAME,
        count("Desired", "Nodes that should run a pod"),
        count("Current", "Nodes that have a pod"),
        count("Ready", "Nodes whose pod is ready"),
        count("Up-to-date", "Nodes whose pod has the newest template"),
        count(
            "Available",
            "Nodes whose pod has been ready for long enough",
        ),
        text("Node Selector", "Labels that a node must have"),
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
        default: defaults::daemon_set,
        validate: workload::daemon_set,
        validate_update: workload::selector_is_immutable,
        ..Rules::NONE
    },
};

fn cells(object: &Value, now: Timestamp) -> Vec<Value> {
    let status = &object["status"];
    let labels = object["spec"]["template"]["spec"]["nodeSelector"].as_object();
    let labels = labels.into_iter().flatten();
    let labels: Vec<String> = labels
        .map(|(key, value)| format!("{key}={}", value.as_str().unwrap_or_default()))
        .collect();
    let labels = Some(labels.join(",")).filter(|text| !text.is_empty());
    vec![
        name(object),
        json!(number(&status["desiredNumberScheduled"])),
        json!(number(&status["currentNumberScheduled"])),
        json!(number(&status["numberReady"])),
        json!(number(&status["updatedNumberScheduled"])),
        json!(number(&status["numberAvailable"])),
        json!(labels.unwrap_or_else(|| NONE.to_owned())),
        age(object, now),
        json!(containers(object, "name")),
        json!(containers(object, "image")),
        json!(selector(object)),
    ]
}
