//! Reads the Namespace of a request.
//!
//! Most writes need only a few of its fields. A Namespace may have tens of thousands of annotations, and decoding them
//! would make each write in it slow. So only admission policies that read `namespaceObject` get the whole object.

use std::cell::OnceCell;

use serde::Deserialize;
use serde_json::Value;

use super::change::Change;
use super::{Context, parse, unreadable};
use crate::request::Status;
use crate::schema::json::object_of;

/// The decoded forms of a request's Namespace. Each is decoded at most once, and is `None` if there is no Namespace.
#[derive(Default)]
pub(super) struct NamespaceCache {
    summary: OnceCell<Result<Option<Value>, Status>>,
    whole: OnceCell<Result<Option<Value>, Status>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Summary {
    metadata: Metadata,
    status: Option<Phase>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Metadata {
    name: Value,
    labels: Value,
    deletion_timestamp: Value,
}

#[derive(Deserialize)]
struct Phase {
    phase: Option<String>,
}

/// Decodes the fields of [`Context::namespace_summary`], and skips all others.
fn parse_summary(json: &[u8]) -> Result<Value, Status> {
    let Summary { metadata, status } =
        serde_json::from_slice(json).map_err(|error| unreadable(&error))?;
    let metadata = object_of([
        ("deletionTimestamp", metadata.deletion_timestamp),
        ("labels", metadata.labels),
        ("name", metadata.name),
    ]);
    let status = object_of([("phase", status.and_then(|status| status.phase).into())]);
    Ok(object_of([("metadata", metadata), ("status", status)]))
}

impl Context<'_> {
    /// The request's Namespace with only its name, labels, `deletionTimestamp` and `status.phase`.
    pub(super) fn namespace_summary(&self) -> Result<Option<&Value>, Status> {
        self.read_namespace(&self.namespace_cache.summary, parse_summary)
    }

    /// The labels that a `namespaceSelector` is matched against; `None` for a cluster-scoped object. If the changed
    /// object is a Namespace, they are its own labels.
    pub(super) fn namespace_labels<'a>(
        &'a self,
        change: Change<'a>,
    ) -> Result<Option<&'a Value>, Status> {
        let namespace = match self.changed_namespace(change) {
            None => self.namespace_summary()?,
            changed => changed,
        };
        Ok(namespace.map(|object| &object["metadata"]["labels"]))
    }

    /// The variable `namespaceObject` of policies; `null` for a cluster-scoped object other than a Namespace.
    pub(super) fn whole_namespace<'a>(&'a self, change: Change<'a>) -> Result<&'a Value, Status> {
        let namespace = match self.changed_namespace(change) {
            None => self.read_namespace(&self.namespace_cache.whole, parse)?,
            changed => changed,
        };
        Ok(namespace.unwrap_or(&Value::Null))
    }

    /// The changed object, if it is a Namespace.
    fn changed_namespace<'a>(&self, change: Change<'a>) -> Option<&'a Value> {
        let is_namespace = self.kind.built_in_kind() == "Namespace";
        let mut new_and_old = [change.object, change.before].into_iter();
        new_and_old.find(|object| is_namespace && object["metadata"].is_object())
    }

    fn read_namespace<'a>(
        &self,
        cell: &'a OnceCell<Result<Option<Value>, Status>>,
        decode: fn(&[u8]) -> Result<Value, Status>,
    ) -> Result<Option<&'a Value>, Status> {
        let read = || {
            let key = format!("namespaces//{}", self.namespace()?);
            Some(decode(&self.view.get(&key)?.value))
        };
        let object = cell.get_or_init(|| read().transpose());
        object.as_ref().map(Option::as_ref).map_err(Clone::clone)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// `1e999` is too large for a number, so a decoder would refuse it.
    #[test]
    fn the_summary_does_not_decode_the_other_fields() {
        let json = br#"{"metadata": {"name": "a", "labels": {"b": "c"}, "annotations": 1e999, "managedFields": 1e999},
            "status": {"phase": "Active", "conditions": 1e999}}"#;
        let metadata = json!({"name": "a", "labels": {"b": "c"}, "deletionTimestamp": null});
        let summary = json!({"metadata": metadata, "status": {"phase": "Active"}});
        assert_eq!(parse_summary(json).unwrap(), summary);
    }
}
