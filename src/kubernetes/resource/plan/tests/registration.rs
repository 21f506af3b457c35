//! Tests the annotations of a Node that describe the node's Kagero process. `INCARNATION` identifies one run of the
//! process, and `CONTACT` says how to reach the process. Only the internal user `REGISTRAR` may write them.

use super::*;
use crate::cache::nodes::{CONTACT, INCARNATION, REGISTRAR};
use crate::limits::ITEMS_MAX;

#[test]
fn only_the_control_plane_sets_the_process_annotations_of_a_node() {
    let mut cluster = Cluster::new();
    let node = |incarnation: &str| {
        // "a" is an ordinary annotation, which any user may write.
        let annotations = json!({INCARNATION: incarnation, CONTACT: "{}", "a": incarnation});
        json!({"metadata": {"name": "n1", "annotations": annotations}})
    };
    let stored_annotations =
        |cluster: &Cluster| cluster.get("nodes", "n1").unwrap()["metadata"]["annotations"].clone();
    // A user restores the Node from a backup, before the node's machine has registered again.
    let restore_reply = cluster.send(&post("nodes", node("01"))).unwrap();
    assert_eq!(restore_reply.warnings.len(), 2);
    assert_eq!(stored_annotations(&cluster), json!({"a": "01"}));
    let mut registration = put("nodes", "n1", node("02"));
    registration.user = REGISTRAR.to_owned();
    assert!(cluster.send(&registration).unwrap().warnings.is_empty());
    let registered_annotations = stored_annotations(&cluster);
    assert_eq!(registered_annotations[INCARNATION], "02");
    let client_reply = cluster.send(&put("nodes", "n1", node("03"))).unwrap();
    assert!(
        client_reply.warnings[0].contains(INCARNATION),
        "{client_reply:?}"
    );
    assert_eq!(
        stored_annotations(&cluster),
        json!({INCARNATION: "02", CONTACT: "{}", "a": "03"})
    );
    let removal = json!({"metadata": {"annotations": null}});
    cluster.send(&merge("nodes", "n1", removal)).unwrap();
    assert_eq!(
        stored_annotations(&cluster),
        json!({INCARNATION: "02", CONTACT: "{}"})
    );
}

/// A client must not be able to keep a node out of the cluster by changing that node's Node object.
#[test]
fn a_client_cannot_prevent_a_node_from_registering() {
    let mut cluster = Cluster::new();
    cluster.create("nodes", json!({"metadata": {"name": "n1"}}));
    let negative_allocatable = json!({"status": {"allocatable": {"evil.example/x": "-1"}}});
    let refused = cluster.send(&merge("nodes", "n1/status", negative_allocatable));
    let refused = refused.unwrap_err();
    assert!(refused.message.contains("evil.example/x"), "{refused}");
    // The client sets the maximum number of labels. The control plane must still be able to add its own labels.
    let labels: serde_json::Map<_, _> = (0..ITEMS_MAX)
        .map(|n| (format!("l{n}"), "".into()))
        .collect();
    cluster
        .send(&merge(
            "nodes",
            "n1",
            json!({"metadata": {"labels": labels}}),
        ))
        .unwrap();
    let hostname_label = json!({"metadata": {"labels": {"kubernetes.io/hostname": "n1"}}});
    let mut registration = merge("nodes", "n1", hostname_label);
    assert_eq!(cluster.send(&registration).unwrap_err().code, 422);
    registration.user = REGISTRAR.to_owned();
    cluster.send(&registration).unwrap();
}

#[test]
fn an_extended_resource_in_the_capacity_of_a_registered_node_is_allocatable() {
    let mut cluster = Cluster::new();
    let status = json!({"capacity": {"cpu": "2"}, "allocatable": {"cpu": "1"}});
    for (name, user) in [("own", REGISTRAR), ("other", "ann")] {
        let metadata = json!({"name": name, "annotations": {INCARNATION: "01"}});
        let mut request = post("nodes", json!({"metadata": metadata, "status": status}));
        request.user = user.to_owned();
        cluster.send(&request).unwrap();
    }
    let seats = |amount: Option<&str>| json!({"a.io/seat": amount, "cpu": "3"});
    let both = json!({"capacity": seats(Some("9")), "allocatable": {"a.io/seat": "8"}});
    for (node, change, expected) in [
        ("other", json!({"capacity": seats(Some("2"))}), None),
        ("own", json!({"capacity": seats(Some("2"))}), Some("2")),
        ("own", json!({"capacity": seats(Some("5"))}), Some("5")),
        ("own", both, Some("8")),
        ("own", json!({"capacity": {"pods": "7"}}), Some("8")),
        ("own", json!({"capacity": seats(None)}), None),
        ("own", json!({"allocatable": {"a.io/seat": "1"}}), Some("1")),
    ] {
        let path = format!("{node}/status");
        let node = cluster.patched("nodes", &path, json!({"status": change}));
        let allocatable = &node["status"]["allocatable"];
        assert_eq!(allocatable["a.io/seat"].as_str(), expected, "{change}");
        assert_eq!(allocatable["cpu"], "1");
    }
}
