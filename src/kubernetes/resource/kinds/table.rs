//! Makes the table rows that `kubectl get` prints, from a kind's columns.
//!
//! This module makes one row at a time, because a watch sends single rows. The `http` module wraps the rows in a
//! `Table` object.

use jiff::Timestamp;
use serde_json::{Map, Value, json};

use super::info::{Column, KindInfo};
pub use crate::request::time::duration;
pub(super) use crate::request::time::since;

/// The text of an empty cell.
pub(super) const NONE: &str = "<none>";

/// What a table row contains in addition to its cells (`?includeObject=`).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum IncludeObject {
    /// Nothing.
    None,
    /// The object's metadata, which clients need to identify rows.
    #[default]
    Metadata,
    /// The whole object.
    Object,
}

impl IncludeObject {
    /// Parses the query parameter; an empty text means `Metadata`.
    pub fn parse(text: &str) -> Option<Self> {
        match text {
            "" | "Metadata" => Some(Self::Metadata),
            "None" => Some(Self::None),
            "Object" => Some(Self::Object),
            _ => None,
        }
    }
}

/// The field `columnDefinitions` of a `Table` for this kind.
pub fn column_definitions(kind: &KindInfo<'_>) -> Value {
    let definition = |column: &Column| {
        json!({
            "name": column.name,
            "type": column.type_,
            "format": if column.name == "Name" { "name" } else { "" },
            "description": column.description,
            // kubectl shows a column with a priority above 0 only with `-o wide`.
            "priority": i32::from(column.wide),
        })
    };
    match kind.rules.custom {
        Some(resource) => resource.column_definitions(),
        None => kind.columns.iter().map(definition).collect(),
    }
}

/// Makes the table row of an object. `object` must include its resourceVersion, as in an API response, because clients
/// start watches from that resourceVersion.
pub fn row(kind: &KindInfo<'_>, object: &Value, now: Timestamp, include: IncludeObject) -> Value {
    let mut row = Map::new();
    let cells = match kind.rules.custom {
        Some(resource) => resource.cells(object, now),
        None => (kind.cells)(object, now),
    };
    row.insert("cells".into(), cells.into());
    match include {
        IncludeObject::None => {}
        IncludeObject::Metadata => {
            let partial_object = json!({
                "kind": "PartialObjectMetadata",
                "apiVersion": "meta.k8s.io/v1",
                "metadata": object["metadata"],
            });
            row.insert("object".into(), partial_object);
        }
        IncludeObject::Object => {
            row.insert("object".into(), object.clone());
        }
    }
    row.into()
}

/// The object's name.
pub(super) fn name(object: &Value) -> Value {
    object["metadata"]["name"].clone()
}

/// Time since the object was created.
pub(super) fn age(object: &Value, now: Timestamp) -> Value {
    since(&object["metadata"]["creationTimestamp"], now).into()
}

/// A cell with the string `value`, or with `fallback` if the string is missing or empty.
pub(super) fn text_or(value: &Value, fallback: &str) -> Value {
    match value.as_str() {
        Some(text) if !text.is_empty() => text.into(),
        _ => fallback.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kinds::registry::{find, kinds};

    #[test]
    fn every_kind_has_as_many_cells_as_columns() {
        let minimal_object = json!({"metadata": {"name": "x"}});
        for kind in kinds() {
            let row = row(
                kind,
                &minimal_object,
                Timestamp::UNIX_EPOCH,
                IncludeObject::None,
            );
            let cells = row["cells"].as_array().unwrap();
            assert_eq!(cells.len(), kind.columns.len(), "{}", kind.kind);
            assert!(row.get("object").is_none());
            for (cell, column) in cells.iter().zip(kind.columns) {
                assert_eq!(
                    cell.is_i64() || cell.is_u64(),
                    column.type_ == "integer",
                    "{} {}",
                    kind.kind,
                    column.name
                );
            }
            assert_eq!(
                column_definitions(kind).as_array().unwrap().len(),
                cells.len()
            );
        }
    }

    #[test]
    fn durations_are_formatted_as_in_kubectl() {
        let cases = [
            (-2, "<invalid>"),
            (-1, "0s"),
            (0, "0s"),
            (119, "119s"),
            (120, "2m"),
            (323, "5m23s"),
            (600, "10m"),
            (10_799, "179m"),
            (10_800, "3h"),
            (11_100, "3h5m"),
            (28_800, "8h"),
            (172_799, "47h"),
            (187_200, "2d4h"),
            (172_800, "2d"),
            (691_200, "8d"),
            (63_072_000, "2y"),
            (63_158_400, "2y1d"),
            (252_288_000, "8y"),
        ];
        for (seconds, text) in cases {
            assert_eq!(duration(seconds), text, "{seconds}");
        }
    }

    fn cells(group: &str, plural: &str, object: &Value) -> Vec<Value> {
        let now = "2026-01-02T00:00:00Z".parse().unwrap();
        let row = row(
            find(group, "v1", plural).unwrap(),
            object,
            now,
            IncludeObject::None,
        );
        row["cells"].as_array().unwrap().clone()
    }

    /// Metadata of an object created a day ago.
    fn day_old_metadata() -> Value {
        json!({"name": "x", "creationTimestamp": "2026-01-01T00:00:00Z"})
    }

    #[test]
    fn a_workload_row_shows_replica_counts_and_containers() {
        let template = json!({"spec": {"containers": [{"name": "a", "image": "i:1"}, {"name": "b", "image": "j"}]}});
        let selector = json!({"matchLabels": {"app": "x"}, "matchExpressions": [
            {"key": "t", "operator": "In", "values": ["a", "b"]}, {"key": "g", "operator": "DoesNotExist"}]});
        let deployment = json!({"metadata": day_old_metadata(),
            "spec": {"replicas": 3, "template": template, "selector": selector},
            "status": {"readyReplicas": 1, "updatedReplicas": 2, "availableReplicas": 1}});
        let row = cells("apps", "deployments", &deployment);
        assert_eq!(
            Value::from(row),
            json!([
                "x",
                "1/3",
                2,
                1,
                "24h",
                "a,b",
                "i:1,j",
                "app=x,t in (a,b),!g"
            ])
        );
        let replica_set = json!({"metadata": day_old_metadata(), "spec": {"replicas": 3, "template": template, "selector": {}},
            "status": {"replicas": 2, "readyReplicas": 1}});
        let row = cells("apps", "replicasets", &replica_set);
        assert_eq!(
            Value::from(row),
            json!(["x", 3, 2, 1, "24h", "a,b", "i:1,j", "<none>"])
        );
    }

    #[test]
    fn a_node_row_shows_readiness_roles_and_system_information() {
        let mut node = json!({
            "metadata": day_old_metadata(),
            "spec": {"unschedulable": true},
            "status": {"conditions": [{"type": "Ready", "status": "True"}],
                "addresses": [{"type": "InternalIP", "address": "fd00::1"}],
                "nodeInfo": {"kubeletVersion": "v1.33.0", "osImage": "Debian", "kernelVersion": "6.1",
                    "containerRuntimeVersion": "docker://20.10.24"}}});
        node["metadata"]["labels"] = json!({"node-role.kubernetes.io/worker": "", "node-role.kubernetes.io/control-plane": ""});
        let row = cells("", "nodes", &node);
        let expected = json!([
            "x",
            "Ready,SchedulingDisabled",
            "control-plane,worker",
            "24h",
            "v1.33.0",
            "fd00::1",
            "<none>",
            "Debian",
            "6.1",
            "docker://20.10.24"
        ]);
        assert_eq!(Value::from(row), expected);
        node["status"]["conditions"][0]["status"] = json!("Unknown");
        assert_eq!(cells("", "nodes", &node)[1], "NotReady,SchedulingDisabled");
    }

    #[test]
    fn an_event_row_shows_the_time_the_involved_object_and_the_reason() {
        let event = json!({"metadata": day_old_metadata(), "type": "Warning", "reason": "BackOff", "message": "again\n", "count": 4,
            "involvedObject": {"kind": "Pod", "name": "p", "fieldPath": "spec.containers{c}"},
            "firstTimestamp": "2026-01-01T23:00:00Z", "lastTimestamp": "2026-01-01T23:59:50Z",
            "source": {"component": "agent", "host": "n1"}});
        let expected = json!([
            "10s",
            "Warning",
            "BackOff",
            "pod/p",
            "spec.containers{c}",
            "agent, n1",
            "again",
            "60m",
            "4",
            "x"
        ]);
        assert_eq!(Value::from(cells("", "events", &event)), expected);
    }

    #[test]
    fn simple_kinds_show_a_summary_of_their_contents() {
        let cases = [
            (
                "",
                "namespaces",
                json!({"status": {"phase": "Active"}}),
                json!(["x", "Active", "24h"]),
            ),
            (
                "",
                "configmaps",
                json!({"data": {"a": "", "b": ""}, "binaryData": {"c": ""}}),
                json!(["x", 3, "24h"]),
            ),
            (
                "",
                "secrets",
                json!({"type": "Opaque", "data": {"a": ""}}),
                json!(["x", "Opaque", 1, "24h"]),
            ),
            ("", "serviceaccounts", json!({}), json!(["x", 0, "24h"])),
            (
                "coordination.k8s.io",
                "leases",
                json!({"spec": {"holderIdentity": "n1"}}),
                json!(["x", "n1", "24h"]),
            ),
        ];
        for (group, plural, mut object, expected) in cases {
            object["metadata"] = day_old_metadata();
            assert_eq!(
                Value::from(cells(group, plural, &object)),
                expected,
                "{plural}"
            );
        }
    }

    #[test]
    fn a_row_includes_the_requested_part_of_the_object() {
        let kind = find("", "v1", "configmaps").unwrap();
        let object = json!({"kind": "ConfigMap", "metadata": {"name": "c", "resourceVersion": "4"}, "data": {}});
        let row_including = |text| {
            row(
                kind,
                &object,
                Timestamp::UNIX_EPOCH,
                IncludeObject::parse(text).unwrap(),
            )
        };
        assert_eq!(row_including("")["object"]["kind"], "PartialObjectMetadata");
        assert_eq!(
            row_including("Metadata")["object"]["metadata"]["resourceVersion"],
            "4"
        );
        assert!(row_including("Metadata")["object"].get("data").is_none());
        assert_eq!(row_including("Object")["object"], object);
        assert_eq!(IncludeObject::parse("All"), None);
    }
}
