//! The registry rows of ConfigMap, Secret and ServiceAccount: objects without spec and status.

use jiff::Timestamp;
use serde_json::{Value, json};

use super::{AGE, NAME, VERBS, count, field, text};
use crate::resource::defaults;
use crate::resource::kinds::row::{Kind, Rules, Subresource};
use crate::resource::kinds::table::{age, name};
use crate::resource::schema::json::items;
use crate::resource::validate::config;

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
    columns: &[NAME, count("Data", "Number of entries"), AGE],
    cells: |object, now| {
        let entries = count_entries(&object["data"]) + count_entries(&object["binaryData"]);
        vec![name(object), json!(entries), age(object, now)]
    },
    fields: &[],
    rules: Rules {
        validate: config::config_map,
        validate_update: config::config_map_update,
        ..Rules::NONE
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
        NAME,
        text("Type", "Type of the data"),
        count("Data", "Number of entries"),
        AGE,
    ],
    cells: secret_cells,
    fields: &[field("type", &["/type"])],
    rules: Rules {
        default: defaults::secret,
        validate: config::secret,
        validate_update: config::secret_update,
        ..Rules::NONE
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
    columns: &[NAME, count("Secrets", "Number of secrets it may use"), AGE],
    cells: |object, now| {
        let secrets = object["secrets"].as_array().map_or(0, Vec::len);
        vec![name(object), json!(secrets), age(object, now)]
    },
    fields: &[],
    rules: Rules {
        returns_deleted: true,
        default: keep_only_secret_names,
        ..Rules::NONE
    },
};

/// Removes all fields except `name` from a ServiceAccount's Secret references. The name is enough, because the Secrets
/// are always in the ServiceAccount's namespace.
fn keep_only_secret_names(account: &mut Value) {
    for secret in items(account, "secrets") {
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
