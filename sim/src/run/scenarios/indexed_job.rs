//! Runs an Indexed Job while one machine after the other vanishes. Each index must end exactly as the Job's policy
//! requires: a lost machine does not use up a retry, and no result is lost or counted twice. When the Job is deleted,
//! none of its pods may remain.

use kagero::env::clock::Clock;
use serde_json::{Value, json};
use tokio::task::JoinHandle;

use super::steps::{leader, pods, wait_for_cluster};
use super::until;
use crate::world::{DriverAction, World};

/// Coverage counters that must not be zero after a batch of runs.
pub(super) const COVERS: &[&str] = &[
    "fault: lose",
    "raft: election_won",
    "job: pods lost with their machine",
];

const JOBS: &str = "/apis/batch/v1/namespaces/default/jobs";
const INDEXES: usize = 9;
/// Every third index fails on every attempt. An index has two attempts.
const FAILING_EVERY: usize = 3;
const LOSSES: usize = 3;
/// Time from the start of the Job, or of the machine's return, to the next loss.
const LOSS_DELAY_MS: (u64, u64) = (500, 8_000);
const DOWNTIME_MS: (u64, u64) = (2_000, 30_000);
/// How often the simulated programs check whether they are done.
const EXIT_INTERVAL_MS: (u64, u64) = (200, 1_500);

pub(super) async fn play(world: World) -> turmoil::Result {
    let first_leader = wait_for_cluster(&world).await;
    world.change_workload();
    world.client(&first_leader).post(JOBS, &job()).await?;
    let programs: JoinHandle<()> = tokio::task::spawn_local(run_programs(world.clone()));
    for _ in 0..LOSSES {
        world.sleep_random(LOSS_DELAY_MS.0..=LOSS_DELAY_MS.1).await;
        let machines: Vec<String> = world.machines().map(str::to_owned).collect();
        let chosen = world.random_range(0..=machines.len() as u64 - 1);
        let lost = machines[usize::try_from(chosen).expect("a handful")].clone();
        let running = world.machine(&lost).running_pods().len() as u64;
        world.count(COVERS[2], running);
        world.inflict(DriverAction::LoseMachine(lost.clone()));
        world.sleep_random(DOWNTIME_MS.0..=DOWNTIME_MS.1).await;
        world.inflict(DriverAction::ReturnMachine(lost));
    }
    let status = until(&world, "the end of the Job", async || {
        let api = world.client(&leader(&world)?);
        let job = api.get(&format!("{JOBS}/work")).await.ok()?;
        let conditions = job["status"]["conditions"].as_array()?;
        let mut failures = conditions.iter().filter(|one| one["type"] == "Failed");
        failures.next().map(|_| job["status"].clone())
    })
    .await;
    programs.abort();
    let failing = INDEXES / FAILING_EVERY;
    let results = ["completedIndexes", "failedIndexes", "succeeded", "failed"];
    let results = results.map(|field| status[field].clone());
    let expected = json!(["1-2,4-5,7-8", "0,3,6", INDEXES - failing, 2 * failing]);
    if json!(results) != expected {
        return Err(format!("the Job ended with {}, not {expected}", json!(results)).into());
    }
    until(&world, "nothing left of the Job", async || {
        let api = world.client(&leader(&world)?);
        // If an earlier response was lost, the Job is already deleted.
        let _ = api
            .delete(&format!("{JOBS}/work?propagationPolicy=Background"))
            .await;
        pods(&api).await.ok()?.is_empty().then_some(())
    })
    .await;
    Ok(())
}

/// Simulates the programs in the containers: from time to time one exits, with the exit code for its index.
async fn run_programs(world: World) {
    loop {
        world
            .sleep_random(EXIT_INTERVAL_MS.0..=EXIT_INTERVAL_MS.1)
            .await;
        let machines: Vec<String> = world.machines().map(str::to_owned).collect();
        for name in machines {
            let machine = world.machine(&name);
            let now = machine.clock().wall();
            let running = machine.running_containers();
            let chosen = world.random_range(0..=3);
            let Some(id) = running.get(usize::try_from(chosen).expect("small")) else {
                continue;
            };
            machine.with(|contents| {
                let pod = contents.containers[id].pod.name.clone();
                let index = pod
                    .split('-')
                    .nth(1)
                    .and_then(|text| text.parse::<usize>().ok());
                let should_fail = index.is_some_and(|index| index.is_multiple_of(FAILING_EVERY));
                contents.exit_container(id, i32::from(should_fail), now);
            });
        }
    }
}

fn job() -> Value {
    let container = json!({ "name": "work", "image": "kagero.dev/web:1", "command": ["work"] });
    json!({
        "apiVersion": "batch/v1",
        "kind": "Job",
        "metadata": { "name": "work" },
        "spec": {
            "completionMode": "Indexed",
            "completions": INDEXES,
            "parallelism": INDEXES,
            "backoffLimitPerIndex": 1,
            "template": { "spec": { "restartPolicy": "Never", "containers": [container] } },
        },
    })
}
