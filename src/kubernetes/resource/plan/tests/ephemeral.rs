//! Tests ephemeral containers (`kubectl debug`).

use serde_json::json;

use super::{Cluster, PatchType, Verb, body, merge, pod, post, request};
use crate::PodSecurity;
use crate::rbac::ADMINS;

#[test]
fn ephemeral_containers_can_only_be_added_through_the_subresource() {
    let mut cluster = Cluster::new();
    let mut created_with_debugger = pod("early");
    created_with_debugger["spec"]["ephemeralContainers"] = json!([{"name": "d", "image": "i:1"}]);
    assert_eq!(
        cluster
            .send(&post("pods", created_with_debugger))
            .unwrap_err()
            .code,
        422
    );
    cluster.create("pods", pod("p"));
    let add_container = |container: serde_json::Value| {
        let patch = json!({"spec": {"ephemeralContainers": [container]}});
        let verb = Verb::Patch(PatchType::StrategicMerge, patch);
        request("pods", Some("p/ephemeralcontainers"), verb)
    };
    let added = cluster
        .send(&add_container(
            json!({"name": "d1", "image": "i:1", "stdin": true}),
        ))
        .unwrap();
    assert_eq!(body(&added)["metadata"]["generation"], 2);
    cluster
        .send(&add_container(
            json!({"name": "d2", "image": "i:1", "targetContainerName": "c"}),
        ))
        .unwrap();
    let stored = cluster.get("pods", "p").unwrap();
    let stored = stored["spec"]["ephemeralContainers"]
        .as_array()
        .unwrap()
        .clone();
    let mut names: Vec<_> = stored
        .iter()
        .map(|container| container["name"].as_str().unwrap())
        .collect();
    names.sort_unstable();
    assert_eq!(names, ["d1", "d2"]);
    // The first case changes an existing ephemeral container. The second reuses the name of a normal container. The
    // third has a port, which is not allowed.
    for invalid_container in [
        json!({"name": "d1", "image": "i:2"}),
        json!({"name": "c", "image": "i:1"}),
        json!({"name": "d3", "image": "i:1", "ports": [{"containerPort": 80}]}),
    ] {
        assert_eq!(
            cluster
                .send(&add_container(invalid_container))
                .unwrap_err()
                .code,
            422
        );
    }
    let removal = merge(
        "pods",
        "p/ephemeralcontainers",
        json!({"spec": {"ephemeralContainers": null}}),
    );
    assert_eq!(cluster.send(&removal).unwrap_err().code, 422);
}

/// `kubectl debug --profile=sysadmin` adds a privileged container. It must not bypass the namespace's PodSecurity
/// level.
#[test]
fn an_ephemeral_container_must_meet_the_pod_security_level_of_its_namespace() {
    let mut cluster = Cluster::new();
    cluster.create("pods", pod("p"));
    let set_baseline =
        json!({"metadata": {"labels": {"pod-security.kubernetes.io/enforce": "baseline"}}});
    cluster
        .send(&merge("namespaces", "default", set_baseline))
        .unwrap();
    let add_container = |name: &str, security: serde_json::Value| {
        let container = json!({"name": name, "image": "i:1", "securityContext": security});
        let patch = json!({"spec": {"ephemeralContainers": [container]}});
        let verb = Verb::Patch(PatchType::StrategicMerge, patch);
        request("pods", Some("p/ephemeralcontainers"), verb)
    };
    let refused = cluster
        .send(&add_container("d1", json!({"privileged": true})))
        .unwrap_err();
    assert_eq!(refused.code, 403);
    assert!(
        refused.message.contains("PodSecurity"),
        "{}",
        refused.message
    );
    cluster.send(&add_container("d2", json!({}))).unwrap();
}

#[test]
fn only_an_administrator_may_exceed_the_default_level_with_a_debug_container() {
    let mut cluster = Cluster::new();
    cluster.pod_security = PodSecurity::Baseline;
    cluster.create("pods", pod("p"));
    let rules = json!([{"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"]}]);
    cluster.create(
        "clusterroles",
        json!({"metadata": {"name": "all"}, "rules": rules}),
    );
    for (plural, group) in [("clusterrolebindings", "ops"), ("rolebindings", "team")] {
        let subjects = json!([{"kind": "Group", "name": group}]);
        let role = json!({"kind": "ClusterRole", "name": "all"});
        cluster.create(
            plural,
            json!({"metadata": {"name": "b"}, "roleRef": role, "subjects": subjects}),
        );
    }
    let tracing = json!({"capabilities": {"add": ["SYS_PTRACE"]}});
    let debug = |cluster: &mut Cluster, group: &str, name: &str, security: &serde_json::Value| {
        let container = json!({"name": name, "image": "i:1", "securityContext": security});
        let patch = json!({"spec": {"ephemeralContainers": [container]}});
        let verb = Verb::Patch(PatchType::StrategicMerge, patch);
        let mut request = request("pods", Some("p/ephemeralcontainers"), verb);
        request.groups = vec![group.to_owned()];
        cluster
            .send(&request)
            .map_or_else(|status| status.code, |reply| reply.code)
    };
    assert_eq!(debug(&mut cluster, ADMINS, "d1", &tracing), 200);
    assert_eq!(debug(&mut cluster, "ops", "d2", &tracing), 200);
    assert_eq!(debug(&mut cluster, "team", "d3", &tracing), 403);
    // The administrators' containers block no later change.
    assert_eq!(debug(&mut cluster, "team", "d3", &json!({})), 200);
    cluster.patched("pods", "p", json!({"spec": {"activeDeadlineSeconds": 9}}));
    // An ordinary container gets no exception.
    let mut traced = pod("q");
    traced["spec"]["containers"][0]["securityContext"] = tracing.clone();
    assert_eq!(cluster.send(&post("pods", traced)).unwrap_err().code, 403);
    let label = json!({"metadata": {"labels": {"pod-security.kubernetes.io/enforce": "baseline"}}});
    cluster.patched("namespaces", "default", label);
    assert_eq!(debug(&mut cluster, ADMINS, "d4", &tracing), 403);
}
