//! The API definitions of ConfigMap, Secret and ServiceAccount. These kinds have no spec and no status.

use jiff::Timestamp;
use serde_json::{Value, json};

use super::{AGE_COLUMN, NAME_COLUMN, VERBS, integer_column, selectable_field, text_column};
use crate::defaults;
use crate::kinds::info::{Kind, Rules, Subresource};
use crate::kinds::table::{age, name};
use crate::schema::json::items_mut;
use crate::validate::config;

pub(super) const CONFIG_MAP: Kind = Kind {
    group: "",
    version: "v1",
    kind: "ConfigMap",
    plural: "configmaps",
    singular: "configmap",
    short_names: &["cm"],
    categories: &[],
    namespaced: true,
    verbs: VERBS,
    subresources: &[],
    columns: &[
        NAME_COLUMN,
        integer_column("Data", "Number of entries"),
        AGE_COLUMN,
    ],
    cells: |object, now| {
        let entry_count = count_entries(&object["data"]) + count_entries(&object["binaryData"]);
        vec![name(object), json!(entry_count), age(object, now)]
    },
    selectable_fields: &[],
    rules: Rules {
        validate: config::config_map,
        validate_update: config::config_map_update,
        warn: crate::corefile::warnings,
        ..Rules::DEFAULT
    },
};

pub(super) const SECRET: Kind = Kind {
    group: "",
    version: "v1",
    kind: "Secret",
    plural: "secrets",
    singular: "secret",
    short_names: &[],
    categories: &[],
    namespaced: true,
    verbs: VERBS,
    subresources: &[],
    columns: &[
        NAME_COLUMN,
        text_column("Type", "Type of the data"),
        integer_column("Data", "Number of entries"),
        AGE_COLUMN,
    ],
    cells: secret_cells,
    selectable_fields: &[selectable_field("type", &["/type"])],
    rules: Rules {
        set_defaults: defaults::secret,
        validate: config::secret,
        validate_update: config::secret_update,
        ..Rules::DEFAULT
    },
};

pub(super) const SERVICE_ACCOUNT: Kind = Kind {
    group: "",
    version: "v1",
    kind: "ServiceAccount",
    plural: "serviceaccounts",
    singular: "serviceaccount",
    short_names: &["sa"],
    categories: &[],
    namespaced: true,
    verbs: VERBS,
    subresources: &[Subresource {
        name: "token",
        group: "authentication.k8s.io",
        version: "v1",
        kind: "TokenRequest",
        verbs: &["create"],
    }],
    columns: &[
        NAME_COLUMN,
        integer_column("Secrets", "Number of secrets it may use"),
        AGE_COLUMN,
    ],
    cells: |object, now| {
        let secret_count = object["secrets"].as_array().map_or(0, Vec::len);
        vec![name(object), json!(secret_count), age(object, now)]
    },
    selectable_fields: &[],
    rules: Rules {
        returns_deleted_object: true,
        set_defaults: keep_only_secret_names,
        ..Rules::DEFAULT
    },
};

/// Removes all fields except `name` from a ServiceAccount's Secret references. The name is enough, because the Secrets
/// are always in the ServiceAccount's namespace.
fn keep_only_secret_names(account: &mut Value) {
    for secret in items_mut(account, "secrets") {
        if let Some(members) = secret.as_object_mut() {
            members.retain(|field, _| field == "name");
        }
    }
}

fn secret_cells(object: &Value, now: Timestamp) -> Vec<Value> {
    vec![
        name(object),
        object["type"].clone(),
        json!(count_entries(&object["data"])),
        age(object, now),
    ]
}

fn count_entries(value: &Value) -> usize {
    value.as_object().map_or(0, serde_json::Map::len)
}
