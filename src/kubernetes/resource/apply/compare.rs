//! Finds the fields that a write has removed, and the fields that it has added or changed.
//!
//! A *step* selects one child of a value, in Kubernetes' `FieldsV1` notation: `f:spec` selects a member of an object,
//! and `k:{"name":"web"}` selects a list item by its key.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use super::ValueType;
use super::set::FieldSet;
use super::value_type::ListType;

/// The changes to an object's fields.
#[derive(Debug, Default)]
pub(super) struct Comparison {
    /// The fields that the write has removed.
    pub removed: FieldSet,
    /// The fields that are new or have another value.
    pub written: FieldSet,
}

/// Compares an object before and after a write.
pub(super) fn compare(before: &Value, after: &Value, value_type: ValueType<'_>) -> Comparison {
    let mut comparison = compare_values(Some(before), Some(after), value_type);
    // The object as a whole is not a field.
    comparison.removed.includes_self = false;
    comparison.written.includes_self = false;
    comparison
}

/// Compares the old and the new value of a field. `None` means that the field is absent.
fn compare_values(
    before: Option<&Value>,
    after: Option<&Value>,
    value_type: ValueType<'_>,
) -> Comparison {
    let mut comparison = Comparison::default();
    if before == after {
        return comparison;
    }
    if is_leaf(before, after, value_type) {
        match after {
            None => comparison.removed.includes_self = true,
            Some(_) => comparison.written.includes_self = true,
        }
        return comparison;
    }
    // The value is either an object or a list, so normally only one of the two loops below finds anything.
    let (old, new) = (
        before.and_then(Value::as_object),
        after.and_then(Value::as_object),
    );
    for name in member_names(old, new) {
        let (old, new) = (
            old.and_then(|old| old.get(name)),
            new.and_then(|new| new.get(name)),
        );
        let changes = compare_values(old, new, value_type.member(name));
        if !changes.removed.is_empty() || !changes.written.is_empty() {
            comparison.insert_child(&["f:", name].concat(), changes);
        }
    }
    let (old, new) = (
        items_by_key(before, value_type),
        items_by_key(after, value_type),
    );
    for step in old
        .keys()
        .chain(new.keys().filter(|step| !old.contains_key(*step)))
    {
        let no_items = Vec::new();
        let (old, new) = (
            old.get(step).unwrap_or(&no_items),
            new.get(step).unwrap_or(&no_items),
        );
        comparison.insert_child(step, compare_items(old, new, value_type.item()));
    }
    comparison.removed.includes_self |= after.is_none();
    comparison.written.includes_self |= before.is_none();
    comparison
}

impl Comparison {
    fn insert_child(&mut self, step: &str, comparison: Self) {
        self.removed
            .insert_child(step.to_owned(), comparison.removed);
        self.written
            .insert_child(step.to_owned(), comparison.written);
    }
}

/// Compares the old and the new list items that have the same key. A key normally has one item, but an update may
/// write duplicates. All duplicates of a key count as a single field.
fn compare_items(old: &[&Value], new: &[&Value], value_type: ValueType<'_>) -> Comparison {
    let mut comparison = Comparison::default();
    let (had_duplicates, has_duplicates) = (old.len() > 1, new.len() > 1);
    match (had_duplicates, has_duplicates) {
        (false, false) => {
            return compare_values(old.first().copied(), new.first().copied(), value_type);
        }
        (true, true) => comparison.written.includes_self = old != new,
        (true, false) => {
            if let Some(new) = new.first() {
                comparison = compare_values(None, Some(new), value_type);
            }
            comparison.removed.includes_self = true;
        }
        (false, true) => {
            if let Some(old) = old.first() {
                comparison = compare_values(Some(old), None, value_type);
            }
            comparison.written.includes_self = true;
        }
    }
    comparison
}

/// Whether the field has no parts that can be owned separately. This is the case if the old and the new value are each
/// absent, scalar, empty or atomic (always owned as a whole).
fn is_leaf(before: Option<&Value>, after: Option<&Value>, value_type: ValueType<'_>) -> bool {
    let has_parts = |value: &Value| has_parts(value, value_type);
    !before.is_some_and(has_parts) && !after.is_some_and(has_parts)
}

pub(super) fn has_parts(value: &Value, value_type: ValueType<'_>) -> bool {
    match value {
        Value::Object(members) => !value_type.is_atomic() && !members.is_empty(),
        Value::Array(items) => !matches!(value_type.list(), ListType::Atomic) && !items.is_empty(),
        _ => false,
    }
}

/// The member names that occur in either object, without duplicates.
fn member_names<'a>(
    old: Option<&'a Map<String, Value>>,
    new: Option<&'a Map<String, Value>>,
) -> impl Iterator<Item = &'a String> {
    let is_only_in_new = move |name: &&String| old.is_none_or(|old| !old.contains_key(*name));
    let new = new.into_iter().flat_map(Map::keys).filter(is_only_in_new);
    old.into_iter().flat_map(Map::keys).chain(new)
}

/// Groups the items of a list by their keys. Each key is written as a step.
fn items_by_key<'a>(
    list: Option<&'a Value>,
    value_type: ValueType<'_>,
) -> BTreeMap<String, Vec<&'a Value>> {
    let mut items: BTreeMap<String, Vec<&Value>> = BTreeMap::new();
    for item in list.and_then(Value::as_array).into_iter().flatten() {
        if let Some(step) = value_type.item_step(item) {
            items.entry(step).or_default().push(item);
        }
    }
    items
}
