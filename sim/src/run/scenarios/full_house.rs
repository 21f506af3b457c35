//! Tests disruption budgets, preemption and quotas on machines that are full of pods.
//!
//! First, users evict many pods at once through all nodes, and a PodDisruptionBudget must hold. Then pods with a higher
//! priority are created during a storm (a minute of random faults). The scheduler must preempt other pods for these
//! important pods, and must stop preempting once they all run. There must never be more pods than a ResourceQuota
//! allows.
//!
//! The Deployment `many` has the low-priority pods, and the Deployment `few` has the important pods.
//!
//! The users also evict pods during the storm. `checkers/budgets.rs` judges all evictions at the end.

use std::time::Duration;

use kagero_client::client::{Client, Patch};
use serde_json::{Value, json};
use tokio::task::JoinHandle;

use super::steps::{DEPLOYMENTS, PODS, is_ready, is_running, leader, pods, wait_for_cluster};
use super::wait_until;
use crate::checkers::budgets;
use crate::clients::random_client;
use crate::run::settle::wait_for_all_members;
use crate::world::faults::draw::{ScheduleShape, draw};
use crate::world::{Plan, StormPhase, World};

/// Minimum and maximum number of machines.
const MACHINES: (u64, u64) = (3, 6);
/// A machine has 8 CPUs, so two pods with this request fit on one machine.
const CPU_REQUEST: &str = "3";
const PODS_PER_MACHINE: usize = 2;
/// How many extra pods the quota allows, because replacements start while the old pods are still terminating.
const SPARE_PODS: usize = 2;
/// How long the users evict pods before the storm.
const EVICTION_PHASE: Duration = Duration::from_secs(20);
/// The pause between two eviction attempts of a user before the storm.
const EVICTION_INTERVAL_MS: (u64, u64) = (0, 300);
/// The pause between two eviction attempts of a user during the storm.
const STORM_EVICTION_INTERVAL_MS: (u64, u64) = (0, 1_000);
/// At first the budget is strict: it allows only one unavailable pod. It stays strict for this long after the important
/// pods are created, so that the scheduler has to violate the budget.
const STRICT_BUDGET_FOR: Duration = Duration::from_secs(5);
/// During the storm the budget is relaxed. It then allows this many evictions, provided that all machines are healthy.
const RELAXED_BUDGET_DISRUPTIONS: usize = 2;
/// How long to wait for evictions that are still in flight. A node keeps working on a write for up to 10 s, even after
/// the client has disconnected.
const LATE_EVICTION_TIMEOUT: Duration = Duration::from_secs(15);
/// How long the running pods must stay the same at the end. It exceeds any back-off of the scheduler.
const STABLE_FOR: Duration = Duration::from_secs(30);
/// How often the pods are counted.
const POLL_INTERVAL_MS: u64 = 200;
/// Time limit of a run. Forming the cluster takes at most 20 s, the first evictions take 20 s, and the faults at most
/// 90 s. Then the cluster has a minute to regain all members, and the pods have another minute to start.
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
    budgets::EVICTIONS_COUNTER,
    PREEMPTED,
];

pub(super) fn plan(seed: u64) -> Plan {
    let machines = MACHINES.0 + seed % (MACHINES.1 - MACHINES.0 + 1);
    Plan {
        time_limit: RUN_TIMEOUT,
        schedule: draw(
            seed,
            &ScheduleShape::storm(u8::try_from(machines).expect("there are at most six machines")),
        ),
        ..Plan::new(
            seed,
            usize::try_from(machines).expect("there are at most six machines"),
        )
    }
}

pub(super) async fn play(world: World) -> turmoil::Result {
    let first_leader = wait_for_cluster(&world).await;
    world.allow_container_stops_everywhere();
    let api = world.client(&first_leader);
    let machines = world.plan().machine_count;
    // The pods with the lower priority fill all machines.
    let (low_priority_count, important_count) = (PODS_PER_MACHINE * machines, machines);
    for (path, object) in policy_objects(
        low_priority_count,
        low_priority_count + important_count + SPARE_PODS,
    ) {
        api.post(path, &object).await?;
    }
    api.post(DEPLOYMENTS, &deployment("many", low_priority_count, ""))
        .await?;
    wait_until(&world, "full machines", async || {
        let ready_count = count_pods(&api, "many", is_ready).await?;
        (ready_count == low_priority_count).then_some(())
    })
    .await;
    let quota_checker = tokio::task::spawn_local(keep_checking_quota(
        world.clone(),
        low_priority_count + important_count + SPARE_PODS,
    ));
    let calm_phase = tokio::time::sleep(EVICTION_PHASE);
    evict_during(
        &world,
        EVICTION_INTERVAL_MS,
        Some(low_priority_count - 1),
        calm_phase,
    )
    .await;

    world.start_faults();
    let storm = preempt_in_storm(&world, low_priority_count, important_count);
    evict_during(&world, STORM_EVICTION_INTERVAL_MS, None, storm).await;
    wait_for_all_members(&world).await;
    // An eviction that is still in flight would look like a preemption.
    tokio::time::sleep(LATE_EVICTION_TIMEOUT).await;
    check_preemption_ends(&world, low_priority_count, important_count).await;
    quota_checker.abort();
    Ok(())
}

/// Creates the important pods, relaxes the budget, and waits for the end of the faults.
async fn preempt_in_storm(world: &World, low_priority_count: usize, important_count: usize) {
    wait_until(world, "more important pods", async || {
        let (api, _) = random_client(world);
        // If an earlier response was lost, the Deployment already exists.
        let _ = api
            .post(
                DEPLOYMENTS,
                &deployment("few", important_count, "important"),
            )
            .await;
        api.get(&format!("{DEPLOYMENTS}/few")).await.ok()
    })
    .await;
    tokio::time::sleep(STRICT_BUDGET_FOR).await;
    // The important pods leave so little room that the strict budget would refuse every eviction.
    let min_available = low_priority_count - important_count - RELAXED_BUDGET_DISRUPTIONS;
    let budget_patch = json!({ "spec": { "minAvailable": min_available } });
    let path = format!("{BUDGETS}/many");
    wait_until(world, "a relaxed budget", async || {
        let (api, _) = random_client(world);
        api.patch(&path, Patch::Merge, &budget_patch).await.ok()
    })
    .await;
    wait_until(world, "the storm's end", async || {
        (world.storm_phase() == StormPhase::Over).then_some(())
    })
    .await;
}

/// Waits until the machines are full again, and reports a violation if the running pods change after that.
async fn check_preemption_ends(world: &World, low_priority_count: usize, important_count: usize) {
    let uids_before = wait_until(
        world,
        "all important pods running, and low-priority pods in the remaining room",
        async || {
            let api = world.client(&leader(world)?);
            let all_important_run = count_pods(&api, "few", is_running).await? == important_count;
            let are_machines_full =
                count_pods(&api, "many", is_running).await? == low_priority_count - important_count;
            (all_important_run && are_machines_full).then_some(running_pod_uids(&api).await?)
        },
    )
    .await;
    tokio::time::sleep(STABLE_FOR).await;
    wait_until(world, "the same pods later", async || {
        let api = world.client(&leader(world)?);
        let uids_after = running_pod_uids(&api).await?;
        if uids_after != uids_before {
            world.report_violation(format!(
                "preemption goes on: {uids_before:?}, then {uids_after:?}"
            ));
        }
        Some(())
    })
    .await;
}

/// Makes three users evict pods at the same time, until the future `phase` completes. See [`keep_evicting`] for the
/// other arguments.
async fn evict_during(
    world: &World,
    interval_ms: (u64, u64),
    ready_pods_min: Option<usize>,
    phase: impl Future<Output = ()>,
) {
    let spawn_user =
        || tokio::task::spawn_local(keep_evicting(world.clone(), interval_ms, ready_pods_min));
    let tasks: Vec<JoinHandle<()>> = std::iter::repeat_with(spawn_user).take(3).collect();
    phase.await;
    for task in tasks {
        task.abort();
    }
}

/// Repeatedly picks a low-priority pod that is ready, and evicts it through a random node. Reports a violation if fewer
/// than `ready_pods_min` pods are ready. Pass `None` for that limit if faults or preemption may remove pods too.
async fn keep_evicting(world: World, interval_ms: (u64, u64), ready_pods_min: Option<usize>) {
    loop {
        world.sleep_random(interval_ms.0..=interval_ms.1).await;
        let (api, _) = random_client(&world);
        let Ok(mut ready_pods) = pods(&api).await else {
            continue;
        };
        ready_pods.retain(|pod| pod["metadata"]["labels"]["app"] == "many" && is_ready(pod));
        if let Some(ready_pods_min) = ready_pods_min
            && ready_pods.len() < ready_pods_min
        {
            world.report_violation(format!(
                "evictions left {} pods of {ready_pods_min}",
                ready_pods.len()
            ));
        }
        let Some(last_index) = ready_pods.len().checked_sub(1) else {
            continue;
        };
        let index = usize::try_from(world.random_range(0..=last_index as u64))
            .expect("a small index fits into usize");
        let name = ready_pods[index]["metadata"]["name"]
            .as_str()
            .expect("every pod has a name")
            .to_owned();
        let eviction =
            json!({ "apiVersion": "policy/v1", "kind": "Eviction", "metadata": { "name": name } });
        let path = format!("{PODS}/{name}/eviction");
        let counter = match api.post(&path, &eviction).await {
            Ok(_) if world.storm_phase() == StormPhase::Active => EVICTED_IN_STORM,
            Ok(_) => EVICTED,
            Err(_) => EVICTION_REFUSED,
        };
        world.count(counter, 1);
    }
}

/// Counts the pods until the scenario ends, and reports a violation if there are more than the quota allows.
async fn keep_checking_quota(world: World, quota: usize) {
    let mut last_preempted_count = 0;
    loop {
        let (api, _) = random_client(&world);
        if let Ok(pods) = pods(&api).await {
            let has_ended = |pod: &&Value| {
                matches!(
                    pod["status"]["phase"].as_str(),
                    Some("Succeeded" | "Failed")
                )
            };
            let active_count = pods.len() - pods.iter().filter(has_ended).count();
            if active_count > quota {
                world
                    .report_violation(format!("{active_count} pods, and the quota allows {quota}"));
            }
            let is_preempted = |pod: &&Value| {
                pod["status"]["conditions"]
                    .to_string()
                    .contains("PreemptionByScheduler")
            };
            let preempted_count = pods.iter().filter(is_preempted).count();
            if preempted_count > last_preempted_count {
                world.count(PREEMPTED, 1);
            }
            last_preempted_count = preempted_count;
        }
        world
            .sleep_random(POLL_INTERVAL_MS..=POLL_INTERVAL_MS)
            .await;
    }
}

async fn count_pods(api: &Client, app: &str, is_wanted: fn(&Value) -> bool) -> Option<usize> {
    let pods = pods(api).await.ok()?;
    let app_pods = pods
        .iter()
        .filter(|pod| pod["metadata"]["labels"]["app"] == app);
    Some(app_pods.filter(|pod| is_wanted(pod)).count())
}

/// The UIDs of the running pods.
async fn running_pod_uids(api: &Client) -> Option<Vec<String>> {
    let pods = pods(api).await.ok()?;
    let running = pods.iter().filter(|pod| is_running(pod));
    Some(
        running
            .map(|pod| pod["metadata"]["uid"].to_string())
            .collect(),
    )
}

/// A PodDisruptionBudget for the low-priority pods, a ResourceQuota for all pods, and a PriorityClass, each with its
/// API path.
fn policy_objects(low_priority_count: usize, quota: usize) -> [(&'static str, Value); 3] {
    let budget = json!({
        "apiVersion": "policy/v1",
        "kind": "PodDisruptionBudget",
        "metadata": { "name": "many" },
        "spec": { "minAvailable": low_priority_count - 1, "selector": { "matchLabels": { "app": "many" } } },
    });
    let quota = json!({
        "apiVersion": "v1",
        "kind": "ResourceQuota",
        "metadata": { "name": "all" },
        "spec": { "hard": { "pods": quota.to_string() } },
    });
    let priority_class = json!({
        "apiVersion": "scheduling.k8s.io/v1",
        "kind": "PriorityClass",
        "metadata": { "name": "important" },
        "value": 1000,
    });
    [
        (BUDGETS, budget),
        ("/api/v1/namespaces/default/resourcequotas", quota),
        ("/apis/scheduling.k8s.io/v1/priorityclasses", priority_class),
    ]
}

fn deployment(name: &str, replicas: usize, priority_class: &str) -> Value {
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
                "spec": { "priorityClassName": priority_class, "containers": [container] },
            },
        },
    })
}
