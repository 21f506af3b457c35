//! Strategic merge patch: a merge patch that can also merge lists. The built-in schema says how each list is merged.
//!
//! This module follows Kubernetes' design notes ("strategic merge patch", "preserve order in strategic merge patch").
//! Where the notes say nothing, this module behaves like Kubernetes' API server.
//!
//! A directive is a key in the patch that starts with `$`. It controls the merge, and is not stored.
//!
//! The elements of a list are matched by a field called the merge key, such as a container's `name`. If several
//! elements have the same value in that field, only the first is patched. So a patch cannot tell apart two container
//! ports with the same number and different protocols.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value};

use super::{PatchError, excerpt};
use crate::limits::{PATCH_SAME_ELEMENT_MAX, truncated};
use crate::schema::{Field, Merge, Shape, Type};

type Object = Map<String, Value>;

const PATCH_DIRECTIVE: &str = "$patch";
const RETAIN_KEYS: &str = "$retainKeys";
const DELETE_FROM_LIST: &str = "$deleteFromPrimitiveList/";
const SET_ELEMENT_ORDER: &str = "$setElementOrder/";

/// Applies a strategic merge patch.
pub(super) fn apply(ty: &Type, current: Value, patch: &Value) -> Result<Value, PatchError> {
    let (Value::Object(current), Value::Object(patch)) = (current, patch) else {
        return Err(PatchError::Malformed(
            "a strategic merge patch is an object".to_owned(),
        ));
    };
    let type_fields = ["apiVersion", "kind"].map(|field| (field, current.get(field).cloned()));
    let mut merged = merge_object(current, patch, Some(ty), &mut Vec::new())?;
    // Keep the object's own kind, whatever the patch says. Ansible, for example, sends patches with `kind: Deployment`
    // to a Deployment's `scale` subresource, whose kind is Scale.
    for (field, old) in type_fields {
        if let (Some(Value::String(new)), Some(old)) = (merged.get_mut(field), old) {
            old.as_str().unwrap_or_default().clone_into(new);
        }
    }
    Ok(Value::Object(merged))
}

/// The field names from the root to the value that is being merged. Used in error messages.
type Path<'a> = Vec<&'a str>;

/// The value of an object's `$patch` directive.
enum Directive {
    Merge,
    Replace,
    Delete,
}

fn directive_of(patch: &Object, path: &Path) -> Result<Directive, PatchError> {
    match patch.get(PATCH_DIRECTIVE).map(|value| value.as_str()) {
        None | Some(Some("merge")) => Ok(Directive::Merge),
        Some(Some("replace")) => Ok(Directive::Replace),
        Some(Some("delete")) => Ok(Directive::Delete),
        Some(_) => Err(bad_directive(
            path,
            format!(
                "unknown patch type found: {}",
                excerpt(&patch[PATCH_DIRECTIVE])
            ),
        )),
    }
}

fn merge_object<'a>(
    mut current: Object,
    patch: &'a Object,
    ty: Option<&Type>,
    path: &mut Path<'a>,
) -> Result<Object, PatchError> {
    match directive_of(patch, path)? {
        Directive::Merge => {}
        Directive::Replace => return Ok(object_without_directives(patch)),
        Directive::Delete => return Ok(Object::new()),
    }
    retain_keys(&mut current, patch, path)?;
    let orders = element_orders(&current, patch, ty, path)?;
    for (key, value) in patch {
        if let Some(list_name) = key.strip_prefix(DELETE_FROM_LIST) {
            delete_from_list(&mut current, list_name, value, path)?;
        }
    }
    for (key, value) in patch.iter().filter(|(key, _)| !is_directive(key)) {
        path.push(key);
        let field = ty.and_then(|ty| ty.field(key));
        merge_field(&mut current, key, value, field, path)?;
        path.pop();
    }
    for order in orders {
        order.check_and_apply(&mut current, patch, path)?;
    }
    Ok(current)
}

fn merge_field<'a>(
    current: &mut Object,
    key: &str,
    patch: &'a Value,
    field: Option<&Field>,
    path: &mut Path<'a>,
) -> Result<(), PatchError> {
    if patch.is_null() {
        current.remove(key);
        return Ok(());
    }
    let shape = field.map(|field| field.shape);
    let mut place = current.get_mut(key);
    let merged = match (place.as_deref_mut().map(Value::take), patch) {
        (Some(Value::Object(old)), Value::Object(new)) => {
            Value::Object(merge_object(old, new, inner_type(shape), path)?)
        }
        (None, Value::Object(new)) if matches!(directive_of(new, path)?, Directive::Delete) => {
            return Ok(());
        }
        (Some(Value::Array(old)), Value::Array(new))
            if field.is_some_and(|field| field.merge != Merge::Replace) =>
        {
            let merge_key = field.and_then(|field| field.merge.key());
            Value::Array(merge_list(old, new, merge_key, inner_type(shape), path)?)
        }
        // If the current value is absent or has another type, the patch's value is used without merging. List elements
        // with the same merge key then stay separate.
        (_, other) => without_directives(other),
    };
    match place {
        Some(place) => *place = merged,
        None => drop(current.insert(key.to_owned(), merged)),
    }
    Ok(())
}

/// The type of a field that holds one object or a list of objects. `None` for a map.
fn inner_type(shape: Option<Shape>) -> Option<&'static Type> {
    match shape? {
        shape @ (Shape::One(_) | Shape::List(_)) => shape.object(),
        Shape::Map(_) | Shape::MapOfLists(_) => None,
    }
}

fn merge_list<'a>(
    current: Vec<Value>,
    patch: &'a [Value],
    merge_key: Option<&'static str>,
    ty: Option<&Type>,
    path: &mut Path<'a>,
) -> Result<Vec<Value>, PatchError> {
    let Some(key) = merge_key else {
        return Ok(merge_scalars(current, patch));
    };
    let (mut elements_to_merge, mut deleted_ids, mut should_replace) =
        (Vec::new(), BTreeSet::new(), false);
    for element in patch {
        let Value::Object(object) = element else {
            let reason = format!(
                "{} is not an object, but the list holds objects",
                excerpt(element)
            );
            return Err(bad_directive(path, reason));
        };
        match directive_of(object, path)? {
            Directive::Replace => should_replace = true,
            Directive::Delete => {
                deleted_ids.insert(required_element_id(element, key)?);
            }
            Directive::Merge => {
                elements_to_merge.push((required_element_id(element, key)?, object));
            }
        }
    }
    if should_replace {
        let items = elements_to_merge
            .iter()
            .map(|(_, object)| object_without_directives(object).into());
        return Ok(replacement_list(items.collect(), key));
    }
    let mut merged = current;
    merged.retain(|old| !deleted_ids.contains(&element_id(old, Some(key))));
    let mut client_order = BTreeMap::new();
    for (client_position, (id, _)) in elements_to_merge.iter().enumerate() {
        client_order.entry(id.clone()).or_insert(client_position);
    }
    let order = ElementOrder {
        list_name: "",
        merge_key: Some(key),
        client_order,
        server_order: first_positions(&merged, Some(key)),
    };
    let mut positions = order.server_order.clone();
    let mut patch_counts = BTreeMap::new();
    for (id, object) in elements_to_merge {
        let patch_count: &mut usize = patch_counts.entry(id.clone()).or_default();
        *patch_count += 1;
        if *patch_count > PATCH_SAME_ELEMENT_MAX {
            return Err(PatchError::TooLarge(format!(
                "{}: Too many: a patch may patch one element of a list {PATCH_SAME_ELEMENT_MAX} times",
                truncated(&path.join("."))
            )));
        }
        if let Some(Value::Object(old)) = positions.get(&id).map(|position| &mut merged[*position])
        {
            *old = merge_object(std::mem::take(old), object, ty, path)?;
        } else {
            positions.entry(id).or_insert(merged.len());
            merged.push(Value::Object(object_without_directives(object)));
        }
    }
    Ok(order.sort(merged))
}

/// Builds the new list for `$patch: replace`. Elements with the same key are moved next to each other, but not merged.
fn replacement_list(items: Vec<Value>, key: &'static str) -> Vec<Value> {
    let order = ElementOrder {
        list_name: "",
        merge_key: Some(key),
        client_order: BTreeMap::new(),
        server_order: first_positions(&items, Some(key)),
    };
    order.sort(items)
}

/// Merges a list of scalars like a set: a value that is already in the list is not added again. The values from the
/// patch keep the order that they have in the patch.
fn merge_scalars(mut current: Vec<Value>, patch: &[Value]) -> Vec<Value> {
    // A wrong patch may have objects here.
    let patch: Vec<Value> = patch.iter().map(without_directives).collect();
    let order = ElementOrder {
        list_name: "",
        merge_key: None,
        client_order: first_positions(&patch, None),
        server_order: first_positions(&current, None),
    };
    let mut seen = scalar_ids(&current);
    for value in patch {
        if seen.insert(element_id(&value, None)) {
            current.push(value);
        }
    }
    order.sort(current)
}

/// Identifies an element of a merged list. For an object, the id is the value of its merge key, as JSON. For a scalar,
/// the id is the scalar itself, as JSON.
type Id = String;

fn element_id(item: &Value, merge_key: Option<&str>) -> Id {
    let id = merge_key.map_or(Some(item), |key| item.get(key));
    id.unwrap_or(&Value::Null).to_string()
}

/// Like [`element_id`], for an element of a patch, which must have the merge key.
fn required_element_id(element: &Value, key: &'static str) -> Result<Id, PatchError> {
    match element.get(key) {
        Some(value) => Ok(value.to_string()),
        None => Err(PatchError::NoMergeKey {
            element: excerpt(element),
            key,
        }),
    }
}

fn scalar_ids(list: &[Value]) -> BTreeSet<Id> {
    list.iter().map(|item| element_id(item, None)).collect()
}

/// The first position of each id in a list.
fn first_positions(list: &[Value], merge_key: Option<&str>) -> BTreeMap<Id, usize> {
    let mut positions = BTreeMap::new();
    for (position, item) in list.iter().enumerate() {
        positions
            .entry(element_id(item, merge_key))
            .or_insert(position);
    }
    positions
}

/// Applies `$retainKeys`: removes all fields that the directive does not list. Clients use the directive for objects in
/// which only one of several fields may be set, such as the source of a volume.
fn retain_keys(current: &mut Object, patch: &Object, path: &Path) -> Result<(), PatchError> {
    let Some(value) = patch.get(RETAIN_KEYS) else {
        return Ok(());
    };
    let names = string_set(value)
        .ok_or_else(|| bad_directive(path, format!("{RETAIN_KEYS} is a list of field names")))?;
    let unlisted_field = patch.iter().find(|(key, value)| {
        !is_directive(key) && !value.is_null() && !names.contains(key.as_str())
    });
    if let Some((key, _)) = unlisted_field {
        return Err(bad_directive(
            path,
            format!("{RETAIN_KEYS} does not name {key:?}, which the patch sets"),
        ));
    }
    current.retain(|key, _| names.contains(key.as_str()));
    Ok(())
}

fn delete_from_list(
    current: &mut Object,
    list_name: &str,
    value: &Value,
    path: &Path,
) -> Result<(), PatchError> {
    let Value::Array(values) = value else {
        return Err(bad_directive(
            path,
            format!("{DELETE_FROM_LIST}{list_name} is a list"),
        ));
    };
    let deleted_ids = scalar_ids(values);
    if let Some(Value::Array(list)) = current.get_mut(list_name) {
        list.retain(|item| !deleted_ids.contains(&element_id(item, None)));
    }
    Ok(())
}

/// The order of a merged list. The order comes from a `$setElementOrder` directive, or from the list in the patch.
/// Elements that the client has listed get the client's order. The other elements keep their order from the stored list
/// (the server's order).
struct ElementOrder<'a> {
    /// The field that holds the list; "" if the order does not come from a directive.
    list_name: &'a str,
    merge_key: Option<&'static str>,
    /// Positions in the client's order.
    client_order: BTreeMap<Id, usize>,
    /// Positions in the server's list before the patch.
    server_order: BTreeMap<Id, usize>,
}

/// Reads the `$setElementOrder` directives of one object in a patch.
fn element_orders<'a>(
    current: &Object,
    patch: &'a Object,
    ty: Option<&Type>,
    path: &Path,
) -> Result<Vec<ElementOrder<'a>>, PatchError> {
    let mut orders = Vec::new();
    for (key, value) in patch {
        let Some(list_name) = key.strip_prefix(SET_ELEMENT_ORDER) else {
            continue;
        };
        let Value::Array(client_order) = value else {
            return Err(bad_directive(path, format!("{key} is a list")));
        };
        let merge_key = ty
            .and_then(|ty| ty.field(list_name))
            .and_then(|field| field.merge.key());
        let server_order = current.get(list_name).and_then(Value::as_array);
        orders.push(ElementOrder {
            list_name,
            merge_key,
            client_order: first_positions(client_order, merge_key),
            server_order: first_positions(server_order.map_or(&[], Vec::as_slice), merge_key),
        });
    }
    Ok(orders)
}

impl ElementOrder<'_> {
    fn client_position(&self, item: &Value) -> Option<usize> {
        self.client_order
            .get(&element_id(item, self.merge_key))
            .copied()
    }

    fn server_position(&self, item: &Value) -> Option<usize> {
        self.server_order
            .get(&element_id(item, self.merge_key))
            .copied()
    }

    /// Checks that the patch lists its elements in the same order as `$setElementOrder`. Then sorts the merged list in
    /// `current`.
    fn check_and_apply(
        &self,
        current: &mut Object,
        patch: &Object,
        path: &Path,
    ) -> Result<(), PatchError> {
        let patch_list = |list_name: &str| patch.get(list_name).and_then(Value::as_array);
        let order = patch_list(&format!("{SET_ELEMENT_ORDER}{}", self.list_name));
        let mut order = order.into_iter().flatten().peekable();
        let mut elements = patch_list(self.list_name).into_iter().flatten();
        let is_in_order = order.peek().is_none()
            || elements.all(|element| {
                let id = element_id(element, self.merge_key);
                match element.get(PATCH_DIRECTIVE) {
                    None => order.any(|next| element_id(next, self.merge_key) == id),
                    Some(directive) if directive == "delete" => true,
                    // As in Kubernetes, an element with another `$patch` value is allowed only while the
                    // `$setElementOrder` list still has unmatched entries.
                    Some(_) => order.peek().is_some(),
                }
            });
        if !is_in_order {
            let reason = format!(
                "the order in the patch does not match {SET_ELEMENT_ORDER}{}",
                self.list_name
            );
            return Err(bad_directive(path, reason));
        }
        if let Some(Value::Array(list)) = current.get_mut(self.list_name) {
            *list = self.sort(std::mem::take(list));
        }
        Ok(())
    }

    /// Sorts the list into the client's order. An element that only the server has is placed before the first client
    /// element that came after it in the server's list. Elements with the same merge key end up next to each other, at
    /// the position of the first of them.
    fn sort(&self, list: Vec<Value>) -> Vec<Value> {
        let mut sorted = Vec::with_capacity(list.len());
        let (mut client_elements, server_only_elements): (Vec<_>, Vec<_>) = list
            .into_iter()
            .partition(|item| self.client_position(item).is_some());
        client_elements.sort_by_cached_key(|item| self.client_position(item));
        // Each position is looked up only once, because a merge key may be long.
        let with_position = |item| (self.server_position(&item), item);
        let mut others: Vec<_> = server_only_elements
            .into_iter()
            .map(with_position)
            .collect();
        others.sort_by_key(|(position, _)| *position);
        let mut others = others.into_iter().peekable();
        for item in client_elements {
            let position = self.server_position(&item);
            while let Some((_, other)) = others.next_if(|(at, _)| *at < position) {
                sorted.push(other);
            }
            sorted.push(item);
        }
        sorted.extend(others.map(|(_, other)| other));
        sorted
    }
}

fn string_set(value: &Value) -> Option<BTreeSet<&str>> {
    value.as_array()?.iter().map(Value::as_str).collect()
}

fn is_directive(key: &str) -> bool {
    key == PATCH_DIRECTIVE
        || key == RETAIN_KEYS
        || key.starts_with(DELETE_FROM_LIST)
        || key.starts_with(SET_ELEMENT_ORDER)
}

/// Converts a value from a patch into a value to store: removes nulls, directives, and list elements with `$patch`.
fn without_directives(value: &Value) -> Value {
    match value {
        Value::Object(map) => Value::Object(object_without_directives(map)),
        Value::Array(items) => {
            let kept = items
                .iter()
                .filter(|item| item.get(PATCH_DIRECTIVE).is_none());
            Value::Array(kept.map(without_directives).collect())
        }
        other => other.clone(),
    }
}

fn object_without_directives(patch: &Object) -> Object {
    let kept = patch
        .iter()
        .filter(|(key, value)| !is_directive(key) && !value.is_null());
    kept.map(|(key, value)| (key.clone(), without_directives(value)))
        .collect()
}

fn bad_directive(path: &Path, reason: String) -> PatchError {
    PatchError::BadDirective {
        path: truncated(&path.join(".")),
        reason,
    }
}

#[cfg(test)]
mod tests;
