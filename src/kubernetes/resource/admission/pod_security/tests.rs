//! Tests of the PodSecurity levels: the violations that each level reports for typical pods.

use serde_json::json;

use super::*;

fn violations(level: &str, spec: &Value) -> String {
    let (level, version) = level.split_once(':').unwrap_or((level, "latest"));
    let versioned_level = VersionedLevel {
        level: level.parse().unwrap(),
        version: version.parse().unwrap(),
    };
    Violations::of(versioned_level, spec, &Value::Null).to_string()
}

/// A pod spec with one container `c` that has this security context.
fn pod_with_context(context: &Value) -> Value {
    json!({"containers": [{"name": "c", "securityContext": context}]})
}

#[test]
fn baseline_forbids_access_to_the_node() {
    let port = json!({"containerPort": 80, "hostPort": 80});
    for (spec, expected) in [
        (pod_with_context(&json!({})), ""),
        (
            pod_with_context(
                &json!({"capabilities": {"add": ["CHOWN"], "drop": ["ALL"]}, "runAsUser": 0}),
            ),
            "",
        ),
        (
            json!({"hostNetwork": true, "hostPID": true, "containers": []}),
            "host namespaces (hostNetwork=true, hostPID=true)",
        ),
        (
            pod_with_context(&json!({"privileged": true})),
            "privileged (container \"c\" must not set securityContext.privileged=true)",
        ),
        (
            json!({"containers": [], "volumes": [{"name": "v", "hostPath": {"path": "/"}}, {"name": "w", "emptyDir": {}}]}),
            "hostPath volumes (volume \"v\")",
        ),
        (
            json!({"initContainers": [{"name": "i", "ports": [port]}], "containers": [{"name": "c", "ports": [port]}]}),
            "hostPort (containers \"i\", \"c\" use hostPort 80)",
        ),
        (
            pod_with_context(&json!({"capabilities": {"add": ["SYS_ADMIN", "NET_RAW"]}})),
            "non-default capabilities (container \"c\" must not include \"NET_RAW\", \"SYS_ADMIN\" in \
             securityContext.capabilities.add)",
        ),
        (
            pod_with_context(
                &json!({"seccompProfile": {"type": "Unconfined"}, "procMount": "Unmasked"}),
            ),
            "procMount (container \"c\" must not set securityContext.procMount to \"Unmasked\"), seccompProfile (container \
             \"c\" must not set securityContext.seccompProfile.type to \"Unconfined\")",
        ),
        (
            json!({"containers": [], "securityContext": {"seLinuxOptions": {"type": "spc_t", "user": "u"},
                "appArmorProfile": {"type": "Unconfined"}, "sysctls": [{"name": "kernel.msgmax"}]}}),
            "forbidden AppArmor profile (pod must not set AppArmor profile type to \"Unconfined\"), seLinuxOptions (pod set \
             forbidden securityContext.seLinuxOptions: type \"spc_t\"; user may not be set), forbidden sysctls (kernel.msgmax)",
        ),
    ] {
        assert_eq!(violations("baseline", &spec), expected, "{spec}");
        assert_eq!(violations("privileged", &spec), "");
    }
}

#[test]
fn baseline_forbids_access_to_the_cloud_metadata_service() {
    let versioned_level = |level: Level| VersionedLevel {
        level,
        version: "latest".parse().unwrap(),
    };
    let annotations = json!({"kagero.dev/metadata-service": "allow"});
    let violations_at = |level| {
        Violations::of(
            versioned_level(level),
            &json!({"containers": []}),
            &annotations,
        )
    };
    assert!(
        violations_at(Level::Baseline)
            .to_string()
            .contains("metadata service")
    );
    assert_eq!(violations_at(Level::Privileged).to_string(), "");
}

#[test]
fn restricted_requires_a_hardened_pod() {
    assert_eq!(
        violations("restricted", &pod_with_context(&json!({}))),
        "allowPrivilegeEscalation != false (container \"c\" must set securityContext.allowPrivilegeEscalation=false), \
         unrestricted capabilities (container \"c\" must set securityContext.capabilities.drop=[\"ALL\"]), runAsNonRoot != true \
         (pod or container \"c\" must set securityContext.runAsNonRoot=true), seccompProfile (pod or container \"c\" must set \
         securityContext.seccompProfile.type to \"RuntimeDefault\" or \"Localhost\")"
    );
    let hardened = json!({"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"], "add": ["NET_BIND_SERVICE"]},
        "runAsNonRoot": true, "seccompProfile": {"type": "RuntimeDefault"}});
    assert_eq!(violations("restricted", &pod_with_context(&hardened)), "");
    let mut pod_with_nfs = pod_with_context(&hardened);
    pod_with_nfs["volumes"] = json!([{"name": "v", "nfs": {"server": "s", "path": "/"}}]);
    pod_with_nfs["securityContext"] = json!({"runAsUser": 0});
    assert_eq!(
        violations("restricted", &pod_with_nfs),
        "restricted volume types (volume \"v\" uses restricted volume type \"nfs\"), runAsUser=0 (pod must not set runAsUser=0)"
    );
    assert_eq!(
        violations(
            "restricted:v1.0",
            &pod_with_context(&json!({"runAsNonRoot": true}))
        ),
        "",
        "rules of later versions should not apply to v1.0"
    );
}

#[test]
fn namespace_labels_set_the_policy() {
    // Returns the `enforce` level, the `warn` level, and the paths of the invalid labels.
    let policy = |labels: Value| {
        let mut causes = Causes::default();
        let namespace = json!({"metadata": {"labels": labels}});
        let policy = Policy::of(&namespace, Level::Baseline, &mut causes);
        let fields: Vec<_> = causes.iter().map(|cause| cause.field.clone()).collect();
        format!("{} {} {}", policy.enforce, policy.warn, fields.join(" "))
    };
    for (labels, expected) in [
        (Value::Null, "baseline:latest baseline:latest "),
        (
            json!({ENFORCE: "privileged"}),
            "privileged:latest privileged:latest ",
        ),
        (
            json!({ENFORCE: "restricted", "pod-security.kubernetes.io/enforce-version": "v1.25"}),
            "restricted:v1.25 restricted:v1.25 ",
        ),
        (
            json!({ENFORCE: "restricted", WARN: "privileged"}),
            "restricted:latest privileged:latest ",
        ),
        (
            json!({ENFORCE: "none", WARN: "some"}),
            "restricted:latest privileged:latest metadata.labels[pod-security.kubernetes.io/enforce] \
             metadata.labels[pod-security.kubernetes.io/warn]",
        ),
        (
            json!({"pod-security.kubernetes.io/audit-version": "1.2"}),
            "baseline:latest baseline:latest metadata.labels[pod-security.kubernetes.io/audit-version]",
        ),
    ] {
        assert_eq!(policy(labels), expected);
    }
}

#[test]
fn a_stricter_level_causes_warnings_about_existing_pods() {
    let pod = |name: &str, context: Value| json!({"metadata": {"name": name}, "spec": pod_with_context(&context)});
    let pods = [
        pod("a", json!({"privileged": true})),
        pod("b", json!({})),
        pod("c", json!({"privileged": true})),
    ];
    let versioned_level = VersionedLevel {
        level: Level::Baseline,
        version: Version::default(),
    };
    assert_eq!(
        existing_pod_warnings("n", versioned_level, pods.iter()),
        [
            "existing pods in namespace \"n\" violate the new PodSecurity enforce level \"baseline:latest\"",
            "a (and 1 other pod): privileged",
        ]
    );
    assert!(existing_pod_warnings("n", versioned_level, pods[1..2].iter()).is_empty());
}

#[test]
fn later_versions_allow_more_sysctls_and_the_root_of_a_user_namespace() {
    let container =
        json!({"name": "c", "securityContext": {"runAsUser": 0, "procMount": "Unmasked"}});
    let sysctls = json!([{"name": "net.ipv4.tcp_notsent_lowat"}]);
    let mut spec = json!({"hostUsers": false, "containers": [container], "securityContext": {"sysctls": sysctls}});
    let found = |level: &str, spec: &Value| {
        let text = violations(level, spec);
        ["procMount", "runAsUser=0", "runAsNonRoot", "sysctls"].map(|rule| text.contains(rule))
    };
    assert_eq!(found("baseline", &spec), [false; 4]);
    assert_eq!(found("baseline:v1.34", &spec), [true, false, false, true]);
    assert_eq!(found("restricted", &spec), [true, false, false, false]);
    assert_eq!(found("restricted:v1.34", &spec), [true; 4]);
    spec["hostUsers"] = json!(true);
    assert_eq!(found("baseline", &spec), [true, false, false, false]);
    assert_eq!(found("restricted", &spec), [true, true, true, false]);
}
