//! Tests user namespaces of pods (`hostUsers`).

use kagero::agent::{PodUsers, SandboxSpec};
use kagero::env::runtime::ContainerRuntime;

use crate::node::{RuntimeKind, Node, on_new_node};
use crate::{pods, run};

with_each_runtime! {
    a_pod_that_needs_a_user_namespace_never_runs_without_one
}

#[actix::test]
async fn another_oci_runtime_gives_no_pod_its_own_users() {
    let check = a_pod_that_needs_a_user_namespace_never_runs_without_one;
    on_new_node(RuntimeKind::Runc, check).await;
}

/// Starts a pod. Returns the host user id to which the pod's root is mapped, or the error if it does not start.
async fn host_uid_of_root(
    runtime: &dyn ContainerRuntime,
    node: &Node,
    users: PodUsers,
) -> Result<u32, String> {
    let uid = format!("{}{users:?}", node.uid);
    let spec = SandboxSpec {
        users,
        ..pods::sandbox(&uid)
    };
    let sandbox = runtime.start_sandbox(&spec).await;
    let sandbox = sandbox.map_err(|error| error.to_string())?;
    let print_map = pods::container(&uid, &sandbox.id, "cat /proc/self/uid_map");
    let (_, map) = run(runtime, &print_map).await;
    Ok(map.split_whitespace().nth(1).unwrap().parse().unwrap())
}

async fn a_pod_that_needs_a_user_namespace_never_runs_without_one(
    runtime: &dyn ContainerRuntime,
    node: &Node,
) {
    let root = async |users| host_uid_of_root(runtime, node, users).await;
    let own = root(PodUsers::Own).await;
    if node.kind == RuntimeKind::Kagero {
        let (own, default_uid) = (own.unwrap(), root(PodUsers::default()).await.unwrap());
        assert!(own.min(default_uid) >= 65_536, "{own}, {default_uid}");
        assert!(own.abs_diff(default_uid) >= 65_536, "{own}, {default_uid}");
        assert_eq!(root(PodUsers::Host).await, Ok(0));
        return;
    }
    let error = own.unwrap_err();
    let reason = if node.kind == RuntimeKind::Runc {
        assert_eq!(root(PodUsers::default()).await, Ok(0));
        "--oci-runtime"
    } else {
        "--runtime kagero"
    };
    assert!(error.contains("hostUsers: false"), "{error}");
    assert!(error.contains(reason), "{error}");
}
