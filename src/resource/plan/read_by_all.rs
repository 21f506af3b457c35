//! Limits for the kinds whose objects are read for the requests of others: every write reads all admission webhooks and
//! policies, discovery reads all definitions of custom resources, each write in a namespace reads its quotas and limits,
//! and every node compares the NetworkPolicies with all pods.

use serde_json::Value;

use super::Job;
use crate::resource::validate::Causes;
use crate::resource::webhook::{GROUP, REMEMBERED_MAX};

/// Most definitions of custom resources. The providers of all large clouds together have two thousand.
const DEFINITIONS_MAX: usize = 5_000;
/// The most that all objects of a kind that extends admission may take, in bytes. An operator's take ten thousand. Reading
/// this much takes a fifth of a second, on a thread that others need.
const ADMISSION_BYTES_MAX: usize = 4 << 20;
/// Most ResourceQuotas, and most LimitRanges, of a namespace.
const QUOTAS_MAX: usize = 100;
/// The most that they may take, in bytes. A write in the namespace writes the state of all quotas that count it.
const QUOTAS_BYTES_MAX: usize = 128 << 10;
/// Most NetworkPolicies of a namespace.
const NETWORK_POLICIES_MAX: usize = 2_000;
/// The most that they may take, in bytes. Each node keeps them decoded, in eight times as much memory, and compares some
/// ten thousand selectors with all pods whenever a pod comes. No new pod of any namespace has connections before that.
const NETWORK_POLICIES_BYTES_MAX: usize = 1 << 20;
/// Most FlowSchemas, and most priority levels. A request may be compared with all of them.
const FLOWS_MAX: usize = 200;
/// The most that they may take, in bytes. After each change of one, all are read again on the thread of Raft.
const FLOWS_BYTES_MAX: usize = 256 << 10;

/// The most objects of a kind, and the most bytes that they may take together.
fn limits(job: &Job<'_>) -> Option<(usize, usize)> {
    match job.kind.kind {
        "CustomResourceDefinition" => Some((DEFINITIONS_MAX, usize::MAX)),
        "LimitRange" | "ResourceQuota" => Some((QUOTAS_MAX, QUOTAS_BYTES_MAX)),
        "FlowSchema" | "PriorityLevelConfiguration" => Some((FLOWS_MAX, FLOWS_BYTES_MAX)),
        "NetworkPolicy" => Some((NETWORK_POLICIES_MAX, NETWORK_POLICIES_BYTES_MAX)),
        _ => (job.kind.group == GROUP).then_some((REMEMBERED_MAX, ADMISSION_BYTES_MAX)),
    }
}

/// Adds an error if an object would be one too many, or make all of its kind too large.
pub(super) fn check(job: &Job<'_>, object: &Value, before: Option<&Value>, causes: &mut Causes) {
    let Some((most, bytes_max)) = limits(job).filter(|_| !job.request.is_own()) else {
        return;
    };
    let bytes = |object: &Value| object.to_string().len();
    let (own, own_before) = (bytes(object), before.map_or(0, bytes));
    let prefix = job.kind.key_prefix(job.namespace());
    let all = job.view.range(&prefix);
    let (count, all_bytes) = all.fold((0, 0), |(count, bytes), (_, record)| {
        (count + 1, bytes + record.value.len())
    });
    let plural = job.kind.plural;
    let place = match job.namespace() {
        Some(_) => "namespace",
        None => "cluster",
    };
    if before.is_none() && count >= most {
        let why = format!("this {place} has {most} {plural}, and may not have more");
        causes.forbidden("metadata.name", &why);
    }
    let is_larger = own > own_before;
    if is_larger && (all_bytes + own).saturating_sub(own_before) > bytes_max {
        let why = format!(
            "all {plural} of this {place} together may have at most {bytes_max} bytes, because other requests read them"
        );
        causes.forbidden("metadata.name", &why);
    }
}
