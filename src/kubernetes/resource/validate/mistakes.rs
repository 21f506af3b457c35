//! Finds *mistakes*: values that Kubernetes refuses, but that cannot harm a node or the control plane. An example is a
//! limit on `memroy`. The rules are tables, with one entry for each type of the schema.
//!
//! Unlike other validation errors, a mistake is refused only in the request of a client that introduces it. Earlier
//! releases stored such objects. So they can still be updated, controllers still make pods from them, and they are
//! still loaded from manifest files and backups. A new rule belongs here, unless Kagero's own code depends on it.

mod cluster;
mod container;
mod network;
mod pod;
mod storage;
mod table;
mod updates;
mod volume;
mod workload;

use std::collections::BTreeMap;

use serde_json::Value;

use super::{Cause, Causes};
use crate::kinds::registry::KindInfo;
use crate::request::{MANIFESTS_USER, Request};
use crate::schema;

/// Adds the mistakes that `request` introduces to `causes`, and returns a warning for each mistake that is tolerated.
/// `before` is the stored object, if this is an update.
///
/// Does nothing if `causes` already gives 422: the rules rely on the other validation, also for limits on sizes.
pub(crate) fn check(
    kind: &KindInfo<'_>,
    request: &Request,
    object: &Value,
    before: Option<&Value>,
    causes: &mut Causes,
) -> Vec<String> {
    let is_controller = request.is_internal() && request.user != MANIFESTS_USER;
    if is_controller || causes.has_shared() || kind.rules.custom.is_some() {
        return Vec::new();
    }
    // The object may have been translated from the request's version.
    let version = object["apiVersion"].as_str().map(str::to_owned);
    let version = version.unwrap_or_else(|| kind.api_version());
    let Some(ty) = schema::root(&version, kind.kind) else {
        return Vec::new();
    };
    let found = table::find(object, ty);
    if request.is_internal() {
        return found.iter().map(warning).collect();
    }
    let Some(before) = before else {
        causes.append(found);
        return Vec::new();
    };
    updates::check(kind.kind, object, before, causes);
    if found.is_empty() {
        return Vec::new();
    }
    refuse_new(&found, &table::find(before, ty), causes)
}

/// Adds the mistakes in `found` that are not in `stored` to `causes`. Returns warnings about the others.
fn refuse_new(found: &Causes, stored: &Causes, causes: &mut Causes) -> Vec<String> {
    let mut stored_counts = BTreeMap::new();
    for cause in stored.iter() {
        *stored_counts.entry(identity(cause)).or_insert(0_usize) += 1;
    }
    let mut warnings = Vec::new();
    for cause in found.iter() {
        match stored_counts.get_mut(&identity(cause)) {
            Some(count) if *count > 0 => {
                *count -= 1;
                warnings.push(warning(cause));
            }
            // Mistakes beyond the limit of a list are only counted, so this one may be among them.
            _ if stored.omitted_count > 0 && found.count() <= stored.count() => {
                warnings.push(warning(cause));
            }
            _ => causes.add(cause.clone()),
        }
    }
    if causes.is_empty() && found.count() > stored.count() {
        causes.append(found.clone());
    }
    warnings
}

/// What makes two mistakes the same. Indexes do not count, because an item moves when another is inserted before it.
fn identity(cause: &Cause) -> (String, &str) {
    let field = cause.field.replace(|c: char| c.is_ascii_digit(), "");
    (field, &cause.message)
}

fn warning(cause: &Cause) -> String {
    let Cause { field, message, .. } = cause;
    format!("{field}: {message}; correct this: the API refuses it in a new object")
}
