//! The registry row of ControllerRevisions, the old templates of DaemonSets and StatefulSets.

use jiff::Timestamp;
use serde_json::{Value, json};

use super::workload::number;
use super::{AGE, NAME, VERBS, count, text};
use crate::resource::kinds::row::{Kind, Rules};
use crate::resource::kinds::table::{NONE, age, name};
use crate::resource::validate::{Causes, non_negative};

pub(super) const KIND: Kind = Kind {
    group: "apps",
    version: "v1",
    kind: "ControllerRevision",
    plural: "controllerrevisions",
    singular: "controllerrevision",
    short_names: &[],
    categories: &[],
    namespaced: true,
    verbs: VERBS,
    subresources: &[],
    columns: &[
        NAME,
        text("Controller", "The object that owns this revision"),
        count("Revision", "Its number; the highest is the newest"),
        AGE,
    ],
    cells,
    fields: &[],
    rules: Rules {
        validate: |object, causes| non_negative(object, "", "revision", causes),
        validate_update: check_data_is_unchanged,
        ..Rules::NONE
    },
};

fn check_data_is_unchanged(new: &Value, current: &Value, causes: &mut Causes) {
    if new["data"] != current["data"] {
        causes.invalid("data", &new["data"], "field is immutable");
    }
}

fn cells(object: &Value, now: Timestamp) -> Vec<Value> {
    let owners = object["metadata"]["ownerReferences"].as_array();
    let mut owners = owners.into_iter().flatten();
    let owner = owners
        .find(|owner| owner["controller"] == true)
        .map(|owner| {
            let text = |field: &str| owner[field].as_str().unwrap_or_default().to_owned();
            let group = text("apiVersion");
            let group = group.split_once('/').map(|(group, _)| format!(".{group}"));
            let kind = text("kind").to_lowercase();
            format!("{kind}{}/{}", group.unwrap_or_default(), text("name"))
        });
    vec![
        name(object),
        json!(owner.unwrap_or_else(|| NONE.to_owned())),
        json!(number(&object["revision"])),
        age(object, now),
    ]
}
