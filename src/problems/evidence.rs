//! Finds an object's Events, for causes that its status does not have.

use jiff::{SignedDuration, Timestamp};
use kagero_records::problems::Object;
use serde::Deserialize;

use crate::facts::Facts;

/// Only so many of an object's newest Events are decoded.
const EVENTS_MAX: usize = 32;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Warning {
    #[serde(rename = "type")]
    level: String,
    involved_object: Involved,
    pub reason: String,
    pub message: String,
    #[serde(rename = "lastTimestamp")]
    pub time: Timestamp,
}

#[derive(Deserialize)]
struct Involved {
    kind: String,
    name: String,
}

/// The object's newest warning with one of these reasons.
pub(crate) fn last_warning(facts: &Facts, object: &Object, reasons: &[&str]) -> Option<Warning> {
    let namespace = match &*object.namespace {
        "" => "default",
        namespace => namespace,
    };
    // An Event's name is that of its object, a dot, and its time.
    let prefix = format!("events/{namespace}/{}.", object.name);
    let records: Vec<_> = facts.view.range(&prefix).collect();
    let newest = records.iter().rev().take(EVENTS_MAX);
    let events = newest.filter_map(|(_, record)| serde_json::from_slice(&record.value).ok());
    events
        .filter(|event: &Warning| {
            let involved = &event.involved_object;
            (&involved.kind, &involved.name) == (&object.kind, &object.name)
                && event.level == "Warning"
                && reasons.contains(&event.reason.as_str())
        })
        .max_by_key(|event| event.time)
}

/// Like [`last_warning`], if that is at most so old.
pub(crate) fn recent_warning(
    facts: &Facts,
    object: &Object,
    reasons: &[&str],
    age_max: SignedDuration,
) -> Option<Warning> {
    last_warning(facts, object, reasons).filter(|it| facts.now.duration_since(it.time) <= age_max)
}
