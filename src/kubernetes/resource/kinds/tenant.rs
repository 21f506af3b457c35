//! The API definition of Tenants, Kagero's own kind. The crate `tenant` acts on them.

use serde_json::{Value, json};

use super::{AGE_COLUMN, BASE_KIND, NAME_COLUMN, status_subresource, text_column, wide_column};
use crate::kinds::info::{Kind, Rules};
use crate::kinds::table::{age, name, text_or};
use crate::validate::tenant;

const GROUP: &str = "kagero.dev";

pub(super) const KIND: Kind = Kind {
    group: GROUP,
    kind: "Tenant",
    plural: "tenants",
    singular: "tenant",
    subresources: &[status_subresource(GROUP, "Tenant")],
    columns: &[
        NAME_COLUMN,
        text_column("Members", "How many of its members are ready"),
        text_column("Phase", "Whether its spec is applied"),
        text_column("Health", "What the tenant says of itself"),
        text_column("Address", "That of its API"),
        AGE_COLUMN,
        wide_column("Image", "What its members run"),
        wide_column("Message", "What it waits for, or why a change failed"),
    ],
    cells: |object, now| {
        let status = &object["status"];
        let count = |value: &Value| value.as_u64().unwrap_or_default();
        let (ready, members) = (count(&status["readyMembers"]), count(&status["members"]));
        vec![
            name(object),
            json!(format!("{ready}/{members}")),
            text_or(&status["phase"], "<none>"),
            text_or(&status["health"]["state"], "<unknown>"),
            text_or(&status["address"], "<none>"),
            age(object, now),
            text_or(&status["image"], "<none>"),
            text_or(&status["message"], ""),
        ]
    },
    rules: Rules {
        has_generation: true,
        metadata_through_status: &[],
        name_format: tenant::name_error,
        validate: tenant::check,
        ..Rules::DEFAULT
    },
    ..BASE_KIND
};
