//! The registry rows of admission webhook configurations. The code that runs webhooks is in `webhook` and
//! `plan/webhooks.rs`.

use jiff::Timestamp;
use serde_json::{Value, json};

use super::{AGE, NAME, VERBS, count};
use crate::resource::kinds::row::{Column, Kind, Rules};
use crate::resource::kinds::table::{age, name};
use crate::resource::schema::json::{ensure_object, items, set_default};
use crate::resource::validate::webhook;
use crate::resource::webhook::GROUP;

const COLUMNS: &[Column] = &[NAME, count("Webhooks", "How many webhooks it has"), AGE];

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
    fields: &[],
    rules: Rules {
        generation: true,
        default: |object| {
            apply_defaults(object);
            for hook in items(object, "webhooks") {
                set_default(hook, "reinvocationPolicy", "Never");
            }
        },
        validate: webhook::configuration,
        ..Rules::NONE
    },
};

pub(super) const VALIDATING: Kind = Kind {
    kind: "ValidatingWebhookConfiguration",
    plural: "validatingwebhookconfigurations",
    singular: "validatingwebhookconfiguration",
    rules: Rules {
        default: apply_defaults,
        ..MUTATING.rules
    },
    ..MUTATING
};

fn cells(object: &Value, now: Timestamp) -> Vec<Value> {
    let hooks = object["webhooks"].as_array().map_or(0, Vec::len);
    vec![name(object), json!(hooks), age(object, now)]
}

fn apply_defaults(object: &mut Value) {
    for hook in items(object, "webhooks") {
        set_default(hook, "failurePolicy", "Fail");
        set_default(hook, "matchPolicy", "Equivalent");
        set_default(hook, "timeoutSeconds", 10);
        for selector in ["namespaceSelector", "objectSelector"] {
            ensure_object(hook, selector);
        }
        for rule in items(hook, "rules") {
            set_default(rule, "scope", "*");
        }
        let service = hook.pointer_mut("/clientConfig/service");
        if let Some(service) = service.filter(|service| service.is_object()) {
            set_default(service, "port", 443);
        }
    }
}
