//! Tests how programs in pods get their credentials and use the API. Also tests changes to running pods.
//!
//! `pod-1` and `pod-2` already run when a check starts. In calls of `Lab`'s methods, a number selects a node.

use serde_json::{Value, json};

use super::workloads::{
    a_replication_controller_serves_before_and_after_scaling, kubectl_guestbook, replicaset_serves,
};
use crate::fixtures::dev::{STEP_TIMEOUT, until};
use crate::fixtures::network_lab::{IMAGE, Lab, Setup};
use crate::in_one_cluster;

/// The standard directory of a pod's ServiceAccount files.
const ACCOUNT_DIR: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// Prepends the shell function `call_api URL …` to a script. The function runs curl with the pod's own token.
fn with_call_api(script: &str) -> String {
    format!(
        r#"call_api() {{ curl -sS --cacert {ACCOUNT_DIR}/ca.crt -H "Authorization: Bearer $(cat {ACCOUNT_DIR}/token)" "$@"; }}
{script}"#
    )
}

/// Writes to a pod's subresource. The request is sent from inside `pod-1`, because kubectl has no command for it.
fn write_subresource(lab: &Lab, verb: &str, path: &str, body: &Value) -> Value {
    let (method, content_type) = match verb {
        "PUT" => ("PUT", "application/json"),
        _ => ("PATCH", "application/strategic-merge-patch+json"),
    };
    let url = format!("https://kubernetes.default.svc/api/v1/namespaces/default/pods/{path}");
    let script =
        format!("call_api -X {method} -H 'Content-Type: {content_type}' -d '{body}' {url}");
    let printed = lab.run_in("pod-1", &with_call_api(&script)).unwrap();
    let answer: Value = serde_json::from_str(&printed).unwrap();
    assert_eq!(answer["kind"], "Pod", "{answer}");
    answer
}

/// A pod has its namespace, the CA certificate and a token in the standard directory. The API accepts the token.
///
/// Conformance: `serviceaccount-files-mounted`.
pub fn a_pod_has_its_service_account_files(lab: &Lab) {
    let script = format!(
        r#"cat {ACCOUNT_DIR}/namespace; echo
call_api -X POST -H 'Content-Type: application/json' -d '{{"apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview"}}' \
    https://kubernetes.default.svc/apis/authentication.k8s.io/v1/selfsubjectreviews"#
    );
    let printed = lab.run_in("pod-1", &with_call_api(&script)).unwrap();
    let (namespace, review) = printed.split_once('\n').unwrap();
    assert_eq!(namespace, "default");
    let user = "system:serviceaccount:default:default";
    assert!(review.contains(user), "{review}");
}

/// A pod verifies its own token with the key that OIDC discovery publishes. The script converts the key and the
/// signature to DER, which openssl needs. The long hexadecimal constant is the DER header of a P-256 public key.
///
/// Conformance: `serviceaccount-oidc`.
fn a_pod_verifies_its_token_through_oidc_discovery(lab: &Lab) {
    let script = format!(
        r#"cd /dev/shm
field() {{ sed "s/.*\"$1\":\"\([^\"]*\)\".*/\1/"; }}
decode() {{ t=$(echo "$1" | tr -- -_ +/); while [ $((${{#t}} % 4)) != 0 ]; do t="$t="; done; echo "$t" | openssl base64 -d -A; }}
der_integer() {{
    n=$1
    while [ "${{n#00}}" != "$n" ]; do n=${{n#00}}; done
    case $n in [89a-f]*) n=00$n ;; esac
    printf '02%02x%s' $((${{#n}} / 2)) "$n"
}}
jwks_uri=$(call_api https://kubernetes.default.svc/.well-known/openid-configuration | field jwks_uri)
key=$(call_api "$jwks_uri")
{{
    echo 3059301306072a8648ce3d020106082a8648ce3d03010703420004 | xxd -r -p
    decode "$(echo "$key" | field x)"; decode "$(echo "$key" | field y)"
}} >key
token=$(cat {ACCOUNT_DIR}/token)
signature=$(decode "${{token##*.}}" | xxd -p -c 64)
r_and_s=$(der_integer "$(echo "$signature" | cut -c 1-64)")$(der_integer "$(echo "$signature" | cut -c 65-128)")
printf '30%02x%s' $((${{#r_and_s}} / 2)) "$r_and_s" | xxd -r -p >signature
printf %s "${{token%.*}}" | openssl dgst -sha256 -verify key -keyform DER -signature signature"#
    );
    let printed = lab.run_in("pod-1", &with_call_api(&script)).unwrap();
    assert_eq!(printed, "Verified OK\n");
}

/// Conformance: `serviceaccount-projected-token`.
fn a_projected_volume_can_contain_a_token_for_another_audience(lab: &Lab) {
    let source = json!({"serviceAccountToken": {"path": "own", "audience": "vault", "expirationSeconds": 7_200}});
    let mounts = json!([{"name": "token", "mountPath": "/token"}]);
    let container =
        json!({"name": "c", "image": IMAGE, "imagePullPolicy": "Never", "volumeMounts": mounts});
    let spec = json!({
        "containers": [container], "volumes": [{"name": "token", "projected": {"sources": [source]}}],
    });
    lab.start_pod("projected", 2, &json!({}), &spec);
    let token = lab.run_in("projected", "cat /token/own").unwrap();
    assert_eq!(token.split('.').count(), 3, "{token}");
}

/// Two ephemeral containers can be added to a running pod, one after the other.
///
/// Conformance: `ephemeral-container-start`, `ephemeral-container-second`.
fn ephemeral_containers_can_be_added_to_a_running_pod(lab: &Lab) {
    for name in ["first", "second"] {
        let command = ["/bin/sh", "-c", "echo hello from $0; exec sleep 1000", name];
        let container =
            json!({"name": name, "image": IMAGE, "imagePullPolicy": "Never", "command": command});
        let patch = json!({"spec": {"ephemeralContainers": [container]}});
        write_subresource(lab, "PATCH", "pod-2/ephemeralcontainers", &patch);
        until(&format!("container {name} runs"), STEP_TIMEOUT, || {
            let printed = lab.kubectl(1, &format!("logs pod-2 -c {name}"))?;
            (printed == format!("hello from {name}\n"))
                .then_some(())
                .ok_or(printed)
        });
        let printed = lab.kubectl(1, &format!("exec pod-2 -c {name} -- hostname"));
        assert_eq!(printed.unwrap(), "pod-2\n");
    }
    let pod = lab.get(1, "pod pod-2").unwrap();
    let containers = pod["spec"]["ephemeralContainers"].as_array().unwrap();
    assert_eq!(containers.len(), 2);
}

/// A script that prints a container's limits from its cgroup, version 1 or 2.
const PRINT_LIMITS: &str = "cd /sys/fs/cgroup; cat memory/memory.limit_in_bytes cpu/cpu.cfs_quota_us 2>/dev/null || \
    { cat memory.max; cut -d ' ' -f 1 cpu.max; }";

/// Waits until a container's status and its cgroup have these limits. One millicore is a CPU quota of 100 µs.
fn await_limits(lab: &Lab, pod: &str, container: &str, millicores: u64, mebibytes: u64) {
    let expected = format!("{}\n{}\n", mebibytes << 20, millicores * 100);
    until(&format!("{container} is resized"), STEP_TIMEOUT, || {
        let containers = lab.get(1, &format!("pod {pod}"))?["status"]["containerStatuses"].clone();
        let mut containers = containers.as_array().unwrap().iter();
        let status = containers
            .find(|status| status["name"] == container)
            .unwrap();
        let limits = json!({"cpu": format!("{millicores}m"), "memory": format!("{mebibytes}Mi")});
        if status["resources"]["limits"] != limits {
            return Err(status.to_string());
        }
        assert_eq!(status["restartCount"], 0);
        let arguments = [
            "exec",
            pod,
            "-c",
            container,
            "--",
            "/bin/sh",
            "-c",
            PRINT_LIMITS,
        ];
        let printed = lab.kubectl_args(&arguments)?;
        (printed == expected).then_some(()).ok_or(printed)
    });
}

fn cpu_and_memory(millicores: u64, mebibytes: u64) -> Value {
    json!({"cpu": format!("{millicores}m"), "memory": format!("{mebibytes}Mi")})
}

/// Starts a pod on the third node, with one container for each item of `resources`.
fn start_pod(lab: &Lab, name: &str, resources: &[Value]) {
    let container = |(number, resources): (usize, &Value)| {
        json!({
            "name": format!("c{number}"), "image": IMAGE, "imagePullPolicy": "Never", "resources": resources,
            "command": ["/bin/sleep", "1000"],
        })
    };
    let containers: Vec<_> = resources.iter().enumerate().map(container).collect();
    lab.start_pod(name, 3, &json!({}), &json!({ "containers": containers }));
}

/// One patch changes the limits of six containers. The first container has no limits before the resize.
///
/// Conformance: `resize-six-containers`.
fn one_patch_resizes_six_containers(lab: &Lab) {
    // Each pair is the CPU limit in millicores and the memory limit in MiB.
    let old_limits = [(20, 40), (10, 50), (20, 50), (30, 60), (30, 60)];
    let new_limits = [(20, 60), (10, 40), (20, 40), (10, 60), (30, 60), (40, 70)];
    let resources = |(cpu, memory)| json!({"requests": cpu_and_memory(5, 10), "limits": cpu_and_memory(cpu, memory)});
    let initial = [json!({})].into_iter().chain(old_limits.map(resources));
    start_pod(lab, "six", &initial.collect::<Vec<_>>());
    let containers = new_limits.map(resources).into_iter().enumerate();
    let containers = containers
        .map(|(number, resources)| json!({"name": format!("c{number}"), "resources": resources}));
    let patch = json!({"spec": {"containers": containers.collect::<Vec<_>>()}});
    write_subresource(lab, "PATCH", "six/resize", &patch);
    for (number, (millicores, mebibytes)) in new_limits.into_iter().enumerate() {
        await_limits(lab, "six", &format!("c{number}"), millicores, mebibytes);
    }
}

/// Resizes a pod with a PUT, from a CPU request of 2m to 1m. Both values give the kernel's smallest CPU weight, but the
/// status must still show the new value.
///
/// Conformance: `resize-by-update`, `resize-equivalent`.
fn the_status_shows_a_resize_that_does_not_change_the_cgroup(lab: &Lab) {
    let resources = |cpu: &str| json!({"requests": {"cpu": cpu}, "limits": {"cpu": "50m"}});
    start_pod(lab, "one", &[resources("2m")]);
    let mut pod = lab.get(1, "pod one").unwrap();
    pod["spec"]["containers"][0]["resources"] = resources("1m");
    pod["metadata"]
        .as_object_mut()
        .unwrap()
        .remove("resourceVersion");
    pod["metadata"]
        .as_object_mut()
        .unwrap()
        .remove("annotations");
    write_subresource(lab, "PUT", "one/resize", &pod);
    until("the status shows the new request", STEP_TIMEOUT, || {
        let pod = lab.get(1, "pod one")?;
        let status = &pod["status"]["containerStatuses"][0]["resources"];
        (*status == resources("1m"))
            .then_some(())
            .ok_or_else(|| status.to_string())
    });
    let path = "/api/v1/namespaces/default/pods/one";
    let read = |path: &str| lab.kubectl(1, &format!("get --raw {path}")).unwrap();
    assert_eq!(read(path), read(&format!("{path}/resize")));
}

/// Like [`await_limits`], for the limits of the whole pod. All nodes share this machine's cgroup tree, so the script
/// finds the pod's cgroup by the pod's uid.
fn await_limits_of_pod(lab: &Lab, pod: &str, resources: &Value, millicores: u64, mebibytes: u64) {
    let expected = format!("{}\n{}\n", mebibytes << 20, millicores * 100);
    until(&format!("{pod} is resized"), STEP_TIMEOUT, || {
        let object = lab.get(1, &format!("pod {pod}"))?;
        let status = &object["status"];
        if status["resources"] != *resources
            || status["allocatedResources"] != resources["requests"]
        {
            return Err(status.to_string());
        }
        let cgroup = format!("kagero/*/{}", object["metadata"]["uid"].as_str().unwrap());
        let script = format!(
            "cd /sys/fs/cgroup; cat memory/{cgroup}/memory.limit_in_bytes cpu/{cgroup}/cpu.cfs_quota_us 2>/dev/null ||
            {{ cat {cgroup}/memory.max; cut -d ' ' -f 1 {cgroup}/cpu.max; }}"
        );
        let printed = lab.try_run_on("n3", &script)?;
        (printed == expected).then_some(()).ok_or(printed)
    });
}

/// Resources can be set for a whole pod, and can be resized together with those of its containers.
///
/// Conformance: `pod-level-resources`, `resize-pod-level`.
fn pod_level_resources_can_be_set_and_resized(lab: &Lab) {
    let run_pod = |name: &str, pod_level: &Value, per_container: &Value| {
        let container = |name: &str| {
            json!({
                "name": name, "image": IMAGE, "imagePullPolicy": "Never", "resources": per_container,
                "command": ["/bin/sleep", "1000"],
            })
        };
        let spec =
            json!({"containers": [container("c0"), container("c1")], "resources": pod_level});
        lab.start_pod(name, 3, &json!({}), &spec);
    };
    let guaranteed =
        json!({"requests": cpu_and_memory(100, 100), "limits": cpu_and_memory(100, 100)});
    run_pod("whole", &guaranteed, &json!({}));
    let pod = lab.get(1, "pod whole").unwrap();
    assert_eq!(pod["spec"]["resources"], guaranteed);
    assert_eq!(pod["status"]["qosClass"], "Guaranteed");
    await_limits_of_pod(lab, "whole", &guaranteed, 100, 100);

    let resources = |(cpu, memory)| json!({"requests": cpu_and_memory(5, 10), "limits": cpu_and_memory(cpu, memory)});
    let pod_level = |(cpu, memory)| json!({"requests": cpu_and_memory(20, 30), "limits": cpu_and_memory(cpu, memory)});
    run_pod("part", &pod_level((60, 80)), &resources((50, 60)));
    for (pod_limits, limits) in [((90, 100), (70, 90)), ((40, 70), (30, 50))] {
        let container = |name: &str| json!({"name": name, "resources": resources(limits)});
        let spec = json!({"resources": pod_level(pod_limits), "containers": [container("c0"), container("c1")]});
        write_subresource(lab, "PATCH", "part/resize", &json!({ "spec": spec }));
        for name in ["c0", "c1"] {
            await_limits(lab, "part", name, limits.0, limits.1);
        }
        await_limits_of_pod(
            lab,
            "part",
            &pod_level(pod_limits),
            pod_limits.0,
            pod_limits.1,
        );
    }
}

/// A cluster whose pods have the role `cluster-admin`.
fn cluster_with_admin_pods() -> Lab {
    let lab = super::cluster(Setup::IPV4);
    let account = "--clusterrole=cluster-admin --serviceaccount=default:default";
    lab.kubectl(1, &format!("create clusterrolebinding pods {account}"))
        .unwrap();
    lab
}

// Defines one test, whose name follows the colon. The test starts a cluster and runs the listed checks in it.
in_one_cluster! {
    a_pod_has_its_service_account_files
    a_pod_verifies_its_token_through_oidc_discovery
    a_projected_volume_can_contain_a_token_for_another_audience
    ephemeral_containers_can_be_added_to_a_running_pod
    one_patch_resizes_six_containers
    the_status_shows_a_resize_that_does_not_change_the_cgroup
    pod_level_resources_can_be_set_and_resized
    replicaset_serves
    a_replication_controller_serves_before_and_after_scaling
    kubectl_guestbook: pods_use_the_api_and_can_be_changed_while_running cluster_with_admin_pods();
}
