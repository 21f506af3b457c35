//! Carries out a plan: starts and restarts the nodes, and tries what a ready node does not prove.

use futures::future::join_all;
use k8s_openapi::api::core::v1::Node;
use kagero_client::output::print_stderr;
use kagero_client::roll;
use kagero_client::wait::Deadline;

use crate::cluster::{self, Cluster};
use crate::plan::Action;
use crate::prepare::Target;
use crate::{all, install, logins, settings};

/// Starts the nodes that are missing. In order, so that after an interruption the machines with a node are seeds.
pub async fn start(targets: &mut [Target]) -> anyhow::Result<()> {
    for target in targets
        .iter_mut()
        .filter(|it| it.step.action != Action::Restart)
    {
        install::carry_out(&mut target.machine, &target.step).await?;
        logins::confirm(&mut target.entry, &target.machine.facts).await?;
    }
    Ok(())
}

/// Waits for all nodes, and then restarts those that need it, the leader last. Returns each machine's Node.
pub async fn restart(
    cluster: &Cluster,
    targets: &mut [Target],
    deadline: Deadline,
) -> anyhow::Result<Vec<Node>> {
    let entries: Vec<_> = targets.iter().map(|it| it.entry.clone()).collect();
    let arrivals = entries.iter().map(|it| cluster.wait_for(it, deadline));
    let nodes = all(join_all(arrivals).await)?;
    let facts = targets.iter().map(|it| &it.machine.facts);
    cluster.check_unity(&entries, facts).await?;
    let leader = cluster::status(&cluster.client(&entries[0])?).await?.leader;
    let mut restarts: Vec<_> = targets
        .iter_mut()
        .zip(&nodes)
        .filter(|(it, _)| it.step.action == Action::Restart)
        .collect();
    restarts.sort_by_key(|(_, node)| cluster::name(node) == leader);
    for (target, node) in restarts {
        let entry = &target.entry;
        let witness = entries.iter().find(|it| *it != entry).unwrap_or(entry);
        let restart = Box::pin(install::carry_out(&mut target.machine, &target.step));
        let (client, name) = (cluster.client(witness)?, cluster::name(node));
        roll::restart_node(&client, name, deadline, restart).await?;
        cluster.wait_for(entry, deadline).await?;
    }
    for (entry, node) in entries.iter().zip(&nodes) {
        print_stderr(format_args!(
            "{}: the node {} is ready",
            entry.destination,
            cluster::name(node)
        ));
    }
    Ok(nodes)
}

/// Fails unless the pods of all machines reach each other. After a failure, the machines' shells are of no use.
pub async fn check_pod_network(
    targets: &mut [Target],
    nodes: &[Node],
    deadline: Deadline,
) -> anyhow::Result<()> {
    let has_network = |target: &Target| {
        !matches!(
            settings::text(&target.step.settings, "runtime"),
            Some("none" | "process")
        )
    };
    let (targets, nodes): (Vec<_>, Vec<_>) = targets
        .iter_mut()
        .zip(nodes)
        .filter(|(it, _)| has_network(it))
        .unzip();
    let trials = targets
        .into_iter()
        .map(|it| cluster::check_tunnels(&mut it.machine, &nodes, deadline));
    all(join_all(trials).await)?;
    Ok(())
}
