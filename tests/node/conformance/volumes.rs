//! Tests the volumes of a pod. The test pods mount their volume at `/v`. Most volumes refer to the ConfigMap `m` or the
//! Secret `s`. Both have the keys `data-1` and `path.to.data-2`, with the values `value-1` and `value-2`.

use std::time::Duration;

use actix_web::test::TestRequest;
use k8s_openapi::api::core::v1::Pod;
use kagero::env::runtime::LogQuery;
use kagero_test_support::client::{patch, post, send};
use serde_json::{Value, json};

use crate::fixtures::cluster::{CONFIG_MAPS, PODS, SECRETS, assert_created};
use crate::fixtures::pods::{IMAGE, log, wait_for_exit, wait_for_log_text};
use crate::with_cluster;

/// A script that prints the mode and the content of a file in `/v`.
fn print_file_script(file: &str) -> String {
    format!("stat -Lc %a /v/{file}; cat /v/{file}")
}

/// A volume with a single source. If `kind` begins with `projected-`, the volume is a projected volume.
fn volume_of_kind(kind: &str, source: Value, default_mode: Option<i32>) -> Value {
    let Some(kind) = kind.strip_prefix("projected-") else {
        let mut volume = json!({ kind: source });
        if let Some(mode) = default_mode {
            volume[kind]["defaultMode"] = json!(mode);
        }
        if kind == "secret" {
            volume["secret"]["secretName"] = volume["secret"]["name"].take();
            volume["secret"].as_object_mut().unwrap().remove("name");
        }
        return volume;
    };
    let mut projected = json!({"sources": [{ kind: source }]});
    if let Some(mode) = default_mode {
        projected["defaultMode"] = json!(mode);
    }
    json!({ "projected": projected })
}

/// Generates one test for each row: the kind of volume source, the source's fields, the volume's `defaultMode`,
/// additional pod fields, the file to read, and the file's expected mode and content.
macro_rules! file_tests {
    ($($test:ident: $kind:literal $fields:tt $mode:expr, $pod_overrides:tt, $file:literal => $printed:literal;)*) => {$(
        #[actix::test]
        async fn $test() {
            with_cluster!(cluster => {
                let volume = volume_of_kind($kind, json!($fields), $mode);
                let printed = cluster.create_config_map_and_secret().await.script_output(volume, &print_file_script($file), json!($pod_overrides)).await;
                assert_eq!(printed, $printed);
            });
        }
    )*};
}

file_tests! {
    configmap_volume: "configMap" {"name": "m"} None, {}, "data-1" => "644\nvalue-1";
    configmap_volume_nonroot: "configMap" {"name": "m"} None, {"spec": {"securityContext": {"runAsUser": 1000}}}, "data-1" => "644\nvalue-1";
    configmap_volume_defaultmode: "configMap" {"name": "m"} Some(0o400), {}, "data-1" => "400\nvalue-1";
    configmap_volume_items: "configMap" {"name": "m", "items": [{"key": "path.to.data-2", "path": "path/to/data-2"}]} None, {}, "path/to/data-2" => "644\nvalue-2";
    configmap_volume_items_mode: "configMap" {"name": "m", "items": [{"key": "data-1", "path": "a/b", "mode": 256}]} None, {}, "a/b" => "400\nvalue-1";
    configmap_volume_items_nonroot: "configMap" {"name": "m", "items": [{"key": "data-1", "path": "a/b"}]} None, {"spec": {"securityContext": {"runAsUser": 1000}}}, "a/b" => "644\nvalue-1";
    secret_volume: "secret" {"name": "s"} None, {}, "data-1" => "644\nvalue-1";
    secret_volume_fsgroup: "secret" {"name": "s"} Some(0o440), {"spec": {"securityContext": {"runAsUser": 1000, "fsGroup": 1001}}}, "data-1" => "440\nvalue-1";
    secret_volume_defaultmode: "secret" {"name": "s"} Some(0o400), {}, "data-1" => "400\nvalue-1";
    secret_volume_items: "secret" {"name": "s", "items": [{"key": "data-1", "path": "new-path"}]} None, {}, "new-path" => "644\nvalue-1";
    secret_volume_items_mode: "secret" {"name": "s", "items": [{"key": "data-1", "path": "new-path", "mode": 256}]} None, {}, "new-path" => "400\nvalue-1";
    projected_configmap: "projected-configMap" {"name": "m"} None, {}, "data-1" => "644\nvalue-1";
    projected_configmap_nonroot: "projected-configMap" {"name": "m"} None, {"spec": {"securityContext": {"runAsUser": 1000}}}, "data-1" => "644\nvalue-1";
    projected_configmap_defaultmode: "projected-configMap" {"name": "m"} Some(0o400), {}, "data-1" => "400\nvalue-1";
    projected_configmap_items: "projected-configMap" {"name": "m", "items": [{"key": "data-1", "path": "a/b"}]} None, {}, "a/b" => "644\nvalue-1";
    projected_configmap_items_mode: "projected-configMap" {"name": "m", "items": [{"key": "data-1", "path": "a/b", "mode": 256}]} None, {}, "a/b" => "400\nvalue-1";
    projected_configmap_items_nonroot: "projected-configMap" {"name": "m", "items": [{"key": "data-1", "path": "a/b"}]} None, {"spec": {"securityContext": {"runAsUser": 1000}}}, "a/b" => "644\nvalue-1";
    projected_secret: "projected-secret" {"name": "s"} None, {}, "data-1" => "644\nvalue-1";
    projected_secret_fsgroup: "projected-secret" {"name": "s"} Some(0o440), {"spec": {"securityContext": {"runAsUser": 1000, "fsGroup": 1001}}}, "data-1" => "440\nvalue-1";
    projected_secret_defaultmode: "projected-secret" {"name": "s"} Some(0o400), {}, "data-1" => "400\nvalue-1";
    projected_secret_items: "projected-secret" {"name": "s", "items": [{"key": "data-1", "path": "new-path"}]} None, {}, "new-path" => "644\nvalue-1";
    projected_secret_items_mode: "projected-secret" {"name": "s", "items": [{"key": "data-1", "path": "new-path", "mode": 256}]} None, {}, "new-path" => "400\nvalue-1";
}

/// Generates two tests for each row: one with a `downwardAPI` volume and one with a projected volume. A row has the
/// names of both tests, the volume's item, its default mode, the container's resources, and the expected output.
macro_rules! downward_api_tests {
    ($($plain:ident $projected:ident: $item:tt $mode:expr, $resources:tt => $printed:literal;)*) => {$(
        #[actix::test]
        async fn $plain() {
            assert_downward_api_file("downwardAPI", json!($item), $mode, json!($resources), $printed).await;
        }

        #[actix::test]
        async fn $projected() {
            assert_downward_api_file("projected-downwardAPI", json!($item), $mode, json!($resources), $printed).await;
        }
    )*};
}

async fn assert_downward_api_file(
    kind: &str,
    mut item: Value,
    mode: Option<i32>,
    resources: Value,
    expected: &str,
) {
    with_cluster!(cluster => {
        item["path"] = json!("file");
        let volume = volume_of_kind(kind, json!({"items": [item]}), mode);
        let pod = cluster.create_pod("p", volume, &print_file_script("file"), json!({})).await;
        // Set the resources here, because the last argument of `create_pod` can only replace the whole container list.
        let mut pod_json = serde_json::to_value(&pod).unwrap();
        pod_json["spec"]["containers"][0]["resources"] = resources;
        let pod: Pod = serde_json::from_value(pod_json).unwrap();
        let ids = cluster.run(&pod).await;
        assert_eq!(wait_for_exit(cluster.runtime, &ids[0]).await.code, 0);
        assert_eq!(log(cluster.runtime, &ids[0], LogQuery::default()).await, expected);
    });
}

downward_api_tests! {
    downward_volume_name projected_downward_name: {"fieldRef": {"fieldPath": "metadata.name"}} None, {} => "644\np";
    downward_volume_defaultmode projected_downward_defaultmode: {"fieldRef": {"fieldPath": "metadata.name"}} Some(0o400), {} => "400\np";
    downward_volume_item_mode projected_downward_item_mode: {"fieldRef": {"fieldPath": "metadata.name"}, "mode": 256} None, {} => "400\np";
    downward_volume_cpu_limit projected_downward_cpu_limit: {"resourceFieldRef": {"containerName": "c", "resource": "limits.cpu"}} None, {"limits": {"cpu": "2"}} => "644\n2";
    downward_volume_cpu_request projected_downward_cpu_request: {"resourceFieldRef": {"containerName": "c", "resource": "requests.cpu", "divisor": "1m"}} None, {"requests": {"cpu": "250m"}} => "644\n250";
    downward_volume_memory_limit projected_downward_memory_limit: {"resourceFieldRef": {"containerName": "c", "resource": "limits.memory"}} None, {"limits": {"memory": "64Mi"}} => "644\n67108864";
    downward_volume_memory_request projected_downward_memory_request: {"resourceFieldRef": {"containerName": "c", "resource": "requests.memory"}} None, {"requests": {"memory": "32Mi"}} => "644\n33554432";
    downward_volume_cpu_default projected_downward_cpu_default: {"resourceFieldRef": {"containerName": "c", "resource": "limits.cpu"}} None, {} => "644\n3";
    downward_volume_memory_default projected_downward_memory_default: {"resourceFieldRef": {"containerName": "c", "resource": "limits.memory"}} None, {} => "644\n1073741824";
}

/// Generates one test for each row: the volume's medium, the user's id, and the mode of a file that the pod creates.
macro_rules! empty_dir_tests {
    ($($(#[$doc:meta])* $test:ident: $medium:literal $user:literal $mode:literal;)*) => {$(
        $(#[$doc])*
        #[actix::test]
        async fn $test() {
            with_cluster!(cluster => {
                let volume = json!({"emptyDir": {"medium": $medium}});
                let script = concat!(
                    "umask 0; grep -c ' /v tmpfs' /proc/mounts; stat -c %a /v; echo content > /v/f; chmod ", $mode,
                    " /v/f; stat -c '%a %u' /v/f; cat /v/f"
                );
                let pod_overrides = json!({"spec": {"securityContext": {"runAsUser": $user}}});
                let script = format!("{{ {script}; }} || true");
                let printed = cluster.script_output(volume, &script, pod_overrides).await;
                let tmpfs_mounts = u8::from($medium == "Memory");
                let dir_mode = if $medium == "Memory" { "1777" } else { "777" };
                assert_eq!(printed, format!("{tmpfs_mounts}\n{dir_mode}\n{} {}\ncontent\n", $mode, $user));
            });
        }
    )*};
}

empty_dir_tests! {
    emptydir_root_0644_disk: "" 0 "644";
    emptydir_root_0666_disk: "" 0 "666";
    emptydir_root_0777_disk: "" 0 "777";
    emptydir_nonroot_0644_disk: "" 1001 "644";
    emptydir_nonroot_0666_disk: "" 1001 "666";
    /// Conformance: `emptydir-nonroot-0777-disk`, `emptydir-mode-disk`.
    a_non_root_user_writes_a_0777_file_on_disk: "" 1001 "777";
    emptydir_root_0644_memory: "Memory" 0 "644";
    emptydir_root_0666_memory: "Memory" 0 "666";
    emptydir_root_0777_memory: "Memory" 0 "777";
    emptydir_nonroot_0644_memory: "Memory" 1001 "644";
    emptydir_nonroot_0666_memory: "Memory" 1001 "666";
    /// Conformance: `emptydir-nonroot-0777-memory`, `emptydir-mode-memory`.
    a_non_root_user_writes_a_0777_file_in_memory: "Memory" 1001 "777";
}

/// Conformance: `emptydir-shared`.
#[actix::test]
async fn two_containers_share_an_empty_dir_volume() {
    with_cluster!(cluster => {
        let script = "until cat /v/f 2>/dev/null; do sleep 0.1; done";
        let pod = cluster.create_pod("p", json!({"emptyDir": {}}), script, json!({})).await;
        let mut pod_json = serde_json::to_value(&pod).unwrap();
        let mut writer = pod_json["spec"]["containers"][0].clone();
        writer["name"] = json!("writer");
        writer["command"][3] = json!("echo hello > /v/t; mv /v/t /v/f");
        pod_json["spec"]["containers"].as_array_mut().unwrap().push(writer);
        let ids = cluster.run(&serde_json::from_value(pod_json).unwrap()).await;
        assert_eq!(wait_for_exit(cluster.runtime, &ids[0]).await.code, 0);
        assert_eq!(log(cluster.runtime, &ids[0], LogQuery::default()).await, "hello\n");
    });
}

/// A ConfigMap volume has files for both `data` and `binaryData`.
#[actix::test]
async fn configmap_volume_binary() {
    with_cluster!(cluster => {
        let script = "cat /v/data-1; echo; od -An -tx1 /v/dump.bin";
        let volume = json!({"configMap": {"name": "m"}});
        let printed = cluster.create_config_map_and_secret().await.script_output(volume, script, json!({})).await;
        assert_eq!(printed, "value-1\n de ad be ef 00\n");
    });
}

/// An `image` volume contains the image's files. `src/kubernetes/agent/testscripts/images` tests that the agent pulls the image
/// first.
#[actix::test]
async fn image_volume() {
    with_cluster!(cluster => {
        let volume = json!({"image": {"reference": IMAGE, "pullPolicy": "Always"}});
        let script = "cmp /bin/busybox /v/bin/busybox && ls /v/bin | grep -x cat";
        assert_eq!(cluster.script_output(volume, script, json!({})).await, "cat\n");
    });
}

/// Generates tests that mount the same object in two volumes of a pod.
macro_rules! mount_twice_tests {
    ($($test:ident: $kind:literal $name:literal;)*) => {$(
        #[actix::test]
        async fn $test() {
            with_cluster!(cluster => {
                let volume = volume_of_kind($kind, json!({"name": $name}), None);
                let mut other = volume.clone();
                other["name"] = json!("w");
                let script = "cat /v/data-1 /w/data-1";
                cluster.create_config_map_and_secret().await;
                let pod = cluster.create_pod("p", volume, script, json!({})).await;
                let mut pod_json = serde_json::to_value(&pod).unwrap();
                pod_json["spec"]["volumes"].as_array_mut().unwrap().push(other);
                let mounts = pod_json["spec"]["containers"][0]["volumeMounts"].as_array_mut().unwrap();
                mounts.push(json!({"name": "w", "mountPath": "/w"}));
                let ids = cluster.run(&serde_json::from_value(pod_json).unwrap()).await;
                assert_eq!(wait_for_exit(cluster.runtime, &ids[0]).await.code, 0);
                assert_eq!(log(cluster.runtime, &ids[0], LogQuery::default()).await, "value-1value-1");
            });
        }
    )*};
}

mount_twice_tests! {
    configmap_volume_twice: "configMap" "m";
    secret_volume_twice: "secret" "s";
    projected_configmap_twice: "projected-configMap" "m";
    projected_secret_twice: "projected-secret" "s";
}

const MERGE_PATCH: &str = "application/merge-patch+json";

/// Generates tests in which a file changes while the pod runs. A row has the kind of source, its fields, the file, the
/// old content, the URI of the object to patch, the patch, and the new content.
macro_rules! update_tests {
    ($($test:ident: $kind:literal $fields:tt $file:literal, $before:literal -> $uri:expr, $patch:tt => $after:literal;)*) => {$(
        #[actix::test]
        async fn $test() {
            with_cluster!(cluster => {
                let script = format!("while sleep 0.1; do cat /v/{}; echo; done", $file);
                let change = async |api: &_| {
                    let patched = patch(api, &$uri, MERGE_PATCH, &json!($patch)).await;
                    assert_eq!(patched.code, 200, "{}", patched.text());
                };
                let volume = volume_of_kind($kind, json!($fields), None);
                cluster.create_config_map_and_secret().await.assert_volume_updates(volume, &script, $before, change, $after).await;
            });
        }
    )*};
}

update_tests! {
    configmap_volume_update: "configMap" {"name": "m"} "data-1", "value-1" -> format!("{CONFIG_MAPS}/m"), {"data": {"data-1": "new"}} => "new";
    projected_configmap_update: "projected-configMap" {"name": "m"} "data-1", "value-1" -> format!("{CONFIG_MAPS}/m"), {"data": {"data-1": "new"}} => "new";
    downward_volume_labels: "downwardAPI" {"items": [{"path": "f", "fieldRef": {"fieldPath": "metadata.labels"}}]} "f", "a=\"1\"" -> format!("{PODS}/p"), {"metadata": {"labels": {"a": "new"}}} => "a=\"new\"";
    downward_volume_annotations: "downwardAPI" {"items": [{"path": "f", "fieldRef": {"fieldPath": "metadata.annotations"}}]} "f", "b=\"2\"" -> format!("{PODS}/p"), {"metadata": {"annotations": {"b": "new"}}} => "b=\"new\"";
    projected_downward_labels: "projected-downwardAPI" {"items": [{"path": "f", "fieldRef": {"fieldPath": "metadata.labels"}}]} "f", "a=\"1\"" -> format!("{PODS}/p"), {"metadata": {"labels": {"a": "new"}}} => "a=\"new\"";
    projected_downward_annotations: "projected-downwardAPI" {"items": [{"path": "f", "fieldRef": {"fieldPath": "metadata.annotations"}}]} "f", "b=\"2\"" -> format!("{PODS}/p"), {"metadata": {"annotations": {"b": "new"}}} => "b=\"new\"";
}

/// Generates tests of optional sources. The files appear when the ConfigMap or Secret is created, and disappear when it
/// is deleted.
macro_rules! optional_source_tests {
    ($($test:ident: $kind:literal $uri:ident $name:literal;)*) => {$(
        #[actix::test]
        async fn $test() {
            with_cluster!(cluster => {
                let script = "while sleep 0.1; do echo \"[$(ls /v)]\"; done";
                let volume_of_missing_object = volume_of_kind($kind, json!({"name": "late", "optional": true}), None);
                let create_object = async |api: &_| {
                    assert_created(&post(api, $uri, &json!({"metadata": {"name": "late"}, "data": {"new-key": "YQ=="}})).await);
                };
                cluster.assert_volume_updates(volume_of_missing_object, script, "[]", create_object, "new-key").await;
                let pod = cluster.create_config_map_and_secret().await.create_pod("q", volume_of_kind($kind, json!({"name": $name, "optional": true}), None), script, json!({})).await;
                let ids = cluster.run(&pod).await;
                wait_for_log_text(cluster.runtime, &ids[0], "data-1").await;
                let uri = format!("{}/{}", $uri, $name);
                assert_eq!(send(&cluster.api, TestRequest::delete().uri(&uri)).await.code, 200);
                cluster.write_volumes(&cluster.assignment(&pod).await).await;
                tokio::time::sleep(Duration::from_millis(300)).await;
                let last_line = LogQuery { tail_lines: Some(1), ..LogQuery::default() };
                assert_eq!(log(cluster.runtime, &ids[0], last_line).await.trim(), "[]");
            });
        }
    )*};
}

optional_source_tests! {
    configmap_volume_optional: "configMap" CONFIG_MAPS "m";
    secret_volume_optional: "secret" SECRETS "s";
    projected_configmap_optional: "projected-configMap" CONFIG_MAPS "m";
    projected_secret_optional: "projected-secret" SECRETS "s";
}

/// One projected volume can combine a ConfigMap, a Secret and the downward API.
#[actix::test]
async fn projected_all_sources() {
    with_cluster!(cluster => {
        let name = json!({"items": [{"path": "name", "fieldRef": {"fieldPath": "metadata.name"}}]});
        let sources = json!([
            {"configMap": {"name": "m", "items": [{"key": "data-1", "path": "map"}]}},
            {"secret": {"name": "s", "items": [{"key": "data-1", "path": "secret"}]}},
            {"downwardAPI": name},
        ]);
        let volume = json!({"projected": {"sources": sources}});
        let printed = cluster.create_config_map_and_secret().await.script_output(volume, "cat /v/map /v/secret /v/name", json!({})).await;
        assert_eq!(printed, "value-1value-1p");
    });
}

/// A pod gets the Secret of its own namespace, although another namespace has a Secret with the same name.
///
/// Conformance: `secret-volume-own-namespace`.
#[actix::test]
async fn a_pod_gets_the_secret_of_its_own_namespace() {
    with_cluster!(cluster => {
        let namespace = json!({"metadata": {"name": "other"}});
        assert_created(&post(&cluster.api, "/api/v1/namespaces", &namespace).await);
        let other = json!({"metadata": {"name": "s"}, "stringData": {"data-1": "another's"}});
        assert_created(&post(&cluster.api, "/api/v1/namespaces/other/secrets", &other).await);
        let volume = json!({"secret": {"secretName": "s"}});
        let printed = cluster.create_config_map_and_secret().await.script_output(volume, "cat /v/data-1", json!({})).await;
        assert_eq!(printed, "value-1");
    });
}

/// Five pods start at the same time, each with a Secret volume and 50 ConfigMap volumes.
///
/// Conformance: `secret-and-configmap-volumes`, `many-configmap-volumes`.
#[actix::test]
async fn pods_with_many_volumes_start_at_the_same_time() {
    with_cluster!(cluster => {
        cluster.create_config_map_and_secret().await;
        let secret = json!({"secret": {"secretName": "s"}});
        let mut pods = Vec::new();
        for name in ["a", "b", "c", "d", "e"] {
            let pod = cluster.create_pod(name, secret.clone(), "cat /v/data-1 /m*/data-1 | wc -c", json!({})).await;
            let mut pod_json = serde_json::to_value(&pod).unwrap();
            for number in 0..50 {
                let name = format!("m{number}");
                let volumes = pod_json["spec"]["volumes"].as_array_mut().unwrap();
                volumes.push(json!({"name": name, "configMap": {"name": "m"}}));
                let mounts = pod_json["spec"]["containers"][0]["volumeMounts"].as_array_mut().unwrap();
                mounts.push(json!({"name": name, "mountPath": format!("/{name}")}));
            }
            pods.push(serde_json::from_value::<Pod>(pod_json).unwrap());
        }
        let pod_starts = pods.iter().map(|pod| cluster.run(pod));
        for ids in futures::future::join_all(pod_starts).await {
            assert_eq!(wait_for_exit(cluster.runtime, &ids[0]).await.code, 0);
            let printed = log(cluster.runtime, &ids[0], LogQuery::default()).await;
            assert_eq!(printed.trim(), (51 * "value-1".len()).to_string());
        }
    });
}

/// Generates tests that mount one file of a volume, over an existing file or at a new path.
macro_rules! sub_path_tests {
    ($($test:ident: $kind:literal $fields:tt $sub_path:literal at $target:literal => $printed:literal;)*) => {$(
        #[actix::test]
        async fn $test() {
            with_cluster!(cluster => {
                let volume = volume_of_kind($kind, json!($fields), None);
                let script = concat!("cat ", $target);
                cluster.create_config_map_and_secret().await;
                let pod = cluster.create_pod("p", volume, script, json!({})).await;
                let mut pod_json = serde_json::to_value(&pod).unwrap();
                pod_json["spec"]["containers"][0]["volumeMounts"] =
                    json!([{"name": "v", "mountPath": $target, "subPath": $sub_path}]);
                let ids = cluster.run(&serde_json::from_value(pod_json).unwrap()).await;
                assert_eq!(wait_for_exit(cluster.runtime, &ids[0]).await.code, 0);
                assert_eq!(log(cluster.runtime, &ids[0], LogQuery::default()).await, $printed);
            });
        }
    )*};
}

sub_path_tests! {
    subpath_configmap: "configMap" {"name": "m"} "data-1" at "/new/file" => "value-1";
    subpath_configmap_over_file: "configMap" {"name": "m"} "data-1" at "/bin/hostname" => "value-1";
    subpath_secret: "secret" {"name": "s"} "data-1" at "/new/file" => "value-1";
    subpath_projected: "projected-configMap" {"name": "m"} "data-1" at "/new/file" => "value-1";
    subpath_downward: "downwardAPI" {"items": [{"path": "n", "fieldRef": {"fieldPath": "metadata.name"}}]} "n" at "/new/file" => "p";
}
