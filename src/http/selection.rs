//! [`Selection`]: the records of a list or a watch, as a range of keys and a selector.
//!
//! Values are only decoded if the selector needs more than the key.

use super::query::Query;
use super::render;
use super::route::ResourcePath;
use crate::resource::Status;
use crate::resource::kinds::registry::AnyKind;
use crate::resource::limits::SELECTOR_VALUES_MAX;
use crate::resource::selector::Selector;
use crate::store::{Record, View};

/// The longest name of any object, in bytes. A longer name in a selector is not used as a key. It matches nothing, and
/// thousands of watches would each store it and compare it with each change.
const NAME_BYTES_MAX: usize = 253;
/// How many records are checked before other tasks run.
const STEP_RECORDS: usize = 256;
/// How many bytes are decoded before other requests continue: about 1 ms. A single record may be longer.
const STEP_BYTES: usize = 128 << 10;

/// The selected part of a collection.
pub(super) struct Selection {
    /// The prefix of the keys.
    pub(super) prefix: String,
    /// The only possible key, if the selector names an object.
    only: Option<String>,
    kind: AnyKind,
    /// `None` if the key alone decides.
    selector: Option<Selector>,
}

impl Selection {
    /// The part of a collection that a query selects.
    pub(super) fn new(path: &ResourcePath, query: &Query) -> Result<Self, Status> {
        let fields = query.text("fieldSelector");
        let kind = path.kind.row();
        let selector = Selector::parse(&kind, query.text("labelSelector"), fields)?;
        let namespace = path.namespace.as_deref();
        let key_names_object = !kind.namespaced || namespace.is_some();
        let only = required_name(fields)
            .filter(|_| key_names_object)
            .map(|name| kind.key(namespace, name));
        let key_decides =
            only.is_some() && !fields.contains(',') && query.text("labelSelector").is_empty();
        Ok(Self {
            prefix: kind.key_prefix(namespace),
            only,
            kind: path.kind.clone(),
            selector: (!selector.is_everything() && !key_decides).then_some(selector),
        })
    }

    /// Refuses a selector that is too long for a watch, which stores it and applies it to each change.
    pub(super) fn check_watched(&self) -> Result<(), Status> {
        let values = self.selector.as_ref().map_or(0, Selector::values);
        if values > SELECTOR_VALUES_MAX {
            return Err(Status::bad_request(format!(
                "labelSelector, fieldSelector: Too many: the selectors of a watch may have at most {SELECTOR_VALUES_MAX} values"
            )));
        }
        Ok(())
    }

    /// The kind of the collection.
    pub(super) fn kind(&self) -> &AnyKind {
        &self.kind
    }

    /// The prefix of the keys to read.
    pub(super) fn range(&self) -> &str {
        self.only.as_deref().unwrap_or(&self.prefix)
    }

    /// Whether all keys of the range are selected.
    pub(super) fn is_everything(&self) -> bool {
        self.only.is_none() && self.selector.is_none()
    }

    /// Whether values must be decoded to select them.
    pub(super) fn decodes(&self) -> bool {
        self.selector.is_some()
    }

    /// How many records to process in one step from a key on, and their total length if their values are `used`.
    pub(super) fn step(&self, view: &View, start: &str, used: bool) -> (usize, usize) {
        let (mut records, mut bytes) = (0, 0);
        for (_, record) in view.range_from(self.range(), start) {
            if records == STEP_RECORDS || bytes >= STEP_BYTES {
                break;
            }
            records += 1;
            bytes += if used { record.value.len() } else { 0 };
        }
        (records, bytes)
    }

    /// Whether a record is selected.
    pub(super) fn matches(&self, key: &str, record: &Record) -> bool {
        if self.only.as_deref().is_some_and(|only| only != key) {
            return false;
        }
        let matches = |selector: &Selector| {
            selector.matches(&render::decode(
                &self.kind,
                &record.value,
                record.mod_revision,
            ))
        };
        self.selector.as_ref().is_none_or(matches)
    }
}

/// The name that a field selector requires.
pub(super) fn required_name(fields: &str) -> Option<&str> {
    fields.split(',').find_map(|term| {
        let name = term.trim().strip_prefix("metadata.name=")?;
        let name = name.strip_prefix('=').unwrap_or(name);
        let may_exist = (1..=NAME_BYTES_MAX).contains(&name.len()) && !name.contains(['\\', '/']);
        may_exist.then_some(name)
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
