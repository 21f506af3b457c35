//! The API definition of PriorityClasses.

use serde_json::{Value, json};

use super::{AGE_COLUMN, NAME_COLUMN, VERBS, text_column};
use crate::kinds::info::{Column, Kind, Rules};
use crate::kinds::table::{age, name, text_or};
use crate::schema::json::set_default;
use crate::validate::priority_class;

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
        NAME_COLUMN,
        Column {
            type_: "integer",
            ..text_column("Value", "The priority of its pods")
        },
        text_column(
            "Global-Default",
            "Whether pods without a class get this class",
        ),
        AGE_COLUMN,
        text_column(
            "PreemptionPolicy",
            "Whether its pods may preempt other pods",
        ),
    ],
    cells: |object, now| {
        vec![
            name(object),
            json!(object["value"].as_i64().unwrap_or(0)),
            Value::from((object["globalDefault"] == true).to_string()),
            age(object, now),
            text_or(&object["preemptionPolicy"], ""),
        ]
    },
    selectable_fields: &[],
    rules: Rules {
        has_generation: true,
        generation_fields: &[],
        set_defaults: |object| set_default(object, "preemptionPolicy", "PreemptLowerPriority"),
        validate: priority_class::check,
        validate_update: priority_class::check_update,
        ..Rules::DEFAULT
    },
};
