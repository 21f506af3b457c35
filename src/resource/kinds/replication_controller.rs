//! The registry row of ReplicationControllers, which ReplicaSets have replaced.

use jiff::Timestamp;
use serde_json::{Value, json};

use super::workload::{containers, number};
use super::{AGE, NAME, SCALE, VERBS, count, status, wide};
use crate::resource::defaults;
use crate::resource::kinds::row::{Kind, Rules, SelectableField};
use crate::resource::kinds::table::{NONE, age, name};
use crate::resource::validate::workload;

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
    subresources: &[SCALE, status("", "ReplicationController")],
    columns: &[
        NAME,
        count("Desired", "Pods wanted"),
        count("Current", "Existing pods"),
        count("Ready", "Pods that are ready"),
        AGE,
        wide("Containers", "Names of the template's containers"),
        wide("Images", "Images of the template's containers"),
        wide("Selector", "Selector of its pods"),
    ],
    cells,
    fields: &[SelectableField {
        label: "status.replicas",
        pointers: &["/status/replicas"],
        absent: "0",
    }],
    rules: Rules {
        generation: true,
        orphans_by_default: true,
        pod_spec: Some("/spec/template/spec"),
        default: defaults::replication_controller,
        validate: workload::replication_controller,
        ..Rules::NONE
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
        json!(number(&spec["replicas"])),
        json!(number(&status["replicas"])),
        json!(number(&status["readyReplicas"])),
        age(object, now),
        json!(containers(object, "name")),
        json!(containers(object, "image")),
        json!(selector.unwrap_or_else(|| NONE.to_owned())),
    ]
}
