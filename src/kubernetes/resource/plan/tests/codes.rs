//! Tests the status codes on which clients act. With `force`, Flux deletes an object whose update gets 422.

use super::custom::{definition, post_thing};
use super::*;
use crate::request::MANIFESTS_USER;

impl Cluster {
    fn code(&mut self, request: &Request) -> u16 {
        let reply = self.send(request);
        reply.map_or_else(|status| status.code, |reply| reply.code)
    }
}

fn apply(manager: &str, plural: &str, path: &str, config: Value) -> Request {
    let mut request = request(plural, Some(path), Verb::Patch(PatchType::Apply, config));
    request.options.field_manager = manager.to_owned();
    request
}

fn apply_thing(path: &str, spec: &Value) -> Request {
    let config = json!({"metadata": {"name": "t"}, "spec": spec});
    let mut request = apply("tool", "things", path, config);
    request.resource = post_thing(Value::Null).resource;
    request
}

fn definition_with(properties: &Value) -> Value {
    let spec = json!({"type": "object", "properties": properties});
    definition(&json!({"type": "object", "properties": {"spec": spec}}))
}

#[test]
fn a_claim_grows_only_with_its_class_and_goes_back_only_above_its_capacity() {
    const CLAIMS: &str = "persistentvolumeclaims";
    let sized = |size: &str| json!({"spec": {"resources": {"requests": {"storage": size}}}});
    let mut cluster = Cluster::new();
    let class = json!({"metadata": {"name": "c"}, "provisioner": "a.example/b"});
    cluster.create("storageclasses", class);
    let mut claim = sized("1Gi");
    json_patch::merge(
        &mut claim,
        &json!({"metadata": {"name": "a"}, "spec": {"accessModes": ["ReadWriteOnce"], "storageClassName": "c"}}),
    );
    cluster.create(CLAIMS, claim);
    let codes = |cluster: &mut Cluster, sizes: [&str; 3]| {
        sizes.map(|size| cluster.code(&merge(CLAIMS, "a", sized(size))))
    };
    assert_eq!(
        codes(&mut cluster, ["1073741824", "2Gi", "1Mi"]),
        [200, 422, 422]
    );
    let bound = json!({"status": {"phase": "Bound", "capacity": {"storage": "1Gi"}}});
    cluster.patched(CLAIMS, "a/status", bound);
    assert_eq!(codes(&mut cluster, ["1Gi", "2Gi", "1Mi"]), [200, 403, 422]);
    cluster.patched("storageclasses", "c", json!({"allowVolumeExpansion": true}));
    assert_eq!(codes(&mut cluster, ["9Gi", "2Gi", "1Gi"]), [200, 200, 422]);
    let mistyped = json!({"metadata": {"annotations": {"kagero.dev/follow": "yes"}}});
    assert_eq!(cluster.code(&merge(CLAIMS, "a", mistyped)), 403);
}

#[test]
fn a_wrong_type_in_a_custom_object_gets_400_where_kubernetes_cannot_decode_it() {
    let embedded = json!({"type": "object", "x-kubernetes-embedded-resource": true, "x-kubernetes-preserve-unknown-fields": true});
    let list = json!({"type": "array", "items": {"type": "string"}});
    let properties = json!({"n": {"type": "integer"}, "list": list, "inner": embedded});
    let mut cluster = Cluster::new();
    cluster.create("customresourcedefinitions", definition_with(&properties));
    let inner = json!({"apiVersion": "v1", "kind": "A", "metadata": {"labels": {"a": 1}}});
    for (spec, posted, applied) in [
        (json!({"n": "3"}), 422, 400),
        (json!({"list": [1]}), 422, 400),
        (json!({"n": 1.5}), 422, 422),
        (json!({"inner": inner}), 400, 400),
        (json!({"n": 3, "list": null}), 201, 200),
    ] {
        assert_eq!(cluster.code(&post_thing(spec.clone())), posted, "{spec}");
        assert_eq!(cluster.code(&apply_thing("t", &spec)), applied, "{spec}");
    }
    let as_text = definition_with(&json!({"n": {"type": "string"}, "m": {"type": "integer"}}));
    cluster.patched("customresourcedefinitions", "things.example.com", as_text);
    assert_eq!(
        cluster.code(&apply_thing("t", &json!({"n": 3, "m": 1}))),
        200
    );
}

#[test]
fn a_wrong_type_in_a_schema_gets_400_unless_it_is_stored() {
    const DEFINITIONS: &str = "customresourcedefinitions";
    let applied = |schema: Value| {
        apply(
            "tool",
            DEFINITIONS,
            "things.example.com",
            definition_with(&json!({"n": schema})),
        )
    };
    let mut cluster = Cluster::new();
    for schema in [
        json!({"type": 1}),
        json!({"type": "object", "additionalProperties": "true"}),
    ] {
        assert_eq!(cluster.code(&applied(schema)), 400);
    }
    let mut quoted = applied(json!({"type": "integer", "maximum": "9"}));
    assert_eq!(cluster.code(&quoted), 400);
    quoted.user = MANIFESTS_USER.to_owned();
    assert_eq!(cluster.code(&quoted), 201);
    let changed = applied(json!({"type": "integer", "maximum": "9", "minimum": 1}));
    assert_eq!(cluster.code(&changed), 200);
}

#[test]
fn what_only_kagero_refuses_gets_403() {
    let mut cluster = Cluster::new();
    cluster.create("deployments", deployment("a"));
    let profile = |profile: Value| json!({"securityContext": {"seccompProfile": profile}});
    let container = |image: &str, at: &str| {
        let env = json!([{"name": "A", "valueFrom": {"fieldRef": {"fieldPath": "spec.host"}}}]);
        let container = json!({"name": "c", "image": image, "env": env, "volumeMounts": [{"name": "v", "mountPath": at}]});
        json!({"volumes": [{"name": "v"}], "containers": [container]})
    };
    for (spec, code) in [
        (
            profile(json!({"type": "Localhost", "localhostProfile": "a"})),
            403,
        ),
        (profile(json!({"type": "Localhost"})), 422),
        (container("i", "/"), 403),
        (container("", "/"), 422),
        (container(" ", "/a"), 200),
    ] {
        let change = json!({"spec": {"template": {"spec": spec}}});
        assert_eq!(
            cluster.code(&merge("deployments", "a", change)),
            code,
            "{spec}"
        );
    }
    let mut refused = pod("p");
    refused["spec"] = container("i ", "/a");
    assert_eq!(cluster.code(&post("pods", refused.clone())), 422);
    refused["spec"]["serviceAccountName"] = "Not_Valid!".into();
    assert_eq!(cluster.code(&post("pods", refused)), 403);
}

#[test]
fn a_resource_version_is_refused_only_when_a_new_object_is_stored() {
    let mut cluster = Cluster::new();
    cluster.create("configmaps", json!({"metadata": {"name": "taken"}}));
    for (name, version, dry_run, code) in [
        ("copy", "2", true, 201),
        ("taken", "2", true, 409),
        ("Not_Valid!", "2", false, 422),
        ("copy", "2", false, 400),
        ("copy", "0", false, 201),
    ] {
        let object = json!({"metadata": {"name": name, "resourceVersion": version}});
        let mut request = post("configmaps", object);
        request.options.dry_run = dry_run;
        assert_eq!(cluster.code(&request), code, "{name} {version}");
    }
}

#[test]
fn only_the_last_entry_of_an_owner_counts() {
    let config = json!({"metadata": {"name": "a"}, "data": {"a": "b"}});
    let mut cluster = Cluster::new();
    for manager in ["kubectl", "tool"] {
        cluster
            .send(&apply(manager, "configmaps", "a", config.clone()))
            .unwrap();
    }
    let last = cluster.get("configmaps", "a").unwrap()["metadata"]["managedFields"][1].take();
    let mut first = last.clone();
    first["fieldsV1"] = json!({"f:immutable": {}});
    let twice = json!({"metadata": {"managedFields": [first, last]}});
    let patched = cluster.patched("configmaps", "a", twice);
    assert_eq!(patched["metadata"]["managedFields"], json!([last]));
}

#[test]
fn a_scale_can_be_applied_and_conflicts_with_the_owner_of_the_replicas() {
    let mut cluster = Cluster::new();
    cluster.create("deployments", deployment("a"));
    let scale = |manager: &str, replicas: i64| {
        let config = json!({"apiVersion": "autoscaling/v1", "kind": "Scale", "spec": {"replicas": replicas}});
        apply(manager, "deployments", "a/scale", config)
    };
    let mut forced = scale("scaler", 3);
    assert_eq!(cluster.code(&forced), 409);
    forced.options.force = true;
    assert_eq!(body(&cluster.send(&forced).unwrap())["spec"]["replicas"], 3);
    let codes = [("other", 4), ("scaler", -1), ("scaler", 0)]
        .map(|(manager, replicas)| cluster.code(&scale(manager, replicas)));
    assert_eq!(codes, [409, 422, 200]);
    let stored = cluster.get("deployments", "a").unwrap();
    let owner = &stored["metadata"]["managedFields"][0];
    assert_eq!(stored["spec"]["replicas"], 0);
    assert_eq!(owner["subresource"], "scale");
    assert_eq!(owner["fieldsV1"], json!({"f:spec": {"f:replicas": {}}}));

    let mut scalable = definition_with(&json!({"n": {"type": "integer"}}));
    let paths = json!({"specReplicasPath": ".spec.n", "statusReplicasPath": ".status.n"});
    scalable["spec"]["versions"][0]["subresources"] = json!({"scale": paths});
    cluster.create("customresourcedefinitions", scalable);
    cluster.send(&post_thing(json!({}))).unwrap();
    let reply = cluster.send(&apply_thing("t/scale", &json!({"replicas": 2})));
    assert_eq!(body(&reply.unwrap())["spec"]["replicas"], 2);
    assert_eq!(cluster.code(&apply_thing("t", &json!({"n": 1}))), 409);
}

#[test]
fn the_counts_in_a_status_must_be_possible() {
    let mut cluster = Cluster::new();
    cluster.create("deployments", deployment("a"));
    for (status, code) in [
        (json!({"replicas": -1}), 422),
        (json!({"replicas": 1, "readyReplicas": 2}), 422),
        (json!({"replicas": 1, "availableReplicas": 1}), 422),
        (
            json!({"replicas": 1, "readyReplicas": 1, "collisionCount": 1}),
            200,
        ),
        (json!({"collisionCount": null}), 422),
    ] {
        let request = merge("deployments", "a/status", json!({"status": status}));
        assert_eq!(cluster.code(&request), code, "{status}");
    }
}

#[test]
fn a_priority_class_cannot_become_a_second_default() {
    let mut cluster = Cluster::new();
    let [first, second] = ["a", "b"].map(|name| {
        cluster.create(
            "priorityclasses",
            json!({"metadata": {"name": name}, "value": 1}),
        );
        cluster.code(&merge(
            "priorityclasses",
            name,
            json!({"globalDefault": true}),
        ))
    });
    assert_eq!((first, second), (200, 403));
}

#[test]
fn the_address_of_a_service_keeps_its_parent() {
    let mut cluster = Cluster::new();
    let service = json!({"metadata": {"name": "a"}, "spec": {"ports": [{"port": 80}]}});
    let service = cluster.create("services", service);
    let address = service["spec"]["clusterIP"].as_str().unwrap();
    let moved = json!({"spec": {"parentRef": {"name": "b"}}});
    assert_eq!(cluster.code(&merge("ipaddresses", address, moved)), 422);
}
