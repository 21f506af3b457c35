//! Fuzz target `pod`: the input is a pod as JSON. The target renders the pod, as a node does. To render means to build
//! the container runtime's specs for the sandbox, the volumes and the containers. The pod can refer to a ConfigMap
//! `settings` and a Secret `token`.

use std::net::IpAddr;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{ConfigMap, Pod, Secret};
use kagero_agent::render::{
    Context, container, init_containers, main_containers, sandbox, volumes,
};
use kagero_agent::{Assignment, NodeInfo, PodRef, VolumeContent};
use serde_json::json;

/// Renders the pod.
pub fn run(data: &[u8]) {
    let Ok(pod) = serde_json::from_slice::<Pod>(data) else {
        return;
    };
    let settings = json!({"metadata": {"name": "settings"}, "data": {"MODE": "fast", "a.conf": "x=1"}, "binaryData": {"blob": "AAE="}});
    let token = json!({"metadata": {"name": "token"}, "data": {"TOKEN": "aHVudGVyMg=="}});
    let settings: ConfigMap = serde_json::from_value(settings).unwrap();
    let token: Secret = serde_json::from_value(token).unwrap();
    // An assignment is a pod together with the objects that it refers to.
    let assignment = Assignment {
        pod,
        config_maps: [("settings".to_owned(), Arc::new(settings.into()))].into(),
        secrets: [("token".to_owned(), Arc::new(token.into()))].into(),
        ..Assignment::default()
    };
    let node = NodeInfo {
        name: "n1".to_owned(),
        addresses: vec![IpAddr::from([10, 0, 0, 1])],
        cpu_millis: 2_000,
        memory_bytes: 1 << 30,
        pods_max: 110,
        runtime: "fuzz",
        services: kagero_agent::ServiceLinks::default(),
    };
    let context = Context {
        assignment: &assignment,
        node: &node,
        ips: &[IpAddr::from([172, 17, 0, 2])],
    };
    let pod = PodRef {
        namespace: "default".to_owned(),
        name: "web".to_owned(),
        uid: "u".to_owned(),
        unique: false,
    };
    let attempt = 0;
    // The sandbox's spec is not checked; rendering it must only not panic.
    sandbox(&context, &pod, attempt);
    let (rendered_volumes, _rendered_size) = volumes(&context);
    for volume in rendered_volumes.into_iter().flatten() {
        if let VolumeContent::Files(files) = volume.content {
            let paths = files.iter().map(|file| file.path.as_str());
            paths.for_each(assert_inside_volume);
        }
    }
    for pod_container in init_containers(&assignment).chain(main_containers(&assignment)) {
        let (spec, _rendered_size) = container(&context, &pod, "sandbox", pod_container, attempt);
        if let Ok(spec) = spec {
            let paths = spec.mounts.iter().map(|mount| mount.sub_path.as_str());
            paths.for_each(assert_inside_volume);
        }
    }
}

/// Asserts that the path of a file or of a mount does not lead out of its volume.
fn assert_inside_volume(path: &str) {
    let escapes = path.starts_with('/') || path.split('/').any(|part| part == "..");
    assert!(!escapes, "{path:?}");
}
