//! All processes die at the same moment and start again. In some runs their machines are lost too. The new processes
//! must restore the same cluster from the newest undamaged snapshot. The restore begins a new epoch (generation of the
//! cluster).
//!
//! The cluster describes the restore in a "restore record", which names the snapshot and its revision. Only writes
//! after that revision may be lost. An object that was deleted before the snapshot must stay deleted. The pods must run
//! again, and containers that survived must keep running. The checks that all scenarios share apply too.

use std::collections::BTreeMap;
use std::time::Duration;

use kagero_apply::manifests::Manifest;
use kagero_epochs::archive::{Header, decode};
use kagero_store::Revision;
use serde_json::{Value, json};

use super::steps::{all_running, deploy, leader, list_items, wait_for_cluster};
use super::wait_until;
use crate::clients::CONFIG_MAPS;
use crate::world::edges::START_UNIX_SECONDS;
use crate::world::{DriverAction, Plan, World};

const RESTORED: &str = "restore: of a snapshot";
const RESTORED_OLDER_SNAPSHOT: &str = "restore: of an older one, the newest being damaged";
const RESTORED_ON_NEW_MACHINES: &str = "restore: with new machines";
const RESTORED_WITH_CONTAINERS: &str = "restore: with living containers";

/// Coverage counters that must not be zero after a batch of runs.
pub(super) const REQUIRED_COVERAGE: &[&str] = &[
    RESTORED,
    RESTORED_OLDER_SNAPSHOT,
    RESTORED_ON_NEW_MACHINES,
    RESTORED_WITH_CONTAINERS,
    "fault: lose",
    "fault: restart",
    "cluster: epoch begun",
];

const MACHINES: usize = 5;
const POD_COUNT: usize = 6;
const SNAPSHOT_INTERVAL: Duration = Duration::from_secs(10);
/// How much older than `SNAPSHOT_INTERVAL` a snapshot may be. A failed save is repeated after 1, 2 and 4 s, and each
/// step of a save takes at most 0.2 s.
const SNAPSHOT_AGE_SLACK: Duration = Duration::from_secs(10);
/// Maximum time of a restore. The seed nodes (the nodes that may form a cluster) wait up to 30 s for each other. They
/// also wait for a while in case a node with a replica of the old state has survived. An attempt to restore sends about
/// ten requests to the object store, and one request in twenty-five fails. A failed attempt is repeated after some
/// seconds, perhaps several times.
pub(super) const RESTORE_TIMEOUT: Duration = Duration::from_secs(90);
/// The first revision of epoch 1; all revisions of epoch 0 are lower.
const EPOCH_1_START: Revision = 1 << 40;
/// The simulation's driver injects a requested fault within this time.
const INJECTION_DELAY: Duration = Duration::from_millis(50);
const STATUS_PATH: &str = "/kagero/v1/status";

pub(super) fn plan(seed: u64) -> Plan {
    let object = json!({
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": { "name": "from-manifests" },
        "data": { "said": "by the operator" },
    });
    let manifest = Manifest::new("all.yaml, document 1".to_owned(), object);
    Plan {
        snapshot_interval: Some(SNAPSHOT_INTERVAL),
        manifests: vec![manifest.expect("a ConfigMap is a valid manifest")],
        ..Plan::new(seed, MACHINES)
    }
}

pub(super) async fn play(world: World) -> turmoil::Result {
    let first_leader = wait_for_cluster(&world).await;
    deploy(&world, &world.client(&first_leader), POD_COUNT).await?;
    let deployed_revision = world.cluster_views()[&first_leader].view.revision();
    wait_until(&world, "a snapshot with the running pods", async || {
        (newest_snapshot(&world)?.1.revision >= deployed_revision).then_some(())
    })
    .await;
    let should_damage_snapshot = world
        .dice()
        .decide("damaged", world.random_range(0..=2) == 0);
    if should_damage_snapshot {
        // Wait for a second snapshot that contains the pods, because the newest one will be damaged.
        let (_, old_header) = newest_snapshot(&world).expect("a snapshot was just seen");
        wait_until(&world, "a later snapshot", async || {
            (newest_snapshot(&world)?.1.revision > old_header.revision).then_some(())
        })
        .await;
    }
    world.sleep_random(0..=15_000).await;
    let containers_before = world.running_containers();
    let lost_at = world.elapsed();
    let are_machines_lost = world.dice().coin("machines-lost");
    world.record_disaster();
    kill_all_processes(&world, are_machines_lost);
    // Wait until the driver has killed all processes. The wait is too short for a new cluster to form.
    tokio::time::sleep(INJECTION_DELAY).await;
    let snapshots = snapshot_headers(&world);
    let damaged_snapshot = newest_snapshot(&world).filter(|_| should_damage_snapshot);
    if let Some((name, _)) = &damaged_snapshot {
        world.bucket().damage(name);
    }
    let all_back_at = return_lost_machines(&world, are_machines_lost).await;
    let record = wait_for_restore(&world).await;
    let served_at = world.elapsed();
    let revision = record["revision"]
        .as_u64()
        .ok_or("the restore record has no revision")?;
    let writes_after_snapshot = world
        .acknowledged()
        .allow_loss_between(revision, EPOCH_1_START);
    let age = snapshot_age(&record, &snapshots, lost_at)?;
    world.trace_line(&format!(
        "recovery point {} ms, {writes_after_snapshot} acknowledged writes; recovery time {} ms",
        age.as_millis(),
        served_at.saturating_sub(all_back_at).as_millis()
    ));
    check_restore_record(&record, age, damaged_snapshot.as_ref())?;
    let leader = wait_until(&world, "one leader", async || leader(&world)).await;
    let api = world.client(&leader).with_timeout(Duration::from_secs(10));
    wait_until(&world, "all pods running again", async || {
        all_running(&world, &api, POD_COUNT).await
    })
    .await;
    wait_until(&world, "the manifest's ConfigMap", async || {
        let path = format!("{CONFIG_MAPS}/from-manifests");
        api.get(&path).await.ok()
    })
    .await;
    check_unchanged_objects(&world, &list_items(&api, CONFIG_MAPS).await?, revision)?;
    if !are_machines_lost && world.running_containers() != containers_before {
        return Err("the surviving containers changed".into());
    }
    count_coverage(&world, are_machines_lost, should_damage_snapshot);
    Ok(())
}

fn count_coverage(world: &World, are_machines_lost: bool, should_damage_snapshot: bool) {
    world.count(RESTORED, 1);
    world.count(RESTORED_OLDER_SNAPSHOT, u64::from(should_damage_snapshot));
    world.count(RESTORED_ON_NEW_MACHINES, u64::from(are_machines_lost));
    world.count(RESTORED_WITH_CONTAINERS, u64::from(!are_machines_lost));
}

/// Headers of all readable snapshots, by name.
fn snapshot_headers(world: &World) -> BTreeMap<String, Header> {
    let names = world.bucket().names("snapshots/");
    let read_header = |name: String| {
        let (header, _) = decode(&world.bucket().content(&name)?).ok()?;
        Some((name, header))
    };
    names.into_iter().filter_map(read_header).collect()
}

/// The newest snapshot: its name and header.
pub(super) fn newest_snapshot(world: &World) -> Option<(String, Header)> {
    let snapshots = snapshot_headers(world).into_iter();
    snapshots.max_by_key(|(_, header)| header.name())
}

fn kill_all_processes(world: &World, are_machines_lost: bool) {
    let machines: Vec<String> = world.machines().map(str::to_owned).collect();
    for name in machines {
        world.ask_driver(if are_machines_lost {
            DriverAction::LoseMachine(name)
        } else {
            DriverAction::RestartProcess(name)
        });
    }
}

/// Brings all lost machines back in random order. Returns the time at which all machines were back.
async fn return_lost_machines(world: &World, are_machines_lost: bool) -> Duration {
    if are_machines_lost {
        world.sleep_random(1_000..=20_000).await;
        let mut machines: Vec<String> = world.machines().map(str::to_owned).collect();
        while !machines.is_empty() {
            let index = world
                .dice()
                .number("returns", 0..=machines.len() as u64 - 1);
            let index = usize::try_from(index).expect("a small index fits into usize");
            world.ask_driver(DriverAction::ReturnMachine(machines.swap_remove(index)));
            world.sleep_random(0..=2_000).await;
        }
    }
    world.start_measuring_recovery();
    world.elapsed()
}

/// Waits until the restored cluster serves requests, and returns its restore record. Reports a violation if that takes
/// longer than [`RESTORE_TIMEOUT`].
pub(super) async fn wait_for_restore(world: &World) -> Value {
    let started_at = world.elapsed();
    let record = wait_until(world, "the restored cluster", async || {
        let leader = leader(world)?;
        // The new epoch is usually 1. It is higher if an earlier attempt reserved epoch 1 and then got an error.
        if world.cluster_views()[&leader].soft_state.cluster.epoch == 0 {
            return None;
        }
        let status = world.client(&leader).get(STATUS_PATH).await.ok()?;
        status.get("restore").cloned()
    })
    .await;
    world.record_able_to_serve();
    let took = world.elapsed().saturating_sub(started_at);
    if took > RESTORE_TIMEOUT {
        world.report_violation(format!(
            "a restore took {took:?}, more than {RESTORE_TIMEOUT:?}"
        ));
    }
    record
}

/// How old the restored snapshot was when everything was lost. The age is exact, because all clocks are correct in this
/// scenario.
fn snapshot_age(
    record: &Value,
    snapshots: &BTreeMap<String, Header>,
    lost_at: Duration,
) -> Result<Duration, String> {
    let source = record["source"].as_str().unwrap_or_default();
    let snapshot = snapshots
        .iter()
        .find(|(name, _)| source.ends_with(name.as_str()));
    let (_, header) = snapshot.ok_or_else(|| format!("no such snapshot: {record}"))?;
    let taken_at_ms = header.time_ms - START_UNIX_SECONDS * 1_000;
    let taken_at_ms = u64::try_from(taken_at_ms).map_err(|error| error.to_string())?;
    Ok(lost_at.saturating_sub(Duration::from_millis(taken_at_ms)))
}

/// Checks that the record names the newest undamaged snapshot, and that the snapshot is not too old.
fn check_restore_record(
    record: &Value,
    age: Duration,
    damaged_snapshot: Option<&(String, Header)>,
) -> Result<(), String> {
    // If the newest snapshot is damaged, the restored snapshot is one interval older.
    let age_max =
        if damaged_snapshot.is_some() { 2 } else { 1 } * (SNAPSHOT_INTERVAL + SNAPSHOT_AGE_SLACK);
    if age > age_max {
        return Err(format!(
            "the restored state is {age:?} old, more than {age_max:?}: {record}"
        ));
    }
    // `skipped` has a line for each snapshot that the restore could not use.
    let skipped = record["skipped"].as_array().map_or_default(Vec::as_slice);
    let is_skipped = |name: &String| skipped.iter().any(|line| line.to_string().contains(name));
    match damaged_snapshot {
        Some((name, _)) if !is_skipped(name) => Err(format!(
            "the record does not name the damaged snapshot {name}: {record}"
        )),
        None if !skipped.is_empty() => Err(format!(
            "the record names a damaged snapshot, but none was damaged: {record}"
        )),
        _ => Ok(()),
    }
}

/// Checks the objects that have not been written since the restore: each must have the version that it had at the
/// snapshot's `revision`.
fn check_unchanged_objects(
    world: &World,
    objects: &[Value],
    revision: Revision,
) -> Result<(), String> {
    let applied_history = world.applied_history();
    // A gap is a range of revisions whose changes the simulation did not record.
    if applied_history
        .gaps()
        .iter()
        .any(|(after, _)| *after < revision)
    {
        world.trace_line("not compared with the snapshot's revision, because of a gap before it");
        return Ok(());
    }
    let mut snapshot_versions: BTreeMap<&str, Revision> = BTreeMap::new();
    for change in applied_history.changes(0, revision) {
        match &change.current {
            Some(state) => drop(snapshot_versions.insert(&change.name, state.revision)),
            None => drop(snapshot_versions.remove(change.name.as_str())),
        }
    }
    for object in objects {
        let name = object["metadata"]["name"].as_str().unwrap_or_default();
        let version = object["metadata"]["resourceVersion"]
            .as_str()
            .unwrap_or_default();
        let version: Revision = version
            .parse()
            .map_err(|error| format!("{name}: {error}"))?;
        if version < EPOCH_1_START && snapshot_versions.get(name) != Some(&version) {
            let expected_version = snapshot_versions.get(name);
            return Err(format!(
                "{name} of revision {version} is back; at revision {revision} it was {expected_version:?}"
            ));
        }
    }
    Ok(())
}
