//! Tests of strategic merge patches. They cover the patches that kubectl sends, and the directives (keys that start
//! with `$`, such as `$patch`).

use proptest::prelude::*;
use serde_json::json;

use super::*;
use crate::schema;

fn deployment_with_pod_spec(spec: Value) -> Value {
    json!({"spec": {"template": {"spec": spec}}})
}

fn apply_to_kind(
    api_version: &str,
    kind: &str,
    current: &Value,
    patch: &Value,
) -> Result<Value, PatchError> {
    apply(
        schema::root(api_version, kind).unwrap(),
        current.clone(),
        patch,
    )
}

/// Applies `patch` to the pod spec `current`, as part of a Deployment, and returns the new pod spec.
fn patched_pod_spec(current: Value, patch: Value) -> Result<Value, PatchError> {
    let mut result = apply_to_kind(
        "apps/v1",
        "Deployment",
        &deployment_with_pod_spec(current),
        &deployment_with_pod_spec(patch),
    )?;
    Ok(result["spec"]["template"]["spec"].take())
}

#[test]
fn kubectl_set_image_patches_one_container() {
    let current = json!({"containers": [
        {"name": "web", "image": "nginx:1", "ports": [{"containerPort": 80}]}, {"name": "side", "image": "s"}]});
    let patch = json!({"$setElementOrder/containers": [{"name": "web"}, {"name": "side"}],
        "containers": [{"name": "web", "image": "nginx:2"}]});
    let expected = json!({"containers": [
        {"name": "web", "image": "nginx:2", "ports": [{"containerPort": 80}]}, {"name": "side", "image": "s"}]});
    assert_eq!(patched_pod_spec(current, patch), Ok(expected));
}

#[test]
fn patching_one_element_too_many_times_is_refused() {
    let current = json!({"containers": [{"name": "web", "image": "nginx:1"}]});
    let container_patch = json!({"name": "web", "image": "nginx:2"});
    let patch = |times: usize| json!({"containers": vec![container_patch.clone(); times]});
    assert!(patched_pod_spec(current.clone(), patch(PATCH_SAME_ELEMENT_MAX)).is_ok());
    let error = patched_pod_spec(current, patch(PATCH_SAME_ELEMENT_MAX + 1)).unwrap_err();
    assert_eq!(error.code(), 413);
}

#[test]
fn kubectl_rollout_restart_annotates_a_template_without_metadata() {
    let patch = json!({"spec": {"template": {"metadata": {"annotations": {
        "kubectl.kubernetes.io/restartedAt": "2026-01-02T03:04:05Z"}}}}});
    let current = json!({"spec": {"replicas": 1, "template": {"spec": {"containers": []}}}});
    let result = apply_to_kind("apps/v1", "Deployment", &current, &patch).unwrap();
    assert_eq!(
        result["spec"]["template"]["metadata"],
        patch["spec"]["template"]["metadata"]
    );
    assert_eq!(result["spec"]["replicas"], 1);
}

#[test]
fn cordon_sets_unschedulable_and_uncordon_removes_it() {
    let cordoned = apply_to_kind(
        "v1",
        "Node",
        &json!({"spec": {}}),
        &json!({"spec": {"unschedulable": true}}),
    )
    .unwrap();
    assert_eq!(cordoned, json!({"spec": {"unschedulable": true}}));
    let uncordoned = apply_to_kind(
        "v1",
        "Node",
        &cordoned,
        &json!({"spec": {"unschedulable": null}}),
    );
    assert_eq!(uncordoned, Ok(json!({"spec": {}})));
}

#[test]
fn taints_are_replaced_as_a_whole() {
    let current = json!({"spec": {"taints": [{"key": "a", "effect": "NoSchedule"}]}});
    let patch = json!({"spec": {"taints": [{"key": "b", "effect": "NoExecute"}]}});
    assert_eq!(apply_to_kind("v1", "Node", &current, &patch), Ok(patch));
}

#[test]
fn labels_are_merged_and_null_deletes_a_label() {
    let current = json!({"metadata": {"labels": {"a": "1", "b": "2"}}});
    let patch = json!({"metadata": {"labels": {"a": null, "c": "3"}, "annotations": null}});
    assert_eq!(
        apply_to_kind("v1", "Pod", &current, &patch),
        Ok(json!({"metadata": {"labels": {"b": "2", "c": "3"}}}))
    );
}

#[test]
fn nulls_in_new_objects_are_dropped() {
    let patch = json!({"metadata": {"labels": {"a": null, "b": "1"}, "creationTimestamp": null}});
    assert_eq!(
        apply_to_kind("v1", "Pod", &json!({}), &patch),
        Ok(json!({"metadata": {"labels": {"b": "1"}}}))
    );
}

#[test]
fn the_patch_directive_deletes_a_container() {
    let current = json!({"containers": [{"name": "a"}, {"name": "b"}]});
    let patch = json!({"$setElementOrder/containers": [{"name": "b"}],
        "containers": [{"name": "a", "$patch": "delete"}]});
    assert_eq!(
        patched_pod_spec(current, patch),
        Ok(json!({"containers": [{"name": "b"}]}))
    );
}

#[test]
fn the_patch_directive_replaces_a_list() {
    let current = json!({"containers": [{"name": "a"}, {"name": "b"}]});
    let patch = json!({"containers": [{"name": "c", "image": "x"}, {"$patch": "replace"}]});
    assert_eq!(
        patched_pod_spec(current, patch),
        Ok(json!({"containers": [{"name": "c", "image": "x"}]}))
    );
}

#[test]
fn a_replacement_list_keeps_elements_with_the_same_key_separate() {
    let port = |protocol: &str| json!({"containerPort": 53, "protocol": protocol});
    let container = |ports: Value| json!({"containers": [{"name": "dns", "ports": ports}]});
    let current = container(json!([{"containerPort": 80}]));
    let patch = container(json!([{"$patch": "replace"}, port("TCP"), port("UDP")]));
    let expected = container(json!([port("TCP"), port("UDP")]));
    assert_eq!(patched_pod_spec(current, patch), Ok(expected));
}

#[test]
fn the_patch_directive_replaces_or_empties_an_object() {
    let current = json!({"securityContext": {"runAsUser": 1, "fsGroup": 2}});
    let replace = json!({"securityContext": {"$patch": "replace", "runAsUser": 3}});
    assert_eq!(
        patched_pod_spec(current.clone(), replace),
        Ok(json!({"securityContext": {"runAsUser": 3}}))
    );
    let delete = json!({"securityContext": {"$patch": "delete"}});
    assert_eq!(
        patched_pod_spec(current, delete),
        Ok(json!({"securityContext": {}}))
    );
}

#[test]
fn an_unknown_directive_is_refused() {
    let error =
        patched_pod_spec(json!({}), json!({"securityContext": {"$patch": "frob"}})).unwrap_err();
    assert_eq!(error.code(), 400);
    assert!(
        error
            .to_string()
            .contains("spec.template.spec.securityContext"),
        "{error}"
    );
}

#[test]
fn retain_keys_removes_the_fields_of_the_old_strategy() {
    let current = json!({"spec": {"replicas": 1, "strategy": {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 1}}}});
    let patch = json!({"spec": {"strategy": {"$retainKeys": ["type"], "type": "Recreate"}}});
    let expected = json!({"spec": {"replicas": 1, "strategy": {"type": "Recreate"}}});
    assert_eq!(
        apply_to_kind("apps/v1", "Deployment", &current, &patch),
        Ok(expected)
    );
    let unlisted_key =
        json!({"spec": {"strategy": {"$retainKeys": ["type"], "rollingUpdate": {}}}});
    assert_eq!(
        apply_to_kind("apps/v1", "Deployment", &current, &unlisted_key)
            .unwrap_err()
            .code(),
        400
    );
}

#[test]
fn retain_keys_removes_the_old_source_of_a_volume() {
    let current =
        json!({"volumes": [{"name": "v", "emptyDir": {}}, {"name": "w", "emptyDir": {}}]});
    let patch = json!({"volumes": [{"name": "v", "$retainKeys": ["name", "configMap"], "configMap": {"name": "c"}}]});
    let expected = json!({"volumes": [{"name": "v", "configMap": {"name": "c"}}, {"name": "w", "emptyDir": {}}]});
    assert_eq!(patched_pod_spec(current, patch), Ok(expected));
}

#[test]
fn finalizers_are_merged_and_can_be_deleted_by_value() {
    let current = json!({"metadata": {"finalizers": ["a", "b"]}});
    let patch = json!({"metadata": {"finalizers": ["b", "c"]}});
    let result = apply_to_kind("v1", "Pod", &current, &patch).unwrap();
    assert_eq!(result["metadata"]["finalizers"], json!(["a", "b", "c"]));
    let patch = json!({"metadata": {"$deleteFromPrimitiveList/finalizers": ["a"], "$setElementOrder/finalizers": ["c", "b"]}});
    let result = apply_to_kind("v1", "Pod", &result, &patch).unwrap();
    assert_eq!(result["metadata"]["finalizers"], json!(["c", "b"]));
}

#[test]
fn elements_that_the_client_does_not_know_keep_their_position() {
    let names =
        |names: &[&str]| -> Vec<Value> { names.iter().map(|n| json!({"name": n})).collect() };
    // Each case lists container names: in the current object, in the patch, in `$setElementOrder`, and in the result.
    let cases: [[&[&str]; 4]; 4] = [
        [&["a", "x", "b"], &[], &["b", "a"], &["x", "b", "a"]],
        [&["x", "a", "b"], &[], &["a", "b"], &["x", "a", "b"]],
        [&["a", "b"], &["c"], &["a", "c", "b"], &["a", "c", "b"]],
        [&["a", "x"], &["c"], &["a", "c"], &["a", "c", "x"]],
    ];
    for [current_names, patch, order, expected] in cases {
        let current = json!({"containers": names(current_names)});
        let patch =
            json!({"$setElementOrder/containers": names(order), "containers": names(patch)});
        assert_eq!(
            patched_pod_spec(current, patch),
            Ok(json!({"containers": names(expected)}))
        );
    }
}

#[test]
fn elements_with_the_same_key_become_adjacent() {
    let constraint =
        |key: &str, action: &str| json!({"topologyKey": key, "whenUnsatisfiable": action});
    let (hard, soft) = ("DoNotSchedule", "ScheduleAnyway");
    let list = |items: &[Value]| json!({ "topologySpreadConstraints": items });
    let current = list(&[
        constraint("b", hard),
        constraint("a", soft),
        constraint("b", soft),
    ]);
    let expected = list(&[
        constraint("c", hard),
        constraint("b", hard),
        constraint("b", soft),
        constraint("a", soft),
    ]);
    let result = patched_pod_spec(current, list(&[constraint("c", hard)]));
    assert_eq!(result, Ok(expected));
}

#[test]
fn a_patch_that_contradicts_its_element_order_is_refused() {
    let (a, b, replace) = (
        json!({"name": "a"}),
        json!({"name": "b"}),
        json!({"$patch": "replace"}),
    );
    let patch_containers_with_order_a_b = |containers: Value| {
        let patch = json!({"$setElementOrder/containers": [a, b], "containers": containers});
        patched_pod_spec(json!({"containers": []}), patch)
    };
    for containers in [json!([b, a]), json!([a, b, replace]), json!([a, a])] {
        assert_eq!(
            patch_containers_with_order_a_b(containers)
                .unwrap_err()
                .code(),
            400
        );
    }
    for containers in [json!([replace]), json!([a, replace])] {
        assert!(patch_containers_with_order_a_b(containers).is_ok());
    }
}

#[test]
fn ports_are_matched_by_number_and_not_by_protocol() {
    let container = |ports: Value| json!({"containers": [{"name": "dns", "ports": ports}]});
    let both_ports =
        json!([{"containerPort": 53, "protocol": "TCP"}, {"containerPort": 53, "protocol": "UDP"}]);
    // A new container keeps both ports. A later patch for the UDP port changes the first port with that number, even
    // though that is the TCP port.
    let created = patched_pod_spec(json!({}), container(both_ports.clone()));
    assert_eq!(created, Ok(container(both_ports.clone())));
    let merged = patched_pod_spec(
        created.unwrap(),
        container(json!([{"containerPort": 53, "protocol": "UDP", "name": "n"}])),
    );
    let expected = json!([{"containerPort": 53, "protocol": "UDP", "name": "n"}, {"containerPort": 53, "protocol": "UDP"}]);
    assert_eq!(merged, Ok(container(expected)));
}

#[test]
fn conditions_are_merged_by_their_type() {
    let current = json!({"status": {"conditions": [{"type": "Ready", "status": "False"}, {"type": "Other", "status": "True"}]}});
    let patch = json!({"status": {"conditions": [{"type": "Ready", "status": "True"}]}});
    let result = apply_to_kind("v1", "Pod", &current, &patch).unwrap();
    assert_eq!(
        result["status"]["conditions"][0],
        json!({"type": "Ready", "status": "True"})
    );
    assert_eq!(
        result["status"]["conditions"].as_array().map(Vec::len),
        Some(2)
    );
}

#[test]
fn an_element_without_its_merge_key_is_refused() {
    let current = json!({"containers": [{"name": "a"}]});
    let error = patched_pod_spec(current, json!({"containers": [{"image": "x"}]})).unwrap_err();
    assert_eq!(error.code(), 422);
    assert!(
        error
            .to_string()
            .ends_with("does not contain declared merge key: name"),
        "{error}"
    );
}

#[test]
fn atomic_lists_are_replaced() {
    let current =
        json!({"containers": [{"name": "a", "args": ["x", "y"]}], "tolerations": [{"key": "a"}]});
    let patch =
        json!({"containers": [{"name": "a", "args": ["z"]}], "tolerations": [{"key": "b"}]});
    assert_eq!(patched_pod_spec(current, patch.clone()), Ok(patch));
}

#[test]
fn the_data_of_a_config_map_is_merged_key_by_key() {
    let current = json!({"data": {"a": "1", "b": "2"}});
    let result = apply_to_kind(
        "v1",
        "ConfigMap",
        &current,
        &json!({"data": {"b": "3", "a": null}}),
    );
    assert_eq!(result, Ok(json!({"data": {"b": "3"}})));
}

#[test]
fn a_patch_that_is_not_an_object_is_refused() {
    assert_eq!(
        apply_to_kind("v1", "Pod", &json!({}), &json!([]))
            .unwrap_err()
            .code(),
        400
    );
}

#[test]
fn a_list_of_scalars_keeps_no_directive() {
    let current = json!({"metadata": {"finalizers": []}});
    let patch = json!({"metadata": {"finalizers": [{"$patch": null}]}});
    let result = apply_to_kind("v1", "Pod", &current, &patch);
    assert_eq!(result, Ok(json!({"metadata": {"finalizers": [{}]}})));
}

/// Random JSON, built from the keys and values that have a meaning in a patch of a pod. The JSON may be an invalid patch.
fn arbitrary_patch() -> impl Strategy<Value = Value> {
    let words = vec![
        "containers",
        "name",
        "volumes",
        "tolerations",
        "$patch",
        "$retainKeys",
        "spec",
        "metadata",
        "finalizers",
        "$setElementOrder/containers",
        "$setElementOrder/finalizers",
        "$deleteFromPrimitiveList/finalizers",
        "ports",
    ];
    let word = proptest::sample::select(words).prop_map(str::to_owned);
    let texts = proptest::sample::select(vec!["a", "b", "delete", "replace", "merge"]);
    let leaf = prop_oneof![
        Just(Value::Null),
        (0..3).prop_map(Value::from),
        texts.prop_map(Value::from)
    ];
    leaf.prop_recursive(6, 64, 5, move |inner| {
        let list = proptest::collection::vec(inner.clone(), 0..4).prop_map(Value::Array);
        let object = proptest::collection::btree_map(word.clone(), inner, 0..5)
            .prop_map(|map| Value::Object(map.into_iter().collect()));
        prop_oneof![list, object]
    })
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn a_patched_object_never_contains_directives(current in arbitrary_patch(), patch in arbitrary_patch()) {
        let current = without_directives(&json!({"metadata": current.clone(), "spec": current}));
        let patch = json!({"metadata": patch.clone(), "spec": patch});
        if let Ok(result) = apply_to_kind("v1", "Pod", &current, &patch) {
            let keys = ["\"$patch\":", "\"$retainKeys\":", "\"$setElementOrder/", "\"$deleteFrom"];
            let text = result.to_string();
            prop_assert!(keys.iter().all(|key| !text.contains(key)), "{}", text);
        }
    }

    #[test]
    fn an_empty_patch_changes_nothing(current in arbitrary_patch()) {
        let current = without_directives(&json!({"metadata": current.clone(), "spec": current}));
        prop_assert_eq!(apply_to_kind("v1", "Pod", &current, &json!({})), Ok(current));
    }
}
