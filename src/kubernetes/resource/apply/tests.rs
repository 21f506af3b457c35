//! Tests of server-side apply on Deployments, with the cases from Kubernetes' documentation.

use proptest::prelude::*;
use serde_json::{Value, json};

use super::merge::fields_of;
use super::*;
use crate::kinds::registry::find;

fn deployment_type() -> ValueType<'static> {
    ValueType::of(find("apps", "v1", "deployments").unwrap())
}

/// The values for the parameter `force` of [`Managers::apply`].
const FORCE: bool = true;
const NO_FORCE: bool = false;

fn writer(manager: &str) -> Writer<'_> {
    Writer {
        manager,
        api_version: "apps/v1",
        subresource: "",
        now: "2026-01-01T00:00:00Z".parse().unwrap(),
    }
}

fn deployment(spec: Value) -> Value {
    json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web", "uid": "u"}, "spec": spec})
}

fn with_containers(containers: Value) -> Value {
    deployment(json!({"template": {"spec": {"containers": containers}}}))
}

/// Applies each `(manager, configuration)` in order. Returns the resulting object and its managers.
fn apply_all(steps: &[(&str, Value)]) -> (Value, Managers) {
    let (mut object, mut managers) = (Value::Null, Managers::default());
    for (manager, config) in steps {
        let result = managers.apply(
            &object,
            config,
            deployment_type(),
            writer(manager),
            NO_FORCE,
        );
        object = result.unwrap_or_else(|conflicts| panic!("{manager}: {conflicts:?}"));
    }
    (object, managers)
}

#[test]
fn apply_adds_nothing_that_its_configuration_does_not_have() {
    let before = with_containers(json!([{"name": "a", "image": "i"}]));
    let label_config = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web", "labels": {"a": "b"}}});
    let mut managers = Managers::default();
    let after = managers.apply(
        &before,
        &label_config,
        deployment_type(),
        writer("m"),
        NO_FORCE,
    );
    // Any change of the template would make the Deployment replace all its pods.
    assert_eq!(after.unwrap()["spec"], before["spec"]);
}

#[test]
fn fields_are_named_as_in_kubernetes() {
    let port = json!({"containerPort": 80});
    let config = with_containers(
        json!([{"name": "a", "image": "i", "command": ["x", "y"], "ports": [port]}]),
    );
    let (_, managers) = apply_all(&[("m", config)]);
    let fields = json!({"f:spec": {"f:template": {"f:spec": {"f:containers": {r#"k:{"name":"a"}"#: {
        ".": {}, "f:name": {}, "f:image": {}, "f:command": {},
        "f:ports": {r#"k:{"containerPort":80,"protocol":"TCP"}"#: {".": {}, "f:containerPort": {}}},
    }}}}}});
    let entry = json!({"manager": "m", "operation": "Apply", "apiVersion": "apps/v1",
        "time": "2026-01-01T00:00:00Z", "fieldsType": "FieldsV1", "fieldsV1": fields});
    assert_eq!(managers.to_json(), json!([entry]));
    assert_eq!(Managers::read(&managers.to_json()), managers);
}

#[test]
fn omitted_field_is_removed_unless_others_own_it() {
    let two_containers =
        json!([{"name": "a", "image": "i", "workingDir": "/"}, {"name": "b", "image": "i"}]);
    let (object, _) = apply_all(&[
        ("one", with_containers(two_containers)),
        (
            "two",
            with_containers(json!([{"name": "a", "workingDir": "/"}])),
        ),
        ("one", with_containers(json!([{"name": "a", "image": "i"}]))),
    ]);
    let expected = json!([{"name": "a", "image": "i", "workingDir": "/"}]);
    assert_eq!(object["spec"]["template"]["spec"]["containers"], expected);
}

#[test]
fn changing_a_field_of_another_manager_conflicts_unless_forced() {
    let replicas = |count: i32| deployment(json!({ "replicas": count }));
    let (object, mut managers) = apply_all(&[("one", replicas(1)), ("two", replicas(1))]);
    let mut managers_copy = managers.clone();
    let conflicts = managers_copy.apply(
        &object,
        &replicas(2),
        deployment_type(),
        writer("two"),
        NO_FORCE,
    );
    let conflict = Conflict {
        owner: r#""one""#.into(),
        field: ".spec.replicas".into(),
    };
    assert_eq!(conflicts, Err(vec![conflict]));
    let object = managers
        .apply(
            &object,
            &replicas(2),
            deployment_type(),
            writer("two"),
            FORCE,
        )
        .unwrap();
    assert_eq!(object["spec"]["replicas"], 2);
    assert_eq!(
        managers.to_json().as_array().unwrap().len(),
        1,
        "the first manager should own nothing now"
    );
}

#[test]
fn an_update_owns_the_fields_it_changes_and_a_removed_field_has_no_owner() {
    let config = deployment(json!({"replicas": 1, "paused": true}));
    let (object, mut managers) = apply_all(&[("one", config.clone())]);
    let mut scaled = object.clone();
    scaled["spec"] = json!({"replicas": 3});
    managers.update(&object, &scaled, deployment_type(), writer("hpa"));
    let entries = managers.to_json();
    assert_eq!(
        (&entries[0]["manager"], &entries[0]["operation"]),
        (&json!("hpa"), &json!("Update"))
    );
    assert_eq!(
        entries[0]["fieldsV1"],
        json!({"f:spec": {"f:replicas": {}}})
    );
    assert_eq!(entries.as_array().unwrap().len(), 1);
    let conflicts = managers
        .apply(&scaled, &config, deployment_type(), writer("one"), NO_FORCE)
        .unwrap_err();
    assert_eq!(conflicts[0].owner, r#""hpa" using apps/v1"#);
    let before = managers.clone();
    managers.update(&scaled, &scaled, deployment_type(), writer("other"));
    assert_eq!(
        managers, before,
        "an update without changes should add no manager"
    );
}

#[test]
fn a_merged_list_has_the_order_of_the_configuration_and_keeps_items_of_other_managers() {
    let (object, _) = apply_all(&[
        (
            "one",
            with_containers(json!([{"name": "a"}, {"name": "b"}])),
        ),
        (
            "two",
            with_containers(json!([{"name": "c"}, {"name": "b"}])),
        ),
        (
            "one",
            with_containers(json!([{"name": "b"}, {"name": "a"}])),
        ),
    ]);
    let containers = object["spec"]["template"]["spec"]["containers"]
        .as_array()
        .unwrap();
    let names: Vec<&Value> = containers
        .iter()
        .map(|container| &container["name"])
        .collect();
    assert_eq!(names, ["c", "b", "a"]);
}

#[test]
fn the_oldest_update_entries_are_merged_if_there_are_too_many() {
    let (mut object, mut managers) = apply_all(&[("one", deployment(json!({"replicas": 0})))]);
    for number in 0..30 {
        let mut next = object.clone();
        next["metadata"]["labels"][format!("l{number}")] = json!("x");
        managers.update(
            &object,
            &next,
            deployment_type(),
            writer(&format!("m{number}")),
        );
        object = next;
    }
    let entries = managers.to_json();
    // There is one `Apply` entry, and the maximum of ten `Update` entries.
    assert_eq!(entries.as_array().unwrap().len(), 11);
    assert!(entries.to_string().contains("ancient-changes"));
}

/// A regression test: the suite `same-answers` found that Kagero differed from Kubernetes for an empty string and an empty list.
#[test]
fn a_manager_owns_the_empty_strings_and_lists_that_it_applies() {
    let config =
        with_containers(json!([{"name": "a", "env": [{"name": "e", "value": ""}], "command": []}]));
    let (_, managers) = apply_all(&[("m", config)]);
    let container = json!({".": {}, "f:name": {}, "f:command": {}, "f:env": {
        r#"k:{"name":"e"}"#: {".": {}, "f:name": {}, "f:value": {}}}});
    let owned = managers.to_json();
    let owned = &owned[0]["fieldsV1"]["f:spec"]["f:template"]["f:spec"]["f:containers"];
    assert_eq!(owned[r#"k:{"name":"a"}"#], container);
}

#[test]
fn the_key_of_an_item_without_a_name_is_the_empty_name() {
    let secrets = json!([{"name": "a"}, {}]);
    let spec = json!({"template": {"spec": {"imagePullSecrets": secrets}}});
    let (_, managers) = apply_all(&[("m", deployment(spec))]);
    let owned = managers.to_json();
    let owned = &owned[0]["fieldsV1"]["f:spec"]["f:template"]["f:spec"]["f:imagePullSecrets"];
    assert_eq!(owned[r#"k:{"name":""}"#], json!({}));
}

#[test]
fn an_update_owns_the_maps_that_it_adds() {
    let (object, mut managers) = apply_all(&[("one", deployment(json!({"replicas": 1})))]);
    let mut labelled = object.clone();
    labelled["metadata"]["labels"] = json!({"a": "x"});
    managers.update(&object, &labelled, deployment_type(), writer("two"));
    let added = json!({"f:metadata": {"f:labels": {".": {}, "f:a": {}}}});
    assert_eq!(managers.to_json()[1]["fieldsV1"], added);
    let mut with_second_label = labelled.clone();
    with_second_label["metadata"]["labels"]["b"] = json!("x");
    managers.update(
        &labelled,
        &with_second_label,
        deployment_type(),
        writer("three"),
    );
    let added = json!({"f:metadata": {"f:labels": {"f:b": {}}}});
    assert_eq!(managers.to_json()[1]["fieldsV1"], added);
}

#[test]
#[expect(deprecated, reason = "it was released")]
fn a_status_written_before_the_first_apply_has_an_owner() {
    let initial_object = deployment(json!({"replicas": 1}));
    let mut object = initial_object.clone();
    object["status"] = json!({"replicas": 1});
    let config = json!({"apiVersion": "apps/v1", "kind": "Deployment", "status": {"replicas": 2}});
    let apply_with_initial = |initial_object: &Value| {
        let no_fields = FieldSet::default();
        let mut managers = Managers::before_first_apply(
            &object,
            Some(initial_object),
            &no_fields,
            deployment_type(),
            "apps/v1",
        );
        let writer = Writer {
            subresource: "status",
            ..writer("m")
        };
        managers.apply(&object, &config, deployment_type(), writer, NO_FORCE)
    };
    let owner = r#""before-first-apply" with subresource "status" using apps/v1"#;
    assert_eq!(
        apply_with_initial(&initial_object).unwrap_err()[0].owner,
        owner
    );
    // A status that still has its initial value has no owner, so there is no conflict.
    assert_eq!(
        apply_with_initial(&object).unwrap()["status"],
        config["status"]
    );
}

#[test]
fn items_of_other_managers_keep_their_position_between_common_items() {
    // Each letter is the name of one container.
    let config_with =
        |names: &str| with_containers(names.chars().map(|name| json!({"name": name})).collect());
    for (before, config, expected) in [
        ("abc", "cb", "acb"),
        ("abcd", "dxb", "acdxb"),
        ("ab", "xa", "xab"),
        ("", "ba", "ba"),
    ] {
        let (object, _) = apply_all(&[("one", config_with(before)), ("two", config_with(config))]);
        let containers = object["spec"]["template"]["spec"]["containers"]
            .as_array()
            .unwrap();
        let found: String = containers
            .iter()
            .filter_map(|container| container["name"].as_str())
            .collect();
        assert_eq!(found, expected, "{before} and {config}");
    }
}

fn arbitrary_deployment() -> impl Strategy<Value = Value> {
    let container = (
        0..4_usize,
        prop::option::of(0..3_i32),
        prop::option::of(0..2_i32),
    )
        .prop_map(|(name, image, env_value)| {
            let name = ["a", "b", "c", "d"][name];
            let mut container = json!({ "name": name });
            if let Some(image) = image {
                container["image"] = json!(image.to_string());
            }
            if let Some(env_value) = env_value {
                container["env"] = json!([{"name": "e", "value": env_value.to_string()}]);
            }
            container
        });
    let containers = prop::collection::vec(container, 0..4).prop_map(|mut containers| {
        let mut seen = std::collections::BTreeSet::new();
        containers.retain(|container| seen.insert(container["name"].to_string()));
        containers
    });
    (containers, prop::option::of(0..3_i32)).prop_map(|(containers, replicas)| {
        let mut spec = json!({});
        if !containers.is_empty() {
            spec["template"] = json!({"spec": {"containers": containers}});
        }
        if let Some(replicas) = replicas {
            spec["replicas"] = json!(replicas);
        }
        deployment(spec)
    })
}

/// Copies a value without the fields that are null or `{}`. In built-in kinds, such a field equals an absent field.
fn without_empty(value: &Value) -> Value {
    match value {
        Value::Object(members) => {
            let members = members
                .iter()
                .map(|(name, value)| (name.clone(), without_empty(value)));
            let is_non_empty =
                |(_, value): &(String, Value)| !value.is_null() && *value != json!({});
            Value::Object(members.filter(is_non_empty).collect())
        }
        Value::Array(items) => items.iter().map(without_empty).collect(),
        other => other.clone(),
    }
}

proptest! {
    #[test]
    fn a_creator_owns_what_an_update_from_nothing_gives(mut object in arbitrary_deployment(), key in "[a\"/]{0,3}") {
        object["metadata"]["labels"] = json!({ key.clone(): "" });
        object["metadata"]["finalizers"] = json!([key, "a", "b"]);
        let mut managers = Managers::default();
        managers.update(&Value::Null, &object, deployment_type(), writer("m"));
        let json = creator_json(&object, &[], deployment_type(), writer("m")).unwrap();
        prop_assert_eq!(String::from_utf8(json).unwrap(), managers.to_json().to_string());
    }

    /// After any sequence of applies, the object contains the whole last configuration, and no manager owns a field
    /// that does not exist. Applying the last configuration again changes nothing.
    #[test]
    fn the_object_contains_the_last_applied_configuration(configs in prop::collection::vec((0..3_usize, arbitrary_deployment()), 1..8)) {
        let (mut object, mut managers) = (Value::Null, Managers::default());
        for (manager, config) in configs {
            let manager = ["one", "two", "three"][manager];
            let mut applied = managers.apply(&object, &config, deployment_type(), writer(manager), FORCE).unwrap();
            object = without_empty(&applied);
            deployment_type().add_zero_values(&mut applied);
            let all_fields = fields_of(&applied, deployment_type()).with_declared_parents(deployment_type());
            let merged = merge(&object, &config, deployment_type());
            prop_assert_eq!(&without_empty(&merged), &object);
            let no_fields = FieldSet::default();
            for entry in managers.to_json().as_array().unwrap() {
                prop_assert_eq!(FieldSet::read(&entry["fieldsV1"]).without(&all_fields), no_fields.clone());
            }
            let managers_before = managers.clone();
            let reapplied = managers.apply(&object, &config, deployment_type(), writer(manager), NO_FORCE).unwrap();
            prop_assert_eq!(&without_empty(&reapplied), &object);
            prop_assert_eq!(&managers, &managers_before);
        }
    }
}

#[test]
fn conflicts_are_limited_in_number_and_in_length() {
    let config = |value: &str| {
        let labels = (0..3_000).map(|n| (format!("k{n}"), json!(value)));
        let labels: serde_json::Map<_, _> = labels.collect();
        deployment(json!({"template": {"metadata": {"labels": labels}}}))
    };
    let long_name = "m".repeat(10_000);
    let (object, mut managers) = apply_all(&[(long_name.as_str(), config("a"))]);
    let result = managers.apply(
        &object,
        &config("b"),
        deployment_type(),
        writer("two"),
        NO_FORCE,
    );
    let conflicts = result.unwrap_err();
    assert_eq!(conflicts.len(), 1_000);
    assert!(conflicts[0].owner.len() < 2_000);
}
