//! What `kagero status` says about the data of claims. It needs only the state, so it works while the store is down.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kagero_records::backup_tasks::ClaimData;
use kagero_records::claim_backups::{ClaimBackups, interval_of};
use kagero_store::View;

use super::defaults::TENANT_ROLE;
use super::risks::saved_until;
use super::schedule::Schedule;
use super::source::{Source, decide};
use crate::folders::state::key_of;

/// The claims that get backups, or lack their data. Decodes all claims and their volumes.
pub fn claims(view: &View, now: Timestamp) -> Vec<ClaimData> {
    let describe = |stored: &[u8]| {
        let claim: PersistentVolumeClaim = serde_json::from_slice(stored).ok()?;
        let (meta, key) = (&claim.metadata, key_of(&claim.metadata));
        let record = ClaimBackups::of(view, &key);
        let source = decide(view, &claim, &record);
        let (waiting, interval) = (source.explain(), interval_of(meta));
        let waiting = explain_for_member(meta, &source).or(waiting);
        if meta.deletion_timestamp.is_some() || waiting.is_none() && interval.is_none() {
            return None;
        }
        let time = saved_until(view, &claim, &record);
        Some(ClaimData {
            claim: key.to_string(),
            waiting,
            is_arriving: matches!(source, Source::Arriving | Source::Backup(_)),
            period: interval.map(|_| Schedule::of(meta).map(|schedule| schedule.interval)),
            interval: interval.map(str::to_owned),
            backup_time: time,
            backup_age_seconds: time.map(|time| now.duration_since(time).as_secs().max(0)),
            damaged: record.damaged.len(),
            failure: record.failure,
        })
    };
    let stored = view.range("persistentvolumeclaims/");
    stored
        .filter_map(|(_, stored)| describe(&stored.value))
        .collect()
}

/// A tenant's member has no backups on the host, and takes its state from the other members.
fn explain_for_member(claim: &ObjectMeta, source: &Source) -> Option<String> {
    let labels = claim.labels.as_ref()?;
    labels.get(TENANT_ROLE).filter(|it| *it == "member")?;
    let tenant = labels.get("kagero.dev/tenant")?;
    let (member, _) = claim.name.as_ref()?.split_once("-disk-")?;
    let remedy = format!(
        "the host replaces {member} while the other members serve; otherwise see `kagero tenant set {tenant} --replace {member}`"
    );
    match source {
        Source::Silent(node) => Some(format!(
            "its data is on node {node}, which is not ready. Start that machine. If it is gone for good: `kubectl delete \
             node {node}`, and {remedy}"
        )),
        Source::Lost { why, backup: None } => Some(format!("{why}, so {remedy}")),
        _ => None,
    }
}
