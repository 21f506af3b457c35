//! [`Repacking`]: decodes changed workloads again after their pods were released.
//!
//! A workload is decoded between its pods, and its template has parts of the same sizes. So each workload keeps pages
//! of the allocator that are otherwise empty once the pods are released. Copies that are made in a row share few pages.

use std::collections::BTreeMap;
use std::sync::Arc;

use kagero_resource::Cache;
use kagero_store::{Event, Record};

const WORKLOAD_PREFIXES: [&str; 2] = ["deployments.apps/", "replicasets.apps/"];
/// With these limits, one repacking decodes at most 4 MiB. Other workloads stay where they are.
const WORKLOADS_MAX: usize = 512;
const WORKLOAD_BYTES_MAX: usize = 8 << 10;

/// Invariant: each record is the newest that the cache has applied for its key.
#[derive(Default)]
pub(super) struct Repacking(BTreeMap<Arc<str>, Record>);

impl Repacking {
    /// Must see all events that the cache applies.
    pub(super) fn on_applied(&mut self, events: &[Event]) {
        for Event { key, current, .. } in events {
            if !WORKLOAD_PREFIXES
                .iter()
                .any(|prefix| key.starts_with(*prefix))
            {
                continue;
            }
            self.0.remove(key);
            if let Some(record) = current
                && record.value.len() <= WORKLOAD_BYTES_MAX
                && self.0.len() < WORKLOADS_MAX
            {
                self.0.insert(key.clone(), record.clone());
            }
        }
    }

    /// Replaces the workloads with equal copies. Returns whether there were any.
    pub(super) fn repack(&mut self, cache: &mut Cache) -> bool {
        let revision = cache.revision();
        let unchanged = |(key, record): (Arc<str>, Record)| Event {
            revision,
            key,
            previous: Some(record.clone()),
            current: Some(record),
        };
        let events: Vec<Event> = std::mem::take(&mut self.0)
            .into_iter()
            .map(unchanged)
            .collect();
        // An unreadable object was logged when it was first applied.
        let (replaced, _) = cache.apply(&events);
        !replaced.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::apps::v1::Deployment;
    use kagero_resource::plan::codec;
    use serde_json::json;

    use super::*;

    #[test]
    fn repacking_brings_back_no_deleted_or_replaced_workload() {
        let event = |(revision, name, bytes): (u64, &str, Option<usize>)| Event {
            revision,
            key: format!("deployments.apps/default/{name}").into(),
            previous: None,
            current: bytes.map(|bytes| Record {
                create_revision: 1,
                mod_revision: revision,
                version: 1,
                value: codec::encode(
                    &json!({"metadata": {"name": name, "annotations": {"a": "x".repeat(bytes)}}}),
                ),
            }),
        };
        let events = [
            (1, "changed", Some(1)),
            (2, "deleted", Some(1)),
            (3, "grown", Some(1)),
            (4, "changed", Some(2)),
            (5, "deleted", None),
            (6, "grown", Some(WORKLOAD_BYTES_MAX)),
        ]
        .map(event);
        let (mut cache, mut repacking) = (Cache::default(), Repacking::default());
        cache.apply(&events);
        repacking.on_applied(&events);
        let before = cache.clone();
        assert!(repacking.repack(&mut cache));
        assert!(cache.list::<Deployment>().eq(before.list::<Deployment>()));
        assert_eq!(cache.revision(), 6);
        assert!(!repacking.repack(&mut cache));
    }
}
