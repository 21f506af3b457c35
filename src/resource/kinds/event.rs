//! The registry rows of Events, which report what happened to another object. They are stored in the format of the core
//! group. Clients of `events.k8s.io` get the same objects with different field names.

use jiff::Timestamp;
use serde_json::{Value, json};

use super::{NAME, VERBS, field, text, wide};
use crate::resource::kinds::row::{Column, Kind, Rules};
use crate::resource::kinds::table::{name, since, text_or};
use crate::resource::request::names;
use crate::resource::validate::event;

pub(super) const KIND: Kind = Kind {
    group: "",
    version: "v1",
    kind: "Event",
    plural: "events",
    singular: "event",
    short_names: &["ev"],
    categories: &[],
    namespaced: true,
    verbs: VERBS,
    subresources: &[],
    columns: &[
        text("Last Seen", "Time since it last happened"),
        text("Type", "Normal or Warning"),
        text("Reason", "Reason for the event"),
        text("Object", "Object that the event is about"),
        wide("Subobject", "Which part of the object"),
        wide("Source", "Component that reported the event"),
        text("Message", "Human-readable description"),
        wide("First Seen", "Time since it first happened"),
        wide("Count", "How often it happened"),
        Column { wide: true, ..NAME },
    ],
    cells,
    fields: &[
        field("involvedObject.kind", &["/involvedObject/kind"]),
        field("involvedObject.namespace", &["/involvedObject/namespace"]),
        field("involvedObject.name", &["/involvedObject/name"]),
        field("involvedObject.uid", &["/involvedObject/uid"]),
        field("involvedObject.apiVersion", &["/involvedObject/apiVersion"]),
        field(
            "involvedObject.resourceVersion",
            &["/involvedObject/resourceVersion"],
        ),
        field("involvedObject.fieldPath", &["/involvedObject/fieldPath"]),
        field("reason", &["/reason"]),
        field("reportingComponent", &["/reportingComponent"]),
        field("source", &["/source/component", "/reportingComponent"]),
        field("type", &["/type"]),
    ],
    rules: Rules {
        name: names::path_segment,
        validate: event::check,
        ..Rules::NONE
    },
};

/// The fields of `events.k8s.io`, and what they are called in the core group.
const RENAMED_FIELDS: [(&str, &str); 7] = [
    ("deprecatedCount", "count"),
    ("deprecatedFirstTimestamp", "firstTimestamp"),
    ("deprecatedLastTimestamp", "lastTimestamp"),
    ("deprecatedSource", "source"),
    ("note", "message"),
    ("regarding", "involvedObject"),
    ("reportingController", "reportingComponent"),
];

pub(super) const V1: Kind = Kind {
    group: "events.k8s.io",
    fields: &[
        field("regarding.kind", &["/involvedObject/kind"]),
        field("regarding.namespace", &["/involvedObject/namespace"]),
        field("regarding.name", &["/involvedObject/name"]),
        field("regarding.uid", &["/involvedObject/uid"]),
        field("regarding.apiVersion", &["/involvedObject/apiVersion"]),
        field(
            "regarding.resourceVersion",
            &["/involvedObject/resourceVersion"],
        ),
        field("regarding.fieldPath", &["/involvedObject/fieldPath"]),
        field("reason", &["/reason"]),
        field("reportingController", &["/reportingComponent"]),
        field("type", &["/type"]),
    ],
    rules: Rules {
        stored_as: Some("events"),
        default: |object| {
            object["apiVersion"] = "v1".into();
            for (name, core) in RENAMED_FIELDS {
                rename(object, name, core);
            }
        },
        translate_stored: Some(|object| {
            object["apiVersion"] = "events.k8s.io/v1".into();
            for (name, core) in RENAMED_FIELDS {
                rename(object, core, name);
            }
        }),
        validate_update: event::check_update,
        ..KIND.rules
    },
    ..KIND
};

fn rename(object: &mut Value, from: &str, to: &str) {
    if let Some(members) = object.as_object_mut()
        && let Some(value) = members.remove(from)
    {
        members.insert(to.to_owned(), value);
    }
}

fn cells(object: &Value, now: Timestamp) -> Vec<Value> {
    let age_of = |field: &str| match &object[field] {
        Value::Null => since(&object["eventTime"], now),
        time => since(time, now),
    };
    let involved = &object["involvedObject"];
    let kind = involved["kind"].as_str().unwrap_or_default().to_lowercase();
    let target = match involved["name"].as_str() {
        Some(name) if !name.is_empty() => format!("{kind}/{name}"),
        _ => kind,
    };
    let count = object["series"]["count"]
        .as_i64()
        .or(object["count"].as_i64());
    let last_seen = match &object["series"]["lastObservedTime"] {
        Value::Null => age_of("lastTimestamp"),
        time => since(time, now),
    };
    vec![
        json!(last_seen),
        text_or(&object["type"], ""),
        text_or(&object["reason"], ""),
        json!(target),
        text_or(&involved["fieldPath"], ""),
        json!(source(object)),
        json!(object["message"].as_str().unwrap_or_default().trim()),
        json!(age_of("firstTimestamp")),
        json!(count.unwrap_or(1).to_string()),
        name(object),
    ]
}

fn source(object: &Value) -> String {
    let first_non_empty = |a: &Value, b: &Value| {
        let text = a.as_str().filter(|text| !text.is_empty());
        text.or(b.as_str()).unwrap_or_default().to_owned()
    };
    let component = first_non_empty(
        &object["source"]["component"],
        &object["reportingComponent"],
    );
    let instance = first_non_empty(&object["source"]["host"], &object["reportingInstance"]);
    if instance.is_empty() {
        return component;
    }
    format!("{component}, {instance}")
}
