//! Tells the Events of Kagero's own components from those of clients, who can set any field of an Event.
//!
//! A component writes an Event once, and the server gives it no `managedFields`. A client's new Event always gets them,
//! and a client's change of any Event counts in the store's record.

use kagero_store::Record;
use memchr::memmem;
use serde_json::Value;

/// Whether a stored Event is as a node or a controller of Kagero has written it.
pub fn is_from_kagero(record: &Record) -> bool {
    record.version == 1 && !has_owners(&record.value)
}

/// Whether it is Kagero's warning about an object outside namespaces, such as a Node. A problem may rest on it alone.
pub fn is_alarm(record: &Record) -> bool {
    let is_such = |event: Value| {
        let namespace = event["involvedObject"]["namespace"].as_str();
        event["type"] == "Warning" && namespace.is_none_or(str::is_empty)
    };
    is_from_kagero(record)
        && memmem::find(&record.value, br#""Warning""#).is_some()
        && serde_json::from_slice(&record.value).is_ok_and(is_such)
}

/// Inside a text, the quotes would be escaped.
pub(crate) fn has_owners(json: &[u8]) -> bool {
    memmem::find(json, br#""managedFields":"#).is_some()
}
