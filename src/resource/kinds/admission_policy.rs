//! The registry rows of admission policies and their bindings. They are applied in `webhook/policy.rs` and
//! `plan/policies.rs`.

use serde_json::{Value, json};

use super::{AGE, NAME, VERBS, count, status, text};
use crate::resource::kinds::row::{Kind, Rules};
use crate::resource::kinds::table::{age, name, text_or};
use crate::resource::schema::json::{ensure_object, items, set_default};
use crate::resource::validate::admission_policy as rules;
use crate::resource::webhook::GROUP;

pub(super) const VALIDATING: Kind = Kind {
    group: GROUP,
    version: "v1",
    kind: "ValidatingAdmissionPolicy",
    plural: "validatingadmissionpolicies",
    singular: "validatingadmissionpolicy",
    short_names: &[],
    categories: &["api-extensions"],
    namespaced: false,
    verbs: VERBS,
    subresources: &[status(GROUP, "ValidatingAdmissionPolicy")],
    columns: &[
        NAME,
        count("Validations", "How many rules it has"),
        text("ParamKind", "The kind of its parameters"),
        AGE,
    ],
    cells: |object, now| {
        let rules = object["spec"]["validations"].as_array().map_or(0, Vec::len);
        vec![
            name(object),
            json!(rules),
            param_kind(object),
            age(object, now),
        ]
    },
    fields: &[],
    rules: Rules {
        generation: true,
        default: apply_defaults,
        validate: rules::validating,
        ..Rules::NONE
    },
};

pub(super) const MUTATING: Kind = Kind {
    kind: "MutatingAdmissionPolicy",
    plural: "mutatingadmissionpolicies",
    singular: "mutatingadmissionpolicy",
    subresources: &[],
    columns: &[
        NAME,
        count("Mutations", "How many changes it makes"),
        text("ParamKind", "The kind of its parameters"),
        AGE,
    ],
    cells: |object, now| {
        let mutations = object["spec"]["mutations"].as_array().map_or(0, Vec::len);
        vec![
            name(object),
            json!(mutations),
            param_kind(object),
            age(object, now),
        ]
    },
    rules: Rules {
        default: |object| {
            apply_defaults(object);
            set_default(ensure_object(object, "spec"), "reinvocationPolicy", "Never");
        },
        validate: rules::mutating,
        ..VALIDATING.rules
    },
    ..VALIDATING
};

pub(super) const VALIDATING_BINDING: Kind = Kind {
    kind: "ValidatingAdmissionPolicyBinding",
    plural: "validatingadmissionpolicybindings",
    singular: "validatingadmissionpolicybinding",
    subresources: &[],
    columns: &[
        NAME,
        text("PolicyName", "The policy that it puts into effect"),
        text("ParamRef", "The parameters"),
        AGE,
    ],
    cells: |object, now| {
        let spec = &object["spec"];
        vec![
            name(object),
            text_or(&spec["policyName"], ""),
            text_or(&spec["paramRef"]["name"], "<unset>"),
            age(object, now),
        ]
    },
    rules: Rules {
        default: set_binding_defaults,
        validate: rules::validating_binding,
        ..VALIDATING.rules
    },
    ..VALIDATING
};

pub(super) const MUTATING_BINDING: Kind = Kind {
    kind: "MutatingAdmissionPolicyBinding",
    plural: "mutatingadmissionpolicybindings",
    singular: "mutatingadmissionpolicybinding",
    rules: Rules {
        validate: rules::mutating_binding,
        ..VALIDATING_BINDING.rules
    },
    ..VALIDATING_BINDING
};

fn param_kind(object: &Value) -> Value {
    let kind = &object["spec"]["paramKind"];
    if kind.is_null() {
        return "<unset>".into();
    }
    let text = |field: &str| kind[field].as_str().unwrap_or_default();
    format!("{}/{}", text("apiVersion"), text("kind")).into()
}

fn apply_defaults(object: &mut Value) {
    let spec = ensure_object(object, "spec");
    set_default(spec, "failurePolicy", "Fail");
    if spec["matchConstraints"].is_object() {
        set_match_defaults(&mut spec["matchConstraints"]);
    }
}

fn set_binding_defaults(object: &mut Value) {
    let spec = ensure_object(object, "spec");
    if spec["matchResources"].is_object() {
        set_match_defaults(&mut spec["matchResources"]);
    }
}

fn set_match_defaults(matching: &mut Value) {
    set_default(matching, "matchPolicy", "Equivalent");
    for selector in ["namespaceSelector", "objectSelector"] {
        ensure_object(matching, selector);
    }
    for rules in ["resourceRules", "excludeResourceRules"] {
        for rule in items(matching, rules) {
            set_default(rule, "scope", "*");
        }
    }
}
