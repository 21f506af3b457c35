//! Tests the paths, owners and modes of rendered files, and the paths of mounts.

use std::sync::Arc;

use k8s_openapi::api::core::v1::{PersistentVolume, Secret};
use serde_json::{Value, json};

use super::*;
use crate::tests::{mounting_all, node};
use crate::{Assignment, TOKENS};

fn with_context<T>(spec: Value, render: impl FnOnce(&Context<'_>) -> T) -> T {
    let tokens = json!({"data": {token_key(None, None): "dG9rZW4="}});
    let tokens: Secret = serde_json::from_value(tokens).unwrap();
    let folder = json!({"spec": {"local": {"path": "/data"}}});
    let folder: PersistentVolume = serde_json::from_value(folder).unwrap();
    let assignment = Assignment {
        claims: [("data".to_owned(), Arc::new(folder.into()))].into(),
        pod: serde_json::from_value(json!({"spec": mounting_all(spec)})).unwrap(),
        secrets: [(TOKENS.to_owned(), Arc::new(tokens.into()))].into(),
        ..Assignment::default()
    };
    render(&Context {
        assignment: &assignment,
        node: &node(),
        ips: &[],
    })
}

/// Renders a pod with a token at `path`.
fn token(path: &str, mut spec: Value) -> Result<File, ConfigError> {
    let sources = json!([{"serviceAccountToken": {"path": path}}]);
    spec["volumes"] = json!([{"name": "v", "projected": {"sources": sources}}]);
    let mut rendered = with_context(spec, |context| volumes(context).0)?;
    match rendered.remove(0).content {
        VolumeContent::Files(mut files) => Ok(files.remove(0)),
        other => panic!("{other:?}"),
    }
}

#[test]
fn the_path_of_a_file_may_have_dots_and_double_slashes() {
    let path_of = |path| token(path, json!({"containers": []})).map(|file| file.path);
    for path in ["a/b", "./a/b", "a//b", "a/./b/"] {
        assert_eq!(path_of(path), Ok("a/b".to_owned()));
    }
    for path in ["", ".", "/a", "a/../../b"] {
        assert_eq!(path_of(path), Err(ConfigError::Path(path.to_owned())));
    }
}

#[test]
fn a_token_is_private_if_the_pod_says_who_reads_it() {
    for (of_pod, of_second, expected) in [
        (json!({}), json!({}), (None, 0o644)),
        (json!({"runAsUser": 7}), json!({}), (Some(7), 0o600)),
        (
            json!({"runAsUser": 7}),
            json!({"runAsUser": 8}),
            (None, 0o644),
        ),
        (json!({}), json!({"runAsUser": 8}), (None, 0o644)),
        (json!({"fsGroup": 9}), json!({}), (None, 0o600)),
    ] {
        let containers = json!([{"name": "a"}, {"name": "b", "securityContext": of_second}]);
        let spec = json!({"securityContext": of_pod, "containers": containers});
        let file = token("token", spec.clone()).unwrap();
        assert_eq!((file.owner, file.mode), expected, "{spec}");
    }
}

#[test]
fn a_read_only_claim_is_not_given_to_the_pods_group() {
    for (read_only, expected) in [(false, Some(9)), (true, None)] {
        let claim = json!({"claimName": "data", "readOnly": read_only});
        let spec = json!({
            "containers": [], "securityContext": {"fsGroup": 9},
            "volumes": [{"name": "v", "persistentVolumeClaim": claim}],
        });
        let rendered = with_context(spec, |context| volumes(context).0);
        assert_eq!(rendered.unwrap()[0].group, expected);
    }
}

#[test]
fn an_empty_dir_in_memory_is_as_large_as_the_pods_limit() {
    let limited = json!({"limits": {"memory": "1Mi"}});
    for (init, expected) in [
        (json!({"name": "i", "resources": limited}), 1 << 20),
        (
            json!({"name": "i", "resources": limited, "restartPolicy": "Always"}),
            2 << 20,
        ),
        (json!({"name": "i"}), node().memory_bytes),
    ] {
        let spec = json!({
            "initContainers": [init], "containers": [{"name": "c", "resources": limited}],
            "volumes": [{"name": "v", "emptyDir": {"medium": "Memory"}}],
        });
        let rendered = with_context(spec, |context| volumes(context).0).unwrap();
        assert_eq!(
            rendered[0].content,
            VolumeContent::Memory { bytes: expected }
        );
    }
}

#[test]
fn an_annotation_sizes_the_shared_memory_within_the_pods_limit() {
    for (size, expected) in [("1Mi", Some(1 << 20)), ("1Gi", Some(2 << 20)), ("x", None)] {
        let container = json!({"name": "c", "resources": {"limits": {"memory": "2Mi"}}});
        let pod = json!({"metadata": {"annotations": {SHM_SIZE: size}}, "spec": {"containers": [container]}});
        let assignment = Assignment {
            pod: serde_json::from_value(pod).unwrap(),
            ..Assignment::default()
        };
        let (rendered, _) = volumes(&Context {
            assignment: &assignment,
            node: &node(),
            ips: &[],
        });
        assert_eq!(
            rendered.ok().map(|mut all| all.remove(0).content),
            expected.map(|bytes| VolumeContent::Memory { bytes })
        );
    }
}

#[test]
fn only_a_privileged_container_passes_mounts_to_the_host() {
    for (privileged, expected) in [
        (true, Propagation::Bidirectional),
        (false, Propagation::None),
    ] {
        let mount = json!({"name": "v", "mountPath": "/v", "mountPropagation": "Bidirectional"});
        let security = json!({"privileged": privileged});
        let container = json!({"name": "c", "volumeMounts": [mount], "securityContext": security});
        let rendered = mount_of(&container, &BTreeMap::new());
        assert_eq!(rendered.unwrap().propagation, expected);
    }
}

/// Renders the only mount of a container, whose volume is named `v`.
fn mount_of(container: &Value, variables: &BTreeMap<String, String>) -> Result<Mount, ConfigError> {
    let spec = json!({"containers": [container], "volumes": [{"name": "v", "emptyDir": {}}]});
    let rendered = with_context(spec, |context| {
        let container = &context.spec().containers[0];
        mounts(context, container, variables, &mut Budget::default())
    });
    rendered.map(|mut mounts| mounts.remove(0))
}

#[test]
fn each_variable_of_a_sub_path_needs_a_value() {
    let variables = [("FULL", "x"), ("EMPTY", "")];
    let variables = BTreeMap::from(variables.map(|(name, value)| (name.into(), value.into())));
    let sub_path = |expression: &str| {
        let mount = json!({"name": "v", "mountPath": "/v", "subPathExpr": expression});
        let container = json!({"name": "c", "volumeMounts": [mount]});
        mount_of(&container, &variables).map(|mount| mount.sub_path)
    };
    assert_eq!(sub_path("$(FULL)/$$(KEPT)"), Ok("x/$(KEPT)".to_owned()));
    for name in ["EMPTY", "UNKNOWN"] {
        let error = sub_path(&format!("a/$(FULL)$({name})")).unwrap_err();
        assert!(error.to_string().contains(name), "{error}");
    }
}
