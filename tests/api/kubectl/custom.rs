//! Tests kubectl with custom resources and server-side apply.

use serde_json::{Value, json};

use crate::fixtures::custom::{cron_tab, definition, schema};
use crate::fixtures::kubectl::{Kubectl, kubectl_programs};

/// kubectl explains a custom kind, refuses objects that violate its schema, and manages valid objects.
///
/// Conformance: `crd-openapi-schema`.
#[actix_web::test]
async fn kubectl_explains_and_validates_a_custom_kind() {
    for program in kubectl_programs() {
        let kubectl = Kubectl::new(&program).await;
        kubectl
            .apply(&definition(&schema()))
            .await
            .prints("created");
        let wait = "wait --for=condition=Established crd/crontabs.stable.example.com --timeout=5s";
        kubectl.run(wait).await.prints("condition met");
        kubectl
            .run("explain crontab")
            .await
            .prints("Runs something at certain times.");
        kubectl
            .run("explain ct.spec.image")
            .await
            .prints("What runs.");
        let with_unknown_field = cron_tab("a", &json!({"frogs": 1}));
        let error = kubectl.apply(&with_unknown_field).await.assert_fails();
        assert!(error.contains("spec.frogs"), "{error}");
        let error = kubectl
            .apply(
                &json!({"apiVersion": "stable.example.com/v1", "kind": "CronTab",
            "metadata": {"name": "a"}, "spec": {}}),
            )
            .await
            .assert_fails();
        assert!(error.contains("spec.cronSpec: Required value"), "{error}");

        kubectl
            .apply(&cron_tab("a", &json!({"replicas": 2})))
            .await
            .prints("crontab.stable.example.com/a created");
        kubectl
            .apply(&cron_tab("a", &json!({"replicas": 2})))
            .await
            .prints("unchanged");
        kubectl
            .apply(&cron_tab("a", &json!({"replicas": 3})))
            .await
            .prints("configured");
        kubectl.run("get ct").await.prints("SPEC");
        kubectl
            .run("get crontabs.stable.example.com a")
            .await
            .prints("* * * * */5   3");
        kubectl
            .run("get all")
            .await
            .prints("crontab.stable.example.com/a");
        kubectl
            .run("scale crontab a --replicas=4")
            .await
            .prints("scaled");
        kubectl.run("describe ct a").await.prints("Cron Spec:");
        kubectl.run("delete ct a").await.prints("deleted");
        kubectl
            .run("get crd")
            .await
            .prints("crontabs.stable.example.com");
    }
}

/// Unknown fields are kept if the schema preserves them: at its root, in a nested object, or everywhere.
///
/// Conformance: `crd-openapi-preserve-root`, `crd-openapi-preserve-nested`, `crd-openapi-no-schema`.
#[actix_web::test]
async fn unknown_fields_are_kept_where_the_schema_preserves_them() {
    let preserve_key = "x-kubernetes-preserve-unknown-fields";
    let preserving_root = json!({"type": "object", preserve_key: true, "properties": {"spec": {"type": "object", "description": "Deep."}}});
    let preserving_spec = json!({"type": "object", "properties": {
        "spec": {"type": "object", "description": "Deep.", preserve_key: true},
    }});
    let no_schema = json!({"type": "object", preserve_key: true});
    let move_unknown_field_to_root = |mut object: Value| {
        object["frogs"] = json!({"a": 1});
        object["spec"] = json!({});
        object
    };
    for program in kubectl_programs() {
        for schema in [&preserving_root, &preserving_spec, &no_schema] {
            let kubectl = Kubectl::new(&program).await;
            kubectl.apply(&definition(schema)).await.prints("created");
            let object = cron_tab("a", &json!({"frogs": {"a": 1}}));
            let object = if *schema == preserving_root {
                move_unknown_field_to_root(object)
            } else {
                object
            };
            kubectl
                .run_with_input(&["create", "-f", "-"], &object.to_string())
                .await
                .prints("created");
            kubectl.apply(&object).await.prints("configured");
            let stored = kubectl.get("crontab a").await;
            let unknown_field = if *schema == preserving_root {
                &stored["frogs"]
            } else {
                &stored["spec"]["frogs"]
            };
            assert_eq!(unknown_field, &json!({"a": 1}));
            kubectl.run("explain crontabs").await.prints("DESCRIPTION:");
            if *schema != no_schema {
                kubectl.run("explain crontabs.spec").await.prints("Deep.");
            }
        }
    }
}

/// Conformance: `aggregated-discovery-client`, `aggregated-discovery-client-crd`.
#[actix_web::test]
async fn kubectl_api_resources_lists_built_in_and_custom_kinds() {
    for program in kubectl_programs() {
        let kubectl = Kubectl::new(&program).await;
        let built_in_resources = kubectl.run("api-resources").await.succeeds();
        for kind in kagero::resource::kinds::registry::kinds() {
            let is_listed = built_in_resources
                .lines()
                .any(|line| line.split(' ').next() == Some(kind.plural));
            assert!(
                is_listed,
                "{} is missing in {built_in_resources}",
                kind.plural
            );
        }
        kubectl
            .apply(&definition(&schema()))
            .await
            .prints("created");
        kubectl
            .run("api-resources --cached=false")
            .await
            .prints("stable.example.com/v1");
    }
}

#[actix_web::test]
async fn server_side_apply_takes_over_the_fields_of_client_side_apply() {
    for program in kubectl_programs() {
        let kubectl = Kubectl::new(&program).await;
        let config_map = |value: &str| json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a"}, "data": {"k": value}});
        kubectl.apply(&config_map("1")).await.prints("created");
        let server_side = ["apply", "--server-side", "-f", "-"];
        kubectl
            .run_with_input(&server_side, &config_map("2").to_string())
            .await
            .prints("serverside-applied");
        let with_managed_fields = kubectl
            .run("get cm a -o yaml --show-managed-fields")
            .await
            .succeeds();
        assert!(
            with_managed_fields.contains("manager: kubectl")
                && with_managed_fields.contains("f:k: {}"),
            "{with_managed_fields}"
        );
        let without_managed_fields = kubectl.run("get cm a -o yaml").await.succeeds();
        assert!(
            !without_managed_fields.contains("managedFields"),
            "{without_managed_fields}"
        );
        let as_other_manager = ["apply", "--server-side", "--field-manager=other", "-f", "-"];
        let error = kubectl
            .run_with_input(&as_other_manager, &config_map("3").to_string())
            .await
            .assert_fails();
        assert!(
            error.contains(r#"conflict with "kubectl": .data.k"#),
            "{error}"
        );
        let with_force_conflicts = [
            "apply",
            "--server-side",
            "--field-manager=other",
            "--force-conflicts",
            "-f",
            "-",
        ];
        kubectl
            .run_with_input(&with_force_conflicts, &config_map("3").to_string())
            .await
            .prints("serverside-applied");
        assert_eq!(kubectl.get("cm a").await["data"]["k"], "3");
    }
}

/// For some kinds, such as CSIStorageCapacity, Kagero stores the objects but does not act on them. `kubectl explain` says so.
#[actix_web::test]
async fn kubectl_approves_certificates_and_explains_kinds_that_are_only_stored() {
    let pem = k8s_openapi::ByteString(
        include_bytes!("../../../src/base/trust/testdata/p256.csr").to_vec(),
    );
    let spec = json!({"request": pem, "signerName": "kubernetes.io/kube-apiserver-client", "usages": ["client auth"]});
    let request = json!({"apiVersion": "certificates.k8s.io/v1", "kind": "CertificateSigningRequest",
        "metadata": {"name": "alice"}, "spec": spec});
    for program in kubectl_programs() {
        let kubectl = Kubectl::new(&program).await;
        kubectl.apply(&request).await.prints("created");
        kubectl.run("get csr").await.prints("Pending");
        kubectl
            .run("certificate approve alice")
            .await
            .prints("alice approved");
        kubectl.run("get csr alice").await.prints("Approved");
        kubectl
            .run("explain csistoragecapacity")
            .await
            .prints("Kagero only keeps it");
    }
}
