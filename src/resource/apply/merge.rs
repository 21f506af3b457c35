//! Merges an applied configuration into an object, and removes the fields that its manager no longer lists.
//!
//! The results are the same as those of Kubernetes' library structured-merge-diff. `tests/oracle` compares the two.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value};

use super::Form;
use super::form::List;
use super::set::{self, Set};

/// The object after a configuration was merged into it.
pub fn merge(object: &Value, config: &Value, form: Form<'_>) -> Value {
    match (object, config) {
        (Value::Object(before), Value::Object(members)) if !form.is_atomic() => {
            let mut merged = before.clone();
            for (name, value) in members {
                let value = match before.get(name) {
                    Some(before) => merge(before, value, form.member(name)),
                    None => value.clone(),
                };
                merged.insert(name.clone(), value);
            }
            merged.into()
        }
        (Value::Array(before), Value::Array(items)) if !matches!(form.list(), List::Atomic) => {
            merge_lists(before, items, form).into()
        }
        // Null does not clear a map or list: the entries of other managers stay.
        (Value::Object(members), Value::Null) if !form.is_atomic() && !members.is_empty() => {
            object.clone()
        }
        (Value::Array(items), Value::Null)
            if !matches!(form.list(), List::Atomic) && !items.is_empty() =>
        {
            object.clone()
        }
        _ => config.clone(),
    }
}

/// Merges the configuration's list `items` into the object's list `before`. The items of the configuration stay in
/// their order. An item that only `before` has keeps its position relative to the items that both lists have.
fn merge_lists(before: &[Value], items: &[Value], form: Form<'_>) -> Vec<Value> {
    let steps = |list: &[Value]| -> Vec<_> { list.iter().map(|item| form.step(item)).collect() };
    let (old, new) = (steps(before), steps(items));
    let mut old_items = BTreeMap::new();
    for (step, item) in old.iter().zip(before) {
        // If the old list has a key twice, the configuration's item replaces the duplicates without merging.
        let is_duplicate = old_items.contains_key(step);
        old_items.insert(step, (!is_duplicate).then_some(item));
    }
    let new_steps: BTreeSet<_> = new.iter().collect();
    let mut common = new.iter().filter(|step| old_items.contains_key(step));
    let mut next_common = common.next();
    let mut emitted = BTreeSet::new();
    let mut merged = Vec::with_capacity(before.len() + items.len());
    let merged_item = |at: usize| match old_items.get(&new[at]) {
        Some(Some(before)) => merge(before, &items[at], form.item()),
        _ => items[at].clone(),
    };
    let (mut old_index, mut new_index) = (0, 0);
    while old_index < old.len() || new_index < new.len() {
        if old_index < old.len() {
            let step = &old[old_index];
            if new_index < new.len() && *step == new[new_index] {
                emitted.insert(step);
                merged.push(merged_item(new_index));
                (old_index, new_index) = (old_index + 1, new_index + 1);
                next_common = common.next();
                continue;
            }
            if !new_steps.contains(step) {
                merged.push(before[old_index].clone());
                old_index += 1;
                continue;
            }
            let is_next = next_common.is_none_or(|next| next == step);
            if new_index < new.len() && !is_next {
                old_index += 1;
                continue;
            }
            if emitted.contains(step) {
                old_index += 1;
            }
        }
        if new_index < new.len() {
            emitted.insert(&new[new_index]);
            merged.push(merged_item(new_index));
            if next_common == Some(&new[new_index]) {
                next_common = common.next();
            }
            new_index += 1;
        }
    }
    merged
}

/// The fields that a configuration sets. The manager that applies the configuration will own these fields.
pub(super) fn fields_of(value: &Value, form: Form<'_>) -> Set {
    let mut set = Set::default();
    match value {
        Value::Object(members) if !form.is_atomic() => {
            for (name, value) in members {
                let mut fields = fields_of(value, form.member(name));
                let is_empty = value.as_object().is_some_and(Map::is_empty);
                fields.includes_self |= value.is_null() || is_empty || !form.declares(name);
                set.insert_child(format!("f:{name}"), fields);
            }
        }
        Value::Array(items) if !matches!(form.list(), List::Atomic) => {
            for item in items {
                let step = form.step(item).unwrap_or_default();
                let mut fields = Set::default();
                if !set.children.contains_key(&step) {
                    fields = fields_of(item, form.item());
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
pub fn find_duplicate_key(config: &Value, form: Form<'_>) -> Option<(String, String)> {
    let search_child = |step: &str, value, form| {
        let (path, key) = find_duplicate_key(value, form)?;
        Some((set::format_step(step) + &path, key))
    };
    match config {
        Value::Object(members) if !form.is_atomic() => members
            .iter()
            .find_map(|(name, value)| search_child(&format!("f:{name}"), value, form.member(name))),
        Value::Array(items) if !matches!(form.list(), List::Atomic) => {
            let mut seen = BTreeSet::new();
            items.iter().find_map(|item| {
                let step = form.step(item).unwrap_or_default();
                let found = search_child(&step, item, form.item());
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
pub(super) fn prune(merged: &Value, last_applied: &Set, owned: &Set, form: Form<'_>) -> Value {
    let (last_applied, owned) = (
        last_applied.with_declared_parents(form),
        owned.with_declared_parents(form),
    );
    let fields = |value: &Value| fields_of(value, form).with_declared_parents(form);
    let all = fields(merged);
    let mut kept = fields(&without(merged, &last_applied, form));
    kept.add(&owned);
    let pruned = without(merged, &all.without(&kept), form);
    let removed = all.without(&fields(&pruned));
    without(merged, &removed.intersection(&last_applied), form)
}

/// Returns the value without the fields in the set. A map or list that becomes empty is replaced by null.
fn without(value: &Value, set: &Set, form: Form<'_>) -> Value {
    let prune_child = |value: &Value, step: &str, form| match set.children.get(step) {
        Some(fields) if fields.includes_self => None,
        Some(fields) => Some(without(value, fields, form)),
        None => Some(value.clone()),
    };
    match value {
        Value::Object(members) if !form.is_atomic() => {
            let mut rest = Map::new();
            for (name, value) in members {
                if let Some(value) = prune_child(value, &format!("f:{name}"), form.member(name)) {
                    rest.insert(name.clone(), value);
                }
            }
            if rest.is_empty() {
                Value::Null
            } else {
                rest.into()
            }
        }
        Value::Array(items) if !matches!(form.list(), List::Atomic) => {
            let prune_child =
                |item| prune_child(item, &form.step(item).unwrap_or_default(), form.item());
            let rest: Vec<Value> = items.iter().filter_map(prune_child).collect();
            if rest.is_empty() {
                Value::Null
            } else {
                rest.into()
            }
        }
        other => other.clone(),
    }
}
