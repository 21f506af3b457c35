//! Tests user namespaces of pods (`hostUsers`).

use kagero::agent::{SandboxSpec, UserNamespaceMode};
use kagero::env::runtime::ContainerRuntime;

use super::run;
use crate::fixtures::node::{Node, RuntimeKind, on_new_node};
use crate::fixtures::pods;

with_each_runtime! {
    a_pod_that_needs_a_user_namespace_never_runs_without_one
}

#[actix::test]
async fn pods_get_no_user_namespace_with_another_oci_runtime() {
    let check = a_pod_that_needs_a_user_namespace_never_runs_without_one;
    on_new_node(RuntimeKind::Runc, check).await;
}

/// Starts a pod. Returns the host user id to which the pod's root is mapped, or the error if the pod does not start.
async fn host_uid_of_root(
    runtime: &dyn ContainerRuntime,
    node: &Node,
    name: &str,
    mode: UserNamespaceMode,
) -> Result<u32, String> {
    let pod_uid = format!("{}{name}", node.uid);
    let spec = SandboxSpec {
        users: mode,
        ..pods::sandbox(&pod_uid)
    };
    let sandbox = runtime.start_sandbox(&spec).await;
    let sandbox = sandbox.map_err(|error| error.to_string())?;
    let print_uid_map = pods::container(&pod_uid, &sandbox.id, "cat /proc/self/uid_map");
    let (_, uid_map) = run(runtime, &print_uid_map).await;
    Ok(uid_map.split_whitespace().nth(1).unwrap().parse().unwrap())
}

async fn a_pod_that_needs_a_user_namespace_never_runs_without_one(
    runtime: &dyn ContainerRuntime,
    node: &Node,
) {
    let root_uid_with = async |name: &str, mode| host_uid_of_root(runtime, node, name, mode).await;
    let uid_in_own_mode = root_uid_with("first", UserNamespaceMode::Own).await;
    if node.kind == RuntimeKind::Kagero {
        let (first, second) = (
            uid_in_own_mode.unwrap(),
            root_uid_with("second", UserNamespaceMode::Own)
                .await
                .unwrap(),
        );
        // Each pod has its own range of 65,536 user ids, above the host's ids.
        assert!(first.min(second) >= 65_536, "{first}, {second}");
        assert!(first.abs_diff(second) >= 65_536, "{first}, {second}");
        assert_eq!(root_uid_with("host", UserNamespaceMode::Host).await, Ok(0));
        assert_eq!(
            root_uid_with("usual", UserNamespaceMode::default()).await,
            Ok(0)
        );
        return;
    }
    let error = uid_in_own_mode.unwrap_err();
    let expected_flag = if node.kind == RuntimeKind::Runc {
        assert_eq!(
            root_uid_with("usual", UserNamespaceMode::default()).await,
            Ok(0)
        );
        "--oci-runtime"
    } else {
        "--runtime kagero"
    };
    assert!(error.contains("hostUsers: false"), "{error}");
    assert!(error.contains(expected_flag), "{error}");
}
