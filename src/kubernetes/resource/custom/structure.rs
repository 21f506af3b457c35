//! [`Schema`]: the structural schema of a custom resource.
//!
//! A structural schema declares each field and its type once, outside of `allOf`, `anyOf`, `oneOf` and `not`. (The
//! schemas inside these four keywords are called *subschemas*.) With this restriction, the server can tell which fields
//! of an object are unknown. Titles, descriptions and examples are not kept here; `discovery` takes them from the JSON
//! of the CustomResourceDefinition.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::Value;

use super::pattern::Pattern;
use super::rule::Rule;

/// The schema of a value, including the schemas of its fields and items.
#[expect(
    clippy::struct_excessive_bools,
    reason = "each is a separate schema keyword"
)]
#[derive(Debug, Default)]
pub struct Schema {
    /// The JSON type; `None` in a subschema, and where any type is allowed.
    pub(crate) ty: Option<Type>,
    pub(super) nullable: bool,
    pub(crate) int_or_string: bool,
    pub(super) preserves_unknown_fields: bool,
    /// Whether the value is a whole Kubernetes object (`x-kubernetes-embedded-resource`).
    pub(crate) is_embedded_resource: bool,
    /// Whether this is the schema of the custom resource itself.
    pub(crate) is_root: bool,
    /// Whether no value is allowed. That is the schema of a map's values with `additionalProperties: false`.
    pub(super) is_forbidden: bool,
    /// Sorted by name.
    pub(crate) properties: Box<[(Box<str>, Schema)]>,
    /// `additionalProperties`: the schema of the values in a map.
    pub(crate) additional_properties: Option<Box<Schema>>,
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
    /// Whether this schema or a nested one gives its values a type in CEL that JSON does not have.
    pub(crate) has_cel_types: bool,
    /// `None` if the value has no constraints, as is the case for most fields.
    pub(super) constraints: Option<Box<Constraints>>,
}

/// A JSON type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Type {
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

impl Schema {
    /// Whether the predicate holds for any direct child of this schema.
    pub(super) fn any_child(&self, predicate: impl Fn(&Self) -> bool) -> bool {
        let properties = self.properties.iter().map(|(_, schema)| schema);
        let other_children = [&self.items, &self.additional_properties];
        let other_children = other_children
            .into_iter()
            .filter_map(|schema| schema.as_deref());
        properties.chain(other_children).any(predicate)
    }

    /// The keyword `format`.
    pub(crate) fn format(&self) -> Option<&str> {
        self.constraints.as_ref()?.format.as_deref()
    }

    /// The schema of the field at a path such as `.spec.labels['a.b']`.
    pub(super) fn at_path(&self, path: &str) -> Option<&Self> {
        let (mut schema, mut rest) = (self, path);
        while !rest.is_empty() {
            let name;
            (name, rest) = if let Some(quoted) = rest.strip_prefix("['") {
                quoted.split_once("']")?
            } else {
                let inner = rest.strip_prefix('.')?;
                inner.split_at(inner.find(['.', '[']).unwrap_or(inner.len()))
            };
            schema = schema.member(name)?;
        }
        Some(schema)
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
