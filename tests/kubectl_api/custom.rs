//! kubectl with custom resources and server-side apply.

use serde_json::{Value, json};

use crate::support::custom::{cron_tab, definition, schema};
use crate::support::kubectl::{Kubectl, programs};

#[actix_web::test]
async fn crd_openapi_schema() {
    for program in programs() {
        let kubectl = Kubectl::new(&program).await;
        kubectl.apply(&definition(&schema())).await.says("created");
        let waited =
            "wait --for=condition=Established crd/crontabs.stable.example.com --timeout=5s";
        kubectl.run(waited).await.says("condition met");
        kubectl
            .run("explain crontab")
            .await
            .says("Runs something at certain times.");
        kubectl
            .run("explain ct.spec.image")
            .await
            .says("What runs.");
        let unknown = cron_tab("a", &json!({"frogs": 1}));
        let why = kubectl.apply(&unknown).await.fails();
        assert!(why.contains("spec.frogs"), "{why}");
        let why = kubectl
            .apply(
                &json!({"apiVersion": "stable.example.com/v1", "kind": "CronTab",
            "metadata": {"name": "a"}, "spec": {}}),
            )
            .await
            .fails();
        assert!(why.contains("spec.cronSpec: Required value"), "{why}");

        kubectl
            .apply(&cron_tab("a", &json!({"replicas": 2})))
            .await
            .says("crontab.stable.example.com/a created");
        kubectl
            .apply(&cron_tab("a", &json!({"replicas": 2})))
            .await
            .says("unchanged");
        kubectl
            .apply(&cron_tab("a", &json!({"replicas": 3})))
            .await
            .says("configured");
        kubectl.run("get ct").await.says("SPEC");
        kubectl
            .run("get crontabs.stable.example.com a")
            .await
            .says("* * * * */5   3");
        kubectl
            .run("get all")
            .await
            .says("crontab.stable.example.com/a");
        kubectl
            .run("scale crontab a --replicas=4")
            .await
            .says("scaled");
        kubectl.run("describe ct a").await.says("Cron Spec:");
        kubectl.run("delete ct a").await.says("deleted");
        kubectl
            .run("get crd")
            .await
            .says("crontabs.stable.example.com");
    }
}

#[actix_web::test]
async fn crd_openapi_preserve_root_and_crd_openapi_preserve_nested_and_crd_openapi_no_schema() {
    let preserve = "x-kubernetes-preserve-unknown-fields";
    let root = json!({"type": "object", preserve: true, "properties": {"spec": {"type": "object", "description": "Deep."}}});
    let nested = json!({"type": "object", "properties": {
        "spec": {"type": "object", "description": "Deep.", preserve: true},
    }});
    let none = json!({"type": "object", preserve: true});
    let in_root = |mut tab: Value| {
        tab["frogs"] = json!({"a": 1});
        tab["spec"] = json!({});
        tab
    };
    for program in programs() {
        for schema in [&root, &nested, &none] {
            let kubectl = Kubectl::new(&program).await;
            kubectl.apply(&definition(schema)).await.says("created");
            let tab = cron_tab("a", &json!({"frogs": {"a": 1}}));
            let tab = if *schema == root { in_root(tab) } else { tab };
            kubectl
                .feed(&["create", "-f", "-"], &tab.to_string())
                .await
                .says("created");
            kubectl.apply(&tab).await.says("configured");
            let kept = kubectl.get("crontab a").await;
            let frogs = if *schema == root {
                &kept["frogs"]
            } else {
                &kept["spec"]["frogs"]
            };
            assert_eq!(frogs, &json!({"a": 1}));
            kubectl.run("explain crontabs").await.says("DESCRIPTION:");
            if *schema != none {
                kubectl.run("explain crontabs.spec").await.says("Deep.");
            }
        }
    }
}

#[actix_web::test]
async fn aggregated_discovery_client_and_aggregated_discovery_client_crd() {
    for program in programs() {
        let kubectl = Kubectl::new(&program).await;
        let before = kubectl.run("api-resources").await.succeeds();
        for kind in kagero::resource::kinds::registry::kinds() {
            let found = before
                .lines()
                .any(|line| line.split(' ').next() == Some(kind.plural));
            assert!(found, "{} is missing in {before}", kind.plural);
        }
        kubectl.apply(&definition(&schema())).await.says("created");
        kubectl
            .run("api-resources --cached=false")
            .await
            .says("stable.example.com/v1");
    }
}

#[actix_web::test]
async fn server_side_apply_takes_over_what_the_client_applied() {
    for program in programs() {
        let kubectl = Kubectl::new(&program).await;
        let map = |value: &str| json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "a"}, "data": {"k": value}});
        kubectl.apply(&map("1")).await.says("created");
        let on_server = ["apply", "--server-side", "-f", "-"];
        kubectl
            .feed(&on_server, &map("2").to_string())
            .await
            .says("serverside-applied");
        let shown = kubectl
            .run("get cm a -o yaml --show-managed-fields")
            .await
            .succeeds();
        assert!(
            shown.contains("manager: kubectl") && shown.contains("f:k: {}"),
            "{shown}"
        );
        let hidden = kubectl.run("get cm a -o yaml").await.succeeds();
        assert!(!hidden.contains("managedFields"), "{hidden}");
        let other = ["apply", "--server-side", "--field-manager=other", "-f", "-"];
        let why = kubectl.feed(&other, &map("3").to_string()).await.fails();
        assert!(why.contains(r#"conflict with "kubectl": .data.k"#), "{why}");
        let forced = [
            "apply",
            "--server-side",
            "--field-manager=other",
            "--force-conflicts",
            "-f",
            "-",
        ];
        kubectl
            .feed(&forced, &map("3").to_string())
            .await
            .says("serverside-applied");
        assert_eq!(kubectl.get("cm a").await["data"]["k"], "3");
    }
}

/// Kinds on which nothing in Kagero acts are served all the same, and `kubectl explain` says that.
#[actix_web::test]
async fn kubectl_approves_certificates_and_explains_what_is_only_kept() {
    let pem = k8s_openapi::ByteString(include_bytes!("../../src/trust/testdata/p256.csr").to_vec());
    let spec = json!({"request": pem, "signerName": "kubernetes.io/kube-apiserver-client", "usages": ["client auth"]});
    let request = json!({"apiVersion": "certificates.k8s.io/v1", "kind": "CertificateSigningRequest",
        "metadata": {"name": "alice"}, "spec": spec});
    for program in programs() {
        let kubectl = Kubectl::new(&program).await;
        kubectl.apply(&request).await.says("created");
        kubectl.run("get csr").await.says("Pending");
        kubectl
            .run("certificate approve alice")
            .await
            .says("alice approved");
        kubectl.run("get csr alice").await.says("Approved");
        kubectl
            .run("explain csidriver")
            .await
            .says("Kagero only keeps it");
    }
}
