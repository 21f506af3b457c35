//! Measures how the time for the list of problems grows with the cluster: `cargo bench -p kagero-problems`.
//!
//! Each Deployment has ten pods, a Service and an Ingress, and each node 50 pods. In the sick cluster one node is down,
//! and every tenth Deployment cannot get its image. Fails if ten times the pods take more than 12 times as long.

#![allow(clippy::print_stdout, reason = "it prints its figures")]

use std::time::{Duration, Instant};

use kagero_problems::{Facts, Judge};
use kagero_resource::Cache;
use kagero_store::{Command, Operation, ProposalId, Store, Transaction};
use serde_json::{Value, json};

const POD_COUNTS: [usize; 2] = [1_000, 10_000];
const PODS_PER_APP: usize = 10;
const PODS_PER_NODE: usize = 50;
const ROUNDS: usize = 101;
const RATIO_MAX: f64 = 12.0;

fn node(index: usize, is_ready: bool) -> (String, Value) {
    let annotations = json!({"kagero.dev/incarnation": "1", "kagero.dev/serves-ingress": "1"});
    let ready = json!({"type": "Ready", "status": if is_ready { "True" } else { "Unknown" }});
    let status = json!({"conditions": [ready], "allocatable": {"pods": "110"}});
    let metadata = json!({"name": format!("n{index}"), "annotations": annotations});
    (
        format!("nodes//n{index}"),
        json!({"metadata": metadata, "status": status}),
    )
}

fn app(index: usize, node_count: usize, is_ready: bool) -> Vec<(String, Value)> {
    let (name, namespace) = (format!("app{index}"), format!("team{}", index / 10));
    let labels = json!({"app": name});
    let object = |prefix: &str, name: &str, mut object: Value| {
        for (field, value) in [
            ("name", name),
            ("namespace", &namespace),
            ("uid", &format!("{prefix}-{name}")),
        ] {
            object["metadata"][field] = value.into();
        }
        (format!("{prefix}/{namespace}/{name}"), object)
    };
    let owned_by = |kind: &str| json!([{"apiVersion": "apps/v1", "kind": kind, "name": name, "uid": kind, "controller": true}]);
    let spec = json!({"replicas": PODS_PER_APP, "selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}}});
    let backend = json!({"service": {"name": name, "port": {"number": 80}}});
    let rule = json!({"host": format!("{name}.test"), "http": {"paths": [{"path": "/", "pathType": "Prefix", "backend": backend}]}});
    let endpoints =
        vec![json!({"addresses": ["10.0.0.1"], "conditions": {"ready": is_ready}}); PODS_PER_APP];
    let slice = json!({"metadata": {"labels": {"kubernetes.io/service-name": name}}, "addressType": "IPv4", "ports": [{"port": 80}], "endpoints": endpoints});
    let mut objects = vec![
        object("deployments.apps", &name, json!({ "spec": spec })),
        object(
            "replicasets.apps",
            &name,
            json!({"metadata": {"ownerReferences": owned_by("Deployment")}, "spec": spec}),
        ),
        object(
            "services",
            &name,
            json!({"spec": {"selector": labels, "ports": [{"port": 80}]}}),
        ),
        object("endpointslices.discovery.k8s.io", &name, slice),
        object(
            "ingresses.networking.k8s.io",
            &name,
            json!({"spec": {"rules": [rule]}}),
        ),
    ];
    let state = if is_ready {
        json!({"running": {}})
    } else {
        json!({"waiting": {"reason": "ErrImagePull"}})
    };
    let container = json!({"name": "c", "image": "i", "imageID": "", "ready": is_ready, "restartCount": 0, "state": state});
    let ready = json!({"type": "Ready", "status": if is_ready { "True" } else { "False" }});
    objects.extend((0..PODS_PER_APP).map(|pod| {
        let content = json!({
            "metadata": {"labels": labels, "ownerReferences": owned_by("ReplicaSet")},
            "spec": {"nodeName": format!("n{}", (index * PODS_PER_APP + pod) % node_count), "containers": []},
            "status": {"phase": "Running", "conditions": [ready], "containerStatuses": [container]},
        });
        object("pods", &format!("{name}-{pod}"), content)
    }));
    objects
}

fn cluster(pod_count: usize, is_sick: bool) -> Facts {
    let node_count = pod_count / PODS_PER_NODE;
    let nodes = (0..node_count).map(|index| node(index, !is_sick || index > 0));
    let apps = (0..pod_count / PODS_PER_APP)
        .flat_map(|index| app(index, node_count, !is_sick || index % 10 > 0));
    let mut store = Store::new();
    for (sequence, (key, object)) in (1..).zip(nodes.chain(apps)) {
        let value = object.to_string().into();
        let transaction = Transaction {
            compare: Vec::new(),
            operations: vec![Operation::Put { key, value }],
        };
        let id = ProposalId {
            origin: 1,
            sequence,
        };
        store.apply(&Command {
            id,
            time_ms: 0,
            transaction,
        });
    }
    let (cache, unreadable) = Cache::fill(&store.view());
    assert!(unreadable.is_empty(), "{unreadable:?}");
    Facts {
        cache,
        view: store.view(),
        ..Facts::default()
    }
}

/// The median time of a judgement, for each cluster. They take turns, so neither stays in the processor's caches.
fn measure(clusters: &[Facts; 2], is_sick: bool) -> [Duration; 2] {
    let mut runs = clusters
        .each_ref()
        .map(|facts| (facts, Judge::default(), Vec::new()));
    for _ in 0..ROUNDS {
        for (facts, judge, times) in &mut runs {
            #[expect(clippy::disallowed_methods, reason = "a benchmark measures real time")]
            let began = Instant::now();
            let judgement = judge.judge(facts);
            times.push(began.elapsed());
            assert_eq!(judgement.overview.problems.is_empty(), !is_sick);
        }
    }
    runs.map(|(_, _, mut times)| *times.select_nth_unstable(ROUNDS / 2).1)
}

fn main() {
    let ratios = [false, true].map(|is_sick| {
        let [small, large] = measure(&POD_COUNTS.map(|count| cluster(count, is_sick)), is_sick);
        let ratio = large.as_secs_f64() / small.as_secs_f64();
        let state = if is_sick { "sick" } else { "well" };
        println!("{state}: {small:.2?} for 1,000 pods, {large:.2?} for 10,000: {ratio:.1} times");
        ratio
    });
    assert!(
        ratios.iter().all(|ratio| *ratio <= RATIO_MAX),
        "more than {RATIO_MAX} times"
    );
}
