//! Carries out a plan: starts and restarts the nodes, and tries what a ready node does not prove.

use futures::future::join_all;
use k8s_openapi::api::core::v1::Node;
use kagero_client::client::Client;
use kagero_client::outcome::Outcome;
use kagero_client::output::print_stderr;
use kagero_client::roll;
use kagero_client::wait::{self, Deadline, not_yet};

use crate::cluster::{self, Cluster, PATIENCE};
use crate::plan::Action;
use crate::prepare::Target;
use crate::{all, install, logins, settings};

/// Starts the nodes that are missing. In order, so that after an interruption the machines with a node are seeds. One that
/// moves is last, so that the next run still sees why the others had to start again.
pub async fn start(cluster: &Cluster, targets: &mut [Target]) -> anyhow::Result<()> {
    let starts = targets
        .iter_mut()
        .filter(|it| it.step.action != Action::Restart);
    let mut starts: Vec<_> = starts.collect();
    starts.sort_by_key(|it| it.machine.facts.former_address.is_some());
    for target in starts {
        install::carry_out(&mut target.machine, &target.step).await?;
        if target.step.action == Action::Start {
            logins::confirm(cluster, &mut target.entry, &target.machine.facts).await?;
        }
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
    let destinations = restarts.iter().map(|(it, _)| it.entry.destination.clone());
    let destinations: Vec<_> = destinations.collect();
    for (done, (target, node)) in restarts.into_iter().enumerate() {
        let entry = &target.entry;
        let witness = entries.iter().find(|it| *it != entry).unwrap_or(entry);
        let restart = Box::pin(install::carry_out(&mut target.machine, &target.step));
        let (client, name) = (cluster.client(witness)?, cluster::name(node));
        let back = async {
            roll::restart_node(&client, name, deadline, restart).await?;
            cluster.wait_for(entry, deadline).await
        };
        let mut outcome = Outcome::default();
        let what = format!(
            "the change is not complete on {}",
            destinations[done..].join(", ")
        );
        let remedy = "Repeat the command with the same flags";
        outcome.check(what, Box::pin(back).await, remedy);
        outcome.finish()?;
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

/// Waits until the cluster outlives as many losses as its machines allow. A new member has no vote at first.
pub async fn wait_for_votes(
    client: &Client,
    targets: &[Target],
    deadline: Deadline,
) -> anyhow::Result<()> {
    let may_vote = |it: &&Target| settings::text(&it.step.settings, "voter") != Some("never");
    let candidates = targets.iter().filter(may_vote).count();
    let bearable_losses = |voters: usize| voters.saturating_sub(1) / 2;
    let ask = async || {
        let status = cluster::status(client).await?;
        let roles = status.members.iter().map(|it| it.role.as_str());
        let voters = roles.filter(|it| matches!(*it, "leader" | "voter")).count();
        let due = candidates.min(status.voters_wanted);
        if bearable_losses(voters) < bearable_losses(due) {
            return not_yet(format!("{voters} of {due} nodes have their vote"));
        }
        Ok(())
    };
    wait::until(deadline.or_after(PATIENCE), ask).await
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
