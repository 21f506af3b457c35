//! Tests what a request does beside the obvious, where each kind has its own rule. The expected values are those of
//! kube-apiserver 1.33.

use kagero_store::{Operation, Transaction};

use super::*;

fn named(fields: Value) -> Value {
    let mut object = fields;
    object["metadata"]["name"] = "a".into();
    object
}

impl Cluster {
    /// Changes a stored object behind the planner's back, into what an earlier release would have stored.
    fn store_as_before(&mut self, plural: &str, name: &str, change: impl FnOnce(&mut Value)) {
        let mut object = self.get(plural, name).unwrap();
        change(&mut object);
        let key = kind_of(plural).key(namespace_for(plural).as_deref(), name);
        let value = codec::encode(&object);
        let mut plan = self.plan(&merge(plural, name, json!({}))).unwrap();
        plan.transactions = vec![Transaction {
            compare: Vec::new(),
            operations: vec![Operation::Put { key, value }],
        }];
        self.commit(&plan);
    }
}

#[test]
fn a_put_creates_a_missing_object_of_some_kinds() {
    let mut cluster = Cluster::new();
    let role = json!({"kind": "ClusterRole", "name": "r"});
    for (plural, fields) in [
        ("leases", json!({"metadata": {"resourceVersion": "5"}})),
        ("endpoints", json!({})),
        ("limitranges", json!({})),
        ("roles", json!({})),
        ("clusterroles", json!({})),
        ("rolebindings", json!({"roleRef": role})),
        ("clusterrolebindings", json!({"roleRef": role})),
        ("runtimeclasses", json!({"handler": "h"})),
        (
            "events",
            json!({"involvedObject": {"namespace": "default"}}),
        ),
        ("services", json!({"spec": {"clusterIP": "None"}})),
    ] {
        let reply = cluster.send(&put(plural, "a", named(fields))).unwrap();
        assert_eq!(reply.code, 201, "{plural}");
        assert_eq!(cluster.get(plural, "a"), Some(body(&reply)));
    }
    let mut code = |request: &Request| cluster.send(request).unwrap_err().code;
    assert_eq!(code(&put("configmaps", "b", json!({}))), 404);
    let deleted = json!({"metadata": {"uid": "deleted"}});
    assert_eq!(code(&put("leases", "b", deleted)), 409);
    let mut without_right_to_create = put("leases", "b", json!({}));
    without_right_to_create.groups = vec!["users".to_owned()];
    assert_eq!(code(&without_right_to_create), 403);
}

#[test]
fn an_unconditional_put_of_a_lease_gets_a_warning() {
    let mut cluster = Cluster::new();
    let lease = cluster.create("leases", named(json!({})));
    let mut warnings = |body| cluster.send(&put("leases", "a", body)).unwrap().warnings;
    assert!(warnings(lease).is_empty());
    assert!(warnings(json!({}))[0].starts_with("metadata.resourceVersion"));
}

#[test]
fn null_in_a_map_or_a_list_is_the_empty_value() {
    let mut cluster = Cluster::new();
    let data = json!({"data": {"a": null, "spare-bits": "aGl="}, "stringData": {"b": null}});
    let secret = cluster.create("secrets", named(data));
    assert_eq!(
        secret["data"],
        json!({"a": "", "b": "", "spare-bits": "aGk="})
    );
    let patched = cluster.patched("secrets", "a", json!({"data": {"a": null}}));
    assert_eq!(patched["data"].get("a"), None, "in a patch, null removes");
    let mut object = pod("a");
    object["spec"]["containers"][0]["args"] = json!(["a", null, "b"]);
    object["spec"]["containers"][0]["resources"] = json!({"requests": {"cpu": null}});
    let container = &cluster.create("pods", object)["spec"]["containers"][0];
    assert_eq!(container["args"], json!(["a", "", "b"]));
    assert_eq!(container["resources"]["requests"]["cpu"], "0");
}

#[test]
fn a_write_of_the_status_changes_the_metadata_that_the_kind_allows() {
    let mut cluster = Cluster::new();
    let change = json!({"metadata": {"annotations": {"a": "b"}, "labels": {"c": "d"}}});
    for (plural, object, changes_labels) in [
        ("pods", pod("a"), true),
        ("deployments", deployment("a"), false),
    ] {
        cluster.create(plural, object);
        let metadata = &cluster.patched(plural, "a/status", change.clone())["metadata"];
        assert_eq!(metadata["annotations"]["a"], "b");
        assert_eq!(metadata["labels"]["c"] == "d", changes_labels, "{plural}");
        assert_eq!(metadata["generation"], 1);
    }
    let mut from_node = merge("pods", "a/status", json!({"metadata": {"labels": null}}));
    from_node.user = "system:kagero:dispatcher".to_owned();
    let object = body(&cluster.send(&from_node).unwrap());
    assert_eq!(object["metadata"]["labels"]["c"], "d");
}

#[test]
fn metadata_in_a_write_of_the_status_is_checked_as_in_an_update() {
    let mut cluster = Cluster::new();
    let contact = crate::cache::nodes::CONTACT;
    cluster.create("nodes", named(json!({})));
    let change = json!({"metadata": {"annotations": {contact: "{}"}}});
    let node = cluster.patched("nodes", "a/status", change);
    assert!(node["metadata"]["annotations"][contact].is_null());
    for labels in [
        json!({"not valid": "a"}),
        json!({"pod-security.kubernetes.io/enforce": "unknown"}),
    ] {
        let change = json!({"metadata": {"labels": labels}});
        let refusal = cluster.send(&merge("namespaces", "default/status", change));
        assert_eq!(refusal.unwrap_err().code, 422, "{labels}");
    }
    let mut held = pod("a");
    held["metadata"]["finalizers"] = json!(["a.example/a"]);
    cluster.create("pods", held);
    cluster.send(&delete("pods", "a", json!({}))).unwrap();
    let finalizers = |names| {
        merge(
            "pods",
            "a/status",
            json!({"metadata": {"finalizers": names}}),
        )
    };
    let added = cluster.send(&finalizers(json!(["a.example/b"])));
    assert_eq!(added.unwrap_err().code, 422);
    cluster.send(&finalizers(Value::Null)).unwrap();
    assert_eq!(cluster.get("pods", "a"), None);
}

#[test]
fn the_generation_counts_the_fields_that_the_kind_names() {
    let mut cluster = Cluster::new();
    let hook = json!({"name": "a.b.example", "admissionReviewVersions": ["v1"], "sideEffects": "None",
        "clientConfig": {"service": {"namespace": "a", "name": "a"}}});
    let target = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "a"});
    for (plural, fields, change, generation) in [
        (
            "endpointslices",
            json!({"addressType": "IPv4"}),
            json!({"ports": [{"port": 80}]}),
            json!(2),
        ),
        (
            "validatingwebhookconfigurations",
            json!({}),
            json!({"webhooks": [hook]}),
            json!(2),
        ),
        (
            "priorityclasses",
            json!({"value": 1}),
            json!({"description": "d"}),
            json!(1),
        ),
        (
            "horizontalpodautoscalers",
            json!({"spec": {"scaleTargetRef": target, "maxReplicas": 1}}),
            json!({"spec": {"maxReplicas": 2}}),
            Value::Null,
        ),
    ] {
        cluster.create(plural, named(fields));
        let changed = cluster.patched(plural, "a", change);
        assert_eq!(changed["metadata"]["generation"], generation, "{plural}");
    }
    let change = json!({"spec": {"behavior": {"scaleDown": {"selectPolicy": "Min"}}}});
    let behavior = &cluster.patched("horizontalpodautoscalers", "a", change)["spec"]["behavior"];
    let double = json!({"type": "Percent", "value": 100, "periodSeconds": 15});
    assert_eq!(
        behavior["scaleDown"],
        json!({"selectPolicy": "Min", "policies": [double]})
    );
    assert_eq!(behavior["scaleUp"]["policies"][1], double);
}

#[test]
fn the_same_manifest_changes_nothing_that_was_stored_with_other_defaults() {
    let container = json!({"name": "c", "image": "i:1", "ports": [{"containerPort": 80}],
        "env": [{"name": "A", "valueFrom": {"resourceFieldRef": {"resource": "limits.cpu"}}}]});
    let (mut workload, mut lone_pod) = (deployment("a"), pod("a"));
    workload["spec"]["template"]["spec"] = json!({"hostNetwork": true, "containers": [container]});
    lone_pod["spec"]["containers"][0]["env"] = container["env"].clone();
    let mut claim = named(storage_object("persistentvolumeclaims"));
    let source = json!({"kind": "PersistentVolumeClaim", "name": "b"});
    claim["spec"]["dataSource"] = source.clone();
    // Each row names a field, with its default today and in earlier releases.
    for (plural, manifest, parent, field, today, before) in [
        (
            "deployments",
            workload,
            "/spec/template/spec/containers/0/ports/0",
            "hostPort",
            Value::Null,
            json!(80),
        ),
        (
            "pods",
            lone_pod,
            "/spec/containers/0/env/0/valueFrom/resourceFieldRef",
            "divisor",
            json!("0"),
            Value::Null,
        ),
        (
            "persistentvolumeclaims",
            claim,
            "/spec",
            "dataSourceRef",
            source,
            Value::Null,
        ),
    ] {
        let mut cluster = Cluster::new();
        let created = cluster.create(plural, manifest.clone());
        assert_eq!(created.pointer(parent).unwrap()[field], today, "{plural}");
        let again = cluster.patched(plural, "a", manifest.clone());
        assert_eq!(
            again["metadata"]["generation"],
            created["metadata"]["generation"]
        );
        cluster.store_as_before(plural, "a", |object| {
            let parent = object.pointer_mut(parent).unwrap();
            crate::schema::json::copy_field(parent, &json!({field: before}), field);
        });
        let stored = cluster.get(plural, "a").unwrap();
        assert_eq!(cluster.patched(plural, "a", manifest), stored, "{plural}");
    }
}

#[test]
fn an_update_is_refused_only_for_errors_that_the_stored_object_lacks() {
    let mut cluster = Cluster::new();
    cluster.create("configmaps", named(json!({})));
    cluster.store_as_before("configmaps", "a", |object| {
        object["data"] = json!({"not valid": "a"});
    });
    let mut add = |key: &str| cluster.send(&merge("configmaps", "a", json!({"data": {key: "a"}})));
    assert!(add("valid").unwrap().warnings[0].contains("not valid"));
    assert_eq!(add("also not valid").unwrap_err().code, 422);
}

#[test]
fn a_server_side_apply_conflicts_with_whoever_has_scaled() {
    let mut manifest = deployment("a");
    manifest["spec"]["replicas"] = 1.into();
    let mut apply = request(
        "deployments",
        Some("a"),
        Verb::Patch(PatchType::Apply, manifest.clone()),
    );
    apply.options.field_manager = "kubectl".to_owned();
    let last_applied =
        json!({"kubectl.kubernetes.io/last-applied-configuration": manifest.to_string()});
    manifest["metadata"]["annotations"] = last_applied;
    for is_applied_before in [true, false] {
        let mut cluster = Cluster::new();
        cluster.create("deployments", manifest.clone());
        if is_applied_before {
            cluster.send(&apply).unwrap();
        }
        cluster.patched("deployments", "a/scale", json!({"spec": {"replicas": 3}}));
        let conflict = cluster.send(&apply).unwrap_err();
        assert!(conflict.message.ends_with(": .spec.replicas"), "{conflict}");
    }
}

#[test]
fn the_deletion_of_a_collection_lists_its_objects() {
    let mut cluster = Cluster::new();
    let mut delete_all = |sizes: &[usize]| {
        let create = |size: &usize| {
            let object =
                json!({"metadata": {"generateName": "a"}, "data": {"a": "a".repeat(*size)}});
            cluster.create("configmaps", object)
        };
        let created: Vec<Value> = sizes.iter().map(create).collect();
        let verb = Verb::DeleteCollection {
            label_selector: String::new(),
            field_selector: String::new(),
            deletion: Deletion::default(),
        };
        (
            created,
            body(&cluster.send(&request("configmaps", None, verb)).unwrap()),
        )
    };
    let (created, list) = delete_all(&[1, 2]);
    let items = list["items"].as_array().unwrap();
    assert_eq!((&list["kind"], items.len()), (&json!("ConfigMapList"), 2));
    assert!(created.iter().all(|object| items.contains(object)));
    assert_eq!(delete_all(&[1_000_000; 4]).1["status"], "Success");
}

#[test]
fn a_limit_range_needs_no_name_and_a_repeated_owner_is_dropped() {
    let mut cluster = Cluster::new();
    let owner =
        json!({"apiVersion": "v1", "kind": "Pod", "name": "a", "uid": "a", "controller": true});
    let object = json!({"metadata": {"ownerReferences": [owner, owner]}});
    let metadata = &cluster.create("limitranges", object)["metadata"];
    assert_eq!(metadata["name"].as_str().map(str::len), Some(36));
    assert_eq!(metadata["ownerReferences"], json!([owner]));
}
