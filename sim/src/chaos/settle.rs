//! The end of every run with real processes: the cluster must become complete in time, all acknowledged writes must
//! exist, and the clients' histories must be correct. The cluster is complete when all nodes are Ready, and all voters
//! and standbys exist. (A standby is a member that can become a voter at once.)
//!
//! This module corresponds to the simulation's `run/settle.rs`, but checks only what is visible from outside the
//! processes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use serde_json::json;
use tokio::task::JoinHandle;

use super::status_probe::StatusProbe;
use super::testbed::Testbed;
use super::witness::{Witnesses, parse_list};
use crate::checkers::liveness::COMPLETE_TIMEOUT;
use crate::checkers::{acknowledged, judge_history, liveness, watches};
use crate::clients::{CONFIG_MAPS, Environment};
use crate::history::applied::ObjectState;
use crate::run::scenarios::steps::ready_nodes;

/// The number of members in a complete cluster of five machines: three voters and two standbys (`raft::MembershipLimits`).
const MEMBER_COUNT: usize = 5;
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Watchers and witnesses (the special watchers that record every change) must receive the last change within this
/// time. They reconnect every few seconds.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(40);
/// The number of attempts for the last write, which marks the end of the history. An
/// attempt can fail even in a complete cluster, because the client may still have a broken connection.
const LAST_WRITE_ATTEMPTS: usize = 10;

/// Waits until all nodes are Ready and all voters and standbys exist.
pub(super) async fn wait_until_complete(
    testbed: &Testbed,
    status_probe: &mut StatusProbe,
) -> Result<()> {
    let waiting_since = testbed.elapsed();
    let mut last_seen_state = String::from("no leader answers");
    loop {
        testbed.restart_exited_processes()?;
        if let Some(violation) = testbed.first_violation() {
            bail!("{violation}");
        }
        if let Some(survey) = status_probe.take_survey(testbed, &BTreeSet::new()).await? {
            let ready_node_names = ready_nodes(&testbed.client(&survey.status.leader)).await;
            if survey.is_complete(MEMBER_COUNT) && ready_node_names.len() == testbed.machine_count()
            {
                let (leader, voters) = (&survey.status.leader, survey.voters());
                testbed
                    .meter()
                    .on_all_voters_running(leader, voters, testbed.elapsed());
                return Ok(());
            }
            let members = survey.status.members.iter();
            let members = members
                .map(|member| format!("{} {} {}", member.name, member.incarnation, member.role));
            let members: Vec<String> = members.collect();
            last_seen_state = format!(
                "members: {}; Ready: {ready_node_names:?}",
                members.join(", ")
            );
        }
        if testbed.elapsed() > waiting_since + COMPLETE_TIMEOUT {
            bail!("the cluster is not complete after {COMPLETE_TIMEOUT:?}: {last_seen_state}");
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The clients that must end before the run is checked.
pub(super) struct Clients {
    /// Clients that write.
    pub(super) writers: Vec<JoinHandle<()>>,
    /// Clients that watch.
    pub(super) watchers: Vec<JoinHandle<()>>,
    /// The watchers that record every change. The other clients' histories are compared with these changes.
    pub(super) witnesses: Witnesses,
}

/// Waits until the cluster is complete, stops the clients, and checks the run.
pub(super) async fn settle(
    testbed: &Testbed,
    status_probe: &mut StatusProbe,
    clients: Clients,
) -> Result<()> {
    let faults_ended_at = testbed.elapsed();
    wait_until_complete(testbed, status_probe).await?;
    liveness::check(Some(faults_ended_at), testbed.elapsed())?;
    testbed.add_to_timeline("the cluster is complete again");
    testbed.stop_writing();
    for writer in clients.writers {
        writer.await.context("a client panicked")?;
    }
    let last_revision = make_last_write(testbed).await?;
    testbed.applied_history().note_revision(last_revision);
    let waiting_since = testbed.elapsed();
    while !(clients.witnesses.any_has_reached(last_revision) && watchers_have_caught_up(testbed)) {
        if testbed.elapsed() > waiting_since + CATCH_UP_TIMEOUT {
            let problem = if clients.witnesses.any_has_reached(last_revision) {
                "a watcher did not catch up"
            } else {
                "no witness saw everything, so nothing can be judged"
            };
            bail!("{problem} within {CATCH_UP_TIMEOUT:?} of the last write");
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    testbed.stop_watching();
    for watcher in clients.watchers {
        watcher.await.context("a watcher panicked")?;
    }
    clients.witnesses.join().await?;
    if let Some(violation) = testbed.first_violation() {
        bail!("{violation}");
    }
    testbed.check_panics()?;
    check_all_machines(testbed).await?;
    let (applied_history, history) = (testbed.applied_history(), testbed.history());
    judge_history(&history, &applied_history, |what, times| {
        testbed.count(what, times);
    })
    .map_err(|violation| anyhow!("{violation}"))?;
    testbed.count(
        "judged: acknowledged writes",
        testbed.acknowledged().len() as u64,
    );
    Ok(())
}

/// Makes the last write of the run; returns its revision.
async fn make_last_write(testbed: &Testbed) -> Result<u64> {
    let mut last_error = None;
    for attempt in 0..LAST_WRITE_ATTEMPTS {
        let object = json!({
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": { "name": format!("last-{attempt}") },
        });
        let machines = testbed.machines();
        let client = testbed.client(&machines[attempt % machines.len()]);
        match client.post(CONFIG_MAPS, &object).await {
            Ok(written) => {
                let revision = written["metadata"]["resourceVersion"].as_str();
                let revision = revision.and_then(|revision| revision.parse().ok());
                return revision.context("the last write has no revision");
            }
            Err(error) => last_error = Some(error),
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Err(anyhow!(
        "a complete cluster accepts no write: {last_error:?}"
    ))
}

/// Whether every watcher has received the last change that it should see.
fn watchers_have_caught_up(testbed: &Testbed) -> bool {
    let (applied_history, history) = (testbed.applied_history(), testbed.history());
    watches::have_caught_up(&applied_history, &history.positions)
}

/// Checks that every machine has all acknowledged writes, and exactly the objects that the witnesses saw.
async fn check_all_machines(testbed: &Testbed) -> Result<()> {
    for name in testbed.machines() {
        let list = testbed.client(&name).get(CONFIG_MAPS).await;
        let list = list
            .with_context(|| format!("{name} does not answer, although the cluster is complete"))?;
        acknowledged::check(&testbed.acknowledged(), &list)
            .with_context(|| format!("on {name}"))?;
        let (revision, objects) = parse_list(&list).context("the list has no valid revisions")?;
        let witnessed_objects = witnessed_objects_at_end(testbed);
        let is_different =
            |(key, state): &(&String, &ObjectState)| witnessed_objects.get(*key) != Some(*state);
        let unwitnessed_object = objects.iter().find(is_different);
        ensure!(
            unwitnessed_object.is_none(),
            "{name} lists an object that no witness saw: {unwitnessed_object:?}"
        );
        let unlisted_key = witnessed_objects
            .keys()
            .find(|key| !objects.contains_key(*key));
        ensure!(
            unlisted_key.is_none(),
            "{name} does not list {unlisted_key:?}, which no witness saw deleted"
        );
        testbed.applied_history().note_revision(revision);
    }
    Ok(())
}

/// The objects that exist at the end, according to the witnesses.
fn witnessed_objects_at_end(testbed: &Testbed) -> BTreeMap<String, ObjectState> {
    let mut objects = BTreeMap::new();
    for change in testbed.applied_history().all_changes() {
        match &change.current {
            Some(state) => objects.insert(change.name.clone(), state.clone()),
            None => objects.remove(&change.name),
        };
    }
    objects
}
