//! Finds the fields that a write has removed, and the fields that it has added or changed.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use super::Form;
use super::form::List;
use super::set::Set;

/// The changes to an object's fields.
#[derive(Debug, Default)]
pub(super) struct Comparison {
    /// The fields that are not there any more.
    pub removed: Set,
    /// The fields that are new or have another value.
    pub written: Set,
}

/// Compares an object before and after a write.
pub(super) fn compare(before: &Value, after: &Value, form: Form<'_>) -> Comparison {
    let mut comparison = compare_values(Some(before), Some(after), form);
    (
        comparison.removed.includes_self,
        comparison.written.includes_self,
    ) = (false, false);
    comparison
}

/// Compares the old and the new value of a field. `None` means that the field is absent.
fn compare_values(before: Option<&Value>, after: Option<&Value>, form: Form<'_>) -> Comparison {
    let mut comparison = Comparison::default();
    if before == after {
        return comparison;
    }
    if is_leaf(before, after, form) {
        match after {
            None => comparison.removed.includes_self = true,
            Some(_) => comparison.written.includes_self = true,
        }
        return comparison;
    }
    let (old, new) = (
        before.and_then(Value::as_object),
        after.and_then(Value::as_object),
    );
    for name in member_names(old, new) {
        let (old, new) = (
            old.and_then(|old| old.get(name)),
            new.and_then(|new| new.get(name)),
        );
        comparison.insert_child(
            &format!("f:{name}"),
            compare_values(old, new, form.member(name)),
        );
    }
    let (old, new) = (items_by_key(before, form), items_by_key(after, form));
    for step in old
        .keys()
        .chain(new.keys().filter(|step| !old.contains_key(*step)))
    {
        let no_items = Vec::new();
        let (old, new) = (
            old.get(step).unwrap_or(&no_items),
            new.get(step).unwrap_or(&no_items),
        );
        comparison.insert_child(step, compare_items(old, new, form.item()));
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
fn compare_items(old: &[&Value], new: &[&Value], form: Form<'_>) -> Comparison {
    let mut comparison = Comparison::default();
    match (old.len() > 1, new.len() > 1) {
        (false, false) => return compare_values(old.first().copied(), new.first().copied(), form),
        (true, true) => comparison.written.includes_self = old != new,
        (true, false) => {
            if let Some(new) = new.first() {
                comparison = compare_values(None, Some(new), form);
            }
            comparison.removed.includes_self = true;
        }
        (false, true) => {
            if let Some(old) = old.first() {
                comparison = compare_values(Some(old), None, form);
            }
            comparison.written.includes_self = true;
        }
    }
    comparison
}

/// Whether the field has no parts that can be owned separately. This is the case if both the old and the new value are
/// absent, scalar, atomic or empty.
fn is_leaf(before: Option<&Value>, after: Option<&Value>, form: Form<'_>) -> bool {
    let has_parts = |value: &Value| match value {
        Value::Object(members) => !form.is_atomic() && !members.is_empty(),
        Value::Array(items) => !matches!(form.list(), List::Atomic) && !items.is_empty(),
        _ => false,
    };
    !before.is_some_and(has_parts) && !after.is_some_and(has_parts)
}

/// The member names that occur in either object, without duplicates.
fn member_names<'a>(
    old: Option<&'a Map<String, Value>>,
    new: Option<&'a Map<String, Value>>,
) -> impl Iterator<Item = &'a String> {
    let only_new = move |name: &&String| old.is_none_or(|old| !old.contains_key(*name));
    let new = new.into_iter().flat_map(Map::keys).filter(only_new);
    old.into_iter().flat_map(Map::keys).chain(new)
}

/// Groups the items of a list by their keys.
fn items_by_key<'a>(list: Option<&'a Value>, form: Form<'_>) -> BTreeMap<String, Vec<&'a Value>> {
    let mut items: BTreeMap<String, Vec<&Value>> = BTreeMap::new();
    for item in list.and_then(Value::as_array).into_iter().flatten() {
        if let Some(step) = form.step(item) {
            items.entry(step).or_default().push(item);
        }
    }
    items
}
