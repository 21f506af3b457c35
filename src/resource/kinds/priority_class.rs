//! The registry row of PriorityClasses, and the two classes that every cluster has.

use serde_json::{Value, json};

use super::{AGE, NAME, VERBS, text};
use crate::resource::kinds::registry::{Column, Kind, Rules};
use crate::resource::kinds::table::{age, name, or};
use crate::resource::schema::json::set_default;
use crate::resource::validate::priority_class;

/// The classes for system pods: name, priority, description. No other class may have such a high priority.
pub(crate) const SYSTEM_CLASSES: [(&str, i32, &str); 2] = [
    (
        "system-cluster-critical",
        2_000_000_000,
        "Used for system critical pods that must run in the cluster, but can be moved to another node if necessary.",
    ),
    (
        "system-node-critical",
        2_000_001_000,
        "Used for system critical pods that must not be moved from their current node.",
    ),
];

pub(super) const KIND: Kind = Kind {
    group: "scheduling.k8s.io",
    version: "v1",
    kind: "PriorityClass",
    plural: "priorityclasses",
    singular: "priorityclass",
    short_names: &["pc"],
    categories: &[],
    namespaced: false,
    verbs: VERBS,
    subresources: &[],
    columns: &[
        NAME,
        Column {
            type_: "integer",
            ..text("Value", "The priority of its pods")
        },
        text(
            "Global-Default",
            "Whether pods that name no class are in it",
        ),
        AGE,
        text(
            "PreemptionPolicy",
            "Whether its pods may take the place of others",
        ),
    ],
    cells: |object, now| {
        vec![
            name(object),
            json!(object["value"].as_i64().unwrap_or(0)),
            Value::from((object["globalDefault"] == true).to_string()),
            age(object, now),
            or(&object["preemptionPolicy"], ""),
        ]
    },
    fields: &[],
    rules: Rules {
        default: |object| set_default(object, "preemptionPolicy", "PreemptLowerPriority"),
        validate: priority_class::check,
        validate_update: priority_class::change,
        ..Rules::NONE
    },
};
