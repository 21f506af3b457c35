//! The API definition of ControllerRevisions. A ControllerRevision stores one version of the pod template of a
//! DaemonSet or StatefulSet.

use jiff::Timestamp;
use serde_json::{Value, json};

use super::workload::integer_or_zero;
use super::{AGE_COLUMN, NAME_COLUMN, VERBS, integer_column, text_column};
use crate::kinds::info::{Kind, Rules};
use crate::kinds::table::{NONE, age, name};
use crate::validate::{Causes, check_lengths_at, check_non_negative};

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
        NAME_COLUMN,
        text_column("Controller", "The object that owns this revision"),
        integer_column("Revision", "Its number; the highest is the newest"),
        AGE_COLUMN,
    ],
    cells,
    selectable_fields: &[],
    rules: Rules {
        validate,
        validate_update: check_data_is_unchanged,
        ..Rules::DEFAULT
    },
};

fn validate(object: &Value, causes: &mut Causes) {
    check_non_negative(object, "", "revision", causes);
    // The rest of `data` may be any JSON. But a StatefulSet may decode this part, and create pods from it.
    let template = &object["data"]["spec"]["template"];
    check_lengths_at(template, "data.spec.template", causes);
}

fn check_data_is_unchanged(new: &Value, current: &Value, causes: &mut Causes) {
    if new["data"] != current["data"] {
        causes.invalid("data", &new["data"], "field is immutable");
    }
}

fn cells(object: &Value, now: Timestamp) -> Vec<Value> {
    let owners = object["metadata"]["ownerReferences"].as_array();
    let mut owners = owners.into_iter().flatten();
    // The cell names the controller, for example `daemonset.apps/logs`.
    let controller = owners
        .find(|owner| owner["controller"] == true)
        .map(|owner| {
            let text = |field: &str| owner[field].as_str().unwrap_or_default().to_owned();
            let api_version = text("apiVersion");
            let group_suffix = api_version
                .split_once('/')
                .map(|(group, _)| format!(".{group}"));
            let kind = text("kind").to_lowercase();
            format!(
                "{kind}{}/{}",
                group_suffix.unwrap_or_default(),
                text("name")
            )
        });
    vec![
        name(object),
        json!(controller.unwrap_or_else(|| NONE.to_owned())),
        json!(integer_or_zero(&object["revision"])),
        age(object, now),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::ITEMS_MAX;

    #[test]
    fn only_the_lists_of_the_template_are_limited() {
        let errors = |data: Value| {
            let mut causes = Causes::default();
            validate(&json!({"revision": 1, "data": data}), &mut causes);
            causes.iter().map(|cause| cause.field.clone()).collect()
        };
        let list = vec![json!({}); ITEMS_MAX + 1];
        let fields: Vec<String> = errors(json!({"spec": {"other": list}}));
        assert!(fields.is_empty(), "{fields:?}");
        assert_eq!(
            errors(json!({"spec": {"template": {"spec": {"containers": list}}}})),
            ["data.spec.template.spec.containers"]
        );
    }
}
