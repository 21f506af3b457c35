//! [`ValueType`]: the type information that server-side apply needs, for built-in kinds and custom resources. The type
//! of a value says whether managers own the value as a whole (it is atomic), or own its fields or items separately.

use serde_json::{Map, Value};

use crate::custom::structure::{self, Schema};
use crate::kinds::info::KindInfo;
use crate::plan::codec::write_text;
use crate::schema::json::without_zero_fraction;
use crate::schema::{self, Ownership, Shape, Type};

/// The type of a value, as far as server-side apply needs it.
#[derive(Clone, Copy, Debug)]
pub enum ValueType<'a> {
    /// An object with these fields.
    Object(&'static Type),
    /// Any other value of a built-in kind: a scalar, a list, a map or an atomic object.
    Value(Shape, Ownership),
    /// A value of a custom resource.
    Custom(&'a Schema),
    /// The type is unknown: maps are merged, and lists are replaced.
    Any,
}

/// How the items of a list are identified.
#[derive(Clone, Copy, Debug)]
pub(super) enum ListType<'a> {
    /// Items are not identified; the list is owned as a whole.
    Atomic,
    /// Each item is identified by its value.
    Set,
    /// Each item is identified by these key fields.
    Map(KeyNames<'a>),
}

/// The names of the key fields of a list: joined by commas for built-in kinds, or as a slice for custom resources.
#[derive(Clone, Copy, Debug)]
pub(super) enum KeyNames<'a> {
    Joined(&'static str),
    Slice(&'a [String]),
}

impl<'a> ValueType<'a> {
    /// The type of a whole object of this kind, such as a Deployment.
    pub fn of(kind: &KindInfo<'a>) -> Self {
        match kind.rules.custom {
            Some(resource) => Self::Custom(resource.schema()),
            None => schema::root(&kind.api_version(), kind.kind).map_or(Self::Any, Self::Object),
        }
    }

    /// The type of a member of an object.
    pub(super) fn member(self, name: &str) -> Self {
        match self {
            Self::Object(object_type) => object_type.field(name).map_or(Self::Any, |field| {
                Self::of_field(field.shape, field.ownership)
            }),
            Self::Value(shape @ (Shape::Map(_) | Shape::MapOfLists(_)), _) => {
                Self::of_field(shape.element(), Ownership::Default)
            }
            Self::Custom(schema) => match schema.member(name) {
                Some(member) => Self::Custom(member),
                None if name == "metadata" => Self::Object(schema::metadata()),
                None => Self::Any,
            },
            Self::Value(..) | Self::Any => Self::Any,
        }
    }

    /// The type of a field of a built-in kind.
    fn of_field(shape: Shape, ownership: Ownership) -> Self {
        match (shape, shape.object()) {
            (Shape::One(_), Some(object_type))
                if ownership != Ownership::Atomic && !object_type.atomic =>
            {
                Self::Object(object_type)
            }
            (Shape::One(_), _) => Self::Value(shape, Ownership::Atomic),
            _ => Self::Value(shape, ownership),
        }
    }

    /// The type of a list's items.
    pub(super) fn item(self) -> Self {
        match self {
            Self::Value(shape, _) => Self::of_field(shape.element(), Ownership::Default),
            Self::Custom(schema) => schema.items.as_deref().map_or(Self::Any, Self::Custom),
            Self::Object(_) | Self::Any => Self::Any,
        }
    }

    /// The type of the member or item that `step` selects. A step is one key in `FieldsV1`, such as `f:spec`.
    pub(super) fn at_step(self, step: &str) -> Self {
        step.strip_prefix("f:")
            .map_or_else(|| self.item(), |name| self.member(name))
    }

    /// Whether the type declares a field with this name. The keys of a map are not declared.
    pub(super) fn declares(self, name: &str) -> bool {
        match self {
            Self::Object(object_type) => object_type.field(name).is_some(),
            Self::Custom(schema) => schema.property(name).is_some() || name == "metadata",
            Self::Value(..) | Self::Any => false,
        }
    }

    /// The members that Kubernetes' Go types always have, sorted by name, with their zero values.
    pub(super) fn zero_members(self) -> impl Iterator<Item = (&'static str, Value)> {
        let object_type = match self {
            Self::Object(object_type) => Some(object_type),
            _ => None,
        };
        object_type.into_iter().flat_map(schema::always::zeros)
    }

    /// Adds the [`Self::zero_members`]. They are then present both before and after a write, so they do not count as
    /// changed, and no manager becomes their owner.
    pub(super) fn add_zero_values(self, value: &mut Value) {
        match value {
            Value::Object(members) => {
                for (name, zero) in self.zero_members() {
                    members.entry(name).or_insert(zero);
                }
                for (name, value) in members {
                    self.member(name).add_zero_values(value);
                }
            }
            Value::Array(items) => items
                .iter_mut()
                .for_each(|item| self.item().add_zero_values(item)),
            _ => {}
        }
    }

    /// Whether an object is owned as a whole.
    pub(super) fn is_atomic(self) -> bool {
        match self {
            Self::Value(_, ownership) => ownership == Ownership::Atomic,
            Self::Custom(schema) => schema.ownership == structure::Ownership::Atomic,
            Self::Object(_) | Self::Any => false,
        }
    }

    /// How the items of a list are identified.
    pub(super) fn list(self) -> ListType<'a> {
        match self {
            Self::Value(_, Ownership::Set) => ListType::Set,
            Self::Value(_, Ownership::Map(keys)) => ListType::Map(KeyNames::Joined(keys)),
            Self::Custom(schema) => match &schema.ownership {
                structure::Ownership::Set => ListType::Set,
                structure::Ownership::Map(keys) => ListType::Map(KeyNames::Slice(keys)),
                _ => ListType::Atomic,
            },
            _ => ListType::Atomic,
        }
    }

    /// The `FieldsV1` step that selects a list item, such as `k:{"name":"web"}`; `None` if the list is atomic.
    pub(super) fn item_step(self, item: &Value) -> Option<String> {
        match self.list() {
            ListType::Atomic => None,
            ListType::Set => Some(format!("v:{}", without_zero_fraction(item))),
            // Nearly all lists have one key, which is a name.
            ListType::Map(KeyNames::Joined(name)) if item[name].is_string() => {
                let text = item[name].as_str()?;
                let mut step = Vec::with_capacity(name.len() + text.len() + 16);
                for part in [&br#"k:{""#[..], name.as_bytes(), br#"":"#] {
                    step.extend_from_slice(part);
                }
                write_text(&mut step, text);
                step.push(b'}');
                String::from_utf8(step).ok()
            }
            ListType::Map(keys) => {
                let key_field = |name: &str| {
                    let value = item
                        .get(name)
                        .map(without_zero_fraction)
                        .or_else(|| self.item().default_key_value(name));
                    Some((name.to_owned(), value?))
                };
                let keys: Map<String, Value> = match keys {
                    KeyNames::Joined(names) => names.split(',').filter_map(key_field).collect(),
                    KeyNames::Slice(names) => {
                        names.iter().filter_map(|name| key_field(name)).collect()
                    }
                };
                Some(format!("k:{}", Value::Object(keys)))
            }
        }
    }

    /// The default for a key field that a list item does not set.
    fn default_key_value(self, name: &str) -> Option<Value> {
        match self {
            Self::Custom(schema) => schema.property(name)?.default.as_deref().cloned(),
            // In built-in kinds, two key fields are optional: the protocol of a port, and the name of an image pull secret.
            _ => match name {
                "protocol" => Some("TCP".into()),
                "name" => Some("".into()),
                _ => None,
            },
        }
    }
}
