//! [`Typed`]: a list or an object of a custom resource, whose schema gives its parts other types than JSON has.
//!
//! A `number` is a double even if it is whole. A string with a format may be bytes, a duration or a time. The order of a
//! list with `x-kubernetes-list-type: set` or `map` does not matter.
//! <https://kubernetes.io/docs/reference/using-api/cel/#type-system-integration>

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::rc::Rc;

use serde_json::Value;

use super::duration::parse_schema_duration;
use super::functions::parse_timestamp;
use super::text::Text;
use super::types::scalar_name;
use super::value::Val;
use crate::custom::formats;
use crate::custom::structure::{Ownership, Schema};
use crate::schema::json::without_zero_fraction;
use crate::schema::strict::decode_base64;

/// A list or an object with its schema. Its parts are converted when they are read.
#[derive(Clone, Copy, Debug)]
pub struct Typed<'a> {
    value: &'a Value,
    schema: &'a Schema,
}

/// Whether the values of this schema differ in CEL from their JSON. Nested schemas do not count.
pub(crate) fn has_own_type(schema: &Schema) -> bool {
    matches!(schema.ownership, Ownership::Set | Ownership::Map(_))
        || matches!(
            scalar_name(schema),
            Some("double" | "bytes" | "duration" | "timestamp")
        )
}

/// The value with the type that its schema gives it. A value that does not fit the schema keeps its JSON type.
pub(crate) fn from_schema<'a>(value: &'a Value, schema: &'a Schema) -> Val<'a> {
    let converted = match (value, scalar_name(schema)) {
        _ if !schema.has_cel_types => None,
        (Value::Array(_) | Value::Object(_), _) => Some(Val::Typed(Typed { value, schema })),
        (Value::Number(number), Some("double")) => number.as_f64().map(Val::Double),
        (Value::String(text), Some("bytes")) => {
            decode_base64(text).ok().map(Rc::new).map(Val::Bytes)
        }
        (Value::String(text), Some("duration")) => parse_schema_duration(text).map(Val::Duration),
        (Value::String(text), Some("timestamp")) => formats::parse_date(text)
            .or_else(|| parse_timestamp(text))
            .map(Val::Time),
        _ => None,
    };
    converted.unwrap_or_else(|| value.into())
}

/// A field or an item, with its schema if it has one.
type Part<'a> = (&'a Value, Option<&'a Schema>);

fn convert((value, schema): Part<'_>) -> Val<'_> {
    schema.map_or_else(|| value.into(), |schema| from_schema(value, schema))
}

impl<'a> Typed<'a> {
    /// The same value with the types of JSON.
    pub(super) fn plain(self) -> Val<'a> {
        self.value.into()
    }

    fn part(self, key: &Val<'_>) -> Option<Part<'a>> {
        match key {
            Val::Text(name) => {
                let value = self.value.get(&**name).filter(|value| !value.is_null())?;
                Some((value, self.schema.member(name)))
            }
            Val::Int(index) => {
                let value = self.value.get(usize::try_from(*index).ok()?)?;
                Some((value, self.schema.items.as_deref()))
            }
            _ => None,
        }
    }

    fn item_parts(self) -> Option<impl Iterator<Item = Part<'a>>> {
        let items = self.value.as_array()?.iter();
        Some(items.map(move |item| (item, self.schema.items.as_deref())))
    }

    fn member_parts(self) -> Option<impl Iterator<Item = (&'a str, Part<'a>)>> {
        let members = self.value.as_object()?.iter();
        Some(members.map(move |(name, value)| (name.as_str(), (value, self.schema.member(name)))))
    }

    /// The field with this name, or the item with this index.
    pub(super) fn get(self, key: &Val<'_>) -> Option<Val<'a>> {
        self.part(key).map(convert)
    }

    pub(super) fn items(self) -> Option<Vec<Val<'a>>> {
        Some(self.item_parts()?.map(convert).collect())
    }

    pub(super) fn entries(self) -> Option<Vec<(Val<'a>, Val<'a>)>> {
        let entry =
            |(name, part): (&'a str, Part<'a>)| (Val::Text(Text::Borrowed(name)), convert(part));
        Some(self.member_parts()?.map(entry).collect())
    }

    /// The length of the strings that are parsed to read the part with this key, or all parts.
    pub(super) fn parsed_bytes(self, key: Option<&Val<'_>>) -> usize {
        let bytes = |(value, schema): Part<'_>| match value {
            Value::String(text) if schema.is_some_and(has_own_type) => text.len(),
            _ => 0,
        };
        if let Some(key) = key {
            return self.part(key).map_or(0, bytes);
        }
        let members = self
            .member_parts()
            .into_iter()
            .flatten()
            .map(|(_, part)| part);
        members
            .chain(self.item_parts().into_iter().flatten())
            .map(bytes)
            .sum()
    }

    /// What identifies an item in this list; `None` if its position does.
    fn item_key(self, item: &Val<'_>) -> Option<Vec<String>> {
        let text = |value: &Val<'_>| match value.to_json() {
            Ok(json) => without_zero_fraction(&json).to_string(),
            Err(_) => format!("{value:?}"),
        };
        match &self.schema.ownership {
            Ownership::Set => Some(vec![text(item)]),
            Ownership::Map(names) => {
                let values = names
                    .iter()
                    .map(|name| item.field(name).unwrap_or(Val::Null));
                Some(values.map(|value| text(&value)).collect())
            }
            Ownership::Default | Ownership::Atomic => None,
        }
    }

    /// `self + other` for a set or a list with keys: an item of `other` replaces the item with the same key. `None` for
    /// other values. The caller pays for the weight of both operands.
    pub(super) fn merge(self, other: &Val<'a>) -> Option<Val<'a>> {
        let (mut merged, mut positions) = (Vec::<Val<'a>>::new(), BTreeMap::<_, usize>::new());
        for item in self.items()?.into_iter().chain(other.items()?) {
            match positions.entry(self.item_key(&item)?) {
                Entry::Occupied(position) => merged[*position.get()] = item,
                Entry::Vacant(position) => {
                    position.insert(merged.len());
                    merged.push(item);
                }
            }
        }
        Some(Val::list(merged))
    }
}

/// `a == b`, by the types of their schemas. As in Kubernetes, `a` decides whether the order of a list matters. The
/// caller pays for the weight of both operands.
pub(super) fn equals<'a>(a: &Val<'a>, b: &Val<'a>) -> bool {
    let is_typed = |value: &Val<'_>| matches!(value, Val::Typed(_));
    if !is_typed(a) && !is_typed(b) {
        return a.equals(b);
    }
    if let (Some(mut a_items), Some(mut b_items)) = (a.items(), b.items()) {
        if let Val::Typed(list) = a {
            a_items.sort_by_cached_key(|item| list.item_key(item));
            b_items.sort_by_cached_key(|item| list.item_key(item));
        }
        return a_items.len() == b_items.len()
            && a_items.iter().zip(&b_items).all(|(a, b)| equals(a, b));
    }
    let (Some(mut a_entries), Some(mut b_entries)) = (a.entries(), b.entries()) else {
        return false;
    };
    for entries in [&mut a_entries, &mut b_entries] {
        entries.sort_by_cached_key(|(key, _)| key.as_text().map(str::to_owned));
    }
    let mut pairs = a_entries.iter().zip(&b_entries);
    a_entries.len() == b_entries.len() && pairs.all(|(a, b)| a.0.equals(&b.0) && equals(&a.1, &b.1))
}
