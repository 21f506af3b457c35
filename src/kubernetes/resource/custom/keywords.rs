//! The keywords of a schema (the fields of Kubernetes' `JSONSchemaProps`), with their types and their tags in protobuf.
//!
//! The table of built-in types (`schema/table.txt`) cannot describe them, because some have several forms: `items` is a
//! schema or a list of schemas. It has the whole schema as one raw value, and leaves its content to this file.

use std::fmt::Write as _;

use serde_json::Value;

use crate::schema::Field;
use Count::{List, Map, One};
use Kind::{
    Flag, Integer, Json, Number, Object, OptionalFlag, OptionalText, Schema, SchemaOr, Text,
};

/// A name, a tag in protobuf, and the type of the value.
pub(crate) struct Keyword(pub &'static str, pub u32, pub Count, pub Kind);

/// How many values a keyword has.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Count {
    One,
    List,
    Map,
}

/// The type of a keyword's values.
#[derive(Clone, Copy)]
pub(crate) enum Kind {
    /// A string; `""` means the same as absent.
    Text,
    OptionalText,
    /// A boolean; `false` means the same as absent.
    Flag,
    OptionalFlag,
    Integer,
    Number,
    /// Any value.
    Json,
    Object(&'static [Keyword]),
    Schema,
    /// A schema, or a value of another type. In protobuf, it is a message with these two fields.
    SchemaOr(&'static [Keyword; 2]),
}

/// The name of the field of a [`Kind::SchemaOr`] that holds the schema.
pub(crate) const AS_SCHEMA: &str = "schema";
/// The name of the other field.
pub(crate) const AS_OTHER: &str = "other";

const SCHEMA_OR_LIST: Kind = SchemaOr(&[
    Keyword(AS_SCHEMA, 1, One, Schema),
    Keyword(AS_OTHER, 2, List, Schema),
]);
const SCHEMA_OR_FLAG: Kind = SchemaOr(&[
    Keyword(AS_SCHEMA, 2, One, Schema),
    Keyword(AS_OTHER, 1, One, OptionalFlag),
]);
const SCHEMA_OR_NAMES: Kind = SchemaOr(&[
    Keyword(AS_SCHEMA, 1, One, Schema),
    Keyword(AS_OTHER, 2, List, Text),
]);

const EXTERNAL_DOCS: Kind = Object(&[
    Keyword("description", 1, One, Text),
    Keyword("url", 2, One, Text),
]);

const RULE: Kind = Object(&[
    Keyword("rule", 1, One, Text),
    Keyword("message", 2, One, Text),
    Keyword("messageExpression", 3, One, Text),
    Keyword("reason", 4, One, OptionalText),
    Keyword("fieldPath", 5, One, Text),
    Keyword("optionalOldSelf", 6, One, OptionalFlag),
]);

/// The keywords of a schema.
pub(crate) const SCHEMA: &[Keyword] = &[
    Keyword("id", 1, One, Text),
    Keyword("$schema", 2, One, Text),
    Keyword("$ref", 3, One, OptionalText),
    Keyword("description", 4, One, Text),
    Keyword("type", 5, One, Text),
    Keyword("format", 6, One, Text),
    Keyword("title", 7, One, Text),
    Keyword("default", 8, One, Json),
    Keyword("maximum", 9, One, Number),
    Keyword("exclusiveMaximum", 10, One, Flag),
    Keyword("minimum", 11, One, Number),
    Keyword("exclusiveMinimum", 12, One, Flag),
    Keyword("maxLength", 13, One, Integer),
    Keyword("minLength", 14, One, Integer),
    Keyword("pattern", 15, One, Text),
    Keyword("maxItems", 16, One, Integer),
    Keyword("minItems", 17, One, Integer),
    Keyword("uniqueItems", 18, One, Flag),
    Keyword("multipleOf", 19, One, Number),
    Keyword("enum", 20, List, Json),
    Keyword("maxProperties", 21, One, Integer),
    Keyword("minProperties", 22, One, Integer),
    Keyword("required", 23, List, Text),
    Keyword("items", 24, One, SCHEMA_OR_LIST),
    Keyword("allOf", 25, List, Schema),
    Keyword("oneOf", 26, List, Schema),
    Keyword("anyOf", 27, List, Schema),
    Keyword("not", 28, One, Schema),
    Keyword("properties", 29, Map, Schema),
    Keyword("additionalProperties", 30, One, SCHEMA_OR_FLAG),
    Keyword("patternProperties", 31, Map, Schema),
    Keyword("dependencies", 32, Map, SCHEMA_OR_NAMES),
    Keyword("additionalItems", 33, One, SCHEMA_OR_FLAG),
    Keyword("definitions", 34, Map, Schema),
    Keyword("externalDocs", 35, One, EXTERNAL_DOCS),
    Keyword("example", 36, One, Json),
    Keyword("nullable", 37, One, Flag),
    Keyword(
        "x-kubernetes-preserve-unknown-fields",
        38,
        One,
        OptionalFlag,
    ),
    Keyword("x-kubernetes-embedded-resource", 39, One, Flag),
    Keyword("x-kubernetes-int-or-string", 40, One, Flag),
    Keyword("x-kubernetes-list-map-keys", 41, List, Text),
    Keyword("x-kubernetes-list-type", 42, One, OptionalText),
    Keyword("x-kubernetes-map-type", 43, One, OptionalText),
    Keyword("x-kubernetes-validations", 44, List, RULE),
];

/// Whether a field of a built-in type holds a schema.
pub(crate) fn holds_schema(field: &Field) -> bool {
    field.name == "openAPIV3Schema"
}

fn find<'k>(keywords: &'k [Keyword], name: &str) -> Option<&'k Keyword> {
    keywords.iter().find(|keyword| keyword.0 == name)
}

impl Keyword {
    /// Whether this value means something else than an absent keyword.
    pub(crate) fn is_set(&self, value: &Value) -> bool {
        match (self.2, self.3, value) {
            (_, _, Value::Null) => false,
            (List, _, Value::Array(items)) => !items.is_empty(),
            (Map, _, Value::Object(members)) => !members.is_empty(),
            (One, Text, Value::String(text)) => !text.is_empty(),
            (One, Flag, Value::Bool(is_true)) => *is_true,
            _ => true,
        }
    }
}

impl Kind {
    /// The keywords inside a value of this type, if that value is an object.
    fn keywords(self) -> Option<&'static [Keyword]> {
        match self {
            Object(keywords) => Some(keywords),
            Schema | SchemaOr(_) => Some(SCHEMA),
            _ => None,
        }
    }

    /// What a value of this type must be, if `value` is something else.
    fn mismatch(self, value: &Value) -> Option<&'static str> {
        let (fits, expected) = match self {
            Text | OptionalText => (value.is_string(), "a string"),
            Flag | OptionalFlag => (value.is_boolean(), "true or false"),
            Integer => (
                value.as_f64().is_some_and(|number| number.fract() == 0.0),
                "an integer",
            ),
            Number => (value.is_number(), "a number"),
            Object(_) | Schema => (value.is_object(), "an object"),
            SchemaOr([_, Keyword(_, _, One, _)]) => (
                value.is_object() || value.is_boolean(),
                "an object, true or false",
            ),
            // The parser of schemas checks the other forms of a `SchemaOr`.
            Json | SchemaOr(_) => return None,
        };
        (!fits && !value.is_null()).then_some(expected)
    }
}

/// Removes unknown keywords, and values that mean the same as an absent keyword. Values of a wrong type stay.
pub(crate) fn prune(object: &mut Value, keywords: &[Keyword]) {
    let Value::Object(members) = object else {
        return;
    };
    members.retain(|name, value| {
        let Some(keyword @ Keyword(_, _, count, kind)) = find(keywords, name) else {
            return false;
        };
        if let Some(inner) = kind.keywords() {
            let prune_part = |part: &mut Value| prune(part, inner);
            match (count, &mut *value) {
                (List, Value::Array(items)) => items.iter_mut().for_each(prune_part),
                (Map, Value::Object(members)) => members.values_mut().for_each(prune_part),
                (_, value) => prune_part(value),
            }
        }
        keyword.is_set(value)
    });
}

/// What is wrong with a keyword.
pub(crate) enum Problem<'v> {
    Unknown,
    /// The value, and what it must be.
    WrongType(&'v Value, &'static str),
}

/// Calls `report` with the path of each unknown keyword, and of each value of a wrong type. `path` is that of `schema`.
pub(crate) fn inspect(schema: &Value, path: String, report: &mut dyn FnMut(&str, Problem<'_>)) {
    let mut inspector = Inspector { path, report };
    inspector.inspect_value(schema, Schema, true);
}

struct Inspector<'r> {
    path: String,
    report: &'r mut dyn FnMut(&str, Problem<'_>),
}

impl Inspector<'_> {
    fn with_path(&mut self, segment: std::fmt::Arguments<'_>, run: impl FnOnce(&mut Self)) {
        let parent_len = self.path.len();
        self.path
            .write_fmt(segment)
            .expect("a string can always be written to");
        run(self);
        self.path.truncate(parent_len);
    }

    fn inspect_value(&mut self, value: &Value, kind: Kind, reports_unknown: bool) {
        if let Some(expected) = kind.mismatch(value) {
            (self.report)(&self.path, Problem::WrongType(value, expected));
        }
        let (Some(keywords), Value::Object(members)) = (kind.keywords(), value) else {
            return;
        };
        // Kubernetes' strict validation does not look into these values, so published definitions have unknown keywords
        // there.
        let reports_unknown = reports_unknown && !matches!(kind, SchemaOr(_));
        for (name, value) in members {
            self.with_path(format_args!(".{name}"), |inner| {
                match find(keywords, name) {
                    Some(keyword) => inner.inspect_keyword(value, keyword, reports_unknown),
                    None if reports_unknown => (inner.report)(&inner.path, Problem::Unknown),
                    None => {}
                }
            });
        }
    }

    fn inspect_keyword(&mut self, value: &Value, keyword: &Keyword, reports_unknown: bool) {
        let Keyword(_, _, count, kind) = *keyword;
        match (count, value) {
            (One, _) | (_, Value::Null) => self.inspect_value(value, kind, reports_unknown),
            (List, Value::Array(items)) => {
                for (index, item) in items.iter().enumerate() {
                    self.with_path(format_args!("[{index}]"), |inner| {
                        inner.inspect_value(item, kind, reports_unknown);
                    });
                }
            }
            (Map, Value::Object(members)) => {
                for (name, member) in members {
                    self.with_path(format_args!(".{name}"), |inner| {
                        inner.inspect_value(member, kind, reports_unknown);
                    });
                }
            }
            (List, _) => (self.report)(&self.path, Problem::WrongType(value, "a list")),
            (Map, _) => (self.report)(&self.path, Problem::WrongType(value, "an object")),
        }
    }
}
