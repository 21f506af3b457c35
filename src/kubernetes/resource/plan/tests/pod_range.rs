//! Tests pod address ranges: no two Nodes have the same range, and a node that returns gets its old range.

use super::*;
use crate::cache::nodes::{CONTACT, REGISTRAR};

/// A Node as its Kagero process registers it. The annotation [`CONTACT`] holds the pod range of the whole cluster.
fn node(name: &str, cluster_cidr: &str) -> Value {
    let contact = json!({"podCidr": cluster_cidr}).to_string();
    json!({"metadata": {"name": name, "annotations": {(CONTACT): contact}}})
}

/// Makes the request come from the internal user that registers nodes. A Node gets a range only if this user writes it.
fn as_registrar(request: Request) -> Request {
    Request {
        user: REGISTRAR.to_owned(),
        ..request
    }
}

/// Registers a new node, and returns its range. The result is null if no range is free.
fn register(cluster: &mut Cluster, name: &str, cluster_cidr: &str) -> Value {
    cluster
        .send(&as_registrar(post("nodes", node(name, cluster_cidr))))
        .unwrap();
    range_of(cluster, name)
}

fn range_of(cluster: &Cluster, name: &str) -> Value {
    let spec = cluster.get("nodes", name).unwrap()["spec"].clone();
    let first_range = spec["podCIDRs"].get(0).cloned().unwrap_or_default();
    assert_eq!(spec["podCIDR"], first_range);
    first_range
}

#[test]
fn each_node_has_a_range_of_its_own() {
    let mut cluster = Cluster::new();
    let cluster_cidr = "10.42.0.0/16";
    assert_eq!(register(&mut cluster, "a", cluster_cidr), "10.42.0.0/24");
    assert_eq!(register(&mut cluster, "b", cluster_cidr), "10.42.1.0/24");
    let second_registration = merge("nodes", "a", node("a", "10.50.0.0/16"));
    cluster.send(&as_registrar(second_registration)).unwrap();
    assert_eq!(
        range_of(&cluster, "a"),
        "10.42.0.0/24",
        "node a should keep its range"
    );
}

#[test]
fn a_dual_stack_node_gets_ranges_only_if_each_ip_family_has_a_free_range() {
    let mut cluster = Cluster::new();
    let cluster_cidr = "fd00:42::/56,10.42.0.0/23";
    assert_eq!(register(&mut cluster, "a", cluster_cidr), "fd00:42::/64");
    register(&mut cluster, "b", cluster_cidr);
    let both_ranges = cluster.get("nodes", "b").unwrap()["spec"]["podCIDRs"].clone();
    assert_eq!(both_ranges, json!(["fd00:42:0:1::/64", "10.42.1.0/24"]));
    assert_eq!(register(&mut cluster, "c", cluster_cidr), Value::Null);
    let ipv6_only_range = register(&mut cluster, "d", "fd00:42::/56");
    assert_eq!(ipv6_only_range, "fd00:42:0:2::/64");
}

#[test]
fn the_second_of_two_concurrent_registrations_conflicts() {
    let mut cluster = Cluster::new();
    let plans = ["a", "b"].map(|name| {
        let registration = as_registrar(post("nodes", node(name, "10.42.0.0/16")));
        cluster.plan(&registration).unwrap()
    });
    assert!(plans.iter().all(|plan| plan.retry_on_conflict));
    assert!(matches!(
        cluster.commit(&plans[0]),
        Outcome::Committed { .. }
    ));
    assert!(matches!(
        cluster.commit(&plans[1]),
        Outcome::Conflict { .. }
    ));
}

#[test]
fn the_range_of_a_deleted_node_is_reused_only_if_no_other_range_is_free() {
    let mut cluster = Cluster::new();
    let cluster_cidr = "10.42.4.0/22";
    for number in 4..7 {
        let expected = format!("10.42.{number}.0/24");
        assert_eq!(
            register(&mut cluster, &format!("n{number}"), cluster_cidr),
            expected
        );
    }
    for name in ["n4", "n5"] {
        cluster.send(&delete("nodes", name, json!({}))).unwrap();
    }
    assert_eq!(
        register(&mut cluster, "n5", cluster_cidr),
        "10.42.5.0/24",
        "a returning node should get its old range"
    );
    assert_eq!(register(&mut cluster, "n7", cluster_cidr), "10.42.7.0/24");
    assert_eq!(register(&mut cluster, "n8", cluster_cidr), "10.42.4.0/24");
    assert_eq!(
        register(&mut cluster, "n4", cluster_cidr),
        Value::Null,
        "n4 should get no range, because all ranges are in use"
    );
}

#[test]
fn the_last_ranges_are_reserved_for_raft_members() {
    let mut cluster = Cluster::new();
    let cluster_cidr = "10.42.0.0/19";
    // A `token` marks the node as a worker, which only runs pods and is not a Raft member. Of the 32 ranges, the last
    // is reserved.
    let contact = json!({"podCidr": cluster_cidr, "token": "spot"}).to_string();
    for number in 0..32 {
        let name = format!("w{number}");
        let worker = json!({"metadata": {"name": name, "annotations": {(CONTACT): contact}}});
        cluster.send(&as_registrar(post("nodes", worker))).unwrap();
    }
    assert_eq!(range_of(&cluster, "w30"), "10.42.30.0/24");
    assert_eq!(range_of(&cluster, "w31"), Value::Null);
    assert_eq!(
        register(&mut cluster, "member", cluster_cidr),
        "10.42.31.0/24"
    );
}

/// The record of allocated ranges can be lost when most Raft members fail. Running pods must still keep their
/// addresses. So a node reports its pods' gateway address, and gets the range that contains that address.
#[test]
fn a_node_keeps_the_range_that_its_pods_have() {
    let mut cluster = Cluster::new();
    let mut register = |name: &str, gateway: &str| {
        let contact = json!({"podCidr": "10.42.0.0/16", "podGateway": gateway}).to_string();
        let node = json!({"metadata": {"name": name, "annotations": {(CONTACT): contact}}});
        cluster.send(&as_registrar(post("nodes", node))).unwrap();
        range_of(&cluster, name)
    };
    assert_eq!(register("a", "10.42.7.1"), "10.42.7.0/24");
    assert_eq!(
        register("b", "10.42.7.1"),
        "10.42.0.0/24",
        "node b should not get the range that node a already has"
    );
    assert_eq!(
        register("c", "10.88.7.1"),
        "10.42.1.0/24",
        "a gateway outside the cluster's range should be ignored"
    );
}

#[test]
fn clients_cannot_change_a_range() {
    let mut cluster = Cluster::new();
    let spec = json!({"podCIDR": "10.42.0.0/24", "podCIDRs": ["10.42.0.0/24"]});
    let manual_node = json!({"metadata": {"name": "manual"}, "spec": spec});
    let reply = cluster.send(&post("nodes", manual_node));
    let warning = "spec.podCIDR: only the control plane writes this; it stays as it was";
    assert_eq!(reply.unwrap().warnings, [warning]);
    assert_eq!(range_of(&cluster, "manual"), Value::Null);

    register(&mut cluster, "a", "10.42.0.0/16");
    let mut warnings_of_change = |spec: Value| {
        let reply = cluster.send(&merge("nodes", "a", json!({"spec": spec})));
        assert_eq!(range_of(&cluster, "a"), "10.42.0.0/24");
        reply.unwrap().warnings
    };
    assert_eq!(
        warnings_of_change(json!({"podCIDR": "10.9.0.0/24"})),
        [warning]
    );
    assert_eq!(
        warnings_of_change(json!({"podCIDR": null, "unschedulable": true})),
        Vec::<String>::new()
    );
}
