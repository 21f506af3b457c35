//! Runs an Indexed Job in two variants. In [`play`], one machine after the other vanishes. In [`play_storm`], there is
//! a storm (a minute of random faults), and a user evicts the Job's pods. Each index must end exactly as the Job's
//! policy requires: an eviction or a lost machine does not use up a retry, and no result is lost or counted twice. When
//! the Job is deleted, none of its pods may remain.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use kagero_interfaces::clock::Clock;
use serde_json::{Value, json};

use super::steps::{PODS, is_running, leader, pods, wait_for_cluster};
use super::{POLL_INTERVAL_MS, wait_until};
use crate::clients::random_client;
use crate::run::settle::wait_for_all_members;
use crate::world::{DriverAction, StormPhase, World};

const PODS_LOST: &str = "job: pods lost with their machine";
const EVICTED: &str = "job: pod evicted";
const RETRY_EVICTED: &str = "job: pod evicted in its last attempt";

/// Coverage counters that must not be zero after a batch of runs.
pub(super) const REQUIRED_COVERAGE: &[&str] = &["fault: lose", "raft: election_won", PODS_LOST];

/// Like [`REQUIRED_COVERAGE`], for a batch of [`play_storm`] runs.
pub(super) const STORM_REQUIRED_COVERAGE: &[&str] = &[
    "fault: lose",
    "fault: restart",
    "fault: cut-off",
    "fault: pause",
    "fault: skew",
    "raft: election_won",
    "cluster: node NotReady",
    PODS_LOST,
    EVICTED,
    RETRY_EVICTED,
];

const JOBS: &str = "/apis/batch/v1/namespaces/default/jobs";
/// The annotation that says how often a pod's index had failed before the pod was created.
const INDEX_FAILURES_ANNOTATION: &str = "batch.kubernetes.io/job-index-failure-count";
const INDEX_COUNT: usize = 9;
/// Every third index fails on every attempt.
const FAILING_INDEX_STEP: usize = 3;
/// How often the Job tries an index before the index counts as failed.
const ATTEMPTS: usize = 2;
/// The number of machine losses in [`play`].
const LOSSES: usize = 3;
/// Time to the next loss, from the start of the Job or from the return of the last lost machine.
const LOSS_DELAY_MS: (u64, u64) = (500, 8_000);
/// How long a lost machine stays away.
const DOWNTIME_MS: (u64, u64) = (2_000, 30_000);
/// The pause between two passes of [`run_programs`]. In each pass, one simulated program per machine may exit.
const EXIT_INTERVAL_MS: (u64, u64) = (200, 1_500);
/// `EXIT_INTERVAL_MS` during faults. A program then runs for 24 s on average, so the Job lasts as long as the faults.
const STORM_EXIT_INTERVAL_MS: (u64, u64) = (2_000, 10_000);
/// The pause between two evictions.
const EVICTION_INTERVAL_MS: (u64, u64) = (1_000, 6_000);

/// For each index, how often its program ran to its end.
type ExitCounts = Rc<[Cell<usize>; INDEX_COUNT]>;

pub(super) async fn play(world: World) -> turmoil::Result {
    let first_leader = wait_for_cluster(&world).await;
    world.allow_container_stops_everywhere();
    world.client(&first_leader).post(JOBS, &job()).await?;
    let exit_counts = ExitCounts::default();
    let programs = tokio::task::spawn_local(run_programs(world.clone(), exit_counts.clone()));
    for _ in 0..LOSSES {
        world.sleep_random(LOSS_DELAY_MS.0..=LOSS_DELAY_MS.1).await;
        let machines: Vec<String> = world.machines().map(str::to_owned).collect();
        let position = world.dice().number("lost", 0..=machines.len() as u64 - 1);
        let lost_machine =
            machines[usize::try_from(position).expect("a small index fits into usize")].clone();
        let running = world.machine(&lost_machine).running_pods().len() as u64;
        world.count(PODS_LOST, running);
        world.ask_driver(DriverAction::LoseMachine(lost_machine.clone()));
        world.sleep_random(DOWNTIME_MS.0..=DOWNTIME_MS.1).await;
        world.ask_driver(DriverAction::ReturnMachine(lost_machine));
    }
    let status = wait_for_job_end(&world).await;
    programs.abort();
    check_results(&status, &exit_counts)?;
    delete_job(&world).await;
    Ok(())
}

pub(super) async fn play_storm(world: World) -> turmoil::Result {
    let first_leader = wait_for_cluster(&world).await;
    world.allow_container_stops_everywhere();
    world.client(&first_leader).post(JOBS, &job()).await?;
    world.start_faults();
    let exit_counts = ExitCounts::default();
    let programs = tokio::task::spawn_local(run_programs(world.clone(), exit_counts.clone()));
    let evicting_user = tokio::task::spawn_local(keep_evicting(world.clone()));
    count_lost_pods_until_storm_ends(&world).await;
    evicting_user.abort();
    wait_for_all_members(&world).await;
    let status = wait_for_job_end(&world).await;
    programs.abort();
    check_results(&status, &exit_counts)?;
    delete_job(&world).await;
    Ok(())
}

/// Waits until the Job has ended; returns its status.
async fn wait_for_job_end(world: &World) -> Value {
    wait_until(world, "the end of the Job", async || {
        let api = world.client(&leader(world)?);
        let job = api.get(&format!("{JOBS}/work")).await.ok()?;
        let conditions = job["status"]["conditions"].as_array()?;
        let is_final =
            |condition: &Value| condition["type"] == "Failed" || condition["type"] == "Complete";
        let has_ended = conditions.iter().any(is_final);
        has_ended.then(|| job["status"].clone())
    })
    .await
}

/// Checks the final status. A disruption (an eviction or a lost machine) must not use up a retry. Otherwise
/// `status.failed` would be too high, or the program of a failing index would have run too few times. It is not an
/// error if a program ran more often than the Job's status shows: a result can vanish with its machine, and the failure
/// of an evicted pod is ignored.
fn check_results(status: &Value, exit_counts: &ExitCounts) -> Result<(), String> {
    let failing_count = INDEX_COUNT / FAILING_INDEX_STEP;
    let fields = ["completedIndexes", "failedIndexes", "succeeded", "failed"];
    let results = json!(fields.map(|field| status[field].clone()));
    let (succeeded, failed) = (INDEX_COUNT - failing_count, ATTEMPTS * failing_count);
    let expected = json!(["1,2,4,5,7,8", "0,3,6", succeeded, failed]);
    if results != expected {
        return Err(format!("the Job ended with {results}, not {expected}"));
    }
    for (index, runs) in exit_counts.iter().map(Cell::get).enumerate() {
        let runs_min = if should_fail(index) { ATTEMPTS } else { 1 };
        if runs < runs_min {
            return Err(format!(
                "index {index} ended after {runs} runs of its program, not {runs_min}"
            ));
        }
    }
    Ok(())
}

/// Deletes the Job and waits until its pods are gone.
async fn delete_job(world: &World) {
    wait_until(world, "nothing left of the Job", async || {
        let api = world.client(&leader(world)?);
        // If an earlier response was lost, the Job is already deleted.
        let _ = api
            .delete(&format!("{JOBS}/work?propagationPolicy=Background"))
            .await;
        pods(&api).await.ok()?.is_empty().then_some(())
    })
    .await;
}

/// Counts the running pods that vanish with their machines, until the storm is over.
async fn count_lost_pods_until_storm_ends(world: &World) {
    let boot_id_and_pod_count = |name: &str| {
        let machine = world.machine(name);
        (machine.boot_id(name), machine.running_pods().len() as u64)
    };
    world.set_waiting_for("the storm's end");
    while world.storm_phase() != StormPhase::Over {
        let before: Vec<(String, u64)> = world.machines().map(boot_id_and_pod_count).collect();
        tokio::time::sleep(Duration::from_millis(POLL_INTERVAL_MS)).await;
        for (name, (boot_id, running)) in world.machines().zip(before) {
            if world.machine(name).boot_id(name) != boot_id {
                world.count(PODS_LOST, running);
            }
        }
    }
}

/// Evicts random running pods through random nodes.
async fn keep_evicting(world: World) {
    loop {
        world
            .sleep_random(EVICTION_INTERVAL_MS.0..=EVICTION_INTERVAL_MS.1)
            .await;
        let (api, _) = random_client(&world);
        let mut running = pods(&api).await.unwrap_or_default();
        running.retain(is_running);
        let Some(last_index) = running.len().checked_sub(1) else {
            continue;
        };
        let position = usize::try_from(world.random_range(0..=last_index as u64))
            .expect("a small index fits into usize");
        let metadata = &running[position]["metadata"];
        let name = metadata["name"].as_str().expect("every pod has a name");
        // Without the precondition a delayed request could evict a pod that has failed meanwhile. Whether that failure
        // counts would depend on the timing.
        let eviction = json!({
            "apiVersion": "policy/v1",
            "kind": "Eviction",
            "metadata": { "name": name },
            "deleteOptions": { "preconditions": { "resourceVersion": metadata["resourceVersion"] } },
        });
        let path = format!("{PODS}/{name}/eviction");
        if api.post(&path, &eviction).await.is_ok() {
            let is_retry = metadata["annotations"][INDEX_FAILURES_ANNOTATION] == "1";
            world.count(EVICTED, 1);
            world.count(RETRY_EVICTED, u64::from(is_retry));
        }
    }
}

/// Simulates the programs in the containers: from time to time a program exits. It fails or succeeds depending on its
/// pod's index.
async fn run_programs(world: World, exit_counts: ExitCounts) {
    loop {
        let interval_ms = match world.storm_phase() {
            StormPhase::Requested | StormPhase::Active => STORM_EXIT_INTERVAL_MS,
            StormPhase::NotStarted | StormPhase::Over => EXIT_INTERVAL_MS,
        };
        world.sleep_random(interval_ms.0..=interval_ms.1).await;
        for name in world.machines() {
            let machine = world.machine(name);
            let now = machine.clock().wall_time();
            let running = machine.running_containers();
            // Pick one of four positions at random. If a container is at that position, it exits.
            let position = world.random_range(0..=3);
            let Some(id) =
                running.get(usize::try_from(position).expect("a small index fits into usize"))
            else {
                continue;
            };
            machine.with(|contents| {
                let index = index_of(&contents.containers[id].pod.name);
                exit_counts[index].set(exit_counts[index].get() + 1);
                contents.exit_container(id, i32::from(should_fail(index)), now);
            });
        }
    }
}

/// The index in a pod's name, `work-INDEX-SUFFIX`.
fn index_of(pod: &str) -> usize {
    let index = pod.split('-').nth(1).and_then(|text| text.parse().ok());
    index.expect("all pods belong to the Job")
}

fn should_fail(index: usize) -> bool {
    index.is_multiple_of(FAILING_INDEX_STEP)
}

fn job() -> Value {
    let container = json!({ "name": "work", "image": "kagero.dev/web:1", "command": ["work"] });
    json!({
        "apiVersion": "batch/v1",
        "kind": "Job",
        "metadata": { "name": "work" },
        "spec": {
            "completionMode": "Indexed",
            "completions": INDEX_COUNT,
            "parallelism": INDEX_COUNT,
            "backoffLimitPerIndex": ATTEMPTS - 1,
            "template": { "spec": { "restartPolicy": "Never", "containers": [container] } },
        },
    })
}
