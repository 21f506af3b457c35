//! Tests the warnings and errors for unsupported fields. Also tests that the table `TYPES` lists every field of the
//! schema.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::walk::look_up_type;
use super::*;
use crate::kinds::registry::{Kind, Subresource, find, kinds};
use crate::schema::{self, Type};
use crate::validate::Causes;

fn warnings(kind: &Kind, object: &Value, before: Option<&Value>) -> Vec<String> {
    let mut causes = Causes::default();
    let warnings = check(kind, object, before, &mut causes);
    assert!(causes.is_empty(), "{causes}");
    warnings
}

fn pod_warnings(spec: Value) -> Vec<String> {
    let kind = find("", "v1", "pods").unwrap();
    let mut object = json!({"spec": spec});
    (kind.rules.set_defaults)(&mut object);
    warnings(kind, &object, None)
}

fn container_warnings(mut container: Value) -> Vec<String> {
    container["name"] = json!("c");
    container["image"] = json!("i");
    pod_warnings(json!({"containers": [container]}))
}

#[test]
fn an_unsupported_field_is_named_by_its_path() {
    let devices = json!([{"devicePath": "/dev/a", "name": "v"}]);
    let cases = [
        (
            json!({"volumeDevices": devices}),
            "spec.containers[0].volumeDevices: not served by Kagero yet; ignored",
        ),
        (
            json!({"lifecycle": {"stopSignal": "SIGINT"}}),
            "spec.containers[0].lifecycle.stopSignal: not served by Kagero yet; ignored",
        ),
        (
            json!({"securityContext": {"procMount": "Unmasked"}}),
            "spec.containers[0].securityContext.procMount: not served by Kagero yet; ignored",
        ),
    ];
    for (container, expected) in cases {
        let actual = container_warnings(container);
        assert_eq!(actual.first().map(String::as_str), Some(expected));
    }
    let actual = pod_warnings(json!({
        "volumes": [
            {"name": "a", "emptyDir": {"medium": "HugePages"}},
            {"name": "b", "iscsi": {"iqn": "s", "lun": 1, "targetPortal": "p"}},
                    ],
    }));
    let paths: Vec<&str> = actual
        .iter()
        .map(|warning| warning.split(": ").next().unwrap())
        .collect();
    assert_eq!(
        paths,
        ["spec.volumes[0].emptyDir.medium", "spec.volumes[1].iscsi",]
    );
}

#[test]
fn supported_fields_and_defaults_cause_no_warning() {
    let supported_containers = [
        json!({"securityContext": {"allowPrivilegeEscalation": true, "seccompProfile": {"type": "RuntimeDefault"}}}),
        json!({"securityContext": {"runAsNonRoot": true, "runAsUser": 7}}),
        json!({"resources": {"limits": {"cpu": "1", "memory": "1Gi", "ephemeral-storage": "1Gi"}}, "stdinOnce": false}),
        json!({"resizePolicy": [{"resourceName": "cpu", "restartPolicy": "NotRequired"}]}),
        json!({"volumeMounts": [{"name": "v", "mountPath": "/v", "mountPropagation": "HostToContainer"}]}),
    ];
    for container in supported_containers {
        assert_eq!(
            container_warnings(container.clone()),
            [""; 0],
            "{container}"
        );
    }
    let spec = json!({
        "containers": [{"name": "c", "image": "i"}],
        "dnsPolicy": "ClusterFirst", "subdomain": "db", "dnsConfig": {"options": [{"name": "rotate"}]},
        "hostAliases": [{"ip": "10.0.0.1", "hostnames": ["a"]}],
        "affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {}}},
        "volumes": [{"name": "e", "emptyDir": {"medium": "Memory", "sizeLimit": "1Gi"}}, {"name": "h", "hostPath": {"path": "/"}}],
    });
    assert_eq!(pod_warnings(spec), [""; 0]);
}

#[test]
fn templates_are_checked_only_when_they_change() {
    let with_device = |image: &str| {
        let container = json!({"name": "c", "image": image, "volumeDevices": [{"name": "v"}]});
        json!({"spec": {"replicas": 1, "template": {"spec": {"containers": [container]}}}})
    };
    for plural in ["deployments", "replicasets"] {
        let kind = find("apps", "v1", plural).unwrap();
        let actual = warnings(kind, &with_device("a"), None);
        let expected =
            "spec.template.spec.containers[0].volumeDevices: not served by Kagero yet; ignored";
        assert_eq!(actual, [expected]);
        assert_eq!(
            warnings(kind, &with_device("b"), Some(&with_device("a"))),
            [expected]
        );
        let mut scaled = with_device("a");
        scaled["spec"]["replicas"] = json!(2);
        assert_eq!(warnings(kind, &scaled, Some(&with_device("a"))), [""; 0]);
    }
    let config_maps = find("", "v1", "configmaps").unwrap();
    assert!(warnings(config_maps, &with_device("a"), None).is_empty());
}

/// The types that can be the body of a request: all kinds, their subresources, and `DeleteOptions`.
fn request_body_types() -> Vec<&'static Type> {
    let mut types = vec![schema::root("v1", "DeleteOptions").unwrap()];
    // Skip kinds that are translated to another API version before they are checked.
    for kind in kinds().iter().filter(|kind| kind.translation().is_none()) {
        types.push(schema::root(&kind.api_version(), kind.kind).unwrap());
        // Kinds such as `PodExecOptions` are sent in the URL's query, not in the body.
        let has_body = |sub: &&Subresource| !sub.kind.ends_with("Options");
        for sub in kind.subresources.iter().filter(has_body) {
            let slash = if sub.group.is_empty() { "" } else { "/" };
            let version = format!("{}{slash}{}", sub.group, sub.version);
            types.push(schema::root(&version, sub.kind).unwrap());
        }
    }
    types
}

/// Compares a type's entry in the table with the type's schema, and returns the mistakes in the entry.
fn table_errors(ty: &Type, supported: &str, rows: &[FieldRow]) -> Vec<String> {
    let name = ty.short_name();
    let supported: Vec<&str> = supported.split_whitespace().collect();
    let unsupported_fields: Vec<&str> = rows
        .iter()
        .flat_map(|(names, _)| names.split(' '))
        .collect();
    let mut errors = Vec::new();
    for field in ty.fields().iter().map(|field| field.name) {
        match (
            supported.contains(&field),
            unsupported_fields.contains(&field),
        ) {
            (false, false) => errors.push(format!("{name}.{field} is not in the table")),
            (true, true) => errors.push(format!("{name}.{field} is listed twice")),
            _ => {}
        }
    }
    for field in supported.iter().chain(&unsupported_fields) {
        let first_segment = field.split('.').next().unwrap();
        if ty.field(first_segment).is_none() {
            errors.push(format!("{name} has no field {field}"));
        }
        if first_segment != *field && !supported.contains(&first_segment) {
            errors.push(format!(
                "{name}.{first_segment} is not supported, so {field} must not be listed"
            ));
        }
    }
    errors
}

#[test]
fn every_field_of_every_kind_is_supported_or_reported() {
    let mut unvisited = request_body_types();
    let (mut seen, mut errors) = (BTreeMap::new(), Vec::new());
    while let Some(ty) = unvisited.pop() {
        let name = ty.short_name();
        if let Some(other) = seen.insert(name, ty) {
            // The table cannot distinguish types with the same short name, so such types must have the same fields.
            let names = |ty: &Type| ty.fields().iter().map(|f| f.name).collect::<Vec<_>>();
            assert_eq!(names(other), names(ty), "{} and {}", other.name, ty.name);
            continue;
        }
        let (supported, rows) = look_up_type(ty);
        errors.extend(table_errors(ty, supported, rows));
        let supported = supported
            .split_whitespace()
            .filter_map(|name| ty.field(name));
        unvisited.extend(supported.filter_map(|field| field.shape.object()));
    }
    assert!(errors.is_empty(), "{}", errors.join("\n"));
    for types in TYPES {
        for (name, ..) in types {
            assert!(
                seen.contains_key(name),
                "{name} is in the table, but no request uses it"
            );
        }
        assert!(types.is_sorted_by_key(|(name, ..)| *name));
    }
}

#[test]
fn missing_duplicate_and_unknown_fields_in_the_table_are_reported() {
    let ty = schema::find("api.core.v1.Capabilities").unwrap();
    let warned: &[FieldRow] = &[("drop", Handling::Warned(When::NonEmpty))];
    assert_eq!(
        table_errors(ty, "add", &[]),
        ["Capabilities.drop is not in the table"]
    );
    assert_eq!(
        table_errors(ty, "add drop", warned),
        ["Capabilities.drop is listed twice"]
    );
    assert_eq!(
        table_errors(ty, "add drop colour", &[]),
        ["Capabilities has no field colour"]
    );
    assert_eq!(table_errors(ty, "add", warned), [""; 0]);
}

#[test]
fn a_field_that_is_unsafe_to_ignore_is_refused_and_the_error_has_its_path() {
    let localhost = json!({"type": "Localhost", "localhostProfile": "p"});
    let refused = [
        (
            json!({"resourceClaims": [{"name": "gpu"}]}),
            "spec.resourceClaims",
        ),
        (
            json!({"securityContext": {"seccompProfile": localhost}}),
            "spec.securityContext.seccompProfile.type",
        ),
        (
            json!({"securityContext": {"supplementalGroupsPolicy": "Strict"}}),
            "spec.securityContext.supplementalGroupsPolicy",
        ),
        (
            json!({"containers": [{"securityContext": {"appArmorProfile": localhost}}]}),
            "spec.containers[0].securityContext.appArmorProfile.type",
        ),
    ];
    let kind = find("", "v1", "pods").unwrap();
    for (spec, path) in refused {
        let object = json!({ "spec": spec });
        let mut causes = Causes::default();
        check(kind, &object, None, &mut causes);
        let fields: Vec<&str> = causes.iter().map(|cause| cause.field.as_str()).collect();
        assert_eq!(fields, [path]);
        assert!(
            causes.to_string().contains("not served by Kagero yet"),
            "{causes}"
        );
        let mut causes = Causes::default();
        check(kind, &object, Some(&object), &mut causes);
        assert!(
            causes.is_empty(),
            "an unchanged field should be accepted: {causes}"
        );
    }
}

#[test]
fn supported_service_account_fields_and_apparmor_profiles_cause_no_warning() {
    let warnings_for = |plural: &str, object: Value| {
        let kind = kinds().iter().find(|kind| kind.plural == plural).unwrap();
        warnings(kind, &object, None)
    };
    let account =
        json!({"imagePullSecrets": [{"name": "s"}], "automountServiceAccountToken": false});
    assert_eq!(
        warnings_for("serviceaccounts", account),
        Vec::<String>::new()
    );
    let profile = |profile_type: &str| json!({"spec": {"securityContext": {"appArmorProfile": {"type": profile_type}}}});
    assert_eq!(warnings_for("pods", profile("Unconfined")), [""; 0]);
    assert_eq!(warnings_for("pods", profile("RuntimeDefault")), [""; 0]);
}

#[test]
fn the_number_of_warnings_is_limited() {
    let containers = vec![json!({"volumeDevices": [{}]}); 50_000];
    assert_eq!(pod_warnings(json!({ "containers": containers })).len(), 100);
}

#[test]
fn creating_an_object_that_has_no_effect_gives_a_warning() {
    let kind = find("storage.k8s.io", "v1", "csistoragecapacities").unwrap();
    let object = json!({"storageClassName": "c"});
    let why = format!(
        "CSIStorageCapacity: {}",
        kind.rules.no_effect_reason.unwrap()
    );
    assert_eq!(warnings(kind, &object, None), [why]);
    assert_eq!(warnings(kind, &object, Some(&object)), [""; 0]);
}
