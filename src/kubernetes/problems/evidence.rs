//! Finds an object's Events, for causes that its status does not have.

use jiff::{SignedDuration, Timestamp};
use kagero_records::problems::Object;
use kagero_resource::cache::events::is_from_kagero;
use kagero_store::Record;
use serde::Deserialize;

use crate::facts::Facts;

/// Only so many of an object's newest Events are looked at.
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

/// The object's newest warning with one of these reasons. Only in its own namespace may a client have written it, such
/// as a storage driver: whoever may write Events there has the object too.
pub(crate) fn last_warning(facts: &Facts, object: &Object, reasons: &[&str]) -> Option<Warning> {
    let is_namespaced = !object.namespace.is_empty();
    newest(facts, object, reasons, |it| {
        is_namespaced || is_from_kagero(it)
    })
}

/// The object's newest such warning from a node or a controller, if that is at most so old.
pub(crate) fn recent_report(
    facts: &Facts,
    object: &Object,
    reasons: &[&str],
    age_max: SignedDuration,
) -> Option<Warning> {
    newest(facts, object, reasons, is_from_kagero)
        .filter(|it| facts.now.duration_since(it.time) <= age_max)
}

fn newest(
    facts: &Facts,
    object: &Object,
    reasons: &[&str],
    counts: impl Fn(&Record) -> bool,
) -> Option<Warning> {
    let namespace = match &*object.namespace {
        "" => "default",
        namespace => namespace,
    };
    // An Event's name is that of its object, a dot, and its time.
    let prefix = format!("events/{namespace}/{}.", object.name);
    let records: Vec<_> = facts.view.range(&prefix).map(|(_, it)| it).collect();
    let newest = records.into_iter().rev().filter(|it| counts(it));
    let events = newest.filter_map(|it| serde_json::from_slice::<Warning>(&it.value).ok());
    // A pod in `default` may have the name of a Node.
    let is_about = |event: &Warning| {
        let involved = &event.involved_object;
        (&involved.kind, &involved.name) == (&object.kind, &object.name)
    };
    let events = events.filter(is_about).take(EVENTS_MAX);
    events
        .filter(|event| event.level == "Warning" && reasons.contains(&event.reason.as_str()))
        .max_by_key(|event| event.time)
}
