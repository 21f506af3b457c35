//! The end of every run: waits until the cluster is complete (it has all its members) and quiet (it writes nothing).
//! This must happen within a time limit. Then checks that acknowledged writes still exist and that all responses to
//! clients were correct.

use std::time::Duration;

use tokio::task::JoinHandle;

use crate::checkers::initial_states::{self, StartKind};
use crate::checkers::{
    acknowledged, budgets, compacted, judge_history, liveness, orphans, replicas, watches,
};
use crate::clients::CONFIG_MAPS;
use crate::run::scenarios::steps::{member_roles, ready_nodes};
use crate::run::scenarios::wait_until;
use crate::world::World;

/// An idle cluster must write nothing for this long. This detects two controllers that keep reacting to each other.
const QUIET_TIME: Duration = Duration::from_secs(3);
/// Number of standbys (Raft learners) that a cluster keeps beside its voters (`raft::MembershipLimits`).
const STANDBYS: usize = 2;

/// Waits until the cluster has settled, and checks what can be checked only at the end.
pub(crate) async fn settle(
    world: &World,
    writers: Vec<JoinHandle<()>>,
    watchers: Vec<JoinHandle<()>>,
) -> turmoil::Result {
    let replicas_wanted = replica_count(world);
    wait_for_all_members(world).await;
    check_recovery_times(world)?;
    world.stop_writing();
    for writer in writers {
        writer.await?;
    }
    wait_until(world, "quiet and equal replicas", async || {
        let revision_before = common_revision(world, replicas_wanted)?;
        tokio::time::sleep(QUIET_TIME).await;
        (common_revision(world, replicas_wanted)? == revision_before).then_some(())
    })
    .await;
    wait_until(world, "all watchers up to date", async || {
        have_watchers_caught_up(world).then_some(())
    })
    .await;
    world.stop_watching();
    for watcher in watchers {
        watcher.await?;
    }
    let views = world.cluster_views();
    replicas::check(&views)?;
    if let Some(replica) = views.values().next() {
        let owned_count = orphans::check(&replica.view)?;
        world.count("orphans: objects with an owner", owned_count);
    }
    check_no_history_gap(world)?;
    check_initial_states(world)?;
    let evictions = budgets::check(&world.applied_history())?;
    world.count(budgets::EVICTIONS_COUNTER, evictions);
    for (index, name) in world.machines_in_service().iter().enumerate() {
        let api = world.client(name);
        let list = api
            .get(&format!("{CONFIG_MAPS}?labelSelector=written-by"))
            .await?;
        if index == 0 {
            world.record_lost_writes(&world.acknowledged().missing(&list));
        }
        acknowledged::check(&world.acknowledged(), &list)
            .map_err(|error| format!("on {name}: {error}"))?;
    }
    check_client_history(world)?;
    let count = world.acknowledged().len();
    world.trace_line(&format!("settled; {count} acknowledged writes are there"));
    Ok(())
}

/// Waits until the cluster has all its members. A scenario that continues long after its last fault must call this
/// function early. Otherwise the `liveness` checker counts the rest of the scenario as recovery time.
pub(crate) async fn wait_for_all_members(world: &World) {
    let replicas_wanted = replica_count(world);
    wait_until(world, "all nodes ready and all voters there", async || {
        check_membership(world, replicas_wanted).await
    })
    .await;
    world.record_cluster_complete();
}

/// The number of voters and standbys of a complete cluster.
fn replica_count(world: &World) -> usize {
    let machine_count = world.machines_in_service().len() - world.plan().tls_worker_names().len();
    machine_count.min(world.plan().voters + STANDBYS)
}

/// Returns `Some` if all nodes are Ready, and the cluster has the wanted number of voters and standbys. Asks the nodes
/// in turn, and uses the first one that reports all nodes as Ready.
async fn check_membership(world: &World, replicas_wanted: usize) -> Option<()> {
    let machines = world.machines_in_service();
    // With fewer machines than voters, the cluster's history decides how many vote.
    let voters_wanted = Some(world.plan().voters).filter(|voters| *voters <= machines.len());
    for name in &machines {
        let api = world.client(name);
        let ready = ready_nodes(&api).await;
        if ready.len() < machines.len() {
            if !ready.is_empty() {
                world.set_waiting_for(&format!("all nodes ready; so far {}", ready.join(" ")));
            }
            continue;
        }
        let roles = member_roles(&api).await?;
        let count = |role: &str| roles.values().filter(|other| *other == role).count();
        let voters = count("leader") + count("voter");
        world.set_waiting_for(&format!(
            "all voters there; so far {voters} of {}",
            roles.len()
        ));
        let has_all_voters = voters_wanted.is_none_or(|wanted| voters == wanted);
        return (has_all_voters && roles.len() == replicas_wanted).then_some(());
    }
    None
}

/// The replicas' revision, if all wanted replicas exist and have the same revision.
fn common_revision(world: &World, replicas_wanted: usize) -> Option<u64> {
    let views = world.cluster_views();
    let mut revisions = views.values().map(|replica| replica.view.revision());
    let first_revision = revisions.next()?;
    (views.len() == replicas_wanted && revisions.all(|revision| revision == first_revision))
        .then_some(first_revision)
}

/// Whether every watcher has received the last change that matches its selector.
fn have_watchers_caught_up(world: &World) -> bool {
    let (applied_history, history) = (world.applied_history(), world.history());
    watches::have_caught_up(&applied_history, &history.positions)
}

/// Checks how long it took until clients were served and until the cluster was complete.
fn check_recovery_times(world: &World) -> turmoil::Result {
    let complete_at = world.quiet_period().all_members_seen_at();
    let complete_at = complete_at.unwrap_or_else(|| world.elapsed());
    liveness::check(world.quiet_period().last_fault_at(), complete_at)?;
    let (able_to_serve_at, served_at) = (
        world.quiet_period().able_to_serve_since(),
        world.quiet_period().first_served_at(),
    );
    liveness::check_served(able_to_serve_at, served_at, world.elapsed())?;
    if let (Some(able_to_serve_at), Some(served_at)) = (able_to_serve_at, served_at) {
        let took = served_at.saturating_sub(able_to_serve_at);
        world.count(liveness::latency_counter(took), 1);
    }
    Ok(())
}

/// Fails if the recorded history of applied changes has a gap, because then nothing can be checked. A gap has two
/// possible causes. Either all replicas that applied a change died before the next simulation step (no scenario causes
/// that), or the recording missed changes.
fn check_no_history_gap(world: &World) -> Result<(), String> {
    let gaps = world.applied_history().gaps();
    gaps.is_empty()
        .then_some(())
        .ok_or_else(|| format!("cannot judge this run: no replica was seen applying {gaps:?}"))
}

/// Checks the state with which the cluster continued after each recovery or restore.
fn check_initial_states(world: &World) -> turmoil::Result {
    let start_kinds = initial_states::check(&world.applied_history(), &world.history().operations)?;
    for start_kind in start_kinds {
        let counter = match start_kind {
            StartKind::Restored => "judged: a restored state",
            StartKind::Recovered => "judged: a recovered state",
            StartKind::RecoveredWithUncommitted => {
                "judged: a recovered state with what was not committed"
            }
        };
        world.count(counter, 1);
    }
    Ok(())
}

/// Checks that all responses and watch events that the clients received were correct.
fn check_client_history(world: &World) -> turmoil::Result {
    let (applied_history, history) = (world.applied_history(), world.history());
    // Checks that each `410 Gone` response had a valid reason, and counts the responses by reason.
    let gone_counts = compacted::check(
        &history.watches,
        &applied_history,
        world.plan().watch_history,
    )?;
    world.count("watch: gone with an epoch", gone_counts.after_new_epoch);
    world.count("watch: gone before a snapshot", gone_counts.after_snapshot);
    world.count("watch: gone for want of room", gone_counts.history_full);
    judge_history(&history, &applied_history, |counter, times| {
        world.count(counter, times);
    })
}
