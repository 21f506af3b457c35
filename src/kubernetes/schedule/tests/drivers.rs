//! The limits and the topologies of storage drivers.

use super::*;

/// A claim of the class `disks` that has no volume yet, and a pod that uses it.
fn claim_and_pod(name: &str) -> ((&'static str, Value), (ObjectKey, Arc<Pod>)) {
    let claim = json!({"metadata": {"name": name, "namespace": "default"}, "spec": {"storageClassName": "disks"}, "status": {"phase": "Pending"}});
    (
        ("persistentvolumeclaims", claim),
        pod(
            name,
            json!({"volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": name}}]}),
        ),
    )
}

#[test]
fn a_node_gets_only_as_many_volumes_as_its_driver_and_their_class_allow() {
    let zones =
        json!([{"matchLabelExpressions": [{"key": "kubernetes.io/hostname", "values": ["n1"]}]}]);
    let class = json!({"metadata": {"name": "disks"}, "provisioner": "a.io", "volumeBindingMode": "WaitForFirstConsumer", "allowedTopologies": zones});
    let limits = json!({"metadata": {"name": "n1"}, "spec": {"drivers": [{"name": "a.io", "nodeID": "1", "allocatable": {"count": 2}}]}});
    let (mut objects, pods): (Vec<_>, Vec<_>) =
        ["a", "b", "c"].map(claim_and_pod).into_iter().unzip();
    objects.extend([
        node("n1", "4", "4Gi"),
        node("n2", "4", "4Gi"),
        ("storageclasses.storage.k8s.io", class),
        ("csinodes.storage.k8s.io", limits),
    ]);
    let cache = cache(&objects);
    let plan = plan(
        &Cluster::of(&cache).with_cache(&cache),
        &pods,
        &mut StdRng::seed_from_u64(1),
    );
    assert_eq!(
        plan.selected_nodes.values().collect::<Vec<_>>(),
        ["n1", "n1"]
    );
    let [(_, why)] = &plan.unschedulable[..] else {
        panic!("{plan:?}")
    };
    assert!(
        why.contains("1 node(s) exceed max volume count") && why.contains("1 node(s) didn't find"),
        "{why}"
    );
}
