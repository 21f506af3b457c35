//! Tests custom resources: their definitions and their objects.

use actix_web::test::TestRequest;
use kagero_test_support::client::{
    Answer, Api, TABLE, WatchStream, event, get, get_with_accept, names, patch, post, send, start,
};
use serde_json::{Value, json};

use crate::fixtures::custom::{CRON_TABS, DEFINITIONS, cron_tab, definition, schema};

const MERGE: &str = "application/merge-patch+json";
const AGGREGATED: &str = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";

async fn create_crd(api: &impl Api, definition: &Value) -> Value {
    let created = post(api, DEFINITIONS, definition).await;
    assert_eq!(created.code, 201, "{}", created.text());
    created.json()
}

fn condition_status<'a>(object: &'a Value, name: &str) -> &'a Value {
    let conditions = object["status"]["conditions"].as_array().unwrap();
    &conditions.iter().find(|c| c["type"] == name).unwrap()["status"]
}

/// A new definition is established at once. While it is being deleted, no objects of its kind can be created.
#[actix_web::test]
async fn a_definition_is_established_at_once_and_refuses_objects_while_it_is_deleted() {
    let (_backend, api) = start().await;
    get(&api, CRON_TABS).await.assert_fails(404, "NotFound");
    let crd = create_crd(&api, &definition(&schema())).await;
    assert_eq!(condition_status(&crd, "Established"), "True");
    assert_eq!(condition_status(&crd, "NamesAccepted"), "True");
    assert_eq!(crd["status"]["storedVersions"], json!(["v1"]));
    assert_eq!(crd["status"]["acceptedNames"]["listKind"], "CronTabList");

    let created = post(&api, CRON_TABS, &cron_tab("a", &json!({}))).await;
    assert_eq!(created.code, 201, "{}", created.text());
    let uri = format!("{DEFINITIONS}/crontabs.stable.example.com");
    let deleted = send(&api, TestRequest::delete().uri(&uri)).await.json();
    assert_eq!(condition_status(&deleted, "Terminating"), "True");
    post(&api, CRON_TABS, &cron_tab("b", &json!({})))
        .await
        .assert_fails(405, "MethodNotAllowed");
    // In a real cluster, a controller deletes the objects and then removes the definition's finalizer.
    let deletion = TestRequest::delete().uri(&format!("{CRON_TABS}/a"));
    assert_eq!(send(&api, deletion).await.code, 200);
    let remove_finalizers = json!({"metadata": {"finalizers": null}});
    patch(&api, &uri, MERGE, &remove_finalizers).await;
    get(&api, &uri).await.assert_fails(404, "NotFound");
    get(&api, CRON_TABS).await.assert_fails(404, "NotFound");
}

#[actix_web::test]
async fn discovery_lists_built_in_and_custom_kinds() {
    let (_backend, api) = start().await;
    for kind in kagero::resource::kinds::registry::kinds() {
        let root = if kind.group.is_empty() {
            "/api"
        } else {
            "/apis"
        };
        let discovery = get_with_accept(&api, root, AGGREGATED).await;
        let resource = format!(r#""resource":{:?}"#, kind.plural);
        assert!(discovery.text().contains(&resource), "{}", kind.plural);
    }
    let groups = get(&api, "/apis").await.json().to_string();
    assert!(groups.contains("apiextensions.k8s.io") && !groups.contains("stable.example.com"));
    let list = get(&api, "/apis/apiextensions.k8s.io/v1").await.json();
    assert_eq!(list["resources"][0]["name"], "customresourcedefinitions");

    create_crd(&api, &definition(&schema())).await;
    let list = get(&api, "/apis/stable.example.com/v1").await.json();
    assert_eq!(list["resources"][0]["shortNames"], json!(["ct"]));
    assert_eq!(list["resources"][0]["categories"], json!(["all"]));
    assert_eq!(list["resources"][1]["name"], "crontabs/status");
    assert_eq!(list["resources"][1]["kind"], "CronTab");
    assert_eq!(
        get(&api, "/apis/stable.example.com").await.json()["preferredVersion"]["version"],
        "v1"
    );
    let discovery = get_with_accept(&api, "/apis", AGGREGATED).await.json();
    let items = discovery["items"].as_array().unwrap();
    let group_entry = items
        .iter()
        .find(|item| item["metadata"]["name"] == "stable.example.com")
        .unwrap();
    let resource = &group_entry["versions"][0]["resources"][0];
    assert_eq!(resource["responseKind"]["kind"], "CronTab");
    assert_eq!(
        resource["subresources"][1]["responseKind"]["group"],
        "autoscaling"
    );
}

#[actix_web::test]
async fn objects_are_defaulted_pruned_and_validated() {
    let (_backend, api) = start().await;
    create_crd(&api, &definition(&schema())).await;
    let spec = json!({"unknown": 1, "extra": {"kept": {"a": 1}}, "port": "http", "image": null});
    let created = post(&api, CRON_TABS, &cron_tab("a", &spec)).await;
    assert_eq!(
        created.header("warning"),
        r#"299 - "unknown field \"spec.unknown\"""#
    );
    let created = created.json();
    let expected = json!({"cronSpec": "* * * * */5", "replicas": 1, "extra": {"kept": {"a": 1}}, "port": "http"});
    assert_eq!(created["spec"], expected);
    assert_eq!(created["metadata"]["generation"], 1);
    assert_eq!(get(&api, &format!("{CRON_TABS}/a")).await.json(), created);

    let invalid =
        json!({"replicas": 20, "color": "green", "cronSpec": "now", "image": 7, "port": 1.5});
    let refused = post(&api, CRON_TABS, &cron_tab("b", &invalid))
        .await
        .assert_fails(422, "Invalid");
    let causes = refused["details"]["causes"].as_array().unwrap();
    let reported: Vec<&str> = causes
        .iter()
        .map(|cause| cause["message"].as_str().unwrap())
        .collect();
    let expected = [
        r#"Unsupported value: "green": supported values: "red", "blue""#,
        r#"Invalid value: "now": spec.cronSpec in body should match '^(\d+|\*)(/\d+)?(\s+(\d+|\*)(/\d+)?){4}$'"#,
        r#"Invalid value: "integer": spec.image in body must be of type string: "integer""#,
        r#"Invalid value: "number": spec.port in body must be of type integer,string: "number""#,
        "Invalid value: 20: spec.replicas in body should be less than or equal to 10",
    ];
    assert_eq!(reported, expected);
    let empty = json!({"metadata": {"name": "c"}});
    let refused = post(&api, CRON_TABS, &empty)
        .await
        .assert_fails(422, "Invalid");
    let message = r#"CronTab.stable.example.com "c" is invalid: spec: Required value"#;
    assert_eq!(refused["message"], message);
}

/// Sends a server-side apply request as the field manager `manager`.
async fn apply(api: &impl Api, uri: &str, manager: &str, body: &str) -> Answer {
    let separator = if uri.contains('?') { '&' } else { '?' };
    let uri = format!("{uri}{separator}fieldManager={manager}");
    let request = TestRequest::patch().uri(&uri).set_payload(body.to_owned());
    let content_type = ("content-type", "application/apply-patch+yaml");
    send(api, request.insert_header(content_type)).await
}

/// Conformance: `strict-cr-valid`, `strict-cr-unknown-field`, `strict-cr-duplicate-field`.
/// Conformance: `strict-cr-unknown-metadata`.
#[actix_web::test]
async fn strict_validation_refuses_only_objects_with_unknown_or_duplicate_fields() {
    let (_backend, api) = start().await;
    create_crd(&api, &definition(&schema())).await;
    let strict_uri = format!("{CRON_TABS}/a?fieldValidation=Strict");
    let embedded = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p", "odd": 1}, "spec": {"x": 1}});
    let mut object = cron_tab("a", &json!({"unknown": 1, "template": embedded}));
    object["metadata"]["strange"] = json!(1);
    // Kubernetes reads a map in random order, and stops at its first unknown field.
    for (left_out, named) in [
        ("template", "spec.unknown"),
        ("unknown", "spec.template.metadata.odd"),
    ] {
        let mut object = object.clone();
        object["spec"].as_object_mut().unwrap().remove(left_out);
        let refused = apply(&api, &strict_uri, "m", &object.to_string()).await;
        // Kubernetes answers 500.
        assert!(matches!(refused.code, 400 | 500), "{}", refused.text());
        let refused = refused.json();
        let message = refused["message"].as_str().unwrap();
        for field in [named, "metadata.strange"] {
            assert!(
                message.contains(&format!(" .{field}: field not declared in schema")),
                "{message}"
            );
        }
    }
    let duplicated = "apiVersion: stable.example.com/v1\nkind: CronTab\nspec: {cronSpec: '* * * * *', extra: {a: 1, a: 2}}\nmetadata: {name: a}";
    let refused = apply(&api, &strict_uri, "m", duplicated).await;
    let refused = refused.assert_fails(400, "BadRequest");
    assert!(
        refused["message"]
            .as_str()
            .unwrap()
            .contains(r#"line 3: key "a" already set in map"#)
    );
    let object = cron_tab("a", &json!({}));
    let created = apply(&api, &strict_uri, "m", &object.to_string()).await;
    assert_eq!(created.code, 201);
}

/// Conformance: `strict-cr-no-schema`.
#[actix_web::test]
async fn strict_validation_accepts_any_field_if_the_schema_preserves_unknown_fields() {
    let (_backend, api) = start().await;
    let open_schema = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
    create_crd(&api, &definition(&open_schema)).await;
    let strict_uri = format!("{CRON_TABS}/a?fieldValidation=Strict");
    let object = cron_tab("a", &json!({"whatever": {"b": [1]}}));
    let answer = apply(&api, &strict_uri, "m", &object.to_string()).await;
    assert_eq!(
        (answer.code, &answer.json()["spec"]),
        (201, &object["spec"])
    );
}

#[actix_web::test]
async fn server_side_apply_tracks_the_owner_of_each_field() {
    let (_backend, api) = start().await;
    create_crd(&api, &definition(&schema())).await;
    let uri = format!("{CRON_TABS}/a");
    let first = cron_tab("a", &json!({"replicas": 2, "image": "i"})).to_string();
    let created = apply(&api, &uri, "one", &first).await;
    assert_eq!(created.code, 201, "{}", created.text());
    let owner = &created.json()["metadata"]["managedFields"][0];
    let fields = json!({"f:spec": {"f:cronSpec": {}, "f:image": {}, "f:replicas": {}}});
    assert_eq!(
        (&owner["manager"], &owner["fieldsV1"]),
        (&json!("one"), &fields)
    );
    let again = apply(&api, &uri, "one", &first).await.json();
    assert_eq!(again, created.json(), "reapplying should change nothing");

    let other =
        json!({"apiVersion": "stable.example.com/v1", "kind": "CronTab", "spec": {"replicas": 3}})
            .to_string();
    let refused = apply(&api, &uri, "two", &other)
        .await
        .assert_fails(409, "Conflict");
    let message = r#"Apply failed with 1 conflict: conflict with "one": .spec.replicas"#;
    assert_eq!(refused["message"], message);
    let cause = json!({"reason": "FieldManagerConflict", "message": r#"conflict with "one""#, "field": ".spec.replicas"});
    assert_eq!(refused["details"]["causes"], json!([cause]));
    let forced = apply(&api, &format!("{uri}?force=true"), "two", &other)
        .await
        .json();
    assert_eq!(forced["spec"]["replicas"], 3);
    let reduced = apply(&api, &uri, "one", &cron_tab("a", &json!({})).to_string())
        .await
        .json();
    assert_eq!(
        reduced["spec"],
        json!({"cronSpec": "* * * * */5", "replicas": 3})
    );
    let merged = patch(&api, &uri, MERGE, &json!({"spec": {"color": "red"}}))
        .await
        .json();
    let managers = merged["metadata"]["managedFields"].as_array().unwrap();
    assert_eq!(managers.len(), 3, "{managers:?}");
    let reset = json!([{"op": "replace", "path": "/metadata/managedFields", "value": [{}]}]);
    let reset = patch(&api, &uri, "application/json-patch+json", &reset)
        .await
        .json();
    assert_eq!(reset["metadata"]["managedFields"], Value::Null);
}

#[actix_web::test]
async fn server_side_apply_works_for_built_in_kinds() {
    let (_backend, api) = start().await;
    let uri = "/api/v1/namespaces/default/configmaps/c";
    let config = |data: &str| {
        format!("apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: c}}\ndata: {data}")
    };
    assert_eq!(
        apply(&api, uri, "one", &config("{a: x, b: x}")).await.code,
        201
    );
    apply(&api, uri, "two", &config("{b: x, c: x}")).await;
    let remaining = apply(&api, uri, "one", &config("{a: z}")).await.json();
    assert_eq!(remaining["data"], json!({"a": "z", "b": "x", "c": "x"}));
}

#[actix_web::test]
async fn cel_validation_rules_are_enforced() {
    let (_backend, api) = start().await;
    let mut schema = schema();
    schema["properties"]["spec"]["x-kubernetes-validations"] = json!([
        {"rule": "!has(self.image) || self.image != 'bad'", "message": "no bad images"},
        {"rule": "self.cronSpec == oldSelf.cronSpec", "fieldPath": ".cronSpec", "reason": "FieldValueForbidden",
            "messageExpression": "'it was ' + oldSelf.cronSpec"},
    ]);
    create_crd(&api, &definition(&schema)).await;
    let refused = post(&api, CRON_TABS, &cron_tab("a", &json!({"image": "bad"})))
        .await
        .assert_fails(422, "Invalid");
    let cause = &refused["details"]["causes"][0];
    assert_eq!(
        (&cause["field"], &cause["message"]),
        (
            &json!("spec"),
            &json!(r#"Invalid value: "object": no bad images"#)
        )
    );
    assert_eq!(
        post(&api, CRON_TABS, &cron_tab("a", &json!({}))).await.code,
        201
    );
    let other = json!({"spec": {"cronSpec": "1 * * * *"}});
    let refused = patch(&api, &format!("{CRON_TABS}/a"), MERGE, &other)
        .await
        .assert_fails(422, "Invalid");
    let message = r#"CronTab.stable.example.com "a" is invalid: spec.cronSpec: Forbidden: it was * * * * */5"#;
    assert_eq!(refused["message"], message);
}

#[actix_web::test]
async fn the_answer_to_a_create_has_the_default_status() {
    let (_backend, api) = start().await;
    let mut schema = schema();
    schema["properties"]["status"]["default"] = json!({"replicas": -1});
    create_crd(&api, &definition(&schema)).await;
    let mut object = cron_tab("a", &json!({}));
    object["status"] = json!({"replicas": 5});
    let created = post(&api, CRON_TABS, &object).await.json();
    assert_eq!(created["status"], json!({"replicas": -1}));
}

#[actix_web::test]
async fn an_unknown_keyword_of_a_schema_is_reported_and_dropped() {
    let (_backend, api) = start().await;
    let mut schema = schema();
    schema["properties"]["status"]["requird"] = json!(["replicas"]);
    let strict_uri = format!("{DEFINITIONS}?fieldValidation=Strict");
    let refused = post(&api, &strict_uri, &definition(&schema)).await;
    refused.assert_fails(400, "BadRequest");
    let created = post(&api, DEFINITIONS, &definition(&schema)).await;
    let warning = created.header("warning").to_owned();
    assert!(warning.contains("properties.status.requird"), "{warning}");
    let stored = created.json()["spec"]["versions"][0]["schema"]["openAPIV3Schema"].take();
    assert_eq!(stored, self::schema());
}

/// Conformance: `crd-openapi-no-schema`.
#[actix_web::test]
async fn a_kind_that_allows_any_fields_is_only_an_object_in_openapi_v2() {
    let (_backend, api) = start().await;
    let open_schema = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
    create_crd(&api, &definition(&open_schema)).await;
    let document = get(&api, "/openapi/v2").await.json();
    let kind = json!({"group": "stable.example.com", "version": "v1", "kind": "CronTab"});
    assert_eq!(
        document["definitions"]["com.example.stable.v1.CronTab"],
        json!({"type": "object", "x-kubernetes-group-version-kind": [kind]})
    );
}

/// Conformance: `crd-openapi-schema`.
#[actix_web::test]
async fn openapi_describes_the_fields_that_all_kinds_have() {
    let (_backend, api) = start().await;
    create_crd(&api, &definition(&schema())).await;
    let document = get(&api, "/openapi/v3/apis/stable.example.com/v1")
        .await
        .json();
    let schemas = &document["components"]["schemas"];
    let fields = &schemas["com.example.stable.v1.CronTab"]["properties"];
    let metadata = &schemas["io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta"]["properties"];
    for (field, start) in [
        (&fields["apiVersion"], "APIVersion defines"),
        (&fields["kind"], "Kind is a string"),
        (&fields["metadata"], "Standard object's metadata"),
        (
            &metadata["creationTimestamp"],
            "CreationTimestamp is a timestamp",
        ),
    ] {
        let description = field["description"].as_str().unwrap_or_default();
        assert!(description.starts_with(start), "{field}");
    }
}

/// Conformance: `crd-openapi-many-groups`, `crd-openapi-many-kinds`, `crd-openapi-many-versions`.
#[actix_web::test]
async fn openapi_has_a_schema_for_each_custom_kind_in_each_group_and_version() {
    let (_backend, api) = start().await;
    for (group, kind, version) in [
        ("a.example.com", "Frog", "v1"),
        ("a.example.com", "Newt", "v1"),
        ("b.example.com", "Frog", "v1"),
        ("a.example.com", "Toad", "v2"),
    ] {
        let mut other = definition(&schema());
        let plural = format!("{}s", kind.to_lowercase());
        other["metadata"]["name"] = json!(format!("{plural}.{group}"));
        other["spec"]["group"] = json!(group);
        other["spec"]["names"] = json!({"plural": plural, "kind": kind});
        other["spec"]["versions"][0]["name"] = json!(version);
        create_crd(&api, &other).await;
        let document = get(&api, &format!("/openapi/v3/apis/{group}/{version}"))
            .await
            .json();
        let reversed_group: Vec<&str> = group.rsplit('.').collect();
        let name = format!("{}.{version}.{kind}", reversed_group.join("."));
        assert!(
            document["components"]["schemas"][&name]["properties"]["spec"].is_object(),
            "{name}"
        );
    }
    let document = get(&api, "/openapi/v3/apis/a.example.com/v1").await.json();
    for kind in ["Frog", "Newt"] {
        assert!(document["components"]["schemas"][format!("com.example.a.v1.{kind}")].is_object());
    }
}

/// The `status` subresource of a definition can be patched, and so can `status` and `scale` of a custom object.
#[actix_web::test]
async fn crd_status() {
    let (_backend, api) = start().await;
    create_crd(&api, &definition(&schema())).await;
    let uri = format!("{DEFINITIONS}/crontabs.stable.example.com/status");
    let mut conditions = get(&api, &uri).await.json()["status"]["conditions"].clone();
    let added = json!({"type": "Mine", "status": "True", "reason": "r", "message": "m"});
    conditions.as_array_mut().unwrap().push(added);
    let status_patch = json!({"status": {"conditions": conditions}});
    patch(&api, &uri, MERGE, &status_patch).await;
    let crd = get(&api, &uri).await.json();
    assert_eq!(condition_status(&crd, "Mine"), "True");

    let mut object = cron_tab("a", &json!({"replicas": 2}));
    object["status"] = json!({"replicas": 7});
    let created = post(&api, CRON_TABS, &object).await.json();
    assert!(
        created["status"].is_null(),
        "only the status subresource writes the status"
    );
    let uri = format!("{CRON_TABS}/a");
    let status = json!({"status": {"replicas": 1}, "spec": {"replicas": 9}});
    let reported = patch(&api, &format!("{uri}/status"), MERGE, &status)
        .await
        .json();
    assert_eq!(
        (
            &reported["status"]["replicas"],
            &reported["spec"]["replicas"]
        ),
        (&json!(1), &json!(2))
    );
    assert_eq!(reported["metadata"]["generation"], 1);
    let scale_uri = format!("{uri}/scale");
    let scaled = patch(&api, &scale_uri, MERGE, &json!({"spec": {"replicas": 3}}))
        .await
        .json();
    assert_eq!(
        (&scaled["kind"], &scaled["spec"]["replicas"]),
        (&json!("Scale"), &json!(3))
    );
    assert_eq!(get(&api, &scale_uri).await.json()["status"]["replicas"], 1);
    assert_eq!(get(&api, &uri).await.json()["metadata"]["generation"], 2);
    let refused = patch(&api, &scale_uri, MERGE, &json!({"spec": {"replicas": 30}})).await;
    refused.assert_fails(422, "Invalid");
    let strategic = "application/strategic-merge-patch+json";
    patch(&api, &uri, strategic, &json!({"spec": {}}))
        .await
        .assert_fails(415, "UnsupportedMediaType");
}

/// Conformance: `crd-instance-watch`.
#[actix_web::test]
async fn a_watch_for_one_name_gets_only_the_events_of_that_object() {
    let (_backend, api) = start().await;
    create_crd(&api, &definition(&schema())).await;
    let watch = |name: &str| format!("{CRON_TABS}?watch=true&fieldSelector=metadata.name={name}");
    let mut watch_a = WatchStream::open(&api, &watch("a")).await;
    let mut watch_b = WatchStream::open(&api, &watch("b")).await;
    for name in ["a", "b"] {
        post(&api, CRON_TABS, &cron_tab(name, &json!({}))).await;
        let uri = format!("{CRON_TABS}/{name}");
        patch(&api, &uri, MERGE, &json!({"spec": {"replicas": 2}})).await;
        send(&api, TestRequest::delete().uri(&uri)).await;
    }
    for (stream, name) in [(&mut watch_a, "a"), (&mut watch_b, "b")] {
        for event_type in ["ADDED", "MODIFIED", "DELETED"] {
            assert_eq!(stream.event().await, event(event_type, name));
        }
    }
}

#[actix_web::test]
async fn tables_have_the_columns_of_the_definition() {
    let (_backend, api) = start().await;
    create_crd(&api, &definition(&schema())).await;
    post(&api, CRON_TABS, &cron_tab("a", &json!({"color": "red"}))).await;
    post(&api, CRON_TABS, &cron_tab("b", &json!({"color": "blue"}))).await;
    let table = get_with_accept(&api, CRON_TABS, TABLE).await.json();
    let columns = table["columnDefinitions"].as_array().unwrap();
    let columns: Vec<&Value> = columns.iter().map(|column| &column["name"]).collect();
    assert_eq!(columns, ["Name", "Spec", "Replicas"]);
    assert_eq!(table["rows"][0]["cells"], json!(["a", "* * * * */5", 1]));
    let red = get(&api, &format!("{CRON_TABS}?fieldSelector=spec.color%3Dred"))
        .await
        .json();
    assert_eq!(
        (names(&red), &red["kind"]),
        (vec!["a".to_owned()], &json!("CronTabList"))
    );
    let unknown = get(&api, &format!("{CRON_TABS}?fieldSelector=spec.image%3Dx")).await;
    unknown.assert_fails(400, "BadRequest");
}

/// A new default is shown when an old object is read, but is stored only in objects that are written later.
#[actix_web::test]
async fn crd_defaulting() {
    let (_backend, api) = start().await;
    create_crd(&api, &definition(&schema())).await;
    post(&api, CRON_TABS, &cron_tab("old", &json!({}))).await;
    let uri = format!("{DEFINITIONS}/crontabs.stable.example.com");
    let mut versions = get(&api, &uri).await.json()["spec"]["versions"].clone();
    let image_pointer = "/0/schema/openAPIV3Schema/properties/spec/properties/image";
    versions.pointer_mut(image_pointer).unwrap()["default"] = json!("busybox");
    let set_versions = async |versions: &Value| {
        let changed = patch(&api, &uri, MERGE, &json!({"spec": {"versions": versions}})).await;
        assert_eq!(changed.code, 200, "{}", changed.text());
    };
    set_versions(&versions).await;
    post(&api, CRON_TABS, &cron_tab("new", &json!({}))).await;
    let image_of = async |name: &str| {
        get(&api, &format!("{CRON_TABS}/{name}")).await.json()["spec"]["image"].clone()
    };
    assert_eq!(
        (image_of("old").await, image_of("new").await),
        (json!("busybox"), json!("busybox"))
    );
    versions
        .pointer_mut(image_pointer)
        .unwrap()
        .as_object_mut()
        .unwrap()
        .remove("default");
    set_versions(&versions).await;
    assert_eq!(
        (image_of("old").await, image_of("new").await),
        (Value::Null, json!("busybox"))
    );
}

/// Conformance: `crd-openapi-rename-version`, `crd-openapi-unserve-version`.
#[actix_web::test]
async fn openapi_is_updated_when_a_version_is_renamed_or_no_longer_served() {
    let (_backend, api) = start().await;
    let mut crd = definition(&schema());
    let mut second = crd["spec"]["versions"][0].clone();
    (second["name"], second["storage"]) = (json!("v2"), json!(false));
    crd["spec"]["versions"].as_array_mut().unwrap().push(second);
    create_crd(&api, &crd).await;
    post(&api, CRON_TABS, &cron_tab("a", &json!({}))).await;
    let list_in_v2 = get(&api, &CRON_TABS.replace("v1", "v2")).await.json();
    assert_eq!(
        list_in_v2["items"][0]["apiVersion"],
        "stable.example.com/v2"
    );
    let paths = async || {
        get(&api, "/openapi/v3").await.json()["paths"]
            .as_object()
            .unwrap()
            .keys()
            .cloned()
            .collect::<Vec<_>>()
    };
    let is_published = async |version: &str| {
        let document = get(&api, "/openapi/v2").await.json();
        let name = format!("com.example.stable.{version}.CronTab");
        let is_in_v2 = document["definitions"][name].is_object();
        let path = format!("apis/stable.example.com/{version}");
        // Kubernetes' index of OpenAPI v3 does not follow a renamed version.
        assert!(
            kagero_test_support::remote::is_chosen() || paths().await.contains(&path) == is_in_v2
        );
        is_in_v2
    };
    assert!(is_published("v1").await && is_published("v2").await);
    let document = get(&api, "/openapi/v3/apis/stable.example.com/v2")
        .await
        .json();
    let crontab_schema = &document["components"]["schemas"]["com.example.stable.v2.CronTab"];
    assert_eq!(
        crontab_schema["properties"]["spec"]["properties"]["image"]["description"],
        "What runs."
    );
    let uri = format!("{DEFINITIONS}/crontabs.stable.example.com");
    let rename = json!([{"op": "replace", "path": "/spec/versions/1/name", "value": "v3"}]);
    patch(&api, &uri, "application/json-patch+json", &rename).await;
    assert!(is_published("v1").await && !is_published("v2").await && is_published("v3").await);
    let unserve = json!([{"op": "replace", "path": "/spec/versions/1/served", "value": false}]);
    patch(&api, &uri, "application/json-patch+json", &unserve).await;
    assert!(is_published("v1").await && !is_published("v3").await);
}

/// Definitions can be listed and deleted with a label selector.
#[actix_web::test]
async fn crd_list_delete_by_label() {
    let (_backend, api) = start().await;
    for (plural, label) in [("frogs", "x"), ("newts", "x"), ("toads", "y")] {
        let mut other = definition(&schema());
        let kind = plural.to_uppercase();
        other["metadata"] =
            json!({"name": format!("{plural}.stable.example.com"), "labels": {"l": label}});
        other["spec"]["names"] =
            json!({"plural": plural, "singular": kind.to_lowercase() + "x", "kind": kind});
        create_crd(&api, &other).await;
    }
    let selector_uri = format!("{DEFINITIONS}?labelSelector=l%3Dx");
    assert_eq!(names(&get(&api, &selector_uri).await.json()).len(), 2);
    let deletion = TestRequest::delete().uri(&selector_uri);
    assert_eq!(send(&api, deletion).await.code, 200);
    for item in get(&api, DEFINITIONS).await.json()["items"]
        .as_array()
        .unwrap()
    {
        let is_deleted = !item["metadata"]["deletionTimestamp"].is_null();
        assert_eq!(is_deleted, item["metadata"]["labels"]["l"] == "x", "{item}");
    }
}

#[actix_web::test]
async fn the_refusal_of_an_invalid_definition_lists_the_invalid_fields() {
    let (_backend, api) = start().await;
    let mut invalid = definition(&json!({"type": "object", "properties": {
        "a": {"type": "strin"}, "b": {}, "c": {"type": "array"}, "d": {"type": "string", "pattern": "("},
        "e": {"type": "object", "anyOf": [{"properties": {"x": {"type": "string"}}}]}, "f": {"$ref": "#/x"},
    }}));
    invalid["metadata"]["name"] = json!("other");
    let refused = post(&api, DEFINITIONS, &invalid)
        .await
        .assert_fails(422, "Invalid");
    let causes = refused["details"]["causes"].as_array().unwrap();
    let fields: Vec<&str> = causes
        .iter()
        .map(|cause| cause["field"].as_str().unwrap())
        .collect();
    let schema = "spec.versions[0].schema.openAPIV3Schema.properties";
    let expected = [
        "metadata.name".to_owned(),
        format!("{schema}[a].type"),
        format!("{schema}[a].type"),
        format!("{schema}[b].type"),
        format!("{schema}[c].items"),
        format!("{schema}[d].pattern"),
        format!("{schema}[e].anyOf[0].properties[x].type"),
        format!("{schema}[f].$ref"),
        format!("{schema}[f].type"),
    ];
    assert_eq!(fields, expected);
}

#[actix_web::test]
async fn a_second_definition_of_the_same_kind_is_not_served() {
    let (_backend, api) = start().await;
    create_crd(&api, &definition(&schema())).await;
    let mut other = definition(&schema());
    other["metadata"]["name"] = json!("tabs.stable.example.com");
    other["spec"]["names"] = json!({"plural": "tabs", "singular": "tab", "kind": "CronTab"});
    let created = create_crd(&api, &other).await;
    assert_eq!(condition_status(&created, "NamesAccepted"), "False");
    assert_eq!(condition_status(&created, "Established"), "False");
    get(&api, &CRON_TABS.replace("crontabs", "tabs"))
        .await
        .assert_fails(404, "NotFound");
}
