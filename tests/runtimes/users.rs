//! Tests user namespaces of pods (`hostUsers`).

use kagero::agent::{SandboxSpec, UserNamespaceMode};
use kagero::env::runtime::ContainerRuntime;

use crate::node::{Node, RuntimeKind, on_new_node};
use crate::{pods, run};

with_each_runtime! {
    a_pod_that_needs_a_user_namespace_never_runs_without_one
}

#[actix::test]
async fn pods_get_no_user_namespace_with_another_oci_runtime() {
    let check = a_pod_that_needs_a_user_namespace_never_runs_without_one;
    on_new_node(RuntimeKind::Runc, check).await;
}

/// Starts a pod. Returns the host user id to which the pod's root is mapped, or the error if it does not start.
async fn host_uid_of_root(
    runtime: &dyn ContainerRuntime,
    node: &Node,
    users: UserNamespaceMode,
) -> Result<u32, String> {
    let pod_uid = format!("{}{users:?}", node.uid);
    let spec = SandboxSpec {
        users,
        ..pods::sandbox(&pod_uid)
    };
    let sandbox = runtime.start_sandbox(&spec).await;
    let sandbox = sandbox.map_err(|error| error.to_string())?;
    let print_map = pods::container(&pod_uid, &sandbox.id, "cat /proc/self/uid_map");
    let (_, map) = run(runtime, &print_map).await;
    Ok(map.split_whitespace().nth(1).unwrap().parse().unwrap())
}

async fn a_pod_that_needs_a_user_namespace_never_runs_without_one(
    runtime: &dyn ContainerRuntime,
    node: &Node,
) {
    let root_uid_with = async |users| host_uid_of_root(runtime, node, users).await;
    let own_uid = root_uid_with(UserNamespaceMode::Own).await;
    if node.kind == RuntimeKind::Kagero {
        let (own_uid, default_uid) = (
            own_uid.unwrap(),
            root_uid_with(UserNamespaceMode::default()).await.unwrap(),
        );
        // Each pod has its own range of 65,536 user ids, above the host's ids.
        assert!(
            own_uid.min(default_uid) >= 65_536,
            "{own_uid}, {default_uid}"
        );
        assert!(
            own_uid.abs_diff(default_uid) >= 65_536,
            "{own_uid}, {default_uid}"
        );
        assert_eq!(root_uid_with(UserNamespaceMode::Host).await, Ok(0));
        return;
    }
    let error = own_uid.unwrap_err();
    let expected_flag = if node.kind == RuntimeKind::Runc {
        assert_eq!(root_uid_with(UserNamespaceMode::default()).await, Ok(0));
        "--oci-runtime"
    } else {
        "--runtime kagero"
    };
    assert!(error.contains("hostUsers: false"), "{error}");
    assert!(error.contains(expected_flag), "{error}");
}
