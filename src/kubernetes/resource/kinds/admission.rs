//! The API definitions of LimitRanges and ResourceQuotas. Their effect on other objects is in `kubernetes/resource/admission`.

use jiff::Timestamp;
use serde_json::{Value, json};

use super::{AGE_COLUMN, NAME_COLUMN, VERBS, status_subresource, text_column};
use crate::kinds::info::{Kind, Rules};
use crate::kinds::table::{age, name, text_or};
use crate::schema::json::{ensure_object, items_mut, set_default};
use crate::validate::admission;

pub(super) const LIMIT_RANGE: Kind = Kind {
    group: "",
    version: "v1",
    kind: "LimitRange",
    plural: "limitranges",
    singular: "limitrange",
    short_names: &["limits"],
    categories: &[],
    namespaced: true,
    verbs: VERBS,
    subresources: &[],
    columns: &[
        NAME_COLUMN,
        text_column("Created At", "When it was created"),
    ],
    cells: |object, _| {
        vec![
            name(object),
            text_or(&object["metadata"]["creationTimestamp"], ""),
        ]
    },
    selectable_fields: &[],
    rules: Rules {
        creates_on_update: true,
        set_defaults: set_limit_range_defaults,
        validate: admission::limit_range,
        ..Rules::DEFAULT
    },
};

/// Fills in the missing amounts in a LimitRange's limits for containers. A missing `default` is copied from `max`. A
/// missing `defaultRequest` is copied from `default`, or from `min` if there is no `default`.
fn set_limit_range_defaults(object: &mut Value) {
    for item in items_mut(ensure_object(object, "spec"), "limits") {
        if item["type"] != "Container" {
            continue;
        }
        for (from, to) in [
            ("max", "default"),
            ("default", "defaultRequest"),
            ("min", "defaultRequest"),
        ] {
            let amounts = item[from].as_object().cloned().unwrap_or_default();
            for (resource, amount) in amounts {
                set_default(ensure_object(item, to), &resource, amount);
            }
        }
    }
}

pub(super) const QUOTA: Kind = Kind {
    group: "",
    version: "v1",
    kind: "ResourceQuota",
    plural: "resourcequotas",
    singular: "resourcequota",
    short_names: &["quota"],
    categories: &[],
    namespaced: true,
    verbs: VERBS,
    subresources: &[status_subresource("", "ResourceQuota")],
    columns: &[
        NAME_COLUMN,
        text_column(
            "Request",
            "Used / allowed amounts of requests and object counts",
        ),
        text_column("Limit", "Used / allowed amounts of limits"),
        AGE_COLUMN,
    ],
    cells,
    selectable_fields: &[],
    rules: Rules {
        returns_deleted_object: true,
        validate: admission::quota,
        validate_update: admission::quota_update,
        warn: admission::quota_warnings,
        ..Rules::DEFAULT
    },
};

fn cells(object: &Value, now: Timestamp) -> Vec<Value> {
    let hard_limits = object["status"]["hard"].as_object();
    // The column `Limit` shows the resources whose names start with `limits`. The column `Request` shows all others.
    let usage_cell = |is_limit_column: bool| {
        let amounts = hard_limits.into_iter().flatten();
        let amounts = amounts.filter(|(name, _)| name.starts_with("limits") == is_limit_column);
        let entries = amounts.map(|(name, allowed)| {
            let used = object["status"]["used"][name].as_str().unwrap_or("0");
            format!("{name}: {used}/{}", allowed.as_str().unwrap_or_default())
        });
        json!(entries.collect::<Vec<_>>().join(", "))
    };
    vec![
        name(object),
        usage_cell(false),
        usage_cell(true),
        age(object, now),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_range_gets_its_defaults() {
        let mut range = json!({"spec": {"limits": [
            {"type": "Container", "max": {"cpu": "2"}, "min": {"cpu": "1", "memory": "1Mi"}},
            {"type": "Pod", "max": {"cpu": "3"}},
        ]}});
        set_limit_range_defaults(&mut range);
        let limits = &range["spec"]["limits"];
        assert_eq!(limits[0]["default"], json!({"cpu": "2"}));
        assert_eq!(
            limits[0]["defaultRequest"],
            json!({"cpu": "2", "memory": "1Mi"})
        );
        assert_eq!(limits[1].get("default"), None);
    }

    #[test]
    fn the_table_row_of_a_quota_shows_used_and_allowed_amounts() {
        let status = json!({"hard": {"limits.cpu": "4", "pods": "3", "requests.cpu": "2"}, "used": {"pods": "1"}});
        let cells = cells(
            &json!({"metadata": {"name": "q"}, "status": status}),
            Timestamp::UNIX_EPOCH,
        );
        assert_eq!(cells[1], "pods: 1/3, requests.cpu: 0/2");
        assert_eq!(cells[2], "limits.cpu: 0/4");
    }
}
