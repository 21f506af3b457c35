//! Tests a container's command, environment variables, privileges, files and termination message.

use actix_web::test::TestRequest;
use kagero::agent::render::ConfigError;
use kagero::env::runtime::LogQuery;
use kagero_test_support::client::{patch, send};
use serde_json::{Value, json};

use crate::fixtures::cluster::PODS;
use crate::fixtures::pods::{BUSYBOX, log, wait_for_exit, wait_for_log_text};
use crate::with_cluster;

/// A container that runs a script, with the additional fields in `overrides`.
fn script_container(script: &str, overrides: &Value) -> Value {
    let mut container = json!({"command": [BUSYBOX, "sh", "-c", script]});
    crate::fixtures::cluster::merge(&mut container, overrides);
    container
}

/// Generates one test for each row. A row has the container, the rest of the pod's spec, and the expected output. Each
/// test first creates the ConfigMap `m` and the Secret `s`. Both have `data-1=value-1` and `path.to.data-2=value-2`.
macro_rules! output_tests {
    ($($(#[$doc:meta])* $test:ident: $container:expr, $spec:tt => $printed:expr;)*) => {$(
        $(#[$doc])*
        #[actix::test]
        async fn $test() {
            with_cluster!(cluster => {
                let (exit, printed) = cluster.create_config_map_and_secret().await.run_to_exit($container, json!($spec)).await;
                assert_eq!((exit.code, printed.as_str()), (0, $printed));
            });
        }
    )*};
}

output_tests! {
    container_image_defaults: json!({}), {} => "the image's command\n";
    container_args: json!({"args": ["echo", "other", "arguments"]}), {} => "other arguments\n";
    container_command: json!({"command": [BUSYBOX, "echo"]}), {} => "\n";
    /// Conformance: `container-command-args`, `container-output-in-log`.
    command_and_args_replace_those_of_the_image: json!({"command": [BUSYBOX, "echo"], "args": ["both"]}), {} => "both\n";
    env_from_env: script_container("echo \"$C\"", &json!({"env": [
        {"name": "A", "value": "a-value"}, {"name": "B", "value": "b-value"}, {"name": "C", "value": "$(A);;$(B)"},
    ]})), {} => "a-value;;b-value\n";
    command_from_env: script_container("A=wrong; echo \"$(A)\"", &json!({"env": [{"name": "A", "value": "a-value"}]})), {} => "a-value\n";
    args_from_env: json!({"args": ["echo", "$(A)"], "env": [{"name": "A", "value": "a-value"}]}), {} => "a-value\n";

    configmap_env_key: script_container("echo $K", &variable("K", &json!({"configMapKeyRef": {"name": "m", "key": "data-1"}}))), {} => "value-1\n";
    secret_env_key: script_container("echo $K", &variable("K", &json!({"secretKeyRef": {"name": "s", "key": "data-1"}}))), {} => "value-1\n";
    configmap_env_all: script_container(PRINT_ENV, &env_from("configMapRef", "m", &["", "p_"])), {} => expected_env("data-1=value-1 p_data-1=value-1 p_path.to.data-2=value-2 path.to.data-2=value-2").as_str();
    secret_env_all: script_container(PRINT_ENV, &env_from("secretRef", "s", &[""])), {} => expected_env("data-1=value-1 path.to.data-2=value-2").as_str();
    configmap_env_prefixes: script_container(PRINT_ENV, &env_from("configMapRef", "m", &["1-2.3_", "$_-.!", "a:b#"])), {} => PREFIXED_ENV;
    secret_env_prefixes: script_container(PRINT_ENV, &env_from("secretRef", "s", &["1-2.3_", "$_-.!", "a:b#"])), {} => PREFIXED_ENV;

    downward_env_host_ip: script_container("echo $K", &field_env("status.hostIP")), {} => "10.0.0.1\n";
    downward_env_host_ips: script_container("echo $K", &field_env("status.hostIPs")), {} => "10.0.0.1\n";
    downward_env_resources: script_container("echo $K $L $M $N", &resource_env(&json!({
        "requests": {"cpu": "250m", "memory": "32Mi"}, "limits": {"cpu": "1250m", "memory": "64Mi"},
    }))), {} => "1 33554432 2 67108864\n";
    downward_env_resource_defaults: script_container("echo $M $N", &resource_env(&json!({}))), {} => "3 1073741824\n";

    run_as_user: script_container("id -u", &json!({"securityContext": {"runAsUser": 65534}})), {} => "65534\n";
    run_as_group_container: script_container("id -u; id -g", &json!({"securityContext": {"runAsUser": 1001, "runAsGroup": 2002}})), {} => "1001\n2002\n";
    run_as_group_pod: script_container("id -u; id -g", &json!({})), {"securityContext": {"runAsUser": 1001, "runAsGroup": 2002}} => "1001\n2002\n";
    run_unprivileged: script_container("ip link add dummy0 type dummy 2>/dev/null || echo refused", &json!({"securityContext": {"privileged": false}})), {} => "refused\n";
    readonly_rootfs: script_container("touch /file 2>/dev/null || echo refused", &json!({"securityContext": {"readOnlyRootFilesystem": true}})), {} => "refused\n";
    writable_rootfs: script_container("touch /file && ls /file", &json!({"securityContext": {"readOnlyRootFilesystem": false}})), {} => "/file\n";
    // With `NoNewPrivs`, the kernel ignores the setuid bit of programs like `sudo`.
    no_privilege_escalation: script_container("id -u; grep NoNewPrivs /proc/self/status", &json!({"securityContext": {"runAsUser": 1000, "allowPrivilegeEscalation": false}})), {} => "1000\nNoNewPrivs:\t1\n";
    sysctl_set: script_container("cat /proc/sys/kernel/shm_rmid_forced", &json!({})), {"securityContext": {"sysctls": [{"name": "kernel.shm_rmid_forced", "value": "1"}]}} => "1\n";
    host_aliases: script_container("grep example /etc/hosts", &json!({})), {"hostAliases": [{"ip": "123.45.67.89", "hostnames": ["a.example", "b.example"]}]} => "123.45.67.89\ta.example\tb.example\n";
    /// Conformance: `subpathexpr`.
    a_sub_path_expression_selects_the_directory_to_mount: script_container("ls /whole", &sub_path_mounts("foo", "$(POD_NAME)")), {"volumes": [{"name": "v", "emptyDir": {}}]} => "foo\n";
}

/// A script that prints all variables. It reads `/proc`, because the shell drops variables with a dot in their name.
const PRINT_ENV: &str = "tr '\\0' ' ' </proc/self/environ; true";

/// The output of [`PRINT_ENV`] if each key is imported with three prefixes. The variables are sorted by name.
const PREFIXED_ENV: &str = "$_-.!data-1=value-1 $_-.!path.to.data-2=value-2 1-2.3_data-1=value-1 1-2.3_path.to.data-2=value-2 \
    HOME=/ HOSTNAME=p PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin a:b#data-1=value-1 a:b#path.to.data-2=value-2 ";

/// The output of [`PRINT_ENV`] if the container has `variables` in addition to `HOME`, `HOSTNAME` and `PATH`.
fn expected_env(variables: &str) -> String {
    format!(
        "HOME=/ HOSTNAME=p PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin {variables} "
    )
}

/// The container fields for one variable with this `valueFrom`.
fn variable(name: &str, from: &Value) -> Value {
    json!({"env": [{"name": name, "valueFrom": from}]})
}

/// The container fields that set the variable `K` to a field of the pod.
fn field_env(path: &str) -> Value {
    variable("K", &json!({"fieldRef": {"fieldPath": path}}))
}

/// The container fields that import all keys of a ConfigMap or Secret as variables, once with each prefix.
fn env_from(kind: &str, name: &str, prefixes: &[&str]) -> Value {
    let source = |prefix: &&str| json!({"prefix": prefix, kind: {"name": name}});
    json!({"envFrom": prefixes.iter().map(source).collect::<Vec<_>>()})
}

/// The container fields that set `K` and `L` to the CPU and memory requests, and `M` and `N` to the limits.
fn resource_env(resources: &Value) -> Value {
    let fields = [
        ("K", "requests.cpu"),
        ("L", "requests.memory"),
        ("M", "limits.cpu"),
        ("N", "limits.memory"),
    ];
    let variable = |(name, field)| json!({"name": name, "valueFrom": {"resourceFieldRef": {"resource": field}}});
    json!({"resources": resources, "env": fields.map(variable)})
}

/// Mounts the volume `v` twice: completely at `/whole`, and with `sub_path_expr` at `/part`. The expression can use the
/// variables `POD_NAME` and `ANNOTATION`.
fn sub_path_mounts(pod_name: &str, sub_path_expr: &str) -> Value {
    let annotation = json!({"fieldRef": {"fieldPath": "metadata.annotations['path']"}});
    json!({
        "env": [{"name": "POD_NAME", "value": pod_name}, {"name": "ANNOTATION", "valueFrom": annotation}],
        "volumeMounts": [
            {"name": "v", "mountPath": "/part", "subPathExpr": sub_path_expr},
            {"name": "v", "mountPath": "/whole"},
        ],
    })
}

/// Conformance: `downward-env-name-ip`, `downward-env-uid`.
#[actix::test]
async fn variables_can_contain_the_pods_name_namespace_ip_and_uid() {
    with_cluster!(cluster => {
        let fields = ["metadata.name", "metadata.namespace", "status.podIP", "metadata.uid"];
        let variables = fields.iter().zip(["A", "B", "C", "D"]);
        let env: Vec<_> = variables.map(|(path, name)| json!({"name": name, "valueFrom": {"fieldRef": {"fieldPath": path}}})).collect();
        let print_variables = "echo $A $B $D; ip -4 addr | grep -c \"inet $C/\"";
        let (_, printed) = cluster.run_to_exit(script_container(print_variables, &json!({"env": env})), json!({})).await;
        assert_eq!(printed, format!("p default {}-p\n1\n", cluster.node.uid));
    });
}

/// Conformance: `subpathexpr-absolute`, `subpathexpr-backticks`.
#[actix::test]
async fn a_sub_path_expression_that_leads_out_of_its_volume_is_refused() {
    with_cluster!(cluster => {
        for (number, value) in ["/tmp", "..", "`..`/.."].into_iter().enumerate() {
            let spec = json!({"volumes": [{"name": "v", "emptyDir": {}}]});
            let pod = cluster.create_pod_with(script_container("true", &sub_path_mounts(value, "$(POD_NAME)")), spec).await;
            let refused = cluster.try_run(&pod).await;
            assert_eq!(refused, Err(ConfigError::Path(value.to_owned())), "{number}");
            for sandbox in cluster.runtime.list().await.unwrap().sandboxes {
                cluster.runtime.remove_sandbox(&sandbox.id).await.unwrap();
            }
            let delete = TestRequest::delete().uri("/api/v1/namespaces/default/pods/p");
            assert_eq!(send(&cluster.api, delete).await.code, 200);
        }
    });
}

/// The container's `subPathExpr` refers to an annotation. The container cannot start until the annotation exists. A
/// later change of the annotation does not change the mounted path.
///
/// Conformance: `subpathexpr-repaired`, `subpathexpr-write`.
#[actix::test]
async fn a_container_waits_until_its_sub_path_expression_is_valid() {
    with_cluster!(cluster => {
        let container = script_container(
            "touch /whole/mine/foo/from-whole /part/from-part; ls /part /whole/mine/foo; sleep 1000",
            &sub_path_mounts("foo", "$(ANNOTATION)/$(POD_NAME)"),
        );
        let spec = json!({"volumes": [{"name": "v", "emptyDir": {}}]});
        let pod = cluster.create_pod_with(container, spec).await;
        let refused = cluster.try_run(&pod).await.unwrap_err();
        assert!(matches!(&refused, ConfigError::Missing { name, .. } if name == "ANNOTATION"), "{refused}");
        for sandbox in cluster.runtime.list().await.unwrap().sandboxes {
            cluster.runtime.remove_sandbox(&sandbox.id).await.unwrap();
        }
        let mut pod = pod;
        for path in ["mine", "later"] {
            let annotation = json!({"metadata": {"annotations": {"path": path}}});
            let uri = format!("{PODS}/p");
            let patched = patch(&cluster.api, &uri, "application/merge-patch+json", &annotation).await;
            assert_eq!(patched.code, 200, "{}", patched.text());
            pod.metadata.annotations = serde_json::from_value(patched.json()["metadata"]["annotations"].clone()).unwrap();
            if path == "mine" {
                let ids = cluster.run(&pod).await;
                let listing = "/part:\nfrom-part\nfrom-whole\n\n/whole/mine/foo:\nfrom-part\nfrom-whole\n";
                wait_for_log_text(cluster.runtime, &ids[0], listing).await;
            } else {
                cluster.write_volumes(&cluster.assignment(&pod).await).await;
            }
        }
    });
}

/// Conformance: `managed-etc-hosts`.
#[actix::test]
async fn the_node_provides_etc_hosts_unless_the_container_mounts_its_own() {
    with_cluster!(cluster => {
        let hosts_mount = json!({"volumeMounts": [{"name": "v", "mountPath": "/etc/hosts", "subPath": "data-1"}]});
        let volume = json!({"volumes": [{"name": "v", "configMap": {"name": "m"}}]});
        let pod = cluster.create_config_map_and_secret().await.create_pod_with(script_container("cat /etc/hosts", &hosts_mount), volume).await;
        let mut pod_json = serde_json::to_value(&pod).unwrap();
        let mut without_mount = pod_json["spec"]["containers"][0].clone();
        without_mount["name"] = json!("managed");
        without_mount["volumeMounts"] = json!([]);
        pod_json["spec"]["containers"].as_array_mut().unwrap().push(without_mount);
        let ids = cluster.run(&serde_json::from_value(pod_json).unwrap()).await;
        for (id, expected) in ids.iter().zip(["value-1", "localhost"]) {
            wait_for_exit(cluster.runtime, id).await;
            let printed = log(cluster.runtime, id, LogQuery::default()).await;
            assert_eq!(printed.contains("localhost"), expected == "localhost", "{printed}");
            assert!(printed.contains(expected), "{printed}");
        }
    });
}

/// Generates one test for each row: a script, more container fields, the exit code, and the termination message.
macro_rules! termination_message_tests {
    ($($test:ident: $script:literal $container:tt, $code:literal => $message:literal;)*) => {$(
        #[actix::test]
        async fn $test() {
            with_cluster!(cluster => {
                let (exit, _) = cluster.run_to_exit(script_container($script, &json!($container)), json!({})).await;
                assert_eq!((exit.code, exit.message.as_str()), ($code, $message));
            });
        }
    )*};
}

termination_message_tests! {
    termination_message_log_success: "printf DONE" {"terminationMessagePolicy": "FallbackToLogsOnError"}, 0 => "";
    termination_message_log_failure: "printf DONE; exit 1" {"terminationMessagePolicy": "FallbackToLogsOnError"}, 1 => "DONE";
    termination_message_file: "printf OK > /dev/termination-log; echo DONE" {"terminationMessagePolicy": "FallbackToLogsOnError"}, 0 => "OK";
    termination_message_custom_path: "printf DONE > /dev/my-log" {"terminationMessagePath": "/dev/my-log", "securityContext": {"runAsUser": 10000}}, 0 => "DONE";
}
