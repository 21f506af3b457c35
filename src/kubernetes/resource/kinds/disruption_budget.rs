//! The API definition of PodDisruptionBudgets.

use jiff::Timestamp;
use serde_json::{Value, json};

use super::workload::integer_or_zero;
use super::{AGE_COLUMN, NAME_COLUMN, VERBS, integer_column, status_subresource, text_column};
use crate::kinds::info::{Kind, Rules};
use crate::kinds::table::{age, name};
use crate::request::names;
use crate::validate::workload;

pub(super) const KIND: Kind = Kind {
    group: "policy",
    version: "v1",
    kind: "PodDisruptionBudget",
    plural: "poddisruptionbudgets",
    singular: "poddisruptionbudget",
    short_names: &["pdb"],
    categories: &[],
    namespaced: true,
    verbs: VERBS,
    subresources: &[status_subresource("policy", "PodDisruptionBudget")],
    columns: &[
        NAME_COLUMN,
        text_column("Min Available", "Pods that must stay healthy"),
        text_column("Max Unavailable", "Pods that may be missing"),
        integer_column("Allowed Disruptions", "Pods that may be evicted now"),
        AGE_COLUMN,
    ],
    cells,
    selectable_fields: &[],
    rules: Rules {
        has_generation: true,
        expects_resource_version: true,
        name_format: names::path_segment_error,
        validate: workload::disruption_budget,
        ..Rules::DEFAULT
    },
};

fn cells(object: &Value, now: Timestamp) -> Vec<Value> {
    let count_or_percent_cell = |field: &str| match &object["spec"][field] {
        Value::Null => json!("N/A"),
        Value::String(text) => json!(text),
        number => json!(number.to_string()),
    };
    vec![
        name(object),
        count_or_percent_cell("minAvailable"),
        count_or_percent_cell("maxUnavailable"),
        json!(integer_or_zero(&object["status"]["disruptionsAllowed"])),
        age(object, now),
    ]
}
