//! Turns the fleet's orders and questions into as few calls of the cloud as possible.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use kagero_control::machines::{Machine, Order, StartAnswer};
use kagero_interfaces::cloud::{Cloud, CloudError, InstanceStatus};
use kagero_resource::ObjectKey;

/// The maximum number of unready nodes whose machines are looked up in one poll.
const UNREADY_NODES_MAX: usize = 32;

/// The machines to start and those to stop, each with one batch for each pool. So a voter never waits for the hundred
/// workers of another pool.
pub(super) fn batches(orders: Vec<Order>) -> (Vec<Vec<Machine>>, Vec<Vec<Machine>>) {
    let (mut starts, mut stops) = (BTreeMap::new(), BTreeMap::new());
    for order in orders {
        let (batches, machine) = match order {
            Order::Start(machine) => (&mut starts, machine),
            Order::Stop(machine) => (&mut stops, machine),
        };
        let batch: &mut Vec<_> = batches.entry(machine.pool.clone()).or_default();
        batch.push(machine);
    }
    (
        starts.into_values().collect(),
        stops.into_values().collect(),
    )
}

/// Starts machines, and returns each with the cloud's answer.
pub(super) async fn start(
    cloud: &dyn Cloud,
    machines: Vec<Machine>,
) -> Vec<(Machine, StartAnswer)> {
    for machine in &machines {
        tracing::info!(
            machine = machine.name,
            pool = machine.pool,
            "starting a machine"
        );
    }
    let answers = cloud.start_all(&machines).await;
    for (machine, answer) in machines.iter().zip(&answers) {
        tracing::info!(machine = machine.name, started = ?answer, "asked for a machine");
    }
    machines.into_iter().zip(answers).collect()
}

/// Stops machines. Logs each failure, and returns the first.
pub(super) async fn stop(
    cloud: &dyn Cloud,
    machines: Vec<Machine>,
) -> Option<(Machine, CloudError)> {
    for machine in &machines {
        tracing::info!(
            machine = machine.name,
            pool = machine.pool,
            "stopping a machine"
        );
    }
    let results = cloud.stop_all(&machines).await;
    let mut first_failure = None;
    for (machine, result) in machines.into_iter().zip(results) {
        if let Err(error) = result {
            tracing::warn!(machine = machine.name, %error, "cannot stop a machine; trying again");
            first_failure.get_or_insert((machine, error));
        }
    }
    first_failure
}

/// Those of the `unready` Nodes whose machines were deleted. A machine in `listed` exists, so it needs no request.
pub(super) async fn nodes_without_machines(
    cloud: &dyn Cloud,
    mut unready: Vec<(ObjectKey, String, String)>,
    listed: impl Iterator<Item = &Machine>,
) -> Vec<ObjectKey> {
    let listed: BTreeSet<_> = listed.map(|machine| &machine.id).collect();
    unready.retain(|(_, machine_id, _)| !listed.contains(machine_id));
    unready.truncate(UNREADY_NODES_MAX);
    let deleted = unready
        .into_iter()
        .map(async |(node, machine_id, boot_id)| {
            let status = cloud.instance_status(&machine_id, &boot_id).await;
            (status == Ok(InstanceStatus::Deleted)).then_some(node)
        });
    join_all(deleted).await.into_iter().flatten().collect()
}
