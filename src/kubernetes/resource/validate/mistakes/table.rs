//! The form of the tables of rules, and the search that applies them to each part of an object.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use serde_json::{Value, json};

use super::{cluster, container, network, pod, storage, volume, workload};
use crate::request::names;
use crate::schema::json::value_at;
use crate::schema::quantity::Quantity;
use crate::schema::{self, Shape, Type};
use crate::selector::Labels;
use crate::validate::fields::{field_path, is_set, push_field, push_index};
use crate::validate::{Causes, check_labels, check_name};

/// The names of types, separated by spaces, and the rules for their values. A name is the end of a full name in the
/// schema, such as `Probe` or `core.v1.EndpointPort`.
pub(super) type Entry = (&'static str, &'static [Row]);

/// The names of fields, separated by spaces, and a rule for each of them. A nested field is written with dots. The name
/// [`WHOLE`] stands for the object itself.
pub(super) type Row = (&'static str, Rule);

/// In a [`Row`], the object itself. It is for rules that compare several fields.
pub(super) const WHOLE: &str = "";

/// A rule for the value of a field. Only [`Rule::Required`] applies to an absent field.
#[derive(Clone, Copy)]
pub(super) enum Rule {
    /// The value is present, and is not an empty text, list or map.
    Required,
    /// The text, or each text of the list, has this syntax.
    Text(names::Rule),
    /// The text, or each text of the list, is one of these.
    OneOf(&'static [&'static str]),
    /// The integer is in this range, which includes both ends.
    Between(i64, i64),
    /// The quantity, or each quantity of the map, is not negative.
    NotNegative,
    /// No two items of the list have the same value in this field. With [`WHOLE`], no two items are equal.
    Unique(&'static str),
    /// The map has the syntax of labels.
    LabelMap,
    /// The value is a valid label selector.
    Selector,
    /// The function gets the value and its path.
    With(fn(&Value, &str, &mut Causes)),
}

const TABLES: [&[Entry]; 7] = [
    cluster::RULES,
    container::RULES,
    network::RULES,
    pod::RULES,
    storage::RULES,
    volume::RULES,
    workload::RULES,
];

/// The rows of each type, by the type's index. Each names one field.
static ROWS: LazyLock<Vec<Vec<Row>>> = LazyLock::new(|| {
    let mut rows_by_type = vec![Vec::new(); schema::types().len()];
    for (names, rows) in TABLES.into_iter().flatten() {
        for ty in names.split(' ').flat_map(types_named) {
            for (fields, rule) in *rows {
                rows_by_type[ty.index].extend(fields.split(' ').map(|field| (field, *rule)));
            }
        }
    }
    rows_by_type
});

fn types_named(name: &str) -> impl Iterator<Item = &'static Type> {
    schema::types().iter().filter(move |ty| {
        let start = ty.name.strip_suffix(name);
        start.is_some_and(|start| start.ends_with('.'))
    })
}

/// The mistakes in `object`, which has the type `ty`. Its status is not searched.
pub(super) fn find(object: &Value, ty: &Type) -> Causes {
    let mut causes = Causes::default();
    search(object, ty, &mut String::new(), &mut causes);
    causes
}

/// `path` is the path of `object`, also after the call.
fn search(object: &Value, ty: &Type, path: &mut String, causes: &mut Causes) {
    let object_end = path.len();
    for (field, rule) in &ROWS[ty.index] {
        let value = value_at(object, field);
        if matches!(rule, Rule::Required) || !value.is_null() {
            push_field(path, field);
            rule.apply(value, path, causes);
            path.truncate(object_end);
        }
    }
    for (name, value) in object.as_object().into_iter().flatten() {
        if !value.is_object() && !value.is_array() {
            continue;
        }
        let field = ty.field(name).filter(|_| name != "status");
        let Some((shape, ty)) = field.and_then(|field| Some((field.shape, field.shape.object()?)))
        else {
            continue;
        };
        // A definition's schema is large, and has its own validation.
        if ty.short_name() == "JSONSchemaProps" {
            continue;
        }
        push_field(path, name);
        match (shape, value) {
            (Shape::One(_), Value::Object(_)) => search(value, ty, path, causes),
            (Shape::List(_), Value::Array(items)) => {
                let list_end = path.len();
                for (index, item) in items.iter().enumerate() {
                    push_index(path, index);
                    search(item, ty, path, causes);
                    path.truncate(list_end);
                }
            }
            _ => {}
        }
        path.truncate(object_end);
    }
}

impl Rule {
    /// Adds an error if `value`, which is at `path`, breaks the rule.
    pub(super) fn apply(self, value: &Value, path: &str, causes: &mut Causes) {
        match (self, value) {
            (Self::Required, _) if !is_set(value) => causes.required(path, ""),
            (Self::Text(_) | Self::OneOf(_), Value::Array(items)) => {
                for (index, item) in items.iter().enumerate() {
                    self.apply(item, &format!("{path}[{index}]"), causes);
                }
            }
            (Self::Text(rule), Value::String(text)) => check_name(causes, path, text, rule),
            (Self::OneOf(choices), Value::String(text)) if !choices.contains(&text.as_str()) => {
                causes.not_supported(path, value, choices);
            }
            (Self::Between(min, max), Value::Number(number))
                if number.as_i64().is_none_or(|n| !(min..=max).contains(&n)) =>
            {
                let detail = match max {
                    i64::MAX => format!("must be greater than or equal to {min}"),
                    _ => format!("must be between {min} and {max}, inclusive"),
                };
                causes.invalid(path, value, &detail);
            }
            (Self::NotNegative, Value::Object(amounts)) => {
                for (name, amount) in amounts {
                    self.apply(amount, &format!("{path}[{name}]"), causes);
                }
            }
            (Self::NotNegative, _) if quantity(value).is_some_and(Quantity::is_negative) => {
                causes.invalid(path, value, "must be greater than or equal to 0");
            }
            (Self::Unique(field), Value::Array(items)) => {
                let mut seen = BTreeSet::new();
                for (index, item) in items.iter().enumerate() {
                    let key = value_at(item, field);
                    if !seen.insert(key.to_string()) {
                        causes.duplicate(field_path(&format!("{path}[{index}]"), field), key);
                    }
                }
            }
            (Self::LabelMap, _) => check_labels(value, path, causes),
            (Self::Selector, _) => {
                if let Err(error) = Labels::from_json(value) {
                    causes.invalid(path, value, &error.to_string());
                }
            }
            (Self::With(check), _) => check(value, path, causes),
            _ => {}
        }
    }
}

/// Adds an error if `object` has more than one of `fields`. Returns whether it has any.
pub(super) fn check_at_most_one(
    object: &Value,
    path: &str,
    fields: &[&str],
    causes: &mut Causes,
) -> bool {
    let mut present = fields.iter().filter(|field| !object[**field].is_null());
    let Some(first) = present.next() else {
        return false;
    };
    for field in present {
        let detail = format!("may not be set together with `{first}`");
        causes.forbidden(field_path(path, field), &detail);
    }
    true
}

/// Adds an error unless `object` has exactly one of `fields`.
pub(super) fn check_exactly_one(object: &Value, path: &str, fields: &[&str], causes: &mut Causes) {
    if !check_at_most_one(object, path, fields, causes) {
        let detail = format!("must specify one of {}", json!(fields));
        causes.required(path, &detail);
    }
}

pub(super) fn quantity(value: &Value) -> Option<Quantity> {
    Quantity::parse(value.as_str()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_row_names_a_field_of_exactly_one_type() {
        for (names, rows) in TABLES.into_iter().flatten() {
            for name in names.split(' ') {
                let types: Vec<_> = types_named(name).collect();
                assert_eq!(types.len(), 1, "{name}");
                for field in rows.iter().flat_map(|(fields, _)| fields.split(' ')) {
                    let mut ty = Some(types[0]);
                    for part in field.split_terminator('.') {
                        let found = ty.and_then(|ty| ty.field(part));
                        assert!(found.is_some(), "{name} has no field {field}");
                        ty = found.unwrap().shape.object();
                    }
                }
            }
        }
    }
}
