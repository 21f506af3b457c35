//! Tests the rendering of pod definitions into containers, sandboxes and volumes. The pods are written as JSON.

mod bounds;
mod later_fields;

use std::net::IpAddr;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolume, Pod, Secret};
use kagero_resource::cache::Decode;
use serde_json::{Value, json};

use super::*;
use crate::{CPU_PERIOD_US, Limits, MountSource, PodRef, SharedLimits, VolumeContent};

/// A pod with this spec, together with the ConfigMap `cfg` and the Secret `sec` (whose password is `hunter2`).
fn assignment(spec: Value) -> Assignment {
    let pod = json!({
        "metadata": {"name": "web-1", "namespace": "shop", "uid": "u1",
                     "labels": {"app": "web"}, "annotations": {"a/b": "c"}},
        "spec": spec,
    });
    let map = json!({"metadata": {"name": "cfg"}, "data": {"mode": "fast", "a.conf": "x=1"},
                     "binaryData": {"blob": "AAE="}});
    let secret = json!({"metadata": {"name": "sec"}, "data": {"password": "aHVudGVyMg=="}});
    let map: ConfigMap = serde_json::from_value(map).unwrap();
    let secret: Secret = serde_json::from_value(secret).unwrap();
    Assignment {
        pod: Pod::decode(&pod.to_string().into()).unwrap(),
        config_maps: [("cfg".to_owned(), Arc::new(map.into()))].into(),
        secrets: [("sec".to_owned(), Arc::new(secret.into()))].into(),
        ..Assignment::default()
    }
}

fn node() -> NodeInfo {
    NodeInfo {
        name: "n1".to_owned(),
        addresses: vec!["10.0.0.1".parse().unwrap()],
        cpu_millis: 2_000,
        memory_bytes: 1 << 30,
        pods_max: 110,
        runtime: "fake",
        services: crate::ServiceLinks::default(),
    }
}

fn pod_ref() -> PodRef {
    PodRef {
        namespace: "shop".to_owned(),
        name: "web-1".to_owned(),
        uid: "u1".to_owned(),
        unique: false,
    }
}

/// Renders the first container of a pod with this spec.
fn render(spec: Value) -> Result<crate::ContainerSpec, ConfigError> {
    let assignment = assignment(spec);
    let node = node();
    let ips: [IpAddr; 1] = ["172.17.0.2".parse().unwrap()];
    let context = Context {
        assignment: &assignment,
        node: &node,
        ips: &ips,
    };
    let first = main_containers(&assignment).next().unwrap();
    container(&context, &pod_ref(), "s1", first, 3).0
}

fn render_env(env: Value) -> Result<Vec<(String, String)>, ConfigError> {
    render(json!({"containers": [{"name": "c", "image": "i", "env": env}]})).map(|spec| spec.env)
}

#[test]
fn an_annotation_names_the_user_unless_the_spec_does() {
    let user = |name: &str, security: Value| {
        let containers = json!([{"name": name, "image": "i"}]);
        let mut assignment =
            assignment(json!({"containers": containers, "securityContext": security}));
        let mut pod = json!(assignment.pod);
        pod["metadata"]["annotations"] = json!({"user.kagero.dev/db": "postgres:staff"});
        assignment.pod = serde_json::from_value(pod).unwrap();
        let context = Context {
            assignment: &assignment,
            node: &node(),
            ips: &[],
        };
        let first = main_containers(&assignment).next().unwrap();
        container(&context, &pod_ref(), "s1", first, 0)
            .0
            .unwrap()
            .user
    };
    assert_eq!(user("db", json!({})).as_deref(), Some("postgres:staff"));
    assert_eq!(user("db", json!({"runAsUser": 7})).as_deref(), Some("7"));
    assert_eq!(user("other", json!({})), None);
}

#[test]
fn environment_is_rendered_from_all_sources() {
    let spec = render(json!({"containers": [{
        "name": "c", "image": "i",
        "command": ["run", "$(mode)"], "args": ["--ip=$(IP)", "$$(mode)", "$(NO)"],
        "envFrom": [{"configMapRef": {"name": "cfg"}}, {"prefix": "S_", "secretRef": {"name": "sec"}},
                    {"configMapRef": {"name": "none", "optional": true}}],
        "env": [
            {"name": "IP", "valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}},
            {"name": "LABEL", "valueFrom": {"fieldRef": {"fieldPath": "metadata.labels['app']"}}},
            {"name": "CPU", "valueFrom": {"resourceFieldRef": {"resource": "limits.cpu", "divisor": "1m"}}},
            {"name": "MEM", "valueFrom": {"resourceFieldRef": {"resource": "limits.memory", "divisor": "1Mi"}}},
            {"name": "URL", "value": "http://$(IP)/$(mode)"},
            {"name": "GONE", "valueFrom": {"configMapKeyRef": {"name": "cfg", "key": "no", "optional": true}}},
            {"name": "mode", "value": "slow"},
        ],
        "resources": {"limits": {"memory": "64Mi"}},
    }]}))
    .unwrap();
    let env: Vec<String> = spec.env.iter().map(|(k, v)| format!("{k}={v}")).collect();
    assert_eq!(
        env,
        [
            "a.conf=x=1",
            "mode=slow",
            "S_password=hunter2",
            "IP=172.17.0.2",
            "LABEL=web",
            "CPU=2000",
            "MEM=64",
            "URL=http://172.17.0.2/fast",
        ]
    );
    assert_eq!(spec.command, ["run", "slow"]);
    assert_eq!(spec.args, ["--ip=172.17.0.2", "$(mode)", "$(NO)"]);
}

#[test]
fn errors_for_missing_references_are_worded_as_in_the_kubelet() {
    let error = |env| render_env(env).unwrap_err().to_string();
    assert_eq!(
        error(json!([{"name": "A", "valueFrom": {"configMapKeyRef": {"name": "no", "key": "k"}}}])),
        "configmap \"no\" not found"
    );
    assert_eq!(
        error(json!([{"name": "A", "valueFrom": {"secretKeyRef": {"name": "sec", "key": "k"}}}])),
        "couldn't find key k in Secret shop/sec"
    );
    assert_eq!(
        error(json!([{"name": "A", "valueFrom": {"fieldRef": {"fieldPath": "spec.containers"}}}])),
        "field path \"spec.containers\" is not supported"
    );
}

#[test]
fn volumes_render_to_files() {
    let assignment = assignment(crate::tests::mounting_all(
        json!({"containers": [], "volumes": [
            {"name": "all", "configMap": {"name": "cfg"}},
            {"name": "one", "secret": {"secretName": "sec", "defaultMode": 256,
                                       "items": [{"key": "password", "path": "db/pw"}]}},
            {"name": "down", "downwardAPI": {"items": [{"path": "labels", "fieldRef": {"fieldPath": "metadata.labels"}}]}},
            {"name": "mix", "projected": {"sources": [
                {"configMap": {"name": "cfg", "items": [{"key": "mode", "path": "m", "mode": 384}]}},
                {"secret": {"name": "none", "optional": true}}]}},
            {"name": "scratch", "emptyDir": {"medium": "Memory"}},
            {"name": "host", "hostPath": {"path": "/srv"}},
        ]}),
    ));
    let node = node();
    let context = Context {
        assignment: &assignment,
        node: &node,
        ips: &[],
    };
    let mut lines = Vec::new();
    for volume in volumes(&context).0.unwrap() {
        match volume.content {
            VolumeContent::HostPath { path, kind } => {
                lines.push(format!("{} {path} {kind:?}", volume.name));
            }
            VolumeContent::Memory { bytes } => lines.push(format!("{} {bytes}", volume.name)),
            VolumeContent::Nfs { source, .. } | VolumeContent::Smb { source, .. } => {
                lines.push(format!("{} {source}", volume.name));
            }
            VolumeContent::Folder { path } => lines.push(format!("{} {path}", volume.name)),
            VolumeContent::Empty { memory } => lines.push(format!("{} {memory}", volume.name)),
            VolumeContent::Files(files) => lines.extend(
                files
                    .iter()
                    .map(|f| format!("{} {} {:o} {:?}", volume.name, f.path, f.mode, f.content)),
            ),
        }
    }
    assert_eq!(
        lines,
        [
            "all a.conf 644 b\"x=1\"",
            "all blob 644 b\"\\0\\x01\"",
            "all mode 644 b\"fast\"",
            "one db/pw 400 b\"hunter2\"",
            "down labels 644 b\"app=\\\"web\\\"\"",
            "mix m 600 b\"fast\"",
            "scratch 1073741824",
            "host /srv Any",
        ]
    );
}

#[test]
fn a_path_that_leaves_its_volume_is_refused() {
    let assignment = assignment(crate::tests::mounting_all(
        json!({"containers": [], "volumes": [
        {"name": "v", "configMap": {"name": "cfg", "items": [{"key": "mode", "path": "../x"}]}}]}),
    ));
    let node = node();
    let context = Context {
        assignment: &assignment,
        node: &node,
        ips: &[],
    };
    let path = ConfigError::Path("../x".to_owned());
    assert_eq!(volumes(&context).0, Err(path));
}

#[test]
fn resources_become_cgroup_limits() {
    let limits = |resources: Value| {
        render(json!({"containers": [{"name": "c", "image": "i", "resources": resources}]}))
            .unwrap()
            .limits
    };
    let with_request_and_limits =
        limits(json!({"requests": {"cpu": "250m"}, "limits": {"cpu": "1500m", "memory": "64Mi"}}));
    assert_eq!(with_request_and_limits.cpu_shares, 256);
    assert_eq!(
        with_request_and_limits.cpu_quota_us,
        Some(CPU_PERIOD_US * 3 / 2)
    );
    assert_eq!(with_request_and_limits.memory_bytes, Some(64 << 20));
    assert_eq!(limits(json!({})).cpu_shares, 2);
    assert_eq!(
        limits(json!({"limits": {"cpu": "1m"}})).cpu_quota_us,
        Some(1_000)
    );
    // `300m` is 0.3 bytes. Rounded down, it would mean no limit.
    let fraction = limits(json!({"limits": {"memory": "300m"}}));
    assert_eq!(fraction.memory_bytes, Some(1));
}

#[test]
fn a_container_without_limits_gets_the_pod_level_limits() {
    let container_resources = json!({"requests": {"cpu": "250m"}, "limits": {"memory": "16Mi"}});
    let variable = |name: &str, resource: &str| json!({"name": name, "valueFrom": {"resourceFieldRef": {"resource": resource}}});
    let env = json!([
        variable("CPU", "limits.cpu"),
        variable("MEMORY", "limits.memory")
    ]);
    let spec = render(json!({
        "containers": [{"name": "c", "image": "i", "resources": container_resources, "env": env}, {"name": "d", "image": "i"}],
        "resources": {"requests": {"cpu": "1"}, "limits": {"cpu": "2", "memory": "64Mi"}},
    }))
    .unwrap();
    let shared = SharedLimits {
        cpu_shares: 1_024,
        cpu_quota_us: Some(2 * CPU_PERIOD_US),
        memory_bytes: Some(64 << 20),
    };
    let limits = Limits {
        cpu_shares: 256,
        cpu_quota_us: Some(2 * CPU_PERIOD_US),
        memory_bytes: Some(16 << 20),
        shared: Some(shared),
    };
    assert_eq!(spec.limits, limits);
    let values: Vec<&str> = spec.env.iter().map(|(_, value)| value.as_str()).collect();
    assert_eq!(values, ["2", "16777216"]);
}

#[test]
fn containers_with_small_memory_requests_are_killed_first() {
    let score = |class: &str, container_request: &str, pod_request: &str| {
        let mut assignment = assignment(json!({
            "containers": [{"name": "c", "image": "i", "resources": {"requests": {"memory": container_request}}}, {"name": "d", "image": "i"}],
            "resources": {"requests": {"memory": pod_request}},
        }));
        let status = json!({"qosClass": class});
        assignment.pod.status = Some(serde_json::from_value(status).unwrap());
        let node = node();
        let context = Context {
            assignment: &assignment,
            node: &node,
            ips: &[],
        };
        let first = main_containers(&assignment).next().unwrap();
        let rendered = container(&context, &pod_ref(), "s1", first, 0).0;
        rendered.unwrap().oom_score
    };
    assert_eq!(score("BestEffort", "0", "0"), 1_000);
    assert_eq!(score("Burstable", "0", "0"), 999);
    assert_eq!(score("Burstable", "256Mi", "256Mi"), 750);
    assert_eq!(
        score("Burstable", "256Mi", "512Mi"),
        625,
        "the container should get a share of the pod-level request"
    );
    assert_eq!(score("Burstable", "1Gi", "1Gi"), 200);
    assert_eq!(score("Guaranteed", "1Mi", "1Mi"), -800);
}

#[test]
fn an_image_volume_is_mounted_by_image_name() {
    let spec = json!({
        "containers": [{"name": "c", "image": "i", "volumeMounts": [{"name": "v", "mountPath": "/v", "subPath": "data"}]}],
        "volumes": [{"name": "v", "image": {"reference": "data:1"}}],
    });
    let mount = crate::Mount {
        target: "/v".to_owned(),
        source: MountSource::Image("data:1".to_owned()),
        sub_path: "data".to_owned(),
        read_only: true,
        propagation: crate::Propagation::None,
    };
    assert_eq!(render(spec.clone()).unwrap().mounts, [mount]);
    let assignment = assignment(spec);
    let context = Context {
        assignment: &assignment,
        node: &node(),
        ips: &[],
    };
    assert_eq!(
        volumes(&context).0,
        Ok(Vec::new()),
        "no volume should be written"
    );
}

#[test]
fn mounts_of_rendered_files_are_read_only() {
    let spec = render(json!({
        "containers": [{"name": "c", "image": "i", "env": [{"name": "N", "value": "x"}], "volumeMounts": [
            {"name": "cfg", "mountPath": "/etc/cfg"},
            {"name": "tmp", "mountPath": "/tmp", "subPathExpr": "$(N)/y"},
            {"name": "host", "mountPath": "/h", "readOnly": true}]}],
        "volumes": [{"name": "cfg", "configMap": {"name": "cfg"}}, {"name": "tmp", "emptyDir": {}},
                    {"name": "host", "hostPath": {"path": "/srv", "type": "Directory"}}],
    }))
    .unwrap();
    assert!(spec.mounts[0].read_only);
    assert_eq!(spec.mounts[1].sub_path, "x/y");
    assert!(!spec.mounts[1].read_only);
    let path = "/srv".to_owned();
    assert_eq!(
        spec.mounts[2].source,
        MountSource::HostPath {
            path,
            create: false
        }
    );
}

#[test]
fn sandbox_publishes_host_ports() {
    let assignment = assignment(json!({"hostname": "h", "terminationGracePeriodSeconds": 5,
        "containers": [{"name": "c", "ports": [{"containerPort": 80, "hostPort": 8080, "hostIP": "::1"},
                                               {"containerPort": 81}]}]}));
    let node = node();
    let context = Context {
        assignment: &assignment,
        node: &node,
        ips: &[],
    };
    let spec = sandbox(&context, &pod_ref(), 0);
    assert_eq!(spec.hostname, "h");
    assert_eq!(spec.grace_seconds, 5);
    assert_eq!(spec.ports.len(), 1);
    assert_eq!(
        (spec.ports[0].container_port, spec.ports[0].host_port),
        (80, 8080)
    );
    assert_eq!(spec.ports[0].host_ip, Some("::1".parse().unwrap()));
}

#[test]
fn a_long_pod_name_is_cut_to_a_valid_host_name() {
    let (assignment, node) = (assignment(json!({"containers": []})), node());
    let context = Context {
        assignment: &assignment,
        node: &node,
        ips: &[],
    };
    let start = "a".repeat(61);
    for (end, kept) in [("bcd", "bc"), ("b-c", "b"), ("--c", ""), ("b.c", "b")] {
        let name = format!("{start}{end}");
        let spec = sandbox(&context, &PodRef { name, ..pod_ref() }, 0);
        assert_eq!(spec.hostname, format!("{start}{kept}"));
    }
}

#[test]
fn with_set_hostname_as_fqdn_the_host_name_is_fully_qualified() {
    let hostname_with = |subdomain: &str| {
        let assignment = assignment(json!({"hostname": "h", "subdomain": subdomain,
            "setHostnameAsFQDN": true, "containers": [{"name": "c"}]}));
        let context = Context {
            assignment: &assignment,
            node: &node(),
            ips: &[],
        };
        sandbox(&context, &pod_ref(), 0).kernel_hostname()
    };
    assert_eq!(hostname_with("").unwrap(), "h");
    let full = hostname_with("db").unwrap();
    assert!(
        full.starts_with("h.db.") && full.ends_with(".svc.cluster.local"),
        "{full}"
    );
    let error = hostname_with(&"d".repeat(63)).expect_err("the name should be too long");
    assert!(error.contains("leave setHostnameAsFQDN out"), "{error}");
}

#[test]
fn the_spec_hash_depends_only_on_the_definition() {
    let hash_of = |image: &str| {
        render(json!({"containers": [{"name": "c", "image": image}]}))
            .unwrap()
            .spec_hash
    };
    assert_eq!(hash_of("a"), hash_of("a"));
    assert_ne!(hash_of("a"), hash_of("b"));
}

#[test]
fn a_bound_pvc_is_rendered_as_its_volume_and_an_unbound_pvc_is_an_error() {
    let claim =
        json!({"name": "v", "persistentVolumeClaim": {"claimName": "data", "readOnly": true}});
    let mount = json!({"name": "v", "mountPath": "/v", "subPath": "db"});
    let container = json!({"name": "c", "image": "i", "volumeMounts": [mount]});
    let mut assignment = assignment(json!({"containers": [container], "volumes": [claim]}));
    let render = |assignment: &Assignment| {
        let node = node();
        let context = Context {
            assignment,
            node: &node,
            ips: &[],
        };
        let first = main_containers(assignment).next().unwrap();
        let spec = super::container(&context, &pod_ref(), "s1", first, 0).0;
        Ok::<_, ConfigError>((
            volumes(&context).0?.remove(0).content,
            spec?.mounts.remove(0),
        ))
    };
    let missing = render(&assignment).unwrap_err().to_string();
    assert_eq!(
        missing,
        "volume of persistentvolumeclaim \"data\" not found"
    );
    for (source, content, expected_host_path) in [
        (
            json!({"local": {"path": "/disk"}}),
            VolumeContent::Folder {
                path: "/disk".to_owned(),
            },
            Some("/disk"),
        ),
        (
            json!({"nfs": {"server": "s", "path": "/a"}, "mountOptions": ["soft"]}),
            VolumeContent::Nfs {
                source: "s:/a".to_owned(),
                options: vec!["soft".to_owned()],
            },
            None,
        ),
    ] {
        let volume: PersistentVolume = serde_json::from_value(json!({"spec": source})).unwrap();
        let volume = Arc::new(volume.into());
        assignment.claims.insert("data".to_owned(), volume);
        let (rendered, mount) = render(&assignment).unwrap();
        assert_eq!(rendered, content);
        assert!(mount.read_only && mount.sub_path == "db");
        let source = match &mount.source {
            MountSource::HostPath { path, .. } => Some(path.as_str()),
            MountSource::Volume(_) | MountSource::Image(_) => None,
        };
        assert_eq!(source, expected_host_path);
    }
}

#[test]
fn a_runtime_class_with_an_unsupported_handler_is_refused() {
    let check_with = |handler: Option<&str>| {
        let spec = json!({"containers": [], "runtimeClassName": "strong"});
        let mut assignment = assignment(spec);
        let handler_entry = handler.map(|handler| {
            (
                HANDLER_KEY.to_owned(),
                k8s_openapi::ByteString(handler.into()),
            )
        });
        let secret = Secret {
            data: Some(handler_entry.into_iter().collect()),
            ..Secret::default()
        };
        let data = Arc::new(secret.into());
        // The agent stores the RuntimeClass's handler beside the pod's tokens, as if they were a Secret.
        assignment.secrets.insert(TOKENS.to_owned(), data);
        let context = Context {
            assignment: &assignment,
            node: &node(),
            ips: &[],
        };
        check_handler(&context).map_err(|error| error.to_string())
    };
    assert_eq!(check_with(Some("runc")), Ok(()));
    assert_eq!(
        check_with(None).unwrap_err(),
        r#"RuntimeClass "strong" not found"#
    );
    let expected_error =
        r#"RuntimeClass "strong" has handler "kata", which this node does not have; it has "runc""#;
    assert_eq!(check_with(Some("kata")).unwrap_err(), expected_error);
}
