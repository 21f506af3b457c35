//! Tests the fields of Kubernetes 1.34 and later, and that an upgrade to them changes no stored object.

use super::*;
use crate::schema::always;
use crate::world::World;

#[test]
fn later_fields_of_a_pod_are_checked() {
    let rule = json!({"action": "Restart", "exitCodes": {"operator": "In", "values": [42]}});
    let rules = |policy: Value, rule: &Value| json!({"containers": [{"name": "c", "image": "i", "restartPolicy": policy, "restartPolicyRules": [rule]}]});
    let file = |volume: &str, path: &str| {
        let source = json!({"fileKeyRef": {"volumeName": volume, "path": path, "key": "A"}});
        json!({"volumes": [{"name": "e", "emptyDir": {}}, {"name": "s", "secret": {"secretName": "s"}}],
            "containers": [{"name": "c", "image": "i", "env": [{"name": "A", "valueFrom": source}]}]})
    };
    for (change, error) in [
        (json!({"hostnameOverride": "mail.example.com"}), ""),
        (
            json!({"hostnameOverride": "A"}),
            "hostnameOverride: Invalid",
        ),
        (
            json!({"hostnameOverride": "a.".repeat(32) + "a"}),
            "hostnameOverride: Too long",
        ),
        (
            json!({"hostnameOverride": "a", "setHostnameAsFQDN": true}),
            "hostnameOverride: Forbidden",
        ),
        (rules(json!("Never"), &rule), ""),
        (rules(Value::Null, &rule), "restartPolicy: Required"),
        (
            rules(json!("Never"), &json!({"action": "Restart"})),
            "exitCodes: Required",
        ),
        (
            rules(json!("Never"), &json!({"exitCodes": rule["exitCodes"]})),
            "action: Unsupported",
        ),
        (file("e", "env"), ""),
        (file("e", "a/../../env"), "fileKeyRef.path: Invalid"),
        (file("s", "env"), "must be of type emptyDir"),
        (file("x", "env"), "volumeName: Not found"),
    ] {
        let mut object = pod("p");
        json_patch::merge(&mut object["spec"], &change);
        match Cluster::new().send(&post("pods", object)) {
            Ok(reply) => assert_eq!((error, reply.warnings.len()), ("", 0), "{change}"),
            Err(status) => assert!(
                !error.is_empty() && status.message.contains(error),
                "{change}: {}",
                status.message
            ),
        }
    }
}

#[test]
fn an_object_that_is_sent_back_as_it_was_read_does_not_change() {
    let mut world = World::new();
    let mut set = deployment("db");
    set["metadata"]["namespace"] = json!("default");
    let source = json!({"resourceFieldRef": {"resource": "limits.cpu"}});
    set["spec"]["template"]["spec"]["containers"][0]["env"] =
        json!([{"name": "A", "valueFrom": source}]);
    let key = "statefulsets.apps/default/db";
    world.create("statefulsets.apps", set);
    let strategy = |world: &World| world.get(key).unwrap()["spec"]["updateStrategy"].clone();
    assert_eq!(strategy(&world)["rollingUpdate"]["maxUnavailable"], 1);
    // As an earlier release has stored it.
    world.merge(
        key,
        json!({"spec": {"updateStrategy": {"rollingUpdate": {"maxUnavailable": null}}}}),
    );
    let (stored, revision) = (world.get(key).unwrap(), world.view().revision());
    let mut served = stored.clone();
    always::fill(&mut served);
    assert_ne!(served["spec"]["template"], stored["spec"]["template"]);
    world.submit(&put("statefulsets", "db", served));
    assert_eq!(world.view().revision(), revision);
}

#[test]
fn a_json_patch_finds_the_keys_that_were_served() {
    let mut cluster = Cluster::new();
    cluster.create(
        "events",
        json!({"metadata": {"name": "e"}, "involvedObject": {"namespace": "default"}}),
    );
    let patch = json!([{"op": "add", "path": "/source/host", "value": "n1"}]);
    let request = request("events", Some("e"), Verb::Patch(PatchType::Json, patch));
    assert_eq!(
        body(&cluster.send(&request).unwrap())["source"]["host"],
        "n1"
    );
}
