//! [`Type`]: what is known about a value before an expression runs, and the types that each function takes and returns.

use std::collections::BTreeMap;
use std::fmt;
use std::rc::Rc;
use std::sync::LazyLock;

use crate::custom::structure::{self, Schema};

/// The signatures of each operator and function: the types of its arguments, and the type of its result.
type Signatures = BTreeMap<&'static str, Vec<(Vec<&'static str>, &'static str)>>;

static SIGNATURES: LazyLock<Signatures> = LazyLock::new(|| {
    let mut signatures = Signatures::new();
    let lines = include_str!("signatures.txt").lines();
    for line in lines.filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let (names, types) = line.split_once(':').expect("each signature has names");
        let (arguments, result) = types
            .split_once(" -> ")
            .expect("each signature has a result");
        for name in names.split(' ') {
            let signature = (arguments.split_whitespace().collect(), result);
            signatures.entry(name).or_default().push(signature);
        }
    }
    signatures
});

/// The placeholders in a signature.
const PLACEHOLDERS: [&str; 3] = ["T", "K", "V"];

/// Whether there is a function with this name.
pub(super) fn is_function(name: &str) -> bool {
    SIGNATURES.contains_key(name)
}

/// The type of a value.
#[derive(Clone, Debug)]
pub(crate) enum Type<'s> {
    /// The type is known only when the expression runs. It fits everywhere.
    Dyn,
    /// A type without parts, such as `int` or `URL`.
    Named(&'static str),
    List(Rc<Self>),
    /// The types of the keys and of the values. The first has no parts, so a type's size is linear in its depth.
    Map(Rc<Self>, Rc<Self>),
    Optional(Rc<Self>),
    /// An object with the fields of this schema.
    Object(&'s Schema),
    /// An object with these fields.
    Record(Rc<BTreeMap<String, Self>>),
}

impl<'s> Type<'s> {
    pub(crate) const BOOL: Self = Self::Named("bool");
    pub(crate) const STRING: Self = Self::Named("string");

    /// The type of the values of a schema.
    pub(crate) fn of(schema: &'s Schema) -> Self {
        let inner = |schema: &'s Schema| Rc::new(Self::of(schema));
        match (schema.ty, &schema.items, &schema.additional_properties) {
            _ if schema.int_or_string => Self::Dyn,
            (Some(structure::Type::Array), Some(items), _) => Self::List(inner(items)),
            (Some(structure::Type::Object), _, Some(values)) if schema.properties.is_empty() => {
                Self::Map(Rc::new(Self::STRING), inner(values))
            }
            (Some(structure::Type::Object), ..) => Self::Object(schema),
            _ => scalar_name(schema).map_or(Self::Dyn, Self::Named),
        }
    }

    pub(crate) fn record<'n>(fields: impl IntoIterator<Item = (&'n str, Self)>) -> Self {
        let fields = fields.into_iter().map(|(name, ty)| (name.to_owned(), ty));
        Self::Record(Rc::new(fields.collect()))
    }

    pub(super) fn map(key: &Self, value: Self) -> Self {
        Self::Map(Rc::new(key.without_parts()), Rc::new(value))
    }

    /// The same type if it has no parts, otherwise [`Self::Dyn`].
    pub(crate) fn without_parts(&self) -> Self {
        match self {
            Self::Named(name) => Self::Named(name),
            _ => Self::Dyn,
        }
    }

    /// The type of a field.
    pub(super) fn field(&self, name: &str) -> Result<Self, String> {
        let found = match self {
            Self::Dyn => Some(Self::Dyn),
            Self::Map(_, value) => Some((**value).clone()),
            Self::Optional(inner) => Some(Self::Optional(Rc::new(inner.field(name)?))),
            Self::Record(fields) => fields.get(name).cloned(),
            Self::Object(schema) => match name {
                "apiVersion" | "kind" if schema.is_root || schema.is_embedded_resource => {
                    Some(Self::STRING)
                }
                "metadata" if schema.is_root => {
                    let fields = ["name", "generateName"].map(|name| (name, Self::STRING));
                    Some(Self::record(fields))
                }
                "metadata" if schema.is_embedded_resource => Some(Self::Dyn),
                _ => schema.member(name).map(Self::of),
            },
            Self::Named(_) | Self::List(_) => {
                return Err(format!("type '{self}' does not support field selection"));
            }
        };
        found.ok_or_else(|| format!("undefined field '{name}'"))
    }

    /// The type that covers both; `None` if no value can have both types.
    pub(crate) fn join(&self, other: &Self) -> Option<Self> {
        Some(match (self, other) {
            (Self::Named(a), Self::Named(b)) if a == b => self.clone(),
            (Self::List(a), Self::List(b)) => Self::List(Rc::new(a.join(b)?)),
            (Self::Optional(a), Self::Optional(b)) => Self::Optional(Rc::new(a.join(b)?)),
            (Self::Map(a_key, a), Self::Map(b_key, b)) => {
                Self::map(&a_key.join(b_key)?, a.join(b)?)
            }
            (Self::Object(a), Self::Object(b)) if std::ptr::eq(*a, *b) => self.clone(),
            (Self::Dyn, _)
            | (_, Self::Dyn)
            | (Self::Object(_) | Self::Record(_), Self::Object(_) | Self::Record(_)) => Self::Dyn,
            _ => return None,
        })
    }

    /// The type of the result of a call.
    pub(super) fn of_call(name: &str, arguments: &[Self]) -> Result<Self, String> {
        let signatures = SIGNATURES.get(name).into_iter().flatten();
        let mut results = signatures.filter_map(|(parameters, result)| {
            let mut bindings = Bindings::default();
            let mut pairs = parameters.iter().zip(arguments);
            let fits = *parameters == ["..."]
                || parameters.len() == arguments.len()
                    && pairs.all(|(parameter, argument)| bindings.bind(parameter, argument));
            fits.then(|| bindings.resolve(result))
        });
        let Some(first) = results.next() else {
            let types: Vec<String> = arguments.iter().map(Self::to_string).collect();
            let types = types.join(", ");
            return Err(format!(
                "found no matching overload for '{name}' applied to '({types})'"
            ));
        };
        Ok(results.fold(first, |all, next| all.join(&next).unwrap_or(Self::Dyn)))
    }
}

impl fmt::Display for Type<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Dyn => f.write_str("dyn"),
            Self::Named(name) => f.write_str(name),
            Self::List(item) => write!(f, "list({item})"),
            Self::Map(key, value) => write!(f, "map({key}, {value})"),
            Self::Optional(inner) => write!(f, "optional_type({inner})"),
            Self::Object(_) | Self::Record(_) => f.write_str("object"),
        }
    }
}

/// The name of CEL's type for the values of a schema; `None` unless they are scalars.
pub(super) fn scalar_name(schema: &Schema) -> Option<&'static str> {
    Some(match (schema.ty?, schema.format()) {
        (structure::Type::Boolean, _) => "bool",
        (structure::Type::Integer, _) => "int",
        (structure::Type::Number, _) => "double",
        (structure::Type::String, Some("byte")) => "bytes",
        (structure::Type::String, Some("duration")) => "duration",
        (structure::Type::String, Some("date" | "date-time")) => "timestamp",
        (structure::Type::String, _) => "string",
        (structure::Type::Array | structure::Type::Object, _) => return None,
    })
}

/// Splits a type of a signature, such as `list(T)`, into its name and the text in its brackets.
fn split(parameter: &'static str) -> (&'static str, &'static str) {
    let parts = parameter
        .strip_suffix(')')
        .and_then(|text| text.split_once('('));
    parts.unwrap_or((parameter, ""))
}

/// The types that the [`PLACEHOLDERS`] of a signature stand for in one call.
#[derive(Default)]
struct Bindings<'s>([Option<Type<'s>>; 3]);

impl<'s> Bindings<'s> {
    /// Whether the argument fits one of the alternatives in `parameter`.
    fn bind(&mut self, parameter: &'static str, argument: &Type<'s>) -> bool {
        let mut alternatives = parameter.split('|');
        alternatives.any(|alternative| self.bind_one(alternative, argument))
    }

    fn bind_one(&mut self, parameter: &'static str, argument: &Type<'s>) -> bool {
        if let Some(index) = PLACEHOLDERS.iter().position(|name| *name == parameter) {
            let bound = &mut self.0[index];
            *bound = bound
                .as_ref()
                .map_or_else(|| Some(argument.clone()), |bound| bound.join(argument));
            return bound.is_some();
        }
        match (split(parameter), argument) {
            ((_, parts), Type::Dyn) => {
                let mut parts = parts.split_terminator(',');
                parts.all(|part| self.bind_one(part, argument))
            }
            ((name, _), Type::Named(actual)) => name == *actual,
            (("list", inner), Type::List(actual))
            | (("optional", inner), Type::Optional(actual)) => self.bind_one(inner, actual),
            (("map", _), Type::Map(key, value)) => {
                self.bind_one("K", key) && self.bind_one("V", value)
            }
            _ => false,
        }
    }

    fn resolve(&self, result: &'static str) -> Type<'s> {
        if let Some(index) = PLACEHOLDERS.iter().position(|name| *name == result) {
            return self.0[index].clone().unwrap_or(Type::Dyn);
        }
        match split(result) {
            ("dyn", _) => Type::Dyn,
            ("list", inner) => Type::List(Rc::new(self.resolve(inner))),
            ("optional", inner) => Type::Optional(Rc::new(self.resolve(inner))),
            (name, parts) => match parts.split_once(',') {
                Some((key, value)) => Type::map(&self.resolve(key), self.resolve(value)),
                None => Type::Named(name),
            },
        }
    }
}
