//! Tests disruption budgets, preemption and quotas on machines that are full of pods.
//!
//! First, users evict many pods at once through all nodes, and a PodDisruptionBudget must hold. Then pods with a higher
//! priority are created during a minute of all kinds of faults. The scheduler must preempt other pods for them, and
//! must stop once all the important pods run. There must never be more pods than a ResourceQuota allows.
//!
//! The users also evict pods during the faults. `checkers/budgets.rs` judges all evictions at the end.

use std::time::Duration;

use kagero::cli::client::{Client, Patch};
use serde_json::{Value, json};
use tokio::task::JoinHandle;

use super::steps::{DEPLOYMENTS, PODS, is_ready, is_running, leader, pods, wait_for_cluster};
use super::until;
use crate::checkers::budgets;
use crate::clients::random_machine;
use crate::run::settle::wait_until_complete;
use crate::world::faults::draw::{Shape, draw};
use crate::world::{Plan, Storm, World};

const MACHINES: (u64, u64) = (3, 6);
/// A machine has 8 CPUs, so two pods with this request fit on one machine.
const CPU_REQUEST: &str = "3";
const PODS_PER_MACHINE: usize = 2;
/// How many extra pods the quota allows, because replacements start while the old pods are still terminating.
const SPARE_PODS: usize = 2;
/// How long the users evict pods. `EVICTION_INTERVAL_MS` is the pause between two attempts.
const EVICTION_PHASE: Duration = Duration::from_secs(20);
const EVICTION_INTERVAL_MS: (u64, u64) = (0, 300);
/// The pause between two attempts during the faults.
const STORM_EVICTION_INTERVAL_MS: (u64, u64) = (0, 1_000);
/// How long the budget stays strict after the important pods are created, so that the scheduler has to violate it.
const STRICT_BUDGET_FOR: Duration = Duration::from_secs(5);
/// How many evictions the relaxed budget allows while all machines work.
const STORM_DISRUPTIONS: usize = 2;
/// Longer than the 10 s for which a node keeps working on a write, even after the client has disconnected.
const LATE_EVICTION_TIMEOUT: Duration = Duration::from_secs(15);
/// Longer than any back-off of the scheduler.
const STABLE_FOR: Duration = Duration::from_secs(30);
/// How often the pods are counted.
const POLL_INTERVAL_MS: u64 = 200;
/// Time limit of a run. Forming the cluster and the evictions take at most 20 s each, the faults at most 90 s. Then the
/// cluster has a minute to regain all members, and the pods another minute to run.
const RUN_TIMEOUT: Duration = Duration::from_secs(420);

const BUDGETS: &str = "/apis/policy/v1/namespaces/default/poddisruptionbudgets";

const EVICTED: &str = "client: pod evicted";
const EVICTED_IN_STORM: &str = "client: pod evicted in the storm";
const EVICTION_REFUSED: &str = "client: eviction refused";
const PREEMPTED: &str = "pods: preempted";

/// Coverage counters that must not be zero after a batch of runs.
pub(super) const REQUIRED_COVERAGE: &[&str] = &[
    "fault: lose",
    "fault: restart",
    "fault: cut-off",
    "fault: pause",
    "raft: election_won",
    EVICTED,
    EVICTED_IN_STORM,
    EVICTION_REFUSED,
    budgets::JUDGED,
    PREEMPTED,
];

pub(super) fn plan(seed: u64) -> Plan {
    let machines = MACHINES.0 + seed % (MACHINES.1 - MACHINES.0 + 1);
    Plan {
        limit: RUN_TIMEOUT,
        schedule: draw(
            seed,
            &Shape::storm(u8::try_from(machines).expect("there are at most six machines")),
        ),
        ..Plan::of(
            seed,
            usize::try_from(machines).expect("there are at most six machines"),
        )
    }
}

pub(super) async fn play(world: World) -> turmoil::Result {
    let first_leader = wait_for_cluster(&world).await;
    world.change_workload();
    let api = world.client(&first_leader);
    let machines = world.plan().nodes;
    // The pods with the lower priority fill all machines.
    let (low_count, high_count) = (PODS_PER_MACHINE * machines, machines);
    for (path, object) in policy_objects(low_count, low_count + high_count + SPARE_PODS) {
        api.post(path, &object).await?;
    }
    api.post(DEPLOYMENTS, &deployment("many", low_count, ""))
        .await?;
    until(&world, "full machines", async || {
        let ready = count_pods(&api, "many", is_ready).await?;
        (ready == low_count).then_some(())
    })
    .await;
    let watcher = tokio::task::spawn_local(watch_quota(
        world.clone(),
        low_count + high_count + SPARE_PODS,
    ));
    let calm = tokio::time::sleep(EVICTION_PHASE);
    evict_during(&world, EVICTION_INTERVAL_MS, Some(low_count - 1), calm).await;

    world.start_faults();
    let storm = preempt_in_storm(&world, low_count, high_count);
    evict_during(&world, STORM_EVICTION_INTERVAL_MS, None, storm).await;
    wait_until_complete(&world).await;
    // An eviction that is still on its way would look like a preemption.
    tokio::time::sleep(LATE_EVICTION_TIMEOUT).await;
    check_preemption_ends(&world, low_count, high_count).await;
    watcher.abort();
    Ok(())
}

/// Creates the important pods, relaxes the budget, and waits for the end of the faults.
async fn preempt_in_storm(world: &World, low_count: usize, high_count: usize) {
    until(world, "more important pods", async || {
        let (api, _) = random_machine(world);
        // If an earlier response was lost, the Deployment already exists.
        let _ = api
            .post(DEPLOYMENTS, &deployment("few", high_count, "important"))
            .await;
        api.get(&format!("{DEPLOYMENTS}/few")).await.ok()
    })
    .await;
    tokio::time::sleep(STRICT_BUDGET_FOR).await;
    // The important pods leave so little room that the strict budget would refuse every eviction.
    let min_available = low_count - high_count - STORM_DISRUPTIONS;
    let relaxed = json!({ "spec": { "minAvailable": min_available } });
    let path = format!("{BUDGETS}/many");
    until(world, "a relaxed budget", async || {
        let (api, _) = random_machine(world);
        api.patch(&path, Patch::Merge, &relaxed).await.ok()
    })
    .await;
    until(world, "the storm's end", async || {
        (world.storm() == Storm::Over).then_some(())
    })
    .await;
}

/// Waits until the machines are full again, and reports a violation if the running pods change after that.
async fn check_preemption_ends(world: &World, low_count: usize, high_count: usize) {
    let before = until(
        world,
        "all important pods running, and others in all places left",
        async || {
            let api = world.client(&leader(world)?);
            let important = count_pods(&api, "few", is_running).await? == high_count;
            let full = count_pods(&api, "many", is_running).await? == low_count - high_count;
            (important && full).then_some(uids(&api).await?)
        },
    )
    .await;
    tokio::time::sleep(STABLE_FOR).await;
    until(world, "the same pods later", async || {
        let api = world.client(&leader(world)?);
        let after = uids(&api).await?;
        if after != before {
            world.report_broken(format!("preemption goes on: {before:?}, then {after:?}"));
        }
        Some(())
    })
    .await;
}

/// Three users evict pods at the same time, until `phase` is done.
async fn evict_during(
    world: &World,
    interval_ms: (u64, u64),
    ready_min: Option<usize>,
    phase: impl Future<Output = ()>,
) {
    let user = || tokio::task::spawn_local(keep_evicting(world.clone(), interval_ms, ready_min));
    let tasks: Vec<JoinHandle<()>> = std::iter::repeat_with(user).take(3).collect();
    phase.await;
    for task in tasks {
        task.abort();
    }
}

/// Evicts random ready pods of the budget through random nodes. If nothing else disturbs the pods, `ready_min` is the
/// number that must always stay ready.
async fn keep_evicting(world: World, interval_ms: (u64, u64), ready_min: Option<usize>) {
    loop {
        world.sleep_random(interval_ms.0..=interval_ms.1).await;
        let (api, _) = random_machine(&world);
        let Ok(mut ready) = pods(&api).await else {
            continue;
        };
        ready.retain(|pod| pod["metadata"]["labels"]["app"] == "many" && is_ready(pod));
        if let Some(ready_min) = ready_min
            && ready.len() < ready_min
        {
            world.report_broken(format!(
                "evictions left {} pods of {ready_min}",
                ready.len()
            ));
        }
        let Some(last_index) = ready.len().checked_sub(1) else {
            continue;
        };
        let chosen = usize::try_from(world.random_range(0..=last_index as u64))
            .expect("a small index fits into usize");
        let name = ready[chosen]["metadata"]["name"]
            .as_str()
            .expect("every pod has a name")
            .to_owned();
        let eviction =
            json!({ "apiVersion": "policy/v1", "kind": "Eviction", "metadata": { "name": name } });
        let path = format!("{PODS}/{name}/eviction");
        let counter = match api.post(&path, &eviction).await {
            Ok(_) if world.storm() == Storm::Active => EVICTED_IN_STORM,
            Ok(_) => EVICTED,
            Err(_) => EVICTION_REFUSED,
        };
        world.count(counter, 1);
    }
}

/// Counts the pods until the scenario ends, and reports a violation if there are more than the quota allows.
async fn watch_quota(world: World, quota: usize) {
    let mut preempted = 0;
    loop {
        let (api, _) = random_machine(&world);
        if let Ok(pods) = pods(&api).await {
            let has_ended = |pod: &&Value| {
                matches!(
                    pod["status"]["phase"].as_str(),
                    Some("Succeeded" | "Failed")
                )
            };
            let living = pods.len() - pods.iter().filter(has_ended).count();
            if living > quota {
                world.report_broken(format!("{living} pods, and the quota allows {quota}"));
            }
            let is_preempted = |pod: &&Value| {
                pod["status"]["conditions"]
                    .to_string()
                    .contains("PreemptionByScheduler")
            };
            let leaving = pods.iter().filter(is_preempted).count();
            if leaving > preempted {
                world.count(PREEMPTED, 1);
            }
            preempted = leaving;
        }
        world
            .sleep_random(POLL_INTERVAL_MS..=POLL_INTERVAL_MS)
            .await;
    }
}

async fn count_pods(api: &Client, app: &str, is_wanted: fn(&Value) -> bool) -> Option<usize> {
    let pods = pods(api).await.ok()?;
    let of_app = pods
        .iter()
        .filter(|pod| pod["metadata"]["labels"]["app"] == app);
    Some(of_app.filter(|pod| is_wanted(pod)).count())
}

/// The UIDs of the running pods.
async fn uids(api: &Client) -> Option<Vec<String>> {
    let pods = pods(api).await.ok()?;
    let running = pods.iter().filter(|pod| is_running(pod));
    Some(
        running
            .map(|pod| pod["metadata"]["uid"].to_string())
            .collect(),
    )
}

/// A PodDisruptionBudget for the low-priority pods, a ResourceQuota for all pods, and a PriorityClass.
fn policy_objects(low_count: usize, quota: usize) -> [(&'static str, Value); 3] {
    let budget = json!({
        "apiVersion": "policy/v1",
        "kind": "PodDisruptionBudget",
        "metadata": { "name": "many" },
        "spec": { "minAvailable": low_count - 1, "selector": { "matchLabels": { "app": "many" } } },
    });
    let quota = json!({
        "apiVersion": "v1",
        "kind": "ResourceQuota",
        "metadata": { "name": "all" },
        "spec": { "hard": { "pods": quota.to_string() } },
    });
    let priority = json!({
        "apiVersion": "scheduling.k8s.io/v1",
        "kind": "PriorityClass",
        "metadata": { "name": "important" },
        "value": 1000,
    });
    [
        (BUDGETS, budget),
        ("/api/v1/namespaces/default/resourcequotas", quota),
        ("/apis/scheduling.k8s.io/v1/priorityclasses", priority),
    ]
}

fn deployment(name: &str, replicas: usize, priority: &str) -> Value {
    let resources = json!({ "requests": { "cpu": CPU_REQUEST } });
    let container = json!({ "name": "web", "image": "kagero.dev/web:1", "command": ["serve"], "resources": resources });
    json!({
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": { "name": name },
        "spec": {
            "replicas": replicas,
            "selector": { "matchLabels": { "app": name } },
            "template": {
                "metadata": { "labels": { "app": name } },
                "spec": { "priorityClassName": priority, "containers": [container] },
            },
        },
    })
}
