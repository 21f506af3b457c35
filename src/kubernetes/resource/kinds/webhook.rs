//! The API definitions of admission webhook configurations. The code that runs webhooks is in `kubernetes/resource/webhook.rs` and
//! `plan/webhooks.rs`.

use jiff::Timestamp;
use serde_json::{Value, json};

use super::{AGE_COLUMN, NAME_COLUMN, VERBS, integer_column};
use crate::kinds::info::{Column, Kind, Rules};
use crate::kinds::table::{age, name};
use crate::schema::json::{ensure_object, items_mut, set_default};
use crate::validate::webhook;
use crate::webhook::GROUP;

const COLUMNS: &[Column] = &[
    NAME_COLUMN,
    integer_column("Webhooks", "How many webhooks it has"),
    AGE_COLUMN,
];

pub(super) const MUTATING: Kind = Kind {
    group: GROUP,
    version: "v1",
    kind: "MutatingWebhookConfiguration",
    plural: "mutatingwebhookconfigurations",
    singular: "mutatingwebhookconfiguration",
    short_names: &[],
    categories: &["api-extensions"],
    namespaced: false,
    verbs: VERBS,
    subresources: &[],
    columns: COLUMNS,
    cells,
    selectable_fields: &[],
    rules: Rules {
        has_generation: true,
        generation_fields: &["/webhooks"],
        expects_resource_version: true,
        set_defaults: |object| {
            set_common_defaults(object);
            for hook in items_mut(object, "webhooks") {
                set_default(hook, "reinvocationPolicy", "Never");
            }
        },
        validate: webhook::configuration,
        ..Rules::DEFAULT
    },
};

pub(super) const VALIDATING: Kind = Kind {
    kind: "ValidatingWebhookConfiguration",
    plural: "validatingwebhookconfigurations",
    singular: "validatingwebhookconfiguration",
    rules: Rules {
        set_defaults: set_common_defaults,
        ..MUTATING.rules
    },
    ..MUTATING
};

fn cells(object: &Value, now: Timestamp) -> Vec<Value> {
    let hook_count = object["webhooks"].as_array().map_or(0, Vec::len);
    vec![name(object), json!(hook_count), age(object, now)]
}

fn set_common_defaults(object: &mut Value) {
    for hook in items_mut(object, "webhooks") {
        set_default(hook, "failurePolicy", "Fail");
        set_default(hook, "matchPolicy", "Equivalent");
        set_default(hook, "timeoutSeconds", 10);
        for selector in ["namespaceSelector", "objectSelector"] {
            ensure_object(hook, selector);
        }
        for rule in items_mut(hook, "rules") {
            set_default(rule, "scope", "*");
        }
        let service = hook.pointer_mut("/clientConfig/service");
        if let Some(service) = service.filter(|service| service.is_object()) {
            set_default(service, "port", 443);
        }
    }
}
