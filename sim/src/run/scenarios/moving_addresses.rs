//! The API and four LoadBalancers have addresses that move. The leader or another holder is cut off, gets a notice, loses
//! its power, stops and crashes; and the cluster is without a leader. `checkers/holders` demands one holder of each address.
//! The scenario demands that an address moves in time, does not move back, and that its Lease names its holder.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use kagero_interfaces::lanes::Lane;
use kagero_resource::cache::addresses::{Settings, Span, lease_key};
use kagero_resource::cache::nodes::TERMINATION_NOTICE;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::steps::{leader, living_voters, wait_for_cluster};
use super::wait_until;
use crate::checkers::holders::{MOVE_TIME_MAX, whereabouts};
use crate::world::machine::Stop;
use crate::world::{DriverAction, Plan, World};

const SERVICE_COUNT: usize = 4;
/// From a notice in the cluster's state, or from SIGTERM.
const NOTICED_MOVE_TIME_MAX: Duration = Duration::from_secs(1);
const NOTICE_PERIOD: Duration = Duration::from_secs(12);
const LOST_LEADER: &str = "addresses: moved from a lost leader";
pub(super) const REQUIRED_COVERAGE: &[&str] = &[
    "fault: cut-off",
    "fault: mute",
    "fault: deaf",
    "fault: notice",
    "fault: lose",
    "fault: process ended",
    LOST_LEADER,
];

/// The machine at which clients reach each address.
type Holders = BTreeMap<IpAddr, Option<String>>;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    Partition,
    Notice,
    PowerCut,
    CleanStop,
    Crash,
    NoLeader,
}

pub(super) fn plan(seed: u64) -> Plan {
    let range = Span::new([192, 0, 2, 240].into(), [192, 0, 2, 250].into());
    Plan {
        moving_addresses: Some(Settings {
            ranges: range.into_iter().collect(),
            api: [[192, 0, 2, 239].into()].into(),
        }),
        has_disks: true,
        time_limit: Duration::from_secs(600),
        client_pause_factor: 10,
        // Two of seven nodes have no replica.
        ..Plan::new(seed, if seed.is_multiple_of(4) { 7 } else { 3 })
    }
}

pub(super) async fn play(world: World) -> turmoil::Result {
    use Fault::{CleanStop, Crash, NoLeader, Notice, Partition, PowerCut};
    let api = world.client(&wait_for_cluster(&world).await);
    for number in 0..SERVICE_COUNT {
        let spec = json!({"type": "LoadBalancer", "ports": [{"port": 80}]});
        let meta = json!({"name": format!("web-{number}")});
        let service =
            json!({"apiVersion": "v1", "kind": "Service", "metadata": meta, "spec": spec});
        api.post("/api/v1/namespaces/default/services", &service)
            .await?;
    }
    let mut before = settled_holders(&world).await;
    if before.len() != SERVICE_COUNT + 1 {
        return Err(format!("addresses are missing: {before:?}").into());
    }
    let (dice, faults) = (
        world.dice(),
        [
            Partition, PowerCut, Notice, Partition, CleanStop, Crash, NoLeader,
        ],
    );
    for index in world.steps(faults.len()) {
        let fault = dice.action(&faults, &faults[index % faults.len()])?;
        let leader = wait_for_cluster(&world).await;
        let mut choices: Vec<_> = before.values().flatten().collect();
        choices.extend([&leader; 3]);
        let drawn = choices[world.random_range(0..=choices.len() as u64 - 1) as usize];
        let victim = dice.select("on", &world.machines_in_service(), drawn);
        if fault == PowerCut && victim == leader && holds_any(&before, &victim) {
            world.count(LOST_LEADER, 1);
        }
        let during = inject(&world, fault, &victim).await?;
        let after = settled_holders(&world).await;
        before.retain(|_, holder| holder.as_ref() != Some(&victim));
        if let Some(moved) = before.iter().chain(&during).find(|it| after[it.0] != *it.1) {
            return Err(
                format!("{fault:?} of {victim}: {moved:?} moved without need: {after:?}").into(),
            );
        }
        before = after;
    }
    Ok(())
}

/// Begins and ends a fault. Returns holders that must stay.
async fn inject(world: &World, fault: Fault, victim: &str) -> Result<Holders, String> {
    let ask = |action: fn(String) -> DriverAction| world.ask_driver(action(victim.to_owned()));
    let mut staying = Holders::new();
    match fault {
        Fault::Partition => {
            let kinds = [
                DriverAction::CutOff,
                DriverAction::Mute,
                DriverAction::Deafen,
            ];
            ask(kinds[world.dice().number("direction", 0..=2) as usize]);
            world.dice().sleep("ms", 1_000..=25_000).await;
            ask(DriverAction::Heal);
        }
        Fault::Notice => {
            ask(|name| DriverAction::AnnounceTermination(name, NOTICE_PERIOD));
            wait_until(world, "the notice", async || {
                let node = stored(world, &format!("nodes//{victim}"))?;
                node["metadata"]["annotations"]
                    .get(TERMINATION_NOTICE)
                    .map(drop)
            })
            .await;
            staying = moved_from(world, victim, NOTICED_MOVE_TIME_MAX).await?;
            sleep(NOTICE_PERIOD / 2).await;
            ask(DriverAction::LoseMachine);
            world.dice().sleep("ms", 1_000..=15_000).await;
            ask(DriverAction::ReturnMachine);
        }
        Fault::PowerCut => {
            ask(DriverAction::LoseMachine);
            staying = moved_from(world, victim, MOVE_TIME_MAX).await?;
            world.dice().sleep("ms", 0..=15_000).await;
            ask(DriverAction::ReturnMachine);
        }
        Fault::CleanStop => {
            let machine = world.machine(victim);
            machine.with(|contents| contents.stop_request = Some(Stop::Process));
            staying = moved_from(world, victim, NOTICED_MOVE_TIME_MAX).await?;
            let has_ended = async || (!world.is_running(victim)).then_some(());
            wait_until(world, "the end of the process", has_ended).await;
            ask(DriverAction::RestartProcess);
        }
        Fault::Crash => ask(DriverAction::RestartProcess),
        Fault::NoLeader => {
            staying = holders(world);
            for action in [DriverAction::Stall, DriverAction::EndStall] {
                for name in world.machines() {
                    world.ask_driver(action(name.to_owned(), Lane::Cluster));
                }
                world.sleep_random(5_500..=7_000).await;
            }
        }
    }
    Ok(staying)
}

fn holders(world: &World) -> Holders {
    let all = whereabouts(world).into_iter();
    all.map(|(address, found)| (address, found.reached().cloned()))
        .collect()
}

fn holds_any(holders: &Holders, machine: &str) -> bool {
    holders.values().flatten().any(|holder| holder == machine)
}

async fn moved_from(world: &World, victim: &str, time: Duration) -> Result<Holders, String> {
    sleep(time).await;
    let holders = holders(world);
    if holds_any(&holders, victim) || holders.values().any(Option::is_none) {
        return Err(format!(
            "an address has not moved from {victim} in {time:?}: {holders:?}"
        ));
    }
    Ok(holders)
}

/// An object in the leader's state.
fn stored(world: &World, key: &str) -> Option<Value> {
    let views = world.cluster_views();
    serde_json::from_slice(&views.get(&leader(world)?)?.view.get(key)?.value).ok()
}

/// Waits until the cluster is whole, and each Lease names the holder.
async fn settled_holders(world: &World) -> Holders {
    sleep(2 * MOVE_TIME_MAX).await;
    wait_for_cluster(world).await;
    let holders = wait_until(world, "all voters, and true Leases", async || {
        let (living, voter_count) = living_voters(world, &leader(world)?)?;
        let holders = holders(world);
        let are_named = holders.iter().all(|(address, holder)| {
            let key = format!("leases.coordination.k8s.io/{}", lease_key(*address));
            stored(world, &key).is_some_and(|it| it["spec"]["holderIdentity"] == json!(holder))
        });
        (are_named && living.len() == 3 && voter_count == 3).then_some(holders)
    })
    .await;
    world.sleep_random(1_000..=2_000).await;
    holders
}
