//! [`Selection`]: describes which records a list or a watch returns. It consists of a range of keys and a selector.
//!
//! A record's value is decoded only if the key is not enough to apply the selector.

use std::borrow::Borrow;

use kagero_resource::Status;
use kagero_resource::cache::nodes::{NO_RUNTIME, has_runtime_in};
use kagero_resource::kinds::registry::AnyKind;
use kagero_resource::limits::SELECTOR_VALUES_MAX;
use kagero_resource::selector::Selector;
use kagero_store::{Record, View};
use serde_json::Value;

use super::call::Call;
use crate::response::render;

/// The longest name of any object, in bytes. A name in a field selector is turned into a store key only up to this
/// length. Without this limit, thousands of watches could each hold a huge key and compare it with every change.
const NAME_BYTES_MAX: usize = 253;
/// The maximum number of records in a batch. Records are read in batches, so that other tasks can run in between.
const BATCH_RECORDS: usize = 256;
/// The maximum number of bytes that are decoded in a batch. Decoding them takes about 1 ms. The last record of a batch
/// may exceed the limit.
const BATCH_BYTES: usize = 128 << 10;
/// One byte of a selector counts as this many bytes of work. So a selector of 2 KiB is parsed on a worker thread.
const SELECTOR_WORK_PER_BYTE: usize = 16;

/// Parses the selectors of a request. A long selector takes milliseconds, and thousands of requests may arrive at once.
pub(crate) async fn parse_selector(call: &Call) -> Result<Selector, Status> {
    let [labels, fields] =
        ["labelSelector", "fieldSelector"].map(|name| call.query.text(name).to_owned());
    let work_bytes = (labels.len() + fields.len()) * SELECTOR_WORK_PER_BYTE;
    let kind = call.path.kind.clone();
    let parse = move || Selector::parse(&kind.info(), &labels, &fields);
    call.context.run(work_bytes, parse).await?
}

/// The selected part of a collection.
pub(crate) struct Selection {
    /// The key prefix of the whole collection.
    pub(crate) prefix: String,
    /// The key of the only object that can match, if the field selector requires a name.
    single_key: Option<String>,
    kind: AnyKind,
    /// `None` if the key is enough to decide whether a record is selected.
    selector: Option<Selector>,
    /// Whether Nodes without a runtime are left out. They are, unless the query names one of them or their label.
    needs_runtime: bool,
}

impl Selection {
    /// The part of a collection that a query selects.
    pub(crate) async fn new(call: &Call) -> Result<Self, Status> {
        let (path, query) = (&call.path, &call.query);
        let field_selector = query.text("fieldSelector");
        let kind = path.kind.info();
        let selector = parse_selector(call).await?;
        let namespace = path.namespace.as_deref();
        let is_name_unique = !kind.namespaced || namespace.is_some();
        let single_key = required_name(field_selector)
            .filter(|_| is_name_unique)
            .map(|name| kind.key(namespace, name));
        let is_key_enough = single_key.is_some()
            && !field_selector.contains(',')
            && query.text("labelSelector").is_empty();
        Ok(Self {
            prefix: kind.key_prefix(namespace),
            needs_runtime: kind.built_in_kind() == "Node"
                && single_key.is_none()
                && !query.text("labelSelector").contains(NO_RUNTIME),
            single_key,
            kind: path.kind.clone(),
            selector: (!selector.is_everything() && !is_key_enough).then_some(selector),
        })
    }

    /// Refuses a selector that is too long for a watch. A watch stores its selector and applies it to every change.
    pub(crate) fn check_watch_limits(&self) -> Result<(), Status> {
        let value_count = self.selector.as_ref().map_or(0, Selector::value_count);
        if value_count > SELECTOR_VALUES_MAX {
            return Err(Status::bad_request(format!(
                "labelSelector, fieldSelector: Too many: the selectors of a watch may have at most {SELECTOR_VALUES_MAX} values"
            )));
        }
        Ok(())
    }

    /// The kind of the collection.
    pub(crate) fn kind(&self) -> &AnyKind {
        &self.kind
    }

    /// The prefix of the keys to read: the key of the named object, or else the prefix of the collection.
    pub(crate) fn scan_prefix(&self) -> &str {
        self.single_key.as_deref().unwrap_or(&self.prefix)
    }

    /// Whether all records of the collection are selected.
    pub(crate) fn is_everything(&self) -> bool {
        self.single_key.is_none() && self.selector.is_none()
    }

    /// Whether [`Self::matches`] must decode a record's value.
    pub(crate) fn needs_decoding(&self) -> bool {
        self.selector.is_some()
    }

    /// Measures the batch that begins at the key `start`. Returns the number of records, and an estimate of the bytes
    /// that decoding them would process. The estimate is 0 unless `should_count_bytes` is set.
    pub(crate) fn batch_size(
        &self,
        view: &View,
        start: &str,
        should_count_bytes: bool,
    ) -> (usize, usize) {
        let (mut records, mut bytes) = (0, 0);
        for (_, record) in view.range_from(self.scan_prefix(), start) {
            if records == BATCH_RECORDS || bytes >= BATCH_BYTES {
                break;
            }
            records += 1;
            bytes += if should_count_bytes {
                self.kind.decode_work_bytes(record.value.len())
            } else {
                0
            };
        }
        (records, bytes)
    }

    /// Whether a record is selected.
    pub(crate) fn matches(&self, key: &str, record: &Record) -> bool {
        self.matches_with(key, record, || {
            render::decode(&self.kind, &record.value, record.mod_revision)
        })
    }

    /// Whether the object at `key` is selected. `object` is called only if the key is not enough.
    pub(crate) fn matches_with<V: Borrow<Value>>(
        &self,
        key: &str,
        record: &Record,
        object: impl FnOnce() -> V,
    ) -> bool {
        if self
            .single_key
            .as_deref()
            .is_some_and(|single_key| single_key != key)
            || (self.needs_runtime && !has_runtime_in(&record.value))
        {
            return false;
        }
        let matches = |selector: &Selector| selector.matches(object().borrow());
        self.selector.as_ref().is_none_or(matches)
    }
}

/// Returns `<name>` if a field selector contains `metadata.name=<name>`, unless no object can have such a name.
pub(crate) fn required_name(field_selector: &str) -> Option<&str> {
    field_selector.split(',').find_map(|term| {
        let name = term.trim().strip_prefix("metadata.name=")?;
        let name = name.strip_prefix('=').unwrap_or(name);
        let is_possible_name =
            (1..=NAME_BYTES_MAX).contains(&name.len()) && !name.contains(['\\', '/']);
        is_possible_name.then_some(name)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_read_from_a_field_selector() {
        assert_eq!(required_name("metadata.name=web"), Some("web"));
        assert_eq!(
            required_name("status.phase=Running,metadata.name==web"),
            Some("web")
        );
        assert_eq!(required_name("metadata.name!=web"), None);
        assert_eq!(required_name("metadata.name="), None);
        let longest = "a".repeat(NAME_BYTES_MAX);
        assert_eq!(
            required_name(&format!("metadata.name={longest}")),
            Some(longest.as_str())
        );
        assert_eq!(required_name(&format!("metadata.name={longest}a")), None);
        assert_eq!(required_name(""), None);
    }
}
