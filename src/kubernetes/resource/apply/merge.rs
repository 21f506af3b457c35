//! Server-side apply: merges a configuration into an object, and removes the fields that the configuration's manager no
//! longer lists.
//!
//! The results are the same as those of Kubernetes' library structured-merge-diff. The suite `same-answers` checks this.
//!
//! A *step* selects one child of a value, in Kubernetes' `FieldsV1` notation: `f:spec` selects a member of an object,
//! and `k:{"name":"web"}` selects a list item by its key. An *atomic* value is replaced as a whole, not merged.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value};

use super::ValueType;
use super::set::{self, FieldSet};
use super::value_type::ListType;

/// Merges a configuration into an object, and returns the result.
pub fn merge(object: &Value, config: &Value, value_type: ValueType<'_>) -> Value {
    match (object, config) {
        (Value::Object(before), Value::Object(members)) if !value_type.is_atomic() => {
            // If all members were copied here, each level of nesting would hold a copy of everything below it.
            let mut merged: Map<String, Value> = before
                .iter()
                .filter(|(name, _)| !members.contains_key(*name))
                .map(|(name, value)| (name.clone(), value.clone()))
                .collect();
            for (name, value) in members {
                let value = match before.get(name) {
                    Some(before) => merge(before, value, value_type.member(name)),
                    None => value.clone(),
                };
                merged.insert(name.clone(), value);
            }
            merged.into()
        }
        (Value::Array(before), Value::Array(items))
            if !matches!(value_type.list(), ListType::Atomic) =>
        {
            merge_lists(before, items, value_type).into()
        }
        // Null does not clear a map or list: the entries of other managers stay.
        (Value::Object(members), Value::Null) if !value_type.is_atomic() && !members.is_empty() => {
            object.clone()
        }
        (Value::Array(items), Value::Null)
            if !matches!(value_type.list(), ListType::Atomic) && !items.is_empty() =>
        {
            object.clone()
        }
        _ => config.clone(),
    }
}

/// Merges the configuration's list `items` into the object's list `before`. Items are identified by their steps. The
/// items of the configuration stay in their order. An item that only `before` has keeps its position relative to the
/// items that both lists have.
fn merge_lists(before: &[Value], items: &[Value], value_type: ValueType<'_>) -> Vec<Value> {
    let steps =
        |list: &[Value]| -> Vec<_> { list.iter().map(|item| value_type.item_step(item)).collect() };
    let (old_steps, new_steps) = (steps(before), steps(items));
    let mut old_items = BTreeMap::new();
    for (step, item) in old_steps.iter().zip(before) {
        // If the old list has a key twice, the configuration's item replaces the duplicates without merging.
        let is_duplicate = old_items.contains_key(step);
        old_items.insert(step, (!is_duplicate).then_some(item));
    }
    let new_step_set: BTreeSet<_> = new_steps.iter().collect();
    let mut common_steps = new_steps.iter().filter(|step| old_items.contains_key(step));
    let mut next_common = common_steps.next();
    let mut emitted_steps = BTreeSet::new();
    let mut merged = Vec::with_capacity(before.len() + items.len());
    let merged_item = |index: usize| match old_items.get(&new_steps[index]) {
        Some(Some(before)) => merge(before, &items[index], value_type.item()),
        _ => items[index].clone(),
    };
    let (mut old_index, mut new_index) = (0, 0);
    while old_index < old_steps.len() || new_index < new_steps.len() {
        if old_index < old_steps.len() {
            let step = &old_steps[old_index];
            if new_index < new_steps.len() && *step == new_steps[new_index] {
                emitted_steps.insert(step);
                merged.push(merged_item(new_index));
                (old_index, new_index) = (old_index + 1, new_index + 1);
                next_common = common_steps.next();
                continue;
            }
            if !new_step_set.contains(step) {
                merged.push(before[old_index].clone());
                old_index += 1;
                continue;
            }
            let is_next_common = next_common.is_none_or(|next| next == step);
            // The configuration has moved this item. It is emitted at its position in the configuration.
            if new_index < new_steps.len() && !is_next_common {
                old_index += 1;
                continue;
            }
            if emitted_steps.contains(step) {
                old_index += 1;
            }
        }
        if new_index < new_steps.len() {
            emitted_steps.insert(&new_steps[new_index]);
            merged.push(merged_item(new_index));
            if next_common == Some(&new_steps[new_index]) {
                next_common = common_steps.next();
            }
            new_index += 1;
        }
    }
    merged
}

/// The fields that a configuration sets. The manager that applies the configuration will own these fields.
pub(super) fn fields_of(value: &Value, value_type: ValueType<'_>) -> FieldSet {
    let mut set = FieldSet::default();
    match value {
        Value::Object(members) if !value_type.is_atomic() => {
            for (name, value) in members {
                let mut fields = fields_of(value, value_type.member(name));
                let is_empty = value.as_object().is_some_and(Map::is_empty);
                fields.includes_self |= value.is_null() || is_empty || !value_type.declares(name);
                set.insert_child(["f:", name].concat(), fields);
            }
        }
        Value::Array(items) if !matches!(value_type.list(), ListType::Atomic) => {
            for item in items {
                let step = value_type.item_step(item).unwrap_or_default();
                // Items with the same key count as a single field without children.
                let mut fields = FieldSet::default();
                if !set.children.contains_key(&step) {
                    fields = fields_of(item, value_type.item());
                }
                fields.includes_self = true;
                set.insert_child(step, fields);
            }
        }
        _ => set.includes_self = true,
    }
    set
}

/// Finds the first list in a configuration that has two items with the same key. Returns the list's path and the key.
pub fn find_duplicate_key(config: &Value, value_type: ValueType<'_>) -> Option<(String, String)> {
    let search_child = |step: &str, value, value_type| {
        let (path, key) = find_duplicate_key(value, value_type)?;
        Some((set::format_step(step) + &path, key))
    };
    match config {
        Value::Object(members) if !value_type.is_atomic() => {
            members.iter().find_map(|(name, value)| {
                let (path, key) = find_duplicate_key(value, value_type.member(name))?;
                Some((format!(".{name}{path}"), key))
            })
        }
        Value::Array(items) if !matches!(value_type.list(), ListType::Atomic) => {
            let mut seen = BTreeSet::new();
            items.iter().find_map(|item| {
                let step = value_type.item_step(item).unwrap_or_default();
                let found = search_child(&step, item, value_type.item());
                if found.is_none() && seen.contains(&step) {
                    return Some((String::new(), set::format_step(&step)));
                }
                seen.insert(step);
                found
            })
        }
        _ => None,
    }
}

/// Removes the fields that are in `last_applied` (the manager's previous configuration) but not in `owned` (the fields
/// that still have an owner). The children of a removed field are removed too.
pub(super) fn prune(
    merged: &Value,
    last_applied: &FieldSet,
    owned: &FieldSet,
    value_type: ValueType<'_>,
) -> Value {
    let (last_applied, owned) = (
        last_applied.with_declared_parents(value_type),
        owned.with_declared_parents(value_type),
    );
    let fields = |value: &Value| fields_of(value, value_type).with_declared_parents(value_type);
    let all_fields = fields(merged);
    // Keep the fields that the previous configuration did not have, and the fields that still have an owner.
    let mut kept_fields = fields(&without_fields(merged, &last_applied, value_type));
    kept_fields.add(&owned);
    let pruned = without_fields(merged, &all_fields.without(&kept_fields), value_type);
    // Of the fields that would disappear, remove only those that the previous configuration had.
    let removed_fields = all_fields.without(&fields(&pruned));
    without_fields(
        merged,
        &removed_fields.intersection(&last_applied),
        value_type,
    )
}

/// Returns the value without the fields in the set. A map or list that becomes empty is replaced by null.
fn without_fields(value: &Value, set: &FieldSet, value_type: ValueType<'_>) -> Value {
    let prune_child = |value: &Value, step: &str, value_type| match set.children.get(step) {
        Some(fields) if fields.includes_self => None,
        Some(fields) => Some(without_fields(value, fields, value_type)),
        None => Some(value.clone()),
    };
    match value {
        Value::Object(members) if !value_type.is_atomic() => {
            let mut remaining = Map::new();
            for (name, value) in members {
                if let Some(value) =
                    prune_child(value, &["f:", name].concat(), value_type.member(name))
                {
                    remaining.insert(name.clone(), value);
                }
            }
            if remaining.is_empty() {
                Value::Null
            } else {
                remaining.into()
            }
        }
        Value::Array(items) if !matches!(value_type.list(), ListType::Atomic) => {
            let prune_item = |item| {
                prune_child(
                    item,
                    &value_type.item_step(item).unwrap_or_default(),
                    value_type.item(),
                )
            };
            let remaining: Vec<Value> = items.iter().filter_map(prune_item).collect();
            if remaining.is_empty() {
                Value::Null
            } else {
                remaining.into()
            }
        }
        other => other.clone(),
    }
}
