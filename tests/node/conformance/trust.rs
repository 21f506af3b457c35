//! Tests how pods get trusted certificates from ClusterTrustBundles.

use k8s_openapi::ByteString;
use kagero::agent::render::ConfigError;
use kagero::env::runtime::LogQuery;
use kagero_test_support::client::{Api, post};
use serde_json::{Value, json};

use crate::fixtures::cluster::{Cluster, assert_created};
use crate::fixtures::pods::{BUSYBOX, log, wait_for_exit};
use crate::with_cluster;

const BUNDLES: &str = "/apis/certificates.k8s.io/v1/clustertrustbundles";
const SIGNER: &str = "example.com/s";
/// A script that prints the name of each file in the volume, and the number of certificates in that file.
const PRINT_COUNTS: &str = "cd /v; for file in *; do echo $file $(grep -c BEGIN $file); done";

/// A PEM text that the API accepts as a CA certificate. Each `number` gives a different certificate.
fn ca_certificate(number: u8) -> String {
    // This is not a complete certificate. The DER bytes encode only `number` and the extension `basicConstraints` with
    // `CA: true`.
    let der = [
        0x30, 17, 0x02, 1, number, 0x06, 3, 0x55, 0x1d, 0x13, 1, 1, 0xff, 4, 5, 0x30, 3, 1, 1, 0xff,
    ];
    let base64 = json!(ByteString(der.to_vec()));
    format!(
        "-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n",
        base64.as_str().unwrap()
    )
}

/// Creates a ClusterTrustBundle with the label `is=<label>`. It contains `ca_certificate(number)`.
async fn create_bundle(api: &impl Api, name: &str, signer: &str, label: &str, number: u8) {
    let metadata = json!({"name": name, "labels": {"is": label}});
    let spec = json!({"signerName": signer, "trustBundle": ca_certificate(number)});
    assert_created(&post(api, BUNDLES, &json!({"metadata": metadata, "spec": spec})).await);
}

/// Creates one bundle without a signer, and three bundles with the same signer.
async fn create_bundles(api: &impl Api) {
    create_bundle(api, "one", "", "live", 1).await;
    for (name, label, number) in [("a", "live", 2), ("b", "live", 3), ("c", "old", 4)] {
        create_bundle(api, &format!("example.com:s:{name}"), SIGNER, label, number).await;
    }
}

/// A projected volume with these `clusterTrustBundle` sources.
fn projected_volume(sources: &[Value]) -> Value {
    let sources = sources
        .iter()
        .map(|source| json!({ "clusterTrustBundle": source }));
    json!({"projected": {"sources": sources.collect::<Value>()}})
}

/// An optional source that selects the bundles of [`SIGNER`] by their labels.
fn source_by_signer(path: &str, selector: Value) -> Value {
    json!({"path": path, "signerName": SIGNER, "labelSelector": selector, "optional": true})
}

/// Conformance: `trustbundle-mount-one`, `trustbundle-mount-several`.
#[actix::test]
async fn a_volume_selects_bundles_by_name_or_by_signer_and_labels() {
    with_cluster!(cluster => {
        create_bundles(&cluster.api).await;
        let live_selector = json!({"matchLabels": {"is": "live"}});
        let sources = [
            json!({"path": "named", "name": "one"}),
            json!({"path": "missing", "name": "gone", "optional": true}),
            source_by_signer("live", live_selector),
        ];
        let printed = cluster.script_output(projected_volume(&sources), &format!("{PRINT_COUNTS}; stat -L -c %a *; cat named"), json!({})).await;
        assert_eq!(printed, format!("live 2\nmissing 0\nnamed 1\n644\n644\n644\n{}", ca_certificate(1)));
    });
}

/// An empty selector matches all bundles of the signer, and a null selector matches none. An optional source without a
/// match gives an empty file.
///
/// Conformance: `trustbundle-signer-all`, `trustbundle-signer-labels`, `trustbundle-no-match-optional`.
/// Conformance: `trustbundle-nil-selector-optional`.
#[actix::test]
async fn a_label_selector_chooses_among_the_bundles_of_a_signer() {
    with_cluster!(cluster => {
        create_bundles(&cluster.api).await;
        let sources = [
            source_by_signer("all", json!({})),
            source_by_signer("labels", json!({"matchLabels": {"is": "old"}})),
            source_by_signer("nil", Value::Null),
            source_by_signer("no-match", json!({"matchLabels": {"is": "new"}})),
        ];
        let printed = cluster.script_output(projected_volume(&sources), PRINT_COUNTS, json!({})).await;
        assert_eq!(printed, "all 3\nlabels 1\nnil 0\nno-match 0\n");
    });
}

/// Conformance: `trustbundle-missing-blocks`, `trustbundle-no-match-blocks`.
#[actix::test]
async fn a_volume_is_not_written_while_a_required_source_matches_no_bundle() {
    with_cluster!(cluster => {
        create_bundles(&cluster.api).await;
        let mut unmatched_source = source_by_signer("p", json!({"matchLabels": {"is": "new"}}));
        unmatched_source["optional"] = json!(false);
        for (name, source, missing_name) in [
            ("a", json!({"path": "p", "name": "gone"}), "gone"),
            ("b", unmatched_source, SIGNER),
        ] {
            let pod = cluster.create_pod(name, projected_volume(&[source]), "true", json!({})).await;
            let expected = ConfigError::Missing { kind: "clustertrustbundle", name: missing_name.to_owned() };
            assert_eq!(cluster.volume_error(&pod).await, expected);
        }
    });
}

/// How many bundles one pod must be able to mount.
const BUNDLE_COUNT: u8 = 150;

/// Runs a pod that mounts each bundle in a separate volume, and asserts that the pod sees all certificates.
async fn assert_bundles_mount_as_separate_volumes<A: Api>(cluster: &Cluster<'_, A>) {
    let volume = |number: u8| {
        let mut volume = projected_volume(&[json!({"path": "p", "name": format!("b{number}")})]);
        volume["name"] = json!(format!("v{number}"));
        volume
    };
    let mount =
        |number: u8| json!({"name": format!("v{number}"), "mountPath": format!("/v/{number}")});
    let volumes: Value = (0..BUNDLE_COUNT).map(volume).collect();
    let mounts: Value = (0..BUNDLE_COUNT).map(mount).collect();
    let command = json!([BUSYBOX, "sh", "-c", "cat /v/*/p | grep -c BEGIN"]);
    let container = json!({"command": command, "volumeMounts": mounts});
    let (exit, printed) = cluster
        .run_to_exit(container, json!({ "volumes": volumes }))
        .await;
    assert_eq!((exit.code, printed.as_str()), (0, "150\n"));
}

/// A pod can mount 150 bundles: as separate files, merged into one file, and as separate volumes.
///
/// Conformance: `trustbundle-mount-many`.
#[actix::test]
async fn a_pod_can_mount_150_bundles() {
    with_cluster!(cluster => {
        for number in 0..BUNDLE_COUNT {
            create_bundle(&cluster.api, &format!("b{number}"), "", "many", number).await;
            create_bundle(&cluster.api, &format!("example.com:s:{number}"), SIGNER, "many", number).await;
        }
        let mut sources: Vec<Value> = (0..BUNDLE_COUNT)
            .map(|number| json!({"path": format!("{number}"), "name": format!("b{number}")}))
            .collect();
        sources.push(source_by_signer("merged", json!({})));
        let script = "cd /v; ls | wc -l; cat [0-9]* | grep -c BEGIN; grep -c BEGIN merged";
        let pod = cluster.create_pod("q", projected_volume(&sources), script, json!({})).await;
        let ids = cluster.run(&pod).await;
        assert_eq!(wait_for_exit(cluster.runtime, &ids[0]).await.code, 0);
        let printed = log(cluster.runtime, &ids[0], LogQuery::default()).await;
        assert_eq!(printed, "151\n150\n150\n");
        assert_bundles_mount_as_separate_volumes(&cluster).await;
    });
}
