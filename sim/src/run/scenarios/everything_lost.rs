//! All processes die at the same moment and start again. In some runs their machines are lost too. The new processes
//! must restore the same cluster, in a later epoch, from the newest undamaged snapshot.
//!
//! The product describes the restore in a "restore record", which names the snapshot and its revision. Only writes
//! after that revision may be lost. An object that was deleted before the snapshot must stay deleted. The pods must run
//! again, and containers that survived must keep running. The checks that all scenarios share apply too.

use std::collections::BTreeMap;
use std::time::Duration;

use kagero::actors::archive::{Header, decode};
use kagero::actors::leader::manifests::Manifest;
use kagero::store::Revision;
use serde_json::{Value, json};

use super::steps::{all_running, deploy, items, leader, wait_for_cluster};
use super::until;
use crate::clients::CONFIG_MAPS;
use crate::world::edges::START_SECONDS;
use crate::world::{DriverAction, Plan, World};

pub(super) const REQUIRED_COVERAGE: &[&str] = &[
    "restore: of a snapshot",
    "restore: of an older one, the newest being damaged",
    "restore: with new machines",
    "restore: with living containers",
    "fault: lose",
    "fault: restart",
    "cluster: epoch begun",
];

const MACHINES: usize = 5;
const PODS: usize = 6;
const SNAPSHOT_INTERVAL: Duration = Duration::from_secs(10);
/// Extra age that a snapshot may have: a failed save is repeated after 1, 2 and 4 s, and each of its steps takes 0.2 s
/// at most.
const SNAPSHOT_AGE_SLACK: Duration = Duration::from_secs(10);
/// Maximum time of a restore. Seed nodes wait up to 30 s for each other, and until nodes with a replica have been gone
/// long enough. An attempt makes about ten requests, and one request in twenty-five fails. A failed attempt is repeated
/// after some seconds, perhaps several times.
const RESTORE_TIMEOUT: Duration = Duration::from_secs(90);
/// The first revision of epoch 1; all revisions of epoch 0 are lower.
const EPOCH_1_START: Revision = 1 << 40;
/// The driver injects a fault within this time, at its next step.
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
        manifests: vec![manifest.expect("a ConfigMap is served")],
        ..Plan::of(seed, MACHINES)
    }
}

pub(super) async fn play(world: World) -> turmoil::Result {
    let first_leader = wait_for_cluster(&world).await;
    deploy(&world, &world.client(&first_leader), PODS).await?;
    let deployed = world.cluster_views()[&first_leader].view.revision();
    until(&world, "the running pods are kept", async || {
        (newest_snapshot(&world)?.1.revision >= deployed).then_some(())
    })
    .await;
    let damages_snapshot = world.random_range(0..=2) == 0;
    if damages_snapshot {
        // Wait for a second snapshot that contains the pods, because the newest one will be damaged.
        let (_, older) = newest_snapshot(&world).expect("a snapshot was just seen");
        until(&world, "a later snapshot", async || {
            (newest_snapshot(&world)?.1.revision > older.revision).then_some(())
        })
        .await;
    }
    world.sleep_random(0..=15_000).await;
    let containers = world.running_containers();
    let lost_at = world.elapsed();
    let with_machines = world.random_range(0..=1) == 1;
    world.measure_disaster();
    kill_all_processes(&world, with_machines);
    // Wait until all processes are dead; no cluster can form so soon.
    tokio::time::sleep(INJECTION_DELAY).await;
    let snapshots = snapshot_headers(&world);
    let damaged = newest_snapshot(&world).filter(|_| damages_snapshot);
    if let Some((name, _)) = &damaged {
        world.bucket().damage(name);
    }
    let began = bring_back(&world, with_machines).await;
    let record = wait_for_restore(&world).await;
    let served_at = world.elapsed();
    let revision = record["revision"]
        .as_u64()
        .ok_or("the restore record has no revision")?;
    let excused = world.acknowledged().excuse(revision, EPOCH_1_START);
    let age = age_at(&record, &snapshots, lost_at)?;
    world.note(&format!(
        "recovery point {} ms, {excused} acknowledged writes; recovery time {} ms",
        age.as_millis(),
        served_at.saturating_sub(began).as_millis()
    ));
    check_restore_record(&record, age, damaged.as_ref())?;
    let leader = until(&world, "one leader", async || leader(&world)).await;
    let api = world.client(&leader).with_deadline(Duration::from_secs(10));
    until(&world, "all pods running again", async || {
        all_running(&world, &api, PODS).await
    })
    .await;
    until(&world, "the manifests are there", async || {
        let path = format!("{CONFIG_MAPS}/from-manifests");
        api.get(&path).await.ok()
    })
    .await;
    check_unchanged_objects(&world, &items(&api, CONFIG_MAPS).await?, revision)?;
    if !with_machines && world.running_containers() != containers {
        return Err("the surviving containers changed".into());
    }
    count_coverage(&world, with_machines, damages_snapshot);
    Ok(())
}

fn count_coverage(world: &World, with_machines: bool, damages_snapshot: bool) {
    world.count(REQUIRED_COVERAGE[0], 1);
    world.count(REQUIRED_COVERAGE[1], u64::from(damages_snapshot));
    world.count(REQUIRED_COVERAGE[2], u64::from(with_machines));
    world.count(REQUIRED_COVERAGE[3], u64::from(!with_machines));
}

/// Headers of all readable snapshots, by name.
fn snapshot_headers(world: &World) -> BTreeMap<String, Header> {
    let names = world.bucket().names("snapshots/");
    let read = |name: String| {
        let (header, _) = decode(&world.bucket().content(&name)?).ok()?;
        Some((name, header))
    };
    names.into_iter().filter_map(read).collect()
}

/// The newest snapshot: its name and header.
pub(super) fn newest_snapshot(world: &World) -> Option<(String, Header)> {
    let snapshots = snapshot_headers(world).into_iter();
    snapshots.max_by_key(|(_, header)| header.name())
}

fn kill_all_processes(world: &World, with_machines: bool) {
    let machines: Vec<String> = world.machines().map(str::to_owned).collect();
    for name in machines {
        world.inflict(if with_machines {
            DriverAction::LoseMachine(name)
        } else {
            DriverAction::RestartProcess(name)
        });
    }
}

/// Brings all lost machines back in random order. Returns the time at which all machines were back.
async fn bring_back(world: &World, with_machines: bool) -> Duration {
    if with_machines {
        world.sleep_random(1_000..=20_000).await;
        let mut machines: Vec<String> = world.machines().map(str::to_owned).collect();
        while !machines.is_empty() {
            let at = world.random_range(0..=machines.len() as u64 - 1);
            let at = usize::try_from(at).expect("a small index fits into usize");
            world.inflict(DriverAction::ReturnMachine(machines.swap_remove(at)));
            world.sleep_random(0..=2_000).await;
        }
    }
    world.measure_recovery();
    world.elapsed()
}

/// Waits until the new epoch serves, at most [`RESTORE_TIMEOUT`], and returns its restore record.
pub(super) async fn wait_for_restore(world: &World) -> Value {
    let began = world.elapsed();
    let record = until(world, "the restored cluster", async || {
        let leader = leader(world)?;
        // The epoch is usually 1. It is higher if the object store saved a claim but reported an error.
        if world.cluster_views()[&leader].soft_state.cluster.epoch == 0 {
            return None;
        }
        let status = world.client(&leader).get(STATUS_PATH).await.ok()?;
        status.get("restore").cloned()
    })
    .await;
    world.note_can_serve();
    let took = world.elapsed().saturating_sub(began);
    if took > RESTORE_TIMEOUT {
        world.report_broken(format!(
            "a restore took {took:?}, more than {RESTORE_TIMEOUT:?}"
        ));
    }
    record
}

/// How old the restored state was when everything was lost. Machines' clocks show simulated time, so the ages are
/// exact.
fn age_at(
    record: &Value,
    snapshots: &BTreeMap<String, Header>,
    lost_at: Duration,
) -> Result<Duration, String> {
    let source = record["source"].as_str().unwrap_or_default();
    let found = snapshots
        .iter()
        .find(|(name, _)| source.ends_with(name.as_str()));
    let (_, header) = found.ok_or_else(|| format!("no such snapshot: {record}"))?;
    let taken_at_ms = header.time_ms - START_SECONDS * 1_000;
    let taken_at_ms = u64::try_from(taken_at_ms).map_err(|error| error.to_string())?;
    Ok(lost_at.saturating_sub(Duration::from_millis(taken_at_ms)))
}

/// Checks that the record names the newest undamaged snapshot, and that the snapshot is not too old.
fn check_restore_record(
    record: &Value,
    age: Duration,
    damaged: Option<&(String, Header)>,
) -> Result<(), String> {
    let bound = if damaged.is_some() { 2 } else { 1 } * (SNAPSHOT_INTERVAL + SNAPSHOT_AGE_SLACK);
    if age > bound {
        return Err(format!(
            "the restored state is {age:?} old, and may be {bound:?}: {record}"
        ));
    }
    let skipped = record["skipped"]
        .as_array()
        .map(Vec::as_slice)
        .unwrap_or_default();
    let is_skipped = |name: &String| skipped.iter().any(|line| line.to_string().contains(name));
    match damaged {
        Some((name, _)) if !is_skipped(name) => Err(format!(
            "the record does not name the damaged snapshot {name}: {record}"
        )),
        None if !skipped.is_empty() => Err(format!(
            "the record names a damaged snapshot, but none was damaged: {record}"
        )),
        _ => Ok(()),
    }
}

/// Checks that every object that did not change since the restore is as it was at the snapshot's revision.
fn check_unchanged_objects(
    world: &World,
    found: &[Value],
    revision: Revision,
) -> Result<(), String> {
    let applied_history = world.applied_history();
    if applied_history
        .gaps()
        .iter()
        .any(|(after, _)| *after < revision)
    {
        world.note("not compared with the snapshot's revision, because of a gap before it");
        return Ok(());
    }
    let mut at_snapshot: BTreeMap<&str, Revision> = BTreeMap::new();
    for change in applied_history.changes(0, revision) {
        match &change.current {
            Some(state) => drop(at_snapshot.insert(&change.name, state.revision)),
            None => drop(at_snapshot.remove(change.name.as_str())),
        }
    }
    for object in found {
        let name = object["metadata"]["name"].as_str().unwrap_or_default();
        let version = object["metadata"]["resourceVersion"]
            .as_str()
            .unwrap_or_default();
        let version: Revision = version
            .parse()
            .map_err(|error| format!("{name}: {error}"))?;
        if version < EPOCH_1_START && at_snapshot.get(name) != Some(&version) {
            let at_snapshot = at_snapshot.get(name);
            return Err(format!(
                "{name} of revision {version} is back; at revision {revision} it was {at_snapshot:?}"
            ));
        }
    }
    Ok(())
}
