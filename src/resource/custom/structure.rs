//! [`Schema`]: the structural schema of a custom resource. This file parses and validates it from `openAPIV3Schema`.
//!
//! A structural schema declares each field and its type once, outside of `allOf`, `anyOf`, `oneOf` and `not`. (The
//! schemas inside these four keywords are called *subschemas*.) With this restriction, the server can tell which fields
//! of an object are unknown. Error messages are the same as in Kubernetes. Titles, descriptions and examples are not
//! kept here; `discovery` takes them from the JSON of the CustomResourceDefinition.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::{Map, Value, json};

use super::pattern::{Pattern, Patterns};
use super::rule::Rule;
use crate::cel::CompileError;
use crate::schema::json::without_zero_fraction;
use crate::validate::Causes;

/// The maximum number of fields in `x-kubernetes-list-map-keys`. The limit keeps comparisons of list items cheap.
const LIST_KEYS_MAX: usize = 16;
/// The maximum total size, in bytes, of the names and defaults of a list's key fields, as JSON. They are copied for each item.
const LIST_KEYS_BYTES_MAX: usize = 256;
/// Warnings mention at most this many unknown fields, and at most this many unchecked CEL rules.
const WARNINGS_MAX: usize = 100;

/// The schema of a value, including the schemas of its fields and items.
#[expect(
    clippy::struct_excessive_bools,
    reason = "each is a separate schema keyword"
)]
#[derive(Debug, Default)]
pub struct Schema {
    /// The JSON type; `None` in a subschema, and where any type is allowed.
    pub(super) ty: Option<Type>,
    pub(super) nullable: bool,
    pub(super) int_or_string: bool,
    pub(super) preserves_unknown_fields: bool,
    /// Whether the value is a whole Kubernetes object (`x-kubernetes-embedded-resource`).
    pub(super) is_embedded_resource: bool,
    /// Sorted by name.
    pub(super) properties: Box<[(Box<str>, Schema)]>,
    /// `additionalProperties`: the schema of the values in a map.
    pub(super) additional_properties: Option<Box<Schema>>,
    pub(crate) items: Option<Box<Schema>>,
    pub(crate) default: Option<Box<Value>>,
    /// The indexes of the properties that have a default.
    pub(super) indexes_with_default: Box<[usize]>,
    /// Roughly how many bytes the defaults of the properties add to an empty object. `cost.rs` sets this field.
    pub(super) defaults_bytes: usize,
    /// Whether any nested schema has a default.
    pub(super) has_defaults: bool,
    pub(crate) ownership: Ownership,
    /// `x-kubernetes-validations`.
    pub(super) cel_rules: Vec<Rule>,
    /// Whether this schema or a nested one has CEL rules.
    pub(super) has_cel_rules: bool,
    /// `None` if the value has no constraints, as is the case for most fields.
    pub(super) constraints: Option<Box<Constraints>>,
}

/// A JSON type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Type {
    Array,
    Boolean,
    Integer,
    Number,
    Object,
    String,
}

impl Type {
    pub(super) const ALL: [(&'static str, Self); 6] = [
        ("array", Self::Array),
        ("boolean", Self::Boolean),
        ("integer", Self::Integer),
        ("number", Self::Number),
        ("object", Self::Object),
        ("string", Self::String),
    ];

    pub(super) fn name(self) -> &'static str {
        let found = Self::ALL.iter().find(|(_, ty)| *ty == self);
        found.map_or("", |(name, _)| name)
    }
}

/// How server-side apply tracks the owners of a list or map (`x-kubernetes-list-type`, `x-kubernetes-map-type`).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Ownership {
    /// A list is owned as a whole; each entry of a map is owned separately.
    #[default]
    Default,
    /// The whole list or map has one owner.
    Atomic,
    /// The list is a set of scalars. Each item is owned separately.
    Set,
    /// The items of the list are objects that these fields identify. Each item is owned separately.
    Map(Vec<String>),
}

impl Ownership {
    /// The key that identifies an item in its list; `None` if the list has no keys.
    pub(super) fn item_key(&self, item: &Value) -> Option<Value> {
        match self {
            Self::Set => Some(item.clone()),
            Self::Map(keys) => {
                let keys = keys.iter().map(|key| (key.clone(), item[key].clone()));
                Some(keys.collect())
            }
            Self::Default | Self::Atomic => None,
        }
    }

    /// Pairs each item with its previous value in the old list `before`. An item without a key is paired with `None`.
    pub(super) fn zip_with_old<'a>(
        &'a self,
        items: &'a [Value],
        before: Option<&'a Value>,
    ) -> impl Iterator<Item = (&'a Value, Option<&'a Value>)> {
        let item_key = |item| Some(self.item_key(item)?.to_string());
        let old_items = before.and_then(Value::as_array).into_iter().flatten();
        let old_items = old_items.filter_map(|item| Some((item_key(item)?, item)));
        let old_items: BTreeMap<_, _> = old_items.collect();
        let find = move |item| old_items.get(&item_key(item)?).copied();
        items.iter().map(move |item| (item, find(item)))
    }
}

/// The OpenAPI keywords that restrict a value. Each `*_bounds` field is a pair of (minimum, maximum).
#[derive(Debug, Default)]
pub(super) struct Constraints {
    pub required: Vec<String>,
    /// The values that the keyword `enum` allows.
    pub allowed: Vec<Value>,
    pub format: Option<String>,
    pub pattern: Option<Arc<Pattern>>,
    /// The minimum, and whether it is exclusive.
    pub minimum: Option<(f64, bool)>,
    /// The maximum, and whether it is exclusive.
    pub maximum: Option<(f64, bool)>,
    pub multiple_of: Option<f64>,
    pub length_bounds: (Option<u64>, Option<u64>),
    pub item_count_bounds: (Option<u64>, Option<u64>),
    pub property_count_bounds: (Option<u64>, Option<u64>),
    pub all_of: Vec<Schema>,
    pub any_of: Vec<Schema>,
    pub one_of: Vec<Schema>,
    pub not: Option<Schema>,
}

/// Schema keywords that are allowed but do not constrain values.
const DOC_KEYWORDS: [&str; 6] = [
    "description",
    "example",
    "externalDocs",
    "title",
    "$schema",
    "id",
];
/// Schema keywords that Kubernetes forbids for custom resources.
const FORBIDDEN_KEYWORDS: [&str; 6] = [
    "$ref",
    "additionalItems",
    "definitions",
    "dependencies",
    "deprecated",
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
    /// The paths of unknown schema keywords. These keywords are ignored.
    pub unknown_fields: Vec<String>,
    /// CEL rules that are not checked because they call an unknown function, each with the function's name.
    pub unchecked_rules: Vec<String>,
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
                    schema.additional_properties = self.parse_additional(value, &key_path(), pos);
                }
                "default" => schema.default = Some(Box::new(without_zero_fraction(value))),
                "x-kubernetes-validations" => {
                    schema.cel_rules = self.parse_cel_rules(value, &key_path());
                }
                "uniqueItems" if *value == json!(true) => {
                    let detail = "uniqueItems cannot be set to true since the runtime complexity becomes quadratic";
                    self.causes.forbidden(key_path(), detail);
                }
                name if FORBIDDEN_KEYWORDS.contains(&name) => {
                    self.causes
                        .forbidden(key_path(), &format!("{name} is not supported"));
                }
                name if name.starts_with("x-kubernetes-") || DOC_KEYWORDS.contains(&name) => {}
                "nullable" | "uniqueItems" => {}
                _ => {
                    has_constraints |=
                        self.parse_constraint(&mut constraints, name, value, &key_path(), members);
                }
            }
        }
        if has_constraints {
            schema.constraints = Some(Box::new(constraints));
        }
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
            self.check_consistency(&schema, path, pos);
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

    fn parse_cel_rules(&mut self, value: &Value, path: &str) -> Vec<Rule> {
        let mut rules = Vec::new();
        for (index, rule) in value.as_array().into_iter().flatten().enumerate() {
            match Rule::parse(rule, &mut self.patterns) {
                Ok(rule) => rules.push(rule),
                Err(CompileError::UnknownFunction(name)) => {
                    if self.unchecked_rules.len() < WARNINGS_MAX {
                        let warning = format!("{path}[{index}]: function {name:?}");
                        self.unchecked_rules.push(warning);
                    }
                }
                Err(error) => {
                    let detail = format!("compilation failed: {error}");
                    self.causes
                        .invalid(format!("{path}[{index}].rule"), &rule["rule"], &detail);
                }
            }
        }
        rules
    }

    /// Checks that the keywords of a schema fit together.
    fn check_consistency(&mut self, schema: &Schema, path: &str, pos: SchemaPosition) {
        let type_path = format!("{path}.type");
        let is_type_optional = schema.int_or_string || schema.preserves_unknown_fields;
        match (schema.ty, pos) {
            (None, SchemaPosition::Root) => {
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
        if schema.additional_properties.is_some() && !schema.properties.is_empty() {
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
        let items = schema.items.as_deref();
        let default = |key: &String| items?.property(key)?.default.as_deref();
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

    /// Parses `additionalProperties`. `true` allows any values; `false` is the same as omitting the keyword.
    fn parse_additional(
        &mut self,
        value: &Value,
        path: &str,
        pos: SchemaPosition,
    ) -> Option<Box<Schema>> {
        match value {
            Value::Bool(false) => None,
            Value::Bool(true) => Some(Box::new(Schema {
                preserves_unknown_fields: true,
                ..Schema::default()
            })),
            value => Some(Box::new(self.parse(
                value,
                path,
                child_position(pos, SchemaPosition::Field),
            ))),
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
        match name {
            "required" => {
                let names = value.as_array().into_iter().flatten();
                constraints.required = names.filter_map(Value::as_str).map(str::to_owned).collect();
            }
            "enum" => constraints.allowed = value.as_array().cloned().unwrap_or_default(),
            "format" => constraints.format = value.as_str().map(str::to_owned),
            "pattern" => match self.patterns.compile(value.as_str().unwrap_or_default()) {
                Ok(pattern) => constraints.pattern = Some(pattern),
                Err(why) => {
                    let detail = format!("must be a valid regular expression, but isn't: {why}");
                    self.causes.invalid(path, value, &detail);
                }
            },
            "minimum" => {
                constraints.minimum = value.as_f64().map(|min| (min, is_set("exclusiveMinimum")));
            }
            "maximum" => {
                constraints.maximum = value.as_f64().map(|max| (max, is_set("exclusiveMaximum")));
            }
            "exclusiveMinimum" | "exclusiveMaximum" => return false,
            "multipleOf" => constraints.multiple_of = value.as_f64().filter(|factor| *factor > 0.0),
            "minLength" => constraints.length_bounds.0 = value.as_u64(),
            "maxLength" => constraints.length_bounds.1 = value.as_u64(),
            "minItems" => constraints.item_count_bounds.0 = value.as_u64(),
            "maxItems" => constraints.item_count_bounds.1 = value.as_u64(),
            "minProperties" => constraints.property_count_bounds.0 = value.as_u64(),
            "maxProperties" => constraints.property_count_bounds.1 = value.as_u64(),
            "allOf" => constraints.all_of = self.parse_subschemas(value, path),
            "anyOf" => constraints.any_of = self.parse_subschemas(value, path),
            "oneOf" => constraints.one_of = self.parse_subschemas(value, path),
            "not" => constraints.not = Some(self.parse(value, path, SchemaPosition::Subschema)),
            _ => {
                if self.unknown_fields.len() < WARNINGS_MAX {
                    self.unknown_fields.push(path.to_owned());
                }
                return false;
            }
        }
        true
    }

    fn parse_subschemas(&mut self, value: &Value, path: &str) -> Vec<Schema> {
        let items = value.as_array().into_iter().flatten().enumerate();
        let schemas = items.map(|(index, item)| {
            self.parse(item, &format!("{path}[{index}]"), SchemaPosition::Subschema)
        });
        schemas.collect()
    }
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

impl Schema {
    /// Whether the predicate holds for any direct child of this schema.
    fn any_child(&self, predicate: impl Fn(&Self) -> bool) -> bool {
        let properties = self.properties.iter().map(|(_, schema)| schema);
        let other_children = [&self.items, &self.additional_properties];
        let other_children = other_children
            .into_iter()
            .filter_map(|schema| schema.as_deref());
        properties.chain(other_children).any(predicate)
    }

    /// The schema of a field that is declared in `properties`.
    pub(crate) fn property(&self, name: &str) -> Option<&Self> {
        let index = self
            .properties
            .binary_search_by(|(other, _)| (**other).cmp(name))
            .ok()?;
        Some(&self.properties[index].1)
    }

    /// The schema of a field; for an undeclared field, the schema of `additionalProperties`.
    pub(crate) fn member(&self, name: &str) -> Option<&Self> {
        self.property(name)
            .or(self.additional_properties.as_deref())
    }
}
