//! What is told afterwards: an outage, an epoch that may have lost changes, and a failover. They are over when the leader
//! learns of them, so they are not on the list. Every leader gives an event the same id, by which it is told once.

use std::cmp::Reverse;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kagero_records::problems::{Object, Problem, Reason};
use kagero_records::vitals::Leaderless;
use kagero_resource::cache::storage::{FAILOVER_AFTER, annotation};

use crate::evidence::recent_report;
use crate::facts::Facts;
use crate::finding::{Finding, minutes, object_of};
use crate::silence::{self, Silence};
use crate::words::{kubectl, span};

/// An election, a hand-over and the restart of a single node all take less.
pub const OUTAGE_MIN: SignedDuration = SignedDuration::from_secs(30);
/// Older events are no news for a receiver that was set only afterwards.
const AGE_MAX: SignedDuration = minutes(60);
/// After this time, the nodes that could contradict a witness of an outage may have restarted.
const WITNESS_AGE_MAX: SignedDuration = minutes(2);
/// With the epochs, they are fewer than the ids that the notifier remembers.
const FAILOVERS_MAX: usize = 64;

/// An epoch that has begun with a restore or a recovery.
#[derive(Clone, Debug)]
pub struct Epoch {
    /// Its number.
    pub number: u64,
    /// When it began.
    pub began: Timestamp,
    /// How the one before it has ended.
    pub after: Ending,
    /// Which changes may be lost, if users' may be.
    pub loss: Option<String>,
}

/// How an epoch has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// All nodes were stopped at this time.
    Stop(Timestamp),
    /// The nodes have ended without a stop. This is the time of the last change that was kept.
    Crash(Timestamp),
    /// Only the nodes that have survived can tell.
    Unknown,
}

/// The recent events. One may come twice.
pub fn past(facts: &Facts) -> Vec<Problem> {
    let is_within = |age_max, time| facts.now.duration_since(time) < age_max;
    let witnesses = facts.vitals().filter_map(|(_, it)| it.leaderless.as_ref());
    let witnesses: Vec<_> = witnesses.collect();
    let epochs = facts.epochs.iter();
    let epochs = epochs.filter(|epoch| is_within(AGE_MAX, epoch.began));
    let seen = common_span(&witnesses).filter(|it| is_within(WITNESS_AGE_MAX, it.until));
    let outages = seen.map(|seen| outage(&seen, true)).into_iter();
    let outages = outages.chain(epochs.clone().filter_map(|epoch| {
        let (Ending::Stop(from) | Ending::Crash(from)) = epoch.after else {
            return None;
        };
        let recorded = Leaderless {
            from: Some(from),
            until: epoch.began,
            id: epoch.number.to_string(),
        };
        let common = common_span(&[&witnesses[..], &[&recorded]].concat())?;
        let is_exact = epoch.after != Ending::Crash(common.from);
        let id = recorded.id;
        Some(outage(&Outage { id, ..common }, is_exact))
    }));
    let of_cluster = outages.chain(epochs.filter_map(loss));
    let of_cluster = of_cluster.filter(|(_, finding)| is_heard(facts, None, finding));
    let describe = |(id, finding): (String, Finding)| Problem {
        id: format!("{}/{id}", finding.id()),
        ..finding.to_problem(finding.since.unwrap_or(facts.now))
    };
    of_cluster.chain(failovers(facts)).map(describe).collect()
}

fn is_heard(facts: &Facts, claim: Option<&PersistentVolumeClaim>, finding: &Finding) -> bool {
    let meta = claim.map(|claim| &claim.metadata);
    !matches!(silence::of(facts, meta, finding), Silence::On)
}

struct Outage {
    from: Timestamp,
    until: Timestamp,
    id: String,
}

/// The time in which no witness knew of a leader, if it is long. A node that was cut off has missed one that others saw.
fn common_span(witnesses: &[&Leaderless]) -> Option<Outage> {
    let all = || witnesses.iter();
    let from = all().filter_map(|it| it.from).max()?;
    let until = all().map(|it| it.until).min()?;
    let ids = all().filter(|it| it.from.is_some()).map(|it| &it.id);
    let id = ids.min()?.clone();
    (until.duration_since(from) >= OUTAGE_MIN).then_some(Outage { from, until, id })
}

fn outage(Outage { from, until, id }: &Outage, is_exact: bool) -> (String, Finding) {
    let length = span(until.duration_since(*from));
    let (since, summary, cause) = if is_exact {
        (
            from,
            format!("The cluster was down for {length}"),
            format!(
                "it had no leader from {from:.0} to {until:.0}, so it took no changes and replaced no pods"
            ),
        )
    } else {
        // An idle cluster saves nothing, so `from` may be long before the crash.
        (
            until,
            "The cluster was down after a crash or a power cut".to_owned(),
            format!(
                "no node knows for how long: it has run again since {until:.0}, and had saved its last change at {from:.0}"
            ),
        )
    };
    let finding = Finding::new(Object::cluster(), Reason::ClusterWasDown, summary)
        .cause(cause)
        .remedy(
            "it runs again. If this was not planned, read `journalctl -u kagero` on its machines",
        );
    (id.clone(), finding.since(Some(*since)))
}

fn loss(epoch: &Epoch) -> Option<(String, Finding)> {
    let Epoch { number, began, .. } = epoch;
    let summary = "The cluster may have lost changes".to_owned();
    let finding = Finding::new(Object::cluster(), Reason::ChangesLost, summary)
        .cause(format!(
            "it began epoch {number} at {began:.0}, and may have lost {}",
            epoch.loss.as_ref()?
        ))
        .remedy("make the last changes before that time again; `kagero status` tells how the epoch began");
    Some((number.to_string(), finding.since(Some(*began)).critical()))
}

/// The newest first.
fn failovers(facts: &Facts) -> Vec<(String, Finding)> {
    let failover = |claim: &PersistentVolumeClaim| {
        annotation(&claim.metadata, FAILOVER_AFTER)?;
        let object = object_of(claim);
        let event = recent_report(facts, &object, &["FailedOver"], AGE_MAX)?;
        let summary = format!("Claim {}/{} has failed over", object.namespace, object.name);
        let remedy = format!(
            "check its data; {} tells where it is",
            kubectl("describe", &object)
        );
        let finding = Finding::new(object, Reason::FailedOver, summary)
            .cause(format!("at {:.0}: {}", event.time, event.message))
            .remedy(remedy)
            .since(Some(event.time));
        is_heard(facts, Some(claim), &finding).then(|| (event.time.to_string(), finding))
    };
    let claims = facts.cache.list::<PersistentVolumeClaim>();
    let mut all: Vec<_> = claims.filter_map(|(_, claim)| failover(claim)).collect();
    all.sort_by_key(|(_, finding)| Reverse(finding.since));
    all.truncate(FAILOVERS_MAX);
    all
}
