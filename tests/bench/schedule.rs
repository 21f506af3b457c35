//! Measures how many pods per second the scheduler's core assigns to nodes, without writes to the store.
//!
//! Run it with `cargo bench -p kagero-core`. The figures include the time that the leader needs to record each
//! placement.

#![allow(clippy::print_stdout, reason = "it prints its figures")]

use std::sync::Arc;
use std::time::Instant;

use anyhow::{Result, ensure};
use bytes::Bytes;
use k8s_openapi::api::core::v1::Pod;
use kagero_core::resource::{Cache, ObjectKey};
use kagero_core::schedule::{Cluster, PODS_PER_PLAN_MAX, plan};
use kagero_core::store::{Command, Operation, ProposalId, Store, Transaction};
use rand::SeedableRng;
use rand::rngs::StdRng;
use serde_json::{Value, json};

/// The allocator of the shipped program.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The cluster sizes that are measured. The nodes are spread over ten zones.
const NODE_COUNTS: [usize; 2] = [500, 5_000];
/// Average number of pods on a node after all pods are placed.
const PODS_PER_NODE: usize = 30;
/// Maximum number of pods whose placement is measured. The other pods are placed beforehand, without constraints.
const MEASURED_PODS_MAX: usize = 15_000;

/// The scheduling constraints of the pods.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Constraints {
    /// Pods only request CPU and memory.
    Simple,
    /// Pods must be spread evenly over zones, and prefer separate nodes.
    Spread,
    /// Pods must be spread evenly over zones, and must run on separate nodes.
    Apart,
}

/// Prints the scheduling rate for each kind of constraints, Deployment size and cluster size.
fn main() -> Result<()> {
    println!("pods a second; {PODS_PER_NODE} pods a node, {PODS_PER_PLAN_MAX} at most in one plan");
    for (constraints, replicas) in [
        (Constraints::Simple, 100),
        (Constraints::Simple, 10),
        (Constraints::Simple, 1),
        (Constraints::Spread, 100),
        (Constraints::Spread, 1),
        (Constraints::Apart, 100),
        (Constraints::Apart, 10),
        (Constraints::Apart, 1),
    ] {
        for node_count in NODE_COUNTS {
            let rate = measure_rate(node_count, constraints, replicas)?;
            println!(
                "{node_count:>5} nodes, {constraints:?}, Deployments of {replicas:>3} pods: {rate:>8.0}"
            );
        }
    }
    Ok(())
}

/// Returns the number of pods that are placed per second. Each Deployment has `replicas` pods.
fn measure_rate(node_count: usize, constraints: Constraints, replicas: usize) -> Result<f64> {
    let cache = cache_with_nodes(node_count)?;
    let mut cluster = Cluster::of(&cache);
    let pod_count = node_count * PODS_PER_NODE;
    // Measure only the last tenth of the pods, so that every cluster is nearly full during the measurement.
    let measured_pods = (pod_count / 10).min(MEASURED_PODS_MAX);
    let preplaced_pods = pod_count - measured_pods;
    let preplaced_replicas = 100;
    schedule_pods(
        &mut cluster,
        &cache,
        Constraints::Simple,
        preplaced_replicas,
        preplaced_pods,
        "before",
    )?;
    #[expect(clippy::disallowed_methods, reason = "a benchmark measures time")]
    let started_at = Instant::now();
    schedule_pods(
        &mut cluster,
        &cache,
        constraints,
        replicas,
        measured_pods,
        "app",
    )?;
    Ok(measured_pods as f64 / started_at.elapsed().as_secs_f64())
}

/// Creates `pod_count` pods and places them in `cluster`. The pods belong to Deployments with `replicas` pods each, and
/// their names begin with `name_prefix`.
fn schedule_pods(
    cluster: &mut Cluster,
    cache: &Cache,
    constraints: Constraints,
    replicas: usize,
    pod_count: usize,
    name_prefix: &str,
) -> Result<()> {
    let mut rng = StdRng::seed_from_u64(1);
    let new_pods = (0..pod_count / replicas).flat_map(|app| {
        let app = format!("{name_prefix}-{app}");
        let template = pod(&app, constraints);
        (0..replicas).map(move |index| {
            let (mut pod, name) = (template.clone(), format!("{app}-{index}"));
            pod.metadata.name = Some(name.clone());
            (ObjectKey::new("default", name), Arc::new(pod))
        })
    });
    let mut new_pods = new_pods.peekable();
    let mut pending: Vec<(ObjectKey, Arc<Pod>)> = Vec::new();
    while new_pods.peek().is_some() || !pending.is_empty() {
        while pending.len() < PODS_PER_PLAN_MAX
            && let Some(pod) = new_pods.next()
        {
            pending.push(pod);
        }
        let plan = plan(&cluster.with_cache(cache), &pending, &mut rng);
        ensure!(plan.unschedulable.is_empty(), "{:?}", plan.unschedulable[0]);
        for binding in plan.bindings {
            let index = pending.iter().position(|(key, _)| *key == binding.pod);
            let (key, pod) = pending.swap_remove(index.expect("only these pods were planned"));
            // Record the placement, so that the next plan takes this pod into account.
            cluster.assume(key, &pod, &binding.node);
        }
    }
    Ok(())
}

fn cache_with_nodes(node_count: usize) -> Result<Cache> {
    let node = |index: usize| {
        let name = format!("node-{index:04}");
        let labels = json!({"kubernetes.io/hostname": name, "topology.kubernetes.io/zone": format!("zone-{}", index % 10)});
        let node = json!({
            "metadata": {"name": name, "labels": labels},
            "status": {
                "allocatable": {"cpu": "64", "memory": "256Gi", "pods": "110"},
                "conditions": [{"type": "Ready", "status": "True"}],
            },
        });
        Operation::Put {
            key: format!("nodes//{name}"),
            value: Bytes::from(node.to_string()),
        }
    };
    let mut store = Store::new();
    store.apply(&Command {
        id: ProposalId {
            origin: 1,
            sequence: 1,
        },
        time_ms: 0,
        transaction: Transaction {
            compare: Vec::new(),
            operations: (0..node_count).map(node).collect(),
        },
    });
    let (cache, unreadable) = Cache::fill(&store.view());
    ensure!(unreadable.is_empty(), "{unreadable:?}");
    Ok(cache)
}

fn pod(app: &str, constraints: Constraints) -> Pod {
    let selector = json!({"matchLabels": {"app": app}});
    let affinity_term = json!({"labelSelector": selector, "topologyKey": "kubernetes.io/hostname"});
    let affinity = match constraints {
        Constraints::Simple => Value::Null,
        Constraints::Spread => {
            json!({"podAntiAffinity": {"preferredDuringSchedulingIgnoredDuringExecution":
            [{"weight": 100, "podAffinityTerm": affinity_term}]}})
        }
        Constraints::Apart => {
            json!({"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [affinity_term]}})
        }
    };
    let zone_spread = json!([{"maxSkew": 1, "topologyKey": "topology.kubernetes.io/zone",
        "whenUnsatisfiable": "DoNotSchedule", "labelSelector": selector}]);
    let requests = json!({"requests": {"cpu": "100m", "memory": "128Mi"}});
    let owner = json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": app, "uid": app, "controller": true});
    let pod = json!({
        "metadata": {"namespace": "default", "labels": {"app": app}, "ownerReferences": [owner]},
        "spec": {
            "containers": [{"name": "c", "resources": requests}],
            "affinity": affinity,
            "topologySpreadConstraints": if constraints == Constraints::Simple { Value::Null } else { zone_spread },
        },
    });
    serde_json::from_value(pod).expect("the JSON is a valid pod")
}
