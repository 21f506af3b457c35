//! Finishes the return of a cluster whose state has come from the store: gives up the lost machines, and fills the volumes.
//!
//! The machines have a mark until that has been tried, so that any computer's next run goes on with it.

use std::collections::BTreeSet;

use anyhow::Context;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use kagero_client::backup::{restored, tasks};
use kagero_client::client::Client;
use kagero_client::outcome::Outcome;
use kagero_client::output::print_stderr;
use kagero_client::wait::{self, Deadline, not_yet};
use kagero_records::backup_tasks::Task;
use kagero_records::backups::{self, RestoreReport, RestoreRequest};
use kagero_resource::cache::nodes::{condition, is_ready};

use crate::cluster::{self, PATIENCE};
use crate::install;
use crate::machine::Restoring;
use crate::prepare::Target;
use crate::settings::INIT;
use crate::volumes::Claims;

/// Once the cluster serves, no machine may found it again. With `init`, one that is installed anew could.
pub async fn settle_state(targets: &mut [Target]) -> anyhow::Result<()> {
    for Target { machine, step, .. } in targets {
        step.settings.remove(INIT);
        step.restoring = Some(Restoring::Volumes);
        install::rewrite(machine, step).await?;
    }
    Ok(())
}

/// `nodes` are those of `targets`. Returns when the volumes' pods run, or with what has not come back.
pub async fn finish(
    client: &Client,
    targets: &mut [Target],
    nodes: &[Node],
    deadline: Deadline,
) -> anyhow::Result<Outcome> {
    print_stderr("restoring the volumes");
    Box::pin(delete_lost_nodes(client, nodes, deadline)).await?;
    Box::pin(wait_for_missing_folders(client, targets, nodes, deadline)).await?;
    let task = Task::Restore(RestoreRequest::default());
    let report = Box::pin(tasks::run(client, task, deadline)).await;
    let mut report: RestoreReport =
        serde_json::from_value(report.context("restoring the volumes")?)?;
    // An earlier run may have filled some, and was cut off before their pods ran.
    let claims = wait::until(deadline.or_after(PATIENCE), async || {
        Ok(Claims::read(client).await?)
    })
    .await?;
    report
        .restored
        .extend(claims.folders_counted_on().map(|it| backups::Outcome {
            object: format!("persistentvolumeclaims {}", it.claim),
            note: String::new(),
        }));
    let mut outcome = Outcome::default();
    let snapshot = &report.snapshot;
    let remedy = format!("Fix that, and run `kagero backup restore --from {snapshot}`");
    for failure in std::mem::take(&mut report.failed) {
        outcome.undone(
            format!("{} is not restored", failure.object),
            failure.note,
            &remedy,
        );
    }
    if outcome.is_done() {
        outcome = Box::pin(restored::outcome(client, &report, deadline)).await;
    }
    for Target { machine, step, .. } in targets {
        step.restoring = None;
        install::rewrite(machine, step).await?;
    }
    Ok(outcome)
}

/// The restored state calls all its nodes ready until the leader has missed them. A worker may have outlived the loss.
async fn delete_lost_nodes(
    client: &Client,
    ours: &[Node],
    deadline: Deadline,
) -> anyhow::Result<()> {
    let lost = wait::until(deadline.or_after(PATIENCE), async || {
        let restore = cluster::status(client).await?.restore;
        let since: Option<Timestamp> = restore.map(|it| it.time.parse()).transpose()?;
        let is_unheard = |node: &&Node| {
            let heard = condition(node, "Ready").and_then(|it| it.last_heartbeat_time.as_ref());
            is_ready(node) && heard.map(|it| it.0) < since
        };
        let mut others: Vec<Node> = cluster::list(client, "nodes").await?;
        others.retain(|node| {
            ours.iter()
                .all(|it| cluster::name(it) != cluster::name(node))
        });
        if let Some(node) = others.iter().find(is_unheard) {
            return not_yet(format!("the node {} may still join", cluster::name(node)));
        }
        others.retain(|node| !is_ready(node));
        Ok(others)
    });
    for node in lost.await? {
        cluster::delete_node(client, cluster::name(&node), deadline).await?;
    }
    Ok(())
}

/// A new machine may have the name of a lost one. The restore fills its volumes only once it has reported them missing.
async fn wait_for_missing_folders(
    client: &Client,
    targets: &mut [Target],
    nodes: &[Node],
    deadline: Deadline,
) -> anyhow::Result<()> {
    let mut present = BTreeSet::new();
    for target in targets {
        let paths = target.machine.volume_folders().await?;
        let names = paths.iter().filter_map(|it| it.rsplit('/').nth(1));
        present.extend(names.map(str::to_owned));
    }
    wait::until(deadline.or_after(PATIENCE), async || {
        let claims = Claims::read(client).await?;
        let mut folders = claims.folders_counted_on();
        let missing = folders.find(|it| {
            nodes.iter().any(|node| cluster::name(node) == it.node) && !present.contains(it.name)
        });
        missing.map_or(Ok(()), |it| {
            not_yet(format!("{} has not yet missed {}", it.node, it.name))
        })
    })
    .await
}
