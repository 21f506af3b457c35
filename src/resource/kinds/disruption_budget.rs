//! The registry row of PodDisruptionBudgets.

use jiff::Timestamp;
use serde_json::{Value, json};

use super::workload::number;
use super::{AGE, NAME, VERBS, count, status, text};
use crate::resource::kinds::row::{Kind, Rules};
use crate::resource::kinds::table::{age, name};
use crate::resource::validate::workload;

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
    subresources: &[status("policy", "PodDisruptionBudget")],
    columns: &[
        NAME,
        text("Min Available", "Pods that must stay healthy"),
        text("Max Unavailable", "Pods that may be missing"),
        count("Allowed Disruptions", "Pods that may be evicted now"),
        AGE,
    ],
    cells,
    fields: &[],
    rules: Rules {
        generation: true,
        validate: workload::disruption_budget,
        ..Rules::NONE
    },
};

fn cells(object: &Value, now: Timestamp) -> Vec<Value> {
    let amount = |field: &str| match &object["spec"][field] {
        Value::Null => json!("N/A"),
        Value::String(text) => json!(text),
        number => json!(number.to_string()),
    };
    vec![
        name(object),
        amount("minAvailable"),
        amount("maxUnavailable"),
        json!(number(&object["status"]["disruptionsAllowed"])),
        age(object, now),
    ]
}
