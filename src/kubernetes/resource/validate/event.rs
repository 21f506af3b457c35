//! Validates Events, which exist in two API groups. The core group accepts almost any Event, so that old clients keep
//! working. The group `events.k8s.io` is strict.

use serde_json::{Value, json};

use super::{Causes, check_name, kept};
use crate::request::names;
use crate::schema::json::non_empty_str;

/// The size limits for text fields in `events.k8s.io`, in bytes.
const FIELD_BYTES_MAX: [(&str, usize); 4] = [
    ("reportingInstance", 128),
    ("action", 128),
    ("reason", 128),
    ("message", 1_024),
];
/// The immutable fields of an Event. Only its series, labels and annotations may change.
const IMMUTABLE_FIELDS: [&str; 13] = [
    "involvedObject",
    "reason",
    "message",
    "source",
    "firstTimestamp",
    "lastTimestamp",
    "count",
    "type",
    "eventTime",
    "action",
    "related",
    "reportingComponent",
    "reportingInstance",
];

/// Validates an Event of either API group. The Event is in its stored form, which has the field names of the core
/// group.
pub(crate) fn check(object: &Value, causes: &mut Causes) {
    let involved_namespace = &object["involvedObject"]["namespace"];
    let has_namespace = non_empty_str(involved_namespace).is_some();
    // An Event with `eventTime` follows the rules of `events.k8s.io`, and may be about an object in any namespace.
    if has_namespace
        && object["eventTime"].is_null()
        && *involved_namespace != object["metadata"]["namespace"]
    {
        let detail = "does not match event.namespace";
        causes.invalid("involvedObject.namespace", involved_namespace, detail);
    }
    if !matches!(&object["metadata"]["finalizers"], Value::Null)
        && object["metadata"]["deletionTimestamp"].is_null()
        && object["metadata"]["finalizers"] != Value::Array(Vec::new())
    {
        let detail = "events expire, so nothing can keep them";
        causes.own(|causes| causes.forbidden("metadata.finalizers", detail));
    }
}

/// Validates an Event that is created through `events.k8s.io`. As in Kubernetes, errors use the field names of the core
/// group.
pub(crate) fn check_create(object: &Value, causes: &mut Causes) {
    if let Some(name) = non_empty_str(&object["metadata"]["name"]) {
        check_name(causes, "metadata.name", name, names::dns_subdomain_error);
    }
    for field in ["eventTime", "reportingInstance", "action", "reason"] {
        if non_empty_str(&object[field]).is_none() {
            causes.required(field, "");
        }
    }
    match non_empty_str(&object["reportingComponent"]) {
        None => causes.required("reportingController", ""),
        Some(name) => check_name(
            causes,
            "reportingController",
            name,
            names::qualified_name_error,
        ),
    }
    for (field, bytes_max) in FIELD_BYTES_MAX {
        if object[field].as_str().map_or(0, str::len) > bytes_max {
            causes.too_long(field, bytes_max);
        }
    }
    if !matches!(object["type"].as_str(), Some("Normal" | "Warning")) {
        causes.not_supported("type", &object["type"], &["Normal", "Warning"]);
    }
    for field in ["firstTimestamp", "lastTimestamp", "count"] {
        if !object[field].is_null() {
            causes.invalid(field, &object[field], "needs to be unset");
        }
    }
    if ["component", "host"]
        .iter()
        .any(|part| non_empty_str(&object["source"][part]).is_some())
    {
        causes.invalid("source", &object["source"], "needs to be unset");
    }
    let namespace = object["metadata"]["namespace"].as_str();
    // An Event about a cluster-scoped object, such as a Node, must be in one of these two namespaces.
    let allows_cluster_scoped_objects = matches!(namespace, Some("default" | "kube-system"));
    if non_empty_str(&object["involvedObject"]["namespace"]).is_none()
        && !allows_cluster_scoped_objects
    {
        let detail = "does not match event.namespace";
        causes.invalid("involvedObject.namespace", &json!(""), detail);
    }
    check_series(&object["series"], causes);
}

/// Validates an update of an Event through `events.k8s.io`.
pub(crate) fn check_update(new: &Value, current: &Value, causes: &mut Causes) {
    kept::check_immutable(new, current, &IMMUTABLE_FIELDS, causes);
    if new["series"] != current["series"] {
        check_series(&new["series"], causes);
    }
}

fn check_series(series: &Value, causes: &mut Causes) {
    if series.is_null() {
        return;
    }
    if series["count"].as_i64().unwrap_or(0) < 2 {
        causes.invalid("series.count", &series["count"], "should be at least 2");
    }
    if non_empty_str(&series["lastObservedTime"]).is_none() {
        causes.required("series.lastObservedTime", "");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn invalid_fields(check: fn(&Value, &mut Causes), object: &Value) -> Vec<String> {
        let mut causes = Causes::default();
        check(object, &mut causes);
        causes.iter().map(|cause| cause.field.clone()).collect()
    }

    #[test]
    fn the_core_group_accepts_almost_any_event() {
        let other_namespace =
            json!({"metadata": {"namespace": "a"}, "involvedObject": {"namespace": "b"}});
        assert_eq!(
            invalid_fields(check, &other_namespace),
            ["involvedObject.namespace"]
        );
        let unknown_type =
            json!({"metadata": {"namespace": "a"}, "involvedObject": {}, "type": "Odd"});
        assert_eq!(invalid_fields(check, &unknown_type), [""; 0]);
    }

    #[test]
    fn the_events_api_group_is_strict() {
        let valid_event = json!({
            "metadata": {"namespace": "a"}, "involvedObject": {"namespace": "a"}, "eventTime": "2026-01-01T00:00:00.000000Z",
            "reportingComponent": "example.com/x", "reportingInstance": "x-1", "action": "Do", "reason": "Test", "type": "Normal",
        });
        assert_eq!(invalid_fields(check_create, &valid_event), [""; 0]);
        let invalid_changes = [
            ("eventTime", Value::Null, "eventTime"),
            ("reportingComponent", json!("a b"), "reportingController"),
            ("action", json!("x".repeat(129)), "action"),
            ("type", json!("Odd"), "type"),
            ("count", json!(2), "count"),
            ("involvedObject", json!({}), "involvedObject.namespace"),
            ("series", json!({"count": 2}), "series.lastObservedTime"),
        ];
        for (field, value, expected_field) in invalid_changes {
            let mut object = valid_event.clone();
            object[field] = value;
            assert_eq!(invalid_fields(check_create, &object), [expected_field]);
        }
        let mut causes = Causes::default();
        let mut updated_event = valid_event.clone();
        updated_event["message"] = json!("another story");
        updated_event["series"] =
            json!({"count": 1, "lastObservedTime": "2026-01-01T00:00:00.000000Z"});
        check_update(&updated_event, &valid_event, &mut causes);
        let error_fields: Vec<&str> = causes.iter().map(|cause| cause.field.as_str()).collect();
        assert_eq!(error_fields, ["message", "series.count"]);
    }
}
