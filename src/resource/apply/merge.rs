//! Merges an applied configuration into an object, and removes the fields that its manager no longer lists.
//!
//! The results are those of Kubernetes' library structured-merge-diff; `tests/oracle` compares them.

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

/// Merges two lists. The items of the configuration keep its order. The items of other managers keep their positions
/// between the items that both lists have.
fn merge_lists(before: &[Value], items: &[Value], form: Form<'_>) -> Vec<Value> {
    let steps = |list: &[Value]| -> Vec<_> { list.iter().map(|item| form.step(item)).collect() };
    let (old, new) = (steps(before), steps(items));
    let mut known = BTreeMap::new();
    for (step, item) in old.iter().zip(before) {
        // An item that is there twice is replaced, not merged.
        let twice = known.contains_key(step);
        known.insert(step, (!twice).then_some(item));
    }
    let wanted: BTreeSet<_> = new.iter().collect();
    let mut common = new.iter().filter(|step| known.contains_key(step));
    let mut next_common = common.next();
    let mut put = BTreeSet::new();
    let mut merged = Vec::with_capacity(before.len() + items.len());
    let merged_item = |at: usize| match known.get(&new[at]) {
        Some(Some(before)) => merge(before, &items[at], form.item()),
        _ => items[at].clone(),
    };
    let (mut left, mut right) = (0, 0);
    while left < old.len() || right < new.len() {
        if left < old.len() {
            let step = &old[left];
            if right < new.len() && *step == new[right] {
                put.insert(step);
                merged.push(merged_item(right));
                (left, right) = (left + 1, right + 1);
                next_common = common.next();
                continue;
            }
            if !wanted.contains(step) {
                merged.push(before[left].clone());
                left += 1;
                continue;
            }
            let is_next = next_common.is_none_or(|next| next == step);
            if right < new.len() && !is_next {
                left += 1;
                continue;
            }
            if put.contains(step) {
                left += 1;
            }
        }
        if right < new.len() {
            put.insert(&new[right]);
            merged.push(merged_item(right));
            if next_common == Some(&new[right]) {
                next_common = common.next();
            }
            right += 1;
        }
    }
    merged
}

/// The fields that a configuration sets. Its manager will own them.
pub(super) fn fields_of(value: &Value, form: Form<'_>) -> Set {
    let mut set = Set::default();
    match value {
        Value::Object(members) if !form.is_atomic() => {
            for (name, value) in members {
                let mut fields = fields_of(value, form.member(name));
                let is_empty = value.as_object().is_some_and(Map::is_empty);
                fields.whole |= value.is_null() || is_empty || !form.names(name);
                set.put(format!("f:{name}"), fields);
            }
        }
        Value::Array(items) if !matches!(form.list(), List::Atomic) => {
            for item in items {
                let step = form.step(item).unwrap_or_default();
                let mut fields = Set::default();
                if !set.below.contains_key(&step) {
                    fields = fields_of(item, form.item());
                }
                fields.whole = true;
                set.put(step, fields);
            }
        }
        _ => set.whole = true,
    }
    set
}

/// Finds the first list in a configuration that has two items with the same key. Returns its path and the key.
pub fn repeated(config: &Value, form: Form<'_>) -> Option<(String, String)> {
    let below = |step: &str, value, form| {
        let (path, key) = repeated(value, form)?;
        Some((set::shown(step) + &path, key))
    };
    match config {
        Value::Object(members) if !form.is_atomic() => members
            .iter()
            .find_map(|(name, value)| below(&format!("f:{name}"), value, form.member(name))),
        Value::Array(items) if !matches!(form.list(), List::Atomic) => {
            let mut known = BTreeSet::new();
            items.iter().find_map(|item| {
                let step = form.step(item).unwrap_or_default();
                let found = below(&step, item, form.item());
                if found.is_none() && known.contains(&step) {
                    return Some((String::new(), set::shown(&step)));
                }
                known.insert(step);
                found
            })
        }
        _ => None,
    }
}

/// Removes the fields that a manager listed the `last` time, unless they are still `owned`. Everything below a removed
/// field is removed with it.
pub(super) fn prune(merged: &Value, last: &Set, owned: &Set, form: Form<'_>) -> Value {
    let (last, owned) = (last.with_named(form), owned.with_named(form));
    let fields = |value: &Value| fields_of(value, form).with_named(form);
    let all = fields(merged);
    let mut kept = fields(&without(merged, &last, form));
    kept.add(&owned);
    let pruned = without(merged, &all.without(&kept), form);
    let gone = all.without(&fields(&pruned));
    without(merged, &gone.common(&last), form)
}

/// Returns the value without the fields in the set. A map or list that becomes empty is replaced by null.
fn without(value: &Value, set: &Set, form: Form<'_>) -> Value {
    let left = |value: &Value, step: &str, form| match set.below.get(step) {
        Some(fields) if fields.whole => None,
        Some(fields) => Some(without(value, fields, form)),
        None => Some(value.clone()),
    };
    match value {
        Value::Object(members) if !form.is_atomic() => {
            let mut rest = Map::new();
            for (name, value) in members {
                if let Some(value) = left(value, &format!("f:{name}"), form.member(name)) {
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
            let left = |item| left(item, &form.step(item).unwrap_or_default(), form.item());
            let rest: Vec<Value> = items.iter().filter_map(left).collect();
            if rest.is_empty() {
                Value::Null
            } else {
                rest.into()
            }
        }
        other => other.clone(),
    }
}
