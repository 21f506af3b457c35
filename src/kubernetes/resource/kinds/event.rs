//! The API definitions of Events, which report what happened to another object. They are stored in the format of the
//! core group. Clients of `events.k8s.io` get the same objects with different field names.

use jiff::Timestamp;
use serde_json::{Value, json};

use super::{NAME_COLUMN, VERBS, selectable_field, text_column, wide_column};
use crate::kinds::info::{Column, Kind, Rules};
use crate::kinds::table::{name, since, text_or};
use crate::request::names;
use crate::validate::event;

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
        text_column("Last Seen", "Time since it last happened"),
        text_column("Type", "Normal or Warning"),
        text_column("Reason", "Reason for the event"),
        text_column("Object", "Object that the event is about"),
        wide_column("Subobject", "Which part of the object"),
        wide_column("Source", "Component that reported the event"),
        text_column("Message", "Human-readable description"),
        wide_column("First Seen", "Time since it first happened"),
        wide_column("Count", "How often it happened"),
        Column {
            wide: true,
            ..NAME_COLUMN
        },
    ],
    cells,
    selectable_fields: &[
        selectable_field("involvedObject.kind", &["/involvedObject/kind"]),
        selectable_field("involvedObject.namespace", &["/involvedObject/namespace"]),
        selectable_field("involvedObject.name", &["/involvedObject/name"]),
        selectable_field("involvedObject.uid", &["/involvedObject/uid"]),
        selectable_field("involvedObject.apiVersion", &["/involvedObject/apiVersion"]),
        selectable_field(
            "involvedObject.resourceVersion",
            &["/involvedObject/resourceVersion"],
        ),
        selectable_field("involvedObject.fieldPath", &["/involvedObject/fieldPath"]),
        selectable_field("reason", &["/reason"]),
        selectable_field("reportingComponent", &["/reportingComponent"]),
        selectable_field("source", &["/source/component", "/reportingComponent"]),
        selectable_field("type", &["/type"]),
    ],
    rules: Rules {
        name_format: names::path_segment_error,
        creates_on_update: true,
        validate: event::check,
        ..Rules::DEFAULT
    },
};

/// Pairs of a field's name in `events.k8s.io` and its name in the core group.
const RENAMED_FIELDS: [(&str, &str); 7] = [
    ("deprecatedCount", "count"),
    ("deprecatedFirstTimestamp", "firstTimestamp"),
    ("deprecatedLastTimestamp", "lastTimestamp"),
    ("deprecatedSource", "source"),
    ("note", "message"),
    ("regarding", "involvedObject"),
    ("reportingController", "reportingComponent"),
];

/// The same Events, served in the group `events.k8s.io`.
pub(super) const EVENTS_GROUP_KIND: Kind = Kind {
    group: "events.k8s.io",
    selectable_fields: &[
        selectable_field("regarding.kind", &["/involvedObject/kind"]),
        selectable_field("regarding.namespace", &["/involvedObject/namespace"]),
        selectable_field("regarding.name", &["/involvedObject/name"]),
        selectable_field("regarding.uid", &["/involvedObject/uid"]),
        selectable_field("regarding.apiVersion", &["/involvedObject/apiVersion"]),
        selectable_field(
            "regarding.resourceVersion",
            &["/involvedObject/resourceVersion"],
        ),
        selectable_field("regarding.fieldPath", &["/involvedObject/fieldPath"]),
        selectable_field("reason", &["/reason"]),
        selectable_field("reportingController", &["/reportingComponent"]),
        selectable_field("type", &["/type"]),
    ],
    rules: Rules {
        stored_as: Some("events"),
        set_defaults: to_core_group,
        translate_sent: Some(to_core_group),
        translate_stored: Some(|object| {
            object["apiVersion"] = "events.k8s.io/v1".into();
            for (events_name, core_name) in RENAMED_FIELDS {
                rename_field(object, core_name, events_name);
            }
        }),
        validate_update: event::check_update,
        ..KIND.rules
    },
    ..KIND
};

/// Translates a client's object to the format of the core group, in which Events are stored.
fn to_core_group(object: &mut Value) {
    object["apiVersion"] = "v1".into();
    for (events_name, core_name) in RENAMED_FIELDS {
        rename_field(object, events_name, core_name);
    }
}

fn rename_field(object: &mut Value, from: &str, to: &str) {
    if let Some(members) = object.as_object_mut()
        && let Some(value) = members.remove(from)
    {
        members.insert(to.to_owned(), value);
    }
}

fn cells(object: &Value, now: Timestamp) -> Vec<Value> {
    // If the event lacks the timestamp `field`, its `eventTime` is used.
    let age_of = |field: &str| match &object[field] {
        Value::Null => since(&object["eventTime"], now),
        time => since(time, now),
    };
    let involved_object = &object["involvedObject"];
    let kind = involved_object["kind"]
        .as_str()
        .unwrap_or_default()
        .to_lowercase();
    let object_cell = match involved_object["name"].as_str() {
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
        json!(object_cell),
        text_or(&involved_object["fieldPath"], ""),
        json!(source_cell(object)),
        json!(object["message"].as_str().unwrap_or_default().trim()),
        json!(age_of("firstTimestamp")),
        json!(count.unwrap_or(1).to_string()),
        name(object),
    ]
}

fn source_cell(object: &Value) -> String {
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
