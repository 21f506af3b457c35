//! The mistakes in the schema of a CustomResourceDefinition: keywords that do not fit together, defaults that break the
//! schema, and the fields of its CEL rules.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

use crate::custom::structure::{Ownership, Schema, Type};
use crate::custom::{coerce, expressions, values};
use crate::schema::json::{items, non_empty_str};
use crate::validate::Causes;

const LIST_TYPE: &str = "x-kubernetes-list-type";
const LIST_KEYS: &str = "x-kubernetes-list-map-keys";
const MAP_TYPE: &str = "x-kubernetes-map-type";
const PRESERVE: &str = "x-kubernetes-preserve-unknown-fields";
const RULES: &str = "x-kubernetes-validations";
/// The values of a rule's `reason`.
const REASONS: [&str; 4] = [
    "FieldValueDuplicate",
    "FieldValueForbidden",
    "FieldValueInvalid",
    "FieldValueRequired",
];

/// A search through all schemas of one definition. They share the limits on the work to check their defaults.
#[derive(Default)]
pub(super) struct Search {
    pub causes: Causes,
    value_steps: usize,
    rule_steps: usize,
}

/// What the schemas around a schema decide about it.
#[derive(Clone, Copy)]
struct Place {
    /// Whether an update can find the previous value. It cannot inside a list without keys.
    has_old_value: bool,
    /// Kubernetes checks no defaults inside maps, and only some inside the metadata of an embedded object.
    checks_defaults: bool,
}

impl Search {
    pub(super) fn check_root(&mut self, json: &Value, schema: &Schema, path: &str) {
        if schema.nullable {
            self.causes.forbidden(
                format!("{path}.nullable"),
                "nullable cannot be true at the root",
            );
        }
        for name in ["apiVersion", "kind"] {
            if !json["properties"][name]["default"].is_null() {
                let detail = format!("must not be set in top-level {name}");
                self.causes
                    .forbidden(format!("{path}.properties[{name}].default"), &detail);
            }
        }
        let has_only = |value: &Value, names: [&str; 2]| {
            let mut keys = value.as_object().into_iter().flat_map(Map::keys);
            keys.all(|key| names.contains(&key.as_str()))
        };
        let metadata = &json["properties"]["metadata"];
        if !has_only(metadata, ["type", "properties"])
            || !has_only(&metadata["properties"], ["name", "generateName"])
        {
            let detail = "must not specify anything other than name and generateName, but metadata is implicitly specified";
            self.causes
                .forbidden(format!("{path}.properties[metadata]"), detail);
        }
        check_subschemas_declared(json, schema, path, &mut self.causes);
        let place = Place {
            has_old_value: true,
            checks_defaults: true,
        };
        self.check(json, schema, path, place);
    }

    fn check(&mut self, json: &Value, schema: &Schema, path: &str, place: Place) {
        check_keywords(json, schema, path, &mut self.causes);
        check_list(json, schema, path, &mut self.causes);
        check_rules(json, schema, path, place, &mut self.causes);
        for (inner, path) in subschemas(json, path) {
            check_subschema(inner, &path, &mut self.causes);
        }
        if schema.is_root || schema.is_embedded_resource {
            check_resource(json, schema, path, &mut self.causes);
        }
        if place.checks_defaults {
            self.check_default(schema, path);
        }
        for (name, property) in &schema.properties {
            let is_metadata = schema.is_embedded_resource && &**name == "metadata";
            let checks_defaults = place.checks_defaults && !is_metadata;
            let (json, path) = (
                &json["properties"][&**name],
                format!("{path}.properties[{name}]"),
            );
            self.check(
                json,
                property,
                &path,
                Place {
                    checks_defaults,
                    ..place
                },
            );
        }
        if let Some(item) = &schema.items {
            let has_old_value =
                place.has_old_value && matches!(schema.ownership, Ownership::Map(_));
            self.check(
                &json["items"],
                item,
                &format!("{path}.items"),
                Place {
                    has_old_value,
                    ..place
                },
            );
        }
        if let Some(value) = &schema.additional_properties {
            let (json, path) = (
                &json["additionalProperties"],
                format!("{path}.additionalProperties"),
            );
            self.check(
                json,
                value,
                &path,
                Place {
                    checks_defaults: false,
                    ..place
                },
            );
        }
    }

    fn check_default(&mut self, schema: &Schema, path: &str) {
        let Some(default) = schema.default.as_deref() else {
            return;
        };
        let (path, mut causes) = (format!("{path}.default"), Causes::default());
        if coerce::has_unknown_fields(default, schema) {
            causes.invalid(&path, default, "must not have unknown fields");
        }
        values::check_default(default, schema, &path, &mut self.value_steps, &mut causes);
        // A default must pass the rules in a new object, and also in an update that keeps it.
        for before in [None, Some(default)] {
            if causes.is_empty() {
                expressions::check_at(
                    default,
                    before,
                    schema,
                    &path,
                    &mut self.rule_steps,
                    &mut causes,
                );
            }
        }
        self.causes.append(causes);
    }
}

fn check_keywords(json: &Value, schema: &Schema, path: &str, causes: &mut Causes) {
    for name in ["id", "$schema"] {
        if non_empty_str(&json[name]).is_some() {
            causes.forbidden(
                format!("{path}.{name}"),
                &format!("{name} is not supported"),
            );
        }
    }
    if json[PRESERVE] == false {
        causes.invalid(
            format!("{path}.{PRESERVE}"),
            &json[PRESERVE],
            "must be true or undefined",
        );
    }
    if json["additionalProperties"] == false && !schema.properties.is_empty() {
        let detail = "additionalProperties and properties are mutual exclusive";
        causes.forbidden(format!("{path}.additionalProperties"), detail);
    }
    for (keyword, ty) in [(LIST_TYPE, Type::Array), (MAP_TYPE, Type::Object)] {
        if !json[keyword].is_null() && schema.ty != Some(ty) {
            let detail = format!("must be {} if {keyword} is specified", ty.name());
            causes.invalid(format!("{path}.type"), &json["type"], &detail);
        }
    }
}

/// Checks the schema of a whole Kubernetes object: the root, or an embedded object.
fn check_resource(json: &Value, schema: &Schema, path: &str, causes: &mut Causes) {
    for (name, ty) in [
        ("apiVersion", Type::String),
        ("kind", Type::String),
        ("metadata", Type::Object),
    ] {
        if schema
            .property(name)
            .is_some_and(|property| property.ty != Some(ty))
        {
            let (path, detail) = (
                format!("{path}.properties[{name}].type"),
                format!("must be {}", ty.name()),
            );
            causes.invalid(path, &json["properties"][name]["type"], &detail);
        }
    }
    if !json["additionalProperties"].is_null() {
        causes.forbidden(
            format!("{path}.additionalProperties"),
            "must not be used at the root or in an embedded resource",
        );
    }
    if schema.is_embedded_resource
        && !schema.preserves_unknown_fields
        && schema.properties.is_empty()
    {
        let detail = format!(
            "must not be empty if x-kubernetes-embedded-resource is true without {PRESERVE}"
        );
        causes.required(format!("{path}.properties"), &detail);
    }
}

/// Checks that the items of a set or of a list with keys can be told apart.
fn check_list(json: &Value, schema: &Schema, path: &str, causes: &mut Causes) {
    if !items(&json[LIST_KEYS]).is_empty() && json[LIST_TYPE] != "map" {
        causes.required(
            format!("{path}.{LIST_TYPE}"),
            &format!("must be map if {LIST_KEYS} is non-empty"),
        );
    }
    let (Some(item), Ownership::Set | Ownership::Map(_)) = (&schema.items, &schema.ownership)
    else {
        return;
    };
    if item.nullable {
        causes.forbidden(
            format!("{path}.items.nullable"),
            &format!("cannot be nullable when {LIST_TYPE} is set or map"),
        );
    }
    let keyword = match (&schema.ownership, item.ty, &item.ownership) {
        (Ownership::Map(keys), Some(Type::Object), _) => {
            return check_list_keys(keys, item, path, causes);
        }
        (Ownership::Map(_), ..) => {
            let detail = format!("must be object if parent array's {LIST_TYPE} is map");
            return causes.invalid(
                format!("{path}.items.type"),
                &json["items"]["type"],
                &detail,
            );
        }
        (_, Some(Type::Object), Ownership::Default) => MAP_TYPE,
        (_, Some(Type::Array), Ownership::Set | Ownership::Map(_)) => LIST_TYPE,
        _ => return,
    };
    let detail = format!("must be atomic as item of a list with {LIST_TYPE}=set");
    causes.invalid(
        format!("{path}.items.{keyword}"),
        &json["items"][keyword],
        &detail,
    );
}

fn check_list_keys(keys: &[String], item: &Schema, path: &str, causes: &mut Causes) {
    let keys_path = format!("{path}.{LIST_KEYS}");
    if keys.iter().collect::<BTreeSet<_>>().len() < keys.len() {
        causes.invalid(
            &keys_path,
            &json!(keys),
            "must not contain duplicate entries",
        );
    }
    for key in keys {
        let Some(property) = item.property(key) else {
            return causes.invalid(
                keys_path,
                &json!(keys),
                "entries must all be names of item properties",
            );
        };
        let is_required = item
            .constraints
            .as_ref()
            .is_some_and(|constraints| constraints.required.contains(key));
        let problem = match property.ty {
            Some(Type::Array | Type::Object) => "must be of a scalar type",
            _ if property.nullable => "cannot be nullable",
            _ if !is_required && property.default.is_none() => {
                "must have a default or be a required property"
            }
            _ => continue,
        };
        let detail = format!("this property is in {LIST_KEYS}, so it {problem}");
        causes.forbidden(format!("{path}.items.properties[{key}]"), &detail);
    }
}

/// Checks the fields of each CEL rule. The parser of schemas has checked their expressions.
fn check_rules(json: &Value, schema: &Schema, path: &str, place: Place, causes: &mut Causes) {
    if !schema.cel_rules.is_empty() && schema.ty.is_none() && !schema.int_or_string {
        causes.required(
            format!("{path}.type"),
            &format!("must not be empty if {RULES} is specified"),
        );
    }
    for parsed in &schema.cel_rules {
        let (rule, path) = (
            &json[RULES][parsed.index],
            format!("{path}.{RULES}[{}]", parsed.index),
        );
        let mut invalid = |field: &str, detail: &str| {
            causes.invalid(format!("{path}.{field}"), &rule[field], detail);
        };
        let has_line_break = |field: &str| {
            rule[field]
                .as_str()
                .is_some_and(|text| text.trim().contains(['\n', '\r']))
        };
        match non_empty_str(&rule["message"]) {
            Some(message) if message.trim().is_empty() => {
                invalid("message", "message must be non-empty if specified");
            }
            Some(_) if has_line_break("message") => {
                invalid("message", "message must not contain line breaks");
            }
            None if has_line_break("rule") => invalid(
                "message",
                "message must be specified if rule contains line breaks",
            ),
            _ => {}
        }
        if !rule["optionalOldSelf"].is_null() && !parsed.uses_old_self {
            invalid(
                "optionalOldSelf",
                "may not be set if oldSelf is not used in rule",
            );
        }
        if parsed.uses_old_self && !place.has_old_value {
            invalid(
                "rule",
                &format!("oldSelf cannot be used inside a list, unless its {LIST_TYPE} is map"),
            );
        }
        if schema.at_path(&parsed.field_path).is_none() {
            invalid("fieldPath", "fieldPath must be a valid path");
        }
        if rule["reason"]
            .as_str()
            .is_some_and(|reason| !REASONS.contains(&reason))
        {
            causes.not_supported(format!("{path}.reason"), &rule["reason"], &REASONS);
        }
    }
}

/// The schemas in `allOf`, `anyOf`, `oneOf` and `not`, each with its path.
fn subschemas<'a>(json: &'a Value, path: &str) -> Vec<(&'a Value, String)> {
    let mut found = Vec::new();
    found.extend(json.get("not").map(|inner| (inner, format!("{path}.not"))));
    for keyword in ["allOf", "anyOf", "oneOf"] {
        let listed = items(&json[keyword]).iter().enumerate();
        found.extend(listed.map(|(index, inner)| (inner, format!("{path}.{keyword}[{index}]"))));
    }
    found
}

/// The schemas in `properties` and `items`, each with the property's name and its path.
fn children<'a>(json: &'a Value, path: &str) -> Vec<(Option<&'a str>, &'a Value, String)> {
    let properties = json["properties"].as_object().into_iter().flatten();
    let properties = properties.map(|(name, inner)| {
        (
            Some(name.as_str()),
            inner,
            format!("{path}.properties[{name}]"),
        )
    });
    properties
        .chain(
            json.get("items")
                .map(|inner| (None, inner, format!("{path}.items"))),
        )
        .collect()
}

/// Checks a subschema for the keywords that the parser of schemas lets pass.
fn check_subschema(json: &Value, path: &str, causes: &mut Causes) {
    for keyword in ["default", LIST_KEYS, MAP_TYPE, RULES] {
        if !json[keyword].is_null() {
            causes.forbidden(
                format!("{path}.{keyword}"),
                "must be undefined to be structural",
            );
        }
    }
    for (name, inner, path) in children(json, path) {
        if name == Some("metadata") {
            causes.forbidden(&path, "must not be specified in a nested context");
        }
        check_subschema(inner, &path, causes);
    }
    for (inner, path) in subschemas(json, path) {
        check_subschema(inner, &path, causes);
    }
}

/// Checks that the subschemas in `json` name only fields that `schema` declares. Kubernetes demands this only at the root.
fn check_subschemas_declared(json: &Value, schema: &Schema, path: &str, causes: &mut Causes) {
    for (inner, path) in subschemas(json, path) {
        check_declared(inner, schema, &path, causes);
    }
}

fn check_declared(subschema: &Value, schema: &Schema, path: &str, causes: &mut Causes) {
    check_subschemas_declared(subschema, schema, path, causes);
    for (name, inner, path) in children(subschema, path) {
        match name.map_or(schema.items.as_deref(), |name| schema.property(name)) {
            Some(declared) => check_declared(inner, declared, &path, causes),
            None => causes.forbidden(
                path,
                "must also be specified outside of allOf, anyOf, oneOf and not",
            ),
        }
    }
}
