//! The API definitions of admission policies and their bindings. The policies are applied in `webhook/policy.rs` and
//! `plan/policies.rs`.

use serde_json::{Value, json};

use super::{AGE_COLUMN, NAME_COLUMN, VERBS, integer_column, status_subresource, text_column};
use crate::kinds::info::{Kind, Rules};
use crate::kinds::table::{age, name, text_or};
use crate::schema::json::{ensure_object, items_mut, set_default};
use crate::validate::admission_policy as validate;
use crate::webhook::GROUP;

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
    subresources: &[status_subresource(GROUP, "ValidatingAdmissionPolicy")],
    columns: &[
        NAME_COLUMN,
        integer_column("Validations", "How many rules it has"),
        text_column("ParamKind", "The kind of its parameters"),
        AGE_COLUMN,
    ],
    cells: |object, now| {
        let validation_count = object["spec"]["validations"].as_array().map_or(0, Vec::len);
        vec![
            name(object),
            json!(validation_count),
            param_kind_cell(object),
            age(object, now),
        ]
    },
    selectable_fields: &[],
    rules: Rules {
        has_generation: true,
        expects_resource_version: true,
        metadata_through_status: &[],
        set_defaults: set_policy_defaults,
        validate: validate::validating,
        ..Rules::DEFAULT
    },
};

pub(super) const MUTATING: Kind = Kind {
    kind: "MutatingAdmissionPolicy",
    plural: "mutatingadmissionpolicies",
    singular: "mutatingadmissionpolicy",
    subresources: &[],
    columns: &[
        NAME_COLUMN,
        integer_column("Mutations", "How many changes it makes"),
        text_column("ParamKind", "The kind of its parameters"),
        AGE_COLUMN,
    ],
    cells: |object, now| {
        let mutation_count = object["spec"]["mutations"].as_array().map_or(0, Vec::len);
        vec![
            name(object),
            json!(mutation_count),
            param_kind_cell(object),
            age(object, now),
        ]
    },
    rules: Rules {
        set_defaults: |object| {
            set_policy_defaults(object);
            set_default(ensure_object(object, "spec"), "reinvocationPolicy", "Never");
        },
        validate: validate::mutating,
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
        NAME_COLUMN,
        text_column("PolicyName", "The policy that it puts into effect"),
        text_column("ParamRef", "The parameters"),
        AGE_COLUMN,
    ],
    cells: |object, now| {
        let spec = &object["spec"];
        vec![
            name(object),
            text_or(&spec["policyName"], ""),
            parameters_text(&spec["paramRef"]).into(),
            age(object, now),
        ]
    },
    rules: Rules {
        set_defaults: set_binding_defaults,
        validate: validate::validating_binding,
        ..VALIDATING.rules
    },
    ..VALIDATING
};

pub(super) const MUTATING_BINDING: Kind = Kind {
    kind: "MutatingAdmissionPolicyBinding",
    plural: "mutatingadmissionpolicybindings",
    singular: "mutatingadmissionpolicybinding",
    rules: Rules {
        validate: validate::mutating_binding,
        ..VALIDATING_BINDING.rules
    },
    ..VALIDATING_BINDING
};

fn param_kind_cell(object: &Value) -> Value {
    let kind = &object["spec"]["paramKind"];
    if kind.is_null() {
        return "<unset>".into();
    }
    let text = |field: &str| kind[field].as_str().unwrap_or_default();
    format!("{}/{}", text("apiVersion"), text("kind")).into()
}

fn set_policy_defaults(object: &mut Value) {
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

fn set_match_defaults(match_resources: &mut Value) {
    set_default(match_resources, "matchPolicy", "Equivalent");
    for selector in ["namespaceSelector", "objectSelector"] {
        ensure_object(match_resources, selector);
    }
    for list_name in ["resourceRules", "excludeResourceRules"] {
        for rule in items_mut(match_resources, list_name) {
            set_default(rule, "scope", "*");
        }
    }
}

/// The cell of the column `ParamRef`: the parameters' namespace and name, or their selector.
fn parameters_text(reference: &Value) -> String {
    match reference["name"].as_str() {
        Some(name) => format!("{}/{name}", reference["namespace"].as_str().unwrap_or("*")),
        None if reference["selector"].is_object() => {
            crate::selector::selector_text(&reference["selector"])
        }
        None => "<unset>".to_owned(),
    }
}
