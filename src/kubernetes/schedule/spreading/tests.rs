//! Which moves are proposed for the Deployment `web`, and when.

use kagero_resource::cache::spreading::MOVE;
use rand::SeedableRng;
use rand::rngs::StdRng;
use serde_json::{Value, json};

use super::*;
use crate::tests::{cache, node, patched};

type Object = (&'static str, Value);

const NOW: &str = "2026-01-01T01:00:00Z";

fn owned(kind: &str, name: &str, owner: &str) -> Value {
    let owners = json!([{"apiVersion": "apps/v1", "kind": kind, "name": owner, "uid": owner, "controller": true}]);
    json!({"name": name, "uid": name, "namespace": "default", "labels": {"app": "web"}, "ownerReferences": owners})
}

/// The nodes `n1`, `n2` and so on, with so many ready pods each.
fn site(pods_per_node: &[usize]) -> Vec<Object> {
    let replicas: usize = pods_per_node.iter().sum();
    let selector = json!({"matchLabels": {"app": "web"}});
    let template =
        json!({"metadata": {"labels": {"app": "web"}}, "spec": {"containers": [{"name": "c"}]}});
    let spec = json!({"replicas": replicas, "selector": selector, "template": template});
    let meta = json!({"name": "web", "uid": "web", "namespace": "default"});
    let mut objects = vec![
        ("deployments.apps", json!({"metadata": meta, "spec": spec})),
        (
            "replicasets.apps",
            json!({"metadata": owned("Deployment", "set", "web"), "spec": spec}),
        ),
    ];
    for (number, count) in (1..).zip(pods_per_node) {
        let name = format!("n{number}");
        let info = json!({"status": {"nodeInfo": {"machineID": name}}});
        objects.push(patched(node(&name, "2", "4Gi"), info));
        for index in 0..*count {
            let containers = json!([{"name": "c", "resources": {"requests": {"cpu": "10m"}}}]);
            let pod = json!({
                "metadata": owned("ReplicaSet", &format!("{name}-{index}"), "set"),
                "spec": {"nodeName": name, "containers": containers},
                "status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]},
            });
            objects.push(("pods", pod));
        }
    }
    objects
}

/// Patches the object with this name, or all of this kind.
fn with(objects: Vec<Object>, which: &str, patch: &Value) -> Vec<Object> {
    let change = |object: Object| {
        if object.0 == which || object.1["metadata"]["name"] == which {
            patched(object, patch.clone())
        } else {
            object
        }
    };
    objects.into_iter().map(change).collect()
}

fn look(objects: &[Object], surplus: &[&str]) -> (Option<Proposal>, Spreading) {
    let cache = cache(objects);
    let around = Surroundings {
        cluster: &Cluster::of(&cache).with_cache(&cache),
        surplus_machines: &surplus.iter().map(|id| (*id).to_owned()).collect(),
        now: NOW.parse().unwrap(),
    };
    let mut spreading = Spreading::new(Duration::ZERO);
    let proposal = spreading.look(around, SETTLE_TIME, &mut StdRng::seed_from_u64(1));
    (proposal, spreading)
}

fn target(objects: &[Object]) -> Option<String> {
    look(objects, &[]).0.map(|proposal| proposal.target)
}

fn ready_since(time: &str) -> Value {
    json!({"status": {"conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": time}]}})
}

fn annotated(name: &str, value: &str) -> Value {
    json!({"metadata": {"annotations": {name: value}}})
}

#[test]
fn moves_end_when_no_machine_has_clearly_more_replicas() {
    for (start, end) in [
        (vec![2], vec![2]),
        (vec![1, 0], vec![0, 1]),
        (vec![2, 0, 0], vec![0, 1, 1]),
        (vec![2, 1, 0], vec![1, 1, 1]),
        (vec![4, 0], vec![2, 2]),
        (vec![6, 0, 0], vec![2, 2, 2]),
        (vec![12, 9], vec![9, 12]),
    ] {
        let mut counts = start.clone();
        let index = |node: &str| node[1..].parse::<usize>().unwrap() - 1;
        for _ in 0..10 {
            if let (Some(proposal), _) = look(&site(&counts), &[]) {
                counts[index(node_name(&proposal.pod).unwrap())] -= 1;
                counts[index(&proposal.target)] += 1;
            }
        }
        let (proposal, spreading) = look(&site(&counts), &[]);
        assert!(proposal.is_none(), "{start:?}");
        assert_eq!(spreading.next_due(), None, "a quiet cluster has no timer");
        counts.sort_unstable();
        assert_eq!(counts, end, "{start:?}");
    }
}

#[test]
fn nothing_moves_if_the_workload_or_the_other_machine_speaks_against_it() {
    let volume = |source: &str, value| json!({"spec": {"volumes": [{"name": "v", source: value}]}});
    let term = json!({"labelSelector": {"matchLabels": {"app": "web"}}, "topologyKey": "kubernetes.io/hostname"});
    let together = json!({"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 1, "podAffinityTerm": term}]});
    let running = json!({"uid": "n1-0", "since": NOW, "phase": "Running"}).to_string();
    let opt_out = annotated("kagero.dev/spread", "false");
    assert_eq!(target(&site(&[2, 0])).as_deref(), Some("n2"));
    for (which, patch) in [
        ("web", opt_out.clone()),
        ("set", json!({"spec": {"template": opt_out}})),
        ("web", json!({"spec": {"strategy": {"type": "Recreate"}}})),
        (
            "web",
            json!({"spec": {"strategy": {"rollingUpdate": {"maxSurge": 0}}}}),
        ),
        ("web", json!({"spec": {"paused": true}})),
        ("web", json!({"metadata": {"generation": 2}})),
        ("set", json!({"spec": {"replicas": 3}})),
        (
            "set",
            json!({"spec": {"template": {"spec": {"nodeName": "n1"}}}}),
        ),
        ("pods", volume("hostPath", json!({"path": "/data"}))),
        (
            "pods",
            volume("persistentVolumeClaim", json!({"claimName": "c"})),
        ),
        ("pods", volume("emptyDir", json!({}))),
        (
            "pods",
            json!({"spec": {"affinity": {"podAffinity": together}}}),
        ),
        (
            "pods",
            json!({"spec": {"nodeSelector": {"kubernetes.io/hostname": "n1"}}}),
        ),
        ("pods", json!({"spec": {"schedulerName": "other"}})),
        ("n1-0", json!({"status": {"conditions": null}})),
        ("n1-0", annotated(MOVE, &running)),
        ("n2", json!({"spec": {"unschedulable": true}})),
        (
            "n2",
            json!({"spec": {"taints": [{"key": "k", "effect": "PreferNoSchedule"}]}}),
        ),
        ("n2", json!({"status": {"allocatable": {"cpu": "1m"}}})),
        ("n2", json!({"status": {"conditions": null}})),
    ] {
        let (proposal, spreading) = look(&with(site(&[2, 0]), which, &patch), &[]);
        assert!(proposal.is_none(), "{which}: {patch}");
        assert_eq!(spreading.next_due(), None, "{which}: {patch}");
    }
    let asked = with(
        site(&[2, 0]),
        "web",
        &annotated("kagero.dev/spread", "true"),
    );
    assert!(target(&with(asked.clone(), "pods", &volume("emptyDir", json!({})))).is_some());
    assert!(
        target(&with(
            asked,
            "pods",
            &volume("hostPath", json!({"path": "/"}))
        ))
        .is_none()
    );
}

#[test]
fn a_machine_must_settle_and_only_a_later_return_repeats_a_failed_move() {
    let fresh = with(site(&[2, 0]), "n2", &ready_since("2026-01-01T00:59:50Z"));
    let (proposal, spreading) = look(&fresh, &[]);
    assert!(proposal.is_none());
    assert_eq!(
        spreading.next_due(),
        Some(SETTLE_TIME + Duration::from_secs(20))
    );

    let mark = json!({"uid": "n1-0", "since": "2026-01-01T00:30:00Z", "phase": "Failed"});
    let failed = with(site(&[2, 0]), "n1-0", &annotated(MOVE, &mark.to_string()));
    let after_return_at = |time| target(&with(failed.clone(), "n2", &ready_since(time)));
    assert!(after_return_at("2026-01-01T00:20:00Z").is_none());
    assert!(after_return_at("2026-01-01T00:40:00Z").is_some());
}

#[test]
fn a_deleted_pod_holds_up_a_move_only_if_it_has_started() {
    for (phase, expected) in [("Pending", Some("n3")), ("Running", None)] {
        let mut objects = site(&[2, 1, 0]);
        for (which, patch) in [
            ("set", json!({"spec": {"replicas": 2}})),
            ("n2", json!({"spec": {"unschedulable": true}})),
            (
                "n2-0",
                json!({"metadata": {"deletionTimestamp": NOW}, "status": {"phase": phase}}),
            ),
        ] {
            objects = with(objects, which, &patch);
        }
        assert_eq!(target(&objects).as_deref(), expected);
    }
}

#[test]
fn a_budget_counts_the_new_pod() {
    let with_budget = |desired: i32| {
        let status = json!({"currentHealthy": 2, "desiredHealthy": desired, "disruptionsAllowed": 0, "expectedPods": 2});
        let spec = json!({"minAvailable": desired, "selector": {"matchLabels": {"app": "web"}}});
        let budget = json!({"metadata": {"name": "b", "namespace": "default"}, "spec": spec, "status": status});
        [site(&[2, 0]), vec![("poddisruptionbudgets.policy", budget)]].concat()
    };
    assert!(target(&with_budget(2)).is_some());
    assert!(target(&with_budget(3)).is_none());
}

#[test]
fn no_move_keeps_a_machine_that_its_pool_would_stop() {
    assert!(look(&site(&[2, 0]), &["n1", "n2"]).0.is_none());
    assert!(look(&site(&[3, 1]), &["n1", "n2"]).0.is_some());
}

#[test]
fn no_move_breaks_a_spread_over_zones() {
    let rule = json!({"maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "DoNotSchedule",
        "labelSelector": {"matchLabels": {"app": "web"}}});
    let zone = |name| json!({"metadata": {"labels": {"zone": name}}});
    let objects = with(
        site(&[2, 1, 1, 0]),
        "pods",
        &json!({"spec": {"topologySpreadConstraints": [rule]}}),
    );
    let objects = with(with(objects, "nodes", &zone("b")), "n1", &zone("a"));
    assert_eq!(target(&objects), None);
}
