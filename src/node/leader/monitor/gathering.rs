//! Gathers the facts that the leader's other actors and the state have.

use k8s_openapi::api::core::v1::Node;
use kagero_apply::manifests::record::Record;
use kagero_epochs::archive::restore_record::{self, Kept, RECORDS_KEPT};
use kagero_problems::{Ending, Epoch, Facts, Votes};
use kagero_protocol::errors::{not_leader, stopping};
use kagero_protocol::gate::TOLERANT_VOTERS_MIN;
use kagero_protocol::messages::{ClusterStatus, DescribeCluster};
use kagero_replica::epoch::recovery_record;
use kagero_replica::replica::StoreHandle;
use kagero_resource::{Cache, Status};
use kagero_store::View;
use kagero_volumes::backup::overview;
use kagero_volumes::backup::risks::{self, StoreHealth};
use kagero_volumes::backup::stranded;

use super::Dependencies;
use super::polling::contact_of;
use crate::machines::DescribeFleet;
use crate::session::SILENCE_NOT_READY_MS;

/// Gathers the facts, except for the nodes' answers, the sender's part, and what [`add_from_state`] adds.
pub(super) async fn facts(deps: &Dependencies, cache: Cache) -> Result<Facts, Status> {
    let status = deps
        .cluster
        .send(DescribeCluster)
        .await
        .map_err(|_| stopping())??;
    let fleet = deps
        .machines
        .send(DescribeFleet)
        .await
        .map_err(|_| stopping())?;
    let store = status
        .snapshots
        .as_ref()
        .map(|store| match &*store.problem {
            "" => Ok(!store.time.is_empty()),
            problem => Err(problem.to_owned()),
        });
    Ok(Facts {
        now: deps.clock.wall_time(),
        cache,
        view: deps.cluster_view.view().ok_or_else(not_leader)?,
        votes: votes(&status),
        state_bytes: status
            .quota
            .map(|quota| (quota.used_bytes, quota.quota_bytes)),
        store,
        fleet,
        pod_security: deps.pod_security,
        ..Facts::default()
    })
}

fn votes(status: &ClusterStatus) -> Votes {
    let voters = status
        .members
        .iter()
        .filter(|member| member.role != "learner");
    let (silent, answering): (Vec<_>, Vec<_>) =
        voters.partition(|voter| voter.silent_ms > SILENCE_NOT_READY_MS);
    Votes {
        wanted: status.voters_wanted,
        answering: answering
            .into_iter()
            .map(|voter| voter.name.clone())
            .collect(),
        silent: silent.into_iter().map(|voter| voter.name.clone()).collect(),
    }
}

/// Adds the facts that need objects to be decoded. That is slow, so call it on a worker thread.
pub(super) fn add_from_state(facts: &mut Facts) {
    facts.claims = overview::claims(&facts.view, facts.now);
    let store = match facts.store {
        None => StoreHealth::Absent,
        Some(Err(_)) => StoreHealth::Failing,
        Some(Ok(_)) => StoreHealth::Working,
    };
    facts.risks = risks::all(&facts.view, store, facts.now);
    facts.lost_paths = stranded::losses(&facts.view);
    facts.skipped_checks.follow(&facts.view);
    facts.outdated = risks::outdated(&facts.view);
    if let Some(record) = Record::find(&facts.view) {
        facts.are_manifests_paused = record.paused;
        let is_general = !record.problem.is_empty() && !record.do_only_folders_fail;
        facts.manifests_failure = is_general.then_some(record.problem);
        let failing = record
            .folders
            .into_iter()
            .filter(|it| !it.problem.is_empty());
        facts.failing_folders = failing.map(|it| (it.path, it.problem)).collect();
    }
    let contacts = facts
        .cache
        .list::<Node>()
        .filter_map(|(_, node)| contact_of(node));
    let candidates = contacts
        .filter(|contact| contact.may_vote)
        .take(facts.votes.wanted)
        .count();
    // An even number of voters tolerates no more than one fewer.
    facts.votes.wanted = match candidates {
        count if count == facts.votes.wanted => count,
        ..TOLERANT_VOTERS_MIN => 1,
        _ => TOLERANT_VOTERS_MIN,
    };
}

/// How the epochs up to `current` began. One may have ended before its leader could tell of it.
pub(super) fn epochs(view: &View, current: u64) -> Vec<Epoch> {
    let recovered = |number| {
        let record = recovery_record::find(view, number)?;
        Some((record.time, Ending::Unknown, Some(record.may_be_lost)))
    };
    let restored = |number| {
        let record = restore_record::find(view, number)?;
        let kept = Kept::of(&record);
        let after = match (record.snapshot_time.parse(), kept) {
            // A new cluster has found nothing in its object store.
            (Err(_), _) if number == 0 => return None,
            (Err(_), _) => Ending::Unknown,
            (Ok(time), Some(Kept::ByStop)) => Ending::Stop(time),
            (Ok(time), _) => Ending::Crash(time),
        };
        let loss = kept.is_none().then_some(record.may_be_lost);
        Some((record.time, after, loss))
    };
    let epoch = |number| {
        let (time, after, loss) = recovered(number).or_else(|| restored(number))?;
        Some(Epoch {
            number,
            began: time.parse().ok()?,
            after,
            loss,
        })
    };
    let numbers = current.saturating_sub(RECORDS_KEPT)..=current;
    numbers.filter_map(epoch).collect()
}
