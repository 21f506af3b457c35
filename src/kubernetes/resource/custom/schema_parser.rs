//! [`SchemaParser`]: reads a [`Schema`] from `openAPIV3Schema`, and refuses what Kagero could not serve. Error messages
//! are the same as in Kubernetes. `mistakes.rs` has Kubernetes' other checks.

use serde_json::{Map, Value, json};

use super::pattern::Patterns;
use super::rule::Rule;
use super::structure::{Constraints, Ownership, Schema, Type};
use crate::cel::{self, CompileError};
use crate::schema::json::{items, without_zero_fraction};
use crate::validate::Causes;

/// The maximum number of fields in `x-kubernetes-list-map-keys`. The limit keeps comparisons of list items cheap.
const LIST_KEYS_MAX: usize = 16;
/// The maximum total size, in bytes, of the names and defaults of a list's key fields, as JSON. They are copied for each item.
const LIST_KEYS_BYTES_MAX: usize = 256;

/// Schema keywords that Kubernetes forbids for custom resources.
const FORBIDDEN_KEYWORDS: [&str; 5] = [
    "$ref",
    "additionalItems",
    "definitions",
    "dependencies",
    "patternProperties",
];
/// Keywords that are forbidden in a subschema, each with its error message.
const KEYWORDS_FORBIDDEN_IN_SUBSCHEMAS: [(&str, &str); 10] = [
    ("type", "must be empty to be structural"),
    ("additionalProperties", "must be undefined to be structural"),
    ("default", "must be undefined to be structural"),
    ("title", "must be empty to be structural"),
    ("description", "must be empty to be structural"),
    ("nullable", "must be false to be structural"),
    (
        "x-kubernetes-preserve-unknown-fields",
        "must be false to be structural",
    ),
    (
        "x-kubernetes-embedded-resource",
        "must be false to be structural",
    ),
    (
        "x-kubernetes-int-or-string",
        "must be false to be structural",
    ),
    (
        "x-kubernetes-list-type",
        "must be undefined to be structural",
    ),
];

/// The position of a schema inside its parent.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SchemaPosition {
    Root,
    /// `items`.
    Items,
    /// `properties`, `additionalProperties`.
    Field,
    /// Anywhere inside `allOf`, `anyOf`, `oneOf` or `not`.
    Subschema,
}

/// Parses the schemas of a CustomResourceDefinition.
#[derive(Debug, Default)]
pub(super) struct SchemaParser {
    pub patterns: Patterns,
    /// The validation errors in the schemas.
    pub causes: Causes,
    /// The mistakes in their CEL rules and patterns (see `mistakes.rs`). A rule that calls an unknown function is left out.
    pub mistakes: Causes,
    /// The patterns and CEL rules that check nothing, because they cannot be compiled.
    pub left_out: Causes,
}

impl SchemaParser {
    /// Parses the schema of one version. `path` is its location in the definition, for error messages.
    pub(super) fn parse_root(&mut self, value: &Value, path: &str) -> Schema {
        self.parse(value, path, SchemaPosition::Root)
    }

    fn parse(&mut self, value: &Value, path: &str, pos: SchemaPosition) -> Schema {
        let Some(members) = value.as_object() else {
            self.causes.invalid(path, value, "must be a schema");
            return Schema::default();
        };
        let is_true = |name: &str| members.get(name) == Some(&Value::Bool(true));
        let mut schema = Schema {
            nullable: is_true("nullable"),
            int_or_string: is_true("x-kubernetes-int-or-string"),
            preserves_unknown_fields: is_true("x-kubernetes-preserve-unknown-fields"),
            is_embedded_resource: is_true("x-kubernetes-embedded-resource"),
            is_root: pos == SchemaPosition::Root,
            ownership: self.parse_ownership(members, path),
            ..Schema::default()
        };
        let mut constraints = Constraints::default();
        let mut has_constraints = false;
        for (name, value) in members {
            let key_path = || format!("{path}.{name}");
            match name.as_str() {
                "type" => schema.ty = self.parse_type(value, &key_path()),
                "properties" => schema.properties = self.parse_properties(value, &key_path(), pos),
                "items" if value.is_array() => {
                    self.causes
                        .forbidden(key_path(), "items must be a schema object and not an array");
                }
                "items" => {
                    let items_pos = child_position(pos, SchemaPosition::Items);
                    schema.items = Some(Box::new(self.parse(value, &key_path(), items_pos)));
                }
                "additionalProperties" => {
                    // A stored schema may have both `false` and `properties`. Its unknown fields are pruned.
                    let is_map = pos != SchemaPosition::Root
                        && !schema.is_embedded_resource
                        && !members.contains_key("properties");
                    if is_map || *value != false {
                        schema.additional_properties =
                            Some(Box::new(self.parse_additional(value, &key_path(), pos)));
                    }
                }
                "default" if !value.is_null() => {
                    schema.default = Some(Box::new(without_zero_fraction(value)));
                }
                "uniqueItems" if *value == json!(true) => {
                    let detail = "uniqueItems cannot be set to true since the runtime complexity becomes quadratic";
                    self.causes.forbidden(key_path(), detail);
                }
                name if FORBIDDEN_KEYWORDS.contains(&name) => {
                    self.causes
                        .forbidden(key_path(), &format!("{name} is not supported"));
                }
                _ => {
                    has_constraints |=
                        self.parse_constraint(&mut constraints, name, value, &key_path(), members);
                }
            }
        }
        if has_constraints {
            schema.constraints = Some(Box::new(constraints));
        }
        schema.has_cel_types =
            cel::has_own_type(&schema) || schema.any_child(|inner| inner.has_cel_types);
        schema.cel_rules = self.parse_cel_rules(&value["x-kubernetes-validations"], &schema, path);
        schema.has_cel_rules =
            schema.any_child(|inner| inner.has_cel_rules) || !schema.cel_rules.is_empty();
        schema.has_defaults =
            schema.any_child(|inner| inner.has_defaults || inner.default.is_some());
        let properties = schema.properties.iter().enumerate();
        let defaults = properties.filter(|(_, (_, property))| property.default.is_some());
        schema.indexes_with_default = defaults.map(|(index, _)| index).collect();
        if pos == SchemaPosition::Subschema {
            self.check_subschema_keywords(members, path);
        } else {
            self.check_consistency(&schema, value, path, pos);
        }
        schema
    }

    fn check_subschema_keywords(&mut self, members: &Map<String, Value>, path: &str) {
        for (name, detail) in KEYWORDS_FORBIDDEN_IN_SUBSCHEMAS {
            let is_set = members.get(name).is_some_and(|value| !is_unset(value));
            if is_set && !is_int_or_string_subschema(members, path) {
                self.causes.forbidden(format!("{path}.{name}"), detail);
            }
        }
    }

    /// Parses the rules of `schema`, whose location is `path`.
    fn parse_cel_rules(&mut self, value: &Value, schema: &Schema, path: &str) -> Vec<Rule> {
        let mut rules = Vec::new();
        for (index, rule) in items(value).iter().enumerate() {
            let report = |causes: &mut Causes, field: &str, why: &dyn std::fmt::Display| {
                let path = format!("{path}.x-kubernetes-validations[{index}].{field}");
                causes.invalid(path, &rule[field], &format!("compilation failed: {why}"));
            };
            match Rule::parse(rule, index, &mut self.patterns) {
                Ok(mut parsed) => {
                    if let Err((field, why)) = parsed.adopt_types(schema) {
                        report(&mut self.mistakes, field, &why);
                    }
                    rules.push(parsed);
                }
                Err(error) => {
                    let causes = match error {
                        CompileError::UnknownFunction(_) => &mut self.mistakes,
                        _ => &mut self.causes,
                    };
                    report(causes, "rule", &error);
                    report(&mut self.left_out, "rule", &error);
                }
            }
        }
        rules
    }

    /// Checks that the keywords of a schema fit together.
    fn check_consistency(
        &mut self,
        schema: &Schema,
        json: &Value,
        path: &str,
        pos: SchemaPosition,
    ) {
        let type_path = format!("{path}.type");
        let is_type_optional = schema.int_or_string || schema.preserves_unknown_fields;
        match (schema.ty, pos) {
            (None, SchemaPosition::Root) if !schema.preserves_unknown_fields => {
                self.causes
                    .required(type_path, "must not be empty at the root");
            }
            (None, SchemaPosition::Items) if !is_type_optional => {
                self.causes
                    .required(type_path, "must not be empty for specified array items");
            }
            (None, _) if !is_type_optional => self
                .causes
                .required(type_path, "must not be empty for specified object fields"),
            (Some(other), SchemaPosition::Root) if other != Type::Object => {
                self.causes.invalid(
                    type_path,
                    &other.name().into(),
                    "must be object at the root",
                );
            }
            (Some(Type::Array), _) if schema.items.is_none() => {
                self.causes
                    .required(format!("{path}.items"), "must be specified");
            }
            _ => {}
        }
        if schema.is_embedded_resource && schema.ty != Some(Type::Object) {
            let detail = "must be object if x-kubernetes-embedded-resource is true";
            self.causes.required(format!("{path}.type"), detail);
        }
        if schema.additional_properties.is_some() && pos == SchemaPosition::Root {
            let path = format!("{path}.additionalProperties");
            self.causes.forbidden(path, "must not be used at the root");
        }
        if json["additionalProperties"].is_object() && !schema.properties.is_empty() {
            let detail = "additionalProperties and properties are mutual exclusive";
            self.causes
                .forbidden(format!("{path}.additionalProperties"), detail);
        }
        self.check_list_keys(schema, path);
        if schema.int_or_string && schema.preserves_unknown_fields {
            let path = format!("{path}.x-kubernetes-preserve-unknown-fields");
            let detail = "must be false if x-kubernetes-int-or-string is true";
            self.causes.invalid(path, &json!(true), detail);
        }
    }

    fn check_list_keys(&mut self, schema: &Schema, path: &str) {
        let Ownership::Map(keys) = &schema.ownership else {
            return;
        };
        let path = format!("{path}.x-kubernetes-list-map-keys");
        if keys.len() > LIST_KEYS_MAX {
            self.causes
                .too_many(&path, keys.len(), LIST_KEYS_MAX as u64);
        }
        let item = schema.items.as_deref();
        let default = |key: &String| item?.property(key)?.default.as_deref();
        let keys = keys.iter().take(LIST_KEYS_MAX);
        let names = keys.clone().map(|key| Value::from(&**key).to_string());
        let texts = names.chain(keys.filter_map(default).map(Value::to_string));
        if texts.map(|text| text.len()).sum::<usize>() > LIST_KEYS_BYTES_MAX {
            let detail = format!(
                "the names and defaults of these fields may have at most {LIST_KEYS_BYTES_MAX} bytes"
            );
            self.causes.forbidden(path, &detail);
        }
    }

    fn parse_type(&mut self, value: &Value, path: &str) -> Option<Type> {
        let name = value.as_str().unwrap_or_default();
        let found = Type::ALL.iter().find(|(type_name, _)| *type_name == name);
        if found.is_none() && !name.is_empty() || !value.is_string() {
            let names = Type::ALL.map(|(name, _)| name);
            self.causes.not_supported(path, value, &names);
        }
        found.map(|(_, ty)| *ty)
    }

    fn parse_properties(
        &mut self,
        value: &Value,
        path: &str,
        pos: SchemaPosition,
    ) -> Box<[(Box<str>, Schema)]> {
        let pos = child_position(pos, SchemaPosition::Field);
        if !value.is_object() && !value.is_null() {
            self.causes.invalid(path, value, "must be an object");
        }
        let members = value.as_object().into_iter().flatten();
        // A JSON `Map` iterates in key order, so the result is sorted by name.
        let properties = members.map(|(name, schema)| {
            let schema = self.parse(schema, &format!("{path}[{name}]"), pos);
            (name.as_str().into(), schema)
        });
        properties.collect()
    }

    /// Parses `additionalProperties`. `true` allows any values, and `false` none.
    fn parse_additional(&mut self, value: &Value, path: &str, pos: SchemaPosition) -> Schema {
        match value {
            Value::Bool(is_allowed) => Schema {
                nullable: true,
                preserves_unknown_fields: true,
                is_forbidden: !is_allowed,
                ..Schema::default()
            },
            value => self.parse(value, path, child_position(pos, SchemaPosition::Field)),
        }
    }

    fn parse_ownership(&mut self, members: &Map<String, Value>, path: &str) -> Ownership {
        let text = |name: &str| members.get(name).and_then(Value::as_str);
        let keys = members
            .get("x-kubernetes-list-map-keys")
            .and_then(Value::as_array);
        match (
            text("x-kubernetes-list-type"),
            text("x-kubernetes-map-type"),
        ) {
            (Some("set"), _) => Ownership::Set,
            (Some("map"), _) => {
                let keys = keys.into_iter().flatten().filter_map(Value::as_str);
                let keys: Vec<String> = keys.map(str::to_owned).collect();
                if keys.is_empty() {
                    let detail = "must not be empty if x-kubernetes-list-type is map";
                    self.causes
                        .required(format!("{path}.x-kubernetes-list-map-keys"), detail);
                }
                Ownership::Map(keys)
            }
            (Some("atomic"), _) | (None, Some("atomic")) => Ownership::Atomic,
            (None, None | Some("granular")) => Ownership::Default,
            (Some(other), _) => {
                let path = format!("{path}.x-kubernetes-list-type");
                self.causes
                    .not_supported(path, &other.into(), &["atomic", "map", "set"]);
                Ownership::Default
            }
            (None, Some(other)) => {
                let path = format!("{path}.x-kubernetes-map-type");
                self.causes
                    .not_supported(path, &other.into(), &["atomic", "granular"]);
                Ownership::Default
            }
        }
    }

    /// Parses one keyword that constrains the value. Returns false if it adds no constraint.
    fn parse_constraint(
        &mut self,
        constraints: &mut Constraints,
        name: &str,
        value: &Value,
        path: &str,
        siblings: &Map<String, Value>,
    ) -> bool {
        let is_set = |name: &str| siblings.get(name) == Some(&Value::Bool(true));
        let count = value.as_f64().map(|count| count as u64);
        match name {
            "required" => {
                let names = value.as_array().into_iter().flatten();
                constraints.required = names.filter_map(Value::as_str).map(str::to_owned).collect();
            }
            "enum" => {
                constraints.allowed = items(value).iter().map(without_zero_fraction).collect();
            }
            "format" => constraints.format = value.as_str().map(str::to_owned),
            "pattern" => match self.patterns.compile(value.as_str().unwrap_or_default()) {
                Ok(pattern) => {
                    if let Some(why) = &pattern.go_error {
                        self.mistakes.invalid(path, value, &pattern_error(why));
                    }
                    constraints.pattern = Some(pattern);
                }
                Err(why) => {
                    self.causes.invalid(path, value, &pattern_error(&why));
                    self.left_out.invalid(path, value, &pattern_error(&why));
                }
            },
            "minimum" => {
                constraints.minimum = value.as_f64().map(|min| (min, is_set("exclusiveMinimum")));
            }
            "maximum" => {
                constraints.maximum = value.as_f64().map(|max| (max, is_set("exclusiveMaximum")));
            }
            "multipleOf" => constraints.multiple_of = value.as_f64().filter(|factor| *factor > 0.0),
            "minLength" => constraints.length_bounds.0 = count,
            "maxLength" => constraints.length_bounds.1 = count,
            "minItems" => constraints.item_count_bounds.0 = count,
            "maxItems" => constraints.item_count_bounds.1 = count,
            "minProperties" => constraints.property_count_bounds.0 = count,
            "maxProperties" => constraints.property_count_bounds.1 = count,
            "allOf" => constraints.all_of = self.parse_subschemas(value, path),
            "anyOf" => constraints.any_of = self.parse_subschemas(value, path),
            "oneOf" => constraints.one_of = self.parse_subschemas(value, path),
            "not" => constraints.not = Some(self.parse(value, path, SchemaPosition::Subschema)),
            _ => return false,
        }
        true
    }

    fn parse_subschemas(&mut self, value: &Value, path: &str) -> Vec<Schema> {
        let schemas = items(value).iter().enumerate().map(|(index, item)| {
            self.parse(item, &format!("{path}[{index}]"), SchemaPosition::Subschema)
        });
        schemas.collect()
    }
}

fn pattern_error(why: &str) -> String {
    format!("must be a valid regular expression, but isn't: {why}")
}

/// Returns `child`, unless the parent is a subschema: the children of a subschema count as subschemas too.
fn child_position(parent: SchemaPosition, child: SchemaPosition) -> SchemaPosition {
    match parent {
        SchemaPosition::Subschema => parent,
        _ => child,
    }
}

fn is_unset(value: &Value) -> bool {
    matches!(value, Value::Null | Value::Bool(false)) || value == ""
}

/// Whether this is an item of `anyOf: [{type: integer}, {type: string}]`, which is allowed for int-or-string values.
fn is_int_or_string_subschema(members: &Map<String, Value>, path: &str) -> bool {
    let last_segment = path.rsplit('.').next().unwrap_or_default();
    let ty = members.get("type").and_then(Value::as_str);
    last_segment.starts_with("anyOf[")
        && members.len() == 1
        && matches!(ty, Some("integer" | "string"))
}
